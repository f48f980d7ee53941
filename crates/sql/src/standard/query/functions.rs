//! Offers ksqlDB's scalar functions, and those of users, to standard SQL.

use std::collections::BTreeMap;
use std::sync::Arc;

use standard_sql::{BoundFunction, Function};

use super::to_analytics;
use crate::data::types::SqlType;
use crate::error::{Error, Result};
use crate::ksql::engine::Engine;
use crate::ksql::streaming_query::{Part, Scope, Slot};
use crate::processing_errors::Problems;
use crate::standard::names;
use crate::syntax::expression::Expression;

/// Returns the functions that exist among `names`. A name is tried as it is, and then in upper case.
pub(super) fn named<'a>(names: impl Iterator<Item = &'a str>, engine: &Engine) -> BTreeMap<String, Function> {
    let function = |name: &str| {
        let exists = |candidate: &String| {
            engine.catalog.functions.contains_key(candidate)
                || crate::functions::names().any(|known| known == candidate)
        };
        let registered_name = [name.to_owned(), name.to_uppercase()].into_iter().find(exists)?;
        let engine = engine.clone();
        let bind: Function = Arc::new(move |kinds| {
            bind(&registered_name, kinds, &engine)
                .map_err(|error| standard_sql::Error::new("42883", error.message))
        });
        Some((name.to_owned(), bind))
    };
    names.filter_map(function).collect()
}

/// Compiles a call of a function with arguments of these types. Where ksqlDB's dialect would return null and count an
/// error, the call fails the query.
fn bind(name: &str, kinds: &[SqlType], engine: &Engine) -> Result<BoundFunction> {
    let slot = |(index, kind): (usize, &SqlType)| Slot {
        source: None,
        name: format!("argument {}", index + 1),
        kind: kind.clone(),
        part: Part::Value,
    };
    let scope = Scope(kinds.iter().enumerate().map(slot).collect());
    let arguments = (0..kinds.len()).map(Expression::Slot).collect();
    let call = Expression::Call { name: name.to_owned(), arguments, at: Default::default() };
    let compiled =
        crate::expression::compile(&scope.resolve(&call, "SELECT", &engine.catalog)?, &scope.kinds())?;

    let kind = compiled.kind.clone().unwrap_or(SqlType::String);
    let result = names::folded_type(&kind);

    // The memory budget applies to the sum of all values that this bound function returns.
    let budget = engine.properties.row_budget();
    let problems = Problems::default();
    let mut bytes = 0;
    let mut evaluate = move |row: &[crate::Value]| {
        let value = budget.run(|| compiled.evaluate(row));
        problems.collect();
        if problems.count() > 0 {
            return Err(Error::statement(problems.last().concat()));
        }
        let value = value?;
        bytes += crate::data::value::memory_size(std::slice::from_ref(&value));
        Ok(budget.admit(bytes).map(|()| value)?)
    };
    Ok((result, Box::new(move |row| evaluate(row).map_err(to_analytics))))
}

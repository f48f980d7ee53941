//! Table functions: a row becomes as many as the longest of its lists.

use super::{Flow, Part, Relation, Slot};
use crate::aggregates::{is_table_function, table_function};
use crate::catalog::Catalog;
use crate::data::value::{Row, Value};
use crate::error::{Error, Result};
use crate::expression::{compile, problem};
use crate::functions::Call;
use crate::text::expression::{At, Expression};
use crate::text::statement::SelectItem;

/// The name of the slot that has the results of the n-th table function. No user can write it.
fn slot_name(place: usize) -> String {
    format!("\u{0}exploded{place}")
}

/// Makes the rows, and names their new columns in the SELECT instead of the functions.
pub(super) fn exploded(
    relation: Relation,
    mut select: Vec<SelectItem>,
    catalog: &Catalog,
) -> Result<(Relation, Vec<SelectItem>)> {
    let mut calls: Vec<(String, Vec<Expression>)> = Vec::new();
    for item in &mut select {
        let SelectItem::One { value, alias, .. } = item else { continue };
        let is_field = matches!(value, Expression::Field(..) | Expression::Column { .. });
        let changed = value.rewrite::<Error>(&mut |part| match part {
            Expression::Call { name, arguments, .. } if is_table_function(name) => {
                calls.push((name.clone(), arguments.clone()));
                Ok(Some(Expression::Column {
                    source: None,
                    name: slot_name(calls.len() - 1),
                    at: At::default(),
                }))
            }
            _ => Ok(None),
        })?;
        // A function alone has a generated name like any other expression.
        if changed != *value && alias.is_none() && !is_field {
            *alias = Some(super::project::GENERATED.to_owned());
        }
        *value = changed;
    }
    if calls.is_empty() {
        return Ok((relation, select));
    }
    let Flow::Stream(stream) = &relation.flow else {
        return Err(Error::statement("Table source is not supported with table functions"));
    };
    let kinds = relation.scope.kinds();
    let (mut scope, mut functions) = (relation.scope.clone(), Vec::new());
    for (place, (name, arguments)) in calls.iter().enumerate() {
        let compiled = |argument| compile(&relation.scope.resolve(argument, "SELECT", catalog)?, &kinds);
        let arguments = arguments.iter().map(compiled).collect::<Result<Vec<_>>>()?;
        let kinds: Vec<_> = arguments.iter().map(|argument| argument.kind.clone()).collect();
        let ((function, kind), name) = (table_function(name, &kinds)?, name.clone());
        let result = kind.clone();
        functions.push(move |row: &Row| {
            let values: Vec<Value> = arguments.iter().map(|argument| argument.evaluate(&row.0)).collect();
            function(&Call { arguments: &values, kinds: &kinds, result: &result }).unwrap_or_else(|error| {
                problem(format!("{name}: {error}"));
                Vec::new()
            })
        });
        scope.0.push(Slot { source: None, name: slot_name(place), kind, part: Part::Pseudo });
    }
    let stream = stream.flat_map_values(move |row: &Row| {
        let lists: Vec<Vec<Value>> = functions.iter().map(|function| function(row)).collect();
        let longest = lists.iter().map(Vec::len).max().unwrap_or(0);
        let one = |place: usize| {
            let added = lists.iter().map(|list| list.get(place).cloned().unwrap_or_default());
            Row(row.0.iter().cloned().chain(added).collect())
        };
        (0..longest).map(one).collect::<Vec<Row>>()
    });
    Ok((Relation { flow: Flow::Stream(stream), scope, ..relation }, select))
}

//! User-defined scalar functions: CREATE FUNCTION, and closures of a program that embeds the server.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use crate::data::types::SqlType;
use crate::data::user_function::{Body, UserFunction};
use crate::data::value::Value;
use crate::error::{Error, EvaluationError, Result};
use crate::expression::{Env, compile, compile_as};
use crate::ksql::catalog::Catalog;
use crate::ksql::streaming_query::{Part, Scope, Slot};
use crate::syntax::expression::Expression;
use crate::syntax::statement::CreateFunction;

/// The most operations in a function, including the functions that it calls. A few short functions that call each
/// other could otherwise take forever, or overflow the stack.
const COST_MAX: usize = 2000;

/// A scalar function written in Rust, for [`Server::connect_with`](crate::Server::connect_with).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Function(pub(crate) Arc<UserFunction>);

impl Function {
    /// `body` gets one value for each parameter, of its type or [`Value::Null`]. An error, or a value that is not of the type
    /// `result`, makes the call null and is counted as an error of the query. The name is case-insensitive.
    pub fn new(
        name: &str,
        parameters: impl Into<Vec<SqlType>>,
        result: SqlType,
        body: impl Fn(&[Value]) -> Result<Value, String> + Send + Sync + 'static,
    ) -> Self {
        let kind = result.clone();
        let body: Body = Box::new(move |arguments| {
            let value = body(arguments)?;
            if is_of(&value, &kind) {
                Ok(value)
            } else {
                Err(EvaluationError::new(format!("it returned {value:?} instead of {kind}")))
            }
        });
        Self(Arc::new(UserFunction {
            name: name.to_uppercase(),
            parameters: parameters.into(),
            result,
            body,
            cost: 1,
            is_volatile: false,
            fingerprint: 0,
            sql: None,
        }))
    }
}

fn is_of(value: &Value, kind: &SqlType) -> bool {
    match (value, kind) {
        (Value::Null, _)
        | (Value::Boolean(_), SqlType::Boolean)
        | (Value::Integer(_), SqlType::Integer)
        | (Value::Bigint(_), SqlType::Bigint)
        | (Value::Double(_), SqlType::Double)
        | (Value::String(_), SqlType::String)
        | (Value::Bytes(_), SqlType::Bytes)
        | (Value::Date(_), SqlType::Date)
        | (Value::Time(_), SqlType::Time)
        | (Value::Timestamp(_), SqlType::Timestamp) => true,
        (Value::Decimal(number), SqlType::Decimal { precision, scale }) => {
            number.scale == *scale && number.precision() <= *precision
        }
        (Value::Array(items), SqlType::Array(kind)) => items.iter().all(|item| is_of(item, kind)),
        (Value::Map(entries), SqlType::Map(keys, values)) => {
            entries.iter().all(|(key, value)| is_of(key, keys) && is_of(value, values))
        }
        (Value::Struct(values), SqlType::Struct(fields)) => {
            values.len() == fields.len()
                && values.iter().zip(fields.iter()).all(|(value, field)| is_of(value, &field.kind))
        }
        _ => false,
    }
}

/// Refuses the name of a built-in function.
pub(crate) fn check_name(name: &str) -> Result<()> {
    if crate::functions::names().any(|known| known == name)
        || crate::aggregates::is_aggregate(name)
        || crate::table_functions::is_table_function(name)
    {
        return Err(Error::statement(format!("{name} is a built-in function.")));
    }
    Ok(())
}

/// Compiles CREATE FUNCTION. The result keeps the current definitions of the functions that it calls, even if those
/// are replaced later.
pub(crate) fn define(create: &CreateFunction, catalog: &Catalog, sql: &str) -> Result<UserFunction> {
    check_name(&create.name)?;

    let mut scope = Scope::default();
    for parameter in &create.parameters {
        if !scope.named(None, &parameter.name).is_empty() {
            return Err(Error::statement(format!("Duplicate parameter name: {}", parameter.name)));
        }
        scope.0.push(Slot {
            source: None,
            name: parameter.name.clone(),
            kind: catalog.resolve(&parameter.kind)?,
            part: Part::Value,
        });
    }

    let (result, body) = (catalog.resolve(&create.result)?, scope.resolve(&create.body, "RETURN", catalog)?);

    // The cost counts the body's operations, with those of the functions that it calls. A function is volatile if its
    // result can change between two calls with the same arguments.
    let (cost, is_volatile) = (cost(&body), body.volatile_call().is_some());
    if cost > COST_MAX {
        return Err(Error::statement(format!(
            "With the functions that it calls, {} has more than {COST_MAX} operations.",
            create.name
        )));
    }

    // The fingerprint changes with the definition of this function or of any function that it calls.
    let mut hasher = DefaultHasher::new();
    (format!("{:?} {result} {}", scope.kinds(), scope.shown(&body)), fingerprints(&body, catalog))
        .hash(&mut hasher);

    let in_function = |error: Error| Error {
        message: format!("{} RETURNS {result}: {}", create.name, error.message),
        ..error
    };

    // A numeric body is cast to the declared numeric type, even if that is narrower.
    let is_number =
        compile(&body, &scope.kinds()).is_ok_and(|body| body.kind.is_some_and(|kind| kind.is_number()));
    let body =
        if is_number && result.is_number() { Expression::Cast(Box::new(body), result.clone()) } else { body };
    let run = compile_as(&body, &scope.kinds(), &result).map_err(in_function)?.run;
    let body: Body = Box::new(move |row| run(&Env { row, variables: &[] }));
    Ok(UserFunction {
        name: create.name.clone(),
        parameters: scope.kinds(),
        result,
        body,
        cost,
        is_volatile,
        fingerprint: hasher.finish(),
        sql: Some(sql.to_owned()),
    })
}

/// Returns the fingerprints of the user-defined functions that an expression calls.
pub(crate) fn fingerprints(expression: &Expression, catalog: &Catalog) -> Vec<u64> {
    let own = match expression {
        Expression::UserCall(function, _) => Some(function),
        Expression::Call { name, .. } => catalog.functions.get(name),
        _ => None,
    };
    let others = expression.parts().into_iter().flat_map(|part| fingerprints(part, catalog));
    own.map(|function| function.fingerprint).into_iter().chain(others).collect()
}

/// Counts the operations of an expression, including those inside the user-defined functions that it calls.
fn cost(expression: &Expression) -> usize {
    let own = if let Expression::UserCall(function, _) = expression { function.cost } else { 1 };
    own + expression.parts().into_iter().map(cost).sum::<usize>()
}

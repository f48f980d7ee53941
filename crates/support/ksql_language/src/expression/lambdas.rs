//! TRANSFORM, FILTER and REDUCE.

use super::{Compiled, Compiler, Env, Evaluate, bounded};
use crate::budget;
use crate::data::cast::cast;
use crate::data::types::{SqlType, shown};
use crate::data::value::Value;
use crate::error::{Error, EvaluationError, Result};
use crate::functions;
use crate::syntax::expression::Expression;

/// The bytes that each call of a lambda is charged even if it builds nothing, so that nested loops exhaust the budget
/// and end.
const CALL_BYTES: usize = 16;

/// Calls the body of a lambda.
fn apply(body: &Evaluate, env: &Env<'_>, arguments: &[&Value]) -> Result<Value, EvaluationError> {
    budget::charge(CALL_BYTES)?;
    let mut variables = env.variables.to_vec();
    variables.extend(arguments.iter().map(|argument| (*argument).clone()));
    budget::spend(budget::CALL_STEPS)?;
    body(&Env { row: env.row, variables: &variables })
}

impl Compiler<'_> {
    /// Compiles the body of a lambda whose arguments have these types. `name` is the function that takes the lambda.
    fn lambda(&mut self, name: &str, lambda: &Expression, kinds: &[Option<SqlType>]) -> Result<Compiled> {
        let Expression::Lambda(names, body) = lambda else {
            return Err(Error::statement(format!(
                "Function '{name}' wants a lambda such as x => x + 1, not {lambda}"
            )));
        };
        if names.len() != kinds.len() {
            let text = format!("the lambda of {name} takes {} arguments, not {}", kinds.len(), names.len());
            return Err(Error::statement(text));
        }

        let outer_count = self.variables.len();
        self.variables.extend(names.iter().cloned().zip(kinds.iter().cloned()));
        let body = self.compile(body);
        self.variables.truncate(outer_count);
        body
    }

    /// Compiles a call whose first argument is an array or map, and whose last is a lambda. A lambda gets an array's
    /// item, or a map's key and value. That of REDUCE gets the result so far before those.
    pub(super) fn lambda_call(&mut self, name: &str, arguments: &[Expression]) -> Result<Compiled> {
        let refused = |kind: &Option<SqlType>| {
            let kind = shown(kind.as_ref());
            Error::statement(format!("Function '{name}' does not accept parameters ({kind}, LAMBDA)."))
        };
        let Some(first) = arguments.first() else { return Err(refused(&None)) };
        let collection = self.compile(first)?;
        let run = collection.run.clone();

        match (name, &collection.kind, &arguments[1..]) {
            ("TRANSFORM", Some(SqlType::Array(item)), [lambda]) => {
                let body = self.lambda(name, lambda, &[Some((**item).clone())])?;
                let kind = body
                    .kind
                    .clone()
                    .ok_or_else(|| Error::statement("a lambda that returns NULL has no type"))?;
                Ok(Compiled::new(SqlType::array(kind), move |env| {
                    let Value::Array(items) = run(env)? else { return Ok(Value::Null) };
                    let items = items.iter().map(|item| apply(&body.run, env, &[item]));
                    Ok(Value::Array(items.collect::<Result<Vec<_>, _>>()?.into()))
                }))
            }
            ("TRANSFORM", Some(SqlType::Map(key, value)), [keys, values]) => {
                let kinds = [Some((**key).clone()), Some((**value).clone())];
                let (keys, values) = (self.lambda(name, keys, &kinds)?, self.lambda(name, values, &kinds)?);
                let (Some(key), Some(value)) = (keys.kind.clone(), values.kind.clone()) else {
                    return Err(Error::statement("a lambda that returns NULL has no type"));
                };
                Ok(Compiled::new(SqlType::map(key, value), move |env| {
                    let Value::Map(entries) = run(env)? else { return Ok(Value::Null) };
                    let entry = |(key, value): &(Value, Value)| {
                        Ok((apply(&keys.run, env, &[key, value])?, apply(&values.run, env, &[key, value])?))
                    };
                    Ok(functions::map(
                        entries.iter().map(entry).collect::<Result<Vec<_>, EvaluationError>>()?,
                    ))
                }))
            }
            ("FILTER", Some(SqlType::Array(item)), [lambda]) => {
                let body = self.lambda(name, lambda, &[Some((**item).clone())])?.run;
                Ok(Compiled::new(SqlType::Array(item.clone()), move |env| {
                    let Value::Array(items) = run(env)? else { return Ok(Value::Null) };
                    let mut kept = Vec::new();
                    for item in items.iter() {
                        if matches!(apply(&body, env, &[item])?, Value::Boolean(true)) {
                            kept.push(item.clone());
                        }
                    }
                    Ok(Value::Array(kept.into()))
                }))
            }
            ("FILTER", Some(kind @ SqlType::Map(key, value)), [lambda]) => {
                let body = self.lambda(name, lambda, &[Some((**key).clone()), Some((**value).clone())])?.run;
                Ok(Compiled::new(kind.clone(), move |env| {
                    let Value::Map(entries) = run(env)? else { return Ok(Value::Null) };
                    let mut kept = Vec::new();
                    for (key, value) in entries.iter() {
                        if matches!(apply(&body, env, &[key, value])?, Value::Boolean(true)) {
                            kept.push((key.clone(), value.clone()));
                        }
                    }
                    Ok(Value::Map(kept.into()))
                }))
            }
            ("REDUCE", Some(kind @ (SqlType::Array(_) | SqlType::Map(..))), [initial, lambda]) => {
                let initial = self.compile(initial)?;
                let mut kinds = vec![initial.kind.clone()];
                match kind {
                    SqlType::Array(item) => kinds.push(Some((**item).clone())),
                    SqlType::Map(key, value) => {
                        kinds.extend([Some((**key).clone()), Some((**value).clone())])
                    }
                    _ => unreachable!("it is an array or a map"),
                }
                let body = self.lambda(name, lambda, &kinds)?;
                reduce(run, initial, body)
            }
            (_, kind, _) => Err(refused(kind)),
        }
    }
}

/// Compiles REDUCE. The accumulator keeps the type of the initial value.
fn reduce(collection: Evaluate, initial: Compiled, body: Compiled) -> Result<Compiled> {
    let kind = initial.kind.clone().or_else(|| body.kind.clone());
    let kind = kind.ok_or_else(|| Error::statement("the state of REDUCE has no type; CAST it"))?;
    let to_state_type = body.kind.as_ref().and_then(|from| Some(bounded(cast(from, &kind)?, from, &kind)));
    let to_state_type =
        to_state_type.ok_or_else(|| Error::statement(format!("the lambda of REDUCE must return {kind}")))?;

    Ok(Compiled::new(kind, move |env| {
        let mut state = (initial.run)(env)?;
        match collection(env)? {
            _ if state.is_null() => {}
            Value::Array(items) => {
                for item in items.iter() {
                    state = to_state_type(&apply(&body.run, env, &[&state, item])?)?;
                }
            }
            Value::Map(entries) => {
                for (key, value) in entries.iter() {
                    state = to_state_type(&apply(&body.run, env, &[&state, key, value])?)?;
                }
            }
            _ => {}
        }
        Ok(state)
    }))
}

#[cfg(test)]
mod tests {
    use crate::functions::tests::check;

    #[test]
    fn lambdas_see_their_arguments_and_those_around_them() {
        check("TRANSFORM(ARRAY[1,2], x => x * 10)", "[10, 20]");
        check("TRANSFORM(MAP('a':=1), (k, v) => UCASE(k), (k, v) => v + 1)", "{A=2}");
        check("FILTER(ARRAY[1,5,3], x => x > 2)", "[5, 3]");
        check("REDUCE(ARRAY[1,2,3], 10, (s, x) => s + x)", "16");
        check("TRANSFORM(ARRAY[1,2], x => REDUCE(ARRAY[1,2], 0, (s, y) => s + x * y))", "[3, 6]");
        check("REDUCE(CAST(NULL AS ARRAY<INT>), 5, (s, x) => s + x)", "5");
    }
}

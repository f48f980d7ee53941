//! Function calls.

use std::sync::Arc;

use super::{Compiled, Compiler, bounded, problem};
use crate::aggregates;
use crate::data::cast::{Cast, widen};
use crate::data::types::SqlType;
use crate::data::user_function::UserFunction;
use crate::data::value::Value;
use crate::error::{Error, Result};
use crate::functions::{self, Call, Nulls};
use crate::syntax::expression::Expression;

impl Compiler<'_> {
    pub(super) fn user_call(
        &mut self,
        function: &Arc<UserFunction>,
        arguments: &[Expression],
    ) -> Result<Compiled> {
        if arguments.len() != function.parameters.len() {
            return Err(Error::statement(format!(
                "{function} cannot be called with {} arguments",
                arguments.len()
            )));
        }

        let argument = |(argument, kind)| {
            let compiled = self.compile_as(argument, kind);
            compiled
                .map(|compiled| compiled.run)
                .map_err(|error| Error::statement(format!("{function}: {error}")))
        };
        let runs = arguments.iter().zip(&function.parameters).map(argument).collect::<Result<Vec<_>>>()?;

        let function = function.clone();
        Ok(Compiled::new(function.result.clone(), move |env| {
            let values = runs.iter().map(|run| run(env)).collect::<Result<Vec<_>, _>>()?;
            Ok((function.body)(&values).unwrap_or_else(|error| {
                problem(format!("{}: {error}", function.name));
                Value::Null
            }))
        }))
    }

    /// Compiles `SPLIT(text, 'separator')[position]` so that it builds only that part. Returns `None` for other arrays.
    pub(super) fn split_part(&mut self, array: &Expression, index: &Expression) -> Result<Option<Compiled>> {
        let (Expression::Call { name, arguments, .. }, Expression::Integer(position @ 1..)) = (array, index)
        else {
            return Ok(None);
        };
        let ("SPLIT", [text, Expression::String(separator)]) = (name.as_str(), &arguments[..]) else {
            return Ok(None);
        };
        let mut letters = separator.chars();
        let (Some(separator), None) = (letters.next(), letters.next()) else { return Ok(None) };

        let (text, skipped) = (self.compile(text)?.run, *position as usize - 1);
        Ok(Some(
            Compiled::new(SqlType::String, move |env| {
                let text = text(env)?;
                Ok(text
                    .as_str()
                    .and_then(|text| text.split(separator).nth(skipped))
                    .map_or(Value::Null, Value::text))
            })
            .charged(),
        ))
    }

    /// Compiles a call of a built-in scalar function: chooses the overload, and widens the arguments to its
    /// parameters.
    pub(super) fn call(&mut self, name: &str, arguments: &[Expression]) -> Result<Compiled> {
        if functions::LAMBDAS.iter().any(|(known, ..)| *known == name) {
            return self.lambda_call(name, arguments);
        }
        if aggregates::is_aggregate(name) {
            return Err(Error::statement(format!("the aggregate function {name} is not allowed here")));
        }
        if crate::table_functions::is_table_function(name) {
            return Err(Error::statement(format!("the table function {name} is allowed only in SELECT")));
        }

        // `f(*)` is a call without arguments.
        let arguments = if arguments == [Expression::Star] { &[] } else { arguments };
        let mut compiled =
            arguments.iter().map(|argument| self.compile(argument)).collect::<Result<Vec<_>>>()?;

        // String literals are coerced to the temporal type of another argument.
        let time = compiled.iter().filter_map(|argument| argument.kind.clone()).find(SqlType::is_time);
        if let Some(time) = time.filter(|_| matches!(name, "GREATEST" | "LEAST" | "COALESCE" | "IFNULL")) {
            for (argument, expression) in compiled.iter_mut().zip(arguments) {
                if matches!(expression, Expression::String(_)) {
                    *argument = self.compile_as(expression, &time)?;
                }
            }
        }

        let kinds: Vec<Option<SqlType>> = compiled.iter().map(|argument| argument.kind.clone()).collect();
        let resolved = functions::resolved(name, &kinds)?;

        // `bounded` makes the cast of a container check the row's budget first, because the cast can enlarge every
        // item.
        let widened = |(from, to): (&Option<SqlType>, &Option<SqlType>)| -> Option<Cast> {
            let (from, to) = (from.as_ref()?, to.as_ref()?);
            if from == to { None } else { Some(bounded(widen(from, to)?, from, to)) }
        };
        let casts: Vec<Option<Cast>> = kinds.iter().zip(&resolved.parameters).map(widened).collect();
        let runs: Vec<_> = compiled.into_iter().map(|argument| argument.run).collect();
        let (function, result) = (resolved.function, resolved.result);

        // The function sees the types of its parameters. An argument keeps its own type where the parameter has none.
        let kinds: Vec<Option<SqlType>> =
            resolved.parameters.into_iter().zip(kinds).map(|(wanted, own)| wanted.or(own)).collect();
        let kind = result.clone();

        Ok(Compiled::new(kind, move |env| {
            let mut values = Vec::with_capacity(runs.len());
            for (run, cast) in runs.iter().zip(&casts) {
                let value = run(env)?;

                // `Nulls::Spread` means that a null argument makes the result null, without a call.
                if value.is_null() && function.nulls == Nulls::Spread {
                    return Ok(Value::Null);
                }
                values.push(match cast {
                    Some(cast) => cast(&value)?,
                    None => value,
                });
            }

            // The call is charged to the row's budget: a fixed cost, and one step for each byte of text.
            let steps = |value: &Value| value.as_str().map_or(0, str::len);
            crate::budget::spend(crate::budget::CALL_STEPS + values.iter().map(steps).sum::<usize>())?;
            let call = Call { arguments: &values, kinds: &kinds, result: &result };
            // A function error yields null, so that COALESCE and IFNULL can handle it.
            Ok((function.evaluate)(&call).unwrap_or_else(|error| {
                problem(format!("{}: {error}", function.name));
                Value::Null
            }))
        }))
    }
}

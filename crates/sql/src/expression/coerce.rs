//! Coercion of literals, and the common type of a list of expressions.

use super::{Compiled, Compiler, bounded};
use crate::data::cast::{self, cast, parse};
use crate::data::types::{Field, SqlType, shown};
use crate::data::value::Value;
use crate::error::{Error, Result};
use crate::functions;
use crate::syntax::expression::Expression;

impl Compiler<'_> {
    /// Returns the common type of the expressions, or `None` if all are NULL.
    pub(super) fn common(&mut self, all: &[&Expression]) -> Result<Option<SqlType>> {
        let mut common: Option<SqlType> = None;
        for one in all {
            let Some(kind) = self.compile(one)?.kind else { continue };
            common = Some(match common {
                None => kind,
                Some(known) => merged(&known, &kind, one).ok_or_else(|| {
                    Error::statement(format!("operator does not exist: {known} = {kind} ({one})\nHint: You might need to add explicit type casts."))
                })?,
            });
        }
        Ok(common)
    }

    /// Compiles an expression as a value of this type.
    pub(super) fn compile_as(&mut self, expression: &Expression, wanted: &SqlType) -> Result<Compiled> {
        let constant = |value| Ok(Compiled::constant(Some(wanted.clone()), value));
        match (expression, wanted) {
            (Expression::Null, _) => return constant(Value::Null),
            (Expression::String(text), wanted) if *wanted != SqlType::String => {
                return constant(parse(text, wanted).map_err(Error::statement)?);
            }
            (Expression::Array(items), SqlType::Array(item)) => {
                let items = items
                    .iter()
                    .map(|one| Ok(self.compile_as(one, item)?.run))
                    .collect::<Result<Vec<_>>>()?;
                return Ok(Compiled::new(wanted.clone(), move |env| {
                    let items = items.iter().map(|item| item(env)).collect::<Result<Vec<_>, _>>()?;
                    Ok(Value::Array(items.into()))
                })
                .charged());
            }
            (Expression::Map(entries), SqlType::Map(key, value)) => {
                let entry = |(k, v): &(Expression, Expression)| {
                    Ok((self.compile_as(k, key)?.run, self.compile_as(v, value)?.run))
                };
                let entries = entries.iter().map(entry).collect::<Result<Vec<_>>>()?;
                return Ok(Compiled::new(wanted.clone(), move |env| {
                    let entries = entries.iter().map(|(key, value)| Ok((key(env)?, value(env)?)));
                    Ok(functions::map(entries.collect::<Result<Vec<_>, String>>()?))
                })
                .charged());
            }
            _ => {}
        }
        let compiled = self.compile(expression)?;
        let Some(kind) = &compiled.kind else { return constant(Value::Null) };
        if kind == wanted {
            return Ok(compiled);
        }
        let is_literal = is_literal(expression);
        let fits = cast::widen(kind, wanted).is_some()
            || is_literal && (*wanted == SqlType::String || kind.is_number() && wanted.is_number())
            || matches!(
                (kind, wanted),
                (SqlType::Struct(_), SqlType::Struct(_)) | (SqlType::Array(_), SqlType::Array(_))
            )
            || *kind == SqlType::String && wanted.is_time()
            || *kind == SqlType::Date && *wanted == SqlType::Timestamp;
        let Some(cast) = cast(kind, wanted).filter(|_| fits) else {
            return Err(Error::statement(format!(
                "{expression} is {} where {wanted} is wanted",
                shown(Some(kind))
            )));
        };
        let (cast, run) = (bounded(cast, kind, wanted), compiled.run);
        Ok(Compiled::new(wanted.clone(), move |env| cast(&run(env)?)).charged())
    }
}

pub(super) fn is_literal(expression: &Expression) -> bool {
    match expression {
        Expression::Negate(inside) => is_literal(inside),
        _ => matches!(
            expression,
            Expression::Null
                | Expression::Boolean(_)
                | Expression::Integer(_)
                | Expression::Bigint(_)
                | Expression::Double(_)
                | Expression::Decimal(_)
                | Expression::String(_)
        ),
    }
}

/// Returns a common type of both. `kind` is the type of `next`, whose literals may still be coerced.
fn merged(known: &SqlType, kind: &SqlType, next: &Expression) -> Option<SqlType> {
    if let Some(wider) = known.wider_number(kind) {
        return Some(wider);
    }
    let part = |place: usize| next.parts().get(place).map_or(&Expression::Star, |part| *part);
    match (known, kind) {
        (known, kind) if known == kind => Some(known.clone()),
        (SqlType::Decimal { .. }, SqlType::String) => match next {
            // The text may have more digits than the others.
            Expression::String(text) => {
                let number = text.trim().parse::<crate::data::decimal::Decimal>();
                let Ok(number) = number else { return Some(known.clone()) };
                known.wider_number(&SqlType::decimal(number.precision().max(number.scale), number.scale))
            }
            _ => None,
        },
        (SqlType::String, _) => is_literal(next).then_some(SqlType::String),
        (_, SqlType::String) => {
            (matches!(next, Expression::String(_)) || known.is_time()).then(|| known.clone())
        }
        (SqlType::Date, SqlType::Timestamp) | (SqlType::Timestamp, SqlType::Date) => Some(SqlType::Timestamp),
        (SqlType::Array(a), SqlType::Array(b)) => merged(a, b, part(0)).map(SqlType::array),
        (SqlType::Map(k1, v1), SqlType::Map(k2, v2)) => {
            Some(SqlType::map(merged(k1, k2, part(0))?, merged(v1, v2, part(1))?))
        }
        (SqlType::Struct(a), SqlType::Struct(b)) => {
            let mut fields: Vec<Field> = a.to_vec();
            for (place, field) in b.iter().enumerate() {
                match fields.iter_mut().find(|known| known.name == field.name) {
                    Some(known) => known.kind = merged(&known.kind, &field.kind, part(place))?,
                    None => fields.push(field.clone()),
                }
            }
            Some(SqlType::Struct(fields.into()))
        }
        _ => None,
    }
}

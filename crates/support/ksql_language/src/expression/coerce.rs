//! Coercion of literals, and the common type of a list of expressions.

use super::{Compiled, Compiler, bounded};
use crate::data::cast::{self, cast, parse};
use crate::data::types::{Field, SqlType, shown};
use crate::data::value::Value;
use crate::error::{Error, EvaluationError, Result};
use crate::functions;
use crate::syntax::expression::Expression;

impl Compiler<'_> {
    /// Returns the common type of the expressions, or `None` if all are NULL.
    pub(super) fn common(&mut self, expressions: &[&Expression]) -> Result<Option<SqlType>> {
        let mut common: Option<SqlType> = None;
        for expression in expressions {
            let Some(kind) = self.compile(expression)?.kind else { continue };
            common = Some(match common {
                None => kind,
                Some(known) => common_type(&known, &kind, expression).ok_or_else(|| {
                    Error::statement(format!("operator does not exist: {known} = {kind} ({expression})\nHint: You might need to add explicit type casts."))
                })?,
            });
        }
        Ok(common)
    }

    /// Compiles an expression as a value of this type. Results are `charged`, that is, counted against the row's
    /// budget, and a `bounded` cast checks that budget before it converts a container.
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
                    .map(|element| Ok(self.compile_as(element, item)?.run))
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
                    Ok(functions::map(entries.collect::<Result<Vec<_>, EvaluationError>>()?))
                })
                .charged());
            }
            _ => {}
        }

        // Any other expression is compiled with its own type, and then cast if the cast is implicit.
        let compiled = self.compile(expression)?;

        // An expression without a type is an untyped NULL.
        let Some(kind) = &compiled.kind else { return constant(Value::Null) };
        if kind == wanted {
            return Ok(compiled);
        }

        // The implicit casts are: widening, a literal to text or to another type of number, one struct or array to
        // another, text to a time, and a date to a timestamp.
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
        Ok(Compiled::new(wanted.clone(), move |env| Ok(cast(&run(env)?)?)).charged())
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

/// Returns the narrowest type that holds a number which is written as text. If `beside` is a DECIMAL, so is the
/// result.
fn number_type(text: &str, beside: &SqlType) -> Option<SqlType> {
    Some(match text.parse::<i64>().ok().filter(|_| !matches!(beside, SqlType::Decimal { .. })) {
        Some(number) if i32::try_from(number).is_ok() => SqlType::Integer,
        Some(_) => SqlType::Bigint,
        None => {
            let number = text.parse::<crate::data::decimal::Decimal>().ok()?;
            SqlType::decimal(number.precision().max(number.scale), number.scale)
        }
    })
}

/// Returns a type for values of both `known` and `kind`. `kind` is the type of `next`, whose literals may still be
/// coerced.
fn common_type(known: &SqlType, kind: &SqlType, next: &Expression) -> Option<SqlType> {
    if let Some(wider) = known.wider_number(kind) {
        return Some(wider);
    }

    // `Star` stands in for a part that `next` does not have. It is no literal, and so allows no coercion.
    let part = |place: usize| next.parts().get(place).map_or(&Expression::Star, |part| *part);
    // Any item of an ARRAY or MAP constructor can be the string literal that needs the widest type, so all items are
    // examined. `first` and `step` select the parts: all items of an array, or the alternating keys and values of a
    // map.
    let with_parts = |known: &SqlType, kind: &SqlType, first: usize, step: usize| {
        let others = next.parts().into_iter().skip(first).step_by(step);
        let common = common_type(known, kind, part(first))?;
        Some(others.fold(common, |common, other| common_type(&common, kind, other).unwrap_or(common)))
    };

    match (known, kind) {
        (known, kind) if known == kind => Some(known.clone()),
        (known, SqlType::String) if known.is_number() => match next {
            // Text that is not a number is reported later, when it is converted.
            Expression::String(text) => {
                number_type(text.trim(), known).map_or(Some(known.clone()), |own| known.wider_number(&own))
            }
            _ => None,
        },
        (SqlType::String, _) => is_literal(next).then_some(SqlType::String),
        (_, SqlType::String) => {
            (matches!(next, Expression::String(_)) || known.is_time()).then(|| known.clone())
        }
        (SqlType::Date, SqlType::Timestamp) | (SqlType::Timestamp, SqlType::Date) => Some(SqlType::Timestamp),
        (SqlType::Array(a), SqlType::Array(b)) => with_parts(a, b, 0, 1).map(SqlType::array),
        (SqlType::Map(k1, v1), SqlType::Map(k2, v2)) => {
            Some(SqlType::map(with_parts(k1, k2, 0, 2)?, with_parts(v1, v2, 1, 2)?))
        }
        (SqlType::Struct(a), SqlType::Struct(b)) => {
            let mut fields: Vec<Field> = a.to_vec();
            for (place, field) in b.iter().enumerate() {
                match fields.iter_mut().find(|known| known.name == field.name) {
                    Some(known) => known.kind = common_type(&known.kind, &field.kind, part(place))?,
                    None => fields.push(field.clone()),
                }
            }
            Some(SqlType::Struct(fields.into()))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use crate::functions::tests::check;

    #[test]
    fn a_list_has_the_type_that_holds_all_its_literals() {
        check("ARRAY[1, '2.5']", "[1.0, 2.5]");
        check("ARRAY[1, '3000000000']", "[1, 3000000000]");
        check("1 IN ('1.5', '1.0')", "true");
        check("ARRAY[ARRAY[1], ARRAY['2', '2.5']]", "[[1.0], [2.0, 2.5]]");
        check("ARRAY[MAP('a':=1), MAP('a':='2', 'b':='2.5')][2]['b']", "2.5");
        check("ARRAY[STRUCT(a:=1), STRUCT(a:='2.5')][2]->a", "2.5");
    }
}

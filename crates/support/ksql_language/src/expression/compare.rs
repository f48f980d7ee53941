//! Comparisons, BETWEEN and IN. A result is null if it depends on a null operand.

use std::cmp::Ordering;

use super::{Compiled, Compiler};
use crate::data::types::{SqlType, shown};
use crate::data::value::Value;
use crate::error::{Error, Result};
use crate::syntax::expression::{Comparison, Expression};

impl Comparison {
    fn word(self) -> &'static str {
        match self {
            Self::Equal => "EQUAL",
            Self::NotEqual => "NOT_EQUAL",
            Self::Less => "LESS_THAN",
            Self::LessOrEqual => "LESS_THAN_OR_EQUAL",
            Self::Greater => "GREATER_THAN",
            Self::GreaterOrEqual => "GREATER_THAN_OR_EQUAL",
            Self::Distinct => "IS_DISTINCT_FROM",
            Self::NotDistinct => "IS_NOT_DISTINCT_FROM",
        }
    }

    /// Compares two values. Returns `None` if the result is SQL's null.
    #[inline]
    fn holds(self, a: &Value, b: &Value) -> Option<bool> {
        match self {
            Self::Distinct => return Some(a != b),
            Self::NotDistinct => return Some(a == b),
            _ if a.is_null() || b.is_null() => return None,
            _ => {}
        }
        let order = a.cmp(b);
        Some(match self {
            Self::Equal | Self::NotDistinct => order == Ordering::Equal,
            Self::NotEqual | Self::Distinct => order != Ordering::Equal,
            Self::Less => order == Ordering::Less,
            Self::LessOrEqual => order != Ordering::Greater,
            Self::Greater => order == Ordering::Greater,
            Self::GreaterOrEqual => order != Ordering::Less,
        })
    }
}

fn truth(holds: Option<bool>) -> Value {
    holds.map_or(Value::Null, Value::Boolean)
}

impl Compiler<'_> {
    pub(super) fn comparison(&mut self, how: Comparison, a: &Expression, b: &Expression) -> Result<Compiled> {
        let (left, right) = self.comparable(how, a, b)?;
        Ok(Compiled::new(SqlType::Boolean, move |env| {
            Ok(truth(match (left.borrowed(env.row), right.borrowed(env.row)) {
                (Some(left), Some(right)) => how.holds(left, right),
                _ => how.holds(&(left.run)(env)?, &(right.run)(env)?),
            }))
        }))
    }

    /// Compiles both operands to comparable types.
    fn comparable(
        &mut self,
        how: Comparison,
        a: &Expression,
        b: &Expression,
    ) -> Result<(Compiled, Compiled)> {
        let (left, right) = (self.compile(a)?, self.compile(b)?);
        let refused = || {
            let (x, y) = (shown(left.kind.as_ref()), shown(right.kind.as_ref()));
            Error::statement(format!("Cannot compare {a} ({x}) to {b} ({y}) with {}.", how.word()))
        };

        // An operand without a type is an untyped NULL, which can be compared with anything.
        let (Some(x), Some(y)) = (&left.kind, &right.kind) else { return Ok((left, right)) };

        let has_order =
            !matches!(x, SqlType::Array(_) | SqlType::Map(..) | SqlType::Struct(_) | SqlType::Boolean);
        let asks_equality = matches!(
            how,
            Comparison::Equal | Comparison::NotEqual | Comparison::Distinct | Comparison::NotDistinct
        );
        if !has_order && !asks_equality {
            return Err(refused());
        }

        // Numbers of different types are compared as they are, so they need no common type.
        if x == y || x.is_number() && y.is_number() {
            return Ok((left, right));
        }
        let common = match (x, y) {
            (SqlType::String, time) | (time, SqlType::String) if time.is_time() => time.clone(),
            (SqlType::Timestamp, SqlType::Date) | (SqlType::Date, SqlType::Timestamp) => SqlType::Timestamp,
            (SqlType::Array(_), SqlType::Array(_))
            | (SqlType::Map(..), SqlType::Map(..))
            | (SqlType::Struct(_), SqlType::Struct(_)) => {
                self.common(&[a, b]).map_err(|_| refused())?.ok_or_else(refused)?
            }
            _ => return Err(refused()),
        };
        Ok((self.compile_as(a, &common)?, self.compile_as(b, &common)?))
    }

    pub(super) fn between(
        &mut self,
        value: &Expression,
        low: &Expression,
        high: &Expression,
    ) -> Result<Compiled> {
        let (a, low) = self.comparable(Comparison::GreaterOrEqual, value, low)?;
        let (b, high) = self.comparable(Comparison::LessOrEqual, value, high)?;
        Ok(Compiled::new(SqlType::Boolean, move |env| {
            let is_above = Comparison::GreaterOrEqual.holds(&(a.run)(env)?, &(low.run)(env)?);
            if is_above == Some(false) {
                return Ok(Value::Boolean(false));
            }
            let is_below = Comparison::LessOrEqual.holds(&(b.run)(env)?, &(high.run)(env)?);
            Ok(truth(if is_below == Some(true) { is_above } else { is_below }))
        }))
    }

    pub(super) fn is_in(&mut self, value: &Expression, list: &[Expression]) -> Result<Compiled> {
        let all: Vec<&Expression> = std::iter::once(value).chain(list).collect();
        let invalid = |error: Error| Error::statement(format!("Invalid Predicate: {}", error.message));
        let Some(kind) = self.common(&all).map_err(invalid)? else {
            return Ok(Compiled::constant(Some(SqlType::Boolean), Value::Null));
        };

        let value = self.compile_as(value, &kind).map_err(invalid)?.run;
        let compile_item =
            |item: &Expression| self.compile_as(item, &kind).map(|compiled| compiled.run).map_err(invalid);
        let list = list.iter().map(compile_item).collect::<Result<Vec<_>>>()?;

        Ok(Compiled::new(SqlType::Boolean, move |env| {
            let value = value(env)?;
            let mut found = Some(false);
            for item in &list {
                match Comparison::Equal.holds(&value, &item(env)?) {
                    Some(true) => return Ok(Value::Boolean(true)),
                    Some(false) => {}
                    None => found = None,
                }
            }
            Ok(truth(found))
        }))
    }
}

#[cfg(test)]
mod tests {
    use crate::functions::tests::check;

    #[test]
    fn logic_has_three_values() {
        check("NOT (CAST(NULL AS INT) = 1)", "null");
        check("CAST(NULL AS INT) NOT BETWEEN 1 AND 5", "null");
        check("7 NOT BETWEEN CAST(NULL AS INT) AND 5", "true");
        check("3 BETWEEN 1 AND CAST(NULL AS INT)", "null");
        check("2 NOT IN (1, NULL)", "null");
        check("1 IN (NULL, 1)", "true");
        check("CAST(NULL AS STRING) NOT LIKE 'a%'", "null");
    }

    #[test]
    fn values_of_different_types_compare_where_they_can() {
        check("1 = 1.0 AND 2.5 > 2", "true");
        check("CAST('2020-01-01' AS DATE) > '2019-12-31'", "true");
        check("NULL IS NOT DISTINCT FROM NULL", "true");
        check("1 IS DISTINCT FROM NULL", "true");
        check("5 BETWEEN 1 AND 5", "true");
        check("ARRAY[1,2] = ARRAY[1.0,2.0]", "true");
        check("10 IN (1, '10')", "true");
        check("ARRAY[10] IN (ARRAY['10'])", "true");
        check("1.5 IN (1.25, '1.500')", "true");
    }
}

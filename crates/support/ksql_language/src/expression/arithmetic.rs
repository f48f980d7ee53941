//! `+ - * / %` and `||`.
//!
//! An integer that overflows fails its row. Decimals get a type wide enough for the result.

use std::borrow::Cow;

use super::{Compiled, Compiler, Env, Evaluate, problem};
use crate::budget;
use crate::data::cast;
use crate::data::decimal::{Decimal, Rounding};
use crate::data::types::{SqlType, shown};
use crate::data::value::Value;
use crate::error::{Error, EvaluationError, Result};
use crate::plan_size::OPERAND_PRECISION_MAX;
use crate::syntax::expression::{Arithmetic, Expression};

type Binary = fn(&Value, &Value) -> Result<Value, EvaluationError>;

/// What happens to an integer that does not fit its type.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Overflow {
    Fails,
    /// The integer wraps around, as in plans of version 1, and an evaluation error is recorded.
    Wraps,
}

impl Compiler<'_> {
    /// Compiles `a how b`. `+` also concatenates two strings. `overflow` says whether an integer that does not fit its
    /// type fails the row or wraps around.
    pub(super) fn arithmetic(
        &mut self,
        how: Arithmetic,
        a: &Expression,
        b: &Expression,
        overflow: Overflow,
    ) -> Result<Compiled> {
        let (left, right) = (self.compile(a)?, self.compile(b)?);
        let unsupported = || {
            let (a, b) = (shown(left.kind.as_ref()), shown(right.kind.as_ref()));
            Error::statement(format!("Unsupported arithmetic types. {a} {b}"))
        };

        // An operand without a type is an untyped NULL.
        let (Some(from), Some(to)) = (&left.kind, &right.kind) else { return Err(unsupported()) };

        if how == Arithmetic::Add && *from == SqlType::String && *to == SqlType::String {
            return Ok(joined(left.run, right.run));
        }

        // The digits are limited because a product has those of both operands, so nested products would grow without
        // bound.
        if [from, to]
            .into_iter()
            .filter_map(SqlType::as_decimal)
            .any(|(precision, _)| precision > OPERAND_PRECISION_MAX)
        {
            return Err(Error::statement(format!(
                "An operand can have at most {OPERAND_PRECISION_MAX} digits. CAST it to a smaller DECIMAL."
            )));
        }

        let kind = result_type(how, from, to).ok_or_else(unsupported)?;
        if let SqlType::Decimal { scale, .. } = kind {
            return Ok(Compiled::new(kind, decimal(how, left.run, right.run, scale)));
        }

        let (left, right) = (left.run, right.run);
        if kind != SqlType::Double {
            let is_bigint = kind == SqlType::Bigint;
            return Ok(Compiled::new(kind, move |env| match (left(env)?.as_i64(), right(env)?.as_i64()) {
                (Some(a), Some(b)) => integer(exact(how, a, b)?, is_bigint, overflow),
                _ => Ok(Value::Null),
            }));
        }

        let operate = double(how);
        Ok(Compiled::new(kind, move |env| match (left(env)?, right(env)?) {
            (Value::Null, _) | (_, Value::Null) => Ok(Value::Null),
            (a, b) => operate(&a, &b),
        }))
    }

    pub(super) fn negate(&mut self, value: &Expression) -> Result<Compiled> {
        let inside = self.compile(value)?;
        let Some(kind) = inside.kind.clone().filter(SqlType::is_number) else {
            return Err(Error::statement(format!(
                "{value} has no sign: it is {}",
                shown(inside.kind.as_ref())
            )));
        };
        Ok(Compiled::new(kind, move |env| {
            Ok(match (inside.run)(env)? {
                Value::Integer(number) => integer(-i128::from(number), false, Overflow::Fails)?,
                Value::Bigint(number) => integer(-i128::from(number), true, Overflow::Fails)?,
                Value::Double(number) => Value::Double(-number),
                Value::Decimal(number) => Value::decimal(number.negated()),
                _ => Value::Null,
            })
        }))
    }

    /// `||` converts both operands to strings.
    pub(super) fn concat(&mut self, a: &Expression, b: &Expression) -> Result<Compiled> {
        let mut text = |operand: &Expression| -> Result<Evaluate> {
            let compiled = self.compile(operand)?;
            let kind = compiled.kind.clone().unwrap_or(SqlType::String);
            if kind == SqlType::String {
                return Ok(compiled.run);
            }
            let run = compiled.run;
            Ok(std::sync::Arc::new(move |env: &Env<'_>| {
                let value = run(env)?;
                budget::reserve_value(&value, &kind)?;
                Ok(if value.is_null() { value } else { Value::text(cast::text(&value, &kind)) })
            }))
        };
        let (a, b) = (text(a)?, text(b)?);
        Ok(joined(a, b))
    }
}

fn joined(left: Evaluate, right: Evaluate) -> Compiled {
    Compiled::new(SqlType::String, move |env| match (left(env)?, right(env)?) {
        (Value::String(a), Value::String(b)) => {
            budget::reserve(a.len() + b.len())?;
            Ok(Value::text(format!("{a}{b}")))
        }
        _ => Ok(Value::Null),
    })
}

/// Returns the result type, or `None` for non-numeric operands.
fn result_type(how: Arithmetic, a: &SqlType, b: &SqlType) -> Option<SqlType> {
    let wider = a.wider_number(b)?;
    if !matches!(wider, SqlType::Decimal { .. }) {
        return Some(wider);
    }
    let ((p1, s1), (p2, s2)) = (a.as_decimal()?, b.as_decimal()?);
    let (precision, scale) = match how {
        Arithmetic::Add | Arithmetic::Subtract => (s1.max(s2) + (p1 - s1).max(p2 - s2) + 1, s1.max(s2)),
        Arithmetic::Multiply => (p1 + p2 + 1, s1 + s2),
        Arithmetic::Divide => {
            let scale = (s1 + p2 + 1).max(6);
            (p1 - s1 + s2 + scale, scale)
        }
        Arithmetic::Modulus => ((p1 - s1).min(p2 - s2) + s1.max(s2), s1.max(s2)),
    };
    Some(SqlType::decimal(precision, scale))
}

const BY_ZERO: &str = "division by zero";

fn decimal(
    how: Arithmetic,
    left: Evaluate,
    right: Evaluate,
    scale: u32,
) -> impl Fn(&Env<'_>) -> Result<Value, EvaluationError> + Send + Sync {
    move |env| {
        let (left, right) = (left(env)?, right(env)?);
        let (Some(a), Some(b)) = (as_decimal(&left), as_decimal(&right)) else { return Ok(Value::Null) };
        let number = match how {
            Arithmetic::Add => a.plus(&b),
            Arithmetic::Subtract => a.minus(&b),
            Arithmetic::Multiply => a.times(&b),
            Arithmetic::Divide => a.divide(&b, scale).ok_or(BY_ZERO)?,
            Arithmetic::Modulus => a.modulus(&b).ok_or(BY_ZERO)?,
        };
        Ok(Value::decimal(if number.scale == scale {
            number
        } else {
            number.rescaled(scale, Rounding::HalfUp)
        }))
    }
}

fn as_decimal(value: &Value) -> Option<Cow<'_, Decimal>> {
    match value {
        Value::Decimal(number) => Some(Cow::Borrowed(number)),
        other => other.as_decimal().map(Cow::Owned),
    }
}

/// Computes with 128 bits, in which no operation on two 64-bit integers overflows.
#[inline]
fn exact(how: Arithmetic, a: i64, b: i64) -> Result<i128, &'static str> {
    Ok(match how {
        Arithmetic::Add => i128::from(a) + i128::from(b),
        Arithmetic::Subtract => i128::from(a) - i128::from(b),
        Arithmetic::Multiply => i128::from(a) * i128::from(b),
        Arithmetic::Divide | Arithmetic::Modulus if b == 0 => return Err(BY_ZERO),
        Arithmetic::Divide => a.checked_div(b).map_or(-i128::from(a), i128::from),
        Arithmetic::Modulus => a.wrapping_rem(b).into(),
    })
}

/// Narrows a result to BIGINT or INTEGER, and handles an overflow.
#[inline]
fn integer(number: i128, is_bigint: bool, overflow: Overflow) -> Result<Value, EvaluationError> {
    let (value, wrapped) = match is_bigint {
        true => (Value::Bigint(number as i64), i128::from(number as i64)),
        false => (Value::Integer(number as i32), i128::from(number as i32)),
    };
    match overflow {
        _ if wrapped == number => {}
        Overflow::Fails => return Err(budget::overflow(is_bigint).into()),
        Overflow::Wraps => problem(format!("the result {number} has wrapped around to {wrapped}")),
    }
    Ok(value)
}

/// Makes a cast to an integer type fail for a number outside its range.
pub(super) fn in_range(narrow: cast::Cast, to: &SqlType, overflow: Overflow) -> cast::Cast {
    let (least, greatest) = match to {
        SqlType::Integer => (i32::MIN.into(), i32::MAX.into()),
        SqlType::Bigint => (i64::MIN, i64::MAX),
        _ => return narrow,
    };
    let (below, above) = (Decimal::new(i128::from(least) - 1, 0), Decimal::new(i128::from(greatest) + 1, 0));
    let (below, above, to) = (Value::decimal(below), Value::decimal(above), to.clone());
    std::sync::Arc::new(move |value| {
        let fits = match value {
            Value::Bigint(number) => (least..=greatest).contains(number),
            Value::Double(number) => number.trunc() >= least as f64 && number.trunc() < -(least as f64),
            Value::Decimal(_) => below < *value && *value < above,
            _ => true,
        };

        if !fits {
            let error = format!("{} is out of range for {to}", cast::display(value));
            if overflow == Overflow::Fails {
                return Err(error.into());
            }
            problem(error);
        }
        narrow(value)
    })
}

fn double(how: Arithmetic) -> Binary {
    fn with(a: &Value, b: &Value, operate: impl Fn(f64, f64) -> f64) -> Result<Value, EvaluationError> {
        Ok(Value::Double(operate(a.as_f64().unwrap_or(f64::NAN), b.as_f64().unwrap_or(f64::NAN))))
    }
    match how {
        Arithmetic::Add => |a, b| with(a, b, |a, b| a + b),
        Arithmetic::Subtract => |a, b| with(a, b, |a, b| a - b),
        Arithmetic::Multiply => |a, b| with(a, b, |a, b| a * b),
        Arithmetic::Divide => |a, b| with(a, b, |a, b| a / b),
        Arithmetic::Modulus => |a, b| with(a, b, |a, b| a % b),
    }
}

#[cfg(test)]
mod tests {
    use crate::functions::tests::check;

    #[test]
    fn each_type_has_its_arithmetic() {
        check("2147483647 + 1", "null");
        check("-2147483647 - 1", "-2147483648");
        check("4611686018427387904 * 2", "null");
        check("2147483648 + 1", "2147483649");
        check("7 / 2", "3");
        check("7.0 / 2", "3.500000000000");
        check("10.10 + 5", "15.10");
        check("1.5 * 2.25", "3.375");
        check("1E0 / 0", "Infinity");
        check("7 % 4 + -1", "2");
        check("'a' + 'b' || 1", "ab1");
    }
}

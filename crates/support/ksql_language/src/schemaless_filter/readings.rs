//! Compares times as times and numeric keys as numbers, although records have them as text.

use ::formats::data::time::{nanos_of_milli, show_timestamp, time_of_day, timestamp};
use ::formats::data::zone::{UTC, Zone};

use super::{Column, Scalar, Shape, typed};
use crate::data::types::SqlType;
use crate::data::value::Value;
use crate::error::{Error, EvaluationError, Result};
use crate::syntax::expression::{Comparison, Expression};

/// How a column is converted for one comparison.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Reading {
    /// Text that must be a time of this kind.
    Time(Clock),
    /// Text that may be a time.
    TimeOrText,
    /// Milliseconds since the epoch, which are compared with a time.
    Millis,
    /// Text that is compared as a number if it is one.
    Number,
    /// Text that is ordered against a quoted number with this many digits before the point.
    Digits(usize),
    /// A field that is compared with ordinary text. The field must not be an object, and in an ordering comparison not
    /// a time either.
    Words { is_ordered: bool },
}

/// Whether a time has a date.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Clock {
    Instant,
    TimeOfDay,
}

/// Parses a date with an optional time, which is in `zone` unless it names its own.
fn instant(text: &str, zone: &Zone) -> Option<i64> {
    let text = text.replace(',', ".").replace(" UTC", "Z").replace(" +", "+").replace(" -", "-");
    let millis = timestamp(&text).ok()?;
    let has_zone =
        text.split_once(['T', 't', ' ']).is_some_and(|(_, time)| time.contains(['+', '-', 'Z', 'z']));
    Some(if has_zone { millis } else { zone.at_local(millis) })
}

/// Returns the canonical form of a time. Canonical forms sort as text in the order of their times.
fn canonical(text: &str, zone: &Zone) -> Option<(Clock, String)> {
    let (clock, millis) = match text.as_bytes() {
        [_, _, _, _, b'-', _, _, b'-', ..] => (Clock::Instant, instant(text, zone)?),
        [_, _, b':', ..] => (Clock::TimeOfDay, time_of_day(text).ok()?.into()),
        _ => return None,
    };
    Some((clock, format!("{}{:06}", show_timestamp(millis), nanos_of_milli(text)?)))
}

/// Returns the number of digits before the point, zero for a negative number, or `None` if the text is not a number.
/// Numbers sort correctly as text only if they have the same width.
fn width(text: &str) -> Option<usize> {
    text.parse::<f64>().is_ok_and(f64::is_finite).then(|| text.bytes().take_while(u8::is_ascii_digit).count())
}

impl Reading {
    /// Converts a column's value for one comparison, and returns it with its new shape: its scalar type, and whether
    /// it is an array. Fails if the comparison would be misleading. Times become canonical text, which sorts in their
    /// order.
    pub(super) fn apply(
        self,
        shape: Shape,
        value: &Value,
        zone: &Zone,
    ) -> Result<(Shape, Value), EvaluationError> {
        let text = |text: String| ((Scalar::String, false), Value::text(text));
        Ok(match (self, value) {
            // The six zeros extend the milliseconds to nanoseconds.
            (Self::Millis, Value::Bigint(millis)) => text(show_timestamp(*millis) + "000000"),
            (Self::Time(clock), Value::String(field)) => match canonical(field, zone) {
                Some((found, time)) if found == clock => text(time),
                _ => {
                    return Err(EvaluationError::new(format!(
                        "'{field:.60}' cannot be compared with the time in the condition"
                    )));
                }
            },
            (Self::TimeOrText, Value::String(field)) if let Some((_, time)) = canonical(field, zone) => {
                text(time)
            }
            (Self::Number, Value::String(field)) if field.parse::<f64>().is_ok_and(f64::is_finite) => {
                typed(field)?
            }

            // Numbers sort correctly as text only with the same number of digits before the point. A width of 0 marks
            // a negative number.
            (Self::Digits(digits), Value::String(field))
                if width(field).is_some_and(|width| width != digits || width == 0) =>
            {
                return Err(EvaluationError::new(format!(
                    "'{field:.60}' would be ordered as text; compare CAST(… AS DOUBLE) with a number without quotes"
                )));
            }
            (Self::Digits(_), _) => return Self::Words { is_ordered: true }.apply(shape, value, zone),
            (Self::Words { is_ordered: true }, Value::String(field)) if canonical(field, zone).is_some() => {
                return Err(EvaluationError::new(format!(
                    "'{field}' is a time; write the other one like '2026-01-31 09:00' or '09:00'"
                )));
            }
            (Self::Words { .. }, Value::String(field)) if field.starts_with("{\"") => {
                return Err(EvaluationError::new(format!(
                    "{field:.60} is an object; choose a member with ->"
                )));
            }
            (Self::Number, Value::Null) => typed("null")?,
            _ => (shape, value.clone()),
        })
    }
}

/// Rewrites each comparison so that its columns are converted to suit its other operands. The converted columns are
/// added to `columns`.
pub(super) fn add(condition: &Expression, columns: &mut Vec<Column>, zone: &Zone) -> Result<Expression> {
    condition.rewrite(&mut |part| {
        if !matches!(part, Expression::Compare(..) | Expression::Between(..) | Expression::In(..)) {
            return Ok(None);
        }

        let operands = part.parts();
        let is_equality = matches!(
            part,
            Expression::In(..) | Expression::Compare(Comparison::Equal | Comparison::NotEqual, ..)
        );
        let literals: Vec<_> =
            operands.into_iter().filter(|operand| !matches!(operand, Expression::Slot(_))).collect();

        // `clock` says whether the first literal that is a time has a date. `digits` is the number of digits before
        // the point that all quoted numbers share, or 0 if they differ.
        let clock = literals.iter().find_map(|literal| {
            if let Expression::String(text) = literal { Some(canonical(text, zone)?.0) } else { None }
        });
        let are_texts = literals.iter().all(|literal| matches!(literal, Expression::String(_)));
        let digits = literals
            .iter()
            .filter_map(|literal| if let Expression::String(text) = literal { width(text) } else { None })
            .reduce(|a, b| if a == b { a } else { 0 });

        // An INTEGER of a billion or more looks like a time in seconds since the epoch.
        let has_seconds =
            literals.iter().any(|literal| matches!(literal, Expression::Integer(1_000_000_000..)));

        // Choose the conversion from the operands that are not columns.
        let reading = match clock.filter(|_| are_texts) {
            Some(clock) if !is_equality => Reading::Time(clock),
            Some(_) => Reading::TimeOrText,
            None if !is_equality && let Some(digits) = digits => Reading::Digits(digits),
            None if literals.is_empty() => Reading::TimeOrText,
            None if literals.iter().all(|literal| is_number(literal)) => Reading::Number,
            None if literals
                .iter()
                .all(|literal| matches!(literal, Expression::String(text) if !text.starts_with('{'))) =>
            {
                Reading::Words { is_ordered: !is_equality }
            }

            // SQL timestamps are in UTC, so the literals that are compared with one are converted from the user's
            // zone.
            None if *zone != UTC && part.parts().into_iter().any(|operand| is_instant(operand, columns)) => {
                return literals_in_utc(part, zone).map(Some);
            }
            None => return Ok(None),
        };

        // Put literal times into canonical form, and replace the columns by converted ones.
        let converted = part.rewrite(&mut |operand| {
            Ok(match operand {
                Expression::String(text) => canonical(text, zone).map(|(_, time)| Expression::String(time)),
                Expression::Slot(slot) => {
                    let reading = match (&columns[*slot], reading) {
                        (Column::Time, _) if has_seconds => {
                            return Err(Error::statement(
                                "ROWTIME counts milliseconds, not seconds".to_owned(),
                            ));
                        }
                        (Column::Time, _) if clock == Some(Clock::Instant) => Reading::Millis,

                        // A field of JSON has its own type, so text in it is not read as a number.
                        (Column::Key(path) | Column::Value(path), Reading::Number) if !path.is_empty() => {
                            return Ok(None);
                        }
                        (Column::Value(_), _) => reading,
                        (_, Reading::Words { .. }) => return Ok(None),
                        _ => reading,
                    };
                    columns.push(Column::Converted(*slot, reading));
                    Some(Expression::Slot(columns.len() - 1))
                }
                _ => None,
            })
        });
        converted.map(Some)
    })
}

fn is_instant(operand: &Expression, columns: &[Column]) -> bool {
    match operand {
        Expression::Slot(slot) => columns[*slot] == Column::Time,
        Expression::Call { name, .. } => name == "FROM_UNIXTIME",
        _ => false,
    }
}

/// Converts the literal times in a comparison from `zone` to UTC, because they are compared with SQL timestamps, which
/// are in UTC.
fn literals_in_utc(comparison: &Expression, zone: &Zone) -> Result<Expression> {
    comparison.rewrite(&mut |part| {
        Ok(match part {
            Expression::String(text) => instant(text, zone).map(show_timestamp).map(Expression::String),
            Expression::Compare(..)
            | Expression::Between(..)
            | Expression::In(..)
            | Expression::Cast(_, SqlType::Timestamp) => None,
            other => Some(other.clone()),
        })
    })
}

fn is_number(operand: &Expression) -> bool {
    match operand {
        Expression::Negate(inner) => is_number(inner),
        Expression::Integer(_) | Expression::Bigint(_) | Expression::Double(_) | Expression::Decimal(_) => {
            true
        }
        _ => false,
    }
}

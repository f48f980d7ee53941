//! Converts values between a schema's type and the type of a reader or writer.

use crate::codec::{CodecError, SchemaError};
use crate::data::cast::cast;
use crate::data::loss::Loss;
use crate::data::types::{Field, SqlType};
use crate::data::value::Value;

/// The names of BIGINT types that hold a time.
pub(super) const MICROS: &str = "microseconds";
pub(super) const NANOS: &str = "nanoseconds";

fn units_per_milli(kind: &SqlType) -> Option<i64> {
    match kind {
        SqlType::Named(name) if name == MICROS => Some(1000),
        SqlType::Named(name) if name == NANOS => Some(1_000_000),
        _ => None,
    }
}

pub(super) fn to_float(number: f64) -> Result<f32, CodecError> {
    Some(number as f32)
        .filter(|float| float.is_finite() == number.is_finite())
        .ok_or_else(|| CodecError::new(format!("{number:e} is out of range for float")))
}

/// Returns the type without the fields that SQL cannot express, such as recursive ones, or `None` if nothing is left.
pub fn expressible(kind: &SqlType) -> Option<SqlType> {
    Some(match kind {
        SqlType::Named(_) => units_per_milli(kind).map(|_| SqlType::Bigint)?,
        SqlType::Array(item) => SqlType::array(expressible(item)?),
        SqlType::Map(key, value) => SqlType::map(expressible(key)?, expressible(value)?),
        SqlType::Struct(fields) => {
            let kept: Vec<_> = fields
                .iter()
                .filter_map(|field| Some(Field { name: field.name.clone(), kind: expressible(&field.kind)? }))
                .collect();
            if kept.is_empty() && !fields.is_empty() {
                return None;
            }
            SqlType::Struct(kept.into())
        }
        other => other.clone(),
    })
}

/// Whether every value of type `ours` can be written as `theirs` without losing a field or a fraction.
pub fn fits(ours: &SqlType, theirs: &SqlType) -> bool {
    use SqlType::{Array, Bigint, Date, Decimal, Double, Integer, Map, Struct, Time, Timestamp};
    match (ours, theirs) {
        (Struct(ours), Struct(theirs)) => ours.iter().all(|field| {
            theirs
                .iter()
                .any(|other| field.name.eq_ignore_ascii_case(&other.name) && fits(&field.kind, &other.kind))
        }),
        (Array(ours), Array(theirs)) | (Map(_, ours), Map(_, theirs)) => fits(ours, theirs),
        (Decimal { scale: ours, .. }, Decimal { scale: theirs, .. }) => ours <= theirs,
        (Integer | Timestamp, Bigint)
        | (Bigint | Date | Time, Integer)
        | (Bigint, Timestamp)
        | (Integer, Double | Date | Time) => true,
        _ => ours == theirs,
    }
}

/// Converts a value between a column's type and a schema's type. Fields match by name, case-insensitively.
pub fn adapt(value: &Value, from: &SqlType, to: &SqlType) -> Result<Value, CodecError> {
    if from == to || value.is_null() {
        return Ok(value.clone());
    }

    // A time in microseconds or nanoseconds is converted to or from milliseconds. Dropping a fraction of a millisecond
    // is noted as a loss, and is no error.
    if let (Some(units), Value::Bigint(time)) = (units_per_milli(from), value) {
        Loss::Fraction.note_if(matches!(to, SqlType::Timestamp | SqlType::Time) && time % units != 0);
        return match to {
            SqlType::Timestamp => Ok(Value::Timestamp(time.div_euclid(units))),
            SqlType::Time => Ok(Value::Time((time / units).rem_euclid(86_400_000) as i32)),
            _ => adapt(value, &SqlType::Bigint, to),
        };
    }
    if let Some(units) = units_per_milli(to) {
        return match from {
            SqlType::Timestamp | SqlType::Time => value
                .as_i64()
                .and_then(|millis| millis.checked_mul(units))
                .map(Value::Bigint)
                .ok_or_else(|| CodecError::new(format!("the time is out of range for {to}"))),
            _ => adapt(value, from, &SqlType::Bigint),
        };
    }

    match (value, from, to) {
        (Value::Struct(values), SqlType::Struct(own), SqlType::Struct(wanted)) => {
            let field = |wanted: &Field| {
                let exact = own.iter().position(|own| own.name == wanted.name);
                let found =
                    exact.or_else(|| own.iter().position(|own| own.name.eq_ignore_ascii_case(&wanted.name)));

                // A wanted field that the value lacks becomes null.
                found.map_or(Ok(Value::Null), |index| adapt(&values[index], &own[index].kind, &wanted.kind))
            };
            wanted.iter().map(field).collect::<Result<Vec<_>, _>>().map(|all| Value::Struct(all.into()))
        }
        (Value::Array(items), SqlType::Array(from), SqlType::Array(to)) => {
            let items = items.iter().map(|item| adapt(item, from, to));
            items.collect::<Result<Vec<_>, _>>().map(|all| Value::Array(all.into()))
        }
        (Value::Map(entries), SqlType::Map(k1, v1), SqlType::Map(k2, v2)) => {
            let entry = |(key, value): &(Value, Value)| Ok((adapt(key, k1, k2)?, adapt(value, v1, v2)?));
            entries
                .iter()
                .map(entry)
                .collect::<Result<Vec<_>, CodecError>>()
                .map(|all| Value::Map(all.into()))
        }
        (_, SqlType::Named(name), _) | (_, _, SqlType::Named(name)) => {
            Err(CodecError::new(format!("{name} has no type in SQL")))
        }
        (Value::Bigint(number), _, SqlType::Integer) => i32::try_from(*number)
            .map(Value::Integer)
            .map_err(|_| CodecError::new(format!("{number} is out of range for INTEGER"))),
        (Value::Integer(number), _, SqlType::Date) => Ok(Value::Date(*number)),
        (Value::Integer(number), _, SqlType::Time) => Ok(Value::Time(*number)),
        (Value::Bigint(number), _, SqlType::Timestamp) => Ok(Value::Timestamp(*number)),
        (Value::Timestamp(number), _, SqlType::Bigint) => Ok(Value::Bigint(*number)),
        (Value::Date(number) | Value::Time(number), _, SqlType::Integer) => Ok(Value::Integer(*number)),
        _ => {
            let convert = cast(from, to).ok_or_else(|| format!("{from} cannot be read as {to}"))?;
            Ok(convert(value)?)
        }
    }
}

/// Returns the type `ours` with its field names spelled as in `theirs`.
pub fn spelled_as(ours: &SqlType, theirs: &SqlType) -> SqlType {
    match (ours, theirs) {
        _ if ours == theirs => ours.clone(),
        (SqlType::Struct(ours), SqlType::Struct(theirs)) => SqlType::Struct(
            ours.iter()
                .map(|field| {
                    let other = theirs
                        .iter()
                        .filter(|other| other.name.eq_ignore_ascii_case(&field.name))
                        .max_by_key(|other| other.name == field.name)
                        .unwrap_or(field);
                    Field { name: other.name.clone(), kind: spelled_as(&field.kind, &other.kind) }
                })
                .collect(),
        ),
        (SqlType::Array(ours), SqlType::Array(theirs)) => SqlType::array(spelled_as(ours, theirs)),
        (SqlType::Map(key, ours), SqlType::Map(_, theirs)) => {
            SqlType::map((**key).clone(), spelled_as(ours, theirs))
        }
        _ => ours.clone(),
    }
}

/// Refuses a type with a recursive field, for readers that must not omit it.
pub fn check_finite(kind: &SqlType) -> Result<(), SchemaError> {
    match kind {
        SqlType::Named(name) => Err(SchemaError::new(format!("{name} is not supported"))),
        SqlType::Array(inner) | SqlType::Map(_, inner) => check_finite(inner),
        SqlType::Struct(fields) => fields.iter().try_for_each(|field| check_finite(&field.kind)),
        _ => Ok(()),
    }
}

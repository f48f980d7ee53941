//! Type conversions: explicit CAST, and the implicit coercion of literals and narrower types.

use std::sync::Arc;

use super::decimal::{Decimal, Rounding};
use super::time::{self, DAY};
use super::types::SqlType;
use super::value::Value;
use crate::data::CastError;

/// Converts values of one type to another. Nulls stay null.
pub type Cast = Arc<dyn Fn(&Value) -> Result<Value, CastError> + Send + Sync>;

/// Returns the conversion for a CAST, or `None` if the types have none.
pub fn cast(from: &SqlType, to: &SqlType) -> Option<Cast> {
    cast_with(from, to, &|scalar, _, _| scalar)
}

/// Like [`cast`], but `wrap` can replace each conversion between scalar types, also inside containers. `wrap` gets the
/// conversion with its source and target types. A cast to text does not go through it, except from bytes.
pub fn cast_with(
    from: &SqlType,
    to: &SqlType,
    wrap: &dyn Fn(Cast, &SqlType, &SqlType) -> Cast,
) -> Option<Cast> {
    let cast = |from: &SqlType, to: &SqlType| cast_with(from, to, wrap);
    if from == to {
        return Some(Arc::new(|value| Ok(value.clone())));
    }

    let change: Cast = match (from, to) {
        (SqlType::Array(a), SqlType::Array(b)) => {
            let item = cast(a, b)?;
            Arc::new(move |value| {
                let items = value.as_array().ok_or("no array")?;
                items
                    .iter()
                    .map(|element| item(element))
                    .collect::<Result<Vec<_>, _>>()
                    .map(|all| Value::Array(all.into()))
            })
        }
        (SqlType::Map(k1, v1), SqlType::Map(k2, v2)) => {
            let (key, inner) = (cast(k1, k2)?, cast(v1, v2)?);
            Arc::new(move |value| {
                let entries = value.as_map().ok_or("no map")?;
                let entry = |(k, v): &(Value, Value)| Ok((key(k)?, inner(v)?));
                entries
                    .iter()
                    .map(entry)
                    .collect::<Result<Vec<_>, CastError>>()
                    .map(|all| Value::Map(all.into()))
            })
        }
        (SqlType::Struct(a), SqlType::Struct(b)) => {
            // `Some(None)` is a field that the source lacks, which becomes null. `None` is a field that cannot be
            // cast, which rules out the whole cast.
            let field = |to: &super::types::Field| match a.iter().position(|from| from.name == to.name) {
                Some(index) => cast(&a[index].kind, &to.kind).map(|cast| Some((index, cast))),
                None => Some(None),
            };
            let fields: Vec<Option<(usize, Cast)>> = b.iter().map(field).collect::<Option<_>>()?;
            Arc::new(move |value| {
                let Value::Struct(values) = value else { return Err(CastError::new("no struct")) };
                let cast_field = |field: &Option<(usize, Cast)>| match field {
                    Some((index, cast)) => cast(&values[*index]),
                    None => Ok(Value::Null),
                };
                fields
                    .iter()
                    .map(cast_field)
                    .collect::<Result<Vec<_>, _>>()
                    .map(|all| Value::Struct(all.into()))
            })
        }
        (from, SqlType::String) if *from != SqlType::Bytes => {
            let from = from.clone();
            Arc::new(move |value| Ok(Value::text(text(value, &from))))
        }
        _ if is_allowed(from, to) => {
            let kind = to.clone();
            wrap(Arc::new(move |value| convert(value, &kind)), from, to)
        }
        _ => return None,
    };

    Some(Arc::new(move |value| if value.is_null() { Ok(Value::Null) } else { change(value) }))
}

/// Returns the implicit conversion to a wider type, if there is one.
pub fn widen(from: &SqlType, to: &SqlType) -> Option<Cast> {
    let fits = match (from, to) {
        (from, to) if from == to => true,
        (SqlType::Integer, SqlType::Bigint | SqlType::Double) | (SqlType::Bigint, SqlType::Double) => true,
        (SqlType::Decimal { .. }, SqlType::Double) => true,
        (from, SqlType::Decimal { precision, scale }) => {
            from.as_decimal().is_some_and(|(p, s)| s <= *scale && p - s <= precision - scale)
        }
        (SqlType::Array(a), SqlType::Array(b)) => widen(a, b).is_some(),
        (SqlType::Map(k1, v1), SqlType::Map(k2, v2)) => widen(k1, k2).is_some() && widen(v1, v2).is_some(),
        (SqlType::Struct(a), SqlType::Struct(b)) => {
            a.len() == b.len()
                && a.iter().zip(b.iter()).all(|(a, b)| a.name == b.name && widen(&a.kind, &b.kind).is_some())
        }
        _ => false,
    };
    fits.then(|| cast(from, to)).flatten()
}

/// Returns whether CAST converts between these two scalar types.
fn is_allowed(from: &SqlType, to: &SqlType) -> bool {
    match (from, to) {
        (SqlType::String, to) => to.is_number() || to.is_time() || matches!(to, SqlType::Boolean),
        (from, to) if from.is_number() => to.is_number(),
        (SqlType::Timestamp, SqlType::Date | SqlType::Time) | (SqlType::Date, SqlType::Timestamp) => true,
        _ => false,
    }
}

/// Converts a value to a scalar type.
pub fn convert(value: &Value, to: &SqlType) -> Result<Value, CastError> {
    let wrong = || CastError::new(format!("{} is no {to}", display(value)));
    if let Value::String(text) = value {
        return parse(text, to);
    }
    Ok(match to {
        SqlType::Integer => match value {
            Value::Double(number) => Value::Integer(*number as i32),
            other => Value::Integer(other.as_i64().ok_or_else(wrong)? as i32),
        },
        SqlType::Bigint => Value::Bigint(value.as_i64().ok_or_else(wrong)?),
        SqlType::Double => Value::Double(value.as_f64().ok_or_else(wrong)?),
        SqlType::Decimal { precision, scale } => {
            fitted(&value.as_decimal().ok_or_else(wrong)?, *precision, *scale)?
        }
        SqlType::Date => Value::Date(
            value.as_i64().and_then(|time| time.div_euclid(DAY).try_into().ok()).ok_or_else(wrong)?,
        ),
        SqlType::Time => Value::Time(value.as_i64().ok_or_else(wrong)?.rem_euclid(DAY) as i32),
        SqlType::Timestamp => match value {
            Value::Date(days) => Value::Timestamp(i64::from(*days) * DAY),
            other => Value::Timestamp(other.as_i64().ok_or_else(wrong)?),
        },
        _ => return Err(wrong()),
    })
}

/// Rounds a number to a DECIMAL type, and fails if the number then exceeds the precision of the type.
pub fn fitted(number: &Decimal, precision: u32, scale: u32) -> Result<Value, CastError> {
    let overflow = || {
        CastError::new(format!(
            "Numeric field overflow: {number} does not fit into DECIMAL({precision}, {scale})"
        ))
    };
    number.fitted(precision, scale).map(Value::decimal).ok_or_else(overflow)
}

/// Parses a string as a value of a scalar type.
pub fn parse(text: &str, to: &SqlType) -> Result<Value, CastError> {
    let trimmed = text.trim();
    let wrong = || CastError::new(format!("invalid input syntax for type {}: \"{text}\"", to.base()));
    Ok(match to {
        SqlType::String => Value::text(text),
        SqlType::Boolean => Value::Boolean(boolean(trimmed).ok_or_else(wrong)?),
        SqlType::Integer => Value::Integer(trimmed.parse().map_err(|_| wrong())?),
        SqlType::Bigint => Value::Bigint(trimmed.parse().map_err(|_| wrong())?),
        SqlType::Double => Value::Double(double(trimmed).ok_or_else(wrong)?),
        SqlType::Decimal { precision, scale } => {
            fitted(&trimmed.parse().map_err(|_| wrong())?, *precision, *scale)?
        }
        SqlType::Date => Value::Date(time::timestamp(trimmed)?.div_euclid(DAY) as i32),
        SqlType::Time => Value::Time(time::time_of_day(trimmed)?),
        SqlType::Timestamp => Value::Timestamp(time::timestamp(trimmed)?),
        _ => return Err(wrong()),
    })
}

/// Parses any non-empty prefix of true, yes, false or no.
fn boolean(text: &str) -> Option<bool> {
    let text = text.to_lowercase();
    let begins = |word: &str| !text.is_empty() && word.starts_with(&text);
    if begins("true") || begins("yes") {
        Some(true)
    } else if begins("false") || begins("no") {
        Some(false)
    } else {
        None
    }
}

/// Parses a double, including Java's `NaN` and `Infinity`.
pub fn double(text: &str) -> Option<f64> {
    match text {
        "NaN" => Some(f64::NAN),
        "Infinity" | "+Infinity" => Some(f64::INFINITY),
        "-Infinity" => Some(f64::NEG_INFINITY),
        text if text.ends_with(|c: char| c.is_ascii_digit() || c == '.') => {
            text.parse().ok().filter(|number: &f64| number.is_finite())
        }
        _ => None,
    }
}

/// Formats a double as Java does: `1.0`, `1.0E10`.
pub fn show_double(number: f64) -> String {
    let size = number.abs();
    if number.is_nan() {
        "NaN".to_owned()
    } else if number.is_infinite() {
        if number > 0.0 { "Infinity".to_owned() } else { "-Infinity".to_owned() }
    } else if size == f64::from_bits(1) {
        // Java writes two digits for the smallest double, though one would do.
        if number > 0.0 { "4.9E-324".to_owned() } else { "-4.9E-324".to_owned() }
    } else if size == 0.0 || (1e-3..1e7).contains(&size) {
        let text = format!("{number}");
        if text.contains('.') { text } else { text + ".0" }
    } else {
        let text = format!("{number:E}");
        match text.split_once('E') {
            Some((digits, exponent)) if !digits.contains('.') => format!("{digits}.0E{exponent}"),
            _ => text,
        }
    }
}

/// Formats a value, nested ones included, as CAST to STRING does.
pub fn text(value: &Value, kind: &SqlType) -> String {
    match (value, kind) {
        (Value::Array(items), SqlType::Array(item)) => {
            format!("[{}]", items.iter().map(|element| text(element, item)).collect::<Vec<_>>().join(", "))
        }
        (Value::Map(entries), SqlType::Map(key, inner)) => {
            let entry = |(k, v): &(Value, Value)| format!("{}={}", text(k, key), text(v, inner));
            format!("{{{}}}", entries.iter().map(entry).collect::<Vec<_>>().join(", "))
        }
        (Value::Struct(values), SqlType::Struct(fields)) => {
            let known = fields.iter().zip(values.iter()).filter(|(_, value)| !value.is_null());
            let field = |(field, value): (&super::types::Field, &Value)| {
                format!("{}={}", field.name, text(value, &field.kind))
            };
            format!("Struct{{{}}}", known.map(field).collect::<Vec<_>>().join(","))
        }
        _ => display(value),
    }
}

/// Formats a value without its type, so structs have no field names.
pub fn display(value: &Value) -> String {
    match value {
        Value::Null => "null".to_owned(),
        Value::Boolean(truth) => truth.to_string(),
        Value::Integer(number) => number.to_string(),
        Value::Bigint(number) => number.to_string(),
        Value::Double(number) => show_double(*number),
        Value::Decimal(number) => number.to_string(),
        Value::String(text) => text.to_string(),
        Value::Bytes(bytes) => format!("{bytes:?}"),
        Value::Date(days) => time::show_date(*days),
        Value::Time(millis) => time::show_time(*millis),
        Value::Timestamp(millis) => time::show_timestamp(*millis),
        Value::Array(items) | Value::Struct(items) => {
            format!("[{}]", items.iter().map(display).collect::<Vec<_>>().join(", "))
        }
        Value::Map(entries) => {
            let entry = |(key, value): &(Value, Value)| format!("{}={}", display(key), display(value));
            format!("{{{}}}", entries.iter().map(entry).collect::<Vec<_>>().join(", "))
        }
    }
}

/// Rounds to an integer like Java's `Math.round`: ties round towards positive infinity.
pub fn round_half_up(number: &Decimal) -> i64 {
    number.rescaled(0, Rounding::HalfCeiling).to_i64()
}

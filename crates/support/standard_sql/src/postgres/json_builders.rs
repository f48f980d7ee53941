//! The functions that build JSON. Each puts spaces where PostgreSQL's does.

use formats::data::value::Value;

use super::json::{document, document_type, of_value, quoted};
use super::{Arguments, Definition, strict};
use crate::error::{Error, Result};
use crate::views::Type;

/// The function that builds an object from the names and the values of a row's columns.
pub(crate) const ROW: &str = "pg_json_row";
/// The function that builds an object from an array of structs, each with a key and a value.
pub(crate) const OBJECT_AGG: &str = "pg_json_object_agg";

/// The most arguments of a builder, which is enough for the names and values of a row with the most columns.
const ARGUMENTS_MAX: usize = 4000;

/// Returns the function of this module that stands for one of PostgreSQL's. For an aggregate, that function takes the
/// array of the group's values.
pub(crate) fn internal_name(name: &str) -> Option<&'static str> {
    Some(match name {
        "to_json" | "to_jsonb" | "row_to_json" | "array_to_json" => "pg_to_json",
        "json_build_object" | "jsonb_build_object" => "pg_json_build_object",
        "json_build_array" | "jsonb_build_array" => "pg_json_build_array",
        "json_agg" | "jsonb_agg" => "pg_json_agg",
        "json_object_agg" | "jsonb_object_agg" => OBJECT_AGG,
        _ => return None,
    })
}

/// Writes a time as a JSON string, without trailing zeros in its fraction, and with an offset in place of `Z`.
fn time_text(kind: &Type, value: &Value) -> String {
    let text = of_value(kind, value);
    let text = text.trim_matches('"');
    let (local, offset) = text.strip_suffix('Z').map_or((text, ""), |local| (local, "+00:00"));
    let local = if local.contains('.') { local.trim_end_matches('0') } else { local };
    format!("\"{local}{offset}\"")
}

/// Writes a value as PostgreSQL's `to_json` does.
fn encoded(kind: &Type, value: &Value) -> Result<String> {
    Ok(match (kind, value) {
        (_, Value::Null) => "null".to_owned(),
        (_, Value::Struct(parts)) if kind.is_document() => parts[0].as_str().unwrap_or("null").to_owned(),
        (Type::Array(kind), Value::Array(items)) => array(items.iter().map(|item| (&**kind, item)), ",")?,
        (Type::Time(_) | Type::Timestamp(..), _) => time_text(kind, value),
        (Type::Float32, Value::Double(number)) if number.is_finite() => (*number as f32).to_string(),
        (_, Value::Bytes(bytes)) => {
            format!("\"\\\\x{}\"", hex::encode(bytes))
        }
        (Type::Interval | Type::Duration(_), _) => {
            return Err(Error::unsupported("an interval in JSON, instead of its EXTRACT(EPOCH …),"));
        }
        _ => of_value(kind, value),
    })
}

type Typed<'a> = (&'a Type, &'a Value);

fn array<'a>(items: impl Iterator<Item = Typed<'a>>, comma: &str) -> Result<String> {
    let items: Vec<String> = items.map(|(kind, item)| encoded(kind, item)).collect::<Result<_>>()?;
    Ok(format!("[{}]", items.join(comma)))
}

fn member(key: Typed<'_>, colon: &str, value: Typed<'_>) -> Result<String> {
    let name = encoded(key.0, key.1)?;
    if key.1.is_null() || name.starts_with(['{', '[']) {
        return Err(Error::new("22023", "the key of a JSON object must be a scalar, and not null"));
    }
    let name = if name.starts_with('"') { name } else { quoted(&name) };
    Ok(format!("{name}{colon}{}", encoded(value.0, value.1)?))
}

fn object(call: &Arguments<'_>, colon: &str, comma: &str) -> Result<Value> {
    let arguments = Vec::from_iter(call.types.iter().zip(call.values));
    let (pairs, []) = arguments.as_chunks::<2>() else {
        return Err(Error::new("22023", "a JSON object needs a value for each key"));
    };
    let members: Vec<String> =
        pairs.iter().map(|[key, value]| member(*key, colon, *value)).collect::<Result<_>>()?;
    Ok(document(&format!("{{{}}}", members.join(comma))))
}

fn aggregated_array(call: &Arguments<'_>) -> Result<Value> {
    let (Type::Array(kind), Value::Array(items)) = (&call.types[0], &call.values[0]) else {
        return Err(call.mismatch());
    };
    Ok(document(&array(items.iter().map(|item| (&**kind, item)), ", ")?))
}

fn aggregated_object(call: &Arguments<'_>) -> Result<Value> {
    let (Type::Array(kind), Value::Array(items)) = (&call.types[0], &call.values[0]) else {
        return Err(call.mismatch());
    };
    let of_item = |item: &Value| match (&**kind, item) {
        (Type::Struct(fields), Value::Struct(parts)) if parts.len() == 2 => {
            member((&fields[0].1, &parts[0]), " : ", (&fields[1].1, &parts[1]))
        }
        _ => Err(call.mismatch()),
    };
    let members: Vec<String> = items.iter().map(of_item).collect::<Result<_>>()?;
    Ok(document(&format!("{{ {} }}", members.join(", "))))
}

pub(super) fn definitions() -> Vec<Definition> {
    let of_any_values = |name, body| Definition {
        takes_nulls: true,
        ..strict(name, 0..=ARGUMENTS_MAX, |_| document_type(), body)
    };
    let of_one_value = |name, body| strict(name, 1..=1, |_| document_type(), body);
    vec![
        of_one_value("pg_to_json", |call| Ok(document(&encoded(&call.types[0], &call.values[0])?))),
        of_one_value("pg_json_agg", aggregated_array),
        of_one_value(OBJECT_AGG, aggregated_object),
        of_any_values(ROW, |call| object(call, ":", ",")),
        of_any_values("pg_json_build_object", |call| object(call, " : ", ", ")),
        of_any_values("pg_json_build_array", |call| {
            Ok(document(&array(call.types.iter().zip(call.values), ", ")?))
        }),
    ]
}

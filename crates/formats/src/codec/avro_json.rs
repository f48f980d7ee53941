//! Avro's JSON encoding: a union names its branch, and bytes are Latin-1 text.

use apache_avro::Schema;
use num_bigint::BigInt;
use serde_json::{Value as Json, json};

use super::avro::{Names, branches, infer, target};
use super::json::to_json;
use crate::codec::CodecError;
use crate::data::decimal::Decimal;
use crate::data::types::SqlType;
use crate::data::value::Value;

/// Returns the label of a union's branch: a named type's full name, or else the underlying type.
pub(super) fn label(schema: &Schema) -> String {
    schema.name().map_or_else(
        || {
            let text = json!(schema);
            text.get("type").unwrap_or(&text).as_str().unwrap_or_default().to_owned()
        },
        |name| name.fullname(None),
    )
}

/// Converts a value to Avro's JSON encoding.
pub(crate) fn print(value: &Value, schema: &Schema, names: &Names) -> Result<Json, CodecError> {
    let latin1 = |bytes: &[u8]| Json::String(bytes.iter().copied().map(char::from).collect());
    match (target(schema, names)?, value) {
        (_, Value::Null) => Ok(Json::Null),
        (Schema::Union(union), _) => {
            // The value of a union with several branches besides null is a struct, in which only the written branch is
            // not null.
            let values = match value {
                Value::Struct(values) if branches(union).count() > 1 => values,
                _ => std::slice::from_ref(value),
            };
            let (branch, value) =
                branches(union).zip(values).find(|(_, value)| !value.is_null()).ok_or("an empty union")?;
            Ok(json!({label(branch): print(value, branch, names)?}))
        }
        (Schema::Record(record), Value::Struct(values)) => record
            .fields
            .iter()
            .zip(values.iter())
            .map(|(field, value)| Ok((&field.name, print(value, &field.schema, names)?)))
            .collect(),
        (Schema::Array(array), Value::Array(items)) => {
            items.iter().map(|item| print(item, &array.items, names)).collect()
        }
        (Schema::Array(array), Value::Map(entries)) => entries
            .iter()
            .map(|(key, value)| {
                print(&Value::Struct([key.clone(), value.clone()].into()), &array.items, names)
            })
            .collect(),
        (Schema::Map(map), Value::Map(entries)) => entries
            .iter()
            .map(|(key, value)| Ok((key.as_str().unwrap_or_default(), print(value, &map.types, names)?)))
            .collect(),

        // A float is printed with its own shortest digits, and not with those of the double that holds it.
        (Schema::Float, Value::Double(number)) if number.is_finite() => {
            format!("{:?}", *number as f32).parse().map_err(|_| CodecError::new("an invalid float"))
        }
        (_, Value::Bytes(bytes)) => Ok(latin1(bytes)),
        (_, Value::Decimal(number)) => Ok(latin1(&number.unscaled.to_signed_bytes_be())),

        // The type matters to `to_json` only for arrays, maps and structs, so any will do for a scalar.
        (_, scalar) => Ok(to_json(scalar, &SqlType::String)),
    }
}

/// Converts Avro's JSON encoding to a value.
pub(crate) fn parse(json: &Json, schema: &Schema, names: &Names) -> Result<Value, CodecError> {
    let mismatch = || CodecError::new(format!("{json} is not a valid {}", label(schema)));
    Ok(match (target(schema, names)?, json) {
        (Schema::Null | Schema::Union(_), Json::Null) => Value::Null,
        (Schema::Union(union), _) => {
            let branch =
                |branch| json.get(label(branch)).map_or(Ok(Value::Null), |inner| parse(inner, branch, names));
            let mut values = branches(union).map(branch).collect::<Result<Vec<_>, _>>()?;
            if values.iter().all(Value::is_null) {
                return Err(CodecError::new(format!(
                    "a union's value names its type, as in {{\"{}\": {json}}}",
                    branches(union).next().map(label).unwrap_or_default()
                )));
            }

            // A union with several branches besides null becomes a struct, in which only the named branch is not null.
            if values.len() == 1 { values.remove(0) } else { Value::Struct(values.into()) }
        }
        (Schema::Record(record), Json::Object(given)) => {
            if let Some(name) =
                given.keys().find(|name| record.fields.iter().all(|field| field.name != **name))
            {
                return Err(CodecError::new(format!("the schema has no field {name}")));
            }

            let values = record.fields.iter().map(|field| {
                given
                    .get(&field.name)
                    .ok_or_else(|| CodecError::new("it is missing"))
                    .and_then(|value| parse(value, &field.schema, names))
                    .map_err(|error| CodecError::new(format!("field {}: {error}", field.name)))
            });
            Value::Struct(values.collect::<Result<_, _>>()?)
        }
        (Schema::Array(array), Json::Array(items)) => {
            Value::Array(items.iter().map(|item| parse(item, &array.items, names)).collect::<Result<_, _>>()?)
        }
        (Schema::Map(map), Json::Object(entries)) => Value::Map(
            entries
                .iter()
                .map(|(key, value)| Ok((Value::text(key), parse(value, &map.types, names)?)))
                .collect::<Result<_, CodecError>>()?,
        ),
        (schema, _) => scalar(json, &infer(schema, names)?).ok_or_else(mismatch)?,
    })
}

fn scalar(json: &Json, kind: &SqlType) -> Option<Value> {
    let bytes = || json.as_str()?.chars().map(|letter| u8::try_from(letter).ok()).collect::<Option<Vec<_>>>();
    Some(match kind {
        SqlType::Boolean => Value::Boolean(json.as_bool()?),
        SqlType::Integer | SqlType::Date | SqlType::Time => Value::Integer(json.as_i64()?.try_into().ok()?),
        SqlType::Bigint | SqlType::Timestamp => Value::Bigint(json.as_i64()?),
        SqlType::Double => Value::Double(json.as_f64()?),
        SqlType::String => Value::text(json.as_str()?),
        SqlType::Bytes => Value::Bytes(bytes()?.into()),
        SqlType::Decimal { scale, .. } => {
            Value::decimal(Decimal::new(BigInt::from_signed_bytes_be(&bytes()?), *scale))
        }
        _ => return None,
    })
}

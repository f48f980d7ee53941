//! Gives a JSON payload a schema. As in Debezium, all fields are optional, and those whose type is unknown are left out.

use indexmap::IndexMap;

use crate::converter::json::read_data;
use crate::data::{Kind, Schema, SchemaAndValue, SchemaRef, Struct, Value};
use crate::error::{Error, Result};

/// Parses a JSON payload, and infers its schema. `name` becomes the name of the outermost struct.
pub(super) fn expand(text: &str, name: &str, keeps_nulls: bool) -> Result<SchemaAndValue> {
    let json = read_data(Some(text), None)?.value;
    let schema =
        schema_of(&json, name, keeps_nulls)?.filter(|_| matches!(json, Value::Map(_) | Value::Array(_)));
    let schema = schema.ok_or_else(|| Error::data("it is not a JSON object, or an array with items"))?;
    Ok(SchemaAndValue::new(schema.clone(), typed(json, &schema)?))
}

/// Infers the schema of a JSON value, or returns `None` if its type is unknown, as for a null or an empty array.
/// `name` is the value's dotted path, which names a struct. With `keeps_nulls`, a null counts as optional bytes.
fn schema_of(json: &Value, name: &str, keeps_nulls: bool) -> Result<Option<SchemaRef>> {
    let schema = match json {
        Value::Null if keeps_nulls => Schema::bytes(),
        Value::Null => return Ok(None),
        Value::Boolean(_) => Schema::boolean(),
        Value::Int64(number) if i32::try_from(*number).is_ok() => Schema::int32(),
        Value::Int64(_) => Schema::int64(),
        Value::Float64(_) => Schema::float64(),
        Value::String(_) => Schema::string(),
        Value::Array(items) => {
            let mut common: Option<SchemaRef> = None;
            for item in items {
                common = match (common, schema_of(item, name, keeps_nulls)?) {
                    (Some(a), Some(b)) => Some(merge(a, b)?),
                    (a, b) => a.or(b),
                };
            }
            match common {
                Some(item) => Schema::array(item),
                None if items.is_empty() => return Ok(None),
                None => return Err(Error::data(format!("the items of {name} have no type"))),
            }
        }
        Value::Map(members) => {
            let mut fields = Vec::new();
            for (key, value) in members.iter() {
                fields.extend(
                    schema_of(value, &format!("{name}.{key}"), keeps_nulls)?
                        .map(|schema| (key.to_string(), schema)),
                );
            }
            Schema::structure(fields).named(name)
        }

        // The only other value that the JSON parser returns is a decimal, for a number that a double cannot hold.
        _ => return Err(Error::data(format!("{name} has more digits than a double"))),
    };
    Ok(Some(schema.optional().into()))
}

/// Returns a schema that fits the values of both schemas. The type `Bytes` stands for null.
fn merge(a: SchemaRef, b: SchemaRef) -> Result<SchemaRef> {
    let kind = match (&a.kind, &b.kind) {
        _ if a == b => return Ok(a),
        (_, Kind::Bytes) | (Kind::Int64 | Kind::Float64, Kind::Int32) => return Ok(a),
        (Kind::Bytes, _) | (Kind::Int32, Kind::Int64 | Kind::Float64) => return Ok(b),
        (Kind::Array(x), Kind::Array(y)) => Kind::Array(merge(x.clone(), y.clone())?),
        (Kind::Struct(x), Kind::Struct(y)) => {
            let mut fields: IndexMap<_, _> =
                x.iter().map(|(name, schema)| (name.clone(), schema.clone())).collect();
            for (name, schema) in y.iter() {
                let merged = fields
                    .get(name)
                    .map_or(Ok(schema.clone()), |known| merge(known.clone(), schema.clone()))?;
                fields.insert(name.clone(), merged);
            }
            Schema::structure(fields).kind
        }
        (x, y) => return Err(Error::data(format!("an array has both {x} and {y}"))),
    };
    Ok(Schema { kind, name: a.name.clone(), ..Schema::bytes().optional() }.into())
}

fn typed(json: Value, schema: &SchemaRef) -> Result<Value> {
    Ok(match (json, &schema.kind) {
        (Value::Int64(number), Kind::Int32) => Value::Int32(number as i32),
        (Value::Int64(number), Kind::Float64) => Value::Float64(number as f64),
        (Value::Array(items), Kind::Array(item)) => {
            Value::Array(items.into_iter().map(|element| typed(element, item)).collect::<Result<_>>()?)
        }
        (Value::Map(mut members), Kind::Struct(fields)) => {
            let values = fields.iter().map(|(name, schema)| {
                typed(members.get_mut(&**name).map(std::mem::take).unwrap_or_default(), schema)
            });
            Value::Struct(Struct::of(schema.clone(), values.collect::<Result<_>>()?)?)
        }
        // An empty array has no type of its own, so it becomes null where a sibling item has another type.
        (Value::Array(_), _) => Value::Null,
        (json, _) => json,
    })
}

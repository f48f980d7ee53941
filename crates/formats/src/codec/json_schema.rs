//! Maps JSON Schema to SQL types and back, with the annotations of Connect's converters.

use std::collections::BTreeMap;

use serde_json::{Value as Json, json};

use super::expansion_limit::Expansion;
use crate::codec::SchemaError;
use crate::data::types::{Field, SqlType};

const DECIMAL: &str = "org.apache.kafka.connect.data.Decimal";
const DATE: &str = "org.apache.kafka.connect.data.Date";
const TIME: &str = "org.apache.kafka.connect.data.Time";
const TIMESTAMP: &str = "org.apache.kafka.connect.data.Timestamp";

/// Returns the SQL type of a schema.
pub fn infer(root: &Json, named: &BTreeMap<String, Json>) -> Result<SqlType, SchemaError> {
    expand(root, root, named, &mut Expansion::default())
}

/// Returns the schema that a `$ref` names, and its document.
pub(super) fn resolve<'a>(
    target: &str,
    root: &'a Json,
    named: &'a BTreeMap<String, Json>,
) -> Result<(&'a Json, &'a Json), SchemaError> {
    let (name, pointer) = target.split_once('#').unwrap_or((target, ""));
    let root = if name.is_empty() { Some(root) } else { named.get(name) };
    root.and_then(|root| Some((root.pointer(pointer)?, root)))
        .ok_or_else(|| SchemaError::new(format!("cannot resolve {target}")))
}

fn expand(
    schema: &Json,
    root: &Json,
    named: &BTreeMap<String, Json>,
    expansion: &mut Expansion,
) -> Result<SqlType, SchemaError> {
    expansion.enter(Some(format!("at {schema:p}")), |expansion| {
        let Some(target) = schema["$ref"].as_str() else {
            return sql_type(schema, &mut |inner| expand(inner, root, named, expansion));
        };
        let (schema, root) = resolve(target, root, named)?;
        expand(schema, root, named, expansion)
    })
}

/// Returns the SQL type of one JSON schema. `infer` returns the types of its subschemas. A schema without a known type
/// becomes a string.
fn sql_type(
    schema: &Json,
    infer: &mut dyn FnMut(&Json) -> Result<SqlType, SchemaError>,
) -> Result<SqlType, SchemaError> {
    if let Some(choices) = schema["oneOf"].as_array().or_else(|| schema["anyOf"].as_array()) {
        let known: Vec<&Json> = choices.iter().filter(|choice| choice["type"] != "null").collect();
        return match known[..] {
            [choice] => infer(choice),
            // With several alternatives, the column holds the JSON text.
            _ => Ok(SqlType::String),
        };
    }

    // Connect's converters name their logical types in the title.
    match schema["title"].as_str() {
        Some(DECIMAL) => {
            let parameter = |name: &str| schema["connect.parameters"][name].as_str()?.parse::<u32>().ok();
            let scale = parameter("scale").unwrap_or(0);
            let precision =
                parameter("connect.decimal.precision").or_else(|| parameter("precision")).unwrap_or(64);
            return Ok(SqlType::decimal(precision, scale));
        }
        Some(DATE) => return Ok(SqlType::Date),
        Some(TIME) => return Ok(SqlType::Time),
        Some(TIMESTAMP) => return Ok(SqlType::Timestamp),
        _ => {}
    }

    let kind = match &schema["type"] {
        Json::Array(all) => all.iter().filter_map(Json::as_str).find(|name| *name != "null"),
        kind => kind.as_str(),
    };
    Ok(match (kind, schema["connect.type"].as_str()) {
        (Some("boolean"), _) => SqlType::Boolean,
        (Some("integer"), Some("int8" | "int16" | "int32")) => SqlType::Integer,
        (Some("integer"), _) => SqlType::Bigint,
        (Some("number"), _) => SqlType::Double,
        (Some("string"), Some("bytes")) => SqlType::Bytes,
        (Some("string"), _) => SqlType::String,

        // Connect's converter writes a map whose keys are not strings as an array of objects with `key` and `value`.
        (Some("array"), Some("map")) => {
            let entry = &schema["items"]["properties"];
            SqlType::map(infer(&entry["key"])?, infer(&entry["value"])?)
        }
        (Some("array"), _) => SqlType::array(infer(&schema["items"])?),
        (Some("object"), hint)
            if hint == Some("map")
                || schema["properties"].is_null() && schema["additionalProperties"].is_object() =>
        {
            SqlType::map(SqlType::String, infer(&schema["additionalProperties"])?)
        }
        (Some("object"), _) => {
            let mut fields: Vec<(&String, &Json)> =
                schema["properties"].as_object().into_iter().flatten().collect();

            // JSON Schema gives properties no order, so Connect's converter records it in `connect.index`. Properties
            // without one come last.
            fields.sort_by_key(|(_, field)| field["connect.index"].as_i64().unwrap_or(i64::MAX));
            let field =
                |(name, field): (&String, &Json)| Ok(Field { name: name.clone(), kind: infer(field)? });
            SqlType::Struct(fields.into_iter().map(field).collect::<Result<Vec<_>, SchemaError>>()?.into())
        }
        _ => SqlType::String,
    })
}

/// Returns the JSON Schema of a SQL type.
pub fn define(kind: &SqlType) -> String {
    plain(kind).to_string()
}

fn nullable(kind: &SqlType) -> Json {
    json!({"oneOf": [{"type": "null"}, plain(kind)]})
}

/// Returns the JSON schema of a type's non-null values, with the annotations that Connect's converters read.
fn plain(kind: &SqlType) -> Json {
    match kind {
        SqlType::Boolean => json!({"type": "boolean"}),
        SqlType::Integer => json!({"type": "integer", "connect.type": "int32"}),
        SqlType::Bigint => json!({"type": "integer", "connect.type": "int64"}),
        SqlType::Double => json!({"type": "number", "connect.type": "float64"}),
        SqlType::String | SqlType::Named(_) => json!({"type": "string"}),
        SqlType::Bytes => json!({"type": "string", "connect.type": "bytes"}),
        SqlType::Date => {
            json!({"type": "integer", "title": DATE, "connect.version": 1, "connect.type": "int32"})
        }
        SqlType::Time => {
            json!({"type": "integer", "title": TIME, "connect.version": 1, "connect.type": "int32"})
        }
        SqlType::Timestamp => {
            json!({"type": "integer", "title": TIMESTAMP, "connect.version": 1, "connect.type": "int64"})
        }
        SqlType::Decimal { precision, scale } => json!({
            "type": "number",
            "title": DECIMAL,
            "connect.version": 1,
            "connect.type": "bytes",
            "connect.parameters": {"scale": scale.to_string(), "connect.decimal.precision": precision.to_string()},
        }),
        SqlType::Array(item) => json!({"type": "array", "items": nullable(item)}),
        SqlType::Map(_, value) => {
            json!({"type": "object", "connect.type": "map", "additionalProperties": nullable(value)})
        }
        SqlType::Struct(fields) => {
            let property = |(index, field): (usize, &Field)| {
                let mut property = nullable(&field.kind);
                property["connect.index"] = index.into();
                (field.name.clone(), property)
            };
            let properties: serde_json::Map<String, Json> = fields.iter().enumerate().map(property).collect();
            json!({"type": "object", "properties": properties})
        }
    }
}

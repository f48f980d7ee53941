//! Schemas as JSON: `{"type":"struct","fields":[{"type":"int64","optional":false,"field":"id"}],"optional":false}`.

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::Arc;

use super::write::{Writer, separate, string};
use super::{Encoding, payload};
use crate::data::{Kind, Schema, SchemaRef, Value};
use crate::error::{Error, Result};

/// Writes a schema, and the name of the field that it belongs to.
pub(super) fn write(json: &mut Vec<u8>, schema: &Schema, writer: Writer, field: Option<&str>) -> Result<()> {
    let name = schema.kind.to_string().to_lowercase();
    let name = match schema.kind {
        Kind::Float32 => "float",
        Kind::Float64 => "double",
        _ => &name,
    };
    let failed = |error: std::io::Error| Error::data(error.to_string());
    write!(json, "{{\"type\":\"{name}\"").map_err(failed)?;

    match &schema.kind {
        Kind::Array(of) => {
            json.extend_from_slice(b",\"items\":");
            write_schema(json, of, writer)?;
        }
        Kind::Map(keys, values) => {
            json.extend_from_slice(b",\"keys\":");
            write_schema(json, keys, writer)?;
            json.extend_from_slice(b",\"values\":");
            write_schema(json, values, writer)?;
        }
        Kind::Struct(fields) => {
            json.extend_from_slice(b",\"fields\":[");
            for (index, (name, schema)) in fields.iter().enumerate() {
                separate(json, index);
                write(json, schema, writer, Some(name))?;
            }
            json.push(b']');
        }
        _ => {}
    }

    write!(json, ",\"optional\":{}", schema.optional).map_err(failed)?;
    text(json, "name", schema.name.as_deref())?;
    if let Some(version) = schema.version {
        write!(json, ",\"version\":{version}").map_err(failed)?;
    }
    text(json, "doc", schema.doc.as_deref())?;
    if !schema.parameters.is_empty() {
        json.extend_from_slice(b",\"parameters\":");
        serde_json::to_writer(&mut *json, &schema.parameters)
            .map_err(|error| Error::data(error.to_string()))?;
    }
    if let Some(default) = &schema.default {
        json.extend_from_slice(b",\"default\":");
        writer.value(json, Some(schema), default)?;
    }

    text(json, "field", field)?;
    json.push(b'}');
    Ok(())
}

fn text(json: &mut Vec<u8>, key: &str, value: Option<&str>) -> Result<()> {
    let Some(value) = value else { return Ok(()) };
    json.extend_from_slice(format!(",\"{key}\":").as_bytes());
    string(json, value)
}

fn write_schema(json: &mut Vec<u8>, schema: &Schema, writer: Writer) -> Result<()> {
    write(json, schema, writer, None)
}

/// Reads a schema.
pub(super) fn read(json: &Value) -> Result<Schema> {
    let name = json.field("type").and_then(Value::as_str);
    let name = name.ok_or_else(|| Error::data("Schema must contain 'type' field"))?;

    let part = |key: &str, missing: &str| match json.field(key) {
        Some(part) => read(part).map(SchemaRef::from),
        None => Err(Error::data(missing)),
    };
    let kind = match name {
        "boolean" => Kind::Boolean,
        "int8" => Kind::Int8,
        "int16" => Kind::Int16,
        "int32" => Kind::Int32,
        "int64" => Kind::Int64,
        "float" => Kind::Float32,
        "double" => Kind::Float64,
        "bytes" => Kind::Bytes,
        "string" => Kind::String,
        "array" => Kind::Array(part("items", "Array schema did not specify the element type")?),
        "map" => Kind::Map(
            part("keys", "Map schema did not specify the key type")?,
            part("values", "Map schema did not specify the value type")?,
        ),
        "struct" => {
            let Some(Value::Array(fields)) = json.field("fields") else {
                return Err(Error::data("Struct schema's \"fields\" argument is not an array."));
            };
            let fields = fields.iter().map(|field| {
                let name = field.field("field").and_then(Value::as_str);
                let name =
                    name.ok_or_else(|| Error::data("Struct schema's field name not specified properly"))?;
                Ok((Arc::<str>::from(name), read(field)?))
            });
            Schema::structure(fields.collect::<Result<Vec<_>>>()?).kind
        }
        other => return Err(Error::data(format!("Unknown schema type: {other}"))),
    };

    let text = |key: &str| json.field(key).and_then(Value::as_str).map(str::to_owned);
    let parameters = match json.field("parameters") {
        Some(Value::Map(map)) => {
            map.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect()
        }
        _ => BTreeMap::new(),
    };
    let mut schema = Schema {
        optional: json.field("optional") == Some(&Value::Boolean(true)),
        name: text("name"),
        version: json
            .field("version")
            .and_then(Value::as_i64)
            .and_then(|version| i32::try_from(version).ok()),
        doc: text("doc"),
        parameters,
        ..Schema::of(kind)
    };

    if let Some(default) = json.field("default").filter(|default| !default.is_null()) {
        schema.default = Some(payload::typed(&schema.clone().into(), default.clone(), Encoding::default())?);
    }
    Ok(schema)
}

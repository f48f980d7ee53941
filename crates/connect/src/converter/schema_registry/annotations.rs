//! The `connect.*` annotations, which keep what a schema language cannot express.

use serde_json::{Value as Json, json};

use crate::data::{Kind, Schema, Value};

/// Replaces the characters that Avro and Protobuf do not allow in a name.
pub(super) fn identifier(name: &str) -> String {
    let prefix = if name.starts_with(|c: char| !c.is_ascii_digit()) { "" } else { "x" };
    prefix.to_owned() + &name.replace(|c: char| !c.is_ascii_alphanumeric(), "_")
}

/// Makes each part of a dotted name a valid identifier.
pub(super) fn full_name(name: &str) -> String {
    name.split('.').map(identifier).collect::<Vec<_>>().join(".")
}

/// Returns the default of a scalar schema as JSON.
pub(super) fn default(schema: &Schema) -> Option<Json> {
    Some(match schema.default.as_ref()? {
        Value::String(text) => json!(text),
        Value::Boolean(truth) => json!(truth),
        Value::Float32(number) => json!(number),
        Value::Float64(number) => json!(number),
        Value::Date(number) | Value::Time(number) => json!(number),
        Value::Timestamp(number) => json!(number),
        other => json!(other.as_i64()?),
    })
}

/// Adds a schema's annotations to a JSON object. The schema's name goes under `name_key`.
pub(super) fn write(schema: &Schema, name_key: &str, node: &mut Json) {
    let narrow =
        matches!(schema.kind, Kind::Int8 | Kind::Int16).then(|| schema.kind.to_string().to_lowercase());
    let parameters = Some(&schema.parameters).filter(|parameters| !parameters.is_empty());
    for (key, value) in [
        ("connect.doc", json!(schema.doc)),
        ("connect.version", json!(schema.version)),
        ("connect.parameters", json!(parameters)),
        ("connect.default", json!(default(schema))),
        (name_key, json!(schema.name)),
        ("connect.type", json!(narrow)),
    ] {
        if !value.is_null() {
            node[key] = value;
        }
    }
}

/// Applies the annotations of a JSON object to the schema of its plain type.
pub(super) fn read(mut schema: Schema, name_key: &str, node: &Json) -> Schema {
    schema.kind = match (schema.kind, node["connect.type"].as_str()) {
        (Kind::Int32, Some("int8")) => Kind::Int8,
        (Kind::Int32, Some("int16")) => Kind::Int16,
        (Kind::Float64, Some("float32")) => Kind::Float32,
        (kind, _) => kind,
    };

    // An annotation cannot add or remove one of Connect's logical types, because the codec decides which values have
    // those.
    if schema.logical().is_none()
        && let Some(name) =
            node[name_key].as_str().filter(|name| !name.starts_with("org.apache.kafka.connect.data."))
    {
        schema.name = Some(name.to_owned());
    }

    schema.version = node["connect.version"].as_i64().map(|version| version as i32).or(schema.version);
    schema.doc = node["connect.doc"].as_str().map(str::to_owned);
    for (name, value) in node["connect.parameters"].as_object().into_iter().flatten() {
        schema
            .parameters
            .entry(name.clone())
            .or_insert_with(|| value.as_str().unwrap_or_default().to_owned());
    }
    with_default(schema, &node["connect.default"])
}

/// Sets the default of a required scalar. An optional scalar gets no default, because sinks would write the default in
/// place of a null.
pub(super) fn with_default(mut schema: Schema, default: &Json) -> Schema {
    if !default.is_null()
        && !schema.optional
        && !matches!(schema.kind, Kind::Bytes | Kind::Array(_) | Kind::Map(..) | Kind::Struct(_))
    {
        let kind = super::values::kind_of(&schema, &|name| Ok(name.to_owned())).ok();
        let value = kind.and_then(|kind| formats::codec::json::read_value(&default.to_string(), &kind).ok());
        schema.default = value.and_then(|value| super::values::import(&value, &schema.clone().into()).ok());
    }
    schema
}

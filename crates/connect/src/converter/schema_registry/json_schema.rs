//! Connect schemas to and from JSON schemas.

use std::collections::BTreeMap;

use formats::RegisteredSchema;
use formats::codec::adapt::check_finite;
use formats::data::types::SqlType;
use serde_json::{Value as Json, json};

use super::annotations;
use super::values::{Child, schema_for};
use crate::data::{Kind, Schema};

pub(super) fn define(schema: &Schema) -> Json {
    let typed = |name: &str| json!({"type": name, "connect.type": schema.kind.to_string().to_lowercase()});
    let mut node = match &schema.kind {
        Kind::Int8 | Kind::Int16 | Kind::Int32 | Kind::Int64 => typed("integer"),
        Kind::Float32 | Kind::Float64 => typed("number"),
        Kind::Bytes => typed(if schema.logical().is_some() { "number" } else { "string" }),
        Kind::Boolean => json!({"type": "boolean"}),
        Kind::String => json!({"type": "string"}),
        Kind::Array(item) => json!({"type": "array", "items": nullable(item)}),
        Kind::Map(_, value) => {
            json!({"type": "object", "connect.type": "map", "additionalProperties": nullable(value)})
        }
        Kind::Struct(fields) => {
            let properties = fields.iter().enumerate().map(|(index, (name, field))| {
                let mut property = nullable(field);
                property["connect.index"] = index.into();
                (&**name, property)
            });
            json!({"type": "object", "properties": properties.collect::<Json>()})
        }
    };
    annotations::write(schema, "title", &mut node);
    node
}

fn nullable(schema: &Schema) -> Json {
    if schema.optional { json!({"oneOf": [{"type": "null"}, define(schema)]}) } else { define(schema) }
}

/// Forbids other properties in all structs. Only then is adding a field a backward compatible change.
pub(super) fn close(node: &mut Json) {
    match node {
        Json::Array(items) => items.iter_mut().for_each(close),
        Json::Object(keys) => {
            keys.values_mut().for_each(close);
            if keys.get("type").is_some_and(|kind| kind == "object") && keys.contains_key("properties") {
                keys.insert("additionalProperties".to_owned(), false.into());
            }
        }
        _ => {}
    }
}

pub(super) fn describe(registered: &RegisteredSchema, kind: &SqlType) -> Result<Schema, String> {
    let root: Json = registered.definition.schema.parse().unwrap_or_default();
    let named = registered
        .references
        .iter()
        .map(|(name, text)| (name.clone(), text.parse().unwrap_or_default()))
        .collect();
    // This also rules out cycles of references below.
    check_finite(&formats::codec::json_schema::infer(&root, &named)?)?;
    Ok(walk(&root, &root, &named, kind, false))
}

fn walk(node: &Json, root: &Json, named: &BTreeMap<String, Json>, kind: &SqlType, optional: bool) -> Schema {
    if let Some(target) = node["$ref"].as_str() {
        let (name, pointer) = target.split_once('#').unwrap_or((target, ""));
        let root = named.get(name).unwrap_or(root);
        return walk(root.pointer(pointer).unwrap_or(&Json::Null), root, named, kind, optional);
    }
    let choices: Vec<_> = node["oneOf"]
        .as_array()
        .or(node["anyOf"].as_array())
        .into_iter()
        .flatten()
        .filter(|choice| choice["type"] != "null")
        .collect();
    if let [choice] = choices[..] {
        return walk(choice, root, named, kind, true);
    }
    let schema = schema_for(kind, &|child, kind| match child {
        Child::Item => walk(&node["items"], root, named, kind, false),
        Child::Key => Schema { optional: false, ..walk(&Json::Null, root, named, kind, false) },
        Child::Value => walk(&node["additionalProperties"], root, named, kind, false),
        Child::Field(_, name) => {
            let property = &node["properties"][name];
            let is_required = property.get("connect.index").is_some()
                || node["required"].as_array().is_some_and(|names| names.iter().any(|one| one == name));
            walk(property, root, named, kind, !is_required)
        }
    });
    annotations::read(Schema { optional: optional || !node["type"].is_string(), ..schema }, "title", node)
}

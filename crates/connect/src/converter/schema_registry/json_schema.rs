//! Connect schemas to and from JSON schemas.

use std::collections::BTreeMap;

use formats::RegisteredSchema;
use formats::codec::adapt::check_finite;
use formats::data::types::SqlType;
use serde_json::{Value as Json, json};

use super::annotations;
use super::declared::Types;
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

/// Forbids additional properties in all structs. Only then is adding a field a backward compatible change.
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

pub(super) fn describe(
    registered: &RegisteredSchema,
    kind: &SqlType,
    types: Types,
) -> Result<Schema, String> {
    let root: Json = registered.definition.schema.parse().unwrap_or_default();
    let named = registered
        .references
        .iter()
        .map(|(name, text)| (name.clone(), text.parse().unwrap_or_default()))
        .collect();

    // The check also rules out cycles of references, which the walk below would follow forever.
    check_finite(&formats::codec::json_schema::infer(&root, &named)?)?;

    let walker = Walker { named: &named, types };
    // A record that is an object stays a struct, even if all its properties are unlisted.
    Ok(walker.plain(&root, &root, kind, false).0)
}

struct Walker<'a> {
    named: &'a BTreeMap<String, Json>,
    types: Types,
}

impl<'a> Walker<'a> {
    fn walk(&self, node: &'a Json, root: &'a Json, kind: &SqlType, optional: bool) -> Schema {
        let (schema, format) = self.plain(node, root, kind, optional);
        self.types.of_json(schema, format)
    }

    /// Returns the schema of a node before [`Types::of_json`] is applied, together with the node's `format`. `root` is
    /// the document in which a local `$ref` is resolved, and `kind` is the node's type in the codec. `optional` makes
    /// the schema optional, whatever the node says.
    fn plain(
        &self,
        node: &'a Json,
        root: &'a Json,
        kind: &SqlType,
        optional: bool,
    ) -> (Schema, Option<&'a str>) {
        if let Some(target) = node["$ref"].as_str() {
            let (name, pointer) = target.split_once('#').unwrap_or((target, ""));
            let root = self.named.get(name).unwrap_or(root);
            return self.plain(root.pointer(pointer).unwrap_or(&Json::Null), root, kind, optional);
        }

        let choices: Vec<_> = node["oneOf"]
            .as_array()
            .or(node["anyOf"].as_array())
            .into_iter()
            .flatten()
            .filter(|choice| choice["type"] != "null")
            .collect();

        // A choice with a single alternative besides null is an optional value.
        if let [choice] = choices[..] {
            return self.plain(choice, root, kind, true);
        }

        let schema = schema_for(kind, &|child, kind| match child {
            Child::Item => self.walk(&node["items"], root, kind, false),
            Child::Key => Schema { optional: false, ..self.walk(&Json::Null, root, kind, false) },
            Child::Value => self.walk(&node["additionalProperties"], root, kind, false),
            Child::Field(_, name) => {
                let property = &node["properties"][name];

                // A property with `connect.index` was written by a Connect converter, so its own type says whether it
                // is optional.
                let is_required = property.get("connect.index").is_some()
                    || node["required"]
                        .as_array()
                        .is_some_and(|names| names.iter().any(|required| required == name));
                self.walk(property, root, kind, !is_required)
            }
        });

        // A `type` that is missing, or is a list such as `["string", "null"]`, may admit null.
        let schema = Schema { optional: optional || !node["type"].is_string(), ..schema };
        (annotations::read(schema, "title", node), node["format"].as_str())
    }
}

//! Avro schemas in the form that the Java library prints.

use serde_json::{Map, Value as Json};

/// The keys that come first, in this order. Other keys keep their original order.
const ORDER: &[&str] = &["type", "name", "namespace", "doc", "fields", "symbols", "items", "values", "size"];
const FIELD_ORDER: &[&str] = &["name", "type", "doc", "default", "order"];
const PRIMITIVES: &[&str] = &["null", "boolean", "int", "long", "float", "double", "bytes", "string"];

pub(crate) fn avro(schema: &Json) -> Json {
    match schema {
        Json::Array(union) => Json::Array(union.iter().map(avro).collect()),
        Json::Object(object) => match object.get("type").unwrap_or(&Json::Null) {
            // A primitive type needs no object.
            Json::String(name) if object.len() == 1 && PRIMITIVES.contains(&name.as_str()) => {
                Json::String(name.clone())
            }
            Json::String(_) => ordered(object, ORDER, |name, value| match (name, value) {
                ("items" | "values", value) => avro(value),
                ("fields", Json::Array(fields)) => Json::Array(fields.iter().map(field).collect()),
                (_, value) => value.clone(),
            }),
            inner => avro(inner),
        },
        other => other.clone(),
    }
}

fn field(field: &Json) -> Json {
    let Json::Object(object) = field else { return field.clone() };
    ordered(object, FIELD_ORDER, |name, value| if name == "type" { avro(value) } else { value.clone() })
}

fn ordered(object: &Map<String, Json>, order: &[&str], change: impl Fn(&str, &Json) -> Json) -> Json {
    let first = order.iter().filter_map(|name| object.get_key_value(*name));
    let is_last = |name: &str| name == "aliases";
    let rest = object.iter().filter(|(name, _)| !order.contains(&name.as_str()) && !is_last(name));
    let last = object.iter().filter(|(name, _)| is_last(name));
    let all = first.chain(rest).chain(last);
    Json::Object(all.map(|(name, value)| (name.clone(), change(name, value))).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_have_an_order() {
        let schema = r#"{"fields":[{"type":{"type":"string"},"name":"a"}], "name":"R", "type":"record", "aliases":["S"], "x":1}"#;
        let expect =
            r#"{"type":"record","name":"R","fields":[{"name":"a","type":"string"}],"x":1,"aliases":["S"]}"#;
        assert_eq!(avro(&serde_json::from_str(schema).unwrap()).to_string(), expect);
    }
}

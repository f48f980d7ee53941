//! The identity of an Avro or JSON schema: a text that all spellings of the schema share. An identity is never stored.
//!
//! Invariant: two Avro schemas have one identity if Avro's Java library prints them alike, but for the order
//! of attributes and aliases. So docs, defaults and custom attributes count, unlike in Avro's Parsing
//! Canonical Form.

use std::collections::BTreeSet;

use serde_json::{Map, Value as Json};

use super::resolved_avro::{defined_name, full_name, namespace_of};

const PRIMITIVES: [&str; 8] = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];
/// A type that has no use for one of these attributes ignores it.
const RESERVED: [&str; 9] =
    ["aliases", "doc", "fields", "items", "name", "namespace", "size", "symbols", "values"];

pub(super) fn of_json_schema(text: &str) -> Option<String> {
    serde_json::from_str(text).ok().map(with_sorted_keys)
}

pub(super) fn of_avro(text: &str) -> Option<String> {
    let schema = serde_json::from_str(text).ok()?;
    Some(with_sorted_keys(normalize(&schema, "")))
}

fn with_sorted_keys(mut json: Json) -> String {
    json.sort_all_objects();
    json.to_string()
}

/// Returns a schema with full names, and without attributes that have no effect.
fn normalize(schema: &Json, namespace: &str) -> Json {
    match schema {
        Json::String(name) if !PRIMITIVES.contains(&name.as_str()) => full_name(name, namespace).into(),
        Json::Array(branches) => branches.iter().map(|branch| normalize(branch, namespace)).collect(),
        Json::Object(_) => normalize_object(schema, namespace),
        _ => schema.clone(),
    }
}

fn normalize_object(schema: &Json, namespace: &str) -> Json {
    let attributes = schema.as_object().into_iter().flatten();
    let mut normal: Map<String, Json> = attributes
        .filter(|(name, _)| !RESERVED.contains(&name.as_str()))
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect();

    let name = defined_name(schema, namespace);
    let namespace = name.as_deref().map_or(namespace, namespace_of);
    if let Some(name) = &name {
        normal.insert("name".to_owned(), name.as_str().into());
        normal.insert("doc".to_owned(), schema["doc"].clone());
        normal.insert("aliases".to_owned(), aliases(schema, namespace));
    }

    let (attribute, value) = match schema["type"].as_str() {
        Some("record" | "error") => ("fields", normalize_fields(&schema["fields"], namespace)),
        Some("enum") => ("symbols", schema["symbols"].clone()),
        Some("fixed") => ("size", schema["size"].clone()),
        Some("array") => ("items", normalize(&schema["items"], namespace)),
        Some("map") => ("values", normalize(&schema["values"], namespace)),
        Some(_) if normal.len() > 1 => ("type", normalize(&schema["type"], namespace)),
        _ => return normalize(&schema["type"], namespace),
    };
    normal.insert(attribute.to_owned(), value);
    normal.into()
}

fn normalize_fields(fields: &Json, namespace: &str) -> Json {
    match fields {
        Json::Array(fields) => fields.iter().map(|field| normalize_field(field, namespace)).collect(),
        invalid => invalid.clone(),
    }
}

fn normalize_field(field: &Json, namespace: &str) -> Json {
    let mut normal = field.clone();
    if !field.is_object() {
        return normal;
    }
    normal["type"] = normalize(&field["type"], namespace);
    normal["doc"] = field["doc"].clone();
    normal["aliases"] = aliases(field, "");
    normal["order"] = field["order"].as_str().unwrap_or("ascending").to_ascii_lowercase().into();
    normal
}

fn aliases(owner: &Json, namespace: &str) -> Json {
    let written = owner["aliases"].as_array().into_iter().flatten().filter_map(Json::as_str);
    let names: BTreeSet<String> = written.map(|alias| full_name(alias, namespace)).collect();
    names.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use schema::{Definition, Kind};
    use serde_json::json;

    use crate::Registry;
    use crate::topic_records::Key;

    fn definition(kind: Kind, text: &str) -> Definition {
        Definition { kind, schema: text.to_owned(), references: Vec::new() }
    }

    /// Stores a text unchanged, as another registry has written it to the topic.
    fn store(registry: &mut Registry, version: i32, definition: &Definition) {
        let value = json!({
            "subject": "s", "version": version, "id": version,
            "schemaType": definition.kind, "schema": definition.schema,
        });
        let key = Key::Schema { subject: "s".to_owned(), version, magic: 1 };
        registry.apply(key, Some(&value.to_string())).unwrap();
    }

    #[test]
    fn a_schema_has_the_id_of_the_form_that_java_prints() {
        // From `tests/schemas/run identity --count 12 --record FILE`.
        let lines: Vec<_> = include_str!("../../testdata/avro-spellings.txt").lines().collect();
        assert_eq!(lines.len(), 24);
        let mut registry = Registry::default();
        for (line, id) in lines.into_iter().zip(1..) {
            let (written, printed) = line.split_once('\t').unwrap();
            let [written, printed] = [written, printed].map(|text| definition(Kind::Avro, text));
            assert_eq!(registry.add(&format!("s{id}"), &written, None), Ok(id), "{line}");
            assert_eq!(registry.id_of(&format!("s{id}"), &printed), Ok(id), "{line}");
            assert_eq!(registry.add(&format!("other{id}"), &printed, None), Ok(id), "{line}");

            let mut migrated = Registry::default();
            store(&mut migrated, 1, &printed);
            assert_eq!(migrated.id_of("s", &written), Ok(1), "{line}");
        }
    }

    #[test]
    fn an_old_version_that_is_stored_with_sorted_keys_does_not_become_the_latest() {
        for (kind, written, stored) in [
            (
                Kind::Avro,
                r#"{"type":"record","name":"R","doc":"old","fields":[]}"#,
                r#"{"doc":"old","fields":[],"name":"R","type":"record"}"#,
            ),
            (
                Kind::Json,
                r#"{"type":"object","title":"old","properties":{"b":{},"a":{}}}"#,
                r#"{"properties": {"a": {}, "b": {}}, "title": "old", "type": "object"}"#,
            ),
        ] {
            let mut registry = Registry::default();
            store(&mut registry, 1, &definition(kind, stored));
            store(&mut registry, 2, &definition(kind, &stored.replace("old", "new")));
            assert_eq!(registry.add("s", &definition(kind, written), None), Ok(1));
            assert_eq!(registry.add("s", &definition(kind, stored), None), Ok(1));
            assert_eq!(registry.latest("s").unwrap().version, 2);
            assert_eq!(registry.schema(1).unwrap().schema, stored);
        }
    }

    #[test]
    fn spellings_that_already_have_different_ids_keep_them() {
        let texts = [
            r#"{"type":"fixed","name":"a.F","size":1}"#,
            r#"{"name":"a.F","size":1,"type":"fixed"}"#,
            r#"{"type":"fixed","name":"F","namespace":"a","size":1}"#,
        ];
        let mut registry = Registry::default();
        for (text, id) in texts.into_iter().zip(1..) {
            store(&mut registry, id, &definition(Kind::Avro, text));
        }
        for (text, id) in texts.into_iter().zip(1..) {
            assert_eq!(registry.id_of("s", &definition(Kind::Avro, text)), Ok(id));
            assert_eq!(registry.add(&format!("s{id}"), &definition(Kind::Avro, text), None), Ok(id));
        }
        assert_eq!(registry.id_of("s", &definition(Kind::Avro, &texts[0].replace(',', ", "))), Ok(1));
    }

    #[test]
    fn the_place_of_a_oneof_counts_only_where_it_already_has_two_ids() {
        let file =
            |body: &str| definition(Kind::Protobuf, &format!("syntax = 'proto3'; message M {{ {body} }}"));
        let first = "oneof o { int32 x = 1; } int32 z = 2;";
        let last = "int32 z = 2; oneof o { int32 x = 1; }";
        let mut registry = Registry::default();
        store(&mut registry, 1, &file(first));
        assert_eq!(registry.id_of("s", &file(last)), Ok(1));
        assert!(registry.id_of("s", &file("oneof o { int32 x = 1; int32 z = 2; }")).is_err());

        store(&mut registry, 2, &file(last));
        for (body, id) in [(first, 1), (last, 2)] {
            let descriptor = registry.formatted(crate::subject_context::split("s").0, &file(body), true);
            assert_eq!(registry.id_of("s", &descriptor), Ok(id));
            assert_eq!(registry.add(&format!("s{id}"), &descriptor, None), Ok(id));
        }
    }

    #[test]
    fn an_empty_value_deletes_a_version_like_a_null() {
        let mut registry = Registry::default();
        store(&mut registry, 1, &definition(Kind::Avro, r#""int""#));
        registry.apply(Key::Schema { subject: "s".to_owned(), version: 1, magic: 1 }, Some("")).unwrap();
        assert!(registry.subjects.is_empty());
        assert!(registry.schema(1).is_err());
    }
}

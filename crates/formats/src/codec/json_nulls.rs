//! Omits null properties that a JSON Schema forbids. A row has only null for a missing value, but most JSON Schemas
//! want such a property to be absent.

use std::collections::BTreeMap;

use serde_json::Value as Json;

use super::json::{items, members, write_text};
use super::json_schema::resolve;

/// JSON parsers refuse deeper texts.
const DEPTH_MAX: usize = 128;

/// Returns `text` without each null property that its schema neither requires nor allows to be null.
/// Returns `None` if it has no such property. Numbers keep their digits.
pub(crate) fn omit_forbidden(text: &str, root: &Json, named: &BTreeMap<String, Json>) -> Option<String> {
    rewrite(text, vec![Node { schema: root, document: root }], named, 0)
}

/// A schema, and the document in which its `$ref` is resolved.
#[derive(Clone, Copy)]
struct Node<'a> {
    schema: &'a Json,
    document: &'a Json,
}

/// The schemas that can describe one value, with their references and branches.
struct Schemas<'a>(Vec<Node<'a>>);

impl<'a> Schemas<'a> {
    fn expand(mut pending: Vec<Node<'a>>, named: &'a BTreeMap<String, Json>) -> Self {
        let mut found = BTreeMap::new();
        while let Some(node) = pending.pop() {
            if found.insert(std::ptr::from_ref(node.schema), node).is_some() {
                continue;
            }
            if let Some(target) = node.schema["$ref"].as_str()
                && let Ok((schema, document)) = resolve(target, node.document, named)
            {
                pending.push(Node { schema, document });
            }
            for keyword in ["allOf", "anyOf", "oneOf"] {
                let branches = node.schema[keyword].as_array().into_iter().flatten();
                pending.extend(branches.map(|schema| Node { schema, ..node }));
            }
        }
        Self(found.into_values().collect())
    }

    fn children(&self, child: impl Fn(&'a Json) -> Option<&'a Json>) -> Vec<Node<'a>> {
        self.0.iter().filter_map(|node| Some(Node { schema: child(node.schema)?, ..*node })).collect()
    }

    fn requires(&self, name: &str) -> bool {
        let lists = self.0.iter().filter_map(|node| node.schema["required"].as_array());
        lists.flatten().any(|required| required == name)
    }

    fn forbids_null(&self) -> bool {
        let mut verdicts = self.0.iter().filter_map(|node| allows_null(node.schema)).peekable();
        verdicts.peek().is_some() && verdicts.all(|is_allowed| !is_allowed)
    }
}

/// Returns whether a schema allows null, or `None` if the schema's own keywords do not say.
fn allows_null(schema: &Json) -> Option<bool> {
    let by_type = schema.get("type").map(|kind| match kind {
        Json::Array(kinds) => kinds.iter().any(|kind| kind == "null"),
        kind => kind == "null",
    });
    let by_enum = schema["enum"].as_array().map(|values| values.contains(&Json::Null));
    let by_const = schema.get("const").map(Json::is_null);
    [by_type, by_enum, by_const].into_iter().flatten().reduce(|left, right| left && right)
}

/// Returns `text` without its forbidden null properties, or `None` if nothing changes. `nodes` are the schemas that
/// describe it.
fn rewrite<'a>(
    text: &str,
    nodes: Vec<Node<'a>>,
    named: &'a BTreeMap<String, Json>,
    depth: usize,
) -> Option<String> {
    if depth > DEPTH_MAX || nodes.is_empty() || !text.contains("null") {
        return None;
    }
    let schemas = Schemas::expand(nodes, named);
    match text.as_bytes() {
        [b'[', ..] => rewrite_array(text, &schemas, named, depth + 1),
        [b'{', ..] => rewrite_object(text, &schemas, named, depth + 1),
        _ => None,
    }
}

fn rewrite_array(
    text: &str,
    schemas: &Schemas<'_>,
    named: &BTreeMap<String, Json>,
    depth: usize,
) -> Option<String> {
    let mut out = String::new();
    let mut is_changed = false;
    for item in items(text).ok()? {
        let changed = rewrite(item, schemas.children(|schema| schema.get("items")), named, depth);
        is_changed |= changed.is_some();
        if !out.is_empty() {
            out.push(',');
        }
        out.push_str(changed.as_deref().unwrap_or(item));
    }
    is_changed.then(|| format!("[{out}]"))
}

/// Returns the JSON object `text` without its forbidden null properties, at any depth, or `None` if nothing changes.
/// `schemas` describe the object, and `named` has the referenced documents.
fn rewrite_object(
    text: &str,
    schemas: &Schemas<'_>,
    named: &BTreeMap<String, Json>,
    depth: usize,
) -> Option<String> {
    let mut out = String::with_capacity(text.len());
    let mut is_changed = false;
    for (name, value) in members(text).ok()? {
        let value = value.get();
        let property = || schemas.children(|schema| schema["properties"].get(&*name));

        // A required property keeps its null, because leaving it out would not make the object valid.
        if value == "null" && Schemas::expand(property(), named).forbids_null() && !schemas.requires(&name) {
            is_changed = true;
            continue;
        }

        let mut changed = None;
        if value.starts_with(['{', '[']) {
            // A member that no schema lists under `properties` is described by `additionalProperties`.
            let mut nodes = property();
            if nodes.is_empty() {
                nodes = schemas.children(|schema| schema.get("additionalProperties"));
            }
            changed = rewrite(value, nodes, named, depth);
        }
        is_changed |= changed.is_some();

        if !out.is_empty() {
            out.push(',');
        }
        write_text(&mut out, &name);
        out.push(':');
        out.push_str(changed.as_deref().unwrap_or(value));
    }
    is_changed.then(|| format!("{{{out}}}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_optional_properties_that_cannot_be_null_are_omitted() {
        let named = [("other".to_owned(), json!({"enum": ["a"]}))].into();
        let root = json!({"type": "object", "required": ["id"], "properties": {
            "id": {"type": "number"}, "note": {"type": "string"}, "kind": {"$ref": "other"},
            "any": {}, "listed": {"type": ["string", "null"]}, "loop": {"$ref": "#/properties/loop"},
            "next": {"oneOf": [{"type": "null"}, {"$ref": "#"}]},
            "list": {"items": {"$ref": "#"}}, "map": {"additionalProperties": {"allOf": [{"$ref": "#"}]}},
        }});
        for (text, expected) in [
            (r#"{"note":null,"id":1.10,"kind":null}"#, Some(r#"{"id":1.10}"#)),
            (r#"{"id":null,"note":"null","any":null,"listed":null,"next":null,"loop":null}"#, None),
            (
                r#"{"next":{"note":null},"list":[null,{"note":null}]}"#,
                Some(r#"{"next":{},"list":[null,{}]}"#),
            ),
            (r#"{"map":{"a":null,"b":{"note":null}}}"#, Some(r#"{"map":{"a":null,"b":{}}}"#)),
        ] {
            assert_eq!(omit_forbidden(text, &root, &named).as_deref(), expected, "{text}");
        }
    }
}

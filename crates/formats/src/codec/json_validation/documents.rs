//! Rewrites a schema and its references into the documents that `jsonschema` compiles.
//!
//! The schema registry matches a `$ref` to a reference by its literal name, which need not be a URI, so each document
//! gets a URI here. A document that declares no known draft may use the keywords of any draft, so it is upgraded to
//! 2020-12. A document that violates its draft, which the registry accepts, is upgraded too; the keywords that are
//! invalid even then are ignored.

use std::collections::{BTreeMap, HashSet};

use jsonschema::Draft;
use serde_json::{Map, Value as Json};

/// The URI of the schema itself.
pub(super) const ROOT: &str = "registry://schemas/root/";
const DRAFT_2020_12: &str = "https://json-schema.org/draft/2020-12/schema";

/// Returns each document with its URI, beginning with `root`. `named` has the referenced documents by their names.
pub(super) fn normalize(root: &Json, named: &BTreeMap<String, Json>) -> Vec<(String, Json)> {
    let uris: BTreeMap<&str, String> = named
        .keys()
        .zip(0..)
        .map(|(name, index)| (&**name, format!("registry://schemas/{index}/")))
        .collect();
    let references = named.iter().map(|(name, document)| (&*uris[&**name], document));

    let mut ids = HashSet::new();
    let mut documents = Vec::new();
    for (uri, original) in [(ROOT, root)].into_iter().chain(references) {
        let mut document = original.clone();
        let draft = original["$schema"].as_str().map_or(Draft::Unknown, Draft::from_schema_uri);
        if let Some(keywords) = document.as_object_mut() {
            if draft == Draft::Unknown {
                keywords.insert("$schema".to_owned(), DRAFT_2020_12.into());
            }
            // With a duplicate id, one document's local references would resolve in the other.
            if original[draft.id_keyword()].as_str().is_some_and(|id| !ids.insert(id)) {
                keywords.shift_remove(draft.id_keyword());
            }
        }

        // `rewrite` points each `$ref` at its URI. Its last argument also upgrades the keywords of earlier drafts. The
        // second call only upgrades, because the references are already rewritten.
        rewrite(&mut document, &uris, draft == Draft::Unknown);
        if document.is_object() && jsonschema::meta::validate(&document).is_err() {
            rewrite(&mut document, &BTreeMap::new(), true);
            remove_invalid_keywords(&mut document);
            document["$schema"] = DRAFT_2020_12.into();
        }
        documents.push((uri.to_owned(), document));
    }
    documents
}

/// Points each `$ref` at its document's URI. With `upgrades`, also replaces the forms of earlier drafts.
fn rewrite(schema: &mut Json, uris: &BTreeMap<&str, String>, upgrades: bool) {
    let keywords = match schema {
        Json::Array(schemas) => return schemas.iter_mut().for_each(|inner| rewrite(inner, uris, upgrades)),
        Json::Object(keywords) => keywords,
        _ => return,
    };
    if upgrades {
        upgrade(keywords);
    }
    // These keywords are removed, because `jsonschema` would assert them in drafts 6 and 7.
    keywords.retain(|name, value| {
        !(value.is_string() && matches!(&**name, "contentEncoding" | "contentMediaType"))
    });

    for (name, value) in keywords {
        match (name.as_str(), value) {
            ("$ref", Json::String(target)) => *target = reference_uri(target, uris),
            ("const" | "default" | "dependentRequired" | "enum" | "examples", _) => {}
            (
                "$defs" | "definitions" | "dependencies" | "dependentSchemas" | "patternProperties"
                | "properties",
                Json::Object(schemas),
            ) => schemas.values_mut().for_each(|inner| rewrite(inner, uris, upgrades)),
            // A `$ref` may also point into an unknown keyword.
            (_, inner) => rewrite(inner, uris, upgrades),
        }
    }
}

/// Removes the keywords that violate draft 2020-12. Works from the inside out, so that a mistake costs only the
/// keyword that has it.
fn remove_invalid_keywords(schema: &mut Json) {
    let keywords = match schema {
        Json::Array(schemas) => return schemas.iter_mut().for_each(remove_invalid_keywords),
        Json::Object(keywords) => keywords,
        _ => return,
    };

    // A nested `$schema` could name another draft, so it is dropped. The caller sets that of the root afterwards.
    keywords.shift_remove("$schema");
    keywords.retain(|name, value| {
        match (name.as_str(), &mut *value) {
            // The values of these keywords are data, and contain no subschemas.
            ("const" | "default" | "dependentRequired" | "enum" | "examples", _) => {}
            ("required" | "type", Json::Array(names)) => {
                let mut seen = HashSet::new();
                names.retain(|name| name.is_string() && seen.insert(name.clone()));
            }
            ("dependencies", Json::Object(rules)) => rules.values_mut().for_each(remove_invalid_keywords),
            (
                "$defs" | "definitions" | "dependentSchemas" | "patternProperties" | "properties",
                Json::Object(schemas),
            ) => {
                for inner in schemas.values_mut() {
                    // A value that is no schema becomes `true`, which accepts anything. So its siblings stay in force.
                    if inner.is_object() {
                        remove_invalid_keywords(inner);
                    } else if !inner.is_boolean() {
                        *inner = true.into();
                    }
                }
            }
            (_, inner) => remove_invalid_keywords(inner),
        }

        // The keyword is validated in a schema of its own, so that the mistakes of others do not count against it.
        let alone = Json::from_iter([("$schema", DRAFT_2020_12.into()), (name.as_str(), value.clone())]);
        let is_valid = jsonschema::meta::validate(&alone).is_ok();
        if !is_valid {
            tracing::warn!(keyword = name.as_str(), "ignoring an invalid keyword of a JSON schema");
        }
        is_valid
    });
}

/// Replaces the forms of earlier drafts that 2020-12 rejects.
fn upgrade(keywords: &mut Map<String, Json>) {
    for (flag, bound) in [("exclusiveMinimum", "minimum"), ("exclusiveMaximum", "maximum")] {
        if keywords.get(flag).is_some_and(Json::is_boolean)
            && keywords.shift_remove(flag) == Some(Json::Bool(true))
        {
            rename(keywords, bound, flag);
        }
    }
    if keywords.get("items").is_some_and(Json::is_array) {
        rename(keywords, "items", "prefixItems");
        rename(keywords, "additionalItems", "items");
    }
    if keywords.get("$id").and_then(Json::as_str).is_some_and(|id| id.trim_end_matches('#').contains('#')) {
        keywords.shift_remove("$id");
    }
}

fn rename(keywords: &mut Map<String, Json>, from: &str, to: &str) {
    if let Some(value) = keywords.shift_remove(from) {
        keywords.insert(to.to_owned(), value);
    }
}

/// Replaces a reference name with its document's URI, and percent-encodes the fragment where needed.
fn reference_uri(target: &str, uris: &BTreeMap<&str, String>) -> String {
    let (name, fragment) = target.split_once('#').unwrap_or((target, ""));
    let mut uri = format!("{}#", uris.get(name).map_or(name, String::as_str));
    for byte in fragment.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~/$%".contains(&byte) {
            uri.push(byte.into());
        } else {
            uri.push_str(&format!("%{byte:02X}"));
        }
    }
    uri
}

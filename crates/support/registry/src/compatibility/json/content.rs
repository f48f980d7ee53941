//! Compatibility of object and array contents. A schema lists some properties and items, and allows, forbids
//! or constrains all others. Two schemas are compared over everything that either lists.

use regex::Regex;
use serde_json::{Map, Value as Json};

use super::is_open;

type Schema = Map<String, Json>;

pub(super) fn compare(
    new: &Schema,
    old: &Schema,
    path: &str,
    roots: super::Roots<'_>,
    depth: usize,
    problems: &mut Vec<String>,
) {
    let mut compare_part = |new: &Json, old: &Json, path: &str, problems: &mut Vec<String>| {
        super::compare(new, old, path, roots, depth + 1, problems);
    };
    properties(new, old, path, &mut compare_part, problems);
    dependencies(new, old, path, &mut compare_part, problems);
    items(new, old, path, &mut compare_part, problems);
}

/// Compares the schemas of one part.
type Compare<'a> = &'a mut dyn FnMut(&Json, &Json, &str, &mut Vec<String>);

/// The default for unlisted properties and items: any value.
const FREE: Json = Json::Bool(true);

fn map<'a>(schema: &'a Schema, keyword: &str) -> impl Iterator<Item = (&'a String, &'a Json)> + use<'a> {
    schema.get(keyword).and_then(Json::as_object).into_iter().flatten()
}

/// Returns the subschema for unlisted properties or items.
fn rest(schema: &Schema, keywords: [&str; 2]) -> Json {
    keywords.iter().find_map(|keyword| schema.get(*keyword)).cloned().unwrap_or(FREE)
}

const OTHER_PROPERTIES: [&str; 2] = ["additionalProperties", "unevaluatedProperties"];

/// Returns the subschema that applies to an unlisted property.
fn other(schema: &Schema, name: &str) -> Json {
    let fits = |pattern: &str| Regex::new(pattern).is_ok_and(|pattern| pattern.is_match(name));
    let found = map(schema, "patternProperties").find(|(pattern, _)| fits(pattern));
    found.map_or_else(|| rest(schema, OTHER_PROPERTIES), |(_, schema)| schema.clone())
}

/// Compares the properties of the reader's schema (`new`) with those of the writer's (`old`). `compare_part` compares
/// two subschemas. A property that only one side lists is compared with what the `other` side applies to unlisted
/// properties.
fn properties(new: &Schema, old: &Schema, path: &str, compare_part: Compare<'_>, problems: &mut Vec<String>) {
    let property =
        |schema: &Schema, name: &str| schema.get("properties").and_then(|all| all.get(name)).cloned();
    let required = |schema: &Schema, name: &str| {
        schema
            .get("required")
            .and_then(Json::as_array)
            .is_some_and(|all| all.iter().any(|listed| listed == name))
    };

    for (name, old_property) in map(old, "properties") {
        if property(new, name).is_none() {
            removed(
                &other(new, name),
                old_property,
                &format!("{path}properties/{name}"),
                compare_part,
                problems,
            );
        }
    }

    for (name, new_property) in map(new, "properties") {
        let path = format!("{path}properties/{name}");
        match property(old, name) {
            Some(old_property) => compare_part(new_property, &old_property, &path, problems),
            None => added(new_property, &other(old, name), &path, compare_part, problems),
        }
        if required(new, name) && !required(old, name) && new_property.get("default").is_none() {
            problems.push(format!("REQUIRED_ATTRIBUTE_ADDED at {path}"));
        }
    }

    // A name can be required without being listed as a property. If the writer combines schemas, it may require the
    // name in each of its choices, and those are compared one by one elsewhere.
    for name in new.get("required").and_then(Json::as_array).into_iter().flatten().filter_map(Json::as_str) {
        if property(new, name).is_none() && !required(old, name) && super::combined(old).is_none() {
            problems.push(format!("REQUIRED_ATTRIBUTE_ADDED at {path}required/{name}"));
        }
    }

    others(&rest(new, OTHER_PROPERTIES), &rest(old, OTHER_PROPERTIES), path, compare_part, problems);
}

/// Checks a property or item that only the writer lists.
fn removed(other: &Json, old: &Json, path: &str, compare_part: Compare<'_>, problems: &mut Vec<String>) {
    match other {
        Json::Bool(false) if old != &Json::Bool(false) => {
            problems.push(format!("REMOVED_FROM_CLOSED_CONTENT_MODEL at {path}"));
        }
        Json::Bool(_) => {}
        schema => compare_part(schema, old, path, problems),
    }
}

/// Checks a property or item that only the reader lists.
fn added(new: &Json, other: &Json, path: &str, compare_part: Compare<'_>, problems: &mut Vec<String>) {
    match other {
        // Under an open content model, the writer may have written any value here.
        other if is_open(other) && !is_open(new) => {
            problems.push(format!("ADDED_TO_OPEN_CONTENT_MODEL at {path}"));
        }
        Json::Bool(_) => {}
        schema => compare_part(new, schema, path, problems),
    }
}

/// Compares the subschemas for properties or items that neither side lists.
fn others(new: &Json, old: &Json, path: &str, compare_part: Compare<'_>, problems: &mut Vec<String>) {
    match (new, old) {
        (new, old) if is_open(new) || old == &Json::Bool(false) => {}
        (Json::Bool(false), _) => problems.push(format!("ADDITIONAL_CONTENT_REMOVED at {path}")),
        (new, old) => compare_part(new, old, &format!("{path}additional"), problems),
    }
}

/// Compares property dependencies.
fn dependencies(
    new: &Schema,
    old: &Schema,
    path: &str,
    compare_part: Compare<'_>,
    problems: &mut Vec<String>,
) {
    for keyword in ["dependencies", "dependentRequired", "dependentSchemas"] {
        for (name, wanted) in map(new, keyword) {
            let path = format!("{path}{keyword}/{name}");
            match (wanted, old.get(keyword).and_then(|all| all.get(name))) {
                (_, None) => problems.push(format!("DEPENDENCY_ADDED at {path}")),
                (Json::Array(new), Some(Json::Array(old))) => {
                    if !new.iter().all(|property| old.contains(property)) {
                        problems.push(format!("DEPENDENCY_ARRAY_EXTENDED at {path}"));
                    }
                }
                (new, Some(old)) => compare_part(new, old, &path, problems),
            }
        }
    }
}

/// Returns the schemas of positional items, and the schema of additional items.
fn positions(schema: &Schema) -> (&[Json], Json) {
    match (schema.get("prefixItems"), schema.get("items")) {
        (Some(Json::Array(named)), _) => (named, rest(schema, ["items", "unevaluatedItems"])),
        (_, Some(Json::Array(named))) => (named, rest(schema, ["additionalItems", "unevaluatedItems"])),
        _ => (&[], rest(schema, ["items", "unevaluatedItems"])),
    }
}

fn items(new: &Schema, old: &Schema, path: &str, compare_part: Compare<'_>, problems: &mut Vec<String>) {
    let ((new_items, new_rest), (old_items, mut old_rest)) = (positions(new), positions(old));
    let is_uniform = |schema: &Schema| {
        !schema.contains_key("prefixItems") && schema.get("items").is_some_and(|items| !items.is_array())
    };
    // A uniform item schema cannot be compared with positional ones.
    if is_uniform(new) && !old_items.is_empty() {
        return problems.push(format!("ITEMS_CHANGED at {path}"));
    }
    if is_uniform(old) && !new_items.is_empty() {
        old_rest = FREE;
    }

    for index in 0..new_items.len().max(old_items.len()) {
        let path = format!("{path}items/{index}");
        match (new_items.get(index), old_items.get(index)) {
            (Some(new), Some(old)) => compare_part(new, old, &path, problems),
            (None, Some(old)) => removed(&new_rest, old, &path, compare_part, problems),
            (Some(new), None) => added(new, &old_rest, &path, compare_part, problems),
            (None, None) => {}
        }
    }
    others(&new_rest, &old_rest, &format!("{path}items/"), compare_part, problems);
}

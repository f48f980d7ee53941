//! Bounds the recursion of a validation, for which `jsonschema` has no limit.
//!
//! The recursion is at most the nesting of the schema times the nesting of the value.

use std::collections::HashMap;

use jsonschema::Registry;
use serde_json::Value as Json;

pub(super) const TOO_DEEP: &str = "its references are nested too deeply";
const NESTING_MAX: usize = 200;

/// For each subschema, by address, the subschemas that it applies to the same value.
type Graph = HashMap<*const Json, Vec<*const Json>>;

/// Returns 1 for a scalar, and 1 more for each enclosing array or object.
pub(super) fn of_value(value: &Json) -> usize {
    let inner = match value {
        Json::Array(items) => items.iter().map(of_value).max(),
        Json::Object(members) => members.values().map(of_value).max(),
        _ => None,
    };
    1 + inner.unwrap_or(0)
}

/// Returns the length of the longest chain of subschemas that apply to one value. A cycle is an error.
pub(super) fn of_schema(registry: &Registry<'_>, root: &str) -> Result<usize, Box<dyn std::error::Error>> {
    let mut graph = Graph::new();
    let mut pending = vec![registry.resolver(jsonschema::uri::from_str(root)?).lookup(root)?.into_inner()];
    while let Some((schema, resolver, draft)) = pending.pop() {
        if graph.contains_key(&std::ptr::from_ref(schema)) {
            continue;
        }
        let mut applied: Vec<_> = in_place(schema).map(std::ptr::from_ref).collect();
        let targets = [
            schema["$ref"].as_str().map(|target| resolver.lookup(target)),
            schema["$dynamicRef"].as_str().map(|target| resolver.lookup_dynamic_ref(target)),
            schema["$recursiveRef"].as_str().map(|_| resolver.lookup_recursive_ref()),
        ];
        for target in targets.into_iter().flatten() {
            let target = target?;
            applied.push(std::ptr::from_ref(target.contents()));
            pending.push(target.into_inner());
        }
        for inner in draft.subresources_of(schema).chain(in_place(schema)) {
            let draft = draft.detect(inner);
            pending.push((inner, resolver.in_subresource(draft.create_resource_ref(inner))?, draft));
        }
        graph.insert(std::ptr::from_ref(schema), applied);
    }
    let mut lengths = HashMap::new();
    let longest = graph.keys().try_fold(1, |longest: usize, schema| {
        Some(longest.max(chain_length(*schema, &graph, &mut lengths, NESTING_MAX)?))
    });
    Ok(longest.ok_or(TOO_DEEP)?)
}

/// Returns the subschemas of the in-place applicators, other than references.
fn in_place(schema: &Json) -> impl Iterator<Item = &Json> {
    let single = ["not", "if", "then", "else"].into_iter().filter_map(|name| schema.get(name));
    let lists = ["allOf", "anyOf", "oneOf"].into_iter().filter_map(|name| schema[name].as_array());
    let maps = ["dependencies", "dependentSchemas"].into_iter().filter_map(|name| schema[name].as_object());
    single.chain(lists.flatten()).chain(maps.flat_map(|schemas| schemas.values()))
}

/// Returns the length of the longest chain from `schema`, or `None` if it exceeds `limit`.
fn chain_length(
    schema: *const Json,
    graph: &Graph,
    lengths: &mut HashMap<*const Json, usize>,
    limit: usize,
) -> Option<usize> {
    if let Some(&length) = lengths.get(&schema) {
        return (length <= limit).then_some(length);
    }
    let (inner_limit, mut length) = (limit.checked_sub(1)?, 1);
    for inner in graph.get(&schema)? {
        length = length.max(1 + chain_length(*inner, graph, lengths, inner_limit)?);
    }
    lengths.insert(schema, length);
    Some(length)
}

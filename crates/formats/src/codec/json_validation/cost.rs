//! Bounds what `jsonschema` does not limit: the recursion of a validation, and the size of an error.
//!
//! The recursion is at most the nesting of the schema times the nesting of the value. A verdict is memoized,
//! but an error holds the errors of every branch of `anyOf` and `oneOf`, which can be exponentially many.

use std::collections::HashMap;

use jsonschema::Registry;
use serde_json::Value as Json;

pub(super) const TOO_DEEP: &str = "its references are nested too deeply";
/// The most subschemas that may apply, one within another, to a single value.
const NESTING_MAX: usize = 200;
/// The most nested subschemas in a whole validation. This limit keeps the validation within a thread's stack.
const DEPTH_MAX: usize = 1000;
/// Building an error may apply this many subschemas, and [`STEPS_PER_VALUE`] more for each nested value.
const STEPS_BASE: usize = 100_000;
const STEPS_PER_VALUE: usize = 16;

/// Identifies a subschema by its address in the registry.
type Id = usize;

fn id(schema: &Json) -> Id {
    std::ptr::from_ref(schema).addr()
}

/// The subschemas that one subschema applies.
struct Edges {
    same_value: Vec<Id>,
    by_property: HashMap<String, Id>,
    /// The subschemas that may apply to any item or member.
    any_child: Vec<Id>,
}

/// The subschemas of a schema, with references resolved.
pub(super) struct SchemaGraph {
    root: Id,
    edges: HashMap<Id, Edges>,
    /// The length of the longest chain of subschemas that apply to one value.
    nesting: usize,
}

impl SchemaGraph {
    /// Builds the graph of the subschemas that the document at `uri` can reach. Fails on an unresolvable reference,
    /// and on a cycle or a long chain of subschemas for one value.
    pub(super) fn new(registry: &Registry<'_>, uri: &str) -> Result<Self, Box<dyn std::error::Error>> {
        let root = registry.resolver(jsonschema::uri::from_str(uri)?).lookup(uri)?;
        let mut graph = Self { root: id(root.contents()), edges: HashMap::new(), nesting: 1 };
        let mut pending = vec![root.into_inner()];
        while let Some((schema, resolver, draft)) = pending.pop() {
            if graph.edges.contains_key(&id(schema)) {
                continue;
            }

            // `in_place` yields the subschemas that apply to the same value, and `any_child` those that may apply to
            // any of its items or members.
            let in_place = || subschemas(schema, &["not", "if", "then", "else", "allOf", "anyOf", "oneOf"]);
            let in_place = || in_place().chain(named(schema, &["dependencies", "dependentSchemas"]));
            let for_items = &["items", "prefixItems", "additionalItems", "unevaluatedItems", "contains"];
            let for_members = &["additionalProperties", "unevaluatedProperties", "propertyNames"];
            let any_child = || {
                let unnamed = subschemas(schema, for_items).chain(subschemas(schema, for_members));
                unnamed.chain(named(schema, &["patternProperties"]))
            };
            let properties = schema["properties"].as_object().into_iter().flatten();
            let mut edges = Edges {
                same_value: in_place().map(id).collect(),
                by_property: properties.map(|(name, inner)| (name.clone(), id(inner))).collect(),
                any_child: any_child().map(id).collect(),
            };

            // The target of a reference applies to the same value.
            let targets = [
                schema["$ref"].as_str().map(|target| resolver.lookup(target)),
                schema["$dynamicRef"].as_str().map(|target| resolver.lookup_dynamic_ref(target)),
                schema["$recursiveRef"].as_str().map(|_| resolver.lookup_recursive_ref()),
            ];
            for target in targets.into_iter().flatten() {
                let target = target?;
                edges.same_value.push(id(target.contents()));
                pending.push(target.into_inner());
            }

            // Visit the nested subschemas, each with the resolver of its own resource.
            for inner in in_place().chain(any_child()).chain(named(schema, &["properties"])) {
                let draft = draft.detect(inner);
                pending.push((inner, resolver.in_subresource(draft.create_resource_ref(inner))?, draft));
            }

            graph.edges.insert(id(schema), edges);
        }

        let mut lengths = HashMap::new();
        let longest = graph.edges.keys().try_fold(1, |longest: usize, schema| {
            Some(longest.max(graph.chain_length(*schema, &mut lengths, NESTING_MAX)?))
        });
        graph.nesting = longest.ok_or(TOO_DEEP)?;
        Ok(graph)
    }

    /// Returns the length of the longest chain from `schema` for one value, or `None` if it exceeds `limit`.
    fn chain_length(&self, schema: Id, lengths: &mut HashMap<Id, usize>, limit: usize) -> Option<usize> {
        if let Some(&length) = lengths.get(&schema) {
            return (length <= limit).then_some(length);
        }
        let (inner_limit, mut length) = (limit.checked_sub(1)?, 1);
        for inner in &self.edges[&schema].same_value {
            length = length.max(1 + self.chain_length(*inner, lengths, inner_limit)?);
        }
        lengths.insert(schema, length);
        Some(length)
    }

    /// Returns whether validating the value stays within [`DEPTH_MAX`].
    pub(super) fn fits_stack(&self, value: &Json) -> bool {
        self.nesting * depth(value) <= DEPTH_MAX
    }

    /// Returns whether the error for an invalid value has a bounded size. The value must fit the stack.
    pub(super) fn can_explain(&self, value: &Json) -> bool {
        self.spend(self.root, value, &mut (STEPS_BASE + STEPS_PER_VALUE * count(value))).is_some()
    }

    /// Spends one step for each subschema that may apply to each nested value, until none is left.
    fn spend(&self, schema: Id, value: &Json, steps: &mut usize) -> Option<()> {
        *steps = steps.checked_sub(1)?;
        let edges = &self.edges[&schema];
        edges.same_value.iter().try_for_each(|inner| self.spend(*inner, value, steps))?;
        for (name, member) in value.as_object().into_iter().flatten() {
            edges.by_property.get(name).map_or(Some(()), |inner| self.spend(*inner, member, steps))?;
        }
        for inner in &edges.any_child {
            children(value).try_for_each(|child| self.spend(*inner, child, steps))?;
        }
        Some(())
    }
}

/// Returns the subschemas of keywords that hold a schema or an array of schemas.
fn subschemas<'a>(schema: &'a Json, keywords: &'static [&str]) -> impl Iterator<Item = &'a Json> {
    let values = keywords.iter().filter_map(|keyword| schema.get(keyword));
    values.flat_map(|value| value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice))
}

/// Returns the subschemas of keywords that map names to schemas.
fn named<'a>(schema: &'a Json, keywords: &'static [&str]) -> impl Iterator<Item = &'a Json> {
    keywords.iter().filter_map(|keyword| schema[keyword].as_object()).flat_map(|schemas| schemas.values())
}

fn children(value: &Json) -> impl Iterator<Item = &Json> {
    let members = value.as_object().into_iter().flat_map(|members| members.values());
    members.chain(value.as_array().into_iter().flatten())
}

fn depth(value: &Json) -> usize {
    1 + children(value).map(depth).max().unwrap_or(0)
}

fn count(value: &Json) -> usize {
    1 + children(value).map(count).sum::<usize>()
}

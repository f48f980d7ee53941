//! Finds the parts of a task that can overtake each other without changing a result. This module does no I/O.
//!
//! Async operators cut a task into segments. A segment starts at an entry, which is a source or the result of an async
//! operator, and runs depth first up to and including the next async operators.
//!
//! ```text
//! stream ──► async ┆ ──► join ──► sink     The table's segment shares a store with the results, so it waits for
//! table ─────────────► store ◄┘            older calls. The stream's shares nothing, so later calls start at once.
//! ```

use std::collections::BTreeSet;

use super::{Plan, Resource};

/// The start of a segment.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) node: usize,
    /// The limit of calls in flight; `None` for a source.
    pub(super) concurrency: Option<usize>,
    /// The other entries whose older records may still reach a node, a store or a topic of this segment.
    pub(super) waits_for: Vec<usize>,
    /// The entries whose records may reach a topic that this segment writes. Merged tasks share those topics.
    pub(super) shares_topics_with: Vec<usize>,
    /// The async operators at which the segment ends.
    pub(super) feeds: Vec<usize>,
    /// Whether the segment does more than start calls, so that a record cannot be read again without a second effect.
    pub(super) has_effects: bool,
}

/// Returns the entries in node order, or none if every call blocks. `concurrency` has, for each async node, the number
/// of calls that may be in flight.
///
/// A call blocks its thread if the rest of its record's segment meets its result: that part must run after the result.
pub(super) fn entries(plan: &Plan, mut concurrency: Vec<Option<usize>>) -> Vec<Entry> {
    let resources = |nodes: &BTreeSet<usize>| -> BTreeSet<Resource> {
        let resources_of =
            |node: &usize| plan.resources[*node].iter().cloned().chain([Resource::Node(*node)]);
        nodes.iter().flat_map(resources_of).collect()
    };

    loop {
        // A resource is a node, a store or a topic. `touched` holds the resources of each entry's own segment, and
        // `reached` those of all nodes below the entry. An entry feeds the async nodes that end its segment.
        let is_async = |node: usize| concurrency[node].is_some();
        let starts: Vec<usize> =
            (0..plan.names.len()).filter(|node| is_async(*node) || plan.sources[*node].is_some()).collect();
        let segments: Vec<_> = starts.iter().map(|node| plan.descendants(*node, is_async)).collect();
        let touched: Vec<_> = segments.iter().map(resources).collect();
        let reached: Vec<_> =
            starts.iter().map(|node| resources(&plan.descendants(*node, |_| false))).collect();
        let all = || 0..starts.len();
        let meets = |entry: usize, other: usize| !touched[entry].is_disjoint(&reached[other]);
        let feeds = |entry: usize, other: usize| segments[entry].contains(&starts[other]);

        // An async node that must block becomes an ordinary node. That changes the segments, so they are computed
        // again.
        if let Some(blocking) =
            all().find(|call| all().any(|entry| feeds(entry, *call) && meets(entry, *call)))
        {
            concurrency[starts[blocking]] = None;
            continue;
        }
        if concurrency.iter().all(Option::is_none) {
            return Vec::new();
        }

        let shares_topic = |entry: usize, other: usize| {
            touched[entry].intersection(&reached[other]).any(|shared| matches!(shared, Resource::Topic(_)))
        };

        // A node has an effect if it uses a store or a topic, or if it has no children and so exists only for what it
        // does, like `foreach`.
        let has_effect = |node: &usize| {
            !is_async(*node) && (!plan.resources[*node].is_empty() || plan.children[*node].is_empty())
        };
        let entry = |entry: usize| Entry {
            node: starts[entry],
            concurrency: concurrency[starts[entry]],
            waits_for: all().filter(|other| *other != entry && meets(entry, *other)).collect(),
            shares_topics_with: all().filter(|other| shares_topic(entry, *other)).collect(),
            feeds: all().filter(|other| feeds(entry, *other)).collect(),
            has_effects: is_async(starts[entry]) || segments[entry].iter().any(has_effect),
        };
        return all().map(entry).collect();
    }
}

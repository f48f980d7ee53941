//! Notices input keys that are not in the partition of Kafka's default partitioner. Pure.
//!
//! A store sees only the keys of its own partition. Any partitioner will do if all producers of the joined topics share it,
//! which cannot be known here. But repartition topics always use the default one, so a join with them misses every other key.

use std::collections::BTreeMap;

use super::task_and_topic_layout::Layout;
use crate::topology::Topology;

/// How state depends on the placement of a topic's keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reliance {
    /// Its producers, and those of the topics that it is joined with, must agree.
    Consistent,
    /// It is joined with a repartition topic.
    DefaultPartitioner,
}

/// Returns the external topics with several partitions whose records reach a store directly.
pub(super) fn relied_on(
    topology: &Topology,
    application: &str,
    layout: &Layout,
) -> BTreeMap<String, Reliance> {
    let joined = topology.copartitioned_topics(application);
    let reliance = |topic: &String| {
        let mut partners = joined.iter().filter(|group| group.contains(topic)).flatten();
        // The responses of a foreign-key join return to the partition that their row came from.
        let is_placed_by_key =
            |other: &String| layout.is_repartition_topic(other) && !is_foreign_key_response(other);
        if partners.any(is_placed_by_key) { Reliance::DefaultPartitioner } else { Reliance::Consistent }
    };
    let groups = layout.subtopologies.iter().filter(|group| !group.is_global);
    groups
        .flat_map(|group| group.store_sources.values().flatten())
        .filter(|topic| !layout.is_repartition_topic(topic) && layout.partition_counts[*topic] > 1)
        .map(|topic| (topic.clone(), reliance(topic)))
        .collect()
}

fn is_foreign_key_response(topic: &str) -> bool {
    topic.ends_with("-subscription-response-topic") || topic.contains("FK-JOIN-SUBSCRIPTION-RESPONSE-")
}

//! Notices input keys that are not in the partition of Kafka's default partitioner. This module does no I/O.
//!
//! A store sees only the keys of its own partition. Any partitioner will do if all producers of the joined topics
//! share it, which shows in the keys that the topics have in common. Repartition topics always use the default
//! partitioner, so a join with a repartition topic misses every key that was placed otherwise.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use client::TopicPartition;

use super::task_and_topic_layout::Layout;
use crate::murmur3::hash128;
use crate::topology::Topology;

/// How state depends on the placement of a topic's keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Reliance {
    /// The topic's producers, and those of the topics that it is joined with, must use the same partitioner.
    Consistent { joined_with: BTreeSet<String> },
    /// The topic is joined with a repartition topic, so its producers must use the default partitioner.
    DefaultPartitioner,
}

/// How many keys of each topic are remembered.
const SAMPLE_KEYS_MAX: usize = 10_000;

/// The first keys that an instance has read from each joined topic.
#[derive(Debug, Default)]
pub(super) struct JoinedKeys(BTreeMap<String, Sample>);

#[derive(Debug, Default)]
struct Sample {
    /// The partition of each sampled key, by the key's hash.
    partitions: HashMap<[u8; 16], i32>,
    has_misplaced_key: bool,
}

impl JoinedKeys {
    /// Samples the keys of one partition. Returns a partition of a joined topic if that partition has another number
    /// and holds one of the keys, and only one of the two topics has misplaced keys.
    pub(super) fn observe<'a>(
        &mut self,
        input: &TopicPartition,
        keys: impl Iterator<Item = &'a [u8]> + Clone,
        has_misplaced_key: bool,
        joined_with: &BTreeSet<String>,
    ) -> Option<TopicPartition> {
        let partition = input.partition.0;
        let sample = self.0.entry(input.topic.to_string()).or_default();
        sample.has_misplaced_key |= has_misplaced_key;
        let room = SAMPLE_KEYS_MAX - sample.partitions.len();
        sample.partitions.extend(keys.clone().take(room).map(|key| (hash128(key), partition)));

        let is_misplaced = sample.has_misplaced_key;
        joined_with.iter().find_map(|topic| {
            let other = self.0.get(topic).filter(|other| other.has_misplaced_key != is_misplaced)?;
            let mut partitions = keys.clone().filter_map(|key| other.partitions.get(&hash128(key)));
            let elsewhere = partitions.find(|found| **found != partition)?;
            Some(TopicPartition::new(topic.as_str(), *elsewhere))
        })
    }
}

/// Returns the external topics with several partitions whose records reach a store directly.
pub(super) fn relied_on(
    topology: &Topology,
    application: &str,
    layout: &Layout,
) -> BTreeMap<String, Reliance> {
    let joined = topology.copartitioned_topics(application);
    let reliance = |topic: &String| {
        let partners = joined.iter().filter(|group| group.contains(topic)).flatten();
        // The responses of a foreign-key join return to the partition that their row came from.
        let is_placed_by_key =
            |other: &String| layout.is_repartition_topic(other) && !is_foreign_key_response(other);
        if partners.clone().any(is_placed_by_key) {
            return Reliance::DefaultPartitioner;
        }
        let external = partners.filter(|other| *other != topic && !layout.is_repartition_topic(other));
        Reliance::Consistent { joined_with: external.cloned().collect() }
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

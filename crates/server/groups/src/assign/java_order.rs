//! Emulates the iteration order of Java's hash tables.
//!
//! Apache Kafka's assignors visit members and partitions in that order, which decides the member that gets an
//! extra partition and the partitions that move. Producing Kafka's assignments requires the same order.

use super::Partition;
use crate::java_hash;

/// The default capacity of a `HashMap`.
const BUCKETS_MIN: usize = 16;

/// 2⁶⁴ divided by the golden ratio, as a signed number.
const GOLDEN_RATIO: i64 = 0x9e37_79b9_7f4a_7c15_u64 as i64;

/// Sorts members in the order of a `HashMap` keyed by member id. The members for which `is_new` holds were inserted
/// last.
pub(crate) fn sort_members<T>(members: &mut [T], id: impl Fn(&T) -> &str, is_new: impl Fn(&T) -> bool) {
    let buckets = buckets_one_by_one(members.len());
    members.sort_by_cached_key(|member| {
        let id = id(member);
        // A bucket iterates in insertion order, and existing members were inserted in `TimelineHashMap`
        // order.
        (bucket(id, buckets), is_new(member), timeline_position(id))
    });
}

/// Returns a key's sort position in a `TimelineHashMap` of any size, where Apache Kafka keeps groups and
/// members.
pub(crate) fn timeline_position(key: &str) -> u64 {
    i64::from(java_hash(key)).wrapping_mul(GOLDEN_RATIO) as u64
}

/// Sorts one topic's partitions in the order of a `HashSet` constructed from a collection.
pub(crate) fn sort_partitions(partitions: &mut [i32]) {
    let buckets = buckets_at_once(partitions.len());
    partitions.sort_by_key(|partition| *partition as usize & (buckets - 1));
}

/// Sorts an assignment by topic, and within a topic in the order of a `HashSet` that was copied from the
/// previous assignment and then grown.
pub(super) fn sort_assignment(assignment: &mut [Partition], previous: &[Partition]) {
    assignment.sort_by_key(|(topic, _)| *topic);
    for of_topic in assignment.chunk_by_mut(|(a, _), (b, _)| a == b) {
        let previous = previous.iter().filter(|(topic, _)| *topic == of_topic[0].0).count();
        let buckets = buckets_at_once(previous).max(buckets_one_by_one(of_topic.len()));
        of_topic.sort_by_key(|(_, partition)| *partition as usize & (buckets - 1));
    }
}

/// Reorders sorted strings into the order of a `HashSet` constructed from a collection.
pub(crate) fn sort_strings(texts: &mut [String]) {
    let buckets = buckets_at_once(texts.len());
    texts.sort_by_cached_key(|text| bucket(text, buckets));
}

/// Returns the capacity of a table filled by single insertions: it doubles at a load factor of 0.75.
fn buckets_one_by_one(len: usize) -> usize {
    (len * 4).div_ceil(3).next_power_of_two().max(BUCKETS_MIN)
}

/// Returns the capacity of a table that is constructed from a collection of `len` entries.
fn buckets_at_once(len: usize) -> usize {
    (len * 4 / 3 + 1).next_power_of_two().max(BUCKETS_MIN)
}

/// Returns the bucket of a string key in a `HashMap` of this capacity.
fn bucket(text: &str, buckets: usize) -> usize {
    let hash = java_hash(text) as u32;
    (hash ^ (hash >> 16)) as usize & (buckets - 1)
}

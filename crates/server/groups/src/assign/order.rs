//! The order in which Java's hash tables give out what they hold.
//!
//! Apache Kafka goes through members and partitions in that order, and it decides who gets the odd partition and which
//! partitions move. Whoever wants the same partitions with the same members has to know it.

use super::Partition;
use crate::java_hash;

/// The least number of buckets.
const BUCKETS_MIN: usize = 16;

/// 2⁶⁴ divided by the golden ratio, as a signed number.
const GOLDEN: i64 = 0x9e37_79b9_7f4a_7c15_u64 as i64;

/// Puts members in the order of a table of their ids; `is_new` are those that came into it last.
pub(crate) fn sort_members<T>(members: &mut [T], id: impl Fn(&T) -> &str, is_new: impl Fn(&T) -> bool) {
    let buckets = buckets_one_by_one(members.len());
    members.sort_by_cached_key(|member| {
        let id = id(member);
        // Of one bucket, the first to come is the first to go. They came out of a timeline table.
        (bucket(id, buckets), is_new(member), in_timeline(id))
    });
}

/// The place of a key in the timeline tables in which Apache Kafka keeps groups and members, whatever their size.
pub(crate) fn in_timeline(key: &str) -> u64 {
    i64::from(java_hash(key)).wrapping_mul(GOLDEN) as u64
}

/// Puts partitions of one topic in the order of a set that was made of them at once.
pub(crate) fn sort_partitions(partitions: &mut [i32]) {
    let buckets = buckets_at_once(partitions.len());
    partitions.sort_by_key(|partition| *partition as usize & (buckets - 1));
}

/// Puts a share in the order of sets that began as copies of what the member had, topic by topic, and grew.
pub(super) fn sort_share(share: &mut [Partition], had: &[Partition]) {
    share.sort_by_key(|(topic, _)| *topic);
    for of_topic in share.chunk_by_mut(|(a, _), (b, _)| a == b) {
        let had = had.iter().filter(|(topic, _)| *topic == of_topic[0].0).count();
        let buckets = buckets_at_once(had).max(buckets_one_by_one(of_topic.len()));
        of_topic.sort_by_key(|(_, partition)| *partition as usize & (buckets - 1));
    }
}

/// Puts texts that are sorted in the order of a set that was made of them at once.
pub(crate) fn sort_texts(texts: &mut [String]) {
    let buckets = buckets_at_once(texts.len());
    texts.sort_by_cached_key(|text| bucket(text, buckets));
}

/// It grows each time that it is three quarters full.
fn buckets_one_by_one(len: usize) -> usize {
    (len * 4).div_ceil(3).next_power_of_two().max(BUCKETS_MIN)
}

fn buckets_at_once(len: usize) -> usize {
    (len * 4 / 3 + 1).next_power_of_two().max(BUCKETS_MIN)
}

fn bucket(text: &str, buckets: usize) -> usize {
    let hash = java_hash(text) as u32;
    (hash ^ (hash >> 16)) as usize & (buckets - 1)
}

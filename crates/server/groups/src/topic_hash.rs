//! The metadata hash of a group's subscribed topics: their ids, names, partitions and racks (KIP-1101).
//!
//! The hash is compared with the one in the group's record, which Apache Kafka may have written, so it equals Kafka's
//! bit for bit.

use std::collections::BTreeMap;

use base::ids::NodeId;
use metadata::image::{Image, Topic};
use twox_hash::XxHash3_64;

/// Returns the hash of the named topics that exist, or 0 if none exists.
pub(crate) fn metadata_hash<'a>(names: impl Iterator<Item = &'a str>, image: &Image) -> i64 {
    let topics: BTreeMap<&str, &Topic> =
        names.filter_map(|name| Some((name, image.topic_by_name(name)?))).collect();
    let hashes: Vec<u8> = topics.values().flat_map(|topic| topic_hash(topic, image).to_le_bytes()).collect();
    if hashes.is_empty() { 0 } else { XxHash3_64::oneshot(&hashes) as i64 }
}

/// Hashes one topic, in this layout:
///
/// ```text
/// 0 | id: upper half, lower half | name | count | per partition: index, per rack (sorted): length, name
/// ```
/// Numbers are little-endian. A string is its UTF-16 code units, followed by their count.
fn topic_hash(topic: &Topic, image: &Image) -> u64 {
    let mut bytes = vec![0];
    let id = topic.id.0.as_u128();
    bytes.extend(((id >> 64) as u64).to_le_bytes());
    bytes.extend((id as u64).to_le_bytes());
    put_text(&mut bytes, &topic.name);
    bytes.extend((topic.partitions.len() as i32).to_le_bytes());

    let rack = |replica: &NodeId| image.broker(*replica)?.rack.as_deref();
    for (index, partition) in &topic.partitions {
        bytes.extend(index.0.to_le_bytes());
        let mut racks: Vec<&str> = partition.replicas.iter().filter_map(rack).collect();
        racks.sort_unstable();
        for rack in racks {
            bytes.extend((rack.encode_utf16().count() as i32).to_le_bytes());
            put_text(&mut bytes, rack);
        }
    }
    XxHash3_64::oneshot(&bytes)
}

fn put_text(bytes: &mut Vec<u8>, text: &str) {
    let before = bytes.len();
    bytes.extend(text.encode_utf16().flat_map(u16::to_le_bytes));
    let units = (bytes.len() - before) / 2;
    bytes.extend((units as i32).to_le_bytes());
}

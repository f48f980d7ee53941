//! The order in which Apache Kafka's tools print what they keep in hash maps.
//!
//! The order is arbitrary but deterministic, since it follows from `String.hashCode` and `HashMap`'s buckets.
//! Reproducing it keeps the output line for line the same as Kafka's.

use client::TopicPartition;

/// Returns the items in the iteration order of a Java `HashMap` that was filled with them. Of equal items, the last is
/// kept.
pub(crate) fn in_hash_order<T: PartialEq>(
    items: impl IntoIterator<Item = T>,
    hash: impl Fn(&T) -> i32,
) -> Vec<T> {
    let mut all: Vec<T> = Vec::new();
    for item in items {
        match all.iter_mut().find(|known| **known == item) {
            Some(known) => *known = item,
            None => all.push(item),
        }
    }

    // The table doubles above a load factor of 0.75. A bucket keeps insertion order.
    let mut slots: u32 = 16;
    while all.len() > (slots / 4 * 3) as usize {
        slots *= 2;
    }
    all.sort_by_key(|item| {
        let hash = hash(item).cast_unsigned();
        (hash ^ (hash >> 16)) & (slots - 1)
    });
    all
}

/// Returns the names in the iteration order of a Java `HashMap`.
pub(crate) fn names_in_hash_order<'a>(names: impl IntoIterator<Item = &'a str>) -> Vec<&'a str> {
    in_hash_order(names, |name| string_hash(name))
}

/// Returns the partitions in the iteration order of a Java `HashMap`.
pub(crate) fn partitions_in_hash_order(
    partitions: impl IntoIterator<Item = TopicPartition>,
) -> Vec<TopicPartition> {
    in_hash_order(partitions, partition_hash)
}

/// Computes Java's `String.hashCode`, which is defined over UTF-16.
pub(crate) fn string_hash(text: &str) -> i32 {
    text.encode_utf16().fold(0, |hash: i32, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)))
}

/// Computes Kafka's `TopicPartition.hashCode`.
fn partition_hash(partition: &TopicPartition) -> i32 {
    31i32.wrapping_add(partition.partition.0).wrapping_mul(31).wrapping_add(string_hash(&partition.topic))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As Apache Kafka's `kafka-consumer-groups --list` printed them.
    #[test]
    fn names_stand_where_java_puts_them() {
        let names = ["gone", "gone.new", "live-classic", "live-new", "static", "static-new", "mixed", "gone"];
        let expect = ["live-new", "static", "gone.new", "static-new", "mixed", "live-classic", "gone"];
        assert_eq!(names_in_hash_order(names), expect);
    }
}

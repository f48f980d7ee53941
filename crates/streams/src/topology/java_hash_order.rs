//! The iteration order of Java's `HashSet`, in which Kafka Streams prints topics and stores.

/// Returns the distinct names in the order in which Java iterates over a `HashSet` of them.
pub(super) fn hash_order<'a>(names: impl IntoIterator<Item = &'a str>) -> Vec<&'a str> {
    let mut unique: Vec<&str> = Vec::new();
    for name in names {
        if !unique.contains(&name) {
            unique.push(name);
        }
    }

    // The table starts with 16 buckets and doubles above a load factor of 0.75.
    let mut buckets = 16;
    while unique.len() * 4 > buckets * 3 {
        buckets *= 2;
    }
    unique.sort_by_key(|name| spread(name) as usize & (buckets - 1));
    unique
}

/// `String.hashCode`, with its upper half mixed into the lower one.
fn spread(text: &str) -> u32 {
    let hash =
        text.encode_utf16().fold(0_u32, |hash, unit| hash.wrapping_mul(31).wrapping_add(u32::from(unit)));
    hash ^ hash >> 16
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As `new HashSet<>(List.of(…))` prints them.
    #[test]
    fn the_order_is_that_of_java() {
        assert_eq!(spread("hello"), 99_162_322 ^ (99_162_322 >> 16));
        assert_eq!(hash_order(["b", "a", "c", "a"]), ["a", "b", "c"]);
    }
}

//! The default partitioner.
//!
//! A keyed record is partitioned by murmur2, as in Kafka's Java client. Keyless records stick to one
//! partition for about `batch.size` bytes and then switch, preferring partitions with short queues so that
//! slow brokers receive less (KIP-480, KIP-794).

use base::ids::PartitionIndex;
use fastrand::Rng;

/// Returns Kafka's murmur2 hash of `bytes` (seed 0x9747b28c).
pub fn murmur2(bytes: &[u8]) -> i32 {
    wire::murmur2::murmur2(bytes)
}

/// Returns the partition for a key. `partitions` is the topic's partition count, including partitions without
/// a leader, and must be positive.
pub fn partition_of_key(key: &[u8], partitions: usize) -> PartitionIndex {
    PartitionIndex((murmur2(key) & i32::MAX) % partitions as i32)
}

/// The partition that keyless records of one topic stick to.
#[derive(Debug)]
pub(crate) struct StickyPartitioner {
    current: Option<PartitionIndex>,
    /// The bytes appended since the last switch.
    produced: usize,
}

/// A partition that keyless records may switch to, with its number of queued batches.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Candidate {
    pub(crate) partition: PartitionIndex,
    pub(crate) queued: usize,
}

impl StickyPartitioner {
    pub(crate) fn new() -> Self {
        Self { current: None, produced: 0 }
    }

    /// Returns the current partition. `candidates` is called only to switch, and must not return an empty list.
    pub(crate) fn partition(
        &mut self,
        rng: &mut Rng,
        candidates: impl FnOnce() -> Vec<Candidate>,
    ) -> PartitionIndex {
        *self.current.get_or_insert_with(|| choose(&candidates(), rng))
    }

    /// Counts bytes appended to the current partition. Switches after `limit` bytes once a batch is full, so
    /// that no half-empty batch is left behind, or unconditionally after twice the limit.
    pub(crate) fn appended(&mut self, bytes: usize, batch_is_full: bool, limit: usize) {
        self.produced += bytes;
        if (self.produced >= limit && batch_is_full) || self.produced >= limit.saturating_mul(2) {
            self.forget();
        }
    }

    /// Leaves the current partition if the topic was re-created without it.
    pub(crate) fn limit_to(&mut self, partitions: usize) {
        if self.current.is_some_and(|current| current.0 as usize >= partitions) {
            self.forget();
        }
    }

    /// Makes the next call to `partition` choose again.
    pub(crate) fn forget(&mut self) {
        self.current = None;
        self.produced = 0;
    }
}

/// Picks a partition at random, with weight `longest queue + 1 - own queue`.
fn choose(candidates: &[Candidate], rng: &mut Rng) -> PartitionIndex {
    let longest = candidates.iter().map(|candidate| candidate.queued).max().unwrap_or(0);
    let weight = |candidate: &Candidate| longest + 1 - candidate.queued;

    let mut point = rng.usize(..candidates.iter().map(weight).sum::<usize>());
    for candidate in candidates {
        match point.checked_sub(weight(candidate)) {
            None => return candidate.partition,
            Some(left) => point = left,
        }
    }
    unreachable!("the point is below the sum of the weights")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Recorded from `org.apache.kafka.common.utils.Utils.murmur2`.
    #[test]
    fn murmur2_is_kafkas() {
        for line in include_str!("../../testdata/murmur2.txt").lines() {
            let (hex, hash) = line.split_once(' ').expect("two columns");
            let bytes: Vec<u8> = (1..hex.len())
                .step_by(2)
                .map(|at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hex"))
                .collect();
            assert_eq!(murmur2(&bytes).to_string(), hash, "{hex}");
        }
    }

    #[test]
    fn equal_keys_share_a_partition_of_all() {
        let check = |key: &str, partitions, expect| {
            assert_eq!(partition_of_key(key.as_bytes(), partitions), PartitionIndex(expect), "{key}");
        };
        // From Apache Kafka's default partitioner.
        check("", 7, 2);
        check("kafka", 7, 3);
        check("house 7", 10, 4);
        check("house 7", 3, 1);
        check("house 7", 1, 0);
    }

    #[test]
    fn the_sticky_partition_switches_after_enough_bytes() {
        let mut sticky = StickyPartitioner::new();
        let mut rng = Rng::with_seed(1);
        let candidates = || (0..50).map(|n| Candidate { partition: PartitionIndex(n), queued: 0 }).collect();
        let first = sticky.partition(&mut rng, candidates);
        let mut steps = |sticky: &mut StickyPartitioner, bytes, full, expect_same: bool| {
            let before = sticky.partition(&mut rng, candidates);
            sticky.appended(bytes, full, 100);
            assert_eq!(sticky.current == Some(before), expect_same, "{bytes} {full}");
        };
        steps(&mut sticky, 60, false, true);
        steps(&mut sticky, 30, true, true);
        steps(&mut sticky, 60, false, true);
        steps(&mut sticky, 1, true, false);
        steps(&mut sticky, 199, false, true);
        steps(&mut sticky, 1, false, false);
        assert!(first.0 < 50);
    }

    #[test]
    fn the_choice_prefers_short_queues() {
        let mut rng = Rng::with_seed(7);
        let candidates =
            [(0, 9), (1, 0), (2, 5)].map(|(n, queued)| Candidate { partition: PartitionIndex(n), queued });
        let mut counts = [0; 3];
        for _ in 0..16_000 {
            counts[choose(&candidates, &mut rng).0 as usize] += 1;
        }
        // Weights are 1, 10 and 5.
        assert!((900..1100).contains(&counts[0]), "{counts:?}");
        assert!((9700..10_300).contains(&counts[1]), "{counts:?}");
    }
}

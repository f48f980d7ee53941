//! Finds the partition of a key from where a topic's keys are. Clients hash keys differently by default.

use std::collections::HashMap;
use std::str::FromStr;

use bytes::Bytes;

use crate::{Error, Result};

/// A hash counts as evident if the keys would agree with it by chance in fewer than one in this many topics.
const ODDS: f64 = 100.0;
const KEYS_MAX: usize = 2000;

/// How keys are hashed to partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Partitioner {
    /// The Java client, franz-go, KafkaJS and kafka-python.
    Murmur2,
    /// librdkafka and its bindings.
    Crc32,
    /// Sarama and kafka-go.
    Fnv1a,
}

impl Partitioner {
    const ALL: [Self; 3] = [Self::Murmur2, Self::Crc32, Self::Fnv1a];

    /// The name that `--partitioner` takes.
    pub fn name(self) -> &'static str {
        ["murmur2", "crc32", "fnv1a"][self as usize]
    }

    fn hash(self, key: &[u8]) -> u32 {
        match self {
            Self::Murmur2 => (client::producer::murmur2(key) & i32::MAX).cast_unsigned(),
            Self::Crc32 => crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32IsoHdlc, key) as u32,
            Self::Fnv1a => key
                .iter()
                .fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193))
                .cast_signed()
                .unsigned_abs(),
        }
    }

    pub(super) fn partition(self, key: &[u8], count: usize) -> i32 {
        (self.hash(key) as usize % count) as i32
    }
}

impl FromStr for Partitioner {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let found = Self::ALL.into_iter().find(|partitioner| partitioner.name().eq_ignore_ascii_case(text));
        found.ok_or_else(|| Error::invalid(format!("'{text}' is not one of murmur2, crc32 and fnv1a.")))
    }
}

/// What a topic's existing keys show about how it is partitioned.
pub(super) struct Partitioning {
    pub(super) count: usize,
    /// The partitions of each key, that of its newest record first.
    known: HashMap<Bytes, Vec<i32>>,
    /// `None` unless the keys make one hash evident.
    pub(super) partitioner: Option<Partitioner>,
    /// The hash for new keys: one that fits the known keys, or else murmur2.
    likeliest: Partitioner,
    /// Whether some keys were placed when the topic had fewer partitions.
    pub(super) has_grown: bool,
    /// The number of partitions that the topic had then.
    earlier_count: Option<usize>,
    /// Other hashes that the keys fit as well.
    rivals: Vec<Partitioner>,
}

impl Partitioning {
    /// Infers the partitioning of a topic with `count` partitions from its keys and their partitions, the newest
    /// first.
    pub(super) fn infer<'a>(keys: impl Iterator<Item = (&'a Bytes, i32)>, count: usize) -> Self {
        let mut known = HashMap::<Bytes, Vec<i32>>::new();
        for (key, partition) in keys.take(KEYS_MAX) {
            // A clone would keep its whole fetch response in memory.
            let partitions = known.entry(Bytes::copy_from_slice(key)).or_default();
            if !partitions.contains(&partition) {
                partitions.push(partition);
            }
        }

        let placed = Partitioner::ALL.map(|candidate| {
            Vec::from_iter(
                known.iter().map(|(key, partition)| (candidate.hash(key) as usize, partition[0] as usize)),
            )
        });
        // A hash fits if each key is where it belongs now, or where it belonged with `earlier` partitions. One key in
        // ten may have been placed by hand.
        let fits = |candidate: &Partitioner, earlier: usize| {
            let mut strays = placed[*candidate as usize]
                .iter()
                .filter(|(hash, partition)| hash % count != *partition && hash % earlier != *partition);
            strays.nth(known.len() / 10).is_none()
        };

        // Murmur2, the default of Kafka's Java client, needs no evidence. For another hash, the keys must be too many
        // to fit by chance.
        let is_evident = |candidate: &Partitioner, count: usize| {
            *candidate == Partitioner::Murmur2 || (count as f64).powi(known.len() as i32) >= ODDS
        };

        // If no hash fits the present number of partitions, the topic may have grown, so smaller numbers are tried. A
        // key may then be in either of two partitions, so it counts only as the evidence of a topic with 2 partitions.
        let current = Partitioner::ALL.into_iter().find(|candidate| fits(candidate, count));
        let partitioner = match current {
            Some(candidate) => Some(candidate).filter(|candidate| is_evident(candidate, count)),
            None => Partitioner::ALL.into_iter().find(|candidate| {
                is_evident(candidate, 2) && (1..count).any(|earlier| fits(candidate, earlier))
            }),
        };
        let earlier_count = partitioner
            .filter(|_| current.is_none())
            .and_then(|candidate| (1..count).find(|earlier| fits(&candidate, *earlier)));

        let likeliest = partitioner.or(current).unwrap_or(Partitioner::Murmur2);
        let rivals = Partitioner::ALL
            .into_iter()
            .filter(|candidate| !known.is_empty() && *candidate != likeliest && fits(candidate, count))
            .collect();
        Self { count, known, partitioner, likeliest, earlier_count, rivals, has_grown: current.is_none() }
    }

    pub(super) fn has_keys(&self) -> bool {
        !self.known.is_empty()
    }

    /// The partitions in which the key has been seen.
    pub(super) fn seen_in(&self, key: &[u8]) -> &[i32] {
        self.known.get(key).map_or(&[], Vec::as_slice)
    }

    /// Where an unseen key was put before the topic grew.
    pub(super) fn earlier_partition(&self, key: &[u8]) -> Option<i32> {
        let partition = self.partitioner?.partition(key, self.earlier_count?);
        self.seen_in(key).is_empty().then_some(partition)
    }

    /// Returns a warning if the partition that [`Self::find`] gives a key is a guess.
    pub(super) fn doubt(&self, key: &[u8]) -> Option<String> {
        let partition = self.find(key);
        let has_rival = self.rivals.iter().any(|rival| rival.partition(key, self.count) != partition);
        if !self.seen_in(key).is_empty() || self.partitioner.is_some() && !has_rival {
            return None;
        }
        let reason = if self.has_grown {
            "The topic's keys fit no known partitioner"
        } else {
            "The topic has too few keys to show its partitioner"
        };
        Some(format!("{reason}, so {} was used. --partitioner chooses another.", self.likeliest.name()))
    }

    pub(super) fn find(&self, key: &[u8]) -> i32 {
        self.seen_in(key).first().copied().unwrap_or_else(|| self.likeliest.partition(key, self.count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_is_found_also_after_partitions_were_added() {
        let keys: Vec<Bytes> = (0..60).map(|number| format!("key-{number}").into()).collect();
        for (partitioner, earlier) in
            Partitioner::ALL.into_iter().flat_map(|partitioner| [(partitioner, 3), (partitioner, 7)])
        {
            let found =
                Partitioning::infer(keys.iter().map(|key| (key, partitioner.partition(key, earlier))), 7);
            assert_eq!((found.partitioner, found.has_grown), (Some(partitioner), earlier < 7));
        }
        let by_hand = Partitioning::infer(keys.iter().zip((0..7).cycle()), 7);
        assert_eq!((by_hand.find(b"key-9"), by_hand.doubt(b"key-9")), (2, None));
        assert_eq!(by_hand.find(b"new"), Partitioner::Murmur2.partition(b"new", 7));
        assert!(by_hand.doubt(b"new").is_some());
    }
}

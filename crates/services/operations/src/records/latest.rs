//! The offset of each key's latest value: what compaction would leave of a topic.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::ops::ControlFlow;

use client::ConsumerRecord;
use cluster_access::reader::{Reader, Span};

use crate::{Error, Result};

/// The most keys that are tracked. This many take about 50 MiB.
const KEYS_MAX: usize = 1_000_000;

#[derive(Default)]
pub(super) struct LatestOffsets {
    hashers: [RandomState; 2],
    /// The latest offset of each key, by two hashes of its partition and bytes. A key whose last record is a tombstone
    /// has no entry.
    offsets: HashMap<[u64; 2], i64>,
}

impl LatestOffsets {
    /// Reads `spans`, which are of different partitions and reach to their ends.
    pub(super) async fn read(reader: &mut Reader, spans: Vec<Span>) -> Result<Self> {
        let mut latest = Self::default();
        reader.start(spans)?;
        while !reader.open.is_empty() {
            let add = |record| {
                latest.add(&record);
                ControlFlow::Continue(())
            };
            reader.poll(add).await?;
            if latest.offsets.len() > KEYS_MAX {
                return Err(Error::invalid(
                    "The latest values are shown for up to 1,000,000 keys. Choose fewer partitions.",
                ));
            }
        }
        Ok(latest)
    }

    pub(super) fn contains(&self, record: &ConsumerRecord) -> bool {
        self.offsets.get(&self.hashes(record)) == Some(&record.offset.0)
    }

    fn add(&mut self, record: &ConsumerRecord) {
        let hashes = self.hashes(record);
        match record.value {
            Some(_) => self.offsets.insert(hashes, record.offset.0),
            None => self.offsets.remove(&hashes),
        };
    }

    fn hashes(&self, record: &ConsumerRecord) -> [u64; 2] {
        self.hashers.each_ref().map(|hasher| hasher.hash_one((record.partition.0, &record.key)))
    }
}

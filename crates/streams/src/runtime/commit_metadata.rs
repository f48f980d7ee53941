//! The offset commit metadata, with which a task resumes as if it had not stopped. The format is Kafka Streams', so
//! either library can take over from the other.
//!
//! ```text
//! base64( version u8 = 2 | partition time i64 | count u32 | (length u32 | name | value i64) … )
//!
//! STORE    the time up to which final results were emitted
//! ~tHASH   the stream time of a store
//! ~gHASH   the time up to which a store's windows are closed
//! ~cHASH   a store has state; the value is a hash of its definition and of what restores it
//! ~rHASH   a hash of the id of a repartition topic that the task writes
//! ~p       the partition count of this offset's topic when the group first committed it
//! ```
//! Kafka Streams has only the first kind of entry, and ignores the others. The other entries name a store by a hash,
//! because brokers limit the metadata to 4 KiB.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use base::ids::TopicId;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::{Buf, BufMut};
use client::{OffsetAndMetadata, TopicPartition};

use crate::topology::Topology;

const VERSION: u8 = 2;

/// The default of `offset.metadata.max.bytes`.
const LENGTH_MAX: usize = 4096;

const STREAM_TIME: &str = "~t";
const CLOSE_TIME: &str = "~g";
const HAS_STATE: &str = "~c";
const REPARTITION_ID: &str = "~r";
const PARTITIONS: &str = "~p";

/// The committed offsets of a group.
pub(crate) type Committed = HashMap<TopicPartition, OffsetAndMetadata>;

/// What was committed with an offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CommitMetadata {
    /// The highest timestamp seen in the partition.
    pub(crate) partition_time: i64,
    entries: BTreeMap<Arc<str>, i64>,
}

impl Default for CommitMetadata {
    fn default() -> Self {
        Self::with_close_times(BTreeMap::new())
    }
}

fn hash(text: &str) -> u32 {
    let [a, b, c, d, ..] = crate::murmur3::hash128(text.as_bytes());
    u32::from_be_bytes([a, b, c, d])
}

/// Hashes a store's definition together with where its state is restored from.
fn definition(topology: &Topology, store: &str) -> Option<i64> {
    let spec = topology.store(store)?;
    let restored_from = match (topology.is_logged(store), spec.logged) {
        (true, _) => "changelog",
        (false, true) => "source",
        (false, false) => "nothing",
    };
    Some(hash(&format!("{} from {restored_from}", spec.layout.definition())).into())
}

fn entry_name(kind: &str, store: &str) -> Arc<str> {
    format!("{kind}{:08x}", hash(store)).into()
}

impl CommitMetadata {
    pub(crate) fn with_close_times(entries: BTreeMap<Arc<str>, i64>) -> Self {
        Self { partition_time: -1, entries }
    }

    /// Merges the metadata of a task's inputs. Times only grow, so the highest is the latest.
    pub(crate) fn of_task(inputs: &[TopicPartition], committed: &Committed) -> Self {
        let mut merged = Self::default();
        for offset in inputs.iter().filter_map(|input| committed.get(input)) {
            let metadata = Self::decode(&offset.metadata);
            merged.partition_time = merged.partition_time.max(metadata.partition_time);
            for (name, value) in metadata.entries {
                merged.entries.entry(name).and_modify(|known| *known = value.max(*known)).or_insert(value);
            }
        }
        merged
    }

    /// Returns, by store name, the time up to which final results were emitted.
    pub(crate) fn close_times(&self) -> BTreeMap<Arc<str>, i64> {
        let of_stores = self.entries.iter().filter(|(name, _)| !name.starts_with('~'));
        of_stores.map(|(name, time)| (name.clone(), *time)).collect()
    }

    pub(crate) fn stream_time(&self, store: &str) -> Option<i64> {
        self.entries.get(&entry_name(STREAM_TIME, store)).copied()
    }

    pub(crate) fn set_stream_time(&mut self, store: &str, time: i64) {
        self.entries.insert(entry_name(STREAM_TIME, store), time);
    }

    pub(crate) fn close_time(&self, store: &str) -> Option<i64> {
        self.entries.get(&entry_name(CLOSE_TIME, store)).copied()
    }

    pub(crate) fn set_close_time(&mut self, store: &str, time: Option<i64>) {
        self.entries.extend(time.map(|time| (entry_name(CLOSE_TIME, store), time)));
    }

    pub(crate) fn has_state(&self, store: &str) -> bool {
        self.entries.contains_key(&entry_name(HAS_STATE, store))
    }

    pub(crate) fn set_has_state(&mut self, topology: &Topology, store: &str) {
        self.entries.extend(definition(topology, store).map(|hash| (entry_name(HAS_STATE, store), hash)));
    }

    /// Returns whether the store's state was built under another definition.
    pub(crate) fn has_other_definition(&self, topology: &Topology, store: &str) -> bool {
        let committed = self.entries.get(&entry_name(HAS_STATE, store));
        committed.is_some_and(|committed| Some(*committed) != definition(topology, store))
    }

    pub(crate) fn set_repartition_topic(&mut self, topic: &str, id: TopicId) {
        self.entries.insert(entry_name(REPARTITION_ID, topic), hash(&id.to_string()).into());
    }

    /// Returns whether the committed records were written to an earlier topic of this name.
    pub(crate) fn has_other_repartition_topic(&self, topic: &str, id: TopicId) -> bool {
        let committed = self.entries.get(&entry_name(REPARTITION_ID, topic));
        committed.is_some_and(|committed| *committed != i64::from(hash(&id.to_string())))
    }

    /// Returns the partition count of an input's topic when the group first committed this input.
    pub(crate) fn first_partition_count(input: &TopicPartition, committed: &Committed) -> Option<i32> {
        let count = *Self::decode(&committed.get(input)?.metadata).entries.get(PARTITIONS)?;
        count.try_into().ok()
    }

    pub(crate) fn set_first_partition_count(&mut self, count: i32) {
        self.entries.insert(PARTITIONS.into(), count.into());
    }

    /// Encodes the metadata. A task with too many stores omits the entries that only detect changes.
    pub(crate) fn encode(&self) -> String {
        let all = self.encode_entries(|_| true);
        if all.len() <= LENGTH_MAX {
            all
        } else {
            self.encode_entries(|name| {
                ![HAS_STATE, CLOSE_TIME, REPARTITION_ID].iter().any(|kind| name.starts_with(kind))
            })
        }
    }

    fn encode_entries(&self, is_wanted: impl Fn(&str) -> bool) -> String {
        let entries: Vec<_> = self.entries.iter().filter(|(name, _)| is_wanted(name)).collect();
        let mut bytes = vec![VERSION];
        bytes.put_i64(self.partition_time);
        if !entries.is_empty() {
            bytes.put_u32(entries.len() as u32);
        }
        for (name, value) in entries {
            bytes.put_u32(name.len() as u32);
            bytes.put_slice(name.as_bytes());
            bytes.put_i64(*value);
        }
        BASE64_STANDARD.encode(bytes)
    }

    /// Decodes the metadata. Returns the default if another tool has committed the offset.
    pub(crate) fn decode(text: &str) -> Self {
        let bytes = BASE64_STANDARD.decode(text).unwrap_or_default();
        decode(&bytes).unwrap_or_default()
    }
}

fn decode(mut bytes: &[u8]) -> Option<CommitMetadata> {
    let version = bytes.try_get_u8().ok().filter(|version| (1..=VERSION).contains(version))?;
    let mut metadata = CommitMetadata { partition_time: bytes.try_get_i64().ok()?, entries: BTreeMap::new() };
    if version == VERSION && !bytes.is_empty() {
        for _ in 0..bytes.try_get_u32().ok()? {
            let length = bytes.try_get_u32().ok()? as usize;
            let (name, rest) = bytes.split_at_checked(length)?;
            bytes = rest;
            metadata.entries.insert(std::str::from_utf8(name).ok()?.into(), bytes.try_get_i64().ok()?);
        }
    }
    Some(metadata)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_have_kafkas_form() {
        let none = CommitMetadata { partition_time: 1000, entries: BTreeMap::new() };
        assert_eq!(none.encode(), "AgAAAAAAAAPo");
        assert_eq!(CommitMetadata::decode("AgAAAAAAAAPo"), none);
        let mut times = CommitMetadata { partition_time: 7, entries: [("store".into(), 5)].into() };
        times.set_stream_time("store", 9);
        let decoded = CommitMetadata::decode(&times.encode());
        assert_eq!(decoded, times);
        assert_eq!(
            (decoded.stream_time("store"), decoded.close_times()),
            (Some(9), [("store".into(), 5)].into())
        );
        for broken in ["", "?", "Ag==", "AgAAAAAAAAPoAAAA"] {
            assert_eq!(CommitMetadata::decode(broken), CommitMetadata::default(), "{broken}");
        }
    }
}

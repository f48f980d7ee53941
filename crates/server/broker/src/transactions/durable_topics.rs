//! Finds the batches of internal topics that a transaction on a durable topic depends on. A *durable* topic has
//! `flush.messages=1`, and any other topic is *ordinary*.
//!
//! Such a transaction's records and markers are synced like any others of the topic. The transaction stays atomic
//! through a power loss only if its coordinator's records and its offsets are synced too, by the leader and by each
//! follower.
//!
//! A durable partition may join a transaction after its offsets, so offsets are synced unless the producer is known to
//! write only ordinary topics. For such a producer, offsets that outlive its output would make it skip input. The
//! producer's transaction coordinator tells the group's coordinator, which tells its followers with
//! [`UNSYNCED_HEADER`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::ids::{PartitionIndex, ProducerId};
use base::sync::{Mutex, RwLock};
use bytes::Bytes;
use groups::OFFSETS_TOPIC;
use metadata::delta::Delta;
use metadata::image::{Image, ResourceType};
use transactions::{Record, State, TRANSACTIONS_TOPIC};
use wire::batch::{Batch, Batches};
use wire::compress::Decompressors;
use wire::record::Records;

/// A batch of the coordinator that is larger than this when decompressed is synced unread.
const BATCH_LIMIT: usize = 16 << 20;
const PRODUCERS_MAX: usize = 100_000;
/// Marks the records of `__consumer_offsets` whose transaction needs no sync. Other versions, and Apache Kafka, ignore it.
pub(crate) const UNSYNCED_HEADER: &str = "ottla.unsynced";

/// The topics that set `flush.messages=1` themselves. As a broker's default, that setting needs no tracking, because
/// it then applies to the internal topics too.
#[derive(Debug, Default)]
pub(crate) struct DurableTopics {
    names: RwLock<BTreeSet<Arc<str>>>,
    /// The producers whose coordinator's log has a replica here.
    producers: Mutex<BTreeMap<ProducerId, Writes>>,
    /// The producers whose latest offsets in a partition of `__consumer_offsets` need no sync.
    unsynced_offsets: Mutex<BTreeSet<(PartitionIndex, ProducerId)>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Writes {
    /// The producer has committed a transaction, and none of its transactions has had a durable partition.
    OrdinaryTopics,
    DurableTopics,
}

impl DurableTopics {
    /// Returns whether a transaction writes to this topic besides its own partitions.
    pub(crate) fn are_relevant_to(topic: &str) -> bool {
        [TRANSACTIONS_TOPIC, OFFSETS_TOPIC].contains(&topic)
    }

    pub(crate) fn on_metadata_update(&self, image: &Image, delta: &Delta) {
        let mut names = self.names.write();
        for name in delta.topics_deleted.values() {
            names.remove(&**name);
        }

        let created = delta.topics_created.iter().filter_map(|id| image.topic_by_id(*id));
        let configured = delta.configs_changed.iter().filter(|resource| resource.kind == ResourceType::Topic);
        for topic in created.chain(configured.filter_map(|resource| image.topic_by_name(&resource.name))) {
            let config = image.topic_config(&topic.name);
            let flush_messages =
                config.get("flush.messages").and_then(|value| value.trim().parse::<i64>().ok());
            if flush_messages.is_some_and(|count| count <= 1) {
                names.insert(topic.name.clone());
            } else {
                names.remove(&topic.name);
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.names.read().is_empty()
    }

    /// Returns whether any of these batches of an internal topic must be synced.
    pub(crate) fn require_sync(&self, topic: &str, index: PartitionIndex, batches: &Bytes) -> bool {
        if self.is_empty() {
            return false;
        }

        let mut must_sync = false;
        let mut position = 0;
        for batch in Batches::new(batches).map_while(Result::ok) {
            let start = position;
            position += batch.size();
            let bytes = batches.slice(start..position);
            must_sync |= match topic {
                TRANSACTIONS_TOPIC => self.note_transactions(&bytes),
                _ => {
                    batch.attributes().is_transactional() && self.offsets_require_sync(index, &batch, &bytes)
                }
            };
        }
        must_sync
    }

    /// Returns whether the coordinator's log shows that this producer writes no durable topic.
    pub(crate) fn is_ordinary(&self, producer: ProducerId) -> bool {
        self.producers.lock().get(&producer) == Some(&Writes::OrdinaryTopics)
    }

    pub(crate) fn note_offsets(&self, index: PartitionIndex, producer: ProducerId, are_unsynced: bool) {
        let mut unsynced = self.unsynced_offsets.lock();
        if unsynced.len() >= PRODUCERS_MAX {
            unsynced.clear();
        }
        if are_unsynced {
            unsynced.insert((index, producer));
        } else {
            unsynced.remove(&(index, producer));
        }
    }

    pub(crate) fn are_offsets_unsynced(&self, index: PartitionIndex, producer: ProducerId) -> bool {
        self.unsynced_offsets.lock().contains(&(index, producer))
    }

    /// Returns whether a transactional batch of `__consumer_offsets` must be synced. A marker is treated like the
    /// offsets that it ends.
    fn offsets_require_sync(&self, index: PartitionIndex, batch: &Batch<'_>, bytes: &Bytes) -> bool {
        let producer = batch.producer_id();
        if batch.attributes().is_control() {
            return !self.are_offsets_unsynced(index, producer) && !self.is_ordinary(producer);
        }

        let records = Records::new(bytes, &mut Decompressors::default(), BATCH_LIMIT);
        let first = records.ok().and_then(|mut records| records.next()?.ok());
        let are_unsynced = first.is_some_and(|record| record.headers.last(UNSYNCED_HEADER).is_some());
        self.note_offsets(index, producer, are_unsynced);
        !are_unsynced
    }

    /// Notes which producers in this batch of the transaction coordinator write durable topics. Returns whether a
    /// transaction in the batch has a durable partition, and also true, to be safe, if the batch cannot be read.
    fn note_transactions(&self, batch: &Bytes) -> bool {
        let Ok(records) = Records::new(batch, &mut Decompressors::default(), BATCH_LIMIT) else {
            return true;
        };

        let names = self.names.read();
        let mut producers = self.producers.lock();

        // Forgetting producers is safe, because the offsets of an unknown producer are synced.
        if producers.len() >= PRODUCERS_MAX {
            producers.clear();
        }

        let mut has_durable = false;
        for record in records.map_while(Result::ok) {
            let Some(Ok(Some(Record { value: Some(value), .. }))) =
                record.key.map(|key| Record::decode(key, record.value))
            else {
                continue;
            };
            let producer = ProducerId(value.producer_id);
            if value
                .transaction_partitions
                .iter()
                .flatten()
                .any(|partition| names.contains(&*partition.topic))
            {
                producers.insert(producer, Writes::DurableTopics);
                has_durable = true;
            } else if value.transaction_status == State::PrepareCommit as i8 {
                // A transaction that is being committed can get no more partitions, so it has only ordinary ones.
                producers.entry(producer).or_insert(Writes::OrdinaryTopics);
            }
        }
        has_durable
    }
}

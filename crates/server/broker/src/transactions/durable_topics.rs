//! Finds the batches of internal topics that a transaction on a durable topic depends on.
//!
//! Such a transaction's records and markers are synced like any others of the topic. It stays atomic through a power loss
//! only if its coordinator's records and its offsets are synced too, by the leader and by each follower.
//!
//! A durable partition may join a transaction after its offsets, so those are synced unless the producer is known to write only
//! ordinary topics. For such a producer, offsets that outlive its output would make it skip input.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::ids::ProducerId;
use base::sync::{Mutex, RwLock};
use bytes::Bytes;
use groups::OFFSETS_TOPIC;
use metadata::delta::Delta;
use metadata::image::{Image, ResourceType};
use transactions::{Record, State, TRANSACTIONS_TOPIC};
use wire::batch::Batches;
use wire::compress::Decompressors;
use wire::record::Records;

/// A batch of the coordinator that is larger than this when decompressed is synced unread.
const BATCH_LIMIT: usize = 16 << 20;
const PRODUCERS_MAX: usize = 100_000;

/// The topics that set `flush.messages=1`. As a broker's default, that applies to the internal topics by itself.
#[derive(Debug, Default)]
pub(crate) struct DurableTopics {
    names: RwLock<BTreeSet<Arc<str>>>,
    /// The producers whose coordinator's log has a replica here.
    producers: Mutex<BTreeMap<ProducerId, Writes>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Writes {
    /// It has committed a transaction, and none has had a durable partition.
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
    pub(crate) fn require_sync(&self, topic: &str, batches: &Bytes) -> bool {
        if self.is_empty() {
            return false;
        }
        let mut must_sync = false;
        let mut position = 0;
        for batch in Batches::new(batches).map_while(Result::ok) {
            let start = position;
            position += batch.size();
            must_sync |= match topic {
                TRANSACTIONS_TOPIC => self.note_transactions(&batches.slice(start..position)),
                _ => batch.attributes().is_transactional() && !self.is_ordinary(batch.producer_id()),
            };
        }
        must_sync
    }

    fn is_ordinary(&self, producer: ProducerId) -> bool {
        self.producers.lock().get(&producer) == Some(&Writes::OrdinaryTopics)
    }

    /// Returns whether a transaction in this batch of the coordinator has a durable partition.
    fn note_transactions(&self, batch: &Bytes) -> bool {
        let Ok(records) = Records::new(batch, &mut Decompressors::default(), BATCH_LIMIT) else {
            return true;
        };
        let names = self.names.read();
        let mut producers = self.producers.lock();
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
            if value.transaction_partitions.iter().flatten().any(|one| names.contains(&*one.topic)) {
                producers.insert(producer, Writes::DurableTopics);
                has_durable = true;
            } else if value.transaction_status == State::PrepareCommit as i8 {
                producers.entry(producer).or_insert(Writes::OrdinaryTopics);
            }
        }
        has_durable
    }
}

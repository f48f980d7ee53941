//! Finds the batches of internal topics that a transaction on a durable topic depends on.
//!
//! Such a transaction's records and markers are synced like any others of the topic. It stays atomic through a power loss
//! only if its coordinator's records and its offsets are synced too, by the leader and by each follower.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::sync::RwLock;
use bytes::Bytes;
use groups::OFFSETS_TOPIC;
use metadata::delta::Delta;
use metadata::image::{Image, ResourceType};
use transactions::{Record, TRANSACTIONS_TOPIC};
use wire::batch::Batches;
use wire::compress::Decompressors;
use wire::record::Records;

/// A batch of the coordinator that is larger than this when decompressed is synced unread.
const BATCH_LIMIT: usize = 16 << 20;

/// The topics that set `flush.messages=1`. As a broker's default, that applies to the internal topics by itself.
#[derive(Debug, Default)]
pub(crate) struct DurableTopics(RwLock<BTreeSet<Arc<str>>>);

impl DurableTopics {
    /// Returns whether a transaction writes to this topic besides its own partitions.
    pub(crate) fn are_relevant_to(topic: &str) -> bool {
        [TRANSACTIONS_TOPIC, OFFSETS_TOPIC].contains(&topic)
    }

    pub(crate) fn on_metadata_update(&self, image: &Image, delta: &Delta) {
        let mut names = self.0.write();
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
        self.0.read().is_empty()
    }

    /// Returns whether any of these batches of an internal topic must be synced.
    pub(crate) fn require_sync(&self, topic: &str, batches: &Bytes) -> bool {
        if self.is_empty() {
            return false;
        }
        let mut position = 0;
        Batches::new(batches).map_while(Result::ok).any(|batch| {
            let start = position;
            position += batch.size();
            match topic {
                TRANSACTIONS_TOPIC => self.is_any_named_in(&batches.slice(start..position)),
                // A durable partition may join the transaction after its offsets.
                _ => batch.attributes().is_transactional(),
            }
        })
    }

    fn is_any_named_in(&self, batch: &Bytes) -> bool {
        let Ok(records) = Records::new(batch, &mut Decompressors::default(), BATCH_LIMIT) else {
            return true;
        };
        let names = self.0.read();
        let values = records
            .map_while(Result::ok)
            .filter_map(|record| Record::decode(record.key?, record.value).ok()??.value);
        values
            .flat_map(|value| value.transaction_partitions.into_iter().flatten())
            .any(|one| names.contains(&*one.topic))
    }
}

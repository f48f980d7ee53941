//! Detects that a topic was deleted and created again, by its topic ID (KIP-516). No I/O.
//!
//! Invariant: once the cached metadata shows a different ID for a topic, the consumer discards the positions
//! and buffered records that it had under the old ID, because they belong to another log (tests in
//! `tests/it/recreated_topic.rs`). A partition that was awaiting its committed offset or the log start offset
//! repeats that lookup. Any other restarts as `auto.offset.reset` specifies, except that `latest` acts as
//! `earliest`. A lagging broker can report the previous ID again, which restores that ID's positions.
//!
//! While the cached metadata is stale, Fetch and OffsetCommit carry the old ID, which a broker that knows of
//! the deletion rejects. Their older versions carry only the name, and are used if the broker lacks the newer
//! ones or any topic in the request has no known ID. The consumer then checks the ID in refreshed metadata,
//! which can lag behind a re-creation. TxnOffsetCommit carries no ID: `TransactionalProducer::process` makes
//! that check, but `Transaction::send_offsets` does not.
//!
//! A topic that is new to the consumer has no ID until the next metadata update or successful fetch, because
//! the cached metadata may describe a topic that has since been deleted. A rebalance keeps the known IDs.
//! `Consumer::assign` and `Consumer::unsubscribe` forget those of the topics that they leave unassigned.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::{Offset, TopicId};

use super::{Position, SubscriptionState, TopicPartitionState};
use crate::admin::OffsetSpec;
use crate::cluster::Metadata;
use crate::consumer::AutoOffsetReset;
use crate::error::Error;
use crate::record::TopicPartition;

/// The ID of the topic that a consumer's positions belong to.
pub(super) struct TopicIdentity {
    pub(super) id: TopicId,
    /// The previous ID and its positions, if the topic was re-created. A lagging broker can report a deleted
    /// topic's ID, so a change may be reverted.
    previous: Option<(TopicId, HashMap<TopicPartition, Offset>)>,
}

impl SubscriptionState {
    /// Resets the partitions of every topic whose ID has changed. Returns whether any ID has changed.
    pub(in crate::consumer) fn on_metadata(&mut self, metadata: &Metadata, reset: AutoOffsetReset) -> bool {
        if self.metadata_version == metadata.version {
            return false;
        }
        self.metadata_version = metadata.version;

        let assigned = self.partitions.keys().map(|partition| &partition.topic);
        let names: BTreeSet<_> =
            assigned.chain(&self.subscribed).chain(self.topics.keys()).cloned().collect();
        self.partition_counts.update(&names, metadata);

        let mut has_changed = false;
        for name in names {
            let id = metadata.topic_id(&name);
            if !self.adopt_topic_id(&name, id) {
                self.on_recreated(&name, id, reset);
                has_changed = true;
            }
        }
        has_changed
    }

    /// Records a topic's ID if none is known. Returns false if a different ID is known.
    pub(in crate::consumer) fn adopt_topic_id(&mut self, topic: &Arc<str>, id: TopicId) -> bool {
        id == TopicId::ZERO
            || self.topics.entry(topic.clone()).or_insert(TopicIdentity { id, previous: None }).id == id
    }

    /// Returns the ID that the topic's positions belong to, if it is known.
    pub(in crate::consumer) fn topic_id(&self, topic: &str) -> Option<TopicId> {
        self.topics.get(topic).map(|topic| topic.id)
    }

    /// Forgets the IDs of topics without an assigned partition. A rebalance must not do this: a group revokes the
    /// partitions of a deleted topic before it assigns those of the new topic, and the changed ID would go unnoticed.
    pub(in crate::consumer) fn forget_unassigned_topics(&mut self) {
        let assigned: BTreeSet<_> = self.partitions.keys().map(|partition| &partition.topic).collect();
        self.topics.retain(|name, _| assigned.contains(name));
    }

    /// Returns where a partition without a committed offset starts. All records of a topic that was
    /// re-created while the consumer ran are new to it, as are those of an added partition, so `latest` does
    /// not skip them.
    pub(in crate::consumer) fn initial_position(
        &self,
        partition: &TopicPartition,
        reset: AutoOffsetReset,
    ) -> Position {
        match reset {
            AutoOffsetReset::Latest
                if self.was_recreated(&partition.topic) || self.partition_counts.was_added(partition) =>
            {
                Position::Unresolved(OffsetSpec::Earliest)
            }
            _ => reset.spec().map_or(Position::Missing, Position::Unresolved),
        }
    }

    /// Returns whether an offset from the application must stem from a deleted topic: the topic was
    /// re-created, and the consumer has not reached this offset in the new one.
    pub(in crate::consumer) fn is_stale_offset(&self, partition: &TopicPartition, offset: Offset) -> bool {
        self.was_recreated(&partition.topic)
            && offset > self.partitions.get(partition).map_or(Offset::NONE, TopicPartitionState::offset)
    }

    fn was_recreated(&self, topic: &str) -> bool {
        self.topics.get(topic).is_some_and(|topic| topic.previous.is_some())
    }

    /// Switches a topic to a new ID. Its positions are saved under the old ID, and are then reset, or restored if the
    /// new ID is the previous one.
    fn on_recreated(&mut self, topic: &Arc<str>, id: TopicId, reset: AutoOffsetReset) {
        let of_topic = self.partitions.iter().filter(|(partition, _)| partition.topic == *topic);
        let positions = of_topic.map(|(partition, assigned)| (partition.clone(), assigned.offset()));
        let positions = positions.filter(|(_, offset)| *offset != Offset::NONE).collect();

        let identity = self.topics.get_mut(topic).expect("only a known ID can change");
        let old_id = std::mem::replace(&mut identity.id, id);
        let previous = identity.previous.replace((old_id, positions));
        let restored = match previous {
            Some((previous_id, positions)) if previous_id == id => positions,
            _ => HashMap::new(),
        };
        tracing::warn!(%topic, %old_id, new_id = %id, "the topic was re-created: resetting its positions");

        // All partitions of a re-created topic have the same initial position, so partition 0 stands for them all.
        let start = self.initial_position(&TopicPartition::new(topic.clone(), 0), reset);
        for (partition, assigned) in self.partitions.iter_mut().filter(|(key, _)| key.topic == *topic) {
            // A new version makes the fetcher ignore the responses to requests that were sent for the old topic.
            self.last_version += 1;
            let (position, is_reset) = match (restored.get(partition), assigned.position) {
                (Some(offset), _) => (Position::At(*offset), false),
                (None, kept @ (Position::Committed | Position::Unresolved(OffsetSpec::Earliest))) => {
                    (kept, false)
                }
                (None, _) => (start, true),
            };

            assigned.move_to(position, self.last_version);
            assigned.clear_preferred_replica();
            assigned.high_watermark = Offset::NONE;
            assigned.last_stable_offset = Offset::NONE;

            if is_reset && position == Position::Missing {
                let text = format!(
                    "Topic {topic} was deleted and created again, so the position of partition {partition} \
                     is invalid, and auto.offset.reset is none"
                );
                assigned.error = Some(Error::refused(ErrorCode::OFFSET_OUT_OF_RANGE, Some(text)));
            }
        }
    }
}

//! The subscription state: each assigned partition's position, prefetched records and error. No I/O.
//!
//! ```text
//!            position            fetch_offset
//!                │ buffered records   │ next fetch
//! ──────────────▼────────────────────▼──────────► offsets
//! ```
//! Invariant: after a seek, `poll` returns that partition's records only from Fetch requests sent after the
//! seek. A seek discards the partition's buffered records and raises its `version` (test
//! `a_seek_drops_what_was_fetched_ahead`; `seek` asserts only the version). The fetcher ignores the partition
//! in the response to a Fetch that was sent under an older version, which that test does not cover.

mod added_partitions;
mod records_before_errors;
mod recreated_topics;

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use base::ids::{LeaderEpoch, NodeId, Offset, TopicId};
use tokio::time::Instant;
use wire::compress::Decompressors;

use super::completed_fetch::{CompletedFetch, FetchEnd};
use super::fetch_session::PartitionFetchData;
use crate::admin::OffsetSpec;
use crate::cluster::Metadata;
use crate::error::{Error, Result};
use crate::record::{ConsumerRecord, TopicPartition};
use recreated_topics::TopicIdentity;

/// A partition's position, or how it is to be determined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Position {
    /// The offset of the next record to return.
    At(Offset),
    /// Awaiting the group's committed offset.
    Committed,
    /// Awaiting a ListOffsets lookup.
    Unresolved(OffsetSpec),
    /// There is no position, and `auto.offset.reset` is `none`.
    Missing,
}

/// The state of one assigned partition.
pub(super) struct TopicPartitionState {
    pub(super) position: Position,
    /// Changes with every seek or new assignment, so that responses to earlier requests can be recognized.
    pub(super) version: u64,
    /// The offset of the next Fetch request, which lies after the buffered records.
    pub(super) fetch_offset: Offset,
    /// The leader epoch of the last buffered batch, by which the broker detects a truncated log.
    pub(super) last_fetched_epoch: LeaderEpoch,
    pub(super) paused: bool,
    pub(super) high_watermark: Offset,
    pub(super) last_stable_offset: Offset,
    /// Leader epoch of the last batch consumed, or of the committed offset that the position started from.
    pub(super) position_epoch: LeaderEpoch,
    /// ID of the topic that the last records returned came from.
    pub(super) returned_topic_id: Option<TopicId>,
    /// Whether an OffsetFetch or ListOffsets request for the position is in flight.
    pub(super) resolving: bool,
    /// End of the retry backoff, before which the partition is not requested.
    pub(super) not_before: Option<Instant>,
    /// The preferred read replica that the leader named, and when it expires (KIP-392).
    preferred_replica: Option<(NodeId, Instant)>,
    /// A non-retriable error. The partition is not fetched until a seek clears it.
    pub(super) error: Option<Error>,
    /// The prefetched records, each chunk with its size in bytes.
    completed_fetches: VecDeque<(CompletedFetch, usize)>,
    /// The total size of `completed_fetches`, in bytes.
    buffered: usize,
}

impl TopicPartitionState {
    fn new(position: Position, version: u64) -> Self {
        let mut new = Self {
            position,
            version,
            fetch_offset: Offset::NONE,
            last_fetched_epoch: LeaderEpoch::NONE,
            paused: false,
            high_watermark: Offset::NONE,
            last_stable_offset: Offset::NONE,
            position_epoch: LeaderEpoch::NONE,
            returned_topic_id: None,
            resolving: false,
            not_before: None,
            preferred_replica: None,
            error: None,
            completed_fetches: VecDeque::new(),
            buffered: 0,
        };
        new.move_to(position, version);
        new
    }

    /// Sets the position, and discards prefetched records and any error.
    pub(super) fn move_to(&mut self, position: Position, version: u64) {
        self.position = position;
        self.version = version;
        self.fetch_offset = self.offset();
        self.last_fetched_epoch = LeaderEpoch::NONE;
        self.position_epoch = LeaderEpoch::NONE;
        self.resolving = false;
        self.not_before = None;
        self.error = None;
        self.completed_fetches.clear();
        self.buffered = 0;
    }

    /// Returns the offset of the next record, or `Offset::NONE` if the position is unresolved.
    pub(super) fn offset(&self) -> Offset {
        if let Position::At(offset) = self.position { offset } else { Offset::NONE }
    }

    /// Fetches from the given replica instead of the leader until `until`.
    pub(super) fn set_preferred_replica(&mut self, preferred_replica: NodeId, until: Instant) {
        self.preferred_replica = Some((preferred_replica, until));
    }

    /// Reverts to fetching from the leader. Returns whether a preferred read replica was set.
    pub(super) fn clear_preferred_replica(&mut self) -> bool {
        self.preferred_replica.take().is_some()
    }

    /// Returns the broker to fetch from: the preferred read replica if it is unexpired and known, or else the
    /// leader.
    fn source(&mut self, leader: NodeId, now: Instant, metadata: &Metadata) -> NodeId {
        self.preferred_replica.take_if(|(node, until)| *until <= now || !metadata.brokers.contains_key(node));
        self.preferred_replica.map_or(leader, |(node, _)| node)
    }

    /// Buffers fetched batches and advances the fetch offset past them.
    pub(super) fn push(&mut self, chunk: CompletedFetch, end: FetchEnd) {
        self.completed_fetches.push_back((chunk, end.length));
        self.buffered += end.length;
        self.fetch_offset = end.next_offset;
        self.last_fetched_epoch = end.leader_epoch;
    }

    /// Fails the partition at its position, because the data there cannot be decoded. Only a seek moves past that
    /// data.
    fn stop(&mut self, error: Error) {
        self.completed_fetches.clear();
        self.buffered = 0;
        self.fetch_offset = self.offset();
        self.error = Some(error);
    }

    /// Returns whether the position lies within a batch that is already decompressed.
    fn is_inside_batch(&mut self) -> bool {
        let offset = self.offset();
        self.completed_fetches.front_mut().is_some_and(|(chunk, _)| chunk.is_inside_batch(offset))
    }

    /// Appends the next buffered record to `records`, and returns whether there was one. The record is not returned by
    /// value, because that would copy it several times. `limit`, if given, replaces the largest size in bytes that a
    /// batch may decompress to.
    fn push_next(
        &mut self,
        records: &mut Vec<ConsumerRecord>,
        partition: &TopicPartition,
        decompressors: &mut Decompressors,
        limit: Option<usize>,
    ) -> Result<bool> {
        let Position::At(mut offset) = self.position else { return Ok(false) };
        while let Some((chunk, length)) = self.completed_fetches.front_mut() {
            chunk.limit = limit.unwrap_or(chunk.limit);
            let read = chunk.next(&mut offset, decompressors);
            self.position = Position::At(offset);

            match read? {
                Some(read) => {
                    self.position_epoch = read.leader_epoch;
                    records.push(read.into_record(partition));
                    return Ok(true);
                }
                None => {
                    self.buffered -= *length;
                    self.completed_fetches.pop_front();

                    // The buffer can end with transaction markers of a later epoch than the last record. The position
                    // takes their epoch, because with the earlier one the log would look truncated.
                    if self.completed_fetches.is_empty() {
                        self.position_epoch = self.last_fetched_epoch;
                    }
                }
            }
        }
        Ok(false)
    }
}

/// The state of all partitions assigned to a consumer.
#[derive(Default)]
pub(super) struct SubscriptionState {
    pub(super) partitions: BTreeMap<TopicPartition, TopicPartitionState>,
    /// The explicitly subscribed topics.
    pub(super) subscribed: BTreeSet<Arc<str>>,
    /// A non-retriable metadata error of a subscribed topic.
    subscription_error: Option<Error>,
    /// The ID under which each topic is being read.
    topics: HashMap<Arc<str>, TopicIdentity>,
    partition_counts: added_partitions::PartitionCounts,
    /// The version of the metadata that `topics` was last compared with.
    metadata_version: u64,
    /// The latest position version that was given to a partition.
    last_version: u64,
    /// The partition after which the next poll starts, for fairness.
    last: Option<TopicPartition>,
    decompressors: Decompressors,
    /// See [`Consumer::limit_decompression`](super::Consumer::limit_decompression).
    pub(super) decompression_limit: Option<usize>,
}

/// The requests that the fetcher should send now.
#[derive(Default)]
pub(super) struct FetchPlan {
    /// Partitions to fetch, by leader or preferred read replica.
    pub(super) fetches: BTreeMap<NodeId, BTreeMap<TopicPartition, PartitionFetchData>>,
    /// Brokers with a partition that is omitted because it is paused or its buffer is full.
    pub(super) omitted: Vec<NodeId>,
    /// Partitions that need a ListOffsets lookup, with their position versions.
    pub(super) unresolved: Vec<(TopicPartition, OffsetSpec, u64)>,
    /// Partitions that need their committed offset, with their position versions.
    pub(super) committed: Vec<(TopicPartition, u64)>,
    /// Whether a partition or subscribed topic has a new error to report.
    pub(super) has_new_error: bool,
    /// Whether a leader or a subscribed topic is missing from the metadata, or a topic ID is unconfirmed.
    pub(super) needs_metadata: bool,
    /// The earliest end of a retry backoff.
    pub(super) wake: Option<Instant>,
}

impl SubscriptionState {
    /// Replaces the assignment. Retained partitions keep their state, and new ones start at `position`.
    pub(super) fn assign(&mut self, partitions: Vec<TopicPartition>, position: Position) {
        let mut old = std::mem::take(&mut self.partitions);
        for partition in BTreeSet::from_iter(partitions) {
            self.last_version += 1;
            let kept = old.remove(&partition);
            let assigned = kept.unwrap_or_else(|| TopicPartitionState::new(position, self.last_version));
            self.partitions.insert(partition, assigned);
        }
    }

    /// Returns the state of an assigned partition, or an error if it is not assigned.
    pub(super) fn assigned(&mut self, partition: &TopicPartition) -> Result<&mut TopicPartitionState> {
        self.partitions
            .get_mut(partition)
            .ok_or_else(|| Error::Invalid(format!("No current assignment for partition {partition}")))
    }

    /// Reverts every partition whose preferred read replica is `node` to its leader.
    pub(super) fn clear_preferred_replica_on(&mut self, node: NodeId) {
        for assigned in self.partitions.values_mut() {
            assigned.preferred_replica.take_if(|(preferred_replica, _)| *preferred_replica == node);
        }
    }

    /// Sets a partition's position under a new version.
    pub(super) fn seek(&mut self, partition: &TopicPartition, position: Position) -> Result<()> {
        self.last_version += 1;
        let version = self.last_version;
        let assigned = self.assigned(partition)?;
        assert!(version > assigned.version, "a seek invalidates the fetches in flight");
        assigned.move_to(position, version);
        Ok(())
    }

    /// Returns the fetches and lookups to start at `now`. `prefetch_bytes` is the buffer limit per partition.
    pub(super) fn plan(&mut self, now: Instant, metadata: &Metadata, prefetch_bytes: i32) -> FetchPlan {
        let error = self.subscribed.iter().find_map(|topic| fatal_topic_error(metadata, topic));
        let mut plan = FetchPlan {
            // A subscribed topic that is not in the cache has not been requested yet.
            needs_metadata: self.subscribed.iter().any(|topic| !metadata.topics.contains_key(topic)),
            has_new_error: error.is_some() && self.subscription_error.is_none(),
            ..FetchPlan::default()
        };
        self.subscription_error = error;

        for (partition, assigned) in &mut self.partitions {
            // A partition in backoff, with an error, or without a leader is not requested.
            if let Some(at) = assigned.not_before.filter(|at| *at > now) {
                plan.wake = Some(plan.wake.map_or(at, |wake| wake.min(at)));
                continue;
            }
            if assigned.error.is_some() {
                continue;
            }
            if let Some(error) = fatal_topic_error(metadata, &partition.topic) {
                assigned.error = Some(error);
                plan.has_new_error = true;
                continue;
            }

            let leader = metadata.leader(partition);
            plan.needs_metadata |= leader.is_none();
            let Some(leader) = leader else { continue };

            // A topic that the consumer has no ID for is fetched under the ID in the cached metadata. The cache may
            // describe a deleted topic, so a refresh must confirm that ID.
            let known_id = self.topics.get(&partition.topic).map(|topic| topic.id);
            let topic_id = known_id.unwrap_or_else(|| metadata.topic_id(&partition.topic));
            plan.needs_metadata |= known_id.is_none() && topic_id != TopicId::ZERO;

            // `Missing` means that there is no position and `auto.offset.reset` is `none`. `resolving` is set while a
            // lookup of the position is in flight. `source` is the preferred read replica, or else the leader.
            match assigned.position {
                Position::Missing => {}
                Position::Unresolved(spec) if !assigned.resolving => {
                    assigned.resolving = true;
                    plan.unresolved.push((partition.clone(), spec, assigned.version));
                }
                Position::Committed if !assigned.resolving => {
                    assigned.resolving = true;
                    plan.committed.push((partition.clone(), assigned.version));
                }
                Position::Unresolved(_) | Position::Committed => {}

                // `omitted` lists the brokers from which a partition is left out for now. The fetcher keeps their
                // Fetch requests short, so that the partition can soon join one.
                Position::At(_) if assigned.paused || assigned.buffered >= prefetch_bytes as usize => {
                    plan.omitted.push(assigned.source(leader, now, metadata));
                }
                Position::At(_) => {
                    let row = metadata.partition(partition);
                    let wanted = PartitionFetchData {
                        topic_id,
                        offset: assigned.fetch_offset,
                        leader_epoch: row.map_or(LeaderEpoch::NONE, |row| row.leader_epoch),
                        last_fetched_epoch: assigned.last_fetched_epoch,
                        max_bytes: prefetch_bytes,
                    };
                    let source = assigned.source(leader, now, metadata);
                    plan.fetches.entry(source).or_default().insert(partition.clone(), wanted);
                }
            }
        }
        plan
    }
}

/// Returns the topic's metadata error if it is not retriable.
fn fatal_topic_error(metadata: &Metadata, topic: &Arc<str>) -> Option<Error> {
    let code = metadata.topics.get(topic)?.error;
    (!code.is_none() && !code.retriable()).then(|| Error::refused_topic(code, topic))
}

pub(super) fn no_position(partition: &TopicPartition) -> Error {
    Error::Invalid(format!("Undefined offset with no reset policy for partitions: [{partition}]"))
}

#[cfg(test)]
mod tests;

//! The record accumulator: one queue of batches per partition. This module does no I/O; time and metadata are
//! arguments.
//!
//! ```text
//!            append ──► [ …, closed, closed, open ]        new batches enter at the back
//! drain ◄── [ retried, retried, closed, … ]                retries are reinserted in batch ID order
//! ```
//! Invariants, each within one partition:
//! - The queue is sorted by batch ID, which follows append order (debug assertion in
//!   `PartitionQueue::reenqueue`).
//! - A batch is retried only when no earlier batch is queued or in flight (test `retries_keep_the_order`). A
//!   later batch may already have been sent, and without idempotence the broker may append that one first.
//! - With idempotence, sequence numbers are assigned in batch ID order (asserted in
//!   `SequenceTracker::assign_sequence`).

mod idempotence;
mod partition_queue;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use base::error_code::ErrorCode;
use base::ids::{NodeId, PartitionIndex, ProducerEpoch};
use fastrand::Rng;
use tokio::time::Instant;
use wire::compress::Compression;

use super::batch::{BatchId, Callback, ProducerBatch, ProducerIdAndEpoch};
use super::lost_records::LostRecords;
use super::partitioner::{Candidate, StickyPartitioner, partition_of_key};
use super::send_future::{BatchResult, Delivery};
use crate::cluster::{Metadata, Topic};
use crate::error::{Error, Result};
use crate::record::{Record, TopicPartition};
use partition_queue::PartitionQueue;

/// The producer settings that govern batching, expiry and sequence numbers.
#[derive(Clone, Debug)]
pub(crate) struct AccumulatorSettings {
    pub(crate) batch_size: usize,
    pub(crate) linger: Duration,
    pub(crate) compression: Compression,
    pub(crate) delivery_timeout: Duration,
    pub(crate) max_request_size: usize,
    pub(crate) idempotent: bool,
    /// Whether batches are transactional. If so, only the transaction coordinator bumps the epoch.
    pub(crate) transactional: bool,
    /// Whether a partition has at most one batch in flight, which keeps its order across a leader change.
    pub(crate) one_batch_in_flight: bool,
    /// Where unhandled failures go. `None` for a transactional producer, whose commit reports them.
    pub(crate) lost_records: Option<Arc<LostRecords>>,
}

/// The batch queues of all partitions that a producer writes to.
#[derive(Debug)]
pub(crate) struct RecordAccumulator {
    settings: AccumulatorSettings,
    topics: HashMap<Arc<str>, TopicQueues>,
    queues: Vec<PartitionQueue>,
    /// Queue index at which a drain starts. It rotates so that no partition starves.
    drain_index: usize,
    /// Producer ID and epoch for partitions that have not been assigned one yet.
    producer: Option<ProducerIdAndEpoch>,
    /// Results of the batches that are queued or in flight, in creation order.
    incomplete: BTreeMap<BatchId, Arc<BatchResult>>,
    /// The serial number of the newest batch.
    serial: u64,
    rng: Rng,
    /// The number of flushes in progress. While it is positive, batches do not linger.
    flushing: usize,
    /// The error that appends fail with, once the producer is closed or has failed.
    closed: Option<Error>,
}

/// A topic's sticky partitioner and the locations of its queues.
#[derive(Debug)]
struct TopicQueues {
    sticky: StickyPartitioner,
    /// Indexes into `RecordAccumulator::queues`, by partition.
    indexes: Vec<usize>,
}

/// The result of `RecordAccumulator::append`.
pub(crate) struct AppendResult {
    pub(crate) delivery: Delivery,
    /// Whether to wake the sender, because a batch was created or became full.
    pub(crate) wake: bool,
}

/// Whether a leader can accept another Produce request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NodeReadiness {
    /// A request can be sent now.
    Ready,
    /// The in-flight request limit is reached.
    Busy,
    /// There is no usable connection.
    NotConnected,
}

/// The work that one drain found for the sender.
#[derive(Debug, Default)]
pub(crate) struct DrainResult {
    /// Batches to send, as at most one Produce request per leader.
    pub(crate) requests: BTreeMap<NodeId, Vec<ProducerBatch>>,
    /// Batches that exceeded `delivery.timeout.ms`, or that follow a sequence gap in a transaction.
    pub(crate) expired: Vec<ProducerBatch>,
    /// Leaders to connect to.
    pub(crate) connect: Vec<NodeId>,
    /// Whether a ready batch has no known leader, so that metadata must be refreshed.
    pub(crate) unknown_leader: bool,
    /// Whether an InitProducerId request is needed.
    pub(crate) needs_producer_id: bool,
    /// The earliest linger, backoff or delivery deadline.
    pub(crate) wake: Option<Instant>,
}

impl DrainResult {
    fn wake_at(&mut self, at: Instant) {
        self.wake = Some(self.wake.map_or(at, |wake| wake.min(at)));
    }
}

impl RecordAccumulator {
    pub(crate) fn new(settings: AccumulatorSettings, rng: Rng) -> Self {
        Self {
            settings,
            topics: HashMap::new(),
            queues: Vec::new(),
            drain_index: 0,
            producer: None,
            incomplete: BTreeMap::new(),
            serial: 0,
            rng,
            flushing: 0,
            closed: None,
        }
    }

    /// Appends a record for which the caller has reserved `reserved` bytes of buffer memory. `now` starts the linger
    /// and delivery timeouts of a new batch, and `timestamp` is the record's. The result has the record's future, and
    /// says whether to wake the sender.
    pub(crate) fn append(
        &mut self,
        record: &Record,
        topic: &Topic,
        reserved: usize,
        (now, timestamp): (Instant, i64),
        callback: Option<Callback>,
    ) -> Result<AppendResult> {
        if let Some(error) = &self.closed {
            return Err(error.clone());
        }

        self.add_queues(topic);
        let index = self.partition_of(record, topic)?;
        let queue_index = self.topics[&topic.name].indexes[index.0 as usize];
        let settings = &self.settings;
        let queue = &mut self.queues[queue_index];

        let is_new_batch = queue.last_with_room(record, timestamp, settings.batch_size).is_none();
        if is_new_batch {
            self.serial += 1;
            let batch = queue.begin(self.serial, settings, now);
            self.incomplete.insert(batch.id, batch.outcome.clone());
        }

        let queued = queue.queued.len();
        let batch = queue.queued.back_mut().expect("the queue has an open batch");
        let size_before = batch.size();
        batch.reserved += reserved;
        let delivery = batch.push(record, timestamp, callback);
        let is_full = batch.size() >= settings.batch_size;

        // Only records without a key and a partition count towards switching the sticky partition. The partitioner
        // prefers to switch when a batch has been filled, so that no half-empty batch is left behind. A new batch
        // behind another one counts as that too.
        if record.partition.is_none() && record.key.is_none() {
            let bytes = batch.size() - size_before;
            let queues = self.topics.get_mut(&topic.name).expect("add_queues registered the topic");
            let has_filled_a_batch = is_full || (is_new_batch && queued > 1);
            queues.sticky.appended(bytes, has_filled_a_batch, settings.batch_size);
        }

        // The sender is woken for a new batch, whose linger deadline it does not know yet, and for a full one, which
        // is ready to be sent.
        Ok(AppendResult { delivery, wake: is_new_batch || is_full })
    }

    /// Creates a queue for each partition of the topic that has none yet.
    fn add_queues(&mut self, topic: &Topic) {
        if self.topics.get(&topic.name).is_some_and(|known| known.indexes.len() >= topic.partitions.len()) {
            return;
        }
        let entry = self.topics.entry(topic.name.clone());
        let known =
            entry.or_insert_with(|| TopicQueues { sticky: StickyPartitioner::new(), indexes: Vec::new() });
        for partition in known.indexes.len()..topic.partitions.len() {
            known.indexes.push(self.queues.len());
            self.queues.push(PartitionQueue::new(TopicPartition::new(topic.name.clone(), partition as i32)));
        }
    }

    /// Chooses the record's partition: the one that it names, else by its key, else the topic's sticky partition.
    fn partition_of(&mut self, record: &Record, topic: &Topic) -> Result<PartitionIndex> {
        let count = topic.partitions.len();
        if let Some(index) = record.partition {
            return if (0..count as i32).contains(&index.0) {
                Ok(index)
            } else {
                Err(Error::Invalid(format!(
                    "Partition {index} of topic {} with partition count {count} is not present in metadata.",
                    topic.name
                )))
            };
        }

        if count == 0 {
            return Err(Error::refused(ErrorCode::LEADER_NOT_AVAILABLE, None));
        }
        if let Some(key) = &record.key {
            return Ok(partition_of_key(key, count));
        }

        let queues = self.topics.get_mut(&topic.name).expect("add_queues registered the topic");
        queues.sticky.limit_to(count);
        let (indexes, all) = (&queues.indexes, &self.queues);
        Ok(queues.sticky.partition(&mut self.rng, || candidates(topic, indexes, all)))
    }

    /// Removes the batches that are ready or expired at `now`, at most one ready batch per partition. The sender calls
    /// this repeatedly until it returns no requests. With `skip_linger`, a batch need not wait for `linger.ms`.
    /// `capacity` says whether a leader can take another request.
    pub(crate) fn drain(
        &mut self,
        now: Instant,
        metadata: &Metadata,
        skip_linger: bool,
        capacity: impl Fn(NodeId) -> NodeReadiness,
    ) -> DrainResult {
        let mut plan = DrainResult::default();
        let mut request_sizes: HashMap<NodeId, usize> = HashMap::new();
        let skip_linger = skip_linger || self.flushing > 0 || self.closed.is_some();

        // Each drain starts one queue later, so that no partition is always the last to get room in a request.
        let count = self.queues.len();
        self.drain_index = if count == 0 { 0 } else { (self.drain_index + 1) % count };
        for step in 0..count {
            let queue_index = (self.drain_index + step) % count;
            let queue = &mut self.queues[queue_index];
            queue.expire(now, self.settings.delivery_timeout, &mut plan.expired);
            if queue.queued.is_empty() {
                continue;
            }

            // A changed topic ID means a re-created topic, for which `set_topic_id` restarts the sequence numbers
            // outside a transaction. Then the first batch must be due. `ready_at` returns `None` while that batch must
            // wait for the response to another.
            queue.set_topic_id(metadata.topic_id(&queue.partition.topic), &self.settings);
            let front = &queue.queued[0];
            plan.wake_at(front.created + self.settings.delivery_timeout);
            match queue.ready_at(now, skip_linger, &self.settings) {
                Some(ready_at) if ready_at > now => {
                    plan.wake_at(ready_at);
                    continue;
                }
                Some(_) => {}
                None => continue,
            }

            // The leader must be known, and must have room in this request and on its connection. The first batch of a
            // request is taken whatever its size, because it would otherwise never be sent.
            let Some(leader) = metadata.leader(&queue.partition) else {
                plan.unknown_leader = true;
                continue;
            };
            let size = front.size();
            let filled = request_sizes.entry(leader).or_default();
            if *filled > 0 && *filled + size > self.settings.max_request_size {
                continue;
            }
            match capacity(leader) {
                NodeReadiness::Ready => {}
                NodeReadiness::Busy => continue,
                NodeReadiness::NotConnected => {
                    plan.connect.push(leader);
                    continue;
                }
            }

            // The batch's sequence numbers must be in order. A gap is left by a batch that the broker refused and that
            // was skipped, and is closed by renumbering the later batches where that is safe.
            queue.close_gaps();
            // Only the transaction coordinator can bump the epoch, so batches after a sequence gap fail.
            if self.settings.transactional && queue.needs_epoch_bump() {
                plan.expired.extend(queue.queued.drain(..));
                continue;
            }
            if self.settings.idempotent && !queue.ensure_producer_id(&mut self.producer) {
                plan.needs_producer_id = true;
                continue;
            }

            *filled += size;
            let batch = queue.take();
            plan.requests.entry(leader).or_default().push(batch);
        }
        plan
    }

    /// Reenqueues an in-flight batch for a retry no earlier than `at`.
    pub(crate) fn reenqueue(&mut self, batch: ProducerBatch, at: Instant) {
        self.queue(&batch.partition).reenqueue(batch, at);
    }

    /// Handles OUT_OF_ORDER_SEQUENCE_NUMBER or UNKNOWN_PRODUCER_ID for `batch`, and returns whether it
    /// requests an epoch bump (KIP-360). See `SequenceTracker::request_epoch_bump`.
    pub(crate) fn request_epoch_bump(&mut self, batch: &ProducerBatch) -> bool {
        self.queue(&batch.partition).request_epoch_bump(batch)
    }

    /// Removes a completed batch from the incomplete set and from its partition's in-flight state.
    pub(crate) fn finish(&mut self, batch: &ProducerBatch, delivered: bool) {
        self.incomplete.remove(&batch.id);
        self.queue(&batch.partition).finish(batch, delivered);
    }

    /// Like [`Self::finish`], for a batch that the broker never appended. Later batches take over its sequence
    /// numbers.
    pub(crate) fn skip(&mut self, batch: &ProducerBatch) {
        self.incomplete.remove(&batch.id);
        self.queue(&batch.partition).skip(batch);
    }

    /// Returns whether a sequence error of `batch` is explained by an earlier batch that is being retried or was
    /// skipped.
    pub(crate) fn follows_gap(&mut self, batch: &ProducerBatch) -> bool {
        self.queue(&batch.partition).follows_gap(batch)
    }

    /// Sets the producer ID and epoch for partitions that have none yet.
    pub(crate) fn set_producer_id(&mut self, producer: ProducerIdAndEpoch) {
        self.producer = Some(producer);
    }

    /// Installs a producer ID and epoch from the transaction coordinator, and resets all sequence numbers.
    pub(crate) fn begin_epoch(&mut self, producer: ProducerIdAndEpoch) {
        self.producer = Some(producer);
        self.queues.iter_mut().for_each(PartitionQueue::begin_epoch);
    }

    /// Removes and returns all queued batches, because their transaction is being aborted.
    pub(crate) fn abort_queued_batches(&mut self) -> Vec<ProducerBatch> {
        self.queues.iter_mut().flat_map(|queue| queue.queued.drain(..)).collect()
    }

    /// Closes the accumulator with a fatal error, and removes and returns all queued batches.
    pub(crate) fn fail(&mut self, error: &Error) -> Vec<ProducerBatch> {
        self.closed = Some(error.clone());
        self.queues.iter_mut().flat_map(|queue| queue.queued.drain(..)).collect()
    }

    /// Rejects further appends.
    pub(crate) fn close(&mut self) {
        self.closed.get_or_insert(Error::Closed);
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closed.is_some()
    }

    /// Returns whether no batch is queued or in flight.
    pub(crate) fn is_empty(&self) -> bool {
        self.incomplete.is_empty()
    }

    /// Returns the number of batches that have no result yet.
    pub(crate) fn pending_batches(&self) -> usize {
        self.incomplete.values().filter(|outcome| !outcome.is_complete()).count()
    }

    /// Replaces a rejected in-flight batch with its two halves, which are retried without backoff.
    pub(crate) fn replace(&mut self, whole: BatchId, halves: [ProducerBatch; 2], now: Instant) {
        self.incomplete.remove(&whole);
        for half in &halves {
            self.incomplete.insert(half.id, half.outcome.clone());
        }
        self.queue(&halves[0].partition.clone()).replace(whole, halves, now);
    }

    /// Disables lingering until [`Self::end_flush`]. Returns the serial number of the newest batch.
    pub(crate) fn begin_flush(&mut self) -> u64 {
        self.flushing += 1;
        self.serial
    }

    /// Returns the result of the oldest incomplete batch, if its serial number is at most `serial`.
    pub(crate) fn oldest_incomplete_up_to(&self, serial: u64) -> Option<Arc<BatchResult>> {
        let (id, outcome) = self.incomplete.first_key_value()?;
        (id.serial <= serial).then(|| outcome.clone())
    }

    pub(crate) fn end_flush(&mut self) {
        self.flushing -= 1;
    }

    fn queue(&mut self, partition: &TopicPartition) -> &mut PartitionQueue {
        let queue_index = self.topics[&partition.topic].indexes[partition.partition.0 as usize];
        &mut self.queues[queue_index]
    }
}

/// Returns the partitions that have a leader, or all partitions if none has one.
fn candidates(topic: &Topic, indexes: &[usize], queues: &[PartitionQueue]) -> Vec<Candidate> {
    let candidate = |partition: &crate::cluster::Partition| Candidate {
        partition: partition.index,
        queued: queues[indexes[partition.index.0 as usize]].queued.len(),
    };
    let available: Vec<_> =
        topic.partitions.iter().filter(|partition| partition.leader.is_some()).map(candidate).collect();
    if available.is_empty() { topic.partitions.iter().map(candidate).collect() } else { available }
}

/// Returns the same producer ID with the next epoch, or `None` if the epoch is exhausted.
fn next_epoch(producer: ProducerIdAndEpoch) -> Option<ProducerIdAndEpoch> {
    Some(ProducerIdAndEpoch { epoch: ProducerEpoch(producer.epoch.0.checked_add(1)?), ..producer })
}

#[cfg(test)]
mod tests;

//! One partition's queued and in-flight batches.

mod linger;

use std::collections::VecDeque;
use std::time::Duration;

use base::ids::TopicId;
use tokio::time::Instant;

use super::AccumulatorSettings;
use super::idempotence::SequenceTracker;
use crate::producer::batch::{BatchId, ProducerBatch, ProducerIdAndEpoch};
use crate::record::{Record, TopicPartition};

/// Upper bound on a new batch's initial buffer, in bytes. The buffer grows as needed.
const MAX_INITIAL_CAPACITY: usize = 64 * 1024;

#[derive(Debug)]
pub(super) struct PartitionQueue {
    pub(super) partition: TopicPartition,
    /// The last known ID of the topic.
    topic_id: TopicId,
    /// Queued batches, sorted by ID.
    pub(super) queued: VecDeque<ProducerBatch>,
    /// IDs of the batches in flight.
    in_flight: Vec<BatchId>,
    /// End of the retry backoff, before which nothing is sent.
    not_before: Option<Instant>,
    sequences: SequenceTracker,
}

impl PartitionQueue {
    pub(super) fn new(partition: TopicPartition) -> Self {
        Self {
            partition,
            topic_id: TopicId::ZERO,
            queued: VecDeque::new(),
            in_flight: Vec::new(),
            not_before: None,
            sequences: SequenceTracker::new(),
        }
    }

    /// Returns the last batch if it has room for the record.
    pub(super) fn last_with_room(
        &mut self,
        record: &Record,
        timestamp: i64,
        limit: usize,
    ) -> Option<&mut ProducerBatch> {
        self.queued.back_mut().filter(|batch| batch.has_room(record, timestamp, limit))
    }

    /// Creates an empty batch at the back of the queue.
    pub(super) fn begin(
        &mut self,
        serial: u64,
        settings: &AccumulatorSettings,
        now: Instant,
    ) -> &ProducerBatch {
        let capacity = settings.batch_size.min(MAX_INITIAL_CAPACITY);
        let (partition, lost_records) = (self.partition.clone(), settings.lost_records.clone());
        let batch = ProducerBatch::new(partition, serial, settings.compression, capacity, now, lost_records)
            .in_transaction(settings.transactional);
        self.queued.push_back(batch);
        self.queued.back().expect("a batch was just pushed")
    }

    /// Sets the topic ID that batches are sent to. A re-created topic has no producer state and accepts any sequence
    /// number first, so after a change the sequence restarts once no batch is in flight. In a transaction, only the
    /// coordinator can restart the sequence.
    pub(super) fn set_topic_id(&mut self, id: TopicId, settings: &AccumulatorSettings) {
        if id == TopicId::ZERO {
            return;
        }
        let old = std::mem::replace(&mut self.topic_id, id);
        if old != TopicId::ZERO && old != id && !settings.transactional {
            self.sequences.restart();
        }
    }

    /// Resets the sequence numbers for a new producer epoch.
    pub(super) fn begin_epoch(&mut self) {
        debug_assert!(self.in_flight.is_empty(), "a transaction ends with no batch in flight");
        self.sequences = SequenceTracker::new();
    }

    /// Returns whether a sequence gap requires an epoch bump.
    pub(super) fn needs_epoch_bump(&self) -> bool {
        self.sequences.epoch_bump_pending()
    }

    /// Moves the batches that have exceeded the delivery timeout to `expired`.
    pub(super) fn expire(&mut self, now: Instant, timeout: Duration, expired: &mut Vec<ProducerBatch>) {
        while self.queued.front().is_some_and(|front| front.created + timeout <= now) {
            let batch = self.queued.pop_front().expect("the queue is not empty");
            self.sequences.mark_failed(batch.id);
            expired.push(batch);
        }
    }

    /// Ensures that the partition has a producer ID. See [`SequenceTracker::ensure_producer_id`].
    pub(super) fn ensure_producer_id(&mut self, latest: &mut Option<ProducerIdAndEpoch>) -> bool {
        debug_assert!(
            !self.sequences.epoch_bump_pending() || self.in_flight.is_empty(),
            "an epoch bump waits for the in-flight batches"
        );
        let sent_before = self.queued.iter_mut().filter(|batch| batch.producer_state.is_some());
        self.sequences.ensure_producer_id(latest, sent_before)
    }

    /// Removes the first batch, assigns its sequence numbers if it has none, and marks it in flight.
    pub(super) fn take(&mut self) -> ProducerBatch {
        let mut batch = self.queued.pop_front().expect("a ready queue is not empty");
        if batch.producer_state.is_none() {
            assert!(self.sequences.can_send_new_batch(), "a new batch must fit the sequence window");
            self.sequences.assign_sequence(&mut batch);
        }

        batch.attempts += 1;
        batch.topic_id = self.topic_id;
        self.in_flight.push(batch.id);
        self.not_before = None;
        batch
    }

    /// Reinserts a batch in ID order. Its backoff applies only if it becomes the first batch, so that it does
    /// not delay earlier batches.
    pub(super) fn reenqueue(&mut self, batch: ProducerBatch, at: Instant) {
        self.remove_in_flight(batch.id);
        let index = self.queued.partition_point(|other| other.id < batch.id);
        self.queued.insert(index, batch);
        debug_assert!(self.queued.iter().is_sorted_by(|a, b| a.id < b.id), "the queue is sorted by batch ID");
        if index == 0 {
            self.not_before = Some(self.not_before.map_or(at, |before| before.max(at)));
        }
    }

    /// Replaces the in-flight batch `whole` with its halves.
    pub(super) fn replace(&mut self, whole: BatchId, halves: [ProducerBatch; 2], at: Instant) {
        self.remove_in_flight(whole);
        self.sequences.split(whole, [halves[0].id, halves[1].id]);
        halves.into_iter().for_each(|half| self.reenqueue(half, at));
    }

    /// Records that a batch was acknowledged or has failed.
    pub(super) fn finish(&mut self, batch: &ProducerBatch, delivered: bool) {
        self.remove_in_flight(batch.id);
        if delivered {
            self.sequences.mark_acked(batch);
        } else {
            self.sequences.mark_failed(batch.id);
        }
    }

    /// Records that a batch was refused and never appended.
    pub(super) fn skip(&mut self, batch: &ProducerBatch) {
        self.remove_in_flight(batch.id);
        self.sequences.mark_skipped(batch);
    }

    /// See [`SequenceTracker::close_gaps`].
    pub(super) fn close_gaps(&mut self) {
        if self.sequences.has_gaps() {
            assert!(self.in_flight.is_empty(), "renumbering waits for the in-flight batches");
            self.sequences.close_gaps(&mut self.queued);
        }
    }

    /// See [`SequenceTracker::follows_gap`].
    pub(super) fn follows_gap(&self, batch: &ProducerBatch) -> bool {
        self.sequences.follows_gap(batch.id)
    }

    /// See [`SequenceTracker::request_epoch_bump`].
    pub(super) fn request_epoch_bump(&mut self, batch: &ProducerBatch) -> bool {
        self.sequences.request_epoch_bump(batch)
    }

    fn remove_in_flight(&mut self, id: BatchId) {
        self.in_flight.retain(|other| *other != id);
    }
}

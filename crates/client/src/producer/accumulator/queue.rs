//! One partition's queued and in-flight batches, and the rules for when the next batch is ready.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use super::Settings;
use super::sequences::Sequences;
use crate::producer::batch::{Batch, Identity, Number};
use crate::record::{Record, TopicPartition};

/// Upper bound on a new batch's initial buffer, in bytes. The buffer grows as needed.
const FIRST_CAPACITY: usize = 64 * 1024;

#[derive(Debug)]
pub(super) struct Queue {
    pub(super) partition: TopicPartition,
    /// Queued batches, sorted by ID.
    pub(super) waiting: VecDeque<Batch>,
    /// IDs of the batches in flight.
    in_flight: Vec<Number>,
    /// End of the retry backoff, before which nothing is sent.
    not_before: Option<Instant>,
    sequences: Sequences,
}

impl Queue {
    pub(super) fn new(partition: TopicPartition) -> Self {
        Self {
            partition,
            waiting: VecDeque::new(),
            in_flight: Vec::new(),
            not_before: None,
            sequences: Sequences::new(),
        }
    }

    /// Returns the last batch if it has room for the record.
    pub(super) fn open_for(&mut self, record: &Record, timestamp: i64, limit: usize) -> Option<&mut Batch> {
        self.waiting.back_mut().filter(|batch| batch.has_room(record, timestamp, limit))
    }

    /// Creates an empty batch at the back of the queue.
    pub(super) fn begin(&mut self, begun: u64, settings: &Settings, now: Instant) -> &Batch {
        let capacity = settings.batch_size.min(FIRST_CAPACITY);
        let batch = Batch::new(self.partition.clone(), begun, settings.compression, capacity, now)
            .in_transaction(settings.transactional);
        self.waiting.push_back(batch);
        self.waiting.back().expect("it was pushed just now")
    }

    /// Resets the sequence numbers for a new producer epoch.
    pub(super) fn begin_epoch(&mut self) {
        debug_assert!(self.in_flight.is_empty(), "a transaction ends when all of it is done");
        self.sequences = Sequences::new();
    }

    /// Returns whether a sequence gap requires an epoch bump.
    pub(super) fn is_bumping(&self) -> bool {
        self.sequences.bumping()
    }

    /// Returns when the first batch is ready, or `None` if the queue is empty or must wait for a response.
    pub(super) fn due(&self, now: Instant, hurry: bool, settings: &Settings) -> Option<Instant> {
        let front = self.waiting.front()?;
        let sent_before = front.attempts > 0;
        let blocked = if self.sequences.bumping() {
            !self.in_flight.is_empty()
        } else if sent_before {
            self.in_flight.iter().any(|number| *number < front.number)
        } else {
            !self.sequences.may_go_on()
        };
        if blocked {
            return None;
        }
        let full = self.waiting.len() > 1 || front.size() >= settings.batch_size;
        let due = if sent_before || full || hurry { now } else { front.created + settings.linger };
        Some(self.not_before.map_or(due, |at| due.max(at)))
    }

    /// Moves the batches that have exceeded the delivery timeout to `expired`.
    pub(super) fn expire(&mut self, now: Instant, timeout: Duration, expired: &mut Vec<Batch>) {
        while self.waiting.front().is_some_and(|front| front.created + timeout <= now) {
            let batch = self.waiting.pop_front().expect("there is a front");
            self.sequences.lose(batch.number);
            expired.push(batch);
        }
    }

    /// Ensures that the partition has a producer ID. See [`SequenceTracker::ensure_producer_id`].
    pub(super) fn identified(&mut self, free: &mut Option<Identity>) -> bool {
        debug_assert!(!self.sequences.bumping() || self.in_flight.is_empty(), "it is not due before");
        let sent_before = self.waiting.iter_mut().filter(|batch| batch.stamped.is_some());
        self.sequences.identified(free, sent_before)
    }

    /// Removes the first batch, assigns its sequence numbers if it has none, and marks it in flight.
    pub(super) fn take(&mut self) -> Batch {
        let mut batch = self.waiting.pop_front().expect("it is due");
        if batch.stamped.is_none() {
            self.sequences.give(&mut batch);
        }
        batch.attempts += 1;
        self.in_flight.push(batch.number);
        self.not_before = None;
        batch
    }

    /// Reinserts a batch in ID order. Its backoff applies only if it becomes the first batch, so that it does
    /// not delay earlier batches.
    pub(super) fn requeue(&mut self, batch: Batch, at: Instant) {
        self.resolve(batch.number);
        let place = self.waiting.partition_point(|other| other.number < batch.number);
        self.waiting.insert(place, batch);
        if place == 0 {
            self.not_before = Some(self.not_before.map_or(at, |before| before.max(at)));
        }
    }

    /// Replaces the in-flight batch `whole` with its halves.
    pub(super) fn replace(&mut self, whole: Number, halves: [Batch; 2], at: Instant) {
        self.resolve(whole);
        self.sequences.halve(whole, [halves[0].number, halves[1].number]);
        halves.into_iter().for_each(|half| self.requeue(half, at));
    }

    /// Records that a batch was acknowledged or has failed.
    pub(super) fn finish(&mut self, batch: &Batch, delivered: bool) {
        self.resolve(batch.number);
        if delivered {
            self.sequences.deliver(batch);
        } else {
            self.sequences.lose(batch.number);
        }
    }

    /// See [`SequenceTracker::request_epoch_bump`].
    pub(super) fn bump_epoch_for(&mut self, batch: &Batch) -> bool {
        self.sequences.bump_epoch_for(batch)
    }

    fn resolve(&mut self, number: Number) {
        self.in_flight.retain(|other| *other != number);
    }
}

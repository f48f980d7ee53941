//! One partition's idempotent producer state: producer ID, epoch and unacknowledged sequence numbers.
//!
//! ```text
//!            oldest unacknowledged        newest
//!     window [ unacked, acked, acked, unacked ] ◄── next
//! ```
//! Invariants:
//! - `window` is empty or starts with an unacknowledged batch (asserted in `request_epoch_bump`).
//! - A batch without sequence numbers is sent only while `window` has fewer than five batches, acknowledged
//!   ones included (test `retries_stay_within_the_brokers_five_retained_batches`). A split can take `window`
//!   beyond five, because its halves inherit their sequence numbers. They are sent as retries, one at a time.
//!
//! A broker detects duplicates only among a producer's last five batches in a partition. The second rule
//! keeps an appended but unacknowledged batch among those five. Its retry can still be appended twice if the
//! broker has lost the producer's state, or if an epoch bump has reassigned its sequence numbers.

use std::collections::VecDeque;

use base::ids::Sequence;

use super::next_epoch;
use crate::producer::batch::{BatchId, ProducerBatch, ProducerIdAndEpoch};

/// Number of batches per producer and partition that a broker retains for deduplication (KIP-98).
const NUM_BATCHES_TO_RETAIN: usize = 5;

/// The sequence numbers of one partition's batches.
#[derive(Debug)]
pub(super) struct SequenceTracker {
    /// The producer ID and epoch in use for this partition.
    producer: Option<ProducerIdAndEpoch>,
    /// The sequence number of the next new batch.
    next: Sequence,
    /// Batches from the oldest unacknowledged one on, in sequence order. The flag is true if unacknowledged.
    window: VecDeque<(BatchId, bool)>,
    /// The newest batch acknowledged under this producer epoch, and its last sequence number.
    last_acked: Option<(BatchId, Sequence)>,
    /// Whether a batch has failed that may or may not have been appended. The sequence number that the broker expects
    /// is then unknown until the later batches complete.
    unresolved: bool,
    /// Whether the epoch is to be bumped, and sequence numbers restarted at 0, once nothing is in flight.
    epoch_bump_pending: bool,
    /// The batches that were certainly not appended, with their record counts. Once nothing is in flight, the
    /// later batches take over their sequence numbers.
    gaps: Vec<(BatchId, i32)>,
}

impl SequenceTracker {
    pub(super) fn new() -> Self {
        Self {
            producer: None,
            next: Sequence(0),
            window: VecDeque::new(),
            last_acked: None,
            unresolved: false,
            epoch_bump_pending: false,
            gaps: Vec::new(),
        }
    }

    pub(super) fn epoch_bump_pending(&self) -> bool {
        self.epoch_bump_pending
    }

    /// Requests an epoch bump if the partition has a producer ID.
    pub(super) fn restart(&mut self) {
        self.epoch_bump_pending |= self.producer.is_some();
    }

    /// Returns whether a new batch may be sent. Nothing may follow an epoch's first batch until that is
    /// acknowledged: a broker accepts any sequence number from an unknown producer, so it could append the
    /// second batch without the first.
    pub(super) fn can_send_new_batch(&self) -> bool {
        let is_sequence_known = self.last_acked.is_some() && !self.unresolved;
        self.window.is_empty() || (is_sequence_known && self.window.len() < NUM_BATCHES_TO_RETAIN)
    }

    /// Ensures that the partition has a producer ID, taking it from `latest` and applying a pending epoch
    /// bump. Returns false if a new producer ID is needed. `sent_before` must yield every batch that has
    /// sequence numbers, because a bump reassigns them.
    pub(super) fn ensure_producer_id<'a>(
        &mut self,
        latest: &mut Option<ProducerIdAndEpoch>,
        sent_before: impl Iterator<Item = &'a mut ProducerBatch>,
    ) -> bool {
        if self.epoch_bump_pending {
            let Some(current) = *latest else { return false };
            *latest = next_epoch(current);
            let Some(next) = *latest else { return false };

            *self = Self { producer: Some(next), ..Self::new() };
            sent_before.for_each(|batch| self.assign_sequence(batch));
        } else if self.producer.is_none() {
            self.producer = *latest;
        }
        self.producer.is_some()
    }

    /// Assigns the next sequence numbers to the batch. Does nothing for a non-idempotent producer.
    pub(super) fn assign_sequence(&mut self, batch: &mut ProducerBatch) {
        let Some(producer) = self.producer else { return };
        assert!(
            self.window.back().is_none_or(|(newest, _)| *newest < batch.id),
            "sequence numbers are assigned in batch ID order"
        );
        batch.set_producer_state(producer, self.next);
        self.next = self.next.advanced(batch.record_count());
        self.window.push_back((batch.id, true));
    }

    /// Records that the broker acknowledged the batch.
    pub(super) fn mark_acked(&mut self, batch: &ProducerBatch) {
        let Some(index) = self.index(batch.id) else { return };
        self.window[index].1 = false;
        let (_, first) = batch.producer_state.expect("a batch in the window has a sequence number");
        if self.last_acked.is_none_or(|(newest, _)| newest < batch.id) {
            self.last_acked = Some((batch.id, first.advanced(batch.record_count() - 1)));
        }
        self.trim_window();
    }

    /// Records that the batch failed. The broker may still have appended it.
    pub(super) fn mark_failed(&mut self, id: BatchId) {
        let Some(index) = self.index(id) else { return };
        self.window.remove(index);
        self.unresolved = true;
        self.trim_window();
    }

    /// Records that the broker refused the batch, and that no attempt has appended it.
    pub(super) fn mark_skipped(&mut self, batch: &ProducerBatch) {
        assert!(!batch.is_in_doubt, "sequence numbers that may be in the log are not used again");
        let Some(index) = self.index(batch.id) else { return };
        self.window.remove(index);
        self.gaps.push((batch.id, batch.record_count()));
        self.trim_window();
    }

    pub(super) fn has_gaps(&self) -> bool {
        !self.gaps.is_empty()
    }

    /// Returns whether a sequence error of the batch `id` is explained by an earlier batch that is unacknowledged or
    /// was skipped.
    pub(super) fn follows_gap(&self, id: BatchId) -> bool {
        self.has_gaps() || self.window.front().is_some_and(|(oldest, _)| *oldest < id)
    }

    /// Renumbers the batches after each gap, so that their sequence numbers follow on without it. `queued` must hold
    /// all unacknowledged batches.
    pub(super) fn close_gaps(&mut self, queued: &mut VecDeque<ProducerBatch>) {
        let gaps = std::mem::take(&mut self.gaps);
        let Some(&(first_gap, _)) = gaps.iter().min() else { return };

        let is_later_acked = self.last_acked.is_some_and(|(newest, _)| newest > first_gap);
        let is_later_in_doubt = queued.iter().any(|batch| batch.id > first_gap && batch.is_in_doubt);
        if self.unresolved || is_later_acked || is_later_in_doubt {
            // The broker could take a renumbered batch for the duplicate of another, so the gaps count as failures.
            self.unresolved = true;
            return self.trim_window();
        }

        let moved_down = |sequence: Sequence, count: i32| Sequence((sequence.0 - count) & i32::MAX);
        for batch in queued {
            let Some((producer, sequence)) = batch.producer_state else { break };
            let count = gaps.iter().filter(|(gap, _)| *gap < batch.id).map(|(_, count)| count).sum();
            batch.set_producer_state(producer, moved_down(sequence, count));
        }
        self.next = moved_down(self.next, gaps.iter().map(|(_, count)| count).sum());
    }

    /// Replaces a split batch with its halves, which share its sequence range.
    pub(super) fn split(&mut self, whole: BatchId, halves: [BatchId; 2]) {
        let Some(index) = self.index(whole) else { return };
        self.window[index].0 = halves[0];
        self.window.insert(index + 1, (halves[1], true));
    }

    /// Handles OUT_OF_ORDER_SEQUENCE_NUMBER or UNKNOWN_PRODUCER_ID for `batch`, and returns whether an epoch bump is
    /// newly requested (KIP-360).
    ///
    /// Only the oldest unacknowledged batch requests a bump, since no retry of an earlier batch can then fill the gap.
    /// If a later batch was acknowledged there is no gap: the broker appended this batch and no longer retains its
    /// metadata.
    pub(super) fn request_epoch_bump(&mut self, batch: &ProducerBatch) -> bool {
        assert!(
            self.window.front().is_none_or(|(_, unacked)| *unacked),
            "the window starts with an unacknowledged batch"
        );

        let oldest = self.window.front().is_some_and(|(id, _)| *id == batch.id);
        let later_acked = self.last_acked.is_some_and(|(newest, _)| newest > batch.id);
        let requested = oldest && !later_acked && !self.epoch_bump_pending && !self.has_gaps();
        self.epoch_bump_pending |= requested;
        requested
    }

    fn index(&self, id: BatchId) -> Option<usize> {
        self.window.iter().position(|(other, _)| *other == id)
    }

    /// Drops the acknowledged batches from the front of the window. Once the window is empty, decides whether an
    /// earlier failure needs an epoch bump.
    fn trim_window(&mut self) {
        while self.window.front().is_some_and(|(_, unacked)| !unacked) {
            self.window.pop_front();
        }

        if self.window.is_empty() && self.unresolved {
            self.unresolved = false;
            // If the newest batch was acknowledged, the broker also has the failed ones and no bump is
            // needed.
            self.epoch_bump_pending |= self.last_acked.is_none_or(|(_, last)| last.advanced(1) != self.next);
        }
    }
}

//! One partition's idempotent producer state: producer ID, epoch and unacknowledged sequence numbers.
//!
//! ```text
//!            oldest unacknowledged        newest
//!     window [ unacked, acked, acked, unacked ] ◄── next
//! ```
//! Invariants:
//! - `window` starts with an unacknowledged batch (asserted in `request_epoch_bump`).
//! - A new batch is sent only while `window` is shorter than the number of batches that a broker retains per
//!   producer (test `retries_stay_within_the_brokers_five_retained_batches`).
//!
//! The broker therefore deduplicates every retry, and an out-of-order error for the oldest batch means that
//! there is a sequence gap before it.

use std::collections::VecDeque;

use base::ids::Sequence;

use super::next_epoch;
use crate::producer::batch::{Batch, Identity, Number};

/// Number of batches per producer and partition that a broker retains for deduplication (KIP-98).
const REMEMBERED: usize = 5;

#[derive(Debug)]
pub(super) struct Sequences {
    /// The producer ID and epoch in use for this partition.
    identity: Option<Identity>,
    next: Sequence,
    /// Batches from the oldest unacknowledged one on, in sequence order. The flag is true if unacknowledged.
    out: VecDeque<(Number, bool)>,
    /// The newest batch acknowledged under this producer epoch, and its last sequence number.
    delivered: Option<(Number, Sequence)>,
    /// A batch failed and may or may not have been appended. The sequence number that the broker expects is
    /// unknown until the later batches complete.
    unresolved: bool,
    /// The epoch is to be bumped, and sequence numbers restarted at 0, once nothing is in flight.
    bumping: bool,
}

impl Sequences {
    pub(super) fn new() -> Self {
        Self {
            identity: None,
            next: Sequence(0),
            out: VecDeque::new(),
            delivered: None,
            unresolved: false,
            bumping: false,
        }
    }

    pub(super) fn bumping(&self) -> bool {
        self.bumping
    }

    /// Returns whether a new batch may be sent. Nothing may follow an epoch's first batch until that is
    /// acknowledged: a broker accepts any sequence number from an unknown producer, so it could append the
    /// second batch without the first.
    pub(super) fn may_go_on(&self) -> bool {
        let known = self.delivered.is_some() && !self.unresolved;
        self.out.is_empty() || known && self.out.len() < REMEMBERED
    }

    /// Ensures that the partition has a producer ID, taking it from `latest` and applying a pending epoch
    /// bump. Returns false if a new producer ID is needed. `sent_before` must yield every batch that has
    /// sequence numbers, because a bump reassigns them.
    pub(super) fn identified<'a>(
        &mut self,
        free: &mut Option<Identity>,
        sent_before: impl Iterator<Item = &'a mut Batch>,
    ) -> bool {
        if self.bumping {
            let Some(current) = *free else { return false };
            *free = next_epoch(current);
            let Some(next) = *free else { return false };
            *self = Self { identity: Some(next), ..Self::new() };
            sent_before.for_each(|batch| self.give(batch));
        } else if self.identity.is_none() {
            self.identity = *free;
        }
        self.identity.is_some()
    }

    /// Assigns the next sequence numbers to the batch. Does nothing for a non-idempotent producer.
    pub(super) fn give(&mut self, batch: &mut Batch) {
        let Some(identity) = self.identity else { return };
        batch.stamp(identity, self.next);
        self.next = self.next.advanced(batch.record_count());
        self.out.push_back((batch.number, true));
    }

    /// Records that the broker acknowledged the batch.
    pub(super) fn deliver(&mut self, batch: &Batch) {
        let Some(place) = self.place(batch.number) else { return };
        self.out[place].1 = false;
        let (_, first) = batch.stamped.expect("it is out, so it has a sequence");
        if self.delivered.is_none_or(|(newest, _)| newest < batch.number) {
            self.delivered = Some((batch.number, first.advanced(batch.record_count() - 1)));
        }
        self.settle();
    }

    /// Records that the batch failed. The broker may still have appended it.
    pub(super) fn lose(&mut self, number: Number) {
        let Some(place) = self.place(number) else { return };
        self.out.remove(place);
        self.unresolved = true;
        self.settle();
    }

    /// Replaces a split batch with its halves, which share its sequence range.
    pub(super) fn halve(&mut self, whole: Number, halves: [Number; 2]) {
        let Some(place) = self.place(whole) else { return };
        self.out[place].0 = halves[0];
        self.out.insert(place + 1, (halves[1], true));
    }

    /// Handles an out-of-order sequence error for `batch`, and returns whether it newly requests an epoch
    /// bump (KIP-360). It does so only for the oldest unacknowledged batch, since no retry can then fill the
    /// gap. If a later batch was acknowledged there is no gap: the broker appended this batch and no longer
    /// retains its metadata.
    pub(super) fn bump_epoch_for(&mut self, batch: &Batch) -> bool {
        let oldest = self.out.front().is_some_and(|(number, _)| *number == batch.number);
        let passed = self.delivered.is_some_and(|(newest, _)| newest > batch.number);
        let begins = oldest && !passed && !self.bumping;
        self.bumping |= begins;
        begins
    }

    fn place(&self, number: Number) -> Option<usize> {
        self.out.iter().position(|(other, _)| *other == number)
    }

    fn settle(&mut self) {
        while self.out.front().is_some_and(|(_, open)| !open) {
            self.out.pop_front();
        }
        if self.out.is_empty() && self.unresolved {
            self.unresolved = false;
            // If the newest batch was acknowledged, the broker also has the failed ones and no bump is
            // needed.
            self.bumping |= self.delivered.is_none_or(|(_, last)| last.advanced(1) != self.next);
        }
    }
}

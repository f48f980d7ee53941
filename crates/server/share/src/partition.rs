//! A share partition on its leader: which records are available, acquired or complete.
//!
//! ```text
//!  Delayed ─► Available ─► Acquired ─┬─► Acknowledged
//!     ▲           ▲                  ├─► Archiving ─► Archived     rejected, or at the delivery limit
//!     └───────────┴──────────────────┘                             released, or the lock expired
//! ```
//! Locks and delays are not stored. Every other transition is part of the next
//! [`SharePartition::take_update`], and the caller confirms an acknowledgement only after that update is
//! committed. With the no-op persister (`group.share.persister.class.name`), nothing is stored.
//!
//! A record is complete when it is Acknowledged or Archived. Offsets with nothing to deliver (compacted
//! records, transaction markers and, with `read_committed`, aborted records) are archived without a delivery.
//!
//! Invariant: after loading, the start offset (SPSO) advances in only two ways:
//! - Over complete records. `one_open_record_stops_the_window_unless_it_is_delayed` checks that an acquired
//!   record holds it back.
//! - Up to the log start offset, in [`SharePartition::truncate_below`]. This drops the records that retention
//!   or DeleteRecords removed, complete or not (`records_that_retention_removed_are_counted`).
//!
//! The start offset never decreases in one [`SharePartition`]. The next load can start lower, for example if the last
//! update was not stored, after an offset reset, or if a new leader's log has lost records below it.

mod acknowledge;
mod acquire;
mod in_flight_window;
mod redelivery;
#[cfg(test)]
mod tests;

use std::ops::Range;
use std::sync::Arc;

use base::time::MonoTime;

use crate::settings::Settings;
use crate::state::{State, StateBatch, delivery, normalize};
pub use acknowledge::{Acknowledgement, validate};
pub use acquire::Acquisition;
use in_flight_window::{RecordState, Span, Window};

/// Record counts for metrics, since the last [`SharePartition::take_counts`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counts {
    /// Records delivered, redeliveries included.
    pub acquired: i64,
    /// Records accepted.
    pub accepted: i64,
    /// Records released by an acknowledgement or by the end of a session.
    pub released: i64,
    /// Records rejected.
    pub rejected: i64,
    /// Records whose acquisition lock expired.
    pub expired: i64,
    /// Records that reached the delivery limit.
    pub exhausted: i64,
    /// Records written to the dead-letter topic.
    pub dead_lettered: i64,
    /// Records deleted from the log before their delivery was complete.
    pub deleted: i64,
}

impl std::ops::AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.acquired += other.acquired;
        self.accepted += other.accepted;
        self.released += other.released;
        self.rejected += other.rejected;
        self.expired += other.expired;
        self.exhausted += other.exhausted;
        self.dead_lettered += other.dead_lettered;
        self.deleted += other.deleted;
    }
}

/// Records that wait for the dead-letter topic.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeadLetters {
    /// The offsets of the records.
    pub offsets: Range<i64>,
    /// How often the records were delivered.
    pub deliveries: i16,
    /// Whether the records reached the delivery limit. Otherwise a consumer rejected them.
    pub is_exhausted: bool,
}

/// The in-flight delivery state of one partition for one share group, on the partition's leader.
#[derive(Debug)]
pub struct SharePartition {
    settings: Arc<Settings>,
    window: Window,
    state_epoch: i32,
    leader_epoch: i32,
    /// The transitions since the last update.
    unwritten: Vec<StateBatch>,
    /// The start offset of the last update.
    written_start: i64,
    counts: Counts,
}

impl SharePartition {
    /// Continues from a stored state. `start_offset` is the stored one, or the result of
    /// `share.auto.offset.reset`.
    pub fn load(
        stored: &State,
        start_offset: i64,
        leader_epoch: i32,
        settings: Arc<Settings>,
        now: MonoTime,
    ) -> Self {
        let mut partition = Self {
            settings: settings.clone(),
            window: Window::new(start_offset),
            state_epoch: stored.state_epoch,
            leader_epoch,
            unwritten: Vec::new(),
            written_start: stored.start_offset,
            counts: Counts::default(),
        };

        for batch in normalize(&stored.batches, start_offset) {
            // The offsets between the stored batches were never delivered.
            partition.extend_to(batch.first_offset);
            let state = match batch.delivery_state {
                delivery::ACKNOWLEDGED => RecordState::Acknowledged,
                delivery::ARCHIVING => RecordState::Archiving,
                delivery::ARCHIVED => RecordState::Archived,

                // Any other record is available, or delayed if a redelivery backoff applies.
                _ => partition.after_backoff(batch.delivery_count, now),
            };
            let offsets = batch.first_offset..batch.last_offset.saturating_add(1);
            if !offsets.is_empty() {
                partition.window.set(Span { offsets, state, deliveries: batch.delivery_count });
            }
        }

        // This archives the records that wait for a dead-letter topic, if there is none any more.
        partition.configure(settings);
        partition
    }

    /// The group's configs.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Applies new configs. Without a dead-letter topic, records that wait for one are archived.
    pub fn configure(&mut self, settings: Arc<Settings>) {
        self.settings = settings;
        if self.settings.dead_letter_topic.is_none() {
            for span in self.window.archiving().cloned().collect::<Vec<_>>() {
                self.store(Span { state: RecordState::Archived, ..span });
            }
        }
        self.window.advance(0);
    }

    /// The share-partition start offset (SPSO).
    pub fn start_offset(&self) -> i64 {
        self.window.start
    }

    /// The number of acquired records.
    pub fn acquired_count(&self) -> i64 {
        self.window.acquired
    }

    /// The number of records that wait for their backoff or delivery time.
    pub fn delayed_count(&self) -> i64 {
        self.window.delayed
    }

    /// Returns and resets the counts.
    pub fn take_counts(&mut self) -> Counts {
        std::mem::take(&mut self.counts)
    }

    /// Forgets the records that retention or DeleteRecords removed. Returns how many were not complete.
    pub fn truncate_below(&mut self, log_start: i64) -> i64 {
        let start = self.window.start;
        if log_start <= start {
            return 0;
        }

        let complete: i64 = self
            .window
            .within(start..log_start)
            .filter(|span| span.state.is_complete())
            .map(|span| span.len())
            .sum();

        self.window.advance(log_start);
        self.counts.deleted += log_start - start - complete;
        log_start - start - complete
    }

    /// The records that wait for the dead-letter topic, in offset order.
    pub fn dead_letters(&self) -> impl Iterator<Item = DeadLetters> {
        self.window.archiving().map(|span| DeadLetters {
            offsets: span.offsets.clone(),
            deliveries: span.deliveries,
            is_exhausted: span.deliveries >= self.settings.delivery_limit,
        })
    }

    /// Archives records whose dead letters are committed.
    pub fn archive_dead_letters(&mut self, offsets: Range<i64>) {
        let waiting = self.window.within(offsets).filter(|span| span.state == RecordState::Archiving);
        for span in waiting.collect::<Vec<_>>() {
            self.counts.dead_lettered += span.len();
            self.store(Span { state: RecordState::Archived, ..span });
        }
        self.window.advance(0);
    }

    /// Whether anything changed since the last [`SharePartition::take_update`].
    pub fn has_update(&self) -> bool {
        !self.unwritten.is_empty() || self.written_start != self.window.start
    }

    /// Returns the changes since the last call, to be sent in WriteShareGroupState.
    pub fn take_update(&mut self) -> State {
        debug_assert!(self.window.is_consistent(), "the spans cover the window and agree with its counts");
        self.written_start = self.window.start;
        State {
            state_epoch: self.state_epoch,
            leader_epoch: self.leader_epoch,
            start_offset: self.window.start,
            complete_count: i32::try_from(self.window.complete).unwrap_or(i32::MAX),
            batches: normalize(&std::mem::take(&mut self.unwritten), self.window.start),
        }
    }

    /// Restores an update whose write failed, so that the next update includes it.
    pub fn restore_update(&mut self, update: State) {
        self.unwritten.extend(update.batches);
        self.written_start = -1;
    }

    /// Adds the offsets below `end` to the window, as records that were never delivered.
    fn extend_to(&mut self, end: i64) {
        if end > self.window.end {
            self.window.set(Span {
                offsets: self.window.end..end,
                state: RecordState::Available,
                deliveries: 0,
            });
        }
    }

    /// Applies a state transition and queues it for the next update.
    fn store(&mut self, mut span: Span) {
        // Any number of complete records can follow a delayed record, which holds the start offset back. Merging
        // neighboring complete spans bounds the size of the stored state.
        if span.state.is_complete()
            && self.settings.has_delays()
            && span.offsets.start - self.window.start > self.settings.max_locks
        {
            for neighbor in [span.offsets.start - 1, span.offsets.end] {
                let Some(other) = self.window.at(neighbor).filter(|other| other.state.is_complete()) else {
                    continue;
                };
                span.offsets =
                    other.offsets.start.min(span.offsets.start)..other.offsets.end.max(span.offsets.end);
                span.deliveries = span.deliveries.max(other.deliveries);
                if other.state == RecordState::Archived {
                    span.state = RecordState::Archived;
                }
            }
        }

        // Locks and delays are not stored, so those records are stored as available.
        let stored = match span.state {
            RecordState::Acknowledged => delivery::ACKNOWLEDGED,
            RecordState::Archiving => delivery::ARCHIVING,
            RecordState::Archived => delivery::ARCHIVED,
            RecordState::Available | RecordState::Delayed(_) | RecordState::Acquired(..) => {
                delivery::AVAILABLE
            }
        };
        self.unwritten.push(StateBatch::new(
            span.offsets.start,
            span.offsets.end - 1,
            stored,
            span.deliveries,
        ));
        self.window.set(span);
    }
}

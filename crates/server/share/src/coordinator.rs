//! The share coordinator: the state machine of one partition of `__share_group_state`.
//!
//! The topic is not compacted. Each share partition has a snapshot and the updates after it, and the log is
//! pruned up to the oldest snapshot that is still needed.
//!
//! Invariant: WriteShareGroupState never lowers a share partition's stored start offset. A write that timed
//! out may arrive after its successor, so a lower start offset is not an error: the stored one is kept, and
//! the write's batches from there on are merged with the stored ones. For each offset the higher delivery
//! count wins, and then the higher delivery state, so a late write does not make an acknowledged record
//! available again. A stale leader epoch or state epoch does fail the write.
//! `late_duplicates_do_not_undo_progress` tests the start offset.
//!
//! InitializeShareGroupState can lower the start offset: in an offset reset, or when a new partition leader
//! finds that its log has lost records that the group had received. DeleteShareGroupState removes the whole
//! state, and so does the coordinator itself after the topic is deleted.

mod store;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use base::config::BrokerConfig;
use base::error_code::ErrorCode;
use base::ids::Offset;
use base::refusal::Refusal;
use base::time::Now;
use machine::{LeaderState, Ticket, TimerChange, View};
use metadata::image::Image;
use protocol::share_record::ShareRecord;

use crate::Key;
use crate::state::{NO_START_OFFSET, State, normalize};
pub use store::Store;
use store::StoredPartition;

/// The most bytes of maintenance records in one batch, well below the default `max.message.bytes`.
const MAINTENANCE_BYTES_MAX: usize = 128 << 10;

type Decision = machine::Decision<ShareCoordinator>;

/// An operation on the state of one share partition.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Operation {
    /// InitializeShareGroupState: creates or resets the state.
    Initialize {
        /// The new state epoch.
        state_epoch: i32,
        /// The new start offset, or [`NO_START_OFFSET`].
        start_offset: i64,
    },
    /// ReadShareGroupState: returns the state, and fences leaders below this leader epoch.
    Read(i32),
    /// ReadShareGroupStateSummary: returns the state without its batches.
    ReadSummary,
    /// WriteShareGroupState: applies an update.
    Write(State),
    /// DeleteShareGroupState: removes the state.
    Delete,
}

/// The result of an [`Operation`]. Only reads return a meaningful state.
pub type Outcome = Result<State, Refusal>;

/// A request to the coordinator.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum ShareCoordinatorRequest {
    /// Runs an operation.
    Run(Key, Operation),
    /// Replaces the metadata and the broker's configs.
    Configure(Arc<Image>, Arc<BrokerConfig>),
}

/// The coordinator's periodic work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Timer {
    /// Advances the log start offset to the oldest snapshot that is still needed.
    Prune,
    /// Snapshots idle share partitions, so that they do not prevent pruning.
    SnapshotCold,
    /// Removes the state of deleted topics.
    RemoveDeleted,
}

/// The share coordinator of one partition, on the node that leads it. Its effect is an offset below which the
/// log may be deleted.
#[derive(Debug)]
pub struct ShareCoordinator {
    image: Arc<Image>,
    config: Arc<BrokerConfig>,
    /// The bound that the last pruning computed. It is applied one interval later, when the snapshots above
    /// it are on disk.
    prunable: Offset,
    /// Whether a round of cold snapshots did not fit into one batch, and is still under way.
    is_snapshotting: bool,
}

impl ShareCoordinator {
    /// A coordinator that does not lead yet.
    pub fn new(image: Arc<Image>, config: Arc<BrokerConfig>) -> Self {
        Self { image, config, prunable: Offset::ZERO, is_snapshotting: false }
    }

    /// Runs an operation on one share partition, and returns the record to write, if any, with the reply.
    fn run(&self, store: &Store, key: &Key, operation: Operation, now: Now) -> Result<Decision, Refusal> {
        if key.partition.0 < 0 {
            return Err(Refusal::invalid_request("The partition id cannot be a negative number."));
        }

        let stored = store.get(key);
        let initialized = |verb: &str| {
            let message = || format!("{verb} operation on uninitialized share partition not allowed.");
            stored.ok_or_else(|| Refusal::invalid_request(message()))
        };

        // Only the reads reply with a state. The other operations reply with the default value.
        let (record, state) = match operation {
            Operation::Initialize { state_epoch, start_offset } => {
                (self.initialize(key, stored, state_epoch, start_offset, now)?, State::default())
            }
            Operation::Read(leader_epoch) => {
                let stored = initialized("Read")?;

                // `fence` fails with the error code if its condition holds. A read by a new leader stores that
                // leader's epoch, which fences the earlier leaders. A summary is the state without its batches.
                fence(stored.state.leader_epoch > leader_epoch, ErrorCode::FENCED_LEADER_EPOCH)?;
                let update = State { leader_epoch, ..stored.summary() };
                let is_new_leader = leader_epoch > stored.state.leader_epoch;
                (is_new_leader.then(|| self.update(key, stored, &update, now)), stored.state.clone())
            }
            Operation::ReadSummary => (None, stored.map(StoredPartition::summary).unwrap_or_default()),
            Operation::Write(update) => {
                (Some(self.write(key, initialized("Write")?, update, now)?), State::default())
            }
            Operation::Delete => (stored.map(|_| store::tombstone(key)), State::default()),
        };

        // The partition's existence is checked last, so an operation's own error takes precedence.
        if self.image.partition(key.topic, key.partition).is_none() {
            return Err(Refusal::of(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
        }
        Ok(Decision::write(record.into_iter().collect(), Ok(state)))
    }

    /// Returns the snapshot that creates or resets a share partition's state, or `None` for a duplicate request.
    fn initialize(
        &self,
        key: &Key,
        stored: Option<&StoredPartition>,
        state_epoch: i32,
        start_offset: i64,
        now: Now,
    ) -> Result<Option<ShareRecord>, Refusal> {
        let mut snapshot_epoch = 0;
        let mut leader_epoch = 0;
        if let Some(stored) = stored {
            // A request with state epoch -1 is never fenced.
            fence(
                state_epoch != -1 && stored.state.state_epoch > state_epoch,
                ErrorCode::FENCED_STATE_EPOCH,
            )?;
            // A duplicate without a start offset must not erase the progress that consumers have made since.
            if stored.state.state_epoch == state_epoch && start_offset == NO_START_OFFSET {
                return Ok(None);
            }
            snapshot_epoch = stored.next_snapshot_epoch();
            leader_epoch = stored.state.leader_epoch;
        }

        if start_offset != NO_START_OFFSET
            && let Some(partition) = self.image.partition(key.topic, key.partition)
        {
            // The offset refers to the current leader's log, which a later leader compares with its own.
            leader_epoch = leader_epoch.max(partition.leader_epoch.0);
        }

        // The number of completed records is unknown (-1) until there is a start offset.
        let complete_count = if start_offset == NO_START_OFFSET { -1 } else { 0 };
        let state = State { state_epoch, leader_epoch, start_offset, complete_count, batches: Vec::new() };

        // The two times are the snapshot's creation time and its write time.
        Ok(Some(store::snapshot(key, snapshot_epoch, &state, now.wall.0, now.wall.0)))
    }

    /// Checks the epochs of a WriteShareGroupState update, and returns the record that applies it.
    fn write(
        &self,
        key: &Key,
        stored: &StoredPartition,
        mut update: State,
        now: Now,
    ) -> Result<ShareRecord, Refusal> {
        let current = &stored.state;
        let is_older = |epoch: i32, current: i32| epoch != -1 && epoch < current;
        fence(is_older(update.leader_epoch, current.leader_epoch), ErrorCode::FENCED_LEADER_EPOCH)?;
        fence(is_older(update.state_epoch, current.state_epoch), ErrorCode::FENCED_STATE_EPOCH)?;

        // A write that timed out may arrive after its successor, and must not move the start offset back.
        if update.start_offset != NO_START_OFFSET && update.start_offset < current.start_offset {
            update.start_offset = current.start_offset;
            update.complete_count = current.complete_count;
        }

        update.leader_epoch = current.leader_epoch;
        update.batches = normalize(&update.batches, update.start_offset);
        Ok(self.update(key, stored, &update, now))
    }

    /// Returns the record for an update: a ShareUpdate, or a ShareSnapshot once enough updates follow the
    /// last one.
    fn update(&self, key: &Key, stored: &StoredPartition, update: &State, now: Now) -> ShareRecord {
        if stored.updates < self.config.share_coordinator_snapshot_update_records_per_snapshot {
            return store::update(key, stored.snapshot_epoch, update);
        }

        let mut state = stored.state.clone();
        state.apply(update);
        store::snapshot(key, stored.next_snapshot_epoch(), &state, now.wall.0, now.wall.0)
    }

    fn arm(&self, timer: Timer, now: Now) -> TimerChange<Timer> {
        let interval_ms = match timer {
            Timer::Prune => self.config.share_coordinator_state_topic_prune_interval_ms,
            Timer::SnapshotCold | Timer::RemoveDeleted => {
                self.config.share_coordinator_cold_partition_snapshot_interval_ms
            }
        };
        TimerChange::Arm(timer, now.mono.plus_ms(interval_ms.into()))
    }

    /// Writes as many of `records` as fit into one batch, and repeats the timer at once if there are more. The flag in
    /// the result says whether there are.
    fn write_batch(
        &self,
        timer: Timer,
        records: impl Iterator<Item = ShareRecord>,
        now: Now,
    ) -> (Decision, bool) {
        let (mut decision, mut bytes) = (Decision::nothing(), 0);
        for record in records {
            bytes += store::size(&record);
            if bytes > MAINTENANCE_BYTES_MAX && !decision.records.is_empty() {
                decision.timers.push(TimerChange::Arm(timer, now.mono.plus_ms(1)));
                return (decision, true);
            }
            decision.records.push(record);
        }
        decision.timers.push(self.arm(timer, now));
        (decision, false)
    }

    /// Snapshots the share partitions whose last snapshot is older than the interval, so that the log can be pruned.
    fn snapshot_cold(&mut self, store: &Store, now: Now) -> Decision {
        // In a log that only has cold snapshots there is nothing to prune.
        let has_traffic =
            self.is_snapshotting || store.entries().any(|(_, stored)| !stored.is_cold_snapshot());

        let age_ms = i64::from(self.config.share_coordinator_cold_partition_snapshot_interval_ms);
        let cold = store
            .entries()
            .filter(|(_, stored)| has_traffic && stored.write_ms.saturating_add(age_ms) <= now.wall.0);
        let records = cold.map(|(key, stored)| {
            store::snapshot(key, stored.next_snapshot_epoch(), &stored.state, stored.create_ms, now.wall.0)
        });

        let (decision, has_more) = self.write_batch(Timer::SnapshotCold, records, now);
        self.is_snapshotting = has_more;
        decision
    }
}

/// Fails with `code` if `is_fenced`.
fn fence(is_fenced: bool, code: ErrorCode) -> Result<(), Refusal> {
    if is_fenced { Err(Refusal::of(code)) } else { Ok(()) }
}

impl LeaderState for ShareCoordinator {
    type Replicated = Store;
    type Request = ShareCoordinatorRequest;
    type Reply = Outcome;
    type Effect = Offset;
    type Timer = Timer;

    fn decide(
        &mut self,
        view: View<'_, Store>,
        now: Now,
        _: Ticket,
        request: ShareCoordinatorRequest,
    ) -> Decision {
        match request {
            ShareCoordinatorRequest::Run(key, operation) => self
                .run(view.replicated, &key, operation, now)
                .unwrap_or_else(|refusal| Decision::reply(Err(refusal))),
            ShareCoordinatorRequest::Configure(image, config) => {
                let mut decision = Decision::reply(Ok(State::default()));
                if image.topic_count() < self.image.topic_count() {
                    decision.timers.push(TimerChange::Arm(Timer::RemoveDeleted, now.mono));
                }
                self.image = image;
                self.config = config;
                decision
            }
        }
    }

    fn elected(&mut self, _: View<'_, Store>, now: Now) -> Decision {
        let timers =
            [Timer::Prune, Timer::SnapshotCold, Timer::RemoveDeleted].map(|timer| self.arm(timer, now));
        Decision { timers: timers.into(), ..Decision::nothing() }
    }

    fn resigned(&mut self) -> Vec<Ticket> {
        self.prunable = Offset::ZERO;
        Vec::new()
    }

    fn restored(&mut self, _: View<'_, Store>, _: Now) -> Decision {
        Decision::nothing()
    }

    fn timer(&mut self, view: View<'_, Store>, now: Now, timer: Timer) -> Decision {
        match timer {
            Timer::Prune => {
                let needed = view
                    .committed
                    .entries()
                    .chain(view.replicated.entries())
                    .map(|(_, stored)| stored.snapshot_offset);
                let oldest_needed = needed.fold(view.high_watermark, Offset::min);

                // The new bound is applied only at the next pruning, when the snapshots above it are on disk.
                let due = std::mem::replace(&mut self.prunable, oldest_needed);
                let effects = Vec::from_iter((due > Offset::ZERO).then_some(due));
                Decision { effects, timers: vec![self.arm(timer, now)], ..Decision::nothing() }
            }
            Timer::SnapshotCold => self.snapshot_cold(view.replicated, now),
            Timer::RemoveDeleted => {
                let deleted =
                    view.replicated.entries().filter(|(key, _)| self.image.topic_by_id(key.topic).is_none());
                self.write_batch(timer, deleted.map(|(key, _)| store::tombstone(key)), now).0
            }
        }
    }
}

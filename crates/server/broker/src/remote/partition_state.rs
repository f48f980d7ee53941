//! What tiered storage remembers about each partition. The rounds keep this state in step with the replica's role.
//!
//! ```text
//!  each kind of task:  idle ─begin─► running ─end─► idle
//!                                       └─► a follower's start, the damaged segments, the next reconciliation
//! ```
//! Invariant: a partition runs at most one task of each kind, and only that task stores its result. The methods of
//! [`PartitionState`] assert it. A task outlives its replica's role, so a removed partition keeps its running tasks,
//! and the round after their end drops what they stored.

use std::collections::{BTreeMap, BTreeSet};

use base::ids::LeaderEpoch;
use base::sync::Mutex;
use base::time::MonoTime;
use base::uuid::Uuid;
use storage::remote::RemoteStart;

use super::Kind;
use super::scrub::Suspects;
use super::segment_age::Observed;
use crate::partition::TopicIdPartition;

/// The state of all partitions. The closures of `read` and `update` run under its lock, so they must not call either
/// again.
#[derive(Default)]
pub(super) struct PartitionStates(Mutex<BTreeMap<TopicIdPartition, PartitionState>>);

#[derive(Default)]
pub(super) struct PartitionState {
    running: BTreeSet<Kind>,
    /// The last failure of each kind of task. An entry stays until its task succeeds.
    failures: BTreeMap<Kind, String>,
    /// The segments that the replica could not read, or has found damaged.
    suspects: Suspects,
    /// The state from which a follower restarts in a leader epoch, kept until its fetcher takes it.
    follower_start: Option<(LeaderEpoch, RemoteStart)>,
    reconciliation: Option<Reconciliation>,
    active_segment: Observed,
}

/// This broker's role for a partition.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Leader,
    Follower,
    /// The replica is gone or offline, or its topic is no longer tiered.
    Removed,
}

/// When a leader lists the store next.
#[derive(Clone, Copy)]
pub(super) struct Reconciliation {
    /// The time of the next listing that sweeps orphans.
    pub(super) sweep_at: MonoTime,
    /// The earliest time of a listing that fills a hole, or that follows a failure.
    pub(super) retry_at: MonoTime,
}

impl PartitionStates {
    /// Reads a partition's state. Returns `None` if nothing is known about the partition.
    pub(super) fn read<T>(
        &self,
        partition: TopicIdPartition,
        read: impl FnOnce(&PartitionState) -> T,
    ) -> Option<T> {
        self.0.lock().get(&partition).map(read)
    }

    pub(super) fn update<T>(
        &self,
        partition: TopicIdPartition,
        update: impl FnOnce(&mut PartitionState) -> T,
    ) -> T {
        update(self.0.lock().entry(partition).or_default())
    }

    pub(super) fn has_failed(&self, partition: TopicIdPartition, kind: Kind) -> bool {
        self.read(partition, |state| state.failures.contains_key(&kind)) == Some(true)
    }

    pub(super) fn has_suspects(&self, partition: TopicIdPartition) -> bool {
        self.read(partition, |state| !state.suspects.is_empty()) == Some(true)
    }

    /// Drops what does not belong to each partition's role, and all of a removed partition.
    pub(super) fn apply_roles(&self, role_of: impl Fn(&TopicIdPartition) -> Role) {
        self.0.lock().retain(|partition, state| {
            let role = role_of(partition);
            state.apply_role(role);
            role != Role::Removed || !state.running.is_empty()
        });
    }
}

impl PartitionState {
    fn apply_role(&mut self, role: Role) {
        self.failures.retain(|kind, _| kind.applies_to(role));
        match role {
            Role::Leader => self.follower_start = None,
            Role::Follower => {
                self.reconciliation = None;
                self.active_segment = Observed::Never;
            }
            Role::Removed => *self = Self { running: std::mem::take(&mut self.running), ..Self::default() },
        }
    }

    /// Marks a kind of task as running. Returns false if it is running already.
    pub(super) fn begin(&mut self, kind: Kind) -> bool {
        self.running.insert(kind)
    }

    pub(super) fn end(&mut self, kind: Kind) {
        let was_running = self.running.remove(&kind);
        assert!(was_running, "a task ends only after it has begun");
    }

    fn assert_running(&self, kind: Kind) {
        assert!(self.running.contains(&kind), "only a running {kind:?} task stores its result");
    }

    pub(super) fn failures(&self) -> &BTreeMap<Kind, String> {
        &self.failures
    }

    /// Records a failure. Returns whether it is the first since a success.
    pub(super) fn fail(&mut self, kind: Kind, reason: String) -> bool {
        self.failures.insert(kind, reason).is_none()
    }

    /// Records a success. Returns whether it ends a failure.
    pub(super) fn succeed(&mut self, kind: Kind) -> bool {
        self.failures.remove(&kind).is_some()
    }

    pub(super) fn suspects(&self) -> &Suspects {
        &self.suspects
    }

    /// Adds a segment for the next scrub to examine. The first chunk that could not be read is remembered.
    pub(super) fn suspect(&mut self, segment: Uuid, chunk: Option<u32>) {
        let suspect = self.suspects.entry(segment).or_default();
        suspect.chunk = suspect.chunk.or(chunk);
    }

    /// Replaces the suspects that a scrub has `examined` with the segments that it found `damaged`.
    pub(super) fn on_scrubbed(&mut self, examined: &Suspects, damaged: Suspects) {
        self.assert_running(Kind::Scrub);
        self.suspects.retain(|id, _| !examined.contains_key(id));
        self.suspects.extend(damaged);
    }

    pub(super) fn on_follower_start_built(&mut self, epoch: LeaderEpoch, start: RemoteStart) {
        self.assert_running(Kind::StartFollower);
        self.follower_start = Some((epoch, start));
    }

    /// Takes the state from which the follower restarts. A state that was built in another leader epoch is dropped.
    pub(super) fn take_follower_start(&mut self, epoch: LeaderEpoch) -> Option<RemoteStart> {
        let (built_in, start) = self.follower_start.take()?;
        (built_in == epoch).then_some(start)
    }

    /// Returns the next reconciliation, which `first` schedules for a new leader.
    pub(super) fn next_reconciliation(&mut self, first: impl FnOnce() -> Reconciliation) -> Reconciliation {
        *self.reconciliation.get_or_insert_with(first)
    }

    pub(super) fn on_reconciled(&mut self, next: Reconciliation) {
        self.assert_running(Kind::Reconcile);
        self.reconciliation = Some(next);
    }

    pub(super) fn active_segment(&self) -> Observed {
        self.active_segment
    }

    pub(super) fn set_active_segment(&mut self, observed: Observed) {
        self.active_segment = observed;
    }
}

impl Kind {
    /// Returns whether a replica in `role` repeats this kind of task after a failure.
    fn applies_to(self, role: Role) -> bool {
        match self {
            Self::ReadMetadata
            | Self::CheckOwner
            | Self::Download
            | Self::DeleteLocal
            | Self::Scrub
            | Self::RepairLocal => role != Role::Removed,
            Self::StartFollower => role == Role::Follower,
            Self::CheckLogEnd | Self::Upload | Self::Delete | Self::Reconcile => role == Role::Leader,
        }
    }
}

#[cfg(test)]
mod tests {
    use base::ids::{PartitionIndex, TopicId};

    use super::*;

    const PARTITION: TopicIdPartition = (TopicId(Uuid::ZERO), PartitionIndex(0));
    const NEXT: Reconciliation = Reconciliation { sweep_at: MonoTime(1), retry_at: MonoTime(1) };

    #[test]
    fn a_role_keeps_only_its_own_state() {
        for (role, failures, has_suspects, has_schedule) in [
            (Role::Leader, &[Kind::Upload, Kind::Download][..], true, true),
            (Role::Follower, &[Kind::Download, Kind::StartFollower], true, false),
            (Role::Removed, &[], false, false),
        ] {
            let mut state = PartitionState::default();
            for kind in [Kind::Upload, Kind::Download, Kind::StartFollower] {
                state.fail(kind, "the store is down".to_owned());
            }
            state.suspect(Uuid::ZERO, None);
            state.next_reconciliation(|| NEXT);
            state.set_active_segment(Observed::Uploaded);
            state.apply_role(role);
            assert_eq!(state.failures.keys().copied().collect::<Vec<_>>(), failures);
            assert_eq!(!state.suspects.is_empty(), has_suspects);
            assert_eq!(state.reconciliation.is_some(), has_schedule);
            assert_eq!(matches!(state.active_segment, Observed::Uploaded), has_schedule);
        }
    }

    #[test]
    fn a_removed_partition_is_forgotten_once_its_tasks_have_ended() {
        let states = PartitionStates::default();
        assert!(states.update(PARTITION, |state| state.begin(Kind::Reconcile)));
        states.apply_roles(|_| Role::Removed);
        assert!(!states.update(PARTITION, |state| state.begin(Kind::Reconcile)), "the first still runs");
        states.update(PARTITION, |state| state.on_reconciled(NEXT));
        states.update(PARTITION, |state| state.end(Kind::Reconcile));
        states.apply_roles(|_| Role::Removed);
        assert!(states.0.lock().is_empty());
    }

    #[test]
    #[should_panic(expected = "only a running Reconcile task stores its result")]
    fn a_task_that_has_ended_stores_nothing() {
        let mut state = PartitionState::default();
        state.begin(Kind::Reconcile);
        state.end(Kind::Reconcile);
        state.on_reconciled(NEXT);
    }
}

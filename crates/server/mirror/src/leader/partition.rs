//! The mirror partitions that this broker leads.
//!
//! Invariant: a [`Partition`] is one attempt to copy, with one local leader epoch and one source leader. After any error
//! or change the attempt is replaced, and the next one compares the logs again. A replaced attempt cannot change the
//! log:
//! [`Partition::apply`] enforces that.
//!
//! ```text
//!  Mirroring, Promoting   new ─► routed ◄─► aligned: appends batches
//!  Truncating             new ─► routed ◄─► aligned ─all replicas have the log─► ready
//!  Stopping, Stopped      new ─its transactions have ended─► ready
//! ```
//! The topic's state is fixed for an attempt. The assertions check the order of this crate's own steps, which no
//! response and no stored state can change.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use base::ids::LeaderEpoch;
use base::ids::Offset;
use base::time::MonoTime;
use base::uuid::Uuid;
use broker::partition::PartitionHandle;
use broker::shard::{MirrorError, MirrorOp, Mirrored, Op};
use futures_channel::oneshot;
use reports::mirrors::{PartitionMirror, PartitionReport, PartitionState, State, TopicCommand, TopicMirror};

use crate::error::{Error, Result};
use crate::local::{Local, PartitionKey, changes_of};
use crate::mirror::View;
use crate::source::Route;
use crate::tasks::grouped;

/// The backoff after a transient error.
const RETRY_MS: i64 = 100;
/// The backoff after any other error, and after commands were sent to the controller.
const FAILED_RETRY_MS: i64 = 1000;

/// One attempt to copy a partition.
#[derive(Clone)]
pub(crate) struct Partition {
    pub(super) key: PartitionKey,
    pub(super) handle: PartitionHandle,
    /// The partition's leader epoch in this cluster.
    pub(super) epoch: LeaderEpoch,
    pub(super) source_id: Option<Uuid>,
    pub(super) topic: Rc<TopicMirror>,
    pub(super) stored: PartitionMirror,
    pub(super) progress: Rc<Progress>,
    /// When the attempt may begin.
    pub(super) retry_at: MonoTime,
    route: OnceCell<Route>,
    /// When the source's log was last known to continue the local log.
    aligned_at: Cell<Option<MonoTime>>,
    is_ready: Cell<bool>,
    is_replaced: Cell<bool>,
}

/// What the attempts of one leader have learned.
#[derive(Default)]
pub(super) struct Progress {
    pub(super) error: RefCell<Option<Error>>,
    pub(super) log: Cell<Mirrored>,
    /// The source's log start offset and high watermark.
    pub(super) source: Cell<Option<(i64, i64)>>,
    pub(super) fetched_at: Cell<MonoTime>,
    pub(super) appended_at: Cell<MonoTime>,
    /// The first offset of the transactions that the stop aborted: see [`PartitionMirror::aborted_from`].
    pub(super) aborted_from: Cell<Option<i64>>,
    /// A wall clock time before which the source had no record that the copy lacks.
    pub(super) complete_ms: Cell<Option<i64>>,
    /// A high watermark of the source, and the time at which it was seen. That time becomes `complete_ms` once the
    /// copy reaches the offset.
    target: Cell<Option<(i64, i64)>>,
}

/// Commands that an attempt ends with.
pub(super) type Commands = Vec<TopicCommand>;

/// The current attempt of each mirror partition that this broker leads.
#[derive(Default)]
pub(crate) struct Partitions(RefCell<BTreeMap<PartitionKey, Rc<Partition>>>);

impl Partitions {
    pub(crate) fn all(&self) -> Vec<Rc<Partition>> {
        self.0.borrow().values().cloned().collect()
    }

    /// Starts an attempt for each led partition whose leader epoch or stored state has changed, and ends the attempts
    /// that no longer apply.
    pub(crate) fn on_metadata_update(&self, local: &Local, view: &View) {
        let mut before = self.0.take();
        let now = local.now();
        for (name, copy) in &view.topics {
            let topic = Rc::new(copy.stored.clone());
            let led =
                copy.topic.partitions.iter().filter(|(_, partition)| partition.leader == local.broker.node());
            for (index, partition) in led {
                let Some(handle) = local.broker.hosted(copy.topic.id, *index) else { continue };
                let key = (name.clone(), index.0);
                let stored = view.image.partition_mirror(name, index.0);

                // An earlier attempt counts only if it copied the same topic into the same log.
                let earlier = before.get(&key).filter(|earlier| {
                    Arc::ptr_eq(&earlier.handle.shared, &handle.shared)
                        && earlier.topic.since_ms == topic.since_ms
                });

                // The attempt goes on if nothing that it depends on has changed. Otherwise a new one takes over only
                // its `progress`, and the old one stays in `before`, to be marked as replaced below.
                if earlier.is_some_and(|earlier| {
                    earlier.epoch == partition.leader_epoch && earlier.stored == stored
                }) {
                    self.0.borrow_mut().extend(before.remove_entry(&key));
                    continue;
                }

                let progress = earlier.map_or_else(
                    || Rc::new(Progress { fetched_at: now.into(), ..Progress::default() }),
                    |earlier| earlier.progress.clone(),
                );
                let attempt = Partition {
                    key: key.clone(),
                    handle,
                    epoch: partition.leader_epoch,
                    source_id: copy.source_id(),
                    topic: topic.clone(),
                    stored,
                    progress,
                    retry_at: now,
                    route: OnceCell::new(),
                    aligned_at: Cell::new(None),
                    is_ready: Cell::new(false),
                    is_replaced: Cell::new(false),
                };
                self.0.borrow_mut().insert(key, Rc::new(attempt));
            }
        }

        for attempt in before.values() {
            attempt.mark_replaced();
        }
    }

    /// Ends an attempt, and starts the next at once.
    pub(super) fn restart(&self, partition: &Partition) {
        self.replace(partition, MonoTime(0));
    }

    /// Ends an attempt with an error, and starts the next after a backoff.
    pub(super) fn retry(&self, local: &Local, partition: &Partition, error: Error) {
        if partition.is_replaced() {
            return;
        }

        let earlier = partition.progress.error.replace(Some(error.clone()));
        if !error.is_transient() {
            partition.progress.source.take();
        }
        if !error.is_transient() && earlier.is_none_or(|earlier| earlier.is_transient()) {
            tracing::error!(topic = partition.key.0, partition = partition.key.1, %error, "cannot mirror");
        }

        self.replace(
            partition,
            local.now().plus_ms(if error.is_transient() { RETRY_MS } else { FAILED_RETRY_MS }),
        );
    }

    /// Ends the attempts that failed or have commands for the controller, and sends those commands.
    pub(super) async fn conclude(
        &self,
        local: &Local,
        outcomes: impl Iterator<Item = (Rc<Partition>, Result<Commands>)>,
    ) {
        let mut ended = Vec::new();
        for (partition, outcome) in outcomes.filter(|(partition, _)| !partition.is_replaced()) {
            match outcome {
                Err(error) => self.retry(local, &partition, error),
                Ok(commands) if commands.is_empty() => {}
                Ok(commands) => {
                    tracing::info!(
                        topic = partition.key.0,
                        ?commands,
                        "changing the state of a mirror topic"
                    );

                    // The next attempt waits, unless the changed state arrives in the metadata first and replaces it.
                    self.replace(&partition, local.now().plus_ms(FAILED_RETRY_MS));
                    ended.push((partition.key.0.clone(), (partition, commands)));
                }
            }
        }

        // Each topic gets one change. `ExpectLeader` makes the controller refuse it if one of these partitions has
        // another leader epoch by now.
        let ended = grouped(ended);
        let topics = ended.iter().map(|(name, partitions)| {
            let expectations = partitions.iter().map(|(partition, _)| TopicCommand::ExpectLeader {
                partition: partition.key.1,
                leader_epoch: partition.epoch.0,
            });
            let commands: Vec<_> =
                expectations.chain(partitions.iter().flat_map(|(_, commands)| commands.clone())).collect();
            (name.clone(), changes_of(&commands))
        });

        if !ended.is_empty() {
            for (name, error) in local.alter_topics(topics).await {
                for (partition, _) in ended.get(&name).into_iter().flatten() {
                    partition.progress.error.replace(Some(error.clone()));
                }
            }
        }
    }

    fn replace(&self, partition: &Partition, retry_at: MonoTime) {
        if !partition.is_replaced() {
            partition.mark_replaced();
            let next = Partition {
                retry_at,
                route: OnceCell::new(),
                aligned_at: Cell::new(None),
                is_ready: Cell::new(false),
                is_replaced: Cell::new(false),
                ..partition.clone()
            };
            let current = self.0.borrow_mut().insert(next.key.clone(), Rc::new(next));
            assert!(
                current.is_some_and(|current| std::ptr::eq(&*current, partition)),
                "a partition has one attempt at a time"
            );
        }
    }
}

pub(super) fn topics(partitions: &[Rc<Partition>]) -> Vec<&str> {
    partitions.iter().map(|partition| partition.key.0.as_str()).collect()
}

/// Writes the checkpoints if a log was truncated. A stale recovery point would mark later appends as fsynced.
pub(super) fn checkpoint_cuts<'a>(local: &Local, results: impl IntoIterator<Item = &'a Result<Mirrored>>) {
    if results.into_iter().flatten().any(|log| log.is_cut) {
        local.host.write_checkpoints();
    }
}

impl Partition {
    pub(super) fn needs_source(&self) -> bool {
        matches!(self.topic.state, State::Truncating | State::Mirroring | State::Promoting)
            && self.stored.failure.is_none()
    }

    pub(super) fn is_aligned(&self) -> bool {
        self.aligned_at.get().is_some()
    }

    pub(super) fn is_ready(&self) -> bool {
        self.is_ready.get()
    }

    pub(super) fn is_replaced(&self) -> bool {
        self.is_replaced.get()
    }

    pub(super) fn set_route(&self, route: Route) {
        assert!(self.needs_source(), "a paused, stopped or failed partition does not contact the source");
        let is_first = self.route.set(route).is_ok();
        assert!(is_first, "an attempt has one source leader");
    }

    /// Records that the source's log continued the local log at the time `at`.
    pub(super) fn mark_aligned(&self, at: MonoTime) {
        assert!(self.route().is_some(), "a log is aligned with a known source leader");
        self.aligned_at.set(Some(at));
    }

    /// Requires a new comparison if the last one is at least `age_ms_max` old.
    pub(super) fn expire_alignment(&self, now: MonoTime, age_ms_max: i64) {
        self.aligned_at.update(|at| at.filter(|at| now < at.plus_ms(age_ms_max)));
    }

    /// Records whether the partition has done what its topic's state requires of it.
    pub(super) fn set_ready(&self, is_ready: bool) {
        let is_truncated = self.topic.state == State::Truncating && self.is_aligned();
        let has_stopped = self.topic.state == State::Stopping || self.stored.stopped_at.is_some();
        assert!(is_truncated || has_stopped, "only a truncation or a stop makes a partition ready");
        self.is_ready.set(is_ready);
    }

    fn mark_replaced(&self) {
        assert!(!self.is_replaced(), "an attempt ends once");
        self.is_replaced.set(true);
    }

    pub(super) fn route(&self) -> Option<&Route> {
        self.route.get()
    }

    /// Returns the route of a partition that is known to have one.
    pub(super) fn routed(&self) -> &Route {
        self.route.get().expect("a fetcher gets only partitions with a route")
    }

    pub(super) fn log_end(&self) -> i64 {
        self.handle.shared.reader().ends().log_end.0
    }

    /// Returns the offset to fetch next.
    pub(super) fn position(&self) -> i64 {
        self.stored.position(self.log_end())
    }

    pub(super) fn change(&self, change: reports::mirrors::PartitionChange) -> TopicCommand {
        TopicCommand::Partition(self.key.1, change)
    }

    /// Runs an operation on the partition's log, in its shard. A replaced attempt gets `NotLeader`, and changes
    /// nothing.
    pub(super) async fn apply(&self, op: MirrorOp) -> Result<Mirrored> {
        let state = self.topic.state;
        assert!(is_allowed(&op, state, self.is_aligned()), "a log operation is out of order in {state:?}");
        let (sender, receiver) = oneshot::channel();
        let op =
            Op::Mirror(self.handle.slot, self.epoch, op, Box::new(move |result| _ = sender.send(result)));
        if self.is_replaced() {
            drop(op);
        } else {
            self.handle.shard.submit_one(op);
        }
        let log = receiver.await.unwrap_or(Err(MirrorError::NotLeader)).map_err(Arc::new)?;
        self.progress.log.set(log);
        Ok(log)
    }

    /// Records a successful fetch, after its batches were appended.
    pub(super) fn on_fetched(&self, now: base::time::Now) {
        let progress = &self.progress;
        let position = self.position();
        progress.error.take();
        progress.fetched_at.set(now.mono);

        // The copy is complete up to the time at which the source had a high watermark that the copy has now reached.
        let Some((_, source_end)) = progress.source.get() else { return };
        let latest = (source_end, now.wall.0);
        let (offset, time) = progress.target.get().filter(|_| position < source_end).unwrap_or(latest);
        if position >= offset {
            progress.complete_ms.set(Some(time));
            progress.target.set(Some(latest));
        } else {
            progress.target.set(Some((offset, time)));
        }
    }

    /// Returns the partition's part of the mirror's status.
    pub(crate) fn report(&self, local: &Local) -> PartitionReport {
        let reader = self.handle.shared.reader();
        let progress = &self.progress;
        let now = local.host.now();
        let ends = reader.ends();
        let error = progress.error.borrow();
        let error = error.as_ref().filter(|_| !matches!(self.topic.state, State::Paused | State::Stopped));

        // After a stop, the copied records end where this cluster's own records begin.
        let own_start = self
            .topic
            .stop
            .as_ref()
            .map(|stop| reader.start_of_epoch(LeaderEpoch(stop.leader_epoch)).unwrap_or(ends.log_end));
        let end = self.stored.stopped_at.unwrap_or(own_start.unwrap_or(ends.high_watermark).0);

        let mut report = PartitionReport::default();
        (report.topic, report.partition) = self.key.clone();
        report.state = match self.topic.state {
            State::Paused => PartitionState::Paused,
            State::Stopping => PartitionState::Stopping,
            State::Stopped => PartitionState::Stopped,
            _ if self.stored.failure.is_some() || error.is_some_and(|error| !error.is_transient()) => {
                PartitionState::Failed
            }
            State::Mirroring | State::Promoting if self.is_aligned() => PartitionState::Mirroring,
            _ => PartitionState::LogAlignment,
        };
        report.leader_epoch = self.epoch.0;
        report.version = self.topic.version;

        report.stored = self.stored.clone();
        report.offsets = ends.log_start.0.min(end)..end;

        // `progress.source` has the source's log start offset and high watermark, once a fetch has returned them.
        report.source_offset =
            progress.source.get().filter(|_| self.stored.failure.is_none()).map(|(_, end)| end);

        // `complete_ms` is a time before which the source had no record that the copy lacks.
        report.lag_ms = match report.lag() {
            Some(0) => Some(0),
            lag => lag.and(progress.complete_ms.get()).map(|time| (now.wall.0 - time).max(0)),
        };
        report.fetch_age_ms = match error {
            // This leader has never reached the source, and knows only an upper bound.
            Some(Error::Connection { .. }) if progress.source.get().is_none() => {
                (now.wall.0 - self.topic.since_ms).max(0)
            }
            _ => now.mono.since(progress.fetched_at.get()).as_millis() as i64,
        };

        report.open_transaction = match self.topic.state {
            State::Stopped => self.stored.aborted_from,
            State::Stopping => progress.aborted_from.get(),
            _ => (ends.last_stable < ends.high_watermark).then_some(ends.last_stable.0),
        };
        report.last_epoch =
            reader.epoch_of(Offset(end - 1)).filter(|_| ends.log_start.0 < end).map(|epoch| epoch.0);
        report.is_ready = self.is_ready();
        report.error = self.stored.failure.clone().or(error.map(Error::to_string));
        report
    }
}

/// Returns whether an attempt may apply `op` while its topic is in `state`.
fn is_allowed(op: &MirrorOp, state: State, is_aligned: bool) -> bool {
    match (op, state) {
        (MirrorOp::Begin(_), State::Truncating | State::Mirroring | State::Promoting | State::Stopping) => {
            true
        }
        (MirrorOp::Truncate(_) | MirrorOp::TruncateTiered(_), State::Truncating) => !is_aligned,
        // An empty append only asks how far the replicas are.
        (MirrorOp::Append { batches, .. }, State::Truncating) => is_aligned && batches.is_empty(),
        (MirrorOp::Append { .. }, State::Mirroring | State::Promoting) => is_aligned,
        (MirrorOp::EndProducers(_), State::Stopping) => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use reports::mirrors::State::{Mirroring, Paused, Promoting, Stopped, Stopping, Truncating};

    use super::*;

    #[test]
    fn each_log_operation_is_allowed_only_in_its_states() {
        let check = |op: MirrorOp, unaligned: &[State], aligned: &[State]| {
            for state in [Truncating, Mirroring, Paused, Promoting, Stopping, Stopped] {
                assert_eq!(is_allowed(&op, state, false), unaligned.contains(&state), "{state:?}");
                assert_eq!(is_allowed(&op, state, true), aligned.contains(&state), "{state:?}, aligned");
            }
        };
        let append =
            |batches: &'static str| MirrorOp::Append { batches: batches.into(), log_start: Offset::ZERO };
        let active = [Truncating, Mirroring, Promoting, Stopping];
        check(MirrorOp::Begin(Offset::ZERO), &active, &active);
        check(MirrorOp::Truncate(Offset::ZERO), &[Truncating], &[]);
        check(append(""), &[], &[Truncating, Mirroring, Promoting]);
        check(append("batch"), &[], &[Mirroring, Promoting]);
        check(MirrorOp::EndProducers(0..0), &[Stopping], &[Stopping]);
    }
}

//! One coordinator partition that this node leads: its state machine and its pending replies.
//!
//! ```text
//!  Loading ─► Active    the log was replayed
//!     └─────► Failed    loading failed: requests get COORDINATOR_NOT_AVAILABLE until the next leader epoch
//! ```

use std::collections::HashMap;
use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, Offset, PartitionIndex};
use base::time::{MonoTime, Now};
use machine::{Failure, Output, Shard, Ticket};
use replication::acks::Acks;
use storage::append::Origin;
use wire::compress::Compression;

use super::batches::{Batches, EncodedBatch, StagedWrite};
use super::load::Loaded;
use super::{CoordinatorQueue, Election, Logged, OnEffect, OnReply};
use crate::partition::PartitionHandle;
use crate::shard::{Append, Appender, CoordinatorPart, MISPLACED, Op, Outcome};

/// A coordinator partition in one leader epoch.
pub(super) struct CoordinatorPartition<M: Logged> {
    partition: PartitionIndex,
    epoch: LeaderEpoch,
    handle: PartitionHandle,
    on_effect: OnEffect<M>,
    state: LoadState<M>,
    /// When the machine's first timer is due, as of the last [`CoordinatorPartition::tick`].
    next_timeout: Option<MonoTime>,
}

enum LoadState<M: Logged> {
    /// Holds the state machine until the log is replayed.
    Loading(M),
    Active(Box<ActiveCoordinator<M>>),
    Failed,
}

struct ActiveCoordinator<M: Logged> {
    shard: Shard<M>,
    /// The log end offset at load. Until the high watermark reaches it, the committed state here may be older
    /// than what a previous leader has exposed.
    loaded_end: Offset,
    waiting: HashMap<Ticket, OnReply<M::Reply>>,
    next_ticket: Ticket,
    /// Records that are not yet submitted to the shard.
    staged: Vec<StagedWrite<M>>,
    /// Side effects of committed records that have not run yet.
    effects: Vec<M::Effect>,
    outputs: Vec<Output<M>>,
}

impl<M: Logged> CoordinatorPartition<M> {
    pub(super) fn new(election: Election<M>) -> Self {
        let Election { partition, epoch, handle, machine, on_effect } = election;
        Self { partition, epoch, handle, on_effect, state: LoadState::Loading(machine), next_timeout: None }
    }

    pub(super) fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// Returns the state machine for a read, once its committed state is at least as new as any that a
    /// previous leader exposed.
    ///
    /// # Errors
    /// COORDINATOR_LOAD_IN_PROGRESS until then, and COORDINATOR_NOT_AVAILABLE if loading failed.
    pub(super) fn shard(&self) -> Result<&Shard<M>, ErrorCode> {
        match &self.state {
            LoadState::Loading(_) => Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS),
            LoadState::Active(active) if active.shard.high_watermark() < active.loaded_end => {
                Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS)
            }
            LoadState::Active(active) => Ok(&active.shard),
            LoadState::Failed => Err(ErrorCode::COORDINATOR_NOT_AVAILABLE),
        }
    }

    /// Activates the partition with its loaded state, or marks it as failed.
    pub(super) fn loaded(
        &mut self,
        loaded: Result<Loaded<M::Replicated>, String>,
        write_timeout_ms: i64,
        now: Now,
    ) {
        let (topic, partition) = (&self.handle.shared.topic, self.partition);
        let loaded = match loaded {
            Ok(loaded) => loaded,
            Err(reason) => {
                tracing::error!(%topic, %partition, reason, "cannot load a coordinator's log; its requests are rejected");
                self.state = LoadState::Failed;
                return;
            }
        };

        let LoadState::Loading(machine) = std::mem::replace(&mut self.state, LoadState::Failed) else {
            return;
        };
        tracing::debug!(%topic, %partition, epoch = %self.epoch, end = %loaded.log_end, "coordinator loaded");

        let mut shard = Shard::new(M::Replicated::default(), machine).with_write_timeout_ms(write_timeout_ms);
        shard.load(loaded.committed, loaded.high_watermark, loaded.replicated, loaded.log_end);
        let mut active = ActiveCoordinator {
            shard,
            loaded_end: loaded.log_end,
            waiting: HashMap::new(),
            next_ticket: 0,
            staged: Vec::new(),
            effects: Vec::new(),
            outputs: Vec::new(),
        };

        // `elected` lets the state machine initialize itself from the loaded state, for example by starting its
        // timers.
        active.shard.elected(self.epoch, loaded.log_end, now, &mut active.outputs);

        // The argument is the error for operations whose append has failed.
        active.process_outputs(ErrorCode::NOT_COORDINATOR);
        self.state = LoadState::Active(Box::new(active));
    }

    /// Subscribes to the commit of the records that were loaded above the high watermark, because replies that depend
    /// on those records wait for their commit.
    pub(super) fn await_commit(&self, queue: &Arc<CoordinatorQueue<M>>) {
        if matches!(&self.state, LoadState::Active(active) if active.shard.uncommitted() > 0) {
            let op = Op::AwaitCommit(
                self.handle.slot,
                Appender::Coordinator(self.part(queue, None, Origin::Coordinator)),
            );
            self.handle.shard.submit_one(op);
        }
    }

    pub(super) fn submit(&mut self, request: M::Request, on_reply: OnReply<M::Reply>, now: Now) {
        match &mut self.state {
            LoadState::Active(active) => {
                let ticket = active.next_ticket;
                active.next_ticket += 1;
                active.waiting.insert(ticket, on_reply);
                active.shard.submit(ticket, request, now, &mut active.outputs);
                active.process_outputs(ErrorCode::NOT_COORDINATOR);
            }
            LoadState::Loading(_) => on_reply(Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS)),
            LoadState::Failed => on_reply(Err(ErrorCode::COORDINATOR_NOT_AVAILABLE)),
        }
    }

    /// Fires the timers that are due. Call this after the other events of a run.
    pub(super) fn tick(&mut self, now: Now) {
        self.next_timeout = match &mut self.state {
            LoadState::Active(active) => {
                if active.shard.next_timeout().is_some_and(|at| at <= now.mono) {
                    active.shard.tick(now, &mut active.outputs);
                    active.process_outputs(ErrorCode::NOT_COORDINATOR);
                }
                active.shard.next_timeout()
            }
            LoadState::Loading(_) | LoadState::Failed => None,
        };
    }

    /// Returns the earliest timer as of the last [`CoordinatorPartition::tick`].
    pub(super) fn next_timeout(&self) -> Option<MonoTime> {
        self.next_timeout
    }

    /// Runs the side effects of committed records, and submits the staged records to the shard.
    pub(super) fn write(&mut self, queue: &Arc<CoordinatorQueue<M>>, compression: Compression, now: Now) {
        let LoadState::Active(active) = &mut self.state else { return };
        for effect in active.effects.drain(..) {
            (self.on_effect)(self.partition, effect, now);
        }

        if active.staged.is_empty() {
            return;
        }
        let staged = std::mem::take(&mut active.staged);
        let batches = Batches::new(staged, self.handle.shared.clone(), compression, now.wall);
        let slot = self.handle.slot;
        let mut ops = batches.map(|EncodedBatch { base, batch, origin }| {
            let appender = Appender::Coordinator(self.part(queue, Some(base), origin));
            Op::Append(Append { slot, batch, acks: Acks::All, appender })
        });
        self.handle.shard.submit(&mut ops.by_ref().collect());
    }

    /// Handles an append result. Returns the partition, to be reloaded, if the log end offset differs from
    /// what the state machine expected.
    pub(super) fn on_append_result(&mut self, outcome: Outcome, now: Now) -> Option<Election<M>> {
        let LoadState::Active(active) = &mut self.state else { return None };
        let epoch = self.epoch;
        match outcome {
            Outcome::Committed(end) => {
                active.shard.committed_to(epoch, end, &mut active.outputs);
                active.process_outputs(ErrorCode::NOT_COORDINATOR);
            }
            // The batches that follow a rejected batch fail with `MISPLACED` too. They were already reverted with that
            // batch, so the state machine no longer has them, and they need no reload.
            Outcome::Refused(base, MISPLACED) if active.shard.has_write_at(base) => {
                return self.reload();
            }
            Outcome::Refused(base, code) => {
                active.staged.retain(|staged| staged.base < base);
                active.shard.append_failed(epoch, base, now, &mut active.outputs);
                active.process_outputs(client_error(code));
            }
        }
        None
    }

    fn reload(&mut self) -> Option<Election<M>> {
        let LoadState::Active(active) = std::mem::replace(&mut self.state, LoadState::Failed) else {
            return None;
        };
        let (handle, on_effect) = (self.handle.clone(), self.on_effect.clone());
        let machine = active.resign();
        Some(Election { partition: self.partition, epoch: self.epoch, handle, machine, on_effect })
    }

    /// Fails the pending replies with NOT_COORDINATOR.
    pub(super) fn resign(self) {
        if let LoadState::Active(active) = self.state {
            active.resign();
        }
    }

    fn part(
        &self,
        queue: &Arc<CoordinatorQueue<M>>,
        base: Option<Offset>,
        origin: Origin,
    ) -> CoordinatorPart {
        let listener = queue.clone();
        CoordinatorPart { listener, partition: self.partition, epoch: self.epoch, base, origin }
    }
}

impl<M: Logged> ActiveCoordinator<M> {
    /// Processes the state machine's outputs. `append_error` is the error for operations whose append failed.
    fn process_outputs(&mut self, append_error: ErrorCode) {
        for output in self.outputs.drain(..) {
            match output {
                Output::Append { base, records, in_transaction, .. } => {
                    self.staged.push(StagedWrite { base, records, in_transaction });
                }
                Output::Effect(effect) => self.effects.push(effect),
                Output::Reply(ticket, result) => {
                    let Some(on_reply) = self.waiting.remove(&ticket) else { continue };
                    on_reply(result.map_err(|failure| match failure {
                        Failure::NotLeader => ErrorCode::NOT_COORDINATOR,
                        Failure::AppendFailed => append_error,
                        Failure::Undone => reverted_error(append_error),
                        Failure::TimedOut => ErrorCode::COORDINATOR_NOT_AVAILABLE,
                    }));
                }
            }
        }
    }

    /// Fails the pending replies with NOT_COORDINATOR, and returns the state machine.
    fn resign(mut self) -> M {
        self.shard.resigned(&mut self.outputs);
        self.process_outputs(ErrorCode::NOT_COORDINATOR);
        self.shard.into_leader_state()
    }
}

/// Returns the error for an operation that was reverted because an earlier append failed with `code`. Errors
/// that are specific to that append's producer become retriable.
fn reverted_error(code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::INVALID_PRODUCER_EPOCH
        | ErrorCode::INVALID_TXN_STATE
        | ErrorCode::TRANSACTION_COORDINATOR_FENCED => ErrorCode::COORDINATOR_NOT_AVAILABLE,
        code => code,
    }
}

/// Maps an append error to the error that the coordinator's client gets.
fn client_error(code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
        | ErrorCode::NOT_ENOUGH_REPLICAS
        | ErrorCode::REQUEST_TIMED_OUT => ErrorCode::COORDINATOR_NOT_AVAILABLE,
        ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::KAFKA_STORAGE_ERROR => ErrorCode::NOT_COORDINATOR,
        ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::RECORD_LIST_TOO_LARGE | ErrorCode::INVALID_FETCH_SIZE => {
            ErrorCode::UNKNOWN_SERVER_ERROR
        }
        code => code,
    }
}

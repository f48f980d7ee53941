//! The state machine of one `__transaction_state` partition: dispatches requests and timers to their
//! handlers.

mod add_partitions;
mod end_txn;
mod init_producer_id;
mod markers;
mod timeouts;

use std::collections::{BTreeMap, HashMap};

use base::error_code::ErrorCode;
use base::ids::Offset;
use base::time::Now;
use machine::{ExpiryClock, LeaderState, Ticket, TimerChange, View};

use crate::request::{Ending, Reply, Settings, TransactionRequest, WriteMarkers};
use crate::state::{Transaction, Transactions};
use crate::{Record, TransactionalId};

use add_partitions::AddPartitionsRequest;
use init_producer_id::EpochBump;

/// The outcome of one request or timer: records to append, replies, marker writes and timer changes.
pub(crate) type Decision = machine::Decision<TransactionCoordinator>;

/// The transaction coordinator of one `__transaction_state` partition. It runs on that partition's leader.
#[derive(Debug)]
pub struct TransactionCoordinator {
    settings: Settings,
    /// The last epoch bump that each producer requested itself, so that a retried InitProducerId gets the
    /// same response. Not persisted.
    epoch_bumps: HashMap<TransactionalId, EpochBump>,
    /// Transactions in PrepareCommit or PrepareAbort, with the partitions that still lack a marker. An entry
    /// outlives its last marker, so that the Complete record can be appended again if its append fails.
    pending_markers: BTreeMap<TransactionalId, Ending>,
    /// For each transaction in `pending_markers`, the log end offset when its markers were last requested. The request
    /// waits until that offset is committed, so a rollback below it drops the request.
    markers_requested_at: HashMap<TransactionalId, Offset>,
    /// AddPartitionsToTxn requests for the next transaction, parked until the previous one completes.
    parked: BTreeMap<TransactionalId, Vec<AddPartitionsRequest>>,
    expiry_clock: ExpiryClock,
}

/// A timer of the transaction coordinator.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// The periodic scan that aborts timed-out transactions.
    TimeoutScan,
    /// The periodic scan that expires unused transactional ids.
    Expiry,
    /// The end of the backoff before a transaction's missing markers are sent again.
    Markers(TransactionalId),
    /// The timeout of the AddPartitionsToTxn requests that are parked on this transactional id.
    ParkedTimeout(TransactionalId),
}

/// The read-only inputs of a decision.
#[derive(Clone, Copy)]
struct Context<'a> {
    transactions: &'a Transactions,
    /// The coordinator epoch: the leader epoch of the `__transaction_state` partition.
    epoch: i32,
    log_end: Offset,
    now: Now,
}

impl<'a> Context<'a> {
    fn new(view: &View<'a, Transactions>, now: Now) -> Self {
        Self { transactions: view.replicated, epoch: view.epoch.0, log_end: view.next_offset, now }
    }
}

impl TransactionCoordinator {
    /// Creates a coordinator that is not the leader yet.
    pub fn new(settings: Settings) -> Self {
        Self {
            settings,
            epoch_bumps: HashMap::new(),
            pending_markers: BTreeMap::new(),
            markers_requested_at: HashMap::new(),
            parked: BTreeMap::new(),
            expiry_clock: ExpiryClock::default(),
        }
    }

    /// Returns the current settings.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Sends the markers of each prepared transaction that has no entry in `pending_markers`.
    fn resume_ending(&mut self, context: Context<'_>, decision: &mut Decision) {
        let untracked = context.transactions.ending().filter(|id| !self.pending_markers.contains_key(*id));
        for id in untracked.cloned().collect::<Vec<_>>() {
            if let Some(transaction) = context.transactions.get(&id) {
                self.send_markers(context, &id, transaction, decision);
            }
        }
    }

    fn record(&self, id: &TransactionalId, transaction: &Transaction) -> Record {
        transaction.record(id, self.settings.transaction_version)
    }
}

fn refuse(code: ErrorCode) -> Decision {
    Decision::reply(Reply::Producer(Err(code)))
}

impl LeaderState for TransactionCoordinator {
    type Replicated = Transactions;
    type Request = TransactionRequest;
    type Reply = Reply;
    type Effect = WriteMarkers;
    type Timer = Timer;

    fn decide(
        &mut self,
        view: View<'_, Transactions>,
        now: Now,
        ticket: Ticket,
        operation: TransactionRequest,
    ) -> Decision {
        let context = Context::new(&view, now);
        match operation {
            TransactionRequest::InitProducerId { id, timeout_ms, current_producer, new_id } => {
                self.init_producer_id(context, &id, timeout_ms, current_producer, new_id)
            }
            TransactionRequest::AddPartitions { id, producer, partitions, version, may_wait } => {
                let request = AddPartitionsRequest { ticket, producer, partitions, version };
                self.add_partitions(context, &id, request, may_wait)
            }
            TransactionRequest::VerifyPartitions { id, producer, partitions } => {
                let code = add_partitions::verify(context.transactions.get(&id), producer, &partitions);
                Decision::reply(Reply::Verified(code))
            }
            TransactionRequest::EndTxn { id, producer, committed, version, new_id } => {
                self.end_txn(context, &id, producer, committed, version, new_id)
            }

            // The result of markers that were sent in another coordinator epoch is ignored.
            TransactionRequest::MarkersWritten { coordinator_epoch, .. }
                if coordinator_epoch != context.epoch =>
            {
                Decision::nothing()
            }
            TransactionRequest::MarkersWritten { id, producer, done, fenced, is_overtaken, .. } => {
                // `is_overtaken` means that a partition already has a later transaction of the producer, so this
                // coordinator has lost records. `fenced` means that a partition has seen a newer coordinator epoch.
                if let Some(ending) =
                    self.pending_markers.get_mut(&id).filter(|ending| ending.producer == producer)
                {
                    ending.is_overtaken |= is_overtaken;
                }
                let decision = self.markers_written(context, &id, producer, &done, fenced);
                Decision { reply: Some(Reply::Done), ..decision }
            }
            TransactionRequest::Settings(settings) => {
                self.settings = settings;
                Decision::reply(Reply::Done)
            }
        }
    }

    fn elected(&mut self, view: View<'_, Transactions>, now: Now) -> Decision {
        let context = Context::new(&view, now);
        let mut decision = Decision::nothing();
        self.resume_ending(context, &mut decision);
        self.expiry_clock.read(now);
        decision.timers.extend([self.arm_timeout_scan(now), self.arm_expiry_scan(now)]);
        decision
    }

    fn resigned(&mut self) -> Vec<Ticket> {
        self.epoch_bumps.clear();
        self.pending_markers.clear();
        self.markers_requested_at.clear();
        let parked = std::mem::take(&mut self.parked);
        parked.into_values().flatten().map(|request| request.ticket).collect()
    }

    fn restored(&mut self, view: View<'_, Transactions>, now: Now) -> Decision {
        let context = Context::new(&view, now);

        // Only marker requests that the rollback dropped are repeated: a second request in flight could end the
        // producer's next transaction.
        self.pending_markers.retain(|id, _| self.markers_requested_at.get(id) <= Some(&context.log_end));
        self.prune_pending_markers(context);

        // Where all markers are written, the Complete record may have been rolled back: schedule it again.
        let all_written =
            self.pending_markers.iter().filter(|(_, ending)| ending.missing_partitions.is_empty());
        let timers = all_written.map(|(id, _)| markers::arm_retry(id, now)).collect();

        let parked = std::mem::take(&mut self.parked).into_values().flatten();
        let answers = parked.map(|request| request.reply_with(ErrorCode::CONCURRENT_TRANSACTIONS)).collect();
        let mut decision = Decision { timers, answers, ..Decision::nothing() };

        // The marker state may have been dropped or replaced while the Complete record was uncommitted.
        self.resume_ending(context, &mut decision);
        decision
    }

    fn timer(&mut self, view: View<'_, Transactions>, now: Now, timer: Timer) -> Decision {
        let context = Context::new(&view, now);
        match timer {
            Timer::TimeoutScan => self.abort_timed_out(context),
            Timer::Expiry => self.expire(context),
            Timer::Markers(id) => self.retry_markers(context, &id),
            Timer::ParkedTimeout(id) => {
                let parked = self.parked.remove(&id).unwrap_or_default().into_iter();
                let refused = parked.map(|request| request.reply_with(ErrorCode::CONCURRENT_TRANSACTIONS));
                Decision { answers: refused.collect(), ..Decision::nothing() }
            }
        }
    }
}

/// Returns a timer change that fires `timer` after `ms` milliseconds.
fn arm(timer: Timer, now: Now, ms: impl Into<i64>) -> TimerChange<Timer> {
    TimerChange::Arm(timer, now.mono.plus_ms(ms.into()))
}

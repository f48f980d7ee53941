//! The machine of one partition of `__transaction_state`: who decides on what, and what becomes due.

mod end;
mod init;
mod markers;
mod partitions;
mod upkeep;

use std::collections::{BTreeMap, HashMap};

use base::error_code::ErrorCode;
use base::time::Now;
use machine::{Soft, Ticket, TimerChange, View};

use crate::request::{Ending, Reply, Settings, Verb, WriteMarkers};
use crate::state::{Transaction, Transactions};
use crate::{Record, TransactionalId};

use init::Renewed;
use partitions::Waiting;

/// What the coordinator decides.
pub(crate) type Decision = machine::Decision<TransactionCoordinator>;

/// Transactional ids of one partition, on the node that leads it.
#[derive(Debug)]
pub struct TransactionCoordinator {
    settings: Settings,
    /// Producers that went on, by transactional id: they may ask again because no answer reached them.
    renewed: HashMap<TransactionalId, Renewed>,
    /// Transactions that are decided, with those who do not know yet. One that everybody knows of stays until it is written
    /// down that its id is free.
    endings: BTreeMap<TransactionalId, Ending>,
    /// Partitions that are to take part in the next transaction, while the one before it ends.
    waiting: BTreeMap<TransactionalId, Vec<Waiting>>,
}

/// What becomes due.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// A look for transactions that take too long.
    Late,
    /// A look for ids that nobody uses.
    Expiry,
    /// Partitions that could not be told are told again.
    Markers(TransactionalId),
    /// Nobody waits longer than this for a transaction to end.
    Patience(TransactionalId),
}

/// What a decision looks at.
#[derive(Clone, Copy)]
struct Context<'a> {
    transactions: &'a Transactions,
    /// The epoch in which this coordinator leads.
    epoch: i32,
    now: Now,
}

impl<'a> Context<'a> {
    fn new(view: &View<'a, Transactions>, now: Now) -> Self {
        Self { transactions: view.hard, epoch: view.epoch.0, now }
    }
}

impl TransactionCoordinator {
    /// A coordinator that leads nothing yet.
    pub fn new(settings: Settings) -> Self {
        let (renewed, endings, waiting) = Default::default();
        Self { settings, renewed, endings, waiting }
    }

    /// Its settings.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    fn record(&self, id: &TransactionalId, transaction: &Transaction) -> Record {
        transaction.record(id, self.settings.transaction_version)
    }
}

fn refuse(code: ErrorCode) -> Decision {
    Decision::reply(Reply::Producer(Err(code)))
}

impl Soft for TransactionCoordinator {
    type Hard = Transactions;
    type Verb = Verb;
    type Reply = Reply;
    type Effect = WriteMarkers;
    type Timer = Timer;

    fn decide(&mut self, view: View<'_, Transactions>, now: Now, ticket: Ticket, verb: Verb) -> Decision {
        let context = Context::new(&view, now);
        match verb {
            Verb::InitProducerId { id, timeout_ms, had, fresh } => {
                self.init(context, &id, timeout_ms, had, fresh)
            }
            Verb::AddPartitions { id, producer, partitions, version, may_wait } => {
                let waiting = Waiting { ticket, producer, partitions, version };
                self.add_partitions(context, &id, waiting, may_wait)
            }
            Verb::VerifyPartitions { id, producer, partitions } => {
                let code = partitions::verify(context.transactions.get(&id), producer, &partitions);
                Decision::reply(Reply::Verified(code))
            }
            Verb::EndTxn { id, producer, committed, version, fresh } => {
                self.end(context, &id, producer, committed, version, fresh)
            }
            Verb::MarkersWritten { id, producer, done, fenced } => {
                let decision = self.markers_written(context, &id, producer, &done, fenced);
                Decision { reply: Some(Reply::Done), ..decision }
            }
            Verb::Settings(settings) => {
                self.settings = settings;
                Decision::reply(Reply::Done)
            }
        }
    }

    fn elected(&mut self, view: View<'_, Transactions>, now: Now) -> Decision {
        let context = Context::new(&view, now);
        let mut decision = Decision::nothing();
        let ending: Vec<_> = context.transactions.ending().cloned().collect();
        for id in ending {
            if let Some(transaction) = context.transactions.get(&id) {
                self.tell(context, &id, transaction, &mut decision);
            }
        }
        decision.timers.extend([self.next_late(now), self.next_expiry(now)]);
        decision
    }

    fn resigned(&mut self) -> Vec<Ticket> {
        self.renewed.clear();
        self.endings.clear();
        let waiting = std::mem::take(&mut self.waiting);
        waiting.into_values().flatten().map(|waiting| waiting.ticket).collect()
    }

    fn restored(&mut self, view: View<'_, Transactions>, now: Now) -> Decision {
        let context = Context::new(&view, now);
        self.forget_endings(context);
        // What nobody is left to be told of is only to be written down once more.
        let told = self.endings.iter().filter(|(_, ending)| ending.untold.is_empty());
        let timers = told.map(|(id, _)| markers::again(id, now)).collect();
        let waiting = std::mem::take(&mut self.waiting).into_values().flatten();
        let answers = waiting.map(|waiting| waiting.refused(ErrorCode::CONCURRENT_TRANSACTIONS)).collect();
        Decision { timers, answers, ..Decision::nothing() }
    }

    fn timer(&mut self, view: View<'_, Transactions>, now: Now, timer: Timer) -> Decision {
        let context = Context::new(&view, now);
        match timer {
            Timer::Late => self.abort_late(context),
            Timer::Expiry => self.expire(context),
            Timer::Markers(id) => self.tell_again(context, &id),
            Timer::Patience(id) => {
                let waiting = self.waiting.remove(&id).unwrap_or_default().into_iter();
                let refused = waiting.map(|waiting| waiting.refused(ErrorCode::CONCURRENT_TRANSACTIONS));
                Decision { answers: refused.collect(), ..Decision::nothing() }
            }
        }
    }
}

/// A timer that is due so many ms from now.
fn arm(timer: Timer, now: Now, ms: impl Into<i64>) -> TimerChange<Timer> {
    TimerChange::Arm(timer, now.mono.plus_ms(ms.into()))
}

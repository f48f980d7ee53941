//! Periodic cleanup: aborts timed-out transactions and expires unused transactional ids.

use base::time::Now;
use machine::TimerChange;

use super::{Context, Decision, Timer, TransactionCoordinator, arm};
use crate::Record;
use crate::state::State;

/// The most transactional ids that one scan changes, because their records form one batch.
const AT_ONCE: usize = 500;

impl TransactionCoordinator {
    pub(super) fn next_late(&self, now: Now) -> TimerChange<Timer> {
        arm(Timer::Late, now, self.settings.abort_interval_ms)
    }

    pub(super) fn next_expiry(&self, now: Now) -> TimerChange<Timer> {
        arm(Timer::Expiry, now, self.settings.expiry_interval_ms)
    }

    /// Aborts timed-out transactions, and bumps their epochs to fence the producers.
    pub(super) fn abort_late(&mut self, context: Context<'_>) -> Decision {
        self.forget_endings(context);
        let now = context.now.wall;
        let late = context.transactions.iter().filter(|(_, transaction)| transaction.is_late(now));
        let mut decision = Decision::nothing();
        let mut count = 0;
        for (id, transaction) in late.take(AT_ONCE) {
            tracing::info!(%id, timeout_ms = transaction.timeout_ms, "a transaction takes too long and is aborted");
            let ended = transaction.ended(false, self.settings.transaction_version, true, now);
            self.write_end(context, id, &ended, &mut decision);
            count += 1;
        }
        let next =
            if count < AT_ONCE { self.next_late(context.now) } else { arm(Timer::Late, context.now, 0) };
        decision.timers.push(next);
        decision
    }

    pub(super) fn expire(&mut self, context: Context<'_>) -> Decision {
        let before = context.now.wall.plus_ms(-i64::from(self.settings.expiration_ms));
        let is_unused = |state| matches!(state, State::Empty | State::CompleteCommit | State::CompleteAbort);
        let transactions = context.transactions.iter();
        let unused = transactions
            .filter(|(_, transaction)| is_unused(transaction.state) && transaction.changed <= before)
            .take(AT_ONCE);
        let records: Vec<_> =
            unused.map(|(id, _)| Record { id: id.clone(), version: 0, value: None }).collect();
        for record in &records {
            self.renewed.remove(&record.id);
        }
        let next = match records.len() < AT_ONCE {
            true => self.next_expiry(context.now),
            false => arm(Timer::Expiry, context.now, 0),
        };
        Decision { records, timers: vec![next], ..Decision::nothing() }
    }
}

//! Periodic cleanup: aborts timed-out transactions and expires unused transactional ids.

use base::time::Now;
use machine::TimerChange;

use super::{Context, Decision, Timer, TransactionCoordinator, arm};
use crate::Record;
use crate::state::State;

/// The most transactional ids that one scan changes, because their records form one batch.
const BATCH_IDS_MAX: usize = 500;

impl TransactionCoordinator {
    pub(super) fn arm_timeout_scan(&self, now: Now) -> TimerChange<Timer> {
        arm(Timer::TimeoutScan, now, self.settings.abort_interval_ms)
    }

    pub(super) fn arm_expiry_scan(&self, now: Now) -> TimerChange<Timer> {
        arm(Timer::Expiry, now, self.settings.expiry_interval_ms)
    }

    /// Aborts timed-out transactions, and bumps their epochs to fence the producers.
    pub(super) fn abort_timed_out(&mut self, context: Context<'_>) -> Decision {
        self.prune_pending_markers(context);

        let now = context.now.wall;
        let timed_out = context.transactions.iter().filter(|(_, transaction)| transaction.is_timed_out(now));
        let mut decision = Decision::nothing();
        let mut count = 0;
        for (id, transaction) in timed_out.take(BATCH_IDS_MAX) {
            tracing::info!(%id, timeout_ms = transaction.timeout_ms, "aborting a timed-out transaction");
            let prepared = transaction.prepared(false, self.settings.transaction_version, true, now);
            self.write_prepare(context, id, &prepared, &mut decision);
            count += 1;
        }

        // A full batch may have left more transactions behind, so the scan then runs again at once.
        let next = if count < BATCH_IDS_MAX {
            self.arm_timeout_scan(context.now)
        } else {
            arm(Timer::TimeoutScan, context.now, 0)
        };
        decision.timers.push(next);
        decision
    }

    /// Writes tombstones for transactional ids that were not used for `transactional.id.expiration.ms`.
    pub(super) fn expire(&mut self, context: Context<'_>) -> Decision {
        let cutoff =
            self.expiry_clock.read(context.now).wall.plus_ms(-i64::from(self.settings.expiration_ms));
        let is_unused = |state| matches!(state, State::Empty | State::CompleteCommit | State::CompleteAbort);
        let transactions = context.transactions.iter();
        let unused = transactions
            .filter(|(_, transaction)| is_unused(transaction.state) && transaction.changed <= cutoff)
            .take(BATCH_IDS_MAX);

        let records: Vec<_> =
            unused.map(|(id, _)| Record { id: id.clone(), version: 0, value: None }).collect();
        for record in &records {
            self.epoch_bumps.remove(&record.id);
        }

        // A full batch may have left more ids behind, so the scan then runs again at once.
        let next = if records.len() < BATCH_IDS_MAX {
            self.arm_expiry_scan(context.now)
        } else {
            arm(Timer::Expiry, context.now, 0)
        };
        Decision { records, timers: vec![next], ..Decision::nothing() }
    }
}

//! Makes a connection whose batches take long to decompress or compress yield to the others.
//!
//! Once a connection has used its budget for a run, each replica that it writes to is parked, and resumes in a later
//! run. So a run does at most that much work for a connection, and one batch more (see the test
//! `a_request_that_expands_holds_up_no_other` in `ottla`).

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use base::time::Now;

use super::parking::Deferred;
use super::replica::HostedReplica;
use super::{Append, Appender, Effects, Shard};

const BYTES_PER_RUN: u64 = 16 << 20;

/// Identifies a connection while it has a request in flight.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Sender(usize);

#[derive(Default)]
pub(super) struct CodecBudget {
    /// The bytes that each connection has had decompressed or compressed in the current run.
    used_bytes: HashMap<Sender, u64>,
    /// The replicas whose next batch waits for the budget of its sender.
    waiting: VecDeque<(Sender, Box<HostedReplica>)>,
}

impl Sender {
    #[inline]
    pub(super) fn of(append: &Append) -> Option<Self> {
        let Appender::Producer(part) = &append.appender else { return None };
        Some(Self(Arc::as_ptr(&part.pending.replies).addr()))
    }
}

impl CodecBudget {
    #[inline]
    pub(super) fn is_spent(&self, sender: Sender) -> bool {
        !self.used_bytes.is_empty() && self.used_bytes.get(&sender).is_some_and(|used| *used >= BYTES_PER_RUN)
    }

    /// Charges the work that this thread has just done.
    #[inline]
    pub(super) fn charge(&mut self, sender: Option<Sender>) {
        if let bytes @ 1.. = storage::append::take_codec_bytes()
            && let Some(sender) = sender
        {
            *self.used_bytes.entry(sender).or_default() += bytes;
        }
    }

    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }
}

impl Shard {
    /// Parks a hosted replica until a run in which `sender` has budget for this batch.
    #[cold]
    pub(super) fn await_budget(&mut self, sender: Sender, append: Append, now: Now, effects: &mut Effects) {
        let slot = append.slot;
        let mut replica = self.take(slot).expect("only a hosted replica is parked");
        replica.settle(slot, now, effects);
        self.parked.insert(slot, vec![Deferred::Stage(append)]);
        self.codec_budget.waiting.push_back((sender, Box::new(replica)));
    }

    /// Resumes the waiting replicas whose senders have budget left after the new operations of this run, and then
    /// renews the budgets.
    #[inline]
    pub(super) fn resume_within_budget(&mut self, now: Now, effects: &mut Effects) {
        for _ in 0..self.codec_budget.waiting.len() {
            let (sender, replica) = self.codec_budget.waiting.pop_front().expect("it was counted");
            if self.codec_budget.is_spent(sender) {
                self.codec_budget.waiting.push_back((sender, replica));
            } else {
                self.unpark(*replica, now, effects);
            }
        }
        self.codec_budget.used_bytes.clear();
    }
}

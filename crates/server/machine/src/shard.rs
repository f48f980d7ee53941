//! Runs one state machine for one partition. It replays records when they are appended, defers replies until
//! the high watermark passes them, and rolls back when an append fails.
//!
//! ```text
//!  committed state            latest state
//!        │ high watermark         │ next offset
//!  ──────▼───────────┬────────┬───▼──
//!   replies sent     │ write  │ write     each write holds the state before it, and its deferred replies
//!                    └────────┴────
//! ```
//! On a leader, call [`Shard::load`] and [`Shard::elected`], then [`Shard::submit`] and [`Shard::tick`].
//! Report the outcome of each append with [`Shard::committed_to`] or [`Shard::append_failed`], and finish
//! with [`Shard::resigned`]. On a follower, call [`Shard::replicated`] and [`Shard::followed_to`].
//! [`Shard::stepped_down`] turns a leader into a follower.
//!
//! Invariants:
//! - Uncommitted writes are in offset order and do not overlap. Asserted in `push_write`.
//! - [`Shard::committed`] is the state before the first uncommitted write. Tested by
//!   `a_loaded_state_is_committed_only_up_to_the_high_watermark` and by the test of the next invariant.
//!   [`Shard::amend`] also changes that state, at once and without a write.
//! - A successful reply (`Ok`, even if it carries the state machine's error code) is released only when the
//!   write of its decision and all earlier writes are committed. A decision that writes nothing waits too,
//!   because it may have read uncommitted state. Successful replies therefore leave in decision order, but a
//!   [`Failure`] may overtake them. Tested by
//!   `replies_wait_for_a_lagging_high_watermark_in_the_order_of_decisions`.
//! - [`Shard::committed_to`] and [`Shard::append_failed`] ignore a call for another leader epoch. Tested by
//!   `other_epochs_have_no_effect`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use base::ids::{LeaderEpoch, Offset};
use base::time::{MonoTime, Now};

use crate::contract::{
    Decision, InTransaction, LeaderState, ReplicatedState, Stamp, Ticket, TimerChange, View,
};

#[cfg(test)]
mod tests;

/// The reason that a request failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// This node is not the partition's leader, or lost leadership before the write was committed.
    NotLeader,
    /// The append failed and was rolled back.
    AppendFailed,
    /// An earlier append that this decision depended on failed, so this one was rolled back too.
    Undone,
    /// The write was not committed within the write timeout. It may still commit later.
    TimedOut,
}

/// An action for the caller. Outputs must be executed in the order given.
pub enum Output<S: LeaderState> {
    /// Append these records as one batch. Report the outcome with [`Shard::committed_to`] or
    /// [`Shard::append_failed`].
    Append {
        /// The leader epoch of the batch.
        epoch: LeaderEpoch,
        /// The offset that the first record must get.
        base: Offset,
        /// The records; empty only for a transaction marker.
        records: Vec<<S::Replicated as ReplicatedState>::Record>,
        /// The transaction that the records belong to, or the marker to write.
        in_transaction: InTransaction,
    },
    /// Run this side effect of a committed decision.
    Effect(S::Effect),
    /// Send the reply to a request.
    Reply(Ticket, Result<S::Reply, Failure>),
}

/// The runtime of one state machine.
pub struct Shard<S: LeaderState> {
    leader_state: S,
    replicated: S::Replicated,
    /// The leader epoch, or `None` while this node is not the leader.
    leading: Option<LeaderEpoch>,
    next_offset: Offset,
    high_watermark: Offset,
    writes: VecDeque<UncommittedWrite<S>>,
    timers: Timers<S::Timer>,
    /// How long a reply waits for the high watermark, in ms.
    write_timeout_ms: Option<i64>,
}

/// A batch that was appended to the log and is not yet below the high watermark.
struct UncommittedWrite<S: LeaderState> {
    base: Offset,
    /// The offset after the batch's last record.
    end: Offset,
    /// The state before the write, for committed reads and for rollback.
    before: S::Replicated,
    /// The replies and effects that wait for this write's commit, in decision order.
    parked: Vec<DeferredReplies<S>>,
}

/// The replies and effects of one decision, held back until the writes that it may have seen are committed.
struct DeferredReplies<S: LeaderState> {
    answers: Vec<(Ticket, S::Reply)>,
    effects: Vec<S::Effect>,
    /// When the replies time out. Deadlines do not decrease in decision order.
    deadline: Option<MonoTime>,
}

/// The armed timers, indexed both by deadline (`due`) and by key (`armed`).
struct Timers<T> {
    due: BTreeSet<(MonoTime, T)>,
    armed: BTreeMap<T, MonoTime>,
}

impl<S: LeaderState> Shard<S> {
    /// Returns a shard at offset 0 that is not the leader.
    pub fn new(replicated: S::Replicated, leader_state: S) -> Self {
        Self {
            leader_state,
            replicated,
            leading: None,
            next_offset: Offset::ZERO,
            high_watermark: Offset::ZERO,
            writes: VecDeque::new(),
            timers: Timers { due: BTreeSet::new(), armed: BTreeMap::new() },
            write_timeout_ms: None,
        }
    }

    /// Sets the write timeout. A reply that waits longer fails with [`Failure::TimedOut`]; its write is not
    /// rolled back.
    pub fn with_write_timeout_ms(mut self, ms: i64) -> Self {
        self.write_timeout_ms = Some(ms);
        self
    }

    /// Returns the state after all appended records, committed or not.
    pub fn replicated_state(&self) -> &S::Replicated {
        &self.replicated
    }

    /// Returns the committed state, from which reads are served.
    pub fn committed(&self) -> &S::Replicated {
        self.writes.front().map_or(&self.replicated, |write| &write.before)
    }

    /// Returns the end offset of [`Shard::committed`]. It is below the high watermark while that lies inside
    /// a batch or inside the loaded uncommitted range.
    pub fn committed_end(&self) -> Offset {
        self.writes.front().map_or(self.next_offset, |write| write.base)
    }

    /// Returns the leader's in-memory state.
    pub fn leader_state(&self) -> &S {
        &self.leader_state
    }

    /// Returns the leader epoch, or `None` if this node is not the leader.
    pub fn leading(&self) -> Option<LeaderEpoch> {
        self.leading
    }

    /// Returns the offset after the last appended record.
    pub fn next_offset(&self) -> Offset {
        self.next_offset
    }

    /// Returns the high watermark.
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Returns the number of uncommitted writes.
    pub fn uncommitted(&self) -> usize {
        self.writes.len()
    }

    /// Returns whether an uncommitted write starts at `base`.
    pub fn has_write_at(&self, base: Offset) -> bool {
        self.writes.iter().any(|write| write.base == base)
    }

    /// Consumes the shard and returns its in-memory state, for reuse in a new shard.
    pub fn into_leader_state(self) -> S {
        self.leader_state
    }

    /// Replaces the state with one loaded from the log: `committed` at the high watermark, and `replicated` at the
    /// log end offset.
    ///
    /// # Panics
    /// If this node is the leader, or the high watermark exceeds `next_offset`.
    pub fn load(
        &mut self,
        committed: S::Replicated,
        high_watermark: Offset,
        replicated: S::Replicated,
        next_offset: Offset,
    ) {
        assert!(self.leading.is_none(), "a leader's state comes from its own writes");
        assert!(high_watermark <= next_offset, "the high watermark is inside the log");

        self.writes.clear();
        if high_watermark < next_offset {
            let write = UncommittedWrite {
                base: high_watermark,
                end: next_offset,
                before: committed,
                parked: Vec::new(),
            };
            self.push_write(write);
        }

        self.replicated = replicated;
        self.high_watermark = high_watermark;
        self.next_offset = next_offset;
    }

    /// Becomes the leader of `epoch`. `next_offset` is the log end offset.
    pub fn elected(&mut self, epoch: LeaderEpoch, next_offset: Offset, now: Now, out: &mut Vec<Output<S>>) {
        assert!(self.leading.is_none_or(|leading| leading < epoch), "the epoch only increases");
        assert!(self.next_offset <= next_offset, "the whole log was loaded");
        self.leading = Some(epoch);

        self.next_offset = next_offset;
        let (leader_state, view) = self.leader_state_and_view(epoch);
        let decision = leader_state.elected(view, now);
        self.apply(epoch, now, None, decision, out);
    }

    /// Resigns as leader: fails all pending requests and rolls back to the committed state.
    pub fn resigned(&mut self, out: &mut Vec<Output<S>>) {
        if self.leading.take().is_none() {
            return;
        }

        self.replicated = self.committed().clone();
        self.next_offset = self.high_watermark;
        self.timers.clear();

        for write in std::mem::take(&mut self.writes) {
            write.fail(Failure::NotLeader, out);
        }
        self.fail_deferred(out);
    }

    /// Becomes a follower: fails all pending requests but keeps the uncommitted writes, as if they were
    /// replicated. If the log is then truncated, the caller must load the state again.
    pub fn stepped_down(&mut self, out: &mut Vec<Output<S>>) {
        if self.leading.take().is_none() {
            return;
        }
        self.timers.clear();
        for parked in self.writes.iter_mut().flat_map(|write| write.parked.drain(..)) {
            let waiting = parked.answers.into_iter();
            out.extend(waiting.map(|(ticket, _)| Output::Reply(ticket, Err(Failure::NotLeader))));
        }
        self.fail_deferred(out);
    }

    /// Fails the requests that the state machine deferred, with `NotLeader`.
    fn fail_deferred(&mut self, out: &mut Vec<Output<S>>) {
        let kept = self.leader_state.resigned();
        out.extend(kept.into_iter().map(|ticket| Output::Reply(ticket, Err(Failure::NotLeader))));
    }

    /// Applies a change that does not come from a record, to the latest state and to every retained earlier
    /// one.
    pub fn amend(&mut self, change: impl Fn(&mut S::Replicated)) {
        change(&mut self.replicated);
        self.writes.iter_mut().for_each(|write| change(&mut write.before));
    }

    /// Handles a request.
    pub fn submit(&mut self, ticket: Ticket, request: S::Request, now: Now, out: &mut Vec<Output<S>>) {
        let Some(epoch) = self.leading else {
            return out.push(Output::Reply(ticket, Err(Failure::NotLeader)));
        };
        let (leader_state, view) = self.leader_state_and_view(epoch);
        let decision = leader_state.decide(view, now, ticket, request);
        self.apply(epoch, now, Some(ticket), decision, out);
    }

    /// Replays records replicated from the leader, starting at `base`.
    ///
    /// # Errors
    /// A record is inconsistent with the state. This is fatal for the replica.
    ///
    /// # Panics
    /// If this node is the leader, or `base` is below the next offset.
    pub fn replicated(
        &mut self,
        base: Stamp,
        records: &[<S::Replicated as ReplicatedState>::Record],
    ) -> Result<(), <S::Replicated as ReplicatedState>::Error> {
        assert!(self.leading.is_none(), "a leader does not replicate from another node");
        assert!(self.next_offset <= base.offset, "the log only grows");

        let before = self.replicated.clone();
        self.replicated.replay_all(base, records)?;
        self.next_offset = base.offset.plus(records.len() as i64);

        let write = UncommittedWrite { base: base.offset, end: self.next_offset, before, parked: Vec::new() };
        self.push_write(write);
        Ok(())
    }

    /// Advances a follower's high watermark to `offset`.
    pub fn followed_to(&mut self, offset: Offset) {
        assert!(self.leading.is_none(), "a leader advances its high watermark with committed_to");
        self.high_watermark = self.high_watermark.max(offset);
        while self.writes.pop_front_if(|write| write.end <= offset).is_some() {}
    }

    /// Skips to `next_offset`, past records that are not this state machine's, such as control records.
    pub fn skip_to(&mut self, next_offset: Offset) {
        assert!(self.next_offset <= next_offset, "the log only grows");
        self.next_offset = next_offset;
    }

    /// Rolls back the batch at `base`, whose append failed, and every later decision.
    pub fn append_failed(&mut self, epoch: LeaderEpoch, base: Offset, now: Now, out: &mut Vec<Output<S>>) {
        if self.leading != Some(epoch) {
            return;
        }

        let Some(first) = self.writes.iter().position(|write| write.base >= base) else { return };
        let lost = self.writes.split_off(first);
        self.replicated = lost[0].before.clone();
        self.next_offset = lost[0].base;

        let mut failure = Failure::AppendFailed;
        for write in lost {
            write.fail(failure, out);
            failure = Failure::Undone;
        }

        let (leader_state, view) = self.leader_state_and_view(epoch);
        let decision = leader_state.restored(view, now);
        self.apply(epoch, now, None, decision, out);
    }

    /// Advances the leader's high watermark to `offset`, and releases the replies of committed writes. A
    /// lower offset is ignored.
    pub fn committed_to(&mut self, epoch: LeaderEpoch, offset: Offset, out: &mut Vec<Output<S>>) {
        if self.leading != Some(epoch) || offset <= self.high_watermark {
            return;
        }

        self.high_watermark = offset;
        while let Some(write) = self.writes.pop_front_if(|write| write.end <= offset) {
            for parked in write.parked {
                parked.release(out);
            }
        }
    }

    /// Returns when [`Shard::tick`] next has work to do.
    pub fn next_timeout(&self) -> Option<MonoTime> {
        let timer = self.timers.due.first().map(|(at, _)| *at);
        let parked = self.writes.iter().flat_map(|write| &write.parked);
        let reply_deadline =
            parked.filter(|parked| !parked.answers.is_empty()).find_map(|parked| parked.deadline);
        [timer, reply_deadline].into_iter().flatten().min()
    }

    /// Fails the replies that have timed out, and fires the expired timers.
    pub fn tick(&mut self, now: Now, out: &mut Vec<Output<S>>) {
        for parked in self.writes.iter_mut().flat_map(|write| &mut write.parked) {
            if parked.deadline.is_none_or(|at| at > now.mono) {
                break;
            }
            parked.fail_replies(Failure::TimedOut, out);
        }

        while let Some(epoch) = self.leading
            && let Some(timer) = self.timers.pop_due(now.mono)
        {
            let (leader_state, view) = self.leader_state_and_view(epoch);
            let decision = leader_state.timer(view, now, timer);
            self.apply(epoch, now, None, decision, out);
        }
    }

    fn push_write(&mut self, write: UncommittedWrite<S>) {
        assert!(
            self.writes.back().is_none_or(|last| last.end <= write.base),
            "uncommitted writes are in offset order and do not overlap"
        );
        self.writes.push_back(write);
    }

    /// Borrows the leader's state mutably together with the read-only view that its decisions need.
    fn leader_state_and_view(&mut self, epoch: LeaderEpoch) -> (&mut S, View<'_, S::Replicated>) {
        let view = View {
            replicated: &self.replicated,
            committed: self.writes.front().map_or(&self.replicated, |write| &write.before),
            epoch,
            next_offset: self.next_offset,
            high_watermark: self.high_watermark,
        };
        (&mut self.leader_state, view)
    }

    /// Carries out a decision: changes its timers, writes its records, and releases or defers its replies. `ticket`
    /// identifies the request that led to the decision, and is `None` if there was no request, as for a timer.
    fn apply(
        &mut self,
        epoch: LeaderEpoch,
        now: Now,
        ticket: Option<Ticket>,
        decision: Decision<S>,
        out: &mut Vec<Output<S>>,
    ) {
        for change in decision.timers {
            self.timers.change(change);
        }

        let in_transaction = decision.in_transaction;
        let is_marker = matches!(in_transaction, InTransaction::End(_));
        assert!(!is_marker || decision.records.is_empty(), "a transaction marker has no records");
        if is_marker || !decision.records.is_empty() {
            self.write(epoch, decision.records, in_transaction, out);
        }

        // `answers` are replies to requests that were deferred earlier. The decision's own reply joins them, unless it
        // is deferred too.
        let mut answers = decision.answers;
        answers.extend(ticket.zip(decision.reply));
        let deadline = self.write_timeout_ms.map(|ms| now.mono.plus_ms(ms));
        let parked = DeferredReplies { answers, effects: decision.effects, deadline };

        // Even a decision without records waits for the latest write, because it may have read uncommitted state.
        match self.writes.back_mut() {
            Some(write) => write.parked.push(parked),
            None => parked.release(out),
        }
    }

    /// Replays the records and requests their append, so that the next decision sees them.
    fn write(
        &mut self,
        epoch: LeaderEpoch,
        records: Vec<<S::Replicated as ReplicatedState>::Record>,
        in_transaction: InTransaction,
        out: &mut Vec<Output<S>>,
    ) {
        let before = self.replicated.clone();
        let base = self.next_offset;
        let stamp = Stamp::new(base, epoch);
        let stamp = match in_transaction {
            InTransaction::No => stamp,
            InTransaction::Of(producer) => stamp.of_producer(producer),
            InTransaction::End(marker) => {
                self.replicated.end_transaction(stamp.of_producer(marker.producer), marker.committed);
                stamp
            }
        };

        // Records that fail to replay here would also fail on every replica and at every restart.
        self.replicated.replay_all(stamp, &records).expect("a decision's records can be replayed");

        let is_marker = matches!(in_transaction, InTransaction::End(_));
        self.next_offset = base.plus(records.len() as i64 + i64::from(is_marker));
        self.push_write(UncommittedWrite { base, end: self.next_offset, before, parked: Vec::new() });
        out.push(Output::Append { epoch, base, records, in_transaction });
    }
}

impl<S: LeaderState> UncommittedWrite<S> {
    fn fail(self, failure: Failure, out: &mut Vec<Output<S>>) {
        // The effects of a rolled-back write are dropped.
        for mut parked in self.parked {
            parked.fail_replies(failure, out);
        }
    }
}

impl<S: LeaderState> DeferredReplies<S> {
    fn release(self, out: &mut Vec<Output<S>>) {
        out.extend(self.effects.into_iter().map(Output::Effect));
        out.extend(self.answers.into_iter().map(|(ticket, reply)| Output::Reply(ticket, Ok(reply))));
    }

    fn fail_replies(&mut self, failure: Failure, out: &mut Vec<Output<S>>) {
        out.extend(self.answers.drain(..).map(|(ticket, _)| Output::Reply(ticket, Err(failure))));
    }
}

impl<T: Ord + Clone> Timers<T> {
    fn change(&mut self, change: TimerChange<T>) {
        let (TimerChange::Arm(timer, _) | TimerChange::Cancel(timer)) = &change;
        if let Some(at) = self.armed.remove(timer) {
            self.due.remove(&(at, timer.clone()));
        }
        if let TimerChange::Arm(timer, at) = change {
            self.due.insert((at, timer.clone()));
            self.armed.insert(timer, at);
        }
    }

    fn pop_due(&mut self, now: MonoTime) -> Option<T> {
        if self.due.first()?.0 > now {
            return None;
        }
        let (_, timer) = self.due.pop_first()?;
        self.armed.remove(&timer);
        Some(timer)
    }

    fn clear(&mut self) {
        self.due.clear();
        self.armed.clear();
    }
}

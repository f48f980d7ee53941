//! One machine on one partition: replay at append, replies parked until the high watermark, restore on failed append.
//!
//! ```text
//!  committed state            state now
//!        │ high watermark         │ next offset
//!  ──────▼───────────┬────────┬───▼──
//!   replied, gone    │ write  │ write     each write keeps the state before it and the replies behind it
//!                    └────────┴────
//! ```
//! It is driven in this order: [`Shard::load`], [`Shard::elected`]; then [`Shard::submit`] and [`Shard::tick`], whose appends come
//! back as [`Shard::committed_to`] or [`Shard::append_failed`]; at last [`Shard::resigned`]. A replica that follows calls
//! [`Shard::replicated`] and [`Shard::followed_to`] instead, and leaves the lead by [`Shard::stepped_down`].
//!
//! Invariants: the writes are sorted by end offset and none ends at or below the high watermark; the committed state is
//! the state before the first write; a reply never overtakes one that was decided earlier; nothing that carries another
//! epoch than the current one has any effect.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use base::ids::{LeaderEpoch, Offset};
use base::time::{MonoTime, Now};

use crate::contract::{Decision, Hard, InTransaction, Soft, Stamp, Ticket, TimerChange, View};

#[cfg(test)]
mod tests;

/// Why a verb has no reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// This node does not lead the partition, or stopped leading it before the verb was committed.
    NotLeader,
    /// The write failed. Nothing of it will be seen.
    AppendFailed,
    /// A write before it failed that it was decided on. Nothing of it will be seen.
    Undone,
    /// The write is not committed after its time. It may be later.
    TimedOut,
}

/// What the shard wants done, in this order.
pub enum Output<S: Soft> {
    /// Append these records as one batch. The answer is [`Shard::append_failed`], or the high watermark reaching `end`.
    Append {
        /// The epoch to write under.
        epoch: LeaderEpoch,
        /// The offset that the first record must get.
        base: Offset,
        /// What to write; empty only where a marker ends a transaction.
        records: Vec<<S::Hard as Hard>::Record>,
        /// The transaction that they belong to, or that ends here.
        in_transaction: InTransaction,
    },
    /// A decision was committed: let this happen.
    Effect(S::Effect),
    /// Answer a verb.
    Reply(Ticket, Result<S::Reply, Failure>),
}

/// The runtime of one machine.
pub struct Shard<S: Soft> {
    soft: S,
    hard: S::Hard,
    /// The epoch in which this node leads; `None` while it does not.
    leading: Option<LeaderEpoch>,
    next_offset: Offset,
    high_watermark: Offset,
    writes: VecDeque<Write<S>>,
    timers: Timers<S::Timer>,
    /// How long a reply waits for the high watermark, in ms.
    write_timeout_ms: Option<i64>,
}

/// A write that is not committed yet.
struct Write<S: Soft> {
    base: Offset,
    /// One past its last record.
    end: Offset,
    /// The state that it was decided on.
    before: S::Hard,
    /// What waits for it, in the order of the decisions.
    parked: Vec<Parked<S>>,
}

struct Parked<S: Soft> {
    answers: Vec<(Ticket, S::Reply)>,
    effects: Vec<S::Effect>,
    /// When the answers are given up. Later ones are never due before earlier ones.
    deadline: Option<MonoTime>,
}

struct Timers<T> {
    due: BTreeSet<(MonoTime, T)>,
    armed: BTreeMap<T, MonoTime>,
}

impl<S: Soft> Shard<S> {
    /// A shard that does not lead and has replayed nothing.
    pub fn new(hard: S::Hard, soft: S) -> Self {
        Self {
            soft,
            hard,
            leading: None,
            next_offset: Offset::ZERO,
            high_watermark: Offset::ZERO,
            writes: VecDeque::new(),
            timers: Timers { due: BTreeSet::new(), armed: BTreeMap::new() },
            write_timeout_ms: None,
        }
    }

    /// Whoever waits longer than `ms` for a write to be committed is told so; the write stays.
    pub fn with_write_timeout_ms(mut self, ms: i64) -> Self {
        self.write_timeout_ms = Some(ms);
        self
    }

    /// The state with everything that was written.
    pub fn hard(&self) -> &S::Hard {
        &self.hard
    }

    /// The state at the high watermark: what reads answer with.
    pub fn committed(&self) -> &S::Hard {
        self.writes.front().map_or(&self.hard, |write| &write.before)
    }

    /// Where the state that [`Shard::committed`] gives ends: below the high watermark while that stands inside of what was loaded
    /// in one piece.
    pub fn committed_end(&self) -> Offset {
        self.writes.front().map_or(self.next_offset, |write| write.base)
    }

    /// The state that dies with the leader.
    pub fn soft(&self) -> &S {
        &self.soft
    }

    /// The epoch in which this node leads.
    pub fn leading(&self) -> Option<LeaderEpoch> {
        self.leading
    }

    /// One past the last record that was written.
    pub fn next_offset(&self) -> Offset {
        self.next_offset
    }

    /// The high watermark.
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// How many writes are not committed yet.
    pub fn uncommitted(&self) -> usize {
        self.writes.len()
    }

    /// Whether a write that begins at `base` is not committed yet.
    pub fn has_write_at(&self, base: Offset) -> bool {
        self.writes.iter().any(|write| write.base == base)
    }

    /// Gives the soft state away, to begin anew with it.
    pub fn into_soft(self) -> S {
        self.soft
    }

    /// Replaces the state by a loaded one: `committed` up to the high watermark, `hard` up to the log's end.
    ///
    /// # Panics
    /// When this node leads: a leader's state comes from its own writes.
    pub fn load(&mut self, committed: S::Hard, high_watermark: Offset, hard: S::Hard, next_offset: Offset) {
        assert!(self.leading.is_none(), "a leader's state comes from its own writes");
        assert!(high_watermark <= next_offset, "the high watermark is inside the log");
        self.writes.clear();
        if high_watermark < next_offset {
            let write =
                Write { base: high_watermark, end: next_offset, before: committed, parked: Vec::new() };
            self.writes.push_back(write);
        }
        self.hard = hard;
        self.high_watermark = high_watermark;
        self.next_offset = next_offset;
    }

    /// This node leads in `epoch`, and the log ends at `next_offset`.
    pub fn elected(&mut self, epoch: LeaderEpoch, next_offset: Offset, now: Now, out: &mut Vec<Output<S>>) {
        assert!(self.leading.is_none_or(|leading| leading < epoch), "epochs only grow");
        assert!(self.next_offset <= next_offset, "the whole log was loaded");
        self.leading = Some(epoch);
        self.next_offset = next_offset;
        let (soft, view) = self.split(epoch);
        let decision = soft.elected(view, now);
        self.apply(epoch, now, None, decision, out);
    }

    /// This node does not lead any more: whoever waits is told so, and the state goes back to the committed one.
    pub fn resigned(&mut self, out: &mut Vec<Output<S>>) {
        if self.leading.take().is_none() {
            return;
        }
        self.hard = self.committed().clone();
        self.next_offset = self.high_watermark;
        self.timers.clear();
        for write in std::mem::take(&mut self.writes) {
            write.fail(Failure::NotLeader, out);
        }
        self.dismiss(out);
    }

    /// This node follows from now on: whoever waits is told so, and what was written stays as if the new leader had written it.
    /// Where that one knows better, the state is loaded anew.
    pub fn stepped_down(&mut self, out: &mut Vec<Output<S>>) {
        if self.leading.take().is_none() {
            return;
        }
        self.timers.clear();
        for parked in self.writes.iter_mut().flat_map(|write| write.parked.drain(..)) {
            let waiting = parked.answers.into_iter();
            out.extend(waiting.map(|(ticket, _)| Output::Reply(ticket, Err(Failure::NotLeader))));
        }
        self.dismiss(out);
    }

    /// The verbs that the machine itself has kept waiting are told that this node does not lead.
    fn dismiss(&mut self, out: &mut Vec<Output<S>>) {
        let kept = self.soft.resigned();
        out.extend(kept.into_iter().map(|ticket| Output::Reply(ticket, Err(Failure::NotLeader))));
    }

    /// Something that no record of this machine says has changed, in every state that is kept.
    pub fn amend(&mut self, change: impl Fn(&mut S::Hard)) {
        change(&mut self.hard);
        self.writes.iter_mut().for_each(|write| change(&mut write.before));
    }

    /// Lets the machine decide on a verb.
    pub fn submit(&mut self, ticket: Ticket, verb: S::Verb, now: Now, out: &mut Vec<Output<S>>) {
        let Some(epoch) = self.leading else {
            return out.push(Output::Reply(ticket, Err(Failure::NotLeader)));
        };
        let (soft, view) = self.split(epoch);
        let decision = soft.decide(view, now, ticket, verb);
        self.apply(epoch, now, Some(ticket), decision, out);
    }

    /// A leader elsewhere wrote these records from `base` on: this node follows.
    ///
    /// # Errors
    /// A record contradicts the state: this replica cannot go on.
    ///
    /// # Panics
    /// When this node leads.
    pub fn replicated(
        &mut self,
        base: Stamp,
        records: &[<S::Hard as Hard>::Record],
    ) -> Result<(), <S::Hard as Hard>::Error> {
        assert!(self.leading.is_none(), "a leader's records are its own");
        assert!(self.next_offset <= base.offset, "the log only grows");
        let before = self.hard.clone();
        self.hard.replay_all(base, records)?;
        self.next_offset = base.offset.plus(records.len() as i64);
        let write = Write { base: base.offset, end: self.next_offset, before, parked: Vec::new() };
        self.writes.push_back(write);
        Ok(())
    }

    /// The leader elsewhere has committed everything below `offset`.
    pub fn followed_to(&mut self, offset: Offset) {
        assert!(self.leading.is_none(), "a leader knows what is committed by itself");
        self.high_watermark = self.high_watermark.max(offset);
        while self.writes.pop_front_if(|write| write.end <= offset).is_some() {}
    }

    /// Something that is no record of this machine was appended: its records go on at `next_offset`.
    pub fn skip_to(&mut self, next_offset: Offset) {
        assert!(self.next_offset <= next_offset, "the log only grows");
        self.next_offset = next_offset;
    }

    /// The append of the batch at `base` failed: it and everything decided after it never happened.
    pub fn append_failed(&mut self, epoch: LeaderEpoch, base: Offset, now: Now, out: &mut Vec<Output<S>>) {
        if self.leading != Some(epoch) {
            return;
        }
        let Some(first) = self.writes.iter().position(|write| write.base >= base) else { return };
        let lost = self.writes.split_off(first);
        self.hard = lost[0].before.clone();
        self.next_offset = lost[0].base;
        let mut failure = Failure::AppendFailed;
        for write in lost {
            write.fail(failure, out);
            failure = Failure::Undone;
        }
        let (soft, view) = self.split(epoch);
        let decision = soft.restored(view, now);
        self.apply(epoch, now, None, decision, out);
    }

    /// Everything below `offset` is committed. A value below the one known is ignored: a high watermark never falls.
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

    /// When [`Shard::tick`] has something to do next.
    pub fn next_timeout(&self) -> Option<MonoTime> {
        let timer = self.timers.due.first().map(|(at, _)| *at);
        let parked = self.writes.iter().flat_map(|write| &write.parked);
        let given_up = parked.filter(|parked| !parked.answers.is_empty()).find_map(|parked| parked.deadline);
        [timer, given_up].into_iter().flatten().min()
    }

    /// Gives up the answers that waited too long, and lets the machine decide on every timer that is due.
    pub fn tick(&mut self, now: Now, out: &mut Vec<Output<S>>) {
        for parked in self.writes.iter_mut().flat_map(|write| &mut write.parked) {
            if parked.deadline.is_none_or(|at| at > now.mono) {
                break;
            }
            parked.give_up(Failure::TimedOut, out);
        }
        while let Some(epoch) = self.leading
            && let Some(timer) = self.timers.pop_due(now.mono)
        {
            let (soft, view) = self.split(epoch);
            let decision = soft.timer(view, now, timer);
            self.apply(epoch, now, None, decision, out);
        }
    }

    fn split(&mut self, epoch: LeaderEpoch) -> (&mut S, View<'_, S::Hard>) {
        let view = View {
            hard: &self.hard,
            committed: self.writes.front().map_or(&self.hard, |write| &write.before),
            epoch,
            next_offset: self.next_offset,
            high_watermark: self.high_watermark,
        };
        (&mut self.soft, view)
    }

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
        let ends = matches!(in_transaction, InTransaction::End(_));
        assert!(!ends || decision.records.is_empty(), "a marker stands alone");
        if ends || !decision.records.is_empty() {
            self.write(epoch, decision.records, in_transaction, out);
        }
        let mut answers = decision.answers;
        answers.extend(ticket.zip(decision.reply));
        let deadline = self.write_timeout_ms.map(|ms| now.mono.plus_ms(ms));
        let parked = Parked { answers, effects: decision.effects, deadline };
        match self.writes.back_mut() {
            Some(write) => write.parked.push(parked),
            None => parked.release(out),
        }
    }

    /// Replays what is about to be appended, so that the next decision sees it.
    fn write(
        &mut self,
        epoch: LeaderEpoch,
        records: Vec<<S::Hard as Hard>::Record>,
        in_transaction: InTransaction,
        out: &mut Vec<Output<S>>,
    ) {
        let before = self.hard.clone();
        let base = self.next_offset;
        let stamp = Stamp::new(base, epoch);
        let stamp = match in_transaction {
            InTransaction::No => stamp,
            InTransaction::Of(producer) => stamp.of_producer(producer),
            InTransaction::End(marker) => {
                self.hard.end_transaction(stamp.of_producer(marker.producer), marker.committed);
                stamp
            }
        };
        // A decision that its own state refuses would be refused by every replica and at every restart.
        self.hard.replay_all(stamp, &records).expect("a decision's records can be replayed");
        let ends = matches!(in_transaction, InTransaction::End(_));
        self.next_offset = base.plus(records.len() as i64 + i64::from(ends));
        self.writes.push_back(Write { base, end: self.next_offset, before, parked: Vec::new() });
        out.push(Output::Append { epoch, base, records, in_transaction });
    }
}

impl<S: Soft> Write<S> {
    fn fail(self, failure: Failure, out: &mut Vec<Output<S>>) {
        // Effects of what never happened do not happen.
        for mut parked in self.parked {
            parked.give_up(failure, out);
        }
    }
}

impl<S: Soft> Parked<S> {
    fn release(self, out: &mut Vec<Output<S>>) {
        out.extend(self.effects.into_iter().map(Output::Effect));
        out.extend(self.answers.into_iter().map(|(ticket, reply)| Output::Reply(ticket, Ok(reply))));
    }

    fn give_up(&mut self, failure: Failure, out: &mut Vec<Output<S>>) {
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

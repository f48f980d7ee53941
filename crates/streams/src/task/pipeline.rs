//! Runs a task that has async operators. Several records are under way at once, and the results equal those of
//! processing one at a time.
//!
//! ```text
//! admit, in event-time order ──► queue of a source ──► step ──► queue of calls ──► step ──► outbox
//! ```
//! Each admitted record has a sequence number, and waits in the queue of an entry (`pipeline_plan.rs`).
//!
//! Invariants:
//! - A node, a store and a topic receive records in the order of their sequence numbers.
//! - The oldest record waits only for its own call, so the pipeline cannot deadlock.
//! - Records after `effects_through` have only started calls. A commit leaves them out and need not wait for them.
//! - A commit covers a prefix of the sequence, so a restart sees the same stream time at each record.

use std::collections::VecDeque;

use super::async_call::Call;
use super::pipeline_plan::{Entry, entries};
use super::{Current, Input, Position, PunctuationType, Task, current};
use crate::error::{BoxError, Result};
use crate::processor_node::Context;

/// The most admitted records that wait to be read.
const UNREAD_MAX: usize = 1000;

/// The most records that may be admitted behind the oldest pending record. Most such records have already been
/// filtered out.
const UNCOMMITTABLE_MAX: usize = 100_000;

/// A record's place in the pipeline.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Order {
    sequence: u64,
    /// The task's stream time with this record.
    pub(crate) stream_time: i64,
    /// Whether the record stems from an input, so that a restart would repeat it.
    is_admitted: bool,
    /// The wall-clock time at which the record was admitted.
    admitted_at: i64,
}

impl Order {
    /// The order of a record that was not admitted: a punctuation, a cached record, or a record of a task without a
    /// pipeline.
    pub(super) const NONE: Self =
        Self { sequence: 0, stream_time: i64::MAX, is_admitted: false, admitted_at: 0 };
}

struct Pending {
    record: Current,
    work: Work,
}

enum Work {
    Read(Input),
    Forward(Call),
}

#[derive(Default)]
pub(crate) struct Pipeline {
    entries: Vec<Entry>,
    /// The pending records of each entry.
    queues: Vec<VecDeque<Pending>>,
    /// The sequence number of the last admitted record.
    last: u64,
    /// The sequence number, the input and the position of each record from the oldest pending one on.
    admitted: VecDeque<(u64, usize, Position)>,
    /// The highest sequence number that a source has read.
    last_read: u64,
    /// The sequence number of the last record that has had an effect.
    effects_through: u64,
    /// The highest admitted timestamp.
    stream_time: i64,
}

/// What the thread allows the next step.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits<'a> {
    /// The last sequence number that may proceed.
    pub(crate) through: u64,
    /// By entry, the oldest sequence number among the tasks that are merged with this one.
    pub(crate) fronts: &'a [u64],
    /// The most pending records that a commit may have to wait for.
    pub(crate) unfinished_max: usize,
}

/// What a step did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Read,
    Forwarded,
}

impl Pipeline {
    /// Returns the sequence number of an entry's first record, or `u64::MAX` if the entry has none.
    fn front(&self, entry: usize) -> u64 {
        self.queues[entry].front().map_or(u64::MAX, |pending| pending.record.order.sequence)
    }

    fn oldest(&self) -> u64 {
        (0..self.queues.len()).map(|entry| self.front(entry)).min().unwrap_or(u64::MAX)
    }

    /// Returns the position of an input's first record that is pending, or was admitted after one that is.
    pub(super) fn first_position(&self, input: usize) -> Option<Position> {
        self.admitted.iter().find(|(_, index, _)| *index == input).map(|(.., position)| *position)
    }

    /// Returns whether the first record of an entry may proceed once it is ready.
    fn allows(&self, index: usize, limits: &Limits<'_>) -> bool {
        let (entry, sequence) = (&self.entries[index], self.front(index));
        let is_full = |call: &usize| Some(self.queues[*call].len()) >= self.entries[*call].concurrency;
        let unfinished = || {
            let older = |queue: &VecDeque<Pending>| {
                queue.partition_point(|pending| pending.record.order.sequence <= sequence)
            };
            self.queues.iter().map(older).sum::<usize>()
        };

        // The parts of one input record proceed in node order.
        sequence <= limits.through.min(u64::MAX - 1)
            && entry.waits_for.iter().all(|other| (sequence, index) < (self.front(*other), *other))
            && entry.shares_topics_with.iter().all(|other| sequence <= limits.fronts[*other])
            && (sequence == self.oldest()
                || !entry.feeds.iter().any(is_full)
                    && (!entry.has_effects || unfinished() <= limits.unfinished_max))
    }
}

impl Context<'_> {
    /// Makes a call for the current node, an async operator. Blocks if the node is not an entry of a pipeline.
    pub(crate) fn call(&mut self, mut call: Call) -> Result<(), BoxError> {
        let (pipeline, mut record) = (&mut self.state.pipeline, self.state.record.clone());
        let Some(index) = pipeline.entries.iter().position(|entry| entry.node == self.node) else {
            return call.forward(self);
        };

        if !record.order.is_admitted {
            // No input record would repeat this call after a restart, so the next commit waits for the call. That
            // commit does not wait for the admitted records that are still unread.
            if record.order.sequence == Order::NONE.sequence {
                record.order =
                    Order { sequence: pipeline.last_read, admitted_at: self.state.now, ..record.order };
            }
            pipeline.effects_through = pipeline.effects_through.max(record.order.sequence);
        }

        let queue = &mut pipeline.queues[index];
        // The call of a punctuation may be queued already, although older records had yet to arrive here.
        let index_in_queue =
            queue.partition_point(|pending| pending.record.order.sequence <= record.order.sequence);
        if Some(index_in_queue) < pipeline.entries[index].concurrency {
            call.start(&self.state.executor);
        }
        queue.insert(index_in_queue, Pending { record, work: Work::Forward(call) });
        Ok(())
    }
}

impl Task {
    /// Lets the calls of async operators overlap. A task that [is pipelined](Self::is_pipelined) afterwards is driven by
    /// `admit` and `step` instead of `process`.
    pub(crate) fn overlap_calls(&mut self) {
        let concurrency = self.nodes.iter().map(|node| node.as_ref()?.concurrency()).collect();
        let entries = entries(&self.plan, concurrency);
        let queues = entries.iter().map(|_| VecDeque::new()).collect();
        self.state.pipeline =
            Pipeline { entries, queues, stream_time: self.state.stream_time, ..Pipeline::default() };
    }

    pub(crate) fn is_pipelined(&self) -> bool {
        !self.state.pipeline.entries.is_empty()
    }

    pub(crate) fn can_admit(&self) -> bool {
        let pipeline = &self.state.pipeline;
        let sources =
            pipeline.entries.iter().zip(&pipeline.queues).filter(|(entry, _)| entry.concurrency.is_none());
        // A stream-time punctuation runs after the record that makes it due, and before the next.
        let awaits_punctuation = self.has_pending()
            && self.state.schedules.iter().any(|schedule| {
                schedule.kind == PunctuationType::StreamTime && schedule.at <= pipeline.stream_time
            });
        !awaits_punctuation
            && pipeline.admitted.len() < UNCOMMITTABLE_MAX
            && sources.map(|(_, queue)| queue.len()).sum::<usize>() < UNREAD_MAX
    }

    /// Moves the head record with the lowest timestamp into the pipeline. `sequence` increases across a thread's tasks.
    pub(crate) fn admit(&mut self, now: i64, sequence: u64) -> Result<()> {
        self.state.now = now;
        let Some((queue_index, partition_time, timestamp, input)) = self.take_head()? else { return Ok(()) };
        let pipeline = &mut self.state.pipeline;
        assert!(sequence > pipeline.last, "records are admitted in order");
        pipeline.last = sequence;
        pipeline.stream_time = pipeline.stream_time.max(timestamp);
        pipeline.admitted.push_back((
            sequence,
            queue_index,
            Position { offset: input.offset, partition_time },
        ));

        let order =
            Order { sequence, stream_time: pipeline.stream_time, is_admitted: true, admitted_at: now };
        let source = pipeline.entries.iter().position(|entry| entry.node == self.queues[queue_index].source);
        let pending =
            Pending { record: Current { order, ..current(&input, timestamp) }, work: Work::Read(input) };
        pipeline.queues[source.expect("every source is an entry")].push_back(pending);
        Ok(())
    }

    /// Runs one segment for the oldest record that can proceed. Returns `None` if all must wait. A segment is the part
    /// of the task from an entry, which is a source or the result of an async operator, up to the next async
    /// operators.
    pub(crate) fn step(&mut self, limits: &Limits<'_>) -> Result<Option<Step>> {
        let pipeline = &mut self.state.pipeline;
        let mut next: Option<usize> = None;

        // Choose the entry with the oldest first record among those that may proceed. `allows` is false for an empty
        // queue, and a result needs its call to be done.
        for index in 0..pipeline.entries.len() {
            if next.is_none_or(|next| pipeline.front(index) < pipeline.front(next))
                && pipeline.allows(index, limits)
                && match &mut pipeline.queues[index][0].work {
                    Work::Read(_) => true,
                    Work::Forward(call) => call.is_done(),
                }
            {
                next = Some(index);
            }
        }
        let Some(index) = next else { return Ok(None) };

        // Removing the record makes room for one more call in flight.
        let Entry { node, concurrency, has_effects, .. } = pipeline.entries[index];
        let Pending { record, work } = pipeline.queues[index].pop_front().expect("the entry has a record");
        let promoted = concurrency.and_then(|limit| pipeline.queues[index].get_mut(limit - 1));
        if let Some(Pending { work: Work::Forward(call), .. }) = promoted {
            call.start(&self.state.executor);
        }

        let (sequence, written) = (record.order.sequence, self.state.outbox.len());
        pipeline.last_read = pipeline.last_read.max(sequence);
        self.state.record = record;
        let step = match work {
            Work::Read(input) => self.read(node, &input).map(|()| Step::Read)?,
            Work::Forward(call) => {
                call.forward(&mut self.context(node)).map_err(|error| self.fatal(error))?;
                Step::Forwarded
            }
        };

        let pipeline = &mut self.state.pipeline;
        // A dead letter is an effect too.
        if has_effects || self.state.outbox.len() > written {
            pipeline.effects_through = sequence.max(pipeline.effects_through);
        }

        // Forget the records that have left the pipeline. Stream-time punctuations run only when none is pending.
        let oldest = pipeline.oldest();
        while pipeline.admitted.pop_front_if(|(sequence, ..)| *sequence < oldest).is_some() {}
        if !self.has_pending() {
            self.punctuate(PunctuationType::StreamTime, self.state.stream_time)?;
        }
        Ok(Some(step))
    }

    /// Returns the oldest sequence number of each entry.
    pub(crate) fn fronts(&self) -> impl Iterator<Item = u64> {
        (0..self.state.pipeline.queues.len()).map(|entry| self.state.pipeline.front(entry))
    }

    pub(crate) fn has_pending(&self) -> bool {
        self.state.pipeline.oldest() != u64::MAX
    }

    /// Returns the sequence number through which the pipeline must finish before a commit.
    pub(crate) fn effects_through(&self) -> u64 {
        self.state.pipeline.effects_through
    }

    /// Returns whether no record is partly processed.
    pub(crate) fn is_drained(&self) -> bool {
        self.state.pipeline.oldest() > self.effects_through()
    }

    /// Returns the lowest timestamp and the earliest wall-clock admission of the records that proceed next.
    pub(crate) fn oldest_pending(&self) -> Option<(i64, i64)> {
        let times = |Pending { record, work }: &Pending| match work {
            Work::Read(_) => (record.timestamp, record.order.admitted_at),
            Work::Forward(call) => (call.timestamp, record.order.admitted_at),
        };
        let fronts = self.state.pipeline.queues.iter().filter_map(VecDeque::front).map(times);
        fronts.reduce(|left, right| (left.0.min(right.0), left.1.min(right.1)))
    }
}

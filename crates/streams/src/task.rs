//! A stream task: one partition of one sub-topology, with its stores. The caller supplies records and time,
//! and sends the output.
//!
//! ```text
//! add ──► queue per input partition ──► lowest head timestamp ──► source ──► nodes ──► outbox
//! ```
//! Invariant: a record's output and changelog records are in the outbox before the next record is processed,
//! unless an operator buffers them.

mod punctuation;

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use client::{Record, RecordHeader};
use serde::{Deserialize, Serialize};

use crate::dsl::stream_stream_join::JoinTimes;
use crate::error::{BoxError, Error, Result};
use crate::error_handler::Errors;
use crate::processor_node::{Context, Flow, Node};
use crate::store::StateStore;

/// Identifies a task by its sub-topology and partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TaskId {
    /// The sub-topology, as `describe` numbers it.
    pub subtopology: usize,
    /// The partition.
    pub partition: i32,
}

/// `0_3`, as Kafka writes it.
impl fmt::Display for TaskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}_{}", self.subtopology, self.partition)
    }
}

/// A serialized input record.
#[derive(Clone, Debug)]
pub(crate) struct Input {
    pub(crate) topic: Arc<str>,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) timestamp: i64,
    pub(crate) key: Option<Bytes>,
    pub(crate) value: Option<Bytes>,
    pub(crate) headers: Vec<RecordHeader>,
}

/// Reads the records of a topic into the topology.
pub(crate) trait Source: Send + Sync {
    /// Extracts the record's timestamp; a negative result skips the record. `partition_time` is the highest
    /// timestamp seen in the partition.
    fn timestamp(&self, input: &Input, partition_time: i64, now: i64) -> Result<i64, BoxError>;

    fn read(&self, context: &mut Context<'_>, input: &Input, timestamp: i64) -> Result<(), BoxError>;
}

/// The immutable structure of a task. Nodes are indexed in insertion order.
pub(crate) struct Plan {
    pub(crate) names: Vec<Arc<str>>,
    pub(crate) children: Vec<Vec<usize>>,
    pub(crate) is_sink: Vec<bool>,
    pub(crate) sources: Vec<Option<Arc<dyn Source>>>,
}

/// The record that is being processed, as it was read.
#[derive(Clone, Debug)]
pub(crate) struct Current {
    pub(crate) topic: Arc<str>,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) timestamp: i64,
    pub(crate) key: Option<Bytes>,
    pub(crate) value: Option<Bytes>,
}

impl Current {
    fn none() -> Self {
        Self { topic: "".into(), partition: -1, offset: -1, timestamp: -1, key: None, value: None }
    }
}

/// The notion of time that drives a punctuation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PunctuationType {
    /// Stream time, which advances only when records are processed.
    StreamTime,
    /// Wall-clock time, which advances independently of records.
    WallClockTime,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Schedule {
    pub(crate) node: usize,
    pub(crate) id: usize,
    pub(crate) at: i64,
    pub(crate) interval: i64,
    pub(crate) kind: PunctuationType,
}

/// How many partitions a topic has, for partitioners.
pub(crate) type PartitionCount = Arc<dyn Fn(&str) -> Result<i32> + Send + Sync>;

/// The mutable state of a task, except for its nodes.
pub(crate) struct State {
    pub(crate) task_id: Arc<str>,
    pub(crate) stores: Vec<StateStore>,
    pub(crate) outbox: Vec<Record>,
    pub(crate) record: Current,
    /// The highest record timestamp so far; -1 before the first record.
    pub(crate) stream_time: i64,
    /// The wall-clock time last passed by the caller.
    pub(crate) now: i64,
    pub(crate) schedules: Vec<Schedule>,
    pub(crate) next_schedule: usize,
    /// Dropped-record counts, by node.
    pub(crate) dropped: Vec<u64>,
    pub(crate) errors: Errors,
    pub(crate) partition_count: PartitionCount,
    /// The producer's `max.request.size`.
    pub(crate) max_record_size: usize,
    /// The interval between scans for unmatched records of outer joins.
    pub(crate) emit_interval: i64,
    /// Records dropped from closed windows since the last report.
    pub(crate) late: u64,
    /// The time up to which final results were emitted, by store. It is committed with the offsets.
    pub(crate) closed: BTreeMap<Arc<str>, i64>,
    /// The time tracking of each stream-stream join, by name.
    pub(crate) joins: BTreeMap<Arc<str>, JoinTimes>,
    pub(crate) commit_requested: bool,
    /// The size of the record cache in front of each stream of a table's changes.
    pub(crate) output_cache_bytes: usize,
    /// The runtime for async operators, and the notification of a completed future. If `None`, they block.
    pub(crate) elsewhere: Option<(tokio::runtime::Handle, Arc<tokio::sync::Notify>)>,
}

impl State {
    pub(crate) fn new(task_id: TaskId, nodes: usize, stores: Vec<StateStore>) -> Self {
        Self {
            task_id: task_id.to_string().into(),
            stores,
            outbox: Vec::new(),
            record: Current::none(),
            stream_time: -1,
            now: 0,
            schedules: Vec::new(),
            next_schedule: 0,
            dropped: vec![0; nodes],
            errors: Errors::default(),
            partition_count: Arc::new(|_| Ok(1)),
            max_record_size: usize::MAX,
            emit_interval: 1000,
            late: 0,
            closed: BTreeMap::new(),
            joins: BTreeMap::new(),
            commit_requested: false,
            output_cache_bytes: 0,
            elsewhere: None,
        }
    }
}

struct Queue {
    topic: Arc<str>,
    partition: i32,
    source: usize,
    waiting: VecDeque<Input>,
    /// The next record, with its time.
    head: Option<(i64, Input)>,
    partition_time: i64,
    /// The offset after the last processed or skipped record.
    consumed: Option<i64>,
}

/// The record that [`Task::process`] takes next.
pub(crate) struct Next {
    pub(crate) timestamp: i64,
    pub(crate) input: usize,
    pub(crate) offset: i64,
}

pub(crate) struct Task {
    pub(crate) plan: Arc<Plan>,
    pub(crate) nodes: Vec<Option<Box<dyn Node>>>,
    pub(crate) state: State,
    queues: Vec<Queue>,
    /// The non-empty queues, in Kafka Streams' order.
    ready: Ready,
}

impl Task {
    /// `inputs` are the topic, partition and source node of each queue.
    pub(crate) fn new(
        plan: Arc<Plan>,
        nodes: Vec<Option<Box<dyn Node>>>,
        state: State,
        inputs: impl IntoIterator<Item = (Arc<str>, i32, usize)>,
    ) -> Self {
        let queue = |(topic, partition, source)| Queue {
            topic,
            partition,
            source,
            waiting: VecDeque::new(),
            head: None,
            partition_time: -1,
            consumed: None,
        };
        let queues = inputs.into_iter().map(queue).collect();
        Self { plan, nodes, state, queues, ready: Ready::default() }
    }

    /// Initializes the nodes. The stores must be restored.
    pub(crate) fn start(&mut self, now: i64) -> Result<()> {
        self.state.now = now;
        let flow = nothing(now);
        for index in 0..self.nodes.len() {
            if self.nodes[index].is_some() {
                let started = self.context(index).enter(index, &flow, |node, context| node.start(context));
                started.map_err(|error| self.fatal(error))?;
            }
        }
        Ok(())
    }

    /// Forwards the completed results of async operators. With `all`, waits for every in-flight record.
    pub(crate) fn settle(&mut self, all: bool) -> Result<()> {
        let flow = nothing(self.state.now);
        // Nodes are in topological order, so results forwarded here are drained by later nodes in the same
        // pass.
        for index in 0..self.nodes.len() {
            if self.nodes[index].is_some() {
                let settled =
                    self.context(index).enter(index, &flow, |node, context| node.settle(context, all));
                settled.map_err(|error| self.fatal(error))?;
            }
        }
        Ok(())
    }

    pub(crate) fn context(&mut self, node: usize) -> Context<'_> {
        Context { plan: &self.plan, nodes: &mut self.nodes, state: &mut self.state, node }
    }

    /// Whether the task reads this partition.
    pub(crate) fn reads(&self, topic: &str, partition: i32) -> bool {
        self.queues.iter().any(|queue| &*queue.topic == topic && queue.partition == partition)
    }

    /// Appends a record to its partition's queue.
    pub(crate) fn add(&mut self, input: Input) -> Result<()> {
        let place = self
            .queues
            .iter()
            .position(|queue| queue.partition == input.partition && queue.topic == input.topic);
        let Some(place) = place else {
            return Err(Error::Topology(format!("no source reads topic {}", input.topic)));
        };
        self.queues[place].waiting.push_back(input);
        if self.queues[place].head.is_none() {
            self.lift(place)?;
        }
        Ok(())
    }

    /// Makes the next record with a valid timestamp the head of its queue.
    fn lift(&mut self, place: usize) -> Result<()> {
        while let Some(input) = self.queues[place].waiting.pop_front() {
            let queue = &self.queues[place];
            let source = self.plan.sources[queue.source].clone().expect("a queue belongs to a source");
            let node = queue.source;
            let timestamp = source.timestamp(&input, queue.partition_time, self.state.now);
            let timestamp = match timestamp {
                Ok(timestamp) => timestamp,
                Err(error) => {
                    self.state.record = current(&input, input.timestamp);
                    let fatal = Error::Processing {
                        node: self.plan.names[node].to_string(),
                        task: self.state.task_id.to_string(),
                        record: crate::error::RecordPlace {
                            topic: input.topic.to_string(),
                            partition: input.partition,
                            offset: input.offset,
                        },
                        source: error,
                    };
                    return Err(fatal);
                }
            };
            if timestamp < 0 {
                self.state.record = current(&input, timestamp);
                self.context(node).drop_record("its timestamp is negative");
                self.queues[place].consumed = Some(input.offset + 1);
                continue;
            }
            self.queues[place].head = Some((timestamp, input));
            self.ready.push(timestamp, place);
            break;
        }
        Ok(())
    }

    /// Returns whether any record is buffered.
    pub(crate) fn has_records(&self) -> bool {
        self.queues.iter().any(|queue| queue.head.is_some())
    }

    /// Processes the head record with the lowest timestamp. Returns `false` if there is none.
    pub(crate) fn process(&mut self, now: i64) -> Result<bool> {
        self.state.now = now;
        let Some(place) = self.ready.pop() else { return Ok(false) };
        let queue = &mut self.queues[place];
        let (timestamp, input) = queue.head.take().expect("a queue that is ready has a head");
        queue.partition_time = queue.partition_time.max(timestamp);
        let node = queue.source;
        self.lift(place)?;
        self.state.record = current(&input, timestamp);
        let source = self.plan.sources[node].clone().expect("a queue belongs to a source");
        let read = source.read(&mut self.context(node), &input, timestamp);
        read.map_err(|error| self.fatal(error))?;
        self.queues[place].consumed = Some(input.offset + 1);
        self.punctuate(PunctuationType::StreamTime, self.state.stream_time)?;
        Ok(true)
    }

    /// Returns the next offset and partition time of each input partition that has an offset to commit.
    pub(crate) fn consumed(&self) -> impl Iterator<Item = (&Arc<str>, i32, i64, i64)> {
        let told = |queue: &Queue| Some((queue.consumed?, queue.partition_time));
        self.queues.iter().filter_map(move |queue| {
            told(queue).map(|(consumed, time)| (&queue.topic, queue.partition, consumed, time))
        })
    }

    /// Restores the partition time that was committed with the offset.
    pub(crate) fn resume(&mut self, topic: &str, partition: i32, time: i64) {
        let mut queues = self.queues.iter_mut();
        if let Some(queue) = queues.find(|queue| queue.partition == partition && &*queue.topic == topic) {
            queue.partition_time = time;
            self.state.stream_time = self.state.stream_time.max(time);
        }
    }

    /// Sets the offset that is committed for an input until its first record is processed.
    pub(crate) fn start_at(&mut self, topic: &str, partition: i32, offset: i64) {
        for queue in
            self.queues.iter_mut().filter(|queue| queue.partition == partition && &*queue.topic == topic)
        {
            queue.consumed = Some(offset);
        }
    }

    /// The offsets that the queue of the n-th input spans, unless it is empty.
    pub(crate) fn buffered_offsets(&self, input: usize) -> Option<std::ops::Range<i64>> {
        let queue = &self.queues[input];
        let (_, head) = queue.head.as_ref()?;
        Some(head.offset..queue.waiting.back().unwrap_or(head).offset + 1)
    }

    pub(crate) fn peek(&self) -> Option<Next> {
        let &(timestamp, input) = self.ready.0.first()?;
        Some(Next { timestamp, input, offset: self.queues[input].head.as_ref()?.1.offset })
    }

    /// Returns the number of buffered records per input.
    pub(crate) fn waiting(&self) -> impl Iterator<Item = (&Arc<str>, i32, usize)> {
        self.queues.iter().map(|queue| (&queue.topic, queue.partition, queue.waiting.len()))
    }

    /// Converts an error that no node handled into a fatal task error.
    fn fatal(&self, error: BoxError) -> Error {
        match error.downcast::<Error>() {
            Ok(error) => *error,
            Err(error) => Error::Topology(format!("task {}: {error}", self.state.task_id)),
        }
    }
}

/// Closes the nodes, whether the task ends cleanly or not.
impl Drop for Task {
    fn drop(&mut self) {
        self.nodes.iter_mut().flatten().for_each(|node| node.close());
    }
}

fn current(input: &Input, timestamp: i64) -> Current {
    Current {
        topic: input.topic.clone(),
        partition: input.partition,
        offset: input.offset,
        timestamp,
        key: input.key.clone(),
        value: input.value.clone(),
    }
}

fn nothing(timestamp: i64) -> Flow<'static> {
    Flow { key: None, value: None, old: None, is_latest: true, timestamp, headers: &[] }
}

/// A min-heap of queues by head timestamp. Ties break as in Kafka Streams' binary heap, so results match
/// record by record.
#[derive(Default)]
struct Ready(Vec<(i64, usize)>);

impl Ready {
    fn push(&mut self, time: i64, queue: usize) {
        self.0.push((time, queue));
        let mut at = self.0.len() - 1;
        while at > 0 && self.0[at].0 < self.0[(at - 1) / 2].0 {
            self.0.swap(at, (at - 1) / 2);
            at = (at - 1) / 2;
        }
    }

    fn pop(&mut self) -> Option<usize> {
        if self.0.is_empty() {
            return None;
        }
        let (_, queue) = self.0.swap_remove(0);
        let heap = &mut self.0;
        let mut at = 0;
        while let Some(left) = heap.get(2 * at + 1) {
            let right = heap.get(2 * at + 2).filter(|right| right.0 < left.0);
            let child = 2 * at + 1 + usize::from(right.is_some());
            if heap[at].0 <= heap[child].0 {
                break;
            }
            heap.swap(at, child);
            at = child;
        }
        Some(queue)
    }
}

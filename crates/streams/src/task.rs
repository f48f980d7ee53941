//! A stream task: one partition of one sub-topology, with its stores. The caller supplies records and time,
//! and sends the output.
//!
//! ```text
//! add ──► queue per input partition ──► lowest head timestamp ──► source ──► nodes ──► outbox
//! ```
//! Invariant: a record's output and changelog records are in the outbox before the next record is processed,
//! unless an operator buffers them or the task has async operators (`pipeline.rs`).

mod async_call;
mod pipeline;
mod pipeline_plan;
mod punctuation;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use client::{Record, RecordHeader};
use serde::{Deserialize, Serialize};

pub(crate) use self::async_call::{Call, Data, Executor};
use self::pipeline::Pipeline;
pub(crate) use self::pipeline::{Limits, Order, Step};
use crate::dsl::stream_stream_join::OldestUnmatched;
use crate::error::{BoxError, Error, Result};
use crate::error_handler::{Errors, Stage};
use crate::processor_node::{Context, DeferredChange, Flow, Node};
use crate::store::StateStore;
use crate::topic_limits::{TopicLimits, check_input};

/// Identifies a task by its sub-topology and partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TaskId {
    /// The sub-topology, as `describe` numbers it.
    pub subtopology: usize,
    /// The partition.
    pub partition: i32,
}

/// Formats the id as Kafka Streams does, such as `0_3`.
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

    /// Returns the part of a key that determines its partition.
    fn partitioned_by<'a>(&self, key: &'a [u8]) -> &'a [u8] {
        key
    }

    /// Returns the record's key and value as a table's store would hold them.
    fn reserialize(&self, input: &Input) -> Result<(Option<Bytes>, Option<Bytes>), BoxError> {
        Ok((input.key.clone(), input.value.clone()))
    }
}

/// The immutable structure of a task. Nodes are indexed in insertion order.
pub(crate) struct Plan {
    pub(crate) names: Vec<Arc<str>>,
    pub(crate) children: Vec<Vec<usize>>,
    pub(crate) is_sink: Vec<bool>,
    pub(crate) sources: Vec<Option<Arc<dyn Source>>>,
    pub(crate) resources: Vec<Vec<Resource>>,
}

impl Plan {
    /// Returns the nodes below `start`, without those that are only reached through a node at which the walk `stops`.
    pub(crate) fn descendants(&self, start: usize, stops: impl Fn(usize) -> bool) -> BTreeSet<usize> {
        let (mut found, mut pending) = (BTreeSet::new(), vec![start]);
        while let Some(node) = pending.pop() {
            pending
                .extend(self.children[node].iter().filter(|child| found.insert(**child) && !stops(**child)));
        }
        found
    }
}

/// What a node reads or writes, so that the order of its records matters.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Resource {
    Node(usize),
    Store(String),
    /// A topic that a sink writes; `None` if the topic is chosen per record.
    Topic(Option<String>),
}

/// The record that is being processed, as it was read.
#[derive(Clone, Debug)]
pub(crate) struct Current {
    pub(crate) topic: Arc<str>,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) timestamp: i64,
    /// The record's timestamp in its topic, whatever the extractor has returned.
    pub(crate) log_timestamp: i64,
    /// The record's original headers, if the source has dropped a schema id header. A dead letter is unreadable
    /// without that header.
    pub(crate) original_headers: Option<Arc<[RecordHeader]>>,
    pub(crate) key: Option<Bytes>,
    pub(crate) value: Option<Bytes>,
    pub(crate) order: Order,
}

impl Current {
    fn none() -> Self {
        Self {
            topic: "".into(),
            partition: -1,
            offset: -1,
            timestamp: -1,
            log_timestamp: -1,
            original_headers: None,
            key: None,
            value: None,
            order: Order::NONE,
        }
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

/// A scheduled punctuation. `at` is the time at which it is next due.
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
    pub(crate) topic_limits: TopicLimits,
    /// Whether an input record with an invalid timestamp goes to the error handler.
    pub(crate) validates_timestamps: bool,
    /// Records dropped from closed windows since the last report.
    pub(crate) late: u64,
    /// The time up to which final results were emitted, by store. These times are committed with the offsets.
    pub(crate) closed: BTreeMap<Arc<str>, i64>,
    /// The bounds on the unmatched records of each stream-stream join, by the join's name.
    pub(crate) joins: BTreeMap<Arc<str>, OldestUnmatched>,
    /// The changes that wait at a side of a table join. Empty between input records.
    pub(crate) deferred_changes: Vec<DeferredChange>,
    pub(crate) commit_requested: bool,
    /// The size of the record cache in front of each stream of a table's changes.
    pub(crate) output_cache_bytes: usize,
    pub(crate) executor: Executor,
    pub(crate) pipeline: Pipeline,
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
            topic_limits: TopicLimits::default(),
            validates_timestamps: false,
            late: 0,
            closed: BTreeMap::new(),
            joins: BTreeMap::new(),
            deferred_changes: Vec::new(),
            commit_requested: false,
            output_cache_bytes: 0,
            executor: Executor::default(),
            pipeline: Pipeline::default(),
        }
    }
}

/// The buffered records of one input partition.
struct Queue {
    topic: Arc<str>,
    partition: i32,
    source: usize,
    waiting: VecDeque<Input>,
    /// The next record, with its time.
    head: Option<(i64, Input)>,
    partition_time: i64,
    /// The offset after the records that were added.
    end: i64,
}

/// Where an input resumes after a restart.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Position {
    /// The offset of the first record that has had no effect.
    pub(crate) offset: i64,
    /// The highest timestamp before that record.
    pub(crate) partition_time: i64,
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
            end: -1,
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
        self.skip_committed_punctuations();
        Ok(())
    }

    /// Forwards the cached records. Nodes are in topological order, so one pass empties every cache.
    pub(crate) fn flush(&mut self) -> Result<()> {
        let flow = nothing(self.state.now);
        self.state.record = Current::none();
        for index in 0..self.nodes.len() {
            if self.nodes[index].is_some() {
                let flushed = self.context(index).enter(index, &flow, |node, context| node.flush(context));
                flushed.map_err(|error| self.fatal(error))?;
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

    /// Returns the partition that Kafka's default partitioner gives the key of an input record.
    pub(crate) fn default_partition(&self, topic: &str, key: &[u8], partitions: i32) -> Option<i32> {
        let queue = self.queues.iter().find(|queue| &*queue.topic == topic)?;
        let key = self.plan.sources[queue.source].as_ref()?.partitioned_by(key);
        Some(client::producer::partition_of_key(key, partitions as usize).0)
    }

    /// Appends a record to its partition's queue.
    pub(crate) fn add(&mut self, input: Input) -> Result<()> {
        let queue_index = self
            .queues
            .iter()
            .position(|queue| queue.partition == input.partition && queue.topic == input.topic);
        let Some(queue_index) = queue_index else {
            return Err(Error::Topology(format!("no source reads topic {}", input.topic)));
        };

        self.queues[queue_index].end = input.offset + 1;
        self.queues[queue_index].waiting.push_back(input);
        if self.queues[queue_index].head.is_none() {
            self.advance_head(queue_index)?;
        }
        Ok(())
    }

    /// Makes the next record with a valid timestamp the head of its queue.
    fn advance_head(&mut self, queue_index: usize) -> Result<()> {
        while let Some(input) = self.queues[queue_index].waiting.pop_front() {
            let queue = &self.queues[queue_index];
            let source = self.plan.sources[queue.source].as_ref().expect("a queue belongs to a source");
            let node = queue.source;
            let timestamp = source.timestamp(&input, queue.partition_time, self.state.now);
            let timestamp = timestamp.map_err(|error| self.timestamp_error(node, &input, error))?;

            if self.state.validates_timestamps
                && let Err(violation) = check_input(&self.state.topic_limits, timestamp, self.state.now)
            {
                self.state.record = current(&input, timestamp);
                let decided = self.context(node).decide(Stage::Processing, violation.into(), &input.headers);
                decided.map_err(|error| self.fatal(error))?;
                continue;
            }
            if timestamp < 0 {
                self.state.record = current(&input, timestamp);
                self.context(node).drop_record("its timestamp is negative");
                continue;
            }

            self.queues[queue_index].head = Some((timestamp, input));
            self.ready.push(timestamp, queue_index);
            break;
        }
        Ok(())
    }

    /// Returns the fatal error for a record whose timestamp cannot be extracted.
    fn timestamp_error(&mut self, node: usize, input: &Input, error: BoxError) -> Error {
        self.state.record = current(input, input.timestamp);
        Error::Processing {
            node: self.plan.names[node].to_string(),
            task: self.state.task_id.to_string(),
            record: crate::error::RecordPlace {
                topic: input.topic.to_string(),
                partition: input.partition,
                offset: input.offset,
            },
            source: error,
        }
    }

    /// Returns whether any record is buffered.
    pub(crate) fn has_records(&self) -> bool {
        self.queues.iter().any(|queue| queue.head.is_some())
    }

    /// Processes the head record with the lowest timestamp. Returns `false` if there is none.
    pub(crate) fn process(&mut self, now: i64) -> Result<bool> {
        debug_assert!(!self.is_pipelined(), "a pipelined task admits its records");
        self.state.now = now;
        let Some((queue_index, _, timestamp, input)) = self.take_head()? else { return Ok(false) };
        self.state.record = current(&input, timestamp);
        self.read(self.queues[queue_index].source, &input)?;
        self.punctuate(PunctuationType::StreamTime, self.state.stream_time)?;
        Ok(true)
    }

    /// Removes the oldest head record. Returns its queue, the partition time before it, and its timestamp.
    fn take_head(&mut self) -> Result<Option<(usize, i64, i64, Input)>> {
        let Some(queue_index) = self.ready.pop() else { return Ok(None) };
        let queue = &mut self.queues[queue_index];
        let (timestamp, input) = queue.head.take().expect("a queue that is ready has a head");
        let before = queue.partition_time;
        queue.partition_time = before.max(timestamp);
        self.advance_head(queue_index)?;
        Ok(Some((queue_index, before, timestamp, input)))
    }

    /// Passes the current record to its source node.
    fn read(&mut self, node: usize, input: &Input) -> Result<()> {
        let source = self.plan.sources[node].as_ref().expect("a queue belongs to a source");
        let timestamp = self.state.record.timestamp;
        let mut context = Context { plan: &self.plan, nodes: &mut self.nodes, state: &mut self.state, node };
        source.read(&mut context, input, timestamp).map_err(|error| self.fatal(error))
    }

    /// Returns the position of the n-th input, which can be committed when the task [is drained](Self::is_drained).
    pub(crate) fn position(&self, input: usize) -> Position {
        let queue = &self.queues[input];
        self.state.pipeline.first_position(input).unwrap_or(Position {
            offset: queue.head.as_ref().map_or(queue.end, |(_, head)| head.offset),
            partition_time: queue.partition_time,
        })
    }

    /// Starts the n-th input at its committed position.
    pub(crate) fn resume(&mut self, input: usize, position: Position) {
        let queue = &mut self.queues[input];
        queue.end = position.offset;
        queue.partition_time = position.partition_time;
        self.state.stream_time = self.state.stream_time.max(position.partition_time);
    }

    /// Notes that the n-th input has no further records before this offset, only transaction markers or gaps.
    pub(crate) fn skip_to(&mut self, input: usize, offset: i64) {
        self.queues[input].end = offset;
    }

    /// The offsets that the queue of the n-th input spans, unless it is empty.
    pub(crate) fn buffered_offsets(&self, input: usize) -> Option<std::ops::Range<i64>> {
        let queue = &self.queues[input];
        let (_, head) = queue.head.as_ref()?;
        Some(head.offset..queue.waiting.back().unwrap_or(head).offset + 1)
    }

    pub(crate) fn head_timestamp(&self, input: usize) -> Option<i64> {
        self.queues[input].head.as_ref().map(|(timestamp, _)| *timestamp)
    }

    pub(crate) fn peek(&self) -> Option<Next> {
        let &(timestamp, input) = self.ready.0.first()?;
        Some(Next { timestamp, input, offset: self.queues[input].head.as_ref()?.1.offset })
    }

    /// Returns the topic, the partition and the number of buffered records of each input.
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
        log_timestamp: input.timestamp,
        original_headers: None,
        key: input.key.clone(),
        value: input.value.clone(),
        order: Order::NONE,
    }
}

/// Returns a record without key and value, for calls of a node that no input record causes.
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
        let mut index = self.0.len() - 1;
        while index > 0 && self.0[index].0 < self.0[(index - 1) / 2].0 {
            self.0.swap(index, (index - 1) / 2);
            index = (index - 1) / 2;
        }
    }

    fn pop(&mut self) -> Option<usize> {
        if self.0.is_empty() {
            return None;
        }
        let (_, queue) = self.0.swap_remove(0);
        let heap = &mut self.0;
        let mut index = 0;
        while let Some(left) = heap.get(2 * index + 1) {
            let right = heap.get(2 * index + 2).filter(|right| right.0 < left.0);
            let child = 2 * index + 1 + usize::from(right.is_some());
            if heap[index].0 <= heap[child].0 {
                break;
            }
            heap.swap(index, child);
            index = child;
        }
        Some(queue)
    }
}

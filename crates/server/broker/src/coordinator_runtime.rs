//! The coordinator runtime: runs a state machine for each partition of an internal topic that this node
//! leads, like Kafka's `CoordinatorRuntime`.
//!
//! ```text
//!  connections ─► Queue<Event> ─► Coordinators::run ─► decide ─► replay ─► batches ─► the partition's shard
//!  metadata    ─►     ▲                                                                        │
//!                     └────────────── committed offset, or append error ◄──────────────────────┘
//! ```
//! The runtime has no thread or clock: the caller supplies the events and the time. All events of a partition go
//! through one queue. Load and append results carry their leader epoch, and are ignored in any other epoch.

mod batches;
mod leadership;
mod load;
mod partition;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::config::BrokerConfig;
use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, PartitionIndex};
use base::time::{MonoTime, Now};
use bytes::Bytes;
use machine::{LeaderState, ReplicatedState, Shard};
use protocol::{DecodeError, EncodeError};
use wire::compress::{Compression, CompressionType};
use wire::output::Output;

use crate::mpsc_queue::Queue;
use crate::partition::PartitionHandle;
use crate::shard::{AppendListener, Outcome};

pub(crate) use batches::marker_batch;
pub use leadership::Leading;
pub use load::{LoadJob, Loaded};
use partition::CoordinatorPartition;

/// The record type of a state machine.
pub type RecordOf<M> = <<M as LeaderState>::Replicated as ReplicatedState>::Record;

/// A coordinator state machine whose records are stored as keys and values in an internal topic.
pub trait Logged:
    LeaderState<
        Request: Send,
        Reply: Send,
        Effect: Send,
        Timer: Send,
        Replicated: ReplicatedState<Record: Send> + Default + Send,
    > + Send
    + 'static
{
    /// The internal topic that stores the records.
    const TOPIC: &'static str;

    /// Encodes a record's key followed by its value. Returns the value's position, or `None` for a tombstone.
    ///
    /// # Errors
    /// The record cannot be encoded in the version that is written.
    fn encode(record: &RecordOf<Self>, out: &mut Output) -> Result<Option<usize>, EncodeError>;

    /// Decodes a record. Returns `None` for an unknown record type, which is skipped.
    ///
    /// # Errors
    /// The record is malformed.
    fn decode(key: Bytes, value: Option<Bytes>) -> Result<Option<RecordOf<Self>>, DecodeError>;
}

/// The callback for a coordinator's reply.
pub type OnReply<R> = Box<dyn FnOnce(Result<R, ErrorCode>) + Send>;
/// A read operation on a coordinator's committed state. The operation gets an error if the coordinator is not
/// available.
pub type ReadOperation<M> = Box<dyn FnOnce(Result<&Shard<M>, ErrorCode>) + Send>;
/// Executes a side effect of a partition's state machine, such as writing transaction markers.
pub type OnEffect<M> = Arc<dyn Fn(PartitionIndex, <M as LeaderState>::Effect, Now) + Send + Sync>;
/// Builds the operation that is broadcast to each partition.
pub type RequestFactory<M> = Arc<dyn Fn() -> <M as LeaderState>::Request + Send + Sync>;

/// An event for the coordinator runtime.
pub enum Event<M: Logged> {
    /// This node became the leader of a partition.
    Elected(Box<Election<M>>),
    /// This node is no longer the leader of a partition.
    Resign(PartitionIndex),
    /// A partition's log was loaded, or loading failed.
    Loaded(PartitionIndex, LeaderEpoch, Result<Loaded<M::Replicated>, String>),
    /// A write operation.
    Decide(PartitionIndex, M::Request, OnReply<M::Reply>),
    /// A read operation on the committed state.
    Read(PartitionIndex, ReadOperation<M>),
    /// An operation for every partition. The latest one is also applied to each partition that finishes
    /// loading later.
    Broadcast(RequestFactory<M>),
    /// A shard reports the result of an append.
    AppendResult(PartitionIndex, LeaderEpoch, Outcome),
}

/// The election of this node as a coordinator partition's leader.
pub struct Election<M: LeaderState> {
    /// The partition.
    pub partition: PartitionIndex,
    /// The leader epoch.
    pub epoch: LeaderEpoch,
    /// The partition's log.
    pub handle: PartitionHandle,
    /// A new state machine.
    pub machine: M,
    /// Executes the state machine's side effects.
    pub on_effect: OnEffect<M>,
}

/// The event queue of a coordinator runtime.
pub type CoordinatorQueue<M> = Queue<Event<M>>;

impl<M: Logged> AppendListener for CoordinatorQueue<M> {
    fn on_append_result(&self, partition: PartitionIndex, epoch: LeaderEpoch, outcome: Outcome) -> bool {
        self.push(&mut vec![Event::AppendResult(partition, epoch, outcome)])
    }

    fn wake(&self) {
        Queue::wake(self);
    }
}

/// The settings of a coordinator runtime.
#[derive(Clone, Copy, Debug)]
pub struct CoordinatorSettings {
    /// How long a reply waits for its records to be committed, in ms.
    pub write_timeout_ms: i64,
    /// The read size while loading a log, in bytes.
    pub load_buffer_bytes: usize,
    /// The compression of appended batches.
    pub compression: Compression,
}

impl CoordinatorSettings {
    /// Returns the settings of the transaction coordinators.
    pub fn of_transactions(config: &BrokerConfig) -> Self {
        Self {
            write_timeout_ms: i64::from(config.request_timeout_ms),
            load_buffer_bytes: usize::try_from(config.transaction_state_log_load_buffer_size)
                .unwrap_or(1 << 20),
            compression: Compression::None,
        }
    }

    /// Returns the settings of the group coordinators.
    pub fn of_groups(config: &BrokerConfig) -> Self {
        Self {
            write_timeout_ms: i64::from(config.offsets_commit_timeout_ms),
            load_buffer_bytes: usize::try_from(config.offsets_load_buffer_size).unwrap_or(1 << 20),
            compression: codec(config.offsets_topic_compression_codec),
        }
    }

    /// Returns the settings of the share coordinators.
    pub fn of_shares(config: &BrokerConfig) -> Self {
        Self {
            write_timeout_ms: i64::from(config.share_coordinator_write_timeout_ms),
            load_buffer_bytes: usize::try_from(config.share_coordinator_load_buffer_size).unwrap_or(1 << 20),
            compression: codec(config.share_coordinator_state_topic_compression_codec),
        }
    }
}

fn codec(id: i32) -> Compression {
    let kind = u8::try_from(id).ok().and_then(|id| CompressionType::from_id(id).ok());
    kind.map_or(Compression::None, Compression::with_default_level)
}

/// The coordinator runtime for the partitions of one internal topic that this node leads.
pub struct Coordinators<M: Logged> {
    queue: Arc<CoordinatorQueue<M>>,
    settings: CoordinatorSettings,
    partitions: BTreeMap<PartitionIndex, CoordinatorPartition<M>>,
    /// The partitions that had an event in the current run.
    touched: Vec<PartitionIndex>,
    /// Each partition's earliest timer.
    due: BTreeSet<(MonoTime, PartitionIndex)>,
    /// The latest [`Event::Broadcast`] operation.
    last_broadcast: Option<RequestFactory<M>>,
}

impl<M: Logged> Coordinators<M> {
    /// Creates a runtime without partitions. Load and append results come back through `queue`.
    pub fn new(queue: Arc<CoordinatorQueue<M>>, settings: CoordinatorSettings) -> Self {
        let (partitions, touched, due) = Default::default();
        Self { queue, settings, partitions, touched, due, last_broadcast: None }
    }

    /// Drains and handles `events`, and fires the timers that are due. Adds to `loads` the jobs that the
    /// caller must run on another thread.
    pub fn run(&mut self, events: &mut Vec<Event<M>>, now: Now, loads: &mut Vec<LoadJob<M>>) {
        for event in events.drain(..) {
            self.handle(event, now, loads);
        }

        while let Some((at, partition)) = self.due.first().copied()
            && at <= now.mono
        {
            self.due.pop_first();
            self.touched.push(partition);
        }

        // Each partition writes once per run, so that the operations of this run share batches.
        self.touched.sort_unstable();
        self.touched.dedup();
        for partition in self.touched.drain(..) {
            let Some(coordinator) = self.partitions.get_mut(&partition) else { continue };
            coordinator.next_timeout().map(|at| self.due.remove(&(at, partition)));
            coordinator.tick(now);
            self.due.extend(coordinator.next_timeout().map(|at| (at, partition)));
            coordinator.write(&self.queue, self.settings.compression, now);
        }
    }

    /// Returns when [`Coordinators::run`] must be called next, even without events.
    pub fn next_timeout(&self) -> Option<MonoTime> {
        self.due.first().map(|(at, _)| *at)
    }

    /// Handles one event. An election adds the job that loads its partition to `loads`, for the caller to run. The
    /// partitions that may have changed are noted in `touched`.
    fn handle(&mut self, event: Event<M>, now: Now, loads: &mut Vec<LoadJob<M>>) {
        match event {
            Event::Elected(election) => {
                // A coordinator from an earlier leader epoch resigns first, and the state is loaded anew.
                let partition = election.partition;
                self.resign(partition);
                loads.push(LoadJob::new(&election, &self.queue, self.settings.load_buffer_bytes));
                self.partitions.insert(partition, CoordinatorPartition::new(*election));
            }
            Event::Resign(partition) => self.resign(partition),
            Event::Loaded(partition, epoch, loaded) => {
                self.touched.push(partition);
                if let Some(coordinator) =
                    self.partitions.get_mut(&partition).filter(|coordinator| coordinator.epoch() == epoch)
                {
                    coordinator.loaded(loaded, self.settings.write_timeout_ms, now);

                    // The partition could not take the latest broadcast while it was loading, so it gets that now.
                    if let Some(last_broadcast) = &self.last_broadcast {
                        coordinator.submit(last_broadcast(), Box::new(|_| {}), now);
                    }

                    // Records above the high watermark were loaded too. Replies that depend on them wait for their
                    // commit, so the shard is asked to report it.
                    coordinator.await_commit(&self.queue);
                }
            }
            Event::Decide(partition, request, on_reply) => {
                self.touched.push(partition);
                match self.partitions.get_mut(&partition) {
                    Some(coordinator) => coordinator.submit(request, on_reply, now),
                    None => on_reply(Err(ErrorCode::NOT_COORDINATOR)),
                }
            }
            Event::Read(partition, read) => match self.partitions.get(&partition) {
                Some(coordinator) => read(coordinator.shard()),
                None => read(Err(ErrorCode::NOT_COORDINATOR)),
            },
            Event::Broadcast(make) => {
                self.touched.extend(self.partitions.keys());
                for coordinator in self.partitions.values_mut() {
                    coordinator.submit(make(), Box::new(|_| {}), now);
                }
                self.last_broadcast = Some(make);
            }
            Event::AppendResult(partition, epoch, outcome) => {
                self.touched.push(partition);
                let Some(coordinator) =
                    self.partitions.get_mut(&partition).filter(|coordinator| coordinator.epoch() == epoch)
                else {
                    return;
                };
                if let Some(reload) = coordinator.on_append_result(outcome, now) {
                    tracing::warn!(topic = %reload.handle.shared.topic, %partition, "a coordinator's log has an unexpected end offset; reloading it");
                    self.handle(Event::Elected(Box::new(reload)), now, loads);
                }
            }
        }
    }

    fn resign(&mut self, partition: PartitionIndex) {
        if let Some(coordinator) = self.partitions.remove(&partition) {
            coordinator.next_timeout().map(|at| self.due.remove(&(at, partition)));
            coordinator.resign();
        }
    }
}

//! Share groups on the broker (KIP-932).
//!
//! ```text
//!  ShareFetch, ShareAcknowledge ─► ShareWorker ─► state client ─► local or remote share coordinator
//!  appends, metadata, timers    ─►      └───────► dead-letter topic
//! ```
//! One [`ShareWorker`] owns the broker's share sessions and share partitions. Like the coordinator runtime,
//! it has no thread or clock and is driven through a queue.

mod dead_letter_health;
mod dead_letters;
pub(crate) mod group_state;
mod lost_state;
mod partition_persistence;
mod read;
pub(crate) mod request;
mod state_client;
pub(crate) mod state_rpc;
mod worker;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ::share::coordinator::{Operation, Outcome, ShareCoordinator, ShareCoordinatorRequest};
use ::share::{Key, STATE_TOPIC};
use base::config::BrokerConfig;
use base::error_code::ErrorCode;
use base::ids::{Offset, PartitionIndex};
use base::refusal::Refusal;
use bytes::Bytes;
use metadata::delta::Delta;
use metadata::image::Image;
use protocol::share_record::ShareRecord;
use protocol::{DecodeError, EncodeError};
use wire::output::Output;

use crate::broker::Broker;
use crate::coordinator_runtime::{self, CoordinatorQueue, Leading, Logged, OnEffect};
use crate::mpsc_queue::Queue;
use crate::shard::Op;
pub(crate) use dead_letter_health::DeadLetterHealth;
pub(crate) use lost_state::LostState;
use state_client::StateCall;
use worker::Message;
pub use worker::{Event, GroupCounts, ShareStatistics, ShareWorker};

/// The queue of a [`ShareWorker`].
pub type ShareQueue = Queue<Event>;

/// Receives the result of an operation on a share partition's state.
pub(crate) type OnOutcome = Box<dyn FnOnce(Outcome) + Send>;

impl Logged for ShareCoordinator {
    const TOPIC: &'static str = STATE_TOPIC;

    fn encode(record: &ShareRecord, out: &mut Output) -> Result<Option<usize>, EncodeError> {
        record.encode(out)
    }

    fn decode(key: Bytes, value: Option<Bytes>) -> Result<Option<ShareRecord>, DecodeError> {
        ShareRecord::decode(key, value)
    }
}

/// The broker's handle to its share coordinators and its share worker.
pub struct Shares {
    pub(crate) coordinators: Leading<ShareCoordinator>,
    worker: Arc<ShareQueue>,
    next_connection: AtomicU64,
}

impl Shares {
    /// Creates the handle from the queues of running coordinators and of a running worker.
    pub fn new(coordinators: Arc<CoordinatorQueue<ShareCoordinator>>, worker: Arc<ShareQueue>) -> Self {
        Self { coordinators: Leading::new(coordinators), worker, next_connection: AtomicU64::new(0) }
    }

    /// Returns the handle, or UNSUPPORTED_VERSION if share groups are disabled.
    pub(crate) fn enabled(broker: &Broker) -> Result<&Self, ErrorCode> {
        broker
            .shares()
            .filter(|_| groups::share::is_enabled(&broker.image()))
            .ok_or(ErrorCode::UNSUPPORTED_VERSION)
    }

    /// Returns the partition of the state topic that stores a share partition.
    pub(crate) fn state_partition(image: &Image, key: &Key) -> PartitionIndex {
        Leading::<ShareCoordinator>::partition_of(image, &key.to_string())
    }

    /// Runs an operation on this broker's coordinator.
    pub(crate) fn run_locally(
        &self,
        partition: PartitionIndex,
        key: Key,
        operation: Operation,
        on_outcome: OnOutcome,
    ) {
        let on_reply = Box::new(|reply: Result<Outcome, ErrorCode>| {
            on_outcome(reply.unwrap_or_else(|code| Err(Refusal::of(code))))
        });
        self.coordinators.queue.submit_one(coordinator_runtime::Event::Decide(
            partition,
            ShareCoordinatorRequest::Run(key, operation),
            on_reply,
        ));
    }

    /// Runs operations on their local or remote coordinators, and retries them for `timeout_ms`.
    pub(crate) fn run(&self, calls: impl Iterator<Item = (Key, Operation, OnOutcome)>, timeout_ms: i32) {
        let call = |(key, operation, on_outcome)| {
            Event(Message::Call(StateCall::new(key, operation, timeout_ms, on_outcome)))
        };
        self.worker.submit(&mut calls.map(call).collect());
    }

    /// Returns a new id for a connection that opens share sessions.
    pub(crate) fn connection_id(&self) -> u64 {
        self.next_connection.fetch_add(1, Ordering::Relaxed)
    }

    pub(crate) fn submit(&self, request: request::ShareRequest) {
        self.worker.submit_one(Event(Message::Request(Box::new(request))));
    }

    /// Ends the sessions of a closed connection.
    pub(crate) fn disconnected(&self, connection: u64) {
        self.worker.submit_one(Event(Message::Disconnected(connection)));
    }

    /// Calls `finish` with the worker's statistics, on any thread.
    pub fn statistics(&self, finish: impl FnOnce(ShareStatistics) + Send + 'static) {
        self.worker.submit_one(Event(Message::Statistics(Box::new(finish))));
    }

    /// Applies a metadata update to the coordinators and the worker.
    pub(crate) fn on_metadata_update(&self, broker: &Arc<Broker>, delta: &Delta) {
        let (image, config, owner) = (broker.image(), broker.config(), Arc::downgrade(broker));
        let on_effect: OnEffect<ShareCoordinator> = Arc::new(move |partition, offset, _| {
            if let Some(broker) = owner.upgrade() {
                prune(&broker, partition, offset);
            }
        });
        let mut events = self.coordinators.lead(
            broker,
            &image,
            || ShareCoordinator::new(image.clone(), config.clone()),
            &on_effect,
        );

        // Every update is broadcast, because the last `Broadcast` is repeated to coordinators that load later, and
        // must never be older than their own image.
        events.push(coordinator_runtime::Event::Broadcast(Arc::new(move || {
            ShareCoordinatorRequest::Configure(image.clone(), config.clone())
        })));
        self.coordinators.queue.submit(&mut events);

        self.worker
            .submit_one(Event(Message::Metadata(Arc::downgrade(broker), !delta.configs_changed.is_empty())));
    }
}

/// Returns whether share state is persisted. If not, the state lasts only as long as a partition's leadership.
pub fn is_state_stored(config: &BrokerConfig) -> bool {
    let class = &config.group_share_persister_class_name;
    !(class.is_empty() || class.ends_with(".NoOpStatePersister"))
}

/// Deletes the records of the state topic below `offset`.
fn prune(broker: &Broker, partition: PartitionIndex, offset: Offset) {
    let topic = broker.image().topic_by_name(STATE_TOPIC).map(|topic| topic.id);
    let Some(handle) = topic.and_then(|topic| broker.led(topic, partition).ok()) else { return };
    if handle.shared.reader().ends().log_start < offset {
        let operation = Box::new(move |log: &mut storage::log::Log, _| match log.advance_log_start(offset) {
            Err(storage::Error::OutOfRange { .. }) => Ok(()),
            other => other,
        });
        handle.shard.submit_one(Op::WithLog(handle.slot, operation));
    }
}

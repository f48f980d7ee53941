//! The group coordinators of this broker: routes each group to its `__consumer_offsets` partition, and
//! applies metadata updates.
//!
//! Requests and leadership changes go through one FIFO queue, so a coordinator sees them in submission order.

use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::PartitionIndex;
use bytes::Bytes;
use groups::request::CoordinatorContext;
use groups::{Client, GroupCoordinator, GroupRequest, OFFSETS_TOPIC, Reply, Request};
use machine::{Marker, Shard};
use metadata::delta::Delta;
use protocol::group_record::GroupRecord;
use protocol::{DecodeError, EncodeError};
use wire::output::Output;

use crate::broker::Broker;
use crate::coordinator_runtime::{CoordinatorQueue, Event, Leading, Logged, OnEffect, OnReply};
use crate::shard::OnWritten;

/// The event queue of the group coordinators.
pub type GroupQueue = CoordinatorQueue<GroupCoordinator>;
/// The state of one group coordinator partition.
pub type GroupShard = Shard<GroupCoordinator>;

impl Logged for GroupCoordinator {
    const TOPIC: &'static str = OFFSETS_TOPIC;

    fn encode(record: &GroupRecord, out: &mut Output) -> Result<Option<usize>, EncodeError> {
        record.encode(groups::state::value_version(record), out)
    }

    fn decode(key: Bytes, value: Option<Bytes>) -> Result<Option<GroupRecord>, DecodeError> {
        GroupRecord::decode(key, value)
    }
}

/// The handle to this broker's group coordinators.
pub type GroupCoordinators = Leading<GroupCoordinator>;

impl GroupCoordinators {
    /// Makes the checks that need no group state, and then submits the request to the group's coordinator.
    pub(crate) fn submit(
        &self,
        coordinator_context: &CoordinatorContext,
        group: &str,
        client: Client,
        body: GroupRequest,
        on_reply: OnReply<Reply>,
    ) {
        let body = match groups::admit(&client, coordinator_context, body) {
            Ok(body) => body,
            Err(refusal) => return on_reply(Ok(*refusal)),
        };
        let partition = Self::partition_of(&coordinator_context.image, group);
        self.queue.submit_one(Event::Decide(partition, Request { client, body }, on_reply));
    }

    /// Writes a transaction marker through a partition's coordinator, which commits or discards the
    /// transaction's pending offsets.
    pub(crate) fn end_transaction(&self, partition: PartitionIndex, marker: Marker, on_written: OnWritten) {
        let request = Request { client: Client::default(), body: GroupRequest::EndTransaction(marker) };
        let on_reply: OnReply<Reply> = Box::new(|reply| {
            on_written(match reply {
                Ok(_) => ErrorCode::NONE,
                // A sender of WriteTxnMarkers expects partition leader errors, not coordinator errors.
                Err(
                    ErrorCode::COORDINATOR_NOT_AVAILABLE
                    | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
                    | ErrorCode::NOT_COORDINATOR,
                ) => ErrorCode::NOT_LEADER_OR_FOLLOWER,
                Err(code) => code,
            });
        });
        self.queue.submit_one(Event::Decide(partition, request, on_reply));
    }

    /// Applies a metadata update: elects and resigns coordinators, and broadcasts changes of topics, configs
    /// and brokers.
    pub(crate) fn on_metadata_update(&self, broker: &Broker, delta: &Delta) {
        let coordinator_context = broker.coordinator_context();
        let make = || GroupCoordinator::new(coordinator_context.clone());
        let on_effect: OnEffect<GroupCoordinator> = Arc::new(|_, never, _| match never {});
        let mut events = self.lead(broker, &coordinator_context.image, make, &on_effect);

        let deleted_topics: Vec<String> =
            delta.topics_deleted.values().map(|name| name.to_string()).collect();
        let affects_groups = !deleted_topics.is_empty()
            || !delta.topics_created.is_empty()
            || !delta.partitions_changed.is_empty()
            || !delta.configs_changed.is_empty()
            || !delta.brokers_changed.is_empty();
        if affects_groups {
            events.push(Event::Broadcast(Arc::new(move || Request {
                client: Client::default(),
                body: GroupRequest::UpdateContext {
                    now: coordinator_context.clone(),
                    deleted_topics: deleted_topics.clone(),
                },
            })));
        }

        if !events.is_empty() {
            self.queue.submit(&mut events);
        }
    }
}

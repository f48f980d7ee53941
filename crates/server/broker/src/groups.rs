//! The groups that this broker coordinates: which partition of the offsets topic is whose, and who leads it.
//!
//! Invariant: the coordinators lead what the published metadata says, each partition in its present epoch; requests come to
//! them in the order in which they were asked.

use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::PartitionIndex;
use bytes::Bytes;
use groups::request::Surroundings;
use groups::{Client, GroupCoordinator, OFFSETS_TOPIC, Reply, Request, Verb};
use machine::{Marker, Shard};
use metadata::delta::Delta;
use protocol::group_record::GroupRecord;
use protocol::{DecodeError, EncodeError};
use wire::output::Output;

use crate::broker::Broker;
use crate::coordinator::{CoordinatorQueue, Event, Leading, Logged, OnEffect, OnReply};
use crate::shard::OnWritten;

/// The queue to the coordinators of groups.
pub type GroupQueue = CoordinatorQueue<GroupCoordinator>;
/// What a coordinator of groups knows.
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

/// The way to the groups of this broker.
pub type GroupCoordinators = Leading<GroupCoordinator>;

impl GroupCoordinators {
    /// Has a group's coordinator decide on what is not refused by everybody.
    pub(crate) fn decide(
        &self,
        surroundings: &Surroundings,
        group: &str,
        client: Client,
        verb: Verb,
        on_reply: OnReply<Reply>,
    ) {
        let verb = match groups::admit(&client, surroundings, verb) {
            Ok(verb) => verb,
            Err(refusal) => return on_reply(Ok(*refusal)),
        };
        let partition = Self::partition_of(&surroundings.image, group);
        self.queue.submit_one(Event::Decide(partition, Request { client, verb }, on_reply));
    }

    /// Has a partition's coordinator write down that a transaction ended, which offsets of its groups may be part of.
    pub(crate) fn end_transaction(&self, partition: PartitionIndex, marker: Marker, on_written: OnWritten) {
        let request = Request { client: Client::default(), verb: Verb::EndTransaction(marker) };
        let on_reply: OnReply<Reply> = Box::new(|reply| {
            on_written(match reply {
                Ok(_) => ErrorCode::NONE,
                // Whoever sends markers asks for a leader, not for a coordinator.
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

    /// The metadata changed: leads what is to be led, lets go of the rest, and tells all what else is new.
    pub(crate) fn follow(&self, broker: &Broker, delta: &Delta) {
        let surroundings = broker.surroundings();
        let make = || GroupCoordinator::new(surroundings.clone());
        let on_effect: OnEffect<GroupCoordinator> = Arc::new(|_, never, _| match never {});
        let mut events = self.lead(broker, &surroundings.image, make, &on_effect);
        let deleted_topics: Vec<String> =
            delta.topics_deleted.values().map(|name| name.to_string()).collect();
        let concerns_groups = !deleted_topics.is_empty()
            || !delta.topics_created.is_empty()
            || !delta.partitions_changed.is_empty()
            || !delta.configs_changed.is_empty()
            || !delta.brokers_changed.is_empty();
        if concerns_groups {
            events.push(Event::TellAll(Arc::new(move || Request {
                client: Client::default(),
                verb: Verb::Surroundings {
                    now: surroundings.clone(),
                    deleted_topics: deleted_topics.clone(),
                },
            })));
        }
        if !events.is_empty() {
            self.queue.submit(&mut events);
        }
    }
}

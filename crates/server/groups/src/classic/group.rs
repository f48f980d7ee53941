//! The in-memory state of one classic group.
//!
//! ```text
//!               all members joined       the leader's SyncGroup
//!  Empty ─► Preparing ────────► Completing ────────► Stable
//!    ▲        │   ▲                 │                  │
//!    └────────┘   └─────────────────┴──────────────────┘
//!  no member left    a member joins, leaves or changes its metadata
//! ```
//! These are the usual transitions. A rebalance has other causes too, such as the leader's JoinGroup or a
//! failed append, and a group with members that is loaded or downgraded starts in Stable.
//!
//! Invariant: at the moment when a group enters CompletingRebalance, its leader is a member with a pending
//! JoinGroup. Only the leader's JoinGroup response has the member list, so otherwise no member could compute
//! the assignment. Other members need not have rejoined: a static member stays in the group without doing so.
//! In `rebalance_and_timeouts`, `complete_join_phase` ensures it by replacing a leader that has not rejoined,
//! and `next_generation` asserts it in debug builds.

use std::collections::BTreeSet;

use base::error_code::ErrorCode;
use base::time::WallTime;
use bytes::{Buf, Bytes};
use metadata::image::Image;
use protocol::group_record::GroupRecord;
use protocol::message::Message;
use protocol::messages::consumer_protocol_subscription::ConsumerProtocolSubscription;
use protocol::messages::join_group_request::JoinGroupRequestProtocol;
use protocol::records::group_metadata_key::GroupMetadataKey;
use protocol::records::group_metadata_value::{GroupMetadataValue, MemberMetadata};
use wire::reader::Reader;

use super::members::{Member, Members};
use crate::consumer::embedded_protocol;
use crate::list::GroupState;
use crate::{GroupId, MemberId};

/// The protocol type of consumers, whose subscriptions the broker can decode.
const CONSUMER: &str = "consumer";

/// A classic group: its state, generation, protocol and members.
#[derive(Debug)]
pub(crate) struct ClassicGroup {
    pub(super) id: GroupId,
    pub(super) state: State,
    /// The time of the last state change; `None` if the group was loaded from a record version without a timestamp.
    pub(super) state_changed_at: Option<WallTime>,
    pub(super) generation: i32,
    /// The protocol type, such as `consumer` or `connect`; `None` before the first member joins.
    pub(super) protocol_type: Option<String>,
    /// The protocol (assignor) selected for the current generation.
    pub(super) protocol: Option<String>,
    /// The topics that the current generation subscribes to, if they could be decoded.
    pub(super) topics: Option<BTreeSet<String>>,
    pub(super) leader: Option<MemberId>,
    pub(super) members: Members,
    /// Pending members: ids returned with MEMBER_ID_REQUIRED that have not rejoined yet (KIP-394).
    pub(super) pending_members: BTreeSet<MemberId>,
}

/// The state of a classic group.
#[derive(Debug)]
pub(super) enum State {
    /// The group has no members.
    Empty,
    /// PreparingRebalance: waits for every member's JoinGroup.
    Preparing {
        /// The initial rebalance delay, if the group was Empty before.
        initial_delay: Option<InitialDelay>,
    },
    /// CompletingRebalance: waits for the leader's assignment.
    Completing {
        /// The members that have not sent SyncGroup yet.
        pending_sync: BTreeSet<MemberId>,
    },
    /// The leader has provided the assignment.
    Stable {
        /// The members that have not sent SyncGroup yet.
        pending_sync: BTreeSet<MemberId>,
    },
}

/// The progress of `group.initial.rebalance.delay.ms`, during which a formerly empty group waits for more
/// members.
#[derive(Debug)]
pub(super) struct InitialDelay {
    /// The length of the current delay.
    pub(super) delay_ms: i32,
    /// How much longer the delay may be extended.
    pub(super) remaining_ms: i32,
    /// Whether a member joined during the current delay.
    pub(super) has_new_member: bool,
}

impl ClassicGroup {
    /// Creates an Empty group at generation 0.
    pub(super) fn new(id: GroupId, now: WallTime) -> Self {
        Self {
            id,
            state: State::Empty,
            state_changed_at: Some(now),
            generation: 0,
            protocol_type: None,
            protocol: None,
            topics: None,
            leader: None,
            members: Members::default(),
            pending_members: BTreeSet::new(),
        }
    }

    /// Loads a group from its GroupMetadata record.
    pub(super) fn from_record(id: GroupId, record: &GroupMetadataValue) -> Self {
        let mut members = Members::default();
        for member in &record.members {
            members.insert(Member::from_record(member, record.protocol.as_deref().unwrap_or_default()));
        }
        let state =
            if members.is_empty() { State::Empty } else { State::Stable { pending_sync: BTreeSet::new() } };

        let mut group = Self {
            id,
            state,
            state_changed_at: (record.current_state_timestamp >= 0)
                .then_some(WallTime(record.current_state_timestamp)),
            generation: record.generation,
            protocol_type: Some(record.protocol_type.clone()).filter(|name| !name.is_empty()),
            protocol: record.protocol.clone(),
            topics: None,
            leader: record.leader.as_deref().map(MemberId::from),
            members,
            pending_members: BTreeSet::new(),
        };
        group.topics = group.subscribed_topics();
        group
    }

    /// Creates the Stable group that a consumer group is downgraded to. The caller sets the assignments.
    pub(crate) fn from_consumer_group(
        id: GroupId,
        generation: i32,
        members: Vec<Member>,
        now: WallTime,
    ) -> Self {
        let mut group = Self::new(id, now);
        for mut member in members {
            member.is_new = false;
            group.members.insert(member);
        }

        group.state = State::Stable { pending_sync: BTreeSet::new() };
        group.generation = generation;
        group.protocol_type = Some(CONSUMER.to_owned());
        group.protocol = group.members.select_protocol().map(str::to_owned);
        group.topics = group.subscribed_topics();
        group.leader = group.members.iter().next().map(|member| member.id.clone());
        group
    }

    /// Returns the current generation id.
    pub(crate) fn generation(&self) -> i32 {
        self.generation
    }

    /// Returns the protocol type, such as `consumer` or `connect`; `None` before the first member joins.
    pub(crate) fn protocol_type(&self) -> Option<&str> {
        self.protocol_type.as_deref()
    }

    /// Returns the protocol selected for the current generation.
    pub(crate) fn protocol(&self) -> Option<&str> {
        self.protocol.as_deref()
    }

    /// Returns the members, in join order.
    pub(crate) fn members(&self) -> &Members {
        &self.members
    }

    /// Sets the assignment of every member.
    pub(crate) fn assign(&mut self, mut assignment: impl FnMut(&Member) -> Bytes) {
        for member in self.members.iter_mut() {
            member.assignment = assignment(member);
        }
    }

    /// Returns the state, including changes that are not committed yet.
    pub(crate) fn state(&self) -> GroupState {
        match self.state {
            State::Empty => GroupState::Empty,
            State::Preparing { .. } => GroupState::PreparingRebalance,
            State::Completing { .. } => GroupState::CompletingRebalance,
            State::Stable { .. } => GroupState::Stable,
        }
    }

    /// Returns the state to report, given the committed `record`: Stable only once the assignment is
    /// committed.
    pub(crate) fn committed_state(&self, record: &GroupMetadataValue) -> GroupState {
        match self.state() {
            GroupState::Stable if record.generation != self.generation => GroupState::CompletingRebalance,
            state => state,
        }
    }

    /// Returns the GroupMetadata record of the current state.
    pub(crate) fn record(&self) -> GroupRecord {
        let protocol = self.protocol.as_deref().unwrap_or_default();
        let members = self.members.iter().map(|member| MemberMetadata {
            member_id: member.id.to_string(),
            group_instance_id: member.instance_id.as_deref().map(str::to_owned),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            rebalance_timeout: member.rebalance_timeout_ms,
            session_timeout: member.session_timeout_ms,
            subscription: member.metadata(protocol),
            assignment: member.assignment.clone(),
            ..MemberMetadata::default()
        });

        let value = GroupMetadataValue {
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            generation: self.generation,
            protocol: self.protocol.clone(),
            leader: self.leader.as_deref().map(str::to_owned),
            current_state_timestamp: self.state_changed_at.map_or(-1, |at| at.0),
            members: members.collect(),
            ..GroupMetadataValue::default()
        };
        GroupRecord::GroupMetadata(GroupMetadataKey { group: self.id.to_string() }, Some(Box::new(value)))
    }

    pub(super) fn is_leader(&self, id: &str) -> bool {
        self.leader.as_deref() == Some(id)
    }

    /// Whether every member has sent JoinGroup and no member is pending.
    pub(super) fn has_all_joined(&self) -> bool {
        self.members.joining() == self.members.len() && self.pending_members.is_empty()
    }

    /// Looks up the member that sent a request.
    ///
    /// # Errors
    /// UNKNOWN_MEMBER_ID, or FENCED_INSTANCE_ID if the instance id now belongs to another member id.
    pub(super) fn member(&self, id: &str, instance_id: Option<&str>) -> Result<&Member, ErrorCode> {
        if let Some(instance_id) = instance_id {
            let member = self.members.by_instance(instance_id).ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
            return if *member.id == *id { Ok(member) } else { Err(ErrorCode::FENCED_INSTANCE_ID) };
        }
        self.members.get(id).ok_or(ErrorCode::UNKNOWN_MEMBER_ID)
    }

    /// Whether a member with these protocols may join: the type must match, and all members must support one
    /// of them.
    pub(super) fn supports(&self, protocol_type: &str, protocols: &[JoinGroupRequestProtocol]) -> bool {
        match self.state {
            State::Empty => !protocol_type.is_empty() && !protocols.is_empty(),
            _ => {
                self.protocol_type.as_deref() == Some(protocol_type)
                    && protocols.iter().any(|protocol| self.members.all_support(&protocol.name))
            }
        }
    }

    /// Removes a member or a pending member. If it was the leader, the oldest member becomes the leader.
    pub(super) fn remove(&mut self, id: &str) -> Option<Member> {
        self.pending_members.remove(id);
        if let State::Completing { pending_sync } | State::Stable { pending_sync } = &mut self.state {
            pending_sync.remove(id);
        }
        let member = self.members.remove(id);
        if self.is_leader(id) {
            self.leader = self.members.iter().next().map(|first| first.id.clone());
        }
        member
    }

    /// Whether a member subscribes to the topic. True if the consumers' subscriptions are unknown.
    pub(super) fn is_subscribed(&self, topic: &str) -> bool {
        match &self.topics {
            Some(topics) => topics.contains(topic),
            None => self.uses_consumer_protocol(),
        }
    }

    pub(super) fn uses_consumer_protocol(&self) -> bool {
        self.protocol_type.as_deref() == Some(CONSUMER)
    }

    /// Returns the union of all subscriptions; `None` if the members are not consumers or a subscription cannot be
    /// decoded.
    pub(super) fn subscribed_topics(&self) -> Option<BTreeSet<String>> {
        if !self.uses_consumer_protocol() {
            return None;
        }
        let protocol = self.protocol.as_deref().unwrap_or_default();
        let mut topics = BTreeSet::new();
        for member in self.members.iter() {
            topics.extend(topics_of(member.metadata(protocol))?);
        }
        Some(topics)
    }

    /// Whether a partition of a subscribed topic is unassigned. False if subscriptions or assignments cannot
    /// be decoded.
    pub(super) fn has_unassigned_partitions(&self, image: &Image) -> bool {
        let assigned = self.members.iter().map(|member| embedded_protocol::assignment(&member.assignment));
        let (Some(topics), Some(assigned)) = (&self.topics, assigned.collect::<Option<Vec<_>>>()) else {
            return false;
        };

        let assigned = assigned.iter().flat_map(|assignment| &assignment.assigned_partitions);
        let assigned: BTreeSet<(&str, i32)> = assigned
            .flat_map(|topic| topic.partitions.iter().map(|partition| (topic.topic.as_str(), *partition)))
            .collect();

        let mut topics = topics.iter().filter_map(|name| image.topic_by_name(name));
        topics.any(|topic| topic.partitions.keys().any(|index| !assigned.contains(&(&*topic.name, index.0))))
    }
}

/// Decodes the topics of a subscription. Version 0 is a prefix of every later version.
fn topics_of(mut subscription: Bytes) -> Option<Vec<String>> {
    let _version = subscription.try_get_i16().ok()?;
    let subscription = ConsumerProtocolSubscription::decode(&mut Reader::new(subscription), 0).ok()?;
    Some(subscription.topics)
}

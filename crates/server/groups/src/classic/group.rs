//! One classic group while its coordinator leads.
//!
//! ```text
//!               all have joined          the leader has assigned
//!  Empty ─► Preparing ────────► Completing ────────► Stable
//!    ▲        │   ▲ ▲               │                  │
//!    └────────┘   │ └───────────────┴──────────────────┘
//!   nobody is left│        members come, change or go
//! ```
//! Invariant: the group is empty, or preparing, or has members; its leader is one of them.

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
use crate::consumer::embedded;
use crate::list::GroupState;
use crate::{GroupId, MemberId};

/// The type of protocol that consumers speak: the broker can read what they subscribe to.
const CONSUMER: &str = "consumer";

/// See the module.
#[derive(Debug)]
pub(crate) struct ClassicGroup {
    pub(super) id: GroupId,
    pub(super) state: State,
    /// Since when it is in this state; nothing when its record is so old that it does not say.
    pub(super) since: Option<WallTime>,
    pub(super) generation: i32,
    /// `consumer`, `connect` or what else its members are; none before anybody has joined.
    pub(super) protocol_type: Option<String>,
    /// What the last generation took.
    pub(super) protocol: Option<String>,
    /// What the last generation reads, if that is known.
    pub(super) topics: Option<BTreeSet<String>>,
    pub(super) leader: Option<MemberId>,
    pub(super) members: Members,
    /// Who was told an id and is to come back with it (KIP-394).
    pub(super) expected: BTreeSet<MemberId>,
}

/// How far a group is.
#[derive(Debug)]
pub(super) enum State {
    /// Nobody is in it.
    Empty,
    /// Everybody is to join, again or for the first time.
    Preparing {
        /// The group was empty before: there is time for more to come.
        first: Option<FirstDelay>,
    },
    /// All have joined, and the leader is to assign.
    Completing {
        /// Who has not asked for its assignment yet.
        unsynced: BTreeSet<MemberId>,
    },
    /// The assignment is there.
    Stable {
        /// Who has not asked for it yet.
        unsynced: BTreeSet<MemberId>,
    },
}

/// The time that an empty group waits for more members than its first one.
#[derive(Debug)]
pub(super) struct FirstDelay {
    /// The delay that runs.
    pub(super) delay_ms: i32,
    /// How much longer it may be made.
    pub(super) remaining_ms: i32,
    /// Whether somebody came while it ran.
    pub(super) has_grown: bool,
}

impl ClassicGroup {
    /// A group that nobody ever joined.
    pub(super) fn new(id: GroupId, now: WallTime) -> Self {
        Self {
            id,
            state: State::Empty,
            since: Some(now),
            generation: 0,
            protocol_type: None,
            protocol: None,
            topics: None,
            leader: None,
            members: Members::default(),
            expected: BTreeSet::new(),
        }
    }

    /// A group as its record has it.
    pub(super) fn recorded(id: GroupId, record: &GroupMetadataValue) -> Self {
        let mut members = Members::default();
        for member in &record.members {
            members.insert(Member::recorded(member, record.protocol.as_deref().unwrap_or_default()));
        }
        let state =
            if members.is_empty() { State::Empty } else { State::Stable { unsynced: BTreeSet::new() } };
        let mut group = Self {
            id,
            state,
            since: (record.current_state_timestamp >= 0).then_some(WallTime(record.current_state_timestamp)),
            generation: record.generation,
            protocol_type: Some(record.protocol_type.clone()).filter(|name| !name.is_empty()),
            protocol: record.protocol.clone(),
            topics: None,
            leader: record.leader.as_deref().map(MemberId::from),
            members,
            expected: BTreeSet::new(),
        };
        group.topics = group.subscribed_topics();
        group
    }

    /// A stable group of these members, whose assignments are still to be set: what a consumer group becomes.
    #[allow(dead_code, reason = "consumer groups become classic ones with it")]
    pub(crate) fn of_consumers(id: GroupId, generation: i32, members: Vec<Member>, now: WallTime) -> Self {
        let mut group = Self::new(id, now);
        for mut member in members {
            member.is_new = false;
            group.members.insert(member);
        }
        group.state = State::Stable { unsynced: BTreeSet::new() };
        group.generation = generation;
        group.protocol_type = Some(CONSUMER.to_owned());
        group.protocol = group.members.vote().map(str::to_owned);
        group.topics = group.subscribed_topics();
        group.leader = group.members.iter().next().map(|member| member.id.clone());
        group
    }

    /// The number of the last generation.
    #[allow(dead_code, reason = "classic groups become consumer groups with it")]
    pub(crate) fn generation(&self) -> i32 {
        self.generation
    }

    /// `consumer`, `connect` or what else its members are; none before anybody has joined.
    pub(crate) fn protocol_type(&self) -> Option<&str> {
        self.protocol_type.as_deref()
    }

    /// What the last generation took.
    pub(crate) fn protocol(&self) -> Option<&str> {
        self.protocol.as_deref()
    }

    /// Its members in the order in which they came.
    pub(crate) fn members(&self) -> &Members {
        &self.members
    }

    /// Gives every member its assignment.
    pub(crate) fn assign(&mut self, mut assignment: impl FnMut(&Member) -> Bytes) {
        for member in self.members.iter_mut() {
            member.assignment = assignment(member);
        }
    }

    /// How far it is.
    pub(crate) fn state(&self) -> GroupState {
        match self.state {
            State::Empty => GroupState::Empty,
            State::Preparing { .. } => GroupState::PreparingRebalance,
            State::Completing { .. } => GroupState::CompletingRebalance,
            State::Stable { .. } => GroupState::Stable,
        }
    }

    /// How far it is for all that is committed, which `record` stands for: it is stable when its assignment is.
    pub(crate) fn committed_state(&self, record: &GroupMetadataValue) -> GroupState {
        match self.state() {
            GroupState::Stable if record.generation != self.generation => GroupState::CompletingRebalance,
            state => state,
        }
    }

    /// The record that says how the group is now.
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
            current_state_timestamp: self.since.map_or(-1, |since| since.0),
            members: members.collect(),
            ..GroupMetadataValue::default()
        };
        GroupRecord::GroupMetadata(GroupMetadataKey { group: self.id.to_string() }, Some(Box::new(value)))
    }

    pub(super) fn is_leader(&self, id: &str) -> bool {
        self.leader.as_deref() == Some(id)
    }

    /// Whether nobody else is waited for.
    pub(super) fn has_all_joined(&self) -> bool {
        self.members.joining() == self.members.len() && self.expected.is_empty()
    }

    /// The member that asks.
    ///
    /// # Errors
    /// It is none, or its instance was started anew since.
    pub(super) fn member(&self, id: &str, instance_id: Option<&str>) -> Result<&Member, ErrorCode> {
        if let Some(instance_id) = instance_id {
            let member = self.members.by_instance(instance_id).ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
            return if *member.id == *id { Ok(member) } else { Err(ErrorCode::FENCED_INSTANCE_ID) };
        }
        self.members.get(id).ok_or(ErrorCode::UNKNOWN_MEMBER_ID)
    }

    /// Whether somebody who can do this fits in.
    pub(super) fn supports(&self, protocol_type: &str, protocols: &[JoinGroupRequestProtocol]) -> bool {
        match self.state {
            State::Empty => !protocol_type.is_empty() && !protocols.is_empty(),
            _ => {
                self.protocol_type.as_deref() == Some(protocol_type)
                    && protocols.iter().any(|protocol| self.members.have_all(&protocol.name))
            }
        }
    }

    /// Takes a member out, or somebody who is expected. If it was the leader, whoever came first leads.
    pub(super) fn remove(&mut self, id: &str) -> Option<Member> {
        self.expected.remove(id);
        if let State::Completing { unsynced } | State::Stable { unsynced } = &mut self.state {
            unsynced.remove(id);
        }
        let member = self.members.remove(id);
        if self.is_leader(id) {
            self.leader = self.members.iter().next().map(|first| first.id.clone());
        }
        member
    }

    /// Whether a member reads the topic, or may do so for all that is known.
    pub(super) fn is_subscribed(&self, topic: &str) -> bool {
        match &self.topics {
            Some(topics) => topics.contains(topic),
            None => self.has_consumers(),
        }
    }

    pub(super) fn has_consumers(&self) -> bool {
        self.protocol_type.as_deref() == Some(CONSUMER)
    }

    /// What all members read together; nothing when one of them does not say it in the way of consumers.
    pub(super) fn subscribed_topics(&self) -> Option<BTreeSet<String>> {
        if !self.has_consumers() {
            return None;
        }
        let protocol = self.protocol.as_deref().unwrap_or_default();
        let mut topics = BTreeSet::new();
        for member in self.members.iter() {
            topics.extend(topics_of(member.metadata(protocol))?);
        }
        Some(topics)
    }

    /// Whether nobody was given some partition of the topics that members read; not so where that cannot be told.
    pub(super) fn leaves_partitions_out(&self, image: &Image) -> bool {
        let assigned = self.members.iter().map(|member| embedded::assignment(&member.assignment));
        let (Some(topics), Some(assigned)) = (&self.topics, assigned.collect::<Option<Vec<_>>>()) else {
            return false;
        };
        let assigned = assigned.iter().flat_map(|assignment| &assignment.assigned_partitions);
        let assigned: BTreeSet<(&str, i32)> = assigned
            .flat_map(|of| of.partitions.iter().map(|partition| (of.topic.as_str(), *partition)))
            .collect();
        let mut topics = topics.iter().filter_map(|name| image.topic_by_name(name));
        topics.any(|topic| topic.partitions.keys().any(|index| !assigned.contains(&(&*topic.name, index.0))))
    }
}

/// The topics of a subscription. All versions begin as the first one does.
fn topics_of(mut subscription: Bytes) -> Option<Vec<String>> {
    let _version = subscription.try_get_i16().ok()?;
    let subscription = ConsumerProtocolSubscription::decode(&mut Reader::new(subscription), 0).ok()?;
    Some(subscription.topics)
}

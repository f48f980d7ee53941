//! ListGroups: what groups there are, and how far each is.

use protocol::messages::list_groups_request::ListGroupsRequest;
use protocol::messages::list_groups_response::ListedGroup;

use crate::assign::order::in_timeline;
use crate::coordinator::GroupCoordinator;
use crate::state::Groups;

/// How far a group is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupState {
    /// Nobody is in it.
    Empty,
    /// Classic members are to join.
    PreparingRebalance,
    /// Classic members have joined, and their leader is to assign.
    CompletingRebalance,
    /// The assignment of a consumer group is older than the group.
    Assigning,
    /// Members of a consumer group do not have their whole assignment yet.
    Reconciling,
    /// Everybody has its assignment, or may fetch it.
    Stable,
    /// There is no such group.
    Dead,
    /// The topics of a streams group's topology are missing or do not fit it.
    NotReady,
}

/// Who coordinates a group: its members, or the broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupType {
    /// Its members assign (KIP-62).
    Classic,
    /// The broker assigns (KIP-848).
    Consumer,
    /// Members share partitions and acknowledge single records (KIP-932).
    Share,
    /// The broker assigns the tasks of a Kafka Streams topology (KIP-1071).
    Streams,
}

impl GroupState {
    /// Its name in answers.
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Assigning => "Assigning",
            Self::Reconciling => "Reconciling",
            Self::Stable => "Stable",
            Self::Dead => "Dead",
            Self::NotReady => "NotReady",
        }
    }
}

impl GroupType {
    /// Its name in answers.
    pub fn name(self) -> &'static str {
        match self {
            Self::Classic => "classic",
            Self::Consumer => "consumer",
            Self::Share => "share",
            Self::Streams => "streams",
        }
    }
}

/// The groups of a partition that a ListGroups asks for, in Apache Kafka's order. `groups` is the committed state.
pub fn list(
    coordinator: &GroupCoordinator,
    groups: &Groups,
    request: &ListGroupsRequest,
) -> Vec<ListedGroup> {
    let classic = groups.classic.iter().map(|(id, record)| {
        let (state, protocol_type) = match coordinator.classic.get(id) {
            Some(group) => (group.committed_state(record), group.protocol_type().unwrap_or_default()),
            None => (GroupState::Empty, record.protocol_type.as_str()),
        };
        (id, protocol_type, state, GroupType::Classic)
    });
    let consumer =
        groups.consumer.iter().map(|(id, group)| (id, "consumer", group.state(), GroupType::Consumer));
    let share = groups.share.iter().map(|(id, group)| (id, "share", group.state(), GroupType::Share));
    let streams = groups.streams.iter().map(|(id, group)| (id, "streams", group.state(), GroupType::Streams));
    let is_wanted = |state: GroupState, group_type: GroupType| {
        let is_one = |filter: &[String], name: &str| {
            filter.is_empty() || filter.iter().any(|wanted| wanted.trim().eq_ignore_ascii_case(name))
        };
        is_one(&request.states_filter, state.name()) && is_one(&request.types_filter, group_type.name())
    };
    let mut listed: Vec<_> = classic
        .chain(consumer)
        .chain(share)
        .chain(streams)
        .filter(|(_, _, state, group_type)| is_wanted(*state, *group_type))
        .map(|(id, protocol_type, state, group_type)| ListedGroup {
            group_id: id.to_string(),
            protocol_type: protocol_type.to_owned(),
            group_state: state.name().to_owned(),
            group_type: group_type.name().to_owned(),
        })
        .collect();
    listed.sort_by_cached_key(|group| in_timeline(&group.group_id));
    listed
}

/// The number of members of a group.
pub fn member_count(coordinator: &GroupCoordinator, groups: &Groups, id: &str) -> usize {
    let consumer = groups.consumer_group(id).map(|group| group.member_count());
    let share = || groups.share.get(id).map(|group| group.roster.members.len());
    let streams = || groups.streams.get(id).map(|group| group.roster.members.len());
    let classic = || coordinator.classic.get(id).map_or(0, |group| group.members().len());
    consumer.or_else(share).or_else(streams).unwrap_or_else(classic)
}

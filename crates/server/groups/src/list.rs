//! ListGroups, and the states and types of groups.

use protocol::messages::list_groups_request::ListGroupsRequest;
use protocol::messages::list_groups_response::ListedGroup;

use crate::assign::java_order::timeline_position;
use crate::coordinator::GroupCoordinator;
use crate::state::Groups;

/// The state of a group of any type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupState {
    /// The group has no members.
    Empty,
    /// A classic group waits for its members to rejoin.
    PreparingRebalance,
    /// A classic group waits for the leader's assignment.
    CompletingRebalance,
    /// The group epoch is ahead of the target assignment.
    Assigning,
    /// Some member has not reached its target assignment yet.
    Reconciling,
    /// Every member has its assignment, or can fetch it.
    Stable,
    /// The group does not exist.
    Dead,
    /// The topics of a streams group's topology are missing or do not fit it.
    NotReady,
}

/// The type of a group, which determines its rebalance protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupType {
    /// The group leader, a client, assigns partitions (KIP-62).
    Classic,
    /// The coordinator assigns partitions (KIP-848).
    Consumer,
    /// Members share partitions and acknowledge single records (KIP-932).
    Share,
    /// The broker assigns the tasks of a Kafka Streams topology (KIP-1071).
    Streams,
}

impl GroupState {
    /// Returns the state's name in responses.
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
    /// Returns the type's name in responses.
    pub fn name(self) -> &'static str {
        match self {
            Self::Classic => "classic",
            Self::Consumer => "consumer",
            Self::Share => "share",
            Self::Streams => "streams",
        }
    }
}

/// Returns this partition's groups that pass the request's filters, in Apache Kafka's order. `groups` is the
/// committed state.
pub fn list(
    coordinator: &GroupCoordinator,
    groups: &Groups,
    request: &ListGroupsRequest,
) -> Vec<ListedGroup> {
    // A classic group that is not in memory has no members. A group in memory can be ahead of the log, so
    // `committed_state` reports it as Stable only once the record with its assignment is committed.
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
        let passes = |filter: &[String], name: &str| {
            filter.is_empty() || filter.iter().any(|wanted| wanted.trim().eq_ignore_ascii_case(name))
        };
        passes(&request.states_filter, state.name()) && passes(&request.types_filter, group_type.name())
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

    // Apache Kafka lists the groups in the order of its `TimelineHashMap`.
    listed.sort_by_cached_key(|group| timeline_position(&group.group_id));
    listed
}

/// Returns the number of members of a group.
pub fn member_count(coordinator: &GroupCoordinator, groups: &Groups, id: &str) -> usize {
    let consumer = groups.consumer_group(id).map(|group| group.member_count());
    let share = || groups.share.get(id).map(|group| group.membership.members.len());
    let streams = || groups.streams.get(id).map(|group| group.membership.members.len());
    let classic = || coordinator.classic.get(id).map_or(0, |group| group.members().len());
    consumer.or_else(share).or_else(streams).unwrap_or_else(classic)
}

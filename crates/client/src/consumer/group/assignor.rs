//! Kafka's four client-side assignors, as pure functions. The leader of a classic group runs one of them.
//!
//! Invariants:
//! - A partition is assigned to at most one member, which subscribes to its topic (asserted in `assign` in
//!   debug builds).
//! - The result does not depend on the order of the members, given that the coordinator keeps instance ids
//!   unique. The tests' `check` compares the results for rotations of the members.

mod sticky;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::error::{Error, Result};
use crate::record::TopicPartition;

/// One of Kafka's assignors (`partition.assignment.strategy`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Assignor {
    /// Assigns each member a contiguous range of each topic, so topics of equal size are co-partitioned.
    Range,
    /// Assigns all partitions to the members in turn.
    RoundRobin,
    /// Balances partitions while moving as few as possible. Rebalances are eager: all partitions are revoked.
    Sticky,
    /// Like `Sticky`, but revokes only the partitions that move (KIP-429). The member rebalances
    /// cooperatively only if this is its sole assignor.
    CooperativeSticky,
}

/// A member's subscription, as the group leader decodes it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct MemberSubscription {
    pub(super) id: String,
    pub(super) instance_id: Option<String>,
    pub(super) topics: BTreeSet<Arc<str>>,
    /// The partitions that the member owned in `generation`.
    pub(super) owned: Vec<TopicPartition>,
    /// The generation of `owned`, or -1 if unknown.
    pub(super) generation: i32,
}

/// Partition counts of topics.
pub(super) type PartitionCounts = BTreeMap<Arc<str>, i32>;

/// Assigned partitions by member ID. Every member has an entry.
pub(super) type GroupAssignment = BTreeMap<String, Vec<TopicPartition>>;

impl Assignor {
    /// All assignors.
    pub const ALL: [Self; 4] = [Self::Range, Self::RoundRobin, Self::Sticky, Self::CooperativeSticky];

    /// Returns the assignor's protocol name in JoinGroup.
    pub fn name(self) -> &'static str {
        match self {
            Self::Range => "range",
            Self::RoundRobin => "roundrobin",
            Self::Sticky => "sticky",
            Self::CooperativeSticky => "cooperative-sticky",
        }
    }

    /// Returns the assignor's class name in Kafka's Java client, without the package.
    fn class(self) -> &'static str {
        match self {
            Self::Range => "RangeAssignor",
            Self::RoundRobin => "RoundRobinAssignor",
            Self::Sticky => "StickyAssignor",
            Self::CooperativeSticky => "CooperativeStickyAssignor",
        }
    }

    /// Parses a comma-separated list of Java class names or protocol names.
    pub(super) fn parse_list(text: &str) -> Result<Vec<Self>> {
        let names = text.split(',').map(str::trim).filter(|name| !name.is_empty());
        let parse_name = |name: &str| {
            let class = name.strip_prefix("org.apache.kafka.clients.consumer.").unwrap_or(name);
            let found =
                Self::ALL.into_iter().find(|assignor| class == assignor.class() || name == assignor.name());
            found.ok_or_else(|| {
                Error::Unsupported(format!("partition.assignment.strategy={name} is not supported."))
            })
        };
        names.map(parse_name).collect()
    }

    /// Assigns the topics' partitions to the members that subscribe to them.
    pub(super) fn assign(
        self,
        partition_counts: &PartitionCounts,
        members: &[MemberSubscription],
    ) -> GroupAssignment {
        let mut members: Vec<&MemberSubscription> = members.iter().collect();
        members.sort_by(|a, b| sort_key(a).cmp(&sort_key(b)));

        let assignment = match self {
            Self::Range => range(partition_counts, &members),
            Self::RoundRobin => round_robin(partition_counts, &members),
            Self::Sticky => sticky::assign(partition_counts, &members),
            Self::CooperativeSticky => sticky::assign_cooperatively(partition_counts, &members),
        };
        debug_assert!(is_valid(&assignment, &members), "each partition has at most one owner, a subscriber");
        assignment
    }
}

/// Returns whether every assigned partition appears once, under a member that subscribes to its topic.
fn is_valid(assignment: &GroupAssignment, members: &[&MemberSubscription]) -> bool {
    let mut seen = BTreeSet::new();
    assignment.iter().all(|(id, partitions)| {
        partitions.iter().all(|partition| {
            seen.insert(partition)
                && members.iter().any(|member| member.id == *id && member.topics.contains(&partition.topic))
        })
    })
}

/// Sorts static members first, by instance ID, so that a restart with a new member ID keeps the assignment.
fn sort_key(member: &MemberSubscription) -> (bool, &str) {
    match &member.instance_id {
        Some(instance_id) => (false, instance_id),
        None => (true, &member.id),
    }
}

fn empty_assignment(members: &[&MemberSubscription]) -> GroupAssignment {
    members.iter().map(|member| (member.id.clone(), Vec::new())).collect()
}

fn partitions(topic: &Arc<str>, indexes: std::ops::Range<i32>) -> impl Iterator<Item = TopicPartition> {
    indexes.map(|index| TopicPartition::new(topic.clone(), index))
}

/// Splits each topic into contiguous ranges. The first members get one more partition if there is a remainder.
fn range(partition_counts: &PartitionCounts, members: &[&MemberSubscription]) -> GroupAssignment {
    let mut assignments = empty_assignment(members);
    for (topic, size) in partition_counts {
        let subscribers: Vec<_> = members.iter().filter(|member| member.topics.contains(topic)).collect();
        let count = subscribers.len() as i32;
        let mut next = 0;
        for (index, member) in (0..).zip(&subscribers) {
            let end = next + size / count + i32::from(index < size % count);
            assignments
                .get_mut(&member.id)
                .expect("every member has an entry")
                .extend(partitions(topic, next..end));
            next = end;
        }
    }
    assignments
}

/// Deals out all partitions in turn, skipping the members that do not subscribe to a partition's topic.
fn round_robin(partition_counts: &PartitionCounts, members: &[&MemberSubscription]) -> GroupAssignment {
    let mut assignments = empty_assignment(members);
    let mut turn = 0;
    for (topic, size) in partition_counts {
        if !members.iter().any(|member| member.topics.contains(topic)) {
            continue;
        }

        for partition in partitions(topic, 0..*size) {
            while !members[turn % members.len()].topics.contains(topic) {
                turn += 1;
            }
            assignments
                .get_mut(&members[turn % members.len()].id)
                .expect("every member has an entry")
                .push(partition);
            turn += 1;
        }
    }
    assignments
}

#[cfg(test)]
mod tests;

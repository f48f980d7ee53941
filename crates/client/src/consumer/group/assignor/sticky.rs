//! The sticky assignors: members keep their partitions as far as balance allows.
//!
//! ```text
//! keep owned partitions ──► assign the rest to the least loaded members ──► move partitions until balanced
//! ```
//! Invariant: if `assign` gives a partition to a member, every other subscriber of that topic has at most one
//! partition fewer than that member, counted over all topics (test `sticky_stays_balanced_whatever_comes`).
//! With different subscriptions, a better balance may still exist. `assign_cooperatively` withholds the
//! partitions that change owner, so its result can be unbalanced until the next rebalance.

use std::collections::{BTreeMap, BTreeSet};

use super::{GroupAssignment, MemberSubscription, PartitionCounts, empty_assignment, partitions};
use crate::record::TopicPartition;

/// An assignment under construction.
struct Balance<'a> {
    members: &'a [&'a MemberSubscription],
    /// The partitions of each member, by member index. Each entry begins with the partition number, so that the set is
    /// ordered by it and the highest numbers can move first.
    assignments: Vec<BTreeSet<(i32, TopicPartition)>>,
}

/// Returns a balanced assignment in which members keep as many of their partitions as possible.
pub(super) fn assign(partition_counts: &PartitionCounts, members: &[&MemberSubscription]) -> GroupAssignment {
    let mut balance = Balance { members, assignments: vec![BTreeSet::new(); members.len()] };
    let owners = owners(partition_counts, members);

    // An owner, given as an index into `members`, keeps a partition as long as it still subscribes to the topic. A
    // partition that two members claim in the same generation has no owner.
    for (partition, owner) in &owners {
        if let Some(index) = owner.filter(|index| members[*index].topics.contains(&partition.topic)) {
            balance.add(index, partition.clone());
        }
    }

    // Every other partition goes to the subscriber that has the fewest.
    for partition in partition_counts.iter().flat_map(|(topic, size)| partitions(topic, 0..*size)) {
        let kept = owners.get(&partition).copied().flatten();
        if kept.is_some_and(|index| members[index].topics.contains(&partition.topic)) {
            continue;
        }
        if let Some(index) = balance.least_loaded(&partition) {
            balance.add(index, partition);
        }
    }

    // Each pass moves partitions away from overloaded members, and returns whether it moved any.
    while balance.improve() {}

    let mut assignments = empty_assignment(members);
    for (member, share) in members.iter().zip(balance.assignments) {
        let mut share: Vec<_> = share.into_iter().map(|(_, partition)| partition).collect();
        share.sort();
        assignments.insert(member.id.clone(), share);
    }
    assignments
}

/// Like `assign`, but withholds partitions that another member must revoke first. The next rebalance assigns
/// them.
pub(super) fn assign_cooperatively(
    partition_counts: &PartitionCounts,
    members: &[&MemberSubscription],
) -> GroupAssignment {
    let owners = owners(partition_counts, members);
    let mut assignments = assign(partition_counts, members);

    for (index, member) in members.iter().enumerate() {
        let needs_no_revocation = |partition: &TopicPartition| match owners.get(partition) {
            None => true,
            Some(owner) => *owner == Some(index),
        };
        assignments.get_mut(&member.id).expect("every member has an entry").retain(needs_no_revocation);
    }
    assignments
}

/// Returns the owner of each claimed partition, as an index into `members`. The owner is the claimant with the highest
/// generation, or `None` if two claim it in that generation.
fn owners(
    partition_counts: &PartitionCounts,
    members: &[&MemberSubscription],
) -> BTreeMap<TopicPartition, Option<usize>> {
    let mut claims: BTreeMap<TopicPartition, (i32, Option<usize>)> = BTreeMap::new();
    for (index, member) in members.iter().enumerate() {
        for partition in &member.owned {
            let partition_count = partition_counts.get(&partition.topic);
            let exists = partition_count.is_some_and(|size| (0..*size).contains(&partition.partition.0));
            if !exists {
                continue;
            }

            let claim = claims.entry(partition.clone()).or_insert((i32::MIN, None));
            if member.generation > claim.0 {
                *claim = (member.generation, Some(index));
            } else if member.generation == claim.0 {
                claim.1 = None;
            }
        }
    }
    claims.into_iter().map(|(partition, (_, owner))| (partition, owner)).collect()
}

impl Balance<'_> {
    fn add(&mut self, index: usize, partition: TopicPartition) {
        self.assignments[index].insert((partition.partition.0, partition));
    }

    /// Returns the subscriber of the partition's topic that has the fewest partitions.
    fn least_loaded(&self, partition: &TopicPartition) -> Option<usize> {
        let subscribers =
            (0..self.members.len()).filter(|index| self.members[*index].topics.contains(&partition.topic));
        subscribers.min_by_key(|index| self.assignments[*index].len())
    }

    /// Moves partitions away from overloaded members. Returns false if none moved.
    fn improve(&mut self) -> bool {
        let mut order: Vec<usize> = (0..self.members.len()).collect();
        // On a tie the later member loses a partition, because remainders go to the first members.
        order.sort_by_key(|index| std::cmp::Reverse((self.assignments[*index].len(), *index)));

        let mut moved = false;
        for from in order {
            let share: Vec<_> = self.assignments[from].iter().rev().cloned().collect();
            for entry in share {
                let to = self.least_loaded(&entry.1).expect("the current owner subscribes to the topic");
                if self.assignments[to].len() + 1 < self.assignments[from].len() {
                    self.assignments[from].remove(&entry);
                    self.assignments[to].insert(entry);
                    moved = true;
                }
            }
        }
        moved
    }
}

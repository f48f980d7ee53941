//! The sticky assignors: members keep their partitions as far as balance allows.
//!
//! ```text
//! keep owned partitions ──► assign the rest to the least loaded members ──► move partitions until balanced
//! ```
//! Invariant: in the result of `assign`, no partition can move to another subscriber and improve the balance
//! (test `sticky_stays_balanced_whatever_comes`).

use std::collections::{BTreeMap, BTreeSet};

use super::{Candidate, Shares, Sizes, nothing, partitions};
use crate::record::TopicPartition;

/// An assignment under construction.
struct Balance<'a> {
    members: &'a [&'a Candidate],
    /// Partitions by member index, sorted so that the highest partition numbers move first.
    shares: Vec<BTreeSet<(i32, TopicPartition)>>,
}

pub(super) fn assign(sizes: &Sizes, members: &[&Candidate]) -> Shares {
    let mut balance = Balance { members, shares: vec![BTreeSet::new(); members.len()] };
    let owners = owners(sizes, members);
    for (partition, owner) in &owners {
        if let Some(place) = owner.filter(|place| members[*place].topics.contains(&partition.topic)) {
            balance.give(place, partition.clone());
        }
    }
    for partition in sizes.iter().flat_map(|(topic, size)| partitions(topic, 0..*size)) {
        let kept = owners.get(&partition).copied().flatten();
        if kept.is_some_and(|place| members[place].topics.contains(&partition.topic)) {
            continue;
        }
        if let Some(place) = balance.least_loaded(&partition) {
            balance.give(place, partition);
        }
    }
    while balance.improve() {}
    let mut shares = nothing(members);
    for (member, share) in members.iter().zip(balance.shares) {
        let mut share: Vec<_> = share.into_iter().map(|(_, partition)| partition).collect();
        share.sort();
        shares.insert(member.id.clone(), share);
    }
    shares
}

/// Like `assign`, but withholds partitions that another member must revoke first. The next rebalance assigns
/// them.
pub(super) fn assign_cooperatively(sizes: &Sizes, members: &[&Candidate]) -> Shares {
    let owners = owners(sizes, members);
    let mut shares = assign(sizes, members);
    for (place, member) in members.iter().enumerate() {
        let free = |partition: &TopicPartition| match owners.get(partition) {
            None => true,
            Some(owner) => *owner == Some(place),
        };
        shares.get_mut(&member.id).expect("every member is there").retain(free);
    }
    shares
}

/// Returns the owner of each claimed partition: the member with the highest generation, or `None` on a tie.
fn owners(sizes: &Sizes, members: &[&Candidate]) -> BTreeMap<TopicPartition, Option<usize>> {
    let mut claims: BTreeMap<TopicPartition, (i32, Option<usize>)> = BTreeMap::new();
    for (place, member) in members.iter().enumerate() {
        for partition in &member.owned {
            if !sizes.get(&partition.topic).is_some_and(|size| (0..*size).contains(&partition.partition.0)) {
                continue;
            }
            let claim = claims.entry(partition.clone()).or_insert((i32::MIN, None));
            if member.generation > claim.0 {
                *claim = (member.generation, Some(place));
            } else if member.generation == claim.0 {
                claim.1 = None;
            }
        }
    }
    claims.into_iter().map(|(partition, (_, owner))| (partition, owner)).collect()
}

impl Balance<'_> {
    fn give(&mut self, place: usize, partition: TopicPartition) {
        self.shares[place].insert((partition.partition.0, partition));
    }

    /// Returns the subscriber of the partition's topic that has the fewest partitions.
    fn least_loaded(&self, partition: &TopicPartition) -> Option<usize> {
        let readers =
            (0..self.members.len()).filter(|place| self.members[*place].topics.contains(&partition.topic));
        readers.min_by_key(|place| self.shares[*place].len())
    }

    /// Moves partitions away from overloaded members. Returns false if none moved.
    fn improve(&mut self) -> bool {
        let mut order: Vec<usize> = (0..self.members.len()).collect();
        // On a tie the later member gives up a partition, because remainders go to the first members.
        order.sort_by_key(|place| std::cmp::Reverse((self.shares[*place].len(), *place)));
        let mut moved = false;
        for from in order {
            let share: Vec<_> = self.shares[from].iter().rev().cloned().collect();
            for one in share {
                let to = self.least_loaded(&one.1).expect("its owner asked for the topic");
                if self.shares[to].len() + 1 < self.shares[from].len() {
                    self.shares[from].remove(&one);
                    self.shares[to].insert(one);
                    moved = true;
                }
            }
        }
        moved
    }
}

//! The `simple` assignor of share groups.
//!
//! Partitions with the same subscribers form a class, and are assigned together. Each partition goes to as many
//! members as are needed to give every member a partition. Members' loads differ by at most one, and members keep
//! their previous partitions where the balance allows it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::ids::{PartitionIndex, TopicId};

use super::Partitions;
use crate::MemberId;

type Partition = (TopicId, PartitionIndex);

/// Returns the target assignment of each member. `subscriptions` has the partitions that each member may get.
pub(super) fn assign(
    subscriptions: &[(MemberId, Partitions)],
    previous: impl Fn(&str) -> Arc<Partitions>,
) -> Vec<(MemberId, Partitions)> {
    let mut subscribers: BTreeMap<Partition, Vec<usize>> = BTreeMap::new();
    for (member, (_, partitions)) in subscriptions.iter().enumerate() {
        for partition in partitions {
            subscribers.entry(*partition).or_default().push(member);
        }
    }

    let mut classes: BTreeMap<Vec<usize>, Vec<Partition>> = BTreeMap::new();
    for (partition, members) in subscribers {
        classes.entry(members).or_default().push(partition);
    }

    let mut targets: Vec<_> = subscriptions.iter().map(|(id, _)| (id.clone(), Partitions::new())).collect();
    for (members, partitions) in classes {
        let before: Vec<_> = members.iter().map(|member| previous(&subscriptions[*member].0)).collect();
        for (member, assigned) in members.iter().zip(assign_class(&partitions, &before)) {
            targets[*member].1.extend(assigned);
        }
    }
    targets
}

/// Assigns partitions that have the same subscribers. `previous` and the result have one entry per subscriber.
fn assign_class(partitions: &[Partition], previous: &[Arc<Partitions>]) -> Vec<Partitions> {
    // A slot is one assignment of a partition to a member. Each member gets `quota` slots, and `extra` members get one
    // more. `missing` counts the members that each partition still needs.
    let members_per_partition = previous.len().div_ceil(partitions.len());
    let slots = members_per_partition * partitions.len();
    let (quota, extra) = (slots / previous.len(), slots % previous.len());
    let mut missing: BTreeMap<Partition, usize> =
        partitions.iter().map(|partition| (*partition, members_per_partition)).collect();
    let mut assigned = vec![Partitions::new(); previous.len()];

    // Members first keep previous partitions up to the quota, and then `extra` of them keep one more. `keep` returns
    // whether the member ends up above the quota.
    let mut keep = |member: usize, assigned: &mut Partitions, limit: usize| {
        for partition in previous[member].iter() {
            let Some(missing) = missing.get_mut(partition).filter(|missing| **missing > 0) else { continue };
            if assigned.len() < limit && assigned.insert(*partition) {
                *missing -= 1;
            }
        }
        assigned.len() > quota
    };
    for (member, assigned) in assigned.iter_mut().enumerate() {
        keep(member, assigned, quota);
    }
    let mut extra_left = extra;
    for (member, assigned) in assigned.iter_mut().enumerate() {
        if extra_left > 0 && keep(member, assigned, quota + 1) {
            extra_left -= 1;
        }
    }

    // Each partition that still lacks members goes to the least loaded members that do not have it yet.
    let mut by_load: BTreeSet<(usize, usize)> =
        assigned.iter().enumerate().map(|(member, assigned)| (assigned.len(), member)).collect();
    for (partition, missing) in missing {
        for _ in 0..missing {
            let Some(&(load, member)) =
                by_load.iter().find(|(_, member)| !assigned[*member].contains(&partition))
            else {
                break;
            };
            by_load.remove(&(load, member));
            by_load.insert((load + 1, member));
            assigned[member].insert(partition);
        }
    }
    assigned
}

//! The `uniform` assignor for homogeneous subscriptions: partition counts differ by at most one, and members
//! keep their previous partitions where that allows it.

use super::{Group, Partition};

/// Returns the partitions of each subscriber, in the order of `group.subscribers`. The group must have a subscriber,
/// and all subscribers must have the same topics.
pub(super) fn assign(group: &Group<'_>) -> Vec<Vec<Partition>> {
    let topics = group.subscribers[0].subscribed_topics;
    let count = group.subscribers.len();

    // `group.topics` holds the partition count of each topic. Each member gets `min_quota` partitions, and
    // `extra_partitions` members get one more.
    let total: usize = topics.iter().map(|topic| group.topics[*topic].max(0) as usize).sum();
    let min_quota = total / count;
    let mut extra_partitions = total % count;

    // Each member starts with its previous partitions. A partition that several members list stays with the first.
    let mut is_unassigned: Vec<_> =
        group.topics.iter().map(|count| vec![true; (*count).max(0) as usize]).collect();
    let mut previous: Vec<Vec<Partition>> = Vec::with_capacity(count);
    for subscriber in group.subscribers {
        let mut kept = Vec::new();
        for &(topic, partition) in &subscriber.previous_target {
            if is_unassigned[topic][partition as usize] {
                is_unassigned[topic][partition as usize] = false;
                kept.push((topic, partition));
            }
        }
        previous.push(kept);
    }
    let all =
        topics.iter().flat_map(|topic| (0..group.topics[*topic]).map(move |partition| (*topic, partition)));
    let mut unassigned: Vec<_> =
        all.filter(|(topic, partition)| is_unassigned[*topic][*partition as usize]).collect();

    // Members over their quota give up their last partitions.
    let mut assignments = Vec::with_capacity(count);
    for (index, mut assignment) in previous.into_iter().enumerate() {
        let mut gets_extra = extra_partitions > 0;
        let mut quota = min_quota + usize::from(gets_extra);
        // Leave the extra partition to a later member, which may already own one, while enough members
        // remain.
        if gets_extra && assignment.len() < quota && count - index > extra_partitions {
            gets_extra = false;
            quota -= 1;
        }
        extra_partitions -= usize::from(gets_extra);
        unassigned.extend(assignment.drain(quota.min(assignment.len())..));
        assignments.push((quota, assignment));
    }

    // Members under their quota are filled from the unassigned partitions.
    let mut unassigned = unassigned.into_iter();
    let fill = |(quota, mut assignment): (usize, Vec<Partition>)| {
        let missing = quota - assignment.len();
        assignment.extend(unassigned.by_ref().take(missing));
        assignment
    };
    assignments.into_iter().map(fill).collect()
}

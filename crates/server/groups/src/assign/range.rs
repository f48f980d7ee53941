//! The `range` assignor: splits each topic into one contiguous range per subscriber. The first subscribers
//! get one extra partition if the count does not divide evenly.

use super::{Group, Partition};

pub(super) fn assign(group: &Group<'_>) -> Vec<Vec<Partition>> {
    let mut order: Vec<usize> = (0..group.subscribers.len()).collect();
    // Static members come first, sorted by instance id, so that they keep their ranges after a restart.
    order.sort_by_key(|index| {
        let subscriber = &group.subscribers[*index];
        (subscriber.instance_id.is_none(), subscriber.instance_id.unwrap_or(subscriber.id))
    });

    let mut subscribers_left = vec![0; group.topics.len()];
    for topic in group.subscribers.iter().flat_map(|subscriber| subscriber.subscribed_topics) {
        subscribers_left[*topic] += 1;
    }

    // `next_partition` is each topic's first unassigned partition. Each subscriber takes an even share of the rest,
    // rounded up.
    let mut next_partition = vec![0; group.topics.len()];
    let mut assignments = vec![Vec::new(); group.subscribers.len()];
    for index in order {
        for topic in group.subscribers[index].subscribed_topics {
            let start = next_partition[*topic];
            let unassigned = group.topics[*topic] - start;
            let end = start + (unassigned + subscribers_left[*topic] - 1) / subscribers_left[*topic];
            assignments[index].extend((start..end).map(|partition| (*topic, partition)));
            next_partition[*topic] = end;
            subscribers_left[*topic] -= 1;
        }
    }
    assignments
}

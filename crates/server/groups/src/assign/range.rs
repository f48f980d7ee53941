//! `range`: each topic is cut into pieces, one for each of its readers. The first ones get one partition more where it does
//! not come out even.

use super::{Group, Partition};

pub(super) fn share_out(group: &Group<'_>) -> Vec<Vec<Partition>> {
    let mut order: Vec<usize> = (0..group.subscribers.len()).collect();
    // Static members come first, by their instances, so that they have the same place after a restart.
    order.sort_by_key(|index| {
        let subscriber = &group.subscribers[*index];
        (subscriber.instance_id.is_none(), subscriber.instance_id.unwrap_or(subscriber.id))
    });
    let mut readers = vec![0; group.topics.len()];
    for topic in group.subscribers.iter().flat_map(|subscriber| subscriber.reads) {
        readers[*topic] += 1;
    }
    // Of each topic: how many partitions are cut off, and for how many readers the rest is.
    let mut cut = vec![0; group.topics.len()];
    let mut shares = vec![Vec::new(); group.subscribers.len()];
    for index in order {
        for topic in group.subscribers[index].reads {
            let rest = group.topics[*topic] - cut[*topic];
            let end = cut[*topic] + (rest + readers[*topic] - 1) / readers[*topic];
            shares[index]
                .extend((cut[*topic]..end).map(|partition: i32| -> Partition { (*topic, partition) }));
            cut[*topic] = end;
            readers[*topic] -= 1;
        }
    }
    shares
}

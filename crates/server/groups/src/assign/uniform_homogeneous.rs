//! The `uniform` assignor for homogeneous subscriptions: partition counts differ by at most one, and members
//! keep their previous partitions where that allows it.

use super::{Group, Partition};

pub(super) fn share_out(group: &Group<'_>) -> Vec<Vec<Partition>> {
    let topics = group.subscribers[0].reads;
    let count = group.subscribers.len();
    let total: usize = topics.iter().map(|topic| group.topics[*topic].max(0) as usize).sum();
    let (least, mut with_one_more) = (total / count, total % count);

    let mut is_free: Vec<_> = group.topics.iter().map(|count| vec![true; (*count).max(0) as usize]).collect();
    let mut take =
        |(topic, partition): &Partition| std::mem::replace(&mut is_free[*topic][*partition as usize], false);
    let had: Vec<Vec<Partition>> = group
        .subscribers
        .iter()
        .map(|subscriber| subscriber.had.iter().filter(|partition| take(partition)).copied().collect())
        .collect();
    let all =
        topics.iter().flat_map(|topic| (0..group.topics[*topic]).map(move |partition| (*topic, partition)));
    let mut free: Vec<_> = all.filter(|(topic, partition)| is_free[*topic][*partition as usize]).collect();

    let mut shares = Vec::with_capacity(count);
    for (index, mut share) in had.into_iter().enumerate() {
        let mut gets_one_more = with_one_more > 0;
        let mut size = least + usize::from(gets_one_more);
        // Leave the extra partition to a later member, which may already own one, while enough members
        // remain.
        if gets_one_more && share.len() < size && count - index > with_one_more {
            gets_one_more = false;
            size -= 1;
        }
        with_one_more -= usize::from(gets_one_more);
        free.extend(share.drain(size.min(share.len())..));
        shares.push((size, share));
    }
    let mut free = free.into_iter();
    let fill = |(size, mut share): (usize, Vec<Partition>)| {
        let missing = size - share.len();
        share.extend(free.by_ref().take(missing));
        share
    };
    shares.into_iter().map(fill).collect()
}

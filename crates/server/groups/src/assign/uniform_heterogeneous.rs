//! The `uniform` assignor for heterogeneous subscriptions. Its goal is that no owner of a topic's partition
//! has two partitions more than another subscriber of that topic.
//!
//! Unassigned partitions go to the least loaded subscriber. Partitions then move, topic by topic, from the
//! most loaded to the least loaded subscriber, until no topic can improve or the round limit is reached.

use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;

use super::{Group, Partition};

/// The most balancing rounds. Chains of overlapping subscriptions need several; each about halves the
/// imbalance.
const ROUNDS_MAX: usize = 16;

/// The assignment under construction. Members are identified by their index in [`Group::subscribers`].
struct Sharing<'a> {
    group: &'a Group<'a>,
    /// The subscribers of each topic.
    readers: Vec<Vec<usize>>,
    /// The owner of each partition of each topic.
    owners: Vec<Vec<Option<usize>>>,
    /// The number of partitions assigned to each member.
    loads: Vec<usize>,
}

pub(super) fn share_out(group: &Group<'_>) -> Vec<Vec<Partition>> {
    let mut sharing = Sharing::new(group);
    let mut topics: Vec<usize> = (0..group.topics.len()).collect();
    topics.retain(|topic| !sharing.readers[*topic].is_empty());
    topics.sort_by(|a, b| sharing.with_least_choice_first(*a, *b));
    topics.iter().for_each(|topic| sharing.hand_out(*topic));
    topics.retain(|topic| sharing.readers[*topic].len() > 1);
    let mut at_rest = 0;
    for topic in topics.iter().cycle().take(topics.len() * ROUNDS_MAX) {
        at_rest = if sharing.level_out(*topic) { 0 } else { at_rest + 1 };
        if at_rest == topics.len() {
            break;
        }
    }
    sharing.shares()
}

impl<'a> Sharing<'a> {
    fn new(group: &'a Group<'a>) -> Self {
        let owners = group.topics.iter().map(|count| vec![None; (*count).max(0) as usize]).collect();
        let mut sharing = Self {
            group,
            readers: vec![Vec::new(); group.topics.len()],
            owners,
            loads: vec![0; group.subscribers.len()],
        };
        for (index, subscriber) in group.subscribers.iter().enumerate() {
            subscriber.reads.iter().for_each(|topic| sharing.readers[*topic].push(index));
            for (topic, partition) in &subscriber.had {
                sharing.give(*topic, *partition as usize, index);
            }
        }
        sharing
    }

    /// Orders topics by descending partitions per subscriber, then by ascending subscriber count.
    fn with_least_choice_first(&self, a: usize, b: usize) -> Ordering {
        let (a_readers, b_readers) = (self.readers[a].len(), self.readers[b].len());
        let (a_partitions, b_partitions) = (self.owners[a].len(), self.owners[b].len());
        let by_fraction = (b_partitions * a_readers).cmp(&(a_partitions * b_readers));
        by_fraction.then(a_readers.cmp(&b_readers)).then(a.cmp(&b))
    }

    fn give(&mut self, topic: usize, partition: usize, to: usize) {
        if let Some(from) = self.owners[topic][partition].replace(to) {
            self.loads[from] -= 1;
        }
        self.loads[to] += 1;
    }

    /// Returns a topic's subscribers, least loaded first.
    fn by_load(&self, topic: usize) -> Vec<usize> {
        let mut readers = self.readers[topic].clone();
        readers.sort_by_key(|reader| (self.loads[*reader], *reader));
        readers
    }

    /// Assigns each unassigned partition of a topic to the least loaded subscriber.
    fn hand_out(&mut self, topic: usize) {
        let mut takers = Queue::new(self.by_load(topic));
        for partition in 0..self.owners[topic].len() {
            if self.owners[topic][partition].is_none() {
                let taker = takers.least(&self.loads);
                self.give(topic, partition, taker);
            }
        }
    }

    /// Moves a topic's partitions from the most loaded to the least loaded subscribers. Returns whether any
    /// moved.
    fn level_out(&mut self, topic: usize) -> bool {
        let readers = self.by_load(topic);
        let load = |place: usize| self.loads[readers[place]];
        if load(readers.len() - 1) - load(0) <= 1 {
            return false;
        }
        let mut to_give = vec![Vec::new(); self.group.subscribers.len()];
        for (partition, owner) in self.owners[topic].iter().enumerate() {
            if let Some(owner) = owner {
                to_give[*owner].push(partition);
            }
        }
        let mut givers: BinaryHeap<(usize, usize)> =
            readers.iter().enumerate().map(|(place, reader)| (self.loads[*reader], place)).collect();
        let mut takers = Queue::new(readers.clone());
        let mut has_moved = false;
        while let Some((most, place)) = givers.pop() {
            let giver = readers[place];
            // A member with no partition of this topic left drops out.
            let Some(partition) = to_give[giver].pop() else { continue };
            let taker = takers.least(&self.loads);
            if most <= self.loads[taker] + 1 {
                break;
            }
            self.give(topic, partition, taker);
            givers.push((self.loads[giver], place));
            has_moved = true;
        }
        has_moved
    }

    fn shares(self) -> Vec<Vec<Partition>> {
        let mut shares = vec![Vec::new(); self.group.subscribers.len()];
        for (topic, owners) in self.owners.iter().enumerate() {
            for (partition, owner) in owners.iter().enumerate() {
                if let Some(owner) = owner {
                    shares[*owner].push((topic, partition as i32));
                }
            }
        }
        shares
    }
}

/// A min-heap of a topic's subscribers by load. Ties go to the subscriber that came first initially.
struct Queue {
    readers: Vec<usize>,
    /// Each subscriber's load when it was last looked at, and its index in the list above.
    heap: BinaryHeap<Reverse<(usize, usize)>>,
}

impl Queue {
    /// The subscribers must be sorted by load.
    fn new(readers: Vec<usize>) -> Self {
        let heap = (0..readers.len()).map(|place| Reverse((0, place))).collect();
        Self { readers, heap }
    }

    /// Returns the least loaded subscriber, without removing it.
    fn least(&mut self, loads: &[usize]) -> usize {
        loop {
            let mut first = self.heap.peek_mut().expect("a topic that is shared out has a reader");
            let Reverse((load, place)) = *first;
            let reader = self.readers[place];
            if load == loads[reader] {
                return reader;
            }
            // The entry is stale: refresh it and look again.
            *first = Reverse((loads[reader], place));
        }
    }
}

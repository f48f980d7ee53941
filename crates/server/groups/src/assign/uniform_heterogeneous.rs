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
struct AssignmentBuilder<'a> {
    group: &'a Group<'a>,
    /// The subscribers of each topic.
    subscribers: Vec<Vec<usize>>,
    /// The owner of each partition of each topic.
    owners: Vec<Vec<Option<usize>>>,
    /// The number of partitions assigned to each member.
    loads: Vec<usize>,
}

pub(super) fn assign(group: &Group<'_>) -> Vec<Vec<Partition>> {
    let mut builder = AssignmentBuilder::new(group);
    let mut topics: Vec<usize> = (0..group.topics.len()).collect();
    topics.retain(|topic| !builder.subscribers[*topic].is_empty());
    topics.sort_by(|a, b| builder.compare_topics(*a, *b));
    for topic in &topics {
        builder.assign_unassigned(*topic);
    }

    // Balancing cycles through the topics until a whole round moves no partition.
    topics.retain(|topic| builder.subscribers[*topic].len() > 1);
    let mut balanced_topics = 0;
    for topic in topics.iter().cycle().take(topics.len() * ROUNDS_MAX) {
        balanced_topics = if builder.balance_topic(*topic) { 0 } else { balanced_topics + 1 };
        if balanced_topics == topics.len() {
            break;
        }
    }

    builder.into_assignments()
}

impl<'a> AssignmentBuilder<'a> {
    fn new(group: &'a Group<'a>) -> Self {
        let owners = group.topics.iter().map(|count| vec![None; (*count).max(0) as usize]).collect();
        let mut builder = Self {
            group,
            subscribers: vec![Vec::new(); group.topics.len()],
            owners,
            loads: vec![0; group.subscribers.len()],
        };

        for (index, subscriber) in group.subscribers.iter().enumerate() {
            for topic in subscriber.subscribed_topics {
                builder.subscribers[*topic].push(index);
            }
            for (topic, partition) in &subscriber.previous_target {
                builder.assign_partition(*topic, *partition as usize, index);
            }
        }
        builder
    }

    /// Orders topics by descending partitions per subscriber, then by ascending subscriber count.
    fn compare_topics(&self, a: usize, b: usize) -> Ordering {
        let (a_subscribers, b_subscribers) = (self.subscribers[a].len(), self.subscribers[b].len());
        let (a_partitions, b_partitions) = (self.owners[a].len(), self.owners[b].len());
        let by_fraction = (b_partitions * a_subscribers).cmp(&(a_partitions * b_subscribers));
        by_fraction.then(a_subscribers.cmp(&b_subscribers)).then(a.cmp(&b))
    }

    fn assign_partition(&mut self, topic: usize, partition: usize, to: usize) {
        if let Some(from) = self.owners[topic][partition].replace(to) {
            self.loads[from] -= 1;
        }
        self.loads[to] += 1;
    }

    /// Returns a topic's subscribers, least loaded first.
    fn by_load(&self, topic: usize) -> Vec<usize> {
        let mut subscribers = self.subscribers[topic].clone();
        subscribers.sort_by_key(|member| (self.loads[*member], *member));
        subscribers
    }

    /// Assigns each unassigned partition of a topic to the least loaded subscriber.
    fn assign_unassigned(&mut self, topic: usize) {
        let mut receivers = LoadQueue::new(self.by_load(topic));
        for partition in 0..self.owners[topic].len() {
            if self.owners[topic][partition].is_none() {
                let receiver = receivers.least_loaded(&self.loads);
                self.assign_partition(topic, partition, receiver);
            }
        }
    }

    /// Moves a topic's partitions from the most loaded to the least loaded subscribers. Returns whether any
    /// moved.
    fn balance_topic(&mut self, topic: usize) -> bool {
        let subscribers = self.by_load(topic);
        let load = |position: usize| self.loads[subscribers[position]];
        if load(subscribers.len() - 1) - load(0) <= 1 {
            return false;
        }

        // For each member, the partitions of this topic that it owns.
        let mut owned = vec![Vec::new(); self.group.subscribers.len()];
        for (partition, owner) in self.owners[topic].iter().enumerate() {
            if let Some(owner) = owner {
                owned[*owner].push(partition);
            }
        }

        // Each donor is its load and its position in `subscribers`, so the most loaded one is popped first.
        let mut donors: BinaryHeap<(usize, usize)> = subscribers
            .iter()
            .enumerate()
            .map(|(position, member)| (self.loads[*member], position))
            .collect();
        let mut receivers = LoadQueue::new(subscribers.clone());
        let mut has_moved = false;

        while let Some((max_load, position)) = donors.pop() {
            let donor = subscribers[position];
            // A member with no partition of this topic left drops out.
            let Some(partition) = owned[donor].pop() else { continue };
            let receiver = receivers.least_loaded(&self.loads);

            // A move evens out the loads only if they differ by at least two.
            if max_load <= self.loads[receiver] + 1 {
                break;
            }
            self.assign_partition(topic, partition, receiver);
            donors.push((self.loads[donor], position));
            has_moved = true;
        }
        has_moved
    }

    fn into_assignments(self) -> Vec<Vec<Partition>> {
        let mut assignments = vec![Vec::new(); self.group.subscribers.len()];
        for (topic, owners) in self.owners.iter().enumerate() {
            for (partition, owner) in owners.iter().enumerate() {
                if let Some(owner) = owner {
                    assignments[*owner].push((topic, partition as i32));
                }
            }
        }
        assignments
    }
}

/// A min-heap of a topic's subscribers by load. Ties go to the subscriber that came first initially.
struct LoadQueue {
    subscribers: Vec<usize>,
    /// Each subscriber's load when the queue last checked it, and the subscriber's index in `subscribers`.
    heap: BinaryHeap<Reverse<(usize, usize)>>,
}

impl LoadQueue {
    /// Returns a queue of `subscribers`, which must be sorted by load.
    fn new(subscribers: Vec<usize>) -> Self {
        let heap = (0..subscribers.len()).map(|position| Reverse((0, position))).collect();
        Self { subscribers, heap }
    }

    /// Returns the least loaded subscriber, without removing it.
    fn least_loaded(&mut self, loads: &[usize]) -> usize {
        loop {
            let mut first = self.heap.peek_mut().expect("an assigned topic has a subscriber");
            let Reverse((load, position)) = *first;
            let member = self.subscribers[position];
            if load == loads[member] {
                return member;
            }
            // The entry is stale: refresh it and look again.
            *first = Reverse((loads[member], position));
        }
    }
}

//! `uniform` where members read different topics: nobody should have two partitions more than another reader of the same
//! topic.
//!
//! What nobody has goes to whoever has the least. Then partitions are moved, topic by topic, from whoever has the most to
//! whoever has the least, until no topic can do better.

use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;

use super::{Group, Partition};

/// Members whose topics overlap in a chain pass partitions on from round to round; each about halves what is wrong.
const ROUNDS_MAX: usize = 16;

/// Who has what while it is shared out. Subscribers are known by their places.
struct Sharing<'a> {
    group: &'a Group<'a>,
    /// Of each topic.
    readers: Vec<Vec<usize>>,
    /// Of each partition of each topic.
    owners: Vec<Vec<Option<usize>>>,
    /// How many partitions each subscriber has.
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

    /// Topics with many partitions for few readers come first; of equal fractions, the one with the fewest readers.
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

    /// Readers of a topic, those with the least partitions first.
    fn by_load(&self, topic: usize) -> Vec<usize> {
        let mut readers = self.readers[topic].clone();
        readers.sort_by_key(|reader| (self.loads[*reader], *reader));
        readers
    }

    /// Gives what nobody has of a topic to whoever has the least.
    fn hand_out(&mut self, topic: usize) {
        let mut takers = Queue::new(self.by_load(topic));
        for partition in 0..self.owners[topic].len() {
            if self.owners[topic][partition].is_none() {
                let taker = takers.least(&self.loads);
                self.give(topic, partition, taker);
            }
        }
    }

    /// Moves partitions of a topic from whoever has the most to whoever has the least. Whether any moved.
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
            // Who has none of this topic to give is out of it.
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

/// Readers by what they have; of equals, the one that comes first in the order that they had at the beginning.
struct Queue {
    readers: Vec<usize>,
    /// What each had when it was put in, and its place.
    heap: BinaryHeap<Reverse<(usize, usize)>>,
}

impl Queue {
    /// They must come in the order of their loads.
    fn new(readers: Vec<usize>) -> Self {
        let heap = (0..readers.len()).map(|place| Reverse((0, place))).collect();
        Self { readers, heap }
    }

    /// Who has the least now. It stays in the queue.
    fn least(&mut self, loads: &[usize]) -> usize {
        loop {
            let mut first = self.heap.peek_mut().expect("a topic that is shared out has a reader");
            let Reverse((load, place)) = *first;
            let reader = self.readers[place];
            if load == loads[reader] {
                return reader;
            }
            // What it has changed since.
            *first = Reverse((loads[reader], place));
        }
    }
}

//! Evens out preferred leaders by reordering replicas, which copies no data.

use std::collections::{BTreeSet, VecDeque};

use super::{Layout, Role};

/// Leader counts within this fraction of the average are left alone.
const TOLERANCE: f64 = 0.05;

pub(super) fn even_out(layout: &mut Layout) {
    let active = layout.active();
    let mut leaders = Leaders {
        led: vec![BTreeSet::new(); layout.brokers.len()],
        weights: vec![0.0; layout.brokers.len()],
        layout,
    };
    for partition in 0..leaders.layout.partitions.len() {
        if let Some(&leader) = leaders.layout.partitions[partition].replicas.first() {
            leaders.led[leader].insert(partition);
            leaders.weights[leader] += leaders.weight(partition);
        }
    }

    let mean = active.iter().map(|broker| leaders.led[*broker].len()).sum::<usize>() as f64
        / active.len().max(1) as f64;
    if active.iter().all(|broker| (leaders.led[*broker].len() as f64 - mean).abs() <= TOLERANCE * mean) {
        return;
    }

    // The broker with the most leaders gives one away, until no broker can.
    let mut givers = active.clone();
    while let Some(position) = (0..givers.len()).max_by_key(|position| leaders.led[givers[*position]].len()) {
        match leaders.path(givers[position], mean) {
            Some(path) => path.windows(2).for_each(|hop| leaders.transfer(hop[1], hop[0])),
            None => _ = givers.swap_remove(position),
        }
    }
}

struct Leaders<'a> {
    layout: &'a mut Layout,
    /// The partitions that each broker leads.
    led: Vec<BTreeSet<usize>>,
    /// The sum of the weights of the partitions that each broker leads.
    weights: Vec<f64>,
}

impl Leaders<'_> {
    /// The load of leading a partition: its traffic, with its size standing in where there is no traffic.
    fn weight(&self, partition: usize) -> f64 {
        let partition = &self.layout.partitions[partition];
        partition.traffic as f64 + partition.bytes as f64 / 1e6
    }

    /// Finds, by breadth-first search, a short chain of transfers from `start` to a broker that leads at least two
    /// partitions fewer. The chain is listed from its end.
    fn path(&self, start: usize, mean: f64) -> Option<Vec<usize>> {
        let mut previous = vec![None; self.led.len()];
        let (mut queue, mut lowest) = (VecDeque::from([start]), start);
        let is_lower = |broker: usize| self.led[broker].len() + 2 <= self.led[start].len();
        while let Some(broker) =
            queue.pop_front().filter(|_| !is_lower(lowest) || self.led[lowest].len() as f64 >= mean)
        {
            for &next in
                self.led[broker].iter().flat_map(|partition| &self.layout.partitions[*partition].replicas)
            {
                if next != start && previous[next].is_none() && self.layout.brokers[next].role == Role::Active
                {
                    previous[next] = Some(broker);
                    queue.push_back(next);
                    lowest = std::cmp::min_by_key(lowest, next, |broker| self.led[*broker].len());
                }
            }
        }
        is_lower(lowest).then(|| std::iter::successors(Some(lowest), |broker| previous[*broker]).collect())
    }

    /// Transfers one leadership between two brokers, choosing the partition that best evens out their traffic.
    fn transfer(&mut self, from: usize, to: usize) {
        let gain = |partition: &usize| {
            self.weight(*partition) * (self.weights[from] - self.weights[to] - self.weight(*partition))
        };
        let shared = self.led[from]
            .iter()
            .copied()
            .filter(|partition| self.layout.partitions[*partition].replicas.contains(&to));
        let partition = shared.max_by(|a, b| gain(a).total_cmp(&gain(b))).expect("the path has this hop");

        self.layout.partitions[partition].replicas.sort_by_key(|broker| *broker != to);
        self.led[from].remove(&partition);
        self.led[to].insert(partition);
        self.weights[from] -= self.weight(partition);
        self.weights[to] += self.weight(partition);
    }
}

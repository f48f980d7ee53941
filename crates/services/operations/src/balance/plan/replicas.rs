//! Places replicas by local search. The cost is the sum of each broker's squared relative loads.
//!
//! Invariant: evening out takes only steps that lower the cost and keep each partition's spread over racks, so it ends.

use std::collections::{BTreeSet, HashMap};

use super::{Layout, Partition, Role};

/// Bytes, traffic and replicas, each as a share of an average broker's.
type Load = [f64; 3];

const WEIGHTS: Load = [1.0, 0.25, 0.25];
/// For each dimension of [`Load`], how far from the average a broker may be without a move. Traffic is a short sample,
/// so it is less exact.
const TOLERANCES: Load = [0.05, 0.2, 0.1];
/// Differences well below these amounts are not worth a move, even if the cluster is almost empty.
const FLOORS: Load = [1_048_576.0, 1_048_576.0, 1.0];
/// Smaller gains are rounding errors.
const MIN_GAIN: f64 = 1e-7;
/// How many replicas of each of two brokers are considered for a swap.
const SWAP_SAMPLE: usize = 48;
/// How many other brokers are considered for a swap.
const SWAP_PARTNERS: usize = 3;

pub(super) struct Placement<'a> {
    layout: &'a mut Layout,
    /// The replicas of each partition before planning.
    original: Vec<Vec<usize>>,
    active: Vec<usize>,
    /// The load of one replica of each partition.
    sizes: Vec<Load>,
    /// The load of each broker.
    loads: Vec<Load>,
    /// The partitions that have a replica on each broker.
    hosted: Vec<BTreeSet<usize>>,
    /// The number of replicas, by topic and broker.
    topic_counts: HashMap<(usize, usize), i64>,
}

impl<'a> Placement<'a> {
    /// Computes the load of each replica and of each broker in the present layout.
    pub(super) fn new(layout: &'a mut Layout) -> Self {
        let active = layout.active();

        // A load has three dimensions: bytes, write traffic and the number of replicas. Each is scaled by the total of
        // an average active broker.
        let raw = |partition: &Partition| [partition.bytes as f64, partition.traffic as f64, 1.0];
        let scale: Load = std::array::from_fn(|dimension| {
            let total =
                layout.partitions.iter().map(|partition| raw(partition)[dimension] * partition.factor as f64);
            (total.sum::<f64>() / active.len().max(1) as f64).max(FLOORS[dimension])
        });
        let sizes = layout
            .partitions
            .iter()
            .map(|partition| std::array::from_fn(|axis| raw(partition)[axis] / scale[axis]));

        let mut placement = Self {
            original: layout.partitions.iter().map(|partition| partition.replicas.clone()).collect(),
            active,
            sizes: sizes.collect(),
            loads: vec![Load::default(); layout.brokers.len()],
            hosted: vec![BTreeSet::new(); layout.brokers.len()],
            topic_counts: HashMap::new(),
            layout,
        };

        for partition in 0..placement.original.len() {
            for broker in placement.original[partition].clone() {
                placement.count(partition, broker, 1);
            }
        }
        placement
    }

    /// Replaces the replicas on draining brokers and adds missing ones, the largest first.
    pub(super) fn fill(&mut self) {
        let mut order: Vec<usize> = (0..self.sizes.len()).collect();
        order.sort_by(|a, b| dot(self.sizes[*b], [1.0; 3]).total_cmp(&dot(self.sizes[*a], [1.0; 3])));
        for partition in order {
            for from in self.original[partition].clone() {
                if self.layout.brokers[from].role == Role::Draining {
                    let to = self.best_broker(partition).expect("there are enough candidates");
                    self.shift(partition, from, to);
                }
            }
            while self.replicas(partition).len() < self.layout.partitions[partition].factor {
                let to = self.best_broker(partition).expect("there are enough candidates");
                self.layout.partitions[partition].replicas.push(to);
                self.count(partition, to, 1);
            }
        }
    }

    /// Moves replicas that share a rack to racks with fewer.
    pub(super) fn spread_over_racks(&mut self) {
        if self.layout.brokers.iter().all(|broker| broker.rack == self.layout.brokers[0].rack) {
            return;
        }
        for partition in 0..self.sizes.len() {
            loop {
                let movable = self
                    .replicas(partition)
                    .iter()
                    .filter(|from| self.layout.brokers[**from].role == Role::Active);
                let key = |from: &usize| {
                    (self.in_rack(partition, *from), dot(self.loads[*from], self.sizes[partition]))
                };
                let crowded = movable.copied().max_by(|a, b| compare(key(a), key(b)));
                let Some(from) = crowded.filter(|from| self.in_rack(partition, *from) > 1) else { break };
                let to = self
                    .best_broker(partition)
                    .filter(|to| self.in_rack(partition, *to) + 1 < self.in_rack(partition, from));
                let Some(to) = to else { break };
                self.shift(partition, from, to);
            }
        }
    }

    /// Moves and swaps replicas until every broker is within the tolerances, or no step improves it.
    pub(super) fn even_out(&mut self) {
        let mut is_improved = true;
        while std::mem::take(&mut is_improved) {
            let mut stuck = BTreeSet::new();
            while let Some((broker, dimension, is_above)) = self.worst(&stuck) {
                if self.improve(broker, dimension, is_above) {
                    is_improved = true;
                } else {
                    stuck.insert((broker, dimension));
                }
            }
        }
    }

    /// Finds the load that exceeds its tolerance by the largest factor. Returns its broker, its dimension, and whether
    /// it is above the average.
    fn worst(&self, stuck: &BTreeSet<(usize, usize)>) -> Option<(usize, usize, bool)> {
        let mut worst = (1.0, None);
        for (dimension, tolerance) in TOLERANCES.into_iter().enumerate() {
            let mean = self.active.iter().map(|broker| self.loads[*broker][dimension]).sum::<f64>()
                / self.active.len() as f64;
            for &broker in &self.active {
                let excess = (self.loads[broker][dimension] - mean) / tolerance;
                if excess.abs() > worst.0 && !stuck.contains(&(broker, dimension)) {
                    worst = (excess.abs(), Some((broker, dimension, excess > 0.0)));
                }
            }
        }
        worst.1
    }

    /// Moves or swaps one replica between `broker` and a broker on the other side of the average. Returns whether such
    /// a step was found.
    fn improve(&mut self, broker: usize, dimension: usize, is_above: bool) -> bool {
        let distance = |other: usize| {
            (self.loads[broker][dimension] - self.loads[other][dimension]) * if is_above { 1.0 } else { -1.0 }
        };
        let mut partners: Vec<usize> =
            self.active.iter().copied().filter(|other| distance(*other) > TOLERANCES[dimension]).collect();
        partners.sort_by(|a, b| distance(*b).total_cmp(&distance(*a)));
        let pairs =
            || partners.iter().map(|other| if is_above { (broker, *other) } else { (*other, broker) });

        if let Some((partition, from, to)) =
            pairs().find_map(|(from, to)| Some((self.best_move(from, to, dimension)?, from, to)))
        {
            self.shift(partition, from, to);
            return true;
        }

        // No single move helps, so try a swap, within a rack first.
        let in_same_rack =
            pairs().filter(|(from, to)| self.layout.brokers[*from].rack == self.layout.brokers[*to].rack);
        let mut swappable = in_same_rack.take(SWAP_PARTNERS).chain(pairs().take(SWAP_PARTNERS));
        let swap = swappable.find_map(|(from, to)| Some((self.best_swap(from, to, dimension)?, from, to)));
        let Some(((given, taken), from, to)) = swap else { return false };
        self.shift(given, from, to);
        self.shift(taken, to, from);
        true
    }

    fn best_move(&self, from: usize, to: usize, dimension: usize) -> Option<usize> {
        let scored = self.movable(from, to).filter_map(|partition| {
            let gain = self.gain(self.sizes[partition], from, to, dimension)?;
            // A replica that moves anyway costs no further copy, and is preferred. So is one whose move spreads its
            // topic more evenly.
            let is_free = !self.original[partition].contains(&from) || self.original[partition].contains(&to);
            let spreads = self.topic_count(partition, from) > self.topic_count(partition, to) + 1;
            // Moving whole replica sets would split the cluster into groups that cannot take over from each other.
            let moved = self
                .replicas(partition)
                .iter()
                .filter(|other| **other != from && !self.original[partition].contains(other));
            let gain = gain / (1 + 2 * moved.count()) as f64;
            Some((partition, gain * if is_free { 8.0 } else { 1.0 } * if spreads { 2.0 } else { 1.0 }))
        });
        scored.max_by(|a, b| a.1.total_cmp(&b.1)).map(|(partition, _)| partition)
    }

    fn best_swap(&self, from: usize, to: usize, dimension: usize) -> Option<(usize, usize)> {
        let sample = |from: usize, to: usize| {
            let mut all: Vec<usize> = self.movable(from, to).collect();
            all.sort_by(|a, b| self.sizes[*b][dimension].total_cmp(&self.sizes[*a][dimension]));
            let step = all.len().div_ceil(SWAP_SAMPLE).max(1);
            all.into_iter().step_by(step).collect::<Vec<_>>()
        };
        let (given, taken) = (sample(from, to), sample(to, from));
        let scored = given
            .iter()
            .flat_map(|given| taken.iter().map(move |taken| (*given, *taken)))
            .filter_map(|(given, taken)| {
                let net = std::array::from_fn(|axis| self.sizes[given][axis] - self.sizes[taken][axis]);
                Some(((given, taken), self.gain(net, from, to, dimension)?))
            });
        scored.max_by(|a, b| a.1.total_cmp(&b.1)).map(|(pair, _)| pair)
    }

    /// How much the cost falls if `size` moves, provided that this also narrows the gap in `dimension`.
    fn gain(&self, size: Load, from: usize, to: usize, dimension: usize) -> Option<f64> {
        let gap: Load =
            std::array::from_fn(|axis| self.loads[from][axis] - self.loads[to][axis] - size[axis]);
        Some(dot(size, gap)).filter(|gain| *gain > MIN_GAIN && size[dimension] * gap[dimension] > MIN_GAIN)
    }

    /// The partitions that can move between two brokers without crowding a rack.
    fn movable(&self, from: usize, to: usize) -> impl Iterator<Item = usize> {
        let is_same_rack = self.layout.brokers[from].rack == self.layout.brokers[to].rack;
        self.hosted[from].iter().copied().filter(move |partition| {
            self.accepts(*partition, to)
                && (is_same_rack || self.in_rack(*partition, to) < self.in_rack(*partition, from))
        })
    }

    /// Chooses the broker for another replica: one in a rack with the fewest replicas of the partition, and among
    /// those the least loaded.
    fn best_broker(&self, partition: usize) -> Option<usize> {
        let key = |to: &usize| {
            let load = dot(self.loads[*to], self.sizes[partition]);
            (
                self.in_rack(partition, *to),
                load * (1.0 + 0.001 * self.topic_count(partition, *to).min(20) as f64),
            )
        };
        let free = self.active.iter().filter(|to| self.accepts(partition, **to));
        free.map(|to| (*to, key(to))).min_by(|a, b| compare(a.1, b.1)).map(|(to, _)| to)
    }

    /// Counts the partition's replicas in a broker's rack, except for those on draining brokers.
    fn in_rack(&self, partition: usize, broker: usize) -> usize {
        let brokers = self.replicas(partition).iter().map(|other| self.layout.brokers[*other]);
        brokers
            .filter(|other| other.rack == self.layout.brokers[broker].rack && other.role != Role::Draining)
            .count()
    }

    fn accepts(&self, partition: usize, broker: usize) -> bool {
        let Partition { replicas, excluded, .. } = &self.layout.partitions[partition];
        !replicas.contains(&broker) && !excluded.contains(&broker)
    }

    fn replicas(&self, partition: usize) -> &[usize] {
        &self.layout.partitions[partition].replicas
    }

    fn topic_count(&self, partition: usize, broker: usize) -> i64 {
        self.topic_counts.get(&(self.layout.partitions[partition].topic, broker)).copied().unwrap_or(0)
    }

    fn shift(&mut self, partition: usize, from: usize, to: usize) {
        debug_assert!(
            self.layout.brokers[to].role == Role::Active && !self.replicas(partition).contains(&to)
        );
        self.layout.partitions[partition]
            .replicas
            .iter_mut()
            .filter(|broker| **broker == from)
            .for_each(|broker| *broker = to);
        self.count(partition, from, -1);
        self.count(partition, to, 1);
    }

    /// Updates the totals of a broker that gains (`change` is 1) or loses (-1) a replica.
    fn count(&mut self, partition: usize, broker: usize, change: i64) {
        self.loads[broker] = std::array::from_fn(|axis| {
            self.loads[broker][axis] + change as f64 * self.sizes[partition][axis]
        });
        *self.topic_counts.entry((self.layout.partitions[partition].topic, broker)).or_default() += change;
        if change > 0 {
            self.hosted[broker].insert(partition);
        } else {
            self.hosted[broker].remove(&partition);
        }
    }
}

fn dot(a: Load, b: Load) -> f64 {
    WEIGHTS[0] * a[0] * b[0] + WEIGHTS[1] * a[1] * b[1] + WEIGHTS[2] * a[2] * b[2]
}

fn compare(a: (usize, f64), b: (usize, f64)) -> std::cmp::Ordering {
    a.0.cmp(&b.0).then(a.1.total_cmp(&b.1))
}

//! Decides where replicas go, deterministically and without I/O. Brokers, racks and topics are indexes.
//!
//! Invariant: a partition never gets fewer replicas, and a replica is added only to an active broker.

mod leaders;
mod replicas;
#[cfg(test)]
mod tests;

/// A cluster's brokers and partitions.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Layout {
    pub(super) brokers: Vec<Broker>,
    pub(super) partitions: Vec<Partition>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Broker {
    pub(super) rack: usize,
    pub(super) role: Role,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Active,
    /// The broker keeps its replicas and gets no more.
    Cordoned,
    /// The broker must lose all its replicas.
    Draining,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Partition {
    pub(super) topic: usize,
    /// The brokers of the replicas, the preferred leader first.
    pub(super) replicas: Vec<usize>,
    /// The number of replicas that the partition must have.
    pub(super) factor: usize,
    /// The size of one replica.
    pub(super) bytes: u64,
    /// Bytes written per second.
    pub(super) traffic: u64,
    /// The brokers that must not get a new replica of the partition.
    pub(super) excluded: Vec<usize>,
}

/// The load of one broker.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Totals {
    pub(super) replicas: u64,
    pub(super) leaders: u64,
    pub(super) bytes: u64,
    pub(super) traffic: u64,
}

impl Layout {
    pub(super) fn totals(&self) -> Vec<Totals> {
        let mut totals = vec![Totals::default(); self.brokers.len()];
        for partition in &self.partitions {
            for (position, broker) in partition.replicas.iter().enumerate() {
                let total = &mut totals[*broker];
                total.replicas += 1;
                total.leaders += u64::from(position == 0);
                total.bytes += partition.bytes;
                total.traffic += partition.traffic;
            }
        }
        totals
    }

    /// The number of brokers that a partition can have replicas on.
    pub(super) fn candidates(&self, partition: &Partition) -> usize {
        let kept = partition.replicas.iter().filter(|broker| self.brokers[**broker].role == Role::Cordoned);
        let is_allowed =
            |broker: &usize| partition.replicas.contains(broker) || !partition.excluded.contains(broker);
        kept.count() + self.active().into_iter().filter(is_allowed).count()
    }

    fn active(&self) -> Vec<usize> {
        (0..self.brokers.len()).filter(|broker| self.brokers[*broker].role == Role::Active).collect()
    }
}

/// Empties draining brokers and reaches each replication factor. With `balances`, also spreads replicas over racks and evens out
/// the load. Every partition must have at least `factor` [candidates](Layout::candidates).
pub(super) fn solve(layout: &mut Layout, balances: bool) {
    let mut placement = replicas::Placement::new(layout);
    placement.fill();
    if balances {
        placement.spread_over_racks();
        placement.even_out();
        leaders::even_out(layout);
    }
    debug_assert!(layout.partitions.iter().all(|partition| partition.replicas.len() == partition.factor));
}

//! The driver's view of the group, built from the members' output: each partition's owner and position. No
//! I/O.
//!
//! ```text
//! unassigned ──has──► rebuilding state (re-reading records) ──► served ──gone, killed──► unassigned
//! ```
//! Invariant: a partition is served once its owner has reached the highest position of any previous owner.
//! Lines of different members may arrive out of order, so a late revocation from a previous owner is ignored.

use std::collections::BTreeSet;
use std::time::Duration;

/// All partitions of the topic. Times are relative to the demo's start.
#[derive(Debug)]
pub(super) struct GroupView {
    partitions: Vec<Partition>,
    /// The longest unavailability that has ended since the last `take_gap`.
    gap: Duration,
    longest_gap: Duration,
}

#[derive(Clone, Debug, Default)]
struct Partition {
    reader: Option<u32>,
    /// The owner's position: the next offset to read.
    next: u64,
    /// The highest position of any owner.
    reached: u64,
    /// When the partition became unavailable, if it had records before.
    idle_since: Option<Duration>,
}

impl Partition {
    fn is_served(&self) -> bool {
        self.reader.is_some() && self.next >= self.reached
    }
}

impl GroupView {
    pub(super) fn new(partitions: usize) -> Self {
        Self {
            partitions: vec![Partition::default(); partitions],
            gap: Duration::ZERO,
            longest_gap: Duration::ZERO,
        }
    }

    /// Records that `partition` was assigned to `member`, which starts at offset `next`.
    pub(super) fn has(&mut self, member: u32, partition: usize, next: u64, now: Duration) {
        let Some(state) = self.partitions.get_mut(partition) else { return };
        (state.reader, state.next) = (Some(member), next);
        self.settle(partition, now);
    }

    /// Records that `partition` was revoked from `member`.
    pub(super) fn gone(&mut self, member: u32, partition: usize, now: Duration) {
        let Some(state) = self.partitions.get_mut(partition) else { return };
        if state.reader == Some(member) {
            state.reader = None;
            if state.reached > 0 {
                state.idle_since.get_or_insert(now);
            }
        }
    }

    /// Revokes all partitions of a dead member, and returns them.
    pub(super) fn dead(&mut self, member: u32, now: Duration) -> Vec<usize> {
        let all = 0..self.partitions.len();
        let had: Vec<usize> =
            all.filter(|partition| self.partitions[*partition].reader == Some(member)).collect();
        for partition in &had {
            self.gone(member, *partition, now);
        }
        had
    }

    /// Records that the member's position has advanced to `next`.
    pub(super) fn read(&mut self, member: u32, partition: usize, next: u64, now: Duration) {
        let Some(state) = self.partitions.get_mut(partition) else { return };
        if state.reader == Some(member) {
            state.next = next;
            self.settle(partition, now);
        }
    }

    fn settle(&mut self, partition: usize, now: Duration) {
        let state = &mut self.partitions[partition];
        if state.is_served() {
            state.reached = state.next;
            let gap = state.idle_since.take().map_or(Duration::ZERO, |since| now.saturating_sub(since));
            self.gap = self.gap.max(gap);
            self.longest_gap = self.longest_gap.max(gap);
        }
    }

    /// Returns the member that serves the partition.
    pub(super) fn reader(&self, partition: usize) -> Option<u32> {
        self.partitions.get(partition).filter(|state| state.is_served())?.reader
    }

    /// Returns the number of distinct records consumed.
    pub(super) fn records(&self) -> u64 {
        self.partitions.iter().map(|partition| partition.reached).sum()
    }

    /// Whether all partitions are served, by exactly `members` members.
    pub(super) fn is_settled(&self, members: usize) -> bool {
        let readers: BTreeSet<_> = self.partitions.iter().filter_map(|partition| partition.reader).collect();
        readers.len() == members && self.partitions.iter().all(Partition::is_served)
    }

    /// Formats the owner of each partition in order: `1 1 2 2`.
    pub(super) fn readers(&self) -> String {
        let reader =
            |partition: &Partition| partition.reader.map_or("-".to_owned(), |reader| reader.to_string());
        self.partitions.iter().map(reader).collect::<Vec<_>>().join(" ")
    }

    /// Returns the longest unavailability of a partition that has ended since the last call.
    pub(super) fn take_gap(&mut self) -> Duration {
        std::mem::take(&mut self.gap)
    }

    /// Returns the longest unavailability of the whole run.
    pub(super) fn longest_gap(&self) -> Duration {
        self.longest_gap
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn s(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn a_partition_is_served_again_when_its_new_reader_has_caught_up() {
        let mut view = GroupView::new(2);
        view.has(1, 0, 0, s(1));
        view.has(2, 1, 0, s(1));
        assert!(view.is_settled(2) && !view.is_settled(3));
        assert_eq!(view.take_gap(), s(0), "the first assignment ends no gap");
        view.read(1, 0, 50, s(2));
        view.read(2, 1, 5, s(2));
        assert_eq!(view.dead(1, s(3)), [0]);
        assert_eq!((view.reader(0), view.records(), view.readers().as_str()), (None, 55, "- 2"));
        view.read(1, 0, 60, s(4));
        assert_eq!(view.records(), 55, "nobody listens to the dead");
        view.has(2, 0, 0, s(5));
        view.read(2, 0, 49, s(6));
        assert_eq!((view.reader(0), view.records()), (None, 55));
        view.read(2, 0, 50, s(7));
        assert_eq!((view.reader(0), view.take_gap(), view.longest_gap()), (Some(2), s(4), s(4)));
        assert_eq!(view.take_gap(), s(0));
    }

    #[test]
    fn a_late_farewell_takes_nothing_away() {
        let mut view = GroupView::new(1);
        view.has(1, 0, 0, s(1));
        view.has(2, 0, 0, s(2));
        view.gone(1, 0, s(3));
        assert_eq!(view.reader(0), Some(2));
    }
}

//! Who reads which partition, and how far: what the driver knows of the group from the members' lines. Pure.
//!
//! ```text
//! nobody ──has──► rebuilding: what was read before is read again ──► served ──gone, killed──► nobody
//! ```
//! Invariant: a partition is served when its reader has come as far as any reader before. Lines of different members may come
//! in another order than that in which they were written: a reader that is late with its farewell takes nothing away.

use std::collections::BTreeSet;
use std::time::Duration;

/// All partitions of the topic. Times are those since the demo's start.
#[derive(Debug)]
pub(super) struct Board {
    partitions: Vec<Partition>,
    /// The longest time without service that ended since it was asked for.
    gap: Duration,
    longest_gap: Duration,
}

#[derive(Clone, Debug, Default)]
struct Partition {
    reader: Option<u32>,
    /// The offset that its reader reads next.
    next: u64,
    /// The highest such offset of any reader.
    reached: u64,
    /// Since when it is not served, if there was something to read before.
    idle_since: Option<Duration>,
}

impl Partition {
    fn is_served(&self) -> bool {
        self.reader.is_some() && self.next >= self.reached
    }
}

impl Board {
    pub(super) fn new(partitions: usize) -> Self {
        Self {
            partitions: vec![Partition::default(); partitions],
            gap: Duration::ZERO,
            longest_gap: Duration::ZERO,
        }
    }

    /// A member has this partition from now on, and reads it from `next` on.
    pub(super) fn has(&mut self, member: u32, partition: usize, next: u64, now: Duration) {
        let Some(one) = self.partitions.get_mut(partition) else { return };
        (one.reader, one.next) = (Some(member), next);
        self.settle(partition, now);
    }

    /// It has it no more.
    pub(super) fn gone(&mut self, member: u32, partition: usize, now: Duration) {
        let Some(one) = self.partitions.get_mut(partition) else { return };
        if one.reader == Some(member) {
            one.reader = None;
            if one.reached > 0 {
                one.idle_since.get_or_insert(now);
            }
        }
    }

    /// It has nothing any more; gives what it had.
    pub(super) fn dead(&mut self, member: u32, now: Duration) -> Vec<usize> {
        let all = 0..self.partitions.len();
        let had: Vec<usize> =
            all.filter(|partition| self.partitions[*partition].reader == Some(member)).collect();
        for partition in &had {
            self.gone(member, *partition, now);
        }
        had
    }

    /// It has read up to `next`, exclusive.
    pub(super) fn read(&mut self, member: u32, partition: usize, next: u64, now: Duration) {
        let Some(one) = self.partitions.get_mut(partition) else { return };
        if one.reader == Some(member) {
            one.next = next;
            self.settle(partition, now);
        }
    }

    fn settle(&mut self, partition: usize, now: Duration) {
        let one = &mut self.partitions[partition];
        if one.is_served() {
            one.reached = one.next;
            let gap = one.idle_since.take().map_or(Duration::ZERO, |since| now.saturating_sub(since));
            self.gap = self.gap.max(gap);
            self.longest_gap = self.longest_gap.max(gap);
        }
    }

    /// Who serves the partition.
    pub(super) fn reader(&self, partition: usize) -> Option<u32> {
        self.partitions.get(partition).filter(|one| one.is_served())?.reader
    }

    /// Records that were read, each counted once.
    pub(super) fn records(&self) -> u64 {
        self.partitions.iter().map(|one| one.reached).sum()
    }

    /// Whether all partitions are served, by so many members.
    pub(super) fn is_settled(&self, members: usize) -> bool {
        let readers: BTreeSet<_> = self.partitions.iter().filter_map(|one| one.reader).collect();
        readers.len() == members && self.partitions.iter().all(Partition::is_served)
    }

    /// The reader of each partition in turn: `1 1 2 2`.
    pub(super) fn readers(&self) -> String {
        let reader = |one: &Partition| one.reader.map_or("-".to_owned(), |reader| reader.to_string());
        self.partitions.iter().map(reader).collect::<Vec<_>>().join(" ")
    }

    /// The longest time that a partition was not served, of those that ended since the last call.
    pub(super) fn take_gap(&mut self) -> Duration {
        std::mem::take(&mut self.gap)
    }

    /// The longest of all.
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
        let mut board = Board::new(2);
        board.has(1, 0, 0, s(1));
        board.has(2, 1, 0, s(1));
        assert!(board.is_settled(2) && !board.is_settled(3));
        assert_eq!(board.take_gap(), s(0), "the first assignment ends no gap");
        board.read(1, 0, 50, s(2));
        board.read(2, 1, 5, s(2));
        assert_eq!(board.dead(1, s(3)), [0]);
        assert_eq!((board.reader(0), board.records(), board.readers().as_str()), (None, 55, "- 2"));
        board.read(1, 0, 60, s(4));
        assert_eq!(board.records(), 55, "nobody listens to the dead");
        board.has(2, 0, 0, s(5));
        board.read(2, 0, 49, s(6));
        assert_eq!((board.reader(0), board.records()), (None, 55));
        board.read(2, 0, 50, s(7));
        assert_eq!((board.reader(0), board.take_gap(), board.longest_gap()), (Some(2), s(4), s(4)));
        assert_eq!(board.take_gap(), s(0));
    }

    #[test]
    fn a_late_farewell_takes_nothing_away() {
        let mut board = Board::new(1);
        board.has(1, 0, 0, s(1));
        board.has(2, 0, 0, s(2));
        board.gone(1, 0, s(3));
        assert_eq!(board.reader(0), Some(2));
    }
}

//! The leader epoch cache (KIP-101, KIP-279) and its file, `leader-epoch-checkpoint`.
//!
//! ```text
//! epoch      3            5                 6
//! offset     0 ........   17 ............   42 ... log end
//! ```
//! Invariant: both epochs and offsets strictly increase. Asserted in [`LeaderEpochCache::assign`], which also drops the
//! conflicting entries of a damaged file.

use std::fmt::Write as _;
use std::path::Path;

use base::ids::{LeaderEpoch, Offset};

use crate::checkpoint::{head, read_lines};
use crate::disk::{Disk, replace_file};
use crate::error::{Error, IoContext};

/// The file's name in a partition's directory.
pub const FILE_NAME: &str = "leader-epoch-checkpoint";

/// The start offset of each leader epoch in a log (Kafka's `LeaderEpochFileCache`).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaderEpochCache {
    entries: Vec<EpochStart>,
}

/// The first offset that a leader of this epoch appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochStart {
    /// The epoch.
    pub epoch: LeaderEpoch,
    /// The epoch's first offset.
    pub start: Offset,
}

impl LeaderEpochCache {
    /// Reads the checkpoint. A missing file yields an empty cache.
    ///
    /// # Errors
    /// An I/O operation failed, or the file is corrupt.
    pub fn read(disk: &dyn Disk, path: &Path) -> Result<Self, Error> {
        let mut epochs = Self::default();
        for entry in read_entries(disk, path)? {
            epochs.assign(entry.epoch, entry.start);
        }
        Ok(epochs)
    }

    /// Replaces the checkpoint.
    ///
    /// # Errors
    /// An I/O operation failed; the file has either its old or its new content.
    pub fn write(&self, disk: &dyn Disk, path: &Path) -> Result<(), Error> {
        replace_file(disk, path, self.to_text().as_bytes()).context("write", path)
    }

    /// Returns the checkpoint's content.
    pub(crate) fn to_text(&self) -> String {
        let mut text = head(self.entries.len());
        for entry in &self.entries {
            let _ = writeln!(text, "{} {}", entry.epoch, entry.start);
        }
        text
    }

    /// Parses the content of a checkpoint.
    pub(crate) fn parse(bytes: &[u8]) -> Option<Self> {
        let mut lines = str::from_utf8(bytes).ok()?.lines();
        let count: usize = lines.next().filter(|version| *version == "0").and(lines.next())?.parse().ok()?;
        let entries: Vec<EpochStart> = lines.map(parse_entry).collect::<Option<_>>()?;
        let mut epochs = Self::default();
        for entry in &entries {
            epochs.assign(entry.epoch, entry.start);
        }
        (entries.len() == count).then_some(epochs)
    }

    /// Returns the entries, oldest first.
    pub fn entries(&self) -> &[EpochStart] {
        &self.entries
    }

    /// Returns the latest epoch.
    pub fn latest(&self) -> Option<LeaderEpoch> {
        self.entries.last().map(|entry| entry.epoch)
    }

    /// Records that `epoch` has a record at `start`, and removes conflicting entries, which an unclean leader
    /// election can cause. Returns whether the cache changed.
    pub fn assign(&mut self, epoch: LeaderEpoch, start: Offset) -> bool {
        if epoch.0 < 0 || start.0 < 0 {
            return false;
        }
        if let Some(last) = self.entries.last()
            && (last.epoch == epoch && start >= last.start)
        {
            return false;
        }

        let kept = self.entries.partition_point(|entry| entry.epoch < epoch && entry.start < start);
        self.entries.truncate(kept);
        assert!(
            self.entries.last().is_none_or(|last| last.epoch < epoch && last.start < start),
            "leader epochs and their start offsets must strictly increase"
        );
        self.entries.push(EpochStart { epoch, start });
        true
    }

    /// Answers OffsetForLeaderEpoch: returns the largest epoch at or below `epoch` and that epoch's end offset, which
    /// is `log_end` for the latest epoch. Returns `None` if `epoch` is undefined or above the latest epoch.
    pub fn end_offset_for(&self, epoch: LeaderEpoch, log_end: Offset) -> Option<(LeaderEpoch, Offset)> {
        if epoch == LeaderEpoch::NONE {
            return None;
        }
        if self.latest() == Some(epoch) {
            return Some((epoch, log_end));
        }

        let higher = self.entries.partition_point(|entry| entry.epoch <= epoch);
        // The end offset of an epoch above the latest is unknown.
        let end = self.entries.get(higher)?.start;
        // An epoch below the first entry ends where that entry starts.
        let floor = if higher == 0 { epoch } else { self.entries[higher - 1].epoch };
        Some((floor, end))
    }

    /// Returns the start offset of the first epoch at or above `epoch`, if there is one.
    pub fn start_of(&self, epoch: LeaderEpoch) -> Option<Offset> {
        self.entries.iter().find(|entry| entry.epoch >= epoch).map(|entry| entry.start)
    }

    /// Returns the epoch of the record at `offset`.
    pub fn epoch_of(&self, offset: Offset) -> Option<LeaderEpoch> {
        epoch_of(&self.entries, offset)
    }

    /// Removes the entries that start at or after `end`. Returns whether there were any.
    pub fn truncate_from_end(&mut self, end: Offset) -> bool {
        let before = self.entries.len();
        self.entries.retain(|entry| entry.start < end);
        self.entries.len() != before
    }

    /// Removes the epochs that end at or before `start`, and moves the start of the epoch that contains `start` up to
    /// that offset. Returns whether the cache changed.
    pub fn truncate_from_start(&mut self, start: Offset) -> bool {
        let begun = self.entries.partition_point(|entry| entry.start <= start);
        if begun == 0 || (begun == 1 && self.entries[0].start == start) {
            return false;
        }
        self.entries.drain(..begun - 1);
        self.entries[0].start = start;
        true
    }

    /// Prepends the entries of `earlier` that start before this cache's first entry.
    pub(crate) fn prepend(&mut self, mut earlier: Self) {
        if let Some(first) = self.entries.first() {
            earlier.truncate_from_end(first.start);
        }
        for entry in std::mem::take(&mut self.entries) {
            earlier.assign(entry.epoch, entry.start);
        }
        *self = earlier;
    }

    /// Removes all entries.
    pub fn clear(&mut self) {
        self.entries.clear();
    }
}

/// Returns a checkpoint's entries without checking their order; none if the file is missing.
pub(crate) fn read_entries(disk: &dyn Disk, path: &Path) -> Result<Vec<EpochStart>, Error> {
    let mut entries = Vec::new();
    read_lines(disk, path, |line| parse_entry(line).map(|entry| entries.push(entry)))?;
    Ok(entries)
}

fn parse_entry(line: &str) -> Option<EpochStart> {
    let (epoch, start) = line.trim().split_once(' ')?;
    Some(EpochStart { epoch: LeaderEpoch(epoch.parse().ok()?), start: Offset(start.parse().ok()?) })
}

/// Returns the epoch of the record at `offset`. `entries` must be sorted.
pub(crate) fn epoch_of(entries: &[EpochStart], offset: Offset) -> Option<LeaderEpoch> {
    let after = entries.partition_point(|entry| entry.start <= offset);
    after.checked_sub(1).map(|at| entries[at].epoch)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::memory::MemoryDisk;
    use crate::disk::read_file;

    fn epochs(entries: &[(i32, i64)]) -> LeaderEpochCache {
        let mut epochs = LeaderEpochCache::default();
        for &(epoch, start) in entries {
            epochs.assign(LeaderEpoch(epoch), Offset(start));
        }
        epochs
    }

    fn listed(epochs: &LeaderEpochCache) -> Vec<(i32, i64)> {
        epochs.entries.iter().map(|entry| (entry.epoch.0, entry.start.0)).collect()
    }

    #[test]
    fn conflicting_entries_are_removed() {
        let check = |assigned: &[(i32, i64)], expect: &[(i32, i64)]| {
            assert_eq!(listed(&epochs(assigned)), expect, "{assigned:?}");
        };
        check(&[(0, 0), (0, 5), (1, 7)], &[(0, 0), (1, 7)]);
        check(&[(0, 0), (2, 5), (1, 7)], &[(0, 0), (1, 7)]);
        check(&[(0, 0), (2, 5), (3, 5)], &[(0, 0), (3, 5)]);
        check(&[(1, 10), (2, 20), (2, 15)], &[(1, 10), (2, 15)]);
        check(&[(1, 10), (2, 20), (3, 0)], &[(3, 0)]);
        check(&[(-1, 0), (1, -1)], &[]);
    }

    #[test]
    fn the_end_of_an_epoch() {
        let check = |entries: &[(i32, i64)], requested: i32, expect: Option<(i32, i64)>| {
            let found = epochs(entries).end_offset_for(LeaderEpoch(requested), Offset(100));
            assert_eq!(found.map(|(epoch, end)| (epoch.0, end.0)), expect, "{entries:?} {requested}");
        };
        let some = [(2, 10), (4, 20), (7, 30)];
        check(&some, 7, Some((7, 100)));
        check(&some, 4, Some((4, 30)));
        check(&some, 5, Some((4, 30)));
        check(&some, 2, Some((2, 20)));
        check(&some, 1, Some((1, 10)));
        check(&some, 8, None);
        check(&some, -1, None);
        check(&[], 0, None);
    }

    #[test]
    fn both_ends_can_be_truncated() {
        let check = |start: i64, end: i64, expect: &[(i32, i64)]| {
            let mut cut = epochs(&[(2, 10), (4, 20), (7, 30)]);
            cut.truncate_from_start(Offset(start));
            cut.truncate_from_end(Offset(end));
            assert_eq!(listed(&cut), expect, "{start} {end}");
        };
        check(0, 100, &[(2, 10), (4, 20), (7, 30)]);
        check(10, 30, &[(2, 10), (4, 20)]);
        check(15, 31, &[(2, 15), (4, 20), (7, 30)]);
        check(25, 100, &[(4, 25), (7, 30)]);
        check(90, 100, &[(7, 90)]);
        check(0, 5, &[]);
    }

    #[test]
    fn earlier_epochs_are_prepended() {
        let check = |earlier: &[(i32, i64)], expect: &[(i32, i64)]| {
            let mut known = epochs(&[(4, 20), (7, 30)]);
            known.prepend(epochs(earlier));
            assert_eq!(listed(&known), expect, "{earlier:?}");
        };
        check(&[], &[(4, 20), (7, 30)]);
        check(&[(2, 10)], &[(2, 10), (4, 20), (7, 30)]);
        check(&[(2, 10), (4, 15)], &[(2, 10), (4, 15), (7, 30)]);
        check(&[(2, 10), (3, 25)], &[(2, 10), (4, 20), (7, 30)]);
    }

    #[test]
    fn content_round_trips() {
        let disk = MemoryDisk::new();
        disk.create_dir_all(Path::new("/d")).unwrap();
        let path = Path::new("/d").join(FILE_NAME);
        let written = epochs(&[(2, 10), (4, 20)]);
        written.write(&disk, &path).unwrap();
        assert_eq!(read_file(&disk, &path).unwrap().unwrap(), b"0\n2\n2 10\n4 20\n");
        assert_eq!(LeaderEpochCache::read(&disk, &path).unwrap(), written);
        disk.set_content(&path, b"0\n1\n2 x\n");
        assert!(LeaderEpochCache::read(&disk, &path).is_err());
    }
}

//! The persistent storage engine: one redb file per store, with an in-memory write buffer.
//!
//! Invariant: a checkpoint in the file names the changelog offset that its entries reflect. A flush between
//! commits invalidates the checkpoint. A crash loses only state that the changelog can restore.

use std::ops::Bound;
use std::path::Path;
use std::sync::OnceLock;

use bytes::Bytes;
use redb::{Database, Durability, ReadOnlyTable, ReadableDatabase, ReadableTable, Table, TableDefinition};

use super::engine::{Engine, Order, Visit, bounds, is_range};
use super::write_buffer::Changes;
use crate::error::BoxError;

const ENTRIES: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("entries");
const OFFSETS: TableDefinition<'_, &str, i64> = TableDefinition::new("offsets");
const CHANGELOG: &str = "changelog";
/// The table with the file's origin, as one row whose content the runtime defines. Files of earlier releases lack the
/// table.
const ORIGIN: TableDefinition<'_, (), &str> = TableDefinition::new("origin");

/// The page cache size, in bytes.
const CACHE: usize = 16 * 1024 * 1024;

/// A flush searches the file for a gap between keys at most once in this many changes, unless the last gap took a run
/// of new keys.
const GAP_SEARCH_INTERVAL: usize = 16;
/// The maximum size of a key and its value together.
const ENTRY_BYTES_MAX: usize = 2 << 30;

type Snapshot = ReadOnlyTable<&'static [u8], &'static [u8]>;

pub(crate) struct Disk {
    /// A read transaction on the entries as last written. It is kept, because opening one costs more than a lookup.
    snapshot: OnceLock<Snapshot>,
    database: Database,
    /// Changes not yet written to the file.
    changes: Changes,
    committed: Option<i64>,
    /// Whether the file is ahead of the checkpoint. If so, it cannot be reused after a restart until the next
    /// commit.
    ahead: bool,
}

impl Disk {
    pub(crate) fn open(path: &Path) -> Result<Self, BoxError> {
        let database = Database::builder().set_cache_size(CACHE).create(path)?;
        let write = database.begin_write()?;
        let committed = write.open_table(OFFSETS)?.get(CHANGELOG)?.map(|offset| offset.value());
        if committed.is_none() {
            // Without a checkpoint, the entries' changelog offset is unknown.
            write.delete_table(ENTRIES)?;
        }
        write.open_table(ENTRIES)?;
        write.commit()?;
        Ok(Self { snapshot: OnceLock::new(), database, changes: Changes::default(), committed, ahead: false })
    }

    /// Like [`Self::open`], but replaces an unreadable file with an empty one. Also returns whether the file was readable.
    pub(crate) fn open_or_replace(path: &Path) -> Result<(Self, bool), BoxError> {
        match Self::open(path) {
            Err(error) if !is_open_elsewhere(&error) && path.exists() => {
                tracing::warn!(file = %path.display(), %error, "unreadable state file; restoring from the changelog");
                std::fs::remove_file(path)?;
                Ok((Self::open(path)?, false))
            }
            opened => Ok((opened?, true)),
        }
    }

    /// Returns what the file says about the source of its entries.
    pub(crate) fn origin(&self) -> Result<Option<String>, BoxError> {
        match self.database.begin_read()?.open_table(ORIGIN) {
            Err(redb::TableError::TableDoesNotExist(_)) => Ok(None),
            table => Ok(table?.get(())?.map(|origin| origin.value().to_owned())),
        }
    }

    /// Sets the origin, which becomes durable with the next checkpoint.
    pub(crate) fn set_origin(&mut self, origin: &str) -> Result<(), BoxError> {
        let mut write = self.database.begin_write()?;
        write.set_durability(Durability::None)?;
        write.open_table(ORIGIN)?.insert((), origin)?;
        Ok(write.commit()?)
    }

    /// Deletes the entries and the checkpoint.
    pub(crate) fn clear(&mut self) -> Result<(), BoxError> {
        self.snapshot.take();
        let write = self.database.begin_write()?;
        write.delete_table(ENTRIES)?;
        write.open_table(ENTRIES)?;
        write.open_table(OFFSETS)?.remove(CHANGELOG)?;
        write.commit()?;
        (self.changes, self.committed, self.ahead) = (Changes::default(), None, false);
        Ok(())
    }

    fn entries(&self) -> Result<&Snapshot, BoxError> {
        if let Some(entries) = self.snapshot.get() {
            return Ok(entries);
        }
        let entries = self.database.begin_read()?.open_table(ENTRIES)?;
        Ok(self.snapshot.get_or_init(|| entries))
    }

    /// Writes the buffered changes to the file. With an offset this is a checkpoint; without one, the last checkpoint
    /// is invalidated.
    fn write_changes(&mut self, offset: Option<i64>) -> Result<(), BoxError> {
        self.snapshot.take();
        let mut write = self.database.begin_write()?;
        // Only checkpoints need an fsync: anything later is restored from the changelog.
        write.set_durability(if offset.is_some() { Durability::Immediate } else { Durability::None })?;
        {
            apply(&self.changes, &mut write.open_table(ENTRIES)?)?;
            let mut offsets = write.open_table(OFFSETS)?;
            match offset {
                Some(offset) => drop(offsets.insert(CHANGELOG, offset)?),
                None => drop(offsets.remove(CHANGELOG)?),
            }
        }
        write.commit()?;

        self.changes = Changes::default();
        (self.committed, self.ahead) = (offset.or(self.committed), offset.is_none());
        Ok(())
    }

    /// Buffers a change, and flushes the buffer if it is full. The value is the concatenation of its two parts; `None`
    /// deletes the key.
    pub(super) fn change(&mut self, key: &[u8], value: Option<[&[u8]; 2]>) -> Result<(), BoxError> {
        if key.len() + value.map_or(0, |[head, tail]| head.len() + tail.len()) > ENTRY_BYTES_MAX {
            return Err("an entry is larger than 2 GiB".into());
        }
        self.changes.insert(key, value);
        if self.changes.is_full() { self.write_changes(None) } else { Ok(()) }
    }
}

/// Writes the changes. Runs of new keys go through a cursor, which is several times faster but cannot replace a value.
fn apply(changes: &Changes, entries: &mut Table<'_, &[u8], &[u8]>) -> Result<(), BoxError> {
    let mut changes = changes.all().peekable();
    while let Some(&(first, _)) = changes.peek() {
        // Insert the changes that fall into the gap before the next stored key.
        let mut cursor = entries.lower_bound_mut(Bound::Included(first))?;
        let (end, mut run) = (cursor.peek_next()?.map(|(key, _)| key.value().to_vec()), 0);
        while let Some((key, value)) = changes.next_if(|(key, _)| end.as_deref().is_none_or(|end| *key < end))
        {
            value.map_or(Ok(()), |value| cursor.insert_before(key, value))?;
            run += 1;
        }
        cursor.close()?;

        // After a short run, apply some changes one by one before searching for the next gap.
        for (key, value) in changes.by_ref().take(if run > 2 { 0 } else { GAP_SEARCH_INTERVAL }) {
            match value {
                Some(value) => drop(entries.insert(key, value)?),
                None => drop(entries.remove(key)?),
            }
        }
    }
    Ok(())
}

/// Returns whether the error means that another thread or process has the file open.
pub(crate) fn is_open_elsewhere(error: &BoxError) -> bool {
    matches!(error.downcast_ref(), Some(redb::DatabaseError::DatabaseAlreadyOpen))
}

impl Engine for Disk {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, BoxError> {
        if let Some(change) = self.changes.get(key) {
            return Ok(change.map(Bytes::copy_from_slice));
        }
        Ok(self.entries()?.get(key)?.map(|value| Bytes::copy_from_slice(value.value())))
    }

    fn put(&mut self, key: Bytes, value: Bytes) -> Result<(), BoxError> {
        self.change(&key, Some([&[], &value]))
    }

    fn put_stamped(&mut self, key: &[u8], timestamp: i64, value: &[u8]) -> Result<(), BoxError> {
        self.change(key, Some([&timestamp.to_be_bytes(), value]))
    }

    fn delete(&mut self, key: &[u8]) -> Result<(), BoxError> {
        self.change(key, None)
    }

    /// Merges the file and the changes; a change hides the file's entry. The scan ends when `visit` returns false.
    fn scan(&self, from: &[u8], to: Option<&[u8]>, order: Order, visit: Visit<'_>) -> Result<(), BoxError> {
        if !is_range(from, to) {
            return Ok(());
        }

        let copy = Bytes::copy_from_slice;
        let mut stored = self.entries()?.range(bounds(from, to))?;
        let mut changed = self.changes.range(from, to);
        let mut next_stored = || -> Result<Option<(Bytes, Bytes)>, BoxError> {
            let next = if order == Order::Ascending { stored.next() } else { stored.next_back() };
            Ok(next.transpose()?.map(|(key, value)| (copy(key.value()), copy(value.value()))))
        };
        let mut next_changed =
            || if order == Order::Ascending { changed.next() } else { changed.next_back() };

        // `old` is the next entry of the file and `new` the next change. A change without a value is a deletion.
        let (mut old, mut new) = (next_stored()?, next_changed());
        loop {
            let ordering = match (&old, &new) {
                (None, None) => return Ok(()),
                (Some(_), None) => std::cmp::Ordering::Less,
                (None, Some(_)) => std::cmp::Ordering::Greater,
                (Some((old, _)), Some((new, _))) if order == Order::Ascending => old[..].cmp(new),
                (Some((old, _)), Some((new, _))) => (*new).cmp(&old[..]),
            };

            // If both have the same key, both advance, and only the change is visited.
            if ordering.is_le() {
                let entry = old.take();
                old = next_stored()?;
                if let Some((key, value)) = entry.filter(|_| ordering.is_lt())
                    && !visit(&key, &value)
                {
                    return Ok(());
                }
            }
            if ordering.is_ge() {
                let entry = new.take();
                new = next_changed();
                if let Some((key, Some(value))) = entry
                    && !visit(&copy(key), &copy(value))
                {
                    return Ok(());
                }
            }
        }
    }

    fn commit(&mut self, offset: i64) -> Result<(), BoxError> {
        if self.changes.is_empty() && !self.ahead && self.committed == Some(offset) {
            return Ok(());
        }
        self.write_changes(Some(offset))
    }

    fn committed(&self) -> Option<i64> {
        self.committed
    }

    fn is_ahead(&self) -> bool {
        self.ahead
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::engine::Memory;

    fn all(engine: &dyn Engine, from: &[u8], to: Option<&[u8]>, order: Order) -> Vec<(Bytes, Bytes)> {
        let mut found = Vec::new();
        engine
            .scan(from, to, order, &mut |key, value| {
                found.push((key.clone(), value.clone()));
                true
            })
            .unwrap();
        found
    }

    /// Applies the same operations to both engines, committing and reopening the persistent one in between.
    #[test]
    fn the_disk_holds_what_memory_holds() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("store.redb");
        let mut disk = Disk::open(&path).unwrap();
        let mut memory = Memory::default();
        let mut seed = 7_u64;
        let mut random = |below: u64| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (seed >> 33) % below
        };
        for step in 0..300 {
            let key = Bytes::from(vec![random(12) as u8, random(12) as u8]);
            match random(8) {
                0 | 1 => {
                    disk.delete(&key).unwrap();
                    memory.delete(&key).unwrap();
                }
                2 => {
                    let to = [key[0], key[1] + 3];
                    disk.delete_range(&key, Some(&to)).unwrap();
                    memory.delete_range(&key, Some(&to)).unwrap();
                }
                3 if random(4) == 0 => disk.commit(step).unwrap(),
                4 if random(6) == 0 => {
                    disk.commit(step).unwrap();
                    drop(disk);
                    disk = Disk::open(&path).unwrap();
                    assert_eq!(disk.committed(), Some(step));
                }
                _ => {
                    let value = Bytes::from(step.to_string());
                    disk.put(key.clone(), value.clone()).unwrap();
                    memory.put(key.clone(), value).unwrap();
                }
            }
            let to = [9, 9];
            for order in [Order::Ascending, Order::Descending] {
                let expect = all(&memory, &key, Some(&to), order);
                assert_eq!(all(&disk, &key, Some(&to), order), expect, "step {step}");
            }
            assert_eq!(disk.get(&key).unwrap(), memory.get(&key).unwrap());
        }
    }

    #[test]
    fn a_crash_leaves_the_last_commit() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("store.redb");
        let mut disk = Disk::open(&path).unwrap();
        disk.put("a".into(), "1".into()).unwrap();
        disk.commit(10).unwrap();
        disk.put("a".into(), "2".into()).unwrap();
        drop(disk);
        let disk = Disk::open(&path).unwrap();
        assert_eq!((disk.get(b"a").unwrap(), disk.committed()), (Some("1".into()), Some(10)));
    }
}

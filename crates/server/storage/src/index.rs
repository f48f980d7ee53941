//! The offset and time indexes: sorted fixed-size entries, with the newest buffered in memory.
//!
//! ```text
//! 00000000000000000000.index   | e0 | e1 | e2 | … | e511 |     memory  e512 … e530
//!                              <---- in_file entries ---->             <-- tail -->
//! ```
//! Most lookups hit the newest entries, and recovery rebuilds or completes the index of an unflushed segment,
//! so entries are written in blocks. A lookup holds the lock only to search the tail, not the file.
//!
//! Invariant: an index's keys (offsets, or timestamps in the time index) strictly increase through the file and then
//! the tail, so that lookups can use binary search. Callers of `append` and `replace` must keep this order. The order
//! is not asserted, because a corrupt file can break it. `a_healthy_directory_has_no_finding` checks the order in the
//! files only.

use std::io::{self, IoSlice};
use std::sync::Arc;

use base::ids::Offset;
use base::sync::{Mutex, MutexGuard};

use crate::disk::{File, OpenMode, read_full, replace_file};
use crate::file_names::FileKind;
use crate::location::{LazyFile, LogLocation};

pub(crate) use self::offset::OffsetEntry;
pub(crate) use self::time::TimeEntry;
pub use self::transaction::AbortedTransaction;
pub(crate) use self::transaction::ENTRY_SIZE as ABORTED_SIZE;

mod offset;
mod time;
mod transaction;

/// The number of buffered entries that triggers a write.
const TAIL_ENTRIES_MAX: usize = 512;

/// The number of entries that the last step of a binary search reads at once.
const BLOCK_ENTRIES: usize = 128;
/// The size of the largest entry type in bytes.
const ENTRY_SIZE_MAX: usize = 12;

/// The file format of an index entry.
pub(crate) trait Entry: Copy {
    const KIND: FileKind;
    const SIZE: usize;
    type Key: Ord + Copy;

    fn key(&self) -> Self::Key;
    fn encode(&self, base: Offset, out: &mut Vec<u8>);
    fn decode(base: Offset, bytes: &[u8]) -> Self;
}

pub(crate) type OffsetIndex = Index<OffsetEntry>;
pub(crate) type TimeIndex = Index<TimeEntry>;

/// One index of one segment.
pub(crate) struct Index<E> {
    file: LazyFile,
    state: Mutex<IndexState<E>>,
}

struct IndexState<E> {
    /// The number of entries in the file; `None` until they are first counted.
    in_file: Option<usize>,
    /// Whether the file exists.
    exists: bool,
    /// Whether the file was created since the last flush, so that its directory needs an fsync.
    is_new: bool,
    /// Whether the entries are followed by zeros, which Kafka preallocated.
    padded: bool,
    /// Whether the file belongs to an empty segment and was never read. Such a file is truncated before the first
    /// write.
    is_unread: bool,
    /// The entries that are not yet written to the file.
    tail: Vec<E>,
    /// The newest entry, if it is known.
    last: Option<E>,
}

impl<E> IndexState<E> {
    fn new(in_file: Option<usize>) -> Self {
        Self {
            in_file,
            exists: in_file.is_none(),
            is_new: false,
            padded: false,
            is_unread: false,
            tail: Vec::new(),
            last: None,
        }
    }
}

impl<E: Entry> Index<E> {
    /// Returns the index of a new segment. The index file is created by the first write.
    pub(crate) fn empty() -> Self {
        Self { file: LazyFile::default(), state: Mutex::new(IndexState::new(Some(0))) }
    }

    /// Returns the index of a new segment, backed by an open, empty file with any name.
    pub(crate) fn new_in(file: Arc<dyn File>) -> Self {
        let state = IndexState { exists: true, ..IndexState::new(Some(0)) };
        Self { file: LazyFile::of(file), state: Mutex::new(state) }
    }

    /// Returns the index of an empty segment. If the file `exists`, its content is ignored.
    pub(crate) fn of_empty_segment(exists: bool) -> Self {
        let state = IndexState { exists, is_unread: exists, ..IndexState::new(Some(0)) };
        Self { file: LazyFile::default(), state: Mutex::new(state) }
    }

    /// Returns an index whose entries are loaded lazily from its file.
    pub(crate) fn in_file() -> Self {
        Self { file: LazyFile::default(), state: Mutex::new(IndexState::new(None)) }
    }

    /// Appends an entry whose key is greater than all before it.
    pub(crate) fn append(&self, location: &LogLocation, base: Offset, entry: E) -> io::Result<()> {
        let mut state = self.lock_loaded(location, base)?;
        state.tail.push(entry);
        state.last = Some(entry);
        if state.tail.len() >= TAIL_ENTRIES_MAX {
            self.write_tail(&mut state, location, base)?;
        }
        Ok(())
    }

    /// Returns the number of entries that can be appended before the tail is written.
    pub(crate) fn tail_room(&self) -> usize {
        (TAIL_ENTRIES_MAX - 1).saturating_sub(self.state.lock().tail.len())
    }

    /// Returns whether writing the tail neither creates nor truncates the file.
    pub(crate) fn writes_in_place(&self) -> bool {
        let state = self.state.lock();
        state.exists && state.in_file.is_some() && !state.padded && !state.is_unread
    }

    /// Writes the tail, and creates the file even for an empty index. Returns whether the file was created
    /// since the last call, so that the directory needs an fsync.
    pub(crate) fn flush(&self, location: &LogLocation, base: Offset) -> io::Result<bool> {
        self.write(location, base)?;
        Ok(std::mem::take(&mut self.state.lock().is_new))
    }

    /// Writes the tail to the file.
    pub(crate) fn write(&self, location: &LogLocation, base: Offset) -> io::Result<()> {
        let mut state = self.lock_loaded(location, base)?;
        self.write_tail(&mut state, location, base)
    }

    /// Returns the file handle, for an fsync.
    pub(crate) fn handle(&self, location: &LogLocation, base: Offset) -> io::Result<Arc<dyn File>> {
        self.open(location, base, OpenMode::Create)
    }

    /// Returns the entry with the greatest key at or below `key`.
    pub(crate) fn floor(&self, location: &LogLocation, base: Offset, key: E::Key) -> io::Result<Option<E>> {
        let count = {
            let state = self.lock_loaded(location, base)?;
            let above = state.tail.partition_point(|entry| entry.key() <= key);
            if above > 0 {
                return Ok(Some(state.tail[above - 1]));
            }
            state.in_file.unwrap_or(0)
        };

        if count == 0 {
            return Ok(None);
        }
        let file = self.open(location, base, OpenMode::Read)?;

        // Entries below `low` are at or below the key; entries from `high` on are above it.
        let (mut low, mut high) = (0, count);
        let mut floor = None;
        while high - low > BLOCK_ENTRIES {
            let middle = low + (high - low) / 2;
            match read_entry::<E>(&*file, base, middle)? {
                Some(entry) if entry.key() <= key => {
                    floor = Some(entry);
                    low = middle + 1;
                }
                // A missing entry was truncated after the count was taken.
                _ => high = middle,
            }
        }

        let mut block = [0; BLOCK_ENTRIES * ENTRY_SIZE_MAX];
        let length = read_full(&*file, &mut block[..(high - low) * E::SIZE], (low * E::SIZE) as u64)?;
        let entries = block[..length].chunks_exact(E::SIZE).map(|bytes| E::decode(base, bytes));
        Ok(entries.take_while(|entry| entry.key() <= key).last().or(floor))
    }

    /// Returns all entries.
    pub(crate) fn entries(&self, location: &LogLocation, base: Offset) -> io::Result<Vec<E>> {
        let state = self.lock_loaded(location, base)?;
        let mut bytes = vec![0; state.in_file.unwrap_or(0) * E::SIZE];
        if !bytes.is_empty() {
            // The file is opened anew, because the cached handle would hide that the file was removed.
            let file = location.disk().open(&location.path(E::KIND, base), OpenMode::Read)?;
            read_full(&*file, &mut bytes, 0)?;
        }
        let in_file = bytes.chunks_exact(E::SIZE).map(|bytes| E::decode(base, bytes));
        Ok(in_file.chain(state.tail.iter().copied()).collect())
    }

    /// Atomically and durably replaces all entries.
    pub(crate) fn replace(&self, location: &LogLocation, base: Offset, entries: &[E]) -> io::Result<()> {
        let mut bytes = Vec::with_capacity(entries.len() * E::SIZE);
        for entry in entries {
            entry.encode(base, &mut bytes);
        }

        let mut state = self.state.lock();
        replace_file(location.disk(), &location.path(E::KIND, base), &bytes)?;
        self.file.release();
        let last = entries.last().copied();
        *state = IndexState { exists: true, last, ..IndexState::new(Some(entries.len())) };
        Ok(())
    }

    /// Returns the last entry.
    pub(crate) fn last(&self, location: &LogLocation, base: Offset) -> io::Result<Option<E>> {
        Ok(self.lock_loaded(location, base)?.last)
    }

    /// Returns the size of all entries in bytes.
    pub(crate) fn size_bytes(&self, location: &LogLocation, base: Offset) -> io::Result<usize> {
        let state = self.lock_loaded(location, base)?;
        Ok((state.in_file.unwrap_or(0) + state.tail.len()) * E::SIZE)
    }

    /// Keeps only the entries for which `keep` holds. Those entries must be a prefix of the index.
    pub(crate) fn truncate(
        &self,
        location: &LogLocation,
        base: Offset,
        keep: impl Fn(&E) -> bool,
    ) -> io::Result<()> {
        let mut state = self.lock_loaded(location, base)?;
        let kept = state.tail.partition_point(&keep);
        state.tail.truncate(kept);
        if !state.tail.is_empty() {
            state.last = state.tail.last().copied();
            return Ok(());
        }

        // No entry of the tail remains, so the cut may lie inside the file.
        let mut count = state.in_file.unwrap_or(0);
        if count > 0 {
            let file = self.open(location, base, OpenMode::Create)?;
            let (mut low, mut high) = (0, count);
            while low < high {
                let middle = low + (high - low) / 2;
                match read_entry::<E>(&*file, base, middle)? {
                    Some(entry) if keep(&entry) => low = middle + 1,
                    _ => high = middle,
                }
            }

            count = low;
            file.set_len((count * E::SIZE) as u64)?;
            state.last = match count {
                0 => None,
                _ => read_entry(&*file, base, count - 1)?,
            };
        } else {
            state.last = None;
        }
        state.in_file = Some(count);
        Ok(())
    }

    /// Removes all entries without reading the file. An empty file is not opened.
    pub(crate) fn reset(&self, location: &LogLocation, base: Offset) -> io::Result<()> {
        let mut state = self.state.lock();
        if !location.disk().metadata(&location.path(E::KIND, base)).is_ok_and(|found| found.length == 0) {
            self.open(location, base, OpenMode::Create)?.set_len(0)?;
        }
        *state = IndexState { exists: true, ..IndexState::new(Some(0)) };
        Ok(())
    }

    /// Truncates the unread index file of an empty segment. Kafka preallocates that file, and does not trim it when
    /// Kafka is killed.
    pub(crate) fn truncate_unread(&self, location: &LogLocation, base: Offset) -> io::Result<()> {
        let mut state = self.state.lock();
        if state.is_unread && location.disk().metadata(&location.path(E::KIND, base))?.length > 0 {
            self.open(location, base, OpenMode::Create)?.set_len(0)?;
        }
        state.is_unread = false;
        Ok(())
    }

    /// Sanity-checks the file: its length is a multiple of the entry size, and its last key is above its
    /// first. A missing file passes only with `may_be_missing`, for a segment whose entries were all still in
    /// memory.
    pub(crate) fn is_sane(
        &self,
        location: &LogLocation,
        base: Offset,
        may_be_missing: bool,
    ) -> io::Result<bool> {
        let path = location.path(E::KIND, base);
        let length = match location.disk().metadata(&path) {
            Ok(found) => found.length,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                if may_be_missing {
                    *self.state.lock() = IndexState::new(Some(0));
                }
                return Ok(may_be_missing);
            }
            Err(error) => return Err(error),
        };

        if !length.is_multiple_of(E::SIZE as u64) {
            return Ok(false);
        }
        if length == 0 {
            // Most partitions of a large broker are idle, so avoid opening their indexes.
            *self.state.lock() = IndexState { exists: true, ..IndexState::new(Some(0)) };
            return Ok(true);
        }
        if length == E::SIZE as u64 {
            // A single entry cannot be out of order.
            return Ok(true);
        }

        // Counting leaves out the zeros that pad a preallocated file, so a longer file may still hold one entry or
        // none.
        let mut state = self.state.lock();
        self.count(&mut state, location, base, Some(length))?;
        let (Some(last), Some(count)) = (state.last, state.in_file) else { return Ok(true) };
        if count == 1 {
            return Ok(true);
        }
        let file = self.open(location, base, OpenMode::Read)?;
        let first: Option<E> = read_entry(&*file, base, 0)?;
        Ok(first.is_some_and(|first| first.key() < last.key()))
    }

    pub(crate) fn release_idle(&self) {
        self.file.release_idle();
    }

    pub(crate) fn pin(&self) {
        self.file.pin();
    }

    pub(crate) fn release(&self) {
        self.file.release();
    }

    /// Locks the state, loading the entry count and the last entry if necessary.
    fn lock_loaded(&self, location: &LogLocation, base: Offset) -> io::Result<MutexGuard<'_, IndexState<E>>> {
        let mut state = self.state.lock();
        self.count(&mut state, location, base, None)?;
        Ok(state)
    }

    /// Counts the file's entries, unless they are already counted. `length` is the file's length, if the caller knows
    /// it.
    fn count(
        &self,
        state: &mut IndexState<E>,
        location: &LogLocation,
        base: Offset,
        length: Option<u64>,
    ) -> io::Result<()> {
        if state.in_file.is_none() {
            let file = self.open(location, base, OpenMode::Read)?;
            let length = length.map_or_else(|| file.len(), Ok)?;
            let (count, last, padded) = entries_of(&*file, base, length)?;
            state.last = last;
            state.in_file = Some(count);
            state.padded = padded;
        }
        Ok(())
    }

    fn open(&self, location: &LogLocation, base: Offset, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        // The handle is cached and later used for writes too.
        let mode = if mode == OpenMode::Read { OpenMode::Write } else { mode };
        self.file.get(location, E::KIND, base, mode)
    }

    fn write_tail(&self, state: &mut IndexState<E>, location: &LogLocation, base: Offset) -> io::Result<()> {
        if state.exists && !state.padded && state.tail.is_empty() {
            return Ok(());
        }

        let in_file = state.in_file.unwrap_or(0);
        let file = self.open(location, base, OpenMode::Create)?;
        state.is_new |= !state.exists;
        state.exists = true;

        let has_stale_bytes = state.padded || state.is_unread;
        state.padded = false;
        state.is_unread = false;
        if has_stale_bytes {
            file.set_len((in_file * E::SIZE) as u64)?;
        }

        if !state.tail.is_empty() {
            let mut bytes = Vec::with_capacity(state.tail.len() * E::SIZE);
            for entry in &state.tail {
                entry.encode(base, &mut bytes);
            }
            file.write_at(&mut [IoSlice::new(&bytes)], (in_file * E::SIZE) as u64)?;
            state.in_file = Some(in_file + state.tail.len());
            state.tail = Vec::new();
        }
        Ok(())
    }
}

/// Returns a file's entry count, its last entry, and whether padding follows. Kafka preallocates the active segment's
/// index and trims it on close, so a crash of Kafka leaves trailing zeros. Only the first real entry can be all zeros,
/// and ignoring that entry is harmless.
fn entries_of<E: Entry>(file: &dyn File, base: Offset, length: u64) -> io::Result<(usize, Option<E>, bool)> {
    let slots = usize::try_from(length).unwrap_or(usize::MAX) / E::SIZE;
    let entry = |at: usize| -> io::Result<Option<E>> {
        let mut bytes = [0; ENTRY_SIZE_MAX];
        let filled = read_full(file, &mut bytes[..E::SIZE], (at * E::SIZE) as u64)?;
        let is_padding = filled < E::SIZE || bytes.iter().all(|byte| *byte == 0);
        Ok((!is_padding).then(|| E::decode(base, &bytes[..E::SIZE])))
    };

    let Some(at_end) = slots.checked_sub(1) else { return Ok((0, None, false)) };
    if let Some(last) = entry(at_end)? {
        return Ok((slots, Some(last), false));
    }

    // The last slot is padding, so search for the first slot of the padding.
    let (mut low, mut high) = (0, at_end);
    let mut last = None;
    while low < high {
        let middle = low + (high - low) / 2;
        match entry(middle)? {
            None => high = middle,
            found => {
                low = middle + 1;
                last = found;
            }
        }
    }
    Ok((low, last, true))
}

fn read_entry<E: Entry>(file: &dyn File, base: Offset, at: usize) -> io::Result<Option<E>> {
    let mut bytes = [0; 16];
    let bytes = &mut bytes[..E::SIZE];
    let filled = read_full(file, bytes, (at * E::SIZE) as u64)?;
    Ok((filled == E::SIZE).then(|| E::decode(base, bytes)))
}

#[cfg(test)]
mod tests;

//! `.ottla_inventory`: what each replicated log of a broker holds, so that the next start can prove that no
//! file was removed or shortened.
//!
//! ```text
//! header  "1\n<broker epoch>\n<identity of the directory's lock>\n"; 288 bytes, padded with zeros
//! entry   log end, closed bytes, high watermark (big-endian i64), "topic-partition"; 288 bytes;
//!         unused if the name is empty
//! ```
//! An entry is updated in place before an append is acknowledged, through a memory mapping where one is available. A
//! crash can then leave some of an entry's numbers old, which is harmless, because each number is a lower bound on its
//! own.
//!
//! The file is fsynced only at a clean shutdown. So the inventory proves something only when the logs themselves are
//! trusted: after a clean shutdown, or when only the process died. The broker epoch in the header shows whether a
//! program that does not maintain this file has run since.

use std::collections::BTreeMap;
use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::ids::{BrokerEpoch, Offset};
use base::sync::Mutex;

use crate::disk::{Disk, File, Mapping, OpenMode, read_file};
use crate::error::{Error, IoContext};
use crate::file_names::{TopicPartition, with_suffix};

pub(crate) const FILE_NAME: &str = ".ottla_inventory";
/// The file that lists the replicas that must re-fetch, and from which offset, in the format of [`crate::checkpoint`].
pub const INCOMPLETE_FILE_NAME: &str = ".ottla_incomplete";
const VERSION: &str = "1";
/// The size of the header and of each entry. This is a multiple of 32, so that an entry's numbers never span two
/// pages.
const ENTRY_BYTES: usize = 288;
/// The size of the three numbers at the start of an entry.
const NUMBERS_BYTES: usize = 24;
/// The number of entries that are memory-mapped. Later entries are updated by a write.
const MAPPED_ENTRIES: usize = 1 << 16;

/// A lower bound of what a log holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Extent {
    /// The log end offset.
    pub log_end: Offset,
    /// The total size of the log's closed segments.
    pub closed_bytes: u64,
    /// The log's high watermark.
    pub high_watermark: Offset,
}

/// The inventory that the previous process left.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Recorded {
    /// The last broker epoch of the previous process.
    pub epoch: BrokerEpoch,
    /// The [`Disk::identity`] of the lock file that the previous process held; empty if unknown.
    pub lock: String,
    /// Whether the file was put back from a backup, so that it may be as stale as the logs.
    pub is_restored: bool,
    /// What each log held.
    pub logs: BTreeMap<TopicPartition, Extent>,
}

/// The inventory of a running broker.
pub struct Inventory {
    writer: Arc<Writer>,
    lock: String,
    entries: Mutex<BTreeMap<TopicPartition, Arc<Entry>>>,
}

/// One log's slot in the inventory. The slot is reused only after the last handle is dropped.
pub struct Entry {
    writer: Arc<Writer>,
    index: usize,
}

struct Writer {
    file: Arc<dyn File>,
    mapping: Option<Box<dyn Mapping>>,
    path: PathBuf,
    slots: Mutex<Slots>,
}

struct Slots {
    /// The number of slots in the file, including the header.
    count: usize,
    free: Vec<usize>,
}

impl Extent {
    /// The lower bound that every log satisfies.
    pub const EMPTY: Self = Self::new(Offset::ZERO, 0, Offset::ZERO);

    /// A log with these ends and at least this size.
    pub const fn new(log_end: Offset, closed_bytes: u64, high_watermark: Offset) -> Self {
        Self { log_end, closed_bytes, high_watermark }
    }

    fn encode(self) -> [[u8; 8]; 3] {
        [self.log_end.0.to_be_bytes(), self.closed_bytes.to_be_bytes(), self.high_watermark.0.to_be_bytes()]
    }
}

impl Recorded {
    /// Reads the inventory in `dir`. Returns `None` if it is missing or malformed.
    ///
    /// # Errors
    /// An I/O operation failed.
    pub fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<Self>, Error> {
        let path = dir.join(FILE_NAME);
        let Some(bytes) = read_file(disk, &path).context("read", &path)? else { return Ok(None) };
        let is_restored = disk.is_restored(&path).context("stat", &path)?;
        Ok(Self::decode(&bytes).map(|recorded| Self { is_restored, ..recorded }))
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let ([header, entries @ ..], []) = bytes.as_chunks::<ENTRY_BYTES>() else { return None };
        let [VERSION, epoch, lock] = text(header)?.lines().collect::<Vec<_>>()[..] else { return None };

        let mut logs = BTreeMap::new();
        for entry in entries.iter().filter(|entry| entry[NUMBERS_BYTES] != 0) {
            let number = |index: usize| i64::from_be_bytes(entry.as_chunks().0[index]);
            let (name, _) = TopicPartition::parse_dir(text(&entry[NUMBERS_BYTES..])?)?;
            logs.insert(name, Extent::new(Offset(number(0)), number(1) as u64, Offset(number(2))));
        }
        Some(Self {
            epoch: BrokerEpoch(epoch.parse().ok()?),
            lock: lock.to_owned(),
            is_restored: false,
            logs,
        })
    }
}

impl Inventory {
    /// Replaces the inventory in `dir`.
    ///
    /// # Errors
    /// An I/O operation failed.
    pub fn create(disk: &dyn Disk, dir: &Path, content: Recorded) -> Result<Self, Error> {
        let Recorded { epoch, lock, logs, .. } = content;
        let path = dir.join(FILE_NAME);
        let temporary = with_suffix(&path, ".tmp");
        let file = disk.open(&temporary, OpenMode::Truncate).context("create", &temporary)?;

        let slots = Mutex::new(Slots { count: 1 + logs.len(), free: Vec::new() });
        let mapping = file.map(MAPPED_ENTRIES * ENTRY_BYTES);
        let writer = Arc::new(Writer { file, mapping, path, slots });

        let mut bytes = encode_header(epoch, &lock);
        bytes.extend(logs.iter().flat_map(|(name, extent)| encode_entry(name, *extent)));
        writer.write(0, &bytes)?;
        disk.rename(&temporary, &writer.path).context("rename", &temporary)?;
        // The header is written again, because a file whose last change is not a write looks restored from a backup
        // (see `Disk::is_restored`).
        writer.write(0, &bytes[..ENTRY_BYTES])?;

        let entries = (1..).map(|index| Arc::new(Entry { writer: writer.clone(), index }));
        let entries = Mutex::new(logs.into_keys().zip(entries).collect());
        Ok(Self { writer, lock, entries })
    }

    /// Records the epoch of this process.
    ///
    /// # Errors
    /// An I/O operation failed.
    pub fn set_epoch(&self, epoch: BrokerEpoch) -> Result<(), Error> {
        self.writer.write(0, &encode_header(epoch, &self.lock))
    }

    /// Returns a log's entry, and first adds an empty entry if the log has none.
    ///
    /// # Errors
    /// An I/O operation failed.
    pub fn entry(&self, name: &TopicPartition) -> Result<Arc<Entry>, Error> {
        let mut entries = self.entries.lock();
        if let Some(entry) = entries.get(name) {
            return Ok(entry.clone());
        }

        let index = {
            let mut slots = self.writer.slots.lock();
            let index = slots.free.pop().unwrap_or(slots.count);
            slots.count = slots.count.max(index + 1);
            index
        };

        let entry = Arc::new(Entry { writer: self.writer.clone(), index });
        self.writer.write(index, &encode_entry(name, Extent::EMPTY))?;
        entries.insert(name.clone(), entry.clone());
        Ok(entry)
    }

    /// Removes the entry of a log that is about to be deleted.
    ///
    /// # Errors
    /// An I/O operation failed.
    pub fn remove(&self, name: &TopicPartition) -> Result<(), Error> {
        self.entries
            .lock()
            .remove(name)
            .map_or(Ok(()), |entry| self.writer.write(entry.index, &[0; ENTRY_BYTES]))
    }

    /// Makes the inventory durable, before a clean shutdown is marked.
    ///
    /// # Errors
    /// An I/O operation failed.
    pub fn sync(&self) -> Result<(), Error> {
        self.writer.file.sync_data().context("sync", &self.writer.path)
    }
}

impl Entry {
    /// Records what the log holds.
    ///
    /// # Errors
    /// An I/O operation failed.
    pub fn record(&self, extent: Extent) -> Result<(), Error> {
        let words = extent.encode();
        let Some(mapping) = self.writer.mapping.as_ref().filter(|_| self.index < MAPPED_ENTRIES) else {
            return self.writer.write(self.index, words.as_flattened());
        };
        mapping.store_all(self.index * ENTRY_BYTES, &words);
        Ok(())
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.writer.slots.lock().free.push(self.index);
    }
}

impl Writer {
    fn write(&self, index: usize, bytes: &[u8]) -> Result<(), Error> {
        self.file
            .write_at(&mut [IoSlice::new(bytes)], (index * ENTRY_BYTES) as u64)
            .context("write", &self.path)
    }
}

fn encode_header(epoch: BrokerEpoch, lock: &str) -> Vec<u8> {
    padded(format!("{VERSION}\n{epoch}\n{lock}\n").into_bytes())
}

fn encode_entry(name: &TopicPartition, extent: Extent) -> Vec<u8> {
    padded([extent.encode().as_flattened(), name.dir_name().as_bytes()].concat())
}

fn padded(mut bytes: Vec<u8>) -> Vec<u8> {
    assert!(bytes.len() <= ENTRY_BYTES, "a directory name has at most 260 bytes");
    bytes.resize(ENTRY_BYTES, 0);
    bytes
}

/// Returns the text before the zero padding.
fn text(padded: &[u8]) -> Option<&str> {
    std::str::from_utf8(padded.split(|byte| *byte == 0).next()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::memory::MemoryDisk;
    use crate::disk::os::OsDisk;

    #[test]
    fn updates_are_in_the_file_at_once_with_and_without_a_mapping() {
        let dir = tempfile::tempdir().unwrap();
        for disk in [OsDisk::shared(), MemoryDisk::new().shared()] {
            disk.create_dir_all(dir.path()).unwrap();
            let inventory = Inventory::create(&*disk, dir.path(), Recorded::default()).unwrap();
            let mut expected = BTreeMap::new();
            // The file grows over several pages after it was mapped.
            for index in 0..50 {
                let name = TopicPartition::new("t", index);
                let extent = Extent::new(Offset(1000 + i64::from(index)), 1 << 40, Offset(index.into()));
                inventory.entry(&name).unwrap().record(extent).unwrap();
                expected.insert(name, extent);
            }
            let recorded = Recorded::read(&*disk, dir.path()).unwrap().unwrap();
            assert_eq!(recorded.logs, expected);
            assert!(!recorded.is_restored);
        }
    }
}

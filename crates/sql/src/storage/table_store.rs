//! One shard of a table on disk: a log-structured merge tree whose write-ahead log is the table's topic.
//!
//! ```text
//! records ──► memtable ──► flush ──► runs, oldest first ──► merge
//!                            └──► manifest: the runs, and the offsets that they cover
//! ```
//! Invariant: the runs in the manifest hold exactly the records below its offsets. A crash loses only what the topic still has.

pub(crate) mod row;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::ops::{Bound, Range};
use std::path::PathBuf;
use std::sync::Arc;

use base::sync::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tempfile::{NamedTempFile, TempPath};

use crate::storage::sorted_runs::{Block, Cursor, Merge, Run, RunWriter, corrupt, put_entry};

/// The format of a shard's files. A directory of another format is rebuilt from the topic.
const FORMAT: u32 = 1;
const MANIFEST: &str = "manifest.json";
const BLOCK_SIZE: usize = 4 << 10;
/// How many runs of one level are merged at once.
const FAN_IN: usize = 4;
/// What an entry of the memtable costs besides its key and value.
const ENTRY_OVERHEAD: usize = 96;

/// How far a shard has read its topic.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Checkpoint {
    pub(crate) topic_id: String,
    /// The next offset of each partition.
    pub(crate) offsets: Vec<i64>,
    /// When the shard was last known to have seen every tombstone, in milliseconds since the epoch.
    pub(crate) current_at: i64,
    /// The highest timestamp below the offsets. Manifests of earlier releases lack it.
    #[serde(default)]
    pub(crate) stream_time: i64,
}

#[derive(Default, Serialize, Deserialize)]
struct Manifest {
    format: u32,
    checkpoint: Checkpoint,
    /// The file number of each run, and how often its entries were merged.
    runs: Vec<(u64, u8)>,
    #[serde(skip)]
    is_removed: bool,
}

/// Most keys fit into the nodes of the memtable, which spares a cache miss for each comparison.
type Key = smallvec::SmallVec<u8, 32>;

/// A key, and the versions of its row.
pub(crate) type Entry = (Key, Box<[u8]>);

#[derive(Default)]
struct Contents {
    memtable: BTreeMap<Key, Box<[u8]>>,
    runs: Vec<Arc<Run>>,
    topic: Arc<row::Topic>,
}

/// Some rows in key order, as a block of [`row`]s.
pub(crate) struct Page {
    pub(crate) rows: Bytes,
    /// Where the next page starts.
    pub(crate) next: Option<Vec<u8>>,
}

/// The store of one shard. It has one writer, one merging thread, and any number of readers.
pub(crate) struct TableStore {
    directory: PathBuf,
    /// Locked before `contents`.
    manifest: Mutex<Manifest>,
    contents: RwLock<Contents>,
}

impl TableStore {
    /// Opens a store, and creates no file before the first flush. A directory that cannot be read is deleted.
    pub(crate) fn open(directory: PathBuf) -> Self {
        let store = Self { directory, manifest: Mutex::default(), contents: RwLock::default() };
        if let Err(error) = store.load() {
            tracing::warn!(directory = %store.directory.display(), %error, "rebuilding a table's shard from its topic");
            crate::storage::state_dir::remove_own(&store.directory);
        }
        store
    }

    fn load(&self) -> io::Result<()> {
        if !self.directory.exists() {
            return Ok(());
        }
        let manifest: Manifest = serde_json::from_slice(&fs::read(self.directory.join(MANIFEST))?)?;
        if manifest.format != FORMAT {
            return Err(corrupt("another format"));
        }

        let paths: Vec<PathBuf> = manifest.runs.iter().map(|(number, _)| self.path(*number)).collect();
        let runs =
            paths.iter().map(|path| Run::open(File::open(path)?).map(Arc::new)).collect::<io::Result<_>>()?;

        // Files that the manifest does not list are left from an interrupted flush or merge.
        for entry in fs::read_dir(&self.directory)? {
            let path = entry?.path();
            if !paths.contains(&path) && !path.ends_with(MANIFEST) {
                fs::remove_file(path)?;
            }
        }

        (*self.manifest(), self.write().runs) = (manifest, runs);
        Ok(())
    }

    fn manifest(&self) -> MutexGuard<'_, Manifest> {
        self.manifest.lock()
    }

    fn read(&self) -> RwLockReadGuard<'_, Contents> {
        self.contents.read()
    }

    fn write(&self) -> RwLockWriteGuard<'_, Contents> {
        self.contents.write()
    }

    fn path(&self, number: u64) -> PathBuf {
        self.directory.join(format!("{number}.run"))
    }

    pub(crate) fn checkpoint(&self) -> Checkpoint {
        self.manifest().checkpoint.clone()
    }

    /// Returns the bytes in the store's files.
    pub(crate) fn size(&self) -> u64 {
        self.read().runs.iter().map(|run| run.size()).sum()
    }

    /// Deletes the store's files. Readers can finish, and nothing is written any more.
    pub(crate) fn remove(&self) {
        let mut manifest = self.manifest();
        if !std::mem::replace(&mut manifest.is_removed, true) {
            crate::storage::state_dir::remove_own(&self.directory);
        }
    }

    pub(crate) fn expire_below(&self, log_starts: &[i64]) {
        Arc::make_mut(&mut self.write().topic).log_starts = log_starts.into();
    }

    /// Hides the windows up to this time, and lets merges delete them.
    pub(crate) fn expire_windows(&self, until: i64) {
        Arc::make_mut(&mut self.write().topic).expired_until = Some(until);
    }

    pub(crate) fn set_partitioning(&self, partitions: usize, window_bytes: usize) {
        let mut contents = self.write();
        let topic = Arc::make_mut(&mut contents.topic);
        topic.partitions = partitions;
        topic.window_bytes = window_bytes;
    }

    /// Adds entries to the memtable. Returns by how many bytes it grew.
    pub(crate) fn apply(&self, entries: impl Iterator<Item = Entry>) -> isize {
        let (mut contents, mut growth) = (self.write(), 0);
        for (key, versions) in entries {
            let key_size = key.len() + ENTRY_OVERHEAD;
            let known = contents.memtable.entry(key).or_default();
            let before = if known.is_empty() { 0 } else { key_size + known.len() };
            *known = row::combine(known, versions.into_vec()).into();
            growth += (key_size + known.len()) as isize - before as isize;
        }
        growth
    }

    /// Writes the memtable, which must hold all records from the previous checkpoint to this one.
    pub(crate) fn flush(&self, checkpoint: Checkpoint) -> io::Result<()> {
        let mut manifest = self.manifest();
        if manifest.is_removed {
            return Ok(());
        }

        fs::create_dir_all(&self.directory)?;
        if !self.read().memtable.is_empty() {
            let (run, file) = self.write_run(|writer| {
                self.read().memtable.iter().try_for_each(|(key, versions)| writer.push(key, versions))
            })?;
            let number = self.name_run(&manifest, file)?;
            manifest.runs.push((number, 0));
            let mut contents = self.write();
            contents.runs.push(run);
            let flushed = std::mem::take(&mut contents.memtable);
            // The lock is released first, so that readers need not wait while the memtable is freed.
            drop((contents, flushed));
        }

        manifest.format = FORMAT;
        manifest.checkpoint = checkpoint;
        self.store(&manifest)
    }

    fn write_run(
        &self,
        fill: impl FnOnce(&mut RunWriter) -> io::Result<()>,
    ) -> io::Result<(Arc<Run>, TempPath)> {
        let (file, path) = NamedTempFile::new_in(&self.directory)?.into_parts();
        let mut writer = RunWriter::new(file, BLOCK_SIZE);
        fill(&mut writer)?;
        let run = writer.finish()?;
        run.sync()?;
        Ok((Arc::new(run), path))
    }

    fn name_run(&self, manifest: &Manifest, file: TempPath) -> io::Result<u64> {
        let number = manifest.runs.iter().map(|(number, _)| number + 1).max().unwrap_or(0);
        file.persist(self.path(number))?;
        Ok(number)
    }

    /// Replaces the manifest file. The directory is not synced: if a power loss leaves a manifest whose runs are
    /// missing, the shard is rebuilt.
    fn store(&self, manifest: &Manifest) -> io::Result<()> {
        let mut file = NamedTempFile::new_in(&self.directory)?;
        file.write_all(&serde_json::to_vec(manifest)?)?;
        file.as_file().sync_data()?;
        Ok(file.persist(self.directory.join(MANIFEST)).map(drop)?)
    }

    /// Merges runs until there are few. Reads and flushes continue meanwhile.
    pub(crate) fn compact(&self) -> io::Result<()> {
        while let Some((range, level, inputs)) = self.next_merge() {
            let topic = self.read().topic.clone();
            let merged = self.write_run(|writer| {
                let cursors = inputs.iter().map(|run| run.seek(&[])).collect::<io::Result<_>>()?;
                for_each_key(Merge::new(cursors), |key, versions| {
                    // A tombstone is needed only while an older run may have its key.
                    if range.start > 0 || row::current(versions, &topic).is_some() {
                        writer.push(key, versions)?;
                    }
                    Ok(true)
                })
            });

            let mut manifest = self.manifest();
            if manifest.is_removed {
                break;
            }
            let (run, file) = merged?;
            let number = self.name_run(&manifest, file)?;
            let replaced: Vec<_> = manifest.runs.splice(range.clone(), [(number, level)]).collect();
            self.write().runs.splice(range, [run]);
            self.store(&manifest)?;
            replaced.into_iter().try_for_each(|(number, _)| fs::remove_file(self.path(number)))?;
        }
        Ok(())
    }

    /// Chooses the runs to merge next, and the level of the result. Takes all runs once the newer ones outweigh the
    /// oldest, which bounds the space of old versions, and otherwise [`FAN_IN`] adjacent runs of one level.
    fn next_merge(&self) -> Option<(Range<usize>, u8, Vec<Arc<Run>>)> {
        let (manifest, contents) = (self.manifest(), self.read());
        let (oldest, newer) =
            contents.runs.split_first().filter(|_| !manifest.is_removed && manifest.runs.len() >= FAN_IN)?;
        let (range, level) = if newer.iter().map(|run| run.size()).sum::<u64>() >= oldest.size() {
            (0..contents.runs.len(), u8::MAX)
        } else {
            let start = manifest
                .runs
                .windows(FAN_IN)
                .position(|runs| runs.iter().all(|(_, level)| *level == runs[0].1))?;
            (start..start + FAN_IN, manifest.runs[start].1.saturating_add(1))
        };
        Some((range.clone(), level, contents.runs[range].to_vec()))
    }

    /// Returns the current rows of `[from, to)` that about `budget` bytes of entries contain. The page's `next` is the
    /// key to continue from, or `None` at the end of the range.
    pub(crate) fn page(&self, from: &[u8], to: Option<&[u8]>, budget: usize) -> io::Result<Page> {
        let (mut newest, mut next) = (Vec::new(), None);

        // The memtable's part is copied, so that the files are read without the lock.
        let (runs, topic) = {
            let contents = self.read();
            let range = contents.memtable.range::<[u8], _>((Bound::Included(from), Bound::Unbounded));
            for (key, versions) in range.take_while(|(key, _)| to.is_none_or(|to| &key[..] < to)) {
                if newest.len() > budget {
                    next = Some(key.to_vec());
                    break;
                }
                put_entry(&mut newest, key, versions);
            }
            (contents.runs.clone(), contents.topic.clone())
        };

        let mut cursors = runs.iter().map(|run| run.seek(from)).collect::<io::Result<Vec<_>>>()?;
        cursors.push(Box::new(Block::new(newest.into())?));

        // The closure returns whether to continue. It stops where the copy of the memtable ends, because newer
        // versions of later keys would be missed.
        let (mut rows, mut spent) = (Vec::new(), 0);
        for_each_key(Merge::new(cursors), |key, versions| {
            if next.as_deref().or(to).is_some_and(|end| key >= end) {
                return Ok(false);
            }
            if spent > budget {
                next = Some(key.to_vec());
                return Ok(false);
            }
            spent += key.len() + versions.len();
            if let Some(row) = row::current(versions, &topic) {
                put_entry(&mut rows, key, row);
            }
            Ok(true)
        })?;
        Ok(Page { rows: rows.into(), next })
    }
}

/// Visits each key with the versions of all inputs combined, until `visit` returns false.
fn for_each_key(
    mut entries: impl Cursor,
    mut visit: impl FnMut(&[u8], &[u8]) -> io::Result<bool>,
) -> io::Result<()> {
    let (mut key, mut versions) = (Vec::new(), Vec::new());
    while let Some((next_key, next_versions)) = entries.entry() {
        next_key.clone_into(&mut key);
        next_versions.clone_into(&mut versions);
        entries.advance()?;
        while let Some((_, newer)) = entries.entry().filter(|(other, _)| *other == key) {
            versions = row::combine(&versions, newer.to_vec());
            entries.advance()?;
        }
        if !visit(&key, &versions)? {
            break;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;

//! Writes a journal's batches to their segments, and removes it.
//!
//! Another program that opens the logs goes on without the records that only the journal has, and may use their offsets
//! again. Those records are therefore quarantined, and no segment is changed. So are those whose segment is gone or too short.
//!
//! Invariant: a crash during a replay leaves a directory in which it can start again
//! (`a_replay_survives_a_crash_at_every_step`).

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::time::WallTime;
use wire::batch::{BATCH_HEADER_SIZE, Batch};

use super::format::{Entry, Frame, Target};
use super::{FILE_NAMES, WITNESS_DIR, WITNESS_FILE};
use crate::disk::{Disk, File, OpenMode, read_full, remove_dir_with_files};
use crate::error::{Error, IoContext};
use crate::file_names::FileKind;
use crate::future_replica::first_offset;
use crate::{partition_metadata, quarantine};

const LOGGED_PARTITIONS_MAX: usize = 20;

/// An open file, with what its errors name.
struct NamedFile {
    file: Arc<dyn File>,
    path: PathBuf,
    length: u64,
    modified: WallTime,
}

/// The valid entries of one segment, oldest first.
struct SegmentWrites<'a> {
    target: Target,
    writes: Vec<Write<'a>>,
}

/// Where the batches of one entry are, and where they belong.
struct Write<'a> {
    journal: &'a NamedFile,
    journal_position: u64,
    position: u64,
    length: usize,
}

/// Returns whether the log directory `dir` has a journal.
///
/// # Errors
/// An I/O operation failed.
pub fn exists(disk: &dyn Disk, dir: &Path) -> Result<bool, Error> {
    Ok(is_there(disk, &dir.join(FILE_NAMES[0]))? || is_there(disk, &dir.join(FILE_NAMES[1]))?)
}

/// Fails if `dir` had a journal, and has lost a file of it. A copy with a shell's `*` leaves both out.
pub(crate) fn check_complete(disk: &dyn Disk, dir: &Path) -> Result<(), Error> {
    if !is_there(disk, &dir.join(WITNESS_DIR).join(WITNESS_FILE))? {
        return Ok(());
    }
    for path in FILE_NAMES.map(|name| dir.join(name)) {
        if !is_there(disk, &path)? {
            let reason = format!(
                "it is missing, and may have the only copy of acknowledged records. If the directory was copied, copy its \
                 hidden files too. To go on without those records, remove the folder {WITNESS_DIR}"
            );
            return Err(Error::Refused { path, reason });
        }
    }
    Ok(())
}

/// Replays and removes the journal of `dir`, if it has one. The caller holds the lock, and has no log open.
/// Returns the quarantine folders of the records that could not be replayed.
///
/// # Errors
/// An I/O operation failed, or a later release has written the journal.
pub fn recover(disk: &dyn Disk, dir: &Path) -> Result<Vec<PathBuf>, Error> {
    let files = open_oldest_first(disk, dir)?;
    if files.is_empty() {
        return Ok(Vec::new());
    }
    let mut segments = BTreeMap::new();
    for file in &files {
        read_entries(file, &mut segments)?;
    }
    let witness_dir = dir.join(WITNESS_DIR);
    let has_witness = is_there(disk, &witness_dir.join(WITNESS_FILE))?;
    let mut quarantined = Vec::new();
    let mut replayed_bytes: BTreeMap<String, usize> = BTreeMap::new();
    for SegmentWrites { target, writes } in segments.values() {
        if !has_log(disk, dir, target)? {
            continue;
        }
        let segment = NamedFile::open(disk, target.segment_path(dir))?;
        let unapplied = match &segment {
            Some(segment) if has_witness => replay(segment, writes)?,
            _ => writes,
        };
        for write in &writes[..writes.len() - unapplied.len()] {
            *replayed_bytes.entry(target.partition.dir_name()).or_default() += write.length;
        }
        quarantined.extend(quarantine_missing(disk, dir, target, segment.as_ref(), unapplied)?);
        if let Some(segment) = &segment {
            segment.sync()?;
        }
    }
    if !replayed_bytes.is_empty() {
        let bytes: usize = replayed_bytes.values().sum();
        let examples =
            Vec::from_iter(replayed_bytes.keys().take(LOGGED_PARTITIONS_MAX).map(String::as_str)).join(", ");
        tracing::info!(dir = %dir.display(), bytes, partitions = replayed_bytes.len(), examples, "replayed the journal");
    }
    if has_witness {
        remove_dir_with_files(disk, &witness_dir)?;
        disk.sync_dir(dir).context("sync", dir)?;
    }
    // The newer file may void entries of the older one.
    for file in &files {
        disk.remove_file(&file.path).context("remove", &file.path)?;
        disk.sync_dir(dir).context("sync", dir)?;
    }
    Ok(quarantined)
}

fn open_oldest_first(disk: &dyn Disk, dir: &Path) -> Result<Vec<NamedFile>, Error> {
    let mut files = Vec::new();
    for name in FILE_NAMES {
        if let Some(file) = NamedFile::open(disk, dir.join(name))? {
            files.push((file.frame(0)?.map(|frame| frame.generation), file));
        }
    }
    files.sort_by_key(|(generation, _)| *generation);
    Ok(files.into_iter().map(|(_, file)| file).collect())
}

/// Applies the entries of one file to `segments`, which is by segment id.
fn read_entries<'a>(
    journal: &'a NamedFile,
    segments: &mut BTreeMap<u64, SegmentWrites<'a>>,
) -> Result<(), Error> {
    let mut next = journal.frame(0)?;
    while let Some(frame) = next {
        let frame_end = frame.position + frame.size() as u64;
        let mut rest = frame.entries();
        while !rest.is_empty() {
            match Entry::decode(&mut rest) {
                Some(Entry::Batches { segment_id, target, position, length }) => {
                    let journal_position = frame_end - (rest.len() + length) as u64;
                    let segment =
                        segments.entry(segment_id).or_insert(SegmentWrites { target, writes: Vec::new() });
                    segment.writes.push(Write { journal, journal_position, position, length });
                }
                Some(Entry::Withdrawal { segment_id }) => _ = segments.remove(&segment_id),
                None => {
                    let reason =
                        "it has an unknown entry; start and stop the release that wrote it".to_owned();
                    return Err(Error::Refused { path: journal.path.clone(), reason });
                }
            }
        }
        next = journal.frame(frame_end)?.filter(|next| next.generation == frame.generation);
    }
    Ok(())
}

/// Returns whether the partition is there, and does not belong to another topic of that name.
fn has_log(disk: &dyn Disk, dir: &Path, target: &Target) -> Result<bool, Error> {
    let log = dir.join(target.partition.dir_name());
    match partition_metadata::read(disk, &log.join(partition_metadata::FILE_NAME)) {
        Ok(Some(topic_id)) => Ok(topic_id == target.topic_id),
        Ok(None) | Err(Error::Corrupt { .. }) => is_there(disk, &log),
        Err(error) => Err(error),
    }
}

/// Returns the writes from the first one on that would leave a gap, or whose place has another batch.
///
/// It also writes what the file seems to have, because after a failed fsync only the page cache has that.
fn replay<'a>(segment: &NamedFile, writes: &'a [Write<'a>]) -> Result<&'a [Write<'a>], Error> {
    let mut end = segment.length;
    for (index, write) in writes.iter().enumerate() {
        let batches = write.batches()?;
        if write.position > end || has_other_batch(segment, write.position, &batches)? {
            return Ok(&writes[index..]);
        }
        segment.write(&batches, write.position)?;
        end = end.max(write.position + write.length as u64);
    }
    Ok(&[])
}

/// Returns whether an intact batch at `position` has other records or another leader epoch than the first of `batches`.
fn has_other_batch(segment: &NamedFile, position: u64, batches: &[u8]) -> Result<bool, Error> {
    let identity = |batch: &Batch<'_>| (batch.partition_leader_epoch(), batch.crc());
    let header = segment.read(position, BATCH_HEADER_SIZE)?;
    let Ok(found) = Batch::parse_header(&header) else { return Ok(false) };
    if Batch::parse_header(batches).is_ok_and(|own| identity(&own) == identity(&found)) {
        return Ok(false);
    }
    let bytes = segment.read(position, found.size())?;
    Ok(Batch::parse(&bytes).is_ok_and(|batch| batch.is_crc_valid()))
}

/// Quarantines the batches that the segment does not have. Returns their folder, if there are any.
fn quarantine_missing(
    disk: &dyn Disk,
    dir: &Path,
    target: &Target,
    segment: Option<&NamedFile>,
    mut writes: &[Write<'_>],
) -> Result<Option<PathBuf>, Error> {
    while let Some(segment) = segment
        && let [first, rest @ ..] = writes
        && segment.read(first.position, first.length)? == first.batches()?
    {
        writes = rest;
    }
    let Some(first) = writes.first() else { return Ok(None) };
    let offset = first_offset(&first.batches()?).unwrap_or(target.base);
    let log = dir.join(target.partition.dir_name());
    let folder = quarantine::create_folder(disk, &log, &target.partition, offset, first.journal.modified)?;
    let path = FileKind::Log.path(&folder, offset);
    let file = disk.open(&path, OpenMode::Truncate).context("create", &path)?;
    let mut position = 0;
    for write in writes {
        file.write_at(&mut [IoSlice::new(&write.batches()?)], position).context("write", &path)?;
        position += write.length as u64;
    }
    file.sync_data().context("sync", &path)?;
    tracing::error!(
        partition = %target.partition, %offset, quarantine = %folder.display(),
        "the log was shortened, or opened by another program, since its journal was written; the records that it lacks are quarantined"
    );
    disk.sync_dir(&folder).context("sync", &folder)?;
    Ok(Some(folder))
}

fn is_there(disk: &dyn Disk, path: &Path) -> Result<bool, Error> {
    match disk.metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        result => result.map(|_| true).context("stat", path),
    }
}

impl Write<'_> {
    fn batches(&self) -> Result<Vec<u8>, Error> {
        self.journal.read(self.journal_position, self.length)
    }
}

impl NamedFile {
    /// Returns `None` if the file is missing.
    fn open(disk: &dyn Disk, path: PathBuf) -> Result<Option<Self>, Error> {
        let metadata = match disk.metadata(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            result => result.context("stat", &path)?,
        };
        let file = disk.open(&path, OpenMode::Write).context("open", &path)?;
        Ok(Some(Self { file, path, length: metadata.length, modified: metadata.modified }))
    }

    fn frame(&self, position: u64) -> Result<Option<Frame>, Error> {
        Frame::read(&*self.file, position, self.length).context("read", &self.path)
    }

    /// Returns fewer bytes where the file ended when it was opened.
    fn read(&self, position: u64, length: usize) -> Result<Vec<u8>, Error> {
        let mut bytes = vec![0; self.length.saturating_sub(position).min(length as u64) as usize];
        read_full(&*self.file, &mut bytes, position).context("read", &self.path)?;
        Ok(bytes)
    }

    fn write(&self, bytes: &[u8], position: u64) -> Result<(), Error> {
        self.file.write_at(&mut [IoSlice::new(bytes)], position).context("write", &self.path)
    }

    fn sync(&self) -> Result<(), Error> {
        self.file.sync_data().context("sync", &self.path)
    }
}

//! Replays a journal: writes its batches to their segments, and then removes the journal.
//!
//! If another program has opened the logs meanwhile, it went on without the records that only the journal has, and may
//! have used their offsets again. Those records are then quarantined, and no segment is changed. Records whose segment
//! is missing or too short are quarantined too.
//!
//! Invariant: a crash during a replay leaves a directory in which the replay can start again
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

/// An open file with its path, for error messages, and its metadata at the time of opening.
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

/// Fails if `dir` had a journal and has lost one of the journal's files. Copying a directory with a shell's `*` leaves
/// out both files, because their names begin with a dot.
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

    // The witness is a file that any broker without journal support removes. Without the witness, another program has
    // opened the logs, so nothing may be written to the segments.
    let witness_dir = dir.join(WITNESS_DIR);
    let has_witness = is_there(disk, &witness_dir.join(WITNESS_FILE))?;
    let mut quarantined = Vec::new();
    let mut replayed_bytes: BTreeMap<String, usize> = BTreeMap::new();
    for SegmentWrites { target, writes } in segments.values() {
        // The writes are dropped if the partition's directory is gone, or belongs to another topic of the same name.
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

    // The witness is removed before the journal files, because a witness without both files means that a file was
    // lost.
    if has_witness {
        remove_dir_with_files(disk, &witness_dir)?;
        disk.sync_dir(dir).context("sync", dir)?;
    }

    // The older file is removed first, because the newer file may void some of the older file's entries.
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

/// Applies the entries of one journal file to `segments`, which is keyed by segment id.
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

/// Returns whether the target's partition directory exists, and does not belong to another topic of the same name.
fn has_log(disk: &dyn Disk, dir: &Path, target: &Target) -> Result<bool, Error> {
    let log = dir.join(target.partition.dir_name());
    match partition_metadata::read(disk, &log.join(partition_metadata::FILE_NAME)) {
        Ok(Some(topic_id)) => Ok(topic_id == target.topic_id),
        Ok(None) | Err(Error::Corrupt { .. }) => is_there(disk, &log),
        Err(error) => Err(error),
    }
}

/// Applies `writes` to the segment, and returns those that were not applied. The replay stops at the first write that
/// would leave a gap, or at whose position the segment has a different batch.
///
/// Even bytes that the segment already seems to have are written again, because after a failed fsync they may exist
/// only in the page cache.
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
    // Skip the leading writes that the segment already has.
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
    /// Opens the file for reading and writing. Returns `None` if the file is missing.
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

    /// Reads `length` bytes at `position`, or fewer if the file was shorter when it was opened.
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

//! Committed records that a replica has to truncate are kept in a folder beside its log.
//!
//! ```text
//! orders-3.00000000dead0000<time in ms><offset>-stray/00000000000000000042.log
//! ```
//! The folder holds ordinary segment files. The folder is named like a stray partition, which every Kafka version
//! leaves alone.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};

use base::ids::Offset;
use base::time::{Now, WallTime};
use base::uuid::Uuid;

use crate::disk::{Disk, OpenMode, read_full, remove_dir_with_files, sync_parent};
use crate::error::{Error, IoContext};
use crate::file_names::{DirKind, FileKind, TopicPartition};
use crate::location::LogLocation;
use crate::log::Log;
use crate::segment::Segment;

/// The upper half of the unique part of a quarantine folder's name.
const TAG: u128 = 0xdead_0000;
/// The lower half of a folder's unique part is the time in ms, followed by this many bits of the offset.
const OFFSET_BITS: u32 = u16::BITS;
const COPY_BYTES: u64 = 1 << 20;

/// A folder in a log directory that belongs to no hosted partition.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StrayDir {
    /// The folder's path.
    pub path: PathBuf,
    /// The total size of the folder's files.
    pub size_bytes: u64,
    /// For a quarantine folder, a number that grows with the time of its creation.
    pub quarantined_at: Option<u64>,
}

impl StrayDir {
    /// Returns whether this is a quarantine folder that was created at `time` or later.
    pub(crate) fn is_quarantined_since(&self, time: WallTime) -> bool {
        self.quarantined_at.is_some_and(|at| (at >> OFFSET_BITS) as i64 >= time.0)
    }
}

impl Log {
    /// The bytes that [`Log::quarantine_and_truncate`] may need to copy.
    pub fn quarantine_copy_bytes(&self, offset: Offset) -> u64 {
        let view = self.reader.view();
        if offset <= view.segments[0].base() { 0 } else { view.size_of(view.segment_of(offset)) }
    }

    /// Like [`Log::truncate_to`], but keeps the truncated records. Returns the quarantine folder.
    ///
    /// # Errors
    /// An I/O operation failed: the log is permanently offline.
    pub fn quarantine_and_truncate(&mut self, offset: Offset, now: Now) -> Result<PathBuf, Error> {
        self.check_online()?;
        self.write_staged(now)?;
        let is_whole_log = offset <= self.segments()[0].base();
        let dir = self.quarantine(offset, is_whole_log, now).map_err(|error| self.fail(error))?;

        if is_whole_log {
            self.truncate_all(offset, now)?;
        } else {
            self.truncate_to(offset, now)?;
        }
        Ok(dir)
    }

    /// Moves or copies the records from `offset` on into a new quarantine folder, and returns that folder.
    fn quarantine(&mut self, offset: Offset, is_whole_log: bool, now: Now) -> Result<PathBuf, Error> {
        self.withdraw_from_journal()?;
        let segments = self.segments();
        let (kept, later) =
            segments.split_at(segments.partition_point(|segment| !is_whole_log && segment.base() <= offset));
        let tail = match kept.last() {
            Some(last) => Some((&**last, last.truncation_point(offset)?)),
            None => None,
        };
        let later: Vec<Offset> = later.iter().map(|segment| segment.base()).collect();
        move_to_quarantine(&self.location, &self.topic_partition, tail, &later, now)
    }
}

/// Creates a quarantine folder and returns its path. `tail` is a segment with the position and offset from which its
/// bytes are copied. The segments with the base offsets `later` are moved as a whole.
pub(crate) fn move_to_quarantine(
    location: &LogLocation,
    name: &TopicPartition,
    tail: Option<(&Segment, (u64, Offset))>,
    later: &[Offset],
    now: Now,
) -> Result<PathBuf, Error> {
    let disk = location.disk();
    let offset = tail.map_or(Offset::ZERO, |(_, (_, offset))| offset);
    let dir = create_folder(disk, &location.dir(), name, offset, now.wall)?;

    if let Some((segment, (position, offset))) =
        tail.filter(|(segment, (position, _))| *position < segment.size())
    {
        let path = FileKind::Log.path(&dir, offset);
        copy_tail(disk, segment, position, &path).context("write", &path)?;
    }

    // The segments are moved newest first, so that a crash leaves a log without a hole.
    for base in later.iter().rev() {
        let path = location.path(FileKind::Log, *base);
        disk.rename(&path, &FileKind::Log.path(&dir, *base)).context("rename", &path)?;
    }

    disk.sync_dir(&dir).context("sync", &dir)?;
    Ok(dir)
}

/// Durably creates a quarantine folder beside the partition directory `log`, for records from `offset` on.
pub(crate) fn create_folder(
    disk: &dyn Disk,
    log: &Path,
    name: &TopicPartition,
    offset: Offset,
    time: WallTime,
) -> Result<PathBuf, Error> {
    // The name includes bits of the offset, because a follower may truncate twice in one millisecond.
    let unique =
        Uuid::from_u128(TAG << 64 | u128::from((time.0 as u64) << OFFSET_BITS | u64::from(offset.0 as u16)));
    let dir = log.with_file_name(name.renamed_dir(DirKind::Stray, unique));
    disk.create_dir_all(&dir).context("create", &dir)?;
    sync_parent(disk, &dir)?;
    Ok(dir)
}

fn copy_tail(disk: &dyn Disk, segment: &Segment, start: u64, to: &Path) -> io::Result<()> {
    let (source, copy) = (segment.file()?, disk.open(to, OpenMode::Truncate)?);
    let mut buffer = vec![0; COPY_BYTES.min(segment.size() - start) as usize];
    for position in (start..segment.size()).step_by(buffer.len()) {
        let filled = read_full(&*source, &mut buffer, position)?;
        copy.write_at(&mut [IoSlice::new(&buffer[..filled])], position - start)?;
    }
    copy.sync_data()
}

/// Lists the stray and quarantine folders of a log directory.
///
/// # Errors
/// The directory cannot be listed.
pub fn list(disk: &dyn Disk, log_dir: &Path) -> Result<Vec<StrayDir>, Error> {
    let entries = disk.list(log_dir).context("list", log_dir)?;
    let strays = entries.iter().filter(|entry| entry.is_dir).filter_map(|entry| {
        let (_, unique) = entry.name.strip_suffix("-stray")?.rsplit_once('.')?;
        let unique = u128::from_str_radix(unique, 16).ok()?;
        let path = log_dir.join(&entry.name);
        // An operator may remove a stray folder at any time, so errors are ignored.
        let files = disk.list(&path).ok()?;
        let size_bytes = files
            .iter()
            .filter_map(|file| disk.metadata(&path.join(&file.name)).ok())
            .map(|file| file.length)
            .sum();
        Some(StrayDir { path, size_bytes, quarantined_at: (unique >> 64 == TAG).then_some(unique as u64) })
    });
    Ok(strays.collect())
}

/// Deletes the oldest quarantine folder, if there is one, to make room on a full disk.
///
/// # Errors
/// A folder cannot be listed or removed.
pub fn remove_oldest(disk: &dyn Disk, log_dir: &Path) -> Result<(), Error> {
    let dirs = list(disk, log_dir)?.into_iter().filter(|dir| dir.quarantined_at.is_some());
    let Some(oldest) = dirs.min_by_key(|dir| dir.quarantined_at) else { return Ok(()) };
    tracing::error!(dir = %oldest.path.display(), "deleting quarantined records: the disk is full");
    remove_dir_with_files(disk, &oldest.path)
}

/// Deletes the oldest quarantine folders while their total size exceeds `max_bytes`. The newest folder always stays.
///
/// # Errors
/// A folder cannot be listed or removed.
pub fn enforce_limit(disk: &dyn Disk, log_dir: &Path, max_bytes: u64) -> Result<(), Error> {
    let mut dirs = list(disk, log_dir)?;
    dirs.retain(|dir| dir.quarantined_at.is_some());
    dirs.sort_by_key(|dir| dir.quarantined_at);
    let mut total: u64 = dirs.iter().map(|dir| dir.size_bytes).sum();
    dirs.pop();

    for dir in dirs {
        if total <= max_bytes {
            break;
        }
        tracing::error!(dir = %dir.path.display(), "deleting quarantined records: ottla.quarantine.max.bytes is exceeded");
        remove_dir_with_files(disk, &dir.path)?;
        total -= dir.size_bytes;
    }
    Ok(())
}

//! One entry of `log.dirs`: its lock, identity, checkpoints and clean shutdown marker.
//!
//! ```text
//! open               take .lock ─► read meta.properties, the clean shutdown marker and the checkpoints
//! begin              remove the marker: any exit from here on is unclean ─► replay the journal
//! open_log           recover each partition, on any number of threads
//! opened             record the boot and mount, for fast recovery after a process crash
//! write_checkpoints  periodically
//! stop               after closing every log: remove the journal ─► write the checkpoints ─► write the marker
//! ```
//! Invariant: the clean shutdown marker is durably removed before any current replica's log is opened, which
//! `open_log` asserts. `stop` writes the marker again, and the caller must first close all those logs, because closing
//! fsyncs a log and its producer state. A startup that finds the marker can therefore skip the recovery of those logs.
//! `every_crash_state_opens_with_all_that_was_durable` checks that this order is crash-safe. An offline `repair` also
//! removes the marker, and restores the marker once the repair is complete.
//!
//! The marker does not cover future replicas or the metadata log. Whenever the node reopens such a log, the log is
//! recovered in full.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use base::ids::{BrokerEpoch, Offset, PartitionIndex, TopicId};
use base::time::Now;

use crate::checkpoint::{self, Offsets};
use crate::clean_shutdown::{self, CleanShutdown};
use crate::config::LogConfig;
use crate::disk::{Disk, Lock, remove_dir_with_files};
use crate::error::{Error, IoContext};
use crate::file_names::{DirKind, METADATA_TOPIC, TopicPartition};
use crate::incarnation::{self, Incarnation};
use crate::journal;
use crate::log::{Checkpoint, Log, LogSpec, Recovery};
use crate::meta_properties::{self, MetaProperties};
use crate::{partition_metadata, quarantine};

/// Kafka's name for the file that is locked.
pub const LOCK_FILE: &str = ".lock";
/// The directory of Kafka's `RemoteIndexCache`; not a partition.
pub const REMOTE_INDEX_CACHE: &str = "remote-log-index-cache";

/// The directory that some file systems create in their root.
pub(crate) const LOST_AND_FOUND: &str = "lost+found";

/// A log directory that this process has locked.
pub struct LogDir {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    _lock: Box<dyn Lock>,
    meta: Option<MetaProperties>,
    /// The clean shutdown marker that was found at startup.
    clean: Option<CleanShutdown>,
    /// The previous broker's registration, if the page cache has survived since all logs were last opened.
    kept: Option<Incarnation>,
    is_marker_removed: bool,
    recovery_points: Offsets,
    log_starts: Offsets,
    high_watermarks: Offsets,
    first_dirty: Offsets,
    /// Whether the cleaner checkpoint has had entries since the directory was opened.
    has_written_first_dirty: AtomicBool,
}

/// A partition directory found in a log directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionDir {
    /// The partition.
    pub topic_partition: TopicPartition,
    /// The directory's path.
    pub path: PathBuf,
    /// The directory's kind.
    pub kind: DirKind,
    /// Whether the directory is a symbolic link, which may point to another volume.
    pub is_link: bool,
}

impl LogDir {
    /// Creates the directory if necessary, locks it, and reads its identity, markers and checkpoints.
    ///
    /// # Errors
    /// Another process holds the lock, an I/O operation failed, or `meta.properties` is corrupt.
    pub fn open(disk: Arc<dyn Disk>, path: impl Into<PathBuf>) -> Result<Self, Error> {
        let path = path.into();
        create_durably(&*disk, &path)?;
        let lock = match disk.lock(&path.join(LOCK_FILE)) {
            Ok(lock) => lock,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Err(Error::Locked(path)),
            Err(error) => return Err(error).context("lock", &path.join(LOCK_FILE)),
        };

        let read = |name: &str| read_or_reset(&*disk, &path.join(name));
        Ok(Self {
            meta: MetaProperties::read(&*disk, &path)?,
            clean: clean_shutdown::read(&*disk, &path)?,
            kept: incarnation::read(&*disk, &path)?,
            is_marker_removed: false,
            recovery_points: read(checkpoint::RECOVERY_POINTS)?,
            log_starts: read(checkpoint::LOG_STARTS)?,
            high_watermarks: read(checkpoint::HIGH_WATERMARKS)?,
            first_dirty: read(checkpoint::FIRST_DIRTY)?,
            has_written_first_dirty: AtomicBool::new(false),
            _lock: lock,
            disk,
            path,
        })
    }

    /// Returns the directory's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the directory's disk.
    pub fn disk(&self) -> &Arc<dyn Disk> {
        &self.disk
    }

    /// Returns the content of `meta.properties`; `None` if the directory is not formatted.
    pub fn meta(&self) -> Option<&MetaProperties> {
        self.meta.as_ref()
    }

    /// Returns the clean shutdown marker found at startup; `None` after an unclean shutdown.
    pub fn clean_shutdown(&self) -> Option<CleanShutdown> {
        self.clean
    }

    /// Returns whether the directory holds nothing but `.lock` and `lost+found`.
    ///
    /// # Errors
    /// An I/O operation failed.
    pub fn is_empty(&self) -> Result<bool, Error> {
        let entries = self.disk.list(&self.path).context("list", &self.path)?;
        Ok(entries.iter().all(|entry| entry.name == LOCK_FILE || entry.name == LOST_AND_FOUND))
    }

    /// Formats the directory by writing `meta.properties`.
    ///
    /// # Errors
    /// An I/O operation failed.
    pub fn format(&mut self, meta: MetaProperties) -> Result<(), Error> {
        meta.write(&*self.disk, &self.path)?;
        self.meta = Some(meta);
        Ok(())
    }

    /// Durably removes the clean shutdown marker, and replays the journal. Logs may be opened and written only afterwards.
    ///
    /// # Errors
    /// An I/O operation failed, or a file of the journal is missing; no log may be opened.
    pub fn begin(&mut self) -> Result<(), Error> {
        journal::check_complete(&*self.disk, &self.path)?;
        if self.clean.is_some() {
            clean_shutdown::remove(&*self.disk, &self.path)?;
        }
        journal::recover(&*self.disk, &self.path)?;
        self.is_marker_removed = true;
        Ok(())
    }

    /// Records that all logs are recovered. If only this process crashes, the next process can skip full recovery.
    ///
    /// # Errors
    /// An I/O operation failed.
    pub fn opened(&self) -> Result<(), Error> {
        match self.kept {
            Some(_) => Ok(()),
            None => incarnation::write(&*self.disk, &self.path, &Incarnation::default()),
        }
    }

    /// Records the registration of the broker that writes from now on. All logs must be open.
    ///
    /// # Errors
    /// An I/O operation failed.
    pub fn record_broker(&self, broker: &Incarnation) -> Result<(), Error> {
        incarnation::write(&*self.disk, &self.path, broker)
    }

    /// Returns the previous broker's registration if none of that broker's writes was lost: it shut down cleanly, or
    /// only its process crashed.
    pub fn previous_broker(&self) -> Option<Incarnation> {
        // A broker that shut down before it registered has no epoch, but its predecessors may have one.
        let shutdown_epoch =
            self.clean.and_then(|clean| clean.broker_epoch).filter(|epoch| *epoch != BrokerEpoch::NONE);
        match shutdown_epoch {
            Some(epoch) => Some(Incarnation { epoch: Some(epoch), ids: Vec::new() }),
            None => self.kept.clone(),
        }
    }

    /// Lists the partition directories of every kind, except the metadata log's.
    ///
    /// # Errors
    /// An I/O operation failed, or a subdirectory is not named like a partition.
    pub fn partitions(&self) -> Result<Vec<PartitionDir>, Error> {
        let mut found = Vec::new();
        for entry in self.disk.list(&self.path).context("list", &self.path)? {
            let is_known =
                [REMOTE_INDEX_CACHE, LOST_AND_FOUND, &metadata_dir_name()].contains(&entry.name.as_str());
            if !entry.is_dir || is_known {
                continue;
            }

            let path = self.path.join(&entry.name);
            match TopicPartition::parse_dir(&entry.name) {
                Some((topic_partition, kind)) => {
                    found.push(PartitionDir { topic_partition, path, kind, is_link: entry.is_link });
                }
                None => {
                    let reason =
                        "its name is not topic-partition; a log directory holds nothing but partitions: \
                                  move it elsewhere"
                            .into();
                    return Err(Error::Refused { path, reason });
                }
            }
        }
        Ok(found)
    }

    /// Reads the topic id from a partition's `partition.metadata`.
    ///
    /// # Errors
    /// An I/O operation failed, or the file is corrupt.
    pub fn topic_id(&self, partition: &PartitionDir) -> Result<Option<TopicId>, Error> {
        partition_metadata::read(&*self.disk, &partition.path.join(partition_metadata::FILE_NAME))
    }

    /// Returns a partition's recovery inputs from the checkpoints.
    pub fn recovery(&self, partition: &TopicPartition) -> Recovery {
        let of = |offsets: &Offsets| offsets.get(partition).copied().unwrap_or_default().max(Offset::ZERO);
        Recovery {
            clean: self.clean.is_some(),
            kept: self.kept.is_some(),
            recovery_point: of(&self.recovery_points),
            log_start: of(&self.log_starts),
            high_watermark: of(&self.high_watermarks),
            first_dirty: self.first_dirty.get(partition).copied(),
        }
    }

    /// Returns, for each partition in the checkpoints, the offset that its log must reach unless files were lost.
    pub fn checkpointed_ends(&self) -> Offsets {
        let mut ends = self.recovery_points.clone();

        // The high watermark counts only if no write was lost, because a power loss may take committed records that
        // were not fsynced.
        if self.clean.is_some() || self.kept.is_some() {
            for (partition, end) in &mut ends {
                *end = self.recovery(partition).high_watermark.max(*end);
            }
        }

        for partition in self.quarantined_since_checkpoint() {
            ends.entry(partition).and_modify(|end| *end = Offset::ZERO);
        }
        ends
    }

    /// Returns the partitions whose committed records were quarantined after the last checkpoint. Those logs end below
    /// their checkpointed offsets, although nothing is lost. If the directory cannot be read, no partition is
    /// returned, so that such logs count as shortened.
    fn quarantined_since_checkpoint(&self) -> Vec<TopicPartition> {
        let Ok(checkpoint) = self.disk.metadata(&self.path.join(checkpoint::RECOVERY_POINTS)) else {
            return Vec::new();
        };
        let folders = quarantine::list(&*self.disk, &self.path).unwrap_or_default();
        let later = folders.iter().filter(|folder| folder.is_quarantined_since(checkpoint.modified));
        later
            .filter_map(|folder| Some(TopicPartition::parse_dir(folder.path.file_name()?.to_str()?)?.0))
            .collect()
    }

    /// Opens and recovers the log of a listed partition.
    ///
    /// # Errors
    /// Those of [`Log::open`].
    ///
    /// # Panics
    /// Before [`LogDir::begin`].
    pub fn open_log(
        &self,
        partition: &PartitionDir,
        topic_id: Option<TopicId>,
        config: Arc<LogConfig>,
        now: Now,
    ) -> Result<Log, Error> {
        assert!(self.is_marker_removed, "`begin` must remove the clean shutdown marker first");
        let spec = LogSpec {
            disk: self.disk.clone(),
            dir: partition.path.clone(),
            topic_partition: partition.topic_partition.clone(),
            topic_id,
            config,
        };

        // Linked directories may be on another mount, and startup opens only current replicas. Neither a linked nor
        // a non-current log is thus sure to have been recovered since the last reboot.
        let mut recovery = self.recovery(&partition.topic_partition);
        recovery.kept &= !partition.is_link && partition.kind == DirKind::Current;
        Log::open(spec, recovery, now)
    }

    /// Replaces all checkpoint files. `logs` must cover every log in the directory.
    ///
    /// # Errors
    /// An I/O operation failed; each file has either its old or its new content.
    pub fn write_checkpoints(&self, logs: &[Checkpoint]) -> Result<(), Error> {
        self.write_checkpoint(checkpoint::LOG_STARTS, logs, |log| log.log_start)?;
        self.write_checkpoint(checkpoint::RECOVERY_POINTS, logs, |log| Some(log.recovery_point))?;
        self.write_checkpoint(checkpoint::HIGH_WATERMARKS, logs, |log| Some(log.high_watermark))?;
        self.write_first_dirty(logs)
    }

    /// Replaces only the cleaner checkpoint. That file is not created until a log is compacted.
    ///
    /// # Errors
    /// An I/O operation failed; the file has either its old or its new content.
    pub fn write_first_dirty(&self, logs: &[Checkpoint]) -> Result<(), Error> {
        let has_entries = logs.iter().any(|log| log.first_dirty.is_some());
        let had_entries = self.has_written_first_dirty.fetch_or(has_entries, Ordering::Relaxed);
        if !has_entries && !had_entries && self.first_dirty.is_empty() {
            return Ok(());
        }
        self.write_checkpoint(checkpoint::FIRST_DIRTY, logs, |log| log.first_dirty)
    }

    fn write_checkpoint(
        &self,
        name: &str,
        logs: &[Checkpoint],
        offset: fn(&Checkpoint) -> Option<Offset>,
    ) -> Result<(), Error> {
        let offsets =
            logs.iter().filter_map(|log| Some((log.topic_partition.clone(), offset(log)?))).collect();
        checkpoint::write_offsets(&*self.disk, &self.path.join(name), &offsets)
    }

    /// Writes the checkpoints and the clean shutdown marker. `logs` must cover every log, and all must be
    /// closed.
    ///
    /// # Errors
    /// An I/O operation failed: the next start recovers.
    pub fn stop(self, logs: &[Checkpoint], broker_epoch: BrokerEpoch) -> Result<(), Error> {
        journal::recover(&*self.disk, &self.path)?;
        self.write_checkpoints(logs)?;
        clean_shutdown::write(&*self.disk, &self.path, broker_epoch)
    }

    /// Removes a partition's directory with its files.
    ///
    /// # Errors
    /// An I/O operation failed.
    pub fn remove(&self, dir: &Path) -> Result<(), Error> {
        remove_dir_with_files(&*self.disk, dir)
    }
}

/// Creates a directory and its ancestors durably.
///
/// A formatted directory is already durable. For any other directory, an earlier attempt may have failed before its
/// fsyncs, so all ancestors are fsynced, including those that already exist.
///
/// # Errors
/// An I/O operation failed.
pub fn create_durably(disk: &dyn Disk, path: &Path) -> Result<(), Error> {
    let meta = path.join(meta_properties::FILE_NAME);
    match disk.metadata(&meta) {
        Ok(_) => return Ok(()),
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {}
        Err(error) => return Err(error).context("stat", &meta),
    }

    disk.create_dir_all(path).context("create", path)?;
    for parent in path.ancestors().skip(1) {
        // The empty parent of a relative path is the working directory.
        let parent = if parent.as_os_str().is_empty() { Path::new(".") } else { parent };
        match disk.sync_dir(parent) {
            // This process cannot have created an entry in an unreadable or read-only directory.
            Err(error) if is_unwritable(&error) => break,
            result => result.context("sync", parent)?,
        }
    }
    Ok(())
}

fn is_unwritable(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem};
    matches!(error.kind(), PermissionDenied | InvalidInput | ReadOnlyFilesystem)
}

/// Reads a checkpoint, and treats a corrupt file as empty. Without recovery points, logs are recovered in full.
fn read_or_reset(disk: &dyn Disk, path: &Path) -> Result<Offsets, Error> {
    match checkpoint::read_offsets(disk, path) {
        Err(Error::Corrupt { reason, .. }) => {
            tracing::warn!(path = %path.display(), reason, "ignoring a corrupt checkpoint");
            Ok(Offsets::new())
        }
        other => other,
    }
}

fn metadata_dir_name() -> String {
    TopicPartition { topic: METADATA_TOPIC.into(), partition: PartitionIndex(0) }.dir_name()
}

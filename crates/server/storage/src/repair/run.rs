//! Executes a repair plan.

use std::collections::{BTreeMap, BTreeSet};
use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::ids::Offset;
use base::time::Now;

use super::{Plan, Remedy, bases, partition_of};
use crate::checkpoint::{self, FIRST_DIRTY, HIGH_WATERMARKS, LOG_STARTS, Offsets, RECOVERY_POINTS};
use crate::clean_shutdown;
use crate::disk::backup::BackupDisk;
use crate::disk::{Disk, OpenMode, read_file, remove_if_there, replace_file, sync_parent};
use crate::error::{Error, IoContext};
use crate::file_names::{FileKind, TopicPartition};
use crate::journal;
use crate::log::{Checkpoint, Log, LogSpec, Recovery};
use crate::partition_metadata;
use crate::verify::Fault;

/// The result of a repair.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Repaired {
    /// The paths of the backups, in the order of the changes.
    pub copies: Vec<PathBuf>,
    /// One sentence for each loss of data.
    pub lost: Vec<String>,
}

/// Executes `plan` in `dir`, which the caller has locked. Backups go to `backup_dir`.
///
/// # Errors
/// An I/O operation failed: the directory has no clean shutdown marker, and may be repaired again.
pub fn repair(
    disk: Arc<dyn Disk>,
    dir: &Path,
    plan: &Plan,
    backup_dir: &Path,
    now: Now,
) -> Result<Repaired, Error> {
    if plan.to_repair() == 0 {
        return Ok(Repaired::default());
    }
    if journal::exists(&*disk, dir)? {
        let reason = "its journal must be replayed before a repair is planned".to_owned();
        return Err(Error::Refused { path: dir.to_owned(), reason });
    }

    let backup_disk = BackupDisk::new(disk, dir, backup_dir);
    let mut repair =
        Repair { disk: backup_disk.clone(), dir, now, moved_away: BTreeSet::new(), lost: Vec::new() };

    // The clean shutdown marker is removed first, so that an interrupted repair is followed by log recovery.
    let marker_path = dir.join(clean_shutdown::FILE_NAME);
    let marker = read_file(&backup_disk, &marker_path).context("read", &marker_path)?;
    clean_shutdown::remove(&backup_disk, dir)?;

    // Repair single files, and collect the logs that need recovery.
    let mut logs: BTreeMap<PathBuf, Vec<&Remedy>> = BTreeMap::new();
    for (finding, remedy) in &plan.steps {
        match repair.step(&finding.path, remedy)? {
            StepResult::Complete => {}
            StepResult::NeedsRecovery(path) => logs.entry(path.to_owned()).or_default().push(remedy),
        }
        // The invalid entry may have determined the log's offsets, so recover that log too.
        if let Fault::CheckpointEntry(partition) = &finding.fault
            && backup_disk.metadata(&dir.join(partition.dir_name())).is_ok()
        {
            logs.entry(dir.join(partition.dir_name())).or_default();
        }
    }

    // The checkpoints are cleared of invalid entries before the logs are recovered from them, and get the recovered
    // logs' offsets afterwards.
    for name in checkpoint::ALL {
        repair.checkpoint(name, &plan.faults_of(&dir.join(name)), &[])?;
    }
    let mut closed = Vec::new();
    for (path, remedies) in logs {
        closed.extend(repair.log(&path, &remedies)?);
    }
    for name in checkpoint::ALL {
        repair.checkpoint(name, &[], &closed)?;
    }

    // Restore the marker: every log is either untouched since the clean shutdown or was just closed.
    if let Some(marker) = marker {
        replace_file(&backup_disk, &marker_path, &marker).context("write", &marker_path)?;
    }
    Ok(Repaired { copies: backup_disk.copies(), lost: repair.lost })
}

struct Repair<'a> {
    disk: BackupDisk,
    dir: &'a Path,
    now: Now,
    /// Partitions that were moved to the backup directory.
    moved_away: BTreeSet<TopicPartition>,
    lost: Vec<String>,
}

enum StepResult<'a> {
    Complete,
    /// The log in this directory needs recovery.
    NeedsRecovery(&'a Path),
}

impl Repair<'_> {
    /// Applies the part of a remedy that affects only one file.
    fn step<'a>(&mut self, path: &'a Path, remedy: &Remedy) -> Result<StepResult<'a>, Error> {
        let parent = path.parent().unwrap_or(path);
        match remedy {
            Remedy::Wait | Remedy::Ask(_) | Remedy::Checkpoint => return Ok(StepResult::Complete),
            Remedy::Recover => return Ok(StepResult::NeedsRecovery(path)),
            Remedy::Cut { .. } => return Ok(StepResult::NeedsRecovery(parent)),
            Remedy::Identify(meta) => meta.write(&self.disk, self.dir)?,
            Remedy::WriteTopicId(id) => partition_metadata::write(&self.disk, path, *id)?,
            Remedy::MoveToBackup => self.move_to_backup(path)?,
            Remedy::SetEpoch { position, epoch } => {
                /// The position of the leader epoch in a batch header.
                const EPOCH_AT: u64 = 12;
                let file = self.disk.open(path, OpenMode::Write).context("open", path)?;
                let bytes = epoch.0.to_be_bytes();
                file.write_at(&mut [IoSlice::new(&bytes)], position + EPOCH_AT).context("write", path)?;
                file.sync_data().context("sync", path)?;
                return Ok(StepResult::NeedsRecovery(parent));
            }
            Remedy::Rebuild => {
                remove_if_there(&self.disk, path).context("remove", path)?;
                return Ok(StepResult::NeedsRecovery(parent));
            }
        }
        Ok(StepResult::Complete)
    }

    fn move_to_backup(&mut self, path: &Path) -> Result<(), Error> {
        if self.disk.metadata(path).context("stat", path)?.is_dir {
            self.disk.move_to_backup(path).context("set aside", path)?;
            self.moved_away.extend(partition_of(path));
            self.lost.push(format!("{} was moved to the backup directory", path.display()));
        } else {
            self.disk.remove_file(path).context("set aside", path)?;
        }
        sync_parent(&self.disk, path)
    }

    /// Truncates a log if required, then recovers and closes it. Returns `None` if the log was moved away or cannot be
    /// opened without the operator's input.
    fn log(&mut self, path: &Path, remedies: &[&Remedy]) -> Result<Option<Checkpoint>, Error> {
        let Some(partition) = partition_of(path) else { return Ok(None) };
        if self.moved_away.contains(&partition) {
            return Ok(None);
        }

        // A log cannot be opened while its `partition.metadata` is corrupt. That file is still corrupt here if the
        // plan lacks the topic id, which the operator must then supply.
        match partition_metadata::read(&self.disk, &path.join(partition_metadata::FILE_NAME)) {
            Ok(_) => {}
            Err(Error::Corrupt { .. }) => return Ok(None),
            Err(error) => return Err(error),
        }

        let truncations = remedies.iter().filter_map(|remedy| match remedy {
            Remedy::Cut { base, position, end } => Some((*base, *position, *end)),
            _ => None,
        });
        if let Some((base, position, end)) = truncations.min() {
            self.truncate(path, base, position, end)?;
        }

        let checkpointed = |name| self.offsets(name).map(|offsets| offsets.get(&partition).copied());
        let recovery = Recovery {
            clean: false,
            log_start: checkpointed(LOG_STARTS)?.unwrap_or_default().max(Offset::ZERO),
            high_watermark: checkpointed(HIGH_WATERMARKS)?.unwrap_or_default().max(Offset::ZERO),
            // Treat the log as compacted: `verify` accepts offset gaps between segments, so recovery must
            // too.
            first_dirty: Some(checkpointed(FIRST_DIRTY)?.unwrap_or_default().max(Offset::ZERO)),
            ..Recovery::NEW
        };
        let spec = LogSpec {
            disk: Arc::new(self.disk.clone()),
            dir: path.to_owned(),
            topic_partition: partition,
            topic_id: None,
            config: Arc::default(),
        };
        Log::open(spec, recovery, self.now)?.close(self.now).map(Some)
    }

    /// Truncates a log. Later segments are durably removed first, newest first, so that a crash leaves no
    /// gap.
    fn truncate(&mut self, path: &Path, base: Offset, position: u64, end: Offset) -> Result<(), Error> {
        let all = bases(&self.disk, path).context("list", path)?;
        let later: Vec<Offset> = all.into_iter().filter(|other| *other > base).collect();
        for later in later.iter().rev() {
            for kind in FileKind::ALL {
                let file = kind.path(path, *later);
                remove_if_there(&self.disk, &file).context("remove", &file)?;
            }
        }
        self.disk.sync_dir(path).context("sync", path)?;

        let file = FileKind::Log.path(path, base);
        let segment = self.disk.open(&file, OpenMode::Write).context("open", &file)?;
        segment.set_len(position).context("truncate", &file)?;
        segment.sync_data().context("sync", &file)?;
        self.lost.push(format!(
            "{}: all records from offset {end}, truncated at byte {position} of {}; {} later segments",
            path.display(),
            FileKind::Log.name(base),
            later.len()
        ));
        Ok(())
    }

    fn offsets(&self, name: &str) -> Result<Offsets, Error> {
        checkpoint::salvage_offsets(&self.disk, &self.dir.join(name))
    }

    /// Rewrites the checkpoint file `name` without the entries that `faults` reject, and with the offsets of the
    /// `closed` logs. An unchanged, valid file is left alone.
    fn checkpoint(&self, name: &str, faults: &[&Fault], closed: &[Checkpoint]) -> Result<(), Error> {
        let path = self.dir.join(name);
        let before = self.offsets(name)?;
        let mut offsets = before.clone();
        offsets.retain(|partition, offset| {
            offset.0 >= 0
                && !self.moved_away.contains(partition)
                && !faults.contains(&&Fault::CheckpointEntry(partition.clone()))
        });

        for log in closed {
            let offset = match name {
                RECOVERY_POINTS => Some(log.recovery_point),
                HIGH_WATERMARKS => Some(log.high_watermark),
                LOG_STARTS => log.log_start,

                // The remaining file is the cleaner's checkpoint. It gets no new entry, and an existing one is capped
                // at the recovery point.
                _ => {
                    before.get(&log.topic_partition).map(|first_dirty| (*first_dirty).min(log.recovery_point))
                }
            };
            match offset {
                Some(offset) => _ = offsets.insert(log.topic_partition.clone(), offset),
                None => _ = offsets.remove(&log.topic_partition),
            }
        }

        if faults.is_empty() && offsets == before {
            return Ok(());
        }
        checkpoint::write_offsets(&self.disk, &path, &offsets)
    }
}

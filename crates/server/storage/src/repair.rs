//! Plans and performs the repair of what [`verify`](crate::verify) found, with a backup of every change.
//!
//! | fault | remedy |
//! |---|---|
//! | invalid `meta.properties` | rewrite it from its readable keys and the operator's options |
//! | invalid checkpoint or entry | rewrite the checkpoint without the invalid entries |
//! | corrupt batch | truncate the log there, remove later segments and rebuild the derived files |
//! | wrong leader epoch in a batch | set it to that of the neighbouring batches |
//! | invalid index, producer snapshot or epoch checkpoint | rebuild it from the batches |
//! | no segment | create an empty log |
//! | missing topic id | write it, if another partition or the operator supplies it |
//! | wrong topic id, foreign directory, corrupt metadata snapshot | move it to the backup directory |
//! | normal crash residue | none: the next startup recovers it |
//!
//! Invariants:
//! - Data is backed up before it is overwritten or removed (`every_planted_corruption_is_repaired` checks
//!   only the corrupted file's backup). That includes the valid batches after a corrupt one, which the
//!   truncation also removes. A power loss can still lose a backup: see `disk::backup`.
//! - The clean shutdown marker is absent while a repair changes files, so an interrupted repair is followed
//!   by log recovery. A repair that completes restores the marker if it found one
//!   (`the_clean_shutdown_marker_is_absent_exactly_while_files_change`).
//! - After an interrupted repair, verifying and repairing again fixes what `verify` still reports as
//!   corruption, unless it needs the operator's input (`an_interrupted_repair_can_be_resumed`). Starting the
//!   broker does not always fix that, because recovery trusts the segments below the recovery point.
//!
//! With the marker gone, some corruption passes as crash residue, such as a CRC failure in the log's last batch,
//! unless that batch is below the recovery point (`a_resumed_repair_still_finds_a_corrupt_last_batch`). If the second
//! repair recovers that log for another fault, the repair truncates the batch, with a backup. Otherwise log recovery
//! at startup truncates the batch, and also quarantines it unless the damage looks like a torn write.

mod identity;
mod run;

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use base::ids::{DirectoryId, LeaderEpoch, NodeId, Offset, TopicId};

pub use self::run::{Repaired, repair};
use crate::disk::Disk;
use crate::error::Error;
use crate::file_names::{FileKind, TopicPartition};
use crate::meta_properties::MetaProperties;
use crate::verify::{Fault, Finding, Report, Severity};

/// The identities that the operator supplies, in case the directory has lost them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Known {
    /// The cluster.
    pub cluster_id: Option<String>,
    /// The node.
    pub node_id: Option<NodeId>,
    /// The directory id.
    pub directory_id: Option<DirectoryId>,
    /// A fresh directory id, used if the old one is lost and the directory holds no metadata log.
    pub unused_directory_id: Option<DirectoryId>,
    /// Topic ids by topic name.
    pub topic_ids: BTreeMap<String, TopicId>,
}

/// The repair action for a finding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// No action, because recovery at the next startup handles the finding.
    Wait,
    /// The repair needs the operator's input, which the text describes.
    Ask(String),
    /// Rewrite `meta.properties`.
    Identify(MetaProperties),
    /// Rewrite the checkpoint without its invalid entries.
    Checkpoint,
    /// Truncate the log.
    Cut {
        /// The base offset of the segment to truncate.
        base: Offset,
        /// The segment's new size in bytes.
        position: u64,
        /// The new log end offset.
        end: Offset,
    },
    /// Overwrite a batch's leader epoch.
    SetEpoch {
        /// The batch's position in the segment file.
        position: u64,
        /// The correct leader epoch.
        epoch: LeaderEpoch,
    },
    /// Delete the file and rebuild it from the batches.
    Rebuild,
    /// Run log recovery.
    Recover,
    /// Rewrite `partition.metadata`.
    WriteTopicId(TopicId),
    /// Move the file or directory to the backup directory.
    MoveToBackup,
}

/// The repair plan for a log directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// Each finding with its remedy, in the order found.
    pub steps: Vec<(Finding, Remedy)>,
}

impl fmt::Display for Remedy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Wait => f.write_str("handled at the next startup"),
            Self::Ask(what) => write!(f, "cannot be repaired: {what}"),
            Self::Identify(_) => f.write_str("rewrite it"),
            Self::Checkpoint => f.write_str("rewrite it without the invalid entries"),
            Self::Cut { end, .. } => write!(f, "truncate the log to offset {end} and remove later segments"),
            Self::SetEpoch { epoch, .. } => write!(f, "set its leader epoch to {epoch}"),
            Self::Rebuild => f.write_str("rebuild it from the batches"),
            Self::Recover => f.write_str("create an empty log"),
            Self::WriteTopicId(id) => write!(f, "write the topic id {id}"),
            Self::MoveToBackup => f.write_str("move it to the backup directory"),
        }
    }
}

impl Plan {
    /// Plans the repair of the findings that `verify` reported for `dir`.
    ///
    /// # Errors
    /// An I/O operation failed.
    pub fn of(disk: &dyn Disk, dir: &Path, report: &Report, known: &Known) -> Result<Self, Error> {
        let mut steps = Vec::new();
        for finding in &report.findings {
            let remedy = match finding.severity {
                Severity::Left => Remedy::Wait,
                Severity::Wrong if finding.is_gap() => Remedy::Wait,
                Severity::Wrong => remedy(disk, dir, finding, report, known)?,
            };
            steps.push((finding.clone(), remedy));
        }
        Ok(Self { steps })
    }

    /// Returns the number of findings that the plan repairs.
    pub fn to_repair(&self) -> usize {
        self.steps.iter().filter(|(_, remedy)| !matches!(remedy, Remedy::Wait | Remedy::Ask(_))).count()
    }

    fn faults_of(&self, path: &Path) -> Vec<&Fault> {
        self.steps
            .iter()
            .filter(|(finding, _)| finding.path == path)
            .map(|(finding, _)| &finding.fault)
            .collect()
    }

    /// Returns the number of findings that need the operator's input.
    pub fn to_ask(&self) -> usize {
        self.steps.iter().filter(|(_, remedy)| matches!(remedy, Remedy::Ask(_))).count()
    }
}

/// Chooses the remedy for a finding that the next startup would not handle. `known` holds the ids that the operator
/// has supplied. `Remedy::Ask` means that the repair needs more of the operator's input.
fn remedy(
    disk: &dyn Disk,
    dir: &Path,
    finding: &Finding,
    report: &Report,
    known: &Known,
) -> Result<Remedy, Error> {
    let position = finding.position.unwrap_or(0);
    Ok(match &finding.fault {
        Fault::Leftover | Fault::ForeignFile => Remedy::Wait,
        Fault::Identity => identity::restored(disk, dir, known)?,
        Fault::Checkpoint | Fault::CheckpointEntry(_) => Remedy::Checkpoint,
        Fault::ForeignDir => Remedy::MoveToBackup,
        Fault::NoSegment => Remedy::Recover,
        Fault::Batch { base, end } => Remedy::Cut { base: *base, position, end: *end },
        Fault::BatchEpoch { epoch } => Remedy::SetEpoch { position, epoch: *epoch },
        Fault::Derived => Remedy::Rebuild,
        Fault::TopicId => match partition_of(finding.path.parent().unwrap_or(dir)) {
            Some(partition) => match id_of(&partition, report, known) {
                Some(id) => Remedy::WriteTopicId(id),
                None => {
                    Remedy::Ask(format!("the topic id of {} is unknown; pass --topic-id", partition.topic))
                }
            },
            None => Remedy::Ask("it belongs to no partition".into()),
        },

        // The partition's topic id differs from that of its topic's other partitions. Only the operator's id decides
        // which side is wrong.
        Fault::OtherTopic { found } => match partition_of(&finding.path) {
            Some(partition) => match known.topic_ids.get(&partition.topic) {
                Some(id) if id != found => Remedy::MoveToBackup,
                Some(_) => Remedy::Ask("the topic's other partitions have the wrong topic id".into()),
                None => {
                    Remedy::Ask(format!("the topic id of {} is unknown; pass --topic-id", partition.topic))
                }
            },
            None => Remedy::Ask("it belongs to no partition".into()),
        },

        // A corrupt metadata snapshot is dispensable only if the log still starts at offset 0.
        Fault::MetadataSnapshot => identity::without_snapshot(disk, dir)?,
    })
}

/// Parses the partition from a directory's name.
fn partition_of(dir: &Path) -> Option<TopicPartition> {
    let name = dir.file_name()?.to_str()?;
    TopicPartition::parse_dir(name).map(|(partition, _)| partition)
}

/// Returns a partition's topic id: the id that the operator supplied, or else the id in the topic's other partitions.
fn id_of(partition: &TopicPartition, report: &Report, known: &Known) -> Option<TopicId> {
    let found = || report.topic_ids.get(&partition.topic);
    known.topic_ids.get(&partition.topic).or_else(found).copied()
}

/// Returns the sorted base offsets of a directory's segments.
fn bases(disk: &dyn Disk, dir: &Path) -> std::io::Result<Vec<Offset>> {
    let mut bases: Vec<Offset> = disk
        .list(dir)?
        .iter()
        .filter_map(|entry| FileKind::parse(&entry.name))
        .filter(|(_, kind)| *kind == FileKind::Log)
        .map(|(base, _)| base)
        .collect();
    bases.sort_unstable();
    Ok(bases)
}

/// Returns the default backup directory. That is a sibling of `dir`, because a log directory may contain only
/// partition directories.
pub fn default_backup_dir(dir: &Path, now_ms: i64) -> PathBuf {
    crate::file_names::with_suffix(dir, &format!(".repaired-{now_ms}"))
}

#[cfg(test)]
mod tests;

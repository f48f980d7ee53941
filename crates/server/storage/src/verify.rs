//! A read-only consistency check of a log directory, written by Apache Kafka or by Ottla.
//!
//! ```text
//! verify::log_dir    meta.properties, the clean shutdown marker, the checkpoints and all entry names
//! verify::partition  consistency among a partition's files: names, leader epochs, producer snapshots
//! verify::segment    every batch's CRC, offsets and records
//! verify::indexes    the index entries, compared with the batches during the same scan
//! ```
//! Invariant: an invalid batch is reported as a harmless torn write only if the log directory has no clean shutdown
//! marker, and the batch is in the active segment and not below the checkpointed recovery point. Any other invalid
//! batch is reported as corruption. `crash_residue_is_not_corruption` tests torn writes, and
//! `every_planted_corruption_is_found` tests a directory that has the marker.
//!
//! Those conditions are necessary, not sufficient. The batch must also look like the end of an interrupted append:
//! incomplete or failing its CRC at the end of the file, or only zeros. `severity_of` has the rule.
//!
//! The rule can err both ways. After a crash, real corruption that makes the last batch fail its CRC passes as a torn
//! write, if the batch meets those conditions. So does an earlier batch that meets them, if its corrupt length field
//! reaches the end of the file. Unflushed data that a power loss damaged in any other way is reported as corruption.
//!
//! A segment's scan stops at the first batch with an invalid length, header, CRC or offset, so later invalid
//! batches in that segment are not reported.

mod indexes;
mod log_dir;
mod partition;
mod segment;

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use base::ids::{LeaderEpoch, Offset, TopicId};

use crate::disk::Disk;
use crate::error::Error;
use crate::file_names::TopicPartition;

/// The severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Harmless: residue of a crash or of a pending task, which the next startup handles without loss.
    Left,
    /// Corruption: data was modified, lost or misplaced.
    Wrong,
}

impl Severity {
    fn wrong_if(is_wrong: bool) -> Self {
        if is_wrong { Self::Wrong } else { Self::Left }
    }
}

/// The kind of a finding, which determines its remedy in [`crate::repair`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// `meta.properties` is missing, corrupt or incomplete.
    Identity,
    /// A checkpoint of the directory cannot be read.
    Checkpoint,
    /// This partition's checkpoint entry is negative or above its log end offset.
    CheckpointEntry(TopicPartition),
    /// A directory that is not named like a partition.
    ForeignDir,
    /// An unknown file.
    ForeignFile,
    /// A file or directory that is stray, scheduled for deletion, or left by an interrupted operation.
    Leftover,
    /// A partition's directory holds no segment. If the finding has a position, a segment is missing before the
    /// segment that the finding names.
    NoSegment,
    /// A batch is unreadable, corrupt or out of order. The preceding batches are valid.
    Batch {
        /// The segment's base offset.
        base: Offset,
        /// The offset after the last valid batch.
        end: Offset,
    },
    /// A batch's leader epoch, which the CRC does not cover, contradicts its neighbours.
    BatchEpoch {
        /// The correct leader epoch.
        epoch: LeaderEpoch,
    },
    /// An index, producer snapshot or leader epoch checkpoint is invalid. These files can be rebuilt from the batches.
    Derived,
    /// `partition.metadata` is missing or corrupt.
    TopicId,
    /// The topic id differs from that of the topic's other partitions.
    OtherTopic {
        /// This partition's topic id.
        found: TopicId,
    },
    /// A metadata snapshot is corrupt.
    MetadataSnapshot,
}

/// One problem in a log directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The kind of problem.
    pub fault: Fault,
    /// The file or directory.
    pub path: PathBuf,
    /// The byte position in the file, if there is one.
    pub position: Option<u64>,
    /// A description that completes a sentence starting with the path.
    pub what: String,
    /// The severity.
    pub severity: Severity,
}

impl Finding {
    /// Returns whether a segment is missing between two other segments. Only a broker can fetch that segment again, so
    /// no repair covers this finding.
    pub fn is_gap(&self) -> bool {
        self.fault == Fault::NoSegment && self.position.is_some()
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.path.display())?;
        if let Some(position) = self.position {
            write!(f, " at {position}")?;
        }
        write!(f, ": {}", self.what)
    }
}

/// The result of verifying a log directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// All findings, in the order found.
    pub findings: Vec<Finding>,
    /// Topic ids by topic name, from the first partition of each topic.
    pub topic_ids: BTreeMap<String, TopicId>,
    /// The number of partitions, including the metadata log.
    pub partitions: u64,
    /// The number of segments.
    pub segments: u64,
    /// The number of batches with a valid CRC.
    pub batches: u64,
    /// The number of records. A wrapper of magic 0 or 1 counts as one.
    pub records: u64,
    /// The total size of the segments.
    pub bytes: u64,
}

impl Report {
    /// Returns the findings that indicate corruption.
    pub fn wrong(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(|finding| finding.severity == Severity::Wrong)
    }

    fn add(
        &mut self,
        fault: Fault,
        severity: Severity,
        path: &Path,
        position: Option<u64>,
        what: impl Into<String>,
    ) {
        self.findings.push(Finding { fault, path: path.to_owned(), position, what: what.into(), severity });
    }

    /// Reports a file that cannot be parsed.
    fn add_damaged(&mut self, fault: Fault, path: &Path, error: &Error) {
        match error {
            Error::Corrupt { reason, .. } => self.add(fault, Severity::Wrong, path, None, reason.clone()),
            other => self.add(fault, Severity::Wrong, path, None, other.to_string()),
        }
    }
}

/// Verifies the log directory `dir`, which no process may be writing to.
///
/// # Errors
/// An I/O operation failed, so the report would be incomplete.
pub fn verify(disk: &dyn Disk, dir: &Path) -> Result<Report, Error> {
    let mut report = Report::default();
    log_dir::verify(disk, dir, &mut report)?;
    Ok(report)
}

#[cfg(test)]
pub(crate) mod tests;

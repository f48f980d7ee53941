//! Verifies a log directory's top level: `meta.properties`, the checkpoints and the names of its entries.

use std::collections::BTreeMap;
use std::path::Path;

use wire::compress::Decompressors;

use super::partition::{self, RecoveryHints};
use super::{Fault, Report, Severity, segment};
use crate::checkpoint::{self, LOG_STARTS, Offsets, RECOVERY_POINTS, read_offsets};
use crate::clean_shutdown;
use crate::disk::Disk;
use crate::error::{Error, IoContext};
use crate::file_names::{DirKind, METADATA_TOPIC, TopicPartition};
use crate::incarnation;
use crate::journal;
use crate::log_dir::{LOCK_FILE, LOST_AND_FOUND, REMOTE_INDEX_CACHE};
use crate::meta_properties::{self, MetaProperties};

/// The bootstrap metadata records, written when the directory is formatted.
const BOOTSTRAP: &str = "bootstrap.checkpoint";
/// The files of a Connect worker that shares the directory begin with this.
const CONNECT_PREFIX: &str = "connect.";
/// The files, other than the checkpoints and the journal, that belong in a log directory.
const FILES: [&str; 7] = [
    crate::ballast::FILE_NAME,
    crate::inventory::FILE_NAME,
    crate::inventory::INCOMPLETE_FILE_NAME,
    LOCK_FILE,
    clean_shutdown::FILE_NAME,
    incarnation::FILE_NAME,
    meta_properties::FILE_NAME,
];

/// Verifies the log directory `dir` with all its partitions, and adds the findings to `report`.
pub(super) fn verify(disk: &dyn Disk, dir: &Path, report: &mut Report) -> Result<(), Error> {
    verify_identity(disk, dir, report)?;
    let clean = clean_shutdown::read(disk, dir)?.is_some();
    let mut checkpoints = BTreeMap::new();
    for name in checkpoint::ALL {
        checkpoints.insert(name, verify_checkpoint(disk, &dir.join(name), report)?);
    }

    let mut decompressors = Decompressors::new();
    let mut ends = BTreeMap::new();
    for entry in disk.list(dir).context("list", dir)? {
        let path = dir.join(&entry.name);
        if !entry.is_dir {
            verify_file(disk, &path, &entry.name, &mut decompressors, report)?;
            continue;
        }
        if [REMOTE_INDEX_CACHE, LOST_AND_FOUND, journal::WITNESS_DIR].contains(&entry.name.as_str()) {
            continue;
        }

        let Some(topic_partition) = partition_of(&path, &entry.name, report) else { continue };
        let checkpointed = |name| checkpoints[name].get(&topic_partition).copied();
        let hints = RecoveryHints {
            clean,
            recovery_point: checkpointed(RECOVERY_POINTS),
            log_start: checkpointed(LOG_STARTS),
            is_compacted: checkpointed(checkpoint::FIRST_DIRTY).is_some(),
        };
        let found = partition::verify(disk, &path, hints, &mut decompressors, report)?;

        // All partitions of a topic must have the same topic id as the first partition that was found.
        if let Some(id) = found.topic_id
            && topic_partition.topic != METADATA_TOPIC
        {
            let first = *report.topic_ids.entry(topic_partition.topic.clone()).or_insert(id);
            if first != id {
                let what =
                    format!("has topic id {}, but another partition of the topic has {}", id.0, first.0);
                report.add(Fault::OtherTopic { found: id }, Severity::Wrong, &path, None, what);
            }
        }
        ends.extend(found.end.map(|end| (topic_partition, end)));
    }

    for (name, offsets) in &checkpoints {
        check_checkpoint_against_ends(&dir.join(name), offsets, &ends, report);
    }
    Ok(())
}

fn verify_identity(disk: &dyn Disk, dir: &Path, report: &mut Report) -> Result<(), Error> {
    let path = dir.join(meta_properties::FILE_NAME);
    match MetaProperties::read(disk, dir) {
        Ok(None) => report.add(
            Fault::Identity,
            Severity::Wrong,
            &path,
            None,
            "is missing: the directory is not formatted",
        ),
        Ok(Some(meta)) if meta.node_id.is_none() => {
            report.add(Fault::Identity, Severity::Wrong, &path, None, "has no node id")
        }
        Ok(Some(meta)) if meta.version > 0 && meta.cluster_id.is_none() => {
            report.add(Fault::Identity, Severity::Wrong, &path, None, "has no cluster id");
        }
        Ok(Some(_)) => {}
        Err(error @ Error::Corrupt { .. }) => report.add_damaged(Fault::Identity, &path, &error),
        Err(error) => return Err(error),
    }
    Ok(())
}

/// Verifies a checkpoint and returns its offsets, or no offsets if the file is corrupt.
fn verify_checkpoint(disk: &dyn Disk, path: &Path, report: &mut Report) -> Result<Offsets, Error> {
    match read_offsets(disk, path) {
        Ok(offsets) => {
            for (partition, offset) in offsets.iter().filter(|(_, offset)| offset.0 < 0) {
                let fault = Fault::CheckpointEntry(partition.clone());
                report.add(
                    fault,
                    Severity::Wrong,
                    path,
                    None,
                    format!("{partition} has the offset {offset}"),
                );
            }
            Ok(offsets)
        }
        Err(error @ Error::Corrupt { .. }) => {
            report.add_damaged(Fault::Checkpoint, path, &error);
            Ok(Offsets::new())
        }
        Err(error) => Err(error),
    }
}

/// Verifies a file at the top level of the log directory, or reports it as unknown.
fn verify_file(
    disk: &dyn Disk,
    path: &Path,
    name: &str,
    decompressors: &mut Decompressors,
    report: &mut Report,
) -> Result<(), Error> {
    if name == BOOTSTRAP {
        return segment::snapshot(disk, path, decompressors, report);
    }
    if journal::FILE_NAMES.contains(&name) {
        let what = "is a journal, from which the next start or repair completes the active segments";
        report.add(Fault::Leftover, Severity::Left, path, None, what);
        return Ok(());
    }
    if !FILES.contains(&name) && !checkpoint::ALL.contains(&name) && !name.starts_with(CONNECT_PREFIX) {
        report.add(Fault::ForeignFile, Severity::Left, path, None, "is an unknown file");
    }
    Ok(())
}

/// Returns the partition of a current or future replica's directory, and reports any other directory.
fn partition_of(path: &Path, name: &str, report: &mut Report) -> Option<TopicPartition> {
    match TopicPartition::parse_dir(name) {
        Some((topic_partition, DirKind::Current | DirKind::Future)) => return Some(topic_partition),
        Some((_, DirKind::Deleted)) => {
            report.add(Fault::Leftover, Severity::Left, path, None, "is scheduled for deletion")
        }
        Some((_, DirKind::Stray)) => {
            report.add(Fault::Leftover, Severity::Left, path, None, "is a stray partition")
        }
        None => report.add(
            Fault::ForeignDir,
            Severity::Wrong,
            path,
            None,
            "is not named topic-partition: a node refuses to start with it",
        ),
    }
    None
}

/// Reports checkpoint entries above their log's end offset.
fn check_checkpoint_against_ends(path: &Path, offsets: &Offsets, ends: &Offsets, report: &mut Report) {
    for (partition, offset) in offsets {
        let Some(end) = ends.get(partition) else { continue };
        if offset > end {
            let what = format!("{partition} has the offset {offset}, above its log end offset {end}");
            report.add(Fault::CheckpointEntry(partition.clone()), Severity::Wrong, path, None, what);
        }
    }
}

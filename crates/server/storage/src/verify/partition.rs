//! Checks a partition's files for consistency with each other.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use base::ids::{LeaderEpoch, Offset, TopicId};
use wire::compress::Decompressors;

use super::segment::{self, Bounds};
use super::{Fault, Report, Severity};
use crate::disk::{Disk, read_file};
use crate::error::{Error, IoContext};
use crate::file_names::{FileKind, suffix};
use crate::leader_epochs::{self, EpochStart};
use crate::partition_metadata;
use crate::producers::ProducerStateManager;
use crate::scan::BatchInfo;

/// The clean shutdown marker and checkpoint entries, which determine what recovery would trust.
#[derive(Clone, Copy)]
pub(super) struct RecoveryHints {
    /// Whether the last shutdown was clean.
    pub(super) clean: bool,
    /// The checkpointed recovery point.
    pub(super) recovery_point: Option<Offset>,
    /// The checkpointed log start offset.
    pub(super) log_start: Option<Offset>,
    /// Whether the cleaner checkpoint lists the log.
    pub(super) is_compacted: bool,
}

/// The result of verifying a partition.
pub(super) struct VerifiedPartition {
    /// The log end offset, if every segment is readable.
    pub(super) end: Option<Offset>,
    pub(super) topic_id: Option<TopicId>,
}

/// The base offsets of a partition's files, by kind.
#[derive(Default)]
struct PartitionFiles {
    segments: BTreeSet<Offset>,
    snapshots: BTreeSet<Offset>,
    indexes: BTreeMap<FileKind, BTreeSet<Offset>>,
    /// Segments with a `.deleted`, `.cleaned` or `.swap` suffix.
    temporary: BTreeSet<Offset>,
}

/// Verifies the partition directory `dir`, and adds the findings to `report`. Returns the partition's log end offset
/// and topic id, as far as they are known.
pub(super) fn verify(
    disk: &dyn Disk,
    dir: &Path,
    hints: RecoveryHints,
    decompressors: &mut Decompressors,
    report: &mut Report,
) -> Result<VerifiedPartition, Error> {
    report.partitions += 1;
    let files = list_files(disk, dir, decompressors, report)?;
    let epochs = CheckpointedEpochs::read(disk, dir, report)?;
    if files.segments.is_empty() {
        // The directory is created first, so a crash can leave it empty.
        let had_any = hints.clean || hints.recovery_point.is_some() || !epochs.starts.is_empty();
        report.add(Fault::NoSegment, Severity::wrong_if(had_any), dir, None, "has no segment");
    }

    let end = verify_segments(disk, dir, &files, hints, &epochs, decompressors, report)?;

    for (kind, bases) in &files.indexes {
        for base in bases.difference(&files.segments) {
            // The `.log` is renamed before its indexes, so a crash can orphan them.
            let severity = Severity::wrong_if(hints.clean || !files.temporary.contains(base));
            report.add(Fault::Derived, severity, &kind.path(dir, *base), None, "has no segment");
        }
    }

    for at in &files.snapshots {
        verify_producer_snapshot(disk, dir, *at, hints, end, report)?;
    }
    if let (Some(last), Some(end)) = (epochs.starts.last(), end)
        && last.start > end
    {
        let what =
            format!("epoch {} starts at offset {}, above the log end offset {end}", last.epoch, last.start);
        report.add(Fault::Derived, Severity::Wrong, &dir.join(leader_epochs::FILE_NAME), None, what);
    }

    let has_records = end.is_some_and(|end| files.segments.first().is_some_and(|first| end > *first));
    let topic_id = verify_topic_id(disk, dir, has_records, report)?;
    Ok(VerifiedPartition { end, topic_id })
}

/// Sorts a partition's files by kind. Leftover and unknown files are reported with `Severity::Left`, as harmless, and
/// metadata snapshots are verified.
fn list_files(
    disk: &dyn Disk,
    dir: &Path,
    decompressors: &mut Decompressors,
    report: &mut Report,
) -> Result<PartitionFiles, Error> {
    const KNOWN: [&str; 7] = [
        leader_epochs::FILE_NAME,
        partition_metadata::FILE_NAME,
        "quorum-state",
        crate::file_names::COMMITTED_OFFSET_FILE,
        crate::file_names::HALTED_FILE,
        crate::log_start_file::OffsetFile::DELETED.name,
        crate::log_start_file::OffsetFile::TIERED.name,
    ];

    let mut files = PartitionFiles::default();
    for entry in disk.list(dir).context("list", dir)? {
        let (path, name) = (dir.join(&entry.name), entry.name.as_str());
        let suffixes = [suffix::DELETED, suffix::CLEANED, suffix::SWAP];
        match FileKind::parse(name) {
            Some((base, FileKind::Log)) => drop(files.segments.insert(base)),
            Some((base, FileKind::ProducerSnapshot)) => drop(files.snapshots.insert(base)),
            Some((base, kind)) => drop(files.indexes.entry(kind).or_default().insert(base)),
            None if name.ends_with(".checkpoint") => segment::snapshot(disk, &path, decompressors, report)?,
            None if KNOWN.contains(&name) => {}
            None if let Some(original_name) =
                suffixes.iter().find_map(|suffix| name.strip_suffix(suffix)) =>
            {
                if let Some((base, FileKind::Log)) = FileKind::parse(original_name) {
                    files.temporary.insert(base);
                }
                report.add(
                    Fault::Leftover,
                    Severity::Left,
                    &path,
                    None,
                    "is left over from a deletion or compaction",
                );
            }
            None => report.add(Fault::ForeignFile, Severity::Left, &path, None, "is an unknown file"),
        }
    }
    Ok(files)
}

/// Verifies all segments. Returns the log end offset if all segments are readable.
fn verify_segments(
    disk: &dyn Disk,
    dir: &Path,
    files: &PartitionFiles,
    hints: RecoveryHints,
    epochs: &CheckpointedEpochs,
    decompressors: &mut Decompressors,
    report: &mut Report,
) -> Result<Option<Offset>, Error> {
    let bases: Vec<Offset> = files.segments.iter().copied().collect();
    let mut end = None;
    let mut are_all_readable = true;
    let mut checker = EpochChecker::default();
    let mut gaps = Vec::new();
    // A follower can have a compacted log that it has not cleaned itself, so an offset gap inside a segment also marks
    // the log as compacted.
    let mut is_compacted = hints.is_compacted;
    for (at, base) in bases.iter().enumerate() {
        let next = bases.get(at + 1).copied();

        // A segment is trusted if the next startup would not recover it: after a clean shutdown, or if it lies below
        // the recovery point.
        let synced = hints.recovery_point.zip(next).is_some_and(|(point, next)| next <= point);
        let synced_end = hints.recovery_point.unwrap_or(Offset::ZERO);
        let bounds = Bounds { base: *base, next, trusted: hints.clean || synced, synced_end };

        let has = |kind| files.indexes.get(&kind).is_some_and(|bases| bases.contains(base));
        let path = FileKind::Log.path(dir, *base);
        let mut next_offset = *base;
        let mut on_batch = |batch: &BatchInfo, report: &mut Report| {
            is_compacted |= next_offset < batch.base_offset;
            next_offset = batch.next_offset();

            let start = hints.log_start.unwrap_or(batch.base_offset).max(batch.base_offset);
            // A new epoch need not be in the checkpoint until its batches are flushed, because startup adds the epochs
            // of unflushed batches.
            let is_pending = !bounds.trusted
                && batch.base_offset >= synced_end
                && epochs.starts.last().is_none_or(|last| batch.leader_epoch > last.epoch);
            if start <= batch.last_offset && !is_pending {
                checker.on_batch(batch, epochs.at(start), &path, report);
            }
        };
        let segment_end = segment::verify(disk, dir, bounds, &has, decompressors, &mut on_batch, report)?;

        are_all_readable &= segment_end.is_some();
        end = segment_end;
        // Only a trusted segment can prove a gap, because a power loss can take the end of an unsynced segment.
        if bounds.trusted
            && let (Some(segment_end), Some(next)) = (segment_end, next)
            && segment_end < next
        {
            gaps.push((segment_end, next));
        }
    }

    // A gap proves a missing segment only if the log is not compacted, and if the gap does not lie wholly below the
    // log start offset.
    for (start, end) in gaps.into_iter().filter(|(_, end)| !is_compacted && Some(*end) > hints.log_start) {
        let what =
            format!("follows a gap: the segment with the offsets {start} to {} is missing", end.plus(-1));
        report.add(Fault::NoSegment, Severity::Wrong, &FileKind::Log.path(dir, end), Some(0), what);
    }
    checker.finish(&dir.join(leader_epochs::FILE_NAME), report);
    Ok(end.filter(|_| are_all_readable))
}

fn verify_producer_snapshot(
    disk: &dyn Disk,
    dir: &Path,
    at: Offset,
    hints: RecoveryHints,
    log_end: Option<Offset>,
    report: &mut Report,
) -> Result<(), Error> {
    let path = FileKind::ProducerSnapshot.path(dir, at);
    let Some(bytes) = read_file(disk, &path).context("read", &path)? else { return Ok(()) };
    let severity = Severity::wrong_if(hints.clean);
    match ProducerStateManager::from_snapshot(bytes.into(), at, 0, i64::MAX) {
        Err(reason) => report.add(Fault::Derived, severity, &path, None, reason.to_string()),
        Ok(producers) => {
            let last = |(id, entry): (_, &crate::producers::ProducerEntry)| {
                entry.last_batch().map(|batch| (id, batch.last_offset))
            };
            if let Some((id, offset)) = producers.entries().filter_map(last).find(|(_, last)| *last >= at) {
                let what = format!("producer {id} has written at offset {offset}, after the snapshot");
                report.add(Fault::Derived, Severity::Wrong, &path, None, what);
            }
            if log_end.is_some_and(|end| at > end) {
                report.add(Fault::Derived, severity, &path, None, "has an offset above the log end offset");
            }
        }
    }
    Ok(())
}

fn verify_topic_id(
    disk: &dyn Disk,
    dir: &Path,
    has_records: bool,
    report: &mut Report,
) -> Result<Option<TopicId>, Error> {
    let path = dir.join(partition_metadata::FILE_NAME);
    match partition_metadata::read(disk, &path) {
        Ok(None) => {
            // Kafka writes the file shortly after it creates the directory.
            report.add(Fault::TopicId, Severity::wrong_if(has_records), &path, None, "is missing");
            Ok(None)
        }
        Ok(id) => Ok(id),
        Err(error @ Error::Corrupt { .. }) => {
            report.add_damaged(Fault::TopicId, &path, &error);
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

/// The leader epoch checkpoint's entries, which may be out of order.
struct CheckpointedEpochs {
    starts: Vec<EpochStart>,
    /// Whether the checkpoint was parsed and is in order.
    readable: bool,
}

impl CheckpointedEpochs {
    fn read(disk: &dyn Disk, dir: &Path, report: &mut Report) -> Result<Self, Error> {
        let path = dir.join(leader_epochs::FILE_NAME);
        let starts = match leader_epochs::read_entries(disk, &path) {
            Ok(starts) => starts,
            Err(error @ Error::Corrupt { .. }) => {
                report.add_damaged(Fault::Derived, &path, &error);
                return Ok(Self { starts: Vec::new(), readable: false });
            }
            Err(error) => return Err(error),
        };

        let is_out_of_order =
            |pair: &&[EpochStart]| pair[0].epoch >= pair[1].epoch || pair[0].start >= pair[1].start;
        let fault = starts.windows(2).find(is_out_of_order);
        if let Some(pair) = fault {
            let what = format!("epoch {} does not come after epoch {}", pair[1].epoch, pair[0].epoch);
            report.add(Fault::Derived, Severity::Wrong, &path, None, what);
        }
        let readable = fault.is_none();
        Ok(Self { starts, readable })
    }

    /// Looks up `offset` in the checkpoint. Returns `None` if the checkpoint is invalid.
    fn at(&self, offset: Offset) -> Option<EpochLookup> {
        let expected = match (leader_epochs::epoch_of(&self.starts, offset), self.starts.first()) {
            (Some(epoch), _) => EpochLookup::Epoch(epoch),
            (None, Some(first)) => EpochLookup::Before(*first),
            (None, None) => EpochLookup::Nothing,
        };
        self.readable.then_some(expected)
    }
}

/// The result of looking up an offset in the leader epoch checkpoint.
enum EpochLookup {
    Epoch(LeaderEpoch),
    /// The offset precedes this first entry.
    Before(EpochStart),
    Nothing,
}

/// Decides whether a leader epoch mismatch is a corrupt batch or a wrong checkpoint, using the rule that the
/// epochs of batches never decrease.
#[derive(Default)]
struct EpochChecker {
    /// The greatest epoch so far of batches that agree with the checkpoint.
    agreed: Option<LeaderEpoch>,
    /// The previous batch, if it contradicts the checkpoint.
    pending: Option<EpochMismatch>,
    /// The checkpoint's most severe fault. Among faults of equal severity, this is the first.
    checkpoint: Option<(Severity, String)>,
}

/// A batch whose leader epoch contradicts the checkpoint. The next batch decides which of the two is wrong.
struct EpochMismatch {
    epoch: LeaderEpoch,
    /// The epoch according to the checkpoint.
    expected: LeaderEpoch,
    path: PathBuf,
    position: u64,
    what: String,
}

impl EpochChecker {
    /// Compares a batch's leader epoch with `expected`, what the checkpoint has for its offset. A batch without an
    /// epoch is skipped. A mismatch may stay pending until the next batch shows which side is wrong.
    fn on_batch(
        &mut self,
        batch: &BatchInfo,
        expected: Option<EpochLookup>,
        path: &Path,
        report: &mut Report,
    ) {
        let (epoch, offset) = (batch.leader_epoch, batch.base_offset);
        let Some(expected) = expected.filter(|_| epoch.0 >= 0) else { return };

        // If this batch has a lower epoch than the pending batch, the pending batch's epoch is corrupt. Otherwise the
        // checkpoint is wrong.
        match self.pending.take() {
            Some(before) if epoch < before.epoch => {
                Self::report_batch(before.epoch, before.expected, &before.path, before.position, report);
            }
            Some(before) => self.record_checkpoint_fault(Severity::Wrong, before.what),
            None => {}
        }

        let of_batch = format!("the batch at offset {offset} has epoch {epoch}");
        match expected {
            EpochLookup::Epoch(expected) if expected == epoch => self.agreed = self.agreed.max(Some(epoch)),

            // Earlier batches agreed with the checkpoint on a higher epoch, so this batch's epoch is corrupt.
            EpochLookup::Epoch(expected) if self.agreed > Some(epoch) => {
                Self::report_batch(epoch, expected, path, batch.position, report);
            }
            EpochLookup::Epoch(expected) => {
                let (path, position) = (path.to_owned(), batch.position);
                let what = format!("has epoch {expected}, but {of_batch}");
                self.pending = Some(EpochMismatch { epoch, expected, path, position, what });
            }
            // DeleteRecords truncates the epochs at once but checkpoints the log start offset later; a crash
            // can fall between.
            EpochLookup::Before(first) if epoch <= first.epoch => {
                let what = format!("begins at offset {}, as if records before it were deleted", first.start);
                self.record_checkpoint_fault(Severity::Left, what);
            }
            EpochLookup::Before(_) | EpochLookup::Nothing => {
                self.record_checkpoint_fault(Severity::Wrong, format!("has no matching entry; {of_batch}"));
            }
        }
    }

    fn record_checkpoint_fault(&mut self, severity: Severity, what: String) {
        if self.checkpoint.as_ref().is_none_or(|(before, _)| *before < severity) {
            self.checkpoint = Some((severity, what));
        }
    }

    fn report_batch(
        epoch: LeaderEpoch,
        expected: LeaderEpoch,
        path: &Path,
        position: u64,
        report: &mut Report,
    ) {
        let what = format!("the batch has epoch {epoch} among batches of epoch {expected}");
        report.add(Fault::BatchEpoch { epoch: expected }, Severity::Wrong, path, Some(position), what);
    }

    fn finish(mut self, checkpoint: &Path, report: &mut Report) {
        if let Some(pending) = self.pending.take() {
            self.record_checkpoint_fault(Severity::Wrong, pending.what);
        }
        if let Some((severity, what)) = self.checkpoint {
            report.add(Fault::Derived, severity, checkpoint, None, what);
        }
    }
}

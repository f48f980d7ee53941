//! Verifies one segment: each batch's offsets, CRC, records and index entries.

use std::path::Path;

use base::ids::Offset;
use bytes::Bytes;
use wire::batch::{Batch, NO_TIMESTAMP};
use wire::compress::Decompressors;
use wire::record::Records;

use super::indexes::{self, Indexes};
use super::{Fault, Report, Severity};
use crate::disk::{Disk, File, OpenMode, read_full};
use crate::error::{Error, IoContext};
use crate::file_names::FileKind;
use crate::scan::{BadBatch, BatchInfo, Scan, Step};

/// The limit on a batch's uncompressed size, as in Kafka.
const RECORDS_LIMIT: usize = i32::MAX as usize;

/// A segment's offset range in its log.
#[derive(Clone, Copy)]
pub(super) struct Bounds {
    pub(super) base: Offset,
    /// The next segment's base offset; `None` for the active segment.
    pub(super) next: Option<Offset>,
    /// Whether the next startup would trust the segment, and so would not rebuild its indexes.
    pub(super) trusted: bool,
    /// The recovery point. No crash can tear a batch below this offset.
    pub(super) synced_end: Offset,
}

/// A callback for each batch.
pub(super) type OnBatch<'a> = dyn FnMut(&BatchInfo, &mut Report) + 'a;

/// Verifies a segment. Returns its end offset, or `None` if the segment cannot be read to the end. `has` tells whether
/// the segment has an index file of the given kind.
pub(super) fn verify(
    disk: &dyn Disk,
    dir: &Path,
    bounds: Bounds,
    has: &dyn Fn(FileKind) -> bool,
    decompressors: &mut Decompressors,
    on_batch: &mut OnBatch<'_>,
    report: &mut Report,
) -> Result<Option<Offset>, Error> {
    let path = FileKind::Log.path(dir, bounds.base);
    let file = disk.open(&path, OpenMode::Read).context("open", &path)?;
    let length = file.len().context("stat", &path)?;
    report.segments += 1;
    report.bytes += length;

    for kind in [FileKind::OffsetIndex, FileKind::TimeIndex] {
        if !has(kind) {
            report.add(
                Fault::Derived,
                Severity::wrong_if(bounds.trusted),
                &kind.path(dir, bounds.base),
                None,
                "is missing",
            );
        }
    }

    let mut indexes = Indexes::read(disk, dir, bounds.base, bounds.trusted, report)?;
    let mut scan = Scan::new(file.clone(), 0, length);
    let mut end = bounds.base;
    loop {
        // A fault of this kind makes the repair truncate the segment at `end`.
        let fault = Fault::Batch { base: bounds.base, end };
        let (batch, bytes) = match scan.next_verified().context("read", &path)? {
            Step::End => break,
            Step::Batch(found) => found,
            Step::Bad(bad) => {
                // No crash can tear a batch below the recovery point, so damage there is corruption.
                let severity = if end < bounds.synced_end {
                    Severity::Wrong
                } else {
                    severity_of(&*file, &bad, bounds, length).context("read", &path)?
                };
                report.add(fault, severity, &path, Some(bad.position), bad.reason);
                return Ok(None);
            }
        };

        report.batches += 1;
        if let Some(what) = check_offsets(&batch, end, bounds.next) {
            report.add(fault, Severity::Wrong, &path, Some(batch.position), what);
            return Ok(None);
        }
        match verify_records(&batch, bytes, decompressors) {
            Ok(count) => report.records += count,
            Err(what) => report.add(fault, Severity::Wrong, &path, Some(batch.position), what),
        }

        indexes.on_batch(&batch, report);
        on_batch(&batch, report);
        end = batch.next_offset();
    }

    indexes.on_end(report);
    indexes::aborted(disk, dir, (bounds.base, bounds.next.unwrap_or(end)), bounds.trusted, report)?;
    Ok(Some(end))
}

/// Verifies a metadata snapshot, whose first and last batches must be control batches.
pub(super) fn snapshot(
    disk: &dyn Disk,
    path: &Path,
    decompressors: &mut Decompressors,
    report: &mut Report,
) -> Result<(), Error> {
    let file = disk.open(path, OpenMode::Read).context("open", path)?;
    let length = file.len().context("stat", path)?;
    let mut scan = Scan::new(file, 0, length);

    let mut end = Offset(0);
    let mut has_footer = false;
    loop {
        match scan.next_verified().context("read", path)? {
            Step::End => break,
            Step::Bad(bad) => {
                report.add(Fault::MetadataSnapshot, Severity::Wrong, path, Some(bad.position), bad.reason);
                return Ok(());
            }
            Step::Batch((batch, bytes)) => {
                let is_control = Batch::parse(bytes).is_ok_and(|parsed| parsed.attributes().is_control());
                if batch.position == 0 && !is_control {
                    report.add(
                        Fault::MetadataSnapshot,
                        Severity::Wrong,
                        path,
                        Some(0),
                        "has no snapshot header",
                    );
                }
                if let Some(what) = check_offsets(&batch, end, None) {
                    report.add(Fault::MetadataSnapshot, Severity::Wrong, path, Some(batch.position), what);
                }
                if let Err(what) = verify_records(&batch, bytes, decompressors) {
                    report.add(Fault::MetadataSnapshot, Severity::Wrong, path, Some(batch.position), what);
                }
                end = batch.next_offset();
                has_footer = is_control;
            }
        }
    }

    if !has_footer {
        report.add(Fault::MetadataSnapshot, Severity::Wrong, path, Some(length), "has no snapshot footer");
    }
    Ok(())
}

/// Returns an error message if a batch's offsets are out of order or outside its segment's range.
fn check_offsets(batch: &BatchInfo, end: Offset, next: Option<Offset>) -> Option<String> {
    if batch.base_offset < end {
        return Some(format!(
            "batch at offset {} overlaps the preceding data, which ends at offset {end}",
            batch.base_offset
        ));
    }
    next.filter(|next| batch.last_offset >= *next).map(|next| {
        format!("batch ends at offset {}, but the next segment starts at {next}", batch.last_offset)
    })
}

/// Verifies a batch's records and returns their number. An entry of the formats v0 and v1 is not examined, and counts
/// as one record.
fn verify_records(at: &BatchInfo, bytes: &[u8], decompressors: &mut Decompressors) -> Result<u64, String> {
    if at.magic < 2 {
        return Ok(1);
    }
    let wrong = |what: String| format!("batch at offset {}: {what}", at.base_offset);
    let batch = Batch::parse(bytes).map_err(|error| wrong(error.to_string()))?;

    let all = Records::new(&Bytes::copy_from_slice(bytes), decompressors, RECORDS_LIMIT);
    let mut count = 0;
    let mut after = batch.base_offset();
    for record in all.map_err(|error| wrong(error.to_string()))? {
        let record = record.map_err(|error| wrong(error.to_string()))?;
        if record.offset < after || record.offset > batch.last_offset() {
            return Err(wrong(format!("a record has the invalid offset {}", record.offset)));
        }
        if record.timestamp > batch.max_timestamp() && batch.max_timestamp() != NO_TIMESTAMP {
            return Err(wrong(format!(
                "the record at offset {} exceeds the batch's maximum timestamp",
                record.offset
            )));
        }
        after = record.offset.next();
        count += 1;
    }

    match i64::from(batch.record_count()) {
        declared if declared == count => Ok(count as u64),
        declared => Err(wrong(format!("{declared} records declared, {count} found"))),
    }
}

/// Classifies an invalid batch. In an unflushed active segment, a crash can leave a torn last batch or
/// trailing zeros. An invalid batch with other data after it is corruption.
fn severity_of(file: &dyn File, bad: &BadBatch, bounds: Bounds, length: u64) -> std::io::Result<Severity> {
    if bounds.trusted || bounds.next.is_some() {
        return Ok(Severity::Wrong);
    }

    let mut head = [0; 17];
    let filled = read_full(file, &mut head, bad.position)?;
    let declared_end = match wire::batch::LogEntry::peek(&head[..filled]) {
        Ok(entry) => bad.position.saturating_add(entry.size as u64),
        Err(wire::batch::BatchError::Torn { .. }) => length,
        Err(_) => 0,
    };
    if declared_end >= length {
        return Ok(Severity::Left);
    }

    // The batch does not reach the end of the file, so it is harmless only if the rest of the file is zeros.
    let mut rest = vec![0; 64 * 1024];
    let mut position = bad.position;
    while position < length {
        let filled = read_full(file, &mut rest, position)?;
        if filled == 0 || rest[..filled].iter().any(|byte| *byte != 0) {
            return Ok(if filled == 0 { Severity::Left } else { Severity::Wrong });
        }
        position += filled as u64;
    }
    Ok(Severity::Left)
}

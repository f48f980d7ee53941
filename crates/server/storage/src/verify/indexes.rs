//! Compares a segment's indexes with its batches during the scan.
//!
//! An offset index entry holds the last offset and the start position of an append, which may have several
//! batches. A time index entry holds the largest timestamp so far and the offset of the batch that has it.

use std::path::{Path, PathBuf};

use base::ids::Offset;
use bytes::Bytes;
use wire::batch::NO_TIMESTAMP;
use wire::reader::Reader;

use super::{Fault, Report, Severity};
use crate::disk::{Disk, read_file};
use crate::error::{Error, IoContext};
use crate::file_names::FileKind;
use crate::index::{ABORTED_SIZE, AbortedTransaction, Entry, OffsetEntry, TimeEntry};
use crate::scan::BatchInfo;

/// A cursor over one index's entries. Only the first fault of an index is reported.
struct IndexCursor<E> {
    path: PathBuf,
    entries: Vec<E>,
    /// The index of the next entry to compare with the batches.
    at: usize,
    severity: Severity,
}

impl<E: Entry> IndexCursor<E> {
    /// Reads an index and checks its length, padding and order. A fault counts as corruption only if the index is
    /// `trusted`, which means that the next startup would not rebuild it.
    fn read(
        disk: &dyn Disk,
        dir: &Path,
        base: Offset,
        trusted: bool,
        report: &mut Report,
    ) -> Result<Self, Error> {
        let path = E::KIND.path(dir, base);
        let severity = Severity::wrong_if(trusted);
        let bytes = read_file(disk, &path).context("read", &path)?.unwrap_or_default();
        let mut cursor = Self { path, entries: Vec::new(), at: 0, severity };

        if !bytes.len().is_multiple_of(E::SIZE) {
            cursor.fault(
                report,
                bytes.len() / E::SIZE,
                format!("has {} bytes, which is not a multiple of the entry size", bytes.len()),
            );
            return Ok(cursor);
        }

        let mut entries: Vec<&[u8]> = bytes.chunks_exact(E::SIZE).collect();
        // Kafka preallocates the active segment's index with zeros, and trims it at shutdown. The first entry is not
        // counted as padding here, because a real first entry can be all zeros. It is dropped below only if padding
        // alone follows it.
        let is_padding = |entry: &&[u8]| entry.iter().all(|byte| *byte == 0);
        let padding = entries.iter().skip(1).rev().take_while(|entry| is_padding(entry)).count();
        if padding > 0 {
            let filled = entries.len() - padding;
            // Kafka 4.4 leaves the metadata log's indexes untrimmed after a clean shutdown.
            let is_metadata = cursor
                .path
                .parent()
                .is_some_and(|dir| dir.ends_with(format!("{}-0", crate::file_names::METADATA_TOPIC)));
            if !is_metadata {
                cursor.fault(report, filled, format!("ends in {padding} entries that are all zeros"));
            }
            entries.truncate(filled);
            if filled == 1 && is_padding(&entries[0]) {
                entries.clear();
            }
        }

        cursor.entries = entries.into_iter().map(|entry| E::decode(base, entry)).collect();
        let is_out_of_order = |pair: &[E]| pair[0].key() >= pair[1].key();
        if let Some(at) = cursor.entries.windows(2).position(is_out_of_order) {
            cursor.fault(report, at + 1, "has an entry that is not greater than the previous one".to_owned());
        }
        Ok(cursor)
    }

    fn next(&self) -> Option<E> {
        self.entries.get(self.at).copied()
    }

    /// Reports a fault at the entry with the index `at`, and skips the remaining entries.
    fn fault(&mut self, report: &mut Report, at: usize, what: String) {
        report.add(Fault::Derived, self.severity, &self.path, Some((at * E::SIZE) as u64), what);
        self.at = self.entries.len();
    }
}

/// The cursors over a segment's offset and time indexes.
pub(super) struct Indexes {
    offsets: IndexCursor<OffsetEntry>,
    times: IndexCursor<TimeEntry>,
    /// The last offset from the current offset index entry, until a batch ends there.
    expected_last_offset: Option<Offset>,
    /// The greatest timestamp so far.
    max_timestamp: i64,
}

impl Indexes {
    pub(super) fn read(
        disk: &dyn Disk,
        dir: &Path,
        base: Offset,
        trusted: bool,
        report: &mut Report,
    ) -> Result<Self, Error> {
        Ok(Self {
            offsets: IndexCursor::read(disk, dir, base, trusted, report)?,
            times: IndexCursor::read(disk, dir, base, trusted, report)?,
            expected_last_offset: None,
            max_timestamp: NO_TIMESTAMP,
        })
    }

    /// Checks the index entries for the next batch.
    pub(super) fn on_batch(&mut self, batch: &BatchInfo, report: &mut Report) {
        self.offset_entry(batch, report);

        self.max_timestamp = self.max_timestamp.max(batch.max_timestamp);
        while let Some(entry) = self.times.next().filter(|entry| entry.offset <= batch.last_offset) {
            if entry.timestamp != self.max_timestamp {
                let what = format!(
                    "has timestamp {} for offset {}, but the maximum timestamp up to that offset is {}",
                    entry.timestamp, entry.offset, self.max_timestamp
                );
                return self.times.fault(report, self.times.at, what);
            }
            self.times.at += 1;
        }
    }

    /// Checks that the next offset index entry points at the start of a batch, and that some batch ends at the entry's
    /// offset.
    fn offset_entry(&mut self, batch: &BatchInfo, report: &mut Report) {
        if let Some(entry) = self.offsets.next() {
            let position = u64::from(entry.position);
            if position < batch.position || (position == batch.position && entry.offset < batch.base_offset) {
                let what = format!(
                    "maps offset {} to position {position}, where no such batch starts",
                    entry.offset
                );
                self.expected_last_offset = None;
                return self.offsets.fault(report, self.offsets.at, what);
            }
            if position == batch.position {
                self.expected_last_offset = Some(entry.offset);
                self.offsets.at += 1;
            }
        }

        match self.expected_last_offset {
            Some(offset) if offset < batch.last_offset => {
                let what =
                    format!("has an entry for offset {offset}, but the batch ends at {}", batch.last_offset);
                self.expected_last_offset = None;
                let at = self.offsets.at.saturating_sub(1);
                self.offsets.fault(report, at, what);
            }
            Some(offset) if offset == batch.last_offset => self.expected_last_offset = None,
            Some(_) | None => {}
        }
    }

    /// Reports the entries that remain after the last batch.
    pub(super) fn on_end(&mut self, report: &mut Report) {
        if let Some(entry) = self.offsets.next() {
            let what = format!(
                "maps offset {} to position {}, past the segment's end",
                entry.offset, entry.position
            );
            self.offsets.fault(report, self.offsets.at, what);
        }
        if let Some(entry) = self.times.next() {
            let what = format!(
                "has timestamp {} for offset {}, past the segment's end",
                entry.timestamp, entry.offset
            );
            self.times.fault(report, self.times.at, what);
        }
    }
}

/// Verifies the transaction index. The entries' markers must be in order and within the segment's offsets. A fault
/// counts as corruption only if the index is `trusted`, which means that the next startup would not rebuild it.
pub(super) fn aborted(
    disk: &dyn Disk,
    dir: &Path,
    (base, end): (Offset, Offset),
    trusted: bool,
    report: &mut Report,
) -> Result<(), Error> {
    const VERSION: i16 = 0;
    let path = FileKind::TransactionIndex.path(dir, base);
    let Some(bytes) = read_file(disk, &path).context("read", &path)? else { return Ok(()) };
    let severity = Severity::wrong_if(trusted);

    let length = bytes.len();
    let versions = bytes.chunks(ABORTED_SIZE).map(|entry| Reader::new(Bytes::copy_from_slice(entry)).i16());
    let bad = versions.enumerate().find(|(_, version)| !matches!(version, Ok(VERSION)));
    if !length.is_multiple_of(ABORTED_SIZE) || bad.is_some() {
        let at = bad.map_or(length / ABORTED_SIZE, |(at, _)| at);
        report.add(Fault::Derived, severity, &path, Some((at * ABORTED_SIZE) as u64), "has an invalid entry");
        return Ok(());
    }

    let mut previous_marker = base.0 - 1;
    for (at, entry) in AbortedTransaction::decode_all(bytes).into_iter().enumerate() {
        let marker = entry.last_offset;
        let is_valid = entry.first_offset <= marker && previous_marker < marker.0 && marker < end;
        if !is_valid || entry.producer_id.0 < 0 || entry.last_stable.0 > marker.0 + 1 {
            let what = format!(
                "has an invalid aborted transaction of producer {}, offsets {} to {marker}",
                entry.producer_id, entry.first_offset
            );
            report.add(Fault::Derived, severity, &path, Some((at * ABORTED_SIZE) as u64), what);
            return Ok(());
        }
        previous_marker = marker.0;
    }
    Ok(())
}

//! Offset, time and transaction indexes, and whether they agree with their segment.
//!
//! ```text
//! .index      | offset - base offset: i32 | position: i32 |              8 bytes an entry
//! .timeindex  | timestamp: i64 | offset - base offset: i32 |            12
//! .txnindex   | version: i16 | producer id | first | last | LSO: i64 |  34
//! ```
//! The index file of an active segment is longer than its entries, and the rest is zeros.

use std::collections::BTreeMap;
use std::path::Path;

use base::ids::Offset;
use wire::batch::{Batch, NO_TIMESTAMP};
use wire::compress::Decompressors;
use wire::record::Records;

use super::segment::{DECOMPRESSED_LIMIT, Segment};
use super::{Fault, Report, absolute, read, unreadable};
use crate::console::Console;
use crate::failure::{Result, failed};

const OFFSET_ENTRY: usize = 8;
const TIME_ENTRY: usize = 12;
const TRANSACTION_ENTRY: usize = 34;

fn be_i32(bytes: &[u8]) -> i32 {
    i32::from_be_bytes(*bytes.first_chunk().expect("entries are long enough"))
}

fn be_i64(bytes: &[u8]) -> i64 {
    i64::from_be_bytes(*bytes.first_chunk().expect("entries are long enough"))
}

fn print_sanity_passed(path: &Path, console: &mut Console) {
    console.line(format_args!("{} passed sanity check.", path.display()));
}

/// Prints an offset index, and compares it with its segment. Batches larger than `max_batch` bytes are not compared.
///
/// `base` is the segment's base offset. `verify_only` compares without printing the entries, and `sanity_only` checks
/// only the file's length.
pub(super) fn dump_offsets(
    path: &Path,
    base: Offset,
    (verify_only, sanity_only, max_batch): (bool, bool, u64),
    report: &mut Report,
    console: &mut Console,
) -> Result<()> {
    let bytes = read(path)?;
    if bytes.len() < OFFSET_ENTRY {
        console.line(format_args!("{} is empty.", path.display()));
        return Ok(());
    }

    if sanity_only {
        if bytes.len() % OFFSET_ENTRY != 0 {
            return failed(format!(
                "Index file {} is corrupt, found {} bytes which is neither positive nor a multiple of {OFFSET_ENTRY}.",
                path.display(),
                bytes.len()
            ));
        }
        print_sanity_passed(path, console);
        return Ok(());
    }

    let mut segment = Segment::open(&path.with_extension("log"))?;
    let mut mismatches = BTreeMap::new();
    for (place, entry) in bytes.as_chunks::<OFFSET_ENTRY>().0.iter().enumerate() {
        let (offset, position) = (base.plus(be_i32(entry).into()), be_i32(&entry[4..]));

        // The zeros after the last entry begin here.
        if offset == base && place > 0 {
            break;
        }
        let found = last_offset_at(&mut segment, position, Some(max_batch));
        if found.is_some_and(|found| found != offset) {
            mismatches.insert(offset, found.unwrap_or(Offset::NONE));
        }
        if !verify_only {
            console.line(format_args!("offset: {offset} position: {position}"));
        }
    }
    report.add(Fault::OffsetMismatch, path, mismatches.into_iter().rev());
    Ok(())
}

/// Returns the last offset of the batch at `position`, if there is one.
fn last_offset_at(segment: &mut Segment, position: i32, limit: Option<u64>) -> Option<Offset> {
    segment.position = u64::try_from(position).ok().filter(|at| *at < segment.length())?;
    let (_, bytes) = segment.next(limit).ok()??;
    Batch::parse(&bytes).ok().map(|batch| batch.last_offset())
}

/// Prints a time index, and compares it with its segment.
///
/// `base` is the segment's base offset. `verify_only` compares without printing the entries, and `sanity_only` checks
/// the index without reading the segment.
pub(super) fn dump_times(
    path: &Path,
    base: Offset,
    (verify_only, sanity_only): (bool, bool),
    report: &mut Report,
    console: &mut Console,
) -> Result<()> {
    let bytes = read(path)?;
    let entry = |entry: &[u8; TIME_ENTRY]| (be_i64(entry), base.plus(be_i32(&entry[8..]).into()));
    if sanity_only {
        check_times(path, base, &bytes)?;
        print_sanity_passed(path, console);
        return Ok(());
    }

    let mut batches = Batches::read(&path.with_extension("log"))?;
    let (mut mismatches, mut out_of_order, mut not_found) = (Vec::new(), Vec::new(), Vec::new());
    let mut previous_timestamp = NO_TIMESTAMP;
    for (place, (timestamp, offset)) in bytes.as_chunks().0.iter().map(entry).enumerate() {
        // The zeros after the last entry begin here.
        if offset == base && place > 0 {
            break;
        }
        match batches.ending_from(offset) {
            Some((last, position)) if last == offset => {
                // Compaction leaves empty batches that keep their timestamp. Kafka's tool reports these too.
                let newest = batches.newest_record(position);
                if newest != timestamp {
                    mismatches.push((timestamp, newest));
                }
                if previous_timestamp >= timestamp {
                    out_of_order.push((timestamp, previous_timestamp));
                }
            }
            found => not_found.push((offset, found.map_or(Offset::NONE, |(last, _)| last))),
        }
        if !verify_only {
            console.line(format_args!("timestamp: {timestamp} offset: {offset}"));
        }
        previous_timestamp = timestamp;
    }

    report.add(Fault::TimeMismatch, path, mismatches);
    report.add(Fault::TimeOrder, path, out_of_order);
    report.add(Fault::OffsetNotFound, path, not_found);
    Ok(())
}

fn check_times(path: &Path, base: Offset, bytes: &[u8]) -> Result<()> {
    let file = path.display();
    let corrupt = |why: String| failed(format!("Corrupt time index found, time index file ({file}) {why}"));
    let (entries, _) = bytes.as_chunks::<TIME_ENTRY>();
    if let (Some(first), Some(last)) = (entries.first(), entries.last()) {
        let (first, last, last_offset) = (be_i64(first), be_i64(last), base.plus(be_i32(&last[8..]).into()));
        if last < first {
            return corrupt(format!(
                "has non-zero size but the last timestamp is {last} which is less than the first timestamp {first}"
            ));
        }
        if last_offset < base {
            return corrupt(format!(
                "has non-zero size but the last offset is {last_offset} which is less than the first offset {base}"
            ));
        }
    }

    match bytes.len() % TIME_ENTRY {
        0 => Ok(()),
        _ => failed(format!(
            "Time index file {} is corrupt, found {} bytes which is neither positive nor a multiple of {TIME_ENTRY}",
            absolute(path),
            bytes.len()
        )),
    }
}

/// The batches of a segment, for checking a time index.
struct Batches {
    segment: Segment,
    /// The last offset and the file position of each batch.
    positions: Vec<(Offset, u64)>,
    decompressors: Decompressors,
}

impl Batches {
    fn read(path: &Path) -> Result<Self> {
        let mut segment = Segment::open(path)?;
        let mut positions = Vec::new();
        while let Some((position, bytes)) = segment.next(None).map_err(|error| unreadable(path, &error))? {
            let Ok(batch) = Batch::parse(&bytes) else { break };
            positions.push((batch.last_offset(), position));
        }
        Ok(Self { segment, positions, decompressors: Decompressors::new() })
    }

    /// Returns the last offset and position of the first batch that ends at or after `offset`.
    fn ending_from(&self, offset: Offset) -> Option<(Offset, u64)> {
        self.positions.get(self.positions.partition_point(|(last, _)| *last < offset)).copied()
    }

    /// The largest timestamp of the records of the batch at `position`.
    fn newest_record(&mut self, position: u64) -> i64 {
        self.segment.position = position;
        let Ok(Some((_, bytes))) = self.segment.next(None) else { return NO_TIMESTAMP };
        let records = Records::new(&bytes, &mut self.decompressors, DECOMPRESSED_LIMIT);
        let times = records.into_iter().flatten().map_while(|record| Some(record.ok()?.timestamp));
        times.max().unwrap_or(NO_TIMESTAMP)
    }
}

/// Prints the aborted transaction index. A missing file is empty, and a partial last entry is ignored.
pub(super) fn dump_transactions(path: &Path, console: &mut Console) -> Result<()> {
    let bytes = if path.exists() { read(path)? } else { Vec::new() };
    for entry in bytes.as_chunks::<TRANSACTION_ENTRY>().0 {
        let version = i16::from_be_bytes([entry[0], entry[1]]);
        if version > 0 {
            return failed(format!(
                "Unexpected aborted transaction version {version} in transaction index {}, current version is 0",
                absolute(path)
            ));
        }
        console.line(format_args!(
            "version: {version} producerId: {} firstOffset: {} lastOffset: {} lastStableOffset: {}",
            be_i64(&entry[2..]),
            be_i64(&entry[10..]),
            be_i64(&entry[18..]),
            be_i64(&entry[26..])
        ));
    }
    Ok(())
}

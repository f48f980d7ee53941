//! Batches and records of a segment or of a metadata snapshot.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use bytes::Bytes;
use wire::batch::{BATCH_HEADER_SIZE, Batch, BatchError, LogEntry, TimestampType};
use wire::compress::Decompressors;
use wire::record::{Record, Records};

use super::decode::{Decoder, control};
use super::{Fault, Report, unreadable};
use crate::console::Console;
use crate::failure::Result;
use crate::progress;

/// How much is printed.
pub(super) struct Depth {
    /// Whether each record is printed, and not only each batch.
    pub(super) deep: bool,
    /// The decoder of keys and values, if those are printed.
    pub(super) contents: Option<Decoder>,
    /// Print only the key and value of each record.
    pub(super) skip_metadata: bool,
}

/// The size limit of a decompressed batch, against decompression bombs.
pub(crate) const DECOMPRESSED_LIMIT: usize = 1 << 30;

/// Reads the batches of a file, one after another.
pub(crate) struct Segment {
    file: File,
    length: u64,
    pub(crate) position: u64,
}

impl Segment {
    pub(crate) fn open(path: &Path) -> Result<Self> {
        let opened = File::open(path).and_then(|file| Ok((file.metadata()?.len(), file)));
        let (length, file) = opened.map_err(|error| unreadable(path, &error))?;
        Ok(Self { file, length, position: 0 })
    }

    /// Returns the size of the file in bytes.
    pub(super) fn length(&self) -> u64 {
        self.length
    }

    /// Returns the next complete batch with its position, or `None` at the end of the valid bytes.
    pub(crate) fn next(&mut self, limit: Option<u64>) -> std::io::Result<Option<(u64, Bytes)>> {
        let position = self.position;
        let left = self.length - position;
        let mut head = vec![0; BATCH_HEADER_SIZE.min(left as usize)];
        self.file.read_exact_at(&mut head, position)?;
        let Ok(entry) = LogEntry::peek(&head) else { return Ok(None) };
        if entry.size as u64 > left || limit.is_some_and(|limit| entry.size as u64 > limit) {
            return Ok(None);
        }

        let mut bytes = vec![0; entry.size];
        self.file.read_exact_at(&mut bytes, position)?;
        self.position += entry.size as u64;
        Ok(Some((position, Bytes::from(bytes))))
    }
}

/// Prints the batches in the first `max_bytes` of a file, and adds the gaps between its offsets to `report`.
pub(super) fn dump(
    path: &Path,
    depth: &Depth,
    max_bytes: u64,
    report: &mut Report,
    console: &mut Console,
) -> Result<()> {
    let mut segment = Segment::open(path)?;
    let is_cut = max_bytes < segment.length;
    segment.length = segment.length.min(max_bytes);
    let length = segment.length;

    let bar = progress::bar(length, "bytes");
    let mut decompressors = Decompressors::new();
    let mut gaps = Gaps::new();
    while !console.is_closed() {
        // `None` sets no limit on the size of a batch.
        let batch = segment.next(None).map_err(|error| unreadable(path, &error))?;
        let Some((position, bytes)) = batch else { break };
        bar.set_position(segment.position);
        match Batch::parse(&bytes) {
            Ok(batch) => {
                console.line(format_args!("{}", batch_line(&batch, position)));
                if depth.deep {
                    dump_records(&batch, &bytes, depth, &mut decompressors, &mut gaps, console)?;
                }
            }
            Err(BatchError::LegacyMagic(magic)) => {
                let entry = LogEntry::peek(&bytes).expect("the segment gave a whole entry");
                console.line(format_args!(
                    "offset: {} position: {position} size: {} magic: {magic}",
                    entry.offset, entry.size
                ));
            }
            Err(_) => {
                // The batch is corrupt, so its length cannot be trusted to find the next one.
                segment.position = position;
                break;
            }
        }
    }

    bar.finish_and_clear();

    // If `max_bytes` has cut the file, the bytes that are left may be part of an intact batch, and are not reported.
    if segment.position < length && !is_cut {
        let invalid = length - segment.position;
        console.line(format_args!("Found {invalid} invalid bytes at the end of {}", file_name(path)));
    }
    report.add(Fault::Gap, path, gaps.pairs);
    Ok(())
}

fn file_name(path: &Path) -> std::borrow::Cow<'_, str> {
    path.file_name().map(|name| name.to_string_lossy()).unwrap_or_default()
}

/// Non-consecutive record offsets. As in Kafka, every file is assumed to start at offset 0.
struct Gaps {
    last: i64,
    pairs: BTreeMap<i64, i64>,
}

impl Gaps {
    fn new() -> Self {
        Self { last: -1, pairs: BTreeMap::new() }
    }

    fn record(&mut self, offset: i64) {
        let last = std::mem::replace(&mut self.last, offset);
        if offset != last.wrapping_add(1) {
            self.pairs.insert(last, offset);
        }
    }
}

/// Formats a batch header as Kafka does.
fn batch_line(batch: &Batch<'_>, position: u64) -> String {
    let attributes = batch.attributes();
    let horizon = match batch.delete_horizon() {
        Some(at) => format!("OptionalLong[{at}]"),
        None => "OptionalLong.empty".to_owned(),
    };
    let codec = match attributes.compression() {
        Ok(codec) => codec.name().to_owned(),
        Err(id) => format!("unknown({id})"),
    };
    format!(
        "baseOffset: {} lastOffset: {} count: {} baseSequence: {} lastSequence: {} producerId: {} producerEpoch: {} \
         partitionLeaderEpoch: {} isTransactional: {} isControl: {} deleteHorizonMs: {horizon} position: {position} \
         {}: {} size: {} magic: {} compresscodec: {codec} crc: {} isvalid: {}",
        batch.base_offset(),
        batch.last_offset(),
        batch.record_count(),
        batch.base_sequence(),
        batch.last_sequence(),
        batch.producer_id(),
        batch.producer_epoch(),
        batch.partition_leader_epoch(),
        attributes.is_transactional(),
        attributes.is_control(),
        time_name(batch),
        batch.max_timestamp(),
        batch.size(),
        batch.magic(),
        batch.crc(),
        batch.is_crc_valid(),
    )
}

fn time_name(batch: &Batch<'_>) -> &'static str {
    match batch.attributes().timestamp_type() {
        TimestampType::CreateTime => "CreateTime",
        TimestampType::LogAppendTime => "LogAppendTime",
    }
}

/// Prints a line for each record of a batch, whose encoded form is `bytes`. Records that cannot be read are reported
/// on standard error, and the dump goes on.
fn dump_records(
    batch: &Batch<'_>,
    bytes: &Bytes,
    depth: &Depth,
    decompressors: &mut Decompressors,
    gaps: &mut Gaps,
    console: &mut Console,
) -> Result<()> {
    let records = match Records::new(bytes, decompressors, DECOMPRESSED_LIMIT) {
        Ok(records) => records,
        Err(error) => {
            let (from, to) = (batch.base_offset(), batch.last_offset());
            console.error(format_args!("The records of offsets {from} to {to} cannot be read: {error}"));
            return Ok(());
        }
    };
    for record in records {
        match record {
            Ok(record) => {
                gaps.record(record.offset.0);
                let head = record_head(batch, &record, depth);
                console.data(head.as_bytes());
                let contents = record_contents(batch, &record, depth)?;
                let bar = if head.is_empty() && !contents.is_empty() { "|" } else { "" };
                console.line(format_args!("{bar}{contents}"));
            }
            Err(error) => console.error(format_args!("A record cannot be read: {error}")),
        }
    }
    Ok(())
}

/// Formats a record's metadata as Kafka does. Empty with `skip_metadata`.
fn record_head(batch: &Batch<'_>, record: &Record, depth: &Depth) -> String {
    if depth.skip_metadata {
        return String::new();
    }
    let size = |field: &Option<Bytes>| field.as_ref().map_or(-1, |bytes| bytes.len() as i64);
    let sequence = match batch.base_sequence() {
        sequence if sequence.0 < 0 => sequence,
        // Derive the sequence from the offset delta, which compaction preserves.
        sequence => sequence.advanced((record.offset.0 - batch.base_offset().0) as i32),
    };

    let keys: Vec<String> = record.headers.iter().map(|header| text(&header.key)).collect();
    let mut head = format!(
        "| offset: {} {}: {} keySize: {} valueSize: {} sequence: {sequence} headerKeys: [{}]",
        record.offset,
        time_name(batch),
        record.timestamp,
        size(&record.key),
        size(&record.value),
        keys.join(",")
    );
    if batch.attributes().is_control() {
        let contents = control(record).unwrap_or_else(|error| format!("cannot be read: {error}"));
        let _ = write!(head, " {contents}");
    }
    head
}

/// Formats the key and the value, each after a blank. Returns an empty text for a control record.
fn record_contents(batch: &Batch<'_>, record: &Record, depth: &Depth) -> Result<String> {
    let mut contents = String::new();
    if let (Some(decoder), false) = (depth.contents, batch.attributes().is_control()) {
        let (key, payload) = decoder.decode(record)?;
        if let Some(key) = key {
            let _ = write!(contents, " key: {key}");
        }
        if let Some(payload) = payload {
            let _ = write!(contents, " payload: {payload}");
        }
    }
    Ok(contents)
}

fn text(bytes: &Bytes) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

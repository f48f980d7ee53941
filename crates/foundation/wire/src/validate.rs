//! The leader's validation of a produced batch (Kafka's `LogValidator`): accepts it unchanged, rewrites it,
//! or rejects it with Apache Kafka 4.3.0's error code and message. It is a pure function of the bytes, the
//! topic configs and the time.
//!
//! ```text
//! request bytes ── only_batch ──► Batch ── validate ──► Accepted { header, rewritten payload? }
//!                     │                       │
//!                     └──────── Refused ◄─────┘
//! ```
//! A batch can be invalid in several ways but gets one error, so the order of the checks matters: base
//! offset, size, CRC, codec, counts, batch type, then each record. Uncompressed records are read in place,
//! and compressed ones through a fixed window. As in Kafka, a batch that keeps its codec is read in lenient
//! mode. The log checks offsets and producer state later.

use base::error_code::ErrorCode;
use base::ids::PartitionIndex;
use base::time::WallTime;

use crate::batch::{Batch, BatchHeader, TimestampType};
use crate::compress::{Compression, CompressionType, Compressors, Decompressors};

mod records;
mod rejection;
mod request;
mod rewrite;

pub use rejection::{RecordError, Refused};
pub use request::only_batch;

use records::Checks;

/// The topic configs that apply to validation.
#[derive(Clone, Debug)]
pub struct AppendRules<'a> {
    /// The topic's name, for messages.
    pub topic: &'a str,
    /// The partition, for messages.
    pub partition: PartitionIndex,
    /// `max.message.bytes`: the largest batch size, including the header.
    pub max_message_bytes: usize,
    /// `segment.bytes`: a batch must fit into one segment.
    pub segment_bytes: usize,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// `message.timestamp.before.max.ms`: how much older than now a record may be.
    pub timestamp_before_max_ms: i64,
    /// `message.timestamp.after.max.ms`: how much newer than now a record may be.
    pub timestamp_after_max_ms: i64,
    /// `compression.type` with its level; `None` keeps what the producer chose.
    pub compression: Option<Compression>,
    /// Whether `cleanup.policy` has `compact`, so that every record needs a key.
    pub compacted: bool,
    /// Skips record validation for a compressed batch that needs no rewrite. Kafka never skips validation, because a
    /// client could then store records without keys, or with timestamps that break retention and lookups by time.
    pub trust_headers: bool,
}

/// Contexts and buffers that are reused from batch to batch.
#[derive(Default)]
pub struct Scratch {
    /// The contexts for reading compressed batches.
    pub decompressors: Decompressors,
    /// The contexts for recompressing a batch with the topic's codec.
    pub compressors: Compressors,
}

/// A batch that may be appended once base offset and leader epoch are stamped into its header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Accepted {
    /// The header to write. The bytes are the client's, unless a timestamp or the payload had to change.
    pub header: BatchHeader,
    /// The payload to write instead of the client's; `None` if it is unchanged.
    pub rewritten: Option<Vec<u8>>,
    /// The number of records, and so of offsets.
    pub record_count: i32,
    /// The largest timestamp in ms, the log append time if the topic uses it, or -1.
    pub max_timestamp: i64,
    /// The index of the first record whose timestamp is `max_timestamp`.
    pub index_of_max_timestamp: i32,
    /// The response's log append time, if the topic uses `LogAppendTime`.
    pub log_append_time: Option<i64>,
}

/// Validates a client's batch.
///
/// # Errors
/// The error for the Produce response.
pub fn validate(
    batch: &Batch<'_>,
    rules: &AppendRules<'_>,
    now: WallTime,
    scratch: &mut Scratch,
) -> Result<Accepted, Box<Refused>> {
    let source = check_envelope(batch, rules)?;
    let target = rules.compression.unwrap_or(Compression::with_default_level(source));
    let accepted = if source != target.compression_type() {
        rewrite::rewrite(batch, rules, now, target, scratch)?
    } else if source != CompressionType::None && rules.trust_headers {
        records::trust_header(batch, rules, now)?
    } else {
        records::validate_records(batch, rules, now, scratch)?
    };

    // Recompression changes the size, so this check comes last.
    if accepted.header.view().size() > rules.segment_bytes {
        return Err(Refused::without_log_start(ErrorCode::RECORD_LIST_TOO_LARGE));
    }
    Ok(accepted)
}

/// Checks the header fields and the CRC, and returns the codec.
fn check_envelope(batch: &Batch<'_>, rules: &AppendRules<'_>) -> Result<CompressionType, Box<Refused>> {
    if batch.base_offset().0 != 0 {
        return Err(Refused::of(ErrorCode::INVALID_RECORD));
    }
    if batch.size() > rules.max_message_bytes {
        return Err(Refused::without_log_start(ErrorCode::MESSAGE_TOO_LARGE));
    }
    if !batch.is_crc_valid() {
        return Err(Refused::without_log_start(ErrorCode::CORRUPT_MESSAGE));
    }
    let compression = batch.attributes().compression();
    let compression = compression.map_err(|_| Refused::of(ErrorCode::UNKNOWN_SERVER_ERROR))?;

    let count = batch.record_count();
    let valid = count > 0
        && i64::from(count) == i64::from(batch.last_offset_delta()) + 1
        && !batch.attributes().is_control()
        && !(batch.has_producer_id() && batch.base_sequence().0 < 0);
    if valid { Ok(compression) } else { Err(Refused::of(ErrorCode::INVALID_RECORD)) }
}

/// Builds the result for a batch whose records passed all checks.
fn conclude(
    header: BatchHeader,
    rewritten: Option<Vec<u8>>,
    checks: Checks<'_>,
) -> Result<Accepted, Box<Refused>> {
    let record_count = header.view().record_count();
    let log_append_time = checks.log_append_time();
    let (max_timestamp, index_of_max_timestamp) = match log_append_time {
        Some(now) => (now, 0),
        None => (checks.max_timestamp, checks.index_of_max_timestamp),
    };
    Ok(Accepted { header, rewritten, record_count, max_timestamp, index_of_max_timestamp, log_append_time })
}

#[cfg(test)]
mod tests;

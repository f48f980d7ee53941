//! Batch validation on the leader.

use std::cell::{Cell, RefCell};

use base::error_code::ErrorCode;
use base::time::Now;
use bytes::Bytes;
use wire::batch::{BATCH_HEADER_SIZE, Batch, BatchHeader, TimestampType};
use wire::record::{Reading, RecordCursor};
use wire::validate::{AppendRules, Refused, Scratch};

use super::{AppendRefusal, Origin, RecordError};
use crate::config::LogConfig;
use crate::file_names::TopicPartition;

/// A batch in its final form, except for its base offset and leader epoch.
pub(super) struct ValidatedBatch {
    pub(super) header: BatchHeader,
    /// The bytes after the header.
    pub(super) payload: Bytes,
}

thread_local! {
    /// Codec contexts and buffers. No state is kept between batches, so all logs of a thread share one set.
    static SCRATCH: RefCell<Scratch> = RefCell::default();
    /// The count that [`take_codec_bytes`] returns.
    static CODEC_BYTES: Cell<u64> = const { Cell::new(0) };
}

/// Returns how many bytes this thread has decompressed or compressed for clients' batches since the last call.
#[inline]
pub fn take_codec_bytes() -> u64 {
    CODEC_BYTES.take()
}

/// Applies Kafka's full validation to a client's batch. Internal batches get only the size and CRC checks.
pub(super) fn validate(
    log: &TopicPartition,
    config: &LogConfig,
    now: Now,
    bytes: &Bytes,
    origin: Origin,
) -> Result<ValidatedBatch, AppendRefusal> {
    let batch = Batch::parse(bytes)
        .map_err(|error| AppendRefusal::because(ErrorCode::CORRUPT_MESSAGE, error.to_string()))?;
    let payload = bytes.slice(BATCH_HEADER_SIZE..batch.size());

    if origin == Origin::Client {
        if !batch.attributes().is_compressed() {
            return validate_client_batch(log, config, now, &batch, payload);
        }

        // `CODEC_BYTES` counts this thread's decompression and recompression work. The decompressed bytes are counted
        // even if the batch is rejected.
        let output_bytes = || SCRATCH.with_borrow(|scratch| scratch.decompressors.output_bytes());
        let before = output_bytes();
        let validated = validate_client_batch(log, config, now, &batch, payload);
        CODEC_BYTES.set(CODEC_BYTES.get() + output_bytes() - before);
        return validated;
    }

    if batch.size() > config.max_message_bytes as usize {
        let reason =
            format!("batch of {} bytes exceeds the limit of {}", batch.size(), config.max_message_bytes);
        return Err(AppendRefusal::because(ErrorCode::MESSAGE_TOO_LARGE, reason));
    }
    if !batch.is_crc_valid() || batch.last_offset_delta() < 0 {
        let reason = "the batch has an invalid CRC or invalid offsets";
        return Err(AppendRefusal::because(ErrorCode::CORRUPT_MESSAGE, reason));
    }

    let mut header = batch.header();
    let is_coordinator = matches!(origin, Origin::Coordinator | Origin::EpochMarker);
    if is_coordinator && config.message_timestamp_type == TimestampType::LogAppendTime {
        header.set_max_timestamp(TimestampType::LogAppendTime, now.wall.0);
    }
    Ok(ValidatedBatch { header, payload })
}

/// Validates every record of a client's batch. Returns the header and the payload to append, which is a new one if
/// validation has rewritten the records.
fn validate_client_batch(
    log: &TopicPartition,
    config: &LogConfig,
    now: Now,
    batch: &Batch<'_>,
    payload: Bytes,
) -> Result<ValidatedBatch, AppendRefusal> {
    // Oversized records are looked for first, so that full validation never decompresses them. A wrong CRC is
    // left for full validation to report.
    if let Some(limit) = config.max_decompressed_bytes.filter(|_| batch.attributes().is_compressed())
        && batch.is_crc_valid()
        && let Some(length) = SCRATCH.with_borrow_mut(|scratch| {
            RecordCursor::new(batch, Reading::Lenient, &mut scratch.decompressors)
                .ok()?
                .first_longer_than(limit)
        })
    {
        let message = format!("A record of {length} bytes exceeds max.decompressed.message.bytes={limit}");
        return Err(AppendRefusal::new(ErrorCode::INVALID_RECORD, message));
    }

    // `trust_headers` would skip the validation of a compressed batch's records. A client could then store records
    // without keys, or with timestamps that break retention.
    let rules = AppendRules {
        topic: &log.topic,
        partition: log.partition,
        max_message_bytes: config.max_message_bytes as usize,
        segment_bytes: config.segment_bytes as usize,
        timestamp_type: config.message_timestamp_type,
        timestamp_before_max_ms: config.timestamp_before_max_ms,
        timestamp_after_max_ms: config.timestamp_after_max_ms,
        compression: config.compression,
        compacted: config.cleanup_policy.compact,
        trust_headers: false,
    };

    let accepted = SCRATCH.with_borrow_mut(|scratch| {
        let accepted = wire::validate::validate(batch, &rules, now.wall, scratch);
        let is_rewritten = accepted.as_ref().is_ok_and(|accepted| accepted.rewritten.is_some());
        if is_rewritten {
            CODEC_BYTES.set(CODEC_BYTES.get() + batch.size() as u64);
        }
        accepted
    });
    let accepted = accepted.map_err(|refused| AppendRefusal::from(*refused))?;
    Ok(ValidatedBatch { header: accepted.header, payload: accepted.rewritten.map_or(payload, Bytes::from) })
}

impl From<Refused> for AppendRefusal {
    fn from(refused: Refused) -> Self {
        let error = |error: wire::validate::RecordError| RecordError {
            batch_index: error.batch_index,
            message: Some(error.message),
        };
        Self {
            code: refused.code,
            reason: refused.message.clone().unwrap_or_default(),
            message: refused.message,
            record_errors: refused.record_errors.into_iter().map(error).collect(),
            includes_log_start_offset: refused.includes_log_start_offset,
        }
    }
}

//! Checks that a partition's data in a Produce request is exactly one batch of magic 2.

use base::error_code::ErrorCode;

use super::Refused;
use crate::batch::{Batch, BatchError, LOG_OVERHEAD, LogEntry};
use crate::compress::CompressionType;

/// The first version of Produce that may carry zstd (KIP-110).
const FIRST_ZSTD_VERSION: i16 = 7;
/// The header bytes that Kafka reads to check whether a batch is transactional.
const UP_TO_PRODUCER_ID: usize = 51;

/// Returns the single batch in `records`. A trailing partial batch is ignored.
///
/// # Errors
/// The error for the response, which may apply to the whole request.
pub fn only_batch(records: &[u8], version: i16) -> Result<Batch<'_>, Box<Refused>> {
    // `without_log_start` refuses only this partition, and reports its log start offset as -1. `whole_request` refuses
    // every partition of the request.
    let invalid = || Refused::without_log_start(ErrorCode::INVALID_RECORD);
    let unknown_error = || Refused::whole_request(ErrorCode::UNKNOWN_SERVER_ERROR, None);

    let first = match peek_entry(records) {
        NextEntry::Entry(entry) => entry,
        NextEntry::End => return Err(invalid()),
        NextEntry::Corrupt(message) => {
            return Err(Refused::whole_request(ErrorCode::CORRUPT_MESSAGE, Some(message)));
        }
        NextEntry::Overflow => return Err(unknown_error()),
    };

    if first.magic < 2 {
        return Err(invalid());
    }

    // A client that uses an older Produce version may not send zstd (KIP-110).
    if version < FIRST_ZSTD_VERSION && compression(&records[..first.size]) == CompressionType::Zstd.id() {
        return Err(Refused::without_log_start(ErrorCode::UNSUPPORTED_COMPRESSION_TYPE));
    }

    // A second complete entry is an error, but an incomplete one is ignored.
    match peek_entry(&records[first.size..]) {
        NextEntry::Entry(_) => return Err(invalid()),
        NextEntry::End => {}
        NextEntry::Corrupt(_) => return Err(Refused::without_log_start(ErrorCode::CORRUPT_MESSAGE)),
        NextEntry::Overflow => return Err(unknown_error()),
    }

    // Kafka reads the header up to the producer ID to see whether the batch is transactional, and fails the whole
    // request if those bytes are missing.
    if first.size < UP_TO_PRODUCER_ID {
        return Err(unknown_error());
    }
    Batch::parse(&records[..first.size]).map_err(|_| {
        // The batch is shorter than a header. Kafka detects this at the CRC check, which comes after its check that
        // the base offset is 0. `Refused::of` also reports the log start offset.
        match first.offset.0 {
            0 => Refused::without_log_start(ErrorCode::CORRUPT_MESSAGE),
            _ => Refused::of(ErrorCode::INVALID_RECORD),
        }
    })
}

/// What Kafka's batch iterator would find at the start of some bytes.
enum NextEntry {
    Entry(LogEntry),
    /// No complete entry follows.
    End,
    /// The length or the magic is invalid. The string is Kafka's error message.
    Corrupt(String),
    /// The length plus the offset and length fields overflows an `i32`.
    Overflow,
}

fn peek_entry(bytes: &[u8]) -> NextEntry {
    match LogEntry::peek(bytes) {
        Ok(entry) if entry.size <= bytes.len() => NextEntry::Entry(entry),
        Ok(_) | Err(BatchError::Torn { .. }) => NextEntry::End,
        Err(BatchError::InvalidLength(length)) if length > i32::MAX - LOG_OVERHEAD as i32 => {
            NextEntry::Overflow
        }
        Err(BatchError::InvalidLength(length)) => {
            NextEntry::Corrupt(format!("Record size {length} is less than the minimum record overhead (14)"))
        }
        Err(BatchError::UnknownMagic(magic) | BatchError::LegacyMagic(magic)) => {
            NextEntry::Corrupt(format!("Invalid magic found in record: {magic}"))
        }
    }
}

/// Returns a batch's codec id. The batch may be shorter than a header, but always includes the attributes.
fn compression(batch: &[u8]) -> u8 {
    batch[crate::batch::ATTRIBUTES + 1] & 7
}

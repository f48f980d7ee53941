//! The error response for a rejected batch.

use base::error_code::ErrorCode;

use crate::compress::DecompressError;
use crate::record::RecordsError;

/// Why a batch is rejected, in the terms of a Produce response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    /// The partition's error code.
    pub code: ErrorCode,
    /// The partition's error message (Produce version 8 and later).
    pub message: Option<String>,
    /// The per-record errors (Produce version 8 and later).
    pub record_errors: Vec<RecordError>,
    /// Whether Kafka returns this error for every partition of the request, because it fails before it
    /// handles them individually.
    pub whole_request: bool,
    /// Whether the response carries the log start offset; otherwise it carries -1.
    pub includes_log_start_offset: bool,
}

/// The error of one record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordError {
    /// The record's index in the batch.
    pub batch_index: i32,
    /// The error message.
    pub message: String,
}

impl Refused {
    /// Returns a rejection with an error code, whose response carries the log start offset.
    pub(super) fn of(code: ErrorCode) -> Box<Self> {
        Box::new(Self { includes_log_start_offset: true, ..*Self::without_log_start(code) })
    }

    /// Returns a rejection with an error code, whose response has the log start offset -1.
    pub(super) fn without_log_start(code: ErrorCode) -> Box<Self> {
        Box::new(Self {
            code,
            message: None,
            record_errors: Vec::new(),
            whole_request: false,
            includes_log_start_offset: false,
        })
    }

    /// Returns a rejection for all partitions of the request.
    pub(super) fn whole_request(code: ErrorCode, message: Option<String>) -> Box<Self> {
        Box::new(Self { message, whole_request: true, ..*Self::without_log_start(code) })
    }

    /// Returns the rejection for unreadable records. Kafka has no specific error code for a decompression
    /// failure.
    pub(super) fn unreadable(error: RecordsError, compressed: bool) -> Box<Self> {
        match error {
            RecordsError::InvalidLength if !compressed => Self::of(ErrorCode::UNKNOWN_SERVER_ERROR),
            RecordsError::Malformed(_) | RecordsError::InvalidLength => Self::of(ErrorCode::INVALID_RECORD),
            RecordsError::Decompress(DecompressError::TooLarge(_)) => {
                Self::without_log_start(ErrorCode::MESSAGE_TOO_LARGE)
            }
            RecordsError::Decompress(_) | RecordsError::UnknownCompression(_) => {
                Self::of(ErrorCode::UNKNOWN_SERVER_ERROR)
            }
        }
    }
}

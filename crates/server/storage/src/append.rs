//! The append path and its result types.
//!
//! ```text
//! stage:           validate → check producer state → assign offsets → queue [stamped header | payload]
//! write_staged:    one vectored write → index entries → publish the new log end offset to readers
//! ```

use base::error_code::ErrorCode;
use base::ids::Offset;
use base::time::WallTime;
use bytes::Bytes;
use wire::batch::{BATCH_HEADER_SIZE, BatchHeader};

use crate::error::Error;
use crate::index::AbortedTransaction;
use crate::producers::ProducerRefusal;

mod in_place;
mod marker;
mod stage;
mod validate;

pub use validate::take_codec_bytes;
mod write;

pub(crate) use self::marker::marker_of;

/// The source of an append (Kafka's `AppendOrigin`), which selects the checks. Only client batches are
/// deduplicated and sequence-checked; replicated batches skip producer validation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A producer.
    Client,
    /// A coordinator on this node, writing its own records or transaction markers.
    Coordinator,
    /// A marker of transaction version 2 (KIP-890), which bumps the producer epoch, so that a delayed marker
    /// cannot end a later transaction.
    EpochMarker,
    /// The metadata quorum's leader, writing its own data and control records.
    RaftLeader,
    /// A follower; the leader has already assigned the offsets and the leader epoch.
    Replication,
}

/// A staged batch with its assigned offsets. The batch is readable after the next [`crate::log::Log::write_staged`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// The offset of the batch's first record.
    pub first_offset: Offset,
    /// The offset of the batch's last record, inclusive. The acknowledgement waits until the offset that `acks`
    /// requires (log end, durable end or high watermark) is above this offset.
    pub last_offset: Offset,
    /// The broker's time with `message.timestamp.type=LogAppendTime`. For a duplicate, the original's
    /// timestamp.
    pub log_append_time: Option<WallTime>,
    /// The log start offset.
    pub log_start_offset: Offset,
    /// Whether the batch is a producer's retry. If so, nothing was appended, and the offsets are the original's.
    pub duplicate: bool,
}

/// The reason that an append was rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppendRefusal {
    /// The error code for the response.
    pub code: ErrorCode,
    /// The error message for the response; `None` where Kafka sends none.
    pub message: Option<String>,
    /// Per-record errors (KIP-467), if individual records caused the rejection.
    pub record_errors: Vec<RecordError>,
    /// Whether Kafka's response carries the log start offset for this error; otherwise it carries -1.
    pub includes_log_start_offset: bool,
    /// A detailed reason, for the broker's own log.
    pub reason: String,
}

/// A record that caused its batch to be rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordError {
    /// The record's index within the batch, from 0.
    pub batch_index: i32,
    /// The error message for this record.
    pub message: Option<String>,
}

impl AppendRefusal {
    /// Returns a rejection with only an error code.
    pub fn of(code: ErrorCode) -> Self {
        Self::because(code, String::new())
    }

    /// Returns a rejection with an error code and a message for the client.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { message: Some(message.clone()), ..Self::because(code, message) }
    }

    /// Returns a rejection whose `reason` is only logged; the client gets just the error code.
    pub fn because(code: ErrorCode, reason: impl Into<String>) -> Self {
        Self {
            code,
            message: None,
            record_errors: Vec::new(),
            includes_log_start_offset: false,
            reason: reason.into(),
        }
    }
}

impl From<ProducerRefusal> for AppendRefusal {
    fn from(refusal: ProducerRefusal) -> Self {
        Self { includes_log_start_offset: true, ..Self::because(refusal.code, refusal.reason) }
    }
}

impl From<Error> for AppendRefusal {
    fn from(error: Error) -> Self {
        Self::because(error.code(), error.to_string())
    }
}

/// Batches that have been assigned offsets but not yet written.
#[derive(Default)]
pub(crate) struct StagedBatches {
    batches: Vec<StagedBatch>,
    bytes: usize,
    /// Transaction index entries for the abort markers among the batches.
    aborted: Vec<AbortedTransaction>,
}

pub(crate) struct StagedBatch {
    header: BatchHeader,
    /// The bytes after the batch header.
    payload: Bytes,
    base_offset: Offset,
    last_offset: Offset,
    max_timestamp: i64,
}

impl StagedBatches {
    pub(crate) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// Returns the number of bytes that the next write adds to the segment.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Frees the list's memory if no batch is staged.
    pub(crate) fn shrink(&mut self) {
        if self.batches.is_empty() {
            self.batches = Vec::new();
        }
    }

    fn push(&mut self, header: BatchHeader, payload: Bytes) {
        let view = header.view();
        debug_assert_eq!(view.size(), BATCH_HEADER_SIZE + payload.len());
        self.bytes += view.size();
        self.batches.push(StagedBatch {
            base_offset: view.base_offset(),
            last_offset: view.last_offset(),
            max_timestamp: view.max_timestamp(),
            header,
            payload,
        });
    }
}

impl StagedBatch {
    fn size(&self) -> usize {
        BATCH_HEADER_SIZE + self.payload.len()
    }
}

//! What a broker reports about a tiered replica, as JSON in a response to DescribeConfigs.

use serde::{Deserialize, Serialize};

/// The state of a tiered replica. Tools also read the reports of older brokers, so a new field must be optional.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TierReport {
    /// The log start offset.
    pub log_start: i64,
    /// The first offset on the local disk.
    pub local_start: i64,
    /// The first local offset that is not in the store.
    pub uploaded_end: i64,
    /// The last stable offset.
    pub last_stable: i64,
    /// The high watermark.
    pub high_watermark: i64,
    /// The log end offset.
    pub log_end: i64,
    /// The bytes on the local disk.
    pub local_bytes: u64,
    /// The bytes of the uploaded segments.
    pub remote_bytes: u64,
    /// The number of uploaded segments.
    pub remote_segments: u64,
    /// The bytes of the segments whose upload is due.
    pub pending_bytes: u64,
    /// The time since the oldest segment whose upload is due was last written.
    pub pending_ms: u64,
    /// The start and the exclusive end of each range of offsets that neither tier has. Brokers before 1.0.0 omit this
    /// field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost: Option<Vec<(i64, i64)>>,
    /// Why the next records are not uploaded.
    pub reason: String,
    /// The current failures, one sentence each.
    pub failures: Vec<String>,
}

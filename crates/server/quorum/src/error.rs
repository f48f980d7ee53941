//! Fatal errors of the quorum.

use wire::reader::DecodeError;

/// An error that stops a replica. No variant is retriable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The `quorum-state` file is malformed.
    #[error("quorum-state: {0}")]
    StateFile(String),
    /// A control record or snapshot cannot be decoded.
    #[error("{what}: {error}")]
    Decode {
        /// The name of the structure being decoded.
        what: &'static str,
        /// The cause.
        error: DecodeError,
    },
    /// A batch is corrupt.
    #[error("{position} bytes before the end: {reason}")]
    Batch {
        /// The start of the batch, in bytes before the end of the buffer.
        position: usize,
        /// The cause.
        reason: String,
    },
    /// A snapshot is incomplete or malformed.
    #[error("snapshot: {0}")]
    Snapshot(String),
    /// The voter set is invalid for this node, or the leader's cluster id or committed log conflicts with the
    /// local one.
    #[error("{0}")]
    Voters(String),
}

//! Fatal errors of the metadata log.

use std::path::PathBuf;

use crate::image::ReplayError;

/// An error that halts the node or prevents its start. No such error is retriable.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The disk failed, or a file is damaged.
    #[error(transparent)]
    Storage(#[from] storage::Error),
    /// The quorum cannot run, or one of its files is invalid.
    #[error("{}: {error}", path.display())]
    Quorum {
        /// The metadata log's directory, or a file in it.
        path: PathBuf,
        /// The cause.
        error: quorum::Error,
    },
    /// A metadata record is inconsistent with the earlier ones, or is from a newer Kafka version.
    #[error("{}: {error}", path.display())]
    Replay {
        /// The metadata log's directory or the snapshot.
        path: PathBuf,
        /// The cause.
        error: ReplayError,
    },
    /// The log directories or the metadata log cannot be used. The message is for the operator.
    #[error("{0}")]
    Refused(String),
}

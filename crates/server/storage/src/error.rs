//! Storage errors, classified by how the caller handles them.
//!
//! A rejected batch is an [`crate::append::AppendRefusal`] instead.

use std::io;
use std::path::{Path, PathBuf};

use base::error_code::ErrorCode;

/// Why an operation on a log or a log directory failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An I/O error. After a failed write or fsync the log is permanently offline.
    #[error("{action} {}: {source}", path.display())]
    Io {
        /// The operation, such as "write", "sync" or "rename".
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// A file's content is invalid.
    #[error("{} is damaged at byte {position}: {reason}", path.display())]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// The byte position; for checkpoint files, the line number.
        position: u64,
        /// What is wrong.
        reason: String,
    },
    /// Another process holds the directory's lock.
    #[error(
        "{} is in use by another process (its .lock is held); stop that process or choose another directory",
        .0.display()
    )]
    Locked(PathBuf),
    /// The node must not use the directory: it belongs to another cluster, node or topic, or is no log
    /// directory.
    #[error("{}: {reason}", path.display())]
    Refused {
        /// The directory or file.
        path: PathBuf,
        /// What is wrong and what to do.
        reason: String,
    },
    /// An earlier write or fsync failed, so the log accepts no more writes.
    #[error("the log in {} is offline because an earlier write failed", .0.display())]
    Offline(PathBuf),
    /// The requested offset is outside the log.
    #[error("offset {offset} is outside of the log in {} [{start}, {end}]", path.display())]
    OutOfRange {
        /// The partition's directory.
        path: PathBuf,
        /// The requested offset.
        offset: i64,
        /// The log start offset.
        start: i64,
        /// The upper bound of the valid range.
        end: i64,
    },
}

/// How the caller handles an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// Take the log directory offline, and do not retry.
    Storage,
    /// Report the file; the partition cannot be served.
    Corrupt,
    /// Report the error to the operator; no data is corrupt.
    Refused,
}

impl Error {
    /// Returns how to handle the error.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Io { .. } | Self::Offline(_) => ErrorKind::Storage,
            Self::Corrupt { .. } => ErrorKind::Corrupt,
            Self::Locked(_) | Self::Refused { .. } | Self::OutOfRange { .. } => ErrorKind::Refused,
        }
    }

    /// Returns the error code for a response.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::OutOfRange { .. } => ErrorCode::OFFSET_OUT_OF_RANGE,
            _ => ErrorCode::KAFKA_STORAGE_ERROR,
        }
    }

    /// Returns whether a file or directory was not found.
    pub fn is_gone(&self) -> bool {
        matches!(self, Self::Io { source, .. } if source.kind() == io::ErrorKind::NotFound)
    }

    /// Whether the process or the system ran out of file descriptors.
    pub fn is_out_of_descriptors(&self) -> bool {
        matches!(self, Self::Io { source, .. } if is_out_of_descriptors(source))
    }

    pub(crate) fn corrupt(path: &Path, position: u64, reason: impl Into<String>) -> Self {
        Self::Corrupt { path: path.to_owned(), position, reason: reason.into() }
    }
}

/// Adds the operation and the path to an I/O error.
pub(crate) trait IoContext<T> {
    fn context(self, action: &'static str, path: &Path) -> Result<T, Error>;
}

impl<T> IoContext<T> for io::Result<T> {
    fn context(self, action: &'static str, path: &Path) -> Result<T, Error> {
        self.map_err(|source| Error::Io { action, path: path.to_owned(), source })
    }
}

pub(crate) fn is_out_of_descriptors(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE))
}

pub(crate) fn is_out_of_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

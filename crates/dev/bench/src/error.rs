//! The errors that end a measurement.

use std::fmt;
use std::io;

use base::error_code::ErrorCode;
use wire::reader::DecodeError;

/// The reason that a measurement failed.
#[derive(Debug)]
pub enum Error {
    /// A system call failed.
    Io {
        /// The operation that was attempted.
        what: String,
        /// The underlying error.
        source: io::Error,
    },
    /// The broker responded with an error code.
    Refused {
        /// The request's name.
        api: &'static str,
        /// The code.
        code: ErrorCode,
    },
    /// A malformed or unexpected response, or a client error.
    Answer(String),
    /// The command line cannot be carried out.
    Usage(String),
}

/// The result of a measurement.
pub type Result<T> = std::result::Result<T, Error>;

/// Adds the attempted operation to an I/O error.
pub trait Tried<T> {
    /// Converts an error into [`Error::Io`], with `what` as its context.
    fn tried(self, what: impl FnOnce() -> String) -> Result<T>;
}

impl<T, E: Into<io::Error>> Tried<T> for std::result::Result<T, E> {
    fn tried(self, what: impl FnOnce() -> String) -> Result<T> {
        self.map_err(|source| Error::Io { what: what(), source: source.into() })
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Io { what, source } => write!(f, "{what}: {source}"),
            Self::Refused { api, code } => write!(f, "{api}: the broker returned {code}"),
            Self::Answer(what) => write!(f, "unexpected result: {what}"),
            Self::Usage(what) => f.write_str(what),
        }
    }
}

impl std::error::Error for Error {}

impl From<client::Error> for Error {
    fn from(error: client::Error) -> Self {
        Self::Answer(error.to_string())
    }
}

impl From<DecodeError> for Error {
    fn from(error: DecodeError) -> Self {
        Self::Answer(error.to_string())
    }
}

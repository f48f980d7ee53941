//! Errors of serialization, deserialization and registry requests.

use crate::codec::{CodecError, SchemaError};

/// The result of a serde or of a registry request.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// An error of a serde or of a registry request.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The registry is unreachable, has failed or denies access. The record must not be skipped.
    #[error("the schema registry is unavailable: {0}")]
    Unavailable(String),
    /// The registry has no such subject, version or schema.
    #[error("{0}")]
    NotFound(String),
    /// The record, schema or setting is invalid.
    #[error("{0}")]
    Invalid(String),
}

impl From<String> for Error {
    fn from(message: String) -> Self {
        Self::Invalid(message)
    }
}

impl From<CodecError> for Error {
    fn from(error: CodecError) -> Self {
        Self::Invalid(error.into())
    }
}

impl From<SchemaError> for Error {
    fn from(error: SchemaError) -> Self {
        Self::Invalid(error.into())
    }
}

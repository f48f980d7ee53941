//! The client's error type, classified by how the caller can react.

use base::error_code::ErrorCode;
use base::ids::Offset;
use protocol::{DecodeError, EncodeError};

use crate::record::TopicPartition;

/// Why a call failed. An error can be cloned, because all records of a failed batch share it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The broker is unreachable, or the connection failed before a response arrived. Retriable.
    #[error("{0}")]
    Unavailable(String),
    /// The call's deadline expired, including retries. The operation may still take effect.
    #[error("{0}")]
    TimedOut(String),
    /// The broker responded with an error code.
    #[error("{message}")]
    Refused {
        /// The Kafka error code.
        code: ErrorCode,
        /// The broker's error message, or the code's default message.
        message: String,
    },
    /// The broker does not support the API, or not in a version that can express the request.
    #[error("{0}")]
    Unsupported(String),
    /// An argument, option or call is invalid in the current state.
    #[error("{0}")]
    Invalid(String),
    /// A response or record batch is malformed.
    #[error("{0}")]
    Corrupt(String),
    /// The producer or consumer is closed.
    #[error("already closed")]
    Closed,
}

/// A result with this crate's [`Error`].
pub type Result<T> = std::result::Result<T, Error>;

impl Error {
    /// Returns [`Error::Refused`] with the broker's message, or the code's default message if that is absent
    /// or empty.
    pub fn refused(code: ErrorCode, message: Option<String>) -> Self {
        let message = message.filter(|text| !text.is_empty());
        Self::Refused { code, message: message.unwrap_or_else(|| code.message().to_owned()) }
    }

    /// Returns a topic-level error with the message of Kafka's Java client.
    pub(crate) fn refused_topic(code: ErrorCode, name: &str) -> Self {
        let what = match code {
            ErrorCode::INVALID_TOPIC_EXCEPTION => "Invalid topics:",
            ErrorCode::TOPIC_AUTHORIZATION_FAILED => "Not authorized to access topics:",
            code => code.message(),
        };
        Self::Refused { code, message: format!("{what} [{name}]") }
    }

    /// Returns `Ok` if `code` is [`ErrorCode::NONE`].
    ///
    /// # Errors
    /// [`Error::Refused`] for any other code.
    pub fn check(code: ErrorCode, message: Option<String>) -> Result<()> {
        if code.is_none() { Ok(()) } else { Err(Self::refused(code, message)) }
    }

    /// Returns the Kafka error code of an [`Error::Refused`].
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Refused { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// Appends the partition, and the offset if known, to the message.
    pub(crate) fn at(self, partition: &TopicPartition, offset: Offset) -> Self {
        self.map_message(|text| match offset {
            Offset::NONE => format!("{text} (partition {partition})"),
            offset => format!("{text} (partition {partition}, offset {offset})"),
        })
    }

    /// Rewrites the message, and keeps the variant and the error code.
    pub(crate) fn map_message(self, with: impl FnOnce(String) -> String) -> Self {
        match self {
            Self::Unavailable(text) => Self::Unavailable(with(text)),
            Self::TimedOut(text) => Self::TimedOut(with(text)),
            Self::Refused { code, message } => Self::Refused { code, message: with(message) },
            Self::Unsupported(text) => Self::Unsupported(with(text)),
            Self::Invalid(text) => Self::Invalid(with(text)),
            Self::Corrupt(text) => Self::Corrupt(with(text)),
            Self::Closed => Self::Closed,
        }
    }

    /// Returns whether the same request may succeed if it is retried.
    pub fn retriable(&self) -> bool {
        match self {
            Self::Unavailable(_) => true,
            Self::Refused { code, .. } => code.retriable(),
            _ => false,
        }
    }

    /// Like `retriable`, but for reads. CORRUPT_MESSAGE is retriable for Produce, where it means damage in
    /// transit, but on a read it means a corrupt log.
    pub(crate) fn retriable_read(&self) -> bool {
        self.retriable() && self.code() != Some(ErrorCode::CORRUPT_MESSAGE)
    }

    /// Returns whether metadata must be refreshed before a retry.
    pub fn needs_metadata(&self) -> bool {
        match self {
            Self::Unavailable(_) => true,
            Self::Refused { code, .. } => is_stale_metadata(*code),
            _ => false,
        }
    }
}

/// Returns whether `code` means that the client's topic, leader or leader epoch metadata is stale.
pub(crate) fn is_stale_metadata(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
            | ErrorCode::LEADER_NOT_AVAILABLE
            | ErrorCode::NOT_LEADER_OR_FOLLOWER
            | ErrorCode::REPLICA_NOT_AVAILABLE
            | ErrorCode::KAFKA_STORAGE_ERROR
            | ErrorCode::FENCED_LEADER_EPOCH
            | ErrorCode::UNKNOWN_LEADER_EPOCH
            | ErrorCode::LISTENER_NOT_FOUND
            | ErrorCode::UNKNOWN_TOPIC_ID
            | ErrorCode::INCONSISTENT_TOPIC_ID
            | ErrorCode::OFFSET_NOT_AVAILABLE
    )
}

/// Converts a TLS or SASL error. A rejected certificate also counts as `SASL_AUTHENTICATION_FAILED`, because the
/// protocol has no code for certificates.
impl From<security::Error> for Error {
    fn from(error: security::Error) -> Self {
        match error {
            security::Error::Authentication(message) => {
                Self::Refused { code: ErrorCode::SASL_AUTHENTICATION_FAILED, message }
            }
            security::Error::Unavailable(message) => Self::Unavailable(message),
            other => Self::Invalid(other.to_string()),
        }
    }
}

impl From<DecodeError> for Error {
    fn from(error: DecodeError) -> Self {
        Self::Corrupt(error.to_string())
    }
}

impl From<EncodeError> for Error {
    fn from(error: EncodeError) -> Self {
        match error {
            EncodeError::UnsupportedVersion { .. } | EncodeError::FieldAbsent { .. } => {
                Self::Unsupported(error.to_string())
            }
            _ => Self::Invalid(error.to_string()),
        }
    }
}

//! Why an operation failed.

use base::error_code::ErrorCode;
use storage::remote::StoreError;

/// The result of an operation.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// A failed operation.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
#[non_exhaustive]
pub struct Error {
    /// What the caller can do about it.
    pub kind: ErrorKind,
    /// A sentence for the user.
    pub message: String,
}

/// The class of an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The input is wrong.
    Invalid,
    /// The credentials are wrong or missing.
    Unauthenticated,
    /// The principal lacks a permission.
    Denied,
    /// There is no such resource.
    NotFound,
    /// The resource exists already, or is in use.
    Conflict,
    /// A server is down, slow or not configured.
    Unavailable,
}

impl ErrorKind {
    /// The HTTP status that means the same.
    pub fn status(self) -> u16 {
        match self {
            Self::Invalid => 400,
            Self::Unauthenticated => 401,
            Self::Denied => 403,
            Self::NotFound => 404,
            Self::Conflict => 409,
            Self::Unavailable => 503,
        }
    }
}

impl Error {
    /// Creates an error.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into() }
    }

    /// Creates an error of the kind [`ErrorKind::Invalid`].
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Invalid, message)
    }

    /// Prefixes the message with the place of the error.
    pub fn at(self, place: impl std::fmt::Display) -> Self {
        Self { message: format!("{place}: {}", self.message), ..self }
    }
}

/// Returns the error for a command, flag or setting that a build without the Cargo feature `services` lacks.
pub fn needs_services(what: impl std::fmt::Display) -> Error {
    Error::invalid(format!(
        "{what} needs the Cargo feature `services`, which this build does not have. Build Ottla without --no-default-features."
    ))
}

impl From<client::Error> for Error {
    fn from(error: client::Error) -> Self {
        let kind = match error.code() {
            Some(ErrorCode::SASL_AUTHENTICATION_FAILED) => ErrorKind::Unauthenticated,
            Some(
                ErrorCode::TOPIC_AUTHORIZATION_FAILED
                | ErrorCode::GROUP_AUTHORIZATION_FAILED
                | ErrorCode::CLUSTER_AUTHORIZATION_FAILED
                | ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
            ) => ErrorKind::Denied,
            Some(
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
                | ErrorCode::GROUP_ID_NOT_FOUND
                | ErrorCode::RESOURCE_NOT_FOUND,
            ) => ErrorKind::NotFound,
            Some(ErrorCode::TOPIC_ALREADY_EXISTS | ErrorCode::NON_EMPTY_GROUP) => ErrorKind::Conflict,
            _ if error.retriable() || matches!(error, client::Error::TimedOut(_) | client::Error::Closed) => {
                ErrorKind::Unavailable
            }
            _ => ErrorKind::Invalid,
        };
        Self::new(kind, error.to_string())
    }
}

impl From<StoreError> for Error {
    fn from(error: StoreError) -> Self {
        let kind = match error {
            StoreError::Failed(_) => ErrorKind::Unavailable,
            _ => ErrorKind::Invalid,
        };
        Self::new(kind, error.to_string())
    }
}

#[cfg(feature = "services")]
impl From<formats::Error> for Error {
    fn from(error: formats::Error) -> Self {
        let kind = match error {
            formats::Error::Unavailable(_) => ErrorKind::Unavailable,
            formats::Error::NotFound(_) => ErrorKind::NotFound,
            _ => ErrorKind::Invalid,
        };
        Self::new(kind, error.to_string())
    }
}

//! The error type of the schema registry's API.

/// An invalid schema or a refused request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// The registry's `error_code`: an HTTP status, usually followed by two more digits.
    pub code: u32,
    /// The cause.
    pub message: String,
}

/// A result with [`Error`].
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    /// Returns an error with this `error_code`.
    pub fn new(code: u32, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    /// Returns error 42201, for a schema that cannot be parsed.
    pub fn invalid_schema(why: impl std::fmt::Display) -> Self {
        Self::new(42201, format!("Invalid schema: {why}"))
    }

    /// Returns the HTTP status.
    pub fn status(&self) -> u16 {
        (if self.code >= 1000 { self.code / 100 } else { self.code }) as u16
    }
}

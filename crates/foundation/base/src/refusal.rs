//! The error code and message of a response.

use std::fmt;

use crate::error_code::ErrorCode;

/// An error to return to a client: a code and an optional message. A refusal is part of a response, not an internal
/// failure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The error code.
    pub code: ErrorCode,
    /// The error message; `None` is sent as null.
    pub message: Option<String>,
}

impl Refusal {
    /// Creates an error with this message.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: Some(message.into()) }
    }

    /// INVALID_REQUEST with this message.
    pub fn invalid_request(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::INVALID_REQUEST, message)
    }

    /// Creates an error with the code's default message.
    pub fn of(code: ErrorCode) -> Self {
        Self::new(code, code.message())
    }
}

/// Converts a result to a response's error code and message.
pub fn code_and_message(outcome: Result<(), Refusal>) -> (ErrorCode, Option<String>) {
    match outcome {
        Ok(()) => (ErrorCode::NONE, None),
        Err(refusal) => (refusal.code, refusal.message),
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.message.as_deref().unwrap_or_else(|| self.code.message()))
    }
}

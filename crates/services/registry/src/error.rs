//! What the registry refuses, with the codes that clients know.

/// A refused request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// HTTP's status and two digits more; three digits alone where the status says it all.
    pub code: u32,
    /// What is wrong.
    pub message: String,
}

/// The result of what can be refused.
pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    pub(crate) fn new(code: u32, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    /// The status of HTTP.
    pub fn status(&self) -> u16 {
        (if self.code >= 1000 { self.code / 100 } else { self.code }) as u16
    }

    pub(crate) fn no_subject(subject: &str) -> Self {
        Self::new(40401, format!("Subject '{subject}' not found."))
    }

    pub(crate) fn no_version(version: impl std::fmt::Display) -> Self {
        Self::new(40402, format!("Version {version} not found."))
    }

    pub(crate) fn no_schema() -> Self {
        Self::new(40403, "Schema not found")
    }

    pub(crate) fn invalid_schema(why: impl std::fmt::Display) -> Self {
        Self::new(42201, format!("Invalid schema: {why}"))
    }

    pub(crate) fn backend(why: impl std::fmt::Display) -> Self {
        Self::new(50001, format!("Error while accessing the topic of schemas: {why}"))
    }
}

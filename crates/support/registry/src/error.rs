//! The not-found errors, with Confluent's error codes.

pub use schema::{Error, Result};

pub(crate) fn no_subject(subject: &str) -> Error {
    Error::new(40401, format!("Subject '{subject}' not found."))
}

pub(crate) fn no_version(version: impl std::fmt::Display) -> Error {
    Error::new(40402, format!("Version {version} not found."))
}

pub(crate) fn no_schema() -> Error {
    Error::new(40403, "Schema not found")
}

//! The name of an authenticated user.

use std::fmt;

/// An authenticated user, such as `User:alice`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Principal {
    /// The principal type; `User` for all built-in logins.
    pub kind: String,
    /// The name.
    pub name: String,
}

impl Principal {
    /// The type of all built-in logins.
    pub const USER: &str = "User";

    /// `User:name`.
    pub fn user(name: impl Into<String>) -> Self {
        Self { kind: Self::USER.to_owned(), name: name.into() }
    }

    /// The principal of a connection without authentication.
    pub fn anonymous() -> Self {
        Self::user("ANONYMOUS")
    }

    /// Parses `Type:name`.
    pub fn parse(text: &str) -> Option<Self> {
        text.split_once(':').map(|(kind, name)| Self { kind: kind.to_owned(), name: name.to_owned() })
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.kind, self.name)
    }
}

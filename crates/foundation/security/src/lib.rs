//! Authentication, authorization and quotas as plain values.
//!
//! Nothing here opens a socket or reads a clock, and files are read through an [`Environment`]. `net` drives the handshakes and
//! `broker` enforces the decisions. No error message contains a password, key or token.
//!
//! Begin with [`Settings`] and [`Environment`], which every loader takes. Authentication is in [`tls`] and [`sasl`],
//! with [`jaas`] for the login entries and `kerberos` for GSSAPI; the result is a [`Principal`]. [`acl`] decides what
//! a principal may do, and [`quota`] how much.
#![cfg_attr(
    not(all(feature = "pkcs12", feature = "server")),
    allow(dead_code, reason = "features share helpers")
)]

pub mod acl;
mod binary;
pub mod config_providers;
mod der;
pub mod jaas;
#[cfg(feature = "kerberos")]
pub mod kerberos;
#[cfg(feature = "server")]
pub mod password_file;
mod patterns;
mod principal;
#[cfg(feature = "server")]
pub mod principal_mapping;
pub mod quota;
pub mod sasl;
mod settings;
pub mod tls;

pub use principal::Principal;
pub use settings::{Environment, Settings};

/// A failure, by what the caller can do about it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A setting or a file is wrong.
    #[error("{0}")]
    Config(String),
    /// One side rejected the other's credentials. A retry does not help.
    #[error("{0}")]
    Authentication(String),
    /// A server did not respond. A retry may help.
    #[error("{0}")]
    Unavailable(String),
}

/// The result of most functions here.
pub type Result<T> = std::result::Result<T, Error>;

impl Error {
    /// Returns the error for a setting or file that needs a Cargo feature which this build lacks.
    pub fn missing_feature(subject: impl std::fmt::Display, feature: &str) -> Self {
        Self::Config(format!("{subject} needs the Cargo feature `{feature}`, which this build lacks"))
    }

    /// Prefixes the message with the setting, file or address that it concerns.
    #[must_use]
    pub fn context(mut self, subject: impl std::fmt::Display) -> Self {
        let (Self::Config(message) | Self::Authentication(message) | Self::Unavailable(message)) = &mut self;
        *message = format!("{subject}: {message}");
        self
    }
}

fn misconfigured(message: impl Into<String>) -> Error {
    Error::Config(message.into())
}

fn rejected(message: impl Into<String>) -> Error {
    Error::Authentication(message.into())
}

/// Compares two secrets in a time that reveals neither a common prefix nor equal length.
pub fn secrets_match(left: &[u8], right: &[u8]) -> bool {
    let hash = |secret| ring::digest::digest(&ring::digest::SHA256, secret);
    subtle::ConstantTimeEq::ct_eq(hash(left).as_ref(), hash(right).as_ref()).into()
}

/// Returns bytes from the operating system's secure random generator.
///
/// # Panics
/// If the operating system has no such generator.
pub fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    ring::rand::SecureRandom::fill(&ring::rand::SystemRandom::new(), &mut bytes)
        .expect("the system has a random generator");
    bytes
}

/// Returns 128 random bits in hexadecimal, for a nonce or a password.
pub fn random_text() -> String {
    format!("{:032x}", u128::from_be_bytes(random_bytes()))
}

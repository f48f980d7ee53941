//! One principal's connections to a cluster, and what the crates `operations` and `recovery` both do through them.
//!
//! Invariant: a function uses only the [`Session`] that it is given, so the cluster's ACLs for that session's principal apply to it.

pub mod access;
pub mod configs;
mod error;
pub mod reader;
pub mod record_line;
mod session;
pub mod time;

pub use error::{Error, ErrorKind, Result, needs_services};
pub use session::{Need, Service, Session, Target, resolve_providers, take_flag};

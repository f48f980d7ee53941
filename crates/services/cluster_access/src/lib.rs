//! One principal's connections to a cluster, and the operations that the crates `operations` and `recovery` share.
//!
//! Invariant: a function uses only the [`Session`] that it is given, so the cluster's ACLs for that session's
//! principal apply to it.
//!
//! Start with [`Target`], which says where a cluster is, and [`Session`], which connects to it. [`reader`] reads
//! ranges of offsets, [`record_line`] is the format of exports and backups, and [`access`] manages users, ACLs and
//! quotas.

pub mod access;
pub mod configs;
mod error;
pub mod reader;
pub mod record_line;
mod session;
pub mod time;

pub use error::{Error, ErrorKind, Result, needs_services};
pub use session::{Need, Service, Session, Target, resolve_providers, take_flag};

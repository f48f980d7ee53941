//! The operations behind the web console, the command line and the REST proxy, each implemented once.
//!
//! Results are JSON values: they are what `--output json` prints and what the console's pages receive.
//!
//! Invariant: an operation uses only the [`Session`] that it is given, so the cluster's ACLs for that session's principal apply to it.

pub mod access;
pub mod balance;
pub mod cluster;
#[cfg(feature = "services")]
pub mod connectors;
mod error;
pub mod groups;
#[cfg(feature = "services")]
pub mod lineage;
#[cfg(feature = "services")]
pub mod queries;
pub mod queues;
pub mod records;
#[cfg(feature = "services")]
pub mod schemas;
mod session;
pub mod snapshot;
pub mod tiers;
pub mod time;
pub mod topics;

pub use error::{Error, ErrorKind, Result, needs_services};
pub use session::{Service, Session, Target, resolve_providers, take_flag};

//! The operations behind the web console, the command line and the REST proxy, each implemented once.
//!
//! A result's JSON is what `--output json` prints and what the console's pages receive, so the names and the order of its
//! fields must stay. What only passes through from another service is a JSON value.
//!
//! Invariant: an operation uses only the [`Session`] that it is given, so the cluster's ACLs for that session's
//! principal apply to it.
//!
//! Start with [`offset_snapshot`], which gathers the partitions and offsets that [`topics`] and [`groups`] report.
//! [`records`] reads and writes records, and [`status`] judges a cluster's health. Each other module stands alone and
//! serves the feature of its name; [`balance`] and [`mirrors`] are the largest.

pub mod activity;
pub mod balance;
pub mod cluster;
pub mod configs;
#[cfg(feature = "services")]
pub mod connectors;
pub mod dead_letter_redrive;
pub mod groups;
#[cfg(feature = "services")]
pub mod lineage;
pub mod mirrors;
pub mod offset_snapshot;
pub mod offset_targets;
mod position;
#[cfg(feature = "services")]
pub mod queries;
pub mod records;
#[cfg(feature = "services")]
mod rest;
pub mod schema_validation;
#[cfg(feature = "services")]
pub mod schemas;
pub mod status;
pub mod topics;

pub use cluster_access::{
    Error, ErrorKind, Need, Result, Service, Session, Target, access, needs_services, resolve_providers,
    take_flag, time,
};
pub use position::Position;

//! Cluster metadata: the image, the controller that changes it, storage formatting, and a node's replica of
//! the metadata log.
//!
//! ```text
//! request → controller → records → metadata log (Raft) → image (replay) → publish → response
//! ```
//! The crate reads no clock and starts no thread. Time and randomness are passed in, files are accessed
//! through `storage::disk`, and fsyncs of the log are returned to the caller as jobs.

pub mod bootstrap;
pub mod controller;
pub mod delta;
pub mod error;
pub mod features;
pub mod format;
pub mod image;
pub mod node;
pub mod record_versions;
pub mod state;

pub use error::Error;

#[cfg(test)]
mod testing;
#[cfg(test)]
mod transcript_tests;

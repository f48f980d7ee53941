//! Cluster metadata: the image, the controller that changes it, storage formatting, and a node's replica of
//! the metadata log.
//!
//! ```text
//! request → controller → records → metadata log (Raft) → image (replay) → publish → response
//! ```
//! The crate reads no clock and starts no thread. Time and randomness are passed in, files are accessed
//! through `storage::disk`, and fsyncs of the log are returned to the caller as jobs.
//!
//! Read [`image`] first, which is the metadata that everything else uses, and [`state`], which replays it. Then read
//! [`controller`], which decides the records, and [`node`], which replicates them and publishes each image. [`delta`]
//! compares two images. [`features`] and [`record_versions`] say what each feature level allows, and [`mod@format`]
//! and [`bootstrap`] prepare the storage of a new node.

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

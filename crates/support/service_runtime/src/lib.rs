//! What Connect, Streams, SQL and the schema registry share: topic-backed logs, metrics and supervision.
//!
//! Read [`supervisor`] first, which starts and restarts a service, and then [`topic_log`], in which a service keeps
//! its state. [`object_stores`] builds the clients for S3, Google Cloud Storage and Azure. The other modules are small
//! and independent helpers.

pub mod blocking;
pub mod metrics;
pub mod object_stores;
pub mod streamed;
pub mod supervisor;
pub mod topic_log;

pub use net::{panics, suspension};

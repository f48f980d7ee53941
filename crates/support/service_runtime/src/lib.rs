//! What Connect, Streams, SQL and the schema registry share: topic-backed logs, metrics and supervision.

pub mod blocking;
pub mod metrics;
pub mod object_stores;
pub mod streamed;
pub mod supervisor;
pub mod topic_log;

pub use net::{panics, suspension};

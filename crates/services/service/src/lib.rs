//! What Connect, Streams, SQL and the schema registry share: HTTP, topic-backed logs, metrics and supervision.

pub mod http;
pub mod metrics;
pub mod objects;
pub mod streamed;
pub mod supervisor;
pub mod topic_log;

pub use net::panics;

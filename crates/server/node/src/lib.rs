//! Assembles a node from its log directories, shards, coordinators and metadata replica.
//!
//! ```text
//!  configuration ─► lock directories, open logs ─► broker ◄── images ── Metadata ◄── requests ── broker, peers
//!                                                    │                     │
//!                                          shards, coordinators     active controller, local or remote
//! ```
//! The crate starts no thread, opens no socket and reads no clock. A [`Host`] provides these, so that the
//! `ottla` binary and the simulator run the same node.

mod active;
mod every;
mod failure_detector;
mod fetchers;
mod followers;
mod host;
mod metadata;
mod peers;
mod registration;
pub mod settings;
mod start;
mod withheld;

pub use fetchers::{Fetcher, FetcherEvent, FetcherQueue, FetcherThreads};
pub use host::Host;
pub use metadata::Metadata;
pub use peers::Dial;
pub use start::{Node, start};

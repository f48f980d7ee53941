//! One node, wired: its log directories, shards, coordinators and metadata as values that know each other.
//!
//! ```text
//!  configuration ─► directories taken, logs opened ─► broker ◄── publishes ── Metadata ◄── requests ── broker, other nodes
//!                                                       │                        │
//!                                                   shards, coordinators      peers: the active controller, wherever it is
//! ```
//! What it is not: it starts no thread, opens no socket and reads no clock. A [`Host`] gives it what it runs on, threads on
//! the roof and turns in the simulator, so that both run the same node.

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

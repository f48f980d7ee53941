//! Assembles a node from its log directories, shards, coordinators and metadata replica.
//!
//! ```text
//!  configuration ─► lock directories, open logs ─► broker ◄── images ── Metadata ◄── requests
//!                                                    │                     │
//!                                          shards, coordinators     active controller, local or remote
//! ```
//! The crate starts no thread, opens no socket and reads no clock. A [`Host`] provides these, so that the
//! `ottla` binary and the simulator run the same node.
//!
//! Read `host` first, and then `start`, which builds the node. `metadata_loop` is the event loop that drives the
//! metadata replica, with `forwarding`, `peers`, `read_your_writes`, `controller_registration` and
//! `dead_broker_detector` as its parts. `fetcher_manager` and `replica_fetcher` replicate the partitions that this
//! broker follows.

mod checkpoint_writer;
mod controller_registration;
mod dead_broker_detector;
mod fetcher_manager;
mod forwarding;
mod host;
mod metadata_loop;
mod peers;
mod periodic_timer;
mod read_your_writes;
mod replica_fetcher;
pub mod settings;
mod start;

pub use fetcher_manager::{Fetcher, FetcherEvent, FetcherQueue, FetcherThreads};
pub use host::{Background, Host};
pub use metadata_loop::Metadata;
pub use peers::Dial;
pub use start::{Node, start};

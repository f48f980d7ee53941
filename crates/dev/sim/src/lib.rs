//! A deterministic simulator: runs whole nodes from a seed, on a simulated disk, clock and network, with
//! simulated clients, crashes and disk faults. It is single-threaded, and gives the same result on every
//! machine.
//!
//! ```text
//!  seed ─► plan ─► world: scheduler ─► clients, node components, crashes ─► events ─► checks
//!                                                                             └► transcript
//! ```
//! Only the runtime (threads, sockets, clocks, files) is simulated; everything that it drives is production
//! code. Invariant: the same seed and options give the same transcript, so a failing seed reproduces its
//! failure.

mod builders;
pub mod check;
pub mod client;
pub mod clock;
pub mod cluster;
pub mod content;
pub mod event;
pub mod ledger;
pub mod network;
pub mod node;
pub mod plan;
pub mod random;
pub mod record;
pub mod run;
pub mod transcript;
pub mod world;

pub use cluster::groups;

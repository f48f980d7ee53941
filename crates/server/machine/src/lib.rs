//! The contract and runtime of replicated state machines, comparable to Kafka's `CoordinatorRuntime`.
//!
//! The controller and the group, transaction and share coordinators all use it, each with its own records:
//! ```text
//! request ─► decide(&ReplicatedState, &mut LeaderState) ─► records ─► log ─► high watermark ─► reply
//!                           ▲                                 │
//!                           └───────────── replay ────────────┘ at append, so that the next decision sees it
//! ```
//! Only replaying records changes the [`ReplicatedState`]. The [`LeaderState`] is in memory: deferred requests,
//! session timers and heartbeats. A [`Ticket`] is a request's id. A [`Shard`] runs one state machine for one
//! partition; it does no I/O and has no clock or thread.
//!
//! Read [`contract`] first, for the traits that a state machine implements, and then [`shard`], which runs one.

pub mod contract;
mod expiry_clock;
pub mod shard;

pub use contract::{
    Decision, InTransaction, LeaderState, Marker, Producer, ReplicatedState, Stamp, Ticket, TimerChange, View,
};
pub use expiry_clock::ExpiryClock;
pub use shard::{Failure, Output, Shard};

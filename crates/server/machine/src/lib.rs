//! The contract and runtime of replicated state machines, comparable to Kafka's `CoordinatorRuntime`.
//!
//! The controller and the group, transaction and share coordinators all use it, each with its own records:
//! ```text
//! request ─► decide(&Hard, &mut Soft) ─► records ─► log ─► high watermark ─► reply
//!                   ▲                       │
//!                   └──── Hard ◄── replay ──┘      at append, so that the next decision sees it
//! ```
//! [`Hard`] is the replicated state, which replaying records changes. [`Soft`] is the leader's in-memory
//! state, such as deferred requests, session timers and heartbeats. A "verb" is a request, and a [`Ticket`]
//! is its id. A [`Shard`] runs one state machine for one partition; it does no I/O and has no clock or
//! thread.

pub mod contract;
pub mod shard;

pub use contract::{Decision, Hard, InTransaction, Marker, Producer, Soft, Stamp, Ticket, TimerChange, View};
pub use shard::{Failure, Output, Shard};

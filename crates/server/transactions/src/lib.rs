//! The transaction coordinator: which producer a transactional id has, and how its transactions end (KIP-98, KIP-890).
//!
//! ```text
//!  Verb ─► TransactionCoordinator::decide ─► records of __transaction_state ─► Transactions::replay
//!               │                                   │ committed
//!               └ what is still to be told ◄─ WriteMarkers ─► every partition of the transaction ─► MarkersWritten
//! ```
//! There is one such machine for each partition of `__transaction_state`, and a transactional id belongs to the partition that
//! it hashes to. Nothing here does I/O, reads a clock or draws a random number. Invariant: once it is written down how a
//! transaction ends it ends so, whoever leads, and nothing begins under its id before every partition knows.

pub mod coordinator;
pub mod record;
pub mod request;
pub mod state;
#[cfg(test)]
mod tests;

use std::sync::Arc;

pub use coordinator::{Timer, TransactionCoordinator};
pub use record::Record;
pub use request::{Ending, Reply, Settings, Verb, WriteMarkers};
pub use state::{State, Transaction, Transactions};

/// The topic that remembers transactions.
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";

/// Names a producer across its restarts: `transactional.id`.
pub type TransactionalId = Arc<str>;

/// A partition that takes part in a transaction: topic and index.
pub type TopicPartition = (Arc<str>, i32);

/// The version from which on every transaction ends with another epoch, and partitions join by being written to (KIP-890).
pub const EPOCH_A_TRANSACTION: i16 = 2;

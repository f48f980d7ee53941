//! The transaction coordinator: maps transactional ids to producers, and commits or aborts their transactions
//! (KIP-98, KIP-890).
//!
//! ```text
//!  TransactionRequest ─► TransactionCoordinator::decide ─► records of __transaction_state ─► Transactions::replay
//!                             │                                   │ committed
//!                             └ pending markers ◄────────── WriteMarkers ─► each partition ─► MarkersWritten
//! ```
//! There is one state machine for each partition of `__transaction_state`, and a transactional id belongs to
//! the partition that it hashes to. The crate does no I/O, reads no clock and draws no random numbers.
//!
//! Read [`request`] for what the coordinator is asked, [`state`] for a transaction and its transitions, and then
//! [`coordinator`], which has one module per request. [`record`] is the format of the log.
//!
//! Invariants, with the tests that check them. A record is committed once it is below the high watermark of
//! `__transaction_state`. The invariants assume that no unclean leader election loses such a record.
//! - Once a PrepareCommit or PrepareAbort record is committed, the coordinator never changes the
//!   transaction's result. After a failover, the new coordinator sends markers with the same result
//!   (`unwritten_markers_are_retried_also_after_a_failover`).
//! - The coordinator sends no marker before that record is committed
//!   (`no_marker_is_sent_before_the_prepare_record_is_committed`).
//! - A transactional id's next transaction begins only after every partition of the previous one has
//!   acknowledged its marker (asserted in `Transaction::with_partitions`, and when the Complete record is
//!   built). A partition that was deleted, has an old message format or has a later transaction of the producer
//!   needs no marker. An AddPartitionsToTxn that comes earlier waits for completion, and gets
//!   CONCURRENT_TRANSACTIONS if that takes too long. If a partition has seen a newer coordinator, the coordinator
//!   stops retrying, and the transaction stays prepared until a new election or a rollback resends its markers.
//! - The result of a marker write counts only in the coordinator epoch that sent it
//!   (`a_marker_result_of_an_earlier_coordinator_epoch_is_ignored`).
//!
//! The invariants cover only the coordinator's markers. A partition can also get an abort marker without the
//! coordinator: from an operator's WriteTxnMarkers, or from a leader that has lost the original marker and cannot
//! learn the result.

pub mod coordinator;
pub mod record;
pub mod request;
pub mod state;
#[cfg(test)]
mod tests;

use std::sync::Arc;

pub use coordinator::{Timer, TransactionCoordinator};
pub use record::Record;
pub use request::{Ending, Reply, Settings, TransactionRequest, WriteMarkers};
pub use state::{State, Transaction, Transactions};

/// The internal topic that stores the transaction log.
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";

/// A `transactional.id`, which identifies a producer across restarts.
pub type TransactionalId = Arc<str>;

/// A topic name and a partition index.
pub type TopicPartition = (Arc<str>, i32);

/// Transaction version 2 (KIP-890): every transaction ends with an epoch bump, and Produce adds partitions
/// implicitly.
pub const TRANSACTION_VERSION_2: i16 = 2;

//! The coordinator's interface: requests, replies, settings, and the marker writes that it asks the caller
//! for.

use std::collections::BTreeSet;

use base::error_code::ErrorCode;
use base::ids::ProducerId;
use machine::Producer;

use crate::{TopicPartition, TransactionalId};

/// A request to the transaction coordinator.
#[derive(Clone, Debug)]
pub enum TransactionRequest {
    /// InitProducerId: a producer starts, or bumps its epoch to recover from an error.
    InitProducerId {
        /// The transactional id.
        id: TransactionalId,
        /// The transaction timeout, in milliseconds.
        timeout_ms: i32,
        /// The producer's current id and epoch, if it is recovering (KIP-360).
        current_producer: Option<Producer>,
        /// A newly allocated producer id, set when the request is resubmitted after
        /// [`Reply::NeedsProducerId`].
        new_id: Option<ProducerId>,
    },
    /// AddPartitionsToTxn and AddOffsetsToTxn: adds partitions to the transaction.
    AddPartitions {
        /// The transactional id.
        id: TransactionalId,
        /// The producer id and epoch of the request.
        producer: Producer,
        /// The partitions to add.
        partitions: Vec<TopicPartition>,
        /// The client's transaction version: 0 or 2.
        version: i16,
        /// Whether to park the request while the previous transaction completes, instead of replying
        /// CONCURRENT_TRANSACTIONS at once.
        may_wait: bool,
    },
    /// AddPartitionsToTxn with `VerifyOnly`: checks that the partitions are part of the transaction.
    VerifyPartitions {
        /// The transactional id.
        id: TransactionalId,
        /// The producer id and epoch of the Produce request.
        producer: Producer,
        /// The partitions to verify.
        partitions: Vec<TopicPartition>,
    },
    /// EndTxn: commits or aborts the transaction.
    EndTxn {
        /// The transactional id.
        id: TransactionalId,
        /// The producer id and epoch of the request.
        producer: Producer,
        /// Whether to commit. Otherwise the transaction is aborted.
        committed: bool,
        /// The client's transaction version: 0 or 2.
        version: i16,
        /// A newly allocated producer id, set when the request is resubmitted after [`Reply::NeedsProducerId`].
        new_id: Option<ProducerId>,
    },
    /// The result of a [`WriteMarkers`].
    MarkersWritten {
        /// The transactional id.
        id: TransactionalId,
        /// The producer id and epoch in the markers.
        producer: Producer,
        /// The coordinator epoch in the markers.
        coordinator_epoch: i32,
        /// The partitions that now have the marker, or no longer exist.
        done: Vec<TopicPartition>,
        /// Whether a partition has seen a newer coordinator epoch. The coordinator then stops sending this
        /// transaction's markers.
        fenced: bool,
        /// Whether one of `done` needed no marker, because it has a later transaction of the producer.
        is_overtaken: bool,
    },
    /// Replaces the settings.
    Settings(Settings),
}

/// The configs and the feature level that the coordinator uses. None of these is stored in the transaction log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The finalized level of `transaction.version`.
    pub transaction_version: i16,
    /// `transaction.abort.timed.out.transaction.cleanup.interval.ms`.
    pub abort_interval_ms: i32,
    /// `transactional.id.expiration.ms`.
    pub expiration_ms: i32,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`.
    pub expiry_interval_ms: i32,
    /// `add.partitions.to.txn.retry.backoff.max.ms`: the longest that a [`TransactionRequest::AddPartitions`] stays parked.
    pub park_timeout_ms: i32,
}

/// The coordinator's reply to a [`TransactionRequest`].
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// For InitProducerId and EndTxn: the producer id and epoch to use from now on.
    Producer(Result<Producer, ErrorCode>),
    /// For AddPartitions: one error code for all partitions.
    Added(ErrorCode),
    /// For VerifyPartitions: an error code for each partition, in request order.
    Verified(Vec<ErrorCode>),
    /// The caller must allocate a producer id and resubmit the request with it as `new_id`.
    NeedsProducerId,
    /// For the broker's internal requests, which have no result.
    Done,
}

/// Asks the caller to send WriteTxnMarkers, and to report the result with [`TransactionRequest::MarkersWritten`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteMarkers {
    /// The transactional id.
    pub id: TransactionalId,
    /// The markers to write.
    pub ending: Ending,
}

/// The pending markers of a transaction in PrepareCommit or PrepareAbort.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ending {
    /// The producer id and epoch that the markers carry.
    pub producer: Producer,
    /// Whether a partition has a later transaction of the producer, which means that the coordinator has lost records.
    pub is_overtaken: bool,
    /// Whether the markers commit the transaction. Otherwise they abort it.
    pub committed: bool,
    /// The transaction version with which the transaction ended.
    pub version: i16,
    /// The coordinator epoch: the leader epoch of the `__transaction_state` partition.
    pub coordinator_epoch: i32,
    /// The partitions that have no marker yet.
    pub missing_partitions: BTreeSet<TopicPartition>,
}

//! What the coordinator is asked, what it answers, and what it wants done.

use std::collections::BTreeSet;

use base::error_code::ErrorCode;
use base::ids::ProducerId;
use machine::Producer;

use crate::{TopicPartition, TransactionalId};

/// Something to decide about a transactional id.
#[derive(Clone, Debug)]
pub enum Verb {
    /// InitProducerId: a producer begins, or goes on after an error.
    InitProducerId {
        /// Its transactional id.
        id: TransactionalId,
        /// How long each of its transactions may take, in ms.
        timeout_ms: i32,
        /// What it had until now, if it goes on.
        had: Option<Producer>,
        /// An id that nobody has, once the coordinator has asked for it by [`Reply::WantsProducerId`].
        fresh: Option<ProducerId>,
    },
    /// AddPartitionsToTxn and AddOffsetsToTxn: these partitions take part.
    AddPartitions {
        /// The transactional id.
        id: TransactionalId,
        /// Who says so.
        producer: Producer,
        /// Which.
        partitions: Vec<TopicPartition>,
        /// The transaction version that the client speaks: 0 or 2.
        version: i16,
        /// Whether to wait while the transaction before it ends, rather than to say so.
        may_wait: bool,
    },
    /// AddPartitionsToTxn that only asks whether these partitions take part.
    VerifyPartitions {
        /// The transactional id.
        id: TransactionalId,
        /// Who wrote to them.
        producer: Producer,
        /// Which.
        partitions: Vec<TopicPartition>,
    },
    /// EndTxn.
    EndTxn {
        /// The transactional id.
        id: TransactionalId,
        /// Whose transaction.
        producer: Producer,
        /// How it ends.
        committed: bool,
        /// The transaction version that the client speaks: 0 or 2.
        version: i16,
        /// As in [`Verb::InitProducerId`].
        fresh: Option<ProducerId>,
    },
    /// What became of [`WriteMarkers`].
    MarkersWritten {
        /// The transactional id.
        id: TransactionalId,
        /// The producer that the markers named.
        producer: Producer,
        /// Partitions that know now, or that are gone.
        done: Vec<TopicPartition>,
        /// A partition knows a newer producer or coordinator: this one has nothing to say any more.
        fenced: bool,
    },
    /// Other settings count from now on.
    Settings(Settings),
}

/// What decisions look at and no log holds.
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
    /// `add.partitions.to.txn.retry.backoff.max.ms`: how long [`Verb::AddPartitions`] waits at most.
    pub patience_ms: i32,
}

/// What the coordinator answers.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// To InitProducerId and EndTxn: what the producer has from now on.
    Producer(Result<Producer, ErrorCode>),
    /// To AddPartitions: the same for all of them.
    Added(ErrorCode),
    /// To VerifyPartitions: in their order.
    Verified(Vec<ErrorCode>),
    /// Ask again, with an id that nobody has.
    WantsProducerId,
    /// To what only the node itself says.
    Done,
}

/// Partitions are to be told how a transaction ended. [`Verb::MarkersWritten`] follows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteMarkers {
    /// The transactional id.
    pub id: TransactionalId,
    /// How it ended.
    pub ending: Ending,
}

/// How a transaction ended, and who is still to be told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ending {
    /// Whose, with the epoch that the markers carry.
    pub producer: Producer,
    /// Committed or aborted.
    pub committed: bool,
    /// The transaction version by which it ended.
    pub version: i16,
    /// The epoch in which the coordinator leads.
    pub coordinator_epoch: i32,
    /// Who does not know yet.
    pub untold: BTreeSet<TopicPartition>,
}

//! Transaction metadata, replayed from one partition of `__transaction_state`, and its state transitions.
//!
//! ```text
//!  Empty ─► Ongoing ─► PrepareCommit ─► CompleteCommit ─┐
//!    ▲         ▲  └──► PrepareAbort ──► CompleteAbort ──┤
//!    └─────────┴────────────────────────────────────────┘
//! ```
//! The diagram shows the main transitions. With transaction version 2, aborting an empty transaction also
//! leads from Empty or a Complete state to PrepareAbort. Expiry removes an id that is in one of those states.
//!
//! Invariant: an id's replayed metadata depends only on its last record, not on earlier records, the node's
//! settings or the feature level. Compaction and coordinator failover therefore do not change it
//! (`a_compacted_log_replays_to_the_same_state`).
//!
//! `a_record_survives_encoding_and_replay` checks that value version 1 restores a transaction exactly.
//! Version 0 omits `previous_id`, `next_id` and `version`.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;

use base::ids::{ProducerEpoch, ProducerId};
use base::time::WallTime;
use imbl::{OrdMap, OrdSet};
use machine::{Producer, ReplicatedState, Stamp};
use protocol::records::transaction_log_value::{PartitionsSchema, TransactionLogValue};

use crate::{Record, TRANSACTION_VERSION_2, TopicPartition, TransactionalId};

/// At this epoch a producer gets a new producer id: the last epoch is reserved for fencing it.
const EXHAUSTED_EPOCH: ProducerEpoch = ProducerEpoch(i16::MAX - 1);

/// The state of a transactional id (Kafka's `TransactionState`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// The producer has not begun a transaction.
    #[default]
    Empty,
    /// A transaction is open and has partitions.
    Ongoing,
    /// The transaction will commit; its markers are being written.
    PrepareCommit,
    /// The transaction will abort; its markers are being written.
    PrepareAbort,
    /// All commit markers are written.
    CompleteCommit,
    /// All abort markers are written.
    CompleteAbort,
    /// The transactional id has expired. This coordinator writes a tombstone instead of this state.
    Dead,
}

/// The replayed metadata of all transactional ids of one partition. Cloning is O(1).
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Transactions {
    ids: OrdMap<TransactionalId, Arc<Transaction>>,
    /// The ids in PrepareCommit or PrepareAbort.
    ending: OrdSet<TransactionalId>,
}

/// The metadata of one transactional id (Kafka's `TransactionMetadata`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// The transaction state.
    pub state: State,
    /// The current producer id and epoch.
    pub producer: Producer,
    /// The producer id before the last transition. It differs from the current one just after the id has
    /// changed.
    pub previous_id: ProducerId,
    /// The producer id to use after this transaction if the epochs are exhausted, else [`ProducerId::NONE`].
    pub next_id: ProducerId,
    /// The transaction timeout, in milliseconds.
    pub timeout_ms: i32,
    /// The transaction's partitions, by topic.
    pub partitions: BTreeMap<Arc<str>, BTreeSet<i32>>,
    /// The start time of the current or last transaction; `None` if the producer has begun none.
    pub began: Option<WallTime>,
    /// The time of the last update.
    pub changed: WallTime,
    /// The client's transaction version.
    pub version: i16,
}

impl State {
    /// All states, indexed by their number in the log.
    pub const ALL: [Self; 7] = [
        Self::Empty,
        Self::Ongoing,
        Self::PrepareCommit,
        Self::PrepareAbort,
        Self::CompleteCommit,
        Self::CompleteAbort,
        Self::Dead,
    ];

    /// Returns the name that Kafka's tools print.
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing => "Ongoing",
            Self::PrepareCommit => "PrepareCommit",
            Self::PrepareAbort => "PrepareAbort",
            Self::CompleteCommit => "CompleteCommit",
            Self::CompleteAbort => "CompleteAbort",
            Self::Dead => "Dead",
        }
    }

    /// Whether the state is PrepareCommit or PrepareAbort.
    pub fn is_ending(self) -> bool {
        matches!(self, Self::PrepareCommit | Self::PrepareAbort)
    }

    fn from_number(number: i8) -> Self {
        usize::try_from(number).ok().and_then(|number| Self::ALL.get(number).copied()).unwrap_or(Self::Dead)
    }
}

impl Transactions {
    /// Returns the metadata of a transactional id.
    pub fn get(&self, id: &str) -> Option<&Transaction> {
        self.ids.get(id).map(Arc::as_ref)
    }

    /// Iterates over all transactional ids and their metadata.
    pub fn iter(&self) -> impl Iterator<Item = (&TransactionalId, &Transaction)> {
        self.ids.iter().map(|(id, transaction)| (id, transaction.as_ref()))
    }

    /// Returns the number of transactional ids.
    pub fn len(&self) -> usize {
        self.ids.len()
    }

    /// Whether there are no transactional ids.
    pub fn is_empty(&self) -> bool {
        self.ids.is_empty()
    }

    /// Iterates over the ids in PrepareCommit or PrepareAbort.
    pub fn ending(&self) -> impl Iterator<Item = &TransactionalId> {
        self.ending.iter()
    }
}

impl ReplicatedState for Transactions {
    type Record = Record;
    type Error = Infallible;

    fn replay(&mut self, _: Stamp, record: &Record) -> Result<(), Infallible> {
        let transaction = record.value.as_ref().map(Transaction::from_record);
        if transaction.as_ref().is_some_and(|transaction| transaction.state.is_ending()) {
            self.ending.insert(record.id.clone());
        } else {
            self.ending.remove(&record.id);
        }

        match transaction {
            Some(transaction) if transaction.state != State::Dead => {
                self.ids.insert(record.id.clone(), Arc::new(transaction));
            }
            _ => drop(self.ids.remove(&record.id)),
        }
        Ok(())
    }
}

impl Transaction {
    /// Creates the metadata of a new transactional id.
    pub(crate) fn new(id: ProducerId, timeout_ms: i32, now: WallTime) -> Self {
        Self {
            state: State::Empty,
            producer: Producer { id, epoch: ProducerEpoch(0) },
            previous_id: id,
            next_id: ProducerId::NONE,
            timeout_ms,
            partitions: BTreeMap::new(),
            began: None,
            changed: now,
            version: 0,
        }
    }

    /// Whether the producer epoch is exhausted, so that the next bump needs a new producer id.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.producer.epoch >= EXHAUSTED_EPOCH
    }

    /// Makes the next InitProducerId allocate a new producer id.
    pub(crate) fn exhaust_epochs(&mut self) {
        self.producer.epoch = self.producer.epoch.max(EXHAUSTED_EPOCH);
    }

    /// Whether `producer` is the exhausted id and epoch that the last transition replaced, as a retry would
    /// name them.
    pub(crate) fn is_retry_of_last_epoch(&self, producer: Producer) -> bool {
        self.previous_id == producer.id
            && producer.epoch == EXHAUSTED_EPOCH
            && self.producer.epoch == ProducerEpoch(0)
    }

    /// Whether the partition is part of the transaction.
    pub fn has(&self, (topic, index): &TopicPartition) -> bool {
        self.partitions.get(topic).is_some_and(|indexes| indexes.contains(index))
    }

    /// Iterates over the transaction's partitions.
    pub fn parts(&self) -> impl Iterator<Item = TopicPartition> {
        let topics = self.partitions.iter();
        topics.flat_map(|(topic, indexes)| indexes.iter().map(|index| (topic.clone(), *index)))
    }

    /// Whether the transaction is ongoing and has exceeded its timeout.
    pub(crate) fn is_timed_out(&self, now: WallTime) -> bool {
        let began = self.began.filter(|_| self.state == State::Ongoing);
        began.is_some_and(|began| began.plus_ms(self.timeout_ms.into()) < now)
    }

    /// Returns a copy with the changes that every transition makes: the update time and the previous producer id.
    fn updated_at(&self, now: WallTime) -> Self {
        Self { previous_id: self.producer.id, changed: now, ..self.clone() }
    }

    /// Returns the transition to Empty with a new producer id or epoch, for InitProducerId.
    pub(crate) fn with_producer(&self, producer: Producer, timeout_ms: i32, now: WallTime) -> Self {
        assert!(
            self.state != State::Ongoing && !self.state.is_ending(),
            "InitProducerId never drops an unfinished transaction"
        );
        Self {
            state: State::Empty,
            producer,
            timeout_ms,
            partitions: BTreeMap::new(),
            began: None,
            ..self.updated_at(now)
        }
    }

    /// Returns the transition to Ongoing with these partitions added.
    pub(crate) fn with_partitions(&self, added: &[TopicPartition], version: i16, now: WallTime) -> Self {
        assert!(!self.state.is_ending(), "a transaction begins only after the previous one has completed");

        let mut next = Self { state: State::Ongoing, version, ..self.updated_at(now) };
        if self.state != State::Ongoing {
            next.began = Some(now);
        }
        for (topic, index) in added {
            next.partitions.entry(topic.clone()).or_default().insert(*index);
        }
        next
    }

    /// Returns the transition to PrepareCommit or PrepareAbort. It bumps the epoch with `version` 2, and with
    /// `fenced`, so that later requests of the old epoch are rejected.
    pub(crate) fn prepared(&self, committed: bool, version: i16, fenced: bool, now: WallTime) -> Self {
        assert!(!self.state.is_ending(), "the result of a prepared transaction never changes");

        let mut next = Self { version, ..self.updated_at(now) };
        next.state = if committed { State::PrepareCommit } else { State::PrepareAbort };
        if fenced || version >= TRANSACTION_VERSION_2 {
            // The epoch saturates only for a producer that already has the epoch reserved for fencing. That producer
            // gets a new id after this transaction.
            next.producer.epoch = ProducerEpoch(self.producer.epoch.0.saturating_add(1));
        }
        if self.state != State::Ongoing {
            next.began = Some(now);
        }
        next
    }

    /// Returns the transition to CompleteCommit or CompleteAbort, for when all markers are written.
    pub(crate) fn completed(&self, now: WallTime) -> Self {
        assert!(self.state.is_ending(), "only a prepared transaction completes");
        let mut next = Self { partitions: BTreeMap::new(), ..self.updated_at(now) };
        next.state = if self.is_committed() { State::CompleteCommit } else { State::CompleteAbort };
        next.producer = self.producer_after_completion();
        next.next_id = ProducerId::NONE;
        next
    }

    /// Returns the producer id and epoch that apply once the transaction has completed.
    pub(crate) fn producer_after_completion(&self) -> Producer {
        match self.next_id {
            ProducerId::NONE => self.producer,
            id => Producer { id, epoch: ProducerEpoch(0) },
        }
    }

    /// Whether the state is PrepareCommit or CompleteCommit.
    pub(crate) fn is_committed(&self) -> bool {
        matches!(self.state, State::PrepareCommit | State::CompleteCommit)
    }

    fn from_record(value: &TransactionLogValue) -> Self {
        let topics = value.transaction_partitions.iter().flatten();
        let topics = topics
            .map(|topic| (Arc::from(topic.topic.as_str()), topic.partition_ids.iter().copied().collect()));
        Self {
            state: State::from_number(value.transaction_status),
            producer: Producer {
                id: ProducerId(value.producer_id),
                epoch: ProducerEpoch(value.producer_epoch),
            },
            previous_id: ProducerId(value.previous_producer_id),
            next_id: ProducerId(value.next_producer_id),
            timeout_ms: value.transaction_timeout_ms,
            partitions: topics.collect(),
            began: Some(WallTime(value.transaction_start_timestamp_ms)).filter(|began| began.0 >= 0),
            changed: WallTime(value.transaction_last_update_timestamp_ms),
            version: value.client_transaction_version,
        }
    }

    /// Returns the log record of this metadata, in the format for the `transaction.version` level `version`.
    pub(crate) fn record(&self, id: &TransactionalId, version: i16) -> Record {
        let partitions = self.partitions.iter().map(|(topic, indexes)| PartitionsSchema {
            topic: topic.to_string(),
            partition_ids: indexes.iter().copied().collect(),
            ..PartitionsSchema::default()
        });

        let mut value = TransactionLogValue {
            producer_id: self.producer.id.0,
            producer_epoch: self.producer.epoch.0,
            transaction_timeout_ms: self.timeout_ms,
            transaction_status: self.state as i8,
            transaction_partitions: (self.state != State::Empty).then(|| partitions.collect()),
            transaction_last_update_timestamp_ms: self.changed.0,
            transaction_start_timestamp_ms: self.began.map_or(-1, |began| began.0),
            ..TransactionLogValue::default()
        };

        let version = version.min(1);
        // Value version 0 has no tagged fields.
        if version > 0 {
            value.previous_producer_id = self.previous_id.0;
            value.next_producer_id = self.next_id.0;
            value.client_transaction_version = self.version;
        }
        Record { id: id.clone(), version, value: Some(value) }
    }
}

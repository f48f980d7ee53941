//! What the log of a partition of `__transaction_state` says.
//!
//! ```text
//!  Empty ─► Ongoing ─► PrepareCommit ─► CompleteCommit ─┐
//!    ▲         ▲  └──► PrepareAbort ──► CompleteAbort ──┤
//!    └─────────┴────────────────────────────────────────┘
//! ```
//! Invariant: the same records give the same state on every node and at every feature level.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;

use base::ids::{ProducerEpoch, ProducerId};
use base::time::WallTime;
use imbl::{OrdMap, OrdSet};
use machine::{Hard, Producer, Stamp};
use protocol::records::transaction_log_value::{PartitionsSchema, TransactionLogValue};

use crate::{EPOCH_A_TRANSACTION, Record, TopicPartition, TransactionalId};

/// From this epoch on a producer gets another id: the last one is left for fencing it.
const EXHAUSTED: ProducerEpoch = ProducerEpoch(i16::MAX - 1);

/// Where a transactional id stands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// Its producer has begun no transaction.
    #[default]
    Empty,
    /// Partitions take part in a transaction.
    Ongoing,
    /// It is committed, and not all of them know.
    PrepareCommit,
    /// It is aborted, and not all of them know.
    PrepareAbort,
    /// All of them know.
    CompleteCommit,
    /// All of them know.
    CompleteAbort,
    /// The id expired. It is not written any more.
    Dead,
}

/// Transactions as they were written. Cloning is O(1).
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Transactions {
    ids: OrdMap<TransactionalId, Arc<Transaction>>,
    /// Those that are decided and that not all partitions know of.
    ending: OrdSet<TransactionalId>,
}

/// What is known of a transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// Where it stands.
    pub state: State,
    /// Its producer.
    pub producer: Producer,
    /// The producer id before the present one was given out.
    pub previous_id: ProducerId,
    /// The producer id after this transaction, where its epochs are used up.
    pub next_id: ProducerId,
    /// How long a transaction may take, in ms.
    pub timeout_ms: i32,
    /// Who takes part.
    pub partitions: BTreeMap<Arc<str>, BTreeSet<i32>>,
    /// When the transaction began; nothing where there was none.
    pub began: Option<WallTime>,
    /// When anything changed last.
    pub changed: WallTime,
    /// The transaction version that the client speaks.
    pub version: i16,
}

impl State {
    /// All of them, by number.
    pub const ALL: [Self; 7] = [
        Self::Empty,
        Self::Ongoing,
        Self::PrepareCommit,
        Self::PrepareAbort,
        Self::CompleteCommit,
        Self::CompleteAbort,
        Self::Dead,
    ];

    /// As Kafka's tools print it.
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

    /// Whether it is decided how the transaction ends, and not everybody knows.
    pub fn is_ending(self) -> bool {
        matches!(self, Self::PrepareCommit | Self::PrepareAbort)
    }

    fn of(number: i8) -> Self {
        usize::try_from(number).ok().and_then(|number| Self::ALL.get(number).copied()).unwrap_or(Self::Dead)
    }
}

impl Transactions {
    /// What is known of an id.
    pub fn get(&self, id: &str) -> Option<&Transaction> {
        self.ids.get(id).map(Arc::as_ref)
    }

    /// All ids.
    pub fn iter(&self) -> impl Iterator<Item = (&TransactionalId, &Transaction)> {
        self.ids.iter().map(|(id, transaction)| (id, transaction.as_ref()))
    }

    /// How many ids there are.
    pub fn len(&self) -> usize {
        self.ids.len()
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.ids.is_empty()
    }

    /// Ids with a transaction that is decided and that not all partitions know of.
    pub fn ending(&self) -> impl Iterator<Item = &TransactionalId> {
        self.ending.iter()
    }
}

impl Hard for Transactions {
    type Record = Record;
    type Error = Infallible;

    fn replay(&mut self, _: Stamp, record: &Record) -> Result<(), Infallible> {
        let transaction = record.value.as_ref().map(Transaction::of);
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
    /// A transactional id that nobody knew.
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

    /// Whether its producer has no epoch left for itself.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.producer.epoch >= EXHAUSTED
    }

    /// Whether this is an end that was asked for again, after which the producer got another id.
    pub(crate) fn is_retry_of_last_epoch(&self, producer: Producer) -> bool {
        self.previous_id == producer.id
            && producer.epoch == EXHAUSTED
            && self.producer.epoch == ProducerEpoch(0)
    }

    /// Whether a partition takes part.
    pub fn has(&self, (topic, index): &TopicPartition) -> bool {
        self.partitions.get(topic).is_some_and(|indexes| indexes.contains(index))
    }

    /// All that take part.
    pub fn parts(&self) -> impl Iterator<Item = TopicPartition> {
        let topics = self.partitions.iter();
        topics.flat_map(|(topic, indexes)| indexes.iter().map(|index| (topic.clone(), *index)))
    }

    /// Whether it takes longer than it may.
    pub(crate) fn is_late(&self, now: WallTime) -> bool {
        let began = self.began.filter(|_| self.state == State::Ongoing);
        began.is_some_and(|began| began.plus_ms(self.timeout_ms.into()) < now)
    }

    fn changed(&self, now: WallTime) -> Self {
        Self { previous_id: self.producer.id, changed: now, ..self.clone() }
    }

    /// Another producer has the id, or the same one goes on; it has begun no transaction.
    pub(crate) fn begin_anew(&self, producer: Producer, timeout_ms: i32, now: WallTime) -> Self {
        let (state, partitions) = Default::default();
        Self { state, producer, timeout_ms, partitions, began: None, ..self.changed(now) }
    }

    /// These partitions take part, too.
    pub(crate) fn with_partitions(&self, added: &[TopicPartition], version: i16, now: WallTime) -> Self {
        let mut next = Self { state: State::Ongoing, version, ..self.changed(now) };
        if self.state != State::Ongoing {
            next.began = Some(now);
        }
        for (topic, index) in added {
            next.partitions.entry(topic.clone()).or_default().insert(*index);
        }
        next
    }

    /// It is decided how the transaction ends. The epoch grows with `version` 2, and with `fenced`, so that its producer has
    /// nothing more to say.
    pub(crate) fn ended(&self, committed: bool, version: i16, fenced: bool, now: WallTime) -> Self {
        let mut next = Self { version, ..self.changed(now) };
        next.state = if committed { State::PrepareCommit } else { State::PrepareAbort };
        if fenced || version >= EPOCH_A_TRANSACTION {
            next.producer.epoch = ProducerEpoch(self.producer.epoch.0 + 1);
        }
        if self.state != State::Ongoing {
            next.began = Some(now);
        }
        next
    }

    /// All partitions know how it ended.
    pub(crate) fn completed(&self, now: WallTime) -> Self {
        let mut next = Self { partitions: BTreeMap::new(), ..self.changed(now) };
        next.state = if self.is_committed() { State::CompleteCommit } else { State::CompleteAbort };
        next.producer = self.producer_afterwards();
        next.next_id = ProducerId::NONE;
        next
    }

    /// What the producer has once the transaction has ended.
    pub(crate) fn producer_afterwards(&self) -> Producer {
        match self.next_id {
            ProducerId::NONE => self.producer,
            id => Producer { id, epoch: ProducerEpoch(0) },
        }
    }

    /// Whether its last transaction was committed.
    pub(crate) fn is_committed(&self) -> bool {
        matches!(self.state, State::PrepareCommit | State::CompleteCommit)
    }

    fn of(value: &TransactionLogValue) -> Self {
        let topics = value.transaction_partitions.iter().flatten();
        let topics = topics
            .map(|topic| (Arc::from(topic.topic.as_str()), topic.partition_ids.iter().copied().collect()));
        Self {
            state: State::of(value.transaction_status),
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

    /// The record that says all of this, as a cluster writes it whose `transaction.version` is `version`.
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
        // The older form has no room for the rest.
        if version > 0 {
            value.previous_producer_id = self.previous_id.0;
            value.next_producer_id = self.next_id.0;
            value.client_transaction_version = self.version;
        }
        Record { id: id.clone(), version, value: Some(value) }
    }
}

//! The contract of a replicated state machine: state that only log records change, and request handling that
//! produces those records.

use base::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};
use base::time::{MonoTime, Now};

/// Identifies a request. The ticket is returned to the caller with the reply.
pub type Ticket = u64;

/// A transactional producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Producer {
    /// The producer id.
    pub id: ProducerId,
    /// The producer epoch.
    pub epoch: ProducerEpoch,
}

/// A transaction marker: the commit or abort of a producer's transaction in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marker {
    /// The producer, with the epoch carried by the marker.
    pub producer: Producer,
    /// The epoch of the transaction coordinator that sent the marker.
    pub coordinator_epoch: i32,
    /// `true` for a commit, `false` for an abort.
    pub committed: bool,
    /// Whether the producer epoch is bumped with every transaction (KIP-890). A marker whose epoch the log
    /// already has is then a duplicate, and ends no transaction.
    pub is_epoch_new: bool,
}

/// How a write relates to a transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum InTransaction {
    /// The write is not transactional.
    #[default]
    No,
    /// The records take effect when this producer's transaction commits.
    Of(Producer),
    /// The write is a transaction marker, and has no records.
    End(Marker),
}

/// The offset, leader epoch and producer of a replayed record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// The record's offset.
    pub offset: Offset,
    /// The epoch of the leader that wrote it.
    pub epoch: LeaderEpoch,
    /// The producer of a transactional record, or [`ProducerId::NONE`] for any other record.
    pub producer_id: ProducerId,
    /// The producer epoch.
    pub producer_epoch: ProducerEpoch,
}

impl From<Stamp> for ProducerId {
    fn from(stamp: Stamp) -> Self {
        stamp.producer_id
    }
}

impl Stamp {
    /// Returns the stamp of a non-transactional record.
    pub fn new(offset: Offset, epoch: LeaderEpoch) -> Self {
        Self { offset, epoch, producer_id: ProducerId::NONE, producer_epoch: ProducerEpoch::NONE }
    }

    /// Returns this stamp for a transactional record or marker of `producer`.
    pub fn of_producer(self, producer: Producer) -> Self {
        Self { producer_id: producer.id, producer_epoch: producer.epoch, ..self }
    }

    /// Returns the stamp of the record `count` positions later in the same batch.
    pub fn plus(self, count: i64) -> Self {
        Self { offset: self.offset.plus(count), ..self }
    }
}

/// The replicated state. Replaying the same log gives the same state on every node.
///
/// `Clone` must be O(1) (use persistent maps), because the runtime keeps a copy from before each uncommitted
/// write. The state holds no clock, configuration or metadata image.
pub trait ReplicatedState: Clone {
    /// The type of the log's records.
    type Record;
    /// The error of a record that cannot be replayed. The runtime treats it as log corruption.
    type Error: std::fmt::Debug;

    /// Applies one record.
    ///
    /// # Errors
    /// The record is unknown or inconsistent with the state. The state must be discarded afterwards.
    fn replay(&mut self, stamp: Stamp, record: &Self::Record) -> Result<(), Self::Error>;

    /// Applies the transaction marker at `stamp`, which ends the transaction of the stamp's producer.
    fn end_transaction(&mut self, _stamp: Stamp, _committed: bool) {}

    /// Applies consecutive records, starting at `first`. An override must give the same result as
    /// [`ReplicatedState::replay`] on each.
    ///
    /// # Errors
    /// As for [`ReplicatedState::replay`].
    fn replay_all(&mut self, first: Stamp, records: &[Self::Record]) -> Result<(), Self::Error> {
        (0..).zip(records).try_for_each(|(index, record)| self.replay(first.plus(index), record))
    }
}

/// The leader's in-memory state, which is lost on failover, and its request handling.
pub trait LeaderState: Sized {
    /// The replicated state.
    type Replicated: ReplicatedState;
    /// The request type.
    type Request;
    /// The response type.
    type Reply;
    /// A side effect to run once a decision is committed.
    type Effect;
    /// The key of a timer. Arming a key again replaces its deadline.
    type Timer: Ord + Clone;

    /// Handles a request. Returns the records to append, and the reply to send once they are committed. To
    /// defer the reply, keep `ticket` and return it in a later [`Decision::answers`].
    fn decide(
        &mut self,
        view: View<'_, Self::Replicated>,
        now: Now,
        ticket: Ticket,
        request: Self::Request,
    ) -> Decision<Self>;

    /// Initializes from the loaded state when this node becomes the leader. The decision's reply is ignored.
    fn elected(&mut self, view: View<'_, Self::Replicated>, now: Now) -> Decision<Self>;

    /// Clears this state when leadership is lost. Returns the tickets of deferred requests, which then fail
    /// with `NotLeader`.
    fn resigned(&mut self) -> Vec<Ticket>;

    /// Discards in-memory state that depended on failed appends. `view` is the state after the rollback. The
    /// decision's reply is ignored.
    fn restored(&mut self, view: View<'_, Self::Replicated>, now: Now) -> Decision<Self>;

    /// Handles an expired timer, which is now disarmed. The decision's reply is ignored.
    fn timer(&mut self, view: View<'_, Self::Replicated>, now: Now, timer: Self::Timer) -> Decision<Self>;
}

/// The read-only state available to a decision.
#[derive(Debug)]
pub struct View<'a, H> {
    /// The state after all appended records, committed or not.
    pub replicated: &'a H,
    /// The state at the high watermark.
    pub committed: &'a H,
    /// The current leader epoch.
    pub epoch: LeaderEpoch,
    /// The offset that the decision's first record will get.
    pub next_offset: Offset,
    /// The high watermark: all records below it are committed.
    pub high_watermark: Offset,
}

/// The result of handling a request, a timer or a leadership event.
pub struct Decision<S: LeaderState> {
    /// The records to append, atomically as one batch.
    pub records: Vec<<S::Replicated as ReplicatedState>::Record>,
    /// The transaction that the records belong to, or the marker to write.
    pub in_transaction: InTransaction,
    /// The reply. It is sent once all records appended so far, including these, are committed. `None` if the
    /// reply is deferred.
    pub reply: Option<S::Reply>,
    /// Replies to requests deferred earlier. They are sent at the same point as `reply`.
    pub answers: Vec<(Ticket, S::Reply)>,
    /// Timers to arm or cancel. These changes apply at once, without waiting for the commit.
    pub timers: Vec<TimerChange<S::Timer>>,
    /// Side effects to run after the commit and before the replies.
    pub effects: Vec<S::Effect>,
}

/// Arms or cancels a timer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimerChange<T> {
    /// Arms the timer for this deadline, replacing any earlier one.
    Arm(T, MonoTime),
    /// Cancels the timer.
    Cancel(T),
}

impl<S: LeaderState> Decision<S> {
    /// Returns a decision with no records and no reply.
    pub fn nothing() -> Self {
        Self {
            records: Vec::new(),
            in_transaction: InTransaction::No,
            reply: None,
            answers: Vec::new(),
            timers: Vec::new(),
            effects: Vec::new(),
        }
    }

    /// Returns a decision with only a reply.
    pub fn reply(reply: S::Reply) -> Self {
        Self { reply: Some(reply), ..Self::nothing() }
    }

    /// Returns a decision that appends `records` and replies once they are committed.
    pub fn write(records: Vec<<S::Replicated as ReplicatedState>::Record>, reply: S::Reply) -> Self {
        Self { records, ..Self::reply(reply) }
    }
}

//! What a machine is: state that records change, and decisions that make records.

use base::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};
use base::time::{MonoTime, Now};

/// Names one verb of a caller, who gets it back with the reply.
pub type Ticket = u64;

/// A transactional producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Producer {
    /// Its id.
    pub id: ProducerId,
    /// Its epoch.
    pub epoch: ProducerEpoch,
}

/// The end of a producer's transaction in one log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marker {
    /// Whose transaction, with the epoch that ends it.
    pub producer: Producer,
    /// The epoch of the coordinator that decided.
    pub coordinator_epoch: i32,
    /// Committed or aborted.
    pub committed: bool,
    /// Every transaction ends with another epoch (KIP-890): one that the log knows already ends nothing.
    pub is_epoch_new: bool,
}

/// What a write has to do with a transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum InTransaction {
    /// Nothing.
    #[default]
    No,
    /// Its records count once the producer's transaction is committed.
    Of(Producer),
    /// It is the marker that ends one, and has no records.
    End(Marker),
}

/// Where a replayed record stands, and who wrote it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// The record's offset.
    pub offset: Offset,
    /// The epoch of the leader that wrote it.
    pub epoch: LeaderEpoch,
    /// The producer of a transactional record; [`ProducerId::NONE`] for all others.
    pub producer_id: ProducerId,
    /// Its epoch.
    pub producer_epoch: ProducerEpoch,
}

impl From<Stamp> for ProducerId {
    fn from(stamp: Stamp) -> Self {
        stamp.producer_id
    }
}

impl Stamp {
    /// The stamp of a record without a producer.
    pub fn new(offset: Offset, epoch: LeaderEpoch) -> Self {
        Self { offset, epoch, producer_id: ProducerId::NONE, producer_epoch: ProducerEpoch::NONE }
    }

    /// The stamp of a record that is part of a transaction, or ends it.
    pub fn of_producer(self, producer: Producer) -> Self {
        Self { producer_id: producer.id, producer_epoch: producer.epoch, ..self }
    }

    /// That of the record which stands `count` further on in the same batch.
    pub fn plus(self, count: i64) -> Self {
        Self { offset: self.offset.plus(count), ..self }
    }
}

/// State that survives its leader: the same log gives the same state on every node.
///
/// `Clone` must cost O(1) (persistent maps), because the runtime keeps the state before every write that is not
/// committed yet. There is no clock, configuration or metadata image in it.
pub trait Hard: Clone {
    /// What the log holds.
    type Record;
    /// Why a record cannot be replayed. For the runtime that is a broken invariant of the log.
    type Error: std::fmt::Debug;

    /// Applies one record. The only way in which this state changes.
    ///
    /// # Errors
    /// When the record contradicts the state or is not known. The state must not be used any more then.
    fn replay(&mut self, stamp: Stamp, record: &Self::Record) -> Result<(), Self::Error>;

    /// A marker at `stamp` ended the transaction of the stamp's producer.
    fn end_transaction(&mut self, _stamp: Stamp, _committed: bool) {}

    /// Applies records that follow one another from `first` on: the same as one by one, which some states do in less work.
    ///
    /// # Errors
    /// Those of [`Hard::replay`].
    fn replay_all(&mut self, first: Stamp, records: &[Self::Record]) -> Result<(), Self::Error> {
        (0..).zip(records).try_for_each(|(index, record)| self.replay(first.plus(index), record))
    }
}

/// State that may die with its leader, and the decisions, which may change it.
pub trait Soft: Sized {
    /// The state that records change.
    type Hard: Hard;
    /// What can be asked for.
    type Verb;
    /// What is answered.
    type Reply;
    /// What is to happen elsewhere once the decision is committed.
    type Effect;
    /// Names one timer; arming it again replaces it.
    type Timer: Ord + Clone;

    /// Decides what the verb does: which records to write, and the reply that waits for them. Without a reply the machine
    /// keeps the ticket, and answers the verb in a later decision.
    fn decide(
        &mut self,
        view: View<'_, Self::Hard>,
        now: Now,
        ticket: Ticket,
        verb: Self::Verb,
    ) -> Decision<Self>;

    /// Starts anew on a loaded state: this node leads from now on. Nobody waits for the decision's reply.
    fn elected(&mut self, view: View<'_, Self::Hard>, now: Now) -> Decision<Self>;

    /// Forgets everything: this node no longer leads. Gives the tickets that it kept, whose verbs are told so.
    fn resigned(&mut self) -> Vec<Ticket>;

    /// Writes failed and `view` is the state before them: soft state that was built on them has to go. Nobody waits for the
    /// decision's reply.
    fn restored(&mut self, view: View<'_, Self::Hard>, now: Now) -> Decision<Self>;

    /// A timer that was armed is due, and armed no more. Nobody waits for the decision's reply.
    fn timer(&mut self, view: View<'_, Self::Hard>, now: Now, timer: Self::Timer) -> Decision<Self>;
}

/// What a decision may look at.
#[derive(Debug)]
pub struct View<'a, H> {
    /// The state with every record that was written, committed or not.
    pub hard: &'a H,
    /// The state at the high watermark.
    pub committed: &'a H,
    /// The epoch in which this node leads.
    pub epoch: LeaderEpoch,
    /// The offset that the decision's first record will get.
    pub next_offset: Offset,
    /// The high watermark: everything below is committed.
    pub high_watermark: Offset,
}

/// What a verb leads to.
pub struct Decision<S: Soft> {
    /// Records to write, as one batch: all of them become visible, or none.
    pub records: Vec<<S::Hard as Hard>::Record>,
    /// The transaction that the records belong to, or that ends here.
    pub in_transaction: InTransaction,
    /// The answer. It leaves when everything that was written up to now, these records included, is committed. `None`
    /// when the machine has kept the verb's ticket.
    pub reply: Option<S::Reply>,
    /// Answers to verbs whose tickets the machine had kept. They leave as the reply does.
    pub answers: Vec<(Ticket, S::Reply)>,
    /// Timers to arm or cancel, at once.
    pub timers: Vec<TimerChange<S::Timer>>,
    /// What is to happen elsewhere, after the commit and before the reply.
    pub effects: Vec<S::Effect>,
}

/// A change of one timer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimerChange<T> {
    /// It is due at this moment; an earlier arming of the same timer is forgotten.
    Arm(T, MonoTime),
    /// It is not due any more.
    Cancel(T),
}

impl<S: Soft> Decision<S> {
    /// Nothing happens and nobody is answered.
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

    /// Only an answer.
    pub fn reply(reply: S::Reply) -> Self {
        Self { reply: Some(reply), ..Self::nothing() }
    }

    /// Records and an answer that waits for them.
    pub fn write(records: Vec<<S::Hard as Hard>::Record>, reply: S::Reply) -> Self {
        Self { records, ..Self::reply(reply) }
    }
}

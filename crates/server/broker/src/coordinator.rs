//! Coordinators: machines whose log is a partition of an internal topic that this node leads.
//!
//! ```text
//!  connections ─► Queue<Event> ─► Coordinators::run ─► decide ─► replay ─► one batch per partition ─► its shard
//!  metadata    ─►     ▲                                                                                │
//!                     └────────────── committed up to here, or refused ◄───────────────────────────────┘
//! ```
//! A plain value: whoever drives it brings the events and the time. Invariants: all that happens to a partition comes
//! through the one queue, with the epoch that it belongs to; what comes from another epoch has no effect.

mod batches;
mod leading;
mod load;
mod partition;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::config::BrokerConfig;
use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, PartitionIndex};
use base::time::{MonoTime, Now};
use bytes::Bytes;
use machine::{Hard, Shard, Soft};
use protocol::{DecodeError, EncodeError};
use wire::compress::{Compression, CompressionType};
use wire::output::Output;

use crate::partition::PartitionHandle;
use crate::queue::Queue;
use crate::shard::{Outcome, Told};

pub(crate) use batches::marker_batch;
pub use leading::Leading;
pub use load::{LoadJob, Loaded};
use partition::Led;

/// The records of a machine.
pub type RecordOf<M> = <<M as Soft>::Hard as Hard>::Record;

/// A machine whose records have keys and values.
pub trait Logged:
    Soft<Verb: Send, Reply: Send, Effect: Send, Timer: Send, Hard: Hard<Record: Send> + Default + Send>
    + Send
    + 'static
{
    /// The internal topic that the records stand in.
    const TOPIC: &'static str;

    /// Writes a record's key and behind it its value; where the value begins, if there is one.
    ///
    /// # Errors
    /// The record cannot be said in the version that is written.
    fn encode(record: &RecordOf<Self>, out: &mut Output) -> Result<Option<usize>, EncodeError>;

    /// Reads a record; `None` for one that is not known and passed over.
    ///
    /// # Errors
    /// The bytes are no record of this log.
    fn decode(key: Bytes, value: Option<Bytes>) -> Result<Option<RecordOf<Self>>, DecodeError>;
}

/// What happens with an answer.
pub type OnReply<R> = Box<dyn FnOnce(Result<R, ErrorCode>) + Send>;
/// Looks at a machine and its committed state, or learns why there is none.
pub type Look<M> = Box<dyn FnOnce(Result<&Shard<M>, ErrorCode>) + Send>;
/// Does what a partition's machine wants done elsewhere.
pub type OnEffect<M> = Arc<dyn Fn(PartitionIndex, <M as Soft>::Effect, Now) + Send + Sync>;
/// Makes a verb for each partition.
pub type MakeVerb<M> = Arc<dyn Fn() -> <M as Soft>::Verb + Send + Sync>;

/// What happens to coordinators.
pub enum Event<M: Logged> {
    /// This node leads a partition from now on.
    Lead(Box<Lead<M>>),
    /// It does not any more.
    Resign(PartitionIndex),
    /// A log was read.
    Loaded(PartitionIndex, LeaderEpoch, Result<Loaded<M::Hard>, String>),
    /// A request needs a decision.
    Decide(PartitionIndex, M::Verb, OnReply<M::Reply>),
    /// A request reads what is committed.
    Look(PartitionIndex, Look<M>),
    /// Every partition is told this, those that are being loaded afterwards. It takes the place of the one before.
    TellAll(MakeVerb<M>),
    /// A shard says what came of a batch.
    Told(PartitionIndex, LeaderEpoch, Outcome),
}

/// A partition to lead.
pub struct Lead<M: Soft> {
    /// Which one.
    pub partition: PartitionIndex,
    /// In which epoch.
    pub epoch: LeaderEpoch,
    /// Its log.
    pub handle: PartitionHandle,
    /// Its machine, which has led nothing yet.
    pub machine: M,
    /// Who does what it wants done elsewhere.
    pub on_effect: OnEffect<M>,
}

/// The queue to coordinators.
pub type CoordinatorQueue<M> = Queue<Event<M>>;

impl<M: Logged> Told for CoordinatorQueue<M> {
    fn tell(&self, partition: PartitionIndex, epoch: LeaderEpoch, outcome: Outcome) -> bool {
        self.push(&mut vec![Event::Told(partition, epoch, outcome)])
    }

    fn wake(&self) {
        Queue::wake(self);
    }
}

/// How coordinators go about their logs.
#[derive(Clone, Copy, Debug)]
pub struct CoordinatorSettings {
    /// How long an answer waits for its records to be committed, in ms.
    pub write_timeout_ms: i64,
    /// How much of a log is read at a time while it is loaded, in bytes.
    pub load_buffer_bytes: usize,
    /// How records are compressed.
    pub compression: Compression,
}

impl CoordinatorSettings {
    /// Those of the transaction coordinators.
    pub fn of_transactions(config: &BrokerConfig) -> Self {
        Self {
            write_timeout_ms: i64::from(config.request_timeout_ms),
            load_buffer_bytes: usize::try_from(config.transaction_state_log_load_buffer_size)
                .unwrap_or(1 << 20),
            compression: Compression::None,
        }
    }

    /// Those of the group coordinators.
    pub fn of_groups(config: &BrokerConfig) -> Self {
        Self {
            write_timeout_ms: i64::from(config.offsets_commit_timeout_ms),
            load_buffer_bytes: usize::try_from(config.offsets_load_buffer_size).unwrap_or(1 << 20),
            compression: codec(config.offsets_topic_compression_codec),
        }
    }

    /// The settings of the share coordinators.
    pub fn of_shares(config: &BrokerConfig) -> Self {
        Self {
            write_timeout_ms: i64::from(config.share_coordinator_write_timeout_ms),
            load_buffer_bytes: usize::try_from(config.share_coordinator_load_buffer_size).unwrap_or(1 << 20),
            compression: codec(config.share_coordinator_state_topic_compression_codec),
        }
    }
}

fn codec(id: i32) -> Compression {
    let kind = u8::try_from(id).ok().and_then(|id| CompressionType::from_id(id).ok());
    kind.map_or(Compression::None, Compression::with_default_level)
}

/// The partitions of one internal topic that this node leads.
pub struct Coordinators<M: Logged> {
    queue: Arc<CoordinatorQueue<M>>,
    settings: CoordinatorSettings,
    led: BTreeMap<PartitionIndex, Led<M>>,
    /// Something happened to these in the present run.
    touched: Vec<PartitionIndex>,
    /// When the first timer of each is due.
    due: BTreeSet<(MonoTime, PartitionIndex)>,
    /// What every partition was told last.
    told: Option<MakeVerb<M>>,
}

impl<M: Logged> Coordinators<M> {
    /// Leads nothing yet. `queue` is where its own answers come back.
    pub fn new(queue: Arc<CoordinatorQueue<M>>, settings: CoordinatorSettings) -> Self {
        let (led, touched, due) = Default::default();
        Self { queue, settings, led, touched, due, told: None }
    }

    /// Does all of `events`, leaving it empty, and what is due. `loads` gets the logs to be read, elsewhere.
    pub fn run(&mut self, events: &mut Vec<Event<M>>, now: Now, loads: &mut Vec<LoadJob<M>>) {
        for event in events.drain(..) {
            self.on(event, now, loads);
        }
        while let Some((at, partition)) = self.due.first().copied()
            && at <= now.mono
        {
            self.due.pop_first();
            self.touched.push(partition);
        }
        self.touched.sort_unstable();
        self.touched.dedup();
        for partition in self.touched.drain(..) {
            let Some(led) = self.led.get_mut(&partition) else { continue };
            led.next_timeout().map(|at| self.due.remove(&(at, partition)));
            led.tick(now);
            self.due.extend(led.next_timeout().map(|at| (at, partition)));
            led.write(&self.queue, self.settings.compression, now);
        }
    }

    /// When [`Coordinators::run`] must be called at the latest, if only with no events.
    pub fn next_timeout(&self) -> Option<MonoTime> {
        self.due.first().map(|(at, _)| *at)
    }

    fn on(&mut self, event: Event<M>, now: Now, loads: &mut Vec<LoadJob<M>>) {
        match event {
            Event::Lead(lead) => {
                let partition = lead.partition;
                self.resign(partition);
                loads.push(LoadJob::new(&lead, &self.queue, self.settings.load_buffer_bytes));
                self.led.insert(partition, Led::new(*lead));
            }
            Event::Resign(partition) => self.resign(partition),
            Event::Loaded(partition, epoch, loaded) => {
                self.touched.push(partition);
                if let Some(led) = self.led.get_mut(&partition).filter(|led| led.epoch() == epoch) {
                    led.loaded(loaded, self.settings.write_timeout_ms, now);
                    if let Some(told) = &self.told {
                        led.decide(told(), Box::new(|_| {}), now);
                    }
                    led.await_commit(&self.queue);
                }
            }
            Event::Decide(partition, verb, on_reply) => {
                self.touched.push(partition);
                match self.led.get_mut(&partition) {
                    Some(led) => led.decide(verb, on_reply, now),
                    None => on_reply(Err(ErrorCode::NOT_COORDINATOR)),
                }
            }
            Event::Look(partition, look) => match self.led.get(&partition) {
                Some(led) => look(led.shard()),
                None => look(Err(ErrorCode::NOT_COORDINATOR)),
            },
            Event::TellAll(make) => {
                self.touched.extend(self.led.keys());
                for led in self.led.values_mut() {
                    led.decide(make(), Box::new(|_| {}), now);
                }
                self.told = Some(make);
            }
            Event::Told(partition, epoch, outcome) => {
                self.touched.push(partition);
                let Some(led) = self.led.get_mut(&partition).filter(|led| led.epoch() == epoch) else {
                    return;
                };
                if let Some(again) = led.told(outcome, now) {
                    tracing::warn!(topic = %again.handle.shared.topic, %partition, "somebody else wrote into a coordinator's log: it is read again");
                    self.on(Event::Lead(Box::new(again)), now, loads);
                }
            }
        }
    }

    fn resign(&mut self, partition: PartitionIndex) {
        if let Some(led) = self.led.remove(&partition) {
            led.next_timeout().map(|at| self.due.remove(&(at, partition)));
            led.resign();
        }
    }
}

//! Who a batch is from, and how they learn what came of it.

use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, Offset, PartitionIndex};
use machine::Marker;
use storage::append::{AppendRefusal, Appended, Origin};

use super::Effects;
use crate::apis::produce::ProducePart;
use crate::replies::Replies;

/// Who is told what came of a batch.
pub enum Appender {
    /// A producer.
    Producer(ProducePart),
    /// A coordinator of this node.
    Coordinator(CoordinatorPart),
    /// A coordinator of transactions, here or elsewhere, that ends one.
    Marker(MarkerPart),
    /// The broker itself, with a batch like a producer's.
    Broker(OnWritten),
}

/// The end of a transaction, and who is told that it is in the log.
pub struct MarkerPart {
    /// What the batch says.
    pub marker: Marker,
    /// Told when it is committed, or why it is not taken.
    pub on_written: OnWritten,
}

/// Is told what came of something that was to be written.
pub type OnWritten = Box<dyn FnOnce(ErrorCode) + Send>;

/// A batch of a coordinator, which knows the offsets that its records must get.
pub struct CoordinatorPart {
    /// Who is told.
    pub told: Arc<dyn Told>,
    /// The coordinator's partition.
    pub partition: PartitionIndex,
    /// The epoch in which it leads.
    pub epoch: LeaderEpoch,
    /// The offset of the first record; none where nothing is appended.
    pub base: Option<Offset>,
    /// Which checks the batch must pass.
    pub origin: Origin,
}

/// What came of a coordinator's batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Everything below this offset is committed.
    Committed(Offset),
    /// The batch that was to begin here is not in the log.
    Refused(Offset, ErrorCode),
}

/// Where coordinators are told of their batches.
pub trait Told: Send + Sync {
    /// Takes note without working on it. True when [`Told::wake`] has to follow.
    fn tell(&self, partition: PartitionIndex, epoch: LeaderEpoch, outcome: Outcome) -> bool;

    /// Wakes whoever works on it.
    fn wake(&self);
}

/// Somebody who has an answer and may be asleep.
pub enum Woken {
    /// A connection.
    Connection(Arc<Replies>),
    /// Coordinators.
    Coordinators(Arc<dyn Told>),
    /// Whoever goes on with something once the shard has done its work.
    Then(Box<dyn FnOnce() + Send>),
}

/// What a batch is refused with whose place in the log is taken, or not reached yet.
pub const MISPLACED: ErrorCode = ErrorCode::OFFSET_OUT_OF_RANGE;

impl Appender {
    pub(super) fn origin(&self) -> Origin {
        match self {
            Self::Producer(_) | Self::Broker(_) => Origin::Client,
            Self::Coordinator(part) => part.origin,
            Self::Marker(part) => origin_of(&part.marker),
        }
    }

    /// Whether the batch may stand at the log's end under this epoch.
    pub(super) fn check(&self, epoch: LeaderEpoch, log_end: Offset) -> Result<(), AppendRefusal> {
        match self {
            Self::Producer(_) | Self::Marker(_) | Self::Broker(_) => Ok(()),
            Self::Coordinator(part) if part.epoch != epoch => {
                Err(AppendRefusal::of(ErrorCode::NOT_LEADER_OR_FOLLOWER))
            }
            Self::Coordinator(part) if part.base != Some(log_end) => Err(AppendRefusal::of(MISPLACED)),
            Self::Coordinator(_) => Ok(()),
        }
    }

    /// The batch is in the log as far as was asked.
    pub(super) fn accept(self, appended: Appended, effects: &mut Effects) {
        match self {
            Self::Producer(part) => part.accept(appended, effects),
            Self::Coordinator(part) => part.tell(Outcome::Committed(appended.last_offset.next()), effects),
            Self::Marker(MarkerPart { on_written, .. }) | Self::Broker(on_written) => {
                notify(on_written, ErrorCode::NONE, effects)
            }
        }
    }

    /// The batch is not taken.
    pub(super) fn refuse(self, refusal: AppendRefusal, effects: &mut Effects) {
        self.refuse_at(Offset::NONE, refusal, effects);
    }

    /// The batch is not taken by a log that starts at `log_start`, which some errors tell.
    pub(super) fn refuse_at(self, log_start: Offset, refusal: AppendRefusal, effects: &mut Effects) {
        match self {
            Self::Producer(part) => part.refuse_at(log_start, refusal, effects),
            Self::Coordinator(part) => {
                if let Some(base) = part.base {
                    part.tell(Outcome::Refused(base, refusal.code), effects);
                }
            }
            Self::Marker(MarkerPart { on_written, .. }) | Self::Broker(on_written) => {
                notify(on_written, refusal.code, effects)
            }
        }
    }

    /// The partition left this node between its resolution and the append.
    pub(super) fn refuse_gone(self, effects: &mut Effects) {
        self.refuse(AppendRefusal::of(ErrorCode::NOT_LEADER_OR_FOLLOWER), effects);
    }
}

impl CoordinatorPart {
    fn tell(self, outcome: Outcome, effects: &mut Effects) {
        if self.told.tell(self.partition, self.epoch, outcome) {
            effects.wakes.push(Woken::Coordinators(self.told));
        }
    }
}

fn notify(on_written: OnWritten, code: ErrorCode, effects: &mut Effects) {
    effects.wakes.push(Woken::Then(Box::new(move || on_written(code))));
}

/// The checks that a marker must pass.
pub(crate) fn origin_of(marker: &Marker) -> Origin {
    if marker.is_epoch_new { Origin::EpochMarker } else { Origin::Coordinator }
}

impl Woken {
    /// Wakes it.
    pub fn wake(self) {
        match self {
            Self::Connection(replies) => replies.wake(),
            Self::Coordinators(told) => told.wake(),
            Self::Then(go_on) => go_on(),
        }
    }
}

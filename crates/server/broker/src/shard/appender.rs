//! The sources of appends, and how each receives its result.

use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, Offset, PartitionIndex};
use machine::Marker;
use storage::append::{AppendRefusal, Appended, Origin};

use super::Effects;
use crate::delayed_produce::ProducePart;
use crate::response_queue::Replies;

/// The source of a batch, which receives the result of its append.
pub enum Appender {
    /// A client's Produce request.
    Producer(ProducePart),
    /// A coordinator on this node.
    Coordinator(CoordinatorPart),
    /// A local or remote transaction coordinator that writes a marker.
    Marker(MarkerPart),
    /// The broker itself, with a batch that is validated like a producer's.
    Broker(OnWritten),
}

/// A transaction marker and the callback for its append.
pub struct MarkerPart {
    /// The marker in the batch.
    pub marker: Marker,
    /// Called when the marker is committed or rejected.
    pub on_written: OnWritten,
}

/// The callback for the result of an append.
pub type OnWritten = Box<dyn FnOnce(ErrorCode) + Send>;

/// A coordinator's batch, whose offsets the coordinator has already assigned.
pub struct CoordinatorPart {
    /// The recipient of the result.
    pub listener: Arc<dyn AppendListener>,
    /// The coordinator's partition.
    pub partition: PartitionIndex,
    /// The leader epoch in which the coordinator was elected.
    pub epoch: LeaderEpoch,
    /// The expected base offset; `None` for an [`super::Op::AwaitCommit`].
    pub base: Option<Offset>,
    /// Selects the validation that the batch must pass.
    pub origin: Origin,
}

/// The result of a coordinator's append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Everything below this offset is committed.
    Committed(Offset),
    /// The batch with this base offset was rejected, or failed before it was committed.
    Refused(Offset, ErrorCode),
}

/// The listener for the results of coordinators' appends.
pub trait AppendListener: Send + Sync {
    /// Enqueues a result without processing it. Returns true if the caller must then call [`AppendListener::wake`].
    fn on_append_result(&self, partition: PartitionIndex, epoch: LeaderEpoch, outcome: Outcome) -> bool;

    /// Wakes the worker that processes the results.
    fn wake(&self);
}

/// A wake-up that is deferred to the end of a shard's run.
pub enum Woken {
    /// Wakes a connection that has replies to send.
    Connection(Arc<Replies>),
    /// Wakes a coordinator runtime.
    Coordinators(Arc<dyn AppendListener>),
    /// Runs a callback.
    Then(Box<dyn FnOnce() + Send>),
}

/// The error for a coordinator's batch whose base offset is not the log end offset.
pub const MISPLACED: ErrorCode = ErrorCode::OFFSET_OUT_OF_RANGE;

impl Appender {
    pub(super) fn origin(&self) -> Origin {
        match self {
            Self::Producer(_) | Self::Broker(_) => Origin::Client,
            Self::Coordinator(part) => part.origin,
            Self::Marker(part) => origin_of(&part.marker),
        }
    }

    /// Checks that a coordinator's batch has the current leader epoch and starts at the log end offset.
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

    /// Reports success: the batch has reached the requested `acks` level.
    pub(super) fn accept(self, appended: Appended, effects: &mut Effects) {
        match self {
            Self::Producer(part) => part.accept(appended, effects),
            Self::Coordinator(part) => part.report(Outcome::Committed(appended.last_offset.next()), effects),
            Self::Marker(MarkerPart { on_written, .. }) | Self::Broker(on_written) => {
                notify(on_written, ErrorCode::NONE, effects)
            }
        }
    }

    /// Reports an error.
    pub(super) fn refuse(self, refusal: AppendRefusal, effects: &mut Effects) {
        self.refuse_at(Offset::NONE, refusal, effects);
    }

    /// Reports an error. Some errors include `log_start` as the log start offset.
    pub(super) fn refuse_at(self, log_start: Offset, refusal: AppendRefusal, effects: &mut Effects) {
        match self {
            Self::Producer(part) => part.refuse_at(log_start, refusal, effects),
            Self::Coordinator(part) => {
                if let Some(base) = part.base {
                    part.report(Outcome::Refused(base, refusal.code), effects);
                }
            }
            Self::Marker(MarkerPart { on_written, .. }) | Self::Broker(on_written) => {
                notify(on_written, refusal.code, effects)
            }
        }
    }

    /// Reports NOT_LEADER_OR_FOLLOWER: the partition was removed or lost leadership after it was resolved.
    pub(super) fn reject_not_leader(self, effects: &mut Effects) {
        self.refuse(AppendRefusal::of(ErrorCode::NOT_LEADER_OR_FOLLOWER), effects);
    }
}

impl CoordinatorPart {
    fn report(self, outcome: Outcome, effects: &mut Effects) {
        if self.listener.on_append_result(self.partition, self.epoch, outcome) {
            effects.wakes.push(Woken::Coordinators(self.listener));
        }
    }
}

fn notify(on_written: OnWritten, code: ErrorCode, effects: &mut Effects) {
    effects.wakes.push(Woken::Then(Box::new(move || on_written(code))));
}

/// Returns the append origin that selects a marker's validation.
pub(crate) fn origin_of(marker: &Marker) -> Origin {
    if marker.is_epoch_new { Origin::EpochMarker } else { Origin::Coordinator }
}

impl Woken {
    /// Performs the wake-up.
    pub fn wake(self) {
        match self {
            Self::Connection(replies) => replies.wake(),
            Self::Coordinators(listener) => listener.wake(),
            Self::Then(callback) => callback(),
        }
    }
}

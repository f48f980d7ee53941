//! Pending share group acknowledgements, and their results.

use base::ids::{Offset, TopicId};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::error::Result;
use crate::record::TopicPartition;

/// The outcome of one delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AcknowledgeType {
    /// The record was processed and is not delivered again.
    Accept = 1,
    /// The record is delivered again, unless it has reached the group's delivery limit.
    Release = 2,
    /// The record cannot be processed and is not delivered again.
    Reject = 3,
    /// Processing continues: the acquisition lock is extended, and the next poll returns the record again.
    Renew = 4,
}

/// The result of acknowledging records of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Acknowledged {
    /// The partition.
    pub partition: TopicPartition,
    /// The offsets of the records, in ascending order.
    pub offsets: Vec<Offset>,
    /// After an error the records may be delivered again.
    pub result: Result<()>,
}

/// Consecutive offsets with the same outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct AcknowledgementRange {
    pub(super) first: i64,
    pub(super) last: i64,
    /// `None` is a gap: acquired offsets without a record, such as transaction markers or compacted records.
    pub(super) outcome: Option<AcknowledgeType>,
}

impl AcknowledgementRange {
    /// Returns the acknowledge type's wire code.
    pub(super) fn code(self) -> i8 {
        self.outcome.map_or(0, |outcome| outcome as i8)
    }
}

/// A topic ID and partition index, which is how share requests identify a partition.
pub(super) type PartitionKey = (TopicId, i32);

/// The acknowledgements of one partition that are sent together.
#[derive(Debug)]
pub(super) struct Acknowledgements {
    pub(super) key: PartitionKey,
    pub(super) partition: TopicPartition,
    /// Sorted by offset, without overlap.
    pub(super) ranges: Vec<AcknowledgementRange>,
    /// Retriable errors are retried until this time.
    pub(super) deadline: Instant,
    pub(super) done: oneshot::Sender<Result<()>>,
}

impl Acknowledgements {
    pub(super) fn has_renewals(&self) -> bool {
        self.ranges.iter().any(|run| run.outcome == Some(AcknowledgeType::Renew))
    }

    /// Returns the acknowledged offsets, excluding gaps.
    pub(super) fn offsets(&self) -> Vec<Offset> {
        let ranges = self.ranges.iter().filter(|run| run.outcome.is_some());
        ranges.flat_map(|run| run.first..=run.last).map(Offset).collect()
    }
}

/// Sorts the ranges and merges adjacent ones with the same outcome.
pub(super) fn coalesce(ranges: &mut Vec<AcknowledgementRange>) {
    ranges.sort_by_key(|run| run.first);
    ranges.dedup_by(|next, run| {
        let is_continuation = run.outcome == next.outcome && run.last + 1 == next.first;
        if is_continuation {
            run.last = next.last;
        }
        is_continuation
    });
}

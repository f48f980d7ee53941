//! Implicit and explicit acknowledgement of a share consumer's records, and the results of committing them.

use std::collections::BTreeMap;

use base::ids::{Offset, TopicId};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{AcknowledgementMode, ShareConsumer, ShareRecord};
use crate::error::{Error, Result};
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
    /// Whether the leader confirmed the acknowledgement. After an error the records may be delivered again.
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
    /// Receives the result.
    pub(super) done: oneshot::Sender<Result<()>>,
}

impl Acknowledgements {
    pub(super) fn has_renewals(&self) -> bool {
        self.ranges.iter().any(|range| range.outcome == Some(AcknowledgeType::Renew))
    }

    /// Returns the acknowledged offsets, excluding gaps.
    pub(super) fn offsets(&self) -> Vec<Offset> {
        let ranges = self.ranges.iter().filter(|range| range.outcome.is_some());
        ranges.flat_map(|range| range.first..=range.last).map(Offset).collect()
    }
}

/// Sorts the ranges and merges adjacent ones with the same outcome.
pub(super) fn coalesce(ranges: &mut Vec<AcknowledgementRange>) {
    ranges.sort_by_key(|range| range.first);
    ranges.dedup_by(|next, range| {
        let is_continuation = range.outcome == next.outcome && range.last + 1 == next.first;
        if is_continuation {
            range.last = next.last;
        }
        is_continuation
    });
}

impl ShareConsumer {
    /// Sets the outcome of a record of the last poll. The next poll, commit or close sends it.
    ///
    /// # Errors
    /// [`Error::Invalid`] in implicit mode, or for a record that this consumer does not hold.
    pub fn acknowledge(&mut self, record: &ShareRecord, outcome: AcknowledgeType) -> Result<()> {
        if self.options.acknowledgement_mode == AcknowledgementMode::Implicit {
            return Err(Error::Invalid("Implicit acknowledgement of delivery is being used.".to_owned()));
        }
        match self.delivery.as_mut().is_some_and(|delivery| delivery.acknowledge(record, outcome)) {
            true => Ok(()),
            false => Err(Error::Invalid("The record cannot be acknowledged.".to_owned())),
        }
    }

    /// Sends the acknowledgements for the last poll and returns the result for each partition that had any.
    pub async fn commit(&mut self) -> BTreeMap<TopicPartition, Result<()>> {
        let mut results = BTreeMap::new();
        for (partition, result) in self.send_acknowledgements() {
            let result = result.await.unwrap_or(Err(Error::Closed));
            if let (Err(_), Some(delivery)) = (&result, &mut self.delivery) {
                delivery.forget_renewed(&partition);
            }
            results.insert(partition, result);
        }
        results
    }

    /// Like [`ShareConsumer::commit`], without waiting. See [`ShareConsumer::acknowledgement_results`].
    pub fn commit_async(&mut self) {
        self.send_acknowledgements();
    }

    /// In implicit mode, accepts all records of the last poll.
    pub(super) fn accept_implicitly(&mut self) {
        if let (AcknowledgementMode::Implicit, Some(delivery)) =
            (self.options.acknowledgement_mode, &mut self.delivery)
        {
            delivery.accept_all();
        }
    }

    /// Queues the acknowledgements for the last poll, and returns a receiver for each partition's result.
    fn send_acknowledgements(&mut self) -> Vec<(TopicPartition, oneshot::Receiver<Result<()>>)> {
        self.accept_implicitly();
        let Some(delivery) = &mut self.delivery else { return Vec::new() };
        let sent = self.shared.state().queue(delivery, Instant::now());
        self.shared.work.notify_one();
        sent
    }
}

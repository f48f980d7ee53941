//! The future that `send` returns, which resolves to the record's metadata.
//!
//! All records of a batch share one [`BatchResult`]; a [`Delivery`] adds the record's index in the batch.
//! When a batch is split, each delivery moves to the result of the half that contains its record.
//! The failure of a record whose delivery is dropped unresolved goes to the producer's [`LostRecords`].

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use base::ids::Offset;
use base::sync::{Mutex, MutexGuard};

use super::lost_records::LostRecords;
use crate::error::{Error, Result};
use crate::record::{RecordMetadata, TopicPartition};

/// A future that resolves when a record is acknowledged or fails. Dropping the future does not cancel the send: a
/// failure is then logged, and returned by [`Producer::try_flush`](crate::Producer::try_flush) or
/// [`Producer::close`](crate::Producer::close).
#[derive(Debug)]
pub struct Delivery {
    outcome: Arc<BatchResult>,
    partition: TopicPartition,
    /// The record's index in its batch.
    index: i32,
    timestamp: i64,
    /// The index of this future's waker in the batch's list, once it has been polled.
    waker: Option<usize>,
    /// Whether the result has been returned, or goes to a callback.
    is_observed: bool,
}

/// The eventual result of a batch, shared by its deliveries.
#[derive(Debug, Default)]
pub(crate) struct BatchResult {
    state: Mutex<ResultState>,
    /// Where unhandled failures go. `None` in a transaction, whose commit reports the failure.
    lost_records: Option<Arc<LostRecords>>,
}

/// The base offset and append time of an acknowledged batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchAck {
    /// The offset of the first record, or [`Offset::NONE`] if unknown.
    pub(crate) base_offset: Offset,
    /// The broker's timestamp for all records, if the topic uses `LogAppendTime`.
    pub(crate) log_append_time: Option<i64>,
}

#[derive(Debug, Default)]
struct ResultState {
    result: Option<Result<BatchAck>>,
    /// Set if the batch was split: the index of the second half's first record, and both halves' results.
    halves: Option<(i32, [Arc<BatchResult>; 2])>,
    wakers: Vec<Waker>,
    /// Indexes of the records whose deliveries were dropped before the batch completed.
    abandoned: Vec<i32>,
}

impl BatchResult {
    pub(crate) fn new(lost_records: Option<Arc<LostRecords>>) -> Self {
        Self { state: Mutex::default(), lost_records }
    }

    pub(crate) fn lost_records(&self) -> Option<Arc<LostRecords>> {
        self.lost_records.clone()
    }

    /// Reports failed records whose error the application has not handled.
    pub(crate) fn report_lost(&self, count: usize, partition: &TopicPartition, error: &Error) {
        if count > 0
            && let Some(lost_records) = &self.lost_records
        {
            lost_records.add(count, partition, error);
        }
    }

    /// Notes that the delivery of the record at `index` was dropped before it resolved.
    fn abandon(&self, index: i32, partition: &TopicPartition) {
        let state = &mut *self.state();
        match (&state.halves, &state.result) {
            (Some((middle, [first, _])), _) if index < *middle => first.abandon(index, partition),
            (Some((middle, [_, second])), _) => second.abandon(index - middle, partition),
            (None, Some(Err(error))) => self.report_lost(1, partition, error),
            (None, Some(Ok(_))) => {}
            (None, None) => state.abandoned.push(index),
        }
    }

    fn state(&self) -> MutexGuard<'_, ResultState> {
        self.state.lock()
    }

    /// Returns whether the batch has completed or has been split.
    pub(crate) fn is_complete(&self) -> bool {
        let state = self.state();
        state.result.is_some() || state.halves.is_some()
    }

    /// Redirects the batch's deliveries to the results of its halves.
    pub(crate) fn split(&self, middle: i32, halves: [Arc<Self>; 2]) {
        let wakers = {
            let mut state = self.state();
            for index in std::mem::take(&mut state.abandoned) {
                let (half, first) = if index < middle { (0, 0) } else { (1, middle) };
                halves[half].state().abandoned.push(index - first);
            }
            state.halves = Some((middle, halves));
            std::mem::take(&mut state.wakers)
        };
        wakers.into_iter().for_each(Waker::wake);
    }

    /// Sets the result and wakes all waiting deliveries.
    ///
    /// # Panics
    /// If the result is already set.
    pub(crate) fn complete(&self, partition: &TopicPartition, result: Result<BatchAck>) {
        let wakers = {
            let mut state = self.state();
            assert!(state.result.is_none(), "a batch completes once");
            if let Err(error) = &result {
                self.report_lost(state.abandoned.len(), partition, error);
            }
            state.result = Some(result);
            std::mem::take(&mut state.wakers)
        };
        wakers.into_iter().for_each(Waker::wake);
    }

    /// Waits until the batch, or its first half if it is split, has succeeded or failed.
    pub(crate) async fn wait(self: Arc<Self>) {
        let partition = TopicPartition::new("", 0);
        let _ = Delivery::new(self, partition, 0, 0, true).await;
    }
}

impl Delivery {
    pub(crate) fn new(
        outcome: Arc<BatchResult>,
        partition: TopicPartition,
        index: i32,
        timestamp: i64,
        is_observed: bool,
    ) -> Self {
        Self { outcome, partition, index, timestamp, waker: None, is_observed }
    }

    /// Returns the partition that the record was assigned to. It is known before the delivery resolves.
    pub fn partition(&self) -> &TopicPartition {
        &self.partition
    }
}

/// Returns the metadata of the record at `index` in a batch with the given result.
pub(crate) fn record_metadata(
    ack: Result<BatchAck>,
    partition: &TopicPartition,
    index: i32,
    timestamp: i64,
) -> Result<RecordMetadata> {
    ack.map(|ack| RecordMetadata {
        partition: partition.clone(),
        offset: match ack.base_offset {
            Offset::NONE => Offset::NONE,
            base => base.plus(index.into()),
        },
        timestamp: ack.log_append_time.unwrap_or(timestamp),
    })
}

impl Drop for Delivery {
    fn drop(&mut self) {
        if !self.is_observed && self.outcome.lost_records.is_some() {
            self.outcome.abandon(self.index, &self.partition);
        }
    }
}

impl Future for Delivery {
    type Output = Result<RecordMetadata>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        loop {
            let outcome = self.outcome.clone();
            let mut state = outcome.state();

            // If the batch was split, follow this record into its half, which may have been split again.
            if let Some((middle, [first, second])) = &state.halves {
                let (half, before) = if self.index < *middle { (first, 0) } else { (second, *middle) };
                self.outcome = half.clone();
                self.waker = None;
                self.index -= before;
                continue;
            }

            // An observed result has reached the application, so dropping this delivery does not report it as lost.
            if let Some(result) = &state.result {
                let result = result.clone();
                self.is_observed = true;
                return Poll::Ready(record_metadata(result, &self.partition, self.index, self.timestamp));
            }

            // `self.waker` is the index of this future's waker in the batch's list, once the future has been polled.
            match self.waker {
                Some(slot) => state.wakers[slot].clone_from(context.waker()),
                None => {
                    self.waker = Some(state.wakers.len());
                    state.wakers.push(context.waker().clone());
                }
            }
            return Poll::Pending;
        }
    }
}

//! Reads the results of a plan.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use datafusion::arrow::array::{Array, AsArray, LargeBinaryArray, RecordBatch};
use futures_util::StreamExt;
use tokio::runtime::{Builder, Runtime};

use super::Operators;
use super::input::{KEY, VALUE};
use crate::cancellation::canceled;
use crate::error::{Error, Result};
use crate::stream_operator::Batches;

/// A plan that runs while its results are read.
pub struct Output {
    batches: Batches,
    is_canceled: Arc<dyn Fn() -> bool + Send + Sync>,
    /// The keys and the values of the current batch.
    entries: [LargeBinaryArray; 2],
    /// The row of the current batch that is returned next.
    next: usize,
    runtime: Runtime,
}

impl Output {
    pub(super) fn new(operators: &Operators, batches: Batches) -> Result<Self> {
        let runtime = Builder::new_current_thread().max_blocking_threads(2).thread_name("sql-spill").build();
        Ok(Self {
            batches,
            is_canceled: operators.is_canceled.clone(),
            entries: [0, 0].map(LargeBinaryArray::new_null),
            next: 0,
            runtime: runtime
                .map_err(|error| Error::new("58000", format!("cannot start threads: {error}")))?,
        })
    }

    pub(super) fn next_batch(&mut self) -> Result<Option<RecordBatch>> {
        let next = poll_fn(|context| match (self.is_canceled)() {
            true => Poll::Ready(Some(Err(canceled().into()))),
            false => self.batches.poll_next_unpin(context),
        });
        Ok(self.runtime.block_on(next).transpose()?)
    }

    /// Returns the next key and value, or `None` at the end.
    ///
    /// # Errors
    /// The plan has failed, or the query was canceled.
    pub fn next_entry(&mut self) -> Result<Option<(&[u8], &[u8])>> {
        while self.next == self.entries[KEY].len() {
            let Some(batch) = self.next_batch()? else { return Ok(None) };
            self.entries = [KEY, VALUE].map(|index| batch.column(index).as_binary().clone());
            self.next = 0;
        }
        self.next += 1;
        Ok(Some((self.entries[KEY].value(self.next - 1), self.entries[VALUE].value(self.next - 1))))
    }
}

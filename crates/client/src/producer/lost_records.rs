//! Failed records whose error reached neither a `Delivery` nor a callback. Such losses are logged, and kept for
//! `try_flush` and `close` to return.
//!
//! Invariant: a record added here is counted once in the log, and in at most one error from `try_flush` or
//! `close` (test `a_failure_is_reported_once`). The rate limit can delay the log event until a later loss, a
//! flush or the end of the producer. A transactional producer adds no records, because its commit fails
//! instead.

use std::time::{Duration, Instant};

use base::ids::Offset;
use base::sync::{Mutex, MutexGuard};

use crate::error::{Error, Result};
use crate::record::TopicPartition;

/// Minimum time between log events, so that a broken topic does not cause one per record.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// The lost records of one producer.
#[derive(Debug, Default)]
pub(crate) struct LostRecords {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The losses that `take` has not returned yet.
    unreturned: Option<Losses>,
    /// The losses that the rate limit has kept out of the log so far.
    unlogged: Option<Losses>,
    logged_at: Option<Instant>,
}

#[derive(Debug)]
struct Losses {
    count: usize,
    first_error: Error,
}

impl LostRecords {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Counts `count` lost records, and logs them unless the last log event is too recent.
    pub(crate) fn add(&self, count: usize, partition: &TopicPartition, error: &Error) {
        let state = &mut *self.state();
        for losses in [&mut state.unreturned, &mut state.unlogged] {
            let first = || Losses { count: 0, first_error: error.clone().at(partition, Offset::NONE) };
            losses.get_or_insert_with(first).count += count;
        }
        if state.logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            state.log();
        }
    }

    /// Returns an error if records were lost since the last call.
    pub(crate) fn take(&self) -> Result<()> {
        let mut state = self.state();
        state.log();
        let Some(Losses { count, first_error }) = state.unreturned.take() else { return Ok(()) };
        Err(first_error
            .map_message(|text| format!("{count} record(s) were not delivered. First error: {text}")))
    }

    /// Logs the losses that the rate limit has held back.
    pub(crate) fn log(&self) {
        self.state().log();
    }
}

impl State {
    fn log(&mut self) {
        if let Some(Losses { count, first_error }) = self.unlogged.take() {
            tracing::error!(records = count, error = %first_error, "records were not delivered");
            self.logged_at = Some(Instant::now());
        }
    }
}

impl Drop for State {
    fn drop(&mut self) {
        self.log();
    }
}

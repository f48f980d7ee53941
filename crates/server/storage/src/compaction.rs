//! The log cleaner: compaction keeps only the latest record of each key (`cleanup.policy=compact`).
//!
//! ```text
//! reader.cleanable ─► dirtiest ─► log.clean_job ─► job.map ─► round.next_segment ─► segment.sync ─► log.swap
//!   (any thread)                  (log's owner)    (cleaner thread)  ▲ │           (sync thread)   (owner) │
//!                                                                    └─┴── once per group, pipelined ──────┘
//!                                                        round.finish ─► log.cleaned ─► cleaner checkpoint
//! ```
//! A job works on a snapshot of the segment list, and cleans only segments that are closed and fsynced. Each group of
//! adjacent segments is rewritten into one `.cleaned` segment, which is fsynced before the log's owner swaps it in by
//! renames.
//!
//! Invariants:
//! - Compaction never changes the offset of a record that it keeps (`compaction_changes_no_keys_last_value`).
//! - A crash during a swap loses no record that compaction keeps: recovery either keeps all of the group's
//!   old segments or completes the swap (`every_crash_state_keeps_the_last_values`). This assumes that a
//!   directory's changes become durable in order. A swap that recovery completes can leave the old segments
//!   that start above the new segment's last batch, so removed records can reappear.
//! - A job advances the first dirty offset only after its renames are durable. Otherwise a crash could
//!   restore old segments that count as clean. [`CleanRound::finish`] asserts that the last segment was swapped
//!   in, and then fsyncs the directory (`a_finished_compaction_survives_a_power_loss`).
//! - A log accepts no segment from a cancelled job. Closing the log, taking it offline, moving it to another
//!   log directory, a truncation that removes records and a new job all cancel the running one
//!   (`a_swap_is_rejected_after_the_log_changed`, `a_closed_log_ends_its_compaction`).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

mod filter;
mod job;
mod offset_map;
mod output;
mod plan;
mod swap;
mod transactions;

pub use self::job::{CleanError, CleanJob, CleanMemory, CleanRound, CleanStats, Throttler};
pub use self::output::{CleanedSegment, UnsyncedSegment};
pub use self::plan::{Cleanable, dirtiest};

/// The log's handle on the compaction in progress. Cancelling or dropping the handle aborts the job.
#[derive(Default)]
pub(crate) struct CleanerHandle(Arc<AtomicBool>);

/// The job's side of a [`CleanerHandle`].
#[derive(Clone)]
pub(crate) struct CancelToken(Arc<AtomicBool>);

impl CleanerHandle {
    /// Cancels the compaction in progress and returns the token for a new one.
    pub(crate) fn begin(&mut self) -> CancelToken {
        self.cancel();
        CancelToken(self.0.clone())
    }

    pub(crate) fn cancel(&mut self) {
        self.0.store(true, Ordering::Release);
        self.0 = Arc::default();
    }

    /// Returns whether the token belongs to the compaction in progress.
    pub(crate) fn is_current(&self, token: &CancelToken) -> bool {
        Arc::ptr_eq(&self.0, &token.0)
    }
}

impl Drop for CleanerHandle {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}

impl CancelToken {
    pub(crate) fn is_cancelled(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }
}

//! One compaction of a hosted log, step by step: what its cleaner does, what its shard does, and what is noted in between.
//!
//! ```text
//!  begin ─► CleanRound::next_segment ─► swap ─► … ─► finish
//! ```
//! Invariant: from the first swap on a start knows that the log is compacted.

use std::path::Path;
use std::sync::mpsc::channel;

use base::config::BrokerConfig;
use base::time::Now;
use storage::clean::{CleanError, CleanJob, CleanMemory, CleanRound, Cleanable, UnsyncedSegment};
use storage::log::Log;

use crate::broker::Broker;
use crate::log_dirs::LogDirs;
use crate::partition::PartitionHandle;
use crate::shard::Op;

/// A log that is compacted. Each step waits for its shard.
#[derive(Clone, Copy)]
pub struct Cleaning<'a, F> {
    /// The broker that hosts it.
    pub broker: &'a Broker,
    /// Where is noted how far it got.
    pub dirs: &'a LogDirs,
    /// The log.
    pub handle: &'a PartitionHandle,
    /// Lets the shard run, unless that has a thread of its own.
    pub run_shard: F,
}

/// What each of so many cleaners may take.
pub fn memory(config: &BrokerConfig, cleaners: usize) -> CleanMemory {
    let share = |bytes: i64| usize::try_from(bytes).unwrap_or(0) / cleaners;
    CleanMemory {
        map_bytes: share(config.log_cleaner_dedupe_buffer_size),
        load_factor: config.log_cleaner_io_buffer_load_factor,
        io_bytes: share(config.log_cleaner_io_buffer_size.into()),
    }
}

impl<F: FnMut()> Cleaning<'_, F> {
    /// Has the shard give out the job.
    ///
    /// # Errors
    /// The log has changed since it was planned, or the disk failed.
    pub fn begin(&mut self, plan: Cleanable) -> Result<CleanJob, CleanError> {
        let job = self.visit(move |log, now| Ok(log.clean_job(&plan, now)))?.ok_or(CleanError::Aborted)?;
        if plan.is_first {
            self.write_first_dirty()?;
        }
        Ok(job)
    }

    /// Syncs a segment that was made, and puts it in the place of its sources.
    ///
    /// # Errors
    /// The log has changed, or the disk failed.
    pub fn swap(&mut self, segment: UnsyncedSegment) -> Result<(), CleanError> {
        let cleaned = segment.sync()?;
        self.visit(move |log, now| log.swap(cleaned, now))?.then_some(()).ok_or(CleanError::Aborted)
    }

    /// Notes how far the log is clean.
    ///
    /// # Errors
    /// The log is gone, or the disk failed.
    pub fn finish(&mut self, round: CleanRound) -> Result<(), CleanError> {
        let done = round.finish()?;
        self.visit(move |log, _| Ok(log.cleaned(done)))?;
        self.write_first_dirty()
    }

    fn write_first_dirty(&self) -> Result<(), CleanError> {
        let dir = self.handle.shared.reader().dir();
        Ok(self.dirs.write_first_dirty(self.broker, dir.parent().unwrap_or(Path::new("")))?)
    }

    /// Has the shard do something with the log, and waits for the answer.
    fn visit<T: Send + 'static>(
        &mut self,
        run: impl FnOnce(&mut Log, Now) -> Result<T, storage::Error> + Send + 'static,
    ) -> Result<T, CleanError> {
        let (tell, told) = channel();
        let visit = move |log: &mut Log, now: Now| run(log, now).map(|answer| _ = tell.send(answer));
        self.handle.shard.submit_one(Op::Visit(self.handle.slot, Box::new(visit)));
        (self.run_shard)();
        // The log is gone, or its disk failed, which the shard has told.
        told.recv().map_err(|_| CleanError::Aborted)
    }
}

//! One compaction round of a hosted log: the cleaner's steps, the shard's steps, and the checkpoints between
//! them.
//!
//! ```text
//!  begin ─► CleanRound::next_segment ─► swap ─► … ─► finish
//! ```
//! [`Cleaning::begin`] persists a log's first cleaner checkpoint before any segment is swapped, so that
//! recovery knows that the log is compacted.
//!
//! Invariant: no replica removes a tombstone or a transaction marker while another replica is out of the ISR. The
//! absent replica may have the older records, and would serve deleted keys and aborted records for good. Tested by
//! `an_absent_replica_still_gets_tombstones`.

use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::channel;

use base::config::BrokerConfig;
use base::sync::Mutex;
use base::time::Now;
use storage::compaction::{CleanError, CleanJob, CleanMemory, CleanRound, Cleanable, UnsyncedSegment};
use storage::log::Log;

use crate::broker::Broker;
use crate::log_dirs::LogDirs;
use crate::partition::PartitionHandle;
use crate::scrubber::rebuild_indexes;
use crate::shard::Op;

/// A compaction in progress. Each step blocks until the log's shard has run it.
#[derive(Clone, Copy)]
pub struct Cleaning<'a, F> {
    /// The broker that hosts the log.
    pub broker: &'a Broker,
    /// The log directories, which store the cleaner checkpoint.
    pub dirs: &'a LogDirs,
    /// The partition to compact.
    pub handle: &'a PartitionHandle,
    /// Runs the shard, if it has no thread of its own.
    pub run_shard: F,
}

/// Returns the memory budget of each of `cleaners` cleaner threads.
pub fn memory(config: &BrokerConfig, cleaners: usize) -> CleanMemory {
    let share = |bytes: i64| usize::try_from(bytes).unwrap_or(0) / cleaners;
    CleanMemory {
        map_bytes: share(config.log_cleaner_dedupe_buffer_size),
        load_factor: config.log_cleaner_io_buffer_load_factor,
        io_bytes: share(config.log_cleaner_io_buffer_size.into()),
    }
}

impl<F: FnMut()> Cleaning<'_, F> {
    /// Gets the cleaning job for `plan` from the shard.
    ///
    /// # Errors
    /// The log has changed since it was planned, or the disk failed.
    pub fn begin(&mut self, plan: Cleanable) -> Result<CleanJob, CleanError> {
        // `retention_time` follows a jump of the wall clock only once the jump has lasted, so that a brief jump
        // expires nothing.
        let dir = self.handle.shared.log_dir();
        let (job, now) =
            self.with_log(move |log, now| Ok((log.clean_job(&plan, dir.retention_time(now)), now)))?;
        let mut job = job.ok_or(CleanError::Aborted)?;

        // Tombstones and markers are kept while a replica is out of the ISR.
        let (image, (topic, index)) = (self.broker.image(), self.handle.shared.replica());
        if image
            .partition(topic, index)
            .is_none_or(|partition| partition.isr.len() < partition.replicas.len())
        {
            job.retain_expired();
        }

        // Damaged transaction indexes are rebuilt first. Without its index entry, an aborted record would replace the
        // committed ones of its key for good.
        let (reader, mut offset) = (self.handle.shared.reader(), plan.first_dirty);
        while offset < plan.first_uncleanable {
            if reader.check_transaction_index(offset, now).is_err() {
                self.with_log(move |log, now| rebuild_indexes(log, offset, now))?;
            }
            offset = reader.segment_range(offset).end.max(offset.next());
        }

        // A log's first round persists a checkpoint before it changes anything, so that recovery knows of the
        // compaction.
        if plan.is_first {
            self.write_first_dirty()?;
        }
        Ok(job)
    }

    /// Fsyncs a cleaned segment and swaps it in for its source segments.
    ///
    /// # Errors
    /// The log has changed, or the disk failed.
    pub fn swap(&mut self, segment: UnsyncedSegment) -> Result<(), CleanError> {
        let offered = Arc::new(Mutex::new(Some(segment.sync()?)));
        let shared = offered.clone();
        let is_swapped = self.with_log(move |log, now| {
            let cleaned = shared.lock().take_if(|cleaned| log.can_swap(cleaned));
            cleaned.map_or(Ok(false), |cleaned| log.swap(cleaned, now))
        });

        // The shard leaves a segment that it cannot swap in. Dropping that segment deletes its files, so it is dropped
        // here, where the shard does not wait for it.
        let unused = offered.lock().take();
        drop(unused);
        is_swapped?.then_some(()).ok_or(CleanError::Aborted)
    }

    /// Advances the first dirty offset and persists the cleaner checkpoint.
    ///
    /// # Errors
    /// The log is gone, or the disk failed.
    pub fn finish(&mut self, round: CleanRound) -> Result<(), CleanError> {
        let done = round.finish()?;
        self.with_log(move |log, _| Ok(log.cleaned(done)))?;
        self.write_first_dirty()
    }

    fn write_first_dirty(&self) -> Result<(), CleanError> {
        let dir = self.handle.shared.reader().dir();
        Ok(self.dirs.write_first_dirty(self.broker, dir.parent().unwrap_or(Path::new("")))?)
    }

    /// Runs `run` on the log's shard and waits for its result.
    fn with_log<T: Send + 'static>(
        &mut self,
        run: impl FnOnce(&mut Log, Now) -> Result<T, storage::Error> + Send + 'static,
    ) -> Result<T, CleanError> {
        let (sender, receiver) = channel();
        let operation = move |log: &mut Log, now: Now| run(log, now).map(|result| _ = sender.send(result));
        self.handle.shard.submit_one(Op::WithLog(self.handle.slot, Box::new(operation)));
        (self.run_shard)();
        // No result means that the log is gone, or that its disk failed, which the shard has reported.
        receiver.recv().map_err(|_| CleanError::Aborted)
    }
}

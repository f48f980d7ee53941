//! Writes staged batches to the active segment.

use std::io::IoSlice;

use base::time::Now;

use super::{StagedBatch, StagedBatches};
use crate::batch_cache::{BATCH_BYTES_MAX, CacheKey, RUN_BYTES_MAX};
use crate::error::Error;
use crate::log::Log;

/// The number of batches whose I/O slices fit on the stack; more need an allocation.
const STACK_BATCHES: usize = 8;

impl Log {
    /// Writes all staged batches with one vectored write, then publishes the new log end offset.
    ///
    /// # Errors
    /// An I/O operation failed: the log is permanently offline, and the staged batches must not be
    /// acknowledged.
    pub fn write_staged(&mut self, now: Now) -> Result<(), Error> {
        if self.staged.is_empty() {
            return Ok(());
        }
        self.check_online()?;

        // The list is taken out so that `write` can borrow the log, and is put back to reuse its memory.
        let mut staged = std::mem::take(&mut self.staged);
        let written = self.write(&staged, now);
        staged.batches.clear();
        staged.bytes = 0;
        staged.aborted.clear();
        self.staged = staged;
        written.map_err(|error| self.fail(error))
    }

    /// Writes and indexes the batches, and then makes them visible to readers.
    fn write(&mut self, staged: &StagedBatches, now: Now) -> Result<(), Error> {
        assert!(
            staged.batches.first().is_some_and(|first| first.base_offset >= self.ends.log_end)
                && staged.batches.last().is_some_and(|last| last.last_offset.next() == self.next_offset),
            "staged batches must lie between the log end offset and the next offset"
        );

        // New leader epochs are left to the next sync job. Only an epoch that has decreased is written now, before its
        // batches, because recovery would not find it in the batches.
        self.schedule_epoch_write()?;

        // Each batch takes two slices, for its header and its payload. Few batches need no allocation for them.
        let start = self.active.segment.size();
        let file = self.active.segment.opened()?;
        if staged.batches.len() <= STACK_BATCHES {
            let mut slices = [IoSlice::new(&[]); 2 * STACK_BATCHES];
            fill_io_slices(&mut slices, &staged.batches);
            file.write_at(&mut slices[..2 * staged.batches.len()], start)
        } else {
            let mut slices = vec![IoSlice::new(&[]); 2 * staged.batches.len()];
            fill_io_slices(&mut slices, &staged.batches);
            file.write_at(&mut slices, start)
        }
        .map_err(|source| Error::Io { action: "write", path: self.active.segment.path(), source })?;

        let end = start + staged.bytes as u64;
        self.index(staged, start)?;
        self.active.segment.append_aborted(&staged.aborted)?;
        self.active.segment.set_size(end);
        self.appended_bytes += staged.bytes as u64;
        self.active.batches_since_snapshot += staged.batches.len() as u64;
        self.ends.log_end = self.next_offset;
        self.durability.unflushed_since.get_or_insert(now.mono);

        self.copy_to_journal(start, headers_and_payloads(staged));
        self.publish_written(staged, start, end);
        self.maybe_take_periodic_snapshot()
    }

    /// Updates the indexes and the largest timestamp batch by batch, as Kafka does.
    fn index(&mut self, staged: &StagedBatches, start: u64) -> Result<(), Error> {
        let mut position = start;
        for batch in &staged.batches {
            self.active.track_batch(
                batch.max_timestamp,
                batch.last_offset,
                position,
                batch.size() as u64,
                self.config.index_interval_bytes,
            )?;
            position += batch.size() as u64;
        }
        Ok(())
    }

    /// Copies small batches to the batch cache, if the log has readers. Returns the key of the cached write.
    fn cache_written(&self, staged: &StagedBatches, start: u64) -> CacheKey {
        let Some(cache) = self.reader.cache_for_writes() else { return CacheKey::NONE };
        if staged.bytes > RUN_BYTES_MAX || staged.batches.iter().any(|batch| batch.size() > BATCH_BYTES_MAX) {
            return CacheKey::NONE;
        }
        cache.insert(start, staged.bytes, headers_and_payloads(staged))
    }

    /// Shows readers the batches that were written to `start..end` of the active segment.
    fn publish_written(&mut self, staged: &StagedBatches, start: u64, end: u64) {
        self.ends.last_stable = self.producers.last_stable(self.ends.high_watermark);
        let key = self.cache_written(staged, start);
        let mut view = self.reader.view();
        view.ends = self.ends;
        view.active_size = end;
        let mut position = start;
        for batch in &staged.batches {
            view.recent.push(batch.base_offset, batch.last_offset.next(), position, key);
            position += batch.size() as u64;
        }
    }
}

/// Returns the stamped header and the payload of each batch.
fn headers_and_payloads(staged: &StagedBatches) -> impl Iterator<Item = &[u8]> + Clone {
    staged.batches.iter().flat_map(|batch| [&batch.header.as_bytes()[..], &batch.payload[..]])
}

/// Fills in two slices per batch: the stamped header and the payload.
fn fill_io_slices<'a>(slices: &mut [IoSlice<'a>], batches: &'a [StagedBatch]) {
    for ([header, payload], batch) in slices.as_chunks_mut().0.iter_mut().zip(batches) {
        *header = IoSlice::new(batch.header.as_bytes());
        *payload = IoSlice::new(&batch.payload);
    }
}

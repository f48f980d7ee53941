//! Collects the aborted transactions for a `read_committed` fetch.

use std::sync::Arc;

use base::ids::Offset;

use super::LogReader;
use crate::error::Error;
use crate::index::AbortedTransaction;
use crate::segment::Segment;

impl LogReader {
    /// Returns the aborted transactions that overlap `[from, up_to)`.
    ///
    /// # Errors
    /// An I/O operation failed.
    pub fn aborted_transactions(
        &self,
        from: Offset,
        up_to: Offset,
    ) -> Result<Vec<AbortedTransaction>, Error> {
        match self.try_aborted(from, up_to) {
            // The segment was deleted after the view was copied; retry with a fresh view.
            Err(error) if error.is_gone() => self.try_aborted(from, up_to),
            other => other,
        }
    }

    /// Returns the aborted transactions for a fetch response: those that overlap the `bytes` bytes read from
    /// `from`, bounded by `up_to`.
    ///
    /// # Errors
    /// An I/O operation failed.
    pub fn aborted_transactions_of(
        &self,
        from: Offset,
        up_to: Offset,
        bytes: usize,
    ) -> Result<Vec<AbortedTransaction>, Error> {
        let mut found = self.aborted_transactions(from, up_to)?;
        if found.iter().any(|transaction| transaction.first_offset > from) {
            // Omit transactions that start after the returned records, because every later fetch would repeat them.
            let end = match self.end_of_read(from, bytes) {
                Err(error) if error.is_gone() => None,
                other => other?,
            };
            found.retain(|transaction| end.is_none_or(|end| transaction.first_offset < end));
        }
        Ok(found)
    }

    /// Returns the base offset of the first segment from `from` on whose transaction index cannot be read.
    pub fn find_unreadable_transaction_index(&self, from: Offset) -> Option<Offset> {
        let (segments, first) = self.segments_from(from);
        segments[first..].iter().find(|segment| segment.aborted().is_err()).map(|segment| segment.base())
    }

    /// Returns the segments, and the index of the segment that contains `from`.
    fn segments_from(&self, from: Offset) -> (Arc<[Arc<Segment>]>, usize) {
        let view = self.view();
        (view.segments.clone(), view.segment_of(from))
    }

    /// Returns the offset after the last batch that starts within a read of `bytes` bytes from `from`.
    fn end_of_read(&self, from: Offset, bytes: usize) -> Result<Option<Offset>, Error> {
        let (segments, first) = self.segments_from(from);
        for segment in &segments[first..] {
            let size = segment.size();
            let Some(batch) = segment.find(from, size)? else { continue };
            let end = (batch.position + bytes as u64).min(size);

            let mut next_offset = batch.next_offset();
            let mut scan = segment.scan(batch.end(), size)?;
            while let Some(batch) = segment.step(scan.next_header())?
                && batch.position < end
            {
                next_offset = batch.next_offset();
            }
            return Ok(Some(next_offset));
        }
        Ok(None)
    }

    fn try_aborted(&self, from: Offset, up_to: Offset) -> Result<Vec<AbortedTransaction>, Error> {
        let (segments, first) = self.segments_from(from);
        let mut found = Vec::new();
        for segment in &segments[first..] {
            for transaction in segment.aborted()? {
                if transaction.last_offset >= from && transaction.first_offset < up_to {
                    found.push(transaction);
                }
                // Every transaction that is aborted later starts at or above this last stable offset.
                if transaction.last_stable >= up_to {
                    return Ok(found);
                }
            }
        }
        Ok(found)
    }
}

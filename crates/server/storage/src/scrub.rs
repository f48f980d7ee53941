//! Verifies the batches of an open log, and overwrites corrupt batches with another replica's copies.
//!
//! A batch's CRC does not cover its offset, length or leader epoch. These fields are checked against the neighbouring
//! batches and the log's epochs.

mod indexes;

use std::io::{self, IoSlice};
use std::path::PathBuf;
use std::sync::Arc;

use base::ids::{LeaderEpoch, Offset};
use wire::batch::Batches;

use crate::disk::Disk;
use crate::error::{Error, IoContext};
use crate::log::Log;
use crate::read::LogReader;
use crate::scan::{Scan, Step};
use crate::segment::Segment;

/// The result of verifying a part of a log.
#[derive(Debug)]
#[non_exhaustive]
pub struct Scrubbed {
    /// The bytes read.
    pub bytes: usize,
    /// Where to continue; `None` at the end of the log.
    pub next: Option<Offset>,
    /// The first corrupt batch.
    pub corruption: Option<Corruption>,
}

/// A corrupt batch.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Corruption {
    /// The offset after the last intact record before the batch.
    pub offset: Offset,
    /// The batch's position in the segment file.
    pub position: u64,
    /// What is wrong.
    pub reason: String,
}

/// The result of [`Log::patch`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Patched {
    /// The log is intact at that offset now.
    Repaired,
    /// The other replica has intact records at that offset, but they do not fit: the logs were compacted differently,
    /// or the damage is larger.
    DoesNotFit,
    /// The other replica has no intact copy.
    NoCopy,
}

/// A segment with its size and end offset, copied from the view.
struct SegmentBounds {
    segment: Arc<Segment>,
    size: u64,
    /// The next segment's base offset, or the log end.
    limit: Offset,
    is_active: bool,
}

impl LogReader {
    /// Verifies about `max_bytes` of one segment, starting at `from`.
    ///
    /// A concurrent truncation can look like corruption, so the log's owner must confirm a finding.
    ///
    /// # Errors
    /// An I/O operation failed, or the segment was deleted meanwhile.
    pub fn scrub(&self, from: Offset, max_bytes: usize) -> Result<Scrubbed, Error> {
        let ends = self.ends();
        let from = from.max(ends.local_log_start);
        if from >= ends.log_end {
            return Ok(Scrubbed { bytes: 0, next: None, corruption: None });
        }

        let bounds = self.segment_bounds(from);
        let mut scrubbed =
            self.verify(&bounds, bounds.segment.scan_near(from.plus(-1), bounds.size)?, from, max_bytes)?;
        if scrubbed
            .corruption
            .as_ref()
            .is_some_and(|found| found.position > 0 && found.offset == bounds.segment.base())
        {
            // The first batch of the scan is corrupt, and only the preceding batch shows its offset. So the scan is
            // repeated from the segment's start.
            scrubbed = self.verify(&bounds, bounds.segment.scan(0, bounds.size)?, from, max_bytes)?;
        }

        scrubbed.corruption.take_if(|found| found.offset < ends.log_start);
        scrubbed.next.take_if(|next| *next >= ends.log_end);
        Ok(scrubbed)
    }

    /// Returns the path of the newest segment with records whose file is missing from `disk`, and whether that is the
    /// active segment.
    ///
    /// A concurrent deletion or compaction looks the same for a moment, so the caller must confirm a finding later.
    pub fn removed_segment(&self, disk: &dyn Disk) -> Option<(PathBuf, bool)> {
        let segments = self.view().segments.clone();
        let is_gone = |segment: &Segment| {
            disk.metadata(&segment.path()).is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
        };
        let index = segments.iter().rposition(|segment| segment.size() > 0 && is_gone(segment))?;
        Some((segments[index].path(), index + 1 == segments.len()))
    }

    fn segment_bounds(&self, offset: Offset) -> SegmentBounds {
        let view = self.view();
        let index = view.segment_of(offset);
        let limit = view.segments.get(index + 1).map_or(view.ends.log_end, |next| next.base());
        let is_active = index + 1 == view.segments.len();
        SegmentBounds { segment: view.segments[index].clone(), size: view.size_of(index), limit, is_active }
    }

    /// Verifies the batches of `scan` until one is corrupt, the segment ends, or about `max_bytes` are read and the
    /// scan has passed `from`.
    fn verify(
        &self,
        bounds: &SegmentBounds,
        mut scan: Scan,
        from: Offset,
        max_bytes: usize,
    ) -> Result<Scrubbed, Error> {
        let mut next = bounds.segment.base();
        let mut bytes = 0;
        // The offset and position of the previous batch, if that batch follows a gap. If the next batch overlaps
        // it, then the previous batch's base offset was too large, and that batch is the corrupt one.
        let mut after_gap = None;
        let ((offset, position), reason) = loop {
            let batch = match scan.next_verified().map_err(|source| bounds.segment.read_failed(source))? {
                Step::End => return Ok(Scrubbed { bytes, next: Some(bounds.limit), corruption: None }),
                Step::Bad(bad) => break ((next, bad.position), bad.reason),
                Step::Batch((batch, _)) => batch,
            };

            let here = (next, batch.position);
            if batch.base_offset < next || batch.last_offset >= bounds.limit {
                let blamed = after_gap.filter(|_| batch.base_offset < next).unwrap_or(here);
                break (blamed, format!("offset {} is out of order", batch.base_offset));
            }
            if !self.has_epoch(batch.last_offset, batch.leader_epoch) {
                break (
                    here,
                    format!(
                        "leader epoch {} is not that of offset {}",
                        batch.leader_epoch, batch.base_offset
                    ),
                );
            }

            // The scan may have begun before `from`. It goes on until it has passed that offset, so that every call
            // makes progress.
            if bytes >= max_bytes && next > from {
                return Ok(Scrubbed { bytes, next: Some(next), corruption: None });
            }

            after_gap = (batch.base_offset > next).then_some(here);
            next = batch.next_offset();
            bytes += batch.size;
        };
        Ok(Scrubbed {
            bytes,
            next: Some(bounds.limit),
            corruption: Some(Corruption { offset, position, reason }),
        })
    }

    /// Returns whether `epoch` agrees with the leader epoch cache at `offset`. An unknown epoch on either side agrees.
    fn has_epoch(&self, offset: Offset, epoch: LeaderEpoch) -> bool {
        epoch == LeaderEpoch::NONE || self.epoch_of(offset).is_none_or(|known| known == epoch)
    }
}

impl Log {
    /// Returns the offset to which a follower truncates instead of `offset`. If an offset gap precedes the batch at
    /// `offset` and the log is not compacted, that is the start of the gap.
    ///
    /// A corrupt base offset leaves such a gap, and the records that belong there must be fetched again.
    ///
    /// # Errors
    /// An I/O operation failed.
    pub fn before_gap(&self, offset: Offset) -> Result<Offset, Error> {
        let ends = self.reader.ends();
        if self.config.cleanup_policy.compact || offset <= ends.local_log_start || offset >= ends.log_end {
            return Ok(offset);
        }

        let SegmentBounds { segment, size, .. } = self.reader.segment_bounds(offset);
        let mut scan = segment.scan_near(offset.plus(-1), size)?;
        let mut next = segment.base();
        while let Step::Batch(batch) = scan.next_header().map_err(|source| segment.read_failed(source))? {
            if batch.last_offset >= offset {
                return Ok(if batch.base_offset > next { next.max(ends.log_start) } else { offset });
            }
            next = batch.next_offset();
        }
        Ok(offset)
    }

    /// Overwrites the corrupt batches at `offset` with `copy`, which another replica returned for that offset.
    ///
    /// Equal offsets and leader epochs prove that the records are the same. The bytes are written only if
    /// they end exactly where the following batch or the segment's end is.
    ///
    /// # Errors
    /// An I/O operation failed.
    pub fn patch(&mut self, offset: Offset, copy: &[u8]) -> Result<Patched, Error> {
        self.check_online()?;

        // A scrub of 0 bytes confirms the corruption at `offset`. If it is gone, there is nothing to repair.
        let found = self.reader.scrub(offset, 0)?.corruption.filter(|found| found.offset == offset);
        let Some(Corruption { position, .. }) = found else { return Ok(Patched::Repaired) };
        let SegmentBounds { segment, size, limit, .. } = self.reader.segment_bounds(offset);

        // Take more and more batches of the copy, until their end meets an intact batch or the segment's end.
        let mut length = 0;
        let mut next = offset;
        let mut outcome = Patched::NoCopy;
        for batch in Batches::new(copy).map_while(Result::ok) {
            let is_same = self.reader.epoch_of(batch.last_offset()) == Some(batch.partition_leader_epoch());
            if !batch.is_crc_valid() || !is_same || batch.base_offset() < next {
                break;
            }

            length += batch.size();
            next = batch.last_offset().next();
            outcome = Patched::DoesNotFit;
            let end = position + length as u64;
            if end > size || next > limit {
                break;
            }

            let fits =
                match segment.scan(end, size)?.next_header().map_err(|source| segment.read_failed(source))? {
                    Step::Batch(following) => following.base_offset == next,
                    Step::End => next == limit,
                    Step::Bad(_) => false,
                };
            if fits {
                // The batch cache may hold the corrupt bytes.
                self.reader.view().recent.clear();
                let (file, path) = (segment.opened()?, segment.path());
                file.write_at(&mut [IoSlice::new(&copy[..length])], position).context("write", &path)?;
                file.sync_data().context("sync", &path)?;
                return Ok(Patched::Repaired);
            }
        }
        Ok(outcome)
    }
}

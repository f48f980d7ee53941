//! Completes the leader epoch cache from batch headers.

use base::ids::Offset;

use super::LogLoader;
use crate::error::Error;
use crate::leader_epochs::LeaderEpochCache;
use crate::scan::{BatchInfo, Step};

impl LogLoader {
    /// Rebuilds the epochs before the cache's first entry from batch headers. This is needed if the checkpoint is
    /// missing, or if a crash brought back records below the log start offset.
    pub(super) fn rebuild_leading_epochs(&mut self, log_start: Offset) -> Result<(), Error> {
        let first = self.epochs.entries().first().map(|entry| entry.start);
        let first = match first {
            None => Offset(i64::MAX),
            Some(first) if !self.recovery.clean && first > log_start => first,
            Some(_) => return Ok(()),
        };

        let mut found = LeaderEpochCache::default();
        for segment in self.segments.iter().take_while(|segment| segment.base() < first) {
            let mut scan = segment.scan(0, segment.size())?;
            while let Step::Batch(scanned) = scan.next_header().map_err(|error| segment.read_failed(error))? {
                if found.latest().is_none_or(|latest| scanned.leader_epoch > latest) {
                    self.epochs_changed |= found.assign(scanned.leader_epoch, scanned.base_offset);
                }
            }
        }
        self.epochs.prepend(found);
        Ok(())
    }

    /// Adds the epochs that began below `end` after the checkpoint was written. Epochs never decrease, so each
    /// start is found by binary search.
    pub(super) fn add_trailing_epochs(&mut self, end: Offset) -> Result<(), Error> {
        while !self.recovery.clean
            && let Some(latest) = self.epochs.entries().last().copied()
        {
            let is_known = |offset: i64| -> Result<bool, Error> {
                Ok(self.batch_from(Offset(offset))?.is_some_and(|batch| batch.leader_epoch <= latest.epoch))
            };
            let (mut low, mut high) = (latest.start.0, end.0 - 1);
            if low > high || is_known(high)? {
                break;
            }

            while low < high {
                let middle = low + (high - low) / 2;
                if is_known(middle)? {
                    low = middle + 1;
                } else {
                    high = middle;
                }
            }

            let Some(first) = self.batch_from(Offset(low))? else { break };
            if !self.epochs.assign(first.leader_epoch, first.base_offset) {
                break;
            }
            self.trailing_epochs_from.get_or_insert(first.base_offset);
        }
        Ok(())
    }

    /// Returns the first readable batch of the loaded segments that ends at or after `offset`.
    fn batch_from(&self, offset: Offset) -> Result<Option<BatchInfo>, Error> {
        let first = self.segments.partition_point(|segment| segment.base() <= offset).saturating_sub(1);
        for segment in &self.segments[first..] {
            match segment.find(offset, segment.size()) {
                // A corrupt segment is skipped here, because the scrub finds and repairs the corruption.
                Ok(None) | Err(Error::Corrupt { .. }) => {}
                found => return found,
            }
        }
        Ok(None)
    }
}

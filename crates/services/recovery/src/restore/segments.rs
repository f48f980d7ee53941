//! Where each tiered partition continues after a restore, what the store lacks, and the objects that a restore writes.
//!
//! A partition never continues below the end offset in the backup, or below a segment that was once uploaded. If its
//! intact segments end earlier, a gap follows them.

use std::ops::Range;

use base::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId};
use base::time::WallTime;
use base::uuid::Uuid;
use cluster_access::Result;
use storage::remote::{History, ObjectKind, OpenTransactions, Rebuilt, RemotePartition, RemoteStart};

use super::Restore;
use crate::inventory::{Extent, SegmentReader};

/// Added to the highest known leader epoch: running clients may have seen later ones, and ignore metadata with earlier ones.
const EPOCH_MARGIN: i32 = 1000;

/// The offsets of a restored partition.
pub(super) struct Layout {
    /// The offsets that have records. An empty range is at `next`.
    pub(super) records: Range<i64>,
    /// The offset at which the partition continues.
    pub(super) next: i64,
    /// The offsets that the store once had, and now lacks.
    pub(super) missing: Vec<Range<i64>>,
    /// How many of the offsets in the backup do not come back.
    pub(super) lost: i64,
}

impl Restore {
    pub(super) fn extent(&self, name: &str, index: usize) -> &Extent {
        static NONE: Extent = Extent {
            spans: Vec::new(),
            newest: None,
            rebuilt: Vec::new(),
            damaged: Vec::new(),
            stale_gaps: Vec::new(),
        };
        self.extents.get(name).and_then(|extents| extents.get(&index)).unwrap_or(&NONE)
    }

    pub(super) fn reader(&self) -> SegmentReader<'_> {
        SegmentReader { store: &*self.store, settings: &self.settings }
    }

    /// Returns the layout of a partition of a tiered topic.
    pub(super) fn layout(&self, name: &str, index: usize) -> Layout {
        let (topic, extent) = (&self.saved.topics[name], self.extent(name, index));
        let saved = &topic.partitions[index];
        // A gap segment with a later leader epoch than the backup's was written by a restore.
        let epoch = if topic.is_in_no_backup { i32::MAX } else { topic.leader_epoch };
        let uploaded_end = saved.uploaded.max(extent.damaged_end());
        let next = saved.end.max(saved.start).max(extent.end()).max(uploaded_end);

        let with_records = || extent.spans.iter().filter(|span| !span.segment.is_gap());
        let records = match (with_records().next(), with_records().next_back()) {
            (Some(first), Some(last)) => first.start.0..last.end.0,
            _ => next..next,
        };
        let records_end = if records.is_empty() { 0 } else { records.end };

        // Retention has gone on in a topic that an earlier run has opened.
        let start =
            if topic.is_in_no_backup || self.open.contains(name) { records.start } else { saved.start };
        let lost =
            extent.missing(saved.start..saved.end, epoch).iter().map(|range| range.end - range.start).sum();
        let mut missing = extent.missing(start..uploaded_end.max(records_end), epoch);
        missing.retain(|range| {
            range.start < uploaded_end || !extent.missing(range.clone(), i32::MAX).is_empty()
        });
        Layout { records, next, missing, lost }
    }

    /// Returns the leader epoch at which a tiered topic continues.
    pub(super) fn leader_epoch(&self, name: &str) -> LeaderEpoch {
        let epochs = self.extents.get(name).into_iter().flatten().map(|(_, extent)| extent.leader_epoch());
        LeaderEpoch(epochs.fold(self.saved.topics[name].leader_epoch, i32::max).saturating_add(EPOCH_MARGIN))
    }

    /// Writes the rebuilt objects and the gaps of a topic that is about to be created.
    pub(super) async fn prepare_segments(&self, name: &str, id: TopicId, now_ms: i64) -> Result<()> {
        for index in 0..self.saved.topics[name].partitions.len() {
            let extent = self.extent(name, index);
            let next = Offset(self.layout(name, index).next);

            // The gaps of an earlier restore that no record follows are deleted, because they would hide objects that
            // were put back since. Their objects go in the reverse order of an upload, so that no manifest outlives
            // the objects that it describes.
            for gap in &extent.stale_gaps {
                for kind in ObjectKind::ALL.into_iter().rev() {
                    self.store.delete(&gap.key(&self.settings.key_prefix, kind)).await?;
                }
            }
            for rebuilt in &extent.rebuilt {
                rebuilt.store(&*self.store, &self.settings).await?;
            }

            // A gap segment covers the offsets between the stored records and the offset at which the partition
            // continues.
            if extent.end() >= next.0 {
                continue;
            }

            let previous = match &extent.newest {
                Some(newest) => Some(self.reader().indexes(newest, extent).await?),
                None => None,
            };
            let offsets = previous.as_ref().map_or(next.plus(-1), |previous| previous.segment().end)..next;
            let earlier =
                previous.as_ref().map(|previous| RemoteStart::after(previous, Offset::ZERO).history());
            // With an epoch of its own, the gap is no part of the former cluster's log.
            let history = History::continued(
                earlier.as_ref(),
                LeaderEpoch(self.leader_epoch(name).0 - 1),
                offsets.clone(),
            );

            let partition = RemotePartition::new(name.into(), id, PartitionIndex(index as i32));

            // The gap's segment id is derived from the topic id, the partition and the time. Transactions that are
            // open before the gap stay open, for the partition's leader to abort.
            let unique =
                Uuid::from_u128(id.0.as_u128() ^ ((index as u128) << 64 | u128::from(now_ms.unsigned_abs())));
            let gap = Rebuilt::gap(
                partition,
                (unique, WallTime(now_ms)),
                offsets,
                &history,
                previous.as_ref(),
                OpenTransactions::Keep,
            );
            gap.store(&*self.store, &self.settings).await?;
        }
        Ok(())
    }
}

//! The status of a tiered replica: what is in each tier, and why the rest is not uploaded.

use std::ops::Range;

use base::ids::Offset;
use base::time::Now;
use serde_json::json;
use storage::Ends;
use storage::remote::TierReport;

use super::metadata_cache::SegmentState;
use crate::partition::PartitionShared;
use crate::shard::Closed;

/// The state of a tiered replica.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TierStatus {
    /// The log's offsets.
    pub ends: Ends,
    /// The first local offset that is not in the store.
    pub uploaded_end: Offset,
    /// The bytes on the local disk.
    pub local_bytes: u64,
    /// The bytes of the uploaded segments.
    pub remote_bytes: u64,
    /// The number of uploaded segments.
    pub remote_segments: u64,
    /// The bytes of the segments whose upload is due.
    pub pending_bytes: u64,
    /// The number of segments whose upload is due.
    pub pending_segments: u64,
    /// The time since the oldest of those was last written.
    pub pending_ms: u64,
    /// The bytes of the remote segments that are still to be deleted.
    pub expired_bytes: u64,
    /// The offsets that neither the local log nor an intact segment in the store has.
    pub lost: Vec<Range<Offset>>,
    /// Why the next records are not uploaded.
    pub reason: &'static str,
    /// The current failures, one sentence each.
    pub failures: Vec<String>,
}

impl PartitionShared {
    /// Returns this replica's current tiered storage failures, one sentence each.
    pub fn tier_failures(&self) -> Vec<String> {
        let Some(tiers) = self.tiers.get() else {
            if self.reader().tiering().is_none() {
                return Vec::new();
            }
            return vec![
                "the topic is tiered, but this broker lacks remote.log.storage.system.enable=true".to_owned(),
            ];
        };

        let describe = |lost: Range<Offset>| {
            let listed = tiers.remote_log(self.replica());
            let span = listed.and_then(|listed| listed.find(&self.reader().history(), lost.start));
            let reason = span.and_then(|span| tiers.damage_of(&span.segment));
            format!(
                "the offsets {} to {} are lost, and consumers stop there: {}; put the objects back, or run `ottla restore --skip-lost`",
                lost.start,
                lost.end.plus(-1),
                reason.as_deref().unwrap_or("the store has no segment with them")
            )
        };
        // Only the leader reports lost offsets, because a follower's list of segments may be older than its log start
        // offset.
        let lost: Vec<_> = self.lost_offsets().into_iter().filter(|_| self.leads()).map(describe).collect();

        let failures = tiers.partitions.read(self.replica(), |state| state.failures().clone());
        let own = failures
            .into_iter()
            .flatten()
            .map(|(kind, failure)| format!("tiered storage cannot {}: {failure}", kind.verb()));
        own.chain(lost).collect()
    }

    /// Returns the offsets that neither the local log nor an intact segment in the store has.
    pub(super) fn lost_offsets(&self) -> Vec<Range<Offset>> {
        // The offsets are read before the segments, because a local segment is deleted only after its copy is listed.
        let (ends, history) = (self.reader().ends(), self.reader().history());
        let is_open = self.reader().tiering().is_some_and(|tiering| !tiering.is_restoring);
        let intact = self.tiers.get().filter(|_| is_open).and_then(|tiers| tiers.intact_log(self.replica()));
        let mut holes = intact
            .map_or_else(Vec::new, |intact| intact.holes(&history, ends.log_start..ends.local_log_start));
        holes.retain(|hole| hole.end > self.reader().ends().log_start);
        holes
    }

    /// Returns the replica's tiering status, or `None` if it is not tiered. This reads file metadata.
    pub fn tier_status(&self, now: Now) -> Option<TierStatus> {
        // The write state is read first, so that an open partition is not reported with offsets from before it opened.
        let state = self.write_state();
        let (reader, tiers) = (self.reader(), self.tiers.get());
        let (tiering, ends) = (reader.tiering()?, reader.ends());

        let remote = tiers.and_then(|tiers| tiers.intact_log(self.replica()));
        let uploaded_end = remote.as_ref().map_or(ends.local_log_start, |remote| {
            remote.covered_end(&reader.history(), ends.local_log_start)
        });

        // These are the closed segments that are not uploaded yet, each with whether its upload is due.
        let closed = remote
            .as_ref()
            .and_then(|remote| reader.pending_uploads(remote, &tiering, now).ok())
            .unwrap_or_default();
        let due: Vec<_> = closed
            .iter()
            .filter(|(_, is_due)| *is_due && !tiering.is_copy_disabled)
            .map(|(segment, _)| segment)
            .collect();

        // Each stored segment has its size here, and whether it is kept or is still to be deleted.
        let sizes: Vec<(u64, bool)> = tiers.map_or_else(Vec::new, |tiers| {
            let catalog = tiers.catalog.lock();
            let stored =
                catalog.segments(self.replica()).filter(|(_, state)| *state != SegmentState::CopyStarted);
            stored
                .map(|(segment, state)| {
                    (segment.size, *state == SegmentState::CopyFinished && segment.end > ends.log_start)
                })
                .collect()
        });
        let kept = || sizes.iter().filter(|(_, is_kept)| *is_kept).map(|(size, _)| size);

        let has_closed_segments_to_upload = || {
            reader
                .local_segments()
                .is_ok_and(|all| all.iter().any(|segment| !segment.is_active && segment.end > uploaded_end))
        };
        let reason = match () {
            () if state.is(Closed::Restoring) => "the topic is being restored",
            () if state.awaits_log_end_check() => "the log end is being compared with the store",
            () if remote.is_none() => "__remote_log_metadata is not read yet",
            () if uploaded_end >= ends.log_end => "everything is uploaded",
            () if tiering.is_copy_disabled => "remote.log.copy.disable is set",
            () if !due.is_empty() => "closed segments wait for their upload",
            () if !closed.is_empty() => {
                "closed segments wait for remote.copy.lag.ms or remote.copy.lag.bytes"
            }
            () if !has_closed_segments_to_upload() => "the rest is in the active segment",
            () if ends.last_stable < ends.high_watermark => "a transaction is open",
            () => "records are not committed yet",
        };

        Some(TierStatus {
            ends,
            uploaded_end,
            local_bytes: reader.size_bytes(),
            remote_bytes: kept().sum(),
            remote_segments: kept().count() as u64,
            pending_bytes: due.iter().map(|segment| segment.size).sum(),
            pending_segments: due.len() as u64,
            pending_ms: due
                .first()
                .map_or(0, |oldest| now.wall.0.saturating_sub(oldest.modified.0).max(0) as u64),
            expired_bytes: sizes.iter().map(|(size, _)| size).sum::<u64>() - kept().sum::<u64>(),
            lost: self.lost_offsets(),
            reason,
            failures: self.tier_failures(),
        })
    }
}

impl TierStatus {
    /// Returns the JSON that DescribeConfigs reports.
    pub(crate) fn to_json(&self) -> String {
        let report = TierReport {
            log_start: self.ends.log_start.0,
            local_start: self.ends.local_log_start.0,
            uploaded_end: self.uploaded_end.0,
            last_stable: self.ends.last_stable.0,
            high_watermark: self.ends.high_watermark.0,
            log_end: self.ends.log_end.0,
            local_bytes: self.local_bytes,
            remote_bytes: self.remote_bytes,
            remote_segments: self.remote_segments,
            pending_bytes: self.pending_bytes,
            pending_ms: self.pending_ms,
            lost: Some(self.lost.iter().map(|lost| (lost.start.0, lost.end.0)).collect()),
            reason: self.reason.to_owned(),
            failures: self.failures.clone(),
        };
        json!(report).to_string()
    }
}

//! Compares a log that has records with the store itself. A cluster that is put back from copies of its disks has a
//! `__remote_log_metadata` that is as old as its logs, so only a listing and the backup show that offsets were used.
//!
//! A comparison is due whenever the check in [`super::log_end`] has become pending, as after a restart, and
//! when tiering is enabled. A leader with that check pending postpones the comparison after [`PATIENCE_MS`],
//! so that an outage does not stop producers; the rest of that check has no such limit. Any other leader does
//! not wait. Either may reuse offsets until it has compared.
//!
//! Invariants:
//! - A leader starts no upload of a log segment while a comparison is due, so that it does not add a second
//!   history of a leader epoch to the store. `upload_next` compares first.
//! - Once a comparison finds the leader behind the store, it takes no records until it has continued after
//!   it. If the comparison finds other records at the stored offsets, it stays closed. Disabling tiering, or
//!   becoming an in-sync follower, reopens it in both cases. The result is only in memory: after a restart,
//!   the leader takes records again if the store is unavailable.
//!
//! The comparison can miss a divergence. Of each readable segment that `__remote_log_metadata` does not list,
//! it compares only the last batch that the local log shares. It ignores a segment whose last leader epoch is
//! below the log's at that offset, as it must after an unclean election.
//!
//! The `ottla` tests in `tiering::rollback` check a sole replica that is behind, and one that has diverged.

use std::sync::Arc;

use base::ids::{LeaderEpoch, Offset};
use bytes::Bytes;
use storage::log::Log;
use storage::remote::{ObjectKind, RemoteSegment};
use wire::batch::{BATCH_HEADER_SIZE, Batch};
use wire::builder::BatchBuilder;
use wire::compress::Compression;

use super::metadata_cache::SegmentState;
use super::{Context, Failure, Replica};
use crate::partition::Writer;
use crate::shard::{CheckEvent, Comparison};

/// How long a new leader waits for the store before it takes records.
const PATIENCE_MS: i64 = 5_000;
const RETRY_MS: i64 = 200;
/// The bytes that are downloaded to find a batch's header. At the default index interval, this reaches from an entry
/// of the offset index to the header of any batch that the entry covers.
const HEADER_SEARCH_BYTES: u64 = 1 << 20;

/// What the store has beyond the log end.
struct Later {
    /// All segments that `__remote_log_metadata` does not list, if one of them ends after the log.
    segments: Vec<Arc<RemoteSegment>>,
    /// The end offset in the backup.
    saved_end: Offset,
}

impl Context {
    /// On a closed leader: adds the segments after the log end to `__remote_log_metadata`. Returns the end offset in
    /// the backup, or `None` if the store is unavailable and the comparison is postponed.
    pub(super) async fn import_later_segments(&self, replica: &Replica) -> Result<Option<Offset>, Failure> {
        let is_behind = || replica.shared().store_check().comparison() == Comparison::Behind;
        let later = if is_behind() {
            // This empty operation waits for the appends that were admitted before the partition closed.
            replica.with_log(|_, _| Ok(())).await?;
            self.compare(replica).await?
        } else {
            let retried = async {
                loop {
                    match self.compare(replica).await {
                        Err(Failure::Store(_) | Failure::Metadata(_)) => self.clock.sleep_ms(RETRY_MS).await,
                        compared => return compared,
                    }
                }
            };
            match self.clock.until(self.now().mono.plus_ms(PATIENCE_MS), retried).await {
                Some(compared) if is_behind() || compared.is_ok() => compared?,
                _ if is_behind() => return Err(Failure::Obsolete),
                _ => return Ok(None),
            }
        };

        if !later.segments.is_empty() {
            tracing::warn!(partition = %replica.shared().name(), segments = later.segments.len(), "the store has later segments than the log and __remote_log_metadata");
            self.record(&later.segments, &[SegmentState::CopyStarted, SegmentState::CopyFinished]).await?;
        }
        Ok(Some(later.saved_end))
    }

    /// On an open leader: makes up for a postponed comparison, and closes the partition if it is behind.
    pub(super) async fn compare_before_upload(&self, replica: &Replica) -> Result<(), Failure> {
        let shared = replica.shared();
        if shared.store_check().comparison() == Comparison::Done {
            return Ok(());
        }

        replica.check_leads(&self.broker)?;
        if shared.write_state().writer != Writer::Clients {
            // The source decides which record an offset has, so a copy cannot reuse one.
            self.discard_earlier_copy(replica).await?;
            shared.advance_store_check(CheckEvent::Compared);
            return Ok(());
        }

        let compared = self.compare(replica).await;
        if shared.store_check().comparison() == Comparison::Behind {
            shared.advance_store_check(CheckEvent::Required);
            self.tiers.trigger_round();
            return Err(Failure::Obsolete);
        }
        compared?;
        replica.check_leads(&self.broker)?;
        shared.advance_store_check(CheckEvent::Compared);
        Ok(())
    }

    /// Lists the store and reads the backup, and returns what they have beyond the log end. Marks the replica as
    /// behind if either shows more than the log.
    async fn compare(&self, replica: &Replica) -> Result<Later, Failure> {
        let _permit = self.housekeeping_permit().await;
        self.check_owner().await?;

        // `saved_end` is the end offset in the backup, and `unknown` are the stored segments that the metadata topic
        // does not list.
        let saved_end = self.saved_end(replica).await?;
        let unknown = self.list_unknown(replica).await?.0;

        let shared = replica.shared();
        let reader = shared.reader();
        let ends = reader.ends();
        let mut segments: Vec<_> = unknown.into_iter().filter_map(|unknown| unknown.segment).collect();
        // A segment of an earlier epoch than the log's was discarded by an unclean election.
        let last_shared = |segment: &RemoteSegment| segment.end.min(ends.log_end).plus(-1);
        segments.retain(|segment| Some(segment.last_epoch()) >= reader.epoch_of(last_shared(segment)));
        // A gap that no record follows is left from a restore that was taken back.
        let records_end =
            segments.iter().filter(|segment| !segment.is_gap()).map(|segment| segment.end).max();
        segments.retain(|segment| Some(segment.end) <= records_end);

        // The histories have diverged if a segment has a later epoch than this leader, or if the last batch that it
        // shares with the local log differs.
        for segment in segments.iter().filter(|segment| !segment.is_gap()) {
            let offset = last_shared(segment);
            let is_local = offset >= segment.start.max(ends.local_log_start);
            if segment.last_epoch() > replica.epoch
                || (is_local && self.differs(replica, segment, offset).await?)
            {
                shared.advance_store_check(CheckEvent::FoundBehind);
                return Err(Failure::Diverged {
                    key: segment.key(&self.tiers.settings.key_prefix, ObjectKind::Log),
                });
            }
        }

        // Continuing after the store discards the local log, so the earlier segments are needed too.
        if records_end <= Some(ends.log_end) {
            segments.clear();
        }
        if !segments.is_empty() || saved_end > ends.log_end {
            shared.advance_store_check(CheckEvent::FoundBehind);
        }
        Ok(Later { segments, saved_end })
    }

    /// Returns whether the log and the segment have different batches at `offset`. Comparing the headers is enough,
    /// because a header has the batch's checksum.
    async fn differs(
        &self,
        replica: &Replica,
        segment: &RemoteSegment,
        offset: Offset,
    ) -> Result<bool, Failure> {
        let (indexes, prefix) = (self.download_indexes(segment).await?, &self.tiers.settings.key_prefix);
        let stored = indexes.download_from(&*self.tiers.store, prefix, offset, HEADER_SEARCH_BYTES).await?;
        let read = replica.shared().reader().read(offset, Offset(i64::MAX), 1, true);
        // The read fails if retention has just deleted the batch, or if its directory has failed.
        let local = read.ok().and_then(|read| read.records?.to_bytes().ok()).ok_or(Failure::Obsolete)?;
        Ok(stored.get(..BATCH_HEADER_SIZE).is_some_and(|header| !local.starts_with(header)))
    }

    /// Moves the log end to `end` with batches that have no records, as compaction leaves them.
    pub(super) async fn skip_to(&self, replica: &Replica, end: Offset) -> Result<(), Failure> {
        if replica.shared().reader().ends().log_end >= end {
            return Ok(());
        }

        let (own, broker) = (replica.clone(), self.broker.clone());
        let skip = move |log: &mut Log, now| {
            let from = log.staged_end();
            while log.staged_end() < end {
                let batch = empty_batch(log.staged_end(), end, own.epoch);
                if own.check_leads(&broker).is_err() || log.stage_replicated(now, own.epoch, batch).is_err() {
                    return Ok(false);
                }
                log.write_staged(now)?;
            }
            tracing::error!(partition = %log.topic_partition(), %from, to = %end, "the log has lost the records at these offsets, which were not uploaded");
            Ok(true)
        };
        let is_skipped = replica.with_log(skip).await?;
        replica.shared().wake_all();
        is_skipped.then_some(()).ok_or(Failure::Obsolete)
    }
}

/// Returns a batch without records that covers as many of the offsets `start..end` as a batch can.
fn empty_batch(start: Offset, end: Offset, epoch: LeaderEpoch) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None).base_offset(start).partition_leader_epoch(epoch);
    builder.append_at(i32::try_from(end.0 - start.0 - 1).unwrap_or(i32::MAX), -1, None, None, &[]);
    wire::rebuild::emptied(&Batch::parse(&builder.finish()).expect("it was just built")).into()
}

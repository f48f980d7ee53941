//! Truncates the remote part of a log for a cluster mirror.
//!
//! ```text
//!  plan the cut ─► the leader truncates ─► all replicas have ─► quarantine the later segments ─► the mirror continues
//! ```
//! The leader epochs keep truncated segments from being read, but that is not enough. A restarted leader and a restore
//! continue after the segment with the highest epoch, and the source's epochs are below those of this cluster's own records.
//!
//! Invariant: when a truncation ends, no segment in the store reaches beyond the log end. So the log is cut at the end of
//! a segment, and the mirror fetches the rest again. Each step can be repeated by another leader. The simulator's world
//! `mirrors` checks it.

use std::sync::Arc;

use base::config::tiered_storage::METADATA_TOPIC;
use base::ids::{LeaderEpoch, Offset};
use base::time::WallTime;
use futures_channel::oneshot;
use storage::remote::{ObjectKind, RemoteSegment, RemoteStart, Span, StoreError};

use super::metadata_cache::{SegmentState, truncation_marker};
use super::{Activity, Context, Failure, Kind, Replica, TieredStorage};
use crate::partition::PartitionHandle;
use crate::shard::MirrorError;

/// The folder with the `.log` objects of truncated segments. Only an operator deletes these objects.
const QUARANTINE_FOLDER: &str = "ottla-quarantine/";

/// Where a tiered log is truncated.
pub struct Cut {
    pub(crate) offset: Offset,
    /// The state at `offset`, if no local record remains.
    pub(crate) start: Option<RemoteStart>,
}

impl TieredStorage {
    /// Returns the last place at or below `offset` at which the leader of `epoch` can truncate its log.
    ///
    /// # Errors
    /// An upload is running, the store is unavailable, or the leader has changed.
    pub async fn plan_cut(
        &self,
        handle: PartitionHandle,
        epoch: LeaderEpoch,
        offset: Offset,
    ) -> Result<Cut, MirrorError> {
        let task =
            move |context: Context, replica: Replica| async move { context.plan_cut(&replica, offset).await };
        self.between_uploads(Replica { handle, epoch }, task).await
    }

    /// Quarantines the segments beyond the log end. All replicas must have truncated their logs.
    ///
    /// # Errors
    /// Those of [`TieredStorage::plan_cut`], with which the next attempt must begin.
    pub async fn quarantine_truncated(
        &self,
        handle: PartitionHandle,
        epoch: LeaderEpoch,
    ) -> Result<(), MirrorError> {
        let task =
            |context: Context, replica: Replica| async move { context.quarantine_truncated(&replica).await };
        self.between_uploads(Replica { handle, epoch }, task).await
    }

    /// Runs a task in the place of the partition's upload activity, because a concurrent upload could store truncated
    /// records after the task.
    async fn between_uploads<T: Send + 'static, F: Future<Output = Result<T, Failure>> + Send + 'static>(
        &self,
        replica: Replica,
        task: impl FnOnce(Context, Replica) -> F + Send + 'static,
    ) -> Result<T, MirrorError> {
        let (sender, receiver) = oneshot::channel();
        let activity = Activity::Of(replica.shared().replica(), Kind::Upload);
        self.spawn_once(
            activity,
            move |context| async move { _ = sender.send(task(context, replica).await) },
        );
        match receiver.await {
            Ok(result) => result.map_err(|failure| MirrorError::Tiering(failure.to_string())),
            Err(oneshot::Canceled) => {
                Err(MirrorError::Tiering("segments are being uploaded or quarantined".to_owned()))
            }
        }
    }
}

impl Context {
    fn has_metadata_topic(&self) -> bool {
        self.broker.image().topic_by_name(METADATA_TOPIC).is_some()
    }

    /// Returns the last place at or below `offset` at which the log can be truncated without splitting a stored
    /// segment. The cut has a `start`, the state from which the log restarts, only if no local record would remain.
    async fn plan_cut(&self, replica: &Replica, offset: Offset) -> Result<Cut, Failure> {
        replica.check_leads(&self.broker)?;

        // Without `__remote_log_metadata`, no segment is listed that could be split.
        if !self.has_metadata_topic() {
            return Ok(Cut { offset, start: None });
        }

        self.catch_up_on(replica.shared().replica()).await?;
        let reader = replica.shared().reader();
        let ends = reader.ends();
        let offset = offset.min(ends.log_end);
        let remote = self.listed_log(replica.shared())?;
        let history = reader.history();
        let spans: Vec<Span> =
            remote.spans(&history, ends.log_start).take_while(|span| span.start < offset).collect();

        let splits_segment = spans.iter().any(|span| span.segment.end > offset);
        let is_local = |offset: Offset| offset > ends.local_log_start || offset == ends.log_end;
        if !splits_segment && is_local(offset) {
            return Ok(Cut { offset, start: None });
        }

        // The cut moves back to the end of a whole segment.
        let Some(last) = last_whole_segment(&spans, offset) else {
            return Ok(Cut { offset: offset.min(ends.log_start), start: None });
        };
        if is_local(last.end) {
            return Ok(Cut { offset: last.end, start: None });
        }
        let start = RemoteStart::after(&self.download_indexes(last).await?, ends.log_start);
        Ok(Cut { offset: last.end, start: Some(start) })
    }

    /// Moves the stored segments that reach beyond the truncated log's end to the quarantine, whether or not the
    /// metadata topic lists them.
    async fn quarantine_truncated(&self, replica: &Replica) -> Result<(), Failure> {
        if !self.has_metadata_topic() {
            return Ok(());
        }
        let _permit = self.housekeeping_permit().await;
        let log_end = replica.shared().reader().ends().log_end;
        let unlisted = self.list_unknown(replica).await?.0;

        // The cut was at the end of a segment. If it would now have to be lower, a segment that spans the log end has
        // been uploaded since.
        if self.plan_cut(replica, log_end).await?.offset < log_end {
            return Err(Failure::Other("a former leader has uploaded truncated records".to_owned()));
        }

        let listed = self.select(replica.shared().replica(), |segment, _| segment.end > log_end);
        let mut segments: Vec<_> = listed.into_iter().map(|(segment, _)| segment).collect();
        segments.extend(
            unlisted
                .into_iter()
                .filter_map(|unknown| unknown.segment)
                .filter(|segment| segment.end > log_end),
        );
        segments.sort_by_key(|segment| (segment.end, segment.id));
        segments.dedup_by_key(|segment| segment.id);

        // Newest first, so that an interruption leaves no hole.
        for segment in segments.iter().rev() {
            self.check_owner().await?;
            match self.copy_to_quarantine(segment).await {
                // The object is missing if its upload never finished, or if an earlier attempt has moved it.
                Ok(()) | Err(StoreError::NotFound(_)) => {}
                Err(error) => return Err(error.into()),
            }
            self.discard(replica, segment).await?;
        }
        self.forget_deletions_beyond_log(replica).await
    }

    async fn copy_to_quarantine(&self, segment: &RemoteSegment) -> Result<(), StoreError> {
        let store = &self.tiers.store;
        let settings = &self.tiers.settings;
        let from = segment.key(&settings.key_prefix, ObjectKind::Log);
        let partition = format!("{}-{}", segment.partition.topic, segment.partition.index);
        let to = format!(
            "{}{QUARANTINE_FOLDER}{partition}/{}/{:020}.log",
            settings.key_prefix, segment.id, segment.start.0
        );

        if segment.size <= settings.part_size {
            store.put(&to, store.get(&from, None).await?).await?;
        } else {
            let mut upload = store.begin_upload(&to).await?;
            for start in (0..segment.size).step_by(settings.part_size as usize) {
                let end = segment.size.min(start + settings.part_size);
                let part = store.get(&from, Some(start..end)).await?;
                upload.put_part(part).await?;
            }
            upload.finish().await?;
        }

        tracing::warn!(
            partition,
            quarantine = to,
            "a mirror has truncated a remote segment; its records are quarantined"
        );
        Ok(())
    }

    /// Returns the creation time of a new segment. The clocks of the nodes differ, and a clock that is behind must not
    /// make the segment look older than its mirror.
    pub(super) fn creation_time(&self, replica: &Replica) -> WallTime {
        let mirror = self.broker.image().topic_mirror(&replica.shared().topic);
        self.now().wall.max(WallTime(mirror.map_or(0, |mirror| mirror.since_ms)))
    }

    /// Deletes the segments of a deleted topic that a mirror has created again, and so with the same id. Those
    /// segments may have records that were written in this cluster.
    pub(super) async fn discard_earlier_copy(&self, replica: &Replica) -> Result<(), Failure> {
        let shared = replica.shared();
        self.catch_up_on(shared.replica()).await?;
        let mirror = self.broker.image().topic_mirror(&shared.topic).ok_or(Failure::Obsolete)?;

        let proves_earlier_copy = |segment: &RemoteSegment| {
            // A reversed topic is older than its mirror, and a truncation leaves no foreign segment.
            let is_older = mirror.truncation.is_none() && segment.created.0 < mirror.since_ms;
            !segment.is_gap() && (is_older || segment.last_epoch() > replica.epoch)
        };

        let local_start = shared.reader().ends().local_log_start;
        let mut segments = self.select(shared.replica(), |segment, _| segment.start >= local_start);
        if segments.iter().any(|(segment, _)| proves_earlier_copy(segment)) {
            // The metadata must be current, because to a deposed leader the segments of its successor have too high an
            // epoch too.
            if !self.has_current_metadata().await {
                return Err(Failure::Obsolete);
            }
            // The segments that prove the earlier copy are deleted last, so that another leader can finish the work.
            segments.sort_by_key(|(segment, _)| proves_earlier_copy(segment));
            for (segment, _) in &segments {
                self.discard(replica, segment).await?;
            }
        }
        self.forget_deletions_beyond_log(replica).await
    }

    /// Deletes a segment at once. During a grace period, a restore would use it.
    async fn discard(&self, replica: &Replica, segment: &Arc<RemoteSegment>) -> Result<(), Failure> {
        self.check_owner().await?;
        replica.check_leads(&self.broker)?;
        // The segment and the truncation marker share a batch, so that the segment never passes for an expired one.
        let segments = [segment.clone(), marker_at_log_end(replica)];
        self.record(&segments, &[SegmentState::CopyStarted, SegmentState::DeleteStarted]).await?;
        self.delete_objects(segment).await?;
        self.record(&segments, &[SegmentState::DeleteFinished]).await
    }

    /// Makes the catalog forget deletions beyond the log end. A leader would take them for proof that its log is
    /// behind, and restart the log after them.
    async fn forget_deletions_beyond_log(&self, replica: &Replica) -> Result<(), Failure> {
        let marker = marker_at_log_end(replica);
        if self.tiers.deleted_end(replica.shared().replica(), Offset(i64::MAX)) <= marker.start {
            return Ok(());
        }
        replica.check_leads(&self.broker)?;
        self.record(
            &[marker],
            &[SegmentState::CopyStarted, SegmentState::DeleteStarted, SegmentState::DeleteFinished],
        )
        .await
    }
}

fn marker_at_log_end(replica: &Replica) -> Arc<RemoteSegment> {
    let log_end = replica.shared().reader().ends().log_end;
    Arc::new(truncation_marker(replica.partition(), log_end, replica.epoch))
}

/// Returns the last segment that ends at or below `limit`, and beyond which no earlier segment of the log reaches. After an
/// unclean election, a log uses only the first part of a segment.
fn last_whole_segment(spans: &[Span], limit: Offset) -> Option<&Arc<RemoteSegment>> {
    let mut reach = Offset::ZERO;
    let mut last = None;
    for span in spans.iter().take_while(|span| span.segment.end <= limit) {
        reach = reach.max(span.segment.end);
        if span.end == reach {
            last = Some(&span.segment);
        }
    }
    last
}

//! Deletes the remote segments that `__remote_log_metadata` lists. DELETE_SEGMENT_STARTED is written first,
//! so that brokers stop choosing a segment for reads before its objects disappear.
//!
//! Invariants:
//! - `delete_expired` deletes a segment only if it is wholly below the log start offset, or if finished
//!   segments that are not known to be damaged have all its offsets from there on. An unfinished upload is
//!   otherwise kept, because it may have finished on a former leader, and replicas may have deleted their
//!   local copies.
//! - Objects are removed no sooner than a grace period after DELETE_SEGMENT_STARTED: [`GRACE_MS`], or
//!   `orphan.grace.ms` if that is shorter. So the store still has the records of a backup younger than that,
//!   and an upload in flight has time to end. One that takes longer can leave orphaned objects.
//!
//! After tiering was disabled with `remote.log.delete.on.disable=true`, `clean_up` deletes all the topic's
//! segments, with the same grace period. The modules `deleted_topics` and `reconcile`, and `ottla restore`,
//! have their own rules, and delete objects that `__remote_log_metadata` need not list.
//!
//! The simulator test `tiered_topics_keep_their_records` checks that the store has every record between the
//! log start offset and a replica's local log.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use base::config::tiered_storage::METADATA_TOPIC;
use base::ids::{Offset, PartitionIndex};
use futures_channel::oneshot;
use futures_util::future::try_join_all;
use metadata::image::{Image, Topic};
use storage::remote::{ObjectKind, RemoteSegment, StoreError, TopicFolder};

use super::metadata_cache::SegmentState;
use super::{Activity, Context, Failure, Replica};
use crate::controller_channel::describe_high_watermark;
use crate::dynamic_configs::to_properties;
use crate::partition::TopicIdPartition;

/// The number of segments whose objects are deleted concurrently.
pub(super) const BATCH: usize = 16;
/// The longest grace period of a segment. `orphan.grace.ms` may shorten it.
const GRACE_MS: i64 = 600_000;

impl Context {
    /// Deletes the segments below the log start offset, and the unfinished or damaged ones that others cover.
    pub(super) async fn delete_expired(&self, replica: &Replica) -> Result<(), Failure> {
        replica.check_leads(&self.broker)?;
        let (reader, remote) = (replica.shared().reader(), self.remote_log(replica.shared())?);
        let (history, log_start) = (reader.history(), reader.ends().log_start);
        let expired = self.select(replica.shared().replica(), |segment, state| match state {
            _ if segment.end <= log_start => true,
            SegmentState::CopyFinished if self.tiers.damage_of(segment).is_none() => false,
            _ => remote.covered_end(&history, segment.start.max(log_start)) >= segment.end,
        });
        self.delete(expired).await
    }

    /// On the leader of a `__remote_log_metadata` partition: deletes the segments of topics whose tiering was disabled
    /// with `remote.log.delete.on.disable=true`, and forgets those of deleted topics once their objects are gone.
    pub(super) async fn clean_up(&self, index: PartitionIndex) -> Result<(), Failure> {
        let image = self.broker.image();
        if image.topic_by_name(METADATA_TOPIC).is_none_or(|topic| self.broker.led(topic.id, index).is_err()) {
            return Ok(());
        }

        let is_abandoned =
            |image: &Image, id| image.topic_by_id(id).is_none_or(|topic| self.is_disabled(image, topic));
        let mut abandoned = self.tiers.catalog.lock().partitions(index);
        abandoned.retain(|(id, _)| is_abandoned(&image, *id));
        if abandoned.is_empty() {
            return Ok(());
        }

        // The segments of a deleted topic stay listed until the deletion of its folder has ended.
        let (store, prefix) = (&*self.tiers.store, &self.tiers.settings.key_prefix);
        self.check_owner().await?;
        let waiting = TopicFolder::list_deleted(store, prefix).await?;
        abandoned.retain(|(id, _)| {
            image.topic_by_id(*id).is_some() || !waiting.iter().any(|topic| topic.id == *id)
        });
        if abandoned.is_empty() {
            // With nothing to do, this cleanup skips the next rounds.
            self.set_idle(Activity::Cleanup(index));
            return Ok(());
        }

        // A topic that seems deleted may just be newer than this broker's metadata.
        if !self.has_current_metadata().await {
            return Ok(());
        }

        for partition in abandoned {
            // The image is read again, because `has_current_metadata` takes seconds, in which the topic may have
            // appeared or be tiered again.
            let (image, segments) = (self.broker.image(), self.select(partition, |_, _| true));
            let Some((first, _)) = segments.first().filter(|_| is_abandoned(&image, partition.0)) else {
                continue;
            };

            // The segments of a topic that still exists are deleted here. Those of a deleted topic are only recorded
            // as deleted, once its folder has none left.
            if image.topic_by_id(partition.0).is_some() {
                self.delete(segments).await?;
            } else if !self.has_segments(&first.partition.folder(prefix)).await? {
                let segments: Vec<_> = segments.into_iter().map(|(segment, _)| segment).collect();
                self.record(&segments, &[SegmentState::DeleteStarted, SegmentState::DeleteFinished]).await?;
            }
        }
        Ok(())
    }

    fn is_disabled(&self, image: &Image, topic: &Topic) -> bool {
        let config = self.broker.layers().topic_config(&to_properties(&image.topic_config(&topic.name)));
        config.is_ok_and(|config| !config.remote_storage_enable && config.remote_log_delete_on_disable)
    }

    /// Returns whether this broker has all cluster metadata that was committed before the call. Takes several
    /// seconds.
    pub(super) async fn has_current_metadata(&self) -> bool {
        // A deposed controller could hide newer metadata once, but not twice.
        for _ in 0..2 {
            let Some(committed) = self.metadata_high_watermark().await else { return false };
            let timeout_ms = self.broker.config().controller_quorum_fetch_timeout_ms;
            self.clock.sleep_ms(timeout_ms.saturating_mul(2).into()).await;
            if self.broker.image().offset().plus(1) < committed {
                return false;
            }
        }
        true
    }

    /// Returns the high watermark of the cluster's metadata log.
    async fn metadata_high_watermark(&self) -> Option<Offset> {
        let (sender, receiver) = oneshot::channel();
        self.broker.controller().push(describe_high_watermark(|offset| _ = sender.send(offset)));
        receiver.await.ok()?.filter(|offset| *offset > Offset::ZERO)
    }

    /// Returns the segments of a partition, in any state, that `is_chosen` selects. They are sorted by end offset.
    pub(super) fn select(
        &self,
        partition: TopicIdPartition,
        is_chosen: impl Fn(&RemoteSegment, SegmentState) -> bool,
    ) -> Vec<(Arc<RemoteSegment>, SegmentState)> {
        let all: Vec<_> = self.tiers.catalog.lock().segments(partition).cloned().collect();
        let mut chosen: Vec<_> =
            all.into_iter().filter(|(segment, state)| is_chosen(segment, *state)).collect();
        chosen.sort_by_key(|(segment, _)| segment.end);
        chosen
    }

    /// Records that the deletion of these segments has started, and deletes those whose grace period is over.
    async fn delete(&self, segments: Vec<(Arc<RemoteSegment>, SegmentState)>) -> Result<(), Failure> {
        let new: Vec<_> = segments
            .iter()
            .filter(|(_, state)| *state < SegmentState::DeleteStarted)
            .map(|(segment, _)| segment.clone())
            .collect();
        self.record(&new, &[SegmentState::DeleteStarted]).await?;

        let (now, grace_ms) = (self.now().mono, GRACE_MS.min(self.tiers.settings.orphan_grace_ms));
        let is_due = |segment: &Arc<RemoteSegment>| {
            self.tiers.catalog.lock().deleting_since(segment, now).plus_ms(grace_ms) <= now
        };
        let segments: Vec<_> = segments.into_iter().map(|(segment, _)| segment).filter(is_due).collect();
        for batch in segments.chunks(BATCH) {
            let _permit = self.housekeeping_permit().await;
            self.check_owner().await?;
            try_join_all(batch.iter().map(|segment| self.delete_objects(segment)).collect::<Vec<_>>())
                .await?;
            self.record(batch, &[SegmentState::DeleteFinished]).await?;
        }
        Ok(())
    }

    /// Deletes an object, and counts a failure.
    pub(super) async fn delete_object(&self, key: &str) -> Result<(), StoreError> {
        let deleted = self.tiers.store.delete(key).await;
        deleted.inspect_err(|_| _ = self.tiers.counters.delete_errors.fetch_add(1, Relaxed))
    }

    /// Deletes a segment's objects. The manifest is deleted first, because its presence means that the segment is
    /// complete.
    pub(super) async fn delete_objects(&self, segment: &RemoteSegment) -> Result<(), StoreError> {
        for kind in ObjectKind::ALL.into_iter().rev() {
            self.delete_object(&segment.key(&self.tiers.settings.key_prefix, kind)).await?;
        }
        Ok(())
    }
}

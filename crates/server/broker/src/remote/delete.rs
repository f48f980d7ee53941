//! Deletes the remote segments that `__remote_log_metadata` lists. DELETE_SEGMENT_STARTED is written first,
//! so that brokers stop choosing a segment for reads before its objects disappear.
//!
//! Invariant: `delete_expired` starts a deletion only in two cases:
//! - The whole segment is below the log start offset.
//! - The segment is in COPY_SEGMENT_STARTED, and finished segments cover all its offsets from the log start
//!   offset on. Otherwise it is kept, because its upload may have finished on a former leader, and replicas
//!   may have deleted their local copies.
//!
//! Two other paths delete from the store. `clean_up` deletes all segments of a topic that was deleted, or
//! whose tiering was disabled with `remote.log.delete.on.disable=true`. The sweep in `restore_and_orphans`
//! deletes objects that `__remote_log_metadata` does not list.
//!
//! The simulator test `tiered_topics_keep_their_records` checks that the store has every record between the
//! log start offset and a replica's local log.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use base::config::remote::METADATA_TOPIC;
use base::ids::{Offset, PartitionIndex};
use futures_channel::oneshot;
use futures_util::future::try_join_all;
use metadata::image::Image;
use storage::remote::{ObjectKind, RemoteSegment, StoreError};

use super::metadata_cache::SegmentState;
use super::{Context, Failure, Replica, lock};
use crate::controller_channel::describe_high_watermark;
use crate::dynamic_configs::to_properties;
use crate::partition::TopicIdPartition;

/// The number of segments whose objects are deleted concurrently.
const BATCH: usize = 16;

impl Context {
    /// Deletes the segments below the log start offset, and unfinished uploads that finished ones cover.
    pub(super) async fn delete_expired(&self, replica: &Replica) -> Result<(), Failure> {
        replica.check_leads(&self.broker)?;
        let (reader, remote) = (replica.shared().reader(), self.remote_log(replica.shared())?);
        let (history, log_start) = (reader.history(), reader.ends().log_start);
        let expired = self.select(replica.shared().replica(), |segment, state| match state {
            _ if segment.end <= log_start => true,
            SegmentState::CopyStarted => {
                remote.covered_end(&history, segment.start.max(log_start)) >= segment.end
            }
            state => state == SegmentState::DeleteStarted,
        });
        self.delete(expired).await
    }

    /// On the leader of a `__remote_log_metadata` partition: deletes the segments of topics that were
    /// deleted, or whose tiering was disabled with `remote.log.delete.on.disable=true`.
    pub(super) async fn clean_up(&self, index: PartitionIndex) {
        let leads = || {
            self.broker
                .image()
                .topic_by_name(METADATA_TOPIC)
                .is_some_and(|topic| self.broker.led(topic.id, index).is_ok())
        };
        let mut abandoned = if leads() { lock(&self.tiers.catalog).partitions(index) } else { Vec::new() };
        let image = self.broker.image();
        abandoned.retain(|partition| self.is_abandoned(&image, *partition));
        // The topic may be newer than this broker's metadata.
        if abandoned.is_empty() || !self.has_current_metadata().await {
            return;
        }
        for partition in abandoned {
            if self.is_abandoned(&self.broker.image(), partition)
                && let Err(failure) = self.delete(self.select(partition, |_, _| true)).await
            {
                return tracing::warn!(topic_id = %partition.0, partition = %partition.1, "cannot delete the objects of a topic that is no longer tiered; retrying: {failure}");
            }
        }
    }

    fn is_abandoned(&self, image: &Image, (topic, _): TopicIdPartition) -> bool {
        let Some(topic) = image.topic_by_id(topic) else { return true };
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

    fn select(
        &self,
        partition: TopicIdPartition,
        is_chosen: impl Fn(&RemoteSegment, SegmentState) -> bool,
    ) -> Vec<(Arc<RemoteSegment>, SegmentState)> {
        let all: Vec<_> = lock(&self.tiers.catalog).segments(partition).cloned().collect();
        let mut chosen: Vec<_> =
            all.into_iter().filter(|(segment, state)| is_chosen(segment, *state)).collect();
        chosen.sort_by_key(|(segment, _)| segment.end);
        chosen
    }

    async fn delete(&self, segments: Vec<(Arc<RemoteSegment>, SegmentState)>) -> Result<(), Failure> {
        let new: Vec<_> = segments
            .iter()
            .filter(|(_, state)| *state < SegmentState::DeleteStarted)
            .map(|(segment, _)| segment.clone())
            .collect();
        self.record(&new, &[SegmentState::DeleteStarted]).await?;
        let segments: Vec<_> = segments.into_iter().map(|(segment, _)| segment).collect();
        for batch in segments.chunks(BATCH) {
            let _permit = self
                .limits
                .housekeeping
                .acquire(self.broker.config().remote_log_manager_expiration_thread_pool_size)
                .await;
            let deleted =
                try_join_all(batch.iter().map(|segment| self.delete_objects(segment)).collect::<Vec<_>>())
                    .await;
            deleted.inspect_err(|_| _ = self.tiers.counters.delete_errors.fetch_add(1, Relaxed))?;
            self.record(batch, &[SegmentState::DeleteFinished]).await?;
        }
        Ok(())
    }

    /// The manifest is deleted first, because its presence means that the segment is complete.
    async fn delete_objects(&self, segment: &RemoteSegment) -> Result<(), StoreError> {
        for kind in ObjectKind::ALL.into_iter().rev() {
            self.tiers.store.delete(&segment.key(&self.tiers.settings.key_prefix, kind)).await?;
        }
        Ok(())
    }
}

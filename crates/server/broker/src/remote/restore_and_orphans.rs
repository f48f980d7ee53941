//! A partition's leader compares the remote store with the catalog, the in-memory state of
//! `__remote_log_metadata`. This restores a topic, adds segments that `__remote_log_metadata` has lost, and
//! deletes orphaned objects.
//!
//! Invariant: `sweep` deletes a complete segment that the catalog does not list only if the whole segment is
//! below the log start offset, because it may be the only copy of its records. A segment is complete if the
//! store has its log, indexes and manifest. An incomplete one is deleted at any offset. In both cases, all
//! its objects must be older than the orphan grace period.
//!
//! The `ottla` test `a_deleted_metadata_topic_is_rebuilt_from_the_store_and_orphans_are_swept` covers only
//! segments that return to the catalog and an incomplete orphan.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::ids::Offset;
use base::uuid::Uuid;
use futures_util::future::try_join_all;
use machine::{Marker, Producer};
use storage::remote::{
    Manifest, ObjectKind, ObjectName, RemoteLog, RemoteSegment, RemoteStart, StoreError, StoredObject,
};

use super::metadata_cache::SegmentState;
use super::{Context, Failure, Replica, lock};
use crate::shard::{Appender, Op, ShardOps};
use crate::transactions::markers::write_marker_locally;

/// The number of manifests that are downloaded concurrently.
const BATCH: usize = 32;
/// The backoff before retrying a hole that could not be filled.
const HOLE_RETRY_MS: i64 = 60_000;

/// The objects of a segment that the catalog does not know.
#[derive(Default)]
struct UnknownSegment {
    objects: BTreeMap<ObjectKind, StoredObject>,
    /// The segment that its manifest describes; `None` if an object is missing.
    segment: Option<Arc<RemoteSegment>>,
}

impl Context {
    pub(super) fn is_reconciliation_due(&self, replica: &Replica) -> bool {
        let (reader, now) = (replica.shared().reader(), self.now().mono);
        let grace_ms = self.tiers.settings.orphan_grace_ms;
        let has_hole =
            self.remote_log(replica.shared()).is_ok_and(|remote| first_hole(replica, &remote).is_some());
        let mut schedule = lock(&self.limits.reconcile_at);
        // Leaders change often, and a listing costs money: the first sweep is at a random time within the
        // grace period.
        let (sweep_at, hole_at) = *schedule.entry(replica.shared().replica()).or_insert_with(|| {
            (now.plus_ms((self.broker.fresh_id().as_u128() % grace_ms as u128) as i64), now)
        });
        reader.tiering().is_some_and(|tiering| tiering.is_restoring)
            || sweep_at <= now
            || (has_hole && hole_at <= now)
    }

    pub(super) async fn reconcile(&self, replica: &Replica) -> Result<(), Failure> {
        let _permit = self
            .limits
            .housekeeping
            .acquire(self.broker.config().remote_log_manager_expiration_thread_pool_size)
            .await;
        let reader = replica.shared().reader();
        if reader.tiering().is_some_and(|tiering| tiering.is_restoring) {
            return self.restore(replica).await;
        }
        let local_start = reader.ends().local_log_start;
        let unknown = self.list_unknown(replica).await?;
        let (remote, history, log_start) =
            (self.remote_log(replica.shared())?, reader.history(), reader.ends().log_start);
        let fills_hole = |segment: &&Arc<RemoteSegment>| {
            remote.covered_end(&history, segment.start.max(log_start))
                < history.agrees_until(segment).min(local_start)
        };
        let missing: Vec<_> = unknown
            .iter()
            .filter_map(|unknown| unknown.segment.as_ref())
            .filter(fills_hole)
            .cloned()
            .collect();
        if !missing.is_empty() {
            tracing::warn!(partition = %replica.shared().name(), segments = missing.len(), "adding segments from the store that __remote_log_metadata does not list");
            self.record(&missing, &[SegmentState::CopyStarted, SegmentState::CopyFinished]).await?;
        }
        // After a crash the checkpointed log start may be below what retention has deleted.
        let first = self
            .remote_log(replica.shared())?
            .spans(&history, log_start)
            .next()
            .map_or(local_start, |span| span.start.min(local_start));
        replica.check_leads(&self.broker)?;
        if first > log_start {
            tracing::info!(partition = %replica.shared().name(), from = %log_start, to = %first, "advancing the log start to the first stored record");
            replica.visit(move |log, _| log.advance_log_start(first.min(log.ends().high_watermark))).await?;
            replica.shared().wake_all();
        }
        self.wake_readers(replica.shared().replica());
        self.sweep(replica, &unknown, log_start).await?;
        let (now, grace_ms) = (self.now().mono, self.tiers.settings.orphan_grace_ms);
        lock(&self.limits.reconcile_at).insert(
            replica.shared().replica(),
            (now.plus_ms(grace_ms), now.plus_ms(HOLE_RETRY_MS.min(grace_ms))),
        );
        match first_hole(replica, &*self.remote_log(replica.shared())?) {
            Some(offset) => Err(Failure::Other(format!(
                "the store has no segment with offset {offset}; put its objects back, or skip it with kafka-delete-records"
            ))),
            None => Ok(()),
        }
    }

    async fn list_unknown(&self, replica: &Replica) -> Result<Vec<UnknownSegment>, Failure> {
        let (partition, prefix) = (replica.shared().replica(), &self.tiers.settings.key_prefix);
        // A segment that is deleted during the listing is known before it, and one that is uploaded is known
        // after it.
        let mut known = BTreeSet::new();
        let mut add_known =
            || known.extend(lock(&self.tiers.catalog).segments(partition).map(|(segment, _)| segment.id));
        self.catch_up_on(partition).await?;
        add_known();
        let objects = self.tiers.store.list(&replica.partition().folder(prefix)).await?;
        self.catch_up_on(partition).await?;
        add_known();
        let mut unknown: BTreeMap<Uuid, UnknownSegment> = BTreeMap::new();
        for object in objects {
            if let Some(name) =
                ObjectName::parse(prefix, &object.key).filter(|name| !known.contains(&name.id))
            {
                unknown.entry(name.id).or_default().objects.insert(name.kind, object);
            }
        }
        let mut unknown: Vec<UnknownSegment> = unknown.into_values().collect();
        for batch in unknown.chunks_mut(BATCH) {
            try_join_all(batch.iter_mut().map(|unknown| self.read_manifest(unknown)).collect::<Vec<_>>())
                .await?;
        }
        Ok(unknown)
    }

    async fn read_manifest(&self, unknown: &mut UnknownSegment) -> Result<(), StoreError> {
        let [Some(log), Some(_), Some(StoredObject { key, .. })] =
            ObjectKind::ALL.map(|kind| unknown.objects.get(&kind))
        else {
            return Ok(());
        };
        let unusable = |reason: String| StoreError::Unusable { key: key.clone(), reason };
        let segment = Manifest::parse(&self.tiers.store.get(key, None).await?).map_err(unusable)?.segment;
        if segment.key(&self.tiers.settings.key_prefix, ObjectKind::Log) != log.key {
            return Err(unusable("it describes another segment".to_owned()));
        }
        // The manifest's checksum is in the indexes.
        unknown.segment = Some(Arc::new(self.download_indexes(&segment).await?.segment().clone()));
        Ok(())
    }

    async fn sweep(
        &self,
        replica: &Replica,
        unknown: &[UnknownSegment],
        log_start: Offset,
    ) -> Result<(), Failure> {
        let before = self.now().wall.0.saturating_sub(self.tiers.settings.orphan_grace_ms);
        let is_orphan = |UnknownSegment { objects, segment }: &&UnknownSegment| {
            segment.as_ref().is_none_or(|segment| segment.end <= log_start)
                && objects.values().all(|object| object.modified.0 < before)
        };
        let orphans: Vec<_> = unknown.iter().filter(is_orphan).collect();
        // A deposed leader does not know its successor's uploads, and the store's clock may make them look
        // old.
        if orphans.is_empty() || !self.has_current_metadata().await {
            return Ok(());
        }
        replica.check_leads(&self.broker)?;
        let (partition, prefix) = (replica.shared().replica(), &self.tiers.settings.key_prefix);
        self.catch_up_on(partition).await?;
        let known: BTreeSet<_> =
            lock(&self.tiers.catalog).segments(partition).map(|(segment, _)| segment.id).collect();
        for object in orphans.into_iter().flat_map(|orphan| orphan.objects.values().rev()) {
            if ObjectName::parse(prefix, &object.key).is_some_and(|name| !known.contains(&name.id)) {
                tracing::info!(key = object.key, "deleting an object that no segment owns");
                self.tiers.store.delete(&object.key).await?;
            }
        }
        Ok(())
    }

    async fn former_log_start(&self, replica: &Replica) -> Result<Option<Offset>, StoreError> {
        let key = replica.partition().log_start_key(&self.tiers.settings.key_prefix);
        let bytes = match self.tiers.store.get(&key, None).await {
            Err(StoreError::NotFound(_)) => return Ok(None),
            bytes => bytes?,
        };
        let offset = str::from_utf8(&bytes).ok().and_then(|text| text.parse().ok());
        let offset = offset.filter(|offset| (0..i64::MAX / 2).contains(offset)).map(Offset);
        offset.map(Some).ok_or_else(|| StoreError::Unusable { key, reason: "it holds no offset".to_owned() })
    }

    /// Restarts an empty log at its former log start offset, so that no offset is used twice.
    async fn restore_empty(&self, replica: &Replica, offset: Offset) -> Result<(), Failure> {
        let (own, broker) = (replica.clone(), self.broker.clone());
        let begin = move |log: &mut storage::log::Log, now| {
            let ends = log.ends();
            if own.check_leads(&broker).is_ok() && ends.log_start == ends.log_end && ends.log_end < offset {
                log.truncate_fully_and_start_at(offset, now)?;
                log.begin_epoch(own.epoch);
            }
            Ok(())
        };
        replica.visit(begin).await?;
        replica.shared().wake_all();
        Ok(())
    }

    /// Restarts an empty log after its remote segments, and aborts the transactions that are open there,
    /// because their outcome is lost.
    async fn restore(&self, replica: &Replica) -> Result<(), Failure> {
        let ends = replica.shared().reader().ends();
        if ends.log_start == ends.log_end {
            if let Some(offset) = self.former_log_start(replica).await? {
                return self.restore_empty(replica, offset).await;
            }
            let complete: Vec<_> =
                self.list_unknown(replica).await?.into_iter().filter_map(|unknown| unknown.segment).collect();
            self.record(&complete, &[SegmentState::CopyStarted, SegmentState::CopyFinished]).await?;
            let remote = self.remote_log(replica.shared())?;
            let Some(newest) = remote.newest() else { return Ok(()) };
            let mut start = RemoteStart::after(&self.download_indexes(newest).await?, newest.start);
            start.log_start =
                remote.spans(&start.history(), ends.log_start).next().map_or(start.offset, |span| span.start);
            let (own, broker) = (replica.clone(), self.broker.clone());
            let begin = move |log: &mut storage::log::Log, now| {
                if own.check_leads(&broker).is_ok()
                    && log.ends().log_start == log.ends().log_end
                    && log.ends().log_end < start.offset
                {
                    // The high watermark follows when the other replicas have started there too.
                    log.start_after_remote(&start, false, now)?;
                    log.begin_epoch(own.epoch);
                    tracing::info!(partition = %log.topic_partition(), start = %start.log_start, end = %start.offset, "restored from tiered storage");
                }
                Ok(())
            };
            replica.visit(begin).await?;
            replica.shared().wake_all();
        }
        let open = replica.visit(|log, _| {
            let open = log.producers().entries().filter(|(_, entry)| entry.transaction_start().is_some());
            let abort = |(id, entry): (_, &storage::producers::ProducerEntry)| Marker {
                producer: Producer { id, epoch: entry.epoch() },
                coordinator_epoch: entry.coordinator_epoch().max(0),
                committed: false,
                is_epoch_new: false,
            };
            Ok(open.map(abort).collect::<Vec<_>>())
        });
        let (open, image, mut ops) = (open.await?, self.broker.image(), ShardOps::default());
        let topic = image.topic_by_id(replica.shared().topic_id).ok_or(Failure::Obsolete)?;
        replica.check_leads(&self.broker)?;
        for marker in open {
            tracing::warn!(partition = %replica.shared().name(), producer = %marker.producer.id, "aborting a transaction whose end was not uploaded");
            write_marker_locally(
                &self.broker,
                topic,
                replica.shared().index.0,
                marker,
                self.now(),
                Box::new(drop),
                &mut ops,
            );
        }
        // A sole replica advances its high watermark only when its shard runs an operation for it.
        ops.push(
            &replica.handle.shard,
            Op::AwaitCommit(replica.handle.slot, Appender::Broker(Box::new(drop))),
        );
        ops.submit();
        Ok(())
    }
}

/// Returns the first offset below the local log start offset that no uploaded segment has.
fn first_hole(replica: &Replica, remote: &RemoteLog) -> Option<Offset> {
    let (history, ends) = (replica.shared().reader().history(), replica.shared().reader().ends());
    Some(remote.covered_end(&history, ends.log_start)).filter(|end| *end < ends.local_log_start)
}

//! A partition's leader compares the remote store with the catalog, the in-memory state of
//! `__remote_log_metadata`. This adds segments that `__remote_log_metadata` has lost, replaces lost offsets with a gap
//! at an operator's request, and deletes orphaned objects.
//!
//! Invariants:
//! - `sweep` deletes a complete segment that the catalog does not list only if the whole segment is below the
//!   log start offset, because it may be the only copy of its records. It deletes one that lacks an object
//!   only if no offset is lost, and the segment starts below the log end. In both cases, all its objects must
//!   be older than the orphan grace period. A complete segment whose manifest or indexes cannot be read is
//!   kept.
//! - `reconcile` advances the log start offset past missing segments only as far as the end of a deletion
//!   that `__remote_log_metadata` records. Other code can still move it past lost offsets, such as retention,
//!   DeleteRecords, and [`super::log_end`] for an empty log.
//!
//! The `ottla` test `a_deleted_metadata_topic_is_rebuilt_from_the_store_and_orphans_are_swept` covers only
//! segments that return to the catalog and an incomplete orphan.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use base::ids::Offset;
use base::uuid::Uuid;
use futures_util::future::try_join_all;
use storage::remote::{
    Manifest, ObjectKind, ObjectName, OpenTransactions, Rebuilt, RemoteSegment, StoreError, StoredObject,
};

use super::metadata_cache::SegmentState;
use super::partition_state::Reconciliation;
use super::scrub::repeat_if_damaged;
use super::{Context, Failure, Kind, Replica};

/// The number of manifests that are downloaded concurrently.
const BATCH: usize = 32;
/// The backoff before retrying a hole that could not be filled.
const HOLE_RETRY_MS: i64 = 5_000;
/// The maximum number of partitions that a broker lists for orphans in one grace period.
const SWEEPS_PER_GRACE: usize = 100;

/// The objects of a segment that the catalog does not know.
#[derive(Default)]
pub(super) struct UnknownSegment {
    pub(super) start: Offset,
    objects: BTreeMap<ObjectKind, StoredObject>,
    /// The segment that the manifest describes, or `None` if an object is missing or damaged.
    pub(super) segment: Option<Arc<RemoteSegment>>,
    /// Why the segment is unusable, although it has all its objects.
    pub(super) damage: Option<StoreError>,
}

impl Context {
    /// Returns the time between two sweeps of a partition.
    fn sweep_interval_ms(&self) -> i64 {
        let periods = self.limits.led_count.load(Relaxed).div_ceil(SWEEPS_PER_GRACE).max(1);
        self.tiers.settings.orphan_grace_ms.saturating_mul(periods as i64)
    }

    pub(super) fn is_reconciliation_due(&self, replica: &Replica) -> bool {
        let now = self.now().mono;
        let partition = replica.shared().replica();
        let has_failed = self.tiers.partitions.has_failed(partition, Kind::Reconcile);
        let must_retry = has_failed || !replica.shared().lost_offsets().is_empty();

        // Leaders change often, and a listing costs money: the first sweep is at a random time within the
        // interval.
        let first = || Reconciliation {
            sweep_at: now.plus_ms(self.random_below(self.sweep_interval_ms() as u64) as i64),
            retry_at: now,
        };
        let next = self.tiers.partitions.update(partition, |state| state.next_reconciliation(first));
        next.sweep_at <= now || (must_retry && next.retry_at <= now)
    }

    /// Compares the partition's folder in the store with the catalog, makes the repairs that the module describes, and
    /// schedules the next comparison.
    pub(super) async fn reconcile(&self, replica: &Replica) -> Result<(), Failure> {
        let permit = self.housekeeping_permit().await;
        let (shared, reader) = (replica.shared(), replica.shared().reader());
        let local_start = reader.ends().local_log_start;
        let (unknown, other_keys) = self.list_unknown(replica).await?;

        // Unlisted segments that fill a hole in the log are added to the catalog. `remote_log` leaves out the segments
        // that are known to be damaged, so their offsets count as holes, whereas `listed_log` below includes them.
        let (remote, history, log_start) =
            (self.remote_log(shared)?, reader.history(), reader.ends().log_start);

        // `agrees_until` is the offset at which a segment ends, or diverges from this log's leader epochs.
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
            tracing::warn!(partition = %shared.name(), segments = missing.len(), "adding segments from the store that __remote_log_metadata does not list");
            self.record(&missing, &[SegmentState::CopyStarted, SegmentState::CopyFinished]).await?;
        }

        // A new leader's log start offset may be below what its predecessor has deleted. It advances to the first
        // record that either tier has, but not beyond the recorded deletions, so that lost offsets are still reported.
        let first = self
            .listed_log(shared)?
            .spans(&history, log_start)
            .next()
            .map_or(local_start, |span| span.start.min(local_start));
        let first = first.min(self.tiers.deleted_end(shared.replica(), first));
        replica.check_leads(&self.broker)?;
        if first > log_start {
            tracing::info!(partition = %shared.name(), from = %log_start, to = %first, "advancing the log start past deleted segments");
            replica
                .with_log(move |log, _| log.advance_log_start(first.min(log.ends().high_watermark)))
                .await?;
            shared.wake_all();
        }

        // An operator asks for lost offsets to be skipped by putting a request object into the store.
        for lost in shared.lost_offsets() {
            let request = replica.partition().skip_request_key(&self.tiers.settings.key_prefix, &lost);
            if other_keys.contains(&request) {
                self.skip(replica, lost, &request).await?;
            }
        }

        // Parked fetches are woken, because a hole that they wait at may be filled now.
        self.wake_readers(shared.replica());
        drop(permit);
        self.sweep(replica, &unknown, log_start).await?;
        let (now, grace_ms) = (self.now().mono, self.tiers.settings.orphan_grace_ms);
        let next = Reconciliation {
            sweep_at: now.plus_ms(self.sweep_interval_ms()),
            retry_at: now.plus_ms(HOLE_RETRY_MS.min(grace_ms)),
        };
        self.tiers.partitions.update(shared.replica(), |state| state.on_reconciled(next));
        Ok(())
    }

    /// Stores gaps, which are segments without records, in place of the `lost` offsets, one for each segment. Then
    /// deletes `request`, the key of the object with which the operator asked for that.
    async fn skip(&self, replica: &Replica, lost: Range<Offset>, request: &str) -> Result<(), Failure> {
        let (shared, store, mut start) = (replica.shared(), &*self.tiers.store, lost.start);
        let history = shared.reader().history();
        while start < lost.end {
            let damaged = self.listed_log(shared)?.find(&history, start);
            let end = damaged.as_ref().map_or(lost.end, |span| span.end.min(lost.end));

            // The segment's own indexes know how its transactions ended.
            let own = match damaged.filter(|span| span.segment.end == end) {
                Some(span) => repeat_if_damaged(|| self.download_indexes(&span.segment)).await?.ok(),
                None => None,
            };

            // Without those indexes, the gap starts from the previous segment's state, if any, and aborts the open
            // transactions.
            let (state, open) = match (own, self.remote_log(shared)?.find(&history, start.plus(-1))) {
                (Some(own), _) => (Some(own), OpenTransactions::Keep),
                (None, Some(span)) if start > shared.reader().ends().log_start => {
                    (Some(self.download_indexes(&span.segment).await?), OpenTransactions::Abort)
                }
                (None, _) => (None, OpenTransactions::Abort),
            };

            let identity = (self.broker.fresh_id(), self.now().wall);
            let gap = Rebuilt::gap(replica.partition(), identity, start..end, &history, state.as_ref(), open);
            self.check_owner().await?;
            replica.check_leads(&self.broker)?;
            gap.store(store, &self.tiers.settings).await?;
            self.record(
                &[Arc::new(gap.segment().clone())],
                &[SegmentState::CopyStarted, SegmentState::CopyFinished],
            )
            .await?;
            start = end;
        }
        tracing::warn!(partition = %shared.name(), start = %lost.start, end = %lost.end, "consumers now skip lost offsets, as requested");
        Ok(store.delete(request).await?)
    }

    /// Lists the partition's folder. Returns the segments that the catalog lacks, and the keys that belong to no segment.
    pub(super) async fn list_unknown(
        &self,
        replica: &Replica,
    ) -> Result<(Vec<UnknownSegment>, BTreeSet<String>), Failure> {
        let (partition, prefix) = (replica.shared().replica(), &self.tiers.settings.key_prefix);

        // The catalog is read twice. A segment that is deleted during the listing is known before it, and a segment
        // that is uploaded during the listing is known after it.
        let mut known = BTreeSet::new();
        let mut add_known = || {
            let catalog = self.tiers.catalog.lock();
            // An unfinished upload does not count as known, because it may have stored all its objects and lost only
            // its last record.
            let settled =
                catalog.segments(partition).filter(|(_, state)| *state != SegmentState::CopyStarted);
            known.extend(settled.map(|(segment, _)| segment.id));
        };

        self.catch_up_on(partition).await?;
        add_known();
        let objects = self.tiers.store.list(&replica.partition().folder(prefix)).await?;
        self.catch_up_on(partition).await?;
        add_known();

        let (mut unknown, mut other_keys) = (BTreeMap::<Uuid, UnknownSegment>::new(), BTreeSet::new());
        for object in objects {
            match ObjectName::parse(prefix, &object.key) {
                Some(name) if known.contains(&name.id) => {}
                Some(name) => {
                    let segment = unknown.entry(name.id).or_default();
                    segment.start = name.start;
                    segment.objects.insert(name.kind, object);
                }
                None => _ = other_keys.insert(object.key),
            }
        }

        let mut unknown: Vec<UnknownSegment> = unknown.into_values().collect();
        for batch in unknown.chunks_mut(BATCH) {
            try_join_all(batch.iter_mut().map(|unknown| self.read_manifest(unknown)).collect::<Vec<_>>())
                .await?;
        }
        Ok((unknown, other_keys))
    }

    /// Fills in the `segment` or the `damage` of an unknown segment that has all its objects.
    async fn read_manifest(&self, unknown: &mut UnknownSegment) -> Result<(), StoreError> {
        let [Some(log), Some(_), Some(StoredObject { key, .. })] =
            ObjectKind::ALL.map(|kind| unknown.objects.get(&kind))
        else {
            return Ok(());
        };

        let unusable = |reason: String| StoreError::Unusable { key: key.clone(), reason };
        let read = || async {
            let segment = Manifest::parse(&self.tiers.store.get(key, None).await?).map_err(unusable)?.segment;
            if segment.key(&self.tiers.settings.key_prefix, ObjectKind::Log) != log.key
                || segment.size != log.size
            {
                return Err(unusable("it does not describe its .log object".to_owned()));
            }
            // The manifest's checksum is in the indexes.
            Ok(Arc::new(self.download_indexes(&segment).await?.segment().clone()))
        };
        match repeat_if_damaged(read).await? {
            Ok(segment) => unknown.segment = Some(segment),
            Err(damage) => unknown.damage = Some(damage),
        }
        Ok(())
    }

    /// Deletes the objects of the unknown segments that the module's first invariant calls orphans.
    async fn sweep(
        &self,
        replica: &Replica,
        unknown: &[UnknownSegment],
        log_start: Offset,
    ) -> Result<(), Failure> {
        let modified_before = self.now().wall.0.saturating_sub(self.tiers.settings.orphan_grace_ms);
        let has_no_lost_offsets = replica.shared().lost_offsets().is_empty();
        let log_end = replica.shared().reader().ends().log_end;
        let is_orphan = |UnknownSegment { start, objects, segment, damage }: &&UnknownSegment| {
            let is_unneeded = match segment {
                Some(complete) => complete.end <= log_start,

                // `None` without damage means that the segment lacks an object. With damage, it is complete but
                // unreadable, and is kept.
                None => damage.is_none() && has_no_lost_offsets && *start < log_end,
            };
            is_unneeded && objects.values().all(|object| object.modified.0 < modified_before)
        };

        let orphans: Vec<_> = unknown.iter().filter(is_orphan).collect();
        // The metadata must be current, because a deposed leader does not know its successor's uploads, and the
        // store's clock may make them look old.
        if orphans.is_empty() || !self.has_current_metadata().await {
            return Ok(());
        }
        replica.check_leads(&self.broker)?;

        // The catalog is read again, because it may list some of these segments by now. Each segment's objects are
        // deleted in reverse order, manifest first, because a manifest means that its segment is complete.
        let (partition, prefix) = (replica.shared().replica(), &self.tiers.settings.key_prefix);
        self.catch_up_on(partition).await?;
        let known: BTreeSet<_> =
            self.tiers.catalog.lock().segments(partition).map(|(segment, _)| segment.id).collect();
        for object in orphans.into_iter().flat_map(|orphan| orphan.objects.values().rev()) {
            if ObjectName::parse(prefix, &object.key).is_some_and(|name| !known.contains(&name.id)) {
                self.check_owner().await?;
                tracing::info!(key = object.key, "deleting an object that no segment owns");
                self.delete_object(&object.key).await?;
            }
        }
        Ok(())
    }
}

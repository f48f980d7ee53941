//! The leader uploads closed segments in order: it records `CopyStarted`, stores the objects, and records
//! `CopyFinished`.
//!
//! `CopyFinished` is written only if this broker was the leader in one epoch from before the first byte was
//! read until after the last: `check_leads` runs before each part and before that record.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use storage::remote::{LocalSegment, ObjectKind, RemoteSegment, SegmentUpload};

use super::metadata_cache::SegmentState;
use super::{Context, Failure, Kind, Replica};

/// An upload that is retried under one segment id.
struct Attempt {
    segment: Arc<RemoteSegment>,
    /// The indexes and the manifest as they were first sent. A put that failed may be applied after the
    /// retry, so both must write the same bytes.
    descriptions: Option<(Bytes, Bytes)>,
}

impl Context {
    /// Uploads until nothing is due or the leader changes.
    pub(super) async fn upload_all(&self, replica: &Replica) {
        // A retry keeps its segment id, so that an outage leaves one unfinished upload and not thousands.
        let (mut attempt, mut failures) = (None, 0);
        loop {
            let uploaded = self.upload_next(replica, &mut attempt).await;
            self.tiers.record_outcome(replica.shared(), Kind::Upload, &uploaded);
            match uploaded {
                Ok(true) => failures = 0,
                Ok(false) | Err(Failure::Obsolete | Failure::NotOwner(_)) => return,
                Err(_) => {
                    self.tiers.counters.upload_errors.fetch_add(1, Relaxed);
                    failures += 1;
                    self.back_off(failures).await;
                }
            }
        }
    }

    fn next_upload(&self, replica: &Replica) -> Result<Option<LocalSegment>, Failure> {
        replica.check_leads(&self.broker)?;
        let reader = replica.shared().reader();
        let Some(tiering) =
            reader.tiering().filter(|tiering| !tiering.is_copy_disabled && !tiering.is_restoring)
        else {
            return Ok(None);
        };
        let pending = reader
            .pending_uploads(&*self.remote_log(replica.shared())?, &tiering, self.now())
            .map_err(|error| replica.local_failure(error))?;
        Ok(pending.first().filter(|(_, is_due)| *is_due).map(|(segment, _)| *segment))
    }

    /// Uploads the next segment that is due, or retries `attempt`. Returns whether a segment was uploaded.
    async fn upload_next(&self, replica: &Replica, attempt: &mut Option<Attempt>) -> Result<bool, Failure> {
        // A comparison of the log with the store that was postponed must be made before anything is uploaded.
        self.compare_before_upload(replica).await?;
        if self.next_upload(replica)?.is_none() {
            return Ok(false);
        }

        // The next segment is looked up again after the wait for a permit, because it may have changed meanwhile.
        let _permit = self
            .limits
            .uploads
            .acquire(self.broker.config().remote_log_manager_copier_thread_pool_size)
            .await;
        self.check_owner().await?;
        let Some(local) = self.next_upload(replica)? else { return Ok(false) };

        // An earlier attempt is resumed, with its segment id, if it is for the same segment and the catalog has at
        // most its start.
        let is_resumable = |Attempt { segment, .. }: &Attempt| {
            segment.start == local.start
                && self.state_of(segment).is_none_or(|state| state == SegmentState::CopyStarted)
        };
        let current = match attempt.take().filter(is_resumable) {
            Some(earlier) => earlier,
            None => self.new_attempt(replica, &local)?,
        };
        let current = attempt.insert(current);

        let segments = [current.segment.clone()];
        if self.state_of(&segments[0]).is_none() {
            self.record(&segments, &[SegmentState::CopyStarted]).await?;
        }
        self.store_objects(replica, current).await?;
        replica.check_leads(&self.broker)?;
        self.record(&segments, &[SegmentState::CopyFinished]).await?;

        // `record` has replayed the metadata topic. Any other state means that the segment's deletion has begun
        // meanwhile.
        *attempt = None;
        if self.state_of(&segments[0]) != Some(SegmentState::CopyFinished) {
            return Err(Failure::Obsolete);
        }
        tracing::debug!(partition = %replica.shared().name(), start = %local.start, end = %local.end, "uploaded a segment");

        // The upload has succeeded even if retention fails. Each round applies retention again.
        self.apply_retention(replica).await.or(Ok(())).map(|()| true)
    }

    /// Describes a local segment under a new segment id, after checking that its transaction index is intact.
    fn new_attempt(&self, replica: &Replica, local: &LocalSegment) -> Result<Attempt, Failure> {
        let reader = replica.shared().reader();
        reader.check_transaction_index(local.start, self.now()).map_err(|error| {
            replica.shared().suspect(local.start);
            replica.local_failure(error)
        })?;

        let described = reader.describe_upload(
            local,
            replica.partition(),
            (self.broker.fresh_id(), self.broker.node()),
            self.now(),
        );
        let mut segment = described.map_err(|error| replica.local_failure(error))?;
        segment.created = self.creation_time(replica);
        Ok(Attempt { segment: Arc::new(segment), descriptions: None })
    }

    fn state_of(&self, segment: &RemoteSegment) -> Option<SegmentState> {
        self.tiers.catalog.lock().state_of(segment)
    }

    /// Stores a segment's three objects: its log, its indexes, and last its manifest. The attempt keeps the indexes
    /// and the manifest in `descriptions`, so that a retry stores the same bytes.
    async fn store_objects(&self, replica: &Replica, attempt: &mut Attempt) -> Result<(), Failure> {
        let Attempt { segment, descriptions } = attempt;
        let (store, settings) = (&self.tiers.store, &self.tiers.settings);
        let key = |kind| segment.key(&settings.key_prefix, kind);
        let mut source = replica
            .shared()
            .reader()
            .begin_upload(segment.clone(), settings.chunk_size, self.now())
            .map_err(|error| replica.local_failure(error))?;

        let first = self.next_part(replica, &mut source).await?.unwrap_or_default();
        if first.len() as u64 == segment.size {
            store.put(&key(ObjectKind::Log), first).await?;
        } else {
            let mut upload = store.begin_upload(&key(ObjectKind::Log)).await?;
            let mut in_flight = upload.put_part(first);

            // Each part is read and started while the previous one is still in flight.
            while let Some(part) = self.next_part(replica, &mut source).await? {
                std::mem::replace(&mut in_flight, upload.put_part(part)).await?;
            }
            in_flight.await?;
            upload.finish().await?;
        }

        let (indexes, manifest) = descriptions.get_or_insert_with(|| source.finish()).clone();
        store.put(&key(ObjectKind::Indexes), indexes).await?;

        // Ownership and leadership are checked again before the manifest, because the manifest alone makes a segment
        // importable.
        self.check_owner().await?;
        replica.check_leads(&self.broker)?;
        store.put(&key(ObjectKind::Manifest), manifest).await?;
        self.tiers.counters.uploaded_bytes.fetch_add(segment.size, Relaxed);
        Ok(())
    }

    async fn next_part(
        &self,
        replica: &Replica,
        source: &mut SegmentUpload,
    ) -> Result<Option<Bytes>, Failure> {
        // Yield, so that downloads go first.
        self.clock.sleep_ms(0).await;
        replica.check_leads(&self.broker)?;
        let part = source.next_part(self.tiers.settings.part_size).map_err(|error| {
            replica.shared().suspect(source.verified_end());
            replica.local_failure(error)
        })?;
        let rate =
            |broker: &crate::broker::Broker| broker.config().remote_log_manager_copy_max_bytes_per_second;
        self.throttle(&self.limits.upload_rate, part.as_ref().map_or(0, Bytes::len), rate).await;
        Ok(part)
    }
}

//! The scrub of the store, and the repair of one tier from the other.
//!
//! ```text
//!  a listing, a sampled chunk, a failed read ─► examine ─┬─ indexes or manifest ─► rebuilt from the .log object
//!                                                        └─ .log ─► damaged ─► uploaded again, or reported as lost
//!  a corrupt local batch ─► patched from the store
//! ```
//! A damaged segment counts as not uploaded. So local retention keeps its records, and the leader uploads them again.
//! A damaged segment's objects are deleted only once another segment has its offsets.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::ids::Offset;
use base::uuid::Uuid;
use storage::remote::{ObjectKind, Rebuilt, RemoteLog, RemoteSegment, Span, StoreError};
use storage::scrub::Patched;

use super::{Context, Failure, Replica, TieredStorage};
use crate::partition::TopicIdPartition;
use crate::repair_state::Repair;

/// About the size of an entry of a listing, without its key.
const LISTING_ENTRY_BYTES: u64 = 250;
/// A download may be corrupt although the object is intact, so this many must fail in a row.
pub(super) const ATTEMPTS: usize = 3;
/// The largest damaged range of a local segment that is patched.
const PATCH_BYTES: u64 = 64 << 20;

/// The segments that a scrub downloads from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    Suspects,
    SuspectsAndSample,
}

/// The result of a partition's scrub.
#[derive(Default)]
pub(super) struct Scrubbed {
    pub(super) downloaded_bytes: u64,
    pub(super) has_new_damage: bool,
}

/// A segment to examine.
#[derive(Clone, Default)]
pub(super) struct Suspect {
    /// The chunk that could not be read.
    pub(super) chunk: Option<u32>,
    /// What is wrong with the segment, or `None` until damage is confirmed.
    damage: Option<String>,
}

/// The suspect segments of a partition, by id.
pub(super) type Suspects = BTreeMap<Uuid, Suspect>;

impl TieredStorage {
    /// Asks the next round to examine a segment.
    pub(super) fn suspect(&self, segment: &RemoteSegment, chunk: Option<u32>) {
        let partition = (segment.partition.topic_id, segment.partition.index);
        self.partitions.update(partition, |state| state.suspect(segment.id, chunk));
    }

    /// Returns what is wrong with a segment.
    pub(super) fn damage_of(&self, segment: &RemoteSegment) -> Option<String> {
        let partition = (segment.partition.topic_id, segment.partition.index);
        self.partitions.read(partition, |state| state.suspects().get(&segment.id)?.damage.clone())?
    }

    /// Like [`TieredStorage::remote_log`], without the damaged segments.
    pub(super) fn intact_log(&self, partition: TopicIdPartition) -> Option<Arc<RemoteLog>> {
        let listed = self.remote_log(partition)?;
        if !self.partitions.has_suspects(partition) {
            return Some(listed);
        }

        let mut intact = RemoteLog::clone(&listed);
        for segment in listed.after(Offset::ZERO).filter(|segment| self.damage_of(segment).is_some()) {
            intact.remove(segment);
        }
        Some(Arc::new(intact))
    }
}

impl Context {
    /// Compares the partition's segments with a listing, and examines those of `scope`.
    pub(super) async fn scrub(&self, replica: &Replica, scope: Scope) -> Result<Scrubbed, Failure> {
        let _permit = self.housekeeping_permit().await;
        self.check_owner().await?;

        let (shared, prefix) = (replica.shared(), &self.tiers.settings.key_prefix);
        let (history, log_start) = (shared.reader().history(), shared.reader().ends().log_start);
        let listed = self.listed_log(shared)?;

        // A segment is needed if it has offsets of this log's history above the log start offset.
        let is_needed =
            |segment: &&Arc<RemoteSegment>| history.agrees_until(segment) > segment.start.max(log_start);
        let segments: Vec<_> = listed.after(log_start).filter(is_needed).cloned().collect();

        let objects = self.tiers.store.list(&replica.partition().folder(prefix)).await?;
        let sizes: BTreeMap<_, _> = objects.iter().map(|object| (object.key.as_str(), object.size)).collect();
        let suspects = self
            .tiers
            .partitions
            .read(shared.replica(), |state| state.suspects().clone())
            .unwrap_or_default();
        let sample =
            (scope == Scope::SuspectsAndSample).then(|| self.random_below(segments.len() as u64) as usize);

        let mut found = Suspects::new();
        let mut scrubbed = Scrubbed {
            downloaded_bytes: objects
                .iter()
                .map(|object| LISTING_ENTRY_BYTES + object.key.len() as u64)
                .sum(),
            has_new_damage: false,
        };

        // The listing shows missing and truncated objects. Only suspects and the sample are downloaded.
        for (place, segment) in segments.iter().enumerate() {
            let [log, indexes, manifest] = ObjectKind::ALL.map(|kind| segment.key(prefix, kind));
            let suspect = suspects.get(&segment.id);
            let is_described = sizes.contains_key(indexes.as_str()) && sizes.contains_key(manifest.as_str());

            // The result is the segment's damage, if any, and the chunk in which it was found.
            let (damage, chunk) = match sizes.get(log.as_str()) {
                None => (Some(StoreError::NotFound(log)), None),
                Some(size) if *size != segment.size => (
                    Some(StoreError::Unusable {
                        key: log,
                        reason: format!("it has {size} of {} bytes", segment.size),
                    }),
                    None,
                ),
                Some(_) if is_described && suspect.is_none() && Some(place) != sample => continue,
                Some(_) => {
                    self.examine(replica, segment, suspect.and_then(|suspect| suspect.chunk), &mut scrubbed)
                        .await?
                }
            };
            found.extend(
                damage.map(|damage| (segment.id, Suspect { chunk, damage: Some(damage.to_string()) })),
            );
        }

        // Damage counts only in segments that still exist, because retention may have deleted one since the list was
        // made.
        let current = self.listed_log(shared)?;
        let mut damaged = Suspects::new();
        for segment in current.after(shared.reader().ends().log_start) {
            let Some(suspect) = found.remove(&segment.id) else { continue };
            if suspects.get(&segment.id).is_none_or(|before| before.damage.is_none()) {
                scrubbed.has_new_damage = true;
                tracing::error!(partition = %shared.name(), start = %segment.start, end = %segment.end, reason = suspect.damage, "a segment in the store is damaged");
            }
            damaged.insert(segment.id, suspect);
        }

        // `on_scrubbed` replaces only the suspects that this scrub has seen, so those that were added meanwhile
        // remain.
        self.tiers.partitions.update(shared.replica(), |state| state.on_scrubbed(&suspects, damaged));
        Ok(scrubbed)
    }

    /// Downloads a segment's indexes and one chunk, and rebuilds damaged indexes. Returns the damage that remains, and
    /// its chunk.
    async fn examine(
        &self,
        replica: &Replica,
        segment: &Arc<RemoteSegment>,
        chunk: Option<u32>,
        scrubbed: &mut Scrubbed,
    ) -> Result<(Option<StoreError>, Option<u32>), Failure> {
        let (store, prefix) = (&*self.tiers.store, &self.tiers.settings.key_prefix);
        let indexes = match repeat_if_damaged(|| self.download_indexes(segment)).await? {
            Ok(indexes) => indexes,
            Err(damage) => return Ok((self.rebuild(replica, segment, damage).await?.err(), None)),
        };
        if segment.size == 0 {
            return Ok((None, None));
        }

        let chunk = chunk.filter(|chunk| *chunk < indexes.chunk_count());
        let chunk = chunk.unwrap_or_else(|| self.random_below(indexes.chunk_count().into()) as u32);
        let range = indexes.chunk_range(chunk);
        scrubbed.downloaded_bytes += indexes.size_bytes() as u64 + (range.end - range.start);
        Ok((repeat_if_damaged(|| indexes.download_chunk(store, prefix, chunk)).await?.err(), Some(chunk)))
    }

    /// Writes a segment's indexes and manifest again, because of `damage` to them. The inner error is why that is
    /// impossible, and the outer one is a failure that says nothing about the segment.
    async fn rebuild(
        &self,
        replica: &Replica,
        segment: &RemoteSegment,
        damage: StoreError,
    ) -> Result<Result<(), StoreError>, Failure> {
        let (shared, store, settings) = (replica.shared(), &*self.tiers.store, &self.tiers.settings);
        let (history, log_start) = (shared.reader().history(), shared.reader().ends().log_start);

        // A rebuild needs the producer state at the segment's start, which the previous segment's indexes have.
        let is_usable = |span: &Span| span.end == span.segment.end && span.end < segment.end;
        let previous = self.remote_log(shared)?.find(&history, segment.start.plus(-1)).filter(is_usable);
        let previous = match &previous {
            Some(span) => repeat_if_damaged(|| self.download_indexes(&span.segment)).await?.ok(),
            None => None,
        };

        // The damage stays if that state is missing, or if the segment diverges from this log's leader epochs.
        if (previous.is_none() && segment.start > log_start) || history.agrees_until(segment) < segment.end {
            return Ok(Err(damage));
        }

        let read = || Rebuilt::from_log(store, settings, segment.clone(), previous.as_ref(), Some(&history));
        let rebuilt = match repeat_if_damaged(read).await? {
            Ok(rebuilt) => rebuilt,
            Err(damage) => return Ok(Err(damage)),
        };

        self.check_owner().await?;
        rebuilt.store(store, settings).await?;
        self.tiers.cache.lock().remove_segment(segment.id);
        tracing::warn!(partition = %shared.name(), start = %segment.start, "rebuilt the indexes and the manifest of a segment, because {damage}");
        Ok(Ok(()))
    }

    /// Overwrites the corrupt local batches at `offset` with their copy in the store, if it has one.
    pub(super) async fn repair_local(&self, replica: &Replica, offset: Offset) -> Result<(), Failure> {
        let shared = replica.handle.shared.clone();
        let Some(span) = self.remote_log(&shared)?.find(&shared.reader().history(), offset) else {
            return Ok(());
        };

        let _permit = self.housekeeping_permit().await;
        let (indexes, prefix) =
            (self.download_indexes(&span.segment).await?, &self.tiers.settings.key_prefix);
        let copy = indexes.download_from(&*self.tiers.store, prefix, offset, PATCH_BYTES).await?;
        let patch = move |log: &mut storage::log::Log, _| {
            if log.patch(offset, &copy)? == Patched::Repaired
                && shared.advance_repair(Repair::Corrupt(offset), Repair::Intact)
            {
                tracing::info!(partition = %shared.name(), %offset, "the corrupt batch is repaired from the store");
            }
            Ok(())
        };
        replica.with_log(patch).await
    }
}

/// Repeats a download that finds an object missing or corrupt. The outer error is a failure of the store.
pub(super) async fn repeat_if_damaged<T, F: Future<Output = Result<T, StoreError>>>(
    download: impl Fn() -> F,
) -> Result<Result<T, StoreError>, StoreError> {
    let mut attempts = 1..ATTEMPTS;
    loop {
        match download().await {
            Err(failure @ StoreError::Failed(_)) => return Err(failure),
            Err(_) if attempts.next().is_some() => {}
            result => return Ok(result),
        }
    }
}

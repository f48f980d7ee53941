//! Builds the objects of a remote segment without a local log. The result is either the indexes and the manifest of an
//! intact `.log` object, or a segment without records that stands in for lost records.
//!
//! A segment's transaction index and producer snapshot depend on the records before the segment. So both start from
//! the snapshot of the previous segment.

use std::ops::Range;

use base::config::tiered_storage::RemoteSettings;
use base::ids::{NodeId, Offset};
use base::time::WallTime;
use base::uuid::Uuid;
use bytes::{Bytes, BytesMut};
use wire::batch::{BATCH_HEADER_SIZE, Batch, NO_TIMESTAMP};
use wire::builder::BatchBuilder;
use wire::compress::Compression;
use wire::crc::crc32c;

use super::indexes::{self, SegmentIndexes};
use super::lineage::History;
use super::segment::{ObjectKind, RemotePartition, RemoteSegment};
use super::store::{RemoteStore, StoreError};
use super::upload::{Indexer, check_crc};
use crate::index::AbortedTransaction;
use crate::leader_epochs::LeaderEpochCache;
use crate::producers::{Marker, ProducerStateManager};
use crate::recover::apply_batch;
use crate::scan::BatchInfo;

/// A segment whose objects are ready to be stored.
#[derive(Clone, Debug)]
pub struct Rebuilt {
    segment: RemoteSegment,
    /// The `.log` object; `None` if the store already has it.
    log: Option<Bytes>,
    indexes: Bytes,
    manifest: Bytes,
}

/// What becomes of the transactions that are open before a gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OpenTransactions {
    /// The transactions stay open, for the partition's leader to abort.
    Keep,
    /// The transactions' markers are lost, so their records are hidden from `read_committed` consumers.
    Abort,
}

/// The state of a log that a segment's indexes store.
struct Replay {
    producers: ProducerStateManager,
    epochs: LeaderEpochCache,
    aborted: Vec<AbortedTransaction>,
}

impl Replay {
    /// Returns the state at `start`, taken from the indexes of the `previous` segment, which ends at or contains that
    /// offset.
    fn after(previous: Option<&SegmentIndexes>, start: Offset) -> Self {
        let Some(previous) = previous else {
            return Self {
                producers: ProducerStateManager::starting_at(start),
                epochs: LeaderEpochCache::default(),
                aborted: Vec::new(),
            };
        };

        let end = previous.segment().end;
        let producers = ProducerStateManager::from_snapshot(previous.snapshot.clone(), end, 0, i64::MAX)
            .expect("parsing the indexes has checked it");
        let mut epochs = previous.epochs.clone();
        epochs.truncate_from_end(end);
        Self {
            producers,
            epochs,
            aborted: previous
                .aborted
                .iter()
                .filter(|transaction| transaction.last_offset >= start)
                .copied()
                .collect(),
        }
    }

    /// Applies a batch to the state, unless the previous segment's state already covers the batch.
    fn apply(&mut self, batch: &BatchInfo, bytes: &[u8]) -> Result<(), String> {
        if batch.base_offset < self.producers.end() {
            return Ok(());
        }

        if batch.magic >= 2 && self.epochs.latest().is_some_and(|latest| batch.leader_epoch < latest) {
            return Err(format!("the leader epoch falls at offset {}", batch.base_offset));
        }
        self.epochs.assign(batch.leader_epoch, batch.base_offset);
        self.aborted.extend(apply_batch(&mut self.producers, bytes)?.and_then(|ended| ended.aborted()));
        Ok(())
    }

    /// Encodes the indexes and the manifest. `checksums` has the CRC of each `.log` chunk of `chunk_size` bytes.
    fn finish(
        self,
        mut segment: RemoteSegment,
        indexer: Indexer,
        chunk_size: u64,
        checksums: &[u32],
        log: Option<Bytes>,
    ) -> Rebuilt {
        let mut segment_epochs = self.epochs.clone();
        segment_epochs.truncate_from_start(segment.start);
        segment.epochs = segment_epochs.entries().to_vec();

        let aborted = AbortedTransaction::encode_all(&self.aborted);
        segment.has_aborts = !aborted.is_empty();

        let (offsets, times) = indexer.finish();
        let snapshot = self.producers.to_snapshot();
        let epochs = self.epochs.to_text();
        let parts: [&[u8]; 5] = [&offsets, &times, &snapshot, epochs.as_bytes(), &aborted];
        let (indexes, manifest) = indexes::encode(&segment, chunk_size, parts, checksums);
        Rebuilt { segment, log, indexes, manifest }
    }
}

impl Rebuilt {
    /// Reads and verifies the `.log` object of `segment`, whose id, start offset and size must be set. The segment's
    /// end offset is raised to that of its records. `previous` is `None` only if no record before the segment is
    /// retained. `history` has the leader epochs, if they are known.
    ///
    /// # Errors
    /// The store failed, or the object is missing or corrupt.
    pub async fn from_log(
        store: &dyn RemoteStore,
        settings: &RemoteSettings,
        mut segment: RemoteSegment,
        previous: Option<&SegmentIndexes>,
        history: Option<&History>,
    ) -> Result<Self, StoreError> {
        let key = segment.key(&settings.key_prefix, ObjectKind::Log);
        let chunk_size = settings.chunk_size;
        let unusable = |reason: String| StoreError::Unusable { key: key.clone(), reason };

        let mut replay = Replay::after(previous, segment.start);
        let mut indexer = Indexer::new(segment.start, chunk_size);
        let mut checksums = Vec::new();
        // The downloaded bytes that are not yet parsed, their position in the object, and the least next offset.
        let mut unparsed = BytesMut::new();
        let mut position = 0;
        let mut next = segment.start;

        for start in (0..segment.size).step_by(chunk_size as usize) {
            let end = (start + chunk_size).min(segment.size);
            let chunk = store.get(&key, Some(start..end)).await?;
            if chunk.len() as u64 != end - start {
                return Err(unusable(format!("got {} bytes for the range {start}..{end}", chunk.len())));
            }
            checksums.push(crc32c(&chunk));
            unparsed.extend_from_slice(&chunk);

            // A batch may span chunks, so an incomplete batch waits in `unparsed` for the next chunk.
            while unparsed.len() >= BATCH_HEADER_SIZE || (end == segment.size && !unparsed.is_empty()) {
                let batch =
                    BatchInfo::parse(&unparsed, position).map_err(|error| unusable(error.to_string()))?;

                // A batch's CRC covers neither its offset nor its leader epoch, so both are checked here.
                let is_in_order = next <= batch.base_offset && batch.base_offset <= batch.last_offset;
                let is_near = batch.last_offset.0.saturating_sub(segment.start.0) <= i32::MAX.into();
                let epoch = history.and_then(|history| history.epochs().epoch_of(batch.base_offset));
                let has_epoch = batch.magic < 2 || epoch.is_none_or(|epoch| epoch == batch.leader_epoch);
                if !is_in_order || !is_near || !has_epoch || batch.end() > segment.size {
                    return Err(unusable(format!("the batch after offset {next} does not fit")));
                }

                if unparsed.len() < batch.size {
                    break;
                }
                let bytes = unparsed.split_to(batch.size);
                check_crc(&batch, &bytes).and_then(|()| replay.apply(&batch, &bytes)).map_err(unusable)?;
                indexer.add(&batch);
                segment.max_timestamp = segment.max_timestamp.max(batch.max_timestamp);
                position = batch.end();
                next = batch.next_offset();
            }
        }

        // A caller with `history` rebuilds the indexes of a segment whose end offset is known. Without it, the
        // manifest may be lost too, and the records then decide the end offset.
        if history.is_some() && next > segment.end {
            return Err(unusable(format!("it has records past offset {}", segment.end)));
        }
        segment.end = segment.end.max(next);
        let previous_end = previous.map_or(segment.start, |previous| previous.segment().end);
        if segment.end <= segment.start.max(previous_end) {
            return Err(unusable("it has no records of its own".to_owned()));
        }

        if let Some(history) = history {
            replay.epochs = history.epochs().clone();
            replay.epochs.truncate_from_end(segment.end);
        }
        Ok(replay.finish(segment, indexer, chunk_size, &checksums, None))
    }

    /// Builds a gap: a segment that consumers pass without getting a record. The segment holds one empty batch, like
    /// those that compaction leaves, which moves a consumer's position to the segment's end. `history` has the
    /// segment's leader epochs. `previous` holds the indexes of the segment before the gap, or those of the lost
    /// segment itself.
    pub fn gap(
        partition: RemotePartition,
        (id, created): (Uuid, WallTime),
        offsets: Range<Offset>,
        history: &History,
        previous: Option<&SegmentIndexes>,
        open: OpenTransactions,
    ) -> Self {
        assert!(offsets.start < offsets.end, "a segment has an offset");
        let mut replay = Replay::after(previous, offsets.start);
        let last = offsets.end.plus(-1);
        replay.epochs = history.epochs().clone();
        replay.epochs.truncate_from_end(offsets.end);

        // With `OpenTransactions::Abort`, each open transaction counts as aborted at the gap's last offset.
        let is_aborted = |entry: &crate::producers::ProducerEntry| {
            open == OpenTransactions::Abort && entry.transaction_start().is_some()
        };
        let markers: Vec<_> = (replay.producers.entries().filter(|(_, entry)| is_aborted(entry)))
            .map(|(producer_id, entry)| Marker {
                producer_id,
                producer_epoch: entry.epoch(),
                coordinator_epoch: entry.coordinator_epoch(),
                offset: last,
                timestamp: entry.last_timestamp(),
                committed: false,
            })
            .collect();
        for marker in markers {
            replay.aborted.extend(replay.producers.apply_marker(&marker).and_then(|ended| ended.aborted()));
        }

        let mut batch = BatchBuilder::new(Compression::None).base_offset(last);
        if let Some(epoch) = replay.epochs.latest() {
            batch = batch.partition_leader_epoch(epoch);
        }
        batch.append(NO_TIMESTAMP, None, None, &[]);
        let log = wire::rebuild::emptied(&Batch::parse(&batch.finish()).expect("it was built just now"));

        let mut segment = RemoteSegment::new(partition, id, offsets);
        segment.size = log.len() as u64;
        segment.created = created;
        segment.broker = NodeId::NONE;

        // The whole object is one chunk.
        let chunk_size = segment.size;
        let indexer = Indexer::new(segment.start, chunk_size);
        let checksums = [crc32c(&log)];
        replay.finish(segment, indexer, chunk_size, &checksums, Some(log.into()))
    }

    /// Returns the segment as its manifest describes it.
    pub fn segment(&self) -> &RemoteSegment {
        &self.segment
    }

    /// Returns the segment's parsed indexes.
    ///
    /// # Errors
    /// The indexes are unusable, because the previous segment belongs to another log.
    pub fn indexes(&self, settings: &RemoteSettings) -> Result<SegmentIndexes, StoreError> {
        SegmentIndexes::parse(&self.manifest, &self.indexes, settings.chunk_size).map_err(|reason| {
            StoreError::Unusable { key: self.segment.key(&settings.key_prefix, ObjectKind::Log), reason }
        })
    }

    /// Stores the objects. The manifest goes last, because it marks the segment as complete.
    ///
    /// # Errors
    /// The store failed, or the indexes are unusable.
    pub async fn store(&self, store: &dyn RemoteStore, settings: &RemoteSettings) -> Result<(), StoreError> {
        self.indexes(settings)?;
        let objects = [self.log.as_ref(), Some(&self.indexes), Some(&self.manifest)];
        for (kind, bytes) in ObjectKind::ALL.into_iter().zip(objects) {
            if let Some(bytes) = bytes {
                store.put(&self.segment.key(&settings.key_prefix, kind), bytes.clone()).await?;
            }
        }
        Ok(())
    }
}

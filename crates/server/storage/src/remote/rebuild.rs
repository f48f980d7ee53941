//! Makes the objects of a remote segment without a local log: the indexes and the manifest of an intact `.log`
//! object, or a segment without records in place of lost ones.
//!
//! A segment's transaction index and producer snapshot depend on the records before it. So both start from the
//! snapshot of the previous segment.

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
    /// `None` if the store has it.
    log: Option<Bytes>,
    indexes: Bytes,
    manifest: Bytes,
}

/// What becomes of the transactions that are open before a gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OpenTransactions {
    /// They stay open, for the partition's leader to abort.
    Keep,
    /// Their markers are lost, so their records are hidden from `read_committed` consumers.
    Abort,
}

/// The state of a log that a segment's indexes store.
struct Replay {
    producers: ProducerStateManager,
    epochs: LeaderEpochCache,
    aborted: Vec<AbortedTransaction>,
}

impl Replay {
    /// Starts at `start`, which `previous` reaches or contains.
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
            aborted: previous.aborted.iter().filter(|one| one.last_offset >= start).copied().collect(),
        }
    }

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

    fn finish(
        self,
        mut segment: RemoteSegment,
        indexer: Indexer,
        chunks: (u64, &[u32]),
        log: Option<Bytes>,
    ) -> Rebuilt {
        let (mut own, mut aborted) = (self.epochs.clone(), Vec::new());
        own.truncate_from_start(segment.start);
        self.aborted.iter().for_each(|transaction| transaction.encode(&mut aborted));
        (segment.epochs, segment.has_aborts) = (own.entries().to_vec(), !aborted.is_empty());
        let ((offsets, times), snapshot, epochs) =
            (indexer.finish(), self.producers.to_snapshot(), self.epochs.to_text());
        let parts: [&[u8]; 5] = [&offsets, &times, &snapshot, epochs.as_bytes(), &aborted];
        let (indexes, manifest) = indexes::encode(&segment, chunks.0, parts, chunks.1);
        Rebuilt { segment, log, indexes, manifest }
    }
}

impl Rebuilt {
    /// Reads and verifies the `.log` object of `segment`, whose id, start offset and size must be set. Its end offset
    /// is raised to that of its records. `previous` is `None` only if no record before it is retained. `history` has the
    /// leader epochs, if they are known.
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
        let (key, chunk_size) = (segment.key(&settings.key_prefix, ObjectKind::Log), settings.chunk_size);
        let unusable = |reason: String| StoreError::Unusable { key: key.clone(), reason };
        let (mut replay, mut indexer) =
            (Replay::after(previous, segment.start), Indexer::new(segment.start, chunk_size));
        let (mut unparsed, mut position, mut next, mut checksums) =
            (BytesMut::new(), 0, segment.start, Vec::new());
        for start in (0..segment.size).step_by(chunk_size as usize) {
            let end = (start + chunk_size).min(segment.size);
            let chunk = store.get(&key, Some(start..end)).await?;
            if chunk.len() as u64 != end - start {
                return Err(unusable(format!("got {} bytes for the range {start}..{end}", chunk.len())));
            }
            checksums.push(crc32c(&chunk));
            unparsed.extend_from_slice(&chunk);
            while unparsed.len() >= BATCH_HEADER_SIZE || (end == segment.size && !unparsed.is_empty()) {
                let batch =
                    BatchInfo::parse(&unparsed, position).map_err(|error| unusable(error.to_string()))?;
                // The checksum covers neither the offset nor the leader epoch.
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
                (position, next) = (batch.end(), batch.next_offset());
            }
        }
        if history.is_some() && next > segment.end {
            return Err(unusable(format!("it has records past offset {}", segment.end)));
        }
        segment.end = segment.end.max(next);
        if segment.end <= segment.start.max(previous.map_or(segment.start, |previous| previous.segment().end))
        {
            return Err(unusable("it has no records of its own".to_owned()));
        }
        if let Some(history) = history {
            replay.epochs = history.epochs().clone();
            replay.epochs.truncate_from_end(segment.end);
        }
        Ok(replay.finish(segment, indexer, (chunk_size, &checksums), None))
    }

    /// Makes a segment that consumers pass without a record. It has one empty batch, as compaction leaves them, which
    /// moves their position to its end. `history` has its leader epochs. `previous` are the indexes of the segment
    /// before it, or those of the lost segment itself.
    pub fn gap(
        partition: RemotePartition,
        (id, created): (Uuid, WallTime),
        offsets: Range<Offset>,
        history: &History,
        previous: Option<&SegmentIndexes>,
        open: OpenTransactions,
    ) -> Self {
        assert!(offsets.start < offsets.end, "a segment has an offset");
        let (mut replay, last) = (Replay::after(previous, offsets.start), offsets.end.plus(-1));
        replay.epochs = history.epochs().clone();
        replay.epochs.truncate_from_end(offsets.end);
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
        (segment.size, segment.created, segment.broker) = (log.len() as u64, created, NodeId::NONE);
        let (indexer, checksums) = (Indexer::new(segment.start, segment.size), [crc32c(&log)]);
        replay.finish(segment, indexer, (log.len() as u64, &checksums), Some(log.into()))
    }

    /// Returns the segment as its manifest describes it.
    pub fn segment(&self) -> &RemoteSegment {
        &self.segment
    }

    /// Returns its indexes.
    ///
    /// # Errors
    /// They are unusable, because the previous segment is not of the same log.
    pub fn indexes(&self, settings: &RemoteSettings) -> Result<SegmentIndexes, StoreError> {
        SegmentIndexes::parse(&self.manifest, &self.indexes, settings.chunk_size).map_err(|reason| {
            StoreError::Unusable { key: self.segment.key(&settings.key_prefix, ObjectKind::Log), reason }
        })
    }

    /// Stores the objects, the manifest last.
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

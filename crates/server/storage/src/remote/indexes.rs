//! `.indexes`: Kafka's index files of one segment, joined, followed by checksums.
//!
//! ```text
//!  offset index | time index | producer snapshot | leader epochs | transaction index | checksums
//!
//!  checksums:  "OTC1" | CRC-32C of the manifest | of each .log chunk … | of this object up to here
//! ```
//! The manifest does not mention the checksums, so Aiven's plugin never reads them. The objects that the plugin writes
//! have no checksums, so in those each batch is verified when it is read.

use std::ops::Range;

use base::config::tiered_storage::RemoteSettings;
use base::ids::Offset;
use bytes::Bytes;
use wire::crc::crc32c;

use super::manifest::Manifest;
use super::segment::{ObjectKind, RemoteSegment};
use super::store::{RemoteStore, StoreError};
use crate::index::{ABORTED_SIZE, AbortedTransaction, Entry, OffsetEntry, TimeEntry};
use crate::leader_epochs::LeaderEpochCache;
use crate::producers::ProducerStateManager;
use crate::scan::BatchInfo;

const MAGIC: &[u8; 4] = b"OTC1";

/// The verified manifest and indexes of a remote segment.
#[derive(Debug)]
pub struct SegmentIndexes {
    segment: RemoteSegment,
    chunk_size: u64,
    offsets: Bytes,
    times: Bytes,
    /// The producer state after the segment's last record.
    pub(super) snapshot: Bytes,
    /// The log's leader epochs up to the segment's end.
    pub(super) epochs: LeaderEpochCache,
    /// The aborted transactions whose marker is in the segment.
    pub(super) aborted: Vec<AbortedTransaction>,
    /// The first offset of the oldest transaction that is open at the segment's end.
    pub(super) first_open: Option<Offset>,
    /// The CRC-32C of each chunk of the `.log`; `None` for an object of Aiven's plugin.
    checksums: Option<Vec<u32>>,
    size: usize,
}

/// Returns the `.indexes` and `.rsm-manifest` objects. `parts` are the five sections, and `checksums` has the CRC of
/// each `.log` chunk.
pub(super) fn encode(
    segment: &RemoteSegment,
    chunk_size: u64,
    parts: [&[u8]; 5],
    checksums: &[u32],
) -> (Bytes, Bytes) {
    let mut bytes = Vec::new();
    let sections = parts.map(|part| {
        bytes.extend_from_slice(part);
        bytes.len() - part.len()..bytes.len()
    });
    let manifest = Manifest { segment: segment.clone(), chunk_size, sections }.encode();

    bytes.extend_from_slice(MAGIC);
    bytes.extend([crc32c(&manifest)].iter().chain(checksums).flat_map(|crc| crc.to_be_bytes()));
    bytes.extend_from_slice(&crc32c(&bytes).to_be_bytes());
    (bytes.into(), manifest.into())
}

impl SegmentIndexes {
    /// Parses both objects. A segment without checksums is read in chunks of `default_chunk_size`.
    ///
    /// # Errors
    /// The reason why the objects are unusable.
    pub fn parse(manifest_bytes: &[u8], bytes: &Bytes, default_chunk_size: u64) -> Result<Self, String> {
        let Manifest { segment, chunk_size, sections } = Manifest::parse(manifest_bytes)?;

        // The checksums follow the last of the five sections.
        let trailer = bytes.get(sections[4].end..).ok_or("the indexes are truncated")?;
        let checksums = if trailer.is_empty() {
            None
        } else {
            Some(parse_checksums(bytes, trailer, manifest_bytes, segment.size.div_ceil(chunk_size))?)
        };

        let [offsets, times, snapshot, epochs, aborted] = sections.map(|range| bytes.slice(range));

        // The last two arguments, the time and the expiration, are chosen so that no producer expires.
        let producers = ProducerStateManager::from_snapshot(snapshot.clone(), segment.end, 0, i64::MAX)
            .map_err(|error| format!("the producer snapshot: {error}"))?;

        let decoded = AbortedTransaction::decode_all(aborted.to_vec());
        let is_inside = |transaction: &AbortedTransaction| {
            transaction.first_offset <= transaction.last_offset
                && (segment.start..segment.end).contains(&transaction.last_offset)
        };
        if decoded.len() * ABORTED_SIZE != aborted.len() || !decoded.iter().all(is_inside) {
            return Err("the transaction index is corrupt".to_owned());
        }

        Ok(Self {
            chunk_size: if checksums.is_some() { chunk_size } else { default_chunk_size },
            segment,
            offsets,
            times,
            snapshot,
            epochs: LeaderEpochCache::parse(&epochs).ok_or("the leader epochs are corrupt")?,
            aborted: decoded,
            first_open: producers.first_unstable_offset(),
            checksums,
            size: bytes.len(),
        })
    }

    /// Downloads and verifies a segment's manifest and indexes.
    ///
    /// # Errors
    /// The store failed, or an object is unusable.
    pub async fn download(
        store: &dyn RemoteStore,
        segment: &RemoteSegment,
        settings: &RemoteSettings,
    ) -> Result<Self, StoreError> {
        let [manifest_key, key] =
            [ObjectKind::Manifest, ObjectKind::Indexes].map(|kind| segment.key(&settings.key_prefix, kind));
        // A call runs without being polled, so both downloads overlap.
        let manifest = store.get(&manifest_key, None);
        let indexes = store.get(&key, None);

        let identity = |segment: &RemoteSegment| (segment.id, segment.start, segment.end, segment.size);
        match Self::parse(&manifest.await?, &indexes.await?, settings.chunk_size) {
            Ok(parsed) if identity(&parsed.segment) == identity(segment) => Ok(parsed),
            Ok(_) => Err(StoreError::Unusable {
                key: manifest_key,
                reason: "it describes another segment".to_owned(),
            }),
            Err(reason) => Err(StoreError::Unusable { key: format!("{key} or its manifest"), reason }),
        }
    }

    /// Downloads and verifies a chunk of the `.log`.
    ///
    /// # Errors
    /// The store failed, or the chunk is missing or corrupt.
    pub async fn download_chunk(
        &self,
        store: &dyn RemoteStore,
        prefix: &str,
        chunk: u32,
    ) -> Result<Bytes, StoreError> {
        let key = self.segment.key(prefix, ObjectKind::Log);
        let bytes = store.get(&key, Some(self.chunk_range(chunk))).await?;
        self.verify_chunk(chunk, &bytes).map_err(|reason| StoreError::Unusable { key, reason })?;
        Ok(bytes)
    }

    /// Downloads and verifies the whole `.log`, in requests of at least 4 MiB.
    ///
    /// # Errors
    /// The first chunk that could not be read, and why.
    pub async fn verify_log(&self, store: &dyn RemoteStore, prefix: &str) -> Result<(), (u32, StoreError)> {
        const REQUEST_BYTES: u64 = 4 << 20;
        let key = self.segment.key(prefix, ObjectKind::Log);
        let chunks_per_request = REQUEST_BYTES.div_ceil(self.chunk_size) as u32;

        for first in (0..self.chunk_count()).step_by(chunks_per_request as usize) {
            let chunks = first..first.saturating_add(chunks_per_request).min(self.chunk_count());
            let range = self.chunk_range(first).start..self.chunk_range(chunks.end - 1).end;
            let bytes = store.get(&key, Some(range)).await.map_err(|error| (first, error))?;
            let mut parts = bytes.chunks(self.chunk_size as usize);
            for chunk in chunks {
                let verified = self.verify_chunk(chunk, parts.next().unwrap_or_default());
                verified.map_err(|reason| (chunk, StoreError::Unusable { key: key.clone(), reason }))?;
            }
        }
        Ok(())
    }

    /// Downloads about `max_bytes` from the first batch that ends at or after `offset`. The last batch may be cut off.
    ///
    /// # Errors
    /// The store failed, or a chunk is missing or corrupt.
    pub async fn download_from(
        &self,
        store: &dyn RemoteStore,
        prefix: &str,
        offset: Offset,
        max_bytes: u64,
    ) -> Result<Bytes, StoreError> {
        let start = self.offset_floor(offset).map_or(0, |entry| u64::from(entry.position));
        let first = self.chunk_of(start);
        let mut bytes = Vec::new();
        for chunk in
            (first..self.chunk_count()).take_while(|chunk| self.chunk_range(*chunk).start < start + max_bytes)
        {
            bytes.extend_from_slice(&self.download_chunk(store, prefix, chunk).await?);
        }

        // The index is sparse, so skip the batches between the index entry and `offset`.
        let mut position = ((start - self.chunk_range(first).start) as usize).min(bytes.len());
        while let Ok(batch) = BatchInfo::parse(&bytes[position..], 0)
            && batch.last_offset < offset
        {
            position = (position + batch.size).min(bytes.len());
        }
        Ok(Bytes::from(bytes).slice(position..))
    }

    /// The number of chunks of the `.log`.
    pub fn chunk_count(&self) -> u32 {
        self.segment.size.div_ceil(self.chunk_size) as u32
    }

    /// The segment as its manifest describes it.
    pub fn segment(&self) -> &RemoteSegment {
        &self.segment
    }

    /// Returns the approximate size of the indexes in memory.
    pub fn size_bytes(&self) -> usize {
        self.size
    }

    /// The chunk that holds a byte of the `.log`.
    pub fn chunk_of(&self, position: u64) -> u32 {
        (position / self.chunk_size) as u32
    }

    /// Returns the byte range of a chunk in the `.log`, which is empty for a chunk past the end.
    pub fn chunk_range(&self, chunk: u32) -> Range<u64> {
        let position = |chunk: u64| (chunk * self.chunk_size).min(self.segment.size);
        position(chunk.into())..position(u64::from(chunk) + 1)
    }

    /// Checks a downloaded chunk.
    ///
    /// # Errors
    /// The chunk's length or checksum is wrong.
    pub fn verify_chunk(&self, chunk: u32, bytes: &[u8]) -> Result<(), String> {
        let Range { start, end } = self.chunk_range(chunk);
        if bytes.len() as u64 != end - start {
            return Err(format!("got {} bytes for the range {start}..{end}", bytes.len()));
        }
        match &self.checksums {
            Some(checksums) if checksums.get(chunk as usize) != Some(&crc32c(bytes)) => {
                Err(format!("the checksum of the range {start}..{end} does not match"))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn has_checksums(&self) -> bool {
        self.checksums.is_some()
    }

    /// The last indexed batch that ends at or before `offset`.
    pub(super) fn offset_floor(&self, offset: Offset) -> Option<OffsetEntry> {
        floor(&self.offsets, self.segment.start, offset)
    }

    /// The last entry up to whose offset no record is newer than `timestamp`.
    pub(super) fn time_floor(&self, timestamp: i64) -> Option<TimeEntry> {
        floor(&self.times, self.segment.start, timestamp)
    }
}

/// Verifies the `trailer` of an `.indexes` object against the object and its manifest, and returns the checksums of
/// the `.log` chunks.
fn parse_checksums(object: &[u8], trailer: &[u8], manifest: &[u8], chunks: u64) -> Result<Vec<u32>, String> {
    let words = trailer.strip_prefix(MAGIC).map(<[u8]>::as_chunks::<4>);
    let Some(([of_manifest, of_chunks @ .., of_object], [])) = words else {
        return Err("the checksums are truncated or corrupt".to_owned());
    };
    if crc32c(&object[..object.len() - 4]).to_be_bytes() != *of_object {
        return Err("the checksum of the indexes does not match".to_owned());
    }
    if crc32c(manifest).to_be_bytes() != *of_manifest || of_chunks.len() as u64 != chunks {
        return Err("the checksum of the manifest does not match".to_owned());
    }
    Ok(of_chunks.iter().copied().map(u32::from_be_bytes).collect())
}

/// Returns the entry of an encoded index with the greatest key at or below `key`.
fn floor<E: Entry>(bytes: &[u8], base: Offset, key: E::Key) -> Option<E> {
    let (mut low, mut high) = (0, bytes.len() / E::SIZE);
    let mut found = None;
    while low < high {
        let middle = low + (high - low) / 2;
        let entry = E::decode(base, &bytes[middle * E::SIZE..][..E::SIZE]);
        if entry.key() <= key {
            low = middle + 1;
            found = Some(entry);
        } else {
            high = middle;
        }
    }
    found
}

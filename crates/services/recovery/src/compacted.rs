//! Saves and restores the committed records of compacted topics, which cannot be tiered. Schemas and connectors live in such topics.

use std::ops::Range;

use client::{ConsumerRecord, Record, TopicPartition};
use cluster_access::{Error, ErrorKind, Result, record_line};
use storage::remote::{RemoteStore, StoreError};
use wire::crc::crc32c;

use super::backup_format::{Folder, Partition, Piece};
use super::cluster::ClusterApi;
use super::service_records::{is_marker, is_session_key};

/// A piece ends after this many bytes.
const PIECE_BYTES: usize = 16 << 20;
/// The pieces after the base (the last complete copy) are merged when there are this many small ones.
const SMALL_PIECES_MAX: usize = 16;
/// Later pieces may exceed the base by this much before all is copied again.
const GROWTH_BYTES: usize = 1 << 20;
/// How often a copy continues to the partition's new end. Each round is shorter, and so less likely to meet a compaction.
const CATCH_UP_ROUNDS: usize = 3;

/// A partition's place in a backup.
pub(super) struct Place<'a> {
    pub(super) store: &'a dyn RemoteStore,
    pub(super) folder: &'a Folder,
    pub(super) topic: &'a str,
    pub(super) topic_id: &'a str,
    pub(super) index: usize,
}

impl Place<'_> {
    pub(super) fn partition(&self) -> TopicPartition {
        TopicPartition::new(self.topic, self.index as i32)
    }

    pub(super) fn key(&self, piece: &Piece) -> String {
        self.folder.piece_key(self.topic_id, self.index, piece)
    }

    /// Adds the records up to `partition.end` to the partition's pieces. An open transaction ends the copy early.
    /// `began` is a time before `partition.end` was read.
    pub(super) async fn save(
        &self,
        cluster: &dyn ClusterApi,
        partition: &mut Partition,
        began: i64,
        tombstone_retention_ms: i64,
    ) -> Result<()> {
        let saved_end =
            |partition: &Partition| partition.pieces.last().map_or(partition.start, |last| last.to);
        // A `complete_at` of 0 marks the pieces of an earlier release, which may lack tombstones.
        if saved_end(partition) != partition.end || partition.complete_at == 0 {
            // Compaction removes a tombstone no sooner than `delete.retention.ms` after it was written. If a tombstone
            // is removed before it is saved, its key stays alive in the older pieces.
            let has_every_tombstone = |since: i64| cluster.now_ms() - since < tombstone_retention_ms;

            // `base` are the pieces (files) of the last complete copy, and `later` those added since. Once the later
            // ones have outgrown the base, everything is copied anew.
            let (base, later) = partition.pieces.split_at(partition.base.min(partition.pieces.len()));
            let size = |pieces: &[Piece]| pieces.iter().map(|piece| piece.size).sum::<usize>();
            let is_incremental = !partition.pieces.is_empty()
                && size(later) <= size(base) + GROWTH_BYTES
                && saved_end(partition) <= partition.end
                && partition.complete_at > 0
                && has_every_tombstone(partition.complete_at);

            if is_incremental {
                self.merge_small_pieces(partition).await?;
                self.append(cluster, partition).await?;
            }

            // The time is checked again, because a tombstone may have expired during the incremental copy.
            if !is_incremental || !has_every_tombstone(partition.complete_at) {
                partition.pieces.clear();
                self.append(cluster, partition).await?;
            }
        }

        if saved_end(partition) == partition.end {
            partition.complete_at = began;
        }
        Ok(())
    }

    /// Joins the last pieces if there are many small ones. The records are read from the store, since the log may have
    /// lost their tombstones.
    async fn merge_small_pieces(&self, partition: &mut Partition) -> Result<()> {
        let mut size = 0;
        let mut count = 0;
        for piece in partition.pieces.iter().skip(partition.base).rev() {
            size += piece.size;
            if size > PIECE_BYTES {
                break;
            }
            count += 1;
        }
        if count < SMALL_PIECES_MAX {
            return Ok(());
        }

        let small = partition.pieces.split_off(partition.pieces.len() - count);
        let mut lines = String::new();
        for piece in &small {
            match self.read(piece).await {
                // Without pieces, the next copy is a complete one.
                Err(StoreError::NotFound(_) | StoreError::Unusable { .. }) => {
                    partition.pieces.clear();
                    return Ok(());
                }
                text => lines += &text?,
            }
        }
        partition.pieces.push(self.write(small[0].from..small[count - 1].to, lines).await?);
        Ok(())
    }

    async fn read(&self, piece: &Piece) -> Result<String, StoreError> {
        let key = self.key(piece);
        let text = String::from_utf8(self.store.get(&key, None).await?.into()).ok();
        let text = text.filter(|text| crc32c(text.as_bytes()) == piece.crc32c);
        text.ok_or_else(|| StoreError::Unusable { key, reason: "its checksum does not match".to_owned() })
    }

    async fn write(&self, offsets: Range<i64>, lines: String) -> Result<Piece, StoreError> {
        let piece = Piece {
            from: offsets.start,
            to: offsets.end,
            size: lines.len(),
            crc32c: crc32c(lines.as_bytes()),
        };
        self.store.put(&self.key(&piece), lines.into()).await.map(|()| piece)
    }

    /// Saves the records after the last piece.
    async fn append(&self, cluster: &dyn ClusterApi, partition: &mut Partition) -> Result<()> {
        let is_complete_copy = partition.pieces.is_empty();
        let mut has_holes = self.copy(cluster, partition, partition.end).await?;
        // Compaction may have removed a record because of one that was written after the backup began.
        for _ in 0..CATCH_UP_ROUNDS {
            if has_holes {
                has_holes = self.copy(cluster, partition, cluster.end_of(&self.partition()).await?).await?;
            }
        }

        partition.end = partition.pieces.last().map_or(partition.end, |last| last.to.max(partition.end));
        if is_complete_copy {
            partition.base = partition.pieces.len();
        }
        Ok(())
    }

    /// Adds pieces up to `end`. Returns whether one of their offsets has no record.
    async fn copy(&self, cluster: &dyn ClusterApi, partition: &mut Partition, end: i64) -> Result<bool> {
        let mut from = partition.pieces.last().map_or(partition.start, |last| last.to.max(partition.start));
        let mut has_holes = false;
        while from < end {
            let (records, to) = cluster.read(self.partition(), from..end, PIECE_BYTES).await?;
            if to == from {
                break;
            }
            has_holes |= (records.len() as i64) < to - from;
            partition.last_record =
                records.last().map(|last| (last.offset.0, checksum_of(last))).or(partition.last_record);

            let kept = records.iter().filter(|record| !is_session_key(record));
            partition.pieces.push(
                self.write(from..to, kept.map(|record| record_line::line(record) + "\n").collect()).await?,
            );
            from = to;
        }
        Ok(has_holes)
    }

    /// Whether the partition has nothing below `end` but the markers that a service writes when it starts.
    pub(super) async fn has_only_markers(&self, cluster: &dyn ClusterApi, end: i64) -> Result<bool> {
        if end == 0 {
            return Ok(true);
        }
        let (records, next) = cluster.read(self.partition(), 0..end, PIECE_BYTES).await?;
        Ok(next == end && records.iter().all(is_marker))
    }

    pub(super) fn has_other_records(&self) -> Error {
        Error::invalid(format!(
            "partition {} has other records already; to replace them, delete the topic and run the restore again",
            self.index
        ))
    }

    /// Returns the saved records of a piece that are not below the log start offset, with their offsets.
    async fn records(&self, piece: &Piece, start: i64) -> Result<Vec<(i64, Record)>> {
        let parse = |line| {
            let offset =
                record_line::offset(line).ok_or_else(|| Error::invalid("a saved record has no offset"))?;
            Ok((offset, record_line::parse(self.topic, line)?))
        };
        let text = self.read(piece).await?;
        let mut records: Vec<(i64, Record)> = text.lines().map(parse).collect::<Result<_>>()?;
        // A record without a key is from before the topic was compacted. The topic rejects it, and the cleaner drops it.
        records.retain(|(offset, record)| *offset >= start && record.key.is_some());
        Ok(records)
    }

    /// Like [`Self::records`], but a damaged piece has none, and is added to `damage`.
    pub(super) async fn intact_records(
        &self,
        piece: &Piece,
        start: i64,
        damage: &mut Vec<String>,
    ) -> Result<Vec<(i64, Record)>> {
        match self.records(piece, start).await {
            Err(error) if error.kind != ErrorKind::Unavailable => {
                let (from, last) = (piece.from, piece.to - 1);
                damage.push(format!("the changes at the offsets {from} to {last} are missing: {error}"));
                Ok(Vec::new())
            }
            records => records,
        }
    }

    pub(super) async fn oldest_timestamp(&self, partition: &Partition) -> Result<Option<i64>> {
        let mut oldest = None;
        for piece in &partition.pieces {
            let records = self.intact_records(piece, partition.start, &mut Vec::new()).await?;
            oldest = records.iter().filter_map(|(_, record)| record.timestamp).chain(oldest).min();
        }
        Ok(oldest)
    }

    /// Reads the saved records, and returns their former offsets.
    ///
    /// `target` is a cluster and the offset at which the records begin in its partition. The records that the
    /// partition has already are compared, and the others are written. Pieces that cannot be read are added to
    /// `damage`. `adapt` may change each record before it is compared or written.
    pub(super) async fn restore(
        &self,
        partition: &Partition,
        target: Option<(&dyn ClusterApi, i64)>,
        damage: &mut Vec<String>,
        mut adapt: impl FnMut(&mut Record),
    ) -> Result<Vec<i64>> {
        let mut offsets = Vec::new();
        for piece in partition.pieces.iter().filter(|piece| piece.to > partition.start) {
            let (former, mut records): (Vec<_>, Vec<_>) =
                self.intact_records(piece, partition.start, damage).await?.into_iter().unzip();
            records.iter_mut().for_each(&mut adapt);
            if let Some((cluster, start)) = target {
                self.complete(cluster, start + offsets.len() as i64, records).await?;
            }
            offsets.extend(former);
        }

        match target {
            Some((cluster, start))
                if cluster.end_of(&self.partition()).await? != start + offsets.len() as i64 =>
            {
                Err(self.has_other_records())
            }
            _ => Ok(offsets),
        }
    }

    /// Writes the records that the partition lacks. The first of `records` belongs at offset `first`.
    async fn complete(&self, cluster: &dyn ClusterApi, first: i64, mut records: Vec<Record>) -> Result<()> {
        let end = cluster.end_of(&self.partition()).await?.clamp(first, first + records.len() as i64);
        if first < end {
            let (present, next) = cluster.read(self.partition(), first..end, usize::MAX).await?;
            let is_saved = |record: &ConsumerRecord| {
                let saved = &records[(record.offset.0 - first) as usize];
                (&saved.key, &saved.value) == (&record.key, &record.value)
            };
            if next < end || !present.iter().all(is_saved) {
                return Err(self.has_other_records());
            }
        }

        let rest = records.split_off((end - first) as usize);
        if rest.is_empty() { Ok(()) } else { cluster.write(rest).await }
    }

    /// Returns whether a piece is missing or corrupt.
    pub(super) async fn is_damaged(&self, piece: &Piece) -> Result<bool> {
        match self.read(piece).await {
            Err(failure @ StoreError::Failed(_)) => Err(failure.into()),
            read => Ok(read.is_err()),
        }
    }

    /// Compares the log with the pieces. A power loss or an unclean election may have replaced the log's last records,
    /// but both begin a new leader epoch.
    pub(super) async fn continuity(
        &self,
        cluster: &dyn ClusterApi,
        before: &Partition,
        now: &Partition,
    ) -> Result<Continuity> {
        let saved_end = before.pieces.last().map_or(0, |last| last.to);
        if saved_end > now.end {
            return Ok(Continuity::Lost);
        }
        if before.leader_epoch == now.leader_epoch {
            return Ok(Continuity::Same);
        }

        let Some((offset, checksum)) =
            before.last_record.filter(|(offset, _)| (now.start..saved_end).contains(offset))
        else {
            return Ok(Continuity::Unknown);
        };
        Ok(match &cluster.read(self.partition(), offset..saved_end, PIECE_BYTES).await?.0[..] {
            [] => Continuity::Unknown,
            [last] if checksum_of(last) == checksum => Continuity::Same,
            _ => Continuity::Lost,
        })
    }
}

/// How a log relates to its saved records.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Continuity {
    /// The log continues the saved records.
    Same,
    /// The last saved record is gone, which compaction may explain.
    Unknown,
    /// The log is shorter, or has other records.
    Lost,
}

fn checksum_of(record: &ConsumerRecord) -> u32 {
    crc32c(record_line::line(record).as_bytes())
}

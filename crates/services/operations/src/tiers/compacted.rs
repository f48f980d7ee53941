//! Saves and restores the committed records of compacted topics, which cannot be tiered. Schemas and connectors live in such topics.

use std::ops::{ControlFlow, Range};

use client::ConsumerRecord;
use storage::remote::{RemoteStore, StoreError};
use wire::crc::crc32c;

use super::backup_format::{Folder, Partition, Piece};
use crate::records::{Reader, Span, Writer, export};
use crate::{Error, Result, Session, time};

/// A piece ends after this many bytes.
const PIECE_BYTES: usize = 16 << 20;
/// So many small pieces after the base are merged.
const SMALL_PIECES_MAX: usize = 16;
/// Later pieces may exceed the base by this much before all is copied again.
const GROWTH_BYTES: usize = 1 << 20;

const REGISTRY_MARKER: &[u8] = br#"{"keytype":"NOOP","magic":0}"#;

/// Returns whether a record is the key with which Connect's workers sign their requests. The leader makes a new one.
fn is_session_key(record: &ConsumerRecord) -> bool {
    let parse = |value: &[u8]| serde_json::from_slice::<serde_json::Value>(value).ok();
    record.key.as_deref() == Some(b"session-key")
        && record.value.as_deref().and_then(parse).is_some_and(|value| {
            ["key", "algorithm", "creation-timestamp"].iter().all(|field| value.get(field).is_some())
        })
}

/// A partition's place in a backup.
pub(super) struct Place<'a> {
    pub(super) store: &'a dyn RemoteStore,
    pub(super) folder: &'a Folder,
    pub(super) topic: &'a str,
    pub(super) topic_id: &'a str,
    pub(super) index: usize,
}

impl Place<'_> {
    pub(super) fn key(&self, piece: &Piece) -> String {
        self.folder.piece_key(self.topic_id, self.index, piece)
    }

    /// Adds the records up to `partition.end` to its pieces. An open transaction ends the copy early. `began` is before
    /// `partition.end` was read.
    pub(super) async fn save(
        &self,
        session: &Session,
        partition: &mut Partition,
        began: i64,
        tombstone_retention_ms: i64,
    ) -> Result<()> {
        let saved_end =
            |partition: &Partition| partition.pieces.last().map_or(partition.start, |last| last.to);
        // The pieces of earlier releases may lack tombstones.
        if saved_end(partition) != partition.end || partition.complete_at == 0 {
            // Compaction removes a tombstone no sooner than `delete.retention.ms` after it was written. One that is
            // removed before it is saved would leave its key in the older pieces.
            let has_every_tombstone = |since: i64| time::now_ms() - since < tombstone_retention_ms;
            let (base, later) = partition.pieces.split_at(partition.base.min(partition.pieces.len()));
            let size = |pieces: &[Piece]| pieces.iter().map(|piece| piece.size).sum::<usize>();
            let is_incremental = !partition.pieces.is_empty()
                && size(later) <= size(base) + GROWTH_BYTES
                && saved_end(partition) <= partition.end
                && partition.complete_at > 0
                && has_every_tombstone(partition.complete_at);
            if is_incremental {
                self.merge_small_pieces(partition).await?;
                self.append(session, partition).await?;
            }
            if !is_incremental || !has_every_tombstone(partition.complete_at) {
                partition.pieces.clear();
                self.append(session, partition).await?;
            }
        }
        if saved_end(partition) == partition.end {
            partition.complete_at = began;
        }
        Ok(())
    }

    /// Joins the last pieces if they are many. They are read from the store, since the log may have lost their tombstones.
    async fn merge_small_pieces(&self, partition: &mut Partition) -> Result<()> {
        let mut size = 0;
        let is_small = |piece: &&Piece| {
            size += piece.size;
            size <= PIECE_BYTES
        };
        let count = partition.pieces.iter().skip(partition.base).rev().take_while(is_small).count();
        if count < SMALL_PIECES_MAX {
            return Ok(());
        }
        let (small, mut lines) = (partition.pieces.split_off(partition.pieces.len() - count), String::new());
        for piece in &small {
            match self.read(piece).await {
                // The next copy is then a complete one.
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
    async fn append(&self, session: &Session, partition: &mut Partition) -> Result<()> {
        let (is_complete_copy, index) = (partition.pieces.is_empty(), self.index as i32);
        let mut reader = Reader::new(session, self.topic, true).await?;
        let stable = reader
            .consumer
            .end_offsets(&[reader.partition(index)])
            .await?
            .into_values()
            .next()
            .map_or(0, |end| end.0);
        let (mut from, end) = (
            partition.pieces.last().map_or(partition.start, |last| last.to.max(partition.start)),
            partition.end.min(stable),
        );
        reader.start([Span::new(index, from, end)])?;
        while from < end {
            let mut lines = String::new();
            while !reader.open.is_empty() && lines.len() < PIECE_BYTES {
                let take = |record: ConsumerRecord| {
                    if !is_session_key(&record) {
                        lines.extend([&export::line(&record), "\n"]);
                    }
                    ControlFlow::Continue(())
                };
                reader.poll(take).await?;
            }
            let piece =
                self.write(from..reader.open.get(&index).map_or(end, |span| span.from), lines).await?;
            from = piece.to;
            partition.pieces.push(piece);
        }
        if is_complete_copy {
            partition.base = partition.pieces.len();
        }
        Ok(())
    }

    /// Whether the partition has nothing below `end` but the markers that a schema registry writes when it starts.
    pub(super) async fn has_only_markers(&self, session: &Session, end: i64) -> Result<bool> {
        let (mut reader, mut has_other) = (Reader::new(session, self.topic, false).await?, false);
        reader.start([Span::new(self.index as i32, 0, end)])?;
        while !reader.open.is_empty() && !has_other {
            let check = |record: ConsumerRecord| {
                has_other |= record.key.as_deref() != Some(REGISTRY_MARKER);
                ControlFlow::Continue(())
            };
            reader.poll(check).await?;
        }
        Ok(!has_other)
    }

    /// Writes the saved records, unless `writer` is `None`. Returns their former offsets.
    pub(super) async fn restore(
        &self,
        partition: &Partition,
        mut writer: Option<Writer<'_>>,
    ) -> Result<Vec<i64>> {
        let mut offsets = Vec::new();
        for piece in partition.pieces.iter().filter(|piece| piece.to > partition.start) {
            for line in self.read(piece).await?.lines() {
                let offset =
                    export::offset(line).ok_or_else(|| Error::invalid("a saved record has no offset"))?;
                if offset < partition.start {
                    continue;
                }
                offsets.push(offset);
                let record = export::parse(self.topic, line)?;
                if let Some(writer) = &mut writer {
                    writer.send(record).await?;
                }
            }
        }
        if let Some(writer) = writer {
            writer.finish().await?;
        }
        Ok(offsets)
    }
}

//! Saves and restores the committed records of compacted topics, which cannot be tiered. Schemas and connectors live in such topics.

use std::ops::ControlFlow;

use storage::remote::{RemoteStore, StoreError};
use wire::crc::crc32c;

use super::backup_format::{Folder, Partition, Piece};
use crate::records::{Reader, Span, Writer, export};
use crate::{Error, Result, Session};

/// A piece ends after this many bytes.
const PIECE_BYTES: usize = 16 << 20;
/// So many small pieces after the base are merged.
const SMALL_PIECES_MAX: usize = 16;
/// Later pieces may exceed the base by this much before all is copied again.
const GROWTH_BYTES: usize = 1 << 20;

const REGISTRY_MARKER: &[u8] = br#"{"keytype":"NOOP","magic":0}"#;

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

    /// Adds the records up to `partition.end` to its pieces. An open transaction ends the copy early.
    pub(super) async fn save(&self, session: &Session, partition: &mut Partition) -> Result<()> {
        if partition.pieces.last().map_or(partition.start, |last| last.to) == partition.end {
            return Ok(());
        }
        let (base, later) = partition.pieces.split_at(partition.base.min(partition.pieces.len()));
        let size = |pieces: &[Piece]| pieces.iter().map(|piece| piece.size).sum::<usize>();
        if size(later) > size(base) + GROWTH_BYTES
            || partition.pieces.last().is_some_and(|last| last.to > partition.end)
        {
            partition.pieces.clear();
        } else if later.iter().filter(|piece| piece.size < PIECE_BYTES).count() >= SMALL_PIECES_MAX {
            partition.pieces.truncate(partition.base);
        }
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
                let take = |record| {
                    lines.extend([&export::line(&record), "\n"]);
                    ControlFlow::Continue(())
                };
                reader.poll(take).await?;
            }
            let piece = Piece {
                from,
                to: reader.open.get(&index).map_or(end, |span| span.from),
                size: lines.len(),
                crc32c: crc32c(lines.as_bytes()),
            };
            self.store.put(&self.key(&piece), lines.into()).await?;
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
            let check = |record: client::ConsumerRecord| {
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
            let key = self.key(piece);
            let bytes = self.store.get(&key, None).await?;
            let text = str::from_utf8(&bytes).ok().filter(|text| crc32c(text.as_bytes()) == piece.crc32c);
            for line in text
                .ok_or_else(|| StoreError::Unusable {
                    key,
                    reason: "its checksum does not match".to_owned(),
                })?
                .lines()
            {
                let offset =
                    export::offset(line).ok_or_else(|| Error::invalid("a saved record has no offset"))?;
                if offset < partition.start {
                    continue;
                }
                offsets.push(offset);
                if let Some(writer) = &mut writer {
                    writer.send(export::parse(self.topic, line)?).await?;
                }
            }
        }
        if let Some(writer) = writer {
            writer.finish().await?;
        }
        Ok(offsets)
    }
}

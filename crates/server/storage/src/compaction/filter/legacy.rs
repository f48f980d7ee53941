//! Compaction of message formats v0 and v1, which old logs may still hold.
//!
//! These formats have no delete horizon: a tombstone is retained while its segment's modification time is within
//! `delete.retention.ms` of the last clean segment's. A wrapper that loses messages is rewritten as a v2 batch with
//! the same codec; like Apache Kafka since 4.0, Ottla never writes the old formats.

use base::ids::Offset;
use bytes::Bytes;
use wire::batch::{Attributes, Batch, TimestampType};
use wire::builder::BatchBuilder;
use wire::compress::{Compression, Decompressors};
use wire::legacy::{LegacyEntry, LegacyMessage};
use wire::rebuild::emptied;

use super::{Filter, FilterResult, records_bytes_max};

/// The position of the attributes byte.
const ATTRIBUTES: usize = 17;

impl Filter<'_> {
    /// Filters one v0 or v1 log entry: a message, or a compressed wrapper of messages. If the entry is rewritten, the
    /// new batch is appended to `out`.
    pub(super) fn filter_legacy(&mut self, bytes: &[u8], out: &mut Vec<u8>) -> Result<FilterResult, String> {
        let (entry, messages) = messages_of(bytes, &mut self.decompressors)?;
        let count = messages.len();
        let retain_tombstones = self.retain_legacy_tombstones;
        let kept: Vec<LegacyMessage> = messages
            .into_iter()
            .filter(|message| {
                self.retains_record(
                    message.offset,
                    message.key.as_deref(),
                    message.value.is_some() || retain_tombstones,
                )
            })
            .collect();
        if kept.len() == count {
            return Ok(FilterResult::Unchanged);
        }
        if kept.is_empty() && entry.offset().next() != self.limit {
            return Ok(FilterResult::Deleted);
        }

        // Some messages remain, or the entry ends the cleaned range and must leave an empty batch.
        let compression = Attributes(i16::from(bytes[ATTRIBUTES])).compression();
        let compression = compression.map_err(|id| format!("unknown compression type id: {id}"))?;
        let base = kept.first().map_or(entry.offset(), |first| first.offset);
        let mut builder = BatchBuilder::new(Compression::with_default_level(compression)).base_offset(base);
        if entry.timestamp_type() == Some(TimestampType::LogAppendTime) {
            builder = builder.log_append_time(entry.timestamp());
        }
        for message in &kept {
            let delta = i32::try_from(message.offset.0 - base.0).map_err(|_| "offsets too far apart")?;
            builder.append_at(
                delta,
                message.timestamp,
                message.key.as_deref(),
                message.value.as_deref(),
                &[],
            );
        }

        if kept.is_empty() {
            out.extend_from_slice(&empty_batch(builder, entry.timestamp()));
        } else {
            out.extend_from_slice(&builder.finish_with(&mut self.compressors));
        }
        Ok(FilterResult::Rewritten)
    }
}

/// Returns an empty batch that preserves the last offset of the cleaned range.
fn empty_batch(mut builder: BatchBuilder, timestamp: i64) -> Vec<u8> {
    builder.append(timestamp, None, None, &[]);
    let bytes = builder.finish();
    emptied(&Batch::parse(&bytes).expect("it was built just now"))
}

/// Parses a legacy log entry and decompresses its messages.
pub(crate) fn messages_of(
    bytes: &[u8],
    decompressors: &mut Decompressors,
) -> Result<(LegacyEntry, Vec<LegacyMessage>), String> {
    let entry = LegacyEntry::parse(&Bytes::copy_from_slice(bytes)).map_err(|error| error.to_string())?;
    let messages =
        entry.messages(decompressors, records_bytes_max(bytes)).map_err(|error| error.to_string())?;
    let messages: Vec<LegacyMessage> =
        messages.collect::<Result<_, _>>().map_err(|error| error.to_string())?;

    let ascend = messages.is_sorted_by(|previous, next| previous.offset < next.offset);
    let fits = messages.last().is_none_or(|last| last.offset <= entry.offset());
    if !ascend || !fits || messages.first().is_some_and(|first| first.offset < Offset::ZERO) {
        return Err("message offsets do not increase".into());
    }
    Ok((entry, messages))
}

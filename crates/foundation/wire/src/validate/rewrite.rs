//! Recompresses a batch for a topic with another codec, renumbering its offset deltas from 0.
//!
//! Records stream from the old codec into the new one. Memory is bounded by the read-ahead buffer, the
//! codecs' windows and `max.message.bytes` of output.

use base::error_code::ErrorCode;
use base::time::WallTime;

use super::records::Checks;
use super::{Accepted, AppendRules, Refused, Scratch, conclude};
use crate::batch::{Attributes, BATCH_HEADER_SIZE, Batch, BatchHeader, NO_TIMESTAMP, TimestampType};
use crate::compress::{Compression, Compressor};
use crate::record::{
    AnySource, DeltaBases, Reading, RecordHead, RecordsError, Source, expect_end, read_body, read_prefix,
};
use crate::varint::{put_varint, put_varlong, varint_size, varlong_size};

/// Validates the records of `batch` while recompressing them with the codec `target`.
pub(super) fn rewrite(
    batch: &Batch<'_>,
    rules: &AppendRules<'_>,
    now: WallTime,
    target: Compression,
    scratch: &mut Scratch,
) -> Result<Accepted, Box<Refused>> {
    let compressed = batch.attributes().is_compressed();
    let unreadable = |error| Refused::unreadable(error, compressed);
    let mut checks = Checks::new(batch, rules, now, Reading::Strict);

    let mut payload = Vec::new();
    let limit = rules.max_message_bytes.saturating_sub(BATCH_HEADER_SIZE);

    // `None` means that the size of the uncompressed input is not known in advance.
    let compressor = scratch.compressors.start(target, None, &mut payload);

    // The rewriter takes the new batch's base timestamp from its first record.
    let mut rewriter = Rewriter {
        bases: DeltaBases::of(batch),
        base_timestamp: NO_TIMESTAMP,
        sink: Sink { compressor, out: &mut payload, pending: Vec::new(), limit, is_too_large: false },
    };

    let source = AnySource::new(batch, &mut scratch.decompressors).map_err(unreadable)?;
    let count = batch.record_count();
    match source {
        AnySource::Memory(mut source) => rewriter.records(&mut source, count, &mut checks),
        AnySource::Stream(mut source) => rewriter.records(&mut source, count, &mut checks),
    }
    .map_err(unreadable)?;

    // Invalid records take precedence over an oversized result.
    checks.errors()?;
    let base_timestamp = rewriter.base_timestamp;

    // `finish` returns false if the compressed records exceed `limit`.
    if !rewriter.sink.finish() {
        return Err(Refused::without_log_start(ErrorCode::MESSAGE_TOO_LARGE));
    }
    let header = header(batch, rules.timestamp_type, target, base_timestamp, &checks, &payload);
    conclude(header, Some(payload), checks)
}

/// Returns the new header. Flags that are meaningless in a client's batch are cleared.
fn header(
    batch: &Batch<'_>,
    timestamp_type: TimestampType,
    target: Compression,
    base_timestamp: i64,
    checks: &Checks<'_>,
    payload: &[u8],
) -> BatchHeader {
    let attributes = Attributes::default()
        .with_compression(target.compression_type())
        .with_timestamp_type(timestamp_type)
        .with_transactional(batch.attributes().is_transactional());
    let mut header = batch.header();
    let max_timestamp = checks.log_append_time().unwrap_or(checks.max_timestamp);
    header.set_payload(attributes, base_timestamp, max_timestamp, payload);
    header
}

/// Copies records from the old batch into the new payload.
struct Rewriter<'o, 'c> {
    bases: DeltaBases,
    /// The new batch's base timestamp, which is the timestamp of the first record.
    base_timestamp: i64,
    sink: Sink<'o, 'c>,
}

impl Rewriter<'_, '_> {
    fn records(
        &mut self,
        source: &mut impl Source,
        count: i32,
        checks: &mut Checks<'_>,
    ) -> Result<(), RecordsError> {
        for index in 0..count {
            checks.record(&self.record(source, index)?);
        }
        expect_end(source)
    }

    /// Reads one record and writes it with its new offset and timestamp deltas. The bytes from the key on are
    /// copied.
    fn record(&mut self, source: &mut impl Source, index: i32) -> Result<RecordHead, RecordsError> {
        let prefix = read_prefix(source, Reading::Strict)?;
        let timestamp = self.bases.timestamp(prefix.timestamp_delta);
        if index == 0 {
            self.base_timestamp = timestamp;
        }
        let timestamp_delta = timestamp.wrapping_sub(self.base_timestamp);

        // The body length is negative if the prefix alone exceeds the declared length, which `read_body` rejects.
        let body_length = i64::from(prefix.length) - (source.position() - prefix.start) as i64;
        let length = (1 + varlong_size(timestamp_delta) + varint_size(index)) as i64 + body_length;

        let mut head = Vec::with_capacity(24);
        put_varint(&mut head, i32::try_from(length).unwrap_or(i32::MAX));
        head.push(0);
        put_varlong(&mut head, timestamp_delta);
        put_varint(&mut head, index);
        self.sink.write(&head);

        let mut tee = Tee { source, sink: &mut self.sink };
        let body = read_body(&mut tee, Reading::Strict, &prefix, &mut ())?;
        Ok(self.bases.head(&prefix, &body))
    }
}

/// A source that copies the bytes it consumes into the new batch.
struct Tee<'s, 'o, 'c, S> {
    source: &'s mut S,
    sink: &'s mut Sink<'o, 'c>,
}

impl<S: Source> Source for Tee<'_, '_, '_, S> {
    fn peek(&mut self) -> Result<&[u8], RecordsError> {
        self.source.peek()
    }

    fn advance(&mut self, count: usize) {
        let bytes = self.source.peek().expect("`peek` already returned these bytes");
        self.sink.write(&bytes[..count]);
        self.source.advance(count);
    }

    fn position(&self) -> u64 {
        self.source.position()
    }
}

/// The new batch's payload. Once the payload exceeds the limit, further writes are dropped, so that the remaining
/// records can still be checked.
struct Sink<'o, 'c> {
    compressor: Compressor<'c>,
    out: &'o mut Vec<u8>,
    /// Buffers small writes, which are expensive for compressors.
    pending: Vec<u8>,
    limit: usize,
    is_too_large: bool,
}

impl Sink<'_, '_> {
    const MAX_PENDING: usize = 4 * 1024;

    fn write(&mut self, bytes: &[u8]) {
        if self.is_too_large {
            return;
        }
        if self.pending.len() + bytes.len() <= Self::MAX_PENDING {
            self.pending.extend_from_slice(bytes);
            return;
        }

        self.compressor.write(&self.pending, self.out);
        self.pending.clear();
        self.compressor.write(bytes, self.out);
        self.is_too_large = self.out.len() > self.limit;
    }

    /// Ends the stream. Returns false if the output exceeds the limit.
    fn finish(mut self) -> bool {
        if !self.is_too_large {
            self.compressor.write(&self.pending, self.out);
            self.pending.clear();
            self.compressor.finish(self.out);
            self.is_too_large = self.out.len() > self.limit;
        }
        !self.is_too_large
    }
}

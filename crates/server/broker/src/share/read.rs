//! Reads a partition's log and acquires records from it. Records are decoded only if the group delays them by a
//! header.
//!
//! Invariant: a batch's checksum is verified before its records are acquired or copied. A consumer rejects a corrupt batch,
//! which would complete records that other replicas have intact.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use ::share::log_batches::{LogBatch, LogBatches, slice};
use ::share::partition::{Acquisition, SharePartition};
use base::config::group::OffsetReset;
use base::error_code::ErrorCode;
use base::ids::Offset;
use base::time::Now;
use bytes::Bytes;
use storage::read::{AbortedTransaction, ReadError};
use wire::batch::Batch;
use wire::compress::Decompressors;
use wire::piece::Piece;
use wire::record::{Record, Records};

use crate::partition::PartitionShared;
use crate::remote::RemoteSearch;

/// A response carries one contiguous range of the log. The range ends before it would include more than this
/// many bytes of batches without acquired records.
const UNUSED_BYTES_MAX: usize = 64 << 10;
/// The largest decompressed batch whose records are inspected.
const BATCH_LIMIT: usize = 256 << 20;
/// The longest delay of a record. After it, the record's delivery time is compared with the wall clock again.
const DELAY_MAX_MS: i64 = 3_600_000;

/// Returns the offset below which a group may read.
pub(super) fn readable_end(log: &PartitionShared, partition: &SharePartition) -> i64 {
    let ends = log.reader().ends();
    if partition.settings().is_read_committed { ends.last_stable.0 } else { ends.high_watermark.0 }
}

/// Returns the offset at which a group starts in a partition that it has not read yet
/// (`share.auto.offset.reset`).
pub(super) fn reset_offset(
    log: &PartitionShared,
    reset: OffsetReset,
    is_read_committed: bool,
    now: Now,
) -> Result<i64, ErrorCode> {
    let ends = log.reader().ends();
    let latest = if is_read_committed { ends.last_stable } else { ends.high_watermark };
    Ok(match reset {
        OffsetReset::Latest => latest.0,
        OffsetReset::ByDuration(ms) => {
            let timestamp = now.wall.0.saturating_sub(ms).max(0);
            let found = match log.is_remote(ends.log_start) {
                // The consumer retries, and the download continues meanwhile.
                true => log
                    .search_remote(&mut RemoteSearch::new(Some(timestamp)), now.mono)
                    .or(Err(ErrorCode::NOT_LEADER_OR_FOLLOWER))?,
                false => {
                    log.reader().offset_for_timestamp(timestamp).map_err(|error| log.read_failed(&error))?
                }
            };
            found.map_or(latest, |found| found.offset.min(latest)).0
        }
        _ => ends.log_start.0,
    })
}

/// The result of a read.
pub(super) enum Read {
    /// Batches, and the aborted transactions among them if requested.
    Records(Piece, Vec<AbortedTransaction>),
    /// There are no records, or retention has just deleted them.
    Nothing,
    /// The records are being downloaded. The log's readers are woken afterwards.
    Delayed,
}

impl Read {
    /// Converts a delayed read to an error, for a caller that retries after errors.
    pub(super) fn ready(self) -> Result<Option<(Piece, Vec<AbortedTransaction>)>, ErrorCode> {
        match self {
            Self::Records(piece, aborted) => Ok(Some((piece, aborted))),
            Self::Nothing => Ok(None),
            Self::Delayed => Err(ErrorCode::OFFSET_MOVED_TO_TIERED_STORAGE),
        }
    }
}

/// Reads batches from `offsets`, in the local log or in tiered storage. With `min_one_batch`, the first batch may
/// exceed `max_bytes`. With `with_aborted`, the result lists the aborted transactions. `Read::Delayed` means that
/// tiered storage cannot serve the read yet.
pub(super) fn read(
    log: &PartitionShared,
    offsets: Range<i64>,
    (max_bytes, min_one_batch): (usize, bool),
    with_aborted: bool,
    now: Now,
) -> Result<Read, ErrorCode> {
    let (from, up_to) = (Offset(offsets.start), Offset(offsets.end));
    let records = match log.reader().read(from, up_to, max_bytes, min_one_batch) {
        Ok(read) => read.records,

        // The offset may be in tiered storage, which is checked below.
        Err(ReadError::OffsetOutOfRange { .. }) => None,
        Err(ReadError::Storage(error)) => {
            // The scrubber is asked to verify the batches from this offset soon.
            log.suspect(from);
            return Err(log.read_failed(&error));
        }
    };

    let aborted = match records.as_ref().filter(|_| with_aborted) {
        Some(records) => log.aborted_transactions(from, up_to, records.len())?,
        None => Vec::new(),
    };

    // The tier is checked last, because local retention may have deleted a transaction index meanwhile.
    if log.is_remote(from) {
        let Ok(read) = log.read_remote(from, up_to, (max_bytes, min_one_batch), with_aborted, now.mono)
        else {
            return Ok(Read::Delayed);
        };
        return Ok(read.records.map_or(Read::Nothing, |records| Read::Records(records, read.aborted)));
    }
    Ok(records.map_or(Read::Nothing, |records| Read::Records(records, aborted)))
}

pub(super) fn unreadable(log: &PartitionShared, offset: i64, error: &io::Error) -> ErrorCode {
    tracing::error!(topic = %log.topic, partition = %log.index, offset, %error, "cannot read a batch for a share group");
    log.suspect(Offset(offset));
    if error.kind() == io::ErrorKind::InvalidData {
        ErrorCode::CORRUPT_MESSAGE
    } else {
        ErrorCode::KAFKA_STORAGE_ERROR
    }
}

/// Returns a batch whose checksum is right. Message formats 0 and 1 are not checked.
fn verified(piece: &Piece, batch: &LogBatch) -> io::Result<Bytes> {
    let bytes = slice(piece, batch.bytes.clone()).to_bytes()?;
    match batch.first_offset.is_none() || Batch::parse(&bytes).is_ok_and(|batch| batch.is_crc_valid()) {
        true => Ok(bytes),
        false => Err(io::Error::new(io::ErrorKind::InvalidData, "the batch fails its checksum")),
    }
}

/// Returns the records of a batch. A batch that cannot be decoded has none: consumers get it unchanged and report the
/// error.
pub(super) fn records_of(
    piece: &Piece,
    batch: &LogBatch,
    decompressors: &mut Decompressors,
) -> io::Result<impl Iterator<Item = Record> + use<>> {
    let bytes = verified(piece, batch)?;
    Ok(Records::new(&bytes, decompressors, BATCH_LIMIT).into_iter().flatten().map_while(Result::ok))
}

/// One fetch's read of one share partition.
pub(super) struct ShareRead<'a> {
    pub(super) log: &'a PartitionShared,
    pub(super) partition: &'a mut SharePartition,
    pub(super) decompressors: &'a mut Decompressors,
    pub(super) now: Now,
}

impl ShareRead<'_> {
    /// Acquires records for a fetch. Returns the batches that contain the acquired records, if there are any. With
    /// `min_one_batch`, the first batch may exceed `max_bytes`.
    pub(super) fn acquire(
        &mut self,
        acquisition: &mut Acquisition,
        max_bytes: usize,
        min_one_batch: bool,
    ) -> Result<Option<Piece>, ErrorCode> {
        let end = readable_end(self.log, self.partition);

        // `next_offset` is the first offset, from its argument on, that can be acquired.
        let Some(mut cursor) = self.partition.next_offset(0).filter(|from| *from < end) else {
            return Ok(None);
        };

        let with_aborted = self.partition.settings().is_read_committed;
        let Read::Records(piece, aborted) =
            read(self.log, cursor..end, (max_bytes, min_one_batch), with_aborted, self.now)?
        else {
            return Ok(None);
        };

        // The offset of each abort marker, by the producer id and first offset of its transaction.
        let aborted: BTreeMap<(i64, i64), i64> = aborted
            .iter()
            .map(|transaction| {
                ((transaction.producer_id.0, transaction.first_offset.0), transaction.last_offset.0)
            })
            .collect();

        // `used` is the range of bytes from the first to the last batch with acquired records.
        let mut used: Option<Range<usize>> = None;
        for batch in LogBatches::new(&piece) {
            let offered = batch.and_then(|batch| {
                // A batch is aborted if its producer's last aborted transaction that begins at or before it has its
                // marker after it.
                let is_aborted = |producer| {
                    aborted
                        .range(..=(producer, batch.end_offset - 1))
                        .next_back()
                        .is_some_and(|((id, _), last)| *id == producer && batch.end_offset <= *last)
                };
                let is_acquired = self.offer(
                    &piece,
                    &batch,
                    cursor,
                    batch.transaction.is_some_and(is_aborted),
                    acquisition,
                )?;
                Ok((batch, is_acquired))
            });

            let (batch, is_acquired) = match offered {
                Ok(offered) => offered,

                // The records that are already acquired are delivered, and a later fetch meets the error.
                Err(_) if used.is_some() => break,
                Err(error) => return Err(unreadable(self.log, cursor, &error)),
            };
            if is_acquired {
                used = Some(used.map_or(batch.bytes.start, |used| used.start)..batch.bytes.end);
            }

            cursor = cursor.max(batch.end_offset);

            // The response is one range of bytes, so a later acquired batch would bring along all the unused ones
            // before it.
            let is_wasteful = used.as_ref().is_some_and(|used| batch.bytes.end - used.end > UNUSED_BYTES_MAX);
            if acquisition.is_full() || is_wasteful || self.partition.next_offset(cursor).is_none() {
                break;
            }
        }
        Ok(used.map(|bytes| slice(&piece, bytes)))
    }

    /// Offers the offsets from `cursor` to the end of a batch, whose bytes are in `piece`. `is_aborted` says whether
    /// the batch belongs to an aborted transaction. Returns whether any offsets were acquired.
    fn offer(
        &mut self,
        piece: &Piece,
        batch: &LogBatch,
        cursor: i64,
        is_aborted: bool,
        acquisition: &mut Acquisition,
    ) -> io::Result<bool> {
        // The checksum is verified only for a batch with records that can be delivered.
        if self.partition.next_offset(cursor).is_some_and(|next| next < batch.end_offset) {
            verified(piece, batch)?;
        }

        // `skip` archives the offsets that have nothing to deliver, and `admit` returns those that fit the window of
        // records in flight.
        let first = batch.first_offset.unwrap_or(cursor).max(cursor);
        self.partition.skip(cursor..first);
        if batch.has_no_data || is_aborted {
            self.partition.skip(first..batch.end_offset);
            return Ok(false);
        }
        let offsets = self.partition.admit(first..batch.end_offset);

        // With `share.delivery.time.header`, a record is delayed until the time in that header, in ms since the epoch.
        if let Some(header) = self.partition.settings().time_header.clone()
            && self.partition.has_undelivered(offsets.clone())
        {
            for record in records_of(piece, batch, self.decompressors)? {
                let due = record
                    .headers
                    .last(&header)
                    .flatten()
                    .and_then(|value| str::from_utf8(&value).ok()?.trim().parse::<i64>().ok());
                if let Some(ms @ 1..) = due.map(|due| due.saturating_sub(self.now.wall.0)) {
                    self.partition.delay(record.offset.0, self.now.mono.plus_ms(ms.min(DELAY_MAX_MS)));
                }
            }
        }

        Ok(self.partition.acquire(offsets, acquisition, self.now.mono))
    }
}

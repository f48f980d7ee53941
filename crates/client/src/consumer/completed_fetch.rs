//! One partition's records from one Fetch response, decoded one at a time.
//!
//! Invariants:
//! - Records are returned in offset order, and never below the position (test
//!   `reading_starts_at_the_position_and_ends_before_a_torn_batch`).
//! - Control records are skipped. Under `read_committed`, so are the records of the transactions that the
//!   response lists as aborted (test `aborted_transactions_are_seen_only_when_uncommitted`). Records of open
//!   transactions are not filtered here: the broker stops at the last stable offset.

use std::collections::{HashSet, VecDeque};

use base::ids::{LeaderEpoch, Offset, ProducerId};
use bytes::Bytes;
use wire::batch::{Batch, Batches, TimestampType};
use wire::compress::Decompressors;
use wire::record::{Record, Records};

use super::options::IsolationLevel;
use crate::error::{Error, Result};
use crate::record::{ConsumerRecord, TopicPartition};

/// Limit on a batch's decompressed size in bytes, to guard against decompression bombs.
const DECOMPRESSED_LIMIT: usize = 1 << 30;

/// Complete record batches that have not been consumed yet.
pub(crate) struct CompletedFetch {
    bytes: Bytes,
    current: Option<OpenBatch>,
    /// Producer ID and first offset of each aborted transaction, sorted by offset.
    aborted: VecDeque<(ProducerId, Offset)>,
    /// The producers whose aborted transaction has begun in the batches read so far, and has not ended.
    open_aborted: HashSet<ProducerId>,
    isolation: IsolationLevel,
    check_crcs: bool,
    /// The largest decompressed size of a batch, in bytes.
    pub(crate) limit: usize,
}

/// The batch that is being decoded.
struct OpenBatch {
    records: Records,
    leader_epoch: LeaderEpoch,
    timestamp_type: TimestampType,
    next_offset: Offset,
}

/// A record with the leader epoch and timestamp type of its batch.
pub(crate) struct FetchedRecord {
    pub(crate) record: Record,
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) timestamp_type: TimestampType,
}

impl FetchedRecord {
    #[inline(always)]
    pub(crate) fn into_record(self, partition: &TopicPartition) -> ConsumerRecord {
        ConsumerRecord {
            topic: partition.topic.clone(),
            partition: partition.partition,
            offset: self.record.offset,
            leader_epoch: self.leader_epoch,
            timestamp: self.record.timestamp,
            timestamp_type: self.timestamp_type,
            key: self.record.key,
            value: self.record.value,
            headers: self.record.headers,
        }
    }
}

/// The next offset and leader epoch after the last complete batch of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FetchEnd {
    pub(crate) next_offset: Offset,
    pub(crate) leader_epoch: LeaderEpoch,
    /// Total size of the complete batches, in bytes.
    pub(crate) length: usize,
}

/// Scans the batch headers and returns the end of the last complete batch, if there is one. Corruption is
/// returned separately, so that the valid batches before it can still be consumed.
pub(crate) fn scan_batches(bytes: &Bytes) -> (Option<FetchEnd>, Result<()>) {
    let mut end = None;
    let mut batches = Batches::new(bytes);
    while let Some(batch) = batches.next() {
        match batch {
            Ok(batch) => {
                let (next_offset, leader_epoch) = (batch.next_offset(), batch.partition_leader_epoch());
                end = Some(FetchEnd { next_offset, leader_epoch, length: batches.position() });
            }
            // A broker truncates the last batch at the fetch size limit.
            Err(tail) if tail.is_torn() => break,
            Err(tail) => return (end, Err(Error::Corrupt(format!("record batch {tail}")))),
        }
    }
    (end, Ok(()))
}

impl CompletedFetch {
    pub(crate) fn new(
        bytes: Bytes,
        mut aborted: Vec<(ProducerId, Offset)>,
        isolation: IsolationLevel,
        check_crcs: bool,
    ) -> Self {
        aborted.sort_by_key(|(_, first_offset)| *first_offset);
        let (aborted, open_aborted) = (aborted.into(), HashSet::new());
        Self { bytes, current: None, aborted, open_aborted, isolation, check_crcs, limit: DECOMPRESSED_LIMIT }
    }

    /// Returns whether the open batch has offsets at or after `position`. A batch that has been read to its end is
    /// released.
    pub(crate) fn is_inside_batch(&mut self, position: Offset) -> bool {
        self.current.take_if(|current| current.next_offset <= position);
        self.current.is_some()
    }

    /// Returns the next record at or after `position`, and advances `position` past it and past any offset
    /// gap.
    #[inline(always)]
    pub(crate) fn next(
        &mut self,
        position: &mut Offset,
        decompressors: &mut Decompressors,
    ) -> Result<Option<FetchedRecord>> {
        loop {
            if let Some(current) = &mut self.current {
                for record in current.records.by_ref() {
                    let record = record.map_err(|error| corrupt(*position, &error))?;
                    if record.offset < *position {
                        continue;
                    }
                    *position = record.offset.next();
                    let (leader_epoch, timestamp_type) = (current.leader_epoch, current.timestamp_type);
                    return Ok(Some(FetchedRecord { record, leader_epoch, timestamp_type }));
                }

                // Compaction may have removed the batch's last records, so the position moves to the batch's end.
                *position = current.next_offset.max(*position);
                self.current = None;
            }

            if self.bytes.is_empty() {
                return Ok(None);
            }
            self.open_batch(position, decompressors)?;
        }
    }

    /// Takes the next batch off `bytes` and makes it the open batch. A batch that is invisible or lies before
    /// `position` is skipped instead.
    fn open_batch(&mut self, position: &mut Offset, decompressors: &mut Decompressors) -> Result<()> {
        let bytes = self.bytes.clone();
        let batch = Batch::parse(&bytes).map_err(|error| corrupt(*position, &error))?;
        let size = batch.size();

        // The CRC covers the attributes and offsets that decide whether the batch is skipped.
        if self.check_crcs && !batch.is_crc_valid() {
            let base = batch.base_offset();
            return Err(Error::Corrupt(format!(
                "Record batch at offset {base} is invalid, cause: its checksum does not match"
            )));
        }

        if !self.is_visible(&batch) || batch.next_offset() <= *position {
            *position = batch.next_offset().max(*position);
        } else {
            self.current = Some(OpenBatch {
                records: Records::new(&bytes, decompressors, self.limit)
                    .map_err(|error| corrupt(*position, &error))?,
                leader_epoch: batch.partition_leader_epoch(),
                timestamp_type: batch.attributes().timestamp_type(),
                next_offset: batch.next_offset(),
            });
        }

        let _ = self.bytes.split_to(size);
        Ok(())
    }

    /// Returns whether the batch's records go to the application. Must be called in offset order.
    fn is_visible(&mut self, batch: &Batch<'_>) -> bool {
        let attributes = batch.attributes();
        if self.isolation == IsolationLevel::ReadUncommitted {
            return !attributes.is_control();
        }

        while self.aborted.front().is_some_and(|(_, first_offset)| *first_offset <= batch.last_offset()) {
            self.open_aborted.extend(self.aborted.pop_front().map(|(producer, _)| producer));
        }

        if attributes.is_control() {
            // Either kind of transaction marker ends the producer's transaction.
            self.open_aborted.remove(&batch.producer_id());
            return false;
        }
        !(attributes.is_transactional() && self.open_aborted.contains(&batch.producer_id()))
    }
}

fn corrupt(position: Offset, error: &dyn std::fmt::Display) -> Error {
    Error::Corrupt(format!("records at offset {position} cannot be read: {error}"))
}

//! Loads a coordinator's state by replaying its log, off the thread that serves requests.

use std::sync::Arc;

use base::ids::{LeaderEpoch, Offset, PartitionIndex};
use bytes::Bytes;
use machine::{Producer, ReplicatedState, Stamp};
use wire::batch::Batch;
use wire::compress::Decompressors;
use wire::control::ControlRecordType;
use wire::record::{Record, Records};

use super::{CoordinatorQueue, Election, Event, Logged};
use crate::partition::PartitionShared;

/// The maximum decompressed size of a batch.
const BATCH_LIMIT: usize = 1 << 30;

/// The coordinator state that results from replaying a log.
pub struct Loaded<H> {
    /// The state at the high watermark.
    pub(super) committed: H,
    pub(super) high_watermark: Offset,
    /// The state at the log end offset.
    pub(super) replicated: H,
    pub(super) log_end: Offset,
}

/// A job that loads one coordinator partition.
pub struct LoadJob<M: Logged> {
    partition: PartitionIndex,
    epoch: LeaderEpoch,
    shared: Arc<PartitionShared>,
    queue: Arc<CoordinatorQueue<M>>,
    buffer_bytes: usize,
}

impl<M: Logged> LoadJob<M> {
    pub(super) fn new(election: &Election<M>, queue: &Arc<CoordinatorQueue<M>>, buffer_bytes: usize) -> Self {
        Self {
            partition: election.partition,
            epoch: election.epoch,
            shared: election.handle.shared.clone(),
            queue: queue.clone(),
            buffer_bytes,
        }
    }

    /// Replays the log and submits the result as [`Event::Loaded`].
    pub fn run(self) {
        let loaded = self.load();
        self.queue.submit_one(Event::Loaded(self.partition, self.epoch, loaded));
    }

    /// Replays the whole log. The result has two states: `replicated` at the log end, and `committed` at the high
    /// watermark.
    fn load(&self) -> Result<Loaded<M::Replicated>, String> {
        let reader = self.shared.reader();
        let ends = reader.ends();
        let mut replay = LogReplay::<M> {
            replicated: M::Replicated::default(),
            committed: None,
            high_watermark: ends.high_watermark,
            decompressors: Decompressors::new(),
        };

        let mut from = ends.log_start;
        while from < ends.log_end {
            // With `true`, the first batch is read even if it is larger than the buffer.
            let read = reader
                .read(from, ends.log_end, self.buffer_bytes, true)
                .map_err(|error| error.to_string())?;
            let Some(records) = read.records else { break };
            let next = replay.replay_batches(&records.to_bytes().map_err(|error| error.to_string())?)?;
            if next.is_none_or(|next| next <= from) {
                return Err(format!("no complete batch at offset {from}"));
            }
            from = next.unwrap_or(from);
        }

        // The replay keeps a separate committed state only if the log has records above the high watermark.
        let replicated = replay.replicated;
        Ok(Loaded {
            committed: replay.committed.unwrap_or_else(|| replicated.clone()),
            high_watermark: ends.high_watermark.min(ends.log_end),
            replicated,
            log_end: ends.log_end,
        })
    }
}

struct LogReplay<M: Logged> {
    replicated: M::Replicated,
    /// The state at the high watermark, saved when replay passes it.
    committed: Option<M::Replicated>,
    high_watermark: Offset,
    decompressors: Decompressors,
}

impl<M: Logged> LogReplay<M> {
    /// Replays the whole batches in `bytes`, ignoring a truncated last one. Returns the offset after the last
    /// whole batch.
    fn replay_batches(&mut self, bytes: &Bytes) -> Result<Option<Offset>, String> {
        let mut position = 0;
        let mut next = None;
        while position < bytes.len() {
            let rest = bytes.slice(position..);
            let batch = match Batch::parse(&rest) {
                Ok(batch) => batch,
                Err(wire::batch::BatchError::Torn { .. }) => break,
                Err(error) => return Err(error.to_string()),
            };
            if !batch.is_crc_valid() {
                return Err(format!("the batch at offset {} has a CRC mismatch", batch.base_offset()));
            }

            if batch.base_offset() >= self.high_watermark && self.committed.is_none() {
                self.committed = Some(self.replicated.clone());
            }
            self.replay(&rest, &batch)
                .map_err(|error| format!("the batch at offset {}: {error}", batch.base_offset()))?;
            next = Some(batch.next_offset());
            position += batch.size();
        }
        Ok(next)
    }

    fn replay(&mut self, bytes: &Bytes, batch: &Batch<'_>) -> Result<(), String> {
        let records = Records::new(bytes, &mut self.decompressors, BATCH_LIMIT);
        let is_transactional = batch.attributes().is_transactional();
        for record in records.map_err(|error| error.to_string())? {
            let record = record.map_err(|error| error.to_string())?;
            if batch.attributes().is_control() {
                self.end_transaction(batch, &record)?;
                continue;
            }

            let mut stamp = Stamp::new(record.offset, batch.partition_leader_epoch());
            if is_transactional {
                stamp.producer_id = batch.producer_id();
                stamp.producer_epoch = batch.producer_epoch();
            }
            let key = record.key.ok_or("a record without a key")?;
            if let Some(record) = M::decode(key, record.value).map_err(|error| error.to_string())? {
                self.replicated.replay(stamp, &record).map_err(|error| format!("{error:?}"))?;
            }
        }
        Ok(())
    }

    fn end_transaction(&mut self, batch: &Batch<'_>, record: &Record) -> Result<(), String> {
        let key = record.key.as_ref().ok_or("a control record without a key")?;
        let committed = match ControlRecordType::of_key(key).map_err(|error| error.to_string())? {
            Some(ControlRecordType::Commit) => true,
            Some(ControlRecordType::Abort) => false,
            _ => return Ok(()),
        };
        let stamp = Stamp::new(record.offset, batch.partition_leader_epoch());
        let producer = Producer { id: batch.producer_id(), epoch: batch.producer_epoch() };
        self.replicated.end_transaction(stamp.of_producer(producer), committed);
        Ok(())
    }
}

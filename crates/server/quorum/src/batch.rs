//! Iterates over the record batches of the metadata log and of snapshots.

use base::ids::{LeaderEpoch, Offset};
use base::time::WallTime;
use bytes::Bytes;
use wire::batch::Batch;
use wire::compress::Decompressors;
use wire::record::Records;

use crate::control_records::ControlRecord;
use crate::error::Error;

/// The most bytes to which a batch may decompress. Kafka never compresses the metadata log, but reads compressed
/// batches.
const DECOMPRESSED_BYTES_MAX: usize = 64 * 1024 * 1024;

/// A decoded record batch.
#[derive(Clone, Debug, PartialEq)]
pub struct LogBatch {
    /// The offset of the batch's first record.
    pub base: Offset,
    /// The offset after the batch's last record.
    pub end: Offset,
    /// In the log, the epoch of the leader that wrote the batch. In a snapshot, the epoch of the last record that the
    /// snapshot covers.
    pub epoch: LeaderEpoch,
    /// The maximum timestamp of the records.
    pub timestamp: WallTime,
    /// The batch's size in the log, in bytes.
    pub size: usize,
    /// The records.
    pub content: Content,
}

/// The records of a batch.
#[derive(Clone, Debug, PartialEq)]
pub enum Content {
    /// Control records of the quorum.
    Control(Vec<(Offset, ControlRecord)>),
    /// Values of data records.
    Data(Vec<(Offset, Bytes)>),
}

/// An iterator over the batches in a buffer that starts at a batch boundary. Iteration stops after the first error.
pub struct LogBatches {
    bytes: Bytes,
    decompressors: Decompressors,
}

impl LogBatches {
    /// Returns an iterator over the batches in `bytes`.
    pub fn new(bytes: Bytes) -> Self {
        Self { bytes, decompressors: Decompressors::new() }
    }

    /// Decodes the batch at the start of the remaining bytes, without moving past it.
    fn read(&mut self) -> Result<LogBatch, Error> {
        let damaged = |reason: String| Error::Batch { position: self.bytes.len(), reason };
        let batch = Batch::parse(&self.bytes).map_err(|error| damaged(error.to_string()))?;
        if !batch.is_crc_valid() {
            return Err(damaged("CRC mismatch".to_owned()));
        }

        let records = Records::new(&self.bytes, &mut self.decompressors, DECOMPRESSED_BYTES_MAX);
        let mut records = records.map_err(|error| damaged(error.to_string()))?;
        let content = if batch.attributes().is_control() {
            let mut control = Vec::new();
            for record in &mut records {
                let record = record.map_err(|error| damaged(error.to_string()))?;
                control.push((record.offset, ControlRecord::decode(record.key, record.value)?));
            }
            Content::Control(control)
        } else {
            let values =
                records.map(|record| record.map(|record| (record.offset, record.value.unwrap_or_default())));
            Content::Data(values.collect::<Result<_, _>>().map_err(|error| damaged(error.to_string()))?)
        };

        Ok(LogBatch {
            base: batch.base_offset(),
            end: batch.next_offset(),
            epoch: batch.partition_leader_epoch(),
            timestamp: WallTime(batch.max_timestamp()),
            size: batch.size(),
            content,
        })
    }
}

impl Iterator for LogBatches {
    type Item = Result<LogBatch, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.bytes.is_empty() {
            return None;
        }
        let item = self.read();
        match &item {
            Ok(batch) => bytes::Buf::advance(&mut self.bytes, batch.size),
            Err(_) => self.bytes.clear(),
        }
        Some(item)
    }
}

//! An owned, modifiable copy of a batch's 61-byte header, so that the records need not be copied.
//!
//! A leader writes the modified header followed by the client's payload. The fields that it always sets, base
//! offset and leader epoch, are outside the CRC. The timestamps are inside, but the new CRC is derived from
//! the old one without rereading the records.

use base::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence};

use super::{
    ATTRIBUTES, Attributes, BASE_OFFSET, BASE_SEQUENCE, BASE_TIMESTAMP, BATCH_HEADER_SIZE, Batch, CRC,
    LENGTH, LOG_OVERHEAD, MAX_TIMESTAMP, PARTITION_LEADER_EPOCH, PRODUCER_EPOCH, PRODUCER_ID, TimestampType,
};
use crate::crc::{crc32c, crc32c_of_two, crc32c_with_front_replaced};

/// A batch header. The length field still counts the payload, which is kept elsewhere.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct BatchHeader {
    bytes: [u8; BATCH_HEADER_SIZE],
}

impl BatchHeader {
    pub(super) fn new(bytes: [u8; BATCH_HEADER_SIZE]) -> Self {
        Self { bytes }
    }

    /// Returns the 61 bytes to write before the payload.
    pub fn as_bytes(&self) -> &[u8; BATCH_HEADER_SIZE] {
        &self.bytes
    }

    /// Returns a view of the header, with an empty [`Batch::payload`].
    pub fn view(&self) -> Batch<'_> {
        Batch::of_header(&self.bytes)
    }

    /// Sets the base offset and the leader epoch, which the CRC does not cover.
    pub fn stamp(&mut self, base_offset: Offset, partition_leader_epoch: LeaderEpoch) {
        stamp(&mut self.bytes, base_offset, partition_leader_epoch);
    }

    /// Sets the timestamp type and max timestamp, and updates the CRC, which must be valid.
    ///
    /// Does nothing if both already match, so that a correct producer's bytes are stored unchanged.
    pub fn set_max_timestamp(&mut self, timestamp_type: TimestampType, max_timestamp: i64) {
        let view = self.view();
        if view.attributes().timestamp_type() == timestamp_type && view.max_timestamp() == max_timestamp {
            return;
        }
        let attributes = view.attributes().with_timestamp_type(timestamp_type);
        self.change(|bytes| {
            bytes[ATTRIBUTES..][..2].copy_from_slice(&attributes.0.to_be_bytes());
            bytes[MAX_TIMESTAMP..][..8].copy_from_slice(&max_timestamp.to_be_bytes());
        });
    }

    /// Sets the producer id, epoch and base sequence, and updates the CRC, which must be valid. A producer
    /// does this to retry its batches after an epoch bump.
    pub fn set_producer(&mut self, id: ProducerId, epoch: ProducerEpoch, base_sequence: Sequence) {
        self.change(|bytes| {
            bytes[PRODUCER_ID..][..8].copy_from_slice(&id.0.to_be_bytes());
            bytes[PRODUCER_EPOCH..][..2].copy_from_slice(&epoch.0.to_be_bytes());
            bytes[BASE_SEQUENCE..][..4].copy_from_slice(&base_sequence.0.to_be_bytes());
        });
    }

    /// Applies `change` to fields that the CRC covers, and derives the new CRC without reading the payload.
    fn change(&mut self, change: impl FnOnce(&mut [u8])) {
        let crc = self.view().crc();
        let payload_length = self.view().size() - BATCH_HEADER_SIZE;

        let old_front = crc32c(&self.bytes[ATTRIBUTES..]);
        change(&mut self.bytes);
        let new_front = crc32c(&self.bytes[ATTRIBUTES..]);

        let crc = crc32c_with_front_replaced(crc, old_front, new_front, payload_length as u64);
        self.bytes[CRC..][..4].copy_from_slice(&crc.to_be_bytes());
    }

    /// Updates the header for a new payload with the same record count and contiguous offsets.
    pub(crate) fn set_payload(
        &mut self,
        attributes: Attributes,
        base_timestamp: i64,
        max_timestamp: i64,
        payload: &[u8],
    ) {
        let length = i32::try_from(BATCH_HEADER_SIZE - LOG_OVERHEAD + payload.len());
        let length = length.expect("a batch is shorter than 2 GiB");
        self.bytes[LENGTH..][..4].copy_from_slice(&length.to_be_bytes());
        self.bytes[ATTRIBUTES..][..2].copy_from_slice(&attributes.0.to_be_bytes());
        self.bytes[BASE_TIMESTAMP..][..8].copy_from_slice(&base_timestamp.to_be_bytes());
        self.bytes[MAX_TIMESTAMP..][..8].copy_from_slice(&max_timestamp.to_be_bytes());

        let crc = crc32c_of_two(&self.bytes[ATTRIBUTES..], payload);
        self.bytes[CRC..][..4].copy_from_slice(&crc.to_be_bytes());
    }
}

impl std::fmt::Debug for BatchHeader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.view().fmt(f)
    }
}

/// Sets the base offset and leader epoch of the batch at the start of `bytes`, in place.
///
/// # Panics
/// If `bytes` is shorter than a header.
pub fn stamp(bytes: &mut [u8], base_offset: Offset, partition_leader_epoch: LeaderEpoch) {
    assert!(bytes.len() >= BATCH_HEADER_SIZE, "only a parsed batch is stamped");
    bytes[BASE_OFFSET..][..8].copy_from_slice(&base_offset.0.to_be_bytes());
    bytes[PARTITION_LEADER_EPOCH..][..4].copy_from_slice(&partition_leader_epoch.0.to_be_bytes());
}

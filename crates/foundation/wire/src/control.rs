//! Control records: transaction markers and KRaft records, which consumers do not return to applications.
//!
//! ```text
//! key:   version i16 = 0 | type i16
//! value: of a transaction marker: version i16 = 0 | coordinator epoch i32
//!        of a KRaft record: the message itself, which starts with its version (see `protocol`)
//! ```
//! A transaction marker is the only record of its batch. That batch has the producer id and epoch, no
//! sequence, and both the transactional and the control flag.

use base::ids::{ProducerEpoch, ProducerId, Sequence};
use bytes::Bytes;

use crate::builder::BatchBuilder;
use crate::compress::Compression;

/// The type of a control record, stored in its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ControlRecordType {
    /// The producer's transaction is aborted.
    Abort,
    /// The producer's transaction is committed.
    Commit,
    /// A leader of the quorum was elected (KIP-595).
    LeaderChange,
    /// A snapshot begins (KIP-630).
    SnapshotHeader,
    /// A snapshot is complete (KIP-630).
    SnapshotFooter,
    /// `kraft.version` changes (KIP-853).
    KRaftVersion,
    /// The voters of the quorum change (KIP-853).
    KRaftVoters,
}

/// A malformed control record key or value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed control record: {0}")]
pub struct MalformedControlRecord(&'static str);

impl ControlRecordType {
    /// All types, ordered by id.
    pub const ALL: [Self; 7] = [
        Self::Abort,
        Self::Commit,
        Self::LeaderChange,
        Self::SnapshotHeader,
        Self::SnapshotFooter,
        Self::KRaftVersion,
        Self::KRaftVoters,
    ];

    /// Returns the type id stored in the key.
    pub fn id(self) -> i16 {
        self as i16
    }

    /// Returns the record key for this type.
    pub fn key(self) -> [u8; 4] {
        let [high, low] = self.id().to_be_bytes();
        [0, 0, high, low]
    }

    /// Parses a key. Returns `None` for an unknown type, which readers skip.
    ///
    /// # Errors
    /// The key is too short or its version is negative. Later versions may only append fields.
    pub fn of_key(key: &[u8]) -> Result<Option<Self>, MalformedControlRecord> {
        let Some(&[v0, v1, high, low]) = key.first_chunk() else {
            return Err(MalformedControlRecord("key of less than four bytes"));
        };
        if i16::from_be_bytes([v0, v1]) < 0 {
            return Err(MalformedControlRecord("negative key version"));
        }
        let id = i16::from_be_bytes([high, low]);
        Ok(usize::try_from(id).ok().and_then(|id| Self::ALL.get(id).copied()))
    }

    /// Returns whether a record of this type ends a transaction.
    pub fn is_marker(self) -> bool {
        matches!(self, Self::Abort | Self::Commit)
    }
}

/// The value of a transaction marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndTxnMarker {
    /// The transaction coordinator's epoch. A marker with a lower epoch than the producer's last marker is
    /// fenced.
    pub coordinator_epoch: i32,
}

impl EndTxnMarker {
    /// Returns the encoded record value.
    pub fn value(self) -> [u8; 6] {
        let [a, b, c, d] = self.coordinator_epoch.to_be_bytes();
        [0, 0, a, b, c, d]
    }

    /// Parses a record value, ignoring fields that later versions append.
    ///
    /// # Errors
    /// The value is too short or its version is negative.
    pub fn of_value(value: &[u8]) -> Result<Self, MalformedControlRecord> {
        let Some(&[v0, v1, a, b, c, d]) = value.first_chunk() else {
            return Err(MalformedControlRecord("marker value of less than six bytes"));
        };
        if i16::from_be_bytes([v0, v1]) < 0 {
            return Err(MalformedControlRecord("negative marker version"));
        }
        Ok(Self { coordinator_epoch: i32::from_be_bytes([a, b, c, d]) })
    }
}

/// Returns a builder for an uncompressed control batch. Record keys come from [`ControlRecordType::key`].
pub fn control_batch() -> BatchBuilder {
    BatchBuilder::new(Compression::None).control(true)
}

/// Returns a transaction marker batch. The log assigns its offset and leader epoch.
pub fn end_txn_batch(
    timestamp: i64,
    producer_id: ProducerId,
    producer_epoch: ProducerEpoch,
    committed: bool,
    marker: EndTxnMarker,
) -> Bytes {
    let kind = if committed { ControlRecordType::Commit } else { ControlRecordType::Abort };
    let builder = control_batch().transactional(true);
    let mut builder = builder.producer(producer_id, producer_epoch, Sequence::NONE);
    builder.append(timestamp, Some(&kind.key()), Some(&marker.value()), &[]);
    builder.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_name_their_type() {
        for kind in ControlRecordType::ALL {
            assert_eq!(ControlRecordType::of_key(&kind.key()), Ok(Some(kind)));
        }
        let check = |key: &[u8], expect: Option<Option<ControlRecordType>>| {
            assert_eq!(ControlRecordType::of_key(key).ok(), expect, "{key:?}");
        };
        check(&[0, 0, 0, 7], Some(None));
        check(&[0, 0, 0xff, 0xff], Some(None));
        check(&[0, 9, 0, 1, 5, 5], Some(Some(ControlRecordType::Commit)));
        check(&[0xff, 0xff, 0, 1], None);
        check(&[0, 0, 0], None);
    }

    #[test]
    fn markers_carry_the_coordinators_epoch() {
        let marker = EndTxnMarker { coordinator_epoch: 77 };
        assert_eq!(EndTxnMarker::of_value(&marker.value()), Ok(marker));
        assert_eq!(EndTxnMarker::of_value(&[0, 3, 0, 0, 0, 77, 1]), Ok(marker));
        assert!(EndTxnMarker::of_value(&[0xff, 0xff, 0, 0, 0, 77]).is_err());
        assert!(EndTxnMarker::of_value(&[0, 0, 0, 0, 77]).is_err());
    }
}

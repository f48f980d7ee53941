//! Typed records of `__consumer_offsets`.
//!
//! ```text
//! key      | type i16 | key |
//! value    | version i16 | value |          a null value is a tombstone
//! ```

use bytes::Bytes;
use wire::output::{EncodeError, Output};
use wire::reader::{DecodeError, Reader};

use crate::message::Message;
use crate::records::*;

include!(concat!(env!("OUT_DIR"), "/group_record.rs"));

impl GroupRecord {
    /// Decodes a record. Returns `None` for an unknown record type, which readers skip.
    ///
    /// # Errors
    /// The bytes are malformed, or the value has an unknown version.
    pub fn decode(key: Bytes, value: Option<Bytes>) -> Result<Option<Self>, DecodeError> {
        let mut key = Reader::new(key);
        let record_type = key.i16()?;
        Self::read(record_type, &mut key, value)
    }

    /// Encodes the key, then the value at `version`. Returns the position at which the value starts, or `None` for a
    /// tombstone.
    ///
    /// # Errors
    /// When the version is unknown or cannot carry the value.
    pub fn encode(&self, version: i16, out: &mut Output) -> Result<Option<usize>, EncodeError> {
        self.write(version, out)
    }
}

pub(crate) fn read_key<K: Message>(key: &mut Reader) -> Result<K, DecodeError> {
    K::decode(key, 0)
}

pub(crate) fn read_value<V: Message>(value: Option<Bytes>) -> Result<Option<V>, DecodeError> {
    let Some(value) = value else { return Ok(None) };
    let mut value = Reader::new(value);
    let version = value.i16()?;
    V::decode(&mut value, version).map(Some)
}

/// Writes a record's type and key, then its version and value. Returns the position at which the value starts, or
/// `None` for a tombstone.
pub(crate) fn write_keyed<K: Message, V: Message>(
    record_type: i16,
    key: &K,
    value: Option<&V>,
    version: i16,
    out: &mut Output,
) -> Result<Option<usize>, EncodeError> {
    out.put_i16(record_type);
    key.encode(0, out)?;
    let Some(value) = value else { return Ok(None) };
    let begin = out.len();
    out.put_i16(version);
    value.encode(version, out)?;
    Ok(Some(begin))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::offset_commit_key::OffsetCommitKey;
    use crate::records::offset_commit_value::OffsetCommitValue;

    fn round_trip(record: &GroupRecord, version: i16) -> Option<GroupRecord> {
        let mut out = Output::new();
        let begin = record.encode(version, &mut out).unwrap();
        let bytes = out.to_bytes().unwrap();
        let key = bytes.slice(..begin.unwrap_or(bytes.len()));
        GroupRecord::decode(key, begin.map(|begin| bytes.slice(begin..))).unwrap()
    }

    #[test]
    fn a_record_comes_back_with_and_without_its_value() {
        let key = OffsetCommitKey { group: "g".into(), topic: "t".into(), partition: 3 };
        let value = OffsetCommitValue { offset: 7, leader_epoch: 2, ..OffsetCommitValue::default() };
        for value in [Some(value), None] {
            let record = GroupRecord::OffsetCommit(key.clone(), value);
            assert_eq!(round_trip(&record, 4), Some(record));
        }
    }

    #[test]
    fn an_unknown_type_is_passed_over_and_an_unknown_version_is_not() {
        let decode = |key: &'static [u8], value: &'static [u8]| {
            GroupRecord::decode(Bytes::from_static(key), Some(Bytes::from_static(value)))
        };
        assert_eq!(decode(b"\x00\x63whatever", b"\x00\x00"), Ok(None));
        assert!(decode(b"\x00\x01\x00\x01g\x00\x01t\x00\x00\x00\x00", b"\x00\x09").is_err());
        assert!(decode(b"\x00", b"").is_err());
    }
}

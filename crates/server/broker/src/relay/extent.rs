//! Where records are in the store, and how a Fetch carries that.
//!
//! A follower that can read the store sends [`READS_STORE`] as its `rack_id`, which Apache Kafka and earlier releases
//! read only from consumers. The `records` of a partition may then be a list of extents:
//!
//! ```text
//!  "\xffottla-extents-1"   (broker: i32  run: u128  number: u64  position: u32  length: u32  crc: u32)…
//! ```
//! No record batch begins with those bytes, because its base offset would be negative.

use std::ops::Range;

use base::ids::NodeId;
use bytes::{Buf, BufMut, Bytes};

use super::Failure;

/// The `rack_id` of a follower's Fetch that accepts extents.
pub const READS_STORE: &str = "ottla-extents-1";

const MAGIC: &[u8] = b"\xffottla-extents-1";
const ENTRY_BYTES: usize = 40;

/// The name of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ObjectId {
    pub(super) broker: NodeId,
    /// A random number for each process, so that neither a restart nor another cluster reuses a key.
    pub(super) run: u128,
    pub(super) number: u64,
}

/// Whole batches of one partition, in an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Extent {
    pub(super) object: ObjectId,
    pub(super) position: u32,
    pub(super) length: u32,
    /// The CRC-32C of all the extent's bytes. A batch's own CRC omits the base offset and the leader epoch.
    pub(super) crc: u32,
}

/// Extents with consecutive records.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct ExtentList(pub(super) Vec<Extent>);

impl ObjectId {
    pub(super) fn key(self, folder: &str) -> String {
        format!("{folder}{}/{:032x}/{}", self.broker, self.run, self.number)
    }
}

impl Extent {
    pub(super) fn range(&self) -> Range<u64> {
        let start = u64::from(self.position);
        start..start + u64::from(self.length)
    }
}

impl ExtentList {
    /// Returns the size of the records.
    pub(crate) fn record_bytes(&self) -> usize {
        self.0.iter().map(|extent| extent.length as usize).sum()
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut bytes = MAGIC.to_vec();
        for extent in &self.0 {
            bytes.put_i32(extent.object.broker.0);
            bytes.put_u128(extent.object.run);
            bytes.put_u64(extent.object.number);
            bytes.put_u32(extent.position);
            bytes.put_u32(extent.length);
            bytes.put_u32(extent.crc);
        }
        bytes.into()
    }

    /// Returns whether a `records` field has extents instead of batches.
    pub(super) fn is_in(records: &[u8]) -> bool {
        records.starts_with(MAGIC)
    }

    pub(super) fn decode(records: &[u8]) -> Result<Self, Failure> {
        let mut entries = records.strip_prefix(MAGIC).ok_or(Failure::InvalidExtents)?;
        if !entries.len().is_multiple_of(ENTRY_BYTES) {
            return Err(Failure::InvalidExtents);
        }
        let mut extents = Vec::new();
        while !entries.is_empty() {
            let broker = NodeId(entries.get_i32());
            let object = ObjectId { broker, run: entries.get_u128(), number: entries.get_u64() };
            extents.push(Extent {
                object,
                position: entries.get_u32(),
                length: entries.get_u32(),
                crc: entries.get_u32(),
            });
        }
        Ok(Self(extents))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_keeps_its_encoding_and_a_cut_one_is_refused() {
        let object = ObjectId { broker: NodeId(1), run: 2, number: 3 };
        let list = ExtentList(vec![Extent { object, position: 4, length: 5, crc: 6 }]);
        let words = [1_u32, 0, 0, 0, 2, 0, 3, 4, 5, 6].map(u32::to_be_bytes);
        let encoded = [b"\xffottla-extents-1", words.as_flattened()].concat();
        assert_eq!(list.encode(), encoded);
        assert_eq!(ExtentList::decode(&encoded).unwrap(), list);
        assert_eq!(object.key("ottla-relay/"), "ottla-relay/1/00000000000000000000000000000002/3");
        for length in (0..encoded.len()).filter(|length| *length != MAGIC.len()) {
            assert!(ExtentList::decode(&encoded[..length]).is_err(), "{length}");
        }
    }
}

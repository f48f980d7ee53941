//! `.txnindex`: the aborted transactions whose marker is in the segment, for `read_committed` consumers.
//!
//! ```text
//!  0       2             10             18            26                   34
//!  +-------+-------------+--------------+-------------+--------------------+
//!  |version| producer id | first offset | last offset | last stable offset |     last: that of the marker
//!  |i16 = 0|             |              |             | after the marker   |
//!  +-------+-------------+--------------+-------------+--------------------+
//! ```
//! Entries are ordered by marker offset. A segment without aborts has no file.

use base::ids::{Offset, ProducerId};
use bytes::Bytes;
use wire::reader::Reader;

/// The size of an entry in bytes.
pub(crate) const ENTRY_SIZE: usize = 34;
const VERSION: i16 = 0;

/// An aborted transaction, whose records a `read_committed` consumer skips.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTransaction {
    /// The producer id.
    pub producer_id: ProducerId,
    /// The offset of the transaction's first record.
    pub first_offset: Offset,
    /// The offset of the transaction's abort marker.
    pub last_offset: Offset,
    /// The last stable offset after the abort.
    pub last_stable: Offset,
}

impl AbortedTransaction {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&VERSION.to_be_bytes());
        for number in [self.producer_id.0, self.first_offset.0, self.last_offset.0, self.last_stable.0] {
            out.extend_from_slice(&number.to_be_bytes());
        }
    }

    /// Encodes `transactions` as the consecutive entries of a file.
    pub(crate) fn encode_all(transactions: &[Self]) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(transactions.len() * ENTRY_SIZE);
        for transaction in transactions {
            transaction.encode(&mut bytes);
        }
        bytes
    }

    /// Decodes the complete entries of a file, up to the first entry with an unknown version.
    pub(crate) fn decode_all(bytes: Vec<u8>) -> Vec<Self> {
        let count = bytes.len() / ENTRY_SIZE;
        let mut reader = Reader::new(Bytes::from(bytes));
        let mut entry = || -> Option<Self> {
            if reader.i16().ok()? != VERSION {
                return None;
            }
            Some(Self {
                producer_id: ProducerId(reader.i64().ok()?),
                first_offset: Offset(reader.i64().ok()?),
                last_offset: Offset(reader.i64().ok()?),
                last_stable: Offset(reader.i64().ok()?),
            })
        };
        (0..count).map_while(|_| entry()).collect()
    }
}

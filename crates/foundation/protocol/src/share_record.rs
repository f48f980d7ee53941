//! Records of `__share_group_state`, in the layout of [`crate::group_record`].

use bytes::Bytes;
use wire::output::{EncodeError, Output};
use wire::reader::{DecodeError, Reader};

use crate::group_record::{read_key, read_value, write_keyed};
use crate::records::*;

include!(concat!(env!("OUT_DIR"), "/share_record.rs"));

impl ShareRecord {
    /// Decodes a record. Returns `None` for an unknown record type.
    ///
    /// # Errors
    /// The bytes are malformed, or the value has an unknown version.
    pub fn decode(key: Bytes, value: Option<Bytes>) -> Result<Option<Self>, DecodeError> {
        let mut key = Reader::new(key);
        let record_type = key.i16()?;
        Self::read(record_type, &mut key, value)
    }

    /// Encodes the key, then the value. Returns the position at which the value starts, or `None` for a tombstone.
    ///
    /// # Errors
    /// A field is too long.
    pub fn encode(&self, out: &mut Output) -> Result<Option<usize>, EncodeError> {
        self.write(0, out)
    }
}

//! Records of `__transaction_state`. Each holds the complete metadata of one transactional id.
//!
//! ```text
//! key      | type i16 = 0 | transactional id |
//! value    | version i16 | value |              a null value is a tombstone
//! ```

use std::sync::Arc;

use bytes::Bytes;
use protocol::Message;
use protocol::records::transaction_log_key::TransactionLogKey;
use protocol::records::transaction_log_value::TransactionLogValue;
use protocol::{DecodeError, EncodeError};
use wire::output::Output;
use wire::reader::Reader;

use crate::TransactionalId;

/// The record type in the key. The transaction log has no other type.
const TYPE: i16 = 0;

/// A record of the transaction log.
#[derive(Clone, Debug, PartialEq)]
pub struct Record {
    /// The transactional id, which is the key.
    pub id: TransactionalId,
    /// The version of the value. Only version 1 is flexible.
    pub version: i16,
    /// The transaction's metadata, or `None` for a tombstone.
    pub value: Option<TransactionLogValue>,
}

impl Record {
    /// Decodes a record. Returns `None` for an unknown record type, which readers skip.
    ///
    /// # Errors
    /// The bytes are malformed, or the value has an unknown version.
    pub fn decode(key: Bytes, value: Option<Bytes>) -> Result<Option<Self>, DecodeError> {
        let mut key = Reader::new(key);
        if key.i16()? != TYPE {
            return Ok(None);
        }
        let id = Arc::from(TransactionLogKey::decode(&mut key, 0)?.transactional_id);

        let Some(value) = value else { return Ok(Some(Self { id, version: 0, value: None })) };
        let mut value = Reader::new(value);
        let version = value.i16()?;
        Ok(Some(Self { id, version, value: Some(TransactionLogValue::decode(&mut value, version)?) }))
    }

    /// Encodes the key followed by the value. Returns the position of the value, or `None` for a tombstone.
    ///
    /// # Errors
    /// The version is unknown or cannot represent the value.
    pub fn encode(&self, out: &mut Output) -> Result<Option<usize>, EncodeError> {
        out.put_i16(TYPE);
        TransactionLogKey { transactional_id: self.id.to_string() }.encode(0, out)?;

        let Some(value) = &self.value else { return Ok(None) };
        let begin = out.len();
        out.put_i16(self.version);
        value.encode(self.version, out)?;
        Ok(Some(begin))
    }
}

//! Records of `__transaction_state`: all that is known of a transactional id, anew with each change.
//!
//! ```text
//! key      | type i16 = 0 | transactional id |
//! value    | version i16 | value |              no value: the id is forgotten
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

/// The only type of record.
const TYPE: i16 = 0;

/// What is said of a transactional id.
#[derive(Clone, Debug, PartialEq)]
pub struct Record {
    /// Whose.
    pub id: TransactionalId,
    /// In which form it is written; only the newer one is flexible.
    pub version: i16,
    /// What is known from now on; nothing: it is forgotten.
    pub value: Option<TransactionLogValue>,
}

impl Record {
    /// Reads a record; `None` for a type that this version of Kafka does not know, which readers pass over.
    ///
    /// # Errors
    /// When the bytes are no such record, or its value has an unknown version.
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

    /// Writes the key and behind it the value; where the value begins, if there is one.
    ///
    /// # Errors
    /// When the version is unknown or cannot carry the value.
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

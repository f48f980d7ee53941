//! The KAFKA format: a single number, string or byte array, as written by Kafka's serializers.

use bytes::Bytes;
use formats::codec::CodecError;

use super::Codec;
use crate::data::types::SqlType;
use crate::data::value::Value;

pub(super) struct Kafka(pub(super) Option<SqlType>);

impl Codec for Kafka {
    fn is_verbatim(&self) -> bool {
        true
    }

    fn write(&self, values: &[Value]) -> Result<Option<Bytes>, CodecError> {
        Ok(match values.first() {
            None | Some(Value::Null) => None,
            Some(Value::Integer(number)) => Some(Bytes::copy_from_slice(&number.to_be_bytes())),
            Some(Value::Bigint(number)) => Some(Bytes::copy_from_slice(&number.to_be_bytes())),
            Some(Value::Double(number)) => Some(Bytes::copy_from_slice(&number.to_be_bytes())),
            Some(Value::String(text)) => Some(Bytes::copy_from_slice(text.as_bytes())),
            Some(Value::Bytes(bytes)) => Some(bytes.clone()),
            Some(other) => return Err(CodecError::new(format!("the KAFKA format cannot hold {other:?}"))),
        })
    }

    fn read(&self, bytes: &Bytes) -> Result<Vec<Value>, CodecError> {
        fn array<const N: usize>(bytes: &[u8]) -> Result<[u8; N], CodecError> {
            bytes
                .try_into()
                .map_err(|_| CodecError::new(format!("{} bytes where {N} are expected", bytes.len())))
        }
        let Some(kind) = &self.0 else { return Ok(Vec::new()) };
        Ok(vec![match kind {
            SqlType::Integer => Value::Integer(i32::from_be_bytes(array(bytes)?)),
            SqlType::Bigint => Value::Bigint(i64::from_be_bytes(array(bytes)?)),
            SqlType::Double => Value::Double(f64::from_be_bytes(array(bytes)?)),
            SqlType::Bytes => Value::Bytes(bytes.clone()),
            _ => Value::text(std::str::from_utf8(bytes).map_err(|error| error.to_string())?),
        }])
    }

    fn read_used(&self, bytes: &Bytes, used: &[bool], values: &mut Vec<Value>) -> Result<(), CodecError> {
        if used == [false] && self.0 == Some(SqlType::String) && bytes.is_ascii() {
            values.clear();
            values.push(Value::Null);
            return Ok(());
        }
        self.read(bytes).map(|read| *values = read)
    }

    fn is_null(&self, values: &[Value]) -> bool {
        values.first().is_none_or(Value::is_null)
    }
}

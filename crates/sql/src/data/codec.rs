//! The encoding of keys and rows in state stores and repartition topics. Values are tagged, so no schema is
//! needed.
//!
//! ```text
//! row   n values                key   window flag (0 none, 1 with start i64 and end i64) | n values
//! value tag | bytes             numbers are big-endian, lengths are varints
//! ```
//! Invariant: equal keys have equal bytes. Each number in a key must therefore have the type of its column.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use num_bigint::BigInt;
use streams::{BoxError, DefaultSerde, Serde, SerdeRef};

use super::decimal::Decimal;
use super::slab;
use super::value::{Key, Row, Span, Value};

const TRUNCATED: &str = "a truncated value";

/// Appends a length as an unsigned varint.
fn put_length(out: &mut Vec<u8>, mut length: usize) {
    while length >= 0x80 {
        out.push(length as u8 | 0x80);
        length >>= 7;
    }
    out.push(length as u8);
}

fn take_length(bytes: &mut impl Buf) -> Result<usize, BoxError> {
    let mut length = 0_usize;
    for shift in (0..35).step_by(7) {
        let byte = bytes.try_get_u8()?;
        length |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(length);
        }
    }
    Err("unterminated length varint".into())
}

fn put_bytes(out: &mut Vec<u8>, tag: u8, bytes: &[u8]) {
    out.push(tag);
    put_length(out, bytes.len());
    out.put_slice(bytes);
}

fn take_bytes(bytes: &mut impl Buf) -> Result<Bytes, BoxError> {
    let length = take_length(bytes)?;
    if length > bytes.remaining() {
        return Err(TRUNCATED.into());
    }
    Ok(bytes.copy_to_bytes(length))
}

fn put_all(out: &mut Vec<u8>, tag: u8, values: &[Value]) {
    out.push(tag);
    put_length(out, values.len());
    values.iter().for_each(|value| put(out, value));
}

/// Appends a value with its tag, which is one byte that names the type. A boolean is only a tag: 1 for false, 2 for
/// true.
pub(crate) fn put(out: &mut Vec<u8>, value: &Value) {
    match value {
        Value::Null => out.push(0),
        Value::Boolean(truth) => out.push(1 + u8::from(*truth)),
        Value::Integer(number) => {
            out.push(3);
            out.put_i32(*number);
        }
        Value::Bigint(number) => {
            out.push(4);
            out.put_i64(*number);
        }
        Value::Double(number) => {
            out.push(5);
            out.put_f64(*number);
        }
        Value::Decimal(number) => {
            out.push(6);
            out.put_u32(number.scale);
            let digits = number.unscaled.to_signed_bytes_be();
            put_length(out, digits.len());
            out.put_slice(&digits);
        }
        Value::String(text) => put_bytes(out, 7, text.as_bytes()),
        Value::Bytes(bytes) => put_bytes(out, 8, bytes),
        Value::Date(days) => {
            out.push(9);
            out.put_i32(*days);
        }
        Value::Time(millis) => {
            out.push(10);
            out.put_i32(*millis);
        }
        Value::Timestamp(millis) => {
            out.push(11);
            out.put_i64(*millis);
        }
        Value::Array(items) => put_all(out, 12, items),
        Value::Struct(fields) => put_all(out, 13, fields),
        Value::Map(entries) => {
            out.push(14);
            put_length(out, entries.len());
            for (key, value) in entries.iter() {
                put(out, key);
                put(out, value);
            }
        }
    }
}

/// Reads a count and then that many items. Never allocates for more items than the remaining bytes could hold.
fn take_many<B: Buf, T>(
    bytes: &mut B,
    take_item: impl Fn(&mut B) -> Result<T, BoxError>,
) -> Result<Vec<T>, BoxError> {
    let count = take_length(bytes)?;
    let mut items = Vec::with_capacity(count.min(bytes.remaining()));
    for _ in 0..count {
        items.push(take_item(bytes)?);
    }
    Ok(items)
}

/// Reads one tagged value. `bytes` must be contiguous, because a string is read from a single chunk.
pub(crate) fn take(bytes: &mut impl Buf) -> Result<Value, BoxError> {
    Ok(match bytes.try_get_u8()? {
        0 => Value::Null,
        1 => Value::Boolean(false),
        2 => Value::Boolean(true),
        3 => Value::Integer(bytes.try_get_i32()?),
        4 => Value::Bigint(bytes.try_get_i64()?),
        5 => Value::Double(bytes.try_get_f64()?),
        6 => {
            let scale = bytes.try_get_u32()?;
            let digits = take_bytes(bytes)?;
            Value::Decimal(Arc::new(Decimal { unscaled: BigInt::from_signed_bytes_be(&digits), scale }))
        }
        7 => {
            let length = take_length(bytes)?;
            let text = std::str::from_utf8(bytes.chunk().get(..length).ok_or(TRUNCATED)?)?.into();
            bytes.advance(length);
            Value::String(text)
        }
        8 => Value::Bytes(take_bytes(bytes)?),
        9 => Value::Date(bytes.try_get_i32()?),
        10 => Value::Time(bytes.try_get_i32()?),
        11 => Value::Timestamp(bytes.try_get_i64()?),
        12 => Value::Array(take_many(bytes, take)?.into()),
        13 => Value::Struct(take_many(bytes, take)?.into()),
        14 => Value::Map(take_many(bytes, |bytes| Ok((take(bytes)?, take(bytes)?)))?.into()),
        tag => return Err(format!("unknown value tag {tag}").into()),
    })
}

/// Encodes a row.
pub(crate) fn encode(values: &[Value]) -> Vec<u8> {
    let mut out = Vec::with_capacity(12 * values.len());
    values.iter().for_each(|value| put(&mut out, value));
    out
}

/// Decodes a row that [`encode`] wrote.
pub(crate) fn decode(mut bytes: &[u8]) -> Result<Vec<Value>, BoxError> {
    let mut values = Vec::new();
    while !bytes.is_empty() {
        values.push(take(&mut bytes)?);
    }
    Ok(values)
}

/// The default serde of rows and keys.
struct Binary;

impl Serde<Row> for Binary {
    fn serialize(&self, _topic: &str, row: &Row) -> Result<Bytes, BoxError> {
        Ok(slab::serialize(|out| row.0.iter().for_each(|value| put(out, value))))
    }

    fn deserialize(&self, _topic: &str, bytes: &Bytes) -> Result<Row, BoxError> {
        let mut row = Vec::with_capacity(bytes.len().min(12));
        let mut bytes = bytes.clone();
        while !bytes.is_empty() {
            row.push(take(&mut bytes)?);
        }
        Ok(Row(row))
    }
}

impl Serde<Key> for Binary {
    fn serialize(&self, _topic: &str, key: &Key) -> Result<Bytes, BoxError> {
        let mut out = Vec::with_capacity(16 * key.columns.len() + 17);
        match key.window {
            None => out.push(0),
            Some(Span { start, end }) => {
                out.push(1);
                out.put_i64(start);
                out.put_i64(end);
            }
        }
        key.columns.iter().for_each(|value| put(&mut out, value));
        Ok(out.into())
    }

    fn deserialize(&self, _topic: &str, bytes: &Bytes) -> Result<Key, BoxError> {
        let (mut bytes, mut columns) = (bytes.clone(), Vec::new());
        let window = match bytes.try_get_u8()? {
            0 => None,
            _ => Some(Span { start: bytes.try_get_i64()?, end: bytes.try_get_i64()? }),
        };
        while !bytes.is_empty() {
            columns.push(take(&mut bytes)?);
        }
        Ok(Key { columns, window })
    }
}

/// A serde that normalizes the doubles in a key before encoding it, so that equal keys have equal bytes.
struct Normalizing;

impl Serde<Key> for Normalizing {
    fn serialize(&self, topic: &str, key: &Key) -> Result<Bytes, BoxError> {
        let may_have_doubles = key
            .columns
            .iter()
            .any(|value| matches!(value, Value::Double(_) | Value::Array(_) | Value::Struct(_)));
        if !may_have_doubles {
            return Binary.serialize(topic, key);
        }

        let mut key = key.clone();
        key.columns.iter_mut().for_each(super::value::normalize);
        Binary.serialize(topic, &key)
    }

    fn deserialize(&self, topic: &str, bytes: &Bytes) -> Result<Key, BoxError> {
        Binary.deserialize(topic, bytes)
    }
}

/// Like the default serde, but [normalizes](super::value::normalize) each key before encoding it.
pub(crate) fn normalizing_keys() -> SerdeRef<Key> {
    Arc::new(Normalizing)
}

impl DefaultSerde for Row {
    fn default_serde() -> SerdeRef<Self> {
        Arc::new(Binary)
    }
}

impl DefaultSerde for Key {
    fn default_serde() -> SerdeRef<Self> {
        Arc::new(Binary)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_written_is_read() {
        let row = Row(vec![
            Value::Null,
            Value::Boolean(true),
            Value::Integer(-1),
            Value::Double(1.5),
            Value::decimal("-12.345".parse().unwrap()),
            Value::text("é"),
            Value::Bytes(Bytes::from_static(b"\0\xff")),
            Value::Array([Value::Date(1), Value::Time(2)].into()),
            Value::Map([(Value::text("k"), Value::Timestamp(3))].into()),
            Value::Struct([Value::Bigint(4)].into()),
        ]);
        let bytes = Row::default_serde().serialize("t", &row).unwrap();
        assert_eq!(Row::default_serde().deserialize("t", &bytes).unwrap(), row);
        for end in 0..bytes.len() {
            // Truncated input gives an error or a shorter row, never a panic.
            let _ = Row::default_serde().deserialize("t", &bytes.slice(..end));
        }
        let key = Key { columns: row.0, window: Some(Span { start: 5, end: 6 }) };
        let bytes = Key::default_serde().serialize("t", &key).unwrap();
        assert_eq!(Key::default_serde().deserialize("t", &bytes).unwrap(), key);
    }
}

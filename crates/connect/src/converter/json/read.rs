//! JSON to values without a schema: whole numbers are `Int64`, others `Float64`, objects maps with text keys.
//! A number that neither type can hold is a `Decimal`.

use std::cell::{Cell, OnceCell};
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::de::{Read, SliceRead, StrRead};

use crate::data::{Decimal, Map, Value};
use crate::error::{Error, Result};

/// Reads one document. Depth is limited by serde_json.
pub(super) fn parse(bytes: &[u8]) -> Result<Value> {
    // Checking the UTF-8 of the whole document once is cheaper than checking each string.
    match std::str::from_utf8(bytes) {
        Ok(text) => parse_from(StrRead::new(text), bytes),
        Err(_) => parse_from(SliceRead::new(bytes), bytes),
    }
}

fn parse_from<'de>(reader: impl Read<'de>, bytes: &[u8]) -> Result<Value> {
    let mut deserializer = serde_json::Deserializer::new(reader);
    let numbers = Numbers { rest: Cell::new(bytes), skipped: Cell::new(0), are_short: OnceCell::new() };
    let value =
        Json(&numbers).deserialize(&mut deserializer).and_then(|value| deserializer.end().map(|()| value));
    value.map_err(|error| {
        Error::data(format!(
            "Converting byte[] to Kafka Connect data failed due to serialization error: {error}"
        ))
    })
}

/// Finds the source text of a number, which serde does not pass on. The input is scanned only as far as it has floats.
struct Numbers<'a> {
    rest: Cell<&'a [u8]>,
    /// How many numbers serde has visited since the last scan. The next scan passes over that many.
    skipped: Cell<usize>,
    /// Whether no number has more than 14 digits.
    are_short: OnceCell<bool>,
}

impl<'a> Numbers<'a> {
    fn skip(&self) {
        self.skipped.set(self.skipped.get() + 1);
    }

    /// Returns whether serde's value is certainly the nearest float to the number, so that the source text is not
    /// needed. That holds if both the digits and their power of ten are exact as floats.
    fn is_exact(&self, value: f64) -> bool {
        let are_short = self.are_short.get_or_init(|| {
            // Any run of 15 digits covers one of these 8-byte chunks completely.
            let (chunks, _) = self.rest.get().as_chunks::<8>();
            !chunks.iter().any(|chunk| chunk.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'.')))
        });
        *are_short && (1e-7..1e22).contains(&value.abs())
    }

    /// Returns the text of the next number in the input, and skips everything before it.
    fn next(&self) -> Option<&'a [u8]> {
        let (rest, mut at, mut in_string) = (self.rest.get(), 0, false);
        loop {
            match rest.get(at)? {
                b'"' => in_string = !in_string,
                b'\\' => at += 1,
                b'-' | b'0'..=b'9' if !in_string => break,
                _ => {}
            }
            at += 1;
        }

        let length =
            rest[at..].iter().take_while(|byte| byte.is_ascii_digit() || b"+-.eE".contains(byte)).count();
        self.rest.set(&rest[at + length..]);
        Some(&rest[at..at + length])
    }

    /// Returns the exact value of the number that serde is visiting, from its source text.
    fn current(&self) -> Option<Value> {
        let text = std::str::from_utf8(std::iter::from_fn(|| self.next()).nth(self.skipped.take())?).ok()?;
        let float: f64 = text.parse().ok()?;
        let is_integer = !text.contains(['.', 'e', 'E']);
        if text.len() <= 16 || text.contains(['e', 'E']) || !is_integer && float.to_string() == text {
            return Some(Value::Float64(float));
        }

        // The number is long. It stays a float only if it differs from that float by trailing zeros.
        let exact: Decimal = text.parse().ok()?;
        let is_padded = || !is_integer && exact.normalized().to_plain_string() == float.to_string();
        Some(if is_padded() { Value::Float64(float) } else { Value::Decimal(exact) })
    }
}

#[derive(Clone, Copy)]
struct Json<'a>(&'a Numbers<'a>);

impl<'de> DeserializeSeed<'de> for Json<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> std::result::Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Json<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E>(self) -> std::result::Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> std::result::Result<Value, E> {
        Ok(Value::Boolean(value))
    }

    fn visit_i64<E>(self, value: i64) -> std::result::Result<Value, E> {
        self.0.skip();
        Ok(Value::Int64(value))
    }

    fn visit_u64<E>(self, value: u64) -> std::result::Result<Value, E> {
        self.0.skip();
        Ok(i64::try_from(value).map_or_else(|_| Decimal::new(value, 0).into(), Value::Int64))
    }

    fn visit_f64<E>(self, value: f64) -> std::result::Result<Value, E> {
        if self.0.is_exact(value) {
            self.0.skip();
            return Ok(Value::Float64(value));
        }
        Ok(self.0.current().unwrap_or(Value::Float64(value)))
    }

    fn visit_str<E>(self, value: &str) -> std::result::Result<Value, E> {
        Ok(Value::String(value.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> std::result::Result<Value, A::Error> {
        let mut values = Vec::new();
        while let Some(value) = access.next_element_seed(self)? {
            values.push(value);
        }
        Ok(Value::Array(values))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> std::result::Result<Value, A::Error> {
        let mut map = Map::new();
        while let Some(key) = access.next_key::<String>()? {
            // Most rows would outgrow the smallest hash table at once, so room is reserved for several fields.
            if map.is_empty() {
                map.reserve(7);
            }
            map.insert(Value::String(key), access.next_value_seed(self)?);
        }
        Ok(Value::Map(Box::new(map)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_float_is_the_nearest_one_to_its_text() {
        for case in 0..5000_usize {
            let digits = format!("{:020}", (case as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15));
            let text = format!("{}.{}e{}", case % 9, &digits[1..2 + case % 19], case as i64 % 71 - 35);
            let json = format!("[0.5,{}{text}]", " ".repeat(case % 8));
            let expected = vec![Value::Float64(0.5), Value::Float64(text.parse().unwrap())];
            assert_eq!(parse(json.as_bytes()).unwrap(), Value::Array(expected), "{json}");
        }
    }

    #[test]
    fn numbers_keep_their_digits() {
        let numbers =
            "1, 0.1, 18446744073709551615, -123456789012345678901, 1234567890123456.78, 0.30000000000000004";
        let read = parse(format!(r#"["7\"8", true, {numbers}]"#).as_bytes()).unwrap();
        assert_eq!(read.to_string(), format!("[7\"8, true, {numbers}]"));
    }
}

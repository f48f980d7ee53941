//! Encodes values as bytes that compare like the values, for sorting, grouping, joining and the keys of stored tables.
//!
//! Invariant: among values of one type, equal values have equal bytes, and no encoding is a prefix of another.

use std::fmt;

use super::decimal::Decimal;
use super::value::Value;

/// The direction of one column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Order {
    pub is_descending: bool,
    pub nulls_first: bool,
}

/// Prints the order as in ORDER BY, omitting what is the default.
impl fmt::Display for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match (self.is_descending, self.nulls_first) {
            (false, false) => "",
            (false, true) => " NULLS FIRST",
            (true, true) => " DESC",
            (true, false) => " DESC NULLS LAST",
        })
    }
}

const NULL_FIRST: u8 = 0;
const PRESENT: u8 = 1;
const NULL_LAST: u8 = 2;

/// Appends a value in the given order.
pub fn put_ordered(out: &mut Vec<u8>, value: &Value, order: Order) {
    if value.is_null() {
        return out.push(if order.nulls_first { NULL_FIRST } else { NULL_LAST });
    }
    let start = out.len() + 1;
    put(out, value);
    if order.is_descending {
        invert(&mut out[start..]);
    }
}

/// Appends a value in ascending order, nulls first.
pub fn put(out: &mut Vec<u8>, value: &Value) {
    out.push(if value.is_null() { NULL_FIRST } else { PRESENT });
    match value {
        Value::Null => {}
        Value::Boolean(truth) => out.push(u8::from(*truth)),
        Value::Integer(number) | Value::Date(number) | Value::Time(number) => put_i64(out, (*number).into()),
        Value::Bigint(number) | Value::Timestamp(number) => put_i64(out, *number),
        Value::Double(number) => {
            // Adding zero turns -0.0 into 0.0.
            let bits = if number.is_nan() { f64::NAN } else { number + 0.0 }.to_bits() as i64;
            put_i64(out, if bits < 0 { bits ^ i64::MAX } else { bits });
        }
        Value::Decimal(number) => put_decimal(out, number),
        Value::String(text) => put_bytes(out, text.as_bytes()),
        Value::Bytes(bytes) => put_bytes(out, bytes),
        Value::Struct(fields) => fields.iter().for_each(|field| put(out, field)),
        Value::Array(items) => put_list(out, items.iter()),
        Value::Map(entries) => {
            let mut sorted: Vec<_> = entries.iter().collect();
            sorted.sort();
            put_list(out, sorted.into_iter().flat_map(|(key, value)| [key, value]));
        }
    }
}

/// Appends a number with its sign bit flipped, so that negative numbers sort first.
pub fn put_i64(out: &mut Vec<u8>, number: i64) {
    out.extend((number ^ i64::MIN).to_be_bytes());
}

/// Appends each item after a byte 1, and ends with a byte 0, so that a list sorts before any longer list that begins
/// with it.
fn put_list<'a>(out: &mut Vec<u8>, items: impl Iterator<Item = &'a Value>) {
    for item in items {
        out.push(1);
        put(out, item);
    }
    out.push(0);
}

/// Appends the bytes and a terminating 0. The bytes 0 and 1 are escaped as `1 1` and `1 2`.
fn put_bytes(out: &mut Vec<u8>, mut bytes: &[u8]) {
    while let Some(at) = bytes.iter().position(|byte| *byte < 2) {
        out.extend_from_slice(&bytes[..at]);
        out.extend([1, bytes[at] + 1]);
        bytes = &bytes[at + 1..];
    }
    out.extend_from_slice(bytes);
    out.push(0);
}

/// Appends the sign, the exponent, and the digits without trailing zeros, so that the scale does not matter.
fn put_decimal(out: &mut Vec<u8>, number: &Decimal) {
    let digits = number.unscaled.magnitude().to_string();
    let significant = digits.trim_end_matches('0');
    if significant.is_empty() {
        return out.push(1);
    }

    out.push(if number.is_negative() { 0 } else { 2 });
    let start = out.len();
    put_i64(out, digits.len() as i64 - i64::from(number.scale));
    put_bytes(out, significant.as_bytes());
    if number.is_negative() {
        invert(&mut out[start..]);
    }
}

fn invert(bytes: &mut [u8]) {
    bytes.iter_mut().for_each(|byte| *byte = !*byte);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_compare_like_their_values() {
        let decimals =
            ["-100", "-99.50", "-99.5", "-0.01", "0.00", "0", "0.001", "0.01", "1.2", "1.25", "10", "10.0"];
        let texts = ["", "\0", "\0\0", "\u{1}", "\u{2}", "a", "a\0", "a\u{1}", "ab", "é"];
        let arrays = [
            &[][..],
            &[Value::Null],
            &[Value::Integer(1)],
            &[Value::Integer(1), Value::Null],
            &[Value::Integer(2)],
        ];
        let columns: [Vec<Value>; 5] = [
            decimals.map(|text| Value::decimal(text.parse().unwrap())).into(),
            texts.map(Value::text).into(),
            [f64::NEG_INFINITY, -2.5, -1e-300, -0.0, 0.0, 1e-300, 3.0, f64::INFINITY, f64::NAN]
                .map(Value::Double)
                .into(),
            vec![
                Value::Bigint(i64::MIN),
                Value::Integer(-1),
                Value::Bigint(-1),
                Value::Integer(0),
                Value::Bigint(i64::MAX),
            ],
            arrays.map(|items| Value::Array(items.into())).into(),
        ];
        for (column, is_descending) in columns.iter().flat_map(|column| [(column, false), (column, true)]) {
            // What follows a value must not change its place.
            let encode = |value: &Value, next: u8| {
                let mut out = Vec::new();
                put_ordered(&mut out, value, Order { is_descending, nulls_first: false });
                out.push(next);
                out
            };
            for (a, b) in column.iter().flat_map(|a| column.iter().map(move |b| (a, b))) {
                let expected = if is_descending { b.cmp(a) } else { a.cmp(b) };
                assert_eq!(encode(a, 255).cmp(&encode(b, 0)), expected.then(255.cmp(&0)), "{a:?} {b:?}");
                assert!(encode(a, 255) < encode(&Value::Null, 0));
            }
        }
    }
}

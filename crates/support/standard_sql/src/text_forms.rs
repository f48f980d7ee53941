//! PostgreSQL's text forms of bytes, UUIDs, arrays and local times.

use datafusion::arrow::datatypes::DataType;
use datafusion::logical_expr::{Expr, ScalarUDF, cast};
use formats::data::cast::display;
use formats::data::types::SqlType;
use formats::data::value::Value;

use crate::error::Error;
use crate::functions::by_row;

/// The cast to UUID, which is text in one spelling.
pub(crate) const UUID: &str = "to_uuid";

fn invalid(kind: &str) -> Error {
    Error::new("22P02", format!("invalid input syntax for type {kind}"))
}

pub(crate) fn uuid() -> ScalarUDF {
    by_row(UUID, 1, SqlType::String, |row| {
        let mut digits = display(&row[0]).trim_matches(['{', '}']).replace('-', "").to_ascii_lowercase();
        if digits.len() != 32 || !digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
            return Err(invalid("uuid"));
        }
        for position in [20, 16, 12, 8] {
            digits.insert(position, '-');
        }
        Ok(Value::text(digits))
    })
}

/// Reads `bytea` in its hexadecimal form, or in its escape form with `\\` and three octal digits.
fn parse_bytes(text: &str) -> Option<Vec<u8>> {
    if let Some(digits) = text.strip_prefix("\\x") {
        return hex::decode(digits).ok();
    }

    let mut bytes = Vec::new();
    let mut rest = text;
    while let Some((plain, escape)) = rest.split_once('\\') {
        let (byte, length) = if escape.starts_with('\\') {
            (b'\\', 1)
        } else {
            (u8::from_str_radix(escape.get(..3)?, 8).ok()?, 3)
        };
        bytes.extend(plain.bytes().chain([byte]));
        rest = &escape[length..];
    }
    bytes.extend(rest.bytes());
    Some(bytes)
}

pub(crate) fn text_to_bytes(text: Expr) -> Expr {
    let read = |row: &[Value]| {
        parse_bytes(&display(&row[0])).map(|bytes| Value::Bytes(bytes.into())).ok_or_else(|| invalid("bytea"))
    };
    by_row("byteain", 1, SqlType::Bytes, read).call(vec![text])
}

fn of_bytes(name: &str, kind: SqlType, bytes: Expr, body: fn(&[u8]) -> Value) -> Expr {
    let call = move |row: &[Value]| {
        if let Value::Bytes(bytes) = &row[0] { Ok(body(bytes)) } else { Err(invalid("bytea")) }
    };
    by_row(name, 1, kind, call).call(vec![bytes])
}

pub(crate) fn bytes_to_text(bytes: Expr) -> Expr {
    of_bytes("byteaout", SqlType::String, bytes, |bytes| Value::text(format!("\\x{}", hex::encode(bytes))))
}

pub(crate) fn byte_count(bytes: Expr) -> Expr {
    of_bytes("byte_count", SqlType::Integer, bytes, |bytes| Value::Integer(bytes.len() as i32))
}

/// Removes the offset from text that is cast to DATE or TIMESTAMP. PostgreSQL ignores the offset there, and Arrow
/// would convert the time to UTC.
pub(crate) fn without_offset(text: Expr) -> Expr {
    let local = |row: &[Value]| {
        let text = row[0].as_str().unwrap_or_default().trim();
        let iso = crate::postgres::dates::with_iso_date(text);
        let text = iso.as_deref().unwrap_or(text);
        let end = text.get(10..).and_then(|time| time.find(['+', '-', 'Z'])).map_or(text.len(), |at| at + 10);
        Ok(Value::text(crate::times::with_seconds(text[..end].trim())))
    };
    by_row("without_offset", 1, SqlType::String, local).call(vec![text])
}

/// Adds units to text that is cast to an interval. Arrow would take a bare number for months, and PostgreSQL takes it
/// for seconds.
pub(crate) fn with_units(interval: Expr) -> Expr {
    let words = |row: &[Value]| Ok(Value::text(crate::times::interval_in_words(&display(&row[0]))));
    by_row("with_units", 1, SqlType::String, words).call(vec![interval])
}

/// Writes `{a,"b c",NULL}`.
pub(crate) fn array_to_text(array: Expr) -> Expr {
    let item = |item: &Value| match item.as_str() {
        None => "NULL".to_owned(),
        Some(text)
            if text.is_empty()
                || text.eq_ignore_ascii_case("null")
                || text
                    .contains(|letter: char| letter.is_ascii_whitespace() || "{},\"\\".contains(letter)) =>
        {
            format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
        }
        Some(text) => text.to_owned(),
    };

    let write = move |row: &[Value]| {
        let items: Vec<_> = row[0].as_array().into_iter().flat_map(|items| items.iter().map(item)).collect();
        Ok(Value::text(format!("{{{}}}", items.join(","))))
    };
    by_row("array_out", 1, SqlType::String, write)
        .call(vec![cast(array, DataType::new_list(DataType::Utf8, true))])
}

/// Returns the functions that rules insert into plans. A statement cannot call them by name.
pub(crate) fn inserted_functions() -> Vec<ScalarUDF> {
    [text_to_bytes, bytes_to_text, byte_count, without_offset, with_units, array_to_text]
        .map(crate::functions::called_by)
        .into()
}

//! Converts MySQL's binary JSON to text.

use std::fmt::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;

use super::cursor::Cursor;
use super::row_values;
use super::table_map::code;

/// The limit for nesting, which bounds the recursion. The server itself allows 100 levels.
const DEPTH_MAX: usize = 150;

pub(super) fn to_text(bytes: &[u8]) -> Option<String> {
    let Some((kind, value)) = bytes.split_first() else { return Some("null".to_owned()) };
    let mut text = String::with_capacity(bytes.len());
    write_value(&mut text, *kind, value, 0)?;
    Some(text)
}

fn write_value(text: &mut String, kind: u8, bytes: &[u8], depth: usize) -> Option<()> {
    let mut input = Cursor(bytes);
    match kind {
        0..=3 if depth < DEPTH_MAX => return write_container(text, kind, bytes, depth),
        4 => text.write_str(["null", "true", "false"].get(usize::from(input.byte()?))?),
        5 => write!(text, "{}", input.little(2)? as i16),
        6 => write!(text, "{}", input.little(2)?),
        7 => write!(text, "{}", input.little(4)? as i32),
        8 => write!(text, "{}", input.little(4)?),
        9 => write!(text, "{}", input.little(8)? as i64),
        10 => write!(text, "{}", input.little(8)?),
        11 => write!(text, "{:?}", f64::from_bits(input.little(8)?)),
        12 => return write_string(text, variable_bytes(&mut input)?),
        15 => return write_opaque(text, input.byte()?, variable_bytes(&mut input)?),
        _ => return None,
    }
    .ok()
}

/// Writes an object or an array. The binary form has a count and a size, an entry for each key, an entry for each
/// value, and then the data that the entries point to.
fn write_container(text: &mut String, kind: u8, bytes: &[u8], depth: usize) -> Option<()> {
    let (is_object, width) = (kind < 2, if kind.is_multiple_of(2) { 2 } else { 4 });
    let mut values = Cursor(bytes);
    let (count, _size) = (values.little(width)? as usize, values.little(width)?);
    let mut keys = Cursor(values.take(if is_object { count * (width + 2) } else { 0 })?);

    text.push(if is_object { '{' } else { '[' });
    for index in 0..count {
        text.push_str(if index > 0 { "," } else { "" });
        if is_object {
            let (offset, length) = (keys.little(width)? as usize, keys.little(2)? as usize);
            write_string(text, bytes.get(offset..offset + length)?)?;
            text.push(':');
        }

        let (kind, entry) = (values.byte()?, values.take(width)?);
        let is_inline = matches!(kind, 4..=6) || width == 4 && matches!(kind, 7 | 8);
        let value = if is_inline {
            entry
        } else {
            bytes.get(Some(Cursor(entry).little(width)? as usize).filter(|offset| *offset > 0)?..)?
        };
        write_value(text, kind, value, depth + 1)?;
    }
    text.push(if is_object { '}' } else { ']' });
    Some(())
}

fn variable_bytes<'a>(input: &mut Cursor<'a>) -> Option<&'a [u8]> {
    let mut length = 0;
    for shift in [0, 7, 14, 21, 28] {
        let byte = input.byte()?;
        length |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return input.take(length);
        }
    }
    None
}

fn write_string(text: &mut String, bytes: &[u8]) -> Option<()> {
    text.push_str(&serde_json::to_string(std::str::from_utf8(bytes).ok()?).ok()?);
    Some(())
}

/// Writes a value of an SQL type that JSON lacks, in the same form as the server.
fn write_opaque(text: &mut String, kind: u8, bytes: &[u8]) -> Option<()> {
    let mut input = Cursor(bytes);
    if kind == code::DECIMAL {
        let (precision, scale) = (input.byte()?, input.byte()?);
        return text.write_str(&row_values::decimal(&mut input, precision, scale)?).ok();
    }
    if !matches!(kind, code::DATE | code::OLD_TIME | code::OLD_DATETIME | code::OLD_TIMESTAMP) {
        return write!(text, "\"base64:type{kind}:{}\"", BASE64.encode(bytes)).ok();
    }

    let number = input.little(8)? as i64;
    let (whole, fraction) = (number.unsigned_abs() >> 24, number.unsigned_abs() & 0xff_ffff);
    let date = format!("{:04}-{:02}-{:02}", (whole >> 22) / 13, (whole >> 22) % 13, whole >> 17 & 31);
    let time = |bits: u64| format!("{:02}:{:02}:{:02}.{fraction:06}", bits >> 12, bits >> 6 & 63, bits & 63);
    match kind {
        code::DATE => write!(text, "\"{date}\""),
        code::OLD_TIME => write!(text, "\"{}{}\"", if number < 0 { "-" } else { "" }, time(whole)),
        _ => write!(text, "\"{date} {}\"", time(whole & 0x1_ffff)),
    }
    .ok()
}

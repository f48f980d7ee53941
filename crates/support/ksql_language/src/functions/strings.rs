//! Functions of text and bytes.

use base64::Engine as _;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use bytes::Bytes;

use super::search::occurrences;
use super::{Call, Function, f, n, pieces, text_array};
use crate::budget;
use crate::data::value::Value;
use crate::error::EvaluationError;

/// Decodes with or without padding, as Java does.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

const PAD: &str = "(STRING, INT, STRING) -> STRING; (BYTES, INT, BYTES) -> BYTES";
const MASK: &str = "(STRING) -> STRING; (STRING, STRING, STRING, STRING, STRING) -> STRING";
const MASK_SOME: &str = "(STRING, INT) -> STRING; (STRING, INT, STRING, STRING, STRING, STRING) -> STRING";

pub(super) const FUNCTIONS: &[Function] = &[
    f(
        "BIGINT_FROM_BYTES",
        "(BYTES) -> BIGINT; (BYTES, STRING) -> BIGINT",
        "Eight bytes as a number.",
        |call| number_bytes(call).map(|bytes| Value::Bigint(i64::from_be_bytes(bytes))),
    ),
    f(
        "CHR",
        "(INT) -> STRING; (STRING) -> STRING",
        "The character with this code, a number or \\u004b.",
        chr,
    ),
    n(
        "CONCAT",
        "(STRING...) -> STRING; (BYTES...) -> BYTES",
        "All arguments joined; nulls are left out.",
        |call| joined(call, 0, &[]),
    ),
    n(
        "CONCAT_WS",
        "(STRING, STRING...) -> STRING; (BYTES, BYTES...) -> BYTES",
        "The arguments joined by the first one; nulls are left out.",
        |call| match &call.arguments[0] {
            Value::String(separator) => joined(call, 1, separator.as_bytes()),
            Value::Bytes(separator) => joined(call, 1, separator),
            _ => Ok(Value::Null),
        },
    ),
    f(
        "DOUBLE_FROM_BYTES",
        "(BYTES) -> DOUBLE; (BYTES, STRING) -> DOUBLE",
        "Eight bytes as a number.",
        |call| number_bytes(call).map(|bytes| Value::Double(f64::from_be_bytes(bytes))),
    ),
    n("ELT", "(INT, STRING...) -> STRING", "The string at this 1-based position.", |call| {
        let place = call.i64(0);
        let found = usize::try_from(place)
            .ok()
            .filter(|place| *place > 0)
            .and_then(|place| call.arguments.get(place));
        Ok(found.cloned().unwrap_or_default())
    }),
    f(
        "ENCODE",
        "(STRING, STRING, STRING) -> STRING",
        "Text of one encoding (hex, utf8, ascii, base64) in another.",
        |call| {
            let bytes = to_bytes(call.text(0), call.text(1), true)?;
            let out = from_bytes(&bytes, call.text(2))?;
            Ok(Value::text(if call.text(2).eq_ignore_ascii_case("hex") { out.to_lowercase() } else { out }))
        },
    ),
    n(
        "FIELD",
        "(STRING, STRING...) -> INT",
        "The 1-based position of the first string among the others, or 0.",
        |call| {
            let place =
                call.arguments[1..].iter().position(|other| !other.is_null() && *other == call.arguments[0]);
            Ok(Value::Integer(place.map_or(0, |place| place as i32 + 1)))
        },
    ),
    f(
        "FROM_BYTES",
        "(BYTES, STRING) -> STRING",
        "Bytes as text in an encoding: hex, utf8, ascii or base64.",
        |call| from_bytes(call.bytes(0), call.text(1)).map(Value::text),
    ),
    f("INITCAP", "(STRING) -> STRING", "Capitalizes each word, and lower-cases its other letters.", |call| {
        let mut begins = true;
        let mut out = String::new();
        for c in call.text(0).chars() {
            if begins {
                out.extend(c.to_uppercase())
            } else {
                out.extend(c.to_lowercase())
            }
            begins = c.is_whitespace();
        }
        Ok(Value::text(out))
    }),
    n(
        "INSTR",
        "(STRING, STRING) -> INT; (STRING, STRING, INT) -> INT; (STRING, STRING, INT, INT) -> INT",
        "The 1-based position of the second string in the first, or 0.",
        instr,
    ),
    f("INT_FROM_BYTES", "(BYTES) -> INT; (BYTES, STRING) -> INT", "Four bytes as a number.", |call| {
        number_bytes(call).map(|bytes| Value::Integer(i32::from_be_bytes(bytes)))
    }),
    f("LCASE", "(STRING) -> STRING", "Converts to lower case.", |call| {
        Ok(Value::text(call.text(0).to_lowercase()))
    }),
    f("LOWER", "(STRING) -> STRING", "Like LCASE.", |call| Ok(Value::text(call.text(0).to_lowercase()))),
    f("LEN", "(STRING) -> INT; (BYTES) -> INT", "The length in characters or bytes.", |call| {
        Ok(Value::Integer(match &call.arguments[0] {
            Value::Bytes(bytes) => bytes.len(),
            _ => call.text(0).encode_utf16().count(),
        } as i32))
    }),
    f("LPAD", PAD, "Pads on the left, or truncates, to this length.", |call| padded(call, true)),
    n("MASK", MASK, "Replaces letters, digits and other characters by mask characters.", |call| {
        masked(call, 1, |_, _| true)
    }),
    n("MASK_KEEP_LEFT", MASK_SOME, "Masks all but the first n characters.", |call| {
        masked(call, 2, |place, _| place >= call.i64(1))
    }),
    n("MASK_KEEP_RIGHT", MASK_SOME, "Masks all but the last n characters.", |call| {
        masked(call, 2, |place, length| place < length - call.i64(1))
    }),
    n("MASK_LEFT", MASK_SOME, "Masks the first n characters.", |call| {
        masked(call, 2, |place, _| place < call.i64(1))
    }),
    n("MASK_RIGHT", MASK_SOME, "Masks the last n characters.", |call| {
        masked(call, 2, |place, length| place >= length - call.i64(1))
    }),
    f("MD5", "(STRING) -> STRING", "The MD5 digest in hexadecimal digits.", |call| {
        use md5::Digest as _;
        Ok(Value::text(hex::encode(md5::Md5::digest(call.text(0).as_bytes()))))
    }),
    f(
        "REPLACE",
        "(STRING, STRING, STRING) -> STRING",
        "Replaces each occurrence of the second string by the third.",
        replace,
    ),
    f("RPAD", PAD, "Pads on the right, or truncates, to this length.", |call| padded(call, false)),
    f(
        "SPLIT",
        "(STRING, STRING) -> ARRAY<STRING>; (BYTES, BYTES) -> ARRAY<BYTES>",
        "Splits at each separator.",
        split,
    ),
    f(
        "SPLIT_TO_MAP",
        "(STRING, STRING, STRING) -> MAP<STRING, STRING>",
        "Splits into entries at the second string, and into key and value at the third.",
        |call| {
            if call.text(1).is_empty() || call.text(2).is_empty() || call.text(1) == call.text(2) {
                return Err(EvaluationError::new("the two delimiters must differ, and not be empty"));
            }
            let entries =
                || call.text(0).split(call.text(1)).filter_map(|entry| entry.split_once(call.text(2)));
            budget::reserve(entries().count() * 2 * budget::ITEM)?;
            Ok(super::maps::map(entries().map(|(key, value)| (Value::text(key), Value::text(value)))))
        },
    ),
    f(
        "SUBSTRING",
        "(STRING, INT) -> STRING; (STRING, INT, INT) -> STRING; (BYTES, INT) -> BYTES; (BYTES, INT, INT) -> BYTES",
        "The substring from a 1-based position (negative from the end), with an optional length.",
        substring,
    ),
    f(
        "TO_BYTES",
        "(STRING, STRING) -> BYTES",
        "The bytes of a text in an encoding: hex, utf8, ascii or base64.",
        |call| to_bytes(call.text(0), call.text(1), false).map(|bytes| Value::Bytes(bytes.into())),
    ),
    f("TRIM", "(STRING) -> STRING", "Removes leading and trailing whitespace.", |call| {
        Ok(Value::text(call.text(0).trim()))
    }),
    f("UPPER", "(STRING) -> STRING", "Like UCASE.", |call| Ok(Value::text(call.text(0).to_uppercase()))),
    f("UCASE", "(STRING) -> STRING", "Converts to upper case.", |call| {
        Ok(Value::text(call.text(0).to_uppercase()))
    }),
    f("UUID", "() -> STRING; (BYTES) -> STRING", "A random UUID, or 16 bytes formatted as a UUID.", |call| {
        let bytes: [u8; 16] = if call.has(0) {
            call.bytes(0).try_into().map_err(|_| "a UUID has 16 bytes")?
        } else {
            let random = u128::from(crate::clock_and_random::bits()) << 64
                | u128::from(crate::clock_and_random::bits());
            (random & !(0xf000 << 64) & !(0xc << 60) | 0x4000 << 64 | 0x8 << 60).to_be_bytes()
        };
        let digits = hex::encode(bytes);
        let [a, b, c, d, e] = [&digits[..8], &digits[8..12], &digits[12..16], &digits[16..20], &digits[20..]];
        Ok(Value::text(format!("{a}-{b}-{c}-{d}-{e}")))
    }),
];

/// Converts text in the given encoding to bytes. In `ascii`, other characters become `?`. With `lenient`, hex
/// may be written as `0x…` or `X'…'`, and base64 may have whitespace or the alphabet for URLs.
fn to_bytes(text: &str, encoding: &str, lenient: bool) -> Result<Vec<u8>, EvaluationError> {
    match encoding.to_lowercase().as_str() {
        "utf8" => Ok(text.as_bytes().to_vec()),
        "ascii" => Ok(text.chars().map(|c| if c.is_ascii() { c as u8 } else { b'?' }).collect()),
        "base64" if lenient => {
            let standard = text.replace(char::is_whitespace, "").replace('-', "+").replace('_', "/");
            to_bytes(&standard, encoding, false)
        }
        "base64" => {
            BASE64.decode(text).map_err(|error| EvaluationError::new(format!("invalid base64: {error}")))
        }
        "hex" => {
            let mut digits = text;
            if lenient {
                digits = digits.strip_prefix("0x").unwrap_or(digits);
                let quoted = digits.strip_prefix(['X', 'x']).and_then(|rest| rest.strip_prefix('\''));
                digits = quoted.and_then(|rest| rest.strip_suffix('\'')).unwrap_or(digits);
            }
            // An odd number of digits is accepted only after `0x`, where a leading zero may be omitted.
            let padded = match digits.len() % 2 {
                1 if text.starts_with("0x") => format!("0{digits}"),
                1 => return Err(EvaluationError::new(format!("invalid hex: {text}"))),
                _ => digits.to_owned(),
            };
            hex::decode(padded).map_err(|_| EvaluationError::new(format!("invalid hex: {text}")))
        }
        _ => Err(EvaluationError::new(format!(
            "Unknown encoding type '{encoding}': use hex, utf8, ascii or base64"
        ))),
    }
}

fn from_bytes(bytes: &[u8], encoding: &str) -> Result<String, EvaluationError> {
    Ok(match encoding.to_lowercase().as_str() {
        "utf8" => String::from_utf8_lossy(bytes).into_owned(),
        "ascii" => {
            bytes.iter().map(|byte| if byte.is_ascii() { *byte as char } else { '\u{fffd}' }).collect()
        }
        "base64" => BASE64.encode(bytes),
        "hex" => hex::encode_upper(bytes),
        _ => {
            return Err(EvaluationError::new(format!(
                "Unknown encoding type '{encoding}': use hex, utf8, ascii or base64"
            )));
        }
    })
}

fn number_bytes<const N: usize>(call: &Call<'_>) -> Result<[u8; N], EvaluationError> {
    let mut bytes: [u8; N] = call
        .bytes(0)
        .try_into()
        .map_err(|_| format!("Number of bytes must be equal to {N}, but found {}", call.bytes(0).len()))?;
    match if call.has(1) { call.text(1) } else { "BIG_ENDIAN" }.to_uppercase().as_str() {
        "BIG_ENDIAN" => {}
        "LITTLE_ENDIAN" => bytes.reverse(),
        other => {
            return Err(EvaluationError::new(format!(
                "Byte order must be BIG_ENDIAN or LITTLE_ENDIAN, not {other}"
            )));
        }
    }
    Ok(bytes)
}

fn chr(call: &Call<'_>) -> Result<Value, EvaluationError> {
    let code = match &call.arguments[0] {
        // The text is a series of `\uXXXX` escapes in UTF-16, so a surrogate pair makes one character.
        Value::String(text) => {
            let unit = |digits: &str| {
                u16::from_str_radix(digits, 16).ok().filter(|_| digits.len() == 4 && !digits.starts_with('+'))
            };
            let units = text.strip_prefix("\\u").and_then(|rest| rest.split("\\u").map(unit).collect());
            let text = units.and_then(|units: Vec<_>| String::from_utf16(&units).ok());
            return Ok(text.map_or(Value::Null, Value::text));
        }
        _ => call.i64(0),
    };
    let c = u32::try_from(code).ok().and_then(char::from_u32);
    Ok(c.map_or(Value::Null, |c| Value::text(c.to_string())))
}

fn replace(call: &Call<'_>) -> Result<Value, EvaluationError> {
    let (text, old, new) = (call.text(0), call.text(1), call.text(2));
    let growth = new.len().saturating_sub(old.len());
    if growth > 0 {
        budget::reserve(text.matches(old).count().saturating_mul(growth))?;
    }
    Ok(Value::text(text.replace(old, new)))
}

/// Joins the arguments from the index `from` on, and skips nulls.
fn joined(call: &Call<'_>, from: usize, separator: &[u8]) -> Result<Value, EvaluationError> {
    let parts: Vec<&[u8]> = call.arguments[from..]
        .iter()
        .filter_map(|value| match value {
            Value::String(text) => Some(text.as_bytes()),
            Value::Bytes(bytes) => Some(&bytes[..]),
            _ => None,
        })
        .collect();

    let separators = parts.len().saturating_sub(1) * separator.len();
    budget::reserve(separators + parts.iter().map(|part| part.len()).sum::<usize>())?;
    let bytes = parts.join(separator);
    Ok(match call.result {
        crate::data::types::SqlType::Bytes => Value::Bytes(bytes.into()),
        _ => Value::text(String::from_utf8_lossy(&bytes)),
    })
}

fn instr(call: &Call<'_>) -> Result<Value, EvaluationError> {
    match call.arguments.iter().position(Value::is_null) {
        Some(0 | 1) => return Ok(Value::Integer(0)),
        Some(_) => return Ok(Value::Null),
        None => {}
    }

    let wanted: Vec<char> = call.text(1).chars().collect();
    let position = if call.has(2) { call.i64(2) } else { 1 };
    let Ok(skipped) = usize::try_from(if call.has(3) { call.i64(3) - 1 } else { 0 }) else {
        return Ok(Value::Integer(0));
    };

    let starts = || occurrences(call.text(0).chars(), &wanted).map(|start| start as i64);
    let found = if position < 0 {
        // A negative position searches backwards, among the matches that end at or before it.
        let last = call.text(0).chars().count() as i64 + position + 1 - wanted.len().max(1) as i64;
        let count = starts().take_while(|start| *start <= last).count();
        count.checked_sub(skipped + 1).and_then(|index| starts().nth(index))
    } else {
        starts().filter(|start| *start >= position - 1).nth(skipped)
    };
    Ok(Value::Integer(found.map_or(0, |start| start as i32 + 1)))
}

/// The greatest length that LPAD and RPAD accept. It is far more than a record holds.
const PADDED_MAX: i64 = 16 << 20;

fn padded(call: &Call<'_>, left: bool) -> Result<Value, EvaluationError> {
    fn pad<T: Clone>(subject: Vec<T>, length: i64, padding: &[T], left: bool) -> Option<Vec<T>> {
        let length = usize::try_from(length).ok().filter(|_| !padding.is_empty())?;
        if subject.len() >= length {
            return Some(subject[..length].to_vec());
        }
        let missing = padding.iter().cycle().take(length - subject.len()).cloned();
        Some(if left {
            missing.chain(subject).collect()
        } else {
            subject.into_iter().chain(missing).collect()
        })
    }

    if call.i64(1) > PADDED_MAX {
        return Err(EvaluationError::new(format!("the length is more than {PADDED_MAX}")));
    }
    budget::reserve(call.i64(1).max(0) as usize)?;

    if let Value::Bytes(subject) = &call.arguments[0] {
        let bytes = pad(subject.to_vec(), call.i64(1), call.bytes(2), left);
        return Ok(bytes.map_or(Value::Null, |bytes| Value::Bytes(bytes.into())));
    }

    let padding: Vec<char> = call.text(2).chars().collect();
    let text = pad(call.text(0).chars().collect(), call.i64(1), &padding, left);
    Ok(text.map_or(Value::Null, |text| Value::text(text.into_iter().collect::<String>())))
}

/// Masks the characters that `is_masked` selects, given the index of each and the length of the text. The masks for
/// upper case, lower case, digits and other characters are optional arguments that start at the index `masks`. A null
/// mask keeps the character.
fn masked(
    call: &Call<'_>,
    masks: usize,
    is_masked: impl Fn(i64, i64) -> bool,
) -> Result<Value, EvaluationError> {
    let Some(text) = call.arguments[0].as_str() else { return Ok(Value::Null) };

    // The arguments between the text and the masks are counts of characters, as in `MASK_LEFT(text, count)`.
    if call.arguments[1..masks].iter().any(|count| count.as_i64().is_none_or(|count| count < 0)) {
        return Err(EvaluationError::new("the number of characters is null or negative"));
    }

    let mask = |kind: usize, default: char| match call.arguments.get(masks + kind).map(Value::as_str) {
        None => Ok(Some(default)),
        Some(given) => given.map(str::parse).transpose().map_err(|_| "a mask must be one character"),
    };
    let masks = [mask(0, 'X')?, mask(1, 'x')?, mask(2, 'n')?, mask(3, '-')?];

    let length = text.chars().count() as i64;
    let mask_character = |(place, c): (usize, char)| {
        let kind = if c.is_uppercase() {
            0
        } else if c.is_lowercase() {
            1
        } else if c.is_numeric() {
            2
        } else {
            3
        };
        if is_masked(place as i64, length) { masks[kind].unwrap_or(c) } else { c }
    };
    Ok(Value::text(text.chars().enumerate().map(mask_character).collect::<String>()))
}

fn split(call: &Call<'_>) -> Result<Value, EvaluationError> {
    if let Value::Bytes(bytes) = &call.arguments[0] {
        let separator = call.bytes(1);
        if separator.is_empty() && !bytes.is_empty() {
            return pieces(bytes.iter().map(|byte| Ok(Value::Bytes(Bytes::copy_from_slice(&[*byte])))));
        }

        let (mut parts, mut start) = (Vec::new(), 0);
        for at in occurrences(bytes.iter().copied(), separator) {
            if at >= start {
                parts.push(Value::Bytes(bytes.slice(start..at)));
                budget::reserve(parts.len() * budget::ITEM)?;
                start = at + separator.len();
            }
        }
        parts.push(Value::Bytes(bytes.slice(start..)));
        return Ok(super::array(parts));
    }

    if call.text(0).is_empty() {
        return text_array([""]);
    }
    if call.text(1).is_empty() {
        return text_array(call.text(0).chars().map(String::from));
    }
    text_array(call.text(0).split(call.text(1)))
}

fn substring(call: &Call<'_>) -> Result<Value, EvaluationError> {
    let range = |length: usize| {
        let length = length as i64;
        let start = match call.i64(1) {
            0 => 0,
            place if place > 0 => (place - 1).min(length),
            place => (length + place).max(0),
        };
        let end = if call.has(2) { start.saturating_add(call.i64(2).max(0)).min(length) } else { length };
        start as usize..end as usize
    };

    if let Value::Bytes(bytes) = &call.arguments[0] {
        return Ok(Value::Bytes(bytes.slice(range(bytes.len()))));
    }
    let chars: Vec<char> = call.text(0).chars().collect();
    let range = range(chars.len());
    Ok(Value::text(chars[range].iter().collect::<String>()))
}

#[cfg(test)]
mod tests {
    use crate::functions::tests::check;

    #[test]
    fn text_is_cut_filled_and_found() {
        check("SUBSTRING('some_string', 6, 3)", "str");
        check("SUBSTRING('short', 6)", "");
        check("SUBSTRING('short', -2)", "rt");
        check("LPAD('foo', 7, 'Bar')", "BarBfoo");
        check("RPAD('foo', 2, 'Bar')", "fo");
        check("LPAD('foo', -1, 'Bar')", "null");
        check("INSTR('corporate floor', 'or', 4, 2)", "14");
        check("INSTR('corporate floor', 'or', -4)", "5");
        check("SPLIT('.abc$$', '$$')", "[.abc, ]");
        check("INITCAP('the   Quick br0wn fOx')", "The   Quick Br0wn Fox");
        check("CHR(75) || CHR('\\u0053')", "KS");
        check("FIELD('b', 'a', 'b')", "2");
        check("CONCAT_WS('-', 'a', NULL, 'b')", "a-b");
    }

    #[test]
    fn a_mask_with_a_wrong_argument_reveals_nothing() {
        for call in
            ["LEFT('Aa', -1)", "RIGHT('Aa', NULL)", "KEEP_LEFT('Aa', -1)", "LEFT('Aa', 2, '', 'x', 'n', '-')"]
        {
            check(&format!("MASK_{call}"), "null");
        }
        check("MASK('Aa', 'XY', 'x', 'n', '-')", "null");
    }

    #[test]
    fn empty_and_malformed_arguments() {
        for text in ["", "4b", "\\u4b", "\\u+04b"] {
            check(&format!("CHR('{text}')"), "null");
        }
        check("INSTR('corporate floor', 'or', -2)", "5");
        check("INSTR('corporate floor', 'or', 1, 0)", "0");
        check("ARRAY_LENGTH(SPLIT('', ''))", "1");
        check("ARRAY_LENGTH(SPLIT(TO_BYTES('', 'hex'), TO_BYTES('', 'hex')))", "1");
        for delimiters in ["'', '='", "'&', ''", "'=', '='"] {
            check(&format!("SPLIT_TO_MAP('a=1&b=2', {delimiters})"), "null");
        }
        check("TO_BYTES('+1', 'hex')", "null");
        check("FROM_BYTES(TO_BYTES('YQ', 'base64'), 'utf8')", "a");
        check("ENCODE('-_8 =', 'base64', 'hex')", "fbff");
        check("INT_FROM_BYTES(TO_BYTES('01000000', 'hex'), 'little_endian')", "1");
    }

    #[test]
    fn text_is_masked_and_encoded() {
        check("MASK('My Test 1!')", "Xx-Xxxx-n-");
        check("MASK_KEEP_RIGHT('Aa1!', 1)", "Xxn!");
        check("MASK_LEFT('Aa1!', 2, 'Q', NULL, NULL, NULL)", "Qa1!");
        check("ENCODE('4578616d706C6521', 'hex', 'ascii')", "Example!");
        check("FROM_BYTES(TO_BYTES('1aB2', 'hex'), 'hex')", "1AB2");
        check("MD5('a')", "0cc175b9c0f1b6a831c399e269772661");
        check("INT_FROM_BYTES(TO_BYTES('AAAH5Q==', 'base64'))", "2021");
        check("SPLIT_TO_MAP('a=1&b=2', '&', '=')", "{a=1, b=2}");
        check("LEN(UUID())", "36");
    }
}

//! The fast path for JSON records: one pass over an object, without allocating for columns that a query does not use. Names and
//! strings are read 16 bytes at a time with SIMD instructions, and numbers eight digits at a time.
//!
//! Invariant: a scan returns what `read_fields` returns, or nothing. Errors and rare syntax are left to that function.

use std::ops::Range;

use formats::codec::json::read_value;
use formats::data::types::is_spelling_of;
use serde_json::value::RawValue;
use wide::u8x16;

use crate::data::types::{Field, SqlType};
use crate::data::value::Value;

/// What the scan of a value has learned about it.
#[derive(Clone, Copy)]
pub(crate) enum Token {
    /// A string without escapes.
    Text,
    /// `digits` · 10^-`scale`, from at most [`DIGITS_MAX`] digits without an exponent.
    Number {
        is_negative: bool,
        digits: u64,
        scale: u8,
    },
    LongNumber,
    Other,
}

impl Token {
    /// The number times 10^`wanted`, if it has no more fractional digits than that.
    #[inline(always)]
    pub(crate) fn unscaled(self, wanted: u32) -> Option<i64> {
        let Self::Number { is_negative, digits, scale } = self else { return None };
        let factor = POWERS_OF_TEN.get(wanted.checked_sub(scale.into())? as usize)?;
        (digits as i64).checked_mul(*factor as i64).map(|number| if is_negative { -number } else { number })
    }

    #[inline(always)]
    pub(crate) fn double(self) -> Option<f64> {
        let Self::Number { is_negative, digits: digits @ ..0x20_0000_0000_0000, scale } = self else {
            return None;
        };
        // Both operands are exact, so the quotient is rounded correctly.
        let number = digits as i64 as f64 / POWERS_OF_TEN[usize::from(scale)] as i64 as f64;
        Some(if is_negative { -number } else { number })
    }
}

/// The most decimal digits that always fit into an `i64`.
const DIGITS_MAX: usize = 18;

pub(crate) const POWERS_OF_TEN: [u64; DIGITS_MAX + 1] = {
    let (mut powers, mut exponent) = ([1; DIGITS_MAX + 1], 1);
    while exponent <= DIGITS_MAX {
        powers[exponent] = powers[exponent - 1] * 10;
        exponent += 1;
    }
    powers
};

/// A one in each byte.
const ONES: u64 = u64::MAX / 255;

/// How a member's name matched a column's. The last member with the best match counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Match {
    None,
    OtherCase,
    Exact,
}

/// The 16 bytes from a position on. Those past the end are zero.
#[inline(always)]
fn load(bytes: &[u8], at: usize) -> u8x16 {
    let rest = &bytes[at..];
    u8x16::from_array(match (rest.first_chunk(), bytes.last_chunk()) {
        (Some(chunk), _) => *chunk,
        (_, Some(last)) => {
            u128::from_le_bytes(*last).unbounded_shr(8 * (16 - rest.len()) as u32).to_le_bytes()
        }
        _ => {
            let mut padded = [0; 16];
            padded[..rest.len()].copy_from_slice(rest);
            padded
        }
    })
}

/// A column's `"name":`. Members usually come in the order of the columns, so one comparison recognizes the next.
pub(crate) struct Name {
    /// The length of `"name":` in bytes. Zero turns the comparison off, for a name that needs an escape or differs
    /// from another only in case.
    length: usize,
    first: NamePart,
    rest: Vec<NamePart>,
}

/// Up to 16 bytes of a [`Name`].
struct NamePart {
    exact: u8x16,
    /// Selects the bits of the part's bytes.
    mask: u8x16,
    /// Like `mask`, without the bits that tell letter case.
    folding_mask: u8x16,
}

impl NamePart {
    fn of(text: &[u8]) -> Self {
        let vector = |of: fn(u8) -> u8| {
            u8x16::from_array(std::array::from_fn(|at| text.get(at).copied().map_or(0, of)))
        };
        Self {
            exact: vector(|byte| byte),
            mask: vector(|_| 0xff),
            folding_mask: vector(|byte| if byte.is_ascii_alphabetic() { !0x20 } else { 0xff }),
        }
    }

    #[inline(always)]
    fn find_at(&self, bytes: &[u8], at: usize) -> Option<Match> {
        let difference = load(bytes, at) ^ self.exact;
        let is_equal = |mask: u8x16| (difference & mask).simd_eq(u8x16::splat(0)).all();
        is_equal(self.folding_mask).then_some(if is_equal(self.mask) {
            Match::Exact
        } else {
            Match::OtherCase
        })
    }
}

impl Name {
    pub(crate) fn of(columns: &[Field]) -> Vec<Self> {
        let mut counts = std::collections::HashMap::<_, usize>::new();
        for column in columns {
            *counts.entry(column.name.to_uppercase()).or_default() += 1;
        }

        let name = |Field { name, .. }: &Field| {
            let is_plain = !name.bytes().any(|byte| matches!(byte, ..b' ' | b'"' | b'\\'))
                && counts[&name.to_uppercase()] == 1;
            let text = if is_plain { format!("\"{name}\":") } else { String::new() }.into_bytes();
            Self {
                length: text.len(),
                first: NamePart::of(&text),
                rest: text.chunks(16).skip(1).map(NamePart::of).collect(),
            }
        };
        columns.iter().map(name).collect()
    }

    /// Returns `None` unless the name is at this position.
    #[inline(always)]
    fn find_at(&self, bytes: &[u8], mut at: usize) -> Option<Match> {
        let mut found = self.first.find_at(bytes, at).filter(|_| self.length > 0)?;
        for part in &self.rest {
            at += 16;
            found = found.min(part.find_at(bytes, at)?);
        }
        Some(found)
    }
}

/// Reads `columns` into the start of `values`. A column beyond the end of `used` counts as used.
pub(super) fn read(
    text: &str,
    columns: &[Field],
    names: &[Name],
    used: &[bool],
    values: &mut Vec<Value>,
) -> Option<()> {
    // Up to 32 columns need no allocation.
    let (mut few, mut many) = ([Match::None; 32], Vec::new());
    let matches = few.get_mut(..columns.len()).unwrap_or_else(|| {
        many.resize(columns.len(), Match::None);
        &mut many
    });
    if values.len() < columns.len() {
        values.resize_with(columns.len(), Value::default);
    }

    let mut row = Target { columns, used, matches, values };
    scan(text, names, &mut row)?;

    // `values` is reused, so a column that the object lacks may still hold a value of the previous record.
    for (value, _) in row.values.iter_mut().zip(row.matches).filter(|(_, found)| **found == Match::None) {
        *value = Value::Null;
    }
    Some(())
}

/// Passes the members of an object to `row`.
#[inline(always)]
pub(crate) fn scan(text: &str, names: &[Name], row: &mut impl Members) -> Option<()> {
    Scanner { text, at: 0 }.object(names, row)
}

/// Receives the members that belong to columns.
pub(crate) trait Members {
    fn columns(&self) -> &[Field];

    /// Whether the scan declines an object with a member that belongs to no column.
    fn needs_all(&self) -> bool {
        false
    }

    /// Converts a member's value, whose text is `text[range]`, unless a better match has set the column.
    fn set(
        &mut self,
        index: usize,
        found: Match,
        token: Token,
        text: &str,
        range: Range<usize>,
    ) -> Option<()>;
}

/// The row that is being read.
struct Target<'a> {
    columns: &'a [Field],
    used: &'a [bool],
    matches: &'a mut [Match],
    values: &'a mut [Value],
}

impl Members for Target<'_> {
    fn columns(&self) -> &[Field] {
        self.columns
    }

    #[inline(always)]
    fn set(
        &mut self,
        index: usize,
        found: Match,
        token: Token,
        text: &str,
        range: Range<usize>,
    ) -> Option<()> {
        // A member whose name matches the column exactly wins over one that differs in case.
        if found < self.matches[index] {
            return Some(());
        }
        self.matches[index] = found;
        let (value, is_used) = (&mut self.values[index], self.used.get(index) != Some(&false));
        // Each arm assigns its own value, which saves a copy through the stack. The first arm skips the values of
        // unused columns whose conversion cannot fail. `unscaled(0)` is the number if it is an integer, and the range
        // of a text includes its quotes.
        match (token, &self.columns[index].kind) {
            (Token::Text | Token::Number { .. }, SqlType::String)
            | (Token::Number { .. }, SqlType::Double)
            | (Token::Number { scale: 0, .. }, SqlType::Bigint)
                if !is_used => {}
            (Token::Text, SqlType::String) => {
                *value = Value::String(text[range.start + 1..range.end - 1].into())
            }
            (_, SqlType::Bigint) if let Some(number) = token.unscaled(0) => *value = Value::Bigint(number),
            (_, SqlType::Integer) if let Some(number) = token.unscaled(0) => {
                *value = Value::Integer(number.try_into().ok()?)
            }
            (_, SqlType::Double) if let Some(number) = token.double() => *value = Value::Double(number),
            (_, kind) => *value = convert(&text[range], token, kind)?,
        }
        Some(())
    }
}

pub(crate) fn convert(raw: &str, token: Token, kind: &SqlType) -> Option<Value> {
    match (token, kind) {
        (Token::Number { .. } | Token::LongNumber, SqlType::Double) => raw
            .parse()
            .ok()
            .filter(|number: &f64| number.is_finite())
            .inspect(|number| formats::data::loss::check_double(raw, *number))
            .map(Value::Double),
        (_, SqlType::Boolean) if raw == "true" || raw == "false" => Some(Value::Boolean(raw == "true")),
        _ => read_value(raw, kind).ok(),
    }
}

struct Scanner<'a> {
    text: &'a str,
    at: usize,
}

impl Scanner<'_> {
    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at).copied()
    }

    #[inline(always)]
    fn skip_white_space(&mut self) {
        while matches!(self.peek(), Some(b' ' | b'\n' | b'\r' | b'\t')) {
            self.at += 1;
        }
    }

    fn take(&mut self, byte: u8) -> bool {
        let is_next = self.peek() == Some(byte);
        self.at += usize::from(is_next);
        is_next
    }

    #[inline(always)]
    fn expect(&mut self, byte: u8) -> Option<()> {
        self.skip_white_space();
        self.take(byte).then_some(())
    }

    /// Scans an object that makes up the whole text. Each member is first compared with the column after the previous
    /// member's.
    fn object(mut self, names: &[Name], row: &mut impl Members) -> Option<()> {
        let (bytes, mut next) = (self.text.as_bytes(), 0);
        self.expect(b'{')?;
        loop {
            self.skip_white_space();
            if let Some(name) = names.get(next)
                && let Some(found) = name.find_at(bytes, self.at)
            {
                self.at += name.length;
                let (token, range) = self.value()?;
                row.set(next, found, token, self.text, range)?;
                next += 1;
            } else {
                let (at, last) = Self { ..self }.unexpected_member(row)?;
                self.at = at;
                next = last.map_or(next, |index| index + 1);
            }

            if self.expect(b',').is_none() {
                self.expect(b'}')?;
                self.skip_white_space();
                return self.peek().is_none().then_some(());
            }
        }
    }

    /// Reads a member that is not the next column, by comparing its name with all columns. Returns the position after
    /// the member, and the last column that it belongs to.
    #[inline(never)]
    fn unexpected_member(mut self, row: &mut impl Members) -> Option<(usize, Option<usize>)> {
        self.expect(b'"')?;
        let start = self.at;
        self.skip_plain_text()?;
        let name = &self.text[start..self.at - 1];
        self.expect(b':')?;
        let (token, range) = self.value()?;
        let mut last = None;

        let has_exact = row.columns().iter().any(|column| column.name == name);
        for index in 0..row.columns().len() {
            let column = &row.columns()[index];
            if name == column.name || !has_exact && is_spelling_of(name, &column.name) {
                let found = if has_exact { Match::Exact } else { Match::OtherCase };
                row.set(index, found, token, self.text, range.clone())?;
                last = Some(index);
            }
        }
        (last.is_some() || !row.needs_all()).then_some((self.at, last))
    }

    #[inline(always)]
    fn value(&mut self) -> Option<(Token, Range<usize>)> {
        self.skip_white_space();
        let start = self.at;
        let token = self.token()?;
        Some((token, start..self.at))
    }

    #[inline(always)]
    fn token(&mut self) -> Option<Token> {
        let start = self.at;
        let rest = &self.text.as_bytes()[start..];
        match rest {
            [b'-' | b'0'..=b'9', ..] => return self.number(),
            [b'"', ..] => {
                self.at += 1;
                if self.skip_plain_text().is_some() {
                    return Some(Token::Text);
                }
            }
            [b't', b'r', b'u', b'e', ..]
            | [b'n', b'u', b'l', b'l', ..]
            | [b'f', b'a', b'l', b's', b'e', ..] => {
                self.at += 4 + usize::from(rest[0] == b'f');
                return Some(Token::Other);
            }
            _ => {}
        }
        self.at = start + length_of_value(&self.text[start..])?;
        Some(Token::Other)
    }

    /// Moves past the closing quote, unless an escape or a control character comes first.
    #[inline(always)]
    fn skip_plain_text(&mut self) -> Option<()> {
        loop {
            // The zeros past the end are control characters.
            let chunk = load(self.text.as_bytes(), self.at);
            let controls = chunk.min(u8x16::splat(b' ' - 1)).simd_eq(chunk);
            let flags = (controls | chunk.simd_eq(u8x16::splat(b'"')) | chunk.simd_eq(u8x16::splat(b'\\')))
                .to_bitmask();
            if flags != 0 {
                self.at += flags.trailing_zeros() as usize;
                return self.take(b'"').then_some(());
            }
            self.at += 16;
        }
    }

    /// Appends the next digits to `number`, which may wrap around, and returns their count.
    #[inline(always)]
    fn digits(&mut self, number: &mut u64) -> usize {
        let (bytes, start) = (self.text.as_bytes(), self.at);
        while let Some(chunk) = bytes[self.at..].first_chunk() {
            let word = u64::from_le_bytes(*chunk) ^ (ONES * u64::from(b'0'));
            // The lowest flagged byte is the first above 9; a carry can only flag higher ones.
            let count = ((word.wrapping_add(ONES * 0x76) | word) & (ONES << 7)).trailing_zeros() / 8;
            let digits = value_of_digits(word.unbounded_shl(64 - 8 * count));
            *number = number.wrapping_mul(POWERS_OF_TEN[count as usize]).wrapping_add(digits);
            self.at += count as usize;
            if count < 8 {
                return self.at - start;
            }
        }

        while let Some(digit @ b'0'..=b'9') = self.peek() {
            *number = number.wrapping_mul(10).wrapping_add(u64::from(digit - b'0'));
            self.at += 1;
        }
        self.at - start
    }

    #[inline(always)]
    fn number(&mut self) -> Option<Token> {
        let is_negative = self.take(b'-');
        let first = self.peek();
        let mut digits = 0;
        let whole = self.digits(&mut digits);
        if whole == 0 || whole > 1 && first == Some(b'0') {
            return None;
        }

        let scale =
            if self.take(b'.') { Some(self.digits(&mut digits)).filter(|count| *count > 0)? } else { 0 };
        if self.take(b'e') || self.take(b'E') {
            let _ = self.take(b'+') || self.take(b'-');
            return (self.digits(&mut 0) > 0).then_some(Token::LongNumber);
        }
        Some(if whole + scale > DIGITS_MAX {
            Token::LongNumber
        } else {
            Token::Number { is_negative, digits, scale: scale as u8 }
        })
    }
}

/// Returns the number whose decimal digits are the bytes of `word`, with the most significant digit in the lowest
/// byte. Each step combines neighboring groups of digits.
#[inline(always)]
fn value_of_digits(word: u64) -> u64 {
    let pairs = (word * 10 + (word >> 8)) & 0x00ff_00ff_00ff_00ff;
    let quads = (pairs * 100 + (pairs >> 16)) & 0x0000_ffff_0000_ffff;
    quads.wrapping_mul(10_000).wrapping_add(quads >> 32) & 0xffff_ffff
}

/// The length of the JSON value at the start of `text`.
#[inline(never)]
fn length_of_value(text: &str) -> Option<usize> {
    Some(serde_json::Deserializer::from_str(text).into_iter::<&RawValue>().next()?.ok()?.get().len())
}

#[cfg(test)]
mod tests {
    use formats::codec::json::read_fields;

    use super::super::tests::columns;
    use super::*;

    /// Every deletion, insertion and replacement of one character.
    #[test]
    fn it_agrees_with_the_general_reader_or_declines() {
        let columns = columns(
            "A INT, `a` BIGINT, TEXT STRING, D DOUBLE, B BOOLEAN, N STRUCT<X DECIMAL(4,2)>, A_NAME_OF_TWO_PARTS INT",
        );
        let records = [
            r#"{"n":null,"A_NAME_OF_TWO_PARTS":1,"n":null,"A_NAME_OF_TWO_PARTs":2}"#,
            r#"{"text":"é"}"#,
            r#"{"a": -12, "text":"a long text with é in it","d":1.5e3,"b":true,"n":{"x":1.25},"o":[null]}"#,
            r#" {"A":1.0,"a":"7","TEXT":"tab\there","Text":2,"d":"NaN","b":"FALSE","x":false,"D":-0} "#,
            r#"{"a":1,"TEXT":"x","D":1,"b":true,"a":2,"text":"y","d":2,"B":false,"other member":0}"#,
            r#"{"a":2147483647,"n":null,"text":null,"d":1e99}"#,
            r#"{"A":-2147483648,"a":-999999999999999999,"d":9007199254740.991,"b":true}"#,
            r#"{"A":0,"a":922337203685477580,"text":"","D":-0.00000000000000003}"#,
        ];
        let (mut accepted, mut values, names) = (0, Vec::new(), Name::of(&columns));
        let read =
            |text: &str, columns, used: &[bool], values: &mut _| read(text, columns, &names, used, values);
        for record in records {
            assert!(read(record, &columns, &[], &mut values).is_some(), "{record}");
            for (at, letter) in record.char_indices() {
                assert!(
                    read(&record[..at], &columns, &[], &mut values).is_none()
                        || record[at..].trim().is_empty()
                );
                for new in ["", "\"", "\\", "\u{1}", "0", "9", "-", ".", "e", ",", "}", " ", "A", "\u{a0}"] {
                    for end in [at, at + letter.len_utf8()] {
                        let text = format!("{}{new}{}", &record[..at], &record[end..]);
                        let Some(()) = read(&text, &columns, &[], &mut values) else {
                            assert!(read(&text, &columns, &[false; 7], &mut values).is_none(), "{text}");
                            continue;
                        };
                        assert_eq!(
                            format!("{:?}", read_fields(&text, &columns)),
                            format!("Ok({values:?})"),
                            "{text}"
                        );
                        accepted += 1;
                    }
                }
            }
        }
        assert!(accepted > 1000, "{accepted}");
    }

    #[test]
    fn numbers_of_every_length_are_exact() {
        let columns = columns("D DOUBLE, L BIGINT");
        let (names, mut values, mut seed) = (Name::of(&columns), Vec::new(), 1_u64);
        for round in 0..20_000 {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let digits = ((seed >> 1) >> (round % 63)).to_string();
            let (whole, fraction) = digits.split_at(1 + round / 63 % digits.len());
            let text = format!(r#"{{"D":{whole}.{fraction}5,"L":-{digits}}}"#);
            read(&text, &columns, &names, &[], &mut values).unwrap();
            assert_eq!(format!("{:?}", read_fields(&text, &columns)), format!("Ok({values:?})"), "{text}");
        }
    }
}

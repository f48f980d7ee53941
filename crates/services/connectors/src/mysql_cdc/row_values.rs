//! The values of a row event.

use std::fmt::Write;

use super::columns::{Cell, date_time};
use super::cursor::Cursor;

/// How a column's values are encoded in the binlog. Temporal types have their number of fractional digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Encoding {
    /// A little-endian number of this many bytes.
    Number(u8),
    /// This many bytes.
    Fixed(u8),
    /// Bytes after a length of this many bytes.
    Prefixed(u8),
    Decimal {
        precision: u8,
        scale: u8,
    },
    Date,
    Time(u8),
    DateTime(u8),
    Timestamp(u8),
}

/// Reads one row image in which all columns are present.
pub(super) fn read_row<'a>(input: &mut Cursor<'a>, encodings: &[Encoding]) -> Option<Vec<Cell<'a>>> {
    let (nulls, mut cells) = (input.take(encodings.len().div_ceil(8))?, Vec::with_capacity(encodings.len()));
    for (index, encoding) in encodings.iter().enumerate() {
        cells.push(if nulls[index / 8] >> (index % 8) & 1 == 1 {
            Cell::Null
        } else {
            read(input, *encoding)?
        });
    }
    Some(cells)
}

fn read<'a>(input: &mut Cursor<'a>, encoding: Encoding) -> Option<Cell<'a>> {
    Some(match encoding {
        Encoding::Number(bytes) => Cell::Number(input.little(bytes.into())?),
        Encoding::Fixed(bytes) => Cell::Bytes(input.take(bytes.into())?),
        Encoding::Prefixed(width) => Cell::Bytes(input.prefixed(width.into())?),
        Encoding::Decimal { precision, scale } => Cell::Decimal(decimal(input, precision, scale)?),
        Encoding::Date => {
            let date = input.little(3)?;
            date_time(date >> 9, date >> 5 & 15, date & 31, 0)
        }
        Encoding::Time(digits) => {
            // Whole seconds and the fraction form one big-endian number with a bias.
            let (length, unit) = fraction_layout(digits)?;
            let number = input.big(3 + length)? as i64 - (0x80_0000 << (8 * length));
            let (whole, fraction) =
                (number.unsigned_abs() >> (8 * length), number.abs() & ((1 << (8 * length)) - 1));
            Cell::Micros(number.signum() * (clock_micros(whole) + fraction * unit))
        }
        Encoding::DateTime(digits) => {
            let (number, fraction) = (input.big(5)? & 0x7f_ffff_ffff, fraction(input, digits)?);
            let (date, months) = (number >> 17, number >> 22);
            date_time(months / 13, months % 13, date & 31, clock_micros(number & 0x1_ffff) + fraction)
        }
        Encoding::Timestamp(digits) => match input.big(4)? as i64 * 1_000_000 + fraction(input, digits)? {
            0 => Cell::InvalidDate,
            micros => Cell::Micros(micros),
        },
    })
}

/// Hours, minutes and seconds in bit fields, as microseconds.
fn clock_micros(bits: u64) -> i64 {
    ((bits >> 12 & 0x3ff) * 3600 + (bits >> 6 & 63) * 60 + (bits & 63)) as i64 * 1_000_000
}

/// The length of a fraction of seconds in bytes, and its unit in microseconds.
fn fraction_layout(digits: u8) -> Option<(usize, i64)> {
    let length = usize::from(digits).div_ceil(2);
    Some((length, *[0, 10_000, 100, 1].get(length)?))
}

fn fraction(input: &mut Cursor<'_>, digits: u8) -> Option<i64> {
    let (length, unit) = fraction_layout(digits)?;
    Some(input.big(length)? as i64 * unit)
}

/// Decodes a DECIMAL, which has groups of nine digits in four bytes each. The first bit is set for a positive number,
/// and all bits of a negative number are inverted.
pub(super) fn decimal(input: &mut Cursor<'_>, precision: u8, scale: u8) -> Option<String> {
    const BYTES: [usize; 10] = [0, 1, 1, 2, 2, 3, 3, 4, 4, 4];
    let (whole, scale) = (usize::from(precision.checked_sub(scale)?), usize::from(scale));
    let is_negative = input.0.first()? & 0x80 == 0;
    let mut sign_bit = true;
    let mut group = |text: &mut String, digits: usize| {
        let bits = 8 * BYTES[digits];
        if digits > 0 {
            let sign = u64::from(std::mem::take(&mut sign_bit)) << (bits - 1);
            let number = input.big(bits / 8)? ^ sign ^ if is_negative { (1 << bits) - 1 } else { 0 };
            write!(text, "{number:0digits$}").ok()?;
        }
        Some(())
    };

    let mut digits = String::with_capacity(usize::from(precision) + 1);
    group(&mut digits, whole % 9)?;
    for _ in 0..whole / 9 + scale / 9 {
        group(&mut digits, 9)?;
    }
    group(&mut digits, scale % 9)?;

    let (whole, fraction) = digits.split_at_checked(whole).filter(|(_, fraction)| fraction.len() == scale)?;
    let whole = Some(whole.trim_start_matches('0')).filter(|whole| !whole.is_empty()).unwrap_or("0");
    Some([if is_negative { "-" } else { "" }, whole, if scale > 0 { "." } else { "" }, fraction].concat())
}

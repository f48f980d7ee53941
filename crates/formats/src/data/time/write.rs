//! Formats a time by the parts of a pattern, in either dialect.

use super::local::{LocalTime, MONTHS, WEEKDAYS};
use super::syntax::{Dialect, Part};
use crate::data::TimeError;
use crate::data::zone::{self, Zone};

pub(super) const UTC_LONG_NAME: &str = "Coordinated Universal Time";

struct Writer<'a> {
    time: LocalTime,
    /// The UTC offset in seconds.
    offset: i32,
    abbreviation: &'a str,
    zone_id: &'a str,
}

/// Formats a timestamp in the zone's local time.
pub(super) fn format(
    parts: &[Part],
    dialect: Dialect,
    millis: i64,
    zone: &Zone,
) -> Result<String, TimeError> {
    let (offset, abbreviation) = zone.offset_at(millis);
    let local = millis.saturating_add(i64::from(offset) * 1000);
    let time = LocalTime::new(local, dialect).ok_or("the time is out of range")?;
    let zone_id = if let Zone::Place(place) = zone { place.iana_name() } else { None };
    let writer =
        Writer { time, offset, abbreviation: &abbreviation, zone_id: zone_id.unwrap_or(&abbreviation) };
    let mut out = String::new();
    writer.write_parts(&mut out, parts)?;
    Ok(out)
}

impl Writer<'_> {
    fn write_parts(&self, out: &mut String, parts: &[Part]) -> Result<(), TimeError> {
        let mut width = 0_usize;
        for part in parts {
            let start = out.len();
            match part {
                Part::Pad(count) => {
                    width = *count;
                    continue;
                }
                Part::Text(text) => out.push_str(text),
                Part::Optional(parts) => self.write_parts(out, parts)?,
                Part::Field(letter, count) if "VvBzOXxZ".contains(*letter) => {
                    out.push_str(&self.zone_text(*letter, *count)?);
                }
                Part::Field(letter, count) => self.write_field(out, *letter, *count),
            }

            // Pad the part with spaces to the width of a preceding `Pad`.
            out.insert_str(start, &" ".repeat(std::mem::take(&mut width).saturating_sub(out.len() - start)));
        }
        Ok(())
    }

    fn write_field(&self, out: &mut String, letter: char, count: usize) {
        let (value, is_simple) = (self.time.field(letter), self.time.dialect == Dialect::Simple);
        let index = value as usize;
        let name = |name: &'static str| match count {
            4.. if is_simple => name,
            4 => name,
            5 => &name[..1],
            _ => &name[..3],
        };
        match (letter, count) {
            ('G', 4..) if !is_simple => out.push_str(name(["Before Christ", "Anno Domini"][index])),
            ('G', _) => out.push_str(["BC", "AD"][index]),
            ('M' | 'L', 3..) => out.push_str(name(MONTHS[index - 1])),
            ('E', _) => out.push_str(name(WEEKDAYS[index])),
            ('e' | 'c', 3..) => out.push_str(name(WEEKDAYS[index - 1])),
            ('a', _) => out.push_str(["AM", "PM"][index]),
            ('Q' | 'q', 3) => out.push_str(&format!("Q{value}")),
            ('Q' | 'q', 4) => out.push_str(&format!("{} quarter", ["1st", "2nd", "3rd", "4th"][index - 1])),
            ('Q' | 'q', 5) | ('g', _) => write_number(out, value, 1),
            // Here `S` is a fraction of a second, whereas in `SimpleDateFormat` it is a number of milliseconds.
            ('S', _) if !is_simple => out.push_str(&format!("{:0<count$.count$}", format!("{value:03}"))),
            ('Y', 2) if is_simple && value < 0 => out.push_str(&format!("-{:02}", -value % 100)),
            ('y' | 'Y' | 'u', 2) => write_number(out, value.abs() % 100, 2),
            _ => write_number(out, value, count),
        }
    }

    fn zone_text(&self, letter: char, count: usize) -> Result<String, TimeError> {
        let is_simple = self.time.dialect == Dialect::Simple;
        let offset = |has_colon| zone::shown(self.offset, if has_colon { ":" } else { "" });
        Ok(match (letter, count) {
            ('V', _) => self.zone_id.to_owned(),
            ('z', ..4) => self.abbreviation.to_owned(),
            ('z', _) if is_simple && self.zone_id == "UTC" => UTC_LONG_NAME.to_owned(),
            ('Z', _) if is_simple => offset(false),
            ('O', _) | ('Z', 4) if self.offset == 0 => "GMT".to_owned(),
            ('O' | 'Z', 4) => format!("GMT{}", offset(true)),
            ('O', _) => {
                format!("GMT{}", offset(true).trim_end_matches(":00").replace("+0", "+").replace("-0", "-"))
            }
            ('X', _) | ('Z', 5) if self.offset == 0 => "Z".to_owned(),
            ('X' | 'x', 1) if offset(false).ends_with("00") => offset(false)[..3].to_owned(),
            ('X' | 'x', _) => offset(count == 3 || count == 5),
            ('Z', _) => offset(count == 5),
            _ => return Err(TimeError::new("the pattern letters zzzz, v and B are not supported")),
        })
    }
}

/// Writes at least `width` digits after the sign.
fn write_number(out: &mut String, value: i64, width: usize) {
    let mut buffer = itoa::Buffer::new();
    let digits = buffer.format(value.unsigned_abs());
    out.extend((value < 0).then_some('-'));
    out.extend(std::iter::repeat_n('0', width.saturating_sub(digits.len())));
    out.push_str(digits);
}

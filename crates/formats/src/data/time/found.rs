//! Parses as `DateTimeFormatter` does: a value beyond its range is an error.

use super::DAY;
use super::local::{MONTHS, WEEKDAYS};
use super::syntax::{Dialect, FieldReader, strip_name};
use crate::data::TimeError;
use crate::data::calendar::Date;
use crate::data::zone::{self, Zone};

/// The date, time and zone fields that were parsed from a text.
#[derive(Clone, Debug, Default)]
pub struct Found {
    pub(super) year: Option<i32>,
    pub(super) month: Option<u32>,
    pub(super) day: Option<u32>,
    ordinal: Option<u32>,
    pub(super) hour: Option<u32>,
    afternoon: Option<bool>,
    pub(super) minute: Option<u32>,
    pub(super) second: Option<u32>,
    pub(super) nanos: Option<u32>,
    zone: Option<Zone>,
    /// The region whose standard time the zone's abbreviation names, such as America/Los_Angeles for PST.
    region: Option<Zone>,
}

impl FieldReader for Found {
    const DIALECT: Dialect = Dialect::Formatter;

    /// Reads the field of a pattern `letter` that is repeated `count` times, and returns the rest of the text, or
    /// `None` if the text does not match. With `fixed`, a number takes at most `count` digits.
    fn read_field<'a>(&mut self, text: &'a str, letter: char, count: usize, fixed: bool) -> Option<&'a str> {
        // Four letters stand for a whole name, and three for its first three letters.
        match letter {
            'M' | 'L' if count >= 3 => {
                let (index, rest) = strip_name(text, &MONTHS, count == 4)?;
                self.month = Some(index + 1);
                return Some(rest);
            }
            'E' | 'e' | 'c' if letter == 'E' || count >= 3 => {
                return strip_name(text, &WEEKDAYS, count == 4).map(|(_, rest)| rest);
            }
            'a' => {
                let (index, rest) = strip_name(text, &["AM", "PM"], true)?;
                self.afternoon = Some(index == 1);
                return Some(rest);
            }
            'G' => return text.strip_prefix("AD"),
            'X' | 'x' | 'Z' | 'z' | 'V' | 'O' | 'v' => {
                let end =
                    text.find(|c: char| !(c.is_alphanumeric() || "+-:/_".contains(c))).unwrap_or(text.len());

                // An abbreviation such as PST is read as a fixed offset. `region` is kept besides, because in summer
                // that abbreviation may mean the region's daylight saving time.
                self.region = Zone::region_of(&text[..end]);
                self.zone = Some(match zone::fixed(&text[..end]) {
                    Some(seconds) => Zone::Fixed(seconds),
                    None => Zone::parse_in_text(&text[..end])?,
                });
                return Some(&text[end..]);
            }
            _ => {}
        }

        // All other fields are numbers.
        let digits = text.bytes().take_while(u8::is_ascii_digit).count();
        if letter == 'S' {
            let length = digits.min(count);
            if length < count {
                return None;
            }
            let padded = format!("{:0<9}", &text[..length]);
            self.nanos = Some(padded.get(..9)?.parse().ok()?);
            return Some(&text[length..]);
        }

        // One letter takes all digits, up to nine. Two letters take two.
        let digits_max = if fixed || count == 2 { count } else { 9 };
        let length = digits.min(digits_max);
        if length < count && count > 1 {
            return None;
        }
        let number: u32 = text.get(..length)?.parse().ok()?;

        match letter {
            'y' | 'u' | 'Y' if count == 2 => self.year = Some(2000 + number as i32),
            'y' | 'u' | 'Y' => self.year = Some(i32::try_from(number).ok()?),
            'M' | 'L' => self.month = Some(number),
            'd' => self.day = Some(number),
            'D' => self.ordinal = Some(number),
            'H' | 'K' => self.hour = Some(number),
            'k' | 'h' if number > if letter == 'k' { 24 } else { 12 } => return None,
            'k' => self.hour = Some(number % 24),
            'h' => self.hour = Some(number % 12),
            'm' => self.minute = Some(number),
            's' => self.second = Some(number),
            'n' => self.nanos = Some(number).filter(|nanos| *nanos < 1_000_000_000),
            'A' => {
                (self.hour, self.minute) = (Some(number / 3_600_000), Some(number / 60_000 % 60));
                (self.second, self.nanos) = (Some(number / 1000 % 60), Some(number % 1000 * 1_000_000));
            }

            // The nanosecond of the day and the modified Julian day are not supported. The number of any other field,
            // such as a week or a quarter, is read and ignored.
            'N' | 'g' => return None,
            _ => {}
        }
        Some(&text[length..])
    }
}

impl Found {
    /// Returns the days since the epoch. Missing fields default to those of 1970-01-01.
    pub fn date(&self) -> Result<i32, TimeError> {
        let year = self.year.unwrap_or(1970).into();
        let date = match self.ordinal {
            Some(ordinal) => Date::new(year, 1, 1)
                .and_then(|first| Date::from_days(first.days() + i64::from(ordinal) - 1))
                .filter(|date| date.year() == year),
            None => Date::new(year, self.month.unwrap_or(1).into(), self.day.unwrap_or(1).into()),
        };
        Ok(date.ok_or("there is no such day")?.days() as i32)
    }

    /// Returns the milliseconds since midnight.
    pub fn time(&self) -> Result<i32, TimeError> {
        let hour = self.hour.unwrap_or(0);
        let hour = hour + if self.afternoon == Some(true) && hour < 12 { 12 } else { 0 };
        let (minute, second) = (self.minute.unwrap_or(0), self.second.unwrap_or(0));
        if hour > 23 || minute > 59 || second > 59 {
            return Err(TimeError::new("there is no such time"));
        }
        Ok(((hour * 60 + minute) * 60 + second) as i32 * 1000 + (self.nanos.unwrap_or(0) / 1_000_000) as i32)
    }

    pub fn has_time(&self) -> bool {
        self.hour.is_some() || self.minute.is_some() || self.second.is_some()
    }

    pub fn has_date(&self) -> bool {
        self.year.is_some() || self.month.is_some() || self.day.is_some()
    }

    /// Returns the timestamp. `otherwise` is the zone if the text has none.
    pub fn moment(&self, otherwise: Zone) -> Result<i64, TimeError> {
        let local = i64::from(self.date()?) * DAY + i64::from(self.time()?);
        let moment = self.zone.as_ref().unwrap_or(&otherwise).at_local(local);
        // PST in July means Pacific time, but MST in July is meant literally in Arizona.
        let is_literal = |zone: &Zone| zone.to_local(moment) == local;
        Ok(match &self.region {
            Some(region) if !is_literal(region) && !is_literal(&otherwise) => region.at_local(local),
            _ => moment,
        })
    }
}

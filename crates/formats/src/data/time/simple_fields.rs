//! Reads the fields of a `SimpleDateFormat` text, and resolves them to a timestamp.
//!
//! The rules of `java.util.Calendar` choose a candidate, which is then refused unless every field agrees with
//! it. So month 13 is an error, where Java would carry it into the next year.

use super::DAY;
use super::local::{LocalTime, MONTHS, WEEKDAYS, weekday};
use super::syntax::{Dialect, FieldReader, strip_ignoring_case, strip_name};
use super::write::UTC_LONG_NAME;
use crate::data::calendar::Date;
use crate::data::zone::Zone;

/// Letters that set the same field, so that the later one replaces the earlier.
const SYNONYMS: [&str; 5] = ["yY", "ML", "Eu", "Hk", "hK"];

/// The fields of a text.
#[derive(Clone)]
pub(super) struct SimpleFields {
    /// Pattern letters with values as in [`LocalTime::field`], in the order of the text.
    values: Vec<(char, i64)>,
    /// The UTC offset in seconds.
    offset: i64,
    /// Whether the year had two digits and so lacks its century.
    is_short_year: bool,
    subsecond: Subsecond,
}

/// What the digits of `S` mean.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Subsecond {
    /// As in Java, so `.000844` is 844 ms.
    Millis,
    /// The decimal places of the second.
    Fraction,
}

impl FieldReader for SimpleFields {
    const DIALECT: Dialect = Dialect::Simple;

    /// Reads the field of a pattern `letter` that is repeated `count` times, and returns the rest of the text, or
    /// `None` if the text does not match. With `fixed`, a number takes at most `count` characters.
    fn read_field<'a>(&mut self, text: &'a str, letter: char, count: usize, fixed: bool) -> Option<&'a str> {
        // Blanks are skipped before numbers and zones, but not before names.
        let trimmed = text.trim_start_matches([' ', '\t']);

        // A name is matched whole, or else by its first three letters. `first` is the value of the first name.
        let name = |names: &[&str], first: i64| {
            let abbreviated = || strip_name(text, names, names[0].len() < 3);
            strip_name(text, names, true)
                .or_else(abbreviated)
                .map(|(index, rest)| (first + i64::from(index), rest))
        };

        let (value, rest) = match letter {
            'G' => name(&["BC", "AD"], 0)?,
            'M' | 'L' if count >= 3 => name(&MONTHS, 1)?,
            'E' => name(&WEEKDAYS, 0)?,
            'a' => name(&["AM", "PM"], 0)?,
            'X' | 'Z' | 'z' => {
                let (offset, rest) = read_zone(trimmed, fixed && (letter, count) == ('X', 1))?;
                self.offset = offset;
                return Some(rest);
            }
            _ => {
                let blanks = text.len() - trimmed.len();

                // With `fixed`, the skipped blanks count towards the field's width.
                let window = if fixed { text.as_bytes().get(blanks..count)? } else { trimmed.as_bytes() };
                let sign = usize::from(window.starts_with(b"-"));
                let digits = window[sign..].iter().take_while(|byte| byte.is_ascii_digit()).count();
                let (number, rest) = trimmed.split_at(sign + digits);
                if matches!(letter, 'y' | 'Y') {
                    self.is_short_year = count <= 2 && sign == 0 && digits == 2;
                }

                // As a fraction, `.5` is 500 milliseconds, so the digits are padded or cut to three. Otherwise `S` is
                // a number of milliseconds.
                if letter == 'S' && self.subsecond == Subsecond::Fraction && digits > 0 {
                    (format!("{number:0<3.3}").parse::<u16>().ok()?.into(), rest)
                } else {
                    (number.parse::<i32>().ok()?.into(), rest)
                }
            }
        };

        // A field replaces an earlier one with the same letter or a synonym.
        let group = SYNONYMS.into_iter().find(|group| group.contains(letter)).unwrap_or_default();
        self.values.retain(|(earlier, _)| *earlier != letter && !group.contains(*earlier));
        self.values.push((letter, value));
        Some(rest)
    }
}

/// Returns the UTC offset in seconds, and the rest. Every zone letter reads every form, with its minutes.
/// `is_before_digits` says that the field is a single `X` of fixed width, so digits after the hours are not its
/// minutes.
fn read_zone(text: &str, is_before_digits: bool) -> Option<(i64, &str)> {
    if let Some(rest) = strip_ignoring_case(text, "GMT") {
        return if rest.starts_with(['+', '-']) { read_offset(rest, 1, Some(":")) } else { Some((0, rest)) };
    }

    let named = |length| {
        let (name, rest) = text.split_at_checked(length)?;
        let seconds = match name.to_ascii_uppercase().as_str() {
            // These three are also regions of the time zone database. Here they stand for their standard offsets.
            "WET" => 0,
            "CET" => 3600,
            "EET" => 7200,
            name if name.bytes().all(|byte| byte.is_ascii_alphabetic()) => match Zone::parse_in_text(name)? {
                Zone::Fixed(seconds) => seconds,
                Zone::Place(_) => return None,
            },
            _ => return None,
        };
        Some((seconds.into(), rest))
    };
    let long_name = || Some((0, strip_ignoring_case(text, UTC_LONG_NAME)?));

    // A single `X` has no minutes, so adjacent digits belong to the next field.
    let separators: &[&str] = if is_before_digits { &[":"] } else { &[":", ""] };
    let offset = separators.iter().find_map(|separator| read_offset(text, 2, Some(separator)));
    // Without this check, `+05:3` would read as five hours.
    let is_whole = |(_, rest): &(i64, &str)| !matches!(rest.as_bytes(), [b':', b'0'..=b'9', ..]);
    let offset = offset.or_else(|| read_offset(text, 2, None).filter(is_whole));
    let zulu = || Some((0, text.strip_prefix('Z')?));
    offset.or_else(long_name).or_else(|| named(3)).or_else(|| named(4)).or_else(zulu)
}

/// Reads a sign, at least `hour_digits` digits of hours and, if there is a separator, minutes.
fn read_offset<'a>(text: &'a str, hour_digits: usize, separator: Option<&str>) -> Option<(i64, &'a str)> {
    let number = |text: &'a str, least: usize, limit: i64| {
        let digits = text.bytes().take(2).take_while(u8::is_ascii_digit).count();
        let value = text[..digits].parse::<i64>().ok()?;
        (digits >= least && value < limit).then_some((value, &text[digits..]))
    };
    let (hours, rest) = number(text.strip_prefix(['+', '-'])?, hour_digits, 24)?;
    let (minutes, rest) = match separator {
        Some(separator) => number(rest.strip_prefix(separator)?, 2, 60)?,
        None => (0, rest),
    };
    Some(((hours * 60 + minutes) * if text.starts_with('-') { -60 } else { 60 }, rest))
}

pub(super) struct Resolved {
    pub(super) millis: i64,
    /// A field that does not fit, but leaves the time clear: a weekday beside a date, or an hour of another clock.
    pub(super) stray_field: Option<char>,
}

impl SimpleFields {
    pub(super) fn new(subsecond: Subsecond) -> Self {
        Self { values: Vec::with_capacity(8), offset: 0, is_short_year: false, subsecond }
    }

    /// Returns the timestamp, or `None` if it is out of range. A two-digit year falls into the 100 years from
    /// the timestamp `century_start`. Every field must agree with the result, except those of [`Resolved::stray_field`].
    pub(super) fn resolve(mut self, century_start: impl FnOnce() -> i64) -> Option<Resolved> {
        // In `YYYY-MM-dd` the year is meant. Java takes a week year, and ignores the month and the day. `position`
        // counts the fields from 1, and is 0 if the text has none of these letters.
        if self.position("w") == 0 && self.position("MLdDWF") > 0 {
            self.values.iter_mut().filter(|(letter, _)| *letter == 'Y').for_each(|(letter, _)| *letter = 'y');
        }

        if self.is_short_year {
            let (start, index) = (century_start(), self.position("yY") - 1);
            let first_year = Date::from_millis(start)?.year();
            let year = first_year + (self.values[index].1 - first_year).rem_euclid(100);
            self.values[index].1 = year;

            // In the first of the 100 years, a time before `start` belongs to the next century.
            if year == first_year && self.local()? - self.offset * 1000 < start {
                self.values[index].1 += 100;
            }
        }

        // Compute the time, and then check each field against it, which also refuses values that are out of range.
        let local = self.local()?;
        let time = LocalTime::new(local, Dialect::Simple)?;
        let mut stray_field = None;
        for &(letter, value) in self.values.iter().filter(|(letter, value)| time.field(*letter) != *value) {
            // A disagreement is harmless for a weekday beside a date, for AM beside an hour of the 24-hour clock, and
            // for an hour that is right on another clock.
            let is_harmless = match letter {
                'E' | 'u' => self.position("dD") > 0,
                'a' => value == 0 && self.position("Hk") > 0,
                'h' | 'K' | 'k' => value == time.field('H') || value == time.field('K') && letter == 'h',
                _ => false,
            };
            if !is_harmless {
                return None;
            }
            stray_field = Some(letter);
        }
        Some(Resolved { millis: local - self.offset * 1000, stray_field })
    }

    /// Returns the position, from 1, of the last field with one of the letters, or 0 if there is none.
    fn position(&self, letters: &str) -> usize {
        self.values.iter().rposition(|(letter, _)| letters.contains(*letter)).map_or(0, |index| index + 1)
    }

    /// Returns the position of the later of two fields, or 0 unless both are present.
    fn pair_position(&self, first: &str, second: &str) -> usize {
        let (first, second) = (self.position(first), self.position(second));
        if first.min(second) == 0 { 0 } else { first.max(second) }
    }

    /// Returns the value of the last field with one of the letters. Hours and weekdays count from 0.
    fn get(&self, letters: &str) -> Option<i64> {
        Some(match self.values[self.position(letters).checked_sub(1)?] {
            ('k', 24) | ('h', 12) => 0,
            ('u', day) if (1..=7).contains(&day) || self.has_week_year() => day.rem_euclid(7),
            // Java takes any other number as a `Calendar` weekday, where 1 is Sunday.
            ('u', day) => (day - 1).rem_euclid(7),
            (_, value) => value,
        })
    }

    /// Returns the local time in milliseconds since the epoch.
    fn local(&self) -> Option<i64> {
        let get = |letters| self.get(letters).unwrap_or(0);
        let is_24_hour = self.position("Hk") > self.pair_position("hK", "a");
        let hour = if is_24_hour { get("Hk") } else { get("hK") + 12 * get("a") };
        let time = ((hour * 60 + get("m")) * 60 + get("s")) * 1000 + get("S");

        let year = self.get("yY").unwrap_or(1970);
        // A week year is already signed.
        let year = if self.get("G") == Some(0) && !self.has_week_year() { 1 - year } else { year };
        let days = self.days(year)?;
        Some(days * DAY + time)
    }

    fn has_week_year(&self) -> bool {
        self.position("Y") > 0
    }

    /// Returns the days since the epoch.
    fn days(&self, year: i64) -> Option<i64> {
        let start = |month: i64| {
            Some(Date::new(year + (month - 1).div_euclid(12), (month - 1).rem_euclid(12) + 1, 1)?.days())
        };
        let (month, day_of_week) = (self.get("ML").unwrap_or(1), self.get("Eu").unwrap_or(0));
        let in_week = |first: i64, week: i64| first - weekday(first) + 7 * (week - 1) + day_of_week;
        Some(match self.deciding_field() {
            'd' => start(month)? + self.get("d").unwrap_or(1) - 1,
            'D' => start(1)? + self.get("D")? - 1,
            'w' => {
                let day_number =
                    self.values.iter().find(|(letter, _)| *letter == 'u' && self.has_week_year());
                let carry = day_number.map_or(0, |(_, day)| (day - 1).div_euclid(7));
                in_week(start(1)?, self.get("w").unwrap_or(1) + carry)
            }
            'W' => in_week(start(month)?, self.get("W")?),
            _ => {
                // A negative occurrence of the weekday counts from the end of the month.
                let first = match self.get("F").unwrap_or(1) {
                    occurrence @ 0.. => start(month)? + 7 * (occurrence - 1),
                    occurrence => start(month + 1)? + 7 * occurrence,
                };
                first + (day_of_week - weekday(first)).rem_euclid(7)
            }
        })
    }

    /// Returns the letter of the field that selects the day: `d`, `D`, `w`, `W` or `F`.
    fn deciding_field(&self) -> char {
        if self.has_week_year() {
            return 'w';
        }
        // A week field takes the position of the weekday if that comes later. The week field's own position breaks a
        // tie.
        let week = |letter| (self.pair_position(letter, "Eu"), self.position(letter));
        let alone = |letter| (self.position(letter), 0);
        let latest = |ranks: &[((usize, usize), char)]| {
            ranks.iter().max().filter(|((position, _), _)| *position > 0).map(|(_, letter)| *letter)
        };
        latest(&[(alone("d"), 'd'), (alone("D"), 'D'), (week("w"), 'w'), (week("W"), 'W'), (week("F"), 'F')])
            .or_else(|| latest(&[(alone("w"), 'w'), (alone("W"), 'W'), (alone("FEu"), 'F')]))
            .unwrap_or('d')
    }
}

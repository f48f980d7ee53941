//! The patterns of `to_char`, `to_date` and `to_timestamp` for times.

use std::collections::BTreeMap;

use chrono::{Datelike, NaiveDate, NaiveDateTime, TimeDelta, Weekday};

use super::dates::micros;
use crate::error::{Error, Result};
use crate::time_zone::{TimeZone, show_offset};
use crate::times::DAY_MICROS;

const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];
const DAYS: [&str; 7] = ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];

/// The keywords of a pattern, each with its width. A keyword comes before the shorter ones that it starts with. Some
/// are listed only so that they are refused.
#[rustfmt::skip]
const FIELDS: [(&str, usize); 51] = [
    ("Y,YYY", 0), ("YYYY", 4), ("YYY", 3), ("YY", 2), ("Y", 1), ("IYYY", 4), ("IYY", 0), ("IY", 0), ("IDDD", 0), ("IW", 2),
    ("ID", 1), ("I", 0), ("MONTH", 9), ("MON", 3), ("MM", 2), ("MI", 2), ("MS", 3), ("DAY", 9), ("DY", 3), ("DDD", 3),
    ("DD", 2), ("D", 1), ("HH24", 2), ("HH12", 2), ("HH", 2), ("SSSSS", 1), ("SSSS", 1), ("SS", 2), ("US", 6), ("WW", 2),
    ("W", 1), ("Q", 1), ("CC", 2), ("J", 1), ("AM", 2), ("PM", 2), ("A.M.", 0), ("P.M.", 0), ("AD", 0), ("BC", 0),
    ("A.D.", 0), ("B.C.", 0), ("RM", 0), ("TZH", 0), ("TZM", 0), ("TZ", 0), ("OF", 0), ("FF", 0), ("FX", 0), ("TM", 0),
    ("SP", 0),
];

/// A keyword of a pattern, with its modifiers.
struct Field<'a> {
    name: &'static str,
    /// The keyword as the pattern spells it. A word in the result gets the same letter case.
    written: &'a str,
    width: usize,
    /// Whether the value is padded to `width`. The prefix FM turns that off.
    is_padded: bool,
    /// The suffix for an ordinal number: `TH`, `th` or nothing.
    ordinal: &'a str,
}

enum Part<'a> {
    Field(Field<'a>),
    Text(&'a str),
}

impl Field<'_> {
    fn unsupported(&self) -> Error {
        Error::unsupported(format!("\"{}\" in this pattern", self.written))
    }

    /// Returns the words that the field can stand for, or none if the field is a number.
    fn words(&self) -> Vec<&'static str> {
        let words: &[&str] = match self.name {
            "MONTH" | "MON" => &MONTHS,
            "DAY" | "DY" => &DAYS,
            "AM" | "PM" => &["AM", "PM"],
            _ => &[],
        };
        words.iter().map(|word| word.get(..self.width).unwrap_or(word)).collect()
    }

    /// Writes the field's value. For a field of words, `number` chooses the word and counts from 1.
    fn write(&self, number: i64) -> String {
        let width = if self.is_padded || matches!(self.name, "MS" | "US") { self.width } else { 0 };
        if let Some(word) = self.words().get((number - 1) as usize) {
            return format!("{:width$}", in_case_of(self.written, word));
        }

        let suffix = match (number.abs() % 100, number.abs() % 10) {
            _ if self.ordinal.is_empty() => "",
            (11..=13, _) => "th",
            (_, 1) => "st",
            (_, 2) => "nd",
            (_, 3) => "rd",
            _ => "th",
        };
        format!(
            "{}{:0width$}{}",
            if number < 0 { "-" } else { "" },
            number.abs(),
            in_case_of(self.ordinal, suffix)
        )
    }
}

/// Returns a word in lower case, capitalized or in upper case, as `model` is.
fn in_case_of(model: &str, word: &str) -> String {
    if model.starts_with(char::is_lowercase) {
        word.to_lowercase()
    } else if model.contains(char::is_lowercase) {
        word.to_owned()
    } else {
        word.to_uppercase()
    }
}

/// Removes a keyword from the start of `rest`, and returns it as written. A keyword is in upper or lower case, and
/// those for months and days can also be capitalized.
fn take<'a>(rest: &mut &'a str, keyword: &str) -> Option<&'a str> {
    let (written, after) =
        rest.split_at_checked(keyword.len()).filter(|(written, _)| written.eq_ignore_ascii_case(keyword))?;
    if written != keyword
        && written.contains(char::is_uppercase)
        && !["Month", "Mon", "Day", "Dy"].contains(&written)
    {
        return None;
    }
    *rest = after;
    Some(written)
}

/// Splits a pattern into fields and literal text.
fn parts(mut rest: &str) -> Vec<Part<'_>> {
    let mut parts = Vec::new();
    while !rest.is_empty() {
        let is_padded = take(&mut rest, "FM").is_none();
        let text;
        if let Some((&(name, width), written)) =
            FIELDS.iter().find_map(|field| Some((field, take(&mut rest, field.0)?)))
        {
            let ordinal = take(&mut rest, "TH").unwrap_or_default();
            parts.push(Part::Field(Field { name, written, width, is_padded, ordinal }));
            continue;
        } else if let Some(after) = rest.strip_prefix("\\\"") {
            (text, rest) = ("\"", after);
        } else if let Some(quoted) = rest.strip_prefix('"') {
            (text, rest) = quoted.split_once('"').unwrap_or((quoted, ""));
        } else {
            (text, rest) = rest.split_at(rest.ceil_char_boundary(1));
        }
        parts.push(Part::Text(text));
    }
    parts
}

/// Returns the value of a field of the time of day, or `None` for any other field.
fn clock_field(name: &str, micros: i64) -> Option<i64> {
    let seconds = micros / 1_000_000;
    Some(match name {
        "HH24" => seconds / 3600,
        "HH" | "HH12" if seconds / 3600 % 12 == 0 => 12,
        "HH" | "HH12" => seconds / 3600 % 12,
        "AM" | "PM" => 1 + i64::from(seconds / 3600 % 24 >= 12),
        "MI" => seconds / 60 % 60,
        "SS" => seconds % 60,
        "SSSS" | "SSSSS" => seconds,
        "MS" => micros % 1_000_000 / 1000,
        "US" => micros % 1_000_000,
        _ => return None,
    })
}

/// Returns the value of a field of the date, or `None` for any other field.
fn date_field(field: &Field<'_>, date: NaiveDate) -> Option<i64> {
    const JULIAN_DAY_OF_YEAR_ONE: i32 = 1_721_425;
    Some(i64::from(match field.name {
        "YYYY" => date.year_ce().1,
        "YYY" | "YY" | "Y" => date.year_ce().1 % 10_u32.pow(field.width as u32),
        "IYYY" => date.iso_week().year().unsigned_abs(),
        "CC" => date.year_ce().1.div_ceil(100),
        "Q" => date.month().div_ceil(3),
        "MM" | "MON" | "MONTH" => date.month(),
        "IW" => date.iso_week().week(),
        "WW" => date.ordinal().div_ceil(7),
        "W" => date.day().div_ceil(7),
        "DDD" => date.ordinal(),
        "DD" => date.day(),
        "D" | "DY" | "DAY" => date.weekday().number_from_sunday(),
        "ID" => date.weekday().number_from_monday(),
        "J" => (date.num_days_from_ce() + JULIAN_DAY_OF_YEAR_ONE).unsigned_abs(),
        _ => return None,
    }))
}

fn write(pattern: &str, text_of: impl Fn(&Field<'_>) -> Option<String>) -> Result<String> {
    let text = |part| match part {
        Part::Text(text) => Ok(text.to_owned()),
        Part::Field(field) => text_of(&field).ok_or_else(|| field.unsupported()),
    };
    parts(pattern).into_iter().map(text).collect()
}

/// Computes `to_char` of a time. With a `zone`, `time` is an instant in UTC, and is shown in that zone.
pub(super) fn format(time: NaiveDateTime, zone: Option<&TimeZone>, pattern: &str) -> Result<String> {
    let instant = micros(time);
    let offset = zone.map_or(0, |zone| zone.offset_seconds(instant));
    let time = time
        .checked_add_signed(TimeDelta::seconds(offset.into()))
        .ok_or_else(|| Error::out_of_range("timestamp"))?;

    write(pattern, |field| {
        Some(match field.name {
            "TZ" => {
                in_case_of(field.written, &zone.map(|zone| zone.abbreviation(instant)).unwrap_or_default())
            }
            "OF" => show_offset(offset / 60 * 60),
            "TZH" => show_offset(offset)[..3].to_owned(),
            "TZM" => format!("{:02}", offset.abs() / 60 % 60),
            name => field.write(
                clock_field(name, micros(time).rem_euclid(DAY_MICROS))
                    .or_else(|| date_field(field, time.date()))?,
            ),
        })
    })
}

pub(super) fn format_interval([months, days, micros]: [i64; 3], pattern: &str) -> Result<String> {
    write(pattern, |field| {
        Some(field.write(match field.name {
            "YYYY" => months / 12,
            "YY" => months / 12 % 100,
            "MM" => months % 12,
            "DD" => days,
            name => clock_field(name, micros)?,
        }))
    })
}

/// Removes the value of a field from the start of `rest`, and returns it as a number. `is_delimited` is false if
/// another number follows at once, so that only the field's width tells where the value ends.
fn read(field: &Field<'_>, rest: &mut &str, is_delimited: bool) -> Option<i64> {
    let words = field.words();
    if !words.is_empty() {
        let index = words
            .iter()
            .position(|word| rest.get(..word.len()).is_some_and(|start| start.eq_ignore_ascii_case(word)))?;
        *rest = &rest[words[index].len()..];
        return Some(index as i64 + 1);
    }

    let length =
        rest.bytes().take(if is_delimited { 9 } else { field.width }).take_while(u8::is_ascii_digit).count();
    let number: i64 = rest[..length].parse().ok()?;
    *rest = rest.get(length + field.ordinal.len()..).unwrap_or_default();
    Some(match field.name {
        "MS" | "US" => number * 10_i64.pow(field.width.checked_sub(length)? as u32),
        "YY" if length <= 2 => number + if number < 70 { 2000 } else { 1900 },
        _ => number,
    })
}

/// Combines the values of fields to microseconds since the epoch. Returns `None` if they form no valid time.
fn assemble(found: &BTreeMap<&str, i64>) -> Option<i64> {
    let get = |names: &[&str]| names.iter().find_map(|name| found.get(name)).map(|number| *number as u32);

    let year = get(&["YYYY", "YY", "IYYY"]).unwrap_or(0) as i32;
    let date = if let Some(week) = get(&["IW"]) {
        let weekday = u8::try_from(get(&["ID"]).unwrap_or(1).checked_sub(1)?).ok()?;
        NaiveDate::from_isoywd_opt(year, week, Weekday::try_from(weekday).ok()?)?
    } else if let Some(day) = get(&["DDD"]) {
        NaiveDate::from_yo_opt(year, day)?
    } else {
        NaiveDate::from_ymd_opt(year, get(&["MM", "MON", "MONTH"]).unwrap_or(1), get(&["DD"]).unwrap_or(1))?
    };

    let hour = match (get(&["HH24", "HH", "HH12"]), get(&["AM", "PM"])) {
        (None, _) => 0,
        (Some(hour), None) if found.contains_key("HH24") => hour,
        (Some(hour @ 1..=12), half) => hour % 12 + if half == Some(2) { 12 } else { 0 },
        _ => return None,
    };

    let [minute, second, millis, fraction] = ["MI", "SS", "MS", "US"].map(|name| get(&[name]).unwrap_or(0));
    date.and_hms_micro_opt(hour, minute, second, millis * 1000 + fraction).map(micros)
}

/// Reads a time by a pattern, and returns microseconds since the epoch. The text may end early, and any separator
/// matches any other.
pub(super) fn parse(text: &str, pattern: &str) -> Result<i64> {
    const READABLE: &str = "YYYY YY IYYY Q MM MON MONTH IW ID DDD DD D DY DAY HH24 HH12 HH AM PM MI SS MS US";

    let mut rest = text;
    let mut found = BTreeMap::new();
    let mut parts = parts(pattern).into_iter().peekable();
    while let Some(part) = parts.next().filter(|_| !rest.trim_start().is_empty()) {
        match part {
            Part::Text(expected) => {
                for expected in expected.chars() {
                    // A letter or digit of the pattern skips any one character. A separator skips only another
                    // separator, so that it never takes a digit of the next field.
                    let skips = |letter: char| expected.is_alphanumeric() || !letter.is_alphanumeric();
                    rest = rest.strip_prefix(skips).unwrap_or(rest);
                }
            }
            Part::Field(field) if READABLE.split(' ').all(|name| name != field.name) => {
                return Err(field.unsupported());
            }
            Part::Field(field) => {
                rest = rest.trim_start();

                // A padded field that another number follows at once, as in `YYYYMMDD`, is not delimited: only its
                // width tells where it ends.
                let is_delimited = !field.is_padded
                    || !matches!(parts.peek(), Some(Part::Field(next)) if next.words().is_empty());
                let invalid = || {
                    Error::new("22007", format!("invalid value for \"{}\" in \"{text:.100}\"", field.written))
                };
                found.insert(field.name, read(&field, &mut rest, is_delimited).ok_or_else(invalid)?);
            }
        }
    }

    let time = assemble(&found).filter(|_| !found.is_empty());
    time.ok_or_else(|| Error::new("22008", format!("date/time field value out of range: \"{text:.100}\"")))
}

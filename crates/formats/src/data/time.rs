//! Dates and times as text: Java's patterns, and the ISO forms that literals have.
//!
//! Invariant: a pattern reads what it wrote, as far as it says it.

use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;

use chrono::{DateTime, Datelike, NaiveDate, Timelike, Utc};

use super::zone::{self, UTC, Zone};

pub const DAY: i64 = 86_400_000;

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
const DAYS: [&str; 7] = ["Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday"];

#[derive(Clone, Debug, PartialEq)]
enum Part {
    Text(String),
    /// A letter and how often it stands there.
    Field(char, usize),
    /// `[…]`: it may be missing.
    Optional(Vec<Part>),
    /// `pp…`: the next part is padded with spaces to this width.
    Pad(usize),
}

/// A pattern such as `yyyy-MM-dd'T'HH:mm:ss.SSSX`.
#[derive(Debug)]
pub struct Pattern(Vec<Part>);

const LETTERS: &str = "GuyYQqMLwWdDFEecaBhKkHmsSAnNVvzOXxZgp";

impl Pattern {
    /// The pattern of this text; the last ones are remembered.
    pub fn of(text: &str) -> Result<Rc<Self>, String> {
        thread_local! {
            static KNOWN: RefCell<HashMap<String, Rc<Pattern>>> = RefCell::default();
        }
        KNOWN.with_borrow_mut(|known| {
            if let Some(pattern) = known.get(text) {
                return Ok(pattern.clone());
            }
            let pattern = Rc::new(Self::parse(text)?);
            if known.len() >= 256 {
                known.clear();
            }
            known.insert(text.to_owned(), pattern.clone());
            Ok(pattern)
        })
    }

    fn parse(pattern: &str) -> Result<Self, String> {
        let chars: Vec<char> = pattern.chars().collect();
        if chars.len() > 1000 {
            return Err("Invalid date format: it has more than 1000 characters".to_owned());
        }
        let mut at = 0;
        let parts =
            parts(&chars, &mut at, false).map_err(|why| format!("Invalid date format '{pattern}': {why}"))?;
        Ok(Self(parts))
    }

    /// A moment, as the clocks of the zone show it.
    pub fn format(&self, millis: i64, zone: Zone) -> Result<String, String> {
        let (seconds, name) = zone.offset_at(millis);
        let local = millis.saturating_add(i64::from(seconds) * 1000);
        let local = DateTime::from_timestamp_millis(local).ok_or("the time is out of range")?;
        let id = if let Zone::Place(place) = &zone { place.iana_name() } else { None };
        let mut out = String::new();
        write_parts(&mut out, &self.0, local, seconds, (&name, id.unwrap_or(&name)))?;
        Ok(out)
    }

    /// What a text says at its beginning.
    pub fn read_start(&self, text: &str) -> Result<Found, String> {
        let mut found = Found::default();
        read_parts(&mut found, &self.0, text).ok_or_else(|| format!("Text '{text}' could not be parsed"))?;
        Ok(found)
    }

    /// What a text says; it must be used up.
    pub fn read(&self, text: &str) -> Result<Found, String> {
        let mut found = Found::default();
        let wrong = |at: usize| format!("Text '{text}' could not be parsed at index {at}");
        let rest = read_parts(&mut found, &self.0, text).ok_or_else(|| wrong(0))?;
        if rest.is_empty() { Ok(found) } else { Err(wrong(text.len() - rest.len())) }
    }
}

fn parts(chars: &[char], at: &mut usize, inside: bool) -> Result<Vec<Part>, String> {
    let mut all: Vec<Part> = Vec::new();
    let mut text = String::new();
    let flush = |text: &mut String, all: &mut Vec<Part>| {
        if !text.is_empty() {
            all.push(Part::Text(std::mem::take(text)));
        }
    };
    while let Some(&next) = chars.get(*at) {
        *at += 1;
        match next {
            '\'' if chars.get(*at) == Some(&'\'') => {
                text.push('\'');
                *at += 1;
            }
            '\'' => loop {
                let Some(&inner) = chars.get(*at) else { return Err("a quote has no end".to_owned()) };
                *at += 1;
                if inner != '\'' {
                    text.push(inner);
                } else if chars.get(*at) == Some(&'\'') {
                    text.push('\'');
                    *at += 1;
                } else {
                    break;
                }
            },
            '[' => {
                flush(&mut text, &mut all);
                all.push(Part::Optional(parts(chars, at, true)?));
            }
            ']' if inside => {
                flush(&mut text, &mut all);
                return Ok(all);
            }
            letter if letter.is_ascii_alphabetic() => {
                if !LETTERS.contains(letter) {
                    return Err(format!("Unknown pattern letter: {letter}"));
                }
                let mut count = 1;
                while chars.get(*at) == Some(&letter) {
                    count += 1;
                    *at += 1;
                }
                flush(&mut text, &mut all);
                all.push(if letter == 'p' { Part::Pad(count) } else { Part::Field(letter, count) });
            }
            other => text.push(other),
        }
    }
    flush(&mut text, &mut all);
    if inside { Err("a bracket has no end".to_owned()) } else { Ok(all) }
}

/// `zone` is the zone's abbreviation and its id.
fn write_parts(
    out: &mut String,
    parts: &[Part],
    local: DateTime<Utc>,
    offset: i32,
    zone: (&str, &str),
) -> Result<(), String> {
    let mut width = 0_usize;
    for part in parts {
        let start = out.len();
        match part {
            Part::Pad(count) => {
                width = *count;
                continue;
            }
            Part::Text(text) => out.push_str(text),
            Part::Optional(parts) => write_parts(out, parts, local, offset, zone)?,
            Part::Field('V', _) => out.push_str(zone.1),
            Part::Field('z', 4..) | Part::Field('v' | 'B', _) => {
                return Err("the pattern letters zzzz, v and B are not supported".to_owned());
            }
            Part::Field(letter, count) => write_field(out, *letter, *count, local, offset, zone.0),
        }
        out.insert_str(start, &" ".repeat(std::mem::take(&mut width).saturating_sub(out.len() - start)));
    }
    Ok(())
}

fn write_field(out: &mut String, letter: char, count: usize, local: DateTime<Utc>, offset: i32, zone: &str) {
    let name = |name: &str| {
        name[..match count {
            4 => name.len(),
            5 => 1,
            _ => 3,
        }]
            .to_owned()
    };
    let (hour, quarter, weekday) =
        (local.hour(), local.month0() / 3 + 1, local.weekday().num_days_from_sunday());
    // In Java's root and US locales a week begins on Sunday and belongs to the year of its Saturday.
    let saturday = local.checked_add_days(chrono::Days::new((6 - weekday).into())).unwrap_or(local);
    let number = match letter {
        'y' | 'u' if count == 2 => local.year().rem_euclid(100) as u32,
        'Y' if count == 2 => saturday.year().rem_euclid(100) as u32,
        'Y' => saturday.year().unsigned_abs(),
        'y' | 'u' => local.year().unsigned_abs(),
        'M' | 'L' if count >= 3 => return out.push_str(&name(MONTHS[local.month0() as usize])),
        'M' | 'L' => local.month(),
        'Q' | 'q' if count == 3 => return out.push_str(&format!("Q{quarter}")),
        'Q' | 'q' if count == 4 => {
            return out.push_str(&format!("{} quarter", ["1st", "2nd", "3rd", "4th"][quarter as usize - 1]));
        }
        'Q' | 'q' if count == 5 => return out.push_str(&quarter.to_string()),
        'Q' | 'q' => quarter,
        'W' => (local.day0() + 6 - weekday) / 7 + 1,
        'F' => local.day0() % 7 + 1,
        'g' => return out.push_str(&(local.num_days_from_ce() - 678_576).to_string()),
        'N' => {
            return out
                .push_str(&format!("{:0count$}", local.timestamp_millis().rem_euclid(DAY) * 1_000_000));
        }
        'O' | 'Z' if letter == 'O' || count == 4 => {
            let full = if offset == 0 { String::new() } else { zone::shown(offset, ":") };
            out.push_str("GMT");
            return out.push_str(&if count == 4 {
                full
            } else {
                full.trim_end_matches(":00").replace("+0", "+").replace("-0", "-")
            });
        }
        'Z' if count == 5 && offset == 0 => return out.push('Z'),
        'G' if count >= 4 => {
            return out.push_str(&name(if local.year() > 0 { "Anno Domini" } else { "Before Christ" }));
        }
        'd' => local.day(),
        'D' => local.ordinal(),
        'w' => saturday.ordinal0() / 7 + 1,
        'E' | 'e' | 'c' if letter == 'E' || count >= 3 => {
            return out.push_str(&name(DAYS[local.weekday().num_days_from_monday() as usize]));
        }
        'e' | 'c' => weekday + 1,
        'a' => return out.push_str(if hour < 12 { "AM" } else { "PM" }),
        'H' => hour,
        'k' => (hour + 23) % 24 + 1,
        'K' => hour % 12,
        'h' => (hour + 11) % 12 + 1,
        'm' => local.minute(),
        's' => local.second(),
        'S' => {
            let nanos = format!("{:09}", local.timestamp_subsec_nanos());
            return out.push_str(&format!("{nanos:0<count$}")[..count]);
        }
        'A' => local.num_seconds_from_midnight() * 1000 + local.timestamp_subsec_millis(),
        'n' => local.timestamp_subsec_nanos(),
        'G' => return out.push_str(if local.year() > 0 { "AD" } else { "BC" }),
        'X' if offset == 0 => return out.push('Z'),
        'X' | 'x' => {
            let full = zone::shown(offset, if count == 3 || count == 5 { ":" } else { "" });
            let short = count == 1 && full.ends_with("00");
            return out.push_str(if short { &full[..3] } else { &full });
        }
        'Z' => return out.push_str(&zone::shown(offset, if count == 5 { ":" } else { "" })),
        _ => return out.push_str(zone),
    };
    out.push_str(&format!("{number:0count$}"));
}

/// What a text said about a moment.
#[derive(Clone, Debug, Default)]
pub struct Found {
    year: Option<i32>,
    month: Option<u32>,
    day: Option<u32>,
    ordinal: Option<u32>,
    hour: Option<u32>,
    afternoon: Option<bool>,
    minute: Option<u32>,
    second: Option<u32>,
    nanos: Option<u32>,
    zone: Option<Zone>,
}

fn read_parts<'a>(found: &mut Found, parts: &[Part], mut text: &'a str) -> Option<&'a str> {
    for (index, part) in parts.iter().enumerate() {
        text = match part {
            Part::Pad(width) => &text[text.bytes().take(*width).take_while(|byte| *byte == b' ').count()..],
            Part::Text(expected) => {
                let head = text.get(..expected.len())?;
                head.eq_ignore_ascii_case(expected).then(|| &text[expected.len()..])?
            }
            Part::Optional(parts) => {
                let mut tried = found.clone();
                match read_parts(&mut tried, parts, text) {
                    Some(rest) => {
                        *found = tried;
                        rest
                    }
                    None => text,
                }
            }
            Part::Field(letter, count) => {
                // Numbers that stand side by side have the width that the pattern says.
                let fixed = matches!(parts.get(index + 1), Some(Part::Field(next, count)) if is_number(*next, *count));
                found.read(text, *letter, *count, fixed)?
            }
        };
    }
    Some(text)
}

fn is_number(letter: char, count: usize) -> bool {
    !(matches!(letter, 'G' | 'E' | 'a' | 'z' | 'Z' | 'X' | 'x' | 'V' | 'O' | 'v' | 'B')
        || matches!(letter, 'M' | 'L') && count >= 3)
}

impl Found {
    fn read<'a>(&mut self, text: &'a str, letter: char, count: usize, fixed: bool) -> Option<&'a str> {
        match letter {
            'M' | 'L' if count >= 3 => {
                let (index, rest) = one_of(text, &MONTHS, count == 4)?;
                self.month = Some(index + 1);
                return Some(rest);
            }
            'E' | 'e' | 'c' if letter == 'E' || count >= 3 => {
                return one_of(text, &DAYS, count == 4).map(|(_, rest)| rest);
            }
            'a' => {
                let (index, rest) = one_of(text, &["AM", "PM"], true)?;
                self.afternoon = Some(index == 1);
                return Some(rest);
            }
            'G' => return text.strip_prefix("AD"),
            'X' | 'x' | 'Z' | 'z' | 'V' | 'O' | 'v' => {
                let end =
                    text.find(|c: char| !(c.is_alphanumeric() || "+-:/_".contains(c))).unwrap_or(text.len());
                self.zone = Some(match zone::fixed(&text[..end]) {
                    Some(seconds) => Zone::Fixed(seconds),
                    None => Zone::parse_in_text(&text[..end])?,
                });
                return Some(&text[end..]);
            }
            _ => {}
        }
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
        // One letter takes all digits, two letters take two.
        let most = if fixed || count == 2 { count } else { 9 };
        let length = digits.min(most);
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
            'N' | 'g' => return None,
            _ => {}
        }
        Some(&text[length..])
    }

    /// Days since the epoch. What the text did not say is the beginning: of the year, of the month.
    pub fn date(&self) -> Result<i32, String> {
        let year = self.year.unwrap_or(1970);
        let date = match self.ordinal {
            Some(ordinal) => NaiveDate::from_yo_opt(year, ordinal),
            None => NaiveDate::from_ymd_opt(year, self.month.unwrap_or(1), self.day.unwrap_or(1)),
        };
        let date = date.ok_or("there is no such day")?;
        Ok((date.signed_duration_since(NaiveDate::default())).num_days() as i32)
    }

    /// Milliseconds of the day.
    pub fn time(&self) -> Result<i32, String> {
        let hour = self.hour.unwrap_or(0);
        let hour = hour + if self.afternoon == Some(true) && hour < 12 { 12 } else { 0 };
        let (minute, second) = (self.minute.unwrap_or(0), self.second.unwrap_or(0));
        if hour > 23 || minute > 59 || second > 59 {
            return Err("there is no such time".to_owned());
        }
        Ok(((hour * 60 + minute) * 60 + second) as i32 * 1000 + (self.nanos.unwrap_or(0) / 1_000_000) as i32)
    }

    pub fn has_time(&self) -> bool {
        self.hour.is_some() || self.minute.is_some() || self.second.is_some()
    }

    pub fn has_date(&self) -> bool {
        self.year.is_some() || self.month.is_some() || self.day.is_some()
    }

    /// The moment; in the zone that the text names, or else in the given one.
    pub fn moment(&self, otherwise: Zone) -> Result<i64, String> {
        let local = i64::from(self.date()?) * DAY + i64::from(self.time()?);
        Ok(self.zone.as_ref().unwrap_or(&otherwise).at_local(local))
    }
}

/// The place of a name at the beginning of the text, and the rest. Three letters are enough unless it must be whole.
fn one_of<'a>(text: &'a str, names: &[&str], whole: bool) -> Option<(u32, &'a str)> {
    names.iter().enumerate().find_map(|(index, name)| {
        let name = if whole { name } else { &name[..3] };
        let head = text.get(..name.len())?;
        head.eq_ignore_ascii_case(name).then(|| (index as u32, &text[name.len()..]))
    })
}

/// A moment from as much of `2018-01-01T00:00:00.000+0100` as is there, the year at least. Without a zone it is UTC.
pub fn timestamp(text: &str) -> Result<i64, String> {
    let wrong =
        || format!("Failed to parse timestamp '{text}': use the form yyyy-MM-dd'T'HH:mm:ss.SSS[+hhmm]");
    let (date, time) = text.split_once(['T', 't', ' ']).unwrap_or((text, ""));
    let zone_at = time.find(['+', '-', 'Z', 'z']).unwrap_or(time.len());
    let (time, zone_text) = time.split_at(zone_at);
    let zone = if zone_text.is_empty() { UTC } else { Zone::parse(zone_text).map_err(|_| wrong())? };
    let millis = if time.is_empty() {
        0
    } else if time.trim_end_matches(['0', ':', '.']) == "24" {
        DAY as i32
    } else {
        time_of_day(time).map_err(|_| wrong())?
    };
    let local = i64::from(self::date(date).map_err(|_| wrong())?) * DAY + i64::from(millis);
    Ok(zone.at_local(local))
}

/// Days from `2018-01-31`, `2018-01` or `2018`.
pub fn date(text: &str) -> Result<i32, String> {
    let wrong = || format!("Failed to parse date '{text}': use the form yyyy-MM-dd");
    let mut parts = text.splitn(3, '-');
    let mut number = |length: usize| match parts.next() {
        None => Ok(None),
        Some(part) if part.len() == length && part.bytes().all(|byte| byte.is_ascii_digit()) => {
            part.parse::<u32>().map(Some).map_err(|_| wrong())
        }
        Some(_) => Err(wrong()),
    };
    let (year, month, day) = (number(4)?.ok_or_else(wrong)?, number(2)?, number(2)?);
    let found = Found { year: Some(year as i32), month, day, ..Found::default() };
    found.date().map_err(|_| wrong())
}

/// Milliseconds from `13:05:00.123`, or its beginning.
pub fn time_of_day(text: &str) -> Result<i32, String> {
    let wrong = || format!("Failed to parse time '{text}': use the form HH:mm:ss.SSS");
    let (clock, fraction) = text.split_once('.').unwrap_or((text, ""));
    let mut found = Found::default();
    for (index, part) in clock.split(':').enumerate() {
        if part.len() != 2 || index > 2 {
            return Err(wrong());
        }
        let number = Some(part.parse::<u32>().map_err(|_| wrong())?);
        *[&mut found.hour, &mut found.minute, &mut found.second][index] = number;
    }
    if !fraction.is_empty() {
        let padded = format!("{fraction:0<9}");
        found.nanos = Some(padded.get(..9).and_then(|digits| digits.parse().ok()).ok_or_else(wrong)?);
    }
    found.time().map_err(|_| wrong())
}

/// `1970-01-01`, or the number if it is beyond the calendar.
pub fn show_date(days: i32) -> String {
    let moment = DateTime::from_timestamp_millis(i64::from(days) * DAY);
    moment.map_or_else(|| days.to_string(), |moment| moment.format("%Y-%m-%d").to_string())
}

/// `00:00`, with seconds and milliseconds only where there are any, as Java has it.
pub fn show_time(millis: i32) -> String {
    let (seconds, rest) = (millis / 1000, millis % 1000);
    let (hour, minute, second) = (seconds / 3600, seconds / 60 % 60, seconds % 60);
    match (second, rest) {
        (0, 0) => format!("{hour:02}:{minute:02}"),
        (_, 0) => format!("{hour:02}:{minute:02}:{second:02}"),
        _ => format!("{hour:02}:{minute:02}:{second:02}.{rest:03}"),
    }
}

/// `1970-01-01T00:00:00.000`, or the number if it is beyond the calendar.
pub fn show_timestamp(millis: i64) -> String {
    DateTime::from_timestamp_millis(millis)
        .map_or_else(|| millis.to_string(), |moment| moment.format("%Y-%m-%dT%H:%M:%S%.3f").to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_write_and_read() {
        let check = |pattern: &str, millis: i64, text: &str| {
            let pattern = Pattern::parse(pattern).unwrap();
            assert_eq!(pattern.format(millis, UTC).unwrap(), text);
            assert_eq!(pattern.read(text).unwrap().moment(UTC).unwrap(), millis, "{text}");
        };
        check("yyyy-MM-dd'T'HH:mm:ssX", 1_526_075_913_000, "2018-05-11T21:58:33Z");
        check("yyyyMMddHHmmssSSS", 1_526_075_913_007, "20180511215833007");
        check("dd-MMM-yyyy", 1_640_995_200_000, "01-Jan-2022");
        check("yyyy-MM-dd hh:mm:ss a", 46_800_000, "1970-01-01 01:00:00 PM");
        check("yyyy-MM-dd HH:mm:ss zzz", 0, "1970-01-01 00:00:00 UTC");
        assert!(Pattern::parse("yyyy-bb").is_err());
        assert!(Pattern::parse("yyyy").unwrap().read("18").is_err());
        let single = Pattern::parse("yyyy-MM-dd'T'HH:mm:ss.SX").unwrap();
        assert_eq!(
            single.read("2019-08-27T13:31:09.2+0000").unwrap().moment(UTC).unwrap(),
            1_566_912_669_200
        );
    }

    #[test]
    fn literals_may_be_cut_off() {
        let check = |text: &str, millis: i64| assert_eq!(timestamp(text), Ok(millis), "{text}");
        check("2018", 1_514_764_800_000);
        check("2018-01-01T00:00:00.001", 1_514_764_800_001);
        check("2019-01-01T00:00:00+0445", 1_546_283_700_000);
        check("2022-04-28T21:44:47.943Z", 1_651_182_287_943);
        for wrong in ["", "foo", "2018-1", "2018-13-01", "2018-01-01T25", "2018-01-01T00:00:00+99"] {
            assert!(timestamp(wrong).is_err(), "{wrong}");
        }
        assert_eq!(time_of_day("00:01"), Ok(60_000));
        assert_eq!((date("1970-01"), date("1969-12-31")), (Ok(0), Ok(-1)));
        assert_eq!((show_time(1000), show_time(10)), ("00:00:01".into(), "00:00:00.010".into()));
    }

    #[test]
    fn a_time_beyond_the_calendar_is_not_shown_as_1970() {
        assert_eq!(show_timestamp(1_700_000_000_000_000_000), "1700000000000000000");
        assert_eq!(show_date(1_700_000_000), "1700000000");
    }

    /// `testdata/DatePatterns.java` wrote the expected values.
    #[test]
    fn every_letter_is_formatted_as_in_java() {
        let mut lines = include_str!("../../testdata/date-patterns.txt").lines();
        let patterns: Vec<_> = lines.next().unwrap().split('|').collect();
        for line in lines {
            let cells: Vec<_> = line.split('|').collect();
            for (pattern, expected) in patterns.iter().zip(&cells[2..]) {
                let found = Pattern::of(pattern)
                    .unwrap()
                    .format(cells[0].parse().unwrap(), Zone::parse(cells[1]).unwrap());
                assert_eq!(found.unwrap(), *expected, "{pattern} of {:?}", &cells[..2]);
            }
        }
    }
}

//! The ISO 8601 forms of SQL literals and casts.

use super::{DAY, Found};
use crate::data::TimeError;
use crate::data::calendar::{Date, clock};
use crate::data::loss::Loss;
use crate::data::zone::{UTC, Zone};

/// Parses `2018-01-01T00:00:00.000+0100`, or a prefix with at least the year. The default zone is UTC.
pub fn timestamp(text: &str) -> Result<i64, TimeError> {
    let wrong = || {
        TimeError::new(format!(
            "Failed to parse timestamp '{text}': use the form yyyy-MM-dd'T'HH:mm:ss.SSS[+hhmm]"
        ))
    };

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

/// Parses `2018-01-31`, `2018-01` or `2018` to days since the epoch.
pub fn date(text: &str) -> Result<i32, TimeError> {
    let wrong = || TimeError::new(format!("Failed to parse date '{text}': use the form yyyy-MM-dd"));
    let mut parts = text.splitn(3, '-');
    let mut number = |length: usize| match parts.next() {
        None => Ok(None),
        Some(part) if part.len() == length && part.bytes().all(|byte| byte.is_ascii_digit()) => {
            part.parse::<u32>().map(Some).map_err(|_| wrong())
        }
        Some(_) => Err(wrong()),
    };

    let (year, month, day) = (number(4)?.ok_or_else(wrong)?, number(2)?, number(2)?);
    let mut found = Found::default();
    (found.year, found.month, found.day) = (Some(year as i32), month, day);
    found.date().map_err(|_| wrong())
}

/// Parses `13:05:00.123`, or a prefix, to milliseconds since midnight.
pub fn time_of_day(text: &str) -> Result<i32, TimeError> {
    let wrong = || TimeError::new(format!("Failed to parse time '{text}': use the form HH:mm:ss.SSS"));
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
        Loss::Fraction.note_if(fraction.trim_end_matches('0').len() > 3);
        let padded = format!("{fraction:0<9}");
        found.nanos = Some(padded.get(..9).and_then(|digits| digits.parse().ok()).ok_or_else(wrong)?);
    }
    found.time().map_err(|_| wrong())
}

/// Returns the nanoseconds of an ISO 8601 time that are below its milliseconds, or `None` if it has even more digits.
pub fn nanos_of_milli(text: &str) -> Option<i64> {
    let fraction = text.split_once('.').map_or("", |(_, rest)| rest);
    let digits = fraction.split(|letter: char| !letter.is_ascii_digit()).next()?.trim_end_matches('0');
    format!("{digits:0<9}")[3..].parse().ok().filter(|_| digits.len() <= 9)
}

/// Formats a date as `1970-01-01`, or as its number if it is out of range.
pub fn show_date(days: i32) -> String {
    Date::from_days(days.into()).map_or_else(|| days.to_string(), |date| date.to_string())
}

/// Formats a time as `00:00`, with seconds and milliseconds unless they are zero, like Java's `LocalTime`.
pub fn show_time(millis: i32) -> String {
    let (seconds, rest) = (millis / 1000, millis % 1000);
    let (hour, minute, second) = (seconds / 3600, seconds / 60 % 60, seconds % 60);
    match (second, rest) {
        (0, 0) => format!("{hour:02}:{minute:02}"),
        (_, 0) => format!("{hour:02}:{minute:02}:{second:02}"),
        _ => format!("{hour:02}:{minute:02}:{second:02}.{rest:03}"),
    }
}

/// Formats a timestamp as `1970-01-01T00:00:00.000`, or as its number if it is out of range.
pub fn show_timestamp(millis: i64) -> String {
    Date::from_millis(millis)
        .map_or_else(|| millis.to_string(), |date| format!("{date}T{}", clock(millis, 3)))
}

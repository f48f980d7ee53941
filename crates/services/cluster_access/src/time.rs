//! Times as users write them.

use jiff::tz::Offset;
use jiff::{Timestamp, civil};
pub use net::clock::now_ms;

use crate::{Error, Result};

/// Formats a timestamp in UTC, or as its number if it is beyond the year 9999.
pub fn format(ms: i64) -> String {
    Timestamp::from_millisecond(ms).map_or_else(|_| ms.to_string(), |time| format!("{time:.3}"))
}

/// Parses milliseconds since the epoch, an ISO 8601 date or time (UTC unless it has an offset), or an age such as `15m`.
///
/// # Errors
/// Text in none of these forms.
pub fn parse(text: &str) -> Result<i64> {
    let text = text.trim().replacen(' ', "T", 1);
    let age = parse_length(text.strip_prefix('-').unwrap_or(&text)).and_then(|ms| now_ms().checked_sub(ms));
    let local = || {
        let time = ["%Y-%m-%dT%H:%M:%S%.f", "%Y-%m-%dT%H:%M"]
            .into_iter()
            .find_map(|form| civil::DateTime::strptime(form, &text).ok());
        let time = time.or_else(|| Some(civil::Date::strptime("%Y-%m-%d", &text).ok()?.into()))?;
        Some(Offset::UTC.to_timestamp(time).ok()?.as_millisecond())
    };

    age.or_else(|| text.parse().ok())
        .or_else(|| Some(text.parse::<Timestamp>().ok()?.as_millisecond()))
        .or_else(local)
        // Negative timestamps have special meanings in ListOffsets.
        .map(|ms| ms.max(0))
        .ok_or_else(|| Error::invalid(format!("'{text}' is not a time. Use 2026-01-31T12:00:00Z, 2026-01-31, milliseconds, or an age such as 15m.")))
}

/// Parses a length of time such as `10s`, `15m`, `2h` or `7d`, to milliseconds.
pub fn parse_length(text: &str) -> Option<i64> {
    let units = [('s', 1000), ('m', 60_000), ('h', 3_600_000), ('d', 86_400_000)];
    units
        .into_iter()
        .find_map(|(unit, ms)| Some(i64::from(text.strip_suffix(unit)?.parse::<u32>().ok()?) * ms))
}

/// Like [`parse`] with an optional `@`, but refuses what evidently counts seconds or microseconds.
///
/// # Errors
/// Such a number, or those of [`parse`].
pub fn parse_position(text: &str) -> Result<i64> {
    let text = text.trim_start_matches('@');
    match text.parse::<i64>() {
        Ok(1_000_000_000..10_000_000_000 | 1_000_000_000_000_000..) => Err(Error::invalid(format!(
            "The number after @ counts milliseconds, and {text} looks like another unit."
        ))),
        _ => parse(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_forms_give_the_same_time() {
        for text in [
            "86400000",
            "1970-01-02",
            "1970-01-02 00:00",
            "1970-01-02T00:00:00.000",
            "1970-01-02T01:00:00+01:00",
        ] {
            assert_eq!(parse(text), Ok(86_400_000), "{text}");
        }
        assert!((now_ms() - 900_000 - parse("15m").unwrap()).abs() < 60_000);
        assert!(parse("yesterday").is_err());
        assert_eq!(format(86_400_000), "1970-01-02T00:00:00.000Z");
        assert_eq!(format(i64::MAX), i64::MAX.to_string());
    }
}

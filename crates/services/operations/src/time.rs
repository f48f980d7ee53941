//! Times as users write them.

use chrono::{DateTime, NaiveDate, NaiveDateTime, SecondsFormat, Utc};

use crate::{Error, Result};

/// Milliseconds since the epoch.
pub fn now_ms() -> i64 {
    Utc::now().timestamp_millis()
}

/// Formats a timestamp in UTC, or as its number if it is beyond the calendar.
pub fn format(ms: i64) -> String {
    DateTime::from_timestamp_millis(ms)
        .map_or_else(|| ms.to_string(), |time| time.to_rfc3339_opts(SecondsFormat::Millis, true))
}

/// Parses milliseconds since the epoch, an ISO 8601 date or time (UTC unless it has an offset), or an age such as `15m`.
///
/// # Errors
/// Text in none of these forms.
pub fn parse(text: &str) -> Result<i64> {
    let text = text.trim().replacen(' ', "T", 1);
    let age = [('s', 1000), ('m', 60_000), ('h', 3_600_000), ('d', 86_400_000)].into_iter().find_map(
        |(unit, ms)| now_ms().checked_sub(i64::from(text.strip_suffix(unit)?.parse::<u32>().ok()?) * ms),
    );
    let local = || {
        let time = ["%Y-%m-%dT%H:%M:%S%.f", "%Y-%m-%dT%H:%M"]
            .into_iter()
            .find_map(|form| NaiveDateTime::parse_from_str(&text, form).ok());
        Some(time.or_else(|| Some(text.parse::<NaiveDate>().ok()?.into()))?.and_utc().timestamp_millis())
    };
    age.or_else(|| text.parse().ok())
        .or_else(|| Some(DateTime::parse_from_rfc3339(&text).ok()?.timestamp_millis()))
        .or_else(local)
        // Negative timestamps have special meanings in ListOffsets.
        .map(|ms| ms.max(0))
        .ok_or_else(|| Error::invalid(format!("'{text}' is not a time. Use 2026-01-31T12:00:00Z, 2026-01-31, milliseconds, or an age such as 15m.")))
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
    }
}

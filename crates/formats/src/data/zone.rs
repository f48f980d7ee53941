//! Time zones: a fixed UTC offset, or an IANA zone.

use jiff::Timestamp;
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};

use crate::data::TimeError;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Zone {
    /// The UTC offset in seconds.
    Fixed(i32),
    Place(TimeZone),
}

pub const UTC: Zone = Zone::Fixed(0);

impl Zone {
    /// Parses `Europe/Paris`, `+0200`, `+02:00`, `GMT+2` or `Z`.
    pub fn parse(text: &str) -> Result<Self, TimeError> {
        if let Some(seconds) = fixed(text) {
            return Ok(Self::Fixed(seconds));
        }

        for prefix in ["UTC", "GMT", "UT"] {
            match text.strip_prefix(prefix) {
                Some("") => return Ok(UTC),
                Some(rest) => {
                    if let Some(seconds) = fixed(rest) {
                        return Ok(Self::Fixed(seconds));
                    }
                }
                None => {}
            }
        }

        let place = TimeZone::get(text).ok().filter(|place| place.iana_name() == Some(text));
        place.map(Self::Place).ok_or_else(|| TimeError::new(format!("Unknown or invalid time zone: {text}")))
    }

    /// Like [`Self::parse`], but also accepts common abbreviations as fixed offsets.
    pub fn parse_in_text(text: &str) -> Option<Self> {
        let minutes = match text.to_ascii_uppercase().as_str() {
            "HST" => -600,
            "AKST" => -540,
            "PST" | "AKDT" => -480,
            "PDT" | "MST" => -420,
            "MDT" | "CST" => -360,
            "CDT" | "EST" => -300,
            "EDT" | "AST" => -240,
            "NST" => -210,
            "ADT" => -180,
            "NDT" => -150,
            "BST" | "WEST" => 60,
            "CEST" | "MEST" | "SAST" => 120,
            "EEST" | "MSK" => 180,
            "AWST" | "HKT" | "SGT" => 480,
            "JST" | "KST" => 540,
            "ACST" => 570,
            "AEST" => 600,
            "ACDT" => 630,
            "AEDT" => 660,
            "NZST" => 720,
            "NZDT" => 780,
            _ => return Self::parse(text).ok(),
        };
        Some(Self::Fixed(minutes * 60))
    }

    /// Returns the region that an abbreviation for standard time also names in summer, as for `DateTimeFormatter`.
    pub(crate) fn region_of(abbreviation: &str) -> Option<Self> {
        let name = match abbreviation.to_ascii_uppercase().as_str() {
            "AKST" => "America/Anchorage",
            "PST" => "America/Los_Angeles",
            "MST" => "America/Denver",
            "CST" => "America/Chicago",
            "EST" => "America/New_York",
            "AST" => "America/Halifax",
            "NST" => "America/St_Johns",
            "ACST" => "Australia/Adelaide",
            "AEST" => "Australia/Sydney",
            "NZST" => "Pacific/Auckland",
            _ => return None,
        };
        Self::parse(name).ok()
    }

    /// Returns the UTC offset in seconds at a timestamp, and its abbreviation.
    pub fn offset_at(&self, millis: i64) -> (i32, String) {
        match self {
            Self::Fixed(0) => (0, "UTC".to_owned()),
            Self::Fixed(seconds) => (*seconds, shown(*seconds, ":")),
            Self::Place(place) => {
                let found =
                    place.to_offset_info(Timestamp::from_millisecond(millis).unwrap_or(Timestamp::MAX));
                let (seconds, name) = (found.offset().seconds(), found.abbreviation());
                (seconds, if name.starts_with(['+', '-']) { shown(seconds, ":") } else { name.to_owned() })
            }
        }
    }

    /// Converts a timestamp to local time, in milliseconds since the local epoch.
    pub fn to_local(&self, millis: i64) -> i64 {
        millis.saturating_add(i64::from(self.offset_at(millis).0) * 1000)
    }

    /// Converts a local time to a timestamp. An ambiguous time takes its first occurrence, and a time in a
    /// daylight saving gap moves forward.
    pub fn at_local(&self, local: i64) -> i64 {
        let seconds = match self {
            Self::Fixed(seconds) => *seconds,
            Self::Place(place) => {
                let clock =
                    Offset::UTC.to_datetime(Timestamp::from_millisecond(local).unwrap_or(Timestamp::MAX));
                match place.to_ambiguous_timestamp(clock).offset() {
                    AmbiguousOffset::Unambiguous { offset } => offset.seconds(),
                    AmbiguousOffset::Gap { before, .. } | AmbiguousOffset::Fold { before, .. } => {
                        before.seconds()
                    }
                }
            }
        };
        local.saturating_sub(i64::from(seconds) * 1000)
    }
}

/// Formats a UTC offset as `+02:00`, with the given separator.
pub fn shown(seconds: i32, separator: &str) -> String {
    let sign = if seconds < 0 { '-' } else { '+' };
    let minutes = seconds.unsigned_abs() / 60;
    format!("{sign}{:02}{separator}{:02}", minutes / 60, minutes % 60)
}

/// Parses a UTC offset to seconds: `Z`, `+2`, `+02`, `+0200` or `+02:00`.
pub fn fixed(text: &str) -> Option<i32> {
    if text.eq_ignore_ascii_case("z") {
        return Some(0);
    }
    let sign = match text.chars().next()? {
        '+' => 1,
        '-' => -1,
        _ => return None,
    };

    let digits = text[1..].replacen(':', "", 1);
    if digits.is_empty() || digits.len() > 4 || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }

    let (hours, minutes) =
        if digits.len() <= 2 { (&digits[..], "0") } else { digits.split_at(digits.len() - 2) };
    let (hours, minutes): (i32, i32) = (hours.parse().ok()?, minutes.parse().ok()?);
    (hours <= 18 && minutes < 60).then_some(sign * (hours * 3600 + minutes * 60))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zones_shift_the_clock() {
        let check = |zone: &str, millis: i64, local: i64, name: &str| {
            let zone = Zone::parse(zone).unwrap();
            assert_eq!((zone.to_local(millis) - millis, zone.offset_at(millis).1), (local, name.to_owned()));
            assert_eq!(zone.at_local(zone.to_local(millis)), millis);
        };
        check("+0200", 0, 7_200_000, "+02:00");
        check("GMT-3", 0, -10_800_000, "-03:00");
        check("America/Los_Angeles", 1_526_075_913_000, -25_200_000, "PDT");
        check("America/Los_Angeles", 4_118_000_000_000, -25_200_000, "PDT");
        check("Asia/Dubai", 0, 14_400_000, "+04:00");
        check("Z", 5, 0, "UTC");
        // In Berlin, 2:30 was skipped on 31 March 2024 and repeated on 27 October.
        let berlin = Zone::parse("Europe/Berlin").unwrap();
        assert_eq!(
            [1_711_852_200_000, 1_729_996_200_000].map(|local| local - berlin.at_local(local)),
            [3_600_000, 7_200_000]
        );
        assert!(Zone::parse("Nowhere/City").is_err());
    }
}

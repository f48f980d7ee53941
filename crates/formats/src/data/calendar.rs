//! The proleptic Gregorian calendar in UTC, for the years -262143 to 262142.
//!
//! `jiff` covers only the years -9999 to 9999, and its timestamps end before 9999-12-31, which databases use
//! as a sentinel. The calendar repeats every 400 years, weekdays included, so a date is held as a `jiff` date
//! near the epoch and a number of such cycles.

use std::fmt;

use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;
use jiff::{Timestamp, civil};

use super::time::DAY;

const YEARS: std::ops::RangeInclusive<i64> = -262_143..=262_142;
const CYCLE_YEARS: i64 = 400;
const CYCLE_DAYS: i64 = 146_097;
const EPOCH: civil::DateTime = civil::date(1970, 1, 1).at(0, 0, 0, 0);

/// A calendar date, which is displayed as in ISO 8601, where a year outside 0 to 9999 has a sign.
#[derive(Clone, Copy, Debug)]
pub struct Date {
    shifted: civil::Date,
    cycles: i64,
}

impl Date {
    /// Returns `None` if the date does not exist or is out of range.
    pub fn new(year: i64, month: i64, day: i64) -> Option<Self> {
        let (month, day) = (month.try_into().ok()?, day.try_into().ok()?);
        let shifted = civil::Date::new(year.rem_euclid(CYCLE_YEARS) as i16, month, day).ok()?;
        YEARS.contains(&year).then_some(Self { shifted, cycles: year.div_euclid(CYCLE_YEARS) })
    }

    /// Converts days since the epoch. Returns `None` if the date is out of range.
    pub fn from_days(days: i64) -> Option<Self> {
        let midnight = Timestamp::from_millisecond(days.rem_euclid(CYCLE_DAYS) * DAY).ok()?;
        let date =
            Self { shifted: Offset::UTC.to_datetime(midnight).date(), cycles: days.div_euclid(CYCLE_DAYS) };
        YEARS.contains(&date.year()).then_some(date)
    }

    /// Returns the date of a timestamp in milliseconds, or `None` if it is out of range.
    pub fn from_millis(millis: i64) -> Option<Self> {
        Self::from_days(millis.div_euclid(DAY))
    }

    /// Returns the days since the epoch.
    pub fn days(self) -> i64 {
        self.shifted.duration_since(EPOCH.date()).as_secs() / (DAY / 1000) + self.cycles * CYCLE_DAYS
    }

    /// Returns the year, where 0 is 1 BC.
    pub fn year(self) -> i64 {
        i64::from(self.shifted.year()) + self.cycles * CYCLE_YEARS
    }

    /// Returns the month, from 1.
    pub fn month(self) -> i64 {
        self.shifted.month().into()
    }

    /// Returns the day of the month, from 1.
    pub fn day(self) -> i64 {
        self.shifted.day().into()
    }

    pub(super) fn day_of_year(self) -> i64 {
        self.shifted.day_of_year().into()
    }

    /// Adds months, and clamps the day to the length of the resulting month.
    pub fn add_months(self, months: i64) -> Option<Self> {
        let months = (self.year() * 12 + self.month() - 1).checked_add(months)?;
        let first = Self::new(months.div_euclid(12), months.rem_euclid(12) + 1, 1)?;
        Self::new(first.year(), first.month(), self.day().min(first.shifted.days_in_month().into()))
    }
}

impl fmt::Display for Date {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.year() {
            year @ 0..=9999 => write!(f, "{year:04}")?,
            year => write!(f, "{year:+05}")?,
        }
        write!(f, "-{:02}-{:02}", self.month(), self.day())
    }
}

/// Formats the time of day of a timestamp as `23:59:59.999`. The timestamp counts units of `digits` decimal
/// places of a second: 3 for milliseconds, 6 for microseconds, and at most 9.
pub fn clock(timestamp: i64, digits: u8) -> impl fmt::Display {
    let (unit, digits) = (10_i64.pow(digits.min(9).into()), usize::from(digits));
    let (seconds, fraction) = (timestamp.div_euclid(unit).rem_euclid(DAY / 1000), timestamp.rem_euclid(unit));
    let (hour, minute, second) = (seconds / 3600, seconds / 60 % 60, seconds % 60);
    fmt::from_fn(move |f| write!(f, "{hour:02}:{minute:02}:{second:02}.{fraction:0digits$}"))
}

/// Converts a date and time in UTC to milliseconds since the epoch, rounding down.
pub fn to_millis(time: civil::DateTime) -> i64 {
    time.duration_since(EPOCH).as_nanos().div_euclid(1_000_000) as i64
}

/// Parses an ISO 8601 date and time with a UTC offset to milliseconds since the epoch.
pub fn parse_with_offset(text: &str) -> Option<i64> {
    let pieces = Pieces::parse(text).ok()?;
    let offset = i64::from(pieces.to_numeric_offset()?.seconds()) * 1000;
    Some(to_millis(pieces.date().to_datetime(pieces.time()?)) - offset)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_beyond_the_range_of_jiff_convert_both_ways() {
        for (days, text) in [
            (-1, "1969-12-31"),
            (11_016, "2000-02-29"),
            (2_932_896, "9999-12-31"),
            (2_932_897, "+10000-01-01"),
            (-719_529, "-0001-12-31"),
            (95_026_236, "+262142-12-31"),
            (-96_465_292, "-262143-01-01"),
        ] {
            let date = Date::from_days(days).unwrap();
            assert_eq!((date.to_string(), date.days()), (text.to_owned(), days));
            assert_eq!(Date::new(date.year(), date.month(), date.day()).unwrap().days(), days);
        }
        for days in [95_026_237, -96_465_293, i64::MAX, i64::MIN] {
            assert!(Date::from_days(days).is_none() && Date::new(days, 1, 1).is_none(), "{days}");
        }
        let last = Date::new(9999, 12, 31).unwrap();
        assert_eq!(last.add_months(2).unwrap().to_string(), "+10000-02-29");
        assert!(last.add_months(i64::MAX).is_none() && Date::new(1900, 2, 29).is_none());
    }

    #[test]
    fn times_round_down() {
        assert_eq!(clock(-1, 6).to_string(), "23:59:59.999999");
        assert_eq!(parse_with_offset("1970-01-01T00:59:59.9995+01:00"), Some(-1));
        assert_eq!(parse_with_offset("9999-12-31T23:59:59Z"), Some(253_402_300_799_000));
        assert_eq!(parse_with_offset("1970-01-01T00:00:00"), None);
    }
}

//! The calendar fields of a local time, in Java's US locale: a week starts on Sunday and belongs to the year
//! of its Saturday.
//!
//! `SimpleDateFormat` uses the Julian calendar before 1582-10-15; `DateTimeFormatter` is always Gregorian.

use super::DAY;
use super::syntax::Dialect;
use crate::data::calendar::Date;

pub(super) const MONTHS: [&str; 12] = [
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
pub(super) const WEEKDAYS: [&str; 7] =
    ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];

/// 1582-10-15, the first Gregorian day, in days since the epoch.
pub(super) const GREGORIAN_START: i64 = -141_427;
/// 1 January of the Julian year 0, in days since the epoch.
const JULIAN_START: i64 = -719_530;
const FOUR_YEARS: i64 = 1461;
/// The first of four Gregorian years that have the same months as the Julian years 0 to 3.
const JULIAN_MODEL: i64 = 2000;

/// Returns the weekday of a day since the epoch, where 0 is Sunday.
pub(super) fn weekday(days: i64) -> i64 {
    (days + 4).rem_euclid(7)
}

/// Returns the first day of a Julian month, in days since the epoch.
pub(super) fn julian_month_start(year: i64, month: i64) -> Option<i64> {
    let model = Date::new(JULIAN_MODEL + year.rem_euclid(4), month, 1)?;
    Some(
        JULIAN_START + year.div_euclid(4) * FOUR_YEARS + model.days() - Date::new(JULIAN_MODEL, 1, 1)?.days(),
    )
}

#[derive(Clone, Copy)]
pub(super) struct LocalTime {
    pub(super) dialect: Dialect,
    /// Days since the epoch.
    days: i64,
    /// Milliseconds since midnight.
    millis: i64,
    /// 0 is 1 BC.
    pub(super) year: i64,
    /// A date with the right month, day and day of the year. In the Julian calendar its year is another.
    date: Date,
}

impl LocalTime {
    /// Returns `None` if the time is out of range.
    pub(super) fn new(local: i64, dialect: Dialect) -> Option<Self> {
        let (days, millis) = (local.div_euclid(DAY), local.rem_euclid(DAY));
        let mut date = Date::from_days(days)?;
        let mut year = date.year();
        if dialect == Dialect::Simple && days < GREGORIAN_START {
            let elapsed = days - JULIAN_START;
            date = Date::from_days(Date::new(JULIAN_MODEL, 1, 1)?.days() + elapsed.rem_euclid(FOUR_YEARS))?;
            year = elapsed.div_euclid(FOUR_YEARS) * 4 + date.year() - JULIAN_MODEL;
        }
        Some(Self { dialect, days, millis, year, date })
    }

    /// Returns the value of a pattern letter. A text field counts from 0: BC, Sunday, AM. Months count from 1.
    pub(super) fn field(&self, letter: char) -> i64 {
        let (hour, weekday, day) = (self.millis / 3_600_000, weekday(self.days), self.date.day());
        let saturday = || Self::new((self.days + 6 - weekday) * DAY, self.dialect).unwrap_or(*self);
        let is_simple = self.dialect == Dialect::Simple;
        match letter {
            'G' => (self.year > 0).into(),
            'y' if self.year <= 0 => 1 - self.year,
            'u' if is_simple => (weekday + 6) % 7 + 1,
            'y' | 'u' => self.year,
            'Y' => saturday().year,
            'Q' | 'q' => (self.date.month() + 2) / 3,
            'M' | 'L' => self.date.month(),
            'w' => (saturday().day_of_year() + 6) / 7,
            'W' => (day + 5 - weekday) / 7 + 1,
            'F' if is_simple => (day + 6) / 7,
            'F' => (day - 1) % 7 + 1,
            'd' => day,
            'D' => self.day_of_year(),
            // The modified Julian day.
            'g' => self.days + 40_587,
            'E' => weekday,
            'e' | 'c' => weekday + 1,
            'a' => hour / 12,
            'H' => hour,
            'k' => (hour + 23) % 24 + 1,
            'K' => hour % 12,
            'h' => (hour + 11) % 12 + 1,
            'm' => self.millis / 60_000 % 60,
            's' => self.millis / 1000 % 60,
            'A' => self.millis,
            'n' => self.millis % 1000 * 1_000_000,
            'N' => self.millis * 1_000_000,
            // `S`
            _ => self.millis % 1000,
        }
    }

    fn day_of_year(&self) -> i64 {
        // The change of calendars skipped ten days.
        let is_short_year =
            self.dialect == Dialect::Simple && self.year == 1582 && self.days >= GREGORIAN_START;
        self.date.day_of_year() - if is_short_year { 10 } else { 0 }
    }
}

//! The calendar fields of a local time, in Java's US locale: a week starts on Sunday and belongs to the year
//! of its Saturday.
//!
//! The calendar is always Gregorian, like that of the systems that read the timestamps. Java's
//! `SimpleDateFormat` is Julian before 1582-10-15, which would shift a date such as 0001-01-01.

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

/// Returns the weekday of a day since the epoch, where 0 is Sunday.
pub(super) fn weekday(days: i64) -> i64 {
    (days + 4).rem_euclid(7)
}

#[derive(Clone, Copy)]
pub(super) struct LocalTime {
    pub(super) dialect: Dialect,
    /// Days since the epoch.
    days: i64,
    /// Milliseconds since midnight.
    millis: i64,
    /// The year, where 0 is 1 BC.
    pub(super) year: i64,
    date: Date,
}

impl LocalTime {
    /// Returns `None` if the time is out of range.
    pub(super) fn new(local: i64, dialect: Dialect) -> Option<Self> {
        let (days, millis) = (local.div_euclid(DAY), local.rem_euclid(DAY));
        let date = Date::from_days(days)?;
        Some(Self { dialect, days, millis, year: date.year(), date })
    }

    /// Returns the value of a pattern letter. A text field counts from 0: BC, Sunday, AM. Months count from 1.
    pub(super) fn field(&self, letter: char) -> i64 {
        let (hour, weekday, day) = (self.millis / 3_600_000, weekday(self.days), self.date.day());
        let saturday = || Self::new((self.days + 6 - weekday) * DAY, self.dialect).unwrap_or(*self);
        let is_simple = self.dialect == Dialect::Simple;
        match letter {
            'G' => (self.year > 0).into(),

            // `y` is the year of the era, so the year 0 is 1 BC. In `SimpleDateFormat`, `u` is the weekday from Monday
            // as 1, whereas in `DateTimeFormatter` it is the signed year.
            'y' if self.year <= 0 => 1 - self.year,
            'u' if is_simple => (weekday + 6) % 7 + 1,
            'y' | 'u' => self.year,
            'Y' => saturday().year,
            'Q' | 'q' => (self.date.month() + 2) / 3,
            'M' | 'L' => self.date.month(),
            'w' => (saturday().date.day_of_year() + 6) / 7,
            'W' => (day + 5 - weekday) / 7 + 1,
            'F' if is_simple => (day + 6) / 7,
            'F' => (day - 1) % 7 + 1,
            'd' => day,
            'D' => self.date.day_of_year(),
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
            // The remaining letter is `S`, the milliseconds of the second.
            _ => self.millis % 1000,
        }
    }
}

//! Dates and times as text: Java's date patterns, and the ISO 8601 forms of SQL literals.
//!
//! One engine serves two dialects: [`Pattern`] follows `DateTimeFormatter`, for SQL, and [`SimplePattern`]
//! follows `SimpleDateFormat`, for Connect. They differ in some letters and in how parsed fields resolve.

mod found;
mod iso;
mod local;
mod simple;
mod simple_fields;
mod syntax;
mod write;

use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;

pub use found::Found;
pub use iso::{date, nanos_of_milli, show_date, show_time, show_timestamp, time_of_day, timestamp};
pub use simple::{PatternError, SimplePattern};
use syntax::{Dialect, FieldReader, Part};

use super::zone::Zone;
use crate::data::TimeError;

/// The milliseconds of a day.
pub const DAY: i64 = 86_400_000;

/// A `DateTimeFormatter` pattern such as `yyyy-MM-dd'T'HH:mm:ss.SSSX`.
#[derive(Debug)]
pub struct Pattern(Vec<Part>);

impl Pattern {
    /// Returns the compiled pattern, from a per-thread cache.
    pub fn of(text: &str) -> Result<Rc<Self>, TimeError> {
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

    fn parse(pattern: &str) -> Result<Self, TimeError> {
        if pattern.chars().count() > 1000 {
            return Err(TimeError::new("Invalid date format: it has more than 1000 characters"));
        }
        let parts = syntax::split(pattern, Dialect::Formatter);
        parts.map(Self).map_err(|why| TimeError::new(format!("Invalid date format '{pattern}': {why}")))
    }

    /// Formats a timestamp in the zone's local time.
    pub fn format(&self, millis: i64, zone: Zone) -> Result<String, TimeError> {
        write::format(&self.0, Dialect::Formatter, millis, &zone)
    }

    /// Parses the start of a text.
    pub fn read_start(&self, text: &str) -> Result<Found, TimeError> {
        let mut found = Found::default();
        found.read_parts(&self.0, text).ok_or_else(|| format!("Text '{text}' could not be parsed"))?;
        Ok(found)
    }

    /// Parses a whole text.
    pub fn read(&self, text: &str) -> Result<Found, TimeError> {
        let mut found = Found::default();
        let wrong = |at: usize| TimeError::new(format!("Text '{text}' could not be parsed at index {at}"));
        let rest = found.read_parts(&self.0, text).ok_or_else(|| wrong(0))?;
        if rest.is_empty() { Ok(found) } else { Err(wrong(text.len() - rest.len())) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data::zone::UTC;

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

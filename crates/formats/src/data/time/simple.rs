//! Patterns of Java's `SimpleDateFormat`, in UTC and the US locale.

use std::sync::Once;

use super::simple_fields::{SimpleFields, Subsecond};
use super::syntax::{self, Dialect, FieldReader, Part};
use super::{DAY, write};
use crate::data::calendar::Date;
use crate::data::zone::UTC;

/// A `SimpleDateFormat` pattern such as `yyyy-MM-dd'T'HH:mm:ss.SSSXXX`.
#[derive(Debug)]
pub struct SimplePattern(Vec<Part>);

/// The reason that a pattern is invalid, in Java's words.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct PatternError(String);

impl SimplePattern {
    /// Compiles a pattern.
    pub fn new(pattern: &str) -> Result<Self, PatternError> {
        syntax::split(pattern, Dialect::Simple).map(Self).map_err(|error| PatternError(error.into()))
    }

    /// Returns whether the pattern has a field with this letter.
    pub fn has_field(&self, letter: char) -> bool {
        self.0.iter().any(|part| matches!(part, Part::Field(own, _) if *own == letter))
    }

    /// Formats a timestamp. Returns `None` if it is out of range.
    pub fn format(&self, millis: i64) -> Option<String> {
        write::format(&self.0, Dialect::Simple, millis, &UTC).ok()
    }

    /// Parses the start of a text, whose fields must be in range and agree with each other. A wrong weekday beside a date,
    /// or an hour such as 00 for `hh`, is read as in Java, with one warning per process.
    pub fn parse_prefix(&self, text: &str) -> Option<i64> {
        self.parse(text, false, Subsecond::Millis, century_start)
    }

    /// Like [`Self::parse_prefix`], but the pattern must match the whole text, and the hour must fit its letter.
    pub fn parse_whole(&self, text: &str) -> Option<i64> {
        self.parse(text, true, Subsecond::Millis, century_start)
    }

    /// Like [`Self::parse_whole`] or [`Self::parse_prefix`], but `S` reads decimal places instead of a number of milliseconds.
    pub fn parse_with_fraction(&self, text: &str, whole: bool) -> Option<i64> {
        self.parse(text, whole, Subsecond::Fraction, century_start)
    }

    fn parse(
        &self,
        text: &str,
        whole: bool,
        subsecond: Subsecond,
        century_start: fn() -> i64,
    ) -> Option<i64> {
        let mut fields = SimpleFields::new(subsecond);
        fields.read_parts(&self.0, text).filter(|rest| !whole || rest.is_empty())?;
        let resolved = fields.resolve(century_start)?;

        if let Some(letter) = resolved.stray_field {
            if whole && !matches!(letter, 'E' | 'a') {
                return None;
            }
            static WARNING: Once = Once::new();
            WARNING.call_once(|| {
                tracing::warn!("a date is read although its field '{letter}' does not fit the others")
            });
        }
        Some(resolved.millis)
    }
}

/// Returns the earliest time that a two-digit year can denote: 80 years ago.
fn century_start() -> i64 {
    let now = jiff::Timestamp::now().as_millisecond();
    let date = Date::from_millis(now).and_then(|today| today.add_months(-80 * 12));
    date.expect("the clock is within the calendar's range").days() * DAY + now.rem_euclid(DAY)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 1583-01-01. Before it, Java's calendar is Julian.
    const GREGORIAN: i64 = -12_212_553_600_000;

    /// `testdata/SimpleDatePatterns.java` wrote the expected values. The next test has the deliberate differences.
    #[test]
    fn random_patterns_format_and_parse_as_in_java() {
        let (mut differences, mut parsed) = (Vec::new(), 0);
        let lines: Vec<_> = include_str!("../../../testdata/simple-date-patterns.txt").lines().collect();
        for line in &lines {
            let cells: Vec<_> = line.split('|').collect();
            let (pattern, instant) = (SimplePattern::new(cells[0]).unwrap(), cells[1].parse().unwrap());
            let has = |letters: &str| letters.chars().any(|letter| pattern.has_field(letter));
            if instant >= GREGORIAN && pattern.format(instant).as_deref() != Some(cells[2]) {
                differences.push(format!("{line}: formatted as {:?}", pattern.format(instant)));
            }
            // A date beyond the calendar's range is refused.
            let java = |cell: &str| cell.parse().ok().filter(|millis| Date::from_millis(*millis).is_some());
            let (lenient, strict) = (java(cells[4]), java(cells[5]));
            let [prefix, whole] = [false, true]
                .map(|whole| pattern.parse(cells[3], whole, Subsecond::Millis, || -725_000_000_000));
            let is_julian = [lenient, prefix].into_iter().flatten().any(|millis| millis < GREGORIAN);
            if is_julian || has("Y") && has("MLdDWF") || has("XZz") && strict.is_none() {
                continue;
            }
            parsed += usize::from(whole.is_some());
            let ignores_name = strict.is_none() && has("Ea") && whole == lenient;
            if whole != strict && !ignores_name || prefix.is_some() && prefix != lenient {
                differences.push(format!("{line}: parsed as {prefix:?} and {whole:?}"));
            }
        }
        assert!(lines.len() == 800 && parsed > 200, "{parsed}");
        assert!(differences.is_empty(), "{}", differences.join("\n"));
    }

    #[test]
    fn a_text_that_java_misreads_is_read_as_written_or_refused() {
        for (pattern, text, expected) in [
            ("YYYY-MM-dd", "1970-05-01", Some(120 * DAY)),
            ("yyyy-MM-dd", "1970-13-01", None),
            ("yyyy-MM-dd", "1970-02-30", None),
            ("yyyy-MM-dd", "0001-01-01", Some(-719_162 * DAY)),
            ("HH:mmX", "05:30+05:30", Some(0)),
            ("HH:mmX", "05:30+05:3", None),
            ("HH:mmZ", "00:00Z", Some(0)),
            ("HH:mmXXX", "01:00+0100", Some(0)),
            ("ss.SSS", "00.123456", None),
            ("EEE yyyy-MM-dd", "Mon 1970-01-01", Some(0)),
            ("hh:mm", "00:01", Some(60_000)),
            ("hh:mm", "18:00", Some(DAY / 4 * 3)),
            ("hh:mm a", "18:00 PM", None),
            ("HH:mm a", "06:00 PM", None),
        ] {
            assert_eq!(SimplePattern::new(pattern).unwrap().parse_prefix(text), expected, "{pattern} {text}");
        }
    }
}

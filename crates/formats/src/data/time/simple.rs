//! Patterns of Java's `SimpleDateFormat`, in UTC and the US locale.

use super::lenient::LenientFields;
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
        syntax::split(pattern, Dialect::Simple).map(Self).map_err(PatternError)
    }

    /// Returns whether the pattern has a field with this letter.
    pub fn has_field(&self, letter: char) -> bool {
        self.0.iter().any(|part| matches!(part, Part::Field(own, _) if *own == letter))
    }

    /// Formats a timestamp. Returns `None` if it is out of range.
    pub fn format(&self, millis: i64) -> Option<String> {
        write::format(&self.0, Dialect::Simple, millis, &UTC).ok()
    }

    /// Parses the start of a text leniently, which is Java's default: month 13 is January of the next year.
    pub fn parse_lenient(&self, text: &str) -> Option<i64> {
        self.parse(text, false, century_start)
    }

    /// Parses a whole text, whose fields must be in range and agree with each other. That includes a month or
    /// day beside a week year (`YYYY-MM-dd`), which even Java's strict mode ignores.
    pub fn parse_strict(&self, text: &str) -> Option<i64> {
        self.parse(text, true, century_start)
    }

    fn parse(&self, text: &str, strict: bool, century_start: fn() -> i64) -> Option<i64> {
        let mut fields = LenientFields::new();
        fields.read_parts(&self.0, text).filter(|rest| !strict || rest.is_empty())?;
        fields.resolve(century_start, strict)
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

    /// `testdata/SimpleDatePatterns.java` wrote the expected values.
    #[test]
    fn random_patterns_format_and_parse_as_in_java() {
        let mut differences = Vec::new();
        let lines: Vec<_> = include_str!("../../../testdata/simple-date-patterns.txt").lines().collect();
        for line in &lines {
            let cells: Vec<_> = line.split('|').collect();
            let pattern = SimplePattern::new(cells[0]).unwrap();
            let parse = |strict| pattern.parse(cells[3], strict, || -725_000_000_000);
            let found = (pattern.format(cells[1].parse().unwrap()), parse(false), parse(true));
            // A date beyond the calendar's range is refused.
            let java = |cell: &str| cell.parse().ok().filter(|millis| Date::from_millis(*millis).is_some());
            let has_ignored_field =
                pattern.has_field('Y') && "MLdDWF".chars().any(|letter| pattern.has_field(letter));
            let strict = java(cells[5]).filter(|_| found.2.is_some() || !has_ignored_field);
            if found != (Some(cells[2].to_owned()), java(cells[4]), strict) {
                differences.push(format!("{line} => {found:?}"));
            }
        }
        assert_eq!(SimplePattern::new("YYYY-MM-dd").unwrap().parse_strict("2029-05-01"), None);
        assert_eq!(lines.len(), 800);
        assert!(differences.is_empty(), "{}", differences.join("\n"));
    }
}

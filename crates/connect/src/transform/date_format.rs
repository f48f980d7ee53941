//! Java's `SimpleDateFormat` patterns in connector configs, in UTC and the US locale.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};

use formats::data::time::SimplePattern;

use crate::error::{Error, Result};

/// A pattern such as `yyyy-MM-dd'T'HH:mm:ss.SSSXXX`.
pub struct DateFormat {
    pattern: String,
    compiled: SimplePattern,
    /// Whether a text such as `45.844195` has shown that the pattern's `S` stands for decimal places. In Java it
    /// stands for a count of milliseconds, so that 844 ms are written as `45.000844`.
    has_fractions: AtomicBool,
}

impl fmt::Display for DateFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.pattern)
    }
}

impl DateFormat {
    /// Compiles a pattern.
    ///
    /// # Errors
    /// An unknown or unsupported pattern letter, or an unterminated quote.
    pub fn parse(pattern: &str) -> Result<Self> {
        let invalid = |why: &dyn fmt::Display| Error::config(format!("{pattern} is no date format: {why}"));
        let compiled = SimplePattern::new(pattern).map_err(|error| invalid(&error))?;
        // The object sinks pass Joda patterns, in which `w` is the ISO week instead of the US week.
        if compiled.has_field('w') {
            return Err(invalid(&"Illegal pattern character 'w'"));
        }
        Ok(Self { pattern: pattern.to_owned(), compiled, has_fractions: AtomicBool::new(false) })
    }

    /// Formats a timestamp. A timestamp beyond the calendar's range is written as its number.
    pub fn format(&self, ms: i64) -> String {
        self.compiled.format(ms).unwrap_or_else(|| ms.to_string())
    }

    /// Parses the start of a text to a timestamp, or returns `None` if it does not match. Unlike in Java,
    /// the date must exist: month 13 is not January of the next year.
    pub fn read(&self, text: &str) -> Option<i64> {
        self.read_text(text, false)
    }

    /// Like [`Self::read`], but the pattern must match the whole text.
    pub fn read_whole(&self, text: &str) -> Option<i64> {
        self.read_text(text, true)
    }

    fn read_text(&self, text: &str, whole: bool) -> Option<i64> {
        if !self.has_fractions.load(Ordering::Relaxed) {
            let millis =
                if whole { self.compiled.parse_whole(text) } else { self.compiled.parse_prefix(text) };
            if millis.is_some() || !self.compiled.has_field('S') {
                return millis;
            }
        }
        let millis = self.compiled.parse_with_fraction(text, whole)?;
        self.has_fractions.store(true, Ordering::Relaxed);
        Some(millis)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moments_are_written_and_read() {
        let moment = 1_700_000_000_123; // 2023-11-14T22:13:20.123Z, a Tuesday
        let check = |pattern: &str, text: &str, back: i64| {
            let format = DateFormat::parse(pattern).unwrap();
            assert_eq!(format.format(moment), text, "{pattern}");
            assert_eq!(format.read(text), Some(back), "{pattern}");
        };
        check("yyyy-MM-dd'T'HH:mm:ss.SSSXXX", "2023-11-14T22:13:20.123Z", moment);
        check("yyyyMMddHHmmss", "20231114221320", moment - 123);
        check("yyyy-MM-dd hh:mm a", "2023-11-14 10:13 PM", moment - 20_123);
        check("EEE, d MMM yyyy HH:mm:ss Z", "Tue, 14 Nov 2023 22:13:20 +0000", moment - 123);
        check("dd/MM/yy", "14/11/23", 1_699_920_000_000);
        check("yyyy 'o''clock' DDD", "2023 o'clock 318", 1_699_920_000_000);
    }

    #[test]
    fn digits_beyond_milliseconds_are_decimal_places() {
        let format = DateFormat::parse("ss.SSSSSS").unwrap();
        assert_eq!(format.read(&format.format(45_844)), Some(45_844));
        let texts = ["45.844195", "45.000844", "45.5", "45.123456789012"];
        assert_eq!(texts.map(|text| format.read(text).unwrap()), [45_844, 45_000, 45_500, 45_123]);
    }

    #[test]
    fn zones_count_and_nonsense_is_refused() {
        let format = DateFormat::parse("yyyy-MM-dd HH:mmX").unwrap();
        assert_eq!(format.read("1970-01-01 02:00+02"), Some(0));
        assert_eq!(format.read("1969-12-31 19:00-05:00"), Some(0));
        assert_eq!(format.read("1970-13-01 00:00Z"), None);
        assert_eq!(format.read("today"), None);
        assert_eq!(format.format(i64::MAX), i64::MAX.to_string());
        assert!(DateFormat::parse("yyyy-ww").is_err());
        assert!(DateFormat::parse("yyyy-bb").is_err());
        assert!(DateFormat::parse("yyyy 'o").is_err());
    }
}

//! The time zone of a session, with PostgreSQL's names and rules. Times are microseconds since the epoch.

use jiff::Timestamp;
use jiff::tz::{self, AmbiguousOffset, Offset};

const SECOND_MICROS: i64 = 1_000_000;

/// A time zone. The default is UTC.
#[derive(Clone, Debug, PartialEq)]
pub struct TimeZone {
    name: String,
    rules: tz::TimeZone,
}

impl Default for TimeZone {
    fn default() -> Self {
        Self { name: "UTC".to_owned(), rules: tz::TimeZone::UTC }
    }
}

fn timestamp(micros: i64) -> Timestamp {
    Timestamp::from_second(micros.div_euclid(SECOND_MICROS)).unwrap_or(if micros < 0 {
        Timestamp::MIN
    } else {
        Timestamp::MAX
    })
}

/// Writes an offset from UTC as `+02`, `+05:30` or `+00:53:28`.
pub(crate) fn show_offset(seconds: i32) -> String {
    let sign = if seconds < 0 { '-' } else { '+' };
    let length = seconds.unsigned_abs();
    let text = format!("{sign}{:02}:{:02}:{:02}", length / 3600, length / 60 % 60, length % 60);
    text.trim_end_matches(":00").to_owned()
}

/// Reads a number of hours, or `INTERVAL '-08:00'`, whose quotes and spaces are optional.
fn seconds_east(text: &str) -> Option<i32> {
    let Some(interval) = text.strip_prefix("INTERVAL") else {
        return text
            .parse::<f64>()
            .ok()
            .filter(|hours| hours.abs() < 24.0)
            .map(|hours| (hours * 3600.0) as i32);
    };
    let interval = interval.replace([' ', '\''], "");
    let clock = interval.trim_end_matches("TOMINUTE").trim_end_matches("HOURS").trim_end_matches("HOUR");
    formats::data::zone::fixed(clock).or_else(|| formats::data::zone::fixed(&format!("+{clock}")))
}

impl TimeZone {
    /// Reads a value of the setting `TimeZone`. As in POSIX, `UTC+3` and `+03:00` are west of Greenwich.
    pub fn parse(text: &str) -> Option<Self> {
        if let Ok(rules) = tz::TimeZone::get(text) {
            return Some(Self { name: rules.iana_name()?.to_owned(), rules });
        }

        let mut name = text.to_ascii_uppercase();
        if let Some(seconds) = seconds_east(&name) {
            name = format!("<{}>{}", show_offset(seconds), show_offset(-seconds));
        }

        // The parser for POSIX zones needs an abbreviation, and one without a colon.
        let posix = match name.split_once('>') {
            Some((abbreviation, rest)) => format!("{}>{rest}", abbreviation.replace(':', "")),
            None if name.starts_with(['+', '-']) => format!("LMT{name}"),
            None => name.clone(),
        };
        Some(Self { rules: tz::TimeZone::posix(&posix).ok()?, name })
    }

    /// Returns the name that SHOW gives. Parsing that name gives the same zone.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Whether the zone's offset ever changes.
    pub(crate) fn has_transitions(&self) -> bool {
        self.rules.following(Timestamp::MIN).next().is_some()
    }

    /// Whether the zone is UTC, under any name.
    pub fn is_utc(&self) -> bool {
        self.offset_seconds(0) == 0 && !self.has_transitions()
    }

    pub(crate) fn offset_seconds(&self, instant: i64) -> i32 {
        self.rules.to_offset(timestamp(instant)).seconds()
    }

    /// Returns the offset that follows the local time in the text of an instant.
    pub fn offset_text(&self, instant: i64) -> String {
        show_offset(self.offset_seconds(instant))
    }

    pub(crate) fn abbreviation(&self, instant: i64) -> String {
        self.rules.to_offset_info(timestamp(instant)).abbreviation().to_owned()
    }

    /// The local time of an instant.
    pub fn local(&self, instant: i64) -> i64 {
        instant.saturating_add(i64::from(self.offset_seconds(instant)) * SECOND_MICROS)
    }

    /// Returns the instant of a local time. When the clocks change, a repeated time has the offset after the change,
    /// and a skipped time has the offset before it.
    pub(crate) fn instant(&self, local: i64) -> i64 {
        let clock = Offset::UTC.to_datetime(timestamp(local));
        let (AmbiguousOffset::Unambiguous { offset }
        | AmbiguousOffset::Gap { before: offset, .. }
        | AmbiguousOffset::Fold { after: offset, .. }) = self.rules.to_ambiguous_timestamp(clock).offset();
        local.saturating_sub(i64::from(offset.seconds()) * SECOND_MICROS)
    }
}

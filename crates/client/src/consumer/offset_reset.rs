//! The offset reset strategy (`auto.offset.reset`).

use std::time::{Duration, SystemTime};

use crate::admin::OffsetSpec;
use crate::error::Result;
use crate::options::invalid;

/// Where to start when a partition has no committed offset or its position is out of range
/// (`auto.offset.reset`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum AutoOffsetReset {
    /// The log start offset.
    Earliest,
    /// The end of the log. As an exception, a topic that is re-created, or a partition that is added, while the
    /// consumer runs is read from its start.
    #[default]
    Latest,
    /// No reset: `poll` returns an error.
    None,
    /// The first record that is no older than this, or the end of the log if there is none (KIP-1106).
    ByDuration(Duration),
}

impl AutoOffsetReset {
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let by_duration = |text: &str| text.strip_prefix("by_duration:").and_then(parse_duration);
        match text {
            "earliest" => Ok(Self::Earliest),
            "latest" => Ok(Self::Latest),
            "none" => Ok(Self::None),
            _ => by_duration(text).map(Self::ByDuration).ok_or_else(|| invalid("auto.offset.reset", text)),
        }
    }

    /// Returns the ListOffsets query for a reset at the current time, or `None` if resets are disabled.
    pub(crate) fn spec(self) -> Option<OffsetSpec> {
        match self {
            Self::Earliest => Some(OffsetSpec::Earliest),
            Self::Latest => Some(OffsetSpec::Latest),
            Self::None => None,
            Self::ByDuration(age) => {
                let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
                let at = since.saturating_sub(age).as_millis();
                Some(OffsetSpec::Timestamp(i64::try_from(at).unwrap_or(i64::MAX)))
            }
        }
    }
}

/// Parses a non-negative ISO 8601 duration with units of days and below, such as `P1DT2H3M4.5S`.
fn parse_duration(text: &str) -> Option<Duration> {
    let text = text.to_ascii_uppercase();
    let text = text.strip_prefix('P')?;
    let (days, time) = match text.split_once('T') {
        Some((_, "")) => return None,
        Some((days, time)) => (days, time),
        None => (text, ""),
    };

    // The part before `T` may hold only days. Each unit is optional, but the units must come in order.
    let mut total = Duration::ZERO;
    let mut parts = 0;
    let units = [("D", 86400), ("H", 3600), ("M", 60), ("S", 1)];
    for (mut text, units) in [(days, &units[..1]), (time, &units[1..])] {
        for (unit, seconds) in units {
            let Some((number, remainder)) = text.split_once(unit) else { continue };
            let (whole, fraction) = match number.split_once('.') {
                Some((whole, fraction)) if *unit == "S" && fraction.len() <= 9 => (whole, fraction),
                Some(_) => return None,
                None => (number, ""),
            };
            let digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
            if whole.is_empty() || !digits(whole) || !digits(fraction) {
                return None;
            }

            // The fraction of a second is padded with zeros to nine digits, which makes it nanoseconds.
            let nanos = format!("{fraction:0<9}").parse().ok()?;
            let part = Duration::new(whole.parse::<u64>().ok()?.checked_mul(*seconds)?, nanos);
            total = total.checked_add(part)?;
            text = remainder;
            parts += 1;
        }

        if !text.is_empty() {
            return None;
        }
    }
    (parts > 0).then_some(total)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_those_of_iso_8601() {
        let check = |text: &str, expect: Option<f64>| {
            let parsed = AutoOffsetReset::parse(&format!("by_duration:{text}")).ok();
            let expect = expect.map(|seconds| AutoOffsetReset::ByDuration(Duration::from_secs_f64(seconds)));
            assert_eq!(parsed, expect, "{text}");
        };
        check("PT1H", Some(3600.0));
        check("P1DT2H3M4.5S", Some(93784.5));
        check("pt0.25s", Some(0.25));
        check("P7D", Some(604800.0));
        for wrong in
            ["", "P", "PT", "P1", "PT1", "1H", "PT-1H", "PT1M1H", "P1H", "PT1.5H", "P1DT", "PTS", "PT.5S"]
        {
            check(wrong, None);
        }
    }
}

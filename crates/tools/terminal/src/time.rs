//! The wall clock, and dates as the tools print them. Times are UTC.

use jiff::{SignedDuration, civil};
pub use net::clock::now_ms;
use regex_lite::Regex;

const EPOCH: civil::Date = civil::date(1970, 1, 1);

/// Formats a time by a pattern of Java's `SimpleDateFormat`, of which only the numeric fields `y M d H m s S` are
/// supported. Other letters stay as they are.
pub fn format(ms: i64, pattern: &str) -> String {
    // jiff ends with the year 9999, and the calendar repeats every 400 years.
    const CYCLE_MS: i64 = 146_097 * 86_400_000;
    let date = EPOCH.saturating_add(SignedDuration::from_millis(ms.rem_euclid(CYCLE_MS)));
    let year = i64::from(date.year()) + 400 * ms.div_euclid(CYCLE_MS);

    // A time whose year is outside this range, which is that of `formats::data::calendar`, is printed as its number of
    // milliseconds.
    if !(-262_143..=262_142).contains(&year) {
        return ms.to_string();
    }

    let (month, day) = (i64::from(date.month()), i64::from(date.day()));
    let in_day = ms.rem_euclid(86_400_000);

    let mut text = String::new();
    let mut letters = pattern.chars().peekable();
    while let Some(letter) = letters.next() {
        let mut width = 1;
        while letters.next_if_eq(&letter).is_some() {
            width += 1;
        }
        let value = match letter {
            'y' if width == 2 => year.rem_euclid(100),
            'y' => year,
            'M' => month,
            'd' => day,
            'H' => in_day / 3_600_000,
            'm' => in_day / 60_000 % 60,
            's' => in_day / 1000 % 60,
            'S' => in_day % 1000,
            other => {
                text.extend(std::iter::repeat_n(other, width));
                continue;
            }
        };
        text.push_str(&format!("{value:0width$}"));
    }
    text
}

/// Parses the pattern `yyyy-MM-ddTHH:mm:ss.SSSXXX` as Java does, to milliseconds since the epoch. A time without a
/// zone is UTC.
///
/// # Errors
/// The text is invalid. The message is Java's.
pub fn parse_datetime(text: &str) -> Result<i64, String> {
    let Some((_, time)) = text.split_once('T').filter(|(_, time)| !time.is_empty()) else {
        return Err(
            "Error parsing timestamp. It does not contain a 'T' according to ISO8601 format".to_owned()
        );
    };

    let zone = if time.contains(['+', '-', 'Z']) { "" } else { "Z" };
    let text = format!("{text}{zone}");
    let pattern = r"^(\d+)-(\d+)-(\d+)T(\d+):(\d+):(\d+)\.(\d+)(?:Z|([+-])(\d\d?)(?::?(\d\d))?)";
    let parts = Regex::new(pattern).expect("it is one").captures(&text);

    let ms = parts.and_then(|parts| {
        let number = |place| parts.get(place).map_or(Some(0), |part| part.as_str().parse::<i64>().ok());
        let (year, month, day) = (number(1)?, number(2)?, number(3)?);
        let (hour, minute, second, ms) = (number(4)?, number(5)?, number(6)?, number(7)?);
        let sign = if parts.get(8).is_some_and(|sign| sign.as_str() == "-") { -1 } else { 1 };
        let zone = sign * (number(9)? * 60 + number(10)?);
        let small = |number: i64| i8::try_from(number).ok();
        let date = civil::Date::new(year.try_into().ok()?, small(month)?, small(day)?).ok()?;
        let time = civil::Time::new(small(hour)?, small(minute)?, small(second)?, 0).ok()?;
        let local = date.to_datetime(time).duration_since(EPOCH.into());
        (ms < 1000).then(|| local.as_secs() * 1000 + ms - zone * 60_000)
    });
    ms.ok_or_else(|| format!("Unparseable date: \"{text}\""))
}

/// Parses an ISO 8601 duration, `PnDTnHnMn.nS`, to milliseconds. Returns `None` if it is invalid.
pub fn parse_duration(text: &str) -> Option<i64> {
    let pattern = r"(?i)^([-+]?)P(?:([-+]?\d+)D)?(T(?:([-+]?\d+)H)?(?:([-+]?\d+)M)?(?:([-+]?\d+)(?:[.,](\d{0,9}))?S)?)?$";
    let parts = Regex::new(pattern).expect("it is one").captures(text)?;
    let part = |place| parts.get(place).map(|part| part.as_str());
    if part(3).is_some_and(|time| time.len() == 1) || (part(2).is_none() && part(3).is_none()) {
        return None;
    }

    let number = |place| part(place).map_or(Some(0), |digits| digits.parse::<i64>().ok());
    let hours = number(2)?.checked_mul(24)?.checked_add(number(4)?)?;
    let minutes = hours.checked_mul(60)?.checked_add(number(5)?)?;
    let seconds = minutes.checked_mul(60)?.checked_add(number(6)?)?;
    let fraction = format!("{:0<3.3}", part(7).unwrap_or_default()).parse::<i64>().ok()?;
    let fraction = if part(6).is_some_and(|digits| digits.starts_with('-')) { -fraction } else { fraction };
    let ms = seconds.checked_mul(1000)?.checked_add(fraction)?;
    Some(if part(1) == Some("-") { -ms } else { ms })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_follow_the_calendar() {
        let check = |ms, pattern, expect: &str| assert_eq!(format(ms, pattern), expect);
        check(0, "yyyy-MM-dd HH:mm:ss:SSS", "1970-01-01 00:00:00:000");
        check(951_782_399_999, "yyyy-MM-dd HH:mm:ss:SSS", "2000-02-28 23:59:59:999");
        check(951_782_400_000, "yyyy-MM-dd", "2000-02-29");
        check(1_795_280_948_495, "yyyy-MM-dd HH:mm:ss:SSS", "2026-11-21 17:09:08:495");
        check(1_795_280_948_495, "dd.M.yy", "21.11.26");
        check(-1, "yyyy", "1969");
        check(253_402_300_800_000, "yyyy-MM-dd", "10000-01-01");
    }
    #[test]
    fn dates_are_read_as_java_reads_them() {
        let check = |text, expect: Result<i64, &str>| {
            assert_eq!(parse_datetime(text), expect.map_err(str::to_owned), "{text}");
        };
        check("1970-01-01T00:00:00.000", Ok(0));
        check("2000-02-29T00:00:00.000Z", Ok(951_782_400_000));
        check("2026-11-21T18:09:08.495+01:00", Ok(1_795_280_948_495));
        check("2026-11-21T16:39:08.495-0030", Ok(1_795_280_948_495));
        let no_t = "Error parsing timestamp. It does not contain a 'T' according to ISO8601 format";
        check("2020-01-01", Err(no_t));
        check("2020-01-01T00:00:00", Err("Unparseable date: \"2020-01-01T00:00:00Z\""));
        check("2021-02-29T00:00:00.000Z", Err("Unparseable date: \"2021-02-29T00:00:00.000Z\""));
    }

    #[test]
    fn durations_are_iso_8601() {
        let check = |text, expect| assert_eq!(parse_duration(text), expect, "{text}");
        check("P1D", Some(86_400_000));
        check("PT1H2M3.5S", Some(3_723_500));
        check("-PT-0.25S", Some(250));
        check("pt10m", Some(600_000));
        for none in ["P", "PT", "P1DT", "P1Y", "soon", ""] {
            check(none, None);
        }
    }
}

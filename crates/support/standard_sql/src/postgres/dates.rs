//! Calendar arithmetic, and dates in other spellings than ISO 8601.

use chrono::{DateTime, Datelike, Months, NaiveDate, NaiveDateTime};
use datafusion::arrow::datatypes::DataType;
use formats::data::value::Value;

use super::{Arguments, Definition, date_patterns, strict};
use crate::error::{Error, Result};
use crate::time_zone::TimeZone;
use crate::times::{DAY_MICROS, in_zone};
use crate::types::{TIMESTAMP, UTC};
use crate::views::{Type, interval_parts};

pub(super) fn micros(time: NaiveDateTime) -> i64 {
    time.and_utc().timestamp_micros()
}

/// Adds an interval of months, days and microseconds to an instant. Months and days are those of the local calendar in
/// `zone`.
pub(crate) fn add_interval(mut instant: i64, [months, days, time]: [i64; 3], zone: &TimeZone) -> Option<i64> {
    if months != 0 {
        let local = DateTime::from_timestamp_micros(zone.local(instant))?;
        let count = Months::new(months.unsigned_abs() as u32);
        let moved =
            if months < 0 { local.checked_sub_months(count) } else { local.checked_add_months(count) }?;
        instant = zone.instant(moved.timestamp_micros());
    }
    if days != 0 {
        instant = zone.instant(zone.local(instant).checked_add(days.checked_mul(DAY_MICROS)?)?);
    }
    instant.checked_add(time)
}

/// Rewrites a date such as `1/18/1995` or `January 18, 1995` at the start of a text to ISO 8601. Returns `None` if the
/// text starts with no date in such a spelling.
pub(crate) fn with_iso_date(text: &str) -> Option<String> {
    const SPELLINGS: [&str; 9] = [
        "%Y/%m/%d",
        "%m/%d/%Y",
        "%m-%d-%Y",
        "%B %d, %Y",
        "%B %d %Y",
        "%d %B %Y",
        "%d-%B-%Y",
        "%Y-%B-%d",
        "%Y%m%d",
    ];

    // Most text is in ISO 8601 already, and need not be tried with each spelling.
    if matches!(text.as_bytes(), [b'0'..=b'9', b'0'..=b'9', b'0'..=b'9', _, b'-', b'0'..=b'9', ..])
        || text.len() < 8
    {
        return None;
    }

    let mut dates =
        SPELLINGS.iter().filter_map(|spelling| NaiveDate::parse_and_remainder(text, spelling).ok());
    let (date, time) =
        dates.find(|(date, time)| date.year() >= 1000 && (time.is_empty() || time.starts_with(' ')))?;
    Some(format!("{date}{time}"))
}

impl Arguments<'_> {
    /// Returns an argument that is a timestamp, a time, a date, or text in one of those forms.
    pub(super) fn time(&self, index: usize) -> Result<NaiveDateTime> {
        let micros = match (&self.types[index], &self.values[index]) {
            (Type::Timestamp(..) | Type::Time(_), Value::Bigint(micros)) => *micros,
            (_, Value::Date(days)) => i64::from(*days).saturating_mul(DAY_MICROS),
            (_, Value::String(text)) => crate::time_texts::parse_instant(
                with_iso_date(text).as_deref().unwrap_or(text),
            )
            .ok_or_else(|| {
                Error::new("22007", format!("invalid input syntax for type timestamp: \"{text:.100}\""))
            })?,
            _ => return Err(self.mismatch()),
        };
        Ok(DateTime::from_timestamp_micros(micros)
            .ok_or_else(|| Error::out_of_range("timestamp"))?
            .naive_utc())
    }

    /// Returns the zone that the rule for local times has added to the call as the argument `index`, or else UTC.
    pub(super) fn zone(&self, index: usize) -> Result<TimeZone> {
        match self.text(index)? {
            "" => Ok(TimeZone::default()),
            name => TimeZone::parse(name).ok_or_else(|| self.mismatch()),
        }
    }

    pub(super) fn interval(&self, index: usize) -> Result<[i64; 3]> {
        self.values.get(index).and_then(interval_parts).ok_or_else(|| self.mismatch())
    }
}

/// Computes `age(a, b)` by subtracting field by field. A borrowed month has as many days as the month of the earlier
/// time.
fn age(call: &Arguments<'_>) -> Result<Value> {
    let (a, b) = (call.time(0)?, call.time(1)?);
    let (later, earlier, sign) = if a >= b { (a, b, 1) } else { (b, a, -1) };

    let mut months = (later.year() - earlier.year()) * 12 + later.month() as i32 - earlier.month() as i32;
    let mut days = later.day() as i32 - earlier.day() as i32;
    let mut time = micros(later).rem_euclid(DAY_MICROS) - micros(earlier).rem_euclid(DAY_MICROS);

    if time < 0 {
        time += DAY_MICROS;
        days -= 1;
    }
    if days < 0 {
        days += i32::from(earlier.num_days_in_month());
        months -= 1;
    }
    Ok(crate::values::interval(sign * months, sign * days, i64::from(sign) * time))
}

/// Computes Materialize's `datediff`. For years, quarters and months, it counts how many of them start between two
/// times. For shorter units, it counts how many have passed in full.
fn datediff(call: &Arguments<'_>) -> Result<Value> {
    let unit = call.text(0)?.to_lowercase();
    let start = call.time(1)?;
    let end = call.time(2)?;

    let starts_of = |months: i32| {
        let number = |time: NaiveDateTime| (time.year() * 12 + time.month0() as i32).div_euclid(months);
        i64::from(number(end) - number(start))
    };
    let elapsed = end - start;

    Ok(Value::Bigint(match unit.strip_suffix('s').unwrap_or(&unit) {
        "year" => starts_of(12),
        "quarter" => starts_of(3),
        "month" => starts_of(1),
        "week" => elapsed.num_weeks(),
        "day" => elapsed.num_days(),
        "hour" => elapsed.num_hours(),
        "minute" => elapsed.num_minutes(),
        "second" => elapsed.num_seconds(),
        "millisecond" => elapsed.num_milliseconds(),
        "microsecond" => elapsed.num_microseconds().ok_or_else(|| Error::out_of_range("bigint"))?,
        _ => return Err(Error::new("22023", format!("unit \"{unit:.100}\" not recognized"))),
    }))
}

/// For a unit that DataFusion lacks, returns its length in years, and a year in which such a period starts.
pub(crate) fn long_unit(name: &str) -> Option<(i32, i32)> {
    match name.to_lowercase().trim_matches('\'') {
        "decade" | "decades" => Some((10, 0)),
        "century" | "centuries" => Some((100, 1)),
        "millennium" | "millennia" => Some((1000, 1)),
        _ => None,
    }
}

/// Computes `date_part` for a [`long_unit`].
fn long_part(call: &Arguments<'_>) -> Result<Value> {
    let (years, first) = long_unit(call.text(0)?).ok_or_else(|| call.mismatch())?;
    let number = match call.interval(1) {
        Ok([months, ..]) => (months / 12) as i32 / years,
        Err(_) => (call.time(1)?.year() - first).div_euclid(years) + first,
    };
    Ok(Value::Double(number.into()))
}

/// Computes `date_trunc` for a [`long_unit`].
fn long_trunc(call: &Arguments<'_>) -> Result<Value> {
    let (years, first) = long_unit(call.text(0)?).ok_or_else(|| call.mismatch())?;
    let start = NaiveDate::from_yo_opt((call.time(1)?.year() - first).div_euclid(years) * years + first, 1);
    Ok(Value::Bigint(micros(start.ok_or_else(|| Error::out_of_range("timestamp"))?.into())))
}

fn parse(call: &Arguments<'_>) -> Result<i64> {
    date_patterns::parse(&formats::data::cast::display(&call.values[0]), call.text(1)?)
}

/// Returns the type of a timestamp that is computed from a value of the type `kind`. As in PostgreSQL, a date gives a
/// timestamp with a time zone.
pub(super) fn timestamp_like(kind: &DataType) -> DataType {
    if matches!(kind, DataType::Timestamp(_, None)) { TIMESTAMP } else { in_zone(UTC) }
}

pub(super) fn definitions() -> Vec<Definition> {
    vec![
        strict("age", 2..=2, |_| Type::Interval.arrow(), age),
        strict("datediff", 3..=3, |_| DataType::Int64, datediff),
        strict("pg_date_part", 2..=2, |_| DataType::Float64, long_part),
        strict("pg_date_trunc", 2..=2, |kinds| timestamp_like(&kinds[1]), long_trunc),
        strict(
            "pg_to_date",
            2..=2,
            |_| DataType::Date32,
            |call| Ok(Value::Date(parse(call)?.div_euclid(DAY_MICROS) as i32)),
        ),
        strict("pg_to_timestamp", 2..=2, |_| in_zone(UTC), |call| parse(call).map(Value::Bigint)),
    ]
}

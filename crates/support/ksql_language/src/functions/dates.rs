//! Functions of dates and times.

use formats::data::calendar::Date;

use super::{Call, Function, f};
use crate::data::time::{DAY, Pattern};
use crate::data::value::Value;
use crate::data::zone::{UTC, Zone};
use crate::error::EvaluationError;
use crate::syntax::expression::Unit;

const TO_TEXT: &str = "(BIGINT, STRING) -> STRING; (BIGINT, STRING, STRING) -> STRING";
const FROM_TEXT: &str = "(STRING, STRING) -> BIGINT; (STRING, STRING, STRING) -> BIGINT";

pub(super) const FUNCTIONS: &[Function] = &[
    f(
        "CONVERT_TZ",
        "(TIMESTAMP, STRING, STRING) -> TIMESTAMP",
        "Converts a timestamp from the first time zone to the second.",
        |call| {
            let moment = Zone::parse(call.text(1))?.at_local(call.i64(0));
            Ok(Value::Timestamp(Zone::parse(call.text(2))?.to_local(moment)))
        },
    ),
    f("DATEADD", "(UNIT, INT, DATE) -> DATE", "Adds an interval to a date.", |call| add_to_date(call, 1)),
    f("DATESUB", "(UNIT, INT, DATE) -> DATE", "Subtracts an interval from a date.", |call| {
        add_to_date(call, -1)
    }),
    f(
        "DATETOSTRING",
        "(INT, STRING) -> STRING",
        "Days since 1970 as text; FORMAT_DATE takes dates.",
        |call| format(call, call.i64(0) * DAY, UTC),
    ),
    f("FORMAT_DATE", "(DATE, STRING) -> STRING", "A date in this format.", |call| {
        format(call, call.i64(0) * DAY, UTC)
    }),
    f("FORMAT_TIME", "(TIME, STRING) -> STRING", "A time in this format.", |call| {
        format(call, call.i64(0), UTC)
    }),
    f(
        "FORMAT_TIMESTAMP",
        "(TIMESTAMP, STRING) -> STRING; (TIMESTAMP, STRING, STRING) -> STRING",
        "A timestamp in this format, and in a time zone.",
        |call| format(call, call.i64(0), zone(call, 2)?),
    ),
    f("FROM_DAYS", "(INT) -> DATE", "Days since 1970 as a date.", |call| Ok(Value::Date(call.i64(0) as i32))),
    f("FROM_UNIXTIME", "(BIGINT) -> TIMESTAMP", "Milliseconds since 1970 as a timestamp.", |call| {
        Ok(Value::Timestamp(call.i64(0)))
    }),
    f(
        "PARSE_DATE",
        "(STRING, STRING) -> DATE",
        "Parses a date in this format from the start of a string.",
        |call| {
            let found = Pattern::of(call.text(1))?.read_start(call.text(0))?;
            if found.has_time() && !found.has_date() {
                return Err(EvaluationError::new("the text has no date"));
            }
            Ok(Value::Date(found.date()?))
        },
    ),
    f("PARSE_TIME", "(STRING, STRING) -> TIME", "Parses a time in this format.", |call| {
        let found = Pattern::of(call.text(1))?.read(call.text(0))?;
        if found.has_date() {
            return Err(EvaluationError::new("a time has no date"));
        }
        Ok(Value::Time(found.time()?))
    }),
    f(
        "PARSE_TIMESTAMP",
        "(STRING, STRING) -> TIMESTAMP; (STRING, STRING, STRING) -> TIMESTAMP",
        "Parses a timestamp in this format, with an optional default time zone.",
        |call| parse(call).map(Value::Timestamp),
    ),
    f(
        "STRINGTODATE",
        "(STRING, STRING) -> INT",
        "Days since 1970 of a text; PARSE_DATE gives a date.",
        |call| Ok(Value::Integer(Pattern::of(call.text(1))?.read(call.text(0))?.date()?)),
    ),
    f(
        "STRINGTOTIMESTAMP",
        FROM_TEXT,
        "Milliseconds since 1970 of a text; PARSE_TIMESTAMP gives a timestamp.",
        |call| parse(call).map(Value::Bigint),
    ),
    f("TIMEADD", "(UNIT, INT, TIME) -> TIME", "Adds an interval to a time.", |call| add_to_time(call, 1)),
    f("TIMESTAMPADD", "(UNIT, INT, TIMESTAMP) -> TIMESTAMP", "Adds an interval to a timestamp.", |call| {
        add_interval(call.i64(2), call, 1).map(Value::Timestamp)
    }),
    f(
        "TIMESTAMPSUB",
        "(UNIT, INT, TIMESTAMP) -> TIMESTAMP",
        "Subtracts an interval from a timestamp.",
        |call| add_interval(call.i64(2), call, -1).map(Value::Timestamp),
    ),
    f(
        "TIMESTAMPTOSTRING",
        TO_TEXT,
        "Milliseconds since 1970 as text; FORMAT_TIMESTAMP takes timestamps.",
        |call| format(call, call.i64(0), zone(call, 2)?),
    ),
    f("TIMESUB", "(UNIT, INT, TIME) -> TIME", "Subtracts an interval from a time.", |call| {
        add_to_time(call, -1)
    }),
    f("UNIX_DATE", "() -> INT; (DATE) -> INT", "Days since 1970 of a date, or of today.", |call| {
        let days = if call.has(0) { call.i64(0) } else { crate::clock_and_random::now().div_euclid(DAY) };
        Ok(Value::Integer(days as i32))
    }),
    f(
        "UNIX_TIMESTAMP",
        "() -> BIGINT; (TIMESTAMP) -> BIGINT",
        "Milliseconds since 1970 of a timestamp, or of now.",
        |call| Ok(Value::Bigint(if call.has(0) { call.i64(0) } else { crate::clock_and_random::now() })),
    ),
];

fn zone(call: &Call<'_>, place: usize) -> Result<Zone, EvaluationError> {
    if call.has(place) { Ok(Zone::parse(call.text(place))?) } else { Ok(UTC) }
}

fn format(call: &Call<'_>, millis: i64, zone: Zone) -> Result<Value, EvaluationError> {
    Ok(Value::text(Pattern::of(call.text(1))?.format(millis, zone)?))
}

fn parse(call: &Call<'_>) -> Result<i64, EvaluationError> {
    Ok(Pattern::of(call.text(1))?.read(call.text(0))?.moment(zone(call, 2)?)?)
}

/// Adds a number of units to a timestamp, with calendar arithmetic for units of variable length.
fn add_interval(millis: i64, call: &Call<'_>, sign: i64) -> Result<i64, EvaluationError> {
    let unit = Unit::of(call.text(0)).ok_or("there is no such unit")?;
    let by = sign * call.i64(1);
    if let Some(length) = unit.millis() {
        return by
            .checked_mul(length)
            .and_then(|by| millis.checked_add(by))
            .ok_or_else(|| EvaluationError::new("the time is out of range"));
    }

    let months = by.saturating_mul(if unit == Unit::Years { 12 } else { 1 });
    let date = Date::from_millis(millis).and_then(|date| date.add_months(months));
    Ok(date.ok_or("the date is out of range")?.days() * DAY + millis.rem_euclid(DAY))
}

fn add_to_date(call: &Call<'_>, sign: i64) -> Result<Value, EvaluationError> {
    let days = add_interval(call.i64(2) * DAY, call, sign)?.div_euclid(DAY);
    days.try_into().map(Value::Date).map_err(|_| EvaluationError::new("the date is out of range"))
}

fn add_to_time(call: &Call<'_>, sign: i64) -> Result<Value, EvaluationError> {
    Ok(Value::Time(add_interval(call.i64(2), call, sign)?.rem_euclid(DAY) as i32))
}

#[cfg(test)]
mod tests {
    use crate::functions::tests::check;

    #[test]
    fn an_abbreviation_for_standard_time_names_its_region_in_summer() {
        for (text, zone, expect) in [
            ("2023-07-04 10 PST", "UTC", "2023-07-04T17"),
            ("2023-01-04 10 pst", "UTC", "2023-01-04T18"),
            ("2023-11-05 01 PST", "UTC", "2023-11-05T09"),
            ("2023-11-05 01 PDT", "UTC", "2023-11-05T08"),
            ("2023-07-04 10 MST", "America/Phoenix", "2023-07-04T17"),
            ("2023-01-04 14 NZST", "UTC", "2023-01-04T01"),
        ] {
            check(
                &format!("PARSE_TIMESTAMP('{text}', 'yyyy-MM-dd HH z', '{zone}')"),
                &format!("{expect}:00:00.000"),
            );
        }
    }

    #[test]
    fn time_goes_on_and_back() {
        check("DATEADD(DAYS, 10, CAST('2020-01-30' AS DATE))", "2020-02-09");
        check("DATEADD(MONTHS, 1, CAST('2020-01-30' AS DATE))", "2020-02-29");
        check("TIMESUB(MILLISECONDS, 10, CAST('00:00:00.005' AS TIME))", "23:59:59.995");
        check("CONVERT_TZ(FROM_UNIXTIME(100), '+0200', '+0500')", "1970-01-01T03:00:00.100");
        check(
            "TIMESTAMPTOSTRING(1526075913000, 'yyyy-MM-dd HH:mm:ss zzz', 'America/Los_Angeles')",
            "2018-05-11 14:58:33 PDT",
        );
        check("PARSE_DATE('01-JAN-2022', 'dd-MMM-yyyy')", "2022-01-01");
        check("STRINGTOTIMESTAMP('2018-05-11T21:58:33Z', 'yyyy-MM-dd''T''HH:mm:ssX')", "1526075913000");
        check("PARSE_DATE('nonsense', 'yyyy')", "null");
        check("UNIX_DATE(CAST('1970-01-11' AS DATE))", "10");
    }
}

//! The functions that depend on a time zone. The zone's name is the last argument of each, so a stored plan keeps the
//! zone.

use std::sync::Arc;

use chrono::DateTime;
use datafusion::arrow::array::{ArrayRef, AsArray, Int64Array, StringArray};
use datafusion::arrow::compute::kernels::arity::{binary, try_binary};
use datafusion::arrow::datatypes::{DataType, Field, Int64Type, TimeUnit};
use datafusion::arrow::error::ArrowError;
use datafusion::common::Result;
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF};

use crate::error::Error;
use crate::functions::columnar;
use crate::postgres::dates::{add_interval, with_iso_date};
use crate::time_texts::parse_instant;
use crate::time_zone::TimeZone;
use crate::times::{in_zone, intervals};
use crate::types::{TIMESTAMP, UTC};
use crate::values::cast;

type Body = fn(&ScalarFunctionArgs, &TimeZone) -> Result<ArrayRef>;

/// Returns a function whose body gets the zone from the last argument, and whose result is cast to `returns`.
fn zoned(name: &str, returns: DataType, body: Body) -> ScalarUDF {
    columnar(
        name,
        2,
        move |_| returns.clone(),
        move |call| {
            let zone = call.args.last().and_then(constant_text).and_then(TimeZone::parse);
            let zone = zone.ok_or_else(|| Error::new("22023", "unknown time zone"))?;
            Ok(cast(&body(&call, &zone)?, call.return_type())?.into())
        },
    )
}

fn constant_text(argument: &ColumnarValue) -> Option<&str> {
    if let ColumnarValue::Scalar(value) = argument { value.try_as_str()? } else { None }
}

/// Returns times of any unit as microseconds since the epoch.
fn micros(times: &ColumnarValue, rows: usize) -> Result<Int64Array> {
    let times = times.to_array(rows)?;
    let zone = if let DataType::Timestamp(_, zone) = times.data_type() { zone.clone() } else { None };
    let times = cast(&times, &DataType::Timestamp(TimeUnit::Microsecond, zone))?;
    Ok(cast(&times, &DataType::Int64)?.as_primitive().clone())
}

fn map_times(call: &ScalarFunctionArgs, map: impl Fn(i64) -> i64) -> Result<ArrayRef> {
    Ok(Arc::new(micros(&call.args[0], call.number_rows)?.unary::<_, Int64Type>(map)))
}

/// Returns the function that converts an instant to its local time.
pub(super) fn local() -> ScalarUDF {
    zoned("zone_local", TIMESTAMP, |call, zone| map_times(call, |instant| zone.local(instant)))
}

/// Returns the function that converts a local time to its instant.
pub(super) fn instant() -> ScalarUDF {
    zoned("zone_instant", in_zone(UTC), |call, zone| map_times(call, |local| zone.instant(local)))
}

/// Reads text as an instant. A time without an offset is a local time in `zone`.
pub(super) fn parse(text: &str, zone: &TimeZone) -> Option<i64> {
    let iso = with_iso_date(text.trim());
    let text = iso.as_deref().unwrap_or(text.trim());
    let clock = text.get("2026-01-01T".len()..).unwrap_or_default();
    let has_offset = clock.contains(|letter: char| letter.is_alphabetic() || "+-".contains(letter));
    parse_instant(text).map(|time| if has_offset { time } else { zone.instant(time) })
}

fn texts(call: &ScalarFunctionArgs) -> Result<StringArray> {
    Ok(cast(&call.args[0].to_array(call.number_rows)?, &DataType::Utf8)?.as_string().clone())
}

/// Returns the function that casts text to an instant.
pub(super) fn read() -> ScalarUDF {
    zoned("zone_read", in_zone(UTC), |call, zone| {
        let read = |text: &str| {
            parse(text, zone).ok_or_else(|| {
                Error::new("22007", format!("invalid input syntax for type timestamptz: \"{text:.100}\""))
            })
        };
        Ok(Arc::new(
            texts(call)?
                .iter()
                .map(|text| text.map(read).transpose())
                .collect::<crate::Result<Int64Array>>()?,
        ))
    })
}

/// Like [`read`], but invalid text gives null.
pub(super) fn try_read() -> ScalarUDF {
    zoned("zone_try_read", in_zone(UTC), |call, zone| {
        Ok(Arc::new(texts(call)?.iter().map(|text| parse(text?, zone)).collect::<Int64Array>()))
    })
}

/// Writes an instant as PostgreSQL does: the local time in `zone`, and its offset.
pub(super) fn show(instant: i64, zone: &TimeZone) -> crate::Result<String> {
    let local = DateTime::from_timestamp_micros(zone.local(instant))
        .ok_or_else(|| Error::out_of_range("timestamp"))?;
    let text = local.format("%Y-%m-%d %H:%M:%S%.6f").to_string();
    Ok(format!("{}{}", text.trim_end_matches('0').trim_end_matches('.'), zone.offset_text(instant)))
}

/// Returns the function that casts an instant to text.
pub(super) fn write() -> ScalarUDF {
    zoned("zone_write", DataType::Utf8, |call, zone| {
        let instants = micros(&call.args[0], call.number_rows)?;
        let texts = instants.iter().map(|instant| instant.map(|instant| show(instant, zone)).transpose());
        Ok(Arc::new(texts.collect::<crate::Result<StringArray>>()?))
    })
}

/// Returns the function that adds an interval to an instant.
pub(super) fn add() -> ScalarUDF {
    zoned("zone_add", in_zone(UTC), |call, zone| {
        let instants = micros(&call.args[0], call.number_rows)?;
        let steps = intervals(&call.args[1].to_array(call.number_rows)?)?;
        let sums = try_binary::<_, _, _, Int64Type>(&instants, &steps, |instant, step| {
            add_interval(instant, [step.months.into(), step.days.into(), step.nanoseconds / 1000], zone)
                .ok_or_else(|| ArrowError::ArithmeticOverflow("timestamp".to_owned()))
        })?;
        Ok(Arc::new(sums))
    })
}

/// Returns the function for `date_trunc` of a unit and an instant. A unit below a day keeps the instant's offset, so
/// that an hour that repeats when the clocks change stays two hours.
pub(super) fn truncate() -> ScalarUDF {
    zoned("zone_trunc", in_zone(UTC), |call, zone| {
        let instants = micros(&call.args[1], call.number_rows)?;
        let locals = instants.unary::<_, Int64Type>(|instant| zone.local(instant));

        let field = Arc::new(Field::new("", TIMESTAMP, true));
        let starts =
            datafusion::functions::datetime::date_trunc().inner().invoke_with_args(ScalarFunctionArgs {
                args: vec![call.args[0].clone(), cast(&locals, &TIMESTAMP)?.into()],
                arg_fields: vec![call.arg_fields[0].clone(), field.clone()],
                return_field: field,
                ..call.clone()
            })?;

        let unit = constant_text(&call.args[0]).unwrap_or_default().to_lowercase();
        let keeps_offset = ["hour", "minute", "second"].iter().any(|short| unit.contains(short));
        let start = |instant: i64, start: i64| {
            if keeps_offset {
                start.saturating_sub(zone.local(instant) - instant)
            } else {
                zone.instant(start)
            }
        };
        Ok(Arc::new(binary::<_, _, _, Int64Type>(&instants, &micros(&starts, call.number_rows)?, start)?))
    })
}

pub(crate) fn all() -> Vec<ScalarUDF> {
    vec![local(), instant(), read(), try_read(), write(), add(), truncate()]
}

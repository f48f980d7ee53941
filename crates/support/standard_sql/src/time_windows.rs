//! The functions that compute the windows of TUMBLE and HOP. Windows have a fixed length, and are counted from the epoch.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray, Int64Array, ListArray};
use datafusion::arrow::datatypes::{DataType, Int64Type};
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{ColumnarValue, ExprSchemable, ScalarFunctionArgs, ScalarUDF};

use crate::arithmetic::folded;
use crate::error::Error;
use crate::functions::columnar;
use crate::times::{DAY_MICROS, in_zone};
use crate::types::{TIMESTAMP, UTC};
use crate::values::cast;

/// The function that takes a time, a size and an offset, and returns the start of the time's window.
pub(crate) const TUMBLE: &str = "pg_tumble";
/// The function that takes a time, a slide, a size and an offset, and returns the starts of all windows that hold the
/// time.
pub(crate) const HOP: &str = "pg_hop";
/// The function that adds an interval to a time, with days of 24 hours.
pub(crate) const SHIFT: &str = "pg_shift";
pub(crate) const FUNCTIONS: [&str; 3] = [TUMBLE, HOP, SHIFT];

const WINDOWS_PER_ROW_MAX: i64 = 10_000;

fn invalid(message: &str) -> Error {
    Error::new("22023", message)
}

/// The microseconds of an interval without months.
pub(crate) fn fixed_length(interval: &ScalarValue) -> Option<i64> {
    match interval {
        ScalarValue::IntervalMonthDayNano(Some(parts)) if parts.months == 0 => {
            i64::from(parts.days).checked_mul(DAY_MICROS)?.checked_add(parts.nanoseconds / 1000)
        }
        _ => None,
    }
}

/// Rounds a time down to `origin` plus a multiple of `step`.
pub(crate) fn floor(time: i64, step: i64, origin: i64) -> Option<i64> {
    time.checked_sub(time.checked_sub(origin)?.rem_euclid(step))
}

/// Checks the intervals of a call, and returns their lengths in microseconds. An item of `intervals` is `None` if that
/// argument is not constant.
fn lengths<'a>(
    name: &str,
    intervals: impl Iterator<Item = Option<&'a ScalarValue>>,
) -> Result<Vec<i64>, Error> {
    let lengths: Option<Vec<i64>> = intervals.map(|interval| fixed_length(interval?)).collect();
    let lengths = lengths.ok_or_else(|| {
        invalid("TUMBLE and HOP take constant intervals without months: for months, group by date_trunc")
    })?;

    // The last interval is an offset or a shift, which may be negative.
    let count = if name == HOP { 3 } else { 1 + usize::from(name == TUMBLE) };
    if lengths.len() != count || lengths[..count - 1].iter().any(|length| *length <= 0) {
        return Err(invalid("the size and the slide of a window must be positive"));
    }
    if name == HOP && lengths[1] / lengths[0] > WINDOWS_PER_ROW_MAX {
        return Err(Error::too_complex(WINDOWS_PER_ROW_MAX as usize, "windows for each row of HOP"));
    }
    Ok(lengths)
}

/// Makes the intervals literals, and refuses a call that would fail for every row.
pub(crate) fn check_call(call: &mut ScalarFunction, schema: &DFSchema) -> Result<()> {
    let (time, intervals) = call.args.split_first_mut().ok_or_else(|| invalid("a window needs a time"))?;
    if !matches!(time.get_type(schema)?, DataType::Timestamp(..) | DataType::Date32) {
        let message = "the time of a window must be a timestamp: convert it in a subquery or a view, as with to_timestamp, to_timestamp_millis or to_timestamp_micros";
        return Err(Error::new("42804", message).into());
    }
    for interval in intervals.iter_mut() {
        *interval = folded(std::mem::take(interval))?;
    }
    lengths(call.func.name(), intervals.iter().map(|interval| interval.as_literal()))?;
    Ok(())
}

fn time_type(kinds: &[DataType]) -> DataType {
    if matches!(kinds[0], DataType::Timestamp(_, Some(_))) { in_zone(UTC) } else { TIMESTAMP }
}

/// The microseconds of the times and of the intervals of a call.
fn operands(name: &str, call: &ScalarFunctionArgs) -> Result<(Int64Array, Vec<i64>)> {
    let times = cast(&call.args[0].to_array(call.number_rows)?, &time_type(&[call.args[0].data_type()]))?;
    let intervals = call.args[1..].iter().map(|argument| match argument {
        ColumnarValue::Scalar(interval) => Some(interval),
        ColumnarValue::Array(_) => None,
    });
    Ok((cast(&times, &DataType::Int64)?.as_primitive().clone(), lengths(name, intervals)?))
}

fn out_of_range() -> Error {
    Error::out_of_range("timestamp")
}

fn of_each_time(name: &'static str, result: fn(i64, &[i64]) -> Option<i64>) -> ScalarUDF {
    columnar(name, 2, time_type, move |call| {
        let (times, lengths) = operands(name, &call)?;
        let results =
            times.try_unary::<_, Int64Type, _>(|time| result(time, &lengths).ok_or_else(out_of_range))?;
        Ok(cast(&results, call.return_type())?.into())
    })
}

fn hop(call: &ScalarFunctionArgs, bytes_max: usize) -> Result<ColumnarValue> {
    let (times, lengths) = operands(HOP, call)?;
    let [slide, size, offset] = lengths[..] else { unreachable!("the lengths have been checked") };
    let windows = times.len() * (size / slide + 1) as usize;
    crate::size_limits::check("hop", windows * size_of::<i64>(), bytes_max)?;

    let starts = |time: i64| {
        let first = floor(time.checked_sub(size)?, slide, offset)?.checked_add(slide)?;
        Some((first..=time).step_by(slide as usize).map(Some))
    };
    let lists = times.iter().map(|time| time.map(|time| starts(time).ok_or_else(out_of_range)).transpose());
    let lists = lists.collect::<Result<Vec<_>, _>>()?;
    let lists: ArrayRef = Arc::new(ListArray::from_iter_primitive::<Int64Type, _, _>(lists));
    Ok(cast(&lists, call.return_type())?.into())
}

pub(crate) fn functions(bytes_max: usize) -> [ScalarUDF; 3] {
    [
        of_each_time(TUMBLE, |time, lengths| floor(time, lengths[0], lengths[1])),
        of_each_time(SHIFT, |time, lengths| time.checked_add(lengths[0])),
        columnar(
            HOP,
            4,
            |kinds| DataType::new_list(time_type(kinds), true),
            move |call| hop(&call, bytes_max),
        ),
    ]
}

//! PostgreSQL's rules for dates, intervals and time zones.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray, IntervalMonthDayNanoArray};
use datafusion::arrow::compute::kernels::arity::try_binary;
use datafusion::arrow::datatypes::{
    DataType, Decimal128Type, DurationMicrosecondType, Float64Type, IntervalMonthDayNano,
    IntervalMonthDayNanoType, IntervalUnit, TimeUnit,
};
use datafusion::arrow::error::ArrowError;
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::{ColumnarValue, ExprSchemable, ScalarFunctionArgs, ScalarUDF};
use datafusion::sql::sqlparser::ast::BinaryOperator;

use crate::error::Error;
use crate::functions::columnar;
use crate::types::{TIMESTAMP, UTC};
use crate::values::cast;

const INTERVAL: DataType = DataType::Interval(IntervalUnit::MonthDayNano);
const DAY_MICROS: i64 = 86_400_000_000;
const MONTH_DAYS: i32 = 30;

pub(crate) fn is_interval(kind: &DataType) -> bool {
    matches!(kind, DataType::Interval(_) | DataType::Duration(_))
}

pub(crate) fn in_zone(zone: &str) -> DataType {
    DataType::Timestamp(TimeUnit::Microsecond, Some(zone.into()))
}

/// The difference of two timestamps is a duration. As an interval it has whole days.
pub(crate) fn intervals(
    array: &dyn datafusion::arrow::array::Array,
) -> crate::Result<IntervalMonthDayNanoArray> {
    if !matches!(array.data_type(), DataType::Duration(_)) {
        return Ok(cast(array, &INTERVAL)?.as_primitive().clone());
    }
    let durations = cast(array, &DataType::Duration(TimeUnit::Microsecond))?;
    let interval =
        |micros| IntervalMonthDayNano::new(0, (micros / DAY_MICROS) as i32, micros % DAY_MICROS * 1000);
    Ok(durations.as_primitive::<DurationMicrosecondType>().unary(interval))
}

fn first_interval(call: &ScalarFunctionArgs) -> Result<IntervalMonthDayNanoArray> {
    Ok(intervals(&call.args[0].to_array(call.number_rows)?)?)
}

pub(crate) fn to_interval() -> ScalarUDF {
    columnar(
        "to_interval",
        1,
        |_| INTERVAL,
        |call| Ok(ColumnarValue::Array(Arc::new(first_interval(&call)?))),
    )
}

/// The length by which intervals are compared. Arrow compares their fields one by one.
pub(crate) fn interval_length() -> ScalarUDF {
    const NANOS: DataType = DataType::Decimal128(38, 0);
    columnar(
        "interval_length",
        1,
        |_| NANOS,
        |call| {
            let lengths = first_interval(&call)?.unary::<_, Decimal128Type>(|own| {
                let days = i128::from(own.months) * i128::from(MONTH_DAYS) + i128::from(own.days);
                days * i128::from(DAY_MICROS) * 1000 + i128::from(own.nanoseconds)
            });
            Ok(ColumnarValue::Array(Arc::new(lengths.with_data_type(NANOS))))
        },
    )
}

/// Multiplies or divides an interval. Fractions of months become days, and those of days become time.
fn scale_interval(name: &str, scale: fn(f64, f64) -> f64) -> ScalarUDF {
    let scaled = move |own: IntervalMonthDayNano, factor: f64| {
        let months = scale(own.months.into(), factor);
        let days = scale(own.days.into(), factor) + months.fract() * f64::from(MONTH_DAYS);
        let micros =
            (scale((own.nanoseconds / 1000) as f64, factor) + days.fract() * DAY_MICROS as f64).round();
        let nanos = (micros as i64).checked_mul(1000).filter(|_| months.abs() + days.abs() < i32::MAX.into());
        let nanos = nanos.ok_or_else(|| ArrowError::ArithmeticOverflow("interval".to_owned()))?;
        Ok(IntervalMonthDayNano::new(months as i32, days as i32, nanos))
    };
    columnar(
        name,
        2,
        |_| INTERVAL,
        move |call| {
            let factors = cast(&call.args[1].to_array(call.number_rows)?, &DataType::Float64)?;
            let all = try_binary::<_, _, _, IntervalMonthDayNanoType>(
                &first_interval(&call)?,
                factors.as_primitive::<Float64Type>(),
                scaled,
            )?;
            Ok((Arc::new(all) as ArrayRef).into())
        },
    )
}

/// AT TIME ZONE: the instant of a local time, or the local time of an instant.
pub(crate) fn timezone() -> ScalarUDF {
    let returns = |kinds: &[DataType]| {
        if matches!(kinds[1], DataType::Timestamp(_, None)) { in_zone(UTC) } else { TIMESTAMP }
    };
    columnar("timezone", 2, returns, |call| {
        // PostgreSQL and Arrow give an offset opposite signs.
        let zone = match &call.args[0] {
            ColumnarValue::Scalar(own)
                if let Some(Some(zone)) = own.try_as_str()
                    && zone.starts_with(char::is_alphabetic) =>
            {
                in_zone(if zone.eq_ignore_ascii_case("utc") { UTC } else { zone })
            }
            _ => return Err(Error::unsupported("a time zone other than a constant name").into()),
        };
        let times = call.args[1].to_array(call.number_rows)?;
        if *call.return_type() != TIMESTAMP {
            return Ok(cast(&cast(&times, &zone)?, &in_zone(UTC))?.into());
        }
        let instants = cast(&cast(&times, &in_zone(UTC))?, &zone)?;
        let arg_fields = vec![Arc::new((*call.arg_fields[1]).clone().with_data_type(zone))];
        datafusion::functions::datetime::to_local_time().invoke_with_args(ScalarFunctionArgs {
            args: vec![instants.into()],
            arg_fields,
            ..call
        })
    })
}

/// Adds the seconds to `2026-05-04 09:15`, which Arrow needs.
pub(crate) fn with_seconds(text: &str) -> String {
    match text.split_at_checked(16) {
        Some((start, rest)) if start.as_bytes()[13] == b':' && !rest.starts_with(':') => {
            format!("{start}:00{rest}")
        }
        _ => text.to_owned(),
    }
}

/// Writes the `1:30:00` of an interval in words, which Arrow needs.
pub(crate) fn interval_in_words(text: &str) -> String {
    let word = |word: &str| {
        if !(1..=2).contains(&word.matches(':').count()) {
            return word.to_owned();
        }
        let sign = if word.starts_with('-') { "-" } else { "" };
        let parts = word.trim_start_matches(['-', '+']).split(':').zip(["hours", "minutes", "seconds"]);
        parts.map(|(number, unit)| format!("{sign}{number} {unit}")).collect::<Vec<_>>().join(" ")
    };
    text.split_whitespace().map(word).collect::<Vec<_>>().join(" ")
}

#[derive(Debug)]
pub(crate) struct IntervalOperators;

impl ExprPlanner for IntervalOperators {
    fn plan_binary_op(&self, raw: RawBinaryExpr, schema: &DFSchema) -> Result<PlannerResult<RawBinaryExpr>> {
        use BinaryOperator::{Divide, Minus, Multiply, Plus};
        if !matches!(raw.op, Plus | Minus | Multiply | Divide) {
            return Ok(PlannerResult::Original(raw));
        }
        let [a, b] =
            [&raw.left, &raw.right].map(|operand| operand.get_type(schema).unwrap_or(DataType::Null));
        let multiply = || scale_interval("multiply_interval", |a, b| a * b);
        Ok(PlannerResult::Planned(match raw.op {
            // A date plus an interval is a timestamp.
            Plus if a == DataType::Date32 && is_interval(&b) => {
                raw.left.cast_to(&TIMESTAMP, schema)? + raw.right
            }
            Plus if b == DataType::Date32 && is_interval(&a) => {
                raw.right.cast_to(&TIMESTAMP, schema)? + raw.left
            }
            Minus if a == DataType::Date32 && is_interval(&b) => {
                raw.left.cast_to(&TIMESTAMP, schema)? - raw.right
            }
            Multiply if is_interval(&a) && b.is_numeric() => multiply().call(vec![raw.left, raw.right]),
            Multiply if is_interval(&b) && a.is_numeric() => multiply().call(vec![raw.right, raw.left]),
            Divide if is_interval(&a) && b.is_numeric() => {
                scale_interval("divide_interval", |a, b| a / b).call(vec![raw.left, raw.right])
            }
            _ => return Ok(PlannerResult::Original(raw)),
        }))
    }
}

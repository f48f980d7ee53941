//! PostgreSQL's rules for dates, intervals and time zones.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray, Int64Array, IntervalMonthDayNanoArray};
use datafusion::arrow::compute::kernels::arity::try_binary;
use datafusion::arrow::datatypes::{
    DataType, Decimal128Type, DurationMicrosecondType, Float64Type, Int64Type, IntervalMonthDayNano,
    IntervalMonthDayNanoType, IntervalUnit, TimeUnit,
};
use datafusion::arrow::error::ArrowError;
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::{ColumnarValue, Expr, ExprSchemable, ScalarFunctionArgs, ScalarUDF, lit};
use datafusion::sql::sqlparser::ast::BinaryOperator;

use crate::arithmetic::{quotient, wide_product, widen_decimals};
use crate::error::Error;
use crate::functions::columnar;
use crate::types::{TIMESTAMP, UTC};
use crate::values::cast;

const INTERVAL: DataType = DataType::Interval(IntervalUnit::MonthDayNano);
pub(crate) const DAY_MICROS: i64 = 86_400_000_000;
const MONTH_DAYS: i32 = 30;
/// `to_timestamp` of a double.
pub(crate) const FROM_EPOCH: &str = "from_epoch";
/// The function that converts what is compared with Materialize's `mz_now()`. A number there is milliseconds since the
/// epoch.
pub(crate) const AS_INSTANT: &str = "pg_as_instant";

pub(crate) fn is_interval(kind: &DataType) -> bool {
    matches!(kind, DataType::Interval(_) | DataType::Duration(_))
}

pub(crate) fn in_zone(zone: &str) -> DataType {
    DataType::Timestamp(TimeUnit::Microsecond, Some(zone.into()))
}

/// Converts an array to intervals. The difference of two timestamps is a duration, whose multiples of 24 hours become
/// days.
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

/// Returns the function that gives the length by which intervals are compared, with months of 30 days. Arrow would
/// compare their fields one by one.
pub(crate) fn interval_length() -> ScalarUDF {
    const NANOS: DataType = DataType::Decimal128(38, 0);
    columnar(
        "interval_length",
        1,
        |_| NANOS,
        |call| {
            let lengths = first_interval(&call)?.unary::<_, Decimal128Type>(|interval| {
                let days = i128::from(interval.months) * i128::from(MONTH_DAYS) + i128::from(interval.days);
                days * i128::from(DAY_MICROS) * 1000 + i128::from(interval.nanoseconds)
            });
            Ok(ColumnarValue::Array(Arc::new(lengths.with_data_type(NANOS))))
        },
    )
}

/// Returns the function that converts an interval without months to a duration, which Arrow compares by its length.
pub(crate) fn to_duration() -> ScalarUDF {
    columnar(
        "to_duration",
        1,
        |_| DataType::Duration(TimeUnit::Microsecond),
        |call| {
            let lengths = first_interval(&call)?.try_unary::<_, DurationMicrosecondType, _>(|interval| {
                let micros = i64::from(interval.days)
                    .checked_mul(DAY_MICROS)
                    .and_then(|days| days.checked_add(interval.nanoseconds / 1000));
                micros
                    .filter(|_| interval.months == 0)
                    .ok_or_else(|| Error::unsupported("choosing among intervals with months"))
            })?;
            Ok(ColumnarValue::Array(Arc::new(lengths)))
        },
    )
}

/// Multiplies or divides an interval. Fractions of months become days, and those of days become time.
fn scale_interval(name: &str, scale: fn(f64, f64) -> f64) -> ScalarUDF {
    let scaled = move |interval: IntervalMonthDayNano, factor: f64| {
        let months = scale(interval.months.into(), factor);
        let days = scale(interval.days.into(), factor) + months.fract() * f64::from(MONTH_DAYS);
        let micros =
            (scale((interval.nanoseconds / 1000) as f64, factor) + days.fract() * DAY_MICROS as f64).round();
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

fn multiply_interval() -> ScalarUDF {
    scale_interval("multiply_interval", |a, b| a * b)
}

fn divide_interval() -> ScalarUDF {
    scale_interval("divide_interval", |a, b| a / b)
}

/// Returns the functions that rules insert into plans. A statement cannot call them by name.
pub(crate) fn inserted_functions() -> Vec<ScalarUDF> {
    vec![
        to_interval(),
        interval_length(),
        to_duration(),
        interval_epoch(),
        multiply_interval(),
        divide_interval(),
    ]
}

/// Returns the instants of local times, given the function `local` for the opposite direction. A repeated time has the
/// offset after the change, and a skipped time has the offset before it.
fn instants_of(times: &Int64Array, local: impl Fn(&Int64Array) -> Result<Int64Array>) -> Result<Int64Array> {
    let with_offset_at = |shift: i64| -> Result<Int64Array> {
        let nearby = local(&times.unary::<_, Int64Type>(|time| time.saturating_add(shift)))?;
        Ok(try_binary(times, &nearby, |time, nearby| Ok(time - (nearby - time - shift)))?)
    };

    // The offsets of a day earlier and a day later are both tried. The later one is right if it leads back to the same
    // local time.
    let (before, after) = (with_offset_at(-DAY_MICROS)?, with_offset_at(DAY_MICROS)?);
    let again = local(&after)?;
    let chosen = |row: usize, time: i64| if again.value(row) == time { &after } else { &before }.value(row);
    Ok(times.iter().enumerate().map(|(row, time)| Some(chosen(row, time?))).collect())
}

/// Returns the function that gives the seconds of an interval, whose years have 365.25 days.
pub(crate) fn interval_epoch() -> ScalarUDF {
    columnar(
        "interval_epoch",
        1,
        |_| DataType::Float64,
        |call| {
            let seconds = first_interval(&call)?.unary::<_, Float64Type>(|interval| {
                let days = f64::from(interval.months / 12) * 365.25
                    + f64::from(interval.months % 12 * MONTH_DAYS)
                    + f64::from(interval.days);
                days * 86_400.0 + interval.nanoseconds as f64 / 1e9
            });
            Ok(ColumnarValue::Array(Arc::new(seconds)))
        },
    )
}

/// Returns the function for `to_timestamp` of seconds, which rounds to microseconds. DataFusion's function truncates.
pub(crate) fn from_epoch() -> ScalarUDF {
    columnar(
        FROM_EPOCH,
        1,
        |_| in_zone(UTC),
        |call| {
            let seconds = cast(&call.args[0].to_array(call.number_rows)?, &DataType::Float64)?;
            let micros = seconds.as_primitive::<Float64Type>().try_unary::<_, Int64Type, _>(|seconds| {
                let whole = (seconds as i64).checked_mul(1_000_000).filter(|_| seconds.is_finite());
                whole
                    .and_then(|whole| whole.checked_add((seconds.fract() * 1e6).round() as i64))
                    .ok_or_else(|| Error::out_of_range("timestamp"))
            })?;
            Ok(cast(&micros, call.return_type())?.into())
        },
    )
}

pub(crate) fn as_instant() -> ScalarUDF {
    let returns = |kinds: &[DataType]| if kinds[0].is_temporal() { kinds[0].clone() } else { in_zone(UTC) };
    columnar(AS_INSTANT, 1, returns, |call| {
        let mut values = call.args[0].to_array(call.number_rows)?;
        if values.data_type().is_numeric() {
            let millis = cast(&values, &DataType::Int64)?;
            let micros = millis.as_primitive::<Int64Type>().try_unary::<_, Int64Type, _>(|millis| {
                millis.checked_mul(1000).ok_or_else(|| Error::out_of_range("timestamp"))
            })?;
            values = std::sync::Arc::new(micros);
        }
        Ok(cast(&values, call.return_type())?.into())
    })
}

/// Returns the function for AT TIME ZONE, which gives the instant of a local time, or the local time of an instant.
pub(crate) fn timezone() -> ScalarUDF {
    let returns = |kinds: &[DataType]| {
        if matches!(kinds[1], DataType::Timestamp(_, None)) { in_zone(UTC) } else { TIMESTAMP }
    };

    columnar("timezone", 2, returns, |call| {
        // Only names are accepted, because PostgreSQL and Arrow give a numeric offset opposite signs.
        let zone = match &call.args[0] {
            ColumnarValue::Scalar(name)
                if let Some(Some(zone)) = name.try_as_str()
                    && zone.starts_with(char::is_alphabetic) =>
            {
                in_zone(if zone.eq_ignore_ascii_case("utc") { UTC } else { zone })
            }
            _ => return Err(Error::unsupported("a time zone other than a constant name").into()),
        };

        let times = call.args[1].to_array(call.number_rows)?;
        let local = |instants: &Int64Array| -> Result<Int64Array> {
            let arg_fields = vec![Arc::new((*call.arg_fields[1]).clone().with_data_type(zone.clone()))];
            let inner_call =
                ScalarFunctionArgs { args: vec![cast(instants, &zone)?.into()], arg_fields, ..call.clone() };
            let times =
                datafusion::functions::datetime::to_local_time().inner().invoke_with_args(inner_call)?;
            Ok(cast(&times.to_array(call.number_rows)?, &DataType::Int64)?.as_primitive().clone())
        };

        let micros = cast(&cast(&times, &in_zone(UTC))?, &DataType::Int64)?;
        let micros = micros.as_primitive();

        // A result without a zone is the local time of an instant. The other direction is found by inverting `local`.
        let converted =
            if *call.return_type() == TIMESTAMP { local(micros)? } else { instants_of(micros, local)? };
        Ok(cast(&converted, call.return_type())?.into())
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

/// Writes the `1:30:00` of an interval in words, which Arrow needs. A bare number is seconds.
pub(crate) fn interval_in_words(text: &str) -> String {
    if text.trim().parse::<f64>().is_ok() {
        return format!("{text} seconds");
    }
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

fn read_interval(text: Expr, schema: &DFSchema) -> Result<Expr> {
    let words = text.as_literal().and_then(|literal| literal.try_as_str()?).map(interval_in_words);
    words.map_or(text, lit).cast_to(&INTERVAL, schema)
}

/// Plans the arithmetic whose result has another type than in DataFusion.
#[derive(Debug)]
pub(crate) struct TypedOperators;

impl ExprPlanner for TypedOperators {
    /// Plans the operators whose meaning in PostgreSQL depends on the types of their operands. `Original` leaves an
    /// operator to the next planner, perhaps with changed operands.
    fn plan_binary_op(
        &self,
        mut raw: RawBinaryExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawBinaryExpr>> {
        use BinaryOperator::{Divide, Eq, Gt, GtEq, Lt, LtEq, Minus, Modulo, Multiply, NotEq, Plus};

        // DataFusion may find no common type for a 128-bit and a 256-bit decimal, so both get the larger size first.
        if matches!(raw.op, Plus | Minus | Multiply | Modulo | Eq | NotEq | Lt | LtEq | Gt | GtEq) {
            let kinds = [&raw.left, &raw.right].map(|side| side.get_type(schema).unwrap_or(DataType::Null));
            widen_decimals([&mut raw.left, &mut raw.right], &kinds);
        }

        // Quoted text takes the type of an interval or a boolean on the other side.
        let is_text =
            |operand: &Expr| operand.as_literal().is_some_and(|literal| literal.data_type().is_string());
        if ["=", "<>", "<", "<=", ">", ">="].contains(&&*raw.op.to_string())
            && is_text(&raw.right)
            && raw.left.get_type(schema).is_ok_and(|kind| is_interval(&kind))
        {
            return Ok(PlannerResult::Original(RawBinaryExpr {
                right: read_interval(raw.right, schema)?,
                ..raw
            }));
        }
        let is_boolean =
            |operand: &Expr| operand.get_type(schema).is_ok_and(|kind| kind == DataType::Boolean);
        if raw.op != BinaryOperator::StringConcat
            && (is_text(&raw.right) && is_boolean(&raw.left) || is_text(&raw.left) && is_boolean(&raw.right))
        {
            let [left, right] = [raw.left, raw.right].map(|side| side.cast_to(&DataType::Boolean, schema));
            return Ok(PlannerResult::Original(RawBinaryExpr { op: raw.op, left: left?, right: right? }));
        }

        if !matches!(raw.op, Plus | Minus | Multiply | Divide) {
            return Ok(PlannerResult::Original(raw));
        }
        let [a, b] =
            [&raw.left, &raw.right].map(|operand| operand.get_type(schema).unwrap_or(DataType::Null));
        let multiply = multiply_interval;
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

            // As in PostgreSQL, text that is added to a timestamp is an interval, whereas text that is subtracted from
            // a time has that time's type.
            Plus if matches!(a, DataType::Timestamp(..)) && b.is_string() => {
                raw.left + read_interval(raw.right, schema)?
            }
            Minus if matches!(a, DataType::Timestamp(..) | DataType::Date32) && is_text(&raw.right) => {
                raw.left - raw.right.cast_to(&a, schema)?
            }

            // A quotient gets more decimal places than DataFusion would give it. `wide_product` applies only if the
            // places of a product would leave too few digits for its whole part.
            Divide if a.is_numeric() && b.is_numeric() => quotient([raw.left, raw.right], [&a, &b]),
            Multiply if let Some(product) = wide_product([&raw.left, &raw.right], [&a, &b]) => product,
            Divide if is_interval(&a) && b.is_numeric() => divide_interval().call(vec![raw.left, raw.right]),
            _ => return Ok(PlannerResult::Original(raw)),
        }))
    }
}

//! Keeps the results of those functions that DataFusion has changed since Ottla first stored them in the plans of materialized views.
//!
//! A view retracts a row by computing its values again, so a stored function must give the same result in every release.

use std::sync::Arc;

use datafusion::arrow::array::{AsArray, BooleanArray};
use datafusion::arrow::compute::nullif;
use datafusion::arrow::datatypes::{DataType, Field, Int64Type, TimeUnit};
use datafusion::common::float_semantics::normalize_floats;
use datafusion::common::{Result, ScalarValue};
use datafusion::execution::SessionStateDefaults;
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF};

use crate::functions::replacing;
use crate::values::cast;

/// Returns DataFusion's scalar functions, with the result types that stored plans rely on. All statements are planned with these.
pub(crate) fn for_planning() -> Vec<Arc<ScalarUDF>> {
    let adjusted = |function: Arc<ScalarUDF>| match function.name() {
        "ceil" | "floor" => replacing(function, type_of_argument, round_keeping_scale),
        _ => function,
    };
    SessionStateDefaults::default_scalar_functions().into_iter().map(adjusted).collect()
}

/// Returns the functions that evaluate stored plans. Beyond [`for_planning`], they keep results that queries have since improved on.
pub(crate) fn for_stored_plans() -> Vec<Arc<ScalarUDF>> {
    let adjusted = |function: Arc<ScalarUDF>| match function.name() {
        "date_bin" => replacing(function, ScalarUDF::return_type, date_bin_within_nanoseconds),
        "trunc" => replacing(function, ScalarUDF::return_type, trunc_without_negative_zero),
        _ => function,
    };
    for_planning().into_iter().map(adjusted).collect()
}

fn type_of_argument(original: &ScalarUDF, arguments: &[DataType]) -> Result<DataType> {
    match arguments {
        [decimal] if decimal.is_decimal() => Ok(decimal.clone()),
        _ => original.return_type(arguments),
    }
}

/// Calls `ceil` or `floor`, and gives a decimal its places back. A stored plan has no cast between the result and its other operands.
fn round_keeping_scale(original: &ScalarUDF, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
    let result_type = call.return_type().clone();
    let original_type = original.return_type(&[call.args[0].data_type()])?;
    let return_field = Arc::new(Field::new(original.name(), original_type, true));
    original.invoke_with_args(ScalarFunctionArgs { return_field, ..call })?.cast_to(&result_type, None)
}

/// Calls `date_bin`, but returns null for a timestamp whose nanoseconds do not fit into 64 bits: before 1677 or after 2262.
fn date_bin_within_nanoseconds(original: &ScalarUDF, mut call: ScalarFunctionArgs) -> Result<ColumnarValue> {
    let nanos_per_unit = match call.args[1].data_type() {
        DataType::Timestamp(TimeUnit::Second, _) => 1_000_000_000,
        DataType::Timestamp(TimeUnit::Millisecond, _) => 1_000_000,
        DataType::Timestamp(TimeUnit::Microsecond, _) => 1000,
        _ => return original.invoke_with_args(call),
    };

    let times = call.args[1].to_array(call.number_rows)?;
    let numbers = cast(&times, &DataType::Int64)?;
    let overflows = BooleanArray::from_unary(numbers.as_primitive::<Int64Type>(), |time| {
        time.checked_mul(nanos_per_unit).is_none()
    });
    call.args[1] = nullif(&times, &overflows)?.into();
    original.invoke_with_args(call)
}

/// Calls `trunc`, but truncates a column's `-0` to the whole number `0`.
fn trunc_without_negative_zero(original: &ScalarUDF, mut call: ScalarFunctionArgs) -> Result<ColumnarValue> {
    if let [ColumnarValue::Array(numbers)]
    | [ColumnarValue::Array(numbers), ColumnarValue::Scalar(ScalarValue::Int64(Some(0)))] =
        &mut call.args[..]
    {
        *numbers = normalize_floats(numbers);
    }
    original.invoke_with_args(call)
}

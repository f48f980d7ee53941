//! PostgreSQL's functions for dates, formatting, JSON and patterns, and those that return rows.
//!
//! Each function is called row by row, on the exact values of [`Type`]. A function that returns rows in PostgreSQL
//! returns an array here.

mod date_patterns;
pub(crate) mod dates;
pub(crate) mod json;
pub(crate) mod json_builders;
mod number_patterns;
mod regexps;
mod series;

use datafusion::arrow::datatypes::DataType;
use datafusion::logical_expr::ScalarUDF;
use formats::data::value::Value;

use crate::error::{Error, Result};
use crate::functions::columnar;
use crate::values::{self, Times};
use crate::views::Type;
pub(crate) use number_patterns::scale as pattern_scale;

/// Gives quoted text the type of the second argument, if that is a boolean, a date, a timestamp or a JSON document.
pub(crate) const TYPED_LIKE: &str = "typed_like";

/// The arguments of one call.
struct Arguments<'a> {
    name: &'static str,
    values: &'a [Value],
    types: &'a [Type],
    result: &'a Type,
    /// The most bytes that the result may take.
    bytes_max: usize,
}

/// A function, before it is bound to a size limit and given to DataFusion.
struct Definition {
    name: &'static str,
    arity: std::ops::RangeInclusive<usize>,
    /// Whether the body is called with null arguments. Otherwise the result is null if an argument is.
    takes_nulls: bool,
    returns: fn(&[DataType]) -> DataType,
    body: fn(&Arguments<'_>) -> Result<Value>,
}

/// A function whose result is null if an argument is.
fn strict(
    name: &'static str,
    arity: std::ops::RangeInclusive<usize>,
    returns: fn(&[DataType]) -> DataType,
    body: fn(&Arguments<'_>) -> Result<Value>,
) -> Definition {
    Definition { name, arity, takes_nulls: false, returns, body }
}

fn list_of(item: DataType) -> DataType {
    DataType::new_list(item, true)
}

impl Arguments<'_> {
    /// Returns the error for arguments of the wrong number or types.
    fn mismatch(&self) -> Error {
        let types =
            Vec::from_iter(self.types.iter().map(|kind| crate::types::PgType::of(&kind.arrow()).0.sql));
        Error::new(
            "42883",
            format!("function {}({}) does not exist", self.name.trim_start_matches("pg_"), types.join(", ")),
        )
    }

    /// Returns a text argument. A missing argument counts as empty text.
    fn text(&self, index: usize) -> Result<&str> {
        self.values.get(index).map_or(Some(""), Value::as_str).ok_or_else(|| self.mismatch())
    }

    fn check_size(&self, bytes: usize) -> Result<()> {
        crate::size_limits::check(self.name, bytes, self.bytes_max)
    }
}

/// Estimates the bytes of a value in memory.
fn size(value: &Value) -> usize {
    size_of::<Value>()
        + match value {
            Value::String(text) => text.len(),
            Value::Array(parts) | Value::Struct(parts) => parts.iter().map(size).sum(),
            _ => 0,
        }
}

impl Definition {
    /// Returns DataFusion's function, which calls the body once for each row. `bytes_max` limits the size of the
    /// results of one batch.
    fn build(self, bytes_max: usize) -> ScalarUDF {
        columnar(self.name, *self.arity.start(), self.returns, move |call| {
            let types = call
                .args
                .iter()
                .map(|argument| Type::of(&argument.data_type()))
                .collect::<Result<Vec<_>>>()?;
            let result = Type::of(call.return_type())?;
            let columns = call.args.iter().map(|argument| argument.to_array(call.number_rows));
            let columns = columns.collect::<datafusion::common::Result<Vec<_>>>()?;

            let mut results = Vec::with_capacity(call.number_rows);
            let mut bytes = 0;
            for values in values::rows(&columns, call.number_rows, Times::Stored)? {
                let arguments =
                    Arguments { name: self.name, values: &values, types: &types, result: &result, bytes_max };
                if !self.arity.contains(&values.len()) {
                    return Err(arguments.mismatch().into());
                }

                let is_null = !self.takes_nulls && values.iter().any(Value::is_null);
                let value = if is_null { Value::Null } else { (self.body)(&arguments)? };

                // Only the memory that a value holds beyond its fixed size counts.
                bytes += size(&value) - size_of::<Value>();
                arguments.check_size(bytes)?;
                results.push(value);
            }

            Ok(result.array(results.iter().collect())?.into())
        })
    }
}

fn to_char(call: &Arguments<'_>) -> Result<Value> {
    let pattern = call.text(1)?;
    let text = match &call.types[0] {
        kind if kind.arrow().is_numeric() => number_patterns::format(
            &call.values[0].as_decimal().ok_or_else(|| Error::out_of_range("numeric"))?,
            pattern,
        )?,
        Type::Interval | Type::Duration(_) => date_patterns::format_interval(call.interval(0)?, pattern)?,
        kind => date_patterns::format(
            call.time(0)?,
            matches!(kind, Type::Date | Type::Timestamp(_, Some(_))).then_some(&call.zone(2)?),
            pattern,
        )?,
    };
    Ok(Value::text(text))
}

fn convert_from(call: &Arguments<'_>) -> Result<Value> {
    let encoding = call.text(1)?;
    if !["utf8", "utf-8"].iter().any(|name| encoding.eq_ignore_ascii_case(name)) {
        return Err(Error::unsupported(format!("the encoding {encoding}")));
    }
    let Value::Bytes(bytes) = &call.values[0] else { return call.text(0).map(Value::text) };
    let text = std::str::from_utf8(bytes);
    text.map(Value::text).map_err(|_| Error::new("22021", "invalid byte sequence for encoding \"UTF8\""))
}

/// Computes `width_bucket(value, low, high, count)`. A value below the range is in bucket 0, and one above it in
/// bucket `count + 1`.
fn width_bucket(call: &Arguments<'_>) -> Result<Value> {
    let numbers: Option<Vec<_>> = call.values.iter().map(Value::as_decimal).collect();
    let Some([value, low, high, count]) = numbers.as_deref() else { return Err(call.mismatch()) };
    if low == high || !(1..i32::MAX.into()).contains(&count.to_i64()) {
        return Err(Error::new("2201G", "width_bucket needs different bounds and a positive count"));
    }

    let (offset, width) =
        if low < high { (value.minus(low), high.minus(low)) } else { (low.minus(value), low.minus(high)) };
    if offset.is_negative() {
        return Ok(Value::Integer(0));
    }

    let scaled = offset.min(width.clone()).times(count);
    let whole = scaled.modulus(&width).and_then(|rest| scaled.minus(&rest).divide(&width, 0));
    Ok(Value::Integer(whole.ok_or_else(|| call.mismatch())?.to_i64() as i32 + 1))
}

fn typed_like() -> ScalarUDF {
    let returns = |kinds: &[DataType]| {
        let is_taken = matches!(kinds[1], DataType::Boolean | DataType::Date32 | DataType::Timestamp(..))
            || json::is_document(&kinds[1]);
        kinds[usize::from(is_taken)].clone()
    };

    columnar(TYPED_LIKE, 2, returns, |call| {
        if call.return_type().is_string() {
            return Ok(call.args[0].clone());
        }

        let mut text = call.clone();
        text.args.truncate(1);
        text.arg_fields.truncate(1);
        if json::is_document(call.return_type()) {
            return json::function("pg_jsonb").invoke_with_args(text);
        }
        call.args[0].cast_to(call.return_type(), None)
    })
}

pub(crate) fn functions(bytes_max: usize) -> Vec<ScalarUDF> {
    let others = vec![
        strict("pg_to_char", 2..=3, |_| DataType::Utf8, to_char),
        strict(
            "pg_to_number",
            2..=2,
            |_| DataType::Utf8,
            |call| number_patterns::parse(call.text(0)?, call.text(1)?).map(Value::text),
        ),
        strict("pg_convert_from", 2..=2, |_| DataType::Utf8, convert_from),
        strict("width_bucket", 4..=4, |_| DataType::Int32, width_bucket),
    ];

    let definitions = [
        others,
        dates::definitions(),
        json::definitions(),
        json_builders::definitions(),
        regexps::definitions(),
        series::definitions(),
    ];
    let mut all =
        Vec::from_iter(definitions.into_iter().flatten().map(|definition| definition.build(bytes_max)));
    all.push(typed_like());
    all
}

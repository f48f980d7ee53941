//! Scalar functions from closures, and those of PostgreSQL that DataFusion lacks.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray, Float64Array, Int32Array};
use datafusion::arrow::datatypes::{DataType, Float64Type, Int64Type};
use datafusion::common::Result;
use datafusion::logical_expr::{
    ColumnarValue, Expr, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, TypeSignature, Volatility,
};
use formats::data::cast::display;
use formats::data::types::SqlType;
use formats::data::value::Value;

use crate::batch::array;
use crate::error::Error;
use crate::types::{arrow_type, source_type};
use crate::values::{Times, cast, rows};

/// Takes an array of numbers and a fraction, and interpolates between the two nearest.
pub(crate) const PERCENTILE: &str = "array_percentile";

/// The type of a call's result, and what computes it for each row of one batch.
pub type BoundFunction = (SqlType, Box<dyn FnMut(&[Value]) -> crate::Result<Value>>);
/// A scalar function that the caller supplies. The closure gets the types of a call's arguments, and binds the
/// function to them.
pub type Function = Arc<dyn Fn(&[SqlType]) -> crate::Result<BoundFunction> + Send + Sync>;

type ReturnType = dyn Fn(&[DataType]) -> Result<DataType> + Send + Sync;
type Body = dyn Fn(ScalarFunctionArgs) -> Result<ColumnarValue> + Send + Sync;

/// A scalar function that closures implement. Two such functions are equal if their names are.
struct Closure {
    name: String,
    signature: Signature,
    returns: Box<ReturnType>,
    body: Box<Body>,
}

impl fmt::Debug for Closure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl PartialEq for Closure {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for Closure {}

impl Hash for Closure {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name.hash(state);
    }
}

impl ScalarUDFImpl for Closure {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, arguments: &[DataType]) -> Result<DataType> {
        (self.returns)(arguments)
    }

    fn invoke_with_args(&self, arguments: ScalarFunctionArgs) -> Result<ColumnarValue> {
        (self.body)(arguments)
    }
}

/// Returns a function that computes whole columns, and takes at least `arguments_min` arguments of any types.
pub(crate) fn columnar(
    name: &str,
    arguments_min: usize,
    returns: impl Fn(&[DataType]) -> DataType + Send + Sync + 'static,
    body: impl Fn(ScalarFunctionArgs) -> Result<ColumnarValue> + Send + Sync + 'static,
) -> ScalarUDF {
    let too_few = Error::new("42883", format!("function {name} has too few arguments"));
    ScalarUDF::new_from_impl(Closure {
        name: name.to_owned(),
        signature: any_arguments(Volatility::Immutable),
        returns: Box::new(move |kinds| {
            if kinds.len() < arguments_min { Err(too_few.clone().into()) } else { Ok(returns(kinds)) }
        }),
        body: Box::new(body),
    })
}

/// Returns a function that is called for each row. If one of its first `arguments_min` arguments is null, so is its
/// result.
pub(crate) fn by_row(
    name: &str,
    arguments_min: usize,
    kind: SqlType,
    body: impl Fn(&[Value]) -> crate::Result<Value> + Send + Sync + 'static,
) -> ScalarUDF {
    let returns = arrow_type(&kind);
    columnar(
        name,
        arguments_min,
        move |_| returns.clone(),
        move |call| {
            for_each_row(&call, &kind, |row| {
                if row[..arguments_min].iter().any(Value::is_null) { Ok(Value::Null) } else { body(row) }
            })
        },
    )
}

/// Returns a function with the name and signature of `original`. Both closures get `original`, so that they can call it.
pub(crate) fn replacing(
    original: Arc<ScalarUDF>,
    returns: fn(&ScalarUDF, &[DataType]) -> Result<DataType>,
    body: fn(&ScalarUDF, ScalarFunctionArgs) -> Result<ColumnarValue>,
) -> Arc<ScalarUDF> {
    let for_type = original.clone();
    Arc::new(ScalarUDF::new_from_impl(Closure {
        name: original.name().to_owned(),
        signature: original.signature().clone(),
        returns: Box::new(move |kinds| returns(&for_type, kinds)),
        body: Box::new(move |call| body(&original, call)),
    }))
}

/// Returns the function that `wrap` puts around an expression.
pub(crate) fn called_by(wrap: fn(Expr) -> Expr) -> ScalarUDF {
    let Expr::ScalarFunction(call) = wrap(Expr::default()) else { unreachable!("it returns a call") };
    Arc::unwrap_or_clone(call.func)
}

fn any_arguments(volatility: Volatility) -> Signature {
    Signature::one_of(vec![TypeSignature::Nullary, TypeSignature::VariadicAny], volatility)
}

fn for_each_row(
    call: &ScalarFunctionArgs,
    kind: &SqlType,
    mut body: impl FnMut(&[Value]) -> crate::Result<Value>,
) -> Result<ColumnarValue> {
    let columns =
        call.args.iter().map(|argument| argument.to_array(call.number_rows)).collect::<Result<Vec<_>>>()?;
    let results = rows(&columns, call.number_rows, Times::Millis)?.map(|row| body(&row));
    Ok(array(&results.collect::<crate::Result<Vec<_>>>()?, kind)?.into())
}

/// Wraps a function of the caller. The function counts as volatile, so the optimizer never computes it ahead.
pub(crate) fn external(name: &str, function: &Function) -> ScalarUDF {
    let (for_type, for_values) = (function.clone(), function.clone());
    ScalarUDF::new_from_impl(Closure {
        name: name.to_owned(),
        signature: any_arguments(Volatility::Volatile),
        returns: Box::new(move |kinds| {
            Ok(arrow_type(&for_type(&Vec::from_iter(kinds.iter().map(source_type)))?.0))
        }),
        body: Box::new(move |call| {
            let kinds: Vec<_> = call.args.iter().map(|argument| source_type(&argument.data_type())).collect();
            let (kind, body) = for_values(&kinds)?;
            for_each_row(&call, &kind, body)
        }),
    })
}

fn quote_literal(value: &Value) -> String {
    if value.is_null() { "NULL".to_owned() } else { format!("'{}'", display(value).replace('\'', "''")) }
}

/// Computes PostgreSQL's `format(pattern, …)`.
fn format(arguments: &[Value], bytes_max: usize) -> crate::Result<Value> {
    let pattern = display(&arguments[0]);
    let mut rest = arguments[1..].iter();
    let mut next = || rest.next().ok_or_else(|| Error::new("22023", "too few arguments for format()"));

    let mut text = String::new();
    let mut letters = pattern.chars();
    while let Some(letter) = letters.next() {
        match (letter == '%').then(|| letters.next()) {
            None | Some(Some('%')) => text.push(letter),
            Some(Some('s')) => text.extend(Some(next()?).filter(|value| !value.is_null()).map(display)),
            Some(Some('I')) => text += &crate::catalog::quote_identifier(&display(next()?)),
            Some(Some('L')) => text += &quote_literal(next()?),
            _ => return Err(Error::unsupported("a format() specifier other than %s, %I and %L")),
        }
        crate::size_limits::check("format", text.len(), bytes_max)?;
    }
    Ok(Value::text(text))
}

fn percentile(numbers: &Float64Array, fraction: f64) -> crate::Result<Option<f64>> {
    if !(0.0..=1.0).contains(&fraction) {
        return Err(Error::out_of_range("percentile"));
    }

    let mut numbers: Vec<f64> = numbers.iter().flatten().collect();
    let Some(position) = numbers.len().checked_sub(1).map(|last| last as f64 * fraction) else {
        return Ok(None);
    };

    let (_, &mut low, above) = numbers.select_nth_unstable_by(position as usize, f64::total_cmp);
    let high = above.iter().copied().min_by(f64::total_cmp).filter(|_| position.fract() > 0.0);
    Ok(Some(high.map_or(low, |high| low + position.fract() * (high - low))))
}

fn percentiles(call: ScalarFunctionArgs) -> Result<ColumnarValue> {
    let lists =
        cast(&call.args[0].to_array(call.number_rows)?, &DataType::new_list(DataType::Float64, true))?;
    let fractions = cast(&call.args[1].to_array(call.number_rows)?, &DataType::Float64)?;
    let results =
        lists.as_list::<i32>().iter().zip(fractions.as_primitive::<Float64Type>()).map(|pair| match pair {
            (Some(list), Some(fraction)) => percentile(list.as_primitive(), fraction),
            _ => Ok(None),
        });
    Ok(ColumnarValue::Array(Arc::new(results.collect::<crate::Result<Float64Array>>()?)))
}

/// Returns the items of the first list in an array of lists.
fn first_list(lists: &ArrayRef) -> Option<ArrayRef> {
    match lists.data_type() {
        DataType::List(_) => lists.as_list::<i32>().iter().next()?,
        DataType::LargeList(_) => lists.as_list::<i64>().iter().next()?,
        DataType::FixedSizeList(..) => lists.as_fixed_size_list().iter().next()?,
        _ => None,
    }
}

/// Returns the length of one row's list in a dimension, which counts from 1. An empty or missing dimension has no length.
fn dimension_length(lists: &ArrayRef, row: usize, dimension: i64) -> Option<usize> {
    if dimension < 1 {
        return None;
    }
    let mut items = lists.slice(row, 1);
    for _ in 0..dimension {
        items = first_list(&items)?;
    }
    (!items.is_empty()).then(|| items.len())
}

/// Returns `array_lower` or `array_upper`. Arrays always start at 1, so a bound follows from the length of its dimension.
fn array_bound(name: &str, bound_of_length: fn(usize) -> i32) -> ScalarUDF {
    let body = move |call: ScalarFunctionArgs| {
        let lists = call.args[0].to_array(call.number_rows)?;
        let dimensions = cast(&call.args[1].to_array(call.number_rows)?, &DataType::Int64)?;
        let bounds = dimensions
            .as_primitive::<Int64Type>()
            .iter()
            .enumerate()
            .map(|(row, dimension)| dimension_length(&lists, row, dimension?).map(bound_of_length));
        Ok(ColumnarValue::Array(Arc::new(bounds.collect::<Int32Array>())))
    };
    ScalarUDF::new_from_impl(Closure {
        name: name.to_owned(),
        signature: Signature::array_and_index(Volatility::Immutable),
        returns: Box::new(|_| Ok(DataType::Int32)),
        body: Box::new(body),
    })
}

/// Splits a qualified name at its dots and after its closing quotes, and removes the quotes. Letters keep their case.
///
/// Returns `None` for an unclosed quote or a name without parts. An empty part before or after a dot is skipped, or refused if `is_strict`.
fn identifier_parts(text: &str, is_strict: bool) -> Option<Vec<String>> {
    let mut parts = Vec::new();
    let mut part = String::new();
    let mut is_quoted = false;

    let mut letters = text.chars().peekable();
    while let Some(letter) = letters.next() {
        match (letter, is_quoted) {
            ('"', false) => is_quoted = true,
            ('"', true) if letters.next_if_eq(&'"').is_some() => part.push('"'),
            ('.', false) if is_strict && (part.is_empty() || letters.peek().is_none()) => return None,
            ('"', true) | ('.', false) => {
                is_quoted = false;
                parts.push(std::mem::take(&mut part));
            }
            _ => part.push(letter),
        }
    }

    parts.push(part);
    parts.retain(|part| !part.is_empty());
    (!is_quoted && !parts.is_empty()).then_some(parts)
}

/// Returns `parse_ident(name [, strict])`. Unless `strict` is true, an invalid name gives an empty array.
fn parse_ident() -> ScalarUDF {
    let kind = SqlType::array(SqlType::String);
    let returns = arrow_type(&kind);
    let of_row = |row: &[Value]| {
        let Some(text) = row[0].as_str() else { return Ok(Value::Null) };
        let is_strict = row.get(1) == Some(&Value::Boolean(true));
        match identifier_parts(text, is_strict) {
            None if is_strict => Err(Error::new("22000", format!("invalid identifier: {text}"))),
            parts => Ok(Value::Array(parts.unwrap_or_default().into_iter().map(Value::text).collect())),
        }
    };

    let overloads = [vec![DataType::Utf8], vec![DataType::Utf8, DataType::Boolean]];
    ScalarUDF::new_from_impl(Closure {
        name: "parse_ident".to_owned(),
        signature: Signature::one_of(overloads.map(TypeSignature::Exact).into(), Volatility::Stable),
        returns: Box::new(move |_| Ok(returns.clone())),
        body: Box::new(move |call| for_each_row(&call, &kind, of_row)),
    })
}

/// Returns the functions that every statement can call, other than DataFusion's and those of [`crate::postgres`] and
/// the catalog.
pub(crate) fn all(bytes_max: usize) -> Vec<ScalarUDF> {
    let mut all = vec![
        crate::times::timezone(),
        crate::times::from_epoch(),
        crate::times::as_instant(),
        crate::text_forms::uuid(),
        crate::corrections::identity(crate::coercion::UNROUNDED),
        crate::coercion::untyped(),
        crate::corrections::identity(crate::syntax::NAMED_CAST),
        crate::arithmetic::to_numeric(),
        columnar(PERCENTILE, 2, |_| DataType::Float64, percentiles),
        array_bound("array_lower", |_| 1),
        array_bound("array_upper", |length| length as i32),
        parse_ident(),
        by_row("quote_ident", 1, SqlType::String, |row| {
            Ok(Value::text(crate::catalog::quote_identifier(&display(&row[0]))))
        }),
        by_row("quote_literal", 1, SqlType::String, |row| Ok(Value::text(quote_literal(&row[0])))),
        by_row("format", 1, SqlType::String, move |row| format(row, bytes_max)),
    ];
    all.extend(crate::arithmetic::conversions());
    all.extend(crate::time_windows::functions(bytes_max));
    all
}

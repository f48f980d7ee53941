//! Arithmetic that fails or widens where DataFusion's would wrap around or truncate.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray, Datum, StringArray};
use datafusion::arrow::compute::kernels::{arity, numeric};
use datafusion::arrow::datatypes::{DataType, Float64Type, TimeUnit};
use datafusion::arrow::error::ArrowError;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    BinaryExpr, ColumnarValue, Expr, ExprSchemable, LogicalPlan, Operator, ScalarUDF, cast, lit,
};
use datafusion::optimizer::AnalyzerRule;
use datafusion::optimizer::simplify_expressions::{ExprSimplifier, SimplifyContext};
use datafusion::physical_expr_common::datum::apply;
use formats::data::decimal::{Decimal, Rounding};
use formats::data::value::Value;

use crate::error::Error;
use crate::functions::columnar;
use crate::values::{self, Times};
use crate::views::Type;

/// The least number of decimal places of a quotient.
const QUOTIENT_SCALE: i8 = 20;
/// The decimal places of a double or text that is cast to NUMERIC without a precision.
pub(crate) const NUMERIC_SCALE: i8 = 15;

/// A product with more decimal places is rounded, so that 36 digits remain for its whole part.
const PRODUCT_SCALE_MAX: i8 = 2 * QUOTIENT_SCALE;

/// Converts the argument of SUM to a type that cannot overflow.
pub(crate) const WIDEN: &str = "widen";
/// Converts an exact argument of AVG to a decimal whose average has one more digit than a quotient. DataFusion adds four
/// digits, and truncates.
pub(crate) const AVERAGED: &str = "averaged";
/// Rounds away the extra digit that [`AVERAGED`] has given an average.
pub(crate) const ROUNDED_AVERAGE: &str = "rounded_average";
/// Converts an integer to a decimal, so that the quotient of its `round` has a fraction.
pub(crate) const DIVISIBLE: &str = "divisible";
/// Limits the whole digits of the result of `round` to those of a quotient. Otherwise DataFusion would find no common
/// type for 75 whole digits and the decimal places of another operand.
pub(crate) const ROUNDED: &str = "pg_rounded";
/// The cast to NUMERIC without a precision.
pub(crate) const NUMERIC: &str = "to_numeric";
/// Converts an argument of `generate_series` to the types that DataFusion's accepts.
pub(crate) const SERIES_BOUND: &str = "series_bound";

/// Returns the functions that the syntax rewrites put around arguments and results. Each takes one argument, and is a
/// cast whose target depends on the argument's type. 76 is the greatest precision of a `Decimal256`.
pub(crate) fn conversions() -> [ScalarUDF; 6] {
    let conversion = |name, target: fn(&DataType) -> DataType| {
        columnar(
            name,
            1,
            move |kinds| target(&kinds[0]),
            |call| call.args[0].cast_to(call.return_type(), None),
        )
    };

    [
        conversion(WIDEN, |kind| match *kind {
            // DataFusion gives a sum ten more digits than its argument. The argument gets so many digits that the sum
            // has the most that its type allows, and so a sum of partial sums has the same type.
            DataType::Int64 | DataType::UInt64 => DataType::Decimal128(28, 0),
            DataType::Decimal128(..=28, scale) => DataType::Decimal128(28, scale),
            DataType::Decimal128(_, scale) | DataType::Decimal256(_, scale) => {
                DataType::Decimal256(76, scale)
            }
            _ => kind.clone(),
        }),
        conversion(SERIES_BOUND, |kind| match kind {
            DataType::Timestamp(_, zone) => DataType::Timestamp(TimeUnit::Nanosecond, zone.clone()),
            _ if kind.is_integer() => DataType::Int64,
            _ => kind.clone(),
        }),
        conversion(
            DIVISIBLE,
            |kind| if kind.is_integer() { DataType::Decimal128(20, 0) } else { kind.clone() },
        ),
        // DataFusion adds four digits to the precision and the scale of an average. So the average has at least one
        // more decimal place than a quotient, which `ROUNDED_AVERAGE` rounds away.
        conversion(AVERAGED, |kind| match kind.is_decimal() || kind.is_integer() {
            true => DataType::Decimal256(72, scale(kind).max(QUOTIENT_SCALE - 3)),
            false => kind.clone(),
        }),
        conversion(ROUNDED, |kind| match *kind {
            DataType::Decimal256(precision, scale @ 0..QUOTIENT_SCALE) => {
                DataType::Decimal256(precision.min(76 - (QUOTIENT_SCALE - scale).unsigned_abs()), scale)
            }
            _ => kind.clone(),
        }),
        conversion(ROUNDED_AVERAGE, |kind| match *kind {
            DataType::Decimal256(_, scale) => DataType::Decimal256(76, scale - 1),
            _ => kind.clone(),
        }),
    ]
}

/// Returns the decimal places of a decimal type, and 0 for any other type.
pub(crate) fn scale(kind: &DataType) -> i8 {
    if let DataType::Decimal128(_, scale) | DataType::Decimal256(_, scale) = kind { *scale } else { 0 }
}

/// Converts floats to text with only their significant digits. Arrow's cast to a decimal multiplies the float, which
/// invents more digits.
fn significant_digits(numbers: &ArrayRef) -> Result<ArrayRef> {
    let places = if *numbers.data_type() == DataType::Float32 { 5 } else { 14 };
    let text = |number: f64| format!("{number:.places$e}").parse().unwrap_or(number).to_string();
    let numbers = values::cast(numbers, &DataType::Float64)?;
    Ok(Arc::new(
        numbers.as_primitive::<Float64Type>().iter().map(|number| number.map(text)).collect::<StringArray>(),
    ))
}

/// Returns the function for a cast to NUMERIC without a precision.
pub(crate) fn to_numeric() -> ScalarUDF {
    let returns = |kinds: &[DataType]| match &kinds[0] {
        kind if kind.is_decimal() => kind.clone(),
        kind if kind.is_integer() => DataType::Decimal128(20, 0),
        _ => DataType::Decimal128(38, NUMERIC_SCALE),
    };

    columnar(NUMERIC, 1, returns, |call| {
        let numbers = call.args[0].to_array(call.number_rows)?;

        // The cast would silently round text that has more places than the result type.
        let fractions =
            numbers.as_string_opt::<i32>().into_iter().flatten().filter_map(|text| text?.split_once('.'));
        let most_places = fractions.map(|(_, digits)| digits.trim_end_matches(['0', ' ']).len()).max();
        if most_places > Some(NUMERIC_SCALE as usize) {
            let message = format!("text with more than {NUMERIC_SCALE} decimal places needs NUMERIC(p, s)");
            return Err(Error::new("22003", message).into());
        }

        let numbers = if numbers.data_type().is_floating() { significant_digits(&numbers)? } else { numbers };
        Ok(values::cast(&numbers, call.return_type())?.into())
    })
}

/// Returns a division for any numbers. DataFusion's own keeps only four more digits in a quotient of decimals, and
/// lets a double be divided by zero.
fn divide() -> ScalarUDF {
    let returns = |kinds: &[DataType]| match kinds {
        _ if kinds.iter().any(DataType::is_floating) => DataType::Float64,
        _ if kinds.iter().any(DataType::is_decimal) => {
            DataType::Decimal256(76, scale(&kinds[0]).max(QUOTIENT_SCALE))
        }
        [DataType::Int16 | DataType::Int32, DataType::Int16 | DataType::Int32] => DataType::Int32,
        _ => DataType::Int64,
    };

    columnar("divide", 2, returns, |call| {
        let kind = call.return_type();

        // The divisor keeps its own decimal places. The dividend gets those of the result, so that the quotient has at
        // least as many.
        let divisor_type = if kind.is_decimal() {
            &DataType::Decimal256(76, scale(&call.args[1].data_type()))
        } else {
            kind
        };
        let operand = |index: usize, kind| call.args[index].cast_to(kind, None)?.to_array(call.number_rows);
        let dividends = operand(0, kind)?;
        let divisors = operand(1, divisor_type)?;

        if !kind.is_floating() {
            return Ok(values::cast(&numeric::div(&dividends, &divisors)?, kind)?.into());
        }

        let divide = |a: f64, b: f64| if b == 0.0 { Err(ArrowError::DivideByZero) } else { Ok(a / b) };
        let quotients = arity::try_binary::<_, _, _, Float64Type>(
            dividends.as_primitive::<Float64Type>(),
            divisors.as_primitive::<Float64Type>(),
            divide,
        )?;
        Ok(ColumnarValue::Array(Arc::new(quotients)))
    })
}

/// An operation on decimals of any size, whose result is rounded to the scale of its type.
fn on_decimals(
    name: &str,
    returns: fn(&[DataType]) -> DataType,
    operation: fn(&Decimal, &Decimal, u32) -> Option<Decimal>,
) -> ScalarUDF {
    columnar(name, 2, returns, move |call| {
        let kind = Type::of(call.return_type())?;
        let places = scale(call.return_type()).unsigned_abs().into();
        let operands = ColumnarValue::values_to_arrays(&call.args)?;

        let mut results = Vec::new();
        for row in values::rows(&operands, operands[0].len(), Times::Stored)? {
            let Some((a, b)) = row[0].as_decimal().zip(row[1].as_decimal()) else {
                results.push(Value::Null);
                continue;
            };
            let result = operation(&a, &b, places).ok_or(ArrowError::DivideByZero)?;
            results.push(kind.import(&Value::decimal(result)).ok_or_else(|| Error::out_of_range("numeric"))?);
        }
        Ok(kind.array(results.iter().collect())?.into())
    })
}

fn multiply_rounded() -> ScalarUDF {
    on_decimals(
        "multiply_rounded",
        |kinds| DataType::Decimal256(76, PRODUCT_SCALE_MAX.max(scale(&kinds[0])).max(scale(&kinds[1]))),
        |a, b, places| Some(a.times(b).rescaled(places, Rounding::HalfUp)),
    )
}

fn divide_rounded() -> ScalarUDF {
    on_decimals(
        "divide_rounded",
        |kinds| DataType::Decimal256(76, scale(&kinds[0]).max(QUOTIENT_SCALE)),
        Decimal::divide,
    )
}

/// Returns a function that converts a decimal to one with 76 digits. A cast would not do, because an operand such as
/// CASE gets its final scale only after its operator is planned.
fn wide_decimal() -> ScalarUDF {
    let returns = |kinds: &[DataType]| match &kinds[0] {
        kind if kind.is_decimal() => DataType::Decimal256(76, scale(kind)),
        kind => kind.clone(),
    };
    columnar("wide_decimal", 1, returns, |call| call.args[0].cast_to(call.return_type(), None))
}

/// Gives all exact operands 76 digits, if one of them has that size. DataFusion finds no common type for a 128-bit and
/// a 256-bit decimal if the smaller one has more places.
pub(crate) fn widen_decimals<'a>(operands: impl IntoIterator<Item = &'a mut Expr>, kinds: &[DataType]) {
    if !kinds.iter().any(|kind| matches!(kind, DataType::Decimal256(..))) {
        return;
    }
    for (operand, kind) in operands.into_iter().zip(kinds) {
        let may_get_places = kind.is_integer() && operand.as_literal().is_none();
        if may_get_places || matches!(kind, DataType::Decimal128(..)) {
            *operand = wide_decimal().call(vec![std::mem::take(operand)]);
        }
    }
}

/// Plans a product of numbers whose decimal places would leave too few digits for its whole part.
pub(crate) fn wide_product(operands: [&Expr; 2], kinds: [&DataType; 2]) -> Option<Expr> {
    let places = i16::from(scale(kinds[0])) + i16::from(scale(kinds[1]));
    if places <= QUOTIENT_SCALE.into() || !kinds.iter().all(|kind| kind.is_decimal()) {
        return None;
    }
    if places > PRODUCT_SCALE_MAX.into() {
        return Some(multiply_rounded().call(operands.map(Expr::clone).into()));
    }
    let widened = |side: usize| wide_decimal().call(vec![operands[side].clone()]);
    Some(widened(0) * widened(1))
}

/// Plans a quotient of numbers. Arrow first multiplies the dividend by ten for each decimal place of the divisor.
pub(crate) fn quotient(operands: [Expr; 2], kinds: [&DataType; 2]) -> Expr {
    let places = i16::from(scale(kinds[0]).max(QUOTIENT_SCALE)) + i16::from(scale(kinds[1]));
    let is_exact = !kinds.iter().any(|kind| kind.is_floating());
    let function = if is_exact && places > PRODUCT_SCALE_MAX.into() { divide_rounded() } else { divide() };
    function.call(operands.into())
}

/// Returns the value of an expression that reads no column, or else the expression.
pub(crate) fn folded(value: Expr) -> Result<Expr> {
    if value.any_column_refs() || value.contains_outer() || value.as_literal().is_some() {
        return Ok(value);
    }
    let simplifier = ExprSimplifier::new(SimplifyContext::builder().build());
    let simplified = simplifier.simplify(simplifier.coerce(value.clone(), &DFSchema::empty())?)?;
    Ok(if simplified.as_literal().is_some() { simplified } else { value })
}

/// Makes the constant places of `round` a literal of their final type. The scale of its result depends on that literal, and would
/// otherwise change after the other operands have been cast to it.
pub(crate) fn fix_places(places: &mut Expr) -> Result<()> {
    *places = folded(std::mem::take(places))?;
    if let Expr::Literal(value, _) = places
        && value.data_type().is_integer()
    {
        *value = value.cast_to(&DataType::Int32)?;
    }
    Ok(())
}

/// Applies `rewrite` to all expressions of a plan and its subqueries, from the inside out. Each column keeps its name.
pub(crate) fn rewrite_expressions(
    plan: LogicalPlan,
    rewrite: &dyn Fn(Expr, &DFSchema) -> Result<Transformed<Expr>>,
) -> Result<LogicalPlan> {
    plan.transform_up_with_subqueries(|plan| {
        let schema = merge_schema(&plan.inputs());
        let names = NamePreserver::new(&plan);
        plan.map_expressions(|expression| {
            let name = names.save(&expression);
            Ok(expression.transform_up(|part| rewrite(part, &schema))?.update_data(|new| name.restore(new)))
        })?
        .map_data(LogicalPlan::recompute_schema)
    })
    .data()
}

type Kernel = fn(&dyn Datum, &dyn Datum) -> Result<ArrayRef, ArrowError>;

/// The name of a function, and the kernel that computes it and fails on overflow.
type CheckedOperation = (&'static str, Kernel);

const ADD: CheckedOperation = ("add", numeric::add);
const SUBTRACT: CheckedOperation = ("subtract", numeric::sub);
const MULTIPLY: CheckedOperation = ("multiply", numeric::mul);
const MULTIPLY_DOUBLES: CheckedOperation = ("multiply_doubles", multiply_doubles);

fn checked_function((name, kernel): CheckedOperation) -> ScalarUDF {
    columnar(name, 2, |kinds| kinds[0].clone(), move |call| apply(&call.args[0], &call.args[1], kernel))
}

fn checked(operation: CheckedOperation, operands: [Expr; 2]) -> Expr {
    checked_function(operation).call(operands.into())
}

fn to_significant_digits() -> ScalarUDF {
    columnar(
        "significant_digits",
        1,
        |_| DataType::Utf8,
        |call| significant_digits(&call.args[0].to_array(call.number_rows)?).map(Into::into),
    )
}

/// Returns the functions that the rules of this module insert into plans. A statement cannot call them by name.
pub(crate) fn inserted_functions() -> Vec<ScalarUDF> {
    let mut all = vec![
        divide(),
        divide_rounded(),
        multiply_rounded(),
        wide_decimal(),
        round_ties_even(),
        to_significant_digits(),
    ];
    all.extend([ADD, SUBTRACT, MULTIPLY, MULTIPLY_DOUBLES].map(checked_function));
    all
}

/// Multiplies doubles, and fails if finite ones overflow.
fn multiply_doubles(a: &dyn Datum, b: &dyn Datum) -> Result<ArrayRef, ArrowError> {
    let products = numeric::mul(a, b)?;

    let is_finite = |operand: &dyn Datum, row| {
        let (numbers, is_scalar) = operand.get();
        numbers.as_primitive::<Float64Type>().value(if is_scalar { 0 } else { row }).is_finite()
    };

    // An infinite product is no overflow if an operand was infinite already.
    let mut rows = products.as_primitive::<Float64Type>().values().iter().enumerate();
    if rows.any(|(row, product)| {
        product.is_infinite() && products.is_valid(row) && is_finite(a, row) && is_finite(b, row)
    }) {
        return Err(ArrowError::ArithmeticOverflow("double precision".to_owned()));
    }
    Ok(products)
}

fn round_ties_even() -> ScalarUDF {
    columnar(
        "round_ties_even",
        1,
        |_| DataType::Float64,
        |call| {
            let numbers = call.args[0].to_array(call.number_rows)?;
            let rounded = numbers.as_primitive::<Float64Type>().unary::<_, Float64Type>(f64::round_ties_even);
            Ok((Arc::new(rounded) as ArrayRef).into())
        },
    )
}

/// The rule that makes arithmetic fail on overflow, and makes casts of numbers round as PostgreSQL's do. The rule runs
/// after type coercion, so both operands of an operator have one type.
#[derive(Debug)]
pub(crate) struct CheckedArithmetic;

/// Replaces one operator or cast by its checked form, if it needs one. A checked operator fails on an overflow.
pub(crate) fn rewrite(expression: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    let is_integer = |operand: &Expr| operand.get_type(schema).is_ok_and(|kind| kind.is_integer());
    let is_double = |operand: &Expr| operand.get_type(schema).is_ok_and(|kind| kind == DataType::Float64);

    Ok(Transformed::yes(match expression {
        Expr::BinaryExpr(BinaryExpr {
            left,
            op: op @ (Operator::Plus | Operator::Minus | Operator::Multiply),
            right,
        }) if is_integer(&left) && is_integer(&right) => match op {
            Operator::Plus => checked(ADD, [*left, *right]),
            Operator::Minus => checked(SUBTRACT, [*left, *right]),
            _ => checked(MULTIPLY, [*left, *right]),
        },
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Divide, right })
            if is_double(&left) && is_double(&right) =>
        {
            divide().call(vec![*left, *right])
        }
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Multiply, right })
            if is_double(&left) && is_double(&right) =>
        {
            checked(MULTIPLY_DOUBLES, [*left, *right])
        }
        Expr::Negative(operand) if is_integer(&operand) => {
            checked(SUBTRACT, [lit(ScalarValue::new_zero(&operand.get_type(schema)?)?), *operand])
        }

        // A double becomes a decimal by way of the text of its significant digits, which leaves out the artifacts of
        // its binary form.
        Expr::Cast(mut conversion)
            if conversion.field.data_type().is_decimal()
                && conversion.expr.get_type(schema)?.is_floating() =>
        {
            *conversion.expr = to_significant_digits().call(vec![*conversion.expr]);
            Expr::Cast(conversion)
        }
        // PostgreSQL rounds in a cast to an integer, where Arrow would truncate.
        Expr::Cast(mut conversion) if conversion.field.data_type().is_integer() => {
            *conversion.expr = match conversion.expr.get_type(schema)? {
                kind if kind.is_floating() => {
                    round_ties_even().call(vec![cast(*conversion.expr, DataType::Float64)])
                }
                kind if kind.is_decimal() => cast(*conversion.expr, DataType::Decimal128(38, 0)),
                _ => *conversion.expr,
            };
            Expr::Cast(conversion)
        }
        other => return Ok(Transformed::no(other)),
    }))
}

impl AnalyzerRule for CheckedArithmetic {
    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> Result<LogicalPlan> {
        rewrite_expressions(plan, &rewrite)
    }

    fn name(&self) -> &str {
        "checked_arithmetic"
    }
}

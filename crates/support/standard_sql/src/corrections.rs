//! Corrects casts and functions whose results differ from PostgreSQL's, and hides expressions from the simplifications of
//! DataFusion that ignore nulls or rounding. This runs after type coercion.

use std::sync::Arc;

use datafusion::arrow::array::{AsArray, StringArray};
use datafusion::arrow::datatypes::{DataType, Float64Type};
use datafusion::common::config::ConfigOptions;
use datafusion::common::float_semantics::normalize_floats;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::functions::expr_fn::greatest;
use datafusion::logical_expr::expr::WindowFunction;
use datafusion::logical_expr::{
    BinaryExpr, Cast, ColumnarValue, Expr, ExprSchemable, LogicalPlan, Operator, ScalarUDF, binary_expr, lit,
};
use datafusion::optimizer::AnalyzerRule;

use crate::arithmetic::{rewrite_expressions, scale};
use crate::error::Error;
use crate::functions::columnar;
use crate::values::cast;

#[derive(Debug)]
pub(crate) struct Corrections;

/// Returns a function of this name that returns its first argument.
pub(crate) fn identity(name: &str) -> ScalarUDF {
    columnar(name, 1, |kinds| kinds[0].clone(), |mut call| Ok(call.args.swap_remove(0)))
}

/// Wraps a value in a call that returns it unchanged, and that the optimizer cannot look into.
pub(crate) fn opaque(value: Expr) -> Expr {
    identity("opaque").call(vec![value])
}

/// Wraps the argument of a logarithm in a check that fails for zero and for negative numbers.
fn positive(number: Expr) -> Expr {
    let checked = columnar(
        "positive",
        1,
        |kinds| kinds[0].clone(),
        |mut call| {
            let numbers = cast(&call.args[0].to_array(1)?, &DataType::Float64)?;
            if numbers.as_primitive::<Float64Type>().iter().flatten().any(|number| number <= 0.0) {
                return Err(
                    Error::new("2201E", "cannot take the logarithm of zero or a negative number").into()
                );
            }
            Ok(call.args.swap_remove(0))
        },
    );
    checked.call(vec![number])
}

/// Wraps a result in a check that fails if the result has overflowed, or if its argument was outside the function's
/// domain.
fn finite(number: Expr) -> Expr {
    let checked = columnar(
        "finite",
        1,
        |kinds| kinds[0].clone(),
        |mut call| {
            let numbers = cast(&call.args[0].to_array(1)?, &DataType::Float64)?;
            if numbers.as_primitive::<Float64Type>().iter().flatten().any(|number| !number.is_finite()) {
                return Err(Error::out_of_range("double precision").into());
            }
            Ok(call.args.swap_remove(0))
        },
    );
    checked.call(vec![number])
}

/// Converts a double or timestamp to the text that PostgreSQL writes for it.
fn to_text(value: Expr) -> Expr {
    let convert = columnar(
        "to_text",
        1,
        |_| DataType::Utf8,
        |call| {
            let texts = cast(&call.args[0].to_array(call.number_rows)?, &DataType::Utf8)?;
            let text = |text: &str| {
                let (text, zone) = text.strip_suffix('Z').map_or((text, ""), |text| (text, "+00"));
                let has_fraction = text.contains('.') && !text.contains('e');
                (if has_fraction { text.trim_end_matches('0').trim_end_matches('.') } else { text })
                    .replace('T', " ")
                    .replace("inf", "Infinity")
                    + zone
            };
            Ok(ColumnarValue::Array(Arc::new(
                texts.as_string::<i32>().iter().map(|item| item.map(text)).collect::<StringArray>(),
            )))
        },
    );
    convert.call(vec![value])
}

/// If a condition only compares one value with constants, returns that value, and whether the condition is a plain IN
/// or an equivalent of that.
fn listed(condition: &Expr) -> Option<(&Expr, bool)> {
    match condition {
        Expr::InList(list) => Some((&list.expr, !list.negated)),
        Expr::Not(inner) => listed(inner).map(|(value, _)| (value, false)),
        Expr::BinaryExpr(BinaryExpr { left, op: op @ (Operator::Eq | Operator::NotEq), right }) => {
            let (value, other) = if left.any_column_refs() { (left, right) } else { (right, left) };
            (!other.any_column_refs() && !other.contains_outer()).then_some((value, *op == Operator::Eq))
        }
        Expr::BinaryExpr(BinaryExpr { left, op: op @ (Operator::And | Operator::Or), right }) => {
            let (right_value, is_right_plain) = listed(right)?;
            let (left_value, is_left_plain) = listed(left)?;
            (left_value == right_value)
                .then_some((left_value, is_left_plain && is_right_plain && *op == Operator::Or))
        }
        _ => None,
    }
}

fn is_null(value: &Expr) -> bool {
    if let Expr::Cast(conversion) = value {
        is_null(&conversion.expr)
    } else {
        value.as_literal().is_some_and(ScalarValue::is_null)
    }
}

fn is_random(value: &Expr) -> Result<bool> {
    value.exists(|part| {
        Ok(matches!(part, Expr::ScalarFunction(call) if ["random", "uuid"].contains(&call.name())))
    })
}

/// Turns -0 into 0. IN lists and the keys of windows compare doubles by their bits, so the two would differ.
fn unsigned_zero(number: Expr) -> Expr {
    let normalize = columnar(
        "unsigned_zero",
        1,
        |kinds| kinds[0].clone(),
        |call| Ok(normalize_floats(&call.args[0].to_array(call.number_rows)?).into()),
    );
    normalize.call(vec![number])
}

/// Makes a dot in a regular expression also match a line break, as it does in PostgreSQL.
fn dot_matches_all(pattern: &mut Expr) {
    if !matches!(pattern.as_literal().and_then(ScalarValue::try_as_str), Some(Some(text)) if !text.contains('.'))
    {
        *pattern = binary_expr(lit("(?s)"), Operator::StringConcat, std::mem::take(pattern));
    }
}

fn wrap(part: &mut Expr, with: fn(Expr) -> Expr) {
    *part = with(std::mem::take(part));
}

fn has_type(part: &Expr, kind: DataType, schema: &DFSchema) -> bool {
    part.get_type(schema).is_ok_and(|found| found == kind)
}

/// Corrects one expression, whose operands have been corrected. `opaque` wraps a value in a call that returns it
/// unchanged, and that the optimizer cannot look into.
fn rewrite(mut expression: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    // `combines_lists` is a condition that only compares one value with constants, but is no plain IN. A guarding CASE
    // is a boolean one that has a step which can fail.
    let combines_lists = matches!(listed(&expression), Some((_, false)));
    let is_double_window =
        matches!(expression, Expr::WindowFunction(_)) && has_type(&expression, DataType::Float64, schema);
    let is_guarding_case = matches!(expression, Expr::Case(_))
        && has_type(&expression, DataType::Boolean, schema)
        && crate::guards::risk(&expression, schema) > 0;

    match &mut expression {
        // The optimizer could turn a CASE without an operand into AND and OR, which are evaluated in any order.
        Expr::Case(choice) if is_guarding_case && choice.expr.is_none() => {
            choice.expr = Some(Box::new(lit(true)))
        }
        // The optimizer would intersect or subtract two lists for the same value as sets, which ignores nulls.
        Expr::BinaryExpr(binary) if binary.op.is_logic_operator() && combines_lists => {
            wrap(&mut binary.right, opaque)
        }
        Expr::InList(list) => {
            // An IN list compares doubles by their bits, so -0 is turned into 0 on both sides.
            if has_type(&list.expr, DataType::Float64, schema) {
                for part in list.list.iter_mut().filter(|item| !is_null(item)).chain([&mut *list.expr]) {
                    wrap(part, unsigned_zero);
                }
            }

            // A list with a null is hidden from the optimizer, whose simplifications of lists ignore nulls.
            if list.list.iter().any(is_null) {
                wrap(&mut expression, opaque);
            }
        }
        // The operand would be evaluated once for each bound.
        Expr::Between(between) if is_random(&between.expr)? => {
            return Err(Error::unsupported("a random value before BETWEEN").into());
        }

        // The optimizer can turn a comparison of a rounded value into two bounds on its argument, which would evaluate
        // a random argument twice.
        Expr::ScalarFunction(call)
            if ["floor", "ceil"].contains(&call.name()) && is_random(&call.args[0])? =>
        {
            wrap(&mut expression, opaque)
        }
        // PostgreSQL sorts to find the distinct values, so equal sets give equal lists.
        Expr::AggregateFunction(call)
            if call.params.distinct
                && call.params.order_by.is_empty()
                && ["array_agg", "string_agg"].contains(&call.func.name()) =>
        {
            // The order is ascending, with nulls last.
            call.params.order_by.push(call.params.args[0].clone().sort(true, false))
        }
        Expr::WindowFunction(call) => correct_window(call, is_double_window, schema),

        // `finite` fails on an overflow, and on an argument outside the function's domain.
        Expr::ScalarFunction(call) if ["exp", "power", "acos", "asin"].contains(&call.name()) => {
            wrap(&mut expression, finite)
        }
        // As the key of a join, IS NOT DISTINCT FROM would make nulls equal in all other keys too.
        Expr::BinaryExpr(BinaryExpr {
            left,
            op: Operator::IsNotDistinctFrom | Operator::IsDistinctFrom,
            right,
        }) if left.any_column_refs() && right.any_column_refs() => wrap(&mut expression, opaque),
        // The optimizer must not simplify `a # a` to 0, because `a` can be null.
        Expr::BinaryExpr(binary) if binary.op == Operator::BitwiseXor => wrap(&mut binary.right, opaque),
        // Arrow puts null elements first, and PostgreSQL puts them last.
        Expr::BinaryExpr(BinaryExpr {
            left,
            op: Operator::Lt | Operator::LtEq | Operator::Gt | Operator::GtEq,
            ..
        }) if matches!(left.get_type(schema), Ok(DataType::List(_))) => {
            return Err(Error::unsupported("comparing the order of arrays").into());
        }
        // The optimizer would turn a match with `.*` into IS NOT NULL, which is never null. `.?` matches the same text.
        Expr::BinaryExpr(binary) if binary.op.to_string().contains('~') && *binary.right == lit(".*") => {
            *binary.right = lit(".?")
        }
        Expr::BinaryExpr(BinaryExpr {
            op:
                Operator::RegexMatch | Operator::RegexIMatch | Operator::RegexNotMatch | Operator::RegexNotIMatch,
            right,
            ..
        }) if has_type(right, DataType::Utf8, schema) => dot_matches_all(right),
        Expr::Cast(_) => correct_cast(&mut expression, schema)?,
        Expr::ScalarFunction(_) => correct_call(&mut expression, schema)?,
        _ => return Ok(Transformed::no(expression)),
    }
    Ok(Transformed::yes(expression))
}

fn correct_window(call: &mut WindowFunction, returns_double: bool, schema: &DFSchema) {
    let keys = call.params.order_by.iter_mut().map(|key| &mut key.expr).chain(&mut call.params.partition_by);
    for key in keys.filter(|key| has_type(key, DataType::Float64, schema)) {
        wrap(key, unsigned_zero);
    }

    crate::sliding_frames::without_order_shortcuts(call);
    if returns_double {
        crate::sliding_frames::without_subtraction(call);
    }
}

/// Gives a cast PostgreSQL's text forms, and hides the cast from the optimizer if it loses information.
fn correct_cast(expression: &mut Expr, schema: &DFSchema) -> Result<()> {
    let Expr::Cast(Cast { expr: operand, field }) = expression else { return Ok(()) };
    match (operand.get_type(schema)?, field.data_type()) {
        (DataType::Float32 | DataType::Float64 | DataType::Timestamp(..), to) if to.is_string() => {
            wrap(operand, to_text)
        }
        (from, DataType::Date32 | DataType::Timestamp(_, None)) if from.is_string() => {
            wrap(operand, crate::text_forms::without_offset)
        }
        (from, DataType::Interval(_)) if from.is_string() => wrap(operand, crate::text_forms::with_units),
        (DataType::List(item), to) if to.is_string() && !item.data_type().is_nested() => {
            wrap(operand, crate::text_forms::array_to_text)
        }
        (DataType::Interval(_) | DataType::Duration(_), to) if to.is_string() => {
            return Err(Error::unsupported("a cast of an interval to text").into());
        }
        (DataType::Duration(_), DataType::Interval(_)) => {
            wrap(operand, |value| crate::times::to_interval().call(vec![value]))
        }
        // In a comparison, the optimizer would move the cast to the other side, although the cast rounds or writes text.
        (from, to) if scale(&from) > scale(to) || to.is_string() && !from.is_string() => {
            wrap(expression, opaque)
        }
        _ => {}
    }
    Ok(())
}

/// Checks or converts the arguments of a scalar function that PostgreSQL treats in another way.
fn correct_call(expression: &mut Expr, schema: &DFSchema) -> Result<()> {
    let Expr::ScalarFunction(call) = expression else { return Ok(()) };
    match (call.func.name(), &mut call.args[..]) {
        // `positive` fails for zero and for negative numbers.
        ("ln" | "log" | "log10", numbers) => {
            for number in numbers {
                wrap(number, positive);
            }
        }

        // A negative index would count from the end.
        ("array_element", [_, index]) => wrap(index, |index| greatest(vec![index, lit(0_i64)])),
        ("array_slice", [_, first, last, ..]) => {
            wrap(first, |index| greatest(vec![index, lit(1_i64)]));
            wrap(last, |index| greatest(vec![index, lit(0_i64)]));
        }

        // In PostgreSQL a dot also matches a line break. With flags, the pattern is changed only if they are `g` and
        // `i`, which say nothing about line breaks.
        ("regexp_like" | "regexp_match" | "regexp_count", [_, pattern])
        | ("regexp_replace", [_, pattern, _])
            if has_type(pattern, DataType::Utf8, schema) =>
        {
            dot_matches_all(pattern)
        }
        ("regexp_replace", [_, pattern, _, flags])
            if has_type(pattern, DataType::Utf8, schema)
                && ["g", "i", "gi", "ig"].map(lit).contains(flags) =>
        {
            dot_matches_all(pattern)
        }

        ("date_part", [field, value])
            if *field == lit("epoch") && crate::times::is_interval(&value.get_type(schema)?) =>
        {
            *expression = crate::times::interval_epoch().call(vec![std::mem::take(value)])
        }
        ("date_part", [_, value]) if matches!(value.get_type(schema)?, DataType::Duration(_)) => {
            wrap(value, |value| crate::times::to_interval().call(vec![value]))
        }
        _ => {}
    }
    Ok(())
}

impl AnalyzerRule for Corrections {
    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> Result<LogicalPlan> {
        rewrite_expressions(plan, &rewrite)
    }

    fn name(&self) -> &str {
        "corrections"
    }
}

/// Returns the functions that this rule inserts into plans. A statement cannot call them by name.
pub(crate) fn inserted_functions() -> Vec<ScalarUDF> {
    [opaque, positive, finite, to_text, unsigned_zero].map(crate::functions::called_by).into()
}

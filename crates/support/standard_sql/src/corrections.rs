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
use datafusion::logical_expr::{
    BinaryExpr, ColumnarValue, Expr, ExprSchemable, LogicalPlan, Operator, ScalarUDF, binary_expr, lit,
};
use datafusion::optimizer::AnalyzerRule;

use crate::arithmetic::{rewrite_expressions, scale};
use crate::error::Error;
use crate::functions::columnar;
use crate::values::cast;

#[derive(Debug)]
pub(crate) struct Corrections;

pub(crate) fn identity(name: &str) -> ScalarUDF {
    columnar(name, 1, |kinds| kinds[0].clone(), |mut call| Ok(call.args.swap_remove(0)))
}

/// The same value, which the optimizer cannot look into.
pub(crate) fn opaque(value: Expr) -> Expr {
    identity("opaque").call(vec![value])
}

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

/// Fails for a result that has overflowed, or whose argument is outside the function's domain.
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

/// A double or timestamp as PostgreSQL writes it.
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
                texts.as_string::<i32>().iter().map(|own| own.map(text)).collect::<StringArray>(),
            )))
        },
    );
    convert.call(vec![value])
}

/// The value that a condition compares with a list, and whether the condition is a plain IN or its equivalent.
fn listed(condition: &Expr) -> Option<(&Expr, bool)> {
    match condition {
        Expr::InList(own) => Some((&own.expr, !own.negated)),
        Expr::Not(inner) => listed(inner).map(|(value, _)| (value, false)),
        Expr::BinaryExpr(BinaryExpr { left, op: op @ (Operator::Eq | Operator::NotEq), right }) => {
            let (value, other) = if left.any_column_refs() { (left, right) } else { (right, left) };
            (!other.any_column_refs() && !other.contains_outer()).then_some((value, *op == Operator::Eq))
        }
        Expr::BinaryExpr(BinaryExpr { left, op: op @ (Operator::And | Operator::Or), right }) => {
            let (b, a) = (listed(right)?, listed(left)?);
            (a.0 == b.0).then_some((a.0, a.1 && b.1 && *op == Operator::Or))
        }
        _ => None,
    }
}

fn is_null(value: &Expr) -> bool {
    if let Expr::Cast(own) = value {
        is_null(&own.expr)
    } else {
        value.as_literal().is_some_and(ScalarValue::is_null)
    }
}

fn is_random(value: &Expr) -> Result<bool> {
    value.exists(|part| {
        Ok(matches!(part, Expr::ScalarFunction(call) if ["random", "uuid"].contains(&call.name())))
    })
}

/// Lists and windows compare doubles by their bits.
fn unsigned_zero(number: Expr) -> Expr {
    let normalize = columnar(
        "unsigned_zero",
        1,
        |kinds| kinds[0].clone(),
        |call| Ok(normalize_floats(&call.args[0].to_array(call.number_rows)?).into()),
    );
    normalize.call(vec![number])
}

/// In PostgreSQL's patterns, a dot also matches a line break.
fn dot_matches_all(pattern: &mut Expr) {
    if !matches!(pattern.as_literal().and_then(ScalarValue::try_as_str), Some(Some(text)) if !text.contains('.'))
    {
        *pattern = binary_expr(lit("(?s)"), Operator::StringConcat, std::mem::take(pattern));
    }
}

fn rewrite(mut expression: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    let wrap = |part: &mut Expr, with: fn(Expr) -> Expr| *part = with(std::mem::take(part));
    let combines_lists = matches!(listed(&expression), Some((_, false)));
    let has_type = |part: &Expr, kind: DataType| part.get_type(schema).is_ok_and(|own| own == kind);
    let is_double_window =
        matches!(expression, Expr::WindowFunction(_)) && has_type(&expression, DataType::Float64);
    let is_guarding_case = matches!(expression, Expr::Case(_))
        && has_type(&expression, DataType::Boolean)
        && crate::guards::risk(&expression, schema) > 0;
    match &mut expression {
        // Without an operand it would become AND and OR, which have no order.
        Expr::Case(own) if is_guarding_case && own.expr.is_none() => own.expr = Some(Box::new(lit(true))),
        // Lists of one value would be intersected or subtracted as sets.
        Expr::BinaryExpr(own) if own.op.is_logic_operator() && combines_lists => wrap(&mut own.right, opaque),
        Expr::InList(own) => {
            if has_type(&own.expr, DataType::Float64) {
                own.list
                    .iter_mut()
                    .filter(|item| !is_null(item))
                    .chain([&mut *own.expr])
                    .for_each(|part| wrap(part, unsigned_zero));
            }
            if own.list.iter().any(is_null) {
                wrap(&mut expression, opaque);
            }
        }
        // The operand would be evaluated once for each bound.
        Expr::Between(own) if is_random(&own.expr)? => {
            return Err(Error::unsupported("a random value before BETWEEN").into());
        }
        Expr::ScalarFunction(own) if ["floor", "ceil"].contains(&own.name()) && is_random(&own.args[0])? => {
            wrap(&mut expression, opaque)
        }
        // PostgreSQL sorts to find the distinct values, so equal sets give equal lists.
        Expr::AggregateFunction(own)
            if own.params.distinct
                && own.params.order_by.is_empty()
                && ["array_agg", "string_agg"].contains(&own.func.name()) =>
        {
            own.params.order_by.push(own.params.args[0].clone().sort(true, false))
        }
        Expr::WindowFunction(own) => {
            let keys =
                own.params.order_by.iter_mut().map(|key| &mut key.expr).chain(&mut own.params.partition_by);
            keys.filter(|key| has_type(key, DataType::Float64)).for_each(|key| wrap(key, unsigned_zero));
            crate::sliding_frames::without_order_shortcuts(own);
            if is_double_window {
                crate::sliding_frames::without_subtraction(own);
            }
        }
        Expr::ScalarFunction(own) if ["exp", "power", "acos", "asin"].contains(&own.name()) => {
            wrap(&mut expression, finite)
        }
        // As the key of a join, it would make nulls equal in all other keys too.
        Expr::BinaryExpr(BinaryExpr {
            left,
            op: Operator::IsNotDistinctFrom | Operator::IsDistinctFrom,
            right,
        }) if left.any_column_refs() && right.any_column_refs() => wrap(&mut expression, opaque),
        // `a # a` would become 0.
        Expr::BinaryExpr(own) if own.op == Operator::BitwiseXor => wrap(&mut own.right, opaque),
        // Arrow puts null elements first.
        Expr::BinaryExpr(BinaryExpr {
            left,
            op: Operator::Lt | Operator::LtEq | Operator::Gt | Operator::GtEq,
            ..
        }) if matches!(left.get_type(schema), Ok(DataType::List(_))) => {
            return Err(Error::unsupported("comparing the order of arrays").into());
        }
        // This would become IS NOT NULL.
        Expr::BinaryExpr(own) if own.op.to_string().contains('~') && *own.right == lit(".*") => {
            *own.right = lit(".?")
        }
        Expr::BinaryExpr(BinaryExpr {
            op:
                Operator::RegexMatch | Operator::RegexIMatch | Operator::RegexNotMatch | Operator::RegexNotIMatch,
            right,
            ..
        }) if has_type(right, DataType::Utf8) => dot_matches_all(right),
        Expr::Cast(own) => match (own.expr.get_type(schema)?, own.field.data_type()) {
            (DataType::Float32 | DataType::Float64 | DataType::Timestamp(..), to) if to.is_string() => {
                wrap(&mut own.expr, to_text)
            }
            (from, DataType::Date32 | DataType::Timestamp(_, None)) if from.is_string() => {
                wrap(&mut own.expr, crate::text_forms::without_offset)
            }
            (from, DataType::Interval(_)) if from.is_string() => {
                wrap(&mut own.expr, crate::text_forms::with_units)
            }
            (DataType::List(item), to) if to.is_string() && !item.data_type().is_nested() => {
                wrap(&mut own.expr, crate::text_forms::array_to_text)
            }
            (DataType::Interval(_) | DataType::Duration(_), to) if to.is_string() => {
                return Err(Error::unsupported("a cast of an interval to text").into());
            }
            (DataType::Duration(_), DataType::Interval(_)) => {
                wrap(&mut own.expr, |value| crate::times::to_interval().call(vec![value]))
            }
            // In a comparison, the cast would move to the other side.
            (from, to) if scale(&from) > scale(to) || to.is_string() && !from.is_string() => {
                wrap(&mut expression, opaque)
            }
            _ => {}
        },
        Expr::ScalarFunction(own) => match (own.func.name(), &mut own.args[..]) {
            ("ln" | "log" | "log10", numbers) => numbers.iter_mut().for_each(|number| wrap(number, positive)),

            // A negative index would count from the end.
            ("array_element", [_, index]) => wrap(index, |index| greatest(vec![index, lit(0_i64)])),
            ("array_slice", [_, first, last, ..]) => {
                wrap(first, |index| greatest(vec![index, lit(1_i64)]));
                wrap(last, |index| greatest(vec![index, lit(0_i64)]));
            }
            ("regexp_like" | "regexp_match" | "regexp_count", [_, pattern])
            | ("regexp_replace", [_, pattern, _])
                if has_type(pattern, DataType::Utf8) =>
            {
                dot_matches_all(pattern)
            }
            ("regexp_replace", [_, pattern, _, flags])
                if has_type(pattern, DataType::Utf8) && ["g", "i", "gi", "ig"].map(lit).contains(flags) =>
            {
                dot_matches_all(pattern)
            }
            ("date_part", [field, value])
                if *field == lit("epoch") && crate::times::is_interval(&value.get_type(schema)?) =>
            {
                expression = crate::times::interval_epoch().call(vec![std::mem::take(value)])
            }
            ("date_part", [_, value]) if matches!(value.get_type(schema)?, DataType::Duration(_)) => {
                wrap(value, |value| crate::times::to_interval().call(vec![value]))
            }
            _ => {}
        },
        _ => return Ok(Transformed::no(expression)),
    }
    Ok(Transformed::yes(expression))
}

impl AnalyzerRule for Corrections {
    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> Result<LogicalPlan> {
        rewrite_expressions(plan, &rewrite)
    }

    fn name(&self) -> &str {
        "corrections"
    }
}

/// Those that only this rule calls.
pub(crate) fn inserted_functions() -> Vec<ScalarUDF> {
    [opaque, positive, finite, to_text, unsigned_zero].map(crate::functions::called_by).into()
}

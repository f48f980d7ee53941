//! Chooses the common type of operands where DataFusion's would lose digits or range: it makes a double a decimal, and counts
//! timestamps in nanoseconds. This runs before its own coercion.

use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::binary::binary_numeric_coercion;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan, Projection, Union, cast};
use datafusion::optimizer::AnalyzerRule;
use datafusion::optimizer::analyzer::type_coercion::TypeCoercionRewriter;
use formats::data::decimal::Decimal;

use crate::arithmetic::rewrite_expressions;
use crate::times::{in_zone, interval_length, is_interval, with_seconds};
use crate::types::{TIMESTAMP, UTC};

#[derive(Debug)]
pub(crate) struct CommonTypes;

fn common_type(kinds: &[DataType]) -> Option<DataType> {
    let is_timestamp = |kind: &DataType| matches!(kind, DataType::Timestamp(..));
    let all = |fits: &dyn Fn(&DataType) -> bool| {
        kinds.iter().all(|kind| fits(kind) || kind.is_null() || kind.is_string())
    };
    if kinds.iter().any(DataType::is_floating)
        && kinds.iter().any(|kind| kind.is_decimal() || kind.is_integer())
        && all(&DataType::is_numeric)
    {
        return Some(DataType::Float64);
    }
    let has_zone = kinds.iter().any(|kind| matches!(kind, DataType::Timestamp(_, Some(_))));
    (kinds.iter().any(is_timestamp) && all(&|kind| is_timestamp(kind) || *kind == DataType::Date32))
        .then(|| if has_zone { in_zone(UTC) } else { TIMESTAMP })
}

/// Makes a quoted number a decimal with all its digits.
fn read_decimal(operand: &mut Expr) {
    if let Expr::Literal(ScalarValue::Utf8(Some(text)), _) = operand
        && let Ok(number) = text.trim().parse::<Decimal>()
        && let Ok(scale @ ..=38) = i8::try_from(number.scale)
    {
        *operand = cast(std::mem::take(operand), DataType::Decimal128(38, scale));
    }
}

fn unify(mut operands: Vec<&mut Expr>, is_comparison: bool, schema: &DFSchema) {
    let Ok(kinds) = operands.iter().map(|operand| operand.get_type(schema)).collect::<Result<Vec<_>>>()
    else {
        return;
    };
    if is_comparison && kinds.iter().any(is_interval) {
        return operands
            .into_iter()
            .for_each(|operand| *operand = interval_length().call(vec![std::mem::take(operand)]));
    }
    if kinds.iter().any(DataType::is_decimal) {
        operands.iter_mut().for_each(|operand| read_decimal(operand));
    }
    let Some(common) = common_type(&kinds) else { return };
    for (operand, _) in operands.into_iter().zip(kinds).filter(|(_, kind)| *kind != common) {
        if let Expr::Literal(ScalarValue::Utf8(Some(text)), _) = operand {
            *text = with_seconds(text);
        }
        *operand = cast(std::mem::take(operand), common.clone());
    }
}

fn rewrite(mut expression: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    match &mut expression {
        Expr::BinaryExpr(own) if own.op.negate().is_some() => {
            unify(vec![&mut own.left, &mut own.right], true, schema)
        }
        Expr::Between(own) => unify(vec![&mut own.expr, &mut own.low, &mut own.high], true, schema),
        Expr::InList(own) => unify(own.list.iter_mut().chain([&mut *own.expr]).collect(), true, schema),
        Expr::Case(own) => {
            let results = own.when_then_expr.iter_mut().map(|(_, result)| &mut **result);
            unify(results.chain(own.else_expr.as_deref_mut()).collect(), false, schema)
        }
        Expr::ScalarFunction(own)
            if ["coalesce", "nullif", "greatest", "least", "make_array"].contains(&own.name()) =>
        {
            unify(own.args.iter_mut().collect(), false, schema)
        }
        // The default of LAG and LEAD would be cast to the type of the value.
        Expr::WindowFunction(own) if ["lag", "lead"].contains(&own.fun.name()) => {
            if let [value, _, default] = &mut own.params.args[..]
                && let (kind, other) = (value.get_type(schema)?, default.get_type(schema)?)
                && !kind.is_floating()
                && !other.is_integer()
                && let Some(common) = binary_numeric_coercion(&kind, &other)
            {
                *value = cast(std::mem::take(value), common);
            }
        }
        _ => return Ok(Transformed::no(expression)),
    }
    Ok(Transformed::yes(expression))
}

fn unify_union(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let LogicalPlan::Union(mut union) = plan else { return plan.recompute_schema().map(Transformed::yes) };
    let common = |index| {
        common_type(&Vec::from_iter(
            union.inputs.iter().map(|input| input.schema().field(index).data_type().clone()),
        ))
    };
    let kinds: Vec<_> = (0..union.schema.fields().len()).map(common).collect();
    for input in union.inputs.iter_mut().filter(|_| kinds.iter().any(Option::is_some)) {
        let columns = input.schema().columns().into_iter().zip(&kinds).map(|(column, kind)| match kind {
            Some(kind) => {
                cast(Expr::Column(column.clone()), kind.clone()).alias_qualified(column.relation, column.name)
            }
            None => Expr::Column(column),
        });
        *input = Arc::new(LogicalPlan::Projection(Projection::try_new(columns.collect(), input.clone())?));
    }
    TypeCoercionRewriter::coerce_union(Union::try_new_with_loose_types(union.inputs)?).map(Transformed::yes)
}

impl AnalyzerRule for CommonTypes {
    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> Result<LogicalPlan> {
        rewrite_expressions(plan, &rewrite)?.transform_up_with_subqueries(unify_union).data()
    }

    fn name(&self) -> &str {
        "common_types"
    }
}

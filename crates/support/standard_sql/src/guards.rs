//! Lets a condition protect a division or a cast beside it, as in `qty > 0 AND total / qty > 1`.
//!
//! DataFusion reorders conditions, and computes each for a whole batch. So after its optimizer has run, the conditions
//! that can fail are put last, where they see only the rows that the other conditions have left undecided.

use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::{
    conjunction, merge_schema, split_binary_owned, split_conjunction_owned,
};
use datafusion::logical_expr::{
    BinaryExpr, Case, Expr, ExprSchemable, Filter, LogicalPlan, Operator, binary_expr, lit,
};
use datafusion::optimizer::{OptimizerConfig, OptimizerRule};

/// The most levels of AND and OR that are guarded. Each guarded level copies its operands.
const DEPTH_MAX: usize = 4;
/// The most conditions that can fail and get a filter of their own. Any further ones share the last filter.
const FILTERS_MAX: usize = 8;

fn has_text(kind: &DataType) -> bool {
    if let DataType::List(item) = kind { has_text(item.data_type()) } else { kind.is_string() }
}

/// Whether a step fails for ordinary values: zero, negative numbers, or text in another form.
fn can_fail(step: &Expr, schema: &DFSchema) -> bool {
    let is_text =
        |value: &Expr| value.any_column_refs() && value.get_type(schema).is_ok_and(|kind| has_text(&kind));
    match step {
        Expr::BinaryExpr(BinaryExpr { op: Operator::Divide | Operator::Modulo, right, .. }) => {
            right.any_column_refs()
        }
        Expr::Cast(cast) => is_text(&cast.expr) && !has_text(cast.field.data_type()),
        Expr::ScalarFunction(call) => match (call.name(), &call.args[..]) {
            ("divide" | "divide_interval", [_, divisor]) => divisor.any_column_refs(),
            ("positive" | "finite" | "sqrt" | "make_date" | "pg_json_array_elements" | "pg_to_date", _) => {
                true
            }
            (
                crate::arithmetic::NUMERIC
                | crate::text_forms::UUID
                | "pg_to_timestamp"
                | "to_instant"
                | "zone_read",
                [text, ..],
            ) => is_text(text),
            (name, [text, ..]) => name.starts_with("pg_json") && is_text(text),
            _ => false,
        },
        _ => false,
    }
}

/// Returns how many steps of an expression can fail. A guard has fewer than the condition that it protects.
pub(crate) fn risk(expression: &Expr, schema: &DFSchema) -> usize {
    let mut count = 0;
    let counted = expression.apply(|step| {
        count += usize::from(can_fail(step, schema));
        Ok(TreeNodeRecursion::Continue)
    });
    counted.expect("counting cannot fail");
    count
}

/// Rewrites each AND and OR in an expression to a CASE that evaluates the operands with the least risk first.
fn guarded(expression: Expr, schema: &DFSchema, depth: usize) -> Result<Expr> {
    if depth == DEPTH_MAX || risk(&expression, schema) == 0 {
        return Ok(expression);
    }
    let operator = match &expression {
        Expr::BinaryExpr(binary) if binary.op.is_logic_operator() && !expression.is_volatile() => binary.op,
        _ => {
            return expression.map_children(|part| guarded(part, schema, depth).map(Transformed::yes)).data();
        }
    };

    let mut operands = split_binary_owned(expression, operator);
    operands.sort_by_cached_key(|operand| risk(operand, schema));
    let operands = operands
        .into_iter()
        .map(|operand| guarded(operand, schema, depth + 1))
        .collect::<Result<Vec<_>>>()?;

    // One operand with this value decides the result.
    let deciding = Box::new(lit(operator == Operator::Or));
    let branches = operands[..operands.len() - 1]
        .iter()
        .map(|operand| (Box::new(operand.clone()), deciding.clone()))
        .collect();
    let whole = operands.into_iter().reduce(|left, right| binary_expr(left, operator, right));
    Ok(Expr::Case(Case::new(Some(deciding), branches, whole.map(Box::new))))
}

/// Splits a filter into a chain of filters: first all conditions that cannot fail, and then the others by rising risk.
fn split_filter(filter: Filter, schema: &DFSchema) -> Result<LogicalPlan> {
    let mut conditions = split_conjunction_owned(filter.predicate);
    conditions.sort_by_cached_key(|condition| risk(condition, schema));
    let mut risky =
        conditions.split_off(conditions.partition_point(|condition| risk(condition, schema) == 0));
    let last = risky.split_off(risky.len().min(FILTERS_MAX));

    let mut plan = Arc::unwrap_or_clone(filter.input);
    for condition in conjunction(conditions).into_iter().chain(risky).chain(conjunction(last)) {
        plan = LogicalPlan::Filter(Filter::try_new(guarded(condition, schema, 0)?, Arc::new(plan))?);
    }
    Ok(plan)
}

/// Guards all conditions of a plan. The plan must be optimized already, because the optimizer would undo the guards.
pub(crate) fn apply(plan: LogicalPlan) -> Result<LogicalPlan> {
    plan.transform_up_with_subqueries(|plan| {
        let schema = merge_schema(&plan.inputs());
        let names = NamePreserver::new(&plan);
        match plan {
            LogicalPlan::Filter(filter) if risk(&filter.predicate, &schema) > 0 => {
                split_filter(filter, &schema).map(Transformed::yes)
            }
            LogicalPlan::TableScan(_) => Ok(Transformed::no(plan)),
            _ => plan.map_expressions(|expression| {
                let name = names.save(&expression);
                Ok(Transformed::yes(name.restore(guarded(expression, &schema, 0)?)))
            }),
        }
    })
    .data()
}

/// Wraps the optimizer rule that computes repeated expressions ahead. The rule is skipped if it could move an
/// expression before its guard.
#[derive(Debug)]
pub(crate) struct UnlessGuarded(pub(crate) Arc<dyn OptimizerRule + Send + Sync>);

impl OptimizerRule for UnlessGuarded {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        let has_risk = plan.exists(|step| {
            Ok(matches!(step, LogicalPlan::Filter(filter) if risk(&filter.predicate, filter.input.schema()) > 0))
        })?;
        if has_risk { Ok(Transformed::no(plan)) } else { self.0.rewrite(plan, config) }
    }
}

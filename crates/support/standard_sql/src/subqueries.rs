//! Subqueries in expressions. DataFusion turns the common ones into joins. The others it refuses, or it evaluates IN
//! with only two truth values, so those are rewritten first:
//!
//! - IN, ANY and ALL become EXISTS, with explicit tests for nulls.
//! - Any other subquery is computed once for each distinct value of its outer columns, and joined: see [`dependent_join`].

mod dependent_join;

use std::sync::Arc;

use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema, ExprSchema, JoinType, Result, ScalarValue};
use datafusion::logical_expr::expr::{Exists, InSubquery, SetComparison, SetQuantifier};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::{
    conjunction, merge_schema, split_conjunction, split_conjunction_owned,
};
use datafusion::logical_expr::{
    BinaryExpr, Expr, Filter, LogicalPlan, LogicalPlanBuilder, Operator, Subquery, binary_expr, exists, lit,
    when,
};
use datafusion::optimizer::AnalyzerRule;

use crate::error::Error;
pub(crate) use dependent_join::inserted_functions;

/// The most operators that the rule visits. The rewrites copy parts of the plan, so nested subqueries multiply its
/// size.
const OPERATORS_MAX: usize = 5000;

#[derive(Debug)]
pub(crate) struct Subqueries;

impl AnalyzerRule for Subqueries {
    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> Result<LogicalPlan> {
        let mut rewriter = Rewriter::default();
        plan.transform_down_with_subqueries(|plan| rewriter.operator(plan)).data()
    }

    fn name(&self) -> &str {
        "subqueries"
    }
}

fn subquery_of(expression: &Expr) -> Option<&Subquery> {
    match expression {
        Expr::ScalarSubquery(subquery)
        | Expr::Exists(Exists { subquery, .. })
        | Expr::InSubquery(InSubquery { subquery, .. })
        | Expr::SetComparison(SetComparison { subquery, .. }) => Some(subquery),
        _ => None,
    }
}

/// Visits all parts of the expressions of one operator.
fn visit_expressions(plan: &LogicalPlan, visit: &mut dyn FnMut(&Expr)) {
    plan.apply_expressions(|expression| {
        expression.apply(|part| {
            visit(part);
            Ok(TreeNodeRecursion::Continue)
        })
    })
    .expect("the visitor does not fail");
}

pub(crate) fn has_subqueries(plan: &LogicalPlan) -> bool {
    let mut found = false;
    visit_expressions(plan, &mut |part| found |= subquery_of(part).is_some());
    found
}

/// Returns the columns of enclosing queries that a plan uses, also in its own subqueries.
pub(crate) fn outer_columns(plan: &LogicalPlan) -> Vec<Column> {
    let inputs = plan.inputs();
    let mut found: Vec<Column> = inputs.iter().flat_map(|input| outer_columns(input)).collect();
    let is_outer = |column: &Column| !inputs.iter().any(|input| input.schema().has_column(column));
    visit_expressions(plan, &mut |part| match part {
        Expr::OuterReferenceColumn(_, column) => found.push(column.clone()),
        _ => found.extend(
            subquery_of(part).into_iter().flat_map(|inner| outer_columns(&inner.subquery)).filter(is_outer),
        ),
    });
    found.sort();
    found.dedup();
    found
}

/// Whether the outer columns occur only in a filter at the top, which DataFusion moves into a join.
fn is_simple(plan: &LogicalPlan) -> bool {
    match plan {
        _ if has_subqueries(plan) => false,
        LogicalPlan::Projection(projection) => {
            !plan.contains_outer_reference() && is_simple(&projection.input)
        }
        LogicalPlan::Filter(filter) => {
            outer_columns(&filter.input).is_empty()
                && !outer_columns(plan).iter().any(|column| plan.schema().has_column(column))
        }
        _ => false,
    }
}

/// Whether a subquery aggregates the rows whose columns equal outer columns, and gives null if there are no such rows.
/// DataFusion turns this form into a join correctly.
fn is_simple_aggregate(plan: &LogicalPlan) -> bool {
    let LogicalPlan::Projection(projection) = plan else { return false };
    let LogicalPlan::Aggregate(aggregate) = &*projection.input else { return false };
    let LogicalPlan::Filter(filter) = &*aggregate.input else { return false };
    let is_key = |condition: &Expr| match condition {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) => matches!(
            (&**left, &**right),
            (Expr::Column(_), Expr::OuterReferenceColumn(..))
                | (Expr::OuterReferenceColumn(..), Expr::Column(_))
        ),
        _ => false,
    };
    let is_null_if_empty = |call: &Expr| match call.clone().unalias() {
        Expr::AggregateFunction(call) => ["min", "max", "sum", "avg"].contains(&call.func.name()),
        _ => false,
    };

    aggregate.group_expr.is_empty()
        && aggregate.aggr_expr.iter().all(is_null_if_empty)
        && [plan, &projection.input]
            .iter()
            .all(|operator| !operator.contains_outer_reference() && !has_subqueries(operator))
        && split_conjunction(&filter.predicate)
            .into_iter()
            .all(|condition| !condition.contains_outer() || is_key(condition))
        && is_simple(&aggregate.input)
}

pub(crate) fn columns(schema: &DFSchema) -> Vec<Expr> {
    schema.columns().into_iter().map(Expr::Column).collect()
}

pub(crate) fn filter(input: LogicalPlan, condition: Expr) -> Result<LogicalPlan> {
    Filter::try_new(condition, Arc::new(input)).map(LogicalPlan::Filter)
}

pub(crate) fn project(input: LogicalPlan, expressions: Vec<Expr>) -> Result<LogicalPlan> {
    datafusion::logical_expr::Projection::try_new(expressions, Arc::new(input)).map(LogicalPlan::Projection)
}

fn only_column(plan: &LogicalPlan) -> Result<Expr> {
    let only = <[Expr; 1]>::try_from(columns(plan.schema())).map(|[column]| column);
    Ok(only.map_err(|_| Error::new("42601", "subquery must return only one column"))?)
}

/// The operator whose expressions are being rewritten.
struct Host {
    is_filter: bool,
    /// The columns of all inputs.
    schema: DFSchema,
    inputs: Vec<LogicalPlan>,
    /// Each input, with the subqueries that have been joined to it so far.
    joined: Vec<LogicalPlan>,
}

impl Host {
    fn of(plan: &LogicalPlan) -> Self {
        let inputs: Vec<LogicalPlan> = plan.inputs().into_iter().cloned().collect();
        Self {
            is_filter: matches!(plan, LogicalPlan::Filter(_)),
            schema: merge_schema(&plan.inputs()),
            joined: inputs.clone(),
            inputs,
        }
    }
}

#[derive(Default)]
struct Rewriter {
    /// How many operators have been visited.
    operators: usize,
    /// How many unique names have been given out.
    names: usize,
}

impl Rewriter {
    fn unique_name(&mut self) -> String {
        self.names += 1;
        format!("__subquery_{}", self.names)
    }

    /// Rewrites the subqueries in the expressions of one operator.
    fn operator(&mut self, plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
        self.operators += 1;
        if self.operators.max(self.names) > OPERATORS_MAX {
            return Err(Error::too_complex(OPERATORS_MAX, "operators").into());
        }

        if let LogicalPlan::Join(join) = &plan
            && needs_dependent_join(join)?
        {
            return self.lateral_join(join).map(Transformed::yes);
        }
        if !has_subqueries(&plan) {
            return Ok(Transformed::no(plan));
        }

        // The condition of an inner join becomes a filter above it, whose subqueries can use the columns of both sides.
        let plan = match plan {
            LogicalPlan::Join(mut join) if join.join_type == JoinType::Inner && join.filter.is_some() => {
                let condition = join.filter.take().expect("it was checked");
                filter(LogicalPlan::Join(join), condition)?
            }
            other => other,
        };

        let output = columns(plan.schema());
        let names = NamePreserver::new(&plan);

        // The host has the operator's inputs, to which the subqueries are joined as they are rewritten.
        let mut host = Host::of(&plan);
        let plan = plan.map_expressions(|expression| {
            let name = names.save(&expression);

            // Each condition of a filter's AND is rewritten on its own, because DataFusion can itself join a subquery
            // that is a whole condition.
            let parts = if host.is_filter { split_conjunction_owned(expression) } else { vec![expression] };
            let parts =
                parts.into_iter().map(|part| self.expression(part, &mut host)).collect::<Result<Vec<_>>>()?;

            // A projection that is told of a change derives its schema at once, from an input that lacks the joined columns yet.
            Ok(Transformed::no(name.restore(conjunction(parts).expect("there is a part"))))
        })?;

        // The joined inputs have more columns, which the operator must not pass on.
        let mut joined = host.joined.into_iter();
        let plan = plan
            .data
            .map_children(|_| Ok(Transformed::yes(joined.next().expect("there is one for each"))))?;
        let plan = plan.data.recompute_schema()?;
        Ok(Transformed::yes(if plan.schema().fields().len() == output.len() {
            plan
        } else {
            project(plan, output)?
        }))
    }

    /// Rewrites one expression of an operator. For a filter, that is one of the conditions that AND joins.
    fn expression(&mut self, whole: Expr, host: &mut Host) -> Result<Expr> {
        if host.is_filter && is_semi_join(&whole) {
            return Ok(whole);
        }

        // As a whole condition, an unknown result counts as false, so the test for nulls is not needed.
        let whole = match as_any(&whole) {
            Some((value, operator, inner, false)) if host.is_filter => {
                self.any(value.clone(), operator, inner, &host.schema)?.0
            }
            _ => whole,
        };

        // Any other IN, ANY or ALL becomes a CASE over EXISTS subqueries, with three truth values.
        let expanded = whole.transform_up(|part| {
            let Some((value, operator, inner, is_negated)) = as_any(&part) else {
                return Ok(Transformed::no(part));
            };
            let (is_true, is_unknown) = self.any(value.clone(), operator, inner, &host.schema)?;
            let any = when(is_true, lit(true))
                .when(is_unknown, lit(ScalarValue::Boolean(None)))
                .otherwise(lit(false))?;
            Ok(Transformed::yes(if is_negated { !any } else { any }))
        })?;

        expanded.data.transform_up(|part| self.join_if_unsupported(part, host)).data()
    }

    /// Replaces an EXISTS or scalar subquery by a join with an input of its operator, unless DataFusion handles the subquery itself.
    fn join_if_unsupported(&mut self, part: Expr, host: &mut Host) -> Result<Transformed<Expr>> {
        let Some(inner) = subquery_of(&part).map(|inner| inner.subquery.clone()) else {
            return Ok(Transformed::no(part));
        };
        let outer = outer_columns(&inner);
        let is_supported = match part {
            Expr::Exists(_) => host.is_filter && is_simple(&inner) && !outer.is_empty(),
            _ => outer.is_empty() || host.is_filter && is_simple_aggregate(&inner),
        };
        if is_supported {
            return Ok(Transformed::no(part));
        }

        // A subquery in the condition of an outer join may use the columns of only one side.
        let side =
            host.inputs.iter().position(|input| outer.iter().all(|column| input.schema().has_column(column)));
        let side = side.ok_or_else(|| Error::unsupported("a subquery in this place"))?;
        self.join(&host.inputs[side], &mut host.joined[side], &part, &outer).map(Transformed::yes)
    }

    /// Returns two conditions for `value operator ANY (rows)`: whether it is true, and whether it is unknown if it is
    /// not true.
    fn any(
        &mut self,
        value: Expr,
        operator: Operator,
        rows: &Subquery,
        schema: &DFSchema,
    ) -> Result<(Expr, Expr)> {
        let item = only_column(&rows.subquery)?.alias("item");
        let (rows, item, correlation) = match &*rows.subquery {
            // The comparison is added to the subquery's own filter, so that the subquery keeps a form that DataFusion
            // can join.
            LogicalPlan::Projection(above)
                if let LogicalPlan::Filter(below) = &*above.input
                    && is_simple(&rows.subquery)
                    && below.predicate.contains_outer()
                    && !value.exists(|part| Ok(subquery_of(part).is_some()))? =>
            {
                (
                    (*below.input).clone(),
                    above.expr[0].clone().unalias_nested().data,
                    Some(below.predicate.clone()),
                )
            }
            other => {
                let rows = LogicalPlanBuilder::from(project(other.clone(), vec![item])?)
                    .alias(self.unique_name())?
                    .build()?;
                let item = only_column(&rows)?;
                (rows, item, None)
            }
        };

        // The value moves into the subquery, where its columns are outer columns.
        let outer = value.clone().transform_up(|part| match part {
            Expr::Column(column) => Ok(Transformed::yes(Expr::OuterReferenceColumn(
                schema.field_from_column(&column)?.clone(),
                column,
            ))),
            other => Ok(Transformed::no(other)),
        })?;

        let has = |condition: Expr| {
            filter(rows.clone(), correlation.iter().cloned().fold(condition, Expr::and))
                .map(|rows| exists(Arc::new(rows)))
        };

        // The result is unknown if the subquery has a null, or if the value is null and the subquery has any row.
        let is_unknown = has(item.clone().is_null())?.or(value.is_null().and(has(lit(true))?));
        Ok((has(binary_expr(outer.data, operator, item))?, is_unknown))
    }
}

/// Whether the right side of a join is a LATERAL subquery that DataFusion cannot turn into a join.
fn needs_dependent_join(join: &datafusion::logical_expr::Join) -> Result<bool> {
    let outer = outer_columns(&join.right);
    if outer.is_empty()
        || !outer.iter().all(|column| join.left.schema().has_column(column))
        || !matches!(join.join_type, JoinType::Inner | JoinType::Left)
    {
        return Ok(false);
    }

    let is_equality =
        |condition: &Expr| matches!(condition, Expr::BinaryExpr(BinaryExpr { op: Operator::Eq, .. }));
    Ok(join.right.exists(|plan| Ok(matches!(plan, LogicalPlan::Subquery(_))))?
        && join.right.exists(|plan| {
            Ok(match plan {
                LogicalPlan::Limit(_) | LogicalPlan::Unnest(_) => !outer_columns(plan).is_empty(),
                LogicalPlan::Filter(filter) => split_conjunction(&filter.predicate)
                    .into_iter()
                    .any(|part| part.contains_outer() && !is_equality(part)),
                _ => false,
            })
        })?)
}

/// Whether a whole condition of a filter is an IN that DataFusion gets right, because an unknown result counts as
/// false there.
fn is_semi_join(condition: &Expr) -> bool {
    matches!(condition, Expr::InSubquery(InSubquery { expr, subquery, negated: false })
        if matches!(**expr, Expr::Column(_)) && outer_columns(&subquery.subquery).is_empty())
}

/// Reads IN, ANY and ALL as an ANY that may be negated. Returns the value, the operator, the subquery, and whether the
/// ANY is negated.
fn as_any(expression: &Expr) -> Option<(&Expr, Operator, &Subquery, bool)> {
    match expression {
        Expr::InSubquery(membership) => {
            Some((&membership.expr, Operator::Eq, &membership.subquery, membership.negated))
        }
        Expr::SetComparison(comparison) if comparison.quantifier == SetQuantifier::Any => {
            Some((&comparison.expr, comparison.op, &comparison.subquery, false))
        }
        Expr::SetComparison(comparison) => {
            Some((&comparison.expr, comparison.op.negate()?, &comparison.subquery, true))
        }
        _ => None,
    }
}

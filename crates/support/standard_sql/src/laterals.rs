//! Computes a LATERAL subquery without FROM, such as a function that returns rows, on each row of the tables before it. This runs
//! before all other rules.

use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::common::{Column, DFSchema, JoinType, Result, ScalarValue};
use datafusion::functions_nested::expr_fn::array_length;
use datafusion::logical_expr::{Expr, ExprSchemable, Join, LogicalPlan, LogicalPlanBuilder, lit, when};
use datafusion::optimizer::AnalyzerRule;

use crate::subqueries::{columns, filter, has_subqueries, outer_columns, project};

#[derive(Debug)]
pub(crate) struct Laterals;

/// Whether a plan reads no table, and only computes columns and unnests them.
fn is_function(plan: &LogicalPlan) -> bool {
    match plan {
        _ if has_subqueries(plan) => false,
        LogicalPlan::EmptyRelation(empty) => empty.produce_one_row,
        LogicalPlan::Subquery(_) | LogicalPlan::SubqueryAlias(_) | LogicalPlan::Projection(_) => {
            is_function(plan.inputs()[0])
        }
        LogicalPlan::Unnest(unnest) => {
            unnest.struct_type_columns.is_empty()
                && unnest.list_type_columns.iter().all(|(_, list)| list.depth == 1)
                && unnest.dependency_indices.iter().copied().eq(0..unnest.input.schema().fields().len())
                && is_function(&unnest.input)
        }
        _ => false,
    }
}

/// Gives an empty array one null, for the row that an outer join keeps.
fn or_null_element(array: Expr, schema: &DFSchema) -> Result<Expr> {
    let DataType::List(item) = array.get_type(schema)? else { return Ok(array) };
    let null =
        ScalarValue::new_list_nullable(&[ScalarValue::try_new_null(item.data_type())?], item.data_type());
    when(array_length(array.clone()).gt(lit(0_u64)), array).otherwise(lit(ScalarValue::List(null)))
}

/// The left side of a join, while the operators of its right side are put on top of it.
struct Graft {
    plan: LogicalPlan,
    is_outer: bool,
    /// The columns that hold the elements of the unnested arrays.
    elements: Vec<Expr>,
}

impl Graft {
    /// Puts the operators of `right` on top of the plan, from the bottom up. Returns the expression that computes each
    /// column of `right`.
    fn add(&mut self, right: &LogicalPlan) -> Result<Vec<Expr>> {
        // The leaf of a subquery without FROM has no columns.
        let Some(input) = right.inputs().pop() else { return Ok(Vec::new()) };
        let mut values = self.add(input)?;
        match right {
            LogicalPlan::Projection(projection) => {
                let substitute = |part| {
                    Ok(Transformed::yes(match part {
                        Expr::Alias(alias) => *alias.expr,
                        Expr::Column(column) => values[input.schema().index_of_column(&column)?].clone(),
                        Expr::OuterReferenceColumn(_, column) if self.plan.schema().has_column(&column) => {
                            Expr::Column(column)
                        }
                        other => other,
                    }))
                };
                return projection
                    .expr
                    .iter()
                    .map(|value| value.clone().transform_up(substitute).data())
                    .collect();
            }
            LogicalPlan::Unnest(unnest) => {
                // Each array becomes a new column beside those of the left side, so that it can be unnested there.
                let mut all = columns(self.plan.schema());
                let mut unnested = Vec::new();
                for (index, _) in &unnest.list_type_columns {
                    let column = Column::from_name(format!("__element_{}", all.len()));
                    let mut array = std::mem::replace(&mut values[*index], Expr::Column(column.clone()));

                    // An outer join keeps the row of an empty array, so that array gets one null element.
                    if self.is_outer {
                        array = or_null_element(array, self.plan.schema())?;
                    }
                    all.push(array.alias(&column.name));
                    unnested.push(column);
                }

                self.elements = unnested.iter().cloned().map(Expr::Column).collect();

                // The recursion options name the subquery's own columns, which the new plan does not have.
                let mut options = unnest.options.clone();
                options.recursions.clear();
                let arrays = LogicalPlanBuilder::from(project(std::mem::take(&mut self.plan), all)?);
                self.plan = arrays.unnest_columns_with_options(unnested, options)?.build()?;
            }

            // Any other operator passes its columns on unchanged.
            _ => {}
        }
        Ok(values)
    }
}

/// Replaces a join with a LATERAL function by operators on its left side. Returns `None` for a join that is left to
/// the rules for subqueries.
fn rewrite(join: &Join) -> Result<Option<LogicalPlan>> {
    let condition = join.filter.clone().filter(|condition| *condition != lit(true));
    let is_outer = join.join_type == JoinType::Left && condition.is_none();
    if !(is_outer || join.join_type == JoinType::Inner)
        || !is_function(&join.right)
        || outer_columns(&join.right).is_empty()
    {
        return Ok(None);
    }

    let mut graft = Graft { plan: Arc::unwrap_or_clone(join.left.clone()), is_outer, elements: Vec::new() };
    let values = graft.add(&join.right)?;
    // For an empty array, an outer join must give nulls in all columns of its right side. That holds only for the
    // elements themselves.
    if is_outer && !graft.elements.is_empty() && !values.iter().all(|value| graft.elements.contains(value)) {
        return Ok(None);
    }

    let named = values
        .into_iter()
        .zip(join.right.schema().columns())
        .map(|(value, column)| value.alias_qualified(column.relation, column.name));
    let joined = project(graft.plan, columns(join.left.schema()).into_iter().chain(named).collect())?;
    condition.into_iter().try_fold(joined, filter).map(Some)
}

impl AnalyzerRule for Laterals {
    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> Result<LogicalPlan> {
        let rewritten = plan.transform_up_with_subqueries(|plan| match &plan {
            LogicalPlan::Join(join) if let Some(joined) = rewrite(join)? => Ok(Transformed::yes(joined)),
            _ => Ok(Transformed::no(plan)),
        });
        rewritten.data()
    }

    fn name(&self) -> &str {
        "laterals"
    }
}

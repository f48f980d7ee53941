//! Hides the constant columns of an outer join's optional side. DataFusion takes them for constant above the join too, where they
//! can be null, and then leaves them out of sorts and groups.

use std::sync::Arc;

use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::common::{JoinType, Result};
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_expr::{PhysicalExpr, ScalarFunctionExpr};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::joins::{HashJoinExec, NestedLoopJoinExec, SortMergeJoinExec};
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::{ExecutionPlan, ExecutionPlanProperties};

type Plan = Arc<dyn ExecutionPlan>;

#[derive(Debug)]
pub(crate) struct HideConstants;

/// Passes each constant column through a function that also takes a random number and ignores it. DataFusion then no
/// longer knows that the column is constant.
fn hide(input: &Plan, options: &ConfigOptions) -> Result<Plan> {
    if input.equivalence_properties().constants().is_empty() {
        return Ok(input.clone());
    }

    let schema = input.schema();
    let options = Arc::new(options.clone());
    let mut columns = Vec::new();
    for (index, field) in schema.fields().iter().enumerate() {
        let mut column: Arc<dyn PhysicalExpr> = Arc::new(Column::new(field.name(), index));
        if input.equivalence_properties().is_expr_constant(&column).is_some() {
            let random = ScalarFunctionExpr::try_new(
                datafusion::functions::math::random(),
                Vec::new(),
                &schema,
                options.clone(),
            )?;
            let function = Arc::new(crate::corrections::identity("varying"));
            column = Arc::new(ScalarFunctionExpr::new(
                "varying",
                function,
                vec![column, Arc::new(random)],
                field.clone(),
                options.clone(),
            ));
        }
        columns.push((column, field.name().clone()));
    }
    Ok(Arc::new(ProjectionExec::try_new(columns, input.clone())?))
}

impl PhysicalOptimizerRule for HideConstants {
    fn optimize(&self, plan: Plan, options: &ConfigOptions) -> Result<Plan> {
        plan.transform_up(|plan| {
            let kind = (plan.downcast_ref::<HashJoinExec>().map(|join| join.join_type))
                .or_else(|| plan.downcast_ref::<SortMergeJoinExec>().map(|join| join.join_type))
                .or_else(|| plan.downcast_ref::<NestedLoopJoinExec>().map(|join| *join.join_type()));
            let mut optional = match kind {
                Some(JoinType::Left) => [false, true],
                Some(JoinType::Right) => [true, false],
                Some(JoinType::Full) => [true, true],
                _ => return Ok(Transformed::no(plan)),
            }
            .into_iter();

            plan.map_children(|input| match optional.next() {
                Some(true) => hide(&input, options).map(Transformed::yes),
                _ => Ok(Transformed::no(input)),
            })
        })
        .data()
    }

    fn name(&self) -> &str {
        "hide_constants"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

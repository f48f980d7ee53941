//! Keeps DataFusion from using functional dependencies. Above a join, DataFusion takes a part of the keys of a GROUP
//! BY for unique, and then drops the other keys from later groups and sorts. No table here has constraints, so little
//! is lost.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use datafusion::common::tree_node::Transformed;
use datafusion::common::{FunctionalDependencies, Result};
use datafusion::logical_expr::planner::{
    PlannedRelation, RelationPlanner, RelationPlannerContext, RelationPlanning,
};
use datafusion::logical_expr::{
    Aggregate, Distinct, DistinctOn, Join, LogicalPlan, Projection, SubqueryAlias, Unnest, Window,
};
use datafusion::optimizer::{Optimizer, OptimizerConfig, OptimizerRule};
use datafusion::sql::sqlparser::ast::TableFactor;

/// Removes the functional dependencies from the schema of one operator.
fn forget(mut plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    if let LogicalPlan::Aggregate(Aggregate { schema, .. })
    | LogicalPlan::Distinct(Distinct::On(DistinctOn { schema, .. }))
    | LogicalPlan::Join(Join { schema, .. })
    | LogicalPlan::Projection(Projection { schema, .. })
    | LogicalPlan::SubqueryAlias(SubqueryAlias { schema, .. })
    | LogicalPlan::Unnest(Unnest { schema, .. })
    | LogicalPlan::Window(Window { schema, .. }) = &mut plan
        && !schema.functional_dependencies().is_empty()
    {
        *schema = Arc::new((**schema).clone().with_functional_dependencies(FunctionalDependencies::empty())?);
        return Ok(Transformed::yes(plan));
    }
    Ok(Transformed::no(plan))
}

/// Removes functional dependencies, both from each relation in FROM while it is planned, and as a rule of the
/// optimizer.
#[derive(Debug, Default)]
pub(crate) struct ForgetDependencies {
    /// Whether the next relation is one that this planner has just passed on. DataFusion offers that relation to this
    /// planner again, which must then leave it to the default planner.
    is_delegating: AtomicBool,
}

impl RelationPlanner for ForgetDependencies {
    fn plan_relation(
        &self,
        relation: TableFactor,
        context: &mut dyn RelationPlannerContext,
    ) -> Result<RelationPlanning> {
        if self.is_delegating.fetch_not(Ordering::Relaxed) {
            return Ok(RelationPlanning::Original(relation.into()));
        }
        Ok(RelationPlanning::Planned(
            PlannedRelation::new(forget(context.plan(relation)?)?.data, None).into(),
        ))
    }
}

impl OptimizerRule for ForgetDependencies {
    fn name(&self) -> &str {
        "forget_dependencies"
    }

    fn rewrite(&self, plan: LogicalPlan, _: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        plan.transform_up_with_subqueries(forget)
    }
}

/// Returns the rules of the logical optimizer. Any rule may derive dependencies again, so [`ForgetDependencies`] runs
/// before each.
pub(crate) fn optimizer_rules() -> Vec<Arc<dyn OptimizerRule + Send + Sync>> {
    Optimizer::new()
        .rules
        .into_iter()
        .map(|rule| {
            if rule.name() == "common_sub_expression_eliminate" {
                Arc::new(crate::guards::UnlessGuarded(rule))
            } else {
                rule
            }
        })
        .chain([Arc::new(crate::distinct_counts::DistinctCounts) as _])
        .flat_map(|rule| [Arc::new(ForgetDependencies::default()) as _, rule])
        .collect()
}

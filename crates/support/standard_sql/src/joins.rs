//! Replaces a hash join, which cannot spill, by a sort-merge join when its build side may not fit into memory.
//!
//! [Passes](crate::passes) are faster than a sort, but fail if too many rows share a key. So a join is left to passes
//! only if the query could then start again, because it has returned no row yet.

use std::sync::Arc;

use datafusion::arrow::compute::SortOptions;
use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::joins::{HashJoinExec, SortMergeJoinExec};
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::statistics::{StatisticsArgs, StatisticsContext};

/// What a row costs in the hash table, and the assumed size of a string or nested value.
const ENTRY_BYTES: usize = 32;

#[derive(Debug)]
pub(crate) struct SpillingJoins {
    /// A hash join stays one only if its hash table is estimated to need fewer bytes than this.
    pub(crate) build_bytes: usize,
}

/// Estimates the size of a hash table with the rows of a plan. Returns `None` if the number of rows is unknown.
pub(crate) fn estimated_bytes(plan: &dyn ExecutionPlan) -> Result<Option<usize>> {
    let schema = plan.schema();
    let width: usize =
        schema.fields().iter().map(|field| field.data_type().primitive_width().unwrap_or(ENTRY_BYTES)).sum();
    let statistics = StatisticsContext::new().compute(plan, &StatisticsArgs::new())?;
    Ok(statistics.num_rows.get_value().map(|rows| rows.saturating_mul(width + ENTRY_BYTES)))
}

/// Whether all joins of a plan end before the plan returns its first row.
fn is_blocking(plan: &Arc<dyn ExecutionPlan>) -> bool {
    let inputs = plan.children();
    plan.downcast_ref::<AggregateExec>().is_some()
        || plan.downcast_ref::<SortExec>().is_some()
        || (inputs.len() == 1 || plan.name() == "ScalarSubqueryExec") && is_blocking(inputs[0])
}

impl PhysicalOptimizerRule for SpillingJoins {
    fn optimize(&self, plan: Arc<dyn ExecutionPlan>, _: &ConfigOptions) -> Result<Arc<dyn ExecutionPlan>> {
        let passes = if is_blocking(&plan) { crate::passes::PASSES_MAX / 2 } else { 1 };
        plan.transform_up(|plan| {
            let Some(join) = plan
                .downcast_ref::<HashJoinExec>()
                .filter(|join| !join.null_aware && join.projection.is_none())
            else {
                return Ok(Transformed::no(plan));
            };

            // A later rule of DataFusion swaps the sides, so that the hash table is built from the smaller one.
            let smaller = estimated_bytes(&*join.left)?.min(estimated_bytes(&*join.right)?);
            if smaller.unwrap_or(0) / passes < self.build_bytes {
                return Ok(Transformed::no(plan));
            }

            let merge = SortMergeJoinExec::try_new(
                join.left.clone(),
                join.right.clone(),
                join.on.clone(),
                join.filter.clone(),
                join.join_type,
                vec![SortOptions::default(); join.on.len()],
                join.null_equality,
            )?;
            Ok(Transformed::yes(Arc::new(merge) as _))
        })
        .data()
    }

    fn name(&self) -> &str {
        "spilling_joins"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

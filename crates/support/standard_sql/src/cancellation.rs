//! Lets a canceled query stop inside a join. DataFusion's operators yield only at a scan, and a join can work for hours between two.

use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::coop::CooperativeExec;

use crate::error::Error;
use crate::functions::columnar;

pub(crate) fn canceled() -> Error {
    Error::new("57014", "The query was canceled.")
}

/// Makes the join conditions of an optimized plan fail once the query is canceled. This stops a join that compares
/// many rows but returns few.
pub(crate) fn check_in_conditions(
    plan: LogicalPlan,
    is_canceled: impl Fn() -> bool + Send + Sync + 'static,
) -> Result<LogicalPlan> {
    let checked = columnar(
        "unless_canceled",
        1,
        |_| DataType::Boolean,
        move |call| {
            if is_canceled() {
                Err(canceled().into())
            } else {
                call.args[0].cast_to(&DataType::Boolean, None)
            }
        },
    );

    plan.transform_up_with_subqueries(|mut plan| {
        if let LogicalPlan::Join(join) = &mut plan {
            join.filter = join.filter.take().map(|condition| checked.call(vec![condition]));
        }
        Ok(Transformed::yes(plan))
    })
    .data()
}

/// The rule that lets the runtime take over between the batches of a join. This stops a join that returns many rows.
#[derive(Debug)]
pub(crate) struct YieldAfterJoins;

impl PhysicalOptimizerRule for YieldAfterJoins {
    fn optimize(&self, plan: Arc<dyn ExecutionPlan>, _: &ConfigOptions) -> Result<Arc<dyn ExecutionPlan>> {
        plan.transform_up(|plan| match plan.name().ends_with("JoinExec") {
            true => Ok(Transformed::yes(Arc::new(CooperativeExec::new(plan)) as _)),
            false => Ok(Transformed::no(plan)),
        })
        .data()
    }

    fn name(&self) -> &str {
        "yield_after_joins"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

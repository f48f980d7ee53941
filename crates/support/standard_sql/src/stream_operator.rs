//! A physical operator from a closure, which takes the place of one of DataFusion's after all its rules have run.

use std::fmt;
use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::common::Result;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};
use futures_util::stream::BoxStream;

pub(crate) type Plan = Arc<dyn ExecutionPlan>;
pub(crate) type Batches = BoxStream<'static, Result<RecordBatch>>;
type Run = dyn Fn(Plan, usize, Arc<TaskContext>) -> Result<Batches> + Send + Sync;

/// Returns an operator to use in place of `original`, with the same properties. `run` gets the input and a partition's
/// number, and must return the rows that this partition of `original` would have.
pub(crate) fn replace(
    original: &Plan,
    name: &'static str,
    input: Plan,
    run: impl Fn(Plan, usize, Arc<TaskContext>) -> Result<Batches> + Send + Sync + 'static,
) -> Plan {
    Arc::new(Operator { name, input, properties: original.properties().clone(), run: Arc::new(run) })
}

#[derive(Clone)]
struct Operator {
    name: &'static str,
    input: Plan,
    properties: Arc<PlanProperties>,
    run: Arc<Run>,
}

impl fmt::Debug for Operator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

impl DisplayAs for Operator {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

impl ExecutionPlan for Operator {
    fn name(&self) -> &str {
        self.name
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Plan> {
        vec![&self.input]
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(self: Arc<Self>, mut children: Vec<Plan>) -> Result<Plan> {
        Ok(Arc::new(Self { input: children.swap_remove(0), ..Arc::unwrap_or_clone(self) }))
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        Ok(Box::pin(RecordBatchStreamAdapter::new(
            self.schema(),
            (self.run)(self.input.clone(), partition, context)?,
        )))
    }
}

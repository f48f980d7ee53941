//! DataFusion's sort, hash aggregate and joins for another dialect, whose values Arrow's types cannot all hold. A row is an entry: a
//! key that compares as bytes, and a value that only the caller's functions read.
//!
//! Each plan is built when the size of its input is known, and runs on the calling thread, outside any asynchronous runtime.

mod aggregate;
mod input;
mod join;
mod output;
mod sort;

use std::path::Path;
use std::sync::Arc;

pub use aggregate::{Aggregate, AggregateFunction};
use datafusion::execution::TaskContext;
use datafusion::execution::runtime_env::RuntimeEnv;
use datafusion::physical_plan::metrics::{ExecutionPlanMetricsSet, SpillMetrics};
use datafusion::prelude::SessionConfig;
pub use join::{Join, JoinCondition, JoinSink};
pub use output::Output;
pub use sort::Sort;

use crate::error::Result;
use crate::memory::Pool;

/// What the plans of one query share.
#[derive(Clone)]
pub struct Operators {
    environment: RuntimeEnv,
    spills: SpillMetrics,
    is_canceled: Arc<dyn Fn() -> bool + Send + Sync>,
}

impl Operators {
    /// Returns the shared state for a query whose spill files may have `spill_bytes` together.
    ///
    /// # Errors
    /// The directory is not writable.
    pub fn new(
        spill_directory: &Path,
        spill_bytes: u64,
        is_canceled: Arc<dyn Fn() -> bool + Send + Sync>,
    ) -> Result<Self> {
        let environment = crate::session::spilling_to(spill_directory, spill_bytes).build()?;
        Ok(Self { environment, spills: SpillMetrics::new(&ExecutionPlanMetricsSet::new(), 0), is_canceled })
    }

    /// The bytes of input that did not fit into memory.
    pub fn spilled_bytes(&self) -> usize {
        self.spills.spilled_bytes.value()
    }

    /// Returns the context for one plan, in which each operator spills beyond `memory`.
    fn context(&self, memory: usize, batch_rows: usize) -> Arc<TaskContext> {
        let config = SessionConfig::new()
            .with_batch_size(batch_rows)
            .with_sort_spill_reservation_bytes(0)
            .with_sort_in_place_threshold_bytes(usize::MAX);
        let environment =
            RuntimeEnv { memory_pool: Arc::new(Pool::per_operator(memory)), ..self.environment.clone() };
        Arc::new(TaskContext::default().with_session_config(config).with_runtime(Arc::new(environment)))
    }
}

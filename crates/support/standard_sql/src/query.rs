//! Plans and runs a statement, on threads that end with it.

use std::sync::Arc;

use datafusion::arrow::array::{RecordBatch, StringArray};
use datafusion::arrow::datatypes::DataType;
use datafusion::execution::{SendableRecordBatchStream, SessionState};
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_plan::{ExecutionPlan, displayable, execute_stream};
use datafusion::sql::{parser, sqlparser::ast};
use futures_util::{FutureExt, TryStreamExt};
use tokio::runtime::Runtime;

use crate::batch::Batch;
use crate::cancellation;
use crate::error::{Error, Result};
use crate::memory::RowWidth;
use crate::notes::Note;
use crate::session::{self, Environment, Goal};
use crate::syntax::{Statement, shown_name};
use crate::types::{Column, oid_of, source_type};

const EXPLAIN_COLUMN: &str = "QUERY PLAN";

/// A planned statement. The methods block, and must be called outside an asynchronous runtime. Dropping a query waits
/// for its readers.
pub struct Query {
    execution: Execution,
    runtime: Option<Runtime>,
}

/// The part of a query that runs inside its runtime.
struct Execution {
    statement: Statement,
    environment: Environment,
    state: SessionState,
    logical: LogicalPlan,
    running: Option<(Arc<dyn ExecutionPlan>, SendableRecordBatchStream)>,
    has_returned_rows: bool,
}

/// Rewrites and plans a statement, without optimizing the plan.
pub(crate) fn logical_plan(
    statement: &mut Statement,
    environment: &Environment,
    state: &SessionState,
) -> Result<LogicalPlan> {
    let plan_of = |query| {
        let tree = parser::Statement::Statement(Box::new(ast::Statement::Query(query)));
        state.statement_to_plan(tree).now_or_never().expect("all tables are in memory")
    };

    // The optimizer cannot look into a named cast, so only a query that needs them gets them.
    let plan = plan_of(statement.rewrite(environment)?).or_else(|error| {
        let renamed = statement.rewrite_with_named_casts(environment);
        renamed.and_then(|query| plan_of(query).ok()).ok_or(error)
    })?;

    if environment.tables.values().any(|table| matches!(table, crate::Relation::View(_))) {
        crate::size_limits::check_operators(&plan)?;
    }
    Ok(plan)
}

fn optimized(statement: &mut Statement, environment: &Environment) -> Result<(SessionState, LogicalPlan)> {
    let mut state = session::state(statement, environment, Goal::Speed, RowWidth::DEFAULT)?;
    state.mark_start_execution();
    let logical = logical_plan(statement, environment, &state)?;
    // This call only checks that the definitions of columns will not grow too large in the optimizer.
    crate::size_limits::inlined_sizes(&logical)?;
    let logical = crate::guards::apply(state.optimize(&logical)?)?;
    Ok((state, logical))
}

/// Whether a statement can be planned all the way to a physical plan.
fn is_supported(statement: &mut Statement, environment: &Environment) -> bool {
    optimized(statement, environment).is_ok_and(|(state, logical)| {
        !matches!(state.query_planner().create_physical_plan(&logical, &state).now_or_never(), Some(Err(_)))
    })
}

/// Returns an environment in which no table has a primary key. Tools ask for keys in rare syntax that may fail to
/// plan, but such a query needs no plan if there are no keys. The tools work better without keys than with an error.
fn without_keys(environment: &Environment) -> Environment {
    let mut environment = environment.clone();
    environment.listings.iter_mut().for_each(|listing| listing.key_columns = 0);
    environment.notes.add(Note::KeysLeftOut);
    environment
}

impl Query {
    /// Resolves the names and types of a statement, and optimizes it.
    ///
    /// # Errors
    /// An invalid or unsupported statement.
    pub fn plan(
        mut statement: Statement,
        mut environment: Environment,
        is_canceled: impl Fn() -> bool + Send + Sync + 'static,
    ) -> Result<Self> {
        if statement.reads_keys(&environment) && !is_supported(&mut statement, &environment) {
            environment = without_keys(&environment);
        }

        let (state, logical) = optimized(&mut statement, &environment)?;
        let logical = cancellation::check_in_conditions(logical, is_canceled)?;
        let execution =
            Execution { statement, environment, state, logical, running: None, has_returned_rows: false };
        Ok(Self { execution, runtime: None })
    }

    /// Returns the OID of the type of each of `count` parameters, if the parameter is
    /// [unknown](crate::Parameter::Unknown) and its use implies a type.
    pub fn infer_parameters(
        statement: &mut Statement,
        environment: &Environment,
        count: usize,
    ) -> Vec<Option<u32>> {
        // If the statement cannot be planned without the values, no type is inferred. Any real error is reported when
        // the query runs.
        let plan = session::state(statement, environment, Goal::Speed, RowWidth::DEFAULT)
            .and_then(|state| logical_plan(statement, environment, &state));
        if plan.is_err() && statement.reads_keys(environment) {
            return Self::infer_parameters(statement, &without_keys(environment), count);
        }

        let types = plan.ok().and_then(|plan| plan.get_parameter_types().ok()).unwrap_or_default();
        let oid = |name: String| {
            let inferred = types.get(&name).cloned().flatten().filter(|kind| !kind.is_null());
            statement.hints.oid(&name, inferred)
        };
        (1..=count).map(|number| oid(format!("${number}"))).collect()
    }

    /// The columns of the result.
    pub fn columns(&self) -> Vec<Column> {
        let column = |name: &str, kind| Column {
            name: shown_name(name).to_owned(),
            kind: source_type(kind),
            oid: oid_of(kind),
        };
        if self.execution.statement.is_explain {
            return vec![column(EXPLAIN_COLUMN, &DataType::Utf8)];
        }
        self.execution
            .logical
            .schema()
            .fields()
            .iter()
            .map(|field| column(field.name(), field.data_type()))
            .collect()
    }

    /// Returns the next rows, or `None` at the end.
    ///
    /// # Errors
    /// The query has failed, or `canceled` has completed.
    pub fn next(&mut self, canceled: impl Future<Output = ()>) -> Result<Option<Batch>> {
        let limits = &self.execution.environment.limits;
        let runtime = match &mut self.runtime {
            Some(runtime) => runtime,
            none => none.insert(
                tokio::runtime::Builder::new_multi_thread()
                    .worker_threads(limits.partitions())
                    .max_blocking_threads(4096)
                    .thread_name("sql-analytics")
                    .thread_stack_size(limits.stack_bytes)
                    .on_thread_start(limits.on_thread_start)
                    .build()
                    .map_err(|error| Error::new("58000", format!("cannot start threads: {error}")))?,
            ),
        };

        runtime.block_on(async {
            tokio::select! {
                biased;
                () = canceled => Err(cancellation::canceled()),
                batch = self.execution.next_or_retry() => Ok(batch?.map(Batch)),
            }
        })
    }

    /// Returns the bytes that the query has spilled.
    pub fn spilled_bytes(&self) -> usize {
        fn total(plan: &Arc<dyn ExecutionPlan>) -> usize {
            let of_operator = plan.metrics().and_then(|metrics| metrics.spilled_bytes());
            of_operator.unwrap_or(0) + plan.children().into_iter().map(total).sum::<usize>()
        }
        self.execution.running.as_ref().map_or(0, |(plan, _)| total(plan))
    }
}

impl Execution {
    /// Returns the next batch. Estimates can be too low, so a query that runs out of memory before its first row
    /// starts again with a plan that needs less.
    async fn next_or_retry(&mut self) -> Result<Option<RecordBatch>> {
        let mut goal = Goal::Speed;
        let mut row_bytes = RowWidth::DEFAULT;
        while !self.has_returned_rows {
            let outcome = self.next().await;
            if matches!(&outcome, Ok(Some(batch)) if batch.num_rows() == 0) {
                continue;
            }

            // There are two remedies: smaller batches if a scan has found wide rows, and else, once, a plan for little
            // memory.
            let is_exhausted =
                outcome.as_ref().is_err_and(|error| error.code == Error::INSUFFICIENT_RESOURCES);
            match self.state.config().get_extension::<RowWidth>().and_then(|width| width.settle()) {
                Some(wider) => row_bytes = wider,
                None if is_exhausted && goal == Goal::Speed => goal = Goal::Memory,
                None => {
                    self.has_returned_rows = true;
                    return outcome;
                }
            }

            self.running = None;
            self.state = session::state(&self.statement, &self.environment, goal, row_bytes)?;
        }
        self.next().await
    }

    /// Returns the next batch of the current attempt, and creates the physical plan at the first call.
    async fn next(&mut self) -> Result<Option<RecordBatch>> {
        let (_, stream) = match &mut self.running {
            Some(running) => running,
            None if self.has_returned_rows => return Ok(None),
            none => {
                let plan =
                    self.state.query_planner().create_physical_plan(&self.logical, &self.state).await?;
                if self.statement.is_explain {
                    let text = displayable(&*plan).indent(false).to_string();
                    let lines = StringArray::from(text.lines().collect::<Vec<_>>());
                    return Ok(Some(RecordBatch::try_from_iter([(EXPLAIN_COLUMN, Arc::new(lines) as _)])?));
                }
                none.insert((plan.clone(), execute_stream(plan, self.state.task_ctx())?))
            }
        };
        Ok(stream.try_next().await?)
    }
}

//! Executes a logical plan over the data that exists now.
//!
//! ```text
//! reader ──► decode ──► filter, project, limit ──► aggregate | sort | join | over ──► … ──► sink
//! └──────────────── a pipeline ────────────────┘     └───── on DataFusion ────────┘
//! ```
//! Rows are pushed through reused buffers, so a slow sink slows the readers. The pipelines of a stream's partitions run in parallel.
//!
//! Invariant: results do not depend on the memory limit or on the number of threads, except for orders that SQL leaves open.

mod decode;
#[cfg(feature = "analytics")]
pub(crate) mod decode_columns;
mod exact_values;
#[cfg_attr(not(feature = "analytics"), path = "pull_executor/lowering/absent.rs")]
mod lowering;
mod omissions;
mod row_operators;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(all(test, feature = "analytics"))]
mod tests;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
pub(crate) use decode::Decoder;
pub(crate) use lowering::check_supported;
pub(crate) use row_operators::RowByRow;
use row_operators::{Stage, feed};

use crate::budget::{Budget, Exceeded};
use crate::data::value::Value;
use crate::error::{Error, Result};
use crate::ksql::pull_plan::{Node, Plan, Scan};
use crate::ksql::streaming_query::Place;
use crate::processing_errors::Problems;

/// Why no more rows are wanted.
#[derive(Debug)]
pub(crate) enum Stop {
    /// A LIMIT is reached.
    Done,
    Failed(Box<Error>),
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Failed(Box::new(error))
    }
}

impl From<Exceeded> for Stop {
    fn from(exceeded: Exceeded) -> Self {
        Error::from(exceeded).into()
    }
}

impl From<std::io::Error> for Stop {
    fn from(error: std::io::Error) -> Self {
        error
            .downcast::<Error>()
            .unwrap_or_else(|error| Error::server(format!("The query cannot read a table: {error}")))
            .into()
    }
}

pub(crate) type Outcome<T = ()> = Result<T, Stop>;

type Sink<'a> = &'a mut dyn FnMut(&[Value]) -> Outcome;

/// A record of a stream, or the latest record of a table's key.
pub(crate) struct RawRecord<'a> {
    pub(crate) key: Option<&'a Bytes>,
    pub(crate) value: &'a Bytes,
    pub(crate) place: Place<'a>,
}

/// A reader calls the given function with each record, until the records end or the function returns a [`Stop`].
pub(crate) type Reader<'a> = Box<dyn FnOnce(&mut dyn FnMut(RawRecord<'_>) -> Outcome) -> Outcome + Send + 'a>;

/// Where scans get their records.
pub(crate) trait Storage: Sync {
    /// Returns at least one and at most `count` readers, which together return each record once.
    fn open<'a>(&'a self, scan: &'a Scan, count: usize) -> Result<Vec<Reader<'a>>>;
}

/// Where a query spills, and how many bytes at most.
#[derive(Default)]
pub(crate) struct Spill {
    directory: PathBuf,
    limit: u64,
    operators: lowering::LazyOperators,
}

impl Spill {
    pub(crate) fn new(directory: PathBuf, limit: u64) -> Self {
        Self { directory, limit, operators: Default::default() }
    }

    pub(crate) fn used(&self) -> u64 {
        self.operators.spilled_bytes()
    }
}

/// What a query may use.
pub(crate) struct Resources<'a> {
    pub(crate) storage: &'a dyn Storage,
    pub(crate) problems: &'a Arc<Problems>,
    pub(crate) is_canceled: Arc<dyn Fn() -> bool + Send + Sync>,
    pub(crate) spill: &'a Spill,
    /// The memory limit in bytes, for all operators together.
    pub(crate) memory: usize,
    pub(crate) threads: usize,
    pub(crate) budget: Budget,
}

/// The state that all operators and threads of one query share.
struct Context<'a> {
    resources: &'a Resources<'a>,
    /// The memory, in bytes, of each operator that keeps rows.
    memory: usize,
    /// Set when one of the threads has failed, so that the others stop.
    has_failed: AtomicBool,
}

pub(crate) fn canceled() -> Error {
    Error::statement("The query was canceled.")
}

/// Runs a plan, and passes each row of its result to `sink`, possibly from several threads.
pub(crate) fn execute(
    plan: &Plan,
    resources: &Resources<'_>,
    sink: &(dyn Fn(&[Value]) -> Outcome + Sync),
) -> Result<()> {
    // The operators that keep rows share the memory equally.
    let operator_count = plan.nodes().into_iter().filter_map(Node::analytical_clause).count();
    let memory = resources.memory / operator_count.max(1);
    let context = Context { resources, memory, has_failed: false.into() };

    let outcome = context.in_parallel(plan, |pipeline, _| pipeline.run(&mut |row| sink(row)));
    resources.problems.collect();
    match outcome {
        Err(Stop::Failed(error)) => Err(*error),
        _ => Ok(()),
    }
}

/// Counts the work of a loop, and checks regularly whether the query should end.
struct Ticker<'a> {
    context: &'a Context<'a>,
    ticks: u32,
}

impl Ticker<'_> {
    fn tick(&mut self) -> Outcome {
        self.ticks = self.ticks.wrapping_add(1);
        if !self.ticks.is_multiple_of(512) && !crate::budget::was_costly() {
            return Ok(());
        }

        let Resources { problems, is_canceled, .. } = self.context.resources;
        problems.collect();
        if is_canceled() || self.context.has_failed.load(Ordering::Relaxed) {
            Err(canceled().into())
        } else {
            Ok(())
        }
    }
}

/// A source of rows, and the stages after it that handle one row at a time.
struct Pipeline<'a> {
    context: &'a Context<'a>,
    source: Box<dyn FnOnce(Sink<'_>) -> Outcome + Send + 'a>,
    stages: Vec<Stage>,
}

impl Pipeline<'_> {
    /// Passes the pipeline's rows to `sink`. Reaching a LIMIT is not an error, whether the LIMIT is in this pipeline
    /// or downstream.
    fn run(mut self, sink: Sink<'_>) -> Outcome {
        let (mut ticker, budget) = (self.context.ticker(), self.context.resources.budget);
        let outcome = if self.stages.iter().any(Stage::is_exhausted) {
            Ok(())
        } else {
            (self.source)(&mut |row| {
                ticker.tick().and_then(|()| budget.run(|| feed(&mut self.stages, row, sink))?)
            })
        };
        self.context.resources.problems.collect();
        if matches!(outcome, Err(Stop::Done)) { Ok(()) } else { outcome }
    }
}

impl<'a> Context<'a> {
    fn ticker(&'a self) -> Ticker<'a> {
        Ticker { context: self, ticks: 0 }
    }

    /// Returns at most `count` pipelines that together return the rows of a plan.
    fn open(&'a self, plan: &'a Plan, count: usize) -> Result<Vec<Pipeline<'a>>> {
        let pipeline = |source| Pipeline { context: self, source, stages: Vec::new() };
        let source: Box<dyn FnOnce(Sink<'_>) -> Outcome + Send> = match &*plan.node {
            Node::Scan(scan) => {
                let decoded = |reader: Reader<'a>| {
                    let mut decoder = Decoder::new(scan)?;
                    Ok(pipeline(Box::new(move |sink| {
                        let mut is_empty = true;
                        reader(&mut |record| {
                            is_empty = false;
                            decoder.decode(&record, self.resources.problems)?.map_or(Ok(()), &mut *sink)
                        })?;

                        // The table of an aggregate without GROUP BY has an initial row until its query writes one.
                        decoder.initial_row().filter(|_| is_empty).map_or(Ok(()), |row| sink(&row))
                    })))
                };
                return self.resources.storage.open(scan, count)?.into_iter().map(decoded).collect();
            }
            Node::Filter(input, _)
            | Node::Project(input, _)
            | Node::Explode(input, _)
            | Node::Limit { input, .. } => {
                // A LIMIT counts all rows, so they must pass through a single pipeline.
                let count = if matches!(*plan.node, Node::Limit { .. }) { 1 } else { count };
                let mut pipelines = self.open(input, count)?;
                for pipeline in &mut pipelines {
                    pipeline.stages.extend(Stage::of(plan)?);
                }
                return Ok(pipelines);
            }
            Node::Values(rows) => Box::new(|sink| rows.iter().try_for_each(|row| sink(row))),

            // The other operators, such as sorts, joins and aggregates, open their own inputs, and so start a new
            // pipeline.
            _ => Box::new(|sink| lowering::run(self, plan, sink)),
        };
        Ok(vec![pipeline(source)])
    }

    /// Calls `work` for each pipeline of a plan, with the pipeline's share of the operator's memory in bytes. Several
    /// pipelines get a thread each, and the failure of one cancels the others.
    fn in_parallel<T: Send>(
        &'a self,
        plan: &'a Plan,
        work: impl Fn(Pipeline<'a>, usize) -> Outcome<T> + Sync,
    ) -> Outcome<Vec<T>> {
        let mut pipelines = self.open(plan, self.resources.threads)?;
        let memory = self.memory / pipelines.len();
        if pipelines.len() == 1 {
            return Ok(vec![work(pipelines.remove(0), memory)?]);
        }

        let work = |pipeline| {
            // By default a panic aborts the process. On this thread it unwinds instead, and `join` passes it to the
            // caller.
            service_runtime::panics::unwind_on_this_thread();
            work(pipeline, memory).inspect_err(|_| self.has_failed.store(true, Ordering::Relaxed))
        };
        let mut outcomes: Vec<Outcome<T>> = std::thread::scope(|scope| {
            let spawn = |pipeline| {
                std::thread::Builder::new()
                    .name("sql-scan".into())
                    .stack_size(crate::STACK_BYTES)
                    .spawn_scoped(scope, || work(pipeline))
            };
            let threads: Vec<_> = pipelines.into_iter().map(spawn).collect();
            let join = |thread: std::io::Result<std::thread::ScopedJoinHandle<'_, _>>| match thread {
                Ok(thread) => thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
                Err(error) => Err(Error::server(format!("cannot start a thread: {error}")).into()),
            };
            threads.into_iter().map(join).collect()
        });

        // The error of the thread that failed is sorted before the cancellations that it caused in the other threads.
        outcomes.sort_by_key(|outcome| matches!(outcome, Err(Stop::Failed(error)) if **error == canceled()));
        outcomes.into_iter().collect()
    }
}

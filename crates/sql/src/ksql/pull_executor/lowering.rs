//! Lowers the operators that keep rows to DataFusion's plans. Keys are [sort keys](crate::data::sort_key) and rows are in the format of
//! [`codec`], so that every value and function means what it does in a persistent query.

mod aggregate;
mod join;
mod session_windows;
mod sort;
mod window_functions;

use std::sync::OnceLock;

use standard_sql::operators::Operators;

use super::{Context, Outcome, Sink, Stop};
use crate::data::codec;
use crate::data::value::Value;
use crate::error::{Error, Result};
use crate::ksql::pull_plan::{Node, Plan};
use crate::syntax::statement::WindowKind;

impl From<standard_sql::Error> for Stop {
    fn from(error: standard_sql::Error) -> Self {
        crate::standard::errors::from_analytics(error).into()
    }
}

/// The DataFusion operators of one query, which are created when the first step of the plan needs to keep rows.
#[derive(Default)]
pub(super) struct LazyOperators(OnceLock<standard_sql::Result<Operators>>);

impl LazyOperators {
    pub(super) fn spilled_bytes(&self) -> u64 {
        match self.0.get() {
            Some(Ok(operators)) => operators.spilled_bytes() as u64,
            _ => 0,
        }
    }
}

/// Accepts every plan. Only a build without the feature `analytics` refuses some.
pub(crate) fn check_supported(_: &Plan) -> Result<()> {
    Ok(())
}

/// Runs an operator that keeps rows, and passes its result to `sink`.
pub(super) fn run<'a>(context: &'a Context<'a>, plan: &'a Plan, sink: Sink<'_>) -> Outcome {
    match &*plan.node {
        Node::Aggregate(input, aggregation) => match aggregation.window {
            Some((WindowKind::Session { gap }, slot)) => {
                session_windows::run(context, input, aggregation, (gap, slot), sink)
            }
            _ => aggregate::run(context, input, aggregation, sink),
        },
        Node::Over(input, over, function) => window_functions::run(context, input, over, function, sink),
        Node::Join(join) => join::run(context, join, sink),
        Node::Distinct(input) => sort::distinct(context, input, sink),
        Node::Sort { input, keys, top } => sort::order_by(context, input, keys, *top, sink),
        _ => unreachable!("the other operators keep no rows"),
    }
}

impl<'a> Context<'a> {
    fn operators(&self) -> Outcome<&Operators> {
        let (spill, is_canceled) = (self.resources.spill, &self.resources.is_canceled);
        let operators = spill
            .operators
            .0
            .get_or_init(|| Operators::new(&spill.directory, spill.limit, is_canceled.clone()));
        Ok(operators.as_ref().map_err(Clone::clone)?)
    }

    /// Passes the rows of a plan to `sink` on this thread.
    fn run(&'a self, plan: &'a Plan, sink: Sink<'_>) -> Outcome {
        self.open(plan, 1)?.into_iter().try_for_each(|pipeline| pipeline.run(sink))
    }

    fn out_of_memory(&self, what: &str) -> Stop {
        out_of_memory(what, self.resources.memory).into()
    }
}

fn out_of_memory(what: &str, limit: usize) -> Error {
    Error::statement(format!(
        "{what} do not fit into the query's {limit} bytes of memory: raise ksql.query.pull.memory.bytes."
    ))
}

fn put_row(out: &mut Vec<u8>, row: &[Value]) {
    row.iter().for_each(|value| codec::put(out, value));
}

#[inline]
fn take_value(bytes: &mut &[u8]) -> Result<Value> {
    codec::take(bytes).map_err(|error| Error::server(format!("A spilled row is corrupt: {error}")))
}

/// Decodes all values in `bytes`, and appends them to `row`.
fn read_row(mut bytes: &[u8], row: &mut Vec<Value>) -> Result<()> {
    while !bytes.is_empty() {
        row.push(take_value(&mut bytes)?);
    }
    Ok(())
}

fn take_row(bytes: &[u8]) -> Result<Vec<Value>> {
    let mut row = Vec::with_capacity(bytes.len().min(8));
    read_row(bytes, &mut row).map(|()| row)
}

//! The operators that look at one row at a time.

use std::sync::Arc;

use super::{Decoder, Outcome, RawRecord, Sink, Stop};
use crate::budget::{self, Budget};
use crate::data::value::Value;
use crate::error::Result;
use crate::expression::{Compiled, compile, project};
use crate::ksql::pull_plan::{Node, Plan};
use crate::ksql::streaming_query::explode::Explode;
use crate::processing_errors::Problems;
use crate::syntax::expression::Expression;
use crate::syntax::statement::Kind;

pub(super) enum Stage {
    Filter(Vec<Compiled>),
    /// The expressions, and the reused buffer for the projected row.
    Project(Vec<Compiled>, Vec<Value>),
    Explode(Arc<Explode>),
    Limit {
        to_skip: usize,
        left: usize,
    },
}

pub(super) fn compile_all<'a>(
    expressions: impl IntoIterator<Item = &'a Expression>,
    input: &Plan,
) -> Result<Vec<Compiled>> {
    let kinds = input.scope.kinds();
    expressions.into_iter().map(|expression| compile(expression, &kinds)).collect()
}

impl Stage {
    /// Returns the stage for the plan's top operator, or `None` if that operator does not work row by row.
    pub(super) fn of(plan: &Plan) -> Result<Option<Self>> {
        Ok(Some(match &*plan.node {
            Node::Filter(input, conditions) => Self::Filter(compile_all(conditions, input)?),
            Node::Project(input, values) => Self::Project(compile_all(values, input)?, Vec::new()),
            Node::Explode(_, explode) => Self::Explode(explode.clone()),
            Node::Limit { offset, count, .. } => Self::Limit { to_skip: *offset, left: *count },
            _ => return Ok(None),
        }))
    }

    pub(super) fn is_exhausted(&self) -> bool {
        matches!(self, Self::Limit { left: 0, .. })
    }
}

/// Passes one row through the stages to `sink`. The caller must be inside [`Budget::run`].
pub(super) fn feed(stages: &mut [Stage], row: &[Value], sink: Sink<'_>) -> Outcome {
    budget::check()?;
    let Some((stage, rest)) = stages.split_first_mut() else { return sink(row) };
    match stage {
        Stage::Filter(conditions) if conditions.iter().all(|condition| condition.holds(row)) => {
            feed(rest, row, sink)
        }
        Stage::Filter(_) => Ok(()),
        Stage::Project(values, buffer) => {
            buffer.clear();
            project(values, row, buffer)?;
            feed(rest, buffer, sink)
        }
        Stage::Explode(explode) => {
            // A nested `Budget::run` ignores its own limit, so the default budget will do.
            explode.rows(row).try_for_each(|row| Budget::default().run(|| feed(rest, &row.0, sink))?)
        }
        Stage::Limit { left: 0, .. } => Err(Stop::Done),
        Stage::Limit { to_skip: to_skip @ 1.., .. } => {
            *to_skip -= 1;
            Ok(())
        }
        Stage::Limit { left, .. } => {
            *left -= 1;
            feed(rest, row, sink).and(if *left == 0 { Err(Stop::Done) } else { Ok(()) })
        }
    }
}

/// A plan that only filters and projects a stream, so that a push query can run it on records as they arrive.
pub(crate) struct RowByRow {
    decoder: Decoder,
    stages: Vec<Stage>,
}

impl RowByRow {
    /// Returns `None` if the plan does more than filter, project and limit a stream.
    pub(crate) fn of(plan: &Plan) -> Result<Option<Self>> {
        match &*plan.node {
            Node::Scan(scan) if scan.source.kind == Kind::Stream => {
                Ok(Some(Self { decoder: Decoder::new(scan)?, stages: Vec::new() }))
            }
            Node::Filter(input, _) | Node::Project(input, _) | Node::Limit { input, offset: 0, .. } => {
                let Some(mut below) = Self::of(input)? else { return Ok(None) };
                below.stages.extend(Stage::of(plan)?);
                Ok(Some(below))
            }
            _ => Ok(None),
        }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.stages.iter().any(Stage::is_exhausted)
    }

    pub(crate) fn process(
        &mut self,
        record: &RawRecord<'_>,
        budget: Budget,
        problems: &Problems,
    ) -> Result<Option<Vec<Value>>> {
        let Some(row) = self.decoder.decode(record, problems)? else { return Ok(None) };
        let mut result = None;
        let mut sink = |row: &[Value]| {
            result = Some(row.to_vec());
            Ok(())
        };

        // Apart from the budget, only a LIMIT can stop the stages, and `is_done` reports that.
        if let Err(exceeded) = budget.run(|| feed(&mut self.stages, row, &mut sink)) {
            problems.add(exceeded.into());
        }
        problems.collect();
        Ok(result)
    }
}

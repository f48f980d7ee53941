//! Stands in for `lowering` in a build without the feature `analytics`, which cannot join, group or sort in a pull query.

use super::{Context, Outcome, Sink};
use crate::error::{Error, Result};
use crate::ksql::pull_plan::{Node, Plan};

/// This build has no operators that spill.
#[derive(Default)]
pub(super) struct LazyOperators(());

impl LazyOperators {
    pub(super) fn spilled_bytes(&self) -> u64 {
        0
    }
}

/// Refuses a plan with an operator that keeps rows.
pub(crate) fn check_supported(plan: &Plan) -> Result<()> {
    match plan.nodes().into_iter().find_map(Node::analytical_clause) {
        Some(clause) => Err(Error::statement(format!(
            "A pull query with {clause} needs a build with the feature `analytics`."
        ))),
        None => Ok(()),
    }
}

pub(super) fn run(_: &Context<'_>, plan: &Plan, _: Sink<'_>) -> Outcome {
    Ok(check_supported(plan)?)
}

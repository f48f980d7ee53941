//! Plans materialized views, and evaluates their expressions. The caller runs the operators and keeps their state.
//!
//! ```text
//! DataFusion's plan ──► checks, clock ──► its optimizer ──► lowering ──► sharing ──► lateness, references ──► plan (stored) ──► expression
//! ```
//! Invariant: a [`Plan`] has nothing of DataFusion's or Arrow's, and is never optimized again. A plan must give a row
//! the same values in every later version, or that row could not be retracted.

mod checks;
mod clock;
mod expression;
mod functions;
pub mod json;
mod lateness;
mod lowering;
mod optimizer;
mod plan;
mod properties;
mod references;
mod sharing;
mod time_bounds;
mod types;

use std::collections::BTreeSet;

use datafusion::arrow::compute::kernels::cast_utils::parse_interval_month_day_nano;
use datafusion::common::ScalarValue;
use datafusion::execution::SessionStateBuilder;
use datafusion::logical_expr::LogicalPlan;
pub use expression::{Evaluator, Expression};
pub use plan::{
    Aggregate, Call, Changes, Clock, FrameBound, Join, JoinKind, List, Operator, Plan, SortKey, Step, TopN,
    Window, WindowCall,
};
pub use references::Reference;
pub use time_bounds::Expiry;
pub(crate) use types::interval_parts;
pub use types::{Type, TypedColumn, Unit};

use crate::error::{Error, Result};
use crate::memory::RowWidth;
use crate::notes::Note;
use crate::query::logical_plan;
use crate::session::{self, Environment, Goal};
use crate::syntax::{Statement, shown_name};

fn refused(construct: impl std::fmt::Display) -> Error {
    Error::new("0A000", format!("a materialized view cannot maintain {construct}: use a plain view"))
}

/// Returns the columns of a view, given its plan before and after optimization. `names` replace the first names of the
/// query.
fn columns(written: &LogicalPlan, optimized: &LogicalPlan, names: &[String]) -> Result<Vec<TypedColumn>> {
    let fields = optimized.schema().fields();
    if names.len() > fields.len() {
        return Err(Error::new("42601", "the view has more column names than columns"));
    }

    let mut taken = BTreeSet::new();
    let mut columns = Vec::new();
    for (index, field) in fields.iter().enumerate() {
        let name = names.get(index).map_or(shown_name(field.name()), String::as_str);
        if !taken.insert(name) {
            return Err(Error::new("42701", format!("column \"{name}\" specified more than once")));
        }
        let has_time_texts = crate::time_texts::has_times(written, index, &[]);
        columns.push(TypedColumn {
            name: name.to_owned(),
            kind: Type::of(field.data_type())?,
            has_time_texts,
        });
    }
    Ok(columns)
}

/// Returns the columns of a plain view.
///
/// # Errors
/// An invalid query, or two columns of one name.
pub fn describe(
    mut statement: Statement,
    environment: &Environment,
    names: &[String],
) -> Result<Vec<TypedColumn>> {
    let mut state = session::state(&statement, environment, Goal::Speed, RowWidth::DEFAULT)?;
    state.mark_start_execution();
    let written = logical_plan(&mut statement, environment, &state)?;
    crate::size_limits::inlined_sizes(&written)?;
    columns(&written, &state.optimize(&written)?, names)
}

/// How late the records of a view's streams may be.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Lateness {
    /// How far a record's time may be behind the latest time, in microseconds.
    pub micros: i64,
    /// Whether the view has EMIT ON WINDOW CLOSE.
    pub emits_on_close: bool,
}

impl Lateness {
    /// Returns the microseconds of an interval such as `5 seconds`, unless it is negative or has months.
    pub fn parse_length(text: &str) -> Option<i64> {
        let interval = parse_interval_month_day_nano(&crate::times::interval_in_words(text)).ok()?;
        let micros = crate::time_windows::fixed_length(&ScalarValue::IntervalMonthDayNano(Some(interval)))?;
        (micros >= 0).then_some(micros)
    }
}

/// Returns the columns and the plan of a materialized view. `names` replace the names of the query's first columns.
/// `lateness` is how late the records of its streams may be, if the view declares that.
///
/// # Errors
/// Those of [`describe`], and a construct that cannot be maintained.
pub fn plan(
    mut statement: Statement,
    environment: &Environment,
    names: &[String],
    lateness: Option<Lateness>,
) -> Result<(Vec<TypedColumn>, Plan)> {
    statement.is_materialized = true;
    let mut state = session::state(&statement, environment, Goal::Speed, RowWidth::DEFAULT)?;
    let written = logical_plan(&mut statement, environment, &state)?;

    // Only the check matters here: it refuses a query whose expressions would grow too large when the optimizer
    // inlines them.
    crate::size_limits::inlined_sizes(&written)?;

    // A view runs every subquery as a join, so the optimizer must not leave scalar subqueries to be computed ahead.
    state.config_mut().options_mut().optimizer.enable_physical_uncorrelated_scalar_subquery = false;
    let state =
        SessionStateBuilder::new_from_existing(state).with_optimizer_rules(optimizer::rules()).build();

    // The checks and the markers for the clock come before the optimizer, which would replace `now()` by a constant.
    checks::check(&written)?;
    let marked = clock::mark_lower_bounds(written.clone(), environment)?;
    let analyzed = state.analyzer().execute_and_check(marked, state.config_options(), |_, _| {})?;
    let (marked, clocks) = clock::mark_comparisons(analyzed)?;

    // The guards keep a condition that can fail from being evaluated too early. They come after the optimizer, which
    // would undo them.
    let optimized = crate::guards::apply(state.optimizer().optimize(marked, &state, |_, _| {})?)?;

    // The user is told that the view is computed in this session's time zone, for all its readers.
    if environment.notes.has(Note::UsesTimeZone) {
        environment.notes.add(Note::KeepsTimeZone);
    }

    let columns = columns(&written, &optimized, names)?;
    let mut plan = lowering::lower(&optimized, &clocks, lateness.map(|lateness| lateness.micros))?;

    // `share` lets equal parts of the plan be computed once, which `lateness::apply` relies on: it needs a plan that
    // scans each input once.
    plan.operators = sharing::share(plan.operators);
    if let Some(lateness) = lateness {
        lateness::apply(&mut plan, lateness.emits_on_close)?;
    }

    // References let a join store less. The version is the least that can describe the finished plan.
    references::add(&mut plan.operators);
    plan.version = plan.needed_version();

    // Compiling each expression now refuses a view that could not be evaluated later.
    for operator in &plan.operators {
        plan.evaluator(operator)?;
    }
    Ok((columns, plan))
}

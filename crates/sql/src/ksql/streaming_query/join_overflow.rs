//! Detects overflows in the expressions of a join. The callbacks of a join cannot fail, so a separate step next to the
//! join fails instead.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use streams::BoxError;

use super::Guard;
use super::topology::Flow;
use crate::data::value::{Row, Value};
use crate::expression::Compiled;

/// What a pair of an outer join must satisfy besides its keys.
pub(super) struct Residual {
    condition: Compiled,
    guard: Guard,
    /// Where the slots of the left side and of the right side end.
    ends: [usize; 2],
    /// Whether the condition has overflowed for any pair. Until it has, no result needs to be evaluated again.
    has_overflowed: AtomicBool,
}

impl Residual {
    pub(super) fn new(condition: Compiled, guard: &Guard, [left, right]: [usize; 2]) -> Arc<Self> {
        Arc::new(Self {
            condition,
            guard: guard.clone(),
            ends: [left, left + right],
            has_overflowed: false.into(),
        })
    }

    /// Evaluates the condition. A pair that overflows counts as a match, so that it reaches [`Self::checked`] and
    /// neither row is emitted as unmatched.
    pub(super) fn holds(&self, pair: &Row) -> bool {
        let outcome = self.guard.budget.run(|| self.condition.holds(&pair.0));
        self.guard.problems.collect();
        match outcome {
            Err(exceeded) if exceeded.is_overflow() && self.guard.plan_version.checks_join_overflow() => {
                self.has_overflowed.store(true, Ordering::Relaxed);
                true
            }
            outcome => outcome.map_err(|exceeded| self.guard.problems.add(exceeded.into())).unwrap_or(false),
        }
    }

    /// Adds the step that stops the query at a pair whose condition overflows, or skips the pair if the result is a
    /// stream.
    pub(super) fn checked(self: Arc<Self>, joined: Flow) -> Flow {
        if !self.guard.plan_version.checks_join_overflow() {
            return joined;
        }
        joined.filtered(move |row| {
            let [left, right] = self.ends;
            // A side that is present has a ROWTIME, so it is never all null.
            let is_pair =
                || [&row.0[..left], &row.0[left..right]].iter().all(|side| !side.iter().all(Value::is_null));
            if self.has_overflowed.load(Ordering::Relaxed) && is_pair() {
                fits(&self.guard, std::slice::from_ref(&self.condition), row)
            } else {
                Ok(true)
            }
        })
    }
}

/// Adds the step that stops the query at a row whose foreign key overflows.
pub(super) fn checked_foreign_key(table: Flow, columns: &[Compiled], guard: &Guard) -> Flow {
    let (columns, guard) = (columns.to_vec(), guard.clone());
    table.filtered(move |row| fits(&guard, &columns, row))
}

/// Whether the expressions can be evaluated for the row within the budget and without an overflow.
fn fits(guard: &Guard, expressions: &[Compiled], row: &Row) -> Result<bool, BoxError> {
    let outcome = guard.try_run(|| {
        expressions.iter().for_each(|expression| drop(expression.evaluate(&row.0)));
        // The join evaluates the same expressions and reports their errors, so the errors are discarded here.
        crate::expression::problems();
        Ok(())
    })?;
    Ok(outcome.map_err(|exceeded| guard.problems.add(exceeded.into())).is_ok())
}

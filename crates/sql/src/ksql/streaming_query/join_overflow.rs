//! Overflow in the expressions of a join. The callbacks of a join cannot fail, so a step next to it does.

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
    /// The slots of the left and the right side end here.
    ends: [usize; 2],
    /// Until then, no result needs a second look.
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

    /// A pair that overflows is a match, so that it reaches [`Self::checked`], and neither row is emitted as unmatched.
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

    /// Adds the step that stops the query at such a pair, or skips the pair if the result is a stream.
    pub(super) fn checked(self: Arc<Self>, joined: Flow) -> Flow {
        if !self.guard.plan_version.checks_join_overflow() {
            return joined;
        }
        joined.filtered(move |row| {
            let [left, right] = self.ends;
            // A side that is present has a ROWTIME.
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

fn fits(guard: &Guard, expressions: &[Compiled], row: &Row) -> Result<bool, BoxError> {
    let outcome = guard.try_run(|| {
        expressions.iter().for_each(|expression| drop(expression.evaluate(&row.0)));
        // The join has its own errors reported.
        crate::expression::problems();
        Ok(())
    })?;
    Ok(outcome.map_err(|exceeded| guard.problems.add(exceeded.into())).is_ok())
}

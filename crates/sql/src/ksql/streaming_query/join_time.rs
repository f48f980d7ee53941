//! The time bounds of a join whose input is the result of another join of streams.
//!
//! A pair has the time of its later record, and a row without a match is emitted long after its time.

use std::sync::Arc;

use super::Scope;
use super::plan::Output;
use crate::data::types::SqlType;
use crate::error::{Error, Result};
use crate::ksql::catalog::Source;
use crate::syntax::expression::{Arithmetic, At, Expression};
use crate::syntax::statement::{Kind, Within};

/// Returns WITHIN as a condition on a pair. The interval is measured from the first left source that `on` names and
/// that has a row.
///
/// `both` has the slots of both sides, of which the first `left` are those of the left one.
pub(crate) fn condition(both: &Scope, left: usize, on: &Expression, within: Within) -> Result<Expression> {
    let mut times = both.named(None, "ROWTIME");
    times.retain(|slot| both.0[*slot].kind == SqlType::Bigint);
    let (of_left, of_right) = times.split_at(times.partition_point(|slot| *slot < left));
    let (false, Some(right)) = (of_left.is_empty(), of_right.first()) else {
        return Err(Error::statement("WITHIN needs the column ROWTIME: select it in the subquery."));
    };

    let is_named = |time: &usize| on.slots().iter().any(|slot| both.0[*slot].source == both.0[*time].source);
    let is_any_named = of_left.iter().any(is_named);
    let mut arguments: Vec<_> = of_left
        .iter()
        .filter(|time| !is_any_named || is_named(time))
        .map(|time| Expression::Slot(*time))
        .collect();
    let time = match arguments.len() {
        1 => arguments.remove(0),
        _ => Expression::Call { name: "COALESCE".to_owned(), arguments, at: At::default() },
    };

    let bound = |how, millis| {
        Box::new(Expression::Arithmetic(how, Box::new(time.clone()), Box::new(Expression::Bigint(millis))))
    };
    Ok(Expression::Between(
        Box::new(Expression::Slot(*right)),
        bound(Arithmetic::Subtract, within.before),
        bound(Arithmetic::Add, within.after),
    ))
}

/// Widens the window so that it has every pair that [`condition`] accepts. Returns the time spread and the delay of the result.
pub(super) fn widen(
    within: &mut Within,
    holds_unmatched: bool,
    left: &Output,
    right: &Output,
    default_grace: i64,
) -> (i64, i64) {
    let delay = left.delay.max(right.delay);
    within.before = within.before.saturating_add(left.time_spread);
    if delay > 0 {
        // A held row leaves only with the next record of its join. The delay is doubled to cover a gap until that
        // record.
        within.grace = Some(within.grace.unwrap_or(default_grace).saturating_add(delay.saturating_mul(2)));
    }
    let reach = within.before.max(within.after);
    let own_delay =
        if holds_unmatched { reach.saturating_add(within.grace.unwrap_or(default_grace)) } else { 0 };
    (left.time_spread.saturating_add(reach), delay.max(own_delay))
}

/// Returns a note if the table does not advance together with the stream, which matters because a table has only its
/// latest rows.
pub(super) fn order_note(stream: &Output, table: &Output) -> Option<&'static str> {
    if table.is_unordered {
        return Some(
            "The rows of its foreign-key join can come too late for the stream that is joined with them. Join the stream with \
             one table after the other, or create a table for the subquery and let it catch up first.",
        );
    }
    (stream.delay > 0).then_some(
        "Its outer join of streams emits a row without a match late, so that row gets the table's later rows. Join the table \
         first to avoid that.",
    )
}

/// Returns a note if a stream has event times and a table has only the times of its writes, which matters because
/// inputs are merged by time.
pub(super) fn lookup_note(sources: &[Arc<Source>]) -> Option<&'static str> {
    let has_event_time =
        sources.iter().any(|source| source.kind == Kind::Stream && source.timestamp.is_some());
    let lacks_event_time = |source: &Arc<Source>| {
        source.kind == Kind::Table && source.timestamp.is_none() && !source.is_filled_by_query
    };
    (has_event_time && sources.iter().any(lacks_event_time)).then_some(
        "An event of a backlog misses the table rows that were written after its TIMESTAMP. To join those, give the table a \
         TIMESTAMP column with the time from which each row applies.",
    )
}

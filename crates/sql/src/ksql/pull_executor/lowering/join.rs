//! Joins. Without an equality between the sides, all rows have the same empty key.

use standard_sql::operators::JoinCondition;

use super::{Context, Outcome, Sink, put_row, read_row, take_value};
use crate::data::sort_key;
use crate::data::value::Value;
use crate::error::Result;
use crate::expression::{Compiled, compile};
use crate::ksql::pull_executor::canceled;
use crate::ksql::pull_executor::row_operators::compile_all;
use crate::ksql::pull_plan::Join;
use crate::standard::errors::to_analytics;

/// Joins the two inputs, and passes each result to `sink`. A side is preserved if its unmatched rows are returned too,
/// with nulls for the other side.
pub(super) fn run<'a>(context: &'a Context<'a>, join: &'a Join, sink: Sink<'_>) -> Outcome {
    let left_keys = compile_all(join.keys.iter().map(|(left, _)| left), &join.left)?;
    let right_keys = compile_all(join.keys.iter().map(|(_, right)| right), &join.right)?;
    let condition = (!join.conditions.is_empty()).then(|| condition(context, join)).transpose()?;
    let (preserves_left, preserves_right) = join.preserves();
    let mut plan = standard_sql::operators::Join::new(
        context.operators()?,
        join.preserves().into(),
        condition,
        context.memory,
    );

    let (mut key, mut value, mut joined) = (Vec::new(), Vec::new(), Vec::new());
    let mut emit = |sides: [Option<&[u8]>; 2]| {
        joined.clear();
        for (side, input) in sides.into_iter().zip([&join.left, &join.right]) {
            match side {
                Some(bytes) => read_row(bytes, &mut joined)?,
                None => joined.resize(joined.len() + input.scope.0.len(), Value::Null),
            }
        }
        sink(&joined)
    };

    // The whole right side is pushed first. `encode` returns false for a row with a null in its key, which can match
    // nothing.
    context.run(&join.right, &mut |row| match encode(&right_keys, row, &mut key, &mut value) {
        true => Ok(plan.push_right(&key, &value)?),
        false if preserves_right => emit([None, Some(&value)]),
        false => Ok(()),
    })?;

    // No key pushed for the right side has a null, so a left row with a null in its key stays unmatched.
    context.run(
        &join.left,
        &mut |row| match encode(&left_keys, row, &mut key, &mut value) || preserves_left {
            true => plan.push_left(&key, &value, &mut emit),
            false => Ok(()),
        },
    )?;
    plan.finish(&mut emit)
}

/// Encodes a row into `value` and its join key into `key`. Returns false if a part of the key is null.
fn encode(parts: &[Compiled], row: &[Value], key: &mut Vec<u8>, value: &mut Vec<u8>) -> bool {
    key.clear();
    value.clear();
    put_row(value, row);
    parts.iter().map(|part| part.evaluate(row)).all(|part| {
        sort_key::put(key, &part);
        !part.is_null()
    })
}

/// Compiles the join's conditions other than its keys into a predicate over two encoded rows.
fn condition(context: &Context<'_>, join: &Join) -> Result<JoinCondition> {
    let kinds = [join.left.scope.kinds(), join.right.scope.kinds()].concat();
    let conditions =
        join.conditions.iter().map(|condition| compile(condition, &kinds)).collect::<Result<Vec<_>>>()?;
    let resources = context.resources;
    let (budget, problems, is_canceled) =
        (resources.budget, resources.problems.clone(), resources.is_canceled.clone());

    let (mut row, width) = (vec![Value::Null; kinds.len()], join.left.scope.0.len());
    let mut decoded = [Vec::new(), Vec::new()];
    let mut holds = move |sides: [&[u8]; 2]| {
        let halves: [_; 2] = row.split_at_mut(width).into();
        // One side stays the same over many calls, so a side is decoded only when its bytes have changed.
        for ((mut side, last), values) in sides.into_iter().zip(&mut decoded).zip(halves) {
            if side != last {
                side.clone_into(last);
                for value in values {
                    *value = take_value(&mut side)?;
                }
            }
        }

        let holds = budget.run(|| conditions.iter().all(|condition| condition.holds(&row)))?;
        problems.collect();
        if is_canceled() { Err(canceled()) } else { Ok(holds) }
    };
    Ok(Box::new(move |sides| holds(sides).map_err(to_analytics)))
}

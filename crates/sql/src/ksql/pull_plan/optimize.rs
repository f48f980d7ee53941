//! Moves conditions toward the scans, finds the keys of joins, and marks the columns that are used.
//!
//! Invariant: the optimized plan returns the same rows.

use super::{Join, Node, Plan, scan_bounds};
use crate::data::types::SqlType;
use crate::error::Result;
use crate::expression::compile;
use crate::settings::Properties;
use crate::syntax::expression::{Comparison, Expression};
use crate::syntax::statement::JoinKind;

pub(super) fn optimize(plan: Plan, properties: &Properties) -> Result<Plan> {
    let mut plan = push_down(plan, Vec::new(), properties)?;
    let all = vec![true; plan.scope.0.len()];
    prune(&mut plan, all);
    Ok(plan)
}

/// Whether two evaluations for the same row can differ.
pub(super) fn is_random(expression: &Expression) -> bool {
    expression
        .any(&|part| matches!(part, Expression::Call { name, .. } if name == "RANDOM" || name == "UUID"))
}

/// Removes the conditions whose slots all have a counterpart in an input, and returns them over that input.
fn take_movable(
    conditions: &mut Vec<Expression>,
    counterpart: impl Fn(usize) -> Option<usize>,
) -> Vec<Expression> {
    let is_movable = |condition: &mut Expression| {
        !is_random(condition) && condition.slots().into_iter().all(|slot| counterpart(slot).is_some())
    };
    let moved = conditions.extract_if(.., is_movable);
    moved.map(|condition| condition.map_slots(|slot| counterpart(slot).unwrap_or(slot))).collect()
}

fn slot_of(expression: &Expression) -> Option<usize> {
    if let Expression::Slot(slot) = expression { Some(*slot) } else { None }
}

/// Returns the plan with `conditions` applied to its rows, each as close to the scans as it can be.
fn push_down(
    Plan { node, scope }: Plan,
    mut conditions: Vec<Expression>,
    properties: &Properties,
) -> Result<Plan> {
    let below = |input: Plan, conditions| push_down(input, conditions, properties);
    let node = match *node {
        Node::Filter(input, mut own) => {
            own.append(&mut conditions);
            return Ok(Plan { scope, ..below(input, own)? });
        }
        Node::Scan(mut scan) => {
            scan_bounds::restrict(&mut scan, &scope, &conditions, properties)?;
            Node::Scan(scan)
        }
        Node::Values(rows) => Node::Values(rows),
        // A computed column stays where it is: an error in it is a null there, but would fail the whole condition.
        Node::Project(input, values) => {
            Node::Project(below(input, take_movable(&mut conditions, |slot| slot_of(&values[slot])))?, values)
        }
        Node::Explode(input, explode) => {
            let moved = take_movable(&mut conditions, |slot| (slot < input.scope.0.len()).then_some(slot));
            Node::Explode(below(input, moved)?, explode)
        }
        Node::Aggregate(input, aggregation) => {
            // The groups are the last slots of the result, and only conditions on them can move. An aggregate without
            // GROUP BY returns a row even for no input, so nothing moves through it.
            let first = scope.0.len() - aggregation.groups.len();
            let group = |slot: usize| slot_of(&aggregation.groups[slot.checked_sub(first)?]);
            let moved = if aggregation.is_global { Vec::new() } else { take_movable(&mut conditions, group) };
            Node::Aggregate(below(input, moved)?, aggregation)
        }
        Node::Join(join) => Node::Join(push_into_join(join, &mut conditions, properties)?),
        Node::Distinct(input) => Node::Distinct(below(input, take_movable(&mut conditions, Some))?),
        // A sort that keeps only its `top` rows has a limit above it, and no condition moves through a limit, so this
        // is safe.
        Node::Sort { input, keys, top } => {
            Node::Sort { input: below(input, take_movable(&mut conditions, Some))?, keys, top }
        }

        // A window function and a limit must see all their input: a condition below them would change their results.
        Node::Over(input, over, function) => Node::Over(below(input, Vec::new())?, over, function),
        Node::Limit { input, offset, count } => {
            Node::Limit { input: below(input, Vec::new())?, offset, count }
        }
    };

    // The conditions that could not move down become a filter above this operator.
    let plan = Plan::new(node, scope);
    Ok(if conditions.is_empty() { plan } else { plan.then(|input| Node::Filter(input, conditions)) })
}

/// Moves conditions into the sides of a join, and finds its keys. `above` are the conditions on the join's result;
/// those that cannot move stay in `above`.
fn push_into_join(mut join: Join, above: &mut Vec<Expression>, properties: &Properties) -> Result<Join> {
    let (width, (preserves_left, preserves_right)) = (join.left.scope.0.len(), join.preserves());
    let (in_left, in_right) =
        (|slot: usize| (slot < width).then_some(slot), |slot: usize| slot.checked_sub(width));
    let (mut left, mut right) = (Vec::new(), Vec::new());
    if join.kind == JoinKind::Inner {
        join.conditions.append(above);
    }

    // A side is preserved if its unmatched rows are returned. WHERE may filter a side whose columns are never padded
    // with nulls, and ON a side whose unmatched rows are dropped.
    if !preserves_right {
        left.extend(take_movable(above, in_left));
    }
    if !preserves_left {
        right.extend(take_movable(above, in_right));
        left.extend(take_movable(&mut join.conditions, in_left));
    }
    if !preserves_right {
        right.extend(take_movable(&mut join.conditions, in_right));
    }

    // An equality between the sides becomes a key. Any other condition stays, but may imply keys.
    for condition in std::mem::take(&mut join.conditions) {
        match join_key(&condition, &join) {
            Some(key) => join.keys.push(key),
            None => {
                let keys: Vec<_> =
                    implied(&condition).into_iter().filter_map(|part| join_key(part, &join)).collect();
                join.keys.extend(keys);
                join.conditions.push(condition);
            }
        }
    }

    Ok(Join {
        left: push_down(join.left, left, properties)?,
        right: push_down(join.right, right, properties)?,
        ..join
    })
}

/// Some of the equalities that hold whenever the condition does, such as one that each branch of an OR repeats.
fn implied(condition: &Expression) -> Vec<&Expression> {
    const EQUALITIES_MAX: usize = 32;
    match condition {
        Expression::And(a, b) => implied(a).into_iter().chain(implied(b)).take(EQUALITIES_MAX).collect(),
        Expression::Or(a, b) => {
            let others = implied(b);
            implied(a).into_iter().filter(|part| others.contains(part)).collect()
        }
        Expression::Compare(Comparison::Equal, ..) => vec![condition],
        _ => Vec::new(),
    }
}

/// Splits an equality between the sides into two expressions whose equal values have equal sort keys. Each expression
/// refers to the slots of its own side. Returns `None` for any other condition.
fn join_key(condition: &Expression, join: &Join) -> Option<(Expression, Expression)> {
    let Expression::Compare(Comparison::Equal, a, b) = condition else { return None };
    let width = join.left.scope.0.len();

    // A side that calls RANDOM or UUID is no key, because two evaluations for the same row can differ.
    let reads_only = |side: &Expression, is_left: bool| {
        let slots = side.slots();
        !slots.is_empty() && !is_random(side) && slots.iter().all(|slot| (*slot < width) == is_left)
    };
    let (left, right) = [(a, b), (b, a)]
        .into_iter()
        .find(|(left, right)| reads_only(left, true) && reads_only(right, false))?;
    let (left, right) = ((**left).clone(), right.map_slots(|slot| slot - width));

    let kinds = (
        compile(&left, &join.left.scope.kinds()).ok()?.kind?,
        compile(&right, &join.right.scope.kinds()).ok()?.kind?,
    );

    // Numbers of different types are cast until both sides are integers, decimals or doubles. DECIMAL(19, 0) holds
    // every BIGINT.
    let comparable = |value: Expression, own: &SqlType, other: &SqlType| match (own, other) {
        _ if own == other => Some(value),
        (
            SqlType::Double | SqlType::Decimal { .. },
            SqlType::Integer | SqlType::Bigint | SqlType::Decimal { .. },
        )
        | (SqlType::Integer | SqlType::Bigint, SqlType::Integer | SqlType::Bigint) => Some(value),
        (_, SqlType::Double) if own.is_number() => Some(Expression::Cast(Box::new(value), SqlType::Double)),
        (SqlType::Integer | SqlType::Bigint, SqlType::Decimal { .. }) => {
            Some(Expression::Cast(Box::new(value), SqlType::decimal(19, 0)))
        }
        _ => None,
    };
    Some((comparable(left, &kinds.0, &kinds.1)?, comparable(right, &kinds.1, &kinds.0)?))
}

/// Marks the slots that the expressions read as used.
fn mark<'a>(used: &mut [bool], expressions: impl IntoIterator<Item = &'a Expression>) {
    expressions.into_iter().flat_map(Expression::slots).for_each(|slot| used[slot] = true);
}

/// Tells each scan which columns to decode, and replaces unused projections by null. `used` says which of the plan's
/// columns are read by the operators above it.
fn prune(plan: &mut Plan, mut used: Vec<bool>) {
    let input = match &mut *plan.node {
        Node::Scan(scan) => return scan.used = used,
        Node::Values(_) => return,
        Node::Filter(input, conditions) => {
            mark(&mut used, &*conditions);
            input
        }
        Node::Project(input, values) => {
            values
                .iter_mut()
                .zip(used)
                .filter(|(_, is_used)| !is_used)
                .for_each(|(value, _)| *value = Expression::Null);
            used = vec![false; input.scope.0.len()];
            mark(&mut used, &*values);
            input
        }
        Node::Explode(input, explode) => {
            explode.slots.iter().for_each(|slot| used[*slot] = true);
            input
        }
        Node::Aggregate(input, aggregation) => {
            used = vec![false; input.scope.0.len()];
            mark(
                &mut used,
                aggregation.groups.iter().chain(aggregation.totals.0.iter().map(|used| &used.call)),
            );
            aggregation.window.iter().for_each(|(_, time)| used[*time] = true);
            input
        }
        Node::Over(input, over, _) => {
            mark(&mut used, over.parts());
            input
        }
        Node::Join(join) => {
            mark(&mut used, &join.conditions);
            let mut right = used.split_off(join.left.scope.0.len());
            mark(&mut used, join.keys.iter().map(|(left, _)| left));
            mark(&mut right, join.keys.iter().map(|(_, right)| right));
            prune(&mut join.right, right);
            &mut join.left
        }
        Node::Distinct(input) => {
            used.fill(true);
            input
        }
        Node::Sort { input, keys, .. } => {
            keys.iter().for_each(|(slot, _)| used[*slot] = true);
            input
        }
        Node::Limit { input, .. } => input,
    };

    // The flags of the columns that this operator appends, or of a join's right side, do not apply to `input`.
    used.truncate(input.scope.0.len());
    prune(input, used);
}

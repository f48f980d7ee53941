//! Joins. A result row is the concatenation of both sides' rows.
//!
//! | left | right | how |
//! |---|---|---|
//! | stream | stream | WITHIN a span of time, by any expressions |
//! | stream | table | by the table's key |
//! | table | table | by both keys, or by any expression on the left and the key on the right |

use std::time::Duration;

use streams::{JoinWindows, KStream, KTable};

use super::repartition::has_keys;
use super::{Flow, KeyColumn, Part, Relation, Scope, Slot, join_word};
use crate::budget::Budget;
use crate::catalog::Catalog;
use crate::data::types::{SqlType, shown};
use crate::data::value::{Key, Row, Value};
use crate::error::{Error, Result};
use crate::expression::{Compiled, compile};
use crate::syntax::expression::{Comparison, Expression};
use crate::syntax::statement::{Join, JoinKind, Within};

/// The grace period if WITHIN specifies none: the former default of Kafka Streams.
const GRACE: i64 = 86_400_000;

fn ms(millis: i64) -> Duration {
    Duration::from_millis(millis.max(0) as u64)
}

/// Makes the row of a joined pair.
#[derive(Clone)]
struct Pair {
    left: usize,
    right: usize,
    /// Each side's expression for the key, if no column holds it.
    synthetic: Option<(Compiled, Compiled)>,
}

impl Pair {
    fn row(&self, left: Option<&Row>, right: Option<&Row>) -> Row {
        let mut row = Vec::with_capacity(self.left + self.right + 1);
        match left {
            Some(left) => row.extend(left.0.iter().cloned()),
            None => row.resize(self.left, Value::Null),
        }
        match right {
            Some(right) => row.extend(right.0.iter().cloned()),
            None => row.resize(self.left + self.right, Value::Null),
        }
        if let Some((of_left, of_right)) = &self.synthetic {
            row.push(match (left, right) {
                (Some(left), _) => of_left.evaluate(&left.0),
                (None, Some(right)) => of_right.evaluate(&right.0),
                (None, None) => Value::Null,
            });
        }
        Row(row)
    }
}

/// Both sides of `ON left = right`, each in the slots of its own relation.
struct Criteria {
    left: Expression,
    right: Expression,
    kind: SqlType,
}

/// Shifts the slots of an expression.
fn moved(expression: &Expression, by: isize) -> Expression {
    let moved = expression.rewrite::<std::convert::Infallible>(&mut |part| {
        Ok(match part {
            Expression::Slot(slot) => Some(Expression::Slot(slot.wrapping_add_signed(by))),
            _ => None,
        })
    });
    moved.unwrap_or_else(|never| match never {})
}

const SAME_SOURCE: &str = "Each side of the join must reference exactly one source and not the same source.";

/// Refuses `a.x = a.y`. This is checked for all joins first, because it is a typing error whatever the sources are.
pub(super) fn check_sides(on: &Expression) -> Result<()> {
    if let Expression::Compare(Comparison::Equal, a, b) = on
        && let (Expression::Column { source: Some(left), .. }, Expression::Column { source: Some(right), .. }) =
            (&**a, &**b)
        && left == right
    {
        return Err(Error::statement(format!(
            "{SAME_SOURCE} Left side references `{left}` and right references `{right}`"
        )));
    }
    Ok(())
}

fn criteria(
    left: &Relation,
    right: &Relation,
    both: &Scope,
    on: &Expression,
    catalog: &Catalog,
) -> Result<Criteria> {
    let Expression::Compare(Comparison::Equal, a, b) = on else {
        let why = if matches!(on, Expression::And(..)) {
            "joins on multiple conditions are not yet supported"
        } else {
            "only equality is supported"
        };
        return Err(Error::statement(format!("Invalid join condition: {why}. Got {on}.")));
    };
    // An unknown qualifier is reported first, since it often explains the other errors.
    on.rewrite(&mut |part| match part {
        Expression::Column { source: Some(source), at, .. } => both.check_source(source, at.0).map(|()| None),
        _ => Ok(None),
    })?;
    let border = left.scope.0.len();
    let side = |expression: &Expression| -> Result<(Expression, bool)> {
        let resolved = both.resolve(expression, "JOIN ON", catalog)?;
        let slots = resolved.slots();
        let is_right = slots.iter().all(|slot| *slot >= border);
        if slots.is_empty() || !is_right && slots.iter().any(|slot| *slot >= border) {
            return Err(Error::statement(format!(
                "Invalid comparison expression '{expression}' in join '{on}'. Each side of the join comparision must contain references from exactly one source."
            )));
        }
        Ok((resolved, is_right))
    };
    let (one, other) = (side(a)?, side(b)?);
    let (of_left, of_right) = match (one.1, other.1) {
        (false, true) => (one.0, other.0),
        (true, false) => (other.0, one.0),
        (true, true) => return Err(Error::statement(SAME_SOURCE)),
        (false, false) => {
            let name = right.scope.sources().first().copied().unwrap_or_default();
            return Err(Error::statement(format!(
                "A join criteria is expected to reference the source (`{name}`) in the FROM clause"
            )));
        }
    };
    let of_right = moved(&of_right, -(border as isize));
    let kinds =
        (compile(&of_left, &left.scope.kinds())?.kind, compile(&of_right, &right.scope.kinds())?.kind);
    match kinds {
        (Some(a), Some(b)) if a == b => Ok(Criteria { left: of_left, right: of_right, kind: a }),
        (a, b) => Err(Error::statement(format!(
            "Invalid join condition: types don't match. Got {on} with {} and {}.",
            shown(a.as_ref()),
            shown(b.as_ref())
        ))),
    }
}

/// Returns the name of a synthetic key column: ROWKEY, with a numeric suffix if a source has that name.
fn synthetic_name(scope: &Scope) -> String {
    let taken: Vec<usize> = scope
        .0
        .iter()
        .filter(|slot| slot.part != Part::Synthetic)
        .filter_map(|slot| match slot.name.strip_prefix("ROWKEY") {
            Some("") => Some(0),
            Some(rest) => rest.strip_prefix('_')?.parse().ok(),
            None => None,
        })
        .collect();
    match (0..).find(|number| !taken.contains(number)) {
        None | Some(0) => "ROWKEY".to_owned(),
        Some(number) => format!("ROWKEY_{number}"),
    }
}

pub(super) fn join(
    left: Relation,
    right: Relation,
    join: &Join,
    is_chained: bool,
    catalog: &Catalog,
    budget: Budget,
) -> Result<Relation> {
    let is_legacy = catalog.is_legacy();
    let mut scope = Scope(left.scope.0.iter().chain(&right.scope.0).cloned().collect());
    let old_synthetic: Vec<usize> =
        (0..left.scope.0.len()).filter(|place| left.scope.0[*place].part == Part::Synthetic).collect();
    if left.scope.sources().iter().any(|source| right.scope.sources().contains(source)) {
        return Err(Error::statement("Each side of a join needs a name of its own: give one an alias")
            .at(join.right.at.0));
    }
    let on = criteria(&left, &right, &scope, &join.on, catalog)?;
    let (shown_left, shown_right) = (left.scope.sources().join(", "), right.scope.sources().join(", "));
    if left.is_table() && !right.is_table() {
        let word = join_word(join.kind);
        return Err(Error::statement(format!(
            "Invalid join order: table-stream joins are not supported; only stream-table joins. Got {shown_left} {word} {shown_right}."
        )));
    }
    if !matches!((&left.flow, &right.flow), (Flow::Stream(_), Flow::Stream(_))) && join.within.is_some() {
        return Err(Error::statement(
            "Invalid join condition: WITHIN is only supported for stream-stream joins",
        ));
    }
    let is_right_key = has_keys(&right, std::slice::from_ref(&on.right));
    let is_left_key = has_keys(&left, std::slice::from_ref(&on.left));
    let is_foreign = left.is_table() && !is_left_key;
    if right.is_table() && !is_right_key {
        let why = if left.is_table() {
            "table-table joins require to join on the primary key of the right input table"
        } else {
            "stream-table joins require to join on the table's primary key"
        };
        return Err(Error::statement(format!("Invalid join condition: {why}. Got {}.", join.on)));
    }
    let moves = (!left.is_table() && !is_left_key, !right.is_table() && !is_right_key);
    if !is_foreign && !moves.0 && !moves.1 && !is_legacy {
        super::copartition::check_partition_counts(&left, &right)?;
    }
    if left.windowing.is_some() && moves.0 || right.windowing.is_some() && moves.1 {
        return Err(Error::statement("Implicit repartitioning of windowed sources is not supported."));
    }

    let is_session =
        |side: &Relation| side.windowing.map(|windowing| windowing == crate::catalog::Windowing::Session);
    match (is_session(&left), is_session(&right)) {
        (a, b) if a == b || is_legacy || is_foreign => {}
        (Some(_), Some(_)) => {
            return Err(Error::statement(
                "Incompatible windowed sources: session windows can only be joined to session windows.",
            ));
        }
        _ => return Err(Error::statement("Can not join windowed source to non-windowed source.")),
    }
    // Determine which columns hold the result's key.
    let border = left.scope.0.len();
    let keys = if is_foreign {
        left.keys.clone()
    } else {
        let mut equal = if is_left_key { left.keys[0].equal.clone() } else { Vec::new() };
        let mut candidates = match (&on.left, is_left_key) {
            (_, true) => left.keys[0].candidates.clone(),
            (Expression::Slot(_), _) => vec![on.left.clone()],
            _ => Vec::new(),
        };
        match &on.right {
            Expression::Slot(slot) => candidates.push(Expression::Slot(slot + border)),
            other => equal.push(moved(other, border as isize)),
        }
        if !matches!(on.left, Expression::Slot(_)) {
            equal.push(on.left.clone());
        }
        if join.kind == JoinKind::Full || candidates.is_empty() {
            let slot = Slot {
                source: None,
                name: synthetic_name(&scope),
                kind: on.kind.clone(),
                part: Part::Synthetic,
            };
            // Either side may be null, so neither side's column is the key.
            equal = Vec::new();
            candidates = vec![Expression::Slot(scope.0.len())];
            scope.0.push(slot);
        }
        vec![KeyColumn { candidates, equal, kind: on.kind.clone() }]
    };
    // The synthetic key of an earlier join is no longer a column.
    for place in old_synthetic {
        if !keys[0].candidates.contains(&Expression::Slot(place)) {
            scope.0[place].part = Part::Pseudo;
            scope.0[place].name.clear();
        }
    }
    let is_synthetic = scope.0.len() > border + right.scope.0.len();
    let synthetic = if is_synthetic {
        Some((compile(&on.left, &left.scope.kinds())?, compile(&on.right, &right.scope.kinds())?))
    } else {
        None
    };
    let pair = Pair { left: border, right: right.scope.0.len(), synthetic };

    let (left_flow, right_flow, placement) = if is_foreign {
        // Subscriptions are sent to the partition that the right table's key format gives.
        right.placement.iter().for_each(super::copartition::Placement::rely_on);
        (left.flow.clone(), right.flow.clone(), left.placement.clone())
    } else {
        let (a, b, placement) = super::copartition::align(
            (&left, moves.0.then_some(&on.left)),
            (&right, moves.1.then_some(&on.right)),
            is_legacy,
            budget,
        )?;
        (a, b, Some(placement))
    };
    let flow = match (&left_flow, &right_flow) {
        (Flow::Stream(a), Flow::Stream(b)) => {
            let within = join.within.ok_or_else(|| {
                Error::statement(format!("{shown_left} and {shown_right} are both streams. A WITHIN clause is needed: WITHIN 5 MINUTES"))
            })?;

            Flow::Stream(streams(a, b, within, join.kind, pair))
        }
        (Flow::Stream(a), Flow::Table(b)) => match join.kind {
            JoinKind::Inner => Flow::Stream(a.join_table(b, move |l, r| pair.row(Some(l), Some(r)))),
            JoinKind::Left => Flow::Stream(a.left_join_table(b, move |l, r| pair.row(Some(l), r))),
            kind => {
                return Err(Error::statement(format!(
                    "{} is not supported between a stream and a table",
                    join_word(kind)
                )));
            }
        },
        (Flow::Table(a), Flow::Table(b)) if is_foreign => {
            if is_chained {
                return Err(Error::statement(format!(
                    "Invalid join condition: foreign-key table-table joins are not supported as part of n-way joins. Got {}.",
                    join.on
                )));
            }
            if left.windowing.is_some() || right.windowing.is_some() {
                return Err(Error::statement(
                    "Foreign-key table-table joins are not supported on windowed tables.",
                ));
            }
            let foreign = compile(&on.left, &left.scope.kinds())?;
            let foreign = move |_: &Key, row: &Row| {
                let value = foreign.evaluate(&row.0);
                (!value.is_null()).then(|| Key::of(vec![value]))
            };
            match join.kind {
                JoinKind::Inner => Flow::Table(a.join_on(b, foreign, move |l, r| pair.row(Some(l), Some(r)))),
                JoinKind::Left => Flow::Table(a.left_join_on(b, foreign, move |l, r| pair.row(Some(l), r))),
                kind => {
                    return Err(Error::statement(format!(
                        "{} on a foreign key is not supported",
                        join_word(kind)
                    )));
                }
            }
        }
        (Flow::Table(a), Flow::Table(b)) => Flow::Table(tables(a, b, join.kind, pair)),
        _ => return Err(Error::statement("windowed tables cannot be joined")),
    };
    Ok(Relation { flow, scope, keys, is_partitioned: false, placement, ..left })
}

fn streams(
    a: &KStream<Key, Row>,
    b: &KStream<Key, Row>,
    within: Within,
    kind: JoinKind,
    pair: Pair,
) -> KStream<Key, Row> {
    let Within { before, after, grace } = within;
    let windows = |before: i64, after: i64| {
        let windows = JoinWindows::of_time_difference(ms(before)).before(ms(before)).after(ms(after));
        match grace {
            Some(grace) => windows.grace(ms(grace)),
            None => windows.grace(ms(GRACE)).eager(),
        }
    };
    match kind {
        JoinKind::Inner => a.join(b, windows(before, after), move |l, r| pair.row(Some(l), Some(r))),
        JoinKind::Left => a.left_join(b, windows(before, after), move |l, r| pair.row(Some(l), r)),
        JoinKind::Right => b.left_join(a, windows(after, before), move |r, l| pair.row(l, Some(r))),
        JoinKind::Full => a.outer_join(b, windows(before, after), move |l, r| pair.row(l, r)),
    }
}

fn tables(a: &KTable<Key, Row>, b: &KTable<Key, Row>, kind: JoinKind, pair: Pair) -> KTable<Key, Row> {
    match kind {
        JoinKind::Inner => a.join(b, move |l, r| pair.row(Some(l), Some(r))),
        JoinKind::Left => a.left_join(b, move |l, r| pair.row(Some(l), r)),
        JoinKind::Right => b.left_join(a, move |r, l| pair.row(l, Some(r))),
        JoinKind::Full => a.outer_join(b, move |l, r| pair.row(l, r)),
    }
}

//! Derives what is known about the rows of an operator. DataFusion's own keys are not used, because they are wrong
//! above joins.

use super::expression::Term;
use super::{Expression, Join, JoinKind, Step};
use crate::time_windows::SHIFT;

/// The most keys, and the most twins, that are kept for an operator. Joins multiply the keys of their inputs, and
/// copies of a column multiply its twins.
const KEYS_MAX: usize = 16;

#[derive(Clone, Default)]
pub(super) struct Properties {
    pub(super) width: usize,
    /// Sets of columns in which no two rows are equal, also if nulls count as equal. An empty set means at most one row.
    pub(super) keys: Vec<Vec<usize>>,
    /// Pairs of columns that determine each other, as the start and the end of a window do.
    pub(super) twins: Vec<[usize; 2]>,
    pub(super) only_appends: bool,
    /// Whether the operator reads no topic.
    pub(super) is_constant: bool,
}

impl Properties {
    pub(super) fn is_unique_in(&self, columns: &[usize]) -> bool {
        self.keys.iter().any(|key| key.iter().all(|column| columns.contains(column)))
    }

    fn are_twins(&self, first: usize, second: usize) -> bool {
        self.twins.contains(&[first.min(second), first.max(second)])
    }

    /// Derives the properties of any step but a scan from those of its inputs. `width` is the number of the step's
    /// columns. A key is a set of columns in which no two rows are equal, and an empty key means at most one row.
    pub(super) fn derive(step: &Step, inputs: &[&Self], width: usize) -> Self {
        let mut keys = match step {
            Step::Scan { .. } | Step::Union | Step::Unnest(_) => Vec::new(),
            Step::OneRow => vec![Vec::new()],
            Step::Filter(_) | Step::Recent { .. } | Step::Clock(_) | Step::Watermark(_) | Step::Hold => {
                inputs[0].keys.clone()
            }
            Step::Project(expressions) => projected_keys(expressions, inputs[0], width),

            // An aggregate's group columns come before the results of its calls.
            Step::Aggregate(calls) => vec![(0..width - calls.len()).collect()],
            Step::TopN(top) if top.limit == 1 => {
                [vec![top.partition.clone()], inputs[0].keys.clone()].concat()
            }

            // The last column is the row's number in its partition.
            Step::TopN(top) if top.is_numbered => {
                [vec![[&top.partition[..], &[width - 1]].concat()], inputs[0].keys.clone()].concat()
            }
            Step::TopN(_) | Step::Window(_) => inputs[0].keys.clone(),
            Step::Join(join) => join_keys(join, inputs[0], inputs[1]),
        };

        // The number of keys is limited, because joins multiply those of their inputs.
        keys.truncate(KEYS_MAX);
        for key in &mut keys {
            key.sort_unstable();
            key.dedup();
        }

        // A step retracts if a later input row can take back a row that it has already emitted.
        let retracts = match step {
            // An aggregate without calls is a DISTINCT: a group's row never changes once it is emitted.
            Step::Aggregate(calls) => !calls.is_empty(),
            Step::Join(join) => !matches!(join.kind, JoinKind::Inner | JoinKind::Semi),
            Step::TopN(_) | Step::Window(_) | Step::Recent { .. } | Step::Clock(_) => true,
            _ => false,
        };

        // Twins are pairs of columns that determine each other, such as the start and the end of a window.
        Self {
            width,
            keys,
            twins: twins(step, inputs, width),
            only_appends: !retracts && inputs.iter().all(|input| input.only_appends),
            is_constant: inputs.iter().all(|input| input.is_constant),
        }
    }
}

/// Returns the keys of the input that a projection keeps. A column's twin can stand in for a column that is left out.
fn projected_keys(expressions: &[Expression], input: &Properties, width: usize) -> Vec<Vec<usize>> {
    let copies =
        |column: usize| (0..width).filter(move |index| expressions[*index].as_column() == Some(column));
    let twin = |column: usize| {
        let is_twin = |other: usize| input.are_twins(column, other);
        expressions.iter().position(|value| value.as_column().is_some_and(is_twin))
    };

    // A column can be selected twice, as by DISTINCT ON, and either copy can be dropped later. So each key is kept in both forms.
    let first = |column: &usize| copies(*column).next().or_else(|| twin(*column));
    let last = |column: &usize| copies(*column).next_back().or_else(|| twin(*column));
    let mut keys = Vec::new();
    for key in &input.keys {
        keys.extend(key.iter().map(first).collect::<Option<Vec<_>>>());
        keys.extend(key.iter().map(last).collect::<Option<Vec<_>>>());
    }
    keys.dedup();
    keys
}

/// Returns the start of a window, if a time is another of its bounds.
fn window_start(time: &Expression) -> Option<Expression> {
    match time.split() {
        (Term::Function(name), operands) if name == SHIFT && operands[1].as_literal().is_some() => {
            window_start(&operands[0]).or_else(|| operands.into_iter().next())
        }
        _ => None,
    }
}

/// Returns the twins of a projection: the bounds of one window that it computes, and the input's twins that it keeps.
fn projected_twins(expressions: &[Expression], input: &Properties) -> Vec<[usize; 2]> {
    let mut twins = Vec::new();
    let starts = Vec::from_iter(expressions.iter().map(window_start));
    for (index, start) in starts.iter().enumerate().filter(|(_, start)| start.is_some()).take(KEYS_MAX) {
        let has_start =
            |other: &usize| starts[*other] == *start || Some(&expressions[*other]) == start.as_ref();
        twins.extend(
            (0..starts.len())
                .filter(|other| *other != index)
                .filter(has_start)
                .map(|other| [index.min(other), index.max(other)]),
        );
    }

    let position = |column: usize| expressions.iter().position(|value| value.as_column() == Some(column));
    for pair in &input.twins {
        if let [Some(first), Some(second)] = pair.map(position) {
            twins.push([first.min(second), first.max(second)]);
        }
    }
    twins.truncate(KEYS_MAX);
    twins
}

fn twins(step: &Step, inputs: &[&Properties], width: usize) -> Vec<[usize; 2]> {
    match step {
        Step::Project(expressions) => projected_twins(expressions, inputs[0]),
        Step::Aggregate(calls) => {
            inputs[0].twins.iter().copied().filter(|[_, second]| *second < width - calls.len()).collect()
        }
        Step::Filter(_) | Step::TopN(_) | Step::Window(_) | Step::Join(_) => inputs[0].twins.clone(),
        _ => Vec::new(),
    }
}

fn join_keys(join: &Join, left: &Properties, right: &Properties) -> Vec<Vec<usize>> {
    match join.kind {
        JoinKind::Semi | JoinKind::Anti | JoinKind::Mark => return left.keys.clone(),
        // A full join has no key, because an unmatched row of each side can have nulls in the keys of both sides.
        JoinKind::Full => return Vec::new(),
        JoinKind::Inner | JoinKind::Left | JoinKind::Right => {}
    }

    // A side's keys survive if each of its rows matches at most one row of the other side. A key of each side together
    // is always a key.
    let shifted = |key: &Vec<usize>| Vec::from_iter(key.iter().map(|column| column + left.width));
    let mut keys = Vec::new();
    if join.kind != JoinKind::Right && right.is_unique_in(&join.keys[1]) {
        keys.extend(left.keys.clone());
    }
    if join.kind != JoinKind::Left && left.is_unique_in(&join.keys[0]) {
        keys.extend(right.keys.iter().map(shifted));
    }
    for left_key in &left.keys {
        keys.extend(right.keys.iter().map(|right_key| [left_key.clone(), shifted(right_key)].concat()));
    }
    keys
}

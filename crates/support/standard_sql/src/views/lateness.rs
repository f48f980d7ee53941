//! Finds the event time of each stream of a view that declares a lateness, and the state that its watermark lets operators forget.
//!
//! No record with a time below the watermark gets past its scan. So a column that is derived from such times has a lower bound for all
//! later changes. An operator forgets the rows below that bound if they can affect no others.

use std::collections::BTreeMap;

use super::time_bounds::{Adjustment, Rounding, comparisons, derive};
use super::{Expiry, Expression, Join, JoinKind, Operator, Plan, Step, Type};
use crate::error::{Error, Result};

/// The most terms that the search may visit. Each join doubles the paths below it.
const WORK_MAX: usize = 200_000;

/// The index of an operator.
type Id = usize;

/// A lower bound on a time in all later changes of an operator.
#[derive(Default)]
struct Bound {
    /// How the bound follows from the watermark: see [`Expiry`]. An input whose rows never change adds no list.
    adjustments: Vec<Vec<Adjustment>>,
    /// The event times that the bound relies on, by their scans.
    times: BTreeMap<Id, Expression>,
    rounding: Rounding,
}

impl Bound {
    fn adjusted(mut self, adjustments: &[Adjustment]) -> Self {
        self.adjustments.iter_mut().for_each(|list| list.extend(adjustments));
        self
    }

    /// Returns the lesser of two bounds, or `None` if they take different event times from one scan.
    fn least(mut self, other: Self) -> Option<Self> {
        for (scan, time) in other.times {
            if *self.times.entry(scan).or_insert_with(|| time.clone()) != time {
                return None;
            }
        }
        for list in other.adjustments {
            if !self.adjustments.contains(&list) {
                self.adjustments.push(list);
            }
        }
        self.rounding = self.rounding.max(other.rounding);
        Some(self)
    }
}

/// In each pair of a join, `column` of one side is at least `partner` of the other plus `distance`.
struct Link {
    side: usize,
    column: usize,
    partner: usize,
    distance: i64,
}

/// A column by which the rows of one input could expire.
struct Candidate {
    id: Id,
    side: usize,
    column: usize,
    /// Whether a join limits it in both directions.
    is_in_band: bool,
}

/// The search for bounds over the operators of one plan.
struct Search<'a> {
    operators: &'a [Operator],
    /// Whether each operator reads no topic and no clock.
    is_constant: Vec<bool>,
    /// The event times that have been chosen, by their scans.
    times: BTreeMap<Id, Expression>,
    /// The terms that have been visited, which [`WORK_MAX`] limits.
    work: usize,
}

/// The columns that divide the rows of an operator into groups that do not affect each other.
fn group_columns(operator: &Operator) -> Vec<usize> {
    match &operator.step {
        Step::Aggregate(calls) => (0..operator.types.len() - calls.len()).collect(),
        Step::TopN(top) => top.partition.clone(),
        Step::Window(window) => window.partition.clone(),
        _ => Vec::new(),
    }
}

impl<'a> Search<'a> {
    fn new(operators: &'a [Operator]) -> Self {
        let mut is_constant: Vec<bool> = Vec::new();
        for operator in operators {
            let changes = matches!(operator.step, Step::Scan { .. } | Step::Recent { .. } | Step::Clock(_));
            is_constant.push(!changes && operator.inputs.iter().all(|input| is_constant[*input]));
        }
        Self { operators, is_constant, times: BTreeMap::new(), work: 0 }
    }

    fn input_types(&self, id: Id, side: usize) -> &'a [Type] {
        &self.operators[self.operators[id].inputs[side]].types
    }

    /// Returns the links between the timestamps of a join's sides, from its keys and its condition.
    fn links(&self, id: Id, join: &Join) -> Vec<Link> {
        let mut links = Vec::new();
        // Keys give no link if nulls match, because a row without a time could never be forgotten.
        for (&left, &right) in join.keys[0].iter().zip(&join.keys[1]).filter(|_| !join.matches_nulls) {
            links.push(Link { side: 0, column: left, partner: right, distance: 0 });
            links.push(Link { side: 1, column: right, partner: left, distance: 0 });
        }

        let right_start = self.input_types(id, 0).len();
        let types = [self.input_types(id, 0), self.input_types(id, 1)].concat();
        for comparison in join.condition.iter().flat_map(|condition| comparisons(condition, &types)) {
            let distance = comparison.distance;
            links.extend(match comparison.greater.as_column().zip(comparison.lesser.as_column()) {
                Some((column, partner)) if column < right_start && partner >= right_start => {
                    Some(Link { side: 0, column, partner: partner - right_start, distance })
                }
                Some((column, partner)) if column >= right_start && partner < right_start => {
                    Some(Link { side: 1, column: column - right_start, partner, distance })
                }
                _ => None,
            });
        }

        links.retain(|link| matches!(self.input_types(id, link.side)[link.column], Type::Timestamp(..)));
        links
    }

    /// Returns the bound on `time`, which is an expression over the output of the operator `id`.
    fn bound(&mut self, id: Id, time: &Expression) -> Option<Bound> {
        self.work += time.size();
        if self.work > WORK_MAX {
            return None;
        }
        if self.is_constant[id] {
            return Some(Bound::default());
        }

        let derivation = derive(time, &self.operators[id].types);
        let mut bound = self.bound_of_base(id, derivation.base)?.adjusted(&derivation.adjustments);
        bound.rounding = bound.rounding.max(derivation.rounding);
        Some(bound)
    }

    /// Like [`Self::bound`], for a time from which [`derive()`] has removed all shifts and roundings. Returns the
    /// lower bound of `time` in all later changes of the operator `id`, or `None` if there is none.
    fn bound_of_base(&mut self, id: Id, time: Expression) -> Option<Bound> {
        let operator = &self.operators[id];
        let reads_only = |columns: &[usize]| time.columns().all(|column| columns.contains(&column));
        match &operator.step {
            Step::Scan { .. } => {
                // A scan of a stream has one event time. The time must be a timestamp, agree with the one chosen for
                // this scan, and read at least one column.
                let is_time = matches!(time.result_type(&operator.types), Ok(Type::Timestamp(..)));
                let is_possible = self.times.get(&id).is_none_or(|chosen| *chosen == time);
                (operator.only_appends && is_time && is_possible && !reads_only(&[])).then(|| Bound {
                    adjustments: vec![Vec::new()],
                    times: [(id, time)].into(),
                    ..Bound::default()
                })
            }
            Step::Project(expressions) => {
                let input_types = self.input_types(id, 0);
                let value_of = |column: usize| {
                    let value = expressions[column].clone();
                    let kind = &operator.types[column];
                    let is_converted = !value.result_type(input_types).is_ok_and(|found| found == *kind);
                    if is_converted { value.cast_to(kind.clone()) } else { value }
                };
                self.bound(operator.inputs[0], &time.map_columns(value_of))
            }
            Step::Filter(_) | Step::Union => {
                let mut bounds = operator.inputs.iter().map(|input| self.bound(*input, &time));
                bounds.try_fold(Bound::default(), |least, bound| least.least(bound?))
            }
            // The bound of an array is that of its elements.
            Step::Unnest(arrays)
                if time.as_column().is_some() || time.columns().all(|column| !arrays.contains(&column)) =>
            {
                self.bound(operator.inputs[0], &time)
            }
            Step::Aggregate(_) | Step::TopN(_) | Step::Window(_) if reads_only(&group_columns(operator)) => {
                self.bound(operator.inputs[0], &time)
            }
            Step::Join(join) => self.bound_above_join(id, join, time),
            _ => None,
        }
    }

    /// Returns the bound on a time in the output of a join. The time must come from one side.
    fn bound_above_join(&mut self, id: Id, join: &Join, time: Expression) -> Option<Bound> {
        let right_start = self.input_types(id, 0).len();
        let side = usize::from(time.columns().next()? >= right_start);

        // A time from the optional side of an outer join can be null, and so has no bound.
        let has_own_times = match join.kind {
            JoinKind::Inner => true,
            JoinKind::Right => side == 1,
            JoinKind::Left | JoinKind::Semi | JoinKind::Anti | JoinKind::Mark => side == 0,
            JoinKind::Full => false,
        };
        if !has_own_times || time.columns().any(|column| usize::from(column >= right_start) != side) {
            return None;
        }

        let time = time.map_columns(|column| Expression::column(column - side * right_start));
        let inputs = &self.operators[id].inputs;
        if self.is_constant[inputs[1 - side]] {
            return self.bound(inputs[side], &time);
        }
        self.bound_of_pairs(id, join, side, time.as_column()?)
    }

    /// Returns the bound on a column of one side of a join. The bound covers that side's own changes, and the rows
    /// that a change of the other side is paired with.
    fn bound_of_pairs(&mut self, id: Id, join: &Join, side: usize, column: usize) -> Option<Bound> {
        let inputs = &self.operators[id].inputs;
        let mut links =
            self.links(id, join).into_iter().filter(|link| link.side == side && link.column == column);
        links.find_map(|link| {
            let of_changes = self.bound(inputs[side], &Expression::column(column))?;
            let of_partners = self.bound(inputs[1 - side], &Expression::column(link.partner))?;
            of_changes.least(of_partners.adjusted(&[Adjustment::Shift(link.distance)]))
        })
    }

    /// Returns all timestamps by which an operator groups its rows, or by which a join links its sides.
    fn candidates(&self) -> Vec<Candidate> {
        let mut candidates = Vec::new();
        for (id, operator) in self.operators.iter().enumerate() {
            let groups = group_columns(operator).into_iter();
            let times =
                groups.filter(|column| matches!(self.input_types(id, 0)[*column], Type::Timestamp(..)));
            candidates.extend(times.map(|column| Candidate { id, side: 0, column, is_in_band: false }));

            let Step::Join(join) = &operator.step else { continue };
            let links = self.links(id, join);
            candidates.extend(links.iter().map(|link| {
                let is_reverse = |other: &Link| {
                    other.side != link.side && (other.partner, other.column) == (link.column, link.partner)
                };
                Candidate {
                    id,
                    side: link.side,
                    column: link.column,
                    is_in_band: links.iter().any(is_reverse),
                }
            }));
        }
        candidates
    }

    fn bound_of_candidate(&mut self, candidate: &Candidate) -> Option<Bound> {
        let operator = &self.operators[candidate.id];
        let bound = match &operator.step {
            Step::Join(join) => self.bound_of_pairs(candidate.id, join, candidate.side, candidate.column),
            _ => self.bound(operator.inputs[0], &Expression::column(candidate.column)),
        };
        bound.filter(|bound| !bound.times.is_empty())
    }

    /// Chooses the one event time of each stream. The time of a window is preferred, then one that a function rounds,
    /// and then one that a join limits in both directions.
    fn choose_times(&mut self, candidates: &[Candidate]) {
        for rounding in [Rounding::Window, Rounding::Function, Rounding::None] {
            for candidate in candidates {
                if let Some(bound) = self.bound_of_candidate(candidate)
                    && bound.rounding == rounding
                    && (rounding != Rounding::None || candidate.is_in_band)
                {
                    self.times.extend(bound.times);
                }
            }
        }
    }

    /// Turns a bound into an expiry, if the bound relies only on chosen event times.
    fn as_expiry(&self, column: usize, bound: Bound) -> Option<Expiry> {
        let is_chosen =
            !bound.times.is_empty() && bound.times.keys().all(|scan| self.times.contains_key(scan));
        is_chosen.then_some(Expiry { column, adjustments: bound.adjustments })
    }

    /// Returns the last operator whose rows become final, and when they do. Only projections and filters may lie above
    /// that operator.
    fn final_rows(&mut self) -> Option<(Id, Expiry)> {
        let mut id = self.operators.len() - 1;
        loop {
            let operator = &self.operators[id];
            // A row whose time is null would never become final, so the time of a window is preferred.
            let mut best: Option<(Rounding, Expiry)> = None;
            for (column, kind) in operator.types.iter().enumerate() {
                if matches!(kind, Type::Timestamp(..))
                    && let Some(bound) = self.bound(id, &Expression::column(column))
                    && best.as_ref().is_none_or(|(rounding, _)| *rounding < bound.rounding)
                {
                    let rounding = bound.rounding;
                    if let Some(expiry) = self.as_expiry(column, bound) {
                        best = Some((rounding, expiry));
                    }
                }
            }

            match (best, &operator.step) {
                (Some((_, expiry)), _) => return Some((id, expiry)),
                (None, Step::Project(_) | Step::Filter(_)) => id = operator.inputs[0],
                _ => return None,
            }
        }
    }
}

/// Puts a new operator between the operator `id` and all its readers, and returns the new operator's index.
fn insert_after(operators: &mut Vec<Operator>, id: Id, step: Step) -> Id {
    for input in operators.iter_mut().flat_map(|operator| &mut operator.inputs) {
        *input += usize::from(*input >= id);
    }
    operators.insert(id + 1, Operator::new(step, vec![id], operators[id].types.clone(), true));
    id + 1
}

fn without_effect() -> Error {
    Error::new(
        "22023",
        "lateness applies to a stream that is grouped by a window of time, or joined with another within a time bound. The rows of \
         a table can change at any time: join it with the windows, not with the stream",
    )
}

fn never_final() -> Error {
    Error::new(
        "0A000",
        "EMIT ON WINDOW CLOSE needs a result whose rows each belong to one window of a stream, and depend on no table",
    )
}

/// Adds the watermarks and the expiries to a plan that scans each input once. With `emits_on_close`, the plan then
/// publishes only final rows.
pub(super) fn apply(plan: &mut Plan, emits_on_close: bool) -> Result<()> {
    // The candidates are the timestamps by which an operator groups or joins. Each stream gets one event time from
    // them, preferably that of a window.
    let mut search = Search::new(&plan.operators);
    let candidates = search.candidates();
    search.choose_times(&candidates);
    if search.times.is_empty() {
        return Err(without_effect());
    }

    let mut expiries = Vec::new();
    for candidate in &candidates {
        if let Some(bound) = search.bound_of_candidate(candidate)
            && let Some(expiry) = search.as_expiry(candidate.column, bound)
        {
            expiries.push((expiry, candidate));
        }
    }

    // A plan that only appends publishes final rows anyway. In any other, a `Hold` operator keeps each row back until
    // it cannot change.
    let must_hold = emits_on_close && !plan.only_appends();
    let held = if must_hold { Some(search.final_rows().ok_or_else(never_final)?) } else { None };
    if search.work > WORK_MAX {
        return Err(Error::too_complex(WORK_MAX, "terms in the times of its windows and joins"));
    }
    let times = search.times;

    let operators = &mut plan.operators;
    for (expiry, candidate) in expiries {
        let operator = &mut operators[candidate.id];
        operator.expiries.resize(operator.inputs.len(), None);

        // If several candidates give a side an expiry, the first one stays.
        operator.expiries[candidate.side].get_or_insert(expiry);
    }

    // An insertion shifts the indexes of all later operators, so operators are inserted from the last to the first.
    if let Some((id, expiry)) = held {
        let hold = insert_after(operators, id, Step::Hold);
        operators[hold].expiries = vec![Some(expiry)];
        for above in &mut operators[hold..] {
            above.only_appends = true;
        }
    }
    for (scan, time) in times.into_iter().rev() {
        insert_after(operators, scan, Step::Watermark(time));
    }
    Ok(())
}

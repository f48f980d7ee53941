//! Joins. A result row is the concatenation of both sides' rows.
//!
//! | left | right | how |
//! |---|---|---|
//! | stream | stream | WITHIN a span of time, by any expressions |
//! | stream | table | by the table's key |
//! | table | table | by both keys, or by any expression on the left and the key on the right |
//!
//! Any further condition is checked on each pair.

use std::sync::Arc;
use std::time::Duration;

use streams::{JoinWindows, KStream, KTable};

use super::join_condition::{self, Condition, Equality};
use super::join_overflow::{Residual, checked_foreign_key};
use super::join_time;
use super::placement::{self, Placement, Route};
use super::plan::{self, Output, Time};
use super::topology::{Builder, Flow};
use super::{KeyColumn, Node, Part, Planner, Relation, Scope, Slot};
use crate::data::value::{Key, Row, Value};
use crate::error::{Error, Result};
use crate::expression::Compiled;
use crate::ksql::catalog::Windowing;
use crate::settings::property_validation::EAGER_OUTER_JOIN;
use crate::syntax::expression::{Comparison, Expression};
use crate::syntax::statement::{self, JoinKind, Within};

/// The grace period if WITHIN specifies none: the former default of Kafka Streams.
const GRACE: i64 = 86_400_000;
const DEFAULT_GRACE: &str = "Its outer join has no GRACE PERIOD, so a row without a match is emitted only after 24 hours of event time. \
     Add one, or SET 'ksql.query.outer.join.eager' = 'true' to emit it at once.";
const EQUAL_WINDOWS: &str =
    "Only rows of equal windows are joined, as if ON equated the window bounds of both sides.";

fn ms(millis: i64) -> Duration {
    Duration::from_millis(millis.max(0) as u64)
}

/// Makes the row of a joined pair.
#[derive(Clone)]
struct Pair {
    /// The number of slots of the left side.
    left: usize,
    /// The number of slots of the right side.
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

/// The name of a join for messages.
fn join_word(kind: JoinKind) -> &'static str {
    match kind {
        JoinKind::Inner => "[INNER] JOIN",
        JoinKind::Left => "LEFT [OUTER] JOIN",
        JoinKind::Right => "RIGHT [OUTER] JOIN",
        JoinKind::Full => "[FULL] OUTER JOIN",
    }
}

pub(super) struct Join {
    pub(super) sides: [Relation; 2],
    /// How each side is moved to the partitions of the other. Only a plan of version 1 has such routes.
    routes: [Option<Route>; 2],
    kind: JoinKind,
    method: Method,
    pair: Pair,
    /// What a pair of an outer join must also satisfy. An inner join has a filter above it instead.
    residual: Option<Compiled>,
    /// The store for the result of an inner foreign-key join, except in a plan of version 1.
    result_store: Option<String>,
    /// Whether the foreign key is a computed expression, which can overflow.
    checks_foreign_key: bool,
}

/// How the matches of a record are found.
enum Method {
    /// Among the records of another stream.
    Within(Within),
    /// By the key of a table.
    Key,
    /// By these expressions over the left table, which are the key of the right one.
    ForeignKey(Vec<Compiled>),
}

/// Where a join holds its rows, and how far that moves them in time.
struct Timing {
    route: plan::Route,
    /// See [`Output::time_spread`].
    time_spread: i64,
    /// See [`Output::delay`].
    delay: i64,
}

impl Planner<'_> {
    /// Plans one join. `is_chained` says that the left input is the result of an earlier join of the same FROM clause.
    ///
    /// The checks of the plan version keep an older query on the topology that it was created with.
    pub(super) fn join(
        &mut self,
        left_input: Relation,
        right_input: Relation,
        join: &statement::Join,
        is_chained: bool,
    ) -> Result<Relation> {
        let (left, right) = (&left_input.output, &right_input.output);
        check_source_names(left, right, join)?;

        // ON is split into the equalities that form the join's key, and a residual condition that each pair must
        // satisfy.
        let mut scope = Scope(left.scope.0.iter().chain(&right.scope.0).cloned().collect());
        let Condition { keys: on, residual } =
            join_condition::split((left, right), &scope, &join.on, self.catalog)?;
        let (of_left, of_right): (Vec<_>, Vec<_>) =
            on.iter().map(|equality| (equality.left.clone(), equality.right.clone())).unzip();
        let (is_left_key, is_right_key) = (left.has_keys(&of_left), right.has_keys(&of_right));
        check_sides(left, right, join, is_right_key)?;

        // A side that is not keyed by its join expressions gets them as a new key. A left table keeps its key, and is
        // joined by foreign key instead.
        let is_foreign = left.is_table() && !is_left_key;
        let new_keys = [
            (!left.is_table() && !is_left_key).then_some(&of_left[..]),
            (!is_right_key).then_some(&of_right[..]),
        ];
        self.check_keys(left, right, new_keys, is_foreign)?;

        let residual =
            self.residual_condition((left, right), &scope, join, residual, &of_left, is_left_key)?;
        let mut method = method(left, right, join, is_foreign.then_some(&of_left), is_chained)?;
        let Timing { route, time_spread, delay } = self.timing(left, right, join, &mut method);
        check_full_join(left, join, &on, residual.is_some())?;

        let (keys, pair) = result_layout(left, right, &on, join.kind, is_left_key, &mut scope)?;

        // A placement says how a relation's keys map to partitions. A foreign-key join keeps that of its left table.
        let both = [(left, new_keys[0]), (right, new_keys[1])];
        let placement =
            if is_foreign { left.placement.clone() } else { Some(placement::common(both[0], both[1])) };
        let routes = self.version_1_routes(both, placement.as_ref(), is_foreign)?;

        // `is_unordered` says that the rows have passed a foreign-key join, for which no other input waits. A later
        // join of a stream with such a table gets a note.
        let mut output = Output {
            scope,
            keys,
            placement,
            time: Time::Derived,
            time_spread,
            delay,
            is_unordered: is_foreign && self.catalog.plan_version().has_unordered_foreign_key_joins()
                || left.is_unordered
                || right.is_unordered,
            is_partitioned: false,
            ..left.clone()
        };

        // A foreign key that is computed, unlike a plain column, can overflow. It then gets a step that stops the
        // query at such a row.
        let checks_foreign_key = is_foreign
            && self.catalog.plan_version().checks_join_overflow()
            && of_left.iter().any(|expression| !matches!(expression, Expression::Slot(_)));

        let sides = self.keyed_sides([left_input, right_input], new_keys, route)?;
        output.partitioning = sides[0].output.partitioning;

        // An inner join applies the residual condition as a filter afterwards. An outer join needs it while matching,
        // because a row whose pairs all fail it counts as unmatched.
        let (filter, residual) =
            if join.kind == JoinKind::Inner { (residual, None) } else { (None, residual) };
        let has_store = is_foreign
            && join.kind == JoinKind::Inner
            && self.catalog.plan_version().stores_foreign_key_joins();
        let result_store = has_store.then(|| self.next_name("Join"));
        let node = Node::Join(Box::new(Join {
            sides,
            routes,
            kind: join.kind,
            method,
            pair,
            residual,
            result_store,
            checks_foreign_key,
        }));

        let joined =
            Relation::new(node, output).labeled(&format!("{:?} join", join.kind), explain_detail(join));
        Ok(match filter {
            Some(filter) => joined.then(|input| Node::Filter(input, filter)),
            None => joined,
        })
    }

    /// Prepares both inputs for the join: gives each its new key, if it has one, and moves its rows along `route`.
    /// A plan of version 1 does that with [`Self::version_1_routes`] instead.
    fn keyed_sides(
        &mut self,
        mut inputs: [Relation; 2],
        new_keys: [Option<&[Expression]>; 2],
        route: plan::Route,
    ) -> Result<[Relation; 2]> {
        // A side that gets a new key has its null values counted by the step that sets the key.
        for (input, new_key) in inputs.iter_mut().zip(new_keys) {
            if new_key.is_none() {
                input.count_null_values();
            }
        }

        if !self.catalog.plan_version().repartitions_store_inputs() {
            return Ok(inputs);
        }
        let [left, right] = inputs;
        Ok([self.keyed_for_join(left, new_keys[0], route)?, self.keyed_for_join(right, new_keys[1], route)?])
    }

    /// Refuses sides whose partition counts or windows do not allow them to meet by key.
    fn check_keys(
        &self,
        left: &Output,
        right: &Output,
        new_keys: [Option<&[Expression]>; 2],
        is_foreign: bool,
    ) -> Result<()> {
        let is_legacy = self.catalog.is_legacy();
        if !is_foreign && new_keys == [None; 2] && !is_legacy {
            placement::check_partition_counts(left, right, self.catalog)?;
        }
        if left.windowing.is_some() && new_keys[0].is_some()
            || right.windowing.is_some() && new_keys[1].is_some()
        {
            return Err(Error::statement("Implicit repartitioning of windowed sources is not supported."));
        }
        if !is_legacy && !is_foreign {
            check_windows(left, right)?;
        }
        Ok(())
    }

    /// Compiles what a pair must satisfy besides equal keys: the rest of ON in `residual`, and the conditions that the
    /// join implies. Returns `None` if there is nothing to check.
    ///
    /// `of_left` are the left side's join expressions, and `is_left_key` says that they are that side's key.
    fn residual_condition(
        &mut self,
        (left, right): (&Output, &Output),
        scope: &Scope,
        join: &statement::Join,
        mut residual: Vec<Expression>,
        of_left: &[Expression],
        is_left_key: bool,
    ) -> Result<Option<Compiled>> {
        let is_foreign = left.is_table() && !is_left_key;
        if self.catalog.plan_version().validates_windows() && left.windowing.is_some() && !is_foreign {
            let note = check_window_equalities(left, right, scope, &mut residual, join.kind)?;
            self.notes.extend(note.map(str::to_owned));
        }

        // A record has a key even where the key's column from an earlier outer join is null, and a null must not match.
        if is_left_key && self.catalog.plan_version().checks_optional_join_keys() {
            for (key, value) in left.keys.iter().zip(of_left) {
                if key.optional.contains(value) {
                    residual.push(Expression::Not(Box::new(Expression::IsNull(Box::new(value.clone())))));
                }
            }
        }

        // After an earlier join of streams, a row's time can exceed the ROWTIME of its sources (`time_spread`). The
        // window is then widened, so WITHIN itself is checked on each pair.
        if let Some(within) = join.within.filter(|_| left.time_spread > 0) {
            let on = scope.condition(&join.on, "JOIN ON", self.catalog)?.0;
            residual.push(join_time::condition(scope, left.scope.0.len(), &on, within)?);
        }

        let residual = residual.into_iter().reduce(|a, b| Expression::And(Box::new(a), Box::new(b)));

        // A join of tables evaluates these expressions again to retract a row, so a function whose result can change
        // gets a note.
        if left.is_table() {
            for expression in of_left.iter().chain(&residual) {
                self.note_volatile(expression, "A join of tables");
            }
        }
        residual.map(|residual| scope.compile(&residual)).transpose()
    }

    /// Settles the grace period and the window of a join of streams in `method`, and adds the notes about timing.
    fn timing(
        &mut self,
        left: &Output,
        right: &Output,
        join: &statement::Join,
        method: &mut Method,
    ) -> Timing {
        // An eager outer join emits an unmatched row at once, instead of holding it until its window closes. `delay`
        // is how long earlier outer joins hold a side's rows back.
        let is_eager = self.properties.is(EAGER_OUTER_JOIN, false)
            && join.within.is_some_and(|within| within.grace.is_none())
            && left.delay.max(right.delay) == 0;
        let holds_unmatched = join.kind != JoinKind::Inner && !is_eager;

        // Unmatched rows wait for event time, which advances per partition, so they all wait in one partition.
        let mut route = plan::Route::ByKey;
        if let Method::Within(within) = &mut *method
            && holds_unmatched
            && self.catalog.plan_version().waits_in_one_partition()
        {
            if within.grace.is_none() {
                self.notes.insert(DEFAULT_GRACE.to_owned());
                within.grace = Some(GRACE);
            }
            route = plan::Route::OnePartition;
        }

        // A stream sees only the latest rows of a table. The notes warn if the table does not advance together with
        // the stream, or if only the stream has event times.
        if right.is_table() && !left.is_table() {
            self.notes.extend(join_time::order_note(left, right).map(str::to_owned));
            self.notes.extend(join_time::lookup_note(&self.reads).map(str::to_owned));
        }

        // `time_spread` is how far a row's time can exceed the ROWTIME of its sources after an earlier join. `widen`
        // extends the window so that no pair is missed because of that.
        let (time_spread, delay) = match method {
            Method::Within(within) if self.catalog.plan_version().widens_join_windows() => {
                join_time::widen(within, holds_unmatched, left, right, GRACE)
            }
            _ => (left.time_spread, left.delay),
        };
        Timing { route, time_spread, delay }
    }

    /// Returns how a plan of version 1 moves each side, given with its new key if any, to the `target` placement.
    fn version_1_routes(
        &self,
        sides: [(&Output, Option<&[Expression]>); 2],
        target: Option<&Placement>,
        is_foreign: bool,
    ) -> Result<[Option<Route>; 2]> {
        if self.catalog.plan_version().repartitions_store_inputs() {
            return Ok([None, None]);
        }
        if is_foreign {
            // Subscriptions are sent to the partition that the right table's key format gives.
            let (right, _) = sides[1];
            right.placement.iter().for_each(Placement::rely_on);
            return Ok([None, None]);
        }

        let Some(target) = target else { return Ok([None, None]) };
        let route = |side| Route::of(side, target, self.catalog.is_legacy(), &self.guard);
        Ok([route(sides[0])?, route(sides[1])?])
    }
}

/// Returns the key columns of a join's result, and how its rows are built. `scope` has the slots of both sides, and gets a synthetic
/// key column if none of them holds the key.
fn result_layout(
    left: &Output,
    right: &Output,
    on: &[Equality],
    kind: JoinKind,
    is_left_key: bool,
    scope: &mut Scope,
) -> Result<(Vec<KeyColumn>, Pair)> {
    let width = scope.0.len();
    let is_foreign = left.is_table() && !is_left_key;
    let keys = match is_foreign {
        true => left.keys.clone(),
        false => result_keys(left, is_left_key, on, kind, scope),
    };

    // The synthetic key of an earlier join is no longer a column, unless it still holds the key.
    for (place, slot) in scope.0[..width].iter_mut().enumerate() {
        if slot.part == Part::Synthetic && !keys[0].candidates.contains(&Expression::Slot(place)) {
            slot.part = Part::Pseudo;
            slot.name.clear();
        }
    }

    let synthetic = match scope.0.len() > width {
        true => Some((left.scope.compile(&on[0].left)?, right.scope.compile(&on[0].right)?)),
        false => None,
    };
    Ok((keys, Pair { left: left.scope.0.len(), right: right.scope.0.len(), synthetic }))
}

/// Describes a join's condition and window for EXPLAIN.
fn explain_detail(join: &statement::Join) -> String {
    let within = join
        .within
        .map(|within| format!(" within {} ms before and {} ms after", within.before, within.after));
    format!("{}{}", join.on, within.unwrap_or_default())
}

/// Refuses a join whose sides have a source name in common.
fn check_source_names(left: &Output, right: &Output, join: &statement::Join) -> Result<()> {
    if left.scope.sources().iter().any(|source| right.scope.sources().contains(source)) {
        return Err(Error::statement("Each side of a join needs a name of its own: give one an alias")
            .at(join.right.at.0));
    }
    Ok(())
}

/// Refuses a FULL OUTER JOIN with several equalities, or of tables with a residual condition.
fn check_full_join(left: &Output, join: &statement::Join, on: &[Equality], has_residual: bool) -> Result<()> {
    if join.kind == JoinKind::Full && (on.len() > 1 || has_residual && left.is_table()) {
        return Err(Error::statement(format!(
            "Invalid join condition: a FULL OUTER JOIN of tables has one row for each key, so it supports only one \
             equality. Got {}.",
            join.on
        )));
    }
    Ok(())
}

/// Refuses the combinations of streams and tables that cannot be joined.
fn check_sides(left: &Output, right: &Output, join: &statement::Join, is_right_key: bool) -> Result<()> {
    if left.is_table() && !right.is_table() {
        let (left, right) = (left.scope.sources().join(", "), right.scope.sources().join(", "));
        let word = join_word(join.kind);
        return Err(Error::statement(format!(
            "Invalid join order: table-stream joins are not supported; only stream-table joins. Got {left} {word} {right}."
        )));
    }
    if right.is_table() && join.within.is_some() {
        return Err(Error::statement(
            "Invalid join condition: WITHIN is only supported for stream-stream joins",
        ));
    }
    if right.is_table() && !is_right_key {
        let why = if left.is_table() {
            "table-table joins require to join on the primary key of the right input table"
        } else {
            "stream-table joins require to join on the table's primary key"
        };
        return Err(Error::statement(format!("Invalid join condition: {why}. Got {}.", join.on)));
    }
    Ok(())
}

fn check_windows(left: &Output, right: &Output) -> Result<()> {
    let is_session = |side: &Output| side.windowing.map(|windowing| windowing == Windowing::Session);
    match (is_session(left), is_session(right)) {
        (a, b) if a == b => Ok(()),
        (Some(_), Some(_)) => Err(Error::statement(
            "Incompatible windowed sources: session windows can only be joined to session windows.",
        )),
        _ => Err(Error::statement("Can not join windowed source to non-windowed source.")),
    }
}

/// Checks the conditions on window bounds. The window is part of the key, so only rows of equal windows meet, and a
/// join that compares the bounds must equate them.
/// Returns a note for a join with a table that does not compare the bounds.
fn check_window_equalities(
    left: &Output,
    right: &Output,
    scope: &Scope,
    residual: &mut Vec<Expression>,
    kind: JoinKind,
) -> Result<Option<&'static str>> {
    let size = |side: &Output| match side.windowing {
        Some(Windowing::Time { size, .. }) => Some(size),
        _ => None,
    };

    // A side without a placement is the result of a subquery.
    if size(left) != size(right) && (left.placement.is_none() || right.placement.is_none()) {
        return Err(Error::statement(
            "Incompatible windowed subqueries: their windows must have the same size.",
        ));
    }

    let is_left = |slot: usize| slot < left.scope.0.len();
    let is_bound = |slot: &usize| crate::data::schema::is_window_bound(&scope.0[*slot].name);
    let equates = |condition: &Expression, bound: &str| {
        matches!(condition, Expression::Compare(Comparison::Equal, a, b)
            if matches!((&**a, &**b), (Expression::Slot(a), Expression::Slot(b))
                if is_left(*a) != is_left(*b) && scope.0[*a].name == bound && scope.0[*b].name == bound))
    };
    let compares_bounds = |condition: &Expression| {
        [true, false]
            .iter()
            .all(|side| condition.slots().into_iter().filter(is_bound).any(|slot| is_left(slot) == *side))
    };

    // Windows of a fixed size are identified by their start. Sessions need both bounds.
    let bounds = if size(left).is_some() { &["WINDOWSTART"][..] } else { &["WINDOWSTART", "WINDOWEND"] };
    if !residual.iter().any(compares_bounds) {
        return Ok(right.is_table().then_some(EQUAL_WINDOWS));
    }
    if let Some(bound) =
        bounds.iter().find(|bound| !residual.iter().any(|condition| equates(condition, bound)))
    {
        return Err(Error::statement(format!(
            "Invalid join condition: only rows of equal windows can be joined, so ON needs an equality between the {bound} of \
             both sides."
        )));
    }

    // A FULL OUTER JOIN of tables allows no residual condition, and the key already ensures these equalities.
    residual
        .retain(|condition| kind != JoinKind::Full || !bounds.iter().any(|bound| equates(condition, bound)));
    Ok(None)
}

/// Chooses how matches are found, or refuses the join. `foreign_key` is given if a left table is joined by something
/// other than its key. `is_chained` says that the left input is the result of an earlier join.
fn method(
    left: &Output,
    right: &Output,
    join: &statement::Join,
    foreign_key: Option<&[Expression]>,
    is_chained: bool,
) -> Result<Method> {
    let (word, keeps_right) = (join_word(join.kind), matches!(join.kind, JoinKind::Right | JoinKind::Full));
    let refusal = match foreign_key {
        None if !right.is_table() => match join.within {
            Some(within) => return Ok(Method::Within(within)),
            None => {
                let (left, right) = (left.scope.sources().join(", "), right.scope.sources().join(", "));
                format!("{left} and {right} are both streams. A WITHIN clause is needed: WITHIN 5 MINUTES")
            }
        },
        None if keeps_right && !left.is_table() => {
            format!("{word} is not supported between a stream and a table")
        }
        None => return Ok(Method::Key),
        Some(_) if is_chained => format!(
            "Invalid join condition: foreign-key table-table joins are not supported as part of n-way joins. Got {}.",
            join.on
        ),
        Some(_) if left.windowing.is_some() || right.windowing.is_some() => {
            "Foreign-key table-table joins are not supported on windowed tables.".to_owned()
        }
        Some(_) if keeps_right => format!("{word} on a foreign key is not supported"),
        Some(key) => {
            return key
                .iter()
                .map(|part| left.scope.compile(part))
                .collect::<Result<_>>()
                .map(Method::ForeignKey);
        }
    };
    Err(Error::statement(refusal))
}

/// Determines which columns hold the result's key. If none does, `scope` gets a synthetic one. `is_left_key` says that
/// the left expressions of `on` are the left side's key.
///
/// A key's `candidates` are the columns that equal it and can give it their name, and `equal` holds other expressions
/// that equal it. `optional` lists those that are null where an outer join has found no match.
fn result_keys(
    left: &Output,
    is_left_key: bool,
    on: &[Equality],
    kind: JoinKind,
    scope: &mut Scope,
) -> Vec<KeyColumn> {
    let column = |(place, on): (usize, &Equality)| {
        let mut key = match &on.left {
            _ if is_left_key => left.keys[place].clone(),
            slot @ Expression::Slot(_) => KeyColumn::new(slot.clone(), on.kind.clone()),
            other => KeyColumn {
                candidates: Vec::new(),
                equal: vec![other.clone()],
                ..KeyColumn::new(Expression::Null, on.kind.clone())
            },
        };

        let right = on.right.map_slots(|slot| slot + left.scope.0.len());
        match kind {
            JoinKind::Left => key.optional.push(right.clone()),
            JoinKind::Right => key.optional = [&key.candidates[..], &key.equal].concat(),
            JoinKind::Inner | JoinKind::Full => {}
        }
        if matches!(right, Expression::Slot(_)) {
            key.candidates.push(right)
        } else {
            key.equal.push(right)
        }

        if kind == JoinKind::Full || key.candidates.is_empty() {
            // Either side may be null, so neither side's column is the key.
            key = KeyColumn::new(Expression::Slot(scope.0.len()), on.kind.clone());

            // The null in `optional` says that the key itself can be missing.
            key.optional.extend((kind != JoinKind::Inner).then_some(Expression::Null));
            let name = synthetic_name(scope);
            scope.0.push(Slot { source: None, name, kind: on.kind.clone(), part: Part::Synthetic });
        }
        key
    };
    on.iter().enumerate().map(column).collect()
}

/// Whether a pair of left and right rows satisfies the residual condition.
type Matches = Arc<dyn Fn(&Row, &Row) -> bool + Send + Sync>;

impl Join {
    /// Adds both sides and the join to the topology.
    pub(super) fn build(self, builder: &Builder) -> Result<Flow> {
        let Self {
            sides: [left, right],
            routes: [to_left, to_right],
            kind,
            method,
            pair,
            residual,
            result_store,
            checks_foreign_key,
        } = self;
        let (left, right) = (builder.flow(left)?, builder.flow(right)?);

        // Only a plan of version 1 has routes, which move a side to the partitions of the other.
        let routed = |flow, route: Option<Route>| match route {
            Some(route) => route.build(flow),
            None => flow,
        };
        let (left, right) = (routed(left, to_left), routed(right, to_right));
        let left = match &method {
            Method::ForeignKey(columns) if checks_foreign_key => {
                checked_foreign_key(left, columns, &builder.guard)
            }
            _ => left,
        };

        // Only an outer join has a residual condition. `keeping_left` treats a right row that fails it as no match.
        let residual =
            residual.map(|condition| Residual::new(condition, &builder.guard, [pair.left, pair.right]));
        let matches = residual.clone().map(|residual| {
            let pair = pair.clone();
            Arc::new(move |left: &Row, right: &Row| residual.holds(&pair.row(Some(left), Some(right))))
                as Matches
        });
        let (own_pair, own_matches) = (pair.clone(), matches.clone());
        let keeping_left = move |left: &Row, right: Option<&Row>| {
            own_pair.row(
                Some(left),
                right.filter(|right| own_matches.as_ref().is_none_or(|matches| matches(left, right))),
            )
        };

        let joined = match (left, right, method) {
            (Flow::Stream(a), Flow::Stream(b), Method::Within(within)) => {
                Flow::Stream(streams(&a, &b, within, kind, pair, matches))
            }
            (Flow::Stream(a), Flow::Table(b), _) => Flow::Stream(match kind {
                JoinKind::Inner => {
                    // A record without a row in the table is dropped, and counted as unmatched.
                    let problems = builder.guard.problems.clone();
                    a.join_table_or_else(
                        &b,
                        move |l, r| pair.row(Some(l), Some(r)),
                        move || problems.add_unmatched(),
                    )
                }
                _ => a.left_join_table(&b, keeping_left),
            }),
            (Flow::Table(a), Flow::Table(b), Method::ForeignKey(columns)) => {
                let guard = builder.guard.clone();
                let foreign = move |_: &Key, row: &Row| {
                    let values = columns
                        .iter()
                        .map(|column| Some(column.evaluate(&row.0)).filter(|value| !value.is_null()));
                    values.collect::<Option<_>>().map(|columns| guard.key(columns))
                };
                let a = result_store.map_or_else(|| a.clone(), |store| a.materialized(store));
                Flow::Table(match kind {
                    JoinKind::Inner => a.join_on(&b, foreign, move |l, r| pair.row(Some(l), Some(r))),
                    _ => a.left_join_on(&b, foreign, keeping_left),
                })
            }
            (Flow::Table(a), Flow::Table(b), _) if kind == JoinKind::Left => {
                Flow::Table(a.left_join(&b, keeping_left))
            }
            (Flow::Table(a), Flow::Table(b), _) => Flow::Table(tables(&a, &b, kind, pair, matches)),
            _ => unreachable!("the planner has checked the sides"),
        };

        // This last step handles an overflow in the residual condition: it stops a query whose result is a table, and
        // skips the pair otherwise.
        Ok(match residual {
            Some(residual) => residual.checked(joined),
            None => joined,
        })
    }
}

/// Joins the left stream `a` with the right stream `b`, within a span of time. `matches` is the condition that a pair
/// of an outer join must satisfy besides equal keys.
fn streams(
    a: &KStream<Key, Row>,
    b: &KStream<Key, Row>,
    within: Within,
    kind: JoinKind,
    pair: Pair,
    matches: Option<Matches>,
) -> KStream<Key, Row> {
    let Within { before, after, grace } = within;

    // Without a grace period, an outer join is eager: it emits an unmatched record at once.
    let windows = |before: i64, after: i64| {
        let windows = JoinWindows::of_time_difference(ms(before)).before(ms(before)).after(ms(after));
        match grace {
            Some(grace) => windows.grace(ms(grace)),
            None => windows.grace(ms(GRACE)).eager(),
        }
    };
    let (forward, reversed) = (windows(before, after), windows(after, before));

    // A right join is a left join with the sides and the window reversed. The flag of `outer_join_where` is true for a
    // full join, and false for a left join.
    match (kind, matches) {
        (JoinKind::Inner, _) => a.join(b, forward, move |l, r| pair.row(Some(l), Some(r))),
        (JoinKind::Left, None) => a.left_join(b, forward, move |l, r| pair.row(Some(l), r)),
        (JoinKind::Right, None) => b.left_join(a, reversed, move |r, l| pair.row(l, Some(r))),
        (JoinKind::Full, None) => a.outer_join(b, forward, move |l, r| pair.row(l, r)),
        (JoinKind::Right, Some(matches)) => {
            b.outer_join_where(a, reversed, false, move |r, l| matches(l, r), move |r, l| pair.row(l, r))
        }
        (_, Some(matches)) => a.outer_join_where(
            b,
            forward,
            kind == JoinKind::Full,
            move |l, r| matches(l, r),
            move |l, r| pair.row(l, r),
        ),
    }
}

fn tables(
    a: &KTable<Key, Row>,
    b: &KTable<Key, Row>,
    kind: JoinKind,
    pair: Pair,
    matches: Option<Matches>,
) -> KTable<Key, Row> {
    match kind {
        JoinKind::Right => b.left_join(a, move |r, l| {
            pair.row(l.filter(|l| matches.as_ref().is_none_or(|matches| matches(l, r))), Some(r))
        }),
        JoinKind::Full => a.outer_join(b, move |l, r| pair.row(l, r)),
        _ => a.join(b, move |l, r| pair.row(Some(l), Some(r))),
    }
}

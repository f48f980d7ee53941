//! GROUP BY, windows and HAVING.
//!
//! ```text
//! row ──► group key | arguments of all aggregates ──► a state for each aggregate ──► results | window | group columns
//! ```
//! SELECT and HAVING are rewritten, so that aggregates and grouping expressions refer to slots of the
//! aggregated row.

use std::sync::Arc;
use std::time::Duration;

use streams::{
    BoxError, EmitStrategy, KGroupedStream, Materialized, SessionSideStore, SessionWindows, StoreBuilder,
    TimeWindows, Windowed,
};

use super::aggregate_calls::{Input, Totals, Used};
use super::distinct_values::DistinctValues;
use super::extremes::Extremes;
use super::idle_timeout::{IdleTimeout, is_heartbeat};
use super::partitioning::Partitioning;
use super::plan::{Changes, Output, Route, Time};
use super::projection::{Item, Projection, assemble, check_not_reserved, items};
use super::repartition::NULL_GROUP;
use super::sequence_numbers;
use super::session_values::SessionValues;
use super::topology::{Builder, Flow};
use super::{Guard, KeyColumn, Node, Part, Planner, Relation, Scope, Slot};
use crate::aggregates;
use crate::budget::Budget;
use crate::data::schema::is_window_bound;
use crate::data::types::SqlType;
use crate::data::value::{Key, Row, Value};
use crate::error::{Error, Result};
use crate::expression::Compiled;
use crate::ksql::catalog::{Catalog, Windowing};
use crate::ksql::stored_plan::aggregation;
use crate::settings::{Properties, limits};
use crate::syntax::expression::{At, Comparison, Expression};
use crate::syntax::statement::{Emit, Query, SelectItem, WindowClause, WindowKind};

/// Whether the expression is itself a call of an aggregate function.
pub(crate) fn is_call(expression: &Expression) -> bool {
    matches!(expression, Expression::Call { name, .. } if aggregates::is_aggregate(name))
}

pub(crate) fn has_aggregates(query: &Query) -> bool {
    let has = |expression: &Expression| expression.any(&is_call);
    let selected = query.select.iter().any(|item| match item {
        SelectItem::One { value, .. } | SelectItem::AllFields { value } => has(value),
        SelectItem::All { .. } => false,
    });
    selected || query.having.as_ref().is_some_and(has)
}

fn ms(millis: i64) -> Duration {
    Duration::from_millis(millis.max(0) as u64)
}

const ONLY_SELECT: &str =
    "Window bounds column WINDOWSTART can only be used in the SELECT clause of windowed aggregations";

pub(crate) const NO_INITIAL_ROW: &str =
    "For this query, an aggregate without GROUP BY has no row before its first record.";

/// The default grace period of windows, except with EMIT FINAL.
const GRACE: i64 = 86_400_000;

/// The aggregation of a query, shared by streaming and batch execution.
pub(crate) struct Grouping {
    /// The grouping expressions, over the input rows.
    pub(crate) groups: Vec<Expression>,
    pub(crate) totals: Totals,
    /// The HAVING condition. Like `items`, it refers to the rows of [`Totals::results`], whose columns are in `scope`.
    pub(crate) having: Option<Expression>,
    pub(crate) items: Vec<Item>,
    pub(crate) scope: Scope,
    keys: Vec<KeyColumn>,
}

/// Adds WINDOWSTART and WINDOWEND as names for SELECT. No input row has them: [`Grouping::of`] rewrites them.
pub(crate) fn add_window_bounds(scope: &mut Scope, query: &Query) {
    if query.window.is_some() && scope.named(None, "WINDOWSTART").is_empty() {
        let source = scope.0.first().and_then(|slot| slot.source.clone());
        let bound = |name: &str| Slot {
            source: source.clone(),
            name: name.to_owned(),
            kind: SqlType::Bigint,
            part: Part::Pseudo,
        };
        scope.0.extend(["WINDOWSTART", "WINDOWEND"].map(bound));
    }
}

impl Grouping {
    /// Finds the aggregate calls of a query, and rewrites SELECT and HAVING to refer to the aggregated row. `items` is
    /// the SELECT list, `is_client` says that the results go to a client rather than a topic, and `rows` says whether
    /// the input is a stream, a table or the batch of a pull query.
    pub(crate) fn of(
        input: &Scope,
        mut items: Vec<Item>,
        query: &Query,
        catalog: &Catalog,
        properties: &Properties,
        is_client: bool,
        rows: Input,
    ) -> Result<Self> {
        // A query without GROUP BY aggregates all rows as one group.
        let all = [Expression::Integer(1)];
        let groups = query.group_by.as_deref().unwrap_or(&all);
        items.iter().filter(|_| !is_client).try_for_each(|item| check_not_reserved(&item.name, item.at))?;
        if query.partition_by.is_some() {
            return Err(Error::statement("Only one of PARTITION BY or GROUP BY is allowed"));
        }

        let resolve = |group: &Expression| input.resolve(group, "GROUP BY", catalog);
        let groups = groups.iter().map(resolve).collect::<Result<Vec<_>>>()?;
        let is_bound = |slot: &usize| is_window_bound(&input.0[*slot].name);
        if groups.is_empty() {
            return Err(Error::statement("GROUP BY requires at least one expression"));
        }
        let having =
            query.having.as_ref().map(|having| input.resolve(having, "HAVING", catalog)).transpose()?;

        // Equal calls in SELECT and HAVING share one state.
        let has_sessions =
            query.window.is_some_and(|window| matches!(window.kind, WindowKind::Session { .. }));
        let mut used: Vec<Used> = Vec::new();
        for expression in items.iter().map(|item| &item.value).chain(&having) {
            collect(expression, &mut |call| {
                // Aggregates and groups are evaluated on the input rows, which have no window yet, so they cannot use
                // its bounds.
                if query.window.is_some() && call.slots().iter().any(is_bound) {
                    return Err(Error::statement(ONLY_SELECT));
                }
                if !used.iter().any(|known| known.call == *call) {
                    used.push(Used::new(call, input, catalog, properties, rows, has_sessions)?);
                }
                Ok(())
            })?;
        }

        if used.is_empty() {
            // Report a misspelt function name first.
            items.iter().try_for_each(|item| input.compile(&item.value).map(drop))?;
            return Err(Error::statement(if is_client && query.emit.is_none() {
                "Pull queries don't support GROUP BY clauses without aggregate functions. Use SELECT DISTINCT."
            } else {
                "GROUP BY requires aggregate functions in either the SELECT or HAVING clause."
            }));
        }
        if query.window.is_some() && groups.iter().any(|group| group.slots().iter().any(is_bound)) {
            return Err(Error::statement(ONLY_SELECT));
        }

        // Over a table, a group exists only while it has rows, so a hidden COUNT(*) becomes part of HAVING.
        let mut has_rows = None;
        if rows == Input::Updates && query.group_by.is_some() && catalog.plan_version().deletes_empty_groups()
        {
            let count = Expression::Call {
                name: "COUNT".to_owned(),
                arguments: vec![Expression::Star],
                at: At::default(),
            };
            let slot = Box::new(Expression::Slot(used.len()));
            has_rows = Some(Expression::Compare(Comparison::Greater, slot, Box::new(Expression::Bigint(0))));
            used.push(Used::new(&count, input, catalog, properties, rows, has_sessions)?);
        }

        // From here on, SELECT and HAVING refer to the aggregated row. The flag of `rewrite` is true for SELECT, and
        // false for HAVING.
        let is_windowed = query.window.is_some();
        let (scope, keys) = aggregated_columns(input, &used, &groups, is_windowed)?;
        let first_group = scope.0.len() - groups.len();
        let rewriter = Rewriter { input, calls: &used, groups: &groups, first_group, is_windowed };
        for Item { value, .. } in &mut items {
            *value = rewriter.rewrite(value, true)?;
        }
        let only_group = Expression::Slot(first_group);
        if query.group_by.is_none() && !is_client && items.iter().all(|item| item.value != only_group) {
            // A table needs a key.
            items.push(Item { name: "ROWKEY".to_owned(), value: only_group, at: 0 });
        }
        let having = having.as_ref().map(|having| rewriter.rewrite(having, false)).transpose()?;
        if let Some(having) = &having {
            check_having(&scope, having)?;
        }

        let having =
            has_rows.into_iter().chain(having).reduce(|a, b| Expression::And(Box::new(a), Box::new(b)));
        Ok(Self { groups, totals: Totals(used), having, items, scope, keys })
    }
}

/// Returns the columns of the aggregated row (results, window bounds and groups), and the key that the groups form.
fn aggregated_columns(
    input: &Scope,
    calls: &[Used],
    groups: &[Expression],
    is_windowed: bool,
) -> Result<(Scope, Vec<KeyColumn>)> {
    let slot = |name: &str, kind: &SqlType, part| Slot {
        source: None,
        name: name.to_owned(),
        kind: kind.clone(),
        part,
    };
    let mut slots: Vec<Slot> =
        calls.iter().map(|used| slot(&used.shown, &used.result, Part::Value)).collect();
    if is_windowed {
        slots.extend(["WINDOWSTART", "WINDOWEND"].map(|name| slot(name, &SqlType::Bigint, Part::Pseudo)));
    }

    let first_group = slots.len();
    let mut keys = Vec::new();
    for (place, group) in groups.iter().enumerate() {
        let kind =
            input.compile(group)?.kind.ok_or_else(|| Error::statement("a group that is NULL has no type"))?;
        slots.push(slot(&input.shown(group), &kind, Part::Key));
        keys.push(KeyColumn::new(Expression::Slot(first_group + place), kind));
    }
    Ok((Scope(slots), keys))
}

/// Rewrites expressions over the input rows into expressions over the aggregated row.
struct Rewriter<'a> {
    input: &'a Scope,
    calls: &'a [Used],
    groups: &'a [Expression],
    /// The slot of the first group in the aggregated row.
    first_group: usize,
    is_windowed: bool,
}

impl Rewriter<'_> {
    /// Replaces aggregate calls, groups and window bounds by their slots, and refuses any other column of the input.
    fn rewrite(&self, expression: &Expression, in_select: bool) -> Result<Expression> {
        let is_bound = |slot: &usize| is_window_bound(&self.input.0[*slot].name);
        let clause = if in_select { "SELECT" } else { "HAVING" };

        expression.rewrite(&mut |part| {
            if let Some(place) = self.calls.iter().position(|used| used.call == *part) {
                return Ok(Some(Expression::Slot(place)));
            }
            if let Some(place) = self.groups.iter().position(|group| group == part) {
                return Ok(Some(Expression::Slot(self.first_group + place)));
            }
            match part {
                Expression::Slot(slot) if self.is_windowed && in_select && is_bound(slot) => {
                    // The window bounds follow the results of the calls.
                    let is_end = self.input.0[*slot].name == "WINDOWEND";
                    Ok(Some(Expression::Slot(self.calls.len() + usize::from(is_end))))
                }
                Expression::Slot(slot) if is_bound(slot) => Err(Error::statement(ONLY_SELECT)),
                Expression::Slot(_) => Err(Error::statement(format!(
                    "Non-aggregate {clause} expression(s) not part of GROUP BY: {}\nEither add the column(s) to the GROUP BY or remove them from the {clause}.",
                    self.input.shown(expression)
                ))),
                _ => Ok(None),
            }
        })
    }
}

/// Checks that the rewritten HAVING condition compiles and is boolean.
fn check_having(scope: &Scope, having: &Expression) -> Result<()> {
    let compiled = scope.compile(having).map_err(|error| {
        let message = format!("Error in HAVING expression: {}", error.message);
        Error { message, ..error }
    })?;
    if !matches!(compiled.kind, None | Some(SqlType::Boolean)) {
        return Err(Error::statement("Type error in HAVING expression: Should evaluate to boolean"));
    }
    Ok(())
}

/// The aggregate of a persistent or push query.
pub(super) struct Aggregation {
    /// The grouping expressions, which are used only for a table. The records of a stream already have their groups as
    /// their key.
    groups: Vec<Compiled>,
    totals: Arc<Totals>,
    window: Option<WindowClause>,
    emit: Option<Emit>,
    store: String,
    distinct_values: Option<DistinctValues>,
    session_values: Option<Arc<dyn SessionSideStore<Row>>>,
    /// Whether the records of each group are in one partition, although they have a new key.
    is_in_place: bool,
    extremes: Option<Extremes>,
    idle_timeout: Option<IdleTimeout>,
}

/// The row rule of a query that holds back its results.
pub(crate) const EMIT_FINAL: &str = "EMIT FINAL";

impl Planner<'_> {
    /// Plans GROUP BY with its window, its HAVING and the projection of its results. `is_client` says that the results
    /// go to a client rather than a topic.
    pub(super) fn aggregated(
        &mut self,
        relation: Relation,
        query: &Query,
        is_client: bool,
    ) -> Result<(Relation, Projection)> {
        if let Some(window) = query.window
            && self.catalog.plan_version().validates_windows()
        {
            check_window(window)?;
            if window.retention() != window.retention {
                self.notes
                    .insert("Its RETENTION is raised to the window's size plus its GRACE PERIOD.".to_owned());
            }
        }

        let (input, mut names) = (&relation.output, relation.output.scope.clone());
        add_window_bounds(&mut names, query);

        // With free names, a column may have a reserved name such as ROWTIME.
        let free_names = is_client || query.window.is_some();
        for item in query.select.iter().filter(|_| !free_names && query.joins.is_empty()) {
            if let SelectItem::One { value: Expression::Column { name, .. }, alias: None, at } = item {
                check_not_reserved(name, at.0)?;
            }
        }
        let items = items(&names, input.new_keys(), &query.select, self.catalog, is_client, free_names)?;
        let rows = if input.is_table() { Input::Updates } else { Input::Appends };
        let Grouping { groups, totals, having, items, scope, keys } =
            Grouping::of(&names, items, query, self.catalog, self.properties, is_client, rows)?;
        let mut projection = assemble(items, &keys, &scope.kinds(), &scope, is_client)?;
        if let Some(having) = &having {
            self.note_volatile(having, "HAVING");
        }
        let having = having.map(|having| scope.compile(&having)).transpose()?;

        // The table of an aggregate without GROUP BY shows an initial row, such as a count of 0, until its first
        // input.
        if query.group_by.is_none() && query.window.is_none() && !is_client {
            projection.initial_row = initial_row(&totals, having.as_ref(), &projection);
            // A table that HAVING has emptied would look like one without input.
            if having.is_some() && projection.initial_row.take().is_some() {
                self.notes.insert(NO_INITIAL_ROW.to_owned());
            }
        }

        // An update of a table subtracts the old row from the totals. That is right only if the row is evaluated as it
        // was when it was added, so a replacement must keep the row rules, and volatile functions get a note.
        if input.is_table() {
            check_retractable(&totals, query)?;
            self.pins_row_rules = true;
            for expression in groups.iter().chain(totals.0.iter().map(|used| &used.call)) {
                self.note_volatile(expression, "An aggregate over a table");
            }
        }

        // What is recorded here decides whether a replacement of the query may take over its state. `stored` are the
        // column types of an input table, whose rows are kept to retract them. `pin_functions` adds the definitions of
        // the user-defined functions that an expression calls.
        let shown: Vec<_> = groups
            .iter()
            .chain(totals.0.iter().map(|used| &used.call))
            .map(|expression| names.shown(expression))
            .collect();
        let (window, stored) =
            (query.window.map(|window| window.kind), input.is_table().then(|| names.kinds()));
        self.state.push(format!("{shown:?} {window:?} {stored:?}"));
        for expression in groups.iter().chain(totals.0.iter().map(|used| &used.call)) {
            self.pin_functions(expression);
        }
        if query.emit == Some(Emit::Final) {
            self.row_rules.push(EMIT_FINAL.to_owned());
        }

        // The input gets the groups as its key, and moves to the partitions where the operator needs it.
        let mut operator = self.aggregation_operator(query, input, &names, &groups, totals)?;
        let keyed = if input.is_table() { relation } else { self.keyed_for_grouping(relation, &groups)? };
        let (keyed, partitioning) = self.routed_for_aggregation(keyed, &mut operator);

        let mut result = keyed.then(|input| Node::Aggregate(input, operator));
        let output = &mut result.output;
        output.scope = scope;
        output.keys = keys;

        // An aggregate's result is a table, whose rows have the time of the input record that caused them.
        output.changes = Changes::Update;
        output.time = Time::Derived;
        output.partitioning = partitioning;
        output.is_partitioned = false;
        output.windowing = window.map(|kind| match kind {
            WindowKind::Session { .. } => Windowing::Session,
            WindowKind::Tumbling { size } => Windowing::Time { size, hops: false },
            WindowKind::Hopping { size, .. } => Windowing::Time { size, hops: true },
        });
        let (by, calls) = shown.split_at(groups.len());
        let by = if query.group_by.is_some() { by } else { &[] };
        result = result.labeled("Aggregate", aggregation(calls, by, window));

        if let Some(having) = having {
            result = result.then(|input| Node::Filter(input, having));
        }
        if let Some(having) = &query.having {
            self.row_rules.push(having.to_string());
            self.pin_functions(having);
            result = result.labeled("Filter", having.to_string());
        }
        Ok((result, projection))
    }

    /// Names the aggregate's stores, and plans the steps that some aggregate functions need before it. `names` is the scope that
    /// `groups` refer to.
    fn aggregation_operator(
        &mut self,
        query: &Query,
        input: &Output,
        names: &Scope,
        groups: &[Expression],
        mut totals: Totals,
    ) -> Result<Aggregation> {
        // Only later aggregates of a query have a number in their store's name.
        let name = self.next_name("Aggregate");
        let is_first = name == "Aggregate-1" || !self.catalog.plan_version().numbers_aggregate_stores();

        // `delay` is how long an earlier outer join holds rows back. The grace period grows by it, so that those rows
        // are not late.
        let clause = query.window.map(|window| with_delay(window, query.emit, input.delay));

        // COUNT_DISTINCT, and MIN and MAX over a table, keep their values in stores of their own.
        let distinct_values = if self.catalog.plan_version().stores_distinct_values() {
            DistinctValues::plan(&mut totals, clause, format!("{name}-Distinct"))
        } else {
            None
        };
        let has_sessions =
            query.window.is_some_and(|window| matches!(window.kind, WindowKind::Session { .. }));
        let session_values = if has_sessions && self.catalog.plan_version().stores_distinct_values() {
            SessionValues::plan(&mut totals, format!("{name}-Distinct"))
        } else {
            None
        };
        let extremes = if input.is_table() && self.catalog.plan_version().stores_extremes() {
            Extremes::plan(&mut totals, &name)
        } else {
            None
        };

        // An idle timeout closes the windows of EMIT FINAL while no records arrive.
        let timeout_ms = self.properties.limit(limits::IDLE_TIMEOUT) as i64;
        let has_timeout = timeout_ms > 0
            && query.emit == Some(Emit::Final)
            && self.catalog.plan_version().has_idle_timeout();
        Ok(Aggregation {
            is_in_place: false,
            session_values,
            idle_timeout: clause
                .filter(|_| has_timeout)
                .map(|window| IdleTimeout::new(&name, timeout_ms, window)),
            extremes,
            distinct_values,
            groups: groups.iter().map(|group| names.compile(group)).collect::<Result<_>>()?,
            totals: Arc::new(totals),
            window: clause,
            emit: query.emit,
            store: format!("{}-Materialize", if is_first { "Aggregate" } else { &name }),
        })
    }

    /// Moves the keyed input to the partitions where the operator needs it, and sets [`Aggregation::is_in_place`]. Also returns
    /// how the results are partitioned.
    fn routed_for_aggregation(
        &mut self,
        keyed: Relation,
        operator: &mut Aggregation,
    ) -> (Relation, Partitioning) {
        // Event time advances per partition, so with EMIT FINAL all records meet in one partition.
        let is_gathered =
            operator.emit == Some(Emit::Final) && self.catalog.plan_version().waits_in_one_partition();
        let keyed = if is_gathered {
            self.in_partition_of_key(keyed, Route::OnePartition)
        } else if operator.distinct_values.is_some() {
            self.in_partition_of_key(keyed, Route::ByKey)
        } else {
            keyed
        };

        operator.is_in_place =
            !keyed.output.is_table() && keyed.output.partitioning == Partitioning::ByPartOfKey;
        let partitioning = if is_gathered {
            Partitioning::Unknown
        } else if operator.is_in_place {
            Partitioning::ByPartOfKey
        } else {
            Partitioning::ByKey
        };
        (keyed, partitioning)
    }
}

/// Returns the result of an aggregate without GROUP BY for no input.
fn initial_row(totals: &Totals, having: Option<&Compiled>, projection: &Projection) -> Option<(Key, Row)> {
    let key = Key::of(vec![Value::Integer(1)]);
    let Row(results) = totals.results(&key, None, &totals.initial()).ok()?;
    let values: Vec<Compiled> = projection.values.iter().map(|(_, value)| value.clone()).collect();
    let row = Budget::run_parameter(&Expression::Null, || {
        let mut row = Vec::new();
        crate::expression::project(&values, &results, &mut row).ok()?;
        having.is_none_or(|having| having.holds(&results)).then_some(Row(row))
    });

    // An expression that fails, such as a division by the count, is null. No record has caused the error, so it is
    // discarded.
    crate::expression::problems();
    Some((key, row.ok()??))
}

fn grace(window: &WindowClause, emit: Option<Emit>) -> i64 {
    window.grace.unwrap_or(if emit == Some(Emit::Final) { 0 } else { GRACE })
}

/// Keeps the windows open for the rows that an outer join of the query holds back.
fn with_delay(window: WindowClause, emit: Option<Emit>, delay: i64) -> WindowClause {
    WindowClause { grace: Some(grace(&window, emit).saturating_add(delay)), ..window }
}

/// Refuses a window with an invalid size or advance. Plans before version 3 adjust such durations instead.
fn check_window(window: WindowClause) -> Result<()> {
    Err(Error::statement(match window.kind {
        WindowKind::Tumbling { size: ..=0 } => "A window's SIZE must be positive.",
        WindowKind::Hopping { size, advance } if !(1..=size).contains(&advance) => {
            "A window's ADVANCE BY must be positive, and at most its SIZE."
        }
        _ => return Ok(()),
    }))
}

/// Checks that an aggregate over a table has no window, and only functions that can retract an old row.
fn check_retractable(totals: &Totals, query: &Query) -> Result<()> {
    let names = totals.0.iter().map(Used::name);
    let names: Vec<&str> =
        names.filter(|name| aggregates::find(name).is_some_and(|found| !found.undoes)).collect();
    if !names.is_empty() {
        return Err(Error::statement(format!(
            "The aggregation functions {} cannot be applied to a table source, only to a stream source.",
            names.join(" and ")
        )));
    }
    query.window.map_or(Ok(()), |_| Err(Error::statement("WINDOW clause is only supported for streams")))
}

impl Aggregation {
    /// Adds the aggregate to the topology, after `input`.
    pub(super) fn build(self, input: &Flow, builder: &Builder) -> Flow {
        let guard = builder.guard.clone();

        // If each group's records are in one partition already, the stream is marked so that grouping does not
        // repartition it.
        let stream = match input {
            Flow::Stream(stream) if self.is_in_place => &stream.mark_as_partitioned(),
            Flow::Stream(stream) => stream,
            Flow::Table(table) => return grouped_table(table, self, builder),
            Flow::Windows(_) => unreachable!("the result of a subquery has its windows in its keys"),
        };

        // Each row is replaced by the arguments of the aggregate calls. A hopping window stores a copy of the
        // arguments in each window.
        let copies = match self.window.map(|window| window.kind) {
            Some(WindowKind::Hopping { size, advance }) => (size / advance.max(1)).max(1) as usize,
            _ => 1,
        };
        let (calls, arguments_guard) = (self.totals.clone(), guard.clone());
        let arguments = move |row: &Row| {
            // `run_exactly` applies the row's budget. Its outer error is an overflow of integer arithmetic, which stops
            // the query, because skipping the record would give a partial total. Its inner error is an exceeded budget.
            // `collect` moves the evaluation errors that this thread has noted to the query's processing errors.
            let arguments = arguments_guard.run_exactly(|| calls.arguments(row, copies));
            arguments_guard.problems.collect();
            Ok(arguments??)
        };

        // Aggregates such as LATEST_BY_OFFSET take one more argument, which grows with each row of a group.
        let arguments = match self.totals.needs_sequence_number() {
            true => sequence_numbers::append(builder, stream, &self.store, arguments),
            false => stream.try_map_values(arguments),
        };

        // The order of these steps decides the generated names of processors and stores.
        let arguments = match self.distinct_values.clone() {
            Some(distinct_values) => distinct_values.build(&arguments, builder),
            None => arguments,
        };
        if let Some(values) = &self.session_values {
            builder.streams.add_state_store(StoreBuilder::key_value(values.name()));
        }
        let arguments = match self.idle_timeout.clone() {
            Some(idle_timeout) => idle_timeout.build(&arguments, builder),
            None => arguments,
        };

        let (grouped, store) = (arguments.group_by_key(), Materialized::named(self.store.clone()));
        match self.window {
            None => all_time(&grouped.materialized(store), self.totals, guard),
            Some(window) => in_windows(&grouped, store, &window, self, guard),
        }
    }
}

/// Returns the row that SELECT sees, or stops the query.
fn results(
    totals: &Totals,
    guard: &Guard,
    key: &Key,
    window: Option<(i64, i64)>,
    states: &Row,
) -> Result<Row, BoxError> {
    totals.results(key, window, states).map_err(|overflow| guard.problems.stop(overflow.message) as BoxError)
}

/// Visits the aggregates of an expression.
fn collect(expression: &Expression, visit: &mut dyn FnMut(&Expression) -> Result<()>) -> Result<()> {
    if is_call(expression) {
        if expression.parts().iter().any(|part| part.any(&is_call)) {
            return Err(Error::statement(format!("Aggregate functions can not be nested: {expression}")));
        }
        return visit(expression);
    }
    expression.parts().into_iter().try_for_each(|part| collect(part, visit))
}

/// Aggregates a stream without windows.
fn all_time(grouped: &KGroupedStream<Key, Row>, totals: Arc<Totals>, guard: Guard) -> Flow {
    let (initial, add, add_guard) = (totals.clone(), totals.clone(), guard.clone());
    let table = grouped.aggregate(
        move || initial.before_first_record(),
        move |_, row, states| add.add_within(&add_guard, row, states),
    );
    Flow::Table(table.try_map_values_with_key(move |key, states| results(&totals, &guard, key, None, states)))
}

/// Aggregates a grouped stream in the windows of `clause`, and computes the results from the states.
fn in_windows(
    grouped: &KGroupedStream<Key, Row>,
    store: Materialized,
    clause: &WindowClause,
    aggregation: Aggregation,
    guard: Guard,
) -> Flow {
    let Aggregation { emit, totals, session_values, idle_timeout, .. } = aggregation;

    // An idle timeout sends heartbeats, which are records that only advance event time. They change no state, and
    // their results are dropped.
    let has_heartbeats = idle_timeout.is_some();
    let (initial, add, merge) = (totals.clone(), totals.clone(), totals.clone());

    // These initial states carry a marker. HAVING sees them as the old row of a new group, and by the marker knows not
    // to report errors for that row.
    let initial = move || initial.before_first_record();
    let add_guard = guard.clone();
    let add = move |key: &Key, row: &Row, states: Row| {
        if has_heartbeats && is_heartbeat(key) { states } else { add.add_within(&add_guard, row, states) }
    };

    let is_final = emit == Some(Emit::Final);
    let strategy = if is_final { EmitStrategy::OnWindowClose } else { EmitStrategy::OnWindowUpdate };
    let grace = grace(clause, emit);

    // A store must keep a window for at least its size and its grace period, so a shorter RETENTION is raised.
    let with_retention = |size: i64| {
        clause.retention.map_or(store.clone(), |retention| {
            store.clone().retention(ms(retention.max(size.saturating_add(grace))))
        })
    };

    let table = match clause.kind {
        WindowKind::Session { gap } => {
            let windows = SessionWindows::of_inactivity_gap(ms(gap)).grace(ms(grace));
            let windowed =
                grouped.windowed_by(windows).emit_strategy(strategy).materialized(with_retention(gap));
            let merge = move |_: &Key, earlier: Row, later: Row| merge.merge(earlier, later);
            windowed.aggregate_with_side_store(initial, add, merge, session_values)
        }
        WindowKind::Tumbling { size } | WindowKind::Hopping { size, .. } => {
            let advance = match clause.kind {
                WindowKind::Hopping { advance, .. } => advance,
                _ => size,
            };
            let windows = TimeWindows::of_size(ms(size)).advance_by(ms(advance)).grace(ms(grace));
            let windowed =
                grouped.windowed_by(windows).emit_strategy(strategy).materialized(with_retention(size));
            windowed.aggregate(initial, add)
        }
    };

    let table = if has_heartbeats { table.filter(|windowed, _| !is_heartbeat(&windowed.key)) } else { table };
    Flow::Windows(table.try_map_values_with_key(move |Windowed { key, window }, states| {
        results(&totals, &guard, key, Some((window.start, window.end)), states)
    }))
}

/// Groups a table. An updated row is retracted from its old group and added to its new one.
fn grouped_table(table: &streams::KTable<Key, Row>, aggregation: Aggregation, builder: &Builder) -> Flow {
    let Aggregation { groups, totals, store, extremes, .. } = aggregation;
    let guard = builder.guard.clone();
    let (calls, entry_guard) = (totals.clone(), guard.clone());
    let entry = Arc::new(move |row: &Row| {
        let mut key = Vec::new();
        crate::expression::project(&groups, &row.0, &mut key)?;
        Ok((entry_guard.key(key), calls.arguments(row, 1)?))
    });

    // Grouping cannot fail, so a filter first tries each row, and drops it if its group is null or it exceeds the
    // budget.
    let (trial, filter_guard) = (entry.clone(), guard.clone());
    let table = table.try_filter(move |_, row| {
        // The errors of the row's expressions are discarded here, because they are reported when the row is grouped.
        filter_guard.problems.collect();
        let problem = match filter_guard.run_exactly(|| trial(row))? {
            Ok((key, _)) if key.columns.iter().any(Value::is_null) => NULL_GROUP.to_owned(),
            Ok(_) => {
                crate::expression::problems();
                return Ok(true);
            }
            Err(exceeded) => exceeded.into(),
        };
        filter_guard.problems.add(problem);
        Ok(false)
    });

    // Only a random function can exceed the budget now, after the filter has passed the row. Such a row gets an empty
    // key and null arguments.
    let (width, budget) = (totals.clone(), guard.budget);
    let entry = move |row: &Row| {
        budget.run(|| entry(row)).flatten().unwrap_or_else(|_| (Key::default(), width.null_arguments()))
    };

    // With MIN or MAX, a step before the aggregate tracks the extremes, and packs the old and the new arguments into
    // one record.
    let (initial, add, undo, add_guard) = (totals.clone(), totals.clone(), totals.clone(), guard.clone());
    let initial = move || initial.initial();
    let store = Materialized::named(store);
    let grouped = match extremes {
        Some(extremes) => extremes
            .build(&table, Arc::new(entry), builder)
            .group_by_key()
            .materialized(store)
            .aggregate(initial, move |_, change, mut states| {
                let [old, new] = super::extremes::unpack(change);
                if let Some(old) = old {
                    states = undo.undo(&old, states);
                }
                if let Some(new) = new {
                    states = add.add_within(&add_guard, &new, states);
                }
                states
            }),
        None => table.group_by(move |_, row| entry(row)).materialized(store).aggregate(
            initial,
            move |_, row, states| add.add_within(&add_guard, row, states),
            move |_, row, states| undo.undo(row, states),
        ),
    };
    Flow::Table(
        grouped.try_map_values_with_key(move |key, states| results(&totals, &guard, key, None, states)),
    )
}

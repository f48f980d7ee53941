//! Translates a query into a `streams` topology.
//!
//! ```text
//! syntax ──► logical plan (`plan`, with the rules of `partitioning`) ──► operators (`topology`)
//!
//! FROM source ──► join ──► filter ──► table functions ──► group | partition | rank ──► having ──► project ──► sink
//! ```
//! Invariant: a rejected query has no effect. An accepted query can fail only because of the cluster, or of an overflow.

pub(crate) mod aggregate;
pub(crate) mod aggregate_calls;
mod distinct_values;
pub(crate) mod explode;
mod extremes;
mod idle_timeout;
mod join;
mod join_condition;
mod join_overflow;
pub(crate) mod join_time;
mod lost_nulls;
mod name_resolution;
mod partitioning;
mod placement;
mod plan;
pub(crate) mod projection;
mod ranked_rows;
mod ranking;
mod repartition;
mod sequence_numbers;
mod session_values;
mod sink;
mod source;
mod topology;
mod update_order;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use streams::{BoxError, StreamsBuilder, Topology};

use crate::budget::{Budget, Exceeded};
use crate::data::schema::Schema;
use crate::data::value::{Key, Row, Value};
use crate::error::{Error, Result};
use crate::expression::Compiled;
use crate::ksql::catalog::{Catalog, Source, Windowing};
use crate::ksql::stored_plan::Step;
use crate::ksql::user_functions::fingerprints;
use crate::plan_version::PlanVersion;
use crate::processing_errors::Problems;
use crate::server::throttle::Throttle;
use crate::settings::Properties;
use crate::syntax::expression::Expression;
use crate::syntax::statement::{Create, Emit, From, Kind, Query, Relation as Named, SelectItem};
pub(crate) use name_resolution::{Part, Scope, Slot};
use plan::{KeyColumn, Node, Relation};
use projection::Projection;
pub(crate) use source::{Columns, Place, TimeOf, key_serde, row_serde};

/// Receives the results of a query that writes no topic.
pub(crate) type Deliver = Arc<dyn Fn(Delivered<'_>) + Send + Sync>;

/// A result row.
pub(crate) struct Delivered<'a> {
    pub(crate) row: &'a Row,
    /// Whether the row was deleted. If so, only its key columns are non-null.
    pub(crate) is_gone: bool,
}

/// Where the results go.
pub(crate) enum Target<'a> {
    Create { create: &'a Create, sql: &'a str },
    Insert(Arc<Source>),
    Client(Deliver),
}

/// A query that is ready to run.
#[derive(Clone)]
pub(crate) struct Planned {
    pub(crate) version: PlanVersion,
    pub(crate) topology: Topology,
    /// The order in which results are written. A stream that other queries read stays in timestamp order.
    pub(crate) output_order: streams::OutputOrder,
    /// The source that the statement creates.
    pub(crate) creates: Option<Source>,
    /// The columns of the results.
    pub(crate) schema: Schema,
    pub(crate) windowing: Option<Windowing>,
    /// The sources that the query reads.
    pub(crate) reads: Vec<Arc<Source>>,
    /// The query's processing errors.
    pub(crate) problems: Arc<Problems>,
    /// Applies the quotas of the query's user.
    pub(crate) throttle: Arc<Throttle>,
    /// Describes what the query's stores hold. A query can take over the state of another query only if both
    /// descriptions are equal.
    pub(crate) state: Vec<String>,
    /// The expressions that stored rows have passed through.
    pub(crate) row_rules: Vec<String>,
    /// Whether different row rules would corrupt the state, because the query subtracts old rows from totals or stores
    /// the rows of a subquery.
    pub(crate) pins_row_rules: bool,
    /// The remarks to include in the response to the query's statement.
    pub(crate) notes: BTreeSet<String>,
    pub(crate) outline: Step,
}

impl Planned {
    /// Whether this plan can continue with the rows that an earlier plan has stored.
    pub(crate) fn fits_rows_of(&self, earlier: &Self) -> bool {
        let is_final = |plan: &Self| plan.row_rules.iter().any(|rule| rule == aggregate::EMIT_FINAL);
        self.row_rules == earlier.row_rules || !earlier.pins_row_rules && is_final(self) == is_final(earlier)
    }
}

struct Planner<'a> {
    catalog: &'a Catalog,
    properties: &'a Properties,
    reads: Vec<Arc<Source>>,
    /// The value columns to decode, if the query reads one source directly. Empty for all columns.
    used_columns: Vec<bool>,
    /// The number of table stores allocated so far.
    stores: usize,
    /// How many names of each other kind were allocated.
    names: BTreeMap<&'static str, usize>,
    state: Vec<String>,
    row_rules: Vec<String>,
    pins_row_rules: bool,
    notes: BTreeSet<String>,
    /// Whether the updates of one key can come from several partitions, which must be merged by timestamp.
    merges_partitions: bool,
    /// How many joins the enclosing queries have.
    joins_above: usize,
    guard: Guard,
}

/// The most sources and subqueries that a query may read. A named query is planned again wherever it is used, so a
/// short text could otherwise have a huge plan.
pub(crate) const RELATIONS_MAX: usize = 1000;

/// Keeps the steps of a query within the budget of a row, and counts the records that are skipped for exceeding the
/// budget.
#[derive(Clone)]
struct Guard {
    budget: Budget,
    problems: Arc<Problems>,
    /// Whether the query's result is a table. This is set only when planning finishes.
    computes_table: Arc<AtomicBool>,
    plan_version: PlanVersion,
}

impl Guard {
    /// Runs a step that computes a table. An overflow stops the query, because skipping the record would show a
    /// partial total.
    fn run_exactly<T>(
        &self,
        work: impl FnOnce() -> Result<T, Exceeded>,
    ) -> Result<Result<T, Exceeded>, BoxError> {
        match self.budget.run(work).flatten() {
            Err(exceeded) if exceeded.is_overflow() => Err(self.problems.stop(exceeded.into())),
            outcome => Ok(outcome),
        }
    }

    /// Runs any other step. An overflow stops the query only if the query's result is a table.
    fn try_run<T>(
        &self,
        work: impl FnOnce() -> Result<T, Exceeded>,
    ) -> Result<Result<T, Exceeded>, BoxError> {
        let outcome = match self.computes_table.load(Ordering::Relaxed) {
            true => self.run_exactly(work),
            false => Ok(self.budget.run(work).flatten()),
        };
        self.problems.collect();
        outcome
    }

    /// Returns a filter that evaluates the condition within the budget.
    ///
    /// A row that is longer than `width` belongs to a [group without
    /// records](aggregate_calls::Totals::before_first_record). No record has caused the errors in such a row, so they
    /// are discarded.
    fn condition(
        &self,
        condition: Compiled,
        width: usize,
    ) -> impl Fn(&Row) -> Result<bool, BoxError> + Send + Sync + use<> {
        let guard = self.clone();
        move |row| {
            let holds = guard.try_run(|| {
                if row.0.len() <= width {
                    return Ok(condition.holds(&row.0));
                }

                guard.problems.collect();
                let holds = condition.holds(&row.0);
                drop(crate::expression::problems());
                Ok(holds)
            })?;
            Ok(holds.map_err(|exceeded| guard.problems.add(exceeded.into())).unwrap_or(false))
        }
    }

    /// Returns the key with these columns. State finds keys by their bytes, so equal numbers must have equal bits.
    fn key(&self, mut columns: Vec<Value>) -> Key {
        if self.plan_version.normalizes_keys() {
            columns.iter_mut().for_each(crate::data::value::normalize);
        }
        Key::of(columns)
    }
}

/// Plans a persistent or push query whose results go to `target`.
pub(crate) fn plan(
    query: &Query,
    catalog: &Catalog,
    properties: &Properties,
    target: Target<'_>,
) -> Result<Planned> {
    let is_client = matches!(target, Target::Client(_));
    if query.limit.is_some() && !is_client {
        return Err(Error::statement(
            "LIMIT clause is not supported in queries that write a stream or table",
        ));
    }

    // An empty list means that all columns are decoded.
    let used_columns = match &query.from.from {
        From::Source(name) if let Ok(source) = catalog.source(name) => source::used_columns(query, source),
        _ => Vec::new(),
    };
    let mut planner = Planner {
        catalog,
        properties,
        reads: Vec::new(),
        used_columns,
        stores: 0,
        names: BTreeMap::new(),
        state: Vec::new(),
        row_rules: Vec::new(),
        pins_row_rules: false,
        notes: BTreeSet::new(),
        merges_partitions: false,
        joins_above: 0,
        guard: Guard {
            budget: properties.row_budget(),
            problems: Arc::default(),
            computes_table: Arc::default(),
            plan_version: catalog.plan_version(),
        },
    };

    // The outermost SELECT has no enclosing WITH clauses, and no outer query that limits its row numbers.
    let (relation, projection) = planner.select(query, &[], is_client, None)?;
    planner.finish(relation, &projection, target)
}

impl Planner<'_> {
    /// Builds the topology of a plan.
    fn finish(mut self, relation: Relation, projection: &Projection, target: Target<'_>) -> Result<Planned> {
        let output = relation.output.clone();
        match &target {
            Target::Create { create, .. } if create.kind == Kind::Stream && output.is_table() => {
                return Err(Error::statement(
                    "Invalid result type. Your SELECT query produces a TABLE. Please use CREATE TABLE AS SELECT statement instead.",
                ));
            }
            Target::Create { create, .. } if create.kind == Kind::Table && !output.is_table() => {
                return Err(Error::statement(
                    "Invalid result type. Your SELECT query produces a STREAM. Please use CREATE STREAM AS SELECT statement instead.",
                ));
            }
            _ => {}
        }

        self.guard.computes_table.store(output.is_table(), Ordering::Relaxed);

        // The output order says across which partitions the results are written in timestamp order: all of the
        // application, those of a thread, or those of a task. The windows and joins of other queries rely on that
        // order. `is_partitioned` means that PARTITION BY has changed the key.
        let writes_stream = !output.is_table() && !matches!(target, Target::Client(_));
        let output_order = if self.merges_partitions || writes_stream && output.is_partitioned {
            streams::OutputOrder::Application
        } else if writes_stream {
            streams::OutputOrder::Thread
        } else {
            streams::OutputOrder::Task
        };

        let results = projection.outline(&relation);
        let outline = match &target {
            Target::Create { create, .. } => Step::new("Sink", create.name.clone(), vec![results]),
            Target::Insert(sink) => Step::new("Sink", sink.name.clone(), vec![results]),
            Target::Client(_) => results,
        };

        let builder = topology::Builder {
            streams: StreamsBuilder::new(),
            guard: self.guard.clone(),
            throttle: Arc::default(),
        };
        let creates = self.sink(&builder, relation, projection, target)?;
        let topology = builder.streams.build().map_err(|error| Error::statement(error.to_string()))?;

        // Store names are part of the state, because a generated name depends on the number of steps before its store.
        self.state.extend(
            topology
                .describe()
                .split("(stores: [")
                .skip(1)
                .filter_map(|rest| Some(rest.split_once(']')?.0.to_owned()))
                .filter(|stores| !stores.is_empty())
                .collect::<BTreeSet<_>>(),
        );
        self.state.extend(self.reads.iter().map(|source| source.topic.clone()));

        Ok(Planned {
            version: self.catalog.plan_version(),
            topology,
            output_order,
            state: self.state,
            row_rules: self.row_rules,
            pins_row_rules: self.pins_row_rules,
            notes: self.notes,
            outline,
            schema: creates.as_ref().map_or_else(|| projection.schema(), |source| source.schema.clone()),
            creates,
            windowing: output.windowing,
            reads: self.reads,
            problems: self.guard.problems,
            throttle: builder.throttle,
        })
    }

    /// Plans all steps up to the projection. `named` holds the queries of enclosing WITH clauses, `is_client` says
    /// that the rows go directly to a client, and `top` is the greatest row number that the outer query keeps.
    fn select(
        &mut self,
        query: &Query,
        named: &[(String, Query)],
        is_client: bool,
        top: Option<i64>,
    ) -> Result<(Relation, Projection)> {
        let batch_only = [
            (query.is_distinct, "DISTINCT"),
            (!query.order_by.is_empty(), "ORDER BY"),
            (query.offset.is_some(), "OFFSET"),
        ];
        if let Some((_, clause)) = batch_only.iter().find(|(is_used, _)| *is_used) {
            return Err(Error::statement(format!("{clause} is only supported in a SELECT without EMIT.")));
        }

        // While the inputs are planned, `joins_above` tells their subqueries that a join reads them, and so needs
        // their records partitioned by the whole key.
        self.joins_above += query.joins.len();
        let mut relation = self.joined(query, &[named, &query.named].concat())?;
        self.joins_above -= query.joins.len();

        // Deduplicated first rows need no store here: it would hold a second copy of the rows, only so that WHERE
        // could see the rows that they replace.
        if let Node::Materialize(_, store) = &mut *relation.node
            && self.catalog.plan_version().skips_first_rows_store()
            && ranking::keeps_all_first_rows(query)
        {
            *store = None;
        }

        let is_windowed_table = relation.output.windowing.is_some() && relation.output.is_table();
        if query.joins.is_empty() && is_windowed_table && !is_client && !ranking::has_row_number(query) {
            return Err(Error::statement("KSQL does not support persistent queries on windowed tables."));
        }

        // A table's old rows pass the filter again when they are retracted. The filter and its functions therefore
        // become row rules, which CREATE OR REPLACE compares, and a function whose result can change gets a note.
        if let Some(filter) = &query.filter {
            let (resolved, condition) = relation.output.scope.condition(filter, "WHERE", self.catalog)?;
            if relation.output.is_table() {
                self.note_volatile(&resolved, "WHERE on a table");
                self.pin_functions(filter);
            }
            if relation.output.is_table() {
                self.row_rules.push(filter.to_string());
            }
            relation =
                relation.then(|input| Node::Filter(input, condition)).labeled("Filter", filter.to_string());
        }

        let has_aggregates = aggregate::has_aggregates(query);
        let is_final = query.emit == Some(Emit::Final);
        if is_final && (query.window.is_none() || query.group_by.is_none() && !has_aggregates) {
            return Err(Error::statement("EMIT FINAL is only supported for windowed aggregations."));
        }
        if query.group_by.is_some() || has_aggregates {
            return self.aggregated(relation, query, is_client);
        }
        if query.window.is_some() {
            return Err(Error::statement("WINDOW clause requires a GROUP BY clause."));
        }
        if query.having.is_some() {
            return Err(Error::statement("HAVING requires a GROUP BY clause."));
        }

        let mut select = query.select.clone();
        if let Some(keys) = &query.partition_by {
            relation = repartition::partitioned(relation, keys, self.catalog, &self.guard)?;
        }
        if let Some(explode) = explode::extract(&relation.output.scope, &mut select, self.catalog)? {
            relation = explode::exploded(relation, explode)?;
        }
        let relation = self.ranked(relation, &mut select, top)?;
        let projection = projection::project(&relation.output, &select, self.catalog, is_client)?;
        Ok((relation, projection))
    }

    /// Plans the FROM clause with its joins.
    fn joined(&mut self, query: &Query, named: &[(String, Query)]) -> Result<Relation> {
        let mut relation = self.relation(&query.from, named, None, query.filter.as_ref())?;
        query.joins.iter().try_for_each(|join| join_condition::check_sides(&join.on))?;
        for (index, join) in query.joins.iter().enumerate() {
            let size = match relation.output.windowing {
                Some(Windowing::Time { size, .. }) => Some(size),
                _ => None,
            };
            let right = self.relation(&join.right, named, size, query.filter.as_ref())?;
            relation = self.join(relation, right, join, index > 0)?;
            self.pin_functions(&join.on);
            let kinds = relation.output.scope.kinds();
            self.state.push(format!("{:?} {} {:?} {kinds:?}", join.kind, join.on, join.within));
        }
        Ok(relation)
    }

    /// Plans a stream, a table, or the result of a query in parentheses or of a WITH clause. `named` holds the queries
    /// of the WITH clauses in scope. `window_size` is that of a join's left side, if this relation is the right side.
    /// `filter` is the WHERE clause of the query that reads the relation.
    fn relation(
        &mut self,
        from: &Named,
        named: &[(String, Query)],
        window_size: Option<i64>,
        filter: Option<&Expression>,
    ) -> Result<Relation> {
        // Every source and subquery takes a number from `stores`, even a stream, which has no store.
        if self.stores >= RELATIONS_MAX {
            return Err(Error::statement(format!(
                "A query can read at most {RELATIONS_MAX} sources and subqueries."
            )));
        }

        let (query, name, named) = match &from.from {
            From::Nothing => return Err(Error::syntax(from.at.0, "Syntax Error: expected FROM")),
            From::Catalog(_) => {
                return Err(Error::statement(
                    "information_schema can only be read by a SELECT without EMIT.",
                )
                .at(from.at.0));
            }
            From::Query(query) => (&**query, "SUBQUERY", named),
            From::Source(name) => match named.iter().rposition(|(known, _)| known == name) {
                // A named query sees only earlier ones, which rules out recursion.
                Some(place) => (&named[place].1, &**name, &named[..place]),
                None => {
                    let source = self.catalog.source(name).map_err(|error| error.at(from.at.0))?.clone();
                    if source.initial_row.is_some() {
                        self.notes.insert(aggregate::NO_INITIAL_ROW.to_owned());
                    }
                    let records = self.scan(&source, from.alias.as_ref().unwrap_or(name), window_size)?;
                    return Ok(self.stream_or_table(records, &source.name));
                }
            },
        };

        // A subquery's rows do not go to a client (`false`). `greatest_number` finds the limit that the outer WHERE
        // puts on the subquery's ROW_NUMBER, as in `WHERE n <= 3`.
        let alias = from.alias.as_deref().unwrap_or(name);
        let (relation, projection) =
            self.select(query, named, false, ranking::greatest_number(query, alias, filter))?;
        if projection.initial_row.is_some() {
            self.notes.insert(aggregate::NO_INITIAL_ROW.to_owned());
        }

        // The rows of a subquery may be stored, so its SELECT list becomes part of the row rules, which CREATE OR
        // REPLACE compares.
        for item in &query.select {
            if let SelectItem::AllFields { value } | SelectItem::One { value, .. } = item {
                self.pin_functions(value);
            }
        }
        self.row_rules.extend(query.select.iter().map(|item| match item {
            SelectItem::All { .. } => "*".to_owned(),
            SelectItem::AllFields { value } => format!("{value}->*"),
            SelectItem::One { value, alias, .. } => format!("{value} {alias:?}"),
        }));
        Ok(self.stream_or_table(projection::as_records(relation, projection, alias), alias))
    }

    /// Returns a stream as it is, and materializes a table. Both take a number from the counter that names the stores.
    fn stream_or_table(&mut self, records: Relation, name: &str) -> Relation {
        self.stores += 1;
        if !records.output.is_table() {
            return records;
        }
        let is_source = matches!(*records.node, Node::Scan(_));
        self.pins_row_rules |= !is_source;
        self.materialized(records, format!("{name}-{}", self.stores), is_source)
    }

    /// Makes the definitions of an expression's functions part of [`Planned::row_rules`].
    fn pin_functions(&mut self, expression: &Expression) {
        self.row_rules.extend(fingerprints(expression, self.catalog).iter().map(u64::to_string));
    }

    /// Adds a note if the expression calls a function whose result changes. An old row is evaluated again to retract
    /// it, so the expression should give the same result each time.
    fn note_volatile(&mut self, expression: &Expression, clause: &str) {
        if let Some(name) = expression.volatile_call() {
            self.notes.insert(format!(
                "{clause} calls {name}, whose result changes, so updated and deleted rows can stay. Call it in the SELECT of a \
                 subquery, which stores one result for each update, or in a query without EMIT."
            ));
        }
    }

    /// Allocates a name for a store or topic. Adding a filter or a projection to the query does not change such a
    /// name.
    fn next_name(&mut self, kind: &'static str) -> String {
        let count = self.names.entry(kind).or_default();
        *count += 1;
        format!("{kind}-{count}")
    }
}

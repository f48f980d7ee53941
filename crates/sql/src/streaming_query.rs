//! Translates a query into a `streams` topology.
//!
//! ```text
//! FROM source ──► join ──► filter ──► table functions ──► group | partition ──► having ──► project ──► sink
//! ```
//! Each step maps a [`Relation`] to another: a stream or table, and the layout of its rows.
//!
//! Invariant: a rejected query has no effect. An accepted query can fail only because of the cluster.

pub(crate) mod aggregate;
pub(crate) mod aggregate_calls;
mod copartition;
pub(crate) mod explode;
mod join;
mod name_resolution;
pub(crate) mod projection;
mod repartition;
mod sink;
mod source;

use std::sync::Arc;

use streams::{KStream, KTable, StreamsBuilder, Topology, Windowed};

use crate::budget::Budget;
use crate::catalog::{Catalog, Source, Windowing};
use crate::data::types::SqlType;
use crate::data::value::{Key, Row};
use crate::error::{Error, Result};
use crate::expression::Compiled;
use crate::formats::Encoding;
use crate::processing_errors::Problems;
use crate::schema::Schema;
use crate::settings::Properties;
use crate::stored_plan::Step;
use crate::syntax::expression::Expression;
use crate::syntax::statement::{Create, Emit, From, JoinKind, Kind, Query, Relation as Named};
use crate::throttle::Throttle;
pub(crate) use name_resolution::{Part, Scope, Slot};
pub(crate) use source::{Columns, Place, TimeOf, key_serde, row_serde};

/// The stream or table behind a relation.
#[derive(Clone)]
pub(crate) enum Flow {
    Stream(KStream<Key, Row>),
    Table(KTable<Key, Row>),
    /// Aggregates in windows.
    Windows(KTable<Windowed<Key>, Row>),
}

/// A key column.
#[derive(Clone, Debug)]
pub(crate) struct KeyColumn {
    /// The expressions that equal this column. The first that is selected gives it its name.
    pub(crate) candidates: Vec<Expression>,
    /// Further equal expressions, which never name it.
    pub(crate) equal: Vec<Expression>,
    pub(crate) kind: SqlType,
}

/// The input or output of a query step.
#[derive(Clone)]
pub(crate) struct Relation {
    pub(crate) flow: Flow,
    pub(crate) scope: Scope,
    pub(crate) keys: Vec<KeyColumn>,
    pub(crate) windowing: Option<Windowing>,
    /// The formats of the first source, which results inherit.
    pub(crate) key: Encoding,
    pub(crate) value: Encoding,
    pub(crate) partitions: Option<i32>,
    /// Whether PARTITION BY changed its key.
    pub(crate) is_partitioned: bool,
    /// How keys map to partitions, for joins. Unknown for the result of a subquery.
    pub(crate) placement: Option<copartition::Placement>,
}

impl Relation {
    /// Returns the key columns set by PARTITION BY, if any.
    fn new_keys(&self) -> Option<&[KeyColumn]> {
        self.is_partitioned.then_some(&self.keys)
    }

    pub(crate) fn is_table(&self) -> bool {
        !matches!(self.flow, Flow::Stream(_))
    }
}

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
    pub(crate) topology: Topology,
    /// A stream that other queries read stays in timestamp order.
    pub(crate) output_order: streams::OutputOrder,
    /// The source that the statement creates.
    pub(crate) creates: Option<Source>,
    /// The columns of the results.
    pub(crate) schema: Schema,
    pub(crate) windowing: Option<Windowing>,
    /// The sources that it reads.
    pub(crate) reads: Vec<Arc<Source>>,
    /// Its processing errors.
    pub(crate) problems: Arc<Problems>,
    /// Applies its user's quotas.
    pub(crate) throttle: Arc<Throttle>,
    /// Describes what its stores hold. A query can take over the state of another one only if this is equal.
    pub(crate) state: Vec<String>,
    pub(crate) outline: Step,
}

struct Planner<'a> {
    catalog: &'a Catalog,
    properties: &'a Properties,
    builder: StreamsBuilder,
    reads: Vec<Arc<Source>>,
    is_client: bool,
    /// The value columns to decode, if the query reads one source directly. Empty for all columns.
    used_columns: Vec<bool>,
    /// The number of table stores allocated so far.
    stores: usize,
    state: Vec<String>,
    /// The steps whose output no other step reads yet.
    steps: Vec<Step>,
    guard: Guard,
    throttle: Arc<Throttle>,
}

/// A named query is planned again wherever it is used, so a short text can have a huge plan.
pub(crate) const RELATIONS_MAX: usize = 1000;

/// Keeps the steps of a query within the budget of a row, and counts the records that they skip for it.
#[derive(Clone)]
struct Guard {
    budget: Budget,
    problems: Arc<Problems>,
}

impl Guard {
    /// For steps that cannot pass an error to the application's handler.
    fn run<T>(&self, work: impl FnOnce() -> T) -> Option<T> {
        self.budget.run(work).map_err(|exceeded| self.problems.add(exceeded.into())).ok()
    }

    fn condition(&self, condition: Compiled) -> impl Fn(&Row) -> bool + Send + Sync + use<> {
        let guard = self.clone();
        move |row| guard.run(|| condition.holds(&row.0)) == Some(true)
    }
}

/// Plans a query.
pub(crate) fn plan(
    query: &Query,
    catalog: &Catalog,
    properties: &Properties,
    target: Target<'_>,
) -> Result<Planned> {
    let builder = StreamsBuilder::new();
    let is_client = matches!(target, Target::Client(_));
    let used_columns = match &query.from.from {
        From::Source(name) if let Ok(source) = catalog.source(name) => source::used_columns(query, source),
        _ => Vec::new(),
    };
    let mut planner = Planner {
        catalog,
        properties,
        builder,
        reads: Vec::new(),
        is_client,
        used_columns,
        stores: 0,
        state: Vec::new(),
        steps: Vec::new(),
        guard: Guard { budget: Budget::of(properties), problems: Arc::default() },
        throttle: Arc::default(),
    };
    planner.plan(query, target)
}

impl Planner<'_> {
    fn plan(&mut self, query: &Query, target: Target<'_>) -> Result<Planned> {
        if query.limit.is_some() && !self.is_client {
            return Err(Error::statement(
                "LIMIT clause is not supported in queries that write a stream or table",
            ));
        }
        let (relation, projection) = self.select(query, &[], self.is_client)?;
        let wanted = match &target {
            Target::Create { create, .. } => Some(create.kind),
            _ => None,
        };
        match wanted {
            Some(Kind::Stream) if relation.is_table() => {
                return Err(Error::statement(
                    "Invalid result type. Your SELECT query produces a TABLE. Please use CREATE TABLE AS SELECT statement instead.",
                ));
            }
            Some(Kind::Table) if !relation.is_table() => {
                return Err(Error::statement(
                    "Invalid result type. Your SELECT query produces a STREAM. Please use CREATE STREAM AS SELECT statement instead.",
                ));
            }
            _ => {}
        }
        let (schema, windowing) = (projection.schema(), relation.windowing);
        let output_order = if relation.is_table() || matches!(target, Target::Client(_)) {
            streams::OutputOrder::Task
        } else if relation.is_partitioned {
            streams::OutputOrder::Application
        } else {
            streams::OutputOrder::Thread
        };
        match &target {
            Target::Create { create, .. } => self.step("Sink", create.name.clone(), 1),
            Target::Insert(sink) => self.step("Sink", sink.name.clone(), 1),
            Target::Client(_) => {}
        }
        let creates = self.sink(relation, projection, target)?;
        let topology = self.builder.build().map_err(|error| Error::statement(error.to_string()))?;
        let schema = creates.as_ref().map_or(schema, |source| source.schema.clone());
        let reads = std::mem::take(&mut self.reads);
        let mut state = std::mem::take(&mut self.state);
        // Generated store names count the steps before them.
        state.extend(
            topology
                .describe()
                .split("(stores: [")
                .skip(1)
                .filter_map(|rest| Some(rest.split_once(']')?.0.to_owned()))
                .filter(|stores| !stores.is_empty())
                .collect::<std::collections::BTreeSet<_>>(),
        );
        state.extend(reads.iter().map(|source| source.topic.clone()));
        Ok(Planned {
            topology,
            output_order,
            state,
            outline: self.steps.pop().expect("a query has a source"),
            creates,
            schema,
            windowing,
            reads,
            problems: self.guard.problems.clone(),
            throttle: self.throttle.clone(),
        })
    }

    /// Records a step that reads the last `inputs` steps.
    fn step(&mut self, operator: &str, detail: String, inputs: usize) {
        let inputs = self.steps.split_off(self.steps.len() - inputs);
        self.steps.push(Step::new(operator, detail, inputs));
    }

    /// Plans all steps up to the projection. `named` holds the queries of enclosing WITH clauses.
    fn select(
        &mut self,
        query: &Query,
        named: &[(String, Query)],
        is_client: bool,
    ) -> Result<(Relation, projection::Projection)> {
        let batch_only = [
            (query.is_distinct, "DISTINCT"),
            (!query.order_by.is_empty(), "ORDER BY"),
            (query.offset.is_some(), "OFFSET"),
        ];
        if let Some((_, clause)) = batch_only.iter().find(|(is_used, _)| *is_used) {
            return Err(Error::statement(format!("{clause} is only supported in a SELECT without EMIT.")));
        }
        let (relation, projection) = self.clauses(query, named, is_client)?;
        let names: Vec<String> = projection.schema().0.into_iter().map(|column| column.name).collect();
        self.step("Project", names.join(", "), 1);
        Ok((relation, projection))
    }

    fn clauses(
        &mut self,
        query: &Query,
        named: &[(String, Query)],
        is_client: bool,
    ) -> Result<(Relation, projection::Projection)> {
        let named = [named, &query.named].concat();
        let mut relation = self.relation(&query.from, &named, None)?;
        query.joins.iter().try_for_each(|join| join::check_sides(&join.on))?;
        let mut seen = vec![self.source_name(&query.from)];
        for join in &query.joins {
            let name = self.source_name(&join.right);
            if name.is_some() && seen.contains(&name) && !relation.is_table() {
                let name = name.unwrap_or_default();
                return Err(Error::statement(format!(
                    "Can not join '{name}' to '{name}': self joins are not yet supported."
                )));
            }
            seen.push(name);
            let size = match relation.windowing {
                Some(Windowing::Time { size, .. }) => Some(size),
                _ => None,
            };
            let right = self.relation(&join.right, &named, size)?;
            relation = join::join(relation, right, join, seen.len() > 2, self.catalog, self.guard.budget)?;
            let within = join
                .within
                .map(|within| format!(" within {} ms before and {} ms after", within.before, within.after));
            self.step(
                &format!("{:?} join", join.kind),
                format!("{}{}", join.on, within.unwrap_or_default()),
                2,
            );
            self.state.push(format!(
                "{:?} {} {:?} {:?}",
                join.kind,
                join.on,
                join.within,
                relation.scope.kinds()
            ));
        }
        if query.joins.is_empty() && relation.windowing.is_some() && relation.is_table() && !is_client {
            return Err(Error::statement("KSQL does not support persistent queries on windowed tables."));
        }
        if let Some(filter) = &query.filter {
            relation = self.filtered(relation, filter, "WHERE")?;
            self.step("Filter", filter.to_string(), 1);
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
            relation = repartition::partitioned(relation, keys, self.catalog, self.guard.budget)?;
            self.step(
                "Repartition",
                keys.iter().map(Expression::to_string).collect::<Vec<_>>().join(", "),
                1,
            );
        }
        if let Some(explode) = explode::extract(&relation.scope, &mut select, self.catalog)? {
            self.step("Explode", explode.shown.clone(), 1);
            relation = explode::exploded(relation, explode, self.guard.clone())?;
        }
        let projection = projection::project(&relation, &select, self.catalog, is_client)?;
        Ok((relation, projection))
    }

    fn source_name(&self, named: &Named) -> Option<String> {
        match &named.from {
            From::Source(name) => Some(name.clone()),
            _ => None,
        }
    }

    /// A stream, a table, or the result of a query in parentheses or of a WITH clause.
    fn relation(
        &mut self,
        from: &Named,
        named: &[(String, Query)],
        window_size: Option<i64>,
    ) -> Result<Relation> {
        if self.stores >= RELATIONS_MAX {
            return Err(Error::statement(format!(
                "A query can read at most {RELATIONS_MAX} sources and subqueries."
            )));
        }
        let query = match &from.from {
            From::Nothing => return Err(Error::syntax(from.at.0, "Syntax Error: expected FROM")),
            From::Catalog(_) => {
                return Err(Error::statement(
                    "information_schema can only be read by a SELECT without EMIT.",
                )
                .at(from.at.0));
            }
            From::Query(query) => Some((**query).clone()),
            From::Source(name) => {
                named.iter().rfind(|(known, _)| known == name).map(|(_, query)| query.clone())
            }
        };
        let alias = |name: &str| from.alias.clone().unwrap_or_else(|| name.to_owned());
        let Some(query) = query else {
            let From::Source(name) = &from.from else { unreachable!("a subquery was handled above") };
            let source = self.catalog.source(name).map_err(|error| error.at(from.at.0))?.clone();
            if !self.reads.iter().any(|known| known.name == source.name) {
                self.reads.push(source.clone());
            }
            let store = self.store(&source.name);
            self.step("Source", format!("{} {}", source.kind.word(), source.name), 0);
            let placement = copartition::Placement::of(&source, self.catalog)?;
            let check = Some(placement.check(&source, self.guard.problems.clone()));
            let relation = self.source(&source, &alias(name), store, window_size, check)?;
            return Ok(Relation { placement: Some(placement), ..relation });
        };
        let name = match &from.from {
            From::Source(name) => alias(name),
            _ => from.alias.clone().unwrap_or_else(|| "SUBQUERY".to_owned()),
        };
        // A named query sees only earlier ones, which rules out recursion.
        let before = match &from.from {
            From::Source(name) => named.iter().rposition(|(known, _)| known == name).unwrap_or(0),
            _ => named.len(),
        };
        let (relation, projection) = self.select(&query, &named[..before], false)?;
        let store = self.store(&name);
        projection::as_relation(relation, projection, &name, store, &self.guard)
    }

    /// Allocates a store name for a table.
    fn store(&mut self, name: &str) -> String {
        self.stores += 1;
        format!("{name}-{}", self.stores)
    }

    /// Adds a filter step.
    fn filtered(&self, relation: Relation, condition: &Expression, clause: &str) -> Result<Relation> {
        let (_, compiled) = relation.scope.condition(condition, clause, self.catalog)?;
        let holds = self.guard.condition(compiled);
        let flow = match relation.flow {
            Flow::Stream(stream) => Flow::Stream(rows_where(&stream, holds)),
            Flow::Table(table) => Flow::Table(table.filter(move |_, row| holds(row))),
            Flow::Windows(table) => Flow::Windows(table.filter(move |_, row| holds(row))),
        };
        Ok(Relation { flow, ..relation })
    }
}

/// The name of a join for messages.
pub(crate) fn join_word(kind: JoinKind) -> &'static str {
    match kind {
        JoinKind::Inner => "[INNER] JOIN",
        JoinKind::Left => "LEFT [OUTER] JOIN",
        JoinKind::Right => "RIGHT [OUTER] JOIN",
        JoinKind::Full => "[FULL] OUTER JOIN",
    }
}

struct Where<F>(Arc<F>);

impl<F: Fn(&Row) -> bool + Send + Sync + 'static> streams::Processor<Key, Row, Key, Row> for Where<F> {
    fn process(
        &mut self,
        record: streams::Record<'_, Key, Row>,
        context: &mut streams::ProcessorContext<'_, Key, Row>,
    ) -> Result<(), streams::BoxError> {
        if record.value.is_some_and(&*self.0) { context.forward(record) } else { Ok(()) }
    }
}

/// Like `KStream::filter`, but a null value satisfies no condition.
fn rows_where(
    stream: &KStream<Key, Row>,
    holds: impl Fn(&Row) -> bool + Send + Sync + 'static,
) -> KStream<Key, Row> {
    let holds = Arc::new(holds);
    stream.process_values(move || Where(holds.clone()), &[])
}

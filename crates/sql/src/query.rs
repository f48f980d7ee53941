//! From a query to a topology of `streams`.
//!
//! ```text
//! FROM source ──► join ──► filter ──► table functions ──► group | partition ──► having ──► project ──► sink
//! ```
//! Each step takes a [`Relation`] and gives another one: records in flow, and what stands where in their rows.
//!
//! Invariant: a query that is refused has changed nothing. A query that is accepted can only fail at the cluster.

mod aggregate;
mod batch;
mod copartition;
mod explode;
mod join;
mod partition;
mod project;
mod pull;
mod scope;
mod sink;
mod source;

use std::sync::Arc;

use streams::{KStream, KTable, StreamsBuilder, Topology, Windowed};

use crate::catalog::{Catalog, Source, Windowing};
use crate::data::types::SqlType;
use crate::data::value::{Key, Row};
use crate::error::{Error, Result};
use crate::expression::compile;
use crate::formats::Encoding;
use crate::problems::Problems;
use crate::schema::Schema;
use crate::settings::Properties;
use crate::text::expression::Expression;
use crate::text::statement::{Create, Emit, From, JoinKind, Kind, Query, Relation as Named};
pub(crate) use pull::{Pull, pull};
pub(crate) use scope::{Part, Scope, Slot};
pub(crate) use source::{Place, TimeOf, key_serde, row_serde};

/// Records on their way.
#[derive(Clone)]
pub(crate) enum Flow {
    Stream(KStream<Key, Row>),
    Table(KTable<Key, Row>),
    /// Aggregates in windows.
    Windows(KTable<Windowed<Key>, Row>),
}

/// A column of the records' keys.
#[derive(Clone, Debug)]
pub(crate) struct KeyColumn {
    /// The expressions that have its value; the first one that is selected names it.
    pub(crate) candidates: Vec<Expression>,
    /// Others that have its value, too, and never name it.
    pub(crate) equal: Vec<Expression>,
    pub(crate) kind: SqlType,
}

/// What a step of a query works on.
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
    /// Whether PARTITION BY gave it other keys than its source has.
    pub(crate) is_partitioned: bool,
    /// How keys map to partitions, for joins. Unknown for the result of a subquery.
    pub(crate) placement: Option<copartition::Placement>,
}

impl Relation {
    pub(crate) fn is_table(&self) -> bool {
        !matches!(self.flow, Flow::Stream(_))
    }
}

/// Takes the results of a query that writes no topic.
pub(crate) type Deliver = Arc<dyn Fn(Delivered<'_>) + Send + Sync>;

/// A result.
pub(crate) struct Delivered<'a> {
    pub(crate) row: &'a Row,
    /// Whether the row is gone; then only what belongs to its key is not null.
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
    /// The source that the statement makes.
    pub(crate) creates: Option<Source>,
    /// The columns of the results.
    pub(crate) schema: Schema,
    pub(crate) windowing: Option<Windowing>,
    /// The sources that it reads.
    pub(crate) reads: Vec<Arc<Source>>,
    /// What could not be computed since it runs.
    pub(crate) problems: Arc<Problems>,
    /// Describes what its stores hold. A query can take over the state of another one only if this is equal.
    pub(crate) state: Vec<String>,
}

struct Planner<'a> {
    catalog: &'a Catalog,
    properties: &'a Properties,
    builder: StreamsBuilder,
    reads: Vec<Arc<Source>>,
    is_client: bool,
    /// How many tables have a store by now.
    stores: usize,
    state: Vec<String>,
    problems: Arc<Problems>,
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
    let mut planner = Planner {
        catalog,
        properties,
        builder,
        reads: Vec::new(),
        is_client,
        stores: 0,
        state: Vec::new(),
        problems: Arc::default(),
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
            creates,
            schema,
            windowing,
            reads,
            problems: self.problems.clone(),
        })
    }

    /// All steps up to the columns of the result. `named` are the queries of WITH clauses around this one.
    fn select(
        &mut self,
        query: &Query,
        named: &[(String, Query)],
        is_client: bool,
    ) -> Result<(Relation, project::Projection)> {
        let named = [named, &query.named].concat();
        let mut relation = self.relation(&query.from, &named, None)?;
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
            relation = join::join(relation, right, join, seen.len() > 2, self.catalog.is_legacy)?;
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
            relation = partition::partitioned(relation, keys, self.catalog)?;
        }
        (relation, select) = explode::exploded(relation, select, self.catalog)?;
        let projection = project::project(&relation, &select, self.catalog, is_client)?;
        Ok((relation, projection))
    }

    fn source_name(&self, named: &Named) -> Option<String> {
        match &named.from {
            From::Source(name) => Some(name.clone()),
            From::Query(_) => None,
        }
    }

    /// A stream, a table, or the result of a query in parentheses or of a WITH clause.
    fn relation(
        &mut self,
        from: &Named,
        named: &[(String, Query)],
        window_size: Option<i64>,
    ) -> Result<Relation> {
        let query = match &from.from {
            From::Query(query) => Some((**query).clone()),
            From::Source(name) => {
                named.iter().rfind(|(known, _)| known == name).map(|(_, query)| query.clone())
            }
        };
        let alias = |name: &str| from.alias.clone().unwrap_or_else(|| name.to_owned());
        let Some(query) = query else {
            let From::Source(name) = &from.from else { unreachable!("a query was dealt with") };
            let source = self.catalog.source(name).map_err(|error| error.at(from.at.0))?.clone();
            if !self.reads.iter().any(|known| known.name == source.name) {
                self.reads.push(source.clone());
            }
            let store = self.store(&source.name);
            let placement = copartition::Placement::of(&source, self.catalog)?;
            let check = Some(placement.check(&source, self.problems.clone()));
            let relation = source::relation(&self.builder, &source, &alias(name), store, window_size, check)?;
            return Ok(Relation { placement: Some(placement), ..relation });
        };
        let name = match &from.from {
            From::Source(name) => alias(name),
            From::Query(_) => from.alias.clone().unwrap_or_else(|| "SUBQUERY".to_owned()),
        };
        // A named query sees only those before it, so that none goes in circles.
        let before = match &from.from {
            From::Source(name) => named.iter().rposition(|(known, _)| known == name).unwrap_or(0),
            From::Query(_) => named.len(),
        };
        let (relation, projection) = self.select(&query, &named[..before], false)?;
        let (store, problems) = (self.store(&name), self.problems.clone());
        project::as_relation(relation, projection, &name, store, problems)
    }

    /// A name for the store of one more table.
    fn store(&mut self, name: &str) -> String {
        self.stores += 1;
        format!("{name}-{}", self.stores)
    }

    /// Keeps what the condition is true for.
    fn filtered(&self, relation: Relation, condition: &Expression, clause: &str) -> Result<Relation> {
        let resolved = relation.scope.resolve(&scope::with_times(condition), clause, self.catalog)?;
        let wrong = |error: Error| {
            let message = format!("Error in {clause} expression: {}", error.message);
            Error { message, ..error }
        };
        let compiled = compile(&resolved, &relation.scope.kinds()).map_err(wrong)?;
        if !matches!(compiled.kind, None | Some(SqlType::Boolean)) {
            let kind = crate::data::types::shown(compiled.kind.as_ref());
            return Err(Error::statement(format!(
                "Type error in {clause} expression: Should evaluate to boolean but is {condition} ({kind}) instead."
            )));
        }
        let flow = match relation.flow {
            Flow::Stream(stream) => Flow::Stream(rows_where(&stream, move |row| compiled.holds(&row.0))),
            Flow::Table(table) => Flow::Table(table.filter(move |_, row| compiled.holds(&row.0))),
            Flow::Windows(table) => Flow::Windows(table.filter(move |_, row| compiled.holds(&row.0))),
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

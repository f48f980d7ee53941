//! Builds the tables of a statement, and expands its plain views.
//!
//! Invariant: the caller needs Read on every topic that is scanned, through however many views.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use http_server::Operation;
use standard_sql::{CatalogUse, Name, PlainView, Relation, Statement};

use super::captured_table::CapturedTable;
use super::table::{Reading, SourceTable};
use super::view_table::ViewTable;
use crate::error::Error;
use crate::ksql::catalog::Source;
use crate::server::Server;
use crate::server::permissions::Rejection;
use crate::server::session::Session;
use crate::server::tenants::Tenant;
use crate::server::topic_scan::Ranges;
use crate::syntax::statement::Kind;
use crate::views::{Body, Captured, Input, View, Views};

/// The most uses of plain views in one statement. Each use counts, because the view is planned again for it.
const EXPANSIONS_MAX: usize = 200;
const DEPTH_MAX: usize = 32;
/// How long a query waits for the marker of a transaction that a view has committed.
const MARKER_TIMEOUT: Duration = Duration::from_secs(30);

/// What a view that is defined by a statement has to remember.
#[derive(Default)]
pub(crate) struct References {
    /// The relations that the statement's own text names.
    pub(crate) named: Vec<(Name, Input)>,
    /// The inputs that the statement scans, indexed by their numbers in its plan.
    pub(crate) scanned: Vec<Input>,
    /// The names and queries of the plain views that were expanded into the statement.
    pub(crate) expanded: Vec<(Name, String)>,
}

/// What a statement and its views need together.
#[derive(Default)]
pub(super) struct Needs {
    pub(super) functions: BTreeSet<String>,
    pub(super) catalog: CatalogUse,
    pub(super) view_status: bool,
    /// See [`Statement::described_table`].
    pub(super) described_table: Option<String>,
    pub(super) references: References,
    pub(super) warnings: Vec<String>,
    /// The offsets to scan, by topic, so that all scans of a topic end at the same offsets.
    ranges: BTreeMap<String, Ranges>,
    /// How many plain views enclose the statement that is being expanded.
    depth: usize,
}

pub(super) struct Expansion<'a> {
    pub(super) server: &'a Server,
    pub(super) session: &'a Session,
    pub(super) tenant: &'a Tenant,
    pub(super) views: &'a Views,
    pub(super) reading: Arc<Reading>,
    /// Whether the statement will run. If not, it is only planned.
    pub(super) is_run: bool,
    pub(super) needs: Needs,
}

impl Expansion<'_> {
    /// Returns the relation for each name that a statement reads, and adds the functions and catalog data that it uses
    /// to `needs`. The future is boxed, because expanding a plain view calls this function again.
    pub(super) fn tables<'a>(
        &'a mut self,
        statement: &'a Statement,
        inputs: Vec<(Name, Input)>,
    ) -> BoxFuture<'a, Result<BTreeMap<Name, Relation>, Rejection>> {
        self.needs.functions.extend(statement.functions().map(str::to_owned));
        self.needs.catalog = self.needs.catalog.max(statement.catalog_use());
        self.needs.view_status |= statement.reads_view_status();
        Box::pin(async move {
            let mut tables = BTreeMap::new();
            for (name, input) in inputs {
                let relation = match &input {
                    Input::Source(stored) if let Some(table) = &stored.captured => {
                        self.captured(table, &input).await?
                    }
                    Input::Source(stored) => {
                        self.source(self.server.load_source(stored), &input, statement).await?
                    }
                    Input::View { id, columns } => {
                        let view = self.views.get(*id)?;
                        match &view.body {
                            Body::Plain(names) => self.plain(view, names, *columns).await?,
                            Body::Materialized(_) | Body::Table(_) => self.materialized(view, &input).await?,
                        }
                    }
                };
                tables.insert(name, relation);
            }
            Ok(tables)
        })
    }

    /// Returns the number of an input in the plan, and assigns the next one at its first use.
    fn number(&mut self, input: &Input) -> usize {
        let scanned = &mut self.needs.references.scanned;
        scanned.iter().position(|known| known == input).unwrap_or_else(|| {
            scanned.push(input.clone());
            scanned.len() - 1
        })
    }

    /// Returns the offsets of a source's topic that the statement scans. They are fixed at the first call.
    async fn ranges(&mut self, source: &Source) -> crate::Result<Ranges> {
        if self.is_run && !self.needs.ranges.contains_key(&source.topic) {
            self.reading.cluster.check_topic(source).await?;
            let mut ranges = self.server.current_ranges(source, self.tenant).await?;
            // In a repeatable transaction, a stream keeps the offsets of its first scan. The rows of tables and views
            // come from their latest state, so a change only gives a warning.
            if let Some(snapshot) = &self.session.snapshot {
                if source.kind == Kind::Stream && !self.views.writes(&source.topic) {
                    ranges = snapshot.lock().entry(source.topic.clone()).or_insert(ranges).clone();
                } else if snapshot
                    .lock()
                    .insert(source.topic.clone(), ranges.clone())
                    .is_some_and(|before| before != ranges)
                {
                    self.needs.warnings.push(format!(
                        "{} has changed during the transaction: only streams and topics are repeatable.",
                        source.name
                    ));
                }
            }
            self.needs.ranges.insert(source.topic.clone(), ranges);
        }
        Ok(self.needs.ranges.get(&source.topic).cloned().unwrap_or_default())
    }

    async fn source(
        &mut self,
        source: Source,
        input: &Input,
        statement: &Statement,
    ) -> Result<Relation, Rejection> {
        self.session.caller.topic(Operation::Read, &source.topic)?;
        self.server.check_current(&source)?;
        let ranges = self.ranges(&source).await?;
        self.warn_of(&source, &ranges).await;
        let (columns, slots) = crate::standard::names::columns(&source, statement.system_columns());
        Ok(Relation::Table(Arc::new(SourceTable {
            source: Arc::new(source),
            number: self.number(input),
            is_in_view: self.needs.depth > 0,
            ranges,
            columns,
            slots,
            reading: self.reading.clone(),
        })))
    }

    async fn warn_of(&mut self, source: &Source, ranges: &Ranges) {
        if self.is_run
            && let Some(notice) = self.server.notice_about_rows(source, ranges).await
            && !self.needs.warnings.contains(&notice)
        {
            self.needs.warnings.push(notice);
        }
    }

    /// Returns the relation for a captured table, which holds a database table's rows from the change events in a
    /// topic.
    async fn captured(&mut self, table: &Captured, input: &Input) -> Result<Relation, Rejection> {
        self.session.caller.topic(Operation::Read, &table.topic)?;

        // A plain view has stored the description from when it was created, so the current one is looked up. A depth
        // of 0 means that the statement names the table directly.
        let current = if self.needs.depth == 0 {
            Arc::new(table.clone())
        } else {
            let found = self.server.0.captured_tables.of_topic(&table.topic).await?;
            found.ok_or_else(|| standard_sql::Error::undefined_table(&table.name.to_string()))?
        };

        let source =
            Arc::new(current.as_source(self.server.read(|state| state.engine.catalog.schemas.clone())));

        // No catalog has this source, so the table shards must be told that they may load it.
        self.server.0.tables.admit_captured(&source);
        let ranges = self.ranges(&source).await?;
        self.warn_of(&source, &ranges).await;

        // The reader is warned if the table's connector has been deleted, or has yet to finish its snapshot.
        let tables = &self.server.0.captured_tables;
        let cause = tables.end_of_capture(&current).or(tables.unfinished_snapshot(&current).await);
        if let Some(notice) = cause.map(|cause| format!("{cause}."))
            && self.is_run
            && !self.needs.warnings.contains(&notice)
        {
            self.needs.warnings.push(notice);
        }

        Ok(Relation::Table(Arc::new(CapturedTable {
            table: table.clone(),
            current,
            source,
            number: self.number(input),
            fields: table.columns.iter().map(|column| column.to_source()).collect(),
            ranges,
            reading: self.reading.clone(),
        })))
    }

    async fn plain(
        &mut self,
        view: &View,
        names: &[Name],
        column_count: usize,
    ) -> Result<Relation, Rejection> {
        self.needs.references.expanded.push((view.name.clone(), view.sql.clone()));
        if self.needs.references.expanded.len() > EXPANSIONS_MAX || self.needs.depth == DEPTH_MAX {
            let message =
                format!("a statement can use {EXPANSIONS_MAX} plain views, nested {DEPTH_MAX} deep");
            return Err(standard_sql::Error::new("54001", message).into());
        }

        let statement = self.tenant.evaluate(false, || Statement::parse(&view.sql, Vec::new())).await?;
        self.needs.depth += 1;
        let tables =
            self.tables(&statement, names.iter().cloned().zip(view.inputs.clone()).collect()).await?;
        self.needs.depth -= 1;

        let columns = view.columns.iter().take(column_count).map(|column| column.name.clone()).collect();
        let time_zone = view.time_zone.as_deref().and_then(standard_sql::TimeZone::parse).unwrap_or_default();
        Ok(Relation::View(Arc::new(PlainView { statement, tables, columns, time_zone })))
    }

    /// Returns the relation for a materialized view, or for a table of standard SQL. If the statement will run, this
    /// first makes sure that the scan includes the rows committed so far, and collects the warnings for the reader.
    async fn materialized(&mut self, view: &Arc<View>, input: &Input) -> Result<Relation, Rejection> {
        let source = Arc::new(view.as_source().expect("it has a topic"));
        self.session.caller.topic(Operation::Read, &source.topic)?;

        let is_first_use = !self.needs.references.scanned.contains(input);
        if self.is_run && is_first_use {
            self.warn_of_uncommitted_rows(view);
        }
        if self.is_run && is_first_use && view.table().is_some() {
            self.server.check_has_topic(view)?;

            // The topic has one partition. Reads wait for a replica that has reached its end.
            let end = self.ranges(&source).await?.into_values().next().unwrap_or_default().end;
            self.reading.cluster.require_offset(&source, end);
        } else if self.is_run && is_first_use {
            // The session must see the effects of its own writes to the view's input tables. `check_readable` then
            // fails if the view lacks rows, and returns how far its output is committed, which the scan must reach.
            self.needs.warnings.extend(self.server.wait_for_written_rows(view, self.session).await?);
            let readable = self.server.check_readable(view.id, self.session).await?;
            self.needs.warnings.extend(readable.warnings);
            self.reading.cluster.require_offset(&source, readable.output_end);
            if source.kind == Kind::Stream {
                self.check_stream(view, &source, readable.output_end).await?;
            }
        }

        let ranges = self.ranges(&source).await?;
        let fields = view.columns.iter().map(|column| column.to_source()).collect();
        Ok(Relation::Table(Arc::new(ViewTable {
            view: view.clone(),
            source,
            number: self.number(input),
            fields,
            ranges,
            reading: self.reading.clone(),
        })))
    }

    fn warn_of_uncommitted_rows(&mut self, view: &Arc<View>) {
        let upstream = self.views.upstream(view, |_| true);
        if upstream.iter().any(|table| self.session.has_uncommitted_rows(table.id)) {
            self.needs
                .warnings
                .push(format!("{} gets the rows of this transaction only at COMMIT.", view.name));
        }
    }

    /// Waits until a scan of an append-only view will return all rows up to the offset `end`.
    async fn check_stream(&mut self, view: &View, source: &Source, end: i64) -> crate::Result<()> {
        let started_at = Instant::now();
        loop {
            let range = self.ranges(source).await?.into_values().next().unwrap_or_default();
            if range.end >= end {
                if range.start > 0 {
                    self.needs
                        .warnings
                        .push(format!("The oldest rows of {} were deleted from its topic.", view.name));
                }
                return Ok(());
            }
            if started_at.elapsed() > MARKER_TIMEOUT {
                return Err(Error::server(format!(
                    "The topic {} lacks rows that its view has committed.",
                    source.topic
                )));
            }

            // The transaction's marker has not arrived yet. Forget the offsets, so that they are fetched again.
            self.needs.ranges.remove(&source.topic);
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

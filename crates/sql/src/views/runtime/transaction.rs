//! Collects a session's changes of views, and writes them as one entry of the command topic.

use std::collections::{BTreeMap, BTreeSet};

use http_server::{Operation, StatusCode};
use security::quota::QuotaType;

use super::statements::Execution;
use crate::error::{Error, ErrorKind};
use crate::ksql::engine::Engine;
use crate::ksql::runtime::headless;
use crate::server::Server;
use crate::server::command_replay::{Entry, FORMAT};
use crate::server::permissions::Rejection;
use crate::server::session::{Definition, Session};
use crate::server::standard_request::StandardRequest;
use crate::settings::limits;
use crate::views::statement::Statement;
use crate::views::{Change, View, ViewId, Views};

/// An entry is one record, which a broker's default limit must allow.
const ENTRY_BYTES_MAX: usize = 1_000_000;

/// Returns the view that a change creates, or that it gives other rows in its topic.
fn new_rows_of(change: &Change) -> Option<&View> {
    match change {
        Change::Create(view) => Some(view),
        Change::Replace(view) if view.materialized().is_some() => Some(view),
        _ => None,
    }
}

impl Session {
    fn changes(&self) -> impl Iterator<Item = &Change> {
        self.definitions.iter().flat_map(|definition| &definition.changes)
    }

    pub(super) fn creates_view(&self, id: ViewId) -> bool {
        self.changes().filter_map(new_rows_of).any(|view| view.id == id)
    }

    /// Returns the catalog with the changes of the session's open transaction.
    pub(crate) fn views(&self, committed: &Views) -> standard_sql::Result<Views> {
        let mut views = committed.clone();
        self.changes().try_for_each(|change| views.apply(change))?;
        Ok(views)
    }

    pub(super) fn check_may_write(&self, tag: &str) -> standard_sql::Result<()> {
        if self.is_read_only {
            return Err(standard_sql::Error::new(
                "25006",
                format!("cannot execute {tag} in a read-only transaction"),
            ));
        }
        Ok(())
    }

    fn audit(&self, summary: &str, rejection: Option<&Rejection>) {
        let status = match rejection {
            None => StatusCode::OK,
            Some(Rejection::Denied(_)) => StatusCode::FORBIDDEN,
            Some(_) => StatusCode::BAD_REQUEST,
        };
        if self.caller.is_restricted() {
            self.caller.record_change(summary, status);
        }
    }
}

pub(super) fn entry(changes: Vec<Change>) -> Entry {
    Entry { format: FORMAT, views: changes, ..Entry::default() }
}

fn check_storable(entry: &Entry) -> standard_sql::Result<()> {
    let bytes = serde_json::to_vec(entry).expect("entries are JSON");
    if bytes.len() > ENTRY_BYTES_MAX {
        return Err(standard_sql::Error::new(
            "54000",
            format!("the views of one transaction can have {ENTRY_BYTES_MAX} bytes"),
        ));
    }
    serde_json::from_slice::<Entry>(&bytes)
        .map(drop)
        .map_err(|_| standard_sql::Error::new("54001", "a type is nested too deeply for a view"))
}

fn check_count(session: &Session, before: &Engine, after: &Engine) -> crate::Result<()> {
    let count = |engine: &Engine| {
        engine.views.materialized().filter(|(view, _)| session.owns_view(view)).count() as u64
    };
    let limit = before.properties.limit(limits::USER_PERSISTENT);
    if count(after) > limit.max(count(before)) && !session.caller.allows_on_cluster(Operation::Alter) {
        return Err(Error::statement(format!(
            "You may own at most {limit} materialized views ({}).",
            limits::USER_PERSISTENT.0
        )));
    }
    Ok(())
}

impl Server {
    /// Adds a statement to the session's transaction. Returns its command tag and its notices.
    pub(crate) async fn define(
        &self,
        request: StandardRequest<'_>,
        session: &mut Session,
    ) -> Result<(String, Vec<String>), Rejection> {
        let statement = Statement::parse(request.sql)?;
        if statement.writes() {
            session.check_may_write(&statement.tag())?;
        }
        if self.queries_file().is_some() && !matches!(statement, Statement::Refresh(_) | Statement::Flush) {
            let message =
                format!("This server runs the statements of {}, and accepts no others.", headless::PROPERTY);
            return Err(standard_sql::Error::new("25006", message).into());
        }

        let summary = statement.summary();
        if let Statement::Write(write) = &statement {
            let evaluated = self.evaluate_write(write, &request, session).await;
            let (rows, notices) =
                evaluated.inspect_err(|rejection| session.audit(&summary, Some(rejection)))?;

            // PostgreSQL's tag of an INSERT has an unused id before the count.
            let id = if write.action.reads_table() { "" } else { " 0" };
            let tag = format!("{}{id} {}", statement.tag(), rows.records.len());
            session.definitions.push(Definition {
                summary,
                changes: Vec::new(),
                waits: false,
                rows: Some(rows.into()),
            });
            return Ok((tag, notices));
        }

        let views = session.views(&self.views())?;
        let mut execution =
            Execution { server: self, session, views, changes: Vec::new(), notices: Vec::new() };
        execution.run(&statement).await.inspect_err(|rejection| session.audit(&summary, Some(rejection)))?;
        let Execution { changes, notices, .. } = execution;

        if !changes.is_empty() {
            // COMMIT writes all changes of the transaction as one entry, so the entry with the changes so far is
            // checked now.
            check_storable(&entry(session.changes().chain(&changes).cloned().collect()))?;
            let waits = matches!(&statement, Statement::Create(create) if create.waits);
            session.definitions.push(Definition { summary, changes, waits, rows: None });
        }
        Ok((statement.tag(), notices))
    }

    /// Ends the session's transaction, and waits until its new materialized views are current. Returns warnings.
    pub(crate) async fn commit_definitions(&self, session: &mut Session) -> Result<Vec<String>, Rejection> {
        let definitions = std::mem::take(&mut session.definitions);
        if definitions.is_empty() {
            return Ok(Vec::new());
        }
        // The write runs as its own task, so that a canceled COMMIT ends only the wait.
        let written = tokio::spawn(self.clone().write_definitions(definitions.clone(), session.clone()));
        session.written.extend(written.await.map_err(|error| Error::server(error.to_string()))??);

        // Warn of each new table that has no topic yet.
        let mut warnings = Vec::new();
        for change in definitions.iter().flat_map(|definition| &definition.changes) {
            if let Change::Create(view) = change
                && let Ok(table) = self.views().get(view.id)
                && table.table().is_some()
            {
                warnings.extend(
                    self.check_has_topic(table).err().map(|rejection| rejection.into_error().message),
                );
            }
        }

        // A definition waits for its view unless it has WITH NO DATA. A view that cannot be read gives only a warning,
        // because it has been committed.
        for change in definitions
            .iter()
            .filter(|definition| definition.waits)
            .flat_map(|definition| &definition.changes)
        {
            if let Some(view) = new_rows_of(change)
                && self.views().get(view.id).is_ok()
            {
                self.wait_for_view(view.id, session).await?;
                match self.check_readable(view.id, session).await {
                    Ok(readable) => warnings.extend(readable.warnings),
                    Err(rejection) => warnings.push(rejection.into_error().message),
                }
            }
        }
        Ok(warnings)
    }

    /// Changes the catalog, and then writes the rows. Returns the end offset of each table that was written.
    async fn write_definitions(
        self,
        definitions: Vec<Definition>,
        session: Session,
    ) -> Result<BTreeMap<u64, i64>, Rejection> {
        let (writes, changes): (Vec<_>, Vec<_>) =
            definitions.into_iter().partition(|definition| definition.rows.is_some());
        if !changes.is_empty() {
            self.write_changes(&changes, &session).await?;
        }

        let is_dropped = |table: u64| {
            let mut all = changes.iter().flat_map(|definition| &definition.changes);
            all.any(|change| matches!(change, Change::Drop(ids) if ids.contains(&ViewId(table))))
        };
        let rows = writes.iter().filter_map(|definition| definition.rows.as_deref());
        let written =
            self.commit_rows(&Vec::from_iter(rows.filter(|rows| !is_dropped(rows.table))), &session).await;

        for summary in BTreeSet::from_iter(writes.iter().map(|definition| &definition.summary)) {
            session.audit(summary, written.as_ref().err());
        }
        written
    }

    async fn write_changes(&self, definitions: &[Definition], session: &Session) -> Result<(), Rejection> {
        let entry = entry(definitions.iter().flat_map(|definition| definition.changes.clone()).collect());
        let created = entry
            .views
            .iter()
            .filter(|change| matches!(change, Change::Create(view) if view.own_topic().is_some()));
        let partitions = 2 * created.count();
        self.0.tenants.of_session(session).await.quotas.pace(QuotaType::Mutation, partitions).await;

        let written =
            self.0.statements.write(&entry, |before, after, _| check_count(session, before, after)).await;
        let written = written.map_err(|error| match error.kind {
            ErrorKind::Server => Rejection::Invalid(error),
            _ => Rejection::Coded("40000", error),
        });

        for definition in definitions {
            session.audit(&definition.summary, written.as_ref().err());
        }
        written?;
        self.update_view_topics().await;
        Ok(())
    }
}

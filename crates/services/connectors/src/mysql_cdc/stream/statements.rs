//! Handles the SQL statements of the binlog: transaction boundaries, rollbacks and DDL.

use connect::Result;

use super::{OpenTransaction, Stream, malformed};
use crate::common::cdc::envelope;
use crate::common::cdc::table_shape::Divergence;
use crate::mysql_cdc::binlog::Event;
use crate::mysql_cdc::ddl::SchemaChange;
use crate::mysql_cdc::query_event::QueryEvent;
use crate::mysql_cdc::statement::{Name, Statement};
use crate::mysql_cdc::table::Table;
use crate::mysql_cdc::xa::find_prepared;

impl Stream {
    /// Drops the records of the open transaction that follow a savepoint, or all of them.
    pub(super) fn roll_back(&mut self, savepoint: Option<&str>) -> Result<()> {
        let OpenTransaction { count, savepoints, .. } = &mut self.open;
        let found = savepoint.and_then(|name| savepoints.iter().rfind(|(known, ..)| known == name));
        let (kept, transactions) =
            found.map_or((0, &self.settings.transactions), |(_, count, state)| (*count, state));
        self.transactions = transactions.clone();

        // Only records that have not been returned yet can be taken back.
        let undone = count.saturating_sub(kept);
        let held = self.records.len() - self.committed_records.unwrap_or(0);
        self.records.truncate(self.records.len() - undone.min(held));
        *count = kept;
        if savepoint.is_none() {
            self.requests.clear();
            self.in_transaction = false;
        }

        if undone <= held {
            return Ok(());
        }
        let what = format!("a rollback of {} changes that were already sent", undone - held);
        self.reject(
            what.clone(),
            format!("cannot capture {what}, because their transaction exceeds max.batch.size or 16 MiB"),
        )
    }

    async fn commit_xa(&mut self, id: &str, commit: &Event) -> Result<()> {
        let events = match self.xa.take(id) {
            None => find_prepared(id, &self.binlog.end, &self.settings).await?,
            events => events,
        };
        let Some(events) = events else {
            let what = format!("the XA transaction {id}");
            return self.reject(
                what.clone(),
                format!("cannot capture {what}: it was prepared in a binlog file that was purged"),
            );
        };
        self.replay(events, commit);
        Ok(())
    }

    fn reject_statement(&self, verb: &str, Name { database, table }: &Name) -> Result<()> {
        let what = format!("a {verb} of {database}.{table} that was logged as a statement");
        self.reject(
            what.clone(),
            format!("cannot capture {what}: its session did not have binlog_format=ROW"),
        )
    }

    /// Handles a query event, and ends the transaction unless one stays open.
    pub(super) async fn query(&mut self, raw: &Event) -> Result<()> {
        let mut event =
            QueryEvent::read(raw, &self.charsets, self.binlog.is_mariadb()).ok_or_else(malformed)?;

        // Inside a transaction, a CREATE TABLE is one that the server has generated, which is parsed with backslash
        // escapes.
        if self.in_transaction {
            event.mark_transactional();
        }
        let (statement, change) = event.parse();
        let sql = &event.sql.to_string();
        self.origin.thread = Some(event.thread as i64);

        self.note_catalog_changes(&statement, change.as_ref(), sql)?;
        if let Some(change) = change {
            self.update_history(&statement, &change, sql);
        }

        let settings = self.settings.clone();
        let is_captured = |name: &Name| settings.takes_table(&name.database, &name.table);
        match statement {
            Statement::Begin => self.in_transaction = true,
            Statement::Commit => self.in_transaction = false,

            // A savepoint remembers the number of records and the transaction metadata, so that ROLLBACK TO can return
            // to them.
            Statement::Savepoint(name) => {
                self.open.savepoints.push((name, self.open.count, self.transactions.clone()))
            }
            Statement::Rollback(savepoint) => self.roll_back(savepoint.as_deref())?,
            Statement::XaCommit(id) => Box::pin(self.commit_xa(&id, raw)).await?,

            // The events that were kept for the prepared XA transaction are dropped.
            Statement::XaRollback(id) => {
                self.xa.take(&id);
                self.in_transaction = false;
            }

            // These arms meet changes that were logged as statements, without their rows. Rejecting one fails the
            // task, unless errors are tolerated.
            Statement::Change(names) => {
                if let Some(name) = names.into_iter().find(is_captured) {
                    self.reject_statement("change", &name)?;
                }
            }
            Statement::CreateAsSelect(name) if is_captured(&name) => {
                self.reject_statement("change", &name)?
            }
            Statement::FunctionCall(name) if settings.takes_database(&name.database) => {
                self.reject_statement("call", &name)?
            }

            // `t` is the operation of a truncation. Without that event, a truncation counts as DDL below.
            Statement::Truncate(name) if is_captured(&name) && !settings.selection.skips("t") => {
                let table = Table::new(
                    &name.database,
                    &name.table,
                    self.current_columns(&name.database, &name.table).await?,
                    &settings,
                )?;
                let source = self.origin.source(&settings, &name.database, Some(&name.table))?;
                self.records.push(envelope::record(&table.layout, "t", None, None, source)?);
            }
            Statement::Ddl(Name { database, table })
            | Statement::Truncate(Name { database, table })
            | Statement::CreateAsSelect(Name { database, table }) => {
                if settings.schema_changes && settings.takes_database(&database) {
                    self.records.push(self.origin.schema_change(
                        &settings,
                        &database,
                        Some(&*table).filter(|table| !table.is_empty()),
                        sql,
                    )?);
                }
            }
            Statement::FunctionCall(_) | Statement::Other | Statement::Unknown => {}
        }

        if !self.in_transaction {
            self.commit()?;
        }
        Ok(())
    }

    /// Notes that a statement may have changed the tables that the catalog shows. After a TRUNCATE of a captured table,
    /// also schedules the table's repair, or reports that copies keep its rows.
    fn note_catalog_changes(
        &mut self,
        statement: &Statement,
        change: Option<&SchemaChange>,
        sql: &str,
    ) -> Result<()> {
        if let Statement::Truncate(name) = statement
            && self.settings.takes_table(&name.database, &name.table)
        {
            self.settings.selection.check_truncation(&name.database, &name.table)?;
            self.repairs.note_ddl();
        }
        if sql.trim_start().get(..5).is_some_and(|verb| verb.eq_ignore_ascii_case("GRANT")) {
            // The catalog shows only the tables that the user has a privilege for.
            self.repairs.note_ddl();
        }

        self.may_have_other_tables |= change.is_some() || matches!(statement, Statement::Ddl(_));
        if let Some(change) = change {
            self.repairs.note_ddl();
            self.watch_schema_change(change);
            // Defaults can change without a change of the table map.
            self.definitions.clear();
        }
        Ok(())
    }

    /// Applies a schema change to the schema history, if one is kept. Warns if the history then lacks the columns of a
    /// captured table.
    fn update_history(&mut self, statement: &Statement, change: &SchemaChange, sql: &str) {
        let Some(history) = &mut self.history else { return };
        let settings = &self.settings;

        let definitions = history.edit();
        change.apply(definitions);
        definitions.charsets.retain(|database, _| settings.tracks_database(database));
        definitions.tables.retain(|(database, _), _| settings.tracks_database(database));

        if let Statement::Ddl(name) = statement
            && settings.takes_table(&name.database, &name.table)
            && definitions.tables.get(&(name.database.clone(), name.table.clone())) == Some(&None)
        {
            tracing::warn!(
                "the columns of {}.{} will be read from the catalog after: {sql:.300}",
                name.database,
                name.table
            );
        }
    }

    /// Tells the table watch how a DDL statement may make the captured tables differ from their topics.
    fn watch_schema_change(&self, change: &SchemaChange) {
        let settings = &self.settings;
        let mut watch = settings.selection.watch.lock();
        // The catalog does not show these changes if a later statement restores the shape.
        for table in watch.names() {
            if change.removes(&table) {
                watch.diverge(&table, Divergence::of_gap("was dropped or replaced"));
            }
            if change.replaces_partition(&table) {
                watch.diverge(
                    &table,
                    Divergence::of_gap("has had a partition dropped, truncated or replaced"),
                );
            }
            for column in change.dropped_columns(&table) {
                if settings.selection.takes_column(&format!("{}.{}.{column}", table.0, table.1)) {
                    watch.diverge(&table, Divergence::of_column(column, "dropped or renamed"));
                }
            }
        }

        // The watch remembers a new column until a check of the catalog has seen it. If the column is defined again
        // before that, the catalog no longer shows which values it gave the existing rows, so the table counts as
        // diverged.
        for (table, column) in change.redefined_columns() {
            watch.note_redefined_column(table, column);
        }
        for (table, column) in change.added_columns() {
            if settings.selection.takes_column(&format!("{}.{}.{column}", table.0, table.1)) {
                watch.note_added_column(table, column);
            }
        }
        drop(watch);

        // A filled column is a new one that gives the existing rows values, for which the binlog has no events.
        for ((database, table), column) in change.filled_columns() {
            if settings.takes_table(database, table) {
                settings.selection.report_new_column(database, table, column);
            }
        }
    }
}

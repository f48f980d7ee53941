//! Handles the SQL statements of the binlog: transaction boundaries, rollbacks and DDL.

use connect::Result;

use super::{Open, Stream, malformed};
use crate::common::cdc::envelope;
use crate::mysql_cdc::cursor::Cursor;
use crate::mysql_cdc::ddl;
use crate::mysql_cdc::query_event::QueryEvent;
use crate::mysql_cdc::statement::{Name, Statement, classify};
use crate::mysql_cdc::table::Table;

impl Stream {
    /// Drops the records of the open transaction that follow a savepoint, or all of them.
    fn roll_back(&mut self, savepoint: Option<&str>) -> Result<()> {
        let Open { count, savepoints, .. } = &mut self.open;
        let kept = savepoint
            .and_then(|name| savepoints.iter().rfind(|(known, _)| known == name))
            .map_or(0, |(_, count)| *count);
        let (undone, held) =
            (count.saturating_sub(kept), self.records.len() - self.committed_records.unwrap_or(0));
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

    pub(super) async fn query(&mut self, body: Cursor<'_>) -> Result<()> {
        let event = QueryEvent::read(body, &self.charsets).ok_or_else(malformed)?;
        let (database, sql) = (&event.database, &event.sql);
        self.origin.thread = Some(event.thread as i64);
        let settings = self.settings.clone();
        let is_captured = |name: &Name| settings.takes_table(&name.database, &name.table);
        let statement = if sql == "BEGIN" { Statement::Begin } else { classify(sql, database) };
        if let (Statement::Ddl(name), Some(history)) = (&statement, &mut self.history) {
            let definitions = history.edit();
            ddl::apply(definitions, &event.escaped_sql(), database);
            definitions.tables.retain(|(database, _), _| settings.tracks_database(database));
            if is_captured(name)
                && definitions.tables.get(&(name.database.clone(), name.table.clone())) == Some(&None)
            {
                tracing::warn!(
                    "the columns of {}.{} will be read from the catalog after: {sql:.300}",
                    name.database,
                    name.table
                );
            }
        }
        match statement {
            Statement::Begin => self.in_transaction = true,
            Statement::Commit => self.in_transaction = false,
            Statement::Savepoint(name) => self.open.savepoints.push((name, self.open.count)),
            Statement::Rollback(savepoint) => self.roll_back(savepoint.as_deref())?,
            Statement::XaRollback => tracing::warn!(
                "{sql} at {}:{} undoes changes that may have been captured",
                self.origin.file,
                self.origin.offset
            ),
            Statement::Change(names) => {
                if let Some(Name { database, table }) = names.into_iter().find(is_captured) {
                    let what = format!("a change of {database}.{table} that was logged as a statement");
                    self.reject(
                        what.clone(),
                        format!("cannot capture {what}: its session did not have binlog_format=ROW"),
                    )?;
                }
            }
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
            Statement::Ddl(Name { database, table }) | Statement::Truncate(Name { database, table }) => {
                // Defaults can change without a change of the table map.
                self.definitions.clear();
                if settings.schema_changes && settings.takes_database(&database) {
                    self.records.push(self.origin.schema_change(
                        &settings,
                        &database,
                        Some(&*table).filter(|table| !table.is_empty()),
                        sql,
                    )?);
                }
            }
            Statement::Other => {}
        }
        if !self.in_transaction {
            self.commit();
        }
        Ok(())
    }
}

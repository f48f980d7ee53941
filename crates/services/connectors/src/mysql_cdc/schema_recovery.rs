//! Checks the history against the catalog, and fills its gaps from there.
//!
//! The catalog shows the present. It describes a table at an earlier binlog position only if no DDL statement has changed the table since.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

use connect::{Error, Result};

use super::binlog::{Binlog, Coordinates};
use super::catalog::{self, Listed};
use super::config::Settings;
use super::connection::{Connection, text};
use super::ddl::{SchemaChange, canonical_charset};
use super::position::Position;
use super::query_event::QueryEvent;
use super::schema_history::{Definitions, History, TableDefinition, TableName};
use super::table_map::Charsets;

/// The DDL statements that the stream has not reached yet. Each part of the binlog is scanned at most once.
#[derive(Default)]
pub(super) struct PendingDdl {
    /// The statements, each with the end of its event.
    statements: VecDeque<(Coordinates, SchemaChange)>,
    scanned_to: Coordinates,
}

impl PendingDdl {
    /// Updates the list to the statements between `position` and `end`.
    pub(super) async fn scan(
        &mut self,
        position: &Position,
        end: &Coordinates,
        charsets: &Charsets,
        settings: &Settings,
    ) -> Result<()> {
        let from = if self.scanned_to > position.at { &self.scanned_to } else { &position.at };
        if from < end {
            let mut binlog = Binlog::scan(settings, from).await?;
            while let Some(event) = binlog.next_before(end).await? {
                let change =
                    QueryEvent::read(&event, charsets, binlog.is_mariadb()).and_then(|query| query.parse().1);
                self.statements.extend(
                    change
                        .filter(|_| !position.skips(&binlog.end) && !binlog.in_uncommitted_alter)
                        .map(|change| (binlog.end.clone(), change)),
                );
            }
            self.scanned_to = binlog.end;
        }
        Ok(())
    }

    /// Drops the statements that the stream has applied.
    pub(super) fn advance(&mut self, to: &Coordinates) {
        while self.statements.pop_front_if(|(end, _)| *end <= *to).is_some() {}
    }

    fn changes(&self) -> impl Iterator<Item = &SchemaChange> {
        self.statements.iter().map(|(_, change)| change)
    }

    /// Whether no pending statement may change a table, so that the catalog's definition holds at the stream's
    /// position too.
    fn keeps(&self, name: &TableName, current: &TableDefinition) -> bool {
        !self.changes().any(|change| change.may_change(name, current.has_primary_key()))
    }

    /// Decides between the definition in the history and the catalog's `current` definition, which differ. `fits`
    /// tests a definition against the row's table map.
    pub(super) fn reconcile(
        &self,
        name: &TableName,
        stored: Option<Arc<TableDefinition>>,
        current: Option<TableDefinition>,
        fits: impl Fn(&TableDefinition) -> bool,
    ) -> Result<Arc<TableDefinition>> {
        let (database, table) = name;
        let unknown = || {
            Error::fatal(format!(
                "the columns that {database}.{table} had here are unknown, because it has changed since. Set binlog_row_metadata=FULL on the server, \
             and reset the connector's offsets to take a new snapshot"
            ))
        };
        let unlogged = || {
            Error::fatal(format!(
                "the columns of {database}.{table} in the catalog differ from those that the binlog leads to, as after DDL with sql_log_bin=0. \
             If no change of its rows from before that DDL is still to be captured, remove the field 'tables' from the connector's offset. \
             Otherwise, reset the offsets to take a new snapshot"
            ))
        };

        let stored = stored.filter(|stored| fits(stored));
        let Some(current) = current else { return stored.ok_or_else(unknown) };

        // Pending DDL is what the binlog has after the stream's position. `keeps` is true if none of it may change the
        // table, so that the catalog's definition holds here too.
        if self.keeps(name, &current) {
            // If the catalog's definition fits the row, a complete stored one that differs from it means that some DDL
            // was not logged. A stored one without types comes from an older format, and is simply replaced.
            return match (stored, fits(&current)) {
                (Some(stored), true) if stored.has_types() => Err(unlogged()),
                (_, true) => Ok(current.into()),
                (stored, false) => stored.ok_or_else(unknown),
            };
        }

        // Pending DDL changes the table. Applying that DDL to the stored definition must lead to the catalog's, or
        // else some DDL was not logged.
        let stored = stored.ok_or_else(unknown)?;
        let mut replayed =
            Definitions { tables: [(name.clone(), Some(stored.clone()))].into(), ..Definitions::default() };
        for change in self.changes() {
            // The table may have another name for a while. `false` says that changes of unique keys count too.
            if replayed.tables.keys().any(|name| change.may_change(name, false)) {
                change.apply(&mut replayed);
            }
        }
        match replayed.tables.get(name) {
            Some(Some(expected)) if !expected.reads_like(&current) => Err(unlogged()),
            _ => Ok(stored),
        }
    }
}

/// Adds the captured tables that `history` lacks at `position`, as far as the catalog describes them.
pub(super) async fn complete(history: &mut History, position: &Position, settings: &Settings) -> Result<()> {
    let mut connection = Connection::open(settings).await?;
    let mut found: Vec<(TableName, _)> = Vec::new();
    let tables =
        catalog::tables_of_types(&mut connection, "'BASE TABLE', 'SYSTEM VERSIONED', 'SEQUENCE'").await?;
    let captured = tables.iter().filter(|table| settings.takes_table(&table.database, &table.name));
    let captured: HashSet<_> = captured.map(|table| table.name.clone()).collect();
    for Listed { database, name, .. } in tables {
        if settings.tracks_database(&database)
            && history.table(&database, &name).is_none_or(|table| !table.has_types())
        {
            // Tools for online schema changes rename a table such as `_orders_new` to `orders`.
            let is_needed = captured.contains(&name)
                || captured.iter().any(|captured_name| name.contains(&format!("{captured_name}_")));
            let definition = if is_needed {
                catalog::definition(&mut connection, &database, &name).await
            } else {
                Ok(None)
            };

            // A lasting error makes the definition unknown, unless the table is captured.
            let definition = match definition {
                Err(error) if !error.is_retriable() && !settings.takes_table(&database, &name) => None,
                definition => definition?,
            };
            found.push(((database, name), definition));
        }
    }

    // The binlog is scanned after the catalog was read, so that the scan covers every statement that the catalog
    // reflects.
    let databases = connection
        .query("SELECT SCHEMA_NAME, DEFAULT_CHARACTER_SET_NAME FROM information_schema.SCHEMATA")
        .await?;
    let (charsets, end) =
        (catalog::charsets(&mut connection).await?, Position::newest(&mut connection).await?);
    let mut pending = PendingDdl::default();
    pending.scan(position, &end, &charsets, settings).await?;

    let definitions = history.edit();
    definitions.filters.clone_from(&settings.filters);

    // The catalog's definition counts only if no statement after `position` may have changed the table. Otherwise the
    // history keeps what it had, or marks the table as unknown.
    for (name, current) in found {
        let current = current.filter(|current| pending.keeps(&name, current)).map(Arc::new);
        let entry = definitions.tables.entry(name).or_default();
        *entry = current.or(entry.take());
    }
    for (name, charset) in databases.iter().map(|row| (text(row, 0), text(row, 1))) {
        if settings.tracks_database(name) && !pending.changes().any(|change| change.may_change_database(name))
        {
            definitions.charsets.insert(name.to_owned(), canonical_charset(charset));
        }
    }
    Ok(())
}

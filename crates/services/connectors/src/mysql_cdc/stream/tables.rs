//! Combines table map events with the history and the catalog.

use std::sync::Arc;

use connect::Result;

use super::{Stream, malformed};
use crate::mysql_cdc::binlog::Coordinates;
use crate::mysql_cdc::catalog;
use crate::mysql_cdc::code_page::CodePage;
use crate::mysql_cdc::columns::{Column, Type};
use crate::mysql_cdc::connection::Connection;
use crate::mysql_cdc::position::Position;
use crate::mysql_cdc::row_values::Encoding;
use crate::mysql_cdc::schema_history::TableDefinition;
use crate::mysql_cdc::table::Table;
use crate::mysql_cdc::table_map::{HASH_COLUMN, TableMap};

/// A captured table, as the binlog described it last.
pub(super) struct Mapped {
    pub(super) table: Table,
    pub(super) encodings: Vec<Encoding>,
}

impl Stream {
    pub(super) async fn current_columns(&mut self, database: &str, table: &str) -> Result<Vec<Column>> {
        catalog::columns(&mut Connection::open(&self.settings).await?, database, table).await
    }

    /// Handles a table map event, which assigns an id to a table for the row events that follow.
    pub(super) async fn map_table(&mut self, body: &[u8]) -> Result<()> {
        let map = TableMap::read(body).ok_or_else(malformed)?;
        let mapped = match self.definitions.get(map.definition) {
            // Any DDL gives the table a new id, even if it is not logged.
            Some((id, known)) if *id == map.id || map.has_names() => known.clone(),
            _ => {
                let is_captured = self.settings.takes_table(map.database, map.name);
                let mapped =
                    if is_captured { Box::pin(self.describe(&map)).await?.map(Arc::new) } else { None };
                self.definitions.insert(map.definition.into(), (map.id, mapped.clone()));
                mapped
            }
        };

        self.repairs.note_table_map(&map, || map.encodings(&self.charsets, self.binlog.is_mariadb()));
        self.tables.retain(|(id, _)| *id != map.id);
        self.tables.push((map.id, mapped));
        Ok(())
    }

    /// Returns the definition of a table whose event has no column names. `current` is the catalog's, as of the binlog position `end`.
    async fn definition(
        &mut self,
        map: &TableMap<'_>,
        current: Option<TableDefinition>,
        end: &Coordinates,
    ) -> Result<Arc<TableDefinition>> {
        let (name, is_mariadb, charsets) =
            ((map.database.to_owned(), map.name.to_owned()), self.binlog.is_mariadb(), &self.charsets);
        let fits = |table: &TableDefinition| map.fits(table, charsets, is_mariadb);
        let history = self.history.get_or_insert_default();
        let stored = history.table(map.database, map.name);
        if let (Some(stored), Some(current)) = (&stored, &current)
            && stored.reads_like(current)
            && fits(stored)
        {
            return Ok(stored.clone());
        }

        self.pending_ddl.scan(&self.committed, end, charsets, &self.settings).await?;
        self.pending_ddl.advance(&self.binlog.end);
        let definition = self.pending_ddl.reconcile(&name, stored.clone(), current, fits)?;
        if stored.as_ref() != Some(&definition) {
            history.edit().tables.insert(name, Some(definition.clone()));
        }
        Ok(definition)
    }

    /// Builds the description of a captured table, or returns `None` for a sequence. The catalog may be newer than the
    /// event, so the catalog only adds what the binlog and the history lack.
    async fn describe(&mut self, map: &TableMap<'_>) -> Result<Option<Mapped>> {
        let (mut connection, is_mariadb) =
            (Connection::open(&self.settings).await?, self.binlog.is_mariadb());

        // `lock_definition` blocks DDL, so that the catalog agrees with `end`. It returns false if there is no such
        // table that the user may read.
        let (mut current_columns, mut current) = (Vec::new(), None);
        if catalog::lock_definition(&mut connection, map.database, map.name).await? {
            current_columns = catalog::columns(&mut connection, map.database, map.name).await?;
            if !map.has_names() {
                current = catalog::definition(&mut connection, map.database, map.name).await?;
                catalog::add_key(&mut connection, map.database, map.name, &mut current_columns).await?;
            }
        }
        let end = Position::newest(&mut connection).await?;
        connection.close().await;

        // A table map has names with `binlog_row_metadata=FULL`, and otherwise needs the definition from the history.
        // There, a sequence has no columns.
        let known =
            if map.has_names() { Arc::default() } else { self.definition(map, current, &end).await? };
        if !map.has_names() && known.columns.is_empty() {
            return Ok(None);
        }
        let (mut columns, encodings) = map.columns(&known.columns, &self.charsets, is_mariadb)?;

        // With column names in the binlog, a MariaDB sequence is recognized by the types of its columns and the name
        // of the first.
        if is_mariadb && map.may_be_sequence() && columns[0].name == "next_not_cached_value" {
            return Ok(None);
        }
        // MariaDB appends hidden columns for long unique keys.
        while is_mariadb && columns.pop_if(|column| column.name.starts_with(HASH_COLUMN)).is_some() {}

        // As in a snapshot, a unique key of NOT NULL columns stands in for a missing primary key.
        if !map.has_names() && !known.has_primary_key() {
            use_unique_key(&mut columns, &known, &current_columns);
        }

        for (column, known) in columns.iter_mut().zip(&known.columns) {
            column.kind = match known.family.as_deref() {
                Some("uuid") => Type::Uuid,
                Some("inet4") => Type::Inet(4),
                Some("inet6") => Type::Inet(16),
                Some("vector") => Type::Vector,
                _ => continue,
            };
        }

        // Defaults come only from the catalog, and so do the types that the binlog shows as plain bytes if no history
        // has them.
        let knows_types = !map.has_names() && known.has_types();
        for current in current_columns {
            let Some(column) = columns.iter_mut().find(|column| column.name == current.name) else {
                continue;
            };
            match (&column.kind, &current.kind) {
                _ if knows_types => {}
                (Type::Binary(16), Type::Uuid) | (Type::Binary(0), Type::Vector) => {
                    column.kind = current.kind
                }
                (Type::Binary(length), Type::Inet(expected)) if length == expected => {
                    column.kind = current.kind
                }
                _ => {}
            }
            column.default = current.default;
            column.has_computed_time =
                current.has_computed_time && matches!(column.kind, Type::DateTime(_) | Type::Timestamp);
        }

        // The binlog has text in the column's character set. For the character sets that need one, a code page that is
        // read from the server decodes it.
        let mut code_pages = Vec::new();
        for column in &columns {
            code_pages.push(self.code_page(&column.kind).await?);
        }
        let mut table = Table::new(map.database, map.name, columns, &self.settings)?;
        table.code_pages = code_pages;
        table.layout.declare(&self.settings.selection, &self.context);
        Ok(Some(Mapped { table, encodings }))
    }

    async fn code_page(&mut self, kind: &Type) -> Result<Option<Arc<CodePage>>> {
        let Type::Text(charset) = kind else { return Ok(None) };
        if CodePage::is_needed(charset) && !self.code_pages.contains_key(charset) {
            let page = CodePage::read(&mut Connection::open(&self.settings).await?, charset).await?;
            self.code_pages.insert(charset.clone(), page.into());
        }
        Ok(self.code_pages.get(charset).cloned())
    }
}

/// Lets a unique key of NOT NULL columns stand in for the primary key. The key that the server uses now is preferred,
/// as in a snapshot.
fn use_unique_key(columns: &mut [Column], known: &TableDefinition, current: &[Column]) {
    let mut preferred: Vec<_> = current.iter().filter(|column| column.key.is_some()).collect();
    preferred.sort_by_key(|column| column.key);
    let preferred: Vec<_> = preferred.into_iter().map(|column| column.name.clone()).collect();

    // MariaDB indexes a long column by its hash.
    let is_usable = |name: &String| {
        columns.iter().zip(&known.columns).any(|(column, known)| {
            column.name == *name && column.required && known.family.as_deref() != Some("text")
        })
    };
    let keys = known
        .unique_keys
        .iter()
        .filter(|key| !key.is_partial || !preferred.is_empty() && key.columns == preferred)
        .map(|key| if key.columns.is_empty() { &preferred } else { &key.columns });
    let Some(key) = keys.filter(|key| key.iter().all(is_usable)).min_by_key(|key| **key != preferred) else {
        return;
    };
    for column in columns {
        column.key = key.iter().position(|name| *name == column.name).map(|index| index as i32);
    }
}

//! Combines table map events with the history and the catalog.

use std::sync::Arc;

use connect::{Error, Result};

use super::{Stream, malformed};
use crate::mysql_cdc::code_page::CodePage;
use crate::mysql_cdc::columns::{Column, Type};
use crate::mysql_cdc::connection::Connection;
use crate::mysql_cdc::row_values::Encoding;
use crate::mysql_cdc::schema_history::{History, TableDefinition};
use crate::mysql_cdc::table::Table;
use crate::mysql_cdc::table_map::{HASH_COLUMN, TableMap};
use crate::mysql_cdc::{catalog, schema_recovery};

/// A captured table, as the binlog described it last.
pub(super) struct Mapped {
    pub(super) table: Table,
    pub(super) encodings: Vec<Encoding>,
}

impl Stream {
    pub(super) async fn current_columns(&mut self, database: &str, table: &str) -> Result<Vec<Column>> {
        catalog::columns(&mut Connection::open(&self.settings).await?, database, table).await
    }

    pub(super) async fn map_table(&mut self, body: &[u8]) -> Result<()> {
        let map = TableMap::read(body).ok_or_else(malformed)?;
        let mapped = match self.definitions.get(map.definition) {
            Some(known) => known.clone(),
            None => {
                let is_captured = self.settings.takes_table(map.database, map.name);
                let mapped =
                    if is_captured { Some(Arc::new(Box::pin(self.describe(&map)).await?)) } else { None };
                self.definitions.insert(map.definition.into(), mapped.clone());
                mapped
            }
        };
        self.tables.retain(|(id, _)| *id != map.id);
        self.tables.push((map.id, mapped));
        Ok(())
    }

    /// Returns the definition of a table whose event has no column names.
    async fn definition(&mut self, map: &TableMap<'_>) -> Result<Arc<TableDefinition>> {
        let (history, is_mariadb) = (self.history.get_or_insert_default(), self.connection.is_mariadb);
        let fitting = |history: &History| {
            history.table(map.database, map.name).filter(|table| map.fits(table, is_mariadb))
        };
        if fitting(history).is_none() {
            history.edit().tables.insert((map.database.to_owned(), map.name.to_owned()), None);
            schema_recovery::complete(history, &self.committed, &self.settings).await?;
        }
        fitting(history).ok_or_else(|| {
            Error::fatal(format!(
                "the columns that {}.{} had here are unknown, because it has changed since. Set binlog_row_metadata=FULL on the server, \
                 and reset the connector's offsets to take a new snapshot",
                map.database, map.name
            ))
        })
    }

    /// The catalog may be newer than the event, so it only adds what the binlog lacks: defaults, and the types that it logs as bytes.
    async fn describe(&mut self, map: &TableMap<'_>) -> Result<Mapped> {
        let known = if map.has_names() { Arc::default() } else { self.definition(map).await? };
        let (mut columns, encodings) =
            map.columns(&known.columns, &self.charsets, self.connection.is_mariadb)?;
        // MariaDB appends hidden columns for long unique keys.
        while self.connection.is_mariadb
            && columns.pop_if(|column| column.name.starts_with(HASH_COLUMN)).is_some()
        {}
        if known.has_unique_keys && !known.has_primary_key {
            // Which unique key stands in for the primary key is not tracked.
            catalog::add_key(
                &mut Connection::open(&self.settings).await?,
                map.database,
                map.name,
                &mut columns,
            )
            .await?;
        }
        for current in self.current_columns(map.database, map.name).await? {
            let Some(column) = columns.iter_mut().find(|column| column.name == current.name) else {
                continue;
            };
            match (&column.kind, &current.kind) {
                (Type::Binary(16), Type::Uuid) | (Type::Binary(0), Type::Vector) => {
                    column.kind = current.kind
                }
                (Type::Binary(length), Type::Inet(expected)) if length == expected => {
                    column.kind = current.kind
                }
                _ => {}
            }
            (column.default, column.has_computed_time) = (
                current.default,
                current.has_computed_time && matches!(column.kind, Type::DateTime(_) | Type::Timestamp),
            );
        }
        let mut code_pages = Vec::new();
        for column in &columns {
            code_pages.push(self.code_page(&column.kind).await?);
        }
        let mut table = Table::new(map.database, map.name, columns, &self.settings)?;
        table.code_pages = code_pages;
        Ok(Mapped { table, encodings })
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

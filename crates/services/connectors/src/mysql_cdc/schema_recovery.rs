//! Fills gaps in the history from the catalog.
//!
//! The catalog shows the present. It describes a table at an earlier binlog position only if no DDL statement has named the table since.

use std::collections::HashSet;
use std::sync::Arc;

use connect::Result;

use super::catalog::{self, Listed, literal};
use super::config::Settings;
use super::connection::{Connection, split_row, text};
use super::ddl::Mentions;
use super::position::{FIRST_EVENT, Position};
use super::schema_history::{History, TableName};
use super::statement::{Statement, classify, tokens};

/// Adds the captured tables that `history` lacks at `position`, as far as the catalog describes them.
pub(super) async fn complete(history: &mut History, position: &Position, settings: &Settings) -> Result<()> {
    let mut connection = Connection::open(settings).await?;
    let mut found: Vec<(TableName, _)> = Vec::new();
    let tables = catalog::tables(&mut connection).await?;
    let captured = tables.iter().filter(|table| settings.takes_table(&table.database, &table.name));
    let captured: HashSet<_> = captured.map(|table| table.name.clone()).collect();
    for Listed { database, name, .. } in tables {
        if settings.tracks_database(&database) && history.table(&database, &name).is_none() {
            // Tools for online schema changes rename a table such as `_orders_new` to `orders`.
            let is_needed =
                captured.contains(&name) || captured.iter().any(|own| name.contains(&format!("{own}_")));
            let definition =
                if is_needed { catalog::definition(&mut connection, &database, &name).await? } else { None };
            found.push(((database, name), definition));
        }
    }
    let sql = "SELECT SCHEMA_NAME, DEFAULT_CHARACTER_SET_NAME FROM information_schema.SCHEMATA UNION ALL SELECT '', @@global.character_set_server";
    let charsets = connection.query(sql).await?;
    if found.iter().any(|(_, definition)| definition.is_some()) {
        scan_ddl(&mut connection, position, |mentions| {
            for (name, definition) in &mut found {
                definition.take_if(|_| mentions.may_name(name));
            }
        })
        .await?;
    }
    let definitions = history.edit();
    definitions.filters.clone_from(&settings.filters);
    definitions.tables.extend(found.into_iter().map(|(name, table)| (name, table.map(Arc::new))));
    for row in charsets.iter().filter(|row| text(row, 0).is_empty() || settings.tracks_database(text(row, 0)))
    {
        definitions.charsets.entry(text(row, 0).to_owned()).or_insert_with(|| text(row, 1).to_owned());
    }
    Ok(())
}

/// Visits all DDL statements from `position` to the end of the binlog.
async fn scan_ddl(
    connection: &mut Connection,
    position: &Position,
    mut visit: impl FnMut(Mentions),
) -> Result<()> {
    const EVENT_TYPE: usize = 2;
    const INFO: usize = 5;
    let files = connection.query("SHOW BINARY LOGS").await?;
    for file in files.iter().map(|row| text(row, 0)).skip_while(|file| *file != &*position.file) {
        let offset = if file == &*position.file { position.offset } else { FIRST_EVENT };
        let has_rows =
            connection.start_query(&format!("SHOW BINLOG EVENTS IN {} FROM {offset}", literal(file))).await?;
        while has_rows && let Some(row) = connection.next_row().await? {
            let cells = split_row(&row)?;
            let (Some(Some(b"Query")), Some(Some(info))) = (cells.get(EVENT_TYPE), cells.get(INFO)) else {
                continue;
            };
            let info = String::from_utf8_lossy(info);
            let (database, sql) =
                info.strip_prefix("use ").and_then(|rest| rest.split_once("; ")).unwrap_or(("", &info));
            if matches!(classify(sql, ""), Statement::Ddl(_)) {
                let database = tokens(database, 1).pop().map(|token| token.text).unwrap_or_default();
                visit(Mentions::of(&tokens(sql, usize::MAX), &database));
            }
        }
    }
    Ok(())
}

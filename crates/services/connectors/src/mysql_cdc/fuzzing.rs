//! The entry point of the `mysql_binlog` fuzz target.

use super::columns::Modes;
use super::cursor::Cursor;
use super::query_event::QueryEvent;
use super::row_values::read_row;
use super::schema_history::Definitions;
use super::table_map::{Charsets, TableMap};
use super::{ddl, statement};
use crate::common::cdc::types::Decimals;

/// Decodes the bodies of a query event and a table map event, and then the row images in `rows`. The query
/// supplies the columns that the table map does not name. Returns the number of decoded values.
pub fn mysql_binlog(is_mariadb: bool, query: &[u8], table_map: &[u8], rows: &[u8]) -> Option<usize> {
    let charsets = Charsets::from(
        [(8, "latin1"), (35, "ucs2"), (45, "utf8mb4"), (63, "binary")]
            .map(|(id, name)| (id, name.to_owned())),
    );
    let mut definitions = Definitions::default();
    if let Some(query) = QueryEvent::read(Cursor(query), &charsets) {
        definitions.charsets.insert(query.database.to_string(), "utf8mb4".to_owned());
        let _ = statement::classify(&query.escaped_sql(), &query.database);
        ddl::apply(&mut definitions, &query.escaped_sql(), &query.database);
    }
    let map = TableMap::read(table_map)?;
    let known = definitions.tables.into_values().flatten().next().unwrap_or_default();
    let (columns, encodings) = map.columns(&known.columns, &charsets, is_mariadb).ok()?;
    let modes = Modes { decimals: Decimals::Precise, connect_times: false, precise_unsigned: true };
    let (mut rows, mut count) = (Cursor(rows), 0);
    // A row without columns consumes no input.
    while !rows.0.is_empty() && !encodings.is_empty() {
        let cells = read_row(&mut rows, &encodings)?;
        count +=
            columns.iter().zip(&cells).filter(|(column, cell)| column.value(cell, modes).is_ok()).count();
    }
    Some(count)
}

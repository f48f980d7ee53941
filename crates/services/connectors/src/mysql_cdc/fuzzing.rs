//! The entry points of the `mysql_binlog` and `mysql_ddl` fuzz targets.

use super::binlog::{Event, event};
use super::columns::Modes;
use super::cursor::Cursor;
use super::ddl::SchemaChange;
use super::gtid::{Gtid, GtidSet};
use super::lexer::Dialect;
use super::query_event::QueryEvent;
use super::row_values::read_row;
use super::schema_history::{Definitions, History};
use super::statement::classify;
use super::table_map::{Charsets, TableMap};
use crate::common::cdc::types::Decimals;

/// Decodes the bodies of a query event and a table map event, and then the row images in `rows`. The query
/// supplies the columns that the table map does not name. Returns the number of decoded values.
pub fn mysql_binlog(is_mariadb: bool, query: &[u8], table_map: &[u8], rows: &[u8]) -> Option<usize> {
    let charsets = Charsets::from(
        [(8, "latin1"), (35, "ucs2"), (45, "utf8mb4"), (63, "binary")]
            .map(|(id, name)| (id, name.to_owned())),
    );

    let mut definitions = Definitions::default();

    // The 19 zeros are an event header. The same body is then read as each kind of event.
    let mut raw = Event::read(&[&[0; 19], query].concat().into())?;
    for kind in [
        event::GTID,
        event::TAGGED_GTID,
        event::MARIADB_GTID,
        event::EXECUTE_LOAD_QUERY,
        event::COMPRESSED_QUERY,
        event::QUERY,
    ] {
        raw.kind = kind;
        Gtid::of(&raw).inspect(|gtid| drop(GtidSet::parse(&gtid.to_string())));
        if let Some(query) = QueryEvent::read(&raw, &charsets, is_mariadb) {
            definitions.charsets.insert(query.database.to_string(), "utf8mb4".to_owned());
            query.parse().1.inspect(|change| change.apply(&mut definitions));
        }
    }

    let map = TableMap::read(table_map)?;
    let known = definitions.tables.into_values().flatten().next().unwrap_or_default();
    map.fits(&known, &charsets, is_mariadb);
    let (columns, encodings) = map.columns(&known.columns, &charsets, is_mariadb).ok()?;
    let modes = Modes {
        decimals: Decimals::Precise,
        connect_times: false,
        precise_unsigned: true,
        binary: None,
        invalid_dates: super::columns::InvalidDates::Replaced,
    };

    let (mut rows, mut count) = (Cursor(rows), 0);
    // A row without columns consumes no input.
    while !rows.0.is_empty() && !encodings.is_empty() {
        let cells = read_row(&mut rows, &encodings)?;
        count +=
            columns.iter().zip(&cells).filter(|(column, cell)| column.value(cell, modes).is_ok()).count();
    }
    Some(count)
}

/// Applies statements that NUL separates, and checks that the definitions survive their encoding.
pub fn mysql_ddl(is_mariadb: bool, sql_mode: u64, statements: &str) {
    let (mut history, dialect) = (History::default(), Dialect { is_mariadb, sql_mode });
    let setup = ["CREATE DATABASE d", "CREATE TABLE t (id INT PRIMARY KEY, a TEXT, b ENUM('x') UNIQUE)"];
    for sql in setup.into_iter().chain(statements.split('\0')) {
        classify(sql, "d", dialect);
        SchemaChange::parse(sql, "d", dialect, Some("utf8mb4")).apply(history.edit());
    }
    if let Some(mut decoded) =
        history.encode().map(|text| History::decode(text).expect("it was just encoded"))
    {
        assert_eq!(decoded.edit(), history.edit());
    }
}

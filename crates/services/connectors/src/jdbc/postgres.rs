//! PostgreSQL. Values are read and written in text format, which every type supports.
//!
//! Rows are written as one array per column, which the server unnests, so a batch of any size is one
//! statement.

use std::collections::HashMap;

use connect::{Result, Schema, SinkTaskContext, Value};
use tokio_postgres::types::{Format, IsNull, Kind, ToSql, Type, to_sql_checked};
use tokio_postgres::{Client, SimpleQueryMessage, Statement};

use super::database::{
    Changes, Database, InsertMode, Query, Row, RowSender, Rows, TableColumn, TableId, column_indexes,
};
use super::dialect::{Dialect, SqlFormatter};
use super::types::{ColumnType, ReadOptions};
use crate::common::boxed_future::BoxFuture;
use crate::common::jdbc_url::Address;
use crate::common::jdbc_url::Login;
use crate::common::postgres::{failed, numeric_limits, open};
use crate::common::sql_datetime::{self, Zone};

pub(crate) struct PostgreSql {
    client: Client,
    zone: Zone,
    /// Prepared statements, by their SQL.
    statements: HashMap<String, Statement>,
}

/// Bounds the statement cache, so that a table whose columns keep changing cannot exhaust memory.
const STATEMENTS_MAX: usize = 200;

/// Connects to the first reachable host, and fixes the session's text formats.
pub(crate) async fn connect(address: &Address, login: &Login, zone: Zone) -> Result<PostgreSql> {
    let client = open(address, login).await?;
    let session = format!(
        "SET DateStyle='ISO, YMD'; SET IntervalStyle='iso_8601'; SET bytea_output='hex'; SET extra_float_digits=1; \
         SET TIME ZONE {}",
        session_zone(zone)
    );
    client.batch_execute(&session).await.map_err(|error| failed("open a session", &error))?;
    Ok(PostgreSql { client, zone, statements: HashMap::new() })
}

/// Formats a zone for `SET TIME ZONE`, which would invert the sign of a bare UTC offset.
fn session_zone(zone: Zone) -> String {
    let text = zone.to_string();
    if text.starts_with(['+', '-']) {
        format!("INTERVAL '{text}' HOUR TO MINUTE")
    } else {
        format!("'{text}'")
    }
}

/// Maps a type and its modifier from the catalog.
fn column_type(kind: &Type, modifier: i32) -> ColumnType {
    match kind.kind() {
        Kind::Array(of) => return ColumnType::Array(Box::new(column_type(of, modifier))),
        Kind::Domain(of) => return column_type(of, modifier),
        _ => {}
    }
    match *kind {
        Type::BOOL => ColumnType::Boolean,
        Type::INT2 => ColumnType::Int16,
        Type::INT4 => ColumnType::Int32,
        Type::INT8 | Type::OID => ColumnType::Int64,
        Type::FLOAT4 => ColumnType::Float32,
        Type::FLOAT8 => ColumnType::Float64,
        Type::BYTEA => ColumnType::HexBytes,
        Type::NUMERIC => ColumnType::Decimal(numeric_limits(modifier)),
        Type::DATE => ColumnType::Date,
        Type::TIME | Type::TIMETZ => ColumnType::Time,
        Type::TIMESTAMP | Type::TIMESTAMPTZ => ColumnType::Timestamp,
        _ => ColumnType::Text,
    }
}

impl Database for PostgreSql {
    fn dialect(&self) -> Dialect {
        Dialect::PostgreSql
    }

    fn tables(&mut self) -> BoxFuture<'_, Result<Vec<(TableId, String)>>> {
        Box::pin(async move {
            let sql = "SELECT current_database()::text, n.nspname::text, c.relname::text, c.relkind::text \
                       FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace \
                       WHERE c.relkind IN ('r','p','v','m','f') AND NOT c.relispartition \
                       AND n.nspname NOT IN ('information_schema') AND n.nspname !~ '^pg_' ORDER BY 2, 3";
            let rows =
                self.client.query(sql, &[]).await.map_err(|error| failed("list the tables", &error))?;
            let table = |row: tokio_postgres::Row| {
                let kind: String = row.get(3);
                let kind = match kind.as_str() {
                    "v" => "VIEW",
                    "m" => "MATERIALIZED VIEW",
                    "f" => "FOREIGN TABLE",
                    _ => "TABLE",
                };
                (TableId { catalog: row.get(0), schema: row.get(1), name: row.get(2) }, kind.to_owned())
            };
            Ok(rows.into_iter().map(table).collect())
        })
    }

    fn table_identity<'a>(&'a mut self, table: &'a TableId) -> BoxFuture<'a, Result<Option<String>>> {
        Box::pin(async move {
            let sql = "SELECT d.oid || '.' || c.oid FROM pg_class c, pg_database d WHERE c.oid = to_regclass($1) AND c.relkind IN ('r', 'p') AND d.datname = current_database()";
            let name =
                SqlFormatter { dialect: Dialect::PostgreSql, quoted: true, zone: self.zone }.table(table);
            let row = self.client.query_opt(sql, &[&name]).await;
            Ok(row.map_err(|error| failed(&format!("identify {name}"), &error))?.map(|row| row.get(0)))
        })
    }

    fn columns<'a>(&'a mut self, table: &'a TableId) -> BoxFuture<'a, Result<Vec<TableColumn>>> {
        Box::pin(async move {
            let sql = "SELECT a.attname::text, \
                       format_type(a.atttypid, CASE WHEN a.atttypid = 'numeric'::regtype THEN a.atttypmod ELSE -1 END), NOT a.attnotnull, \
                       COALESCE(a.attnum = ANY(i.indkey), false), \
                       a.attidentity <> '' OR COALESCE(pg_get_expr(d.adbin, d.adrelid) LIKE 'nextval(%', false) \
                       FROM pg_attribute a LEFT JOIN pg_index i ON i.indrelid = a.attrelid AND i.indisprimary \
                       LEFT JOIN pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum \
                       WHERE a.attrelid = to_regclass($1) AND a.attnum > 0 AND NOT a.attisdropped ORDER BY a.attnum";
            let name =
                SqlFormatter { dialect: Dialect::PostgreSql, quoted: true, zone: self.zone }.table(table);
            let rows = self.client.query(sql, &[&name]).await;
            let rows = rows.map_err(|error| failed(&format!("read the columns of {name}"), &error))?;
            let column = |row: tokio_postgres::Row| TableColumn {
                name: row.get(0),
                kind: row.get(1),
                nullable: row.get(2),
                key: row.get(3),
                is_auto_increment: row.get(4),
            };
            Ok(rows.into_iter().map(column).collect())
        })
    }

    fn now(&mut self) -> BoxFuture<'_, Result<i64>> {
        Box::pin(async move {
            let row = self
                .client
                .query_one("SELECT (extract(epoch from clock_timestamp()) * 1000000)::int8", &[])
                .await;
            Ok(row.map_err(|error| failed("read the current time", &error))?.get(0))
        })
    }

    /// Starts a query, and returns its schema with a channel of batches of rows. The statement is prepared only to
    /// learn its columns. `query.name` is the table's name, or `None` for a custom query.
    fn select(&mut self, query: Query) -> BoxFuture<'_, Result<Rows>> {
        Box::pin(async move {
            let what = format!("run {}", query.sql);
            let described = self.client.prepare(&query.sql).await.map_err(|error| failed(&what, &error))?;
            let required = self.required(&described).await.map_err(|error| failed(&what, &error))?;

            // Outer joins and grouping sets produce nulls in NOT NULL columns, and the server does not say in which. So
            // all columns of a custom query are optional if it has one of their keywords.
            let sql = query.sql.to_ascii_lowercase();
            let adds_nulls = query.name.is_none()
                && sql
                    .split(|character: char| !character.is_alphanumeric() && character != '_')
                    .any(|word| ["left", "right", "full", "rollup", "cube", "grouping"].contains(&word));

            let columns: Vec<_> = described
                .columns()
                .iter()
                .map(|column| column_type(column.type_(), column.type_modifier()))
                .collect();
            let fields =
                described.columns().iter().zip(&columns).zip(required).map(|((column, kind), required)| {
                    let schema = kind.schema(&query.reading);
                    (column.name(), if required && !adds_nulls { schema } else { schema.optional() })
                });
            let mut schema = Schema::structure(fields);
            schema.name = query.name.clone();
            let names: Vec<_> = described.columns().iter().map(tokio_postgres::Column::name).collect();
            let timestamp_columns = column_indexes(&query.timestamp_columns, &names)?;

            // The simple query protocol returns every value as text, whereas the prepared statement would return binary
            // formats.
            let rows =
                self.client.simple_query_raw(&query.sql).await.map_err(|error| failed(&what, &error))?;
            let (mut sender, batches) = RowSender::new(query.batch);
            tokio::spawn(async move {
                let mut rows = std::pin::pin!(rows);
                let result = loop {
                    let message = std::future::poll_fn(|context| {
                        futures_core::Stream::poll_next(rows.as_mut(), context)
                    });
                    let row = match message.await {
                        Some(Ok(SimpleQueryMessage::Row(row))) => row,
                        Some(Ok(_)) => continue,
                        Some(Err(error)) => break Err(failed(&what, &error)),
                        None => break Ok(()),
                    };
                    let texts = (0..row.len()).map(|index| row.get(index));

                    // `add` returns a batch once it is full, and `send` returns false if the receiver is gone.
                    let full = sender.add(read_row(texts, &columns, &timestamp_columns, &query.reading));
                    if let Some(full) = full
                        && !sender.send(full).await
                    {
                        return;
                    }
                };
                sender.finish(result).await;
            });
            Ok(Rows { schema: schema.into(), batches })
        })
    }

    fn execute<'a>(&'a mut self, sql: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            self.statements.clear();
            self.client.batch_execute(sql).await.map_err(|error| failed(&format!("run {sql}"), &error))
        })
    }

    fn write<'a>(
        &'a mut self,
        changes: &'a [Changes],
        task: &'a SinkTaskContext,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let failed = |error: tokio_postgres::Error| failed("write rows", &error);
            // A single statement needs no explicit transaction.
            let parts = changes
                .iter()
                .map(|change| usize::from(!change.deletes.is_empty()) + usize::from(!change.rows.is_empty()));
            let needs_transaction = parts.sum::<usize>() > 1;
            if needs_transaction {
                self.client.batch_execute("BEGIN").await.map_err(failed)?;
            }

            for change in changes {
                if let Err(error) = self.write_table(change, task).await {
                    if needs_transaction {
                        let _ = self.client.batch_execute("ROLLBACK").await;
                    }
                    return Err(error.within(&change.table));
                }
            }

            if needs_transaction {
                if let Err(error) = task.check_lease() {
                    let _ = self.client.batch_execute("ROLLBACK").await;
                    return Err(error);
                }
                self.client.batch_execute("COMMIT").await.map_err(failed)?;
            }
            Ok(())
        })
    }
}

/// Converts a row from text format.
fn read_row<'a>(
    texts: impl Iterator<Item = Option<&'a str>> + Clone,
    columns: &[ColumnType],
    timestamp_columns: &[usize],
    reading: &ReadOptions,
) -> Row {
    let value = |(text, kind): (Option<&str>, &ColumnType)| match text {
        Some(text) => kind.read(text.as_bytes(), reading),
        None => Ok(Value::Null),
    };
    let values = texts.clone().zip(columns).map(value);
    let timestamp = |index: &usize| texts.clone().nth(*index).flatten();
    let timestamp = timestamp_columns
        .iter()
        .find_map(timestamp)
        .and_then(|text| sql_datetime::read_timestamp(text, reading.zone));
    Row::new(values, timestamp)
}

impl PostgreSql {
    /// Returns which columns of a result set are declared NOT NULL in their tables.
    async fn required(&self, described: &Statement) -> std::result::Result<Vec<bool>, tokio_postgres::Error> {
        let origins = || described.columns().iter().map(|column| (column.table_oid(), column.column_id()));
        let mut tables: Vec<u32> =
            origins().filter_map(|(table, _)| table).filter(|table| *table != 0).collect();
        tables.sort_unstable();
        tables.dedup();
        let sql = "SELECT attrelid, attnum FROM pg_attribute WHERE attrelid = ANY($1) AND attnotnull";
        let rows = if tables.is_empty() { Vec::new() } else { self.client.query(sql, &[&tables]).await? };
        let known: std::collections::HashSet<(u32, i16)> =
            rows.iter().map(|row| (row.get(0), row.get(1))).collect();
        Ok(origins()
            .map(|origin| matches!(origin, (Some(table), Some(column)) if known.contains(&(table, column))))
            .collect())
    }

    /// Writes the deletes and then the rows of one table. `unnested` gives the SQL that turns the array parameters
    /// into rows with the columns `c0`, `c1` and so on, of which the first `changes.keys` are the key.
    async fn write_table(&mut self, changes: &Changes, task: &SinkTaskContext) -> Result<()> {
        // The sink's batches put deletes and rows into separate `Changes`, so this order never reorders records.
        if !changes.deletes.is_empty() {
            let (source, selected) = unnested(changes, changes.keys);
            let keys = conditions(changes);
            let sql = format!(
                "DELETE FROM {} AS t USING (SELECT {selected} FROM {source}) AS s WHERE {keys}",
                changes.table
            );
            self.write_columns(&sql, changes, &changes.deletes, task).await?;
        }

        if changes.rows.is_empty() {
            return Ok(());
        }
        let (source, selected) = unnested(changes, changes.columns.len());
        let sql = match changes.mode {
            InsertMode::Update => {
                let set = (changes.keys..changes.columns.len())
                    .map(|index| format!("{}=s.c{index}", changes.columns[index].name));
                format!(
                    "UPDATE {} AS t SET {} FROM (SELECT {selected} FROM {source}) AS s WHERE {}",
                    changes.table,
                    set.collect::<Vec<_>>().join(","),
                    conditions(changes)
                )
            }
            _ => changes.insert(Dialect::PostgreSql, &format!("SELECT {selected} FROM {source}")),
        };
        self.write_columns(&sql, changes, &changes.rows, task).await
    }

    /// Runs a statement whose parameters are the columns of `rows`, each as an array literal.
    async fn write_columns(
        &mut self,
        sql: &str,
        changes: &Changes,
        rows: &[Vec<Value>],
        task: &SinkTaskContext,
    ) -> Result<()> {
        let failed = |error: tokio_postgres::Error| failed("write rows", &error);
        let statement = match self.statements.get(sql) {
            Some(statement) => statement.clone(),
            None => {
                if self.statements.len() >= STATEMENTS_MAX {
                    self.statements.clear();
                }
                let statement = self.client.prepare(sql).await.map_err(failed)?;
                self.statements.insert(sql.to_owned(), statement.clone());
                statement
            }
        };

        let formatter = SqlFormatter { dialect: Dialect::PostgreSql, quoted: true, zone: self.zone };
        let width = statement.params().len();
        let columns: Vec<_> = (0..width)
            .map(|index| {
                let values = rows.iter().map(|row| &row[index]);
                Text(array(values, &formatter, changes.columns[index].kind.ends_with("[]")))
            })
            .collect();
        let parameters: Vec<_> = columns.iter().map(|column| column as &(dyn ToSql + Sync)).collect();

        // The lease shows that no other task has taken over these partitions. It is checked before each statement,
        // because a statement outside a transaction commits at once.
        task.check_lease()?;
        self.client.execute(&statement, &parameters).await.map(drop).map_err(failed)
    }
}

/// Returns the SQL fragments `unnest($1::text[],…) AS u(u0,…)` and `u0::int4 AS c0,…` for the first `count` columns.
/// `unnest` would flatten an array of arrays, so the values of an array column are sent as text.
fn unnested(changes: &Changes, count: usize) -> (String, String) {
    let (mut arrays, mut names, mut selected) = (Vec::new(), Vec::new(), Vec::new());
    for (index, column) in changes.columns[..count].iter().enumerate() {
        let nested = column.kind.ends_with("[]");
        arrays.push(format!("${}::{}[]", index + 1, if nested { "text" } else { &column.kind }));
        names.push(format!("u{index}"));
        selected.push(if nested {
            format!("u{index}::{} AS c{index}", column.kind)
        } else {
            format!("u{index} AS c{index}")
        });
    }
    (format!("unnest({}) AS u({})", arrays.join(","), names.join(",")), selected.join(","))
}

/// Returns the condition that joins the table `t` to the unnested rows `s` by key.
fn conditions(changes: &Changes) -> String {
    let equal = |index: usize| format!("t.{}=s.c{index}", changes.columns[index].name);
    (0..changes.keys).map(equal).collect::<Vec<_>>().join(" AND ")
}

/// Formats values as an array literal, such as `{"one",NULL}`. With `nested`, each value that is an array becomes such
/// a literal itself, in quotes.
fn array<'a>(values: impl Iterator<Item = &'a Value>, formatter: &SqlFormatter, nested: bool) -> String {
    let mut text = String::from("{");
    for value in values {
        if text.len() > 1 {
            text.push(',');
        }
        match value {
            Value::Null => text.push_str("NULL"),
            Value::Int8(_) | Value::Int16(_) | Value::Int32(_) | Value::Int64(_) | Value::Boolean(_) => {
                use std::fmt::Write;
                let _ = write!(text, "{value}");
            }
            Value::Array(values) if nested => quote(&mut text, &array(values.iter(), formatter, false)),
            Value::String(value) => quote(&mut text, value),
            other => quote(&mut text, &formatter.text(other)),
        }
    }
    text.push('}');
    text
}

fn quote(text: &mut String, value: &str) {
    text.push('"');
    for part in value.split_inclusive(['"', '\\']) {
        match part.as_bytes().last() {
            Some(last @ (b'"' | b'\\')) => {
                text.push_str(&part[..part.len() - 1]);
                text.push('\\');
                text.push(char::from(*last));
            }
            _ => text.push_str(part),
        }
    }
    text.push('"');
}

/// A parameter that the server reads from text.
#[derive(Debug)]
struct Text(String);

impl ToSql for Text {
    fn to_sql(
        &self,
        _: &Type,
        out: &mut bytes::BytesMut,
    ) -> std::result::Result<IsNull, Box<dyn std::error::Error + Sync + Send>> {
        out.extend_from_slice(self.0.as_bytes());
        Ok(IsNull::No)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    fn encode_format(&self, _: &Type) -> Format {
        Format::Text
    }

    to_sql_checked!();
}

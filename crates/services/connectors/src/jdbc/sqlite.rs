//! SQLite. It is dynamically typed: a value's type need not be the one that its column declares.
//!
//! Timestamps may be stored as milliseconds or as text, and both are read.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use base::sync::Mutex;
use connect::{Error, Result, Schema, SinkTaskContext, Value, path_policy};
use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::limits::Limit;
use rusqlite::types::{Value as Sql, ValueRef};
use rusqlite::{Connection, ErrorCode, params_from_iter};

use super::database::{
    Changes, Database, InsertMode, Query, Row, RowSender, Rows, TableColumn, TableId, column_indexes,
};
use super::dialect::{Dialect, SQLITE_MICROS, SqlFormatter};
use super::types::{ColumnType, ReadOptions, timestamp_value};
use crate::common::boxed_future::BoxFuture;
use crate::common::jdbc_url::Address;
use crate::common::sql_datetime::{self, Zone};

pub(crate) struct Sqlite {
    path: Option<String>,
    /// Locked while a result set is read.
    connection: Arc<Mutex<Connection>>,
    zone: Zone,
}

/// The busy timeout: how long to wait for another writer.
const BUSY: Duration = Duration::from_secs(10);
/// The pragmas that a URL can set.
pub(super) const PRAGMAS: &[&str] =
    &["busy_timeout", "foreign_keys", "journal_mode", "recursive_triggers", "synchronous"];

/// Opens the database file, and creates it if it does not exist.
pub(crate) fn connect(address: &Address, zone: Zone) -> Result<Sqlite> {
    let what = format!("open {}", address.database);

    // The worker may restrict the paths that connectors use.
    let is_restricted = path_policy::is_restricted();
    match address.database.as_str() {
        "" | ":memory:" => {}
        // SQLite would decode it as a URI, and open another path than the one that is checked.
        uri if is_restricted && uri.starts_with("file:") => {
            return Err(Error::config(format!("cannot {what}: connectors may not use a URI as the path")));
        }
        path => path_policy::check(path)?,
    }

    let connection = Connection::open(&address.database).map_err(|error| failed(&what, &error))?;
    if is_restricted {
        // A query could name another file in ATTACH or VACUUM INTO.
        connection.set_limit(Limit::SQLITE_LIMIT_ATTACHED, 0).map_err(|error| failed(&what, &error))?;
    }
    connection.busy_timeout(BUSY).map_err(|error| failed(&what, &error))?;
    for (name, value) in address.parameters.iter().filter(|(name, _)| PRAGMAS.contains(&name.as_str())) {
        connection.pragma_update(None, name, value).map_err(|error| failed(&what, &error))?;
    }

    // Queries compare timestamps through this SQL function of one argument, which turns both stored forms into
    // microseconds.
    let micros = move |context: &mut Context<'_>| match context.get_raw(0) {
        ValueRef::Null => Ok(None),
        cell => required_timestamp(cell, zone)
            .map(Some)
            .map_err(|error| rusqlite::Error::UserFunctionError(error.into())),
    };
    connection
        .create_scalar_function(
            SQLITE_MICROS,
            1,
            FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_DETERMINISTIC,
            micros,
        )
        .map_err(|error| failed(&what, &error))?;

    Ok(Sqlite {
        path: connection.path().map(str::to_owned),
        connection: Arc::new(Mutex::new(connection)),
        zone,
    })
}

fn failed(what: &str, error: &rusqlite::Error) -> Error {
    let text = format!("cannot {what}: {error}");
    match error.sqlite_error_code() {
        Some(ErrorCode::DatabaseBusy | ErrorCode::DatabaseLocked | ErrorCode::DiskFull) => {
            Error::retriable(text)
        }
        Some(ErrorCode::ConstraintViolation | ErrorCode::TypeMismatch | ErrorCode::TooBig) => {
            Error::data(text)
        }
        _ => Error::fatal(text),
    }
}

/// Maps a declared column type. SQLite accepts any name, and matches it by its type affinity rules.
fn column_type(declared: Option<&str>) -> ColumnType {
    let name = declared.unwrap_or_default().to_ascii_uppercase();
    let has = |part: &str| name.contains(part);
    match () {
        () if has("BOOL") => ColumnType::Boolean,
        () if has("INT") => ColumnType::Int64,
        () if has("CHAR") || has("CLOB") || has("TEXT") || has("JSON") || has("UUID") => ColumnType::Text,
        () if has("BLOB") => ColumnType::Bytes,
        () if has("REAL") || has("FLOA") || has("DOUB") => ColumnType::Float64,
        () if has("TIMESTAMP") || has("DATETIME") => ColumnType::Timestamp,
        () if has("DATE") => ColumnType::Date,
        () if has("TIME") => ColumnType::Time,
        () if has("DEC") || has("NUMERIC") => ColumnType::Decimal(limits(&name)),
        // An expression, or an untyped column.
        () => ColumnType::Text,
    }
}

/// Parses the precision and scale of `DECIMAL(10,2)`.
fn limits(name: &str) -> Option<(u32, i32)> {
    let inside = name.split_once('(')?.1.split_once(')')?.0;
    let (precision, scale) = inside.split_once(',').unwrap_or((inside, "0"));
    Some((precision.trim().parse().ok()?, scale.trim().parse().ok()?))
}

impl Database for Sqlite {
    fn dialect(&self) -> Dialect {
        Dialect::Sqlite
    }

    fn tables(&mut self) -> BoxFuture<'_, Result<Vec<(TableId, String)>>> {
        Box::pin(async move {
            let failed = |error: rusqlite::Error| failed("list the tables", &error);
            let connection = self.connection.lock();
            let sql = "SELECT name, upper(type) FROM sqlite_schema WHERE type IN ('table','view') AND name NOT LIKE 'sqlite_%' ORDER BY 1";
            let mut statement = connection.prepare(sql).map_err(failed)?;
            let rows = statement.query_map([], |row| {
                Ok((TableId { name: row.get(0)?, ..TableId::default() }, row.get::<_, String>(1)?))
            });
            rows.map_err(failed)?.collect::<rusqlite::Result<_>>().map_err(failed)
        })
    }

    fn columns<'a>(&'a mut self, table: &'a TableId) -> BoxFuture<'a, Result<Vec<TableColumn>>> {
        Box::pin(async move {
            columns(&self.connection.lock(), &table.name)
                .map_err(|error| failed(&format!("read the columns of {table}"), &error))
        })
    }

    /// Returns the database's path, because a SQLite table has no id.
    fn table_identity<'a>(&'a mut self, _table: &'a TableId) -> BoxFuture<'a, Result<Option<String>>> {
        Box::pin(async move { Ok(self.path.clone()) })
    }

    fn now(&mut self) -> BoxFuture<'_, Result<i64>> {
        Box::pin(async move {
            let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
            // The time is rounded down to a millisecond, because rows may still be written with the current one.
            Ok(i64::try_from(now.as_millis() * 1000).unwrap_or(i64::MAX))
        })
    }

    fn select(&mut self, query: Query) -> BoxFuture<'_, Result<Rows>> {
        Box::pin(async move {
            let connection = self.connection.clone();
            let (sender, batches) = RowSender::new(query.batch);
            let (describe, described) = tokio::sync::oneshot::channel();
            tokio::task::spawn_blocking(move || read(&connection.lock(), &query, sender, describe));
            let schema = described.await.map_err(|_| Error::fatal("the reader is gone"))??;
            Ok(Rows { schema, batches })
        })
    }

    fn execute<'a>(&'a mut self, sql: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            self.connection.lock().execute_batch(sql).map_err(|error| failed(&format!("run {sql}"), &error))
        })
    }

    fn write<'a>(
        &'a mut self,
        changes: &'a [Changes],
        task: &'a SinkTaskContext,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let failed = |error: rusqlite::Error| failed("write rows", &error);
            changes.iter().try_for_each(check_digits)?;
            let formatter = SqlFormatter { dialect: Dialect::Sqlite, quoted: true, zone: self.zone };
            let mut connection = self.connection.lock();
            // A transaction that is dropped before its commit is rolled back.
            let transaction = connection.transaction().map_err(failed)?;
            for change in changes {
                write_table(&transaction, change, &formatter)
                    .map_err(|error| failed(error).within(&change.table))?;
            }
            task.check_lease()?;
            transaction.commit().map_err(failed)
        })
    }
}

fn columns(connection: &Connection, table: &str) -> rusqlite::Result<Vec<TableColumn>> {
    let mut statement =
        connection.prepare("SELECT name, type, \"notnull\", pk FROM pragma_table_info(?1)")?;
    let rows = statement.query_map([table], |row| {
        let (kind, key): (String, i64) = (row.get(1)?, row.get(3)?);
        // An INTEGER primary key is the rowid, which increments without AUTOINCREMENT.
        let is_auto_increment = key == 1 && kind.eq_ignore_ascii_case("INTEGER");
        Ok(TableColumn {
            name: row.get(0)?,
            nullable: !row.get(2)? && !is_auto_increment,
            key: key > 0,
            is_auto_increment,
            kind,
        })
    })?;
    rows.collect()
}

type Described = tokio::sync::oneshot::Sender<Result<connect::SchemaRef>>;

/// Runs a query on a thread that may block. The schema goes to `describe`, and then the rows go to `sender`.
fn read(connection: &Connection, query: &Query, mut sender: RowSender, describe: Described) {
    let what = format!("run {}", query.sql);
    let prepared = connection.prepare(&query.sql).map_err(|error| failed(&what, &error));
    let mut statement = match prepared {
        Ok(statement) => statement,
        Err(error) => return drop(describe.send(Err(error))),
    };

    // NOT NULL is known only for a table, not for a custom query.
    let table =
        query.name.as_deref().map(|table| columns(connection, table).unwrap_or_default()).unwrap_or_default();
    let required = |name: &str| table.iter().any(|column| column.name == name && !column.nullable);
    let names: Vec<String> = statement.columns().map(|column| column.name().to_owned()).collect();
    let kinds: Vec<_> = statement.columns().map(|column| column_type(column.decl_type())).collect();
    let timestamp_columns =
        match column_indexes(&query.timestamp_columns, &names.iter().map(String::as_str).collect::<Vec<_>>())
        {
            Ok(timestamp_columns) => timestamp_columns,
            Err(error) => return drop(describe.send(Err(error))),
        };
    let fields = names.iter().zip(&kinds).map(|(name, kind)| {
        let schema = kind.schema(&query.reading);
        (name.as_str(), if required(name) { schema } else { schema.optional() })
    });
    let mut schema = Schema::structure(fields);
    schema.name = query.name.clone();
    if describe.send(Ok(schema.into())).is_err() {
        return;
    }

    // `run` returns false if the receiver is gone.
    let mut run = || -> Result<bool> {
        let mut rows = statement.query([]).map_err(|error| failed(&what, &error))?;
        while let Some(row) = rows.next().map_err(|error| failed(&what, &error))? {
            let cell = |index: usize| row.get_ref(index).unwrap_or(ValueRef::Null);
            let value = |(index, kind): (usize, &ColumnType)| {
                read_cell(cell(index), kind, &query.reading)
                    .map_err(|error| error.within(format!("column {}", names[index])))
            };
            let values = kinds.iter().enumerate().map(value);
            let timestamp = timestamp_columns
                .iter()
                .find_map(|index| read_timestamp_cell(cell(*index), query.reading.zone));
            if let Some(full) = sender.add(Row::new(values, timestamp))
                && !sender.send_blocking(full)
            {
                return Ok(false);
            }
        }
        Ok(true)
    };
    match run() {
        Ok(true) => sender.finish_blocking(Ok(())),
        Ok(false) => {}
        Err(error) => sender.finish_blocking(Err(error.within(&what))),
    }
}

fn read_timestamp_cell(cell: ValueRef<'_>, zone: Zone) -> Option<i64> {
    match cell {
        ValueRef::Integer(ms) => Some(ms.saturating_mul(1000)),
        ValueRef::Real(ms) => Some((ms * 1000.0) as i64),
        ValueRef::Text(text) => sql_datetime::read_timestamp(std::str::from_utf8(text).ok()?, zone),
        _ => None,
    }
}

fn required_timestamp(cell: ValueRef<'_>, zone: Zone) -> Result<i64> {
    read_timestamp_cell(cell, zone).ok_or_else(|| Error::data(format!("{} is not a timestamp", shown(cell))))
}

const DAY_MS: i64 = 24 * 3600 * 1000;

/// Converts a value to its column's declared type, whatever its storage class.
fn read_cell(cell: ValueRef<'_>, kind: &ColumnType, reading: &ReadOptions) -> Result<Value> {
    Ok(match (kind, cell) {
        (_, ValueRef::Null) => Value::Null,
        (ColumnType::Int64, ValueRef::Integer(value)) => Value::Int64(value),
        (ColumnType::Boolean, ValueRef::Integer(value)) => Value::Boolean(value != 0),
        (ColumnType::Float64, ValueRef::Integer(value)) => Value::Float64(value as f64),
        (ColumnType::Float64, ValueRef::Real(value)) => Value::Float64(value),
        (ColumnType::Bytes, ValueRef::Text(bytes) | ValueRef::Blob(bytes)) => Value::from(bytes.to_vec()),
        (ColumnType::Timestamp, cell @ (ValueRef::Integer(_) | ValueRef::Real(_) | ValueRef::Text(_))) => {
            timestamp_value(required_timestamp(cell, reading.zone)?, reading.granularity)
        }
        (ColumnType::Date, ValueRef::Integer(ms)) => {
            Value::Date(i32::try_from(ms.div_euclid(DAY_MS)).unwrap_or(i32::MAX))
        }
        (ColumnType::Time, ValueRef::Integer(ms)) => {
            Value::Time(i32::try_from(ms).unwrap_or(ms.rem_euclid(DAY_MS) as i32))
        }
        (kind, cell) => kind.read(shown(cell).as_bytes(), reading)?,
    })
}

fn shown(cell: ValueRef<'_>) -> String {
    match cell {
        ValueRef::Null => String::new(),
        ValueRef::Integer(value) => value.to_string(),
        ValueRef::Real(value) => value.to_string(),
        ValueRef::Text(bytes) | ValueRef::Blob(bytes) => String::from_utf8_lossy(bytes).into_owned(),
    }
}

/// Rejects numbers that SQLite would silently round: a numeric column keeps 64-bit integers, and 15 digits of
/// any other number.
fn check_digits(changes: &Changes) -> Result<()> {
    let exact = |kind: &str| {
        ["CHAR", "CLOB", "TEXT", "BLOB"].iter().any(|part| kind.to_ascii_uppercase().contains(part))
    };
    for (value, column) in changes.rows.iter().flat_map(|row| row.iter().zip(&changes.columns)) {
        if let Value::Decimal(number) = value
            && number_of(number).is_none()
            && number.to_plain_string().trim_matches(['-', '0', '.']).replace('.', "").len() > 15
            && !exact(&column.kind)
        {
            let text =
                format!("SQLite would round {number} in {}: a column of type TEXT keeps it", column.name);
            return Err(Error::data(text));
        }
    }
    Ok(())
}

/// Converts a decimal to an `i64`, if that is exact.
fn number_of(number: &connect::data::Decimal) -> Option<i64> {
    i64::try_from(number.rescaled(0)?.unscaled).ok()
}

fn write_table(connection: &Connection, changes: &Changes, formatter: &SqlFormatter) -> rusqlite::Result<()> {
    if !changes.deletes.is_empty() {
        let mut statement = connection.prepare(&changes.delete_row())?;
        for row in &changes.deletes {
            statement.execute(params_from_iter(row.iter().map(|value| parameter(value, formatter))))?;
        }
    }

    if changes.rows.is_empty() {
        return Ok(());
    }
    let update = changes.mode == InsertMode::Update;
    let placeholders = vec!["?"; changes.columns.len()].join(",");
    let sql = if update {
        changes.update_row()
    } else {
        changes.insert(Dialect::Sqlite, &format!("VALUES ({placeholders})"))
    };
    let mut statement = connection.prepare(&sql)?;
    for row in &changes.rows {
        let (keys, values) = row.split_at(if update { changes.keys } else { 0 });
        let row = values.iter().chain(keys);
        statement.execute(params_from_iter(row.map(|value| parameter(value, formatter))))?;
    }
    Ok(())
}

fn parameter(value: &Value, formatter: &SqlFormatter) -> Sql {
    match value {
        Value::Null => Sql::Null,
        Value::Int8(value) => Sql::Integer((*value).into()),
        Value::Int16(value) => Sql::Integer((*value).into()),
        Value::Int32(value) => Sql::Integer((*value).into()),
        Value::Int64(value) => Sql::Integer(*value),
        Value::Boolean(value) => Sql::Integer((*value).into()),
        // NaN is written as text, because SQLite would store the number as NULL.
        Value::Float32(value) if value.is_nan() => Sql::Text("NaN".to_owned()),
        Value::Float64(value) if value.is_nan() => Sql::Text("NaN".to_owned()),
        Value::Float32(value) => Sql::Real((*value).into()),
        Value::Float64(value) => Sql::Real(*value),
        Value::String(text) => Sql::Text(text.clone()),
        Value::Bytes(bytes) => Sql::Blob(bytes.to_vec()),
        Value::Date(days) => Sql::Integer(i64::from(*days) * DAY_MS),
        Value::Time(ms) => Sql::Integer((*ms).into()),
        Value::Timestamp(ms) => Sql::Integer(*ms),
        Value::Decimal(number) if number_of(number).is_some() => {
            Sql::Integer(number_of(number).unwrap_or_default())
        }
        other => Sql::Text(formatter.text(other)),
    }
}

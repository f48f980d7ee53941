//! MySQL and MariaDB. Rows are read and written with prepared statements, because the text protocol rounds FLOAT to six digits.

mod tls;

use std::sync::Arc;

use self::tls::Encryption;
pub(super) use self::tls::is_store_parameter;
use connect::{Error, Result, Schema, SinkTaskContext, Value, Warnings};
use mysql_async::consts::{ColumnFlags, ColumnType as Wire};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, OptsBuilder, Params, TxOpts, Value as Sql};
use tokio::sync::Mutex;

use super::database::{
    Changes, Database, InsertMode, Query, Row, RowSender, Rows, TableColumn, TableId, column_indexes,
};
use super::dialect::{Dialect, SqlFormatter};
use super::types::{ColumnType, ReadOptions};
use crate::common::boxed_future::BoxFuture;
use crate::common::jdbc_url::Address;
use crate::common::jdbc_url::Login;
use crate::common::sql_datetime::{self, Zone};

pub(crate) struct MySql {
    /// Locked while a result set is read.
    conn: Arc<Mutex<Conn>>,
    zone: Zone,
    /// The zone in which the server converts `TIMESTAMP` columns: `zone`, or UTC if it has no time zone tables.
    session_zone: Zone,
    zero_dates: ZeroDates,
    has_one_host: bool,
    years_are_dates: bool,
}

/// The URL parameter `zeroDateTimeBehavior`: what to do with the date `0000-00-00`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ZeroDates {
    /// A zero date becomes null with a warning if the column allows null, and is an error otherwise.
    Unset,
    /// Date columns are optional even if declared NOT NULL.
    ConvertToNull,
    Exception,
}

impl ZeroDates {
    fn parse(parameter: Option<&str>) -> Self {
        match parameter.map(|value| value.replace('_', "").to_ascii_lowercase()).as_deref() {
            Some("converttonull") => Self::ConvertToNull,
            Some("exception") => Self::Exception,
            _ => Self::Unset,
        }
    }

    /// Checks that a zero date may become null.
    fn check(self, column: &mysql_async::Column, warnings: &Warnings) -> Result<()> {
        let subject = || format!("column {}", column.name_str());
        match self {
            Self::ConvertToNull => Ok(()),
            Self::Unset if !column.flags().contains(ColumnFlags::NOT_NULL_FLAG) => {
                warnings.lossy(&subject(), "0000-00-00 is not a date", "it is null")
            }
            Self::Unset | Self::Exception => {
                Err(Error::data("0000-00-00 needs zeroDateTimeBehavior=CONVERT_TO_NULL in connection.url")
                    .within(subject()))
            }
        }
    }
}

/// The server's limit of parameters in one prepared statement.
const PARAMETERS_MAX: usize = 65_535;

/// The maximum number of rows per statement. Larger statements are not faster.
const ROWS_MAX: usize = 500;

/// The maximum size of one statement, well below the server's `max_allowed_packet`.
const BYTES_MAX: usize = 4 * 1024 * 1024;

/// Connects to the first reachable host. `zone` is the time zone of timestamps. The session gets that zone too, or UTC
/// if the server has no time zone tables.
pub(crate) async fn connect(address: &Address, login: &Login, zone: Zone) -> Result<MySql> {
    let parameter = |name: &str| address.parameters.get(name).map(String::as_str);

    // These statements follow those of the URL, so that they prevail. The strict mode makes the server refuse a value
    // that it would otherwise truncate.
    let mut session = super::url_parameters::session_statements(address);
    session.extend(
        [
            "SET time_zone='+00:00', autocommit=1",
            "SET NAMES utf8mb4",
            "SET SESSION sql_mode=CONCAT(@@sql_mode,',STRICT_ALL_TABLES')",
        ]
        .map(str::to_owned),
    );

    let mut last_error = Error::config("no host is named");
    for (host, port) in &address.hosts {
        let port = port.unwrap_or(3306);

        // Without `prefer_socket(false)`, the driver would switch to a local server's Unix socket. With
        // `client_found_rows`, an UPDATE counts the rows that it matches, even if they do not change.
        let options = OptsBuilder::default()
            .ip_or_hostname(host)
            .tcp_port(port)
            .user(login.user.as_deref().or_else(|| parameter("user")))
            .pass(login.password.as_deref().or_else(|| parameter("password")))
            .db_name((!address.database.is_empty()).then_some(&*address.database))
            .prefer_socket(false)
            .client_found_rows(true)
            .init(session.clone());
        let what = format!("connect to MySQL at {host}:{port}");
        let encryption = Encryption::of(address)?;
        match tokio::time::timeout(login.timeout, open(options, encryption, (host, port), zone)).await {
            Ok(Ok((conn, session_zone))) => {
                let zero_dates = ZeroDates::parse(parameter("zerodatetimebehavior"));
                return Ok(MySql {
                    conn: Arc::new(Mutex::new(conn)),
                    years_are_dates: parameter("yearisdatetype")
                        .is_some_and(|value| value.eq_ignore_ascii_case("true")),
                    has_one_host: address.hosts.len() == 1,
                    zone,
                    session_zone,
                    zero_dates,
                });
            }
            Ok(Err(error)) => last_error = failed(&what, &error),
            Err(_) => last_error = Error::retriable(format!("cannot {what}: there is no answer")),
        }
    }
    Err(last_error)
}

/// Returns the connection and the time zone of its session.
async fn open(
    options: OptsBuilder,
    encryption: Encryption,
    server: (&str, u16),
    zone: Zone,
) -> mysql_async::Result<(Conn, Zone)> {
    use mysql_async::Error;
    const UNKNOWN_TIME_ZONE: u16 = 1298;
    let mut conn = encryption.connect(options, server).await?;
    match conn.query_drop(format!("SET time_zone='{zone}'")).await {
        Err(Error::Server(error)) if error.code == UNKNOWN_TIME_ZONE => Ok((conn, Zone::default())),
        result => result.map(|()| (conn, zone)),
    }
}

/// Converts a server or driver error, and classifies it by its code.
fn failed(what: &str, error: &mysql_async::Error) -> Error {
    let mysql_async::Error::Server(server_error) = error else {
        let text = match error {
            mysql_async::Error::Io(error) => error.to_string(),
            mysql_async::Error::Driver(error) => error.to_string(),
            other => other.to_string(),
        };
        return Error::retriable(format!("cannot {what}: {text}"));
    };

    let text = format!("cannot {what}: {} (error {})", server_error.message, server_error.code);
    match server_error.code {
        // Too many connections, server shutdown, lock wait timeout, deadlock, read-only mode, interrupted
        // query.
        1040 | 1053 | 1203 | 1205 | 1213 | 1290 | 1317 => Error::retriable(text),
        // Null, duplicate key, out of range, invalid value, no default, division by zero, too long, invalid
        // JSON, failed constraint.
        1048 | 1062 | 1264 | 1265 | 1292 | 1364 | 1365 | 1366 | 1406 | 3140 | 4025 => Error::data(text),
        _ if matches!(server_error.state.get(..2), Some("22" | "23")) => Error::data(text),
        _ if server_error.state.starts_with("08") => Error::retriable(text),
        _ => Error::fatal(text),
    }
}

/// The id of the binary character set.
const BINARY: u16 = 63;

/// Maps a column's type. Decimal precision excludes the sign and the point. `years_are_dates` is the URL parameter
/// `yearIsDateType`.
fn column_type(column: &mysql_async::Column, years_are_dates: bool) -> ColumnType {
    let unsigned = column.flags().contains(ColumnFlags::UNSIGNED_FLAG);
    let binary = column.character_set() == BINARY;
    match (column.column_type(), unsigned) {
        (Wire::MYSQL_TYPE_TINY, false) => ColumnType::Int8,
        (Wire::MYSQL_TYPE_TINY, true) | (Wire::MYSQL_TYPE_SHORT, false) => ColumnType::Int16,
        (Wire::MYSQL_TYPE_SHORT, true) | (Wire::MYSQL_TYPE_INT24 | Wire::MYSQL_TYPE_LONG, false) => {
            ColumnType::Int32
        }
        (Wire::MYSQL_TYPE_INT24 | Wire::MYSQL_TYPE_LONG, true) | (Wire::MYSQL_TYPE_LONGLONG, false) => {
            ColumnType::Int64
        }

        // The largest BIGINT UNSIGNED has 20 digits.
        (Wire::MYSQL_TYPE_LONGLONG, true) => ColumnType::Decimal(Some((20, 0))),
        (Wire::MYSQL_TYPE_YEAR, _) if years_are_dates => ColumnType::Date,
        (Wire::MYSQL_TYPE_YEAR, _) => ColumnType::Int32,
        (Wire::MYSQL_TYPE_FLOAT, _) => ColumnType::Float32,
        (Wire::MYSQL_TYPE_DOUBLE, _) => ColumnType::Float64,
        (Wire::MYSQL_TYPE_DECIMAL | Wire::MYSQL_TYPE_NEWDECIMAL, _) => {
            let scale = column.decimals();
            let signs = u32::from(!unsigned) + u32::from(scale > 0);
            ColumnType::Decimal(Some((column.column_length().saturating_sub(signs), scale.into())))
        }
        (Wire::MYSQL_TYPE_DATE | Wire::MYSQL_TYPE_NEWDATE, _) => ColumnType::Date,
        (Wire::MYSQL_TYPE_TIME | Wire::MYSQL_TYPE_TIME2, _) => ColumnType::Time,
        (
            Wire::MYSQL_TYPE_TIMESTAMP
            | Wire::MYSQL_TYPE_TIMESTAMP2
            | Wire::MYSQL_TYPE_DATETIME
            | Wire::MYSQL_TYPE_DATETIME2,
            _,
        ) => ColumnType::Timestamp,
        (Wire::MYSQL_TYPE_BIT, _) if column.column_length() == 1 => ColumnType::Int8,
        (Wire::MYSQL_TYPE_BIT | Wire::MYSQL_TYPE_GEOMETRY, _) => ColumnType::Bytes,
        (Wire::MYSQL_TYPE_JSON, _) => ColumnType::Text,
        _ if binary => ColumnType::Bytes,
        _ => ColumnType::Text,
    }
}

impl Database for MySql {
    fn dialect(&self) -> Dialect {
        Dialect::MySql
    }

    fn tables(&mut self) -> BoxFuture<'_, Result<Vec<(TableId, String)>>> {
        Box::pin(async move {
            let sql = "SELECT table_schema, table_name, table_type FROM information_schema.tables \
                       WHERE table_schema = DATABASE() OR DATABASE() IS NULL AND table_schema NOT IN \
                       ('mysql','information_schema','performance_schema','sys') ORDER BY 1, 2";
            let rows: Vec<(String, String, String)> =
                self.conn.lock().await.query(sql).await.map_err(|error| failed("list the tables", &error))?;
            let table = |(catalog, name, kind): (String, String, String)| {
                let kind = if kind.contains("VIEW") { "VIEW" } else { "TABLE" };
                (TableId { catalog, name, ..TableId::default() }, kind.to_owned())
            };
            Ok(rows.into_iter().map(table).collect())
        })
    }

    fn columns<'a>(&'a mut self, table: &'a TableId) -> BoxFuture<'a, Result<Vec<TableColumn>>> {
        Box::pin(async move {
            let sql = "SELECT column_name, column_type, is_nullable, column_key, extra FROM information_schema.columns \
                       WHERE table_schema = COALESCE(NULLIF(?, ''), DATABASE()) AND table_name = ? ORDER BY ordinal_position";
            let parameters = (&table.catalog, &table.name);
            let rows = self.conn.lock().await.exec(sql, parameters).await;
            let rows: Vec<(String, String, String, String, String)> =
                rows.map_err(|error| failed(&format!("read the columns of {table}"), &error))?;
            let column =
                |(name, kind, nullable, key, extra): (String, String, String, String, String)| TableColumn {
                    name,
                    kind,
                    nullable: nullable == "YES",
                    key: key == "PRI",
                    is_auto_increment: extra.contains("auto_increment"),
                };
            Ok(rows.into_iter().map(column).collect())
        })
    }

    /// Identifies the server, because a MySQL table has no id. Returns `None` for a replica or a list of hosts,
    /// because connections may alternate between servers.
    fn table_identity<'a>(&'a mut self, _table: &'a TableId) -> BoxFuture<'a, Result<Option<String>>> {
        Box::pin(async move {
            let sql = "SHOW GLOBAL VARIABLES WHERE Variable_name IN ('read_only', 'innodb_read_only', 'server_id', 'server_uuid')";
            let rows: Vec<(String, String)> = self
                .conn
                .lock()
                .await
                .query(sql)
                .await
                .map_err(|error| failed("identify the server", &error))?;
            let value = |name: &str| {
                rows.iter().find(|(variable, _)| variable == name).map(|(_, value)| value.clone())
            };
            let is_replica = rows.iter().any(|(_, value)| value == "ON");
            Ok(value("server_uuid")
                .or_else(|| value("server_id"))
                .filter(|_| !is_replica && self.has_one_host))
        })
    }

    fn now(&mut self) -> BoxFuture<'_, Result<i64>> {
        Box::pin(async move {
            let now: std::result::Result<Option<String>, _> =
                self.conn.lock().await.query_first("SELECT CAST(UTC_TIMESTAMP(6) AS CHAR)").await;
            let now = now.map_err(|error| failed("read the current time", &error))?.unwrap_or_default();
            sql_datetime::read_timestamp(&now, Zone::default())
                .ok_or_else(|| Error::fatal(format!("the database returned an invalid current time: {now}")))
        })
    }

    /// Starts a query, and returns its schema with a channel of batches of rows. A spawned task sends the schema
    /// through `describe`, and then the rows. That task ends early when a send fails, because the receiver is gone.
    fn select(&mut self, query: Query) -> BoxFuture<'_, Result<Rows>> {
        Box::pin(async move {
            let what = format!("run {}", query.sql);
            let mut conn = self.conn.clone().lock_owned().await;
            let (mut sender, batches) = RowSender::new(query.batch);
            let (describe, described) = tokio::sync::oneshot::channel();
            let (session_zone, zero_dates) = (self.session_zone, self.zero_dates);
            let years_are_dates = self.years_are_dates;

            // The result set borrows the connection, so both move to the task that reads the rows.
            tokio::spawn(async move {
                let mut rows = match conn.exec_iter(query.sql.as_str(), ()).await {
                    Ok(rows) => rows,
                    Err(error) => return drop(describe.send(Err(failed(&what, &error)))),
                };

                let columns = rows.columns().unwrap_or_default();
                let kinds: Vec<_> =
                    columns.iter().map(|column| column_type(column, years_are_dates)).collect();
                let names = columns.iter().map(mysql_async::Column::name_str).collect::<Vec<_>>();
                let timestamp_columns = match column_indexes(
                    &query.timestamp_columns,
                    &names.iter().map(|name| &**name).collect::<Vec<_>>(),
                ) {
                    Ok(timestamp_columns) => timestamp_columns,
                    Err(error) => return drop(describe.send(Err(error))),
                };

                let fields = columns.iter().zip(&kinds).map(|(column, kind)| {
                    let schema = kind.schema(&query.reading);

                    // A NOT NULL column is optional nevertheless if a date such as 0000-00-00 in it is read as null.
                    let required = column.flags().contains(ColumnFlags::NOT_NULL_FLAG)
                        && !(zero_dates == ZeroDates::ConvertToNull
                            && matches!(kind, ColumnType::Date | ColumnType::Timestamp));
                    (column.name_str().into_owned(), if required { schema } else { schema.optional() })
                });
                let mut schema = Schema::structure(fields);
                schema.name.clone_from(&query.name);
                if describe.send(Ok(schema.into())).is_err() {
                    return;
                }

                let result = loop {
                    let row = match rows.next().await {
                        Ok(Some(row)) => {
                            row.unwrap().into_iter().zip(&kinds).map(as_text).collect::<Vec<_>>()
                        }
                        Ok(None) => break Ok(()),
                        Err(error) => break Err(failed(&what, &error)),
                    };
                    let full = sender.add(read_row(
                        &row,
                        &columns,
                        &kinds,
                        &timestamp_columns,
                        &query,
                        session_zone,
                        zero_dates,
                    ));
                    if let Some(full) = full
                        && !sender.send(full).await
                    {
                        return;
                    }
                };
                sender.finish(result).await;
            });

            let schema = described.await.map_err(|_| Error::fatal("the connection is gone"))??;
            Ok(Rows { schema, batches })
        })
    }

    fn execute<'a>(&'a mut self, sql: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            self.conn
                .lock()
                .await
                .query_drop(sql)
                .await
                .map_err(|error| failed(&format!("run {sql}"), &error))
        })
    }

    fn compares_in_utc<'a>(&'a mut self, query: &'a str, names: &'a [String]) -> BoxFuture<'a, Result<bool>> {
        Box::pin(async move {
            if self.session_zone == self.zone || names.is_empty() {
                return Ok(false);
            }

            let statement = self
                .conn
                .lock()
                .await
                .prep(query)
                .await
                .map_err(|error| failed(&format!("run {query}"), &error))?;

            let columns = statement.columns();
            let named = columns
                .iter()
                .filter(|column| names.iter().any(|name| name.eq_ignore_ascii_case(&column.name_str())));
            match named.filter(|column| is_instant(column)).count() {
                0 => Ok(false),
                count if count == names.len() => Ok(true),
                _ => Err(Error::config(
                    "timestamp.column.name mixes TIMESTAMP and DATETIME: load the server's time zone tables",
                )),
            }
        })
    }

    fn write<'a>(
        &'a mut self,
        changes: &'a [Changes],
        task: &'a SinkTaskContext,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let mut conn = self.conn.lock().await;
            let failed = |error: mysql_async::Error| failed("write rows", &error);
            let formatter = SqlFormatter { dialect: Dialect::MySql, quoted: true, zone: self.zone };
            // A transaction that is dropped before its commit is rolled back.
            let mut transaction = conn.start_transaction(TxOpts::default()).await.map_err(failed)?;
            for change in changes {
                let written = write_table(&mut transaction, change, &formatter, self.session_zone).await;
                written.map_err(|error| failed(error).within(&change.table))?;
            }
            task.check_lease()?;
            transaction.commit().await.map_err(failed)
        })
    }
}

/// A value of the binary protocol as the text that [`ColumnType::read`] takes.
fn as_text((cell, kind): (Sql, &ColumnType)) -> Sql {
    match cell {
        Sql::NULL | Sql::Bytes(_) => cell,
        Sql::Int(0) if *kind == ColumnType::Date => "0000-00-00".into(),
        Sql::Int(year) if *kind == ColumnType::Date => format!("{year}-01-01").into(),
        Sql::Date(year, month, day, ..) if *kind == ColumnType::Date => {
            format!("{year:04}-{month:02}-{day:02}").into()
        }
        other => other.as_sql(true).trim_matches('\'').into(),
    }
}

/// Whether the server converts this column to the session's time zone.
fn is_instant(column: &mysql_async::Column) -> bool {
    matches!(column.column_type(), Wire::MYSQL_TYPE_TIMESTAMP | Wire::MYSQL_TYPE_TIMESTAMP2)
}

/// Converts a row from the server's representation. `timestamp_columns` are the indexes of the columns whose first
/// value that is not null is the row's timestamp.
fn read_row(
    row: &[Sql],
    columns: &[mysql_async::Column],
    kinds: &[ColumnType],
    timestamp_columns: &[usize],
    query: &Query,
    session_zone: Zone,
    zero_dates: ZeroDates,
) -> Row {
    let reading = &query.reading;

    // The server sends a TIMESTAMP, which is an instant, in the session's zone.
    let zone = |column| if is_instant(column) { session_zone } else { reading.zone };
    let values = row.iter().zip(columns).zip(kinds).map(|((cell, column), kind)| {
        let reading = &ReadOptions { zone: zone(column), ..*reading };
        Ok(match cell {
            Sql::NULL => Value::Null,
            // BIT(1) arrives as a byte.
            Sql::Bytes(bytes)
                if column.column_type() == Wire::MYSQL_TYPE_BIT && *kind == ColumnType::Int8 =>
            {
                Value::Int8(i8::from(bytes.iter().any(|byte| *byte != 0)))
            }
            Sql::Bytes(bytes)
                if matches!(kind, ColumnType::Date | ColumnType::Timestamp)
                    && bytes.starts_with(b"0000-00-00") =>
            {
                zero_dates.check(column, &query.warnings)?;
                Value::Null
            }
            Sql::Bytes(bytes) => kind
                .read(bytes, reading)
                .map_err(|error| error.within(format!("column {}", column.name_str())))?,
            other => Value::String(other.as_sql(true)),
        })
    });

    let timestamp = timestamp_columns.iter().find_map(|index| match &row[*index] {
        Sql::Bytes(bytes) => {
            sql_datetime::read_timestamp(std::str::from_utf8(bytes).ok()?, zone(&columns[*index]))
        }
        _ => None,
    });
    Row::new(values, timestamp)
}

/// Writes the changes of one table. Switches the session to UTC if a TIMESTAMP is in the hour that repeats when
/// daylight saving time ends.
async fn write_table(
    conn: &mut mysql_async::Transaction<'_>,
    changes: &Changes,
    formatter: &SqlFormatter,
    session_zone: Zone,
) -> mysql_async::Result<()> {
    let is_ambiguous = |(value, column): (&Value, &super::database::Target)| {
        let micros = match value {
            _ if !column.kind.starts_with("timestamp") => None,
            Value::Timestamp(ms) => ms.checked_mul(1000),
            other => other.as_str().and_then(|text| sql_datetime::read_timestamp(text, formatter.zone)),
        };
        micros.is_some_and(|micros| session_zone.is_repeated(micros))
    };

    let mut rows = changes.deletes.iter().chain(&changes.rows);
    let needs_utc =
        session_zone != Zone::default() && rows.any(|row| row.iter().zip(&changes.columns).any(is_ambiguous));
    if !needs_utc {
        return write_in_zone(conn, changes, formatter, session_zone).await;
    }

    // The session's time zone is restored even if the write fails.
    conn.query_drop("SET time_zone='+00:00'").await?;
    let written = write_in_zone(conn, changes, formatter, Zone::default()).await;
    written.and(conn.query_drop(format!("SET time_zone='{session_zone}'")).await)
}

/// Writes the deletes and then the rows of one table. TIMESTAMP columns get their values in `session_zone`, in which
/// the server reads them, and other columns in the formatter's zone.
async fn write_in_zone(
    conn: &mut mysql_async::Transaction<'_>,
    changes: &Changes,
    formatter: &SqlFormatter,
    session_zone: Zone,
) -> mysql_async::Result<()> {
    let convert = |(value, column): (&Value, &super::database::Target)| {
        let is_instant = column.kind.starts_with("timestamp");
        let micros = match value {
            Value::Timestamp(ms) if is_instant => ms.checked_mul(1000),
            // The server rejects ISO 8601 text that ends in `Z`.
            Value::String(text)
                if is_instant || column.kind.starts_with("datetime") && text.ends_with('Z') =>
            {
                sql_datetime::read_timestamp(text, formatter.zone)
            }
            _ => None,
        };
        let zone = if is_instant { session_zone } else { formatter.zone };
        micros.map_or_else(
            || parameter(value, formatter),
            // `false` leaves out the zone's offset.
            |micros| sql_datetime::write_timestamp(micros, zone, false).into(),
        )
    };
    let parameters = |row: &[Value]| row.iter().zip(&changes.columns).map(convert).collect::<Vec<_>>();

    // The sink's batches put deletes and rows into separate `Changes`, so this order never reorders records.
    if !changes.deletes.is_empty() {
        let rows = changes.deletes.iter().map(|row| Params::Positional(parameters(row)));
        conn.exec_batch(changes.delete_row(), rows).await?;
    }

    if changes.mode == InsertMode::Update && !changes.rows.is_empty() {
        let rows = changes.rows.iter().map(|row| {
            let mut values = parameters(row);

            // A row begins with its key, whose parameters come last in the UPDATE.
            values.rotate_left(changes.keys);
            Params::Positional(values)
        });
        return conn.exec_batch(changes.update_row(), rows).await;
    }

    let width = changes.columns.len();
    let placeholders = format!("({})", vec!["?"; width].join(","));

    // Rows are inserted many at a time. Each value is a parameter, so the limit on parameters bounds the rows of a
    // statement.
    let rows_max = (PARAMETERS_MAX / width.max(1)).clamp(1, ROWS_MAX);
    let mut rows = changes.rows.iter().peekable();
    while rows.peek().is_some() {
        let (mut values, mut count, mut bytes) = (Vec::new(), 0, 0);
        while let Some(row) = rows.next_if(|_| count < rows_max && bytes < BYTES_MAX) {
            let row = parameters(row);

            // A parameter that is not bytes counts as 8 bytes.
            bytes += row
                .iter()
                .map(|value| if let Sql::Bytes(bytes) = value { bytes.len() } else { 8 })
                .sum::<usize>();
            values.extend(row);
            count += 1;
        }
        let sql =
            changes.insert(Dialect::MySql, &format!("VALUES {}", vec![&*placeholders; count].join(",")));
        conn.exec_drop(sql, Params::Positional(values)).await?;
    }
    Ok(())
}

fn parameter(value: &Value, formatter: &SqlFormatter) -> Sql {
    match value {
        Value::Null => Sql::NULL,
        Value::Int8(value) => Sql::Int((*value).into()),
        Value::Int16(value) => Sql::Int((*value).into()),
        Value::Int32(value) => Sql::Int((*value).into()),
        Value::Int64(value) => Sql::Int(*value),
        Value::Boolean(value) => Sql::Int((*value).into()),
        Value::Float32(value) => Sql::Float(*value),
        Value::Float64(value) => Sql::Double(*value),
        Value::String(text) => Sql::Bytes(text.clone().into_bytes()),
        Value::Bytes(bytes) => Sql::Bytes(bytes.to_vec()),
        other => Sql::Bytes(formatter.text(other).into_bytes()),
    }
}

//! The database interface of the JDBC connectors. `postgres.rs`, `mysql.rs` and `sqlite.rs` implement it.

use connect::{Error, Result, SchemaRef, Value};
use tokio::sync::mpsc;

use super::dialect::Dialect;
use super::types::ReadOptions;
use crate::common::boxed_future::BoxFuture;

/// A fully qualified table name. Parts that the database does not have are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct TableId {
    pub(crate) catalog: String,
    pub(crate) schema: String,
    pub(crate) name: String,
}

/// Formats the name as source offsets store it: `shop.public.orders`.
impl std::fmt::Display for TableId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for part in [&self.catalog, &self.schema] {
            if !part.is_empty() {
                write!(f, "{part}.")?;
            }
        }
        f.write_str(&self.name)
    }
}

/// A column as the database describes it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TableColumn {
    pub(crate) name: String,
    /// The column's SQL type name.
    pub(crate) kind: String,
    pub(crate) nullable: bool,
    /// Whether the column belongs to the primary key.
    pub(crate) key: bool,
    /// Whether the column is auto-incrementing.
    pub(crate) is_auto_increment: bool,
}

/// A query to run.
#[derive(Clone, Debug, Default)]
pub(crate) struct Query {
    pub(crate) sql: String,
    /// The name for the Connect schema of the result's rows.
    pub(crate) name: Option<String>,
    /// The names of the timestamp columns. The value of the first non-null one is returned at full precision in
    /// [`Row::timestamp`].
    pub(crate) timestamp_columns: Vec<String>,
    pub(crate) reading: ReadOptions,
    pub(crate) warnings: connect::Warnings,
    /// The number of rows per batch.
    pub(crate) batch: usize,
}

/// A streamed result set. The reader runs at most two batches ahead.
pub(crate) struct Rows {
    /// The struct schema of a row.
    pub(crate) schema: SchemaRef,
    pub(crate) batches: mpsc::Receiver<Result<Vec<Row>>>,
}

/// One row of a result set, with its values in the order of the schema's fields.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Row {
    pub(crate) values: Vec<Value>,
    /// The row's timestamp from [`Query::timestamp_columns`], in microseconds since the epoch.
    pub(crate) timestamp: Option<i64>,
    /// The error for the first value that could not be read. Such a value is null in `values`.
    pub(crate) error: Option<Error>,
}

impl Row {
    pub(crate) fn new(cells: impl Iterator<Item = Result<Value>>, timestamp: Option<i64>) -> Self {
        let mut error = None;
        let values = cells
            .map(|cell| {
                cell.unwrap_or_else(|cause| {
                    error.get_or_insert(cause);
                    Value::Null
                })
            })
            .collect();
        Self { values, timestamp, error }
    }
}

/// `insert.mode`: how records other than deletes are written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum InsertMode {
    #[default]
    Insert,
    Upsert,
    Update,
}

/// Changes to one table. `deletes` are applied first, then `rows`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Changes {
    /// The table name, already quoted.
    pub(crate) table: String,
    pub(crate) mode: InsertMode,
    /// The columns of `rows`. The first `keys` of them are the key, and the columns of `deletes`.
    pub(crate) columns: Vec<Target>,
    pub(crate) keys: usize,
    pub(crate) deletes: Vec<Vec<Value>>,
    pub(crate) rows: Vec<Vec<Value>>,
}

/// A column that is written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Target {
    /// The column name, already quoted.
    pub(crate) name: String,
    /// The column's SQL type name.
    pub(crate) kind: String,
    pub(crate) nullable: bool,
    /// Whether an upsert keeps the value that an existing row has in this column.
    pub(crate) unchanged: bool,
}

/// A connection to a database, with the operations that the source and the sink need.
///
/// The futures are boxed without `#[async_trait]` to compile faster: see [`BoxFuture`].
pub(crate) trait Database: Send {
    fn dialect(&self) -> Dialect;

    /// Returns all tables and views with their types: `TABLE`, `VIEW`….
    fn tables(&mut self) -> BoxFuture<'_, Result<Vec<(TableId, String)>>>;

    /// Returns a table's columns in order, or none if it does not exist. An unqualified name is resolved as
    /// in a query.
    fn columns<'a>(&'a mut self, table: &'a TableId) -> BoxFuture<'a, Result<Vec<TableColumn>>>;

    /// Returns the database's current time, in microseconds since the epoch.
    fn now(&mut self) -> BoxFuture<'_, Result<i64>>;

    /// Runs a query. The next query waits until these rows are read or dropped.
    fn select(&mut self, query: Query) -> BoxFuture<'_, Result<Rows>>;

    /// Runs a DDL statement.
    fn execute<'a>(&'a mut self, sql: &'a str) -> BoxFuture<'a, Result<()>>;

    /// Returns an id that changes when a table is recreated, if the database has one.
    fn table_identity<'a>(&'a mut self, _table: &'a TableId) -> BoxFuture<'a, Result<Option<String>>> {
        Box::pin(async move { Ok(None) })
    }

    /// Applies the changes in order, in one transaction. The transaction commits only while the task has its lease, so
    /// a successor task's write of the same rows comes later, or waits for the row locks.
    fn write<'a>(
        &'a mut self,
        changes: &'a [Changes],
        task: &'a connect::SinkTaskContext,
    ) -> BoxFuture<'a, Result<()>>;

    /// Whether these timestamp columns of a query compare in UTC instead of `db.timezone`.
    fn compares_in_utc<'a>(
        &'a mut self,
        _query: &'a str,
        _columns: &'a [String],
    ) -> BoxFuture<'a, Result<bool>> {
        Box::pin(async move { Ok(false) })
    }
}

/// Gathers rows into batches for [`Rows`].
pub(crate) struct RowSender {
    batch: Vec<Row>,
    size: usize,
    sender: mpsc::Sender<Result<Vec<Row>>>,
}

impl RowSender {
    pub(crate) fn new(size: usize) -> (Self, mpsc::Receiver<Result<Vec<Row>>>) {
        let (sender, batches) = mpsc::channel(1);
        (Self { batch: Vec::new(), size: size.max(1), sender }, batches)
    }

    /// Adds a row. Returns the batch when it is full, and the caller must send it.
    pub(crate) fn add(&mut self, row: Row) -> Option<Vec<Row>> {
        self.batch.push(row);
        (self.batch.len() >= self.size).then(|| std::mem::take(&mut self.batch))
    }

    /// Sends a batch. Returns false if the receiver is gone.
    pub(crate) async fn send(&self, rows: Vec<Row>) -> bool {
        self.sender.send(Ok(rows)).await.is_ok()
    }

    /// Like [`Self::send`], for a blocking thread.
    pub(crate) fn send_blocking(&self, rows: Vec<Row>) -> bool {
        self.sender.blocking_send(Ok(rows)).is_ok()
    }

    /// Sends the remaining rows, and then any error.
    pub(crate) async fn finish(self, result: Result<()>) {
        if !self.batch.is_empty() {
            let _ = self.sender.send(Ok(self.batch)).await;
        }
        if let Err(error) = result {
            let _ = self.sender.send(Err(error)).await;
        }
    }

    /// Like [`Self::finish`], for a blocking thread.
    pub(crate) fn finish_blocking(self, result: Result<()>) {
        if !self.batch.is_empty() {
            let _ = self.sender.blocking_send(Ok(self.batch));
        }
        if let Err(error) = result {
            let _ = self.sender.blocking_send(Err(error));
        }
    }
}

/// Returns the indexes of these columns in a result set, ignoring case.
pub(crate) fn column_indexes(names: &[String], columns: &[&str]) -> Result<Vec<usize>> {
    let place = |name: &String| {
        let exact = columns.iter().position(|column| column == name);
        let place = exact.or_else(|| columns.iter().position(|column| column.eq_ignore_ascii_case(name)));
        place.ok_or_else(|| {
            Error::config(format!("there is no column {name}; there are {}", columns.join(", ")))
        })
    };
    names.iter().map(place).collect()
}

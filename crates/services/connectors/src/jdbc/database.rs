//! What the JDBC connectors need of a database. `postgres.rs`, `mysql.rs` and `sqlite.rs` give it, each over its driver.

use connect::{Error, Result, SchemaRef, Value, async_trait};
use tokio::sync::mpsc;

use super::dialect::Dialect;
use super::types::Reading;

/// A table by its whole name; what the database does not have is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct TableId {
    pub(crate) catalog: String,
    pub(crate) schema: String,
    pub(crate) name: String,
}

/// As offsets have it: `shop.public.orders`.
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
    /// Its type, in the database's words.
    pub(crate) kind: String,
    pub(crate) nullable: bool,
    /// Whether it belongs to the primary key.
    pub(crate) key: bool,
    /// Whether the database fills it with growing numbers.
    pub(crate) automatic: bool,
}

/// What is to be read.
#[derive(Clone, Debug, Default)]
pub(crate) struct Query {
    pub(crate) sql: String,
    /// The name of the schema of its rows.
    pub(crate) name: Option<String>,
    /// Of the first of these columns that is not null the exact moment is wanted beside the values.
    pub(crate) moments: Vec<String>,
    pub(crate) reading: Reading,
    /// Rows that are given at once.
    pub(crate) batch: usize,
}

/// The answer, as it comes: a database is never further ahead than two batches.
pub(crate) struct Rows {
    /// That of a struct.
    pub(crate) schema: SchemaRef,
    pub(crate) batches: mpsc::Receiver<Result<Vec<Row>>>,
}

/// Values in the order of the schema's fields.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Row {
    pub(crate) values: Vec<Value>,
    /// In microseconds since the epoch.
    pub(crate) moment: Option<i64>,
    /// Why a value could not be read. That value is null.
    pub(crate) error: Option<Error>,
}

impl Row {
    pub(crate) fn new(cells: impl Iterator<Item = Result<Value>>, moment: Option<i64>) -> Self {
        let mut error = None;
        let values = cells
            .map(|cell| {
                cell.unwrap_or_else(|cause| {
                    error.get_or_insert(cause);
                    Value::Null
                })
            })
            .collect();
        Self { values, moment, error }
    }
}

/// How rows are written that are not deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum InsertMode {
    #[default]
    Insert,
    Upsert,
    Update,
}

/// Changes of one table: what `deletes` names goes first, then `rows` are written.
#[derive(Clone, Debug, Default)]
pub(crate) struct Changes {
    /// Quoted as it has to be.
    pub(crate) table: String,
    pub(crate) mode: InsertMode,
    /// The columns of `rows`; the first `keys` of them name a row, and are those of `deletes`.
    pub(crate) columns: Vec<Target>,
    pub(crate) keys: usize,
    pub(crate) deletes: Vec<Vec<Value>>,
    pub(crate) rows: Vec<Vec<Value>>,
}

/// A column that is written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Target {
    /// Quoted as it has to be.
    pub(crate) name: String,
    /// Its type, in the database's words.
    pub(crate) kind: String,
    pub(crate) nullable: bool,
    /// An upsert leaves the value of an existing row alone.
    pub(crate) unchanged: bool,
}

/// A connection.
#[async_trait]
pub(crate) trait Database: Send {
    fn dialect(&self) -> Dialect;

    /// All tables and views, with what they are: `TABLE`, `VIEW`….
    async fn tables(&mut self) -> Result<Vec<(TableId, String)>>;

    /// The columns of a table, in order; none when there is no such table. Without a schema it is found as a query would find it.
    async fn columns(&mut self, table: &TableId) -> Result<Vec<TableColumn>>;

    /// The database's own time, in microseconds since the epoch.
    async fn now(&mut self) -> Result<i64>;

    /// Runs a query. Another one waits until its rows are read or dropped.
    async fn select(&mut self, query: Query) -> Result<Rows>;

    /// Runs a statement that changes the structure.
    async fn execute(&mut self, sql: &str) -> Result<()>;

    /// Applies the changes in order, in one transaction.
    async fn write(&mut self, changes: &[Changes]) -> Result<()>;

    /// Whether these timestamp columns of a query compare in UTC instead of `db.timezone`.
    async fn compares_in_utc(&mut self, _query: &str, _columns: &[String]) -> Result<bool> {
        Ok(false)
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

    /// Adds a row; gives a batch that is full. Whoever gets one has to send it.
    pub(crate) fn add(&mut self, row: Row) -> Option<Vec<Row>> {
        self.batch.push(row);
        (self.batch.len() >= self.size).then(|| std::mem::take(&mut self.batch))
    }

    /// False when nobody wants more.
    pub(crate) async fn send(&self, rows: Vec<Row>) -> bool {
        self.sender.send(Ok(rows)).await.is_ok()
    }

    /// The same on a thread that may block.
    pub(crate) fn send_blocking(&self, rows: Vec<Row>) -> bool {
        self.sender.blocking_send(Ok(rows)).is_ok()
    }

    /// What is left, and what went wrong.
    pub(crate) async fn finish(self, result: Result<()>) {
        if !self.batch.is_empty() {
            let _ = self.sender.send(Ok(self.batch)).await;
        }
        if let Err(error) = result {
            let _ = self.sender.send(Err(error)).await;
        }
    }

    /// The same on a thread that may block.
    pub(crate) fn finish_blocking(self, result: Result<()>) {
        if !self.batch.is_empty() {
            let _ = self.sender.blocking_send(Ok(self.batch));
        }
        if let Err(error) = result {
            let _ = self.sender.blocking_send(Err(error));
        }
    }
}

/// The places of these columns in a result; letter case may differ.
pub(crate) fn places(names: &[String], columns: &[&str]) -> Result<Vec<usize>> {
    let place = |name: &String| {
        let exact = columns.iter().position(|column| column == name);
        let place = exact.or_else(|| columns.iter().position(|column| column.eq_ignore_ascii_case(name)));
        place.ok_or_else(|| {
            Error::config(format!("there is no column {name}; there are {}", columns.join(", ")))
        })
    };
    names.iter().map(place).collect()
}

//! Reads the existing rows of all tables as of one binlog position.

use std::sync::Arc;
use std::time::Duration;

use connect::{ConnectRecord, Error, Progress, Result, SourceRecord, SourceTaskContext};

use super::catalog::{self, Listed, quote};
use super::columns::{Cell, Type};
use super::config::Settings;
use super::connection::{Connection, split_row, text};
use super::position::{Position, Server};
use super::resume;
use super::stored_history::StoredHistory;
use super::stream::BATCH_BYTES;
use super::table::{Origin, Table};
use crate::common::cdc::config::SnapshotMode;
use crate::common::cdc::envelope;
use crate::common::cdc::repair::{self, Tally};
use crate::common::cdc::signal::{COMMIT_WAIT, Request};
use crate::common::cdc::table_watch::TableName;

const BEGIN: &str = "START TRANSACTION WITH CONSISTENT SNAPSHOT";
/// How long a repair waits for its lock. The time is short, because the application's writes queue behind a lock that
/// is being waited for.
const REPAIR_LOCK_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Snapshot {
    connection: Connection,
    /// Holds the lock of `snapshot.locking.mode=extended`.
    locker: Option<Connection>,
    settings: Arc<Settings>,
    context: SourceTaskContext,
    position: Position,
    request: Option<Arc<Request>>,
    origin: Origin,
    /// The tables that are still to be read, with the next one last.
    tables: Vec<Listed>,
    open: Option<Table>,
    /// The record of the newest row, which is held back until it is known whether it is the last one.
    held: Option<ConnectRecord>,
    done: u64,
    expected: u64,
    is_finished: bool,
    tally: Tally,
}

fn path(table: &Listed) -> String {
    format!("{}.{}", quote(&table.database), quote(&table.name))
}

pub(super) async fn captured_tables(connection: &mut Connection, settings: &Settings) -> Result<Vec<Listed>> {
    let mut tables = catalog::tables(connection).await?;
    tables.retain(|table| settings.takes_table(&table.database, &table.name));
    Ok(tables)
}

/// Has the worker prepare the topic of a table, as the catalog describes it now.
pub(super) async fn declare(
    connection: &mut Connection,
    database: &str,
    name: &str,
    settings: &Settings,
    context: &SourceTaskContext,
) -> Result<()> {
    let mut columns = catalog::columns(connection, database, name).await?;
    catalog::add_key(connection, database, name, &mut columns).await?;
    if !columns.is_empty() {
        Table::new(database, name, columns, settings)?.layout.declare(&settings.selection, context);
    }
    Ok(())
}

/// Blocks commits until the returned connection is dropped. Managed servers deny the global lock, so table locks are the fallback.
async fn lock(settings: &Settings, timeout: Duration) -> Result<Connection> {
    let mut connection = Connection::open(settings).await?;
    connection.query(&format!("SET lock_wait_timeout = {}", timeout.as_secs().max(1))).await?;
    let denied = match connection.query("FLUSH TABLES WITH READ LOCK").await {
        Err(error) if !error.is_retriable() => error,
        locked => return locked.map(|_| connection),
    };
    let tables: Vec<_> = captured_tables(&mut connection, settings).await?.iter().map(path).collect();
    if !tables.is_empty() {
        connection.query(&format!("LOCK TABLES {} READ", tables.join(" READ, "))).await.map_err(|error| {
            Error::new(error.kind(), format!("the snapshot needs the RELOAD or LOCK TABLES privilege, or snapshot.locking.mode=none: {denied}; {error}"))
        })?;
    }
    Ok(connection)
}

async fn prepare(connection: &mut Connection) -> Result<()> {
    connection.query("SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ").await?;
    connection
        .query(if connection.is_mariadb {
            "SET max_statement_time = 0"
        } else {
            "SET max_execution_time = 0"
        })
        .await?;
    Ok(())
}

impl Snapshot {
    /// Begins the initial snapshot, and finds the binlog position that corresponds to it.
    pub(super) async fn begin(
        mut connection: Connection,
        server: Server,
        settings: Arc<Settings>,
        context: SourceTaskContext,
    ) -> Result<Self> {
        prepare(&mut connection).await?;
        let mut kept = None;

        // `lock_timeout` is `None` with `snapshot.locking.mode=none`. `lock` blocks commits on a second connection,
        // and `keeps_lock` holds that until the snapshot ends. MariaDB tells the position of a snapshot without a
        // lock.
        let at = match settings.lock_timeout {
            _ if settings.starts_at_oldest => Position::oldest(&mut connection).await?,
            _ if settings.snapshot == SnapshotMode::Never || context.is_preview() => {
                Position::newest(&mut connection).await?
            }
            _ if connection.is_mariadb && !settings.keeps_lock => {
                connection.query(BEGIN).await?;
                Position::of_snapshot(&mut connection).await?
            }
            Some(timeout) => {
                let mut locker = lock(&settings, timeout).await?;
                connection.query(BEGIN).await?;
                // Read on the locking connection, so that its success proves that the lock was still held.
                let position = Position::newest(&mut locker).await?;
                if settings.keeps_lock {
                    kept = Some(locker);
                } else {
                    locker.query("UNLOCK TABLES").await?;
                }
                position
            }
            None => {
                // Without a lock, the position is read first. Changes after it may then be in both the snapshot and the stream.
                let position = Position::newest(&mut connection).await?;

                // A transaction is in the binlog before it is visible, so the snapshot waits for those before the
                // position.
                tokio::time::sleep(COMMIT_WAIT).await;
                connection.query(BEGIN).await?;
                position
            }
        };

        let tables = if settings.starts_at_oldest {
            Vec::new()
        } else {
            captured_tables(&mut connection, &settings).await?
        };
        if tables.is_empty() && !settings.starts_at_oldest {
            tracing::warn!("no existing table matches the include and exclude lists");
        }

        // The metadata lock of each read blocks DDL until the snapshot ends. With `SnapshotMode::Never`, no rows are
        // read that DDL could disturb.
        for table in tables.iter().filter(|_| settings.snapshot != SnapshotMode::Never) {
            connection.query(&format!("SELECT 1 FROM {} LIMIT 1", path(table))).await?;
        }

        // `identify` adds the GTIDs and the fingerprint of the last event, by which a restart recognizes the position.
        // A preview never resumes, so it needs neither.
        let mut position = if context.is_preview() {
            Position { at, ..Position::default() }
        } else {
            Box::pin(resume::identify(&at, &mut connection, &server, &settings)).await?
        };

        // If the binlog has no column names, the position needs the table definitions from the catalog.
        if !server.logs_column_names && !context.is_preview() {
            position.complete_history(&settings).await?;
        }
        Ok(Self { locker: kept, ..Self::new(connection, settings, context, position, tables) })
    }

    /// Begins the snapshot that a signal before `position` has requested.
    pub(super) async fn requested(
        request: Arc<Request>,
        position: Position,
        settings: Arc<Settings>,
        context: SourceTaskContext,
    ) -> Result<Self> {
        let mut connection = Connection::open(&settings).await?;
        prepare(&mut connection).await?;
        tokio::time::sleep(COMMIT_WAIT).await;
        connection.query(&format!("{BEGIN}, READ ONLY")).await?;
        let mut tables = captured_tables(&mut connection, &settings).await?;
        request.select(&mut tables, |table| format!("{}.{}", table.database, table.name));
        let mut snapshot = Self::new(connection, settings, context, position, tables);
        if request.is_incremental {
            snapshot.origin.snapshot = envelope::INCREMENTAL;
        }
        Ok(Self { request: Some(request), ..snapshot })
    }

    /// Begins a snapshot that sees all transactions up to `position`. Returns `None` if one is not visible yet.
    pub(super) async fn for_repair(
        table: &TableName,
        position: Position,
        settings: Arc<Settings>,
        context: SourceTaskContext,
    ) -> Result<Option<Self>> {
        let mut connection = Connection::open(&settings).await?;
        prepare(&mut connection).await?;
        if connection.is_mariadb {
            connection.query(BEGIN).await?;
            if Position::of_snapshot(&mut connection).await? < position.at {
                return Ok(None);
            }
        } else {
            // MySQL tells no position of a snapshot, so a brief lock waits for the commits that are under way.
            let timeout = settings
                .lock_timeout
                .ok_or_else(|| Error::config("cannot wait for commits with snapshot.locking.mode=none"))?;
            let mut locker = match lock(&settings, timeout.min(REPAIR_LOCK_TIMEOUT)).await {
                Err(error) if error.is_retriable() => return Ok(None),
                locker => locker?,
            };
            connection.query(BEGIN).await?;
            locker.query("UNLOCK TABLES").await?;
            locker.close().await;
        }

        let request = Arc::new(Request::for_repair(table));
        let mut tables = captured_tables(&mut connection, &settings).await?;
        request.select(&mut tables, |table| format!("{}.{}", table.database, table.name));
        Ok(Some(Self {
            request: Some(request),
            ..Self::new(connection, settings, context, position, tables)
        }))
    }

    /// Creates a snapshot of `tables` on a connection that is prepared for it. `position` is the place in the binlog
    /// that the rows belong to.
    fn new(
        connection: Connection,
        settings: Arc<Settings>,
        context: SourceTaskContext,
        position: Position,
        mut tables: Vec<Listed>,
    ) -> Self {
        // Tables are taken from the end of the list. "first" is the `source.snapshot` of the first row.
        tables.reverse();
        let origin = Origin {
            snapshot: "first",
            micros: envelope::now_micros(),
            file: position.at.file.clone(),
            offset: position.at.offset,
            ..Origin::default()
        };
        let expected = tables.iter().map(|table| table.estimated_rows).sum();
        Self {
            request: None,
            locker: None,
            connection,
            settings,
            context,
            position,
            origin,
            tables,
            open: None,
            held: None,
            done: 0,
            expected,
            is_finished: false,
            tally: Tally::default(),
        }
    }

    /// Where streaming begins, once all rows have been returned.
    pub(super) fn finished_at(&self) -> Option<Position> {
        self.is_finished.then(|| self.position.clone())
    }

    /// Returns the next rows, as events with the operation `r`. The newest record waits in `held` until it is known
    /// whether it is the last one, which is marked.
    pub(super) async fn next(&mut self) -> Result<Vec<SourceRecord>> {
        let (mut records, mut bytes) = (Vec::new(), 0);
        for _ in 0..self.settings.batch {
            if bytes > BATCH_BYTES {
                break;
            }
            let Some(table) = &self.open else {
                match self.tables.pop() {
                    Some(listed) => self.open_table(&listed, &mut records).await?,
                    None => self.is_finished = true,
                }
                if self.is_finished {
                    break;
                }
                continue;
            };

            let layout = &table.layout;
            let row = self.connection.next_row().await;
            let Some(row) = row.map_err(|error| {
                error.within(format!("the snapshot of {}.{}", layout.namespace, layout.name))
            })?
            else {
                self.open = None;
                continue;
            };

            let cells: Vec<_> =
                split_row(&row)?.into_iter().map(|cell| cell.map_or(Cell::Null, Cell::Text)).collect();
            bytes += row.len();
            self.done += 1;
            match table.row(&cells) {
                Ok(row) => {
                    let source = self.origin.source(&self.settings, &layout.namespace, Some(&layout.name))?;
                    records.extend(self.held.replace(envelope::record(
                        layout,
                        "r",
                        None,
                        Some(row),
                        source,
                    )?));
                    self.origin.snapshot = envelope::after_first(self.origin.snapshot);
                }
                Err(error) => {
                    self.tally.rejected += 1;
                    self.context.reject(table.dead_letter(&cells), error)?;
                }
            }
        }

        let partition = &self.settings.partition;
        if self.is_finished {
            self.locker = None;
            if let Some(mut last) = self.held.take() {
                envelope::mark_last(&mut last.value.value)?;
                records.push(last);
            }

            // Only the initial snapshot stores an offset. One with a request, from a signal or for a repair, leaves
            // that to the stream.
            if self.request.is_none() {
                let offset =
                    StoredHistory::new(self.context.clone(), partition.clone()).offset(&self.position);
                self.context.advance(partition.clone(), offset);
            }
        }

        self.context.progress(self.open.as_ref().map(|Table { layout, .. }| Progress {
            what: format!("snapshot of {}.{}", layout.namespace, layout.name),
            done: self.done,
            total: Some(self.expected.max(self.done)),
        }));
        Ok(records
            .into_iter()
            .map(|record| SourceRecord { record, source_partition: partition.clone(), source_offset: None })
            .collect())
    }

    /// Emits a table's schema change if that is wanted, and starts the query for the table's rows.
    async fn open_table(&mut self, listed: &Listed, records: &mut Vec<ConnectRecord>) -> Result<()> {
        let (Listed { database, name, .. }, connection) = (listed, &mut self.connection);
        if self.settings.schema_changes && !self.context.is_preview() && self.request.is_none() {
            let origin = Origin { snapshot: "true", ..self.origin.clone() };
            for row in connection.query(&format!("SHOW CREATE TABLE {}", path(listed))).await? {
                records.push(origin.schema_change(&self.settings, database, Some(name), text(&row, 1))?);
            }
        }

        // With `SnapshotMode::Never`, only a preview or a request, from a signal or for a repair, reads rows.
        if self.settings.snapshot == SnapshotMode::Never
            && !self.context.is_preview()
            && self.request.is_none()
        {
            return Ok(());
        }

        // The settings may limit the initial snapshot to some tables. A request names its tables itself, so that limit
        // does not apply to it.
        let scope = &self.settings.selection.snapshot;
        if self.request.is_none() && !scope.takes(database, name) {
            return Ok(());
        }

        let mut columns = catalog::columns(connection, database, name).await?;
        catalog::add_key(connection, database, name, &mut columns).await?;
        // Adding 0e0 makes the server print all digits: the text of a FLOAT has only six, and that of a DOUBLE(M,D) is
        // rounded.
        let list = columns.iter().map(|column| {
            quote(&column.name)
                + if matches!(column.kind, Type::Float | Type::Double) { " + 0e0" } else { "" }
        });
        let from = match &self.request {
            Some(request) => path(listed) + &request.filter(database, name),
            None => scope.subquery(database, name).unwrap_or_else(|| path(listed)),
        };
        let sql = format!("SELECT {} FROM {from}", list.collect::<Vec<_>>().join(", "));

        let table = Table::new(database, name, columns, &self.settings)?;

        // `declare` has the worker prepare the table's topic. The tally tells a repair which table was opened.
        table.layout.declare(&self.settings.selection, &self.context);
        self.tally.open(&table.layout);
        self.open = Some(table);
        connection
            .start_query(&sql)
            .await
            .map(drop)
            .map_err(|error| error.within(format!("the snapshot of {database}.{name}")))
    }
}

impl repair::Rows for Snapshot {
    async fn next_rows(&mut self) -> Result<Option<Vec<SourceRecord>>> {
        if self.is_finished { Ok(None) } else { self.next().await.map(Some) }
    }

    fn tally(&self) -> &Tally {
        &self.tally
    }
}

//! Compares the catalog with what the topics were written from, and begins the repairs that are due.
//!
//! Invariant: the snapshot of a repair sees every transaction that has been streamed, and no change that precedes its cause is
//! streamed after it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use connect::{OffsetMap, Result, SourceRecord};
use tokio::time::Instant;

use super::catalog_and_publication::{Listed, Session};
use super::snapshot::Snapshot;
use super::table::Table;
use crate::common::cdc::repair::{Repair, abandoned};
use crate::common::cdc::signal::Request;
use crate::common::cdc::table_shape::{Column, Shape};
use crate::common::cdc::table_watch::TableName;
use crate::common::postgres::failed;

const CHECK_INTERVAL_MIN: Duration = Duration::from_secs(2);
/// With a large catalog, the pause between checks is this many times as long as the last check took.
const CHECK_INTERVAL_FACTOR: u32 = 50;
/// How long streaming pauses for the transactions that write a table. After that, streaming continues until the next
/// check.
const WRITER_TIMEOUT: Duration = Duration::from_secs(1);
const WRITER_CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// The tolerance when comparing the stream's position with the end of the WAL. The position for the next WAL record
/// may lie past the header of a page, which no stream reaches. No change fits into so few bytes.
const PAGE_HEADER_BYTES: u64 = 40;
/// The [`Column::kind`] of the attribute `a`.
const KIND: &str =
    "CASE WHEN a.atttypid = 'varchar'::regtype THEN 'text' ELSE format_type(a.atttypid, a.atttypmod) END";

pub(super) struct Repairs {
    check_at: Instant,
    /// What the stream must reach before a repair begins: the end of the WAL when the last divergence was found.
    catch_up_to: Option<u64>,
    /// The tables to try before the next check.
    due: Vec<TableName>,
    running: Option<Box<Repair<Snapshot>>>,
}

impl Repairs {
    pub(super) fn new() -> Self {
        Self { check_at: Instant::now(), catch_up_to: None, due: Vec::new(), running: None }
    }

    /// Whether a check or a repair should run before the next transaction. `position` is how far the WAL has been
    /// streamed.
    pub(super) fn has_work(&self, position: u64) -> bool {
        self.running.is_some() || Instant::now() >= self.check_at || self.may_begin(position)
    }

    pub(super) fn is_running(&self) -> bool {
        self.running.is_some()
    }

    fn may_begin(&self, position: u64) -> bool {
        !self.due.is_empty() && self.catch_up_to.is_some_and(|end| position + PAGE_HEADER_BYTES >= end)
    }

    /// Schedules a check after a request of `ottla connector snapshot`, and after a topic was deleted.
    pub(super) fn follow_worker(&mut self, session: &Session) {
        if !self.is_running() && session.settings.selection.needs_check(&session.context) {
            self.catch_up_to = None;
            self.check_soon();
        }
    }

    /// Tells the table watch the columns with which a table is streamed. Called at the table's first change after a
    /// Relation message.
    pub(super) async fn note_columns(&mut self, table: &Table, session: &Session) -> Result<()> {
        let selection = &session.settings.selection;
        if !selection.watch.lock().is_active() {
            return Ok(());
        }

        let name: TableName = (table.layout.namespace.clone(), table.layout.name.clone());
        let mut columns = Vec::from_iter(&table.logged_columns);
        columns.retain(|(column, ..)| selection.takes_column(&format!("{}.{}.{column}", name.0, name.1)));
        let types = Vec::from_iter(columns.iter().map(|(_, oid, _)| *oid));
        let modifiers = Vec::from_iter(columns.iter().map(|(.., modifier)| *modifier));
        let sql = format!(
            "SELECT {KIND} FROM unnest($1::oid[], $2::int[]) WITH ORDINALITY a (atttypid, atttypmod, number) ORDER BY a.number"
        );
        let rows = session.client.query(&sql, &[&types, &modifiers]).await;
        let rows = rows.map_err(|error| failed("read the types", &error))?;
        let streamed = columns.iter().zip(rows).map(|((column, ..), row)| (column.clone(), row.get(0)));
        if selection.watch.lock().note_streamed_columns(&name, streamed.collect()) {
            self.check_soon();
        }
        Ok(())
    }

    /// Checks the catalog at the next opportunity.
    pub(super) fn check_soon(&mut self) {
        self.check_at = Instant::now();
    }

    /// Takes one step between two transactions.
    pub(super) async fn next(
        &mut self,
        session: &mut Session,
        partition: &OffsetMap,
        position: u64,
    ) -> Result<Vec<SourceRecord>> {
        if let Some(repair) = &mut self.running {
            let records = repair.next(&session.settings.selection, &session.context).await?;
            if records.is_none() {
                self.running = None;
            }
            return Ok(records.unwrap_or_default());
        }

        if self.may_begin(position)
            && let Some(table) = self.due.pop()
        {
            self.begin(table, session, partition, position).await?;
        } else {
            self.check(session).await?;
        }
        Ok(Vec::new())
    }

    async fn check(&mut self, session: &mut Session) -> Result<()> {
        let started_at = Instant::now();
        let has_changed = observe(session).await?;
        self.due = session.settings.selection.watch.lock().due();
        if self.due.is_empty() {
            self.catch_up_to = None;
            session.settings.selection.watch.lock().set_waiting(false);
        } else if has_changed || self.catch_up_to.is_none() {
            let sql = "SELECT pg_wal_lsn_diff(CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() \
                       ELSE pg_current_wal_insert_lsn() END, '0/0')::int8";
            let row = session
                .client
                .query_one(sql, &[])
                .await
                .map_err(|error| failed("read the end of the WAL", &error))?;
            self.catch_up_to = row.get::<_, i64>(0).try_into().ok();
        }
        self.check_at = Instant::now() + CHECK_INTERVAL_MIN.max(started_at.elapsed() * CHECK_INTERVAL_FACTOR);
        Ok(())
    }

    /// Begins the repair of a table, or the probe that finds out whether its topic has had records. `position` is the
    /// LSN up to which changes were streamed. While a transaction that has written to the table is open, nothing
    /// begins.
    async fn begin(
        &mut self,
        table: TableName,
        session: &Session,
        partition: &OffsetMap,
        position: u64,
    ) -> Result<()> {
        let watch = &session.settings.selection.watch;
        if watch.lock().needs_probe(&table) {
            self.running = Some(Box::new(Repair::probe(table)));
            return Ok(());
        }

        // A transaction may be streamed before it is visible, and the snapshot must not miss it. `await_writers`
        // returns false if such a transaction takes too long, and `set_waiting` then lets `ottla status` report the
        // delay.
        let is_quiet = await_writers(session, &table).await?;
        watch.lock().set_waiting(!is_quiet);
        if !is_quiet {
            return Ok(());
        }

        let repair_session = Session::open(&session.settings, session.context.clone()).await?;
        // With row security off, a read that a policy would filter fails instead of missing rows.
        repair_session
            .client
            .batch_execute("SET row_security = off")
            .await
            .map_err(|error| failed("open a session", &error))?;
        let request = Arc::new(Request::for_repair(&table));

        // The snapshot needs no slot. An error that is not retriable cancels the repair, and `false` says that not all
        // rows were sent.
        match Snapshot::begin(repair_session, None, partition.clone(), Some((request, position))).await {
            Ok(snapshot) => self.running = Some(Box::new(Repair::new(table, snapshot))),
            Err(error) => watch.lock().repaired(&table, abandoned(error)?, false),
        }
        Ok(())
    }
}

/// Waits for the transactions that have written to a table. A transaction that is streamed but not yet visible, as
/// while it waits for a synchronous standby, still has its locks. Returns false if the wait takes too long.
async fn await_writers(session: &Session, (schema, name): &TableName) -> Result<bool> {
    let sql = "WITH root AS (SELECT c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE n.nspname = $1 AND c.relname = $2) \
               SELECT COALESCE(l.pid::text || l.virtualtransaction, 'prepared') FROM pg_locks l, root \
               WHERE l.locktype = 'relation' AND l.granted AND l.mode NOT IN ('AccessShareLock', 'RowShareLock', 'ShareUpdateExclusiveLock') \
               AND l.database = (SELECT oid FROM pg_database WHERE datname = current_database()) \
               AND l.relation = ANY(ARRAY(SELECT relid::oid FROM pg_partition_tree(root.oid)) || root.oid) AND NOT pg_is_in_recovery()";
    let writers = async || -> Result<Vec<String>> {
        let rows = session
            .client
            .query(sql, &[schema, name])
            .await
            .map_err(|error| failed("read the locks", &error))?;
        Ok(rows.iter().map(|row| row.get(0)).collect())
    };

    let started_at = Instant::now();
    let mut awaited = writers().await?;
    while !awaited.is_empty() && started_at.elapsed() < WRITER_TIMEOUT {
        tokio::time::sleep(WRITER_CHECK_INTERVAL).await;
        let current = writers().await?;
        awaited.retain(|writer| current.contains(writer));
    }
    Ok(awaited.is_empty())
}

/// Tells the table watch what the catalog has now. Returns whether a table is new or has changed.
pub(super) async fn observe(session: &mut Session) -> Result<bool> {
    let settings = session.settings.clone();
    if !settings.selection.watch.lock().is_active() {
        return Ok(false);
    }
    let mut tables = session.tables().await?;
    tables.retain(|(_, schema, name)| !settings.selection.is_signal_table(schema, name));
    let shapes = shapes(session, &tables).await?;
    let names = tables.iter().map(|(_, schema, name)| (schema.clone(), name.clone()));
    let unpublished = names.filter(|name| !shapes.contains_key(name)).collect();
    settings.selection.watch.lock().set_unpublished(unpublished);
    let changed = settings.selection.watch.lock().observe(shapes);
    tables.retain(|(_, schema, name)| changed.binary_search(&(schema.clone(), name.clone())).is_ok());
    session.declare(&tables).await?;
    Ok(!changed.is_empty())
}

/// Reads the shapes of these tables from the catalog, except for the tables that are not published.
async fn shapes(session: &Session, tables: &[Listed]) -> Result<BTreeMap<TableName, Shape>> {
    let sql = format!(
        "SELECT n.nspname::text, c.relname::text, \
               c.oid || CASE WHEN c.relkind = 'p' THEN ARRAY(SELECT relid::oid FROM pg_partition_tree(c.oid) WHERE isleaf ORDER BY 1) END, \
               a.attname::text, a.attnum, \
               {KIND}, \
               array_position((i.indkey::int2[])[0:i.indnkeyatts - 1], a.attnum), a.atthasdef OR a.atthasmissing OR a.attnotnull, \
               c.relkind = 'r' AND NOT a.atthasmissing, c.relfilenode, format_type(a.atttypid, a.atttypmod), \
               CASE WHEN c.relkind = 'p' THEN 0::oid || ARRAY(SELECT l.relfilenode FROM pg_partition_tree(c.oid) t \
               JOIN pg_class l ON l.oid = t.relid WHERE t.isleaf ORDER BY l.oid) ELSE '{{}}' END, \
               ARRAY(SELECT e.oid || ' ' || e.enumlabel::text FROM pg_type t \
               JOIN pg_enum e ON e.enumtypid IN (t.oid, t.typelem, t.typbasetype) WHERE t.oid = a.atttypid), \
               (SELECT oid FROM pg_constraint WHERE conrelid = c.oid AND contype = 'p'), \
               COALESCE((SELECT oid::int8 FROM pg_attrdef WHERE adrelid = c.oid AND adnum = a.attnum), a.xmin::text::int8) \
               FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace \
               JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = '' \
               LEFT JOIN pg_index i ON i.indrelid = c.oid AND i.indisprimary WHERE c.oid = ANY($1) \
               AND (n.nspname, c.relname) IN (SELECT schemaname, tablename FROM pg_publication_tables WHERE pubname = $2) ORDER BY a.attnum"
    );
    let oids = Vec::from_iter(tables.iter().map(|(oid, ..)| *oid));
    let rows = session.client.query(&sql, &[&oids, &session.settings.publication]).await;

    let mut shapes = BTreeMap::<TableName, Shape>::new();
    for row in rows.map_err(|error| failed("read the columns", &error))? {
        let table: TableName = (row.get(0), row.get(1));
        let column = Column {
            name: row.get(3),
            number: row.get(4),
            kind: row.get(5),
            declared_kind: row.get(10),
            version: row.get(14),
            labels: row.get::<_, Vec<String>>(12).into_iter().collect(),
            key: row.get(6),
            fills_rows: row.get(7),
            fills_by_rewrite: row.get(8),
        };
        let is_captured =
            session.settings.selection.takes_column(&format!("{}.{}.{}", table.0, table.1, column.name));
        let shape = shapes.entry(table).or_insert_with(|| Shape {
            ids: row.get(2),
            file: row.get(9),
            key_id: row.get(13),
            partition_files: row.get(11),
            columns: Vec::new(),
        });
        if is_captured || column.key.is_some() {
            shape.columns.push(column);
        }
    }
    Ok(shapes)
}

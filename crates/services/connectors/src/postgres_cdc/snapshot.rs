//! Reads the existing rows of all tables as of the slot's consistent point.

use std::pin::Pin;
use std::sync::Arc;

use connect::{OffsetMap, Progress, Result, SourceRecord};
use futures_core::Stream;
use tokio_postgres::SimpleQueryMessage;

use super::catalog_and_publication::{Session, quote};
use super::source_info::{self, Origin};
use super::stream::{Slot, offset};
use super::table::{Cell, Table};
use crate::common::cdc::envelope;
use crate::common::cdc::repair::{self, Tally};
use crate::common::cdc::signal::Request;
use crate::common::postgres::failed as postgres_failed;

type Rows =
    Pin<Box<dyn Stream<Item = std::result::Result<SimpleQueryMessage, tokio_postgres::Error>> + Send>>;

pub(super) struct Snapshot {
    session: Session,
    slot: Option<Slot>,
    request: Option<Arc<Request>>,
    partition: Arc<OffsetMap>,
    /// The tables that are still to be read, with the next one last.
    tables: Vec<(u32, String, String)>,
    open: Option<(Table, Rows)>,
    origin: Origin,
    /// The last record, held back until it is known whether it ends the snapshot and so carries the offset.
    held: Option<SourceRecord>,
    done: u64,
    /// The estimated row count, from table statistics.
    expected: Option<u64>,
    ended: bool,
    tally: Tally,
}

impl Snapshot {
    /// Begins a snapshot as of the slot's creation. For an existing slot the snapshot is as of now, so that slot's
    /// pending changes are delivered again. `requested` is a signal or a repair, with the position of the stream. Such
    /// a snapshot, like a preview, has no slot. `partition` is the source partition of the records.
    pub(super) async fn begin(
        session: Session,
        mut slot: Option<Slot>,
        partition: OffsetMap,
        requested: Option<(Arc<Request>, u64)>,
    ) -> Result<Self> {
        let (request, lsn) = requested.unzip();
        let failed = |error: tokio_postgres::Error| postgres_failed("begin the snapshot", &error);
        session
            .client
            .batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY")
            .await
            .map_err(failed)?;
        if let Some(exported) = slot.as_mut().and_then(|slot| slot.snapshot.take()) {
            let sql = format!("SET TRANSACTION SNAPSHOT '{exported}'");
            session.client.batch_execute(&sql).await.map_err(failed)?;
        }

        let mut tables = session.tables().await?;
        if let Some(request) = &request {
            request.select(&mut tables, |(_, schema, name)| format!("{schema}.{name}"));
        } else {
            tables.retain(|(_, schema, name)| session.settings.selection.snapshot.takes(schema, name));
        }

        // Tables are taken from the end of the list. The lock blocks ALTER TABLE and TRUNCATE until the snapshot ends.
        tables.reverse();
        let oids: Vec<u32> = tables.iter().map(|(oid, ..)| *oid).collect();
        lock(&session, &tables, &oids).await?;

        let sql = "SELECT COALESCE(sum(GREATEST(reltuples, 0)), 0)::int8, (extract(epoch from now()) * 1000000)::int8 \
                   FROM pg_class WHERE oid = ANY($1)";
        let row = session.client.query_one(sql, &[&oids]).await.map_err(failed)?;
        let origin = Origin {
            server: session.settings.selection.prefix.as_str().into(),
            database: session.database.clone(),
            snapshot: if request.as_ref().is_some_and(|request| request.is_incremental) {
                envelope::INCREMENTAL
            } else {
                "first"
            },
            micros: row.get(1),
            lsn: slot.as_ref().map(|slot| slot.position).or(lsn).unwrap_or(0),
            ..Origin::default()
        };
        let expected = u64::try_from(row.get::<_, i64>(0)).ok().filter(|count| *count > 0);
        Ok(Self {
            session,
            slot,
            request,
            partition: Arc::new(partition),
            tables,
            open: None,
            origin,
            held: None,
            done: 0,
            expected,
            ended: false,
            tally: Tally::default(),
        })
    }

    pub(super) fn progress(&self) -> Progress {
        let table = self.open.as_ref().map_or(String::new(), |(table, _)| {
            format!(" of {}.{}", table.layout.namespace, table.layout.name)
        });
        Progress {
            what: format!("snapshot{table}"),
            done: self.done,
            total: self.expected.map(|expected| expected.max(self.done)),
        }
    }

    /// Returns the next rows, or `None` at the end.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<SourceRecord>>> {
        if self.ended {
            return Ok(None);
        }

        let (batch, mut records) = (self.session.settings.batch, Vec::new());
        while records.len() < batch {
            let Some((table, rows)) = &mut self.open else {
                let Some((oid, schema, name)) = self.tables.pop() else {
                    self.ended = true;

                    // The newest record waits in `held`, so that the last one can be marked. Only that one has an
                    // offset, and only if there is a slot.
                    if let Some(mut last) = self.held.take() {
                        last.source_offset =
                            self.slot.as_ref().map(|slot| offset(slot.position, None, self.origin.micros));
                        envelope::mark_last(&mut last.record.value.value)?;
                        records.push(last);
                    }
                    return Ok(Some(records));
                };
                self.open_table(oid, &schema, &name).await?;
                continue;
            };

            let next = std::future::poll_fn(|context| rows.as_mut().poll_next(context)).await;
            let row = match next.transpose().map_err(|error| postgres_failed("read the snapshot", &error))? {
                Some(SimpleQueryMessage::Row(row)) => row,
                Some(_) => continue,
                None => {
                    self.open = None;
                    continue;
                }
            };

            let cell = |index: usize| row.get(index).map_or(Cell::Null, |text| Cell::Text(text.into()));
            let cells: Vec<_> = (0..row.len()).map(cell).collect();
            let row = match table.row(&cells, &self.session.settings.forms.unavailable) {
                Ok(row) => row,
                Err(error) => {
                    // A rejected row adds nothing to `records`, so the poll ends here. Otherwise a run of such rows
                    // would never fill the batch.
                    self.tally.rejected += 1;
                    self.session.context.reject(table.as_text(&cells), error)?;
                    break;
                }
            };

            let record = envelope::record(
                &table.layout,
                "r",
                None,
                Some(row),
                source_info::source(&table.layout, &self.origin)?,
            )?;
            self.origin.snapshot = envelope::after_first(self.origin.snapshot);
            self.done += 1;
            let record =
                SourceRecord { record, source_partition: self.partition.clone(), source_offset: None };
            records.extend(self.held.replace(record));
        }
        Ok(Some(records))
    }

    /// Describes a table, and starts the query for its rows.
    async fn open_table(&mut self, oid: u32, schema: &str, name: &str) -> Result<()> {
        let table = self.session.describe(oid, schema, name).await?;
        let columns = self.columns(oid).await?;

        // ONLY leaves out the tables that inherit from this one. A partitioned table has all its rows in such tables.
        let kind =
            self.session.client.query_one("SELECT relkind = 'p' FROM pg_class WHERE oid = $1", &[&oid]).await;
        let is_partitioned: bool = kind.map_err(|error| postgres_failed("read the catalog", &error))?.get(0);
        let only = if is_partitioned { "" } else { "ONLY " };
        let whole_table = format!("{only}{}.{}", quote(schema), quote(name));
        let from = match &self.request {
            Some(request) => whole_table + &request.filter(schema, name),
            None => self.session.settings.selection.snapshot.subquery(schema, name).unwrap_or(whole_table),
        };

        let sql = format!("SELECT {columns} FROM {from}");
        let rows = self.session.client.simple_query_raw(&sql).await;
        let rows = rows.map_err(|error| postgres_failed(&format!("read {schema}.{name}"), &error))?;
        self.tally.open(&table.layout);
        self.open = Some((table, Box::pin(rows)));
        Ok(())
    }

    /// Returns a table's column list, in the order of its description.
    async fn columns(&mut self, table: u32) -> Result<String> {
        let sql = "SELECT attname::text FROM pg_attribute WHERE attrelid = $1 AND attnum > 0 AND NOT attisdropped AND attgenerated = '' \
                   ORDER BY attnum";
        let rows = self
            .session
            .client
            .query(sql, &[&table])
            .await
            .map_err(|error| postgres_failed("read columns", &error))?;
        Ok(rows.iter().map(|row| quote(row.get(0))).collect::<Vec<_>>().join(","))
    }

    pub(super) async fn finish(self) -> Result<(Session, Option<Slot>, OffsetMap)> {
        let ended = self.session.client.batch_execute("COMMIT").await;
        ended.map_err(|error| postgres_failed("end the snapshot", &error))?;
        Ok((self.session, self.slot, Arc::unwrap_or_clone(self.partition)))
    }
}

impl repair::Rows for Snapshot {
    async fn next_rows(&mut self) -> Result<Option<Vec<SourceRecord>>> {
        self.session.context.progress(Some(self.progress()));
        self.next().await
    }

    fn tally(&self) -> &Tally {
        &self.tally
    }
}

/// Blocks `ALTER TABLE` and `TRUNCATE` until the snapshot ends, because a rewritten table looks empty to an older snapshot.
async fn lock(session: &Session, tables: &[(u32, String, String)], oids: &[u32]) -> Result<()> {
    let failed = |error: tokio_postgres::Error| postgres_failed("lock the tables for the snapshot", &error);
    let locks: String = tables
        .iter()
        .map(|(_, schema, name)| {
            format!("LOCK TABLE {}.{} IN ACCESS SHARE MODE;", quote(schema), quote(name))
        })
        .collect();
    session.client.batch_execute(&locks).await.map_err(failed)?;

    // A table may have been rewritten before the lock was taken. `pg_class` is read as of the snapshot, while
    // `pg_relation_filenode` returns the current file.
    let sql = "SELECT relname::text FROM pg_class WHERE relkind = 'r' AND (oid = ANY($1) OR pg_partition_root(oid)::oid = ANY($1)) \
               AND relfilenode <> pg_relation_filenode(oid) LIMIT 1";
    match session.client.query_opt(sql, &[&oids]).await.map_err(failed)? {
        Some(row) => Err(connect::Error::retriable(format!(
            "{} was rewritten while the snapshot began",
            row.get::<_, &str>(0)
        ))),
        None => Ok(()),
    }
}

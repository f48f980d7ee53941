//! Polls one table or the custom query, and tracks its source offset.
//!
//! Invariant: a record carries an offset only if resuming from it skips no row. Of rows that share a
//! timestamp, only the last carries it, so a crash between them reads all of them again.

use std::sync::Arc;

use connect::config::Config;
use connect::{
    ConnectRecord, Error, OffsetMap, Result, SchemaAndValue, SchemaRef, SourceRecord, SourceTaskContext,
    Struct, Value,
};
use tokio::time::Instant;

use super::low_ids::LowIds;
use crate::common::boxed_future::BoxFuture;
use crate::jdbc::database::{Database, Query, Row, Rows, TableId, column_indexes};
use crate::jdbc::dialect::SqlFormatter;
use crate::jdbc::types::ReadOptions;

/// A table or the custom query.
pub(super) enum QuerySource {
    Table(TableId),
    Query(String),
}

/// The last incrementing value and timestamp that were read. The mode decides which are used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Position {
    id: Option<i64>,
    /// The timestamp, in microseconds since the epoch.
    timestamp: Option<i64>,
}

const INCREMENTING: &str = "incrementing";
const TIMESTAMP: &str = "timestamp";
const NANOS: &str = "timestamp_nanos";
const TABLE_ID: &str = "ottla.table_id";

pub(super) const LIMIT_LOSES_ROWS: &str = "With mode=timestamp, a row limit in query.suffix skips rows that share a timestamp: use mode=timestamp+incrementing";

pub(super) fn limit_loses_rows(mode: &str, suffix: &str) -> bool {
    mode == "timestamp"
        && suffix
            .to_ascii_lowercase()
            .split(|character: char| !character.is_alphabetic())
            .any(|word| matches!(word, "limit" | "fetch"))
}

pub(super) struct Querier {
    context: SourceTaskContext,
    /// The query without the mode's WHERE and ORDER BY clauses.
    base: String,
    suffix: String,
    topic: Arc<str>,
    /// The incrementing column, if the mode has one.
    id: Option<String>,
    /// The timestamp columns, if the mode has them.
    timestamp_columns: Vec<String>,
    query: Query,
    formatter: SqlFormatter,
    delay_ms: i64,
    source_partition: Arc<OffsetMap>,
    position: Position,
    /// The table, if its ids alone are the position. Only then is the table checked for having been recreated.
    table: Option<TableId>,
    /// The identity of `table`, once that is known.
    identity: Option<String>,
    low_ids: LowIds,
    /// When to read next.
    pub(super) due: Instant,
    reading: Option<OpenResultSet>,
    /// The schema of the last result set. The same `Arc` is reused while the table is unchanged.
    schema: Option<SchemaRef>,
}

/// An open result set.
struct OpenResultSet {
    rows: Rows,
    /// The index of the incrementing column.
    id: Option<usize>,
    /// The last row, held back until it is known whether the next one has the same timestamp.
    held: Option<Row>,
    /// The number of records returned so far.
    done: u64,
}

impl Querier {
    /// Prepares the polling of a table or a query, from its stored offset if it has one. `formatter` writes names and
    /// values as SQL.
    ///
    /// Boxed to compile faster: see [`BoxFuture`].
    pub(super) fn new<'a>(
        source: QuerySource,
        config: &'a Config,
        mut formatter: SqlFormatter,
        context: &'a SourceTaskContext,
        database: &'a mut dyn Database,
    ) -> BoxFuture<'a, Result<Self>> {
        Box::pin(async move {
            let mode = config.string("mode");
            if limit_loses_rows(mode, config.string("query.suffix")) {
                return Err(Error::config(LIMIT_LOSES_ROWS));
            }

            let (by_id, by_timestamp) = (mode.contains("incrementing"), mode.contains("timestamp"));
            let timestamp_columns =
                if by_timestamp { config.list("timestamp.column.name").to_vec() } else { Vec::new() };
            let mut id = by_id.then(|| config.string("incrementing.column.name").to_owned());
            let prefix = config.string("topic.prefix");
            let mut legacy_partition = None;
            let (base, topic, partition) = match &source {
                QuerySource::Query(query) => (
                    query.trim_end().trim_end_matches(';').to_owned(),
                    prefix.to_owned(),
                    OffsetMap::from_iter([("query".to_owned(), "query".into())]),
                ),
                QuerySource::Table(table) => {
                    check_columns(
                        table,
                        &mut id,
                        &timestamp_columns,
                        config.boolean("validate.non.null"),
                        database,
                    )
                    .await?;
                    legacy_partition =
                        Some(OffsetMap::from_iter([("table".to_owned(), table.name.as_str().into())]));
                    let partition = [("protocol", "1".to_owned()), ("table", table.to_string())];
                    let partition = partition.map(|(name, value)| (name.to_owned(), value.into()));
                    (
                        format!("SELECT * FROM {}", formatter.table(table)),
                        super::tables::topic(config, table),
                        partition.into_iter().collect(),
                    )
                }
            };
            if topic.is_empty() {
                return Err(Error::config("topic.prefix is empty: with a query it is the name of the topic"));
            }

            // Fall back to the legacy source partition, which has only the table's name and no `protocol`.
            let stored = context.offset(&partition).or_else(|| context.offset(&legacy_partition?));

            // A MySQL session is in UTC if the server has no time zone tables. TIMESTAMP columns then compare in UTC,
            // so the query's bounds must be written in UTC too.
            if database.compares_in_utc(&base, &timestamp_columns).await? {
                formatter.zone = crate::common::sql_datetime::Zone::default();
            }

            // The table's identity shows later whether the table was created again.
            let identity =
                stored.as_ref().and_then(|offset| Some(offset.get(TABLE_ID)?.as_str()?.to_owned()));
            let position = match stored.filter(|offset| !offset.is_empty()) {
                Some(stored) => Position::read(&stored),
                None => first_position(config, by_id, by_timestamp, database).await?,
            };

            Ok(Self {
                query: Query {
                    name: if let QuerySource::Table(table) = &source {
                        Some(table.name.clone())
                    } else {
                        None
                    },
                    timestamp_columns: timestamp_columns.clone(),
                    reading: ReadOptions::of(config)?,
                    warnings: config.warnings().clone(),
                    batch: config.size("batch.max.rows"),
                    ..Query::default()
                },
                context: context.clone(),
                base,
                suffix: config.string("query.suffix").to_owned(),
                topic: topic.into(),
                id,
                timestamp_columns,
                formatter,
                delay_ms: config.int("timestamp.delay.interval.ms"),
                source_partition: Arc::new(partition),
                identity,
                low_ids: LowIds::default(),
                table: match source {
                    QuerySource::Table(table) if by_id && !by_timestamp => Some(table),
                    _ => None,
                },
                position,
                due: Instant::now(),
                reading: None,
                schema: None,
            })
        })
    }

    /// Returns whether a result set is open.
    pub(super) fn is_reading(&self) -> bool {
        self.reading.is_some()
    }

    pub(super) fn progress(&self) -> Option<connect::Progress> {
        let open = self.reading.as_ref()?;
        Some(connect::Progress { what: format!("rows for {}", self.topic), done: open.done, total: None })
    }

    /// Returns the next records of the result set, or `None` at its end.
    ///
    /// Boxed to compile faster: see [`BoxFuture`].
    pub(super) fn next<'a>(
        &'a mut self,
        database: &'a mut dyn Database,
    ) -> BoxFuture<'a, Result<Option<Vec<SourceRecord>>>> {
        Box::pin(async move {
            let mut open = match self.reading.take() {
                Some(open) => open,
                None => self.run_query(database).await?,
            };
            // In timestamp mode, only the next row shows whether this is the last with its timestamp.
            let by_timestamp_only = self.id.is_none() && !self.timestamp_columns.is_empty();
            let (rows, ended) = loop {
                let received = open.rows.batches.recv().await.transpose()?;
                let ended = received.is_none();
                let mut rows: Vec<Row> =
                    open.held.take().into_iter().chain(received.into_iter().flatten()).collect();
                if by_timestamp_only && !ended {
                    open.held = rows.pop();
                }
                if ended || !rows.is_empty() {
                    break (rows, ended);
                }
            };

            if ended && rows.is_empty() {
                if self.position == Position::default() && open.done > 0 {
                    // Bulk mode has no position. The empty offset marks the end of a pass, where a transaction can
                    // commit.
                    self.context.advance(self.source_partition.clone(), OffsetMap::new());
                }

                // If the query has returned nothing, new rows may have ids below the offset, as after `TRUNCATE …
                // RESTART IDENTITY`. `check_ids` notices that.
                if open.done == 0 {
                    self.check_ids(database).await?;
                }
                return Ok(None);
            }

            let next = open.held.as_ref().and_then(|row| row.timestamp);
            let mut records = Vec::with_capacity(rows.len());
            let mut rows = rows.into_iter().peekable();

            // `skipped_to` is the offset after rejected rows that no record follows, which has to be stored on its own.
            let (mut position, mut skipped_to) = (self.position, None);
            while let Some(mut row) = rows.next() {
                let following = rows.peek().map_or(next, |row| row.timestamp);
                let is_last_of_timestamp = !by_timestamp_only || following != row.timestamp;
                if is_last_of_timestamp {
                    position = self.position_after(position, &row, open.id)?;
                }
                let mut source_offset = position.write().filter(|_| is_last_of_timestamp);
                // The table's identity goes only into a poll's last offset, because the worker stores only that one.
                if let (Some(offset), Some(identity), None) =
                    (&mut source_offset, &self.identity, rows.peek())
                {
                    offset.insert(TABLE_ID.to_owned(), identity.as_str().into());
                }

                let error = row.error.take();
                let value = SchemaAndValue::from(Struct::of(open.rows.schema.clone(), row.values)?);
                let record = ConnectRecord::new(self.topic.clone(), value);
                if let Some(error) = error {
                    self.context.reject(record, error.within(format!("a row for {}", self.topic)))?;
                    skipped_to = source_offset.or(skipped_to);
                } else {
                    records.push(SourceRecord {
                        record,
                        source_partition: self.source_partition.clone(),
                        source_offset,
                    });
                    skipped_to = None;
                }
            }

            if let Some(offset) = skipped_to {
                self.context.advance(self.source_partition.clone(), offset);
            }
            // Advance only now, when nothing can fail before the records are returned.
            self.position = position;

            // `low_ids` tracks such rows below the offset, and starts over once the query returns rows.
            self.low_ids.reset(&self.query.warnings);
            open.done += records.len() as u64;
            if !ended {
                self.reading = Some(open);
            }
            Ok(Some(records))
        })
    }

    /// Notices new rows whose ids are not above the offset, as after `TRUNCATE … RESTART IDENTITY`.
    async fn check_ids(&mut self, database: &mut dyn Database) -> Result<()> {
        let (Some(table), Some(id), Some(offset)) = (&self.table, &self.id, self.position.id) else {
            return Ok(());
        };
        if !self.low_ids.is_due() {
            return Ok(());
        }

        let id = self.formatter.name(id);
        let sql = format!(
            "SELECT {id} FROM {} WHERE {id} IS NOT NULL ORDER BY {id} DESC LIMIT 1",
            self.formatter.table(table)
        );
        let mut rows = database.select(Query { sql, name: None, ..self.query.clone() }).await?;
        let mut highest = None;
        while let Some(batch) = rows.batches.recv().await {
            highest = highest.or(batch?.first().and_then(|row| whole_number(row.values.first()?)));
        }
        self.low_ids.observe(table, highest, offset, &self.query.warnings);
        Ok(())
    }

    /// Starts the query for the rows after the position. Fails if the table is not the one that the offset belongs to.
    async fn run_query(&mut self, database: &mut dyn Database) -> Result<OpenResultSet> {
        if let Some(table) = &self.table
            && let Some(current) = database.table_identity(table).await?
            && *self.identity.get_or_insert_with(|| current.clone()) != current
        {
            return Err(Error::fatal(format!(
                "{table} is not the table that the offset belongs to: it was recreated, restored or moved. Stop the connector, and set the offset to continue there, or reset it to read all rows"
            )));
        }

        let now = if self.timestamp_columns.is_empty() { 0 } else { database.now().await? };
        self.query.sql = self.sql(now.saturating_sub(self.delay_ms.saturating_mul(1000)));
        let mut rows = database.select(self.query.clone()).await?;

        match &self.schema {
            Some(known) if **known == *rows.schema => rows.schema = known.clone(),
            _ => self.schema = Some(rows.schema.clone()),
        }
        let names: Vec<_> = rows.schema.fields().iter().map(|(name, _)| &**name).collect();
        let id = match &self.id {
            Some(id) => column_indexes(std::slice::from_ref(id), &names)?.pop(),
            None => None,
        };
        Ok(OpenResultSet { rows, id, held: None, done: 0 })
    }

    /// Returns the query for rows after the position and before the timestamp `end`.
    fn sql(&self, end: i64) -> String {
        let mut sql = self.base.clone();
        let id = self.id.as_ref().map(|id| self.formatter.name(id));
        let last_id = self.position.id.unwrap_or(-1);
        if self.timestamp_columns.is_empty() {
            if let Some(id) = id {
                sql.push_str(&format!(" WHERE {id} > {last_id} ORDER BY {id} ASC"));
            }
        } else {
            let timestamp = self.formatter.timestamp_expression(&self.timestamp_columns);
            let (begin, end) = (
                self.formatter.timestamp(self.position.timestamp.unwrap_or(0)),
                self.formatter.timestamp(end),
            );
            sql.push_str(&match id {
                Some(id) => format!(
                    " WHERE {timestamp} < {end} AND (({timestamp} = {begin} AND {id} > {last_id}) OR {timestamp} > {begin}) \
                     ORDER BY {timestamp},{id} ASC"
                ),
                None => format!(" WHERE {timestamp} > {begin} AND {timestamp} < {end} ORDER BY {timestamp} ASC"),
            });
        }

        if !self.suffix.is_empty() {
            sql.push(' ');
            sql.push_str(&self.suffix);
        }
        sql
    }

    fn position_after(&self, before: Position, row: &Row, id: Option<usize>) -> Result<Position> {
        let id = id.map(|id| {
            whole_number(&row.values[id]).ok_or_else(|| {
                Error::fatal(format!(
                    "{} is not an integer that can serve as an offset: {}",
                    self.id.as_deref().unwrap_or_default(),
                    row.values[id]
                ))
            })
        });
        Ok(Position { id: id.transpose()?.or(before.id), timestamp: row.timestamp.or(before.timestamp) })
    }
}

fn whole_number(value: &Value) -> Option<i64> {
    match value {
        Value::Decimal(number) => i64::try_from(number.rescaled(0)?.unscaled).ok(),
        Value::String(text) => text.parse().ok(),
        Value::Float64(number) if number.fract() == 0.0 => Some(*number as i64),
        other => other.as_i64(),
    }
}

impl Position {
    /// Returns the source offset. Like `java.sql.Timestamp`, it has milliseconds and the nanoseconds of the
    /// second.
    fn write(self) -> Option<OffsetMap> {
        let mut offset = OffsetMap::new();
        if let Some(id) = self.id {
            offset.insert(INCREMENTING.to_owned(), id.into());
        }
        if let Some(micros) = self.timestamp {
            offset.insert(TIMESTAMP.to_owned(), micros.div_euclid(1000).into());
            offset.insert(NANOS.to_owned(), (micros.rem_euclid(1_000_000) * 1000).into());
        }
        (!offset.is_empty()).then_some(offset)
    }

    fn read(offset: &OffsetMap) -> Self {
        let number = |name: &str| offset.get(name).and_then(serde_json::Value::as_i64);
        let timestamp = number(TIMESTAMP).map(|ms| match number(NANOS) {
            Some(nanos) => ms.div_euclid(1000) * 1_000_000 + nanos / 1000,
            None => ms.saturating_mul(1000),
        });
        Self { id: number(INCREMENTING), timestamp }
    }
}

/// Validates an offset that a user wants to set.
pub(super) fn check_offset(partition: &OffsetMap, offset: Option<&OffsetMap>) -> Result<()> {
    if !["table", "query"].iter().any(|name| partition.contains_key(*name)) {
        return Err(Error::fatal("Partition objects should contain the key 'table' or 'query'"));
    }
    for (name, value) in offset.into_iter().flatten() {
        if ![INCREMENTING, TIMESTAMP, NANOS].contains(&name.as_str()) || !value.is_i64() {
            return Err(Error::fatal(format!(
                "An offset may have the integers '{INCREMENTING}', '{TIMESTAMP}' and '{NANOS}', and not '{name}': {value}"
            )));
        }
    }
    Ok(())
}

/// Returns the position of a querier that has no stored offset.
async fn first_position(
    config: &Config,
    by_id: bool,
    by_timestamp: bool,
    database: &mut dyn Database,
) -> Result<Position> {
    let id = by_id.then(|| config.int("incrementing.initial"));
    let given = config.originals().contains_key("timestamp.initial").then(|| config.int("timestamp.initial"));
    let timestamp = match given {
        _ if !by_timestamp => None,
        Some(-1) => Some(database.now().await?),
        given => Some(given.unwrap_or(0).saturating_mul(1000)),
    };
    Ok(Position { id, timestamp })
}

/// Finds the incrementing column, and checks that the mode's columns cannot miss rows.
///
/// `id` is `None` if the mode has no incrementing column, and empty if the column is to be detected. It gets the
/// column's exact name. `never_null` is `validate.non.null`.
async fn check_columns(
    table: &TableId,
    id: &mut Option<String>,
    timestamp_columns: &[String],
    never_null: bool,
    database: &mut dyn Database,
) -> Result<()> {
    if id.is_none() && timestamp_columns.is_empty() {
        return Ok(());
    }
    let columns = database.columns(table).await?;
    let find = |name: &str| {
        let exact = columns.iter().find(|column| column.name == name);
        let column = exact.or_else(|| columns.iter().find(|column| column.name.eq_ignore_ascii_case(name)));
        column.ok_or_else(|| {
            let all: Vec<_> = columns.iter().map(|column| &*column.name).collect();
            Error::fatal(format!("{table} has no column {name}; it has {}", all.join(", ")))
        })
    };

    if let Some(id) = id {
        let column = match id.as_str() {
            "" => columns.iter().find(|column| column.is_auto_increment).ok_or_else(|| {
                Error::config(format!(
                    "{table} has no auto-incrementing column: name one in incrementing.column.name"
                ))
            })?,
            name => find(name)?,
        };
        if never_null && column.nullable {
            return Err(Error::config(format!(
                "{} of {table} may be null, and such rows would never be read: declare it NOT NULL, or set validate.non.null=false",
                column.name
            )));
        }
        id.clone_from(&column.name);
    }

    // A row's timestamp is the first of these columns that is not null, so one NOT NULL column is enough.
    let mut nullable = !timestamp_columns.is_empty();
    for name in timestamp_columns {
        nullable &= find(name)?.nullable;
    }
    if never_null && nullable {
        return Err(Error::config(format!(
            "{} of {table} may be null, and such rows would never be read: declare one NOT NULL, or set validate.non.null=false",
            timestamp_columns.join(" and ")
        )));
    }
    Ok(())
}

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
use crate::jdbc::database::{Database, Query, Row, Rows, TableId, places};
use crate::jdbc::dialect::Writing;
use crate::jdbc::types::Reading;

/// A table or the custom query.
pub(super) enum What {
    Table(TableId),
    Query(String),
}

/// The last incrementing value and timestamp that were read. The mode decides which are used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Position {
    id: Option<i64>,
    /// In microseconds.
    moment: Option<i64>,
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
            .split(|one: char| !one.is_alphabetic())
            .any(|word| matches!(word, "limit" | "fetch"))
}

pub(super) struct Querier {
    context: SourceTaskContext,
    base: String,
    suffix: String,
    topic: Arc<str>,
    /// The incrementing column, if the mode has one.
    id: Option<String>,
    /// The timestamp columns, if the mode has them.
    moments: Vec<String>,
    query: Query,
    writing: Writing,
    delay_ms: i64,
    source_partition: Arc<OffsetMap>,
    position: Position,
    /// The table whose ids alone are the position, and its identity once that is known.
    table: Option<TableId>,
    identity: Option<String>,
    low_ids: LowIds,
    /// When to read next.
    pub(super) due: Instant,
    reading: Option<Open>,
    /// The schema of the last result set. The same `Arc` is reused while the table is unchanged.
    schema: Option<SchemaRef>,
}

/// An open result set.
struct Open {
    rows: Rows,
    id: Option<usize>,
    /// The last row, held back until it is known whether the next one has the same timestamp.
    held: Option<Row>,
    done: u64,
}

impl Querier {
    pub(super) async fn new(
        what: What,
        config: &Config,
        mut writing: Writing,
        context: &SourceTaskContext,
        database: &mut dyn Database,
    ) -> Result<Self> {
        let mode = config.string("mode");
        if limit_loses_rows(mode, config.string("query.suffix")) {
            return Err(Error::config(LIMIT_LOSES_ROWS));
        }
        let (by_id, by_moment) = (mode.contains("incrementing"), mode.contains("timestamp"));
        let moments = if by_moment { config.list("timestamp.column.name").to_vec() } else { Vec::new() };
        let mut id = by_id.then(|| config.string("incrementing.column.name").to_owned());
        let prefix = config.string("topic.prefix");
        let mut old = None;
        let (base, topic, partition) = match &what {
            What::Query(query) => (
                query.trim_end().trim_end_matches(';').to_owned(),
                prefix.to_owned(),
                OffsetMap::from_iter([("query".to_owned(), "query".into())]),
            ),
            What::Table(table) => {
                check_columns(table, &mut id, &moments, config.boolean("validate.non.null"), database)
                    .await?;
                old = Some(OffsetMap::from_iter([("table".to_owned(), table.name.as_str().into())]));
                let partition = [("protocol", "1".to_owned()), ("table", table.to_string())];
                let partition = partition.map(|(name, value)| (name.to_owned(), value.into()));
                (
                    format!("SELECT * FROM {}", writing.table(table)),
                    super::tables::topic(config, table),
                    partition.into_iter().collect(),
                )
            }
        };
        if topic.is_empty() {
            return Err(Error::config("topic.prefix is empty: with a query it is the name of the topic"));
        }
        // Fall back to the legacy source partition, which has only the table's name and no `protocol`.
        let stored = context.offset(&partition).or_else(|| context.offset(&old?));
        if database.compares_in_utc(&base, &moments).await? {
            writing.zone = crate::common::sql_datetime::Zone::default();
        }
        let identity = stored.as_ref().and_then(|offset| Some(offset.get(TABLE_ID)?.as_str()?.to_owned()));
        let position = match stored.filter(|offset| !offset.is_empty()) {
            Some(stored) => Position::read(&stored),
            None => first_position(config, by_id, by_moment, database).await?,
        };
        Ok(Self {
            query: Query {
                name: if let What::Table(table) = &what { Some(table.name.clone()) } else { None },
                moments: moments.clone(),
                reading: Reading::of(config)?,
                warnings: config.warnings().clone(),
                batch: config.size("batch.max.rows"),
                ..Query::default()
            },
            context: context.clone(),
            base,
            suffix: config.string("query.suffix").to_owned(),
            topic: topic.into(),
            id,
            moments,
            writing,
            delay_ms: config.int("timestamp.delay.interval.ms"),
            source_partition: Arc::new(partition),
            identity,
            low_ids: LowIds::default(),
            table: match what {
                What::Table(table) if by_id && !by_moment => Some(table),
                _ => None,
            },
            position,
            due: Instant::now(),
            reading: None,
            schema: None,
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
    pub(super) async fn next(&mut self, database: &mut dyn Database) -> Result<Option<Vec<SourceRecord>>> {
        let mut open = match self.reading.take() {
            Some(open) => open,
            None => self.ask(database).await?,
        };
        // In timestamp mode, only the next row shows whether this is the last with its timestamp.
        let alone = self.id.is_none() && !self.moments.is_empty();
        let (rows, ended) = loop {
            let received = open.rows.batches.recv().await.transpose()?;
            let ended = received.is_none();
            let mut rows: Vec<Row> =
                open.held.take().into_iter().chain(received.into_iter().flatten()).collect();
            if alone && !ended {
                open.held = rows.pop();
            }
            if ended || !rows.is_empty() {
                break (rows, ended);
            }
        };
        if ended && rows.is_empty() {
            if self.position == Position::default() && open.done > 0 {
                // Bulk mode has no position. The empty offset marks the end of a pass, where a transaction can commit.
                self.context.advance(self.source_partition.clone(), OffsetMap::new());
            }
            if open.done == 0 {
                self.check_ids(database).await?;
            }
            return Ok(None);
        }
        let next = open.held.as_ref().and_then(|row| row.moment);
        let mut records = Vec::with_capacity(rows.len());
        let mut rows = rows.into_iter().peekable();
        let (mut position, mut skipped_to) = (self.position, None);
        while let Some(mut row) = rows.next() {
            let following = rows.peek().map_or(next, |row| row.moment);
            let last_of_moment = !alone || following != row.moment;
            if last_of_moment {
                position = self.position_after(position, &row, open.id)?;
            }
            let mut source_offset = position.write().filter(|_| last_of_moment);
            // The worker stores only a poll's last offset.
            if let (Some(offset), Some(identity), None) = (&mut source_offset, &self.identity, rows.peek()) {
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
        self.low_ids.reset(&self.query.warnings);
        open.done += records.len() as u64;
        if !ended {
            self.reading = Some(open);
        }
        Ok(Some(records))
    }

    /// Notices new rows whose ids are not above the offset, as after `TRUNCATE … RESTART IDENTITY`.
    async fn check_ids(&mut self, database: &mut dyn Database) -> Result<()> {
        let (Some(table), Some(id), Some(offset)) = (&self.table, &self.id, self.position.id) else {
            return Ok(());
        };
        if !self.low_ids.is_due() {
            return Ok(());
        }
        let id = self.writing.name(id);
        let sql = format!(
            "SELECT {id} FROM {} WHERE {id} IS NOT NULL ORDER BY {id} DESC LIMIT 1",
            self.writing.table(table)
        );
        let mut rows = database.select(Query { sql, name: None, ..self.query.clone() }).await?;
        let mut highest = None;
        while let Some(batch) = rows.batches.recv().await {
            highest = highest.or(batch?.first().and_then(|row| whole_number(row.values.first()?)));
        }
        self.low_ids.observe(table, highest, offset, &self.query.warnings);
        Ok(())
    }

    async fn ask(&mut self, database: &mut dyn Database) -> Result<Open> {
        if let Some(table) = &self.table
            && let Some(current) = database.table_identity(table).await?
            && *self.identity.get_or_insert_with(|| current.clone()) != current
        {
            return Err(Error::fatal(format!(
                "{table} is not the table that the offset belongs to: it was recreated, restored or moved. Stop the connector, and set the offset to continue there, or reset it to read all rows"
            )));
        }
        let now = if self.moments.is_empty() { 0 } else { database.now().await? };
        self.query.sql = self.sql(now.saturating_sub(self.delay_ms.saturating_mul(1000)));
        let mut rows = database.select(self.query.clone()).await?;
        match &self.schema {
            Some(known) if **known == *rows.schema => rows.schema = known.clone(),
            _ => self.schema = Some(rows.schema.clone()),
        }
        let names: Vec<_> = rows.schema.fields().iter().map(|(name, _)| &**name).collect();
        let id = match &self.id {
            Some(id) => places(std::slice::from_ref(id), &names)?.pop(),
            None => None,
        };
        Ok(Open { rows, id, held: None, done: 0 })
    }

    /// Returns the query for rows after the position and before the timestamp `end`.
    fn sql(&self, end: i64) -> String {
        let mut sql = self.base.clone();
        let id = self.id.as_ref().map(|id| self.writing.name(id));
        let last_id = self.position.id.unwrap_or(-1);
        if self.moments.is_empty() {
            if let Some(id) = id {
                sql.push_str(&format!(" WHERE {id} > {last_id} ORDER BY {id} ASC"));
            }
        } else {
            let moment = self.writing.moment_of(&self.moments);
            let (begin, end) =
                (self.writing.moment(self.position.moment.unwrap_or(0)), self.writing.moment(end));
            sql.push_str(&match id {
                Some(id) => format!(
                    " WHERE {moment} < {end} AND (({moment} = {begin} AND {id} > {last_id}) OR {moment} > {begin}) \
                     ORDER BY {moment},{id} ASC"
                ),
                None => format!(" WHERE {moment} > {begin} AND {moment} < {end} ORDER BY {moment} ASC"),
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
        Ok(Position { id: id.transpose()?.or(before.id), moment: row.moment.or(before.moment) })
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
        if let Some(micros) = self.moment {
            offset.insert(TIMESTAMP.to_owned(), micros.div_euclid(1000).into());
            offset.insert(NANOS.to_owned(), (micros.rem_euclid(1_000_000) * 1000).into());
        }
        (!offset.is_empty()).then_some(offset)
    }

    fn read(offset: &OffsetMap) -> Self {
        let number = |name: &str| offset.get(name).and_then(serde_json::Value::as_i64);
        let moment = number(TIMESTAMP).map(|ms| match number(NANOS) {
            Some(nanos) => ms.div_euclid(1000) * 1_000_000 + nanos / 1000,
            None => ms.saturating_mul(1000),
        });
        Self { id: number(INCREMENTING), moment }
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

async fn first_position(
    config: &Config,
    by_id: bool,
    by_moment: bool,
    database: &mut dyn Database,
) -> Result<Position> {
    let id = by_id.then(|| config.int("incrementing.initial"));
    let given = config.originals().contains_key("timestamp.initial").then(|| config.int("timestamp.initial"));
    let moment = match given {
        _ if !by_moment => None,
        Some(-1) => Some(database.now().await?),
        given => Some(given.unwrap_or(0).saturating_mul(1000)),
    };
    Ok(Position { id, moment })
}

/// Finds the incrementing column, and checks that the mode's columns cannot miss rows.
async fn check_columns(
    table: &TableId,
    id: &mut Option<String>,
    moments: &[String],
    never_null: bool,
    database: &mut dyn Database,
) -> Result<()> {
    if id.is_none() && moments.is_empty() {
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
            "" => columns.iter().find(|column| column.automatic).ok_or_else(|| {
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
    let mut nullable = !moments.is_empty();
    for name in moments {
        nullable &= find(name)?.nullable;
    }
    if never_null && nullable {
        return Err(Error::config(format!(
            "{} of {table} may be null, and such rows would never be read: declare one NOT NULL, or set validate.non.null=false",
            moments.join(" and ")
        )));
    }
    Ok(())
}

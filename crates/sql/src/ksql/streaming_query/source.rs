//! The source of a query: converts a topic's records to rows, including headers and pseudocolumns.
//!
//! ```text
//! row   values … | headers … | ROWTIME ROWPARTITION ROWOFFSET [WINDOWSTART WINDOWEND] | keys …
//! ```

use std::sync::Arc;

use bytes::Bytes;
use formats::schema_id;
use streams::{
    BoxError, Consumed, KStream, Processor, ProcessorContext, Record, RecordHeader, Serde, SerdeRef,
    TimestampExtractor, Untimed,
};

use super::partitioning::Partitioning;
use super::placement::{Check, Placement};
use super::plan::{Changes, Node, Output, Time};
use super::repartition::NULL_VALUE;
use super::topology::Builder;
use super::{Guard, KeyColumn, Part, Planner, Relation, Scope, Slot};
use crate::data::schema::{PSEUDO, Role, Schema};
use crate::data::time::Pattern;
use crate::data::value::{Key, Row, Span, Value};
use crate::data::zone::UTC;
use crate::error::{Error, Result};
use crate::ksql::catalog::{Source, TimestampColumn, Windowing};
use crate::processing_errors::Problems;
use crate::record_formats::{Codec, DeleteMarker, prefixed};
use crate::syntax::expression::Expression;
use crate::syntax::statement::{Kind, Query, SelectItem};

const NULL_KEY: &str = "a record of a table is left out, because its key is null";

/// The serde for a topic's keys, including any window suffix.
pub(crate) struct KeySerde {
    codec: Box<dyn Codec>,
    windowing: Option<Windowing>,
    /// Overrides the window size, so that windows of different sizes with the same start match in a join.
    size: Option<i64>,
}

/// The size in bytes of a window's start or end in a serialized key.
const TIME: usize = 8;

impl KeySerde {
    fn suffix(&self) -> usize {
        Windowing::bytes(self.windowing)
    }
}

impl Serde<Key> for KeySerde {
    fn serialize(&self, _topic: &str, key: &Key) -> Result<Bytes, BoxError> {
        let bytes = self.codec.write(&key.columns)?.unwrap_or_default();
        let (Some(windowing), Some(Span { start, end })) = (self.windowing, key.window) else {
            return Ok(bytes);
        };
        let end = if windowing == Windowing::Session { &end.to_be_bytes()[..] } else { &[] };
        Ok([&bytes[..], end, &start.to_be_bytes()].concat().into())
    }

    fn deserialize(&self, _topic: &str, bytes: &Bytes) -> Result<Key, BoxError> {
        if self.windowing.is_none() {
            return Ok(Key { columns: self.codec.read(bytes)?, window: None });
        }
        let split = bytes.len().checked_sub(self.suffix()).ok_or("a windowed key without its window")?;
        let number = |at: usize| bytes[at..].first_chunk().map_or(0, |bytes| i64::from_be_bytes(*bytes));
        let window = self.windowing.map(|windowing| match windowing {
            Windowing::Session => Span { start: number(split + TIME), end: number(split) },
            Windowing::Time { size, .. } => {
                let start = number(split);
                Span { start, end: start.saturating_add(self.size.unwrap_or(size)) }
            }
        });
        Ok(Key { columns: self.codec.read(&bytes.slice(..split))?, window })
    }

    fn deserialize_with_schema_id(
        &self,
        topic: &str,
        bytes: &Bytes,
        header: Option<&[u8]>,
    ) -> Result<Key, BoxError> {
        self.deserialize(topic, &*prefixed(&*self.codec, bytes, header)?)
    }

    fn drops_schema_id_header(&self) -> bool {
        !self.codec.is_verbatim()
    }

    fn is_null(&self, key: &Key) -> bool {
        key.window.is_none() && self.codec.is_null(&key.columns)
    }

    fn partitioned_by<'a>(&self, key: &'a [u8]) -> &'a [u8] {
        &key[..key.len().saturating_sub(self.suffix())]
    }
}

/// The serde for a topic's values: the codec, and which columns to build when reading (see [`Codec::read_used`]).
struct RowSerde(Box<dyn Codec>, Vec<bool>);

impl Serde<Row> for RowSerde {
    fn serialize(&self, _topic: &str, row: &Row) -> Result<Bytes, BoxError> {
        Ok(self.0.write_transient(&row.0)?.unwrap_or_default())
    }

    fn deserialize(&self, _topic: &str, bytes: &Bytes) -> Result<Row, BoxError> {
        let mut values = Vec::new();
        self.0.read_used(bytes, &self.1, &mut values)?;
        Ok(Row(values))
    }

    fn deserialize_with_schema_id(
        &self,
        topic: &str,
        bytes: &Bytes,
        header: Option<&[u8]>,
    ) -> Result<Row, BoxError> {
        self.deserialize(topic, &*prefixed(&*self.0, bytes, header)?)
    }

    fn drops_schema_id_header(&self) -> bool {
        !self.0.is_verbatim()
    }

    fn is_null(&self, row: &Row) -> bool {
        self.0.is_null(&row.0)
    }
}

/// Returns the serde for a source's keys.
pub(crate) fn key_serde(source: &Source, size: Option<i64>) -> Result<SerdeRef<Key>> {
    let codec = source.codec(true)?;
    Ok(Arc::new(KeySerde { codec, windowing: source.windowing, size }))
}

/// Returns the serde for a source's values.
pub(crate) fn row_serde(source: &Source) -> Result<SerdeRef<Row>> {
    Ok(Arc::new(RowSerde(source.codec(false)?, Vec::new())))
}

/// Extracts a record's timestamp from one of its columns.
pub(crate) struct TimeOf {
    format: Option<String>,
    place: usize,
    is_key: bool,
}

impl TimeOf {
    pub(crate) fn new(column: &TimestampColumn, schema: &Schema) -> Result<Self> {
        let place = |columns: Vec<crate::data::types::Field>| {
            columns.iter().position(|field| field.name == column.column)
        };
        let found = place(schema.values()).map(|place| (place, false));
        let found = found.or_else(|| place(schema.keys()).map(|place| (place, true)));
        let (place, is_key) =
            found.ok_or_else(|| Error::statement("the timestamp column is not a key or value column"))?;
        Ok(Self { format: column.format.clone(), place, is_key })
    }

    /// Returns the timestamp, or a negative number if there is none.
    pub(crate) fn find(&self, key: Option<&Key>, row: Option<&Row>) -> i64 {
        let columns = if self.is_key { key.map(|key| &key.columns) } else { row.map(|row| &row.0) };
        match (columns.and_then(|columns| columns.get(self.place)), &self.format) {
            (Some(Value::String(text)), Some(format)) => {
                let read = || Pattern::of(format)?.read(text)?.moment(UTC);
                read().unwrap_or(-1)
            }
            (Some(value), _) => value.as_i64().unwrap_or(-1),
            (None, _) => -1,
        }
    }
}

/// Timestamps that were probably meant as seconds. As seconds these are the years 2001 to 2096, and as milliseconds
/// some weeks of 1970.
const LIKELY_SECONDS: std::ops::Range<i64> = 1_000_000_000..4_000_000_000;

/// How a record becomes a row with all columns.
pub(crate) struct Columns {
    /// The origin of each non-key column: the value or the headers.
    roles: Vec<Role>,
    window_size: Option<i64>,
    is_windowed: bool,
    keys: usize,
    is_table: bool,
    /// Set if the values are change events.
    delete_marker: Option<DeleteMarker>,
    pub(super) counts_null_values: bool,
}

/// A record's metadata.
#[derive(Clone, Copy)]
pub(crate) struct Place<'a> {
    pub(crate) timestamp: i64,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) headers: &'a [RecordHeader],
}

impl<'a> Place<'a> {
    /// The value of the header that holds the key's schema id.
    pub(crate) fn key_id_header(&self) -> Option<&'a [u8]> {
        schema_id::Part::Key.header(self.headers)
    }

    /// The value of the header that holds the value's schema id.
    pub(crate) fn value_id_header(&self) -> Option<&'a [u8]> {
        schema_id::Part::Value.header(self.headers)
    }
}

impl Columns {
    /// Returns what completes a source's rows, the slots of those rows under the name `alias`, and the key columns.
    pub(crate) fn of(source: &Source, alias: &str) -> (Self, Scope, Vec<KeyColumn>) {
        let others = source.schema.0.iter().filter(|column| column.role != Role::Key);
        let slot = |name: &str, kind: &crate::data::types::SqlType, part: Part| Slot {
            source: Some(alias.to_owned()),
            name: name.to_owned(),
            kind: kind.clone(),
            part,
        };
        let mut scope: Vec<Slot> =
            others.clone().map(|column| slot(&column.name, &column.kind, Part::Value)).collect();

        // The last two pseudocolumns are the window bounds.
        let pseudo = if source.windowing.is_some() { &PSEUDO[..] } else { &PSEUDO[..3] };
        scope.extend(pseudo.iter().map(|(name, kind)| slot(name, kind, Part::Pseudo)));
        let first_key = scope.len();
        let keys = source.schema.keys();
        scope.extend(keys.iter().map(|key| slot(&key.name, &key.kind, Part::Key)));

        let window_size = match source.windowing {
            Some(Windowing::Time { size, .. }) => Some(size),
            _ => None,
        };
        let delete_marker = DeleteMarker { columns: source.schema.values().len() };
        let columns = Self {
            roles: others.map(|column| column.role.clone()).collect(),
            window_size,
            is_windowed: source.windowing.is_some(),
            keys: keys.len(),
            is_table: source.kind == Kind::Table,
            delete_marker: source.value.envelopes.is_change_event.then_some(delete_marker),
            counts_null_values: false,
        };
        let key = |(place, key): (usize, crate::data::types::Field)| {
            KeyColumn::new(Expression::Slot(first_key + place), key.kind)
        };
        (columns, Scope(scope), keys.into_iter().enumerate().map(key).collect())
    }

    /// Adds the other columns to `all`, which holds those of the record's value.
    pub(crate) fn complete(&self, all: &mut Vec<Value>, key: Option<&Key>, place: &Place<'_>) {
        for (index, role) in self.roles.iter().enumerate() {
            match role {
                Role::Headers => all.insert(index, Self::all_headers(place.headers)),
                Role::Header(name) => all.insert(index, Self::header(place.headers, name)),
                Role::Key | Role::Value if index == all.len() => all.push(Value::Null),
                Role::Key | Role::Value => {}
            }
        }
        all.truncate(self.roles.len());

        all.push(Value::Bigint(place.timestamp));
        all.push(Value::Integer(place.partition));
        all.push(Value::Bigint(place.offset));
        if self.is_windowed {
            let window = key.and_then(|key| key.window);
            let end =
                |window: Span| self.window_size.map_or(window.end, |size| window.start.saturating_add(size));
            all.push(window.map_or(Value::Null, |window| Value::Bigint(window.start)));
            all.push(window.map_or(Value::Null, |window| Value::Bigint(end(window))));
        }
        match key {
            Some(key) => all.extend(key.columns.iter().cloned()),
            None => all.resize(all.len() + self.keys, Value::Null),
        }
    }

    fn header(headers: &[RecordHeader], name: &str) -> Value {
        let found = headers.iter().rfind(|header| header.key == name.as_bytes());
        found.and_then(|header| header.value.clone()).map_or(Value::Null, Value::Bytes)
    }

    fn all_headers(headers: &[RecordHeader]) -> Value {
        let to_struct = |header: &RecordHeader| {
            let value = header.value.clone().map_or(Value::Null, Value::Bytes);
            Value::Struct([Value::text(String::from_utf8_lossy(&header.key)), value].into())
        };
        Value::Array(headers.iter().map(to_struct).collect())
    }
}

/// The processor that completes each row with its headers, pseudocolumns and key columns.
struct AddColumns {
    columns: Arc<Columns>,
    /// The check of each record's key and partition. `None` for the result of a subquery.
    check: Option<Check>,
    problems: Arc<Problems>,
    buffer: Row,
}

impl Processor<Key, Row, Key, Row> for AddColumns {
    fn process(
        &mut self,
        record: Record<'_, Key, Row>,
        context: &mut ProcessorContext<'_, Key, Row>,
    ) -> Result<(), BoxError> {
        // These records are only reported here, because their timestamps still count. Later steps drop them.
        if self.columns.is_table && record.key.is_none() {
            self.problems.add(NULL_KEY.to_owned());
        } else if self.columns.counts_null_values && record.value.is_none() {
            self.problems.add(NULL_VALUE.to_owned());
        }

        let Some(row) = record.value else { return context.forward(record) };

        // The serde returns a marker row for the change event of a deletion, which becomes a tombstone here.
        if self.columns.delete_marker.is_some_and(|marker| marker.matches(&row.0)) {
            return context.forward(Record { value: None, ..record });
        }

        // Only the result of a subquery has no `check`. Its projection marks the rows that have exceeded their budget
        // as skipped.
        if self.check.is_none() && super::projection::is_skipped(row) {
            return Ok(());
        }

        let (partition, offset) =
            context.record_metadata().map_or((0, 0), |(_, partition, offset)| (partition, offset));

        // The serdes may drop a header with a schema id from the record. The header columns show the headers as they
        // were before that.
        let headers = context.original_headers().unwrap_or(record.headers);
        let place = Place { timestamp: record.timestamp, partition, offset, headers };
        if let Some(check) = &self.check {
            check(record.key, partition);
        }
        let all = &mut self.buffer;
        all.0.extend_from_slice(&row.0);
        self.columns.complete(&mut all.0, record.key, &place);
        let forwarded = context.forward(record.with_value(&*all));
        all.0.clear();
        forwarded
    }
}

/// Returns which value columns of `source` a query reads. The list is empty, which stands for all columns, if whole
/// rows may be stored.
pub(super) fn used_columns(query: &Query, source: &Source) -> Vec<bool> {
    if source.kind == Kind::Table || !query.joins.is_empty() || !query.named.is_empty() {
        return Vec::new();
    }

    let mut expressions: Vec<_> = [&query.filter, &query.having].into_iter().flatten().collect();
    expressions.extend([&query.group_by, &query.partition_by].into_iter().flatten().flatten());
    for item in &query.select {
        match item {
            SelectItem::All { .. } => return Vec::new(),
            SelectItem::AllFields { value } | SelectItem::One { value, .. } => expressions.push(value),
        }
    }

    let is_used = |column: &str| {
        let is_column = |part: &Expression| matches!(part, Expression::Column { name, .. } if name == column);
        source.timestamp.as_ref().is_some_and(|time| time.column == column)
            || expressions.iter().any(|expression| expression.any(&is_column))
    };
    source.schema.values().iter().map(|column| is_used(&column.name)).collect()
}

/// Reads the topic of a source.
pub(super) struct Scan {
    source: Arc<Source>,
    pub(super) columns: Columns,
    used_columns: Vec<bool>,
    /// The window size of the source that this source will be joined with.
    window_size: Option<i64>,
    check: Check,
}

impl Planner<'_> {
    /// Returns the records of an aliased source. `window_size` overrides the source's own, so that windows of
    /// different sizes with the same start match in a join.
    pub(super) fn scan(
        &mut self,
        source: &Arc<Source>,
        alias: &str,
        window_size: Option<i64>,
    ) -> Result<Relation> {
        if !self.reads.iter().any(|known| known.name == source.name) {
            self.reads.push(source.clone());
        }

        // The placement says in which partition Kafka's default partitioner puts each key. `check` reports the records
        // that a join or an aggregate cannot use: those without a key, and those in another partition if the plan
        // relies on the placement.
        let placement = Placement::of(source, self.catalog)?;
        let (columns, scope, keys) = Columns::of(source, alias);
        let check = placement.check(source, self.guard.problems.clone());

        let output = Output {
            scope,
            keys,
            changes: if source.kind == Kind::Table { Changes::Update } else { Changes::Append },
            time: source
                .timestamp
                .as_ref()
                .map_or(Time::RecordTimestamp, |time| Time::Column(time.column.clone())),
            time_spread: 0,
            delay: 0,
            is_unordered: false,
            windowing: source.windowing,
            partitioning: Partitioning::Unknown,
            placement: Some(placement),
            key: source.key.clone(),
            value: source.value.clone(),
            partitions: source.partitions,
            is_partitioned: false,
        };

        let time =
            if let Time::Column(name) = &output.time { format!(", time from {name}") } else { String::new() };
        let used_columns = self.used_columns.clone();
        let scan = Scan { source: source.clone(), columns, used_columns, window_size, check };
        let detail = format!("{} {}{time}", source.kind.word(), source.name);
        Ok(Relation::new(Node::Scan(scan), output).labeled("Source", detail))
    }
}

impl Scan {
    /// Adds the source's topic to the topology, and returns its records as complete rows.
    pub(super) fn build(self, builder: &Builder) -> Result<KStream<Key, Row>> {
        let Self { source, columns, used_columns, window_size, check } = self;
        let values: SerdeRef<Row> = Arc::new(RowSerde(source.codec(false)?, used_columns));
        // The throttle counts what is read toward the user's quota. A timestamp extractor gets its own copy of each
        // record, which is then deserialized twice but must count once.
        let passes = 1 + usize::from(source.timestamp.is_some());
        let keys = builder.throttle.reading(key_serde(&source, window_size)?, passes);
        let mut consumed = Consumed::with(keys, builder.throttle.reading(values, passes))
            .timestamps(TimestampExtractor::LogAndSkip);

        if let Some(column) = &source.timestamp {
            let time = TimeOf::new(column, &source.schema)?;
            let problems = builder.guard.problems.clone();
            let warning = format!(
                "The TIMESTAMP column {} of {} gives times in 1970. It must have milliseconds, not seconds.",
                column.column, source.name
            );
            let warned = std::sync::Once::new();

            // The warning is given once, with a count of 0 because no record is skipped. A tombstone has no columns,
            // so it keeps the record's timestamp.
            consumed = consumed.timestamps_by(move |record: &Untimed<'_, Key, Row>| match record.value {
                Some(_) => {
                    let timestamp = time.find(record.key, record.value);
                    if LIKELY_SECONDS.contains(&timestamp) {
                        warned.call_once(|| problems.add_many(0, warning.clone()));
                    }
                    timestamp
                }
                None => record.timestamp,
            });
        }

        Ok(with_columns(
            &builder.streams.stream_with(source.topic.clone(), consumed),
            columns,
            Some(check),
            &builder.guard,
        ))
    }
}

/// Adds the columns that are not in the records' values.
pub(super) fn with_columns(
    stream: &KStream<Key, Row>,
    columns: Columns,
    check: Option<Check>,
    guard: &Guard,
) -> KStream<Key, Row> {
    let (columns, problems) = (Arc::new(columns), guard.problems.clone());
    stream.process_values(
        move || AddColumns {
            columns: columns.clone(),
            check: check.clone(),
            problems: problems.clone(),
            buffer: Row::default(),
        },
        &[],
    )
}

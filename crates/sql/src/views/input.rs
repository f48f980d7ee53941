//! Turns records into the changes of a scan.

use std::sync::Arc;

use client::ConsumerRecord;
use formats::schema_id::Part;
use standard_sql::views::{TypedColumn, json};
use streams::SerdeRef;

use super::dataflow::Context;
use super::state::inconsistent;
use super::table_versions::{Changes, Content, Version};
use super::{Captured, EventReader};
use crate::data::value::{Key, Value};
use crate::error::Result;
use crate::ksql::catalog::Source;
use crate::ksql::pull_executor::{Decoder, RawRecord};
use crate::ksql::pull_plan::Scan;
use crate::ksql::streaming_query::{Place, key_serde};
use crate::record_formats::Codec;
use crate::standard::names;
use crate::syntax::statement::Kind;

/// An input of a materialized view.
#[derive(Clone)]
pub(crate) struct Feed {
    pub(crate) source: Arc<Source>,
    /// The columns of the view that writes the topic, if the input is a view.
    pub(crate) view_columns: Option<Vec<TypedColumn>>,
    /// The table as it was at CREATE, if the input is a captured table.
    pub(crate) captured: Option<Captured>,
}

/// How the values of an input become rows.
enum Rows {
    /// A source of ksqlDB's dialect or a topic, with the slot of each scanned column in the decoded row.
    Source(Box<Decoder>, Vec<usize>),
    View(Vec<TypedColumn>),
    Capture(EventReader),
}

pub(super) struct Reader {
    pub(super) operator: usize,
    pub(super) topic: String,
    source: Arc<Source>,
    rows: Rows,
    /// The serde of the keys, if the input is a table.
    keys: Option<SerdeRef<Key>>,
    change_events: Option<Box<dyn Codec>>,
}

pub(crate) fn unreadable_row(topic: &str, offset: i64) -> String {
    format!("The record at offset {offset} of {topic} does not have the columns of its view or table.")
}

fn import(context: &Context<'_>, row: &[Value], slots: &[usize]) -> Option<Vec<Value>> {
    let mut imported = Vec::with_capacity(slots.len());
    for (kind, slot) in context.operator().types.iter().zip(slots) {
        imported.push(kind.import(&row[*slot])?);
    }
    Some(imported)
}

impl Reader {
    /// Creates the reader for the scan with the index `operator`, which reads the columns `names` of a feed. A feed is
    /// another view, a captured table, or else a source or topic.
    pub(super) fn new(
        operator: usize,
        Feed { source, view_columns, captured }: &Feed,
        names: &[String],
    ) -> Result<Self> {
        let missing = || inconsistent("an input lacks a column");
        let used = |columns: &[TypedColumn]| {
            let used = names.iter().map(|name| columns.iter().find(|column| column.name == *name).cloned());
            used.collect::<Option<Vec<_>>>().ok_or_else(missing)
        };

        let rows = match (view_columns, captured) {
            (Some(columns), _) => Rows::View(used(columns)?),
            (None, Some(table)) => {
                Rows::Capture(EventReader::new(table, used(&table.columns)?, &source.schemas))
            }
            (None, None) => {
                let (columns, all_slots) = names::columns(source, &standard_sql::Statement::SYSTEM_COLUMNS);
                let slots = names
                    .iter()
                    .map(|name| Some(all_slots[columns.iter().position(|column| column.name == *name)?]));
                let slots: Vec<usize> = slots.collect::<Option<_>>().ok_or_else(missing)?;
                let mut scan = Scan::of_slots(source.clone(), &slots);

                // A view outlives the sample that its input's columns were inferred from, so the inferred columns that
                // it does not use accept any value.
                scan.source = Arc::new(source.tolerating_unused(&scan.used));
                Rows::Source(Box::new(Decoder::for_view(&scan, standard_sql::exact_timestamp)?), slots)
            }
        };

        let keys = (source.kind == Kind::Table).then(|| key_serde(source, None)).transpose()?;
        let change_events = source.change_event_codec()?;
        Ok(Self { operator, topic: source.topic.clone(), source: source.clone(), rows, keys, change_events })
    }

    /// Emits the [initial row](Source::initial_row), as a version that any record replaces.
    pub(super) fn initialize(&self, context: &mut Context<'_>) -> Result<()> {
        if let (Rows::Source(decoder, slots), Some((key, _))) = (&self.rows, &self.source.initial_row)
            && let Some(row) = decoder.initial_row().and_then(|row| import(context, &row, slots))
        {
            let version = Version {
                timestamp: i64::MIN,
                is_default_partition: false,
                partition: -1,
                content: Content::Row(row),
            };
            let mut changes = Changes::default();
            changes.add(context, &key.columns, version, 1)?;
            changes.apply(context)?;
        }
        Ok(())
    }

    /// Decodes a record into a row, a tombstone, or the error that takes the row's place. The change event of a
    /// deletion counts as a tombstone.
    fn decode(&mut self, context: &Context<'_>, record: &ConsumerRecord) -> Content {
        let is_delete = |value| self.change_events.as_ref().is_some_and(|codec| codec.is_delete(value));
        let Some(value) = record.value.as_ref().filter(|value| !is_delete(value)) else {
            return Content::Tombstone { read_at: context.clock };
        };

        let (decoder, slots) = match &mut self.rows {
            Rows::Source(decoder, slots) => (decoder, slots),
            Rows::View(columns) => {
                return json::read_object(value, columns).map_or_else(
                    || Content::Error(unreadable_row(&self.topic, record.offset.0)),
                    Content::Row,
                );
            }
            Rows::Capture(reader) => {
                return match reader.read(value) {
                    Ok(Some(row)) => Content::Row(row),
                    Ok(None) => Content::Tombstone { read_at: context.clock },
                    Err(cause) => Content::Error(format!(
                        "Cannot read the record at {}-{} offset {}: {cause}.",
                        self.topic, record.partition, record.offset
                    )),
                };
            }
        };

        let headers: Vec<_> = record.headers.iter().collect();
        let place = Place {
            timestamp: record.timestamp,
            partition: record.partition.0,
            offset: record.offset.0,
            headers: &headers,
        };

        // The inner error is that of an unreadable record, and the outer one that of a record that does not fit the
        // columns.
        Content::Error(match decoder.try_decode(&RawRecord { key: record.key.as_ref(), value, place }) {
            Ok(Ok(row)) if let Some(row) = import(context, row, slots) => return Content::Row(row),
            Ok(Ok(_)) => format!(
                "A value at {}-{} offset {} is out of range.",
                self.topic, record.partition, record.offset
            ),
            Ok(Err(reason)) => format!("Cannot decode the record at {reason}"),
            Err(misfit) => misfit.message,
        })
    }

    pub(super) fn read(
        &mut self,
        context: &mut Context<'_>,
        records: &[ConsumerRecord],
        partitions: usize,
    ) -> Result<()> {
        let mut changes = Changes::default();
        records.iter().try_for_each(|record| self.read_record(context, &mut changes, record, partitions))?;
        changes.apply(context)
    }

    /// Passes on the change that a record makes: at once for a stream, and through `changes` for a table. `partitions`
    /// is the number of the topic's partitions.
    fn read_record(
        &mut self,
        context: &mut Context<'_>,
        changes: &mut Changes,
        record: &ConsumerRecord,
        partitions: usize,
    ) -> Result<()> {
        if record.value.is_none() && self.source.is_undeclared {
            crate::expression::problem(format!(
                "tombstones of {} delete no rows: CREATE TABLE gives the current value of each key",
                self.topic
            ));
        }

        // Only a table has `keys`. A stream's record adds one copy of its row.
        let content = self.decode(context, record);
        let Some(keys) = &self.keys else { return content.emit(context, None, 1) };
        let Some(raw) = &record.key else {
            crate::expression::problem(format!(
                "a record of {} is left out, because it has no key",
                self.topic
            ));
            return Ok(());
        };

        let header = Part::Key.consumed_header(&record.headers);
        let key = match keys.deserialize_with_schema_id(&self.topic, raw, header.as_deref()) {
            Ok(key) => key.columns,
            // An unreadable key is replaced by one that is longer than any readable key, so a tombstone with the same
            // bytes still clears its error.
            Err(_) => {
                [vec![Value::Null; self.source.schema.keys().len()], vec![Value::Bytes(raw.clone())]].concat()
            }
        };

        // A key can have a version in each partition. Whether this is the partition that Kafka's default partitioner
        // gives the key helps to rank those versions.
        let is_default_partition = client::producer::partition_of_key(raw, partitions) == record.partition;
        let version = Version {
            timestamp: record.timestamp,
            is_default_partition,
            partition: record.partition.0,
            content,
        };
        changes.add(context, &key, version, partitions)
    }
}

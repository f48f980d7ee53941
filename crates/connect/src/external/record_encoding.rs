//! Encodes records and offsets for the plugin protocol. Values and schemas use `JsonConverter`'s format, and
//! a message carries each schema once.

use std::collections::HashMap;
use std::sync::Arc;

use client::TopicPartition;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value as Json, json};

use crate::converter::json::{read_data, read_schema, write_data, write_schema};
use crate::data::{Headers, SchemaAndValue, SchemaRef};
use crate::error::{Error, Result};
use crate::record::{ConnectRecord, OffsetMap, SinkRecord, SourceRecord};

const SCHEMAS_MAX: usize = 1000;

pub(super) fn source_offsets<'a>(
    offsets: impl Iterator<Item = (&'a OffsetMap, Option<&'a OffsetMap>)>,
) -> Json {
    offsets
        .map(|(partition, offset)| json!({"source_partition": partition, "source_offset": offset}))
        .collect()
}

pub(super) fn stored(offsets: &crate::StoredOffsets) -> Json {
    source_offsets(offsets.all().iter().map(|(partition, offset)| (partition, Some(offset))))
}

/// A partition of a topic, or an offset in it.
#[derive(Deserialize)]
pub(super) struct Position {
    topic: String,
    partition: i32,
    pub(super) offset: Option<i64>,
    pub(super) message: Option<String>,
}

impl Position {
    pub(super) fn partition(&self) -> TopicPartition {
        TopicPartition::new(&*self.topic, self.partition)
    }

    pub(super) fn all<'a>(positions: impl Iterator<Item = (&'a TopicPartition, Option<i64>)>) -> Json {
        positions
            .map(|(at, offset)| json!({"topic": &*at.topic, "partition": at.partition.0, "offset": offset}))
            .collect()
    }
}

/// The result of `poll`, and of the calls of transforms and converters.
#[derive(Deserialize)]
pub(super) struct Batch<'a> {
    #[serde(borrow, default)]
    schemas: Vec<&'a RawValue>,
    #[serde(borrow)]
    records: Vec<Polled<'a>>,
}

#[derive(Deserialize)]
struct Polled<'a> {
    topic: String,
    partition: Option<i32>,
    timestamp: Option<i64>,
    #[serde(borrow)]
    key: Option<&'a RawValue>,
    key_schema: Option<usize>,
    #[serde(borrow)]
    value: Option<&'a RawValue>,
    value_schema: Option<usize>,
    #[serde(borrow, default)]
    headers: Vec<Header<'a>>,
    #[serde(borrow)]
    source_partition: Option<&'a RawValue>,
    source_offset: Option<OffsetMap>,
    /// Why a source could not encode the record, whose value then describes it.
    rejected: Option<String>,
}

impl Batch<'_> {
    /// Takes the reason for each record that the source has rejected.
    pub(super) fn take_rejections(&mut self) -> Vec<Option<String>> {
        self.records.iter_mut().map(|record| record.rejected.take()).collect()
    }
}

#[derive(Deserialize)]
struct Header<'a> {
    key: String,
    #[serde(borrow)]
    value: Option<&'a RawValue>,
    schema: Option<usize>,
}

/// Reads the records of a plugin's results. It keeps one `Arc` for each schema, because converters and transforms
/// cache by address.
#[derive(Default)]
pub(super) struct Reader(HashMap<String, SchemaRef>);

impl Reader {
    fn schema(&mut self, text: &str) -> Result<SchemaRef> {
        if let Some(known) = self.0.get(text) {
            return Ok(known.clone());
        }
        if self.0.len() == SCHEMAS_MAX {
            self.0.clear();
        }
        Ok(self.0.entry(text.to_owned()).insert_entry(read_schema(text)?).get().clone())
    }

    /// Decodes the records that a plugin's source has polled. Keys, values and headers name their schemas by an index
    /// into the batch's list of schemas.
    pub(super) fn records(&mut self, batch: Batch<'_>) -> Result<Vec<SourceRecord>> {
        let schemas: Vec<_> =
            batch.schemas.iter().map(|schema| self.schema(schema.get())).collect::<Result<_>>()?;
        let data = |value: Option<&RawValue>, index: Option<usize>| {
            let schema = index.map(|index| {
                schemas.get(index).ok_or_else(|| Error::data(format!("there is no schema {index}")))
            });
            read_data(value.map(RawValue::get), schema.transpose()?)
        };

        let mut partitions = HashMap::<&str, Arc<OffsetMap>>::new();
        let mut records = Vec::with_capacity(batch.records.len());
        for polled in batch.records {
            let partition = polled.source_partition.map_or("{}", RawValue::get);
            let convert = || {
                let mut headers = Headers::default();
                for header in &polled.headers {
                    headers.add(&header.key, data(header.value, header.schema)?);
                }
                if polled.partition.is_some_and(|index| index < 0)
                    || polled.timestamp.is_some_and(|ms| ms < 0)
                {
                    return Err(Error::data("its partition or timestamp is negative"));
                }

                let key = data(polled.key, polled.key_schema)?;
                let value = data(polled.value, polled.value_schema)?;
                let source_partition = match partitions.get(partition) {
                    Some(known) => known.clone(),
                    None => Arc::new(
                        serde_json::from_str(partition)
                            .map_err(|_| Error::data("source_partition is not an object"))?,
                    ),
                };
                Ok((
                    ConnectRecord {
                        topic: polled.topic.into(),
                        partition: polled.partition,
                        key,
                        value,
                        timestamp: polled.timestamp,
                        headers,
                    },
                    source_partition,
                ))
            };

            let (record, source_partition) = convert().map_err(|error| {
                Error::fatal(format!(
                    "the plugin's record at {partition} {} is invalid: {error}",
                    json!(polled.source_offset)
                ))
            })?;
            partitions.entry(partition).or_insert_with(|| source_partition.clone());
            records.push(SourceRecord { record, source_partition, source_offset: polled.source_offset });
        }
        Ok(records)
    }
}

/// Writes a request with records.
#[derive(Default)]
pub(super) struct Writer {
    records: Vec<u8>,
    schemas: Vec<SchemaRef>,
}

impl Writer {
    /// Adds a sink's record to the request. If the record has no JSON form, the request stays unchanged.
    pub(super) fn add(&mut self, SinkRecord { record, origin, offset, .. }: &SinkRecord) -> Result<()> {
        let length = self.records.len();
        self.write(record, &origin.topic, Some(origin.partition.0), Some(*offset))
            .inspect_err(|_| self.records.truncate(length))
    }

    /// Appends `prefix`, which is JSON up to a member's colon, and the member's value.
    fn member(&mut self, prefix: &str, value: &(impl Serialize + ?Sized)) {
        self.records.extend_from_slice(prefix.as_bytes());
        serde_json::to_writer(&mut self.records, value).expect("strings and integers are valid JSON");
    }

    /// Appends a record. A source's record has no offset. The Java host relies on the order of the members, both here
    /// and in [`Writer::finish`].
    pub(super) fn write(
        &mut self,
        record: &ConnectRecord,
        original_topic: &str,
        partition: Option<i32>,
        offset: Option<i64>,
    ) -> Result<()> {
        self.member(if self.records.is_empty() { r#"{"topic":"# } else { r#",{"topic":"# }, &*record.topic);
        self.member(r#","original_topic":"#, original_topic);
        self.member(r#","partition":"#, &partition);
        self.member(r#","offset":"#, &offset);
        self.member(r#","timestamp":"#, &record.timestamp);
        self.data([r#","key":"#, r#","key_schema":"#], &record.key)?;
        self.data([r#","value":"#, r#","value_schema":"#], &record.value)?;
        self.records.extend_from_slice(br#","headers":["#);
        for (index, header) in record.headers.iter().enumerate() {
            self.member(if index == 0 { r#"{"key":"# } else { r#",{"key":"# }, &header.key);
            self.data([r#","value":"#, r#","schema":"#], &header.value)?;
            self.records.push(b'}');
        }
        self.records.extend_from_slice(b"]}");
        Ok(())
    }

    fn data(&mut self, [prefix, schema_prefix]: [&str; 2], data: &SchemaAndValue) -> Result<()> {
        if let Some(schema) = &data.schema {
            // Only the most recent schemas are searched, so that a batch with a new schema for each record does not
            // take quadratic time.
            let recent = self
                .schemas
                .iter()
                .enumerate()
                .rev()
                .take(16)
                .find(|(_, known)| Arc::ptr_eq(known, schema) || *known == schema);
            let index = recent.map(|(index, _)| index).unwrap_or_else(|| {
                self.schemas.push(schema.clone());
                self.schemas.len() - 1
            });
            self.member(schema_prefix, &index);
        }
        self.records.extend_from_slice(prefix.as_bytes());
        write_data(&mut self.records, data)
    }

    pub(super) fn finish(self, call: &str) -> Result<Vec<u8>> {
        let mut request = format!(r#"{{"call":"{call}","schemas":["#).into_bytes();
        for (index, schema) in self.schemas.iter().enumerate() {
            request.extend((index > 0).then_some(b','));
            write_schema(&mut request, schema)?;
        }
        Ok([&request[..], br#"],"records":["#, &self.records, b"]}"].concat())
    }
}

//! Adds the schema header to the records of a source that writes JSON without an envelope.
//!
//! Invariant: a schema is committed before the first record that refers to it is sent.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use client::{Cluster, Record, RecordHeader};
use formats::schema_id::Part;

use super::converter_choice::{ConverterChoice, has_schema_headers};
use super::schema_topic::{Access, SchemaWriter};
use super::task::Task;
use crate::Warnings;
use crate::converter::json::{self, Encoding};
use crate::converter::schema_header::{self, SchemaHash, SchemaReference};
use crate::data::{SchemaAndValue, SchemaRef, Value};
use crate::error::{Error, Result};
use crate::record::ConnectRecord;

/// How many recent schemas of a topic are recognized without hashing them again.
const RECENT_MAX: usize = 64;
/// The most schemas that a task stores for one topic. The limit matters if a schema is inferred from each record.
const SCHEMAS_PER_TOPIC_MAX: usize = 10_000;

pub(super) struct SchemaHeaders {
    key: Option<Encoding>,
    value: Option<Encoding>,
    topics: HashMap<Arc<str>, TopicSchemas>,
    store: Store,
}

/// The schemas that a task has met in one topic. In both collections, `None` stands for a schema that could not be
/// stored.
#[derive(Default)]
struct TopicSchemas {
    recent: VecDeque<(SchemaRef, Option<SchemaHash>)>,
    all: HashMap<SchemaHash, Option<SchemaHash>>,
}

struct Store {
    access: Access,
    /// The writer of the schema topic, which is opened when the first schema is stored.
    writer: Option<SchemaWriter>,
    warnings: Warnings,
}

impl SchemaHeaders {
    /// Returns `None` if the task adds no headers.
    pub(super) fn of(task: &Task, cluster: &Cluster) -> Option<Self> {
        let worker = &*task.setup.worker;
        let encoding = |part| ConverterChoice::of_connector(worker, &task.config, part).schemaless_encoding();
        let key = encoding("key");
        let value = encoding("value");
        if !has_schema_headers(worker, &task.config) || key.or(value).is_none() {
            return None;
        }
        let access = Access {
            worker: worker.clone(),
            connector: task.setup.connector.clone(),
            cluster: cluster.clone(),
        };
        let store = Store { access, writer: None, warnings: task.config.warnings().clone() };
        Some(Self { key, value, topics: HashMap::new(), store })
    }

    /// Adds the schema header to `serialized`, which is what the converters made of `record`.
    pub(super) async fn add(&mut self, record: &ConnectRecord, serialized: &mut Record) -> Result<()> {
        let known = self.topics.entry(record.topic.clone()).or_default();
        let mut header = String::new();
        for (part, encoding, data, bytes) in [
            (Part::Key, self.key, &record.key, &serialized.key),
            (Part::Value, self.value, &record.value, &serialized.value),
        ] {
            let (Some(encoding), Some(bytes)) = (encoding, bytes) else { continue };
            let Some(schema) = needed_schema(data, bytes) else { continue };
            let index = match known.find_recent(schema) {
                Some(index) => index,
                None => Box::pin(known.insert(schema, &mut self.store)).await?,
            };
            if let Some(hash) = known.recent[index].1 {
                SchemaReference::new(hash, encoding, bytes).append_to(&mut header, part);
            }
        }

        if !header.is_empty() {
            serialized.headers.retain(|other| other.key != schema_header::NAME);
            serialized
                .headers
                .push(RecordHeader { key: schema_header::NAME.into(), value: Some(header.into()) });
        }
        Ok(())
    }
}

/// Returns the schema, unless it adds nothing to the serialized value.
fn needed_schema<'a>(data: &'a SchemaAndValue, serialized: &[u8]) -> Option<&'a SchemaRef> {
    match &data.value {
        Value::Struct(row) => Some(row.schema()),
        Value::String(_) | Value::Boolean(_) => None,
        // Bytes that were written unchanged, as a mirror writes them, need no schema.
        Value::Bytes(bytes) if bytes.len() == serialized.len() => None,
        _ => data.schema.as_ref(),
    }
}

impl TopicSchemas {
    /// Returns the index of a recent schema. An equal schema at another address replaces the entry, so that the next
    /// lookup only compares pointers.
    fn find_recent(&mut self, schema: &SchemaRef) -> Option<usize> {
        if let Some(index) = self.recent.iter().position(|(known, _)| Arc::ptr_eq(known, schema)) {
            return Some(index);
        }
        let index = self.recent.iter().position(|(known, _)| known == schema)?;
        self.recent[index].0 = schema.clone();
        Some(index)
    }

    /// Stores the schema if it is new. Returns its index among the recent ones.
    async fn insert(&mut self, schema: &SchemaRef, store: &mut Store) -> Result<usize> {
        let hash = match self.store(schema, store).await {
            Ok(hash) => hash,
            Err(error) if error.is_retriable() => return Err(error),
            Err(error) => {
                let message = format_args!("{error}; sinks will infer the types of these records from JSON");
                store.warnings.warn("a schema is not stored", message);
                None
            }
        };

        self.recent.truncate(RECENT_MAX - 1);
        self.recent.push_front((schema.clone(), hash));
        Ok(0)
    }

    async fn store(&mut self, schema: &SchemaRef, store: &mut Store) -> Result<Option<SchemaHash>> {
        let mut schema_json = Vec::new();
        json::write_schema(&mut schema_json, schema)?;
        let hash = SchemaHash::of(&schema_json);
        if let Some(outcome) = self.all.get(&hash) {
            return Ok(*outcome);
        }
        if self.all.len() >= SCHEMAS_PER_TOPIC_MAX {
            return Err(Error::data(format!("a topic has more than {SCHEMAS_PER_TOPIC_MAX} schemas")));
        }

        let written = store.write(hash, schema_json).await;
        if !written.as_ref().is_err_and(Error::is_retriable) {
            self.all.insert(hash, written.is_ok().then_some(hash));
        }
        written.map(|()| Some(hash))
    }
}

impl Store {
    async fn write(&mut self, hash: SchemaHash, schema_json: Vec<u8>) -> Result<()> {
        // The schema is parsed first, because a sink must be able to read it back.
        json::read_schema(&String::from_utf8_lossy(&schema_json))?;
        let writer = match &mut self.writer {
            Some(writer) => writer,
            none => none.insert(SchemaWriter::open(&self.access).await?),
        };
        writer.write(hash.to_string(), schema_json).await
    }
}

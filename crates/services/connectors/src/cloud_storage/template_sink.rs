//! The sink with Aiven's settings: a template names the objects, and they are written before each offset commit.
//!
//! Invariant: an offset is committed only after all objects with earlier records are stored.

pub(super) mod config;
mod file_name_template;
mod output_format;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::Arc;

use client::TopicPartition;
use connect::config::{Config, Properties, Validation};
use connect::converter::AvroEncoder;
use connect::{Connector, Error, OffsetChanges, Plugin, Result, SinkRecord, Tasks, async_trait};
use indexmap::IndexMap;

use crate::common::boxed_future::BoxFuture;
use crate::common::object_destination::Destination;
use crate::common::object_formats::{Body, Entry};
use crate::common::object_sink::Backend;
use crate::common::object_sink_task::{Buffer, Task};
use crate::common::object_storage::{Store, Upload};
use file_name_template::Template;
use output_format::Layout;

pub(crate) const PLUGIN: Plugin = Plugin {
    class: "io.aiven.kafka.connect.s3.AivenKafkaConnectS3SinkConnector",
    aliases: &[],
    version: env!("CARGO_PKG_VERSION"),
    keys: config::KEYS,
    connector: || Box::new(TemplateSink(S3)),
    tasks: Tasks::Sink(|| Box::new(TemplateSinkTask::new(S3))),
};

/// With this many bytes or groups in memory, objects are written before the next commit is due.
const BUFFER_BYTES: usize = 64 << 20;
const GROUPS_MAX: usize = 1000;

const S3: Backend = Backend { validate: config::validate_store, ..Backend::new(config::KEYS, config::store) };

pub(super) struct TemplateSink(pub(super) Backend);

#[async_trait]
impl Connector for TemplateSink {
    async fn validate(&self, validation: &mut Validation) {
        (self.0.validate)(validation);
        let Ok(config) = config::parse(&self.0, validation.properties()) else { return };
        let problems = [
            ("file.name.template", Template::of(&config, validation.properties()).err()),
            ("format.output.fields", Layout::of(&config).err()),
        ];
        for (name, error) in problems {
            if let Some(error) = error {
                validation.error(name, error.to_string());
            }
        }
    }

    async fn task_configs(&mut self, config: &Config, tasks_max: usize) -> Result<Vec<Properties>> {
        Ok(vec![config.originals().clone(); tasks_max])
    }

    async fn alter_offsets(&self, _config: &Properties, _changes: &OffsetChanges) -> Result<bool> {
        Ok(true)
    }
}

pub(super) type TemplateSinkTask = Task<TemplateBuffer>;

pub(super) struct TemplateBuffer {
    template: Template,
    layout: Layout,
    records_max: usize,
    avro: Option<Arc<AvroEncoder>>,
    /// The objects that are not stored yet, grouped by their partition and by their name without the start offset.
    /// Only the last object of a group still takes records.
    groups: IndexMap<(TopicPartition, String), Vec<Object>>,
    bytes: usize,
    /// For each topic name after transforms, the topic that the records were consumed from.
    origins: HashMap<Arc<str>, Arc<str>>,
}

struct Object {
    name: String,
    /// The topic after transforms.
    topic: Arc<str>,
    offsets: Vec<i64>,
    body: Body,
}

fn memory_bytes(objects: &[Object]) -> usize {
    objects.iter().map(|object| object.name.len() + object.body.memory_bytes()).sum()
}

/// A record that has been encoded, but not yet appended to an object.
pub(super) struct Prepared {
    time: i64,
    /// The object's name without the start offset.
    group: String,
    entry: Entry,
}

impl AsRef<Entry> for Prepared {
    fn as_ref(&self) -> &Entry {
        &self.entry
    }
}

impl Buffer for TemplateBuffer {
    /// All objects are stored together.
    type Batch = ();
    type Prepared = Prepared;

    fn start(backend: &Backend, config: &Config) -> Result<(Self, Store)> {
        let warnings = config.warnings();
        let connector = config.originals();
        let config = &config::parse(backend, connector)?;
        let store = (backend.open)(config)?;

        let buffer = Self {
            template: Template::of(config, connector)?,
            layout: Layout::of(config)?,
            records_max: match config.size("file.max.records") {
                0 => usize::MAX,
                count => count,
            },
            avro: None,
            groups: IndexMap::new(),
            bytes: 0,
            origins: HashMap::new(),
        };

        if buffer.template.is_ambiguous {
            warnings.warn(
                "file.name.template",
                "the task stops if two objects get one name; put a separator such as - between its variables",
            );
        }
        Ok((buffer, store))
    }

    fn uses_schemas(&self) -> bool {
        self.layout.is_typed()
    }

    fn directory(&self) -> &str {
        self.template.directory()
    }

    fn due(&self) -> Vec<()> {
        let is_full = self.bytes > BUFFER_BYTES || self.groups.len() >= GROUPS_MAX;
        if is_full { vec![()] } else { Vec::new() }
    }

    /// Refuses a second source topic for one target topic, because equal offsets would give different objects the same
    /// name.
    fn admit(&mut self, record: &SinkRecord) -> Result<bool> {
        let (topic, origin) = (&record.record.topic, &record.origin.topic);
        let known = self.origins.entry(topic.clone()).or_insert_with(|| origin.clone());
        if known == origin || self.template.is_by_key() {
            return Ok(true);
        }
        Err(Error::config(format!(
            "{known} and {origin} are both routed to {topic}, so their objects would overwrite each other"
        )))
    }

    fn prepare(&mut self, record: &SinkRecord) -> Result<Prepared> {
        let time = self.template.time(record)?;
        let group = self.template.name(record, time, None)?;
        let entry = self.layout.entry(record, &mut self.avro)?;
        Ok(Prepared { time, group, entry })
    }

    fn append(&mut self, record: &SinkRecord, prepared: Prepared) -> Result<Option<()>> {
        let Prepared { time, group, entry } = prepared;
        let objects = self.groups.entry((record.origin.clone(), group)).or_default();

        // An object that is named by key holds only the last record of that key.
        if self.template.is_by_key() {
            self.bytes -= memory_bytes(&std::mem::take(objects));
        }

        if objects
            .last()
            .is_none_or(|Object { body, .. }| body.len() >= self.records_max || !body.fits(&entry))
        {
            let name = self.template.name(record, time, Some(record.offset))?;
            self.bytes += name.len();
            let topic = record.record.topic.clone();
            objects.push(Object { name, topic, offsets: Vec::new(), body: Body::default() });
        }

        let Object { body, offsets, .. } = objects.last_mut().expect("there is an open object");
        offsets.push(record.offset);
        self.bytes -= body.memory_bytes();
        body.add(entry, b"\n");
        self.bytes += body.memory_bytes();
        Ok(None)
    }

    /// Stores all buffered objects. A group is forgotten once it is stored, so a retry continues with the other
    /// groups.
    fn store<'a>(&'a mut self, destination: &'a mut Destination, _all: ()) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            // An object that is named by key is meant to be replaced, whichever topic the new record comes from.
            let checks_origin = !self.template.is_by_key() || self.template.is_ambiguous;
            while let Some(((partition, _), objects)) = self.groups.last() {
                for Object { name, topic, offsets, body } in objects {
                    let bytes = self
                        .layout
                        .encode(body, topic, destination)
                        .await
                        .map_err(|error| error.within(name))?;
                    let origin = destination.origin(partition, offsets).filter(|_| checks_origin);
                    destination.put(vec![Upload::new(name, bytes)], offsets, origin.as_ref()).await?;
                }
                self.bytes -= memory_bytes(objects);
                self.groups.pop();
            }
            Ok(())
        })
    }

    /// Empties the buffer even if storing fails, because the worker then delivers the uncommitted records again.
    fn flush<'a>(&'a mut self, destination: &'a mut Destination) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let stored = self.store(destination, ()).await;
            self.groups = IndexMap::new();
            self.bytes = 0;
            stored.map_err(|error| if error.is_retriable() { error } else { Error::fatal(error.to_string()) })
        })
    }

    fn first_open_offset(&self, _partition: &TopicPartition) -> Option<i64> {
        assert!(self.groups.is_empty(), "a flush leaves no object open");
        None
    }

    fn discard(&mut self, partitions: &[TopicPartition]) {
        self.groups.retain(|(partition, _), _| !partitions.contains(partition));
        self.bytes = self.groups.values().map(|objects| memory_bytes(objects)).sum();
    }

    fn memory_bytes(&self) -> usize {
        self.bytes
    }
}

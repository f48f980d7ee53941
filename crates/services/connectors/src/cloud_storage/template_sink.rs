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
use connect::{
    Connector, Error, OffsetChanges, Plugin, Result, SinkOffsets, SinkRecord, SinkTask, SinkTaskContext,
    Tasks, async_trait,
};
use indexmap::IndexMap;

use crate::common::object_formats::Body;
use crate::common::object_sink::Backend;
use crate::common::object_storage::Store;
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

pub(super) struct TemplateSinkTask {
    backend: Backend,
    running: Option<Running>,
}

impl TemplateSinkTask {
    pub(super) fn new(backend: Backend) -> Self {
        Self { backend, running: None }
    }
}

struct Running {
    context: SinkTaskContext,
    store: Store,
    template: Template,
    layout: Layout,
    records_max: usize,
    avro: Option<Arc<AvroEncoder>>,
    /// The objects that are not stored yet, by their partition and their name without the start offset. The last of each is open.
    groups: IndexMap<(TopicPartition, String), Vec<(String, Body)>>,
    bytes: usize,
    /// The origin of each topic after transforms.
    origins: HashMap<Arc<str>, Arc<str>>,
}

fn memory_bytes(objects: &[(String, Body)]) -> usize {
    objects.iter().map(|(name, body)| name.len() + body.memory_bytes()).sum()
}

impl Running {
    /// Offsets of different topics would give different objects the same name.
    fn check_origin(&mut self, record: &SinkRecord) -> Result<()> {
        let (topic, origin) = (&record.record.topic, &record.origin.topic);
        let known = self.origins.entry(topic.clone()).or_insert_with(|| origin.clone());
        if known == origin || self.template.is_by_key() {
            return Ok(());
        }
        Err(Error::config(format!(
            "{known} and {origin} are both routed to {topic}, so their objects would overwrite each other"
        )))
    }

    fn add(&mut self, record: &SinkRecord) -> Result<()> {
        let time = self.template.time(record)?;
        let (group, entry) =
            (self.template.name(record, time, None)?, self.layout.entry(record, &mut self.avro)?);
        let objects = self.groups.entry((record.origin.clone(), group)).or_default();
        if self.template.is_by_key() {
            self.bytes -= memory_bytes(&std::mem::take(objects));
        }
        if objects.last().is_none_or(|(_, body)| body.len() >= self.records_max || !body.fits(&entry)) {
            let name = self.template.name(record, time, Some(record.offset))?;
            self.bytes += name.len();
            objects.push((name, Body::default()));
        }
        let (_, body) = objects.last_mut().expect("there is an open object");
        self.bytes -= body.memory_bytes();
        body.add(entry, b"\n");
        self.bytes += body.memory_bytes();
        Ok(())
    }

    /// A group is forgotten once it is stored, so a retry continues with the others.
    async fn store_all(&mut self) -> Result<()> {
        while let Some((_, objects)) = self.groups.last() {
            for (name, body) in objects {
                self.store.put(name, self.layout.encode(body).map_err(|error| error.within(name))?).await?;
            }
            self.bytes -= memory_bytes(objects);
            self.groups.pop();
        }
        Ok(())
    }

    fn is_full(&self) -> bool {
        self.bytes > BUFFER_BYTES || self.groups.len() >= GROUPS_MAX
    }
}

impl TemplateSinkTask {
    fn running(&mut self) -> Result<&mut Running> {
        self.running.as_mut().ok_or_else(|| Error::fatal("the task was not started"))
    }
}

#[async_trait]
impl SinkTask for TemplateSinkTask {
    fn identifies_output_by_offsets(&self) -> bool {
        true
    }

    async fn start(&mut self, context: SinkTaskContext, config: &Config) -> Result<()> {
        let connector = config.originals();
        let config = &config::parse(&self.backend, connector)?;
        self.running = Some(Running {
            context,
            store: (self.backend.open)(config)?,
            template: Template::of(config, connector)?,
            layout: Layout::of(config)?,
            records_max: Some(config.size("file.max.records"))
                .filter(|count| *count > 0)
                .unwrap_or(usize::MAX),
            avro: None,
            groups: IndexMap::new(),
            bytes: 0,
            origins: HashMap::new(),
        });
        Ok(())
    }

    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        let running = self.running()?;
        // This comes first, because the records are delivered again if it fails.
        if running.is_full() {
            running.store_all().await?;
            running.context.request_commit();
        }
        for record in records {
            running.check_origin(record)?;
            if let Err(error) = running.add(record) {
                running
                    .context
                    .report(record, error.within(format!("{}@{}", record.origin, record.offset)))
                    .await?;
            }
        }
        Ok(())
    }

    fn kept_bytes(&self) -> usize {
        self.running.as_ref().map_or(0, |running| running.bytes)
    }

    /// After a failure, the worker delivers the uncommitted records again.
    async fn flush(&mut self, _offsets: &SinkOffsets) -> Result<()> {
        let running = self.running()?;
        let stored = running.store_all().await;
        (running.groups, running.bytes) = (IndexMap::new(), 0);
        stored.map_err(|error| if error.is_retriable() { error } else { Error::fatal(error.to_string()) })
    }

    /// What is left of a lost partition must not overwrite the objects of its next task.
    async fn close(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        let running = self.running()?;
        running.groups.retain(|(partition, _), _| !partitions.contains(partition));
        running.bytes = running.groups.values().map(|objects| memory_bytes(objects)).sum();
        Ok(())
    }
}

//! Previews the first records that a connector would move, after its transforms. It writes no offsets, topics
//! or rows.

use std::time::Duration;

use client::AutoOffsetReset;
use formats::schema_id::Part;
use serde_json::{Value as Json, json};
use tokio::time::Instant;

use crate::config::{Config, Properties};
use crate::config_providers::Providers;
use crate::connector::{ConnectorContext, SourceTaskContext};
use crate::connector_config;
use crate::converter;
use crate::data::SchemaAndValue;
use crate::error::{Error, Result};
use crate::plugin::{Plugin, Tasks};
use crate::record::ConnectRecord;
use crate::transform::Chain;
use crate::worker::{self, FormatDetection, WorkerConfig};

/// The limits of a preview.
#[derive(Clone, Debug)]
pub struct PreviewOptions {
    /// The maximum number of records.
    pub records: usize,
    /// The maximum time to wait for records.
    pub patience: Duration,
    /// The cluster from which a sink's topics are read.
    pub bootstrap_servers: String,
}

/// Returns each record as `{"topic", "key", "value"}`, with its headers if it has any. The plugins on
/// `CONNECT_PLUGIN_PATH` are added.
///
/// # Errors
/// Any error that would keep the connector from running.
pub async fn preview(
    plugins: &[Plugin],
    providers: &Providers,
    given: &Properties,
    options: &PreviewOptions,
) -> Result<Vec<Json>> {
    let plugins = crate::external::load(plugins, &Properties::new()).await.unwrap_or(plugins);
    preview_on(None, plugins, providers, given, options).await
}

/// Like [`preview`]. If there is a `worker`, a sink's topics are read with that worker's client settings and
/// converters.
pub(crate) async fn preview_on(
    worker: Option<&WorkerConfig>,
    plugins: &[Plugin],
    providers: &Providers,
    given: &Properties,
    options: &PreviewOptions,
) -> Result<Vec<Json>> {
    let properties = providers.resolve(given)?;
    let class = properties.get("connector.class").map(|class| class.trim()).unwrap_or_default();
    let plugin = &crate::external::choose(plugins, class, &properties)?.ok_or_else(|| {
        Error::config(format!("there is no connector {class} here{}", crate::external::problems()))
    })?;
    let side = if plugin.is_source() { connector_config::SOURCE } else { connector_config::SINK };
    let config = Config::parse(&[connector_config::CONNECTOR, side, plugin.keys], &properties)?;
    crate::herder::check_unused(plugin, &properties)?;
    let mut chain = Chain::parse(&properties)?;

    let records = match plugin.tasks {
        Tasks::Source(_) => source(plugin, &config, &properties, options).await?,
        Tasks::Sink(_) => sink(worker, plugin, &config, options).await?,
    };

    let mut shown = Vec::new();
    for (record, offset) in records {
        shown.extend(chain.apply(record, offset)?.map(|record| show(&record)).transpose()?);
    }
    Ok(shown)
}

/// A preview ends when no record follows the last one within this time.
const PAUSE_MAX: Duration = Duration::from_secs(2);

type Records = Vec<(ConnectRecord, Option<i64>)>;

/// Runs one task of a source until it has returned enough records, or until the time is up.
async fn source(
    plugin: &Plugin,
    config: &Config,
    connector: &Properties,
    options: &PreviewOptions,
) -> Result<Records> {
    let Tasks::Source(make) = plugin.tasks else { return Ok(Vec::new()) };
    let mut running = (plugin.connector)();
    running.start(ConnectorContext::default(), config).await?;
    let tasks = running.task_configs(config, 1).await?;

    let mut records = Records::new();
    if let Some(task) = tasks.into_iter().next() {
        let mut properties = connector.clone();
        properties.extend(task);
        let config = Config::parse(
            &[connector_config::CONNECTOR, connector_config::SOURCE, plugin.keys],
            &properties,
        )?;
        let mut task = make();
        task.start(SourceTaskContext::for_preview(), &config).await?;

        // `patience` limits the whole preview. After each record, the preview ends sooner if no other follows within
        // `PAUSE_MAX`. A source's record has no Kafka offset, hence the `None`.
        let latest = Instant::now() + options.patience;
        let mut deadline = latest;
        while records.len() < options.records {
            let Ok(polled) = tokio::time::timeout_at(deadline, task.poll()).await else { break };
            for record in polled? {
                records.push((record.record, None));
                deadline = latest.min(Instant::now() + PAUSE_MAX);
            }
        }
        task.stop().await;
    }

    running.stop().await;
    records.truncate(options.records);
    Ok(records)
}

/// Returns the settings that a node's own worker has, with the connector's login.
fn default_worker(config: &Config, options: &PreviewOptions) -> Result<WorkerConfig> {
    let presets = [
        ("bootstrap.servers", options.bootstrap_servers.as_str()),
        ("key.converter", "JsonConverter"),
        ("value.converter", "JsonConverter"),
        ("key.converter.schemas.enable", "false"),
        ("value.converter.schemas.enable", "false"),
        ("schema.headers.enable", "true"),
        ("schema.registry.url", "http://127.0.0.1:8081"),
    ];
    let mut settings = config.with_prefix("consumer.override.");
    settings.extend(presets.map(|(name, value)| (name.to_owned(), value.to_owned())));
    WorkerConfig::parse(&settings)
}

/// Reads the first records of a sink's topics, each with its offset, without a consumer group. Without a `worker`,
/// default worker settings are used, and the connector's client overrides are ignored.
async fn sink(
    worker: Option<&WorkerConfig>,
    plugin: &Plugin,
    config: &Config,
    options: &PreviewOptions,
) -> Result<Records> {
    let topics = config.list("topics");
    if topics.is_empty() {
        return Err(Error::config("a preview needs `topics`; it does not support topics.regex"));
    }
    let (worker, overrides) = match worker {
        Some(worker) => (worker, config.originals()),
        None => (&default_worker(config, options)?, &Properties::new()),
    };

    let key = worker::converter(worker, plugin, config, "key")?;
    let value = worker::converter(worker, plugin, config, "value")?;
    let mut reading = worker::consumer_options(worker, overrides, "", "connector-preview")?;
    reading.group.group_id = None;
    reading.auto_offset_reset = AutoOffsetReset::Earliest;
    let mut consumer = reading.build().await?;

    // `formats` detects the format of a key or value for which no converter was chosen. Otherwise it uses the
    // converter that it is given.
    let mut formats = FormatDetection::new(worker, plugin, config, consumer.cluster())?;

    let mut partitions = Vec::new();
    for topic in topics {
        partitions.extend(consumer.partitions_of(topic).await?);
    }
    consumer.assign(partitions)?;

    // An empty list stands for all assigned partitions.
    consumer.seek_to_beginning(&[])?;

    // `patience` limits the whole preview. After each record, the preview ends sooner if no other follows within
    // `PAUSE_MAX`.
    let latest = Instant::now() + options.patience;
    let (mut deadline, mut records) = (latest, Records::new());
    while records.len() < options.records && Instant::now() < deadline {
        for record in consumer.poll(deadline.saturating_duration_since(Instant::now())).await? {
            let converted = ConnectRecord {
                topic: record.topic.clone(),
                partition: Some(record.partition.0),
                key: formats.read(&record, Part::Key, &*key).await?,
                value: formats.read(&record, Part::Value, &*value).await?,
                timestamp: Some(record.timestamp),
                ..ConnectRecord::default()
            };
            records.push((converted, Some(record.offset.0)));
            deadline = latest.min(Instant::now() + PAUSE_MAX);
        }
    }

    records.truncate(options.records);
    Ok(records)
}

fn show(record: &ConnectRecord) -> Result<Json> {
    let settings = [("schemas.enable", "false"), ("decimal.format", "NUMERIC"), ("logical.format", "text")];
    let json = converter::make(
        "JsonConverter",
        &settings.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
    )?;

    let part = |data: &SchemaAndValue| -> Result<Json> {
        let bytes = json.write(&record.topic, data)?;
        Ok(bytes.map_or(Json::Null, |bytes| serde_json::from_slice(&bytes).unwrap_or_default()))
    };
    let mut shown =
        json!({"topic": &*record.topic, "key": part(&record.key)?, "value": part(&record.value)?});
    for header in &record.headers {
        shown["headers"][&header.key] = part(&header.value)?;
    }
    Ok(shown)
}

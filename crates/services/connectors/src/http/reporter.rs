//! Writes the server's response to each record to a topic, and each failure to another, with the headers of Confluent's reporter.

use std::sync::Arc;

use client::admin::NewTopic;
use client::{Admin, Producer, ProducerOptions, Record, Secured};
use connect::config::{Config, ConfigKey, Type, Validator};
use connect::{Error, Result, SinkRecord};

use crate::common::boxed_future::BoxFuture;
use crate::common::config_keys::key;

const FORMATS: Validator = Validator::OneOfAnyCase(&["json", "string"]);

pub(super) const KEYS: &[ConfigKey] = &[
    key(
        "reporter.bootstrap.servers",
        Type::String,
        "The cluster of the two report topics. Without it, nothing is reported.",
    )
    .default(""),
    key("reporter.producer.*", Type::Password, "Settings of the reporter's producer, such as its login.")
        .null(),
    key(
        "reporter.result.topic.name",
        Type::String,
        "The topic of responses; empty for none. ${connector} is replaced.",
    )
    .default("${connector}-success"),
    key("reporter.result.topic.partitions", Type::Int, "Its partitions, if it is created.").default("1"),
    key(
        "reporter.result.topic.replication.factor",
        Type::Short,
        "Its replication factor, if it is created; -1 for the broker's default.",
    )
    .default("-1"),
    key(
        "reporter.result.topic.value.format",
        Type::String,
        "Whether a response is written as a JSON string or as it is.",
    )
    .default("json")
    .validator(FORMATS),
    key("reporter.error.topic.name", Type::String, "The topic of failures, likewise.")
        .default("${connector}-error"),
    key("reporter.error.topic.partitions", Type::Int, "Its partitions.").default("1"),
    key("reporter.error.topic.replication.factor", Type::Short, "Its replication factor.").default("-1"),
    key("reporter.error.topic.value.format", Type::String, "The format of its messages.")
        .default("json")
        .validator(FORMATS),
];

#[derive(Default)]
pub(super) struct Reporter {
    results: Option<Topic>,
    errors: Option<Topic>,
}

struct Topic {
    producer: Producer,
    name: Arc<str>,
    is_json: bool,
}

impl Reporter {
    /// Boxed to compile faster: see [`BoxFuture`].
    pub(super) fn of(config: &Config) -> BoxFuture<'_, Result<Self>> {
        Box::pin(async move {
            let servers = config.string("reporter.bootstrap.servers");
            if servers.is_empty() {
                if !config.with_prefix("reporter.").is_empty() {
                    tracing::warn!("the reporter settings have no effect without reporter.bootstrap.servers");
                }
                return Ok(Self::default());
            }

            let mut options = Secured::from(ProducerOptions::new(servers));
            crate::common::client_options::apply(config, &["reporter.producer."], |name, value| {
                options.set(name, value)
            })?;
            let producer = options.build().await?;
            Ok(Self {
                results: Topic::of(config, "result", &producer).await?,
                errors: Topic::of(config, "error", &producer).await?,
            })
        })
    }

    pub(super) async fn result(&self, records: &[&SinkRecord], response: &str) -> Result<()> {
        let Some(topic) = &self.results else { return Ok(()) };
        topic.write(records, response).await
    }

    pub(super) async fn error(&self, records: &[&SinkRecord], error: &Error) -> Result<()> {
        let Some(topic) = &self.errors else { return Ok(()) };
        topic.write(records, &error.to_string()).await
    }
}

impl Topic {
    /// Creates the topic if it is missing.
    async fn of(config: &Config, kind: &str, producer: &Producer) -> Result<Option<Self>> {
        let setting = |name: &str| format!("reporter.{kind}.topic.{name}");
        let connector = config.originals().get("name").map_or("", String::as_str);
        let name: Arc<str> = config.string(&setting("name")).replace("${connector}", connector).into();
        if name.is_empty() {
            return Ok(None);
        }

        let topic = NewTopic::new(&*name)
            .partitions(config.int(&setting("partitions")) as i32)
            .replication_factor(config.int(&setting("replication.factor")) as i16);
        let admin = Admin::of(producer.cluster().clone());

        // Creating may be denied although the topic exists, so the list of topics decides.
        if let Some(Err(error)) = admin.create_topics(&[topic], false).await?.pop()
            && !admin.list_topics(true).await?.iter().any(|topic| **topic == *name)
        {
            return Err(Error::retriable(format!("cannot create the topic {name}: {error}")));
        }

        Ok(Some(Self {
            producer: producer.clone(),
            name,
            is_json: config.string(&setting("value.format")).eq_ignore_ascii_case("json"),
        }))
    }

    /// Returns when the reports are in Kafka, so that no offset is committed before its report.
    async fn write(&self, records: &[&SinkRecord], text: &str) -> Result<()> {
        let value = bytes::Bytes::from(if self.is_json {
            serde_json::Value::from(text).to_string()
        } else {
            text.to_owned()
        });
        let failed = |error| Error::fatal(format!("cannot write to {}: {error}", self.name));

        let mut deliveries = Vec::new();
        for record in records {
            let mut report = Record::new(&*self.name)
                .header("input_record_offset", record.offset.to_string())
                .header("input_record_timestamp", record.record.timestamp.unwrap_or(-1).to_string())
                .header("input_record_partition", record.origin.partition.to_string())
                .header("input_record_topic", record.origin.topic.to_string());
            report.value = Some(value.clone());
            deliveries.push(self.producer.send(report).await.map_err(failed)?);
        }

        for delivery in deliveries {
            delivery.await.map_err(failed)?;
        }
        Ok(())
    }
}

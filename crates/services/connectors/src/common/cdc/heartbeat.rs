//! Debezium's heartbeats: records between transactions that show that the connector is streaming.

use std::sync::Arc;
use std::time::{Duration, Instant};

use connect::config::{Config, ConfigKey, Type, Validator};
use connect::{ConnectRecord, Result, Schema, Struct};

use super::config::key;
use super::envelope::now_micros;
use super::record_layout::topic_name;

pub(crate) const KEYS: &[ConfigKey] = &[
    key(
        "heartbeat.interval.ms",
        Type::Int,
        "Interval between heartbeat records; 0 for none. The offset advances without them too.",
    )
    .default("0")
    .validator(Validator::AtLeast(0)),
    key("heartbeat.action.query", Type::String, "A statement that runs before each heartbeat.").default(""),
    key("topic.heartbeat.prefix", Type::String, "The heartbeat topic has this name, a dot and topic.prefix.")
        .default("__debezium-heartbeat"),
    key("heartbeat.topics.prefix", Type::String, "The older name of topic.heartbeat.prefix.").null(),
];

#[derive(Clone, Debug)]
pub(crate) struct Heartbeat {
    interval: Duration,
    topic: Arc<str>,
    server: String,
    query: Option<String>,
    last: Option<Instant>,
}

impl Heartbeat {
    /// Reads the heartbeat settings. `server` is the value of `topic.prefix`.
    pub(crate) fn of(config: &Config, server: &str) -> Self {
        let prefix =
            config.optional("heartbeat.topics.prefix").unwrap_or(config.string("topic.heartbeat.prefix"));
        Self {
            interval: config.millis("heartbeat.interval.ms"),
            topic: topic_name(&[prefix, server].join(config.string("topic.delimiter"))).into(),
            server: server.to_owned(),
            query: Some(config.string("heartbeat.action.query").to_owned()).filter(|query| !query.is_empty()),
            last: None,
        }
    }

    pub(crate) fn is_due(&self) -> bool {
        !self.interval.is_zero() && self.last.is_none_or(|last| last.elapsed() >= self.interval)
    }

    pub(crate) fn query(&self) -> Option<&str> {
        self.query.as_deref()
    }

    /// Returns the record, and starts the next interval.
    pub(crate) fn beat(&mut self) -> Result<ConnectRecord> {
        self.last = Some(Instant::now());

        let schema = |name: &str, field| {
            Schema::structure([field]).named(format!("io.debezium.connector.common.{name}")).version(1)
        };
        let key = Struct::new(schema("ServerNameKey", ("serverName", Schema::string())))
            .with("serverName", self.server.as_str())?;
        let value = Struct::new(schema("Heartbeat", ("ts_ms", Schema::int64())))
            .with("ts_ms", now_micros() / 1000)?;
        Ok(ConnectRecord {
            key: key.into(),
            partition: Some(0),
            ..ConnectRecord::new(self.topic.clone(), value.into())
        })
    }
}

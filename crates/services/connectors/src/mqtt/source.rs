//! The source connector and its task.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use connect::config::{Config, ConfigKey, Properties, Type, Validation, Validator};
use connect::{
    ConnectRecord, Connector, OffsetMap, Plugin, Result, Schema, SchemaAndValue, SchemaRef, SourceRecord,
    SourceTask, SourceTaskContext, Tasks, async_trait,
};

use super::config::CONNECTION;
use super::protocol;
use super::protocol::{Message, Session};
use crate::common::config_keys::{joined, key};

const KEYS: &[ConfigKey] = joined!(SUBSCRIPTION, CONNECTION);

const SUBSCRIPTION: &[ConfigKey] = &[
    key("mqtt.topics", Type::List, "The topic filters to subscribe to, with the wildcards + and #."),
    key("kafka.topic", Type::String, "The topic to write to.").default("mqtt").validator(Validator::NonEmpty),
    key("mqtt.qos", Type::Int, "The quality of service: 0 for at most once, 1 or 2 for at least once.")
        .default("1")
        .validator(Validator::Between(0, 2)),
    key(
        "mqtt.clean.session.enabled",
        Type::Boolean,
        "Whether the broker forgets the session, and so loses messages, while the connector is disconnected.",
    )
    .default("false"),
    key(
        "mqtt.client.id",
        Type::String,
        "The id of the session. If unset, it is ottla- and the connector's name.",
    )
    .null(),
];

/// How long a poll waits for messages, and how long if acknowledgements are due.
const IDLE_WAIT: Duration = Duration::from_millis(500);
const ACK_WAIT: Duration = Duration::from_millis(2);

pub(crate) const PLUGIN: Plugin = Plugin {
    class: "io.confluent.connect.mqtt.MqttSourceConnector",
    aliases: &[],
    version: env!("CARGO_PKG_VERSION"),
    keys: KEYS,
    connector: || Box::new(MqttSource),
    tasks: Tasks::Source(|| Box::<MqttTask>::default()),
};

struct MqttSource;

#[async_trait]
impl Connector for MqttSource {
    async fn validate(&self, validation: &mut Validation) {
        let Ok(config) = Config::parse(&[KEYS], validation.properties()) else { return };
        if let Err(error) = protocol::servers(&config) {
            validation.error("mqtt.server.uri", error.to_string());
        }
        let is_valid = |filter: &String| {
            let levels = filter.strip_suffix("/#").unwrap_or(filter);
            filter == "#"
                || !filter.is_empty()
                    && levels.split('/').all(|level| level == "+" || !level.contains(['+', '#']))
        };
        if config.list("mqtt.topics").is_empty() || !config.list("mqtt.topics").iter().all(is_valid) {
            validation.error(
                "mqtt.topics",
                "mqtt.topics must list topic filters, in which + is a whole level and # the last one",
            );
        }
    }

    /// Every subscriber gets every message, so a second task would only duplicate them.
    async fn task_configs(&mut self, config: &Config, _tasks_max: usize) -> Result<Vec<Properties>> {
        Ok(vec![config.originals().clone()])
    }
}

#[derive(Default)]
struct MqttTask {
    config: Config,
    context: SourceTaskContext,
    session: Option<Session>,
    /// The number of polls that have returned records.
    polls: u64,
    /// The packet ids to acknowledge, each list with the number of polls that must be delivered first.
    unacknowledged: VecDeque<(u64, Vec<u16>)>,
}

fn matches(filter: &str, topic: &str) -> bool {
    let shared = filter.strip_prefix("$share/").and_then(|rest| Some(rest.split_once('/')?.1));
    let mut levels = topic.split('/');
    for wanted in shared.or(filter.strip_prefix("$queue/")).unwrap_or(filter).split('/') {
        match (wanted, levels.next()) {
            ("#", _) => return true,
            (wanted, Some(level)) if wanted == "+" || wanted == level => {}
            _ => return false,
        }
    }
    levels.next().is_none()
}

impl MqttTask {
    async fn next(&mut self) -> Result<Vec<SourceRecord>> {
        let session = match &mut self.session {
            Some(session) => session,
            None => self.session.insert(Session::open(&self.config, self.context.is_preview()).await?),
        };
        while let Some((_, ids)) =
            self.unacknowledged.pop_front_if(|(polls, _)| *polls <= self.context.delivered_polls())
        {
            session.acknowledge(&ids).await?;
        }
        let mut messages =
            session.receive(if self.unacknowledged.is_empty() { IDLE_WAIT } else { ACK_WAIT }).await?;
        let ids: Vec<_> = messages.iter().filter_map(|message| message.id).collect();
        // A session keeps the subscriptions of an earlier configuration.
        messages.retain(|message| {
            self.config.list("mqtt.topics").iter().any(|filter| matches(filter, &message.topic))
        });
        self.polls += u64::from(!messages.is_empty());
        self.unacknowledged.extend((!ids.is_empty()).then_some((self.polls, ids)));
        let (topic, partition): (Arc<str>, _) =
            (self.config.string("kafka.topic").into(), Arc::new(OffsetMap::new()));
        let [string, bytes] = [Schema::string(), Schema::bytes()].map(SchemaRef::new);
        let record = |message: Message| {
            let mut record =
                ConnectRecord::new(topic.clone(), SchemaAndValue::new(bytes.clone(), message.payload));
            record.key = SchemaAndValue::new(string.clone(), message.topic);
            record
                .headers
                .add("mqtt.message.id", SchemaAndValue::schemaless(i32::from(message.id.unwrap_or(0))));
            record.headers.add("mqtt.qos", SchemaAndValue::schemaless(i32::from(message.id.is_some())));
            record.headers.add("mqtt.retained", SchemaAndValue::schemaless(message.is_retained));
            record.headers.add("mqtt.duplicate", SchemaAndValue::schemaless(message.is_duplicate));
            SourceRecord {
                record,
                source_partition: partition.clone(),
                source_offset: Some(OffsetMap::new()),
            }
        };
        Ok(messages.into_iter().map(record).collect())
    }
}

#[async_trait]
impl SourceTask for MqttTask {
    async fn start(&mut self, context: SourceTaskContext, config: &Config) -> Result<()> {
        *self = Self {
            session: Some(Session::open(config, context.is_preview()).await?),
            config: config.clone(),
            context,
            ..Self::default()
        };
        Ok(())
    }

    async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        // The broker repeats what was not acknowledged on the old connection.
        self.next().await.inspect_err(|_| (self.session, self.unacknowledged) = (None, VecDeque::new()))
    }

    async fn stop(&mut self) {
        let Some(mut session) = self.session.take() else { return };
        let delivered =
            self.unacknowledged.iter().filter(|(polls, _)| *polls <= self.context.delivered_polls());
        let _ = session.acknowledge(&delivered.flat_map(|(_, ids)| ids).copied().collect::<Vec<_>>()).await;
        session.close().await;
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::common::testing::{polled, source};

    #[tokio::test]
    async fn messages_are_repeated_until_their_records_are_delivered() {
        let started = tokio::task::spawn_blocking(testkit::servers::start_mosquitto).await.unwrap();
        let Some(server) = testkit::require(started) else { return };
        let (uri, port) = (
            format!("tcp://127.0.0.1:{},tcp://127.0.0.1:{}", testkit::free_port(), server.port),
            server.port.to_string(),
        );
        let publish = |topic: &str, message: &str| {
            assert!(
                Command::new("mosquitto_pub")
                    .args(["-h", "127.0.0.1", "-p", &port, "-q", "2", "-t", topic, "-m", message])
                    .status()
                    .unwrap()
                    .success()
            );
        };
        let start = async |filters: &str| {
            let context = SourceTaskContext::default();
            (
                source(
                    &PLUGIN,
                    &context,
                    &[("name", "in"), ("mqtt.server.uri", &uri), ("mqtt.topics", filters)],
                )
                .await
                .unwrap(),
                context,
            )
        };
        let next = async |task: &mut dyn SourceTask| {
            let records = polled(task, 1).await.unwrap();
            records
                .iter()
                .map(|one| format!("{} {}", one.record.key.value, one.record.value.value))
                .collect::<Vec<_>>()
        };
        let (mut task, _) = start("rooms/+/heat,old/#").await;
        publish("rooms/1/light", "no");
        publish("rooms/1/heat", "20");
        assert_eq!(next(&mut *task).await, ["rooms/1/heat 20"]);
        task.stop().await;
        publish("old", "no");
        let (mut task, context) = start("rooms/+/heat").await;
        assert_eq!(next(&mut *task).await, ["rooms/1/heat 20"]);
        context.add_delivered_polls(1);
        task.stop().await;
        let long = "x".repeat(70_000);
        publish("rooms/2/heat", &long);
        let (mut task, _) = start("rooms/+/heat").await;
        assert!(next(&mut *task).await == [format!("rooms/2/heat {long}")]);
        drop(server);
        assert!(polled(&mut *task, 1).await.unwrap_err().is_retriable());
    }
}

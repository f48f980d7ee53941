//! The MQTT sink, with the settings of Confluent's connector: a record's value becomes a message in the topic of the same name.
//!
//! Invariant: with a QoS above 0, `put` returns only when the broker has confirmed all of its records.

use std::time::Duration;

use connect::config::{Config, ConfigKey, Properties, Type, Validation, Validator};
use connect::{
    Connector, Error, OffsetChanges, Plugin, Result, SinkRecord, SinkTask, SinkTaskContext, Tasks, Value,
    async_trait,
};

use super::protocol::{self, PAYLOAD_MAX, Session};
use crate::common::config_keys::{joined, key};

const PUBLISHING: &[ConfigKey] = &[
    key("mqtt.qos", Type::Int, "The quality of service: 0 for at most once, 1 or 2 for at least once.")
        .default("1")
        .validator(Validator::Between(0, 2)),
    key(
        "mqtt.retained.enabled",
        Type::Boolean,
        "Whether the broker keeps the last message of a topic for new subscribers.",
    )
    .default("true"),
];
const KEYS: &[ConfigKey] = joined!(PUBLISHING, super::config::CONNECTION);

pub(crate) const PLUGIN: Plugin = Plugin {
    class: "io.confluent.connect.mqtt.MqttSinkConnector",
    aliases: &[],
    version: env!("CARGO_PKG_VERSION"),
    keys: KEYS,
    connector: || Box::new(MqttSink),
    tasks: Tasks::Sink(|| Box::<MqttSinkTask>::default()),
};

struct MqttSink;

#[async_trait]
impl Connector for MqttSink {
    async fn validate(&self, validation: &mut Validation) {
        let Ok(config) = Config::parse(&[KEYS], validation.properties()) else { return };
        if let Err(error) = protocol::servers(&config) {
            validation.error("mqtt.server.uri", error.to_string());
        }
    }

    async fn task_configs(&mut self, config: &Config, tasks_max: usize) -> Result<Vec<Properties>> {
        Ok(vec![config.originals().clone(); tasks_max])
    }

    async fn alter_offsets(&self, _config: &Properties, _changes: &OffsetChanges) -> Result<bool> {
        Ok(true)
    }
}

#[derive(Default)]
struct MqttSinkTask {
    config: Config,
    context: SinkTaskContext,
    session: Option<Session>,
}

/// Returns the MQTT topic and payload of a record. A tombstone becomes an empty message, which clears a retained
/// message.
fn message(record: &SinkRecord) -> Result<(&str, std::borrow::Cow<'_, [u8]>)> {
    let payload: std::borrow::Cow<'_, [u8]> = match &record.record.value.value {
        Value::Null => Vec::new().into(),
        Value::Bytes(bytes) => bytes[..].into(),
        Value::String(text) => text.as_bytes().into(),
        other => crate::common::json::text(other).into_bytes().into(),
    };

    let topic = &*record.record.topic;
    if topic.is_empty()
        || topic.len() > u16::MAX.into()
        || topic.contains(['+', '#'])
        || topic.contains(char::is_control)
    {
        return Err(Error::data(format!("{topic:.200} is not a valid MQTT topic")));
    }
    if payload.len() > PAYLOAD_MAX {
        return Err(Error::data("the value is too large for an MQTT message"));
    }
    Ok((topic, payload))
}

#[async_trait]
impl SinkTask for MqttSinkTask {
    async fn start(&mut self, context: SinkTaskContext, config: &Config) -> Result<()> {
        *self =
            Self { session: Some(Session::for_publishing(config).await?), config: config.clone(), context };
        Ok(())
    }

    fn uses_schemas(&self) -> bool {
        false
    }

    /// Publishes the records. A record that cannot become a message is reported to the worker, which skips it or fails
    /// the task.
    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        let mut messages = Vec::new();
        for record in records {
            match message(record) {
                Ok(message) => messages.push(message),
                Err(error) => {
                    self.context
                        .report(record, error.within(format!("{}@{}", record.origin, record.offset)))
                        .await?
                }
            }
        }

        // The session is taken out of the task, so that an error or a cancelled call leaves no session with responses
        // outstanding.
        let mut session = match self.session.take() {
            Some(session) => session,
            None => Session::for_publishing(&self.config).await?,
        };
        if messages.is_empty() {
            // Receiving also sends the pings that keep an idle connection open.
            session.receive(Duration::from_millis(1)).await?;
        }

        let messages: Vec<_> = messages.iter().map(|(topic, payload)| (*topic, &**payload)).collect();
        session
            .publish(
                &messages,
                self.config.int("mqtt.qos") as u8,
                self.config.boolean("mqtt.retained.enabled"),
            )
            .await?;
        self.session = Some(session);
        Ok(())
    }

    async fn stop(&mut self) {
        if let Some(session) = self.session.take() {
            session.close().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use client::TopicPartition;
    use connect::{ConnectRecord, SchemaAndValue, SourceTaskContext};

    use super::*;
    use crate::common::testing::{polled, properties, source};

    #[tokio::test]
    async fn records_arrive_in_order_with_each_qos() {
        testkit::long_test!(Connect);
        let started = tokio::task::spawn_blocking(testkit::servers::start_mosquitto).await.unwrap();
        let Some(server) = testkit::require(started) else { return };
        let uri = format!("tcp://127.0.0.1:{}", server.port);
        let settings = [("mqtt.server.uri", &*uri), ("mqtt.topics", "t"), ("mqtt.qos", "0")];
        let mut subscriber =
            source(&crate::mqtt::SOURCE, &SourceTaskContext::default(), &settings).await.unwrap();
        let record = |topic: &str, number: i64| {
            SinkRecord::new(
                ConnectRecord::new(topic, SchemaAndValue::schemaless(number)),
                TopicPartition::new("t", 0),
                number,
            )
        };
        let records: Vec<_> = (0..50).map(|number| record("t", number)).collect();
        let mut task = MqttSinkTask::default();
        for qos in ["0", "1", "2"] {
            let config =
                Config::parse(&[KEYS], &properties(&[("mqtt.server.uri", &uri), ("mqtt.qos", qos)])).unwrap();
            task.start(SinkTaskContext::default(), &config).await.unwrap();
            task.put(&records).await.unwrap();
            let received = polled(&mut *subscriber, 50).await.unwrap();
            assert!(
                received
                    .iter()
                    .map(|record| record.record.value.value.to_string())
                    .eq((0..50).map(|number| number.to_string()))
            );
        }
        assert_eq!(
            task.put(&[record("a/#", 7)]).await.unwrap_err().to_string(),
            "t-0@7: a/# is not a valid MQTT topic"
        );
        drop(server);
        assert!(task.put(&records).await.unwrap_err().is_retriable());
    }
}

//! The source connector and its task.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use connect::config::{Config, ConfigKey, Properties, Type, Validation, Validator};
use connect::{
    ConnectRecord, Connector, OffsetMap, Plugin, Release, Result, Schema, SchemaAndValue, SchemaRef,
    SourceRecord, SourceTask, SourceTaskContext, Tasks, async_trait,
};

use super::config::CONNECTION;
use super::protocol;
use super::protocol::{Message, Session};
use crate::common::boxed_future::BoxFuture;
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
        "The id of the session. If unset, it is ottla-NAME-CLUSTER, with the connector's name and the Kafka cluster's id.",
    )
    .null(),
];

/// The fields of the source offset.
const CLIENT_ID: &str = "client_id";
const LATEST: &str = "ottla.latest";
/// The most topics whose last payload is remembered. The retained messages of further topics are repeated after each
/// reconnect.
const TRACKED_TOPICS_MAX: usize = 256;

/// How long a poll waits for messages.
const IDLE_WAIT: Duration = Duration::from_millis(500);
/// How long a poll waits for messages while acknowledgements are pending.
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

    fn keep_abandoned_topics(&self, config: &Config, _tasks: &[Properties], topics: &mut BTreeSet<String>) {
        topics.remove(config.string("kafka.topic"));
    }
}

#[derive(Default)]
struct MqttTask {
    config: Config,
    context: SourceTaskContext,
    session: Option<Session>,
    client_id: String,
    /// The checksum of each topic's last payload, by the topic's checksum. The broker repeats retained messages at each subscription.
    latest: BTreeMap<u32, u32>,

    /// The number of polls that have returned records.
    polls: u64,
    /// The packet ids to acknowledge, each list with the number of polls that must be delivered first.
    unacknowledged: VecDeque<(u64, Vec<u16>)>,
}

/// Whether a topic matches a topic filter, which may be that of a shared subscription.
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

/// Returns the client id for a connector without `mqtt.client.id`. Before 1.0 the default had no cluster id. A
/// connector of that time keeps its id, because its session may have queued messages.
///
/// Boxed to compile faster: see [`BoxFuture`].
fn default_client_id<'a>(
    config: &'a Config,
    context: &'a SourceTaskContext,
    stored: Option<&'a OffsetMap>,
) -> BoxFuture<'a, Result<String>> {
    Box::pin(async move {
        let short = format!("ottla-{}", config.originals().get("name").map_or("", String::as_str));
        let long = format!("{short}-{}", context.cluster_id());
        let may_have_session = config.created_by() == Release::V1_0
            && !context.is_preview()
            && !config.boolean("mqtt.clean.session.enabled");

        let is_short = match stored {
            Some(offset) => offset.get(CLIENT_ID).is_none_or(|id| *id == short),
            None => {
                may_have_session
                    && !Session::exists(config, &long).await?
                    && Session::exists(config, &short).await?
            }
        };
        Ok(if is_short { short } else { long })
    })
}

impl MqttTask {
    /// Returns false for a retained message that is already the last one of its topic.
    fn is_new(&mut self, message: &Message) -> bool {
        let [topic, payload] = [message.topic.as_bytes(), &message.payload].map(|bytes| {
            let mut crc = flate2::Crc::new();
            crc.update(message.topic.as_bytes());
            crc.update(bytes);
            crc.sum()
        });
        let is_tracked = self.latest.len() < TRACKED_TOPICS_MAX || self.latest.contains_key(&topic);
        if !is_tracked {
            return true;
        }
        let is_repeated = self.latest.insert(topic, payload) == Some(payload);
        !(is_repeated && message.is_retained)
    }

    fn offset(&self) -> OffsetMap {
        let fields =
            [(CLIENT_ID, self.client_id.clone()), (LATEST, serde_json::json!(self.latest).to_string())];
        OffsetMap::from_iter(fields.map(|(name, text)| (name.to_owned(), text.into())))
    }

    /// Opens the session. If the broker has forgotten an earlier session, it has queued no messages for it, and the
    /// loss is reported.
    async fn connect(&mut self, has_had_session: bool) -> Result<()> {
        let is_preview = self.context.is_preview();
        let session = Session::open(&self.config, &self.client_id, is_preview).await?;
        let is_persistent = !is_preview && !self.config.boolean("mqtt.clean.session.enabled");
        if has_had_session && is_persistent && !session.is_resumed {
            let message = "it had forgotten the connector's session, so the messages since the last connection are missing";
            self.config.warnings().lost("the MQTT broker", message);
        }
        self.session = Some(session);
        Ok(())
    }

    /// Acknowledges the delivered messages, and returns the next ones as records.
    async fn next(&mut self) -> Result<Vec<SourceRecord>> {
        // `true` says that the task has had a session, so it is a loss if the broker has forgotten it.
        if self.session.is_none() {
            self.connect(true).await?;
        }
        let session = self.session.as_mut().expect("it has just connected");

        // Messages are acknowledged only once the worker has delivered their records.
        while let Some((_, ids)) =
            self.unacknowledged.pop_front_if(|(polls, _)| *polls <= self.context.delivered_polls())
        {
            session.acknowledge(&ids).await?;
        }

        // While acknowledgements are pending, the wait is short, so that the next poll sends them soon.
        let mut messages =
            session.receive(if self.unacknowledged.is_empty() { IDLE_WAIT } else { ACK_WAIT }).await?;

        let ids: Vec<_> = messages.iter().filter_map(|message| message.id).collect();
        // A session keeps the subscriptions of an earlier configuration, so messages that match no current filter are
        // dropped. So is a retained message that repeats the last one of its topic, which `is_new` detects. All are
        // acknowledged nevertheless.
        messages.retain(|message| {
            self.config.list("mqtt.topics").iter().any(|filter| matches(filter, &message.topic))
                && self.is_new(message)
        });

        // Only polls with records count, as in `delivered_polls`. A message has an id only at QoS 1.
        self.polls += u64::from(!messages.is_empty());
        if !ids.is_empty() {
            self.unacknowledged.push_back((self.polls, ids));
        }

        let topic: Arc<str> = self.config.string("kafka.topic").into();
        let partition = Arc::new(OffsetMap::new());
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
            SourceRecord { record, source_partition: partition.clone(), source_offset: None }
        };
        let mut records: Vec<_> = messages.into_iter().map(record).collect();

        if let Some(last) = records.last_mut() {
            last.source_offset = Some(self.offset());
        }
        Ok(records)
    }
}

#[async_trait]
impl SourceTask for MqttTask {
    async fn start(&mut self, context: SourceTaskContext, config: &Config) -> Result<()> {
        let stored = context.offset(&OffsetMap::new());
        let text = |field: &str| stored.as_ref()?.get(field)?.as_str();
        let client_id = match config.optional("mqtt.client.id") {
            Some(id) => id.to_owned(),
            None => default_client_id(config, &context, stored.as_ref()).await?,
        };
        let latest = text(LATEST).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
        let has_had_session = text(CLIENT_ID) == Some(&client_id);
        *self = Self { client_id, latest, config: config.clone(), context, ..Self::default() };
        self.connect(has_had_session).await
    }

    async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        let records = self.next().await;
        if records.is_err() {
            // The next poll reconnects, and the broker repeats what was not acknowledged on the old connection.
            self.session = None;
            self.unacknowledged.clear();
        }
        records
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
        testkit::long_test!(Connect);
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
                .map(|record| format!("{} {}", record.record.key.value, record.record.value.value))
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

    #[tokio::test]
    async fn a_session_that_the_broker_has_forgotten_is_a_loss() {
        testkit::long_test!(Connect);
        let started = tokio::task::spawn_blocking(testkit::servers::start_mosquitto).await.unwrap();
        let Some(server) = testkit::require(started) else { return };
        let uri = format!("tcp://127.0.0.1:{}", server.port);
        let settings = [("mqtt.server.uri", &*uri), ("mqtt.topics", "t"), ("mqtt.client.id", "known")];
        let properties = settings.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let offsets = connect::StoredOffsets::default();
        offsets.set(OffsetMap::new(), Some(OffsetMap::from_iter([(CLIENT_ID.to_owned(), "known".into())])));
        // The first start creates the session that the second resumes.
        for losses in [1, 0] {
            let config = Config::parse(&[PLUGIN.keys], &properties).unwrap();
            let mut task = MqttTask::default();
            task.start(SourceTaskContext::new(offsets.clone()), &config).await.unwrap();
            task.stop().await;
            assert_eq!(config.warnings().list().iter().filter(|warning| warning.lossy).count(), losses);
        }
    }

    #[tokio::test]
    async fn an_older_connector_without_an_offset_finds_its_session() {
        testkit::long_test!(Connect);
        let started = tokio::task::spawn_blocking(testkit::servers::start_mosquitto).await.unwrap();
        let Some(server) = testkit::require(started) else { return };
        let port = server.port.to_string();
        let uri = format!("tcp://127.0.0.1:{port}");
        let context = SourceTaskContext::default().in_cluster("cluster".to_owned());
        for (name, earlier_id) in [("a", "ottla-a"), ("b", "ottla-b-cluster")] {
            let start = async |setting| {
                source(
                    &PLUGIN,
                    &context,
                    &[("name", name), ("mqtt.server.uri", &uri), ("mqtt.topics", "t"), setting],
                )
                .await
                .unwrap()
            };
            start(("mqtt.client.id", earlier_id)).await.stop().await;
            let message = ["-h", "127.0.0.1", "-p", &port, "-q", "1", "-t", "t", "-m", "queued"];
            assert!(Command::new("mosquitto_pub").args(message).status().unwrap().success());
            start(("ottla.release", "1.0")).await.stop().await;
            let records = polled(&mut *start(("ottla.release", "1.0")).await, 1).await.unwrap();
            assert_eq!(records[0].record.value.value.to_string(), "queued");
        }
    }

    #[tokio::test]
    async fn each_cluster_has_its_own_session_which_gets_a_retained_message_once() {
        testkit::long_test!(Connect);
        let started = tokio::task::spawn_blocking(testkit::servers::start_mosquitto).await.unwrap();
        let Some(server) = testkit::require(started) else { return };
        let (uri, port) = (format!("tcp://127.0.0.1:{}", server.port), server.port.to_string());
        let publish = |more: &[&str]| {
            assert!(
                Command::new("mosquitto_pub")
                    .args(["-h", "127.0.0.1", "-p", &port, "-q", "1", "-t", "t"])
                    .args(more)
                    .status()
                    .unwrap()
                    .success()
            )
        };
        let clusters = ["staging", "production"].map(|id| (id, connect::StoredOffsets::default()));
        publish(&["-r", "-m", "retained"]);
        for expected in ["retained", "queued", "not queued"] {
            for (id, offsets) in &clusters {
                let context = SourceTaskContext::new(offsets.clone()).in_cluster((*id).to_owned());
                let mut task = source(
                    &PLUGIN,
                    &context,
                    &[("name", "in"), ("mqtt.server.uri", &uri), ("mqtt.topics", "t")],
                )
                .await
                .unwrap();
                let mut records = polled(&mut *task, 1).await.unwrap();
                context.add_delivered_polls(1);
                records.extend(task.poll().await.unwrap());
                crate::common::testing::store(offsets, &records, &context);
                assert_eq!(
                    records.iter().map(|record| record.record.value.value.to_string()).collect::<Vec<_>>(),
                    [expected],
                    "{id}"
                );
                task.stop().await;
            }
            publish(if expected == "retained" {
                &["-r", "-m", "queued"]
            } else {
                &["-q", "0", "-r", "-m", "not queued"]
            });
        }
    }
}

//! Prepares the topics of the tables that a source declares: creates them, turns on compaction, and stores the descriptions for SQL.
//!
//! Invariant: a description is committed before the first record with its columns is sent.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use base::sync::Mutex;
use client::admin::{ConfigChange, OffsetSpec, ResourceType};
use client::{Admin, Cluster, TopicPartition};
use formats::captured::TableDescription;
use http_server::Operation;
use net::clock::now_ms;
use tokio::time::{Duration, Instant};

use super::client_configs;
use super::config::WorkerConfig;
use super::converter_choice::{ConverterChoice, has_schema_headers};
use super::schema_topic::{Access, SchemaWriter};
use super::task::Task;
use super::topic_configs::TopicConfigs;
use super::topic_creation::{self, TopicCreation};
use crate::config::Properties;
use crate::connector::{CapturedTable, SourceTaskContext, TopicState};
use crate::converter::json;
use crate::error::{Error, Result};
use crate::transform::{may_change_keys, may_route};

/// How long a new topic may take to appear in the metadata.
const METADATA_DELAY_MAX: Duration = Duration::from_secs(30);
const STATE_CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// Returns whether a connector declares its tables.
pub(crate) fn has_table_topics(connector: &Properties) -> bool {
    formats::captured::has_table_topics(|name| connector.get(name).map(String::as_str))
}

/// Tells SQL that a deleted connector has left these topics, so that their tables no longer follow the database.
pub(crate) async fn end_capture(worker: &WorkerConfig, connector: &str, topics: &[Arc<str>]) -> Result<()> {
    let worker = worker.for_itself()?;
    let admin = client_configs::admin(&worker, &Properties::new())?.admin().await?;
    let access = Access { worker, connector: Properties::new(), cluster: admin.cluster().clone() };
    let writer = SchemaWriter::open(&access).await?;
    for topic in admin.describe_topics(topics).await?.into_iter().flatten() {
        writer.write(format!("{}{}", TableDescription::END_KEY_PREFIX, topic.id), connector.into()).await?;
    }
    Ok(())
}

/// The topics that were found missing after they had been present. A record may already be on its way to one.
pub(super) type VanishedTopics = Arc<Mutex<HashSet<Arc<str>>>>;

#[derive(Default)]
pub(super) struct TableTopics {
    pub(super) vanished: VanishedTopics,
    states_checked_at: Option<Instant>,
    declared: HashMap<Arc<str>, CapturedTable>,
    /// Whether the stored descriptions say that a snapshot is in progress.
    is_loading: bool,
    /// The writer of the schema topic, which is opened when the first description is stored.
    writer: Option<SchemaWriter>,
}

impl TableTopics {
    /// Looks up the topics whose states the source has asked for. A topic that was deleted is prepared again when its
    /// table is next declared.
    pub(super) async fn check_states(&mut self, context: &SourceTaskContext, cluster: &Cluster) {
        if self.states_checked_at.is_some_and(|at| at.elapsed() < STATE_CHECK_INTERVAL) {
            return;
        }
        let topics = Vec::from_iter(context.topic_states().keys().cloned());
        if topics.is_empty() {
            return;
        }

        let described = Box::pin(Admin::of(cluster.clone()).describe_topics(&topics)).await;
        self.states_checked_at = Some(Instant::now());
        for (topic, described) in topics.into_iter().zip(described.unwrap_or_default()) {
            let state = match described {
                Ok(description) => TopicState::Present(description.id.to_string()),
                Err(error) if is_missing(&error) => TopicState::Missing,
                Err(_) => continue,
            };
            let earlier = context.topic_states().insert(topic.clone(), state.clone());
            if matches!(earlier, Some(TopicState::Present(_))) && earlier != Some(state) {
                self.declared.remove(&topic);
                self.vanished.lock().insert(topic);
            }
        }
    }

    pub(super) fn is_loading(&self) -> bool {
        self.is_loading
    }

    /// Describes the tables again, because a snapshot has begun or ended.
    pub(super) async fn set_loading(
        &mut self,
        is_loading: bool,
        task: &Task,
        cluster: &Cluster,
    ) -> Result<()> {
        self.is_loading = is_loading;
        for table in Vec::from_iter(self.declared.values().cloned()) {
            self.describe(&table, task, cluster).await?;
        }
        Ok(())
    }

    /// Prepares the topics of new and changed tables, and stores their descriptions. `creation` has the connector's
    /// `topic.creation.*` rules, if any apply.
    pub(super) async fn declare(
        &mut self,
        tables: Vec<CapturedTable>,
        task: &Task,
        context: &SourceTaskContext,
        cluster: &Cluster,
        mut creation: Option<&mut TopicCreation>,
    ) -> Result<()> {
        if may_route(&task.setup.connector) || may_change_keys(&task.setup.connector) {
            let problem = "one may change the topic or the key of a record, so its topics are neither compacted nor listed \
                           in SQL, and retention will delete rows";
            task.config.warnings().warn("transforms", problem);
            return Ok(());
        }

        // The metadata is refreshed, because it may still have a deleted topic's id.
        cluster.refresh().await?;
        let admin = Admin::of(cluster.clone());
        let mut new_topics = Vec::new();
        for table in tables {
            let earlier = self.declared.get(&table.topic);
            if earlier == Some(&table) {
                continue;
            }

            let was_compacted = earlier.is_some_and(|earlier| earlier.key.is_some());
            let mut is_created = false;
            let is_first = earlier.is_none();
            if is_first {
                is_created = create(&table.topic, task, &admin, creation.as_deref_mut()).await?;
                if table.key.is_some() && !is_created && has_records(&table.topic, &admin).await? {
                    // The source is told that the topic has records from earlier.
                    context.note_records(table.topic.clone());
                }
                new_topics.push(table.topic.clone());
            }

            // Compaction needs a key. It is turned on when a table is first declared with one, which may be later than
            // its first declaration.
            if table.key.is_some() && !was_compacted {
                compact(&table.topic, is_created, task, &admin).await?;
            }
            self.describe(&table, task, cluster).await?;

            // With `false`, the lookup only waits for the topic's metadata, and never creates the topic.
            let found = cluster.topic(&table.topic, false, Instant::now() + METADATA_DELAY_MAX).await?;
            if is_first {
                context.topic_states().insert(table.topic.clone(), TopicState::Present(found.id.to_string()));
            }
            self.declared.insert(table.topic.clone(), table);

            // Each prepared table counts as progress, so that a task with many tables does not look stalled.
            task.setup.health.advance(now_ms());
        }

        // The topics are reported as active only now, because `ottla connector capture` takes the first active topic
        // as the sign that SQL has all tables.
        for topic in new_topics {
            task.setup.listener.topic(&task.setup.id, &topic);
        }
        Ok(())
    }

    /// Stores the description from which SQL lists a table. A table without a key has none.
    async fn describe(&mut self, table: &CapturedTable, task: &Task, cluster: &Cluster) -> Result<()> {
        let Some(key) = &table.key else { return Ok(()) };
        if let Some((subject, problem)) = obstacle_to_sql(table, task) {
            task.config.warnings().warn(subject, problem);
            return Ok(());
        }

        // With `false`, the lookup only waits for the topic's metadata, and never creates the topic.
        let topic = cluster.topic(&table.topic, false, Instant::now() + METADATA_DELAY_MAX).await?;
        let mut row = Vec::new();
        json::write_schema(&mut row, &table.row)?;
        let invalid = |error: serde_json::Error| Error::data(error.to_string());
        let mut description = TableDescription::default();
        description.format = TableDescription::FORMAT;
        description.topic = table.topic.to_string();
        description.topic_id = topic.id.to_string();
        description.schema = table.schema.clone();
        description.name = table.name.clone();
        description.is_loading = self.is_loading;
        description.key = key.fields().iter().map(|(name, _)| name.to_string()).collect();
        description.row = serde_json::from_slice(&row).map_err(invalid)?;

        let writer = match &mut self.writer {
            Some(writer) => writer,
            none => {
                let worker = (*task.setup.worker).clone();
                let access =
                    Access { worker, connector: task.setup.connector.clone(), cluster: cluster.clone() };
                none.insert(SchemaWriter::open(&access).await?)
            }
        };

        writer.write(description.record_key(), serde_json::to_vec(&description).map_err(invalid)?).await
    }
}

/// Completes with an error once a table's topic is found deleted. The task races this against each poll and its sends,
/// because a producer would wait for that topic indefinitely, whereas a task that starts again creates it.
pub(super) async fn deleted_topic(
    context: &SourceTaskContext,
    vanished: &VanishedTopics,
    cluster: &Cluster,
) -> Error {
    loop {
        tokio::time::sleep(STATE_CHECK_INTERVAL).await;
        let states = context.topic_states().clone();
        let present = states.into_iter().filter(|(_, state)| matches!(state, TopicState::Present(_)));
        let mut watched = vanished.lock().clone();
        watched.extend(present.map(|(topic, _)| topic));
        let topics = Vec::from_iter(watched);
        if topics.is_empty() {
            continue;
        }
        let described = Admin::of(cluster.clone()).describe_topics(&topics).await.unwrap_or_default();
        if let Some((topic, _)) =
            topics.iter().zip(described).find(|(_, found)| found.as_ref().is_err_and(is_missing))
        {
            return Error::retriable(format!("its topic {topic} was deleted"));
        }
    }
}

fn is_missing(error: &client::Error) -> bool {
    error.code() == Some(client::ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
}

/// Returns the subject and the text of a warning, unless SQL can read the records of a table.
fn obstacle_to_sql<'a>(table: &'a CapturedTable, task: &Task) -> Option<(&'a str, &'static str)> {
    if !task.chain.is_empty() {
        return Some(("transforms", "one may change any row, so SQL does not list its tables by itself"));
    }

    let worker = &*task.setup.worker;
    let key = ConverterChoice::of_connector(worker, &task.config, "key");
    let value = ConverterChoice::of_connector(worker, &task.config, "value");
    let is_text = has_schema_headers(worker, &task.config)
        && value.schemaless_encoding().is_some_and(|encoding| encoding.text);
    let has_plain_keys = key.is("AvroConverter") || key.schemaless_encoding().is_some();
    if !has_plain_keys || !(is_text || value.is("AvroConverter")) {
        let problem = "SQL lists its tables only if each converter is AvroConverter, or JsonConverter with schemas.enable=false. \
                       Values in JSON need logical.format=text, and a worker that adds schema headers";
        return Some(("converters", problem));
    }

    let is_avro_name = |name: &str| {
        name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
            && !name.starts_with(|first: char| first.is_ascii_digit())
    };
    let problem = "SQL does not list it, because Avro cannot have the name of a column. Set field.name.adjustment.mode=avro";
    (!is_text && !table.row.fields().iter().all(|(name, _)| is_avro_name(name)))
        .then_some((&table.topic, problem))
}

async fn has_records(topic: &Arc<str>, admin: &Admin) -> Result<bool> {
    let found = admin.cluster().topic(topic, false, Instant::now() + METADATA_DELAY_MAX).await?;
    let latest = |index| (TopicPartition::new(topic.clone(), index), OffsetSpec::Latest);
    let asked = Vec::from_iter((0..found.partitions.len() as i32).map(latest));
    for (_, end) in admin.list_offsets(&asked).await? {
        if end?.offset.0 > 0 {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Creates a table's topic unless it exists. Returns whether the topic is new.
async fn create(
    topic: &Arc<str>,
    task: &Task,
    admin: &Admin,
    creation: Option<&mut TopicCreation>,
) -> Result<bool> {
    task.setup.worker.check_not_internal(topic)?;
    task.setup.permit.require_topic(Operation::Write, topic)?;
    if admin.describe_topics(std::slice::from_ref(topic)).await?.iter().all(client::error::Result::is_ok) {
        return Ok(false);
    }

    task.setup.permit.check_creation(admin, topic).await?;
    match creation {
        Some(creation) => creation.before(admin, topic).await?,
        None => {
            let producer = client_configs::producer(&task.setup.worker, &task.setup.connector, "")?;
            let limit = ("max.message.bytes".to_owned(), producer.options.max_request_size.to_string());
            topic_creation::make(admin, topic, -1, -1, &[limit]).await?;
        }
    }
    admin.cluster().topic(topic, false, Instant::now() + METADATA_DELAY_MAX).await?;
    Ok(true)
}

/// Replaces deletion by compaction. Records stay as long as before, so that the consumers of events miss none.
async fn compact(topic: &str, is_created: bool, task: &Task, admin: &Admin) -> Result<()> {
    let altered = async {
        let configs = TopicConfigs::read(admin, topic).await?;
        let limit = |name: &str| configs.number(name).filter(|limit| *limit >= 0);
        let retention_ms = limit("retention.ms");
        if !configs.is_deleting() || retention_ms.or(limit("retention.bytes")).is_none() {
            return Ok(());
        }

        if !is_created && !task.setup.permit.allows_topic(Operation::AlterConfigs, topic) {
            return Err(Error::fatal("the connector's owner may not alter its configs"));
        }
        let set = |name: &str, value: &str| (name.to_owned(), ConfigChange::Set(value.to_owned()));
        let mut changes = vec![set("cleanup.policy", "compact")];
        changes.extend(retention_ms.map(|ms| set("min.compaction.lag.ms", &ms.to_string())));
        Ok(admin.alter_config(ResourceType::Topic, topic, &changes).await?)
    };

    match altered.await {
        Err(error) if !error.is_retriable() => {
            let problem =
                format_args!("retention will delete rows, because the topic cannot be compacted: {error}");
            task.config.warnings().warn(topic, problem);
            Ok(())
        }
        altered => altered,
    }
}

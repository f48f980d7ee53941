//! Prepares the topics of the tables that a source declares: creates them, turns on compaction, and stores the descriptions for SQL.
//!
//! Invariant: a description is committed before the first record with its columns is sent.

use std::collections::HashMap;
use std::sync::Arc;

use client::admin::{ConfigChange, OffsetSpec, ResourceType};
use client::{Admin, Cluster, TopicPartition};
use formats::captured::TableDescription;
use net::clock::now_ms;
use service::http::Operation;
use tokio::time::{Duration, Instant};

use super::converter_choice::{ConverterChoice, has_schema_headers};
use super::schema_topic::{Access, SchemaWriter};
use super::task::Task;
use super::topic_creation::{self, TopicCreation};
use crate::connector::{CapturedTable, SourceTaskContext};
use crate::converter::json;
use crate::error::{Error, Result};

/// How long a new topic may take to appear in the metadata.
const METADATA_DELAY_MAX: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct TableTopics {
    declared: HashMap<Arc<str>, CapturedTable>,
    /// Opened for the first description.
    writer: Option<SchemaWriter>,
}

impl TableTopics {
    pub(super) async fn declare(
        &mut self,
        tables: Vec<CapturedTable>,
        task: &Task,
        context: &SourceTaskContext,
        cluster: &Cluster,
        mut creation: Option<&mut TopicCreation>,
    ) -> Result<()> {
        if !task.chain.is_empty() {
            let problem =
                "a transform may change any record, so its topics are neither compacted nor listed in SQL";
            task.config.warnings().warn("transforms", problem);
            return Ok(());
        }
        let admin = Admin::of(cluster.clone());
        let mut new_topics = Vec::new();
        for table in tables {
            let earlier = self.declared.get(&table.topic);
            if earlier == Some(&table) {
                continue;
            }
            let was_compacted = earlier.is_some_and(|earlier| earlier.key.is_some());
            let mut is_created = false;
            if earlier.is_none() {
                is_created = create(&table.topic, task, &admin, creation.as_deref_mut()).await?;
                if table.key.is_some() && !is_created && has_records(&table.topic, &admin).await? {
                    context.note_records(table.topic.clone());
                }
                new_topics.push(table.topic.clone());
            }
            if table.key.is_some() && !was_compacted {
                compact(&table.topic, is_created, task, &admin).await?;
            }
            self.describe(&table, task, cluster).await?;
            self.declared.insert(table.topic.clone(), table);
            task.setup.flow.advance(now_ms());
        }
        // Only now, because `ottla connector capture` takes the first active topic as the sign that SQL has all tables.
        for topic in new_topics {
            task.setup.listener.topic(&task.setup.id, &topic);
        }
        Ok(())
    }

    async fn describe(&mut self, table: &CapturedTable, task: &Task, cluster: &Cluster) -> Result<()> {
        let Some(key) = &table.key else { return Ok(()) };
        if !is_readable_in_sql(task) {
            let problem = "SQL lists its tables only if both converters are JsonConverter with schemas.enable=false, values have \
                           logical.format=text, and the worker adds schema headers";
            task.config.warnings().warn("converters", problem);
            return Ok(());
        }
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

fn is_readable_in_sql(task: &Task) -> bool {
    let worker = &*task.setup.worker;
    let encoding = |part| ConverterChoice::of_connector(worker, &task.config, part).schemaless_encoding();
    has_schema_headers(worker, &task.config)
        && encoding("key").is_some()
        && encoding("value").is_some_and(|encoding| encoding.text)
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

/// Returns whether the topic is new.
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
        None => topic_creation::make(admin, topic, -1, -1, &[]).await?,
    }
    admin.cluster().topic(topic, false, Instant::now() + METADATA_DELAY_MAX).await?;
    Ok(true)
}

/// Replaces deletion by compaction. Records stay as long as before, so that the consumers of events miss none.
async fn compact(topic: &str, is_created: bool, task: &Task, admin: &Admin) -> Result<()> {
    let altered = async {
        let configs = admin.describe_config(ResourceType::Topic, topic, false).await?;
        let value = |name: &str| {
            configs
                .iter()
                .find(|entry| entry.name == name)
                .and_then(|entry| entry.value.as_deref())
                .unwrap_or_default()
        };
        let retention_ms = Some(value("retention.ms")).filter(|ms| !ms.starts_with('-'));
        let is_unlimited = retention_ms.is_none() && value("retention.bytes").starts_with('-');
        if !value("cleanup.policy").contains("delete") || is_unlimited {
            return Ok(());
        }
        if !is_created && !task.setup.permit.allows_topic(Operation::AlterConfigs, topic) {
            return Err(Error::fatal("the connector's owner may not alter its configs"));
        }
        let set = |name: &str, value: &str| (name.to_owned(), ConfigChange::Set(value.to_owned()));
        let mut changes = vec![set("cleanup.policy", "compact")];
        changes.extend(retention_ms.map(|ms| set("min.compaction.lag.ms", ms)));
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

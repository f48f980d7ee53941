//! Topics and their configuration.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use client::admin::{ConfigChange, ConfigSource, NewTopic, ResourceType, TopicName};
use serde_json::{Value as Json, json};

use crate::snapshot::{self, Topic, Topics};
use crate::{ErrorKind, Result, Session};

/// Lists the topics. `records_estimate` is the span of offsets, which also counts compacted records and transaction markers.
///
/// # Errors
/// An unreachable cluster.
pub async fn list(session: &Session, with_internal: bool) -> Result<Vec<Json>> {
    let admin = session.admin().await?;
    let (mut topics, groups) =
        tokio::try_join!(snapshot::layout(admin, None), snapshot::groups(admin, None))?;
    topics.retain(|_, topic| with_internal || !topic.is_internal);
    add_figures(session, &mut topics).await?;
    let mut readers = HashMap::<Arc<str>, (usize, i64)>::new();
    for (name, lag) in groups.iter().flat_map(|group| group.lag_by_topic(&topics)) {
        let (count, largest) = readers.entry(name).or_default();
        (*count, *largest) = (*count + 1, lag.max(*largest));
    }
    let row = |(name, topic): (&Arc<str>, &Topic)| {
        let (mut row, readers) = (summary(name, topic), readers.get(name));
        row["groups"] = readers.map_or(0, |readers| readers.0).into();
        row["lag"] = readers.map(|readers| readers.1).into();
        row
    };
    Ok(topics.iter().map(row).collect())
}

async fn add_figures(session: &Session, topics: &mut Topics) -> Result<()> {
    let admin = session.admin().await?;
    snapshot::add_starts(admin, topics).await?;
    snapshot::add_ends(admin, topics).await?;
    snapshot::add_sizes(admin, topics).await;
    Ok(())
}

fn summary(name: &str, topic: &Topic) -> Json {
    let partitions = || topic.partitions.values();
    json!({
        "name": name,
        "internal": topic.is_internal,
        "partitions": topic.partitions.len(),
        "replication_factor": partitions().map(|partition| partition.replicas.len()).max(),
        "under_replicated": partitions().filter(|partition| partition.leader.is_none() || partition.isr.len() < partition.replicas.len()).count(),
        "records_estimate": topic.sum(|partition| Some(partition.end? - partition.start?)),
        "size": topic.sum(|partition| partition.size),
    })
}

/// Describes a topic with its partitions, and the groups that read it.
///
/// # Errors
/// The topic does not exist, or the principal may not describe it.
pub async fn describe(session: &Session, name: &str) -> Result<Json> {
    let admin = session.admin().await?;
    let (topic, groups) = tokio::try_join!(snapshot::layout_of(admin, name), snapshot::groups(admin, None))?;
    let mut topics = Topics::from([(name.into(), topic)]);
    add_figures(session, &mut topics).await?;
    let mut found = summary(name, &topics[name]);
    let partitions = topics[name].partitions.iter().map(|(index, one)| {
        json!({"partition": index, "leader": one.leader, "replicas": one.replicas, "isr": one.isr, "start": one.start, "end": one.end, "size": one.size})
    });
    found["partition_details"] = partitions.collect();
    let readers = groups.iter().filter_map(|group| {
        Some(json!({"name": group.listing.group_id, "lag": group.lag_by_topic(&topics).get(name)?}))
    });
    found["groups"] = readers.collect();
    Ok(found)
}

/// Lists a topic's configuration, its own settings first.
///
/// # Errors
/// The topic does not exist, or the principal may not describe its configuration.
pub async fn configs(session: &Session, name: &str) -> Result<Vec<Json>> {
    let mut entries = session.admin().await?.describe_config(ResourceType::Topic, name, false).await?;
    entries.sort_by_key(|entry| (entry.source != ConfigSource::DynamicTopic, entry.name.clone()));
    let source = |source| match source {
        ConfigSource::DynamicTopic => "topic",
        ConfigSource::Default => "default",
        _ => "broker",
    };
    Ok(entries
        .into_iter()
        .map(|entry| json!({"name": entry.name, "value": entry.value, "source": source(entry.source)}))
        .collect())
}

/// Creates a topic. Counts that are not given are the cluster's defaults.
///
/// # Errors
/// The cluster's reason to refuse it.
pub async fn create(
    session: &Session,
    name: &str,
    partitions: Option<i32>,
    replication_factor: Option<i16>,
    configs: BTreeMap<String, String>,
) -> Result<Json> {
    let admin = session.admin().await?;
    let topic = NewTopic { partitions, replication_factor, configs, ..NewTopic::new(name) };
    let created = admin.create_topics(&[topic], false).await?.remove(0)?;
    // The controller responds before every broker has the topic, and the caller's next request is likely to need it.
    for _ in 0..100 {
        match snapshot::layout_of(admin, name).await {
            Err(error) if error.kind == ErrorKind::NotFound => {
                tokio::time::sleep(Duration::from_millis(20)).await
            }
            _ => break,
        }
    }
    Ok(
        json!({"name": name, "partitions": created.partitions, "replication_factor": created.replication_factor}),
    )
}

/// Sets configs of a topic. A config without a value returns to its default.
///
/// # Errors
/// The cluster's reason to refuse the change.
pub async fn configure(
    session: &Session,
    name: &str,
    changes: BTreeMap<String, Option<String>>,
) -> Result<()> {
    let changes: Vec<_> = changes
        .into_iter()
        .map(|(name, value)| (name, value.map_or(ConfigChange::Delete, ConfigChange::Set)))
        .collect();
    Ok(session.admin().await?.alter_config(ResourceType::Topic, name, &changes).await?)
}

/// Increases the number of partitions to `count`.
///
/// # Errors
/// The cluster's reason to refuse the change.
pub async fn set_partitions(session: &Session, name: &str, count: i32) -> Result<()> {
    Ok(session.admin().await?.create_partitions(name, count, &[]).await?)
}

/// Deletes a topic with all its records.
///
/// # Errors
/// The cluster's reason to refuse it.
pub async fn delete(session: &Session, name: &str) -> Result<()> {
    Ok(session.admin().await?.delete_topics(&[TopicName::Name(name.into())]).await?.remove(0)?)
}

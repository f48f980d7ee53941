//! The topics behind streams and tables.

use std::collections::BTreeMap;
use std::sync::Arc;

use client::admin::{NewTopic, OffsetSpec, ResourceType, TopicDescription, TopicName};
use client::{Admin, TopicPartition};

use super::topic_scan::Ranges;
use super::unreachable;
use crate::error::{Error, Result};
use crate::ksql::catalog::{Source, Windowing};
use crate::syntax::statement::Kind;

const DEFAULT_RETENTION_MS: i64 = 7 * 86_400_000;

pub(crate) async fn config(admin: &Admin, topic: &str, name: &str) -> Result<String> {
    let entries = admin.describe_config(ResourceType::Topic, topic, false).await.map_err(unreachable)?;
    Ok(entries.into_iter().find(|entry| entry.name == name).and_then(|entry| entry.value).unwrap_or_default())
}

/// Describes a topic, or returns `None` if it does not exist.
pub(crate) async fn describe(admin: &Admin, topic: &str) -> Result<Option<TopicDescription>> {
    let found = admin.describe_topics(&[Arc::from(topic)]).await.map_err(unreachable)?;
    match found.into_iter().next() {
        Some(Ok(found)) => Ok(Some(found)),
        Some(Err(error)) if error.code().is_none() => Err(unreachable(error)),
        _ => Ok(None),
    }
}

/// Returns the ids of those topics that exist.
pub(crate) async fn ids(
    admin: &Admin,
    topics: impl Iterator<Item = String>,
) -> Result<BTreeMap<String, String>> {
    let found =
        admin.describe_topics(&topics.map(Arc::from).collect::<Vec<_>>()).await.map_err(unreachable)?;
    Ok(found.into_iter().flatten().map(|topic| (topic.name.to_string(), topic.id.to_string())).collect())
}

/// Returns the offsets that each partition holds, including those of open transactions.
pub(crate) async fn ranges(admin: &Admin, topic: &str) -> Result<Ranges> {
    let Some(found) = describe(admin, topic).await? else { return Ok(Ranges::new()) };
    let count = found.partitions.len() as i32;
    let all =
        |spec: OffsetSpec| Vec::from_iter((0..count).map(|index| (TopicPartition::new(topic, index), spec)));
    let mut ranges = Ranges::new();
    for (partition, start) in admin.list_offsets(&all(OffsetSpec::Earliest)).await.map_err(unreachable)? {
        ranges.entry(partition).or_default().start = start.map_err(unreachable)?.offset.0;
    }
    for (partition, end) in admin.list_offsets(&all(OffsetSpec::Latest)).await.map_err(unreachable)? {
        ranges.entry(partition).or_default().end = end.map_err(unreachable)?.offset.0;
    }
    Ok(ranges)
}

/// Creates a source's topic if it is missing, and returns its partition count. A new topic keeps records for at least
/// `retention` milliseconds, unless the WITH clause says otherwise.
///
/// `names_partitions` says that the statement has a PARTITIONS setting. Without one, the source's count is only the
/// topic's earlier one and is not enforced.
pub(crate) async fn ensure(
    admin: &Admin,
    source: &Source,
    names_partitions: bool,
    retention: Option<i64>,
) -> Result<i32> {
    let topic = &source.topic;
    if let Some(found) = describe(admin, topic).await? {
        let count = found.partitions.len() as i32;

        // An existing topic must have the configs that the statement names. The order within a list, such as
        // `compact,delete`, does not matter.
        for (name, wanted) in &source.topic_configs {
            let actual = config(admin, topic, name).await?;
            if actual.len() != wanted.len() || !wanted.split(',').all(|part| actual.contains(part)) {
                return Err(Error::statement(format!(
                    "A Kafka topic with the name '{topic}' already exists, with {name}={actual} instead of {wanted}."
                )));
            }
        }

        let replicas = found.partitions.first().map_or(0, |partition| partition.replicas.len());
        if let Some(wanted) = source.replicas.filter(|wanted| i64::from(*wanted) > replicas as i64) {
            return Err(Error::statement(format!(
                "A Kafka topic with the name '{topic}' already exists, with {replicas} replicas instead of {wanted}."
            )));
        }

        // A query writes to an existing topic whatever its partition count, and the caller adds a note about the
        // difference. Only a declared source is refused.
        return match source.partitions {
            Some(wanted) if wanted != count && names_partitions && !source.is_filled_by_query => {
                Err(Error::statement(format!(
                    "A Kafka topic with the name '{topic}' already exists, with different partition/replica configuration than required. KSQL expects {wanted} partitions (topic has {count})."
                )))
            }
            _ => Ok(count),
        };
    }

    let count = match source.partitions {
        Some(count) => count,
        None if source.is_filled_by_query => 1,
        None => {
            return Err(Error::statement(format!(
                "Topic '{topic}' does not exist. If you want to create a new topic for the {} please re-run the statement providing the required 'PARTITIONS' configuration in the WITH clause (and optionally 'REPLICAS').",
                source.kind.word()
            )));
        }
    };

    let mut new = NewTopic::new(topic).partitions(count);
    new.replication_factor = source.replicas;
    let mut configs = BTreeMap::new();
    let expires_by_time = source.kind == Kind::Stream || source.windowing.is_some();

    // A retention is set only if it is unlimited (negative), or longer than Kafka's default.
    if let Some(ms) = retention
        && expires_by_time
        && !(0..=DEFAULT_RETENTION_MS).contains(&ms)
    {
        configs.insert("retention.ms", ms.to_string());
    }
    if source.kind == Kind::Table {
        // Expired windows are deleted by retention; other tables are only compacted.
        let policy = if matches!(source.windowing, Some(Windowing::Session | Windowing::Time { .. })) {
            "compact,delete"
        } else {
            "compact"
        };
        configs.insert("cleanup.policy", policy.to_owned());
    }
    configs.extend(source.topic_configs.clone());

    let new = configs.into_iter().fold(new, |new, (name, value)| new.config(name, value));
    for created in admin.create_topics(&[new], false).await.map_err(unreachable)? {
        created
            .map_err(|error| Error::statement(format!("Failed to create the topic '{topic}': {error}")))?;
    }
    Ok(count)
}

pub(crate) async fn delete(admin: &Admin, topics: &[String]) -> Result<()> {
    let topics: Vec<TopicName> =
        topics.iter().map(|topic| TopicName::Name(Arc::from(topic.as_str()))).collect();
    if topics.is_empty() {
        return Ok(());
    }
    let mut errors =
        admin.delete_topics(&topics).await.map_err(unreachable)?.into_iter().filter_map(Result::err);
    errors
        .find(|error| error.code() != Some(base::error_code::ErrorCode::UNKNOWN_TOPIC_OR_PARTITION))
        .map_or(Ok(()), |error| Err(unreachable(error)))
}

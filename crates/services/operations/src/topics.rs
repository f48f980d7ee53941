//! Topics and their configuration.

mod internal;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use client::admin::{NewTopic, ResourceType, TopicName};
use client::{Offset, TopicPartition};
pub use internal::{check_change, check_config_change, check_not_internal};
use regex::Regex;
use serde::Serialize;

use crate::configs::ConfigRow;
use crate::offset_snapshot::{self, Backlog, Partition, Topic, Topics};
use crate::{Error, ErrorKind, Position, Result, Session, configs, groups, position, records};

const NEEDS_DELETE_POLICY: &str = "Only a topic whose cleanup.policy includes delete can be emptied";

/// A topic as a whole. A sum is `None` if it is unknown for some partition.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Summary {
    /// The topic's name.
    pub name: String,
    /// Whether Kafka or a service keeps its state in the topic.
    pub internal: bool,
    /// The number of partitions.
    pub partitions: usize,
    /// The most replicas that a partition has.
    pub replication_factor: Option<usize>,
    /// The number of partitions without a leader, or with a replica that is not in sync.
    pub under_replicated: usize,
    /// The span of offsets, which also counts compacted records and transaction markers.
    pub records_estimate: Option<i64>,
    /// The bytes in the leaders' logs.
    pub size: Option<i64>,
}

/// A row of [`list`].
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Listing {
    /// The topic.
    #[serde(flatten)]
    pub summary: Summary,
    /// The number of groups that read the topic.
    pub groups: usize,
    /// The highest lag among those groups.
    pub lag: Option<i64>,
    /// The highest known upper bound of their lags.
    pub lag_at_most: Option<i64>,
}

/// The result of [`describe`].
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Description {
    /// The topic.
    #[serde(flatten)]
    pub summary: Summary,
    /// The topic's partitions.
    pub partition_details: Vec<PartitionRow>,
    /// The groups that read the topic.
    pub groups: Vec<GroupLag>,
}

/// A partition of a described topic.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct PartitionRow {
    /// The partition's index.
    pub partition: i32,
    /// The partition's replicas and offsets.
    #[serde(flatten)]
    pub state: Partition,
}

/// A group's lag in one topic.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct GroupLag {
    /// The group's id.
    pub name: String,
    /// The number of offsets after the group's commits.
    pub lag: i64,
    /// The upper bound, which includes partitions without a commit.
    pub lag_at_most: Option<i64>,
}

/// A new topic.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Created {
    /// The topic's name.
    pub name: String,
    /// The number of partitions.
    pub partitions: i32,
    /// The number of replicas of each partition.
    pub replication_factor: i16,
}

/// The records that [`truncate`] would delete.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Truncation {
    /// The topic.
    pub name: String,
    /// The number of offsets.
    pub records: i64,
    /// The index of each partition, and the offset after its last record to delete.
    pub ends: Vec<(i32, i64)>,
}

/// Lists the topics.
///
/// # Errors
/// An unreachable cluster.
pub async fn list(session: &Session, with_internal: bool) -> Result<Vec<Listing>> {
    list_some(session, |topics| topics.retain(|_, topic| with_internal || !topic.is_internal)).await
}

/// Like [`list`], for the topics that `choose` leaves. Offsets and sizes are requested for these only.
///
/// # Errors
/// An unreachable cluster.
pub async fn list_some(session: &Session, choose: impl FnOnce(&mut Topics)) -> Result<Vec<Listing>> {
    let admin = session.admin().await?;
    let (mut topics, groups) =
        tokio::try_join!(offset_snapshot::layout(admin, None), groups::with_assignments(admin))?;
    choose(&mut topics);
    offset_snapshot::add_figures(admin, &mut topics).await?;

    let mut readers = HashMap::<Arc<str>, Vec<Backlog>>::new();
    for (name, backlog) in groups.iter().flat_map(|group| group.backlogs(&topics)) {
        readers.entry(name).or_default().push(backlog);
    }
    let row = |(name, topic): (&Arc<str>, &Topic)| {
        let readers = readers.get(name).map_or(&[][..], Vec::as_slice);
        Listing {
            summary: summary(name, topic),
            groups: readers.len(),
            lag: readers.iter().map(|backlog| backlog.lag).max(),
            lag_at_most: readers.iter().filter_map(Backlog::at_most).max(),
        }
    };
    Ok(topics.iter().map(row).collect())
}

fn summary(name: &str, topic: &Topic) -> Summary {
    let partitions = || topic.partitions.values();
    Summary {
        name: name.to_owned(),
        internal: topic.is_internal,
        partitions: topic.partitions.len(),
        replication_factor: partitions().map(|partition| partition.replicas.len()).max(),
        under_replicated: partitions()
            .filter(|partition| partition.leader.is_none() || partition.isr.len() < partition.replicas.len())
            .count(),
        records_estimate: topic.sum(|partition| Some(partition.end? - partition.start?)),
        size: topic.sum(|partition| partition.size),
    }
}

/// Describes a topic with its partitions, and the groups that read it.
///
/// # Errors
/// The topic does not exist, or the principal may not describe it.
pub async fn describe(session: &Session, name: &str) -> Result<Description> {
    let admin = session.admin().await?;
    let (topic, groups) =
        tokio::try_join!(offset_snapshot::layout_of(admin, name), groups::with_assignments(admin))?;
    let mut topics = Topics::from([(name.into(), topic)]);
    offset_snapshot::add_figures(admin, &mut topics).await?;
    let topic = &topics[name];

    let partitions = topic
        .partitions
        .iter()
        .map(|(index, state)| PartitionRow { partition: *index, state: state.clone() });
    let readers = groups.iter().filter_map(|group| {
        let backlog = group.backlogs(&topics).remove(name)?;
        Some(GroupLag {
            name: group.listing.group_id.clone(),
            lag: backlog.lag,
            lag_at_most: backlog.at_most(),
        })
    });
    Ok(Description {
        summary: summary(name, topic),
        partition_details: partitions.collect(),
        groups: readers.collect(),
    })
}

/// Lists a topic's configuration, its own settings first.
///
/// # Errors
/// The topic does not exist, or the principal may not describe its configuration.
pub async fn configs(session: &Session, name: &str) -> Result<Vec<ConfigRow>> {
    configs::list(session, ResourceType::Topic, name).await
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
) -> Result<Created> {
    let admin = session.admin().await?;
    let configs = configs
        .iter()
        .map(|(name, text)| Ok((name.clone(), configs::without_unit(name, text)?)))
        .collect::<Result<_>>()?;
    let topic = NewTopic { partitions, replication_factor, configs, ..NewTopic::new(name) };

    // The `false` creates the topic, and does not only validate the request.
    let created = admin.create_topics(&[topic], false).await?.remove(0)?;

    // The controller responds before every broker has the topic. The caller's next request is likely to need it, so wait up to 2 s.
    for _ in 0..100 {
        match offset_snapshot::layout_of(admin, name).await {
            Err(error) if error.kind == ErrorKind::NotFound => {
                tokio::time::sleep(Duration::from_millis(20)).await
            }
            _ => break,
        }
    }
    Ok(Created {
        name: name.to_owned(),
        partitions: created.partitions,
        replication_factor: created.replication_factor,
    })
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
    configs::set(session, ResourceType::Topic, name, &changes).await
}

/// Returns the `records` that these partitions, or all, have now, and the `ends` for [`truncate`].
///
/// # Errors
/// An unknown topic or partition, or a partition without a leader.
pub async fn plan_truncation(session: &Session, name: &str, partitions: &[i32]) -> Result<Truncation> {
    plan_truncation_before(session, name, partitions, Position::End).await
}

/// Like [`plan_truncation`], for the records before a position.
///
/// # Errors
/// Also an offset that no partition has reached.
pub async fn plan_truncation_before(
    session: &Session,
    name: &str,
    partitions: &[i32],
    before: Position,
) -> Result<Truncation> {
    if before == Position::Newest {
        return Err(Error::invalid(
            "Use end to delete all records, or -1 to keep the last offset of each partition.",
        ));
    }
    let admin = session.admin().await?;
    let mut topics = Topics::from([(name.into(), offset_snapshot::layout_of(admin, name).await?)]);
    offset_snapshot::add_figures(admin, &mut topics).await?;
    // A principal may delete records without the right to describe configs.
    let settings = admin.describe_config(ResourceType::Topic, name, false).await.unwrap_or_default();
    if configs::value(&settings, "cleanup.policy").is_some_and(|policy| policy.trim() == "compact") {
        return Err(Error::invalid(format!("{NEEDS_DELETE_POLICY}.")));
    }
    let indexes = records::choose_partitions(name, &topics[name], partitions)?;
    let logs = position::logs(&topics, indexes.into_iter().map(|index| TopicPartition::new(name, index)))?;
    before.check_reached(logs.values().map(|log| log.end))?;
    let ends = before.resolve(admin, &logs).await?;
    Ok(Truncation {
        name: name.to_owned(),
        records: logs.iter().map(|(partition, log)| ends[partition] - log.start).sum(),
        ends: logs.keys().map(|partition| (partition.partition.0, ends[partition])).collect(),
    })
}

/// Deletes the records that [`plan_truncation`] has counted, and no newer ones.
///
/// # Errors
/// The cluster's reason to refuse it.
pub async fn truncate(session: &Session, name: &str, ends: &[(i32, i64)]) -> Result<()> {
    let before = ends.iter().map(|&(index, end)| (TopicPartition::new(name, index), Offset(end))).collect();
    session.admin().await?.delete_records(&before).await?.into_iter().try_for_each(|(partition, result)| {
        match result {
            Err(error) if error.code() == Some(client::ErrorCode::POLICY_VIOLATION) => {
                Err(Error::from(error).at(NEEDS_DELETE_POLICY))
            }
            result => result.map(drop).map_err(|error| Error::from(error).at(partition)),
        }
    })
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

/// Deletes topics one after the other.
///
/// # Errors
/// The first failure, with the topics that were deleted before it.
pub async fn delete_all(session: &Session, names: &[String]) -> Result<()> {
    for (index, name) in names.iter().enumerate() {
        delete(session, name).await.map_err(|error| match &names[..index] {
            [] => error.at(name),
            deleted => error.at(format!("Deleted {}, but not {name}", deleted.join(", "))),
        })?;
    }
    Ok(())
}

/// Returns the topics whose whole name matches a regular expression, sorted. Internal topics never match.
///
/// # Errors
/// An invalid expression, or an unreachable cluster.
pub async fn matching(session: &Session, pattern: &str) -> Result<Vec<String>> {
    // The pattern is first parsed alone, because `a)|(b` would escape the anchors.
    let regex = Regex::new(pattern).and_then(|_| Regex::new(&format!("^(?:{pattern})$")));
    let regex = regex.map_err(|error| {
        Error::invalid(format!("'{pattern}' is not a regular expression such as test-.*: {error}"))
    })?;
    let mut topics = offset_snapshot::layout(session.admin().await?, None).await?;
    topics
        .retain(|name, topic| regex.is_match(name) && !topic.is_internal && check_not_internal(name).is_ok());
    Ok(topics.keys().map(ToString::to_string).collect())
}

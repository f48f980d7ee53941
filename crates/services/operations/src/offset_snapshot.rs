//! The offsets of topics and groups at one moment, from a constant number of requests to each broker.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::NodeId;
use client::admin::{GroupListing, GroupType};
use client::{Admin, OffsetSpec, TopicPartition};
use protocol::messages::describe_log_dirs_request::{DescribableLogDirTopic, DescribeLogDirsRequest};
use serde::Serialize;

use crate::{Error, ErrorKind, Result};

/// A topic that the principal may describe.
#[derive(Debug)]
#[non_exhaustive]
pub struct Topic {
    /// The topic id; zero if the cluster has no topic ids.
    pub id: base::ids::TopicId,
    /// Whether Kafka or a service keeps its own state in the topic.
    pub is_internal: bool,
    /// The partitions by index.
    pub partitions: BTreeMap<i32, Partition>,
}

/// A partition. A figure is `None` if the partition has no leader, or if the figure was not requested.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Partition {
    /// The leader's id.
    pub leader: Option<i32>,
    /// The brokers of the replicas.
    pub replicas: Vec<i32>,
    /// The brokers of the in-sync replicas.
    pub isr: Vec<i32>,
    /// The log start offset.
    pub start: Option<i64>,
    /// The high watermark.
    pub end: Option<i64>,
    /// The bytes in the leader's log.
    pub size: Option<i64>,
}

/// Topics by name.
pub type Topics = BTreeMap<Arc<str>, Topic>;

/// A group that the principal may describe.
#[derive(Debug)]
#[non_exhaustive]
pub struct Group {
    /// The group's id, type and state.
    pub listing: GroupListing,
    /// The group's committed offsets.
    pub offsets: BTreeMap<TopicPartition, i64>,
    /// The partitions assigned to the group's members, if they have been requested.
    pub assigned: BTreeSet<TopicPartition>,
    /// The lag that the broker reports for a share group, which acknowledges out of order.
    share_lag: HashMap<TopicPartition, i64>,
}

/// What a group has yet to read in some partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Backlog {
    /// The number of offsets after the group's commits.
    pub lag: i64,
    /// The number of offsets in partitions without a commit. The group may have read any of them.
    pub uncommitted: i64,
    /// The number of offsets after the group's commits that have been deleted.
    pub deleted: i64,
    /// The number of partitions whose end is unknown.
    pub offline: usize,
    /// The number of partitions in which the commit is beyond the end.
    pub ahead: usize,
}

impl Backlog {
    /// The upper bound of the lag.
    pub fn at_most(&self) -> Option<i64> {
        (self.offline == 0).then_some(self.lag.saturating_add(self.uncommitted))
    }

    /// Returns a sentence for each reason why `lag` is incomplete or misleading.
    pub fn warnings(&self) -> Vec<String> {
        let Self { uncommitted, deleted, offline, ahead, .. } = *self;
        let all = [ (ahead > 0).then(|| "A committed offset is beyond the end of its partition, so records may be skipped.".to_owned()),
            (uncommitted > 0).then(|| format!("The lag is incomplete: partitions without a committed offset have up to {uncommitted} more {}.", if uncommitted == 1 { "record" } else { "records" })),
            (offline > 0).then(|| format!("The lag is incomplete: it is unknown in {offline} partitions without a leader.")),
            (deleted == 1).then(|| "A record or a transaction marker was deleted before the group committed it.".to_owned()),
            (deleted > 1).then(|| format!("Up to {deleted} records were deleted before the group committed them.")),
        ];
        all.into_iter().flatten().collect()
    }
}

impl std::iter::Sum for Backlog {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |a, b| Self {
            lag: a.lag.saturating_add(b.lag),
            uncommitted: a.uncommitted.saturating_add(b.uncommitted),
            deleted: a.deleted.saturating_add(b.deleted),
            offline: a.offline + b.offline,
            ahead: a.ahead + b.ahead,
        })
    }
}

impl Topic {
    /// Sums a figure over all partitions, if all have it.
    pub fn sum(&self, figure: impl Fn(&Partition) -> Option<i64>) -> Option<i64> {
        self.partitions
            .values()
            .try_fold(0_i64, |sum, partition| Some(sum.saturating_add(figure(partition)?)))
    }
}

impl Group {
    /// Returns the number of offsets that the group has yet to read in a partition.
    pub fn lag(&self, topics: &Topics, partition: &TopicPartition) -> Option<i64> {
        let (log, offset) = (find(topics, partition)?, *self.offsets.get(partition)?);
        let stored = (log.end? - offset.max(log.start.unwrap_or(0))).max(0);
        Some(self.share_lag.get(partition).map_or(stored, |lag| stored.min(*lag)))
    }

    /// The topics in which the group has offsets or members.
    pub fn topic_names(&self) -> BTreeSet<&Arc<str>> {
        self.offsets.keys().chain(&self.assigned).map(|partition| &partition.topic).collect()
    }

    /// Returns the group's backlog in each topic that it reads.
    pub fn backlogs(&self, topics: &Topics) -> BTreeMap<Arc<str>, Backlog> {
        let of_partition = |partition: TopicPartition, log: &Partition| {
            let (start, none) = (log.start.unwrap_or(0), Backlog::default());
            match (log.end, self.offsets.get(&partition)) {
                (None, _) => Backlog { offline: 1, ..none },
                (Some(end), None) => Backlog { uncommitted: (end - start).max(0), ..none },
                (Some(end), Some(offset)) => Backlog {
                    ahead: usize::from(*offset > end),
                    lag: self.lag(topics, &partition).unwrap_or(0),
                    deleted: (start - offset).max(0),
                    ..none
                },
            }
        };
        let of_topic = |name: &Arc<str>| {
            let partitions = topics.get(name)?.partitions.iter();
            Some((
                name.clone(),
                partitions
                    .map(|(index, log)| of_partition(TopicPartition::new(name.clone(), *index), log))
                    .sum(),
            ))
        };
        self.topic_names().into_iter().filter_map(of_topic).collect()
    }
}

pub(crate) fn find<'a>(topics: &'a Topics, partition: &TopicPartition) -> Option<&'a Partition> {
    topics.get(&partition.topic)?.partitions.get(&partition.partition.0)
}

/// Returns the layout of these topics, or of all, without offsets. Missing topics are left out.
///
/// # Errors
/// An unreachable cluster.
pub async fn layout(admin: &Admin, names: Option<&[Arc<str>]>) -> Result<Topics> {
    Ok(layout_or_errors(admin, names)
        .await?
        .into_iter()
        .filter_map(|(name, topic)| Some((name, topic.ok()?)))
        .collect())
}

/// Returns the layout of one topic, without offsets.
///
/// # Errors
/// The topic does not exist, or the principal may not describe it.
pub async fn layout_of(admin: &Admin, name: &str) -> Result<Topic> {
    let missing = || Error::new(ErrorKind::NotFound, format!("Topic '{name}' does not exist."));
    layout_or_errors(admin, Some(&[name.into()])).await?.pop().ok_or_else(missing)?.1.map_err(|code| {
        match code {
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => missing(),
            code => Error::from(client::Error::refused(code, None)).at(format!("Topic '{name}'")),
        }
    })
}

/// Returns the partitions of these topics, or of all topics, without offsets and sizes. A topic that the broker cannot
/// describe has its error code instead.
async fn layout_or_errors(
    admin: &Admin,
    names: Option<&[Arc<str>]>,
) -> Result<Vec<(Arc<str>, Result<Topic, ErrorCode>)>> {
    // The `false` keeps the broker from creating missing topics.
    let response =
        admin.cluster().retry("requesting metadata", || admin.cluster().ask_metadata(names, false)).await?;
    let topics = response.topics.into_iter().map(|topic| {
        let name: Arc<str> = topic.name.unwrap_or_default().into();
        let partitions = topic.partitions.into_iter().map(|row| {
            let leader = (row.leader_id >= 0).then_some(row.leader_id);
            (
                row.partition_index,
                Partition {
                    leader,
                    replicas: row.replica_nodes,
                    isr: row.isr_nodes,
                    start: None,
                    end: None,
                    size: None,
                },
            )
        });
        let found = Topic {
            id: base::ids::TopicId(topic.topic_id),
            is_internal: topic.is_internal || name.starts_with('_'),
            partitions: partitions.collect(),
        };
        (name, if topic.error_code.is_none() { Ok(found) } else { Err(topic.error_code) })
    });
    Ok(topics.collect())
}

/// Looks up an offset of each partition that has a leader. A partition is left out if the requested time is after its
/// last record.
///
/// # Errors
/// An unreachable cluster.
pub async fn offsets(
    admin: &Admin,
    topics: &Topics,
    spec: OffsetSpec,
) -> Result<HashMap<TopicPartition, i64>> {
    let led = topics.iter().flat_map(|(name, topic)| {
        let partitions = topic.partitions.iter().filter(|(_, partition)| partition.leader.is_some());
        partitions.map(move |(index, _)| (TopicPartition::new(name.clone(), *index), spec))
    });
    let listed = admin.list_offsets(&led.collect::<Vec<_>>()).await?.into_iter();
    Ok(listed
        .filter_map(|(partition, listed)| Some((partition, listed.ok()?.offset.0)))
        .filter(|(_, offset)| *offset >= 0)
        .collect())
}

fn fill(
    topics: &mut Topics,
    figures: impl IntoIterator<Item = (TopicPartition, i64)>,
    set: impl Fn(&mut Partition, i64),
) {
    for (partition, figure) in figures {
        if let Some(found) = topics
            .get_mut(&partition.topic)
            .and_then(|topic| topic.partitions.get_mut(&partition.partition.0))
        {
            set(found, figure);
        }
    }
}

/// Fills in the high watermarks.
///
/// # Errors
/// An unreachable cluster.
pub async fn add_ends(admin: &Admin, topics: &mut Topics) -> Result<()> {
    let ends = offsets(admin, topics, OffsetSpec::Latest).await?;
    fill(topics, ends, |partition, end| partition.end = Some(end));
    Ok(())
}

/// Fills in the log start offsets.
///
/// # Errors
/// An unreachable cluster.
pub async fn add_starts(admin: &Admin, topics: &mut Topics) -> Result<()> {
    let starts = offsets(admin, topics, OffsetSpec::Earliest).await?;
    fill(topics, starts, |partition, start| partition.start = Some(start));
    Ok(())
}

/// Fills in the offsets of both ends, and the sizes.
pub(crate) async fn add_figures(admin: &Admin, topics: &mut Topics) -> Result<()> {
    add_starts(admin, topics).await?;
    add_ends(admin, topics).await?;
    add_sizes(admin, topics).await;
    Ok(())
}

/// Fills in the sizes, if the principal may describe the cluster.
pub async fn add_sizes(admin: &Admin, topics: &mut Topics) {
    let leaders: BTreeSet<i32> = topics
        .values()
        .flat_map(|topic| topic.partitions.values())
        .filter_map(|partition| partition.leader)
        .collect();

    let mut requests = tokio::task::JoinSet::new();
    for leader in leaders {
        let wanted = topics.iter().map(|(name, topic)| DescribableLogDirTopic {
            topic: name.to_string(),
            partitions: topic
                .partitions
                .iter()
                .filter(|(_, partition)| partition.leader == Some(leader))
                .map(|(index, _)| *index)
                .collect(),
        });
        let request = DescribeLogDirsRequest {
            topics: Some(wanted.filter(|topic| !topic.partitions.is_empty()).collect()),
        };
        let cluster = admin.cluster().clone();
        requests.spawn(async move { (leader, cluster.call(NodeId(leader), &request).await) });
    }

    // A failed request leaves the sizes unknown. A future replica is the copy of a move between log directories, and
    // does not count.
    for (leader, response) in requests.join_all().await {
        let sizes =
            response.iter().flat_map(|all| &all.results).flat_map(|dir| &dir.topics).flat_map(|topic| {
                let current = topic.partitions.iter().filter(|replica| !replica.is_future_key);
                current.map(|replica| {
                    (TopicPartition::new(&*topic.name, replica.partition_index), replica.partition_size)
                })
            });
        fill(topics, sizes, |partition, size| {
            if partition.leader == Some(leader) {
                partition.size = Some(size);
            }
        });
    }
}

/// Returns the group with this id, or all groups, with their offsets. Call this before requesting the high watermarks,
/// or the lag may come out too low.
///
/// # Errors
/// An unreachable cluster.
pub async fn groups(admin: &Admin, only: Option<&str>) -> Result<Vec<Group>> {
    // Empty filters list the groups of all states and types.
    let mut listings = admin.list_groups(&[], &[]).await?;
    listings.retain(|listing| only.is_none_or(|id| listing.group_id == id));
    listings.sort_by(|a, b| a.group_id.cmp(&b.group_id));
    let ids = |is_share: bool| {
        let chosen =
            listings.iter().filter(|listing| (listing.group_type == Some(GroupType::Share)) == is_share);
        chosen.map(|listing| listing.group_id.as_str()).collect::<Vec<_>>()
    };
    let mut committed = admin.list_consumer_group_offsets(&ids(false)).await;
    let mut shared = admin.list_share_group_offsets(&ids(true)).await;

    // A group whose offsets cannot be fetched is listed without offsets. A negative offset means that nothing is
    // committed.
    let groups = listings.into_iter().map(|listing| {
        let committed = committed.remove(&listing.group_id).and_then(Result::ok).unwrap_or_default();
        let shared = shared.remove(&listing.group_id).and_then(Result::ok).unwrap_or_default();
        let committed = committed
            .into_iter()
            .map(|(partition, next)| (partition, next.offset.0))
            .filter(|(_, offset)| *offset >= 0);
        Group {
            listing,
            assigned: BTreeSet::new(),
            offsets: committed
                .chain(shared.iter().map(|(partition, start, _)| (partition.clone(), start.0)))
                .collect(),
            share_lag: shared.into_iter().filter_map(|(partition, _, lag)| Some((partition, lag?))).collect(),
        }
    });
    Ok(groups.collect())
}

/// Returns all groups, and all topics with the offsets of both ends.
///
/// # Errors
/// An unreachable cluster.
pub async fn take(admin: &Admin) -> Result<(Topics, Vec<Group>)> {
    let (mut topics, groups) = tokio::try_join!(layout(admin, None), crate::groups::with_assignments(admin))?;
    add_starts(admin, &mut topics).await?;
    add_ends(admin, &mut topics).await?;
    Ok((topics, groups))
}

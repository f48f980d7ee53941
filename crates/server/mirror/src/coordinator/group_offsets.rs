//! Reads and writes the offsets of consumer, streams and share groups, in either cluster.

use std::collections::{BTreeMap, BTreeSet};

use base::error_code::ErrorCode;
use base::ids::PartitionIndex;
use futures_util::{StreamExt, stream};
use protocol::messages::alter_share_group_offsets_request as alter_share;
use protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
};
use protocol::messages::list_groups_request::ListGroupsRequest;
use protocol::messages::list_groups_response::ListedGroup;
use protocol::messages::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use protocol::messages::offset_delete_request::{
    OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use protocol::messages::offset_fetch_request::{OffsetFetchRequest, OffsetFetchRequestGroup};

use super::subscriptions;
use crate::connections::Channel;
use crate::error::{Error, Result};
use crate::local::PartitionKey;
use crate::mirror::View;
use crate::tasks::grouped;

/// How many requests are in flight together.
pub(super) const CONCURRENCY: usize = 16;
/// The protocol types of Connect's workers and of schema registries, whose groups have no offsets.
const WITHOUT_OFFSETS: [&str; 2] = ["connect", "sr"];
const GROUPS_PER_REQUEST: usize = 200;
/// The last version of OffsetFetch that names topics. Later versions leave out offsets that were stored without a
/// topic id.
const BY_NAME: i16 = 9;

/// Each partition's committed offset, with its metadata string.
pub(super) type Offsets = BTreeMap<PartitionKey, (i64, Option<String>)>;

/// A group of either cluster, with its offsets.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Group {
    pub(super) id: String,
    pub(super) is_share: bool,
    /// Whether the group has members. Kafka before 2.6 does not say, so its groups count as idle.
    pub(super) is_active: bool,
    /// The topics that the members subscribe to, if they are known.
    subscription: Option<BTreeSet<String>>,
    pub(super) offsets: Offsets,
}

impl Group {
    /// Drops the offsets and members of other topics. Returns whether anything is left.
    pub(super) fn retain_topics(&mut self, is_wanted: impl Fn(&str) -> bool) -> bool {
        let has_committed = !self.offsets.is_empty();
        self.offsets.retain(|(name, _), _| is_wanted(name));
        self.is_active &= match &self.subscription {
            Some(topics) => topics.iter().any(|name| is_wanted(name)),
            None => !has_committed || !self.offsets.is_empty(),
        };
        self.is_active || !self.offsets.is_empty()
    }
}

/// Returns the selected groups that a broker coordinates. A change of a topic's state sets `is_stable`: offsets in an
/// open transaction are then an error, and subscriptions are read too.
pub(super) async fn read_all(
    channel: Channel,
    selects: impl Fn(&str) -> bool,
    is_stable: bool,
) -> Vec<Result<Group>> {
    let listed = channel.call(ListGroupsRequest::default()).await;
    let listed =
        match listed.and_then(|response| Error::check(response.error_code, None).map(|()| response.groups)) {
            Ok(listed) => listed,
            Err(error) => return vec![Err(error)],
        };

    let selected = listed
        .into_iter()
        .filter(|group| selects(&group.group_id) && !WITHOUT_OFFSETS.contains(&group.protocol_type.as_str()));
    let describe = async |group: ListedGroup| {
        // A group is active if it has members. An empty state, from a broker that reports none, counts as inactive.
        let is_active = !["", "Empty", "Dead"].contains(&group.group_state.as_str());
        Group {
            is_share: group.group_type.eq_ignore_ascii_case("share"),
            is_active,
            subscription: if is_active && is_stable {
                subscriptions::read(&channel, &group).await
            } else {
                None
            },
            id: group.group_id,
            offsets: Offsets::new(),
        }
    };
    let groups: Vec<Group> = stream::iter(selected).map(describe).buffered(CONCURRENCY).collect().await;

    let mut all = Vec::new();
    for groups in groups.chunks(GROUPS_PER_REQUEST) {
        let batched = read_batch(&channel, groups.iter().filter(|group| !group.is_share), is_stable).await;

        // Share groups have an API of their own. A broker whose OffsetFetch takes only one group is asked for each in
        // turn.
        let complete = async |group: &Group| {
            let offsets = match &batched {
                _ if group.is_share => read(&channel, group).await,
                Ok(batched) => batched.get(&group.id).cloned().unwrap_or(Err(Error::MISSING)),
                Err(error) if error.is_unsupported() => read_unbatched(&channel, &group.id, is_stable).await,
                Err(error) => Err(error.clone()),
            };
            Ok(Group {
                offsets: offsets.map_err(|error| Error::Group(group.id.clone(), error.into()))?,
                ..group.clone()
            })
        };
        all.extend(stream::iter(groups).map(complete).buffered(CONCURRENCY).collect::<Vec<_>>().await);
    }
    all
}

/// Collects the partitions of a response that have an offset. Fails if any partition has an error.
fn collect(rows: impl Iterator<Item = (PartitionKey, ErrorCode, i64, Option<String>)>) -> Result<Offsets> {
    let rows = rows.filter(|(_, code, offset, _)| !code.is_none() || *offset >= 0);
    rows.map(|(key, code, offset, metadata)| Error::check(code, None).map(|()| (key, (offset, metadata))))
        .collect()
}

/// Reads the offsets of several consumer or streams groups, for all their topics, with one OffsetFetch. With
/// `require_stable`, offsets in an open transaction are an error.
async fn read_batch(
    channel: &Channel,
    groups: impl Iterator<Item = &Group>,
    require_stable: bool,
) -> Result<BTreeMap<String, Result<Offsets>>> {
    let groups: Vec<_> = groups
        .map(|group| OffsetFetchRequestGroup {
            group_id: group.id.clone(),
            topics: None,
            ..Default::default()
        })
        .collect();
    if groups.is_empty() {
        return Ok(BTreeMap::new());
    }

    let response = channel
        .call_up_to(BY_NAME, OffsetFetchRequest { groups, require_stable, ..Default::default() })
        .await?;

    let groups = response.groups.into_iter().map(|group| {
        let rows = group.topics.into_iter().flat_map(|topic| {
            topic.partitions.into_iter().map(move |partition| {
                (
                    (topic.name.clone(), partition.partition_index),
                    partition.error_code,
                    partition.committed_offset,
                    partition.metadata,
                )
            })
        });
        (group.group_id, Error::check(group.error_code, None).and_then(|()| collect(rows)))
    });
    Ok(groups.collect())
}

/// Reads the offsets of one group from Kafka before 3.0, whose OffsetFetch takes a single group. Kafka before 2.5
/// cannot wait for transactions either.
async fn read_unbatched(channel: &Channel, group: &str, is_stable: bool) -> Result<Offsets> {
    let request = |require_stable| OffsetFetchRequest {
        group_id: group.to_owned(),
        topics: None,
        require_stable,
        ..Default::default()
    };

    let response = match channel.call_up_to(BY_NAME, request(is_stable)).await {
        Err(error) if error.is_unsupported() => channel.call_up_to(BY_NAME, request(false)).await?,
        response => response?,
    };
    Error::check(response.error_code, None)?;
    collect(response.topics.into_iter().flat_map(|topic| {
        topic.partitions.into_iter().map(move |partition| {
            (
                (topic.name.clone(), partition.partition_index),
                partition.error_code,
                partition.committed_offset,
                partition.metadata,
            )
        })
    }))
}

/// Returns a group's offsets; none if it does not exist.
pub(super) async fn read(channel: &Channel, group: &Group) -> Result<Offsets> {
    if !group.is_share {
        return read_batch(channel, [group].into_iter(), false)
            .await?
            .remove(&group.id)
            .unwrap_or(Err(Error::MISSING));
    }

    let groups = vec![DescribeShareGroupOffsetsRequestGroup { group_id: group.id.clone(), topics: None }];
    let described = channel
        .call(DescribeShareGroupOffsetsRequest { groups })
        .await?
        .groups
        .pop()
        .ok_or(Error::MISSING)?;
    if described.error_code != ErrorCode::GROUP_ID_NOT_FOUND {
        Error::check(described.error_code, described.error_message)?;
    }
    collect(described.topics.into_iter().flat_map(|topic| {
        topic.partitions.into_iter().map(move |partition| {
            (
                (topic.topic_name.clone(), partition.partition_index),
                partition.error_code,
                partition.start_offset,
                None,
            )
        })
    }))
}

/// Stores offsets in this cluster. The broker refuses a commit if a leader epoch has changed since `view`.
pub(super) async fn write(channel: &Channel, view: &View, group: &Group, offsets: &Offsets) -> Result<()> {
    let group_id = group.id.clone();
    let topics =
        grouped(offsets.iter().map(|((topic, index), value)| (topic.clone(), (*index, value.clone()))));

    if group.is_share {
        let partition = |(partition_index, (start_offset, _))| {
            alter_share::AlterShareGroupOffsetsRequestPartition { partition_index, start_offset }
        };
        let topics =
            topics.into_iter().map(|(topic_name, rows)| alter_share::AlterShareGroupOffsetsRequestTopic {
                topic_name,
                partitions: rows.into_iter().map(partition).collect(),
            });
        let response = channel
            .call(alter_share::AlterShareGroupOffsetsRequest { group_id, topics: topics.collect() })
            .await?;
        Error::check(response.error_code, response.error_message)?;
        return response
            .responses
            .into_iter()
            .flat_map(|topic| topic.partitions)
            .try_for_each(|partition| Error::check(partition.error_code, partition.error_message));
    }

    // Each partition carries its current leader epoch here, or -1 for none, which the broker compares with its own.
    let topics = topics.into_iter().map(|(name, rows)| {
        let topic = &view.topics[&name].topic;
        let partitions = rows.into_iter().map(|(partition_index, (committed_offset, committed_metadata))| {
            let committed_leader_epoch = topic
                .partition(PartitionIndex(partition_index))
                .map_or(-1, |partition| partition.leader_epoch.0);
            OffsetCommitRequestPartition {
                partition_index,
                committed_offset,
                committed_leader_epoch,
                committed_metadata,
            }
        });
        OffsetCommitRequestTopic { name, topic_id: topic.id.0, partitions: partitions.collect() }
    });

    let response = channel
        .call(OffsetCommitRequest { group_id, topics: topics.collect(), ..Default::default() })
        .await?;
    response
        .topics
        .into_iter()
        .flat_map(|topic| topic.partitions)
        .try_for_each(|partition| Error::check(partition.error_code, None))
}

/// Deletes offsets of a consumer or streams group in this cluster.
pub(super) async fn delete(channel: &Channel, group: &Group, keys: Vec<PartitionKey>) -> Result<()> {
    if keys.is_empty() {
        return Ok(());
    }
    let rows = keys
        .into_iter()
        .map(|(topic, partition_index)| (topic, OffsetDeleteRequestPartition { partition_index }));
    let topics =
        grouped(rows).into_iter().map(|(name, partitions)| OffsetDeleteRequestTopic { name, partitions });

    let response =
        channel.call(OffsetDeleteRequest { group_id: group.id.clone(), topics: topics.collect() }).await?;
    Error::check(response.error_code, None)?;
    let mut partitions = response.topics.into_iter().flat_map(|topic| topic.partitions);
    partitions.try_for_each(|partition| Error::check(partition.error_code, None))
}

//! Single attempts at OffsetCommit and OffsetFetch. The callers retry.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, Offset, TopicId};
use protocol::messages::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use protocol::messages::offset_fetch_request::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use protocol::messages::offset_fetch_response::OffsetFetchResponse;

use super::{Group, MemberStatus};
use crate::cluster::{Cluster, Metadata};
use crate::connection::Connection;
use crate::coordinator_lookup::is_coordinator_lost;
use crate::error::{Error, Result};
use crate::record::TopicPartition;

/// The first version of OffsetCommit and OffsetFetch that identifies topics by ID.
const FIRST_VERSION_WITH_TOPIC_IDS: i16 = 10;

/// The first OffsetFetch version with `require_stable`, which fails while a transaction has pending offsets
/// (KIP-447).
const FIRST_VERSION_WITH_REQUIRE_STABLE: i16 = 7;

/// The first OffsetFetch version with a list of groups.
const FIRST_VERSION_WITH_GROUPS: i16 = 8;

/// A group's committed offset for a partition, with its leader epoch and metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetAndMetadata {
    /// The offset of the next record to consume, not of the last one consumed.
    pub offset: Offset,
    /// The leader epoch of the last consumed record, or [`LeaderEpoch::NONE`] if unknown.
    pub leader_epoch: LeaderEpoch,
    /// Application-defined text, limited by the broker's `offset.metadata.max.bytes`.
    pub metadata: String,
}

impl OffsetAndMetadata {
    /// Returns an offset with no leader epoch and empty metadata.
    pub fn new(offset: Offset) -> Self {
        Self { offset, leader_epoch: LeaderEpoch::NONE, metadata: String::new() }
    }

    /// Sets the metadata.
    pub fn metadata(mut self, metadata: impl Into<String>) -> Self {
        self.metadata = metadata.into();
        self
    }
}

/// Offsets by partition.
pub(in super::super) type Offsets = HashMap<TopicPartition, OffsetAndMetadata>;

/// Offsets to commit, with the IDs of the topics that they belong to.
#[derive(Debug, Default)]
pub(in super::super) struct TopicOffsets {
    pub(in super::super) offsets: Offsets,
    /// The ID of each topic. A topic whose ID is unknown has no entry.
    pub(in super::super) topic_ids: HashMap<Arc<str>, TopicId>,
    /// Partitions that were removed from `offsets` because their offset belongs to a deleted topic.
    pub(in super::super) stale: Vec<TopicPartition>,
}

impl TopicOffsets {
    pub(super) fn is_empty(&self) -> bool {
        self.offsets.is_empty()
    }

    /// Fails if an offset was left out because its topic was re-created.
    pub(super) fn check_complete(&self) -> Result<()> {
        let Some(partition) = self.stale.iter().min() else { return Ok(()) };
        Err(Error::Invalid(format!(
            "The offset of partition {partition} was not committed: its topic was deleted and created again."
        )))
    }

    /// Moves the partitions of topics that now have another ID from `offsets` to `stale`.
    fn remove_recreated(&mut self, metadata: &Metadata) {
        let is_recreated = |topic: &str| {
            let current = metadata.topic_id(topic);
            current != TopicId::ZERO && self.topic_ids.get(topic).is_some_and(|id| *id != current)
        };
        let removed = self.offsets.extract_if(|partition, _| is_recreated(&partition.topic));
        self.stale.extend(removed.map(|(partition, _)| partition));
    }
}

/// The error of one commit attempt.
pub(super) struct CommitFailure {
    pub(super) error: Error,
    /// Whether the commit can be retried: later, on a new coordinator, or in a new epoch.
    pub(super) can_retry: bool,
}

impl From<Error> for CommitFailure {
    fn from(error: Error) -> Self {
        Self { can_retry: error.retriable(), error }
    }
}

impl Group {
    /// Sends one OffsetCommit request: as a member if `assignment_epoch` is given, and otherwise without a
    /// member ID. Leaves out the offsets of topics that have been re-created.
    pub(super) async fn commit_once(
        &self,
        cluster: &Cluster,
        offsets: &mut TopicOffsets,
        assignment_epoch: Option<u64>,
    ) -> std::result::Result<(), CommitFailure> {
        // `committer` fails if the member has lost that assignment or is rebalancing. An empty member ID with epoch -1
        // is the protocol's form of a commit from outside the group.
        let (member_id, epoch) = match assignment_epoch {
            Some(assignment_epoch) => self.committer(assignment_epoch)?,
            None => (String::new(), -1),
        };
        let (node, connection) = self.coordinator.connection().await?;

        // A version with topic IDs can be used only if the ID of every topic is known.
        let mut version = connection.version_of::<OffsetCommitRequest>()?;
        if !offsets.offsets.keys().all(|partition| offsets.topic_ids.contains_key(&partition.topic)) {
            version = version.min(FIRST_VERSION_WITH_TOPIC_IDS - 1);
        }

        // In a version without topic IDs the coordinator cannot detect a re-created topic, so the client checks with
        // fresh metadata.
        if version < FIRST_VERSION_WITH_TOPIC_IDS && !offsets.topic_ids.is_empty() {
            cluster.force_refresh().await?;
        }
        offsets.remove_recreated(&cluster.metadata());
        if offsets.is_empty() {
            return Ok(());
        }

        // A commit from outside the group names no member, so it carries no instance ID either.
        let instance_id = self.options.group.group_instance_id.clone().filter(|_| assignment_epoch.is_some());
        let request = OffsetCommitRequest {
            group_id: self.group_id.clone(),
            generation_id_or_member_epoch: epoch,
            member_id,
            group_instance_id: instance_id,
            topics: commit_topics(offsets),
            ..Default::default()
        };
        let response = connection.call_as(version, &request, cluster.options().request_timeout).await;
        let response = response.inspect_err(|_| self.coordinator.mark_unknown(node))?;

        // The first error of any partition decides the outcome.
        let rows = response.topics.iter().flat_map(|topic| &topic.partitions);
        let Some(code) = rows.map(|row| row.error_code).find(|code| !code.is_none()) else { return Ok(()) };

        // A timeout is treated like a lost coordinator, as in Java's client: the next request looks the coordinator up
        // again.
        if is_coordinator_lost(code) || code == ErrorCode::REQUEST_TIMED_OUT {
            self.coordinator.mark_unknown(node);
        }

        // The member reacts to the error, and returns whether only its epoch was stale, so that a retry can succeed.
        let can_retry =
            assignment_epoch.is_some() && self.update_member(|member| member.on_commit_error(code, epoch));
        Err(CommitFailure {
            error: Error::refused(code, commit_error_message(code)),
            can_retry: code.retriable() || can_retry,
        })
    }

    /// Returns the member ID and epoch to commit with. Fails if the assignment was lost since
    /// `assignment_epoch`.
    fn committer(&self, assignment_epoch: u64) -> std::result::Result<(String, i32), CommitFailure> {
        let mut member = self.member();
        let same_assignment = member.application().assignment_epoch() == assignment_epoch;
        let (code, can_retry) = match member.status() {
            _ if !same_assignment => (ErrorCode::UNKNOWN_MEMBER_ID, false),
            MemberStatus::Member { member_id, epoch } => return Ok((member_id, epoch)),
            MemberStatus::Rebalancing => (ErrorCode::REBALANCE_IN_PROGRESS, true),
            MemberStatus::Unjoined => (ErrorCode::UNKNOWN_MEMBER_ID, false),
        };
        Err(CommitFailure { error: Error::refused(code, commit_error_message(code)), can_retry })
    }

    /// Sends one OffsetFetch request. A partition without a committed offset maps to `None`.
    pub(in super::super) async fn fetch_committed_once(
        &self,
        cluster: &Cluster,
        partitions: &[TopicPartition],
    ) -> Result<HashMap<TopicPartition, Option<OffsetAndMetadata>>> {
        let (node, connection) = self.coordinator.connection().await?;
        let response = self.send_offset_fetch(cluster, &connection, partitions).await;
        let lost = match &response {
            Ok(_) => false,
            Err(error) => {
                matches!(error, Error::Unavailable(_)) || error.code().is_some_and(is_coordinator_lost)
            }
        };
        if lost {
            self.coordinator.mark_unknown(node);
        }

        let mut committed = response?;
        Ok(partitions
            .iter()
            .map(|partition| (partition.clone(), committed.remove(partition).flatten()))
            .collect())
    }

    /// Sends one OffsetFetch request to the coordinator. Returns each partition's committed offset, or `None` if it
    /// has none. Where the version allows, the request demands stable offsets: none that an open transaction may still
    /// change.
    async fn send_offset_fetch(
        &self,
        cluster: &Cluster,
        connection: &Connection,
        partitions: &[TopicPartition],
    ) -> Result<HashMap<TopicPartition, Option<OffsetAndMetadata>>> {
        let metadata = cluster.metadata();
        let names = partitions.iter().map(|partition| &partition.topic);
        let version = version_with(&metadata, names, connection.version_of::<OffsetFetchRequest>()?);
        let mut topics: BTreeMap<&Arc<str>, Vec<i32>> = BTreeMap::new();
        for partition in partitions {
            topics.entry(&partition.topic).or_default().push(partition.partition.0);
        }

        let mut request = OffsetFetchRequest {
            require_stable: version >= FIRST_VERSION_WITH_REQUIRE_STABLE,
            ..OffsetFetchRequest::default()
        };
        if version >= FIRST_VERSION_WITH_GROUPS {
            let row = |(name, partition_indexes): (&Arc<str>, Vec<i32>)| OffsetFetchRequestTopics {
                name: name.to_string(),
                topic_id: metadata.topic_id(name).0,
                partition_indexes,
            };
            request.groups = vec![OffsetFetchRequestGroup {
                group_id: self.group_id.clone(),
                topics: Some(topics.into_iter().map(row).collect()),
                ..Default::default()
            }];
        } else {
            let row = |(name, partition_indexes): (&Arc<str>, Vec<i32>)| OffsetFetchRequestTopic {
                name: name.to_string(),
                partition_indexes,
            };
            request.group_id = self.group_id.clone();
            request.topics = Some(topics.into_iter().map(row).collect());
        }

        let response = connection.call_as(version, &request, cluster.options().request_timeout).await?;
        parse_offset_fetch(&metadata, response)
    }
}

/// Returns a message with advice for the commit errors whose standard text gives none.
fn commit_error_message(code: ErrorCode) -> Option<String> {
    let text = match code {
        ErrorCode::REBALANCE_IN_PROGRESS => {
            "Offsets cannot be committed while the group rebalances; poll until that is over and commit again."
        }
        ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::ILLEGAL_GENERATION | ErrorCode::STALE_MEMBER_EPOCH => {
            "Offsets cannot be committed: this consumer is not in the group any more, and its partitions may have gone \
             to others. If the time between two polls was longer than max.poll.interval.ms, raise that, or read fewer \
             records at a time (max.poll.records)."
        }
        _ => return None,
    };
    Some(text.to_owned())
}

/// Returns the highest version up to `best`, avoiding topic IDs if any topic's ID is unknown.
fn version_with<'a>(metadata: &Metadata, mut names: impl Iterator<Item = &'a Arc<str>>, best: i16) -> i16 {
    let all_have_ids = names.all(|name| metadata.topic_id(name) != TopicId::ZERO);
    if all_have_ids { best } else { best.min(FIRST_VERSION_WITH_TOPIC_IDS - 1) }
}

fn commit_topics(offsets: &TopicOffsets) -> Vec<OffsetCommitRequestTopic> {
    let mut topics: BTreeMap<&Arc<str>, Vec<OffsetCommitRequestPartition>> = BTreeMap::new();
    for (partition, committed) in &offsets.offsets {
        topics.entry(&partition.topic).or_default().push(OffsetCommitRequestPartition {
            partition_index: partition.partition.0,
            committed_offset: committed.offset.0,
            committed_leader_epoch: committed.leader_epoch.0,
            committed_metadata: Some(committed.metadata.clone()),
        });
    }
    let row = |(name, partitions): (&Arc<str>, Vec<_>)| OffsetCommitRequestTopic {
        name: name.to_string(),
        topic_id: offsets.topic_ids.get(name).copied().unwrap_or_default().0,
        partitions,
    };
    topics.into_iter().map(row).collect()
}

/// One partition of an OffsetFetch response of any version: index, error, offset, leader epoch, metadata.
type Row = (i32, ErrorCode, i64, i32, Option<String>);

/// Returns the committed offsets in an OffsetFetch response of any version. A partition without one, which the
/// response gives a negative offset, maps to `None`. Fails on the first error code.
fn parse_offset_fetch(
    metadata: &Metadata,
    response: OffsetFetchResponse,
) -> Result<HashMap<TopicPartition, Option<OffsetAndMetadata>>> {
    Error::check(response.error_code, None)?;

    let mut all = HashMap::new();
    let mut add = |name: Arc<str>, rows: &mut dyn Iterator<Item = Row>| {
        for (index, code, offset, epoch, offset_metadata) in rows {
            Error::check(code, None)?;
            let committed = (offset >= 0).then(|| OffsetAndMetadata {
                offset: Offset(offset),
                leader_epoch: LeaderEpoch(epoch),
                metadata: offset_metadata.unwrap_or_default(),
            });
            all.insert(TopicPartition::new(name.clone(), index), committed);
        }
        Ok::<(), Error>(())
    };

    // Before version 8, the topics are at the top level of the response.
    for topic in response.topics {
        let rows = topic.partitions.into_iter();
        let row = |row: protocol::messages::offset_fetch_response::OffsetFetchResponsePartition| {
            (
                row.partition_index,
                row.error_code,
                row.committed_offset,
                row.committed_leader_epoch,
                row.metadata,
            )
        };
        add(topic.name.into(), &mut rows.map(row))?;
    }

    // From version 8 on they are listed by group, and from version 10 on by topic ID.
    for group in response.groups {
        Error::check(group.error_code, None)?;
        for topic in group.topics {
            let named = (!topic.name.is_empty()).then(|| topic.name.as_str().into());
            let name = named.or_else(|| metadata.name_of(TopicId(topic.topic_id)).cloned());
            let Some(name) = name else { continue };
            let rows = topic.partitions.into_iter();
            let row = |row: protocol::messages::offset_fetch_response::OffsetFetchResponsePartitions| {
                let (offset, epoch) = (row.committed_offset, row.committed_leader_epoch);
                (row.partition_index, row.error_code, offset, epoch, row.metadata)
            };
            add(name, &mut rows.map(row))?;
        }
    }
    Ok(all)
}

//! Offset commits by a [`GroupMember`].

use std::collections::{BTreeMap, HashMap};

use protocol::messages::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};

use super::GroupMember;
use crate::consumer::OffsetAndMetadata;
use crate::coordinator_lookup::is_coordinator_lost;
use crate::error::{Error, Result};
use crate::record::TopicPartition;

/// The last OffsetCommit version that identifies topics by name.
const LAST_VERSION_WITH_NAMES: i16 = 9;

impl GroupMember {
    /// Commits offsets under the generation that the member last joined.
    ///
    /// # Errors
    /// The coordinator's error: `REBALANCE_IN_PROGRESS`, `ILLEGAL_GENERATION` or `UNKNOWN_MEMBER_ID` if that
    /// generation has ended.
    pub async fn commit_offsets(&self, offsets: &HashMap<TopicPartition, OffsetAndMetadata>) -> Result<()> {
        let mut topics: BTreeMap<&str, Vec<OffsetCommitRequestPartition>> = BTreeMap::new();
        for (partition, committed) in offsets {
            topics.entry(&partition.topic).or_default().push(OffsetCommitRequestPartition {
                partition_index: partition.partition.0,
                committed_offset: committed.offset.0,
                committed_leader_epoch: committed.leader_epoch.0,
                committed_metadata: Some(committed.metadata.clone()),
            });
        }

        let topic = |(name, partitions): (&str, _)| OffsetCommitRequestTopic {
            name: name.to_owned(),
            partitions,
            ..Default::default()
        };
        let request = OffsetCommitRequest {
            group_id: self.options.group_id.clone(),
            generation_id_or_member_epoch: self.generation,
            member_id: self.member_id.clone(),
            group_instance_id: self.instance_id.clone(),
            topics: topics.into_iter().map(topic).collect(),
            ..Default::default()
        };

        let (node, connection) = self.coordinator.connection().await?;
        let version = connection.version_of::<OffsetCommitRequest>()?.min(LAST_VERSION_WITH_NAMES);
        let time = self.cluster.options().request_timeout;
        let response = connection.call_as(version, &request, time).await;

        // After a failed request or a moved coordinator, `mark_unknown` makes the next request look the coordinator up
        // again.
        let response = response.inspect_err(|_| self.coordinator.mark_unknown(node))?;

        let mut rows = response.topics.iter().flat_map(|topic| &topic.partitions);
        let Some(row) = rows.find(|row| !row.error_code.is_none()) else { return Ok(()) };
        if is_coordinator_lost(row.error_code) {
            self.coordinator.mark_unknown(node);
        }
        Err(Error::refused(row.error_code, None))
    }
}

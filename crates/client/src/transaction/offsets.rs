//! TxnOffsetCommit: commits a consumer group's offsets as part of a transaction.

use std::collections::{BTreeMap, HashMap};

use base::error_code::ErrorCode;
use protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use protocol::messages::txn_offset_commit_response::TxnOffsetCommitResponse;

use crate::consumer::{GroupMetadata, OffsetAndMetadata};
use crate::producer::ProducerIdAndEpoch;
use crate::record::TopicPartition;

pub(super) fn request(
    transactional_id: &str,
    producer_id_and_epoch: ProducerIdAndEpoch,
    group: &GroupMetadata,
    offsets: HashMap<TopicPartition, OffsetAndMetadata>,
) -> TxnOffsetCommitRequest {
    let mut topics: BTreeMap<String, Vec<TxnOffsetCommitRequestPartition>> = BTreeMap::new();
    for (partition, next) in offsets {
        topics.entry(partition.topic.to_string()).or_default().push(TxnOffsetCommitRequestPartition {
            partition_index: partition.partition.0,
            committed_offset: next.offset.0,
            committed_leader_epoch: next.leader_epoch.0,
            committed_metadata: Some(next.metadata),
        });
    }

    let topic = |(name, partitions)| TxnOffsetCommitRequestTopic { name, partitions, ..Default::default() };
    TxnOffsetCommitRequest {
        transactional_id: transactional_id.to_owned(),
        group_id: group.group_id.clone(),
        producer_id: producer_id_and_epoch.id.0,
        producer_epoch: producer_id_and_epoch.epoch.0,
        generation_id_or_member_epoch: group.generation_id,
        member_id: group.member_id.clone(),
        group_instance_id: group.group_instance_id.clone(),
        topics: topics.into_iter().map(topic).collect(),
    }
}

/// Returns the first partition error in the response, or NONE.
pub(super) fn first_error(response: &TxnOffsetCommitResponse) -> ErrorCode {
    let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    let failed = partitions.find(|partition| !partition.error_code.is_none());
    failed.map_or(ErrorCode::NONE, |partition| partition.error_code)
}

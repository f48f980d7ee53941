//! OffsetCommit and TxnOffsetCommit.
//!
//! Validation depends on the group type: see [`ClassicGroups::validate_commit`] and
//! [`crate::consumer::ConsumerGroup::validate_commit`].

use std::sync::Arc;

use base::error_code::ErrorCode;
use base::time::WallTime;
use base::uuid::Uuid;
use machine::{InTransaction, Producer, TimerChange};
use protocol::group_record::GroupRecord;
use protocol::messages::offset_commit_request::{OffsetCommitRequest, OffsetCommitRequestPartition};
use protocol::messages::offset_commit_response::{
    OffsetCommitResponse, OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use protocol::records::offset_commit_key::OffsetCommitKey;
use protocol::records::offset_commit_value::OffsetCommitValue;

use crate::classic::ClassicGroups;
use crate::consumer::CommitValidator;
use crate::coordinator::{Context, Decision, Timer};
use crate::request::Reply;

/// The first version whose clients know GROUP_ID_NOT_FOUND (KIP-848).
const GROUP_ID_NOT_FOUND_FROM: i16 = 9;
/// The first version of TxnOffsetCommit with topic ids, GROUP_ID_NOT_FOUND and STALE_MEMBER_EPOCH (KIP-1319).
const TRANSACTIONAL_TOPIC_IDS_FROM: i16 = 6;

/// Handles an OffsetCommit or, if `producer` is set, a TxnOffsetCommit in that producer's transaction.
pub(crate) fn commit(
    classic: &mut ClassicGroups,
    context: &Context<'_>,
    request: &OffsetCommitRequest,
    producer: Option<Producer>,
) -> Decision {
    let mut timers = Vec::new();
    let validator = match validate(classic, context, request, producer.is_some(), &mut timers) {
        Ok(validator) => validator,
        Err(code) => return Decision::reply(Reply::OffsetCommit(refusal(request, code))),
    };

    // An old TxnOffsetCommit has no topic ids. Its offsets are stored with the zero id, which matches any topic.
    let is_old_transactional =
        producer.is_some() && context.client.api_version < TRANSACTIONAL_TOPIC_IDS_FROM;
    let mut records = Vec::with_capacity(request.topics.iter().map(|topic| topic.partitions.len()).sum());
    let mut refused = None;
    // The records share one allocation for the group id, and one for each topic name.
    let group: Arc<str> = Arc::from(&*request.group_id);
    let mut name = Arc::<str>::default();
    let response = build_response(request, |topic, partition| {
        if is_too_long(partition.committed_metadata.as_deref(), context) {
            return ErrorCode::OFFSET_METADATA_TOO_LARGE;
        }
        if let Some(validator) = &validator
            && let Err(code) =
                validator.check(context, topic.topic_id, &topic.name, partition.partition_index)
        {
            refused.get_or_insert(code);
            return code;
        }

        if *name != *topic.name {
            name = Arc::from(&*topic.name);
        }
        let partition_index = partition.partition_index;
        let key =
            OffsetCommitKey { group: Arc::clone(&group), topic: name.clone(), partition: partition_index };
        let topic_id = if is_old_transactional { Uuid::ZERO } else { topic.topic_id };
        let value = value(partition, topic_id, request.retention_time_ms, context.now.wall);
        records.push(GroupRecord::OffsetCommit(key, Some(value)));
        ErrorCode::NONE
    });

    // If the member is not allowed to commit even one of the partitions, the whole request fails.
    if let Some(code) = refused {
        return Decision::reply(Reply::OffsetCommit(refusal(request, code)));
    }

    let in_transaction = producer.map_or(InTransaction::No, InTransaction::Of);
    Decision { timers, in_transaction, ..Decision::write(records, Reply::OffsetCommit(response)) }
}

/// Checks that the sender may commit offsets for the group, by the rules of the group's type. For a consumer group,
/// returns the check that remains for each partition. A classic member's new session timeout is added to `timers`.
fn validate(
    classic: &mut ClassicGroups,
    context: &Context<'_>,
    request: &OffsetCommitRequest,
    is_transactional: bool,
    timers: &mut Vec<TimerChange<Timer>>,
) -> Result<Option<CommitValidator>, ErrorCode> {
    let version = context.client.api_version;
    let is_old_transactional = is_transactional && version < TRANSACTIONAL_TOPIC_IDS_FROM;

    // Older request versions lack some error codes, and get ILLEGAL_GENERATION in their place.
    let knows_not_found =
        if is_transactional { !is_old_transactional } else { version >= GROUP_ID_NOT_FOUND_FROM };
    let downgrade_error = |code| match code {
        ErrorCode::STALE_MEMBER_EPOCH if is_old_transactional => ErrorCode::ILLEGAL_GENERATION,
        code => code,
    };

    let id = request.group_id.as_str();
    match context.groups.consumer_group(id) {
        _ if context.groups.share.contains_key(id) => Err(ErrorCode::GROUP_ID_NOT_FOUND),
        // A TxnOffsetCommit need not identify a member.
        _ if is_transactional && has_no_member(request) => Ok(None),
        Some(group) => {
            group.validate_commit(context, request, is_transactional).map(Some).map_err(downgrade_error)
        }
        None if let Some(group) = context.groups.streams.get(id) => {
            group.validate_commit(request, version, is_transactional).map(|()| None).map_err(downgrade_error)
        }
        None if context.groups.classic.contains_key(id) => {
            classic.validate_commit(context, request, is_transactional, timers).map(|()| None)
        }
        // The commit comes from the admin client, or from a consumer with manually assigned partitions. The first
        // offset creates the group.
        None if request.generation_id_or_member_epoch < 0 => Ok(None),
        None if knows_not_found => Err(ErrorCode::GROUP_ID_NOT_FOUND),
        None => Err(ErrorCode::ILLEGAL_GENERATION),
    }
}

fn has_no_member(request: &OffsetCommitRequest) -> bool {
    let OffsetCommitRequest { generation_id_or_member_epoch, member_id, group_instance_id, .. } = request;
    *generation_id_or_member_epoch < 0 && member_id.is_empty() && group_instance_id.is_none()
}

/// Builds a response with the same error for every partition.
pub fn refusal(request: &OffsetCommitRequest, code: ErrorCode) -> OffsetCommitResponse {
    build_response(request, |_, _| code)
}

/// Builds a response with the error code that `error_code_of` returns for each partition, in request order.
fn build_response(
    request: &OffsetCommitRequest,
    mut error_code_of: impl FnMut(
        &protocol::messages::offset_commit_request::OffsetCommitRequestTopic,
        &OffsetCommitRequestPartition,
    ) -> ErrorCode,
) -> OffsetCommitResponse {
    let topics = request.topics.iter().map(|topic| OffsetCommitResponseTopic {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partitions: topic
            .partitions
            .iter()
            .map(|partition| OffsetCommitResponsePartition {
                partition_index: partition.partition_index,
                error_code: error_code_of(topic, partition),
            })
            .collect(),
    });
    OffsetCommitResponse { topics: topics.collect(), ..OffsetCommitResponse::default() }
}

/// Whether the metadata exceeds `offset.metadata.max.bytes`, which Apache Kafka applies to UTF-16 code units.
fn is_too_long(metadata: Option<&str>, context: &Context<'_>) -> bool {
    let max_len = usize::try_from(context.coordinator.config.offset_metadata_max_bytes).unwrap_or(0);
    metadata.is_some_and(|text| text.len() > max_len && text.encode_utf16().count() > max_len)
}

fn value(
    partition: &OffsetCommitRequestPartition,
    topic_id: base::uuid::Uuid,
    retention_ms: i64,
    now: WallTime,
) -> OffsetCommitValue {
    OffsetCommitValue {
        offset: partition.committed_offset,
        leader_epoch: partition.committed_leader_epoch,
        metadata: partition.committed_metadata.clone().unwrap_or_default(),
        commit_timestamp: now.0,
        expire_timestamp: if retention_ms < 0 { -1 } else { now.0.saturating_add(retention_ms) },
        topic_id,
        ..OffsetCommitValue::default()
    }
}

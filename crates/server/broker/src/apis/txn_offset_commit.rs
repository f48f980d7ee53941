//! TxnOffsetCommit: commits a group's offsets as part of a transaction.
//!
//! ```text
//!  validate ─► transaction coordinator: verify or add the offsets partition ─► group coordinator
//! ```
//! From version 5 on, the request adds the group's `__consumer_offsets` partition to the transaction
//! (KIP-890). Before that, the client must have sent AddOffsetsToTxn.

use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::{PartitionIndex, ProducerEpoch, ProducerId};
use groups::offsets::commit::refusal;
use groups::{GroupRequest, OFFSETS_TOPIC, Reply};
use machine::Producer;
use net::session::Close;
use protocol::messages::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use protocol::messages::offset_commit_response::OffsetCommitResponse;
use protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponse, TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use security::acl::Operation;

use super::offset_commit::{merge, remove_rejected};
use crate::groups::GroupCoordinators;
use crate::handler_context::Call;
use crate::transactions::add_partition::AddPartitionRequest;

/// The first version that makes the group's partition part of the transaction.
const ADDS_PARTITION_FROM: i16 = 5;
/// The first version that names topics by id (KIP-1319).
const TOPIC_IDS_FROM: i16 = 6;

/// Runs the steps above. The response merges the group coordinator's results with the partitions that were rejected
/// here, as denied or unknown.
pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: TxnOffsetCommitRequest = call.decode()?;
    let image = call.broker.image();
    let producer =
        Producer { id: ProducerId(request.producer_id), epoch: ProducerEpoch(request.producer_epoch) };
    let id: Arc<str> = request.transactional_id.as_str().into();
    let mut commit = to_offset_commit(request);

    let rights = call.rights();
    if let Err(code) = rights
        .transactional_id(Operation::Write, &id)
        .and_then(|()| rights.group(Operation::Read, &commit.group_id))
    {
        return call.send_response(&respond(refusal(&commit, code)));
    }

    let rejected =
        remove_rejected(&image, &rights, call.context.header.api_version >= TOPIC_IDS_FROM, &mut commit);
    if commit.topics.is_empty() {
        return call.send_response(&respond(rejected));
    }

    // The leadership is checked here already, so that a request at the wrong broker is refused before it can add a
    // partition to the transaction.
    let PartitionIndex(index) = GroupCoordinators::partition_of(&image, &commit.group_id);
    let is_coordinator = image
        .topic_by_name(OFFSETS_TOPIC)
        .is_some_and(|topic| call.broker.led(topic.id, PartitionIndex(index)).is_ok());
    if commit.group_id.is_empty() {
        return call.send_response(&respond(merge(rejected, refusal(&commit, ErrorCode::INVALID_GROUP_ID))));
    }
    if !is_coordinator {
        return call.send_response(&respond(merge(rejected, refusal(&commit, ErrorCode::NOT_COORDINATOR))));
    }

    let commit = Arc::new(commit);
    let body = GroupRequest::TxnOffsetCommit(producer, commit.clone());
    let (client, broker, downgrade) = (call.client(&body), call.broker.clone(), call.error_downgrader());
    let on_reply = call.respond_later(move |result: Result<Reply, ErrorCode>| {
        respond(match result {
            Ok(Reply::OffsetCommit(response)) => merge(rejected, response),
            Ok(_) => merge(rejected, refusal(&commit, ErrorCode::UNKNOWN_SERVER_ERROR)),
            Err(code) => merge(rejected, refusal(&commit, downgrade(code))),
        })
    });

    // The group coordinator gets the commit only after the transaction coordinator has confirmed that the offsets
    // partition is part of the transaction.
    let adds = call.context.header.api_version >= ADDS_PARTITION_FROM;
    let add_partition = AddPartitionRequest { id, producer, partition: (OFFSETS_TOPIC.into(), index), adds };
    let on_verified = Box::new(move |code: ErrorCode| match code {
        ErrorCode::NONE => {
            let group = match &body {
                GroupRequest::TxnOffsetCommit(_, commit) => commit.group_id.clone(),

                // This cannot happen: `body` was built above as a TxnOffsetCommit.
                _ => String::new(),
            };
            broker.groups().submit(&broker.coordinator_context(), &group, client, body, on_reply);
        }
        code => on_reply(Err(client_error(code))),
    });
    add_partition.send(call.broker, on_verified);
    Ok(())
}

/// Maps a transaction coordinator's error to the one that the TxnOffsetCommit response carries.
fn client_error(code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::PRODUCER_FENCED => ErrorCode::INVALID_PRODUCER_EPOCH,
        // The client should retry without looking up the group coordinator again.
        ErrorCode::NETWORK_EXCEPTION | ErrorCode::NOT_COORDINATOR | ErrorCode::COORDINATOR_NOT_AVAILABLE => {
            ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
        }
        code => code,
    }
}

fn to_offset_commit(request: TxnOffsetCommitRequest) -> OffsetCommitRequest {
    let partition = |partition: TxnOffsetCommitRequestPartition| OffsetCommitRequestPartition {
        partition_index: partition.partition_index,
        committed_offset: partition.committed_offset,
        committed_leader_epoch: partition.committed_leader_epoch,
        committed_metadata: partition.committed_metadata,
    };
    let topic = |topic: TxnOffsetCommitRequestTopic| OffsetCommitRequestTopic {
        name: topic.name,
        topic_id: topic.topic_id,
        partitions: topic.partitions.into_iter().map(partition).collect(),
    };
    OffsetCommitRequest {
        group_id: request.group_id,
        generation_id_or_member_epoch: request.generation_id_or_member_epoch,
        member_id: request.member_id,
        group_instance_id: request.group_instance_id,
        topics: request.topics.into_iter().map(topic).collect(),
        ..OffsetCommitRequest::default()
    }
}

fn respond(response: OffsetCommitResponse) -> TxnOffsetCommitResponse {
    let topics = response.topics.into_iter().map(|topic| TxnOffsetCommitResponseTopic {
        name: topic.name,
        topic_id: topic.topic_id,
        partitions: topic
            .partitions
            .into_iter()
            .map(|partition| TxnOffsetCommitResponsePartition {
                partition_index: partition.partition_index,
                error_code: partition.error_code,
            })
            .collect(),
    });
    TxnOffsetCommitResponse { topics: topics.collect(), ..TxnOffsetCommitResponse::default() }
}

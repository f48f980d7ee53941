//! OffsetCommit: stores a group's committed offsets.
//!
//! Denied and unknown partitions are rejected here; the group coordinator handles the rest.

use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::{PartitionIndex, TopicId};
use groups::offsets::commit::refusal;
use groups::{GroupRequest, Reply};
use metadata::image::{Image, Topic};
use net::session::Close;
use protocol::messages::offset_commit_request::{OffsetCommitRequest, OffsetCommitRequestTopic};
use protocol::messages::offset_commit_response::OffsetCommitResponse;
use security::acl::Operation;

use crate::handler_context::Call;

/// The first version that names topics by id.
const TOPIC_IDS_FROM: i16 = 10;

/// A commit from outside a group is logged only after the connection has sent none for this long. A consumer with
/// manual assignment commits like a tool that resets offsets, but keeps doing so.
const RESET_PAUSE_MS: i64 = 60_000;
const LOGGED_PARTITIONS_MAX: usize = 200;

/// Logs a commit from outside the group, unless this connection has just sent one.
fn log_reset(call: &mut Call<'_>, request: &OffsetCommitRequest) {
    if request.generation_id_or_member_epoch >= 0 {
        return;
    }
    let previous = call.connection_state.committed_from_outside_at.replace(call.now.mono);
    if previous.is_some_and(|at| call.now.mono < at.plus_ms(RESET_PAUSE_MS)) {
        return;
    }

    let offsets = request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| {
            format!("{}-{}: {}", topic.name, partition.partition_index, partition.committed_offset)
        })
    });
    let offsets = Vec::from_iter(offsets.take(LOGGED_PARTITIONS_MAX)).join(", ");
    tracing::info!(
        group = request.group_id,
        offsets,
        sender = call.sender(),
        "a client outside the group asks to set its committed offsets"
    );
}

/// Authorizes the commit and passes it to the group's coordinator. The response merges the coordinator's results with
/// the partitions that were rejected here.
pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let mut request: OffsetCommitRequest = call.decode()?;
    let rights = call.rights();
    if let Err(code) = rights.group(Operation::Read, &request.group_id) {
        return call.send_response(&refusal(&request, code));
    }

    let image = call.broker.image();
    let by_id = call.context.header.api_version >= TOPIC_IDS_FROM;
    let rejected = remove_rejected(&image, &rights, by_id, &mut request);
    if request.topics.is_empty() {
        return call.send_response(&rejected);
    }

    // A cluster mirror's commit is refused if a leader epoch has changed since the mirror read the source's offsets,
    // because the topic may have been promoted meanwhile.
    if call.context.header.client_id.as_deref() == Some(reports::mirrors::CLIENT_ID)
        && !accept_mirrored(&image, &mut request)
    {
        return call.send_response(&merge(rejected, refusal(&request, ErrorCode::FENCED_LEADER_EPOCH)));
    }

    // A commit from outside the group, such as a tool's offset reset, is logged.
    log_reset(&mut call, &request);
    let request = Arc::new(request);
    // Kept to build an error response if the coordinator fails the request as a whole.
    let original = request.clone();
    call.coordinate(
        &request.group_id,
        GroupRequest::OffsetCommit(request.clone()),
        move |result| match result {
            Ok(Reply::OffsetCommit(response)) => Some(merge(rejected, response)),

            // A reply for another API closes the connection.
            Ok(_) => None,
            Err(code) => Some(merge(rejected, refusal(&original, code))),
        },
    );
    Ok(())
}

/// Checks and clears the leader epochs in a mirror's commit. A mirror sends the epochs that it knew when it read the
/// source's offsets. Returns false if an epoch has changed since: the topic may have been promoted, and the commit
/// would then move a group back.
fn accept_mirrored(image: &Image, request: &mut OffsetCommitRequest) -> bool {
    request.topics.iter_mut().all(|topic| {
        topic.partitions.iter_mut().all(|committed| {
            let epoch = std::mem::replace(&mut committed.committed_leader_epoch, -1);
            let partition =
                image.partition(TopicId(topic.topic_id), PartitionIndex(committed.partition_index));
            partition.is_some_and(|partition| partition.leader_epoch.0 == epoch)
        })
    })
}

/// Removes denied and unknown partitions from the request and returns their errors. `by_id` says whether the request
/// identifies topics by id rather than by name. The remaining topics have both name and id.
pub(super) fn remove_rejected(
    image: &Image,
    rights: &crate::access::Rights,
    by_id: bool,
    request: &mut OffsetCommitRequest,
) -> OffsetCommitResponse {
    let mut rejected = OffsetCommitResponse::default();
    let mut reject = |topic: OffsetCommitRequestTopic, code| {
        let single_topic = OffsetCommitRequest { topics: vec![topic], ..OffsetCommitRequest::default() };
        rejected.topics.extend(refusal(&single_topic, code).topics);
    };
    for mut topic in std::mem::take(&mut request.topics) {
        let found = match by_id {
            true => image.topic_by_id(TopicId(topic.topic_id)).ok_or(ErrorCode::UNKNOWN_TOPIC_ID),
            false => image.topic_by_name(&topic.name).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        };
        let allowed = if by_id {
            rights.topic_id(Operation::Read, TopicId(topic.topic_id))
        } else {
            rights.topic(Operation::Read, &topic.name)
        };

        let found: &Topic = match allowed.and(found) {
            Ok(found) => found,
            Err(code) => {
                reject(topic, code);
                continue;
            }
        };

        if by_id {
            topic.name = found.name.to_string();
        }
        topic.topic_id = found.id.0;

        let exists = |index: i32| found.has_partition(PartitionIndex(index));
        let unknown: Vec<_> =
            topic.partitions.extract_if(.., |partition| !exists(partition.partition_index)).collect();
        if !unknown.is_empty() {
            let (name, topic_id) = (topic.name.clone(), topic.topic_id);
            reject(
                OffsetCommitRequestTopic { name, topic_id, partitions: unknown },
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            );
        }
        if !topic.partitions.is_empty() {
            request.topics.push(topic);
        }
    }
    rejected
}

/// Merges the two responses. As in Kafka, rejected partitions come first, and the coordinator's results join
/// an existing entry of their topic.
pub(super) fn merge(
    mut rejected: OffsetCommitResponse,
    response: OffsetCommitResponse,
) -> OffsetCommitResponse {
    for topic in response.topics {
        let same = rejected
            .topics
            .iter_mut()
            .find(|existing| (&existing.name, existing.topic_id) == (&topic.name, topic.topic_id));
        match same {
            Some(same) => same.partitions.extend(topic.partitions),
            None => rejected.topics.push(topic),
        }
    }
    rejected
}

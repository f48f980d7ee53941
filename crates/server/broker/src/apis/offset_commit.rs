//! OffsetCommit: stores how far a group has read.
//!
//! Partitions that do not exist are refused here; the group's coordinator decides on the others.

use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::{PartitionIndex, TopicId};
use groups::offsets::commit::refusal;
use groups::{Reply, Verb};
use metadata::image::{Image, Topic};
use net::session::Close;
use protocol::messages::offset_commit_request::{OffsetCommitRequest, OffsetCommitRequestTopic};
use protocol::messages::offset_commit_response::OffsetCommitResponse;
use security::acl::Operation;

use crate::call::Call;

/// The first version that names topics by id.
const TOPIC_IDS_FROM: i16 = 10;

/// Takes up the request.
pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let mut request: OffsetCommitRequest = call.decode()?;
    let rights = call.rights();
    if let Err(code) = rights.group(Operation::Read, &request.group_id) {
        return call.answer(&refusal(&request, code));
    }
    let image = call.broker.image();
    let by_id = call.context.header.api_version >= TOPIC_IDS_FROM;
    let refused = take_refused(&image, &rights, by_id, &mut request);
    if request.topics.is_empty() {
        return call.answer(&refused);
    }
    let request = Arc::new(request);
    // What an answer looks like when the coordinator has none.
    let asked = request.clone();
    call.coordinate(&request.group_id, Verb::OffsetCommit(request.clone()), move |answer| match answer {
        Ok(Reply::OffsetCommit(response)) => Some(merge(refused, response)),
        Ok(_) => None,
        Err(code) => Some(merge(refused, refusal(&asked, code))),
    });
    Ok(())
}

/// Takes what is denied or unknown out of the request; the remaining topics have both name and id.
pub(super) fn take_refused(
    image: &Image,
    rights: &crate::access::Rights,
    by_id: bool,
    request: &mut OffsetCommitRequest,
) -> OffsetCommitResponse {
    let mut refused = OffsetCommitResponse::default();
    let mut refuse = |topic: OffsetCommitRequestTopic, code| {
        let one = OffsetCommitRequest { topics: vec![topic], ..OffsetCommitRequest::default() };
        refused.topics.extend(refusal(&one, code).topics);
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
                refuse(topic, code);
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
            refuse(
                OffsetCommitRequestTopic { name, topic_id, partitions: unknown },
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            );
        }
        if !topic.partitions.is_empty() {
            request.topics.push(topic);
        }
    }
    refused
}

/// What was refused stands first, as with Kafka; a topic stands once.
pub(super) fn merge(
    mut refused: OffsetCommitResponse,
    response: OffsetCommitResponse,
) -> OffsetCommitResponse {
    for topic in response.topics {
        let same =
            refused.topics.iter_mut().find(|one| (&one.name, one.topic_id) == (&topic.name, topic.topic_id));
        match same {
            Some(same) => same.partitions.extend(topic.partitions),
            None => refused.topics.push(topic),
        }
    }
    refused
}

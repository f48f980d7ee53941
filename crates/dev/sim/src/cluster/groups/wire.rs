//! Converts calls to protocol requests, and protocol responses to replies.

use base::error_code::ErrorCode;
use bytes::Bytes;
use groups::{GroupRequest, Reply};
use protocol::messages::delete_groups_request::DeleteGroupsRequest;
use protocol::messages::offset_fetch_request::{OffsetFetchRequest, OffsetFetchRequestGroup};
use protocol::request::{Request, Response, decode_response_header};
use wire::reader::Reader;

use super::call::{Answer, Call, Question};

/// Errors of a coordinator that has moved, is loading, or failed to append. The client looks it up again and
/// retries.
const OF_THE_COORDINATOR: [ErrorCode; 4] = [
    ErrorCode::COORDINATOR_NOT_AVAILABLE,
    ErrorCode::NOT_COORDINATOR,
    ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode::UNKNOWN_SERVER_ERROR,
];

/// Returns the protocol request of a call.
pub(super) fn request(question: &Question) -> Request {
    let fetch = |group: OffsetFetchRequestGroup, require_stable| {
        Request::OffsetFetch(OffsetFetchRequest { groups: vec![group], require_stable, ..Default::default() })
    };
    match question.clone() {
        Question::Read(group) => fetch(group, false),
        Question::Decide(GroupRequest::OffsetFetch(group)) => fetch(group, true),
        Question::Decide(GroupRequest::JoinGroup(request)) => Request::JoinGroup(request),
        Question::Decide(GroupRequest::SyncGroup(request)) => Request::SyncGroup(request),
        Question::Decide(GroupRequest::Heartbeat(request)) => Request::Heartbeat(request),
        Question::Decide(GroupRequest::LeaveGroup(request)) => Request::LeaveGroup(request),
        Question::Decide(GroupRequest::ConsumerGroupHeartbeat(request)) => {
            Request::ConsumerGroupHeartbeat(request)
        }
        Question::Decide(GroupRequest::OffsetCommit(request)) => Request::OffsetCommit((*request).clone()),
        Question::Decide(GroupRequest::OffsetDelete(request)) => Request::OffsetDelete(request),
        Question::Decide(GroupRequest::DeleteGroups(groups_names)) => {
            Request::DeleteGroups(DeleteGroupsRequest { groups_names })
        }
        Question::Decide(other) => unreachable!("no simulated client sends {other:?}"),
    }
}

/// Decodes the response to a call.
pub(super) fn answer(call: &Call, frame: Bytes) -> Answer {
    let (key, mut body) = (request(&call.question).api_key(), Reader::new(frame));
    decode_response_header(key, call.api_version, &mut body).expect("a response has a header");
    let reply = match Response::decode(key, call.api_version, &mut body).expect("a response can be decoded") {
        Response::JoinGroup(response) => Reply::JoinGroup(response),
        Response::SyncGroup(response) => Reply::SyncGroup(response),
        Response::Heartbeat(response) => Reply::Heartbeat(response),
        Response::LeaveGroup(response) => Reply::LeaveGroup(response),
        Response::ConsumerGroupHeartbeat(response) => Reply::ConsumerGroupHeartbeat(response),
        Response::OffsetCommit(response) => Reply::OffsetCommit(response),
        Response::OffsetFetch(mut response) => Reply::OffsetFetch(response.groups.remove(0)),
        Response::OffsetDelete(response) => Reply::OffsetDelete(response),
        Response::DeleteGroups(response) => Reply::DeleteGroups(response.results),
        other => unreachable!("no simulated client expects {other:?}"),
    };
    codes(&reply).into_iter().find(|code| OF_THE_COORDINATOR.contains(code)).map_or(Ok(reply), Err)
}

/// Returns the error codes of a reply.
pub(super) fn codes(reply: &Reply) -> Vec<ErrorCode> {
    match reply {
        Reply::JoinGroup(reply) => vec![reply.error_code],
        Reply::SyncGroup(reply) => vec![reply.error_code],
        Reply::Heartbeat(reply) => vec![reply.error_code],
        Reply::LeaveGroup(reply) => {
            let members = reply.members.iter().map(|member| member.error_code);
            members.chain([reply.error_code]).collect()
        }
        Reply::ConsumerGroupHeartbeat(reply) => vec![reply.error_code],
        Reply::OffsetCommit(reply) => {
            let partitions = reply.topics.iter().flat_map(|topic| &topic.partitions);
            partitions.map(|partition| partition.error_code).collect()
        }
        Reply::OffsetFetch(reply) => vec![reply.error_code],
        Reply::OffsetDelete(reply) => vec![reply.error_code],
        Reply::DeleteGroups(results) => results.iter().map(|result| result.error_code).collect(),
        Reply::Share(_) | Reply::Streams(_) | Reply::Done => Vec::new(),
    }
}

//! OffsetFetch: returns the committed offsets of groups.
//!
//! Up to version 7 a request names one group, and the response has no list of groups.

use base::error_code::ErrorCode;
use base::ids::TopicId;
use groups::offsets::fetch::fetch;
use groups::{GroupRequest, Reply};
use metadata::image::Image;
use net::session::Close;
use protocol::messages::offset_fetch_request::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use protocol::messages::offset_fetch_response::{
    OffsetFetchResponse, OffsetFetchResponseGroup, OffsetFetchResponsePartition,
    OffsetFetchResponsePartitions, OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use security::acl::{Operation, ResourceType};

use crate::access::Rights;
use crate::gather::{Part, gather};
use crate::handler_context::{self, Call};

/// The first version whose response has a top-level error code.
const ERROR_FROM: i16 = 2;
/// The first version that batches several groups (KIP-709).
const GROUPS_FROM: i16 = 8;
/// The first version that names topics by id.
const TOPIC_IDS_FROM: i16 = 10;

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: OffsetFetchRequest = call.decode()?;
    let version = call.context.header.api_version;
    let require_stable = request.require_stable;
    let groups = if version >= GROUPS_FROM { request.groups } else { vec![only_group(request)] };

    let (context, ticket, replies) = (call.context.clone(), call.ticket, call.replies.clone());
    let fallback =
        groups.iter().map(|group| error_result(group, ErrorCode::NOT_COORDINATOR, version)).collect();
    let parts = gather(fallback, move |groups: Vec<OffsetFetchResponseGroup>| {
        let response = match version >= GROUPS_FROM {
            true => OffsetFetchResponse { groups, ..OffsetFetchResponse::default() },
            false => single_group_response(groups.into_iter().next().unwrap_or_default(), version),
        };
        replies.fulfil_and_wake(ticket, handler_context::reply(&context, &response));
    });

    let (image, rights) = (call.broker.image(), call.rights());
    for (group, part) in groups.into_iter().zip(parts) {
        if let Err(code) = rights.group(Operation::Describe, &group.group_id) {
            part.complete(error_result(&group, code, version));
            continue;
        }
        let group_fetch = GroupFetch::new(&image, rights.clone(), group, version);
        submit(&call, &image, group_fetch, require_stable, part);
    }
    Ok(())
}

/// Reads one group's offsets. With `require_stable`, the request goes through the coordinator's queue like a write;
/// without it, the committed state is read.
fn submit(
    call: &Call<'_>,
    image: &Image,
    mut group_fetch: GroupFetch,
    require_stable: bool,
    part: Part<OffsetFetchResponseGroup>,
) {
    let group = group_fetch.request.group_id.clone();
    if !require_stable {
        return call.broker.groups().read(image, &group, move |shard| {
            // The last argument is `require_stable`.
            let result = shard.map(|shard| fetch(shard.committed(), &group_fetch.request, false));
            part.complete(group_fetch.complete(result));
        });
    }

    // A stable read goes through the state machine, because only its state has the writes that are not committed yet,
    // such as the latest offsets of an open transaction.
    let request = group_fetch.request.clone();
    let on_reply = Box::new(move |result| {
        part.complete(group_fetch.complete(match result {
            Ok(Reply::OffsetFetch(result)) => Ok(result),
            Ok(_) => Err(ErrorCode::UNKNOWN_SERVER_ERROR),
            Err(code) => Err(code),
        }));
    });
    let body = GroupRequest::OffsetFetch(request);
    call.broker.groups().submit(
        &call.broker.coordinator_context(),
        &group,
        call.client(&body),
        body,
        on_reply,
    );
}

/// One group's request with topic ids resolved to names, and the topics that were already rejected.
struct GroupFetch {
    request: OffsetFetchRequestGroup,
    rights: Rights,
    /// Topics that are denied, or whose ids are unknown.
    unknown: Vec<OffsetFetchResponseTopics>,
    /// Topic ids by name, for versions whose response has ids.
    ids: Option<Vec<(String, TopicId)>>,
    version: i16,
}

impl GroupFetch {
    fn new(image: &Image, rights: Rights, mut request: OffsetFetchRequestGroup, version: i16) -> Self {
        let (by_id, mut unknown) = (version >= TOPIC_IDS_FROM, Vec::new());
        let resolve = |topic: &mut OffsetFetchRequestTopics| {
            if by_id {
                topic.name = image
                    .topic_by_id(TopicId(topic.topic_id))
                    .ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?
                    .name
                    .to_string();
            }
            rights.topic(Operation::Describe, &topic.name)
        };

        if let Some(topics) = &mut request.topics {
            topics.retain_mut(|topic| match resolve(topic) {
                Ok(()) => true,
                Err(code) => {
                    unknown.push(topic_error(topic, code));
                    false
                }
            });
        }
        let ids = by_id.then(|| image.topics().map(|topic| (topic.name.to_string(), topic.id)).collect());
        Self { request, rights, unknown, ids, version }
    }

    /// Turns the coordinator's result into the group's response: hides denied topics, adds topic ids, and appends the
    /// topics that were rejected earlier.
    fn complete(&mut self, result: Result<OffsetFetchResponseGroup, ErrorCode>) -> OffsetFetchResponseGroup {
        let mut result = match result {
            Ok(result) if result.error_code.is_none() => result,
            Ok(result) => return result,
            Err(code) => return error_result(&self.request, code, self.version),
        };

        if self.request.topics.is_none() {
            result.topics.retain(|topic| self.rights.may_describe(ResourceType::Topic, &topic.name));
        }
        if let Some(ids) = &self.ids {
            // A deleted topic has no id, so it is omitted.
            result.topics.retain_mut(|topic| {
                let id = ids.iter().find(|(name, _)| *name == topic.name);
                topic.topic_id = id.map(|(_, id)| id.0).unwrap_or_default();
                id.is_some()
            });
        }
        result.topics.append(&mut self.unknown);
        result
    }
}

/// Converts a single-group request (before version 8) to the batched form.
fn only_group(request: OffsetFetchRequest) -> OffsetFetchRequestGroup {
    let topics = request.topics.map(|topics| {
        let topics = topics.into_iter().map(|topic| OffsetFetchRequestTopics {
            name: topic.name,
            partition_indexes: topic.partition_indexes,
            ..OffsetFetchRequestTopics::default()
        });
        topics.collect()
    });
    OffsetFetchRequestGroup { group_id: request.group_id, topics, ..OffsetFetchRequestGroup::default() }
}

/// Converts a group's result to the single-group response (before version 8).
fn single_group_response(group: OffsetFetchResponseGroup, version: i16) -> OffsetFetchResponse {
    let topics = group.topics.into_iter().map(|topic| OffsetFetchResponseTopic {
        name: topic.name,
        partitions: topic
            .partitions
            .into_iter()
            .map(|partition| OffsetFetchResponsePartition {
                partition_index: partition.partition_index,
                committed_offset: partition.committed_offset,
                committed_leader_epoch: partition.committed_leader_epoch,
                metadata: partition.metadata,
                error_code: partition.error_code,
            })
            .collect(),
    });
    let error_code = if version >= ERROR_FROM { group.error_code } else { ErrorCode::NONE };
    OffsetFetchResponse { topics: topics.collect(), error_code, ..OffsetFetchResponse::default() }
}

/// Returns a group's error result. Versions without a top-level error code repeat it for each partition.
fn error_result(
    request: &OffsetFetchRequestGroup,
    error_code: ErrorCode,
    version: i16,
) -> OffsetFetchResponseGroup {
    let topics = request.topics.iter().flatten().filter(|_| version < ERROR_FROM);
    let topics = topics.map(|topic| topic_error(topic, error_code));
    OffsetFetchResponseGroup { group_id: request.group_id.clone(), topics: topics.collect(), error_code }
}

fn topic_error(topic: &OffsetFetchRequestTopics, error_code: ErrorCode) -> OffsetFetchResponseTopics {
    let partition = |index: &i32| OffsetFetchResponsePartitions {
        partition_index: *index,
        committed_offset: -1,
        committed_leader_epoch: -1,
        metadata: Some(String::new()),
        error_code,
    };
    OffsetFetchResponseTopics {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partitions: topic.partition_indexes.iter().map(partition).collect(),
    }
}

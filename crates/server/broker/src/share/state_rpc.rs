//! The five APIs of the share coordinator as [`Operation`]s and [`Outcome`]s, for the calling and the serving
//! broker.

use std::collections::BTreeMap;
use std::sync::Arc;

use ::share::coordinator::{Operation, Outcome};
use ::share::state::State;
use ::share::{Key, from_wire_batches, to_wire_batches};
use base::ids::{PartitionIndex, TopicId};
use base::refusal::{Refusal, code_and_message};
use protocol::api::ApiKey;
use protocol::messages::{
    delete_share_group_state_request as delete, delete_share_group_state_response as deleted,
    initialize_share_group_state_request as initialize, initialize_share_group_state_response as initialized,
    read_share_group_state_request as read, read_share_group_state_response as was_read,
    read_share_group_state_summary_request as summarize, read_share_group_state_summary_response as summary,
    write_share_group_state_request as write, write_share_group_state_response as written,
};
use protocol::request::{Request, Response};

use super::request::by_topic;
use crate::partition::TopicIdPartition;

/// Returns the API that carries an operation.
pub(super) fn api_of(operation: &Operation) -> ApiKey {
    match operation {
        Operation::Initialize { .. } => ApiKey::INITIALIZE_SHARE_GROUP_STATE,
        Operation::Read(_) => ApiKey::READ_SHARE_GROUP_STATE,
        Operation::Write(_) => ApiKey::WRITE_SHARE_GROUP_STATE,
        Operation::Delete => ApiKey::DELETE_SHARE_GROUP_STATE,
        _ => ApiKey::READ_SHARE_GROUP_STATE_SUMMARY,
    }
}

/// Builds the request for operations of one group and one API.
pub(super) fn encode_request<'a>(
    api: ApiKey,
    group: &str,
    operations: impl Iterator<Item = (&'a Key, &'a Operation)>,
) -> Request {
    macro_rules! request {
        ($api:ident, $module:ident::{$request:ident, $topic:ident}, $operation:pat => {$($field:ident: $value:expr),*}) => {{
            let partitions = operations.filter_map(|(key, operation)| match operation {
                $operation => Some((key.topic.0, $module::PartitionData { partition: key.partition.0, $($field: $value),* })),
                _ => None,
            });
            let topics = by_topic(partitions).map(|(topic_id, partitions)| $module::$topic { topic_id, partitions }).collect();
            Request::$api($module::$request { group_id: group.to_owned(), topics })
        }};
    }

    match api {
        ApiKey::INITIALIZE_SHARE_GROUP_STATE => request!(
            InitializeShareGroupState, initialize::{InitializeShareGroupStateRequest, InitializeStateData},
            Operation::Initialize { state_epoch, start_offset } => { state_epoch: *state_epoch, start_offset: *start_offset }
        ),
        ApiKey::READ_SHARE_GROUP_STATE => request!(
            ReadShareGroupState, read::{ReadShareGroupStateRequest, ReadStateData}, Operation::Read(epoch) => { leader_epoch: *epoch }
        ),
        ApiKey::WRITE_SHARE_GROUP_STATE => request!(
            WriteShareGroupState, write::{WriteShareGroupStateRequest, WriteStateData},
            Operation::Write(update) => {
                state_epoch: update.state_epoch,
                leader_epoch: update.leader_epoch,
                start_offset: update.start_offset,
                delivery_complete_count: update.complete_count,
                state_batches: to_wire_batches!(write, update.batches)
            }
        ),
        ApiKey::DELETE_SHARE_GROUP_STATE => request!(
            DeleteShareGroupState, delete::{DeleteShareGroupStateRequest, DeleteStateData}, Operation::Delete => {}
        ),

        // The fifth API is ReadShareGroupStateSummary.
        _ => request!(
            ReadShareGroupStateSummary, summarize::{ReadShareGroupStateSummaryRequest, ReadStateSummaryData},
            Operation::ReadSummary => { leader_epoch: 0 }
        ),
    }
}

/// Returns the operations of a request, or `None` for another API. As in Kafka, a request with an empty topic has none.
pub(crate) fn decode_request(request: &Request) -> Option<Vec<(Key, Operation)>> {
    macro_rules! operations {
        ($request:ident, $data:ident => $operation:expr) => {{
            if $request.topics.iter().any(|topic| topic.partitions.is_empty()) {
                return Some(Vec::new());
            }
            let group: Arc<str> = $request.group_id.as_str().into();
            let partitions = $request
                .topics
                .iter()
                .flat_map(|topic| topic.partitions.iter().map(|data| (TopicId(topic.topic_id), data)));
            Some(
                partitions
                    .map(|(topic, $data)| {
                        (Key::new(group.clone(), (topic, PartitionIndex($data.partition))), $operation)
                    })
                    .collect(),
            )
        }};
    }

    match request {
        Request::InitializeShareGroupState(request) => {
            operations!(request, data => Operation::Initialize { state_epoch: data.state_epoch, start_offset: data.start_offset })
        }
        Request::ReadShareGroupState(request) => {
            operations!(request, data => Operation::Read(data.leader_epoch))
        }
        Request::WriteShareGroupState(request) => operations!(request, data => Operation::Write(
            State::new(data.state_epoch, data.leader_epoch, data.start_offset, data.delivery_complete_count, from_wire_batches!(data.state_batches))
        )),
        Request::DeleteShareGroupState(request) => operations!(request, data => Operation::Delete),
        Request::ReadShareGroupStateSummary(request) => operations!(request, data => Operation::ReadSummary),
        _ => None,
    }
}

/// Builds the response of one of the five APIs.
pub(crate) fn encode_response(
    api: ApiKey,
    outcomes: impl Iterator<Item = (TopicIdPartition, Outcome)>,
) -> Response {
    macro_rules! response {
        ($api:ident, $module:ident::{$response:ident, $topic:ident}, $state:pat => {$($field:ident: $value:expr),*}) => {{
            let partitions = outcomes.map(|((topic, index), outcome)| {
                let (error_code, error_message) = code_and_message(outcome.as_ref().map(drop).map_err(Refusal::clone));
                // An error result has the defaults of its message: epochs and start offset 0, and an unknown count
                // (-1).
                let $state = outcome.unwrap_or_else(|_| State::new(0, 0, 0, -1, Vec::new()));
                (topic.0, $module::PartitionResult { partition: index.0, error_code, error_message, $($field: $value),* })
            });
            let results = by_topic(partitions).map(|(topic_id, partitions)| $module::$topic { topic_id, partitions }).collect();
            Response::$api($module::$response { results })
        }};
    }

    match api {
        ApiKey::INITIALIZE_SHARE_GROUP_STATE => {
            response!(InitializeShareGroupState, initialized::{InitializeShareGroupStateResponse, InitializeStateResult}, _ => {})
        }
        ApiKey::READ_SHARE_GROUP_STATE => response!(
            ReadShareGroupState, was_read::{ReadShareGroupStateResponse, ReadStateResult},
            state => { state_epoch: state.state_epoch, start_offset: state.start_offset, state_batches: to_wire_batches!(was_read, state.batches) }
        ),
        ApiKey::WRITE_SHARE_GROUP_STATE => {
            response!(WriteShareGroupState, written::{WriteShareGroupStateResponse, WriteStateResult}, _ => {})
        }
        ApiKey::DELETE_SHARE_GROUP_STATE => {
            response!(DeleteShareGroupState, deleted::{DeleteShareGroupStateResponse, DeleteStateResult}, _ => {})
        }

        // The fifth API is ReadShareGroupStateSummary.
        _ => response!(
            ReadShareGroupStateSummary, summary::{ReadShareGroupStateSummaryResponse, ReadStateSummaryResult},
            state => {
                state_epoch: state.state_epoch,
                leader_epoch: state.leader_epoch,
                start_offset: state.start_offset,
                delivery_complete_count: state.complete_count
            }
        ),
    }
}

/// Returns the outcome of each partition in a response.
pub(super) fn decode_response(response: &Response) -> BTreeMap<TopicIdPartition, Outcome> {
    macro_rules! outcomes {
        ($response:ident, $result:ident => $state:expr) => {{
            let partitions = $response
                .results
                .iter()
                .flat_map(|topic| topic.partitions.iter().map(|result| (TopicId(topic.topic_id), result)));
            let outcomes = partitions.map(|(topic, $result)| {
                let refusal = || Refusal { code: $result.error_code, message: $result.error_message.clone() };
                (
                    (topic, PartitionIndex($result.partition)),
                    if $result.error_code.is_none() { Ok($state) } else { Err(refusal()) },
                )
            });
            outcomes.collect()
        }};
    }

    match response {
        Response::InitializeShareGroupState(response) => outcomes!(response, result => State::default()),
        Response::WriteShareGroupState(response) => outcomes!(response, result => State::default()),
        Response::DeleteShareGroupState(response) => outcomes!(response, result => State::default()),
        Response::ReadShareGroupState(response) => {
            // This response has neither the leader epoch nor the count of complete records, so both are -1.
            outcomes!(response, result => State::new(result.state_epoch, -1, result.start_offset, -1, from_wire_batches!(result.state_batches)))
        }
        Response::ReadShareGroupStateSummary(response) => outcomes!(response, result => {
            State::new(result.state_epoch, result.leader_epoch, result.start_offset, result.delivery_complete_count, Vec::new())
        }),
        _ => BTreeMap::new(),
    }
}

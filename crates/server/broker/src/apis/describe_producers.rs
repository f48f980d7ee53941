//! DescribeProducers: the state of a partition's idempotent and transactional producers.

use base::error_code::ErrorCode;
use base::ids::PartitionIndex;
use net::session::Close;
use protocol::messages::describe_producers_request::DescribeProducersRequest;
use protocol::messages::describe_producers_response::{
    DescribeProducersResponse, PartitionResponse, ProducerState, TopicResponse,
};
use security::acl::Operation;
use storage::log::Log;
use storage::producers::ProducerEntry;

use crate::broker::Broker;
use crate::gather::gather;
use crate::handler_context::{self, Call};
use crate::partition::PartitionHandle;
use crate::shard::Op;

/// Reads each partition's producers on its shard, and responds when all have a result. A partition whose shard drops
/// the operation gets NOT_LEADER_OR_FOLLOWER.
pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: DescribeProducersRequest = call.decode()?;

    // The results arrive as one flat list in request order, and are split into topics by these sizes.
    let (context, ticket, replies) = (call.context.clone(), call.ticket, call.replies.clone());
    let partition_counts: Vec<_> =
        request.topics.iter().map(|topic| (topic.name.clone(), topic.partition_indexes.len())).collect();
    let finish = move |described: Vec<PartitionResponse>| {
        let mut described = described.into_iter();
        let topic = |(name, size)| {
            let partitions = described.by_ref().take(size).collect();
            TopicResponse { name, partitions }
        };
        let topics = partition_counts.into_iter().map(topic).collect();
        let response = DescribeProducersResponse { topics, ..DescribeProducersResponse::default() };
        replies.fulfil_and_wake(ticket, handler_context::reply(&context, &response));
    };

    let requested: Vec<(&str, i32)> = request
        .topics
        .iter()
        .flat_map(|topic| topic.partition_indexes.iter().map(|index| (topic.name.as_str(), *index)))
        .collect();
    let fallback = |(_, index): &(&str, i32)| error_result(*index, ErrorCode::NOT_LEADER_OR_FOLLOWER, None);
    let parts = gather(requested.iter().map(fallback).collect(), finish);

    let rights = call.rights();
    for ((topic, index), part) in requested.into_iter().zip(parts) {
        match rights
            .topic(Operation::Read, topic)
            .map_err(|code| (code, None))
            .and_then(|()| find(call.broker, topic, index))
        {
            Ok(handle) => {
                let operation = Box::new(move |log: &mut Log, _| {
                    part.complete(describe(log, index));
                    Ok(())
                });
                call.connection_state.push(&handle.shard, Op::WithLog(handle.slot, operation));
            }
            Err((code, message)) => part.complete(error_result(index, code, message)),
        }
    }
    Ok(())
}

fn find(broker: &Broker, topic: &str, index: i32) -> Result<PartitionHandle, (ErrorCode, Option<String>)> {
    let image = broker.image();
    // Kafka sets an error message only for errors that it finds before it looks up the partition.
    let code = super::metadata::missing_topic_error(topic);
    let id = image.topic_by_name(topic).ok_or_else(|| (code, Some(code.message().to_owned())))?.id;
    broker.partition(id, PartitionIndex(index)).map_err(|code| (code, None))
}

fn error_result(
    partition_index: i32,
    error_code: ErrorCode,
    error_message: Option<String>,
) -> PartitionResponse {
    PartitionResponse { partition_index, error_code, error_message, ..PartitionResponse::default() }
}

/// Describes the producers of a log. This runs on the shard's thread, which owns the producer state.
fn describe(log: &Log, partition_index: i32) -> PartitionResponse {
    let state = |(id, entry): (base::ids::ProducerId, &ProducerEntry)| ProducerState {
        producer_id: id.0,
        producer_epoch: i32::from(entry.epoch().0),
        last_sequence: entry.last_batch().map_or(-1, |batch| batch.last_sequence.0),
        last_timestamp: entry.last_timestamp(),
        coordinator_epoch: entry.coordinator_epoch(),
        current_txn_start_offset: entry.transaction_start().map_or(-1, |offset| offset.0),
    };
    let active_producers = log.producers().entries().map(state).collect();
    PartitionResponse { partition_index, active_producers, ..PartitionResponse::default() }
}

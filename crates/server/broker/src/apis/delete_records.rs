//! DeleteRecords: advances the log start offset.
//!
//! The partition's shard advances it, ordered after all earlier appends. Segment files are deleted by the
//! next retention check. The response waits until every ISR member has the new log start offset, so that no
//! later leader exposes the deleted records.

use std::collections::BTreeMap;

use base::error_code::ErrorCode;
use base::ids::{Offset, PartitionIndex};
use base::time::MonoTime;
use net::session::Close;
use protocol::messages::delete_records_request::DeleteRecordsRequest;
use protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsResponse, DeleteRecordsTopicResult,
};
use security::acl::Operation;
use storage::error::Error;
use storage::log::Log;

use crate::broker::Broker;
use crate::gather::{Part, gather};
use crate::handler_context::{self, Call};
use crate::partition::PartitionHandle;
use crate::shard::Op;

/// The request offset that stands for the high watermark.
const HIGH_WATERMARK: i64 = -1;

/// A partition's new log start offset (the response's low watermark), or its error.
type LowWatermark = Result<Offset, ErrorCode>;

/// Submits each partition to its shard, and responds when all have a result. A partition whose shard drops the
/// operation gets NOT_LEADER_OR_FOLLOWER.
pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: DeleteRecordsRequest = call.decode()?;
    let (requested, rights) = (requested_offsets(&request), call.rights());

    let (context, ticket, replies) = (call.context.clone(), call.ticket, call.replies.clone());
    let keys: Vec<_> = requested.iter().map(|(topic, index, _)| ((*topic).to_owned(), *index)).collect();
    let finish = move |results: Vec<LowWatermark>| {
        let response = response(keys, results);
        replies.fulfil_and_wake(ticket, handler_context::reply(&context, &response));
    };
    let parts = gather(requested.iter().map(|_| Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)).collect(), finish);

    let cause = format!("DeleteRecords from {}", call.sender());
    for ((topic, index, offset), part) in requested.iter().zip(parts) {
        match rights.topic(Operation::Delete, topic).and_then(|()| find(call.broker, topic, *index)) {
            Ok(handle) => {
                let (offset, deadline) = (Offset(*offset), call.now.mono.plus_ms(request.timeout_ms.into()));
                let (shard, slot, broker) = (handle.shard.clone(), handle.slot, call.broker.clone());
                let cause = cause.clone();
                let operation = Box::new(move |log: &mut Log, _| {
                    let before = log.ends().log_start;
                    advance_log_start(log, offset, &handle, deadline, part)?;
                    if log.ends().log_start > before {
                        // The deletion is logged, and the followers' parked fetches are completed so that they learn
                        // of it at once.
                        handle.shared.note_deletion_from(before, || cause);
                        broker.expedite_follower_fetches();
                    }
                    Ok(())
                });
                call.connection_state.push(&shard, Op::WithLog(slot, operation));
            }
            Err(code) => part.complete(Err(code)),
        }
    }
    Ok(())
}

/// Returns each partition once, with the last offset that the request gives for it.
fn requested_offsets(request: &DeleteRecordsRequest) -> Vec<(&str, i32, i64)> {
    let mut requested: Vec<(&str, i32, i64)> = Vec::new();
    let mut positions = BTreeMap::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            let key = (topic.name.as_str(), partition.partition_index);
            let position = *positions.entry(key).or_insert(requested.len());
            match requested.get_mut(position) {
                Some((.., offset)) => *offset = partition.offset,
                None => requested.push((key.0, key.1, partition.offset)),
            }
        }
    }
    requested
}

fn find(broker: &Broker, topic: &str, index: i32) -> Result<PartitionHandle, ErrorCode> {
    let image = broker.image();
    let id = image.topic_by_name(topic).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?.id;
    if image.partition(id, PartitionIndex(index)).is_none() {
        return Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    }
    if image.is_read_only(topic) {
        return Err(ErrorCode::POLICY_VIOLATION);
    }
    if Broker::is_internal(topic) {
        return Err(ErrorCode::INVALID_TOPIC_EXCEPTION);
    }
    broker.led(id, PartitionIndex(index))
}

/// Advances the log start offset to `offset`. `part` is completed with the new log start offset once the ISR has it,
/// or with an error by `deadline`.
///
/// Runs on the shard's thread. Returns an error only for a disk failure: other errors go to `part` alone.
fn advance_log_start(
    log: &mut Log,
    offset: Offset,
    handle: &PartitionHandle,
    deadline: MonoTime,
    part: Part<LowWatermark>,
) -> Result<(), Error> {
    // As in Kafka, records can be deleted only from a topic whose policy includes `delete`, or is empty.
    let policy = log.config().cleanup_policy;
    if policy.compact && !policy.delete {
        part.complete(Err(ErrorCode::POLICY_VIOLATION));
        return Ok(());
    }

    let requested = if offset.0 == HIGH_WATERMARK { log.ends().high_watermark } else { offset };
    if requested < Offset::ZERO {
        part.complete(Err(ErrorCode::OFFSET_OUT_OF_RANGE));
        return Ok(());
    }

    match log.advance_log_start(requested) {
        Ok(()) => {
            // Parked fetches below the new log start offset must get OFFSET_OUT_OF_RANGE.
            handle.shared.wake_all();
            let log_start = log.ends().log_start;
            let on_replicated =
                Box::new(move |result: Result<(), _>| part.complete(result.map(|()| log_start)));
            handle.shard.submit_one(Op::AwaitLogStart(handle.slot, log_start, deadline, on_replicated));
            Ok(())
        }
        Err(Error::OutOfRange { .. }) => {
            part.complete(Err(ErrorCode::OFFSET_OUT_OF_RANGE));
            Ok(())
        }
        Err(error) => {
            part.complete(Err(ErrorCode::KAFKA_STORAGE_ERROR));
            Err(error)
        }
    }
}

fn response(keys: Vec<(String, i32)>, results: Vec<LowWatermark>) -> DeleteRecordsResponse {
    let mut topics: Vec<DeleteRecordsTopicResult> = Vec::new();
    let mut positions = BTreeMap::new();
    for ((name, partition_index), result) in keys.into_iter().zip(results) {
        let (low_watermark, error_code) = match result {
            Ok(start) => (start.0, ErrorCode::NONE),
            Err(code) => (-1, code),
        };
        let row = DeleteRecordsPartitionResult { partition_index, low_watermark, error_code };
        let position = *positions.entry(name.clone()).or_insert(topics.len());
        match topics.get_mut(position) {
            Some(topic) => topic.partitions.push(row),
            None => topics.push(DeleteRecordsTopicResult { name, partitions: vec![row] }),
        }
    }
    DeleteRecordsResponse { topics, ..DeleteRecordsResponse::default() }
}

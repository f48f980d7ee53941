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
use crate::call::{self, Call};
use crate::gather::{Part, gather};
use crate::partition::PartitionHandle;
use crate::shard::Op;

/// The request offset that stands for the high watermark.
const HIGH_WATERMARK: i64 = -1;

/// A partition's new log start offset (the response's low watermark), or its error.
type Moved = Result<Offset, ErrorCode>;

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: DeleteRecordsRequest = call.decode()?;
    let (wanted, rights) = (wanted(&request), call.rights());
    let (context, ticket, replies) = (call.context.clone(), call.ticket, call.replies.clone());
    let named: Vec<_> = wanted.iter().map(|(topic, index, _)| ((*topic).to_owned(), *index)).collect();
    let finish = move |moved: Vec<Moved>| {
        let response = response(named, moved);
        replies.answer(ticket, call::reply(&context, &response));
    };
    let parts = gather(wanted.iter().map(|_| Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)).collect(), finish);
    for ((topic, index, offset), part) in wanted.iter().zip(parts) {
        match rights.topic(Operation::Delete, topic).and_then(|()| find(call.broker, topic, *index)) {
            Ok(handle) => {
                let (offset, until) = (Offset(*offset), call.now.mono.plus_ms(request.timeout_ms.into()));
                let (shard, slot) = (handle.shard.clone(), handle.slot);
                let visit = Box::new(move |log: &mut Log, _| move_start(log, offset, &handle, until, part));
                call.gathered.push(&shard, Op::Visit(slot, visit));
            }
            Err(code) => part.give(Err(code)),
        }
    }
    Ok(())
}

/// Returns each partition once, with the last offset that the request gives for it.
fn wanted(request: &DeleteRecordsRequest) -> Vec<(&str, i32, i64)> {
    let mut wanted: Vec<(&str, i32, i64)> = Vec::new();
    let mut places = BTreeMap::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            let key = (topic.name.as_str(), partition.partition_index);
            let place = *places.entry(key).or_insert(wanted.len());
            match wanted.get_mut(place) {
                Some((.., offset)) => *offset = partition.offset,
                None => wanted.push((key.0, key.1, partition.offset)),
            }
        }
    }
    wanted
}

fn find(broker: &Broker, topic: &str, index: i32) -> Result<PartitionHandle, ErrorCode> {
    let image = broker.image();
    let id = image.topic_by_name(topic).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?.id;
    if image.partition(id, PartitionIndex(index)).is_none() {
        return Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    }
    if Broker::is_internal(topic) {
        return Err(ErrorCode::INVALID_TOPIC_EXCEPTION);
    }
    broker.led(id, PartitionIndex(index))
}

/// Runs on the shard's thread. Returns an error only for a disk failure.
fn move_start(
    log: &mut Log,
    offset: Offset,
    handle: &PartitionHandle,
    until: MonoTime,
    part: Part<Moved>,
) -> Result<(), Error> {
    let policy = log.config().cleanup_policy;
    if policy.compact && !policy.delete {
        part.give(Err(ErrorCode::POLICY_VIOLATION));
        return Ok(());
    }
    let wanted = if offset.0 == HIGH_WATERMARK { log.ends().high_watermark } else { offset };
    if wanted < Offset::ZERO {
        part.give(Err(ErrorCode::OFFSET_OUT_OF_RANGE));
        return Ok(());
    }
    match log.advance_log_start(wanted) {
        Ok(()) => {
            // Parked fetches below the new log start offset must get OFFSET_OUT_OF_RANGE.
            handle.shared.wake_all();
            let log_start = log.ends().log_start;
            let then = Box::new(move |told: Result<(), _>| part.give(told.map(|()| log_start)));
            handle.shard.submit_one(Op::AwaitLogStart(handle.slot, log_start, until, then));
            Ok(())
        }
        Err(Error::OutOfRange { .. }) => {
            part.give(Err(ErrorCode::OFFSET_OUT_OF_RANGE));
            Ok(())
        }
        Err(error) => {
            part.give(Err(ErrorCode::KAFKA_STORAGE_ERROR));
            Err(error)
        }
    }
}

fn response(named: Vec<(String, i32)>, moved: Vec<Moved>) -> DeleteRecordsResponse {
    let mut topics: Vec<DeleteRecordsTopicResult> = Vec::new();
    let mut places = BTreeMap::new();
    for ((name, partition_index), moved) in named.into_iter().zip(moved) {
        let (low_watermark, error_code) = match moved {
            Ok(start) => (start.0, ErrorCode::NONE),
            Err(code) => (-1, code),
        };
        let row = DeleteRecordsPartitionResult { partition_index, low_watermark, error_code };
        let place = *places.entry(name.clone()).or_insert(topics.len());
        match topics.get_mut(place) {
            Some(topic) => topic.partitions.push(row),
            None => topics.push(DeleteRecordsTopicResult { name, partitions: vec![row] }),
        }
    }
    DeleteRecordsResponse { topics, ..DeleteRecordsResponse::default() }
}

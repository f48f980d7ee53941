//! OffsetForLeaderEpoch: returns the end offset of a leader epoch, so that a client can detect log truncation
//! (KIP-320).

use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, Offset, PartitionIndex};
use net::session::Close;
use protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition,
};
use protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderEpochResponse, OffsetForLeaderTopicResult,
};
use security::acl::Operation;

use crate::broker::Broker;
use crate::handler_context::Call;
use crate::partition::PartitionHandle;

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: OffsetForLeaderEpochRequest = call.decode()?;
    let rights = call.rights();
    let is_node = rights.allows_on_cluster(Operation::ClusterAction);
    let topics = request.topics.iter().map(|topic| {
        let allowed = if is_node { Ok(()) } else { rights.topic(Operation::Describe, &topic.topic) };
        let rows = topic.partitions.iter().map(|requested| {
            row(requested.partition, allowed.and_then(|()| lookup(call.broker, &topic.topic, requested)))
        });
        OffsetForLeaderTopicResult { topic: topic.topic.clone(), partitions: rows.collect() }
    });
    let response =
        OffsetForLeaderEpochResponse { topics: topics.collect(), ..OffsetForLeaderEpochResponse::default() };
    call.send_response(&response)
}

fn row(partition: i32, found: Result<Option<(LeaderEpoch, Offset)>, ErrorCode>) -> EpochEndOffset {
    let row = EpochEndOffset { partition, ..EpochEndOffset::default() };
    match found {
        Ok(Some((epoch, end))) => EpochEndOffset { leader_epoch: epoch.0, end_offset: end.0, ..row },
        Ok(None) => row,
        Err(error_code) => EpochEndOffset { error_code, ..row },
    }
}

fn lookup(
    broker: &Broker,
    topic: &str,
    requested: &OffsetForLeaderPartition,
) -> Result<Option<(LeaderEpoch, Offset)>, ErrorCode> {
    let id = broker.image().topic_by_name(topic).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?.id;
    let handle = broker.led(id, PartitionIndex(requested.partition))?;
    handle.shared.check_leader_epoch(LeaderEpoch(requested.current_leader_epoch))?;
    Ok(end_offset_for_epoch(&handle, LeaderEpoch(requested.leader_epoch)))
}

/// Returns the largest epoch up to `requested`, with its end offset. The epoch cache may not have the current
/// leader epoch before its first batch; until then, that epoch starts at the log end offset.
fn end_offset_for_epoch(handle: &PartitionHandle, requested: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
    let reader = handle.shared.reader();
    let (current, end) = (handle.shared.leader_epoch(), reader.ends().log_end);
    match reader.latest_epoch() {
        Some(latest) if latest >= current => reader.end_offset_for_epoch(requested),
        _ if requested == current => Some((current, end)),
        _ if requested > current || requested < LeaderEpoch(0) => None,
        Some(latest) if requested >= latest => Some((latest, end)),
        Some(_) => reader.end_offset_for_epoch(requested),
        None => Some((requested, end)),
    }
}

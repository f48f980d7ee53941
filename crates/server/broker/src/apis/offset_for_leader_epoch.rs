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
use crate::call::Call;
use crate::partition::PartitionHandle;

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: OffsetForLeaderEpochRequest = call.decode()?;
    let rights = call.rights();
    let is_node = rights.allows_on_cluster(Operation::ClusterAction);
    let topics = request.topics.iter().map(|topic| {
        let allowed = if is_node { Ok(()) } else { rights.topic(Operation::Describe, &topic.topic) };
        let rows = topic.partitions.iter().map(|asked| {
            row(asked.partition, allowed.and_then(|()| look_up(call.broker, &topic.topic, asked)))
        });
        OffsetForLeaderTopicResult { topic: topic.topic.clone(), partitions: rows.collect() }
    });
    let response =
        OffsetForLeaderEpochResponse { topics: topics.collect(), ..OffsetForLeaderEpochResponse::default() };
    call.answer(&response)
}

fn row(partition: i32, found: Result<Option<(LeaderEpoch, Offset)>, ErrorCode>) -> EpochEndOffset {
    let row = EpochEndOffset { partition, ..EpochEndOffset::default() };
    match found {
        Ok(Some((epoch, end))) => EpochEndOffset { leader_epoch: epoch.0, end_offset: end.0, ..row },
        Ok(None) => row,
        Err(error_code) => EpochEndOffset { error_code, ..row },
    }
}

fn look_up(
    broker: &Broker,
    topic: &str,
    asked: &OffsetForLeaderPartition,
) -> Result<Option<(LeaderEpoch, Offset)>, ErrorCode> {
    let id = broker.image().topic_by_name(topic).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?.id;
    let handle = broker.led(id, PartitionIndex(asked.partition))?;
    handle.check_leader_epoch(LeaderEpoch(asked.current_leader_epoch))?;
    Ok(end_of(&handle, LeaderEpoch(asked.leader_epoch)))
}

/// Returns the largest epoch up to `asked`, with its end offset. The epoch cache may not have the current
/// leader epoch before its first batch; until then, that epoch starts at the log end offset.
fn end_of(handle: &PartitionHandle, asked: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
    let reader = handle.shared.reader();
    let (own, end) = (handle.shared.leader_epoch(), reader.ends().log_end);
    match reader.latest_epoch() {
        Some(latest) if latest >= own => reader.end_offset_for_epoch(asked),
        _ if asked == own => Some((own, end)),
        _ if asked > own || asked < LeaderEpoch(0) => None,
        Some(latest) if asked >= latest => Some((latest, end)),
        Some(_) => reader.end_offset_for_epoch(asked),
        None => Some((asked, end)),
    }
}

//! Detects that a source has replaced records that were copied, as after an unclean election or a restore (KIP-320). A
//! consumer detects this only while it runs, so a task checks it when it starts.

use client::call::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use client::{Cluster, Error, ErrorCode, TopicPartition};

/// The offset and the leader epoch of the last record that was copied.
pub(super) type LastRecord = (i64, i32);

/// Returns the offset from which the source log has other records, or `None` if the log still has the last copied
/// record, or the broker cannot be asked. `offset` and `leader_epoch` are those of that record.
pub(super) async fn divergence(
    cluster: &Cluster,
    name: &TopicPartition,
    (offset, leader_epoch): LastRecord,
) -> Result<Option<i64>, Error> {
    // A current leader epoch of -1 skips the broker's check of it, and a replica id of -1 marks a client.
    let partitions = vec![OffsetForLeaderPartition {
        partition: name.partition.0,
        current_leader_epoch: -1,
        leader_epoch,
    }];
    let topics = vec![OffsetForLeaderTopic { topic: name.topic.to_string(), partitions }];
    let request = OffsetForLeaderEpochRequest { replica_id: -1, topics };

    let attempt = || async {
        let no_leader = || Error::refused(ErrorCode::LEADER_NOT_AVAILABLE, None);
        let response = cluster.call(cluster.metadata().leader(name).ok_or_else(no_leader)?, &request).await?;
        let row = response.topics.iter().flat_map(|topic| &topic.partitions).next().ok_or_else(no_leader)?;
        Error::check(row.error_code, None).map(|()| row.end_offset)
    };

    match cluster.retry("checking the leader epoch", attempt).await {
        // Before Kafka 2.3, only brokers may ask.
        Err(error)
            if matches!(error, Error::Unsupported(_))
                || error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) =>
        {
            tracing::warn!(%error, "cannot check whether the source {name} was truncated");
            Ok(None)
        }

        // The epoch must end after the record. A negative end means that the broker does not know the epoch.
        end => Ok(Some(end?).filter(|end| (0..=offset).contains(end))),
    }
}

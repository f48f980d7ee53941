//! Restarts a follower whose next record is only remote (OFFSET_MOVED_TO_TIERED_STORAGE). The follower continues after
//! a remote segment, with that segment's producer state and leader epochs, and copies only the leader's local records.

use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, NodeId, Offset};
use protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use protocol::request::{Request, Response};
use storage::remote::{RemoteSegment, RemoteStart};

use super::metadata_topic::{PartitionLeader, check};
use super::{Activity, Context, Failure, Kind, TieredStorage};
use crate::offset_lookup::{EARLIEST, EARLIEST_LOCAL};
use crate::partition::PartitionShared;

impl TieredStorage {
    /// Returns the state from which a follower of `leader` restarts. If that state is not ready, starts to build it
    /// for a later call.
    pub fn take_follower_start(
        &self,
        shared: &Arc<PartitionShared>,
        leader: NodeId,
        epoch: LeaderEpoch,
    ) -> Option<RemoteStart> {
        let ready = self.partitions.update(shared.replica(), |state| state.take_follower_start(epoch));
        if let Some(start) = ready.filter(|start| start.offset > shared.reader().ends().log_end) {
            return Some(start);
        }

        let shared = shared.clone();
        self.spawn_once(Activity::Of(shared.replica(), Kind::StartFollower), move |context| async move {
            let start = context
                .follower_start(
                    &shared,
                    PartitionLeader { topic: &shared.topic, index: shared.index, leader, epoch },
                )
                .await;
            context.tiers.record_outcome(&shared, Kind::StartFollower, &start);
            if let Ok(start) = start {
                context
                    .tiers
                    .partitions
                    .update(shared.replica(), |state| state.on_follower_start_built(epoch, start));
            }
        });
        None
    }
}

impl Context {
    async fn follower_start(
        &self,
        shared: &PartitionShared,
        source: PartitionLeader<'_>,
    ) -> Result<RemoteStart, Failure> {
        // Errors of the leader are not reported here: the follower's next fetch gets the same error and handles it.
        let obsolete = |_: ErrorCode| Failure::Obsolete;
        let log_start = self.list_offset(source, EARLIEST).await.map_err(obsolete)?;
        let local_start = self.list_offset(source, EARLIEST_LOCAL).await.map_err(obsolete)?;
        self.catch_up_on(shared.replica()).await?;

        let mut candidates: Vec<Arc<RemoteSegment>> =
            self.listed_log(shared)?.after(local_start.plus(-1)).cloned().collect();
        if self.broker.config().follower_fetch_last_tiered_offset_enable {
            candidates.reverse();
        }

        // After an unclean election, the store may have segments that are not part of the leader's log.
        for segment in candidates {
            if self.leader_has_segment(source, &segment).await.map_err(obsolete)? {
                let _permit =
                    self.limits.downloads.acquire(self.broker.config().remote_log_reader_threads).await;
                return Ok(RemoteStart::after(&self.download_indexes(&segment).await?, log_start));
            }
        }
        Err(Failure::Other(format!(
            "no remote segment of the leader's log ends at or after offset {local_start}"
        )))
    }

    /// Returns whether the segment's last record is in the leader's log.
    async fn leader_has_segment(
        &self,
        source: PartitionLeader<'_>,
        segment: &RemoteSegment,
    ) -> Result<bool, ErrorCode> {
        let partition = OffsetForLeaderPartition {
            partition: source.index.0,
            current_leader_epoch: source.epoch.0,
            leader_epoch: segment.last_epoch().0,
        };
        let topics =
            vec![OffsetForLeaderTopic { topic: source.topic.to_owned(), partitions: vec![partition] }];
        let request = Request::OffsetForLeaderEpoch(OffsetForLeaderEpochRequest {
            replica_id: self.broker.node().0,
            topics,
        });

        let Response::OffsetForLeaderEpoch(response) = self.send_request(source.leader, request).await?
        else {
            return Err(ErrorCode::UNKNOWN_SERVER_ERROR);
        };
        let end = response
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .next()
            .ok_or(ErrorCode::UNKNOWN_SERVER_ERROR)?;
        check(end.error_code)
            .map(|()| end.leader_epoch == segment.last_epoch().0 && Offset(end.end_offset) >= segment.end)
    }
}

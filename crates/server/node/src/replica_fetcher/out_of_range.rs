//! What a follower does after OFFSET_OUT_OF_RANGE: it asks for the leader's offsets, and then truncates its log or
//! restarts it.

use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, NodeId, Offset};
use base::time::Now;
use broker::partition::TopicIdPartition;
use broker::shard::Follow;
use net::peer::{Call, PeerError};
use protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use protocol::request::{Request, Response};

use super::{Completion, ReplicaFetcher, submit};
use crate::peers::{Peers, Purpose};

/// The ListOffsets timestamp that requests the log end offset.
pub(super) const LATEST: i64 = -1;
/// The ListOffsets timestamp that requests the log start offset.
const EARLIEST: i64 = -2;

/// A leader's answer to the ListOffsets request for `timestamp`. The offset is `None` if the request has failed.
pub(super) struct FoundOffset {
    pub(super) replica: TopicIdPartition,
    pub(super) timestamp: i64,
    pub(super) offset: Option<Offset>,
}

impl ReplicaFetcher {
    /// Acts on the leader's ListOffsets answers, unless the shards are still applying an earlier response of that
    /// leader.
    pub(super) fn handle_found_offsets(&mut self, id: NodeId, peers: &mut Peers, now: Now) {
        let leader = self.leaders.get_mut(&id).expect("the response is from a known leader");
        if leader.found_offsets.is_empty() || leader.applying.is_some() {
            return;
        }
        let backoff = self.backoff(now);
        for found in std::mem::take(&mut self.leaders.entry(id).or_default().found_offsets) {
            match found.offset {
                Some(offset) => {
                    self.handle_out_of_range(id, found.replica, found.timestamp, offset, peers, now)
                }
                None => self.leaders.entry(id).or_default().delay(found.replica, backoff),
            }
        }
    }

    /// Requests the log end offset (`LATEST`) or the log start offset (`EARLIEST`) from leader `id`, after
    /// OFFSET_OUT_OF_RANGE.
    pub(super) fn list_offset(
        &mut self,
        id: NodeId,
        replica: TopicIdPartition,
        timestamp: i64,
        peers: &mut Peers,
        now: Now,
    ) {
        let image = self.broker.image();
        let leader = self.leaders.get_mut(&id).expect("the response is from a known leader");
        let endpoint = image.broker(id).and_then(|broker| broker.endpoint(&self.listener));
        let requested = leader.partitions.get(&replica).zip(endpoint);
        let Some((partition, endpoint)) = requested else { return };

        leader.pending_offsets += 1;
        let partition_data = ListOffsetsPartition {
            partition_index: replica.1.0,
            current_leader_epoch: partition.epoch.0,
            timestamp,
        };
        let name = partition.handle.shared.topic.to_string();
        let request = ListOffsetsRequest {
            replica_id: self.broker.node().0,
            topics: vec![ListOffsetsTopic { name, partitions: vec![partition_data] }],
            ..ListOffsetsRequest::default()
        };

        let events = self.events.clone();
        let on_response = Box::new(move |response| {
            submit(&events, id, Completion::Offset(replica, timestamp, offset_in(response)));
        });
        let deadline = now.mono.plus_ms(i64::from(self.broker.config().replica_socket_timeout_ms));
        let call = Call { request: Request::ListOffsets(request), deadline, on_response };
        peers.call(Some(id), (&endpoint.host, endpoint.port), Purpose::Replicas, call);
    }

    /// Handles the ListOffsets response after OFFSET_OUT_OF_RANGE: truncates the log, or restarts it at the leader's
    /// log start offset. `offset` is what leader `id` has returned for `timestamp`, which is first `LATEST` and then,
    /// if necessary, `EARLIEST`.
    fn handle_out_of_range(
        &mut self,
        id: NodeId,
        replica: TopicIdPartition,
        timestamp: i64,
        offset: Offset,
        peers: &mut Peers,
        now: Now,
    ) {
        let leader = self.leaders.get(&id).expect("the response is from a known leader");

        // The answer is stale unless a Fetch has listed the partition with its current leader epoch and log.
        let Some(partition) = leader.partitions.get(&replica).filter(|partition| partition.is_listed) else {
            return;
        };
        let log_end = partition.handle.shared.reader().ends().log_end;

        // Once registered, a broker knows every leader epoch that its logs can hold, so a higher epoch in the log is
        // corruption, and is truncated. Before that, the metadata may just be behind, so the partition is tried again
        // later.
        let is_registered = self
            .broker
            .image()
            .broker(self.broker.node())
            .is_some_and(|own| own.epoch == self.broker.producer_ids().epoch());
        if let Some(start) =
            partition.handle.shared.reader().start_of_epoch(LeaderEpoch(partition.epoch.0.saturating_add(1)))
        {
            if is_registered {
                self.apply(id, replica, Follow::TruncateTo(start));
            } else {
                self.leaders.entry(id).or_default().delay(replica, now.mono.plus_ms(100));
            }
            return;
        }

        match timestamp {
            // The leader's log is shorter only after an unclean leader election.
            LATEST if offset < log_end => self.apply(id, replica, Follow::TruncateTo(offset)),
            LATEST => self.list_offset(id, replica, EARLIEST, peers, now),
            _ if offset > log_end => self.apply(id, replica, Follow::BeginAt(offset)),
            // The fetch offset is back within the leader's range. Fetch again.
            _ => self.leaders.entry(id).or_default().session.mark(replica),
        }
    }
}

fn offset_in(reply: Result<Response, PeerError>) -> Option<Offset> {
    let Ok(Response::ListOffsets(response)) = reply else { return None };
    let partition = response.topics.first()?.partitions.first()?;
    (partition.error_code == ErrorCode::NONE && partition.offset >= 0).then_some(Offset(partition.offset))
}

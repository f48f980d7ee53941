//! DescribeQuorum: the leader's view of voters and observers (KIP-595, KIP-836, KIP-853).

use base::error_code::ErrorCode;
use base::ids::NodeId;
use base::time::Now;
use base::uuid::Uuid;
use protocol::messages::describe_quorum_request::DescribeQuorumRequest;
use protocol::messages::describe_quorum_response::{
    DescribeQuorumResponse, Listener, Node, PartitionData, ReplicaState, TopicData,
};

use crate::fetch_messages::TOPIC;
use crate::node::Quorum;
use crate::role::Role;
use crate::voters::{ReplicaKey, Voter};

/// The first response version with directory ids and node endpoints.
const FIRST_VERSION_WITH_DIRECTORIES: i16 = 2;

/// Returns `response` without the fields that `version` cannot encode.
pub fn in_version(mut response: DescribeQuorumResponse, version: i16) -> DescribeQuorumResponse {
    if version >= FIRST_VERSION_WITH_DIRECTORIES {
        return response;
    }
    response.nodes.clear();
    for partition in response.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        for replica in partition.current_voters.iter_mut().chain(&mut partition.observers) {
            replica.replica_directory_id = Uuid::ZERO;
        }
    }
    response
}

impl Quorum {
    /// Handles DescribeQuorum. Returns the replication progress of each voter and observer.
    pub fn describe(&self, request: &DescribeQuorumRequest, now: Now) -> DescribeQuorumResponse {
        let is_metadata_partition = match &request.topics[..] {
            [topic] => {
                topic.topic_name == TOPIC
                    && topic.partitions.iter().all(|partition| partition.partition_index == 0)
            }
            _ => false,
        };
        if !is_metadata_partition {
            return refusal(request, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        }
        let Role::Leader(leader) = &self.role else {
            return refusal(request, ErrorCode::NOT_LEADER_OR_FOLLOWER);
        };

        // An offset or time that is not known is reported as -1.
        let replica_state =
            |key: ReplicaKey, progress: Option<&crate::role::leader::Progress>| ReplicaState {
                replica_id: key.id.0,
                replica_directory_id: key.directory.0,
                log_end_offset: progress.and_then(|progress| progress.end).map_or(-1, |end| end.0),
                last_fetch_timestamp: progress.map_or(-1, |progress| progress.last_fetch.wall.0),
                last_caught_up_timestamp: progress
                    .and_then(|progress| progress.caught_up)
                    .map_or(-1, |time| time.0),
            };
        let local_state = ReplicaState {
            replica_id: self.local.key.id.0,
            replica_directory_id: self.local.key.directory.0,
            log_end_offset: self.log_end.0,
            last_fetch_timestamp: now.wall.0,
            last_caught_up_timestamp: now.wall.0,
        };

        let voters = self.history.voters();
        // Static voters come from the configuration, so no record in the log sets them, and they have no directory id.
        let is_static = self.history.voters_offset().is_none();
        let voter_state = |voter: &Voter| {
            let state = match voter.key.id == self.local.key.id {
                true => local_state.clone(),
                false => replica_state(voter.key, leader.progress_of(voter)),
            };
            let directory = if is_static { Uuid::default() } else { state.replica_directory_id };
            ReplicaState { replica_directory_id: directory, ..state }
        };

        // A negative id belongs to a client that fetches the log without being a replica.
        let observers =
            leader.replicas.iter().filter(|(key, _)| !voters.contains(**key) && key.id >= NodeId(0));
        let observers = observers.map(|(key, progress)| replica_state(*key, Some(progress)));

        // The high watermark is unknown until this leader has committed a record of its own epoch, because an earlier
        // leader may have committed more than this one knows.
        let partition = PartitionData {
            partition_index: 0,
            error_code: ErrorCode::NONE,
            leader_id: self.local.key.id.0,
            leader_epoch: self.epoch().0,
            high_watermark: self.leader_high_watermark().map_or(-1, |offset| offset.0),
            current_voters: voters.iter().map(voter_state).collect(),
            observers: observers.collect(),
            ..Default::default()
        };
        DescribeQuorumResponse {
            topics: vec![TopicData { topic_name: TOPIC.to_owned(), partitions: vec![partition] }],
            nodes: voters.iter().map(node).collect(),
            ..Default::default()
        }
    }
}

fn node(voter: &Voter) -> Node {
    let listeners = voter.endpoints.iter().map(|endpoint| Listener {
        name: endpoint.name.clone(),
        host: endpoint.host.clone(),
        port: endpoint.port,
    });
    Node { node_id: voter.key.id.0, listeners: listeners.collect() }
}

/// Returns a response with `error_code` for every requested partition.
pub fn refusal(request: &DescribeQuorumRequest, error_code: ErrorCode) -> DescribeQuorumResponse {
    let topics = request.topics.iter().map(|topic| TopicData {
        topic_name: topic.topic_name.clone(),
        partitions: topic
            .partitions
            .iter()
            .map(|partition| PartitionData {
                partition_index: partition.partition_index,
                error_code,
                ..Default::default()
            })
            .collect(),
    });
    DescribeQuorumResponse { topics: topics.collect(), ..Default::default() }
}

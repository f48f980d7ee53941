//! Converts the election RPCs (Vote, BeginQuorumEpoch, EndQuorumEpoch) between Kafka's messages and
//! [`RaftRequest`] and [`RaftResponse`]. The election rules are in `vote` and `role`.

use base::error_code::ErrorCode;
use base::ids::{DirectoryId, LeaderEpoch, NodeId, Offset};
use protocol::messages::begin_quorum_epoch_request::{self as begin, BeginQuorumEpochRequest};
use protocol::messages::begin_quorum_epoch_response as begin_response;
use protocol::messages::end_quorum_epoch_request::{self as end, EndQuorumEpochRequest};
use protocol::messages::end_quorum_epoch_response as end_response;
use protocol::messages::vote_request;
use protocol::messages::vote_response;

use crate::fetch_messages::{
    InboundRequest, Leadership, Payload, RaftRequest, RaftResponse, RequestSender, TOPIC, check_cluster,
};
use crate::vote::VoteRequest;
use crate::voters::{Endpoint, ReplicaKey};

/// Returns the key of the voter that a request is addressed to, or `None` if the request omits it.
fn voter(id: i32, directory: base::uuid::Uuid) -> Option<ReplicaKey> {
    (id >= 0).then(|| ReplicaKey::new(NodeId(id), DirectoryId(directory)))
}

pub(crate) fn vote_request(vote: VoteRequest, sender: &RequestSender) -> vote_request::VoteRequest {
    let partition = vote_request::PartitionData {
        partition_index: 0,
        replica_epoch: vote.epoch.0,
        replica_id: sender.key.id.0,
        replica_directory_id: sender.key.directory.0,
        voter_directory_id: vote.voter.map_or(DirectoryId::default(), |voter| voter.directory).0,
        last_offset_epoch: vote.last_epoch.0,
        last_offset: vote.log_end.0,
        pre_vote: vote.is_pre_vote,
    };
    let topic = vote_request::TopicData { topic_name: TOPIC.to_owned(), partitions: vec![partition] };
    vote_request::VoteRequest {
        cluster_id: Some(sender.cluster_id.clone()),
        voter_id: vote.voter.map_or(NodeId::NONE, |voter| voter.id).0,
        topics: vec![topic],
    }
}

pub(crate) fn begin_request(
    epoch: LeaderEpoch,
    recipient: Option<ReplicaKey>,
    endpoint: Option<Endpoint>,
    sender: &RequestSender,
) -> BeginQuorumEpochRequest {
    let partition = begin::PartitionData {
        partition_index: 0,
        voter_directory_id: recipient.map_or(DirectoryId::default(), |voter| voter.directory).0,
        leader_id: sender.key.id.0,
        leader_epoch: epoch.0,
    };
    let endpoints = endpoint.map(|Endpoint { name, host, port }| begin::LeaderEndpoint { name, host, port });
    BeginQuorumEpochRequest {
        cluster_id: Some(sender.cluster_id.clone()),
        voter_id: recipient.map_or(NodeId::NONE, |voter| voter.id).0,
        topics: vec![begin::TopicData { topic_name: TOPIC.to_owned(), partitions: vec![partition] }],
        leader_endpoints: endpoints.into_iter().collect(),
    }
}

pub(crate) fn end_request(
    epoch: LeaderEpoch,
    successors: &[ReplicaKey],
    endpoint: Option<Endpoint>,
    sender: &RequestSender,
) -> EndQuorumEpochRequest {
    let candidate = |key: &ReplicaKey| end::ReplicaInfo {
        candidate_id: key.id.0,
        candidate_directory_id: key.directory.0,
    };
    let partition = end::PartitionData {
        partition_index: 0,
        leader_id: sender.key.id.0,
        leader_epoch: epoch.0,
        preferred_successors: successors.iter().map(|key| key.id.0).collect(),
        preferred_candidates: successors.iter().map(candidate).collect(),
    };
    let endpoints = endpoint.map(|Endpoint { name, host, port }| end::LeaderEndpoint { name, host, port });
    EndQuorumEpochRequest {
        cluster_id: Some(sender.cluster_id.clone()),
        topics: vec![end::TopicData { topic_name: TOPIC.to_owned(), partitions: vec![partition] }],
        leader_endpoints: endpoints.into_iter().collect(),
    }
}

impl InboundRequest {
    /// Returns an inbound request without fetch limits.
    fn without_limits(body: RaftRequest, id: i32, directory: base::uuid::Uuid) -> Self {
        let key = ReplicaKey::new(NodeId(id), DirectoryId(directory));
        Self { body, key, max_wait_ms: 0, max_bytes: 0 }
    }

    /// Validates and converts a Vote request.
    ///
    /// # Errors
    /// INCONSISTENT_CLUSTER_ID if the cluster id differs. INVALID_REQUEST if the request is not for exactly
    /// the metadata partition, or has an invalid id, epoch or offset.
    pub fn from_vote(request: &vote_request::VoteRequest, cluster_id: &str) -> Result<Self, ErrorCode> {
        check_cluster(request.cluster_id.as_deref(), cluster_id)?;
        let [topic] = &request.topics[..] else { return Err(ErrorCode::INVALID_REQUEST) };
        let [partition] = &topic.partitions[..] else { return Err(ErrorCode::INVALID_REQUEST) };

        let epoch = partition.replica_epoch;
        let last_epoch = partition.last_offset_epoch;
        // A candidate has incremented its epoch past that of its last record; a pre-vote sender has not.
        let has_valid_epochs = if partition.pre_vote { last_epoch <= epoch } else { last_epoch < epoch };
        let is_valid = topic.topic_name == TOPIC
            && partition.partition_index == 0
            && partition.replica_id >= 0
            && last_epoch >= 0
            && partition.last_offset >= 0
            && has_valid_epochs;
        if !is_valid {
            return Err(ErrorCode::INVALID_REQUEST);
        }

        let vote = VoteRequest {
            epoch: LeaderEpoch(epoch),
            voter: voter(request.voter_id, partition.voter_directory_id),
            log_end: Offset(partition.last_offset),
            last_epoch: LeaderEpoch(last_epoch),
            is_pre_vote: partition.pre_vote,
        };
        Ok(Self::without_limits(
            RaftRequest::Vote(vote),
            partition.replica_id,
            partition.replica_directory_id,
        ))
    }

    /// Validates and converts a BeginQuorumEpoch request.
    ///
    /// # Errors
    /// As for [`InboundRequest::from_vote`].
    pub fn from_begin(request: &BeginQuorumEpochRequest, cluster_id: &str) -> Result<Self, ErrorCode> {
        check_cluster(request.cluster_id.as_deref(), cluster_id)?;
        let [topic] = &request.topics[..] else { return Err(ErrorCode::INVALID_REQUEST) };
        let [partition] = &topic.partitions[..] else { return Err(ErrorCode::INVALID_REQUEST) };
        let is_metadata_partition = topic.topic_name == TOPIC && partition.partition_index == 0;
        if !is_metadata_partition || partition.leader_id < 0 || partition.leader_epoch < 0 {
            return Err(ErrorCode::INVALID_REQUEST);
        }

        let endpoint = request.leader_endpoints.first();
        let body = RaftRequest::BeginEpoch {
            epoch: LeaderEpoch(partition.leader_epoch),
            voter: voter(request.voter_id, partition.voter_directory_id),
            endpoint: endpoint.map(|listener| Endpoint {
                name: listener.name.clone(),
                host: listener.host.clone(),
                port: listener.port,
            }),
        };
        Ok(Self::without_limits(body, partition.leader_id, DirectoryId::default().0))
    }

    /// Validates and converts an EndQuorumEpoch request.
    ///
    /// # Errors
    /// As for [`InboundRequest::from_vote`].
    pub fn from_end(request: &EndQuorumEpochRequest, cluster_id: &str) -> Result<Self, ErrorCode> {
        check_cluster(request.cluster_id.as_deref(), cluster_id)?;
        let [topic] = &request.topics[..] else { return Err(ErrorCode::INVALID_REQUEST) };
        let [partition] = &topic.partitions[..] else { return Err(ErrorCode::INVALID_REQUEST) };
        let is_metadata_partition = topic.topic_name == TOPIC && partition.partition_index == 0;
        if !is_metadata_partition || partition.leader_id < 0 || partition.leader_epoch < 0 {
            return Err(ErrorCode::INVALID_REQUEST);
        }

        // Version 1 lists the successors with directory ids as `preferred_candidates`. Version 0 has only their node
        // ids.
        let candidates = partition.preferred_candidates.iter();
        let mut successors: Vec<_> = candidates
            .map(|candidate| {
                ReplicaKey::new(NodeId(candidate.candidate_id), DirectoryId(candidate.candidate_directory_id))
            })
            .collect();
        if successors.is_empty() {
            let ids = partition.preferred_successors.iter();
            successors.extend(ids.map(|id| ReplicaKey::new(NodeId(*id), DirectoryId::default())));
        }

        // A voter lists its default listener first, and only that one is used. The request has no directory id for the
        // leader, so the sender's key gets the default.
        let endpoint = request.leader_endpoints.first();
        let body = RaftRequest::EndEpoch {
            epoch: LeaderEpoch(partition.leader_epoch),
            successors,
            endpoint: endpoint.map(|listener| Endpoint {
                name: listener.name.clone(),
                host: listener.host.clone(),
                port: listener.port,
            }),
        };
        Ok(Self::without_limits(body, partition.leader_id, DirectoryId::default().0))
    }
}

/// Defines the conversions of one election response from and to Kafka's message. The responses to Vote,
/// BeginQuorumEpoch and EndQuorumEpoch differ only in Vote's field `vote_granted`.
macro_rules! response_conversions {
    ($module:ident :: $response:ident, $from:ident, $to:ident, $read:expr $(, $field:ident = $write:expr)?) => {
        impl RaftResponse {
            pub(crate) fn $from(response: $module::$response) -> Result<Self, String> {
                if response.error_code != ErrorCode::NONE {
                    return Ok(Self::refusal(response.error_code));
                }

                let partition = response.topics.into_iter().flat_map(|topic| topic.partitions).next();
                let partition = partition.ok_or("the response lacks the requested partition")?;
                let leader = partition.leader_id;
                let node = response.node_endpoints.into_iter().find(|node| node.node_id == leader);
                let endpoint = node.map(|node| Endpoint { name: String::new(), host: node.host, port: node.port });

                let content = $read(&partition);
                let epoch = partition.leader_epoch;
                Ok(Self { leadership: Leadership::new(partition.error_code, leader, epoch, endpoint), content })
            }

            /// Returns the Kafka response message.
            pub fn $to(self) -> $module::$response {
                let Leadership { code, epoch, leader, endpoint } = self.leadership;
                let partition = $module::PartitionData {
                    partition_index: 0,
                    error_code: code,
                    leader_id: leader.unwrap_or(NodeId::NONE).0,
                    leader_epoch: epoch.0,
                    $($field: $write(&self.content),)?
                };

                let node = leader.zip(endpoint).map(|(id, endpoint)| $module::NodeEndpoint {
                    node_id: id.0,
                    host: endpoint.host,
                    port: endpoint.port,
                });
                let topic =
                    $module::TopicData { topic_name: TOPIC.to_owned(), partitions: vec![partition] };
                $module::$response {
                    topics: vec![topic],
                    node_endpoints: node.into_iter().collect(),
                    ..Default::default()
                }
            }
        }
    };
}

response_conversions!(
    vote_response::VoteResponse,
    from_vote,
    to_vote,
    |partition: &vote_response::PartitionData| Payload::Vote(partition.vote_granted),
    vote_granted = |content: &Payload| *content == Payload::Vote(true)
);
response_conversions!(begin_response::BeginQuorumEpochResponse, from_begin, to_begin, |_| Payload::Nothing);
response_conversions!(end_response::EndQuorumEpochResponse, from_end, to_end, |_| Payload::Nothing);

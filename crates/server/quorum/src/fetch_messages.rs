//! The requests ([`RaftRequest`]) and responses ([`RaftResponse`]) between replicas of the metadata log, and their
//! conversion from and to Kafka's Fetch and FetchSnapshot messages.
//!
//! Every message is for the single partition `__cluster_metadata-0`. Inbound requests for any other partition are
//! rejected.

use base::error_code::ErrorCode;
use base::ids::{DirectoryId, LeaderEpoch, NodeId, Offset, TopicId};
use bytes::Bytes;
use protocol::messages::{fetch_request, fetch_response, fetch_snapshot_request, fetch_snapshot_response};
use protocol::request::{Request, Response};
use wire::piece::Piece;

use crate::snapshot::SnapshotId;
use crate::vote::VoteRequest;
use crate::voters::{Endpoint, ReplicaKey, Voter};
use crate::{election_messages, voter_change_messages};

/// The name of the metadata log's topic.
pub const TOPIC: &str = "__cluster_metadata";

/// A Raft request from one replica to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RaftRequest {
    /// Fetch: requests the batches from `offset` on.
    Fetch {
        /// The sender's current leader epoch.
        epoch: LeaderEpoch,
        /// The fetch offset, which is the sender's log end offset.
        offset: Offset,
        /// The epoch of the sender's last record.
        last_epoch: LeaderEpoch,
        /// The sender's high watermark. The leader responds at once if its own high watermark is higher.
        high_watermark: Option<Offset>,
    },
    /// FetchSnapshot: requests the bytes of a snapshot from `position` on.
    Snapshot {
        /// The sender's current leader epoch.
        epoch: LeaderEpoch,
        /// The snapshot to fetch.
        id: SnapshotId,
        /// The number of bytes that the sender already has.
        position: u64,
    },
    /// Vote: requests a vote or a pre-vote.
    Vote(VoteRequest),
    /// BeginQuorumEpoch: the sender is the leader of `epoch`.
    BeginEpoch {
        /// The sender's leader epoch.
        epoch: LeaderEpoch,
        /// The intended recipient, if the request names one.
        voter: Option<ReplicaKey>,
        /// The leader's endpoint, if the request includes it.
        endpoint: Option<Endpoint>,
    },
    /// EndQuorumEpoch: the sender has resigned as the leader of `epoch`.
    EndEpoch {
        /// The epoch that ends.
        epoch: LeaderEpoch,
        /// The preferred candidates, most up to date first.
        successors: Vec<ReplicaKey>,
        /// The resigned leader's endpoint, if the request includes it.
        endpoint: Option<Endpoint>,
    },
    /// ApiVersions: requests the recipient's supported `kraft.version` range.
    Versions,
    /// AddRaftVoter: the sender asks to become a voter.
    AddVoter(Voter),
    /// RemoveRaftVoter: removes a voter from the voter set.
    RemoveVoter(ReplicaKey),
    /// UpdateRaftVoter: a voter reports its endpoints and supported `kraft.version` range.
    UpdateVoter {
        /// The sender's current leader epoch.
        epoch: LeaderEpoch,
        /// The sender's key, endpoints and version range.
        voter: Voter,
    },
}

/// The sender's identity and fetch limits, added to each outbound request.
#[derive(Clone, Debug)]
pub struct RequestSender {
    /// The cluster id. A recipient in another cluster rejects the request.
    pub cluster_id: String,
    /// The sender's replica key.
    pub key: ReplicaKey,
    /// How long the leader may delay a Fetch that has no new data, in ms.
    pub max_wait_ms: i32,
    /// `controller.quorum.fetch.max.bytes`.
    pub max_bytes: i32,
}

/// The error code and current leader that every response carries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leadership {
    /// The response's error code.
    pub code: ErrorCode,
    /// The responder's current epoch.
    pub epoch: LeaderEpoch,
    /// The leader of that epoch, if the responder knows it.
    pub leader: Option<NodeId>,
    /// The leader's endpoint, if the response includes it.
    pub endpoint: Option<Endpoint>,
}

/// The response to a [`RaftRequest`].
#[derive(Clone, Debug, PartialEq)]
pub struct RaftResponse {
    /// The error code and the current leader.
    pub leadership: Leadership,
    /// The response body, which is empty on an error.
    pub content: Payload,
}

/// The body of a response.
#[derive(Clone, Debug, PartialEq)]
pub enum Payload {
    /// No body.
    Nothing,
    /// Fetched batches. The last one may be incomplete.
    Batches {
        /// The batches.
        bytes: Bytes,
        /// The leader's high watermark, if it has established one.
        high_watermark: Option<Offset>,
    },
    /// The diverging epoch: the follower must truncate its log.
    Diverges {
        /// The largest epoch in the leader's log that does not exceed the last fetched epoch.
        epoch: LeaderEpoch,
        /// The end offset of that epoch in the leader's log.
        end: Offset,
    },
    /// The fetch offset precedes the leader's log: the follower must fetch this snapshot.
    FetchSnapshot(SnapshotId),
    /// A chunk of a snapshot.
    SnapshotChunk {
        /// The snapshot's id.
        id: SnapshotId,
        /// The snapshot's total size in bytes.
        size: u64,
        /// The chunk's byte position in the snapshot.
        position: u64,
        /// The chunk.
        bytes: Bytes,
    },
    /// Whether the vote is granted.
    Vote(bool),
    /// The minimum and maximum supported `kraft.version`.
    Versions((i16, i16)),
}

impl RaftRequest {
    /// Returns the Kafka request message.
    pub fn to_request(self, sender: &RequestSender) -> Request {
        match self {
            Self::Fetch { epoch, offset, last_epoch, high_watermark } => {
                Request::Fetch(new_fetch_request(epoch, offset, last_epoch, high_watermark, sender))
            }
            Self::Snapshot { epoch, id, position } => {
                Request::FetchSnapshot(new_fetch_snapshot_request(epoch, id, position, sender))
            }
            Self::Vote(vote) => Request::Vote(election_messages::vote_request(vote, sender)),
            Self::BeginEpoch { epoch, voter, endpoint } => {
                Request::BeginQuorumEpoch(election_messages::begin_request(epoch, voter, endpoint, sender))
            }
            Self::EndEpoch { epoch, successors, endpoint } => {
                Request::EndQuorumEpoch(election_messages::end_request(epoch, &successors, endpoint, sender))
            }
            Self::Versions => Request::ApiVersions(voter_change_messages::versions_request()),
            Self::AddVoter(voter) => Request::AddRaftVoter(voter_change_messages::add_request(voter, sender)),
            Self::RemoveVoter(key) => {
                Request::RemoveRaftVoter(voter_change_messages::remove_request(key, sender))
            }
            Self::UpdateVoter { epoch, voter } => {
                Request::UpdateRaftVoter(voter_change_messages::update_request(epoch, voter, sender))
            }
        }
    }
}

/// Builds the Fetch for the records from `offset` on. `epoch` is the sender's current leader epoch, and `last_epoch`
/// the epoch of its last record. An unknown `high_watermark` is sent as -1.
fn new_fetch_request(
    epoch: LeaderEpoch,
    offset: Offset,
    last_epoch: LeaderEpoch,
    high_watermark: Option<Offset>,
    sender: &RequestSender,
) -> fetch_request::FetchRequest {
    // The size of the response is limited by the request's `max_bytes` below. `partition_max_bytes` is not used.
    let partition = fetch_request::FetchPartition {
        partition: 0,
        current_leader_epoch: epoch.0,
        fetch_offset: offset.0,
        last_fetched_epoch: last_epoch.0,
        log_start_offset: -1,
        partition_max_bytes: 0,
        replica_directory_id: sender.key.directory.0,
        high_watermark: high_watermark.map_or(-1, |offset| offset.0),
    };
    let topic = fetch_request::FetchTopic {
        topic: TOPIC.to_owned(),
        topic_id: TopicId::METADATA.0,
        partitions: vec![partition],
    };

    let replica_state = fetch_request::ReplicaState { replica_id: sender.key.id.0, ..Default::default() };
    fetch_request::FetchRequest {
        cluster_id: Some(sender.cluster_id.clone()),
        replica_state,
        max_wait_ms: sender.max_wait_ms,
        min_bytes: 0,
        max_bytes: sender.max_bytes,
        topics: vec![topic],
        ..Default::default()
    }
}

fn new_fetch_snapshot_request(
    epoch: LeaderEpoch,
    id: SnapshotId,
    position: u64,
    sender: &RequestSender,
) -> fetch_snapshot_request::FetchSnapshotRequest {
    let partition = fetch_snapshot_request::PartitionSnapshot {
        partition: 0,
        current_leader_epoch: epoch.0,
        snapshot_id: fetch_snapshot_request::SnapshotId { end_offset: id.end_offset.0, epoch: id.epoch.0 },
        position: i64::try_from(position).unwrap_or(i64::MAX),
        replica_directory_id: sender.key.directory.0,
    };
    let topic = fetch_snapshot_request::TopicSnapshot { name: TOPIC.to_owned(), partitions: vec![partition] };

    fetch_snapshot_request::FetchSnapshotRequest {
        cluster_id: Some(sender.cluster_id.clone()),
        replica_id: sender.key.id.0,
        max_bytes: sender.max_bytes,
        topics: vec![topic],
    }
}

impl RaftResponse {
    /// Converts a Kafka response message.
    ///
    /// # Errors
    /// The response is malformed, or is not for a Raft request.
    pub fn from_response(response: Response) -> Result<Self, String> {
        match response {
            Response::Fetch(response) => Self::from_fetch(response),
            Response::FetchSnapshot(response) => Self::from_snapshot(response),
            Response::Vote(response) => Self::from_vote(response),
            Response::BeginQuorumEpoch(response) => Self::from_begin(response),
            Response::EndQuorumEpoch(response) => Self::from_end(response),
            Response::ApiVersions(response) => Ok(voter_change_messages::read_versions(&response)),
            Response::AddRaftVoter(response) => Ok(Self::refusal(response.error_code)),
            Response::RemoveRaftVoter(response) => Ok(Self::refusal(response.error_code)),
            Response::UpdateRaftVoter(response) => Ok(voter_change_messages::read_update_response(response)),
            other => Err(format!("{} is not a Raft response", other.api_key())),
        }
    }

    /// Converts a Fetch response. The error says why the response is malformed.
    fn from_fetch(response: fetch_response::FetchResponse) -> Result<Self, String> {
        if response.error_code != ErrorCode::NONE {
            return Ok(Self::refusal(response.error_code));
        }

        let mut topics = response.responses;
        let partition = topics.pop().and_then(|mut topic| topic.partitions.pop());
        let partition = partition.ok_or("the response lacks the requested partition")?;

        let leader = partition.current_leader;
        let endpoints = response.node_endpoints.iter();
        let endpoint = endpoints.filter(|node| node.node_id == leader.leader_id).find_map(|node| {
            let port = u16::try_from(node.port).ok()?;
            Some(Endpoint { name: String::new(), host: node.host.clone(), port })
        });

        // The diverging epoch and the snapshot id are optional. Their fields are -1 when they are absent.
        let code = partition.error_code;
        let diverging = partition.diverging_epoch;
        let snapshot = partition.snapshot_id;
        let content = if code != ErrorCode::NONE {
            Payload::Nothing
        } else if diverging.epoch >= 0 || diverging.end_offset >= 0 {
            Payload::Diverges { epoch: LeaderEpoch(diverging.epoch), end: Offset(diverging.end_offset) }
        } else if snapshot.end_offset >= 0 || snapshot.epoch >= 0 {
            Payload::FetchSnapshot(SnapshotId {
                end_offset: Offset(snapshot.end_offset),
                epoch: LeaderEpoch(snapshot.epoch),
            })
        } else {
            let bytes = partition.records.as_ref().map_or(Ok(Bytes::new()), Piece::to_bytes);
            let bytes = bytes.map_err(|error| error.to_string())?;
            let high_watermark = (partition.high_watermark >= 0).then_some(Offset(partition.high_watermark));
            Payload::Batches { bytes, high_watermark }
        };

        Ok(Self {
            leadership: Leadership::new(code, leader.leader_id, leader.leader_epoch, endpoint),
            content,
        })
    }

    /// Converts a FetchSnapshot response. The error says why the response is malformed.
    fn from_snapshot(response: fetch_snapshot_response::FetchSnapshotResponse) -> Result<Self, String> {
        if response.error_code != ErrorCode::NONE {
            return Ok(Self::refusal(response.error_code));
        }

        let mut topics = response.topics;
        let partition = topics.pop().and_then(|mut topic| topic.partitions.pop());
        let partition = partition.ok_or("the response lacks the requested partition")?;

        let leader = partition.current_leader;
        let endpoints = response.node_endpoints.iter().filter(|node| node.node_id == leader.leader_id);
        let endpoint = endpoints
            .map(|node| Endpoint { name: String::new(), host: node.host.clone(), port: node.port })
            .next();

        let code = partition.error_code;
        let content = match code {
            ErrorCode::NONE => Payload::SnapshotChunk {
                id: SnapshotId {
                    end_offset: Offset(partition.snapshot_id.end_offset),
                    epoch: LeaderEpoch(partition.snapshot_id.epoch),
                },
                size: u64::try_from(partition.size).map_err(|_| "a snapshot of negative size")?,
                position: u64::try_from(partition.position).map_err(|_| "a negative position")?,
                bytes: partition.unaligned_records.to_bytes().map_err(|error| error.to_string())?,
            },
            _ => Payload::Nothing,
        };

        Ok(Self {
            leadership: Leadership::new(code, leader.leader_id, leader.leader_epoch, endpoint),
            content,
        })
    }

    /// Returns a response with only an error code, and no leader or epoch.
    pub fn refusal(code: ErrorCode) -> Self {
        Self { leadership: Leadership::new(code, -1, -1, None), content: Payload::Nothing }
    }
}

impl Leadership {
    pub(crate) fn new(code: ErrorCode, leader: i32, epoch: i32, endpoint: Option<Endpoint>) -> Self {
        Self { code, epoch: LeaderEpoch(epoch), leader: (leader >= 0).then_some(NodeId(leader)), endpoint }
    }
}

/// A validated inbound request from another replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InboundRequest {
    /// The request.
    pub body: RaftRequest,
    /// The sender's replica key.
    pub key: ReplicaKey,
    /// How long the response may be delayed, in ms.
    pub max_wait_ms: i32,
    /// The maximum response size in bytes.
    pub max_bytes: usize,
}

impl InboundRequest {
    /// Validates and converts a Fetch request.
    ///
    /// # Errors
    /// INCONSISTENT_CLUSTER_ID if the cluster id differs. INVALID_REQUEST if the request is not for exactly
    /// the metadata partition, or has a negative offset, epoch or wait time.
    pub fn from_fetch(request: &fetch_request::FetchRequest, cluster_id: &str) -> Result<Self, ErrorCode> {
        check_cluster(request.cluster_id.as_deref(), cluster_id)?;
        let [topic] = &request.topics[..] else { return Err(ErrorCode::INVALID_REQUEST) };
        let [partition] = &topic.partitions[..] else { return Err(ErrorCode::INVALID_REQUEST) };

        let is_metadata_partition = TopicId(topic.topic_id) == TopicId::METADATA || topic.topic == TOPIC;
        let is_valid = request.max_wait_ms >= 0
            && partition.partition == 0
            && partition.fetch_offset >= 0
            && partition.last_fetched_epoch >= 0
            && partition.current_leader_epoch >= 0;
        if !is_metadata_partition || !is_valid {
            return Err(ErrorCode::INVALID_REQUEST);
        }

        // The sender's id is in one of two fields, depending on the request's version. The other field is -1.
        let id = request.replica_id.max(request.replica_state.replica_id);
        let known = |offset: i64| (0..i64::MAX).contains(&offset).then_some(Offset(offset));
        Ok(Self {
            body: RaftRequest::Fetch {
                epoch: LeaderEpoch(partition.current_leader_epoch),
                offset: Offset(partition.fetch_offset),
                last_epoch: LeaderEpoch(partition.last_fetched_epoch),
                // `i64::MAX` means that the sender omitted its high watermark. That value is never below the leader's
                // high watermark, so it never causes an early response.
                high_watermark: match partition.high_watermark {
                    i64::MAX => Some(Offset(i64::MAX)),
                    offset => known(offset),
                },
            },
            key: ReplicaKey::new(NodeId(id), DirectoryId(partition.replica_directory_id)),
            max_wait_ms: request.max_wait_ms,
            max_bytes: usize::try_from(request.max_bytes).unwrap_or(0),
        })
    }

    /// Validates and converts a FetchSnapshot request.
    ///
    /// # Errors
    /// INCONSISTENT_CLUSTER_ID if the cluster id differs, INVALID_REQUEST unless there is exactly one
    /// partition, UNKNOWN_TOPIC_OR_PARTITION for another partition, and POSITION_OUT_OF_RANGE for a negative
    /// position.
    pub fn from_snapshot(
        request: &fetch_snapshot_request::FetchSnapshotRequest,
        cluster_id: &str,
    ) -> Result<Self, ErrorCode> {
        check_cluster(request.cluster_id.as_deref(), cluster_id)?;
        let [topic] = &request.topics[..] else { return Err(ErrorCode::INVALID_REQUEST) };
        let [partition] = &topic.partitions[..] else { return Err(ErrorCode::INVALID_REQUEST) };
        if topic.name != TOPIC || partition.partition != 0 {
            return Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        }

        let id = &partition.snapshot_id;
        Ok(Self {
            body: RaftRequest::Snapshot {
                epoch: LeaderEpoch(partition.current_leader_epoch),
                id: SnapshotId { end_offset: Offset(id.end_offset), epoch: LeaderEpoch(id.epoch) },
                position: u64::try_from(partition.position).map_err(|_| ErrorCode::POSITION_OUT_OF_RANGE)?,
            },
            key: ReplicaKey::new(NodeId(request.replica_id), DirectoryId(partition.replica_directory_id)),
            max_wait_ms: 0,
            max_bytes: usize::try_from(request.max_bytes).unwrap_or(0),
        })
    }
}

/// Rejects a request from another cluster. A request without a cluster id is accepted.
pub(crate) fn check_cluster(theirs: Option<&str>, ours: &str) -> Result<(), ErrorCode> {
    match theirs {
        Some(theirs) if theirs != ours => Err(ErrorCode::INCONSISTENT_CLUSTER_ID),
        _ => Ok(()),
    }
}

impl RaftResponse {
    /// Returns the Kafka Fetch response.
    pub fn to_fetch(self) -> fetch_response::FetchResponse {
        let Leadership { code, epoch, leader, endpoint } = self.leadership;
        let mut partition = fetch_response::PartitionData {
            error_code: code,
            high_watermark: -1,
            current_leader: fetch_response::LeaderIdAndEpoch {
                leader_id: leader.unwrap_or(NodeId::NONE).0,
                leader_epoch: epoch.0,
            },
            records: Some(Piece::default()),
            ..Default::default()
        };

        match self.content {
            // A Fetch response has no fields for these payloads.
            Payload::Nothing | Payload::SnapshotChunk { .. } | Payload::Vote(_) | Payload::Versions(_) => {}
            Payload::Batches { bytes, high_watermark } => {
                partition.high_watermark = high_watermark.map_or(-1, |offset| offset.0);
                partition.records = Some(Piece::Memory(bytes));
            }
            Payload::Diverges { epoch, end } => {
                partition.diverging_epoch =
                    fetch_response::EpochEndOffset { epoch: epoch.0, end_offset: end.0 };
            }
            Payload::FetchSnapshot(id) => {
                partition.snapshot_id =
                    fetch_response::SnapshotId { end_offset: id.end_offset.0, epoch: id.epoch.0 };
            }
        }

        let node_endpoints = leader.zip(endpoint).map(|(id, endpoint)| fetch_response::NodeEndpoint {
            node_id: id.0,
            host: endpoint.host,
            port: i32::from(endpoint.port),
            ..Default::default()
        });
        let topic = fetch_response::FetchableTopicResponse {
            topic: TOPIC.to_owned(),
            topic_id: TopicId::METADATA.0,
            partitions: vec![partition],
        };
        fetch_response::FetchResponse {
            responses: vec![topic],
            node_endpoints: node_endpoints.into_iter().collect(),
            ..Default::default()
        }
    }

    /// Returns the Kafka FetchSnapshot response.
    pub fn to_snapshot(self) -> fetch_snapshot_response::FetchSnapshotResponse {
        let Leadership { code, epoch, leader, endpoint } = self.leadership;
        let mut partition = fetch_snapshot_response::PartitionSnapshot {
            error_code: code,
            current_leader: fetch_snapshot_response::LeaderIdAndEpoch {
                leader_id: leader.unwrap_or(NodeId::NONE).0,
                leader_epoch: epoch.0,
            },
            ..Default::default()
        };

        if let Payload::SnapshotChunk { id, size, position, bytes } = self.content {
            partition.snapshot_id =
                fetch_snapshot_response::SnapshotId { end_offset: id.end_offset.0, epoch: id.epoch.0 };
            partition.size = i64::try_from(size).unwrap_or(i64::MAX);
            partition.position = i64::try_from(position).unwrap_or(i64::MAX);
            partition.unaligned_records = Piece::Memory(bytes);
        }

        let node_endpoints = leader.zip(endpoint).map(|(id, endpoint)| {
            fetch_snapshot_response::NodeEndpoint { node_id: id.0, host: endpoint.host, port: endpoint.port }
        });
        let topic =
            fetch_snapshot_response::TopicSnapshot { name: TOPIC.to_owned(), partitions: vec![partition] };
        fetch_snapshot_response::FetchSnapshotResponse {
            topics: vec![topic],
            node_endpoints: node_endpoints.into_iter().collect(),
            ..Default::default()
        }
    }
}

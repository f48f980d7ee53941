//! Converts the voter change RPCs (KIP-853) from and to Kafka's messages: AddRaftVoter, RemoveRaftVoter,
//! UpdateRaftVoter, and the ApiVersions request that checks a new voter. The rules are in `voter_changes`.

use base::error_code::ErrorCode;
use base::ids::{DirectoryId, LeaderEpoch, NodeId};
use base::refusal::Refusal;
use base::uuid::Uuid;
use protocol::messages::add_raft_voter_request::{self as add, AddRaftVoterRequest};
use protocol::messages::api_versions_request::ApiVersionsRequest;
use protocol::messages::api_versions_response::ApiVersionsResponse;
use protocol::messages::remove_raft_voter_request::RemoveRaftVoterRequest;
use protocol::messages::update_raft_voter_request::{self as update, UpdateRaftVoterRequest};
use protocol::messages::update_raft_voter_response::UpdateRaftVoterResponse;

use crate::fetch_messages::{Leadership, Payload, RaftResponse, RequestSender};
use crate::voter_changes::Change;
use crate::voters::{Endpoint, ReplicaKey, Voter};

/// The feature that selects static (0) or dynamic (1) voters.
const KRAFT_VERSION: &str = "kraft.version";
/// The timeout of the AddRaftVoter request that an auto-joining controller sends, in ms.
const AUTO_JOIN_TIMEOUT_MS: i32 = 30_000;

pub(crate) fn versions_request() -> ApiVersionsRequest {
    ApiVersionsRequest {
        client_software_name: "ottla".to_owned(),
        client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
        ..Default::default()
    }
}

/// Converts an ApiVersions response. A node that omits `kraft.version` supports only level 0.
pub(crate) fn read_versions(response: &ApiVersionsResponse) -> RaftResponse {
    let mut features = response.supported_features.iter();
    let levels = features.find(|feature| feature.name == KRAFT_VERSION);
    let levels = levels.map_or((0, 0), |feature| (feature.min_version, feature.max_version));
    RaftResponse { content: Payload::Versions(levels), ..RaftResponse::refusal(response.error_code) }
}

pub(crate) fn add_request(voter: Voter, sender: &RequestSender) -> AddRaftVoterRequest {
    let listener = |Endpoint { name, host, port }| add::Listener { name, host, port };
    AddRaftVoterRequest {
        cluster_id: Some(sender.cluster_id.clone()),
        timeout_ms: AUTO_JOIN_TIMEOUT_MS,
        voter_id: voter.key.id.0,
        voter_directory_id: voter.key.directory.0,
        listeners: voter.endpoints.into_iter().map(listener).collect(),
        // The sender learns the outcome from the `VotersRecord` that it replicates.
        ack_when_committed: false,
    }
}

pub(crate) fn remove_request(key: ReplicaKey, sender: &RequestSender) -> RemoveRaftVoterRequest {
    RemoveRaftVoterRequest {
        cluster_id: Some(sender.cluster_id.clone()),
        voter_id: key.id.0,
        voter_directory_id: key.directory.0,
    }
}

pub(crate) fn update_request(
    epoch: LeaderEpoch,
    voter: Voter,
    sender: &RequestSender,
) -> UpdateRaftVoterRequest {
    let listener = |Endpoint { name, host, port }| update::Listener { name, host, port };
    UpdateRaftVoterRequest {
        cluster_id: Some(sender.cluster_id.clone()),
        current_leader_epoch: epoch.0,
        voter_id: voter.key.id.0,
        voter_directory_id: voter.key.directory.0,
        listeners: voter.endpoints.into_iter().map(listener).collect(),
        kraft_version_feature: update::KRaftVersionFeature {
            min_supported_version: voter.kraft_versions.0,
            max_supported_version: voter.kraft_versions.1,
        },
    }
}

pub(crate) fn read_update_response(response: UpdateRaftVoterResponse) -> RaftResponse {
    let leader = response.current_leader;
    let port = u16::try_from(leader.port).ok().filter(|port| *port > 0);
    let endpoint = port.map(|port| Endpoint { name: String::new(), host: leader.host, port });
    RaftResponse {
        leadership: Leadership::new(response.error_code, leader.leader_id, leader.leader_epoch, endpoint),
        content: Payload::Nothing,
    }
}

/// Rejects a voter change from another cluster. A request without a cluster id is accepted.
fn check_cluster_id(theirs: Option<&str>, ours: &str) -> Result<(), Refusal> {
    match theirs {
        Some(theirs) if theirs != ours => {
            let message = format!("The given id \"{theirs}\" doesn't match the cluster id \"{ours}\"");
            Err(Refusal::new(ErrorCode::INCONSISTENT_CLUSTER_ID, message))
        }
        _ => Ok(()),
    }
}

/// Validates the voter that a request names. `verb` is the first word of the error message.
fn voter(id: i32, directory: Uuid, verb: &str) -> Result<ReplicaKey, Refusal> {
    if id < 0 || directory == Uuid::ZERO {
        let message = format!("{verb} voter request didn't include a valid voter");
        return Err(Refusal::new(ErrorCode::INVALID_REQUEST, message));
    }
    Ok(ReplicaKey::new(NodeId(id), DirectoryId(directory)))
}

impl Change {
    /// Validates and converts an AddRaftVoter request.
    ///
    /// # Errors
    /// INCONSISTENT_CLUSTER_ID if the cluster id differs, INVALID_REQUEST for an invalid voter or directory
    /// id.
    pub fn from_add(request: &AddRaftVoterRequest, cluster_id: &str) -> Result<Self, Refusal> {
        check_cluster_id(request.cluster_id.as_deref(), cluster_id)?;
        let endpoints = request.listeners.iter().map(|listener| Endpoint {
            name: listener.name.clone(),
            host: listener.host.clone(),
            port: listener.port,
        });
        let key = voter(request.voter_id, request.voter_directory_id, "Add")?;
        Ok(Self::Add {
            voter: Voter { key, endpoints: endpoints.collect(), kraft_versions: (0, 0) },
            timeout_ms: request.timeout_ms.into(),
            waits: request.ack_when_committed,
        })
    }

    /// Validates and converts a RemoveRaftVoter request.
    ///
    /// # Errors
    /// As for [`Change::from_add`].
    pub fn from_remove(request: &RemoveRaftVoterRequest, cluster_id: &str) -> Result<Self, Refusal> {
        check_cluster_id(request.cluster_id.as_deref(), cluster_id)?;
        Ok(Self::Remove(voter(request.voter_id, request.voter_directory_id, "Remove")?))
    }

    /// Validates and converts an UpdateRaftVoter request.
    ///
    /// # Errors
    /// As for [`Change::from_add`].
    pub fn from_update(request: &UpdateRaftVoterRequest, cluster_id: &str) -> Result<Self, Refusal> {
        check_cluster_id(request.cluster_id.as_deref(), cluster_id)?;
        let endpoints = request.listeners.iter().map(|listener| Endpoint {
            name: listener.name.clone(),
            host: listener.host.clone(),
            port: listener.port,
        });
        let levels = &request.kraft_version_feature;
        Ok(Self::Update(Voter {
            key: voter(request.voter_id, request.voter_directory_id, "Update")?,
            endpoints: endpoints.collect(),
            kraft_versions: (levels.min_supported_version, levels.max_supported_version),
        }))
    }
}

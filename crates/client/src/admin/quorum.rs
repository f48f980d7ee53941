//! Describes the KRaft metadata quorum, changes its voters, and unregisters brokers.

use base::ids::{DirectoryId, LeaderEpoch, NodeId, Offset};
use protocol::messages::add_raft_voter_request::{AddRaftVoterRequest, Listener};
use protocol::messages::describe_quorum_request::{self, DescribeQuorumRequest};
use protocol::messages::describe_quorum_response::ReplicaState;
use protocol::messages::remove_raft_voter_request::RemoveRaftVoterRequest;
use protocol::messages::unregister_broker_request::UnregisterBrokerRequest;
use protocol::messages::unregister_controller_request::UnregisterControllerRequest;

use super::Admin;
use crate::error::{Error, Result};

/// The topic of the metadata log.
const TOPIC: &str = "__cluster_metadata";

/// The state of the metadata quorum, as its leader reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumDescription {
    /// The active controller.
    pub leader: NodeId,
    /// The leader epoch.
    pub epoch: LeaderEpoch,
    /// The high watermark of the metadata log.
    pub high_watermark: Offset,
    /// The voters.
    pub voters: Vec<QuorumReplica>,
    /// The observers, which replicate the log without voting.
    pub observers: Vec<QuorumReplica>,
}

/// One replica of the metadata log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumReplica {
    /// The replica's node ID.
    pub id: NodeId,
    /// The ID of the directory that holds the log; zero if unknown.
    pub directory: DirectoryId,
    /// The log end offset; -1 if unknown.
    pub log_end: Offset,
    /// Time of the replica's last fetch, in ms since the Unix epoch.
    pub last_fetch_ms: Option<i64>,
    /// Time when the replica was last caught up with the leader, in ms since the Unix epoch.
    pub last_caught_up_ms: Option<i64>,
    /// A voter's endpoints. Empty for an observer.
    pub endpoints: Vec<QuorumEndpoint>,
}

/// A voter's endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumEndpoint {
    /// The listener's name.
    pub listener: String,
    /// The host.
    pub host: String,
    /// The port.
    pub port: u16,
}

impl QuorumReplica {
    fn of(state: &ReplicaState, endpoints: Vec<QuorumEndpoint>) -> Self {
        let known = |ms: i64| (ms >= 0).then_some(ms);
        Self {
            id: NodeId(state.replica_id),
            directory: DirectoryId(state.replica_directory_id),
            log_end: Offset(state.log_end_offset),
            last_fetch_ms: known(state.last_fetch_timestamp),
            last_caught_up_ms: known(state.last_caught_up_timestamp),
            endpoints,
        }
    }
}

impl Admin {
    /// Returns the state of the metadata quorum.
    ///
    /// # Errors
    /// If there is no active controller.
    pub async fn describe_quorum(&self) -> Result<QuorumDescription> {
        // The metadata log is partition 0 of its topic, and has no other partition.
        let partition = describe_quorum_request::PartitionData { partition_index: 0 };
        let topic =
            describe_quorum_request::TopicData { topic_name: TOPIC.to_owned(), partitions: vec![partition] };
        let request = DescribeQuorumRequest { topics: vec![topic] };

        let response = self.cluster.retry("describing the metadata quorum", || async {
            let response = self.cluster.call_any(&request).await?;
            Error::check(response.error_code, response.error_message.clone())?;
            let partition = response.topics.first().and_then(|topic| topic.partitions.first());
            let partition =
                partition.ok_or_else(|| Error::Corrupt("the server left out the log".to_owned()))?;
            Error::check(partition.error_code, partition.error_message.clone())?;
            Ok((partition.clone(), response.nodes))
        });
        let (partition, nodes) = response.await?;

        let endpoints = |id: i32| {
            let listeners = nodes.iter().filter(|node| node.node_id == id).flat_map(|node| &node.listeners);
            let endpoint =
                |listener: &protocol::messages::describe_quorum_response::Listener| QuorumEndpoint {
                    listener: listener.name.clone(),
                    host: listener.host.clone(),
                    port: listener.port,
                };
            listeners.map(endpoint).collect()
        };

        // Only voters are given endpoints. Observers get an empty list.
        let voters = partition.current_voters.iter();
        Ok(QuorumDescription {
            leader: NodeId(partition.leader_id),
            epoch: LeaderEpoch(partition.leader_epoch),
            high_watermark: Offset(partition.high_watermark),
            voters: voters.map(|state| QuorumReplica::of(state, endpoints(state.replica_id))).collect(),
            observers: partition.observers.iter().map(|state| QuorumReplica::of(state, Vec::new())).collect(),
        })
    }

    /// Adds a controller to the voter set (KIP-853), in a single attempt.
    ///
    /// # Errors
    /// If the controller is already a voter, does not respond, or has not caught up.
    pub async fn add_voter(
        &self,
        id: NodeId,
        directory: DirectoryId,
        endpoints: &[QuorumEndpoint],
    ) -> Result<()> {
        let listener = |endpoint: &QuorumEndpoint| Listener {
            name: endpoint.listener.clone(),
            host: endpoint.host.clone(),
            port: endpoint.port,
        };
        let request = AddRaftVoterRequest {
            cluster_id: None,
            timeout_ms: i32::try_from(self.cluster.options().api_timeout.as_millis()).unwrap_or(i32::MAX),
            voter_id: id.0,
            voter_directory_id: directory.0,
            listeners: endpoints.iter().map(listener).collect(),
            ack_when_committed: true,
        };
        let response = self.cluster.call_any(&request).await?;
        Error::check(response.error_code, response.error_message)
    }

    /// Removes a voter from the voter set (KIP-853), in a single attempt.
    ///
    /// # Errors
    /// If there is no such voter.
    pub async fn remove_voter(&self, id: NodeId, directory: DirectoryId) -> Result<()> {
        let request =
            RemoveRaftVoterRequest { cluster_id: None, voter_id: id.0, voter_directory_id: directory.0 };
        let response = self.cluster.call_any(&request).await?;
        Error::check(response.error_code, response.error_message)
    }

    /// Removes the registration of a controller that has left the quorum (KIP-1312), in a single attempt.
    ///
    /// # Errors
    /// If the controller is not registered or is the active one, or if `metadata.version` is below 4.4-IV2.
    pub async fn unregister_controller(&self, id: NodeId) -> Result<()> {
        let response = self.cluster.call_any(&UnregisterControllerRequest { controller_id: id.0 }).await?;
        Error::check(response.error_code, response.error_message)
    }

    /// Removes the registration of a decommissioned broker, in a single attempt.
    ///
    /// # Errors
    /// If there is no such broker.
    pub async fn unregister_broker(&self, id: NodeId) -> Result<()> {
        let response = self.cluster.call_any(&UnregisterBrokerRequest { broker_id: id.0 }).await?;
        Error::check(response.error_code, response.error_message)
    }
}

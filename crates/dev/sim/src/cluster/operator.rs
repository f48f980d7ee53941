//! A simulated operator that changes the cluster during faults: reassigns partitions, elects preferred
//! leaders, and adds and removes voters.
//!
//! Its random changes never weaken a guarantee: no unclean election, and no fewer replicas than
//! `min.insync.replicas`.

use base::error_code::ErrorCode;
use bytes::Bytes;
use metadata::image::Image;
use protocol::api::ApiKey;
use protocol::messages::add_raft_voter_request::{AddRaftVoterRequest, Listener};
use protocol::messages::add_raft_voter_response::AddRaftVoterResponse;
use protocol::messages::alter_partition_reassignments_request::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use protocol::messages::alter_partition_reassignments_response::AlterPartitionReassignmentsResponse;
use protocol::messages::elect_leaders_request::ElectLeadersRequest;
use protocol::messages::remove_raft_voter_request::RemoveRaftVoterRequest;
use protocol::messages::remove_raft_voter_response::RemoveRaftVoterResponse;
use protocol::request::Request;
use quorum::Endpoint;
use wire::reader::Reader;

use super::Counts;
use super::client::{frame, frame_from, read};
use super::machine::Machine;
use super::plan::{Plan, voter};
use crate::network::ConnectionId;
use crate::random::Random;

const REASSIGN: (ApiKey, i16) = (ApiKey::ALTER_PARTITION_REASSIGNMENTS, 0);
const ELECT: (ApiKey, i16) = (ApiKey::ELECT_LEADERS, 2);
const ADD_VOTER: (ApiKey, i16) = (ApiKey::ADD_RAFT_VOTER, 0);
const REMOVE_VOTER: (ApiKey, i16) = (ApiKey::REMOVE_RAFT_VOTER, 0);
pub(super) const TIMEOUT_MS: i32 = 5_000;

/// The operator. It does not wait for one change to finish before it requests the next.
pub(super) struct Operator {
    random: Random,
    /// The requests in flight: their machine, connection and API.
    asked: Vec<(usize, ConnectionId, (ApiKey, i16))>,
}

/// An encoded admin request, and its description for the transcript.
pub(super) struct Order {
    api: (ApiKey, i16),
    frame: Bytes,
    words: String,
}

impl Order {
    /// Reassigns a partition to these replicas, or cancels its reassignment for `None`.
    pub(super) fn reassign(topic: &str, partition_index: i32, replicas: Option<Vec<i32>>) -> Self {
        let words = format!("move {topic}-{partition_index} to {replicas:?}");
        let partitions = vec![ReassignablePartition { partition_index, replicas }];
        let topics = vec![ReassignableTopic { name: topic.to_owned(), partitions }];
        let request =
            AlterPartitionReassignmentsRequest { timeout_ms: TIMEOUT_MS, topics, ..Default::default() };
        Self { api: REASSIGN, frame: frame(REASSIGN, &request), words }
    }

    /// Encodes a request with the only client id that may produce to internal topics.
    pub(super) fn new(request: &Request, version: i16, words: String) -> Self {
        Self {
            api: (request.api_key(), version),
            frame: frame_from("__admin_client", version, request),
            words,
        }
    }
}

impl Operator {
    pub(super) fn new(random: Random) -> Self {
        Self { random, asked: Vec::new() }
    }

    /// At random, sends a broker a change that is based on that broker's metadata. Returns its description.
    pub(super) fn ask(&mut self, plan: &Plan, machines: &mut [Machine]) -> Option<String> {
        if !self.random.chance(1, plan.change_every?) {
            return None;
        }
        let to = Machine::any_broker(machines, &mut self.random);
        let order = if plan.has_dynamic_voters && self.random.chance(2, 3) {
            self.change_voters(plan)
        } else if self.random.chance(1, 4) {
            let request =
                ElectLeadersRequest { topic_partitions: None, timeout_ms: TIMEOUT_MS, ..Default::default() };
            Order { api: ELECT, frame: frame(ELECT, &request), words: "elect preferred leaders".to_owned() }
        } else {
            self.reassign(plan, &*machines[to].image()?)?
        };
        self.send(order, to, machines)
    }

    /// Sends a request to a broker. Returns its description, or `None` if the broker is not listening.
    pub(super) fn send(&mut self, order: Order, to: usize, machines: &mut [Machine]) -> Option<String> {
        let connection = machines[to].network.connect()?;
        machines[to].network.send(connection, order.frame);
        self.asked.push((to, connection, order.api));
        Some(order.words)
    }

    /// Collects the responses that have arrived, and counts the successful changes.
    pub(super) fn hear(&mut self, machines: &mut [Machine], counts: &mut Counts) {
        self.asked.retain(|&(to, connection, api)| {
            let network = &mut machines[to].network;
            if !network.readable(connection) {
                return true;
            }
            if let Some(body) = network.receive(connection) {
                count(api, &mut Reader::new(body), counts);
            }
            network.close_by_client(connection);
            false
        });
    }

    fn change_voters(&mut self, plan: &Plan) -> Order {
        let voter = voter(*self.random.pick(&plan.controller_places().collect::<Vec<_>>()));
        let (voter_id, voter_directory_id) = (voter.key.id.0, voter.key.directory.0);
        if self.random.chance(2, 5) {
            let request = RemoveRaftVoterRequest { cluster_id: None, voter_id, voter_directory_id };
            let words = format!("remove voter {voter_id}");
            return Order { api: REMOVE_VOTER, frame: frame(REMOVE_VOTER, &request), words };
        }
        let listener = |Endpoint { name, host, port }| Listener { name, host, port };
        let request = AddRaftVoterRequest {
            cluster_id: None,
            timeout_ms: TIMEOUT_MS,
            voter_id,
            voter_directory_id,
            listeners: voter.endpoints.into_iter().map(listener).collect(),
            ack_when_committed: true,
        };
        Order { api: ADD_VOTER, frame: frame(ADD_VOTER, &request), words: format!("add voter {voter_id}") }
    }

    /// Reassigns a random partition to two or three random brokers, or cancels its reassignment.
    fn reassign(&mut self, plan: &Plan, image: &Image) -> Option<Order> {
        let all = image.topics().flat_map(|topic| topic.partitions.iter().map(move |one| (topic, one)));
        let (topic, (index, partition)) =
            { all }.nth(self.random.below(image.partition_count().max(1) as u64) as usize)?;
        // Cancelling removes replicas, which could leave the only copy on the weak machine.
        let cancels =
            plan.weak.is_none() && !partition.adding_replicas.is_empty() && self.random.chance(1, 2);
        let mut brokers: Vec<i32> = (1..=plan.brokers as i32).collect();
        let factor = self.random.range(2, 3);
        let draw = |_| brokers.remove(self.random.below(brokers.len() as u64) as usize);
        let replicas = (!cancels).then(|| (0..factor).map(draw).collect::<Vec<_>>());
        Some(Order::reassign(&topic.name, index.0, replicas))
    }
}

fn count(api: (ApiKey, i16), body: &mut Reader, counts: &mut Counts) {
    let made = |code| u64::from(code == ErrorCode::NONE);
    match api {
        ADD_VOTER => counts.voter_changes += made(read::<AddRaftVoterResponse>(body, api).error_code),
        REMOVE_VOTER => counts.voter_changes += made(read::<RemoveRaftVoterResponse>(body, api).error_code),
        REASSIGN => {
            let topics = read::<AlterPartitionReassignmentsResponse>(body, api).responses;
            let partitions = topics.iter().flat_map(|topic| &topic.partitions);
            counts.reassignments += partitions.map(|partition| made(partition.error_code)).sum::<u64>();
        }
        _ => {}
    }
}

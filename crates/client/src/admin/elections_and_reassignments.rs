//! Leader elections and partition reassignments.

use std::collections::BTreeMap;

use base::error_code::ErrorCode;
use base::ids::NodeId;
use protocol::messages::alter_partition_reassignments_request::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use protocol::messages::elect_leaders_request::{ElectLeadersRequest, TopicPartitions};
use protocol::messages::list_partition_reassignments_request::ListPartitionReassignmentsRequest;

use super::Admin;
use crate::error::{Error, Result};
use crate::record::TopicPartition;

/// The type of a leader election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ElectionType {
    /// Elects the first replica of the assignment, if it is in the ISR.
    Preferred,
    /// Elects any live replica for a partition without a leader. Records may be lost.
    Unclean,
}

/// A partition reassignment in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reassignment {
    /// The current replicas, including those being added and removed.
    pub replicas: Vec<NodeId>,
    /// The replicas being added.
    pub adding: Vec<NodeId>,
    /// The replicas being removed.
    pub removing: Vec<NodeId>,
}

/// One result for each partition.
type Results = Vec<(TopicPartition, Result<()>)>;

impl Admin {
    /// Triggers leader elections for `partitions`, or for all eligible partitions if `None`. Returns a result
    /// per partition, sorted.
    ///
    /// # Errors
    /// If the controller does not respond in time or rejects the whole request.
    pub async fn elect_leaders(
        &self,
        election: ElectionType,
        partitions: Option<&[TopicPartition]>,
    ) -> Result<Results> {
        let by_topic = partitions.map(|partitions| {
            let topics = partitions.chunk_by(|partition, next| partition.topic == next.topic);
            let topic = |partitions: &[TopicPartition]| TopicPartitions {
                topic: partitions[0].topic.to_string(),
                partitions: partitions.iter().map(|partition| partition.partition.0).collect(),
            };
            topics.map(topic).collect()
        });

        // In the protocol, election type 0 is a preferred election and 1 is an unclean one.
        let request = ElectLeadersRequest {
            election_type: i8::from(election == ElectionType::Unclean),
            topic_partitions: by_topic,
            timeout_ms: self.timeout_ms(),
        };

        let response = self.send_to_controller("electing leaders", &request).await?;
        Error::check(response.error_code, None)?;

        let mut results = Results::new();
        for topic in response.replica_election_results {
            results.extend(topic.partition_result.into_iter().map(|row| {
                let partition = TopicPartition::new(topic.topic.as_str(), row.partition_id);
                (partition, Error::check(row.error_code, row.error_message))
            }));
        }
        results.sort_by(|a, b| a.0.cmp(&b.0));
        Ok(results)
    }

    /// Starts reassignments to the target replicas, preferred leader first. A target of `None` cancels the
    /// partition's reassignment. Returns a result per partition, sorted; [`Admin::list_reassignments`] shows
    /// the progress.
    ///
    /// # Errors
    /// If the controller does not respond in time. [`Error::Unsupported`] if `allow_other_factor` is false
    /// and the broker is too old to forbid a change of replication factor.
    pub async fn alter_reassignments(
        &self,
        targets: &BTreeMap<TopicPartition, Option<Vec<NodeId>>>,
        allow_other_factor: bool,
    ) -> Result<Results> {
        // `targets` is sorted, so the partitions of one topic are adjacent.
        let mut topics: Vec<ReassignableTopic> = Vec::new();
        for (partition, replicas) in targets {
            let replicas = replicas.as_ref().map(|replicas| replicas.iter().map(|id| id.0).collect());
            let wanted = ReassignablePartition { partition_index: partition.partition.0, replicas };
            match topics.last_mut().filter(|topic| topic.name == *partition.topic) {
                Some(topic) => topic.partitions.push(wanted),
                None => topics
                    .push(ReassignableTopic { name: partition.topic.to_string(), partitions: vec![wanted] }),
            }
        }
        let request = AlterPartitionReassignmentsRequest {
            timeout_ms: self.timeout_ms(),
            allow_replication_factor_change: allow_other_factor,
            topics,
        };

        let response = self.send_to_controller("reassigning partitions", &request).await?;
        Error::check(response.error_code, response.error_message)?;

        let mut results = Results::new();
        for topic in response.responses {
            results.extend(topic.partitions.into_iter().map(|row| {
                let partition = TopicPartition::new(topic.name.as_str(), row.partition_index);
                (partition, Error::check(row.error_code, row.error_message))
            }));
        }
        results.sort_by(|a, b| a.0.cmp(&b.0));
        Ok(results)
    }

    /// Returns the reassignments in progress.
    ///
    /// # Errors
    /// If the controller does not respond in time.
    pub async fn list_reassignments(&self) -> Result<BTreeMap<TopicPartition, Reassignment>> {
        let request = ListPartitionReassignmentsRequest { timeout_ms: self.timeout_ms(), topics: None };
        let response = self.send_to_controller("listing reassignments", &request).await?;
        Error::check(response.error_code, response.error_message)?;

        let nodes = |ids: Vec<i32>| ids.into_iter().map(NodeId).collect();
        let mut all = BTreeMap::new();
        for topic in response.topics {
            all.extend(topic.partitions.into_iter().map(|row| {
                let reassignment = Reassignment {
                    replicas: nodes(row.replicas),
                    adding: nodes(row.adding_replicas),
                    removing: nodes(row.removing_replicas),
                };
                (TopicPartition::new(topic.name.as_str(), row.partition_index), reassignment)
            }));
        }
        Ok(all)
    }
}

/// Returns whether the error is ELECTION_NOT_NEEDED: the partition already has the leader that the election
/// asked for.
pub fn is_not_needed(error: &Error) -> bool {
    matches!(error, Error::Refused { code: ErrorCode::ELECTION_NOT_NEEDED, .. })
}

//! The state of a cluster's brokers, controllers and partitions, from which the status derives findings.

use std::collections::{BTreeMap, BTreeSet};

use base::ids::NodeId;
use client::TopicPartition;
use client::admin::{QuorumDescription, TopicDescription, TopicPartitionDescription};
use client::cluster::Broker;

/// What a cluster reports about itself.
#[derive(Debug, Default)]
pub struct ClusterState {
    /// The live brokers.
    pub brokers: Vec<Broker>,
    /// The IDs of the live brokers; `None` if the cluster did not respond.
    pub alive: Option<BTreeSet<NodeId>>,
    /// The metadata quorum; `None` if it did not respond.
    pub quorum: Option<QuorumDescription>,
    /// All topics.
    pub topics: Vec<TopicDescription>,
    /// The size of each replica in bytes.
    pub sizes: BTreeMap<(NodeId, TopicPartition), i64>,
}

impl ClusterState {
    /// Returns the partitions of all topics.
    pub fn partitions(&self) -> impl Iterator<Item = &TopicPartitionDescription> {
        self.topics.iter().flat_map(|topic| &topic.partitions)
    }
}

//! Immutable snapshots of cluster metadata: brokers, topics and partition leaders.
//!
//! Invariant: if a topic is cached without an error, no Metadata response or leader hint for the same topic
//! ID lowers a partition's leader epoch (KIP-320). This keeps a lagging broker from restoring a former leader
//! (tests `a_leader_epoch_never_goes_back` and `a_leader_hint_is_applied_only_with_a_newer_epoch`).
//!
//! After a topic-level error, a response is compared with the topic's last error-free metadata, if the topic
//! has an ID (test `leader_epochs_outlast_a_topic_error`). A partition's epoch is forgotten when the topic ID
//! changes, when an error-free response lists the topic without that partition, or after an error for a topic
//! that has no ID.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, NodeId, PartitionIndex, TopicId};
use protocol::messages::metadata_response::{
    MetadataResponse, MetadataResponsePartition, MetadataResponseTopic,
};

use crate::record::TopicPartition;

/// A snapshot of the client's cached cluster metadata.
#[derive(Clone, Debug, Default)]
pub struct Metadata {
    /// Incremented by every update. Local to this client.
    pub version: u64,
    /// The cluster ID.
    pub cluster_id: Option<String>,
    /// The node to send controller requests to.
    pub controller: Option<NodeId>,
    /// The live brokers.
    pub brokers: BTreeMap<NodeId, Broker>,
    /// The topics that this client has requested, by name.
    pub topics: HashMap<Arc<str>, Arc<Topic>>,
}

/// The last error-free metadata of each topic that has an ID.
pub(crate) type LastKnownTopics = HashMap<Arc<str>, Arc<Topic>>;

/// A broker's address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broker {
    /// The broker ID.
    pub id: NodeId,
    /// The advertised host name or address.
    pub host: String,
    /// The advertised port.
    pub port: i32,
    /// The broker's rack (`broker.rack`).
    pub rack: Option<String>,
}

/// A topic's metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    /// The topic name.
    pub name: Arc<str>,
    /// The topic ID; [`TopicId::ZERO`] if the broker does not report it.
    pub id: TopicId,
    /// The topic-level error, or [`ErrorCode::NONE`].
    pub error: ErrorCode,
    /// Whether the topic is internal, like `__consumer_offsets`.
    pub internal: bool,
    /// The partitions, sorted by index.
    pub partitions: Vec<Partition>,
}

/// A partition's metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partition {
    /// The partition index.
    pub index: PartitionIndex,
    /// The partition-level error, or [`ErrorCode::NONE`].
    pub error: ErrorCode,
    /// The leader, if there is one.
    pub leader: Option<NodeId>,
    /// The leader epoch; [`LeaderEpoch::NONE`] if unknown.
    pub leader_epoch: LeaderEpoch,
    /// All replicas; the first is the preferred leader.
    pub replicas: Vec<NodeId>,
    /// The in-sync replicas.
    pub isr: Vec<NodeId>,
    /// Replicas that are offline.
    pub offline_replicas: Vec<NodeId>,
}

impl Broker {
    /// Returns `host:port`, with an IPv6 host in brackets.
    pub fn address(&self) -> String {
        if self.host.contains(':') {
            format!("[{}]:{}", self.host, self.port)
        } else {
            format!("{}:{}", self.host, self.port)
        }
    }
}

impl Topic {
    /// Returns the partition with this index.
    pub fn partition(&self, index: PartitionIndex) -> Option<&Partition> {
        let index = self.partitions.binary_search_by_key(&index, |partition| partition.index).ok()?;
        self.partitions.get(index)
    }
}

impl Metadata {
    /// Returns a partition's metadata, if it is cached.
    pub fn partition(&self, partition: &TopicPartition) -> Option<&Partition> {
        self.topics.get(&partition.topic)?.partition(partition.partition)
    }

    /// Returns a partition's leader, if it is known and is a live broker.
    pub fn leader(&self, partition: &TopicPartition) -> Option<NodeId> {
        self.partition(partition)?.leader.filter(|leader| self.brokers.contains_key(leader))
    }

    /// Returns the name of the cached topic with this ID.
    pub fn name_of(&self, id: TopicId) -> Option<&Arc<str>> {
        self.topics.values().find(|topic| topic.id == id).map(|topic| &topic.name)
    }

    /// Returns a topic's ID, or [`TopicId::ZERO`] if it is unknown.
    pub(crate) fn topic_id(&self, topic: &str) -> TopicId {
        self.topics.get(topic).map_or(TopicId::ZERO, |topic| topic.id)
    }

    #[cfg(test)]
    pub(crate) fn with(&self, response: MetadataResponse) -> Self {
        self.updated(response, &mut LastKnownTopics::new())
    }

    /// Returns a snapshot updated with a Metadata response. Topics missing from the response are retained.
    pub(crate) fn updated(&self, response: MetadataResponse, last_known: &mut LastKnownTopics) -> Self {
        let mut next = Self {
            version: self.version + 1,
            cluster_id: response.cluster_id.or_else(|| self.cluster_id.clone()),
            controller: node(response.controller_id),
            brokers: BTreeMap::new(),
            topics: self.topics.clone(),
        };
        for broker in response.brokers {
            let id = NodeId(broker.node_id);
            next.brokers.insert(id, Broker { id, host: broker.host, port: broker.port, rack: broker.rack });
        }

        for topic in response.topics {
            let Some(name) = topic.name.as_deref().map(Arc::<str>::from) else { continue };

            // Leader epochs are compared with the topic's last metadata that had no error.
            let cached = self.topics.get(&name).filter(|cached| cached.error.is_none());
            if let Some(cached) = cached.filter(|cached| cached.id != TopicId::ZERO) {
                last_known.insert(name.clone(), cached.clone());
            }
            let cached = cached.or(last_known.get(&name));
            let topic = merge(name.clone(), topic, cached.map(Arc::as_ref));
            next.topics.insert(name, Arc::new(topic));
        }
        next
    }

    /// Returns a snapshot with a leader hint from a Produce or Fetch response applied (KIP-951). Returns
    /// `None` if the epoch is not newer or the leader's address is unknown.
    pub(crate) fn with_leader(
        &self,
        partition: &TopicPartition,
        leader: NodeId,
        epoch: LeaderEpoch,
        endpoint: Option<Broker>,
    ) -> Option<Self> {
        let cached = self.partition(partition)?;
        if leader.0 < 0 || epoch <= cached.leader_epoch {
            return None;
        }

        let mut next = self.clone();
        if let Some(broker) = endpoint {
            next.brokers.insert(broker.id, broker);
        }
        if !next.brokers.contains_key(&leader) {
            return None;
        }

        let topic = Arc::make_mut(next.topics.get_mut(&partition.topic)?);
        let row = topic.partitions.iter_mut().find(|row| row.index == partition.partition)?;
        row.leader = Some(leader);
        row.leader_epoch = epoch;
        row.error = ErrorCode::NONE;
        next.version += 1;
        Some(next)
    }
}

/// Converts a topic of a Metadata response, and keeps those partitions of `cached` that have a higher leader epoch.
fn merge(name: Arc<str>, topic: MetadataResponseTopic, cached: Option<&Topic>) -> Topic {
    let id = TopicId(topic.topic_id);
    if cached.is_some_and(|cached| ![TopicId::ZERO, id].contains(&cached.id)) && id != TopicId::ZERO {
        tracing::info!(topic = %name, %id, "the topic has a new ID");
    }
    let cached = cached.filter(|cached| cached.id == id);

    let mut partitions: Vec<Partition> = topic.partitions.into_iter().map(partition).collect();
    partitions.sort_by_key(|partition| partition.index);

    // A lagging broker must not restore a former leader, so a cached partition with a higher epoch wins.
    for partition in &mut partitions {
        if let Some(fresher) = cached
            .and_then(|cached| cached.partition(partition.index))
            .filter(|cached| cached.leader_epoch > partition.leader_epoch)
        {
            *partition = fresher.clone();
        }
    }

    // A partition list with gaps or duplicates gives no count to hash keys with. A retriable error makes the client
    // request the topic again.
    let is_complete = partitions.iter().zip(0..).all(|(partition, index)| partition.index.0 == index);
    let is_incomplete = topic.error_code.is_none() && !is_complete;
    let error = if is_incomplete { ErrorCode::LEADER_NOT_AVAILABLE } else { topic.error_code };
    Topic { name, id, error, internal: topic.is_internal, partitions }
}

fn partition(row: MetadataResponsePartition) -> Partition {
    Partition {
        index: PartitionIndex(row.partition_index),
        error: row.error_code,
        leader: node(row.leader_id),
        leader_epoch: LeaderEpoch(row.leader_epoch),
        replicas: row.replica_nodes.into_iter().map(NodeId).collect(),
        isr: row.isr_nodes.into_iter().map(NodeId).collect(),
        offline_replicas: row.offline_replicas.into_iter().map(NodeId).collect(),
    }
}

fn node(id: i32) -> Option<NodeId> {
    (id >= 0).then_some(NodeId(id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::messages::metadata_response::MetadataResponseBroker;

    fn response(leader: i32, epoch: i32) -> MetadataResponse {
        let broker = |node_id| MetadataResponseBroker {
            node_id,
            host: "h".to_owned(),
            port: 9000 + node_id,
            ..Default::default()
        };
        MetadataResponse {
            brokers: vec![broker(1), broker(2)],
            controller_id: 1,
            topics: vec![MetadataResponseTopic {
                name: Some("t".to_owned()),
                partitions: vec![MetadataResponsePartition {
                    leader_id: leader,
                    leader_epoch: epoch,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    #[test]
    fn a_leader_epoch_never_goes_back() {
        let partition = TopicPartition::new("t", 0);
        let fresh = Metadata::default().with(response(2, 5));
        assert_eq!(fresh.leader(&partition), Some(NodeId(2)));
        let stale = fresh.with(response(1, 4));
        assert_eq!(stale.leader(&partition), Some(NodeId(2)));
        let newer = stale.with(response(1, 6));
        assert_eq!(newer.leader(&partition), Some(NodeId(1)));
    }

    #[test]
    fn a_leader_hint_is_applied_only_with_a_newer_epoch() {
        let partition = TopicPartition::new("t", 0);
        let cached = Metadata::default().with(response(1, 5));
        let check = |leader, epoch, expect: Option<i32>| {
            let next = cached.with_leader(&partition, NodeId(leader), LeaderEpoch(epoch), None);
            assert_eq!(next.and_then(|next| next.leader(&partition)), expect.map(NodeId), "{leader} {epoch}");
        };
        check(2, 6, Some(2));
        check(2, 5, None);
        check(-1, 7, None);
        check(3, 7, None);
        let third = Broker { id: NodeId(3), host: "c".to_owned(), port: 1, rack: None };
        let next = cached.with_leader(&partition, NodeId(3), LeaderEpoch(6), Some(third)).unwrap();
        assert_eq!(next.leader(&partition), Some(NodeId(3)));
    }
}

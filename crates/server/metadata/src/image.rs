//! The cluster's metadata at one offset of the metadata log.
//!
//! An image is a persistent data structure. Cloning is O(1), because the maps share structure, and a clone is
//! unaffected by later changes (tested by `a_delta_lists_only_the_change_and_the_rest_is_shared`). An image is built
//! by [`Image::replay`] and mirrors Kafka's records. Replay uses no config default, feature semantics or clock, so the
//! same log gives the same image on every node.

mod broker;
mod config;
mod mirror;
mod replay;
mod security;
mod to_records;
mod topic;

use std::sync::Arc;

use base::ids::{DirectoryId, LeaderEpoch, NodeId, Offset, PartitionIndex, ProducerId, TopicId};
use base::uuid::Uuid;
use imbl::{OrdMap, OrdSet};
use protocol::records::access_control_entry_record::AccessControlEntryRecord;
use protocol::records::delegation_token_record::DelegationTokenRecord;
use protocol::records::user_scram_credential_record::UserScramCredentialRecord;

use crate::controller::topic_names::collision_key;

pub use broker::{Broker, Controller, Endpoint, SupportedVersions};
pub use config::{ConfigOverrides, Resource, ResourceType};
pub use replay::ReplayError;
pub use security::QuotaEntity;
pub(crate) use security::acl_of;
pub(crate) use to_records::feature_level;
pub use topic::{LeaderRecoveryState, Partition, Topic};

/// The feature that selects which metadata record versions may be written.
pub const METADATA_VERSION: &str = "metadata.version";
/// The feature that selects whether the voter set is in the log. A Raft control record sets its level.
pub const KRAFT_VERSION: &str = "kraft.version";

/// The metadata up to and including one offset.
#[derive(Clone, Debug, PartialEq)]
pub struct Image {
    pub(crate) cluster_id: Arc<str>,
    pub(crate) offset: Offset,
    pub(crate) epoch: LeaderEpoch,
    pub(crate) kraft_version: i16,
    pub(crate) features: OrdMap<Arc<str>, i16>,
    pub(crate) brokers: OrdMap<NodeId, Arc<Broker>>,
    pub(crate) controllers: OrdMap<NodeId, Arc<Controller>>,
    pub(crate) topics: OrdMap<TopicId, Arc<Topic>>,
    pub(crate) topic_ids: OrdMap<Arc<str>, TopicId>,
    /// The topic names that contain `.` or `_`, by their normalized form.
    pub(crate) colliding: OrdMap<Arc<str>, OrdSet<Arc<str>>>,
    pub(crate) partition_count: usize,
    pub(crate) configs: OrdMap<Resource, ConfigOverrides>,
    pub(crate) next_producer_id: Option<ProducerId>,
    pub(crate) client_quotas: OrdMap<QuotaEntity, OrdMap<Arc<str>, f64>>,
    pub(crate) acls: OrdMap<Uuid, Arc<AccessControlEntryRecord>>,
    pub(crate) acl_index: ::security::acl::AclIndex,
    pub(crate) scram: OrdMap<(Arc<str>, i8), Arc<UserScramCredentialRecord>>,
    pub(crate) delegation_tokens: OrdMap<Arc<str>, Arc<DelegationTokenRecord>>,
}

impl Image {
    /// Returns the image of an empty metadata log.
    pub fn empty(cluster_id: impl Into<Arc<str>>) -> Self {
        Self {
            cluster_id: cluster_id.into(),
            offset: Offset::NONE,
            epoch: LeaderEpoch(0),
            kraft_version: 0,
            features: OrdMap::new(),
            brokers: OrdMap::new(),
            controllers: OrdMap::new(),
            topics: OrdMap::new(),
            topic_ids: OrdMap::new(),
            colliding: OrdMap::new(),
            partition_count: 0,
            configs: OrdMap::new(),
            next_producer_id: None,
            client_quotas: OrdMap::new(),
            acls: OrdMap::new(),
            acl_index: Default::default(),
            scram: OrdMap::new(),
            delegation_tokens: OrdMap::new(),
        }
    }

    /// Returns the cluster id: 22 characters of base64 if Kafka generated it.
    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// Returns the offset of the last replayed record, or [`Offset::NONE`] before the first.
    pub fn offset(&self) -> Offset {
        self.offset
    }

    /// Returns the leader epoch of the last replayed record.
    pub fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// Returns the topic with this name.
    pub fn topic_by_name(&self, name: &str) -> Option<&Topic> {
        self.topic_by_id(*self.topic_ids.get(name)?)
    }

    /// Returns the topic with this id.
    pub fn topic_by_id(&self, id: TopicId) -> Option<&Topic> {
        self.topics.get(&id).map(Arc::as_ref)
    }

    /// Returns a partition of the topic with this id.
    pub fn partition(&self, id: TopicId, index: PartitionIndex) -> Option<&Partition> {
        self.topic_by_id(id)?.partition(index)
    }

    /// Returns all topics, sorted by name.
    pub fn topics(&self) -> impl Iterator<Item = &Topic> {
        self.topic_ids.values().filter_map(|id| self.topic_by_id(*id))
    }

    /// Returns the names of all topics.
    pub(crate) fn all_topic_names(&self) -> impl Iterator<Item = &str> {
        self.topic_ids.keys().map(|name| &**name)
    }

    /// Returns a topic whose name differs from `name` only in `.` and `_`, so that their metrics would
    /// collide.
    pub(crate) fn colliding_topic(&self, name: &str) -> Option<&str> {
        let names = self.colliding.get(collision_key(name)?.as_str())?;
        names.iter().next().map(Arc::as_ref)
    }

    /// Returns whether this image has a topic that `before` lacks. O(1) if no topic was created or deleted.
    pub fn has_new_topics(&self, before: &Self) -> bool {
        !self.topic_ids.ptr_eq(&before.topic_ids)
            && self.topics.keys().any(|id| !before.topics.contains_key(id))
    }

    /// Returns the number of topics.
    pub fn topic_count(&self) -> usize {
        self.topic_ids.len()
    }

    /// Returns the number of partitions of all topics.
    pub fn partition_count(&self) -> usize {
        self.partition_count
    }

    /// Returns all registered brokers, including fenced ones, sorted by id.
    pub fn brokers(&self) -> impl Iterator<Item = &Broker> {
        self.brokers.values().map(Arc::as_ref)
    }

    /// Returns the registered broker with this id.
    pub fn broker(&self, id: NodeId) -> Option<&Broker> {
        self.brokers.get(&id).map(Arc::as_ref)
    }

    /// Returns all registered controllers, sorted by id.
    pub fn controllers(&self) -> impl Iterator<Item = &Controller> {
        self.controllers.values().map(Arc::as_ref)
    }

    /// Returns a topic's config overrides; empty if it has none or does not exist.
    pub fn topic_config(&self, name: &str) -> ConfigOverrides {
        self.config(&Resource::topic(name))
    }

    /// Returns a resource's config overrides; empty if it has none.
    pub fn config(&self, resource: &Resource) -> ConfigOverrides {
        self.configs.get(resource).cloned().unwrap_or_default()
    }

    /// Returns every resource that has config overrides, with its overrides.
    pub fn configs(&self) -> impl Iterator<Item = (&Resource, &ConfigOverrides)> {
        self.configs.iter()
    }

    /// Returns every finalized feature level above 0, sorted by name, as ApiVersions reports them. This
    /// includes `kraft.version`, which has no `FeatureLevelRecord`.
    pub fn finalized_features(&self) -> Vec<(Arc<str>, i16)> {
        let mut features: Vec<_> = self.features.iter().map(|(name, level)| (name.clone(), *level)).collect();
        if self.kraft_version > 0 {
            features.push((KRAFT_VERSION.into(), self.kraft_version));
            features.sort();
        }
        features
    }

    /// Returns a feature's finalized level, or 0 if it is not finalized.
    pub fn feature(&self, name: &str) -> i16 {
        if name == KRAFT_VERSION { self.kraft_version } else { self.features.get(name).copied().unwrap_or(0) }
    }

    /// Returns the first producer id that is not yet allocated to a block.
    pub fn next_producer_id(&self) -> ProducerId {
        self.next_producer_id.unwrap_or(ProducerId(0))
    }

    /// Returns whether the broker may become a leader: it is registered, unfenced and not in controlled
    /// shutdown.
    pub fn is_active(&self, id: NodeId) -> bool {
        self.broker(id).is_some_and(Broker::is_active)
    }

    /// Returns the broker that registered this log directory.
    pub fn directory_owner(&self, directory: DirectoryId) -> Option<NodeId> {
        self.brokers().find(|broker| broker.directories.contains(&directory)).map(|broker| broker.id)
    }
}

impl Image {
    /// Returns whether a replica's broker is registered and the replica is in one of its online directories.
    pub fn has_online_directory(&self, partition: &Partition, replica: NodeId) -> bool {
        match (self.broker(replica), partition.directory(replica)) {
            (Some(broker), Some(directory)) => broker.has_online_directory(directory),
            _ => false,
        }
    }
}

impl Image {
    /// Returns the config overrides of all resources of one type, sorted by name.
    pub fn configs_of(&self, kind: ResourceType) -> impl Iterator<Item = (&Resource, &ConfigOverrides)> {
        self.configs
            .range(Resource { kind, name: "".into() }..)
            .take_while(move |(resource, _)| resource.kind == kind)
    }
}

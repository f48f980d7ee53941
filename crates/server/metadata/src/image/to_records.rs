//! Converts an image to records, for a snapshot.
//!
//! Replaying those records into an empty image gives the same image, except for the offset and epoch (tested by
//! `a_snapshot_of_apaches_image_gives_the_same_image_back`). Fields that the `metadata.version` does not support are
//! omitted.

use protocol::metadata_record::MetadataRecord;
use protocol::records::client_quota_record::{ClientQuotaRecord, EntityData};
use protocol::records::config_record::ConfigRecord;
use protocol::records::feature_level_record::FeatureLevelRecord;
use protocol::records::partition_record::PartitionRecord;
use protocol::records::producer_ids_record::ProducerIdsRecord;
use protocol::records::register_broker_record::{BrokerEndpoint, BrokerFeature, RegisterBrokerRecord};
use protocol::records::register_controller_record::{
    ControllerEndpoint, ControllerFeature, RegisterControllerRecord,
};
use protocol::records::topic_record::TopicRecord;

use super::{Broker, Controller, Image, METADATA_VERSION, Partition, Topic};
use crate::record_versions::level;

impl Image {
    /// Passes each record to `emit`: `metadata.version` first, then in Kafka's order features, brokers,
    /// controllers, topics, configs, quotas, producer ids, ACLs, SCRAM credentials and tokens.
    pub fn for_each_record(&self, mut emit: impl FnMut(MetadataRecord)) {
        let metadata_version = self.feature(METADATA_VERSION);
        self.write_features(metadata_version, &mut emit);

        for broker in self.brokers() {
            emit(MetadataRecord::RegisterBroker(broker.to_record(metadata_version)));
        }
        if metadata_version >= level::CONTROLLER_REGISTRATION {
            for controller in self.controllers() {
                emit(MetadataRecord::RegisterController(controller.to_record()));
            }
        }

        for topic in self.topics() {
            topic.write(metadata_version, &mut emit);
        }
        self.write_configs(&mut emit);
        self.write_quotas(&mut emit);

        // The image does not keep which broker got the last block of ids, so the broker id and epoch are -1.
        if let Some(next) = self.next_producer_id {
            emit(MetadataRecord::ProducerIds(ProducerIdsRecord {
                broker_id: -1,
                broker_epoch: -1,
                next_producer_id: next.0,
                ..Default::default()
            }));
        }

        for record in self.acls() {
            emit(MetadataRecord::AccessControlEntry(record.clone()));
        }
        for record in self.scram_credentials() {
            emit(MetadataRecord::UserScramCredential(record.clone()));
        }
        for record in self.delegation_tokens() {
            emit(MetadataRecord::DelegationToken(record.clone()));
        }
    }

    /// Writes `metadata.version` first, because readers need it to interpret the rest.
    fn write_features(&self, metadata_version: i16, emit: &mut impl FnMut(MetadataRecord)) {
        if metadata_version > 0 {
            emit(feature_level(METADATA_VERSION, metadata_version));
        }
        for (name, level) in &self.features {
            if name.as_ref() != METADATA_VERSION {
                emit(feature_level(name, *level));
            }
        }
    }

    fn write_configs(&self, emit: &mut impl FnMut(MetadataRecord)) {
        for (resource, overrides) in &self.configs {
            for (name, value) in overrides {
                emit(MetadataRecord::Config(ConfigRecord {
                    resource_type: resource.kind.number(),
                    resource_name: resource.name.to_string(),
                    name: name.to_string(),
                    value: Some(value.to_string()),
                    ..Default::default()
                }));
            }
        }
    }

    fn write_quotas(&self, emit: &mut impl FnMut(MetadataRecord)) {
        for (entity, key, value) in self.client_quotas() {
            let part = |(kind, name): &(std::sync::Arc<str>, Option<std::sync::Arc<str>>)| EntityData {
                entity_type: kind.to_string(),
                entity_name: name.as_ref().map(ToString::to_string),
                ..Default::default()
            };
            emit(MetadataRecord::ClientQuota(ClientQuotaRecord {
                entity: entity.iter().map(part).collect(),
                key: key.to_owned(),
                value,
                remove: false,
                ..Default::default()
            }));
        }
    }
}

/// Returns the record that finalizes a feature's level.
pub(crate) fn feature_level(name: &str, level: i16) -> MetadataRecord {
    MetadataRecord::FeatureLevel(FeatureLevelRecord {
        name: name.to_owned(),
        feature_level: level,
        ..Default::default()
    })
}

impl Topic {
    fn write(&self, metadata_version: i16, emit: &mut impl FnMut(MetadataRecord)) {
        emit(MetadataRecord::Topic(TopicRecord {
            name: self.name.to_string(),
            topic_id: self.id.0,
            ..Default::default()
        }));
        for (index, partition) in &self.partitions {
            let record = partition.to_record(self.id.0, index.0, metadata_version);
            emit(MetadataRecord::Partition(record));
        }
    }
}

impl Partition {
    /// Returns the `PartitionRecord` with this partition's full state.
    pub(crate) fn to_record(
        &self,
        topic: base::uuid::Uuid,
        index: i32,
        metadata_version: i16,
    ) -> PartitionRecord {
        let ids = |nodes: &[base::ids::NodeId]| nodes.iter().map(|node| node.0).collect::<Vec<_>>();
        let non_empty = |nodes: &[base::ids::NodeId]| (!nodes.is_empty()).then(|| ids(nodes));
        let with_elr = metadata_version >= level::ELIGIBLE_LEADER_REPLICAS;
        let with_directories = metadata_version >= level::DIRECTORY_ASSIGNMENT;

        PartitionRecord {
            partition_id: index,
            topic_id: topic,
            replicas: ids(&self.replicas),
            isr: ids(&self.isr),
            removing_replicas: ids(&self.removing_replicas),
            adding_replicas: ids(&self.adding_replicas),
            leader: self.leader.0,
            leader_recovery_state: self.leader_recovery_state.number(),
            leader_epoch: self.leader_epoch.0,
            partition_epoch: self.partition_epoch,
            directories: if with_directories {
                self.directories.iter().map(|id| id.0).collect()
            } else {
                Vec::new()
            },
            eligible_leader_replicas: non_empty(&self.elr).filter(|_| with_elr),
            last_known_elr: non_empty(&self.last_known_elr).filter(|_| with_elr),
            ..Default::default()
        }
    }
}

impl Broker {
    /// Returns the record that registers this broker.
    pub(crate) fn to_record(&self, metadata_version: i16) -> RegisterBrokerRecord {
        let endpoints = self.endpoints.iter().map(|endpoint| BrokerEndpoint {
            name: endpoint.name.clone(),
            host: endpoint.host.clone(),
            port: endpoint.port,
            security_protocol: endpoint.security_protocol,
            ..Default::default()
        });
        let features = self.features.iter().map(|(name, range)| BrokerFeature {
            name: name.clone(),
            min_supported_version: range.min,
            max_supported_version: range.max,
            ..Default::default()
        });
        let with_directories = metadata_version >= level::DIRECTORY_ASSIGNMENT;
        let cordoned =
            self.cordoned_directories.as_ref().filter(|_| metadata_version >= level::CORDONED_LOG_DIRS);

        RegisterBrokerRecord {
            broker_id: self.id.0,
            is_migrating_zk_broker: self.is_migrating_zk_broker,
            incarnation_id: self.incarnation_id,
            broker_epoch: self.epoch.0,
            end_points: endpoints.collect(),
            features: features.collect(),
            rack: self.rack.clone(),
            fenced: self.fenced,
            in_controlled_shutdown: self.in_controlled_shutdown,
            log_dirs: if with_directories {
                self.directories.iter().map(|id| id.0).collect()
            } else {
                Vec::new()
            },
            cordoned_log_dirs: cordoned.map(|list| list.iter().map(|id| id.0).collect()),
            ..Default::default()
        }
    }
}

impl Controller {
    /// Returns the record that registers this controller.
    pub(crate) fn to_record(&self) -> RegisterControllerRecord {
        let endpoints = self.endpoints.iter().map(|endpoint| ControllerEndpoint {
            name: endpoint.name.clone(),
            host: endpoint.host.clone(),
            port: endpoint.port,
            security_protocol: endpoint.security_protocol,
            ..Default::default()
        });
        let features = self.features.iter().map(|(name, range)| ControllerFeature {
            name: name.clone(),
            min_supported_version: range.min,
            max_supported_version: range.max,
            ..Default::default()
        });
        RegisterControllerRecord {
            controller_id: self.id.0,
            incarnation_id: self.incarnation_id,
            zk_migration_ready: self.zk_migration_ready,
            end_points: endpoints.collect(),
            features: features.collect(),
            ..Default::default()
        }
    }
}

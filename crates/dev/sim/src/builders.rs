//! Builds the requests that the clients of several worlds send. It draws no random number.

use base::ids::TopicId;
use bytes::Bytes;
use metadata::image::ResourceType;
use protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use protocol::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};

/// The `config_operation`s of IncrementalAlterConfigs.
const SET: i8 = 0;
const DELETE: i8 = 1;

/// Returns a batch for one partition. Produce sends the topic's name up to version 12, and then its id.
pub(crate) fn batch_for(name: &str, id: TopicId, index: i32, batch: Bytes) -> TopicProduceData {
    let partition_data = vec![PartitionProduceData { index, records: Some(batch.into()) }];
    TopicProduceData { name: name.to_owned(), topic_id: id.0, partition_data }
}

pub(crate) fn by_name(name: &str, index: i32, batch: Bytes) -> TopicProduceData {
    batch_for(name, TopicId::ZERO, index, batch)
}

pub(crate) fn by_id(id: TopicId, index: i32, batch: Bytes) -> TopicProduceData {
    batch_for("", id, index, batch)
}

pub(crate) fn produce(
    transactional_id: Option<String>,
    acks: i16,
    timeout_ms: i32,
    topics: impl IntoIterator<Item = TopicProduceData>,
) -> ProduceRequest {
    ProduceRequest { transactional_id, acks, timeout_ms, topic_data: topics.into_iter().collect() }
}

/// Returns a topic that the controller places. A count of -1 asks for the broker's default.
pub(crate) fn topic(name: &str, num_partitions: i32, replication_factor: i16) -> CreatableTopic {
    CreatableTopic { name: name.to_owned(), num_partitions, replication_factor, ..Default::default() }
}

/// Returns a topic with one partition on these brokers.
pub(crate) fn topic_on(name: &str, broker_ids: Vec<i32>) -> CreatableTopic {
    let assignments = vec![CreatableReplicaAssignment { partition_index: 0, broker_ids }];
    CreatableTopic { assignments, ..topic(name, -1, -1) }
}

pub(crate) fn with_configs<S: Into<String>>(
    topic: CreatableTopic,
    configs: impl IntoIterator<Item = (S, S)>,
) -> CreatableTopic {
    let config =
        |(name, value): (S, S)| CreatableTopicConfig { name: name.into(), value: Some(value.into()) };
    CreatableTopic { configs: configs.into_iter().map(config).collect(), ..topic }
}

pub(crate) fn create_topics(timeout_ms: i32, topics: impl Into<Vec<CreatableTopic>>) -> CreateTopicsRequest {
    CreateTopicsRequest { topics: topics.into(), timeout_ms, validate_only: false }
}

/// Sets the configs of one resource, and deletes those whose value is `None`.
pub(crate) fn alter_configs<N: Into<String>, V: Into<Option<String>>>(
    kind: ResourceType,
    resource: &str,
    changes: impl IntoIterator<Item = (N, V)>,
) -> IncrementalAlterConfigsRequest {
    let config = |(name, value): (N, V)| {
        let value = value.into();
        let config_operation = if value.is_some() { SET } else { DELETE };
        AlterableConfig { name: name.into(), config_operation, value }
    };
    let configs = changes.into_iter().map(config).collect();
    let resource =
        AlterConfigsResource { resource_type: kind.number(), resource_name: resource.to_owned(), configs };
    IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false }
}

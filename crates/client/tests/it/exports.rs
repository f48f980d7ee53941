//! The types in the client's public signatures can be named through `client` alone.

use client::admin::{ApiVersion, ProducerState, QuorumReplica};
use client::call::messages::metadata_request::MetadataRequest;
use client::cluster::{Partition, Topic};
use client::{
    ApiKey, Bytes, Call, Compression, CompressionType, ConsumerRecord, DirectoryId, Error, ErrorCode,
    LeaderEpoch, NodeId, PartitionIndex, Producer, ProducerEpoch, ProducerId, Properties, Record, Security,
    TimestampType, TopicId, UnknownCompressionType, Uuid,
};

#[test]
fn foreign_types_are_exported() {
    let codec: Result<CompressionType, UnknownCompressionType> = "zstd".parse();
    assert_eq!(Producer::builder("h:1").compression(codec.unwrap()).compression, Compression::Zstd(3));
    assert_eq!(Error::refused(ErrorCode::INVALID_RECORD, None).code(), Some(ErrorCode::INVALID_RECORD));
    assert_eq!(Record::new("t").key("k").key, Some(Bytes::from("k")));
    assert_eq!(MetadataRequest::api_key(), ApiKey::METADATA);
    let _: fn(ConsumerRecord) -> (PartitionIndex, TimestampType) =
        |record| (record.partition, record.timestamp_type);
    let _: fn(Partition) -> (Option<NodeId>, LeaderEpoch) =
        |partition| (partition.leader, partition.leader_epoch);
    let _: fn(Topic) -> (TopicId, Uuid) = |topic| (topic.id, topic.id.0);
    let _: fn(ApiVersion) -> ApiKey = |version| version.key;
    let _: fn(QuorumReplica) -> DirectoryId = |replica| replica.directory;
    let _: fn(ProducerState) -> (ProducerId, ProducerEpoch) =
        |state| (state.producer_id, state.producer_epoch);
    let _: fn(&Security) -> &Properties = Security::properties;
}

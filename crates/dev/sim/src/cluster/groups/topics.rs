//! The operator's requests for the subscribed topics and the offsets topic.

use base::time::Now;
use groups::OFFSETS_TOPIC;
use metadata::image::{Image, ResourceType};
use protocol::group_record::GroupRecord;
use protocol::messages::create_partitions_request::{CreatePartitionsRequest, CreatePartitionsTopic};
use protocol::messages::delete_topics_request::DeleteTopicsRequest;
use protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use protocol::records::offset_commit_key::OffsetCommitKey;
use protocol::request::Request;
use wire::builder::BatchBuilder;
use wire::compress::Compression;
use wire::output::Output;

use crate::builders;
use crate::cluster::operator::{Order, TIMEOUT_MS};

const BATCH_LIMIT: &str = "max.message.bytes";

/// A topic name and a partition index.
pub(super) type Place = (String, i32);

/// Returns a topic's partition count, or 0 if it does not exist.
pub(super) fn partitions(image: &Image, name: &str) -> i32 {
    image.topic_by_name(name).map_or(0, |topic| topic.partitions.len() as i32)
}

/// Returns a FindCoordinator request. The first one creates the offsets topic.
pub(super) fn find_coordinator() -> Order {
    let request = FindCoordinatorRequest { key: "any".to_owned(), ..Default::default() };
    Order::new(&Request::FindCoordinator(request), 3, "find a coordinator".to_owned())
}

/// Returns a request that creates a topic, or adds partitions to it.
pub(super) fn grow(image: &Image, name: &str, by: i32) -> Order {
    let (count, timeout_ms) = (partitions(image, name) + by, TIMEOUT_MS);
    let (words, name) = (format!("{name} is to have {count} partitions"), name.to_owned());
    let request = if count == by {
        Request::CreateTopics(builders::create_topics(timeout_ms, [builders::topic(&name, count, 1)]))
    } else {
        let topics = vec![CreatePartitionsTopic { name, count, assignments: None }];
        Request::CreatePartitions(CreatePartitionsRequest { topics, timeout_ms, validate_only: false })
    };
    Order::new(&request, 3, words)
}

/// Returns a request that deletes a topic.
pub(super) fn delete(name: &str) -> Order {
    let request = DeleteTopicsRequest {
        topic_names: vec![name.to_owned()],
        timeout_ms: TIMEOUT_MS,
        ..Default::default()
    };
    Order::new(&Request::DeleteTopics(request), 5, format!("delete {name}"))
}

/// Whether the offsets topic has a `max.message.bytes` override.
pub(super) fn limits_batches(image: &Image) -> bool {
    image.topic_config(OFFSETS_TOPIC).contains_key(BATCH_LIMIT)
}

/// Returns a request that sets or removes the offsets topic's `max.message.bytes`.
pub(super) fn limit_batches(bytes: Option<i64>) -> Order {
    let change = (BATCH_LIMIT, bytes.map(|bytes| bytes.to_string()));
    let request = builders::alter_configs(ResourceType::Topic, OFFSETS_TOPIC, [change]);
    Order::new(&Request::IncrementalAlterConfigs(request), 1, format!("{BATCH_LIMIT} is to be {bytes:?}"))
}

/// Returns a Produce request to the offsets topic, with a tombstone for an offset that never existed.
pub(super) fn write_foreign(now: Now) -> Order {
    let key = OffsetCommitKey { group: "nobody".into(), topic: "none".into(), partition: 0 };
    let mut bytes = Output::new();
    GroupRecord::OffsetCommit(key, None).encode(4, &mut bytes).expect("the version is known");
    let mut batch = BatchBuilder::new(Compression::None);
    batch.append(now.wall.0, Some(&bytes.to_bytes().expect("the output is in memory")), None, &[]);
    let request =
        builders::produce(None, 1, TIMEOUT_MS, [builders::by_name(OFFSETS_TOPIC, 0, batch.finish())]);
    Order::new(&Request::Produce(request), 9, "write into the coordinator's log".to_owned())
}

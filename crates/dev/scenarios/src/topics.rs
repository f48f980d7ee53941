//! Creates a scenario's topics, and waits until the coordinators know them.

use base::error_code::ErrorCode;
use base::uuid::Uuid;
use protocol::api::ApiKey;
use protocol::messages::create_topics_request::{CreatableTopic, CreateTopicsRequest};
use protocol::messages::create_topics_response::CreateTopicsResponse;
use protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use protocol::messages::metadata_response::{MetadataResponse, MetadataResponseTopic};

use crate::player::call;
use crate::site::{ConnectionId, Site};

/// The time allowed for new metadata to reach the coordinators, which see it shortly after clients do. A
/// topic that appears while a group is running would bump the group epoch.
pub const SPREADING_MS: u64 = 1000;

/// How many times a new topic is polled for, and the interval between polls.
const LOOKS: usize = 200;
const BETWEEN_LOOKS_MS: u64 = 50;

/// Creates a topic unless it exists, and returns its id.
///
/// # Errors
/// The creation fails, or the topic exists with a different partition count.
pub fn make<S: Site>(
    site: &mut S,
    connection: ConnectionId,
    name: &str,
    partitions: i32,
) -> Result<Uuid, String> {
    if let Some(topic) = find(site, connection, name)? {
        return of_size(&topic, name, partitions);
    }
    let topic = CreatableTopic {
        name: name.to_owned(),
        num_partitions: partitions,
        replication_factor: 1,
        ..CreatableTopic::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 30_000, validate_only: false };
    let response: CreateTopicsResponse = call(site, connection, (ApiKey::CREATE_TOPICS, 5), &request)?;
    match response.topics[0].error_code {
        // Another scenario may have created it first.
        ErrorCode::NONE | ErrorCode::TOPIC_ALREADY_EXISTS => {}
        code => return Err(format!("topic {name}: {code}")),
    }
    let topic = wait_for(site, connection, name)?;
    site.pass(SPREADING_MS)?;
    of_size(&topic, name, partitions)
}

fn of_size(topic: &MetadataResponseTopic, name: &str, partitions: i32) -> Result<Uuid, String> {
    match topic.partitions.len() {
        count if count as i32 == partitions => Ok(topic.topic_id),
        count => Err(format!("topic {name} has {count} partitions already")),
    }
}

/// Waits until all partitions of a topic have a leader, and returns its metadata.
///
/// # Errors
/// The wait times out.
pub fn wait_for<S: Site>(
    site: &mut S,
    connection: ConnectionId,
    name: &str,
) -> Result<MetadataResponseTopic, String> {
    for _ in 0..LOOKS {
        if let Some(topic) = find(site, connection, name)? {
            return Ok(topic);
        }
        site.pass(BETWEEN_LOOKS_MS)?;
    }
    Err(format!("topic {name} does not appear"))
}

fn find<S: Site>(
    site: &mut S,
    connection: ConnectionId,
    name: &str,
) -> Result<Option<MetadataResponseTopic>, String> {
    let topic = MetadataRequestTopic { name: Some(name.to_owned()), ..MetadataRequestTopic::default() };
    let request = MetadataRequest {
        topics: Some(vec![topic]),
        allow_auto_topic_creation: false,
        ..MetadataRequest::default()
    };
    let mut response: MetadataResponse = call(site, connection, (ApiKey::METADATA, 12), &request)?;
    let topic = response.topics.pop().ok_or("Metadata left out a topic")?;
    let is_led = topic.partitions.iter().all(|partition| partition.error_code.is_none());
    Ok((topic.error_code.is_none() && is_led).then_some(topic))
}

//! Builds Fetch requests from a fetch session's request data, and sends them.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use base::ids::TopicId;
use protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic, ForgottenTopic};
use protocol::messages::fetch_response::FetchResponse;

use super::fetch_session::{FetchRequestData, PartitionFetchData};
use super::options::ConsumerOptions;
use crate::cluster::Cluster;
use crate::connection::Connection;
use crate::error::Result;
use crate::record::TopicPartition;

/// The first Fetch version that identifies topics by ID.
const FIRST_VERSION_WITH_TOPIC_IDS: i16 = 13;

/// Returns the highest usable Fetch version, avoiding topic IDs if any topic's ID is unknown.
pub(super) fn fetch_version(
    connection: &Connection,
    wanted: &BTreeMap<TopicPartition, PartitionFetchData>,
) -> Result<i16> {
    let version = connection.version_of::<FetchRequest>()?;
    let all_have_ids = wanted.values().all(|wanted| wanted.topic_id != TopicId::ZERO);
    Ok(if all_have_ids { version } else { version.min(FIRST_VERSION_WITH_TOPIC_IDS - 1) })
}

/// Sends a Fetch request.
///
/// A version without topic IDs would read a re-created topic from the position in the deleted topic. So if the cluster
/// has topic IDs, the metadata is refreshed before such a response is used.
pub(super) async fn send_fetch(
    cluster: &Cluster,
    connection: &Connection,
    (version, request): (i16, &FetchRequest),
    time: Duration,
) -> Result<FetchResponse> {
    let has_ids = || cluster.metadata().topics.values().any(|topic| topic.id != TopicId::ZERO);
    let needs_refresh = version < FIRST_VERSION_WITH_TOPIC_IDS && has_ids();
    let response = connection.call_as(version, request, time).await?;
    if needs_refresh {
        cluster.force_refresh().await?;
    }
    Ok(response)
}

/// Builds a Fetch request whose response the broker delays by at most `wait`.
pub(super) fn fetch_request(
    options: &ConsumerOptions,
    data: FetchRequestData,
    wait: Duration,
) -> FetchRequest {
    let mut request = FetchRequest {
        max_wait_ms: i32::try_from(wait.as_millis()).unwrap_or(i32::MAX),
        min_bytes: options.fetch_min_bytes,
        max_bytes: options.fetch_max_bytes,
        isolation_level: options.isolation_level.code(),
        session_id: data.session_id,
        session_epoch: data.epoch,
        rack_id: options.client_rack.clone(),
        ..Default::default()
    };

    // Partitions are grouped by topic: by its ID if that is known, and otherwise by its name.
    let mut index_by_id: HashMap<TopicId, usize> = HashMap::new();
    let mut index_by_name: HashMap<std::sync::Arc<str>, usize> = HashMap::new();
    for (partition, wanted) in data.partitions {
        let known = match wanted.topic_id {
            TopicId::ZERO => index_by_name.get(&partition.topic).copied(),
            id => index_by_id.get(&id).copied(),
        };
        let index = known.unwrap_or_else(|| {
            request.topics.push(FetchTopic {
                topic: partition.topic.to_string(),
                topic_id: wanted.topic_id.0,
                partitions: Vec::new(),
            });
            let index = request.topics.len() - 1;
            index_by_id.insert(wanted.topic_id, index);
            index_by_name.insert(partition.topic.clone(), index);
            index
        });
        request.topics[index].partitions.push(FetchPartition {
            partition: partition.partition.0,
            current_leader_epoch: wanted.leader_epoch.0,
            fetch_offset: wanted.offset.0,
            last_fetched_epoch: wanted.last_fetched_epoch.0,
            partition_max_bytes: wanted.max_bytes,
            ..Default::default()
        });
    }

    // The forgotten partitions are those that the broker is to remove from the fetch session.
    for (partition, topic_id) in data.forgotten {
        request.forgotten_topics_data.push(ForgottenTopic {
            topic: partition.topic.to_string(),
            topic_id: topic_id.0,
            partitions: vec![partition.partition.0],
        });
    }
    request
}

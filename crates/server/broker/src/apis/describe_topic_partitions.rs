//! DescribeTopicPartitions: topics and their partitions, paginated (KIP-966).
//!
//! Invariant: a response with a next cursor has at least one partition, even if the partition limit is 0 or
//! negative, so a client that follows the cursors makes progress. Checked by the test
//! `pagination_matches_kafka`.

use std::collections::BTreeSet;

use base::error_code::ErrorCode;
use base::ids::{NodeId, PartitionIndex};
use metadata::image::{Image, Partition};
use net::session::Close;
use protocol::messages::describe_topic_partitions_request::DescribeTopicPartitionsRequest;
use protocol::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponse, DescribeTopicPartitionsResponsePartition,
    DescribeTopicPartitionsResponseTopic,
};
use security::acl::{Operation, ResourceType};

use super::metadata::{missing_topic_error, partition_response};
use crate::access::Rights;
use crate::broker::Broker;
use crate::handler_context::Call;

/// The Metadata version that describes a partition in the same way as this API.
const EQUIVALENT_METADATA_VERSION: i16 = 12;

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: DescribeTopicPartitionsRequest = call.decode()?;
    let broker_limit = call.broker.config().max_request_partition_size_limit;
    call.send_response(&page(&call.broker.image(), &request, broker_limit, &call.rights()))
}

/// Returns one page of the requested topics (all, if none is named), from the cursor on. `broker_limit` is
/// the broker's limit on partitions.
fn page(
    image: &Image,
    request: &DescribeTopicPartitionsRequest,
    broker_limit: i32,
    rights: &Rights,
) -> DescribeTopicPartitionsResponse {
    let mut response = DescribeTopicPartitionsResponse::default();

    // The page begins at partition `begin` of `first_topic`. Without a cursor, the empty name sorts before all topics.
    let (first_topic, begin) = match &request.cursor {
        Some(cursor) => (cursor.topic_name.as_str(), cursor.partition_index),
        None => ("", 0),
    };

    let wants_all = request.topics.is_empty();
    let mut names: BTreeSet<&str> = match wants_all {
        true => image
            .topics()
            .map(|topic| &*topic.name)
            .filter(|name| rights.may_describe(ResourceType::Topic, name))
            .collect(),
        false => request.topics.iter().map(|topic| topic.name.as_str()).collect(),
    };
    let is_cursor_valid = begin >= 0 && (wants_all || first_topic.is_empty() || names.contains(first_topic));
    if !is_cursor_valid {
        response.topics.extend(request.topics.iter().map(|topic| error_result(&topic.name)));
        return response;
    }

    let mut remaining = request.response_partition_limit.min(broker_limit).max(1) as usize;
    for name in names.split_off(first_topic) {
        let cursor = |partition_index| Cursor { topic_name: name.to_owned(), partition_index };
        if remaining == 0 {
            response.next_cursor = Some(cursor(0));
            break;
        }

        if let Err(error_code) = rights.topic(Operation::Describe, name) {
            response.topics.push(DescribeTopicPartitionsResponseTopic { error_code, ..error_result(name) });
            continue;
        }
        let Some(topic) = image.topic_by_name(name) else {
            response.topics.push(missing_topic(name, rights));
            continue;
        };

        let begin = PartitionIndex(if name == first_topic { begin } else { 0 });
        let mut rest = topic.partitions.range(begin..);
        let partitions: Vec<_> = rest
            .by_ref()
            .take(remaining)
            .map(|(index, partition)| described(image, *index, partition))
            .collect();
        remaining -= partitions.len();
        response.next_cursor = rest.next().map(|(index, _)| cursor(index.0));

        response.topics.push(DescribeTopicPartitionsResponseTopic {
            name: Some(name.to_owned()),
            topic_id: topic.id.0,
            is_internal: Broker::is_internal(name),
            partitions,
            topic_authorized_operations: rights.operations(ResourceType::Topic, name),
            ..DescribeTopicPartitionsResponseTopic::default()
        });
        if response.next_cursor.is_some() {
            break;
        }
    }
    response
}

fn described(
    image: &Image,
    index: PartitionIndex,
    partition: &Partition,
) -> DescribeTopicPartitionsResponsePartition {
    let known = partition_response(image, index.0, partition, EQUIVALENT_METADATA_VERSION);
    let ids = |nodes: &[NodeId]| Some(nodes.iter().map(|node| node.0).collect());
    DescribeTopicPartitionsResponsePartition {
        error_code: known.error_code,
        partition_index: known.partition_index,
        leader_id: known.leader_id,
        leader_epoch: known.leader_epoch,
        replica_nodes: known.replica_nodes,
        isr_nodes: known.isr_nodes,
        eligible_leader_replicas: ids(&partition.elr),
        last_known_elr: ids(partition
            .last_known_elr
            .get(..1)
            .filter(|_| partition.isr.is_empty())
            .unwrap_or_default()),
        offline_replicas: known.offline_replicas,
    }
}

/// Returns the result for a requested topic that does not exist.
fn missing_topic(name: &str, rights: &Rights) -> DescribeTopicPartitionsResponseTopic {
    DescribeTopicPartitionsResponseTopic {
        error_code: missing_topic_error(name),
        name: Some(name.to_owned()),
        is_internal: Broker::is_internal(name),
        topic_authorized_operations: rights.operations(ResourceType::Topic, name),
        ..DescribeTopicPartitionsResponseTopic::default()
    }
}

/// Returns the result for an invalid cursor: its topic was not requested, or its partition is negative.
fn error_result(name: &str) -> DescribeTopicPartitionsResponseTopic {
    DescribeTopicPartitionsResponseTopic {
        error_code: ErrorCode::INVALID_REQUEST,
        name: Some(name.to_owned()),
        ..DescribeTopicPartitionsResponseTopic::default()
    }
}

#[cfg(test)]
mod tests {
    use protocol::messages::describe_topic_partitions_request::{Cursor, TopicRequest};

    use super::*;
    use crate::testing::image;

    /// `a b 3 from a 1` requests topics `a` and `b`, at most three partitions, with the cursor at partition 1
    /// of `a`. `expect` is the response in a similar notation.
    fn check(requested: &str, expect: &str) {
        let (requested, from) = requested
            .split_once(" from ")
            .map_or((requested, None), |(requested, from)| (requested, Some(from)));
        let (names, limit) = requested.rsplit_once(' ').unwrap_or(("", requested));
        let request = DescribeTopicPartitionsRequest {
            topics: names.split_whitespace().map(|name| TopicRequest { name: name.to_owned() }).collect(),
            response_partition_limit: limit.parse().unwrap(),
            cursor: from.map(|from| {
                let (name, index) = from.split_once(' ').unwrap();
                Cursor { topic_name: name.to_owned(), partition_index: index.parse().unwrap() }
            }),
        };
        let response = page(&image(&[("a", 3), ("b", 2)]), &request, 2000, &Rights::UNRESTRICTED);
        let mut actual: Vec<String> = Vec::new();
        for topic in &response.topics {
            let indexes: Vec<_> =
                topic.partitions.iter().map(|partition| partition.partition_index).collect();
            let name = topic.name.as_deref().unwrap();
            actual.push(match topic.error_code {
                ErrorCode::NONE => format!("{name} {indexes:?}"),
                code => format!("{name} {}", code.0),
            });
        }
        actual.extend(
            response.next_cursor.map(|next| format!("next {} {}", next.topic_name, next.partition_index)),
        );
        assert_eq!(actual.join("; "), expect, "{requested} from {from:?}");
    }

    /// The expected values are Apache Kafka 4.3.0's responses.
    #[test]
    fn pagination_matches_kafka() {
        check("2000", "a [0, 1, 2]; b [0, 1]");
        check("3", "a [0, 1, 2]; next b 0");
        check("b a missing b*d a 2000", "a [0, 1, 2]; b [0, 1]; b*d 17; missing 3");
        check("b a missing 2", "a [0, 1]; next a 2");
        check("a b 2000 from a 1", "a [1, 2]; b [0, 1]");
        check("a b 2000 from b 0", "b [0, 1]");
        check("a b 2000 from a 7", "a []; b [0, 1]");
        check("b 2000 from a 0", "b 42");
        check("a 2000 from a -1", "a 42");
        check("2000 from a -1", "");
        check("2000 from aa 0", "b [0, 1]");
        check("1 from a 2", "a [2]; next b 0");
        check("a b 0", "a [0]; next a 1");
        check("a b -5", "a [0]; next a 1");
        check("missing z 1", "missing 3; z 3");
        check("a missing 3", "a [0, 1, 2]; next missing 0");
        check("missing a 3 from missing 2", "missing 3");
    }
}

//! Metadata: brokers, topics and partition leaders. May auto-create missing topics.

use std::collections::BTreeSet;

use base::error_code::ErrorCode;
use base::ids::{NodeId, TopicId};
use base::time::Now;
use metadata::image::{Image, Partition, Topic};
use net::session::Close;
use protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use protocol::messages::metadata_response::{
    MetadataResponse, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use security::acl::{Operation, ResourceType};

use super::delayed_response::{delay, delay_until_created};
use crate::access::Rights;
use crate::broker::Broker;
use crate::handler_context::Call;
use crate::request_context::RequestContext;

/// The `authorized_operations` bits of a topic when everything is allowed: read, write, create, delete,
/// alter, describe, describe configs and alter configs.
pub const TOPIC_OPERATIONS: i32 = operations(&[3, 4, 5, 6, 7, 8, 10, 11]);
/// The `authorized_operations` bits of the cluster when everything is allowed: create, alter, describe,
/// cluster action, describe configs, alter configs and idempotent write.
pub const CLUSTER_OPERATIONS: i32 = operations(&[5, 7, 8, 9, 10, 11, 12]);

const fn operations(bits: &[u32]) -> i32 {
    let mut set = 0;
    let mut index = 0;
    while index < bits.len() {
        set |= 1 << bits[index];
        index += 1;
    }
    set
}

/// Responds at once, or after a wait for new topics or for the successor of a leader that may have crashed.
pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: MetadataRequest = call.decode()?;
    let version = call.context.header.api_version;

    // Versions 10 and 11 have a field for topic ids, but a lookup by id is supported only from version 12 on.
    if (10..12).contains(&version) && request.topics.iter().flatten().any(uses_id) {
        return call.send_response(&topic_ids_unsupported(&request));
    }

    let rights = call.rights();
    let is_librdkafka = call.connection_state.software.as_deref().is_some_and(is_librdkafka);
    let (response, missing) =
        describe(call.broker, &call.context, &rights, &request, is_librdkafka, call.now);

    // Only a node that is set up to wait for new topics does so, and never for a topic whose creation has failed
    // before.
    let awaits_topics = call.broker.auto_creation().is_awaited(&missing);
    if !missing.is_empty() {
        call.broker.create_missing_topics(missing.clone());
    }

    // The response is delayed while a leader that it names is suspected to have died, and is then built anew.
    let leaders = response
        .topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .map(|partition| NodeId(partition.leader_id));
    let suspected_until = call.broker.failover().suspected_until(leaders, call.now);
    if !awaits_topics && suspected_until.is_none() {
        return call.send_response(&response);
    }

    let (broker, context, now) = (call.broker.clone(), call.context.clone(), call.now);
    let respond =
        call.respond_later(move |()| describe(&broker, &context, &rights, &request, is_librdkafka, now).0);
    if awaits_topics {
        delay_until_created(&mut call, missing, respond);
    } else if let Some(until) = suspected_until {
        // `hold` ends the delay early, as soon as the metadata shows the crash.
        let delayed = delay(&mut call, until, respond);
        call.broker.failover().hold(&delayed);
    }
    Ok(())
}

/// Returns the response, and the names of the missing topics that should be created.
fn describe(
    broker: &Broker,
    context: &RequestContext,
    rights: &Rights,
    request: &MetadataRequest,
    is_librdkafka: bool,
    now: Now,
) -> (MetadataResponse, BTreeSet<String>) {
    let (image, version) = (broker.image(), context.header.api_version);
    let mut missing = BTreeSet::new();
    let topics = topics(broker, &image, rights, request, version, &mut missing);

    // A crashed broker stays in the list for a while, although it is fenced. Otherwise librdkafka is slow to find the
    // new leader. On a cluster with transactions its producer can even hang (`may_hang`) if the list drops its group
    // coordinator, so there the broker stays for longer, and this broker always lists itself. A request that names no
    // topic gets only the unfenced brokers. See `crate::delayed_metadata_response`.
    let names_topics = request.topics.as_ref().is_some_and(|topics| !topics.is_empty());
    let may_hang = is_librdkafka && image.topic_by_name("__transaction_state").is_some();
    let is_still_listed = |id: NodeId| {
        broker.failover().is_still_listed(id, now)
            || (may_hang && (id == broker.node() || broker.failover().may_be_cached(id, now)))
    };
    let endpoints = broker
        .endpoints(&context.connection)
        .filter(|endpoint| !endpoint.is_fenced || (names_topics && is_still_listed(endpoint.id)));
    let brokers = endpoints.map(|endpoint| MetadataResponseBroker {
        node_id: endpoint.id.0,
        host: endpoint.host,
        port: endpoint.port,
        rack: endpoint.rack,
    });

    // Clients cannot reach the controllers. As in Kafka, a random unfenced broker is named instead, because every
    // broker forwards to the controller.
    let mut response = MetadataResponse {
        brokers: brokers.collect(),
        cluster_id: Some(image.cluster_id().to_owned()),
        controller_id: broker.any_broker().0,
        topics,
        ..MetadataResponse::default()
    };

    // Only versions 8 to 10 have this field.
    if request.include_cluster_authorized_operations && (8..=10).contains(&version) {
        response.cluster_authorized_operations = rights.cluster_operations();
    }

    // A broker is withdrawn if one of its log directories hangs and other brokers have taken over.
    if broker.is_withdrawn() {
        leave_out(broker.node(), &mut response);
    }
    (response, missing)
}

/// Removes this node from the response, as if it were fenced. A broker whose metadata log hangs cannot learn that it
/// is fenced.
fn leave_out(node: NodeId, response: &mut MetadataResponse) {
    response.brokers.retain(|broker| broker.node_id != node.0);
    if response.controller_id == node.0 {
        response.controller_id = response.brokers.first().map_or(NodeId::NONE.0, |broker| broker.node_id);
    }
    let partitions = response.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
    for partition in partitions.filter(|partition| partition.leader_id == node.0) {
        partition.error_code = ErrorCode::LEADER_NOT_AVAILABLE;
        partition.leader_id = NodeId::NONE.0;
    }
}

/// Returns whether a client's software name or version is that of librdkafka or one of its bindings.
fn is_librdkafka((name, version): &(String, String)) -> bool {
    name.contains("rdkafka") || name.starts_with("confluent-kafka") || version.contains("rdkafka")
}

fn uses_id(topic: &MetadataRequestTopic) -> bool {
    topic.name.is_none() || topic.topic_id != TopicId::ZERO.0
}

/// Versions 10 and 11 have a topic id field but must not use it: every topic gets INVALID_REQUEST.
fn topic_ids_unsupported(request: &MetadataRequest) -> MetadataResponse {
    let refused = |topic: &MetadataRequestTopic| MetadataResponseTopic {
        error_code: ErrorCode::INVALID_REQUEST,
        name: Some(topic.name.clone().unwrap_or_default()),
        ..MetadataResponseTopic::default()
    };
    MetadataResponse {
        topics: request.topics.iter().flatten().map(refused).collect(),
        controller_id: NodeId::NONE.0,
        ..MetadataResponse::default()
    }
}

/// Describes the requested topics, each once. Adds the names of the topics that should be auto-created to `missing`.
fn topics(
    broker: &Broker,
    image: &Image,
    rights: &Rights,
    request: &MetadataRequest,
    version: i16,
    missing: &mut BTreeSet<String>,
) -> Vec<MetadataResponseTopic> {
    // `i32::MIN` is the protocol's value for authorized operations that were not requested.
    let operations = |name: &str| match request.include_topic_authorized_operations && version >= 8 {
        true => rights.operations(ResourceType::Topic, name),
        false => i32::MIN,
    };
    let describe = |topic: &Topic| MetadataResponseTopic {
        topic_authorized_operations: operations(&topic.name),
        ..response(image, topic, version)
    };

    // A null list of topics asks for all of them, and so does an empty one in version 0.
    let Some(requested) = request.topics.as_ref().filter(|topics| version > 0 || !topics.is_empty()) else {
        return image
            .topics()
            .filter(|topic| rights.may_describe(ResourceType::Topic, &topic.name))
            .map(describe)
            .collect();
    };

    // If any topic is requested by id, names are ignored: the Java client leaves them empty.
    let by_id = requested.iter().any(|topic| topic.topic_id != TopicId::ZERO.0);
    let requested = requested.iter().filter(|topic| !by_id || topic.topic_id != TopicId::ZERO.0);
    let mut seen = BTreeSet::new();
    let mut responses = Vec::new();
    for topic in requested {
        let name = topic.name.as_ref().filter(|_| !by_id);
        if !seen.insert((name, topic.topic_id)) {
            continue;
        }

        let found = match name {
            Some(name) => image.topic_by_name(name),
            None => image.topic_by_id(TopicId(topic.topic_id)),
        };
        // A denial reveals neither whether a name exists nor the name behind an id.
        let name_to_authorize = name.map(String::as_str).or(found.map(|found| &*found.name));
        if let Some(name_to_authorize) = name_to_authorize
            && let Err(error_code) = rights.topic(Operation::Describe, name_to_authorize)
        {
            responses.push(MetadataResponseTopic {
                error_code,
                name: name.cloned(),
                topic_id: topic.topic_id,
                ..Default::default()
            });
            continue;
        }

        responses.push(match (found, name) {
            (Some(found), _) => describe(found),
            (None, None) => MetadataResponseTopic {
                error_code: ErrorCode::UNKNOWN_TOPIC_ID,
                topic_id: topic.topic_id,
                name: None,
                ..MetadataResponseTopic::default()
            },
            (None, Some(name)) => {
                let error_code =
                    auto_create_or_error(broker, rights, name, request.allow_auto_topic_creation, missing);
                MetadataResponseTopic {
                    error_code,
                    name: Some(name.clone()),
                    is_internal: Broker::is_internal(name),
                    topic_authorized_operations: operations(name),
                    ..MetadataResponseTopic::default()
                }
            }
        });
    }
    responses
}

/// Returns the error for a topic that does not exist, and adds it to `missing` if both the request and the
/// broker allow auto-creation.
fn auto_create_or_error(
    broker: &Broker,
    rights: &Rights,
    name: &str,
    allowed: bool,
    missing: &mut BTreeSet<String>,
) -> ErrorCode {
    let code = missing_topic_error(name);
    if code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION && allowed && broker.config().auto_create_topics_enable {
        if let Err(code) = rights.cluster_or_topic(Operation::Create, name) {
            return code;
        }
        missing.insert(name.to_owned());
    }
    code
}

/// Returns UNKNOWN_TOPIC_OR_PARTITION for a valid topic name, and INVALID_TOPIC_EXCEPTION otherwise.
pub(super) fn missing_topic_error(name: &str) -> ErrorCode {
    match metadata::controller::topic_names::validate(name) {
        Ok(()) => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        Err(_) => ErrorCode::INVALID_TOPIC_EXCEPTION,
    }
}

fn response(image: &Image, topic: &Topic, version: i16) -> MetadataResponseTopic {
    let partitions = topic.partitions.iter();
    MetadataResponseTopic {
        name: Some(topic.name.to_string()),
        topic_id: topic.id.0,
        is_internal: Broker::is_internal(&topic.name),
        partitions: partitions
            .map(|(index, partition)| partition_response(image, index.0, partition, version))
            .collect(),
        ..MetadataResponseTopic::default()
    }
}

/// Describes a partition for the given Metadata version.
pub(super) fn partition_response(
    image: &Image,
    index: i32,
    partition: &Partition,
    version: i16,
) -> MetadataResponsePartition {
    // Version 0 lists live brokers only.
    let is_listed = |node: &&NodeId| version > 0 || image.broker(**node).is_some_and(|broker| !broker.fenced);
    let ids = |nodes: &[NodeId]| nodes.iter().filter(is_listed).map(|node| node.0).collect::<Vec<_>>();

    // A replica is offline if its broker is fenced or shutting down, or if its log directory has failed. A replica
    // without an assigned directory depends only on its broker.
    let is_online = |replica: &NodeId| {
        let broker = image.broker(*replica).filter(|broker| broker.is_active());
        let directory = partition.directory(*replica).unwrap_or_default();
        broker.is_some_and(|broker| broker.has_online_directory(directory))
    };
    let offline: Vec<_> = partition.replicas.iter().copied().filter(|replica| !is_online(replica)).collect();

    // The second arm applies only to version 0, where the error tells the client that the list of replicas is
    // incomplete.
    let error_code = match partition.leader {
        NodeId::NONE => ErrorCode::LEADER_NOT_AVAILABLE,
        _ if !partition.replicas.iter().all(|node| is_listed(&node)) => ErrorCode::REPLICA_NOT_AVAILABLE,
        _ => ErrorCode::NONE,
    };
    MetadataResponsePartition {
        error_code,
        partition_index: index,
        leader_id: partition.leader.0,
        leader_epoch: partition.leader_epoch.0,
        replica_nodes: ids(&partition.replicas),
        isr_nodes: ids(&partition.isr),
        offline_replicas: ids(&offline),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_are_kafkas_bits() {
        assert_eq!(TOPIC_OPERATIONS, 3576);
        assert_eq!(CLUSTER_OPERATIONS, 8096);
    }
}

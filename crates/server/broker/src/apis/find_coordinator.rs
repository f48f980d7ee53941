//! FindCoordinator: returns the leader of the internal topic partition that owns a group, transactional id or
//! share partition.
//!
//! The first request triggers creation of the internal topic and gets COORDINATOR_NOT_AVAILABLE. Clients retry that
//! after up to a second, so a node for development or tests waits for the topic instead.

use std::collections::BTreeSet;

use ::groups::OFFSETS_TOPIC;
use ::transactions::TRANSACTIONS_TOPIC;
use base::error_code::ErrorCode;
use base::ids::PartitionIndex;
use metadata::image::Image;
use net::session::Close;
use protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use protocol::messages::find_coordinator_response::{Coordinator, FindCoordinatorResponse};
use security::acl::Operation;

use super::delayed_response::delay_until_created;
use crate::access::Rights;
use crate::broker::{Broker, BrokerEndpoint};
use crate::groups::GroupCoordinators;
use crate::handler_context::Call;
use crate::request_context::RequestContext;
use crate::share::Shares;
use crate::transactions::TransactionCoordinators;

/// The first version that batches several keys (KIP-699).
const KEYS_FROM: i16 = 4;
/// The first version with the keys of share partitions.
const SHARE_FROM: i16 = 6;
/// The `key_type` values.
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
const SHARE: i8 = 2;

/// The coordinator, or an error code and message.
type FindResult = Result<BrokerEndpoint, (ErrorCode, String)>;

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: FindCoordinatorRequest = call.decode()?;
    let rights = call.rights();
    let mut missing = BTreeSet::new();
    let response = describe(call.broker, &call.context, &rights, &request, &mut missing);

    let awaits_topic = call.broker.auto_creation().is_awaited(&missing);
    if !missing.is_empty() {
        call.broker.create_missing_topics(missing.clone());
    }
    if !awaits_topic {
        return call.send_response(&response);
    }

    let broker = call.broker.clone();
    let context = call.context.clone();
    let respond =
        call.respond_later(move |()| describe(&broker, &context, &rights, &request, &mut BTreeSet::new()));
    delay_until_created(&mut call, missing, respond);
    Ok(())
}

/// Looks up the coordinator of each requested key. Adds the internal topic to `missing` if it has to be created.
fn describe(
    broker: &Broker,
    context: &RequestContext,
    rights: &Rights,
    request: &FindCoordinatorRequest,
    missing: &mut BTreeSet<String>,
) -> FindCoordinatorResponse {
    let mut find = |key: &str| -> FindResult {
        let allowed = match request.key_type {
            GROUP => rights.group(Operation::Describe, key),
            TRANSACTION => rights.transactional_id(Operation::Describe, key),

            // Only brokers talk to a share coordinator, so a share partition's key needs ClusterAction.
            _ => rights.cluster(Operation::ClusterAction),
        };
        allowed.map_err(|code| (code, code.message().to_owned()))?;

        let invalid = ErrorCode::INVALID_REQUEST;
        match request.key_type {
            GROUP => find(broker, context, missing, OFFSETS_TOPIC, |image| {
                GroupCoordinators::partition_of(image, key)
            })
            .map_err(|code| (code, code.message().to_owned())),
            TRANSACTION => find(broker, context, missing, TRANSACTIONS_TOPIC, |image| {
                TransactionCoordinators::partition_of(image, key)
            })
            .map_err(|code| (code, code.message().to_owned())),
            SHARE => {
                // A share partition's key is invalid if it is malformed, or if this version of the API has no such
                // keys.
                let key = key
                    .parse()
                    .ok()
                    .filter(|_| context.header.api_version >= SHARE_FROM)
                    .ok_or((invalid, String::new()))?;
                find(broker, context, missing, ::share::STATE_TOPIC, |image| {
                    Shares::state_partition(image, &key)
                })
                .map_err(|code| (code, code.message().to_owned()))
            }
            _ => Err((invalid, invalid.message().to_owned())),
        }
    };

    // Newer versions ask for a list of keys, and older ones for a single key.
    if context.header.api_version >= KEYS_FROM {
        let row = |key: &String| row(key, find(key));
        let coordinators = request.coordinator_keys.iter().map(row).collect();
        return FindCoordinatorResponse { coordinators, ..FindCoordinatorResponse::default() };
    }

    let Coordinator { node_id, host, port, error_code, error_message, .. } =
        row(&request.key, find(&request.key));
    // Kafka sends this message even on success.
    let error_message = if error_code.is_none() { Some("NONE".to_owned()) } else { error_message };
    FindCoordinatorResponse {
        node_id,
        host,
        port,
        error_code,
        error_message,
        ..FindCoordinatorResponse::default()
    }
}

/// Returns the unfenced leader of the partition of `topic_name` that `partition_of` selects.
fn find(
    broker: &Broker,
    context: &RequestContext,
    missing: &mut BTreeSet<String>,
    topic_name: &str,
    partition_of: impl FnOnce(&Image) -> PartitionIndex,
) -> Result<BrokerEndpoint, ErrorCode> {
    let image = broker.image();
    let Some(topic) = image.topic_by_name(topic_name) else {
        missing.insert(topic_name.to_owned());
        return Err(ErrorCode::COORDINATOR_NOT_AVAILABLE);
    };
    let leader = topic.partition(partition_of(&image)).map(|partition| partition.leader);
    let mut endpoints = broker.endpoints(&context.connection);
    let found = endpoints.find(|endpoint| Some(endpoint.id) == leader && !endpoint.is_fenced);
    found.ok_or(ErrorCode::COORDINATOR_NOT_AVAILABLE)
}

fn row(key: &str, found: FindResult) -> Coordinator {
    let key = key.to_owned();
    match found {
        Ok(BrokerEndpoint { id, host, port, .. }) => Coordinator {
            key,
            node_id: id.0,
            host,
            port,
            error_code: ErrorCode::NONE,
            error_message: Some(String::new()),
        },
        Err((error_code, message)) => Coordinator {
            key,
            node_id: -1,
            port: -1,
            error_code,
            error_message: Some(message),
            ..Coordinator::default()
        },
    }
}

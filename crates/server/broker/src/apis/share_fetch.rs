//! ShareFetch: acknowledges records and acquires more (KIP-932).

use ::share::partition::Acknowledgement;
use base::ids::{PartitionIndex, TopicId};
use base::refusal::{Refusal, code_and_message};
use net::session::Close;
use protocol::messages::share_fetch_request::ShareFetchRequest;
use protocol::messages::share_fetch_response::{
    LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareFetchResponse, ShareFetchableTopicResponse,
};

use crate::broker::Broker;
use crate::handler_context::Call;
use crate::quotas::Meter;
use crate::request_context::ConnectionContext;
use crate::share::request::{
    Fetch, Member, Redirects, ShareRequest, ShareResponse, acknowledgements, by_topic,
};

/// The `ShareAcquireMode` that never exceeds `MaxRecords`.
const RECORD_LIMIT: i8 = 1;

/// Passes the acknowledgements and the fetch's limits to the share worker, which responds through `on_response`.
pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: ShareFetchRequest = call.decode()?;
    let member = Member::of(&mut call, request.group_id.as_deref(), request.member_id.as_deref());
    let member = match member.and_then(|member| check_renewal(&request).map(|()| member)) {
        Ok(member) => member,
        Err(refusal) => return call.send_response(&error_response(refusal)),
    };

    let quota = call.connection_state.throttle.as_ref().and_then(|throttle| throttle.fetch.clone());

    // The quota's burst limits the response too, but never to 0 bytes, which would make the request fetch nothing.
    let max_bytes = request
        .max_bytes
        .clamp(0, call.broker.config().fetch_max_bytes)
        .min(quota.as_ref().map_or(i32::MAX, |quota| Meter::burst(quota).max(1)));
    let forgotten = request.forgotten_topics_data.iter().flat_map(|topic| {
        topic.partitions.iter().map(|index| (TopicId(topic.topic_id), PartitionIndex(*index)))
    });
    let fetch = Fetch {
        max_wait_ms: request.max_wait_ms,
        min_bytes: request.min_bytes.min(max_bytes),
        max_bytes,
        max_records: request.max_records,
        batch_size: request.batch_size,
        is_exact: request.share_acquire_mode == RECORD_LIMIT,
        forgotten: forgotten.collect(),
    };

    let partitions = request.topics.into_iter().flat_map(|topic| {
        topic.partitions.into_iter().map(move |partition| {
            let batches = partition.acknowledgement_batches.into_iter().map(|batch| {
                Acknowledgement::new(batch.first_offset, batch.last_offset, batch.acknowledge_types)
            });
            (topic.topic_id, partition.partition_index, batches.collect())
        })
    });

    let (broker, connection, received) =
        (call.broker.clone(), call.context.connection.clone(), call.now.mono);
    let on_response = call.respond_later(move |result: Result<ShareResponse, _>| match result {
        // The records are locked by now, so they are sent and the client is throttled afterwards.
        Ok(result) => {
            let bytes: usize = result.partitions.values().map(|partition| partition.records.len()).sum();
            let throttle_time_ms = quota.map_or(0, |quota| quota.record(bytes as f64, received));
            ShareFetchResponse { throttle_time_ms, ..response(&broker, &connection, result) }
        }
        Err(code) => error_response(Refusal::of(code)),
    });

    // `acknowledgements` validates each partition's batches. They may renew locks only if the request sets
    // `is_renew_ack`.
    let partitions = acknowledgements(partitions, request.is_renew_ack);
    let request = ShareRequest {
        member,
        session_epoch: request.share_session_epoch,
        partitions,
        fetch: Some(fetch),
        on_response,
    };

    // `Member::of` has already refused the request on a broker without a share worker.
    if let Some(shares) = call.broker.shares() {
        shares.submit(request);
    }
    Ok(())
}

/// Checks that a request that renews locks does not also fetch.
fn check_renewal(request: &ShareFetchRequest) -> Result<(), Refusal> {
    let limits = [
        ("maxBytes", request.max_bytes),
        ("minBytes", request.min_bytes),
        ("maxRecords", request.max_records),
        ("maxWaitMs", request.max_wait_ms),
    ];
    let set = limits.iter().filter(|(_, value)| request.is_renew_ack && *value != 0);
    let message: String = set.map(|(name, _)| format!("{name} must be set to 0, ")).collect();
    if message.is_empty() {
        Ok(())
    } else {
        Err(Refusal::invalid_request(message + "if isRenewAck is true."))
    }
}

fn error_response(Refusal { code, message }: Refusal) -> ShareFetchResponse {
    ShareFetchResponse { error_code: code, error_message: message, ..ShareFetchResponse::default() }
}

/// Builds the response from the share worker's result. A partition that has moved gets its new leader, whose endpoint
/// is added for the listener of `connection`.
fn response(broker: &Broker, connection: &ConnectionContext, result: ShareResponse) -> ShareFetchResponse {
    let mut redirects = Redirects::new(broker);
    let partitions = result.partitions.into_iter().map(|(partition, result)| {
        let (leader_id, leader_epoch) = redirects.leader(partition, &result);
        let (error_code, error_message) = code_and_message(result.fetch_error.map_or(Ok(()), Err));
        let (acknowledge_error_code, acknowledge_error_message) =
            code_and_message(result.acknowledge_error.map_or(Ok(()), Err));

        // `partition` is a topic id and a partition index.
        let data = PartitionData {
            partition_index: partition.1.0,
            error_code,
            error_message,
            acknowledge_error_code,
            acknowledge_error_message,
            current_leader: LeaderIdAndEpoch { leader_id, leader_epoch },
            records: result.records,
            acquired_records: result.acquired,
        };
        (partition.0.0, data)
    });
    let responses = by_topic(partitions)
        .map(|(topic_id, partitions)| ShareFetchableTopicResponse { topic_id, partitions })
        .collect();

    let endpoints = redirects.endpoints(connection).into_iter().map(|node| NodeEndpoint {
        node_id: node.id.0,
        host: node.host,
        port: node.port,
        rack: node.rack,
    });
    ShareFetchResponse {
        acquisition_lock_timeout_ms: result.lock_ms,
        responses,
        node_endpoints: endpoints.collect(),
        ..ShareFetchResponse::default()
    }
}

//! ShareAcknowledge: acknowledges records without fetching (KIP-932).

use ::share::partition::Acknowledgement;
use base::refusal::{Refusal, code_and_message};
use net::session::Close;
use protocol::messages::share_acknowledge_request::ShareAcknowledgeRequest;
use protocol::messages::share_acknowledge_response::{
    LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareAcknowledgeResponse, ShareAcknowledgeTopicResponse,
};

use crate::broker::Broker;
use crate::handler_context::Call;
use crate::request_context::ConnectionContext;
use crate::share::request::{Member, Redirects, ShareRequest, ShareResponse, acknowledgements, by_topic};

/// Passes the acknowledgements to the share worker, which responds through `on_response`.
pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: ShareAcknowledgeRequest = call.decode()?;
    let member = match Member::of(&mut call, request.group_id.as_deref(), request.member_id.as_deref()) {
        Ok(member) => member,
        Err(refusal) => return call.send_response(&error_response(refusal)),
    };

    let partitions = request.topics.into_iter().flat_map(|topic| {
        topic.partitions.into_iter().map(move |partition| {
            let batches = partition.acknowledgement_batches.into_iter().map(|batch| {
                Acknowledgement::new(batch.first_offset, batch.last_offset, batch.acknowledge_types)
            });
            (topic.topic_id, partition.partition_index, batches.collect())
        })
    });

    let (broker, connection) = (call.broker.clone(), call.context.connection.clone());
    let on_response = call.respond_later(move |result: Result<ShareResponse, _>| {
        result.map_or_else(
            |code| error_response(Refusal::of(code)),
            |result| response(&broker, &connection, result),
        )
    });

    // `acknowledgements` validates each partition's batches. They may renew locks only if the request sets
    // `is_renew_ack`.
    let partitions = acknowledgements(partitions, request.is_renew_ack);

    // `Member::of` has already refused the request on a broker without a share worker.
    if let Some(shares) = call.broker.shares() {
        shares.submit(ShareRequest {
            member,
            session_epoch: request.share_session_epoch,
            partitions,
            fetch: None,
            on_response,
        });
    }
    Ok(())
}

fn error_response(Refusal { code, message }: Refusal) -> ShareAcknowledgeResponse {
    ShareAcknowledgeResponse {
        error_code: code,
        error_message: message,
        ..ShareAcknowledgeResponse::default()
    }
}

/// Builds the response from the share worker's result. A partition that has moved gets its new leader, whose endpoint
/// is added for the listener of `connection`.
fn response(
    broker: &Broker,
    connection: &ConnectionContext,
    result: ShareResponse,
) -> ShareAcknowledgeResponse {
    let mut redirects = Redirects::new(broker);
    let partitions = result.partitions.into_iter().map(|(partition, result)| {
        let (leader_id, leader_epoch) = redirects.leader(partition, &result);
        let (error_code, error_message) = code_and_message(result.acknowledge_error.map_or(Ok(()), Err));

        // `partition` is a topic id and a partition index.
        (
            partition.0.0,
            PartitionData {
                partition_index: partition.1.0,
                error_code,
                error_message,
                current_leader: LeaderIdAndEpoch { leader_id, leader_epoch },
            },
        )
    });
    let responses = by_topic(partitions)
        .map(|(topic_id, partitions)| ShareAcknowledgeTopicResponse { topic_id, partitions })
        .collect();

    let endpoints = redirects.endpoints(connection).into_iter().map(|node| NodeEndpoint {
        node_id: node.id.0,
        host: node.host,
        port: node.port,
        rack: node.rack,
    });
    ShareAcknowledgeResponse {
        acquisition_lock_timeout_ms: result.lock_ms,
        responses,
        node_endpoints: endpoints.collect(),
        ..Default::default()
    }
}

//! AddOffsetsToTxn: adds a group's `__consumer_offsets` partition to a transaction. Clients that use
//! transaction version 2 (KIP-890) do not send it.

use base::error_code::ErrorCode;
use base::ids::{ProducerEpoch, ProducerId};
use groups::OFFSETS_TOPIC;
use machine::Producer;
use net::session::Close;
use protocol::messages::add_offsets_to_txn_request::AddOffsetsToTxnRequest;
use protocol::messages::add_offsets_to_txn_response::AddOffsetsToTxnResponse;
use security::acl::Operation;
use transactions::{Reply, TransactionRequest};

use crate::groups::GroupCoordinators;
use crate::handler_context::Call;

/// Authorizes the request, and asks the transaction coordinator to add the group's partition of the offsets topic.
pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: AddOffsetsToTxnRequest = call.decode()?;
    let respond = |error_code| AddOffsetsToTxnResponse { error_code, ..AddOffsetsToTxnResponse::default() };

    let rights = call.rights();
    if let Err(code) = rights
        .transactional_id(Operation::Write, &request.transactional_id)
        .and_then(|()| rights.group(Operation::Read, &request.group_id))
    {
        return call.send_response(&respond(code));
    }
    if request.transactional_id.is_empty() {
        return call.send_response(&respond(ErrorCode::INVALID_REQUEST));
    }

    let image = call.broker.image();
    let index = match image.topic_by_name(OFFSETS_TOPIC) {
        Some(_) => GroupCoordinators::partition_of(&image, &request.group_id).0,
        // The client's FindCoordinator creates the topic next.
        None => groups::partition_of(&request.group_id, call.broker.config().offsets_topic_num_partitions),
    };

    // `version` is the client's transaction version. With `may_wait`, the request waits while the previous transaction
    // completes, instead of failing with CONCURRENT_TRANSACTIONS.
    let operation = TransactionRequest::AddPartitions {
        id: request.transactional_id.as_str().into(),
        producer: Producer {
            id: ProducerId(request.producer_id),
            epoch: ProducerEpoch(request.producer_epoch),
        },
        partitions: vec![(OFFSETS_TOPIC.into(), index)],
        version: 0,
        may_wait: true,
    };

    // `downgrade` replaces an error code by one that the request's version knows.
    let downgrade = call.error_downgrader();
    let on_reply = call.respond_later(move |reply| respond(downgrade(error_code_of(reply))));
    call.broker.transactions().submit(&image, &request.transactional_id, operation, on_reply);
    Ok(())
}

/// Returns the error code of the coordinator's reply to `AddPartitions`.
fn error_code_of(reply: Result<Reply, ErrorCode>) -> ErrorCode {
    match reply {
        Ok(Reply::Added(code)) | Err(code) => code,
        Ok(_) => ErrorCode::UNKNOWN_SERVER_ERROR,
    }
}

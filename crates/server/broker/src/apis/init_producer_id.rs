//! InitProducerId: assigns a producer id and epoch.
//!
//! An idempotent producer gets a new producer id. A transactional producer gets its id and epoch from the
//! transaction coordinator, which fences earlier instances; checks that need no coordinator state are done
//! here. From version 3 on, the request carries the producer's current id and epoch, so that it can recover
//! from an error (KIP-360).

use base::error_code::ErrorCode;
use base::ids::{ProducerEpoch, ProducerId};
use machine::Producer;
use net::session::Close;
use protocol::messages::init_producer_id_request::InitProducerIdRequest;
use protocol::messages::init_producer_id_response::InitProducerIdResponse;
use security::acl::Operation;
use transactions::{Reply, TransactionRequest, TransactionalId};

use crate::handler_context::Call;
use crate::transactions::TransactionCoordinators;

/// Authorizes and validates the request, and responds once the producer has its id and epoch.
pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: InitProducerIdRequest = call.decode()?;
    let rights = call.rights();

    // As in Kafka, an idempotent producer needs Write on at least one topic, or else IdempotentWrite on the cluster.
    let allowed = match &request.transactional_id {
        Some(id) => rights.transactional_id(Operation::Write, id),
        None if rights.may_write_any_topic() => Ok(()),
        None => rights.cluster(Operation::IdempotentWrite),
    };
    if let Err(code) = allowed {
        return call.send_response(&respond(Err(code)));
    }

    // The request has both the current id and the current epoch, or neither.
    let current_producer =
        Producer { id: ProducerId(request.producer_id), epoch: ProducerEpoch(request.producer_epoch) };
    let has_id = current_producer.id != ProducerId::NONE;
    if has_id != (current_producer.epoch != ProducerEpoch::NONE) {
        return call.send_response(&respond(Err(ErrorCode::INVALID_REQUEST)));
    }

    // A producer without a transactional id needs no coordinator.
    let Some(id) = request.transactional_id.as_deref() else {
        let first = |id| Producer { id, epoch: ProducerEpoch(0) };
        call.broker.producer_ids().take(call.respond_later(move |id: Result<_, _>| respond(id.map(first))));
        return Ok(());
    };

    if id.is_empty() {
        return call.send_response(&respond(Err(ErrorCode::INVALID_REQUEST)));
    }

    // Two-phase commit (KIP-939) gets the errors that Kafka returns when the feature is disabled.
    if request.enable2_pc {
        return call.send_response(&respond(Err(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED)));
    }
    if request.keep_prepared_txn {
        return call.send_response(&respond(Err(ErrorCode::UNSUPPORTED_VERSION)));
    }
    let (current_producer, timeout_ms) = (has_id.then_some(current_producer), request.transaction_timeout_ms);
    if !(1..=call.broker.config().transaction_max_timeout_ms).contains(&timeout_ms) {
        return call.send_response(&respond(Err(ErrorCode::INVALID_TRANSACTION_TIMEOUT)));
    }

    // The operation is built again with a `new_id` if the coordinator turns out to need a new producer id.
    let transactional_id = TransactionalId::from(id);
    let operation = move |new_id| TransactionRequest::InitProducerId {
        id: transactional_id.clone(),
        timeout_ms,
        current_producer,
        new_id,
    };
    let downgrade = call.error_downgrader();
    let on_reply = call.respond_later(move |reply| respond(producer_of_reply(reply).map_err(downgrade)));
    TransactionCoordinators::submit_with_producer_id(call.broker, id, operation, on_reply);
    Ok(())
}

/// Extracts the producer id and epoch from the coordinator's reply.
pub(super) fn producer_of_reply(reply: Result<Reply, ErrorCode>) -> Result<Producer, ErrorCode> {
    match reply? {
        Reply::Producer(producer) => producer,
        _ => Err(ErrorCode::UNKNOWN_SERVER_ERROR),
    }
}

fn respond(producer: Result<Producer, ErrorCode>) -> InitProducerIdResponse {
    let (error_code, producer) = match producer {
        Ok(producer) => (ErrorCode::NONE, producer),
        Err(code) => (code, Producer { id: ProducerId::NONE, epoch: ProducerEpoch::NONE }),
    };
    InitProducerIdResponse {
        error_code,
        producer_id: producer.id.0,
        producer_epoch: producer.epoch.0,
        ..InitProducerIdResponse::default()
    }
}

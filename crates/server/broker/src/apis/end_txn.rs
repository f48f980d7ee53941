//! EndTxn: commits or aborts a transaction.
//!
//! The response is sent once the decision is committed to the transaction log; the markers are written
//! afterwards. From version 5 on, it carries the producer epoch for the next transaction (KIP-890).

use base::error_code::ErrorCode;
use base::ids::{ProducerEpoch, ProducerId};
use machine::Producer;
use net::session::Close;
use protocol::messages::end_txn_request::EndTxnRequest;
use protocol::messages::end_txn_response::EndTxnResponse;
use security::acl::Operation;
use transactions::{TRANSACTION_VERSION_2, TransactionRequest, TransactionalId};

use super::init_producer_id::producer_of_reply;
use crate::handler_context::Call;
use crate::transactions::TransactionCoordinators;

/// The first version that bumps the producer epoch with every transaction.
const EPOCHS_FROM: i16 = 5;

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: EndTxnRequest = call.decode()?;
    if let Err(code) = call.rights().transactional_id(Operation::Write, &request.transactional_id) {
        return call.send_response(&respond(Err(code)));
    }
    if request.transactional_id.is_empty() {
        return call.send_response(&respond(Err(ErrorCode::INVALID_REQUEST)));
    }

    let id = TransactionalId::from(request.transactional_id.as_str());
    let producer =
        Producer { id: ProducerId(request.producer_id), epoch: ProducerEpoch(request.producer_epoch) };
    let version = if call.context.header.api_version >= EPOCHS_FROM { TRANSACTION_VERSION_2 } else { 0 };
    let committed = request.committed;
    let operation =
        move |new_id| TransactionRequest::EndTxn { id: id.clone(), producer, committed, version, new_id };

    let downgrade = call.error_downgrader();
    let on_reply = call.respond_later(move |reply| respond(producer_of_reply(reply).map_err(downgrade)));
    TransactionCoordinators::submit_with_producer_id(
        call.broker,
        &request.transactional_id,
        operation,
        on_reply,
    );
    Ok(())
}

fn respond(producer: Result<Producer, ErrorCode>) -> EndTxnResponse {
    match producer {
        Ok(Producer { id, epoch }) => {
            EndTxnResponse { producer_id: id.0, producer_epoch: epoch.0, ..EndTxnResponse::default() }
        }
        Err(error_code) => EndTxnResponse { error_code, ..EndTxnResponse::default() },
    }
}

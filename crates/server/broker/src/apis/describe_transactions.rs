//! DescribeTransactions: the state of transactional ids and the partitions in their transactions.

use base::error_code::ErrorCode;
use net::session::Close;
use protocol::messages::describe_transactions_request::DescribeTransactionsRequest;
use protocol::messages::describe_transactions_response::{
    DescribeTransactionsResponse, TopicData, TransactionState,
};
use security::acl::{Operation, ResourceType};
use transactions::Transaction;

use crate::gather::gather;
use crate::handler_context::Call;

/// Reads each transactional id's committed state at its coordinator, and responds when all have a result. An id whose
/// coordinator drops the read gets NOT_COORDINATOR.
pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: DescribeTransactionsRequest = call.decode()?;
    let finish = call.respond_later(|transaction_states| DescribeTransactionsResponse {
        transaction_states,
        ..DescribeTransactionsResponse::default()
    });
    let fallback = |id: &String| error_result(id, ErrorCode::NOT_COORDINATOR);
    let parts = gather(request.transactional_ids.iter().map(fallback).collect(), finish);

    let (image, rights) = (call.broker.image(), call.rights());
    for (id, part) in request.transactional_ids.into_iter().zip(parts) {
        if let Err(code) = rights.transactional_id(Operation::Describe, &id) {
            part.complete(error_result(&id, code));
            continue;
        }
        if id.is_empty() {
            part.complete(error_result(&id, ErrorCode::INVALID_REQUEST));
            continue;
        }

        let (key, rights) = (id.clone(), rights.clone());
        call.broker.transactions().read(&image, &key, move |shard| {
            part.complete(match shard.map(|shard| shard.committed().get(&id)) {
                Ok(Some(transaction)) => describe(id, transaction, &rights),
                Ok(None) => error_result(&id, ErrorCode::TRANSACTIONAL_ID_NOT_FOUND),
                Err(code) => error_result(&id, code),
            });
        });
    }
    Ok(())
}

fn describe(
    transactional_id: String,
    transaction: &Transaction,
    rights: &crate::access::Rights,
) -> TransactionState {
    let topics = transaction
        .partitions
        .iter()
        .filter(|(topic, _)| rights.may_describe(ResourceType::Topic, topic))
        .map(|(topic, indexes)| TopicData {
            topic: topic.to_string(),
            partitions: indexes.iter().copied().collect(),
        });
    TransactionState {
        error_code: ErrorCode::NONE,
        transactional_id,
        transaction_state: transaction.state.name().to_owned(),
        transaction_timeout_ms: transaction.timeout_ms,
        transaction_start_time_ms: transaction.began.map_or(-1, |began| began.0),
        producer_id: transaction.producer.id.0,
        producer_epoch: transaction.producer.epoch.0,
        topics: topics.collect(),
    }
}

fn error_result(id: &str, error_code: ErrorCode) -> TransactionState {
    TransactionState { error_code, transactional_id: id.to_owned(), ..TransactionState::default() }
}

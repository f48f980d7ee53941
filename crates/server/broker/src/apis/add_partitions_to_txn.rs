//! AddPartitionsToTxn: adds partitions to a transaction, either all of them or none.
//!
//! Up to version 3, clients send it before they produce. From version 4 on, brokers send it to add or only
//! verify the partitions that were produced to, for several transactions per request (KIP-890).

use base::error_code::ErrorCode;
use base::ids::{PartitionIndex, ProducerEpoch, ProducerId};
use machine::Producer;
use metadata::image::Image;
use net::session::Close;
use protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResponse, AddPartitionsToTxnResult,
    AddPartitionsToTxnTopicResult,
};
use security::acl::Operation;
use transactions::{Reply, TRANSACTION_VERSION_2, TopicPartition, TransactionRequest};

use crate::access::Rights;
use crate::broker::Broker;
use crate::gather::gather;
use crate::handler_context::Call;

/// The first version that batches several transactions.
const BATCHES_FROM: i16 = 4;

/// Checks each transaction of the request, submits it to its coordinator, and responds when all have a result.
pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: AddPartitionsToTxnRequest = call.decode()?;
    let is_batch = call.context.header.api_version >= BATCHES_FROM;

    // A broker that sends a batch needs ClusterAction. It has already checked the producer's ACLs.
    let mut rights = call.rights();
    if is_batch {
        if let Err(error_code) = rights.cluster(Operation::ClusterAction) {
            return call.send_response(&AddPartitionsToTxnResponse { error_code, ..Default::default() });
        }
        rights = Rights::UNRESTRICTED;
        call.connection_state.exempt_from_quotas();
    }

    // A client cannot add an internal topic with this request. A broker can, because it adds the partition of the
    // offsets topic for a TxnOffsetCommit.
    let authorize = |topic: &str| match !is_batch && Broker::is_internal(topic) {
        true => Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED),
        false => rights.topic(Operation::Write, topic),
    };

    let transactions = if is_batch { request.transactions } else { vec![only_transaction(request)] };
    let (image, downgrade) = (call.broker.image(), call.error_downgrader());
    let finish = call.respond_later(move |results| respond(is_batch, results));

    // Each transaction gets one part of the response. A part that is dropped without a result gets `fallback`.
    let fallback =
        |transaction: &AddPartitionsToTxnTransaction| result(transaction, |_| ErrorCode::NOT_COORDINATOR);
    let parts = gather(transactions.iter().map(fallback).collect(), finish);

    for (transaction, part) in transactions.into_iter().zip(parts) {
        if let Err(code) = rights.transactional_id(Operation::Write, &transaction.transactional_id) {
            part.complete(result(&transaction, |_| code));
            continue;
        }
        let partitions = partitions_of(&transaction);
        if let Some(codes) = partition_errors(&image, &partitions, authorize) {
            part.complete(result(&transaction, |position| codes[position]));
            continue;
        }
        if transaction.transactional_id.is_empty() {
            part.complete(result(&transaction, |_| ErrorCode::INVALID_REQUEST));
            continue;
        }

        // `version` is the producer's transaction version. A client that sends this request itself uses version 0, and
        // a broker adds partitions only for producers of version 2.
        let (id, version) =
            (transaction.transactional_id.clone(), if is_batch { TRANSACTION_VERSION_2 } else { 0 });
        let operation = operation_of(&transaction, partitions, version);
        let durable_topics = call.broker.durable_topics.clone();
        let on_reply = Box::new(move |reply| {
            let mut result = match reply {
                Ok(Reply::Added(code)) | Err(code) => result(&transaction, |_| downgrade(code)),
                Ok(Reply::Verified(codes)) => result(&transaction, |position| codes[position]),
                Ok(_) => result(&transaction, |_| ErrorCode::UNKNOWN_SERVER_ERROR),
            };

            // This tells the requesting broker whether the producer is known to write no topic with
            // `flush.messages=1`, in which case its committed offsets need no fsync.
            result.writes_ordinary_topics = durable_topics.is_ordinary(ProducerId(transaction.producer_id));
            part.complete(result);
        });
        call.broker.transactions().submit(&image, &id, operation, on_reply);
    }
    Ok(())
}

/// Returns the single transaction of a request before version 4, in the form that later versions use.
fn only_transaction(request: AddPartitionsToTxnRequest) -> AddPartitionsToTxnTransaction {
    AddPartitionsToTxnTransaction {
        transactional_id: request.v3_and_below_transactional_id,
        producer_id: request.v3_and_below_producer_id,
        producer_epoch: request.v3_and_below_producer_epoch,
        verify_only: false,
        topics: request.v3_and_below_topics,
    }
}

fn operation_of(
    transaction: &AddPartitionsToTxnTransaction,
    partitions: Vec<TopicPartition>,
    version: i16,
) -> TransactionRequest {
    let id = transaction.transactional_id.as_str().into();
    let producer = Producer {
        id: ProducerId(transaction.producer_id),
        epoch: ProducerEpoch(transaction.producer_epoch),
    };
    match transaction.verify_only {
        true => TransactionRequest::VerifyPartitions { id, producer, partitions },
        false => TransactionRequest::AddPartitions { id, producer, partitions, version, may_wait: true },
    }
}

fn partitions_of(transaction: &AddPartitionsToTxnTransaction) -> Vec<TopicPartition> {
    let of_topic = |topic: &AddPartitionsToTxnTopic| {
        let name = std::sync::Arc::<str>::from(topic.name.as_str());
        topic.partitions.iter().map(|index| (name.clone(), *index)).collect::<Vec<_>>()
    };
    transaction.topics.iter().flat_map(of_topic).collect()
}

/// Returns an error code per partition if any is denied or unknown; the others get OPERATION_NOT_ATTEMPTED.
fn partition_errors(
    image: &Image,
    partitions: &[TopicPartition],
    authorize: impl Fn(&str) -> Result<(), ErrorCode>,
) -> Option<Vec<ErrorCode>> {
    let code = |(topic, index): &TopicPartition| match authorize(topic) {
        Err(code) => code,
        Ok(())
            if image
                .topic_by_name(topic)
                .is_some_and(|topic| topic.has_partition(PartitionIndex(*index))) =>
        {
            ErrorCode::OPERATION_NOT_ATTEMPTED
        }
        Ok(()) => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    };
    let codes: Vec<_> = partitions.iter().map(code).collect();
    codes.iter().any(|code| *code != ErrorCode::OPERATION_NOT_ATTEMPTED).then_some(codes)
}

/// Builds a transaction's result. `code_at` maps a partition's position in the request to its error code.
fn result(
    transaction: &AddPartitionsToTxnTransaction,
    code_at: impl Fn(usize) -> ErrorCode,
) -> AddPartitionsToTxnResult {
    let mut positions = 0..;
    let mut next_code = || positions.next().map_or(ErrorCode::UNKNOWN_SERVER_ERROR, &code_at);
    let topics = transaction.topics.iter().map(|topic| AddPartitionsToTxnTopicResult {
        name: topic.name.clone(),
        results_by_partition: topic
            .partitions
            .iter()
            .map(|index| AddPartitionsToTxnPartitionResult {
                partition_index: *index,
                partition_error_code: next_code(),
            })
            .collect(),
    });
    AddPartitionsToTxnResult {
        topic_results: topics.collect(),
        transactional_id: transaction.transactional_id.clone(),
        writes_ordinary_topics: false,
    }
}

fn respond(is_batch: bool, results: Vec<AddPartitionsToTxnResult>) -> AddPartitionsToTxnResponse {
    if is_batch {
        let results_by_transaction = results;
        return AddPartitionsToTxnResponse {
            results_by_transaction,
            ..AddPartitionsToTxnResponse::default()
        };
    }
    let results_by_topic_v3_and_below =
        results.into_iter().flat_map(|transaction| transaction.topic_results).collect();
    AddPartitionsToTxnResponse { results_by_topic_v3_and_below, ..AddPartitionsToTxnResponse::default() }
}

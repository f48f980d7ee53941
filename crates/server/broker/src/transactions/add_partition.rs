//! Adds a partition to a transaction, or verifies that it is in it, before a transactional write (KIP-890). This has
//! the role of Kafka's `AddPartitionsToTxnManager`.

use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::{NodeId, PartitionIndex};
use groups::OFFSETS_TOPIC;
use machine::Producer;
use protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use protocol::request::{Request, Response};
use transactions::{Reply, TRANSACTION_VERSION_2, TRANSACTIONS_TOPIC, TopicPartition, TransactionRequest};

use super::TransactionCoordinators;
use crate::broker::Broker;
use crate::inter_broker_requests::InterBrokerRequest;
use crate::shard::OnWritten;

/// A request to add or verify one partition of a transaction.
#[derive(Clone, Debug)]
pub(crate) struct AddPartitionRequest {
    /// The transactional id.
    pub(crate) id: Arc<str>,
    /// The producer id and epoch.
    pub(crate) producer: Producer,
    /// The partition that is written to.
    pub(crate) partition: TopicPartition,
    /// Whether to add the partition. Otherwise it is only verified that the client has added it.
    pub(crate) adds: bool,
}

impl AddPartitionRequest {
    /// Sends the request to the transaction's coordinator, local or remote. `on_response` gets the resulting error
    /// code.
    pub(crate) fn send(self, broker: &Broker, on_response: OnWritten) {
        if self.id.is_empty() {
            return on_response(ErrorCode::INVALID_REQUEST);
        }
        let image = broker.image();
        let coordinator = image
            .topic_by_name(TRANSACTIONS_TOPIC)
            .and_then(|topic| topic.partition(TransactionCoordinators::partition_of(&image, &self.id)))
            .map_or(NodeId::NONE, |partition| partition.leader);
        if coordinator == NodeId::NONE {
            return on_response(ErrorCode::COORDINATOR_NOT_AVAILABLE);
        }

        // The reply also says whether the producer writes only ordinary topics, those without `flush.messages=1`. That
        // decides whether its committed offsets need an fsync.
        let note_writes = self.note_writes(broker);
        if coordinator != broker.node() {
            let request = Request::AddPartitionsToTxn(self.request());
            let on_response = Box::new(|response: Result<Response, _>| {
                note_writes(response.as_ref().is_ok_and(writes_ordinary_topics));
                on_response(error_code_of(response.ok()));
            });
            return broker.inter_broker_requests().submit_one(InterBrokerRequest {
                node: coordinator,
                request,
                on_response,
            });
        }

        let Self { id, producer, partition, adds } = self;
        let operation = match adds {
            true => TransactionRequest::AddPartitions {
                id: id.clone(),
                producer,
                partitions: vec![partition],
                version: TRANSACTION_VERSION_2,
                may_wait: true,
            },
            false => {
                TransactionRequest::VerifyPartitions { id: id.clone(), producer, partitions: vec![partition] }
            }
        };

        let durable_topics = broker.durable_topics.clone();
        let on_reply = Box::new(move |reply| {
            note_writes(durable_topics.is_ordinary(producer.id));
            on_response(match reply {
                Ok(Reply::Added(code)) => code,
                Ok(Reply::Verified(codes)) => codes.first().copied().unwrap_or(ErrorCode::NONE),
                Ok(_) => ErrorCode::UNKNOWN_SERVER_ERROR,
                Err(code) => code,
            });
        });
        broker.transactions().submit(&image, &id, operation, on_reply);
    }

    /// Returns a function that notes whether the producer writes only ordinary topics, if it is about to commit offsets.
    fn note_writes(&self, broker: &Broker) -> impl FnOnce(bool) + Send + use<> {
        let (topic, index) = &self.partition;
        let offsets =
            (**topic == *OFFSETS_TOPIC).then(|| (broker.durable_topics.clone(), PartitionIndex(*index)));
        let producer = self.producer.id;
        move |is_ordinary| {
            if let Some((durable_topics, index)) = offsets {
                durable_topics.note_offsets(index, producer, is_ordinary);
            }
        }
    }

    fn request(&self) -> AddPartitionsToTxnRequest {
        let (topic, index) = &self.partition;
        let transaction = AddPartitionsToTxnTransaction {
            transactional_id: self.id.to_string(),
            producer_id: self.producer.id.0,
            producer_epoch: self.producer.epoch.0,
            verify_only: !self.adds,
            topics: vec![AddPartitionsToTxnTopic { name: topic.to_string(), partitions: vec![*index] }],
        };
        AddPartitionsToTxnRequest { transactions: vec![transaction], ..AddPartitionsToTxnRequest::default() }
    }
}

fn writes_ordinary_topics(response: &Response) -> bool {
    let Response::AddPartitionsToTxn(response) = response else { return false };
    response.results_by_transaction.iter().any(|transaction| transaction.writes_ordinary_topics)
}

/// Returns the error code for the single partition of an AddPartitionsToTxn request.
fn error_code_of(response: Option<Response>) -> ErrorCode {
    let Some(Response::AddPartitionsToTxn(response)) = response else { return ErrorCode::NETWORK_EXCEPTION };
    if !response.error_code.is_none() {
        return response.error_code;
    }
    let topics = response.results_by_transaction.iter().flat_map(|transaction| &transaction.topic_results);
    let partition = topics.flat_map(|topic| &topic.results_by_partition).next();
    partition.map_or(ErrorCode::UNKNOWN_SERVER_ERROR, |partition| partition.partition_error_code)
}

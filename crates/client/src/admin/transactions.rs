//! Lists and describes transactions and producers, and aborts hanging transactions (KIP-664).

use base::error_code::ErrorCode;
use base::ids::{NodeId, Offset, ProducerEpoch, ProducerId};
use protocol::messages::describe_producers_request::{DescribeProducersRequest, TopicRequest};
use protocol::messages::describe_transactions_request::DescribeTransactionsRequest;
use protocol::messages::init_producer_id_request::InitProducerIdRequest;
use protocol::messages::list_transactions_request::ListTransactionsRequest;
use protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};

use super::Admin;
use crate::coordinator_lookup::{Coordinator, CoordinatorType};
use crate::error::{Error, Result};
use crate::record::TopicPartition;
use crate::transaction::call_coordinator;

/// A transaction returned by [`Admin::list_transactions`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionListing {
    /// The transactional ID.
    pub transactional_id: String,
    /// The transaction coordinator.
    pub coordinator: NodeId,
    /// The producer ID.
    pub producer_id: ProducerId,
    /// Kafka's name for the transaction state, such as `Ongoing` or `CompleteCommit`.
    pub state: String,
}

/// The result of [`Admin::describe_transaction`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionDescription {
    /// The transaction coordinator.
    pub coordinator: NodeId,
    /// The producer ID.
    pub producer_id: ProducerId,
    /// The producer epoch.
    pub producer_epoch: ProducerEpoch,
    /// Kafka's name for the transaction state.
    pub state: String,
    /// The transaction timeout in ms.
    pub timeout_ms: i32,
    /// Start time of the latest transaction, in ms since the Unix epoch.
    pub started_at_ms: Option<i64>,
    /// The partitions in the transaction.
    pub partitions: Vec<TopicPartition>,
}

/// The state that a partition leader keeps for one producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerState {
    /// The producer ID.
    pub producer_id: ProducerId,
    /// The producer epoch.
    pub producer_epoch: ProducerEpoch,
    /// The coordinator epoch of the producer's last transaction marker; -1 if there is none.
    pub coordinator_epoch: i32,
    /// The sequence number of the producer's last record; -1 if unknown.
    pub last_sequence: i32,
    /// Timestamp of the producer's last write, in ms since the Unix epoch; -1 if unknown.
    pub last_timestamp_ms: i64,
    /// The first offset of the producer's open transaction, if it has one.
    pub transaction_start: Option<Offset>,
}

impl Admin {
    /// Lists the transactions on all brokers, optionally only those running for longer than `longer_than_ms`
    /// and those whose whole transactional ID matches the regular expression `pattern`.
    ///
    /// # Errors
    /// If a broker does not respond or rejects the pattern.
    pub async fn list_transactions(
        &self,
        longer_than_ms: Option<i64>,
        pattern: Option<&str>,
    ) -> Result<Vec<TransactionListing>> {
        let request = ListTransactionsRequest {
            duration_filter: longer_than_ms.unwrap_or(-1),
            transactional_id_pattern: pattern.map(str::to_owned),
            ..ListTransactionsRequest::default()
        };
        self.cluster.refresh().await?;
        self.cluster.retry("listing transactions", || self.list_transactions_once(&request)).await
    }

    /// Asks every broker for its transactions. A retry must ask all brokers again, because the transactions of a
    /// failed broker move to the other brokers.
    async fn list_transactions_once(
        &self,
        request: &ListTransactionsRequest,
    ) -> Result<Vec<TransactionListing>> {
        let brokers: Vec<NodeId> = self.cluster.metadata().brokers.keys().copied().collect();
        let mut listed = Vec::new();
        for coordinator in brokers {
            let response = self.cluster.call(coordinator, request).await?;
            Error::check(response.error_code, None)?;
            listed.extend(response.transaction_states.into_iter().map(|state| TransactionListing {
                transactional_id: state.transactional_id,
                coordinator,
                producer_id: ProducerId(state.producer_id),
                state: state.transaction_state,
            }));
        }
        Ok(listed)
    }

    /// Returns the transaction state of a transactional ID.
    ///
    /// # Errors
    /// TRANSACTIONAL_ID_NOT_FOUND if the coordinator does not know the ID.
    pub async fn describe_transaction(&self, id: &str) -> Result<TransactionDescription> {
        let coordinator = Coordinator::new(self.cluster.clone(), CoordinatorType::Transaction, id.to_owned());
        let request = DescribeTransactionsRequest { transactional_ids: vec![id.to_owned()] };
        let response = self.cluster.retry("describing a transaction", || async {
            let code = |response: &protocol::messages::describe_transactions_response::DescribeTransactionsResponse| {
                response.transaction_states.first().map_or(ErrorCode::NONE, |state| state.error_code)
            };
            call_coordinator(&coordinator, &request, code).await
        });

        let missing = || Error::Corrupt("the server left out the transactional id".to_owned());
        let state = response.await?.transaction_states.into_iter().next().ok_or_else(missing)?;
        let coordinator = coordinator.node().await?;
        let partitions = state.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|index| TopicPartition::new(topic.topic.as_str(), *index))
        });
        Ok(TransactionDescription {
            coordinator,
            producer_id: ProducerId(state.producer_id),
            producer_epoch: ProducerEpoch(state.producer_epoch),
            timeout_ms: state.transaction_timeout_ms,
            started_at_ms: Some(state.transaction_start_time_ms).filter(|started| *started >= 0),
            partitions: partitions.collect(),
            state: state.transaction_state,
        })
    }

    /// Returns the producer states that a partition's leader holds.
    ///
    /// # Errors
    /// If the partition does not exist or has no leader.
    pub async fn describe_producers(&self, partition: &TopicPartition) -> Result<Vec<ProducerState>> {
        let topic = TopicRequest {
            name: partition.topic.to_string(),
            partition_indexes: vec![partition.partition.0],
        };
        let request = DescribeProducersRequest { topics: vec![topic] };

        let response = self.cluster.retry("describing producers", || async {
            let response = self.cluster.call(self.leader(partition).await?, &request).await?;
            let result = response.topics.into_iter().flat_map(|topic| topic.partitions).next();
            let result =
                result.ok_or_else(|| Error::Corrupt("the server left out the partition".to_owned()))?;
            Error::check(result.error_code, result.error_message.clone())?;
            Ok(result)
        });

        let producers = response.await?.active_producers.into_iter().map(|producer| ProducerState {
            producer_id: ProducerId(producer.producer_id),
            producer_epoch: ProducerEpoch(producer.producer_epoch as i16),
            coordinator_epoch: producer.coordinator_epoch,
            last_sequence: producer.last_sequence,
            last_timestamp_ms: producer.last_timestamp,
            transaction_start: Some(Offset(producer.current_txn_start_offset)).filter(|start| start.0 >= 0),
        });
        Ok(producers.collect())
    }

    /// Writes an abort marker for a hanging transaction to one partition, so that its last stable offset can
    /// advance.
    ///
    /// # Errors
    /// If the partition has a newer producer epoch or coordinator epoch, or has no leader.
    pub async fn abort_transaction(&self, partition: &TopicPartition, producer: ProducerState) -> Result<()> {
        let topic = WritableTxnMarkerTopic {
            name: partition.topic.to_string(),
            partition_indexes: vec![partition.partition.0],
        };
        let marker = WritableTxnMarker {
            producer_id: producer.producer_id.0,
            producer_epoch: producer.producer_epoch.0,
            transaction_result: false,
            topics: vec![topic],
            coordinator_epoch: producer.coordinator_epoch.max(0),
            ..WritableTxnMarker::default()
        };
        let request = WriteTxnMarkersRequest { markers: vec![marker] };

        let result = self.cluster.retry("aborting a transaction", || async {
            let response = self.cluster.call(self.leader(partition).await?, &request).await?;
            let topics = response.markers.iter().flat_map(|marker| &marker.topics);
            let result = topics.flat_map(|topic| &topic.partitions).next();
            Error::check(result.map_or(ErrorCode::NONE, |result| result.error_code), None)
        });
        result.await
    }

    /// Aborts the open transaction of a transactional ID, and fences its producer.
    ///
    /// # Errors
    /// If the transaction coordinator is unavailable or returns an error.
    pub async fn terminate_transaction(&self, id: &str) -> Result<()> {
        let coordinator = Coordinator::new(self.cluster.clone(), CoordinatorType::Transaction, id.to_owned());

        // Initializing a producer with this ID bumps its epoch, which aborts the transaction and fences the old
        // producer.
        let request = InitProducerIdRequest {
            transactional_id: Some(id.to_owned()),
            transaction_timeout_ms: 1,
            ..InitProducerIdRequest::default()
        };
        let result = self.cluster.retry("ending a transaction", || async {
            call_coordinator(&coordinator, &request, |response| response.error_code).await
        });
        result.await.map(drop)
    }

    /// Returns the partitions of `topic`, or of all topics if `None`, in a single attempt. With `broker`, returns only
    /// the partitions that have a replica on that broker.
    ///
    /// # Errors
    /// If the topic does not exist.
    pub async fn partitions_of(
        &self,
        topic: Option<&str>,
        broker: Option<NodeId>,
    ) -> Result<Vec<TopicPartition>> {
        let names = topic.map(|topic| [std::sync::Arc::<str>::from(topic)]);
        let response = self.cluster.ask_metadata(names.as_ref().map(|names| &names[..]), false).await?;

        let mut partitions = Vec::new();
        for topic in response.topics {
            let name = topic.name.unwrap_or_default();
            Error::check(topic.error_code, None)?;
            let selected = topic
                .partitions
                .iter()
                .filter(|partition| broker.is_none_or(|broker| partition.replica_nodes.contains(&broker.0)));
            partitions.extend(
                selected.map(|partition| TopicPartition::new(name.as_str(), partition.partition_index)),
            );
        }
        Ok(partitions)
    }

    /// Returns a partition's leader, and refreshes the metadata once if the leader is not cached.
    async fn leader(&self, partition: &TopicPartition) -> Result<NodeId> {
        if let Some(leader) = self.cluster.metadata().leader(partition) {
            return Ok(leader);
        }

        self.cluster.track(&partition.topic);
        self.cluster.refresh().await?;
        let metadata = self.cluster.metadata();
        metadata.leader(partition).ok_or_else(|| {
            let code = match metadata.partition(partition) {
                Some(_) => ErrorCode::LEADER_NOT_AVAILABLE,
                None => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            };
            Error::refused(code, None)
        })
    }
}

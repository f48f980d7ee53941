//! Transactions as operators see them: which there are, who takes part, and how one is ended that hangs.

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
use crate::coordinator::{Coordinator, CoordinatorType};
use crate::error::{Error, Result};
use crate::record::TopicPartition;
use crate::transaction::ask;

/// A line of [`Admin::list_transactions`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionListing {
    /// The transactional id.
    pub transactional_id: String,
    /// The broker that coordinates it.
    pub coordinator: NodeId,
    /// Its producer.
    pub producer_id: ProducerId,
    /// Where it stands, in Kafka's words: `Ongoing`, `CompleteCommit`.
    pub state: String,
}

/// What [`Admin::describe_transaction`] tells.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionDescription {
    /// The broker that coordinates it.
    pub coordinator: NodeId,
    /// Its producer.
    pub producer_id: ProducerId,
    /// The producer's epoch.
    pub producer_epoch: ProducerEpoch,
    /// Where it stands, in Kafka's words.
    pub state: String,
    /// How long a transaction may take, in ms.
    pub timeout_ms: i32,
    /// When the last transaction began, in ms since the epoch.
    pub started_at_ms: Option<i64>,
    /// Who takes part.
    pub partitions: Vec<TopicPartition>,
}

/// A producer as a partition remembers it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerState {
    /// Its id.
    pub producer_id: ProducerId,
    /// Its epoch.
    pub producer_epoch: ProducerEpoch,
    /// The epoch of the coordinator that ended its last transaction there; -1 when there was none.
    pub coordinator_epoch: i32,
    /// The sequence of its last record; -1 when that is not remembered.
    pub last_sequence: i32,
    /// When it wrote last, in ms since the epoch; -1 when that is not known.
    pub last_timestamp_ms: i64,
    /// Where its open transaction begins.
    pub transaction_start: Option<Offset>,
}

impl Admin {
    /// Transactional ids of all brokers: those whose transaction takes longer than `longer_than_ms`, and that `pattern`
    /// matches as a whole.
    ///
    /// # Errors
    /// A broker does not answer, or refuses the pattern.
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
        let brokers: Vec<NodeId> = self.cluster.metadata().brokers.keys().copied().collect();
        let mut listed = Vec::new();
        for coordinator in brokers {
            let answer = self.cluster.retry("listing transactions", || async {
                let answer = self.cluster.call(coordinator, &request).await?;
                Error::check(answer.error_code, None)?;
                Ok(answer)
            });
            listed.extend(answer.await?.transaction_states.into_iter().map(|state| TransactionListing {
                transactional_id: state.transactional_id,
                coordinator,
                producer_id: ProducerId(state.producer_id),
                state: state.transaction_state,
            }));
        }
        Ok(listed)
    }

    /// Where a transactional id stands.
    ///
    /// # Errors
    /// TRANSACTIONAL_ID_NOT_FOUND when nobody knows it.
    pub async fn describe_transaction(&self, id: &str) -> Result<TransactionDescription> {
        let coordinator = Coordinator::new(self.cluster.clone(), CoordinatorType::Transaction, id.to_owned());
        let request = DescribeTransactionsRequest { transactional_ids: vec![id.to_owned()] };
        let answer = self.cluster.retry("describing a transaction", || async {
            let code = |answer: &protocol::messages::describe_transactions_response::DescribeTransactionsResponse| {
                answer.transaction_states.first().map_or(ErrorCode::NONE, |state| state.error_code)
            };
            ask(&coordinator, &request, code).await
        });
        let nothing = || Error::Corrupt("the server left out the transactional id".to_owned());
        let state = answer.await?.transaction_states.into_iter().next().ok_or_else(nothing)?;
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

    /// The producers that a partition remembers, as its leader knows them.
    ///
    /// # Errors
    /// The partition does not exist, or has no leader.
    pub async fn describe_producers(&self, partition: &TopicPartition) -> Result<Vec<ProducerState>> {
        let topic = TopicRequest {
            name: partition.topic.to_string(),
            partition_indexes: vec![partition.partition.0],
        };
        let request = DescribeProducersRequest { topics: vec![topic] };
        let answer = self.cluster.retry("describing producers", || async {
            let answer = self.cluster.call(self.leader(partition).await?, &request).await?;
            let told = answer.topics.into_iter().flat_map(|topic| topic.partitions).next();
            let told = told.ok_or_else(|| Error::Corrupt("the server left out the partition".to_owned()))?;
            Error::check(told.error_code, told.error_message.clone())?;
            Ok(told)
        });
        let producers = answer.await?.active_producers.into_iter().map(|producer| ProducerState {
            producer_id: ProducerId(producer.producer_id),
            producer_epoch: ProducerEpoch(producer.producer_epoch as i16),
            coordinator_epoch: producer.coordinator_epoch,
            last_sequence: producer.last_sequence,
            last_timestamp_ms: producer.last_timestamp,
            transaction_start: Some(Offset(producer.current_txn_start_offset)).filter(|start| start.0 >= 0),
        });
        Ok(producers.collect())
    }

    /// Aborts in one partition what its coordinator has forgotten: readers of committed records go on.
    ///
    /// # Errors
    /// The partition knows a newer producer or coordinator, or has no leader.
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
        let told = self.cluster.retry("aborting a transaction", || async {
            let answer = self.cluster.call(self.leader(partition).await?, &request).await?;
            let topics = answer.markers.iter().flat_map(|marker| &marker.topics);
            let told = topics.flat_map(|topic| &topic.partitions).next();
            Error::check(told.map_or(ErrorCode::NONE, |told| told.error_code), None)
        });
        told.await
    }

    /// Aborts the open transaction of a transactional id, and fences its producer.
    ///
    /// # Errors
    /// Nobody coordinates the id.
    pub async fn terminate_transaction(&self, id: &str) -> Result<()> {
        let coordinator = Coordinator::new(self.cluster.clone(), CoordinatorType::Transaction, id.to_owned());
        let request = InitProducerIdRequest {
            transactional_id: Some(id.to_owned()),
            transaction_timeout_ms: 1,
            ..InitProducerIdRequest::default()
        };
        let told = self.cluster.retry("ending a transaction", || async {
            ask(&coordinator, &request, |answer| answer.error_code).await
        });
        told.await.map(drop)
    }

    /// The partitions of a topic, or of all, that have a replica on a broker, or on any.
    ///
    /// # Errors
    /// The topic does not exist.
    pub async fn partitions_of(
        &self,
        topic: Option<&str>,
        broker: Option<NodeId>,
    ) -> Result<Vec<TopicPartition>> {
        let names = topic.map(|topic| [std::sync::Arc::<str>::from(topic)]);
        let answer = self.cluster.ask_metadata(names.as_ref().map(|names| &names[..]), false).await?;
        let mut partitions = Vec::new();
        for topic in answer.topics {
            let name = topic.name.unwrap_or_default();
            Error::check(topic.error_code, None)?;
            let here = topic
                .partitions
                .iter()
                .filter(|partition| broker.is_none_or(|broker| partition.replica_nodes.contains(&broker.0)));
            partitions
                .extend(here.map(|partition| TopicPartition::new(name.as_str(), partition.partition_index)));
        }
        Ok(partitions)
    }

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

//! Builds Produce requests, and classifies the response for each batch.

use std::collections::HashMap;

use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, NodeId, Offset};
use bytes::Bytes;
use protocol::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use protocol::messages::produce_response::{PartitionProduceResponse, ProduceResponse};
use wire::piece::Piece;

use super::batch::ProducerBatch;
use super::options::{Acks, ProducerOptions};
use super::send_future::BatchAck;
use crate::cluster::{Broker, Cluster};
use crate::error::Error;

/// What the sender does with a batch after a Produce response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum BatchOutcome {
    /// The batch was appended to the log.
    Delivered(BatchAck),
    /// The error is retriable.
    Retry(Error),
    /// The broker reports a sequence gap. Retry, with an epoch bump if no earlier batch can fill the gap.
    OutOfOrder(Error),
    /// The batch exceeds the topic's size limit. Split it and retry.
    TooLarge(Error),
    /// Some records are invalid, and the others could be appended without them. Split it and retry.
    PartlyInvalid(Error),
    /// Every record of the batch is invalid for the same reason, so splitting would not help.
    Invalid(Error),
    /// The error is not retriable.
    Failed(Error),
}

/// Builds a request for `batches`, at most one per partition. `records` holds their serialized bytes.
pub(super) fn produce_request(
    batches: &[ProducerBatch],
    records: Vec<Bytes>,
    options: &ProducerOptions,
) -> ProduceRequest {
    let mut indexes: HashMap<&str, usize> = HashMap::new();
    let mut topic_data: Vec<TopicProduceData> = Vec::new();
    for (batch, records) in batches.iter().zip(records) {
        let name = &batch.partition.topic;
        let index = *indexes.entry(name).or_insert_with(|| {
            topic_data.push(TopicProduceData {
                name: name.to_string(),
                topic_id: batch.topic_id.0,
                partition_data: Vec::new(),
            });
            topic_data.len() - 1
        });
        topic_data[index].partition_data.push(PartitionProduceData {
            index: batch.partition.partition.0,
            records: Some(Piece::Memory(records)),
        });
    }

    let timeout_ms = i32::try_from(options.request_timeout.as_millis()).unwrap_or(i32::MAX);
    let acks = match options.acks {
        Acks::None => 0,
        Acks::Leader => 1,
        Acks::All => -1,
    };

    // The caller fills in the transactional ID.
    ProduceRequest { transactional_id: None, acks, timeout_ms, topic_data }
}

/// The first Produce version that identifies topics by ID. A topic whose ID is unknown needs an older one.
pub(super) const FIRST_VERSION_WITH_TOPIC_IDS: i16 = 13;

/// Returns the outcome of each batch, and applies the response's leader hints to the metadata (KIP-951).
pub(super) fn batch_outcomes(
    cluster: &Cluster,
    batches: &[ProducerBatch],
    response: ProduceResponse,
) -> Vec<BatchOutcome> {
    // From version 13 on a response identifies topics by ID, so the batches supply the names.
    let names: HashMap<_, _> =
        batches.iter().map(|batch| (batch.topic_id.0, &batch.partition.topic)).collect();
    let mut rows: HashMap<(String, i32), PartitionProduceResponse> = HashMap::new();
    for topic in response.responses {
        let name = match topic.name.is_empty() {
            true => names.get(&topic.topic_id).map(ToString::to_string),
            false => Some(topic.name),
        };
        let Some(name) = name else { continue };
        for row in topic.partition_responses {
            rows.insert((name.clone(), row.index), row);
        }
    }

    let endpoint = |leader: i32| {
        let row = response.node_endpoints.iter().find(|row| row.node_id == leader)?;
        let id = NodeId(row.node_id);
        Some(Broker { id, host: row.host.clone(), port: row.port, rack: row.rack.clone() })
    };
    let outcome_of = |batch: &ProducerBatch| {
        let key = (batch.partition.topic.to_string(), batch.partition.partition.0);
        let Some(row) = rows.remove(&key) else {
            return BatchOutcome::Failed(Error::Corrupt("the response omits the partition".to_owned()));
        };

        // A row without a leader hint has -1 in both fields, which `learn_leader` ignores.
        let (leader, epoch) = (row.current_leader.leader_id, row.current_leader.leader_epoch);
        cluster.learn_leader(
            &batch.partition,
            batch.topic_id,
            NodeId(leader),
            LeaderEpoch(epoch),
            endpoint(leader),
        );
        batch_outcome(row, batch.record_count())
    };
    batches.iter().map(outcome_of).collect()
}

/// Classifies the response for one batch of `record_count` records by its error code. In the response and in the
/// acknowledgement, -1 stands for an offset or a log append time that is not known.
fn batch_outcome(row: PartitionProduceResponse, record_count: i32) -> BatchOutcome {
    let ack = |base_offset: i64| BatchAck {
        base_offset: Offset(base_offset),
        log_append_time: (row.log_append_time_ms >= 0).then_some(row.log_append_time_ms),
    };
    match row.error_code {
        ErrorCode::NONE => BatchOutcome::Delivered(ack(row.base_offset)),
        // An earlier attempt was appended, but the broker no longer knows its offset.
        ErrorCode::DUPLICATE_SEQUENCE_NUMBER => BatchOutcome::Delivered(ack(-1)),
        code @ (ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER | ErrorCode::UNKNOWN_PRODUCER_ID) => {
            BatchOutcome::OutOfOrder(Error::refused(code, row.error_message))
        }
        code @ ErrorCode::MESSAGE_TOO_LARGE => {
            BatchOutcome::TooLarge(Error::refused(code, row.error_message))
        }

        // Splitting the batch helps only if some of its records are valid, or invalid for another reason.
        code @ ErrorCode::INVALID_RECORD if let [first, ..] = &row.record_errors[..] => {
            let reason = &first.batch_index_error_message;
            let with_same_reason =
                row.record_errors.iter().filter(|error| error.batch_index_error_message == *reason).count();
            let error = Error::refused(code, row.error_message);
            if with_same_reason < record_count as usize {
                BatchOutcome::PartlyInvalid(error)
            } else {
                BatchOutcome::Invalid(error)
            }
        }
        code if code.retriable() => BatchOutcome::Retry(Error::refused(code, row.error_message)),
        code => BatchOutcome::Failed(Error::refused(code, row.error_message)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_code_has_its_consequence() {
        let check = |code: ErrorCode, expect: fn(&BatchOutcome) -> bool| {
            let row = PartitionProduceResponse { error_code: code, base_offset: 7, ..Default::default() };
            let batch_outcome = batch_outcome(row, 1);
            assert!(expect(&batch_outcome), "{code}: {batch_outcome:?}");
        };
        check(ErrorCode::NONE, |v| matches!(v, BatchOutcome::Delivered(ack) if ack.base_offset == Offset(7)));
        check(
            ErrorCode::DUPLICATE_SEQUENCE_NUMBER,
            |v| matches!(v, BatchOutcome::Delivered(ack) if ack.base_offset == Offset::NONE),
        );
        check(ErrorCode::NOT_LEADER_OR_FOLLOWER, |v| matches!(v, BatchOutcome::Retry(_)));
        check(ErrorCode::NOT_ENOUGH_REPLICAS, |v| matches!(v, BatchOutcome::Retry(_)));
        check(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER, |v| matches!(v, BatchOutcome::OutOfOrder(_)));
        check(ErrorCode::UNKNOWN_PRODUCER_ID, |v| matches!(v, BatchOutcome::OutOfOrder(_)));
        check(ErrorCode::MESSAGE_TOO_LARGE, |v| matches!(v, BatchOutcome::TooLarge(_)));
        check(ErrorCode::INVALID_RECORD, |v| matches!(v, BatchOutcome::Failed(_)));
        check(ErrorCode::TOPIC_AUTHORIZATION_FAILED, |v| matches!(v, BatchOutcome::Failed(_)));
    }
}

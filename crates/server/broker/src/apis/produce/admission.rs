//! Decides what happens to the batch of one partition of a Produce request. The decision has no side effects.

#[cfg(test)]
mod tests;

use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::{PartitionIndex, Sequence, TopicId};
use machine::Producer;
use protocol::messages::produce_request::PartitionProduceData;
use replication::acks::Acks;
use storage::append::AppendRefusal;
use wire::piece::Piece;
use wire::validate::{Refused, only_batch};

use crate::access::Rights;
use crate::broker::Broker;
use crate::held_produce::is_exempt;
use crate::partition::PartitionHandle;
use crate::request_context::RequestContext;
use crate::schema_check::CheckedTopic;
use crate::shard::{Op, Verification, VerificationResult};
use crate::transactions::add_partition::AddPartitionRequest;
use crate::validated_batch::ValidatedBatch;

/// The first version whose clients know TRANSACTION_ABORTABLE (KIP-890).
const ABORTABLE_FROM: i16 = 11;
/// The first version in which producing to a partition adds it to the transaction (KIP-890).
const ADDS_PARTITIONS_FROM: i16 = 12;
/// The only client id that may produce to internal topics.
const ADMIN_CLIENT: &str = "__admin_client";

/// What all partitions of a request share.
pub(super) struct RequestFacts<'a> {
    pub(super) broker: &'a Arc<Broker>,
    pub(super) context: &'a RequestContext,
    pub(super) rights: &'a Rights,
    pub(super) transactional_id: Option<&'a Arc<str>>,
    /// The request's `acks`, or `None` if the value is invalid.
    pub(super) acks: Option<Acks>,
    /// The error of a malformed batch that every partition gets.
    pub(super) error: Option<&'a Refused>,
}

/// What all partitions of one topic in a request share.
pub(super) struct TopicFacts {
    /// The topic's id, or an error if the topic is unknown or the producer may not write to it.
    pub(super) id: Result<TopicId, ErrorCode>,
    /// Whether the ACLs forbid the write.
    pub(super) is_denied: bool,
    /// The topic's schema validation, if it has any.
    pub(super) schema_check: Option<Arc<CheckedTopic>>,
}

/// What happens to a batch.
pub(super) enum Admission<'a> {
    /// The partition's response has this error.
    Refuse(AppendRefusal),
    /// The batch waits for the schema validation of this topic.
    Hold(ValidatedBatch, &'a Arc<CheckedTopic>),
    /// The batch goes to its partition's shard.
    Submit(ValidatedBatch),
}

#[inline]
pub(super) fn admit<'a>(
    request: &RequestFacts<'_>,
    topic: &'a TopicFacts,
    data: PartitionProduceData,
) -> Admission<'a> {
    let batch = match validate(request, topic, data) {
        Ok(batch) => batch,
        Err(refusal) => return Admission::Refuse(refusal),
    };
    let Some(schema_check) = &topic.schema_check else { return Admission::Submit(batch) };
    if is_exempt(request.context, request.rights, request.broker, &batch.handle.shared.topic) {
        return Admission::Submit(batch);
    }
    Admission::Hold(batch, schema_check)
}

/// Makes the checks that need no log. Their order is Kafka's, and decides which error a producer gets.
#[inline]
fn validate(
    request: &RequestFacts<'_>,
    topic: &TopicFacts,
    data: PartitionProduceData,
) -> Result<ValidatedBatch, AppendRefusal> {
    if let Some(refused) = request.error {
        return Err(AppendRefusal::from(refused.clone()));
    }
    let Some(requested_acks) = request.acks else {
        return Err(AppendRefusal::of(ErrorCode::INVALID_REQUIRED_ACKS));
    };

    let topic_id = topic.id.map_err(AppendRefusal::of)?;
    let handle = request.broker.led(topic_id, PartitionIndex(data.index)).map_err(AppendRefusal::of)?;
    let is_internal = Broker::is_internal(&handle.shared.topic);
    if is_internal && request.context.header.client_id.as_deref() != Some(ADMIN_CLIENT) {
        return Err(AppendRefusal::of(ErrorCode::INVALID_TOPIC_EXCEPTION));
    }

    // A decoded request is always in memory, so this fails only for null records.
    let Some(Piece::Memory(batch)) = data.records else {
        return Err(AppendRefusal::new(ErrorCode::INVALID_RECORD, "the partition has no records"));
    };
    let header = only_batch(&batch, request.context.header.api_version)
        .map_err(|refused| AppendRefusal::from(*refused))?;

    // A transactional batch may have to be verified: the coordinator must confirm that the partition is in the
    // transaction, or add it.
    let verification = match (header.attributes().is_transactional(), request.transactional_id) {
        (false, _) => None,
        (true, None) => return Err(AppendRefusal::of(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED)),
        (true, Some(id)) => {
            let producer = Producer { id: header.producer_id(), epoch: header.producer_epoch() };
            new_verification(request, &handle, id.clone(), producer, header.base_sequence())
        }
    };

    let records = header.record_count();
    let is_relayed = handle.shared.is_relayed();
    // A partition that replicates through the object store treats acks=1 as acks=all. Otherwise each leader change
    // would lose the acknowledged records of one upload interval.
    let acks = if is_relayed && requested_acks == Acks::Leader { Acks::All } else { requested_acks };
    Ok(ValidatedBatch { handle, batch, verification, records, acks, is_relayed })
}

/// Prepares the request that verifies or adds the partition at the transaction coordinator. Returns
/// `None` if verification is disabled and the version does not add partitions.
fn new_verification(
    request: &RequestFacts<'_>,
    handle: &PartitionHandle,
    id: Arc<str>,
    producer: Producer,
    base_sequence: Sequence,
) -> Option<Verification> {
    let version = request.context.header.api_version;
    let adds = version >= ADDS_PARTITIONS_FROM;
    if !adds && !request.broker.config().transaction_partition_verification_enable {
        return None;
    }

    let partition = (handle.shared.topic.clone(), handle.shared.index.0);
    let add_partition = AddPartitionRequest { id, producer, partition, adds };
    let (broker, shard, slot) = (request.broker.clone(), handle.shard.clone(), handle.slot);
    let send_request = Box::new(move || {
        let on_response = Box::new(move |code| {
            shard.submit_one(Op::Verified(slot, producer, verification_result(code, version)));
        });
        add_partition.send(&broker, on_response);
    });
    Some(Verification { producer, base_sequence, begins_at_zero: adds, send_request })
}

/// Maps the transaction coordinator's verification result to the error that the producer gets.
fn verification_result(code: ErrorCode, version: i16) -> VerificationResult {
    let unverified = || {
        let name = code.name().unwrap_or_default();
        let message = format!(
            "Unable to verify the partition has been added to the transaction. Underlying error: {name}"
        );
        AppendRefusal::new(ErrorCode::NOT_ENOUGH_REPLICAS, message)
    };
    match code {
        ErrorCode::NONE => Ok(()),
        ErrorCode::PRODUCER_FENCED => Err(AppendRefusal::of(ErrorCode::INVALID_PRODUCER_EPOCH)),
        ErrorCode::TRANSACTION_ABORTABLE if version < ABORTABLE_FROM => {
            let message = "Partition was not added to the transaction";
            Err(AppendRefusal::new(ErrorCode::INVALID_TXN_STATE, message))
        }
        // These errors are reported as NOT_ENOUGH_REPLICAS, which clients retry without refreshing metadata.
        ErrorCode::NETWORK_EXCEPTION
        | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
        | ErrorCode::COORDINATOR_NOT_AVAILABLE
        | ErrorCode::NOT_COORDINATOR => Err(unverified()),
        ErrorCode::CONCURRENT_TRANSACTIONS if version < ADDS_PARTITIONS_FROM => Err(unverified()),
        code => Err(AppendRefusal::of(code)),
    }
}

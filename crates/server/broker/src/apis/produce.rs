//! Produce: validates each partition's batch and submits it to the partition's shard.
//! `crate::delayed_produce` collects the results into the response.

use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::{PartitionIndex, Sequence, TopicId};
use base::sync::Mutex;
use machine::Producer;
use net::session::Close;
use protocol::messages::produce_request::{PartitionProduceData, ProduceRequest};
use replication::acks::Acks;
use security::acl::Operation;
use storage::append::AppendRefusal;
use wire::batch::Batch;
use wire::piece::Piece;
use wire::validate::{Refused, only_batch};

use crate::access::Rights;
use crate::broker::Broker;
use crate::delayed_produce::ProduceState;
pub use crate::delayed_produce::{PendingProduce, ProducePart};
use crate::handler_context::Call;
use crate::held_produce::{HeldBatch, HeldProduce, is_exempt};
use crate::partition::PartitionHandle;
use crate::schema_check::BatchCheck;
use crate::shard::{Effects, Op, Verification, VerificationResult};
use crate::transactions::add_partition::AddPartitionRequest;
use crate::validated_batch::ValidatedBatch;

/// The first version whose clients know TRANSACTION_ABORTABLE (KIP-890).
const ABORTABLE_FROM: i16 = 11;
/// The first version in which producing to a partition adds it to the transaction (KIP-890).
const ADDS_PARTITIONS_FROM: i16 = 12;
/// The only client id that may produce to internal topics.
const ADMIN_CLIENT: &str = "__admin_client";

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request_bytes = call.body.remaining();
    let request: ProduceRequest = call.decode()?;
    let rights = call.rights();
    let transaction = authorize_transaction(&rights, &request);
    let Call { broker, context, permit, ticket, tickets, replies, connection_state, now, .. } = call;
    let acks = Acks::from_wire(request.acks);
    let version = context.header.api_version;
    let request_error = request_level_error(&request, version);
    let pending = Arc::new(PendingProduce {
        context,
        // An invalid `acks` value still gets a response, with INVALID_REQUIRED_ACKS.
        acks: acks.unwrap_or(Acks::Leader),
        transactional_id: request.transactional_id.as_deref().map(Arc::from),
        ticket,
        received: now.mono,
        replies: replies.clone(),
        broker: broker.clone(),
        state: Mutex::new(ProduceState::new(&request, permit)),
    });
    let mut waits_for_followers = matches!(acks, Some(Acks::All));
    let mut effects = Effects::default();
    pending.finish_if_complete(&mut effects);
    let mut held = Vec::new();
    for (topic_position, topic) in request.topic_data.into_iter().enumerate() {
        let found = broker.find_topic(&topic, pending.by_id());
        let allowed = transaction.and_then(|()| match pending.by_id() {
            true => rights.topic_id(Operation::Write, TopicId(topic.topic_id)),
            false => rights.topic(Operation::Write, &topic.name),
        });
        // A denied batch must not affect the producer whose id it carries. A topic id may just not be known
        // here yet.
        let is_denied = allowed.is_err_and(|code| code != ErrorCode::UNKNOWN_TOPIC_ID);
        let found = allowed.and(found);
        let checked_topic = match found {
            Ok(id) => broker.schema_checks().topic(id),
            Err(_) => None,
        };
        for (position, data) in topic.partition_data.into_iter().enumerate() {
            let part = ProducePart {
                pending: pending.clone(),
                topic: topic_position as u32,
                partition: position as u32,
                sequenced: sequenced(&data).filter(|_| !is_denied),
                traffic: None,
                awaits_relay: false,
            };
            let validated = match (&request_error, acks, &found) {
                (Some(refused), ..) => Err(AppendRefusal::from(refused.as_ref().clone())),
                (None, None, _) => Err(AppendRefusal::of(ErrorCode::INVALID_REQUIRED_ACKS)),
                (None, Some(_), Err(code)) => Err(AppendRefusal::of(*code)),
                (None, Some(acks), Ok(id)) => {
                    validate(&pending, *id, data).map(|validated| {
                        let is_relayed = validated.handle.shared.is_relayed();
                        connection_state.has_relayed_produces |= is_relayed;
                        // Otherwise each leader change would lose the acknowledged records of an interval.
                        if is_relayed && acks == Acks::Leader {
                            waits_for_followers = true;
                            return (validated, Acks::All);
                        }
                        (validated, acks)
                    })
                }
            };
            match validated {
                Ok((validated, acks)) => match &checked_topic {
                    Some(topic)
                        if !is_exempt(&pending.context, &rights, broker, &validated.handle.shared.topic) =>
                    {
                        held.push(HeldBatch { validated, acks, part, check: BatchCheck::new(topic.clone()) });
                    }
                    _ => validated.submit(acks, part, connection_state),
                },
                Err(refusal) => part.refuse(refusal, &mut effects),
            }
        }
    }
    if waits_for_followers {
        tickets.expire_at(ticket, now.mono.plus_ms(request.timeout_ms.into()), pending);
    }
    effects.wake();
    if !held.is_empty() {
        HeldProduce::new(held, request_bytes, request.timeout_ms, now.mono).advance(
            broker,
            connection_state,
            now,
        );
    }
    Ok(())
}

fn authorize_transaction(rights: &Rights, request: &ProduceRequest) -> Result<(), ErrorCode> {
    let Some(id) = request.transactional_id.as_deref().filter(|_| rights.is_restricted()) else {
        return Ok(());
    };
    let is_transactional = |data: &PartitionProduceData| matches!(&data.records, Some(Piece::Memory(bytes)) if Batch::parse_header(bytes).is_ok_and(|batch| batch.attributes().is_transactional()));
    match request.topic_data.iter().flat_map(|topic| &topic.partition_data).any(is_transactional) {
        true => rights.transactional_id(Operation::Write, id),
        false => Ok(()),
    }
}

fn sequenced(data: &PartitionProduceData) -> Option<(Producer, Sequence)> {
    let Some(Piece::Memory(bytes)) = &data.records else { return None };
    let batch = Batch::parse_header(bytes).ok().filter(Batch::has_producer_id)?;
    Some((Producer { id: batch.producer_id(), epoch: batch.producer_epoch() }, batch.base_sequence()))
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
        // Reported as NOT_ENOUGH_REPLICAS, which clients retry without refreshing metadata.
        ErrorCode::NETWORK_EXCEPTION
        | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
        | ErrorCode::COORDINATOR_NOT_AVAILABLE
        | ErrorCode::NOT_COORDINATOR => Err(unverified()),
        ErrorCode::CONCURRENT_TRANSACTIONS if version < ADDS_PARTITIONS_FROM => Err(unverified()),
        code => Err(AppendRefusal::of(code)),
    }
}

/// Finds a malformed batch that Kafka rejects before it handles partitions individually. Every partition then
/// gets that error.
fn request_level_error(request: &ProduceRequest, version: i16) -> Option<Box<Refused>> {
    let partitions = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
    let refused = partitions.filter_map(|data| match &data.records {
        Some(Piece::Memory(bytes)) => only_batch(bytes, version).err(),
        _ => None,
    });
    refused.into_iter().find(|refused| refused.whole_request)
}

/// Validates a batch before it is submitted to the shard.
fn validate(
    pending: &PendingProduce,
    topic: TopicId,
    data: PartitionProduceData,
) -> Result<ValidatedBatch, AppendRefusal> {
    let handle = pending.broker.led(topic, PartitionIndex(data.index)).map_err(AppendRefusal::of)?;
    let internal = Broker::is_internal(&handle.shared.topic);
    if internal && pending.context.header.client_id.as_deref() != Some(ADMIN_CLIENT) {
        return Err(AppendRefusal::of(ErrorCode::INVALID_TOPIC_EXCEPTION));
    }
    let Some(Piece::Memory(batch)) = data.records else {
        return Err(AppendRefusal::new(ErrorCode::INVALID_RECORD, "the partition has no records"));
    };
    let header = only_batch(&batch, pending.context.header.api_version)
        .map_err(|refused| AppendRefusal::from(*refused))?;
    let verification = match (header.attributes().is_transactional(), &pending.transactional_id) {
        (false, _) => None,
        (true, None) => return Err(AppendRefusal::of(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED)),
        (true, Some(id)) => {
            let producer = Producer { id: header.producer_id(), epoch: header.producer_epoch() };
            new_verification(pending, &handle, id.clone(), producer, header.base_sequence())
        }
    };
    let records = header.record_count();
    Ok(ValidatedBatch { handle, batch, verification, records })
}

/// Prepares the request that verifies or adds the partition at the transaction coordinator. Returns
/// `None` if verification is disabled and the version does not add partitions.
fn new_verification(
    pending: &PendingProduce,
    handle: &PartitionHandle,
    id: Arc<str>,
    producer: Producer,
    base_sequence: Sequence,
) -> Option<Verification> {
    let version = pending.context.header.api_version;
    let adds = version >= ADDS_PARTITIONS_FROM;
    if !adds && !pending.broker.config().transaction_partition_verification_enable {
        return None;
    }
    let partition = (handle.shared.topic.clone(), handle.shared.index.0);
    let request = AddPartitionRequest { id, producer, partition, adds };
    let (broker, shard, slot) = (pending.broker.clone(), handle.shard.clone(), handle.slot);
    let ask = Box::new(move || {
        let on_response = Box::new(move |code| {
            shard.submit_one(Op::Verified(slot, producer, verification_result(code, version)));
        });
        request.send(&broker, on_response);
    });
    Some(Verification { producer, base_sequence, begins_at_zero: adds, ask })
}

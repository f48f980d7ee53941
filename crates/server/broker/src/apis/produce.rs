//! Produce: refuses each partition's batch, holds it for schema validation, or submits it to the partition's shard.
//! `admission` decides which, and `crate::delayed_produce` collects the results into the response.

mod admission;

use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::{Sequence, TopicId};
use base::sync::Mutex;
use machine::Producer;
use net::session::Close;
use protocol::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use replication::acks::Acks;
use security::acl::Operation;
use wire::batch::Batch;
use wire::piece::Piece;
use wire::validate::{Refused, only_batch};

use crate::access::Rights;
use crate::delayed_produce::ProduceState;
pub use crate::delayed_produce::{PendingProduce, ProducePart};
use crate::handler_context::Call;
use crate::held_produce::{HeldBatch, HeldProduce};
use crate::schema_check::BatchCheck;
use crate::shard::Effects;
use admission::{Admission, RequestFacts, TopicFacts, admit};

/// Decides about each partition's batch. The response is sent when the last partition has its result.
pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request_bytes = call.body.remaining();
    let request: ProduceRequest = call.decode()?;
    let rights = call.rights();
    let transaction = authorize_transaction(&rights, &request);

    let Call { broker, context, permit, ticket, tickets, replies, connection_state, now, .. } = call;
    let acks = Acks::from_wire(request.acks);
    let request_error = request_level_error(&request, context.header.api_version);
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

    let facts = RequestFacts {
        broker,
        context: &pending.context,
        rights: &rights,
        transactional_id: pending.transactional_id.as_ref(),
        acks,
        error: request_error.as_deref(),
    };

    let mut waits_for_followers = acks == Some(Acks::All);

    // `effects` collects the wake-ups of connections, which are made together at the end.
    let mut effects = Effects::default();

    // A request without partitions is complete already.
    pending.finish_if_complete(&mut effects);
    let mut held = Vec::new();
    for (topic_position, topic_data) in request.topic_data.into_iter().enumerate() {
        let topic = look_up_topic(&pending, &rights, transaction, &topic_data);
        for (position, data) in topic_data.partition_data.into_iter().enumerate() {
            // `sequenced` is the producer and base sequence of an idempotent batch. A denied batch gets none, because
            // it must not affect the producer whose id it carries.
            let sequenced = sequenced(&data).filter(|_| !topic.is_denied);
            let part = ProducePart {
                pending: pending.clone(),
                topic: topic_position as u32,
                partition: position as u32,
                sequenced,
                traffic: None,
                awaits_relay: false,
            };

            let admission = admit(&facts, &topic, data);
            if let Admission::Hold(batch, _) | Admission::Submit(batch) = &admission {
                // A relayed batch replicates through the object store, and waits for the followers even with `acks=1`.
                connection_state.has_relayed_produces |= batch.is_relayed;
                waits_for_followers |= batch.acks == Acks::All;
            }
            match admission {
                Admission::Refuse(refusal) => part.refuse(refusal, &mut effects),
                Admission::Hold(validated, topic) => {
                    held.push(HeldBatch { validated, part, check: BatchCheck::new(topic.clone()) });
                }
                Admission::Submit(validated) => validated.submit(part, connection_state),
            }
        }
    }

    // Only a request that waits for followers has a timeout, after which its remaining partitions get
    // REQUEST_TIMED_OUT.
    if waits_for_followers {
        tickets.expire_at(ticket, now.mono.plus_ms(request.timeout_ms.into()), pending);
    }
    effects.wake();

    // `advance` submits or refuses the held batches if all their schema checks can end now. Otherwise the connection
    // keeps the batches, and starts no other request meanwhile.
    if !held.is_empty() {
        let held = HeldProduce::new(held, request_bytes, request.timeout_ms, now.mono);
        held.advance(broker, connection_state, now);
    }
    Ok(())
}

/// Finds and authorizes a topic. `transaction` is the result of [`authorize_transaction`].
#[inline]
fn look_up_topic(
    pending: &PendingProduce,
    rights: &Rights,
    transaction: Result<(), ErrorCode>,
    topic: &TopicProduceData,
) -> TopicFacts {
    let found = pending.broker.find_topic(topic, pending.by_id());
    let allowed = transaction.and_then(|()| match pending.by_id() {
        true => rights.topic_id(Operation::Write, TopicId(topic.topic_id)),
        false => rights.topic(Operation::Write, &topic.name),
    });
    // A topic id may just not be known here yet.
    let is_denied = allowed.is_err_and(|code| code != ErrorCode::UNKNOWN_TOPIC_ID);
    let id = allowed.and(found);
    let schema_check = id.ok().and_then(|id| pending.broker.schema_checks().topic(id));
    TopicFacts { id, is_denied, schema_check }
}

/// Checks Write on the transactional id, if the request has a transactional batch.
fn authorize_transaction(rights: &Rights, request: &ProduceRequest) -> Result<(), ErrorCode> {
    let Some(id) = request.transactional_id.as_deref().filter(|_| rights.is_restricted()) else {
        return Ok(());
    };
    match request.topic_data.iter().flat_map(|topic| &topic.partition_data).any(is_transactional) {
        true => rights.transactional_id(Operation::Write, id),
        false => Ok(()),
    }
}

fn is_transactional(data: &PartitionProduceData) -> bool {
    let Some(Piece::Memory(bytes)) = &data.records else { return false };
    Batch::parse_header(bytes).is_ok_and(|batch| batch.attributes().is_transactional())
}

/// Returns the producer and the base sequence of a batch, if it has a producer id.
fn sequenced(data: &PartitionProduceData) -> Option<(Producer, Sequence)> {
    let Some(Piece::Memory(bytes)) = &data.records else { return None };
    let batch = Batch::parse_header(bytes).ok().filter(Batch::has_producer_id)?;
    Some((Producer { id: batch.producer_id(), epoch: batch.producer_epoch() }, batch.base_sequence()))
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

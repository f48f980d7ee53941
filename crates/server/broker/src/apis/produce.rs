//! Produce: validates each partition's batch and submits it to the partition's shard. `crate::produce`
//! collects the results into the response.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError};

use base::error_code::ErrorCode;
use base::ids::{Offset, PartitionIndex, Sequence, TopicId};
use base::time::{MonoTime, Now};
use machine::Producer;
use net::permits::Permit;
use net::session::Close;
use protocol::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse, ProduceResponse,
    TopicProduceResponse,
};
use replication::acks::Acks;
use security::acl::Operation;
use storage::append::{AppendRefusal, Appended};
use storage::producers::Producers;
use wire::batch::Batch;
use wire::piece::Piece;
use wire::validate::{Refused, only_batch};

use crate::access::Rights;
use crate::broker::Broker;
use crate::call::{self, Call};
use crate::context::RequestContext;
use crate::metrics::Traffic;
use crate::partition::PartitionHandle;
use crate::refused_batches::Stream;
use crate::replies::{Expire, Replies, Reply, Ticket};
use crate::shard::{Append, Appender, Effects, Op, Verdict, Verification, Woken};
use crate::transactions::join::Join;

/// The first version that names topics by id (KIP-516).
const TOPIC_IDS_FROM: i16 = 13;
/// The first version whose errors carry the current leader (KIP-951).
const LEADER_FROM: i16 = 10;
/// The first version whose clients know TRANSACTION_ABORTABLE (KIP-890).
const ABORTABLE_FROM: i16 = 11;
/// The first version in which producing to a partition adds it to the transaction (KIP-890).
const JOINS_FROM: i16 = 12;
/// The only client id that may produce to internal topics.
const ADMIN_CLIENT: &str = "__admin_client";

/// A Produce request whose partitions have not all completed (Kafka's `DelayedProduce`).
pub struct PendingProduce {
    context: RequestContext,
    acks: Acks,
    transactional_id: Option<Arc<str>>,
    ticket: Ticket,
    received: MonoTime,
    replies: Arc<Replies>,
    broker: Arc<Broker>,
    state: Mutex<State>,
}

struct State {
    response: ProduceResponse,
    /// The number of partitions without a result; see [`is_open`].
    remaining: usize,
    _permit: Option<Permit>,
}

/// A batch that passed validation and can be submitted to its shard.
struct Admitted {
    handle: PartitionHandle,
    batch: bytes::Bytes,
    /// For a transactional batch, the check with the coordinator that must precede the append.
    verification: Option<Verification>,
    records: i32,
}

/// One partition of a Produce request, which its shard completes.
pub struct ProducePart {
    pending: Arc<PendingProduce>,
    topic: u32,
    partition: u32,
    /// The producer and base sequence of an idempotent batch.
    sequenced: Option<(Producer, Sequence)>,
    /// The counters of the topic, with the bytes and records of an admitted batch.
    traffic: Option<(Arc<Traffic>, u32, i32)>,
}

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: ProduceRequest = call.decode()?;
    let rights = call.rights();
    let transaction = authorize_transaction(&rights, &request);
    let Call { broker, context, permit, ticket, tickets, replies, gathered, now, .. } = call;
    let acks = Acks::from_wire(request.acks);
    let version = context.header.api_version;
    let whole = refused_as_a_whole(&request, version);
    let pending = Arc::new(PendingProduce {
        context,
        // An invalid `acks` value still gets a response, with INVALID_REQUIRED_ACKS.
        acks: acks.unwrap_or(Acks::Leader),
        transactional_id: request.transactional_id.as_deref().map(Arc::from),
        ticket,
        received: now.mono,
        replies: replies.clone(),
        broker: broker.clone(),
        state: Mutex::new(State::new(&request, permit)),
    });
    if acks == Some(Acks::All) {
        tickets.expire_at(ticket, now.mono.plus_ms(request.timeout_ms.into()), pending.clone());
    }
    let mut effects = Effects::default();
    pending.finish_if_complete(&mut effects);
    for (topic_place, topic) in request.topic_data.into_iter().enumerate() {
        let found = broker.find_topic(&topic, pending.by_id());
        let allowed = transaction.and_then(|()| match pending.by_id() {
            true => rights.topic_id(Operation::Write, TopicId(topic.topic_id)),
            false => rights.topic(Operation::Write, &topic.name),
        });
        // A denied batch must not affect the producer whose id it carries. A topic id may just not be known
        // here yet.
        let is_denied = allowed.is_err_and(|code| code != ErrorCode::UNKNOWN_TOPIC_ID);
        let found = allowed.and(found);
        for (place, data) in topic.partition_data.into_iter().enumerate() {
            let mut part = ProducePart {
                pending: pending.clone(),
                topic: topic_place as u32,
                partition: place as u32,
                sequenced: sequenced(&data).filter(|_| !is_denied),
                traffic: None,
            };
            let admitted = match (&whole, acks, &found) {
                (Some(refused), ..) => Err(AppendRefusal::from(refused.as_ref().clone())),
                (None, None, _) => Err(AppendRefusal::of(ErrorCode::INVALID_REQUIRED_ACKS)),
                (None, Some(_), Err(code)) => Err(AppendRefusal::of(*code)),
                (None, Some(acks), Ok(id)) => pending.admit(*id, data).map(|admitted| (admitted, acks)),
            };
            match admitted {
                Ok((Admitted { handle, batch, verification, records }, acks)) => {
                    part.traffic = Some((
                        broker.metrics().traffic_of(&handle.shared).clone(),
                        batch.len() as u32,
                        records,
                    ));
                    let append =
                        Append { slot: handle.slot, batch, acks, appender: Appender::Producer(part) };
                    gathered.push(
                        &handle.shard,
                        match verification {
                            Some(verification) => Op::AppendInTransaction(append, verification),
                            None => Op::Append(append),
                        },
                    );
                }
                Err(refusal) => part.refuse(refusal, &mut effects),
            }
        }
    }
    effects.wake();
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
fn verdict(code: ErrorCode, version: i16) -> Verdict {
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
        ErrorCode::CONCURRENT_TRANSACTIONS if version < JOINS_FROM => Err(unverified()),
        code => Err(AppendRefusal::of(code)),
    }
}

/// Finds a malformed batch that Kafka rejects before it handles partitions individually. Every partition then
/// gets that error.
fn refused_as_a_whole(request: &ProduceRequest, version: i16) -> Option<Box<Refused>> {
    let partitions = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
    let refused = partitions.filter_map(|data| match &data.records {
        Some(Piece::Memory(bytes)) => only_batch(bytes, version).err(),
        _ => None,
    });
    refused.into_iter().find(|refused| refused.whole_request)
}

impl PendingProduce {
    fn by_id(&self) -> bool {
        self.context.header.api_version >= TOPIC_IDS_FROM
    }

    /// Validates a batch before it is submitted to the shard.
    fn admit(&self, topic: TopicId, data: PartitionProduceData) -> Result<Admitted, AppendRefusal> {
        let handle = self.broker.led(topic, PartitionIndex(data.index)).map_err(AppendRefusal::of)?;
        let internal = Broker::is_internal(&handle.shared.topic);
        if internal && self.context.header.client_id.as_deref() != Some(ADMIN_CLIENT) {
            return Err(AppendRefusal::of(ErrorCode::INVALID_TOPIC_EXCEPTION));
        }
        let Some(Piece::Memory(batch)) = data.records else {
            return Err(AppendRefusal::new(ErrorCode::INVALID_RECORD, "the partition has no records"));
        };
        let header = only_batch(&batch, self.context.header.api_version)
            .map_err(|refused| AppendRefusal::from(*refused))?;
        let verification = match (header.attributes().is_transactional(), &self.transactional_id) {
            (false, _) => None,
            (true, None) => return Err(AppendRefusal::of(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED)),
            (true, Some(id)) => {
                let producer = Producer { id: header.producer_id(), epoch: header.producer_epoch() };
                self.verification(&handle, id.clone(), producer, header.base_sequence())
            }
        };
        let records = header.record_count();
        Ok(Admitted { handle, batch, verification, records })
    }

    /// Prepares the request that verifies or adds the partition at the transaction coordinator. Returns
    /// `None` if verification is disabled and the version does not add partitions.
    fn verification(
        &self,
        handle: &PartitionHandle,
        id: Arc<str>,
        producer: Producer,
        base_sequence: Sequence,
    ) -> Option<Verification> {
        let version = self.context.header.api_version;
        let adds = version >= JOINS_FROM;
        if !adds && !self.broker.config().transaction_partition_verification_enable {
            return None;
        }
        let partition = (handle.shared.topic.clone(), handle.shared.index.0);
        let join = Join { id, producer, partition, adds };
        let (broker, shard, slot) = (self.broker.clone(), handle.shard.clone(), handle.slot);
        let ask = Box::new(move || {
            let on_answer = Box::new(move |code| {
                shard.submit_one(Op::Verified(slot, producer, verdict(code, version)));
            });
            join.ask(&broker, on_answer);
        });
        Some(Verification { producer, base_sequence, begins_at_zero: adds, ask })
    }

    fn state(&self) -> std::sync::MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn settle(
        &self,
        part: (u32, u32),
        fill: impl FnOnce(&mut PartitionProduceResponse),
        effects: &mut Effects,
    ) {
        {
            let mut state = self.state();
            // The response has already been sent, after a timeout.
            let Some(topic) = state.response.responses.get_mut(part.0 as usize) else { return };
            let response = &mut topic.partition_responses[part.1 as usize];
            if !is_open(response) {
                return;
            }
            fill(response);
            debug_assert!(!is_open(response), "an answer is an offset or an error");
            state.remaining -= 1;
        }
        self.finish_if_complete(effects);
    }

    fn finish_if_complete(&self, effects: &mut Effects) {
        let response = {
            let mut state = self.state();
            if state.remaining > 0 {
                return;
            }
            state._permit = None;
            std::mem::take(&mut state.response)
        };
        if self.replies.fulfil(self.ticket, self.reply(response)) {
            effects.wakes.push(Woken::Connection(self.replies.clone()));
        }
    }

    fn reply(&self, mut response: ProduceResponse) -> Reply {
        let mut partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
        let failed = partitions.clone().find(|partition| partition.error_code != ErrorCode::NONE);
        if self.acks == Acks::None {
            // With acks=0 there is no response, so closing the connection is the only way to report an error.
            return match failed {
                Some(partition) => {
                    Reply::Close(format!("a produce with acks 0 failed: {}", partition.error_code))
                }
                None => Reply::Silent,
            };
        }
        let is_led_elsewhere =
            partitions.any(|partition| partition.error_code == ErrorCode::NOT_LEADER_OR_FOLLOWER);
        if is_led_elsewhere && self.context.header.api_version >= LEADER_FROM {
            self.say_leaders(&mut response);
        }
        call::reply(&self.context, &response)
    }

    /// Adds the current leaders and their endpoints, which saves the client a Metadata request (KIP-951).
    fn say_leaders(&self, response: &mut ProduceResponse) {
        let (image, mut leaders) = (self.broker.image(), BTreeSet::new());
        for topic in &mut response.responses {
            for partition in &mut topic.partition_responses {
                if partition.error_code != ErrorCode::NOT_LEADER_OR_FOLLOWER {
                    continue;
                }
                let found = match self.by_id() {
                    true => image.topic_by_id(TopicId(topic.topic_id)),
                    false => image.topic_by_name(&topic.name),
                };
                let found = found.and_then(|topic| topic.partition(PartitionIndex(partition.index)));
                if let Some(found) = found {
                    partition.current_leader =
                        LeaderIdAndEpoch { leader_id: found.leader.0, leader_epoch: found.leader_epoch.0 };
                    leaders.insert(found.leader);
                }
            }
        }
        response.node_endpoints = self
            .broker
            .leader_endpoints(&self.context.connection, &leaders)
            .map(|endpoint| NodeEndpoint {
                node_id: endpoint.id.0,
                host: endpoint.host,
                port: endpoint.port,
                rack: endpoint.rack,
            })
            .collect();
    }
}

impl Expire for PendingProduce {
    fn expire(&self) {
        let mut effects = Effects::default();
        let open: Vec<(u32, u32)> = {
            let state = self.state();
            let topics = state.response.responses.iter().enumerate();
            let open = topics.flat_map(|(topic, response)| {
                let partitions = response.partition_responses.iter().enumerate();
                let open = partitions.filter(|(_, response)| is_open(response));
                open.map(move |(partition, _)| (topic as u32, partition as u32))
            });
            open.collect()
        };
        for part in open {
            self.settle(part, |response| fill_error(response, ErrorCode::REQUEST_TIMED_OUT), &mut effects);
        }
        effects.wake();
    }
}

impl ProducePart {
    /// Completes the partition successfully: the batch has reached the requested `acks` level.
    pub(crate) fn accept(self, appended: Appended, effects: &mut Effects) {
        if let Some((traffic, bytes, records)) = &self.traffic {
            traffic.batches_in.fetch_add(1, Relaxed);
            traffic.bytes_in.fetch_add((*bytes).into(), Relaxed);
            traffic.records_in.fetch_add(records.unsigned_abs().into(), Relaxed);
        }
        let fill = |response: &mut PartitionProduceResponse| {
            response.base_offset = appended.first_offset.0;
            response.log_append_time_ms = appended.log_append_time.map_or(-1, |time| time.0);
            response.log_start_offset = appended.log_start_offset.0;
        };
        self.pending.settle((self.topic, self.partition), fill, effects);
    }

    /// Returns the error of an earlier batch of the same producer that was rejected and is still missing from
    /// the log.
    pub(crate) fn earlier_refusal(&self, producers: &Producers, now: Now) -> Option<ErrorCode> {
        let refused = &self.pending.broker.refused_batches;
        let (producer, sequence) = self.sequenced.filter(|_| !refused.is_empty(now.mono))?;
        let entry = producers.entry(producer.id).filter(|entry| entry.epoch() == producer.epoch);
        let last = entry.and_then(|entry| entry.last_batch()).map(|batch| batch.last_sequence);
        refused.error_for(&self.stream(producer)?, sequence, last, now.mono)
    }

    fn stream(&self, producer: Producer) -> Option<Stream> {
        let state = self.pending.state();
        let topic = state.response.responses.get(self.topic as usize)?;
        let partition = topic.partition_responses[self.partition as usize].index;
        Some(Stream {
            producer: (producer.id, producer.epoch),
            topic: (topic.name.clone(), topic.topic_id),
            partition,
        })
    }

    /// Completes the partition with an error.
    fn refuse(self, refusal: AppendRefusal, effects: &mut Effects) {
        self.refuse_at(Offset::NONE, refusal, effects);
    }

    /// Completes the partition with an error. Some errors report `log_start` as the log start offset.
    pub(crate) fn refuse_at(self, log_start: Offset, refusal: AppendRefusal, effects: &mut Effects) {
        if let Some((traffic, ..)) = &self.traffic {
            traffic.batches_refused.fetch_add(1, Relaxed);
        }
        if let Some((producer, sequence)) = self.sequenced
            && let Some(stream) = self.stream(producer)
        {
            self.pending.broker.refused_batches.note(stream, sequence, refusal.code, self.pending.received);
        }
        let fill = |response: &mut PartitionProduceResponse| {
            fill_error(response, refusal.code);
            if refusal.tells_log_start_offset {
                response.log_start_offset = log_start.0;
            }
            response.error_message = refusal.message;
            response.record_errors = refusal
                .record_errors
                .into_iter()
                .map(|error| BatchIndexAndErrorMessage {
                    batch_index: error.batch_index,
                    batch_index_error_message: error.message,
                })
                .collect();
        };
        self.pending.settle((self.topic, self.partition), fill, effects);
    }
}

impl State {
    fn new(request: &ProduceRequest, permit: Option<Permit>) -> Self {
        let responses: Vec<_> = request.topic_data.iter().map(empty_response).collect();
        let remaining = responses.iter().map(|topic| topic.partition_responses.len()).sum();
        let response = ProduceResponse { responses, ..ProduceResponse::default() };
        Self { response, remaining, _permit: permit }
    }
}

fn empty_response(topic: &TopicProduceData) -> TopicProduceResponse {
    let partition = |data: &PartitionProduceData| PartitionProduceResponse {
        index: data.index,
        base_offset: -1,
        ..PartitionProduceResponse::default()
    };
    TopicProduceResponse {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partition_responses: topic.partition_data.iter().map(partition).collect(),
    }
}

/// Returns whether the partition has no result yet: neither an offset nor an error.
fn is_open(response: &PartitionProduceResponse) -> bool {
    response.error_code == ErrorCode::NONE && response.base_offset < 0
}

fn fill_error(response: &mut PartitionProduceResponse, code: ErrorCode) {
    response.error_code = code;
    response.base_offset = -1;
    response.log_append_time_ms = -1;
    response.log_start_offset = -1;
}

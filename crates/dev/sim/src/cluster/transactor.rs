//! A transactional producer that sends one request at a time and retries until it knows the outcome. It also
//! sends delayed duplicates of its requests.
//!
//! ```text
//!  InitProducerId ─► Produce to some partitions, until acknowledged ─► EndTxn, until answered ─► …
//!        ▲                                                               │ fenced: the outcome is unknown
//!        └───────────────────────────────────────────────────────────────┘
//! ```

use std::collections::BTreeMap;

use base::error_code::ErrorCode;
use base::ids::{ProducerEpoch, ProducerId, Sequence};
use base::time::{MonoTime, Now};
use bytes::Bytes;
use protocol::api::ApiKey;
use protocol::messages::add_partitions_to_txn_request::{AddPartitionsToTxnRequest, AddPartitionsToTxnTopic};
use protocol::messages::add_partitions_to_txn_response::AddPartitionsToTxnResponse;
use protocol::messages::create_topics_request::{CreatableTopicConfig, CreateTopicsRequest};
use protocol::messages::end_txn_request::EndTxnRequest;
use protocol::messages::end_txn_response::EndTxnResponse;
use protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use protocol::messages::find_coordinator_response::FindCoordinatorResponse;
use protocol::messages::init_producer_id_request::InitProducerIdRequest;
use protocol::messages::init_producer_id_response::InitProducerIdResponse;
use protocol::messages::metadata_request::MetadataRequest;
use protocol::messages::metadata_response::MetadataResponse;
use protocol::messages::produce_request::ProduceRequest;
use protocol::messages::produce_response::ProduceResponse;
use wire::builder::BatchBuilder;
use wire::compress::Compression;
use wire::reader::Reader;

use super::client::{frame, pause_ms, read};
use super::ledger::{Fate, Ledger, TransactionId};
use super::machine::Machine;
use crate::builders;
use crate::network::ConnectionId;
use crate::random::Random;
use crate::record::RecordId;

/// The topic that all transactional producers write to.
pub(super) const TOPIC: &str = "tx";
/// The topic's partition count.
pub(super) const PARTITIONS: i32 = 3;
/// The longest timeout of a transaction.
pub(super) const TIMEOUT_MAX_MS: i32 = 60_000;

const CREATE: (ApiKey, i16) = (ApiKey::CREATE_TOPICS, 7);
pub(super) const METADATA: (ApiKey, i16) = (ApiKey::METADATA, 12);
const FIND: (ApiKey, i16) = (ApiKey::FIND_COORDINATOR, 4);
const INIT: (ApiKey, i16) = (ApiKey::INIT_PRODUCER_ID, 4);
const ADD: (ApiKey, i16) = (ApiKey::ADD_PARTITIONS_TO_TXN, 3);
/// The request timeout, which exceeds every wait on the broker.
const PATIENCE_MS: i64 = 40_000;
/// The number of transactions that must commit after the last fault.
const LAST: u32 = 2;

/// A simulated transactional producer.
pub(super) struct Transactor {
    number: usize,
    is_topic_durable: bool,
    random: Random,
    /// Whether it uses transaction version 2 (KIP-890), with one epoch per transaction.
    is_newer: bool,
    timeout_ms: i32,
    leaders: BTreeMap<i32, usize>,
    coordinator: Option<usize>,
    producer: Option<(i64, i16)>,
    sequences: BTreeMap<i32, i32>,
    transaction: Option<Open>,
    next_record: u64,
    asked: Option<Asked>,
    not_before: MonoTime,
    /// Delayed duplicates of requests, with their arrival times.
    late: Vec<(MonoTime, usize, Bytes)>,
    /// The connections of duplicates that have arrived. They are closed once answered, because each open one slows the run.
    late_connections: Vec<(usize, ConnectionId)>,
    left: Option<u32>,
}

/// An ongoing transaction.
struct Open {
    id: TransactionId,
    /// The records still to be produced, in reverse order.
    batches: Vec<(i32, RecordId)>,
    /// The partitions added with AddPartitionsToTxn, below transaction version 2.
    added: Vec<i32>,
    commits: bool,
    /// Whether EndTxn was sent, successfully or not.
    ends: bool,
}

struct Asked {
    to: usize,
    connection: ConnectionId,
    what: What,
    until: MonoTime,
}

#[derive(Clone, Copy, Debug)]
enum What {
    Create,
    Metadata,
    Find,
    Init,
    Add(i32),
    Produce(i32),
    End,
}

impl Transactor {
    pub(super) fn new(number: usize, is_topic_durable: bool, mut random: Random) -> Self {
        Self {
            number,
            is_topic_durable,
            is_newer: random.chance(2, 3),
            timeout_ms: *random.pick(&[3_000, TIMEOUT_MAX_MS]),
            random,
            leaders: BTreeMap::new(),
            coordinator: None,
            producer: None,
            sequences: BTreeMap::new(),
            transaction: None,
            next_record: (1 << 48) + ((number as u64) << 32),
            asked: None,
            not_before: MonoTime(0),
            late: Vec::new(),
            late_connections: Vec::new(),
            left: None,
        }
    }

    pub(super) fn wind_down(&mut self) {
        self.left = Some(LAST);
    }

    fn is_done(&self) -> bool {
        self.left == Some(0) && self.transaction.is_none()
    }

    pub(super) fn waits_for(&self) -> Option<String> {
        let waits = self.left.is_some() && !(self.is_done() && self.late.is_empty());
        waits.then(|| format!("producer {} has transactions to commit", self.number))
    }

    pub(super) fn is_ready(&self, machines: &[Machine], now: Now) -> bool {
        let is_due = |at: &MonoTime| *at <= now.mono;
        let own = match &self.asked {
            Some(asked) => machines[asked.to].network.readable(asked.connection) || is_due(&asked.until),
            None => is_due(&self.not_before) && !self.is_done(),
        };
        own || self.late.iter().any(|(at, ..)| is_due(at))
    }

    pub(super) fn next_timeout(&self) -> Option<MonoTime> {
        let own = match &self.asked {
            Some(asked) => Some(asked.until),
            None => (!self.is_done()).then_some(self.not_before),
        };
        own.into_iter().chain(self.late.iter().map(|(at, ..)| *at)).min()
    }

    /// Sends a request or handles its response. Returns a line for the transcript.
    pub(super) fn step(&mut self, machines: &mut [Machine], ledger: &mut Ledger, now: Now) -> String {
        self.late_connections.retain(|(to, connection)| {
            let network = &mut machines[*to].network;
            let is_answered = network.readable(*connection);
            if is_answered {
                network.close_by_client(*connection);
            }
            !is_answered
        });
        if let Some(place) = self.late.iter().position(|(at, ..)| *at <= now.mono) {
            let (_, to, frame) = self.late.swap_remove(place);
            if let Some(connection) = machines[to].network.connect() {
                machines[to].network.send(connection, frame);
                self.late_connections.push((to, connection));
            }
            return format!("a delayed duplicate arrives at m{to}");
        }
        let Some(asked) = self.asked.take() else {
            self.ask(machines, ledger, now);
            let asked = self.asked.as_ref().map(|asked| (asked.what, asked.to));
            return format!("{:?} asks {asked:?}", self.producer);
        };
        let network = &mut machines[asked.to].network;
        let answer = network.receive(asked.connection);
        network.close_by_client(asked.connection);
        self.not_before = now.mono.plus_ms(self.random.range(0, 20));
        let told = match answer.map(Reader::new) {
            Some(mut body) => self.take(asked.what, &mut body, ledger),
            None => Err(ErrorCode::NETWORK_EXCEPTION),
        };
        let said = format!("{:?} gets the result of {:?}: {told:?}", self.producer, asked.what);
        if let Err(code) = told {
            self.not_before = now.mono.plus_ms(pause_ms(self.left.is_some(), &mut self.random));
            self.refused(code, asked.what, ledger);
        }
        said
    }

    fn take(&mut self, what: What, body: &mut Reader, ledger: &mut Ledger) -> Result<(), ErrorCode> {
        let check = |code: ErrorCode| if code.is_none() { Ok(()) } else { Err(code) };
        match what {
            What::Create => {
                let response: protocol::messages::create_topics_response::CreateTopicsResponse =
                    read(body, CREATE);
                match response.topics[0].error_code {
                    ErrorCode::TOPIC_ALREADY_EXISTS => Ok(()),
                    code => check(code),
                }
            }
            What::Metadata => {
                let response: MetadataResponse = read(body, METADATA);
                let topic = response.topics.iter().find(|topic| topic.name.as_deref() == Some(TOPIC));
                let partitions = topic.into_iter().flat_map(|topic| &topic.partitions);
                let led = partitions.filter(|partition| partition.leader_id > 0);
                self.leaders =
                    led.map(|partition| (partition.partition_index, partition.leader_id as usize)).collect();
                Ok(())
            }
            What::Find => {
                let response: FindCoordinatorResponse = read(body, FIND);
                check(response.coordinators[0].error_code)?;
                self.coordinator = Some(response.coordinators[0].node_id as usize);
                Ok(())
            }
            What::Init => {
                let response: InitProducerIdResponse = read(body, INIT);
                check(response.error_code)?;
                self.identify(response.producer_id, response.producer_epoch);
                Ok(())
            }
            What::Add(partition) => {
                let response: AddPartitionsToTxnResponse = read(body, ADD);
                check(
                    response.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code,
                )?;
                self.transaction.as_mut().expect("a transaction is open").added.push(partition);
                Ok(())
            }
            What::Produce(partition) => {
                let response: ProduceResponse = read(body, self.produce());
                check(response.responses[0].partition_responses[0].error_code)?;
                *self.sequences.entry(partition).or_default() += 1;
                self.transaction.as_mut().expect("a transaction is open").batches.pop();
                Ok(())
            }
            What::End => {
                let response: EndTxnResponse = read(body, self.end());
                check(response.error_code)?;
                let open = self.transaction.take().expect("a transaction is open");
                ledger.ended(open.id, if open.commits { Fate::Committed } else { Fate::Aborted });
                if self.is_newer {
                    self.identify(response.producer_id, response.producer_epoch);
                }
                if open.commits {
                    self.left = self.left.map(|left| left.saturating_sub(1));
                }
                Ok(())
            }
        }
    }

    fn identify(&mut self, id: i64, epoch: i16) {
        if self.producer != Some((id, epoch)) {
            self.sequences.clear();
        }
        self.producer = Some((id, epoch));
    }

    /// Handles an error: retries after a retriable one, and starts over with InitProducerId after any other.
    fn refused(&mut self, code: ErrorCode, what: What, ledger: &mut Ledger) {
        self.leaders.clear();
        self.coordinator = None;
        let passes = code.retriable() || code == ErrorCode::NETWORK_EXCEPTION;
        if passes || matches!(what, What::Create | What::Metadata | What::Find) {
            return;
        }
        self.producer = None;
        if let Some(open) = self.transaction.take() {
            // A transaction cannot have committed unless its commit was sent.
            let may_be_committed = open.commits && open.ends;
            ledger.ended(open.id, if may_be_committed { Fate::Unknown } else { Fate::Aborted });
        }
    }

    fn produce(&self) -> (ApiKey, i16) {
        (ApiKey::PRODUCE, if self.is_newer { 12 } else { 11 })
    }

    fn end(&self) -> (ApiKey, i16) {
        (ApiKey::END_TXN, if self.is_newer { 5 } else { 4 })
    }

    fn ask(&mut self, machines: &mut [Machine], ledger: &mut Ledger, now: Now) {
        let any = Machine::any_broker(machines, &mut self.random);
        let (to, frame, what) = self.next(any, ledger, now);
        let network = &mut machines[to].network;
        let Some(connection) = network.connect() else {
            self.leaders.clear();
            self.coordinator = None;
            self.not_before = now.mono.plus_ms(self.random.range(1, 200));
            return;
        };
        // Send a delayed duplicate. Not of EndTxn below transaction version 2, where it could end the next
        // transaction.
        let may_be_late = matches!(what, What::Produce(_)) || (matches!(what, What::End) && self.is_newer);
        if may_be_late && self.left.is_none() && self.random.chance(1, 5) {
            let late_ms = *self.random.pick(&[10, 100, 5_000]);
            let at = now.mono.plus_ms(self.random.range(1, late_ms));
            self.late.push((at, to, frame.clone()));
        }
        network.send(connection, frame);
        self.asked = Some(Asked { to, connection, what, until: now.mono.plus_ms(PATIENCE_MS) });
    }

    fn next(&mut self, any: usize, ledger: &mut Ledger, now: Now) -> (usize, Bytes, What) {
        if self.leaders.len() < PARTITIONS as usize {
            return match self.random.chance(1, 3) {
                true => (any, frame(CREATE, &topic(self.is_topic_durable)), What::Create),
                false => (any, frame(METADATA, &everything()), What::Metadata),
            };
        }
        let name = format!("producer-{}", self.number);
        let Some(coordinator) = self.coordinator else {
            let request = FindCoordinatorRequest {
                key_type: 1,
                coordinator_keys: vec![name],
                ..FindCoordinatorRequest::default()
            };
            return (any, frame(FIND, &request), What::Find);
        };
        let Some((producer_id, producer_epoch)) = self.producer else {
            let request = InitProducerIdRequest {
                transactional_id: Some(name),
                transaction_timeout_ms: self.timeout_ms,
                ..InitProducerIdRequest::default()
            };
            return (coordinator, frame(INIT, &request), What::Init);
        };
        let mut open = self.transaction.take().unwrap_or_else(|| self.begin(ledger));
        let next = match open.batches.last().copied() {
            Some((partition, _)) if !self.is_newer && !open.added.contains(&partition) => {
                let topics =
                    vec![AddPartitionsToTxnTopic { name: TOPIC.to_owned(), partitions: vec![partition] }];
                let request = AddPartitionsToTxnRequest {
                    v3_and_below_transactional_id: name,
                    v3_and_below_producer_id: producer_id,
                    v3_and_below_producer_epoch: producer_epoch,
                    v3_and_below_topics: topics,
                    ..AddPartitionsToTxnRequest::default()
                };
                (coordinator, frame(ADD, &request), What::Add(partition))
            }
            Some((partition, record)) => {
                let sequence = self.sequences.get(&partition).copied().unwrap_or_default();
                let producer = (ProducerId(producer_id), ProducerEpoch(producer_epoch), Sequence(sequence));
                let request = produce(name, partition, record, producer, now);
                (self.leaders[&partition], frame(self.produce(), &request), What::Produce(partition))
            }
            None => {
                open.ends = true;
                let committed = open.commits;
                let request =
                    EndTxnRequest { transactional_id: name, producer_id, producer_epoch, committed };
                (coordinator, frame(self.end(), &request), What::End)
            }
        };
        self.transaction = Some(open);
        next
    }

    fn begin(&mut self, ledger: &mut Ledger) -> Open {
        let mut batches = Vec::new();
        for _ in 0..self.random.range(1, 6) {
            batches.push((self.random.below(PARTITIONS as u64) as i32, RecordId(self.next_record)));
            self.next_record += 1;
        }
        let id = ledger.begun(batches.iter().map(|(_, record)| *record).collect());
        let commits = self.left.is_some() || self.random.chance(2, 3);
        Open { id, batches, added: Vec::new(), commits, ends: false }
    }
}

fn topic(is_durable: bool) -> CreateTopicsRequest {
    let mut topic = builders::topic(TOPIC, PARTITIONS, 3);
    let flush = CreatableTopicConfig { name: "flush.messages".to_owned(), value: Some("1".to_owned()) };
    topic.configs.extend(is_durable.then_some(flush));
    builders::create_topics(30_000, [topic])
}

fn produce(
    name: String,
    index: i32,
    record: RecordId,
    (id, epoch, sequence): (ProducerId, ProducerEpoch, Sequence),
    now: Now,
) -> ProduceRequest {
    let mut batch = BatchBuilder::new(Compression::None).producer(id, epoch, sequence).transactional(true);
    batch.append(now.wall.0, None, Some(&record.value()), &[]);
    builders::produce(Some(name), -1, 30_000, [builders::by_name(TOPIC, index, batch.finish())])
}

/// Returns a Metadata request for all topics.
pub(super) fn everything() -> MetadataRequest {
    MetadataRequest { topics: None, ..MetadataRequest::default() }
}

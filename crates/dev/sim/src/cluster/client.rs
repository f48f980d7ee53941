//! A client that creates topics, looks up their leaders and produces to them, one request at a time.
//!
//! It never retries a record. One without a response may or may not be in the log, and is not checked.
//! Neither is one written with `acks=1`: the next leader may lack it, which makes the logs diverge.

use std::collections::BTreeMap;

use base::error_code::ErrorCode;
use base::ids::TopicId;
use base::time::{MonoTime, Now};
use bytes::Bytes;
use protocol::api::ApiKey;
use protocol::messages::create_topics_response::CreateTopicsResponse;
use protocol::messages::metadata_request::MetadataRequest;
use protocol::messages::metadata_response::MetadataResponse;
use protocol::messages::produce_request::ProduceRequest;
use protocol::messages::produce_response::ProduceResponse;
use protocol::request::{Request, RequestHeader, decode_response_header};
use protocol::{EncodeError, Message};
use wire::builder::BatchBuilder;
use wire::compress::Compression;
use wire::output::Output;
use wire::reader::Reader;

use super::machine::Machine;
use crate::builders;
use crate::network::ConnectionId;
use crate::random::Random;
use crate::record::RecordId;

const CREATE: (ApiKey, i16) = (ApiKey::CREATE_TOPICS, 7);
const METADATA: (ApiKey, i16) = (ApiKey::METADATA, 12);
const PRODUCE: (ApiKey, i16) = (ApiKey::PRODUCE, 13);
/// The number of records that must be acknowledged after the last fault.
const LAST: u32 = 5;
/// The request timeout, which exceeds every wait on the broker.
const PATIENCE_MS: i64 = 40_000;

/// A record that was acknowledged with `acks=all`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Acked {
    /// The machine that acknowledged it.
    pub(super) by: usize,
    pub(super) topic: TopicId,
    pub(super) partition: i32,
    pub(super) offset: i64,
    pub(super) record: RecordId,
}

/// A simulated non-idempotent producer.
pub(super) struct Writer {
    number: usize,
    /// Whether its topics need at least two replicas, for `min.insync.replicas=2`.
    is_replicated: bool,
    random: Random,
    /// The cached leader of each partition.
    leaders: BTreeMap<(TopicId, i32), usize>,
    /// The number of the next topic to create.
    next_topic: u32,
    next_record: u64,
    asked: Option<Asked>,
    not_before: MonoTime,
    /// The acknowledgements still needed before it stops; `None` until the run winds down.
    left: Option<u32>,
    /// The last Produce error.
    refusal: ErrorCode,
}

struct Asked {
    to: usize,
    connection: ConnectionId,
    what: What,
    until: MonoTime,
}

enum What {
    Create,
    Metadata,
    /// A Produce request. The last field is its `acks`.
    Produce(TopicId, i32, RecordId, i16),
}

impl Writer {
    pub(super) fn new(number: usize, is_replicated: bool, random: Random) -> Self {
        Self {
            number,
            is_replicated,
            random,
            leaders: BTreeMap::new(),
            next_topic: 0,
            next_record: (number as u64) << 32,
            asked: None,
            not_before: MonoTime(0),
            left: None,
            refusal: ErrorCode::NONE,
        }
    }

    pub(super) fn wind_down(&mut self) {
        self.left = Some(LAST);
    }

    pub(super) fn waits_for(&self) -> Option<String> {
        let left = self.left.filter(|left| *left > 0)?;
        Some(format!("writer {} waits for {left} acks, refused with {}", self.number, self.refusal))
    }

    pub(super) fn is_ready(&self, machines: &[Machine], now: Now) -> bool {
        match &self.asked {
            Some(asked) => machines[asked.to].network.readable(asked.connection) || asked.until <= now.mono,
            None => self.not_before <= now.mono && self.left != Some(0),
        }
    }

    pub(super) fn next_timeout(&self) -> Option<MonoTime> {
        match &self.asked {
            Some(asked) => Some(asked.until),
            None => (self.left != Some(0)).then_some(self.not_before),
        }
    }

    /// Sends a request or handles its response. Returns a record that has just been acknowledged.
    pub(super) fn step(&mut self, machines: &mut [Machine], now: Now) -> Option<Acked> {
        let Some(asked) = self.asked.take() else {
            self.ask(machines, now);
            return None;
        };
        let network = &mut machines[asked.to].network;
        let answer = network.receive(asked.connection);
        network.close_by_client(asked.connection);
        self.not_before = now.mono.plus_ms(pause_ms(self.left.is_some(), &mut self.random));
        let Some(mut body) = answer.map(Reader::new) else {
            self.leaders.clear();
            return None;
        };
        match asked.what {
            What::Create => {
                let response: CreateTopicsResponse = read(&mut body, CREATE);
                let code = response.topics[0].error_code;
                if matches!(code, ErrorCode::NONE | ErrorCode::TOPIC_ALREADY_EXISTS) {
                    self.next_topic += 1;
                }
                self.leaders.clear();
                None
            }
            What::Metadata => {
                let response: MetadataResponse = read(&mut body, METADATA);
                let partitions = response.topics.iter().flat_map(|topic| {
                    let led = topic.partitions.iter().filter(|partition| partition.leader_id > 0);
                    led.map(|partition| {
                        let place = (TopicId(topic.topic_id), partition.partition_index);
                        (place, partition.leader_id as usize)
                    })
                });
                self.leaders = partitions.collect();
                None
            }
            What::Produce(topic, partition, record, acks) => {
                let response: ProduceResponse = read(&mut body, PRODUCE);
                let told = &response.responses[0].partition_responses[0];
                if told.error_code != ErrorCode::NONE {
                    self.refusal = told.error_code;
                    self.leaders.clear();
                    return None;
                }
                if acks == 1 {
                    return None;
                }
                self.left = self.left.map(|left| left.saturating_sub(1));
                Some(Acked { by: asked.to, topic, partition, offset: told.base_offset, record })
            }
        }
    }

    fn ask(&mut self, machines: &mut [Machine], now: Now) {
        let any = Machine::any_broker(machines, &mut self.random);
        let wants_topic = self.next_topic == 0 || (self.left.is_none() && self.random.chance(1, 12));
        let places: Vec<_> = self.leaders.iter().map(|(place, leader)| (*place, *leader)).collect();
        let (to, frame, what) = if wants_topic {
            let name = format!("w{}-{}", self.number, self.next_topic);
            let partitions = self.random.range(1, 4) as i32;
            let factors = if self.is_replicated { &[2, 3][..] } else { &[1, 2, 3, 3] };
            let topic = builders::topic(&name, partitions, *self.random.pick(factors));
            (any, frame(CREATE, &builders::create_topics(30_000, [topic])), What::Create)
        } else if places.is_empty() || self.random.chance(1, 20) {
            let request = MetadataRequest { topics: None, ..MetadataRequest::default() };
            (any, frame(METADATA, &request), What::Metadata)
        } else {
            let ((topic, partition), leader) = *self.random.pick(&places);
            let record = RecordId(self.next_record);
            self.next_record += 1;
            let acks = if self.left.is_none() && self.random.chance(1, 3) { 1 } else { -1 };
            (
                leader,
                frame(PRODUCE, &produce(topic, partition, record, acks, now)),
                What::Produce(topic, partition, record, acks),
            )
        };
        let network = &mut machines[to].network;
        let Some(connection) = network.connect() else {
            self.leaders.clear();
            self.not_before = now.mono.plus_ms(self.random.range(1, 200));
            return;
        };
        network.send(connection, frame);
        self.asked = Some(Asked { to, connection, what, until: now.mono.plus_ms(PATIENCE_MS) });
    }
}

/// Draws the pause between two requests. It is longer while winding down, when clients mostly wait for
/// session timeouts.
pub(super) fn pause_ms(is_ending: bool, random: &mut Random) -> i64 {
    random.range(0, if is_ending { 300 } else { 20 })
}

pub(super) fn produce(topic: TopicId, index: i32, record: RecordId, acks: i16, now: Now) -> ProduceRequest {
    let mut batch = BatchBuilder::new(Compression::None);
    batch.append(now.wall.0, None, Some(&record.value()), &[]);
    builders::produce(None, acks, 30_000, [builders::by_id(topic, index, batch.finish())])
}

pub(super) fn frame<M: Message>(api: (ApiKey, i16), request: &M) -> Bytes {
    framed("writer", api, |output| request.encode(api.1, output))
}

/// Encodes a request with this client id.
pub(super) fn frame_from(client: &str, version: i16, request: &Request) -> Bytes {
    framed(client, (request.api_key(), version), |output| request.encode(version, output))
}

fn framed(
    client: &str,
    (api_key, api_version): (ApiKey, i16),
    body: impl FnOnce(&mut Output) -> Result<(), EncodeError>,
) -> Bytes {
    let header =
        RequestHeader { api_key, api_version, correlation_id: 1, client_id: Some(client.to_owned()) };
    let mut output = Output::new();
    header.encode(&mut output).expect("the name is short");
    body(&mut output).expect("the version can encode the request");
    output.to_bytes().expect("a request is in memory")
}

pub(super) fn read<M: Message>(body: &mut Reader, (key, version): (ApiKey, i16)) -> M {
    decode_response_header(key, version, body).expect("a response has a header");
    M::decode(body, version).expect("a response can be decoded")
}

//! An in-memory broker with a two-partition topic `t`, Kafka's idempotent producer checks, and random faults.
//!
//! A known producer's batch is appended only if its sequence number follows the previous batch. A retry of
//! one of the last five batches is acknowledged without being appended.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use base::error_code::ErrorCode;
use base::ids::{ProducerEpoch, ProducerId, Sequence};
use base::uuid::Uuid;
use bytes::Bytes;
use protocol::Message;
use protocol::api::ApiKey;
use protocol::messages::init_producer_id_response::InitProducerIdResponse;
use protocol::messages::metadata_response::{
    MetadataResponse, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use protocol::messages::produce_request::{PartitionProduceData, ProduceRequest};
use protocol::messages::produce_response::{PartitionProduceResponse, ProduceResponse, TopicProduceResponse};
use protocol::request::RequestHeader;
use testkit::Random;
use wire::batch::Batch;
use wire::compress::Decompressors;
use wire::reader::Reader;
use wire::record::Records;

use crate::server::{Reply, Script, listen, respond, versions};

/// A fault injected into a Produce request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// A retriable error; nothing is appended.
    Refuse,
    /// A non-retriable error; nothing is appended.
    RefusePermanently,
    /// The connection is closed before anything is appended.
    DropBefore,
    /// The connection is closed after the append, without a response.
    DropAfter,
    /// The broker loses all producer state, and accepts any sequence number from an unknown producer
    /// (KIP-360).
    Forget,
    /// Like `Forget`, but before KIP-360: an unknown producer must start at sequence 0.
    ForgetStrictly,
    /// The broker never responds.
    Silence,
}

pub(crate) struct Broker {
    port: u16,
    state: Arc<Mutex<State>>,
}

struct State {
    random: Random,
    faults: Vec<Fault>,
    /// The faults for the next requests, used when there are no random faults.
    script: VecDeque<Option<Fault>>,
    fault_count: usize,
    partitions: [Partition; 2],
    producers: i64,
    port: u16,
}

#[derive(Default)]
struct Partition {
    values: Vec<String>,
    producers: HashMap<ProducerId, Producer>,
    highest_epoch: i16,
}

/// A partition's state for one producer.
struct Producer {
    epoch: ProducerEpoch,
    /// The latest batches of this epoch: first sequence, last sequence and base offset.
    batches: VecDeque<(Sequence, Sequence, i64)>,
}

const SERVED: [ApiKey; 4] =
    [ApiKey::PRODUCE, ApiKey::METADATA, ApiKey::API_VERSIONS, ApiKey::INIT_PRODUCER_ID];

const TOPIC_ID: Uuid = Uuid::from_u128(7777);

impl Broker {
    pub(crate) async fn start(seed: u64, faults: &[Fault]) -> Self {
        let (port, state) = listen(|port| State {
            random: Random::new(seed),
            faults: faults.to_vec(),
            script: VecDeque::new(),
            fault_count: 0,
            partitions: Default::default(),
            producers: 0,
            port,
        })
        .await;
        Self { port, state }
    }

    /// Starts a broker that injects only these faults, at these Produce request indexes.
    pub(crate) async fn scripted(faults: &[(usize, Fault)]) -> Self {
        let broker = Self::start(0, &[]).await;
        let fault_at = |n: usize| faults.iter().find(|(at, _)| *at == n).map(|(_, fault)| *fault);
        let last = faults.iter().map(|(at, _)| *at).max().unwrap_or(0);
        broker.state.lock().unwrap().script = (0..=last).map(fault_at).collect();
        broker
    }

    pub(crate) fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    pub(crate) fn values(&self, partition: usize) -> Vec<String> {
        self.state.lock().unwrap().partitions[partition].values.clone()
    }

    pub(crate) fn faults(&self) -> usize {
        self.state.lock().unwrap().fault_count
    }

    pub(crate) fn highest_epoch(&self) -> i16 {
        let state = self.state.lock().unwrap();
        state.partitions.iter().map(|partition| partition.highest_epoch).max().unwrap_or(0)
    }
}

impl Script for State {
    fn handle(&mut self, header: &RequestHeader, mut body: Reader) -> Reply {
        match header.api_key {
            ApiKey::API_VERSIONS => respond(header, &versions(&SERVED)),
            ApiKey::METADATA => respond(header, &self.metadata()),
            ApiKey::INIT_PRODUCER_ID => {
                self.producers += 1;
                let response = InitProducerIdResponse { producer_id: self.producers, ..Default::default() };
                respond(header, &response)
            }
            ApiKey::PRODUCE => {
                let request = ProduceRequest::decode(&mut body, header.api_version).unwrap();
                self.produce(header, &request)
            }
            other => panic!("{other} is not served"),
        }
    }
}

impl State {
    fn metadata(&self) -> MetadataResponse {
        let partition = |partition_index| MetadataResponsePartition {
            partition_index,
            leader_id: 1,
            leader_epoch: 0,
            replica_nodes: vec![1],
            isr_nodes: vec![1],
            ..Default::default()
        };
        MetadataResponse {
            brokers: vec![MetadataResponseBroker {
                node_id: 1,
                host: "127.0.0.1".to_owned(),
                port: self.port.into(),
                rack: None,
            }],
            controller_id: 1,
            topics: vec![MetadataResponseTopic {
                name: Some("t".to_owned()),
                topic_id: TOPIC_ID,
                partitions: vec![partition(0), partition(1)],
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    /// Returns the next scripted fault, or a random fault for one request in five.
    fn fault(&mut self) -> Option<Fault> {
        if self.faults.is_empty() {
            return self.script.pop_front().flatten();
        }
        let draw = self.random.bits() as usize;
        let silent = self.faults.contains(&Fault::Silence);
        let fault = (silent || draw.is_multiple_of(5)).then(|| self.faults[draw / 5 % self.faults.len()]);
        self.fault_count += usize::from(fault.is_some());
        fault
    }

    fn produce(&mut self, header: &RequestHeader, request: &ProduceRequest) -> Reply {
        let fault = self.fault();
        match fault {
            Some(Fault::DropBefore) => return Reply::Drop,
            Some(Fault::Silence) => return Reply::Later(Bytes::new(), Duration::from_secs(3600)),
            Some(Fault::Forget | Fault::ForgetStrictly) => {
                self.partitions.iter_mut().for_each(|partition| partition.producers.clear())
            }
            _ => {}
        }
        let topics = request.topic_data.iter().map(|topic| TopicProduceResponse {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partition_responses: topic.partition_data.iter().map(|data| self.row(data, fault)).collect(),
        });
        let topics = topics.collect();
        if fault == Some(Fault::DropAfter) {
            return Reply::Drop;
        }
        respond(header, &ProduceResponse { responses: topics, ..Default::default() })
    }

    fn row(&mut self, data: &PartitionProduceData, fault: Option<Fault>) -> PartitionProduceResponse {
        let strict = self.faults.contains(&Fault::ForgetStrictly);
        let appended = match fault {
            Some(Fault::Refuse) => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
            Some(Fault::RefusePermanently) => Err(ErrorCode::INVALID_RECORD),
            _ => {
                let bytes = data.records.as_ref().unwrap().to_bytes().unwrap();
                self.partitions[data.index as usize].append(&bytes, strict)
            }
        };
        PartitionProduceResponse {
            index: data.index,
            error_code: appended.err().unwrap_or(ErrorCode::NONE),
            base_offset: appended.unwrap_or(-1),
            ..Default::default()
        }
    }
}

impl Partition {
    /// Appends a batch unless it is a duplicate, and returns its base offset.
    fn append(&mut self, bytes: &Bytes, strict: bool) -> Result<i64, ErrorCode> {
        let batch = Batch::parse(bytes).unwrap();
        assert!(batch.is_crc_valid());
        let offset = self.values.len() as i64;
        if batch.has_producer_id() {
            if let Some(offset) = self.check(&batch, strict)? {
                return Ok(offset);
            }
            let epoch = batch.producer_epoch();
            self.highest_epoch = self.highest_epoch.max(epoch.0);
            let begins = || Producer { epoch, batches: VecDeque::new() };
            let known = self.producers.entry(batch.producer_id()).or_insert_with(begins);
            if known.epoch != epoch {
                *known = begins();
            }
            known.batches.push_back((batch.base_sequence(), batch.last_sequence(), offset));
            let forgotten = known.batches.len().saturating_sub(5);
            known.batches.drain(..forgotten);
        }
        for record in Records::new(bytes, &mut Decompressors::new(), 1 << 20).unwrap() {
            let value = record.unwrap().value.unwrap();
            self.values.push(std::str::from_utf8(&value).unwrap().to_owned());
        }
        Ok(offset)
    }

    /// Validates the batch's epoch and sequence. Returns the existing base offset if it is a duplicate.
    fn check(&self, batch: &Batch<'_>, strict: bool) -> Result<Option<i64>, ErrorCode> {
        let (first, last) = (batch.base_sequence(), batch.last_sequence());
        let Some(Producer { epoch, batches }) = self.producers.get(&batch.producer_id()) else {
            let begins = first == Sequence(0) || !strict;
            return if begins { Ok(None) } else { Err(ErrorCode::UNKNOWN_PRODUCER_ID) };
        };
        if batch.producer_epoch() < *epoch {
            return Err(ErrorCode::INVALID_PRODUCER_EPOCH);
        }
        let same = batch.producer_epoch() == *epoch;
        let again = batches.iter().find(|(a, b, _)| same && (*a, *b) == (first, last));
        if let Some((_, _, offset)) = again {
            return Ok(Some(*offset));
        }
        let expected = match batches.back() {
            Some((_, last, _)) if same => last.advanced(1),
            _ => Sequence(0),
        };
        if first == expected { Ok(None) } else { Err(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER) }
    }
}

//! Requests about the topic `t` that go to a chosen broker, where a client would route and retry them.

use std::fs;
use std::ops::{Deref, DerefMut};

use base::error_code::ErrorCode;
use base::ids::{ProducerEpoch, ProducerId, Sequence};
use bytes::Bytes;
use protocol::Message;
use protocol::api::ApiKey;
use protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use protocol::messages::fetch_response::FetchResponse;
use protocol::messages::metadata_request::MetadataRequest;
use protocol::messages::metadata_response::{MetadataResponse, MetadataResponsePartition};
use protocol::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use protocol::messages::produce_response::ProduceResponse;
use testkit::{Cluster, eventually};
use wire::batch::Batches;
use wire::builder::BatchBuilder;
use wire::compress::Compression;
use wire::piece::Piece;

use crate::wire::Connection;

/// A [`Cluster`] of separate controllers and brokers, with the requests that need the protocol's messages.
pub struct Rig(Cluster);

/// One record of `size` bytes, from an idempotent producer if it has a sequence.
pub fn batch(size: usize, sequence: Option<i32>) -> Bytes {
    let mut batch = BatchBuilder::new(Compression::None);
    if let Some(sequence) = sequence {
        batch = batch.producer(ProducerId(7), ProducerEpoch(0), Sequence(sequence));
    }
    batch.append(
        std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64,
        None,
        Some(&vec![b'x'; size]),
        &[],
    );
    batch.finish()
}

/// A request that writes a batch to each of these partitions, with `acks=all`.
pub fn produce_request(
    topic: &str,
    partitions: impl IntoIterator<Item = i32>,
    batch: &Bytes,
) -> ProduceRequest {
    let data = |index| PartitionProduceData { index, records: Some(Piece::Memory(batch.clone())) };
    let partition_data = partitions.into_iter().map(data).collect();
    let topic_data = vec![TopicProduceData { name: topic.into(), partition_data, ..Default::default() }];
    ProduceRequest { acks: -1, timeout_ms: 600_000, topic_data, transactional_id: None }
}

impl Rig {
    pub fn new(controllers: i32, brokers: i32, settings: &str) -> Self {
        Self(Cluster::new(controllers, brokers, settings))
    }

    /// One controller and three brokers with `min.insync.replicas=2`, and the topic `t` on `1:2:3`.
    pub fn replicated(settings: &str) -> Self {
        let rig = Self::new(1, 3, &format!("min.insync.replicas=2 {settings}")).started();
        rig.create("t", "1:2:3");
        rig
    }

    pub fn started(self) -> Self {
        Self(self.0.started())
    }

    pub fn create(&self, topic: &str, assignment: &str) {
        self.tool(&format!("kafka-topics --create --topic {topic} --replica-assignment {assignment}"));
    }

    /// Returns the command line for reassigning `t-0`; `target` is the rest of its JSON object.
    pub fn reassignment(&self, target: &str) -> String {
        let path = self.path("plan.json");
        fs::write(&path, format!(r#"{{"version":1,"partitions":[{{"topic":"t","partition":0,{target}}}]}}"#))
            .unwrap();
        format!("kafka-reassign-partitions --reassignment-json-file {}", path.display())
    }

    pub fn ask<A: Message>(&self, id: i32, key: ApiKey, version: i16, request: &impl Message) -> A {
        Connection::dial(&self.address(id)).ask(key, version, request).expect("a response")
    }

    pub fn partitions(&self, topic: &str) -> Vec<MetadataResponsePartition> {
        let all: MetadataResponse = self.ask(
            self.any_broker(),
            ApiKey::METADATA,
            9,
            &MetadataRequest { topics: None, ..Default::default() },
        );
        all.topics
            .into_iter()
            .filter(|one| one.name.as_deref() == Some(topic))
            .flat_map(|one| one.partitions)
            .collect()
    }

    pub fn leader(&self) -> i32 {
        self.partitions("t").first().map_or(-1, |partition| partition.leader_id)
    }

    #[track_caller]
    pub fn await_isr(&self, expected: &[i32]) {
        let is_expected = |one: &MetadataResponsePartition| {
            one.isr_nodes.len() == expected.len() && expected.iter().all(|id| one.isr_nodes.contains(id))
        };
        let what = format!("the ISR is {expected:?}");
        eventually(&what, || self.partitions("t"), |all| all.iter().all(is_expected));
    }

    /// Sends a batch with `acks=all` to partitions of `t`. Returns the first error.
    pub fn produce_to(&self, id: i32, partitions: &[i32], batch: &Bytes, timeout_ms: i32) -> ErrorCode {
        let partition_data = partitions
            .iter()
            .map(|&index| PartitionProduceData { index, records: Some(Piece::Memory(batch.clone())) })
            .collect();
        let topic_data = vec![TopicProduceData { name: "t".into(), partition_data, ..Default::default() }];
        let response: ProduceResponse = self.ask(
            id,
            ApiKey::PRODUCE,
            9,
            &ProduceRequest { acks: -1, timeout_ms, topic_data, transactional_id: None },
        );
        response.responses[0]
            .partition_responses
            .iter()
            .map(|one| one.error_code)
            .find(|code| !code.is_none())
            .unwrap_or(ErrorCode::NONE)
    }

    pub fn produce(&self, id: i32, batch: &Bytes) -> ErrorCode {
        self.produce_to(id, &[0], batch, 20_000)
    }

    /// Produces `count` records to `t-0`, and retries each until it is acknowledged.
    #[track_caller]
    pub fn write(&self, count: usize, size: usize) {
        for _ in 0..count {
            let produce = || {
                Some(self.leader())
                    .filter(|id| self.is_running(*id))
                    .map(|id| self.produce(id, &batch(size, None)))
            };
            eventually("a write is acknowledged", produce, |code| *code == Some(ErrorCode::NONE));
        }
    }

    /// Returns the number of contiguous intact records from offset 0 that a broker serves for a partition of
    /// `t`.
    pub fn records_of(&self, id: i32, partition: i32) -> i64 {
        let mut next = 0;
        loop {
            let partitions = vec![FetchPartition {
                partition,
                fetch_offset: next,
                partition_max_bytes: 1 << 24,
                ..Default::default()
            }];
            let topics = vec![FetchTopic { topic: "t".into(), partitions, ..Default::default() }];
            let response: FetchResponse =
                self.ask(id, ApiKey::FETCH, 12, &FetchRequest { topics, ..Default::default() });
            let bytes =
                response.responses[0].partitions[0].records.clone().unwrap_or_default().to_bytes().unwrap();
            let batches = Batches::new(&bytes).map_while(Result::ok).zip(next..);
            match batches
                .take_while(|(batch, offset)| batch.is_crc_valid() && batch.base_offset().0 == *offset)
                .count()
            {
                0 => return next,
                count => next += count as i64,
            }
        }
    }

    #[track_caller]
    pub fn await_records(&self, ids: &[i32], count: i64) {
        let counts = || ids.iter().map(|id| self.records_of(*id, 0)).collect::<Vec<_>>();
        let what = format!("brokers {ids:?} serve {count} records");
        eventually(&what, counts, |counts| counts.iter().all(|found| *found == count));
    }

    /// The number of heartbeats that a controller has received.
    pub fn heartbeats(&self, id: i32) -> u64 {
        let page = self.get(id, "/metrics");
        let line = page.lines().find(|line| line.contains(r#"requests_total{api="BrokerHeartbeat""#));
        line.map_or(0, |line| line.rsplit(' ').next().unwrap().parse().unwrap())
    }
}

impl Deref for Rig {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.0
    }
}

impl DerefMut for Rig {
    fn deref_mut(&mut self) -> &mut Cluster {
        &mut self.0
    }
}

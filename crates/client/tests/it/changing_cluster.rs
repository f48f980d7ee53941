//! Two scripted brokers with one topic `t`, whose ID, leader, partitions and log a test can change.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use base::error_code::ErrorCode;
use base::ids::Offset;
use base::uuid::Uuid;
use bytes::Bytes;
use protocol::Message;
use protocol::api::ApiKey;
use protocol::messages::fetch_request::FetchRequest;
use protocol::messages::fetch_response::{FetchResponse, FetchableTopicResponse, PartitionData};
use protocol::messages::find_coordinator_response::{Coordinator, FindCoordinatorResponse};
use protocol::messages::init_producer_id_response::InitProducerIdResponse;
use protocol::messages::list_offsets_request::ListOffsetsRequest;
use protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsResponse, ListOffsetsTopicResponse,
};
use protocol::messages::metadata_response::{
    MetadataResponse, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use protocol::messages::offset_commit_request::OffsetCommitRequest;
use protocol::messages::offset_commit_response::{
    OffsetCommitResponse, OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use protocol::messages::offset_fetch_response::OffsetFetchResponse;
use protocol::messages::produce_request::ProduceRequest;
use protocol::messages::produce_response::{PartitionProduceResponse, ProduceResponse, TopicProduceResponse};
use protocol::request::RequestHeader;
use wire::builder::BatchBuilder;
use wire::compress::Compression;
use wire::piece::Piece;
use wire::reader::Reader;

use crate::server::{Reply, Script, listen, respond, versions};

/// How long a refused Produce request stays in flight.
const REFUSAL_DELAY: Duration = Duration::from_millis(300);

pub(crate) struct ChangingCluster(Arc<Mutex<State>>);

#[derive(Default)]
pub(crate) struct State {
    ports: Vec<u16>,
    /// Whether Fetch and OffsetCommit are limited to versions without topic IDs.
    pub(crate) has_old_versions: bool,
    pub(crate) topic_id: Uuid,
    pub(crate) topic_error: ErrorCode,
    pub(crate) partitions: Vec<i32>,
    pub(crate) leader: i32,
    pub(crate) leader_epoch: i32,
    /// The batches of partition 0, each with its next offset.
    pub(crate) log: Vec<(Bytes, i64)>,
    /// The batches that were accepted from producers.
    pub(crate) produced: Vec<Bytes>,
    /// The error for the next Produce request.
    pub(crate) produce_error: Option<ErrorCode>,
    pub(crate) commit_error: ErrorCode,
    pub(crate) committed: Vec<i64>,
}

struct Broker(Arc<Mutex<State>>);

impl ChangingCluster {
    pub(crate) async fn start() -> Self {
        let state = State { topic_id: Uuid::from_u128(100), partitions: vec![0], ..State::default() };
        let state = Arc::new(Mutex::new(state));
        for _ in 0..2 {
            let (port, _) = listen(|_| Broker(state.clone())).await;
            state.lock().unwrap().ports.push(port);
        }
        Self(state)
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    pub(crate) fn address(&self) -> String {
        format!("127.0.0.1:{}", self.state().ports[0])
    }

    /// Replaces the topic with one that has this ID and these values.
    pub(crate) fn recreate(&self, id: u128, values: &[String]) {
        let log = values.iter().zip(0..).map(|(value, offset)| (batch(offset, &[value]), offset + 1));
        let mut state = self.state();
        (state.topic_id, state.log) = (Uuid::from_u128(id), log.collect());
    }
}

pub(crate) fn batch(base: i64, values: &[&str]) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None).base_offset(Offset(base));
    for value in values {
        builder.append(0, None, Some(value.as_bytes()), &[]);
    }
    builder.finish()
}

impl Script for Broker {
    fn handle(&mut self, header: &RequestHeader, mut body: Reader) -> Reply {
        let (mut state, version) = (self.0.lock().unwrap(), header.api_version);
        match header.api_key {
            ApiKey::API_VERSIONS => state.api_versions(header),
            ApiKey::METADATA => respond(header, &state.metadata()),
            ApiKey::FETCH => state.fetch(header, &FetchRequest::decode(&mut body, version).unwrap()),
            ApiKey::PRODUCE => state.produce(header, &ProduceRequest::decode(&mut body, version).unwrap()),
            ApiKey::LIST_OFFSETS => {
                respond(header, &state.list_offsets(&ListOffsetsRequest::decode(&mut body, version).unwrap()))
            }
            ApiKey::OFFSET_COMMIT => {
                respond(header, &state.commit(&OffsetCommitRequest::decode(&mut body, version).unwrap()))
            }
            ApiKey::OFFSET_FETCH => respond(header, &OffsetFetchResponse::default()),
            ApiKey::INIT_PRODUCER_ID => {
                respond(header, &InitProducerIdResponse { producer_id: 1, ..Default::default() })
            }
            ApiKey::FIND_COORDINATOR => {
                let (host, port) = ("127.0.0.1".to_owned(), state.ports[0].into());
                let coordinators =
                    vec![Coordinator { key: "g".to_owned(), node_id: 0, host, port, ..Default::default() }];
                respond(header, &FindCoordinatorResponse { coordinators, ..Default::default() })
            }
            other => panic!("{other} is not served"),
        }
    }
}

impl State {
    fn api_versions(&self, header: &RequestHeader) -> Reply {
        let mut response = versions(&[
            ApiKey::API_VERSIONS,
            ApiKey::METADATA,
            ApiKey::FETCH,
            ApiKey::PRODUCE,
            ApiKey::LIST_OFFSETS,
            ApiKey::OFFSET_COMMIT,
            ApiKey::OFFSET_FETCH,
            ApiKey::INIT_PRODUCER_ID,
            ApiKey::FIND_COORDINATOR,
        ]);
        for api in response.api_keys.iter_mut().filter(|_| self.has_old_versions) {
            match ApiKey(api.api_key) {
                ApiKey::FETCH => api.max_version = 12,
                ApiKey::OFFSET_COMMIT => api.max_version = 9,
                _ => {}
            }
        }
        respond(header, &response)
    }

    fn metadata(&self) -> MetadataResponse {
        let broker = |(port, node_id): (&u16, i32)| MetadataResponseBroker {
            node_id,
            host: "127.0.0.1".to_owned(),
            port: (*port).into(),
            rack: None,
        };
        let partition = |index: &i32| MetadataResponsePartition {
            partition_index: *index,
            leader_id: self.leader,
            leader_epoch: self.leader_epoch,
            ..Default::default()
        };
        let mut topic = MetadataResponseTopic {
            name: Some("t".to_owned()),
            error_code: self.topic_error,
            ..Default::default()
        };
        if self.topic_error.is_none() {
            (topic.topic_id, topic.partitions) =
                (self.topic_id, self.partitions.iter().map(partition).collect());
        }
        let brokers = self.ports.iter().zip(0..).map(broker).collect();
        MetadataResponse { brokers, topics: vec![topic], ..Default::default() }
    }

    /// Returns the error for a request with this topic ID, which is zero in versions without one.
    fn check_id(&self, id: Uuid) -> ErrorCode {
        if [Uuid::ZERO, self.topic_id].contains(&id) { ErrorCode::NONE } else { ErrorCode::UNKNOWN_TOPIC_ID }
    }

    fn end_offset(&self) -> i64 {
        self.log.last().map_or(0, |(_, next)| *next)
    }

    fn fetch(&self, header: &RequestHeader, request: &FetchRequest) -> Reply {
        let topic = &request.topics[0];
        let offset = topic.partitions[0].fetch_offset;
        let mut row = PartitionData { error_code: self.check_id(topic.topic_id), ..Default::default() };
        if row.error_code.is_none() && offset > self.end_offset() {
            row.error_code = ErrorCode::OFFSET_OUT_OF_RANGE;
        } else if row.error_code.is_none() {
            let batches = self.log.iter().filter(|(_, next)| *next > offset);
            row.records = Some(Piece::Memory(batches.flat_map(|(bytes, _)| bytes.iter().copied()).collect()));
            row.high_watermark = self.end_offset();
        }
        let (topic, topic_id) = (topic.topic.clone(), topic.topic_id);
        let responses = vec![FetchableTopicResponse { topic, topic_id, partitions: vec![row] }];
        delayed(
            respond(header, &FetchResponse { responses, ..Default::default() }),
            Duration::from_millis(10),
        )
    }

    fn list_offsets(&self, request: &ListOffsetsRequest) -> ListOffsetsResponse {
        let offset = if request.topics[0].partitions[0].timestamp == -1 { self.end_offset() } else { 0 };
        let partitions = vec![ListOffsetsPartitionResponse { offset, ..Default::default() }];
        let topics = vec![ListOffsetsTopicResponse { name: "t".to_owned(), partitions }];
        ListOffsetsResponse { topics, ..Default::default() }
    }

    fn commit(&mut self, request: &OffsetCommitRequest) -> OffsetCommitResponse {
        let topic = &request.topics[0];
        let error_code =
            if self.commit_error.is_none() { self.check_id(topic.topic_id) } else { self.commit_error };
        if error_code.is_none() {
            self.committed.push(topic.partitions[0].committed_offset);
        }
        let partitions = vec![OffsetCommitResponsePartition { partition_index: 0, error_code }];
        let topics = vec![OffsetCommitResponseTopic {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partitions,
        }];
        OffsetCommitResponse { topics, ..Default::default() }
    }

    fn produce(&mut self, header: &RequestHeader, request: &ProduceRequest) -> Reply {
        let topic = &request.topic_data[0];
        let error_code = self.produce_error.take().unwrap_or(self.check_id(topic.topic_id));
        let mut partition_responses = Vec::new();
        for data in &topic.partition_data {
            if error_code.is_none() {
                self.produced.push(data.records.as_ref().unwrap().to_bytes().unwrap());
            }
            partition_responses.push(PartitionProduceResponse {
                index: data.index,
                error_code,
                ..Default::default()
            });
        }
        let (name, topic_id) = (topic.name.clone(), topic.topic_id);
        let responses = vec![TopicProduceResponse { name, topic_id, partition_responses }];
        let reply = respond(header, &ProduceResponse { responses, ..Default::default() });
        if error_code.is_none() { reply } else { delayed(reply, REFUSAL_DELAY) }
    }
}

fn delayed(reply: Reply, time: Duration) -> Reply {
    let Reply::Bytes(bytes) = reply else { return reply };
    Reply::Later(bytes, time)
}

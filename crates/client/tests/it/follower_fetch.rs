//! Fetching from a follower (KIP-392): the consumer uses the preferred read replica, and the leader again
//! after an error.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use base::error_code::ErrorCode;
use base::ids::Offset;
use base::uuid::Uuid;
use client::{Consumer, TopicPartition};
use protocol::Message;
use protocol::api::ApiKey;
use protocol::messages::fetch_request::FetchRequest;
use protocol::messages::fetch_response::{FetchResponse, FetchableTopicResponse, PartitionData};
use protocol::messages::metadata_response::{
    MetadataResponse, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use protocol::request::RequestHeader;
use wire::builder::BatchBuilder;
use wire::compress::Compression;
use wire::piece::Piece;
use wire::reader::Reader;

use crate::server::{Reply, Script, listen, respond, versions};

const TOPIC_ID: Uuid = Uuid::from_u128(7777);

const LEADER: i32 = 1;
const FOLLOWER: i32 = 2;

#[derive(Default)]
struct Shared {
    ports: BTreeMap<i32, u16>,
    /// The broker and offset of each fetch.
    fetches: Vec<(i32, i64)>,
}

/// The leader has four records and redirects consumers in rack `near` to its follower, which serves two and
/// then fails.
struct Broker {
    id: i32,
    failure: ErrorCode,
    shared: Arc<Mutex<Shared>>,
}

impl Script for Broker {
    fn handle(&mut self, header: &RequestHeader, mut body: Reader) -> Reply {
        match header.api_key {
            ApiKey::API_VERSIONS => {
                respond(header, &versions(&[ApiKey::FETCH, ApiKey::METADATA, ApiKey::API_VERSIONS]))
            }
            ApiKey::METADATA => respond(header, &self.metadata()),
            ApiKey::FETCH => {
                let request = FetchRequest::decode(&mut body, header.api_version).unwrap();
                respond(header, &self.fetch(&request))
            }
            other => panic!("{other} is not served"),
        }
    }
}

impl Broker {
    fn metadata(&self) -> MetadataResponse {
        let ports = self.shared.lock().unwrap().ports.clone();
        let broker = |(node_id, port): (i32, u16)| MetadataResponseBroker {
            node_id,
            host: "127.0.0.1".to_owned(),
            port: port.into(),
            rack: None,
        };
        let partition =
            MetadataResponsePartition { leader_id: LEADER, leader_epoch: 0, ..Default::default() };
        let topic = MetadataResponseTopic {
            name: Some("t".to_owned()),
            topic_id: TOPIC_ID,
            partitions: vec![partition],
            ..Default::default()
        };
        let brokers = ports.into_iter().map(broker).collect();
        MetadataResponse { brokers, topics: vec![topic], ..Default::default() }
    }

    fn fetch(&self, request: &FetchRequest) -> FetchResponse {
        let Some(topic) = request.topics.first() else { return FetchResponse::default() };
        let offset = topic.partitions[0].fetch_offset;
        self.shared.lock().unwrap().fetches.push((self.id, offset));
        let mut partition = PartitionData { high_watermark: 4, last_stable_offset: 4, ..Default::default() };
        match (self.id, offset) {
            (LEADER, 0) if request.rack_id == "near" => partition.preferred_read_replica = FOLLOWER,
            (FOLLOWER, 2..) => partition.error_code = self.failure,
            (_, 0..4) => partition.records = Some(Piece::Memory(record(offset))),
            _ => {}
        }
        let partitions = vec![partition];
        let topic = FetchableTopicResponse { topic_id: TOPIC_ID, partitions, ..Default::default() };
        FetchResponse { responses: vec![topic], ..Default::default() }
    }
}

fn record(offset: i64) -> bytes::Bytes {
    let mut builder = BatchBuilder::new(Compression::None).base_offset(Offset(offset));
    builder.append(0, None, Some(b"v"), &[]);
    builder.finish()
}

#[tokio::test]
async fn a_preferred_read_replica_is_used_until_it_fails() {
    for failure in
        [ErrorCode::NOT_LEADER_OR_FOLLOWER, ErrorCode::KAFKA_STORAGE_ERROR, ErrorCode::OFFSET_OUT_OF_RANGE]
    {
        let shared = Arc::new(Mutex::new(Shared::default()));
        let mut servers = String::new();
        let mut brokers = Vec::new();
        for id in [FOLLOWER, LEADER] {
            let broker = |port| {
                shared.lock().unwrap().ports.insert(id, port);
                servers = format!("127.0.0.1:{port}");
                Broker { id, failure, shared: shared.clone() }
            };
            brokers.push(listen(broker).await);
        }
        let mut options = Consumer::builder(&servers);
        options.set("client.rack", "near").unwrap();
        let mut consumer = options.build().await.unwrap();
        let partition = TopicPartition::new("t", 0);
        consumer.assign([partition.clone()]).unwrap();
        consumer.seek(&partition, Offset(0)).unwrap();
        let mut read = Vec::new();
        while read.len() < 4 {
            let records = consumer.poll(Duration::from_secs(10)).await.unwrap();
            assert!(!records.is_empty(), "{failure}: only {read:?} came");
            read.extend(records.into_iter().map(|record| record.offset.0));
        }
        assert_eq!(read, [0, 1, 2, 3]);
        let requests = shared.lock().unwrap().fetches[..6].to_vec();
        let expect = [(LEADER, 0), (FOLLOWER, 0), (FOLLOWER, 1), (FOLLOWER, 2), (LEADER, 2), (LEADER, 3)];
        assert_eq!(requests, expect, "{failure}");
    }
}

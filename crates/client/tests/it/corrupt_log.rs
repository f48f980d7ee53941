//! A consumer against a broker with a corrupt log or a non-retriable error: valid records are returned first,
//! then an error that names the partition and offset.

use std::time::Duration;

use base::error_code::ErrorCode;
use base::ids::Offset;
use base::uuid::Uuid;
use bytes::{Bytes, BytesMut};
use client::{AutoOffsetReset, Consumer, Error, TopicPartition};
use protocol::Message;
use protocol::api::ApiKey;
use protocol::messages::fetch_request::FetchRequest;
use protocol::messages::fetch_response::{FetchResponse, FetchableTopicResponse, PartitionData};
use protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsResponse, ListOffsetsTopicResponse,
};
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

/// Records 0 and 1 are valid.
const VALID_RECORDS: i64 = 2;

/// The failure that follows the valid records.
#[derive(Clone, Copy, Debug)]
enum Failure {
    /// A corrupt batch, in the same response as the valid records.
    Damage,
    /// A partition-level error.
    Partition(ErrorCode),
    /// A top-level Fetch error.
    Reply(ErrorCode),
    /// A topic-level error in the metadata.
    Topic(ErrorCode),
}

struct Broker {
    port: u16,
    failure: Failure,
}

impl Script for Broker {
    fn handle(&mut self, header: &RequestHeader, mut body: Reader) -> Reply {
        match header.api_key {
            ApiKey::API_VERSIONS => {
                let served = [ApiKey::FETCH, ApiKey::LIST_OFFSETS, ApiKey::METADATA, ApiKey::API_VERSIONS];
                respond(header, &versions(&served))
            }
            ApiKey::METADATA => respond(header, &self.metadata()),
            ApiKey::FETCH => {
                let request = FetchRequest::decode(&mut body, header.api_version).unwrap();
                respond(header, &self.fetch(&request))
            }
            ApiKey::LIST_OFFSETS => respond(header, &damaged_index()),
            other => panic!("{other} is not served"),
        }
    }
}

impl Broker {
    fn metadata(&self) -> MetadataResponse {
        let (node_id, host, port) = (1, "127.0.0.1".to_owned(), self.port.into());
        let partition = MetadataResponsePartition { leader_id: 1, leader_epoch: 0, ..Default::default() };
        let (error_code, partitions) = match self.failure {
            Failure::Topic(code) => (code, vec![]),
            _ => (ErrorCode::NONE, vec![partition]),
        };
        let topic = MetadataResponseTopic {
            error_code,
            name: Some("t".to_owned()),
            topic_id: TOPIC_ID,
            partitions,
            ..Default::default()
        };
        let brokers = vec![MetadataResponseBroker { node_id, host, port, rack: None }];
        MetadataResponse { brokers, topics: vec![topic], ..Default::default() }
    }

    fn fetch(&self, request: &FetchRequest) -> FetchResponse {
        let offset = request.topics.first().map_or(VALID_RECORDS, |topic| topic.partitions[0].fetch_offset);
        let mut partition = PartitionData { high_watermark: 9, last_stable_offset: 9, ..Default::default() };
        let mut response = FetchResponse::default();
        match self.failure {
            _ if offset < VALID_RECORDS => partition.records = Some(Piece::Memory(self.records())),
            Failure::Damage => partition.records = Some(Piece::Memory(damaged())),
            Failure::Partition(code) => partition.error_code = code,
            Failure::Reply(code) => response.error_code = code,
            Failure::Topic(_) => unreachable!("the topic has no leader to fetch from"),
        }
        let partitions = vec![partition];
        response.responses =
            vec![FetchableTopicResponse { topic_id: TOPIC_ID, partitions, ..Default::default() }];
        response
    }

    fn records(&self) -> Bytes {
        let failure = if let Failure::Damage = self.failure { damaged() } else { Bytes::new() };
        [batch(0, &["a", "b"]), failure].concat().into()
    }
}

fn batch(base: i64, values: &[&str]) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None).base_offset(Offset(base));
    for value in values {
        builder.append(0, None, Some(value.as_bytes()), &[]);
    }
    builder.finish()
}

/// Returns the ListOffsets response for a timestamp lookup in a corrupt log.
fn damaged_index() -> ListOffsetsResponse {
    let partition =
        ListOffsetsPartitionResponse { error_code: ErrorCode::CORRUPT_MESSAGE, ..Default::default() };
    let topic = ListOffsetsTopicResponse { name: "t".to_owned(), partitions: vec![partition] };
    ListOffsetsResponse { topics: vec![topic], ..Default::default() }
}

/// Returns a batch with an unknown magic byte.
fn damaged() -> Bytes {
    let mut bytes = BytesMut::from(&batch(VALID_RECORDS, &["c"])[..]);
    bytes[16] = 77;
    bytes.freeze()
}

#[tokio::test]
async fn valid_records_precede_the_error_that_names_the_offset() {
    for (failure, code) in [
        (Failure::Damage, None),
        (Failure::Partition(ErrorCode::CORRUPT_MESSAGE), Some(ErrorCode::CORRUPT_MESSAGE)),
        (
            Failure::Partition(ErrorCode::TOPIC_AUTHORIZATION_FAILED),
            Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED),
        ),
        (Failure::Reply(ErrorCode::UNSUPPORTED_VERSION), Some(ErrorCode::UNSUPPORTED_VERSION)),
    ] {
        let (port, _broker) = listen(|port| Broker { port, failure }).await;
        let mut consumer = Consumer::builder(&format!("127.0.0.1:{port}")).build().await.unwrap();
        let partition = TopicPartition::new("t", 0);
        consumer.assign([partition.clone()]).unwrap();
        consumer.seek(&partition, Offset(0)).unwrap();
        let records = consumer.poll(Duration::from_secs(10)).await.unwrap();
        assert_eq!(records.iter().map(|record| record.offset.0).collect::<Vec<_>>(), [0, 1], "{failure:?}");
        let error = consumer.poll(Duration::from_secs(10)).await.expect_err("corruption must be reported");
        assert_eq!(error.code(), code, "{error}");
        assert!(matches!(error, Error::Corrupt(_) | Error::Refused { .. }), "{error:?}");
        assert!(error.to_string().ends_with(" (partition t-0, offset 2)"), "{error}");
        assert_eq!(consumer.failures(), [(partition, Offset(2), error)]);
    }
}

#[tokio::test]
async fn a_topic_that_is_refused_for_good_is_an_error() {
    let failure = Failure::Topic(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    let (port, _broker) = listen(|port| Broker { port, failure }).await;
    let mut consumer = Consumer::builder(&format!("127.0.0.1:{port}")).build().await.unwrap();
    consumer.assign([TopicPartition::new("t", 0)]).unwrap();
    let error = consumer.poll(Duration::from_secs(10)).await.expect_err("the topic is not authorized");
    assert_eq!(error.code(), Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED));
    assert_eq!(error.to_string(), "Not authorized to access topics: [t]");
}

#[tokio::test]
async fn a_time_that_cannot_be_looked_up_is_an_error() {
    let (port, _broker) = listen(|port| Broker { port, failure: Failure::Damage }).await;
    let reset = AutoOffsetReset::ByDuration(Duration::from_secs(3600));
    let consumer = Consumer::builder(&format!("127.0.0.1:{port}")).auto_offset_reset(reset).build();
    let mut consumer = consumer.await.unwrap();
    consumer.assign([TopicPartition::new("t", 0)]).unwrap();
    let error = consumer.poll(Duration::from_secs(10)).await.expect_err("the lookup error is not retriable");
    assert_eq!(error.code(), Some(ErrorCode::CORRUPT_MESSAGE));
    assert!(error.to_string().ends_with(" (partition t-0)"), "{error}");
}

//! Externally visible behaviour that matches Apache Kafka's: connections, topic names, and stray and deleted
//! files.

use std::path::Path;
use std::time::{Duration, Instant};

use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, ProducerEpoch, ProducerId, Sequence};
use base::uuid::Uuid;
use client::admin::{ConfigChange, NewTopic, ResourceType};
use client::{Admin, AutoOffsetReset, ClientOptions, Consumer};
use protocol::api::ApiKey;
use protocol::messages::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
use protocol::messages::consumer_group_heartbeat_response::ConsumerGroupHeartbeatResponse;
use protocol::messages::describe_producers_request::{DescribeProducersRequest, TopicRequest};
use protocol::messages::describe_producers_response::DescribeProducersResponse;
use protocol::messages::describe_transactions_request::DescribeTransactionsRequest;
use protocol::messages::describe_transactions_response::DescribeTransactionsResponse;
use protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use protocol::messages::fetch_response::FetchResponse;
use protocol::messages::heartbeat_request::HeartbeatRequest;
use protocol::messages::heartbeat_response::HeartbeatResponse;
use protocol::messages::init_producer_id_request::InitProducerIdRequest;
use protocol::messages::init_producer_id_response::InitProducerIdResponse;
use protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use protocol::messages::metadata_response::MetadataResponse;
use protocol::messages::offset_fetch_request::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use protocol::messages::offset_fetch_response::OffsetFetchResponse;
use protocol::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use protocol::messages::produce_response::ProduceResponse;
use testkit::{Cluster, eventually};
use wire::builder::BatchBuilder;
use wire::compress::Compression;
use wire::piece::Piece;

use crate::wire::Connection;

async fn admin(node: &Cluster) -> Admin {
    Admin::connect(ClientOptions::new(node.servers())).await.unwrap()
}

/// Appends a batch of an idempotent producer.
fn produce(connection: &mut Connection, topic: Uuid, sequence: i32, value: &[u8]) {
    let mut batch =
        BatchBuilder::new(Compression::None).producer(ProducerId(4711), ProducerEpoch(0), Sequence(sequence));
    // With a timestamp this old, the record is past retention and its producer counts as long idle.
    batch.append(1_700_000_000_000, None, Some(value), &[]);
    let records = Some(Piece::from(batch.finish()));
    let request = ProduceRequest {
        acks: -1,
        timeout_ms: 30_000,
        topic_data: vec![TopicProduceData {
            topic_id: topic,
            partition_data: vec![PartitionProduceData { index: 0, records }],
            ..TopicProduceData::default()
        }],
        ..ProduceRequest::default()
    };
    let answer: ProduceResponse = connection.ask(ApiKey::PRODUCE, 13, &request).unwrap();
    assert_eq!(answer.responses[0].partition_responses[0].error_code, ErrorCode::NONE);
}

fn metadata(connection: &mut Connection, topic: MetadataRequestTopic) -> MetadataResponse {
    let request = MetadataRequest { topics: Some(vec![topic]), ..MetadataRequest::default() };
    connection.ask(ApiKey::METADATA, 12, &request).unwrap()
}

fn named(name: &str) -> MetadataRequestTopic {
    MetadataRequestTopic { name: Some(name.to_owned()), ..MetadataRequestTopic::default() }
}

#[test]
fn numbers_below_one_mean_what_they_mean_in_kafka() {
    let settings = [
        "connections.max.idle.ms=-1",
        "log.flush.offset.checkpoint.interval.ms=0",
        "log.initial.task.delay.ms=0",
        "queued.max.request.bytes=-1",
        "log.retention.hours=-1",
        "metadata.max.retention.ms=-1",
        "metadata.log.max.snapshot.interval.ms=0",
        "max.incremental.fetch.session.cache.slots=0",
        "log.cleaner.backoff.ms=0",
        "log.flush.interval.ms=0",
        "offset.metadata.max.bytes=0",
    ];
    let node = Cluster::standalone(&settings).started();
    let mut connection = Connection::dial(node.servers());
    assert!(connection.is_served());
    let spent = node.process(1).cpu_time();
    std::thread::sleep(Duration::from_millis(500));
    assert!(connection.is_served(), "an idle connection is still served");
    let spent = node.process(1).cpu_time() - spent;
    assert!(spent < Duration::from_millis(250), "{spent:?} of CPU while idle");
}

#[test]
fn a_connection_too_many_waits_for_its_turn() {
    let node = Cluster::standalone(&["max.connections=1"]).started();
    let mut first = Connection::dial(node.servers());
    assert!(first.is_served());
    let mut second = Connection::dial(node.servers());
    let served = std::thread::spawn(move || second.is_served());
    std::thread::sleep(Duration::from_millis(100));
    assert!(!served.is_finished(), "it is neither served nor closed");
    assert!(first.is_served());
    drop(first);
    assert!(served.join().unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_address_is_served_and_the_named_host_is_told() {
    let node = Cluster::standalone(&[]);
    let port: u16 = node.servers().rsplit_once(':').unwrap().1.parse().unwrap();
    let listeners = format!("listeners=PLAINTEXT://:{port},OTHER://localhost:0,CONTROLLER://127.0.0.1:9093");
    let map = "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,OTHER:PLAINTEXT,CONTROLLER:PLAINTEXT";
    let mut node = node.with(&listeners).with(map).started();
    assert!(Connection::dial(node.servers()).is_served());
    match std::net::TcpStream::connect(("::1", port)) {
        Ok(stream) => assert!(Connection(stream).is_served()),
        Err(error) if std::net::TcpListener::bind("[::1]:0").is_err() => {
            testkit::unsupported(format!("no IPv6 here: {error}"))
        }
        Err(error) => panic!("{error}"),
    }
    assert!(node.stop(1));
    let listeners = format!("listeners=PLAINTEXT://localhost:{port},CONTROLLER://127.0.0.1:9093");
    let node = node.with(&listeners).started();
    let told = metadata(&mut Connection::dial(node.servers()), named("t"));
    assert_eq!((told.brokers[0].host.as_str(), told.brokers[0].port), ("localhost", i32::from(port)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topics_are_found_by_id_and_names_of_other_encodings_are_refused() {
    let node = Cluster::standalone(&[]).started();
    admin(&node).await.create_topics(&[NewTopic::new("hello").partitions(1)], false).await.unwrap();
    let mut connection = Connection::dial(node.servers());
    let topic_id = metadata(&mut connection, named("hello")).topics[0].topic_id;
    // The Java client sends an empty name with the topic id.
    let by_id = MetadataRequestTopic { topic_id, ..named("") };
    let found = &metadata(&mut connection, by_id).topics[0];
    assert_eq!((found.error_code, found.name.as_deref()), (ErrorCode::NONE, Some("hello")));
    let unknown = MetadataRequestTopic { topic_id: Uuid::from_u128(7), ..named("hello") };
    let found = &metadata(&mut connection, unknown).topics[0];
    assert_eq!((found.error_code, found.name.as_deref()), (ErrorCode::UNKNOWN_TOPIC_ID, None));

    // `größe` typed in a Latin-1 terminal, in Metadata version 1.
    let request = b"\0\x03\0\x01\0\0\0\x07\xff\xff\0\0\0\x01\0\x05gr\xf6\xdfe";
    let answer = connection.exchange(request).expect("the connection stays open");
    assert!(answer.ends_with("\0\x11\0\x09gr\u{fffd}\u{fffd}e\0\0\0\0\0".as_bytes()), "{answer:x?}");
    assert!(connection.is_served());
}

#[test]
fn what_is_wrong_with_a_request_is_said_before_who_coordinates() {
    let node = Cluster::standalone(&["group.coordinator.rebalance.protocols=classic"]).started();
    let mut connection = Connection::dial(node.servers());
    let request =
        ConsumerGroupHeartbeatRequest { group_id: "g".into(), ..ConsumerGroupHeartbeatRequest::default() };
    let answer: ConsumerGroupHeartbeatResponse =
        connection.ask(ApiKey::CONSUMER_GROUP_HEARTBEAT, 1, &request).unwrap();
    assert_eq!(answer.error_code, ErrorCode::UNSUPPORTED_VERSION);
    for (group, expect) in [("g", ErrorCode::NOT_COORDINATOR), ("", ErrorCode::INVALID_GROUP_ID)] {
        let request = HeartbeatRequest { group_id: group.into(), ..HeartbeatRequest::default() };
        let answer: HeartbeatResponse = connection.ask(ApiKey::HEARTBEAT, 4, &request).unwrap();
        assert_eq!(answer.error_code, expect, "{group:?}");
    }
    let topics =
        vec![OffsetFetchRequestTopics { name: "t".into(), partition_indexes: vec![0], ..Default::default() }];
    let group = OffsetFetchRequestGroup { group_id: "g".into(), topics: Some(topics), ..Default::default() };
    let request = OffsetFetchRequest { groups: vec![group], ..Default::default() };
    let answer: OffsetFetchResponse = connection.ask(ApiKey::OFFSET_FETCH, 9, &request).unwrap();
    let group = &answer.groups[0];
    assert_eq!(
        (group.error_code, group.topics.len()),
        (ErrorCode::NOT_COORDINATOR, 0),
        "the error is reported once, for the group"
    );
    for (timeout_ms, expect) in [
        (0, ErrorCode::INVALID_TRANSACTION_TIMEOUT),
        (900_001, ErrorCode::INVALID_TRANSACTION_TIMEOUT),
        (900_000, ErrorCode::NOT_COORDINATOR),
    ] {
        let request = InitProducerIdRequest {
            transactional_id: Some("x".into()),
            transaction_timeout_ms: timeout_ms,
            ..Default::default()
        };
        let answer: InitProducerIdResponse = connection.ask(ApiKey::INIT_PRODUCER_ID, 5, &request).unwrap();
        assert_eq!(answer.error_code, expect, "{timeout_ms}");
    }
    let request = DescribeTransactionsRequest { transactional_ids: vec!["x".into(), String::new()] };
    let answer: DescribeTransactionsResponse =
        connection.ask(ApiKey::DESCRIBE_TRANSACTIONS, 0, &request).unwrap();
    let codes: Vec<_> = answer.transaction_states.iter().map(|state| state.error_code).collect();
    assert_eq!(codes, [ErrorCode::NOT_COORDINATOR, ErrorCode::INVALID_REQUEST]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_producers_are_forgotten_while_the_node_runs() {
    let settings = ["producer.id.expiration.ms=1", "producer.id.expiration.check.interval.ms=50"];
    let node = Cluster::standalone(&settings).started();
    admin(&node).await.create_topics(&[NewTopic::new("t").partitions(1)], false).await.unwrap();
    let mut connection = Connection::dial(node.servers());
    let topic = metadata(&mut connection, named("t")).topics[0].topic_id;
    produce(&mut connection, topic, 0, b"v");
    let topics = vec![TopicRequest { name: "t".into(), partition_indexes: vec![0] }];
    let request = DescribeProducersRequest { topics };
    let producers = || {
        let response: DescribeProducersResponse =
            connection.ask(ApiKey::DESCRIBE_PRODUCERS, 0, &request).unwrap();
        response.topics[0].partitions[0].active_producers.clone()
    };
    eventually("the producer has expired", producers, Vec::is_empty);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fetch_does_not_wait_where_a_segment_ends() {
    let node = Cluster::standalone(&[]).started();
    let client = admin(&node).await;
    client.create_topics(&[NewTopic::new("t").partitions(1)], false).await.unwrap();
    let small = ConfigChange::Set("1000".to_owned());
    client
        .alter_config(ResourceType::Topic, "t", &[("internal.segment.bytes".to_owned(), small)])
        .await
        .unwrap();
    let mut connection = Connection::dial(node.servers());
    let topic_id = metadata(&mut connection, named("t")).topics[0].topic_id;
    (0..3).for_each(|sequence| produce(&mut connection, topic_id, sequence, &[b'x'; 900]));
    let fetch = |connection: &mut Connection, offset: i64, max_wait_ms: i32, max_bytes: i32| -> usize {
        let partition = FetchPartition {
            fetch_offset: offset,
            current_leader_epoch: LeaderEpoch::NONE.0,
            last_fetched_epoch: LeaderEpoch::NONE.0,
            partition_max_bytes: 1 << 20,
            ..FetchPartition::default()
        };
        let request = FetchRequest {
            max_wait_ms,
            min_bytes: 1 << 20,
            max_bytes,
            session_epoch: -1,
            topics: vec![FetchTopic { topic_id, partitions: vec![partition], ..FetchTopic::default() }],
            ..FetchRequest::default()
        };
        let answer: FetchResponse = connection.ask(ApiKey::FETCH, 13, &request).unwrap();
        answer.responses[0].partitions[0].records.as_ref().map_or(0, Piece::len)
    };
    let began = Instant::now();
    assert!([0, 1].into_iter().all(|offset| fetch(&mut connection, offset, 50_000, 1 << 20) > 900));
    assert!(fetch(&mut connection, 2, 50_000, 900) > 900, "min_bytes is capped at max_bytes");
    assert!(began.elapsed() < Duration::from_secs(50), "{:?}", began.elapsed());
    let began = Instant::now();
    assert!(fetch(&mut connection, 2, 300, 1 << 20) > 900);
    assert!(began.elapsed() >= Duration::from_millis(300), "a fetch of the last segment waits for more data");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleted_segments_go_after_their_delay_and_stray_logs_stay() {
    testkit::long_test!(Storage);
    let settings = ["log.initial.task.delay.ms=2000", "log.retention.check.interval.ms=3600000"];
    let mut node = Cluster::standalone(&settings).started();
    let client = admin(&node).await;
    client.create_topics(&[NewTopic::new("t").partitions(1)], false).await.unwrap();
    let mut connection = Connection::dial(node.servers());
    let topic = metadata(&mut connection, named("t")).topics[0].topic_id;
    produce(&mut connection, topic, 0, b"v");
    assert!(node.stop(1));
    // A stray log, which belongs to no topic of the cluster.
    let (known, stray) = (node.dir(1).join("t-0"), node.dir(1).join("u-0"));
    std::fs::create_dir(&stray).unwrap();
    std::fs::copy(known.join("00000000000000000000.log"), stray.join("00000000000000000000.log")).unwrap();

    // The first retention check, the only one within an hour, deletes the old record's segment.
    let mut node = node.with("log.segment.delete.delay.ms=1500\nlog.retention.ms=1000").started();
    let has_deleted = |names: &[String]| names.iter().any(|name| name.ends_with(".deleted"));
    eventually("a segment is marked as deleted", || names(&known), |names| has_deleted(names));
    eventually("its files are removed", || names(&known), |names| !has_deleted(names));
    let dir = node.dir(1);
    let strays = || names(&dir).into_iter().filter(|name| name.starts_with("u-0")).collect::<Vec<_>>();
    assert!(matches!(&strays()[..], [one] if one.ends_with("-stray")), "{:?}", strays());
    assert!(node.stop(1));
    node.start(&[1]);
    assert!(matches!(&strays()[..], [one] if one.ends_with("-stray")), "{:?}", strays());
}

fn names(dir: &Path) -> Vec<String> {
    std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_configuration_nothing_is_complained_of_and_the_first_consumer_need_not_wait() {
    let node = Cluster::standalone(&[]).started();
    assert!(!node.log(1).contains("WARN"));
    let configs = admin(&node).await.describe_config(ResourceType::Broker, "1", false).await.unwrap();
    let delay = configs.iter().find(|config| config.name == "group.initial.rebalance.delay.ms").unwrap();
    assert_eq!(delay.value.as_deref(), Some("0"));

    let client = admin(&node).await;
    client.create_topics(&[NewTopic::new("t").partitions(1)], false).await.unwrap();
    let mut connection = Connection::dial(node.servers());
    let topic = metadata(&mut connection, named("t")).topics[0].topic_id;
    produce(&mut connection, topic, 0, b"v");
    let began = Instant::now();
    let consumer =
        Consumer::builder(node.servers()).group_id("g").auto_offset_reset(AutoOffsetReset::Earliest);
    let mut consumer = consumer.build().await.unwrap();
    consumer.subscribe(["t"]).unwrap();
    while consumer.poll(testkit::timeout()).await.unwrap().is_empty() {}
    // Kafka's default `group.initial.rebalance.delay.ms` is 3 s, as is this limit on an idle machine.
    assert!(began.elapsed() < testkit::timeout() / 20, "{:?}", began.elapsed());
}

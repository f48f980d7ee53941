//! Replication through the store on real processes.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use base::error_code::ErrorCode;
use base::sync::Mutex;
use bytes::Bytes;
use protocol::Message;
use protocol::api::ApiKey;
use protocol::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use protocol::request::RequestHeader;
use testkit::eventually;
use wire::output::Output;

use crate::rig::{Rig, batch};

const STORE: &str = "ottla.replication.mode=store";
/// Above `ottla.relay.min.bytes`.
const RECORD_BYTES: usize = 200_000;

/// Three brokers in these racks, with the topic `t`, whose two partitions broker 1 leads.
fn cluster(store: &tempfile::TempDir, racks: [&str; 3], settings: &str) -> Rig {
    let root = store.path().display();
    let rig = Rig::new(
        1,
        3,
        &format!("remote.log.storage.system.enable=true rsm.config.storage.root={root} {settings}"),
    );
    for (id, rack) in (1..).zip(racks) {
        rig.set(id, &format!("broker.rack={rack}"));
    }
    let rig = rig.started();
    rig.create("t", "1:2:3,1:3:2");
    rig
}

/// Returns how many records broker 1 has sent through the store, and how many directly.
fn sent(rig: &Rig) -> [usize; 2] {
    ["store", "direct"].map(|path| {
        let series = format!("ottla_relay_replicated_bytes_total{{path=\"{path}\"}}");
        rig.metric(1, &series).unwrap() as usize / RECORD_BYTES
    })
}

/// Writes to both partitions until the four copies of one write take these ways.
#[track_caller]
fn await_ways(rig: &Rig, expected: [usize; 2]) {
    let write = || {
        let before = sent(rig);
        assert_eq!(rig.produce_to(1, &[0, 1], &batch(RECORD_BYTES, None), 60_000), ErrorCode::NONE);
        let after = sent(rig);
        // Paces the load while the store is bypassed.
        std::thread::sleep(Duration::from_millis(200));
        [after[0] - before[0], after[1] - before[1]]
    };
    eventually(&format!("{expected:?} copies go through the store and directly"), write, |ways| {
        *ways == expected
    });
}

fn produce_frame(batch: Bytes) -> Vec<u8> {
    let partition_data = vec![PartitionProduceData { index: 0, records: Some(batch.into()) }];
    let topic_data = vec![TopicProduceData { name: "t".into(), partition_data, ..Default::default() }];
    let mut output = Output::new();
    RequestHeader { api_key: ApiKey::PRODUCE, api_version: 9, correlation_id: 0, client_id: None }
        .encode(&mut output)
        .unwrap();
    ProduceRequest { acks: -1, timeout_ms: 600_000, topic_data, transactional_id: None }
        .encode(9, &mut output)
        .unwrap();
    let request = output.to_bytes().unwrap();
    [&(request.len() as u32).to_be_bytes()[..], &request].concat()
}

#[track_caller]
fn assert_identical(rig: &Rig) {
    for folder in ["t-0", "t-1"] {
        let [first, second, third] = [1, 2, 3].map(|id| fs::read(&rig.files(id, folder, ".log")[0]).unwrap());
        assert!(first.len() > RECORD_BYTES && first == second && first == third, "{folder}");
    }
}

#[test]
fn a_topic_changes_its_mode_and_outlives_its_store() {
    let store = tempfile::tempdir().unwrap();
    let rig = cluster(&store, ["a", "b", "c"], "");
    rig.tool(&format!("kafka-configs --alter --topic t --add-config {STORE}"));
    await_ways(&rig, [4, 0]);
    assert!(rig.metric(1, "ottla_relay_latency_seconds{operation=\"put\"}").is_some());

    fs::rename(store.path(), rig.path("away")).unwrap();
    await_ways(&rig, [0, 4]);
    rig.await_status(false, "replicates directly instead of through the store");
    assert_eq!(rig.metric(1, "ottla_relay_bypassed"), Some(1.0));
    assert!(rig.metric(1, "ottla_relay_errors_total{operation=\"put\"}").unwrap() >= 1.0);

    fs::rename(rig.path("away"), store.path()).unwrap();
    await_ways(&rig, [4, 0]);
    rig.await_status(true, "");
    rig.tool("kafka-configs --alter --topic t --delete-config ottla.replication.mode");
    await_ways(&rig, [0, 0]);
    assert_identical(&rig);
}

/// Starts a mock of S3 whose bucket `versioned` returns version ids, and on which one upload and one download in five hang.
/// Returns its URL, and its objects by their paths.
fn unsteady_store() -> (String, Arc<Mutex<BTreeMap<String, Bytes>>>) {
    use axum::http::{Method, StatusCode, request::Parts};
    use axum::response::IntoResponse;
    let objects = Arc::new(Mutex::new(BTreeMap::<String, Bytes>::new()));
    let counts = Arc::new(Mutex::new(BTreeMap::<String, u32>::new()));
    let stored = objects.clone();
    let respond = async move |request: Parts, body: Bytes| {
        let path = request.uri.path().to_owned();
        if path.contains("ottla-relay/") {
            let count =
                *counts.lock().entry(request.method.to_string()).and_modify(|count| *count += 1).or_insert(1);
            if count % 5 == 2 {
                std::future::pending::<()>().await;
            }
        }
        let version = if path.starts_with("/versioned") { "v1" } else { "null" };
        let headers = [
            ("etag", "\"1\""),
            ("last-modified", "Thu, 01 Jan 2026 00:00:00 GMT"),
            ("x-amz-version-id", version),
        ];
        if request.method != Method::GET {
            stored.lock().insert(path, body);
            return headers.into_response();
        }
        let range = request
            .headers
            .get("range")
            .and_then(|range| range.to_str().ok()?.strip_prefix("bytes=")?.split_once('-'));
        match (stored.lock().get(&path), range) {
            (Some(object), Some((first, last))) => {
                let part = object.slice(first.parse::<usize>().unwrap()..=last.parse().unwrap());
                let range = [("content-range", format!("bytes {first}-{last}/{}", object.len()))];
                (StatusCode::PARTIAL_CONTENT, headers, range, part).into_response()
            }
            _ if request.uri.query().is_some() => "<ListBucketResult></ListBucketResult>".into_response(),
            (Some(object), None) => (headers, object.clone()).into_response(),
            (None, _) => StatusCode::NOT_FOUND.into_response(),
        }
    };
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let router = axum::Router::new().fallback(move |request: Parts, body: Bytes| {
        let respond = respond.clone();
        async move { respond(request, body).await }
    });
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async { axum::serve(tokio::net::TcpListener::from_std(listener)?, router).await })
    });
    (url, objects)
}

#[test]
fn slow_requests_are_repeated_and_a_bucket_with_versions_is_reported_until_the_relay_has_its_own() {
    let (url, objects) = unsteady_store();
    let store = format!(
        "remote.log.storage.system.enable=true rsm.config.storage.s3.bucket.name=versioned rsm.config.storage.s3.region=r \
         rsm.config.storage.s3.endpoint.url={url} rsm.config.storage.aws.access.key.id=id rsm.config.storage.aws.secret.access.key=key"
    );
    let mut rig = Rig::new(1, 3, &format!("{store} {STORE} ottla.backup.interval.ms=0")).started();
    rig.create("t", "1:2:3,1:3:2");
    (0..3).for_each(|_| await_ways(&rig, [4, 0]));
    for id in 1..=3 {
        assert_eq!(rig.metric(id, "ottla_relay_bypasses_total"), Some(0.0), "{}", rig.log(id));
    }
    assert!(
        rig.metric(1, "ottla_relay_errors_total{operation=\"put\"}") >= Some(1.0),
        "an upload was given up"
    );
    rig.await_status(true, "keeps versions");

    for id in 1..=3 {
        rig.end(id, "-TERM");
        rig.set(id, "ottla.relay.bucket=own");
    }
    rig.start(&[1, 2, 3]);
    rig.await_isr(&[1, 2, 3]);
    rig.try_tool("kafka-leader-election --election-type preferred --all-topic-partitions");
    eventually("broker 1 leads", || rig.partitions("t"), |all| all.iter().all(|one| one.leader_id == 1));
    await_ways(&rig, [4, 0]);
    assert!(objects.lock().keys().any(|path| path.starts_with("/own/ottla-relay/")));
    assert!(!rig.try_tool("status").1.contains("keeps versions"));
}

#[test]
fn followers_in_the_leaders_rack_or_without_a_store_fetch_directly() {
    let store = tempfile::tempdir().unwrap();
    let mut rig = cluster(&store, ["a", "a", "b"], STORE);
    await_ways(&rig, [2, 2]);

    rig.tool(&format!("kafka-configs --alter --topic t --add-config {STORE}"));
    rig.end(3, "-TERM");
    rig.set(3, "remote.log.storage.system.enable=false ottla.replication.mode=direct");
    rig.start(&[3]);
    rig.await_isr(&[1, 2, 3]);
    await_ways(&rig, [0, 4]);
    rig.await_status(true, "is replicated directly because this broker has no store");
    assert_identical(&rig);

    let (is_ok, output) = rig.try_tool(&format!("kafka-topics --create --topic _schemas --config {STORE}"));
    assert!(!is_ok && output.contains("The internal topic _schemas cannot have"), "{output}");
}

#[test]
fn requests_that_wait_for_their_followers_block_neither_the_memory_pool_nor_their_connection() {
    let store = tempfile::tempdir().unwrap();
    let limits =
        "queued.max.request.bytes=3000000 socket.request.max.bytes=3000000 message.max.bytes=3000000";
    let patient = "broker.session.timeout.ms=600000 replica.lag.time.max.ms=600000";
    let rig = cluster(&store, ["a", "b", "c"], &format!("{STORE} {limits} {patient}"));
    await_ways(&rig, [4, 0]);
    let log_bytes = || fs::metadata(&rig.files(1, "t-0", ".log")[0]).unwrap().len();
    let before = log_bytes();
    rig.signal(3, "-STOP");
    std::thread::scope(|scope| {
        let writes =
            [(); 2].map(|()| scope.spawn(|| rig.produce_to(1, &[0], &batch(2_000_000, None), 600_000)));
        eventually("both batches are appended", log_bytes, |bytes| *bytes > before + 4_000_000);
        let mut connection = TcpStream::connect(rig.address(1)).unwrap();
        let small = batch(10, None);
        let expected = before + (2 * batch(2_000_000, None).len() + 1_000 * small.len()) as u64;
        connection.write_all(&produce_frame(small).repeat(1_000)).unwrap();
        eventually("all pipelined batches are appended", log_bytes, |bytes| *bytes == expected);
        rig.signal(3, "-CONT");
        assert_eq!(writes.map(|write| write.join().unwrap()), [ErrorCode::NONE; 2]);
    });
}

#[test]
fn without_a_store_the_refusal_names_the_setting() {
    let rig = Rig::new(1, 1, "").started();
    for (config, expected) in [
        (STORE, "remote.log.storage.system.enable=true"),
        ("diskless.enable=true", STORE),
        ("redpanda.storage.mode=cloud", STORE),
    ] {
        let (is_ok, output) = rig.try_tool(&format!("kafka-topics --create --topic t --config {config}"));
        assert!(!is_ok && output.contains(expected), "{output}");
    }
}

//! Replication through the store on real processes.

use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::time::Duration;

use base::error_code::ErrorCode;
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

//! Oversized and expanding input on every port of a node with 1 GiB of memory.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::{Duration, SystemTime};

use base::error_code::ErrorCode;
use client::{Producer, Record};
use protocol::api::ApiKey;
use protocol::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use protocol::messages::produce_response::ProduceResponse;
use serde_json::{Value, json};
use testkit::ottla_path;
use wire::builder::BatchBuilder;
use wire::compress::Compression;
use wire::piece::Piece;

use super::{Platform, request, until};
use crate::wire::Connection;

/// It builds a string of 2.5 GB.
const EXPANDING: &str = "SELECT LEN(REPLACE(LPAD('x',50000,'x'),'x',LPAD('y',50000,'y')));";

/// Sends bytes, and waits until the server responds or closes the connection.
fn send(address: &str, parts: &[&[u8]]) {
    let mut stream = TcpStream::connect(address.trim_start_matches("http://")).unwrap();
    let patience = Some(testkit::timeout());
    stream.set_write_timeout(patience).and(stream.set_read_timeout(patience)).unwrap();
    let _closed = parts.iter().try_for_each(|part| stream.write_all(part));
    let _closed = stream.read(&mut [0]);
}

fn post(address: &str, path: &str, media_type: &str, body: &str) {
    let head = format!(
        "POST {path} HTTP/1.1\r\nHost: localhost\r\nX-Ottla-Console: 1\r\nContent-Type: {media_type}\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    send(address, &[head.as_bytes(), body.as_bytes()]);
}

fn overload_kafka(address: &str) {
    send(address, &[&i32::MAX.to_be_bytes(), &[0; 1000]]);
    // Each name takes 3 bytes in the request, and many times that in memory.
    let names = 20_000_000;
    for (key, version) in [(ApiKey::METADATA, 1_i16), (ApiKey::DESCRIBE_GROUPS, 0)] {
        let header = [&key.0.to_be_bytes()[..], &version.to_be_bytes(), &[0; 6], &i32::to_be_bytes(names)];
        let request = [header.concat(), b"\0\x01x".repeat(names as usize)].concat();
        assert_eq!(Connection::dial(address).exchange(&request), None);
    }
    // The members of a group keep their metadata.
    let join = [
        &b"\0\x0b\0\0\0\0\0\0\0\0\0\x01g\0\0\xea\x60\0\0\0\x01x\0\0\0\x01\0\x01p"[..],
        &(50_i32 << 20).to_be_bytes(),
    ];
    assert_eq!(Connection::dial(address).exchange(&[join.concat(), vec![0; 50 << 20]].concat()), None);
    // The second batch ends the segment of the first, which the cleaner then reads.
    for bytes in [600 << 20, 1] {
        assert_eq!(produce_zeros(address, "compacted", bytes), ErrorCode::NONE);
    }
}

/// Sends a small batch with one record of this size, and returns the error code.
pub(super) fn produce_zeros(address: &str, topic: &str, bytes: usize) -> ErrorCode {
    let mut batch = BatchBuilder::new(Compression::Zstd(1));
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap();
    batch.append(now.as_millis() as i64, Some(b"k"), Some(&vec![0; bytes]), &[]);
    let partition_data =
        vec![PartitionProduceData { index: 0, records: Some(Piece::Memory(batch.finish())) }];
    let topic_data = vec![TopicProduceData { name: topic.into(), partition_data, ..Default::default() }];
    let produce = ProduceRequest { acks: 1, timeout_ms: 60_000, topic_data, transactional_id: None };
    let response: ProduceResponse = Connection::dial(address).ask(ApiKey::PRODUCE, 9, &produce).unwrap();
    response.responses[0].partition_responses[0].error_code
}

fn overload_postgres(address: &str) {
    send(address, &[&i32::MAX.to_be_bytes(), &[0; 1000]]);
    let mut stream = TcpStream::connect(address).unwrap();
    let message = |body: &[u8]| [&(body.len() as u32 + 4).to_be_bytes(), body].concat();
    let query = message(format!("{EXPANDING}\0").as_bytes());
    let all = [&message(b"\0\x03\0\0user\0a\0\0")[..], b"Q", &query, b"X", &message(b"")].concat();
    stream.set_read_timeout(Some(testkit::timeout())).unwrap();
    let _closed = stream.write_all(&all).and_then(|()| stream.read_to_end(&mut Vec::new()));
}

/// The node derives its limits from a `/proc/meminfo` that says 1 GiB. The services get half of that, so the test checks
/// that the broker stays within the other half.
#[tokio::test]
async fn the_broker_keeps_to_its_memory_and_a_producer_loses_nothing() {
    testkit::long_test!(Security);
    let namespaces = ["--user", "--map-root-user", "--mount"];
    let probe = Command::new("unshare").args(namespaces).arg("true").status();
    let probe = probe.ok().filter(std::process::ExitStatus::success);
    let Some(_) = testkit::require(probe.ok_or("unshare cannot create a mount namespace")) else { return };
    let [metrics, console, proxy, postgres] = [(); 4].map(|()| format!("127.0.0.1:{}", testkit::free_port()));
    let mut platform = Platform::new(&[
        &format!("ottla.http.address={metrics}"),
        &format!("ottla.console.listeners={console}"),
        &format!("ottla.proxy.listeners={proxy}"),
        &format!("ottla.sql.ksql.postgres.listener={postgres}"),
        "log.cleaner.backoff.ms=200",
    ]);
    std::fs::write(platform.path("meminfo"), "MemTotal: 1048576 kB\n").unwrap();
    let mut command = Command::new("unshare");
    command.args(namespaces).args(["sh", "-c", r#"mount --bind meminfo /proc/meminfo && exec "$0" "$@""#]);
    command.arg(ottla_path()).args(&platform.arguments);
    command.current_dir(&platform.folder);
    platform.restart_with(&mut command).await;
    let pages = [
        format!("{}/info", platform.sql),
        format!("{}/subjects", platform.registry),
        format!("{}/connectors", platform.connect),
        format!("http://{proxy}/topics"),
        format!("http://{console}/"),
        format!("http://{metrics}/metrics"),
    ];
    let all_respond = async || {
        for page in &pages {
            until(200, async || request("GET", page, &[], Value::Null).await.0).await;
        }
    };
    all_respond().await;
    platform.tool("kafka-topics --create --topic other", "").unwrap();
    platform
        .tool("topic create compacted -p 1 --config cleanup.policy=compact --config segment.ms=1", "")
        .unwrap();
    platform.tool("produce compacted 1 --key k --value-format text", "").unwrap();

    let [kafka, registry, connect, sql] =
        [&platform.kafka, &platform.registry, &platform.connect, &platform.sql].map(String::clone);
    let overload = std::thread::spawn(move || {
        overload_kafka(&kafka);
        overload_postgres(&postgres);
        let (json, array) = ("application/json", format!(r#"{{"a":[{}1]}}"#, "1,".repeat(2_000_000)));
        post(&sql, "/query-stream", json, &json!({"sql": EXPANDING}).to_string());
        let records = format!(r#"{{"records":[{}{{}}]}}"#, r#"{"value":1},"#.repeat(20_000));
        post(&proxy, "/topics/other", "application/vnd.kafka.json.v2+json", &records);
        let oversized = " ".repeat(100 << 20);
        std::thread::scope(|scope| {
            for (address, path) in [
                (&registry, "/subjects/s/versions"),
                (&connect, "/connectors"),
                (&sql, "/ksql"),
                (&proxy, "/v3/clusters/c/topics"),
                (&console, "/api/topics.list"),
                (&metrics, "/metrics"),
            ] {
                let (array, oversized) = (&array, &oversized);
                scope.spawn(move || {
                    post(address, path, json, array);
                    post(address, path, json, oversized);
                    send(address, &[b"GET / HTTP/1.1\r\nName: a", oversized.as_bytes()]);
                });
            }
        });
    });
    let (producer, mut sent) = (Producer::builder(&platform.kafka).build().await.unwrap(), String::new());
    for number in 0.. {
        producer.send(Record::new("t").value(number.to_string())).await.unwrap().await.unwrap();
        sent += &format!("{number}\n");
        if overload.is_finished() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    overload.join().unwrap();
    let is_uncleanable =
        |line: &str| line.starts_with("ottla_log_cleaner_uncleanable_partitions") && line.ends_with(" 1");
    until(true, async || request("GET", &pages[5], &[], Value::Null).await.1.lines().any(is_uncleanable))
        .await;

    let status = std::fs::read_to_string(format!("/proc/{}/status", platform.process(1).id()));
    let peak = status
        .unwrap()
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:")?.trim().strip_suffix(" kB")?.parse::<u64>().ok());
    assert!(peak.is_some_and(|peak| peak < 512 << 10), "the broker's peak is {peak:?} KiB");
    let count = sent.lines().count();
    let consume = format!(
        "kafka-console-consumer --topic t --partition 0 --offset earliest --max-messages {count} --timeout-ms 60000"
    );
    assert_eq!(platform.tool(&consume, "").unwrap(), sent);
    all_respond().await;
    let page = request("GET", &pages[5], &[], Value::Null).await.1;
    assert!(page.contains("ottla_services_memory_limit_bytes 536870912"), "{page}");
}

#[tokio::test]
async fn an_unfinished_request_does_not_keep_the_memory_of_others() {
    testkit::long_test!(Security);
    let platform = Platform::start(&["message.max.bytes=20000000"]).await;
    let mut stalled = TcpStream::connect(&platform.kafka).unwrap();
    // The socket buffers hold less than this, so the broker is reading the request once it is written.
    stalled.write_all(&[&100_000_000_i32.to_be_bytes()[..], &vec![0; 12 << 20]].concat()).unwrap();
    let produce = |bytes: usize| {
        let line = "kafka-console-producer --topic t --sync --command-property max.request.size=20000000 \
                    --command-property request.timeout.ms=100000";
        platform.tool(line, &"x".repeat(bytes)).unwrap();
        platform.tool("kafka-get-offsets --topic t", "").unwrap()
    };
    assert_eq!(produce(500_000), "t:0:1\n");
    assert_eq!(produce(5_000_000), "t:0:2\n");
    stalled.set_read_timeout(Some(testkit::timeout())).unwrap();
    assert_eq!(stalled.read(&mut [0]).unwrap(), 0);
}

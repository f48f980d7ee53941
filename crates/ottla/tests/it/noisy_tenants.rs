//! One tenant's costly input does not keep another from writing.

use std::sync::atomic::{AtomicBool, Ordering};

use base::error_code::ErrorCode;
use bytes::Bytes;
use protocol::api::ApiKey;
use protocol::messages::produce_response::{PartitionProduceResponse, ProduceResponse};
use testkit::Cluster;
#[cfg(feature = "services")]
use testkit::eventually;
use wire::builder::BatchBuilder;
use wire::compress::Compression;

use crate::rig::produce_request;
use crate::wire::Connection;

fn batch_of(value: &[u8], compression: Compression) -> Bytes {
    let mut batch = BatchBuilder::new(compression);
    batch.append(std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64, None, Some(value), &[]);
    batch.finish()
}

fn write(node: &Cluster, topic: &str, partitions: i32, batch: &Bytes) -> Vec<PartitionProduceResponse> {
    let request = produce_request(topic, 0..partitions, batch);
    let mut response: ProduceResponse =
        Connection::dial(&node.address(1)).ask(ApiKey::PRODUCE, 9, &request).unwrap();
    response.responses.remove(0).partition_responses
}

#[test]
fn a_request_that_expands_holds_up_no_other() {
    const PARTITIONS: i32 = 40;
    let node = Cluster::combined(1).started();
    node.tool(&format!("topic create noisy --partitions {PARTITIONS}"));
    node.tool("topic create quiet");
    let small = batch_of(b"x", Compression::Zstd(1));
    write(&node, "noisy", PARTITIONS, &small);
    write(&node, "quiet", 1, &small);
    let expanding = batch_of(&vec![0; 60 << 20], Compression::Zstd(1));
    let appended = || {
        let page = node.get(1, "/metrics");
        let ends = page.lines().filter(|line| line.starts_with("ottla_log_size_bytes{topic=\"noisy\""));
        ends.filter(|line| line.rsplit(' ').next().unwrap().parse::<usize>().unwrap() > expanding.len())
            .count()
    };
    let is_done = AtomicBool::new(false);
    let mut progress_at_quiet_writes = Vec::new();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let responses = write(&node, "noisy", PARTITIONS, &expanding);
            is_done.store(true, Ordering::Relaxed);
            assert!(
                responses.iter().all(|one| one.error_code.is_none() && one.base_offset == 1),
                "{responses:?}"
            );
        });
        while !is_done.load(Ordering::Relaxed) {
            let before = appended();
            assert_eq!(write(&node, "quiet", 1, &small)[0].error_code, ErrorCode::NONE);
            progress_at_quiet_writes.push((before, appended()));
        }
    });
    let is_between = |(before, after): &(usize, usize)| *before > 0 && *after < PARTITIONS as usize;
    assert!(progress_at_quiet_writes.iter().any(is_between), "{progress_at_quiet_writes:?}");
}

#[cfg(feature = "services")]
#[test]
fn slow_schema_checks_end_and_leave_room_for_others() {
    let mut node = Cluster::combined(1).with_services(&["registry"]);
    let registry = format!("http://{}", node.named_address("registry"));
    let node = node.started();
    let schemas = [
        ("quiet", r#"{"type": "string"}"#),
        ("backtracking", r#"{"type":"array","items":{"not":{"pattern":"^(a|aa)+\\1$"}}}"#),
        ("quadratic", r#"{"pattern": "(?=.*[A-Z])(?=.*[0-9]).{8,}"}"#),
    ];
    for (topic, schema) in schemas {
        node.write("schema.json", schema);
        let file = node.path("schema.json");
        node.tool(&format!(
            "schema register {topic}-value {} --type json --registry-url {registry}",
            file.display()
        ));
        let validation =
            "--config confluent.value.schema.validation=true --config ottla.schema.validation.level=body";
        node.tool(&format!("topic create {topic} --partitions 4 {validation}"));
    }
    let json = |value: serde_json::Value| batch_of(value.to_string().as_bytes(), Compression::Zstd(1));
    let quiet = || write(&node, "quiet", 1, &json("fine".into()))[0].error_code;
    eventually("the registry is used", quiet, |code| code.is_none());

    let secret = format!("{}!", "a".repeat(40));
    let backtracking = json(vec![secret.clone(); 20_000].into());
    let quadratic = json("a".repeat(500_000).into());
    // A busy machine can take too long to report the cause, and the client then retries.
    let names_cause = |one: &PartitionProduceResponse| {
        let message = one.error_message.as_deref().unwrap_or_default();
        assert!(!one.error_code.is_none());
        one.error_code == ErrorCode::INVALID_RECORD
            && ["could not be evaluated", "takes more than 3 s"].iter().any(|cause| message.contains(cause))
    };
    for (topic, batch) in [("backtracking", &backtracking), ("quadratic", &quadratic)] {
        std::thread::scope(|scope| {
            let noisy = scope.spawn(|| {
                eventually(
                    "the cause is named",
                    || write(&node, topic, 4, batch),
                    |all| all.iter().any(names_cause),
                )
            });
            while !noisy.is_finished() {
                assert_eq!(quiet(), ErrorCode::NONE);
                std::thread::sleep(std::time::Duration::from_millis(50));
            }
        });
    }
    node.await_status(true, "quadratic");
    assert!(!node.log(1).contains(&secret));
}

#[cfg(feature = "services")]
#[test]
fn a_broker_that_is_open_without_a_login_warns_of_its_connectors() {
    const WARNING: &str = "any client can start a connector";
    for (host, is_open) in [("127.0.0.1", false), ("0.0.0.0", true)] {
        let node = Cluster::standalone(&[]).with_services(&["connect"]);
        let listener = node.address(1).replace("127.0.0.1", host);
        let node = node.with(&format!("listeners=PLAINTEXT://{listener}")).started();
        eventually("the services have started", || node.log(1), |log| log.contains("Connect"));
        assert_eq!(node.log(1).contains(WARNING), is_open, "{}", node.log(1));
    }
}

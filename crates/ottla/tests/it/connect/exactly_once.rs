//! Exactly-once sources, which write records and offsets in one transaction: each line of a file is in the
//! topic once, despite kills.

use std::io::Write;
use std::time::Duration;

use client::{AutoOffsetReset, Consumer, IsolationLevel};
use serde_json::json;
use testkit::{Cluster, Deadline, eventually};

use super::{SHARED, Worker};

const KILLS: usize = 4;
const LINES: usize = 2000;

/// Returns the index of the worker that runs the task. After a kill, the status names the dead worker for a
/// while.
fn owner(workers: &[Worker]) -> usize {
    let position = |status: &serde_json::Value| {
        workers.iter().position(|worker| status["tasks"][0]["worker_id"] == worker.address)
    };
    let status = || workers[0].wait_for_tasks("in", 1);
    position(&eventually("a live worker runs the task", status, |it| position(it).is_some())).unwrap()
}

#[tokio::test]
async fn each_line_arrives_once_whatever_is_killed() {
    let folder = tempfile::tempdir().unwrap();
    let node = Cluster::standalone(&["group.min.session.timeout.ms=3000"]).started();
    let mut more = SHARED.to_vec();
    more.push(("exactly.once.source.support", "enabled"));
    // If a worker dies before the other has connected to it, only the session timeout detects the failure.
    more.extend([("session.timeout.ms", "3000"), ("heartbeat.interval.ms", "200")]);
    let start = || Worker::start(folder.path(), "connect-distributed", node.servers(), &more, &[]);
    let mut workers = vec![start(), start()];
    let path = folder.path().join("in.txt");
    let mut file = std::fs::File::create(&path).unwrap();
    let config = json!({
        "connector.class": "FileStreamSource", "file": path, "topic": "lines", "exactly.once.support": "required",
        "batch.size": "50", "task.restart.delay.ms": "200"
    });
    let put = |worker: &Worker| worker.ask("PUT", "/connectors/in/config", &config.to_string());
    let is_final = |(status, _): &(u16, String)| matches!(status, 200 | 201 | 400);
    let (status, body) = eventually("the connector is created", || put(&workers[0]), is_final);
    assert_ne!(status, 400, "{body}");

    let mut consumer = Consumer::builder(node.servers())
        .auto_offset_reset(AutoOffsetReset::Earliest)
        .isolation_level(IsolationLevel::ReadCommitted)
        .build()
        .await
        .unwrap();
    let mut found = Vec::new();
    let mut assigned = false;
    for round in 0..=KILLS {
        let place = owner(&workers);
        let lines = (LINES * round..LINES * (round + 1)).map(|number| format!("line {number}\n"));
        file.write_all(lines.collect::<String>().as_bytes()).unwrap();
        // Vary the pause, so that none, some or all of the lines are in flight at the kill.
        tokio::time::sleep(Duration::from_millis(200 * round as u64)).await;
        if round < KILLS {
            workers.remove(place).kill();
            workers.push(start());
        }
    }
    let deadline = Deadline::start();
    while found.len() < LINES * (KILLS + 1) {
        let status = || workers[0].ask("GET", "/connectors/in/status", "").1;
        assert!(!deadline.has_passed(), "{} lines: {}", found.len(), status());
        if !assigned {
            let partitions = consumer.partitions_of("lines").await.unwrap();
            consumer.assign(partitions).unwrap();
            assigned = true;
        }
        let records = consumer.poll(Duration::from_millis(100)).await.unwrap();
        found.extend(
            records.into_iter().map(|record| String::from_utf8(record.value.unwrap().to_vec()).unwrap()),
        );
    }
    let number = |text: &String| -> usize {
        let digits: String = text.chars().filter(char::is_ascii_digit).collect();
        digits.parse().unwrap()
    };
    found.sort_by_key(number);
    assert!(found.iter().map(number).eq(0..LINES * (KILLS + 1)), "some lines are duplicated");
}

#[test]
fn a_source_that_writes_to_another_cluster_keeps_its_offsets() {
    let folder = tempfile::tempdir().unwrap();
    let home = Cluster::standalone(&[]).started();
    let other = Cluster::standalone(&[]).started();
    let more = [SHARED, &[("exactly.once.source.support", "enabled")]].concat();
    let worker = Worker::start(folder.path(), "connect-distributed", home.servers(), &more, &[]);
    let path = folder.path().join("in.txt");
    std::fs::write(&path, "one\n").unwrap();
    for (name, servers, support, page, expected) in [
        ("a", other.servers(), "requested", "offsets", r#""position":4"#),
        ("b", other.servers(), "required", "status", "cannot be met"),
        ("c", &format!("{0},{0}", home.servers()), "required", "offsets", r#""position":4"#),
    ] {
        let config = json!({
            "connector.class": "FileStreamSource", "file": path, "topic": "lines", "exactly.once.support": support,
            "producer.override.bootstrap.servers": servers,
        });
        super::databases::put(&worker, name, &config);
        let read = || worker.ask("GET", &format!("/connectors/{name}/{page}"), "").1;
        eventually(expected, read, |body| body.contains(expected));
    }
}

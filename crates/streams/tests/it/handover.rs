//! A Kafka Streams application stops, and this library resumes from its offsets and internal topics.
//!
//! Needs Java, and `OTTLA_ORACLE` set to the script that starts Apache Kafka. Skipped otherwise.

use std::process::{Command, Stdio};
use std::time::{Duration, SystemTime};

use streams::{EmitStrategy, Streams, StreamsBuilder, TimeWindows, Topology};

use crate::cluster::expect_counts;
use crate::node::Node;

/// The same as `testdata/Handover.java`.
fn application() -> Topology {
    let builder = StreamsBuilder::new();
    builder
        .stream::<String, String>("lines")
        .flat_map_values(|line| line.split(' ').map(str::to_owned).collect::<Vec<_>>())
        .group_by(|_, word| word.clone())
        .materialized("words")
        .count()
        .to_stream()
        .to("counts");
    builder
        .stream::<String, String>("events")
        .group_by_key()
        .windowed_by(TimeWindows::of_size(Duration::from_secs(10)).grace(Duration::ZERO))
        .emit_strategy(EmitStrategy::OnWindowClose)
        .materialized("windows")
        .count()
        .to_stream()
        .select_key(|window, _| {
            window.map(|window| format!("{}@{}", window.key, window.window.start)).unwrap_or_default()
        })
        .to("finals");
    builder.build().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_application_of_kafka_streams_goes_on_in_rust() {
    testkit::long_test!(Streams);
    let Some(oracle) = testkit::oracle() else { return };
    let Some(node) = Node::start() else { return };
    node.create(&[("lines", 2), ("events", 1), ("counts", 1), ("finals", 1)]).await;
    let lines = |lines: &[&str]| {
        lines.iter().map(|line| ((*line).to_owned(), (*line).to_owned())).collect::<Vec<_>>()
    };
    node.write("lines", lines(&["to be or not", "to be"])).await;
    // Use recent timestamps, or retention would delete the records.
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_millis() as i64;
    let begin = now / 10_000 * 10_000 - 60_000;
    let write = async |events: &[(i64, &'static str)]| {
        let events: Vec<_> = events.iter().map(|(time, key)| (begin + time, *key)).collect();
        node.write_at("events", &events).await;
    };
    let expect_finals = async |finals: &[(&str, i64, i64)]| {
        let named = finals.iter().map(|(key, start, count)| (format!("{key}@{}", begin + start), *count));
        let named: Vec<_> = named.collect();
        let named: Vec<_> = named.iter().map(|(key, count)| (key.as_str(), *count)).collect();
        expect_counts(&node, "finals", &named).await;
    };
    write(&[(1_000, "a"), (12_000, "a"), (13_000, "b"), (21_000, "a"), (22_000, "b")]).await;

    let (java_state, state) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let program = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/Handover.java");
    let mut java = Command::new(oracle);
    java.args(["java", program, &node.address()]).arg(java_state.path()).stdin(Stdio::piped());
    let mut java = java.spawn().unwrap();
    let words = [("to", 2), ("be", 2), ("or", 1), ("not", 1)];
    expect_counts(&node, "counts", &words).await;
    expect_finals(&[("a", 0, 1), ("a", 10_000, 1), ("b", 10_000, 1)]).await;
    drop(java.stdin.take());
    java.wait().unwrap();

    node.write("lines", lines(&["to sleep"])).await;
    write(&[(23_000, "a"), (5_000, "late"), (31_000, "a")]).await;
    let options = Streams::builder("handover", &node.address()).state_dir(state.path());
    let streams = options.commit_interval(Duration::from_millis(100)).start(application()).await.unwrap();
    let words = [("to", 3), ("be", 2), ("or", 1), ("not", 1), ("sleep", 1)];
    expect_counts(&node, "counts", &words).await;
    // Let more than Kafka Streams' emit interval of one second pass.
    tokio::time::sleep(Duration::from_millis(1500)).await;
    write(&[(32_000, "a")]).await;
    let finals = [("a", 0, 1), ("a", 10_000, 1), ("b", 10_000, 1), ("a", 20_000, 2), ("b", 20_000, 1)];
    expect_finals(&finals).await;
    assert_eq!(node.records_of("finals").await, finals.len(), "no window is given twice");
    streams.close().await.unwrap();
}

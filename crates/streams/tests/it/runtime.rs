//! The record cache, restoring beside running tasks, and partitions that are added at run time.

use std::time::Duration;

use client::{Admin, ClientOptions, Producer, Record};
use streams::{Streams, StreamsBuilder, StreamsOptions, StreamsState, Topology};

use crate::cluster::expect_counts;
use crate::node::Node;

/// Counts `clicks` by key, and copies `ping` to `pong` in another task.
fn topology() -> Topology {
    let builder = StreamsBuilder::new();
    builder
        .stream::<String, String>("clicks")
        .group_by_key()
        .materialized("n")
        .count()
        .to_stream()
        .to("counts");
    builder.stream::<String, String>("ping").to("pong");
    builder.build().unwrap()
}

async fn start_node() -> Option<(Node, tempfile::TempDir)> {
    let node = Node::start()?;
    node.create(&[("clicks", 1), ("counts", 1), ("ping", 1), ("pong", 1)]).await;
    Some((node, tempfile::tempdir().unwrap()))
}

fn options(node: &Node, state: &tempfile::TempDir) -> StreamsOptions {
    Streams::builder("app", &node.address()).state_dir(state.path()).threads(1)
}

fn pair(key: &str, value: &str) -> (String, String) {
    (key.to_owned(), value.to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_record_cache_merges_updates_and_keeps_the_last() {
    let Some((node, state)) = start_node().await else { return };
    let clicks = || (0..5000).map(|index| pair(["a", "b"][index % 2], ""));
    node.write("clicks", clicks()).await;
    let cached = |state| {
        let options = options(&node, state).set("statestore.cache.max.bytes", "1048576").unwrap();
        options.commit_interval(Duration::from_millis(500))
    };
    let streams = cached(&state).start(topology()).await.unwrap();
    expect_counts(&node, "counts", &[("a", 2500), ("b", 2500)]).await;
    streams.close().await.unwrap();
    for topic in ["counts", "app-n-changelog"] {
        let updates = node.records_of(topic).await;
        assert!((2..500).contains(&updates), "{topic} has {updates} records");
    }

    // The changelog alone has the counts.
    node.write("clicks", clicks()).await;
    let empty = tempfile::tempdir().unwrap();
    let streams = cached(&empty).start(topology()).await.unwrap();
    expect_counts(&node, "counts", &[("a", 5000), ("b", 5000)]).await;
    streams.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_that_restores_does_not_block_the_others() {
    let Some((node, state)) = start_node().await else { return };
    node.create(&[("app-n-changelog", 1)]).await;
    // The store cannot be restored while a transaction is open in its changelog.
    let mut producer = Producer::builder(&node.address()).transactional("earlier").await.unwrap();
    let mut transaction = producer.begin().await.unwrap();
    let update = Record::new("app-n-changelog").key("a").value(41_i64.to_be_bytes().to_vec());
    transaction.send(update).await.unwrap().await.unwrap();
    node.write("clicks", [pair("a", "")]).await;
    node.write("ping", [pair("a", "hello")]).await;

    let options = options(&node, &state).set("processing.guarantee", "exactly_once_v2").unwrap();
    let streams = options.start(topology()).await.unwrap();
    node.values_until("pong", "hello").await;
    assert_eq!((streams.state(), node.records_of("counts").await), (StreamsState::Rebalancing, 0));
    transaction.commit().await.unwrap();
    expect_counts(&node, "counts", &[("a", 42)]).await;
    streams.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn new_partitions_are_read_unless_state_depends_on_their_number() {
    let Some((node, state)) = start_node().await else { return };
    let options = options(&node, &state).set("metadata.max.age.ms", "200").unwrap();
    let streams = options.start(topology()).await.unwrap();
    node.write("ping", [pair("a", "before")]).await;
    node.values_until("pong", "before").await;

    let admin = Admin::connect(ClientOptions::new(&node.address())).await.unwrap();
    admin.create_partitions("ping", 3, &[]).await.unwrap();
    node.send([Record::new("ping").partition(2).key("a").value("after")].into_iter()).await;
    assert_eq!(node.values_until("pong", "after").await, ["before", "after"]);

    admin.create_partitions("clicks", 2, &[]).await.unwrap();
    let error = tokio::time::timeout(testkit::timeout(), streams.wait()).await.unwrap().unwrap_err();
    assert!(error.to_string().contains("app-n-changelog"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_record_cache_merges_the_updates_of_a_window_after_a_repartition() {
    let Some((node, state)) = start_node().await else { return };
    node.write("clicks", (0..5000).map(|_| pair("k", "a"))).await;
    let builder = StreamsBuilder::new();
    builder
        .stream::<String, String>("clicks")
        .group_by(|_, page| page.clone())
        .windowed_by(streams::TimeWindows::of_size(Duration::from_secs(1 << 33)))
        .count()
        .to_stream()
        .select_key(|window, _| window.unwrap().key.clone())
        .to("counts");
    let options = options(&node, &state).record_cache(1 << 20).commit_interval(Duration::from_millis(500));
    let streams = options.start(builder.build().unwrap()).await.unwrap();
    expect_counts(&node, "counts", &[("a", 5000)]).await;
    streams.close().await.unwrap();
    assert!(node.records_of("counts").await < 500);
}

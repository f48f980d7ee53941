//! Error paths of the runtime on a broker: a failure at each record in turn, a restart, and output compared with input.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use client::admin::NewTopic;
use client::{Admin, ClientOptions, Record};
use streams::{OnError, Produced, Streams, StreamsBuilder, StreamsOptions, StreamsState, Topology};
use testkit::eventually_async;

use crate::node::Node;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Step,
    AsyncStep,
    ProducerLimit,
    BrokerLimit,
}

/// Emits a running count of `in`, and fails in the given way at the given count.
fn counting(output: &str, fault: Option<(Fault, i64)>) -> Topology {
    let builder = StreamsBuilder::new();
    builder
        .stream::<String, String>("in")
        .group_by_key()
        .materialized("counts")
        .count()
        .to_stream()
        .map_values_async(4, move |count| async move {
            if fault == Some((Fault::AsyncStep, count)) { Err("injected".into()) } else { Ok(count) }
        })
        .try_map_values(move |count| match fault.filter(|(_, at)| at == count) {
            Some((Fault::Step, _)) => Err("injected".into()),
            Some((Fault::ProducerLimit, _)) => Ok("x".repeat(2_000_000)),
            Some((Fault::BrokerLimit, _)) => Ok("x".repeat(2000)),
            _ => Ok(count.to_string()),
        })
        .to(output);
    builder.build().unwrap()
}

async fn write(node: &Node, values: std::ops::RangeInclusive<i32>) {
    node.write("in", values.map(|n| ("k".to_owned(), n.to_string()))).await;
}

/// Creates the output topic `name` and returns options for an application of that name.
async fn prepare(node: &Node, name: &str, state: &Path) -> StreamsOptions {
    let admin = Admin::connect(ClientOptions::new(&node.address())).await.unwrap();
    admin.create_topics(&[NewTopic::new(name).config("max.message.bytes", "1000")], false).await.unwrap();
    Streams::builder(name, &node.address()).state_dir(state)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_task_commits_nothing() {
    testkit::long_test!(Streams);
    let Some(node) = Node::start() else { return };
    let state = tempfile::tempdir().unwrap();
    write(&node, 1..=3).await;
    for fault in [Fault::Step, Fault::AsyncStep, Fault::ProducerLimit, Fault::BrokerLimit] {
        for (at, guarantee) in (1..=3).flat_map(|at| [(at, "at_least_once"), (at, "exactly_once_v2")]) {
            let name = format!("{fault:?}-{at}-{guarantee}");
            let options =
                prepare(&node, &name, state.path()).await.set("processing.guarantee", guarantee).unwrap();
            let failing = options.clone().start(counting(&name, Some((fault, at)))).await.unwrap();
            failing.wait().await.unwrap_err();
            drop(failing);
            if guarantee == "at_least_once" {
                let group = client::Consumer::builder(&node.address()).group_id(&name).build().await.unwrap();
                let committed = group.committed(&[client::TopicPartition::new("in", 0)]).await.unwrap();
                assert!(committed.values().flatten().all(|next| next.offset.0 < at), "{name}: {committed:?}");
            } else {
                let repaired = options.start(counting(&name, None)).await.unwrap();
                assert_eq!(node.values_until(&name, "3").await, ["1", "2", "3"], "{name}");
                repaired.close().await.unwrap();
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_handler_skips_results_that_cannot_be_written() {
    let Some(node) = Node::start() else { return };
    let state = tempfile::tempdir().unwrap();
    write(&node, 1..=3).await;
    for (fault, guarantee) in [
        (Fault::ProducerLimit, "at_least_once"),
        (Fault::ProducerLimit, "exactly_once_v2"),
        (Fault::BrokerLimit, "at_least_once"),
    ] {
        let name = format!("{fault:?}-{guarantee}");
        let letters = format!("{name}-letters");
        let options =
            prepare(&node, &name, state.path()).await.set("processing.guarantee", guarantee).unwrap();
        let options = options.on_error(|_| OnError::Continue).dead_letter_topic(&letters);
        let app = options.start(counting(&name, Some((fault, 2)))).await.unwrap();
        assert_eq!(node.values_until(&name, "3").await, ["1", "3"], "{name}");
        app.close().await.unwrap();
        assert_eq!(node.read(&letters).await.len(), 1, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_state_file_is_restored() {
    let Some(node) = Node::start() else { return };
    let state = tempfile::tempdir().unwrap();
    let options = prepare(&node, "out", state.path()).await;
    let damages: [fn(&mut Vec<u8>); 4] =
        [|file| file.truncate(file.len() / 2), |file| file.fill(0), |file| file.truncate(5), |_| ()];
    for (count, damage) in (1..).zip(damages) {
        write(&node, 1..=1).await;
        let app = options.clone().start(counting("out", None)).await.unwrap();
        assert_eq!(node.values_until("out", &count.to_string()).await.len(), count);
        app.close().await.unwrap();
        let path = state.path().join("out/0_0/counts.redb");
        let mut file = std::fs::read(&path).unwrap();
        damage(&mut file);
        std::fs::write(path, file).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn latest_skips_old_records_at_the_first_start_only_and_filters_keep_tombstones() {
    let Some(node) = Node::start() else { return };
    let state = tempfile::tempdir().unwrap();
    write(&node, 1..=3).await;
    let options = prepare(&node, "out", state.path()).await.set("auto.offset.reset", "latest").unwrap();
    let copy = || {
        let builder = StreamsBuilder::new();
        builder.stream::<String, String>("in").filter(|_, _| true).to("out");
        builder.build().unwrap()
    };
    let app = options.clone().start(copy()).await.unwrap();
    let is_done = |state: &StreamsState| *state != StreamsState::Rebalancing;
    eventually_async("the rebalance ends", async || app.state(), is_done).await;
    app.close().await.unwrap();
    node.send([Record::new("in").key("k")].into_iter()).await;
    write(&node, 4..=4).await;
    let app = options.start(copy()).await.unwrap();
    assert_eq!(node.values_until("out", "4").await, ["", "4"]);
    app.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_partitioner_applies_before_metadata_is_cached() {
    let Some(node) = Node::start() else { return };
    let state = tempfile::tempdir().unwrap();
    node.create(&[("in", 1), ("out", 4)]).await;
    node.write("in", (0..40).map(|n| (n.to_string(), n.to_string()))).await;
    let builder = StreamsBuilder::new();
    builder
        .stream::<String, String>("in")
        .to_with("out", Produced::default().partitioned_by(|_, _, count| count - 1));
    let app = Streams::builder("a", &node.address())
        .state_dir(state.path())
        .start(builder.build().unwrap())
        .await
        .unwrap();
    node.values_until("out", "39").await;
    app.close().await.unwrap();
    let partitions: BTreeSet<_> = node.read("out").await.iter().map(|record| record.partition.0).collect();
    assert_eq!(partitions, [3].into());
}

/// CVE-2026-111496.
#[test]
fn punctuation_ends_at_the_largest_timestamp() {
    use streams::{BoxError, Processor, ProcessorContext, PunctuationType, TestDriver};
    type Context<'a> = ProcessorContext<'a, String, String>;
    struct Ticks(u32);
    impl Processor<String, String, String, String> for Ticks {
        fn init(&mut self, context: &mut Context<'_>) -> Result<(), BoxError> {
            context.schedule(Duration::from_millis(1), PunctuationType::StreamTime);
            Ok(())
        }
        fn process(
            &mut self,
            _: streams::Record<'_, String, String>,
            _: &mut Context<'_>,
        ) -> Result<(), BoxError> {
            Ok(())
        }
        fn punctuate(&mut self, _: streams::ScheduleId, _: i64, _: &mut Context<'_>) -> Result<(), BoxError> {
            self.0 += 1;
            assert_eq!(self.0, 1, "the schedule fires again at the same time");
            Ok(())
        }
    }
    let builder = StreamsBuilder::new();
    builder.stream::<String, String>("in").process(|| Ticks(0), &[]);
    TestDriver::new(&builder.build().unwrap()).unwrap().pipe_at(i64::MAX, "in", "k", "v").unwrap();
}

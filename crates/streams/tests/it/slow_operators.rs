//! Commits, rebalances, queries and `close` wait for the current record, not for the backlog. Progress is counted in
//! records, so the tests hold on a slow machine.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use streams::{PunctuationType, Streams, StreamsState, Topology};
use testkit::eventually_async;

use crate::app::{App, Shape, at, failure, text, topology, wait_for_state, write_counts};
use crate::async_order::Clock;

#[derive(Clone, Default)]
struct Calls(Arc<AtomicUsize>);

impl Calls {
    fn count(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    async fn reach(&self, count: usize) {
        eventually_async("records are processed", async || self.count(), |calls| *calls >= count).await;
    }

    /// Counts by key after blocking for this many milliseconds a record.
    fn slow_count(&self, ms: u64, before: Shape) -> Topology {
        let calls = self.0.clone();
        topology(|builder| {
            let slow = before(text(builder, "in")).map_values(move |value| {
                calls.fetch_add(1, Ordering::Relaxed);
                std::thread::sleep(Duration::from_millis(ms));
                value.clone()
            });
            write_counts(&slow.group_by_key().materialized("n").count());
        })
    }
}

async fn backlog(records: i64) -> Option<App> {
    let app = App::new(&["in"]).await?;
    app.send((0..records).map(|n| at(n, "in", n, ""))).await;
    Some(app)
}

#[tokio::test(flavor = "multi_thread")]
async fn exactly_once_commits_steadily() {
    let befores: [Shape; 2] = [
        |stream| stream,
        |stream| {
            stream.map_values_async(100, async |value| {
                tokio::time::sleep(Duration::from_millis(400)).await;
                Ok(value)
            })
        },
    ];
    for before in befores {
        let Some(app) = backlog(1000).await else { return };
        let calls = Calls::default();
        let streams =
            app.start(&[("processing.guarantee", "exactly_once_v2")], &calls.slow_count(100, before)).await;
        eventually_async("offsets are committed", async || app.lag(&["in"]).await, |lag| *lag < 990).await;
        streams.close().await.unwrap();
        assert!(calls.count() < 200, "{} records before the first commits", calls.count());
        assert_eq!(app.values().await, vec!["1"; calls.count()]);
        assert_eq!(app.lag(&["in"]).await, 1000 - calls.count() as i64);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn scaling_out_counts_nothing_twice() {
    let Some(app) = backlog(200).await else { return };
    let (first, second) = (Calls::default(), Calls::default());
    let settings =
        [("commit.interval.ms", "30000"), ("session.timeout.ms", "4000"), ("heartbeat.interval.ms", "100")];
    let first_instance = app.start(&settings, &first.slow_count(60, |stream| stream)).await;
    first.reach(5).await;
    let state = tempfile::tempdir().unwrap();
    let other = app
        .options(&settings)
        .state_dir(state.path())
        .start(second.slow_count(0, |stream| stream))
        .await
        .unwrap();
    second.reach(1).await;
    first_instance.close().await.unwrap();
    eventually_async("all is counted", async || app.counts().await.len(), |keys| *keys == 200).await;
    other.close().await.unwrap();
    assert_eq!(app.values().await, vec!["1"; 200]);
    assert!(first.count() < 200, "the first instance handed over before the end of its backlog");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_and_close_wait_for_the_current_record() {
    let Some(app) = backlog(1000).await else { return };
    let calls = Calls::default();
    let streams = app.start(&[], &calls.slow_count(60, |stream| stream)).await;
    calls.reach(3).await;
    let before = calls.count();
    assert!(!streams.key_value_store::<String, i64>("n").unwrap().all().await.unwrap().is_empty());
    streams.close().await.unwrap();
    assert!(calls.count() - before < 20, "{} further records", calls.count() - before);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_poll_interval_applies_to_one_record() {
    testkit::long_test!(Streams);
    let Some(app) = backlog(30).await else { return };
    let settings =
        [("max.poll.interval.ms", "2000"), ("heartbeat.interval.ms", "100"), ("task.timeout.ms", "0")];
    app.run(&settings, &Calls::default().slow_count(100, |stream| stream), &["in"]).await;
    assert_eq!(app.values().await, vec!["1"; 30]);

    app.send([at(30, "in", "slow", "")]).await;
    let calls = Calls::default();
    let streams = app.start(&settings, &calls.slow_count(3000, |stream| stream)).await;
    calls.reach(1).await;
    wait_for_state(&streams, StreamsState::Rebalancing).await;
    let error = failure(&streams).await;
    assert!(error.contains("task.timeout.ms") && error.contains("max.poll.interval.ms"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_that_never_returns_times_out_and_does_not_block_close() {
    let Some(app) = backlog(10).await else { return };
    let calls = Calls::default();
    let counter = calls.0.clone();
    let topology = topology(|builder| {
        let call = move |_| {
            counter.fetch_add(1, Ordering::Relaxed);
            std::future::pending::<Result<String, streams::BoxError>>()
        };
        text(builder, "in").map_values_async(10, call).to("out");
    });
    let streams: Streams = app.start(&[], &topology).await;
    calls.reach(1).await;
    tokio::time::timeout(testkit::timeout(), streams.close()).await.unwrap().unwrap();
    assert_eq!(app.lag(&["in"]).await, 10);
    for setting in ["max.poll.interval.ms", "async.call.timeout.ms"] {
        let error = failure(&app.start(&[(setting, "1000")], &topology).await).await;
        assert!(error.contains("did not return within 1000 ms"), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_call_of_a_wall_clock_punctuation_does_not_wait_for_the_backlog() {
    let Some(app) = backlog(2000).await else { return };
    let calls = Calls::default();
    let counter = calls.0.clone();
    let topology = topology(|builder| {
        let call = move |value| {
            counter.fetch_add(1, Ordering::Relaxed);
            async {
                tokio::time::sleep(Duration::from_millis(100)).await;
                Ok(value)
            }
        };
        let clock = || Clock(PunctuationType::WallClockTime, Duration::from_millis(200));
        text(builder, "in").process(clock, &[]).map_values_async(5, call).to("out");
    });
    let streams = app.start(&[("commit.interval.ms", "30000")], &topology).await;
    calls.reach(100).await;
    let before = calls.count();
    streams.close().await.unwrap();
    assert!(calls.count() - before < 500, "{} further calls", calls.count() - before);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_record_cache_holds_few_records_for_a_slow_operator() {
    let Some(app) = backlog(1000).await else { return };
    let (counted, forwarded) = (Calls::default(), Calls::default());
    let topology = topology(|builder| {
        let (counted, forwarded) = (counted.0.clone(), forwarded.0.clone());
        let input = text(builder, "in").peek(move |_, _| _ = counted.fetch_add(1, Ordering::Relaxed));
        let slow = move |count: &i64| {
            forwarded.fetch_add(1, Ordering::Relaxed);
            std::thread::sleep(Duration::from_millis(20));
            count.to_string()
        };
        input.group_by_key().count().to_stream().map_values(slow).to("out");
    });
    let streams = app
        .start(&[("statestore.cache.max.bytes", "10485760"), ("commit.interval.ms", "30000")], &topology)
        .await;
    counted.reach(100).await;
    let cached = counted.count() - forwarded.count().min(counted.count());
    assert!(cached < 50, "a commit would forward {cached} records");
    streams.close().await.unwrap();
    assert_eq!(app.values().await.len(), counted.count());
}

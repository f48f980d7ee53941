//! Results do not depend on where a restart falls.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use client::Record;
use streams::{
    BoxError, BufferConfig, EmitStrategy, JoinWindows, KTable, Processor, ProcessorContext, PunctuationType,
    SessionWindows, SlidingWindows, StreamsBuilder, Suppressed, TestDriver, TimeWindows, Topology, Windowed,
};
use testkit::eventually_async;

use crate::app::{App, MINUTE, at, failure, text, topology, write_windows};

const EXACTLY_ONCE: (&str, &str) = ("processing.guarantee", "exactly_once_v2");

pub(crate) fn per_minute(builder: &StreamsBuilder) -> KTable<Windowed<String>, i64> {
    let windows = TimeWindows::of_size(MINUTE).grace(Duration::ZERO);
    text(builder, "in").group_by_key().windowed_by(windows).materialized("n").count()
}

/// Five records for each of 20 keys in each of ten minutes.
pub(crate) fn ten_minutes() -> impl Iterator<Item = Record> {
    (0..1000).map(|n| at(n / 20 * 12, "in", n % 20, ""))
}

/// Sends each batch before a new start, and expects the output of a run without restarts. Returns its values.
async fn as_without_restarts(
    app: &App,
    settings: &[(&str, &str)],
    topology: &Topology,
    batches: &[&[Record]],
) -> Vec<String> {
    let mut driver = TestDriver::new(topology).unwrap();
    for batch in batches {
        batch.iter().for_each(|record| driver.pipe_record(record.clone()).unwrap());
        app.send(batch.to_vec()).await;
        let mut inputs: Vec<_> = batch.iter().map(|record| &*record.topic).collect();
        inputs.dedup();
        app.run(settings, topology, &inputs).await;
    }
    let mut expected = driver.read::<String, String>("out").unwrap();
    expected.sort_by(|left, right| left.key.cmp(&right.key));
    let values = app.values().await;
    assert_eq!(
        values,
        expected.into_iter().map(|record| record.value.unwrap_or_default()).collect::<Vec<_>>()
    );
    values
}

fn of_key_a(seconds: &[i64]) -> Vec<Record> {
    seconds.iter().map(|second| at(*second, "in", "a", second)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_closed_window_stays_closed() {
    for store in ["rocksDB", "in_memory"] {
        let Some(app) = App::new(&["in"]).await else { return };
        let topology = topology(|builder| write_windows(&per_minute(builder)));
        let batches = [&of_key_a(&[0, 1, 2, 3, 4, 61])[..], &of_key_a(&[2])];
        let values =
            as_without_restarts(&app, &[EXACTLY_ONCE, ("default.dsl.store", store)], &topology, &batches)
                .await;
        assert_eq!(values, ["1", "2", "3", "4", "5", "1"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_suppressed_window_has_one_final_result() {
    let Some(app) = App::new(&["in"]).await else { return };
    let until_closed = Suppressed::until_window_closes(BufferConfig::unbounded());
    let topology = topology(|builder| write_windows(&per_minute(builder).suppress(until_closed)));
    let batches = [&of_key_a(&[0, 1, 2, 3, 4, 600])[..], &of_key_a(&[2, 600])];
    assert_eq!(as_without_restarts(&app, &[EXACTLY_ONCE], &topology, &batches).await, ["5"]);
}

/// Emits a record every minute of stream time.
struct Ticks;

type Context<'a> = ProcessorContext<'a, String, String>;

impl Processor<String, String, String, String> for Ticks {
    fn init(&mut self, context: &mut Context<'_>) -> Result<(), BoxError> {
        context.schedule(MINUTE, PunctuationType::StreamTime);
        Ok(())
    }

    fn process(
        &mut self,
        _: streams::Record<'_, String, String>,
        _: &mut Context<'_>,
    ) -> Result<(), BoxError> {
        Ok(())
    }

    fn punctuate(
        &mut self,
        _: streams::ScheduleId,
        time: i64,
        context: &mut Context<'_>,
    ) -> Result<(), BoxError> {
        context.forward(streams::Record::new(&"tick".to_owned(), &time.to_string(), time))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sessions_sliding_windows_time_limits_and_punctuations_keep_their_time() {
    let Some(app) = App::new(&["in"]).await else { return };
    let topology = topology(|builder| {
        let (stream, ten) = (text(builder, "in"), Duration::from_secs(10));
        let named = |name: &'static str, counts: KTable<Windowed<String>, i64>| {
            let result =
                move |key: Option<&Windowed<String>>, n: &i64| (format!("{name} {key:?}"), n.to_string());
            counts.to_stream().map(result).to("out");
        };
        let grouped = stream.group_by_key();
        named("session", grouped.windowed_by(SessionWindows::of_inactivity_gap(ten).grace(ten)).count());
        named("sliding", grouped.windowed_by(SlidingWindows::of_time_difference(ten).grace(ten)).count());
        let closing = grouped.windowed_by(TimeWindows::of_size(ten).grace(ten));
        named("final", closing.emit_strategy(EmitStrategy::OnWindowClose).count());
        let limited =
            stream.to_table().suppress(Suppressed::until_time_limit(ten, BufferConfig::unbounded()));
        limited.to_stream().to("out");
        stream.process(|| Ticks, &[]).to("out");
    });
    let batches = [&of_key_a(&[0, 1, 2, 100])[..], &of_key_a(&[3, 95, 101]), &of_key_a(&[4, 200])];
    assert!(as_without_restarts(&app, &[], &topology, &batches).await.len() > 10);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unmatched_record_is_emitted_after_a_restart() {
    let Some(app) = App::new(&["in", "other"]).await else { return };
    let topology = topology(|builder| {
        let windows = JoinWindows::of_time_difference(MINUTE).grace(Duration::ZERO);
        let join =
            |left: &String, right: Option<&String>| format!("{left} {}", right.map_or("null", |_| "pair"));
        text(builder, "in").left_join(&text(builder, "other"), windows, join).to("out");
    });
    let pairs: Vec<_> =
        (1..4).flat_map(|n| [at(n * 600, "other", "a", n), at(n * 600 + 1, "in", "a", n)]).collect();
    let values = as_without_restarts(&app, &[], &topology, &[&of_key_a(&[0]), &pairs]).await;
    assert_eq!(values, ["0 null", "1 pair", "2 pair", "3 pair"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn records_after_the_last_commit_find_their_windows_again() {
    for committed in [0, 60] {
        let Some(app) = App::new(&["in"]).await else { return };
        let crash = Arc::new(AtomicBool::new(true));
        let topology = topology(|builder| {
            write_windows(&per_minute(builder));
            let crash = crash.clone();
            text(builder, "in").try_map_values(move |value| {
                match value == "crash" && crash.load(Ordering::Relaxed) {
                    true => Err("injected".into()),
                    false => Ok(()),
                }
            });
        });
        // The commit falls into the first window.
        app.send(ten_minutes().take(committed)).await;
        app.run(&[], &topology, &["in"]).await;
        app.send(ten_minutes().skip(committed)).await;
        let streams = app.start(&[("commit.interval.ms", "3600000")], &topology).await;
        let logged = async || app.node.records_of("app-n-changelog").await;
        eventually_async("the changelog is written", logged, |records| *records == 1000).await;
        app.send([at(599, "in", 0, "crash")]).await;
        failure(&streams).await;
        crash.store(false, Ordering::Relaxed);
        app.run(&[], &topology, &["in"]).await;
        let counts = app.counts().await;
        assert!(counts.len() == 200 && counts.iter().all(|count| *count >= 5), "{counts:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changelog_waits_for_the_output_before_it() {
    let Some(app) = App::new(&["in", "other"]).await else { return };
    let limited = client::admin::NewTopic::new("small").config("max.message.bytes", "1000");
    app.admin.create_topics(&[limited], false).await.unwrap();
    let unmatched = |topic: &str| {
        topology(|builder| {
            let windows = JoinWindows::of_time_difference(MINUTE).grace(Duration::ZERO);
            text(builder, "in")
                .left_join(&text(builder, "other"), windows, |left, _| left.repeat(2000))
                .to(topic);
        })
    };
    app.send(of_key_a(&[0])).await;
    app.run(&[], &unmatched("small"), &["in"]).await;
    // The waiting record leaves its store, and its result is never written.
    app.send(of_key_a(&[600])).await;
    failure(&app.start(&[], &unmatched("small")).await).await;
    app.run(&[], &unmatched("out"), &["in"]).await;
    assert_eq!(app.values().await, ["0".repeat(2000)]);
}

#[test]
fn a_window_that_includes_its_end_has_one_final_result() {
    const TEN: Duration = Duration::from_secs(10);
    let until_closed = || Suppressed::until_window_closes(BufferConfig::unbounded());
    let sliding = SlidingWindows::of_time_difference(TEN).grace(Duration::ZERO);
    let sessions = SessionWindows::of_inactivity_gap(TEN).grace(Duration::ZERO);
    let grouped = |builder: &StreamsBuilder| text(builder, "in").group_by_key();
    for (topology, between) in [
        (
            topology(|it| write_windows(&grouped(it).windowed_by(sliding).count().suppress(until_closed()))),
            100,
        ),
        (
            topology(|it| write_windows(&grouped(it).windowed_by(sessions).count().suppress(until_closed()))),
            110,
        ),
    ] {
        let mut driver = TestDriver::new(&topology).unwrap();
        for (second, key) in [(100, "a"), (between, "z"), (100, "a"), (200, "z")] {
            driver.pipe_record(at(second, "in", key, "")).unwrap();
        }
        let results = driver.read_pairs::<String, String>("out").unwrap();
        assert_eq!(results.iter().filter(|(window, _)| window.starts_with('a')).count(), 1, "{results:?}");
    }
}

#[test]
fn a_record_within_the_grace_period_waits_for_its_match() {
    let windows = JoinWindows::of_time_difference(Duration::from_secs(5)).grace(Duration::from_secs(20));
    let join = |_: &String, right: Option<&String>| right.is_some().to_string();
    let topology = topology(|it| text(it, "in").left_join(&text(it, "other"), windows, join).to("out"));
    let mut driver = TestDriver::new(&topology).unwrap();
    for (second, topic, key) in
        [(110, "other", "z"), (100, "in", "a"), (101, "other", "a"), (200, "other", "z")]
    {
        driver.pipe_record(at(second, topic, key, "")).unwrap();
    }
    assert_eq!(driver.read_pairs::<String, String>("out").unwrap(), [("a".to_owned(), "true".to_owned())]);
}

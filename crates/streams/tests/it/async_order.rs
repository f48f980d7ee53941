//! A record that waits for an async call counts as unprocessed for every merge, window and join.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use streams::{
    BoxError, JoinWindows, KStream, Processor, ProcessorContext, PunctuationType, TestDriver, TimeWindows,
};

use crate::app::{App, MINUTE, Shape, at, text, topology, write_windows};

fn delayed(stream: &KStream<String, String>) -> KStream<String, String> {
    stream.map_values_async(100, async |value| {
        tokio::time::sleep(Duration::from_millis(20)).await;
        Ok(value)
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_join_sees_the_row_of_its_time_while_calls_overlap() {
    let Some(app) = App::new(&["in", "rows"]).await else { return };
    let pair = |n: i64| [at(n / 8 * 2, "rows", n % 8, n / 8), at(n / 8 * 2 + 1, "in", n % 8, n / 8)];
    app.send((0..400).flat_map(pair)).await;
    // No call returns before more of them are in flight than there are partitions.
    let started = Arc::new(AtomicUsize::new(0));
    let topology = topology(|builder| {
        let call = move |value| {
            let started = started.clone();
            async move {
                started.fetch_add(1, Ordering::Relaxed);
                while started.load(Ordering::Relaxed) < 50 {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
                Ok(value)
            }
        };
        let (stream, rows) =
            (text(builder, "in").map_values_async(100, call), builder.table::<String, String>("rows"));
        delayed(&stream).left_join_table(&rows, |value, row| (Some(value) == row).to_string()).to("out");
    });
    app.run(&[], &topology, &["in"]).await;
    assert_eq!(app.values().await, vec!["true"; 400]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_join_finds_every_pair() {
    let Some(app) = App::new(&["in", "other"]).await else { return };
    app.send(
        (0..400).flat_map(|n| [at(n / 8 * 120, "in", n % 8, n), at(n / 8 * 120 + 1, "other", n % 8, n)]),
    )
    .await;
    let topology = topology(|builder| {
        let windows = JoinWindows::of_time_difference(MINUTE).grace(Duration::ZERO);
        delayed(&text(builder, "in"))
            .join(&text(builder, "other"), windows, |a, b| (a == b).to_string())
            .to("out");
    });
    app.run(&[], &topology, &["in", "other"]).await;
    assert_eq!(app.values().await, vec!["true"; 400]);
}

#[tokio::test(flavor = "multi_thread")]
async fn windows_after_a_repartition_count_every_record() {
    let Some(app) = App::new(&["in"]).await else { return };
    app.send((0..2000).map(|n| at(n, "in", n, n % 5))).await;
    let topology = topology(|builder| {
        let grouped = delayed(&text(builder, "in")).group_by(|_, value| value.clone());
        let windows = TimeWindows::of_size(MINUTE).grace(Duration::from_secs(5));
        write_windows(&grouped.windowed_by(windows).materialized("n").count());
    });
    app.run(&[], &topology, &["in", "app-n-repartition"]).await;
    assert_eq!(app.counts().await.iter().sum::<i64>(), 2000);
}

/// Emits the number of records so far, every ten seconds of stream time.
struct Ticks(usize);

type Context<'a> = ProcessorContext<'a, String, String>;

impl Processor<String, String, String, String> for Ticks {
    fn init(&mut self, context: &mut Context<'_>) -> Result<(), BoxError> {
        context.schedule(Duration::from_secs(10), PunctuationType::StreamTime);
        Ok(())
    }

    fn process(
        &mut self,
        record: streams::Record<'_, String, String>,
        context: &mut Context<'_>,
    ) -> Result<(), BoxError> {
        self.0 += 1;
        assert_eq!(context.stream_time(), record.timestamp);
        context.forward(record)
    }

    fn punctuate(
        &mut self,
        _: streams::ScheduleId,
        time: i64,
        context: &mut Context<'_>,
    ) -> Result<(), BoxError> {
        context.forward(streams::Record::new(&"k".to_owned(), &format!("tick {}", self.0), time))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn branches_fan_outs_and_punctuations_give_the_results_of_the_test_driver() {
    let Some(app) = App::new(&["in"]).await else { return };
    let shapes: [Shape; 3] = [
        |stream| {
            delayed(&stream.filter(|_, n| n.ends_with('3'))).merge(&stream.filter(|_, n| !n.ends_with('3')))
        },
        |stream| {
            let copies = stream.flat_map_values(|n| [format!("{n}a"), format!("{n}b"), format!("{n}c")]);
            copies.map_values_async(2, async |n| Ok(n)).map_values_async(1, async |n| Ok(n))
        },
        |stream| stream.map_values_async(100, async |n| Ok(n)).process(|| Ticks(0), &[]),
    ];
    let records = || (0..40).map(|n| at(n, "in", "k", n));
    app.send(records()).await;
    for shape in shapes {
        let topology = topology(|builder| shape(text(builder, "in")).to("out"));
        let mut driver = TestDriver::new(&topology).unwrap();
        records().for_each(|record| driver.pipe_record(record).unwrap());
        let expected =
            driver.read_pairs::<String, String>("out").unwrap().into_iter().map(|(_, value)| value);
        app.run(&[], &topology, &["in"]).await;
        assert_eq!(app.values().await, expected.collect::<Vec<_>>());
        app.reset(&topology, &["in"]).await;
    }
}

/// Forwards its records, and a record with the second of each punctuation.
pub(crate) struct Clock(pub(crate) PunctuationType, pub(crate) Duration);

impl Processor<String, String, String, String> for Clock {
    fn init(&mut self, context: &mut Context<'_>) -> Result<(), BoxError> {
        context.schedule(self.1, self.0);
        Ok(())
    }

    fn process(
        &mut self,
        record: streams::Record<'_, String, String>,
        context: &mut Context<'_>,
    ) -> Result<(), BoxError> {
        context.forward(record)
    }

    fn punctuate(
        &mut self,
        _: streams::ScheduleId,
        time: i64,
        context: &mut Context<'_>,
    ) -> Result<(), BoxError> {
        context.forward(streams::Record::new(&"k".to_owned(), &format!("tick {}", time / 1000 % 3600), time))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_during_a_call_skips_no_punctuation() {
    let Some(app) = App::new(&["in", "other"]).await else { return };
    let (hangs, was_filtered) = (Arc::new(AtomicBool::new(true)), Arc::new(AtomicBool::new(false)));
    let topology = topology(|builder| {
        let (hangs, was_filtered) = (hangs.clone(), was_filtered.clone());
        let kept = text(builder, "in").merge(&text(builder, "other")).filter(move |_, value| {
            was_filtered.fetch_or(value == "filtered", Ordering::Relaxed);
            value != "filtered"
        });
        let call = move |value: String| {
            let hangs = value == "5" && hangs.load(Ordering::Relaxed);
            async move { if hangs { std::future::pending().await } else { Ok(value) } }
        };
        kept.map_values_async(10, call)
            .process(|| Clock(PunctuationType::StreamTime, Duration::from_secs(10)), &[])
            .to("out");
    });
    let settings = [("processing.guarantee", "exactly_once_v2")];
    app.send([at(1, "in", "k", 1), at(5, "in", "k", 5), at(12, "other", "k", "filtered")]).await;
    let streams = app.start(&settings, &topology).await;
    testkit::eventually_async("it is read", async || was_filtered.load(Ordering::Relaxed), |it| *it).await;
    streams.close().await.unwrap();
    hangs.store(false, Ordering::Relaxed);
    app.send([at(15, "in", "k", 15), at(25, "in", "k", 25)]).await;
    app.run(&settings, &topology, &["in"]).await;
    assert_eq!(app.values().await, ["1", "tick 1", "5", "tick 12", "15", "25", "tick 25"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_the_application_writes_and_reads_keeps_event_time_order() {
    let Some(app) = App::new(&["in", "through"]).await else { return };
    app.send((0..2000).map(|n| at(n, "in", n, n % 5))).await;
    let topology = topology(|builder| {
        text(builder, "in").select_key(|_, value| value.clone()).to("through");
        let windows = TimeWindows::of_size(MINUTE).grace(Duration::from_secs(5));
        write_windows(&text(builder, "through").group_by_key().windowed_by(windows).count());
    });
    app.run(&[("repartition.purge.interval.ms", "0")], &topology, &["in", "through"]).await;
    assert_eq!(app.counts().await.iter().sum::<i64>(), 2000);
    assert_eq!(app.node.read("through").await.len(), 2000, "the user's topic is not purged");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_record_cache_does_not_delay_an_update_past_a_join() {
    let Some(app) = App::new(&["in", "rows"]).await else { return };
    let records = |n: i64| {
        [at(n * 3, "rows", n, "before"), at(n * 3 + 1, "in", n, ""), at(n * 3 + 2, "rows", n, "after")]
    };
    app.send((0..40).flat_map(records)).await;
    let topology = topology(|builder| {
        let (counts, rows) =
            (text(builder, "in").group_by_key().count(), builder.table::<String, String>("rows"));
        counts.to_stream().left_join_table(&rows, |_, row| row.cloned().unwrap_or_default()).to("out");
    });
    app.run(&[("statestore.cache.max.bytes", "10485760")], &topology, &["in", "rows"]).await;
    assert_eq!(app.values().await, vec!["before"; 40]);
}

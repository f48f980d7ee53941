//! A record that waits for an async call counts as unprocessed for every merge, window and join.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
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

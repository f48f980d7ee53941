//! A sub-topology that reads its own repartition topic keeps event-time order.

use std::time::Duration;

use streams::{JoinWindows, KStream, KTable, TimeWindows, Windowed};

use crate::app::{App, MINUTE, at, text, topology, write_windows};

const GUARANTEES: [[(&str, &str); 1]; 2] =
    [[("processing.guarantee", "at_least_once")], [("processing.guarantee", "exactly_once_v2")]];

fn count_values(stream: &KStream<String, String>) -> KTable<Windowed<String>, i64> {
    let windows = TimeWindows::of_size(MINUTE).grace(Duration::from_secs(5));
    stream.group_by(|_, value| value.clone()).windowed_by(windows).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn windows_that_are_merged_with_their_input_count_every_record() {
    let Some(app) = App::new(&["in"]).await else { return };
    app.send((0..2000).map(|n| at(n, "in", n, n % 7))).await;
    let topology = topology(|builder| {
        let input = text(builder, "in");
        let counts = count_values(&input).to_stream();
        let counts = counts.map(|key, count| (format!("{:?}", key.unwrap()), count.to_string()));
        counts.merge(&input.filter(|_, value| value == "alert")).to("out");
    });
    app.run_through(&[], &topology, &["in"]).await;
    assert_eq!(app.counts().await.iter().sum::<i64>(), 2000);
}

#[tokio::test(flavor = "multi_thread")]
async fn windows_after_a_foreign_key_join_count_every_record() {
    let Some(app) = App::new(&["in", "left", "right"]).await else { return };
    app.send((0..2000).map(|n| at(n, "in", n, n % 7))).await;
    let topology = topology(|builder| {
        let (left, right) =
            (builder.table::<String, String>("left"), builder.table::<String, String>("right"));
        let joined =
            left.materialized("j").join_on(&right, |_, value| Some(value.clone()), |left, _| left.clone());
        write_windows(&count_values(&text(builder, "in").left_join_table(&joined, |value, _| value.clone())));
    });
    app.run_through(&[], &topology, &["in"]).await;
    assert_eq!(app.counts().await.iter().sum::<i64>(), 2000);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_lookup_in_one_table_sees_the_row_of_its_time() {
    for guarantee in GUARANTEES {
        let Some(app) = App::new(&["in", "rows"]).await else { return };
        let pair =
            |n: i64| [at(n / 8 * 2, "rows", n % 8, n / 8), at(n / 8 * 2 + 1, "in", n % 8, (n + 1) % 8)];
        app.send((0..160).flat_map(pair)).await;
        let topology = topology(|builder| {
            let rows = builder.table::<String, String>("rows");
            let first = text(builder, "in").join_table(&rows, |next, row| format!("{next} {row}"));
            let second = first.select_key(|_, value| value[..1].to_owned());
            second.join_table(&rows, |value, row| (value[2..] == **row).to_string()).to("out");
        });
        app.run_through(&guarantee, &topology, &["in", "rows"]).await;
        assert_eq!(app.values().await, vec!["true"; 160]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_that_is_joined_with_itself_under_another_key_finds_every_pair() {
    let Some(app) = App::new(&["in"]).await else { return };
    let pair = |n: i64| {
        [at(n * 60, "in", format!("q{n}"), "request"), at(n * 60, "in", format!("r{n}"), format!("q{n}"))]
    };
    app.send((0..30).flat_map(pair)).await;
    let topology = topology(|builder| {
        let input = text(builder, "in");
        let replies = input.filter(|_, value| value != "request").select_key(|_, value| value.clone());
        let requests = input.filter(|_, value| value == "request");
        requests.join(&replies, JoinWindows::of_time_difference(MINUTE), |_, reply| reply.clone()).to("out");
    });
    app.run_through(&[], &topology, &["in"]).await;
    assert_eq!(app.values().await.len(), 30);
}

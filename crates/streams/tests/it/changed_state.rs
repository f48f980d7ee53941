//! State that no longer fits the committed offsets, the topics or the topology is refused.

use std::time::Duration;

use client::{Offset, OffsetAndMetadata, Record, TopicPartition};
use streams::{
    BufferConfig, EmitStrategy, Materialized, OnError, SessionWindows, StreamsBuilder, Suppressed,
    TimeWindows, TopicPattern, Topology,
};

use crate::app::{App, MINUTE, at, failure, text, topology, write_counts, write_windows};
use crate::local_state::counting;

const EXACTLY_ONCE: (&str, &str) = ("processing.guarantee", "exactly_once_v2");

fn windows(windows: TimeWindows) -> Topology {
    topology(|builder| {
        write_windows(&text(builder, "in").group_by_key().windowed_by(windows).materialized("n").count())
    })
}

/// Joins `in` with the table `rows`, whose topic is its changelog.
fn optimized_join() -> Topology {
    join().build_optimized().unwrap()
}

fn join() -> StreamsBuilder {
    let builder = StreamsBuilder::new();
    let rows = builder.table::<String, i64>("rows");
    text(&builder, "in").left_join_table(&rows, |_, row| format!("{row:?}")).to("out");
    builder
}

fn row(key: i64, value: i64) -> Record {
    at(0, "rows", key, "").value(value.to_be_bytes().to_vec())
}

async fn assert_refused(app: &App, topology: &Topology, reason: &str) {
    let error = failure(&app.start(&[], topology).await).await;
    assert!(error.contains(reason), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_offsets_stop_the_application_until_they_are_set() {
    let Some(app) = App::new(&["in"]).await else { return };
    app.send((0..5).map(|n| at(n, "in", "a", "").partition(0))).await;
    app.run(&[EXACTLY_ONCE], &counting("n"), &["in"]).await;
    app.admin.delete_groups(&["app"]).await.remove("app").unwrap().unwrap();
    assert_refused(&app, &counting("n"), "offsets were deleted or have expired").await;
    app.options(&[]).clean_up().unwrap();
    assert_refused(&app, &counting("n"), "offsets were deleted or have expired").await;

    let next = [(TopicPartition::new("in", 0), OffsetAndMetadata::new(Offset(5)))];
    app.group().await.commit_offsets(next.into()).await.unwrap();
    app.send([at(5, "in", "a", "").partition(0)]).await;
    app.run(&[], &counting("n"), &["in"]).await;
    assert_eq!(app.counts().await, [6]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_earlier_release_that_crashed_before_its_first_commit_continues() {
    let Some(app) = App::new(&["in", "app-n-changelog"]).await else { return };
    let update = Record::new("app-n-changelog").partition(0).key("a").value(1_i64.to_be_bytes().to_vec());
    app.send([at(0, "in", "a", "").partition(0), update]).await;
    std::fs::create_dir_all(app.state.path().join("app/0_0")).unwrap();
    drop(redb::Database::create(app.state.path().join("app/0_0/n.redb")).unwrap());
    app.run(&[], &counting("n"), &["in"]).await;
    assert_eq!(app.counts().await, [2], "at least once");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_truncated_changelog_is_not_restored() {
    let Some(app) = App::new(&["in"]).await else { return };
    let changelog = client::admin::NewTopic::new("app-n-changelog").partitions(4);
    app.admin.create_topics(&[changelog], false).await.unwrap();
    app.send(["a", "b"].map(|key| at(0, "in", key, "").partition(0))).await;
    app.run(&[], &counting("n"), &["in"]).await;
    app.admin.delete_records(&[(TopicPartition::new("app-n-changelog", 0), Offset(1))].into()).await.unwrap();
    // The state file still has the deleted update.
    app.send([at(1, "in", "a", "").partition(0)]).await;
    app.run(&[], &counting("n"), &["in"]).await;
    assert_eq!(app.counts().await, [2, 1]);
    app.options(&[]).clean_up().unwrap();
    assert_refused(&app, &counting("n"), "before offset 1 were deleted").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn other_windows_under_the_same_store_name_are_refused() {
    let Some(app) = App::new(&["in"]).await else { return };
    let minutes = TimeWindows::of_size(MINUTE);
    app.send([at(0, "in", "a", "")]).await;
    app.run(&[], &windows(minutes), &["in"]).await;
    let sessions = topology(|builder| {
        let grouped = text(builder, "in").group_by_key();
        write_windows(
            &grouped.windowed_by(SessionWindows::of_inactivity_gap(MINUTE)).materialized("n").count(),
        );
    });
    let hopping = windows(minutes.advance_by(Duration::from_secs(10)));
    for changed in [windows(TimeWindows::of_size(5 * MINUTE)), hopping, sessions, counting("n")] {
        assert_refused(&app, &changed, "its type or its windows have changed").await;
    }
    app.send([at(1, "in", "a", "")]).await;
    app.run(&[], &windows(minutes), &["in"]).await;
    assert_eq!(app.values().await, ["1", "2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn windows_stay_closed_when_the_input_is_replaced_between_runs() {
    let Some(app) = App::new(&["in"]).await else { return };
    let topology = windows(TimeWindows::of_size(MINUTE));
    app.send([0, 1, 600].map(|second| at(second, "in", "a", ""))).await;
    app.run(&[], &topology, &["in"]).await;
    app.recreate("in", 4).await;
    app.send([2, 601].map(|second| at(second, "in", "a", ""))).await;
    app.run(&[], &topology, &["in"]).await;
    assert_eq!(app.values().await, ["1", "2", "1", "2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn added_partitions_stop_stores_without_a_changelog_of_their_own() {
    let Some(app) = App::new(&["in", "rows"]).await else { return };
    app.send((0..20).map(|key| row(key, 7))).await;
    app.run(&[], &optimized_join(), &["rows"]).await;
    for topic in ["in", "rows"] {
        app.admin.create_partitions(topic, 8, &[]).await.unwrap();
    }
    assert_refused(&app, &optimized_join(), "has 8 partitions, but the state that it feeds was built from 4")
        .await;

    let Some(app) = App::new(&["in"]).await else { return };
    let unlogged = counting(Materialized::named("n").on_disk().without_logging());
    let streams = app.start(&[("metadata.max.age.ms", "200")], &unlogged).await;
    app.send([at(0, "in", "a", "")]).await;
    app.catch_up(&["in"]).await;
    app.admin.create_partitions("in", 8, &[]).await.unwrap();
    assert!(failure(&streams).await.contains("topic in has 8 partitions"));
    assert!(failure(&streams).await.contains("topic in has 8 partitions"), "every wait reports the failure");
    assert_refused(&app, &unlogged, "topic in has 8 partitions").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_restored_from_its_source_omits_the_skipped_rows() {
    let Some(app) = App::new(&["in", "rows"]).await else { return };
    app.send([row(1, 7), at(1, "rows", 1, "unreadable")]).await;
    for second in [2, 3] {
        app.send([at(second, "in", 1, "")]).await;
        let streams = app.options(&[]).on_error(|_| OnError::Continue).start(optimized_join()).await.unwrap();
        app.catch_up(&["rows", "in"]).await;
        streams.close().await.unwrap();
        app.options(&[]).clean_up().unwrap();
    }
    assert_eq!(app.values().await, ["Some(7)", "Some(7)"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_gains_a_changelog_is_refused_instead_of_emptied() {
    let Some(app) = App::new(&["in", "rows"]).await else { return };
    app.send([row(1, 7)]).await;
    app.run(&[], &optimized_join(), &["rows"]).await;
    assert_refused(&app, &join().build().unwrap(), "had no changelog of its own").await;

    let Some(app) = App::new(&["in"]).await else { return };
    app.send([at(0, "in", "a", "")]).await;
    app.run(&[], &counting(Materialized::named("n").on_disk().without_logging()), &["in"]).await;
    assert_refused(&app, &counting("n"), "had no changelog of its own").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_internal_topics_are_noticed_before_a_repartition() {
    let Some(app) = App::new(&["in"]).await else { return };
    let words = topology(|builder| {
        write_counts(&text(builder, "in").group_by(|_, value| value.clone()).materialized("n").count())
    });
    app.send((0..8).map(|n| at(n, "in", n, "word"))).await;
    app.run_through(&[], &words, &["in"]).await;
    app.delete("app-n-repartition").await;
    assert_refused(&app, &words, "topic app-n-repartition was deleted").await;
    app.reset(&words, &["in"]).await;
    app.run_through(&[], &words, &["in"]).await;
    assert_eq!(app.counts().await, [8]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_longer_grace_period_does_not_reopen_a_window() {
    let Some(app) = App::new(&["in"]).await else { return };
    for (grace, seconds) in [(Duration::ZERO, [0, 1, 85]), (20 * MINUTE, [2, 86, 9000])] {
        let topology = topology(|builder| {
            let windows = TimeWindows::of_size(Duration::from_secs(10)).grace(grace);
            let counts = text(builder, "in").group_by_key().windowed_by(windows).materialized("n").count();
            write_windows(&counts.suppress(Suppressed::until_window_closes(BufferConfig::unbounded())));
        });
        app.send(seconds.map(|second| at(second, "in", "a", ""))).await;
        app.run(&[EXACTLY_ONCE], &topology, &["in"]).await;
    }
    assert_eq!(app.values().await, ["2", "2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_final_result_is_not_repeated_after_a_tool_sets_the_offsets() {
    let Some(app) = App::new(&["in"]).await else { return };
    let topology = topology(|builder| {
        let windowed =
            text(builder, "in").group_by_key().windowed_by(TimeWindows::of_size(Duration::from_secs(10)));
        let store = Materialized::named("n").retention(60 * MINUTE);
        write_windows(&windowed.emit_strategy(EmitStrategy::OnWindowClose).materialized(store).count());
    });
    app.send([0, 1, 12, 25].map(|second| at(second, "in", "a", ""))).await;
    app.run(&[EXACTLY_ONCE], &topology, &["in"]).await;
    app.skip_to_end("in").await;
    app.send([at(45, "in", "a", "")]).await;
    app.run(&[EXACTLY_ONCE], &topology, &["in"]).await;
    assert_eq!(app.values().await, ["2", "1", "1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_that_leave_the_state_valid_are_accepted() {
    let Some(app) = App::new(&["in", "day-1", "day-2"]).await else { return };
    app.send([at(0, "in", "a", "").partition(0)]).await;
    app.run(&[], &topology(|builder| text(builder, "in").filter(|_, _| false).to("out")), &["in"]).await;
    app.admin.create_partitions("in", 8, &[]).await.unwrap();
    app.send([at(1, "in", "a", "").partition(7)]).await;
    for _ in 0..2 {
        app.run(&[], &counting("first"), &["in"]).await;
    }

    let days = topology(|builder| {
        let days = builder.stream::<String, String>(TopicPattern::new("day-.*").unwrap());
        write_counts(
            &days.group_by_key().materialized(Materialized::named("n").on_disk().without_logging()).count(),
        );
    });
    app.send([at(0, "day-1", "b", ""), at(0, "day-2", "b", "")]).await;
    app.run(&[], &days, &["day-1", "day-2"]).await;
    app.delete("day-1").await;
    for second in [1, 2] {
        app.send([at(second, "day-2", "b", "")]).await;
        app.run(&[], &days, &["day-2"]).await;
    }
    assert_eq!(app.counts().await, [1, 4]);
}

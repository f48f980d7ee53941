//! Applications that run against a node.

use std::collections::BTreeMap;
use std::time::Duration;

use streams::{DefaultStore, JoinWindows, Streams, StreamsBuilder, StreamsOptions, StreamsState, Topology};
use testkit::{Deadline, eventually_async};

use crate::node::Node;

fn word_count() -> Topology {
    let builder = StreamsBuilder::new();
    builder
        .stream::<String, String>("lines")
        .flat_map_values(|line| line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
        .group_by(|_, word| word.clone())
        .materialized("words")
        .count()
        .to_stream()
        .to("counts");
    builder.build().unwrap()
}

fn options(node: &Node, state: &std::path::Path) -> StreamsOptions {
    Streams::builder("words", &node.address())
        .state_dir(state)
        .commit_interval(Duration::from_millis(200))
        .set("session.timeout.ms", "10000")
        .unwrap()
        .set("heartbeat.interval.ms", "100")
        .unwrap()
}

/// Waits until the latest counts match the expected ones.
pub(crate) async fn expect_counts(node: &Node, topic: &str, expect: &[(&str, i64)]) {
    let mut consumer = node.reader(topic).await;
    let mut counts = BTreeMap::new();
    let deadline = Deadline::start();
    let expect: BTreeMap<String, i64> =
        expect.iter().map(|(word, count)| ((*word).to_owned(), *count)).collect();
    while counts != expect {
        assert!(!deadline.has_passed(), "{counts:?} instead of {expect:?}");
        for record in consumer.poll(Duration::from_millis(200)).await.unwrap() {
            let word = String::from_utf8(record.key.unwrap().to_vec()).unwrap();
            counts.insert(word, i64::from_be_bytes(record.value.unwrap()[..].try_into().unwrap()));
        }
    }
}

fn lines(lines: &[&str]) -> Vec<(String, String)> {
    lines.iter().enumerate().map(|(index, line)| (index.to_string(), (*line).to_owned())).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_application_goes_on_where_it_stopped_with_its_files_or_without() {
    let Some(node) = Node::start() else { return };
    node.create(&[("lines", 2), ("counts", 1)]).await;
    node.write("lines", lines(&["to be or not", "to be", "that is", "the question"])).await;
    let (first, second) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());

    let streams = options(&node, first.path()).threads(2).start(word_count()).await.unwrap();
    let mut expect = vec![
        ("to", 2),
        ("be", 2),
        ("or", 1),
        ("not", 1),
        ("that", 1),
        ("is", 1),
        ("the", 1),
        ("question", 1),
    ];
    expect_counts(&node, "counts", &expect).await;
    await_running(&streams).await;
    let words = streams.key_value_store::<String, i64>("words").unwrap();
    assert_eq!(words.get(&"be".to_owned()).await.unwrap(), Some(2));
    assert_eq!(words.get(&"nobody".to_owned()).await.unwrap(), None);
    assert_eq!(words.all().await.unwrap().len(), 8);
    streams.close().await.unwrap();

    // The local state is reused, so nothing is restored.
    node.write("lines", lines(&["to sleep"])).await;
    let streams = options(&node, first.path()).start(word_count()).await.unwrap();
    expect[0].1 = 3;
    expect.push(("sleep", 1));
    expect_counts(&node, "counts", &expect).await;
    let restored = |streams: &Streams| {
        streams.metrics().iter().find(|metric| metric.name == "restore-total").map(|metric| metric.value)
    };
    assert_eq!(restored(&streams), Some(0));
    streams.close().await.unwrap();

    // An instance without local state restores from the changelog.
    node.write("lines", lines(&["perchance to dream"])).await;
    let streams =
        options(&node, second.path()).default_store(DefaultStore::Memory).start(word_count()).await.unwrap();
    expect[0].1 = 4;
    expect.extend([("perchance", 1), ("dream", 1)]);
    expect_counts(&node, "counts", &expect).await;
    assert!(restored(&streams) > Some(0));
    streams.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_names_the_node_and_the_record() {
    let Some(node) = Node::start() else { return };
    node.create(&[("numbers", 1), ("halves", 1), ("letters", 1)]).await;
    let topology = || {
        let builder = StreamsBuilder::new();
        let numbers = builder.stream::<String, String>("numbers");
        numbers.named("halve").try_map_values(|number| Ok(number.parse::<i64>()? / 2)).to("halves");
        builder.build().unwrap()
    };
    let state = tempfile::tempdir().unwrap();
    node.write("numbers", [("a".to_owned(), "4".to_owned()), ("b".to_owned(), "four".to_owned())]).await;
    let streams = options(&node, state.path()).start(topology()).await.unwrap();
    let error = streams.wait().await.unwrap_err();
    assert_eq!(
        error.to_string(),
        "halve failed at numbers-0 offset 1 in task 0_0: invalid digit found in string"
    );
    assert_eq!(streams.state(), StreamsState::Error);
}

/// The producer lingers for a minute, so only the commit flushes it.
#[tokio::test(flavor = "multi_thread")]
async fn what_is_committed_has_left_its_results_in_the_cluster() {
    let Some(node) = Node::start() else { return };
    node.create(&[("lines", 1), ("counts", 1)]).await;
    node.write("lines", lines(&["to be or not to be"])).await;
    let state = tempfile::tempdir().unwrap();
    let options = options(&node, state.path()).set("linger.ms", "60000").unwrap();
    let streams = options.start(word_count()).await.unwrap();
    let group = client::Consumer::builder(&node.address())
        .group_id("words")
        .auto_commit(false)
        .build()
        .await
        .unwrap();
    let lines = client::TopicPartition::new("lines", 0);
    let committed = async || group.committed(std::slice::from_ref(&lines)).await.unwrap();
    eventually_async("an offset is committed", committed, |it| it[&lines].is_some()).await;
    assert_eq!(node.records_of("words-words-repartition").await, 6);
    streams.close().await.unwrap();
    assert_eq!(node.records_of("counts").await, 6);
}

async fn await_running(streams: &streams::Streams) {
    let is_running = |state: &StreamsState| *state == StreamsState::Running;
    eventually_async("the instance runs", async || streams.state(), is_running).await;
}

/// Sends a GET request to an instance, and retries while it responds with 503 because tasks are moving.
#[cfg(feature = "http")]
pub(crate) async fn ask(server: &str, path: &str) -> (u16, serde_json::Value) {
    use std::io::{Read, Write};
    let get = async || {
        let mut stream = std::net::TcpStream::connect(server).unwrap();
        write!(stream, "GET {path} HTTP/1.1\r\nHost: {server}\r\nConnection: close\r\n\r\n").unwrap();
        let mut answer = String::new();
        tokio::task::block_in_place(|| stream.read_to_string(&mut answer)).unwrap();
        let (head, body) = answer.split_once("\r\n\r\n").unwrap();
        (head.split(' ').nth(1).unwrap().parse().unwrap(), body.to_owned())
    };
    let what = format!("{path} is available");
    let (status, body) = eventually_async(&what, get, |it| it.0 != 503).await;
    (status, serde_json::from_str(&body).unwrap())
}

#[cfg(not(feature = "http"))]
#[tokio::test]
async fn application_server_is_refused_without_its_feature() {
    let options = streams::Streams::builder("words", "127.0.0.1:1").set("application.server", "127.0.0.1:0");
    let error = options.unwrap().start(word_count()).await.err().unwrap().to_string();
    assert!(error.contains("application.server needs the Cargo feature `http`"), "{error}");
}

#[cfg(feature = "http")]
#[tokio::test(flavor = "multi_thread")]
async fn any_instance_answers_for_all() {
    let Some(node) = Node::start() else { return };
    node.create(&[("lines", 4), ("counts", 1)]).await;
    node.write("lines", lines(&["to be or not", "to be", "that is", "the question"])).await;
    let folders = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let mut instances = Vec::new();
    for folder in &folders {
        let options = options(&node, folder.path()).server("127.0.0.1:0").queryable::<String, i64>("words");
        instances.push(options.start(word_count()).await.unwrap());
    }
    let expect =
        [("to", 2), ("be", 2), ("or", 1), ("not", 1), ("that", 1), ("is", 1), ("the", 1), ("question", 1)];
    expect_counts(&node, "counts", &expect).await;
    for instance in &instances {
        let server = instance.server().unwrap();
        for (word, count) in expect {
            let (status, answer) = ask(server, &format!("/stores/words/{word}")).await;
            assert_eq!((status, answer), (200, serde_json::json!({"key": word, "value": count})));
        }
        assert_eq!(ask(server, "/stores/words").await.1.as_array().unwrap().len(), expect.len());
        assert_eq!(ask(server, "/stores/words/nobody").await.0, 404);
        assert_eq!(ask(server, "/stores/other").await.0, 404);
    }
    for instance in instances {
        instance.close().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn steps_that_wait_keep_the_order() {
    let Some(node) = Node::start() else { return };
    node.create(&[("numbers", 1), ("answers", 1)]).await;
    let numbers = (0..200).map(|number| ("key".to_owned(), number.to_string()));
    node.write("numbers", numbers).await;
    let builder = StreamsBuilder::new();
    let slow = async |number: String| -> Result<String, streams::BoxError> {
        // Later records complete sooner.
        let wait = 50 - number.parse::<u64>()? % 50;
        tokio::time::sleep(Duration::from_millis(wait)).await;
        Ok(number)
    };
    builder.stream::<String, String>("numbers").map_values_async(50, slow).to("answers");
    let state = tempfile::tempdir().unwrap();
    let deadline = Deadline::start();
    let streams = options(&node, state.path()).start(builder.build().unwrap()).await.unwrap();
    let mut answers = node.reader("answers").await;
    let mut found = Vec::new();
    while found.len() < 200 {
        assert!(!deadline.has_passed(), "{} answers", found.len());
        let records = answers.poll(Duration::from_millis(100)).await.unwrap();
        found.extend(records.into_iter().map(|record| record.value.unwrap()));
    }
    assert!(found.iter().map(|value| &value[..]).eq(
        (0..200).map(|number| number.to_string()).collect::<Vec<_>>().iter().map(|text| text.as_bytes())
    ));
    streams.close().await.unwrap();
}

/// One side of the join passes through a repartition topic, so it always lags behind the other.
#[tokio::test(flavor = "multi_thread")]
async fn records_that_are_repartitioned_are_not_overtaken() {
    // Several polls of 1,000 records.
    const COUNT: i64 = 5_000;
    let Some(node) = Node::start() else { return };
    node.create(&[("people", 1), ("offers", 1), ("pairs", 1)]).await;
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_millis() as i64;
    let record = |topic: &'static str, number: i64| {
        let time = now - 100 * (COUNT - number);
        client::Record::new(topic).key(number.to_string()).value(number.to_string()).timestamp(time)
    };
    node.send((0..COUNT).map(|number| record("people", number))).await;
    node.send((0..COUNT).map(|number| record("offers", number))).await;
    let builder = StreamsBuilder::new();
    let offers = builder.stream::<String, String>("offers").select_key(|_, person| person.clone());
    let people = builder.stream::<String, String>("people");
    let windows = JoinWindows::of_time_difference(Duration::from_secs(1)).grace(Duration::ZERO);
    people.join(&offers, windows, |person, offer| format!("{person} {offer}")).to("pairs");
    let state = tempfile::tempdir().unwrap();
    let streams = options(&node, state.path()).start(builder.build().unwrap()).await.unwrap();
    let pairs = async || node.records_of("pairs").await;
    eventually_async("all pairs are joined", pairs, |it| *it >= COUNT as usize).await;
    streams.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_static_member_takes_its_own_place() {
    let Some(node) = Node::start() else { return };
    node.create(&[("lines", 2), ("counts", 1)]).await;
    let state = tempfile::tempdir().unwrap();
    let start = async |topology| {
        // The session timeout is longer than the test, so expiry cannot trigger the rebalance.
        let options = options(&node, state.path()).set("session.timeout.ms", "600000").unwrap();
        let options = options.default_store(DefaultStore::Memory).set("group.instance.id", "here").unwrap();
        let streams = options.start(topology).await.unwrap();
        await_running(&streams).await;
        streams
    };
    // An earlier version of the program has fewer tasks.
    let builder = StreamsBuilder::new();
    builder.stream::<String, String>("lines").to("counts");
    start(builder.build().unwrap()).await.close().await.unwrap();
    let admin = client::Admin::connect(client::ClientOptions::new(&node.address())).await.unwrap();
    let group = admin.describe_consumer_groups(&["words"]).await.remove("words").unwrap().unwrap();
    assert_eq!(group.members[0].group_instance_id.as_deref(), Some("here-1"));

    let (first, second) = (start(word_count()).await, start(word_count()).await);
    let fenced = tokio::time::timeout(testkit::timeout(), first.wait()).await.unwrap().unwrap_err();
    assert!(fenced.to_string().contains("group.instance.id"), "{fenced}");
    node.write("lines", lines(&["to be", "to"])).await;
    expect_counts(&node, "counts", &[("to", 2), ("be", 1)]).await;
    second.close().await.unwrap();
}

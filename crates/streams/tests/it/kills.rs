//! Kills application instances and brokers. No record may be lost, and with exactly-once none may be counted
//! twice.
//!
//! `OTTLA_LONG=streams KILLS=20 BROKERS=3 cargo it streams kills` takes a few minutes. The default is three kills and one broker.

use std::collections::BTreeMap;
use std::process::Command;
use std::time::Duration;

use client::Consumer;
use streams::{Streams, StreamsBuilder, Topology};
use testkit::{Deadline, Process};

use crate::node::Node;

const SERVERS: &str = "STREAMS_TEST_SERVERS";
const STATE: &str = "STREAMS_TEST_STATE";
const GUARANTEE: &str = "STREAMS_TEST_GUARANTEE";

const AT_LEAST_ONCE: &str = "at_least_once";
const EXACTLY_ONCE: &str = "exactly_once_v2";

fn totals() -> Topology {
    let builder = StreamsBuilder::new();
    let events = builder.stream::<String, String>("events");
    events.group_by_key().materialized("counts").count().to_stream().to("counts");
    // The latest value must be correct even if records are reprocessed.
    events
        .group_by(|key, _| key.cloned().unwrap_or_default())
        .materialized("last")
        .reduce(|_, new| new.clone())
        .to_stream()
        .to("last");
    builder.build().unwrap()
}

/// The application process that the tests below spawn.
#[test]
#[ignore = "it is started by the tests beside it"]
fn instance() {
    let set = |name| std::env::var(name).ok();
    let (Some(servers), Some(state), Some(guarantee)) = (set(SERVERS), set(STATE), set(GUARANTEE)) else {
        return;
    };
    tracing_subscriber::fmt().with_max_level(tracing::Level::WARN).with_writer(std::io::stderr).init();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let options = Streams::builder("totals", &servers).state_dir(state).standby_replicas(1);
        let options = options.commit_interval(Duration::from_millis(100));
        let options =
            options.set("session.timeout.ms", "2000").unwrap().set("heartbeat.interval.ms", "200").unwrap();
        let streams = options.set("processing.guarantee", &guarantee).unwrap().start(totals()).await.unwrap();
        streams.wait().await.unwrap();
    });
}

struct Instance {
    process: Process,
    state: tempfile::TempDir,
    servers: String,
    guarantee: &'static str,
}

impl Instance {
    fn start(node: &Node, guarantee: &'static str) -> Self {
        let (state, servers) = (tempfile::tempdir().unwrap(), node.address());
        Self { process: Self::run(&state, &servers, guarantee), state, servers, guarantee }
    }

    fn run(state: &tempfile::TempDir, servers: &str, guarantee: &str) -> Process {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command
            .args(["--exact", "kills::instance", "--ignored", "--nocapture"])
            .env(SERVERS, servers)
            .env(STATE, state.path())
            .env(GUARANTEE, guarantee);
        Process::spawn(&mut command)
    }

    /// Sends SIGKILL and restarts with the same state directory.
    fn crash(&mut self) {
        self.process.kill();
        self.process = Self::run(&self.state, &self.servers, self.guarantee);
    }
}

fn number(name: &str, default: usize) -> usize {
    std::env::var(name).map_or(default, |number| number.parse().unwrap())
}

fn text(bytes: Option<bytes::Bytes>) -> String {
    String::from_utf8(bytes.unwrap().to_vec()).unwrap()
}

/// The application's output.
struct Results {
    readers: (Consumer, Consumer),
    counted: BTreeMap<String, i64>,
    /// The number of count updates: one per event, unless an event was processed twice.
    counts: i64,
    last: BTreeMap<String, String>,
}

impl Results {
    async fn read(&mut self) {
        for record in self.readers.0.poll(Duration::from_millis(100)).await.unwrap() {
            let count = i64::from_be_bytes(record.value.unwrap()[..].try_into().unwrap());
            self.counted.insert(text(record.key), count);
            self.counts += 1;
        }
        for record in self.readers.1.poll(Duration::from_millis(100)).await.unwrap() {
            self.last.insert(text(record.key), text(record.value));
        }
    }
}

/// Kills instances and brokers during counting. Returns the expected counts, and the output once it is
/// complete.
async fn killed(guarantee: &'static str) -> Option<(BTreeMap<String, i64>, Results)> {
    let mut node = Node::cluster(number("BROKERS", 1))?;
    let kills = number("KILLS", 3);
    node.create(&[("events", 4), ("counts", 2), ("last", 2)]).await;
    let mut instances: Vec<_> = (0..3).map(|_| Instance::start(&node, guarantee)).collect();
    let (mut counts, mut last) = (BTreeMap::<String, i64>::new(), BTreeMap::<String, String>::new());
    for kill in 0..=kills {
        let records = (0..2000).map(|index| (format!("key {}", index % 50), format!("{kill}.{index}")));
        let records: Vec<_> = records.collect();
        for (key, value) in &records {
            *counts.entry(key.clone()).or_default() += 1;
            last.insert(key.clone(), value.clone());
        }
        node.write("events", records).await;
        if kill < kills {
            tokio::time::sleep(Duration::from_millis(20 + 600 * (kill as u64 % 5))).await;
            if kill % 4 == 2 { node.crash() } else { instances[kill % 3].crash() }
        }
    }
    let mut results = Results {
        readers: (node.reader("counts").await, node.reader("last").await),
        counted: BTreeMap::new(),
        counts: 0,
        last: BTreeMap::new(),
    };
    let deadline = Deadline::start();
    let is_short =
        |results: &Results, key: &String, count: &i64| results.counted.get(key).is_none_or(|got| got < count);
    while counts.iter().any(|(key, count)| is_short(&results, key, count)) || results.last != last {
        let short = || counts.iter().filter(|(key, count)| is_short(&results, key, count)).count();
        let old = || last.iter().filter(|(key, value)| results.last.get(*key) != Some(value)).count();
        assert!(!deadline.has_passed(), "{} counts are short, {} values are old", short(), old());
        results.read().await;
    }
    let all: i64 = counts.values().sum();
    println!("{guarantee}, {kills} kills: {all} events, none missing, {} counts", results.counts);
    Some((counts, results))
}

#[tokio::test(flavor = "multi_thread")]
async fn kills_of_instances_and_of_the_node_lose_nothing() {
    testkit::long_test!(Streams);
    killed(AT_LEAST_ONCE).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn with_exactly_once_kills_change_nothing() {
    let Some((counts, results)) = killed(EXACTLY_ONCE).await else { return };
    assert_eq!(results.counted, counts);
    assert_eq!(results.counts, counts.values().sum::<i64>(), "each event was counted once");
}

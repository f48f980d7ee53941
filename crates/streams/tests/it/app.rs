//! A node with topics of four partitions and a state directory, for tests of one application named `app`.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock, Mutex};
use std::time::{Duration, SystemTime};

use base::ids::Offset;
use client::{Admin, ClientOptions, Consumer, OffsetAndMetadata, Record};
use streams::{KStream, KTable, Streams, StreamsBuilder, StreamsOptions, StreamsState, Topology, Windowed};
use testkit::eventually_async;

use crate::node::Node;

pub(crate) const MINUTE: Duration = Duration::from_secs(60);

/// A full hour in the recent past, so that retention keeps the records.
static EPOCH: LazyLock<i64> = LazyLock::new(|| {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs() as i64;
    (now / 3600 - 12) * 3_600_000
});

/// Adds operators to a stream.
pub(crate) type Shape = fn(KStream<String, String>) -> KStream<String, String>;

pub(crate) struct App {
    pub(crate) node: Node,
    pub(crate) admin: Admin,
    pub(crate) state: tempfile::TempDir,
}

pub(crate) fn topology(define: impl FnOnce(&StreamsBuilder)) -> Topology {
    let builder = StreamsBuilder::new();
    define(&builder);
    builder.build().unwrap()
}

pub(crate) fn text(builder: &StreamsBuilder, topic: &str) -> KStream<String, String> {
    builder.stream(topic)
}

/// Writes counts to `out`, as text.
pub(crate) fn write_counts(counts: &KTable<String, i64>) {
    counts.to_stream().map_values(i64::to_string).to("out");
}

/// Writes windowed counts to `out`, with keys such as `a@60`.
pub(crate) fn write_windows(counts: &KTable<Windowed<String>, i64>) {
    let key = |key: &Windowed<String>| format!("{}@{}", key.key, (key.window.start - *EPOCH) / 1000);
    counts.to_stream().map(move |window, count| (key(window.unwrap()), count.to_string())).to("out");
}

pub(crate) fn at(second: i64, topic: &'static str, key: impl ToString, value: impl ToString) -> Record {
    Record::new(topic).key(key.to_string()).value(value.to_string()).timestamp(*EPOCH + second * 1000)
}

pub(crate) async fn wait_for_state(streams: &Streams, state: StreamsState) {
    eventually_async(&format!("the state is {state:?}"), async || streams.state(), |it| *it == state).await;
}

/// Returns the error that stops an application.
pub(crate) async fn failure(streams: &Streams) -> String {
    tokio::time::timeout(testkit::timeout(), streams.wait()).await.expect("it stops").unwrap_err().to_string()
}

/// Collects what the current thread logs, until the guard is dropped.
pub(crate) fn capture_log() -> (tracing::subscriber::DefaultGuard, Arc<Mutex<Vec<u8>>>) {
    struct Lines(Arc<Mutex<Vec<u8>>>);
    impl std::io::Write for Lines {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0.lock().unwrap().write(bytes)
        }
        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }
    let log = Arc::new(Mutex::default());
    let lines = log.clone();
    let subscriber = tracing_subscriber::fmt().with_writer(move || Lines(lines.clone())).finish();
    (tracing::subscriber::set_default(subscriber), log)
}

impl App {
    /// Creates these topics and `out`.
    pub(crate) async fn new(inputs: &[&str]) -> Option<Self> {
        let node = Node::start()?;
        node.create(&inputs.iter().chain(&["out"]).map(|name| (*name, 4)).collect::<Vec<_>>()).await;
        let admin = Admin::connect(ClientOptions::new(&node.address())).await.unwrap();
        Some(Self { node, admin, state: tempfile::tempdir().unwrap() })
    }

    pub(crate) fn options(&self, settings: &[(&str, &str)]) -> StreamsOptions {
        let options = Streams::builder("app", &self.node.address()).state_dir(self.state.path());
        let options = options.commit_interval(Duration::from_millis(100));
        settings.iter().fold(options, |options, (name, value)| options.set(name, value).unwrap())
    }

    pub(crate) async fn start(&self, settings: &[(&str, &str)], topology: &Topology) -> Streams {
        self.options(settings).start(topology.clone()).await.unwrap()
    }

    pub(crate) async fn send(&self, records: impl IntoIterator<Item = Record>) {
        self.node.send(records.into_iter()).await;
    }

    pub(crate) async fn group(&self) -> Consumer {
        Consumer::builder(&self.node.address()).group_id("app").auto_commit(false).build().await.unwrap()
    }

    /// Returns how many offsets of these topics are not committed.
    pub(crate) async fn lag(&self, topics: &[&str]) -> i64 {
        let (group, mut lag) = (self.group().await, 0);
        for topic in topics {
            let partitions = group.partitions_of(topic).await.unwrap();
            let committed = group.committed(&partitions).await.unwrap();
            for (partition, end) in group.end_offsets(&partitions).await.unwrap() {
                lag += end.0 - committed[&partition].as_ref().map_or(0, |next| next.offset.0);
            }
        }
        lag
    }

    /// Waits until these topics are committed, one after the other.
    pub(crate) async fn catch_up(&self, topics: &[&str]) {
        for topic in topics {
            let lag = async || self.lag(&[topic]).await;
            eventually_async(&format!("{topic} is committed"), lag, |lag| *lag == 0).await;
        }
    }

    /// Runs the application until it has committed these topics.
    pub(crate) async fn run(&self, settings: &[(&str, &str)], topology: &Topology, topics: &[&str]) {
        let streams = self.start(settings, topology).await;
        tokio::select! {
            stopped = streams.wait() => panic!("{stopped:?}"),
            () = self.catch_up(topics) => {}
        }
        streams.close().await.unwrap();
    }

    /// Runs the application until it has committed these topics and, twice over, its repartition topics.
    pub(crate) async fn run_through(&self, settings: &[(&str, &str)], topology: &Topology, inputs: &[&str]) {
        let internal = topology.internal_topics("app");
        let own = internal.iter().map(String::as_str).filter(|name| !name.ends_with("-changelog"));
        self.run(
            settings,
            topology,
            &inputs.iter().copied().chain(own.clone()).chain(own).collect::<Vec<_>>(),
        )
        .await;
    }

    /// Commits the end offsets of a topic, as a tool does.
    pub(crate) async fn skip_to_end(&self, topic: &str) {
        let group = self.group().await;
        let ends = group.end_offsets(&group.partitions_of(topic).await.unwrap()).await.unwrap().into_iter();
        group
            .commit_offsets(ends.map(|(partition, end)| (partition, OffsetAndMetadata::new(end))).collect())
            .await
            .unwrap();
    }

    /// Returns the committed values of `out`, by key.
    pub(crate) async fn results(&self) -> BTreeMap<String, Vec<String>> {
        let text = |bytes: Option<bytes::Bytes>| String::from_utf8(bytes.unwrap_or_default().into()).unwrap();
        let mut results = BTreeMap::<_, Vec<_>>::new();
        for record in self.node.read("out").await {
            results.entry(text(record.key)).or_default().push(text(record.value));
        }
        results
    }

    pub(crate) async fn values(&self) -> Vec<String> {
        self.results().await.into_values().flatten().collect()
    }

    /// Returns the last count of each key of `out`.
    pub(crate) async fn counts(&self) -> Vec<i64> {
        self.results().await.into_values().map(|values| values.last().unwrap().parse().unwrap()).collect()
    }

    pub(crate) async fn delete(&self, topic: &str) {
        let name = client::admin::TopicName::Name(topic.into());
        self.admin.delete_topics(&[name]).await.unwrap().pop().unwrap().unwrap();
        let topics = async || self.admin.list_topics(false).await.unwrap();
        eventually_async("the topic is gone", topics, |all| !all.contains(&topic.into())).await;
    }

    pub(crate) async fn recreate(&self, topic: &str, partitions: i32) {
        self.delete(topic).await;
        self.node.create(&[(topic, partitions)]).await;
    }

    /// Commits offset 0 for these topics.
    pub(crate) async fn rewind(&self, topics: &[&str]) {
        let group = self.group().await;
        for topic in topics {
            let partitions = group.partitions_of(topic).await.unwrap().into_iter();
            let start = partitions.map(|partition| (partition, OffsetAndMetadata::new(Offset(0))));
            group.commit_offsets(start.collect()).await.unwrap();
        }
    }

    /// Does what `kafka-streams-application-reset` does, and empties `out`.
    pub(crate) async fn reset(&self, topology: &Topology, inputs: &[&str]) {
        self.rewind(inputs).await;
        for topic in topology.internal_topics("app") {
            self.delete(&topic).await;
        }
        self.recreate("out", 4).await;
    }
}

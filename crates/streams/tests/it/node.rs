//! Ottla nodes for tests against a cluster: each its own process, its own ports, its own data.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use client::admin::NewTopic;
use client::{Admin, AutoOffsetReset, ClientOptions, Consumer, IsolationLevel, Producer, Record};

use testkit::{eventually, eventually_async, free_port};

/// A cluster; mostly one node.
pub(crate) struct Node {
    program: PathBuf,
    /// Deleted when the cluster is dropped.
    _data: tempfile::TempDir,
    brokers: Vec<Broker>,
    /// How many were killed so far.
    crashes: usize,
}

struct Broker {
    port: u16,
    file: PathBuf,
    child: Child,
}

impl Node {
    /// Starts one node. Returns `None` and prints a notice if the binary is missing.
    pub(crate) fn start() -> Option<Self> {
        Self::cluster(1)
    }

    /// Starts `count` nodes, each both broker and controller.
    pub(crate) fn cluster(count: usize) -> Option<Self> {
        let program = testkit::ottla_binary()?;
        let data = tempfile::tempdir().unwrap();
        let ports: Vec<_> = (0..count).map(|_| (free_port(), free_port())).collect();
        let voter = |(index, (_, port)): (usize, &(u16, u16))| format!("{}@127.0.0.1:{port}", index + 1);
        let voters = ports.iter().enumerate().map(voter).collect::<Vec<_>>().join(",");
        let factor = count.min(3);
        let begun = ports.iter().enumerate().map(|(index, (port, controller))| {
            let id = index + 1;
            let text = format!(
                "node.id={id}\nprocess.roles=broker,controller\n\
                 listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}\n\
                 controller.listener.names=CONTROLLER\ncontroller.quorum.voters={voters}\nlog.dirs={}\n\
                 default.replication.factor={factor}\noffsets.topic.replication.factor={factor}\n\
                 offsets.topic.num.partitions=3\ntransaction.state.log.replication.factor={factor}\n\
                 transaction.state.log.min.isr={}\ntransaction.state.log.num.partitions=3\n\
                 group.initial.rebalance.delay.ms=0\ngroup.min.session.timeout.ms=2000\nottla.http.address=127.0.0.1:0\n",
                data.path().join(format!("data-{id}")).display(),
                factor.div_ceil(2)
            );
            let file = data.path().join(format!("{id}.properties"));
            std::fs::write(&file, text).unwrap();
            // Multiple controllers must be formatted with the same cluster id.
            let format = ["storage", "format", "--cluster-id", "b3R0bGEtc3RyZWFtcy0wMQ", "--config"];
            let formatted = Command::new(&program).args(format).arg(&file).output().unwrap();
            assert!(formatted.status.success(), "{}", String::from_utf8_lossy(&formatted.stderr));
            Broker { port: *port, child: begin(&program, &file), file }
        });
        let brokers: Vec<_> = begun.collect();
        brokers.iter().for_each(Broker::wait);
        Some(Self { program, _data: data, brokers, crashes: 0 })
    }

    pub(crate) fn address(&self) -> String {
        let address = |broker: &Broker| format!("127.0.0.1:{}", broker.port);
        self.brokers.iter().map(address).collect::<Vec<_>>().join(",")
    }

    /// Sends SIGKILL to the next node in turn, and restarts it with the same data.
    pub(crate) fn crash(&mut self) {
        let next = self.crashes % self.brokers.len();
        self.crashes += 1;
        let broker = &mut self.brokers[next];
        broker.child.kill().unwrap();
        broker.child.wait().unwrap();
        broker.child = begin(&self.program, &broker.file);
        broker.wait();
    }

    pub(crate) async fn create(&self, topics: &[(&str, i32)]) {
        let admin = Admin::connect(ClientOptions::new(&self.address())).await.unwrap();
        let topics: Vec<_> =
            topics.iter().map(|(name, count)| NewTopic::new(*name).partitions(*count)).collect();
        for created in admin.create_topics(&topics, false).await.unwrap() {
            created.unwrap();
        }
    }

    pub(crate) async fn write(&self, topic: &str, records: impl IntoIterator<Item = (String, String)>) {
        self.send(records.into_iter().map(|(key, value)| Record::new(topic).key(key).value(value))).await;
    }

    /// Writes records with these timestamps and keys. Each value equals its key.
    pub(crate) async fn write_at(&self, topic: &str, records: &[(i64, &'static str)]) {
        self.send(
            records.iter().map(|(time, key)| Record::new(topic).key(*key).value(*key).timestamp(*time)),
        )
        .await;
    }

    pub(crate) async fn send(&self, records: impl Iterator<Item = Record>) {
        let producer = Producer::builder(&self.address()).build().await.unwrap();
        let mut sent = Vec::new();
        for record in records {
            sent.push(producer.send(record).await.unwrap());
        }
        producer.flush().await;
        for delivery in sent {
            delivery.await.unwrap();
        }
    }

    /// All committed records of a topic.
    pub(crate) async fn read(&self, topic: &str) -> Vec<client::ConsumerRecord> {
        let mut reader = self.reader(topic).await;
        let mut records = Vec::new();
        for (partition, end) in reader.end_offsets(&reader.assignment()).await.unwrap() {
            while reader.position(&partition).await.unwrap() < end {
                records.extend(reader.poll(Duration::from_millis(20)).await.unwrap());
            }
        }
        records
    }

    /// The committed values of a topic, once `last` is among them.
    pub(crate) async fn values_until(&self, topic: &str, last: &str) -> Vec<String> {
        let text = |record: client::ConsumerRecord| {
            String::from_utf8_lossy(&record.value.unwrap_or_default()).into_owned()
        };
        let values = async || self.read(topic).await.into_iter().map(text).collect::<Vec<_>>();
        eventually_async(&format!("{topic} has {last}"), Duration::from_secs(60), values, |values| {
            values.iter().any(|value| value == last)
        })
        .await
    }

    pub(crate) async fn records_of(&self, topic: &str) -> usize {
        let reader = self.reader(topic).await;
        let ends = reader.end_offsets(&reader.assignment()).await.unwrap();
        ends.values().map(|end| end.0 as usize).sum()
    }

    /// Returns a `read_committed` consumer at the start of the topic.
    pub(crate) async fn reader(&self, topic: &str) -> Consumer {
        let options = Consumer::builder(&self.address()).auto_offset_reset(AutoOffsetReset::Earliest);
        let mut consumer = options.isolation_level(IsolationLevel::ReadCommitted).build().await.unwrap();
        let partitions = consumer.partitions_of(topic).await.unwrap();
        consumer.assign(partitions).unwrap();
        consumer
    }
}

fn begin(program: &Path, file: &Path) -> Child {
    let log = std::fs::File::create(file.with_extension("log")).unwrap();
    Command::new(program).arg("server").arg(file).stdout(Stdio::null()).stderr(log).spawn().unwrap()
}

impl Broker {
    fn wait(&self) {
        let address = std::net::SocketAddr::from(([127, 0, 0, 1], self.port));
        let log = || std::fs::read_to_string(self.file.with_extension("log")).unwrap_or_default();
        let connect =
            || std::net::TcpStream::connect_timeout(&address, Duration::from_secs(1)).map_err(|_| log());
        eventually("the node listens", Duration::from_secs(30), connect, Result::is_ok).unwrap();
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

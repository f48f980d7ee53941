//! A cluster whose nodes a test starts, stops and tampers with one by one.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::Duration;

use base::error_code::ErrorCode;
use base::ids::{ProducerEpoch, ProducerId, Sequence};
use bytes::Bytes;
use protocol::Message;
use protocol::api::ApiKey;
use protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use protocol::messages::fetch_response::FetchResponse;
use protocol::messages::metadata_request::MetadataRequest;
use protocol::messages::metadata_response::{MetadataResponse, MetadataResponsePartition};
use protocol::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use protocol::messages::produce_response::ProduceResponse;
use tempfile::TempDir;
use testkit::eventually;
use wire::batch::Batches;
use wire::builder::BatchBuilder;
use wire::compress::Compression;
use wire::piece::Piece;

use crate::node::free_port;
use crate::wire::Connection;

pub const TIMEOUT: Duration = Duration::from_secs(40);
/// The id of the first controller. Brokers are numbered from 1.
pub const CONTROLLER: i32 = 100;

pub struct Rig {
    pub home: TempDir,
    /// Each node's Kafka and HTTP port.
    ports: BTreeMap<i32, (u16, u16)>,
    running: BTreeMap<i32, Child>,
    /// Shell commands that run before a node, such as `ulimit`.
    pub prelude: &'static str,
    pub format_flags: &'static str,
}

pub fn program() -> String {
    std::env::var("OTTLA_UNDER_TEST").unwrap_or_else(|_| env!("CARGO_BIN_EXE_ottla").to_owned())
}

/// Runs the binary with arguments that have no spaces. Returns whether it succeeded, and all that it printed.
pub fn ottla(line: &str) -> (bool, String) {
    let output = Command::new(program()).args(line.split_whitespace()).output().unwrap();
    (output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

/// One record of `size` bytes, from an idempotent producer if it has a sequence.
pub fn batch(size: usize, sequence: Option<i32>) -> Bytes {
    let mut batch = BatchBuilder::new(Compression::None);
    if let Some(sequence) = sequence {
        batch = batch.producer(ProducerId(7), ProducerEpoch(0), Sequence(sequence));
    }
    batch.append(
        std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64,
        None,
        Some(&vec![b'x'; size]),
        &[],
    );
    batch.finish()
}

impl Rig {
    /// Configures the nodes without starting them.
    pub fn new(controllers: i32, brokers: i32, settings: &str) -> Self {
        let ids = (1..=brokers).chain(CONTROLLER..CONTROLLER + controllers);
        let ports = ids.map(|id| (id, (free_port(), free_port()))).collect();
        let rig = Self {
            home: tempfile::tempdir().unwrap(),
            ports,
            running: BTreeMap::new(),
            prelude: "",
            format_flags: "",
        };
        let voters: Vec<_> =
            rig.ports.range(CONTROLLER..).map(|(id, _)| format!("{id}@{}", rig.address(*id))).collect();
        for (&id, (_, http)) in &rig.ports {
            let (role, listener) =
                if id >= CONTROLLER { ("controller", "CONTROLLER") } else { ("broker", "PLAINTEXT") };
            rig.set(
                id,
                &format!("process.roles={role} node.id={id} listeners={listener}://{}", rig.address(id)),
            );
            rig.set(
                id,
                &format!(
                    "controller.listener.names=CONTROLLER controller.quorum.voters={}",
                    voters.join(",")
                ),
            );
            rig.set(
                id,
                &format!("log.dirs={} ottla.http.address=127.0.0.1:{http} {settings}", rig.dir(id).display()),
            );
        }
        rig
    }

    /// One controller and three brokers with `min.insync.replicas=2`, and the topic `t` on `1:2:3`.
    pub fn replicated(settings: &str) -> Self {
        let rig = Self::new(1, 3, &format!("min.insync.replicas=2 {settings}")).started();
        rig.create("t", "1:2:3");
        rig
    }

    pub fn started(mut self) -> Self {
        let ids: Vec<i32> = self.ports.keys().rev().copied().collect();
        ids.iter().for_each(|id| self.format(*id));
        self.start(&ids);
        self
    }

    pub fn file(&self, id: i32) -> String {
        self.home.path().join(format!("{id}.properties")).display().to_string()
    }

    /// Appends settings, separated by spaces, to a node's file.
    pub fn set(&self, id: i32, settings: &str) {
        let mut file = fs::File::options().create(true).append(true).open(self.file(id)).unwrap();
        writeln!(file, "{}", settings.replace(' ', "\n")).unwrap();
    }

    pub fn dir(&self, id: i32) -> PathBuf {
        self.home.path().join(id.to_string())
    }

    pub fn address(&self, id: i32) -> String {
        format!("127.0.0.1:{}", self.ports[&id].0)
    }

    pub fn format(&self, id: i32) {
        let (ok, said) = ottla(&format!(
            "storage format -t b3R0bGEtb3JhY2xlLTAwMQ -c {} {}",
            self.file(id),
            self.format_flags
        ));
        assert!(ok, "{said}");
    }

    pub fn spawn(&mut self, id: i32) {
        let log = fs::File::create(self.dir(id).with_extension("log")).unwrap();
        let script = format!("{}\nexec \"$0\" server \"$1\"", self.prelude);
        let child = Command::new("sh").args(["-c", &script, &program(), &self.file(id)]).stderr(log).spawn();
        assert!(self.running.insert(id, child.unwrap()).is_none());
    }

    pub fn start(&mut self, ids: &[i32]) {
        ids.iter().for_each(|id| self.spawn(*id));
        ids.iter().for_each(|id| self.await_log(*id, "serving node="));
    }

    pub fn signal(&self, id: i32, signal: &str) {
        let pid = self.running[&id].id().to_string();
        assert!(Command::new("kill").args([signal, &pid]).status().unwrap().success());
        // One thread handles the signal and then stops the others, which run until it is scheduled.
        let running_threads = || {
            let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
            let states = threads.filter_map(|thread| fs::read_to_string(thread.path().join("stat")).ok());
            states.filter(|stat| !stat.contains(") T ")).count()
        };
        if signal == "-STOP" {
            eventually("every thread has stopped", TIMEOUT, running_threads, |count| *count == 0);
        }
    }

    /// Sends a signal and waits for the exit.
    pub fn end(&mut self, id: i32, signal: &str) {
        self.signal(id, signal);
        self.running.remove(&id).unwrap().wait().unwrap();
    }

    /// The log of a node's latest process.
    pub fn log(&self, id: i32) -> String {
        fs::read_to_string(self.dir(id).with_extension("log")).unwrap_or_default()
    }

    #[track_caller]
    pub fn await_log(&self, id: i32, text: &str) {
        eventually(&format!("node {id} logs '{text}'"), TIMEOUT, || self.log(id), |log| log.contains(text));
    }

    fn any_broker(&self) -> i32 {
        *self.running.keys().next().unwrap()
    }

    pub fn try_tool(&self, line: &str) -> (bool, String) {
        let (tool, rest) = line.split_once(' ').unwrap_or((line, ""));
        ottla(&format!("{tool} --bootstrap-server {} {rest}", self.address(self.any_broker())))
    }

    #[track_caller]
    pub fn tool(&self, line: &str) -> String {
        let (ok, said) = self.try_tool(line);
        assert!(ok, "{line}: {said}");
        said
    }

    #[track_caller]
    pub fn await_status(&self, is_healthy: bool, text: &str) {
        let holds = |(ok, output): &(bool, String)| *ok == is_healthy && output.contains(text);
        eventually(&format!("the status says '{text}'"), TIMEOUT, || self.try_tool("status"), holds);
    }

    pub fn create(&self, topic: &str, assignment: &str) {
        self.tool(&format!("kafka-topics --create --topic {topic} --replica-assignment {assignment}"));
    }

    /// Returns the command line for reassigning `t-0`; `target` is the rest of its JSON object.
    pub fn reassignment(&self, target: &str) -> String {
        let path = self.home.path().join("plan.json");
        fs::write(&path, format!(r#"{{"version":1,"partitions":[{{"topic":"t","partition":0,{target}}}]}}"#))
            .unwrap();
        format!("kafka-reassign-partitions --reassignment-json-file {}", path.display())
    }

    pub fn ask<A: Message>(&self, id: i32, key: ApiKey, version: i16, request: &impl Message) -> A {
        Connection::dial(&self.address(id)).ask(key, version, request).expect("a response")
    }

    pub fn partitions(&self, topic: &str) -> Vec<MetadataResponsePartition> {
        let all: MetadataResponse = self.ask(
            self.any_broker(),
            ApiKey::METADATA,
            9,
            &MetadataRequest { topics: None, ..Default::default() },
        );
        all.topics
            .into_iter()
            .filter(|one| one.name.as_deref() == Some(topic))
            .flat_map(|one| one.partitions)
            .collect()
    }

    pub fn leader(&self) -> i32 {
        self.partitions("t").first().map_or(-1, |partition| partition.leader_id)
    }

    #[track_caller]
    pub fn await_isr(&self, expected: &[i32]) {
        let is_expected = |one: &MetadataResponsePartition| {
            one.isr_nodes.len() == expected.len() && expected.iter().all(|id| one.isr_nodes.contains(id))
        };
        let what = format!("the ISR is {expected:?}");
        eventually(&what, TIMEOUT, || self.partitions("t"), |all| all.iter().all(is_expected));
    }

    /// Sends a batch with `acks=all` to partitions of `t`. Returns the first error.
    pub fn produce_to(&self, id: i32, partitions: &[i32], batch: &Bytes, timeout_ms: i32) -> ErrorCode {
        let partition_data = partitions
            .iter()
            .map(|&index| PartitionProduceData { index, records: Some(Piece::Memory(batch.clone())) })
            .collect();
        let topic_data = vec![TopicProduceData { name: "t".into(), partition_data, ..Default::default() }];
        let response: ProduceResponse = self.ask(
            id,
            ApiKey::PRODUCE,
            9,
            &ProduceRequest { acks: -1, timeout_ms, topic_data, transactional_id: None },
        );
        response.responses[0]
            .partition_responses
            .iter()
            .map(|one| one.error_code)
            .find(|code| !code.is_none())
            .unwrap_or(ErrorCode::NONE)
    }

    pub fn produce(&self, id: i32, batch: &Bytes) -> ErrorCode {
        self.produce_to(id, &[0], batch, 20_000)
    }

    /// Produces `count` records to `t-0`, and retries each until it is acknowledged.
    #[track_caller]
    pub fn write(&self, count: usize, size: usize) {
        for _ in 0..count {
            let produce = || {
                Some(self.leader())
                    .filter(|id| self.running.contains_key(id))
                    .map(|id| self.produce(id, &batch(size, None)))
            };
            eventually("a write is acknowledged", TIMEOUT, produce, |code| *code == Some(ErrorCode::NONE));
        }
    }

    /// Returns the number of contiguous intact records from offset 0 that a broker serves for a partition of
    /// `t`.
    pub fn records_of(&self, id: i32, partition: i32) -> i64 {
        let mut next = 0;
        loop {
            let partitions = vec![FetchPartition {
                partition,
                fetch_offset: next,
                partition_max_bytes: 1 << 24,
                ..Default::default()
            }];
            let topics = vec![FetchTopic { topic: "t".into(), partitions, ..Default::default() }];
            let response: FetchResponse =
                self.ask(id, ApiKey::FETCH, 12, &FetchRequest { topics, ..Default::default() });
            let bytes =
                response.responses[0].partitions[0].records.clone().unwrap_or_default().to_bytes().unwrap();
            let batches = Batches::new(&bytes).map_while(Result::ok).zip(next..);
            match batches
                .take_while(|(batch, offset)| batch.is_crc_valid() && batch.base_offset().0 == *offset)
                .count()
            {
                0 => return next,
                count => next += count as i64,
            }
        }
    }

    #[track_caller]
    pub fn await_records(&self, ids: &[i32], count: i64) {
        let counts = || ids.iter().map(|id| self.records_of(*id, 0)).collect::<Vec<_>>();
        let what = format!("brokers {ids:?} serve {count} records");
        eventually(&what, TIMEOUT, counts, |counts| counts.iter().all(|found| *found == count));
    }

    /// The entries of a folder of a node whose names end with `suffix`, sorted.
    pub fn files(&self, id: i32, folder: &str, suffix: &str) -> Vec<PathBuf> {
        let all = fs::read_dir(self.dir(id).join(folder)).unwrap().map(|entry| entry.unwrap().path());
        let mut files: Vec<_> = all.filter(|path| path.to_string_lossy().ends_with(suffix)).collect();
        files.sort();
        files
    }

    pub fn readyz(&self, id: i32) -> String {
        self.get(id, "/readyz")
    }

    /// The value of a series, which is named with its labels.
    pub fn metric(&self, id: i32, series: &str) -> Option<f64> {
        let page = self.get(id, "/metrics");
        page.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
    }

    /// Waits until a node's metrics count problems of a health check.
    #[track_caller]
    pub fn await_problems(&self, id: i32, check: &str) {
        let series = format!(r#"ottla_health_problems{{check="{check}"}}"#);
        eventually(&series, TIMEOUT, || self.metric(id, &series), |count| *count > Some(0.0));
    }

    /// The number of heartbeats that a controller has received.
    pub fn heartbeats(&self, id: i32) -> u64 {
        let page = self.get(id, "/metrics");
        let line = page.lines().find(|line| line.contains(r#"requests_total{api="BrokerHeartbeat""#));
        line.map_or(0, |line| line.rsplit(' ').next().unwrap().parse().unwrap())
    }

    fn get(&self, id: i32, path: &str) -> String {
        let (mut stream, mut page) =
            (TcpStream::connect(("127.0.0.1", self.ports[&id].1)).unwrap(), String::new());
        let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).unwrap();
        stream.read_to_string(&mut page).unwrap();
        page
    }
}

impl Drop for Rig {
    fn drop(&mut self) {
        for child in self.running.values_mut() {
            let _ = child.kill().and_then(|()| child.wait());
        }
        for id in self.ports.keys().filter(|_| std::thread::panicking()) {
            let log = self.log(*id);
            let lines: Vec<_> = log.lines().collect();
            println!("node {id}:\n{}", lines[lines.len().saturating_sub(8)..].join("\n"));
        }
    }
}

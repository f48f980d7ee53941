//! The mixed load that runs while a node is killed repeatedly: a producer for each kind of topic, topic
//! creation and deletion, DeleteRecords, and a consumer. Each task returns what was acknowledged, and only
//! that must survive.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::error_code::ErrorCode;
use base::ids::Offset;
use client::admin::{NewTopic, TopicName};
use client::{Acks, Admin, ClientOptions, Consumer, ConsumerRecord, Error, Producer, Record, TopicPartition};
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// The number of keys in the compacted topic.
const KEYS: u64 = 50;
/// The number of records that a producer sends before it waits for their acknowledgements.
const AT_ONCE: u64 = 200;
/// Acknowledged records between two topic creations, and between two DeleteRecords requests.
const BETWEEN: u64 = 300;
/// The number of short-lived topics that exist at a time.
const ALIVE: u64 = 4;

/// A topic that exists for the whole test.
struct Topic {
    name: &'static str,
    configs: &'static [(&'static str, &'static str)],
    /// The size of a value in bytes.
    size: usize,
}

const TOPICS: [Topic; 4] = [
    Topic { name: "plain", configs: &[], size: 10 },
    Topic { name: "durable", configs: &[("flush.messages", "1")], size: 100 },
    Topic {
        name: "latest",
        configs: &[
            ("cleanup.policy", "compact"),
            ("segment.ms", "20"),
            ("min.cleanable.dirty.ratio", "0.01"),
            // If a batch is compacted before its producer gets the response, a retry is not detected as a
            // duplicate.
            ("min.compaction.lag.ms", "500"),
        ],
        size: 30,
    },
    Topic {
        name: "short",
        configs: &[
            ("segment.bytes", "1048576"),
            ("retention.bytes", "3145728"),
            ("file.delete.delay.ms", "100"),
        ],
        size: 5000,
    },
];

/// The broker settings that this load needs.
pub const SETTINGS: [&str; 5] = [
    "log.cleaner.backoff.ms=20",
    "log.segment.delete.delay.ms=100",
    "log.retention.check.interval.ms=50",
    "log.initial.task.delay.ms=10",
    "num.partitions=1",
];

/// The running tasks of the load.
pub struct Load {
    /// The number of acknowledged records across all topics.
    pub acknowledged: watch::Receiver<u64>,
    stop: Arc<AtomicBool>,
    producers: Vec<JoinHandle<Vec<u64>>>,
    churn: JoinHandle<(BTreeSet<String>, u64)>,
    deleter: JoinHandle<(u64, Offset)>,
    reader: JoinHandle<u64>,
}

/// The operations that the node acknowledged.
pub struct Acknowledged {
    /// For each topic of [`TOPICS`], the numbers in its acknowledged records, in send order.
    numbers: Vec<Vec<u64>>,
    /// The topics that were created and not deleted.
    alive: BTreeSet<String>,
    /// The offset before which DeleteRecords removed the records of the topic `short`.
    deleted_before: Offset,
    /// The counts of created topics, DeleteRecords requests and consumed records.
    counts: (u64, u64, u64),
}

impl Load {
    /// Creates the topics and starts the tasks.
    pub async fn start(address: &str) -> Self {
        let admin = admin(address).await;
        let topics = TOPICS.map(|Topic { name, configs, .. }| {
            configs.iter().fold(NewTopic::new(name), |topic, (key, value)| topic.config(*key, *value))
        });
        for made in admin.create_topics(&topics, false).await.unwrap() {
            made.unwrap();
        }
        let stop = Arc::new(AtomicBool::new(false));
        let (acked, acknowledged) = watch::channel(0);
        let mut producers = Vec::new();
        for Topic { name, size, .. } in TOPICS {
            let producer =
                Producer::builder(address).acks(Acks::All).idempotence(true).build().await.unwrap();
            producers.push(tokio::spawn(produce(producer, name, size, acked.clone(), stop.clone())));
        }
        let reader = reader(address).await;
        Self {
            churn: tokio::spawn(churn(admin.clone(), acknowledged.clone(), stop.clone())),
            deleter: tokio::spawn(delete(admin, acknowledged.clone(), stop.clone())),
            reader: tokio::spawn(follow(reader, stop.clone())),
            acknowledged,
            stop,
            producers,
        }
    }

    /// Stops all tasks. The node must be running.
    pub async fn finish(self) -> Acknowledged {
        self.stop.store(true, Ordering::Release);
        let mut numbers = Vec::new();
        for producer in self.producers {
            numbers.push(producer.await.unwrap());
        }
        let (alive, made) = self.churn.await.unwrap();
        let (deleted, deleted_before) = self.deleter.await.unwrap();
        let counts = (made, deleted, self.reader.await.unwrap());
        Acknowledged { numbers, alive, deleted_before, counts }
    }
}

impl Acknowledged {
    /// Checks the node's data against what was acknowledged, and returns a summary.
    pub async fn check(&self, address: &str) -> String {
        let mut said = Vec::new();
        for (Topic { name, .. }, acked) in TOPICS.iter().zip(&self.numbers) {
            let stored = read(address, name).await;
            match *name {
                "latest" => check_newest(acked, &stored),
                "short" => check_suffix(acked, &stored, self.deleted_before),
                _ => check_all(name, acked, &stored),
            }
            said.push(format!("{name}: {} acknowledged, {} stored", acked.len(), stored.len()));
        }
        let there = admin(address).await.list_topics(false).await.unwrap();
        let there: BTreeSet<String> =
            there.iter().filter(|name| name.starts_with("made-")).map(|name| name.to_string()).collect();
        assert_eq!(there, self.alive, "a topic is lost, or a deleted one is back");
        let (made, deleted, seen) = self.counts;
        said.push(format!(
            "{made} topics made, {deleted} deletions of records, {seen} records seen by the reader"
        ));
        said.join("; ")
    }
}

async fn admin(address: &str) -> Admin {
    // A restart may take long on a loaded machine.
    let api_timeout = Duration::from_secs(300);
    Admin::connect(ClientOptions { api_timeout, ..ClientOptions::new(address) }).await.unwrap()
}

async fn reader(address: &str) -> Consumer {
    let mut consumer = Consumer::builder(address).build().await.unwrap();
    consumer.assign([TopicPartition::new("plain", 0)]).unwrap();
    consumer.seek_to_beginning(&[]).unwrap();
    consumer
}

/// Sends numbers in order until stopped, and returns those that were acknowledged.
async fn produce(
    producer: Producer,
    topic: &'static str,
    size: usize,
    acked: watch::Sender<u64>,
    stop: Arc<AtomicBool>,
) -> Vec<u64> {
    let mut acknowledged = Vec::new();
    let mut next = 0;
    while !stop.load(Ordering::Acquire) {
        let mut deliveries = Vec::new();
        for number in next..next + AT_ONCE {
            let record = Record::new(topic).partition(0).value(format!("{number} {:size$}", ""));
            let record = if topic == "latest" { record.key((number % KEYS).to_string()) } else { record };
            deliveries.push((number, producer.send(record).await.unwrap()));
        }
        next += AT_ONCE;
        for (number, delivery) in deliveries {
            if delivery.await.is_ok() {
                acknowledged.push(number);
            }
        }
        acked.send_modify(|count| *count += AT_ONCE);
    }
    acknowledged
}

/// Creates and deletes topics. Returns those that must still exist, and how many were created.
async fn churn(
    admin: Admin,
    mut acked: watch::Receiver<u64>,
    stop: Arc<AtomicBool>,
) -> (BTreeSet<String>, u64) {
    let name = |n: u64| format!("made-{n}");
    let mut made = 0;
    while go_on(&mut acked, &stop).await {
        let topic = NewTopic::new(name(made)).partitions(3);
        let results = admin.create_topics(&[topic], false).await.unwrap();
        // An earlier attempt may have succeeded although its response was lost.
        allow(&results, ErrorCode::TOPIC_ALREADY_EXISTS);
        made += 1;
        if made > ALIVE {
            let results =
                admin.delete_topics(&[TopicName::Name(name(made - 1 - ALIVE).into())]).await.unwrap();
            allow(&results, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        }
    }
    ((made.saturating_sub(ALIVE)..made).map(name).collect(), made)
}

/// Waits until [`BETWEEN`] more records are acknowledged. Returns false once the load has stopped.
async fn go_on(acked: &mut watch::Receiver<u64>, stop: &AtomicBool) -> bool {
    let until = *acked.borrow() + BETWEEN;
    // The channel closes when the producers stop.
    acked.wait_for(|count| *count >= until).await.is_ok() && !stop.load(Ordering::Acquire)
}

fn allow<T>(results: &[Result<T, Error>], code: ErrorCode) {
    for result in results {
        if let Err(error) = result {
            assert_eq!(error.code(), Some(code), "{error}");
        }
    }
}

/// Deletes records of the topic `short`. Returns the number of successful requests and the last offset.
async fn delete(admin: Admin, mut acked: watch::Receiver<u64>, stop: Arc<AtomicBool>) -> (u64, Offset) {
    let partition = TopicPartition::new("short", 0);
    let (mut deleted, mut deleted_before) = (0, Offset::ZERO);
    while go_on(&mut acked, &stop).await {
        let asked = BTreeMap::from([(partition.clone(), Offset(deleted_before.0 + 100))]);
        let answer = admin.delete_records(&asked).await;
        if let Ok(Some(Ok(start))) = answer.as_ref().map(|answer| answer.get(&partition)) {
            (deleted, deleted_before) = (deleted + 1, *start);
        }
    }
    (deleted, deleted_before)
}

/// Consumes the plain topic from the beginning, across all kills, and asserts each number once and in order.
async fn follow(mut consumer: Consumer, stop: Arc<AtomicBool>) -> u64 {
    let mut next = 0;
    while !stop.load(Ordering::Acquire) {
        for record in consumer.poll(Duration::from_millis(100)).await.unwrap() {
            assert_eq!(number(&record), next, "at offset {}", record.offset);
            next += 1;
        }
    }
    next
}

/// Returns all records of a topic's only partition.
async fn read(address: &str, topic: &str) -> Vec<ConsumerRecord> {
    let mut consumer = Consumer::builder(address).build().await.unwrap();
    let partition = TopicPartition::new(topic, 0);
    consumer.assign([partition.clone()]).unwrap();
    consumer.seek_to_beginning(&[]).unwrap();
    let end = consumer.end_offsets(std::slice::from_ref(&partition)).await.unwrap()[&partition];
    let mut found: Vec<ConsumerRecord> = Vec::new();
    while consumer.position(&partition).await.unwrap() < end {
        let records = consumer.poll(testkit::timeout()).await.unwrap();
        assert!(!records.is_empty(), "{topic}: no end after {} records", found.len());
        found.extend(records);
    }
    found
}

fn number(record: &ConsumerRecord) -> u64 {
    let value = record.value.as_ref().unwrap();
    let digits = value.iter().take_while(|byte| byte.is_ascii_digit()).count();
    std::str::from_utf8(&value[..digits]).unwrap().parse().unwrap()
}

/// Asserts that every acknowledged number is stored exactly once, in send order.
fn check_all(topic: &str, acked: &[u64], stored: &[ConsumerRecord]) {
    let numbers: Vec<u64> = stored.iter().map(number).collect();
    if let Some(at) = (1..numbers.len()).find(|at| numbers[at - 1] >= numbers[*at]) {
        let around = |at: usize| (stored[at].offset, numbers[at]);
        let around: Vec<_> = (at.saturating_sub(5)..numbers.len().min(at + 5)).map(around).collect();
        panic!("{topic}: a record is duplicated or out of order: {around:?}");
    }
    let there: HashSet<u64> = numbers.into_iter().collect();
    assert!(acked.iter().all(|number| there.contains(number)), "an acknowledged record is lost");
}

/// Asserts that only a prefix of the log is deleted, and that the rest is complete.
fn check_suffix(acked: &[u64], stored: &[ConsumerRecord], deleted_before: Offset) {
    let first = stored.first().map_or(u64::MAX, number);
    let kept = acked.partition_point(|number| *number < first);
    let all_by_request = deleted_before.0 >= acked.len() as i64;
    assert!(kept < acked.len() || all_by_request, "more was deleted than {deleted_before}");
    check_all("short", &acked[kept..], stored);
}

/// Asserts that each key has its newest acknowledged number, or one that was sent later.
fn check_newest(acked: &[u64], stored: &[ConsumerRecord]) {
    check_all("latest", &[], stored);
    let newest: BTreeMap<u64, u64> =
        stored.iter().map(|record| (number(record) % KEYS, number(record))).collect();
    for key in 0..KEYS {
        let acked = acked.iter().rev().find(|number| *number % KEYS == key);
        assert!(
            acked.is_none_or(|acked| newest.get(&key) >= Some(acked)),
            "key {key}: {acked:?} of {newest:?}"
        );
    }
}

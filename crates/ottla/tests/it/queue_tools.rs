//! The share consumer and the tools for queues, against a running cluster. All but the redrive test also pass on Apache Kafka:
//!
//! `OTTLA_LONG=groups BOOTSTRAP_SERVERS=127.0.0.1:9092 cargo it ottla queue_tools::`

use std::process::Command;
use std::time::{Duration, SystemTime};

use client::share::{AcknowledgeType, AcknowledgementMode, AcquireMode};
use client::{Offset, Producer, Record, ShareConsumer, ShareRecord};
use serde_json::{Value, json};
use testkit::ottla_path;

use crate::console::{Ran, run_with};
use crate::shared::SharedCluster;

/// A topic of one partition, and a share group of the same name that starts at the earliest offset.
struct Queue {
    cluster: SharedCluster,
    name: String,
}

impl Queue {
    fn new(records: &str) -> Self {
        let nanos = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_nanos();
        let queue = Self { cluster: SharedCluster::join(), name: format!("q{nanos}") };
        queue.output("kafka-topics --create --topic NAME --partitions 1");
        queue.output("kafka-configs --alter --group NAME --add-config share.auto.offset.reset=earliest");
        assert_eq!(queue.run("kafka-console-producer --topic NAME --timeout 1000", records).code, 0);
        queue
    }

    /// Runs a tool. `NAME` stands for the topic and the group, in its arguments and its output.
    fn run(&self, line: &str, input: &str) -> Ran {
        let line =
            format!("{} --bootstrap-server {}", line.replace("NAME", &self.name), self.cluster.servers);
        let words: Vec<&str> = line.split(' ').collect();
        let mut ran = run_with(words[0], &words[1..], input);
        (ran.output, ran.errors) =
            (ran.output.replace(&self.name, "NAME"), ran.errors.replace(&self.name, "NAME"));
        ran
    }

    /// The output of a tool that succeeds, with single spaces between its words and no empty lines.
    fn output(&self, line: &str) -> String {
        let ran = self.run(line, "");
        assert_eq!(ran.code, 0, "{line}: {}{}", ran.output, ran.errors);
        let lines = ran.output.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "));
        lines.filter(|line| !line.is_empty()).collect::<Vec<_>>().join("\n")
    }

    fn consume(&self, more: &str) -> String {
        let line = "kafka-console-share-consumer --topic NAME --group NAME --timeout-ms 60000 --formatter-property print.delivery=true";
        self.output(&format!("{line} {more}"))
    }

    /// Runs `ottla queue redrive` for the group, and returns its exit code and JSON result.
    fn redrive(&self, flag: &str) -> (i32, Value) {
        let mut command = Command::new(ottla_path());
        command.args([
            "queue",
            "redrive",
            &self.name,
            flag,
            "-o",
            "json",
            "--bootstrap-server",
            &self.cluster.servers,
        ]);
        let ran = command.output().unwrap();
        let result = serde_json::from_slice(&ran.stdout);
        (
            ran.status.code().unwrap(),
            result.unwrap_or_else(|_| panic!("{}", String::from_utf8_lossy(&ran.stderr))),
        )
    }
}

fn seen(records: &[ShareRecord]) -> Vec<(i64, i16)> {
    records.iter().map(|record| (record.offset.0, record.delivery_count)).collect()
}

#[tokio::test]
async fn each_record_gets_its_own_outcome() {
    let queue = std::thread::spawn(|| Queue::new("a\nb\nc\nd\ne\nf\n")).join().unwrap();
    let options =
        ShareConsumer::builder(&queue.cluster.servers, &queue.name).acquire_mode(AcquireMode::RecordLimit);
    let explicit = options.clone().acknowledgement_mode(AcknowledgementMode::Explicit);
    let mut first = explicit.max_poll_records(4).build().await.unwrap();
    first.subscribe([queue.name.as_str()]).unwrap();
    let mut results = first.acknowledgement_results();
    let records = first.poll(testkit::timeout()).await.unwrap();
    assert_eq!(seen(&records), [(0, 1), (1, 1), (2, 1), (3, 1)]);
    assert!(first.poll(testkit::timeout()).await.is_err(), "nothing is acknowledged yet");
    let outcomes =
        [AcknowledgeType::Accept, AcknowledgeType::Release, AcknowledgeType::Reject, AcknowledgeType::Renew];
    records.iter().zip(outcomes).for_each(|(record, outcome)| first.acknowledge(record, outcome).unwrap());
    assert_eq!(first.commit().await.into_values().collect::<Vec<_>>(), [Ok(())]);
    assert_eq!(results.try_recv().unwrap().offsets, [0, 1, 2, 3].map(Offset));
    assert_eq!(seen(&first.poll(testkit::timeout()).await.unwrap()), [(3, 1)]);

    // A second member acquires the records that the first has not, and then those that the first releases on
    // close.
    let mut second = options.build().await.unwrap();
    second.subscribe([queue.name.as_str()]).unwrap();
    assert_eq!(seen(&second.poll(testkit::timeout()).await.unwrap()), [(1, 2), (4, 1), (5, 1)]);
    first.close().await.unwrap();
    assert_eq!(seen(&second.poll(testkit::timeout()).await.unwrap()), [(3, 2)]);
    assert_eq!(second.commit().await.into_values().collect::<Vec<_>>(), [Ok(())]);
    assert_eq!(seen(&second.poll(Duration::from_millis(200)).await.unwrap()), []);
    second.close().await.unwrap();
}

#[test]
fn a_share_group_is_consumed_described_reset_and_deleted() {
    let queue = Queue::new("a\nb\nc\n");
    assert_eq!(queue.consume("--max-messages 3 --release"), "Delivery:1 a\nDelivery:1 b\nDelivery:1 c");
    assert_eq!(queue.consume("--max-messages 1 --reject"), "Delivery:2 a");
    assert_eq!(queue.consume("--max-messages 1"), "Delivery:3 b");
    let groups = |flags: &str| queue.output(&format!("kafka-share-groups {flags}"));
    assert_eq!(groups("--describe --group NAME"), "GROUP TOPIC PARTITION START-OFFSET LAG\nNAME NAME 0 2 1");
    assert!(groups("--list --state empty").contains("NAME Empty"));
    assert!(queue.output("kafka-groups --list --share").contains("NAME Share share"));
    let configs = queue.output("kafka-configs --describe --entity-type groups");
    assert!(
        configs.contains("Dynamic configs for group NAME are:\nshare.auto.offset.reset=earliest"),
        "{configs}"
    );
    assert!(groups("--describe --group NAME --state").ends_with(" Empty 0"));

    let reset = "--reset-offsets --group NAME --all-topics --to-earliest --execute";
    assert_eq!(groups(reset), "GROUP TOPIC PARTITION NEW-OFFSET\nNAME NAME 0 0");
    assert_eq!(queue.consume("--max-messages 1"), "Delivery:1 a");
    assert_eq!(groups("--delete-offsets --group NAME --topic NAME"), "TOPIC STATUS\nNAME Successful");
    assert_eq!(groups("--describe --group NAME"), "Share group 'NAME' has no offset information.");
    assert!(queue.output("kafka-streams-groups --delete --group NAME").contains("is not a streams group"));
    assert_eq!(
        groups("--delete --group NAME"),
        "Deletion of requested share groups ('NAME') was successful."
    );
    assert!(!groups("--list").contains("NAME"));
}

#[test]
fn the_test_tools_count_every_record() {
    testkit::long_test!(Groups);
    let queue = Queue::new("a\nb\nc\n");
    let line = "kafka-verifiable-share-consumer --topic NAME --group-id NAME-v --offset-reset-strategy earliest --max-messages 3";
    let events: Vec<Value> =
        queue.output(line).lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let names: Vec<_> = events.iter().map(|event| event["name"].as_str().unwrap()).collect();
    assert_eq!(
        names,
        [
            "startup_complete",
            "offset_reset_strategy_set",
            "records_consumed",
            "offsets_acknowledged",
            "shutdown_complete"
        ]
    );
    assert_eq!(
        events[3]["partitions"],
        json!([{"topic": "NAME", "partition": 0, "offsets": [0, 1, 2], "count": 3}])
    );

    let report = queue.output("kafka-share-consumer-perf-test --topic NAME --group NAME --num-records 3 --threads 2 --hide-header --timeout 60000");
    assert_eq!(report.split(", ").nth(5), Some("3"), "{report}");
    let described = queue.output("kafka-share-groups --describe --group NAME");
    assert!(described.ends_with(" 0"), "the lag is not 0: {described}");

    let report = queue.output(
        "kafka-e2e-latency --topic NAME --num-records 5 --producer-acks all --record-size 10 --num-headers 2",
    );
    assert!(report.starts_with("0 ") && report.contains(" ms\nPercentiles: 50th = "), "{report}");
    assert_eq!(queue.output("kafka-get-offsets --topic NAME"), "NAME:0:8");
}

#[test]
fn dead_letters_are_redriven_once() {
    testkit::long_test!(Groups);
    let queue = Queue::new("expired\nread from the log\ncopied\n");
    queue.output("kafka-topics --create --topic dlq.NAME --partitions 1 --config errors.deadletterqueue.group.enable=true");
    queue
        .output("kafka-configs --alter --group NAME --add-config errors.deadletterqueue.topic.name=dlq.NAME");
    queue.consume("--max-messages 2 --reject");
    queue.output(
        "kafka-configs --alter --group NAME --add-config errors.deadletterqueue.copy.record.enable=true",
    );
    queue.consume("--max-messages 1 --reject");
    let letters = "kafka-console-consumer --topic dlq.NAME --partition 0 --offset earliest --max-messages 3 --timeout-ms 60000";
    assert_eq!(queue.output(letters), "null\nnull\ncopied");
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let producer = Producer::builder(&queue.cluster.servers).build().await.unwrap();
        let foreign = Record::new(format!("dlq.{}", queue.name))
            .value("other")
            .header("__dlq.errors.group", "another group");
        producer.send(foreign).await.unwrap().await.unwrap();
    });
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("delete.json");
    std::fs::write(
        &file,
        json!({"version": 1, "partitions": [{"topic": queue.name, "partition": 0, "offset": 1}]}).to_string(),
    )
    .unwrap();
    queue.output(&format!("kafka-delete-records --offset-json-file {}", file.display()));

    let outcome = |flag| {
        let (code, result) = queue.redrive(flag);
        let failed: Vec<_> =
            result["failed"].as_array().unwrap().iter().map(|letter| letter["offset"].clone()).collect();
        (code, result["records"].clone(), failed, queue.output("kafka-get-offsets --topic NAME"))
    };
    assert_eq!(outcome("--dry-run"), (1, json!(2), vec![json!(0)], "NAME:0:3".to_owned()));
    assert_eq!(outcome("--yes"), (1, json!(2), vec![json!(0)], "NAME:0:5".to_owned()));
    assert_eq!(outcome("--yes"), (0, json!(0), vec![], "NAME:0:5".to_owned()));
    let again = queue.consume("--max-messages 2 --formatter-property print.headers=true");
    assert_eq!(again, "Delivery:1 NO_HEADERS read from the log\nDelivery:1 NO_HEADERS copied");
}

#[test]
fn a_redrive_takes_no_record_of_a_later_topic_with_the_same_name() {
    let queue = Queue::new("old\n");
    queue.output("kafka-topics --create --topic dlq.NAME --config errors.deadletterqueue.group.enable=true");
    queue
        .output("kafka-configs --alter --group NAME --add-config errors.deadletterqueue.topic.name=dlq.NAME");
    queue.consume("--max-messages 1 --reject");
    queue.output("kafka-console-consumer --topic dlq.NAME --partition 0 --offset earliest --max-messages 1 --timeout-ms 60000");
    queue.output("kafka-topics --delete --topic NAME");
    queue.output("kafka-topics --create --topic NAME");
    assert_eq!(queue.run("kafka-console-producer --topic NAME", "new\n").code, 0);
    let (code, result) = queue.redrive("--yes");
    assert_eq!((code, &result["records"]), (1, &json!(0)), "{result}");
}

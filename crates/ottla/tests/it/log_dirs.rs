//! Several log directories: placement, the failure of one, and a start without it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use base::error_code::ErrorCode;
use base::ids::NodeId;
use client::admin::{LogDirDescription, NewTopic};
use client::{Admin, ClientOptions, OffsetSpec, Producer, Record, TopicPartition};
use testkit::{Cluster, Deadline, eventually_async};

use crate::first_light::read_topic;

const PARTITIONS: i32 = 4;

/// Starts a node with the log directories `first`, which holds the metadata log, and `second`.
fn start(settings: &[&str]) -> Cluster {
    // Frequent checkpoints detect a failed directory quickly.
    let node =
        Cluster::standalone(&["log.flush.offset.checkpoint.interval.ms=50", "log.initial.task.delay.ms=50"]);
    let dirs = format!("log.dirs={},{}", node.path("first").display(), node.path("second").display());
    node.with(&dirs).with(&settings.join("\n")).started()
}

/// Makes a directory fail by replacing it with a regular file.
fn break_dir(dir: &Path) {
    std::fs::rename(dir, dir.with_extension("away")).unwrap();
    std::fs::write(dir, "").unwrap();
}

fn mend_dir(dir: &Path) {
    std::fs::remove_file(dir).unwrap();
    std::fs::rename(dir.with_extension("away"), dir).unwrap();
}

async fn admin(node: &Cluster) -> Admin {
    Admin::connect(ClientOptions::new(node.servers())).await.unwrap()
}

async fn described(admin: &Admin, dir: &Path) -> LogDirDescription {
    let dirs = admin.describe_log_dirs(NodeId(1)).await.unwrap();
    dirs.into_iter().find(|found| Path::new(&found.path) == dir).expect("it is listed")
}

fn indexes(dir: &LogDirDescription) -> BTreeSet<i32> {
    dir.partitions.iter().map(|row| row.partition.partition.0).collect()
}

async fn send(node: &Cluster, index: i32) -> Result<i64, client::Error> {
    let mut options = Producer::builder(node.servers());
    for (name, value) in
        [("delivery.timeout.ms", "2000"), ("max.block.ms", "2000"), ("request.timeout.ms", "1000")]
    {
        assert!(options.set(name, value).unwrap(), "{name}");
    }
    let producer = options.build().await.unwrap();
    let record = Record::new("t").partition(index).value("x");
    producer.send(record).await?.await.map(|delivery| delivery.offset.0)
}

async fn leaders(admin: &Admin) -> BTreeMap<i32, Option<NodeId>> {
    let topic = admin.describe_topics(&["t".into()]).await.unwrap().remove(0).unwrap();
    for partition in &topic.partitions {
        assert_eq!(partition.offline_replicas.is_empty(), partition.leader.is_some(), "{partition:?}");
    }
    topic.partitions.iter().map(|partition| (partition.index.0, partition.leader)).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_directory_fails_and_the_other_serves() {
    testkit::long_test!(Storage);
    let mut node = start(&[]);
    let client = admin(&node).await;
    client.create_topics(&[NewTopic::new("t").partitions(PARTITIONS)], false).await.unwrap();
    let [first, second] =
        [described(&client, &node.path("first")).await, described(&client, &node.path("second")).await];
    assert_eq!(
        (first.partitions.len(), second.partitions.len()),
        (2, 2),
        "the partitions are spread over both directories"
    );
    for index in 0..PARTITIONS {
        assert_eq!(send(&node, index).await.unwrap(), 0);
    }

    break_dir(&node.path("second"));
    let observe = async || leaders(&client).await;
    eventually_async("a partition goes offline", observe, |leaders| leaders.values().any(Option::is_none))
        .await;
    check_broken(&node, &client, &indexes(&second)).await;
    node.kill(1);

    // The directory is still missing at the next start.
    node.start(&[1]);
    let client = admin(&node).await;
    check_broken(&node, &client, &indexes(&second)).await;
    client.create_topics(&[NewTopic::new("u").partitions(3)], false).await.unwrap();
    assert_eq!(
        described(&client, &node.path("first")).await.partitions.len(),
        5,
        "new partitions go to the online directory"
    );
    assert!(node.stop(1));
    assert!(node.path("first").join(".kafka_cleanshutdown").exists());

    mend_dir(&node.path("second"));
    node.start(&[1]);
    let client = admin(&node).await;
    assert_eq!(indexes(&described(&client, &node.path("second")).await), indexes(&second));
    assert!(leaders(&client).await.values().all(Option::is_some));
    for index in 0..PARTITIONS {
        let expect = if indexes(&second).contains(&index) { 1 } else { 3 };
        assert_eq!(send(&node, index).await.unwrap(), expect, "partition {index}");
    }
    assert!(node.stop(1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sole_replicas_of_a_removed_directory_stay_offline_until_it_returns_or_is_replaced() {
    let mut node = Cluster::combined(1);
    let set_dirs = |node: &Cluster, names: &[&str]| {
        let paths: Vec<_> = names.iter().map(|name| node.path(name).display().to_string()).collect();
        node.set(1, &format!("log.dirs={}", paths.join(",")));
    };
    set_dirs(&node, &["first", "second"]);
    node.format(1);
    node.start(&[1]);
    admin(&node).await.create_topics(&[NewTopic::new("t").partitions(2)], false).await.unwrap();
    let append = async |node: &Cluster, index: i32| {
        let producer = Producer::builder(node.servers()).build().await.unwrap();
        producer.send(Record::new("t").partition(index).value("x")).await.unwrap().await.unwrap().offset.0
    };
    assert_eq!([append(&node, 0).await, append(&node, 1).await], [0, 0]);
    let removed = i32::from(node.path("second/t-1").exists());
    assert!(node.stop(1));

    set_dirs(&node, &["first"]);
    for offset in [1, 2] {
        node.start(&[1]);
        assert_eq!(append(&node, 1 - removed).await, offset);
        assert_eq!(leaders(&admin(&node).await).await[&removed], None);
        assert!(!testkit::ottla(&format!("status -b {}", node.servers())).0);
        node.kill(1);
    }

    set_dirs(&node, &["first", "second"]);
    node.start(&[1]);
    assert_eq!(append(&node, removed).await, 1);
    assert!(node.stop(1));

    set_dirs(&node, &["first", "third"]);
    node.format_flags = "--ignore-formatted";
    node.format(1);
    node.start(&[1]);
    assert_eq!(append(&node, removed).await, 0);
}

/// Asserts that the second directory's partitions are offline and the first one's accept records.
async fn check_broken(node: &Cluster, client: &Admin, lost: &BTreeSet<i32>) {
    let broken = described(client, &node.path("second")).await;
    assert_eq!((broken.error, broken.partitions.len()), (ErrorCode::KAFKA_STORAGE_ERROR, 0));
    assert_eq!(described(client, &node.path("first")).await.error, ErrorCode::NONE);
    let leaders = leaders(client).await;
    for index in 0..PARTITIONS {
        let (is_lost, sent) = (lost.contains(&index), send(node, index).await);
        assert_eq!(
            (leaders[&index].is_none(), sent.is_err()),
            (is_lost, is_lost),
            "partition {index}: {sent:?}"
        );
        if !is_lost {
            let asked = [(TopicPartition::new("t", index), OffsetSpec::Latest)];
            assert!(client.list_offsets(&asked).await.unwrap().values().all(Result::is_ok));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_metadata_directory_takes_the_node_with_it() {
    let node = start(&[]);
    break_dir(&node.path("first"));
    let said = node.process(1).await_failure();
    let sentence = format!(
        "the log directory {} has failed, and with it the log __cluster_metadata-0",
        node.path("first").display()
    );
    assert!(said.contains(&sentence), "{said}");
    let said = node.refusal(1);
    assert!(said.contains("holds the metadata log"), "{said}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_metadata_log_may_lie_apart() {
    let mut node = start(&["metadata.log.dir=apart"]);
    for round in 0..2 {
        if round > 0 {
            node.start(&[1]);
        }
        let client = admin(&node).await;
        if round == 0 {
            client.create_topics(&[NewTopic::new("t").partitions(PARTITIONS)], false).await.unwrap();
        }
        assert_eq!(send(&node, 0).await.unwrap(), round, "the earlier records are kept");
        let described = client.describe_log_dirs(NodeId(1)).await.unwrap();
        assert_eq!(described.len(), 2, "the metadata directory is not a log directory: {described:?}");
        node.stop(1);
    }
    assert!(node.path("apart").join("__cluster_metadata-0").exists());
    assert!(!node.path("first").join("__cluster_metadata-0").exists());
}

/// Apache Kafka's cleaner stops if two directories list a partition.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_moved_replica_leaves_the_cleaner_checkpoint_of_its_source() {
    let settings = [
        "log.flush.offset.checkpoint.interval.ms=3600000",
        "log.initial.task.delay.ms=3600000",
        "log.cleanup.policy=compact",
        "log.roll.ms=20",
        "log.cleaner.backoff.ms=20",
    ];
    let mut node = start(&settings);
    let client = admin(&node).await;
    client.create_topics(&[NewTopic::new("t").partitions(1)], false).await.unwrap();
    let producer = Producer::builder(node.servers()).build().await.unwrap();
    producer.send(Record::new("t").key("k").value("v")).await.unwrap().await.unwrap();
    let (source, target) =
        if node.path("first").join("t-0").exists() { ("first", "second") } else { ("second", "first") };
    let checkpoint = node.path(source).join("cleaner-offset-checkpoint");
    let is_listed = || std::fs::read_to_string(&checkpoint).is_ok_and(|text| text.contains("\nt 0 "));
    let write = async || {
        producer.send(Record::new("t").key("k").value("v")).await.unwrap().await.unwrap();
        is_listed()
    };
    eventually_async("the log is compacted", write, |is_listed| *is_listed).await;
    let replica = (TopicPartition::new("t", 0), node.path(target).display().to_string());
    assert_eq!(client.alter_replica_log_dirs(NodeId(1), &[replica]).await.unwrap()[0].1, ErrorCode::NONE);
    eventually_async("the entry is gone", async || is_listed(), |is_listed| !is_listed).await;
    assert!(node.stop(1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_is_moved_while_it_is_written() {
    let mut node = start(&[]);
    let client = admin(&node).await;
    client.create_topics(&[NewTopic::new("t").partitions(1)], false).await.unwrap();
    let producer = Producer::builder(node.servers()).idempotence(true).build().await.unwrap();
    let (moved_to, other) = ("second", "first");
    let move_to = async |name: &str| {
        let replica = (TopicPartition::new("t", 0), node.path(name).display().to_string());
        client.alter_replica_log_dirs(NodeId(1), &[replica]).await.unwrap().remove(0).1
    };
    assert_eq!(move_to("third").await, ErrorCode::LOG_DIR_NOT_FOUND);
    let deadline = Deadline::start();
    let mut next = 0i64;
    for target in [moved_to, other, moved_to] {
        assert_eq!(move_to(target).await, ErrorCode::NONE);
        let mut arrived = false;
        while !arrived {
            assert!(!deadline.has_passed(), "the replica did not move");
            let record = Record::new("t").partition(0).value(next.to_string());
            assert_eq!(producer.send(record).await.unwrap().await.unwrap().offset.0, next);
            next += 1;
            let found = described(&client, &node.path(target)).await;
            arrived = found.partitions.iter().any(|row| !row.is_future);
        }
    }
    assert!(described(&client, &node.path(other)).await.partitions.is_empty());
    assert!(node.path(moved_to).join("t-0").exists() && !node.path(other).join("t-0").exists());
    let expect: Vec<String> = (0..next).map(|offset| offset.to_string()).collect();
    assert_eq!(read_topic(node.servers(), "t", expect.len()).await, expect);
    node.kill(1);
    node.start(&[1]);
    assert_eq!(read_topic(node.servers(), "t", expect.len()).await, expect);
    assert_eq!(described(&admin(&node).await, &node.path(moved_to)).await.partitions.len(), 1);
    assert!(node.stop(1));
}

//! Every failure reaches the application or the log, once.

use std::sync::mpsc;
use std::time::Duration;

use base::error_code::ErrorCode;
use base::ids::Offset;
use client::admin::NewTopic;
use client::{
    AutoOffsetReset, Consumer, Error, IsolationLevel, Membership, Producer, Record, ShareConsumer,
    TopicPartition, TransactionError,
};
use testkit::eventually_async;

use crate::changing_cluster::ChangingCluster;
use crate::logs;
use crate::node::{Node, read, values};

/// Starts a node with a topic `t` that rejects [`too_large`] records.
async fn node() -> Option<Node> {
    let node = Node::start()?;
    node.create(NewTopic::new("t").partitions(4).config("max.message.bytes", "500")).await;
    Some(node)
}

fn too_large() -> Record {
    Record::new("t").value(vec![b'x'; 1000])
}

/// Returns the number of records that the log reports as lost.
fn logged_as_lost() -> usize {
    let count = |line: &String| line.split_once("records=")?.1.split(' ').next()?.parse::<usize>().ok();
    logs::lines_with("records were not delivered").iter().map(|line| count(line).unwrap()).sum()
}

#[track_caller]
fn assert_lost(result: Result<(), Error>, count: usize) {
    let error = result.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::MESSAGE_TOO_LARGE));
    assert!(error.to_string().starts_with(&format!("{count} record(s) were not delivered.")), "{error}");
    assert_eq!(logged_as_lost(), count);
    logs::capture();
}

#[tokio::test]
async fn close_reports_the_records_whose_delivery_was_dropped() {
    testkit::long_test!(Clients);
    let Some(node) = node().await else { return };
    logs::capture();
    let producer = Producer::builder(node.address()).build().await.unwrap();
    // The batches are split, with valid records and kept deliveries among the dropped ones.
    let mut kept = Vec::new();
    for _ in 0..10 {
        producer.send(too_large()).await.unwrap();
        producer.send(Record::new("t").value("valid")).await.unwrap();
        kept.push(producer.send(too_large()).await.unwrap());
    }
    producer.flush().await;
    assert_eq!(logged_as_lost(), 10);
    assert_lost(producer.close().await, 10);
    drop(kept);
    assert_eq!(logged_as_lost(), 10, "deliveries that are dropped after close");
}

#[tokio::test]
async fn a_failure_is_reported_once() {
    let Some(node) = node().await else { return };
    logs::capture();
    let producer = Producer::builder(node.address()).build().await.unwrap();
    let (sender, results) = mpsc::channel();
    producer.send_then(too_large(), move |result| sender.send(result).unwrap()).await.unwrap();
    producer.send(too_large()).await.unwrap().await.unwrap_err();
    let (awaited_later, dropped_later) = (producer.send(too_large()).await, producer.send(too_large()).await);
    assert_eq!((producer.try_flush().await, logged_as_lost()), (Ok(()), 0));
    results.try_recv().unwrap().unwrap_err();
    awaited_later.unwrap().await.unwrap_err();

    drop(dropped_later);
    assert_lost(producer.try_flush().await, 1);
    // A timeout polls the delivery before it drops it.
    let delivery = producer.send(too_large()).await.unwrap();
    tokio::select! {
        biased;
        _ = delivery => panic!("the sender has not run"),
        () = std::future::ready(()) => {}
    }
    assert_lost(producer.clone().try_flush().await, 1);
    assert_eq!((producer.close().await, logged_as_lost()), (Ok(()), 0));
}

#[tokio::test]
async fn a_panicking_callback_stops_neither_a_producer_nor_a_transaction() {
    let Some(node) = node().await else { return };
    logs::capture();
    let producer = Producer::builder(node.address()).build().await.unwrap();
    let valid = |value: &'static str| Record::new("t").partition(0).value(value);
    producer.send_then(valid("a"), |_| panic!("callback")).await.unwrap();
    producer.send(valid("b")).await.unwrap().await.unwrap();
    producer.send_then(too_large(), |result| drop(result.unwrap())).await.unwrap();
    producer.send(valid("c")).await.unwrap().await.unwrap();
    producer.flush().await;
    assert_eq!(logs::lines_with("callback panicked").len(), 2);
    assert_lost(producer.close().await, 1);

    // With one record in each batch, the later ones are still queued when the callback panics.
    let mut producer = Producer::builder(node.address()).batch_size(1).transactional("p").await.unwrap();
    let mut transaction = producer.begin().await.unwrap();
    transaction.send_then(valid("aborted"), |_| panic!("callback")).await.unwrap();
    transaction.send_then(too_large().partition(0), |_| panic!("callback")).await.unwrap();
    let committed = transaction.commit().await;
    assert!(matches!(committed, Err(TransactionError::Abortable(_))), "{committed:?}");
    let mut transaction = producer.begin().await.unwrap();
    transaction.send_then(valid("d"), |_| panic!("callback")).await.unwrap();
    transaction.send(valid("e")).await.unwrap();
    transaction.commit().await.unwrap();
    assert_eq!((producer.close().await, logged_as_lost()), (Ok(()), 0));

    let options = Consumer::builder(node.address()).isolation_level(IsolationLevel::ReadCommitted);
    let mut consumer = options.auto_offset_reset(AutoOffsetReset::Earliest).build().await.unwrap();
    consumer.assign([TopicPartition::new("t", 0)]).unwrap();
    assert_eq!(read(&mut consumer, 5).await, ["a", "b", "c", "d", "e"]);
}

#[test]
fn a_program_that_ends_without_close_logs_its_unsent_records() {
    for (is_flushed, warnings, lost) in [(false, 1, 100), (true, 0, 0)] {
        logs::capture();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let cluster = ChangingCluster::start().await;
            let producer =
                Producer::builder(&cluster.address()).linger(Duration::from_secs(60)).build().await.unwrap();
            for _ in 0..100 {
                producer.send(Record::new("t")).await.unwrap();
            }
            if is_flushed {
                producer.flush().await;
            }
        });
        drop(runtime);
        assert_eq!(
            (logs::lines_with("dropped with unsent records").len(), logged_as_lost()),
            (warnings, lost)
        );
    }
}

/// Returns a consumer with a position to commit.
async fn positioned(cluster: &ChangingCluster, commit_error: ErrorCode) -> Consumer {
    cluster.recreate(100, &values("v", 3));
    cluster.state().commit_error = commit_error;
    let mut options = Consumer::builder(&cluster.address()).group_id("g");
    options.group.auto_commit_interval = Duration::from_millis(50);
    let (mut consumer, partition) = (options.build().await.unwrap(), TopicPartition::new("t", 0));
    consumer.assign([partition.clone()]).unwrap();
    consumer.seek(&partition, Offset(3)).unwrap();
    consumer
}

#[tokio::test]
async fn a_failed_auto_commit_is_logged_and_fails_close() {
    logs::capture();
    let cluster = ChangingCluster::start().await;
    let mut consumer = positioned(&cluster, ErrorCode::GROUP_AUTHORIZATION_FAILED).await;
    let poll = async || {
        consumer.poll(Duration::from_millis(10)).await.map(|_| logs::lines_with("auto-commit failed"))
    };
    eventually_async("a failure is logged", poll, |lines| *lines != Ok(Vec::new())).await.unwrap();
    assert_eq!(consumer.close().await.unwrap_err().code(), Some(ErrorCode::GROUP_AUTHORIZATION_FAILED));

    let consumer = positioned(&cluster, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS).await;
    let closed = consumer.close_with(Membership::Default, Duration::from_millis(200)).await;
    assert!(matches!(closed, Err(Error::TimedOut(_))), "{closed:?}");

    logs::capture();
    assert_eq!(positioned(&cluster, ErrorCode::UNKNOWN_MEMBER_ID).await.close().await, Ok(()));
    assert_eq!(logs::lines_with("auto-commit failed").len(), 1);
}

#[tokio::test]
async fn every_commit_callback_is_called_despite_a_panic_or_a_drop() {
    let cluster = ChangingCluster::start().await;
    let consumer = positioned(&cluster, ErrorCode::NONE).await;
    consumer.commit_async(consumer.consumed(), |_| panic!("callback")).unwrap();
    assert_eq!(consumer.commit().await, Ok(()));
    let (sender, result) = tokio::sync::oneshot::channel();
    consumer.commit_async(consumer.consumed(), move |result| sender.send(result).unwrap()).unwrap();
    drop(consumer);
    assert_eq!(result.await, Ok(Err(Error::Closed)));
}

#[tokio::test]
async fn lost_share_acknowledgements_reach_close_or_the_log() {
    let Some(node) = Node::start() else { return };
    let producer = Producer::builder(node.address()).build().await.unwrap();
    let holding_records = async |topic: &str| {
        node.create_with(topic, 1, &[]).await;
        let mut consumer = ShareConsumer::builder(node.address(), topic).build().await.unwrap();
        consumer.subscribe([topic]).unwrap();
        let poll = async || {
            producer.send(Record::new(topic)).await.unwrap().await.unwrap();
            consumer.poll(Duration::from_millis(100)).await.unwrap().len()
        };
        eventually_async("records are acquired", poll, |count| *count > 0).await;
        consumer
    };
    logs::capture();
    let mut consumer = holding_records("closed").await;
    node.recreate("closed", 1, &[]);
    consumer.commit_async();
    consumer.close().await.unwrap_err();
    assert_eq!(logs::lines_with("share consumer was dropped").len(), 0);
    let mut consumer = holding_records("dropped").await;
    consumer.commit_async();
    drop(consumer);
    assert_eq!(logs::lines_with("share consumer was dropped").len(), 1);
}

#[tokio::test]
async fn a_consumer_that_has_left_its_group_commits_no_transaction() {
    testkit::long_test!(Transactions);
    let Some(node) = Node::start() else { return };
    node.create_with("in", 1, &crate::node::values("v", 1)).await;
    for (group, protocol) in
        [("classic", client::GroupProtocol::Classic), ("new", client::GroupProtocol::Consumer)]
    {
        let mut options = Consumer::builder(node.address()).group_id(group).auto_commit(false);
        (options.group.protocol, options.group.max_poll_interval) = (protocol, Duration::from_secs(2));
        let mut consumer =
            options.auto_offset_reset(client::AutoOffsetReset::Earliest).build().await.unwrap();
        consumer.subscribe(["in"]).unwrap();
        crate::node::read(&mut consumer, 1).await;
        let offsets = consumer.consumed();
        while !consumer.group_metadata().unwrap().member_id.is_empty() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        let mut producer = Producer::builder(node.address()).transactional(group).await.unwrap();
        let mut transaction = producer.begin().await.unwrap();
        let sent = transaction.send_offsets(offsets, &consumer.group_metadata().unwrap()).await;
        assert!(matches!(sent, Err(client::TransactionError::Abortable(_))), "{group}: {sent:?}");
    }
}

#[test]
fn a_consumer_that_is_dropped_as_its_program_ends_leaves_its_group_without_a_commit() {
    use client::GroupProtocol;
    use tokio::runtime::Builder;
    let Some(node) = Node::start() else { return };
    let observer = Builder::new_current_thread().enable_all().build().unwrap();
    observer.block_on(node.create_with("t", 1, &values("v", 1)));
    for (group, protocol, mut runtime) in [
        ("a", GroupProtocol::Classic, Builder::new_multi_thread()),
        ("b", GroupProtocol::Consumer, Builder::new_multi_thread()),
        ("c", GroupProtocol::Consumer, Builder::new_current_thread()),
    ] {
        let options = Consumer::builder(node.address()).group_id(group).group_protocol(protocol);
        runtime.enable_all().build().unwrap().block_on(async {
            let mut consumer =
                options.clone().auto_offset_reset(AutoOffsetReset::Earliest).build().await.unwrap();
            consumer.subscribe(["t"]).unwrap();
            read(&mut consumer, 1).await;
        });
        observer.block_on(async {
            let committed =
                options.build().await.unwrap().committed(&[TopicPartition::new("t", 0)]).await.unwrap();
            assert!(committed.values().flatten().all(|next| next.offset == Offset(0)), "{committed:?}");
            // Only a group without members can be deleted.
            assert_eq!(node.admin().await.delete_consumer_groups(&[group]).await.remove(group), Some(Ok(())));
        });
    }
}

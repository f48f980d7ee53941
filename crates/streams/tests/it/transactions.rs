//! Error paths of the transactional producer, on which exactly-once processing rests.

use std::time::Duration;

use client::{
    AutoOffsetReset, Consumer, ConsumerRecord, Producer, ProducerOptions, Record, TransactionError,
};

use crate::node::Node;

fn record(value: &str) -> Record {
    Record::new("out").value(value.to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_complete_transactions_commit() {
    let Some(node) = Node::start() else { return };
    node.create(&[("out", 1)]).await;
    let options = ProducerOptions { linger: Duration::ZERO, ..ProducerOptions::new(&node.address()) };
    let mut producer = options.transactional("t").await.unwrap();
    producer.begin().await.unwrap().commit().await.expect("an empty transaction commits");

    let mut transaction = producer.begin().await.unwrap();
    transaction.send(record("debit")).await.unwrap();
    transaction.send(record(&"x".repeat(2_000_000))).await.unwrap_err();
    assert!(matches!(transaction.commit().await, Err(TransactionError::Abortable(_))));
    transaction.abort().await.unwrap();
    transaction.send(record("stray")).await.unwrap_err();
    transaction.commit().await.unwrap_err();

    let mut transaction = producer.begin().await.unwrap();
    transaction.send(record("last")).await.unwrap();
    transaction.commit().await.unwrap();
    assert_eq!(node.values_until("out", "last").await, ["last"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn process_survives_a_permanent_error_and_cancellation_at_every_await() {
    testkit::long_test!(Streams);
    let Some(node) = Node::start() else { return };
    node.create(&[("in", 1), ("out", 1)]).await;
    let values: Vec<_> = (0..100).map(|n| n.to_string()).collect();
    node.write("in", values.iter().map(|value| (String::new(), value.clone()))).await;
    let options = Consumer::builder(&node.address()).group_id("g").auto_commit(false).max_poll_records(5);
    let mut consumer = options.auto_offset_reset(AutoOffsetReset::Earliest).build().await.unwrap();
    consumer.subscribe(["in"]).unwrap();
    let mut producer = Producer::builder(&node.address()).transactional("t").await.unwrap();
    let oversized =
        producer.process(&mut consumer, Duration::from_secs(30), |_| vec![record(&"x".repeat(2_000_000))]);
    assert!(matches!(oversized.await, Err(TransactionError::Abortable(_))));

    let copy = |input: &ConsumerRecord| vec![Record::new("out").value(input.value.clone().unwrap())];
    for mut polls in (1..12).cycle().take(33) {
        let mut call = std::pin::pin!(producer.process(&mut consumer, Duration::from_millis(200), copy));
        std::future::poll_fn(|context| {
            polls -= 1;
            let result = call.as_mut().poll(context).map(|result| {
                result.unwrap();
            });
            if polls == 0 { std::task::Poll::Ready(()) } else { result }
        })
        .await;
    }
    while producer.process(&mut consumer, Duration::from_secs(2), copy).await.unwrap() > 0 {}
    assert_eq!(node.values_until("out", "99").await, values);
}

//! Records written before a shutdown are readable after a restart.

use client::{Consumer, Producer, Record};
use testkit::Cluster;

#[tokio::test]
async fn what_was_written_is_read_before_and_after_a_restart() {
    let mut node = Cluster::standalone(&[]).started();
    let producer = Producer::builder(node.servers()).build().await.unwrap();
    let mut deliveries = Vec::new();
    for index in 0..1000 {
        let record = Record::new("greetings").key(format!("{index}")).value(format!("hello {index}"));
        deliveries.push(producer.send(record).await.unwrap());
    }
    for (index, delivery) in deliveries.into_iter().enumerate() {
        assert_eq!(delivery.await.unwrap().offset.0, index as i64);
    }
    producer.close().await.unwrap();
    assert_eq!(read(node.servers(), 1000).await.len(), 1000);
    assert!(node.stop(1), "SIGTERM is a clean stop");
    assert!(node.dir(1).join(".kafka_cleanshutdown").exists());

    node.start(&[1]);
    let values = read(node.servers(), 1000).await;
    let expect: Vec<_> = (0..1000).map(|index| format!("hello {index}")).collect();
    assert_eq!(values, expect);
}

/// Returns the first `count` values of the topic `greetings`.
pub async fn read(address: &str, count: usize) -> Vec<String> {
    read_topic(address, "greetings", count).await
}

/// Returns the first `count` values of a topic.
pub async fn read_topic(address: &str, topic: &str, count: usize) -> Vec<String> {
    let mut consumer = Consumer::builder(address).build().await.unwrap();
    let partitions = consumer.partitions_of(topic).await.unwrap();
    consumer.assign(partitions).unwrap();
    consumer.seek_to_beginning(&[]).unwrap();
    let mut values = Vec::new();
    while values.len() < count {
        let records = consumer.poll(testkit::timeout()).await.unwrap();
        assert!(!records.is_empty(), "{} of {count} records arrived", values.len());
        for record in records {
            values.push(String::from_utf8(record.value.unwrap().to_vec()).unwrap());
        }
    }
    values
}

//! Unusual options and arguments.

use std::time::Duration;

use base::ids::Offset;
use client::{ClientOptions, Consumer, Membership, Producer, Record, Secured, ShareConsumer, TopicPartition};
use wire::compress::Compression;

use crate::changing_cluster::ChangingCluster;
use crate::node::{read, values};

#[test]
fn a_compression_level_applies_only_to_its_own_codec() {
    let (gzip, zstd) = (("compression.gzip.level", "9"), ("compression.zstd.level", "7"));
    let codec = |name| ("compression.type", name);
    for (settings, expected) in [
        (vec![gzip], Compression::None),
        (vec![codec("none"), gzip], Compression::None),
        (vec![codec("snappy"), gzip], Compression::Snappy),
        (vec![gzip, codec("gzip"), zstd], Compression::Gzip(9)),
        (vec![gzip, zstd, codec("gzip")], Compression::Gzip(9)),
        (vec![gzip, codec("zstd")], Compression::Zstd(3)),
    ] {
        let mut options = Secured::from(Producer::builder("h:1"));
        settings.iter().for_each(|(name, value)| assert_eq!(options.set(name, value), Ok(true)));
        assert_eq!(options.compression, expected, "{settings:?}");
    }
    let mut options = Producer::builder("h:1");
    for (name, value) in [codec("snappy"), gzip] {
        assert_eq!(options.set(name, value), Ok(true));
    }
    assert_eq!(options.compression, Compression::Snappy);
}

#[tokio::test]
async fn a_partition_that_is_assigned_twice_keeps_its_position() {
    let cluster = ChangingCluster::start().await;
    let mut consumer = Consumer::builder(&cluster.address()).build().await.unwrap();
    let partition = TopicPartition::new("t", 0);
    cluster.recreate(100, &values("v", 10));
    consumer.assign([partition.clone()]).unwrap();
    consumer.seek(&partition, Offset(7)).unwrap();
    consumer.assign([partition.clone(), partition.clone()]).unwrap();
    assert_eq!(consumer.position(&partition).await, Ok(Offset(7)));
}

#[tokio::test]
async fn the_longest_duration_means_no_limit() {
    const MAX: Duration = Duration::MAX;
    let cluster = ChangingCluster::start().await;
    cluster.recreate(100, &values("v", 3));
    let client = ClientOptions {
        request_timeout: MAX,
        api_timeout: MAX,
        connect_timeout: MAX,
        reconnect_backoff_max: MAX,
        retry_backoff_max: MAX,
        metadata_max_age: MAX,
        ..ClientOptions::new(&cluster.address())
    };
    let mut options = Secured::from(client.clone()).producer();
    (options.linger, options.max_block, options.delivery_timeout, options.request_timeout) =
        (MAX, MAX, MAX, MAX);
    let producer = options.build().await.unwrap();
    let delivery = producer.send(Record::new("t")).await.unwrap();
    tokio::task::yield_now().await;
    producer.close().await.unwrap();
    delivery.await.unwrap();

    let mut options = Secured::from(client.clone()).consumer().options.group_id("g");
    (options.fetch_max_wait, options.group.max_poll_interval, options.group.auto_commit_interval) =
        (MAX, MAX, MAX);
    let mut consumer = options.build().await.unwrap();
    consumer.assign(consumer.partitions_of("t").await.unwrap()).unwrap();
    consumer.seek_to_beginning(&[]).unwrap();
    read(&mut consumer, 3).await;
    consumer.close_with(Membership::Default, MAX).await.unwrap();
    assert_eq!(cluster.state().committed, [3]);

    let mut options = ShareConsumer::builder("", "g");
    options.client = client;
    options.build().await.unwrap().close().await.unwrap();
}

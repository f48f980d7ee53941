//! A consumer never moves past a batch that it cannot read.

use base::ids::Offset;
use bytes::Bytes;
use client::{Consumer, Error, TopicPartition};

use crate::changing_cluster::{ChangingCluster, batch};
use crate::node::read;

/// Serves `damaged` at offsets 1 to 3 between valid records, and checks that the consumer stops at `stop`.
async fn check_stops(damaged: Vec<u8>, check_crcs: bool, stop: usize) {
    let cluster = ChangingCluster::start().await;
    cluster.state().log = vec![(batch(0, &["a"]), 1), (Bytes::from(damaged), 4), (batch(4, &["e"]), 5)];
    let mut options = Consumer::builder(&cluster.address());
    options.check_crcs = check_crcs;
    let (mut consumer, partition) = (options.build().await.unwrap(), TopicPartition::new("t", 0));
    consumer.assign([partition.clone()]).unwrap();
    consumer.seek(&partition, Offset(0)).unwrap();
    assert_eq!(read(&mut consumer, stop).await, ["a", "b"][..stop]);
    for _ in 0..3 {
        let polled = consumer.poll(testkit::timeout()).await;
        assert!(matches!(polled, Err(Error::Corrupt(_))), "{polled:?}");
        assert_eq!(consumer.position(&partition).await, Ok(Offset(stop as i64)));
    }
    consumer.seek(&partition, Offset(4)).unwrap();
    assert_eq!(read(&mut consumer, 1).await, ["e"]);
}

#[tokio::test]
async fn a_damaged_header_does_not_hide_its_batch() {
    let mut control = batch(1, &["b", "c", "d"]).to_vec();
    // The control flag in the attributes.
    control[22] ^= 0x20;
    check_stops(control, true, 1).await;
}

#[tokio::test]
async fn later_polls_do_not_skip_a_malformed_record() {
    let mut bytes = batch(1, &["b", "c", "d"]).to_vec();
    // The length of the second record becomes negative.
    bytes[batch(1, &["b"]).len()] = 3;
    check_stops(bytes, false, 2).await;
}

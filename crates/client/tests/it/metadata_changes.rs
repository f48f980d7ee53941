//! A producer while leaders, topic IDs and partitions change.

use std::time::Duration;

use base::error_code::ErrorCode;
use client::{Error, Producer, ProducerOptions, Record, TopicPartition};
use testkit::eventually_async;
use wire::batch::Batch;
use wire::compress::Decompressors;
use wire::record::Records;

use crate::changing_cluster::{ChangingCluster, State};

/// Sends `b` and `c`, with `change` in between, while `b` is in flight and about to fail with `error`.
/// Returns the accepted values with their sequence numbers.
async fn send_across(
    configure: impl FnOnce(&mut ProducerOptions),
    error: ErrorCode,
    change: impl FnOnce(&mut State),
) -> Vec<(String, i32)> {
    let cluster = ChangingCluster::start().await;
    let mut options = Producer::builder(&cluster.address()).linger(Duration::ZERO);
    configure(&mut options);
    let producer = options.build().await.unwrap();
    // Metadata must come from the other broker, or its response would wait behind the one for `b`.
    for node in 0..2 {
        producer.cluster().connection(base::ids::NodeId(node)).await.unwrap();
    }
    let is_first = producer.cluster().any_connection().await.unwrap().address() == cluster.address();
    cluster.state().leader = i32::from(is_first);
    let send = async |value: &'static str| producer.send(Record::new("t").value(value)).await.unwrap();
    send("a").await.await.unwrap();
    cluster.state().produce_error = Some(error);
    let b = send("b").await;
    eventually_async("b is in flight", async || cluster.state().produce_error, Option::is_none).await;
    change(&mut cluster.state());
    producer.cluster().refresh().await.unwrap();
    send("c").await.await.unwrap();
    b.await.unwrap();
    let mut accepted = Vec::new();
    for bytes in &cluster.state().produced {
        let records = Records::new(bytes, &mut Decompressors::new(), 1 << 20).unwrap();
        let values = records.map(|record| String::from_utf8(record.unwrap().value.unwrap().into()).unwrap());
        accepted.extend(values.zip(Batch::parse(bytes).unwrap().base_sequence().0..));
    }
    accepted
}

#[tokio::test]
async fn one_request_in_flight_keeps_the_order_across_a_leader_change() {
    let configure =
        |options: &mut ProducerOptions| (options.max_in_flight, options.idempotence) = (1, Some(false));
    let change = |state: &mut State| (state.leader, state.leader_epoch) = (1 - state.leader, 1);
    let accepted = send_across(configure, ErrorCode::NOT_LEADER_OR_FOLLOWER, change).await;
    assert_eq!(accepted.iter().map(|(value, _)| value).collect::<Vec<_>>(), ["a", "b", "c"]);
}

#[tokio::test]
async fn sequence_numbers_restart_in_order_in_a_recreated_topic() {
    let change = |state: &mut State| state.topic_id = base::uuid::Uuid::from_u128(200);
    let accepted = send_across(|_| (), ErrorCode::UNKNOWN_TOPIC_ID, change).await;
    assert_eq!(accepted, [("a".to_owned(), 0), ("b".to_owned(), 0), ("c".to_owned(), 1)]);
}

#[tokio::test]
async fn a_send_to_an_added_partition_refreshes_the_metadata() {
    let cluster = ChangingCluster::start().await;
    let producer = Producer::builder(&cluster.address()).build().await.unwrap();
    let send = async |index| producer.send(Record::new("t").partition(index)).await?.await;
    send(0).await.unwrap();
    cluster.state().partitions = vec![0, 1];
    assert_eq!(send(1).await.unwrap().partition, TopicPartition::new("t", 1));
    let add_later = async {
        tokio::time::sleep(Duration::from_millis(200)).await;
        cluster.state().partitions = vec![0, 1, 2];
    };
    assert_eq!(tokio::join!(send(2), add_later).0.unwrap().partition, TopicPartition::new("t", 2));
    assert!(matches!(send(-1).await, Err(Error::Invalid(_))));
}

#[tokio::test]
async fn a_send_to_a_missing_partition_times_out() {
    for (partitions, index, missing) in [
        (vec![0, 1], 2, "Partition 2 of topic t with partition count 2 is"),
        (vec![0, 2], 0, "Topic t"),
        (vec![-1, 0, 0], 0, "Topic t"),
    ] {
        let cluster = ChangingCluster::start().await;
        cluster.state().partitions = partitions;
        let options = ProducerOptions {
            max_block: Duration::from_millis(200),
            ..Producer::builder(&cluster.address())
        };
        let error = options.build().await.unwrap().send(Record::new("t").partition(index)).await.unwrap_err();
        assert_eq!(error, Error::TimedOut(format!("{missing} not present in metadata after 200 ms.")));
    }
}

#[tokio::test]
async fn a_partition_list_with_a_gap_is_requested_again() {
    let cluster = ChangingCluster::start().await;
    cluster.state().partitions = vec![0, 2];
    let producer = Producer::builder(&cluster.address()).build().await.unwrap();
    let complete = async {
        let is_cached = async || producer.cluster().metadata().topics.contains_key("t");
        eventually_async("the list is cached", is_cached, |is_cached| *is_cached).await;
        cluster.state().partitions = vec![0, 1, 2];
    };
    tokio::join!(producer.send(Record::new("t")), complete).0.unwrap().await.unwrap();
}

#[tokio::test]
async fn leader_epochs_outlast_a_topic_error() {
    let cluster = ChangingCluster::start().await;
    let producer = Producer::builder(&cluster.address()).build().await.unwrap();
    for (id, error, (leader, epoch), expected) in [
        (100, ErrorCode::NONE, (1, 5), Some(1)),
        (100, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, (1, 5), None),
        (100, ErrorCode::LEADER_NOT_AVAILABLE, (1, 5), None),
        (100, ErrorCode::NONE, (0, 4), Some(1)),
        (200, ErrorCode::NONE, (0, 0), Some(0)),
    ] {
        cluster.recreate(id, &[]);
        {
            let mut state = cluster.state();
            (state.topic_error, state.leader, state.leader_epoch) = (error, leader, epoch);
        }
        producer.cluster().refresh().await.unwrap();
        let leader = producer.cluster().metadata().leader(&TopicPartition::new("t", 0));
        assert_eq!(leader.map(|leader| leader.0), expected, "{id} {error} {epoch}");
    }
}

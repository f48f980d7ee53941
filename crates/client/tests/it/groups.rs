//! Group members against a coordinator that returns errors, drops connections and expires members. Every
//! record is consumed, and no member commits a partition that it does not own.

mod broker;

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use base::error_code::ErrorCode;
use base::ids::Offset;
use broker::{Broker, PARTITIONS, RECORDS};
use client::{
    AutoOffsetReset, Consumer, ConsumerOptions, Error, ListenerFuture, OffsetAndMetadata, RebalanceListener,
    TopicPartition,
};
use testkit::Deadline;
use tokio::task::JoinSet;

/// Returns options with minimal backoffs.
fn options(broker: &Broker) -> ConsumerOptions {
    let mut options = Consumer::builder(&broker.address()).group_id("g").max_poll_records(7);
    let short = Duration::from_millis(1);
    (options.client.retry_backoff, options.client.reconnect_backoff) = (short, short);
    (options.client.retry_backoff_max, options.client.reconnect_backoff_max) = (2 * short, 2 * short);
    options.auto_offset_reset = AutoOffsetReset::Earliest;
    options.group.auto_commit_interval = Duration::from_millis(3);
    options
}

fn partition(index: i32) -> TopicPartition {
    TopicPartition::new("t", index)
}

fn is_finished(broker: &Broker) -> bool {
    let committed = broker.committed();
    committed.len() == PARTITIONS as usize && committed.values().all(|(offset, _)| *offset == RECORDS)
}

type Seen = Arc<Mutex<BTreeSet<String>>>;

/// Polls until `until` returns true, committing after each poll if `commits` is set.
async fn read(consumer: &mut Consumer, commits: bool, seen: &Seen, until: impl Fn() -> bool) {
    let deadline = Deadline::start();
    while !until() {
        assert!(!deadline.has_passed(), "only {} records were read", seen.lock().unwrap().len());
        let records = consumer.poll(Duration::from_millis(20)).await.unwrap();
        let values =
            records.into_iter().map(|record| String::from_utf8(record.value.unwrap().to_vec()).unwrap());
        seen.lock().unwrap().extend(values);
        if commits && let Err(error) = consumer.commit().await {
            let lost = [ErrorCode::UNKNOWN_MEMBER_ID, ErrorCode::STALE_MEMBER_EPOCH];
            assert!(error.code().is_some_and(|code| lost.contains(&code)), "{error:?}");
        }
    }
}

#[tokio::test]
async fn a_group_reads_everything_whatever_happens_to_its_members() {
    let mut runs = JoinSet::new();
    for seed in 1..=10 {
        runs.spawn(async move {
            let broker = Arc::new(Broker::start(seed, 6).await);
            let seen = Seen::default();
            let mut members = JoinSet::new();
            for number in 0..3 {
                let (broker, seen, commits) = (broker.clone(), seen.clone(), seed % 2 == 0);
                members.spawn(async move {
                    let options = options(&broker).auto_commit(!commits);
                    let mut consumer = options.build().await.unwrap();
                    consumer.subscribe(["t"]).unwrap();
                    if number == 0 {
                        // This member ends without leaving the group.
                        let enough = seen.clone();
                        read(&mut consumer, commits, &seen, || enough.lock().unwrap().len() > 50).await;
                        let _ = consumer.close_with(client::Membership::Remain, Duration::ZERO).await;
                        return;
                    }
                    read(&mut consumer, commits, &seen, || is_finished(&broker)).await;
                    broker.heal();
                    consumer.close().await.unwrap();
                });
            }
            while let Some(member) = members.join_next().await {
                member.unwrap();
            }
            assert_eq!(seen.lock().unwrap().len() as i64, i64::from(PARTITIONS) * RECORDS, "seed {seed}");
        });
    }
    while let Some(run) = runs.join_next().await {
        run.unwrap();
    }
}

#[tokio::test]
async fn close_commits_consumed_offsets() {
    let broker = Broker::start(1, 0).await;
    let mut consumer = options(&broker).build().await.unwrap();
    consumer.subscribe(["t"]).unwrap();
    let seen = Seen::default();
    read(&mut consumer, false, &seen, || seen.lock().unwrap().len() > 30).await;
    consumer.close().await.unwrap();
    assert_eq!(broker.members(), [] as [String; 0]);
    let committed: i64 = broker.committed().values().map(|(offset, _)| offset).sum();
    assert_eq!(committed, seen.lock().unwrap().len() as i64);
}

#[tokio::test]
async fn commits_are_ordered_and_keep_their_metadata() {
    let broker = Broker::start(1, 0).await;
    let mut consumer = options(&broker).auto_commit(false).build().await.unwrap();
    consumer.assign([partition(0)]).unwrap();
    let count = Arc::new(Mutex::new(Vec::new()));
    for offset in 1..=50 {
        let note = OffsetAndMetadata::new(Offset(offset)).metadata(format!("note {offset}"));
        let count = count.clone();
        let then = move |result| count.lock().unwrap().push((offset, result));
        consumer.commit_async(HashMap::from([(partition(0), note)]), then).unwrap();
    }
    consumer.commit_offsets(HashMap::new()).await.unwrap();
    assert_eq!(*count.lock().unwrap(), (1..=50).map(|offset| (offset, Ok(()))).collect::<Vec<_>>());
    let committed = consumer.committed(&[partition(0), partition(1)]).await.unwrap();
    let note = committed[&partition(0)].clone().unwrap();
    assert_eq!((note.offset, note.metadata.as_str()), (Offset(50), "note 50"));
    assert_eq!(committed[&partition(1)], None);
    // The group's next consumer resumes at the committed offset.
    let mut next = options(&broker).build().await.unwrap();
    next.assign([partition(0)]).unwrap();
    assert_eq!(next.position(&partition(0)).await.unwrap(), Offset(50));
    let records = next.poll(Duration::from_secs(20)).await.unwrap();
    assert_eq!((records[0].offset, next.lag(&partition(0))), (Offset(50), Some(3)));
}

/// Records its callbacks, commits on revocation and seeks on assignment.
#[derive(Default)]
struct Listener(Arc<Mutex<Vec<(&'static str, usize)>>>);

impl RebalanceListener for Listener {
    fn revoked<'a>(
        &'a mut self,
        consumer: &'a mut Consumer,
        partitions: &'a [TopicPartition],
    ) -> ListenerFuture<'a> {
        Box::pin(async move {
            self.0.lock().unwrap().push(("revoked", partitions.len()));
            assert!(partitions.iter().all(|partition| consumer.assignment().contains(partition)));
            consumer.commit().await
        })
    }

    fn assigned<'a>(
        &'a mut self,
        consumer: &'a mut Consumer,
        partitions: &'a [TopicPartition],
    ) -> ListenerFuture<'a> {
        Box::pin(async move {
            self.0.lock().unwrap().push(("assigned", partitions.len()));
            partitions.iter().try_for_each(|partition| consumer.seek(partition, Offset(55)))
        })
    }
}

#[tokio::test]
async fn a_listener_may_commit_revoked_and_seek_assigned_partitions() {
    let broker = Broker::start(1, 0).await;
    let mut consumer = options(&broker).auto_commit(false).build().await.unwrap();
    let events = Arc::new(Mutex::new(Vec::new()));
    consumer.on_rebalance(Listener(events.clone())).unwrap();
    consumer.subscribe(["t"]).unwrap();
    let seen = Seen::default();
    read(&mut consumer, false, &seen, || seen.lock().unwrap().len() == 20).await;
    assert!(seen.lock().unwrap().iter().all(|value| value[2..].parse::<i64>().unwrap() >= 55));
    let mut second = options(&broker).build().await.unwrap();
    second.subscribe(["t"]).unwrap();
    let both = async {
        let first = read(&mut consumer, false, &seen, || events.lock().unwrap().len() == 3);
        tokio::join!(first, async {
            while second.assignment().len() < 2 {
                second.poll(Duration::from_millis(20)).await.unwrap();
            }
        })
    };
    both.await;
    consumer.unsubscribe().await.unwrap();
    let events = events.lock().unwrap().clone();
    assert_eq!(events, [("assigned", 4), ("revoked", 2), ("assigned", 0), ("revoked", 2)]);
    assert!(is_finished(&broker));
    assert_eq!(broker.members().len(), 1);
}

#[tokio::test]
async fn group_operations_fail_without_a_group_id() {
    let broker = Broker::start(1, 0).await;
    let mut options = options(&broker);
    options.group.group_id = None;
    let mut consumer = options.build().await.unwrap();
    assert!(matches!(consumer.subscribe(["t"]), Err(Error::Invalid(_))));
    assert!(matches!(consumer.commit().await, Err(Error::Invalid(_))));
    let mut member = self::options(&broker).build().await.unwrap();
    member.subscribe(["t"]).unwrap();
    assert!(matches!(member.assign([partition(0)]), Err(Error::Invalid(_))));
    member.unsubscribe().await.unwrap();
    member.assign([partition(0)]).unwrap();
    assert!(matches!(member.subscribe(["t"]), Err(Error::Invalid(_))));
}

use super::super::completed_fetch::scan_batches;
use super::super::options::IsolationLevel;
use super::*;
use base::error_code::ErrorCode;
use base::ids::{ProducerEpoch, ProducerId, Sequence};
use bytes::{Bytes, BytesMut};
use protocol::messages::metadata_response::{
    MetadataResponse, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use std::time::Duration;
use wire::builder::BatchBuilder;
use wire::compress::Compression;

/// Builds a batch with the given base offset and values. `change` sets its other attributes.
fn batch(base: i64, values: &[&str], change: impl FnOnce(BatchBuilder) -> BatchBuilder) -> Bytes {
    let mut builder = change(BatchBuilder::new(Compression::None).base_offset(Offset(base)));
    for value in values {
        builder.append(0, None, Some(value.as_bytes()), &[]);
    }
    builder.finish()
}

fn plain(base: i64, values: &[&str]) -> Bytes {
    batch(base, values, |builder| builder)
}

fn transactional(base: i64, producer: i64, values: &[&str]) -> Bytes {
    batch(base, values, |builder| {
        builder.transactional(true).producer(ProducerId(producer), ProducerEpoch(0), Sequence(0))
    })
}

fn marker(base: i64, producer: i64) -> Bytes {
    batch(base, &["marker"], |builder| {
        builder.control(true).transactional(true).producer(
            ProducerId(producer),
            ProducerEpoch(0),
            Sequence::NONE,
        )
    })
}

fn join(batches: &[Bytes]) -> Bytes {
    let mut all = BytesMut::new();
    batches.iter().for_each(|batch| all.extend_from_slice(batch));
    all.freeze()
}

/// Builds a state with one partition per row of position and fetched bytes.
fn state(rows: &[(i64, Bytes)], isolation: IsolationLevel, aborted: &[(i64, i64)]) -> SubscriptionState {
    let mut state = SubscriptionState::default();
    let partition = |n: usize| TopicPartition::new("t", n as i32);
    state.assign((0..rows.len()).map(partition).collect(), Position::Missing);
    for (n, (position, bytes)) in rows.iter().enumerate() {
        state.seek(&partition(n), Position::At(Offset(*position))).unwrap();
        let end = scan_batches(bytes).0.unwrap();
        let aborted = aborted.iter().map(|(id, first)| (ProducerId(*id), Offset(*first))).collect();
        let chunk = CompletedFetch::new(bytes.slice(..end.length), aborted, isolation, true);
        state.assigned(&partition(n)).unwrap().push(chunk, end);
    }
    state
}

/// Takes records and formats each as `partition@offset=value`.
fn take(state: &mut SubscriptionState, max_records: usize) -> Vec<String> {
    let records = state.take(max_records).unwrap();
    let text = |record: ConsumerRecord| {
        let value = record.value.unwrap();
        format!("{}@{}={}", record.partition, record.offset, std::str::from_utf8(&value).unwrap())
    };
    records.into_iter().map(text).collect()
}

#[test]
fn reading_starts_at_the_position_and_ends_before_a_torn_batch() {
    let torn = join(&[plain(5, &["a", "b", "c"]), plain(8, &["d"]), plain(9, &["e"]).slice(..40)]);
    let mut state = state(&[(6, torn)], IsolationLevel::ReadUncommitted, &[]);
    assert_eq!(take(&mut state, 10), ["0@6=b", "0@7=c", "0@8=d"]);
    assert_eq!(state.assigned(&TopicPartition::new("t", 0)).unwrap().position, Position::At(Offset(9)));
    assert_eq!(take(&mut state, 10), [] as [&str; 0]);
}

#[test]
fn no_partition_starves() {
    let rows = [(0, plain(0, &["a", "b", "c"])), (0, plain(0, &["x"])), (0, plain(0, &["y"]))];
    let mut state = state(&rows, IsolationLevel::ReadUncommitted, &[]);
    assert_eq!(take(&mut state, 2), ["0@0=a", "0@1=b"]);
    assert_eq!(take(&mut state, 2), ["1@0=x", "2@0=y"]);
    assert_eq!(take(&mut state, 2), ["0@2=c"]);
}

#[test]
fn aborted_transactions_are_seen_only_when_uncommitted() {
    let log = join(&[
        transactional(0, 1, &["aborted"]),
        transactional(1, 2, &["committed"]),
        plain(2, &["plain"]),
        marker(3, 1),
        transactional(4, 1, &["later"]),
        marker(5, 2),
        marker(6, 1),
    ]);
    let check = |isolation, aborted: &[(i64, i64)], expect: &[&str]| {
        let mut state = state(&[(0, log.clone())], isolation, aborted);
        assert_eq!(take(&mut state, 10), expect);
        assert_eq!(state.assigned(&TopicPartition::new("t", 0)).unwrap().position, Position::At(Offset(7)));
    };
    let all = ["0@0=aborted", "0@1=committed", "0@2=plain", "0@4=later"];
    check(IsolationLevel::ReadUncommitted, &[], &all);
    check(IsolationLevel::ReadCommitted, &[(1, 0)], &all[1..]);
    check(IsolationLevel::ReadCommitted, &[], &all);
}

#[test]
fn records_before_a_corrupt_batch_are_returned_first() {
    let mut bytes = BytesMut::from(&join(&[plain(0, &["a"]), plain(1, &["b"])])[..]);
    let last = bytes.len() - 2;
    bytes[last] ^= 1;
    let mut state = state(&[(0, bytes.freeze())], IsolationLevel::ReadUncommitted, &[]);
    assert_eq!(take(&mut state, 10), ["0@0=a"]);
    assert!(matches!(state.take(10), Err(Error::Corrupt(_))));
    state.seek(&TopicPartition::new("t", 0), Position::At(Offset(2))).unwrap();
    assert_eq!(take(&mut state, 10), [] as [&str; 0]);
}

#[test]
fn a_seek_drops_what_was_fetched_ahead() {
    let mut state = state(&[(0, plain(0, &["a", "b"]))], IsolationLevel::ReadUncommitted, &[]);
    let partition = TopicPartition::new("t", 0);
    let before = state.assigned(&partition).unwrap().version;
    assert_eq!(take(&mut state, 1), ["0@0=a"]);
    state.seek(&partition, Position::At(Offset(7))).unwrap();
    assert_eq!(take(&mut state, 1), [] as [&str; 0]);
    let assigned = state.assigned(&partition).unwrap();
    assert!(assigned.version != before && assigned.fetch_offset == Offset(7));
}

#[test]
fn partitions_that_stay_assigned_keep_their_positions() {
    let mut state = state(&[(3, plain(3, &["a"]))], IsolationLevel::ReadUncommitted, &[]);
    let both = vec![TopicPartition::new("t", 0), TopicPartition::new("t", 1)];
    state.assign(both, Position::Unresolved(OffsetSpec::Latest));
    assert_eq!(take(&mut state, 10), ["0@3=a"]);
    assert!(matches!(state.partitions.values().nth(1).unwrap().position, Position::Unresolved(_)));
    state.assign(Vec::new(), Position::Missing);
    assert!(state.assigned(&TopicPartition::new("t", 0)).is_err());
}

#[test]
fn a_subscribed_topic_that_cannot_be_read_is_an_error_when_there_is_nothing_else() {
    let topic = MetadataResponseTopic {
        name: Some("a/b".to_owned()),
        error_code: ErrorCode::INVALID_TOPIC_EXCEPTION,
        ..Default::default()
    };
    let metadata = Metadata::default().with(MetadataResponse { topics: vec![topic], ..Default::default() });
    let mut state = state(&[(0, plain(0, &["a"]))], IsolationLevel::ReadUncommitted, &[]);
    state.subscribed = ["a/b".into()].into();
    assert!(
        state.plan(Instant::now(), &Metadata::default(), 1).needs_metadata,
        "metadata has not been requested yet"
    );
    assert!(state.plan(Instant::now(), &metadata, 1).has_new_error);
    assert_eq!(take(&mut state, 10), ["0@0=a"]);
    assert_eq!(state.take(10).unwrap_err().to_string(), "Invalid topics: [a/b]");
}

#[test]
fn a_preferred_read_replica_is_used_until_it_expires_or_disappears() {
    let broker = |node_id| MetadataResponseBroker { node_id, ..Default::default() };
    let led = |leader_id| MetadataResponsePartition { leader_id, ..Default::default() };
    let metadata = |brokers: &[i32]| {
        let topic = MetadataResponseTopic {
            name: Some("t".to_owned()),
            partitions: vec![led(1)],
            ..Default::default()
        };
        let brokers = brokers.iter().copied().map(broker).collect();
        Metadata::default().with(MetadataResponse { brokers, topics: vec![topic], ..Default::default() })
    };
    let (partition, now) = (TopicPartition::new("t", 0), Instant::now());
    let mut state = SubscriptionState::default();
    state.assign(vec![partition.clone()], Position::At(Offset(0)));
    let mut check = |ms: u64, brokers: &[i32], expect: i32| {
        let plan = state.plan(now + Duration::from_millis(ms), &metadata(brokers), 1);
        assert_eq!(plan.fetches.into_keys().collect::<Vec<_>>(), [NodeId(expect)], "{ms} {brokers:?}");
        state
            .assigned(&partition)
            .unwrap()
            .set_preferred_replica(NodeId(2), now + Duration::from_millis(100));
    };
    check(0, &[1, 2], 1);
    check(99, &[1, 2], 2);
    check(99, &[1, 3], 1);
    check(100, &[1, 2], 1);
}

#[test]
fn a_decompression_limit_bounds_a_batch_a_poll_and_the_open_batches() {
    let compressed = |base: i64, count: usize, bytes: usize| {
        let mut builder = BatchBuilder::new(Compression::Zstd(1)).base_offset(Offset(base));
        (0..count).for_each(|_| builder.append(0, None, Some(&vec![b'x'; bytes]), &[]));
        builder.finish()
    };
    let first = join(&[compressed(0, 3, 600), compressed(3, 1, 600), compressed(4, 1, 9000)]);
    let mut state = state(&[(0, first), (0, compressed(0, 2, 600))], IsolationLevel::ReadUncommitted, &[]);
    state.decompression_limit = Some(8000);
    let mut poll = || {
        let places = |records: Vec<ConsumerRecord>| {
            records.iter().map(|record| (record.partition.0, record.offset.0)).collect()
        };
        state.take(100).map::<Vec<_>, _>(places)
    };
    assert_eq!(poll().unwrap(), [(0, 0), (0, 1)]);
    assert_eq!(poll().unwrap(), [(0, 2), (1, 0)]);
    assert_eq!(poll().unwrap(), [(1, 1), (0, 3)]);
    let error = poll().unwrap_err().to_string();
    assert!(error.contains("offset 4") && error.contains("8000"), "{error}");
}

#[test]
fn the_position_has_the_epoch_of_a_trailing_marker() {
    let later = batch(1, &["marker"], |builder| builder.control(true).partition_leader_epoch(LeaderEpoch(4)));
    let mut state = state(&[(0, join(&[plain(0, &["a"]), later]))], IsolationLevel::ReadUncommitted, &[]);
    assert_eq!(take(&mut state, 10), ["0@0=a"]);
    let assigned = state.assigned(&TopicPartition::new("t", 0)).unwrap();
    assert_eq!((assigned.position, assigned.position_epoch), (Position::At(Offset(2)), LeaderEpoch(4)));
}

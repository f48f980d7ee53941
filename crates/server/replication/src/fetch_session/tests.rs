use super::*;

fn partition(index: i32) -> FetchPartition {
    FetchPartition {
        key: key(index),
        fetch_offset: Offset(7),
        current_leader_epoch: LeaderEpoch::NONE,
        last_fetched_epoch: LeaderEpoch::NONE,
        log_start_offset: Offset::NONE,
        max_bytes: 1024,
    }
}

fn key(index: i32) -> PartitionKey {
    PartitionKey { topic: TopicKey::Name("t".into()), index: PartitionIndex(index) }
}

fn request(id: i32, epoch: i32, partitions: &[i32]) -> SessionRequest {
    SessionRequest {
        id,
        epoch,
        by_id: false,
        partitions: partitions.iter().copied().map(partition).collect(),
        forgotten: Vec::new(),
        privileged: false,
        waits_for_any_record: true,
        replica_epoch: BrokerEpoch::NONE,
    }
}

fn outcome(high_watermark: i64, records: bool) -> Outcome {
    Outcome {
        error: ErrorCode::NONE,
        high_watermark: Offset(high_watermark),
        log_start_offset: Offset(0),
        must_be_told: records,
    }
}

fn order(fetch: &OpenFetch) -> Vec<i32> {
    fetch.partitions.iter().map(|partition| partition.key.index.0).collect()
}

const AT: MonoTime = MonoTime(0);

#[test]
fn an_incremental_response_has_only_changed_partitions() {
    let mut sessions = FetchSessions::new(10);
    let full = sessions.open(request(0, 0, &[0, 1, 2]), AT, || 42).unwrap();
    assert_eq!((full.session_id, full.incremental), (42, false));
    let same = [outcome(5, false); 3];
    assert_eq!(sessions.answer(&full, &same), [true; 3], "a full fetch gets a full response");

    let next = sessions.open(request(42, 1, &[]), AT, || 0).unwrap();
    assert!(next.incremental);
    assert_eq!(order(&next), [0, 1, 2]);
    let included = sessions.answer(&next, &[outcome(5, false), outcome(6, false), outcome(5, true)]);
    assert_eq!(included, [false, true, true]);

    let next = sessions.open(request(42, 2, &[]), AT, || 0).unwrap();
    assert_eq!(order(&next), [0, 1, 2], "2 had data and was last already");
    let mut failed = outcome(5, false);
    failed.error = ErrorCode::NOT_LEADER_OR_FOLLOWER;
    assert_eq!(sessions.answer(&next, &[failed, outcome(6, false), outcome(5, false)]), [true, false, false]);

    let next = sessions.open(request(42, 3, &[]), AT, || 0).unwrap();
    let included = sessions.answer(&next, &[outcome(5, false), outcome(6, false), outcome(5, false)]);
    assert_eq!(included, [true, false, false], "recovery from an error is a change");
}

#[test]
fn a_partition_with_data_moves_to_the_end() {
    let mut sessions = FetchSessions::new(10);
    let full = sessions.open(request(0, 0, &[0, 1, 2]), AT, || 1).unwrap();
    sessions.answer(&full, &[outcome(5, true), outcome(5, false), outcome(5, false)]);
    assert_eq!(order(&sessions.open(request(1, 1, &[]), AT, || 0).unwrap()), [1, 2, 0]);
}

#[test]
fn partitions_are_added_and_forgotten() {
    let mut sessions = FetchSessions::new(10);
    sessions.open(request(0, 0, &[0, 1]), AT, || 1).unwrap();
    let mut change = request(1, 1, &[5]);
    change.forgotten = vec![key(0)];
    assert_eq!(order(&sessions.open(change, AT, || 0).unwrap()), [1, 5]);
    let mut last = request(1, 2, &[]);
    last.forgotten = vec![key(1), key(5)];
    let empty = sessions.open(last, AT, || 0).unwrap();
    assert_eq!(empty.session_id, 0);
    assert!(sessions.is_empty(), "a session without partitions is closed");
}

#[test]
fn a_followers_session_reads_only_changed_partitions() {
    let id = |index| (TopicId::ZERO, PartitionIndex(index));
    let by_id = |indexes: &[i32]| {
        indexes.iter().map(|index| FetchPartition { key: id(*index).into(), ..partition(*index) }).collect()
    };
    let mut sessions = FetchSessions::new(10);
    let full = SessionRequest {
        by_id: true,
        privileged: true,
        partitions: by_id(&[0, 1, 2, 3]),
        ..request(0, 0, &[])
    };
    let full = sessions.open(full, AT, || 1).unwrap();
    let changes = full.changes.unwrap();
    changes.add(id(2).0, id(2).1, true);
    let next =
        SessionRequest { by_id: true, privileged: true, partitions: by_id(&[3]), ..request(1, 1, &[]) };
    let mut next = sessions.open(next, AT, || 0).unwrap();
    assert_eq!(order(&next), [2, 3], "one changed, one was named");
    changes.add(id(0).0, id(0).1, true);
    changes.add(id(3).0, id(3).1, true);
    changes.add(id(9).0, id(9).1, true);
    sessions.look_again(&mut next);
    assert_eq!(order(&next), [2, 3, 0], "each once, and none that is not in the session");
    let registered = SessionRequest { by_id: true, replica_epoch: BrokerEpoch(7), ..request(1, 2, &[]) };
    assert_eq!(
        order(&sessions.open(registered, AT, || 0).unwrap()),
        [0, 1, 2, 3],
        "the broker epoch changed"
    );
}

#[test]
fn a_consumers_session_reads_only_changed_partitions_between_full_reads() {
    let id = |index| PartitionKey::from((TopicId::ZERO, PartitionIndex(index)));
    let by_id = |id, epoch| SessionRequest { by_id: true, ..request(id, epoch, &[]) };
    let mut sessions = FetchSessions::new(10);
    let partitions = (0..3).map(|index| FetchPartition { key: id(index), ..partition(index) }).collect();
    let changes =
        sessions.open(SessionRequest { partitions, ..by_id(0, 0) }, AT, || 1).unwrap().changes.unwrap();
    assert!(sessions.follower_sessions().is_empty());
    let mut read = |request, ms| order(&sessions.open(request, AT.plus_ms(ms), || 0).unwrap());
    let change = || changes.add_if_subscribed(TopicId::ZERO, PartitionIndex(2));

    changes.subscribe(TopicId::ZERO, PartitionIndex(2));
    assert!(change());
    assert_eq!(read(by_id(1, 1), 1), [2]);
    assert_eq!(read(by_id(1, 2), FULL_READ_INTERVAL_MS), [0, 1, 2]);
    assert!(read(SessionRequest { forgotten: vec![id(2)], ..by_id(1, 3) }, FULL_READ_INTERVAL_MS).is_empty());
    assert!(!change(), "a forgotten partition wakes no fetch");
    assert_eq!(
        read(SessionRequest { waits_for_any_record: false, ..by_id(1, 4) }, FULL_READ_INTERVAL_MS),
        [0, 1]
    );
}

#[test]
fn invalid_session_ids_and_epochs_are_rejected() {
    let mut sessions = FetchSessions::new(10);
    sessions.open(request(0, 0, &[0]), AT, || 9).unwrap();
    let mut check = |request, expect| {
        assert_eq!(sessions.open(request, AT, || 0).map(|fetch| fetch.session_id), expect);
    };
    check(request(8, 1, &[]), Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND));
    check(request(9, 2, &[]), Err(ErrorCode::INVALID_FETCH_SESSION_EPOCH));
    check(SessionRequest { by_id: true, ..request(9, 1, &[]) }, Err(ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR));
    check(request(9, 1, &[]), Ok(9));
    check(request(9, -1, &[0]), Ok(0));
    check(request(9, 2, &[]), Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND));
}

#[test]
fn a_full_cache_evicts_the_stale_and_the_smaller() {
    let mut sessions = FetchSessions::new(1);
    sessions.open(request(0, 0, &[0]), AT, || 1).unwrap();
    let open = |sessions: &mut FetchSessions, ms, partitions: &[i32], id| {
        let now = AT.plus_ms(ms);
        sessions.open(request(0, 0, partitions), now, || id).unwrap().session_id
    };
    assert_eq!(open(&mut sessions, 1, &[0, 1], 2), 0, "young sessions stay");
    assert_eq!(open(&mut sessions, EVICTION_MS + 1, &[0, 1], 3), 3, "stale ones go");
    sessions.open(request(3, 1, &[]), AT.plus_ms(2 * EVICTION_MS), || 0).unwrap();
    assert_eq!(open(&mut sessions, 2 * EVICTION_MS + 9, &[0, 1], 4), 0, "as large and in use");
    assert_eq!(open(&mut sessions, 2 * EVICTION_MS + 9, &[0, 1, 2], 5), 5, "larger than an old one");
}

use base::config::Layers;
use base::error_code::ErrorCode;

use super::*;

const T0: MonoTime = MonoTime(0);
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const RENEW: i8 = 4;

fn settings(overrides: &[(&str, &str)]) -> Arc<Settings> {
    let properties = |pairs: &[(&str, &str)]| {
        pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
    };
    let layers = Layers::of_static(properties(&[
        ("node.id", "1"),
        ("process.roles", "broker"),
        ("controller.listener.names", "C"),
    ]));
    Arc::new(Settings::new(
        &layers.group_config(&properties(overrides)).unwrap(),
        &layers.broker_config().unwrap(),
    ))
}

fn partition(overrides: &[(&str, &str)]) -> SharePartition {
    SharePartition::load(&State::default(), 0, 1, settings(overrides), T0)
}

/// Fetches from an endless log with batches of ten records. Returns first offset, last offset and delivery
/// count.
fn fetch(
    partition: &mut SharePartition,
    member: &str,
    max_records: i64,
    is_exact: bool,
    now: MonoTime,
) -> Vec<(i64, i64, i16)> {
    let (mut acquisition, mut from) = (Acquisition::new(member.into(), max_records, is_exact, 500), 0);
    while let Some(next) = partition.next_offset(from).filter(|_| !acquisition.is_full()) {
        from = next / 10 * 10 + 10;
        let offsets = partition.admit(next..from);
        partition.acquire(offsets, &mut acquisition, now);
    }
    acquisition
        .finish()
        .iter()
        .map(|range| (range.first_offset, range.last_offset, range.delivery_count))
        .collect()
}

fn ack(
    partition: &mut SharePartition,
    member: &str,
    batches: &[(i64, i64, &[i8])],
    now: MonoTime,
) -> Result<(), ErrorCode> {
    let batches: Vec<_> = batches
        .iter()
        .map(|(first, last, types)| Acknowledgement::new(*first, *last, types.to_vec()))
        .collect();
    validate(&batches, true)?;
    partition.acknowledge(member, &batches, now).map_err(|refusal| refusal.code)
}

#[test]
fn a_fetch_ends_with_a_log_batch_unless_it_is_exact() {
    let mut partition = partition(&[]);
    assert_eq!(fetch(&mut partition, "a", 13, false, T0), [(0, 19, 1)]);
    assert_eq!(fetch(&mut partition, "b", 3, true, T0), [(20, 22, 1)]);
    assert_eq!(fetch(&mut partition, "c", 1, false, T0), [(23, 29, 1)]);
}

#[test]
fn bad_acknowledgements_change_nothing() {
    let mut partition = partition(&[]);
    fetch(&mut partition, "a", 10, false, T0);
    fetch(&mut partition, "b", 10, false, T0);
    partition.take_update();
    let mut check = |batches: &[(i64, i64, &[i8])], code| {
        assert_eq!(ack(&mut partition, "a", batches, T0), Err(code), "{batches:?}")
    };
    check(&[(0, 4, &[ACCEPT]), (5, 12, &[ACCEPT])], ErrorCode::INVALID_RECORD_STATE);
    check(&[(0, 4, &[ACCEPT]), (4, 6, &[REJECT])], ErrorCode::INVALID_RECORD_STATE);
    check(&[(0, 4, &[ACCEPT]), (3, 6, &[ACCEPT])], ErrorCode::INVALID_REQUEST);
    check(&[(0, i64::MAX, &[ACCEPT])], ErrorCode::INVALID_REQUEST);
    check(&[(i64::MIN, 3, &[ACCEPT, ACCEPT])], ErrorCode::INVALID_REQUEST);
    check(&[(0, 2, &[ACCEPT, ACCEPT])], ErrorCode::INVALID_REQUEST);
    check(&[(0, 2, &[])], ErrorCode::INVALID_REQUEST);
    check(&[(0, 2, &[5])], ErrorCode::INVALID_REQUEST);
    assert!(!partition.has_update() && partition.acquired_count() == 20);
}

#[test]
fn a_lock_expires_unless_it_is_renewed() {
    let mut partition = partition(&[]);
    fetch(&mut partition, "a", 10, false, T0);
    assert_eq!(ack(&mut partition, "a", &[(0, 4, &[RENEW])], T0.plus_ms(20_000)), Ok(()));
    let later = T0.plus_ms(30_000);
    partition.expire(later);
    assert_eq!(ack(&mut partition, "a", &[(5, 9, &[ACCEPT])], later), Err(ErrorCode::INVALID_RECORD_STATE));
    assert_eq!(fetch(&mut partition, "b", 5, true, later), [(5, 9, 2)]);
    assert_eq!(ack(&mut partition, "a", &[(0, 4, &[ACCEPT])], later), Ok(()));
    assert_eq!(partition.start_offset(), 5);
}

#[test]
fn failing_records_come_in_smaller_portions_until_the_limit() {
    let mut partition = partition(&[]);
    let mut portions = Vec::new();
    while partition.start_offset() == 0 {
        let (first, last, count) = fetch(&mut partition, "a", 10, false, T0)[0];
        portions.push((last - first + 1, count));
        ack(&mut partition, "a", &[(first, last, &[RELEASE])], T0).unwrap();
    }
    assert_eq!(portions, [(10, 1), (10, 2), (10, 3), (5, 4), (1, 5)]);
    assert_eq!(partition.take_counts().exhausted, 1);
}

#[test]
fn one_open_record_stops_the_window_unless_it_is_delayed() {
    let completed = |overrides: &[(&str, &str)]| {
        let mut partition = partition(&[overrides, &[("share.partition.max.record.locks", "100")]].concat());
        fetch(&mut partition, "stuck", 1, true, T0);
        if !overrides.is_empty() {
            ack(&mut partition, "stuck", &[(0, 0, &[RELEASE])], T0).unwrap();
        }
        let (mut stored, mut count) = (State::default(), 0);
        while let Some((first, ..)) = fetch(&mut partition, "a", 1, true, T0).pop().filter(|_| count < 1_000)
        {
            ack(&mut partition, "a", &[(first, first, &[[ACCEPT, REJECT][count % 2]])], T0).unwrap();
            stored.apply(&partition.take_update());
            count += 1;
        }
        assert!(stored.batches.len() <= 102, "{} stored batches", stored.batches.len());
        count
    };
    assert_eq!((completed(&[]), completed(&[("share.redelivery.backoff.ms", "1000")])), (99, 1_000));
}

#[test]
fn the_backoff_doubles_up_to_its_bound() {
    let mut partition =
        partition(&[("share.redelivery.backoff.ms", "100"), ("share.redelivery.backoff.max.ms", "300")]);
    let mut now = T0;
    for (count, delay_ms) in [(1, 100), (2, 200), (3, 300), (4, 300)] {
        assert_eq!(fetch(&mut partition, "a", 1, true, now), [(0, 0, count)]);
        ack(&mut partition, "a", &[(0, 0, &[RELEASE])], now).unwrap();
        now = now.plus_ms(delay_ms);
        assert_eq!((partition.next_timeout(), partition.next_offset(0)), (Some(now), Some(1)));
        partition.expire(now);
    }
}

#[test]
fn another_leader_continues_from_the_stored_state() {
    let overrides = [("errors.deadletterqueue.topic.name", "dlq.t")];
    let (mut partition, mut stored) = (partition(&overrides), State::default());
    fetch(&mut partition, "a", 10, false, T0);
    ack(&mut partition, "a", &[(0, 4, &[ACCEPT, RELEASE, REJECT, ACCEPT, RELEASE]), (7, 7, &[ACCEPT])], T0)
        .unwrap();
    let failed = partition.take_update();
    partition.restore_update(failed);
    stored.apply(&partition.take_update());
    assert_eq!((stored.start_offset, stored.complete_count), (1, 2));
    let mut next = SharePartition::load(&stored, stored.start_offset, 2, settings(&overrides), T0);
    assert_eq!(
        next.dead_letters().collect::<Vec<_>>(),
        [DeadLetters { offsets: 2..3, deliveries: 1, is_exhausted: false }]
    );
    assert_eq!(fetch(&mut next, "b", 1, false, T0), [(1, 1, 2), (4, 4, 2), (5, 6, 1), (8, 9, 1)]);
    next.configure(settings(&[]));
    assert_eq!(next.dead_letters().count(), 0);
}

#[test]
fn records_that_retention_removed_are_counted() {
    let mut partition = partition(&[]);
    fetch(&mut partition, "a", 10, false, T0);
    ack(&mut partition, "a", &[(2, 3, &[ACCEPT])], T0).unwrap();
    assert_eq!(partition.truncate_below(6), 4);
    assert_eq!(ack(&mut partition, "a", &[(0, 9, &[ACCEPT])], T0), Ok(()));
    assert_eq!(
        (partition.start_offset(), partition.truncate_below(50), partition.next_offset(0)),
        (10, 40, Some(50))
    );
}

use super::*;

const AT: MonoTime = MonoTime(0);

struct Partitions(usize, Arc<ChangedPartitions>);

impl SessionPartitions for Partitions {
    fn count(&self) -> usize {
        self.0
    }

    fn changes(&self) -> &Arc<ChangedPartitions> {
        &self.1
    }
}

fn request(id: i32, epoch: i32) -> SessionRequest {
    SessionRequest { id, epoch, by_id: false, privileged: false }
}

/// Serves a full fetch of `count` partitions at `ms`, which gets session `id` if it gets one.
fn full_fetch(
    sessions: &mut FetchSessions<Partitions>,
    request: SessionRequest,
    count: usize,
    ms: i64,
    id: i32,
) -> i32 {
    let partitions = Partitions(count, Arc::default());
    let id = sessions.open(request, &partitions, AT.plus_ms(ms), || id);
    sessions.check_in(id, partitions);
    id
}

fn incremental_fetch(
    sessions: &mut FetchSessions<Partitions>,
    request: SessionRequest,
    ms: i64,
) -> Result<(), ErrorCode> {
    let partitions = sessions.check_out(request, AT.plus_ms(ms))?;
    sessions.check_in(request.id, partitions);
    Ok(())
}

#[test]
fn invalid_session_ids_and_epochs_are_rejected() {
    let sessions = &mut FetchSessions::new(10);
    assert_eq!(full_fetch(sessions, request(0, 0), 0, 0, 9), 0, "a session needs a partition");
    assert_eq!(full_fetch(sessions, request(0, 0), 1, 0, 9), 9);
    let mut check = |request, expected| assert_eq!(incremental_fetch(sessions, request, 0), expected);
    check(request(8, 1), Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND));
    check(request(9, 2), Err(ErrorCode::INVALID_FETCH_SESSION_EPOCH));
    check(SessionRequest { by_id: true, ..request(9, 1) }, Err(ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR));
    check(request(9, 1), Ok(()));
    assert_eq!(full_fetch(sessions, request(9, -1), 1, 0, 10), 0);
    assert_eq!(incremental_fetch(sessions, request(9, 2), 0), Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND));
}

#[test]
fn only_one_fetch_has_a_sessions_partitions() {
    let sessions = &mut FetchSessions::new(10);
    full_fetch(sessions, request(0, 0), 1, 0, 9);
    let parked = sessions.check_out(request(9, 1), AT).unwrap();
    assert_eq!(incremental_fetch(sessions, request(9, 2), 0), Err(ErrorCode::INVALID_FETCH_SESSION_EPOCH));

    assert_eq!(full_fetch(sessions, request(9, 0), 3, 0, 9), 9, "the id is used again");
    sessions.check_in(9, parked);
    assert_eq!(sessions.check_out(request(9, 1), AT).unwrap().count(), 3);
}

#[test]
fn a_full_cache_evicts_the_stale_and_the_smaller() {
    let sessions = &mut FetchSessions::new(1);
    let new = request(0, 0);
    full_fetch(sessions, new, 1, 0, 1);
    assert_eq!(full_fetch(sessions, new, 2, 1, 2), 0, "young sessions stay");
    assert_eq!(full_fetch(sessions, new, 2, EVICTION_MS + 1, 3), 3, "stale ones go");
    incremental_fetch(sessions, request(3, 1), 2 * EVICTION_MS).unwrap();
    assert_eq!(full_fetch(sessions, new, 2, 2 * EVICTION_MS + 9, 4), 0, "as large and in use");
    assert_eq!(full_fetch(sessions, new, 3, 2 * EVICTION_MS + 9, 5), 5, "larger than an old one");
    assert!(sessions.follower_sessions().is_empty());
}

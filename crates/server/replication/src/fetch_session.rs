//! The leader's cache of incremental fetch sessions (KIP-227). A fetcher lists its partitions once; later
//! requests and responses carry only changes.
//!
//! ```text
//!  (id, epoch)   meaning
//!  (0, -1)       full fetch, no session
//!  (any, 0)      full fetch; closes the old session, and creates a new one if the cache has room
//!  (id, -1)      full fetch; closes the session
//!  (id, n > 0)   incremental fetch; n must be the session's next epoch
//! ```
//! The cache keeps the ids, the epochs and the rules of eviction. It keeps a session's partitions, of type `T`, only
//! between two fetches: the connection that serves a fetch checks them out, and needs no lock for them.
//!
//! Invariant: at most one fetch has a session's partitions, and it returns them to no other session, even one with
//! the same id (`only_one_fetch_has_a_sessions_partitions`).

use std::collections::BTreeMap;
use std::sync::Arc;

use base::error_code::ErrorCode;
use base::time::MonoTime;

use crate::changed_partitions::ChangedPartitions;

/// A session may be evicted once it has been idle this long, in ms. A larger or privileged session may evict
/// it once it is this old.
const EVICTION_MS: i64 = 120_000;

/// The partitions of a fetch session.
pub trait SessionPartitions {
    /// Returns the number of partitions.
    fn count(&self) -> usize;

    /// Returns the set in which the partitions report their changes. Its address also identifies their session.
    fn changes(&self) -> &Arc<ChangedPartitions>;
}

/// The session fields of a Fetch request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionRequest {
    /// The session id, 0 for none.
    pub id: i32,
    /// The session epoch.
    pub epoch: i32,
    /// Whether the request uses topic ids (version 13 and later).
    pub by_id: bool,
    /// Whether the fetcher is a follower. A consumer's session cannot evict a follower's session that is in use.
    pub privileged: bool,
}

/// The fetch session cache of a broker.
pub struct FetchSessions<T> {
    slots: usize,
    sessions: BTreeMap<i32, FetchSession<T>>,
}

struct FetchSession<T> {
    next_epoch: i32,
    by_id: bool,
    privileged: bool,
    created: MonoTime,
    last_used: MonoTime,
    partition_count: usize,
    changes: Arc<ChangedPartitions>,
    /// The session's partitions, or `None` while a fetch has checked them out.
    partitions: Option<T>,
}

impl<T: SessionPartitions> FetchSessions<T> {
    /// Returns an empty cache of `slots` sessions (`max.incremental.fetch.session.cache.slots`).
    pub fn new(slots: usize) -> Self {
        Self { slots, sessions: BTreeMap::new() }
    }

    /// Returns the number of open sessions.
    pub fn len(&self) -> usize {
        self.sessions.len()
    }

    /// Returns whether no session is open.
    pub fn is_empty(&self) -> bool {
        self.sessions.is_empty()
    }

    /// Returns the changed partitions of each follower's session, ordered by session id.
    pub fn follower_sessions(&self) -> Vec<Arc<ChangedPartitions>> {
        let followers = self.sessions.values().filter(|session| session.privileged);
        followers.map(|session| session.changes.clone()).collect()
    }

    /// Closes the session of a full fetch, and creates the one that it asks for. Returns the new id, or 0 for none.
    /// The new session's partitions are checked out. `random` generates candidate ids.
    pub fn open(
        &mut self,
        request: SessionRequest,
        partitions: &T,
        now: MonoTime,
        mut random: impl FnMut() -> i32,
    ) -> i32 {
        assert!(request.epoch <= 0, "only a full fetch opens a session");
        self.close(request.id);

        // Epoch -1 asks for no session. A privileged session is a follower's, which a consumer's session cannot evict
        // while it is in use.
        let partition_count = partitions.count();
        if request.epoch < 0
            || partition_count == 0
            || !self.make_room(partition_count, request.privileged, now)
        {
            return 0;
        }

        let id = loop {
            let id = random();
            if id > 0 && !self.sessions.contains_key(&id) {
                break id;
            }
        };

        // The session keeps the address of the partitions' change set, which identifies those partitions when they are
        // returned.
        let session = FetchSession {
            next_epoch: 1,
            by_id: request.by_id,
            privileged: request.privileged,
            created: now,
            last_used: now,
            partition_count,
            changes: partitions.changes().clone(),
            partitions: None,
        };
        self.sessions.insert(id, session);
        id
    }

    /// Advances the session of an incremental fetch, and returns its partitions.
    ///
    /// # Errors
    /// FETCH_SESSION_ID_NOT_FOUND; INVALID_FETCH_SESSION_EPOCH, also if the previous fetch has no response yet; or
    /// FETCH_SESSION_TOPIC_ID_ERROR if the request switches between topic names and ids.
    pub fn check_out(&mut self, request: SessionRequest, now: MonoTime) -> Result<T, ErrorCode> {
        let session = self.sessions.get_mut(&request.id).ok_or(ErrorCode::FETCH_SESSION_ID_NOT_FOUND)?;
        if session.next_epoch != request.epoch {
            return Err(ErrorCode::INVALID_FETCH_SESSION_EPOCH);
        }
        if session.by_id != request.by_id {
            return Err(ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR);
        }

        let partitions = session.partitions.take().ok_or(ErrorCode::INVALID_FETCH_SESSION_EPOCH)?;
        session.next_epoch = if session.next_epoch == i32::MAX { 1 } else { session.next_epoch + 1 };
        session.last_used = now;
        Ok(partitions)
    }

    /// Takes a session's partitions back. The partitions are dropped if the session was closed or evicted meanwhile.
    pub fn check_in(&mut self, id: i32, partitions: T) {
        let Some(session) = self.sessions.get_mut(&id) else { return };
        if Arc::ptr_eq(&session.changes, partitions.changes()) {
            session.partition_count = partitions.count();
            let before = session.partitions.replace(partitions);
            assert!(before.is_none(), "only partitions that are checked out are checked in");
        }
    }

    /// Closes a session, if it exists.
    pub fn close(&mut self, id: i32) {
        self.sessions.remove(&id);
    }

    /// Returns whether a new session fits, after evicting one by Kafka's rules if necessary.
    fn make_room(&mut self, size: usize, privileged: bool, now: MonoTime) -> bool {
        if self.slots == 0 {
            return false;
        }
        if self.sessions.len() < self.slots {
            return true;
        }

        // The session that has been idle longest is evicted first. Without an idle one, the victim is the least
        // valuable old session, if the new one is worth more: a follower's counts most, then the size.
        let old = |since: MonoTime| now > since.plus_ms(EVICTION_MS);
        let stale = self.sessions.iter().filter(|(_, session)| old(session.last_used));
        let victim = stale.min_by_key(|(_, session)| session.last_used).or_else(|| {
            let evictable = self.sessions.iter().filter(|(_, session)| {
                old(session.created) && (session.privileged, session.partition_count) < (privileged, size)
            });
            evictable.min_by_key(|(_, session)| (session.privileged, session.partition_count))
        });
        let Some(id) = victim.map(|(id, _)| *id) else { return false };
        self.close(id);
        true
    }
}

#[cfg(test)]
mod tests;

//! The incremental fetch session cache (KIP-227), shared by all connections.
//!
//! As in Kafka, the cache has eight shards, which divide its slots. A session's id selects its shard. A shard's
//! lock is never held while a log is read: its guard does not leave this module.

use std::sync::atomic::Ordering;

use base::error_code::ErrorCode;
use base::sync::{Mutex, MutexGuard};
use base::time::{MonoTime, Now};
use replication::fetch_session::{FetchSessions, OpenFetch, Outcome, SessionRequest};

use super::Broker;

/// Values of `Broker::expedited_at`. The next fetch replaces `JUST_NOW` with its time.
pub(super) const NEVER: u64 = u64::MAX;
const JUST_NOW: u64 = u64::MAX - 1;

const SHARDS: usize = 8;
/// A smaller cache has one shard, so that it evicts no session while it has free slots.
const SHARDED_SLOTS_MIN: usize = 256;

/// The shards of the cache. Their number is a power of two.
pub(super) struct SessionCache(Box<[Mutex<FetchSessions>]>);

impl SessionCache {
    pub(super) fn new(slots: usize) -> Self {
        let count = if slots < SHARDED_SLOTS_MIN { 1 } else { SHARDS };
        Self((0..count).map(|shard| Mutex::new(FetchSessions::new((slots + shard) / count))).collect())
    }

    /// Returns the bits of a session id that select its shard.
    fn mask(&self) -> i32 {
        self.0.len() as i32 - 1
    }

    fn shard(&self, id: i32) -> MutexGuard<'_, FetchSessions> {
        self.0[(id & self.mask()) as usize].lock()
    }

    fn shards(&self) -> impl Iterator<Item = MutexGuard<'_, FetchSessions>> {
        (0..=self.mask()).map(|id| self.shard(id))
    }
}

impl Broker {
    /// Completes the followers' parked fetches, and shortens their next waits. A follower sends one fetch at a
    /// time, so it would otherwise add a partition that this broker has begun to lead, or learn of a new log
    /// start offset, only after `replica.fetch.wait.max.ms`.
    pub(crate) fn expedite_follower_fetches(&self) {
        if self.expedited_at.swap(JUST_NOW, Ordering::SeqCst) != JUST_NOW {
            let sessions: Vec<_> =
                self.fetch_sessions.shards().flat_map(|shard| shard.follower_sessions()).collect();
            sessions.iter().for_each(|changes| changes.wake());
        }
    }

    /// Returns the latest deadline for a follower's fetch. After `expedite_follower_fetches` the wait backs
    /// off exponentially, because the follower's metadata may lag by any time.
    pub(crate) fn follower_deadline_limit(&self, now: Now) -> Option<MonoTime> {
        let at = match self.expedited_at.load(Ordering::SeqCst) {
            NEVER => return None,
            JUST_NOW => {
                let _ = self.expedited_at.compare_exchange(
                    JUST_NOW,
                    now.mono.0,
                    Ordering::SeqCst,
                    Ordering::SeqCst,
                );
                now.mono.0
            }
            at => at,
        };
        Some(MonoTime(now.mono.0 + now.mono.0.saturating_sub(at)).plus_ms(5))
    }

    /// Applies a fetch request to its session; see [`FetchSessions::open`].
    ///
    /// # Errors
    /// FETCH_SESSION_ID_NOT_FOUND and the other session errors of [`FetchSessions::open`].
    pub fn open_fetch_session(&self, request: SessionRequest, now: Now) -> Result<OpenFetch, ErrorCode> {
        let (random, mask) = (|| (self.random)() as i32, self.fetch_sessions.mask());
        // A session that replaces another stays in its shard.
        let shard = if request.id == 0 && request.epoch == 0 { random() } else { request.id } & mask;
        self.fetch_sessions.shard(shard).open(request, now.mono, || (random() & !mask) | shard)
    }

    /// Adds the partitions that changed meanwhile to a fetch; see [`FetchSessions::look_again`].
    pub fn look_again(&self, fetch: &mut OpenFetch) {
        if fetch.changes.is_some() {
            self.fetch_sessions.shard(fetch.session_id).look_again(fetch);
        }
    }

    /// Updates the session and returns, per partition, whether the response must include it; see
    /// [`FetchSessions::answer`].
    pub fn answer_fetch_session(&self, fetch: &OpenFetch, outcomes: &[Outcome]) -> Vec<bool> {
        if fetch.session_id == 0 {
            return vec![true; outcomes.len()];
        }
        self.fetch_sessions.shard(fetch.session_id).answer(fetch, outcomes)
    }

    /// Returns the number of open incremental fetch sessions.
    pub fn fetch_session_count(&self) -> usize {
        self.fetch_sessions.shards().map(|shard| shard.len()).sum()
    }
}

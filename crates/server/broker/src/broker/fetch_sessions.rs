//! The incremental fetch session cache (KIP-227), shared by all connections.
//!
//! As in Kafka, the cache has eight shards, which divide its slots. A session's id selects its shard. A shard's
//! lock is never held while a log is read: its guard does not leave this module.

use std::sync::atomic::Ordering;

use base::error_code::ErrorCode;
use base::sync::{Mutex, MutexGuard};
use base::time::{MonoTime, Now};
use replication::fetch_session::{FetchSessions, SessionRequest};

use super::Broker;
use crate::fetch::FetchTable;

/// The partitions of a session. The table is boxed, because it moves between the cache and a connection with each
/// request.
type SessionTable = Box<FetchTable>;

/// Special values of `Broker::expedited_at`. The next fetch of a follower replaces `JUST_NOW` with its own time.
pub(super) const NEVER: u64 = u64::MAX;
const JUST_NOW: u64 = u64::MAX - 1;

const SHARDS: usize = 8;
/// A cache with fewer slots than this has one shard, so that it evicts no session while it has free slots.
const SHARDED_SLOTS_MIN: usize = 256;

/// The shards of the cache. Their number is a power of two.
pub(super) struct SessionCache(Box<[Mutex<FetchSessions<SessionTable>>]>);

impl SessionCache {
    pub(super) fn new(slots: usize) -> Self {
        let count = if slots < SHARDED_SLOTS_MIN { 1 } else { SHARDS };
        Self((0..count).map(|shard| Mutex::new(FetchSessions::new((slots + shard) / count))).collect())
    }

    /// Returns the bits of a session id that select its shard.
    fn mask(&self) -> i32 {
        self.0.len() as i32 - 1
    }

    fn shard(&self, id: i32) -> MutexGuard<'_, FetchSessions<SessionTable>> {
        self.0[(id & self.mask()) as usize].lock()
    }

    fn shards(&self) -> impl Iterator<Item = MutexGuard<'_, FetchSessions<SessionTable>>> {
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

    /// Applies a full fetch to the cache; see [`FetchSessions::open`].
    pub(crate) fn open_fetch_session(&self, request: SessionRequest, table: &SessionTable, now: Now) -> i32 {
        if request.id == 0 && request.epoch < 0 {
            return 0;
        }

        let random = || (self.random)() as i32;
        let mask = self.fetch_sessions.mask();
        // A session that replaces another stays in its shard.
        let shard = if request.id == 0 { random() } else { request.id } & mask;
        self.fetch_sessions.shard(shard).open(request, table, now.mono, || (random() & !mask) | shard)
    }

    /// See [`FetchSessions::check_out`].
    pub(crate) fn check_out_fetch_session(
        &self,
        request: SessionRequest,
        now: Now,
    ) -> Result<SessionTable, ErrorCode> {
        self.fetch_sessions.shard(request.id).check_out(request, now.mono)
    }

    /// See [`FetchSessions::check_in`].
    pub(crate) fn check_in_fetch_session(&self, id: i32, table: SessionTable) {
        self.fetch_sessions.shard(id).check_in(id, table);
    }

    pub(crate) fn close_fetch_session(&self, id: i32) {
        self.fetch_sessions.shard(id).close(id);
    }

    /// Returns the number of open incremental fetch sessions.
    pub fn fetch_session_count(&self) -> usize {
        self.fetch_sessions.shards().map(|shard| shard.len()).sum()
    }
}

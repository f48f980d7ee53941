//! The incremental fetch session cache (KIP-227), shared by all connections.
//!
//! The cache's lock is never held while a log is read: its guard does not leave this module.

use std::sync::{MutexGuard, PoisonError};

use base::error_code::ErrorCode;
use base::time::Now;
use replication::fetch_session::{FetchSessions, OpenFetch, Outcome, SessionRequest};

use super::Broker;

impl Broker {
    /// Applies a fetch request to its session; see [`FetchSessions::open`].
    ///
    /// # Errors
    /// FETCH_SESSION_ID_NOT_FOUND and the other session errors of [`FetchSessions::open`].
    pub fn open_fetch_session(&self, request: SessionRequest, now: Now) -> Result<OpenFetch, ErrorCode> {
        self.fetch_sessions().open(request, now.mono, || (self.random)() as i32)
    }

    /// Adds the partitions that changed meanwhile to a follower's fetch; see [`FetchSessions::look_again`].
    pub fn look_again(&self, fetch: &mut OpenFetch) {
        self.fetch_sessions().look_again(fetch);
    }

    /// Updates the session and returns, per partition, whether the response must include it; see
    /// [`FetchSessions::answer`].
    pub fn answer_fetch_session(&self, fetch: &OpenFetch, outcomes: &[Outcome]) -> Vec<bool> {
        if fetch.session_id == 0 {
            return vec![true; outcomes.len()];
        }
        self.fetch_sessions().answer(fetch, outcomes)
    }

    /// Returns the number of open incremental fetch sessions.
    pub fn fetch_session_count(&self) -> usize {
        self.fetch_sessions().len()
    }

    fn fetch_sessions(&self) -> MutexGuard<'_, FetchSessions> {
        self.fetch_sessions.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

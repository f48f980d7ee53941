//! The sessions of fetchers (KIP-227), which all connections share.
//!
//! Invariant: their lock is never held while a log is read.

use std::sync::{MutexGuard, PoisonError};

use base::error_code::ErrorCode;
use base::time::Now;
use replication::fetch_session::{FetchSessions, OpenFetch, Outcome, SessionRequest};

use super::Broker;

impl Broker {
    /// Applies a fetch request to its session; see [`FetchSessions::open`].
    ///
    /// # Errors
    /// The session's own.
    pub fn open_fetch_session(&self, request: SessionRequest, now: Now) -> Result<OpenFetch, ErrorCode> {
        self.fetch_sessions().open(request, now.mono, || (self.random)() as i32)
    }

    /// Adds to a replica's fetch what changed meanwhile; see [`FetchSessions::look_again`].
    pub fn look_again(&self, fetch: &mut OpenFetch) {
        self.fetch_sessions().look_again(fetch);
    }

    /// What of a fetch is told; see [`FetchSessions::answer`].
    pub fn answer_fetch_session(&self, fetch: &OpenFetch, outcomes: &[Outcome]) -> Vec<bool> {
        if fetch.session_id == 0 {
            return vec![true; outcomes.len()];
        }
        self.fetch_sessions().answer(fetch, outcomes)
    }

    /// Incremental fetch sessions open at the moment.
    pub fn fetch_session_count(&self) -> usize {
        self.fetch_sessions().len()
    }

    fn fetch_sessions(&self) -> MutexGuard<'_, FetchSessions> {
        self.fetch_sessions.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

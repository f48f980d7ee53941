//! Share sessions: the partitions that each member fetches from this broker.
//!
//! Invariant: each session is listed under the connection that opened it, even if other connections use it
//! later. In debug builds, [`Sessions::remove`] asserts this.
//!
//! When a connection closes, the caller closes the sessions that [`Sessions::of_connection`] returns, which releases
//! their members' acquired records. A request with [`FINAL_EPOCH`] releases them too. A session that its member
//! replaces with [`INITIAL_EPOCH`] is removed without releasing them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::{PartitionIndex, TopicId};

/// The session epoch that opens a session.
pub const INITIAL_EPOCH: i32 = 0;
/// The session epoch that closes a session.
pub const FINAL_EPOCH: i32 = -1;

/// A group id and a member id.
pub type SessionKey = (Arc<str>, Arc<str>);

/// One member's session.
#[derive(Debug)]
#[non_exhaustive]
pub struct Session {
    /// Each partition, and whether the next response must include it even if it has no records.
    pub partitions: BTreeMap<(TopicId, PartitionIndex), bool>,
    next_epoch: i32,
    connection: u64,
}

/// The share sessions of a broker.
#[derive(Debug, Default)]
pub struct Sessions {
    sessions: BTreeMap<SessionKey, Session>,
    by_connection: BTreeMap<u64, BTreeSet<SessionKey>>,
}

impl Sessions {
    /// Opens a session without partitions. The member's previous session must have been removed.
    ///
    /// # Errors
    /// There are already `limit` sessions.
    pub fn open(
        &mut self,
        key: &SessionKey,
        connection: u64,
        limit: usize,
    ) -> Result<&mut Session, ErrorCode> {
        debug_assert!(!self.sessions.contains_key(key), "a member has one session");
        if self.sessions.len() >= limit {
            return Err(ErrorCode::SHARE_SESSION_LIMIT_REACHED);
        }
        self.by_connection.entry(connection).or_default().insert(key.clone());
        Ok(self.sessions.entry(key.clone()).or_insert(Session {
            partitions: BTreeMap::new(),
            next_epoch: 1,
            connection,
        }))
    }

    /// Checks the epoch of a request that continues or closes a session, and advances it.
    ///
    /// # Errors
    /// The session does not exist, or expects another epoch.
    pub fn advance(&mut self, key: &SessionKey, epoch: i32) -> Result<&mut Session, ErrorCode> {
        let session = self.sessions.get_mut(key).ok_or(ErrorCode::SHARE_SESSION_NOT_FOUND)?;
        if epoch != FINAL_EPOCH {
            if epoch != session.next_epoch {
                return Err(ErrorCode::INVALID_SHARE_SESSION_EPOCH);
            }
            session.next_epoch = epoch.checked_add(1).unwrap_or(1);
        }
        Ok(session)
    }

    /// A member's session.
    pub fn get_mut(&mut self, key: &SessionKey) -> Option<&mut Session> {
        self.sessions.get_mut(key)
    }

    /// Removes a member's session.
    pub fn remove(&mut self, key: &SessionKey) -> Option<Session> {
        let session = self.sessions.remove(key)?;
        debug_assert!(
            self.by_connection.get(&session.connection).is_some_and(|keys| keys.contains(key)),
            "a session is indexed by the connection that opened it"
        );
        if let Some(keys) = self.by_connection.get_mut(&session.connection) {
            keys.remove(key);
            if keys.is_empty() {
                self.by_connection.remove(&session.connection);
            }
        }
        Some(session)
    }

    /// The sessions that a connection opened.
    pub fn of_connection(&self, connection: u64) -> Vec<SessionKey> {
        self.by_connection.get(&connection).into_iter().flatten().cloned().collect()
    }

    /// Whether any member of a group has the partition in its session.
    pub fn is_fetched(&self, group: &Arc<str>, partition: (TopicId, PartitionIndex)) -> bool {
        let of_group =
            self.sessions.range((group.clone(), Arc::default())..).take_while(|((id, _), _)| id == group);
        of_group.into_iter().any(|(_, session)| session.partitions.contains_key(&partition))
    }

    /// The number of sessions.
    pub fn count(&self) -> usize {
        self.sessions.len()
    }
}

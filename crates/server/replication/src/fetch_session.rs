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
//! Invariant: an incremental response includes each partition that was read and whose result has any of
//! these:
//! - records, an error, a diverging epoch or a preferred read replica;
//! - a high watermark or log start offset that differs from the one last sent.
//!
//! A change of the last stable offset alone does not count. Neither do records that a quota or a size limit
//! keeps out of the result. `an_incremental_response_has_only_changed_partitions` tests records and the high
//! watermark.
//!
//! With topic ids, an incremental fetch reads only the partitions that the request lists or that the session's
//! [`ChangedPartitions`] reports as changed. It reads all of them in these cases:
//! - A follower's broker epoch has changed.
//! - A consumer waits for more than one byte, so that most changes must not wake it.
//! - A consumer has not done so for [`FULL_READ_INTERVAL_MS`].

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::{BrokerEpoch, LeaderEpoch, Offset, PartitionIndex, TopicId};
use base::time::MonoTime;

use crate::changed_partitions::ChangedPartitions;

/// A session may be evicted once it has been idle this long, in ms. A larger or privileged session may evict
/// it once it is this old.
const EVICTION_MS: i64 = 120_000;
/// How late a consumer may learn of what no log reports, such as a revoked ACL or a new preferred read replica.
const FULL_READ_INTERVAL_MS: i64 = 100;

/// A topic in a Fetch request: its id from version 13 on, its name before.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum TopicKey {
    /// Version 13 and later.
    Id(TopicId),
    /// Up to version 12.
    Name(Arc<str>),
}

/// A partition as identified in a Fetch request.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PartitionKey {
    /// Its topic.
    pub topic: TopicKey,
    /// Its index.
    pub index: PartitionIndex,
}

impl From<(TopicId, PartitionIndex)> for PartitionKey {
    fn from((topic, index): (TopicId, PartitionIndex)) -> Self {
        Self { topic: TopicKey::Id(topic), index }
    }
}

/// The fetch parameters of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchPartition {
    /// The partition.
    pub key: PartitionKey,
    /// The fetch offset.
    pub fetch_offset: Offset,
    /// The fetcher's current leader epoch, or `NONE` to skip the fencing check.
    pub current_leader_epoch: LeaderEpoch,
    /// The epoch of the fetcher's last record, or `NONE` to skip the divergence check.
    pub last_fetched_epoch: LeaderEpoch,
    /// A follower's log start offset; -1 from consumers.
    pub log_start_offset: Offset,
    /// The maximum number of bytes to return for this partition.
    pub max_bytes: i32,
}

/// The parts of a partition's fetch result that decide whether an incremental response includes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// The partition's error.
    pub error: ErrorCode,
    /// The high watermark in the result.
    pub high_watermark: Offset,
    /// The log start offset in the result.
    pub log_start_offset: Offset,
    /// Whether the result must be sent in any case: it has records, a diverging epoch or a preferred read
    /// replica.
    pub must_be_told: bool,
}

/// The session-related fields of a Fetch request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionRequest {
    /// The session id, 0 for none.
    pub id: i32,
    /// The session epoch.
    pub epoch: i32,
    /// Whether the request uses topic ids (version 13 and later).
    pub by_id: bool,
    /// The partitions listed in the request.
    pub partitions: Vec<FetchPartition>,
    /// The partitions to remove from the session.
    pub forgotten: Vec<PartitionKey>,
    /// Whether the fetcher is a follower. A consumer's session cannot evict a follower's that is in use.
    pub privileged: bool,
    /// Whether the fetcher is a consumer that any committed record satisfies.
    pub waits_for_any_record: bool,
    /// The follower's broker epoch.
    pub replica_epoch: BrokerEpoch,
}

/// A Fetch request resolved against its session, like Kafka's `FetchContext`.
#[derive(Clone, Debug)]
pub struct OpenFetch {
    /// The session id for the response, 0 for none.
    pub session_id: i32,
    /// Whether unchanged partitions are omitted from the response.
    pub incremental: bool,
    /// The partitions to read, in the session's round-robin order.
    pub partitions: Vec<FetchPartition>,
    /// The set in which the session's partitions report changes, if unchanged ones need not be read.
    pub changes: Option<Arc<ChangedPartitions>>,
}

/// The fetch session cache of a broker.
#[derive(Debug)]
pub struct FetchSessions {
    slots: usize,
    sessions: HashMap<i32, FetchSession>,
}

#[derive(Debug)]
struct FetchSession {
    next_epoch: i32,
    by_id: bool,
    privileged: bool,
    replica_epoch: BrokerEpoch,
    created: MonoTime,
    last_used: MonoTime,
    /// The read order. A partition that returned data moves to the end, for fairness.
    order: BTreeMap<u64, PartitionKey>,
    partitions: HashMap<PartitionKey, CachedPartition>,
    next_position: u64,
    /// The changed partitions; `None` if each fetch reads all.
    changes: Option<Arc<ChangedPartitions>>,
    last_full_read: MonoTime,
}

#[derive(Debug)]
struct CachedPartition {
    position: u64,
    request: FetchPartition,
    high_watermark: Offset,
    log_start_offset: Offset,
}

impl FetchSessions {
    /// Returns an empty cache of `slots` sessions (`max.incremental.fetch.session.cache.slots`).
    pub fn new(slots: usize) -> Self {
        Self { slots, sessions: HashMap::new() }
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
        let followers = self.sessions.iter().filter(|(_, session)| session.privileged);
        let all = followers.filter_map(|(id, session)| Some((*id, session.changes.clone()?)));
        all.collect::<BTreeMap<_, _>>().into_values().collect()
    }

    /// Creates, updates or closes the request's session, and returns the partitions to read. `random`
    /// generates candidate ids for a new session.
    ///
    /// # Errors
    /// FETCH_SESSION_ID_NOT_FOUND, INVALID_FETCH_SESSION_EPOCH, or FETCH_SESSION_TOPIC_ID_ERROR if the
    /// request switches between topic names and ids.
    pub fn open(
        &mut self,
        request: SessionRequest,
        now: MonoTime,
        mut random: impl FnMut() -> i32,
    ) -> Result<OpenFetch, ErrorCode> {
        if request.epoch > 0 {
            return self.open_incremental(request, now);
        }
        self.sessions.remove(&request.id);
        let full =
            |session_id, partitions| OpenFetch { session_id, incremental: false, partitions, changes: None };
        if request.epoch < 0 || request.partitions.is_empty() {
            return Ok(full(0, request.partitions));
        }
        if !self.make_room(request.partitions.len(), request.privileged, now) {
            return Ok(full(0, request.partitions));
        }
        let id = loop {
            let id = random();
            if id > 0 && !self.sessions.contains_key(&id) {
                break id;
            }
        };
        let mut session = FetchSession::new(&request, now);
        for partition in &request.partitions {
            session.put(partition.clone());
        }
        let changes = session.changes.clone();
        self.sessions.insert(id, session);
        Ok(OpenFetch { changes, ..full(id, request.partitions) })
    }

    fn open_incremental(&mut self, request: SessionRequest, now: MonoTime) -> Result<OpenFetch, ErrorCode> {
        let session = self.sessions.get_mut(&request.id).ok_or(ErrorCode::FETCH_SESSION_ID_NOT_FOUND)?;
        if session.next_epoch != request.epoch {
            return Err(ErrorCode::INVALID_FETCH_SESSION_EPOCH);
        }
        if session.by_id != request.by_id {
            return Err(ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR);
        }
        if !session.privileged && !request.waits_for_any_record {
            session.changes = None;
        }
        let mut listed = BTreeSet::new();
        for partition in request.partitions {
            if session.changes.is_some() {
                listed.insert(partition.key.clone());
            }
            session.put(partition);
        }
        for key in &request.forgotten {
            session.forget(key);
        }
        if session.partitions.is_empty() {
            self.sessions.remove(&request.id);
            let partitions = Vec::new();
            return Ok(OpenFetch { session_id: 0, incremental: false, partitions, changes: None });
        }
        session.next_epoch = if session.next_epoch == i32::MAX { 1 } else { session.next_epoch + 1 };
        session.last_used = now;
        // If the follower's broker epoch changed, read all partitions, so that each records the new epoch.
        let is_same_broker_epoch =
            std::mem::replace(&mut session.replica_epoch, request.replica_epoch) == request.replica_epoch;
        let is_full_read_due =
            !session.privileged && now >= session.last_full_read.plus_ms(FULL_READ_INTERVAL_MS);
        if is_full_read_due {
            session.last_full_read = now;
        }
        let partitions = match session.changes.as_ref().filter(|_| is_same_broker_epoch && !is_full_read_due)
        {
            Some(changes) => {
                listed.extend(changes.take().into_iter().map(PartitionKey::from));
                session.in_order(&listed)
            }
            None => session.order.values().map(|key| session.partitions[key].request.clone()).collect(),
        };
        Ok(OpenFetch {
            session_id: request.id,
            incremental: true,
            partitions,
            changes: session.changes.clone(),
        })
    }

    /// Adds to a delayed fetch the partitions that changed since it was opened or last updated.
    pub fn look_again(&self, fetch: &mut OpenFetch) {
        let changed = fetch.changes.as_ref().map(|changes| changes.take()).unwrap_or_default();
        let session = self.sessions.get(&fetch.session_id);
        let Some(session) = session.filter(|_| !changed.is_empty()) else { return };
        let known: BTreeSet<_> = fetch.partitions.iter().map(|partition| partition.key.clone()).collect();
        let changed = changed.into_iter().map(PartitionKey::from);
        let new: BTreeSet<_> = changed.filter(|key| !known.contains(key)).collect();
        fetch.partitions.extend(session.in_order(&new));
    }

    /// Returns, for each partition of `fetch`, whether the response includes it, and caches the offsets sent.
    /// `outcomes` is in the order of `fetch.partitions`.
    pub fn answer(&mut self, fetch: &OpenFetch, outcomes: &[Outcome]) -> Vec<bool> {
        debug_assert_eq!(fetch.partitions.len(), outcomes.len());
        let Some(session) = self.sessions.get_mut(&fetch.session_id) else {
            return vec![true; outcomes.len()];
        };
        fetch
            .partitions
            .iter()
            .zip(outcomes)
            .map(|(partition, outcome)| {
                session.update_cached_result(&partition.key, outcome) || !fetch.incremental
            })
            .collect()
    }

    /// Returns whether a new session fits, after evicting one by Kafka's rules if necessary.
    fn make_room(&mut self, size: usize, privileged: bool, now: MonoTime) -> bool {
        if self.slots == 0 {
            return false;
        }
        if self.sessions.len() < self.slots {
            return true;
        }
        let old = |since: MonoTime| now > since.plus_ms(EVICTION_MS);
        let stale = self.sessions.iter().filter(|(_, session)| old(session.last_used));
        let victim = stale.min_by_key(|(_, session)| session.last_used).or_else(|| {
            let evictable = self.sessions.iter().filter(|(_, session)| {
                old(session.created) && (session.privileged, session.partitions.len()) < (privileged, size)
            });
            evictable.min_by_key(|(_, session)| (session.privileged, session.partitions.len()))
        });
        let Some(id) = victim.map(|(id, _)| *id) else { return false };
        self.sessions.remove(&id);
        true
    }
}

impl FetchSession {
    fn new(request: &SessionRequest, now: MonoTime) -> Self {
        let SessionRequest { by_id, privileged, replica_epoch, .. } = *request;
        Self {
            next_epoch: 1,
            by_id,
            privileged,
            replica_epoch,
            created: now,
            last_used: now,
            order: BTreeMap::new(),
            partitions: HashMap::new(),
            next_position: 0,
            changes: (by_id && (privileged || request.waits_for_any_record)).then(Arc::default),
            last_full_read: now,
        }
    }

    /// Returns those of `keys` that are in the session, in read order.
    fn in_order(&self, keys: &BTreeSet<PartitionKey>) -> Vec<FetchPartition> {
        let mut found: Vec<&CachedPartition> =
            keys.iter().filter_map(|key| self.partitions.get(key)).collect();
        found.sort_unstable_by_key(|cached| cached.position);
        found.into_iter().map(|cached| cached.request.clone()).collect()
    }

    fn put(&mut self, request: FetchPartition) {
        if let Some(cached) = self.partitions.get_mut(&request.key) {
            cached.request = request;
            return;
        }
        let position = self.next_position;
        self.next_position += 1;
        self.order.insert(position, request.key.clone());
        let unknown = Offset::NONE;
        let key = request.key.clone();
        self.partitions.insert(
            key,
            CachedPartition { position, request, high_watermark: unknown, log_start_offset: unknown },
        );
    }

    fn forget(&mut self, key: &PartitionKey) {
        if let Some(cached) = self.partitions.remove(key) {
            self.order.remove(&cached.position);
        }
        if let (Some(changes), TopicKey::Id(topic)) = (&self.changes, &key.topic) {
            changes.unsubscribe(*topic, key.index);
        }
    }

    fn update_cached_result(&mut self, key: &PartitionKey, outcome: &Outcome) -> bool {
        let Some(cached) = self.partitions.get_mut(key) else { return true };
        let has_changed = outcome.must_be_told
            || outcome.error != ErrorCode::NONE
            || cached.high_watermark != outcome.high_watermark
            || cached.log_start_offset != outcome.log_start_offset;
        // Invalidate the cached high watermark after an error, so that the recovery is sent too.
        let failed = outcome.error != ErrorCode::NONE;
        cached.high_watermark = if failed { Offset::NONE } else { outcome.high_watermark };
        cached.log_start_offset = outcome.log_start_offset;
        if outcome.must_be_told && !failed {
            let position = std::mem::replace(&mut cached.position, self.next_position);
            self.next_position += 1;
            let key = self.order.remove(&position).expect("each partition has its place");
            self.order.insert(cached.position, key);
        }
        has_changed
    }
}

#[cfg(test)]
mod tests;

//! What everybody may know of a partition that this node hosts: where it is, its reader, and who waits for it.
//!
//! The log itself belongs to its shard alone. Invariant: a waiter that was added before it read the ends is told of every
//! later advance, so no wake-up is lost between a look and a wait.

use std::sync::atomic::{AtomicBool, AtomicI32, AtomicI64, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};
use std::task::Waker;

use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, NodeId, Offset, PartitionIndex, TopicId};
use base::time::MonoTime;
use metadata::image::Partition;
use replication::acks::Durability;
use replication::news::News;
use storage::directory::{DirKind, TopicPartition};
use storage::error::ErrorKind;
use storage::inventory::Entry;
use storage::log::Checkpoint;
use storage::read::LogReader;

use crate::log_dirs::LogDirState;
use crate::repair::Repair;
use crate::shard::ShardQueue;

/// Where a partition lives in its shard. The generation tells a slot's later tenant from an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Slot {
    /// The index in the shard's table.
    pub index: u32,
    /// How many tenants the slot had before.
    pub generation: u32,
}

/// What a consumer calls itself that reads a log to its end, on any replica.
pub(crate) const DEBUGGER: NodeId = NodeId(-2);

/// A partition by its topic's id.
pub type TopicIdPartition = (TopicId, PartitionIndex);
#[doc(hidden)]
pub use TopicIdPartition as Replica;

/// A partition resolved: good until it is removed, after which its shard answers that it is gone.
#[derive(Clone)]
pub struct PartitionHandle {
    /// The shard that owns it.
    pub shard: Arc<ShardQueue>,
    /// Its place there.
    pub slot: Slot,
    /// What may be read of it from any thread.
    pub shared: Arc<PartitionShared>,
}

/// What this node is to a partition whose log it has, and since which election.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Standing {
    /// The epoch of the partition's leader, whoever that is.
    pub epoch: LeaderEpoch,
    /// Goes up with everything that the controller says of the partition.
    pub partition_epoch: i32,
    /// `min.insync.replicas`, and no more than there are replicas: with fewer in sync nothing is committed.
    pub min_in_sync: usize,
    /// What this node does in it.
    pub role: Role,
}

/// What a node does for a partition whose log it has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Role {
    /// Serves it.
    Leader {
        /// The other brokers that must have a record before it is committed.
        in_sync: Vec<NodeId>,
        /// All other brokers that are to have the log.
        replicas: Vec<NodeId>,
    },
    /// Another broker serves it, or nobody does.
    Follower,
}

impl Standing {
    /// What the metadata says of `node`.
    pub fn of(partition: &Partition, node: NodeId, min_in_sync: i32) -> Self {
        let others = |nodes: &[NodeId]| nodes.iter().copied().filter(|other| *other != node).collect();
        let role = match partition.leader == node {
            true => Role::Leader { in_sync: others(&partition.isr), replicas: others(&partition.replicas) },
            false => Role::Follower,
        };
        let min_in_sync = usize::try_from(min_in_sync).unwrap_or(1).min(partition.replicas.len());
        let (epoch, partition_epoch) = (partition.leader_epoch, partition.partition_epoch);
        Self { epoch, partition_epoch, min_in_sync, role }
    }

    /// Whether this node serves the partition.
    pub fn leads(&self) -> bool {
        matches!(self.role, Role::Leader { .. })
    }
}

/// Whether a led partition has all of its replicas in sync. Operators of Kafka watch these by the same names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    /// All are, or another node leads.
    Whole = 0,
    /// Some are not.
    UnderReplicated = 1,
    /// Some are not, and with one less nothing more is committed.
    AtMinIsr = 2,
    /// Fewer than `min.insync.replicas`: nothing more is committed.
    UnderMinIsr = 3,
}

impl Health {
    fn of(standing: &Standing) -> Self {
        let Role::Leader { in_sync, replicas } = &standing.role else { return Self::Whole };
        match in_sync.len() + 1 {
            count if count < standing.min_in_sync => Self::UnderMinIsr,
            _ if in_sync.len() >= replicas.len() => Self::Whole,
            count if count == standing.min_in_sync => Self::AtMinIsr,
            _ => Self::UnderReplicated,
        }
    }
}

/// The shared side of a hosted partition.
pub struct PartitionShared {
    /// Its topic.
    pub topic_id: TopicId,
    /// The topic's name.
    pub topic: Arc<str>,
    /// Its index.
    pub index: PartitionIndex,
    reader: Arc<LogReader>,
    log_dir: Mutex<Arc<LogDirState>>,
    leader_epoch: AtomicI32,
    /// This node leads.
    leads: AtomicBool,
    /// [`Health`] as a number.
    health: AtomicU8,
    /// How many committed records this replica lacked when it last heard of its leader.
    lag: AtomicI64,
    /// Producers are answered only once their records are on disk.
    synced: AtomicBool,
    /// Its disk failed: nothing is read or written any more.
    offline: AtomicBool,
    /// Those who wait for the high watermark.
    readers: Waiters,
    /// Those who wait for the log's end.
    followers: Waiters,
    /// Sessions of followers, which hear of every change.
    sessions: Mutex<Vec<Weak<News>>>,
    repair: Mutex<Repair>,
    /// An offset that the scrubber should verify ahead of its pass; negative if there is none.
    suspect: AtomicI64,
    /// A closed segment's file was removed under the running broker.
    pub(crate) has_removed_segment: AtomicBool,
    /// Since when the leader's high watermark has been behind its log end without moving; `u64::MAX` if it is not.
    waiting_since: AtomicU64,
    /// Its inventory entry, and its last known high watermark when it was adopted.
    pub(crate) inventory: OnceLock<(Arc<Entry>, Offset)>,
    /// The counters of its topic.
    pub(crate) traffic: OnceLock<Arc<crate::metrics::Traffic>>,
    /// The broker's tiered storage, if it has any.
    pub(crate) tiers: OnceLock<Arc<crate::remote::TieredStorage>>,
}

/// Fetches that wait for one of a log's ends.
#[derive(Default)]
struct Waiters {
    any: AtomicBool,
    waiters: Mutex<Vec<Arc<FetchWaiter>>>,
}

/// More bytes than any fetch wants.
const WAKE: i64 = i64::MAX / 2;

/// A fetch that waits for bytes, in as many partitions as it asked for.
pub struct FetchWaiter {
    wanted: AtomicI64,
    waker: Waker,
    /// Its waker may wait on the partition again, so it is called without the list's lock.
    is_reentrant: bool,
}

impl PartitionShared {
    /// The shared side of a log.
    pub fn new(
        topic_id: TopicId,
        topic: Arc<str>,
        index: PartitionIndex,
        standing: &Standing,
        reader: Arc<LogReader>,
        log_dir: Arc<LogDirState>,
    ) -> Self {
        Self {
            topic_id,
            topic,
            index,
            reader,
            log_dir: Mutex::new(log_dir),
            leader_epoch: AtomicI32::new(standing.epoch.0),
            leads: AtomicBool::new(standing.leads()),
            health: AtomicU8::new(Health::of(standing) as u8),
            lag: AtomicI64::new(0),
            traffic: OnceLock::new(),
            tiers: OnceLock::new(),
            synced: AtomicBool::new(false),
            offline: AtomicBool::new(false),
            readers: Waiters::default(),
            followers: Waiters::default(),
            sessions: Mutex::default(),
            repair: Mutex::default(),
            suspect: AtomicI64::new(-1),
            has_removed_segment: AtomicBool::new(false),
            waiting_since: AtomicU64::new(u64::MAX),
            inventory: OnceLock::new(),
        }
    }

    /// Which it is.
    pub fn replica(&self) -> TopicIdPartition {
        (self.topic_id, self.index)
    }

    /// The partition by its topic's name.
    pub(crate) fn name(&self) -> TopicPartition {
        TopicPartition::new(self.topic.as_ref(), self.index.0)
    }

    pub(crate) fn repair(&self) -> Repair {
        *self.repair.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the repair state if it is still `from`. Returns whether it did.
    pub(crate) fn advance_repair(&self, from: Repair, to: Repair) -> bool {
        let mut repair = self.repair.lock().unwrap_or_else(PoisonError::into_inner);
        if *repair != from {
            return false;
        }
        *repair = to;
        drop(repair);
        self.log_dir().request_review();
        true
    }

    /// Has the scrubber verify the batches from `offset` soon.
    pub(crate) fn suspect(&self, offset: Offset) {
        self.suspect.store(offset.0, Ordering::Relaxed);
        self.log_dir().has_suspects.store(true, Ordering::Release);
    }

    pub(crate) fn take_suspect(&self) -> Option<Offset> {
        Some(Offset(self.suspect.swap(-1, Ordering::Relaxed))).filter(|offset| offset.0 >= 0)
    }

    /// Since when appended records have been waiting for the high watermark to move.
    pub(crate) fn waiting_since(&self) -> Option<MonoTime> {
        Some(MonoTime(self.waiting_since.load(Ordering::Relaxed))).filter(|since| since.0 != u64::MAX)
    }

    pub(crate) fn set_waiting_since(&self, since: Option<MonoTime>) {
        self.waiting_since.store(since.map_or(u64::MAX, |since| since.0), Ordering::Relaxed);
    }

    /// Reads the log.
    pub fn reader(&self) -> &LogReader {
        &self.reader
    }

    /// The directory that its log lies in.
    pub fn log_dir(&self) -> Arc<LogDirState> {
        self.log_dir.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Its log was moved to another directory.
    pub(crate) fn set_log_dir(&self, dir: Arc<LogDirState>) {
        *self.log_dir.lock().unwrap_or_else(PoisonError::into_inner) = dir;
    }

    /// A read of its log failed: what the reader is told. Damage stays, a failing disk is left to another replica.
    pub(crate) fn read_failed(&self, error: &storage::Error) -> ErrorCode {
        tracing::error!(topic = %self.topic, partition = %self.index, %error, "read failed");
        self.observe_read(error);
        match error.kind() {
            ErrorKind::Corrupt => ErrorCode::CORRUPT_MESSAGE,
            ErrorKind::Storage | ErrorKind::Refused => error.code(),
        }
    }

    /// A read of its log failed. One of a file that is gone says nothing: its partition may have been deleted meanwhile.
    pub(crate) fn observe_read(&self, error: &storage::Error) {
        if !error.is_gone() && !error.is_out_of_descriptors() {
            self.observe(error);
        }
    }

    /// An operation on its log failed; whether that is for want of the disk. Deleted topics' directories are renamed under the
    /// hands of whoever writes or syncs there, who then finds nothing at the old place, and the log offline from then on.
    pub fn observe(&self, error: &storage::Error) -> bool {
        let is_set_aside = || {
            let dir = self.reader.dir();
            let name = dir.file_name().unwrap_or_default().to_string_lossy();
            TopicPartition::parse_dir(&name).is_some_and(|(_, kind)| kind != DirKind::Current)
        };
        let may_follow = error.is_gone() || matches!(error, storage::Error::Offline(_));
        let counts = !(may_follow && is_set_aside());
        if counts {
            self.log_dir().observe(error);
        }
        counts
    }

    /// What is to be written down of its log.
    pub fn checkpoint(&self) -> Checkpoint {
        self.reader.checkpoint(self.name())
    }

    /// The epoch of the partition's leader.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        LeaderEpoch(self.leader_epoch.load(Ordering::Acquire))
    }

    /// Sets the leader epoch alone; [`PartitionShared::set_standing`] sets the role too.
    pub fn set_leader_epoch(&self, epoch: LeaderEpoch) {
        self.leader_epoch.store(epoch.0, Ordering::Release);
    }

    /// Whether this node serves it.
    pub fn leads(&self) -> bool {
        self.leads.load(Ordering::Acquire)
    }

    /// This node stands otherwise from now on.
    pub fn set_standing(&self, standing: &Standing) {
        self.health.store(Health::of(standing) as u8, Ordering::Relaxed);
        self.leads.store(standing.leads(), Ordering::Release);
        self.set_leader_epoch(standing.epoch);
    }

    /// How many of its replicas are in sync, if this node leads.
    pub fn health(&self) -> Health {
        match self.health.load(Ordering::Relaxed) {
            1 => Health::UnderReplicated,
            2 => Health::AtMinIsr,
            3 => Health::UnderMinIsr,
            _ => Health::Whole,
        }
    }

    /// How many committed records this replica lacked when it last heard of its leader.
    pub fn lag(&self) -> i64 {
        if self.leads() { 0 } else { self.lag.load(Ordering::Relaxed) }
    }

    /// The leader has committed so many records more than this replica has.
    pub fn set_lag(&self, records: i64) {
        self.lag.store(records.max(0), Ordering::Relaxed);
    }

    /// What producers are promised.
    pub fn durability(&self) -> Durability {
        if self.synced.load(Ordering::Acquire) { Durability::Synced } else { Durability::Written }
    }

    /// Producers are promised something else.
    pub fn set_durability(&self, durability: Durability) {
        self.synced.store(durability == Durability::Synced, Ordering::Release);
    }

    /// Whether the disk below failed.
    pub fn is_offline(&self) -> bool {
        self.offline.load(Ordering::Acquire)
    }

    /// The disk below failed: every waiter looks again and is told.
    pub fn set_offline(&self) {
        self.offline.store(true, Ordering::Release);
        self.wake_all();
    }

    /// Adds a waiter, for the log's end or the high watermark. It must look at the ends once more afterwards.
    pub fn wait(&self, waiter: Arc<FetchWaiter>, for_log_end: bool) {
        let waiters = if for_log_end { &self.followers } else { &self.readers };
        waiters.list().push(waiter);
        waiters.any.store(true, Ordering::SeqCst);
    }

    /// A follower's session hears of every change from now on. It must look at the ends once more afterwards.
    pub fn watch(&self, news: &Arc<News>) {
        let mut sessions = self.sessions.lock().unwrap_or_else(PoisonError::into_inner);
        if !sessions.iter().any(|session| session.as_ptr() == Arc::as_ptr(news)) {
            sessions.push(Arc::downgrade(news));
        }
    }

    fn tell_sessions(&self, is_urgent: bool) {
        let mut sessions = self.sessions.lock().unwrap_or_else(PoisonError::into_inner);
        sessions.retain(|session| {
            session.upgrade().map(|news| news.add(self.topic_id, self.index, is_urgent)).is_some()
        });
    }

    /// Consumers may read further than before, by about the bytes between the two offsets.
    pub fn advanced(&self, from: Offset, to: Offset) {
        self.tell_sessions(false);
        self.readers.arrived(|| self.reader.bytes_between(from, to));
    }

    /// Followers may.
    pub fn written(&self, from: Offset, to: Offset) {
        self.tell_sessions(true);
        self.followers.arrived(|| self.reader.bytes_between(from, to));
    }

    /// Leadership, the log start or the disk changed: every waiter looks again.
    pub fn wake_all(&self) {
        self.tell_sessions(true);
        self.wake_readers();
    }

    /// Every waiting fetch looks again, except those of followers' sessions.
    pub(crate) fn wake_readers(&self) {
        for waiters in [&self.readers, &self.followers] {
            let taken = std::mem::take(&mut *waiters.list());
            for waiter in taken {
                waiter.arrived(WAKE);
            }
        }
    }
}

impl Waiters {
    fn arrived(&self, bytes: impl FnOnce() -> u64) {
        if !self.any.load(Ordering::SeqCst) {
            return;
        }
        let bytes = bytes() as i64;
        let mut waiters = self.list();
        let reentrant: Vec<_> = waiters.extract_if(.., |waiter| waiter.is_reentrant).collect();
        waiters.retain(|waiter| !waiter.arrived(bytes));
        self.any.store(!waiters.is_empty(), Ordering::SeqCst);
        drop(waiters);
        reentrant.iter().for_each(|waiter| _ = waiter.arrived(WAKE));
    }

    fn list(&self) -> std::sync::MutexGuard<'_, Vec<Arc<FetchWaiter>>> {
        self.waiters.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl FetchWaiter {
    /// Waits for `wanted` bytes in all; `waker` wakes its connection.
    pub fn new(wanted: i64, waker: Waker) -> Arc<Self> {
        Arc::new(Self { wanted: AtomicI64::new(wanted), waker, is_reentrant: false })
    }

    /// Waits for any change. `waker` may do its work at once, and wait on the partition again.
    pub(crate) fn reentrant(waker: Waker) -> Arc<Self> {
        Arc::new(Self { wanted: AtomicI64::new(1), waker, is_reentrant: true })
    }

    /// The waker of its connection.
    pub fn waker(&self) -> &Waker {
        &self.waker
    }

    /// Whether enough arrived, or it was cancelled.
    pub fn is_done(&self) -> bool {
        self.wanted.load(Ordering::Acquire) <= 0
    }

    /// Nobody waits any more; partitions let go of it at their next advance.
    pub fn cancel(&self) {
        self.wanted.store(i64::MIN / 2, Ordering::Release);
    }

    /// Counts `bytes`; true when the waiter has what it wanted and can be let go of.
    fn arrived(&self, bytes: i64) -> bool {
        let bytes = bytes.max(1);
        // Every partition that it waits in may count before it is looked at: what is enough must stay enough.
        let before =
            self.wanted.update(Ordering::AcqRel, Ordering::Acquire, |wanted| wanted.saturating_sub(bytes));
        if before > 0 && before <= bytes {
            self.waker.wake_by_ref();
        }
        before <= bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_waiter_is_done_when_its_bytes_have_come() {
        let waiter = FetchWaiter::new(100, Waker::noop().clone());
        assert!(!waiter.arrived(60));
        assert!(!waiter.is_done());
        assert!(waiter.arrived(40));
        assert!(waiter.is_done());
        assert!(waiter.arrived(1), "later advances let go of it too");
    }

    #[test]
    fn a_waiter_that_many_partitions_wake_stays_done() {
        let waiter = FetchWaiter::new(1, Waker::noop().clone());
        for _ in 0..5 {
            assert!(waiter.arrived(WAKE));
            assert!(waiter.is_done());
        }
    }

    #[test]
    fn a_cancelled_waiter_is_let_go_of() {
        let waiter = FetchWaiter::new(100, Waker::noop().clone());
        waiter.cancel();
        assert!(waiter.arrived(1));
    }
}

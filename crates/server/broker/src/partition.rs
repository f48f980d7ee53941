//! The thread-safe view of a hosted partition: its role, its log reader and the fetches that watch it.

mod watchers;

use std::sync::atomic::{AtomicBool, AtomicI32, AtomicI64, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, NodeId, Offset, PartitionIndex, TopicId};
use base::sync::Mutex;
use base::time::MonoTime;
use metadata::image::Partition;
use replication::acks::Durability;
use storage::error::ErrorKind;
use storage::file_names::{DirKind, TopicPartition};
use storage::inventory::Entry;
use storage::log::Checkpoint;
use storage::read::LogReader;

use crate::log_dirs::LogDirState;
use crate::relay::{Relay, RelayedLog};
use crate::repair_state::Repair;
use crate::shard::{CheckEvent, Closed, ShardQueue, StoreCheck, WriteState};
use crate::transactions::durable_topics::DurableTopics;
use watchers::Watchers;
pub(crate) use watchers::{Awaited, ShareWaiter, Subscription};

/// A partition's position in its shard. The generation distinguishes successive partitions in the same
/// position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Slot {
    /// The index in the shard's table.
    pub index: u32,
    /// How many times the index has been reused.
    pub generation: u32,
}

/// The replica id of a debugging consumer, which may read any replica up to its log end offset.
pub(crate) const DEBUGGING_REPLICA_ID: NodeId = NodeId(-2);

/// A topic id and partition index.
pub type TopicIdPartition = (TopicId, PartitionIndex);

/// A reference to a hosted partition. After the partition is removed, its shard fails operations with
/// NOT_LEADER_OR_FOLLOWER.
#[derive(Clone)]
pub struct PartitionHandle {
    /// The shard that owns the log.
    pub shard: Arc<ShardQueue>,
    /// The partition's position in that shard.
    pub slot: Slot,
    /// The state that any thread may read.
    pub shared: Arc<PartitionShared>,
}

/// A replica's leader and ISR state: its role and the epochs in which it has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderAndIsr {
    /// The leader epoch.
    pub epoch: LeaderEpoch,
    /// The partition epoch, which the controller bumps on every change to the partition.
    pub partition_epoch: i32,
    /// `min.insync.replicas`, capped at the replication factor. With a smaller ISR, the high watermark does
    /// not advance.
    pub min_in_sync: usize,
    /// Whether this node leads or follows.
    pub role: Role,
    /// Who appends to the leader's log. The writer changes only with the leader epoch.
    pub writer: Writer,
    /// Whether the partition's records travel to the followers through the object store.
    pub is_relayed: bool,
}

/// The source of a leader's batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Writer {
    /// Producers and coordinators.
    Clients,
    /// A cluster mirror. The log has the leader epochs of the source, which are below this cluster's.
    Mirror,
    /// A cluster mirror that is preparing the log for clients.
    StoppingMirror,
}

/// The role of this node's replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Role {
    /// This node is the leader.
    Leader {
        /// The ISR, without this node.
        in_sync: Vec<NodeId>,
        /// The assigned replicas, without this node.
        replicas: Vec<NodeId>,
    },
    /// Another broker is the leader, or there is none.
    Follower,
}

impl LeaderAndIsr {
    /// Returns the state of `node`'s replica according to the metadata.
    pub fn of(partition: &Partition, node: NodeId, min_in_sync: i32) -> Self {
        let others = |nodes: &[NodeId]| nodes.iter().copied().filter(|other| *other != node).collect();
        let role = match partition.leader == node {
            true => Role::Leader { in_sync: others(&partition.isr), replicas: others(&partition.replicas) },
            false => Role::Follower,
        };
        let min_in_sync = usize::try_from(min_in_sync).unwrap_or(1).min(partition.replicas.len());
        let (epoch, partition_epoch) = (partition.leader_epoch, partition.partition_epoch);
        Self { epoch, partition_epoch, min_in_sync, role, writer: Writer::Clients, is_relayed: false }
    }

    /// Returns whether this node is the leader.
    pub fn leads(&self) -> bool {
        matches!(self.role, Role::Leader { .. })
    }
}

/// The ISR state of a partition, named after Kafka's metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    /// All replicas are in sync, or this node is not the leader.
    FullyReplicated = 0,
    /// Some replicas are out of sync.
    UnderReplicated = 1,
    /// Some replicas are out of sync, and the ISR has exactly `min.insync.replicas` members.
    AtMinIsr = 2,
    /// The ISR is below `min.insync.replicas`, so the high watermark does not advance.
    UnderMinIsr = 3,
}

impl Health {
    fn of(leader_and_isr: &LeaderAndIsr) -> Self {
        let Role::Leader { in_sync, replicas } = &leader_and_isr.role else { return Self::FullyReplicated };
        match in_sync.len() + 1 {
            count if count < leader_and_isr.min_in_sync => Self::UnderMinIsr,
            _ if in_sync.len() >= replicas.len() => Self::FullyReplicated,
            count if count == leader_and_isr.min_in_sync => Self::AtMinIsr,
            _ => Self::UnderReplicated,
        }
    }
}

/// The state of a hosted partition that any thread may read.
pub struct PartitionShared {
    /// The topic id.
    pub topic_id: TopicId,
    /// The topic name.
    pub topic: Arc<str>,
    /// The partition index.
    pub index: PartitionIndex,
    reader: Arc<LogReader>,
    log_dir: Mutex<Arc<LogDirState>>,
    leader_epoch: AtomicI32,
    /// Whether this node is the leader.
    leads: AtomicBool,
    /// The last leader epoch in which the shard has taken over the log as its leader.
    led_epoch: AtomicI32,
    writer: Mutex<Writer>,
    store_check: Mutex<StoreCheck>,
    /// The log end offset at which a mirror's leader was elected. A mirror's leader epoch cache has the source's
    /// epochs, and so lacks this offset.
    pub(crate) elected_at: AtomicI64,
    /// [`Health`] as a number.
    health: AtomicU8,
    /// How far the log end offset was behind the leader's high watermark at the last fetch.
    lag: AtomicI64,
    /// Whether a reassignment is adding this replica, and its log directory had no space for the last fetch.
    is_move_paused: AtomicBool,
    /// Whether produce requests are acknowledged only after an fsync.
    synced: AtomicBool,
    /// Whether the log is offline after a disk failure.
    offline: AtomicBool,
    watchers: Watchers,
    repair: Mutex<Repair>,
    /// An offset that the scrubber should verify ahead of its regular pass; negative if there is none.
    suspect: AtomicI64,
    /// Whether a closed segment's file was removed under the running broker.
    pub(crate) has_removed_segment: AtomicBool,
    /// Whether the replica had lost records, and was elected because no other replica had them.
    pub(crate) serves_incomplete_log: AtomicBool,
    /// When this leader last aborted a transaction without knowing its outcome.
    pub(crate) unknown_abort_at: Mutex<Option<MonoTime>>,
    /// The topics that need an fsync. This is set only for the internal topics that transactions write to.
    pub(crate) durable_topics: OnceLock<Arc<DurableTopics>>,
    /// The leader epoch of the last unclean election that this broker knows of; negative if there is none.
    unclean_epoch: AtomicI32,
    /// The in-sync follower that is furthest behind while the high watermark waits, or [`NodeId::NONE`].
    pub(crate) awaited_follower: AtomicI32,
    /// Since when the leader's high watermark has been behind its log end without moving; `u64::MAX` if it is
    /// not.
    waiting_since: AtomicU64,
    /// The replica's inventory entry, and its last known high watermark when the replica was adopted.
    pub(crate) inventory: OnceLock<(Arc<Entry>, Offset)>,
    /// How many producer ids the log remembers.
    pub(crate) producer_count: AtomicU64,
    /// The traffic counters of the partition's topic.
    pub(crate) traffic: OnceLock<Arc<crate::metrics::Traffic>>,
    /// The broker's tiered storage, if it has any.
    pub(crate) tiers: OnceLock<Arc<crate::remote::TieredStorage>>,
    /// The broker's replication through the object store, if it has a store.
    pub(crate) relay: OnceLock<Arc<Relay>>,
    is_relayed: AtomicBool,
    /// The state of the log's replication through the object store. The shard sets it while it leads a relayed
    /// partition.
    relayed_log: Mutex<Option<Arc<RelayedLog>>>,
}

impl PartitionShared {
    /// Creates the shared state of a partition. In the atomic fields, -1 and the maximum value stand for "none".
    pub fn new(
        topic_id: TopicId,
        topic: Arc<str>,
        index: PartitionIndex,
        leader_and_isr: &LeaderAndIsr,
        reader: Arc<LogReader>,
        log_dir: Arc<LogDirState>,
    ) -> Self {
        Self {
            topic_id,
            topic,
            index,
            reader,
            log_dir: Mutex::new(log_dir),
            leader_epoch: AtomicI32::new(leader_and_isr.epoch.0),
            leads: AtomicBool::new(leader_and_isr.leads()),
            led_epoch: AtomicI32::new(if leader_and_isr.leads() { leader_and_isr.epoch.0 } else { -1 }),
            health: AtomicU8::new(Health::of(leader_and_isr) as u8),
            lag: AtomicI64::new(0),
            writer: Mutex::new(leader_and_isr.writer),
            store_check: Mutex::default(),
            elected_at: AtomicI64::new(i64::MAX),
            is_move_paused: AtomicBool::new(false),
            producer_count: AtomicU64::new(0),
            traffic: OnceLock::new(),
            tiers: OnceLock::new(),
            relay: OnceLock::new(),
            is_relayed: AtomicBool::new(leader_and_isr.is_relayed),
            relayed_log: Mutex::default(),
            synced: AtomicBool::new(false),
            offline: AtomicBool::new(false),
            watchers: Watchers::default(),
            repair: Mutex::default(),
            suspect: AtomicI64::new(-1),
            has_removed_segment: AtomicBool::new(false),
            serves_incomplete_log: AtomicBool::new(false),
            unknown_abort_at: Mutex::default(),
            durable_topics: OnceLock::new(),
            unclean_epoch: AtomicI32::new(-1),
            awaited_follower: AtomicI32::new(NodeId::NONE.0),
            waiting_since: AtomicU64::new(u64::MAX),
            inventory: OnceLock::new(),
        }
    }

    /// Returns the topic id and partition index.
    pub fn replica(&self) -> TopicIdPartition {
        (self.topic_id, self.index)
    }

    /// Returns the topic name and partition index.
    pub(crate) fn name(&self) -> TopicPartition {
        TopicPartition::new(self.topic.as_ref(), self.index.0)
    }

    /// Returns what may close the partition to writes, according to the latest metadata. The shard may not have
    /// applied that metadata yet.
    pub(crate) fn write_state(&self) -> WriteState {
        // The role is read first, because an election marks the store check as required before it publishes the new
        // role.
        let leads = self.leads();
        let writer = *self.writer.lock();
        let is_restoring = self.reader.tiering().is_some_and(|tiering| tiering.is_restoring);
        WriteState { leads, writer, is_restoring, store_check: self.store_check() }
    }

    pub(crate) fn store_check(&self) -> StoreCheck {
        *self.store_check.lock()
    }

    /// Applies `event` to the store check at once, so that it also affects the appends that are already in the shard's
    /// queue.
    pub(crate) fn advance_store_check(&self, event: CheckEvent) {
        let mut check = self.store_check.lock();
        *check = check.after(event);
    }

    pub(crate) fn repair(&self) -> Repair {
        *self.repair.lock()
    }

    /// Changes the repair state if it is still `from`. Returns whether it did.
    pub(crate) fn advance_repair(&self, from: Repair, to: Repair) -> bool {
        let mut repair = self.repair.lock();
        if *repair != from {
            return false;
        }
        *repair = to;
        drop(repair);
        self.log_dir().request_review();
        true
    }

    /// Asks the scrubber to verify the batches from `offset` soon.
    pub(crate) fn suspect(&self, offset: Offset) {
        self.suspect.store(offset.0, Ordering::Relaxed);
        self.log_dir().has_suspects.store(true, Ordering::Release);
    }

    /// Returns the aborted transactions for a read of `bytes` bytes from `from`. If a transaction index cannot be
    /// read, the scrubber is asked to rebuild it.
    pub(crate) fn aborted_transactions(
        &self,
        from: Offset,
        up_to: Offset,
        bytes: usize,
    ) -> Result<Vec<storage::read::AbortedTransaction>, ErrorCode> {
        self.reader.aborted_transactions_of(from, up_to, bytes).map_err(|error| {
            self.reader.find_unreadable_transaction_index(from).inspect(|base| self.suspect(*base));
            self.read_failed(&error)
        })
    }

    /// Returns whether the scrubber has been asked to verify a batch, and has not begun yet.
    pub fn has_suspect(&self) -> bool {
        self.suspect.load(Ordering::Relaxed) >= 0
    }

    pub(crate) fn take_suspect(&self) -> Option<Offset> {
        Some(Offset(self.suspect.swap(-1, Ordering::Relaxed))).filter(|offset| offset.0 >= 0)
    }

    /// Returns since when appended records have been waiting for the high watermark to advance.
    pub(crate) fn waiting_since(&self) -> Option<MonoTime> {
        Some(MonoTime(self.waiting_since.load(Ordering::Relaxed))).filter(|since| since.0 != u64::MAX)
    }

    /// Notes that the leader of this epoch was elected although it may have lacked acknowledged records.
    pub fn set_unclean_epoch(&self, epoch: LeaderEpoch) {
        self.unclean_epoch.store(epoch.0, Ordering::Release);
    }

    /// Returns whether the log ends before an unclean election, so that any of its records may have been acknowledged.
    pub(crate) fn precedes_unclean_election(&self) -> bool {
        let last = crate::leaderless_replicas::last_batch_epoch(&self.reader, self.reader.ends().log_end);
        last.is_some_and(|last| last.0 < self.unclean_epoch.load(Ordering::Acquire))
    }

    pub(crate) fn note_unknown_abort(&self, producer: machine::Producer, now: MonoTime) {
        tracing::error!(partition = %self.name(), producer = %producer.id, epoch = producer.epoch.0, "aborted a transaction whose outcome was lost");
        *self.unknown_abort_at.lock() = Some(now);
    }

    /// Returns how many producer ids the log remembers.
    pub fn producer_count(&self) -> u64 {
        self.producer_count.load(Ordering::Relaxed)
    }

    /// Logs that the records from `start` up to the log start offset were deleted, if there are any.
    pub(crate) fn note_deletion_from(&self, start: Offset, cause: impl FnOnce() -> String) {
        self.log_dir().losses.note_deletion(self, start..self.reader.ends().log_start, cause);
    }

    /// Returns whether transactions on durable topics may depend on this partition.
    pub(crate) fn serves_durable_transactions(&self) -> bool {
        self.durable_topics.get().is_some_and(|topics| !topics.is_empty())
    }

    /// Returns whether a transaction on a durable topic depends on one of these batches.
    pub(crate) fn is_of_durable_transaction(&self, batches: &bytes::Bytes) -> bool {
        self.durable_topics.get().is_some_and(|topics| topics.require_sync(&self.topic, self.index, batches))
    }

    /// Returns whether the offsets that this producer commits here must be marked as needing no sync.
    pub(crate) fn are_offsets_unsynced(&self, producer: base::ids::ProducerId) -> bool {
        self.durable_topics.get().is_some_and(|topics| topics.are_offsets_unsynced(self.index, producer))
    }

    pub(crate) fn set_waiting_since(&self, since: Option<MonoTime>) {
        self.waiting_since.store(since.map_or(u64::MAX, |since| since.0), Ordering::Relaxed);
    }

    /// Returns the log's reader.
    pub fn reader(&self) -> &LogReader {
        &self.reader
    }

    /// Returns the log directory that holds the log.
    pub fn log_dir(&self) -> Arc<LogDirState> {
        self.log_dir.lock().clone()
    }

    /// Records that the log was moved to another directory.
    pub(crate) fn set_log_dir(&self, dir: Arc<LogDirState>) {
        *self.log_dir.lock() = dir;
    }

    /// Reports a failed read and returns the error for the client. Corruption leaves the replica online; an
    /// I/O error fails the log directory, so that another replica takes over.
    pub(crate) fn read_failed(&self, error: &storage::Error) -> ErrorCode {
        tracing::error!(topic = %self.topic, partition = %self.index, %error, "read failed");
        self.observe_read(error);
        match error.kind() {
            ErrorKind::Corrupt => ErrorCode::CORRUPT_MESSAGE,
            ErrorKind::Storage | ErrorKind::Refused => error.code(),
        }
    }

    /// Reports a failed read. A missing file is ignored, because the partition may just have been deleted,
    /// and so is a lack of file descriptors.
    pub(crate) fn observe_read(&self, error: &storage::Error) {
        if !error.is_gone() && !error.is_out_of_descriptors() {
            self.observe(error);
        }
    }

    /// Reports a failed log operation to the log directory. Returns false, without reporting, for the errors
    /// that follow a deletion: the partition directory is renamed during writes and fsyncs, which then fail
    /// with "not found" and leave the log offline.
    pub fn observe(&self, error: &storage::Error) -> bool {
        let is_renamed = || {
            let dir = self.reader.dir();
            let name = dir.file_name().unwrap_or_default().to_string_lossy();
            TopicPartition::parse_dir(&name).is_some_and(|(_, kind)| kind != DirKind::Current)
        };
        let may_be_deletion = error.is_gone() || matches!(error, storage::Error::Offline(_));
        let is_failure = !(may_be_deletion && is_renamed());
        if is_failure {
            self.log_dir().observe(error);
        }
        is_failure
    }

    /// Returns the log's entry for the checkpoint files.
    pub fn checkpoint(&self) -> Checkpoint {
        self.reader.checkpoint(self.name())
    }

    /// Returns the current leader epoch.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        LeaderEpoch(self.leader_epoch.load(Ordering::Acquire))
    }

    /// Checks a request's `current_leader_epoch` against the partition's. -1 skips the check.
    ///
    /// # Errors
    /// FENCED_LEADER_EPOCH if the request's epoch is older, UNKNOWN_LEADER_EPOCH if it is newer.
    pub fn check_leader_epoch(&self, requested: LeaderEpoch) -> Result<(), ErrorCode> {
        let current = self.leader_epoch();
        match requested {
            LeaderEpoch::NONE => Ok(()),
            requested if requested < current => Err(ErrorCode::FENCED_LEADER_EPOCH),
            requested if requested > current => Err(ErrorCode::UNKNOWN_LEADER_EPOCH),
            _ => Ok(()),
        }
    }

    /// Sets the leader epoch alone; [`PartitionShared::set_leader_and_isr`] sets the role too.
    pub fn set_leader_epoch(&self, epoch: LeaderEpoch) {
        self.leader_epoch.store(epoch.0, Ordering::Release);
    }

    /// Returns whether this node is the leader.
    pub fn leads(&self) -> bool {
        self.leads.load(Ordering::Acquire)
    }

    /// Returns whether the shard has taken the lead in the current epoch. Until then the shard may still apply a fetch
    /// response of the former leader, and so truncate records that a follower has just been compared with.
    #[inline]
    pub(crate) fn has_taken_lead(&self) -> bool {
        self.led_epoch.load(Ordering::Acquire) == self.leader_epoch().0
    }

    pub(crate) fn on_lead_taken(&self, epoch: LeaderEpoch) {
        self.led_epoch.store(epoch.0, Ordering::Release);
    }

    /// Returns the offset at which this leader's epoch starts, if it is not the log end offset.
    pub(crate) fn epoch_start(&self) -> Option<Offset> {
        let elected_at = || Offset(self.elected_at.load(Ordering::Acquire)).min(self.reader.ends().log_end);
        self.reader
            .start_of_epoch(self.leader_epoch())
            .or_else(|| self.write_state().is(Closed::Mirrored).then(elected_at))
    }

    /// Returns the largest epoch up to `fetched` with its end offset, for the divergence check of a fetch. The follower
    /// of a mirror may have copied a later epoch than its new leader.
    pub(crate) fn end_of_fetched_epoch(&self, fetched: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        let latest = || {
            (
                self.reader.latest_epoch().map_or(fetched, |latest| latest.min(fetched)),
                self.reader.ends().log_end,
            )
        };
        self.reader
            .end_offset_for_epoch(fetched)
            .or_else(|| self.write_state().is(Closed::Mirrored).then(latest))
    }

    /// Publishes a new role, leader epoch and ISR state.
    pub fn set_leader_and_isr(&self, leader_and_isr: &LeaderAndIsr) {
        self.health.store(Health::of(leader_and_isr) as u8, Ordering::Relaxed);
        *self.writer.lock() = leader_and_isr.writer;
        self.is_relayed.store(leader_and_isr.is_relayed, Ordering::Relaxed);
        self.leads.store(leader_and_isr.leads(), Ordering::Release);
        self.set_leader_epoch(leader_and_isr.epoch);
    }

    /// Returns whether the partition's records travel through the object store, according to the latest metadata.
    pub(crate) fn is_relayed(&self) -> bool {
        self.is_relayed.load(Ordering::Relaxed)
    }

    pub(crate) fn relayed_log(&self) -> Option<Arc<RelayedLog>> {
        self.relayed_log.lock().clone()
    }

    pub(crate) fn set_relayed_log(&self, log: Option<Arc<RelayedLog>>) {
        *self.relayed_log.lock() = log;
    }

    /// Returns the ISR state; always [`Health::FullyReplicated`] on a follower.
    pub fn health(&self) -> Health {
        match self.health.load(Ordering::Relaxed) {
            1 => Health::UnderReplicated,
            2 => Health::AtMinIsr,
            3 => Health::UnderMinIsr,
            _ => Health::FullyReplicated,
        }
    }

    /// Returns how many records this follower was behind the leader's high watermark at its last fetch; 0 on
    /// the leader.
    pub fn lag(&self) -> i64 {
        if self.leads() { 0 } else { self.lag.load(Ordering::Relaxed) }
    }

    /// Sets how many records this follower is behind the leader's high watermark.
    pub fn set_lag(&self, records: i64) {
        self.lag.store(records.max(0), Ordering::Relaxed);
    }

    /// Returns whether a replica that a reassignment is adding may append `bytes`. Such a replica must leave space for
    /// the live traffic of its log directory.
    pub fn admits_move(&self, bytes: u64) -> bool {
        let has_headroom = self.log_dir().has_headroom(bytes);
        self.is_move_paused.store(!has_headroom, Ordering::Relaxed);
        has_headroom
    }

    pub(crate) fn is_move_paused(&self) -> bool {
        self.is_move_paused.load(Ordering::Relaxed)
    }

    /// Returns whether appends are acknowledged after a write or after an fsync.
    pub fn durability(&self) -> Durability {
        if self.synced.load(Ordering::Acquire) { Durability::Synced } else { Durability::Written }
    }

    /// Sets whether appends are acknowledged after a write or after an fsync.
    pub fn set_durability(&self, durability: Durability) {
        self.synced.store(durability == Durability::Synced, Ordering::Release);
    }

    /// Returns whether the log is offline after a disk failure.
    pub fn is_offline(&self) -> bool {
        self.offline.load(Ordering::Acquire)
    }

    /// Marks the log offline and wakes all parked fetches, which then get the error.
    pub fn set_offline(&self) {
        self.offline.store(true, Ordering::Release);
        self.wake_all();
    }
}

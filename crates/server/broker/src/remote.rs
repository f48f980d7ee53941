//! Tiered storage (KIP-405) on a broker.
//!
//! ```text
//! fetch below the local log start ─► cache ── miss ──► download ─► verify ─► cache ─► wake parked fetches
//! every interval: read the metadata topic ─► retention ─► leader: roll, upload, delete, reconcile
//! ```
//! Connections use only the cache and the catalog. Everything that blocks is a task of the [`TieringWorker`],
//! so a store that is down or slow delays only remote reads.

mod chunk_cache;
mod delete;
mod deleted_topics;
mod executor;
mod follower;
mod log_end;
mod manager;
mod metadata_cache;
mod metadata_topic;
mod ownership;
mod partition_state;
mod read;
mod reconcile;
mod retention;
mod rollback;
mod scrub;
mod scrub_schedule;
mod segment_age;
mod status;
mod truncation;
mod upload;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, OnceLock};
use std::task::Waker;

use base::config::tiered_storage::RemoteSettings;
use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, Offset, PartitionIndex};
use base::sync::Mutex;
use base::time::{MonoTime, Now};
use replication::throttle::Throttle;
use storage::log::Log;
use storage::remote::{OwnerCache, RemoteLog, RemotePartition, RemoteStore, StoreError, TopicFolder};

use crate::broker::Broker;
use crate::mpsc_queue::Queue;
use crate::partition::{PartitionHandle, PartitionShared, TopicIdPartition};
use crate::shard::Op;
use crate::task_clock::{Clock, Task};
use chunk_cache::Cache;
pub use executor::TieringWorker;
use executor::{Permit, Permits, Signal};
pub use log_end::ReadSavedEnd;
use metadata_cache::Catalog;
use ownership::{Lease, NotOwner};
use partition_state::PartitionStates;
pub(crate) use read::{Delay, RemoteSearch};
pub use status::TierStatus;
pub use truncation::Cut;

/// The tiered storage state that connections and the worker share.
pub struct TieredStorage {
    store: Arc<dyn RemoteStore>,
    settings: RemoteSettings,
    /// Tasks that the worker has not started yet.
    jobs: Queue<Job>,
    /// The running activities that belong to no partition.
    running: Mutex<BTreeSet<Activity>>,
    partitions: PartitionStates,
    catalog: Mutex<Catalog>,
    cache: Mutex<Cache>,
    /// The limits on running downloads and on queued ones.
    downloads_max: Mutex<(usize, usize)>,
    /// The last failure of each activity that cleans up after whole topics. An entry stays until its activity
    /// succeeds.
    cleanup_failures: Mutex<BTreeMap<Activity, String>>,
    /// The topics whose deletion is still to be recorded in the store.
    deleted_topics: Mutex<BTreeSet<TopicFolder>>,
    /// The topics with segments in the store that the cluster neither has nor has deleted.
    unknown_topics: Mutex<BTreeSet<TopicFolder>>,
    read_saved_end: OnceLock<ReadSavedEnd>,
    /// Signalled to start a round early.
    due: Signal,
    /// Signalled when a download or a read of the metadata topic has ended.
    loaded: Signal,
    counters: Counters,
    backup_problems: Mutex<Vec<String>>,
}

/// Tiered storage counters since the process started.
#[derive(Default)]
#[non_exhaustive]
pub struct Counters {
    /// Bytes of segments that were uploaded.
    pub uploaded_bytes: AtomicU64,
    /// Bytes of segments that were downloaded.
    pub downloaded_bytes: AtomicU64,
    /// Failed attempts to upload a segment.
    pub upload_errors: AtomicU64,
    /// Failed or corrupt downloads.
    pub download_errors: AtomicU64,
    /// Failed attempts to delete objects.
    pub delete_errors: AtomicU64,
}

type Job = Box<dyn FnOnce(Context) -> Task + Send>;

/// The key of a task of which at most one instance runs at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Activity {
    /// The round for the partitions whose segments one partition of the metadata topic lists.
    Round(PartitionIndex),
    /// The cleanup after topics that are no longer tiered, for one partition of the metadata topic.
    Cleanup(PartitionIndex),
    CheckOwner,
    RecordDeletions,
    ReviewTopicFolders,
    Of(TopicIdPartition, Kind),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    ReadMetadata,
    CheckOwner,
    CheckLogEnd,
    Upload,
    Download,
    Delete,
    DeleteLocal,
    Reconcile,
    Scrub,
    RepairLocal,
    StartFollower,
}

/// Why a task failed. A failed task is retried.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    NotOwner(#[from] NotOwner),
    #[error("topic __remote_log_metadata: {0}")]
    Metadata(String),
    #[error(transparent)]
    Local(#[from] storage::Error),
    #[error(
        "{key} has records that this log never had at these offsets, so the cluster was put back to an earlier state. \
         Restore into an empty cluster, or delete that segment's objects to keep this log"
    )]
    Diverged { key: String },
    #[error("{0}")]
    Other(String),
    /// Not worth a warning: the leader changed, or the replica is gone.
    #[error("the replica changed")]
    Obsolete,
}

/// The handles that every task uses.
#[derive(Clone)]
struct Context {
    broker: Arc<Broker>,
    tiers: Arc<TieredStorage>,
    clock: Arc<Clock>,
    limits: Arc<Limits>,
}

#[derive(Default)]
struct Limits {
    uploads: Permits,
    downloads: Permits,
    housekeeping: Permits,
    /// A semaphore for each partition of the metadata topic, which allows one reader at a time.
    metadata_reads: Mutex<BTreeMap<PartitionIndex, Permits>>,
    upload_rate: Mutex<Throttle>,
    download_rate: Mutex<Throttle>,
    /// The number of tiered partitions that this broker led in the last round.
    led_count: AtomicUsize,
    /// The activities that found everything in order, and skip the rounds before this time.
    idle_until: Mutex<BTreeMap<Activity, MonoTime>>,
    /// Allows one check of the store's owner marker at a time.
    owner_checks: Permits,
    lease: Mutex<Option<Lease>>,
    owner: OwnerCache,
}

/// A replica in the leader epoch in which a task began.
#[derive(Clone)]
struct Replica {
    handle: PartitionHandle,
    epoch: LeaderEpoch,
}

impl From<ErrorCode> for Failure {
    fn from(code: ErrorCode) -> Self {
        Self::Metadata(code.to_string())
    }
}

impl TieredStorage {
    /// Creates the shared state. `waker` schedules the worker on its own thread.
    pub fn new(store: Arc<dyn RemoteStore>, settings: RemoteSettings, waker: Waker) -> Arc<Self> {
        Arc::new(Self {
            store,
            cache: Mutex::new(Cache::new(settings.cache_size)),
            downloads_max: Mutex::new((1, 0)),
            settings,
            jobs: Queue::new(waker),
            running: Mutex::default(),
            partitions: PartitionStates::default(),
            catalog: Mutex::default(),
            cleanup_failures: Mutex::default(),
            deleted_topics: Mutex::default(),
            unknown_topics: Mutex::default(),
            read_saved_end: OnceLock::new(),
            due: Signal::default(),
            loaded: Signal::default(),
            counters: Counters::default(),
            backup_problems: Mutex::default(),
        })
    }

    /// Returns the counters.
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// Returns the size of the cache in bytes.
    pub fn cached_bytes(&self) -> u64 {
        self.cache.lock().size()
    }

    /// Returns a partition's uploaded segments, or `None` until the metadata topic has been read once.
    pub fn remote_log(&self, partition: TopicIdPartition) -> Option<Arc<RemoteLog>> {
        self.catalog.lock().uploaded(partition)
    }

    /// Returns the end of the last recorded deletion of segments that starts below `limit`.
    fn deleted_end(&self, partition: TopicIdPartition, limit: Offset) -> Offset {
        self.catalog.lock().deleted_end(partition, limit)
    }

    /// Stores the problems of the last backup for `ottla status`, and logs the new ones.
    pub fn set_backup_problems(&self, problems: Vec<String>) {
        let mut known = self.backup_problems.lock();
        for problem in problems.iter().filter(|problem| !known.contains(problem)) {
            tracing::warn!("{problem}");
        }
        *known = problems;
    }

    pub(crate) fn backup_problems(&self) -> Vec<String> {
        self.backup_problems.lock().clone()
    }

    pub(crate) fn settings(&self) -> &RemoteSettings {
        &self.settings
    }

    /// Starts the next round early.
    pub(crate) fn trigger_round(&self) {
        self.due.notify();
    }

    fn spawn<F: Future<Output = ()> + Send + 'static>(
        &self,
        task: impl FnOnce(Context) -> F + Send + 'static,
    ) {
        self.jobs.submit_one(Box::new(|context| Box::pin(task(context))));
    }

    /// Marks an activity as running. Returns false if it is running already.
    fn begin(&self, activity: Activity) -> bool {
        match activity {
            Activity::Of(partition, kind) => self.partitions.update(partition, |state| state.begin(kind)),
            _ => self.running.lock().insert(activity),
        }
    }

    fn end(&self, activity: Activity) {
        match activity {
            Activity::Of(partition, kind) => self.partitions.update(partition, |state| state.end(kind)),
            _ => {
                let was_running = self.running.lock().remove(&activity);
                assert!(was_running, "an activity ends only after it has begun");
            }
        }
    }

    /// Starts a task unless one is running for this activity, or the activity is idle.
    fn spawn_once<F: Future<Output = ()> + Send + 'static>(
        &self,
        activity: Activity,
        task: impl FnOnce(Context) -> F + Send + 'static,
    ) {
        if self.begin(activity) {
            self.spawn(move |context| async move {
                let tiers = context.tiers.clone();
                if !context.is_idle(activity) {
                    task(context).await;
                }
                tiers.end(activity);
            });
        }
    }

    /// Records a task's outcome for the status, and logs changes between success and failure.
    fn record_outcome<T>(&self, shared: &PartitionShared, kind: Kind, outcome: &Result<T, Failure>) {
        let partition = shared.name();
        match outcome {
            Ok(_) if self.partitions.update(shared.replica(), |state| state.succeed(kind)) => {
                tracing::info!(%partition, "tiered storage can {} again", kind.verb())
            }
            Ok(_) | Err(Failure::Obsolete | Failure::NotOwner(NotOwner::Unclaimed)) => {}
            // Lost ownership is reported once, by the tasks that check it, and not for each task that it stops.
            Err(Failure::NotOwner(_)) if !matches!(kind, Kind::CheckOwner | Kind::CheckLogEnd) => {}
            Err(failure) => {
                if self.partitions.update(shared.replica(), |state| state.fail(kind, failure.to_string())) {
                    tracing::warn!(%partition, "tiered storage cannot {}; retrying: {failure}", kind.verb());
                }
            }
        }
    }
}

impl Kind {
    fn verb(self) -> &'static str {
        match self {
            Self::ReadMetadata => "read its metadata",
            Self::CheckOwner => "upload or delete",
            Self::CheckLogEnd => "compare the log end with the store and take records",
            Self::Upload => "upload",
            Self::Download => "serve remote records",
            Self::Delete => "delete objects",
            Self::DeleteLocal => "confirm the copies of local segments",
            Self::Reconcile => "compare the store with its metadata",
            Self::Scrub => "scrub the store",
            Self::RepairLocal => "repair a local batch",
            Self::StartFollower => "start the follower after the remote segments",
        }
    }
}

impl Context {
    fn now(&self) -> Now {
        self.clock.now()
    }

    /// Returns the uploaded segments, except those that are known to be damaged.
    fn remote_log(&self, shared: &PartitionShared) -> Result<Arc<RemoteLog>, Failure> {
        self.tiers.intact_log(shared.replica()).ok_or(Failure::Obsolete)
    }

    /// Returns the segments that the metadata topic lists as uploaded.
    fn listed_log(&self, shared: &PartitionShared) -> Result<Arc<RemoteLog>, Failure> {
        self.tiers.remote_log(shared.replica()).ok_or(Failure::Obsolete)
    }

    async fn housekeeping_permit(&self) -> Option<Permit> {
        self.limits
            .housekeeping
            .acquire(self.broker.config().remote_log_manager_expiration_thread_pool_size)
            .await
    }

    fn random_below(&self, bound: u64) -> u64 {
        (self.broker.fresh_id().as_u128() % u128::from(bound.max(1))) as u64
    }

    /// Waits until `throttle` allows more, and counts `bytes`.
    async fn throttle(&self, throttle: &Mutex<Throttle>, bytes: usize, rate: impl Fn(&Broker) -> i64) {
        loop {
            let rate = Some(rate(&self.broker)).filter(|rate| *rate < i64::MAX);
            let next_check = throttle.lock().next_check(rate, self.now());
            let Some(at) = next_check else {
                if let Some(rate) = rate {
                    throttle.lock().take(bytes, rate, self.now());
                }
                return;
            };
            self.clock.sleep_until(at).await;
        }
    }

    /// Sleeps for the exponential backoff after `failures` consecutive failures.
    async fn back_off(&self, failures: u32) {
        let config = self.broker.config();
        let ms = config
            .remote_log_manager_task_retry_backoff_ms
            .saturating_mul(1 << failures.saturating_sub(1).min(30));
        let random = self.random_below(2001) as f64 / 1000.0 - 1.0;
        let ms = ms.min(config.remote_log_manager_task_retry_backoff_max_ms) as f64
            * (1.0 + random * config.remote_log_manager_task_retry_jitter);
        self.clock.sleep_ms(ms as i64).await;
    }
}

impl Replica {
    fn new(handle: PartitionHandle) -> Self {
        Self { epoch: handle.shared.leader_epoch(), handle }
    }

    fn shared(&self) -> &PartitionShared {
        &self.handle.shared
    }

    fn partition(&self) -> RemotePartition {
        RemotePartition::new(self.shared().topic.clone(), self.shared().topic_id, self.shared().index)
    }

    /// Checks that this broker still leads the tiered partition in the task's epoch.
    fn check_leads(&self, broker: &Broker) -> Result<(), Failure> {
        let led = broker.led(self.shared().topic_id, self.shared().index);
        let is_same = led.is_ok_and(|led| {
            Arc::ptr_eq(&led.shared, &self.handle.shared) && led.shared.leader_epoch() == self.epoch
        });
        (is_same && self.shared().reader().tiering().is_some()).then_some(()).ok_or(Failure::Obsolete)
    }

    /// Maps a local read error. A missing segment was deleted by retention, which is not a failure.
    fn local_failure(&self, error: storage::Error) -> Failure {
        self.shared().observe_read(&error);
        if error.is_gone() { Failure::Obsolete } else { error.into() }
    }

    /// Runs `operation` on the log's shard. An error of `operation` takes the log offline.
    async fn with_log<T: Send + 'static>(
        &self,
        operation: impl FnOnce(&mut Log, Now) -> Result<T, storage::Error> + Send + 'static,
    ) -> Result<T, Failure> {
        let (sender, receiver) = futures_channel::oneshot::channel();
        let operation = move |log: &mut Log, now| operation(log, now).map(|result| _ = sender.send(result));
        self.handle.shard.submit_one(Op::WithLog(self.handle.slot, Box::new(operation)));
        receiver.await.map_err(|_| Failure::Obsolete)
    }
}

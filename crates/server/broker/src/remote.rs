//! Tiered storage (KIP-405) on a broker.
//!
//! ```text
//!  fetch below the local start ─► cache ── miss ──► download ─► verify ─► cache ─► the partition's readers look again
//!  every interval: read the metadata topic ─► retention ─► on the leader: upload, delete, reconcile with the store
//! ```
//! Connections use only the cache and the catalog. Everything that waits is a task of the [`TieringWorker`], so a store that is down
//! or slow delays only remote reads.

mod cache;
mod catalog;
mod delete;
mod follower;
mod manager;
mod metadata_log;
mod read;
mod reconcile;
mod status;
mod tasks;
mod upload;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;

use base::config::remote::RemoteSettings;
use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, PartitionIndex};
use base::time::{MonoTime, Now};
use replication::throttle::Throttle;
use storage::log::Log;
use storage::remote::{RemoteLog, RemotePartition, RemoteStart, RemoteStore, StoreError};

use crate::broker::Broker;
use crate::partition::{PartitionHandle, PartitionShared, TopicIdPartition};
use crate::queue::Queue;
use crate::shard::Op;
use cache::Cache;
use catalog::Catalog;
pub(crate) use read::{Delay, RemoteSearch};
pub use status::TierStatus;
pub use tasks::TieringWorker;
use tasks::{Clock, Permits, Signal, Task};

/// What connections and the worker share.
pub struct TieredStorage {
    store: Arc<dyn RemoteStore>,
    settings: RemoteSettings,
    /// Tasks that the worker has not started yet.
    jobs: Queue<Job>,
    running: Mutex<BTreeSet<Activity>>,
    catalog: Mutex<Catalog>,
    cache: Mutex<Cache>,
    /// How many downloads may run, and how many more may wait.
    downloads_max: Mutex<(usize, usize)>,
    /// The state with which a follower continues in a leader epoch, until its fetcher takes it.
    starts: Mutex<BTreeMap<TopicIdPartition, (LeaderEpoch, RemoteStart)>>,
    /// The last failure of each activity of a partition, until it succeeds.
    failures: Mutex<BTreeMap<(TopicIdPartition, Kind), String>>,
    /// A round should begin before its time.
    due: Signal,
    /// A download or a read of the metadata topic has ended.
    loaded: Signal,
    counters: Counters,
    backup_problems: Mutex<Vec<String>>,
}

/// Totals since the start.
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

/// What runs at most once at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Activity {
    /// The round of the partitions that one partition of the metadata topic describes.
    Round(PartitionIndex),
    /// The deletion of what that partition lists of deleted topics.
    Cleanup(PartitionIndex),
    Of(TopicIdPartition, Kind),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    ReadMetadata,
    Upload,
    Download,
    Delete,
    Reconcile,
    StartFollower,
}

/// Why a task failed. It is tried again.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("topic __remote_log_metadata: {0}")]
    Metadata(String),
    #[error(transparent)]
    Local(#[from] storage::Error),
    #[error("{0}")]
    Other(String),
    /// Not worth a warning: the leader changed, or the replica is gone.
    #[error("the replica changed")]
    Obsolete,
}

/// What a task works with.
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
    /// One reader at a time for each partition of the metadata topic.
    metadata_reads: Mutex<BTreeMap<PartitionIndex, Permits>>,
    upload_rate: Mutex<Throttle>,
    download_rate: Mutex<Throttle>,
    /// For each led partition, when the store is next listed: for orphans, and for a hole.
    reconcile_at: Mutex<BTreeMap<TopicIdPartition, (MonoTime, MonoTime)>>,
}

/// A replica in the leader epoch in which a task began.
#[derive(Clone)]
struct Replica {
    handle: PartitionHandle,
    epoch: LeaderEpoch,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl From<ErrorCode> for Failure {
    fn from(code: ErrorCode) -> Self {
        Self::Metadata(code.to_string())
    }
}

impl TieredStorage {
    /// `waker` has the worker run soon, on its own thread.
    pub fn new(store: Arc<dyn RemoteStore>, settings: RemoteSettings, waker: Waker) -> Arc<Self> {
        Arc::new(Self {
            store,
            cache: Mutex::new(Cache::new(settings.cache_size)),
            downloads_max: Mutex::new((1, 0)),
            settings,
            jobs: Queue::new(waker),
            running: Mutex::default(),
            catalog: Mutex::default(),
            starts: Mutex::default(),
            failures: Mutex::default(),
            due: Signal::default(),
            loaded: Signal::default(),
            counters: Counters::default(),
            backup_problems: Mutex::default(),
        })
    }

    /// Its totals.
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// The bytes in the cache.
    pub fn cached_bytes(&self) -> u64 {
        lock(&self.cache).size()
    }

    /// A partition's uploaded segments. `None` until the metadata topic was read once.
    pub fn remote_log(&self, partition: TopicIdPartition) -> Option<Arc<RemoteLog>> {
        lock(&self.catalog).uploaded(partition)
    }

    /// Keeps what went wrong in the last backup for `ottla status`, and logs what is new.
    pub fn set_backup_problems(&self, problems: Vec<String>) {
        let mut known = lock(&self.backup_problems);
        problems
            .iter()
            .filter(|problem| !known.contains(problem))
            .for_each(|problem| tracing::warn!("{problem}"));
        *known = problems;
    }

    pub(crate) fn backup_problems(&self) -> Vec<String> {
        lock(&self.backup_problems).clone()
    }

    pub(crate) fn settings(&self) -> &RemoteSettings {
        &self.settings
    }

    /// Begins the next round soon.
    pub(crate) fn hurry(&self) {
        self.due.notify();
    }

    fn spawn<F: Future<Output = ()> + Send + 'static>(
        &self,
        task: impl FnOnce(Context) -> F + Send + 'static,
    ) {
        self.jobs.submit_one(Box::new(|context| Box::pin(task(context))));
    }

    /// Starts a task unless one runs for this activity.
    fn spawn_once<F: Future<Output = ()> + Send + 'static>(
        &self,
        activity: Activity,
        task: impl FnOnce(Context) -> F + Send + 'static,
    ) {
        if lock(&self.running).insert(activity) {
            self.spawn(move |context| async move {
                let tiers = context.tiers.clone();
                task(context).await;
                lock(&tiers.running).remove(&activity);
            });
        }
    }

    /// Keeps the outcome for the status, and logs its changes.
    fn note<T>(&self, shared: &PartitionShared, kind: Kind, outcome: &Result<T, Failure>) {
        let (key, partition) = ((shared.replica(), kind), shared.name());
        match outcome {
            Ok(_) if lock(&self.failures).remove(&key).is_some() => {
                tracing::info!(%partition, "tiered storage can {} again", kind.verb())
            }
            Ok(_) | Err(Failure::Obsolete) => {}
            Err(failure) => {
                if lock(&self.failures).insert(key, failure.to_string()).is_none() {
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
            Self::Upload => "upload",
            Self::Download => "serve remote records",
            Self::Delete => "delete objects",
            Self::Reconcile => "compare the store with its metadata",
            Self::StartFollower => "start the follower after the remote segments",
        }
    }
}

impl Context {
    fn now(&self) -> Now {
        self.clock.now()
    }

    fn remote_log(&self, shared: &PartitionShared) -> Result<Arc<RemoteLog>, Failure> {
        self.tiers.remote_log(shared.replica()).ok_or(Failure::Obsolete)
    }

    /// Waits until `throttle` allows more, and counts `bytes`.
    async fn throttle(&self, throttle: &Mutex<Throttle>, bytes: usize, rate: impl Fn(&Broker) -> i64) {
        loop {
            let rate = Some(rate(&self.broker)).filter(|rate| *rate < i64::MAX);
            let next_check = lock(throttle).next_check(rate, self.now());
            match next_check {
                Some(at) => self.clock.sleep_until(at).await,
                None => {
                    return rate.into_iter().for_each(|rate| lock(throttle).take(bytes, rate, self.now()));
                }
            }
        }
    }

    /// Waits after the `failures`th failure in a row.
    async fn back_off(&self, failures: u32) {
        let config = self.broker.config();
        let ms = config
            .remote_log_manager_task_retry_backoff_ms
            .saturating_mul(1 << failures.saturating_sub(1).min(30));
        let random = (self.broker.fresh_id().as_u128() % 2001) as f64 / 1000.0 - 1.0;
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

    /// Runs `visit` on the log's shard. An error of `visit` takes the log offline.
    async fn visit<T: Send + 'static>(
        &self,
        visit: impl FnOnce(&mut Log, Now) -> Result<T, storage::Error> + Send + 'static,
    ) -> Result<T, Failure> {
        let (sender, receiver) = futures_channel::oneshot::channel();
        let visit = move |log: &mut Log, now| visit(log, now).map(|result| _ = sender.send(result));
        self.handle.shard.submit_one(Op::Visit(self.handle.slot, Box::new(visit)));
        receiver.await.map_err(|_| Failure::Obsolete)
    }
}

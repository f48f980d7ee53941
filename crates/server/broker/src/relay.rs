//! The *relay*: replication through the object store, for topics with `ottla.replication.mode=store`.
//!
//! The leader *holds* appends until it has uploaded them, and then *releases* them to the followers. An *extent* says
//! where in an object a partition's batches are.
//!
//! ```text
//!  leader:    append ─► held ─► one object for all partitions ─► released, as extents
//!  follower:  Fetch ─► extents ─► download, verify ─► append ─► the next Fetch acknowledges
//! ```
//! An object only carries bytes. Every log is written as in direct replication, and no acknowledgement, election or
//! truncation depends on an object. So the response to every failure is to bypass the store: the leader releases
//! what it holds without extents, and the follower asks for records.
//!
//! Invariants, which the simulator checks with `--world relay` and `--mode relay`:
//! - An extent is served only in the leader epoch in which its records were appended.
//! - A key never has two contents.
//! - Every append is released within the interval and [`TIMEOUT_MS`].
//! - Other topics never wait for the store, because they have their own replica fetchers.

mod cleanup;
mod download;
mod extent;
mod relayed_log;
mod repetition;
mod upload;
mod worker;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::Waker;

use base::config::BrokerConfig;
use base::config::replication_mode::{MODE, ReplicationMode};
use base::ids::NodeId;
use base::sync::Mutex;
use bytes::Bytes;
use metadata::image::Image;
use storage::remote::{Call, RemoteStore, StoreError};

use crate::broker::Broker;
use crate::mpsc_queue::Queue;
pub use extent::READS_STORE;
pub(crate) use relayed_log::{Available, Content, RelayedLog};
use worker::Job;
pub use worker::RelayWorker;

/// How long an upload or a download may take.
pub const TIMEOUT_MS: i64 = 2_000;
/// How long the store is bypassed before each probe.
pub const BYPASS_MS: i64 = 10_000;

/// The settings of a [`Relay`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RelaySettings {
    /// How long an object is kept.
    pub object_lifetime_ms: i64,
    /// The pause between two searches for objects that their broker did not delete.
    pub sweep_interval_ms: i64,
    folder: String,
    interval_ms: i64,
    object_bytes: usize,
    min_bytes: usize,
}

/// The state that shards, connections, replica fetchers and the [`RelayWorker`] share.
pub struct Relay {
    store: Arc<dyn RemoteStore>,
    settings: RelaySettings,
    jobs: Queue<Job>,
    held: Mutex<Held>,
    status: Mutex<Status>,
    /// Why the last deletion has failed. The next successful deletion clears this.
    delete_failure: Mutex<Option<StoreError>>,
    counters: RelayCounters,
}

/// The appends that wait for the next upload.
#[derive(Default)]
struct Held {
    logs: Vec<Arc<RelayedLog>>,
    bytes: usize,
    /// Bytes of this interval that were released at once, because the broker is quiet.
    passed_bytes: usize,
    /// Whether the last interval with appends had enough of them for an upload.
    is_busy: bool,
}

impl Held {
    fn has_appends(&self) -> bool {
        !self.logs.is_empty() || self.passed_bytes > 0
    }

    fn stays_quiet_with(&self, bytes: usize, upload_bytes_min: usize) -> bool {
        !self.is_busy && self.bytes + self.passed_bytes + bytes < upload_bytes_min
    }

    /// Ends the interval, and returns its appends.
    fn take(&mut self, upload_bytes_min: usize) -> Self {
        let is_busy = self.bytes + self.passed_bytes >= upload_bytes_min;
        std::mem::replace(self, Self { is_busy, ..Self::default() })
    }
}

/// Whether the store is in use. A failure leads to `Bypassed` and starts a probe, and only that probe leads back.
enum Status {
    Relaying,
    Bypassed(Failure),
}

/// Why the store is bypassed.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("an upload took more than {TIMEOUT_MS} ms")]
    SlowUpload,
    #[error("a download took more than {TIMEOUT_MS} ms")]
    SlowDownload,
    #[error("{0} does not exist; all brokers need the same store and key prefix")]
    Missing(String),
    #[error("{0} was corrupt when it was downloaded")]
    Corrupt(String),
    #[error("a leader sent an invalid list of extents")]
    InvalidExtents,
}

/// Counters since the process started.
#[derive(Default)]
#[non_exhaustive]
pub struct RelayCounters {
    /// Bytes of records that followers were told to download.
    pub sent_through_store_bytes: AtomicU64,
    /// Bytes of records of the same topics that were sent to followers directly.
    pub sent_directly_bytes: AtomicU64,
    /// How often the broker has begun to bypass the store.
    pub bypasses: AtomicU64,
    /// How long the last stored object took, from the end of its interval, in ms.
    pub last_upload_ms: AtomicU64,
    /// How long the downloads for the last Fetch took, in ms.
    pub last_download_ms: AtomicU64,
    /// Uploads.
    pub puts: Arc<RequestCounters>,
    /// Downloads.
    pub gets: Arc<RequestCounters>,
    /// Deletions.
    pub deletes: Arc<RequestCounters>,
    /// Listings.
    pub lists: Arc<RequestCounters>,
}

/// The counters of one kind of request to the store.
#[derive(Default)]
#[non_exhaustive]
pub struct RequestCounters {
    /// Requests that were started.
    pub started: AtomicU64,
    /// Requests that failed, or that the broker stopped waiting for.
    pub failed: AtomicU64,
    /// Bytes of the requests that succeeded.
    pub bytes: AtomicU64,
}

/// Counts a request when it ends or is abandoned.
struct CountedRequest {
    counters: Arc<RequestCounters>,
    transferred_bytes: Option<u64>,
}

impl RelaySettings {
    /// Returns the settings of a broker whose store has this `rsm.config.key.prefix`.
    pub fn new(config: &BrokerConfig, key_prefix: &str) -> Self {
        Self {
            object_lifetime_ms: 120_000,
            sweep_interval_ms: 3_600_000,
            folder: format!("{key_prefix}ottla-relay/"),
            interval_ms: config.ottla_relay_interval_ms.into(),
            object_bytes: config.ottla_relay_object_bytes.unsigned_abs() as usize,
            min_bytes: config.ottla_relay_min_bytes.min(config.ottla_relay_object_bytes).unsigned_abs()
                as usize,
        }
    }
}

impl Relay {
    /// Creates the shared state. `waker` schedules the worker on its own thread.
    pub fn new(store: Arc<dyn RemoteStore>, settings: RelaySettings, waker: Waker) -> Arc<Self> {
        Arc::new(Self {
            store,
            settings,
            jobs: Queue::new(waker),
            held: Mutex::default(),
            status: Mutex::new(Status::Relaying),
            delete_failure: Mutex::default(),
            counters: RelayCounters::default(),
        })
    }

    /// Returns the counters.
    pub fn counters(&self) -> &RelayCounters {
        &self.counters
    }

    /// Returns whether this broker replicates directly, because the store has failed.
    pub fn is_bypassed(&self) -> bool {
        matches!(*self.status.lock(), Status::Bypassed(_))
    }

    /// Returns whether `follower` should ask `leader` for extents: they are in different racks, and the store works. A
    /// broker without a rack shares a rack with no other broker.
    pub fn is_used_between(&self, image: &Image, follower: NodeId, leader: NodeId) -> bool {
        let rack = |id| image.broker(id).and_then(|broker| broker.rack.as_deref());
        let shares_rack = rack(follower).is_some_and(|own| !own.is_empty() && rack(leader) == Some(own));
        !shares_rack && !self.is_bypassed()
    }

    /// Returns the sentence for `ottla status` while the store is bypassed.
    pub(crate) fn problem(&self) -> Option<String> {
        match &*self.status.lock() {
            Status::Relaying => None,
            Status::Bypassed(failure) => {
                Some(format!("replicates directly instead of through the store: {failure}"))
            }
        }
    }

    pub(crate) fn cleanup_notice(&self) -> Option<String> {
        let failure = self.delete_failure.lock();
        failure.as_ref().map(|error| format!("replication leaves objects in the store: {error}"))
    }

    pub(crate) fn versioning_notice(&self) -> Option<String> {
        let notice = "the bucket for replication keeps versions, so deleted objects are still stored and billed. Set ottla.relay.bucket to \
                      one without versioning";
        self.store.keeps_versions().then(|| notice.to_owned())
    }

    fn bypass(&self, failure: Failure) {
        let mut status = self.status.lock();
        if matches!(*status, Status::Relaying) {
            tracing::warn!("replicating directly instead of through the store: {failure}");
            *status = Status::Bypassed(failure);
            self.counters.bypasses.fetch_add(1, Relaxed);
            self.jobs.submit_one(Job::Probe);
        }
    }

    fn end_bypass(&self) {
        let before = std::mem::replace(&mut *self.status.lock(), Status::Relaying);
        assert!(matches!(before, Status::Bypassed(_)), "each bypass has one probe");
    }

    /// Returns whether an append goes to the followers at once, because the broker has too little traffic for an
    /// upload to pay off.
    fn pass_if_quiet(&self, bytes: usize) -> bool {
        let mut held = self.held.lock();
        if !held.stays_quiet_with(bytes, self.settings.min_bytes) {
            return false;
        }
        if !held.has_appends() {
            self.jobs.wake();
        }
        held.passed_bytes += bytes;
        true
    }

    /// Adds an append to the next upload. `log` is set only for a partition's first append since the last upload.
    fn hold(&self, log: Option<Arc<RelayedLog>>, bytes: usize) {
        let mut held = self.held.lock();
        let is_first = !held.has_appends();
        held.logs.extend(log);
        held.bytes += bytes;
        if is_first || held.bytes >= self.settings.object_bytes {
            self.jobs.wake();
        }
    }

    fn put(&self, key: &str, bytes: Bytes) -> Call<()> {
        self.counters.puts.count(bytes.len() as u64, self.store.put(key, bytes))
    }

    fn get(&self, key: &str, range: Range<u64>) -> Call<Bytes> {
        self.counters.gets.count(range.end - range.start, self.store.get(key, Some(range)))
    }
}

impl RequestCounters {
    fn count<T: 'static>(self: &Arc<Self>, bytes: u64, call: Call<T>) -> Call<T> {
        self.started.fetch_add(1, Relaxed);
        let request = CountedRequest { counters: self.clone(), transferred_bytes: None };
        Box::pin(async move {
            let result = call.await?;
            request.succeed(bytes);
            Ok(result)
        })
    }
}

impl CountedRequest {
    fn succeed(mut self, bytes: u64) {
        self.transferred_bytes = Some(bytes);
    }
}

impl Drop for CountedRequest {
    fn drop(&mut self) {
        match self.transferred_bytes {
            Some(bytes) => self.counters.bytes.fetch_add(bytes, Relaxed),
            None => self.counters.failed.fetch_add(1, Relaxed),
        };
    }
}

/// Returns the mode that the configs ask for.
pub(crate) fn configured_mode(broker: &Broker, image: &Image, topic: &str) -> ReplicationMode {
    let overrides = image.topic_config(topic);
    let overridden = overrides.get(MODE).map(|text| &**text);
    ReplicationMode::of_topic(topic, overridden, broker.config().ottla_replication_mode)
}

/// Returns the mode in which this broker replicates a topic.
pub fn mode_of(broker: &Broker, image: &Image, topic: &str) -> ReplicationMode {
    if broker.relay().is_some() { configured_mode(broker, image, topic) } else { ReplicationMode::Direct }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_is_quiet_until_an_interval_fills_an_upload_and_again_after_one_that_does_not() {
        let mut held = Held { passed_bytes: 60, ..Held::default() };
        assert!(held.stays_quiet_with(39, 100));
        assert!(!held.stays_quiet_with(40, 100));
        held.bytes = 40;
        held.take(100);
        assert!(!held.stays_quiet_with(1, 100));
        held.bytes = 99;
        held.take(100);
        assert!(held.stays_quiet_with(99, 100));
    }
}

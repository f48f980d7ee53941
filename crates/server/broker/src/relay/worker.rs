//! Runs the relay's uploads, downloads, probes and deletions, without a thread or a clock of its own.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::{Poll, Waker};

use base::time::{MonoTime, Now};
use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt};
use net::memory_permits::Permits;
use protocol::messages::fetch_response::FetchResponse;
use storage::remote::Call;

use super::download::{self, OnDownloaded};
use super::extent::ObjectId;
use super::repetition::UsualDuration;
use super::upload::Uploader;
use super::{BYPASS_MS, Failure, Relay, Status, TIMEOUT_MS, cleanup};
use crate::broker::Broker;
use crate::task_clock::{Clock, Task};

const PROBE_CONTENT: &[u8] = b"ottla-relay probe";

/// A task to start.
pub(super) enum Job {
    Download(FetchResponse, OnDownloaded),
    Probe,
    DeleteWhenExpired(String),
    RepeatDeletion(String),
    Sweep,
}

/// Drives a broker's [`Relay`]. Call [`RelayWorker::run`] on a thread that may block on the disk.
pub struct RelayWorker {
    context: Context,
    uploader: Uploader,
    tasks: FuturesUnordered<Task>,
    waker: Waker,
}

/// The handles that every task uses.
#[derive(Clone)]
pub(super) struct Context {
    pub(super) broker: Arc<Broker>,
    pub(super) relay: Arc<Relay>,
    pub(super) clock: Arc<Clock>,
    pub(super) download_memory: Permits,
    run: u128,
    object_count: Arc<AtomicU64>,
    usual_put: Arc<UsualDuration>,
    usual_get: Arc<UsualDuration>,
}

impl RelayWorker {
    /// Returns `None` for a broker without a store. `waker` schedules a call of [`RelayWorker::run`].
    pub fn new(broker: Arc<Broker>, waker: Waker) -> Option<Self> {
        let relay = broker.relay()?.clone();
        relay.jobs.submit_one(Job::Sweep);
        let run = broker.fresh_id().as_u128();
        let download_memory = Permits::new(download::MEMORY_BYTES);
        let context = Context {
            broker,
            relay,
            clock: Arc::default(),
            download_memory,
            run,
            object_count: Arc::default(),
            usual_put: Arc::default(),
            usual_get: Arc::default(),
        };
        Some(Self { context, uploader: Uploader::default(), tasks: FuturesUnordered::new(), waker })
    }

    /// Does what can be done now.
    pub fn run(&mut self, now: Now) {
        self.context.clock.advance(now);

        let mut jobs = Vec::new();
        self.context.relay.jobs.drain(&mut jobs);
        for job in jobs {
            let context = self.context.clone();
            self.tasks.push(match job {
                Job::Download(response, on_downloaded) => {
                    Box::pin(download::run(context, response, on_downloaded))
                }
                Job::Probe => Box::pin(context.probe_until_healthy()),
                Job::DeleteWhenExpired(key) => Box::pin(cleanup::delete_when_expired(context, key)),
                Job::RepeatDeletion(key) => Box::pin(cleanup::repeat_deletion(context, key)),
                Job::Sweep => Box::pin(cleanup::run_sweeps(context)),
            });
        }

        let mut task = std::task::Context::from_waker(&self.waker);
        while let Poll::Ready(Some(())) = self.tasks.poll_next_unpin(&mut task) {}
        self.uploader.run(&self.context, &mut task);
    }

    /// Returns when [`RelayWorker::run`] must be called next, even without a wake-up.
    pub fn next_timeout(&self) -> Option<MonoTime> {
        self.context.clock.next_timeout().into_iter().chain(self.uploader.next_timeout()).min()
    }
}

impl Context {
    pub(super) fn now(&self) -> MonoTime {
        self.clock.now().mono
    }

    pub(super) fn next_object(&self) -> ObjectId {
        ObjectId {
            broker: self.broker.node(),
            run: self.run,
            number: self.object_count.fetch_add(1, Relaxed),
        }
    }

    /// Uploads an object, and schedules its deletion. The deletion does not depend on success, because a failed upload
    /// may have stored the object.
    pub(super) fn put(&self, object: ObjectId, content: Bytes) -> Call<()> {
        let key = object.key(&self.relay.settings.folder);
        let (relay, own_key) = (self.relay.clone(), key.clone());
        let request = self.usual_put.repeat(&self.clock, move || relay.put(&own_key, content.clone()));
        self.relay.jobs.submit_one(Job::DeleteWhenExpired(key));
        request
    }

    pub(super) fn get(&self, key: &str, range: Range<u64>) -> Call<Bytes> {
        let (relay, key) = (self.relay.clone(), key.to_owned());
        self.usual_get.repeat(&self.clock, move || relay.get(&key, range.clone()))
    }

    /// Probes the store until it works, and then ends the bypass. A probe carries no records, so producers wait for a
    /// failed store only once.
    async fn probe_until_healthy(self) {
        loop {
            self.clock.sleep_ms(BYPASS_MS).await;
            if !self.broker.partitions().iter().any(|handle| handle.shared.is_relayed()) {
                break;
            }
            match self.probe().await {
                Ok(()) => {
                    tracing::info!("replicating through the store again");
                    break;
                }
                Err(failure) => *self.relay.status.lock() = Status::Bypassed(failure),
            }
        }
        self.relay.end_bypass();
    }

    async fn probe(&self) -> Result<(), Failure> {
        let object = self.next_object();
        let put = self.put(object, Bytes::from_static(PROBE_CONTENT));
        self.clock.until(self.now().plus_ms(TIMEOUT_MS), put).await.ok_or(Failure::SlowUpload)??;

        let key = object.key(&self.relay.settings.folder);
        let get = self.relay.get(&key, 0..PROBE_CONTENT.len() as u64);
        let content =
            self.clock.until(self.now().plus_ms(TIMEOUT_MS), get).await.ok_or(Failure::SlowDownload)??;
        if content == PROBE_CONTENT { Ok(()) } else { Err(Failure::Corrupt(key)) }
    }
}

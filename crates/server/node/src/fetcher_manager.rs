//! The replica fetchers of a broker. There are `num.replica.fetchers` of them, each with its part of the
//! follower partitions and its own connection to every leader. Topics that replicate through the store get as many
//! again, so that a download delays no other topic.
//!
//! ```text
//!  metadata thread ── Published ──► fetcher ── Fetch ──► leader
//!                                    │  ▲
//!                             Follow ▼  │ Applied
//!                                   shard
//! ```
//! Invariant: two replica fetchers never append to or truncate the same partition at the same time. When
//! `num.replica.fetchers` or a topic's mode changes, partitions are assigned again only after every fetcher
//! has dropped its own, and the shards have finished its appends and truncations. Each fetcher asserts that
//! for itself on a new assignment. A Fetch in flight is not awaited: the data in its response is ignored.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Waker;

use base::config::replication_mode::ReplicationMode;
use base::ids::{NodeId, TopicId};
use base::sync::Mutex;
use base::time::{MonoTime, Now};
use broker::broker::Broker;
use broker::log_dirs::LogDirs;
use broker::mpsc_queue::Queue;
use broker::relay;
use metadata::delta::Delta;
use metadata::image::{Image, ResourceType};
use replication::throttle::Throttle;

use crate::peers::Peers;
use crate::replica_fetcher::{Assignment, Completion, ReplicaFetcher};

/// More fetchers than this would only add connections.
const FETCHERS_MAX: usize = 64;

/// The event queue of a [`Fetcher`].
pub type FetcherQueue = Queue<FetcherEvent>;

/// Runs fetchers on threads of their own. Dropping this value stops the threads.
pub trait FetcherThreads: Send {
    /// Starts the fetcher that `make` returns for its queue.
    ///
    /// # Errors
    /// The thread could not be spawned.
    fn start(&mut self, make: &dyn Fn(&Arc<FetcherQueue>) -> Fetcher) -> std::io::Result<Arc<FetcherQueue>>;
}

/// An event for a [`Fetcher`].
pub struct FetcherEvent(pub(crate) Event);

pub(crate) enum Event {
    /// A new metadata image, which the local logs already reflect.
    Published(Arc<Image>, Arc<Delta>),
    /// The fetcher is to take the partitions of this assignment.
    Assigned(Arc<Image>, Assignment),
    /// The fetcher is to drop its partitions, and to report once its shard operations have finished.
    Released(Arc<Release>),
    /// A request to this leader, or a shard operation for its response, has completed.
    Completed(NodeId, Completion),
}

/// Counts the fetchers that still have partitions of their previous assignment.
pub(crate) struct Release {
    pending: AtomicUsize,
    waker: Waker,
}

/// One replica fetcher. Its driver calls [`Fetcher::run`] when its queue has events or
/// [`Fetcher::next_timeout`] has passed.
pub struct Fetcher {
    replica_fetcher: ReplicaFetcher,
    peers: Peers,
    broker: Arc<Broker>,
    dirs: Arc<LogDirs>,
    release: Option<Arc<Release>>,
}

impl Fetcher {
    /// Handles `events` and sends the fetches that are due. Unless `may_block` is set, a checkpoint write is left for
    /// a later call, and no fetch is sent until then.
    pub fn run(&mut self, events: &mut Vec<FetcherEvent>, may_block: bool, now: Now) {
        for FetcherEvent(event) in events.drain(..) {
            match event {
                Event::Published(image, delta) => self.replica_fetcher.published(&image, &delta),
                Event::Assigned(image, assignment) => {
                    assert!(
                        self.release.is_none(),
                        "the previous assignment's shard operations are complete"
                    );
                    self.replica_fetcher.assign(&image, assignment);
                }
                Event::Released(release) => {
                    self.replica_fetcher.release();
                    self.release = Some(release);
                }
                Event::Completed(leader, completion) => {
                    self.replica_fetcher.on_completion(leader, completion, &mut self.peers, now)
                }
            }
        }

        // After a truncation the checkpoints are rewritten first, so that the old recovery point does not mark later
        // appends as fsynced.
        if self.replica_fetcher.needs_checkpoint() {
            if !may_block {
                return;
            }
            self.dirs.write_checkpoints(&self.broker);
            self.replica_fetcher.checkpointed();
        }

        // A fetcher that has given up its partitions confirms that once none of its shard operations is in flight.
        if let Some(release) = self.release.take_if(|_| self.replica_fetcher.is_settled()) {
            release.pending.fetch_sub(1, Ordering::AcqRel);
            release.waker.wake_by_ref();
        }
        self.replica_fetcher.run(&mut self.peers, now);
    }

    /// Returns when [`Fetcher::run`] must be called even without an event.
    pub fn next_timeout(&self) -> Option<MonoTime> {
        if self.replica_fetcher.needs_checkpoint() {
            Some(MonoTime(0))
        } else {
            self.replica_fetcher.next_timeout()
        }
    }
}

/// The shared parts from which each fetcher is built.
pub(crate) struct FetcherTemplate {
    pub(crate) broker: Arc<Broker>,
    pub(crate) dirs: Arc<LogDirs>,
    pub(crate) peers: Peers,
    /// The inter-broker listener.
    pub(crate) listener: String,
}

/// The metadata thread's manager of all fetchers.
pub(crate) struct FetcherManager {
    template: FetcherTemplate,
    throttle: Arc<Mutex<Throttle>>,
    threads: Option<Box<dyn FetcherThreads>>,
    /// Wakes the metadata thread.
    waker: Waker,
    /// The event queue of each fetcher, by mode and index. The map only grows, so some fetchers may have no
    /// assignment.
    queues: BTreeMap<(ReplicationMode, usize), Arc<FetcherQueue>>,
    /// The fetchers without a thread, which the metadata thread runs.
    local: Vec<(Arc<FetcherQueue>, Fetcher)>,
    /// The fetchers that have an assignment.
    assigned: Vec<Arc<FetcherQueue>>,
    /// The number of fetchers for each mode in the last assignment.
    count: usize,
    /// The topics that replicate through the store.
    relayed_topics: BTreeSet<TopicId>,
    release: Option<Arc<Release>>,
}

impl FetcherManager {
    pub(crate) fn new(
        template: FetcherTemplate,
        threads: Option<Box<dyn FetcherThreads>>,
        waker: Waker,
    ) -> Self {
        Self {
            template,
            throttle: Arc::default(),
            threads,
            waker,
            queues: BTreeMap::new(),
            local: Vec::new(),
            assigned: Vec::new(),
            count: 0,
            relayed_topics: BTreeSet::new(),
            release: None,
        }
    }

    /// Sends a metadata update to the fetchers. The update must already be applied to the local logs.
    pub(crate) fn published(&mut self, image: &Arc<Image>, delta: Delta) {
        if self.update_relayed_topics(image, &delta) {
            self.release_all();
        }
        let delta = Arc::new(delta);
        for queue in &self.assigned {
            queue.submit_one(FetcherEvent(Event::Published(image.clone(), delta.clone())));
        }
    }

    /// Returns whether the partitions must be assigned again: a topic has changed its mode, or is the first that
    /// replicates through the store.
    fn update_relayed_topics(&mut self, image: &Image, delta: &Delta) -> bool {
        let had_none = self.relayed_topics.is_empty();
        for id in delta.topics_deleted.keys() {
            self.relayed_topics.remove(id);
        }

        let is_relayed =
            |name: &str| relay::mode_of(&self.template.broker, image, name) == ReplicationMode::Store;
        let created = delta.topics_created.iter().filter_map(|id| image.topic_by_id(*id));
        self.relayed_topics.extend(created.filter(|topic| is_relayed(&topic.name)).map(|topic| topic.id));

        let mut has_changed = false;
        let configured = delta.configs_changed.iter().filter(|resource| resource.kind == ResourceType::Topic);
        for topic in configured.filter_map(|resource| image.topic_by_name(&resource.name)) {
            has_changed |= if is_relayed(&topic.name) {
                self.relayed_topics.insert(topic.id)
            } else {
                self.relayed_topics.remove(&topic.id)
            };
        }
        has_changed || (had_none && !self.relayed_topics.is_empty())
    }

    /// Tells every assigned fetcher to drop its partitions. [`Self::run`] assigns them again once all have done so.
    fn release_all(&mut self) {
        if self.assigned.is_empty() {
            return;
        }
        let release =
            Arc::new(Release { pending: AtomicUsize::new(self.assigned.len()), waker: self.waker.clone() });
        for queue in self.assigned.drain(..) {
            queue.submit_one(FetcherEvent(Event::Released(release.clone())));
        }
        self.release = Some(release);
    }

    /// Applies changes of `num.replica.fetchers`, and runs the fetchers that have no thread.
    pub(crate) fn run(&mut self, now: Now) {
        let wanted = usize::try_from(self.template.broker.config().num_replica_fetchers)
            .map_or(1, |count| count.clamp(1, FETCHERS_MAX));
        if self.count != wanted {
            self.release_all();
        }

        // Partitions are assigned again only after every fetcher has released its own, so that no two fetchers write
        // one log.
        self.release.take_if(|release| release.pending.load(Ordering::Acquire) == 0);
        if self.assigned.is_empty() && self.release.is_none() {
            if wanted != self.count.max(1) {
                tracing::info!(count = wanted, "assigned the follower partitions to the replica fetchers");
            }
            self.count = wanted;
            self.assign(ReplicationMode::Direct);
            if !self.relayed_topics.is_empty() {
                self.assign(ReplicationMode::Store);
            }
        }

        let mut events = Vec::new();
        for (queue, fetcher) in &mut self.local {
            queue.drain(&mut events);
            fetcher.run(&mut events, true, now);
        }
    }

    pub(crate) fn next_timeout(&self) -> Option<MonoTime> {
        self.local.iter().filter_map(|(_, fetcher)| fetcher.next_timeout()).min()
    }

    fn assign(&mut self, mode: ReplicationMode) {
        let image = self.template.broker.image();
        for index in 0..self.count {
            if !self.queues.contains_key(&(mode, index)) {
                self.add_fetcher(mode, index);
            }
            let queue = self.queues[&(mode, index)].clone();
            let assignment = Assignment { mode, index, count: self.count };
            queue.submit_one(FetcherEvent(Event::Assigned(image.clone(), assignment)));
            self.assigned.push(queue);
        }
    }

    /// Starts a fetcher on a thread of its own, or else keeps it for the metadata thread to run.
    fn add_fetcher(&mut self, mode: ReplicationMode, index: usize) {
        let FetcherTemplate { broker, dirs, peers, listener } = &self.template;
        let make = |queue: &Arc<FetcherQueue>| Fetcher {
            replica_fetcher: ReplicaFetcher::new(
                broker.clone(),
                queue.clone(),
                self.throttle.clone(),
                listener.clone(),
            ),
            peers: peers.sibling(),
            broker: broker.clone(),
            dirs: dirs.clone(),
            release: None,
        };

        let started = self.threads.as_mut().and_then(|threads| {
            threads
                .start(&make)
                .inspect_err(|error| tracing::warn!("a replica fetcher shares the metadata thread: {error}"))
                .ok()
        });
        let queue = started.unwrap_or_else(|| {
            let queue = Arc::new(Queue::new(self.waker.clone()));
            self.local.push((queue.clone(), make(&queue)));
            queue
        });
        self.queues.insert((mode, index), queue);
    }
}

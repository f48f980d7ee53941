//! A whole node without threads. The caller runs its components one at a time.
//!
//! ```text
//!  sessions ─► shard queues ─► run_shard ─► disk jobs ─► run_disk_job ─► shard queues
//!     └► controller queue ─► run_metadata ─► sync job ─► run_metadata_sync
//! ```
//! Each call does what the component's thread in the runtime does between two waits. Invariant: nothing
//! happens outside a call, so the order of calls fully determines the interleaving.

mod cleaner;
mod connections;
mod coordinators;
mod machine;
mod shards;
mod shares;
mod start;
mod stop;
mod wake;

use std::collections::HashMap;
use std::sync::Arc;

use base::config::tiered_storage::METADATA_TOPIC;
use base::ids::{Offset, PartitionIndex, TopicId};
use base::sync::Mutex;
use base::time::{MonoTime, Now};
use broker::broker::Broker;
use broker::log_dirs::LogDirs;
use broker::partition::PartitionHandle;
use broker::relay::RelayWorker;
use broker::remote::TieringWorker;
use broker::scrubber::Scrubber;
use metadata::image::Image;
use net::peer::Peer;
use node::Metadata;
use storage::Ends;

use crate::content;
use crate::event::{Event, LogState};
use crate::ledger::Place;
use crate::network::ConnectionId;

use connections::Connections;
use coordinators::Coordinating;
use groups::{GroupCoordinator, Groups};
use shards::Shards;
pub use stop::Stopped;
use transactions::TransactionCoordinator;
pub use wake::Flag;

pub(crate) const RELAY_OBJECT_LIFETIME_MS: i64 = 3_000;

/// A running node.
pub struct Node {
    broker: Arc<Broker>,
    metadata: Metadata,
    /// Whether the node is a broker that has not yet been ready for clients.
    is_starting_broker: bool,
    /// Set when the metadata task is woken.
    woken: Flag,
    groups: Coordinating<GroupCoordinator>,
    transactions: Coordinating<TransactionCoordinator>,
    shares: Option<shares::Sharing>,
    /// The tasks of tiered storage, and whether they were woken.
    tiering: Option<(TieringWorker, Flag)>,
    /// The same for replication through the store.
    relay: Option<(RelayWorker, Flag)>,
    shards: Shards,
    cleaner: cleaner::Cleaner,
    scrubber: Scrubber,
    next_scrub: MonoTime,
    connections: Connections,
    peers: Arc<Mutex<Vec<Arc<Peer>>>>,
    dirs: Arc<LogDirs>,
    /// The offsets of each log, as last reported in an event.
    ends: HashMap<(Place, TopicId), Ends>,
}

impl Node {
    /// Whether the node has finished starting and serves requests.
    pub fn is_serving(&self) -> bool {
        self.metadata.is_serving()
    }

    /// Returns the connections that have work to do.
    pub fn busy_connections(&self, network: &crate::network::Network, now: Now) -> Vec<ConnectionId> {
        self.connections.busy(network, now)
    }

    /// Returns the shards that have work to do.
    pub fn busy_shards(&self, now: Now) -> Vec<usize> {
        self.shards.busy(now)
    }

    /// Returns the number of pending fsyncs, file jobs and removals.
    pub fn pending_disk_jobs(&self) -> usize {
        self.shards.pending.len()
    }

    /// Whether the metadata task has work to do.
    pub fn is_metadata_busy(&self, now: Now) -> bool {
        // Its timers wait while an fsync of the metadata log is pending.
        self.woken.is_set() || (!self.metadata.has_sync() && self.metadata.next_timeout() <= now.mono)
    }

    /// Whether an fsync of the metadata log is pending.
    pub fn has_metadata_sync(&self) -> bool {
        self.metadata.has_sync()
    }

    /// Whether a coordinator or the share worker has something to do.
    pub fn are_coordinators_busy(&self, now: Now) -> bool {
        self.groups.is_busy(now)
            || self.transactions.is_busy(now)
            || self.shares.as_ref().is_some_and(|shares| shares.is_busy(now))
    }

    pub(crate) fn is_tiering_busy(&self, now: Now) -> bool {
        self.tiering.as_ref().is_some_and(|(worker, woken)| {
            woken.is_set() || worker.next_timeout().is_some_and(|at| at <= now.mono)
        })
    }

    pub(crate) fn run_tiering(&mut self, now: Now) {
        if let Some((worker, woken)) = &mut self.tiering {
            woken.take();
            worker.run(now);
        }
    }

    pub(crate) fn is_relay_busy(&self, now: Now) -> bool {
        let Some((worker, woken)) = &self.relay else { return false };
        woken.is_set() || worker.next_timeout().is_some_and(|at| at <= now.mono)
    }

    pub(crate) fn run_relay(&mut self, now: Now) {
        if let Some((worker, woken)) = &mut self.relay {
            woken.take();
            worker.run(now);
        }
    }

    /// Returns the node's next timer.
    pub fn next_timeout(&self) -> Option<MonoTime> {
        let timeouts = [
            self.connections.next_timeout(),
            self.shards.next_timeout(),
            (!self.metadata.has_sync()).then(|| self.metadata.next_timeout()),
            self.groups.next_timeout(),
            self.transactions.next_timeout(),
            self.shares.as_ref().and_then(shares::Sharing::next_timeout),
            self.relay.as_ref().and_then(|(worker, _)| worker.next_timeout()),
            self.tiering.as_ref().and_then(|(worker, _)| worker.next_timeout()),
        ];
        timeouts.into_iter().flatten().min()
    }

    /// Drops all server sessions, after their connections were reset.
    pub fn break_connections(&mut self) {
        self.connections = Connections::default();
    }

    /// Runs a shard once.
    pub fn run_shard(&mut self, index: usize, now: Now) {
        self.shards.run(index, now);
    }

    /// Runs one of the pending disk jobs.
    pub fn run_disk_job(&mut self, index: usize) {
        self.shards.run_disk_job(index);
    }

    /// Runs the metadata task once.
    ///
    /// # Errors
    /// The metadata log failed: the node halts.
    pub fn run_metadata(&mut self, now: Now) -> Result<(), String> {
        self.woken.take();
        self.metadata.run(now)?;
        self.check_first_readiness();
        Ok(())
    }

    /// Asserts that a broker's first client finds it in a Metadata response. It may be fenced again later.
    fn check_first_readiness(&mut self) {
        if self.is_starting_broker && self.metadata.is_ready_for_clients() {
            self.is_starting_broker = false;
            let id = self.broker.node();
            let is_listed = self.image().broker(id).is_some_and(|broker| !broker.fenced);
            assert!(is_listed, "broker {id} is ready for clients before its metadata list it");
        }
    }

    /// Runs the pending fsync of the metadata log.
    ///
    /// # Errors
    /// The fsync failed: the node halts.
    pub fn run_metadata_sync(&mut self, now: Now) -> Result<(), String> {
        let Some(job) = self.metadata.take_sync() else { return Ok(()) };
        self.woken.set();
        self.metadata.synced(job.run(), now)
    }

    /// Runs one kind of coordinators once, or the share worker.
    pub fn run_coordinators(&mut self, now: Now) {
        match self.groups.is_busy(now) {
            true => self.groups.run(now),
            false if let Some(shares) = self.shares.as_mut().filter(|shares| shares.is_busy(now)) => {
                shares.run(now)
            }
            false => self.transactions.run(now),
        }
    }

    /// Serves one connection: creates its session if it is new, reads requests and sends responses.
    pub fn serve(
        &mut self,
        id: ConnectionId,
        network: &mut crate::network::Network,
        random: &mut crate::random::Random,
        now: Now,
    ) {
        self.connections.serve(id, &self.broker, network, random, now);
    }

    /// Returns the peers that the node has created since the last call. The caller must connect them.
    pub fn take_peers(&self) -> Vec<Arc<Peer>> {
        std::mem::take(&mut self.peers.lock())
    }

    /// Returns the node's metadata image.
    pub fn image(&self) -> Arc<Image> {
        self.broker.image()
    }

    pub(crate) fn broker(&self) -> &Broker {
        &self.broker
    }

    /// Returns what the task of its cluster mirrors needs.
    pub(crate) fn shared(&self) -> (Arc<Broker>, Arc<LogDirs>) {
        (self.broker.clone(), self.dirs.clone())
    }

    /// When the scrub continues; never before the node serves partitions.
    pub(crate) fn next_scrub(&self) -> Option<MonoTime> {
        (self.is_serving() && self.broker.partition_count() > 0).then_some(self.next_scrub)
    }

    pub(crate) fn run_scrubber(&mut self, now: Now) {
        self.next_scrub = self.scrubber.run(&self.broker, now);
    }

    /// Returns how many times its group coordinators have loaded a log.
    pub fn group_loads(&self) -> u64 {
        self.groups.loads
    }

    /// Returns the committed end offset and state of the coordinator of `__consumer_offsets-0`, as of its
    /// last run.
    pub fn committed_groups(&self) -> Option<&(Offset, Groups)> {
        self.groups.committed.as_ref()
    }

    /// Returns a partition, if this node hosts it.
    pub fn hosted(&self, topic: &str, index: PartitionIndex) -> Option<PartitionHandle> {
        self.broker.hosted(self.image().topic_by_name(topic)?.id, index)
    }

    /// Returns the end offsets and high watermark of every log.
    pub fn log_ends(&self) -> Vec<(TopicId, PartitionIndex, Ends)> {
        let end = |handle: &PartitionHandle| {
            let shared = &handle.shared;
            (shared.topic_id, shared.index, shared.reader().ends())
        };
        self.broker.partitions().iter().map(end).collect()
    }

    /// Returns the state of every log, sorted, and whether this node leads it.
    pub fn logs_and_roles(&self) -> Vec<(LogState, bool)> {
        let state = |handle: &PartitionHandle| {
            let mut state = state_of(&handle.shared);
            // Internal topics hold no client records, and the auditor reads every replica of a tiered topic.
            if Broker::is_internal(&handle.shared.topic)
                || *handle.shared.topic == *METADATA_TOPIC
                || handle.shared.reader().tiering().is_some()
            {
                state.records = Ok(Vec::new());
            }
            (state, handle.shared.leads())
        };
        let mut logs: Vec<_> = self.broker.partitions().iter().map(state).collect();
        logs.sort_by(|a, b| a.0.place.cmp(&b.0.place));
        logs
    }

    /// Returns the state of one log, if this node hosts it.
    pub fn log(&self, topic: TopicId, index: PartitionIndex) -> Option<LogState> {
        self.broker.hosted(topic, index).map(|handle| state_of(&handle.shared))
    }

    /// Returns the state of every log, sorted.
    pub fn logs(&self) -> Vec<LogState> {
        let mut logs: Vec<LogState> =
            self.broker.partitions().iter().map(|handle| state_of(&handle.shared)).collect();
        logs.sort_by(|a, b| a.place.cmp(&b.place));
        logs
    }

    /// Returns a log's offsets, if it is hosted and online.
    pub fn ends(&self, place: &Place) -> Option<Ends> {
        let handles = self.broker.partitions().into_iter();
        let mut found =
            handles.filter(|handle| place_of(&handle.shared) == *place && !handle.shared.is_offline());
        found.next().map(|handle| handle.shared.reader().ends())
    }

    /// Returns every topic in the metadata, sorted.
    pub fn topics(&self) -> Vec<(String, TopicId)> {
        let image = self.broker.image();
        let mut topics: Vec<_> = image.topics().map(|topic| (topic.name.to_string(), topic.id)).collect();
        topics.sort();
        topics
    }

    /// Returns the partitions that are not hosted because a log directory failed, sorted.
    pub fn away(&self) -> Vec<Place> {
        if self.dirs.states().iter().all(|dir| dir.is_online()) {
            return Vec::new();
        }
        let image = self.broker.image();
        let partitions =
            image.topics().flat_map(|topic| topic.partitions.keys().map(move |index| (topic, *index)));
        let away = partitions.filter(|(topic, index)| self.broker.hosted(topic.id, *index).is_none());
        let mut away: Vec<_> =
            away.map(|(topic, index)| Place { topic: topic.name.clone(), partition: index.0 }).collect();
        away.sort();
        away
    }

    /// Adds an event for each log whose offsets have changed since the last call.
    pub(crate) fn note_ends(&mut self, events: &mut Vec<Event>) {
        let mut changed = Vec::new();
        for handle in self.broker.partitions() {
            let place = place_of(&handle.shared);
            let (id, ends) = (handle.shared.topic_id, handle.shared.reader().ends());
            if self.ends.insert((place.clone(), id), ends) != Some(ends) {
                changed.push((place, id, ends));
            }
        }
        changed.sort_by(|a, b| a.0.cmp(&b.0));
        events.extend(changed.into_iter().map(|(place, id, ends)| Event::Ends(place, id, ends)));
    }
}

fn place_of(shared: &broker::partition::PartitionShared) -> Place {
    Place { topic: shared.topic.clone(), partition: shared.index.0 }
}

fn state_of(shared: &broker::partition::PartitionShared) -> LogState {
    let reader = shared.reader();
    let ends = reader.ends();
    let mut records = Vec::new();
    let mut from = ends.log_start;
    let mut wrong = None;
    while from < ends.log_end && wrong.is_none() {
        let read = reader.read(from, ends.log_end, 1 << 30, true).map_err(|error| error.to_string());
        let bytes = read.and_then(|read| match read.records {
            Some(piece) => piece.to_bytes().map_err(|error| error.to_string()),
            None => Err(format!("nothing at offset {from}, but the log ends at {}", ends.log_end)),
        });
        match bytes.and_then(|bytes| Ok((content::read(&bytes, false)?, content::end(&bytes)))) {
            Ok((read, Some(end))) if end > from => {
                from = end;
                records.extend(read);
            }
            Ok(_) => wrong = Some(format!("no batch at offset {from}")),
            Err(error) => wrong = Some(error),
        }
    }
    LogState {
        place: place_of(shared),
        topic_id: shared.topic_id,
        ends,
        offline: shared.is_offline(),
        records: wrong.map_or(Ok(records), Err),
    }
}

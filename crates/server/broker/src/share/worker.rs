//! The share worker's event loop. Each run handles its events, then serves the fetches of the share partitions that
//! those events touched, and then starts the writes of all partitions that changed.

mod requests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use ::share::Key;
use ::share::partition::Counts;
use ::share::sessions::Sessions;
use ::share::settings::Settings;
use base::refusal::Refusal;
use base::time::{MonoTime, Now};
use wire::compress::Decompressors;

use super::partition_persistence::{Completion, Delivery, Services};
use super::request::ShareRequest;
use super::state_client::{StateCall, StateClient};
use super::{ShareQueue, is_state_stored};
use crate::broker::Broker;
use requests::PendingRequest;

/// The maximum number of groups whose settings and counts are kept without a loaded share partition.
const IDLE_GROUPS_MAX: usize = 1_000;

/// An item of the worker's queue.
pub struct Event(pub(super) Message);

pub(super) enum Message {
    Request(Box<ShareRequest>),
    Disconnected(u64),
    /// The metadata changed. The flag says whether configs changed too.
    Metadata(Weak<Broker>, bool),
    Completed(Key, u64, Completion),
    Call(StateCall),
    Retry(StateCall, Refusal),
    Statistics(Box<dyn FnOnce(ShareStatistics) + Send>),
}

/// The share worker's metrics.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ShareStatistics {
    /// Open share sessions.
    pub sessions: usize,
    /// The record counts by group id.
    pub groups: BTreeMap<Arc<str>, GroupCounts>,
}

/// The record counts of one group on this broker.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct GroupCounts {
    /// The totals since the broker started.
    pub total: Counts,
    /// Records that are currently acquired.
    pub acquired: i64,
    /// Records that wait for their backoff or delivery time.
    pub delayed: i64,
    /// Records that wait to be written to the dead-letter topic.
    pub archiving: i64,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Timer {
    Request(u64),
    Delivery(Key),
}

struct Group {
    settings: Arc<Settings>,
    counts: Counts,
}

/// The share sessions and share partitions of a broker.
pub struct ShareWorker {
    queue: Arc<ShareQueue>,
    broker: Weak<Broker>,
    sessions: Sessions,
    groups: BTreeMap<Arc<str>, Group>,
    deliveries: BTreeMap<Key, Delivery>,
    pending: BTreeMap<u64, PendingRequest>,
    /// The counter for request ids and delivery generations.
    next_id: u64,
    timers: BTreeSet<(MonoTime, Timer)>,
    /// Deliveries that may have records or an error for their waiting fetches.
    touched: BTreeSet<Key>,
    /// Deliveries that may have to write, to set their timer or to be dropped.
    changed: BTreeSet<Key>,
    state_client: StateClient,
    decompressors: Decompressors,
}

impl ShareWorker {
    /// Creates a worker that takes its events from `queue`.
    pub fn new(queue: Arc<ShareQueue>) -> Self {
        Self {
            queue,
            broker: Weak::new(),
            sessions: Sessions::default(),
            groups: BTreeMap::new(),
            deliveries: BTreeMap::new(),
            pending: BTreeMap::new(),
            next_id: 0,
            timers: BTreeSet::new(),
            touched: BTreeSet::new(),
            changed: BTreeSet::new(),
            state_client: StateClient::default(),
            decompressors: Decompressors::new(),
        }
    }

    /// Handles all of `events`, and the timers that are due.
    pub fn run(&mut self, events: &mut Vec<Event>, now: Now) {
        // The worker learns of its broker from metadata events. Without a broker, it drops its timers, calls and
        // events.
        for Event(message) in events.iter() {
            if let Message::Metadata(broker, _) = message {
                self.broker = broker.clone();
            }
        }
        let Some(broker) = self.broker.upgrade() else {
            (self.timers, self.state_client) = Default::default();
            return events.clear();
        };

        for Event(message) in events.drain(..) {
            self.handle(&broker, message, now);
        }

        while self.timers.first().is_some_and(|(at, _)| *at <= now.mono) {
            match self.timers.pop_first() {
                Some((_, Timer::Request(id))) => self.time_out(&broker, id, now),
                Some((_, Timer::Delivery(key))) => {
                    if let Some(delivery) = self.deliveries.get_mut(&key) {
                        delivery.timer = None;
                    }
                    self.touched.insert(key);
                }
                None => {}
            }
        }

        // Serving can change a delivery, and flushing can touch one again, so this repeats until both sets are empty.
        while !(self.touched.is_empty() && self.changed.is_empty()) {
            while let Some(key) = self.touched.pop_first() {
                self.serve(&broker, &key, now);
                self.changed.insert(key);
            }
            while let Some(key) = self.changed.pop_first() {
                self.flush(&broker, key, now);
            }
        }

        if let Some(shares) = broker.shares() {
            self.state_client.send(&broker, shares, now.mono);
        }
    }

    /// Returns when [`ShareWorker::run`] must be called next, even without events.
    pub fn next_timeout(&self) -> Option<MonoTime> {
        self.timers.first().map(|(at, _)| *at).into_iter().chain(self.state_client.next_timeout()).min()
    }

    /// Handles one message. A *delivery* is one share partition that this broker leads; those that may have news for
    /// their waiting fetches are added to `touched`.
    fn handle(&mut self, broker: &Broker, message: Message, now: Now) {
        match message {
            Message::Request(request) => self.begin(broker, *request, now),
            Message::Disconnected(connection) => self.disconnect(connection, now),
            Message::Metadata(_, has_new_configs) => {
                if has_new_configs {
                    for (id, group) in &mut self.groups {
                        group.settings = settings(broker, id);
                    }
                }

                // `check_leadership` fails a delivery if this broker no longer leads its partition in the same epoch.
                for (key, delivery) in &mut self.deliveries {
                    delivery.check_leadership(broker);
                    if let Some(group) = self.groups.get(&key.group).filter(|_| has_new_configs) {
                        delivery.configure(group.settings.clone());
                    }
                    if has_new_configs || delivery.failure.is_some() {
                        self.touched.insert(key.clone());
                    }
                }
            }
            Message::Completed(key, generation, completion) => {
                // A completion with another generation belongs to an earlier delivery of this share partition.
                let Some(delivery) =
                    self.deliveries.get_mut(&key).filter(|delivery| delivery.generation() == generation)
                else {
                    return;
                };
                let mut services = Services {
                    broker,
                    state_client: &mut self.state_client,
                    decompressors: &mut self.decompressors,
                    now,
                };

                // These requests' acknowledgements are now stored, so they get no error.
                for request in delivery.complete(completion, &mut services) {
                    self.acknowledged(broker, request, key.topic_partition(), None, now);
                }
                self.touched.insert(key);
            }
            Message::Call(call) => self.state_client.call(call),
            Message::Retry(call, refusal) => self.state_client.retry(broker, call, refusal, now.mono),
            Message::Statistics(finish) => finish(self.statistics()),
        }
    }

    /// Returns a group's cached settings. Forgets the groups without a loaded share partition if there are too many.
    fn settings(&mut self, broker: &Broker, group: &Arc<str>) -> Arc<Settings> {
        if !self.groups.contains_key(group) && self.groups.len() >= self.deliveries.len() + IDLE_GROUPS_MAX {
            let loaded: BTreeSet<&Arc<str>> = self.deliveries.keys().map(|key| &key.group).collect();
            self.groups.retain(|id, _| loaded.contains(id));
        }
        let new = || Group { settings: settings(broker, group), counts: Counts::default() };
        self.groups.entry(group.clone()).or_insert_with(new).settings.clone()
    }

    /// Polls the waiting fetches, oldest first, while the share partition has records or an error for them.
    fn serve(&mut self, broker: &Broker, key: &Key, now: Now) {
        let Some(delivery) = self.deliveries.get_mut(key) else { return };
        delivery.check_leadership(broker);
        delivery.advance(now);
        if !delivery.fetches.is_empty() {
            delivery.watch_log();
        }

        let mut from = 0;
        while let Some(delivery) = self
            .deliveries
            .get(key)
            .filter(|delivery| delivery.failure.is_some() || delivery.deliverable().is_some())
            && let Some(&id) = delivery.fetches.range(from..).next()
        {
            self.poll(broker, id, now);
            from = id + 1;
        }
    }

    /// Starts a delivery's writes and updates its timer, or removes the delivery if it has failed or is unused.
    fn flush(&mut self, broker: &Broker, key: Key, now: Now) {
        let Some(delivery) = self.deliveries.get_mut(&key) else { return };
        if delivery.failure.is_none() {
            delivery.flush(&mut Services {
                broker,
                state_client: &mut self.state_client,
                decompressors: &mut self.decompressors,
                now,
            });
        } else if !delivery.fetches.is_empty() {
            // The waiting fetches must see the failure before the delivery is removed.
            self.touched.insert(key);
            return;
        }

        if let (Some(partition), Some(group)) = (&mut delivery.partition, self.groups.get_mut(&key.group)) {
            group.counts += partition.take_counts();
        }

        // An unused delivery is removed so that a later member loads the state again, because the group's offsets may
        // be reset while it has no members. If persistence is disabled, the delivery has the only copy of the state,
        // and stays.
        let is_over = delivery.failure.is_some()
            || (delivery.is_idle()
                && !self.sessions.is_fetched(&key.group, key.topic_partition())
                && is_state_stored(&broker.config()));

        // An existing timer is never postponed: one that fires too early costs less than moving it for each
        // acknowledgement.
        let timer = delivery.next_timeout().into_iter().chain(delivery.timer).min().filter(|_| !is_over);
        if timer != delivery.timer {
            std::mem::replace(&mut delivery.timer, timer)
                .map(|at| self.timers.remove(&(at, Timer::Delivery(key.clone()))));
            self.timers.extend(timer.map(|at| (at, Timer::Delivery(key.clone()))));
        }

        if is_over && let Some(mut delivery) = self.deliveries.remove(&key) {
            let failure = delivery.failure.take();
            for request in delivery.close() {
                self.acknowledged(broker, request, key.topic_partition(), failure.clone(), now);
            }
        }
    }

    fn statistics(&self) -> ShareStatistics {
        let counts = |(id, group): (&Arc<str>, &Group)| {
            (id.clone(), GroupCounts { total: group.counts, ..GroupCounts::default() })
        };
        let mut groups: BTreeMap<_, _> = self.groups.iter().map(counts).collect();
        for (key, partition) in
            self.deliveries.iter().filter_map(|(key, delivery)| Some((key, delivery.partition.as_ref()?)))
        {
            let group = groups.entry(key.group.clone()).or_default();
            group.acquired += partition.acquired_count();
            group.delayed += partition.delayed_count();
            group.archiving += partition
                .dead_letters()
                .map(|letters| letters.offsets.end - letters.offsets.start)
                .sum::<i64>();
        }
        ShareStatistics { sessions: self.sessions.count(), groups }
    }
}

pub(super) fn settings(broker: &Broker, group: &str) -> Arc<Settings> {
    let coordinator_context = broker.coordinator_context();
    Arc::new(Settings::new(&coordinator_context.group_config(group), &coordinator_context.config))
}

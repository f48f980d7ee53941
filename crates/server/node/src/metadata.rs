//! The node's metadata event loop: drives the replica of the metadata log, publishes committed images to the
//! broker, and routes requests to the active controller.
//!
//! ```text
//!  broker ─► ControllerHandle ─► local controller ─► Publish ─► Hosting ─► the broker's image
//!                          └───► peers ─► remote controller ─► log replicated ─┘
//! ```
//! It has no thread of its own. The runtime calls [`Metadata::run`] when it is woken or at
//! [`Metadata::next_timeout`], and executes the fsync that [`Metadata::take_sync`] returns.
//!
//! Invariant: the local controller's reply is sent only after the image with its changes is published.
//! Effects are executed in order, and the `metadata` crate tests that order in `TEST_PUBLISH`.

use std::collections::HashMap;
use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::{BrokerEpoch, NodeId, Offset};
use base::time::{MonoTime, Now};
use broker::broker::Broker;
use broker::controller::{Answer as ControllerAnswer, ControllerHandle, OnReply, Submission};
use broker::hosting::Hosting;
use broker::lifecycle::{Lifecycle, exit_heartbeat};
use broker::log_dirs::LogDirs;
use broker::others::Question;
use broker::queue::Queue;
use metadata::controller::{ControllerRequest, ControllerVerb};
use metadata::delta::Delta;
use metadata::image::Image;
use metadata::node::{Message, MetadataReplica, NodeEffect};
use net::identity::Identity;
use net::peer::{Call, PeerError};
use protocol::api::ApiKey;
use protocol::request::{Request, Response};
use quorum::Silence;
use storage::incarnation::Incarnation;
use storage::sync::{SyncJob, Synced};

use crate::active::Carried;
use crate::every::Every;
use crate::failure_detector::{FailureDetector, probe_route};
use crate::fetchers::{FetcherThreads, Fetchers, Template};
use crate::peers::{Peers, Purpose};
use crate::registration::Registration;
use crate::withheld::Withheld;

/// The longest that the quorum leader delays a Fetch without new data, in ms. It is added to the request
/// timeout.
const HELD_BACK_MS: i64 = 500;
/// The interval of the free space check of the log directories, and below it the initial delay.
const SPACE_CHECK_MS: i64 = 1_000;
const FIRST_SPACE_CHECK_MS: i64 = 100;

/// The metadata event loop of a node: its replica of the metadata log, and the components that depend on it.
pub struct Metadata {
    replica: MetadataReplica,
    broker: Arc<Broker>,
    handle: Arc<ControllerHandle>,
    dirs: Arc<LogDirs>,
    member: Option<Member>,
    /// The controller registration; `None` on a broker-only node.
    registration: Option<Registration>,
    peers: Peers,
    events: Arc<Queue<Event>>,
    /// The requests pending at the local controller, by id.
    asked: HashMap<u64, Asked>,
    /// Whether the local controller was active in the previous run.
    was_active: bool,
    /// Whether a graceful shutdown is moving leadership to other nodes.
    hands_over: bool,
    next_id: u64,
    /// The requests waiting for an active controller to be known, or for their retry backoff.
    carried: Vec<Carried>,
    withheld: Withheld,
    sync: Option<SyncJob>,
    /// Writes the checkpoint files, every `log.flush.offset.checkpoint.interval.ms`.
    checkpoints: Every,
    /// Applies retention, every `log.retention.check.interval.ms`.
    retention: Every,
    /// Shrinks ISRs, twice per `replica.lag.time.max.ms`.
    in_sync: Every,
    /// Expires idle producers, every `producer.id.expiration.check.interval.ms`.
    producer_expiry: Every,
    space: Every,
    detector: FailureDetector,
    /// The inter-broker listener.
    listener: String,
}

/// The components of the broker role.
struct Member {
    hosting: Hosting,
    lifecycle: Lifecycle,
    fetchers: Fetchers,
}

/// A request pending at the local controller.
struct Asked {
    on_reply: OnReply,
    /// The request and its deadline, kept to forward it if another controller becomes active.
    again: Option<(ControllerRequest, MonoTime)>,
}

/// A response to a request that this node sent.
pub(crate) enum Event {
    /// The response to this broker's registration or heartbeat.
    Membership(ControllerAnswer),
    /// The response to this controller's registration.
    Registered(ControllerAnswer),
    /// The response to the Raft request with this number.
    Quorum(u64, Result<Response, PeerError>),
    /// The response to a request forwarded to the active controller.
    Carried(Box<Carried>, Result<Response, PeerError>),
    /// The response to a liveness probe of a broker.
    Probed(NodeId, BrokerEpoch, Result<Response, PeerError>),
}

/// The parts of a [`Metadata`].
pub(crate) struct Parts {
    pub(crate) replica: MetadataReplica,
    pub(crate) broker: Arc<Broker>,
    pub(crate) handle: Arc<ControllerHandle>,
    pub(crate) dirs: Arc<LogDirs>,
    /// The broker role's components; `None` on a controller-only node.
    pub(crate) member: Option<(Hosting, Lifecycle)>,
    /// The controller registration; `None` on a broker-only node.
    pub(crate) registration: Option<Registration>,
    /// The inter-broker listener.
    pub(crate) listener: String,
    pub(crate) peers: Peers,
    pub(crate) fetcher_threads: Option<Box<dyn FetcherThreads>>,
}

impl Metadata {
    pub(crate) fn new(parts: Parts, now: Now) -> Self {
        let Parts { replica, broker, handle, dirs, member, registration, listener, peers, fetcher_threads } =
            parts;
        let events = Arc::new(Queue::new(handle.waker()));
        let member = member.map(|(hosting, lifecycle)| {
            let template = Template {
                broker: broker.clone(),
                dirs: dirs.clone(),
                peers: peers.sibling(),
                listener: listener.clone(),
            };
            Member { hosting, lifecycle, fetchers: Fetchers::new(template, fetcher_threads, handle.waker()) }
        });
        let config = broker.config();
        let first_ms = config.log_initial_task_delay_ms;
        let every = |interval_ms| Every::new(now, first_ms, interval_ms);
        let expiry_ms = i64::from(config.producer_id_expiration_check_interval_ms);
        Self {
            replica,
            events,
            broker,
            handle,
            dirs,
            member,
            registration,
            peers,
            asked: HashMap::new(),
            was_active: false,
            hands_over: false,
            next_id: 0,
            carried: Vec::new(),
            withheld: Withheld::default(),
            sync: None,
            checkpoints: every(config.log_flush_offset_checkpoint_interval_ms.into()),
            retention: every(config.log_retention_check_interval_ms),
            in_sync: Every::new(now, config.replica_lag_time_max_ms / 2, config.replica_lag_time_max_ms / 2),
            producer_expiry: Every::new(now, expiry_ms, expiry_ms),
            space: Every::new(now, FIRST_SPACE_CHECK_MS, SPACE_CHECK_MS),
            detector: FailureDetector::new(config.broker_session_timeout_ms.into()),
            listener,
        }
    }

    /// Handles all queued requests, responses and expired timers. It may leave an fsync to execute: see
    /// [`Metadata::take_sync`].
    ///
    /// # Errors
    /// A fatal error: the node must halt.
    pub fn run(&mut self, now: Now) -> Result<(), String> {
        self.on_timers(now)?;
        self.take_events(now)?;
        for submission in self.handle.drain() {
            self.submit(submission, now)?;
        }
        self.carry_on(now);
        self.ask_others(now);
        // Resign only after the broker's controlled shutdown, which needs an active controller.
        if self.hands_over && self.has_led_last() {
            self.replica.shut_down(now).map_err(|error| failed(&error))?;
        }
        let mut effects = Vec::new();
        self.replica.run(now, &mut effects).map_err(|error| failed(&error))?;
        if self.handle.active() != self.replica.leader().0 {
            self.handle.set_active(self.replica.leader().0);
            // Run again: a new active controller needs a heartbeat at once.
            self.handle.waker().wake();
        }
        for effect in effects {
            match effect {
                NodeEffect::Publish { image, delta } => self.publish(image, delta, now),
                NodeEffect::Reply { id, response } => self.reply(id, response, now),
                NodeEffect::Sync(job) => {
                    assert!(self.sync.replace(job).is_none(), "there is never a second sync under way");
                }
            }
        }
        if self.replica.is_current() && self.broker.image().offset() >= Offset::ZERO {
            self.broker.access().mark_loaded();
        }
        self.withheld.release(|end| self.replica.has_committed(end), now);
        self.ask_quorum(now);
        self.probe_brokers(now);
        self.take_events(now)?;
        if let Some(member) = &mut self.member {
            member.fetchers.run(now);
        }
        Ok(())
    }

    /// Returns the pending fsync of the metadata log. Run it on any thread, and pass the result to
    /// [`Metadata::synced`].
    pub fn take_sync(&mut self) -> Option<SyncJob> {
        self.sync.take()
    }

    /// Returns whether an fsync is pending.
    pub fn has_sync(&self) -> bool {
        self.sync.is_some()
    }

    /// Handles a completed fsync. Call [`Metadata::run`] afterwards.
    ///
    /// # Errors
    /// A fatal error: the node must halt.
    pub fn synced(&mut self, synced: Synced, now: Now) -> Result<(), String> {
        self.replica.synced(synced, now).map_err(|error| failed(&error))
    }

    /// Returns the latest time for the next call of [`Metadata::run`].
    pub fn next_timeout(&self) -> MonoTime {
        let member = self.member.as_ref();
        let timers = [
            self.replica.next_timeout(),
            self.registration.as_ref().and_then(|one| one.next_timeout(&self.broker.image())),
            member.and_then(|member| member.lifecycle.next_timeout()),
            member.and_then(|member| member.hosting.next_timeout()),
            member.and_then(|member| member.fetchers.next_timeout()),
            self.carried.iter().map(|carried| carried.not_before).min(),
            self.withheld.next_timeout(),
            self.detector.next_timeout(),
        ];
        let regular = [&self.retention, &self.in_sync, &self.producer_expiry, &self.checkpoints, &self.space]
            .map(Every::next);
        timers.into_iter().flatten().chain(regular).fold(MonoTime(u64::MAX), MonoTime::min)
    }

    /// Returns whether the node is ready: a broker is registered and unfenced, and a controller-only node has
    /// published an image.
    pub fn is_serving(&self) -> bool {
        match &self.member {
            Some(member) => member.lifecycle.serving().is_some(),
            None => self.broker.image().offset() >= Offset::ZERO,
        }
    }

    /// Returns the broker epoch while the broker is serving.
    pub fn broker_epoch(&self) -> BrokerEpoch {
        self.member.as_ref().and_then(|member| member.lifecycle.serving()).unwrap_or_default()
    }

    /// Begins a graceful shutdown: the broker requests a controlled shutdown, and then an active controller
    /// resigns. A node that is the cluster's only controller does neither.
    pub fn begin_hand_over(&mut self) {
        self.hands_over = !self.replica.is_controller() || self.replica.has_other_voters();
        if let Some(member) = self.member.as_mut().filter(|_| self.hands_over) {
            member.lifecycle.shut_down();
        }
    }

    /// Returns whether the graceful shutdown has handed over all leadership.
    pub fn has_handed_over(&self) -> bool {
        !self.hands_over || (self.has_led_last() && self.replica.has_handed_over())
    }

    /// Returns whether the broker's controlled shutdown is complete, or the node has no broker.
    fn has_led_last(&self) -> bool {
        self.member.as_ref().is_none_or(|member| member.lifecycle.may_stop())
    }

    /// Closes the metadata log. Returns the partition logs, which the caller must still close.
    ///
    /// # Errors
    /// The metadata log could not be fsynced or closed.
    pub fn close(self, now: Now) -> (Option<Hosting>, Result<(), String>) {
        let mut replica = self.replica;
        let mut synced = Ok(());
        if let Some(job) = self.sync {
            synced = replica.synced(job.run(), now).map_err(|error| failed(&error));
        }
        let closed = synced.and_then(|()| replica.close(now).map_err(|error| failed(&error)));
        (self.member.map(|member| member.hosting), closed)
    }

    fn on_timers(&mut self, now: Now) -> Result<(), String> {
        let (is_checkpoint, is_retention) = (self.checkpoints.is_due(now), self.retention.is_due(now));
        let (is_expiry, is_in_sync) = (self.producer_expiry.is_due(now), self.in_sync.is_due(now));
        let registration = self.registration.as_mut();
        if let Some(verb) = registration.and_then(|one| one.next_request(&self.broker.image(), now)) {
            let events = self.events.clone();
            let on_reply = Box::new(move |answer| events.submit_one(Event::Registered(answer)));
            self.submit(Submission::Active(ControllerRequest::internal(verb), on_reply), now)?;
        }
        if self.space.is_due(now) {
            self.dirs.check_space(&self.broker);
            self.member.iter().for_each(|member| member.hosting.reclaim_space());
        }
        let Some(member) = &mut self.member else { return Ok(()) };
        if is_retention {
            member.hosting.maintain();
        }
        if is_in_sync {
            member.hosting.check_in_sync();
        }
        if is_expiry {
            member.hosting.expire_producers();
        }
        if is_checkpoint && !member.hosting.has_unclaimed() {
            self.dirs.write_checkpoints(&self.broker);
        }
        member.hosting.run(now)?;
        member.lifecycle.stay_fenced(member.hosting.has_unreported_losses());
        member.lifecycle.tick(now)?;
        if let Some(verb) = member.lifecycle.next_request(now) {
            let events = self.events.clone();
            let on_reply = Box::new(move |answer| events.submit_one(Event::Membership(answer)));
            self.submit(Submission::Active(ControllerRequest::internal(verb), on_reply), now)?;
        }
        Ok(())
    }

    fn submit(&mut self, submission: Submission, now: Now) -> Result<(), String> {
        match submission {
            Submission::Active(request, on_reply) => {
                let time_ms = match request.client {
                    Some(_) => i64::from(self.broker.config().request_timeout_ms),
                    None => self.own_timeout_ms(),
                };
                let until = now.mono.plus_ms(time_ms);
                if self.replica.is_active() {
                    let again = Some((request.clone(), until));
                    self.decide_here(request, Asked { on_reply, again });
                } else {
                    self.carried.push(Carried::new(request, on_reply, until, now));
                }
                Ok(())
            }
            Submission::Here(request, on_reply) => {
                self.decide_here(request, Asked { on_reply, again: None });
                Ok(())
            }
            Submission::Silent(broker, epoch) => {
                self.detector.suspect(|id, watched| (id, watched) == (broker, epoch));
                Ok(())
            }
            Submission::Replica(asked, on_answer) => {
                self.replica.answer(asked, on_answer, now).map_err(|error| failed(&error))
            }
        }
    }

    fn decide_here(&mut self, request: ControllerRequest, asked: Asked) {
        self.asked.insert(self.next_id, asked);
        self.replica.submit(request, self.next_id);
        self.next_id += 1;
    }

    /// Handles the local controller's reply. On NOT_CONTROLLER the request is forwarded to the new active
    /// controller.
    fn reply(&mut self, id: u64, response: ControllerAnswer, now: Now) {
        let Asked { on_reply, again } = self.asked.remove(&id).expect("each request is answered once");
        match again.filter(|_| response == Err(ErrorCode::NOT_CONTROLLER)) {
            Some((request, until)) => self.carried.push(Carried::new(request, on_reply, until, now)),
            None => on_reply(response),
        }
    }

    /// Sends the liveness probes that are due. A controller that becomes active has no heartbeat connections and suspects all brokers.
    fn probe_brokers(&mut self, now: Now) {
        let is_active = self.replica.is_active() && self.replica.image().offset() >= Offset::ZERO;
        if !std::mem::replace(&mut self.was_active, is_active) && is_active {
            self.detector.suspect(|_, _| true);
        }
        for (id, epoch, endpoint) in self.detector.due_probes(now) {
            let events = self.events.clone();
            let on_answer = Box::new(move |result| events.submit_one(Event::Probed(id, epoch, result)));
            let request = Request::ApiVersions(Identity::request());
            let call = Call { request, deadline: now.mono.plus_ms(self.own_timeout_ms()), on_answer };
            self.peers.call(
                Some(id),
                (&endpoint.host, endpoint.port),
                Purpose::LivenessProbe(probe_route(&endpoint)),
                call,
            );
        }
    }

    fn fence_dead_broker(&self, id: NodeId, epoch: BrokerEpoch) {
        tracing::warn!(broker = %id, "fencing a broker whose process has exited");
        let on_reply = Box::new(|answer| tracing::debug!(?answer, "a dead broker is fenced"));
        self.handle.push(Submission::Here(ControllerRequest::internal(exit_heartbeat(id, epoch)), on_reply));
    }

    /// Returns the timeout of this node's internal requests, in ms.
    fn own_timeout_ms(&self) -> i64 {
        i64::from(self.broker.config().controller_quorum_request_timeout_ms)
    }

    /// Sends the waiting requests to the active controller, if one is known, and fails those that have
    /// expired.
    fn carry_on(&mut self, now: Now) {
        let active = self.replica.active_controller().cloned();
        for mut carried in std::mem::take(&mut self.carried) {
            if carried.until <= now.mono {
                carried.give_up();
                continue;
            }
            if self.replica.is_active() {
                let (request, on_reply, until) = carried.into_parts();
                let again = Some((request.clone(), until));
                self.decide_here(request, Asked { on_reply, again });
                continue;
            }
            let Some(endpoint) = active.as_ref().filter(|_| carried.not_before <= now.mono) else {
                // Discovering a controller triggers no wakeup, so poll.
                carried.not_before = carried.not_before.max(now.mono.plus_ms(10));
                self.carried.push(carried);
                continue;
            };
            match carried.message() {
                Ok(request) => {
                    let purpose = match request.api_key() {
                        ApiKey::BROKER_REGISTRATION | ApiKey::BROKER_HEARTBEAT => Purpose::Membership,
                        _ => Purpose::Requests,
                    };
                    let (events, deadline) = (self.events.clone(), carried.until);
                    let on_answer =
                        Box::new(move |answer| events.submit_one(Event::Carried(Box::new(carried), answer)));
                    self.peers.call(
                        Some(self.replica.leader().0),
                        (&endpoint.host, endpoint.port),
                        purpose,
                        Call { request, deadline, on_answer },
                    );
                }
                Err(code) => carried.refuse(code),
            }
        }
    }

    /// Handles the result of forwarding a request: retries, replies, or delays the reply until the local
    /// metadata has caught up.
    fn carried_back(&mut self, mut carried: Carried, answer: Result<Response, PeerError>, now: Now) {
        let Some(answer) = carried.answered(answer, now) else { return self.carried.push(carried) };
        let (request, on_reply, _) = carried.into_parts();
        let only_reads = matches!(request.verb, ControllerVerb::DescribeQuorum(_));
        if request.client.is_none() || answer.is_err() || only_reads {
            return on_reply(answer);
        }
        self.handle.push(self.withheld.keep(answer, on_reply, now));
    }

    /// Sends the broker's queued requests to other brokers.
    fn ask_others(&mut self, now: Now) {
        let mut questions = Vec::new();
        self.broker.others().drain(&mut questions);
        let image = self.broker.image();
        for Question { node, request, on_answer } in questions {
            let Some(endpoint) = image.broker(node).and_then(|broker| broker.endpoint(&self.listener)) else {
                on_answer(Err(PeerError::Unreachable(format!("broker {node} is not registered"))));
                continue;
            };
            let purpose = match request.api_key() {
                ApiKey::WRITE_TXN_MARKERS => Purpose::Markers,
                ApiKey::ADD_PARTITIONS_TO_TXN => Purpose::Transactions,
                ApiKey::PRODUCE => Purpose::Writes,
                ApiKey::FETCH | ApiKey::LIST_OFFSETS | ApiKey::OFFSET_FOR_LEADER_EPOCH => Purpose::Reads,
                _ => Purpose::ShareState,
            };
            let deadline = now.mono.plus_ms(i64::from(self.broker.config().request_timeout_ms));
            self.peers.call(
                Some(node),
                (&endpoint.host, endpoint.port),
                purpose,
                Call { request, deadline, on_answer },
            );
        }
    }

    /// Sends the Raft requests that are due.
    fn ask_quorum(&mut self, now: Now) {
        while let Some(Message { number, to, request }) = self.replica.next_question(now) {
            let events = self.events.clone();
            let on_answer = Box::new(move |answer| events.submit_one(Event::Quorum(number, answer)));
            let (purpose, held_back_ms) = match request.api_key() {
                ApiKey::FETCH | ApiKey::FETCH_SNAPSHOT => (Purpose::MetadataLog, HELD_BACK_MS),
                _ => (Purpose::Quorum, 0),
            };
            let deadline = now.mono.plus_ms(held_back_ms + self.own_timeout_ms());
            self.peers.call(
                self.replica.voter_at(&to),
                (&to.host, to.port),
                purpose,
                Call { request, deadline, on_answer },
            );
        }
    }

    fn take_events(&mut self, now: Now) -> Result<(), String> {
        let mut events = Vec::new();
        self.events.drain(&mut events);
        for event in events {
            match event {
                Event::Membership(answer) => {
                    let member = self.member.as_mut().expect("only a broker asks to be a member");
                    let before = self.broker.producer_ids().epoch();
                    member.lifecycle.on_answer(answer, now)?;
                    let epoch = self.broker.producer_ids().epoch();
                    if epoch != before {
                        self.dirs.note(&Incarnation { epoch: Some(epoch), ids: Vec::new() });
                    }
                }
                Event::Registered(answer) => {
                    tracing::debug!(?answer, "this controller's registration was answered");
                    if let Some(registration) = &mut self.registration {
                        registration.answered(now);
                    }
                }
                Event::Quorum(number, answer) => {
                    let answer = answer.map_err(|error| {
                        tracing::debug!(%error, "a controller did not answer");
                        match error {
                            PeerError::Refused(_) => Silence::Gone,
                            PeerError::Unsupported(_) => Silence::Unsupported,
                            PeerError::Unreachable(_) | PeerError::Lost(_) => Silence::Unknown,
                        }
                    });
                    self.replica.on_answer(number, answer, now).map_err(|error| failed(&error))?;
                }
                Event::Probed(id, epoch, result) => {
                    if self.detector.on_probe(id, epoch, &result, now) && self.replica.is_active() {
                        self.fence_dead_broker(id, epoch);
                    }
                }
                Event::Carried(carried, answer) => self.carried_back(*carried, answer, now),
            }
        }
        Ok(())
    }

    fn publish(&mut self, image: Arc<Image>, delta: Delta, now: Now) {
        if self.replica.is_controller() && !delta.brokers_changed.is_empty() {
            self.detector.watch(&image, self.broker.node(), &self.listener);
        }
        let Some(member) = &mut self.member else {
            self.broker.follow_configs(&image, &delta);
            return self.broker.set_image(image);
        };
        if self.replica.is_current() {
            member.lifecycle.published(&image);
        }
        member.hosting.delete_obsolete(&image, || self.replica.deleted_topics(), now);
        let dirs = &self.dirs;
        member.hosting.publish(image.clone(), &delta, now, |broker| dirs.write_checkpoints(broker));
        member.fetchers.published(&image, delta);
    }
}

fn failed(error: &metadata::error::Error) -> String {
    format!("the metadata log failed; the node halts: {error}")
}

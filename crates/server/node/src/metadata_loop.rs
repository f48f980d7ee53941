//! The node's metadata event loop: drives the replica of the metadata log, publishes committed images to the
//! broker, and routes requests to the active controller.
//!
//! ```text
//!  broker ─► ControllerHandle ─► local controller ─► Publish ─► ReplicaManager ─► the broker's image
//!                          └───► peers ─► remote controller ─► log replicated ────────┘
//! ```
//! The loop has no thread of its own. The runtime calls [`Metadata::run`] when the loop is woken or at
//! [`Metadata::next_timeout`], and executes the fsync that [`Metadata::take_sync`] returns.
//!
//! Invariant: if the controller on this node writes metadata records for a request, the successful reply is
//! sent only after they are committed and this node's broker has an image with them. Other brokers may still
//! lag. `MetadataReplica::commit` queues the image before the reply, and [`Metadata::run`] executes them in
//! that order. The `metadata` test `a_reply_waits_for_the_sync_and_comes_after_its_image` checks only the
//! order of the queue.
//!
//! Voter changes write only Raft control records, and are not covered. For a request that is forwarded to
//! another node, see `read_your_writes`.

use std::collections::HashMap;
use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::{BrokerEpoch, NodeId, Offset};
use base::time::{MonoTime, Now};
use broker::broker::Broker;
use broker::controller_channel::{ControllerHandle, ControllerResponse, OnReply, Submission};
use broker::inter_broker_requests::InterBrokerRequest;
use broker::lifecycle::{Lifecycle, exit_heartbeat};
use broker::log_dirs::LogDirs;
use broker::mpsc_queue::Queue;
use broker::replica_manager::ReplicaManager;
use metadata::controller::{ControllerRequest, ControllerRequestBody};
use metadata::delta::Delta;
use metadata::image::Image;
use metadata::node::{Message, MetadataReplica, NodeEffect};
use net::node_identity::Identity;
use net::peer::{Call, PeerError};
use protocol::api::ApiKey;
use protocol::request::{Request, Response};
use quorum::RequestFailure;
use storage::flush::{SyncJob, Synced};
use storage::incarnation::Incarnation;

use crate::checkpoint_writer::CheckpointWriter;
use crate::controller_registration::ControllerRegistration;
use crate::dead_broker_detector::{FailureDetector, probe_route};
use crate::fetcher_manager::{FetcherManager, FetcherTemplate, FetcherThreads};
use crate::forwarding::ForwardedRequest;
use crate::host::Background;
use crate::peers::{Peers, Purpose};
use crate::periodic_timer::PeriodicTimer;
use crate::read_your_writes::DelayedResponses;

/// The longest that the quorum leader delays a Fetch without new data, in ms. This time is added to the request
/// timeout.
const FETCH_MAX_WAIT_MS: i64 = 500;
/// The interval of the free space check of the log directories.
const SPACE_CHECK_MS: i64 = 1_000;
const FIRST_SPACE_CHECK_MS: i64 = 100;
/// An active controller stops responding when its disk has stalled for this long.
const STEP_BACK_MS: i32 = 4_000;

/// The metadata event loop of a node: its replica of the metadata log, and the components that depend on it.
pub struct Metadata {
    replica: MetadataReplica,
    broker: Arc<Broker>,
    handle: Arc<ControllerHandle>,
    dirs: Arc<LogDirs>,
    /// The components of the broker role; `None` on a controller-only node.
    member: Option<BrokerComponents>,
    /// The controller registration; `None` on a broker-only node.
    registration: Option<ControllerRegistration>,
    peers: Peers,
    events: Arc<Queue<Event>>,
    /// The requests pending at the local controller, by id.
    local_requests: HashMap<u64, LocalRequest>,
    /// Whether the local controller was active in the previous run.
    was_active: bool,
    /// Whether a graceful shutdown is moving leadership to other nodes.
    is_handing_over: bool,
    next_id: u64,
    /// The requests waiting for an active controller to be known, or for their retry backoff.
    forwarded: Vec<ForwardedRequest>,
    delayed_responses: DelayedResponses,
    sync: Option<SyncJob>,
    /// Writes the checkpoint files, every `log.flush.offset.checkpoint.interval.ms`.
    checkpoints: PeriodicTimer,
    checkpoint_writer: CheckpointWriter,
    /// Applies retention, every `log.retention.check.interval.ms`.
    retention: PeriodicTimer,
    /// Shrinks ISRs, twice per `replica.lag.time.max.ms`.
    isr_shrink: PeriodicTimer,
    /// Expires idle producers, every `producer.id.expiration.check.interval.ms`.
    producer_expiry: PeriodicTimer,
    /// Looks for transactions whose markers were lost.
    open_transactions: PeriodicTimer,
    /// Checks the free space of the log directories.
    space: PeriodicTimer,
    detector: FailureDetector,
    /// The inter-broker listener.
    listener: String,
}

/// The components of the broker role.
struct BrokerComponents {
    replica_manager: ReplicaManager,
    lifecycle: Lifecycle,
    fetchers: FetcherManager,
}

/// A request pending at the local controller.
struct LocalRequest {
    on_reply: OnReply,
    /// The request and its deadline, kept to forward it if another controller becomes active.
    retry: Option<(ControllerRequest, MonoTime)>,
}

/// A response to a request that this node sent.
pub(crate) enum Event {
    /// The response to this broker's BrokerRegistration or BrokerHeartbeat.
    Membership(ControllerResponse),
    /// The response to this controller's ControllerRegistration.
    Registered(ControllerResponse),
    /// The response to the Raft request with this number.
    Quorum(u64, Result<Response, PeerError>),
    /// The response to a request forwarded to the active controller.
    Forwarded(Box<ForwardedRequest>, Result<Response, PeerError>),
    /// The response to the ApiVersions request that probes whether a broker is alive.
    Probed(NodeId, BrokerEpoch, Result<Response, PeerError>),
}

/// The parts of a [`Metadata`].
pub(crate) struct MetadataParts {
    pub(crate) replica: MetadataReplica,
    pub(crate) broker: Arc<Broker>,
    pub(crate) handle: Arc<ControllerHandle>,
    pub(crate) dirs: Arc<LogDirs>,
    /// The broker role's components; `None` on a controller-only node.
    pub(crate) member: Option<(ReplicaManager, Lifecycle)>,
    /// The controller registration; `None` on a broker-only node.
    pub(crate) registration: Option<ControllerRegistration>,
    /// The inter-broker listener.
    pub(crate) listener: String,
    pub(crate) peers: Peers,
    pub(crate) fetcher_threads: Option<Box<dyn FetcherThreads>>,
    pub(crate) background: Background,
}

impl Metadata {
    /// Assembles the loop and starts its timers. `member` has the broker role's components, and `registration` is the
    /// controller role's; each is `None` on a node without that role.
    pub(crate) fn new(parts: MetadataParts, now: Now) -> Self {
        let MetadataParts {
            replica,
            broker,
            handle,
            dirs,
            member,
            registration,
            listener,
            peers,
            fetcher_threads,
            background,
        } = parts;

        let events = Arc::new(Queue::new(handle.waker()));
        let member = member.map(|(replica_manager, lifecycle)| {
            let template = FetcherTemplate {
                broker: broker.clone(),
                dirs: dirs.clone(),

                // The fetchers get a pool with the same settings, and connections of their own.
                peers: peers.sibling(),
                listener: listener.clone(),
            };
            BrokerComponents {
                replica_manager,
                lifecycle,
                fetchers: FetcherManager::new(template, fetcher_threads, handle.waker()),
            }
        });

        let config = broker.config();
        let first_ms = config.log_initial_task_delay_ms;
        let every = |interval_ms| PeriodicTimer::new(now, first_ms, interval_ms);
        let expiry_ms = i64::from(config.producer_id_expiration_check_interval_ms);
        let transactions_ms = i64::from(config.transaction_abort_timed_out_transaction_cleanup_interval_ms);
        Self {
            replica,
            events,
            broker,
            handle,
            dirs,
            member,
            registration,
            peers,
            local_requests: HashMap::new(),
            was_active: false,
            is_handing_over: false,
            next_id: 0,
            forwarded: Vec::new(),
            delayed_responses: DelayedResponses::default(),
            sync: None,
            checkpoints: every(config.log_flush_offset_checkpoint_interval_ms.into()),
            checkpoint_writer: CheckpointWriter::new(background),
            retention: every(config.log_retention_check_interval_ms),
            isr_shrink: PeriodicTimer::new(
                now,
                config.replica_lag_time_max_ms / 2,
                config.replica_lag_time_max_ms / 2,
            ),
            producer_expiry: PeriodicTimer::new(now, expiry_ms, expiry_ms),
            open_transactions: PeriodicTimer::new(now, transactions_ms, transactions_ms),
            space: PeriodicTimer::new(now, FIRST_SPACE_CHECK_MS, SPACE_CHECK_MS),
            detector: FailureDetector::new(config.broker_session_timeout_ms.into()),
            listener,
        }
    }

    /// Handles all queued requests, responses and expired timers. A run may leave an fsync to execute: see
    /// [`Metadata::take_sync`].
    ///
    /// # Errors
    /// A fatal error: the node must halt.
    pub fn run(&mut self, now: Now) -> Result<(), String> {
        self.on_timers(now)?;
        self.handle_responses(now)?;
        for submission in self.handle.drain() {
            self.submit(submission, now)?;
        }
        self.forward_pending(now);
        self.send_broker_requests(now);

        // The controller resigns only after the broker's controlled shutdown, which needs an active controller.
        if self.is_handing_over && self.is_controlled_shutdown_complete() {
            self.replica.shut_down(now).map_err(|error| failed(&error))?;
        }

        let mut effects = Vec::new();
        self.replica.run(now, &mut effects).map_err(|error| failed(&error))?;

        // `leader` returns the id of the quorum's leader, and its epoch.
        if self.handle.active() != self.replica.leader().0 {
            self.handle.set_active(self.replica.leader().0);
            // The loop runs again, because a new active controller needs a BrokerHeartbeat at once.
            self.handle.waker().wake();
        }

        for effect in effects {
            match effect {
                NodeEffect::Publish { image, delta } => {
                    // The node halts if the cluster has finalized a feature level that this version cannot serve.
                    for (name, level) in image.finalized_features() {
                        metadata::features::check_level(&name, level).map_err(|error| error.to_string())?;
                    }
                    self.publish(image, delta, now);
                }
                NodeEffect::Reply { id, response } => self.reply(id, response, now),
                NodeEffect::Sync(job) => {
                    assert!(self.sync.replace(job).is_none(), "at most one fsync is in flight");
                }
            }
        }

        // The ACLs count as loaded once this replica has caught up with the quorum, and an image is published.
        if self.replica.is_current() && self.broker.image().offset() >= Offset::ZERO {
            self.broker.access().mark_loaded();
        }

        // The responses to forwarded requests wait until this node's own metadata has their changes.
        self.delayed_responses.release(|end| self.replica.has_committed(end), now);

        self.send_raft_requests(now);
        self.probe_brokers(now);

        // Responses are handled a second time, for those that have arrived during this run.
        self.handle_responses(now)?;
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
            self.registration
                .as_ref()
                .and_then(|registration| registration.next_timeout(&self.broker.image())),
            member.and_then(|member| member.lifecycle.next_timeout()),
            member.and_then(|member| member.replica_manager.next_timeout()),
            member.and_then(|member| member.fetchers.next_timeout()),
            self.forwarded.iter().map(|forwarded| forwarded.not_before).min(),
            self.delayed_responses.next_timeout(),
            self.detector.next_timeout(),
        ];
        let regular = [
            &self.retention,
            &self.isr_shrink,
            &self.producer_expiry,
            &self.checkpoints,
            &self.open_transactions,
            &self.space,
        ]
        .map(PeriodicTimer::next);
        timers.into_iter().flatten().chain(regular).fold(MonoTime(u64::MAX), MonoTime::min)
    }

    /// Returns whether the node has started serving: a broker has been unfenced since it registered, and a
    /// controller-only node has published an image. Being fenced again, or beginning a shutdown, does not
    /// change the result.
    pub fn is_serving(&self) -> bool {
        match &self.member {
            Some(member) => member.lifecycle.serving().is_some(),
            None => self.broker.image().offset() >= Offset::ZERO,
        }
    }

    /// Returns whether the node can open its client listeners. A heartbeat's response can unfence a broker
    /// before its own metadata do, and until then its Metadata responses would leave it out.
    pub fn is_ready_for_clients(&self) -> bool {
        let is_listed = || self.broker.image().broker(self.broker.node()).is_some_and(|own| !own.fenced);
        self.is_serving() && (self.member.is_none() || is_listed())
    }

    /// Returns the broker epoch while the broker is serving.
    pub fn broker_epoch(&self) -> BrokerEpoch {
        self.member.as_ref().and_then(|member| member.lifecycle.serving()).unwrap_or_default()
    }

    /// Begins a graceful shutdown: the broker requests a controlled shutdown, and then an active controller
    /// resigns. A node that is the cluster's only controller does neither.
    pub fn begin_hand_over(&mut self) {
        self.is_handing_over = !self.replica.is_controller() || self.replica.has_other_voters();
        if let Some(member) = self.member.as_mut().filter(|_| self.is_handing_over) {
            member.lifecycle.shut_down();
        }
    }

    /// Returns whether the graceful shutdown has handed over all leadership.
    pub fn has_handed_over(&self) -> bool {
        !self.is_handing_over || (self.is_controlled_shutdown_complete() && self.replica.has_handed_over())
    }

    /// Returns whether the broker's controlled shutdown is complete, or the node has no broker.
    fn is_controlled_shutdown_complete(&self) -> bool {
        self.member.as_ref().is_none_or(|member| member.lifecycle.may_stop())
    }

    /// Closes the metadata log. Returns the partition logs, which the caller must still close.
    ///
    /// # Errors
    /// The metadata log could not be fsynced or closed.
    pub fn close(self, now: Now) -> (Option<ReplicaManager>, Result<(), String>) {
        let mut replica = self.replica;
        let mut synced = Ok(());
        if let Some(job) = self.sync {
            synced = replica.synced(job.run(), now).map_err(|error| failed(&error));
        }
        let closed = synced.and_then(|()| replica.close(now).map_err(|error| failed(&error)));
        (self.member.map(|member| member.replica_manager), closed)
    }

    /// Runs the periodic work that is due, and sends this node's registrations and heartbeats.
    fn on_timers(&mut self, now: Now) -> Result<(), String> {
        // These timers are read first, so that they advance on a controller-only node too.
        let is_checkpoint = self.checkpoints.is_due(now);
        let is_retention = self.retention.is_due(now);
        let is_expiry = self.producer_expiry.is_due(now);
        let is_isr_shrink = self.isr_shrink.is_due(now);

        let registration = self.registration.as_mut();
        if let Some(body) =
            registration.and_then(|registration| registration.next_request(&self.broker.image(), now))
        {
            let events = self.events.clone();
            let on_reply = Box::new(move |response| events.submit_one(Event::Registered(response)));
            self.submit(Submission::Active(ControllerRequest::internal(body), on_reply), now)?;
        }

        if self.open_transactions.is_due(now) {
            self.broker.check_open_transactions(now);
        }
        if self.space.is_due(now) {
            self.dirs.check_space(&self.broker);
            if let Some(member) = &self.member {
                // `reclaim_space` applies retention at once in the directories that are full.
                member.replica_manager.reclaim_space();
            }
        }

        // The remaining work is the broker role's.
        let Some(member) = &mut self.member else { return Ok(()) };
        if is_retention {
            member.replica_manager.maintain();
        }
        if is_isr_shrink {
            member.replica_manager.check_in_sync();
        }
        if is_expiry {
            member.replica_manager.expire_producers();
        }

        // Checkpoints may be written only after the first metadata update. Earlier ones would drop the log start
        // offsets of the logs that are not hosted yet.
        if is_checkpoint && member.replica_manager.may_write_checkpoints() {
            self.checkpoint_writer.start(&self.dirs, &self.broker);
        }

        let must_step_back = self.replica.is_active()
            && self.replica.has_other_voters()
            && self.dirs.metadata_stall_ms() >= STEP_BACK_MS;
        if must_step_back && member.replica_manager.may_write_checkpoints() {
            // With a stalled disk, this controller could not commit the fencing of its own broker. So it blocks on a
            // write to that disk, and meanwhile the voters elect another controller.
            self.dirs.write_checkpoints(&self.broker);
        }

        member.replica_manager.run(now)?;
        if member.replica_manager.may_write_checkpoints() {
            member.replica_manager.rewrite_stale_checkpoints(&|broker| self.dirs.write_checkpoints(broker));
        }

        // The broker stays fenced until the metadata marks its incomplete replicas, because the controller could
        // otherwise elect one. `tick` fails if no controller is found within the registration timeout.
        member.lifecycle.stay_fenced(member.replica_manager.has_unreported_losses());
        member.lifecycle.tick(now)?;
        if let Some(body) = member.lifecycle.next_request(now) {
            let events = self.events.clone();
            let on_reply = Box::new(move |response| events.submit_one(Event::Membership(response)));
            self.submit(Submission::Active(ControllerRequest::internal(body), on_reply), now)?;
        }
        Ok(())
    }

    /// Routes a submission to the local controller, to the active controller, or to the Raft replica.
    fn submit(&mut self, submission: Submission, now: Now) -> Result<(), String> {
        match submission {
            Submission::Active(request, on_reply) => {
                let time_ms = match request.client {
                    Some(_) => i64::from(self.broker.config().request_timeout_ms),
                    None => self.internal_timeout_ms(),
                };
                let deadline = now.mono.plus_ms(time_ms);
                if self.replica.is_active() {
                    let retry = Some((request.clone(), deadline));
                    self.submit_locally(request, LocalRequest { on_reply, retry });
                } else {
                    self.forwarded.push(ForwardedRequest::new(request, on_reply, deadline, now));
                }
                Ok(())
            }
            Submission::Local(request, on_reply) => {
                self.submit_locally(request, LocalRequest { on_reply, retry: None });
                Ok(())
            }
            Submission::Silent(broker, epoch) => {
                self.detector.suspect(|id, watched| (id, watched) == (broker, epoch));
                Ok(())
            }
            Submission::Replica(requested, on_response) => {
                self.replica.respond_to(requested, on_response, now).map_err(|error| failed(&error))
            }
        }
    }

    fn submit_locally(&mut self, request: ControllerRequest, pending: LocalRequest) {
        self.local_requests.insert(self.next_id, pending);
        self.replica.submit(request, self.next_id);
        self.next_id += 1;
    }

    /// Handles the local controller's reply. On NOT_CONTROLLER the request is forwarded to the new active
    /// controller.
    fn reply(&mut self, id: u64, response: ControllerResponse, now: Now) {
        let LocalRequest { on_reply, retry } =
            self.local_requests.remove(&id).expect("each request gets one reply");
        match retry.filter(|_| response == Err(ErrorCode::NOT_CONTROLLER)) {
            Some((request, deadline)) => {
                self.forwarded.push(ForwardedRequest::new(request, on_reply, deadline, now))
            }
            None => on_reply(response),
        }
    }

    /// Sends the liveness probes that are due. A controller that becomes active has no heartbeat connections
    /// and suspects all brokers.
    fn probe_brokers(&mut self, now: Now) {
        let is_active = self.replica.is_active() && self.replica.image().offset() >= Offset::ZERO;
        if is_active && !self.was_active {
            self.detector.suspect_all();
        }
        self.was_active = is_active;

        for (id, epoch, endpoint) in self.detector.due_probes(now) {
            let events = self.events.clone();
            let on_response = Box::new(move |result| events.submit_one(Event::Probed(id, epoch, result)));
            let request = Request::ApiVersions(Identity::request());
            let call = Call { request, deadline: now.mono.plus_ms(self.internal_timeout_ms()), on_response };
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
        let on_reply = Box::new(|response| tracing::debug!(?response, "a dead broker is fenced"));
        self.handle.push(Submission::Local(ControllerRequest::internal(exit_heartbeat(id, epoch)), on_reply));
    }

    /// Returns the timeout of this node's internal requests, in ms.
    fn internal_timeout_ms(&self) -> i64 {
        i64::from(self.broker.config().controller_quorum_request_timeout_ms)
    }

    /// Sends the waiting requests to the active controller, if one is known, and fails those that have
    /// expired.
    fn forward_pending(&mut self, now: Now) {
        let active = self.replica.active_controller().cloned();
        for mut forwarded in std::mem::take(&mut self.forwarded) {
            if forwarded.deadline <= now.mono {
                forwarded.fail_on_timeout();
                continue;
            }
            if self.replica.is_active() {
                // This node is the active controller itself. `retry` is kept to forward the request if another one
                // takes over.
                let (request, on_reply, deadline) = forwarded.into_parts();
                let retry = Some((request.clone(), deadline));
                self.submit_locally(request, LocalRequest { on_reply, retry });
                continue;
            }
            let Some(endpoint) = active.as_ref().filter(|_| forwarded.not_before <= now.mono) else {
                // Discovering a controller triggers no wakeup, so the request is polled.
                forwarded.not_before = forwarded.not_before.max(now.mono.plus_ms(10));
                self.forwarded.push(forwarded);
                continue;
            };

            match forwarded.message() {
                Ok(request) => {
                    // Each purpose has its own connection, so that a heartbeat never waits behind a slow request.
                    let purpose = match request.api_key() {
                        ApiKey::BROKER_REGISTRATION | ApiKey::BROKER_HEARTBEAT => Purpose::Membership,
                        _ => Purpose::Requests,
                    };
                    let events = self.events.clone();
                    let deadline = forwarded.deadline;
                    let on_response = Box::new(move |response| {
                        events.submit_one(Event::Forwarded(Box::new(forwarded), response))
                    });
                    self.peers.call(
                        Some(self.replica.leader().0),
                        (&endpoint.host, endpoint.port),
                        purpose,
                        Call { request, deadline, on_response },
                    );
                }
                Err(code) => forwarded.refuse(code),
            }
        }
    }

    /// Handles the result of forwarding a request: retries, replies, or delays the reply until the local
    /// metadata has caught up.
    fn on_forwarded_response(
        &mut self,
        mut forwarded: ForwardedRequest,
        response: Result<Response, PeerError>,
        now: Now,
    ) {
        let Some(response) = forwarded.on_response(response, now) else {
            return self.forwarded.push(forwarded);
        };
        let (request, on_reply, _) = forwarded.into_parts();
        let only_reads = matches!(request.body, ControllerRequestBody::DescribeQuorum(_));
        if request.client.is_none() || response.is_err() || only_reads {
            return on_reply(response);
        }
        self.handle.push(self.delayed_responses.delay(response, on_reply, now));
    }

    /// Sends the broker's queued requests to other brokers.
    fn send_broker_requests(&mut self, now: Now) {
        let mut requests = Vec::new();
        self.broker.inter_broker_requests().drain(&mut requests);
        let image = self.broker.image();
        for InterBrokerRequest { node, request, on_response } in requests {
            let Some(endpoint) = image.broker(node).and_then(|broker| broker.endpoint(&self.listener)) else {
                on_response(Err(PeerError::Unreachable(format!("broker {node} is not registered"))));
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
                Call { request, deadline, on_response },
            );
        }
    }

    /// Sends the Raft requests that are due.
    fn send_raft_requests(&mut self, now: Now) {
        while let Some(Message { number, to, request }) = self.replica.next_request(now) {
            let events = self.events.clone();
            let on_response = Box::new(move |response| events.submit_one(Event::Quorum(number, response)));
            let (purpose, max_wait_ms) = match request.api_key() {
                ApiKey::FETCH | ApiKey::FETCH_SNAPSHOT => (Purpose::MetadataLog, FETCH_MAX_WAIT_MS),
                _ => (Purpose::Quorum, 0),
            };
            let deadline = now.mono.plus_ms(max_wait_ms + self.internal_timeout_ms());
            self.peers.call(
                self.replica.voter_at(&to),
                (&to.host, to.port),
                purpose,
                Call { request, deadline, on_response },
            );
        }
    }

    /// Handles the responses to the requests that this node has sent.
    fn handle_responses(&mut self, now: Now) -> Result<(), String> {
        let mut events = Vec::new();
        self.events.drain(&mut events);
        for event in events {
            match event {
                Event::Membership(response) => {
                    let member =
                        self.member.as_mut().expect("only a broker sends registrations and heartbeats");

                    // `producer_ids` keeps the broker epoch, which changes when a registration is accepted.
                    let before = self.broker.producer_ids().epoch();
                    member.lifecycle.on_response(response, now)?;
                    let epoch = self.broker.producer_ids().epoch();
                    if epoch != before {
                        // The new broker epoch is recorded in the log directories, for the registration after the next
                        // restart.
                        self.dirs.note(&Incarnation { epoch: Some(epoch), ids: Vec::new() });
                    }
                }
                Event::Registered(response) => {
                    tracing::debug!(?response, "received the response to this controller's registration");
                    if let Some(registration) = &mut self.registration {
                        registration.on_response(now);
                    }
                }
                Event::Quorum(number, response) => {
                    let response = response.map_err(|error| {
                        tracing::debug!(%error, "a request to a controller failed");
                        match error {
                            PeerError::Refused(_) => RequestFailure::Gone,
                            PeerError::Unsupported(_) => RequestFailure::Unsupported,
                            PeerError::Unreachable(_) | PeerError::Lost(_) => RequestFailure::Unknown,
                        }
                    });
                    self.replica.on_response(number, response, now).map_err(|error| failed(&error))?;
                }
                Event::Probed(id, epoch, result) => {
                    // `on_probe` returns true if the broker's process is proven to have exited.
                    if self.detector.on_probe(id, epoch, &result, now) && self.replica.is_active() {
                        self.fence_dead_broker(id, epoch);
                    }
                }
                Event::Forwarded(forwarded, response) => {
                    self.on_forwarded_response(*forwarded, response, now)
                }
            }
        }
        Ok(())
    }

    /// Applies a committed image to this node: to the broker's partitions first, and then to the replica fetchers.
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
        member.replica_manager.delete_obsolete(&image, || self.replica.deleted_topics(), now);
        let dirs = &self.dirs;
        member.replica_manager.publish(image.clone(), &delta, now, |broker| dirs.write_checkpoints(broker));
        note_unclean_elections(&self.replica, &self.broker, &image, &delta);

        let is_fenced = |id: &NodeId| image.broker(*id).is_some_and(|broker| broker.fenced);
        if delta.brokers_changed.iter().any(is_fenced) && member.lifecycle.serving().is_some() {
            // An idle disk may hang too. The controller must know that before it fences another broker.
            self.checkpoint_writer.start(&self.dirs, &self.broker);
        }

        member.fetchers.published(&image, delta);
    }
}

/// Tells the replicas of their unclean elections. This must happen before their fetchers learn of the new leaders.
fn note_unclean_elections(replica: &MetadataReplica, broker: &Broker, image: &Image, delta: &Delta) {
    let created = delta.topics_created.iter().filter_map(|id| image.topic_by_id(*id));
    let created = created.flat_map(|topic| topic.partitions.keys().map(|index| (topic.id, *index)));
    for (topic, index) in created.chain(delta.partitions_changed.iter().copied()) {
        if let Some(epoch) = replica.unclean_election(topic, index)
            && let Some(handle) = broker.hosted(topic, index)
        {
            handle.shared.set_unclean_epoch(epoch);
        }
    }
}

fn failed(error: &metadata::error::Error) -> String {
    format!("the metadata log failed; the node halts: {error}")
}

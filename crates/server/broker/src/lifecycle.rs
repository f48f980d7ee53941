//! Broker registration, heartbeats and controlled shutdown (KIP-631), like Kafka's `BrokerLifecycleManager`.
//!
//! ```text
//!  Starting ─metadata loaded─► Registering ─accepted─► Registered: heartbeats; fenced at first, then serving
//!                                └─no response, or DUPLICATE_BROKER_REGISTRATION─► retry
//!  Registered ─shut_down─► the controller moves leaderships away ─► may_stop
//! ```
//! The state machine does no I/O: the caller sends what [`Lifecycle::next_request`] returns and passes the
//! response or failure to [`Lifecycle::on_response`].
//!
//! Invariant: after `next_request` returns a BrokerRegistration or BrokerHeartbeat, it returns nothing more until
//! `on_response` is called, so each response belongs to the last request. Checked by the test
//! `broker_retries_registration_and_heartbeats_until_unfenced`.

use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::{BrokerEpoch, NodeId};
use base::time::{MonoTime, Now};
use base::uuid::Uuid;
use metadata::controller::{ControllerReply, ControllerRequestBody, DISK_STUCK_MS};
use metadata::features;
use metadata::image::Image;
use protocol::messages::broker_heartbeat_request::BrokerHeartbeatRequest;
use protocol::messages::broker_heartbeat_response::BrokerHeartbeatResponse;
use protocol::messages::broker_registration_request::BrokerRegistrationRequest;
use protocol::messages::broker_registration_response::BrokerRegistrationResponse;
use storage::incarnation::Incarnation;

use crate::broker::Broker;
use crate::controller_channel::ControllerResponse;
use crate::leaderless_replicas::LeaderlessReplicas;
use crate::log_dirs::LogDirState;

/// The backoff before a failed registration or a rejected heartbeat is retried.
const RETRY_MS: i64 = 100;

/// The heartbeat interval while fenced. The broker is unfenced once it has replayed its own registration.
const FENCED_HEARTBEAT_MS: i64 = 10;

/// The heartbeat interval during a controlled shutdown.
const SHUTDOWN_HEARTBEAT_MS: i64 = 20;

/// The registration and heartbeat state of a broker.
pub struct Lifecycle {
    broker: Arc<Broker>,
    registration: BrokerRegistrationRequest,
    /// The previous incarnation of this broker, if none of its writes were lost.
    previous: Incarnation,
    state: LifecycleState,
    is_in_flight: bool,
    last_report: DirectoryReport,
    leaderless: LeaderlessReplicas,
    duplicate: Duplicate,
    /// When the broker gives up if it has not registered.
    registration_deadline: Option<MonoTime>,
    wants_shutdown: bool,
    may_stop: bool,
    /// The broker epoch of a previous incarnation that is proven to have exited.
    predecessor: Option<BrokerEpoch>,
    stays_fenced: bool,
    /// The active controller when the last heartbeat was sent.
    controller: NodeId,
    /// The result of the last heartbeat.
    heartbeat_error: ErrorCode,
}

enum LifecycleState {
    /// Waiting for the metadata, to learn the finalized features.
    Starting,
    /// Waiting to register at this time.
    Registering(MonoTime),
    /// Ending the session of the previous incarnation, which has this broker epoch, before registering.
    EndingPreviousSession(BrokerEpoch),
    Registered {
        epoch: BrokerEpoch,
        next_heartbeat: MonoTime,
        is_serving: bool,
    },
}

/// Whether the controller has reported DUPLICATE_BROKER_REGISTRATION.
enum Duplicate {
    No,
    /// Until this time, the session can be that of this broker's previous process.
    MayBePredecessor(MonoTime),
    Warned,
}

/// The offline and cordoned log directories, as a heartbeat reports them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct DirectoryReport {
    offline: Vec<Uuid>,
    cordoned: Vec<Uuid>,
}

impl Lifecycle {
    /// Creates the state of a broker that succeeds `previous`. The features in `registration` are replaced
    /// once the cluster's are known.
    pub fn new(broker: Arc<Broker>, registration: BrokerRegistrationRequest, previous: Incarnation) -> Self {
        Self {
            broker,
            registration,
            previous,
            state: LifecycleState::Starting,
            is_in_flight: false,
            last_report: DirectoryReport::default(),
            leaderless: LeaderlessReplicas::default(),
            duplicate: Duplicate::No,
            registration_deadline: None,
            wants_shutdown: false,
            may_stop: false,
            predecessor: None,
            stays_fenced: false,
            controller: NodeId::NONE,
            heartbeat_error: ErrorCode::NONE,
        }
    }

    /// Sets the broker epoch of a previous incarnation that has exited. If its session blocks the
    /// registration, this broker ends that session.
    pub fn succeed(&mut self, predecessor: Option<BrokerEpoch>) {
        self.predecessor = predecessor;
    }

    /// Sets `WantFence` in the following heartbeats.
    pub fn stay_fenced(&mut self, stays_fenced: bool) {
        self.stays_fenced = stays_fenced;
    }

    /// Starts a controlled shutdown: heartbeats now set `WantShutDown`.
    pub fn shut_down(&mut self) {
        self.wants_shutdown = true;
        match &mut self.state {
            LifecycleState::Registered { next_heartbeat, is_serving: true, .. } => {
                *next_heartbeat = MonoTime(0)
            }
            // A broker that has never been unfenced leads nothing.
            _ => self.may_stop = true,
        }
    }

    /// Returns whether the controlled shutdown is complete, or no controller is reachable to perform it.
    pub fn may_stop(&self) -> bool {
        self.may_stop
    }

    /// Reports that the broker has caught up with the metadata. The first call starts the registration,
    /// because the finalized features are known then.
    pub fn published(&mut self, image: &Image) {
        let own = image.broker(self.broker.node());
        if let Some(own) = own.filter(|own| self.previous.ids.contains(&own.incarnation_id)) {
            // The previous incarnation may have exited before it saw the response to its registration.
            self.registration.previous_broker_epoch = own.epoch.0;
            self.predecessor = Some(own.epoch);
        }

        if !matches!(self.state, LifecycleState::Starting) {
            return;
        }
        let unbuilt = features::unbuilt(image);
        for feature in &unbuilt {
            let (name, level) = (feature.name, feature.max);
            tracing::warn!(
                "the cluster has {name} at level {level}, which is not implemented: its data is kept, \
                 and its requests are rejected"
            );
        }

        self.registration.features = features::registered(&unbuilt);
        self.state = LifecycleState::Registering(MonoTime(0));
    }

    /// Checks the startup deadline.
    ///
    /// # Errors
    /// No controller was found within `initial.broker.registration.timeout.ms`.
    pub fn tick(&mut self, now: Now) -> Result<(), String> {
        if matches!(self.state, LifecycleState::Starting) && self.is_past_deadline(now) {
            return Err(format!(
                "no active controller was found in {} ms (initial.broker.registration.timeout.ms): a majority of the controllers \
                 must run where controller.quorum.bootstrap.servers or controller.quorum.voters says",
                self.broker.config().initial_broker_registration_timeout_ms
            ));
        }
        Ok(())
    }

    /// Returns whether the registration timeout has passed, counted from the first call.
    fn is_past_deadline(&mut self, now: Now) -> bool {
        let timeout_ms = i64::from(self.broker.config().initial_broker_registration_timeout_ms);
        *self.registration_deadline.get_or_insert(now.mono.plus_ms(timeout_ms)) <= now.mono
    }

    /// Returns the registration or heartbeat to send now, if any.
    pub fn next_request(&mut self, now: Now) -> Option<ControllerRequestBody> {
        if self.is_in_flight {
            return None;
        }

        let body = match &self.state {
            LifecycleState::EndingPreviousSession(epoch) => exit_heartbeat(self.broker.node(), *epoch),
            LifecycleState::Registering(at) if *at <= now.mono => {
                ControllerRequestBody::RegisterBroker(self.registration.clone())
            }
            LifecycleState::Registered { epoch, next_heartbeat, .. }
                if *next_heartbeat <= now.mono
                    || self.directory_report() != self.last_report
                    || self.has_new_controller() =>
            {
                let epoch = *epoch;
                ControllerRequestBody::Heartbeat(self.heartbeat(epoch))
            }
            _ => return None,
        };

        self.is_in_flight = true;
        Some(body)
    }

    /// Handles the response to [`Self::next_request`].
    ///
    /// # Errors
    /// The controller has rejected the registration for good, so the broker must exit.
    pub fn on_response(&mut self, reply: ControllerResponse, now: Now) -> Result<(), String> {
        self.is_in_flight = false;
        match reply {
            Ok(ControllerReply::RegisterBroker(response)) => self.on_registration(&response, now)?,
            Ok(ControllerReply::Heartbeat(response)) => {
                if response.error_code == ErrorCode::NONE {
                    *self.broker.controller().last_heartbeat() = Some(now.mono);
                }
                self.on_heartbeat(&response, now);
            }
            other => {
                tracing::warn!(reply = ?other, "a registration or heartbeat request failed");
                self.on_request_failed(now);
            }
        }
        Ok(())
    }

    /// Schedules the retry of a request that got no usable response.
    fn on_request_failed(&mut self, now: Now) {
        // Without a controller, leaderships cannot be moved, so a shutdown has nothing to wait for.
        self.may_stop |= self.wants_shutdown;

        let heartbeat_ms = self.heartbeat_ms();
        match &mut self.state {
            LifecycleState::Starting => {}
            LifecycleState::EndingPreviousSession(_) => {
                self.state = LifecycleState::Registering(now.mono.plus_ms(RETRY_MS))
            }
            LifecycleState::Registering(at) => *at = now.mono.plus_ms(RETRY_MS),
            LifecycleState::Registered { next_heartbeat, .. } => {
                *next_heartbeat = now.mono.plus_ms(heartbeat_ms)
            }
        }
    }

    /// Returns when the next request or deadline is due; `None` while a request is in flight.
    pub fn next_timeout(&self) -> Option<MonoTime> {
        match self.state {
            _ if self.is_in_flight => None,
            LifecycleState::Starting => self.registration_deadline,
            LifecycleState::Registering(at) => Some(at),
            LifecycleState::EndingPreviousSession(_) => Some(MonoTime(0)),
            LifecycleState::Registered { next_heartbeat, .. } => Some(next_heartbeat),
        }
    }

    /// Returns the broker epoch, once the broker has registered and been unfenced.
    pub fn serving(&self) -> Option<BrokerEpoch> {
        match self.state {
            LifecycleState::Registered { epoch, is_serving: true, .. } => Some(epoch),
            _ => None,
        }
    }

    fn on_registration(&mut self, response: &BrokerRegistrationResponse, now: Now) -> Result<(), String> {
        match response.error_code {
            ErrorCode::NONE => {}
            ErrorCode::DUPLICATE_BROKER_REGISTRATION => return self.on_duplicate_registration(now),
            ErrorCode::NOT_CONTROLLER => {
                self.state = LifecycleState::Registering(now.mono.plus_ms(RETRY_MS));
                return Ok(());
            }
            code => return Err(format!("the controller refused to register this broker: {code}")),
        }

        let epoch = BrokerEpoch(response.broker_epoch);
        self.broker.producer_ids().set_epoch(epoch);
        if self.previous == Incarnation::default() {
            self.leaderless.on_unclean_start(&self.broker);
        }
        self.state = LifecycleState::Registered { epoch, next_heartbeat: now.mono, is_serving: false };
        Ok(())
    }

    /// Handles DUPLICATE_BROKER_REGISTRATION: a killed process stays registered until its session expires.
    fn on_duplicate_registration(&mut self, now: Now) -> Result<(), String> {
        // A predecessor is a previous process of this broker that is proven to have exited, so its session can be
        // ended at once.
        if let Some(epoch) = self.predecessor {
            self.state = LifecycleState::EndingPreviousSession(epoch);
            return Ok(());
        }

        let node = self.broker.node();
        match self.duplicate {
            Duplicate::No => {
                tracing::info!(%node, "waiting for the previous session of this node.id to end");
                // The wait covers two sessions, because a controller that is elected meanwhile starts the session
                // again.
                let sessions_ms = 2 * i64::from(self.broker.config().broker_session_timeout_ms);
                self.duplicate = Duplicate::MayBePredecessor(now.mono.plus_ms(sessions_ms));

                // The registration timeout starts again with the first such response, in `is_past_deadline` below.
                self.registration_deadline = None;
            }
            Duplicate::MayBePredecessor(until) if until <= now.mono => {
                tracing::warn!(%node, "another process is registered with this node.id; waiting for its session to end");
                self.duplicate = Duplicate::Warned;
            }
            Duplicate::MayBePredecessor(_) | Duplicate::Warned => {}
        }

        if self.is_past_deadline(now) {
            return Err(format!(
                "another broker with node.id={node} is alive: each node of a cluster needs an id of its own"
            ));
        }
        self.state = LifecycleState::Registering(now.mono.plus_ms(RETRY_MS));
        Ok(())
    }

    /// Handles a heartbeat's response: notes whether the broker may serve or stop, and schedules the next heartbeat.
    fn on_heartbeat(&mut self, response: &BrokerHeartbeatResponse, now: Now) {
        if let LifecycleState::EndingPreviousSession(_) = self.state {
            // The previous session is ended only once. Kafka's controller fences the predecessor, but would renew its
            // session with each further heartbeat. After NOT_CONTROLLER the heartbeat has had no effect, so the
            // predecessor is kept for another try.
            self.predecessor.take_if(|_| response.error_code != ErrorCode::NOT_CONTROLLER);
            self.state = LifecycleState::Registering(now.mono);
            return;
        }

        // A broker that was unregistered leads nothing.
        let is_unregistered = response.error_code == ErrorCode::STALE_BROKER_EPOCH;
        self.may_stop |= response.should_shut_down || (self.wants_shutdown && is_unregistered);

        let is_new_error =
            std::mem::replace(&mut self.heartbeat_error, response.error_code) != response.error_code;
        if response.error_code != ErrorCode::NONE {
            // Retry, perhaps at another controller. The broker keeps serving until its metadata says
            // otherwise.
            if is_new_error {
                let hint = if is_unregistered { ": this broker was unregistered or replaced" } else { "" };
                tracing::warn!(code = %response.error_code, "the controller refused a heartbeat{hint}");
            }
            if let LifecycleState::Registered { next_heartbeat, .. } = &mut self.state {
                *next_heartbeat = now.mono.plus_ms(RETRY_MS);
            }
            return;
        }

        // A fenced broker sends heartbeats often, so that it is unfenced as soon as it has caught up. One with a stuck
        // disk asks to stay fenced, and need not hurry.
        let wait_ms = match response.is_fenced {
            _ if self.wants_shutdown => SHUTDOWN_HEARTBEAT_MS,
            true if self.broker.log_dirs().iter().any(|dir| dir.is_stuck()) => RETRY_MS,
            true => FENCED_HEARTBEAT_MS,
            false => self.heartbeat_ms(),
        };
        if let LifecycleState::Registered { next_heartbeat, is_serving, .. } = &mut self.state {
            *next_heartbeat = now.mono.plus_ms(wait_ms);

            // `is_serving` stays set if the broker is fenced again later.
            *is_serving |= !response.is_fenced;
        }
    }

    /// Returns whether the active controller has changed since the last heartbeat. A controller detects a broker's
    /// exit by its heartbeat connection, so a new controller gets a heartbeat immediately.
    fn has_new_controller(&self) -> bool {
        ![self.controller, NodeId::NONE].contains(&self.broker.controller().active())
    }

    fn heartbeat_ms(&self) -> i64 {
        i64::from(self.broker.config().broker_heartbeat_interval_ms)
    }

    /// Builds the next heartbeat for the registration with this `epoch`, and remembers which controller and which
    /// directory report it is for.
    fn heartbeat(&mut self, epoch: BrokerEpoch) -> BrokerHeartbeatRequest {
        self.controller = self.broker.controller().active();
        let report = self.directory_report();
        let before = std::mem::replace(&mut self.last_report, report.clone());
        // The field is omitted if no directory was ever cordoned, because older controllers do not support
        // it.
        let sends_cordoned =
            !report.cordoned.is_empty() || !before.cordoned.is_empty() || self.was_cordoned();

        let image = self.broker.image();
        // Metadata from before this registration describes the previous process, so nothing is reported from it.
        let is_current = image.broker(self.broker.node()).is_some_and(|own| own.epoch == epoch);

        // `leaderless` describes this broker's logs of partitions without a leader, so that the controller can elect
        // the best replica.
        let leaderless = if is_current { self.leaderless.report(&self.broker, &image) } else { Vec::new() };

        let stalls = self.broker.log_dirs().into_iter().map(|dir| dir.stall_ms());
        // The controller may overrule a request to be fenced if a disk stall explains it. It must not overrule
        // `stays_fenced`, so in that case the reported stall stays below the threshold.
        let limit = if self.stays_fenced { DISK_STUCK_MS - 1 } else { i32::MAX };
        let disk_stall_ms = stalls.max().unwrap_or(0).min(limit);
        // A stuck broker that is shutting down does not ask to be fenced, because both flags together would say that
        // the process has exited.
        let is_stuck = disk_stall_ms >= DISK_STUCK_MS && !self.wants_shutdown;

        BrokerHeartbeatRequest {
            leaderless_replicas: Some(leaderless),
            disk_stall_ms,
            offline_log_dirs: report.offline,
            cordoned_log_dirs: sends_cordoned.then_some(report.cordoned),
            broker_id: self.broker.node().0,
            broker_epoch: epoch.0,
            current_metadata_offset: image.offset().0,
            want_fence: self.stays_fenced || is_stuck,
            want_shut_down: self.wants_shutdown,
        }
    }

    fn directory_report(&self) -> DirectoryReport {
        let ids = |wanted: &dyn Fn(&LogDirState) -> bool| {
            let dirs = self.broker.log_dirs();
            dirs.iter().filter(|dir| wanted(dir)).filter_map(|dir| Some(dir.id()?.0)).collect()
        };
        DirectoryReport {
            offline: ids(&|dir| !dir.is_online()),
            cordoned: ids(&|dir| dir.is_online() && self.broker.is_cordoned(dir)),
        }
    }

    fn was_cordoned(&self) -> bool {
        let image = self.broker.image();
        let cordoned =
            image.broker(self.broker.node()).and_then(|broker| broker.cordoned_directories.as_ref());
        cordoned.is_some_and(|cordoned| !cordoned.is_empty())
    }
}

/// Returns the heartbeat that fences an exited incarnation and ends its session.
pub fn exit_heartbeat(broker: NodeId, epoch: BrokerEpoch) -> ControllerRequestBody {
    ControllerRequestBody::Heartbeat(BrokerHeartbeatRequest {
        broker_id: broker.0,
        broker_epoch: epoch.0,
        want_fence: true,
        want_shut_down: true,
        ..Default::default()
    })
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;
    use std::task::Waker;

    use base::ids::{DirectoryId, LeaderEpoch, Offset};
    use base::time::WallTime;
    use machine::Stamp;
    use protocol::metadata_record::MetadataRecord;
    use protocol::records::register_broker_record::RegisterBrokerRecord;

    use super::*;
    use crate::testing::broker;

    fn at(ms: i64) -> Now {
        Now { mono: MonoTime(0).plus_ms(ms), wall: WallTime(0) }
    }

    /// Returns the kind of request that is sent at `ms`.
    fn request_at(lifecycle: &mut Lifecycle, ms: i64) -> Option<&'static str> {
        lifecycle.next_request(at(ms)).map(|body| match body {
            ControllerRequestBody::RegisterBroker(_) => "register",
            ControllerRequestBody::Heartbeat(_) => "heartbeat",
            _ => "something else",
        })
    }

    fn accepted() -> ControllerResponse {
        let response = BrokerRegistrationResponse { broker_epoch: 5, ..Default::default() };
        Ok(ControllerReply::RegisterBroker(response))
    }

    fn heartbeat_response(is_fenced: bool) -> ControllerResponse {
        Ok(ControllerReply::Heartbeat(BrokerHeartbeatResponse { is_fenced, ..Default::default() }))
    }

    #[test]
    fn broker_retries_registration_and_heartbeats_until_unfenced() {
        let id = Some(DirectoryId(Uuid::from_u128(9)));
        let dir = Arc::new(LogDirState::new(PathBuf::from("/data"), id, true, Waker::noop().clone()));
        let mut lifecycle = Lifecycle::new(
            broker(std::slice::from_ref(&dir)),
            BrokerRegistrationRequest::default(),
            Incarnation::default(),
        );
        assert_eq!(request_at(&mut lifecycle, 0), None, "the cluster's features are not known");
        lifecycle.published(&Image::empty("cluster"));
        assert_eq!(request_at(&mut lifecycle, 0), Some("register"));
        assert_eq!(
            (request_at(&mut lifecycle, 0), lifecycle.next_timeout()),
            (None, None),
            "a request is in flight"
        );
        lifecycle.on_response(Err(ErrorCode::NOT_CONTROLLER), at(1)).expect("NOT_CONTROLLER is retriable");
        assert_eq!(
            (request_at(&mut lifecycle, 100), request_at(&mut lifecycle, 101)),
            (None, Some("register"))
        );
        lifecycle.on_response(accepted(), at(102)).expect("accepted");
        assert_eq!((lifecycle.serving(), request_at(&mut lifecycle, 102)), (None, Some("heartbeat")));
        lifecycle.on_response(heartbeat_response(true), at(103)).expect("a valid response");
        assert_eq!(
            (request_at(&mut lifecycle, 112), request_at(&mut lifecycle, 113)),
            (None, Some("heartbeat"))
        );
        lifecycle.on_response(heartbeat_response(false), at(114)).expect("a valid response");
        assert_eq!(lifecycle.serving(), Some(BrokerEpoch(5)));
        assert_eq!(lifecycle.next_timeout(), Some(at(2114).mono));
        dir.fail("a test");
        assert_eq!(
            request_at(&mut lifecycle, 200),
            Some("heartbeat"),
            "a failed directory is reported immediately"
        );
        lifecycle.on_response(Err(ErrorCode::NOT_CONTROLLER), at(201)).expect("NOT_CONTROLLER is retriable");
        assert_eq!(
            (request_at(&mut lifecycle, 2200), request_at(&mut lifecycle, 2201)),
            (None, Some("heartbeat"))
        );
    }

    #[test]
    fn an_unregistered_broker_stops_without_waiting() {
        let dir = Arc::new(LogDirState::new(PathBuf::from("/data"), None, true, Waker::noop().clone()));
        let registration = BrokerRegistrationRequest::default();
        let mut lifecycle = Lifecycle::new(broker(&[dir]), registration, Incarnation::default());
        lifecycle.published(&Image::empty("cluster"));
        lifecycle.on_response(accepted(), at(0)).expect("accepted");
        lifecycle.on_response(heartbeat_response(false), at(1)).expect("a valid response");
        let refuse = |lifecycle: &mut Lifecycle, error_code| {
            let response = BrokerHeartbeatResponse { error_code, ..Default::default() };
            lifecycle.on_response(Ok(ControllerReply::Heartbeat(response)), at(2)).expect("it is retried");
            lifecycle.may_stop()
        };
        assert!(!refuse(&mut lifecycle, ErrorCode::STALE_BROKER_EPOCH));
        lifecycle.shut_down();
        assert!(!refuse(&mut lifecycle, ErrorCode::NOT_CONTROLLER));
        assert!(refuse(&mut lifecycle, ErrorCode::STALE_BROKER_EPOCH));
    }

    #[test]
    fn lost_registration_response_keeps_the_shutdown_clean() {
        let dir = Arc::new(LogDirState::new(PathBuf::from("/data"), None, true, Waker::noop().clone()));
        let previous =
            Incarnation { epoch: Some(BrokerEpoch(3)), ids: vec![Uuid::from_u128(9), Uuid::from_u128(8)] };
        let registration = BrokerRegistrationRequest { previous_broker_epoch: 3, ..Default::default() };
        let mut lifecycle = Lifecycle::new(broker(std::slice::from_ref(&dir)), registration, previous);
        for (registered, expect) in [(7, 3), (8, 5), (9, 5), (10, 5)] {
            let mut image = Image::empty("cluster");
            let record = RegisterBrokerRecord {
                broker_id: 1,
                broker_epoch: 5,
                incarnation_id: Uuid::from_u128(registered),
                ..Default::default()
            };
            let stamp = Stamp::new(Offset(registered as i64), LeaderEpoch(1));
            image.replay(stamp, &MetadataRecord::RegisterBroker(record)).expect("it is a record");
            lifecycle.published(&image);
            assert_eq!(lifecycle.registration.previous_broker_epoch, expect, "{registered}");
        }
    }

    #[test]
    fn rejected_registration_is_fatal() {
        let dir = Arc::new(LogDirState::new(PathBuf::from("/data"), None, true, Waker::noop().clone()));
        let mut lifecycle = Lifecycle::new(
            broker(std::slice::from_ref(&dir)),
            BrokerRegistrationRequest::default(),
            Incarnation::default(),
        );
        lifecycle.published(&Image::empty("cluster"));
        assert_eq!(request_at(&mut lifecycle, 0), Some("register"));
        let error_code = ErrorCode::INCONSISTENT_CLUSTER_ID;
        let rejected = BrokerRegistrationResponse { error_code, ..Default::default() };
        let error = lifecycle.on_response(Ok(ControllerReply::RegisterBroker(rejected)), at(1));
        assert!(error.is_err_and(|error| error.contains("INCONSISTENT_CLUSTER_ID")));
    }
    #[test]
    fn duplicate_registration_is_retried_until_the_deadline() {
        let dir = Arc::new(LogDirState::new(PathBuf::from("/data"), None, true, Waker::noop().clone()));
        let mut lifecycle = Lifecycle::new(
            broker(std::slice::from_ref(&dir)),
            BrokerRegistrationRequest::default(),
            Incarnation::default(),
        );
        lifecycle.published(&Image::empty("cluster"));
        let rejected = || {
            let error_code = ErrorCode::DUPLICATE_BROKER_REGISTRATION;
            Ok(ControllerReply::RegisterBroker(BrokerRegistrationResponse {
                error_code,
                ..Default::default()
            }))
        };
        for ms in [0, 9_000, 59_900] {
            assert_eq!(request_at(&mut lifecycle, ms), Some("register"));
            lifecycle.on_response(rejected(), at(ms)).expect("the session may still expire");
            assert_eq!(lifecycle.next_timeout(), Some(at(ms + 100).mono));
        }
        assert_eq!(request_at(&mut lifecycle, 60_000), Some("register"));
        let error = lifecycle.on_response(rejected(), at(60_000));
        assert!(error.is_err_and(|error| error.contains("node.id=1 is alive")));
    }

    #[test]
    fn controlled_shutdown_heartbeats_until_the_controller_allows_it() {
        let dir = Arc::new(LogDirState::new(PathBuf::from("/data"), None, true, Waker::noop().clone()));
        let mut lifecycle = Lifecycle::new(
            broker(std::slice::from_ref(&dir)),
            BrokerRegistrationRequest::default(),
            Incarnation::default(),
        );
        lifecycle.published(&Image::empty("cluster"));
        lifecycle.next_request(at(0));
        lifecycle.on_response(accepted(), at(0)).expect("accepted");
        lifecycle.next_request(at(0));
        lifecycle.on_response(heartbeat_response(false), at(0)).expect("unfenced");
        lifecycle.shut_down();
        for (ms, should_shut_down) in [(1, false), (21, true)] {
            let Some(ControllerRequestBody::Heartbeat(heartbeat)) = lifecycle.next_request(at(ms)) else {
                panic!("a heartbeat at {ms}")
            };
            assert!(heartbeat.want_shut_down && !lifecycle.may_stop());
            let response = BrokerHeartbeatResponse { should_shut_down, ..Default::default() };
            lifecycle
                .on_response(Ok(ControllerReply::Heartbeat(response)), at(ms))
                .expect("a valid response");
        }
        assert!(lifecycle.may_stop());
    }
}

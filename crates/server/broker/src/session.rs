//! A client connection above the framing layer: decides when each request may start, and returns the
//! responses in order.
//!
//! Kafka processes one request per connection at a time, and clients rely on that. Here consecutive Produce requests
//! are pipelined, because the shards preserve their order. Any other request is a barrier: it starts when all earlier
//! requests have completed, and no later request starts before it completes. No request starts while a Produce request
//! waits for the schema registry, either.
//!
//! ```text
//!   P P P | M | F…………(parked)……… | P P
//!         ▲ waits for the Ps     ▲ waits for the fetch
//! ```

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Waker;

use base::time::{MonoTime, Now};
use net::session::{Close, Frame, Session};
use protocol::api::ApiKey;
use protocol::request::RequestHeader;
use security::Principal;
use security::acl::Operation;
use security::sasl::Login;
use wire::output::Output;
use wire::reader::Reader;

use crate::access::SaslListener;
use crate::access::audit::AuditedRequest;
use crate::access::sasl_login::LoginState;
use crate::activity::{ConnectionActivity, Measure};
use crate::apis::api_versions::last_version;
use crate::apis::{delegation_tokens, error_response};
use crate::broker::Broker;
use crate::controller_channel::Submission;
use crate::dispatch::{self, Permission};
use crate::handler_context::Call;
pub use crate::handler_context::ConnectionState;
use crate::request_context::{ConnectionContext, RequestContext};
use crate::request_log::LoggedRequest;
use crate::request_timing::RequestTiming;
use crate::response_queue::{Replies, Reply, Tickets};
use crate::shard::ShardOps;

/// The maximum number of Produce requests in flight per connection.
const MAX_IN_FLIGHT_PRODUCES: usize = 256;
/// The maximum once the connection has written to a partition that replicates through the object store. librdkafka
/// sends a request for each partition every 5 ms, and each request waits half a second.
const MAX_IN_FLIGHT_RELAYED_PRODUCES: usize = 4096;

/// The state of one client connection.
pub struct BrokerSession {
    broker: Arc<Broker>,
    connection: Arc<ConnectionContext>,
    replies: Arc<Replies>,
    tickets: Tickets,
    /// Replies that are ready to send.
    ready: VecDeque<Reply>,
    /// Whether replies may have arrived since the last poll.
    must_poll: bool,
    connection_state: ConnectionState,
    /// A barrier request that waits for the earlier ones to complete.
    deferred: Option<Arrived>,
    /// Whether the request in flight is a barrier.
    is_barrier: bool,
    /// The request in flight, if it is audited.
    audited: Option<Box<AuditedRequest>>,
    timing: RequestTiming,
}

/// A request that has not started yet.
struct Arrived {
    header: RequestHeader,
    body: Reader,
    frame: Frame,
    at: MonoTime,
}

impl BrokerSession {
    /// Creates the session of a new connection. `waker` makes the runtime poll it again.
    pub fn new(broker: Arc<Broker>, connection: ConnectionContext, waker: Waker) -> Self {
        // A connection starts as the anonymous user. `false` forbids it to manage delegation tokens.
        let caller =
            broker.access().caller(Principal::anonymous(), connection.peer, &connection.listener.name, false);
        let mut activity = ConnectionActivity::new(broker.activity(), &caller);

        // A connection to a controller listener belongs to another node, and is not counted as a client's activity.
        if connection.listener.is_controller {
            activity.exclude();
        }
        Self {
            broker,
            connection: Arc::new(connection),
            replies: Replies::new(waker.clone()),
            tickets: Tickets::default(),
            ready: VecDeque::new(),
            must_poll: false,
            connection_state: ConnectionState {
                ops: ShardOps::default(),
                heartbeat_sender: None,
                parked: None,
                fetch_table: None,
                held: None,
                has_relayed_produces: false,
                committed_from_outside_at: None,
                waker,
                caller,
                activity,
                login: None,
                throttle: None,
                software: None,
                share_connection: None,
            },
            deferred: None,
            is_barrier: false,
            audited: None,
            timing: RequestTiming::default(),
        }
    }

    /// Sets the principal of the client's verified certificate.
    pub fn authenticate_by_certificate(&mut self, principal: Principal) {
        self.connection_state.log_in(&self.broker, &self.connection, &Login::new(principal), "TLS");
    }

    /// Requires a SASL login before any other request.
    pub fn require_sasl(&mut self, listener: SaslListener, now: Now) {
        self.connection_state.login = Some(Box::new(LoginState::new(listener, now)));
    }

    /// Asserts that the connection's parked fetch, if it has one, has missed no change of its partitions. This is for
    /// the simulator, because it holds only while no shard is running.
    pub fn assert_fetch_is_current(&self) {
        if let Some(parked) = &self.connection_state.parked {
            parked.assert_current();
        }
    }

    /// Checks that the connection's authentication state allows this request.
    fn admit(&mut self, header: &RequestHeader, permission: Permission, now: Now) -> Result<(), Close> {
        let (access, caller) = (self.broker.access(), &self.connection_state.caller);
        if let Some(login) = &mut self.connection_state.login {
            login
                .admit(header, now)
                .inspect_err(|cause| access.audit_login(caller, "SASL", Err(cause)))
                .map_err(Close)?;
        }

        if caller.is_restricted && !access.is_loaded() && permission != Permission::BeforeLogin {
            let cause = format!(
                "only super users are served until the ACLs are loaded; if {} is a node, add it to super.users",
                caller.principal
            );
            access.audit_login(caller, "early start", Err(&cause));
            return Err(Close(cause));
        }
        Ok(())
    }

    fn count_against_quotas(
        &mut self,
        header: &RequestHeader,
        permission: Permission,
        size: usize,
        now: Now,
    ) {
        if self.broker.quotas().generation() == 0 {
            self.connection_state.throttle = None;
        } else if self.connection_state.is_logged_in()
            && (permission != Permission::BeforeLogin || header.api_key == ApiKey::API_VERSIONS)
        {
            self.connection_state.throttle.get_or_insert_default().on_request(
                &self.broker,
                &self.connection_state.caller,
                header,
                size,
                now.mono,
            );
        }
    }

    fn count_request(&mut self, header: &RequestHeader, size: usize) {
        self.broker.metrics().count_request(header.api_key);
        let state = &mut self.connection_state;
        let client_id = header.client_id.as_deref();
        if state.activity.has_changed(client_id) && state.is_logged_in() {
            state.activity.identify(
                self.broker.activity(),
                &state.caller,
                client_id,
                state.software.as_deref(),
            );
        }

        state.activity.add(Measure::Requests, 1);
        state.activity.add(Measure::BytesIn, size as u64);
    }

    fn count_response(&mut self, response: Option<&Output>) {
        let ConnectionState { activity, throttle, .. } = &mut self.connection_state;
        let throttle_ms = throttle.as_mut().map_or(0, |throttle| throttle.take_muted_ms());
        if throttle_ms > 0 {
            activity.add(Measure::ThrottleMs, throttle_ms.into());
        }

        let Some((api, response)) = self.timing.on_response(response, throttle_ms).zip(response) else {
            return;
        };
        activity.add(Measure::BytesOut, response.len() as u64);
        if response.first_error() != 0 {
            self.broker.metrics().count_error(api, response.first_error());
            activity.add(Measure::Errors, 1);
        } else if api == ApiKey::INIT_PRODUCER_ID {
            activity.add(Measure::ProducerIds, 1);
        }
    }

    fn muted_until(&self) -> Option<MonoTime> {
        self.connection_state.throttle.as_ref()?.muted_until
    }

    fn login_deadline(&self) -> Option<MonoTime> {
        self.connection_state.login.as_ref()?.deadline
    }

    /// Applies throttling and auditing to the response to the most recent request.
    fn finish_last(&mut self, response: &mut Output) {
        if let Some(throttle) = &mut self.connection_state.throttle {
            throttle.on_response(response);
        }
        if let Some(audited) = self.audited.take() {
            audited.finish(response);
        }
    }

    /// Routes a request, checks the connection's login and the API's permission, and calls the handler.
    fn start(&mut self, request: Arrived, now: Now) -> Result<(), Close> {
        let Arrived { header, body, frame, at: arrived_at } = request;
        let size = frame.bytes.len();
        let &(_, permission, handler) = {
            let is_controller = self.connection.listener.is_controller;
            // An unstable version has the same handler as the last stable one.
            let api =
                header.api_key.api().filter(|api| header.api_version == last_version(&self.broker, api));
            let version = api.map_or(header.api_version, |api| api.max);
            dispatch::route(is_controller, header.api_key, version).map_err(|Close(reason)| {
                Close(format!("{reason}; client id '{}'", header.client_id.as_deref().unwrap_or_default()))
            })?
        };

        self.admit(&header, permission, now)?;

        // A broker is withdrawn if one of its log directories hangs. It then serves only requests that describe
        // something.
        if self.broker.is_withdrawn()
            && !self.connection.listener.is_controller
            && !only_describes(header.api_key)
        {
            return Err(Close(
                "a log directory does not respond, and other brokers have taken over".to_owned(),
            ));
        }

        self.count_against_quotas(&header, permission, size, now);
        self.is_barrier = header.api_key != ApiKey::PRODUCE;
        self.count_request(&header, size);

        // Wake-ups are suppressed until the next `poll_replies`.
        self.stay_awake();

        let call = Call {
            broker: &self.broker,
            context: RequestContext { connection: self.connection.clone(), header },
            body,
            permit: frame.permit,
            ticket: self.tickets.issue(),
            tickets: &mut self.tickets,
            replies: &self.replies,
            connection_state: &mut self.connection_state,
            now,
        };
        self.timing.on_start(
            call.context.header.api_key,
            arrived_at,
            now.mono,
            LoggedRequest::of(&call, size),
        );
        if self.is_barrier && permission.is_administrative() && self.broker.access().is_auditing() {
            self.audited = Some(AuditedRequest::of(&call));
        }

        // These two kinds of permission are checked here. The handlers check the others, resource by resource.
        let allowed = match permission {
            Permission::OnCluster(operations) => call.rights().cluster_any(operations).inspect(|()| {
                // An API that ClusterAction allows is meant for other nodes, which client quotas must not slow down.
                if operations.contains(&Operation::ClusterAction) {
                    call.connection_state.exempt_from_quotas();
                }
            }),
            Permission::TokenOwner => {
                delegation_tokens::authorize(call.caller(), &call.rights(), &call.decode_any()?)
            }
            _ => Ok(()),
        };
        match allowed {
            Ok(()) => handler(call),
            Err(code) => error_response::send(&call, code),
        }
    }

    /// Suppresses wake-ups until [`BrokerSession::poll_replies`].
    fn stay_awake(&mut self) {
        if !std::mem::replace(&mut self.must_poll, true) {
            self.replies.stay_awake();
        }
    }

    fn poll_replies(&mut self) {
        self.must_poll = false;
        self.tickets.collect_ready(&self.replies, &mut self.ready);
    }
}

impl Session for BrokerSession {
    fn accepts(&self) -> bool {
        let outstanding = self.tickets.outstanding();
        let is_holding = self.deferred.is_some() || self.connection_state.held.is_some();
        let limit = if self.connection_state.has_relayed_produces {
            MAX_IN_FLIGHT_RELAYED_PRODUCES
        } else {
            MAX_IN_FLIGHT_PRODUCES
        };
        !is_holding
            && self.audited.is_none()
            && self.muted_until().is_none()
            && (outstanding == 0 || (!self.is_barrier && outstanding < limit))
    }

    /// Decodes a request's header and starts the request, or defers it until the earlier requests have completed.
    fn on_frame(&mut self, frame: Frame, now: Now) -> Result<(), Close> {
        let mut body = Reader::new(frame.bytes.clone());

        // The reader's budget for the memory of decoded lists is lowered to the limit.
        if let Some(limit) = self.broker.decoded_request_max.get() {
            body.spend(body.allowance().saturating_sub(*limit));
        }

        // After SaslHandshake version 0, the messages of the SASL exchange have no Kafka header.
        if self.connection_state.login.as_ref().is_some_and(|login| login.is_raw()) {
            let header = RequestHeader {
                api_key: ApiKey::SASL_AUTHENTICATE,
                api_version: 0,
                correlation_id: 0,
                client_id: None,
            };
            return self.start(Arrived { header, body, frame, at: now.mono }, now);
        }

        let header = RequestHeader::decode(&mut body)
            .map_err(|error| Close(format!("unreadable request header: {error}")))?;
        // Other requests are limited in size, because only Produce keeps its memory permit while it waits.
        if header.api_key != ApiKey::PRODUCE
            && let Some(limit) =
                self.broker.decoded_request_max.get().filter(|limit| frame.bytes.len() > **limit)
        {
            return Err(Close(format!("a request other than Produce may have at most {limit} bytes")));
        }

        let request = Arrived { header, body, frame, at: now.mono };
        if request.header.api_key != ApiKey::PRODUCE && self.tickets.outstanding() > 0 {
            self.deferred = Some(request);
            return Ok(());
        }
        self.start(request, now)
    }

    fn end_of_input(&mut self, _now: Now) {
        self.connection_state.ops.submit();
    }

    fn advance(&mut self, now: Now) -> Result<(), Close> {
        if self.login_deadline().is_some_and(|at| at <= now.mono) {
            return Err(Close("the login timed out".to_owned()));
        }
        if let Some(throttle) = &mut self.connection_state.throttle {
            throttle.advance(now.mono);
        }

        if let Some(held) = self.connection_state.held.take() {
            self.stay_awake();
            held.advance(&self.broker, &mut self.connection_state, now);
        }
        if self.tickets.next_expiry().is_some_and(|at| at <= now.mono) {
            self.stay_awake();
            self.tickets.expire(now.mono);
        }
        if let Some(parked) = self.connection_state.parked.take_if(|parked| parked.is_due(now)) {
            self.stay_awake();
            parked.resume(&self.broker, &self.replies, &mut self.connection_state, now);
        }

        self.poll_replies();
        if self.tickets.outstanding() == 0
            && let Some(request) = self.deferred.take()
        {
            self.start(request, now)?;
        }
        Ok(())
    }

    fn next_output(&mut self) -> Option<Result<Output, Close>> {
        loop {
            match self.ready.pop_front() {
                Some(Reply::Send(mut output)) => {
                    if self.ready.is_empty() && self.tickets.outstanding() == 0 {
                        self.finish_last(&mut output);
                    }
                    self.count_response(Some(&output));
                    return Some(Ok(output));
                }
                Some(Reply::Silent) => self.count_response(None),
                Some(Reply::Close(reason)) => {
                    self.connection_state.activity.add(Measure::Errors, 1);
                    return Some(Err(Close(reason)));
                }
                None if self.must_poll => self.poll_replies(),
                None => break,
            }
        }

        // If the last earlier reply has just been sent, nothing else would wake the connection to start the deferred
        // request.
        if self.deferred.is_some() && self.tickets.outstanding() == 0 {
            self.connection_state.waker.wake_by_ref();
        }
        None
    }

    fn after_output(&mut self, clock: &dyn Fn() -> MonoTime) {
        self.timing.end_turn(self.broker.metrics(), clock);
    }

    fn on_sent_late(&mut self, now: Now) {
        self.timing.on_sent_late(self.broker.metrics(), now.mono);
    }

    fn next_timeout(&self) -> Option<MonoTime> {
        // Neither a held Produce nor a parked Fetch lets a later request start, so at most one of them waits.
        let waiting = match &self.connection_state.held {
            Some(held) => Some(held.deadline),
            None => self.connection_state.parked.as_ref().map(|parked| parked.deadline),
        };
        [waiting, self.tickets.next_expiry(), self.muted_until(), self.login_deadline()]
            .into_iter()
            .flatten()
            .min()
    }

    fn login_frame_max(&self) -> Option<usize> {
        self.connection_state
            .login
            .as_ref()
            .filter(|login| !login.is_established())
            .map(|login| login.server().frame_max)
    }

    fn is_timed(&self) -> bool {
        self.connection_state.throttle.as_ref().is_some_and(|throttle| throttle.is_timed())
    }

    fn charge(&mut self, time: std::time::Duration, now: Now) {
        if let Some(throttle) = &self.connection_state.throttle {
            throttle.charge(time, now.mono);
        }
    }
}

impl Drop for BrokerSession {
    fn drop(&mut self) {
        if let Some(parked) = self.connection_state.parked.take() {
            parked.cancel(&self.broker);
        }
        if let Some((shares, connection)) = self.broker.shares().zip(self.connection_state.share_connection) {
            shares.disconnected(connection);
        }
        if let Some((broker, epoch)) = self.connection_state.heartbeat_sender {
            self.broker.controller().push(Submission::Silent(broker, epoch));
        }
    }
}

/// Returns whether a withdrawn broker, whose disk is stuck, still serves this API. Any other request closes the
/// connection, so that the client asks another broker.
fn only_describes(api: ApiKey) -> bool {
    matches!(
        api,
        ApiKey::API_VERSIONS
            | ApiKey::SASL_HANDSHAKE
            | ApiKey::SASL_AUTHENTICATE
            | ApiKey::METADATA
            | ApiKey::DESCRIBE_CLUSTER
            | ApiKey::DESCRIBE_CONFIGS
            | ApiKey::DESCRIBE_LOG_DIRS
            | ApiKey::DESCRIBE_TOPIC_PARTITIONS
    )
}

//! The client side of inter-node requests: connects on demand, pipelines requests in order and times them
//! out.
//!
//! ```text
//!  call ─► queued ─► connect (after backoff) ─► ApiVersions ─► in flight ─► response
//!                └─► failed: queued calls fail            └─► closed or timed out: in-flight calls fail
//! ```
//! A [`PeerSession`] is a [`Session`] in reverse: its outputs are requests and its frames are responses, so
//! one connection driver serves both ends.
//!
//! Invariants:
//! - A [`Peer`] has at most one connection (asserted in [`Peer::connected`]). Separate `Peer`s for the same
//!   node have separate connections.
//! - A call's callback runs at most once, since it is an `FnOnce`.
//! - A [`Peer`] never resends a request, although the caller may retry with a new call. If the request's
//!   connection closes or times out while it is in flight, it fails with [`PeerError::Lost`], and the other
//!   node may have processed it (test `an_in_flight_request_fails_as_lost`).

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::task::Waker;

use base::error_code::ErrorCode;
use base::ids::NodeId;
use base::sync::{Mutex, MutexGuard};
use base::time::{MonoTime, Now};
use protocol::Message;
use protocol::api::ApiKey;
use protocol::messages::api_versions_response::ApiVersionsResponse;
use protocol::request::{Request, RequestHeader, Response, decode_response_header};
use wire::output::Output;
use wire::reader::Reader;

use crate::node_identity::Identity;
use crate::session::{Close, Frame, Session};

/// Reconnect backoff after the first failure. The backoff doubles with each further failure.
const BACKOFF_MS: i64 = 20;
/// Upper bound of the reconnect backoff.
const BACKOFF_MS_MAX: i64 = 1_000;
/// Maximum number of in-flight requests per connection. Kafka processes them one at a time.
const MAX_IN_FLIGHT: usize = 5;
/// Timeout of the initial ApiVersions request.
const HANDSHAKE_TIMEOUT_MS: i64 = 5_000;

/// Minimum interval between warnings about the same peer.
const LOG_INTERVAL_MS: i64 = 30_000;

/// The callback that receives a call's response or error.
pub type ResponseCallback = Box<dyn FnOnce(Result<Response, PeerError>) + Send>;

/// A request to another node, with its deadline and callback.
pub struct Call {
    /// The request, which is sent in the highest version that both nodes support.
    pub request: Request,
    /// The request's deadline, which is enforced once it is in flight. A timeout closes the connection,
    /// because all later responses would wait behind the late one.
    pub deadline: MonoTime,
    /// Called once with the result. The caller must hold none of its own locks when it submits the call.
    pub on_response: ResponseCallback,
}

/// Why a call got no response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerError {
    /// Not sent: the host refused the connection, so the process is not running.
    Refused(String),
    /// Not sent: connecting, the TLS or SASL handshake, or version negotiation failed or timed out.
    Unreachable(String),
    /// Sent, but the connection failed or timed out. The request may have been processed.
    Lost(String),
    /// Not sent: the nodes have no common version that can express the request.
    Unsupported(ApiKey),
}

/// The kind of listener at a peer's address, which decides how the connection is secured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Route {
    /// Any listener without TLS and SASL.
    Plaintext,
    /// The inter-broker listener.
    InterBroker,
    /// The first controller listener.
    Controller,
}

/// A thread-safe handle for sending requests to another node.
pub struct Peer {
    route: Route,
    address: String,
    client_id: String,
    state: Mutex<PeerState>,
}

#[derive(Default)]
struct PeerState {
    queued: VecDeque<Call>,
    is_connected: bool,
    /// Whether the connection is delivering a response. It takes the queued calls afterwards, and needs no wakeup.
    is_delivering: bool,
    /// The highest version to use, for the APIs that have such a limit.
    version_limits: BTreeMap<ApiKey, i16>,
    /// The node that should be at the address, if that is known.
    expected: Option<NodeId>,
    /// Connection warnings are suppressed until this time.
    quiet_until: MonoTime,
    /// Number of consecutive connection failures.
    failures: u32,
    /// End of the reconnect backoff.
    dial_at: MonoTime,
    /// Wakes the task that takes queued calls: the dialer, or the open connection.
    waker: Option<Waker>,
}

/// One connection to another node.
pub struct PeerSession {
    peer: Arc<Peer>,
    /// The peer's version range for each API key, once ApiVersions has completed.
    versions: Option<BTreeMap<i16, (i16, i16)>>,
    pending: VecDeque<InFlightRequest>,
    next_correlation_id: i32,
    outputs: VecDeque<Output>,
    /// Deadline of the ApiVersions handshake, while it is in progress.
    handshake_deadline: Option<MonoTime>,
    now: MonoTime,
    close_reason: Option<String>,
    /// When the SASL session is about to expire. Requests in flight complete, and later ones use a new
    /// connection.
    pub(crate) retire_at: Option<MonoTime>,
    /// The node that responded, if it identified itself.
    node: Option<NodeId>,
}

/// An in-flight request.
struct InFlightRequest {
    key: ApiKey,
    version: i16,
    correlation_id: i32,
    /// The call's deadline and callback; `None` for the ApiVersions handshake.
    call: Option<(MonoTime, ResponseCallback)>,
}

impl Peer {
    /// Returns a handle to the node at `address` (`host:port`). Requests carry `client_id`.
    pub fn new(address: impl Into<String>, client_id: impl Into<String>) -> Arc<Self> {
        Self::by_route(Route::Plaintext, address, client_id)
    }

    /// Like [`Peer::new`], for a listener that may be secured.
    pub fn by_route(route: Route, address: impl Into<String>, client_id: impl Into<String>) -> Arc<Self> {
        Arc::new(Self {
            route,
            address: address.into(),
            client_id: client_id.into(),
            state: Mutex::default(),
        })
    }

    /// Returns the kind of listener at the peer's address.
    pub fn route(&self) -> Route {
        self.route
    }

    /// Returns the peer's address as `host:port`.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Sets the node expected at the address. A connection to a different node is closed after each response,
    /// so that the host name is resolved again. The response is still delivered, because the expectation
    /// itself may be stale.
    pub fn expect_node(&self, node: Option<NodeId>) {
        self.state().expected = node;
    }

    /// Sends later requests of an API in at most this version.
    pub fn limit_version(&self, key: ApiKey, max: i16) {
        self.state().version_limits.insert(key, max);
    }

    /// Suppresses connection warnings, for a peer that is expected to fail.
    pub fn silence(&self) {
        self.state().quiet_until = MonoTime(u64::MAX);
    }

    pub(crate) fn warn(&self, problem: &str, now: MonoTime) {
        let mut state = self.state();
        if state.quiet_until <= now {
            state.quiet_until = now.plus_ms(LOG_INTERVAL_MS);
            tracing::warn!("{problem}");
        }
    }

    /// Queues a call and wakes the peer's driver.
    pub fn call(&self, call: Call) {
        let waker = {
            let mut state = self.state();
            state.queued.push_back(call);
            if state.is_delivering { None } else { state.waker.clone() }
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Returns when to connect, or `None` if no call is queued or a connection is open. While disconnected,
    /// registers `waker` for the next call.
    pub fn next_dial(&self, waker: &Waker) -> Option<MonoTime> {
        let mut state = self.state();
        if state.is_connected {
            return None;
        }
        state.waker = Some(waker.clone());
        (!state.queued.is_empty()).then_some(state.dial_at)
    }

    /// Reports a failed connection attempt: fails all queued calls and starts the backoff. `is_certain` means
    /// that the host refused the connection.
    pub fn refused(&self, is_certain: bool, reason: &dyn fmt::Display, now: Now) {
        let failed = {
            let mut state = self.state();
            state.fail(now.mono);
            std::mem::take(&mut state.queued)
        };

        let reason = format!("{} cannot be reached: {reason}", self.address);
        self.warn(&reason, now.mono);
        let error = if is_certain { PeerError::Refused(reason) } else { PeerError::Unreachable(reason) };
        for call in failed {
            (call.on_response)(Err(error.clone()));
        }
    }

    /// Reports a successful connection, and returns its session with an ApiVersions request queued. `waker`
    /// wakes the connection's driver.
    pub fn connected(self: &Arc<Self>, now: Now, waker: Waker) -> PeerSession {
        let mut state = self.state();
        assert!(!std::mem::replace(&mut state.is_connected, true), "one connection at a time");
        state.waker = Some(waker);
        drop(state);

        let mut session = PeerSession {
            peer: self.clone(),
            versions: None,
            pending: VecDeque::new(),
            next_correlation_id: 0,
            outputs: VecDeque::new(),
            handshake_deadline: Some(now.mono.plus_ms(HANDSHAKE_TIMEOUT_MS)),
            now: now.mono,
            close_reason: None,
            retire_at: None,
            node: None,
        };

        let latest = ApiKey::API_VERSIONS.api().map_or(0, |api| api.max);
        session.send_api_versions(latest);
        session
    }

    fn state(&self) -> MutexGuard<'_, PeerState> {
        self.state.lock()
    }
}

impl PeerState {
    /// Counts a connection failure and starts the reconnect backoff.
    fn fail(&mut self, now: MonoTime) {
        let pause_ms = BACKOFF_MS.saturating_mul(1 << self.failures.min(10)).min(BACKOFF_MS_MAX);
        self.failures += 1;
        self.dial_at = now.plus_ms(pause_ms);
    }
}

impl fmt::Display for PeerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(reason) | Self::Unreachable(reason) | Self::Lost(reason) => f.write_str(reason),
            Self::Unsupported(key) => write!(f, "the peer supports no known version of {key}"),
        }
    }
}

impl PeerSession {
    fn send_api_versions(&mut self, version: i16) {
        let request = Request::ApiVersions(Identity::request());
        let output = self.frame(&request, version).expect("ApiVersions encodes in every version");
        self.send(output, ApiKey::API_VERSIONS, version, None);
    }

    /// Queues the output of the last `frame` call, and marks its request as in flight.
    fn send(
        &mut self,
        output: Output,
        key: ApiKey,
        version: i16,
        call: Option<(MonoTime, ResponseCallback)>,
    ) {
        let correlation_id = self.next_correlation_id;
        self.next_correlation_id = (correlation_id + 1) & i32::MAX;
        self.outputs.push_back(output);
        self.pending.push_back(InFlightRequest { key, version, correlation_id, call });
    }

    /// Encodes a request with the next correlation ID.
    fn frame(&self, request: &Request, version: i16) -> Result<Output, String> {
        let header = RequestHeader {
            api_key: request.api_key(),
            api_version: version,
            correlation_id: self.next_correlation_id,
            client_id: Some(self.peer.client_id.clone()),
        };
        request_frame(&header, request)
    }

    fn is_retired(&self) -> bool {
        self.retire_at.is_some_and(|at| at <= self.now)
    }

    /// Sends queued calls, or closes a retired connection once nothing is in flight.
    fn send_or_retire(&mut self) -> Result<(), Close> {
        if !self.is_retired() {
            self.send_queued();
        } else if self.pending.is_empty() {
            return self.close("the login is about to expire".to_owned());
        }
        Ok(())
    }

    /// Sends queued calls up to the in-flight limit, once versions are negotiated.
    fn send_queued(&mut self) {
        while self.versions.is_some() && self.pending.len() < MAX_IN_FLIGHT {
            let Some(Call { request, deadline, on_response }) = self.peer.state().queued.pop_front() else {
                return;
            };
            let key = request.api_key();
            let Some(version) = self.version_of(key) else {
                on_response(Err(PeerError::Unsupported(key)));
                continue;
            };
            match self.frame(&request, version) {
                Ok(output) => self.send(output, key, version, Some((deadline, on_response))),
                Err(reason) => {
                    tracing::debug!(%key, reason, "cannot encode the request in the peer's version");
                    on_response(Err(PeerError::Unsupported(key)));
                }
            }
        }
    }

    /// Returns the highest version that both nodes support.
    fn version_of(&self, key: ApiKey) -> Option<i16> {
        let api = key.api()?;
        let (peer_min, peer_max) = *self.versions.as_ref()?.get(&key.0)?;
        let limit = self.peer.state().version_limits.get(&key).copied().unwrap_or(api.max);
        let version = api.max.min(limit).min(peer_max);
        (version >= api.min.max(peer_min)).then_some(version)
    }

    /// Handles the response to ApiVersions: records the peer's versions, or repeats the request in an older version.
    fn on_api_versions(&mut self, version: i16, mut body: Reader) -> Result<(), String> {
        // A node that lacks the version responds in version 0 with its own range (KIP-511).
        let response = match decode_api_versions(&mut body.clone(), 0) {
            Ok(old) if old.error_code == ErrorCode::UNSUPPORTED_VERSION => old,
            _ => decode_api_versions(&mut body, version)?,
        };
        if response.error_code == ErrorCode::UNSUPPORTED_VERSION && version > 0 {
            let supported = response.api_keys.iter().find(|api| api.api_key == ApiKey::API_VERSIONS.0);
            self.send_api_versions(supported.map_or(0, |api| api.max_version.clamp(0, version - 1)));
            return Ok(());
        }

        if response.error_code != ErrorCode::NONE {
            return Err(format!("ApiVersions failed: {}", response.error_code));
        }
        let rows = response.api_keys.iter();
        self.versions = Some(rows.map(|api| (api.api_key, (api.min_version, api.max_version))).collect());
        self.handshake_deadline = None;
        self.node = Identity::read(&response).map(|identity| identity.node);
        Ok(())
    }

    /// Completes the oldest in-flight request with a response. An error is the reason to close the connection.
    fn handle_response(&mut self, frame: Frame) -> Result<(), String> {
        let mut body = Reader::new(frame.bytes);
        let Some(pending) = self.pending.pop_front() else {
            return Err("received a response with no request in flight".to_owned());
        };
        let InFlightRequest { key, version, correlation_id, call } = pending;

        let id = decode_response_header(key, version, &mut body).map_err(|error| error.to_string());
        let checked = id.and_then(|id| match id == correlation_id {
            true => Ok(()),
            false => Err(format!("correlation id mismatch: expected {correlation_id}, received {id}")),
        });

        // The ApiVersions handshake is the only request without a call. A call holds its deadline and its callback.
        let Some((_, on_response)) = call else {
            return checked.and_then(|()| self.on_api_versions(version, body));
        };
        let response = checked.and_then(|()| {
            Response::decode(key, version, &mut body).map_err(|error| format!("unreadable {key}: {error}"))
        });
        match response {
            Ok(response) => {
                on_response(Ok(response));

                // `check_node` resets the backoff, and fails if the responder is not the expected node, which closes
                // the connection.
                self.check_node()
            }
            Err(reason) => {
                on_response(Err(PeerError::Lost(format!("{}: {reason}", self.peer.address))));
                Err(reason)
            }
        }
    }

    /// Resets the backoff after a response, and fails if the responder is not the expected node.
    fn check_node(&self) -> Result<(), String> {
        let mut state = self.peer.state();
        state.failures = 0;
        let (found, expected) = match (self.node, state.expected) {
            (Some(found), Some(expected)) if found != expected => (found, expected),
            _ => return Ok(()),
        };

        state.fail(self.now);
        drop(state);
        let problem = format!("node {found} responded instead of node {expected}; resolving the name again");
        self.peer.warn(&format!("{}: {problem}", self.peer.address), self.now);
        Err(problem)
    }

    /// Returns the earliest deadline of the in-flight requests and the handshake.
    fn deadline(&self) -> Option<MonoTime> {
        let deadlines = self.pending.iter().filter_map(|pending| pending.call.as_ref().map(|(at, _)| *at));
        deadlines.chain(self.handshake_deadline).min()
    }

    fn close<T>(&mut self, reason: String) -> Result<T, Close> {
        let reason = format!("{}: {reason}", self.peer.address);
        self.close_reason = Some(reason.clone());
        Err(Close(reason))
    }
}

/// Encodes a request with its size prefix.
pub(crate) fn request_frame(header: &RequestHeader, request: &Request) -> Result<Output, String> {
    let mut output = Output::with_capacity(512);
    output.put_i32(0);
    header.encode(&mut output).map_err(|error| error.to_string())?;
    request.encode(header.api_version, &mut output).map_err(|error| error.to_string())?;
    let size = output.len() - 4;
    output.patch_i32(0, i32::try_from(size).map_err(|_| format!("the request is too large: {size} bytes"))?);
    Ok(output)
}

fn decode_api_versions(body: &mut Reader, version: i16) -> Result<ApiVersionsResponse, String> {
    let response = ApiVersionsResponse::decode(body, version);
    response.map_err(|error| format!("invalid ApiVersions response: {error}"))
}

impl Session for PeerSession {
    fn accepts(&self) -> bool {
        true
    }

    fn on_frame(&mut self, frame: Frame, now: Now) -> Result<(), Close> {
        self.now = now.mono;
        // A callback usually makes the next call. `send_or_retire` below takes it, so this task need not wake itself.
        self.peer.state().is_delivering = true;
        let handled = self.handle_response(frame);
        self.peer.state().is_delivering = false;
        if let Err(reason) = handled {
            return self.close(reason);
        }
        self.send_or_retire()
    }

    fn end_of_input(&mut self, _now: Now) {}

    fn advance(&mut self, now: Now) -> Result<(), Close> {
        self.now = now.mono;
        if self.deadline().is_some_and(|at| at <= now.mono) {
            return self.close("the request timed out".to_owned());
        }
        self.send_or_retire()
    }

    fn next_output(&mut self) -> Option<Result<Output, Close>> {
        self.outputs.pop_front().map(Ok)
    }

    fn next_timeout(&self) -> Option<MonoTime> {
        self.deadline()
    }
}

impl Drop for PeerSession {
    fn drop(&mut self) {
        let unsent = {
            let mut state = self.peer.state();
            state.is_connected = false;
            if self.versions.is_none() || !self.pending.is_empty() {
                state.fail(self.now);
            }
            // If the ApiVersions handshake never completed, the queued calls fail as unreachable too.
            if self.versions.is_none() { std::mem::take(&mut state.queued) } else { VecDeque::new() }
        };

        let reason = self.close_reason.take();
        let reason = reason.unwrap_or_else(|| format!("{} closed the connection", self.peer.address));
        for (_, on_response) in self.pending.drain(..).filter_map(|pending| pending.call) {
            on_response(Err(PeerError::Lost(reason.clone())));
        }
        for call in unsent {
            (call.on_response)(Err(PeerError::Unreachable(reason.clone())));
        }
    }
}

#[cfg(test)]
mod tests;

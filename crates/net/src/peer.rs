//! Another node, as this one asks it: dialled when there is something to ask, asked in order, given up in time.
//!
//! ```text
//!  call ─► queued ─► dialled (not before the back-off is over) ─► ApiVersions ─► sent ─► answered
//!                └─► refused: all that is queued fails            └─► closed, or late: all that was sent fails
//! ```
//! A [`PeerSession`] is a [`Session`] turned round: requests are its output and answers its frames, so the same driver serves
//! both ends. Invariants: each call is answered once; what was sent and not answered may have been carried out, and says so
//! ([`PeerError::Lost`]).

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;

use base::error_code::ErrorCode;
use base::ids::NodeId;
use base::time::{MonoTime, Now};
use protocol::Message;
use protocol::api::ApiKey;
use protocol::messages::api_versions_response::ApiVersionsResponse;
use protocol::request::{Request, RequestHeader, Response, decode_response_header};
use wire::output::Output;
use wire::reader::Reader;

use crate::identity::Identity;
use crate::session::{Close, Frame, Session};

/// The pause after a first failure; each further one doubles it.
const BACKOFF_MS: i64 = 20;
/// The longest pause.
const BACKOFF_MS_MAX: i64 = 1_000;
/// Requests that may be under way on one connection. Kafka takes them up one after the other.
const PIPELINE: usize = 5;
/// How long a node may take to say which versions it has.
const GREETING_MS: i64 = 5_000;

/// The pause between two log lines about the same connection.
const LOG_INTERVAL_MS: i64 = 30_000;

/// What happens with an answer.
pub type OnAnswer = Box<dyn FnOnce(Result<Response, PeerError>) + Send>;

/// Something to ask another node.
pub struct Call {
    /// The question. It is sent in the highest version that both nodes know.
    pub request: Request,
    /// When it is given up, with the connection: answers come in order, so that behind a late one none is of use.
    pub deadline: MonoTime,
    /// Told once. No lock of the caller's may be held where it is submitted.
    pub on_answer: OnAnswer,
}

/// Why there is no answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerError {
    /// Nothing was sent: the machine is there and says that nobody listens, so the process is gone.
    Refused(String),
    /// Nothing was sent: there was no answer, or not in time.
    Unreachable(String),
    /// It was sent; whether it was carried out is not known.
    Lost(String),
    /// The other node has no version of the request that this one knows.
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

/// Another node: a handle that any thread may ask.
pub struct Peer {
    route: Route,
    address: String,
    client_id: String,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    queued: VecDeque<Call>,
    is_connected: bool,
    /// The node that should be at the address, if that is known.
    expected: Option<NodeId>,
    /// No connection problem is logged before this.
    quiet_until: MonoTime,
    /// Failures in a row.
    failures: u32,
    /// Not dialled before this.
    dial_at: MonoTime,
    /// Wakes whoever is to look for what is queued: the dialler, or the connection.
    waker: Option<Waker>,
}

/// One connection to another node.
pub struct PeerSession {
    peer: Arc<Peer>,
    /// The versions that the other node has, once it has said so.
    versions: Option<BTreeMap<i16, (i16, i16)>>,
    pending: VecDeque<Pending>,
    next_correlation_id: i32,
    outputs: VecDeque<Output>,
    /// When the greeting is given up.
    greeted_until: Option<MonoTime>,
    now: MonoTime,
    why_closed: Option<String>,
    /// When the login is about to expire. Requests in flight complete, and later ones use a new connection.
    pub(crate) retire_at: Option<MonoTime>,
    /// The node that responded, if it identified itself.
    node: Option<NodeId>,
}

/// What was sent and waits for its answer.
struct Pending {
    key: ApiKey,
    version: i16,
    correlation_id: i32,
    /// `None`: the greeting.
    call: Option<(MonoTime, OnAnswer)>,
}

impl Peer {
    /// The node that listens at `address`, `host:port`. It knows this one as `client_id`.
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

    /// The kind of its listener.
    pub fn route(&self) -> Route {
        self.route
    }

    /// Where it listens.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Sets the node that should be at the address. A connection to another one is closed after each response, so that the name
    /// is resolved again. The response is still delivered, because the expectation may be the stale part.
    pub fn expect_node(&self, node: Option<NodeId>) {
        self.state().expected = node;
    }

    /// Logs no connection problems: failures are expected.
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

    /// Asks.
    pub fn call(&self, call: Call) {
        let waker = {
            let mut state = self.state();
            state.queued.push_back(call);
            state.waker.clone()
        };
        waker.as_ref().map(Waker::wake_by_ref);
    }

    /// When it is to be dialled; `None` while there is nothing to ask, or a connection. `waker` is called when that changes.
    pub fn next_dial(&self, waker: &Waker) -> Option<MonoTime> {
        let mut state = self.state();
        if state.is_connected {
            return None;
        }
        state.waker = Some(waker.clone());
        (!state.queued.is_empty()).then_some(state.dial_at)
    }

    /// It could not be dialled; whether for certain nobody listens there.
    pub fn refused(&self, is_certain: bool, why: &dyn fmt::Display, now: Now) {
        let failed = {
            let mut state = self.state();
            state.fail(now.mono);
            std::mem::take(&mut state.queued)
        };
        let why = format!("{} cannot be reached: {why}", self.address);
        self.warn(&why, now.mono);
        let error = if is_certain { PeerError::Refused(why) } else { PeerError::Unreachable(why) };
        failed.into_iter().for_each(|call| (call.on_answer)(Err(error.clone())));
    }

    /// It was dialled. `waker` makes the connection's driver look again.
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
            greeted_until: Some(now.mono.plus_ms(GREETING_MS)),
            now: now.mono,
            why_closed: None,
            retire_at: None,
            node: None,
        };
        let latest = ApiKey::API_VERSIONS.api().map_or(0, |api| api.max);
        session.greet(latest);
        session
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn fail(&mut self, now: MonoTime) {
        let pause_ms = BACKOFF_MS.saturating_mul(1 << self.failures.min(10)).min(BACKOFF_MS_MAX);
        self.failures += 1;
        self.dial_at = now.plus_ms(pause_ms);
    }
}

impl fmt::Display for PeerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(why) | Self::Unreachable(why) | Self::Lost(why) => f.write_str(why),
            Self::Unsupported(key) => write!(f, "the other node has no version of {key} that is known here"),
        }
    }
}

impl PeerSession {
    fn greet(&mut self, version: i16) {
        let request = Request::ApiVersions(Identity::request());
        let output = self.frame(&request, version).expect("every version of ApiVersions can be said");
        self.send(output, ApiKey::API_VERSIONS, version, None);
    }

    /// Sends the frame that was made last.
    fn send(&mut self, output: Output, key: ApiKey, version: i16, call: Option<(MonoTime, OnAnswer)>) {
        let correlation_id = self.next_correlation_id;
        self.next_correlation_id = (correlation_id + 1) & i32::MAX;
        self.outputs.push_back(output);
        self.pending.push_back(Pending { key, version, correlation_id, call });
    }

    /// The next request as a frame.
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

    fn send_or_retire(&mut self) -> Result<(), Close> {
        if !self.is_retired() {
            self.take_queued();
        } else if self.pending.is_empty() {
            return self.close("the login is about to expire".to_owned());
        }
        Ok(())
    }

    /// Sends what is queued, as far as the connection takes it.
    fn take_queued(&mut self) {
        while self.versions.is_some() && self.pending.len() < PIPELINE {
            let Some(Call { request, deadline, on_answer }) = self.peer.state().queued.pop_front() else {
                return;
            };
            let key = request.api_key();
            let Some(version) = self.version_of(key) else {
                on_answer(Err(PeerError::Unsupported(key)));
                continue;
            };
            match self.frame(&request, version) {
                Ok(output) => self.send(output, key, version, Some((deadline, on_answer))),
                Err(why) => {
                    tracing::debug!(%key, why, "the other node has no version that says so");
                    on_answer(Err(PeerError::Unsupported(key)));
                }
            }
        }
    }

    /// The highest version that both nodes know.
    fn version_of(&self, key: ApiKey) -> Option<i16> {
        let (api, (min, max)) = (key.api()?, self.versions.as_ref()?.get(&key.0)?);
        let version = api.max.min(*max);
        (version >= api.min.max(*min)).then_some(version)
    }

    fn on_greeting(&mut self, version: i16, mut body: Reader) -> Result<(), String> {
        // One that does not have our version says so in version 0 and names its own (KIP-511).
        let answer = match greeting(&mut body.clone(), 0) {
            Ok(old) if old.error_code == ErrorCode::UNSUPPORTED_VERSION => old,
            _ => greeting(&mut body, version)?,
        };
        if answer.error_code == ErrorCode::UNSUPPORTED_VERSION && version > 0 {
            let named = answer.api_keys.iter().find(|api| api.api_key == ApiKey::API_VERSIONS.0);
            self.greet(named.map_or(0, |api| api.max_version.clamp(0, version - 1)));
            return Ok(());
        }
        if answer.error_code != ErrorCode::NONE {
            return Err(format!("it refused to say which versions it has: {}", answer.error_code));
        }
        let rows = answer.api_keys.iter();
        self.versions = Some(rows.map(|api| (api.api_key, (api.min_version, api.max_version))).collect());
        self.greeted_until = None;
        self.node = Identity::read(&answer).map(|identity| identity.node);
        Ok(())
    }

    fn take_answer(&mut self, frame: Frame) -> Result<(), String> {
        let mut body = Reader::new(frame.bytes);
        let Some(pending) = self.pending.pop_front() else {
            return Err("it sent an answer that nobody asked for".to_owned());
        };
        let Pending { key, version, correlation_id, call } = pending;
        let id = decode_response_header(key, version, &mut body).map_err(|error| error.to_string());
        let checked = id.and_then(|id| match id == correlation_id {
            true => Ok(()),
            false => Err(format!("it answered {id} where {correlation_id} was asked")),
        });
        let Some((_, on_answer)) = call else {
            return checked.and_then(|()| self.on_greeting(version, body));
        };
        let response = checked.and_then(|()| {
            Response::decode(key, version, &mut body).map_err(|error| format!("unreadable {key}: {error}"))
        });
        match response {
            Ok(response) => {
                on_answer(Ok(response));
                self.check_node()
            }
            Err(why) => {
                on_answer(Err(PeerError::Lost(format!("{}: {why}", self.peer.address))));
                Err(why)
            }
        }
    }

    fn check_node(&self) -> Result<(), String> {
        let mut state = self.peer.state();
        state.failures = 0;
        let Some((found, expected)) =
            self.node.zip(state.expected).filter(|(found, expected)| found != expected)
        else {
            return Ok(());
        };
        state.fail(self.now);
        drop(state);
        let problem = format!("node {found} responded instead of node {expected}; resolving the name again");
        self.peer.warn(&format!("{}: {problem}", self.peer.address), self.now);
        Err(problem)
    }

    /// When the oldest question is given up.
    fn deadline(&self) -> Option<MonoTime> {
        let asked = self.pending.iter().filter_map(|pending| pending.call.as_ref().map(|(at, _)| *at));
        asked.chain(self.greeted_until).min()
    }

    fn close<T>(&mut self, why: String) -> Result<T, Close> {
        let why = format!("{}: {why}", self.peer.address);
        self.why_closed = Some(why.clone());
        Err(Close(why))
    }
}

/// Encodes a request with its size.
pub(crate) fn request_frame(header: &RequestHeader, request: &Request) -> Result<Output, String> {
    let mut output = Output::with_capacity(128);
    output.put_i32(0);
    header.encode(&mut output).map_err(|error| error.to_string())?;
    request.encode(header.api_version, &mut output).map_err(|error| error.to_string())?;
    let size = output.len() - 4;
    output.patch_i32(0, i32::try_from(size).map_err(|_| format!("a request of {size} bytes"))?);
    Ok(output)
}

fn greeting(body: &mut Reader, version: i16) -> Result<ApiVersionsResponse, String> {
    let answer = ApiVersionsResponse::decode(body, version);
    answer.map_err(|error| format!("it does not speak Kafka's protocol: {error}"))
}

impl Session for PeerSession {
    fn accepts(&self) -> bool {
        true
    }

    fn on_frame(&mut self, frame: Frame, now: Now) -> Result<(), Close> {
        self.now = now.mono;
        if let Err(why) = self.take_answer(frame) {
            return self.close(why);
        }
        self.send_or_retire()
    }

    fn end_of_input(&mut self, _now: Now) {}

    fn advance(&mut self, now: Now) -> Result<(), Close> {
        self.now = now.mono;
        if self.deadline().is_some_and(|at| at <= now.mono) {
            return self.close("it did not answer in time".to_owned());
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
        let unheard = {
            let mut state = self.peer.state();
            state.is_connected = false;
            if self.versions.is_none() || !self.pending.is_empty() {
                state.fail(self.now);
            }
            // A node that never greeted is not there for whoever waits either.
            if self.versions.is_none() { std::mem::take(&mut state.queued) } else { VecDeque::new() }
        };
        let why = self.why_closed.take();
        let why = why.unwrap_or_else(|| format!("{} closed the connection", self.peer.address));
        for (_, on_answer) in self.pending.drain(..).filter_map(|pending| pending.call) {
            on_answer(Err(PeerError::Lost(why.clone())));
        }
        unheard.into_iter().for_each(|call| (call.on_answer)(Err(PeerError::Unreachable(why.clone()))));
    }
}

#[cfg(test)]
mod tests;

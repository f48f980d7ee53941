//! Counts the connections of a port, and decides when one that has no request in progress is closed.
//!
//! Invariant: a connection with a request in progress, such as a push query, is neither timed out nor evicted.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::sync::Mutex;
use net::transport::LOGIN_TIMEOUT_MS;
use rustix::process::{Resource, getrlimit};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout};

/// The least idle time before a connection is evicted. A connection that has been idle for less may be about to send a
/// request.
const EVICTION_AGE: Duration = Duration::from_millis(250);

/// The limits of one port.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    pub(super) connections: usize,
    /// Concurrent requests of an HTTP/2 connection.
    pub(super) streams: u32,
    /// The time allowed for the TLS handshake and the headers of the first request.
    pub(super) first_request: Duration,
    /// The time allowed for the headers of each further request.
    pub(super) idle: Duration,
}

impl Limits {
    /// The ports of a service together get half of the process's descriptors.
    pub(super) fn of_service(ports: usize) -> Self {
        Self {
            connections: (descriptors() / 2 / ports).clamp(1, 10_000),
            streams: 200,
            first_request: Duration::from_millis(LOGIN_TIMEOUT_MS as u64),
            // This is longer than clients keep pooled connections, so that the client closes first.
            idle: Duration::from_secs(120),
        }
    }

    pub(super) fn small() -> Self {
        Self { connections: (descriptors() / 32).clamp(1, 64), streams: 16, ..Self::of_service(1) }
    }
}

/// Returns the most sessions of a protocol whose clients may stay idle forever, on all its ports together. The
/// remaining descriptors keep HTTP, brokers and state reachable.
pub fn sessions_max() -> usize {
    descriptors() / 4 * 3
}

fn descriptors() -> usize {
    getrlimit(Resource::Nofile).current.and_then(|limit| limit.try_into().ok()).unwrap_or(usize::MAX)
}

/// The open connections of a port.
pub(super) struct Connections {
    limits: Limits,
    /// The activity of each open connection, keyed by its memory address.
    open: Mutex<BTreeMap<usize, Arc<Activity>>>,
    closed: Notify,
}

/// A place among the [`Connections`], which is free again when this is dropped.
pub(super) struct Slot {
    connections: Arc<Connections>,
    pub(super) activity: Arc<Activity>,
}

/// What a connection is doing.
pub(super) struct Activity {
    limits: Limits,
    state: Mutex<State>,
    evicted: Notify,
}

struct State {
    requests: usize,
    has_had_request: bool,
    /// When the connection was accepted, or last finished a request or sent part of a response.
    since: Instant,
}

/// A request in progress, until this is dropped.
pub(super) struct Busy(Arc<Activity>);

impl Connections {
    pub(super) fn new(limits: Limits) -> Arc<Self> {
        Arc::new(Self { limits, open: Mutex::default(), closed: Notify::new() })
    }

    /// Returns a slot for a new connection. At the limit, evicts the connection that has been idle the longest, or
    /// waits until one is idle.
    pub(super) async fn admit(self: &Arc<Self>) -> Slot {
        loop {
            if let Some(slot) = self.try_admit() {
                return slot;
            }
            let _timed_out = timeout(EVICTION_AGE / 5, self.closed.notified()).await;
        }
    }

    fn try_admit(self: &Arc<Self>) -> Option<Slot> {
        let mut open = self.open.lock();
        if open.len() >= self.limits.connections {
            let idle = open.values().filter_map(|activity| Some((activity.idle_since()?, activity)));
            let (since, oldest) = idle.min_by_key(|(since, _)| *since)?;
            if since.elapsed() >= EVICTION_AGE {
                oldest.evicted.notify_one();
            }
            return None;
        }

        let state = Mutex::new(State { requests: 0, has_had_request: false, since: Instant::now() });
        let activity = Arc::new(Activity { limits: self.limits, state, evicted: Notify::new() });
        open.insert(Arc::as_ptr(&activity).addr(), activity.clone());
        Some(Slot { connections: self.clone(), activity })
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.connections.open.lock().remove(&Arc::as_ptr(&self.activity).addr());
        self.connections.closed.notify_one();
    }
}

impl Activity {
    pub(super) fn begin_request(self: &Arc<Self>) -> Busy {
        let mut state = self.state.lock();
        state.requests += 1;
        state.has_had_request = true;
        Busy(self.clone())
    }

    /// Restarts the idle time after a write, because the end of a response may wait in a buffer long after its handler
    /// has finished.
    pub(super) fn record_write(&self) {
        let mut state = self.state.lock();
        if state.has_had_request {
            state.since = Instant::now();
        }
    }

    fn idle_since(&self) -> Option<Instant> {
        let state = self.state.lock();
        (state.requests == 0).then_some(state.since)
    }

    fn deadline(&self) -> Instant {
        match *self.state.lock() {
            State { has_had_request: false, since, .. } => since + self.limits.first_request,
            State { requests: 0, since, .. } => since + self.limits.idle,
            _ => Instant::now() + self.limits.idle,
        }
    }

    /// Completes when the connection must be closed.
    pub(super) async fn expired(&self) {
        while self.deadline() > Instant::now() {
            tokio::select! {
                () = sleep_until(self.deadline()) => {}
                () = self.evicted.notified() => if self.idle_since().is_some() { return },
            }
        }
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.requests -= 1;
        state.since = Instant::now();
    }
}

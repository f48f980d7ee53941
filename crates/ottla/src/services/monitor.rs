//! The state of the services' processes, which their supervisors write and `/metrics`, `/readyz` and `ottla status` read.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use base::sync::Mutex;
use reports::findings::{Code, Finding, Kind, Subject};

use super::memory::{self, Allowance};

/// How long `/readyz` mentions a failure.
const RECENT: Duration = Duration::from_secs(3600);

/// A restarted service counts as repaired once it has run for this long.
const PROBATION: Duration = Duration::from_secs(10);
/// A service that has answered no ping for this long is reported as hanging.
const SILENCE_MAX: Duration = Duration::from_secs(15);

/// Why a service's process ended.
#[derive(Clone, Copy)]
pub enum Reason {
    /// The process exceeded its memory limit.
    Memory,
    /// The process stopped responding.
    Stall,
    /// A signal ended the process, or it exited without a report.
    Crash,
    /// The service could not start, or a background task panicked.
    Error,
}

impl Reason {
    pub const ALL: [Self; 4] = [Self::Memory, Self::Stall, Self::Crash, Self::Error];

    pub fn label(self) -> &'static str {
        ["memory", "stall", "crash", "error"][self as usize]
    }
}

/// The state of one service.
#[derive(Clone, Debug, Default)]
pub struct Status {
    pub name: &'static str,
    pub is_running: bool,
    /// The memory that the process uses, in bytes.
    pub memory: u64,
    /// The number of restarts, indexed by [`Reason`].
    pub restarts: [u64; Reason::ALL.len()],
    memory_weight: u64,
    last_failure: Option<(Instant, String)>,
    /// When the current or last process started.
    started_at: Option<Instant>,
    /// When the first failure occurred from which the service has not recovered.
    failing_since: Option<Instant>,
    /// For how long the service has not answered pings.
    silence: Duration,
    /// What the service has last reported about its connectors, queries and views.
    findings: Arc<[Finding]>,
}

impl Status {
    /// Returns why the service is down and for how long, or `None` if it is healthy.
    fn outage(&self) -> Option<(String, Duration)> {
        if self.silence >= SILENCE_MAX {
            return Some(("its process does not respond".to_owned(), self.silence));
        }
        let (_, message) = self.last_failure.as_ref()?;
        Some((format!("its process has failed: {message}"), self.failing_since?.elapsed()))
    }
}

/// The state of all services. A service's index is the result of [`Self::add`].
#[derive(Debug, Default)]
pub struct Monitor {
    memory_limit: AtomicU64,
    is_stopping: AtomicBool,
    services: Mutex<Vec<Status>>,
}

impl Monitor {
    pub fn services(&self) -> Vec<Status> {
        self.services.lock().clone()
    }

    /// The limit of all services together, in bytes.
    pub fn memory_limit(&self) -> u64 {
        self.memory_limit.load(Ordering::Relaxed)
    }

    /// Returns a line for each service that has failed recently.
    pub fn problems(&self) -> Vec<String> {
        let line = |service: &Status| {
            let (at, message) = service.last_failure.as_ref().filter(|(at, _)| at.elapsed() < RECENT)?;
            let (name, age) = (service.name, at.elapsed().as_secs());
            let total: u64 = service.restarts.iter().sum();
            Some(format!(
                "the service {name} failed {age} s ago (restart {total}): {}",
                message.replace(char::is_control, " ")
            ))
        };
        self.services.lock().iter().filter_map(line).collect()
    }

    /// Returns what the services have last reported.
    pub fn findings(&self) -> Vec<Finding> {
        self.services.lock().iter().flat_map(|service| service.findings.iter().cloned()).collect()
    }

    pub(super) fn record_findings(&self, index: usize, findings: Vec<Finding>) {
        self.services.lock()[index].findings = findings.into();
    }

    pub(super) fn record_start(&self, index: usize) {
        self.services.lock()[index].started_at = Some(Instant::now());
    }

    pub(super) fn record_silence(&self, index: usize, silence: Duration) {
        let service = &mut self.services.lock()[index];
        service.silence = silence;
        if silence.is_zero() && service.started_at.is_some_and(|at| at.elapsed() >= PROBATION) {
            service.failing_since = None;
        }
    }

    pub(super) fn set_memory_limit(&self, bytes: u64) {
        self.memory_limit.store(bytes, Ordering::Relaxed);
    }

    /// From now on no exit is a failure: a signal to the process group reaches a service before its turn to stop.
    pub(super) fn begin_stop(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed)
    }

    pub(super) fn add(&self, name: &'static str, memory_weight: u64) -> usize {
        let mut services = self.services.lock();
        services.push(Status { name, memory_weight, ..Status::default() });
        services.len() - 1
    }

    /// Records the memory of a running service.
    pub(super) fn record_memory(&self, index: usize, bytes: u64) -> Allowance {
        let mut services = self.services.lock();
        services[index].is_running = true;
        services[index].memory = bytes;

        let usage: Vec<_> = services.iter().map(|service| (service.memory_weight, service.memory)).collect();
        memory::allowance(self.memory_limit(), &usage, index)
    }

    pub(super) fn record_exit(&self, index: usize, failure: Option<&(Reason, String)>) {
        let service = &mut self.services.lock()[index];
        service.is_running = false;
        service.memory = 0;
        service.silence = Duration::ZERO;
        service.findings = Arc::default();

        service.failing_since = failure.map(|_| service.failing_since.unwrap_or_else(Instant::now));
        if let Some((reason, message)) = failure {
            service.restarts[*reason as usize] += 1;
            service.last_failure = Some((Instant::now(), message.clone()));
        }
    }
}

impl broker::health::Services for Monitor {
    fn has_started(&self, name: &str) -> bool {
        self.services.lock().iter().any(|service| service.name == name && service.started_at.is_some())
    }

    fn failures(&self, now_ms: i64) -> Vec<Finding> {
        let failure = |service: &Status| {
            let (cause, duration) = service.outage()?;
            let finding = Finding::new(Subject::new(Kind::Service, service.name), Code::ServiceDown, cause);
            Some(finding.since(now_ms - duration.as_millis() as i64))
        };
        self.services.lock().iter().filter_map(failure).collect()
    }
}

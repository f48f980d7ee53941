//! The state of the services' processes, which their supervisors write and `/metrics` and `/readyz` read.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use base::sync::Mutex;

use super::memory::{self, Allowance};

/// How long `/readyz` mentions a failure.
const RECENT: Duration = Duration::from_secs(3600);

/// Why a service's process ended.
#[derive(Clone, Copy)]
pub enum Reason {
    /// It exceeded its memory limit.
    Memory,
    /// It stopped responding.
    Stall,
    /// A signal ended it, or it exited without a report.
    Crash,
    /// It could not start, or a background task panicked.
    Error,
}

impl Reason {
    pub const ALL: [Self; 4] = [Self::Memory, Self::Stall, Self::Crash, Self::Error];

    pub fn label(self) -> &'static str {
        ["memory", "stall", "crash", "error"][self as usize]
    }
}

/// The state of one service.
#[derive(Clone, Default)]
pub struct Status {
    pub name: &'static str,
    pub is_running: bool,
    /// In bytes.
    pub memory: u64,
    /// By [`Reason`].
    pub restarts: [u64; Reason::ALL.len()],
    memory_weight: u64,
    last_failure: Option<(Instant, String)>,
}

/// The state of all services. A service's index is the result of [`Self::add`].
#[derive(Default)]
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
            let (name, age, total) =
                (service.name, at.elapsed().as_secs(), service.restarts.iter().sum::<u64>());
            Some(format!(
                "the service {name} failed {age} s ago (restart {total}): {}",
                message.replace(char::is_control, " ")
            ))
        };
        self.services.lock().iter().filter_map(line).collect()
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
        (services[index].is_running, services[index].memory) = (true, bytes);
        let usage: Vec<_> = services.iter().map(|one| (one.memory_weight, one.memory)).collect();
        memory::allowance(self.memory_limit(), &usage, index)
    }

    pub(super) fn record_exit(&self, index: usize, failure: Option<&(Reason, String)>) {
        let service = &mut self.services.lock()[index];
        (service.is_running, service.memory) = (false, 0);
        if let Some((reason, message)) = failure {
            service.restarts[*reason as usize] += 1;
            service.last_failure = Some((Instant::now(), message.clone()));
        }
    }
}

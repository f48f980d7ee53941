//! Decides whether connections are gathered on one thread or spread over all.
//!
//! ```text
//!  Quiet ── requests ──► Gathered ── busy, or stuck in one poll ──► Spread
//!    ▲                     │  ▲                                       │
//!    └──── hardly any ─────┘  └────────── one thread suffices ────────┘
//! ```
//! A quiet node is spread too. At a low request rate that costs nothing, and it lets the governor sleep without a
//! timer.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use tokio::runtime::Handle;

use super::Scheduler;
use crate::node::thread_wakers::Parking;

/// The runner is stuck if it completes no poll between two of these checks.
const STALL_CHECK: Duration = Duration::from_millis(20);
/// How long the load is measured before a decision. The window is longer while connections are spread, so that long
/// requests that come in a series do not each stall the others.
const GATHERED_WINDOW: Duration = Duration::from_millis(200);
const SPREAD_WINDOW: Duration = Duration::from_millis(500);
/// The load, in cores, at which the mode changes. Spreading itself raises the load, so the two limits may be close.
const SPREAD_ABOVE_LOAD: f64 = 0.8;
const GATHER_BELOW_LOAD: f64 = 0.65;
const QUIET_BELOW_POLLS_PER_SECOND: f64 = 50.0;
/// A quiet node wakes the governor after this many polls.
const QUIET_POLLS: u64 = 64;

/// The thread that decides the mode. Dropping this value spreads the connections for good.
pub(super) struct Governor {
    scheduler: Arc<Scheduler>,
    thread: Option<JoinHandle<()>>,
}

/// What the network threads tell the governor.
#[derive(Default)]
pub(super) struct Activity {
    gathered_polls: AtomicU64,
    spread_polls: AtomicU64,
    busy_ns: AtomicU64,
    /// Whether the runner waits for the disk, and has spread the connections itself.
    runner_waits: AtomicBool,
    is_asleep: AtomicBool,
    is_stopping: AtomicBool,
    parking: Parking,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Quiet,
    Gathered,
    Spread,
}

/// What happened since the last decision.
#[derive(Clone, Copy, Debug)]
struct Window {
    polls_per_second: f64,
    /// The cores that connections have used.
    load: f64,
    is_runner_stuck: bool,
}

/// The counters at the start of a window.
struct Sample {
    at: Instant,
    polls: u64,
    busy_ns: u64,
    cpu_time: Duration,
}

impl Activity {
    /// Counts a poll. Only the runner calls this, so a plain load and store are enough.
    pub(super) fn on_gathered_poll(&self) {
        self.gathered_polls.store(self.gathered_polls.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
    }

    pub(super) fn on_spread_poll(&self, time: Duration) {
        self.add_busy_time(time);
        let polls = self.spread_polls.fetch_add(1, Ordering::Relaxed);
        if polls.is_multiple_of(QUIET_POLLS) && self.is_asleep.load(Ordering::Relaxed) {
            self.parking.wake();
        }
    }

    pub(super) fn add_busy_time(&self, time: Duration) {
        self.busy_ns.fetch_add(time.as_nanos() as u64, Ordering::Relaxed);
    }

    pub(super) fn set_runner_waits(&self, waits: bool) {
        self.runner_waits.store(waits, Ordering::Relaxed);
    }

    fn sample(&self) -> Sample {
        Sample {
            at: Instant::now(),
            polls: self.gathered_polls.load(Ordering::Relaxed) + self.spread_polls.load(Ordering::Relaxed),
            busy_ns: self.busy_ns.load(Ordering::Relaxed),
            cpu_time: process_cpu_time(),
        }
    }
}

impl Mode {
    fn after(self, window: Window) -> Self {
        let load_limit = if self == Self::Spread { GATHER_BELOW_LOAD } else { SPREAD_ABOVE_LOAD };
        if window.is_runner_stuck || window.load > load_limit {
            Self::Spread
        } else if window.polls_per_second < QUIET_BELOW_POLLS_PER_SECOND {
            Self::Quiet
        } else {
            Self::Gathered
        }
    }
}

impl Window {
    fn between(start: &Sample, end: &Sample, is_runner_stuck: bool) -> Self {
        let seconds = (end.at - start.at).as_secs_f64().max(f64::EPSILON);
        let busy = Duration::from_nanos(end.busy_ns - start.busy_ns);
        // A thread that is busy but gets no core, because other processes have them, gains nothing from another.
        let used = busy.min(end.cpu_time.saturating_sub(start.cpu_time));
        Self {
            polls_per_second: (end.polls - start.polls) as f64 / seconds,
            load: used.as_secs_f64() / seconds,
            is_runner_stuck,
        }
    }
}

impl Governor {
    pub(super) fn start(scheduler: Arc<Scheduler>, handle: Handle) -> io::Result<Self> {
        let governed = scheduler.clone();
        let thread = std::thread::Builder::new()
            .name("governor".to_owned())
            .spawn(move || govern(&governed, &handle))?;
        Ok(Self { scheduler, thread: Some(thread) })
    }
}

impl Drop for Governor {
    fn drop(&mut self) {
        self.scheduler.activity.is_stopping.store(true, Ordering::Release);
        self.scheduler.activity.parking.wake();
        // A panic has aborted the process already.
        let _ = self.thread.take().map(JoinHandle::join);
        self.scheduler.spread();
    }
}

fn govern(scheduler: &Scheduler, handle: &Handle) {
    let activity = &scheduler.activity;
    activity.parking.register_thread();
    let mut mode = Mode::Quiet;
    let mut start = activity.sample();
    while !activity.is_stopping.load(Ordering::Acquire) {
        let is_runner_stuck = watch(scheduler, mode, start.at);
        let end = activity.sample();
        let next = mode.after(Window::between(&start, &end, is_runner_stuck));

        if next == Mode::Gathered && mode != Mode::Gathered {
            scheduler.gather();
        } else if next != Mode::Gathered && mode == Mode::Gathered {
            scheduler.spread();
        }
        if is_runner_stuck {
            // The other workers may all be asleep. An empty task wakes one, which then goes on to watch the sockets.
            drop(handle.spawn(async {}));
        }
        if next != mode {
            tracing::debug!(?next, "the network threads change their mode");
        }

        mode = next;
        start = end;
    }
}

/// Waits for the end of a window. Returns early, with true, if the runner is stuck.
fn watch(scheduler: &Scheduler, mode: Mode, since: Instant) -> bool {
    let activity = &scheduler.activity;
    let (interval, window) = match mode {
        Mode::Quiet => (None, Duration::ZERO),
        Mode::Gathered => (Some(STALL_CHECK), GATHERED_WINDOW),
        Mode::Spread => (Some(SPREAD_WINDOW), SPREAD_WINDOW),
    };
    activity.is_asleep.store(interval.is_none(), Ordering::Relaxed);

    loop {
        let polls = activity.gathered_polls.load(Ordering::Relaxed);
        let was_idle = scheduler.is_runner_idle();
        let parked_at = Instant::now();
        activity.parking.park(interval);
        let is_stuck = !was_idle
            && parked_at.elapsed() >= STALL_CHECK
            && activity.gathered_polls.load(Ordering::Relaxed) == polls
            && !activity.runner_waits.load(Ordering::Relaxed)
            && !scheduler.is_runner_idle();
        if is_stuck || since.elapsed() >= window || activity.is_stopping.load(Ordering::Acquire) {
            return is_stuck;
        }
    }
}

/// Returns the CPU time of the process. `rustix` has this call too, but crashes under Valgrind when it looks for the
/// vDSO.
#[expect(unsafe_code, reason = "the standard library has no CPU clock")]
fn process_cpu_time() -> Duration {
    let mut time = std::mem::MaybeUninit::<libc::timespec>::zeroed();
    // SAFETY: the call writes one `timespec` at most, and all zeros are a valid one.
    let time = unsafe {
        libc::clock_gettime(libc::CLOCK_PROCESS_CPUTIME_ID, time.as_mut_ptr());
        time.assume_init()
    };
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

#[cfg(test)]
mod tests {
    use super::Mode::{Gathered, Quiet, Spread};
    use super::*;

    #[test]
    fn connections_are_spread_only_under_load_or_after_a_stall() {
        // Polls a second, load, whether the runner is stuck, and the next mode after Quiet, Gathered and Spread.
        let table = [
            (5.0, 0.0, false, [Quiet, Quiet, Quiet]),
            (9_000.0, 0.5, false, [Gathered, Gathered, Gathered]),
            (9_000.0, 0.7, false, [Gathered, Gathered, Spread]),
            (9_000.0, 0.9, false, [Spread, Spread, Spread]),
            (5.0, 0.9, false, [Spread, Spread, Spread]),
            (9_000.0, 0.1, true, [Spread, Spread, Spread]),
        ];
        for (polls_per_second, load, is_runner_stuck, expected) in table {
            let window = Window { polls_per_second, load, is_runner_stuck };
            assert_eq!([Quiet, Gathered, Spread].map(|mode| mode.after(window)), expected, "{window:?}");
        }
    }
}

//! How long a test waits for anything: a minute of a machine that has a core for each runnable thread.
//!
//! With three runnable threads per core, a node gets a third of the time, so the limit is three minutes.
//! A deadline only ends a test that hangs. To prove that something does not wait for a timer, set that timer
//! to more than ten minutes.

use std::time::{Duration, Instant};

const TIMEOUT_IDLE: Duration = Duration::from_secs(60);
/// A test that hangs ends even on a machine that stays overloaded.
const SLOWDOWN_MAX: f64 = 8.0;

/// Returns the limit under the current load, for a call that takes a timeout. A loop uses a [`Deadline`].
pub fn timeout() -> Duration {
    let loadavg = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    timeout_under(&loadavg, cores)
}

fn timeout_under(loadavg: &str, cores: usize) -> Duration {
    let field = |index| loadavg.split([' ', '/']).nth(index)?.parse::<f64>().ok();
    let last_minute = field(0).unwrap_or(0.0);
    // The average lags behind a load that has just begun.
    let runnable_now = field(3).unwrap_or(0.0);
    let slowdown = last_minute.max(runnable_now) / cores as f64;
    TIMEOUT_IDLE.mul_f64(slowdown.clamp(1.0, SLOWDOWN_MAX))
}

/// The end of a wait. It follows the load while the test waits.
#[derive(Clone, Copy, Debug)]
pub struct Deadline {
    start: Instant,
}

impl Deadline {
    /// Starts a wait.
    pub fn start() -> Self {
        Self { start: Instant::now() }
    }

    /// Returns the time since the start.
    pub fn elapsed(&self) -> Duration {
        self.start.elapsed()
    }

    /// Returns whether the test should give up.
    pub fn has_passed(&self) -> bool {
        let elapsed = self.elapsed();
        elapsed >= TIMEOUT_IDLE && elapsed >= timeout()
    }

    #[cfg(test)]
    pub(crate) fn passed() -> Self {
        Self { start: Instant::now() - TIMEOUT_IDLE.mul_f64(SLOWDOWN_MAX) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeout_grows_with_the_runnable_threads_per_core() {
        for (loadavg, cores, seconds) in [
            ("", 2, 60),
            ("0.10 9.00 9.00 1/300 4711", 2, 60),
            ("6.00 1.00 1.00 1/300 4711", 2, 180),
            ("6.00 1.00 1.00 1/300 4711", 8, 60),
            ("0.10 0.10 0.10 4/300 4711", 2, 120),
            ("900.00 1.00 1.00 1/300 4711", 2, 480),
        ] {
            assert_eq!(timeout_under(loadavg, cores).as_secs(), seconds, "{loadavg} on {cores} cores");
        }
    }
}

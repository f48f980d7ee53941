//! The system clock. Deterministic crates never read a clock; the runtime passes them the time from here.

use std::time::{Instant, SystemTime, UNIX_EPOCH};

use base::time::{MonoTime, Now, WallTime};

/// Returns the milliseconds since the Unix epoch.
#[expect(clippy::disallowed_methods, reason = "this is the sanctioned reader of the wall clock")]
pub fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as i64)
}

/// The clocks of the operating system.
#[derive(Clone, Copy, Debug)]
pub struct SystemClock {
    start: Instant,
}

impl SystemClock {
    /// Returns a clock whose monotonic time starts at zero now.
    #[expect(clippy::disallowed_methods, reason = "this type is the sanctioned reader of the system clock")]
    pub fn start() -> Self {
        Self { start: Instant::now() }
    }

    /// Returns the wall-clock and monotonic time.
    pub fn now(&self) -> Now {
        Now { wall: WallTime(now_ms()), mono: self.mono() }
    }

    /// Returns the monotonic time.
    #[expect(clippy::disallowed_methods, reason = "this type is the sanctioned reader of the system clock")]
    pub fn mono(&self) -> MonoTime {
        MonoTime(self.start.elapsed().as_nanos() as u64)
    }

    /// Converts a monotonic time to an `Instant`, for timers.
    pub fn instant(&self, at: MonoTime) -> Instant {
        self.start + std::time::Duration::from_nanos(at.0)
    }
}

//! Simulated time: a wall clock that can jump, and a monotonic clock.

use base::time::{MonoTime, Now, WallTime};

/// The wall clock at the start of a run: 2026-01-01.
const BEGIN_MS: i64 = 1_767_225_600_000;

/// Both clocks of the simulated machine, which the clients share.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    mono_ns: u64,
    /// The sum of the wall clock's jumps.
    skew_ms: i64,
}

impl Clock {
    /// Creates the clock at the start of a run.
    pub fn new() -> Self {
        Self { mono_ns: 1_000_000_000, skew_ms: 0 }
    }

    /// Returns the current time.
    pub fn now(&self) -> Now {
        let passed_ms = (self.mono_ns / 1_000_000) as i64;
        Now { wall: WallTime(BEGIN_MS + passed_ms + self.skew_ms), mono: MonoTime(self.mono_ns) }
    }

    /// Advances the time by `ns` nanoseconds.
    pub fn pass_ns(&mut self, ns: u64) {
        self.mono_ns += ns;
    }

    /// Advances the time to `at`, unless that is in the past.
    pub fn pass_until(&mut self, at: MonoTime) {
        self.mono_ns = self.mono_ns.max(at.0);
    }

    /// Steps the wall clock. Its skew is limited to ten minutes.
    pub fn jump_ms(&mut self, by_ms: i64) {
        const FURTHEST_MS: i64 = 600_000;
        self.skew_ms = (self.skew_ms + by_ms).clamp(-FURTHEST_MS, FURTHEST_MS);
    }
}

impl Default for Clock {
    fn default() -> Self {
        Self::new()
    }
}

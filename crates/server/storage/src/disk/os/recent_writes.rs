//! Remembers where a file was just written. That part of the file is in the page cache, so a fetch need not ask the
//! kernel whether it is.

use std::sync::atomic::{AtomicU64, Ordering};

use base::time::MonoTime;

/// A write starts a new window of recent writes if the current window is this old.
const WINDOW_MS: i64 = 1_000;
/// A write also starts a new window if it lies this far beyond the start of the current window.
const WINDOW_BYTES: u64 = 16 << 20;

/// The current window of recent writes. A wrong answer costs only time, so the two fields need no lock.
#[derive(Default)]
pub(super) struct RecentWrites {
    /// The file position at which the window starts.
    from: AtomicU64,
    /// The [`MonoTime`] at which the window stops counting as recent.
    until: AtomicU64,
}

impl RecentWrites {
    pub(super) fn record(&self, position: u64, now: MonoTime) {
        let from = self.from.load(Ordering::Relaxed);
        let is_old = self.until.load(Ordering::Relaxed) <= now.plus_ms(WINDOW_MS).0;
        if is_old || !(from..from + WINDOW_BYTES).contains(&position) {
            self.from.store(position, Ordering::Relaxed);
            self.until.store(now.plus_ms(2 * WINDOW_MS).0, Ordering::Release);
        }
    }

    pub(super) fn contains(&self, position: u64, now: MonoTime) -> bool {
        now.0 < self.until.load(Ordering::Acquire) && position >= self.from.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_seconds_and_megabytes_are_recent() {
        let (recent, at) = (RecentWrites::default(), |ms| MonoTime(0).plus_ms(ms));
        assert!(!recent.contains(0, at(0)));
        recent.record(100, at(0));
        recent.record(200, at(500));
        assert!(recent.contains(100, at(1_900)) && !recent.contains(99, at(600)));
        assert!(!recent.contains(200, at(2_000)));
        recent.record(300, at(5_000));
        assert!(recent.contains(300, at(5_000)) && !recent.contains(200, at(5_000)));
        recent.record(300 + WINDOW_BYTES, at(5_001));
        assert!(!recent.contains(300, at(5_001)));
    }
}

//! Remembers where a file was just written. That part is in the page cache, so a fetch need not ask the kernel.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

/// A write starts a new window if the current one is this old, or this long.
const WINDOW_MS: u64 = 1_000;
const WINDOW_BYTES: u64 = 16 << 20;

static START: LazyLock<Instant> = LazyLock::new(Instant::now);

/// The start of the current window. A wrong answer costs only time, so the two fields need no lock.
#[derive(Default)]
pub(super) struct RecentWrites {
    from: AtomicU64,
    /// When it stops counting as recent, in ms since [`START`].
    until_ms: AtomicU64,
}

impl RecentWrites {
    pub(super) fn record(&self, position: u64, now: Instant) {
        let (from, now_ms) = (self.from.load(Ordering::Relaxed), millis(now));
        let is_old = self.until_ms.load(Ordering::Relaxed) <= now_ms + WINDOW_MS;
        if is_old || !(from..from + WINDOW_BYTES).contains(&position) {
            self.from.store(position, Ordering::Relaxed);
            self.until_ms.store(now_ms + 2 * WINDOW_MS, Ordering::Release);
        }
    }

    pub(super) fn contains(&self, position: u64, now: Instant) -> bool {
        millis(now) < self.until_ms.load(Ordering::Acquire) && position >= self.from.load(Ordering::Relaxed)
    }
}

fn millis(now: Instant) -> u64 {
    now.saturating_duration_since(*START).as_millis() as u64
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn only_the_last_seconds_and_megabytes_are_recent() {
        let (recent, at) = (RecentWrites::default(), |ms| *START + Duration::from_millis(ms));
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

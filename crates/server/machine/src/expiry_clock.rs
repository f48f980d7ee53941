//! The time by which a coordinator's periodic scan expires its state.

use base::time::{Now, WallTime};

/// The wall clock may gain this much on the monotonic clock from one scan to the next.
const TOLERANCE_MS: i64 = 10_000;

/// Keeps a forward jump of the wall clock from expiring state at once: the jump takes effect only at the second scan
/// that sees it.
#[derive(Debug, Default)]
pub struct ExpiryClock {
    /// The unadjusted time of the previous scan.
    last: Option<Now>,
}

impl ExpiryClock {
    /// Returns the time by which this scan expires state. Call this also when the first scan is scheduled.
    pub fn read(&mut self, now: Now) -> Now {
        let Some(last) = self.last.replace(now) else { return now };
        let elapsed_ms = now.mono.since(last.mono).as_millis() as i64;
        Now { wall: WallTime(now.wall.0.min(last.wall.0 + elapsed_ms + TOLERANCE_MS)), ..now }
    }
}

#[cfg(test)]
mod tests {
    use base::time::MonoTime;

    use super::*;

    #[test]
    fn a_jump_counts_only_if_two_scans_see_it() {
        let mut clock = ExpiryClock::default();
        let mut minute = 0;
        let leads = [0, 9_000_000, 0, 9_000_000, 9_000_000].map(|jump_ms| {
            minute += 60_000;
            clock.read(Now { mono: MonoTime(0).plus_ms(minute), wall: WallTime(minute + jump_ms) }).wall.0
                - minute
        });
        assert_eq!(leads, [0, TOLERANCE_MS, 0, TOLERANCE_MS, 9_000_000]);
    }
}

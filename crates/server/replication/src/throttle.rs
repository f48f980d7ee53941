//! A byte rate limiter, used for replication throttling (KIP-73), the log cleaner, log directory moves,
//! tiered storage and the scrubber. Each transfer incurs a debt, which is paid off at the configured rate.
//!
//! Invariant: the throttle allows a transfer only when all bytes recorded by [`Throttle::take`] are paid off.
//! Passing no rate to [`Throttle::set_rate`] or [`Throttle::next_check`] cancels the debt.
//! `the_debt_is_paid_off_before_the_next_transfer` tests the arithmetic.
//!
//! This limits the average rate, not bursts:
//! - An allowed transfer may have any size.
//! - Most callers record a transfer only after it has completed, so several can start together.
//! - A replica fetcher sends its first fetch of a partition regardless of the debt. That happens whenever it
//!   adds the partition again, such as in a new leader epoch.
//!
//! The callers decide which transfers count. Replication to an in-sync follower does not.

use base::time::{MonoTime, Now};

/// The longest wait that [`Throttle::next_check`] returns.
const CHECK_INTERVAL_MS: i64 = 200;

/// A byte rate limiter.
#[derive(Clone, Copy, Debug, Default)]
pub struct Throttle {
    /// When the debt is paid off.
    paid_at: MonoTime,
    /// The rate at which `paid_at` was computed, in bytes per second.
    rate: i64,
}

impl Throttle {
    /// Records a transfer of `bytes`, at a limit of `rate` bytes per second.
    pub fn take(&mut self, bytes: usize, rate: i64, now: Now) {
        self.set_rate(Some(rate), now);
        let ns = (bytes as u128 * 1_000_000_000).div_ceil(self.rate as u128);
        self.paid_at.0 = self.paid_at.0.saturating_add(u64::try_from(ns).unwrap_or(u64::MAX));
    }

    /// Applies a rate to the bytes that are not paid off yet. Without a rate nothing is owed.
    pub fn set_rate(&mut self, rate: Option<i64>, now: Now) {
        let Some(rate) = rate.map(|rate| rate.max(1)) else {
            *self = Self::default();
            return;
        };

        let left_ns = self.paid_at.since(now.mono).as_nanos() * self.rate as u128 / rate as u128;
        self.paid_at = MonoTime(now.mono.0.saturating_add(u64::try_from(left_ns).unwrap_or(u64::MAX)));
        self.rate = rate;
    }

    /// Returns when to check again at the current `rate`, or `None` if a transfer may start now. The wait is
    /// capped, so that a changed rate applies promptly.
    pub fn next_check(&mut self, rate: Option<i64>, now: Now) -> Option<MonoTime> {
        self.set_rate(rate, now);
        self.until(now).map(|until| until.min(now.mono.plus_ms(CHECK_INTERVAL_MS)))
    }

    /// Returns when the next transfer may start, or `None` if it may start now.
    pub fn until(&self, now: Now) -> Option<MonoTime> {
        Some(self.paid_at).filter(|at| *at > now.mono)
    }
}

#[cfg(test)]
mod tests {
    use base::time::WallTime;

    use super::*;

    #[test]
    fn the_debt_is_paid_off_before_the_next_transfer() {
        let at = |ms| Now { mono: MonoTime(0).plus_ms(ms), wall: WallTime(0) };
        let mut throttle = Throttle::default();
        assert_eq!(throttle.until(at(0)), None);
        throttle.take(500, 1000, at(100));
        throttle.take(500, 1000, at(100));
        assert_eq!(throttle.until(at(1099)), Some(at(1100).mono));
        assert_eq!(throttle.until(at(1100)), None);
    }

    #[test]
    fn small_steps_take_their_exact_time_and_a_new_rate_applies_to_the_rest() {
        let (mut throttle, now) = (Throttle::default(), Now::default());
        (0..10_000).for_each(|_| throttle.take(100, 1_000_000, now));
        assert_eq!(throttle.until(now), Some(now.mono.plus_ms(1000)));
        assert_eq!(throttle.next_check(Some(100_000_000), now), Some(now.mono.plus_ms(10)));
        assert_eq!(throttle.next_check(Some(1), now), Some(now.mono.plus_ms(CHECK_INTERVAL_MS)));
        assert_eq!(throttle.next_check(None, now), None);
    }
}

//! A periodic timer.

use base::time::{MonoTime, Now};

/// The schedule of a periodic task.
pub(crate) struct PeriodicTimer {
    next: MonoTime,
    interval_ms: i64,
}

impl PeriodicTimer {
    /// Returns a timer that fires after `first_ms` and then every `interval_ms`. With an interval of 0 it
    /// fires once, as in Apache Kafka.
    pub(crate) fn new(now: Now, first_ms: i64, interval_ms: i64) -> Self {
        Self { next: now.mono.plus_ms(first_ms), interval_ms }
    }

    /// Returns whether the timer has fired. If so, the next interval starts now.
    pub(crate) fn is_due(&mut self, now: Now) -> bool {
        let is_due = self.next <= now.mono;
        if is_due {
            self.next =
                if self.interval_ms > 0 { now.mono.plus_ms(self.interval_ms) } else { MonoTime(u64::MAX) };
        }
        is_due
    }

    /// Returns when the timer fires next.
    pub(crate) fn next(&self) -> MonoTime {
        self.next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timer_without_an_interval_fires_once() {
        let at = |ms: u64| Now { mono: MonoTime(ms * 1_000_000), ..Now::default() };
        let check = |interval_ms, expect: &[u64]| {
            let mut every = PeriodicTimer::new(at(0), 30, interval_ms);
            let due: Vec<u64> = (0..100).filter(|ms| every.is_due(at(*ms))).collect();
            assert_eq!(due, expect, "{interval_ms}");
        };
        check(0, &[30]);
        check(50, &[30, 80]);
    }
}

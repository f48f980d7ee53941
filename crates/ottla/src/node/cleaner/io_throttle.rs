//! `log.cleaner.io.max.bytes.per.second`, for all threads together. A new rate applies to the compaction in progress.

use std::time::Duration;

use storage::compaction::Throttler;

use super::Cleaner;

/// Shorter throttle delays are accumulated instead of slept.
const WAIT_MIN: Duration = Duration::from_millis(20);

/// Throttles the I/O of one cleaner thread.
pub(super) struct Throttled<'a>(pub(super) &'a Cleaner);

impl Throttler for Throttled<'_> {
    fn throttle(&mut self, mut bytes: usize) -> bool {
        let Cleaner { broker, waker, clock, throttle, .. } = self.0;
        loop {
            let rate = broker.config().log_cleaner_io_max_bytes_per_second.ceil() as i64;
            let rate = Some(rate).filter(|rate| (1..i64::MAX).contains(rate));
            let now = clock.now();

            let mut throttle = throttle.lock();
            if let Some(rate) = rate {
                throttle.take(std::mem::take(&mut bytes), rate, now);
            }
            let wait = throttle.next_check(rate, now).map(|at| at.since(now.mono));
            drop(throttle);

            // After a full pause the rate is read again. The bytes are charged only once.
            if wait.is_none_or(|wait| wait < WAIT_MIN || !waker.pause(wait)) {
                return !waker.is_stopping();
            }
        }
    }
}

//! Exponential backoff with an upper bound and 20% jitter (KIP-580).

use std::time::Duration;

use fastrand::Rng;

use crate::random::new_rng;

/// The backoff state of one series of attempts.
#[derive(Clone, Debug)]
pub(crate) struct Backoff {
    first: Duration,
    max: Duration,
    failures: u32,
    rng: Rng,
}

impl Backoff {
    pub(crate) fn new(first: Duration, max: Duration) -> Self {
        Self { first, max, failures: 0, rng: new_rng() }
    }

    /// Records a failure and returns the time to wait before the next attempt.
    pub(crate) fn next(&mut self) -> Duration {
        let wait = self.first.saturating_mul(1 << self.failures.min(20)).min(self.max);
        self.failures += 1;

        // The factor is from 0.8 to 1.2, as in Kafka.
        let jitter = 0.8 + 0.4 * self.rng.f64();
        wait.mul_f64(jitter)
    }

    /// Returns to the initial backoff after a success.
    pub(crate) fn reset(&mut self) {
        self.failures = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_double_up_to_the_maximum() {
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));
        for expect in [100, 200, 400, 800, 1000, 1000] {
            let wait = backoff.next().as_millis();
            assert!((expect * 8 / 10..=expect * 12 / 10).contains(&wait), "{wait} is not near {expect}");
        }
        backoff.reset();
        assert!(backoff.next() <= Duration::from_millis(120));
    }
}

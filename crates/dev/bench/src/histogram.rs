//! A histogram of latencies: `hdrhistogram` with [`Duration`] as its unit.
//!
//! A percentile is accurate to 0.8 % from a nanosecond to an hour. Invariant: recording a value does not allocate.

use std::time::Duration;

/// Two decimal digits need 128 buckets per power of two, which is 36 KiB in all.
const SIGNIFICANT_DIGITS: u8 = 2;
/// About 73 minutes. Longer latencies are clamped to this value.
const NANOS_MAX: u64 = (1 << 42) - 1;

/// A histogram of latencies.
#[derive(Clone)]
pub struct Histogram {
    nanos: hdrhistogram::Histogram<u64>,
    /// The exact maximum. The buckets know only a rounded one.
    longest: Duration,
}

impl Default for Histogram {
    fn default() -> Self {
        let nanos = hdrhistogram::Histogram::new_with_max(NANOS_MAX, SIGNIFICANT_DIGITS);
        Self { nanos: nanos.expect("the bounds are valid"), longest: Duration::ZERO }
    }
}

impl Histogram {
    /// Records one latency.
    pub fn note(&mut self, latency: Duration) {
        self.nanos.saturating_record(latency.as_nanos() as u64);
        self.longest = self.longest.max(latency);
    }

    /// Adds the latencies of another histogram.
    pub(crate) fn merge(&mut self, other: &Self) {
        self.nanos.add(&other.nanos).expect("all histograms have the same bounds");
        self.longest = self.longest.max(other.longest);
    }

    /// Returns the number of recorded latencies.
    pub fn count(&self) -> u64 {
        self.nanos.len()
    }

    /// Returns the exact maximum.
    pub fn longest(&self) -> Duration {
        self.longest
    }

    /// Returns the percentile `percent` (0 to 100), or zero if the histogram is empty.
    pub fn percentile(&self, percent: f64) -> Duration {
        assert!((0.0..=100.0).contains(&percent));
        Duration::from_nanos(self.nanos.value_at_percentile(percent)).min(self.longest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_value_lies_in_the_bucket_that_ends_next_above_it() {
        let mut values: Vec<u64> = (0..1000).collect();
        values.extend((7..42).flat_map(|bit| [(1 << bit) - 1, 1 << bit, (1 << bit) + 1]));
        let mut histogram = Histogram::default();
        for value in values {
            let upper_end = histogram.nanos.highest_equivalent(value);
            assert!(value <= upper_end, "{value}");
            assert!(upper_end - value <= value / 128, "{value}");
        }
        histogram.note(Duration::from_nanos(u64::MAX));
        assert_eq!(histogram.nanos.max(), NANOS_MAX);
    }

    #[test]
    fn percentiles_are_ranks() {
        let check = |micros: &[u64], percent: f64, expect: u64| {
            let mut histogram = Histogram::default();
            micros.iter().for_each(|micros| histogram.note(Duration::from_micros(*micros)));
            let found = histogram.percentile(percent).as_nanos() as f64 / 1000.0;
            assert!((found - expect as f64).abs() <= expect as f64 / 100.0, "{micros:?} {percent}: {found}");
        };
        let hundred: Vec<u64> = (1..=100).collect();
        check(&[], 50.0, 0);
        check(&[7], 0.0, 7);
        check(&[7], 99.9, 7);
        check(&hundred, 50.0, 50);
        check(&hundred, 99.0, 99);
        check(&hundred, 99.9, 100);
        check(&[1, 1, 1, 900_000_000], 75.0, 1);
        check(&[1, 1, 1, 900_000_000], 76.0, 900_000_000);
    }
}

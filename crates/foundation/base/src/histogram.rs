//! A histogram of durations that threads fill without a lock.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// The first bucket ends at 2^16 ns, about 66 µs. Each further bucket ends at twice the previous bound, up to 34 s,
/// and the last one is unbounded.
const FIRST_BUCKET_BITS: u32 = 16;
const BUCKETS: usize = 21;

/// Counts durations in buckets of doubling width.
#[derive(Debug, Default)]
pub struct Histogram {
    /// The sum of all recorded durations.
    nanoseconds: AtomicU64,
    buckets: [AtomicU64; BUCKETS],
}

impl Histogram {
    /// Counts one duration.
    #[inline]
    pub fn record(&self, nanoseconds: u64) {
        let bucket = (u64::BITS - (nanoseconds >> FIRST_BUCKET_BITS).leading_zeros()) as usize;
        self.buckets[bucket.min(BUCKETS - 1)].fetch_add(1, Relaxed);
        self.nanoseconds.fetch_add(nanoseconds, Relaxed);
    }

    /// Returns the sum of all durations, in seconds.
    pub fn sum(&self) -> f64 {
        self.nanoseconds.load(Relaxed) as f64 / 1e9
    }

    /// Returns the upper bound of each bucket in seconds, and its non-cumulative count. The last bound is infinite.
    pub fn buckets(&self) -> Vec<(f64, u64)> {
        let bound = |bucket: usize| match bucket + 1 {
            BUCKETS => f64::INFINITY,
            _ => (1_u64 << (FIRST_BUCKET_BITS as usize + bucket)) as f64 / 1e9,
        };
        self.buckets.iter().enumerate().map(|(bucket, count)| (bound(bucket), count.load(Relaxed))).collect()
    }
}

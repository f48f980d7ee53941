//! Decides how much of a replica's active segment is preallocated: what it will write in the next seconds at its recent
//! rate. A quiet partition reserves nothing.

use base::time::{MonoTime, Now};

use super::HostedReplica;
use crate::log_dirs::Reservation;

/// The rate is measured over at least this many bytes. It is also the smallest preallocation.
const SAMPLE_BYTES: u64 = 4 << 20;
/// How far ahead blocks are allocated.
const AHEAD_MS: u64 = 8000;
/// Blocks that are unused after this long are released.
const LIFETIME_MS: i64 = 30_000;
/// A preallocation is at most this many times the sampled bytes, so that a short burst reserves little.
const GROWTH_MAX: u64 = 8;
/// More is allocated when this much is left.
const LOW_BYTES: u64 = 1 << 20;

pub(super) struct Preallocation {
    sample: Sample,
    /// The share of the directory's budget, and when it ends.
    reservation: Option<(Reservation, MonoTime)>,
    /// The next attempt after a failure, or after the budget was used up.
    paused_until: MonoTime,
}

/// The start of the measurement of a log's rate.
#[derive(Clone, Copy)]
struct Sample {
    appended_bytes: u64,
    at: MonoTime,
}

impl Sample {
    /// Returns the bytes to preallocate for the rate since this sample; 0 if it is too low.
    fn wanted_bytes(self, later: Self) -> u64 {
        let bytes = later.appended_bytes.saturating_sub(self.appended_bytes);
        let elapsed_ms = later.at.since(self.at).as_millis().max(1) as u64;
        let wanted = (bytes.saturating_mul(AHEAD_MS) / elapsed_ms).min(bytes.saturating_mul(GROWTH_MAX));
        if wanted < SAMPLE_BYTES { 0 } else { wanted }
    }
}

impl Preallocation {
    pub(super) fn new(now: Now) -> Self {
        Self { sample: Sample { appended_bytes: 0, at: now.mono }, reservation: None, paused_until: now.mono }
    }

    pub(super) fn expires_at(&self) -> Option<MonoTime> {
        self.reservation.as_ref().map(|(_, at)| *at)
    }
}

impl HostedReplica {
    /// Returns whether [`Self::adjust_preallocation`] has blocks to allocate or to release. A rate that is too low only
    /// starts the next measurement.
    pub(in crate::shard) fn must_adjust_preallocation(&mut self, now: Now) -> bool {
        self.must_release_preallocation(now) || self.wanted_preallocation(now) > 0
    }

    pub(in crate::shard) fn adjust_preallocation(&mut self, now: Now) {
        if self.has_blocks_to_release(now) {
            self.log.release_preallocation();
            self.preallocation.reservation = None;
        }

        let wanted = self.wanted_preallocation(now).min(self.log.preallocatable_bytes());
        if wanted == 0 {
            return;
        }

        self.preallocation.sample = self.sample(now);
        // The earlier blocks are nearly used up, and no longer count against the budget.
        self.preallocation.reservation = None;
        let expires_at = now.mono.plus_ms(LIFETIME_MS);
        match self.dir.reserve(SAMPLE_BYTES..=wanted) {
            Some(reservation) if self.log.preallocate(reservation.bytes()) => {
                self.preallocation.reservation = Some((reservation, expires_at));
            }
            _ => {
                self.log.release_preallocation();
                self.preallocation.paused_until = expires_at;
            }
        }
    }

    /// Returns whether preallocated blocks must be released. On a full disk, this includes the blocks that the file
    /// system has preallocated unasked.
    pub(super) fn has_blocks_to_release(&self, now: Now) -> bool {
        self.must_release_preallocation(now) || (self.dir.is_full() && self.log.may_have_unused_blocks())
    }

    fn must_release_preallocation(&self, now: Now) -> bool {
        self.preallocation.expires_at().is_some_and(|at| at <= now.mono || self.dir.is_full())
    }

    fn wanted_preallocation(&mut self, now: Now) -> u64 {
        let sample = self.sample(now);
        // The difference is absolute, because a log that has moved to another directory counts from 0 again.
        let is_measured =
            sample.appended_bytes.abs_diff(self.preallocation.sample.appended_bytes) >= SAMPLE_BYTES;
        if !is_measured
            || now.mono < self.preallocation.paused_until
            || self.log.preallocated_bytes() > LOW_BYTES
            || self.log.preallocatable_bytes() < SAMPLE_BYTES
        {
            return 0;
        }

        let wanted = self.preallocation.sample.wanted_bytes(sample);
        if wanted == 0 {
            self.preallocation.sample = sample;
        }
        wanted
    }

    fn sample(&self, now: Now) -> Sample {
        Sample { appended_bytes: self.log.appended_bytes(), at: now.mono }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_preallocation_follows_the_rate() {
        let wanted_mib = |mib: u64, ms: i64| {
            let first = Sample { appended_bytes: 7, at: MonoTime(0) };
            first.wanted_bytes(Sample { appended_bytes: 7 + (mib << 20), at: first.at.plus_ms(ms) }) >> 20
        };
        assert_eq!(wanted_mib(4, 8001), 0, "below 0.5 MiB a second");
        assert_eq!(wanted_mib(4, 4000), 8);
        assert_eq!(wanted_mib(1000, 4000), 2000);
        assert_eq!(wanted_mib(4, 0), 32, "a short burst");
    }
}

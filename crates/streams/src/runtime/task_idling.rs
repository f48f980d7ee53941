//! Decides whether the oldest buffered record may be processed while other inputs are empty. This module does no I/O.
//!
//! Invariant: a record waits indefinitely only for a backlog, so an idle partition or a wrong timestamp cannot stall a task.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// How long a replayed record waits for the records of other partitions. A producer that replays history sends each
/// partition's batch separately.
const REPLAY_DELAY: Duration = Duration::from_millis(250);
/// A record that is this many milliseconds old counts as replayed.
const REPLAY_AGE_MS: i64 = 1000;
/// The longest wait for older records of an upstream stage that has no backlog.
const UPSTREAM_TIMEOUT: Duration = Duration::from_secs(10);
/// A stage has a backlog if a record has waited this long.
pub(super) const BACKLOG_AGE: Duration = Duration::from_secs(5);

/// When the unprocessed records of an input were first known to exist: end offsets, ascending.
#[derive(Debug, Default)]
pub(super) struct Arrivals(VecDeque<(i64, Instant)>);

impl Arrivals {
    /// Notes the input's current end offset. Observations within 10 ms share an entry.
    pub(super) fn observe(&mut self, end: i64, now: Instant) {
        match self.0.back_mut() {
            Some((last, at)) if end <= *last || now - *at < Duration::from_millis(10) => {
                *last = end.max(*last)
            }
            _ => self.0.push_back((end, now)),
        }
    }

    /// Returns how long the record at `offset` has waited, and forgets earlier records.
    pub(super) fn waited(&mut self, offset: i64, now: Instant) -> Duration {
        while self.0.pop_front_if(|(end, _)| *end <= offset).is_some() {}
        self.0.front().map_or(Duration::ZERO, |(_, at)| now - *at)
    }
}

/// What the empty inputs of some tasks may still deliver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Gate {
    /// Records exist that are not fetched yet.
    Lagging,
    /// This thread may send records from this timestamp on, and a producer at any time.
    Watermark(i64),
    /// No input is empty.
    Open,
}

/// What a stage waits for during one turn.
#[derive(Clone, Copy, Debug)]
pub(super) struct Policy {
    /// `max.task.idle.ms`; `None` never waits.
    pub(super) idle: Option<Duration>,
    /// Whether replayed records wait for [`REPLAY_DELAY`].
    pub(super) delays_replays: bool,
    pub(super) since_upstream_backlog: Duration,
    pub(super) now_ms: i64,
}

impl Policy {
    /// Returns whether a record may be processed now. `waited` returns how long the record has been available.
    pub(super) fn admits(&self, gate: Gate, timestamp: i64, waited: impl FnOnce() -> Duration) -> bool {
        match (self.idle, gate) {
            (None, _) | (_, Gate::Open) => true,
            (_, Gate::Lagging) => false,
            (Some(idle), Gate::Watermark(watermark)) => {
                let waited = waited();
                let is_replayed = self.delays_replays && timestamp < self.now_ms - REPLAY_AGE_MS;
                waited >= idle
                    && (!is_replayed || waited >= REPLAY_DELAY)
                    && (timestamp <= watermark || waited.min(self.since_upstream_backlog) >= UPSTREAM_TIMEOUT)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_backlog_blocks_indefinitely() {
        let live = Policy {
            idle: Some(Duration::ZERO),
            delays_replays: true,
            since_upstream_backlog: Duration::MAX,
            now_ms: 50_000,
        };
        let behind = Policy { since_upstream_backlog: Duration::ZERO, ..live };
        let idle = Gate::Watermark(i64::MAX);
        for (policy, gate, timestamp, waited_ms, expected) in [
            (live, idle, 50_000, 0, true),
            (live, idle, 7, 0, false),
            (live, idle, 7, 250, true),
            (live, Gate::Open, 7, 0, true),
            (live, Gate::Watermark(6), 7, 9_000, false),
            (live, Gate::Watermark(6), 7, 10_000, true),
            (behind, Gate::Watermark(6), 7, 99_000, false),
            (live, Gate::Lagging, 7, 99_000, false),
            (Policy { idle: None, ..live }, Gate::Lagging, 7, 0, true),
        ] {
            assert_eq!(
                policy.admits(gate, timestamp, || Duration::from_millis(waited_ms)),
                expected,
                "{gate:?} {timestamp} {waited_ms}"
            );
        }
    }

    #[test]
    fn a_backlog_waits_once() {
        let (mut arrivals, start, second) = (Arrivals::default(), Instant::now(), Duration::from_secs(1));
        arrivals.observe(100, start);
        arrivals.observe(100, start + second);
        arrivals.observe(101, start + second);
        assert_eq!(
            [0, 99, 100].map(|offset| arrivals.waited(offset, start + 3 * second).as_secs()),
            [3, 3, 2]
        );
    }
}

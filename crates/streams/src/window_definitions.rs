//! Window definitions for aggregations and joins.
//!
//! The grace period is zero unless set. Records that arrive after it are dropped and counted.

use std::time::Duration;

/// A span of time, in milliseconds since the epoch. The end is exclusive for tumbling and hopping windows, inclusive for sliding
/// and session windows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Window {
    /// The start timestamp, inclusive.
    pub start: i64,
    /// The end timestamp; inclusive or exclusive depending on the window type.
    pub end: i64,
}

/// A key in one of its windows.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Windowed<K> {
    /// The key.
    pub key: K,
    /// The window.
    pub window: Window,
}

pub(crate) fn ms(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX / 4)
}

/// Windows of one size, aligned to the epoch: tumbling, or hopping when they advance by less than their size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeWindows {
    pub(crate) size: i64,
    pub(crate) advance: i64,
    pub(crate) grace: i64,
}

impl TimeWindows {
    /// Creates tumbling windows with no grace period.
    pub fn of_size(size: Duration) -> Self {
        Self { size: ms(size).max(1), advance: ms(size).max(1), grace: 0 }
    }

    /// Makes the windows hopping: one starts every `advance`, which is capped at the size.
    pub fn advance_by(mut self, advance: Duration) -> Self {
        self.advance = ms(advance).clamp(1, self.size);
        self
    }

    /// Sets the grace period, during which out-of-order records are still accepted.
    pub fn grace(mut self, grace: Duration) -> Self {
        self.grace = ms(grace);
        self
    }

    /// Returns the windows that contain a timestamp, oldest first.
    pub fn windows_for(&self, timestamp: i64) -> impl Iterator<Item = Window> + use<> {
        let Self { size, advance, .. } = *self;
        let mut start = (timestamp.saturating_sub(size) + advance).max(0) / advance * advance;
        std::iter::from_fn(move || {
            let window = Window { start, end: start.saturating_add(size) };
            start = start.saturating_add(advance);
            (window.start <= timestamp).then_some(window)
        })
    }
}

/// Sliding windows: one per distinct set of records within the time difference. Both bounds are inclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlidingWindows {
    pub(crate) difference: i64,
    pub(crate) grace: i64,
}

impl SlidingWindows {
    /// Creates sliding windows with this maximum time difference and no grace period.
    pub fn of_time_difference(difference: Duration) -> Self {
        Self { difference: ms(difference), grace: 0 }
    }

    /// Sets the grace period, during which out-of-order records are still accepted.
    pub fn grace(mut self, grace: Duration) -> Self {
        self.grace = ms(grace);
        self
    }
}

/// Session windows: a session ends when its key has no records for the inactivity gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionWindows {
    pub(crate) gap: i64,
    pub(crate) grace: i64,
}

impl SessionWindows {
    /// Creates session windows with this inactivity gap and no grace period.
    pub fn of_inactivity_gap(gap: Duration) -> Self {
        Self { gap: ms(gap).max(1), grace: 0 }
    }

    /// Sets the grace period, during which out-of-order records are still accepted.
    pub fn grace(mut self, grace: Duration) -> Self {
        self.grace = ms(grace);
        self
    }
}

/// The maximum time difference between records in a stream-stream join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JoinWindows {
    pub(crate) before: i64,
    pub(crate) after: i64,
    pub(crate) grace: i64,
    pub(crate) eager: bool,
}

impl JoinWindows {
    /// Creates a symmetric join window with no grace period.
    pub fn of_time_difference(difference: Duration) -> Self {
        Self { before: ms(difference), after: ms(difference), grace: 0, eager: false }
    }

    /// Sets how much older than the left record the right record may be.
    pub fn before(mut self, before: Duration) -> Self {
        self.before = ms(before);
        self
    }

    /// Sets how much newer than the left record the right record may be.
    pub fn after(mut self, after: Duration) -> Self {
        self.after = ms(after);
        self
    }

    /// Sets the grace period, during which out-of-order records are still accepted.
    pub fn grace(mut self, grace: Duration) -> Self {
        self.grace = ms(grace);
        self
    }

    /// Makes left and outer joins emit an unmatched record immediately, and again for each later match. This
    /// is the behaviour of Kafka Streams' deprecated `JoinWindows.of`, and of SQL without GRACE PERIOD.
    pub fn eager(mut self) -> Self {
        self.eager = true;
        self
    }

    pub(crate) fn size(&self) -> i64 {
        self.before.saturating_add(self.after)
    }
}

/// When a windowed aggregation emits results.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum EmitStrategy {
    /// On every update of a window.
    #[default]
    OnWindowUpdate,
    /// Once, when the window closes: after its end plus the grace period.
    OnWindowClose,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hopping_windows_overlap_and_none_begins_before_the_epoch() {
        let check = |size, advance, timestamp, expect: &[i64]| {
            let seconds = Duration::from_secs;
            let windows = TimeWindows::of_size(seconds(size)).advance_by(seconds(advance));
            let starts: Vec<_> = windows.windows_for(timestamp).map(|window| window.start / 1000).collect();
            assert_eq!(starts, expect, "{size} {advance} {timestamp}");
        };
        check(10, 10, 9999, &[0]);
        check(10, 10, 10_000, &[10]);
        check(10, 5, 12_000, &[5, 10]);
        check(10, 5, 2000, &[0]);
        check(10, 3, 11_000, &[3, 6, 9]);
    }
}

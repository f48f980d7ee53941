//! Log cleaner metrics, under Kafka's names (`kafka.log:type=LogCleaner` and `LogCleanerManager`).

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use base::sync::{Mutex, MutexGuard};
use base::time::{MonoTime, Now};
use storage::compaction::{CleanStats, Cleanable};

/// The log cleaner's values on the metrics page.
#[derive(Default)]
pub struct CleanerMetrics(Mutex<Values>);

#[derive(Default)]
struct Values {
    max_dirty_ratio: f64,
    max_compaction_delay_ms: i64,
    last_scan: Option<MonoTime>,
    /// The last round of each thread.
    rounds: BTreeMap<usize, Round>,
    uncleanable: BTreeMap<PathBuf, i64>,
    cleaned_logs: u64,
}

/// A completed cleaning round.
#[derive(Clone, Copy)]
pub(super) struct Round {
    pub(super) stats: CleanStats,
    pub(super) time: Duration,
}

impl CleanerMetrics {
    /// `max-dirty-percent`: the dirty ratio of the dirtiest log at the last scan.
    pub fn max_dirty_percent(&self) -> i64 {
        (self.lock().max_dirty_ratio * 100.0) as i64
    }

    /// `cleaner-recopy-percent`: bytes written ÷ bytes read of the last rounds.
    pub fn recopy_percent(&self) -> i64 {
        let values = self.lock();
        let sum = |bytes: fn(&CleanStats) -> u64| -> u64 {
            values.rounds.values().map(|round| bytes(&round.stats)).sum()
        };
        (100.0 * sum(|stats| stats.bytes_written) as f64 / sum(|stats| stats.bytes_read).max(1) as f64) as i64
    }

    /// `max-clean-time-secs`: how long the longest of the last rounds took.
    pub fn max_clean_time_secs(&self) -> i64 {
        self.lock().rounds.values().map(|round| round.time.as_secs() as i64).max().unwrap_or(0)
    }

    /// `max-buffer-utilization-percent`: the highest utilization of the offset map.
    pub fn max_buffer_utilization_percent(&self) -> i64 {
        let values = self.lock();
        let fullest = values.rounds.values().map(|round| round.stats.map_utilization).fold(0.0, f64::max);
        (fullest * 100.0) as i64
    }

    /// `max-compaction-delay-secs`: by how much a log has exceeded `max.compaction.lag.ms`, at most.
    pub fn max_compaction_delay_secs(&self) -> i64 {
        self.lock().max_compaction_delay_ms / 1000
    }

    /// `time-since-last-run-ms`: the time since the last scan for cleanable logs.
    pub fn time_since_last_run_ms(&self, now: Now) -> i64 {
        let last = self.lock().last_scan;
        last.map_or(0, |last| i64::try_from(now.mono.since(last).as_millis()).unwrap_or(i64::MAX))
    }

    /// `uncleanable-partitions-count` by log directory.
    pub fn uncleanable_partitions(&self) -> BTreeMap<PathBuf, i64> {
        self.lock().uncleanable.clone()
    }

    /// Returns the number of completed cleaning rounds.
    pub fn cleaned_logs(&self) -> u64 {
        self.lock().cleaned_logs
    }

    pub(super) fn record_scan<'a>(&self, logs: impl Iterator<Item = &'a Cleanable>, now: Now) {
        let (mut ratio, mut delay_ms) = (0.0f64, 0);
        for log in logs {
            ratio = ratio.max(log.dirty_ratio());
            delay_ms = delay_ms.max(log.delay_ms);
        }
        let mut values = self.lock();
        (values.max_dirty_ratio, values.max_compaction_delay_ms) = (ratio, delay_ms);
        values.last_scan = Some(now.mono);
    }

    pub(super) fn record_round(&self, thread: usize, round: Round) {
        let mut values = self.lock();
        values.rounds.insert(thread, round);
        values.cleaned_logs += 1;
    }

    pub(super) fn set_uncleanable<'a>(&self, dirs: impl Iterator<Item = &'a PathBuf>) {
        let mut values = self.lock();
        values.uncleanable.values_mut().for_each(|count| *count = 0);
        for dir in dirs {
            *values.uncleanable.entry(dir.clone()).or_default() += 1;
        }
    }

    fn lock(&self) -> MutexGuard<'_, Values> {
        self.0.lock()
    }
}

//! The statistics of a run of the groups world.

use std::fmt;
use std::ops::AddAssign;

/// The statistics of a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    /// Scheduler steps.
    pub steps: u64,
    /// Requests that reached a broker.
    pub asked: u64,
    /// Loads of the coordinator's log.
    pub lives: u64,
    /// Machine crashes.
    pub crashes: u64,
    /// Batches that were committed.
    pub appends: u64,
    /// Requests that failed because an append failed.
    pub failed: u64,
    /// Runs in which the log was compacted.
    pub compacted: u64,
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.steps += other.steps;
        self.asked += other.asked;
        self.lives += other.lives;
        self.crashes += other.crashes;
        self.appends += other.appends;
        self.failed += other.failed;
        self.compacted += other.compacted;
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { steps, asked, lives, crashes, appends, failed, compacted } = self;
        write!(
            f,
            "{steps} steps, {asked} requests, {lives} log loads, {crashes} crashes, {appends} appends, {failed} \
             requests failed by an append, {compacted} runs with compaction"
        )
    }
}

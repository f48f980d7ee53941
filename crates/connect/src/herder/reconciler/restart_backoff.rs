//! Schedules the restart of a failed connector or task, with exponential backoff from
//! `task.restart.delay.ms` up to `task.restart.delay.max.ms`.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use super::{Entry, Phase, TaskHistory, TaskSpec};
use crate::config::{Config, Properties};
use crate::connector_config;
use crate::error::{Error, Result};
use crate::worker::{RunningTask, now_ms};

const DELAY_MAX: &str = "task.restart.delay.max.ms";
/// An attempt that writes no record costs little, so by default the next follows soon after its cause has ended.
const CHEAP_DELAY_MAX: Duration = Duration::from_secs(30);

impl Entry<Arc<RunningTask>, TaskSpec> {
    /// Like [`Self::failed`]. It also records the failure in the task's history.
    pub(super) fn task_failed(
        &mut self,
        result: Result<()>,
        history: Option<&TaskHistory>,
    ) -> Option<String> {
        let has_written = matches!(&self.phase, Phase::Up(task, _) if task.metrics.records_written.load(Ordering::Relaxed) > 0);
        let cause = result.as_ref().err().map(Error::to_string);
        let trace = self.failed(result, &self.made_of.0.clone(), has_written);
        if let (Some(history), Some(cause)) = (history, cause) {
            let wait = self.again().map(|at| at.saturating_duration_since(Instant::now()));
            history.warnings.flow.fail(&cause, wait.map(|wait| now_ms() + wait.as_millis() as i64), now_ms());
        }
        trace
    }
}

impl<T, C> Entry<T, C> {
    pub(super) fn is_down(&self) -> bool {
        matches!(self.phase, Phase::Down(_))
    }

    pub(super) fn again(&self) -> Option<Instant> {
        if let Phase::Down(again) = self.phase { again } else { None }
    }

    /// Returns whether a scheduled restart is due.
    pub(super) fn is_due(&self) -> bool {
        self.again().is_some_and(|again| again <= Instant::now())
    }

    /// Records that it has stopped. After a failure, schedules the restart and returns the trace for its
    /// status.
    pub(super) fn failed(
        &mut self,
        result: Result<()>,
        connector: &Properties,
        has_written: bool,
    ) -> Option<String> {
        let Err(error) = result else {
            self.phase = Phase::Down(None);
            return None;
        };
        let values = Config::parse(&[connector_config::OTTLA], connector).unwrap_or_else(|_| {
            Config::parse(&[connector_config::OTTLA], &Properties::new()).expect("the defaults are valid")
        });
        let delay = values.millis("task.restart.delay.ms");
        let longest = values.millis(DELAY_MAX);
        if self.since.elapsed() > longest {
            self.failures = 0;
        }
        let mut wait = delay.saturating_mul(1 << self.failures.min(20)).min(longest);
        let cheap_max = CHEAP_DELAY_MAX.max(delay);
        if !has_written && !connector.contains_key(DELAY_MAX) && wait >= cheap_max {
            // Counting these would make the first restart after the next outage very late.
            wait = cheap_max;
        } else {
            self.failures += 1;
        }
        // Each attempt repeats the records since the last offset, such as a whole snapshot.
        let again = !delay.is_zero() && !error.recurs();
        self.phase = Phase::Down(again.then(|| Instant::now() + wait));
        Some(trace(&error))
    }
}

/// Formats a trace as tools expect it: the exception class, then the message.
fn trace(error: &Error) -> String {
    format!("{}: {error}\n", error.class())
}

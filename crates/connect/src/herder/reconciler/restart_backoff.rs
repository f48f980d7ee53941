//! Schedules the restart of a failed connector or task, with exponential backoff from
//! `task.restart.delay.ms` up to `task.restart.delay.max.ms`.

use std::time::Duration;

use net::clock::now_ms;
use tokio::time::Instant;

use super::{Entry, Phase};
use crate::config::{Config, Properties};
use crate::connector_config;
use crate::error::{Error, Result};
use crate::worker::TaskHealth;

const DELAY_MAX: &str = "task.restart.delay.max.ms";
/// After a run of this length, or of the longest delay if that is more, a failure counts as the first one again.
const STABLE_RUN: Duration = Duration::from_secs(300);

/// The restart delays that a connector's settings ask for.
struct Backoff {
    first: Duration,
    longest: Duration,
}

impl Backoff {
    fn of(connector: &Properties) -> Self {
        let values = Config::parse(&[connector_config::OTTLA], connector).unwrap_or_else(|_| {
            Config::parse(&[connector_config::OTTLA], &Properties::new()).expect("the defaults are valid")
        });
        let first = values.millis("task.restart.delay.ms");
        let longest = values.millis(DELAY_MAX);
        Self { first, longest: if connector.contains_key(DELAY_MAX) { longest } else { longest.max(first) } }
    }

    fn delay(&self, earlier_failures: u32) -> Duration {
        self.first.saturating_mul(1 << earlier_failures.min(20)).min(self.longest)
    }
}

impl<T, C> Entry<T, C> {
    pub(super) fn is_down(&self) -> bool {
        matches!(self.phase, Phase::Down(_))
    }

    /// Returns the time of the scheduled restart, if there is one.
    pub(super) fn restart_at(&self) -> Option<Instant> {
        if let Phase::Down(restart_at) = self.phase { restart_at } else { None }
    }

    /// Returns whether a scheduled restart is due.
    pub(super) fn is_due(&self) -> bool {
        self.restart_at().is_some_and(|restart_at| restart_at <= Instant::now())
    }

    /// Records that the connector or task has stopped. After a failure, this schedules the restart, reports the error
    /// to `health`, and returns the trace for the status.
    pub(super) fn failed(
        &mut self,
        result: Result<()>,
        connector: &Properties,
        health: &TaskHealth,
    ) -> Option<String> {
        let Err(error) = result else {
            self.phase = Phase::Down(None);
            return None;
        };

        let backoff = Backoff::of(connector);
        if self.since.elapsed() > backoff.longest.max(STABLE_RUN) {
            self.failures = 0;
        }

        // An error that would recur gets no restart, because each attempt repeats the records since the last offset,
        // such as a whole snapshot.
        let restarts = !backoff.first.is_zero() && !error.recurs();
        let delay = restarts.then(|| backoff.delay(self.failures));
        self.failures = self.failures.saturating_add(1);
        self.phase = Phase::Down(delay.map(|delay| Instant::now() + delay));

        let trace = trace(&error);
        let now_ms = now_ms();
        health.fail(error, delay.map(|delay| now_ms.saturating_add(delay.as_millis() as i64)), now_ms);
        Some(trace)
    }
}

/// Formats a trace as tools expect it: the exception class, then the message.
fn trace(error: &Error) -> String {
    format!("{}: {error}\n", error.class())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn by_default_no_restart_is_later_than_half_a_minute() {
        for (settings, expected) in [
            ("", [5, 10, 20, 30, 30, 30, 30, 30]),
            ("task.restart.delay.max.ms=300000", [5, 10, 20, 40, 80, 160, 300, 300]),
            ("task.restart.delay.ms=60000", [60; 8]),
        ] {
            let connector = settings.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()));
            let connector = Properties::from_iter(connector);
            let mut entry: Entry<(), ()> =
                Entry { spec: (), number: 1, phase: Phase::Down(None), failures: 0, since: Instant::now() };
            let delays = expected.map(|_| {
                let health = TaskHealth::default();
                entry.failed(Err(Error::fatal("it has failed")), &connector, &health);
                let finding = health.failure("in", &str::to_owned).unwrap();
                (finding.retry_at_ms.unwrap() - finding.since_ms.unwrap()) / 1000
            });
            assert_eq!(delays, expected, "{settings}");
        }
    }
}

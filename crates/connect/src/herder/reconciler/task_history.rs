//! The warnings and findings of a task, and when its status is written again because of them.

use std::convert::Infallible;
use std::time::Duration;

use net::clock::now_ms;
use tokio::time::Instant;

use crate::config::Properties;
use crate::store::Remarks;
use crate::warnings::Warnings;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
const COUNT_INTERVAL_MAX: Duration = Duration::from_secs(60);

/// The warnings and findings of a task. The history outlasts a failure and the automatic restart after it, and clones
/// share it.
#[derive(Clone)]
pub(super) struct TaskHistory {
    connector: String,
    pub(super) warnings: Warnings,
}

impl TaskHistory {
    pub(super) fn new(connector: &str, properties: &Properties) -> Self {
        Self { connector: connector.to_owned(), warnings: Warnings::of_connector(properties) }
    }

    /// Returns the current warnings and findings. `redact` removes the secrets from a message.
    pub(super) fn remarks(&self, redact: &dyn Fn(&str) -> String) -> Remarks {
        let mut warnings = self.warnings.list();
        let findings =
            self.warnings.health.findings(&self.connector, &self.warnings.about_data(), redact, now_ms());
        for warning in &mut warnings {
            warning.message = redact(&warning.message);
        }
        Remarks { warnings, findings }
    }

    /// Calls `publish` soon after a new kind of warning, and when a finding begins or ends. Counts and causes follow with a
    /// backoff, because they can change with every record.
    pub(super) async fn watch(self, at_start: Remarks, publish: impl Fn()) -> Infallible {
        let codes = |remarks: &Remarks| Vec::from_iter(remarks.findings.iter().map(|finding| finding.code));
        // The task's first status already has the remarks from the start.
        let mut published = at_start;
        let mut published_at = Instant::now();
        let mut count_interval = CHECK_INTERVAL;
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let current = self.remarks(&str::to_owned);
            if current.warnings.len() > published.warnings.len() || codes(&current) != codes(&published) {
                count_interval = CHECK_INTERVAL;
            } else if current != published && published_at.elapsed() >= count_interval {
                count_interval = COUNT_INTERVAL_MAX.min(count_interval * 2);
            } else {
                continue;
            }
            publish();
            published = current;
            published_at = Instant::now();
        }
    }
}

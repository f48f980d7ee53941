//! The age of the backup. Every broker reads the backup's time from the store, so the age grows whatever it is that
//! keeps a new backup from being written.

use base::time::{Now, WallTime};
use storage::remote::Owner;

use crate::broker::Broker;

/// A backup is stale after this many intervals, plus the time that writing and noticing it may take.
const STALE_INTERVALS: i64 = 3;
const STALE_SLACK_MS: i64 = 10_000;

/// What a broker knows about the backup.
#[derive(Debug, Default)]
pub(super) struct BackupAge {
    /// The time of the newest backup that was seen in the store.
    pub(super) saved_at: Option<WallTime>,
    /// Since when this broker has expected a backup.
    expected_since: Option<WallTime>,
    /// Since when this broker's backups have failed or left something out.
    incomplete_since: Option<WallTime>,
}

impl BackupAge {
    pub(super) fn sample(&mut self, broker: &Broker, now: Now) {
        let is_expected = broker.tiered_storage().is_some()
            && broker.config().ottla_backup_interval_ms > 0
            && Owner::TOPICS.iter().any(|name| broker.image().topic_by_name(name).is_some());
        self.expected_since = is_expected.then(|| self.expected_since.unwrap_or(now.wall));
        self.incomplete_since = failure(broker).map(|_| self.incomplete_since.unwrap_or(now.wall));
    }

    /// Returns the backup's age, or `None` if no backup is expected. Until a backup is found, the age counts from when
    /// one was first expected.
    pub(super) fn age_ms(&self, now: Now) -> Option<i64> {
        let since = self.expected_since?;
        Some(now.wall.0.saturating_sub(self.saved_at.unwrap_or(since).0).max(0))
    }

    pub(super) fn problem(&self, broker: &Broker, now: Now) -> Option<String> {
        let limit_ms = max_age_ms(broker);
        let seconds = limit_ms / 1000;
        if self.age_ms(now)? > limit_ms {
            return Some(format!(
                "the backup is stale: none from the last {seconds} s was found in the store"
            ));
        }

        let is_lasting = self.incomplete_since.is_some_and(|since| now.wall.0 - since.0 > limit_ms);
        let failure = failure(broker).filter(|_| is_lasting)?;
        Some(format!("the backup has been incomplete for over {seconds} s: {failure}"))
    }
}

/// Returns the age above which a backup is stale.
pub fn max_age_ms(broker: &Broker) -> i64 {
    broker.config().ottla_backup_interval_ms.saturating_mul(STALE_INTERVALS).saturating_add(STALE_SLACK_MS)
}

fn failure(broker: &Broker) -> Option<String> {
    broker.tiered_storage()?.backup_problems().into_iter().next()
}

//! Chooses the backup to restore, and makes sure that no other cluster still writes to the store.

use std::time::{Duration, Instant};

use base::ids::TopicId;
use storage::remote::{RemoteStore, StoreError};

use super::backup_format::{Cluster, Folder};
use crate::{Error, Result, time};

/// The least time that a running cluster is given to finish a backup.
const BACKUP_TIME_MIN_MS: i64 = 10_000;
/// How far the clock of a running cluster may be behind this machine's.
const CLOCK_SKEW_MS: i64 = 600_000;

/// The backup of one incarnation of a cluster.
pub(super) struct Candidate {
    pub(super) id: TopicId,
    pub(super) saved: Cluster,
    /// Why an earlier generation was read.
    pub(super) damage: Option<StoreError>,
}

impl Candidate {
    /// Returns whether this cluster was restored from the other. Only a restore gives a topic the id of another cluster's.
    fn succeeds(&self, other: &Self) -> bool {
        let has_id = |id: &str| self.saved.topics.values().any(|topic| topic.id == id);
        self.saved.time > other.saved.time && other.saved.topics.values().any(|topic| has_id(&topic.id))
    }

    pub(super) fn describe(&self) -> String {
        format!(
            "--from {} ({}, {} topics)",
            self.id.0,
            time::format(self.saved.time),
            self.saved.topics.len()
        )
    }
}

/// Returns the index of the backup to restore: that of `from`, or the only one without a successor.
pub(super) fn choose(candidates: &[Candidate], from: Option<TopicId>) -> Result<Option<usize>> {
    if let Some(from) = from {
        let found = candidates.iter().position(|candidate| candidate.id == from);
        return found.map(Some).ok_or_else(|| Error::invalid(format!("The store has no backup {}.", from.0)));
    }
    let is_latest = |index: &usize| !candidates.iter().any(|other| other.succeeds(&candidates[*index]));
    let latest: Vec<usize> = (0..candidates.len()).filter(is_latest).collect();
    if latest.len() > 1 {
        let choices: Vec<_> = latest.iter().map(|index| candidates[*index].describe()).collect();
        return Err(Error::invalid(format!(
            "The store has backups of unrelated clusters. Choose one: {}.",
            choices.join(", ")
        )));
    }
    Ok(latest.first().copied())
}

/// The time of the last backup of another cluster, and the time between its backups.
pub(super) struct Heartbeat {
    pub(super) id: TopicId,
    pub(super) time: i64,
    pub(super) interval_ms: i64,
}

/// Waits until each cluster with a recent backup has missed the next one, and fails if one has not.
pub(super) async fn check_all_stopped(
    store: &dyn RemoteStore,
    prefix: &str,
    others: &[Heartbeat],
    progress: &impl Fn(&str),
) -> Result<()> {
    let silence_ms =
        |other: &Heartbeat| other.interval_ms.saturating_add(other.interval_ms.max(BACKUP_TIME_MIN_MS));
    let is_recent =
        |other: &&Heartbeat| time::now_ms() - other.time < silence_ms(other).saturating_add(CLOCK_SKEW_MS);
    let recent: Vec<_> = others.iter().filter(is_recent).collect();
    let Some(wait_ms) = recent.iter().map(|other| silence_ms(other)).max() else { return Ok(()) };
    progress(&format!(
        "watching the store for {} s, in case the cluster that wrote it still runs",
        wait_ms / 1000
    ));
    let (began, wait) = (Instant::now(), Duration::from_millis(wait_ms.unsigned_abs()));
    loop {
        let is_last = began.elapsed() >= wait;
        for other in &recent {
            let (saved, _) = Folder::of(prefix, other.id).read(store).await?;
            if saved.time > other.time {
                return Err(Error::invalid(format!(
                    "Nothing was changed: cluster {} still runs, and has just written its backup {}. Two clusters on one store \
                     delete each other's objects. Stop that cluster, or rehearse with --verify.",
                    saved.cluster_id, other.id.0
                )));
            }
        }
        if is_last {
            return Ok(());
        }
        tokio::time::sleep(wait / 20).await;
    }
}

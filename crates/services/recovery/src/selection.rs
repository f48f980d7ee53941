//! Chooses the backup to restore.

use base::ids::TopicId;
use cluster_access::{Error, Result, time};
use storage::remote::StoreError;

use super::backup_format::Cluster;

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
        !self.saved.is_restore_unfinished
            && !self.saved.is_set_aside
            && self.saved.time > other.saved.time
            && (self.saved.restored_from == Some(other.id.0.to_string())
                || other.saved.topics.values().any(|topic| has_id(&topic.id)))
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
    let is_latest = |index: &usize| {
        let candidate = &candidates[*index];
        !candidate.saved.is_set_aside && !candidates.iter().any(|other| other.succeeds(candidate))
    };
    let latest: Vec<usize> = (0..candidates.len()).filter(is_latest).collect();
    if latest.len() > 1 {
        let choices: Vec<_> = latest.iter().map(|index| candidates[*index].describe()).collect();
        return Err(Error::invalid(format!(
            "The store has backups of unrelated clusters, or of one whose restore did not finish. Choose one: {}.",
            choices.join(", ")
        )));
    }
    Ok(latest.first().copied())
}

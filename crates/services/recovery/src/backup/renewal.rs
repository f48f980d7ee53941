//! While a cluster does not change, most backups only renew the time of the last one, which takes fewer requests.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;

use base::ids::TopicId;
use cluster_access::Result;

use super::Backup;
use crate::backup_format::{Cluster, Folder};

/// A full backup follows after this many intervals, because only a full backup verifies and deletes objects.
const FULL_BACKUP_INTERVALS: i64 = 10;

/// A backup of this task that left nothing out.
pub(super) struct LastBackup {
    pub(super) incarnation: TopicId,
    /// What the cluster reported for the full backup.
    pub(super) observed: Cluster,
    /// What the store has.
    pub(super) saved: Cluster,
}

impl LastBackup {
    /// Returns whether a backup that begins at `time` can rely on this one. After a pause, another broker may have
    /// written a later one.
    pub(super) fn is_current(&self, incarnation: TopicId, time: i64) -> bool {
        let is_within = |intervals: i64, since: i64| {
            (0..self.saved.interval_ms.saturating_mul(intervals)).contains(&(time - since))
        };
        self.incarnation == incarnation
            && is_within(2, self.saved.time)
            && is_within(FULL_BACKUP_INTERVALS, self.observed.time)
    }
}

impl Backup {
    /// Writes the last backup again with the new time, if nothing has changed. Returns false if a full backup is
    /// needed.
    pub(super) async fn renew(
        &self,
        folder: &Folder,
        mut last: LastBackup,
        observed: &Cluster,
    ) -> Result<bool> {
        let unchanged = Cluster { time: observed.time, ..last.observed.clone() };
        if *observed != unchanged {
            return Ok(false);
        }

        let pieces = folder.pieces_of(&last.saved);
        if !pieces.is_empty() {
            let stored: BTreeSet<_> =
                self.store.list(&folder.0).await?.into_iter().map(|object| object.key).collect();
            if !pieces.iter().all(|key| stored.contains(key)) {
                return Ok(false);
            }
        }

        last.saved.time = observed.time;
        folder.renew(&*self.store, &last.saved).await?;
        self.written.store(observed.time, Relaxed);
        *self.last.lock() = Some(last);
        Ok(true)
    }
}

//! Detects segment files that were removed under a running broker, whose open descriptors would hide the
//! loss.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::Ordering;

use base::time::{MonoTime, Now};

use super::sorted_partitions;
use crate::broker::Broker;
use crate::partition::TopicIdPartition;

/// A file counts as removed if it is still missing this much later.
const CONFIRM_MS: i64 = 3_000;

#[derive(Default)]
pub(super) struct MissingSegments {
    next_check: MonoTime,
    /// The files that were missing at the previous check.
    missing: BTreeMap<TopicIdPartition, PathBuf>,
}

impl MissingSegments {
    /// Looks for a removed segment file in each log, if a check is due. A file counts as removed only if two checks in
    /// a row miss it, so a first miss brings the next check forward.
    pub(super) fn check(&mut self, broker: &Broker, now: Now) {
        if now.mono < self.next_check {
            return;
        }

        let before = std::mem::take(&mut self.missing);
        let mut pause_ms = broker.config().ottla_scrub_interval_ms.max(CONFIRM_MS);
        for shared in sorted_partitions(broker)
            .into_iter()
            .map(|handle| handle.shared)
            .filter(|shared| !shared.is_offline())
        {
            let Some((path, is_active)) =
                shared.log_dir().disk().and_then(|disk| shared.reader().removed_segment(disk))
            else {
                shared.has_removed_segment.store(false, Ordering::Relaxed);
                continue;
            };

            if before.get(&shared.replica()) != Some(&path) {
                pause_ms = CONFIRM_MS;
            } else if is_active {
                // A missing active segment fails the directory, because appends would be acknowledged and then lost
                // with the descriptor.
                shared.observe(&storage::Error::Io {
                    action: "find",
                    path: path.clone(),
                    source: io::ErrorKind::NotFound.into(),
                });
            } else if !shared.has_removed_segment.swap(true, Ordering::Relaxed) {
                tracing::error!(segment = %path.display(), "a segment file was removed; restart the broker to re-fetch it");
            }
            self.missing.insert(shared.replica(), path);
        }
        self.next_check = now.mono.plus_ms(pause_ms);
    }
}

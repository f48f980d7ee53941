//! Compares the logs found at startup with the inventory that the previous process recorded.
//!
//! A clean shutdown or an unchanged boot id proves that no write was lost, but not that the files were left
//! alone. A replica that has less than was recorded is *incomplete* until it has caught up with a leader.
//!
//! [`LogDirs::audit`] persists the list of incomplete replicas before it overwrites the inventory, because the old
//! inventory is the evidence for that list.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::ids::{BrokerEpoch, Offset};
use storage::checkpoint::{Offsets, read_offsets, write_offsets};
use storage::disk::Disk;
use storage::file_names::TopicPartition;
use storage::incarnation::Incarnation;
use storage::inventory::{Extent, INCOMPLETE_FILE_NAME, Inventory, Recorded};
use storage::log_dir::LOCK_FILE;

use super::{Found, LogDirState, LogDirs};
use crate::repair_state::LOG_END;

pub(crate) const LOST_FILES: &str =
    "files of this replica were removed or shortened while the broker was down";

/// The result of the audit, and the files that keep it current.
pub(crate) struct Audit {
    disk: Arc<dyn Disk>,
    /// The directory that holds these files, which is that of the metadata log.
    pub(crate) home: Arc<LogDirState>,
    pub(crate) inventory: Inventory,
    /// The incomplete replicas at startup, each with the offset from which it must re-fetch.
    pub(crate) incomplete: Offsets,
    /// The incomplete replicas that have no folder at all.
    pub(crate) without_folder: BTreeSet<TopicPartition>,
    /// The last known high watermark of each log that the previous process hosted.
    pub(crate) high_watermarks: Offsets,
    /// The broker epoch of the process that last held this same lock file, and has therefore exited.
    pub(super) predecessor: Option<BrokerEpoch>,
}

impl Audit {
    pub(crate) fn write_incomplete(&self, incomplete: &Offsets) -> Result<(), storage::Error> {
        write_offsets(&*self.disk, &self.home.path().join(INCOMPLETE_FILE_NAME), incomplete)
    }
}

impl LogDirs {
    /// Finds the replicas that lost files while the broker was down. If there are any, or if a crashed broker
    /// cannot prove that there are none, [`LogDirs::previous`] becomes unknown: the broker registers as
    /// unclean.
    ///
    /// # Errors
    /// The directory of the metadata log failed.
    pub fn audit(&mut self, found: &Found) -> Result<(), storage::Error> {
        let Some((dir, home)) = self.locked.iter().find(|(_, state)| state.holds_metadata()) else {
            return Ok(());
        };

        let disk = dir.disk().clone();
        let lock = disk.identity(&dir.path().join(LOCK_FILE)).ok().flatten().unwrap_or_default();

        // An inventory of another broker epoch than the previous incarnation's proves nothing, and is ignored.
        let recorded = Recorded::read(&*disk, dir.path())?;
        let recorded =
            recorded.filter(|recorded| self.previous.epoch.is_none_or(|epoch| epoch == recorded.epoch));

        // The inventory is current if none of the previous process's writes was lost. The default incarnation is the
        // unknown one.
        let is_inventory_current =
            recorded.is_some() && self.previous != Incarnation::default() && dir.previous_broker().is_some();
        let mut recorded = recorded.unwrap_or_default();

        // If the lock file is the very file that the previous process locked, holding it proves that this process, the
        // predecessor, has exited.
        let predecessor = (!lock.is_empty() && lock == recorded.lock).then_some(recorded.epoch);

        let mut actual = extents(found);
        let validity = match (is_inventory_current, predecessor) {
            (true, _) => InventoryValidity::Current,
            (false, Some(_)) => InventoryValidity::Remounted,
            (false, None) => InventoryValidity::Stale,
        };
        let expected = self.expected(&recorded, validity, &actual);

        // The list is written before the inventory is replaced below, so that a crash in between loses no evidence.
        let mut incomplete = read_offsets(&*disk, &dir.path().join(INCOMPLETE_FILE_NAME))?;
        add_incomplete(&expected, &actual, &mut incomplete);
        if !incomplete.is_empty() {
            write_offsets(&*disk, &dir.path().join(INCOMPLETE_FILE_NAME), &incomplete)?;
        }

        // Copied files are not trusted. A backup of a running broker agrees with its own inventory, but has another
        // lock file, or file times that a restore has set (`is_restored`). A clean shutdown needs no such proof,
        // because a backup of a stopped broker has an outdated epoch.
        let is_original = predecessor.is_some() && !recorded.is_restored;
        let is_trusted = (is_inventory_current && is_original) || dir.clean_shutdown().is_some();
        if is_inventory_current && !is_trusted {
            tracing::warn!(dir = %dir.path().display(), "files were restored or copied after a crash; registering as unclean");
        }
        if !incomplete.is_empty() || !is_trusted {
            self.previous = Incarnation::default();
        }

        let without_folder = incomplete.keys().filter(|name| !actual.contains_key(name)).cloned().collect();

        // A log that the previous process hosted keeps the highest high watermark that is known for it.
        let known: BTreeSet<_> = expected.keys().chain(recorded.logs.keys()).collect();
        let mut high_watermarks = Offsets::new();
        for (name, extent) in actual.iter_mut().filter(|(name, _)| known.contains(name)) {
            let before = recorded.logs.get(name).map_or(Offset::ZERO, |before| before.high_watermark);
            extent.high_watermark = extent.high_watermark.max(before).min(extent.log_end);
            high_watermarks.insert(name.clone(), extent.high_watermark);
        }

        // The old inventory becomes the new one, which describes the logs as they are now, and this process's lock
        // file.
        recorded.epoch = self.previous.epoch.or(predecessor).unwrap_or(BrokerEpoch::NONE);
        recorded.lock = lock;
        recorded.logs = actual;
        let inventory = Inventory::create(&*disk, dir.path(), recorded)?;
        self.audit = Some(Arc::new(Audit {
            disk,
            home: home.clone(),
            inventory,
            incomplete,
            without_folder,
            high_watermarks,
            predecessor,
        }));
        Ok(())
    }

    /// Returns what each log must hold. After a power loss, the inventory shows only which logs existed.
    fn expected(&self, recorded: &Recorded, validity: InventoryValidity, actual: &Extents) -> Extents {
        let all_online = self.states.iter().all(|dir| dir.is_online());
        let mut expected = recorded.logs.clone();
        expected.retain(|name, _| {
            if actual.contains_key(name) { validity != InventoryValidity::Stale } else { all_online }
        });

        if validity == InventoryValidity::Remounted {
            for (_, extent) in expected.iter_mut().filter(|(name, _)| actual.contains_key(name)) {
                *extent = Extent::new(Offset::ZERO, extent.closed_bytes, Offset::ZERO);
            }
        }

        let online = self.locked.iter().filter(|(_, state)| state.is_online());
        for (name, end) in online.flat_map(|(dir, _)| dir.checkpointed_ends()) {
            // The checkpoints lag behind a truncation; the inventory does not.
            let extent = expected.entry(name).or_insert(Extent::EMPTY);
            if *extent == Extent::EMPTY
                || (validity == InventoryValidity::Remounted && extent.log_end == Offset::ZERO)
            {
                extent.log_end = end;
            }
        }
        expected
    }
}

/// What the inventory proves.
#[derive(Clone, Copy, PartialEq, Eq)]
enum InventoryValidity {
    /// No write was lost.
    Current,
    /// The machine has not rebooted, but the volume was mounted again: in a new container, or after it was detached.
    /// Detaching loses unsynced records, like a power loss.
    Remounted,
    /// Writes may have been lost, so the inventory shows only which logs existed.
    Stale,
}

type Extents = BTreeMap<TopicPartition, Extent>;

/// Returns the extent of each log that was found. Of two logs of a partition, the one with the later leader epoch
/// counts, or else the longer one.
fn extents(found: &Found) -> Extents {
    let mut logs: Vec<_> = found.logs.iter().collect();
    logs.sort_by_key(|log| (log.reader().latest_epoch(), log.ends().log_end));
    let extents = logs.into_iter().map(|log| {
        let ends = log.ends();
        (
            log.topic_partition().clone(),
            Extent::new(ends.log_end, log.reader().closed_bytes(), ends.high_watermark),
        )
    });
    extents.collect()
}

/// Adds each log that has less than expected to `incomplete`, with the offset from which it must re-fetch.
fn add_incomplete(expected: &Extents, actual: &Extents, incomplete: &mut Offsets) {
    for (name, expected) in expected {
        let found = actual.get(name).unwrap_or(&Extent::EMPTY);
        let from = match found {
            // Any of the closed segments may be the missing one, so the whole log is fetched again.
            _ if found.closed_bytes < expected.closed_bytes => Offset::ZERO,
            _ if found.log_end < expected.log_end => LOG_END,
            _ => continue,
        };

        // Only the metadata can tell a missing folder from a deleted topic: see `Repairs::adopt`.
        if actual.contains_key(name) {
            tracing::error!(partition = %name, log_end = %found.log_end, expected_log_end = %expected.log_end, "{LOST_FILES}");
        }
        incomplete.entry(name.clone()).and_modify(|before| *before = from.min(*before)).or_insert(from);
    }
}

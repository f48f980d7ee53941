//! Keeps replicas from leading or joining the ISR by assigning them to a directory that is not online
//! (KIP-858).
//!
//! | directory in the metadata | the replica |
//! |---|---|
//! | [`DirectoryId::LOST`] | lacks records or is corrupt, and re-fetches |
//! | [`DirectoryId::FULL`] | cannot append, and enough other replicas are in sync |
//!
//! The broker stays fenced until the metadata marks every replica that was incomplete at startup; see
//! [`ReplicaManager::has_unreported_losses`]. Checked by the `ottla` test
//! `a_killed_leader_without_its_folder_is_not_elected`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::ids::{DirectoryId, NodeId, Offset};
use metadata::image::{Image, METADATA_VERSION, Partition};
use metadata::record_versions::level;
use storage::checkpoint::{Offsets, RECOVERY_POINTS};
use storage::file_names::TopicPartition;
use storage::inventory::Extent;

use super::{HostedDir, ReplicaManager};
use crate::log_dirs::{Audit, LOST_FILES, LogDirs};
use crate::partition::{PartitionHandle, PartitionShared};
use crate::repair_state::{LOG_END, Repair};

/// The incomplete replicas of a broker.
#[derive(Default)]
pub(super) struct Repairs {
    audit: Option<Arc<Audit>>,
    /// The incomplete replicas, each with the offset from which it must re-fetch.
    incomplete: Offsets,
    /// Whether `incomplete` differs from its file.
    is_dirty: bool,
    /// The hosted incomplete replicas that the metadata does not mark yet.
    unreported: BTreeSet<TopicPartition>,
}

impl Repairs {
    fn set(&mut self, name: &TopicPartition, from: Option<Offset>) {
        let before = match from {
            Some(from) => self.incomplete.insert(name.clone(), from),
            None => self.incomplete.remove(name),
        };
        self.is_dirty |= before != from;
    }

    pub(super) fn persist(&mut self) {
        if std::mem::take(&mut self.is_dirty)
            && let Some(audit) = &self.audit
            && let Err(error) = audit.write_incomplete(&self.incomplete)
        {
            audit.home.observe(&error);
        }
    }

    /// Returns whether the previous process hosted this log, as opposed to an operator copying it here.
    pub(super) fn was_hosted(&self, name: &TopicPartition) -> bool {
        self.audit.as_ref().is_some_and(|audit| audit.high_watermarks.contains_key(name))
    }

    /// Gives a log its inventory entry and its repair state. `is_found` says whether the log existed at startup.
    pub(super) fn adopt(&self, shared: &PartitionShared, is_found: bool) {
        let name = shared.name();
        if let Some(from) = self.incomplete.get(&name) {
            shared.advance_repair(Repair::Intact, Repair::Incomplete(*from));
        }

        let Some(audit) = &self.audit else { return };
        if audit.without_folder.contains(&name) && self.incomplete.contains_key(&name) {
            tracing::error!(partition = %name, "{LOST_FILES}");
        }
        let high_watermark =
            audit.high_watermarks.get(&name).filter(|_| is_found).copied().unwrap_or(Offset::ZERO);
        match audit.inventory.entry(&name) {
            Ok(entry) => _ = shared.inventory.set((entry, high_watermark)),
            Err(error) => audit.home.observe(&error),
        }
    }

    /// Empties a log's inventory entry, so that its deletion does not look like data loss.
    pub(super) fn expect_nothing(&self, name: &TopicPartition) {
        if let Some(audit) = &self.audit
            && let Err(error) = audit.inventory.entry(name).and_then(|entry| entry.record(Extent::EMPTY))
        {
            audit.home.observe(&error);
        }
    }

    /// Drops a log's inventory entry and repair state.
    pub(super) fn remove(&mut self, name: &TopicPartition) {
        self.set(name, None);
        self.unreported.remove(name);
        if let Some(audit) = &self.audit
            && let Err(error) = audit.inventory.remove(name)
        {
            audit.home.observe(&error);
        }
    }
}

impl ReplicaManager {
    /// Takes over the result of [`LogDirs::audit`].
    pub fn follow_audit(&mut self, dirs: &LogDirs) {
        self.repairs.incomplete =
            dirs.audit.as_ref().map(|audit| audit.incomplete.clone()).unwrap_or_default();
        self.repairs.audit.clone_from(&dirs.audit);
        // The checkpoints may list logs that are gone.
        self.has_stale_checkpoints |= !self.repairs.incomplete.is_empty();
    }

    /// Returns whether the broker must stay fenced, because the controller could elect a replica that lacks
    /// records.
    pub fn has_unreported_losses(&self) -> bool {
        !self.repairs.unreported.is_empty()
    }

    /// Returns whether a directory has neither a checkpoint nor a replica in the metadata.
    pub(super) fn is_unused(&self, dir: &HostedDir, image: &Image) -> bool {
        let mut partitions = image.topics().flat_map(|topic| topic.partitions.values());
        self.disk.metadata(&dir.state.path().join(RECOVERY_POINTS)).is_err()
            && partitions.all(|partition| partition.directory(self.broker.node()) != dir.state.id())
    }

    /// Returns whether the only copy of a partition is in a directory that was removed from `log.dirs`, and not replaced.
    /// The first metadata update decides that: a replica that is added later has no records either.
    pub(super) fn awaits_removed_dir(&self, partition: &Partition, assigned: DirectoryId) -> bool {
        let is_removed =
            !assigned.0.is_reserved() && self.dirs.iter().all(|dir| dir.state.id() != Some(assigned));
        is_removed && !self.has_new_dir && (self.is_published || partition.replicas.len() == 1)
    }

    /// Reports a replica whose directory was removed from `log.dirs`. The replica is not incomplete, because its files
    /// return with the directory.
    pub(super) fn leave_offline(&mut self, name: &TopicPartition, assigned: DirectoryId) {
        self.repairs.set(name, None);
        tracing::error!(
            partition = %name,
            directory = %assigned,
            "the only replica stays offline, because its directory is not in log.dirs. Add it again, or add a newly \
             formatted one to start empty"
        );
    }

    /// Marks a log that is about to be created as incomplete if the metadata places it in a directory that
    /// this broker does not have, which means that a disk was replaced.
    pub(super) fn check_replaced_disk(&mut self, name: &TopicPartition, assigned: DirectoryId) {
        let is_undecided = [DirectoryId::UNASSIGNED, DirectoryId::MIGRATING].contains(&assigned);
        if !self.is_published && !is_undecided && self.dirs.iter().all(|dir| dir.state.id() != Some(assigned))
        {
            tracing::warn!(partition = %name, "the replica's log directory was replaced; it starts empty");
            self.repairs.set(name, Some(LOG_END));
        }
    }

    /// Drops incomplete replicas that are no longer assigned to this broker.
    pub(super) fn drop_unassigned_repairs(&mut self, image: &Image) {
        let is_assigned = |name: &TopicPartition| {
            let partition =
                image.topic_by_name(&name.topic).and_then(|topic| topic.partition(name.partition));
            partition.is_some_and(|partition| self.is_assigned_here(partition))
        };
        let unassigned: Vec<_> =
            self.repairs.incomplete.keys().filter(|name| !is_assigned(name)).cloned().collect();
        for name in &unassigned {
            self.repairs.remove(name);
        }
    }

    /// Reviews all replicas if a log directory has requested it.
    pub(super) fn review_if_requested(&mut self) {
        // `count` takes the request of every directory, whereas `any` would stop at the first.
        if self.dirs.iter().filter(|dir| dir.state.take_review_request()).count() > 0 {
            let image = self.broker.image();
            self.broker.partitions().iter().for_each(|handle| self.review(&image, handle));
        }
        self.repairs.persist();
    }

    /// Advances a replica's repair state according to the metadata, and reports its directory if the metadata
    /// has a different one.
    pub(super) fn review(&mut self, image: &Image, handle: &PartitionHandle) {
        let (shared, node) = (&handle.shared, self.broker.node());
        let Some(partition) = image.partition(shared.topic_id, shared.index) else { return };
        let can_report = image.feature(METADATA_VERSION) >= level::DIRECTORY_ASSIGNMENT;
        if self.is_registered {
            advance(shared, partition, node, can_report);
        }

        // `repairs` has the offsets from which the next process must fetch again if this one dies, and the losses that
        // the metadata does not show yet, which keep the broker fenced. An intact replica is passed too while any
        // other is listed, because it may have an entry to remove.
        let repair = shared.repair();
        if repair != Repair::Intact || !self.repairs.incomplete.is_empty() {
            self.repairs.set(&shared.name(), repair.refetch_from());
            match repair {
                Repair::Incomplete(_) => self.repairs.unreported.insert(shared.name()),
                _ => self.repairs.unreported.remove(&shared.name()),
            };
        }

        // A move reports its target directory itself, and that report must not be undone here.
        let assigned = partition.directory(node);
        let dir = shared.log_dir();
        let is_move_target_assigned =
            || self.broker.moves().get(shared.replica()).is_some_and(|moved| moved.target.id() == assigned);
        let wanted = match repair {
            _ if !can_report => assigned,
            Repair::Incomplete(_) if !self.is_registered => assigned,
            Repair::Incomplete(_) | Repair::Resigning(_) | Repair::Truncating(_) | Repair::Refetching => {
                Some(DirectoryId::LOST)
            }
            _ if is_move_target_assigned() => assigned,

            // A replica on a full disk leaves the ISR only if the others still meet `min.insync.replicas`.
            _ if dir.is_full() && self.isr_suffices_without_it(image, shared, partition) => {
                Some(DirectoryId::FULL)
            }
            _ => dir.id(),
        };

        // Only a directory that differs from the metadata is reported. `None` withdraws a pending report.
        self.assignments.set(shared.replica(), wanted.filter(|_| wanted != assigned));
    }

    /// Returns whether the ISR meets `min.insync.replicas` without this replica.
    fn isr_suffices_without_it(
        &self,
        image: &Image,
        shared: &PartitionShared,
        partition: &Partition,
    ) -> bool {
        let others = partition.isr.iter().filter(|id| **id != self.broker.node()).count();
        let topic = image.topic_by_id(shared.topic_id).filter(|_| others > 0);
        topic.is_some_and(|topic| others as i32 >= self.partition_config(image, topic).min_in_sync)
    }
}

/// Moves a replica to the repair state that the metadata calls for. `can_report` says whether the `metadata.version`
/// supports directory assignments.
fn advance(shared: &PartitionShared, partition: &Partition, node: NodeId, can_report: bool) {
    let repair = shared.repair();
    let next = match repair {
        Repair::Intact | Repair::Corrupt(_) => return,
        Repair::Resigning(from) if !partition.is_lost(node) => {
            match can_report && partition.isr.iter().any(|id| *id != node) {
                true => return,
                false => Repair::Corrupt(from),
            }
        }
        // An older `metadata.version` has only the unclean registration, as in Kafka.
        _ if !can_report => Repair::Intact,
        _ if is_last_resort(partition, node) => {
            tracing::error!(partition = %shared.name(), "no complete replica is available: serving what is left of this one");
            shared.serves_incomplete_log.store(true, Ordering::Relaxed);
            Repair::Intact
        }
        Repair::Incomplete(from) | Repair::Resigning(from) if partition.is_lost(node) => {
            Repair::Truncating(from)
        }
        _ => return,
    };
    shared.advance_repair(repair, next);
}

/// Returns whether an incomplete replica has to serve: it is the only replica, it won an unclean election, or
/// all replicas are incomplete and it was the last leader.
fn is_last_resort(partition: &Partition, node: NodeId) -> bool {
    let last_leader = partition.isr.first().or(partition.last_known_elr.first());
    let all_lost = partition.replicas.iter().all(|id| partition.is_lost(*id));
    partition.replicas.len() == 1 || partition.leader == node || (all_lost && last_leader == Some(&node))
}

//! Matches the logs found at startup to the topics in the first metadata update.
//!
//! Invariant: after that update, each log that was passed to [`ReplicaManager::found`] is either in use as a replica
//! of this broker, or its directory has been renamed with a `-stray` or `-delete` suffix. If its log
//! directory is offline or the rename fails, an unused log keeps its name until the next startup.
//! [`ReplicaManager::publish`] asserts only that every log was handled.
//!
//! A `-delete` directory is removed later. A `-stray` directory is kept for an operator.

use std::collections::BTreeSet;

use base::ids::{LeaderEpoch, NodeId, Offset, TopicId};
use base::time::Now;
use metadata::image::{Image, Topic};
use storage::file_names::{DirKind, TopicPartition};
use storage::log::Log;

use super::{NewPartition, ReplicaManager};

impl ReplicaManager {
    /// Adds a log that was found at startup. The first metadata update decides which topic it belongs to.
    pub fn found(&mut self, log: Box<Log>) {
        self.found.entry(log.topic_partition().clone()).or_default().push(log);
    }

    /// Returns whether any log found at startup is still unclaimed.
    pub fn has_unclaimed(&self) -> bool {
        !self.found.is_empty()
    }

    /// Returns whether the first metadata update was applied. Checkpoint files that are written earlier would drop the log
    /// start offsets of unclaimed logs, and make a new directory look used.
    pub fn may_write_checkpoints(&self) -> bool {
        self.is_published
    }

    /// Deletes the logs found at startup that were reassigned or deleted while the broker was down.
    /// `deleted_topics` reads the metadata log: a topic that is merely unknown may belong to a controller
    /// that lost its data, and is kept as a stray.
    pub fn delete_obsolete(
        &mut self,
        image: &Image,
        deleted_topics: impl FnOnce() -> BTreeSet<TopicId>,
        now: Now,
    ) {
        let deleted = std::cell::LazyCell::new(deleted_topics);
        let is_obsolete = |node, id: TopicId, name: &TopicPartition, epoch: Option<LeaderEpoch>| {
            match image.partition(id, name.partition) {
                // A reassigned replica is deleted only while its partition has a leader elsewhere. A log with a later
                // leader epoch proves that the metadata has gone back.
                Some(partition) => {
                    !partition.replicas.contains(&node)
                        && partition.leader != NodeId::NONE
                        && epoch <= Some(partition.leader_epoch)
                }
                None => deleted.contains(&id),
            }
        };

        let node = self.broker.node();
        for future in std::mem::take(&mut self.futures) {
            match self
                .topic_of(&future)
                .is_some_and(|id| is_obsolete(node, id, &future.topic_partition, None))
            {
                true => self.remove_future(&future),
                false => self.futures.push(future),
            }
        }

        for (name, mut logs) in std::mem::take(&mut self.found) {
            let was_hosted = self.repairs.was_hosted(&name);
            // A log that the previous process did not host was copied here by an operator, and is kept unless it is
            // empty. A crash during a log's creation leaves it empty, without an inventory entry or even a topic id.
            let is_empty = |log: &Log| log.ends().log_end == Offset::ZERO;
            let obsolete = logs.extract_if(.., |log| match log.topic_id() {
                Some(id) => {
                    (was_hosted || is_empty(log)) && is_obsolete(node, id, &name, log.reader().latest_epoch())
                }
                None => is_empty(log) && image.topic_by_name(&name.topic).is_none(),
            });
            for log in obsolete.collect::<Vec<_>>() {
                tracing::info!(partition = %name, "deleting a replica that was deleted or reassigned meanwhile");
                self.delete_log(&name, &log.reader(), now);
            }
            if !logs.is_empty() {
                self.found.insert(name, logs);
            }
        }
    }

    /// Claims the log found at startup for this partition. A log with another topic id is renamed as a stray.
    ///
    /// An interrupted move, or a failed directory that works again, can leave two logs. If one contains the
    /// other, it wins and the other is deleted. If they have diverged, the one in the assigned directory wins,
    /// or else the one with the later leader epoch, and the other is kept as a stray.
    pub(super) fn claim_startup_log(
        &mut self,
        name: &TopicPartition,
        topic: &Topic,
        now: Now,
    ) -> Option<Log> {
        let found = self.found.remove(name)?;
        let of_topic = |log: &Log| log.topic_id().is_none_or(|id| id == topic.id);
        let (mut own, strays): (Vec<_>, Vec<_>) = found.into_iter().partition(|log| of_topic(log));
        for stray in strays {
            tracing::warn!(partition = %name, "renaming a stray log that has another topic id");
            self.rename_log_dir(name, &stray.reader(), DirKind::Stray, now);
        }

        let assigned =
            topic.partition(name.partition).and_then(|partition| partition.directory(self.broker.node()));
        let is_assigned =
            |log: &Log| self.dir_of(&log.dir()).and_then(|dir| self.dirs[dir].state.id()) == assigned;
        let rank = |log: &Log| {
            let contains_all = own.iter().all(|other| contains(log, other));
            (contains_all, is_assigned(log), log.reader().latest_epoch(), log.ends().log_end)
        };
        let best = (0..own.len()).max_by_key(|index| rank(&own[*index]))?;
        let current = own.swap_remove(best);

        for other in own {
            let dir = other.dir();
            let kind = if contains(&current, &other) {
                tracing::warn!(partition = %name, dir = %dir.display(), "deleting the old copy of a moved replica");
                DirKind::Deleted
            } else {
                tracing::error!(partition = %name, dir = %dir.display(), "renaming a second copy of the replica, which has other records, as a stray");
                DirKind::Stray
            };
            self.rename_log_dir(name, &other.reader(), kind, now);
        }
        Some(*current)
    }

    pub(super) fn adopt_existing(&mut self, mut log: Log, new: NewPartition<'_>) {
        log.update_config(new.config.log.clone());
        if let Err(error) = log.assign_topic_id(new.topic.id) {
            // The log is offline from now on, and appends to it fail.
            tracing::error!(partition = %log.topic_partition(), %error, "cannot write the topic id to partition.metadata");
            self.dirs[new.dir].state.observe(&error);
        }
        self.adopt(log, new);
    }

    /// Renames all unclaimed logs as strays.
    pub(super) fn rename_strays(&mut self, now: Now) {
        for (name, logs) in std::mem::take(&mut self.found) {
            self.repairs.remove(&name);
            for log in logs {
                tracing::warn!(partition = %name, "renaming a stray log that is not assigned to this broker");
                self.rename_log_dir(&name, &log.reader(), DirKind::Stray, now);
            }
        }
    }
}

/// Returns whether `log` has all appends and deletions of `other`. Two logs agree up to any record that has the same
/// leader epoch in both.
fn contains(log: &Log, other: &Log) -> bool {
    let (end, last) = (other.ends().log_end, other.ends().log_end.plus(-1));
    end <= log.ends().log_end
        && other.ends().log_start <= log.ends().log_start
        && log.reader().epoch_of(last) == other.reader().epoch_of(last)
}

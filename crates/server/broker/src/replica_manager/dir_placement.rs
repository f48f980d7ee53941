//! Chooses the log directory for a new log.
//!
//! Invariant: while any log directory is offline, `choose_dir` returns a directory only for a partition that
//! the previous image did not assign to this broker, and never in the first update since startup.
//!
//! Any other partition may have its log in the offline directory, and a new, empty log would hide that data.
//! Tested by `only_new_partitions_are_created_while_a_directory_is_offline`.

use base::ids::{DirectoryId, PartitionIndex, TopicId};
use storage::file_names::TopicPartition;

use super::ReplicaManager;

impl ReplicaManager {
    /// Returns whether a partition was assigned to this broker while it was running, and so has no log here,
    /// except one that an earlier assignment left in an offline directory. For any other partition the
    /// metadata cannot rule out a current log there, because directory assignments are reported after the log
    /// is created.
    pub(super) fn is_new(&self, topic: TopicId, index: PartitionIndex) -> bool {
        let before = self.broker.image();
        let known = before.topic_by_id(topic).and_then(|topic| topic.partition(index));
        self.is_published && !known.is_some_and(|partition| self.is_assigned_here(partition))
    }

    /// Returns the index in `dirs` of the directory for a new log: the one that AlterReplicaLogDirs requested, else
    /// the one `assigned` in the metadata, else the one with the fewest partitions, avoiding cordoned and full ones.
    /// Returns `None` if the log may be in an offline directory. `is_new` says that the partition was assigned to this
    /// broker while it was running.
    pub(super) fn choose_dir(
        &mut self,
        assigned: DirectoryId,
        name: &TopicPartition,
        is_new: bool,
    ) -> Option<usize> {
        let any_offline = self.broker.offline_log_dir_count() > 0;
        if any_offline && !is_new {
            return None;
        }

        let preferred = self.preferred.remove(name);
        let is_online = |dir: &usize| self.dirs[*dir].state.is_online();
        let online = (0..self.dirs.len()).filter(is_online);
        let is_preferred =
            |dir: &usize| Some(self.dirs[*dir].state.path()) == preferred.as_ref().map(|dir| dir.path());
        if let Some(preferred) = online.clone().find(is_preferred) {
            return Some(preferred);
        }
        if let Some(assigned_dir) = online.clone().find(|dir| self.dirs[*dir].state.id() == Some(assigned)) {
            return Some(assigned_dir);
        }

        // The assigned directory is not among the online ones, so it may be an offline one that has the log.
        if any_offline && assigned != DirectoryId::UNASSIGNED {
            return None;
        }

        let is_open = |dir: &usize| !self.broker.is_cordoned(&self.dirs[*dir].state);
        let fewest = |dirs: &mut dyn Iterator<Item = usize>| {
            dirs.min_by_key(|dir| (self.dirs[*dir].state.is_full(), self.dirs[*dir].partitions))
        };
        fewest(&mut online.clone().filter(is_open)).or_else(|| fewest(&mut online.clone()))
    }
}

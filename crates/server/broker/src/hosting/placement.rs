//! Which log directory a new log is made in.
//!
//! Invariant: none is made where an older one may lie in a directory that is offline.

use base::ids::{DirectoryId, PartitionIndex, TopicId};
use storage::directory::TopicPartition;

use super::Hosting;

impl Hosting {
    /// Whether a partition that comes here never had a log here. The controller learns later than the disk where a log is, so
    /// of any other one the metadata do not tell whether it lies in a directory that is offline.
    pub(super) fn is_new(&self, topic: TopicId, index: PartitionIndex) -> bool {
        let before = self.broker.image();
        let known = before.topic_by_id(topic).and_then(|topic| topic.partition(index));
        self.is_published && !known.is_some_and(|partition| self.is_here(partition))
    }

    /// The directory for a log that is not there: the one that the metadata names, or, when it leaves that open, the one
    /// with the fewest partitions that takes new ones. `None` when the log may lie in a directory that is offline.
    pub(super) fn place(
        &mut self,
        assigned: DirectoryId,
        name: &TopicPartition,
        is_new: bool,
    ) -> Option<usize> {
        let preferred = self.preferred.remove(name);
        let is_online = |dir: &usize| self.dirs[*dir].state.is_online();
        let online = (0..self.dirs.len()).filter(is_online);
        let is_preferred =
            |dir: &usize| Some(self.dirs[*dir].state.path()) == preferred.as_ref().map(|dir| dir.path());
        if let Some(preferred) = online.clone().find(is_preferred) {
            return Some(preferred);
        }
        let any_offline = self.broker.offline_log_dir_count() > 0;
        if any_offline && !is_new {
            return None;
        }
        if let Some(named) = online.clone().find(|dir| self.dirs[*dir].state.id() == Some(assigned)) {
            return Some(named);
        }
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

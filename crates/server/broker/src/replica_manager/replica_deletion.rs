//! Removes replicas from this node: releases the log, renames its directory immediately, and deletes the
//! files later.
//!
//! Invariant: the offset checkpoint files are rewritten between the rename of a removed replica's directory
//! and the creation of a log with the same name. The files are keyed by topic name, so after a crash the new
//! log would otherwise inherit the old log start offset and recovery point. A failed rewrite is reported as
//! an error of that log directory, and does not itself stop the creation.
//!
//! In the first update, the rewrite waits until every log found at startup is claimed. Future replicas are
//! promoted before it. A crash between a rename and the rewrite leaves the old entries: `LogDirs::audit`
//! treats that log as lost if its checkpointed offset is above 0, and `ReplicaManager::follow_audit` then makes the
//! rewrite due.

use std::path::PathBuf;

use base::ids::PartitionIndex;
use base::time::Now;
use base::uuid::Uuid;
use metadata::image::Topic;
use storage::file_names::{DirKind, TopicPartition};
use storage::read::LogReader;

use super::ReplicaManager;
use crate::broker::Broker;
use crate::removal::Removal;
use crate::shard::Op;

impl ReplicaManager {
    pub(super) fn remove_topic(&mut self, topic: &Topic, now: Now) {
        for index in topic.partitions.keys() {
            if let Some(handle) = self.broker.hosted(topic.id, *index) {
                let ends = handle.shared.reader().ends();
                let cause = || "the topic was deleted".to_owned();
                handle.shared.log_dir().losses.note_deletion(
                    &handle.shared,
                    ends.log_start..ends.log_end,
                    cause,
                );
            }
            self.remove_replica(topic, *index, now);
        }
    }

    pub(super) fn remove_replica(&mut self, topic: &Topic, index: PartitionIndex, now: Now) {
        let Some(handle) = self.broker.remove_partition(&self.writer, topic.id, index) else { return };
        let name = TopicPartition::new(topic.name.as_ref(), index.0);
        if let Some(dir) = self.dir_of(&handle.shared.reader().dir()) {
            self.dirs[dir].partitions -= 1;
        }

        self.cancel_move(&handle, now);
        self.assignments.set(handle.shared.replica(), None);
        self.delete_log(&name, handle.shared.reader(), now);

        let (shard, slot) = (handle.shard.clone(), handle.slot);
        handle.shard.submit_one(Op::Release(
            slot,
            Box::new(move |log| {
                drop(log);
                shard.vacate(slot);
            }),
        ));
    }

    /// Marks a hosted log for deletion. The log's inventory entry stays until the rename: after a crash in between, a
    /// log without an entry would be taken for an operator's copy, and kept as a stray.
    pub(super) fn delete_log(&mut self, name: &TopicPartition, reader: &LogReader, now: Now) {
        self.repairs.expect_nothing(name);
        self.rename_log_dir(name, reader, DirKind::Deleted, now);
        self.repairs.remove(name);
    }

    /// Renames a partition directory with a `-delete` or `-stray` suffix, so that it is never opened again.
    /// This is immediate, because a new topic may take the name while in-flight appends still go to the old
    /// files. A deleted directory is removed later; a stray one is left for an operator.
    pub(super) fn rename_log_dir(
        &mut self,
        name: &TopicPartition,
        reader: &LogReader,
        kind: DirKind,
        now: Now,
    ) {
        if self.dir_of(&reader.dir()).is_some_and(|dir| !self.dirs[dir].state.is_online()) {
            // If the directory comes back, the next startup finds the log unclaimed.
            return;
        }

        let unique = Uuid::from_u128((self.random)());
        let path = reader.dir().with_file_name(name.renamed_dir(kind, unique));
        if let Err(error) = reader.rename_dir(&path) {
            tracing::error!(partition = %name, %error, "cannot rename the partition directory");
            return self.observe(&path, &error);
        }
        if kind == DirKind::Deleted {
            self.remove_later(path, now);
        }
        self.has_stale_checkpoints = true;
    }

    /// Calls `write_checkpoints` if the checkpoint files list logs that were deleted or moved.
    pub fn rewrite_stale_checkpoints(&mut self, write_checkpoints: &impl Fn(&Broker)) {
        if !self.has_unclaimed() && std::mem::take(&mut self.has_stale_checkpoints) {
            write_checkpoints(&self.broker);
        }
    }

    pub(super) fn remove_later(&mut self, path: PathBuf, now: Now) {
        let delay_ms = self.broker.config().log_segment_delete_delay_ms;
        let due = now.mono.plus_ms(delay_ms);
        let position = self.removals.partition_point(|(at, _)| *at <= due);
        self.removals.insert(position, (due, path));
    }

    pub(super) fn delete_renamed_dirs(&mut self, now: Now) {
        let needs_space = self.dirs.iter().any(|dir| dir.state.is_full());
        let delay_ms = self.broker.config().log_segment_delete_delay_ms;
        // When space is short, the delay shrinks to one second, which lets the shard release the log.
        let horizon = now.mono.plus_ms(if needs_space { (delay_ms - 1000).max(0) } else { 0 });
        let due = self.removals.partition_point(|(at, _)| *at <= horizon);
        for (_, path) in self.removals.drain(..due).collect::<Vec<_>>() {
            let Some(dir) = self.dir_of(&path).map(|index| &self.dirs[index]) else { continue };
            dir.shards[0].submit_one(Op::Remove(Removal::of_directory(
                self.disk.clone(),
                dir.state.clone(),
                path,
            )));
        }
    }
}

//! Starts and finishes replica moves between log directories: validation, cleanup, and recovery after a
//! restart.

use std::path::Path;
use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::PartitionIndex;
use base::time::Now;
use base::uuid::Uuid;
use storage::disk::{remove_dir_with_files, rename_dir};
use storage::file_names::{DirKind, TopicPartition};
use storage::log::{Log, LogSpec, Recovery};
use storage::log_dir::PartitionDir;
use storage::partition_metadata;

use super::ReplicaManager;
use crate::log_dir_moves::{MoveRequest, Outcome, ReplicaMove};
use crate::log_dirs::LogDirState;
use crate::partition::PartitionHandle;

/// The maximum length of a directory name, in Linux and in Kafka.
const NAME_MAX: usize = 255;

impl ReplicaManager {
    /// Adds the future replicas that a previous process left unfinished.
    pub fn found_futures(&mut self, futures: Vec<PartitionDir>) {
        self.futures.extend(futures);
    }

    /// Starts the moves that AlterReplicaLogDirs requests have asked for.
    pub(super) fn start_requested_moves(&mut self, now: Now) {
        for MoveRequest { replicas, on_done } in self.broker.moves().take_requests() {
            let codes =
                replicas.iter().map(|(topic, index, path)| self.alter(topic, *index, path, now)).collect();
            on_done(codes);
        }
    }

    fn alter(&mut self, topic: &str, index: i32, path: &str, now: Now) -> ErrorCode {
        match self.try_alter(topic, index, path, now) {
            Ok(()) => ErrorCode::NONE,
            Err(code) => code,
        }
    }

    /// Starts moving a replica to the log directory `path`. The errors are those of AlterReplicaLogDirs.
    fn try_alter(&mut self, topic: &str, index: i32, path: &str, now: Now) -> Result<(), ErrorCode> {
        let name = TopicPartition::new(topic, index);

        // The future replica's folder has a longer name than the current one, which must still fit the file system's
        // limit.
        if name.renamed_dir(DirKind::Future, Uuid::ZERO).len() > NAME_MAX {
            return Err(ErrorCode::INVALID_TOPIC_EXCEPTION);
        }
        let target = self.find_dir(path).ok_or(ErrorCode::LOG_DIR_NOT_FOUND)?;
        if !target.is_online() {
            return Err(ErrorCode::KAFKA_STORAGE_ERROR);
        }
        if self.broker.is_cordoned(&target) {
            return Err(ErrorCode::INVALID_REPLICA_ASSIGNMENT);
        }

        let (image, index) = (self.broker.image(), PartitionIndex(index));
        let known = image.topic_by_name(topic).filter(|topic| topic.partition(index).is_some());
        let Some(handle) = known.and_then(|topic| self.broker.hosted(topic.id, index)) else {
            // Remember the directory in case the replica is created later.
            self.preferred.insert(name, target);
            let unavailable = ErrorCode::REPLICA_NOT_AVAILABLE;
            return Err(known.map_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, |_| unavailable));
        };
        if handle.shared.is_offline() {
            return Err(ErrorCode::KAFKA_STORAGE_ERROR);
        }

        // A move to another target is superseded.
        if let Some(before) = self.broker.moves().get(handle.shared.replica()) {
            if Arc::ptr_eq(&before.target, &target) {
                return Ok(());
            }
            before.cancel();
            self.clean_up_move(&before, now);
        }

        if Arc::ptr_eq(&handle.shared.log_dir(), &target) {
            return Ok(());
        }
        if self.broker.offline_log_dir_count() > 0 {
            // The offline directory may already hold a future replica of this partition.
            return Err(ErrorCode::KAFKA_STORAGE_ERROR);
        }
        self.begin_move(handle, target, now)
    }

    fn find_dir(&self, path: &str) -> Option<Arc<LogDirState>> {
        let dirs = self.broker.log_dirs();
        dirs.into_iter().find(|dir| self.broker.log_dir_facts(dir.path()).absolute == Path::new(path))
    }

    /// Creates the future replica in `target`, and registers the move for the mover threads. `deleted_path` is the
    /// name that the current replica's folder gets in the swap.
    fn begin_move(
        &mut self,
        handle: PartitionHandle,
        target: Arc<LogDirState>,
        now: Now,
    ) -> Result<(), ErrorCode> {
        let shared = &handle.shared;
        let name = TopicPartition::new(shared.topic.as_ref(), shared.index.0);
        let image = self.broker.image();
        let topic = image.topic_by_id(shared.topic_id).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;

        let unique = || Uuid::from_u128((self.random)());
        let future_dir = target.path().join(name.renamed_dir(DirKind::Future, unique()));
        let deleted_path = shared.reader().dir().with_file_name(name.renamed_dir(DirKind::Deleted, unique()));
        let spec = LogSpec {
            disk: self.disk.clone(),
            dir: future_dir,
            topic_partition: name.clone(),
            topic_id: Some(shared.topic_id),
            config: self.partition_config(&image, topic).log,
        };
        let log = Log::create_future(spec, shared.reader(), now).map_err(|error| {
            tracing::error!(partition = %name, %error, "a replica cannot be moved");
            target.observe(&error);
            error.code()
        })?;

        tracing::info!(partition = %name, to = %target.path().display(), "moving a replica");
        let replica_move = ReplicaMove::new(handle, target, log, deleted_path);
        self.broker.moves().insert(replica_move.replica(), replica_move);
        Ok(())
    }

    /// Cancels moves whose source or target has failed, and cleans up after all moves that have ended.
    pub(super) fn end_moves(&mut self, now: Now) {
        for replica_move in self.broker.moves().all() {
            let is_broken = !replica_move.source.is_online() || !replica_move.target.is_online();
            if is_broken {
                replica_move.cancel();
            }
            if replica_move.outcome().is_some() {
                self.clean_up_move(&replica_move, now);
            }
        }
    }

    /// Cancels the move of a replica that is being removed.
    pub(super) fn cancel_move(&mut self, handle: &PartitionHandle, now: Now) {
        if let Some(replica_move) = self.broker.moves().get(handle.shared.replica()) {
            replica_move.cancel();
            self.clean_up_move(&replica_move, now);
        }
    }

    fn clean_up_move(&mut self, replica_move: &ReplicaMove, now: Now) {
        let shared = &replica_move.handle.shared;
        let name = TopicPartition::new(shared.topic.as_ref(), shared.index.0);
        self.broker.moves().remove(replica_move.replica());

        let outcome = replica_move.outcome();
        if outcome == Some(Outcome::Swapped) {
            tracing::info!(partition = %name, to = %replica_move.target.path().display(), "a replica was moved");
            for (dir, by) in [(&replica_move.source, -1), (&replica_move.target, 1)] {
                if let Some(hosted) = self.dirs.iter_mut().find(|hosted| Arc::ptr_eq(&hosted.state, dir)) {
                    hosted.partitions = hosted.partitions.wrapping_add_signed(by);
                }
            }
            self.has_stale_checkpoints = true;
            self.remove_later(replica_move.deleted_path.clone(), now);
        } else if replica_move.source.is_online() {
            // The future replica is deleted only while the source directory is online. Otherwise it may be the only
            // copy left.
            self.rename_log_dir(&name, &replica_move.future, DirKind::Deleted, now);
        }

        self.review(&self.broker.image(), &replica_move.handle);
    }

    /// Promotes a future replica found in directory `dir` to the current one, if no current one exists. Does
    /// nothing while a directory is offline, because that may hold the current one.
    pub(super) fn promote(
        &mut self,
        name: &TopicPartition,
        topic: base::ids::TopicId,
        dir: usize,
        now: Now,
    ) -> Option<Log> {
        if self.broker.offline_log_dir_count() > 0 {
            return None;
        }

        let target = self.dirs[dir].state.clone();
        let is_match = |future: &PartitionDir| {
            future.topic_partition == *name
                && future.path.parent() == Some(target.path())
                && self.topic_of(future) == Some(topic)
        };
        let position = self.futures.iter().position(is_match)?;
        let future = self.futures.remove(position);

        let path = target.path().join(name.dir_name());
        tracing::warn!(partition = %name, dir = %target.path().display(), "promoting a future replica, because the current one is missing");
        let opened = rename_dir(&*self.disk, &future.path, &path).and_then(|()| {
            let spec = LogSpec {
                disk: self.disk.clone(),
                dir: path,
                topic_partition: name.clone(),
                topic_id: Some(topic),

                // The default config lasts only until the caller adopts the log. The log is recovered as after a
                // crash, because the move was interrupted.
                config: Arc::default(),
            };
            Log::open(spec, Recovery { clean: false, ..Recovery::NEW }, now)
        });
        opened.inspect_err(|error| target.observe(error)).ok()
    }

    /// Restarts the moves of future replicas found at startup. They copy from the beginning, because their
    /// progress is not persisted.
    pub(super) fn resume_moves(&mut self, now: Now) {
        for future in std::mem::take(&mut self.futures) {
            let Some(dir) = self.dir_of(&future.path) else { continue };
            let target = self.dirs[dir].state.clone();
            let hosted = self
                .topic_of(&future)
                .and_then(|topic| self.broker.hosted(topic, future.topic_partition.partition));

            // The current replica may be in the offline directory, so the future replica is left as it is.
            if hosted.is_none() && self.broker.offline_log_dir_count() > 0 {
                continue;
            }
            if hosted.is_none() && self.topic_of(&future).is_some() {
                // The replica is not hosted here, but its folder has a topic id. No deletion is recorded for this
                // partition, and the future replica may be its only copy.
                let name =
                    future.topic_partition.renamed_dir(DirKind::Stray, Uuid::from_u128((self.random)()));
                tracing::warn!(partition = %future.topic_partition, "renaming a stray future replica");
                if let Err(error) = rename_dir(&*self.disk, &future.path, &future.path.with_file_name(name)) {
                    target.observe(&error);
                }
                continue;
            }

            // The partial copy is removed. The move begins again only if the target is online, and the replica is not
            // already there.
            self.remove_future(&future);
            let hosted = hosted.filter(|_| target.is_online());
            if let Some(handle) = hosted.filter(|handle| !Arc::ptr_eq(&handle.shared.log_dir(), &target)) {
                // `begin_move` has logged any failure; the replica stays where it is.
                let _ = self.begin_move(handle, target, now);
            }
        }
    }

    pub(super) fn remove_future(&self, future: &PartitionDir) {
        if let Err(error) = remove_dir_with_files(&*self.disk, &future.path) {
            self.observe(&future.path, &error);
        }
    }

    pub(super) fn topic_of(&self, future: &PartitionDir) -> Option<base::ids::TopicId> {
        partition_metadata::read(&*self.disk, &future.path.join(partition_metadata::FILE_NAME)).ok().flatten()
    }
}

//! Applies metadata updates to this node's replicas: creates, configures and deletes their logs. It has the
//! role of Kafka's `BrokerMetadataPublisher` and `LogManager`.
//!
//! ```text
//!  publish(image, delta):  create new logs ─► publish the image ─► release and rename deleted logs
//! ```
//! Invariants, for the order in which [`ReplicaManager::publish`] makes changes visible to request handlers:
//! - A newly assigned replica is added to the partition table before the image is published, so a request
//!   that sees the assignment finds the log. The exception is a log that cannot be created, or that may
//!   already exist in an offline or removed directory: the image is then published without it.
//! - A deleted or reassigned replica is removed from the partition table after the image is published. The
//!   exception is a topic that is deleted and recreated in one update: its old replicas are removed first,
//!   because the new logs need their directory names.
//!
//! Request handlers see the new role and leader epoch of a replica that stays assigned before the image is
//! published. Its shard applies them asynchronously, so it can still append earlier batches in the old epoch
//! after that. A leader that is reassigned keeps its role until it is removed, and may acknowledge `acks=1`.
//!
//! `a_replica_is_hosted_whenever_the_image_assigns_it` tests the order, and
//! `topic_recreated_in_one_update_gets_a_new_log` the exception for a recreated topic.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};

use base::config::tiered_storage::{RESTORE, Restore};
use base::ids::{DirectoryId, PartitionIndex, ProducerId, TopicId};
use base::time::{MonoTime, Now};
use base::uuid::Uuid;
use metadata::delta::Delta;
use metadata::image::{Image, Partition, ResourceType, Topic};
use storage::config::LogConfig;
use storage::disk::Disk;
use storage::file_names::TopicPartition;
use storage::log::{Log, LogSpec};
use storage::log_dir::PartitionDir;
use storage::remote::Tiering;

use crate::alter_partition_sender::AlterPartitionManager;
use crate::broker::{Broker, MetadataWriter, Random};
use crate::log_dirs::LogDirState;
use crate::partition::{PartitionHandle, PartitionShared, Writer};
use crate::shard::{Adopt, CheckEvent, Op, ShardQueue};
use crate::transactions::TransactionCoordinators;
use crate::transactions::durable_topics::DurableTopics;

mod config_and_leader_state;
pub(crate) mod dir_assignments;
mod dir_moves;
mod dir_placement;
mod lost_replicas;
mod offline_dirs;
mod replica_deletion;
mod stray_logs;

use dir_assignments::Assignments;
use lost_replicas::Repairs;

/// A log directory with the shards that own its partitions.
pub struct HostedDir {
    state: Arc<LogDirState>,
    shards: Vec<Arc<ShardQueue>>,
    /// The number of partitions in the directory.
    partitions: usize,
    /// Whether the directory's partitions have been taken offline after a failure.
    is_taken_offline: bool,
}

/// Creates a log from each specification and returns the results in the same order. The runtime does it in
/// parallel, because each log blocks until its `partition.metadata` is on disk.
pub type CreateLogs = Box<dyn Fn(Vec<LogSpec>, Now) -> Vec<Result<Log, storage::Error>> + Send>;

/// Creates, configures and deletes the replicas of a node.
pub struct ReplicaManager {
    broker: Arc<Broker>,
    writer: MetadataWriter,
    disk: Arc<dyn Disk>,
    create_logs: CreateLogs,
    dirs: Vec<HostedDir>,
    random: Random,
    /// Renamed partition directories and the times to delete them, sorted by time.
    removals: Vec<(MonoTime, PathBuf)>,
    /// Logs found at startup that the first metadata update has not claimed yet.
    #[expect(clippy::vec_box, reason = "a vector of one has room for four")]
    found: BTreeMap<TopicPartition, Vec<Box<Log>>>,
    /// Future replicas (unfinished moves between log directories) found at startup.
    futures: Vec<PartitionDir>,
    /// The directories that AlterReplicaLogDirs requested for replicas that did not exist yet.
    preferred: BTreeMap<TopicPartition, Arc<LogDirState>>,
    /// Whether the first metadata update was applied. A partition that a later update adds cannot have a log yet.
    is_published: bool,
    /// Whether a log directory is in use for the first time, and so replaces any directory that is missing.
    has_new_dir: bool,
    /// Whether logs were renamed or moved, and the checkpoint files still list them.
    has_stale_checkpoints: bool,
    /// Directory assignments that remain to be sent in AssignReplicasToDirs.
    assignments: Assignments,
    repairs: Repairs,
    /// The AlterPartition requests of this node's leaders.
    alter_partition_manager: Arc<AlterPartitionManager>,
    /// The incarnation id that this process registers with; `None` if it does not register.
    incarnation: Option<Uuid>,
    /// Whether the metadata has this incarnation's registration. Until then, leadership in the metadata belongs to the
    /// previous incarnation, whose logs may have been longer, and is ignored.
    is_registered: bool,
}

/// The settings that a topic's configs give its partitions.
#[derive(Clone)]
struct PartitionConfig {
    log: Arc<LogConfig>,
    min_in_sync: i32,
    tiering: Option<Tiering>,
    writer: Writer,
    is_relayed: bool,
}

impl HostedDir {
    /// Creates a directory with its shards. Panics if there are none.
    pub fn new(state: Arc<LogDirState>, shards: Vec<Arc<ShardQueue>>) -> Self {
        assert!(!shards.is_empty(), "every directory has a shard");
        Self { state, shards, partitions: 0, is_taken_offline: false }
    }
}

/// A partition whose log is to be created, with the index of its log directory.
struct NewPartition<'a> {
    topic: &'a Topic,
    index: PartitionIndex,
    dir: usize,
    config: PartitionConfig,
}

impl ReplicaManager {
    /// Creates an instance without partitions. `dirs` are the online directories. By default, logs are
    /// created sequentially.
    pub fn new(broker: Arc<Broker>, disk: Arc<dyn Disk>, dirs: Vec<HostedDir>, random: Random) -> Self {
        let assignments = Assignments::new(broker.clone());
        let alter_partition_manager = AlterPartitionManager::new(broker.controller().waker());
        let create_logs: CreateLogs =
            Box::new(|specs, now| specs.into_iter().map(|spec| Log::create(spec, now)).collect());
        Self {
            writer: broker.take_writer(),
            broker,
            disk,
            create_logs,
            dirs,
            random,
            removals: Vec::new(),
            found: BTreeMap::new(),
            futures: Vec::new(),
            preferred: BTreeMap::new(),
            is_published: false,
            has_new_dir: false,
            has_stale_checkpoints: false,
            repairs: Repairs::default(),
            assignments,
            alter_partition_manager,
            incarnation: None,
            is_registered: true,
        }
    }

    /// Prevents this node from leading until the metadata has its registration as `incarnation`.
    pub fn lead_only_as(&mut self, incarnation: Uuid) {
        self.incarnation = Some(incarnation);
        self.is_registered = false;
    }

    /// Replaces the function that creates logs.
    pub fn create_logs_with(&mut self, create_logs: CreateLogs) {
        self.create_logs = create_logs;
    }

    /// Does the pending work: takes the partitions of failed directories offline, starts and finishes replica
    /// moves, sends AssignReplicasToDirs and AlterPartition, and deletes renamed directories whose delay has
    /// passed.
    ///
    /// # Errors
    /// The last log directory failed, or the one with the metadata log. The node must shut down.
    pub fn run(&mut self, now: Now) -> Result<(), String> {
        self.take_failed_dirs_offline()?;
        self.start_requested_moves(now);
        self.end_moves(now);
        self.review_if_requested();
        self.assignments.submit(now);
        self.alter_partition_manager.submit(&self.broker, now);
        self.delete_renamed_dirs(now);
        Ok(())
    }

    /// Applies a metadata update.
    ///
    /// `write_checkpoints` is called after logs were deleted. Their entries must be gone before a log of the
    /// same name is created, which would otherwise inherit a log start offset beyond its end and a recovery
    /// point that it never reached.
    pub fn publish(
        &mut self,
        image: Arc<Image>,
        delta: &Delta,
        now: Now,
        write_checkpoints: impl Fn(&Broker),
    ) {
        // `is_published` is false only in the first update since startup. A directory is unused if it has neither a
        // checkpoint nor a replica in the metadata.
        if !self.is_published {
            self.has_new_dir = self.dirs.iter().any(|dir| self.is_unused(dir, &image));
        }

        // This process counts as registered once the metadata has its incarnation id, or if it has none and never
        // registers.
        let own = image.broker(self.broker.node());
        let is_registered =
            self.incarnation.is_none_or(|id| own.is_some_and(|broker| broker.incarnation_id == id));
        let is_newly_registered = !std::mem::replace(&mut self.is_registered, is_registered) && is_registered;

        // Configs come first, because new logs are created with them and new topics must never be unchecked.
        self.alter_partition_manager.set_image(image.clone());
        self.apply_broker_configs(&image, delta);
        self.broker.durable_topics.on_metadata_update(&image, delta);
        self.broker.schema_checks().on_metadata_update(&image, delta, &self.broker.layers());

        // A topic that is created again under its old name is removed now, because the new logs need its directories.
        let before = self.broker.image();
        assert!(before.offset() <= image.offset(), "older metadata would delete the logs of newer topics");
        let deleted = delta.topics_deleted.iter();
        let deleted = deleted.filter_map(|(id, name)| Some((before.topic_by_id(*id)?, name)));
        let (replaced, deleted_topics): (Vec<_>, Vec<_>) =
            deleted.partition(|(_, name)| image.topic_by_name(name).is_some());
        for (topic, _) in replaced {
            self.remove_topic(topic, now);
        }
        self.rewrite_stale_checkpoints(&write_checkpoints);

        let reassigned = self.host_assigned_replicas(&image, delta, now, &write_checkpoints);
        self.reconfigure_topics(&image, delta, is_newly_registered);
        assert!(!self.has_unclaimed(), "every startup log is hosted or renamed by the first update");
        self.is_published = true;

        self.publish_and_notify(&before, &image, delta, now);

        // The moves between directories that a restart has interrupted begin again, now that their replicas are
        // hosted.
        self.resume_moves(now);

        // The other replicas are removed only now, when no request is routed to them any more.
        for (topic, _) in deleted_topics {
            self.remove_topic(topic, now);
        }
        for (topic, index) in reassigned {
            tracing::info!(topic = %topic.name, partition = %index, "the replica was assigned to other brokers");
            self.remove_replica(topic, index, now);
        }
        self.rewrite_stale_checkpoints(&write_checkpoints);
    }

    /// Updates, adopts or creates the log of each new or changed partition that is assigned to this broker. Returns the
    /// hosted partitions that are no longer assigned to it.
    fn host_assigned_replicas<'a>(
        &mut self,
        image: &'a Image,
        delta: &Delta,
        now: Now,
        write_checkpoints: &impl Fn(&Broker),
    ) -> Vec<(&'a Topic, PartitionIndex)> {
        // The producer ids in a restored topic must not be given out again, so this broker's block of ids is dropped
        // if it begins below the restore's.
        let created = delta.topics_created.iter().filter_map(|id| image.topic_by_id(*id));
        let restore_of =
            |topic: &Topic| image.topic_config(&topic.name).get(RESTORE)?.parse::<Restore>().ok();
        for restore in created.clone().filter_map(restore_of) {
            self.broker.producer_ids().discard_below(restore.producer_id);
        }

        let created = created.flat_map(|topic| topic.partitions.keys().map(move |index| (topic, *index)));
        let changed = delta.partitions_changed.iter();
        let changed = changed.filter_map(|(id, index)| Some((image.topic_by_id(*id)?, *index)));
        let mut to_create = Vec::new();
        let mut configs = BTreeMap::new();
        let mut assigned = Vec::new();
        let mut reassigned = Vec::new();
        for (topic, index) in created.chain(changed) {
            if topic.partition(index).is_some_and(|partition| self.is_assigned_here(partition)) {
                assigned.push((topic.id, index));
                to_create.extend(self.host(image, topic, index, &mut configs, now));
            } else if self.broker.hosted(topic.id, index).is_some() {
                reassigned.push((topic, index));
            }
        }

        // Incomplete replicas are recorded, and the names of stray logs are freed, before any log is created.
        if !self.is_published {
            self.drop_unassigned_repairs(image);
        }
        self.repairs.persist();
        self.rename_strays(now);
        self.rewrite_stale_checkpoints(write_checkpoints);
        self.create(to_create, now);

        // `review` advances each replica's repair state, and reports its directory to the controller if necessary.
        for (id, index) in assigned {
            if let Some(handle) = self.broker.hosted(id, index) {
                self.review(image, &handle);
            }
        }
        reassigned
    }

    /// Applies changed topic configs. The registration of this incarnation affects all topics, because only then may
    /// this broker lead.
    fn reconfigure_topics(&self, image: &Image, delta: &Delta, is_newly_registered: bool) {
        if is_newly_registered || delta.features_changed || !delta.configs_changed.is_empty() {
            self.dirs.iter().for_each(|dir| dir.state.request_review());
        }
        if is_newly_registered {
            image.topics().for_each(|topic| self.configure(image, topic));
        }

        for resource in &delta.configs_changed {
            if resource.kind == ResourceType::Topic
                && let Some(topic) = image.topic_by_name(&resource.name)
            {
                self.configure(image, topic);
                if let Some(stop) = image.topic_mirror(&topic.name).and_then(|mirror| mirror.stop) {
                    self.broker.producer_ids().discard_below(ProducerId(stop.skipped_producer_ids.end));
                }
            }
        }
    }

    /// Makes `image` visible to request handlers, and then tells everything that follows the metadata.
    fn publish_and_notify(&self, before: &Image, image: &Arc<Image>, delta: &Delta, now: Now) {
        let delayed_responses = self.broker.failover().record_crashes(before, image, delta, now);
        self.broker.publish_image(&self.writer, image.clone());

        // Tiered storage ignores the deletion of a topic that the published image still has, so this comes second.
        for topic in delta.topics_deleted.keys().filter_map(|id| before.topic_by_id(*id)) {
            self.record_remote_deletion(before, topic);
        }
        delayed_responses.iter().for_each(|response| response.expire());

        self.broker.groups().on_metadata_update(&self.broker, delta);
        TransactionCoordinators::on_metadata_update(&self.broker, delta);
        if let Some(shares) = self.broker.shares() {
            shares.on_metadata_update(&self.broker, delta);
        }

        // These responses may send clients to the coordinators, so the coordinators learn their partitions first.
        self.broker.auto_creation().release(image);

        self.notify_active_brokers(image, delta);
        if !delta.is_empty() {
            self.broker.mirrors().notify();
        }
        self.count_isr_changes(before, image, delta);
    }

    /// Releases all partitions. Each log arrives at the receiver once its shard has run the operations
    /// submitted before.
    pub fn release_all(self) -> Receiver<Log> {
        let (sender, receiver) = channel();
        for handle in self.broker.partitions() {
            let sender = sender.clone();
            let take = move |log| {
                // The receiver is gone only if the caller no longer wants to close the logs.
                let _ = sender.send(log);
            };
            handle.shard.submit_one(Op::Release(handle.slot, Box::new(take)));
        }
        receiver
    }

    /// Returns when [`ReplicaManager::run`] must be called next, even without events.
    pub fn next_timeout(&self) -> Option<MonoTime> {
        self.removals
            .first()
            .map(|(at, _)| *at)
            .into_iter()
            .chain(self.alter_partition_manager.next_timeout())
            .chain(self.assignments.next_timeout())
            .min()
    }

    /// Makes every leader shrink its ISR by the followers that have lagged for longer than
    /// `replica.lag.time.max.ms`.
    pub fn check_in_sync(&self) {
        let lag_ms = self.broker.config().replica_lag_time_max_ms;
        for shard in self.dirs.iter().flat_map(|dir| &dir.shards) {
            shard.submit_one(Op::CheckInSync(lag_ms));
        }
    }

    fn count_isr_changes(&self, before: &Image, image: &Image, delta: &Delta) {
        let node = self.broker.node();
        for (topic, index) in &delta.partitions_changed {
            let [before, after] = [before, image].map(|image| {
                image
                    .partition(*topic, *index)
                    .filter(|partition| partition.leader == node)
                    .map(|partition| partition.isr.len())
            });
            if let (Some(before), Some(after)) = (before, after) {
                self.broker.metrics().count_isr(before, after);
            }
        }
    }

    /// Notifies the leaders of brokers that may have become eligible for the ISR.
    fn notify_active_brokers(&self, image: &Image, delta: &Delta) {
        let changed = delta.brokers_changed.iter().filter_map(|id| image.broker(*id));
        for broker in changed.filter(|broker| broker.is_active() && broker.id != self.broker.node()) {
            for shard in self.dirs.iter().flat_map(|dir| &dir.shards) {
                shard.submit_one(Op::IsAlive(broker.id, broker.epoch));
            }
        }
    }

    /// Makes every shard apply retention to its logs.
    pub fn maintain(&self) {
        for shard in self.dirs.iter().flat_map(|dir| &dir.shards) {
            shard.submit_one(Op::Maintain);
        }
    }

    /// Applies retention immediately in directories that are full.
    pub fn reclaim_space(&self) {
        for shard in self.dirs.iter().filter(|dir| dir.state.is_full()).flat_map(|dir| &dir.shards) {
            shard.submit_one(Op::Maintain);
        }
    }

    /// Makes every shard expire producers that have been idle for longer than `producer.id.expiration.ms`.
    pub fn expire_producers(&self) {
        for shard in self.dirs.iter().flat_map(|dir| &dir.shards) {
            shard.submit_one(Op::ExpireProducers);
        }
    }

    fn is_assigned_here(&self, partition: &Partition) -> bool {
        partition.replicas.contains(&self.broker.node())
    }

    /// Handles a partition that is assigned to this node: updates its leader and ISR if it is hosted, or
    /// adopts an existing log. Otherwise returns the log to create. `configs` caches each topic's settings.
    fn host<'a>(
        &mut self,
        image: &Image,
        topic: &'a Topic,
        index: PartitionIndex,
        configs: &mut BTreeMap<TopicId, PartitionConfig>,
        now: Now,
    ) -> Option<NewPartition<'a>> {
        let partition = topic.partition(index)?;
        let config = configs.entry(topic.id).or_insert_with(|| self.partition_config(image, topic)).clone();
        // An offline replica stays hosted: a new log in its place would hide its data.
        if let Some(handle) = self.broker.hosted(topic.id, index) {
            let leader_and_isr = self.publish_leader_state(&handle.shared, partition, &config);
            handle.shard.submit_one(Op::LeaderAndIsr(handle.slot, leader_and_isr));
            return None;
        }

        let name = TopicPartition::new(topic.name.as_ref(), index.0);
        if let Some(log) = self.claim_startup_log(&name, topic, now) {
            let dir = self.dir_of(&log.dir()).expect("a startup log is in a log directory");
            self.adopt_existing(log, NewPartition { topic, index, dir, config });
            return None;
        }

        let assigned = partition.directory(self.broker.node()).unwrap_or(DirectoryId::UNASSIGNED);
        let Some(dir) = self.choose_dir(assigned, &name, self.is_new(topic.id, index)) else {
            tracing::warn!(partition = %name, directory = %assigned, "not creating the log: it may exist in an offline directory");
            return None;
        };

        // If the only copy is in a directory that was removed from `log.dirs`, no empty log is created in its place.
        if !self.is_new(topic.id, index) && self.awaits_removed_dir(partition, assigned) {
            self.leave_offline(&name, assigned);
            return None;
        }

        // If the assigned disk was replaced, the new log is marked as incomplete. If an interrupted move has left a
        // future replica, that is promoted instead of creating a log.
        self.check_replaced_disk(&name, assigned);
        if let Some(log) = self.promote(&name, topic.id, dir, now) {
            self.adopt_existing(log, NewPartition { topic, index, dir, config });
            return None;
        }

        // The partition is counted before its log exists, so that the next placement in this update sees it.
        self.dirs[dir].partitions += 1;
        Some(NewPartition { topic, index, dir, config })
    }

    /// Creates and adopts the logs of new partitions.
    fn create(&mut self, new: Vec<NewPartition<'_>>, now: Now) {
        let spec = |new: &NewPartition<'_>| {
            let topic_partition = TopicPartition::new(new.topic.name.as_ref(), new.index.0);
            LogSpec {
                disk: self.disk.clone(),
                dir: self.dirs[new.dir].state.path().join(topic_partition.dir_name()),
                topic_partition,
                topic_id: Some(new.topic.id),
                config: new.config.log.clone(),
            }
        };

        let created = (self.create_logs)(new.iter().map(spec).collect(), now);
        for (new, created) in new.into_iter().zip(created) {
            self.dirs[new.dir].partitions -= 1;
            match created {
                Ok(log) => self.adopt(log, new),
                Err(error) => {
                    let (topic, partition) = (&new.topic.name, new.index);
                    tracing::error!(%topic, %partition, %error, "cannot create the partition's log");
                    self.dirs[new.dir].state.observe(&error);
                }
            }
        }
    }

    /// Returns the index of the log directory that contains a partition directory.
    fn dir_of(&self, partition: &Path) -> Option<usize> {
        self.dirs.iter().position(|dir| partition.parent() == Some(dir.state.path()))
    }

    /// Reports an error on a partition directory to its log directory.
    fn observe(&self, partition: &Path, error: &storage::Error) {
        if let Some(dir) = self.dir_of(partition) {
            self.dirs[dir].state.observe(error);
        }
    }

    /// Hands a log to a shard of its directory, and adds the partition to the broker's table.
    fn adopt(&mut self, mut log: Log, new: NewPartition<'_>) {
        let NewPartition { topic, index, dir, config } = new;
        let partition = topic.partition(index).expect("the partition is of this topic");
        let leader_and_isr = self.leader_state_of(partition, &config);
        let dir = &mut self.dirs[dir];
        dir.partitions += 1;
        let hash = topic.id.0.as_u128() as usize ^ index.0 as usize;
        let shard = dir.shards[hash % dir.shards.len()].clone();
        let slot = shard.reserve();

        // `open_tiered` gives a tiered log back its start offset, which may be below its first local segment.
        log.open_tiered(config.tiering);
        let reader = log.reader();
        let (name, state) = (topic.name.clone(), dir.state.clone());
        let shared = Arc::new(PartitionShared::new(topic.id, name, index, &leader_and_isr, reader, state));
        if let Some(tiers) = self.broker.tiered_storage() {
            _ = shared.tiers.set(tiers.clone());
        }
        if let Some(relay) = self.broker.relay() {
            shared.relay.get_or_init(|| relay.clone());
        }

        let is_tiered = config.tiering.is_some();
        // A tiered log must be compared with the store before it takes records, unless its topic is created now: by a
        // later update than the first, and absent from the previous image. Such a topic has nothing in the store,
        // unless a mirror creates a deleted topic again, with the same id.
        let is_created = self.is_published
            && config.writer == Writer::Clients
            && self.broker.image().partition(topic.id, index).is_none();
        if is_tiered && !is_created && self.broker.tiered_storage().is_some() {
            shared.advance_store_check(CheckEvent::Required);
        }

        if DurableTopics::are_relevant_to(&topic.name) {
            shared.durable_topics.get_or_init(|| self.broker.durable_topics.clone());
        }

        // The logs that the first update adopts are passed as found at startup.
        self.repairs.adopt(&shared, !self.is_published);
        let (config, alter_partition_manager) = (config.log, self.alter_partition_manager.clone());
        let adopt =
            Adopt { slot, log, shared: shared.clone(), config, leader_and_isr, alter_partition_manager };
        shard.submit_one(Op::Adopt(Box::new(adopt)));
        let handle = PartitionHandle { shard, slot, shared };

        self.broker.insert_partition(&self.writer, handle);

        // `begin_tiering` starts the next round of tiered storage early, or logs an error if this broker has none.
        if is_tiered {
            self.begin_tiering(topic);
        }
    }
}

#[cfg(test)]
mod tests;

//! A node's replica of the metadata log: connects the Raft state machine, the log and the controller.
//!
//! ```text
//! submit(request, id) ─► run(now) ─► Sync(job) ─► fsync on any thread ─► synced(result) ─► run(now)
//!                                                                                          │
//!                                                  Publish{image, delta} before Reply{id} ◄┘
//! ```
//! The replica has no thread and no clock, so the `ottla` binary and the simulator run the same code.
//!
//! Invariants:
//! - If a request writes metadata records, its successful reply comes after they are committed, and after the
//!   [`NodeEffect::Publish`] of an image that has them on this node. Other nodes may publish it later. Voter
//!   changes and an upgrade of `kraft.version` write only Raft control records, and are not covered. Tested
//!   by `a_reply_waits_for_the_sync_and_comes_after_its_image`.
//! - A published image has only committed metadata records, and none of an open metadata transaction. Its
//!   `kraft.version` comes from a control record, which may be uncommitted. Tested by
//!   `uncommitted_records_are_never_published`.
//! - After startup, no image is published until this replica has reached the high watermark that the leader
//!   last reported, or has committed a record as the leader. The broker would treat the logs of topics that
//!   an older image lacks as strays. Tested by `the_first_image_after_a_restart_has_all_committed_records`.

#[cfg(test)]
mod apache_interop_tests;
mod committed;
mod files;
mod follower;
mod inbound_requests;
mod load;
pub mod recovery;
#[cfg(test)]
mod scale_tests;
mod snapshots;
mod stored_levels;
#[cfg(test)]
mod tests;
mod voter_changes;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::config::BrokerConfig;
use base::error_code::ErrorCode;
use base::ids::{DirectoryId, LeaderEpoch, NodeId, Offset, TopicId};
use base::time::{MonoTime, Now, WallTime};
use bytes::Bytes;
use machine::{Failure, Output, Shard};
use protocol::metadata_record::MetadataRecord;
use quorum::{
    Endpoint, Loaded as QuorumLoaded, Quorum, ReplicaKey, Settings as QuorumSettings, Timing, Voter, VoterSet,
};
use storage::append::Origin;
use storage::config::{CleanupPolicy, LogConfig};
use storage::disk::Disk;
use storage::file_names::{METADATA_TOPIC, TopicPartition};
use storage::flush::{SyncJob, Synced};
use storage::log::{Log, LogSpec, Recovery};
use wire::builder::BatchBuilder;
use wire::compress::Compression;

use crate::bootstrap;
use crate::controller::{Controller, ControllerReply, ControllerRequest, ControllerSettings, Random};
use crate::delta::Delta;
use crate::error::Error;
use crate::image::{Image, KRAFT_VERSION, METADATA_VERSION};
use crate::record_versions::record_version;
use committed::Committed;
use files::Files;
pub(crate) use files::io_error;
pub use follower::Message;
use inbound_requests::DelayedFetch;
pub use inbound_requests::ResponseCallback;
use snapshots::Snapshots;
pub use stored_levels::check_stored_levels;

/// The levels of `kraft.version` that this node can follow.
const KRAFT_VERSIONS: (i16, i16) = (0, 1);

/// Kafka's limit for one batch of the metadata log.
const BATCH_BYTES_MAX: u32 = 8 << 20;

/// The configuration of a metadata replica.
#[derive(Clone, Debug)]
pub struct NodeSettings {
    /// `node.id`.
    pub node_id: NodeId,
    /// `cluster.id` of `meta.properties`.
    pub cluster_id: String,
    /// The log directory that holds the metadata log: `metadata.log.dir`, or the first of `log.dirs`.
    pub metadata_dir: PathBuf,
    /// The `directory.id` of `metadata_dir`.
    pub directory_id: DirectoryId,
    /// This node's advertised controller listeners, the default one first.
    pub endpoints: Vec<Endpoint>,
    /// `controller.quorum.voters`; `None` when the log holds the voters.
    pub static_voters: Option<VoterSet>,
    /// `controller.quorum.bootstrap.servers`: the endpoints used to discover the leader.
    pub servers: Vec<Endpoint>,
    /// Whether this node has the controller role. A broker-only node is always an observer.
    pub is_controller: bool,
    /// `controller.quorum.auto.join.enable`: a controller that is not a voter adds itself.
    pub auto_join: bool,
    /// The Raft timeouts.
    pub timing: Timing,
    /// `controller.quorum.fetch.max.bytes`: the maximum size of a fetch response.
    pub fetch_max_bytes: i32,
    /// The controller's configuration.
    pub controller: ControllerSettings,
    /// `metadata.log.max.record.bytes.between.snapshots`: a snapshot is due after this many bytes of records.
    pub snapshot_bytes: u64,
    /// `metadata.log.max.snapshot.interval.ms`: a snapshot is also due after this long, if there are new
    /// records.
    pub snapshot_interval_ms: i64,
    /// `metadata.max.retention.bytes`: old snapshots and segments are deleted while log and snapshots exceed
    /// this.
    pub retention_bytes: i64,
    /// `metadata.max.retention.ms`: older snapshots are deleted, with the log before the oldest one retained.
    pub retention_ms: i64,
}

/// An action for the caller. Effects must be executed in the order given.
pub enum NodeEffect {
    /// Publish this committed image, and update everything that depends on it.
    Publish {
        /// The image.
        image: Arc<Image>,
        /// The changes since the previously published image.
        delta: Delta,
    },
    /// Send the response to a request. The response is `NOT_CONTROLLER` if this node is not the leader, or lost
    /// leadership before the request completed.
    Reply {
        /// The id that the request was submitted with.
        id: u64,
        /// The response.
        response: Result<ControllerReply, ErrorCode>,
    },
    /// Run this fsync on any thread, and pass the result to [`MetadataReplica::synced`]. At most one fsync is in
    /// flight.
    Sync(SyncJob),
}

/// A node's replica of the metadata log, and its controller, which is active while the replica is the leader.
pub struct MetadataReplica {
    settings: NodeSettings,
    pub(crate) log: Log,
    files: Files,
    committed: Committed,
    quorum: Quorum,
    shard: Shard<Controller>,
    snapshots: Snapshots,
    /// The requests that wait for the next [`MetadataReplica::run`], each with its id.
    submitted: Vec<(u64, ControllerRequest)>,
    /// The requests waiting for a voter change, each with the function that builds its response.
    pending_voter_changes: BTreeMap<u64, voter_changes::ResponseBuilder>,
    /// UpdateFeatures requests that go to the controller once the quorum has raised `kraft.version`.
    pending_upgrades: BTreeMap<u64, ControllerRequest>,
    /// The shard's outputs that are not yet handled.
    outputs: Vec<Output<Controller>>,
    /// The effects that are not yet returned to the caller.
    effects: Vec<NodeEffect>,
    /// The batches that are appended but not yet published.
    unpublished: VecDeque<UnpublishedBatch>,
    /// The image at the log end offset, against which the next batch's delta is computed.
    appended: Image,
    published: Arc<Image>,
    /// Whether an image has been published since startup.
    has_published: bool,
    /// Whether the next delta must be computed by comparing images, because the state was loaded from disk.
    needs_image_diff: bool,
    /// The log end offset when the state was last loaded from disk.
    loaded_end: Offset,
    /// The records below this offset were appended by an earlier process.
    inherited_end: Offset,
    /// The delayed fetches of other replicas.
    delayed_fetches: Vec<DelayedFetch>,
    /// The log state when the delayed fetches were last checked.
    last_log_state: inbound_requests::LogState,
    /// The leader's last reported high watermark, which may exceed the local log end offset.
    leader_high_watermark: Offset,
}

/// A batch that is appended but not yet published.
struct UnpublishedBatch {
    /// The offset after the batch's last record.
    end: Offset,
    delta: Delta,
    timestamp: WallTime,
    size: u64,
}

impl MetadataReplica {
    /// Opens the metadata log of a formatted directory, loads it and starts the Raft replica. A sole voter
    /// elects itself in a new epoch. Nothing is published until records are known to be committed.
    ///
    /// # Errors
    /// An I/O error, a corrupt file, or a voter set that is invalid for this node.
    pub fn open(
        disk: Arc<dyn Disk>,
        settings: NodeSettings,
        now: Now,
        random: Box<dyn Random>,
    ) -> Result<Self, Error> {
        let bootstrap = bootstrap::read(&*disk, &settings.metadata_dir)?;
        let dir = log_dir(&settings.metadata_dir);

        // `committed` holds the offset that this replica last knew to be committed. It also records whether the
        // replica has halted over a conflict with committed records, and must not start again without an operator.
        let mut committed = Committed::read(&disk, &dir)?;
        committed.check_not_halted()?;

        let config = settings.controller.configs.broker_config().ok();
        let (mut log, files) = open_log(&disk, &dir, config.as_ref(), committed.offset(), now)?;
        let loaded =
            load::load(&mut log, &files, &settings.cluster_id, settings.static_voters.as_ref(), now)?;
        let quorum = open_quorum(&settings, &log, &files, &loaded, now)?;

        // A sole voter has no other replica from which to fetch the committed records that its log has lost. Any other
        // replica fetches them again, and lowers its committed offset to the end of its log.
        let log_end = log.ends().log_end;
        let known = committed.offset();
        if log_end < known && quorum.is_voter() && quorum.history().voters().len() == 1 {
            return Err(
                committed.halt(&format!("the log ends at offset {log_end}, but {known} was committed here"))
            );
        }
        committed.set(known.min(log_end))?;

        // `loaded.committed` is the state that is known to be committed, and `loaded.state` is the state at the log
        // end offset.
        let controller = Controller::new(settings.controller.clone(), settings.node_id, random, bootstrap);
        let mut shard = Shard::new(loaded.committed.clone(), controller);
        shard.load(loaded.committed, loaded.committed_end, loaded.state.clone(), log_end);
        let snapshots = Snapshots::new(&settings, loaded.snapshots, loaded.bytes_since_snapshot, now);

        let cluster_id = settings.cluster_id.clone();
        let mut node = Self {
            settings,
            log,
            files,
            committed,
            quorum,
            shard,
            snapshots,
            submitted: Vec::new(),
            pending_voter_changes: BTreeMap::new(),
            pending_upgrades: BTreeMap::new(),
            outputs: Vec::new(),
            effects: Vec::new(),
            unpublished: VecDeque::new(),
            appended: loaded.state.image().clone(),
            published: Arc::new(Image::empty(cluster_id)),
            has_published: false,
            needs_image_diff: false,
            loaded_end: log_end,
            inherited_end: log_end,
            delayed_fetches: Vec::new(),
            last_log_state: inbound_requests::LogState::default(),
            leader_high_watermark: Offset::ZERO,
        };
        node.snapshots.set_last_timestamp(loaded.last_timestamp);

        let mut effects = Vec::new();
        node.quorum.start(now, &mut effects);
        node.apply(effects, now)?;
        Ok(node)
    }

    /// Queues a request. `id` is returned with the reply.
    pub fn submit(&mut self, request: ControllerRequest, id: u64) {
        self.submitted.push((id, request));
    }

    /// Handles the queued requests and expired timers, and writes the resulting records. Call it after each
    /// `submit` and `synced`, and at [`MetadataReplica::next_timeout`].
    ///
    /// # Errors
    /// The metadata log failed: the process must halt.
    pub fn run(&mut self, now: Now, effects: &mut Vec<NodeEffect>) -> Result<(), Error> {
        let mut due = Vec::new();
        self.quorum.durable(self.log.ends().durable_end, &mut due);
        self.quorum.tick(now, &mut due);
        self.apply(due, now)?;

        self.shard.tick(now, &mut self.outputs);
        self.handle_outputs(now);
        for (id, request) in std::mem::take(&mut self.submitted) {
            let Some(request) = self.route_to_raft(id, request, now)? else { continue };
            self.shard.submit(id, request, now, &mut self.outputs);
            self.handle_outputs(now);
        }

        self.log.write_staged(now)?;
        self.record_committed()?;
        self.maintain(now)?;
        self.retry_delayed_fetches(now)?;

        effects.append(&mut self.effects);
        effects.extend(self.log.sync_job().map(NodeEffect::Sync));
        Ok(())
    }

    /// Handles a completed fsync.
    ///
    /// # Errors
    /// The fsync failed. The process must halt, because the log's contents on disk are unknown.
    pub fn synced(&mut self, synced: Synced, now: Now) -> Result<(), Error> {
        self.log.synced(synced, now)?;
        let mut effects = Vec::new();
        self.quorum.durable(self.log.ends().durable_end, &mut effects);
        self.apply(effects, now)
    }

    /// Returns when [`MetadataReplica::run`] next has work to do.
    pub fn next_timeout(&self) -> Option<MonoTime> {
        let timers = [
            self.shard.next_timeout(),
            self.snapshots.next_timeout(),
            self.quorum.next_timeout(),
            self.next_fetch_deadline(),
            (!self.submitted.is_empty()).then_some(MonoTime(0)),
        ];
        timers.into_iter().flatten().min()
    }

    /// Returns the last published image, or an empty one before the first.
    pub fn image(&self) -> Arc<Image> {
        self.published.clone()
    }

    /// Returns whether this node is the active controller.
    pub fn is_active(&self) -> bool {
        self.quorum.is_leader()
    }

    /// Returns the active controller's endpoint, if it is known and is another node.
    pub fn active_controller(&self) -> Option<&Endpoint> {
        self.quorum.leader_endpoint()
    }

    /// Begins a graceful shutdown. A leader resigns, so that the other voters elect a successor at once.
    ///
    /// # Errors
    /// The disk failed: the process must halt.
    pub fn shut_down(&mut self, now: Now) -> Result<(), Error> {
        let mut effects = Vec::new();
        self.quorum.shut_down(now, &mut effects);
        self.apply(effects, now)
    }

    /// Returns whether this node is not the leader, and has no EndQuorumEpoch request outstanding.
    pub fn has_handed_over(&self) -> bool {
        self.quorum.has_handed_over()
    }

    /// Returns the id of the voter with this endpoint. The leader's reported endpoint takes precedence,
    /// because the local voter set is empty or stale until this replica has fetched from that leader.
    pub fn voter_at(&self, endpoint: &Endpoint) -> Option<NodeId> {
        let is_same = |other: &Endpoint| (&other.host, other.port) == (&endpoint.host, endpoint.port);
        if self.quorum.leader_endpoint().is_some_and(is_same) {
            return self.quorum.leader();
        }
        self.quorum
            .history()
            .voters()
            .iter()
            .find(|voter| voter.endpoints.iter().any(is_same))
            .map(|voter| voter.key.id)
    }

    /// Returns the leader epoch of the partition's last unclean election since the snapshot that this node has loaded.
    pub fn unclean_election(&self, topic: TopicId, index: base::ids::PartitionIndex) -> Option<LeaderEpoch> {
        self.shard.committed().unclean_election(topic, index)
    }

    /// Returns the topics deleted in the committed part of the retained log. Each call scans that whole part.
    pub fn deleted_topics(&self) -> BTreeSet<TopicId> {
        load::deleted_topics(&self.log).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot search the metadata log for deleted topics");
            BTreeSet::new()
        })
    }

    /// Returns whether this node has the controller role.
    pub fn is_controller(&self) -> bool {
        self.settings.is_controller
    }

    /// Returns whether this node is a voter and another voter could take over.
    pub fn has_other_voters(&self) -> bool {
        self.quorum.is_voter() && self.quorum.history().voters().len() > 1
    }

    /// Returns the quorum's leader, or `NONE`, and the current epoch.
    pub fn leader(&self) -> (NodeId, LeaderEpoch) {
        (self.quorum.leader().unwrap_or(NodeId::NONE), self.quorum.epoch())
    }

    /// Writes a snapshot if worthwhile, then fsyncs and closes the log.
    ///
    /// # Errors
    /// The disk failed.
    pub fn close(mut self, now: Now) -> Result<(), Error> {
        if self.snapshots.is_due_at_shutdown() {
            self.snapshot(now)?;
        }
        self.record_committed()?;
        self.committed.sync()?;
        self.log.close(now)?;
        Ok(())
    }

    /// Stores the high watermark in the `committed-offset` file, but never beyond the fsynced end of the log: a power
    /// loss must not leave that offset above the log's end.
    fn record_committed(&mut self) -> Result<(), Error> {
        let durable = self.shard.high_watermark().min(self.log.ends().durable_end);
        self.committed.set(durable.max(self.committed.offset()))
    }

    /// Executes the effects of the Raft state machine, in order.
    fn apply(&mut self, effects: Vec<quorum::Effect>, now: Now) -> Result<(), Error> {
        for effect in effects {
            match effect {
                quorum::Effect::WriteState(text) => self.files.write_state(&text)?,
                quorum::Effect::Append { base, end, batch } => {
                    let staged = self.log.stage(now, self.quorum.epoch(), batch, Origin::RaftLeader);
                    let staged = staged.map_err(|refusal| {
                        let reason = refusal.message.unwrap_or_default();
                        Error::Refused(format!("{}: {reason}", self.log.dir().display()))
                    })?;
                    assert_eq!((staged.first_offset, staged.last_offset.next()), (base, end));
                    self.log.write_staged(now)?;

                    // The batch holds Raft control records, which the shard does not replay. One may set
                    // `kraft.version`.
                    self.shard.skip_to(end);
                    self.sync_kraft_version();
                }
                quorum::Effect::Changed(id, outcome) => self.on_voter_change(id, outcome),
                quorum::Effect::Elected(epoch) => {
                    tracing::info!(epoch = epoch.0, "became the leader of the metadata quorum");

                    // The new active controller may write its activation records, which `handle_outputs` stages in the
                    // log.
                    self.shard.elected(epoch, self.log.ends().log_end, now, &mut self.outputs);
                    self.handle_outputs(now);
                    self.log.write_staged(now)?;
                }
                quorum::Effect::Resigned => {
                    tracing::info!("no longer the leader of the metadata quorum");
                    let mut outputs = Vec::new();
                    self.shard.stepped_down(&mut outputs);
                    for output in outputs {
                        self.release(output);
                    }
                }
                quorum::Effect::HighWatermark(offset) => self.commit(offset),
                quorum::Effect::Replicate(bytes) => self.replicate(bytes, now)?,
                quorum::Effect::Follow(offset) => {
                    // `offset` is the leader's high watermark, which may be beyond the end of this log. The local high
                    // watermark is capped at that end, and `follow_high_watermark` returns it only if it has advanced.
                    self.leader_high_watermark = offset;
                    if let Some(offset) = self.quorum.follow_high_watermark(offset) {
                        self.commit(offset);
                    }
                }
                quorum::Effect::Truncate { epoch, end } => self.truncate(epoch, end, now)?,
                quorum::Effect::InstallSnapshot(id, bytes) => self.install_snapshot(id, bytes, now)?,
            }
        }
        Ok(())
    }

    /// Returns whether this replica is the leader, or has reached the leader's last reported high watermark.
    pub fn is_current(&self) -> bool {
        self.quorum.is_leader() || self.quorum.high_watermark() >= Some(self.leader_high_watermark)
    }

    /// Returns whether all records below `end` are committed locally, and published by the last
    /// [`Self::run`].
    pub fn has_committed(&self, end: Offset) -> bool {
        self.has_published && end <= self.shard.high_watermark()
    }

    /// Copies `kraft.version` from the quorum into the image, because no metadata record sets it.
    fn sync_kraft_version(&mut self) {
        let level = self.quorum.history().kraft_version();
        if self.shard.replicated_state().image().feature(KRAFT_VERSION) != level {
            self.shard.amend(|state| state.set_kraft_version(level));
            self.appended = self.shard.replicated_state().image().clone();
        }
    }

    /// Advances the high watermark: publishes the committed image, then releases the replies that waited for
    /// it.
    fn commit(&mut self, high_watermark: Offset) {
        self.log.set_high_watermark(high_watermark);
        let mut outputs = Vec::new();
        if self.quorum.is_leader() {
            self.shard.committed_to(self.quorum.epoch(), high_watermark, &mut outputs);
        } else {
            self.shard.followed_to(high_watermark);
        }

        self.publish(high_watermark);
        for output in outputs {
            self.release(output);
        }
    }

    /// Publishes the committed image with the delta since the last publication, unless the image is no newer than
    /// that.
    fn publish(&mut self, high_watermark: Offset) {
        let mut delta = Delta::default();
        while let Some(appended) = self.unpublished.pop_front_if(|appended| appended.end <= high_watermark) {
            delta.merge(appended.delta);
            self.snapshots.committed(appended.size, appended.timestamp);
        }

        // The broker treats logs of unknown topics as strays, so the first image must include all committed records.
        // `is_partial` says that the committed state does not yet cover all local records below the high watermark. A
        // replica is current if it leads, or has reached the leader's last reported high watermark.
        let is_partial = self.shard.committed_end() < high_watermark.min(self.log.ends().log_end);
        if !self.has_published && (is_partial || !self.is_current()) {
            return;
        }

        let image = self.shard.committed().published();
        // After a reload from disk, the committed image may be older than the published one. Publication must never go
        // backwards. `kraft.version` counts as progress too, because a control record sets it.
        let progress = |image: &Image| (image.offset(), image.kraft_version);
        if self.has_published && progress(image) <= progress(&self.published) {
            return;
        }

        let image = Arc::new(image.clone());
        if self.needs_image_diff {
            delta = Delta::between(&self.published, &image);
        }
        // The records that were loaded from disk have no deltas, so images are compared until all are committed.
        self.needs_image_diff = self.shard.committed_end() < self.loaded_end;
        if !self.has_published {
            delta = Delta::from_nothing(&image);
            self.has_published = true;
        }

        self.published = image.clone();
        self.effects.push(NodeEffect::Publish { image, delta });
    }

    /// Handles the shard's outputs. Each batch is appended before the next decision, so that a batch that the
    /// log rejects fails no other request.
    fn handle_outputs(&mut self, now: Now) {
        while !self.outputs.is_empty() {
            for output in std::mem::take(&mut self.outputs) {
                match output {
                    Output::Append { epoch, base, records, .. } => self.append(epoch, base, &records, now),
                    other => self.release(other),
                }
            }
        }
    }

    /// Stages a decision's records in the log as one batch. If the log rejects the batch, the shard rolls it back.
    fn append(&mut self, epoch: LeaderEpoch, base: Offset, records: &[MetadataRecord], now: Now) {
        let end = base.plus(records.len() as i64);
        let metadata_version = self.shard.replicated_state().image().feature(METADATA_VERSION);
        let staged = encode(epoch, base, records, metadata_version, now.wall).and_then(|batch| {
            let size = batch.len() as u64;
            let staged = self.log.stage(now, epoch, batch, Origin::RaftLeader);
            staged.map(|_| size).map_err(|refusal| refusal.message.unwrap_or_default())
        });
        let size = match staged {
            Ok(size) => size,
            Err(reason) => {
                tracing::error!(%base, reason, "a batch of metadata records was not appended");
                return self.shard.append_failed(epoch, base, now, &mut self.outputs);
            }
        };

        self.quorum.appended(end);
        let mut delta = Delta::default();
        for record in records {
            delta.note(&self.appended, record);
        }
        self.appended = self.shard.replicated_state().image().clone();
        self.unpublished.push_back(UnpublishedBatch { end, delta, timestamp: now.wall, size });
    }

    /// Turns a reply of the shard into an effect for the caller.
    fn release(&mut self, output: Output<Controller>) {
        match output {
            Output::Reply(id, result) => {
                let response = result.map_err(|failure| match failure {
                    Failure::NotLeader => ErrorCode::NOT_CONTROLLER,
                    Failure::AppendFailed | Failure::Undone => ErrorCode::UNKNOWN_SERVER_ERROR,
                    Failure::TimedOut => ErrorCode::REQUEST_TIMED_OUT,
                });
                self.effects.push(NodeEffect::Reply { id, response });
            }
            Output::Effect(never) => match never {},
            Output::Append { .. } => unreachable!("nothing is appended by a commit"),
        }
    }

    /// Writes a snapshot if one is due, applies retention, and removes deleted segment files.
    fn maintain(&mut self, now: Now) -> Result<(), Error> {
        if self.snapshots.is_due(now) {
            self.snapshot(now)?;
        }
        self.log.remove_deleted_files(now)?;
        Ok(())
    }

    /// Writes a snapshot of the committed image and applies retention, unless a metadata transaction is open.
    fn snapshot(&mut self, now: Now) -> Result<(), Error> {
        let state = self.shard.committed();
        if self.has_published && state.open_transaction().is_none() {
            let image = state.image().clone();
            self.snapshots.write(&image, self.quorum.history(), &self.files, now)?;
            self.snapshots.clean(&mut self.log, &mut self.quorum, &self.files, now)?;
        }
        Ok(())
    }
}

/// Encodes `records` as one batch, each in the record version that `metadata_version` selects.
fn encode(
    epoch: LeaderEpoch,
    base: Offset,
    records: &[MetadataRecord],
    metadata_version: i16,
    now: WallTime,
) -> Result<Bytes, String> {
    let mut batch = BatchBuilder::new(Compression::None).base_offset(base).partition_leader_epoch(epoch);
    for record in records {
        let mut value = wire::output::Output::new();
        let version = record_version(record, metadata_version);
        record.encode(version, &mut value).map_err(|error| error.to_string())?;
        let value = value.to_bytes().map_err(|error| error.to_string())?;
        batch.append(now.0, None, Some(&value), &[]);
    }
    Ok(batch.finish())
}

/// Returns the metadata log's folder in a log directory.
pub(crate) fn log_dir(metadata_dir: &Path) -> PathBuf {
    metadata_dir.join(TopicPartition::new(METADATA_TOPIC, 0).dir_name())
}

/// Opens the log in `dir`. Recovery quarantines what it truncates below `committed`.
fn open_log(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    broker: Option<&BrokerConfig>,
    committed: Offset,
    now: Now,
) -> Result<(Log, Files), Error> {
    let topic_partition = TopicPartition::new(METADATA_TOPIC, 0);
    let parent = dir.parent().unwrap_or(dir);
    let dir = dir.to_owned();
    disk.create_dir_all(&dir).map_err(|error| io_error("create", &dir, error))?;
    // The directory's entry must be durable before any file in it counts as durable.
    disk.sync_dir(parent).map_err(|error| io_error("sync", parent, error))?;
    let files = Files::new(disk.clone(), dir.clone());
    files.remove_leftovers()?;

    // Snapshot retention drives deletion: segments are deleted only below the log start offset. So the log's own
    // retention is unlimited (-1).
    let default = LogConfig::default();
    let config = LogConfig {
        segment_bytes: broker
            .map_or(default.segment_bytes, |broker| broker.metadata_log_segment_bytes.unsigned_abs()),
        segment_ms: broker.map_or(default.segment_ms, |broker| broker.metadata_log_segment_ms),
        retention_ms: -1,
        retention_bytes: -1,
        max_message_bytes: BATCH_BYTES_MAX,
        timestamp_after_max_ms: i64::MAX,
        cleanup_policy: CleanupPolicy::DELETE,
        ..default
    };
    let spec = LogSpec {
        disk: disk.clone(),
        dir,
        topic_partition,
        topic_id: Some(TopicId::METADATA),
        config: Arc::new(config),
    };

    // The metadata log has no clean shutdown marker. It is small, so it is always recovered.
    let mut log =
        Log::open(spec, Recovery { clean: false, high_watermark: committed, ..Recovery::NEW }, now)?;
    // Only the quorum advances the high watermark.
    log.set_high_watermark(Offset::ZERO);
    Ok((log, files))
}

/// Opens the Raft state machine with the `quorum-state` file and the voters and log end that were loaded.
fn open_quorum(
    settings: &NodeSettings,
    log: &Log,
    files: &Files,
    loaded: &load::Loaded,
    now: Now,
) -> Result<Quorum, Error> {
    // The seed differs between replicas by the directory id, and between restarts by the time.
    let seed = settings.directory_id.0.as_u128() as u64 ^ now.wall.0 as u64 ^ now.mono.0;
    let local = Voter {
        key: ReplicaKey::new(settings.node_id, settings.directory_id),
        endpoints: settings.endpoints.clone(),
        kraft_versions: KRAFT_VERSIONS,
    };

    let loaded = QuorumLoaded {
        state: files.read_state()?,
        history: loaded.history.clone(),
        log_end: log.ends().log_end,
        last_epoch: loaded.last_epoch,
    };
    let settings = QuorumSettings {
        local,
        servers: settings.servers.clone(),
        is_controller: settings.is_controller,
        auto_join: settings.auto_join,
        timing: settings.timing,
        seed,
    };
    let opened = Quorum::open(settings, loaded);
    opened.map_err(|error| Error::Quorum { path: log.dir().to_path_buf(), error })
}

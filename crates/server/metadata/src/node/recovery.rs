//! Offline recovery of a metadata quorum that has lost its majority, or has gone back to an old state.
//!
//! ```text
//!  rebuild  surviving log ─copy─► staging folder ─new epoch, voters─► replaces the controller's log
//!  rejoin   a halted node keeps its log, and compares it with the quorum's again at its next start
//!  reset    a node's log ─► quarantine; the node fetches the quorum's log at its next start
//! ```
//! Invariant: no command deletes the log that it replaces, which stays in the log directory as a `-stray` folder.
//! Crash recovery runs only on copies, so describing a damaged log does not truncate it.
//!
//! The caller must hold the locks of the log directories.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::ids::{DirectoryId, LeaderEpoch, NodeId, Offset};
use base::time::Now;
use protocol::records::leader_change_message::LeaderChangeMessage;
use quorum::control_records::control_batch;
use quorum::{ControlRecord, Endpoint, ReplicaKey, Voter, VoterSet};
use storage::append::Origin;
use storage::disk::memory::MemoryDisk;
use storage::disk::{Disk, rename_dir};
use storage::file_names::TopicPartition;
use storage::log::Log;
use storage::meta_properties::MetaProperties;

use super::committed::Committed;
use super::files::Files;
use super::load::{self, Loaded};
use super::{KRAFT_VERSIONS, encode, io_error, log_dir, open_log};
use crate::controller::fence_offline;
use crate::error::Error;
use crate::image::METADATA_VERSION;

/// How far the epoch of a rebuilt quorum is raised. No other log then has records of its epochs, so every
/// replica detects where it diverges.
const EPOCH_GAP: i32 = 1_000;

/// A stopped node's copy of the metadata log.
pub struct StoredMetadata {
    disk: Arc<dyn Disk>,
    metadata_dir: PathBuf,
    cluster_id: String,
    key: ReplicaKey,
    static_voters: Vec<NodeId>,
}

/// What a copy of the metadata log holds.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Summary {
    /// The leader epoch of the log's last record.
    pub last_epoch: LeaderEpoch,
    /// The log end offset.
    pub log_end: Offset,
    /// The offset that the node knew to be committed, which is above `log_end` if the log is damaged.
    pub committed: Offset,
    /// The names of the topics.
    pub topics: Vec<String>,
    /// The ids of the voters.
    pub voters: Vec<NodeId>,
    /// Whether the voters come from `controller.quorum.voters`.
    pub is_static: bool,
    /// Why the node has halted, if it has.
    pub halt_reason: Option<String>,
}

impl StoredMetadata {
    /// Returns the copy in the log directory `metadata_dir`. `static_voters` are those of
    /// `controller.quorum.voters`.
    ///
    /// # Errors
    /// The directory is not formatted.
    pub fn new(disk: Arc<dyn Disk>, metadata_dir: &Path, static_voters: Vec<NodeId>) -> Result<Self, Error> {
        let identity = MetaProperties::read(&*disk, metadata_dir)?
            .and_then(|meta| Some((meta.cluster_id?, ReplicaKey::new(meta.node_id?, meta.directory_id?))));
        let (cluster_id, key) = identity.ok_or_else(|| {
            Error::Refused(format!("{} is not a formatted log directory", metadata_dir.display()))
        })?;
        Ok(Self { disk, metadata_dir: metadata_dir.to_owned(), cluster_id, key, static_voters })
    }

    /// Describes what the log holds after the crash recovery of a start, without changing it.
    ///
    /// # Errors
    /// There is no log, or it cannot be loaded.
    pub fn summary(&self, now: Now) -> Result<Summary, Error> {
        let (log, loaded, _) = self.load_copy(now)?;
        let committed = Committed::read(&self.disk, &log_dir(&self.metadata_dir))?;
        let is_static = loaded.history.voters_offset().is_none();
        let in_log = loaded.history.voters().iter().map(|voter| voter.key.id).collect();
        Ok(Summary {
            last_epoch: loaded.last_epoch,
            log_end: log.ends().log_end,
            committed: committed.offset(),
            topics: loaded.state.image().topics().map(|topic| topic.name.to_string()).collect(),
            voters: if is_static { self.static_voters.clone() } else { in_log },
            is_static,
            halt_reason: committed.halt_reason()?,
        })
    }

    /// Returns the replicas of this node that the metadata places in a log directory other than `present`.
    ///
    /// # Errors
    /// The log cannot be loaded.
    pub fn replicas_outside(&self, present: &[DirectoryId], now: Now) -> Result<Vec<TopicPartition>, Error> {
        if self.is_log_absent() {
            return Ok(Vec::new());
        }
        let reserved =
            [DirectoryId::MIGRATING, DirectoryId::UNASSIGNED, DirectoryId::LOST, DirectoryId::FULL];
        let is_absent = |id: DirectoryId| !present.contains(&id) && !reserved.contains(&id);

        let (_, loaded, _) = self.load_copy(now)?;
        let mut outside = Vec::new();
        for topic in loaded.state.image().topics() {
            for (index, partition) in topic.partitions.iter() {
                if partition.directory(self.key.id).is_some_and(is_absent) {
                    outside.push(TopicPartition::new(topic.name.as_ref(), index.0));
                }
            }
        }
        Ok(outside)
    }

    /// Returns the replicas of this node that can only be in one of `present`: the metadata places them there, and the
    /// node has registered no other log directory to which they could have moved.
    ///
    /// # Errors
    /// The log cannot be loaded.
    pub fn replicas_inside(
        &self,
        present: &[DirectoryId],
        now: Now,
    ) -> Result<BTreeSet<TopicPartition>, Error> {
        let mut inside = BTreeSet::new();
        if self.is_log_absent() {
            return Ok(inside);
        }

        let (_, loaded, _) = self.load_copy(now)?;
        let image = loaded.state.image();
        let Some(broker) = image.broker(self.key.id) else { return Ok(inside) };
        if broker.directories.iter().any(|id| !present.contains(id)) {
            return Ok(inside);
        }

        for topic in image.topics() {
            for (index, partition) in topic.partitions.iter() {
                if partition.directory(self.key.id).is_some_and(|id| present.contains(&id)) {
                    inside.insert(TopicPartition::new(topic.name.as_ref(), index.0));
                }
            }
        }
        Ok(inside)
    }

    /// Returns the partitions that have an in-sync replica on another node.
    ///
    /// # Errors
    /// The log cannot be loaded.
    pub fn in_sync_elsewhere(&self, now: Now) -> Result<BTreeSet<TopicPartition>, Error> {
        let mut partitions = BTreeSet::new();
        if self.is_log_absent() {
            return Ok(partitions);
        }

        let (_, loaded, _) = self.load_copy(now)?;
        for topic in loaded.state.image().topics() {
            for (index, partition) in topic.partitions.iter() {
                if partition.isr.iter().any(|replica| *replica != self.key.id) {
                    partitions.insert(TopicPartition::new(topic.name.as_ref(), index.0));
                }
            }
        }
        Ok(partitions)
    }

    fn is_log_absent(&self) -> bool {
        self.disk
            .metadata(&log_dir(&self.metadata_dir))
            .is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound)
    }

    /// Makes this controller lead with the records of `source`, which may be this copy. With dynamic voters it
    /// becomes the only voter, at `endpoints`. Returns the folder with its previous log, if it had one.
    ///
    /// The brokers on the other voters are fenced, because they may have lost their disks too. Otherwise the
    /// surviving replicas would leave each ISR first, and could not be elected.
    ///
    /// # Errors
    /// `source` is empty or belongs to another cluster, or an I/O operation failed.
    pub fn rebuild(
        &self,
        source: &Self,
        endpoints: Vec<Endpoint>,
        now: Now,
    ) -> Result<Option<PathBuf>, Error> {
        let summary = source.summary(now)?;
        let shown = source.metadata_dir.display();
        let refuse = |reason: String| Err(Error::Refused(format!("{shown} {reason}")));
        if source.cluster_id != self.cluster_id {
            return refuse(format!("belongs to the cluster {}, not {}", source.cluster_id, self.cluster_id));
        }
        if summary.log_end == Offset::ZERO {
            return refuse("has no metadata: rebuild from a node that kept its disk".to_owned());
        }
        if summary.is_static && !summary.voters.contains(&self.key.id) {
            return refuse(format!(
                "has static voters: name node {} in controller.quorum.voters",
                self.key.id
            ));
        }

        // The new log is built in a staging folder, and replaces this node's log only once it is complete.
        let staging = self.files().unused_stray(now);
        source.files().copy_log(&*self.disk, &staging)?;
        let (mut log, loaded, mut committed) = self.load(&self.disk, &staging, now)?;
        committed.set(committed.offset().min(log.ends().log_end))?;

        // The new epoch is far above any that the source has seen, so that every other replica detects where its log
        // diverges. Without a readable `quorum-state` file, the log's last epoch counts.
        let state = source.files().read_state();
        let seen = state.ok().flatten().map_or(loaded.last_epoch, |state| state.leader_epoch);
        let epoch = LeaderEpoch(seen.max(loaded.last_epoch).0.saturating_add(EPOCH_GAP));

        let leader = LeaderChangeMessage { version: 0, leader_id: self.key.id.0, ..Default::default() };
        let mut controls = vec![ControlRecord::LeaderChange(leader)];
        if !summary.is_static {
            let local = Voter { key: self.key, endpoints, kraft_versions: KRAFT_VERSIONS };
            controls.push(ControlRecord::Voters(VoterSet::default().with(local).to_record()));
        }
        let batch = control_batch(log.staged_end(), epoch, now.wall, &controls);
        append(&mut log, epoch, batch, now)?;

        // Only the voter whose log is the source is known to have kept its disk. The brokers on all other voters are
        // fenced.
        let lost = summary.voters.iter().copied().filter(|id| *id != source.key.id);
        let metadata_version = loaded.state.image().feature(METADATA_VERSION);
        let records = fence_offline(loaded.state, lost, log.staged_end(), epoch)
            .map_err(|error| Error::Replay { path: staging.clone(), error })?;
        for records in records.chunks(1_000) {
            let batch = encode(epoch, log.staged_end(), records, metadata_version, now.wall);
            append(&mut log, epoch, batch.map_err(Error::Refused)?, now)?;
        }

        committed.sync()?;
        log.close(now)?;

        // The previous log is kept as a `-stray` folder.
        let previous = self.quarantine(now)?;
        rename_dir(&*self.disk, &staging, &log_dir(&self.metadata_dir))?;
        Ok(previous)
    }

    /// Lets a halted node start again. The node keeps its log, so it halts again if the quorum still lacks records
    /// that are committed here.
    ///
    /// # Errors
    /// An I/O operation failed.
    pub fn rejoin(&self) -> Result<(), Error> {
        Committed::read(&self.disk, &log_dir(&self.metadata_dir))?.resume()
    }

    /// Quarantines the log, so that the node fetches the quorum's log. Returns the quarantine folder, if there was a
    /// log.
    ///
    /// The node can then no longer detect that the quorum's metadata is older. It would follow stale ISRs, which
    /// can lose acknowledged records.
    ///
    /// # Errors
    /// The node is the only voter, or an I/O operation failed.
    pub fn reset(&self, now: Now) -> Result<Option<PathBuf>, Error> {
        // A log that cannot be loaded is a reason for a reset, so that error is ignored.
        let voters = self.summary(now).map_or_else(|_| self.static_voters.clone(), |summary| summary.voters);
        if voters == [self.key.id] {
            return Err(Error::Refused(format!(
                "node {} is the only voter, so it has no quorum to fetch from: use recover-quorum",
                self.key.id
            )));
        }
        self.quarantine(now)
    }

    /// Loads a copy of the log that is held in memory.
    fn load_copy(&self, now: Now) -> Result<(Log, Loaded, Committed), Error> {
        let (dir, copy) = (log_dir(&self.metadata_dir), MemoryDisk::new().shared());
        self.disk.metadata(&dir).map_err(|error| io_error("open", &dir, error))?;
        let dir = std::path::absolute(&dir).map_err(|error| io_error("open", &dir, error))?;
        self.files().copy_log(&*copy, &dir)?;
        self.load(&copy, &dir, now)
    }

    fn load(&self, disk: &Arc<dyn Disk>, dir: &Path, now: Now) -> Result<(Log, Loaded, Committed), Error> {
        let committed = Committed::read(disk, dir)?;
        let (mut log, files) = open_log(disk, dir, None, committed.offset(), now)?;
        let loaded = load::load(&mut log, &files, &self.cluster_id, None, now)?;
        Ok((log, loaded, committed))
    }

    fn files(&self) -> Files {
        Files::new(self.disk.clone(), log_dir(&self.metadata_dir))
    }

    /// Renames the log's folder to a `-stray` folder, and returns its new path, or `None` if there is no log.
    fn quarantine(&self, now: Now) -> Result<Option<PathBuf>, Error> {
        let (dir, stray) = (log_dir(&self.metadata_dir), self.files().unused_stray(now));
        match self.disk.metadata(&dir) {
            Ok(_) => Ok(rename_dir(&*self.disk, &dir, &stray).map(|()| Some(stray))?),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(io_error("stat", &dir, error)),
        }
    }
}

fn append(log: &mut Log, epoch: LeaderEpoch, batch: bytes::Bytes, now: Now) -> Result<(), Error> {
    let staged = log.stage(now, epoch, batch, Origin::RaftLeader);
    staged.map_err(|refusal| Error::Refused(format!("{}: {}", log.dir().display(), refusal.reason)))?;
    Ok(log.write_staged(now)?)
}

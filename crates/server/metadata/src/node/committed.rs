//! Protects committed metadata from a quorum that has lost it, also across restarts.
//!
//! Raft assumes that voters keep their disks. A wiped majority, or a controller restored from an old copy,
//! elects a leader without committed records, and its followers would truncate theirs. Four things prevent
//! that:
//! - The file `committed-offset` has the high watermark, so a restarted replica refuses to truncate below it.
//!   It is not fsynced, and may be stale after a power loss: a truncation before the first high watermark is
//!   known therefore quarantines the records of an earlier process.
//! - After a restart and in each new epoch, a replica first fetches its last committed batch again and compares
//!   it. Offsets and epochs alone prove nothing, because a wiped quorum counts both from the start.
//! - If the leader has only a snapshot for that batch, the replica compares the snapshot with its own state: see
//!   [`find_regression`]. A snapshot that passes may still be of another history, so the log is quarantined.
//! - A replica that finds a conflict writes the file `halted`, and refuses to start until one of the commands
//!   of [`crate::node::recovery`] has run.

use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, Offset};
use bytes::Bytes;
use quorum::fetch_messages::Payload;
use quorum::{RaftRequest, RaftResponse};
use storage::disk::{Disk, File, OpenMode, read_file, remove_if_there, replace_file};
use storage::file_names::{COMMITTED_OFFSET_FILE, HALTED_FILE};
use storage::log::Log;
use wire::batch::Batch;

use super::io_error;
use crate::error::Error;
use crate::image::Image;

const REMEDY: &str = "the metadata quorum has lost committed records, and this node keeps its copy. Rebuild the \
    quorum with `ottla storage recover-quorum`, and then run `ottla storage rejoin-quorum` on this node";

/// A replica's record of what is committed.
pub(super) struct Committed {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// The `committed-offset` file, which is opened at the first write.
    file: Option<Arc<dyn File>>,
    offset: Offset,
    probe: Option<Probe>,
    /// The last epoch for which a probe was prepared.
    probed_epoch: Option<LeaderEpoch>,
    /// Whether the leader of `probed_epoch` has the probe's batch.
    is_confirmed: bool,
}

/// The last committed batch, which the replica fetches again to confirm that the leader has it too.
struct Probe {
    batch: Bytes,
    base: Offset,
    /// The leader epoch of the record before the batch, which the Fetch must name.
    epoch_before: LeaderEpoch,
    /// The number of the request that fetches the batch.
    request: Option<u64>,
}

impl Committed {
    /// Reads the committed offset of the metadata log in `dir`. The offset is zero if the file is missing or torn.
    pub(super) fn read(disk: &Arc<dyn Disk>, dir: &Path) -> Result<Self, Error> {
        let text = read_text(&**disk, &dir.join(COMMITTED_OFFSET_FILE))?.unwrap_or_default();
        let stored = text.trim_end().split_once(' ').filter(|(first, second)| first == second);
        let offset = Offset(stored.and_then(|(offset, _)| offset.parse().ok()).unwrap_or(0));
        Ok(Self {
            disk: disk.clone(),
            dir: dir.to_owned(),
            file: None,
            offset,
            probe: None,
            probed_epoch: None,
            is_confirmed: false,
        })
    }

    /// Returns the offset below which all records are committed and were fsynced here.
    pub(super) fn offset(&self) -> Offset {
        self.offset
    }

    /// Returns whether there are committed records that the current leader is not known to have.
    pub(super) fn is_unconfirmed(&self) -> bool {
        self.offset > Offset::ZERO && !self.is_confirmed
    }

    /// Writes a new committed offset to the file, without an fsync.
    pub(super) fn set(&mut self, offset: Offset) -> Result<(), Error> {
        if offset == self.offset {
            return Ok(());
        }

        let path = self.dir.join(COMMITTED_OFFSET_FILE);
        let failed = |error| io_error("write", &path, error);
        let file = match self.file.take() {
            Some(file) => file,
            None => self.disk.open(&path, OpenMode::Create).map_err(failed)?,
        };

        // The offset is written twice, so that a torn write is detected.
        let text = format!("{0:020} {0:020}\n", offset.0);
        file.write_at(&mut [IoSlice::new(text.as_bytes())], 0).map_err(failed)?;
        self.file = Some(file);
        self.offset = offset;
        Ok(())
    }

    /// Makes the offset durable.
    pub(super) fn sync(&self) -> Result<(), Error> {
        let Some(file) = &self.file else { return Ok(()) };
        let synced = file.sync_data().and_then(|()| self.disk.sync_dir(&self.dir));
        synced.map_err(|error| io_error("sync", &self.dir.join(COMMITTED_OFFSET_FILE), error))
    }

    /// Returns why the replica has halted, if it has.
    pub(super) fn halt_reason(&self) -> Result<Option<String>, Error> {
        Ok(read_text(&*self.disk, &self.dir.join(HALTED_FILE))?.map(|text| text.trim_end().to_owned()))
    }

    /// Fails if the replica has halted.
    pub(super) fn check_not_halted(&self) -> Result<(), Error> {
        self.halt_reason()?.map_or(Ok(()), |reason| Err(self.refusal(&reason)))
    }

    /// Durably halts the replica. Returns the error with which the node stops.
    pub(super) fn halt(&self, reason: &str) -> Error {
        let path = self.dir.join(HALTED_FILE);
        if let Err(error) = replace_file(&*self.disk, &path, format!("{reason}\n").as_bytes()) {
            tracing::error!(path = %path.display(), %error, "cannot record the halt");
        }
        self.refusal(reason)
    }

    /// Durably ends a halt.
    pub(super) fn resume(&self) -> Result<(), Error> {
        let path = self.dir.join(HALTED_FILE);
        let removed = remove_if_there(&*self.disk, &path).and_then(|_| self.disk.sync_dir(&self.dir));
        removed.map_err(|error| io_error("remove", &path, error))
    }

    fn refusal(&self, reason: &str) -> Error {
        Error::Refused(format!("{}: {reason}: {REMEDY}", self.dir.display()))
    }

    /// Reads the last committed batch. Returns `None` if only a snapshot has it or the batch before it.
    fn read_probe(&self, log: &Log) -> Option<Probe> {
        let reader = log.reader();
        let bytes = reader.read(self.offset.plus(-1), self.offset, 1, true).ok()?.records?.to_bytes().ok()?;
        let batch = Batch::parse(&bytes).ok()?;
        let base = batch.base_offset();
        let epoch_before = match base {
            Offset::ZERO => LeaderEpoch(0),
            _ if base <= log.ends().log_start => return None,
            _ => reader.epoch_of(base.plus(-1))?,
        };
        Some(Probe { batch: bytes.slice(..batch.size()), base, epoch_before, request: None })
    }

    /// Makes a Fetch ask for the probe's batch instead, until the leader of the request's epoch has confirmed that
    /// batch.
    pub(super) fn redirect(&mut self, number: u64, request: &mut RaftRequest, log: &Log) {
        let RaftRequest::Fetch { epoch, offset, last_epoch, .. } = request else { return };
        if self.probed_epoch != Some(*epoch) {
            self.probed_epoch = Some(*epoch);
            self.probe = self.read_probe(log);
            self.is_confirmed = self.offset == Offset::ZERO;
        }

        if let Some(probe) = &mut self.probe {
            *offset = probe.base;
            *last_epoch = probe.epoch_before;
            probe.request = Some(number);
        }
    }

    /// Checks the response to a redirected Fetch, and removes its content.
    ///
    /// # Errors
    /// The leader has other records at the offset of the probe. The replica has halted.
    pub(super) fn check_probe(&mut self, number: u64, response: &mut RaftResponse) -> Result<(), Error> {
        let is_served = response.leadership.code == ErrorCode::NONE;
        let Some(probe) = self.probe.take_if(|probe| is_served && probe.request == Some(number)) else {
            return Ok(());
        };

        self.is_confirmed = matches!(response.content, Payload::Batches { .. });
        let conflicts = match std::mem::replace(&mut response.content, Payload::Nothing) {
            Payload::Batches { bytes, .. } if bytes.len() < probe.batch.len() => {
                !probe.batch.starts_with(&bytes)
            }
            Payload::Batches { bytes, .. } => !bytes.starts_with(&probe.batch),
            Payload::Diverges { .. } => true,
            // The leader has only a snapshot for that offset.
            _ => false,
        };
        if conflicts {
            return Err(self.halt(&format!(
                "the leader's log lacks the batch at offset {}, which was committed here",
                probe.base
            )));
        }
        Ok(())
    }
}

/// Looks for a value that never decreases in one history, but is lower in `later` than in `committed`: a partition
/// epoch, a broker epoch or the next producer id. Returns a description of what has regressed.
pub(super) fn find_regression(committed: &Image, later: &Image) -> Option<String> {
    let partition = committed.topics().find_map(|topic| {
        let present = &later.topic_by_id(topic.id)?.partitions;
        let (index, _) = topic.partitions.iter().find(|(index, partition)| {
            present.get(*index).is_none_or(|present| present.partition_epoch < partition.partition_epoch)
        })?;
        Some(format!("partition {}-{index}", topic.name))
    });
    if partition.is_some() {
        return partition;
    }

    let broker = committed
        .brokers()
        .find(|broker| later.broker(broker.id).is_some_and(|present| present.epoch < broker.epoch));
    if let Some(broker) = broker {
        return Some(format!("broker {}", broker.id));
    }

    (later.next_producer_id() < committed.next_producer_id()).then(|| "the producer ids".to_owned())
}

fn read_text(disk: &dyn Disk, path: &Path) -> Result<Option<String>, Error> {
    let bytes = read_file(disk, path).map_err(|error| io_error("read", path, error))?;
    Ok(bytes.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
}

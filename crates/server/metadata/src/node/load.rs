//! Loads the metadata state: the latest snapshot, then the log after it.
//!
//! ```text
//! snapshots   0-0    57-2     64-2 (latest)
//! log         0 ─────────────│64───────────── log end
//!                             replayed
//! ```
//! The log must start at or before the snapshot's end offset. If it ends before that offset, or diverges from
//! the snapshot, it is discarded and restarts there.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;

use base::ids::{LeaderEpoch, Offset, TopicId};
use base::time::{Now, WallTime};
use bytes::Bytes;
use machine::{ReplicatedState, Stamp};
use protocol::metadata_record::MetadataRecord;
use quorum::{Content, LogBatch, LogBatches, SnapshotId, VoterHistory, VoterSet};
use storage::log::Log;
use storage::read::ReadError;

use super::files::{Files, SnapshotFile};
use crate::error::Error;
use crate::image::{Image, ReplayError};
use crate::state::State;

/// How much of the log is read at a time, at least one batch.
const READ_BYTES: usize = 1 << 20;

/// The state loaded from disk.
pub(super) struct Loaded {
    /// The state at the end of the latest snapshot.
    pub(super) committed: State,
    pub(super) committed_end: Offset,
    /// The state at the log end offset.
    pub(super) state: State,
    pub(super) history: VoterHistory,
    pub(super) snapshots: Vec<SnapshotFile>,
    /// The epoch of the last batch, or of the snapshot.
    pub(super) last_epoch: LeaderEpoch,
    /// When the last record was appended.
    pub(super) last_timestamp: WallTime,
    /// The bytes of log after the latest snapshot.
    pub(super) bytes_since_snapshot: u64,
    /// The records of the bootstrap snapshot (KIP-1170), until the log has any records. The first controller must
    /// append them to the log, because other nodes never fetch that snapshot.
    bootstrap: Vec<Bytes>,
}

/// Loads the latest snapshot and replays the log.
pub(super) fn load(
    log: &mut Log,
    files: &Files,
    cluster_id: &str,
    static_voters: Option<&VoterSet>,
    now: Now,
) -> Result<Loaded, Error> {
    let history = VoterHistory::new(static_voters.cloned().unwrap_or_default());
    let state = State::new(Image::empty(cluster_id));
    let mut loaded = Loaded {
        committed: state.clone(),
        committed_end: Offset::ZERO,
        state,
        history,
        snapshots: files.snapshots()?,
        last_epoch: LeaderEpoch(0),
        last_timestamp: WallTime(-1),
        bytes_since_snapshot: 0,
        bootstrap: Vec::new(),
    };

    if let Some(latest) = loaded.snapshots.last().copied() {
        loaded.load_snapshot(latest.id, log, files)?;

        // The snapshot supersedes a log that ends before it or diverges from it.
        if is_superseded(log, latest.id) {
            log.truncate_fully_and_start_at(latest.id.end_offset, now)?;
        }
    }

    let (start, covered) = (log.ends().log_start, loaded.committed_end);
    if start > covered {
        return Err(Error::Refused(format!(
            "{}: the metadata log starts at offset {start}, but no snapshot covers the records below it: \
             restore the missing *.checkpoint file or the whole directory",
            log.dir().display()
        )));
    }
    loaded.replay_log(log)?;
    Ok(loaded)
}

/// Returns whether the snapshot supersedes the log: the log ends before it, or has another epoch at the
/// snapshot's last offset. In the latter case the log has diverged, however long it is.
fn is_superseded(log: &Log, snapshot: SnapshotId) -> bool {
    let (reader, ends) = (log.reader(), log.ends());
    if reader.latest_epoch().is_none() {
        return ends.log_end != snapshot.end_offset;
    }
    let last = snapshot.end_offset.plus(-1);
    let has_diverged =
        ends.log_start <= last && reader.epoch_of(last).is_some_and(|epoch| epoch != snapshot.epoch);
    ends.log_end <= last || has_diverged
}

impl Loaded {
    fn load_snapshot(&mut self, id: SnapshotId, log: &Log, files: &Files) -> Result<(), Error> {
        let snapshot = files.read_snapshot(id)?;
        let last_offset = id.end_offset.plus(-1);
        if let Some(voters) = snapshot.voters {
            self.history.set_kraft_version(last_offset, snapshot.kraft_version);
            self.history.set_voters(last_offset, voters);
        }

        if id == SnapshotId::BOOTSTRAP {
            self.bootstrap = snapshot.records;
        } else {
            replay_snapshot(&mut self.state, id, snapshot.records, &log.dir().join(id.file_name()))?;
        }

        self.last_epoch = id.epoch;
        self.last_timestamp = snapshot.last_contained_log_timestamp;
        self.state.set_kraft_version(self.history.kraft_version());
        self.committed = self.state.clone();
        self.committed_end = id.end_offset;
        Ok(())
    }

    fn replay_log(&mut self, log: &Log) -> Result<(), Error> {
        read_batches(log, self.committed_end..log.ends().log_end, |batch| {
            self.replay_batch(batch, &log.dir())
        })?;
        self.state.set_kraft_version(self.history.kraft_version());
        Ok(())
    }

    /// Replays a batch, skipping the records that the snapshot already covers.
    fn replay_batch(&mut self, batch: LogBatch, path: &Path) -> Result<(), Error> {
        let quorum_error = |error| Error::Quorum { path: path.to_owned(), error };
        self.last_epoch = batch.epoch;
        self.last_timestamp = batch.timestamp;
        self.bytes_since_snapshot += batch.size as u64;

        match batch.content {
            Content::Control(records) => {
                for (offset, record) in
                    records.into_iter().filter(|(offset, _)| *offset >= self.committed_end)
                {
                    self.history.take(offset, &record).map_err(quorum_error)?;
                }
            }
            Content::Data(records) => {
                // `bootstrap` holds the records of the bootstrap snapshot, until the first data batch takes them here.
                let bootstrap = std::mem::take(&mut self.bootstrap);
                // A log that does not begin with the bootstrap records was written by a release that applied the
                // bootstrap snapshot without appending it.
                if !bootstrap.is_empty() && !records.first().is_some_and(|(_, first)| begins_bootstrap(first))
                {
                    replay_snapshot(&mut self.state, SnapshotId::BOOTSTRAP, bootstrap, path)?;
                    self.committed = self.state.clone();
                }
                for (offset, value) in records.into_iter().filter(|(offset, _)| *offset >= self.committed_end)
                {
                    replay(&mut self.state, Stamp::new(offset, batch.epoch), value, path)?;
                }
            }
        }
        Ok(())
    }
}

fn begins_bootstrap(value: &Bytes) -> bool {
    matches!(
        MetadataRecord::decode(value.clone()),
        Ok((MetadataRecord::BeginTransaction(_) | MetadataRecord::FeatureLevel(_), _))
    )
}

/// Reads the batches of a range of the log, and passes each to `take`.
fn read_batches(
    log: &Log,
    offsets: Range<Offset>,
    mut take: impl FnMut(LogBatch) -> Result<(), Error>,
) -> Result<(), Error> {
    let reader = log.reader();
    let mut from = offsets.start;
    while from < offsets.end {
        // `true` returns the first batch even if it exceeds `READ_BYTES`.
        let read = reader.read(from, offsets.end, READ_BYTES, true).map_err(|error| match error {
            ReadError::Storage(error) => Error::Storage(error),
            other => Error::Refused(format!("{}: {other}", log.dir().display())),
        })?;
        let Some(records) = read.records else { break };
        let bytes = records.to_bytes().map_err(|error| super::files::io_error("read", &log.dir(), error))?;

        let mut next = from;
        // The last batch of a read may be partial, and is then read again in the next round.
        for batch in LogBatches::new(bytes.slice(..whole_batches(&bytes))) {
            let batch = batch.map_err(|error| Error::Quorum { path: log.dir().to_path_buf(), error })?;
            next = batch.end;
            take(batch)?;
        }
        if next <= from {
            return Err(Error::Refused(format!(
                "{}: no complete batch at offset {from}",
                log.dir().display()
            )));
        }
        from = next;
    }
    Ok(())
}

pub(super) fn deleted_topics(log: &Log) -> Result<BTreeSet<TopicId>, Error> {
    let mut deleted = BTreeSet::new();
    read_batches(log, log.ends().log_start..log.ends().high_watermark, |batch| {
        let Content::Data(values) = batch.content else { return Ok(()) };
        for (_, value) in values {
            if let Ok((MetadataRecord::RemoveTopic(record), _)) = MetadataRecord::decode(value) {
                deleted.insert(TopicId(record.topic_id));
            }
        }
        Ok(())
    })?;
    Ok(deleted)
}

/// Returns the length of `bytes` without a trailing incomplete batch.
pub(super) fn whole_batches(bytes: &[u8]) -> usize {
    let mut batches = wire::batch::Batches::new(bytes);
    let torn = batches.by_ref().find_map(|batch| batch.err().filter(|tail| tail.is_torn()));
    if torn.is_some() { batches.position() } else { bytes.len() }
}

/// Replays the records of the snapshot `id` into an empty `state`. `path` names the snapshot in errors.
pub(super) fn replay_snapshot(
    state: &mut State,
    id: SnapshotId,
    records: Vec<Bytes>,
    path: &Path,
) -> Result<(), Error> {
    let stamp = Stamp::new(id.end_offset.plus(-1), id.epoch);
    records.into_iter().try_for_each(|value| replay(state, stamp, value, path))
}

fn replay(state: &mut State, stamp: Stamp, value: Bytes, path: &Path) -> Result<(), Error> {
    let record = MetadataRecord::decode(value)
        .map_err(|error| ReplayError { stamp, reason: format!("it cannot be read: {error}") });
    let replayed = record.and_then(|(record, _)| state.replay(stamp, &record));
    replayed.map_err(|error| Error::Replay { path: path.to_owned(), error })
}

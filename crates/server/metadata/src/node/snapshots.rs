//! Snapshot generation and retention for the metadata log.
//!
//! A snapshot is due after a configured number of record bytes, or after a configured interval if there are new
//! records. To keep startup fast, a snapshot is also written when the log since the last snapshot is twice the size of
//! that snapshot, and at a clean shutdown.
//!
//! Old snapshots are deleted while log and snapshots together exceed `metadata.max.retention.bytes`, or when
//! they are older than `metadata.max.retention.ms`. The newest is always kept, and the log start offset
//! advances to the end of the oldest one retained. Tested by
//! `snapshots_preserve_the_image_and_retention_keeps_the_newest`.

use base::ids::Offset;
use base::time::{MonoTime, Now, WallTime};
use quorum::{Quorum, SnapshotId, SnapshotWriter, VoterHistory};
use storage::log::Log;

use super::NodeSettings;
use super::files::{Files, SnapshotFile};
use super::inbound_requests::is_fetchable;
use crate::error::Error;
use crate::image::{Image, METADATA_VERSION};
use crate::record_versions::record_version;

/// Below this many bytes of log, no snapshot is written to shorten replay, because startup is not noticeably slower.
const REPLAY_BYTES_MIN: u64 = 1 << 20;
/// A clean shutdown writes a snapshot if at least this many bytes follow the last one.
const SHUTDOWN_SNAPSHOT_BYTES: u64 = 64 << 10;
/// The minimum time since the last snapshot before one is written to shorten replay.
const REPLAY_SNAPSHOT_DELAY_MS: i64 = 10_000;

/// The snapshots on disk, and the progress since the newest.
pub(super) struct Snapshots {
    due_bytes: u64,
    interval_ms: i64,
    retention_bytes: i64,
    retention_ms: i64,
    /// The snapshots on disk, oldest first.
    files: Vec<SnapshotFile>,
    /// The bytes of committed records since the newest snapshot.
    bytes_since: u64,
    last_at: MonoTime,
    /// The append time of the last committed record.
    last_timestamp: WallTime,
}

impl Snapshots {
    pub(super) fn new(settings: &NodeSettings, files: Vec<SnapshotFile>, bytes_since: u64, now: Now) -> Self {
        Self {
            due_bytes: settings.snapshot_bytes,
            interval_ms: settings.snapshot_interval_ms,
            retention_bytes: settings.retention_bytes,
            retention_ms: settings.retention_ms,
            files,
            bytes_since,
            last_at: now.mono,
            last_timestamp: WallTime(-1),
        }
    }

    /// Replaces the state after a reload from disk.
    pub(super) fn reloaded(&mut self, files: Vec<SnapshotFile>, bytes_since: u64, last_timestamp: WallTime) {
        self.files = files;
        self.bytes_since = bytes_since;
        self.last_timestamp = last_timestamp;
    }

    /// Returns the snapshots that other replicas may fetch, oldest first.
    pub(super) fn ids(&self) -> Vec<SnapshotId> {
        self.files.iter().map(|file| file.id).filter(|id| is_fetchable(*id)).collect()
    }

    /// Sets the append time of the last loaded record.
    pub(super) fn set_last_timestamp(&mut self, timestamp: WallTime) {
        self.last_timestamp = timestamp;
    }

    /// Records a committed batch of `size` bytes.
    pub(super) fn committed(&mut self, size: u64, timestamp: WallTime) {
        self.bytes_since += size;
        self.last_timestamp = timestamp;
    }

    pub(super) fn is_due(&self, now: Now) -> bool {
        let late = self.next_timeout().is_some_and(|at| at <= now.mono);
        self.bytes_since > 0 && (self.bytes_since >= self.due_bytes || late)
    }

    /// Returns whether a clean shutdown should write a snapshot.
    pub(super) fn is_due_at_shutdown(&self) -> bool {
        self.bytes_since >= SHUTDOWN_SNAPSHOT_BYTES.min(self.due_bytes)
    }

    /// Returns when a snapshot is due by time, or `None` if there are no new records.
    pub(super) fn next_timeout(&self) -> Option<MonoTime> {
        let by_age = self.bytes_since > 0 && self.interval_ms > 0;
        let by_age = by_age.then(|| self.last_at.plus_ms(self.interval_ms));
        let by_replay =
            self.bytes_since >= REPLAY_BYTES_MIN.max(2 * self.files.last().map_or(0, |newest| newest.size));
        let by_replay = by_replay.then(|| self.last_at.plus_ms(REPLAY_SNAPSHOT_DELAY_MS));
        by_age.into_iter().chain(by_replay).min()
    }

    /// Writes a snapshot of a committed image.
    pub(super) fn write(
        &mut self,
        image: &Image,
        history: &VoterHistory,
        files: &Files,
        now: Now,
    ) -> Result<(), Error> {
        let id = SnapshotId { end_offset: image.offset().next(), epoch: image.epoch() };
        self.bytes_since = 0;
        self.last_at = now.mono;
        if image.offset() == Offset::NONE || self.files.last().is_some_and(|newest| newest.id >= id) {
            return Ok(());
        }

        let content = snapshot(image, history, id, self.last_timestamp, now.wall);
        files.write_snapshot(id, &content)?;
        tracing::info!(end_offset = id.end_offset.0, bytes = content.len(), "metadata snapshot written");
        let file = SnapshotFile { id, size: content.len() as u64, timestamp: self.last_timestamp };
        self.files.push(file);
        Ok(())
    }

    /// Applies retention. The log start offset advances before a snapshot is deleted, so that a crash in
    /// between loses nothing.
    pub(super) fn clean(
        &mut self,
        log: &mut Log,
        quorum: &mut Quorum,
        files: &Files,
        now: Now,
    ) -> Result<(), Error> {
        let mut total = log.reader().size_bytes() + self.files.iter().map(|file| file.size).sum::<u64>();
        while let [oldest, next, ..] = self.files[..] {
            let too_large = self.retention_bytes >= 0 && total > self.retention_bytes as u64;
            let age = now.wall.0.saturating_sub(oldest.timestamp.0);
            let too_old = self.retention_ms >= 0 && age > self.retention_ms;
            if !too_large && !too_old {
                break;
            }

            log.advance_log_start(next.id.end_offset)?;
            log.delete_old_segments(now)?;
            quorum.trim_to(next.id.end_offset);
            files.remove_snapshot(oldest.id)?;
            self.files.remove(0);
            total = log.reader().size_bytes() + self.files.iter().map(|file| file.size).sum::<u64>();
        }
        Ok(())
    }
}

/// Encodes a snapshot of `image`.
fn snapshot(
    image: &Image,
    history: &VoterHistory,
    id: SnapshotId,
    last_timestamp: WallTime,
    now: WallTime,
) -> Vec<u8> {
    let (level, voters) = history.before(id.end_offset);
    let quorum = voters.filter(|_| level > 0).map(|voters| (level, voters));
    let metadata_version = image.feature(METADATA_VERSION);

    let mut writer = SnapshotWriter::new(id.epoch, now, last_timestamp, quorum);
    image.for_each_record(|record| {
        let mut value = wire::output::Output::new();
        let version = record_version(&record, metadata_version);
        record
            .encode(version, &mut value)
            .expect("replayed records can be encoded at the same metadata.version");
        writer.append(&value.to_bytes().expect("the output has no file ranges"));
    });
    writer.finish()
}

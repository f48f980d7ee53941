//! Snapshots of the metadata log: file names and format.
//!
//! ```text
//! 00000000000000000064-0000000002.checkpoint      offsets below 64, the last of them written in epoch 2
//!
//! | control batch: header [, kraft.version, voters] | batches of records … | control batch: footer |
//!   offset 0                                          counted on from there
//! ```
//! A snapshot is complete only with its footer (KIP-630; tested by
//! `a_snapshot_without_a_footer_is_rejected`). The caller writes it under a temporary name, fsyncs and
//! renames it, so a file with the final name is complete unless the disk is corrupt. `bootstrap.checkpoint`
//! has the same format.

use std::fmt;

use base::ids::{LeaderEpoch, Offset};
use base::time::WallTime;
use bytes::Bytes;
use protocol::records::kraft_version_record::KRaftVersionRecord;
use protocol::records::snapshot_footer_record::SnapshotFooterRecord;
use protocol::records::snapshot_header_record::SnapshotHeaderRecord;
use wire::builder::BatchBuilder;
use wire::compress::Compression;

use crate::control_records::{ControlRecord, control_batch};
use crate::voters::VoterSet;

mod read;
#[cfg(test)]
mod tests;

/// The suffix of a snapshot file.
pub const SUFFIX: &str = ".checkpoint";
/// The suffix of a snapshot file that is still being written.
pub const PART_SUFFIX: &str = ".checkpoint.part";

/// Kafka's limit for one batch of the metadata log.
const BATCH_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Identifies a snapshot by the log prefix that it covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SnapshotId {
    /// The offset after the last record that the snapshot covers.
    pub end_offset: Offset,
    /// The epoch of the last record that the snapshot covers.
    pub epoch: LeaderEpoch,
}

/// A decoded snapshot.
#[derive(Clone, Debug, PartialEq)]
pub struct Snapshot {
    /// The append time of the last log record that the snapshot covers.
    pub last_contained_log_timestamp: WallTime,
    /// The `kraft.version`, or 0 if the snapshot has no such record.
    pub kraft_version: i16,
    /// The voter set, if the snapshot has one.
    pub voters: Option<VoterSet>,
    /// The values of the snapshot's data records.
    pub records: Vec<Bytes>,
}

/// Encodes a snapshot in memory.
pub struct SnapshotWriter {
    epoch: LeaderEpoch,
    now: WallTime,
    next_offset: Offset,
    batch: BatchBuilder,
    bytes: Vec<u8>,
}

impl SnapshotId {
    /// The id of the bootstrap snapshot, which formatting writes and which covers no log record.
    pub const BOOTSTRAP: Self = Self { end_offset: Offset::ZERO, epoch: LeaderEpoch(0) };

    /// Returns the snapshot's file name.
    pub fn file_name(self) -> String {
        format!("{self}{SUFFIX}")
    }

    /// Returns the temporary file name used while the snapshot is written.
    pub fn part_name(self) -> String {
        format!("{self}{PART_SUFFIX}")
    }

    /// Parses a snapshot's file name. Returns `None` for any other name.
    pub fn parse(name: &str) -> Option<Self> {
        let (offset, epoch) = name.strip_suffix(SUFFIX)?.split_once('-')?;
        let digits =
            |text: &str, count: usize| text.len() == count && text.bytes().all(|byte| byte.is_ascii_digit());
        if !digits(offset, 20) || !digits(epoch, 10) {
            return None;
        }
        Some(Self { end_offset: Offset(offset.parse().ok()?), epoch: LeaderEpoch(epoch.parse().ok()?) })
    }
}

impl fmt::Display for SnapshotId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:020}-{:010}", self.end_offset.0, self.epoch.0)
    }
}

impl SnapshotWriter {
    /// Starts a snapshot. `quorum` is the `kraft.version` and the voter set, or `None` with static voters.
    pub fn new(
        epoch: LeaderEpoch,
        now: WallTime,
        last_contained_log_timestamp: WallTime,
        quorum: Option<(i16, &VoterSet)>,
    ) -> Self {
        let mut records = vec![ControlRecord::SnapshotHeader(SnapshotHeaderRecord {
            version: 0,
            last_contained_log_timestamp: last_contained_log_timestamp.0,
            ..Default::default()
        })];
        if let Some((level, voters)) = quorum {
            let version = KRaftVersionRecord { version: 0, kraft_version: level, ..Default::default() };
            records.push(ControlRecord::KRaftVersion(version));
            records.push(ControlRecord::Voters(voters.to_record()));
        }

        let bytes = control_batch(Offset::ZERO, epoch, now, &records).to_vec();
        let next_offset = Offset(records.len() as i64);
        Self { epoch, now, next_offset, batch: BatchBuilder::new(Compression::None), bytes }
    }

    /// Adds a record.
    pub fn append(&mut self, value: &[u8]) {
        if !self.batch.is_empty() && self.batch.uncompressed_size() + value.len() > BATCH_BYTES_MAX {
            self.finish_batch();
        }
        self.batch.append(self.now.0, None, Some(value), &[]);
    }

    /// Appends the footer and returns the file's contents.
    pub fn finish(mut self) -> Vec<u8> {
        self.finish_batch();
        let footer = ControlRecord::SnapshotFooter(SnapshotFooterRecord { version: 0, ..Default::default() });
        self.bytes.extend_from_slice(&control_batch(self.next_offset, self.epoch, self.now, &[footer]));
        self.bytes
    }

    fn finish_batch(&mut self) {
        if self.batch.is_empty() {
            return;
        }
        let batch = std::mem::replace(&mut self.batch, BatchBuilder::new(Compression::None));
        let count = batch.record_count();
        let batch = batch.base_offset(self.next_offset).partition_leader_epoch(self.epoch).finish();
        self.bytes.extend_from_slice(&batch);
        self.next_offset = self.next_offset.plus(count.into());
    }
}

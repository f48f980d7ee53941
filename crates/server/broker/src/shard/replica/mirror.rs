//! The leader of a mirror topic: appends another cluster's batches unchanged, and replicates them as usual.
//!
//! Invariant: the leader epoch is above the epoch of every copied batch, so followers accept them, consumers never see
//! an epoch that the metadata lacks, and this cluster's own records can be told from the source's. `append_copy` enforces it.

use std::ops::Range;

use base::ids::{LeaderEpoch, Offset, ProducerEpoch};
use base::time::Now;
use bytes::Bytes;
use storage::producers::ProducerEntry;
use wire::batch::{BATCH_HEADER_SIZE, Batch};
use wire::control::{EndTxnMarker, end_txn_batch};

use super::{Followed, HostedReplica};
use crate::partition::Role;
use crate::relay::Content;
use crate::remote::Cut;
use crate::shard::Effects;

/// An operation of a mirror on a leader's log. Each operation can safely be repeated.
#[non_exhaustive]
pub enum MirrorOp {
    /// Restarts the log at this offset, if it ends below it.
    Begin(Offset),
    /// Quarantines the records from this offset on.
    Truncate(Offset),
    /// Like `Truncate`, for a tiered log.
    TruncateTiered(Box<Cut>),
    /// Appends batches, and then deletes the committed records below `log_start`.
    Append {
        /// Whole batches.
        batches: Bytes,
        /// The source's log start offset.
        log_start: Offset,
    },
    /// Aborts open transactions, and resets the producers outside this range of ids, which no local producer can have.
    EndProducers(Range<i64>),
}

/// The state of a log after a [`MirrorOp`].
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Mirrored {
    /// Whether the log was truncated or restarted. The checkpoints must then be written before anything is appended.
    pub is_cut: bool,
    /// Whether a transaction has no marker yet.
    pub has_open_transaction: bool,
    /// Whether every in-sync replica has confirmed in this leader epoch that it has exactly this log.
    pub is_committed: bool,
    /// Whether every replica, in sync or not, has confirmed that.
    pub is_on_all_replicas: bool,
    /// The topic's `delete.retention.ms`.
    pub delete_retention_ms: i64,
}

/// Why a [`MirrorOp`] had no effect.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MirrorError {
    /// The leader epoch is stale.
    #[error("the leader has changed")]
    NotLeader,
    /// Tiered storage has not done its part yet.
    #[error("waiting for tiered storage: {0}")]
    Tiering(String),
    /// The ISR is too small.
    #[error("the copy has fewer in-sync replicas than min.insync.replicas")]
    NotEnoughReplicas,
    /// The disk is full.
    #[error("the log directory is low on disk space")]
    NoSpace,
    /// A batch has a wrong CRC or offset.
    #[error("the source sent an invalid batch: {0}")]
    Invalid(String),
    /// The disk failed.
    #[error(transparent)]
    Storage(#[from] storage::Error),
}

/// The callback for the result of a [`MirrorOp`].
pub type OnMirrored = Box<dyn FnOnce(Result<Mirrored, MirrorError>) + Send>;

impl HostedReplica {
    /// Returns whether the operation only appends to files that exist.
    pub(in crate::shard) fn mirrors_in_place(&self, op: &MirrorOp, now: Now) -> bool {
        let MirrorOp::Append { batches, log_start } = op else { return false };
        let ends = self.log.ends();
        (*log_start).min(ends.high_watermark) <= ends.log_start && self.log.replicates_in_place(now, batches)
    }

    pub(in crate::shard) fn mirror(
        &mut self,
        epoch: LeaderEpoch,
        op: MirrorOp,
        now: Now,
        effects: &mut Effects,
    ) -> Result<Mirrored, MirrorError> {
        if !self.write_state().admits_mirror() || self.leader_and_isr.epoch != epoch {
            return Err(MirrorError::NotLeader);
        }
        if self.write_state().awaits_log_end_check() {
            return Err(MirrorError::Tiering("the log end is being compared with the store".to_owned()));
        }

        let is_cut = match op {
            MirrorOp::Begin(offset) => self.begin_copy(offset, now),
            MirrorOp::Truncate(offset) => self.truncate_copy(offset, now),
            MirrorOp::TruncateTiered(cut) => self.truncate_tiered_copy(&cut, now),
            MirrorOp::Append { batches, log_start } => self.append_copy(batches, log_start, now),
            MirrorOp::EndProducers(skipped) => self.end_producers(&skipped, now).map(|()| false),
        };
        if let Err(MirrorError::Storage(error)) = &is_cut {
            self.fail(error, effects);
        }

        let (end, Role::Leader { replicas, .. }) = (self.log.staged_end(), &self.leader_and_isr.role) else {
            unreachable!("it leads")
        };
        Ok(Mirrored {
            is_cut: is_cut?,
            has_open_transaction: self.log.producers().has_open_transaction(),
            is_committed: self.ends().high_watermark == end
                && self.high_watermark_candidate(end) == Some(end),
            is_on_all_replicas: replicas.iter().all(|node| self.followers.fetch_offset(*node) == Some(end)),
            delete_retention_ms: self.log.config().delete_retention_ms,
        })
    }

    fn begin_copy(&mut self, offset: Offset, now: Now) -> Result<bool, MirrorError> {
        let end = self.log.staged_end();
        if end < offset {
            self.with_lowered_extent(offset, now, |this| this.log.truncate_fully_and_start_at(offset, now))?;
            self.become_leader(now);
            self.shared.wake_all();
        }
        Ok(end < offset)
    }

    fn truncate_copy(&mut self, offset: Offset, now: Now) -> Result<bool, MirrorError> {
        self.log.write_staged(now)?;
        let ends = self.ends();
        // Offset 0 stands for the whole log. Any other offset is kept even if it is below the log start, because the
        // source's history continues there, where this log has none.
        let offset = if offset == Offset::ZERO { ends.log_start } else { offset };
        if offset >= ends.log_end {
            // This only removes leader epochs without records.
            return Ok(self.log.truncate_to(ends.log_end, now).map(|()| false)?);
        }

        // The high watermark is raised for the truncation, because a new leader's may lag, and the records above it
        // must be quarantined too.
        self.log.set_high_watermark(ends.log_end);
        let truncated = self.truncate(offset, now);
        self.log.set_high_watermark(ends.high_watermark);
        if truncated? == Followed::Refused {
            return Err(MirrorError::NoSpace);
        }

        self.become_leader(now);
        self.shared.wake_all();
        Ok(true)
    }

    fn truncate_tiered_copy(&mut self, cut: &Cut, now: Now) -> Result<bool, MirrorError> {
        let is_cut = self.truncate_copy(cut.offset, now)?;
        // Without any local record, the log has gone back to its start.
        if let Some(start) = cut.start.as_ref().filter(|start| self.ends().log_end < start.offset) {
            self.with_lowered_extent(Offset::ZERO, now, |this| {
                this.log.start_after_remote(start, true, now)
            })?;
            self.become_leader(now);
            self.shared.wake_all();
        }
        Ok(is_cut)
    }

    /// Follows the source's `log_start`, and appends its `batches` unchanged. Returns whether the log was empty and
    /// had to move back to the first batch's base offset, after which the checkpoints must be written.
    fn append_copy(&mut self, batches: Bytes, log_start: Offset, now: Now) -> Result<bool, MirrorError> {
        let before = self.ends();
        // The log start offset advances first, because that frees space.
        if log_start.min(before.high_watermark) > before.log_start {
            self.log.advance_log_start(log_start.min(before.high_watermark))?;
            self.shared
                .note_deletion_from(before.log_start, || "the mirror's source has deleted them".to_owned());
            self.shared.wake_all();
        }

        if batches.is_empty() {
            return Ok(false);
        }
        if !self.meets_min_isr() {
            return Err(MirrorError::NotEnoughReplicas);
        }

        // `false` denies the copy the space that is reserved for internal topics.
        if !self.dir.admits(batches.len(), false) {
            return Err(MirrorError::NoSpace);
        }

        let is_moved = self.log.begin_with(&batches, now)?;

        // The first argument is the highest epoch that a batch may have.
        self.stage_unchanged(LeaderEpoch(self.leader_and_isr.epoch.0 - 1), batches, now)?;
        if is_moved {
            // The copy begins inside the first batch, so `begin_with` has moved the log back to that batch's base
            // offset. The former log start offset is restored, after the high watermark, which it must not exceed.
            self.log.write_staged(now)?;
            self.log.set_high_watermark(before.log_start);
            self.log.advance_log_start(self.ends().high_watermark)?;
            self.shared.wake_all();
        }
        Ok(is_moved)
    }

    fn stage_unchanged(
        &mut self,
        epoch_max: LeaderEpoch,
        batches: Bytes,
        now: Now,
    ) -> Result<(), MirrorError> {
        self.staged = Some(Content::Records);
        self.log
            .stage_replicated(now, epoch_max, batches)
            .map(drop)
            .map_err(|refusal| MirrorError::Invalid(refusal.reason))
    }

    /// Stages the abort markers of [`MirrorOp::EndProducers`].
    fn end_producers(&mut self, skipped: &Range<i64>, now: Now) -> Result<(), MirrorError> {
        let mut markers = Vec::new();
        let mut offset = self.log.staged_end();
        for (id, entry) in self.log.producers().entries() {
            for epoch in marker_epochs(entry, !skipped.contains(&id.0)) {
                let marker = end_txn_batch(
                    now.wall.0,
                    id,
                    ProducerEpoch(epoch),
                    false,
                    EndTxnMarker { coordinator_epoch: 0 },
                );
                let mut header = Batch::parse(&marker).expect("it was just built").header();
                header.stamp(offset, self.leader_and_isr.epoch);
                markers.extend_from_slice(header.as_bytes());
                markers.extend_from_slice(&marker[BATCH_HEADER_SIZE..]);
                offset = offset.next();
            }
        }

        if markers.is_empty() {
            Ok(())
        } else {
            self.stage_unchanged(self.leader_and_isr.epoch, markers.into(), now)
        }
    }
}

/// Returns the producer epochs of the abort markers that end a producer of the source.
///
/// If a producer of this cluster may have the same id, its first batch would pass for a duplicate, or be fenced. A marker
/// with another epoch clears the sequence numbers, in Apache Kafka too, and epoch 0 fences no producer.
fn marker_epochs(entry: &ProducerEntry, may_collide: bool) -> Vec<i16> {
    match (may_collide, entry.epoch().0) {
        (true, 0) if entry.last_batch().is_some() => vec![1, 0],
        (true, epoch) if epoch != 0 || entry.coordinator_epoch() > 0 => vec![0],
        (_, epoch) if entry.transaction_start().is_some() => vec![epoch],
        _ => Vec::new(),
    }
}

//! The follower side of a replica: appends the leader's batches unchanged, or truncates the log where it
//! diverges from the leader's.
//!
//! Invariant: with `flush.messages=1`, `notify_fetcher` reports an append to the replica fetcher only once
//! the log is fsynced up to its end. The fetcher waits for that report before its next Fetch, because the
//! leader treats the fetch offset as an acknowledgement. The simulator test `clusters_keep_their_promises`
//! checks only that the ISR has each acknowledged record.
//!
//! This does not guarantee that every fetch offset is fsynced. The fetch offset is the log end offset, and a
//! Fetch does not wait for an fsync in cases such as these:
//! - It is the first one after a restart, or after the replica has stopped leading.
//! - The last response had a stale leader epoch or caused a storage error, which is reported at once.
//! - The last response listed a partition twice. The second entry triggers the report for the first.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::ids::{LeaderEpoch, Offset};
use base::time::Now;
use bytes::Bytes;
use replication::acks::leader_end;
use storage::error::Error;
use storage::log_start_job::LogStartWritten;
use storage::remote::RemoteStart;

use super::HostedReplica;
use crate::partition::TopicIdPartition;
use crate::repair_state::Repair;
use crate::shard::Effects;

/// The action that a fetch response requires of a follower.
pub enum Follow {
    /// Append these batches.
    Append {
        /// Whole batches, possibly followed by a partial one.
        batches: Bytes,
        /// The leader's high watermark.
        high_watermark: Offset,
        /// The leader's log start offset.
        log_start: Offset,
    },
    /// Truncate to where the log diverges from the leader's, given the response's diverging epoch (KIP-595).
    Truncate {
        /// The last epoch that the two logs may have in common.
        epoch: LeaderEpoch,
        /// The end offset of that epoch in the leader's log.
        end: Offset,
    },
    /// Truncate to this offset, regardless of epochs.
    TruncateTo(Offset),
    /// Delete the whole log and restart it at this offset.
    BeginAt(Offset),
    /// Delete the local log and restart it after a remote segment.
    BeginAfterRemote(Box<RemoteStart>),
}

/// The result of a [`Follow`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Followed {
    /// The batches, if any, were appended.
    Appended,
    /// The log was truncated or restarted. The checkpoints must be written before anything is appended.
    Truncated,
    /// The response was not applied: the leader epoch is stale, the log rejected the batches, or the disk is
    /// full or offline.
    Refused,
    /// The replica waits for the disk, and one of the other results follows.
    Parked,
}

/// Receives the results for all partitions of one fetch response.
pub trait FollowListener: Send + Sync {
    /// Reports the result for the partition at `position`.
    fn on_followed(&self, position: usize, followed: Followed);

    /// Reports, some time after the result, that a replica's log start offset has followed the leader's.
    fn on_log_start_advanced(&self, replica: TopicIdPartition);
}

/// The recipient of the result of a [`Follow`].
pub struct OnFollowed {
    /// The listener of the whole response.
    pub listener: Arc<dyn FollowListener>,
    /// The partition's position in the response.
    pub position: usize,
}

impl OnFollowed {
    pub(in crate::shard) fn report(&self, followed: Followed) {
        self.listener.on_followed(self.position, followed);
    }
}

impl HostedReplica {
    /// Returns whether applying a fetch response only appends to files that exist.
    pub(in crate::shard) fn follows_in_place(&self, follow: &Follow, now: Now) -> bool {
        let Follow::Append { batches, .. } = follow else { return false };
        !matches!(self.shared.repair(), Repair::Truncating(_)) && self.log.replicates_in_place(now, batches)
    }

    /// Applies a fetch response from the leader of `epoch`.
    pub(in crate::shard) fn follow(
        &mut self,
        epoch: LeaderEpoch,
        follow: Follow,
        on_followed: OnFollowed,
        now: Now,
        effects: &mut Effects,
    ) {
        if self.leader_and_isr.leads() || self.leader_and_isr.epoch != epoch || self.log.is_offline() {
            return on_followed.report(Followed::Refused);
        }

        let followed = match follow {
            Follow::Append { batches, high_watermark, log_start } => {
                self.replicate(batches, high_watermark, log_start, &on_followed, now)
            }
            Follow::Truncate { epoch, end } => {
                let to = match self.shared.reader().end_offset_for_epoch(epoch) {
                    Some((own, own_end)) if own == epoch => own_end.min(end),
                    Some((_, own_end)) => own_end,
                    None => self.ends().high_watermark,
                };
                self.truncate(to, now)
            }
            Follow::TruncateTo(offset) => self.truncate(offset, now),
            Follow::BeginAt(offset) => self
                .with_lowered_extent(offset, now, |this| this.log.truncate_fully_and_start_at(offset, now))
                .map(|()| Followed::Truncated),
            Follow::BeginAfterRemote(start) => {
                tracing::info!(partition = %self.shared.name(), offset = %start.offset, "continuing after the remote segments");
                self.with_lowered_extent(Offset::ZERO, now, |this| {
                    this.log.start_after_remote(&start, true, now)
                })
                .map(|()| Followed::Truncated)
            }
        };

        match followed {
            Ok(followed) => {
                // If a response lists a partition twice, the first result is reported now, so that none is lost.
                if let Some((followed, earlier)) = self.followed.replace((followed, on_followed)) {
                    earlier.report(followed);
                }
            }
            Err(error) => {
                on_followed.report(Followed::Refused);
                self.fail(&error, effects);
            }
        }
    }

    /// Appends the leader's batches, and follows its high watermark and log start offset. `on_followed` is told later
    /// when the new log start offset has taken effect.
    fn replicate(
        &mut self,
        batches: Bytes,
        high_watermark: Offset,
        log_start: Offset,
        on_followed: &OnFollowed,
        now: Now,
    ) -> Result<Followed, Error> {
        // A replica under repair truncates only now, when a leader has responded from which it can fetch the records
        // again.
        if let Repair::Truncating(offset) = self.shared.repair()
            && let Some(followed) = self.truncate_for_repair(offset, log_start..high_watermark, now)?
        {
            return Ok(followed);
        }

        // Without space, the batches are not appended, but the log start offset still advances, which frees some.
        let has_space = batches.is_empty() || self.dir.admits(batches.len(), self.is_internal);

        // A transaction on a topic with `flush.messages=1` needs its batches in internal topics fsynced too.
        let must_sync = has_space && self.is_internal && self.shared.is_of_durable_transaction(&batches);

        // An empty log moves back to the base offset of the first batch, if the leader's log starts inside that batch.
        let is_moved = has_space && self.log.begin_with(&batches, now)?;
        if has_space
            && !batches.is_empty()
            && let Err(refusal) = self.log.stage_replicated(now, self.leader_and_isr.epoch, batches)
        {
            let partition = self.log.topic_partition();
            tracing::error!(%partition, reason = refusal.reason, message = ?refusal.message, "rejected the batches fetched from the leader");
            return Ok(Followed::Refused);
        }
        self.log.write_staged(now)?;
        if must_sync {
            self.sync_end = self.ends().log_end;
        }

        let committed = high_watermark.min(self.ends().log_end);
        if committed > self.ends().high_watermark {
            self.commit(committed);
        }
        if is_moved {
            // The first batch has brought deleted records back. The next Fetch may put this replica in the ISR.
            self.log.restore_log_start(log_start.min(self.ends().high_watermark))?;
        }

        let ends = self.ends();
        if ends.log_end >= high_watermark && self.shared.advance_repair(Repair::Refetching, Repair::Intact) {
            tracing::info!(partition = %self.log.topic_partition(), "the replica is repaired");
        }

        // Only committed records are deleted, so a follower that is behind the leader's log start offset follows it
        // later.
        if log_start > ends.log_start && log_start <= ends.high_watermark {
            self.log.request_log_start(log_start);
            self.awaits_log_start = Some(on_followed.listener.clone());
        }

        // A moved log counts as truncated, so that the fetcher writes the checkpoints.
        Ok(match (has_space, is_moved) {
            (false, _) => Followed::Refused,
            (true, true) => Followed::Truncated,
            (true, false) => Followed::Appended,
        })
    }

    /// Truncates a replica that is under repair. Returns `None` if there is nothing to truncate, so that the leader's
    /// response still applies.
    fn truncate_for_repair(
        &mut self,
        offset: Offset,
        of_leader: Range<Offset>,
        now: Now,
    ) -> Result<Option<Followed>, Error> {
        let ends = self.ends();
        let lacks_oldest = offset < ends.local_log_start && of_leader.start < ends.local_log_start;
        // The two logs agree so far: the leader has compared them, and would otherwise have asked for a truncation.
        if lacks_oldest
            && self.known_high_watermark() <= of_leader.end
            && !self.shared.precedes_unclean_election()
        {
            tracing::warn!(partition = %self.shared.name(), "the oldest segments are missing; fetching the whole log again");
            self.with_lowered_extent(Offset::ZERO, now, |this| this.log.truncate_to(offset, now))?;
            self.shared.advance_repair(Repair::Truncating(offset), Repair::Refetching);
            return Ok(Some(Followed::Truncated));
        }

        let followed = (offset < self.ends().log_end).then(|| self.truncate(offset, now)).transpose()?;
        if followed != Some(Followed::Refused) {
            self.shared.advance_repair(Repair::Truncating(offset), Repair::Refetching);
        }
        Ok(followed)
    }

    /// Truncates the log. Records that may be committed are quarantined; without space for that, the replica waits.
    pub(super) fn truncate(&mut self, offset: Offset, now: Now) -> Result<Followed, Error> {
        let offset = self.log.before_gap(offset)?;
        let (partition, high_watermark) = (self.shared.name(), self.known_high_watermark());
        // After an unclean election any record may have been committed, because a power loss leaves an old high
        // watermark.
        let committed_max =
            if self.shared.precedes_unclean_election() { self.ends().log_end } else { high_watermark };
        if offset.max(self.ends().log_start) >= committed_max {
            if offset < self.ends().log_end {
                tracing::info!(%partition, %offset, log_end = %self.ends().log_end, "truncating uncommitted records");
            }
            self.with_lowered_extent(Offset::ZERO, now, |this| this.log.truncate_to(offset, now))?;
            return Ok(Followed::Truncated);
        }

        if !self.dir.has_spare(self.log.quarantine_copy_bytes(offset)) {
            tracing::error!(%partition, %offset, "cannot truncate committed records: no disk space to quarantine them");
            return Ok(Followed::Refused);
        }
        let dir = self
            .with_lowered_extent(Offset::ZERO, now, |this| this.log.quarantine_and_truncate(offset, now))?;
        let what =
            if offset < high_watermark { "below the high watermark" } else { "after an unclean election" };
        tracing::error!(%partition, %offset, %high_watermark, quarantine = %dir.display(), "truncated {what}; the records are quarantined");
        self.dir.has_quarantined.store(true, Ordering::Release);
        Ok(Followed::Truncated)
    }

    /// Notifies the replica fetcher, once the log is as durable as its next fetch offset will claim.
    pub(super) fn notify_fetcher(&mut self) {
        let ends = self.ends();
        if leader_end(self.durability(), ends.log_end, ends.durable_end) < ends.log_end {
            return;
        }
        if let Some((followed, on_followed)) = self.followed.take() {
            on_followed.report(followed);
        }
    }

    pub(super) fn refuse_followed(&mut self) {
        if let Some((_, on_followed)) = self.followed.take() {
            on_followed.report(Followed::Refused);
        }
    }

    /// Publishes a log start offset that has become durable.
    pub(in crate::shard) fn on_log_start_written(&mut self, written: LogStartWritten, effects: &mut Effects) {
        if let Err(error) = self.log.log_start_written(written) {
            self.fail(&error, effects);
        }
    }

    /// Tells the replica fetcher that the log start offset has moved, so that its next Fetch has it.
    pub(super) fn report_log_start(&mut self) {
        let Some(listener) = &self.awaits_log_start else { return };
        listener.on_log_start_advanced(self.shared.replica());
        if !self.log.has_requested_log_start() {
            self.awaits_log_start = None;
        }
    }
}

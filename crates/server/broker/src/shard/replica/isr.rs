//! ISR expansion and shrinking: the leader tracks its followers' positions and proposes changes to the
//! controller (KIP-497). DeleteRecords waits here for the ISR's log start offsets.

use base::error_code::ErrorCode;
use base::ids::{BrokerEpoch, LeaderEpoch, NodeId, Offset};
use base::time::{MonoTime, Now};
use replication::follower_progress::Fetched;

use super::HostedReplica;
use crate::alter_partition_sender::InSyncChange;
use crate::partition::Role;
use crate::shard::OnLogStart;

/// How long a follower must repeat a fetch offset before the batch there is suspect.
const STUCK_MS: i64 = 200;

/// A follower that has repeated a fetch offset below the log end offset.
pub(super) struct RepeatedFetch {
    node: NodeId,
    offset: Offset,
    /// When the batch at `offset` becomes suspect, or `None` once it was reported.
    suspect_at: Option<MonoTime>,
}

impl HostedReplica {
    /// Records a follower's fetch offset, and expands the ISR if it has caught up. A fetch of another leader epoch
    /// proves nothing, because the follower may have truncated its log since.
    pub(in crate::shard) fn on_follower_fetch(
        &mut self,
        leader_epoch: LeaderEpoch,
        fetched: Fetched,
        now: Now,
    ) {
        let Role::Leader { replicas, .. } = &self.leader_and_isr.role else { return };
        if leader_epoch == self.leader_and_isr.epoch && replicas.contains(&fetched.node) {
            let released = self.released_end();
            let is_behind = fetched.offset < released;
            let previous = self.followers.fetch_offset(fetched.node);
            if is_behind && previous == Some(fetched.offset) {
                self.on_repeated_fetch(fetched.node, fetched.offset, now);
            }

            if previous.is_some_and(|previous| fetched.offset < previous) {
                // An offset that goes back may come from a late request on another connection. The follower's current
                // session would not report an idle partition again, so it is asked to.
                self.shared.request_follower_positions();
            }

            self.followers.fetched(fetched, released, now);
            self.maybe_expand_isr();
        }
    }

    /// Notes that a follower has fetched at the same offset again. A follower that stays at an offset may have
    /// rejected a corrupt batch, so the scrubber checks that batch. A single repeat is normal: the follower was at the
    /// log end offset when it last fetched.
    fn on_repeated_fetch(&mut self, node: NodeId, offset: Offset, now: Now) {
        match self.repeated_fetches.iter_mut().find(|first| (first.node, first.offset) == (node, offset)) {
            Some(first) => {
                if first.suspect_at.take_if(|at| *at <= now.mono).is_some() {
                    self.shared.suspect(offset);
                }
            }
            None => {
                self.repeated_fetches.retain(|first| first.node != node);
                let suspect_at = Some(now.mono.plus_ms(STUCK_MS + self.download_ms_max(offset, now)));
                self.repeated_fetches.push(RepeatedFetch { node, offset, suspect_at });
            }
        }
    }

    /// Handles a follower becoming active in the metadata. The follower may have caught up already, with its fetch now
    /// parked.
    pub(in crate::shard) fn on_broker_active(&mut self, node: NodeId, epoch: BrokerEpoch) {
        if self.followers.is_alive(node, epoch) {
            self.maybe_expand_isr();
        }
    }

    /// Proposes adding the followers that have caught up to the ISR.
    pub(super) fn maybe_expand_isr(&mut self) {
        if self.proposed_isr.is_none() {
            self.rejected_members.clear();
        }
        self.expand_isr_without_rejected();
    }

    /// Like [`HostedReplica::maybe_expand_isr`], but skips followers that the controller rejected. Two such followers
    /// would otherwise be proposed alternately without a backoff.
    fn expand_isr_without_rejected(&mut self) {
        let Role::Leader { in_sync, replicas } = &self.leader_and_isr.role else { return };
        if self.proposed_isr.is_some() || in_sync.len() == replicas.len() {
            return;
        }

        let committed = self.ends().high_watermark;
        let may_join = |node: &&NodeId| {
            !in_sync.contains(node)
                && !self.rejected_members.contains(node)
                && self.followers.may_join(**node, committed)
                && self.alter_partition_manager.is_eligible(
                    self.shared.replica(),
                    **node,
                    self.followers.epoch_of(**node),
                )
        };
        let joining: Vec<NodeId> = replicas.iter().filter(may_join).copied().collect();
        if !joining.is_empty() {
            self.propose_isr(in_sync.iter().copied().chain(joining).collect());
        }
    }

    /// Proposes removing the followers that have lagged for longer than `lag_ms`. If there are none, retries
    /// rejected expansions, because a caught-up follower of an idle partition triggers no new attempt.
    pub(in crate::shard) fn maybe_shrink_isr(&mut self, lag_ms: i64, now: Now) {
        let Role::Leader { in_sync, .. } = &self.leader_and_isr.role else { return };
        if self.proposed_isr.is_some() {
            return;
        }

        let released = self.released_end();
        let lags = |node: &NodeId| self.followers.lags(*node, released, self.leader_since, lag_ms, now);
        let (out, remaining): (Vec<_>, Vec<_>) = in_sync.iter().copied().partition(lags);
        if !out.is_empty() {
            tracing::info!(partition = %self.log.topic_partition(), ?out, "removing lagging followers from the ISR");
            out.iter().for_each(|node| self.followers.mark_stalled(*node));
            self.propose_isr(remaining);
        } else {
            self.maybe_expand_isr();
        }
    }

    /// Calls `callback` once every ISR member's log start offset has reached `log_start`, or at `deadline`.
    pub(in crate::shard) fn await_log_start(
        &mut self,
        log_start: Offset,
        deadline: MonoTime,
        callback: OnLogStart,
    ) {
        if !self.leader_and_isr.leads() {
            return callback(Err(ErrorCode::NOT_LEADER_OR_FOLLOWER));
        }
        self.log_start_waiters.push((log_start, deadline, callback));
    }

    pub(super) fn complete_log_start_waiters(&mut self, now: Now) {
        if self.log_start_waiters.is_empty() {
            return;
        }
        let Role::Leader { in_sync, .. } = &self.leader_and_isr.role else { return };
        let followers = &self.followers;
        let is_done = |log_start| in_sync.iter().all(|node| followers.begins_at(*node, log_start));
        let is_finished = |(log_start, deadline, _): &mut (Offset, MonoTime, OnLogStart)| {
            is_done(*log_start) || *deadline <= now.mono
        };
        let finished: Vec<_> = self.log_start_waiters.extract_if(.., is_finished).collect();
        for (log_start, _, callback) in finished {
            callback(if is_done(log_start) { Ok(()) } else { Err(ErrorCode::REQUEST_TIMED_OUT) });
        }
    }

    fn propose_isr(&mut self, in_sync: Vec<NodeId>) {
        assert!(self.leader_and_isr.leads(), "only a leader proposes an ISR");
        assert!(self.proposed_isr.is_none(), "at most one ISR change is proposed at a time");
        let epochs = in_sync.iter().map(|node| (*node, self.followers.epoch_of(*node))).collect();
        self.alter_partition_manager.enqueue(InSyncChange {
            replica: self.shared.replica(),
            leader_epoch: self.leader_and_isr.epoch,
            partition_epoch: self.leader_and_isr.partition_epoch,
            others: epochs,
        });
        self.proposed_isr = Some(in_sync);
    }

    /// Handles the rejection of the ISR that was proposed in this partition epoch. Other followers may have
    /// caught up since.
    pub(in crate::shard) fn on_isr_rejected(&mut self, partition_epoch: i32) {
        if self.leader_and_isr.partition_epoch == partition_epoch
            && let Some(rejected_members) = self.proposed_isr.take()
        {
            self.rejected_members.extend(rejected_members);
            self.expand_isr_without_rejected();
        }
    }
}

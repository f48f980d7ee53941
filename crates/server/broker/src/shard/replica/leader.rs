//! The leader side of a replica: tracks follower positions, computes the high watermark, and proposes ISR
//! expansions and shrinks to the controller (KIP-497).
//!
//! Invariant: the high watermark waits for the union of the current and the proposed ISR (Kafka's maximal
//! ISR) until the controller has decided. The shrinking case is checked by the test
//! `who_lags_counts_as_in_sync_until_the_controller_has_left_it_out`.

use base::error_code::ErrorCode;
use base::ids::{BrokerEpoch, NodeId, Offset};
use base::time::{MonoTime, Now};
use replication::leader::Fetched;

use super::Hosted;
use crate::in_sync::InSyncChange;
use crate::partition::Role;
use crate::shard::OnLogStart;

impl Hosted {
    /// Records a follower's fetch offset, and expands the ISR if it has caught up.
    pub(in crate::shard) fn fetched(&mut self, fetched: Fetched, now: Now) {
        let Role::Leader { replicas, .. } = &self.standing.role else { return };
        if replicas.contains(&fetched.node) {
            // A follower that repeats a fetch may have rejected a corrupt batch.
            let log_end = self.ends().log_end;
            let is_repeated =
                fetched.offset < log_end && self.followers.fetch_offset(fetched.node) == Some(fetched.offset);
            if is_repeated && std::mem::replace(&mut self.suspected, fetched.offset) != fetched.offset {
                self.shared.suspect(fetched.offset);
            }
            self.followers.fetched(fetched, log_end, now);
            self.let_join();
        }
    }

    /// Handles a follower becoming active in the metadata. It may have caught up already, with its fetch now
    /// parked.
    pub(in crate::shard) fn is_alive(&mut self, node: NodeId, epoch: BrokerEpoch) {
        if self.followers.is_alive(node, epoch) {
            self.let_join();
        }
    }

    /// Proposes adding the followers that have caught up to the ISR.
    pub(super) fn let_join(&mut self) {
        if self.asked.is_none() {
            self.refused.clear();
        }
        self.let_others_join();
    }

    /// Like [`Hosted::let_join`], but skips followers that the controller rejected. Two of them would
    /// otherwise be proposed alternately without a backoff.
    fn let_others_join(&mut self) {
        let Role::Leader { in_sync, replicas } = &self.standing.role else { return };
        if self.asked.is_some() || in_sync.len() == replicas.len() {
            return;
        }
        let committed = self.ends().high_watermark;
        let joins = |node: &&NodeId| {
            !in_sync.contains(node)
                && !self.refused.contains(node)
                && self.followers.may_join(**node, committed)
                && self.in_sync.is_eligible(self.shared.replica(), **node, self.followers.epoch_of(**node))
        };
        let joining: Vec<NodeId> = replicas.iter().filter(joins).copied().collect();
        if !joining.is_empty() {
            self.ask_for(in_sync.iter().copied().chain(joining).collect());
        }
    }

    /// Proposes removing the followers that have lagged for longer than `lag_ms`. If there are none, retries
    /// rejected expansions, because a caught-up follower of an idle partition triggers no new attempt.
    pub(in crate::shard) fn check_in_sync(&mut self, lag_ms: i64, now: Now) {
        let Role::Leader { in_sync, .. } = &self.standing.role else { return };
        if self.asked.is_some() {
            return;
        }
        let log_end = self.ends().log_end;
        let lags = |node: &NodeId| self.followers.lags(*node, log_end, self.leads_since, lag_ms, now);
        let (out, left): (Vec<_>, Vec<_>) = in_sync.iter().copied().partition(lags);
        if !out.is_empty() {
            tracing::info!(partition = %self.log.topic_partition(), ?out, "followers lag and are left out of the ISR");
            out.iter().for_each(|node| self.followers.mark_stalled(*node));
            self.ask_for(left);
        } else {
            self.let_join();
        }
    }

    /// Calls `then` once every ISR member's log start offset has reached `log_start`, or at `until`.
    pub(in crate::shard) fn await_log_start(&mut self, log_start: Offset, until: MonoTime, then: OnLogStart) {
        self.trimmed.push((log_start, until, then));
    }

    pub(super) fn tell_trimmed(&mut self, now: Now) {
        if self.trimmed.is_empty() {
            return;
        }
        let Role::Leader { in_sync, .. } = &self.standing.role else { return };
        let followers = &self.followers;
        let is_done = |log_start| in_sync.iter().all(|node| followers.begins_at(*node, log_start));
        let over = |(log_start, until, _): &mut (Offset, MonoTime, OnLogStart)| {
            is_done(*log_start) || *until <= now.mono
        };
        let told: Vec<_> = self.trimmed.extract_if(.., over).collect();
        for (log_start, _, then) in told {
            then(if is_done(log_start) { Ok(()) } else { Err(ErrorCode::REQUEST_TIMED_OUT) });
        }
    }

    fn ask_for(&mut self, in_sync: Vec<NodeId>) {
        let epochs = in_sync.iter().map(|node| (*node, self.followers.epoch_of(*node))).collect();
        self.in_sync.ask(InSyncChange {
            replica: self.shared.replica(),
            leader_epoch: self.standing.epoch,
            partition_epoch: self.standing.partition_epoch,
            others: epochs,
        });
        self.asked = Some(in_sync);
    }

    /// Handles the rejection of the ISR that was proposed in this partition epoch. Other followers may have
    /// caught up since.
    pub(in crate::shard) fn in_sync_refused(&mut self, partition_epoch: i32) {
        if self.standing.partition_epoch == partition_epoch
            && let Some(refused) = self.asked.take()
        {
            self.refused.extend(refused);
            self.let_others_join();
        }
    }

    /// Returns the high watermark candidate: the minimum of `own` and the offsets of the current and proposed
    /// ISR. Returns `None` if a follower's offset is unknown or the ISR is below `min.insync.replicas`.
    pub(super) fn committed(&self, own: Offset) -> Option<Offset> {
        let Role::Leader { in_sync, .. } = &self.standing.role else { return None };
        if in_sync.is_empty() && self.asked.is_none() {
            return (self.standing.min_in_sync <= 1).then_some(own);
        }
        let asked = self.asked.iter().flatten().filter(|node| !in_sync.contains(node));
        let enough = in_sync.len() + 1 >= self.standing.min_in_sync;
        enough.then(|| self.followers.committed(own, in_sync.iter().chain(asked).copied())).flatten()
    }
}

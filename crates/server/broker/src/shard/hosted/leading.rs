//! What a leader does for its followers: it notes how far each has come, and asks the controller to count in who has caught up
//! and to leave out who lags (KIP-497).
//!
//! Invariant: who may be counted in already must have what is committed, until the controller has said that it is not.

use base::error_code::ErrorCode;
use base::ids::{BrokerEpoch, NodeId, Offset};
use base::time::{MonoTime, Now};
use replication::leader::Fetched;

use super::Hosted;
use crate::in_sync::InSyncChange;
use crate::partition::Role;
use crate::shard::OnLogStart;

impl Hosted {
    /// A follower has come further.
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

    /// The metadata says that a process of a follower is alive. It may have caught up before, and be silent now.
    pub(in crate::shard) fn is_alive(&mut self, node: NodeId, epoch: BrokerEpoch) {
        if self.followers.is_alive(node, epoch) {
            self.let_join();
        }
    }

    /// Asks the controller to count in who has caught up.
    pub(super) fn let_join(&mut self) {
        if self.asked.is_none() {
            self.refused.clear();
        }
        self.let_others_join();
    }

    /// The same but for those whom it has refused: two of them would be asked for in turn, without a pause.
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

    /// Leaves out who has lagged for longer than `lag_ms`, or counts in whom the controller would not have before: who has
    /// caught up and hears nothing new asks for nothing new either.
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

    /// `then` is told once nobody who may lead next shows what lies before `log_start`.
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

    /// The controller will not have the ISR that was asked for in this epoch of the partition. Others may have caught up since.
    pub(in crate::shard) fn in_sync_refused(&mut self, partition_epoch: i32) {
        if self.standing.partition_epoch == partition_epoch
            && let Some(refused) = self.asked.take()
        {
            self.refused.extend(refused);
            self.let_others_join();
        }
    }

    /// How far everybody has come who is in sync, or may be; `None` while that is not known, or too few are.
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

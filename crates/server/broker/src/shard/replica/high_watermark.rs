//! Advances a leader's high watermark. The high watermark does not advance while the ISR in the metadata is smaller
//! than `min.insync.replicas`, which is capped at the number of replicas.
//!
//! Invariant: a leader advances the high watermark only to an offset that its own log and the last recorded
//! fetch offset of every follower in the maximal ISR have reached. The maximal ISR is the ISR in the
//! metadata, plus the followers that a pending AlterPartition adds. The controller may commit that request at
//! any time, and a member of either ISR can be elected. The request is pending until the leader sees a higher
//! partition epoch, or `alter_partition_sender` reports that it was definitely rejected or changed nothing.
//!
//! Only fetches of the current leader epoch are recorded. A new leader starts with the high watermark that it
//! had as a follower. The high watermark is also never below the log start offset, so a tiered leader that
//! restarts its log (`remote::log_end`) can raise it without its followers.
//!
//! The test `lagging_follower_holds_the_high_watermark_until_the_shrink_is_committed` checks a pending
//! shrink.

use std::sync::atomic::Ordering;

use base::ids::{NodeId, Offset};
use base::time::Now;
use replication::acks::leader_end;

use super::HostedReplica;
use crate::partition::Role;

impl HostedReplica {
    pub(super) fn advance_high_watermark(&mut self) {
        let ends = self.ends();
        let own = leader_end(self.durability(), ends.log_end, ends.durable_end);
        if own <= ends.high_watermark {
            return;
        }
        if let Some(committed) =
            self.high_watermark_candidate(own).filter(|committed| *committed > ends.high_watermark)
        {
            assert!(committed <= own, "the high watermark covers only what the leader has stored");
            self.commit(committed);
        }
    }

    /// Raises the high watermark, and announces that to the fetches.
    pub(super) fn commit(&mut self, high_watermark: Offset) {
        let before = self.ends().high_watermark;
        self.log.set_high_watermark(high_watermark);
        self.announced.high_watermark = self.ends().high_watermark;
        self.announced.last_stable = self.ends().last_stable;
        self.shared.advanced(before, high_watermark);
    }

    /// Returns the high watermark candidate: the minimum of `own` and the fetch offsets of the maximal ISR.
    /// Returns `None` if a follower's offset is unknown or the ISR is below `min.insync.replicas`.
    pub(super) fn high_watermark_candidate(&self, own: Offset) -> Option<Offset> {
        let Role::Leader { in_sync, .. } = &self.leader_and_isr.role else { return None };
        if in_sync.is_empty() && self.proposed_isr.is_none() {
            return (self.leader_and_isr.min_in_sync <= 1).then_some(own);
        }
        let proposed_isr = self.proposed_isr.iter().flatten().filter(|node| !in_sync.contains(node));
        let meets_min_isr = in_sync.len() + 1 >= self.leader_and_isr.min_in_sync;
        meets_min_isr
            .then(|| self.followers.committed(own, in_sync.iter().chain(proposed_isr).copied()))
            .flatten()
    }

    /// Records since when the high watermark has been stuck below the log end offset. `before` is its
    /// previous value.
    pub(super) fn track_stall(&self, before: Offset, now: Now) {
        let ends = self.log.ends();
        let since = self.shared.waiting_since().filter(|_| ends.high_watermark == before).unwrap_or(now.mono);
        self.shared.set_waiting_since(
            (self.leader_and_isr.leads() && ends.high_watermark < ends.log_end).then_some(since),
        );
        if ends.high_watermark < ends.log_end {
            self.shared.awaited_follower.store(self.slowest_follower(ends.log_end).0, Ordering::Relaxed);
        }
    }

    /// Returns the in-sync follower that is furthest behind `log_end`, or [`NodeId::NONE`] if none is behind.
    fn slowest_follower(&self, log_end: Offset) -> NodeId {
        let Role::Leader { in_sync, .. } = &self.leader_and_isr.role else { return NodeId::NONE };
        let ends = in_sync.iter().map(|node| (self.followers.fetch_offset(*node), *node));
        ends.min().filter(|(end, _)| *end < Some(log_end)).map_or(NodeId::NONE, |(_, node)| node)
    }
}

//! The leader's view of one partition's followers, from which it derives the high watermark and ISR changes.
//!
//! ```text
//!  a fetch at offset x shows that the follower's log end offset is x
//!  high watermark = minimum of the leader's offset and the log end offsets of the maximal ISR
//! ```
//! The maximal ISR is the union of the current ISR and the one sent in a pending AlterPartition request. The
//! caller also holds the high watermark while the ISR is below `min.insync.replicas`.
//!
//! Invariant: [`Followers::committed`] returns no high watermark until this [`Followers`] has recorded a
//! fetch from every follower in the maximal ISR. `the_high_watermark_is_the_minimum_over_the_isr` tests this.
//!
//! The caller creates a new [`Followers`] for each leader epoch, because a follower may have truncated its
//! log since a fetch in an earlier epoch. The `broker` test
//! `follower_positions_are_reset_in_a_new_leader_epoch` checks that.
//!
//! This module does not check leader epochs. The caller passes on only the fetches of the current one.

use std::collections::BTreeMap;

use base::ids::{BrokerEpoch, NodeId, Offset};
use base::time::{MonoTime, Now};

/// The leader's state for the followers of one partition, in one leader epoch.
#[derive(Clone, Debug)]
pub struct Followers {
    /// The leader epoch's start offset. A follower below it may still need to truncate.
    epoch_start: Offset,
    known: BTreeMap<NodeId, Follower>,
}

/// A follower's fetch of one partition.
#[derive(Clone, Copy, Debug)]
pub struct Fetched {
    /// The follower's broker id.
    pub node: NodeId,
    /// The follower's broker epoch.
    pub epoch: BrokerEpoch,
    /// The fetch offset, which is the follower's log end offset.
    pub offset: Offset,
    /// The follower's log start offset.
    pub log_start: Offset,
    /// If false, the follower may not join the ISR before [`Followers::is_alive`] is called.
    pub is_alive: bool,
}

/// The replication state of one follower.
#[derive(Clone, Copy, Debug)]
struct Follower {
    end: Offset,
    log_start: Offset,
    /// The broker epoch of its fetches. A restarted broker may have lost data that it had before (KIP-903).
    epoch: BrokerEpoch,
    /// Whether the metadata shows this broker epoch as unfenced and not in controlled shutdown.
    is_alive: bool,
    /// The last time at which the follower was caught up with the leader's log end offset.
    caught_up_at: MonoTime,
    /// The time of the follower's last fetch, and the leader's end offset at that time.
    last_fetch: (MonoTime, Offset),
    /// Whether the follower was removed from the ISR for lag, and its fetch offset has not changed since.
    is_stalled: bool,
}

impl Followers {
    /// Returns the state for a leader epoch that starts at offset `epoch_start`, with no follower known yet.
    pub fn new(epoch_start: Offset) -> Self {
        Self { epoch_start, known: BTreeMap::new() }
    }

    /// Records a follower's fetch. `leader_end` is the end of what it may fetch, normally the leader's log end offset.
    pub fn fetched(&mut self, fetched: Fetched, leader_end: Offset, now: Now) {
        let Fetched { node, epoch, offset: end, log_start, is_alive } = fetched;
        let before = self.known.get(&node).filter(|before| before.epoch == epoch);
        let caught_up_at = match before {
            _ if end >= leader_end => now.mono,
            // The follower reached the offset at which the leader ended during its previous fetch, so it counts as
            // caught up at the time of that fetch.
            Some(before) if end >= before.last_fetch.1 => before.last_fetch.0.max(before.caught_up_at),
            Some(before) => before.caught_up_at,
            None => MonoTime(0),
        };

        let last_fetch = (now.mono, leader_end);
        let is_stalled = before.is_some_and(|before| before.is_stalled && before.end == end);
        let follower = Follower { end, log_start, epoch, is_alive, caught_up_at, last_fetch, is_stalled };
        self.known.insert(node, follower);
    }

    /// Records an append at the former log end offset `before`. Followers at that offset were caught up until
    /// now.
    pub fn written(&mut self, before: Offset, now: Now) {
        for follower in self.known.values_mut().filter(|follower| follower.end >= before) {
            follower.caught_up_at = now.mono;
        }
    }

    /// Marks the follower as unfenced if its fetches carry this broker epoch. Returns whether they do.
    pub fn is_alive(&mut self, node: NodeId, epoch: BrokerEpoch) -> bool {
        let follower = self.known.get_mut(&node).filter(|follower| follower.epoch == epoch);
        let Some(follower) = follower else { return false };
        follower.is_alive = true;
        true
    }

    /// Returns the high watermark: the minimum of the leader's offset `own` and the log end offsets of
    /// `in_sync`. Returns `None` while one of those has not fetched in this leader epoch.
    pub fn committed(&self, own: Offset, in_sync: impl Iterator<Item = NodeId>) -> Option<Offset> {
        let mut committed = own;
        for node in in_sync {
            committed = committed.min(self.known.get(&node)?.end);
        }
        Some(committed)
    }

    /// Returns whether a follower may join the ISR: it is unfenced, is not stalled, and has reached both the
    /// high watermark and the leader epoch's start offset.
    pub fn may_join(&self, node: NodeId, high_watermark: Offset) -> bool {
        let least = high_watermark.max(self.epoch_start);
        self.known
            .get(&node)
            .is_some_and(|follower| follower.is_alive && !follower.is_stalled && follower.end >= least)
    }

    /// Keeps a lagging follower out of the ISR until it advances: the high watermark may be waiting at its
    /// position.
    pub fn mark_stalled(&mut self, node: NodeId) {
        self.known.entry(node).and_modify(|follower| follower.is_stalled = true);
    }

    /// Returns the offset of a follower's last fetch in this leader epoch.
    pub fn fetch_offset(&self, node: NodeId) -> Option<Offset> {
        self.known.get(&node).map(|follower| follower.end)
    }

    /// Returns whether a follower's log start offset has reached `log_start`.
    pub fn begins_at(&self, node: NodeId, log_start: Offset) -> bool {
        self.known.get(&node).is_some_and(|follower| follower.log_start >= log_start)
    }

    /// Returns the broker epoch of a follower's last fetch, or `NONE`.
    pub fn epoch_of(&self, node: NodeId) -> BrokerEpoch {
        self.known.get(&node).map_or(BrokerEpoch::NONE, |follower| follower.epoch)
    }

    /// Returns whether a follower is behind `leader_end` and has not caught up for more than `lag_ms`.
    /// `since` is when the leader epoch began, so each follower gets the full lag time for its first fetch.
    pub fn lags(&self, node: NodeId, leader_end: Offset, since: MonoTime, lag_ms: i64, now: Now) -> bool {
        let follower = self.known.get(&node);
        let is_behind = follower.is_none_or(|follower| follower.end < leader_end);
        let caught_up_at = follower.map_or(since, |follower| follower.caught_up_at.max(since));
        is_behind && caught_up_at.plus_ms(lag_ms) < now.mono
    }
}

#[cfg(test)]
mod tests {
    use base::time::WallTime;

    use super::*;

    const EPOCH: BrokerEpoch = BrokerEpoch(7);

    fn at(ms: i64) -> Now {
        Now { mono: MonoTime(0).plus_ms(ms), wall: WallTime(0) }
    }

    fn by(node: i32, end: i64) -> Fetched {
        let log_start = Offset::ZERO;
        Fetched { node: NodeId(node), epoch: EPOCH, offset: Offset(end), log_start, is_alive: true }
    }

    fn committed(followers: &Followers, own: i64, in_sync: &[i32]) -> Option<i64> {
        let in_sync = in_sync.iter().map(|id| NodeId(*id));
        followers.committed(Offset(own), in_sync).map(|offset| offset.0)
    }

    #[test]
    fn the_high_watermark_is_the_minimum_over_the_isr() {
        let mut followers = Followers::new(Offset(10));
        assert_eq!(committed(&followers, 20, &[]), Some(20));
        assert_eq!(committed(&followers, 20, &[2]), None, "it has not fetched in this epoch");
        followers.fetched(by(2, 12), Offset(20), at(0));
        followers.fetched(by(3, 15), Offset(20), at(0));
        assert_eq!(committed(&followers, 20, &[2, 3]), Some(12));
        assert_eq!(committed(&followers, 20, &[3]), Some(15));
        assert_eq!(committed(&followers, 11, &[2, 3]), Some(11));
    }

    #[test]
    fn a_follower_below_the_epoch_start_offset_cannot_join_the_isr() {
        let mut followers = Followers::new(Offset(10));
        for (end, high_watermark, expect) in [(9, 5, false), (10, 5, true), (10, 11, false), (11, 11, true)] {
            followers.fetched(by(2, end), Offset(20), at(0));
            assert_eq!(
                followers.may_join(NodeId(2), Offset(high_watermark)),
                expect,
                "{end} {high_watermark}"
            );
        }
        assert!(!followers.may_join(NodeId(3), Offset(0)));
    }

    #[test]
    fn progress_from_an_earlier_broker_epoch_is_discarded() {
        let mut followers = Followers::new(Offset(10));
        let (earlier, later) = (BrokerEpoch(7), BrokerEpoch(8));
        followers.fetched(Fetched { epoch: earlier, ..by(2, 20) }, Offset(20), at(0));
        assert_eq!(
            (committed(&followers, 20, &[2]), followers.may_join(NodeId(2), Offset(20))),
            (Some(20), true)
        );
        followers.fetched(Fetched { epoch: later, is_alive: false, ..by(2, 5) }, Offset(20), at(1));
        assert_eq!(committed(&followers, 20, &[2]), Some(5));
        assert!(!followers.is_alive(NodeId(2), earlier), "another one fetches");
        assert!(followers.is_alive(NodeId(2), later));
        assert!(!followers.may_join(NodeId(2), Offset(5)), "it is below the epoch start offset");
        assert_eq!(followers.epoch_of(NodeId(2)), later);
    }

    #[test]
    fn a_follower_that_keeps_up_with_a_busy_leader_does_not_lag() {
        let mut followers = Followers::new(Offset(0));
        let lags =
            |followers: &Followers, end, ms| followers.lags(NodeId(2), Offset(end), MonoTime(0), 100, at(ms));
        assert!(!lags(&followers, 5, 100), "still within the lag time");
        assert!(lags(&followers, 5, 101), "it never fetched");
        for round in 1..10 {
            // Each fetch is at the leader's log end offset as of the previous fetch.
            followers.fetched(by(2, 10 * (round - 1)), Offset(10 * round), at(60 * round));
            assert!(!lags(&followers, 10 * round, 60 * round + 39), "round {round}");
        }
        assert!(lags(&followers, 90, 900));
        followers.fetched(by(2, 90), Offset(90), at(901));
        assert!(!lags(&followers, 90, 9_000), "there is nothing new to have");
        followers.written(Offset(90), at(9_000));
        assert!(!lags(&followers, 91, 9_100), "it had everything until a moment ago");
        assert!(lags(&followers, 91, 9_101));
    }
}

//! How far the followers of a led partition have come: what is committed, and who is in sync.
//!
//! ```text
//!  a follower fetches from offset x: it has everything below x
//!  high watermark = the least of the leader's share and the ends of all that are in sync, or about to be (maximal ISR)
//! ```
//! Invariant: a follower's end counts only from its first fetch in this epoch on: what it had before, nobody knows.

use std::collections::BTreeMap;

use base::ids::{BrokerEpoch, NodeId, Offset};
use base::time::{MonoTime, Now};

/// The followers of one partition, as its leader knows them.
#[derive(Clone, Debug)]
pub struct Followers {
    /// Where the log ended when the leader's epoch began. Who has less may still have to be cut.
    epoch_start: Offset,
    known: BTreeMap<NodeId, Follower>,
}

/// A follower that asked for what comes next.
#[derive(Clone, Copy, Debug)]
pub struct Fetched {
    /// Which broker.
    pub node: NodeId,
    /// Which process of it.
    pub epoch: BrokerEpoch,
    /// It has everything below this.
    pub offset: Offset,
    /// Where its log begins.
    pub log_start: Offset,
    /// The metadata says that this very process is alive and does not stop.
    pub is_alive: bool,
}

/// One of them.
#[derive(Clone, Copy, Debug)]
struct Follower {
    end: Offset,
    log_start: Offset,
    /// The process that fetches: one that was started anew may have lost what its last one had (KIP-903).
    epoch: BrokerEpoch,
    /// The metadata says that this very process is alive and does not stop.
    is_alive: bool,
    /// The last moment at which it had all that the leader had.
    caught_up_at: MonoTime,
    last_fetch: (MonoTime, Offset),
    /// It left the ISR for lag and has not advanced since.
    is_stalled: bool,
}

impl Followers {
    /// A leader whose epoch begins at the end of its log, `now`: everybody gets a whole lag time to be heard.
    pub fn new(epoch_start: Offset) -> Self {
        Self { epoch_start, known: BTreeMap::new() }
    }

    /// A follower asks for what comes from `end` on, while the leader's log ends at `leader_end`.
    pub fn fetched(&mut self, fetched: Fetched, leader_end: Offset, now: Now) {
        let Fetched { node, epoch, offset: end, log_start, is_alive } = fetched;
        let before = self.known.get(&node).filter(|before| before.epoch == epoch);
        let caught_up_at = match before {
            _ if end >= leader_end => now.mono,
            // It has what there was at its last fetch: it is not slow, only behind a busy leader.
            Some(before) if end >= before.last_fetch.1 => before.last_fetch.0.max(before.caught_up_at),
            Some(before) => before.caught_up_at,
            None => MonoTime(0),
        };
        let last_fetch = (now.mono, leader_end);
        let is_stalled = before.is_some_and(|before| before.is_stalled && before.end == end);
        let follower = Follower { end, log_start, epoch, is_alive, caught_up_at, last_fetch, is_stalled };
        self.known.insert(node, follower);
    }

    /// The leader's log ended at `before` until now: who had all of it has been in time so far.
    pub fn written(&mut self, before: Offset, now: Now) {
        for follower in self.known.values_mut().filter(|follower| follower.end >= before) {
            follower.caught_up_at = now.mono;
        }
    }

    /// The metadata says that a process is alive; true if it is the one that fetches here.
    pub fn is_alive(&mut self, node: NodeId, epoch: BrokerEpoch) -> bool {
        let follower = self.known.get_mut(&node).filter(|follower| follower.epoch == epoch);
        follower.map(|follower| follower.is_alive = true).is_some()
    }

    /// What is committed, given the leader's own share and the others that must have it; `None` while one of those was not
    /// heard in this epoch.
    pub fn committed(&self, own: Offset, in_sync: impl Iterator<Item = NodeId>) -> Option<Offset> {
        let mut committed = own;
        for node in in_sync {
            committed = committed.min(self.known.get(&node)?.end);
        }
        Some(committed)
    }

    /// Whether a follower may be in sync: it is alive, has all that is committed, and what the epoch began with.
    pub fn may_join(&self, node: NodeId, high_watermark: Offset) -> bool {
        let least = high_watermark.max(self.epoch_start);
        self.known
            .get(&node)
            .is_some_and(|follower| follower.is_alive && !follower.is_stalled && follower.end >= least)
    }

    /// Keeps a lagging follower from rejoining until it advances: the high watermark may be waiting at its position.
    pub fn mark_stalled(&mut self, node: NodeId) {
        self.known.entry(node).and_modify(|follower| follower.is_stalled = true);
    }

    /// The offset of a follower's last fetch in this epoch.
    pub fn fetch_offset(&self, node: NodeId) -> Option<Offset> {
        self.known.get(&node).map(|follower| follower.end)
    }

    /// Whether a follower's log begins at `log_start` or later, too.
    pub fn begins_at(&self, node: NodeId, log_start: Offset) -> bool {
        self.known.get(&node).is_some_and(|follower| follower.log_start >= log_start)
    }

    /// The process that fetches as `node`.
    pub fn epoch_of(&self, node: NodeId) -> BrokerEpoch {
        self.known.get(&node).map_or(BrokerEpoch::NONE, |follower| follower.epoch)
    }

    /// Whether a follower lacks something, and has for longer than `lag_ms`. `since` is when this epoch began.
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
    fn what_all_in_sync_have_is_committed() {
        let mut followers = Followers::new(Offset(10));
        assert_eq!(committed(&followers, 20, &[]), Some(20));
        assert_eq!(committed(&followers, 20, &[2]), None, "nobody knows what it has");
        followers.fetched(by(2, 12), Offset(20), at(0));
        followers.fetched(by(3, 15), Offset(20), at(0));
        assert_eq!(committed(&followers, 20, &[2, 3]), Some(12));
        assert_eq!(committed(&followers, 20, &[3]), Some(15));
        assert_eq!(committed(&followers, 11, &[2, 3]), Some(11));
    }

    #[test]
    fn who_lacks_what_the_epoch_began_with_is_not_in_sync() {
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
    fn what_an_earlier_process_had_does_not_count() {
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
        assert!(!followers.may_join(NodeId(2), Offset(5)), "it lacks what the epoch began with");
        assert_eq!(followers.epoch_of(NodeId(2)), later);
    }

    #[test]
    fn who_is_behind_a_busy_leader_does_not_lag() {
        let mut followers = Followers::new(Offset(0));
        let lags =
            |followers: &Followers, end, ms| followers.lags(NodeId(2), Offset(end), MonoTime(0), 100, at(ms));
        assert!(!lags(&followers, 5, 100), "it has its time");
        assert!(lags(&followers, 5, 101), "it was never heard");
        for round in 1..10 {
            // Each fetch asks for what there was at the last one.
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

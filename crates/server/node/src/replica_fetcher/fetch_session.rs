//! The follower's side of a fetch session (KIP-227). An incremental request lists only the partitions that
//! the caller has marked, because they are new or their fetch position may have changed.
//!
//! ```text
//!  (0, 0) full ─► the leader assigns an id ─► (id, 1) incremental ─► (id, 2) …
//!       ▲                                           │ top-level error, or no response
//!       └────────────────── (id, 0) full ◄──────────┘
//! ```
//! Invariant: if a partition's fetch offset has changed, the next request either lists the partition or
//! removes it from the session. Otherwise the leader would keep using the offset that it has cached. The
//! caller therefore calls `Session::mark` when the offset changes, and `Session::forget` while the partition is
//! throttled or backs off after an error. In debug builds, `ReplicaFetcher` asserts the invariant
//! after each append or truncation.
//!
//! After a top-level error or a lost response, the next request is a full fetch of the partitions still in
//! the session. A partition-level error does not reset the session.
//!
//! A partition that is removed and added again takes two incremental requests: the first makes the leader
//! forget it, and the second lists it. Otherwise the leader would not resend data that the follower
//! discarded. `only_changed_partitions_are_listed` tests what each request lists.

use std::collections::BTreeSet;

use broker::partition::TopicIdPartition;

/// The partitions in the leader's session, and the changes still to send.
#[derive(Debug, Default)]
pub(super) struct Session {
    id: i32,
    epoch: i32,
    /// The partitions that the leader has in the session.
    known: BTreeSet<TopicIdPartition>,
    to_list: BTreeSet<TopicIdPartition>,
    /// The partitions in `known` whose fetch offset has moved, which are to be listed too. Most requests have only
    /// these, and a `Vec` is cheaper than a set.
    moved: Vec<TopicIdPartition>,
    to_forget: BTreeSet<TopicIdPartition>,
}

/// The session fields of the next Fetch request.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SessionUpdate {
    pub(super) id: i32,
    pub(super) epoch: i32,
    pub(super) listed: Vec<TopicIdPartition>,
    pub(super) forgotten: Vec<TopicIdPartition>,
    /// Whether partitions remain to be added again once the leader has forgotten them.
    pub(super) has_more_to_list: bool,
}

impl Session {
    /// Marks a partition for the next request, because it is new or its fetch position has changed.
    pub(super) fn mark(&mut self, replica: TopicIdPartition) {
        self.to_list.insert(replica);
    }

    /// Like [`Session::mark`], but leaves a partition that is outside the session to be listed when it returns.
    pub(super) fn mark_if_known(&mut self, replica: TopicIdPartition) {
        if self.known.contains(&replica) {
            self.moved.push(replica);
        }
    }

    /// Removes a partition from the session. An incremental request sends it in `forgotten_topics_data`.
    pub(super) fn forget(&mut self, replica: TopicIdPartition) {
        self.to_list.extend(self.moved.drain(..));
        self.to_list.remove(&replica);
        if self.known.remove(&replica) {
            self.to_forget.insert(replica);
        }
    }

    /// Returns whether the next request would leave the leader with the fetch offset that it has cached.
    pub(super) fn keeps_offset_of(&self, replica: TopicIdPartition) -> bool {
        self.epoch != 0
            && self.known.contains(&replica)
            && !self.to_list.contains(&replica)
            && !self.moved.contains(&replica)
    }

    /// Returns whether there is nothing to fetch.
    pub(super) fn is_empty(&self) -> bool {
        self.known.is_empty() && self.to_list.is_empty()
    }

    /// Returns the session fields of the next request, and treats them as sent.
    pub(super) fn next(&mut self) -> SessionUpdate {
        let is_full = self.epoch == 0;
        if !is_full && self.to_list.is_empty() && self.to_forget.is_empty() {
            // Unlike `mem::take`, this keeps the capacity for the next fetch.
            let listed = self.moved.split_off(0);
            return SessionUpdate {
                id: self.id,
                epoch: self.epoch,
                listed,
                forgotten: Vec::new(),
                has_more_to_list: false,
            };
        }

        self.to_list.extend(self.moved.drain(..));
        let mut forgotten = std::mem::take(&mut self.to_forget);
        if is_full {
            forgotten.clear();
        }

        // A partition that this request forgets stays in `to_list`, and is listed by the next request.
        let listed: Vec<TopicIdPartition> = self.to_list.difference(&forgotten).copied().collect();
        self.to_list.retain(|replica| forgotten.contains(replica));
        self.known.extend(listed.iter().copied());
        let listed = if is_full { self.known.iter().copied().collect() } else { listed };
        let forgotten = forgotten.into_iter().collect();
        let has_more_to_list = !self.to_list.is_empty();
        SessionUpdate { id: self.id, epoch: self.epoch, listed, forgotten, has_more_to_list }
    }

    /// Advances the epoch after a successful response with session `id`, which is 0 if the leader keeps no
    /// session.
    pub(super) fn on_response(&mut self, id: i32) {
        self.epoch = match id {
            0 => 0,
            _ if id == self.id && self.epoch != i32::MAX => self.epoch + 1,
            _ => 1,
        };
        self.id = id;
    }

    /// Makes the next request a full fetch, after a top-level error or a lost response.
    pub(super) fn reset(&mut self) {
        self.epoch = 0;
    }
}

#[cfg(test)]
mod tests {
    use base::ids::{PartitionIndex, TopicId};
    use base::uuid::Uuid;

    use super::*;

    fn replica(index: i32) -> TopicIdPartition {
        (TopicId(Uuid::ZERO), PartitionIndex(index))
    }

    fn next(session: &mut Session) -> (i32, i32, Vec<i32>, Vec<i32>) {
        let next = session.next();
        let indexes =
            |replicas: Vec<TopicIdPartition>| replicas.into_iter().map(|(_, index)| index.0).collect();
        (next.id, next.epoch, indexes(next.listed), indexes(next.forgotten))
    }

    #[test]
    fn only_changed_partitions_are_listed() {
        let mut session = Session::default();
        assert!(session.is_empty());
        (0..3).for_each(|index| session.mark(replica(index)));
        assert_eq!(next(&mut session), (0, 0, vec![0, 1, 2], vec![]));
        session.on_response(7);
        assert_eq!(next(&mut session), (7, 1, vec![], vec![]));
        session.on_response(7);
        session.mark(replica(1));
        session.forget(replica(2));
        assert_eq!(next(&mut session), (7, 2, vec![1], vec![2]));
        session.reset();
        session.forget(replica(0));
        assert_eq!(next(&mut session), (7, 0, vec![1], vec![]), "all that is left, in a new session");
        session.on_response(8);
        assert_eq!(next(&mut session), (8, 1, vec![], vec![]));
        session.on_response(8);
        // Forget and add again, so that the leader resends what the follower discarded.
        session.forget(replica(1));
        session.mark(replica(1));
        session.mark(replica(3));
        assert_eq!(next(&mut session), (8, 2, vec![3], vec![1]));
        session.on_response(8);
        assert_eq!(next(&mut session), (8, 3, vec![1], vec![]));
        session.on_response(8);
        [3, 2].into_iter().for_each(|index| session.mark_if_known(replica(index)));
        assert_eq!(next(&mut session), (8, 4, vec![3], vec![]));
        session.mark_if_known(replica(1));
        session.forget(replica(1));
        session.forget(replica(3));
        assert!(session.is_empty());
    }

    #[test]
    fn without_a_session_every_request_is_full() {
        let mut session = Session::default();
        session.mark(replica(1));
        for _ in 0..2 {
            assert_eq!(next(&mut session), (0, 0, vec![1], vec![]));
            session.on_response(0);
        }
    }
}

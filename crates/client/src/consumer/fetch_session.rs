//! The client side of an incremental fetch session (KIP-227): requests carry only changed partitions. No I/O.
//!
//! ```text
//! id 0, epoch 0: full fetch ──► id 7          if the broker returns id 0, every fetch is a full one
//! id 7, epoch 1: changed and forgotten partitions ──► only partitions with new data
//! id 7, epoch 2: …
//! ```
//! Invariants:
//! - An incremental Fetch lists each partition passed to `build` that the session lacks or whose fetch
//!   parameters have changed, because the broker reuses the parameters last sent. It forgets the session's
//!   partitions that were not passed, such as paused ones, so they are listed again when they return (test
//!   `incremental_fetches_send_only_changes`).
//! - After a failed request or a top-level error code, the next Fetch is a full one (epoch 0), because the
//!   broker's session state is unknown. For a failed request, the fetcher must call `reset_to_full_fetch`.
//!   The test `a_session_that_is_gone_begins_anew` covers that method and FETCH_SESSION_ID_NOT_FOUND, not the
//!   fetcher.
//!
//! A partition-level error does not itself reset the session. The fetcher also sends a full Fetch on a new
//! connection, and to fetch a partition of the session whose high watermark is unknown, for example because
//! it has returned only errors or was unassigned and assigned again.

use std::collections::BTreeMap;

use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, Offset, TopicId};

use crate::record::TopicPartition;

/// The fetch parameters of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PartitionFetchData {
    pub(super) topic_id: TopicId,
    pub(super) offset: Offset,
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) last_fetched_epoch: LeaderEpoch,
    pub(super) max_bytes: i32,
}

/// The session-dependent contents of a Fetch request.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct FetchRequestData {
    pub(super) session_id: i32,
    pub(super) epoch: i32,
    pub(super) partitions: Vec<(TopicPartition, PartitionFetchData)>,
    pub(super) forgotten: Vec<(TopicPartition, TopicId)>,
}

/// One fetch session with one broker.
#[derive(Debug, Default)]
pub(super) struct FetchSessionHandler {
    id: i32,
    epoch: i32,
    /// The partitions in the broker's session, with the parameters that were last sent for them.
    session_partitions: BTreeMap<TopicPartition, PartitionFetchData>,
}

impl FetchSessionHandler {
    /// Returns the request data that makes the session contain exactly these partitions.
    pub(super) fn build(&mut self, wanted: BTreeMap<TopicPartition, PartitionFetchData>) -> FetchRequestData {
        let (session_id, epoch) = (self.id, self.epoch);

        // Epoch 0 is a full fetch, which lists every partition and so has none to forget.
        if epoch == 0 {
            self.session_partitions = wanted;
            let partitions =
                self.session_partitions.iter().map(|(partition, wanted)| (partition.clone(), wanted.clone()));
            return FetchRequestData {
                session_id,
                epoch,
                partitions: partitions.collect(),
                forgotten: Vec::new(),
            };
        }

        // A partition is forgotten if it is no longer wanted, or if its topic has a new ID.
        let same_topic = |partition: &TopicPartition, id: TopicId| {
            wanted.get(partition).is_some_and(|wanted| wanted.topic_id == id)
        };
        let forgotten = self
            .session_partitions
            .iter()
            .filter(|(partition, sent)| !same_topic(partition, sent.topic_id))
            .map(|(partition, sent)| (partition.clone(), sent.topic_id))
            .collect();

        let changed = wanted
            .iter()
            .filter(|(partition, wanted)| self.session_partitions.get(*partition) != Some(*wanted));
        let partitions = changed.map(|(partition, wanted)| (partition.clone(), wanted.clone())).collect();

        self.session_partitions = wanted;
        FetchRequestData { session_id, epoch, partitions, forgotten }
    }

    pub(super) fn contains(&self, partition: &TopicPartition) -> bool {
        self.session_partitions.contains_key(partition)
    }

    /// Returns the topic ID that a partition was requested with.
    pub(super) fn topic_id(&self, partition: &TopicPartition) -> TopicId {
        self.session_partitions.get(partition).map_or(TopicId::ZERO, |requested| requested.topic_id)
    }

    /// Returns the name of a topic in the session, given its ID.
    pub(super) fn name_of(&self, id: TopicId) -> Option<std::sync::Arc<str>> {
        self.session_partitions
            .iter()
            .find(|(_, sent)| sent.topic_id == id)
            .map(|(partition, _)| partition.topic.clone())
    }

    /// Advances or resets the session after a response. Returns false if the response's partitions must be
    /// ignored.
    pub(super) fn handle_response(&mut self, code: ErrorCode, session_id: i32) -> bool {
        match code {
            ErrorCode::NONE => {
                self.id = session_id;
                self.epoch = match (session_id, self.epoch) {
                    (0, _) => 0,
                    (_, i32::MAX) => 1,
                    (_, epoch) => epoch + 1,
                };
                true
            }
            ErrorCode::FETCH_SESSION_ID_NOT_FOUND => {
                *self = Self::default();
                false
            }
            _ => {
                self.reset_to_full_fetch();
                false
            }
        }
    }

    /// Makes the next request a full fetch, which closes this session and opens a new one.
    pub(super) fn reset_to_full_fetch(&mut self) {
        self.epoch = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wanted(rows: &[(i32, i64)]) -> BTreeMap<TopicPartition, PartitionFetchData> {
        let row = |(partition, offset): &(i32, i64)| {
            let wanted = PartitionFetchData {
                topic_id: TopicId::METADATA,
                offset: Offset(*offset),
                leader_epoch: LeaderEpoch(0),
                last_fetched_epoch: LeaderEpoch::NONE,
                max_bytes: 1,
            };
            (TopicPartition::new("t", *partition), wanted)
        };
        rows.iter().map(row).collect()
    }

    /// Returns the session ID, the epoch, the partitions sent with their offsets, and the forgotten
    /// partitions.
    fn build(
        session: &mut FetchSessionHandler,
        rows: &[(i32, i64)],
    ) -> (i32, i32, Vec<(i32, i64)>, Vec<i32>) {
        let part = session.build(wanted(rows));
        let sent = part.partitions.iter().map(|(key, wanted)| (key.partition.0, wanted.offset.0)).collect();
        let forgotten = part.forgotten.iter().map(|(key, _)| key.partition.0).collect();
        (part.session_id, part.epoch, sent, forgotten)
    }

    #[test]
    fn incremental_fetches_send_only_changes() {
        let mut session = FetchSessionHandler::default();
        assert_eq!(build(&mut session, &[(0, 5), (1, 6)]), (0, 0, vec![(0, 5), (1, 6)], vec![]));
        assert!(session.handle_response(ErrorCode::NONE, 7));
        assert_eq!(build(&mut session, &[(0, 5), (1, 9)]), (7, 1, vec![(1, 9)], vec![]));
        assert!(session.handle_response(ErrorCode::NONE, 7));
        assert_eq!(build(&mut session, &[(1, 9), (2, 0)]), (7, 2, vec![(2, 0)], vec![0]));
    }

    #[test]
    fn a_session_that_is_gone_begins_anew() {
        let mut session = FetchSessionHandler::default();
        build(&mut session, &[(0, 5)]);
        session.handle_response(ErrorCode::NONE, 7);
        build(&mut session, &[(0, 5)]);
        assert!(!session.handle_response(ErrorCode::FETCH_SESSION_ID_NOT_FOUND, 0));
        assert_eq!(build(&mut session, &[(0, 5)]), (0, 0, vec![(0, 5)], vec![]));
        session.handle_response(ErrorCode::NONE, 8);
        build(&mut session, &[(0, 6)]);
        session.reset_to_full_fetch();
        assert_eq!(build(&mut session, &[(0, 6)]), (8, 0, vec![(0, 6)], vec![]), "the old one is closed");
    }

    #[test]
    fn without_a_session_every_fetch_is_full() {
        let mut session = FetchSessionHandler::default();
        build(&mut session, &[(0, 5)]);
        session.handle_response(ErrorCode::NONE, 0);
        assert_eq!(build(&mut session, &[(0, 5)]), (0, 0, vec![(0, 5)], vec![]));
    }
}

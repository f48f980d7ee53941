//! The share session with one leader: its epoch, its partitions and the requests that continue it.
//!
//! Invariant: a session has at most one ShareFetch or ShareAcknowledge in flight, because each must carry the
//! next share session epoch (asserted in `take_queued`). A session is bound to the connection that opened it;
//! when that closes, the leader releases the session's acquired records.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use base::ids::TopicId;
use protocol::messages::share_acknowledge_request::{
    self as acknowledge, AcknowledgePartition, AcknowledgeTopic, ShareAcknowledgeRequest,
};
use protocol::messages::share_fetch_request::{
    self as fetch, FetchPartition, FetchTopic, ForgottenTopic, ShareFetchRequest,
};
use tokio::time::Instant;

use super::acknowledgement::{AcknowledgementRange, Acknowledgements, PartitionKey};
use super::options::{AcquireMode, ShareConsumerOptions};
use crate::cluster::Backoff;
use crate::record::TopicPartition;

/// The epoch of the request that opens a session. Such a request cannot carry acknowledgements.
const OPENING_EPOCH: i32 = 0;
/// The epoch of the request that closes a session and releases its records.
const CLOSING_EPOCH: i32 = -1;

/// Partitions by their key, each with its topic's name.
pub(super) type Partitions = BTreeMap<PartitionKey, TopicPartition>;

#[derive(Debug)]
pub(super) enum Request {
    Fetch(ShareFetchRequest),
    Acknowledge(ShareAcknowledgeRequest),
}

#[derive(Debug)]
pub(super) struct ShareSession {
    /// Incremented whenever the session ends.
    pub(super) generation: u64,
    /// The epoch of the next request.
    epoch: i32,
    /// The partitions that the leader has in the session.
    pub(super) partitions: Partitions,
    /// The acknowledgements that wait for a request, oldest first.
    pub(super) queued: VecDeque<Acknowledgements>,
    /// The acknowledgements of the request in flight, or `None` if there is no such request.
    pub(super) in_flight: Option<Vec<Acknowledgements>>,
    /// The end of the backoff, before which no request is sent.
    pub(super) not_before: Option<Instant>,
    pub(super) backoff: Backoff,
}

impl ShareSession {
    pub(super) fn new(backoff: Backoff) -> Self {
        let (partitions, queued) = (Partitions::new(), VecDeque::new());
        Self {
            generation: 0,
            epoch: OPENING_EPOCH,
            partitions,
            queued,
            in_flight: None,
            not_before: None,
            backoff,
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.epoch != OPENING_EPOCH
    }

    /// Returns whether a fetch of these partitions can carry all queued acknowledgements. Renewals are never
    /// piggybacked, because a fetch with a renewal acquires nothing.
    pub(super) fn can_piggyback(&self, wanted: &Partitions) -> bool {
        let mut seen = BTreeSet::new();
        self.queued.iter().all(|queued| {
            wanted.contains_key(&queued.key) && !queued.has_renewals() && seen.insert(queued.key)
        })
    }

    /// Builds a ShareFetch request for `wanted`, listing only the changes to the session. The request carries the
    /// queued acknowledgements, and the leader may hold it for `wait`.
    pub(super) fn fetch(
        &mut self,
        options: &ShareConsumerOptions,
        member_id: &str,
        wanted: Partitions,
        wait: Duration,
    ) -> Request {
        // A partition is listed if it is new to the session or has acknowledgements.
        let added = wanted.keys().filter(|key| !self.partitions.contains_key(key));
        let mut rows: BTreeMap<PartitionKey, &[AcknowledgementRange]> =
            added.map(|key| (*key, &[][..])).collect();
        let sent = self.take_queued();
        rows.extend(sent.iter().map(|acknowledgements| (acknowledgements.key, &acknowledgements.ranges[..])));

        let batch = |range: &AcknowledgementRange| fetch::AcknowledgementBatch {
            first_offset: range.first,
            last_offset: range.last,
            acknowledge_types: vec![range.code()],
        };
        let rows = rows.into_iter().map(|((topic, partition_index), ranges)| {
            let acknowledgement_batches = ranges.iter().map(batch).collect();
            (topic, FetchPartition { partition_index, acknowledgement_batches })
        });
        let forgotten = self.partitions.keys().filter(|key| !wanted.contains_key(key)).copied();

        // The acquire mode is 1 for `record_limit`, and 0 for `batch_optimized`. `is_renew_ack` is false because
        // renewals never travel with a fetch: see `can_piggyback`.
        let request = ShareFetchRequest {
            group_id: Some(options.group_id.clone()),
            member_id: Some(member_id.to_owned()),
            share_session_epoch: self.epoch,
            max_wait_ms: wait.as_millis().try_into().unwrap_or(i32::MAX),
            min_bytes: options.fetch_min_bytes,
            max_bytes: options.fetch_max_bytes,
            max_records: options.max_poll_records,
            batch_size: options.max_poll_records,
            share_acquire_mode: i8::from(options.acquire_mode == AcquireMode::RecordLimit),
            is_renew_ack: false,
            topics: by_topic(rows)
                .map(|(id, partitions)| FetchTopic { topic_id: id.0, partitions })
                .collect(),
            forgotten_topics_data: by_topic(forgotten)
                .map(|(id, partitions)| ForgottenTopic { topic_id: id.0, partitions })
                .collect(),
        };

        self.partitions = wanted;
        self.in_flight = Some(sent);
        Request::Fetch(request)
    }

    /// Builds a ShareAcknowledge request from the queued acknowledgements.
    pub(super) fn acknowledge(&mut self, options: &ShareConsumerOptions, member_id: &str) -> Request {
        let sent = self.take_queued();
        let batch = |range: &AcknowledgementRange| acknowledge::AcknowledgementBatch {
            first_offset: range.first,
            last_offset: range.last,
            acknowledge_types: vec![range.code()],
        };
        let rows = sent.iter().map(|acknowledgements| {
            let acknowledgement_batches = acknowledgements.ranges.iter().map(batch).collect();
            (
                acknowledgements.key.0,
                AcknowledgePartition { partition_index: acknowledgements.key.1, acknowledgement_batches },
            )
        });

        let request = ShareAcknowledgeRequest {
            group_id: Some(options.group_id.clone()),
            member_id: Some(member_id.to_owned()),
            share_session_epoch: self.epoch,
            is_renew_ack: sent.iter().any(Acknowledgements::has_renewals),
            topics: by_topic(rows)
                .map(|(id, partitions)| AcknowledgeTopic { topic_id: id.0, partitions })
                .collect(),
        };
        self.in_flight = Some(sent);
        Request::Acknowledge(request)
    }

    /// Builds the ShareAcknowledge request that closes the session.
    pub(super) fn close(&mut self, options: &ShareConsumerOptions, member_id: &str) -> Request {
        self.epoch = CLOSING_EPOCH;
        self.acknowledge(options, member_id)
    }

    /// Advances the epoch after a response, and returns the acknowledgements that the request carried.
    pub(super) fn advance(&mut self) -> Vec<Acknowledgements> {
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
        self.in_flight.take().unwrap_or_default()
    }

    /// Ends the session, and returns the acknowledgements that are lost with it.
    pub(super) fn reset(&mut self) -> Vec<Acknowledgements> {
        self.generation += 1;
        self.epoch = OPENING_EPOCH;
        self.partitions.clear();
        self.in_flight.take().into_iter().flatten().chain(self.queued.drain(..)).collect()
    }

    pub(super) fn back_off(&mut self, now: Instant) {
        self.not_before = Some(now + self.backoff.next());
    }

    /// Takes the oldest queued entry of each partition, since a request can list a partition only once.
    fn take_queued(&mut self) -> Vec<Acknowledgements> {
        assert!(self.in_flight.is_none(), "a share session has one request in flight");
        let mut seen = BTreeSet::new();
        let (taken, kept): (Vec<_>, Vec<_>) =
            self.queued.drain(..).partition(|queued| seen.insert(queued.key));
        self.queued = kept.into();
        taken
    }
}

fn by_topic<T>(rows: impl Iterator<Item = (TopicId, T)>) -> impl Iterator<Item = (TopicId, Vec<T>)> {
    let mut topics: BTreeMap<TopicId, Vec<T>> = BTreeMap::new();
    for (topic, row) in rows {
        topics.entry(topic).or_default().push(row);
    }
    topics.into_iter()
}

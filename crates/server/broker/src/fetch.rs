//! Serves a Fetch: returns record batches to consumers and followers, immediately or once `min_bytes` are
//! available.
//!
//! ```text
//!  open session ─► read ─► min_bytes, max_wait_ms or an error? ─► respond
//!                    ▲ │ no: register a waiter on every partition, read again, park
//!                    └─┘ woken by an append or the deadline
//! ```
//! A fetch reads the logs on its connection's thread, without involving the shards. A parked fetch is Kafka's
//! `DelayedFetch`. The fetch session's cached partition state is updated only with a response that is sent.

pub(crate) mod read;
mod replica_selector;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::task::Waker;

use base::error_code::ErrorCode;
use base::ids::{BrokerEpoch, PartitionIndex, TopicId};
use base::time::{MonoTime, Now};
use protocol::messages::fetch_response::{
    FetchResponse, FetchableTopicResponse, LeaderIdAndEpoch, NodeEndpoint, PartitionData,
};
use replication::changed_partitions::ChangedPartitions;
use replication::fetch_session::{OpenFetch, Outcome, PartitionKey, TopicKey};
use replication::follower_progress::Fetched;

use crate::broker::Broker;
use crate::handler_context;
use crate::partition::{FetchWaiter, PartitionHandle};
use crate::quotas::Meter;
use crate::remote::Delay;
use crate::request_context::RequestContext;
use crate::response_queue::{Replies, Ticket};
use crate::shard::Op;
use read::{FetchReads, Fetcher, PartitionRead};

/// The first version whose errors carry the current leader (KIP-951).
const LEADER_FROM: i16 = 16;

/// The upper bound of the offsets that a fetch may read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// Up to the high watermark.
    ReadUncommitted,
    /// Up to the last stable offset.
    ReadCommitted,
    /// Up to the log end offset: for followers, and for debugging consumers (replica id -2).
    LogEnd,
}

/// A fetch that waits for data or its deadline (Kafka's `DelayedFetch`).
pub struct ParkedFetch {
    fetch: Fetch,
    wait: WakeCondition,
    deadline: MonoTime,
}

/// What wakes a parked fetch.
enum WakeCondition {
    /// Enough bytes were appended across its partitions.
    Bytes(Arc<FetchWaiter>),
    /// A partition of the fetch session changed.
    ChangedPartitions(Arc<ChangedPartitions>),
}

/// A validated Fetch request with its open fetch session.
pub(crate) struct Fetch {
    pub(crate) context: RequestContext,
    pub(crate) ticket: Ticket,
    pub(crate) open: OpenFetch,
    pub(crate) fetcher: Fetcher,
    /// The follower's broker epoch (KIP-903).
    pub(crate) replica_epoch: BrokerEpoch,
    pub(crate) quota: Option<Meter>,
    pub(crate) min_bytes: i64,
    pub(crate) max_bytes: usize,
}

impl ParkedFetch {
    /// Returns the time at which the fetch completes regardless of `min_bytes`.
    pub fn deadline(&self) -> MonoTime {
        self.deadline
    }

    /// Tries to complete the fetch. Returns it again if it must keep waiting.
    pub(crate) fn advance(
        self,
        broker: &Arc<Broker>,
        replies: &Arc<Replies>,
        waker: &Waker,
        now: Now,
    ) -> Option<Self> {
        let Self { mut fetch, wait, deadline } = self;
        let is_expired = deadline <= now.mono;
        if !is_expired && !wait.is_met() {
            return Some(Self { fetch, wait, deadline });
        }
        broker.look_again(&mut fetch.open);
        let mut reads = fetch.read(broker, now);
        if is_expired {
            // Reported only at the deadline, because consumers retry this error without a backoff.
            for (partition, found) in fetch
                .open
                .partitions
                .iter()
                .zip(&mut reads.found)
                .filter(|(_, found)| found.delay == Some(Delay::Failing))
            {
                found.data = read::error_data(partition, ErrorCode::KAFKA_STORAGE_ERROR);
            }
            // Report the positions again: the shard may have become leader only after the first report, and
            // an incremental fetch does not repeat unchanged partitions.
            fetch.report_follower_positions(&reads);
        }
        if is_expired || fetch.is_satisfied(&reads) {
            wait.end();
            fetch.respond(broker, replies, reads, now);
            return None;
        }
        fetch.park(broker, replies, reads, (deadline, now), waker.clone())
    }

    /// Cancels the wait, because the connection has closed.
    pub(crate) fn cancel(self) {
        self.wait.end();
    }
}

impl WakeCondition {
    fn is_met(&self) -> bool {
        match self {
            Self::Bytes(waiter) => waiter.is_done(),
            Self::ChangedPartitions(changes) => !changes.is_awaited(),
        }
    }

    fn end(&self) {
        match self {
            Self::Bytes(waiter) => waiter.cancel(),
            Self::ChangedPartitions(changes) => changes.stop_waiting(),
        }
    }
}

impl Fetch {
    /// Reads the partitions and responds if that completes the fetch. Otherwise returns it parked.
    pub(crate) fn start(
        self,
        broker: &Arc<Broker>,
        replies: &Arc<Replies>,
        max_wait_ms: i32,
        waker: &Waker,
        now: Now,
    ) -> Option<ParkedFetch> {
        let reads = self.read(broker, now);
        self.report_follower_positions(&reads);
        self.subscribe_consumer(&reads);
        // As in Kafka, a remote read has its own timeout, `remote.fetch.max.wait.ms`.
        let max_wait_ms =
            if reads.is_delayed { broker.config().remote_fetch_max_wait_ms } else { max_wait_ms };
        if max_wait_ms <= 0 || self.is_satisfied(&reads) {
            self.respond(broker, replies, reads, now);
            return None;
        }
        let deadline = now.mono.plus_ms(max_wait_ms.into());
        self.park(broker, replies, reads, (deadline, now), waker.clone())
    }

    /// Reports a follower's fetch offsets to the shards, and subscribes its session to the partitions'
    /// changes. A fetch offset proves that the follower has all records below it, unless its log diverges or
    /// its leader epoch is not the current one.
    fn report_follower_positions(&self, reads: &FetchReads) {
        let (node, epoch) = (self.fetcher.replica, self.replica_epoch);
        if !self.is_follower() {
            return;
        }

        for (partition, found) in self.open.partitions.iter().zip(&reads.found) {
            let Some(handle) = &found.handle else { continue };
            self.open.changes.iter().for_each(|changes| handle.shared.watch(changes));
            if found.matches_log() && partition.current_leader_epoch == handle.shared.leader_epoch() {
                let (offset, log_start) = (partition.fetch_offset, partition.log_start_offset);
                // The shard checks the metadata when it expands the ISR. A verdict from here could be stale for
                // good, because a session does not report an idle partition again.
                let fetched = Fetched { node, epoch, offset, log_start, is_alive: true };
                handle.shard.submit_one(Op::Fetched(handle.slot, partition.current_leader_epoch, fetched));
            }
        }
    }

    fn is_follower(&self) -> bool {
        self.fetcher.replica.0 >= 0
    }

    /// Subscribes a consumer's session to the changes of the partitions that were read.
    fn subscribe_consumer(&self, reads: &FetchReads) {
        let Some(changes) = self.open.changes.as_ref().filter(|_| !self.is_follower()) else { return };
        for handle in reads.found.iter().filter_map(|found| found.handle.as_ref()) {
            handle.shared.watch_as_consumer(changes);
        }
    }

    fn read(&self, broker: &Broker, now: Now) -> FetchReads {
        read::read(broker, &self.open.partitions, &self.fetcher, self.max_bytes, now)
    }

    fn is_satisfied(&self, reads: &FetchReads) -> bool {
        let is_empty = self.open.partitions.is_empty() && self.open.changes.is_none();
        is_empty || reads.must_respond || reads.bytes as i64 >= self.min_bytes.max(reads.is_delayed.into())
    }

    /// Registers a waiter on every partition and then reads again, so that an append between the first read
    /// and the registration is not missed.
    fn park(
        mut self,
        broker: &Arc<Broker>,
        replies: &Arc<Replies>,
        reads: FetchReads,
        (mut deadline, now): (MonoTime, Now),
        waker: Waker,
    ) -> Option<ParkedFetch> {
        let wait = match &self.open.changes {
            Some(changes) => {
                changes.wait(waker);
                // After the registration, so that a concurrent `expedite_follower_fetches` is not missed.
                if self.is_follower() {
                    deadline =
                        broker.follower_deadline_limit(now).map_or(deadline, |limit| limit.min(deadline));
                }
                WakeCondition::ChangedPartitions(changes.clone())
            }
            None => {
                let waiter = FetchWaiter::new(self.min_bytes.max(1) - reads.bytes as i64, waker);
                for handle in reads.found.iter().filter_map(|found| found.handle.as_ref()) {
                    handle.shared.wait(waiter.clone(), self.fetcher.isolation == Isolation::LogEnd);
                }
                WakeCondition::Bytes(waiter)
            }
        };
        broker.look_again(&mut self.open);
        let reread = self.read(broker, now);
        if self.is_satisfied(&reread) {
            wait.end();
            self.respond(broker, replies, reread, now);
            return None;
        }
        Some(ParkedFetch { fetch: self, wait, deadline })
    }

    fn respond(&self, broker: &Broker, replies: &Replies, mut reads: FetchReads, now: Now) {
        let throttled = self.quota.as_ref().and_then(|quota| quota.admit_fetch(reads.bytes, now.mono).err());
        if throttled.is_some() {
            reads.found.iter_mut().for_each(PartitionRead::drop_records);
        }
        if let Some(changes) = &self.open.changes {
            if self.is_follower() {
                self.mark_unread_as_changed(changes, &reads);
            } else {
                self.mark_unsettled_as_changed(changes, &reads);
            }
        }
        if reads.bytes > 0 {
            reads.found.iter().for_each(|found| found.count_sent(broker, self.fetcher.replica));
        }
        let outcomes: Vec<Outcome> = reads.found.iter().map(PartitionRead::outcome).collect();
        let is_included = broker.answer_fetch_session(&self.open, &outcomes);
        let mut response = FetchResponse {
            session_id: self.open.session_id,
            throttle_time_ms: throttled.unwrap_or(0),
            ..FetchResponse::default()
        };
        let found = self.open.partitions.iter().zip(reads.found).zip(is_included);
        for ((partition, found), _) in found.filter(|(_, is_included)| *is_included) {
            push(&mut response.responses, &partition.key, found.data);
        }
        if self.context.header.api_version >= LEADER_FROM {
            self.add_current_leaders(broker, &mut response);
        }
        replies.answer(self.ticket, handler_context::reply(&self.context, &response));
    }

    /// Keeps partitions that the size limits skipped marked as changed, so that the next fetch reads them.
    fn mark_unread_as_changed(&self, changes: &ChangedPartitions, reads: &FetchReads) {
        for (partition, found) in self.open.partitions.iter().zip(&reads.found) {
            if let Some(handle) = &found.handle
                && found.is_empty()
                && partition.fetch_offset < handle.shared.reader().ends().log_end
            {
                changes.add(handle.shared.topic_id, handle.shared.index, false);
            }
        }
    }

    /// Lets a consumer's next fetch skip only the partitions that it has read to the end without an error. Unlike a
    /// follower, it may discard a response's records and repeat the same fetch offset.
    fn mark_unsettled_as_changed(&self, changes: &ChangedPartitions, reads: &FetchReads) {
        for (partition, found) in self.open.partitions.iter().zip(&reads.found) {
            // The high watermark is read again, because it may have advanced before the subscription.
            let is_at_end = |handle: &PartitionHandle| {
                partition.fetch_offset == handle.shared.reader().ends().high_watermark
            };
            let is_settled = found.is_empty()
                && found.data.preferred_read_replica < 0
                && found.handle.as_ref().is_some_and(is_at_end);
            if !is_settled && let TopicKey::Id(topic) = partition.key.topic {
                changes.add(topic, partition.key.index, false);
            }
        }
    }

    /// Adds the current leaders and their endpoints, which saves the client a Metadata request (KIP-951).
    fn add_current_leaders(&self, broker: &Broker, response: &mut FetchResponse) {
        let has_leader_error = |partition: &PartitionData| {
            matches!(partition.error_code, ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::FENCED_LEADER_EPOCH)
        };
        let image = broker.image();
        let mut leaders = BTreeSet::new();
        for topic in &mut response.responses {
            for partition in topic.partitions.iter_mut().filter(|partition| has_leader_error(partition)) {
                let index = PartitionIndex(partition.partition_index);
                if let Some(found) = image.partition(TopicId(topic.topic_id), index) {
                    partition.current_leader =
                        LeaderIdAndEpoch { leader_id: found.leader.0, leader_epoch: found.leader_epoch.0 };
                    leaders.insert(found.leader);
                }
            }
        }
        if !leaders.is_empty() {
            response.node_endpoints = broker
                .leader_endpoints(&self.context.connection, &leaders)
                .map(|endpoint| NodeEndpoint {
                    node_id: endpoint.id.0,
                    host: endpoint.host,
                    port: endpoint.port,
                    rack: endpoint.rack,
                })
                .collect();
        }
    }
}

/// Appends a partition to the last topic of the response, or starts a new topic entry. A topic may thus
/// appear twice.
pub(crate) fn push(topics: &mut Vec<FetchableTopicResponse>, key: &PartitionKey, data: PartitionData) {
    let (topic, topic_id) = match &key.topic {
        TopicKey::Name(name) => (name.to_string(), TopicId::ZERO.0),
        TopicKey::Id(id) => (String::new(), id.0),
    };
    match topics.last_mut() {
        Some(last) if last.topic == topic && last.topic_id == topic_id => last.partitions.push(data),
        _ => topics.push(FetchableTopicResponse { topic, topic_id, partitions: vec![data] }),
    }
}

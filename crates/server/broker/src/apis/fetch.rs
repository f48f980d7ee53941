//! Fetch: returns record batches to consumers and followers, immediately or once `min_bytes` are available.
//!
//! ```text
//!  open session ─► read ─► min_bytes, max_wait_ms or an error? ─► respond
//!                    ▲ │ no: register a waiter on every partition, read again, park
//!                    └─┘ woken by an append or the deadline
//! ```
//! A fetch reads the logs on its connection's thread, without involving the shards. A parked fetch is Kafka's
//! `DelayedFetch`. The fetch session's cached partition state is updated only with a response that is sent.

mod read;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::task::Waker;

use base::error_code::ErrorCode;
use base::ids::{BrokerEpoch, LeaderEpoch, NodeId, Offset, PartitionIndex, TopicId};
use base::time::{MonoTime, Now};
use net::session::Close;
use protocol::messages::fetch_request::FetchRequest;
use protocol::messages::fetch_response::{
    FetchResponse, FetchableTopicResponse, LeaderIdAndEpoch, NodeEndpoint, PartitionData,
};
use replication::fetch_session::{
    FetchPartition, OpenFetch, Outcome, PartitionKey, SessionRequest, TopicKey,
};
use replication::leader::Fetched;
use replication::news::News;
use security::acl::Operation;

use crate::access::Rights;
use crate::broker::Broker;
use crate::call::{self, Call};
use crate::context::RequestContext;
use crate::partition::FetchWaiter;
use crate::quotas::Meter;
use crate::remote::Delay;
use crate::replies::{Replies, Ticket};
use crate::shard::Op;
use read::{Fetcher, Found, Reads};

/// The first version that names topics by id (KIP-516).
const TOPIC_IDS_FROM: i16 = 13;
/// The first version in which a consumer sends its rack and may fetch from a follower (KIP-392).
const RACK_FROM: i16 = 11;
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
    wait: Wait,
    deadline: MonoTime,
}

/// What wakes a parked fetch.
enum Wait {
    /// Enough bytes were appended across its partitions.
    Bytes(Arc<FetchWaiter>),
    /// A partition of the follower's fetch session changed.
    News(Arc<News>),
}

struct Fetch {
    context: RequestContext,
    ticket: Ticket,
    open: OpenFetch,
    fetcher: Fetcher,
    /// The follower's broker epoch (KIP-903).
    replica_epoch: BrokerEpoch,
    quota: Option<Meter>,
    min_bytes: i64,
    max_bytes: usize,
}

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: FetchRequest = call.decode()?;
    let version = call.context.header.api_version;
    let replica = if version >= 15 { request.replica_state.replica_id } else { request.replica_id };
    let mut rights = call.rights();
    if replica >= 0 {
        if rights.cluster(Operation::ClusterAction).is_err() {
            return call.answer(&denied_follower(&request, version));
        }
        rights = Rights::UNRESTRICTED;
        call.gathered.exempt_from_quotas();
    }
    let quota =
        call.gathered.throttle.as_ref().filter(|_| replica < 0).and_then(|throttle| throttle.fetch.clone());
    let opened = call.broker.open_fetch_session(session_request(&request, version, replica >= 0), call.now);
    let open = match opened {
        Ok(open) => open,
        Err(code) => return call.answer(&FetchResponse { error_code: code, ..FetchResponse::default() }),
    };
    let max_bytes = request
        .max_bytes
        .clamp(0, call.broker.config().fetch_max_bytes)
        .min(quota.as_ref().map_or(i32::MAX, Meter::burst));
    let fetch = Fetch {
        context: call.context.clone(),
        ticket: call.ticket,
        open,
        quota,
        fetcher: Fetcher {
            rights,
            replica: NodeId(replica),
            isolation: match (replica, request.isolation_level) {
                (-1, 1) => Isolation::ReadCommitted,
                (-1, _) => Isolation::ReadUncommitted,
                _ => Isolation::LogEnd,
            },
            rack: (replica == -1 && version >= RACK_FROM).then(|| request.rack_id.into()),
        },
        replica_epoch: BrokerEpoch(request.replica_state.replica_epoch),
        // A response is limited to `max_bytes`, so waiting for more would be pointless.
        min_bytes: request.min_bytes.min(max_bytes).into(),
        max_bytes: max_bytes as usize,
    };
    let reads = fetch.read(call.broker, call.now);
    fetch.note_follower(call.broker, &reads);
    // As in Kafka, a remote read has its own timeout, `remote.fetch.max.wait.ms`.
    let max_wait_ms =
        if reads.is_delayed { call.broker.config().remote_fetch_max_wait_ms } else { request.max_wait_ms };
    if max_wait_ms <= 0 || fetch.is_enough(&reads) {
        fetch.answer(call.broker, call.replies, reads, call.now);
        return Ok(());
    }
    let deadline = call.now.mono.plus_ms(max_wait_ms.into());
    let waker = call.gathered.waker.clone();
    call.gathered.parked = fetch.park(call.broker, call.replies, reads, (deadline, call.now), waker);
    Ok(())
}

fn denied_follower(request: &FetchRequest, version: i16) -> FetchResponse {
    let mut response = FetchResponse::default();
    for partition in session_request(request, version, false).partitions {
        push(
            &mut response.responses,
            &partition.key,
            read::refused(&partition, ErrorCode::TOPIC_AUTHORIZATION_FAILED),
        );
    }
    response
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
        let late = deadline <= now.mono;
        if !late && !wait.is_over() {
            return Some(Self { fetch, wait, deadline });
        }
        broker.look_again(&mut fetch.open);
        let mut reads = fetch.read(broker, now);
        if late {
            // Reported only at the deadline, because consumers retry this error without a backoff.
            for (partition, found) in fetch
                .open
                .partitions
                .iter()
                .zip(&mut reads.found)
                .filter(|(_, found)| found.delay == Some(Delay::Failing))
            {
                found.data = read::refused(partition, ErrorCode::KAFKA_STORAGE_ERROR);
            }
            // Report the positions again: the shard may have become leader only after the first report, and
            // an incremental fetch does not repeat unchanged partitions.
            fetch.note_follower(broker, &reads);
        }
        if late || fetch.is_enough(&reads) {
            wait.end();
            fetch.answer(broker, replies, reads, now);
            return None;
        }
        fetch.park(broker, replies, reads, (deadline, now), waker.clone())
    }

    /// Cancels the wait, because the connection has closed.
    pub(crate) fn cancel(self) {
        self.wait.end();
    }
}

impl Wait {
    fn is_over(&self) -> bool {
        match self {
            Self::Bytes(waiter) => waiter.is_done(),
            Self::News(news) => !news.is_awaited(),
        }
    }

    fn end(&self) {
        match self {
            Self::Bytes(waiter) => waiter.cancel(),
            Self::News(news) => news.stop_waiting(),
        }
    }
}

impl Fetch {
    /// Reports a follower's fetch offsets to the shards, and subscribes its session to the partitions'
    /// changes. A fetch offset proves that the follower has all records below it, unless its log diverges or
    /// its leader epoch is not the current one.
    fn note_follower(&self, broker: &Broker, reads: &Reads) {
        let (node, epoch) = (self.fetcher.replica, self.replica_epoch);
        if node.0 < 0 {
            return;
        }
        let image = broker.image();
        let is_alive = image.broker(node).is_some_and(|follower| {
            follower.is_active() && (epoch == BrokerEpoch::NONE || follower.epoch == epoch)
        });
        for (partition, found) in self.open.partitions.iter().zip(&reads.found) {
            let Some(handle) = &found.handle else { continue };
            self.open.news.iter().for_each(|news| handle.shared.watch(news));
            if found.goes_on() && partition.current_leader_epoch == handle.shared.leader_epoch() {
                let (offset, log_start) = (partition.fetch_offset, partition.log_start_offset);
                let fetched = Fetched { node, epoch, offset, log_start, is_alive };
                handle.shard.submit_one(Op::Fetched(handle.slot, fetched));
            }
        }
    }

    fn read(&self, broker: &Broker, now: Now) -> Reads {
        read::read(broker, &self.open.partitions, &self.fetcher, self.max_bytes, now)
    }

    fn is_enough(&self, reads: &Reads) -> bool {
        let is_empty = self.open.partitions.is_empty() && self.open.news.is_none();
        is_empty || reads.must_answer || reads.bytes as i64 >= self.min_bytes.max(reads.is_delayed.into())
    }

    /// Registers a waiter on every partition and then reads again, so that an append between the first read
    /// and the registration is not missed.
    fn park(
        mut self,
        broker: &Arc<Broker>,
        replies: &Arc<Replies>,
        reads: Reads,
        (deadline, now): (MonoTime, Now),
        waker: Waker,
    ) -> Option<ParkedFetch> {
        let wait = match &self.open.news {
            Some(news) => {
                news.wait(waker);
                Wait::News(news.clone())
            }
            None => {
                let waiter = FetchWaiter::new(self.min_bytes.max(1) - reads.bytes as i64, waker);
                for handle in reads.found.iter().filter_map(|found| found.handle.as_ref()) {
                    handle.shared.wait(waiter.clone(), self.fetcher.isolation == Isolation::LogEnd);
                }
                Wait::Bytes(waiter)
            }
        };
        broker.look_again(&mut self.open);
        let again = self.read(broker, now);
        if self.is_enough(&again) {
            wait.end();
            self.answer(broker, replies, again, now);
            return None;
        }
        Some(ParkedFetch { fetch: self, wait, deadline })
    }

    fn answer(&self, broker: &Broker, replies: &Replies, mut reads: Reads, now: Now) {
        let throttled = self.quota.as_ref().and_then(|quota| quota.admit_fetch(reads.bytes, now.mono).err());
        if throttled.is_some() {
            reads.found.iter_mut().for_each(Found::drop_records);
        }
        if let Some(news) = &self.open.news {
            self.keep_unread(news, &reads);
        }
        if reads.bytes > 0 {
            reads.found.iter().for_each(|found| found.count_sent(broker, self.fetcher.replica));
        }
        let outcomes: Vec<Outcome> = reads.found.iter().map(Found::outcome).collect();
        let told = broker.answer_fetch_session(&self.open, &outcomes);
        let mut response = FetchResponse {
            session_id: self.open.session_id,
            throttle_time_ms: throttled.unwrap_or(0),
            ..FetchResponse::default()
        };
        let found = self.open.partitions.iter().zip(reads.found).zip(told);
        for ((partition, found), _) in found.filter(|(_, told)| *told) {
            push(&mut response.responses, &partition.key, found.data);
        }
        if self.context.header.api_version >= LEADER_FROM {
            self.say_leaders(broker, &mut response);
        }
        replies.answer(self.ticket, call::reply(&self.context, &response));
    }

    /// Keeps partitions that the size limits skipped marked as changed, so that the next fetch reads them.
    fn keep_unread(&self, news: &News, reads: &Reads) {
        for (partition, found) in self.open.partitions.iter().zip(&reads.found) {
            if let Some(handle) = &found.handle
                && found.is_empty()
                && partition.fetch_offset < handle.shared.reader().ends().log_end
            {
                news.add(handle.shared.topic_id, handle.shared.index, false);
            }
        }
    }

    /// Adds the current leaders and their endpoints, which saves the client a Metadata request (KIP-951).
    fn say_leaders(&self, broker: &Broker, response: &mut FetchResponse) {
        let moved = |partition: &PartitionData| {
            matches!(partition.error_code, ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::FENCED_LEADER_EPOCH)
        };
        let image = broker.image();
        let mut leaders = BTreeSet::new();
        for topic in &mut response.responses {
            for partition in topic.partitions.iter_mut().filter(|partition| moved(partition)) {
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
fn push(topics: &mut Vec<FetchableTopicResponse>, key: &PartitionKey, data: PartitionData) {
    let (topic, topic_id) = match &key.topic {
        TopicKey::Name(name) => (name.to_string(), TopicId::ZERO.0),
        TopicKey::Id(id) => (String::new(), id.0),
    };
    match topics.last_mut() {
        Some(last) if last.topic == topic && last.topic_id == topic_id => last.partitions.push(data),
        _ => topics.push(FetchableTopicResponse { topic, topic_id, partitions: vec![data] }),
    }
}

fn session_request(request: &FetchRequest, version: i16, privileged: bool) -> SessionRequest {
    let by_id = version >= TOPIC_IDS_FROM;
    let key = |name: &str, id| match by_id {
        true => TopicKey::Id(TopicId(id)),
        false => TopicKey::Name(name.into()),
    };
    let mut partitions = Vec::new();
    for topic in &request.topics {
        let topic_key = key(&topic.topic, topic.topic_id);
        partitions.extend(topic.partitions.iter().map(|partition| FetchPartition {
            key: PartitionKey { topic: topic_key.clone(), index: PartitionIndex(partition.partition) },
            fetch_offset: Offset(partition.fetch_offset),
            current_leader_epoch: LeaderEpoch(partition.current_leader_epoch),
            last_fetched_epoch: LeaderEpoch(partition.last_fetched_epoch),
            log_start_offset: Offset(partition.log_start_offset),
            max_bytes: partition.partition_max_bytes,
        }));
    }
    let mut forgotten = Vec::new();
    for topic in &request.forgotten_topics_data {
        let topic_key = key(&topic.topic, topic.topic_id);
        forgotten.extend(
            topic
                .partitions
                .iter()
                .map(|index| PartitionKey { topic: topic_key.clone(), index: PartitionIndex(*index) }),
        );
    }
    SessionRequest {
        id: request.session_id,
        epoch: request.session_epoch,
        by_id,
        partitions,
        forgotten,
        privileged,
        replica_epoch: BrokerEpoch(request.replica_state.replica_epoch),
    }
}

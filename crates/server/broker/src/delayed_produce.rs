//! Collects the results of a Produce request's partitions, which shards complete on their own threads.
//!
//! Invariant: the response is sent only when every partition of the request has a result, and a partition
//! keeps its first result. With `acks=all`, the request's timeout gives the remaining partitions
//! REQUEST_TIMED_OUT, even though their batches may still be committed.
//!
//! With `acks=1`, the timeout applies only if a partition replicates through the object store. With `acks=0`, there is
//! no response, and an error closes the connection. In debug builds, `PendingProduce::finish_if_complete` asserts that
//! no result is missing. `a_partition_keeps_its_first_result_in_any_order` tests the orders in which shards and the
//! timeout take the lock.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use base::error_code::ErrorCode;
use base::ids::{Offset, PartitionIndex, Sequence, TopicId};
use base::sync::Mutex;
use base::time::{MonoTime, Now};
use machine::Producer;
use net::memory_permits::Permit;
use protocol::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse, ProduceResponse,
    TopicProduceResponse,
};
use replication::acks::Acks;
use storage::append::{AppendRefusal, Appended};
use storage::producers::ProducerStateManager;

use crate::broker::Broker;
use crate::handler_context;
use crate::metrics::Traffic;
use crate::pipelined_batch_errors::{ProducerPartition, RETENTION_MS, RETENTION_WITH_HOLDS_MS};
use crate::request_context::RequestContext;
use crate::response_queue::{Expire, Replies, Reply, Ticket};
use crate::shard::{Effects, Woken};

/// The first version that names topics by id (KIP-516).
const TOPIC_IDS_FROM: i16 = 13;

/// The first version whose errors carry the current leader (KIP-951).
const LEADER_FROM: i16 = 10;

/// A Produce request whose partitions have not all completed (Kafka's `DelayedProduce`).
pub struct PendingProduce {
    pub(crate) context: RequestContext,
    pub(crate) acks: Acks,
    pub(crate) transactional_id: Option<Arc<str>>,
    pub(crate) ticket: Ticket,
    pub(crate) received: MonoTime,
    pub(crate) replies: Arc<Replies>,
    pub(crate) broker: Arc<Broker>,
    pub(crate) state: Mutex<ProduceState>,
}

pub(crate) struct ProduceState {
    response: ProduceResponse,
    /// The number of partitions without a result; see [`is_pending`].
    remaining: usize,
    /// How many of the remaining partitions are appended, and wait for replication through the object store.
    awaiting_relay: usize,
    _permit: Option<Permit>,
}

/// One partition of a Produce request, which its shard completes.
pub struct ProducePart {
    pub(crate) pending: Arc<PendingProduce>,
    pub(crate) topic: u32,
    pub(crate) partition: u32,
    /// The producer and base sequence of an idempotent batch.
    pub(crate) sequenced: Option<(Producer, Sequence)>,
    /// The counters of the topic, with the bytes and records of an admitted batch.
    pub(crate) traffic: Option<(Arc<Traffic>, u32, i32)>,
    /// Whether this partition counts in [`ProduceState::awaiting_relay`].
    pub(crate) awaits_relay: bool,
}

impl PendingProduce {
    pub(crate) fn by_id(&self) -> bool {
        self.context.header.api_version >= TOPIC_IDS_FROM
    }

    fn state(&self) -> base::sync::MutexGuard<'_, ProduceState> {
        self.state.lock()
    }

    /// Gives a partition its result, unless it has one. `part` has the positions of its topic and of the partition in
    /// the request.
    fn complete_partition(
        &self,
        part: (u32, u32),
        fill: impl FnOnce(&mut PartitionProduceResponse),
        effects: &mut Effects,
    ) {
        {
            let mut state = self.state();
            // The topic is missing if the response has already been sent, after a timeout.
            let Some(topic) = state.response.responses.get_mut(part.0 as usize) else { return };
            let response = &mut topic.partition_responses[part.1 as usize];
            if !is_pending(response) {
                return;
            }

            fill(response);
            debug_assert!(!is_pending(response), "a result is an offset or an error");
            state.remaining -= 1;

            // Only the last partition may finish: a second caller would take an empty response, and could
            // send it first.
            if state.remaining > 0 {
                state.release_unused_permit();
                return;
            }
        }
        self.finish_if_complete(effects);
    }

    /// Sends the response if every partition has a result.
    pub(crate) fn finish_if_complete(&self, effects: &mut Effects) {
        let response = {
            let mut state = self.state();
            if state.remaining > 0 {
                return;
            }
            debug_assert!(
                !state.response.responses.iter().flat_map(|topic| &topic.partition_responses).any(is_pending),
                "the response is sent only when every partition has a result"
            );
            state._permit = None;
            std::mem::take(&mut state.response)
        };
        if self.replies.fulfil(self.ticket, self.reply(response)) {
            effects.wakes.push(Woken::Connection(self.replies.clone()));
        }
    }

    fn reply(&self, mut response: ProduceResponse) -> Reply {
        let mut partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
        let failed = partitions.clone().find(|partition| partition.error_code != ErrorCode::NONE);
        if self.acks == Acks::None {
            // With acks=0 there is no response, so closing the connection is the only way to report an error.
            return match failed {
                Some(partition) => {
                    Reply::Close(format!("a produce with acks 0 failed: {}", partition.error_code))
                }
                None => Reply::Silent,
            };
        }

        let has_leader_error =
            partitions.any(|partition| partition.error_code == ErrorCode::NOT_LEADER_OR_FOLLOWER);
        if has_leader_error && self.context.header.api_version >= LEADER_FROM {
            self.add_current_leaders(&mut response);
        }
        handler_context::reply(&self.context, &response)
    }

    /// Adds the current leaders and their endpoints, which saves the client a Metadata request (KIP-951).
    fn add_current_leaders(&self, response: &mut ProduceResponse) {
        let (image, mut leaders) = (self.broker.image(), BTreeSet::new());
        for topic in &mut response.responses {
            for partition in &mut topic.partition_responses {
                if partition.error_code != ErrorCode::NOT_LEADER_OR_FOLLOWER {
                    continue;
                }
                let found = match self.by_id() {
                    true => image.topic_by_id(TopicId(topic.topic_id)),
                    false => image.topic_by_name(&topic.name),
                };
                let found = found.and_then(|topic| topic.partition(PartitionIndex(partition.index)));
                if let Some(found) = found {
                    partition.current_leader =
                        LeaderIdAndEpoch { leader_id: found.leader.0, leader_epoch: found.leader_epoch.0 };
                    leaders.insert(found.leader);
                }
            }
        }

        response.node_endpoints = self
            .broker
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

impl Expire for PendingProduce {
    fn expire(&self) {
        let mut effects = Effects::default();
        let pending_partitions: Vec<(u32, u32)> = {
            let state = self.state();
            let topics = state.response.responses.iter().enumerate();
            let pending_partitions = topics.flat_map(|(topic, response)| {
                let partitions = response.partition_responses.iter().enumerate();
                let pending_partitions = partitions.filter(|(_, response)| is_pending(response));
                pending_partitions.map(move |(partition, _)| (topic as u32, partition as u32))
            });
            pending_partitions.collect()
        };

        for part in pending_partitions {
            self.complete_partition(
                part,
                |response| fill_error(response, ErrorCode::REQUEST_TIMED_OUT),
                &mut effects,
            );
        }
        effects.wake();
    }
}

impl ProducePart {
    /// Records that the batch is appended, and waits for replication through the store.
    pub(crate) fn await_relay(&mut self) {
        self.awaits_relay = true;
        let mut state = self.pending.state();
        state.awaiting_relay += 1;
        state.release_unused_permit();
    }

    fn complete(&self, fill: impl FnOnce(&mut PartitionProduceResponse), effects: &mut Effects) {
        if self.awaits_relay {
            self.pending.state().awaiting_relay -= 1;
        }
        self.pending.complete_partition((self.topic, self.partition), fill, effects);
    }

    /// Completes the partition successfully: the batch has reached the requested `acks` level.
    pub(crate) fn accept(self, appended: Appended, effects: &mut Effects) {
        if let Some((traffic, bytes, records)) = &self.traffic {
            traffic.batches_in.fetch_add(1, Relaxed);
            traffic.bytes_in.fetch_add((*bytes).into(), Relaxed);
            traffic.records_in.fetch_add(records.unsigned_abs().into(), Relaxed);
        }

        let fill = |response: &mut PartitionProduceResponse| {
            response.base_offset = appended.first_offset.0;
            response.log_append_time_ms = appended.log_append_time.map_or(-1, |time| time.0);
            response.log_start_offset = appended.log_start_offset.0;
        };
        self.complete(fill, effects);
    }

    /// Returns the error of an earlier batch of the same producer that was rejected and is still missing from
    /// the log.
    pub(crate) fn earlier_rejection(&self, producers: &ProducerStateManager, now: Now) -> Option<ErrorCode> {
        let refused = &self.pending.broker.refused_batches;
        let (producer, sequence) = self.sequenced.filter(|_| !refused.is_empty(now.mono))?;
        let entry = producers.entry(producer.id).filter(|entry| entry.epoch() == producer.epoch);
        let last = entry.and_then(|entry| entry.last_batch()).map(|batch| batch.last_sequence);
        refused.error_for(&self.producer_partition(producer)?, sequence, last, now.mono)
    }

    fn producer_partition(&self, producer: Producer) -> Option<ProducerPartition> {
        let state = self.pending.state();
        let topic = state.response.responses.get(self.topic as usize)?;
        let partition = topic.partition_responses[self.partition as usize].index;
        Some(ProducerPartition {
            producer: (producer.id, producer.epoch),
            topic: (topic.name.clone(), topic.topic_id),
            partition,
        })
    }

    /// Completes the partition with an error.
    pub(crate) fn refuse(self, refusal: AppendRefusal, effects: &mut Effects) {
        self.refuse_at(Offset::NONE, refusal, effects);
    }

    /// Completes the partition with an error. Some errors report `log_start` as the log start offset.
    pub(crate) fn refuse_at(self, log_start: Offset, refusal: AppendRefusal, effects: &mut Effects) {
        if let Some((traffic, ..)) = &self.traffic {
            traffic.batches_refused.fetch_add(1, Relaxed);
        }

        // The refusal of an idempotent batch is remembered for a while, so that the producer's later batches in flight
        // get the same retriable error. Schema validation can hold those batches, so the refusal then lasts longer.
        if let Some((producer, sequence)) = self.sequenced
            && let Some(key) = self.producer_partition(producer)
        {
            let broker = &self.pending.broker;
            let retention_ms =
                if broker.schema_checks().has_topics() { RETENTION_WITH_HOLDS_MS } else { RETENTION_MS };
            broker.refused_batches.record(key, sequence, refusal.code, self.pending.received, retention_ms);
        }

        let fill = |response: &mut PartitionProduceResponse| {
            fill_error(response, refusal.code);
            if refusal.includes_log_start_offset {
                response.log_start_offset = log_start.0;
            }
            response.error_message = refusal.message;
            response.record_errors = refusal
                .record_errors
                .into_iter()
                .map(|error| BatchIndexAndErrorMessage {
                    batch_index: error.batch_index,
                    batch_index_error_message: error.message,
                })
                .collect();
        };
        self.complete(fill, effects);
    }
}

impl ProduceState {
    pub(crate) fn new(request: &ProduceRequest, permit: Option<Permit>) -> Self {
        let responses: Vec<_> = request.topic_data.iter().map(empty_response).collect();
        let remaining = responses.iter().map(|topic| topic.partition_responses.len()).sum();
        let response = ProduceResponse { responses, ..ProduceResponse::default() };
        Self { response, remaining, awaiting_relay: 0, _permit: permit }
    }

    /// Releases the request's memory reservation once all remaining partitions only wait for the object store.
    /// Requests that kept it during that wait would block the producers of all topics.
    fn release_unused_permit(&mut self) {
        if self.remaining == self.awaiting_relay {
            self._permit = None;
        }
    }
}

fn empty_response(topic: &TopicProduceData) -> TopicProduceResponse {
    let partition = |data: &PartitionProduceData| PartitionProduceResponse {
        index: data.index,
        base_offset: -1,
        ..PartitionProduceResponse::default()
    };
    TopicProduceResponse {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partition_responses: topic.partition_data.iter().map(partition).collect(),
    }
}

/// Returns whether the partition has no result yet: neither an offset nor an error.
fn is_pending(response: &PartitionProduceResponse) -> bool {
    response.error_code == ErrorCode::NONE && response.base_offset < 0
}

fn fill_error(response: &mut PartitionProduceResponse, code: ErrorCode) {
    response.error_code = code;
    response.base_offset = -1;
    response.log_append_time_ms = -1;
    response.log_start_offset = -1;
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::task::Waker;

    use protocol::api::ApiKey;
    use protocol::request::RequestHeader;

    use super::*;
    use crate::response_queue::Tickets;
    use crate::testing;

    #[derive(Clone, Copy, Debug)]
    enum Event {
        Appended(u32),
        Timeout,
    }

    /// Checks that the response follows the event at index `last`, with these errors for two partitions.
    fn check(events: [Event; 3], last: usize, errors: [ErrorCode; 2]) {
        let partition_data = [0, 1].map(|index| PartitionProduceData { index, records: None }).into();
        let topic = TopicProduceData { name: "t".to_owned(), partition_data, ..Default::default() };
        let request = ProduceRequest { topic_data: vec![topic], ..Default::default() };
        let header =
            RequestHeader { api_key: ApiKey::PRODUCE, api_version: 9, correlation_id: 1, client_id: None };
        let mut tickets = Tickets::default();
        let pending = PendingProduce {
            context: RequestContext { connection: Arc::new(testing::connection()), header },
            acks: Acks::All,
            transactional_id: None,
            ticket: tickets.issue(),
            received: MonoTime(0),
            replies: Replies::new(Waker::noop().clone()),
            broker: testing::broker(&[]),
            state: Mutex::new(ProduceState::new(&request, None)),
        };
        let append = |response: &mut PartitionProduceResponse| response.base_offset = 5;
        let mut ready = VecDeque::new();
        for (index, event) in events.into_iter().enumerate() {
            match event {
                Event::Appended(partition) => {
                    pending.complete_partition((0, partition), append, &mut Effects::default())
                }
                Event::Timeout => pending.expire(),
            }
            tickets.collect_ready(&pending.replies, &mut ready);
            assert_eq!(ready.len(), usize::from(index >= last), "{events:?}, after {event:?}");
        }
        let mut expected = ProduceState::new(&request, None).response;
        for (response, error) in expected.responses[0].partition_responses.iter_mut().zip(errors) {
            if error == ErrorCode::NONE { append(response) } else { fill_error(response, error) }
        }
        let bytes = |reply: Reply| match reply {
            Reply::Send(output) => output.to_bytes().unwrap(),
            other => panic!("{other:?}"),
        };
        assert_eq!(bytes(ready.pop_front().unwrap()), bytes(pending.reply(expected)), "{events:?}");
    }

    #[test]
    fn a_partition_keeps_its_first_result_in_any_order() {
        use Event::{Appended, Timeout};
        const NONE: ErrorCode = ErrorCode::NONE;
        const TIMED_OUT: ErrorCode = ErrorCode::REQUEST_TIMED_OUT;
        check([Appended(0), Appended(1), Timeout], 1, [NONE, NONE]);
        check([Appended(1), Appended(1), Appended(0)], 2, [NONE, NONE]);
        check([Appended(0), Timeout, Appended(1)], 1, [NONE, TIMED_OUT]);
        check([Appended(1), Timeout, Appended(0)], 1, [TIMED_OUT, NONE]);
        check([Timeout, Appended(0), Appended(1)], 0, [TIMED_OUT, TIMED_OUT]);
    }
}

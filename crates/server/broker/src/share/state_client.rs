//! Sends operations to their share coordinators, in one request per broker, group and API, and retries them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ::share::coordinator::{Operation, Outcome};
use ::share::state::State;
use ::share::{Key, STATE_TOPIC};
use base::error_code::ErrorCode;
use base::ids::NodeId;
use base::refusal::Refusal;
use base::time::MonoTime;
use protocol::api::ApiKey;

use super::worker::{Event, Message};
use super::{OnOutcome, ShareQueue, Shares, is_state_stored, state_rpc};
use crate::broker::Broker;
use crate::inter_broker_requests::InterBrokerRequest;

const BACKOFF_MS: i64 = 10;
const BACKOFF_MAX_MS: i64 = 200;

pub(super) struct StateCall {
    key: Key,
    operation: Operation,
    timeout_ms: i32,
    /// When the retries end. This is set at the first attempt.
    deadline: Option<MonoTime>,
    failures: u32,
    on_outcome: OnOutcome,
}

impl StateCall {
    pub(super) fn new(key: Key, operation: Operation, timeout_ms: i32, on_outcome: OnOutcome) -> Self {
        Self { key, operation, timeout_ms, deadline: None, failures: 0, on_outcome }
    }

    /// Delivers the outcome, or hands the call back to the worker for a retry.
    fn finish(self, outcome: Outcome, queue: &ShareQueue) {
        match outcome {
            Err(refusal) if is_retriable(refusal.code) => {
                queue.submit_one(Event(Message::Retry(self, refusal)))
            }
            outcome => (self.on_outcome)(outcome),
        }
    }
}

/// Returns whether a call is retried after this error. UNKNOWN_TOPIC_OR_PARTITION is retriable, because the partition
/// may be newer than the coordinator's metadata.
pub(super) fn is_retriable(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::COORDINATOR_NOT_AVAILABLE
            | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
            | ErrorCode::NOT_COORDINATOR
            | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
    )
}

fn unavailable() -> Refusal {
    Refusal::new(ErrorCode::COORDINATOR_NOT_AVAILABLE, "The share coordinator is not available.")
}

#[derive(Default)]
pub(super) struct StateClient {
    ready: Vec<StateCall>,
    backing_off: BTreeMap<MonoTime, Vec<StateCall>>,
}

impl StateClient {
    pub(super) fn call(&mut self, call: StateCall) {
        self.ready.push(call);
    }

    pub(super) fn retry(&mut self, broker: &Broker, mut call: StateCall, refusal: Refusal, now: MonoTime) {
        let is_deleted = broker.image().partition(call.key.topic, call.key.partition).is_none();
        if is_deleted || call.deadline.is_some_and(|deadline| deadline <= now) {
            let is_moving = refusal.code != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
            return (call.on_outcome)(Err(if is_moving { unavailable() } else { refusal }));
        }

        let backoff_ms = (BACKOFF_MS << call.failures.min(8)).min(BACKOFF_MAX_MS);
        call.failures += 1;
        self.backing_off.entry(now.plus_ms(backoff_ms)).or_default().push(call);
    }

    pub(super) fn next_timeout(&self) -> Option<MonoTime> {
        self.backing_off.keys().next().copied()
    }

    /// Sends all calls that are due.
    pub(super) fn send(&mut self, broker: &Broker, shares: &Shares, now: MonoTime) {
        while let Some(due) = self.backing_off.first_entry().filter(|due| *due.key() <= now) {
            self.ready.extend(due.remove());
        }
        if self.ready.is_empty() {
            return;
        }

        // If persistence is disabled, every call succeeds at once, with an empty state.
        if !is_state_stored(&broker.config()) {
            return self.ready.drain(..).for_each(|call| (call.on_outcome)(Ok(State::default())));
        }

        let image = broker.image();
        let topic = image.topic_by_name(STATE_TOPIC);
        if topic.is_none() {
            broker.create_missing_topics(BTreeSet::from([STATE_TOPIC.to_owned()]));
        }

        // Local calls run at once. Remote ones are grouped by leader, group, API and occurrence of their partition.
        let mut remote: BTreeMap<(NodeId, Arc<str>, i16, usize), Vec<StateCall>> = BTreeMap::new();
        let mut occurrences: BTreeMap<Key, usize> = BTreeMap::new();
        for mut call in std::mem::take(&mut self.ready) {
            call.deadline.get_or_insert(now.plus_ms(call.timeout_ms.into()));
            let partition = Shares::state_partition(&image, &call.key);
            match topic
                .and_then(|topic| topic.partition(partition))
                .map_or(NodeId::NONE, |partition| partition.leader)
            {
                NodeId::NONE => self.retry(broker, call, unavailable(), now),
                node if node == broker.node() => {
                    let (key, operation, queue) =
                        (call.key.clone(), call.operation.clone(), shares.worker.clone());
                    shares.run_locally(
                        partition,
                        key,
                        operation,
                        Box::new(move |outcome| call.finish(outcome, &queue)),
                    );
                }
                node => {
                    // A response has one result for each partition, so a second call for a partition goes into another
                    // request.
                    let occurrence =
                        *occurrences.entry(call.key.clone()).and_modify(|count| *count += 1).or_default();
                    remote
                        .entry((
                            node,
                            call.key.group.clone(),
                            state_rpc::api_of(&call.operation).0,
                            occurrence,
                        ))
                        .or_default()
                        .push(call);
                }
            }
        }

        for ((node, group, api, _), mut calls) in remote {
            calls.sort_by(|a, b| a.key.cmp(&b.key));
            let request = state_rpc::encode_request(
                ApiKey(api),
                &group,
                calls.iter().map(|call| (&call.key, &call.operation)),
            );
            let queue = shares.worker.clone();
            let on_response = Box::new(move |response: Result<_, _>| {
                let mut outcomes =
                    response.map(|response| state_rpc::decode_response(&response)).unwrap_or_default();
                for call in calls {
                    let outcome =
                        outcomes.remove(&call.key.topic_partition()).unwrap_or_else(|| Err(unavailable()));
                    call.finish(outcome, &queue);
                }
            });
            broker.inter_broker_requests().submit_one(InterBrokerRequest { node, request, on_response });
        }
    }
}

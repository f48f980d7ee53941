//! Sends the ISR changes of this node's leaders to the controller (AlterPartition, KIP-497), like Kafka's
//! `AlterPartitionManager`.
//!
//! ```text
//!  a follower catches up or lags ─► pending ─► in flight ─► new metadata, or a rejection ─► shard
//! ```
//! Invariant: an ISR change is sent again if AlterPartition gets no response or a top-level error, or if its
//! partition gets NOT_CONTROLLER. After no response or a top-level error, the change may have been committed,
//! so the leader cannot treat it as rejected. A partition's NOT_CONTROLLER means that a stale controller
//! refused it, and it is resent to reach the active one. A newer change for the same partition replaces the
//! retry.
//!
//! No other partition error is retried here. `notify_rejected` lets the shard propose again after
//! INELIGIBLE_REPLICA, OPERATION_NOT_ATTEMPTED, INVALID_REQUEST, or a success that changed nothing. After any
//! other result, such as FENCED_LEADER_EPOCH, the leader waits for new metadata. The test
//! `only_a_stale_controller_causes_a_retry` covers only partition errors.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::task::Waker;

use base::error_code::ErrorCode;
use base::ids::{BrokerEpoch, LeaderEpoch, NodeId, PartitionIndex, TopicId};
use base::sync::{Mutex, MutexGuard};
use base::time::{MonoTime, Now};
use metadata::controller::{ControllerReply, ControllerRequest, ControllerRequestBody};
use metadata::image::Image;
use protocol::messages::alter_partition_request::{
    AlterPartitionRequest, BrokerState, PartitionData, TopicData,
};
use protocol::messages::alter_partition_response::AlterPartitionResponse;

use crate::broker::Broker;
use crate::controller_channel::ControllerResponse;
use crate::partition::TopicIdPartition;
use crate::shard::Op;

/// The backoff after a failed request.
const RETRY_MS: i64 = 50;

/// An ISR change that a leader sends in AlterPartition.
#[derive(Clone, Debug)]
pub struct InSyncChange {
    /// The partition.
    pub replica: TopicIdPartition,
    /// The leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch that the change is based on.
    pub partition_epoch: i32,
    /// The proposed ISR without the leader, with each member's broker epoch.
    pub others: Vec<(NodeId, BrokerEpoch)>,
}

/// The pending and in-flight ISR changes of all leaders on this node.
pub struct AlterPartitionManager {
    waker: Waker,
    state: Mutex<AlterPartitionState>,
}

#[derive(Default)]
struct AlterPartitionState {
    pending: BTreeMap<TopicIdPartition, InSyncChange>,
    /// The changes in the request in flight; empty if there is none.
    in_flight: BTreeMap<TopicIdPartition, InSyncChange>,
    /// The earliest time at which the next request may be sent.
    next: MonoTime,
    /// Whether the last request has failed. The next `submit` starts the backoff, because only it knows the time.
    has_failed: bool,
    image: Option<Arc<Image>>,
}

impl AlterPartitionManager {
    /// Creates an instance without changes. `waker` wakes the thread that runs
    /// [`crate::replica_manager::ReplicaManager::run`].
    pub fn new(waker: Waker) -> Arc<Self> {
        Arc::new(Self { waker, state: Mutex::default() })
    }

    /// Enqueues a change, replacing any unsent one for the same partition.
    pub fn enqueue(&self, change: InSyncChange) {
        self.state().pending.insert(change.replica, change);
        self.waker.wake_by_ref();
    }

    pub(crate) fn set_image(&self, image: Arc<Image>) {
        self.state().image = Some(image);
    }

    /// Returns whether a follower may join the ISR: its broker has this broker epoch and is neither fenced
    /// nor in controlled shutdown, and its directory is online. One ineligible member fails the whole change
    /// with INELIGIBLE_REPLICA.
    pub(crate) fn is_eligible(
        &self,
        (topic, index): TopicIdPartition,
        node: NodeId,
        epoch: BrokerEpoch,
    ) -> bool {
        let Some(image) = self.state().image.clone() else { return true };
        image
            .broker(node)
            .is_some_and(|broker| broker.is_active() && [broker.epoch, BrokerEpoch::NONE].contains(&epoch))
            && image
                .partition(topic, index)
                .is_some_and(|partition| image.has_online_directory(partition, node))
    }

    /// Sends the pending changes, unless a request is in flight.
    pub(crate) fn submit(self: &Arc<Self>, broker: &Arc<Broker>, now: Now) {
        let request = {
            let mut state = self.state();
            if std::mem::take(&mut state.has_failed) {
                state.next = now.mono.plus_ms(RETRY_MS);
            }
            if state.pending.is_empty() || !state.in_flight.is_empty() || now.mono < state.next {
                return;
            }
            state.in_flight = std::mem::take(&mut state.pending);
            request(broker, &state.in_flight)
        };

        let (manager, owner) = (self.clone(), broker.clone());
        let on_reply = Box::new(move |response| manager.on_response(&owner, response));
        let body = ControllerRequestBody::AlterPartition(request);
        broker.controller().submit(ControllerRequest::internal(body), on_reply);
    }

    fn on_response(&self, broker: &Broker, reply: ControllerResponse) {
        let mut in_flight = std::mem::take(&mut self.state().in_flight);
        match reply {
            Ok(ControllerReply::AlterPartition(response)) if response.error_code == ErrorCode::NONE => {
                notify_rejected(broker, &in_flight, &response);
                let retriable = retriable_partitions(&response);
                in_flight.retain(|replica, _| retriable.contains(replica));
            }
            other => {
                tracing::warn!(reply = ?other, "AlterPartition failed; retrying");
            }
        }

        // The changes that remain are retried, unless a newer change for the same partition is already pending.
        if !in_flight.is_empty() {
            let mut state = self.state();
            state.has_failed = true;
            for (replica, change) in in_flight {
                state.pending.entry(replica).or_insert(change);
            }
        }
        self.waker.wake_by_ref();
    }

    /// Returns when the next request is due.
    pub(crate) fn next_timeout(&self) -> Option<MonoTime> {
        let state = self.state();
        (!state.pending.is_empty() && state.in_flight.is_empty()).then_some(state.next)
    }

    fn state(&self) -> MutexGuard<'_, AlterPartitionState> {
        self.state.lock()
    }
}

/// Returns the partitions that got NOT_CONTROLLER: that controller is behind their leaders, so they are
/// retried.
fn retriable_partitions(response: &AlterPartitionResponse) -> BTreeSet<TopicIdPartition> {
    let topics = response.topics.iter();
    let partitions =
        topics.flat_map(|topic| topic.partitions.iter().map(|partition| (topic.topic_id, partition)));
    let retriable = partitions.filter(|(_, partition)| partition.error_code == ErrorCode::NOT_CONTROLLER);
    retriable.map(|(id, partition)| (TopicId(id), PartitionIndex(partition.partition_index))).collect()
}

/// Notifies the shards of changes that were definitely rejected or changed nothing, so that they can propose
/// another. All other outcomes arrive as metadata.
fn notify_rejected(
    broker: &Broker,
    in_flight: &BTreeMap<TopicIdPartition, InSyncChange>,
    response: &AlterPartitionResponse,
) {
    for topic in &response.topics {
        for partition in &topic.partitions {
            let replica = (TopicId(topic.topic_id), PartitionIndex(partition.partition_index));
            let Some(change) = in_flight.get(&replica) else { continue };

            let is_unchanged = partition.error_code == ErrorCode::NONE
                && partition.partition_epoch == change.partition_epoch;
            let is_rejected = matches!(
                partition.error_code,
                ErrorCode::INELIGIBLE_REPLICA
                    | ErrorCode::OPERATION_NOT_ATTEMPTED
                    | ErrorCode::INVALID_REQUEST
            );

            if (is_unchanged || is_rejected)
                && let Some(handle) = broker.hosted(replica.0, replica.1)
            {
                handle.shard.submit_one(Op::InSyncRefused(handle.slot, change.partition_epoch));
            }
        }
    }
}

fn request(broker: &Broker, in_flight: &BTreeMap<TopicIdPartition, InSyncChange>) -> AlterPartitionRequest {
    let (node, epoch) = (broker.node(), broker.producer_ids().epoch());
    let mut topics: Vec<TopicData> = Vec::new();
    for ((topic, index), change) in in_flight {
        let own = (node, epoch);
        let isr = [own].into_iter().chain(change.others.iter().copied());
        let isr = isr.map(|(id, epoch)| BrokerState { broker_id: id.0, broker_epoch: epoch.0 });
        let data = PartitionData {
            partition_index: index.0,
            leader_epoch: change.leader_epoch.0,
            new_isr: Vec::new(),
            new_isr_with_epochs: isr.collect(),
            leader_recovery_state: 0,
            partition_epoch: change.partition_epoch,
        };

        match topics.last_mut().filter(|last| last.topic_id == topic.0) {
            Some(last) => last.partitions.push(data),
            None => topics.push(TopicData { topic_id: topic.0, partitions: vec![data] }),
        }
    }
    AlterPartitionRequest { broker_id: node.0, broker_epoch: epoch.0, topics }
}

#[cfg(test)]
mod tests {
    use base::time::WallTime;
    use base::uuid::Uuid;
    use protocol::messages::alter_partition_response;

    use super::*;
    use crate::testing::broker;

    #[test]
    fn only_a_stale_controller_causes_a_retry() {
        let check = |error_code: ErrorCode, expect: bool| {
            let (broker, manager) = (broker(&[]), AlterPartitionManager::new(Waker::noop().clone()));
            let now = Now { mono: MonoTime(0), wall: WallTime(0) };
            let topic_id = Uuid::from_u128(1);
            manager.enqueue(InSyncChange {
                replica: (TopicId(topic_id), PartitionIndex(0)),
                leader_epoch: LeaderEpoch(1),
                partition_epoch: 1,
                others: Vec::new(),
            });
            manager.submit(&broker, now);
            assert_eq!(manager.next_timeout(), None, "the request is in flight");
            let partitions =
                vec![alter_partition_response::PartitionData { error_code, ..Default::default() }];
            let topics = vec![alter_partition_response::TopicData { topic_id, partitions }];
            let response = AlterPartitionResponse { topics, ..Default::default() };
            manager.on_response(&broker, Ok(ControllerReply::AlterPartition(response)));
            assert_eq!(manager.next_timeout().is_some(), expect, "{error_code}");
        };
        check(ErrorCode::NOT_CONTROLLER, true);
        check(ErrorCode::FENCED_LEADER_EPOCH, false);
        check(ErrorCode::INELIGIBLE_REPLICA, false);
        check(ErrorCode::NONE, false);
    }
}

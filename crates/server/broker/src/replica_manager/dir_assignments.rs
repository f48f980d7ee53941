//! Reports the log directory of each replica to the controller (AssignReplicasToDirs, KIP-858), like Kafka's
//! `AssignmentsManager`.
//!
//! ```text
//!  a log is created, found or moved ─► differs from the metadata ─► pending ─► in flight ─► done, or retried
//! ```
//! At most one request is in flight. Its assignments are retried until the controller responds without a
//! top-level error; a newer assignment of the same replica replaces the retried one.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::{BrokerEpoch, DirectoryId, TopicId};
use base::sync::{Mutex, MutexGuard};
use base::time::{MonoTime, Now};
use metadata::controller::{ControllerReply, ControllerRequest, ControllerRequestBody};
use protocol::messages::assign_replicas_to_dirs_request::{
    AssignReplicasToDirsRequest, DirectoryData, PartitionData, TopicData,
};

use crate::broker::Broker;
use crate::controller_channel::ControllerResponse;
use crate::partition::TopicIdPartition;

/// The maximum number of replicas per request, as in Apache Kafka.
const REQUEST_MAX: usize = 2000;

/// The backoff after a failed request.
pub(crate) const RETRY_MS: i64 = 500;

/// The directory assignments that remain to be reported.
pub(super) struct Assignments {
    broker: Arc<Broker>,
    state: Arc<Mutex<AssignmentState>>,
}

#[derive(Default)]
struct AssignmentState {
    pending: BTreeMap<TopicIdPartition, DirectoryId>,
    /// The assignments of the request in flight; empty if there is none.
    in_flight: BTreeMap<TopicIdPartition, DirectoryId>,
    /// Whether the last request has failed. The next `submit` starts the backoff, because only it knows the time.
    has_failed: bool,
    /// The earliest time for the next request.
    next: MonoTime,
}

impl Assignments {
    pub(super) fn new(broker: Arc<Broker>) -> Self {
        Self { broker, state: Arc::default() }
    }

    /// Sets the directory to report for a replica; `None` if there is nothing to report.
    pub(super) fn set(&self, replica: TopicIdPartition, directory: Option<DirectoryId>) {
        match directory {
            Some(directory) => self.state().pending.insert(replica, directory),
            None => self.state().pending.remove(&replica),
        };
    }

    /// Returns when the next request is due.
    pub(super) fn next_timeout(&self) -> Option<MonoTime> {
        let state = self.state();
        let is_registered = self.broker.producer_ids().epoch() != BrokerEpoch::default();
        (is_registered && !state.pending.is_empty() && state.in_flight.is_empty()).then_some(state.next)
    }

    /// Sends the pending assignments, if this broker is registered and no request is in flight.
    pub(super) fn submit(&self, now: Now) {
        // The broker has the default epoch until its registration is accepted.
        let is_registered = self.broker.producer_ids().epoch() != BrokerEpoch::default();
        let request = {
            let mut state = self.state();

            // The reply's callback has no clock, so the backoff after a failure starts here.
            if std::mem::take(&mut state.has_failed) {
                state.next = now.mono.plus_ms(RETRY_MS);
            }
            if now.mono < state.next {
                return;
            }
            if !is_registered || state.pending.is_empty() || !state.in_flight.is_empty() {
                return;
            }

            // One request takes the first `REQUEST_MAX` assignments, and the rest stay pending.
            let rest = state.pending.keys().nth(REQUEST_MAX).copied();
            let rest = rest.map(|rest| state.pending.split_off(&rest)).unwrap_or_default();
            state.in_flight = std::mem::replace(&mut state.pending, rest);
            request(&self.broker, &state.in_flight)
        };

        let state = self.state.clone();
        let on_reply = Box::new(move |result: ControllerResponse| {
            let mut state = state.lock();
            let in_flight = std::mem::take(&mut state.in_flight);
            match result {
                Ok(ControllerReply::AssignReplicasToDirs(response))
                    if response.error_code == ErrorCode::NONE => {}
                other => {
                    tracing::warn!(?other, "AssignReplicasToDirs failed; retrying");
                    state.has_failed = true;

                    // The assignments are retried, except where the replica has a newer one by now.
                    for (replica, dir) in in_flight {
                        state.pending.entry(replica).or_insert(dir);
                    }
                }
            }
        });

        let body = ControllerRequestBody::AssignReplicasToDirs(request);
        self.broker.controller().submit(ControllerRequest::internal(body), on_reply);
    }

    fn state(&self) -> MutexGuard<'_, AssignmentState> {
        self.state.lock()
    }
}

/// Builds an AssignReplicasToDirs request with the current broker epoch.
pub(crate) fn request(
    broker: &Broker,
    replicas: &BTreeMap<TopicIdPartition, DirectoryId>,
) -> AssignReplicasToDirsRequest {
    let mut directories: BTreeMap<DirectoryId, BTreeMap<TopicId, Vec<PartitionData>>> = BTreeMap::new();
    for ((topic, index), directory) in replicas {
        let partitions = directories.entry(*directory).or_default().entry(*topic).or_default();
        partitions.push(PartitionData { partition_index: index.0 });
    }
    let topic = |(id, partitions): (TopicId, _)| TopicData { topic_id: id.0, partitions };
    let directories = directories
        .into_iter()
        .map(|(id, topics)| DirectoryData { id: id.0, topics: topics.into_iter().map(topic).collect() });
    AssignReplicasToDirsRequest {
        broker_id: broker.node().0,
        broker_epoch: broker.producer_ids().epoch().0,
        directories: directories.collect(),
    }
}

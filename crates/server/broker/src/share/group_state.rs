//! The steps that involve both a share group's coordinator and the share coordinators: initializing and
//! deleting state.

use std::collections::BTreeMap;
use std::sync::Arc;

use ::share::Key;
use ::share::coordinator::{Operation, Outcome};
use ::share::state::NO_START_OFFSET;
use base::error_code::ErrorCode;
use base::ids::TopicId;
use base::refusal::Refusal;
use groups::share::{Initialization, Partitions, ShareGroupRequest, ShareReply};
use groups::{Client, GroupRequest, Reply};

use super::{OnOutcome, Shares};
use crate::broker::Broker;
use crate::gather::gather;
use crate::handler_context::Call;
use crate::partition::TopicIdPartition;

/// How long an administrative request waits for the share coordinators. This is below the clients' request timeout.
pub(crate) const ADMIN_TIMEOUT_MS: i32 = 15_000;

pub(crate) type Outcomes = BTreeMap<TopicIdPartition, Outcome>;

/// A share group on its coordinator's broker.
#[derive(Clone)]
pub(crate) struct ShareGroup {
    pub(crate) broker: Arc<Broker>,
    pub(crate) id: Arc<str>,
}

impl ShareGroup {
    pub(crate) fn new(broker: &Arc<Broker>, id: &str) -> Self {
        Self { broker: broker.clone(), id: id.into() }
    }

    /// Checks the feature, the caller's access and the id, for an administrative request.
    pub(crate) fn authorize(
        call: &Call<'_>,
        id: &str,
        operation: security::acl::Operation,
    ) -> Result<Self, Refusal> {
        Shares::enabled(call.broker).and_then(|_| call.rights().group(operation, id)).map_err(Refusal::of)?;
        if id.is_empty() {
            Err(Refusal::of(ErrorCode::INVALID_GROUP_ID))
        } else {
            Ok(Self::new(call.broker, id))
        }
    }

    /// Sends a request to the group coordinator.
    pub(crate) fn submit(
        &self,
        client: Client,
        operation: ShareGroupRequest,
        then: impl FnOnce(Result<ShareReply, Refusal>) + Send + 'static,
    ) {
        let on_reply = Box::new(|reply| match reply {
            Ok(Reply::Share(reply)) => then(reply),
            Ok(_) => then(Err(Refusal::of(ErrorCode::UNKNOWN_SERVER_ERROR))),
            Err(code) => then(Err(Refusal::of(code))),
        });
        self.broker.groups().submit(
            &self.broker.coordinator_context(),
            &self.id,
            client,
            GroupRequest::Share(self.id.clone(), operation),
            on_reply,
        );
    }

    /// Runs an operation for each partition at the share coordinators.
    pub(crate) fn run(
        &self,
        partitions: Partitions,
        operation: impl Fn(TopicIdPartition) -> Operation,
        timeout_ms: i32,
        then: impl FnOnce(Outcomes) + Send + 'static,
    ) {
        let unavailable = |partition: &TopicIdPartition| {
            (*partition, Err(Refusal::of(ErrorCode::COORDINATOR_NOT_AVAILABLE)))
        };
        let parts = gather(partitions.iter().map(unavailable).collect(), |outcomes| {
            then(outcomes.into_iter().collect())
        });

        let calls = partitions.into_iter().zip(parts).map(|(partition, part)| {
            let on_outcome: OnOutcome = Box::new(move |outcome| part.complete((partition, outcome)));
            (Key::new(self.id.clone(), partition), operation(partition), on_outcome)
        });
        if let Some(shares) = self.broker.shares() {
            shares.run(calls, timeout_ms);
        }
    }

    /// Initializes state at the given start offsets, and records that in the group. Partitions that were added to a
    /// topic that the group already reads start at 0, and the start offsets of other partitions are set by their first
    /// fetch. `then` gets each partition's outcome.
    pub(crate) fn initialize(
        &self,
        initialization: Initialization,
        start_offsets: &BTreeMap<TopicIdPartition, i64>,
        timeout_ms: i32,
        then: impl FnOnce(Result<Outcomes, Refusal>) + Send + 'static,
    ) {
        let (group, state_epoch) = (self.clone(), initialization.state_epoch);
        let operation = |partition| Operation::Initialize {
            state_epoch,
            start_offset: start_offsets.get(&partition).copied().unwrap_or(NO_START_OFFSET),
        };

        let mut added = initialization.added.clone();
        added.retain(|partition| !start_offsets.contains_key(partition));
        self.run(initialization.partitions.clone(), operation, timeout_ms, move |mut outcomes| {
            added.retain(|partition| outcomes[partition].is_ok());
            if added.is_empty() {
                return group.initialized(initialization, outcomes, then);
            }

            // The added partitions start at offset 0. That is set by a write, which never moves the start offset back,
            // whereas a late duplicate of an initialization with an offset would. The written state has no leader
            // epoch (-1), no complete records and no batches.
            let from_start =
                |_| Operation::Write(::share::state::State::new(state_epoch, -1, 0, 0, Vec::new()));
            group.clone().run(added, from_start, timeout_ms, move |written| {
                outcomes.extend(written);
                group.initialized(initialization, outcomes, then);
            });
        });
    }

    /// Tells the group coordinator which partitions were initialized.
    fn initialized(
        &self,
        mut done: Initialization,
        outcomes: Outcomes,
        then: impl FnOnce(Result<Outcomes, Refusal>) + Send + 'static,
    ) {
        done.partitions.retain(|partition| outcomes[partition].is_ok());
        let is_fenced = outcomes.values().any(|outcome| {
            outcome.as_ref().is_err_and(|refusal| refusal.code == ErrorCode::FENCED_STATE_EPOCH)
        });
        self.submit(Client::default(), ShareGroupRequest::Initialized { done, is_fenced }, |reply| {
            then(reply.map(|_| outcomes))
        });
    }

    /// Deletes the state of these topics, or of all for `None`. `then` gets each topic that had state, with its first
    /// error, or `None` if it was deleted.
    pub(crate) fn delete_state(
        &self,
        topics: Option<Vec<TopicId>>,
        then: impl FnOnce(Result<BTreeMap<TopicId, Option<Refusal>>, Refusal>) + Send + 'static,
    ) {
        let group = self.clone();
        self.submit(Client::default(), ShareGroupRequest::BeginDelete(topics), move |reply| {
            let partitions = match reply {
                Ok(reply) => reply.delete,
                Err(refusal) => return then(Err(refusal)),
            };
            group.clone().run(
                partitions,
                |_| Operation::Delete,
                ADMIN_TIMEOUT_MS,
                move |outcomes| {
                    let mut topics: BTreeMap<TopicId, Option<Refusal>> = BTreeMap::new();
                    for ((topic, _), outcome) in outcomes {
                        let error = topics.entry(topic).or_default();
                        *error = error.take().or(outcome.err());
                    }

                    // The group forgets only the topics whose state is deleted in all partitions, so that a retry
                    // finds the others.
                    let deleted =
                        topics.iter().filter(|(_, error)| error.is_none()).map(|(topic, _)| *topic).collect();
                    group.submit(Client::default(), ShareGroupRequest::Deleted(deleted), |reply| {
                        then(reply.map(|_| topics))
                    });
                },
            );
        });
    }
}

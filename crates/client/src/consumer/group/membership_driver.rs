//! The task that performs a member's actions: coordinator requests, metadata lookups and waits.
//!
//! Invariant: the driver awaits at most one JoinGroup, SyncGroup, heartbeat or LeaveGroup response at a time,
//! because `run` performs one action at a time. `Member::next` asserts that the previous action has its
//! result. Offset commits use another task.
//!
//! The coordinator can still have several of these requests in progress. A request that timed out is no
//! longer awaited, and a member that has a leave request to send abandons its current request, because a
//! JoinGroup response can take minutes. A member that leaves without one, such as a static classic member by
//! default, still awaits the response.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::error_code::ErrorCode;
use base::ids::TopicId;
use protocol::messages::leave_group_request::{LeaveGroupRequest, MemberIdentity};
use protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use tokio::time::{Instant, sleep, sleep_until};

use super::Group;
use super::assignor::PartitionCounts;
use super::member::{Action, ActionResult};
use crate::call::Call;
use crate::cluster::{Backoff, Cluster, Metadata};
use crate::connection::Connection;
use crate::consumer::Shared;
use crate::coordinator_lookup::is_coordinator_lost;
use crate::error::{Error, Result};

/// Margin added to the rebalance timeout, which is how long the coordinator may delay a JoinGroup response.
const JOIN_GROUP_TIMEOUT_LAPSE: Duration = Duration::from_secs(5);

/// The first LeaveGroup version with a `members` list.
const FIRST_VERSION_WITH_MEMBERS: i16 = 3;

pub(crate) struct MembershipDriver {
    cluster: Cluster,
    group: Arc<Group>,
    shared: Arc<Shared>,
    backoff: Backoff,
}

impl MembershipDriver {
    pub(in super::super) fn new(cluster: Cluster, group: Arc<Group>, shared: Arc<Shared>) -> Self {
        Self { backoff: cluster.backoff(), cluster, group, shared }
    }

    /// Runs until dropping the consumer aborts the task.
    pub(crate) async fn run(mut self) {
        let mut changes = self.cluster.changes();
        let mut last_refresh = Instant::now();
        loop {
            let metadata = self.cluster.metadata();

            // The leader of a classic group starts a rebalance when the partition counts change. It also watches for
            // subscribed topics that the metadata lacks, which `has_missing_topics` reports.
            let (action, has_missing_topics) = {
                let mut member = self.group.member();
                member.on_partition_counts(|topic| partition_count(&metadata, topic));
                (member.next(Instant::now()), member.has_missing_topics())
            };
            // The member may have queued a rebalance event, or finished leaving.
            self.shared.application_wakeup.notify_waiters();

            match action {
                Action::Wait(until) => {
                    self.backoff.reset();
                    tokio::select! {
                        () = self.group.wakeup.notified() => {}
                        _ = changes.changed() => {}
                        () = wait(until) => {}
                        () = self.refresh_missing_topics(last_refresh), if has_missing_topics => last_refresh = Instant::now(),
                    }
                }

                // The backoff ends early if the member starts to leave the group.
                Action::Backoff => {
                    let wait = self.backoff.next();
                    tokio::select! { () = self.leaving() => {}, () = sleep(wait) => {} }
                }
                action => {
                    tracing::trace!(?action, "group");
                    let result = self.run_action(action).await;
                    tracing::trace!(?result, "group");
                    self.group.member().on_result(Instant::now(), result);

                    // If the protocol is chosen automatically and the coordinator has rejected the consumer protocol,
                    // the member switches to the classic one.
                    self.group.fall_back();
                }
            }
        }
    }

    /// Performs an action and returns its result, or `ActionResult::Done` if the member starts leaving
    /// meanwhile.
    async fn run_action(&self, action: Action) -> ActionResult {
        let is_leave = match &action {
            Action::Leave(_) => true,
            Action::ConsumerHeartbeat(request) => request.member_epoch < 0,
            _ => false,
        };

        if is_leave {
            if let Err(error) = self.execute(action).await {
                tracing::warn!(group = self.group.group_id, %error, "the coordinator may not know that this member left");
            }
            return ActionResult::Left;
        }

        tokio::select! {
            result = self.execute(action) => result.unwrap_or_else(ActionResult::Failed),
            () = self.leaving() => ActionResult::Done,
        }
    }

    /// Completes once the member has started leaving.
    async fn leaving(&self) {
        while !self.group.member().is_leaving() {
            self.group.wakeup.notified().await;
        }
    }

    /// Sends the request or makes the lookup that an action asks for.
    async fn execute(&self, action: Action) -> Result<ActionResult> {
        let time = self.cluster.options().request_timeout;
        match action {
            Action::Join(request) => {
                // The coordinator may hold a JoinGroup request for the whole rebalance timeout.
                let rebalance_timeout = Duration::from_millis(request.rebalance_timeout_ms as u64);
                let time = time.max(rebalance_timeout + JOIN_GROUP_TIMEOUT_LAPSE);
                let response = self.call_coordinator(&request, time, |response| response.error_code).await?;
                Ok(ActionResult::Join(response))
            }
            Action::Sync(request) => Ok(ActionResult::Sync(
                self.call_coordinator(&request, time, |response| response.error_code).await?,
            )),
            Action::Heartbeat(request) => {
                let response = self.call_coordinator(&request, time, |response| response.error_code).await?;
                Ok(ActionResult::Heartbeat(response.error_code))
            }
            Action::ConsumerHeartbeat(request) => {
                let response = self.call_coordinator(&request, time, |response| response.error_code).await?;
                Ok(ActionResult::ConsumerHeartbeat(response))
            }
            Action::Leave(identity) => self.leave(identity).await,
            Action::ListTopics => {
                // `None` asks for all topics, and `false` forbids creating any.
                let response = self.cluster.ask_metadata(None, false).await?;
                let topics = response.topics.into_iter().filter(|topic| !topic.is_internal);
                Ok(ActionResult::Topics(topics.filter_map(|topic| topic.name.map(Into::into)).collect()))
            }
            Action::Describe(topics) => {
                Ok(ActionResult::PartitionCounts(self.fetch_partition_counts(topics).await?))
            }
            Action::Name(ids) => Ok(ActionResult::Names(self.resolve_topic_names(ids).await?)),

            // `run` performs these two actions itself. They send no request.
            Action::Backoff | Action::Wait(_) => Ok(ActionResult::Done),
        }
    }

    /// Sends one request to the coordinator. Marks the coordinator unknown if it has moved or is unreachable.
    async fn call_coordinator<R: Call>(
        &self,
        request: &R,
        time: Duration,
        code: impl Fn(&R::Response) -> ErrorCode,
    ) -> Result<R::Response> {
        let (node, connection) = self.group.coordinator.membership_connection().await?;
        let response = connection.call(request, time).await;
        let lost = match &response {
            Ok(response) => is_coordinator_lost(code(response)),
            Err(error) => error.retriable(),
        };
        if lost {
            self.group.coordinator.mark_unknown(node);
        }
        response
    }

    /// Sends LeaveGroup on the ordinary connection, where it cannot queue behind a delayed JoinGroup
    /// response.
    async fn leave(&self, identity: MemberIdentity) -> Result<ActionResult> {
        let (_, connection) = self.group.coordinator.connection().await?;
        let time = self.cluster.options().request_timeout;
        send_leave_group(&connection, &self.group.group_id, identity, time).await?;
        Ok(ActionResult::Done)
    }

    /// Refreshes metadata `retry.backoff.max.ms` after the last refresh, to discover subscribed topics that were
    /// missing. The wait counts from `last_refresh`, so heartbeats in between do not postpone the refresh.
    async fn refresh_missing_topics(&self, last_refresh: Instant) {
        sleep_until(last_refresh + self.cluster.options().retry_backoff_max).await;
        if let Err(error) = self.cluster.refresh().await {
            tracing::debug!(%error, "no news of missing topics");
        }
    }

    /// Returns the current partition count of each of these topics that exists.
    async fn fetch_partition_counts(&self, topics: BTreeSet<Arc<str>>) -> Result<PartitionCounts> {
        topics.iter().for_each(|topic| self.cluster.track(topic));
        self.cluster.refresh().await?;
        let metadata = self.cluster.metadata();
        let partition_counts = topics.into_iter().filter_map(|topic| {
            let size = partition_count(&metadata, &topic)?;
            Some((topic, size))
        });
        Ok(partition_counts.collect())
    }

    /// Returns the names of these topic IDs, from the cache if it has them all. IDs that the broker does not know are
    /// omitted.
    async fn resolve_topic_names(&self, ids: BTreeSet<TopicId>) -> Result<BTreeMap<TopicId, Arc<str>>> {
        let metadata = self.cluster.metadata();
        let known = ids.iter().map(|id| Some((*id, metadata.name_of(*id)?.clone())));
        if let Some(all) = known.collect() {
            return Ok(all);
        }

        let topic = |id: &TopicId| MetadataRequestTopic { topic_id: id.0, name: None };
        let request = MetadataRequest {
            topics: Some(ids.iter().map(topic).collect()),
            allow_auto_topic_creation: false,
            ..MetadataRequest::default()
        };

        let response = self.cluster.call_any(&request).await?;
        let named = response.topics.into_iter().filter(|topic| topic.error_code.is_none());
        Ok(named.filter_map(|topic| Some((TopicId(topic.topic_id), topic.name?.into()))).collect())
    }
}

pub(super) async fn send_leave_group(
    connection: &Connection,
    group_id: &str,
    identity: MemberIdentity,
    time: Duration,
) -> Result<()> {
    let version = connection.version_of::<LeaveGroupRequest>()?;
    let mut request = LeaveGroupRequest { group_id: group_id.to_owned(), ..Default::default() };
    if version < FIRST_VERSION_WITH_MEMBERS {
        request.member_id = identity.member_id;
    } else {
        request.members = vec![identity];
    }
    let response = connection.call_as(version, &request, time).await?;
    Error::check(response.error_code, None)
}

/// Returns the topic's partition count, or `None` if the topic is unknown.
fn partition_count(metadata: &Metadata, topic: &str) -> Option<i32> {
    let topic = metadata.topics.get(topic).filter(|topic| topic.error.is_none())?;
    Some(topic.partitions.len() as i32)
}

async fn wait(until: Option<Instant>) {
    match until {
        Some(at) => sleep_until(at).await,
        None => std::future::pending().await,
    }
}

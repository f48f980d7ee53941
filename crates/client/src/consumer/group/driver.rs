//! The task that performs a member's actions: coordinator requests, metadata lookups and waits.
//!
//! Invariant: at most one membership request is in flight, because `run` awaits each action. A leaving member
//! abandons its in-flight request, since a JoinGroup response can take minutes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::error_code::ErrorCode;
use base::ids::TopicId;
use protocol::messages::leave_group_request::{LeaveGroupRequest, MemberIdentity};
use protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use tokio::time::{Instant, sleep, sleep_until};

use super::Group;
use super::assignor::Sizes;
use super::member::{Answer, Step};
use crate::call::Call;
use crate::cluster::{Backoff, Cluster, Metadata};
use crate::consumer::Shared;
use crate::coordinator::is_coordinator_lost;
use crate::error::{Error, Result};

/// Margin added to the rebalance timeout, which is how long the coordinator may delay a JoinGroup response.
const JOIN_LAPSE: Duration = Duration::from_secs(5);

/// The first LeaveGroup version with a `members` list.
const FIRST_WITH_MEMBERS: i16 = 3;

pub(crate) struct Driver {
    cluster: Cluster,
    group: Arc<Group>,
    shared: Arc<Shared>,
    backoff: Backoff,
}

impl Driver {
    pub(in super::super) fn new(cluster: Cluster, group: Arc<Group>, shared: Arc<Shared>) -> Self {
        Self { backoff: cluster.backoff(), cluster, group, shared }
    }

    /// Runs until dropping the consumer aborts the task.
    pub(crate) async fn run(mut self) {
        let mut changes = self.cluster.changes();
        let mut looked = Instant::now();
        loop {
            let metadata = self.cluster.metadata();
            let (step, incomplete) = {
                let mut member = self.group.member();
                member.on_sizes(|topic| size_of(&metadata, topic));
                (member.next(Instant::now()), member.lacks_topics())
            };
            // The member may have queued a rebalance event, or finished leaving.
            self.shared.arrived.notify_waiters();
            match step {
                Step::Wait(until) => {
                    self.backoff.reset();
                    tokio::select! {
                        () = self.group.news.notified() => {}
                        _ = changes.changed() => {}
                        () = wait(until) => {}
                        () = self.look_for_topics(looked), if incomplete => looked = Instant::now(),
                    }
                }
                Step::Pause => {
                    let wait = self.backoff.next();
                    tokio::select! { () = self.leaving() => {}, () = sleep(wait) => {} }
                }
                step => {
                    tracing::trace!(?step, "group");
                    let answer = self.answer(step).await;
                    tracing::trace!(?answer, "group");
                    self.group.member().answered(Instant::now(), answer);
                    self.group.fall_back();
                }
            }
        }
    }

    /// Performs an action and returns its result, or `ActionResult::Done` if the member starts leaving
    /// meanwhile.
    async fn answer(&self, step: Step) -> Answer {
        let farewell = match &step {
            Step::Leave(_) => true,
            Step::ConsumerHeartbeat(request) => request.member_epoch < 0,
            _ => false,
        };
        if farewell {
            if let Err(error) = self.carry_out(step).await {
                tracing::warn!(group = self.group.group_id, %error, "the coordinator may not know that this member left");
            }
            return Answer::Left;
        }
        tokio::select! {
            answer = self.carry_out(step) => answer.unwrap_or_else(Answer::Failed),
            () = self.leaving() => Answer::Done,
        }
    }

    async fn leaving(&self) {
        while !self.group.member().is_leaving() {
            self.group.news.notified().await;
        }
    }

    async fn carry_out(&self, step: Step) -> Result<Answer> {
        let time = self.cluster.options().request_timeout;
        match step {
            Step::Join(request) => {
                let time = time.max(Duration::from_millis(request.rebalance_timeout_ms as u64) + JOIN_LAPSE);
                let answer = self.ask(&request, time, |answer| answer.error_code).await?;
                Ok(Answer::Join(answer))
            }
            Step::Sync(request) => {
                Ok(Answer::Sync(self.ask(&request, time, |answer| answer.error_code).await?))
            }
            Step::Heartbeat(request) => {
                let answer = self.ask(&request, time, |answer| answer.error_code).await?;
                Ok(Answer::Heartbeat(answer.error_code))
            }
            Step::ConsumerHeartbeat(request) => {
                let answer = self.ask(&request, time, |answer| answer.error_code).await?;
                Ok(Answer::ConsumerHeartbeat(answer))
            }
            Step::Leave(identity) => self.leave(identity).await,
            Step::ListTopics => {
                let answer = self.cluster.ask_metadata(None, false).await?;
                let topics = answer.topics.into_iter().filter(|topic| !topic.is_internal);
                Ok(Answer::Topics(topics.filter_map(|topic| topic.name.map(Into::into)).collect()))
            }
            Step::Describe(topics) => Ok(Answer::Sizes(self.describe(topics).await?)),
            Step::Name(ids) => Ok(Answer::Names(self.name(ids).await?)),
            Step::Pause | Step::Wait(_) => Ok(Answer::Done),
        }
    }

    /// Sends one request to the coordinator. Marks the coordinator unknown if it has moved or is unreachable.
    async fn ask<R: Call>(
        &self,
        request: &R,
        time: Duration,
        code: impl Fn(&R::Response) -> ErrorCode,
    ) -> Result<R::Response> {
        let (node, connection) = self.group.coordinator.membership_connection().await?;
        let answer = connection.call(request, time).await;
        let lost = match &answer {
            Ok(answer) => is_coordinator_lost(code(answer)),
            Err(error) => error.retriable(),
        };
        if lost {
            self.group.coordinator.lost(node);
        }
        answer
    }

    /// Sends LeaveGroup on the ordinary connection, where it cannot queue behind a delayed JoinGroup
    /// response.
    async fn leave(&self, identity: MemberIdentity) -> Result<Answer> {
        let (_, connection) = self.group.coordinator.connection().await?;
        let version = connection.version_of::<LeaveGroupRequest>()?;
        let mut request = LeaveGroupRequest { group_id: self.group.group_id.clone(), ..Default::default() };
        if version < FIRST_WITH_MEMBERS {
            request.member_id = identity.member_id;
        } else {
            request.members = vec![identity];
        }
        let answer = connection.call_as(version, &request, self.cluster.options().request_timeout).await?;
        Error::check(answer.error_code, None)?;
        Ok(Answer::Done)
    }

    /// Refreshes metadata `retry.backoff.max.ms` after the last refresh, to discover subscribed topics that
    /// were missing. Heartbeats in between do not postpone it.
    async fn look_for_topics(&self, looked: Instant) {
        sleep_until(looked + self.cluster.options().retry_backoff_max).await;
        if let Err(error) = self.cluster.refresh().await {
            tracing::debug!(%error, "no news of missing topics");
        }
    }

    async fn describe(&self, topics: BTreeSet<Arc<str>>) -> Result<Sizes> {
        topics.iter().for_each(|topic| self.cluster.track(topic));
        self.cluster.refresh().await?;
        let metadata = self.cluster.metadata();
        let sizes = topics.into_iter().filter_map(|topic| {
            let size = size_of(&metadata, &topic)?;
            Some((topic, size))
        });
        Ok(sizes.collect())
    }

    async fn name(&self, ids: BTreeSet<TopicId>) -> Result<BTreeMap<TopicId, Arc<str>>> {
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
        let answer = self.cluster.call_any(&request).await?;
        let named = answer.topics.into_iter().filter(|topic| topic.error_code.is_none());
        Ok(named.filter_map(|topic| Some((TopicId(topic.topic_id), topic.name?.into()))).collect())
    }
}

/// Returns the topic's partition count, or `None` if the topic is unknown.
fn size_of(metadata: &Metadata, topic: &str) -> Option<i32> {
    let topic = metadata.topics.get(topic).filter(|topic| topic.error.is_none())?;
    Some(topic.partitions.len() as i32)
}

async fn wait(until: Option<Instant>) {
    match until {
        Some(at) => sleep_until(at).await,
        None => std::future::pending().await,
    }
}

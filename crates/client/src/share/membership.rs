//! The task that keeps a share consumer in its group. Partitions are shared, so an assignment applies at
//! once, without revocation.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base::error_code::ErrorCode;
use base::ids::TopicId;
use protocol::messages::share_group_heartbeat_request::ShareGroupHeartbeatRequest;
use protocol::messages::share_group_heartbeat_response::ShareGroupHeartbeatResponse;
use tokio::sync::watch;
use tokio::time::timeout;

use super::Shared;
use super::acknowledgement::PartitionKey;
use super::fetcher::millis;
use super::options::ShareConsumerOptions;
use crate::cluster::{Backoff, Cluster};
use crate::coordinator_lookup::{Coordinator, CoordinatorType, is_coordinator_lost};
use crate::error::{Error, Result};
use crate::options::MAX_DURATION;

const JOINING_EPOCH: i32 = 0;
const LEAVING_EPOCH: i32 = -1;

/// The first heartbeat interval of a member without partitions; it doubles up to the group's interval. The
/// coordinator assigns a topic only after its share state is initialized, which usually takes a few
/// milliseconds.
const FIRST_INTERVAL: Duration = Duration::from_millis(25);

type Topics = BTreeSet<Arc<str>>;

pub(super) struct ShareMember {
    coordinator: Coordinator,
    shared: Arc<Shared>,
    group_id: String,
    member_id: String,
    rack_id: Option<String>,
    epoch: i32,
    /// The subscription that the coordinator is known to have.
    confirmed: Topics,
    /// Whether the coordinator may have registered this member, even if no response confirmed it.
    may_be_member: bool,
    /// The wait after a failed heartbeat.
    retry: Backoff,
    /// The growing heartbeat interval of a member without partitions.
    unassigned: Backoff,
}

impl ShareMember {
    pub(super) fn new(
        cluster: Cluster,
        options: &ShareConsumerOptions,
        member_id: String,
        shared: Arc<Shared>,
    ) -> Self {
        Self {
            retry: cluster.backoff(),
            unassigned: Backoff::new(FIRST_INTERVAL, MAX_DURATION),
            coordinator: Coordinator::new(cluster, CoordinatorType::Group, options.group_id.clone()),
            shared,
            group_id: options.group_id.clone(),
            member_id,
            rack_id: Some(options.client_rack.clone()).filter(|rack| !rack.is_empty()),
            epoch: JOINING_EPOCH,
            confirmed: Topics::new(),
            may_be_member: false,
        }
    }

    /// Sends heartbeats until the subscription's sender is dropped, and then leaves.
    pub(super) async fn run(mut self, mut subscription: watch::Receiver<Topics>) {
        loop {
            let topics = subscription.borrow_and_update().clone();
            let wait = if topics.is_empty() {
                self.leave().await;
                MAX_DURATION
            } else {
                self.heartbeat(topics).await.unwrap_or_else(|error| self.on_error(error))
            };
            match timeout(wait, subscription.changed()).await {
                Ok(Err(_)) => return self.leave().await,
                Ok(Ok(())) => self.unassigned.reset(),
                Err(_) => {}
            }
        }
    }

    /// Sends one heartbeat, and returns the time until the next.
    async fn heartbeat(&mut self, topics: Topics) -> Result<Duration> {
        // `confirmed` stays empty unless this heartbeat succeeds. So after a failure the subscription is sent again,
        // which also makes the coordinator repeat the assignment.
        let is_new = std::mem::take(&mut self.confirmed) != topics;
        let response = self.call(self.epoch, is_new.then_some(&topics)).await?;
        self.epoch = response.member_epoch;
        self.confirmed = topics;
        self.retry.reset();

        if let Some(assignment) = response.assignment {
            let keys = assignment.topic_partitions.into_iter().flat_map(|topic| {
                topic.partitions.into_iter().map(move |index| (TopicId(topic.topic_id), index))
            });
            self.assign(keys.collect());
        }

        let interval = millis(response.heartbeat_interval_ms).unwrap_or(FIRST_INTERVAL);
        let is_unassigned = self.shared.state().assignment.is_empty();
        Ok(if is_unassigned { self.unassigned.next().min(interval) } else { interval })
    }

    /// Handles a failed heartbeat, and returns the time until the next attempt.
    fn on_error(&mut self, error: Error) -> Duration {
        tracing::debug!(group = self.group_id, %error, "share group heartbeat failed");
        let is_fenced = match error.code() {
            Some(ErrorCode::FENCED_MEMBER_EPOCH | ErrorCode::UNKNOWN_MEMBER_ID) => true,
            Some(ErrorCode::GROUP_ID_NOT_FOUND) => self.epoch != JOINING_EPOCH,
            _ => false,
        };
        if is_fenced {
            self.reset();
        } else if !error.retriable() {
            self.shared.state().error.get_or_insert(error);
            self.shared.arrived.notify_waiters();
        }
        self.retry.next()
    }

    async fn leave(&mut self) {
        if std::mem::take(&mut self.may_be_member) {
            if let Err(error) = self.call(LEAVING_EPOCH, None).await {
                tracing::debug!(group = self.group_id, %error, "the member stays in its group until its session times out");
            }
            self.reset();
        }
    }

    /// Discards the epoch and the assignment, so that the next heartbeat joins anew.
    fn reset(&mut self) {
        self.epoch = JOINING_EPOCH;
        self.confirmed = Topics::new();
        self.unassigned.reset();
        self.assign(BTreeSet::new());
    }

    fn assign(&self, partitions: BTreeSet<PartitionKey>) {
        self.shared.state().assignment = partitions;
        self.shared.work.notify_one();
    }

    /// Sends one ShareGroupHeartbeat, with the subscription if `topics` is given.
    async fn call(
        &mut self,
        member_epoch: i32,
        topics: Option<&Topics>,
    ) -> Result<ShareGroupHeartbeatResponse> {
        let request = ShareGroupHeartbeatRequest {
            group_id: self.group_id.clone(),
            member_id: self.member_id.clone(),
            member_epoch,
            rack_id: topics.and(self.rack_id.clone()),
            subscribed_topic_names: topics.map(|topics| topics.iter().map(ToString::to_string).collect()),
        };

        let (node, connection) = self.coordinator.connection().await?;
        self.may_be_member = member_epoch != LEAVING_EPOCH;
        let response = connection.call(&request, self.coordinator.request_timeout()).await;
        let is_lost = match &response {
            Ok(response) => is_coordinator_lost(response.error_code),
            Err(error) => error.retriable(),
        };
        if is_lost {
            self.coordinator.mark_unknown(node);
        }

        let mut response = response?;
        Error::check(response.error_code, response.error_message.take())?;
        Ok(response)
    }
}

//! ShareGroupHeartbeat: a member joins, stays or leaves.

use base::config::GroupConfig;
use base::refusal::Refusal;
use protocol::messages::share_group_heartbeat_request::ShareGroupHeartbeatRequest;
use protocol::messages::share_group_heartbeat_response::{
    Assignment, ShareGroupHeartbeatResponse, TopicPartitions,
};

use super::group::{self, Member, ShareGroup, by_topic};
use super::{Partitions, ShareReply, assign};
use crate::MemberId;
use crate::consumer::TransientState;
use crate::coordinator::{Context, Timer};
use crate::share_streams_common::{GroupDraft, LEAVE_EPOCH, check_epoch, is_blank, may_assign, require};
use crate::topic_hash::metadata_hash;

/// The heartbeat interval while an assignment is about to follow, so that a new member does not wait a whole
/// interval for it.
const PENDING_INTERVAL_MS: i32 = 500;

/// Runs the checks that need no group state.
///
/// # Errors
/// INVALID_REQUEST.
pub fn validate(request: &ShareGroupHeartbeatRequest) -> Result<(), Refusal> {
    require(!is_blank(&request.member_id), "MemberId can't be empty.")?;
    require(!is_blank(&request.group_id), "GroupId can't be empty.")?;
    require(!request.rack_id.as_deref().is_some_and(is_blank), "RackId can't be empty.")?;
    let has_topics = request.subscribed_topic_names.as_ref().is_some_and(|names| !names.is_empty());
    require(request.member_epoch != 0 || has_topics, "SubscribedTopicNames must be set in first request.")?;
    require(request.member_epoch >= LEAVE_EPOCH, "MemberEpoch is invalid.")
}

pub(super) fn session_timeout_ms(context: &Context<'_>, config: &GroupConfig) -> i32 {
    let broker = &context.coordinator.config;
    config
        .share_session_timeout_ms
        .max(broker.group_share_min_session_timeout_ms)
        .min(broker.group_share_max_session_timeout_ms)
}

impl GroupDraft<'_, ShareGroup> {
    /// Updates the member's metadata, the group epoch and the target assignment, and moves the member to its target.
    /// The reply also names the subscribed partitions whose state must be initialized.
    pub(super) fn heartbeat(
        &mut self,
        transient_state: &mut TransientState,
        request: &ShareGroupHeartbeatRequest,
    ) -> Result<ShareReply, Refusal> {
        let id = MemberId::from(request.member_id.as_str());
        let mut response = ShareGroupHeartbeatResponse {
            member_id: Some(id.to_string()),
            member_epoch: LEAVE_EPOCH,
            ..Default::default()
        };
        if request.member_epoch == LEAVE_EPOCH {
            self.group.membership.existing_member(&self.id, &id)?;
            self.remove_member(&id);
            return Ok(ShareReply { response, ..ShareReply::default() });
        }

        let broker = &self.context.coordinator.config;
        let config = self.context.coordinator.group_config(&self.id);
        self.group.membership.check_size("share", &id, broker.group_share_max_size)?;

        // Epoch 0 means that the member joins. The last argument also accepts the member's previous epoch, as after a
        // lost response.
        if request.member_epoch != 0 {
            let member = self.group.membership.existing_member(&self.id, &id)?;
            check_epoch(
                "share",
                request.member_epoch,
                member.epoch,
                request.member_epoch == member.previous_epoch,
            )?;
        }

        let before = self.group.membership.member(&id);
        let has_new_topics = self.update_member(&id, &before, request);

        // The group epoch is bumped for a new subscription, for changed topics, and for partitions that were
        // initialized after the last assignment.
        if has_new_topics || transient_state.needs_refresh(&self.id, self.group.membership.epoch) {
            let hash = self.metadata_hash();
            if has_new_topics
                || hash != self.group.membership.metadata_hash
                || self.has_unassigned_partitions()
            {
                self.write(group::epoch_record(&self.id, self.group.membership.epoch + 1, hash));
            }
            transient_state.mark_refreshed(&self.id, self.group.membership.epoch);
        }

        let interval_ms = config
            .share_assignment_interval_ms
            .max(broker.group_share_min_assignment_interval_ms)
            .min(broker.group_share_max_assignment_interval_ms);
        if self.group.membership.needs_assignment()
            && may_assign(self.context, self.group.membership.assignment_time_ms, interval_ms)
        {
            self.assign();
        }
        self.reconcile(&id, has_new_topics);
        self.arm(Timer::ShareSession(self.id.clone(), id.clone()), session_timeout_ms(self.context, &config));

        let member = self.group.membership.member(&id);
        let uninitialized = self.uninitialized_partitions(&member);
        response.member_epoch = member.epoch;
        response.heartbeat_interval_ms = config
            .share_heartbeat_interval_ms
            .max(broker.group_share_min_heartbeat_interval_ms)
            .min(broker.group_share_max_heartbeat_interval_ms);

        // A new assignment is about to follow, so the member is told to send its next heartbeat sooner.
        if !uninitialized.is_empty() || self.group.membership.needs_assignment() {
            response.heartbeat_interval_ms = response.heartbeat_interval_ms.min(PENDING_INTERVAL_MS);
        }

        // The assignment is sent if the request names another epoch than the member's, as after a missed response, if
        // the request carries a subscription, as on a join, or if the assignment has changed.
        if request.member_epoch != before.epoch
            || request.subscribed_topic_names.is_some()
            || member.assigned != before.assigned
        {
            let topics = by_topic(&member.assigned)
                .map(|(topic_id, partitions)| TopicPartitions { topic_id, partitions });
            response.assignment = Some(Assignment { topic_partitions: topics.collect() });
        }

        Ok(ShareReply {
            response,
            initialize: self.begin_initialization(transient_state, uninitialized),
            ..ShareReply::default()
        })
    }

    pub(super) fn remove_member(&mut self, id: &MemberId) {
        self.write(group::current_record(&self.id, id, None));
        self.write(group::target_record(&self.id, id, None));
        self.write(group::member_record(&self.id, id, None));
        self.bump_epoch();
        self.cancel(Timer::ShareSession(self.id.clone(), id.clone()));
    }

    pub(super) fn bump_epoch(&mut self) {
        self.write(group::epoch_record(&self.id, self.group.membership.epoch + 1, self.metadata_hash()));
    }

    fn metadata_hash(&self) -> i64 {
        metadata_hash(self.group.subscribed_topics(), &self.context.coordinator.image)
    }

    /// Writes the member's metadata if the heartbeat changed it. Returns whether the subscription changed.
    fn update_member(&mut self, id: &str, before: &Member, request: &ShareGroupHeartbeatRequest) -> bool {
        let mut metadata = before.metadata.clone();
        metadata.client_id = self.context.client.id.clone();
        metadata.client_host = self.context.client.host.to_string();
        metadata.rack_id = request.rack_id.clone().or(metadata.rack_id.filter(|rack| !rack.is_empty()));
        if let Some(names) = &request.subscribed_topic_names {
            metadata.subscribed_topic_names = names.clone();
            metadata.subscribed_topic_names.sort_unstable();
            metadata.subscribed_topic_names.dedup();
        }

        let has_new_topics = metadata.subscribed_topic_names != before.metadata.subscribed_topic_names;
        if metadata != before.metadata {
            self.write(group::member_record(&self.id, id, Some(metadata)));
        }
        has_new_topics
    }

    /// The partitions of a member's subscription.
    fn partitions_of(
        &self,
        member: &Member,
    ) -> impl Iterator<Item = (base::ids::TopicId, base::ids::PartitionIndex)> {
        let topics = member
            .metadata
            .subscribed_topic_names
            .iter()
            .filter_map(|name| self.context.coordinator.image.topic_by_name(name));
        topics.flat_map(|topic| topic.partitions.keys().map(|index| (topic.id, *index)))
    }

    fn uninitialized_partitions(&self, member: &Member) -> Partitions {
        self.partitions_of(member)
            .filter(|partition| !self.group.states.initialized.contains(partition))
            .collect()
    }

    /// Returns each member with the partitions that it may be assigned: those that are subscribed and initialized.
    fn subscriptions(&self) -> Vec<(MemberId, Partitions)> {
        let ready = |member| {
            self.partitions_of(member)
                .filter(|partition| self.group.states.initialized.contains(partition))
                .collect()
        };
        self.group.membership.members.iter().map(|(id, member)| (id.clone(), ready(member))).collect()
    }

    /// Whether partitions were initialized after the current assignment was computed.
    fn has_unassigned_partitions(&self) -> bool {
        let assigned: Partitions =
            self.group.membership.targets.values().flat_map(|target| target.iter().copied()).collect();
        !self.group.membership.needs_assignment()
            && self.subscriptions().iter().any(|(_, partitions)| !partitions.is_subset(&assigned))
    }

    fn assign(&mut self) {
        for (id, target) in assign::assign(&self.subscriptions(), |id| self.group.membership.target(id)) {
            if self.group.membership.targets.get(&id).is_none_or(|before| **before != target) {
                self.write(group::target_record(&self.id, &id, Some(&target)));
            }
        }
        self.write(group::assignment_record(
            &self.id,
            Some((self.group.membership.epoch, self.context.now.wall.0)),
        ));
    }

    /// Moves a member to its target, without the topics that it no longer subscribes to.
    fn reconcile(&mut self, id: &str, has_new_topics: bool) {
        let (member, epoch) = (self.group.membership.member(id), self.group.membership.assignment_epoch);
        // A deleted topic leaves the assignment at once, also while the next target assignment is delayed.
        if member.epoch == epoch && !has_new_topics && !self.group.membership.needs_assignment() {
            return;
        }

        let target = self.group.membership.target(id);
        let assigned = self.partitions_of(&member).filter(|partition| target.contains(partition)).collect();
        let previous_epoch = if member.epoch == epoch { member.previous_epoch } else { member.epoch };
        let next = Member { epoch, previous_epoch, assigned, metadata: member.metadata.clone() };
        if next != *member {
            self.write(group::current_record(&self.id, id, Some(&next)));
        }
    }
}

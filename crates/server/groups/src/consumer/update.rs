//! A pending update of one consumer group. Each step sees the records of the previous steps, and the group
//! itself changes only when the decision is returned.
//!
//! ```text
//! before ─► member metadata ─► group epoch ─► target assignment ─► reconciliation ─► decision
//!            each record is applied to a copy of the group at once
//! ```

use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::TopicId;
use machine::TimerChange;
use protocol::group_record::GroupRecord;
use protocol::messages::consumer_group_heartbeat_request::TopicPartitions;

use super::group::{ConsumerGroup, normalize};
use super::member::{Member, MemberMetadata, MemberState, find};
use super::partitions::{PartitionId, sorted};
use super::reconcile::Reconciliation;
use super::settings::{Settings, default_assignor};
use super::transient_state::TransientState;
use super::{ConsumerTimer, Refusal, records};
use crate::coordinator::{Context, Decision, Timer};
use crate::request::Reply;
use crate::{GroupId, MemberId};

/// The update that one request or timer makes to a consumer group.
pub(super) struct GroupUpdate<'a> {
    pub(super) context: &'a Context<'a>,
    pub(super) transient_state: &'a mut TransientState,
    pub(super) id: GroupId,
    /// The group before the update.
    pub(super) before: ConsumerGroup,
    /// The group with the update's records applied.
    pub(super) group: ConsumerGroup,
    /// The records, timer changes and responses so far.
    pub(super) decision: Decision,
}

impl<'a> GroupUpdate<'a> {
    /// Starts an update of this group.
    pub(super) fn new(
        context: &'a Context<'a>,
        transient_state: &'a mut TransientState,
        id: GroupId,
        group: ConsumerGroup,
    ) -> Self {
        Self { context, transient_state, id, before: group.clone(), group, decision: Decision::nothing() }
    }

    /// Starts an update of the group with this id. Returns `None` if it is not a consumer group.
    pub(super) fn find(
        context: &'a Context<'a>,
        transient_state: &'a mut TransientState,
        id: &str,
    ) -> Option<Self> {
        let (id, group) = context.groups.consumer.get_key_value(id)?;
        Some(Self::new(context, transient_state, id.clone(), group.as_ref().clone()))
    }

    /// Adds a record to the decision and applies it to the copy of the group.
    pub(super) fn write(&mut self, record: GroupRecord) {
        self.group.apply(&record);
        self.decision.records.push(record);
    }

    /// Finishes the update and returns its decision.
    pub(super) fn finish(self, reply: Option<Reply>) -> Decision {
        Decision { reply, ..self.decision }
    }

    pub(super) fn arm(&mut self, timer: ConsumerTimer, ms: i32) {
        let timer = Timer::Consumer(self.id.clone(), timer);
        self.decision.timers.push(TimerChange::Arm(timer, self.context.after_ms(ms)));
    }

    pub(super) fn cancel(&mut self, timer: ConsumerTimer) {
        self.decision.timers.push(TimerChange::Cancel(Timer::Consumer(self.id.clone(), timer)));
    }

    /// Cancels all timers of a member.
    pub(super) fn cancel_all(&mut self, id: &MemberId) {
        let timers =
            [ConsumerTimer::Session, ConsumerTimer::Rebalance, ConsumerTimer::Join, ConsumerTimer::Sync];
        for timer in timers {
            self.cancel(timer(id.clone()));
        }
        self.transient_state.mark_rejoined(&self.id, id);
    }

    /// Returns a member's current state, or the default state if it is new.
    pub(super) fn member(&self, id: &str) -> Arc<Member> {
        self.group.members.get(id).cloned().unwrap_or_default()
    }

    /// Writes a member's metadata if it changed. Returns whether its subscribed topic names changed.
    pub(super) fn update_member(&mut self, id: &MemberId, before: &Member, metadata: MemberMetadata) -> bool {
        let metadata = normalize(metadata);
        if metadata == *before.metadata {
            return false;
        }
        self.write(records::member_metadata(&self.id, id, Some(&metadata)));
        metadata.subscribed_topic_names != before.metadata.subscribed_topic_names
    }

    /// Bumps the group epoch if `force` is set, or if a metadata refresh is due and the subscribed topics
    /// changed.
    pub(super) fn maybe_bump_epoch(&mut self, force: bool) {
        if force || self.transient_state.needs_refresh(&self.id, self.group.epoch) {
            self.refresh_metadata(force);
            if self.group.has_partition_metadata {
                self.write(records::partition_metadata_tombstone(&self.id));
            }
        }
    }

    /// Recomputes the metadata hash, and bumps the group epoch if it changed or `force` is set.
    pub(super) fn refresh_metadata(&mut self, force: bool) {
        let hash = self.group.metadata_hash(&self.context.coordinator.image);
        if force || hash != self.group.metadata_hash {
            self.write(records::epoch(&self.id, self.group.epoch + 1, hash));
        }
        self.transient_state.mark_refreshed(&self.id, self.group.epoch);
    }

    /// Computes a new target assignment if the group epoch is ahead of the assignment epoch and the assignment
    /// interval has passed. `requester` is the member whose request is being handled.
    pub(super) fn maybe_update_target_assignment(&mut self, requester: &MemberId) {
        if self.group.assignment_epoch >= self.group.epoch || !self.may_assign() {
            return;
        }

        let coordinator_context = self.context.coordinator;
        let default = || default_assignor(&coordinator_context.config.group_consumer_assignors);
        let assignor = self.group.assignor(Some(requester)).unwrap_or_else(default);
        let is_new = |id: &str| !self.before.members.contains_key(id);
        for (member, target) in
            self.group.compute_target_assignment(&coordinator_context.image, assignor, is_new)
        {
            // Compare with the group before the update, so that a replaced static member's target is written
            // again.
            if self.before.targets.get(&member).is_none_or(|before| sorted(before) != sorted(&target)) {
                self.write(records::target(&self.id, &member, Some(&target)));
            }
        }

        let now_ms = self.context.now.wall.0;
        self.write(records::assignment(&self.id, Some((self.group.epoch, now_ms))));
    }

    fn may_assign(&self) -> bool {
        let interval_ms = Settings::of(self.context, &self.id).assignment_interval_ms;
        crate::share_streams_common::may_assign(self.context, self.group.assignment_time_ms, interval_ms)
    }

    /// Reconciles a member one step towards its target assignment. `owned` holds the partitions that the member's
    /// request reports, and is `None` if the request omits them. With `has_new_subscription`, even a member at the
    /// assignment epoch is checked, because it must revoke the topics that it no longer subscribes to.
    pub(super) fn reconcile(
        &mut self,
        id: &MemberId,
        has_new_subscription: bool,
        owned: Option<&[TopicPartitions]>,
    ) -> Result<(), Refusal> {
        let member = self.member(id);
        let epoch = self.group.assignment_epoch;
        if !has_new_subscription && member.is_reconciled_to(epoch) {
            return Ok(());
        }

        let target = self.group.targets.get(id).map(|target| sorted(target)).unwrap_or_default();
        let image = &self.context.coordinator.image;
        let is_subscribed = |topic| {
            image
                .topic_by_id(TopicId(topic))
                .is_some_and(|topic| self.group.subscribes_to(&member, &topic.name))
        };

        // `taken` holds the partitions of the target that other members still own. `next_state` returns `None` if the
        // member's stored state is unknown, unless the request reports that the member owns nothing.
        let taken = self.owned_by_others(id, &target);
        let step = Reconciliation { target: &target, epoch, owned, has_new_subscription };
        let Some(next) = step
            .next_state(&member, is_subscribed, |partition_id| taken.binary_search(&partition_id).is_ok())
        else {
            let message = "The consumer group member is in a unknown state. The member must abandon all its partitions \
                and rejoin.";
            return Err(Refusal::new(ErrorCode::FENCED_MEMBER_EPOCH, message));
        };

        if next != *member {
            debug_assert!(
                next.assigned.iter().all(|entry| find(&member.assigned, entry.partition_id).is_some()
                    || taken.binary_search(&entry.partition_id).is_err()),
                "a member gets no partition that another member owns"
            );
            self.write(records::current(&self.id, id, Some(&next)));
            self.update_rebalance_timeout(id, &next);
        }
        Ok(())
    }

    /// Returns the partitions of `target` that other members own or are still revoking, sorted.
    pub(super) fn owned_by_others(&self, id: &MemberId, target: &[PartitionId]) -> Vec<PartitionId> {
        let others = self.group.members.iter().filter(|(other, _)| *other != id);
        let owned = others.flat_map(|(_, member)| member.owned_partitions()).map(|owned| owned.partition_id);
        let mut taken: Vec<_> =
            owned.filter(|partition_id| target.binary_search(partition_id).is_ok()).collect();
        taken.sort_unstable();
        taken
    }

    /// Starts the rebalance timeout if the member must revoke partitions, and otherwise cancels it. Classic
    /// members use the join and sync timers instead.
    fn update_rebalance_timeout(&mut self, id: &MemberId, member: &Member) {
        let timer = ConsumerTimer::Rebalance(id.clone());
        match member.state {
            _ if member.is_classic() => {}
            MemberState::Unrevoked => self.arm(timer, member.metadata.rebalance_timeout_ms),
            _ => self.cancel(timer),
        }
    }
}

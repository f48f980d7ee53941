//! ConsumerGroupHeartbeat: a member joins, stays or leaves.

use std::sync::Arc;

use base::error_code::ErrorCode;
use protocol::messages::consumer_group_heartbeat_request::{ConsumerGroupHeartbeatRequest, TopicPartitions};
use protocol::messages::consumer_group_heartbeat_response::{Assignment, ConsumerGroupHeartbeatResponse};

use super::group::ConsumerGroup;
use super::member::{LEAVE_EPOCH, Member, MemberMetadata, STATIC_LEAVE_EPOCH, find};
use super::regex_subscription::RegexChange;
use super::settings::Settings;
use super::transient_state::TransientState;
use super::update::GroupUpdate;
use super::{ConsumerTimer, Refusal, is_enabled, migration, partitions, records};
use crate::MemberId;
use crate::assign::Assignor;
use crate::classic::ClassicGroups;
use crate::coordinator::{Context, Decision};
use crate::request::{Client, CoordinatorContext, Reply};
use crate::share_streams_common::is_blank;

/// The first version in which the client generates its member id (KIP-1082).
const CLIENT_MEMBER_ID_FROM: i16 = 1;

/// Handles a ConsumerGroupHeartbeat.
pub(crate) fn heartbeat(
    classic: &mut ClassicGroups,
    transient_state: &mut TransientState,
    context: &Context<'_>,
    request: ConsumerGroupHeartbeatRequest,
) -> Decision {
    let decided = match request.member_epoch {
        LEAVE_EPOCH | STATIC_LEAVE_EPOCH => leave(classic, transient_state, context, &request),
        _ => join_or_heartbeat(classic, transient_state, context, &request),
    };
    decided.unwrap_or_else(|refusal| Decision::reply(refused(refusal)))
}

/// Builds the error response for a rejected heartbeat.
pub(crate) fn refused(Refusal { code, message }: Refusal) -> Reply {
    Reply::ConsumerGroupHeartbeat(ConsumerGroupHeartbeatResponse {
        error_code: code,
        error_message: message,
        ..ConsumerGroupHeartbeatResponse::default()
    })
}

/// Runs the checks that need no group state.
pub(crate) fn check(
    request: &ConsumerGroupHeartbeatRequest,
    client: &Client,
    coordinator_context: &CoordinatorContext,
) -> Result<(), Refusal> {
    if !is_enabled(coordinator_context) {
        return Err(Refusal { code: ErrorCode::UNSUPPORTED_VERSION, message: None });
    }

    let require = |is_met: bool, message: &str| {
        if is_met { Ok(()) } else { Err(Refusal::new(ErrorCode::INVALID_REQUEST, message)) }
    };

    // Before the version in which clients generate their ids, a joining member sends no id and gets one from the
    // coordinator.
    let epoch = request.member_epoch;
    let needs_id = client.api_version >= CLIENT_MEMBER_ID_FROM || epoch > 0 || epoch == LEAVE_EPOCH;
    require(!needs_id || !is_blank(&request.member_id), "MemberId can't be empty.")?;
    require(!is_blank(&request.group_id), "GroupId can't be empty.")?;
    require(!request.instance_id.as_deref().is_some_and(is_blank), "InstanceId can't be empty.")?;
    require(!request.rack_id.as_deref().is_some_and(is_blank), "RackId can't be empty.")?;

    // Epoch 0 means that the member joins or rejoins. A timeout of -1 means that the request omits it.
    if epoch == 0 {
        require(request.rebalance_timeout_ms != -1, "RebalanceTimeoutMs must be provided in first request.")?;
        let has_nothing = request.topic_partitions.as_ref().is_some_and(Vec::is_empty);
        require(has_nothing, "TopicPartitions must be empty when (re-)joining.")?;
        require(
            request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some(),
            "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when (re-)joining.",
        )?;
    }

    require(epoch != STATIC_LEAVE_EPOCH || request.instance_id.is_some(), "InstanceId can't be null.")?;
    require(epoch >= STATIC_LEAVE_EPOCH, "MemberEpoch is invalid.")?;

    let assignors = &coordinator_context.config.group_consumer_assignors;
    match &request.server_assignor {
        Some(name)
            if !assignors
                .iter()
                .filter_map(|configured| Assignor::of(configured))
                .any(|assignor| assignor.name() == name) =>
        {
            let supported = assignors.join(", ");
            let message =
                format!("ServerAssignor {name} is not supported. Supported assignors: {supported}.");
            Err(Refusal::new(ErrorCode::UNSUPPORTED_ASSIGNOR, message))
        }
        _ => Ok(()),
    }
}

fn not_found(message: String) -> Refusal {
    Refusal::new(ErrorCode::GROUP_ID_NOT_FOUND, message)
}

/// Handles a heartbeat with member epoch -1 (leave) or -2 (a static member leaves temporarily).
fn leave(
    classic: &mut ClassicGroups,
    transient_state: &mut TransientState,
    context: &Context<'_>,
    request: &ConsumerGroupHeartbeatRequest,
) -> Result<Decision, Refusal> {
    let id = request.group_id.as_str();
    let Some(mut update) = GroupUpdate::find(context, transient_state, id) else {
        let what = if context.groups.type_of(id).is_some() { "is not a consumer group" } else { "not found" };
        return Err(not_found(format!("Group {id} {what}.")));
    };

    let (member_id, _) = update.existing_member(&request.member_id, request.instance_id.as_deref())?;
    if request.member_epoch == STATIC_LEAVE_EPOCH {
        update.leave_temporarily(&member_id);
    } else {
        update.leave(classic, &[member_id]);
    }

    let response = ConsumerGroupHeartbeatResponse {
        member_id: Some(request.member_id.clone()),
        member_epoch: request.member_epoch,
        ..ConsumerGroupHeartbeatResponse::default()
    };
    Ok(update.finish(Some(Reply::ConsumerGroupHeartbeat(response))))
}

/// Handles a joining or regular heartbeat. A joining heartbeat may create the group, or upgrade a classic group.
fn join_or_heartbeat(
    classic: &mut ClassicGroups,
    transient_state: &mut TransientState,
    context: &Context<'_>,
    request: &ConsumerGroupHeartbeatRequest,
) -> Result<Decision, Refusal> {
    let joins = request.member_epoch == 0;
    let name = request.group_id.as_str();
    if let Some(mut update) = GroupUpdate::find(context, transient_state, name) {
        let response = update.heartbeat(request)?;
        return Ok(update.finish(Some(Reply::ConsumerGroupHeartbeat(response))));
    }

    let is_classic = context.groups.classic.contains_key(name);

    // `records` are those that convert a classic group. A new group has none.
    let (group, records) = match is_classic {
        true if joins => migration::upgrade(classic, context, name)?,
        _ if context.groups.type_of(name).is_some() => {
            return Err(not_found(format!("Group {name} is not a consumer group.")));
        }
        _ if joins => (ConsumerGroup::default(), Vec::new()),
        _ => return Err(not_found(format!("Consumer group {name} not found."))),
    };

    let mut update = GroupUpdate::new(context, transient_state, name.into(), group);
    update.decision.records = records;
    let response = update.heartbeat(request)?;

    // The classic group is released only after the heartbeat has succeeded, so a rejected heartbeat leaves it intact.
    // Releasing cancels its timers, and fails its pending JoinGroup and SyncGroup requests so that those members
    // rejoin. The converted members then need session timers in the consumer group.
    if is_classic {
        classic.release(context, name, ErrorCode::REBALANCE_IN_PROGRESS, &mut update.decision);
        update.start_classic_session_timers();
    }
    Ok(update.finish(Some(Reply::ConsumerGroupHeartbeat(response))))
}

impl GroupUpdate<'_> {
    /// Updates the member's metadata, the group epoch and the target assignment, in that order, and then reconciles
    /// the member one step.
    fn heartbeat(
        &mut self,
        request: &ConsumerGroupHeartbeatRequest,
    ) -> Result<ConsumerGroupHeartbeatResponse, Refusal> {
        self.check_size(&request.member_id)?;
        let id = self.resolve_member(request)?;
        let before = self.member(&id);

        let has_new_names =
            self.update_member(&id, &before, updated_metadata(&before, request, self.context));
        let expression = self.update_regex(&id, &before)?;
        // An unresolved regular expression does not bump the group epoch yet. Resolving it does.
        self.maybe_bump_epoch(has_new_names || expression == RegexChange::Resolved);
        self.maybe_update_target_assignment(&id);

        // Any change of the expression counts here, even an unresolved one, because the member must revoke the topics
        // that only its old expression matched.
        let owned = request.topic_partitions.as_deref();
        self.reconcile(&id, has_new_names || expression != RegexChange::Unchanged, owned)?;
        let settings = Settings::of(self.context, &self.id);
        self.arm(ConsumerTimer::Session(id.clone()), settings.session_timeout_ms);

        let member = self.member(&id);

        // A full request sets all the fields that a heartbeat may omit, where -1 is an omitted timeout. The assignment
        // is sent in response to a full request or a join (epoch 0), and whenever it has changed.
        let is_full = request.rebalance_timeout_ms != -1
            && (request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some())
            && owned.is_some();
        let sends_assignment = request.member_epoch == 0 || is_full || member.assigned != before.assigned;
        let assignment = || Assignment { topic_partitions: partitions::to_response(&member.assigned) };
        Ok(ConsumerGroupHeartbeatResponse {
            member_id: Some(id.to_string()),
            member_epoch: member.epoch,
            heartbeat_interval_ms: settings.heartbeat_interval_ms,
            assignment: sends_assignment.then(assignment),
            ..ConsumerGroupHeartbeatResponse::default()
        })
    }

    /// Rejects a new member if the group has reached `group.consumer.max.size`.
    pub(super) fn check_size(&self, member_id: &str) -> Result<(), Refusal> {
        let max = self.context.coordinator.config.group_consumer_max_size;
        if self.group.members.len() < usize::try_from(max).unwrap_or(0)
            || self.group.members.contains_key(member_id)
        {
            return Ok(());
        }
        let message = format!("The consumer group has reached its maximum capacity of {max} members.");
        Err(Refusal::new(ErrorCode::GROUP_MAX_SIZE_REACHED, message))
    }

    /// Validates the sender and returns its member id. The sender is a new member, an existing member, or a restarted
    /// static member, which replaces its predecessor.
    fn resolve_member(&mut self, request: &ConsumerGroupHeartbeatRequest) -> Result<MemberId, Refusal> {
        let instance_id = request.instance_id.as_deref();
        if request.member_epoch != 0 {
            let (id, member) = self.existing_member(&request.member_id, instance_id)?;
            check_epoch(&member, request.member_epoch, request.topic_partitions.as_deref())?;
            return Ok(id);
        }

        let id: MemberId = match request.member_id.as_str() {
            "" => self.context.client.fresh_id.to_string().into(),
            id => id.into(),
        };

        // A static member takes over its instance id only from a predecessor that has left or that uses the classic
        // protocol.
        let Some(instance_id) = instance_id else { return Ok(id) };
        let Some((old_id, old)) = self.group.static_member(instance_id) else { return Ok(id) };
        let (old_id, old) = (old_id.clone(), old.clone());
        if !old.is_classic() && old.epoch != STATIC_LEAVE_EPOCH {
            let message = format!(
                "Static member {id} with instance id {instance_id} cannot join the group because the instance id is owned \
                 by {old_id} member."
            );
            return Err(Refusal::new(ErrorCode::UNRELEASED_INSTANCE_ID, message));
        }
        self.replace_static_member(&old_id, &old, &id);
        Ok(id)
    }

    /// Looks up a member by id or, if given, by instance id. The instance must then belong to that member id.
    pub(super) fn existing_member(
        &self,
        id: &str,
        instance_id: Option<&str>,
    ) -> Result<(MemberId, Arc<Member>), Refusal> {
        let unknown = |message| Refusal::new(ErrorCode::UNKNOWN_MEMBER_ID, message);
        let found = match instance_id {
            None => self
                .group
                .members
                .get_key_value(id)
                .ok_or_else(|| unknown(format!("Member {id} is not a member of group {}.", self.id)))?,
            Some(instance_id) => self
                .group
                .static_member(instance_id)
                .ok_or_else(|| unknown(format!("Instance id {instance_id} is unknown.")))?,
        };

        if let Some(instance_id) = instance_id
            && **found.0 != *id
        {
            let by = found.0;
            let message =
                format!("Static member {id} with instance id {instance_id} was fenced by member {by}.");
            return Err(Refusal::new(ErrorCode::FENCED_INSTANCE_ID, message));
        }
        Ok((found.0.clone(), found.1.clone()))
    }

    /// Replaces a static member with its new member id, which inherits its metadata and both assignments.
    pub(super) fn replace_static_member(&mut self, old_id: &MemberId, old: &Member, id: &MemberId) {
        let target = self.group.targets.get(old_id).cloned().unwrap_or_default();
        for record in records::member_tombstones(&self.id, old_id) {
            self.write(record);
        }
        self.cancel_all(old_id);

        let member = Member { epoch: 0, previous_epoch: 0, ..old.clone() };
        self.write(records::member_metadata(&self.id, id, Some(&member.metadata)));
        self.write(records::target(&self.id, id, Some(&target)));
        self.write(records::current(&self.id, id, Some(&member)));
    }
}

/// Checks a heartbeat's member epoch. The previous epoch is accepted, as after a lost response, if the member
/// owns only partitions that are still assigned to it.
fn check_epoch(member: &Member, epoch: i32, owned: Option<&[TopicPartitions]>) -> Result<(), Refusal> {
    let is_assigned = |topic: &TopicPartitions| {
        let mut partition_ids = topic.partitions.iter().map(|partition| (topic.topic_id, *partition));
        partition_ids.all(|partition_id| find(&member.assigned, partition_id).is_some())
    };
    let comparison = match epoch.cmp(&member.epoch) {
        std::cmp::Ordering::Equal => return Ok(()),
        std::cmp::Ordering::Greater => "greater",
        std::cmp::Ordering::Less
            if epoch == member.previous_epoch && owned.is_some_and(|owned| owned.iter().all(is_assigned)) =>
        {
            return Ok(());
        }
        std::cmp::Ordering::Less => "smaller",
    };
    let message = format!(
        "The consumer group member has a {comparison} member epoch ({epoch}) than the one known by the group coordinator ({}). \
         The member must abandon all its partitions and rejoin.",
        member.epoch
    );
    Err(Refusal::new(ErrorCode::FENCED_MEMBER_EPOCH, message))
}

/// Returns the member's metadata after a heartbeat. Fields that the heartbeat omits are unchanged.
fn updated_metadata(
    before: &Member,
    request: &ConsumerGroupHeartbeatRequest,
    context: &Context<'_>,
) -> MemberMetadata {
    let before = before.metadata.as_ref();
    let request = request.clone();
    MemberMetadata {
        instance_id: request.instance_id.or_else(|| before.instance_id.clone()),
        rack_id: request.rack_id.or_else(|| before.rack_id.clone()),
        client_id: context.client.id.clone(),
        client_host: context.client.host.to_string(),
        subscribed_topic_names: request
            .subscribed_topic_names
            .unwrap_or_else(|| before.subscribed_topic_names.clone()),
        subscribed_topic_regex: request
            .subscribed_topic_regex
            .or_else(|| before.subscribed_topic_regex.clone()),
        rebalance_timeout_ms: match request.rebalance_timeout_ms {
            -1 => before.rebalance_timeout_ms,
            ms => ms,
        },
        server_assignor: request.server_assignor.or_else(|| before.server_assignor.clone()),
        classic_member_metadata: None,
        ..MemberMetadata::default()
    }
}

#[cfg(test)]
mod tests {
    use base::uuid::Uuid;

    use super::super::partitions::OwnedPartition;
    use super::*;

    #[test]
    fn a_heartbeat_needs_the_current_or_previous_member_epoch() {
        let entry = OwnedPartition { partition_id: (Uuid::ZERO, 0), assignment_epoch: 4 };
        let member = Member { epoch: 5, previous_epoch: 4, assigned: [entry].into(), ..Member::default() };
        let check = |epoch: i32, owned: Option<&[i32]>, expect: bool| {
            let owned = owned.map(|partitions| {
                [TopicPartitions { topic_id: Uuid::ZERO, partitions: partitions.to_vec() }]
            });
            let found = check_epoch(&member, epoch, owned.as_ref().map(|owned| &owned[..]));
            assert_eq!(found.is_ok(), expect, "epoch {epoch} with {owned:?}");
        };
        check(5, None, true);
        check(5, Some(&[0, 1]), true);
        check(4, Some(&[0]), true);
        check(4, Some(&[0, 1]), false);
        check(4, None, false);
        check(3, Some(&[0]), false);
        check(6, Some(&[0]), false);
    }
}

//! Members of a consumer group that use the classic protocol, during an online migration.
//!
//! | Request    | Meaning in a consumer group                                          |
//! |------------|----------------------------------------------------------------------|
//! | JoinGroup  | A full heartbeat. The generation in the response is the member epoch |
//! | SyncGroup  | Returns the member's current assignment                              |
//! | Heartbeat  | Returns REBALANCE_IN_PROGRESS if the member has to reconcile         |
//! | LeaveGroup | Removes the member                                                   |

use base::error_code::ErrorCode;
use bytes::Bytes;
use machine::Ticket;
use protocol::messages::consumer_protocol_subscription::ConsumerProtocolSubscription;
use protocol::messages::heartbeat_request::HeartbeatRequest;
use protocol::messages::join_group_request::JoinGroupRequest;
use protocol::messages::join_group_response::JoinGroupResponse;
use protocol::messages::leave_group_request::{LeaveGroupRequest, MemberIdentity};
use protocol::messages::leave_group_response::MemberResponse;
use protocol::messages::sync_group_request::SyncGroupRequest;
use protocol::messages::sync_group_response::SyncGroupResponse;

use super::member::{Member, MemberMetadata, MemberState, find};
use super::partitions::sorted;
use super::regex_subscription::RegexChange;
use super::transient_state::TransientState;
use super::update::GroupUpdate;
use super::{ConsumerTimer, embedded_protocol, migration};
use crate::MemberId;
use crate::classic::{ClassicGroups, heartbeat_response, join_error, leave_response, sync_error};
use crate::coordinator::{Context, Decision};
use crate::request::{Client, Reply};

/// The only protocol type that a consumer group accepts.
const CONSUMER: &str = "consumer";
/// The first JoinGroup version whose clients retry after MEMBER_ID_REQUIRED (KIP-394).
const MEMBER_ID_REQUIRED_FROM: i16 = 4;

/// Handles a JoinGroup for a group that is not classic.
pub(crate) fn join(
    classic: &mut ClassicGroups,
    transient_state: &mut TransientState,
    context: &Context<'_>,
    ticket: Ticket,
    request: JoinGroupRequest,
) -> Decision {
    let Some(mut update) = GroupUpdate::find(context, transient_state, &request.group_id)
        .filter(|update| !update.group.members.is_empty())
    else {
        return join_empty(classic, context, ticket, request);
    };
    match update.join(classic, &request) {
        Ok(response) => update.finish(Some(Reply::JoinGroup(response))),
        Err(JoinRefusal { code, member_id }) => {
            Decision::reply(join_error(context.client.api_version, &member_id, code))
        }
    }
}

/// Replaces an empty consumer or streams group with a classic group. Any other group rejects the JoinGroup.
fn join_empty(
    classic: &mut ClassicGroups,
    context: &Context<'_>,
    ticket: Ticket,
    request: JoinGroupRequest,
) -> Decision {
    let (mut groups, id) = (context.groups.clone(), request.group_id.as_str());
    let consumer = groups.consumer.remove(id).map(|group| group.delete(id));
    let Some(Ok(tombstones)) = consumer.or_else(|| groups.streams.remove(id).map(|group| group.delete(id)))
    else {
        return Decision::reply(join_error(
            context.client.api_version,
            "",
            ErrorCode::INCONSISTENT_GROUP_PROTOCOL,
        ));
    };

    let mut decision = classic.join(&Context { groups: &groups, ..*context }, ticket, request);
    // A JoinGroup with an unknown member id creates no group, so the old group stays.
    if !decision.records.is_empty() {
        decision.records.splice(..0, tombstones);
    }
    decision
}

/// Handles a SyncGroup.
pub(crate) fn sync(
    transient_state: &mut TransientState,
    context: &Context<'_>,
    request: SyncGroupRequest,
) -> Decision {
    let Some(mut update) = GroupUpdate::find(context, transient_state, &request.group_id) else {
        return Decision::reply(sync_error(ErrorCode::UNKNOWN_MEMBER_ID));
    };
    match update.sync(&request) {
        Ok(assignment) => update.finish(Some(Reply::SyncGroup(SyncGroupResponse {
            protocol_type: request.protocol_type,
            protocol_name: request.protocol_name,
            assignment,
            ..SyncGroupResponse::default()
        }))),
        Err(code) => update.finish(Some(sync_error(code))),
    }
}

/// Handles a Heartbeat.
pub(crate) fn heartbeat(
    transient_state: &mut TransientState,
    context: &Context<'_>,
    request: HeartbeatRequest,
) -> Decision {
    let Some(mut update) = GroupUpdate::find(context, transient_state, &request.group_id) else {
        return Decision::reply(heartbeat_response(ErrorCode::UNKNOWN_MEMBER_ID));
    };
    let code = update.classic_heartbeat(&request).err().unwrap_or(ErrorCode::NONE);
    update.finish(Some(heartbeat_response(code)))
}

/// Handles a LeaveGroup.
pub(crate) fn leave(
    classic: &mut ClassicGroups,
    transient_state: &mut TransientState,
    context: &Context<'_>,
    request: LeaveGroupRequest,
) -> Decision {
    let Some(mut update) = GroupUpdate::find(context, transient_state, &request.group_id) else {
        return classic.leave(context, request);
    };
    let mut leaving = Vec::new();
    let mut responses = Vec::with_capacity(request.members.len());
    for MemberIdentity { member_id, group_instance_id, .. } in request.members {
        let error_code = match update.resolve_leaving(&member_id, group_instance_id.as_deref()) {
            Ok(id) => {
                if !leaving.contains(&id) {
                    leaving.push(id);
                }
                ErrorCode::NONE
            }
            Err(code) => code,
        };
        responses.push(MemberResponse { member_id, group_instance_id, error_code });
    }

    update.leave(classic, &leaving);
    update.finish(Some(leave_response(context.client.api_version, responses)))
}

/// The error of a JoinGroup, with the member id that its response carries.
struct JoinRefusal {
    code: ErrorCode,
    member_id: String,
}

impl From<ErrorCode> for JoinRefusal {
    fn from(code: ErrorCode) -> Self {
        Self { code, member_id: String::new() }
    }
}

/// Returns a classic member's metadata after its JoinGroup, which embeds `subscription`.
fn joined_metadata(
    before: &Member,
    client: &Client,
    request: &JoinGroupRequest,
    subscription: ConsumerProtocolSubscription,
) -> MemberMetadata {
    MemberMetadata {
        instance_id: request.group_instance_id.clone().or_else(|| before.metadata.instance_id.clone()),
        rack_id: subscription
            .rack_id
            .filter(|rack| !rack.is_empty())
            .or_else(|| before.metadata.rack_id.clone()),
        client_id: client.id.clone(),
        client_host: client.host.to_string(),
        subscribed_topic_names: subscription.topics,
        subscribed_topic_regex: Some(String::new()),
        rebalance_timeout_ms: match request.rebalance_timeout_ms {
            -1 => before.metadata.rebalance_timeout_ms,
            ms => ms,
        },
        server_assignor: before.metadata.server_assignor.clone(),
        classic_member_metadata: Some(migration::classic_metadata(
            request.session_timeout_ms,
            &request.protocols,
        )),
        ..MemberMetadata::default()
    }
}

impl GroupUpdate<'_> {
    /// Handles a classic member's JoinGroup like a full heartbeat of the consumer protocol. `classic` receives the
    /// group if this join downgrades it.
    fn join(
        &mut self,
        classic: &mut ClassicGroups,
        request: &JoinGroupRequest,
    ) -> Result<JoinGroupResponse, JoinRefusal> {
        let client = self.context.client;
        let is_unknown = request.member_id.is_empty();
        let id: MemberId =
            if is_unknown { client.fresh_id.to_string().into() } else { request.member_id.as_str().into() };

        self.check_size(&id).map_err(|refusal| refusal.code)?;
        if !self.supports(request) {
            return Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL.into());
        }

        // A new dynamic member must first learn its member id and join again with it (KIP-394), so that a client that
        // retries its JoinGroup does not leave unused members behind.
        let instance_id = request.group_instance_id.as_deref();
        if is_unknown && instance_id.is_none() && client.api_version >= MEMBER_ID_REQUIRED_FROM {
            return Err(JoinRefusal { code: ErrorCode::MEMBER_ID_REQUIRED, member_id: id.to_string() });
        }

        // A static member that sends no member id has restarted, and replaces the member with its instance id. One
        // that sends a member id must be an existing member.
        let replaced = instance_id.and_then(|instance_id| self.group.static_member(instance_id));
        let replaced = replaced.map(|(id, member)| (id.clone(), member.clone()));
        match &replaced {
            Some((old_id, old)) if is_unknown => self.replace_static_member(old_id, old, &id),
            _ if !is_unknown && instance_id.is_some() => {
                self.existing_member(&id, instance_id).map_err(|refusal| refusal.code)?;
            }
            _ => {}
        }

        // Downgrade if the last member on the consumer protocol is static and rejoins with the classic
        // protocol.
        let downgrades = replaced.is_some_and(|(old_id, old)| {
            let others = self.before.members.iter().filter(|(id, _)| **id != old_id);
            !old.is_classic()
                && others.into_iter().all(|(_, member)| member.is_classic())
                && self.may_downgrade(self.before.members.len())
        });

        let before = self.member(&id);

        // The subscription is embedded in the metadata of the first protocol. `supports` has ensured that there is
        // one.
        let embedded = &request.protocols[0].metadata;
        let subscription =
            embedded_protocol::subscription(embedded).ok_or(ErrorCode::UNKNOWN_SERVER_ERROR)?;
        let owned =
            subscription.owned_partitions.iter().map(|topic| (topic.topic.as_str(), &topic.partitions[..]));
        let owned =
            migration::owned(embedded_protocol::partition_ids(owned, &self.context.coordinator.image));

        // `joined_metadata` clears the member's regular expression, because the classic protocol has none. So
        // `update_regex` reports a change if the member had one, as on the consumer protocol.
        let metadata = joined_metadata(&before, client, request, subscription);
        let has_new_names = self.update_member(&id, &before, metadata);
        let expression = self.update_regex(&id, &before).map_err(|refusal| refusal.code)?;
        let has_new_subscription = has_new_names || expression != RegexChange::Unchanged;
        self.maybe_bump_epoch(has_new_subscription);

        // A downgrade computes no target assignment. If one is due, the classic group rebalances instead, so the
        // member is not reconciled to the outdated target either.
        let must_rebalance = self.group.assignment_epoch < self.group.epoch;
        if !downgrades {
            self.maybe_update_target_assignment(&id);
        }
        if !downgrades || !must_rebalance {
            let reconciled = self.reconcile(&id, has_new_subscription, Some(&owned));
            reconciled.map_err(|refusal| refusal.code)?;
        }

        let member = self.member(&id);
        if downgrades {
            // The empty list means that no member leaves in this downgrade.
            self.downgrade(classic, &[], must_rebalance);
        } else {
            // The member has rejoined, which cancels its join timeout. It must now send SyncGroup within its rebalance
            // timeout.
            self.mark_rejoined(&id);
            self.arm(ConsumerTimer::Session(id.clone()), request.session_timeout_ms);
            self.arm(ConsumerTimer::Sync(id.clone()), request.rebalance_timeout_ms);
        }
        Ok(JoinGroupResponse {
            generation_id: member.epoch,
            protocol_type: Some(CONSUMER.to_owned()),
            protocol_name: Some(request.protocols[0].name.clone()),
            member_id: id.to_string(),
            ..JoinGroupResponse::default()
        })
    }

    /// Whether the request is a consumer's, and all classic members support one of its protocols.
    fn supports(&self, request: &JoinGroupRequest) -> bool {
        let all_support = |name: &str| {
            let members = self.group.members.values();
            let mut classic = members.filter_map(|member| member.metadata.classic_member_metadata.as_ref());
            classic.all(|member| member.supported_protocols.iter().any(|protocol| protocol.name == name))
        };
        request.protocol_type == CONSUMER
            && request.protocols.iter().any(|protocol| all_support(&protocol.name))
    }

    /// Looks up a classic member, and checks the request's generation against its member epoch.
    fn classic_member(
        &self,
        id: &str,
        instance_id: Option<&str>,
        generation: i32,
    ) -> Result<(MemberId, std::sync::Arc<Member>), ErrorCode> {
        let (id, member) = self.existing_member(id, instance_id).map_err(|refusal| refusal.code)?;
        match &member.metadata.classic_member_metadata {
            None => Err(ErrorCode::UNKNOWN_MEMBER_ID),
            Some(_) if member.epoch != generation => Err(ErrorCode::ILLEGAL_GENERATION),
            Some(_) => Ok((id, member)),
        }
    }

    fn sync(&mut self, request: &SyncGroupRequest) -> Result<Bytes, ErrorCode> {
        let instance_id = request.group_instance_id.as_deref();
        let (id, member) = self.classic_member(&request.member_id, instance_id, request.generation_id)?;
        let classic_metadata =
            member.metadata.classic_member_metadata.as_ref().ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
        let first = classic_metadata.supported_protocols.first().ok_or(ErrorCode::UNKNOWN_SERVER_ERROR)?;
        let is_other =
            |named: &Option<String>, expect: &str| named.as_deref().is_some_and(|named| named != expect);
        if is_other(&request.protocol_type, CONSUMER) || is_other(&request.protocol_name, &first.name) {
            return Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
        }

        // A member that is revoking partitions has already rejoined for the new assignment.
        if self.group.assignment_epoch > member.epoch && member.state != MemberState::Unrevoked {
            self.require_rejoin(&id, &member);
            return Err(ErrorCode::REBALANCE_IN_PROGRESS);
        }

        self.cancel(ConsumerTimer::Sync(id.clone()));
        self.arm(ConsumerTimer::Session(id), classic_metadata.session_timeout_ms);
        let partition_ids = member.assigned.iter().map(|entry| entry.partition_id);
        Ok(embedded_protocol::encode_assignment(
            partition_ids,
            &first.metadata,
            &self.context.coordinator.image,
        ))
    }

    fn classic_heartbeat(&mut self, request: &HeartbeatRequest) -> Result<(), ErrorCode> {
        let instance_id = request.group_instance_id.as_deref();
        let (id, member) = self.classic_member(&request.member_id, instance_id, request.generation_id)?;
        let classic_metadata =
            member.metadata.classic_member_metadata.as_ref().ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
        self.arm(ConsumerTimer::Session(id.clone()), classic_metadata.session_timeout_ms);

        let must_rejoin = match member.state {
            _ if member.epoch < self.group.assignment_epoch => true,
            MemberState::Unrevoked => true,
            MemberState::Unreleased => !self.has_unreleased_partitions(&id, &member),
            _ => false,
        };
        if !must_rejoin {
            return Ok(());
        }
        self.require_rejoin(&id, &member);
        Err(ErrorCode::REBALANCE_IN_PROGRESS)
    }

    /// Whether another member still owns a partition of this member's target assignment.
    fn has_unreleased_partitions(&self, id: &MemberId, member: &Member) -> bool {
        let target = self.group.targets.get(id).map(|target| sorted(target)).unwrap_or_default();
        self.owned_by_others(id, &target)
            .iter()
            .any(|partition_id| find(&member.assigned, *partition_id).is_none())
    }

    /// Starts the join timeout of a member that must rejoin. Repeated calls do not extend the timeout.
    fn require_rejoin(&mut self, id: &MemberId, member: &Member) {
        if self.transient_state.require_rejoin(&self.id, id) {
            self.arm(ConsumerTimer::Join(id.clone()), member.metadata.rebalance_timeout_ms);
        }
    }

    /// Cancels the join timeout of a member that has rejoined.
    fn mark_rejoined(&mut self, id: &MemberId) {
        self.transient_state.mark_rejoined(&self.id, id);
        self.cancel(ConsumerTimer::Join(id.clone()));
    }

    /// Resolves an entry of a LeaveGroup to a member id. The admin client may give only an instance id.
    fn resolve_leaving(&self, id: &str, instance_id: Option<&str>) -> Result<MemberId, ErrorCode> {
        if let (Some(instance_id), "") = (instance_id, id) {
            let found = self.group.static_member(instance_id);
            return found.map(|(id, _)| id.clone()).ok_or(ErrorCode::UNKNOWN_MEMBER_ID);
        }
        self.existing_member(id, instance_id).map(|(id, _)| id).map_err(|refusal| refusal.code)
    }
}

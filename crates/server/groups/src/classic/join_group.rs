//! JoinGroup: adds a member to a classic group, or rejoins it for the next generation.

use base::error_code::ErrorCode;
use base::uuid::Uuid;
use machine::Ticket;
use protocol::messages::join_group_request::JoinGroupRequest;
use protocol::messages::join_group_response::JoinGroupResponse;

use super::ClassicTimer;
use super::group::State;
use super::members::{Member, PendingRequest};
use super::requests::join_error;
use super::update::GroupUpdate;
use crate::MemberId;
use crate::request::{Client, Reply};

/// How long a new member may wait in the join phase. A new member cannot heartbeat before its first JoinGroup
/// response, so without this timeout a client that has gone would stay in the group.
const NEW_MEMBER_TIMEOUT_MS: i32 = 5 * 60 * 1000;
/// The first JoinGroup version whose clients retry after MEMBER_ID_REQUIRED (KIP-394).
const MEMBER_ID_REQUIRED_FROM: i16 = 4;
/// The first JoinGroup version with `SkipAssignment` (KIP-814).
const SKIP_ASSIGNMENT_FROM: i16 = 9;

impl GroupUpdate<'_> {
    /// Handles a JoinGroup. Returns `None` if the response is deferred to the end of the join phase.
    pub(super) fn join(&mut self, ticket: Ticket, request: &JoinGroupRequest) -> Option<Reply> {
        let id = request.member_id.as_str();
        if !self.has_room_for(id) {
            self.remove(id, ErrorCode::GROUP_MAX_SIZE_REACHED);
            return self.refuse_join("", ErrorCode::GROUP_MAX_SIZE_REACHED);
        }
        if !self.group.supports(&request.protocol_type, &request.protocols) {
            return self.refuse_join(id, ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
        }

        let instance = request.group_instance_id.as_deref();
        let is_pending = self.group.pending_members.contains(id);
        match instance {
            _ if id.is_empty() => self.join_new_member(ticket, request),
            // Static members are never pending. Apache Kafka treats this case as an internal error.
            Some(_) if is_pending => self.refuse_join("", ErrorCode::UNKNOWN_SERVER_ERROR),
            None if is_pending => {
                self.add(id.into(), ticket, request);
                None
            }
            _ => match self.group.member(id, instance).map(|member| member.id.clone()) {
                Ok(id) => self.rejoin(&id, ticket, request),
                Err(code) => self.refuse_join(id, code),
            },
        }
    }

    /// Whether `group.max.size` admits this member. `id` is empty for a new member.
    fn has_room_for(&self, id: &str) -> bool {
        let group = &*self.group;
        let max_size = usize::try_from(self.context.coordinator.config.group_max_size).unwrap_or(0);
        let member = group.members.get(id);
        match group.state {
            State::Empty => true,
            // The limit may have been lowered since the members joined: those that rejoin last are removed.
            State::Preparing { .. } => {
                member.is_some_and(Member::is_joining) || group.members.joining() < max_size
            }
            State::Completing { .. } | State::Stable { .. } => {
                member.is_some() || group.members.len() < max_size
            }
        }
    }

    /// Handles a JoinGroup without a member id, from a new member or from a static member that restarted.
    fn join_new_member(&mut self, ticket: Ticket, request: &JoinGroupRequest) -> Option<Reply> {
        let client = self.context.client;
        let instance = request.group_instance_id.as_deref();
        let id: MemberId = member_id(client, instance).into();
        let existing = instance.and_then(|instance| self.group.members.by_instance(instance));
        if let Some(old) = existing.map(|member| member.id.clone()) {
            return self.replace_static_member(&old, id, ticket, request);
        }

        if instance.is_none() && client.api_version >= MEMBER_ID_REQUIRED_FROM {
            self.group.pending_members.insert(id.clone());
            self.out.arm(ClassicTimer::Session(id.clone()), request.session_timeout_ms);
            return self.refuse_join(&id, ErrorCode::MEMBER_ID_REQUIRED);
        }

        self.add(id, ticket, request);
        None
    }

    /// Adds a new member, parks its JoinGroup, and starts or continues a rebalance.
    fn add(&mut self, id: MemberId, ticket: Ticket, request: &JoinGroupRequest) {
        let reason = request.reason.as_deref().unwrap_or("not provided");
        tracing::info!(group = %self.group.id, member = %id, reason, "a new member joins a classic group");

        let group = &mut *self.group;
        if let State::Preparing { initial_delay: Some(delay) } = &mut group.state {
            delay.has_new_member = true;
        }
        if group.members.is_empty() {
            group.protocol_type = Some(request.protocol_type.clone());
        }
        group.pending_members.remove(&id);
        group.leader.get_or_insert_with(|| id.clone());
        group.members.insert(Member::new(id.clone(), self.context.client, request));

        self.park(&id, ticket);
        self.out.arm(ClassicTimer::Session(id), NEW_MEMBER_TIMEOUT_MS);
        self.rebalance();
    }

    /// Handles the JoinGroup of an existing member, which rejoins for a rebalance, has changed its metadata,
    /// or missed the response.
    fn rejoin(&mut self, id: &MemberId, ticket: Ticket, request: &JoinGroupRequest) -> Option<Reply> {
        let group = &*self.group;
        let is_same = group.members.get(id).is_some_and(|member| member.protocols() == request.protocols);
        let is_leader = group.is_leader(id);

        let keeps_generation = match group.state {
            State::Empty | State::Preparing { .. } => false,
            State::Completing { .. } => is_same,
            // The leader rejoins to force a rebalance, for example after partitions were added.
            State::Stable { .. } => is_same && !is_leader,
        };
        if keeps_generation {
            let members = if is_leader { group.member_list() } else { Vec::new() };
            return Some(Reply::JoinGroup(JoinGroupResponse { members, ..group.join_response(id) }));
        }

        let reason = request.reason.as_deref().unwrap_or("not provided");
        tracing::info!(group = %group.id, member = %id, reason, "a member rejoins a classic group");
        self.group.members.update(id, request);
        self.park(id, ticket);
        self.rebalance();
        None
    }

    /// Handles a restarted static member: the member gets the new member id `id`, and `old_id` is fenced. Returns
    /// `None` if the group must rebalance, which defers the response until the join phase ends.
    fn replace_static_member(
        &mut self,
        old_id: &MemberId,
        id: MemberId,
        ticket: Ticket,
        request: &JoinGroupRequest,
    ) -> Option<Reply> {
        tracing::info!(group = %self.group.id, member = %id, old = %old_id, "a static member of a classic group restarted");

        let group = &mut *self.group;
        let old_leader = group.leader.clone();
        let mut new = Member::new(id.clone(), self.context.client, request);

        // Only a member that has yet to complete its first join phase counts as new.
        new.is_new = false;
        if let Some(old) = group.members.replace(old_id, new) {
            self.out.cancel(ClassicTimer::Session(old.id.clone()));
            self.out.arm(ClassicTimer::Session(id.clone()), old.session_timeout_ms);
            self.out.refuse_all(old, old_id, ErrorCode::FENCED_INSTANCE_ID);
        }
        if group.is_leader(old_id) {
            group.leader = Some(id.clone());
        }

        let keeps_generation = matches!(group.state, State::Stable { .. })
            && group.members.select_protocol() == group.protocol.as_deref();
        if !keeps_generation {
            self.park(&id, ticket);
            self.rebalance();
            return None;
        }

        // The group stays Stable, so only the new member id has to be stored.
        self.out.decision.records.push(group.record());
        let mut response = group.join_response(&id);
        if self.context.client.api_version >= SKIP_ASSIGNMENT_FROM {
            // The leader gets the member list as usual, but `skip_assignment` tells it to compute no assignment,
            // because a Stable group ignores the assignment in a SyncGroup.
            response.skip_assignment = group.is_leader(&id);
            response.members = if response.skip_assignment { group.member_list() } else { Vec::new() };
        } else {
            // Return the old leader id, so that a restarted leader does not compute an assignment.
            response.leader = old_leader.as_deref().unwrap_or_default().to_owned();
        }
        Some(Reply::JoinGroup(response))
    }

    /// Defers the response to a member's JoinGroup until the join phase ends.
    fn park(&mut self, id: &str, ticket: Ticket) {
        let api_version = self.context.client.api_version;
        self.group.members.park(id, PendingRequest::Join { ticket, api_version });
    }

    fn refuse_join(&self, member_id: &str, code: ErrorCode) -> Option<Reply> {
        Some(join_error(self.context.client.api_version, member_id, code))
    }
}

/// Returns a new member id: the instance id or client id, followed by a random UUID in Java's format.
fn member_id(client: &Client, instance_id: Option<&str>) -> String {
    format!("{}-{}", instance_id.unwrap_or(&client.id), hyphenated(client.fresh_id))
}

fn hyphenated(id: Uuid) -> String {
    let digits = format!("{:032x}", id.as_u128());
    let groups = [&digits[..8], &digits[8..12], &digits[12..16], &digits[16..20], &digits[20..]];
    groups.join("-")
}

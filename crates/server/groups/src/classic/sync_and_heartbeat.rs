//! SyncGroup and Heartbeat: members of a classic group fetch their assignment and keep their session alive.

use std::collections::BTreeMap;

use base::error_code::ErrorCode;
use bytes::Bytes;
use machine::Ticket;
use protocol::messages::heartbeat_request::HeartbeatRequest;
use protocol::messages::sync_group_request::{SyncGroupRequest, SyncGroupRequestAssignment};
use protocol::messages::sync_group_response::SyncGroupResponse;

use super::ClassicTimer;
use super::group::{ClassicGroup, State};
use super::members::PendingRequest;
use super::update::GroupUpdate;
use crate::request::Reply;

impl GroupUpdate<'_> {
    /// Handles a SyncGroup. Returns `None` if the response is deferred until the leader provides the
    /// assignment.
    pub(super) fn sync(
        &mut self,
        ticket: Ticket,
        request: &SyncGroupRequest,
    ) -> Result<Option<Reply>, ErrorCode> {
        let group = &mut *self.group;
        let id = group.member(&request.member_id, request.group_instance_id.as_deref())?.id.clone();
        if request.generation_id != group.generation {
            return Err(ErrorCode::ILLEGAL_GENERATION);
        }

        // The request may omit the protocol type and name. An omitted value does not count as different.
        if differ(&request.protocol_type, &group.protocol_type)
            || differ(&request.protocol_name, &group.protocol)
        {
            return Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
        }

        // `pending_sync` holds the members that have yet to send SyncGroup, and that the sync timer would remove. A
        // group is Stable as soon as its leader has synced, so other members can still be pending then.
        let (State::Completing { pending_sync } | State::Stable { pending_sync }) = &mut group.state else {
            return Err(ErrorCode::REBALANCE_IN_PROGRESS);
        };
        pending_sync.remove(&id);
        if pending_sync.is_empty() {
            self.out.cancel(ClassicTimer::Sync);
        }

        // A Stable group has its assignment already. Otherwise the request waits for the leader's SyncGroup.
        if matches!(group.state, State::Stable { .. }) {
            let assignment = group.members.get(&id).map(|member| member.assignment.clone());
            return Ok(Some(group.sync_response(assignment.unwrap_or_default())));
        }

        group.members.park(&id, PendingRequest::Sync { ticket });
        if group.is_leader(&id) {
            self.assign(&request.assignments);
        }
        Ok(None)
    }

    /// Persists the leader's assignment and moves to Stable. The SyncGroup responses are sent once the record
    /// is committed.
    fn assign(&mut self, assignments: &[SyncGroupRequestAssignment]) {
        let group = &mut *self.group;
        let given: BTreeMap<_, _> =
            assignments.iter().map(|given| (given.member_id.as_str(), &given.assignment)).collect();
        // Copy the assignments, so that they do not keep the request's read buffer alive.
        group.assign(|member| {
            given.get(&*member.id).map(|given| Bytes::copy_from_slice(given)).unwrap_or_default()
        });

        self.out.decision.records.push(group.record());
        if let State::Completing { pending_sync } = &mut group.state {
            group.state = State::Stable { pending_sync: std::mem::take(pending_sync) };
        }
        group.state_changed_at = Some(self.context.now.wall);

        let response = group.sync_response(Bytes::new());
        for (member, sync) in group.members.take_syncs() {
            self.out.reset_session_timeout(member);
            let mut response = response.clone();
            if let Reply::SyncGroup(response) = &mut response {
                response.assignment = member.assignment.clone();
            }
            self.out.respond(sync.ticket(), response);
        }
    }

    /// Handles a Heartbeat: resets the session timeout, and returns REBALANCE_IN_PROGRESS during the join
    /// phase.
    pub(super) fn heartbeat(&mut self, request: &HeartbeatRequest) -> Result<(), ErrorCode> {
        let member = self.group.member(&request.member_id, request.group_instance_id.as_deref())?;
        if request.generation_id != self.group.generation {
            return Err(ErrorCode::ILLEGAL_GENERATION);
        }
        self.out.reset_session_timeout(member);
        match self.group.state {
            State::Preparing { .. } => Err(ErrorCode::REBALANCE_IN_PROGRESS),
            _ => Ok(()),
        }
    }
}

impl ClassicGroup {
    /// Builds a successful SyncGroup response.
    fn sync_response(&self, assignment: Bytes) -> Reply {
        Reply::SyncGroup(SyncGroupResponse {
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol.clone(),
            assignment,
            ..SyncGroupResponse::default()
        })
    }
}

/// Whether both values are present and differ.
fn differ(requested: &Option<String>, current: &Option<String>) -> bool {
    matches!((requested, current), (Some(requested), Some(current)) if requested != current)
}

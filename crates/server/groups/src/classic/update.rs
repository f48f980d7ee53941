//! The context in which one request or timer changes a classic group, and collects its timers and responses.

use base::error_code::ErrorCode;
use machine::{Ticket, TimerChange};
use protocol::messages::join_group_response::{JoinGroupResponse, JoinGroupResponseMember};

use super::ClassicTimer;
use super::group::ClassicGroup;
use super::members::{Member, PendingRequest};
use crate::GroupId;
use crate::coordinator::{Context, Decision, Timer};
use crate::request::Reply;

/// One classic group, borrowed for the handling of one request or timer.
pub(super) struct GroupUpdate<'a> {
    pub(super) context: &'a Context<'a>,
    pub(super) group: &'a mut ClassicGroup,
    pub(super) out: GroupOutput<'a>,
}

/// Collects one group's timer changes and deferred responses in a decision.
pub(super) struct GroupOutput<'a> {
    context: &'a Context<'a>,
    id: GroupId,
    pub(super) decision: &'a mut Decision,
}

impl<'a> GroupUpdate<'a> {
    pub(super) fn new(
        context: &'a Context<'a>,
        group: &'a mut ClassicGroup,
        decision: &'a mut Decision,
    ) -> Self {
        let out = GroupOutput { context, id: group.id.clone(), decision };
        Self { context, group, out }
    }

    /// Removes a member, cancels its session timer, and fails its pending requests with `code`.
    pub(super) fn remove(&mut self, id: &str, code: ErrorCode) {
        self.out.cancel(ClassicTimer::Session(id.into()));
        if let Some(member) = self.group.remove(id) {
            self.out.refuse_all(member, "", code);
        }
    }
}

impl GroupOutput<'_> {
    /// Schedules the timer in `ms` milliseconds, replacing its previous deadline.
    pub(super) fn arm(&mut self, timer: ClassicTimer, ms: i32) {
        let timer = Timer::Classic(self.id.clone(), timer);
        self.decision.timers.push(TimerChange::Arm(timer, self.context.after_ms(ms)));
    }

    pub(super) fn cancel(&mut self, timer: ClassicTimer) {
        self.decision.timers.push(TimerChange::Cancel(Timer::Classic(self.id.clone(), timer)));
    }

    /// Restarts the member's session timeout.
    pub(super) fn reset_session_timeout(&mut self, member: &Member) {
        self.arm(ClassicTimer::Session(member.id.clone()), member.session_timeout_ms);
    }

    pub(super) fn respond(&mut self, ticket: Ticket, reply: Reply) {
        self.decision.answers.push((ticket, reply));
    }

    /// Fails all pending requests of a removed member. JoinGroup responses carry `member_id`.
    pub(super) fn refuse_all(&mut self, mut member: Member, member_id: &str, code: ErrorCode) {
        let requests = member.take_requests();
        self.decision.answers.extend(requests.map(|request| request.refuse(member_id, code)));
    }

    /// Fails one pending request.
    pub(super) fn refuse(&mut self, request: PendingRequest, member_id: &str, code: ErrorCode) {
        self.decision.answers.push(request.refuse(member_id, code));
    }
}

impl ClassicGroup {
    /// Builds a member's successful JoinGroup response, without the member list.
    pub(super) fn join_response(&self, id: &str) -> JoinGroupResponse {
        JoinGroupResponse {
            generation_id: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol.clone(),
            leader: self.leader.as_deref().unwrap_or_default().to_owned(),
            member_id: id.to_owned(),
            ..JoinGroupResponse::default()
        }
    }

    /// Returns the member list for the leader's JoinGroup response.
    pub(super) fn member_list(&self) -> Vec<JoinGroupResponseMember> {
        let protocol = self.protocol.as_deref().unwrap_or_default();
        let members = self.members.iter().map(|member| JoinGroupResponseMember {
            member_id: member.id.to_string(),
            group_instance_id: member.instance_id.as_deref().map(str::to_owned),
            metadata: member.metadata(protocol),
        });
        members.collect()
    }
}

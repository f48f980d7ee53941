//! A group's turn: something is decided about it, and what follows from that is written down here.

use base::error_code::ErrorCode;
use machine::{Ticket, TimerChange};
use protocol::messages::join_group_response::{JoinGroupResponse, JoinGroupResponseMember};

use super::ClassicTimer;
use super::group::ClassicGroup;
use super::members::{Member, Waiting};
use crate::GroupId;
use crate::coordinator::{Context, Decision, Timer};
use crate::request::Reply;

/// A group, and what becomes of it.
pub(super) struct Turn<'a> {
    pub(super) context: &'a Context<'a>,
    pub(super) group: &'a mut ClassicGroup,
    pub(super) out: Out<'a>,
}

/// What is decided about a group.
pub(super) struct Out<'a> {
    context: &'a Context<'a>,
    id: GroupId,
    pub(super) decision: &'a mut Decision,
}

impl<'a> Turn<'a> {
    pub(super) fn new(
        context: &'a Context<'a>,
        group: &'a mut ClassicGroup,
        decision: &'a mut Decision,
    ) -> Self {
        let out = Out { context, id: group.id.clone(), decision };
        Self { context, group, out }
    }

    /// Takes a member out, whose requests are answered with this error.
    pub(super) fn remove(&mut self, id: &str, code: ErrorCode) {
        self.out.cancel(ClassicTimer::Session(id.into()));
        if let Some(member) = self.group.remove(id) {
            self.out.refuse_all(member, "", code);
        }
    }
}

impl Out<'_> {
    /// Has the timer ring after so many ms, if nobody arms it again before.
    pub(super) fn arm(&mut self, timer: ClassicTimer, ms: i32) {
        let timer = Timer::Classic(self.id.clone(), timer);
        self.decision.timers.push(TimerChange::Arm(timer, self.context.after_ms(ms)));
    }

    pub(super) fn cancel(&mut self, timer: ClassicTimer) {
        self.decision.timers.push(TimerChange::Cancel(Timer::Classic(self.id.clone(), timer)));
    }

    /// The member is known to live now, and must be heard of again within its session timeout.
    pub(super) fn expect_heartbeat(&mut self, member: &Member) {
        self.arm(ClassicTimer::Session(member.id.clone()), member.session_timeout_ms);
    }

    pub(super) fn answer(&mut self, ticket: Ticket, reply: Reply) {
        self.decision.answers.push((ticket, reply));
    }

    /// Answers all requests of a member that is gone. Answers to joins name `member_id`.
    pub(super) fn refuse_all(&mut self, mut member: Member, member_id: &str, code: ErrorCode) {
        let requests = member.take_requests();
        self.decision.answers.extend(requests.map(|request| request.refuse(member_id, code)));
    }

    /// Answers a request with an error.
    pub(super) fn refuse(&mut self, request: Waiting, member_id: &str, code: ErrorCode) {
        self.decision.answers.push(request.refuse(member_id, code));
    }
}

impl ClassicGroup {
    /// Tells a member of the generation that all have joined.
    pub(super) fn joined(&self, id: &str) -> JoinGroupResponse {
        JoinGroupResponse {
            generation_id: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol.clone(),
            leader: self.leader.as_deref().unwrap_or_default().to_owned(),
            member_id: id.to_owned(),
            ..JoinGroupResponse::default()
        }
    }

    /// What the leader needs to know of all members.
    pub(super) fn for_leader(&self) -> Vec<JoinGroupResponseMember> {
        let protocol = self.protocol.as_deref().unwrap_or_default();
        let members = self.members.iter().map(|member| JoinGroupResponseMember {
            member_id: member.id.to_string(),
            group_instance_id: member.instance_id.as_deref().map(str::to_owned),
            metadata: member.metadata(protocol),
        });
        members.collect()
    }
}

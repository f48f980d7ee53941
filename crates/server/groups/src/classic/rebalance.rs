//! The rebalance of a classic group: the join phase, the generation bump, and the join, sync and session
//! timeouts.

use base::error_code::ErrorCode;
use bytes::Bytes;
use protocol::messages::join_group_response::JoinGroupResponse;

use super::ClassicTimer;
use super::group::{FirstDelay, State};
use super::update::Turn;
use crate::request::Reply;

impl Turn<'_> {
    /// Starts a rebalance after a membership change or, if one is in progress, tries to complete its join
    /// phase.
    pub(super) fn rebalance(&mut self) {
        match self.group.state {
            State::Preparing { .. } => self.complete_if_all_joined(),
            _ => self.prepare_rebalance(),
        }
    }

    /// Completes the join phase if all members have joined. It does not shorten the initial rebalance delay.
    pub(super) fn complete_if_all_joined(&mut self) {
        if matches!(self.group.state, State::Preparing { first: None }) && self.group.has_all_joined() {
            self.complete_joins();
        }
    }

    /// Moves the group to PreparingRebalance, so that every member must rejoin.
    pub(super) fn prepare_rebalance(&mut self) {
        let was_empty = matches!(self.group.state, State::Empty);
        if matches!(self.group.state, State::Completing { .. }) {
            self.send_back_syncs();
        }
        self.out.cancel(ClassicTimer::Sync);
        self.group.since = Some(self.context.now.wall);
        let rebalance_timeout_ms = self.group.members.rebalance_timeout_ms();
        tracing::info!(group = %self.group.id, generation = self.group.generation, "a classic group prepares a rebalance");
        if was_empty {
            let delay_ms = self.context.surroundings.config.group_initial_rebalance_delay_ms;
            let remaining_ms = rebalance_timeout_ms.saturating_sub(delay_ms).max(0);
            let first = FirstDelay { delay_ms, remaining_ms, has_grown: false };
            self.group.state = State::Preparing { first: Some(first) };
            return self.out.arm(ClassicTimer::Join, delay_ms);
        }
        self.group.state = State::Preparing { first: None };
        if self.group.has_all_joined() {
            self.complete_joins();
        } else {
            self.out.arm(ClassicTimer::Join, rebalance_timeout_ms);
        }
    }

    /// Clears the assignments and fails pending SyncGroup requests with REBALANCE_IN_PROGRESS.
    fn send_back_syncs(&mut self) {
        for member in self.group.members.iter_mut() {
            member.assignment = Bytes::new();
        }
        for (member, sync) in self.group.members.take_syncs() {
            self.out.refuse(sync, "", ErrorCode::REBALANCE_IN_PROGRESS);
            self.out.expect_heartbeat(member);
        }
    }

    /// Handles the join timer: extends the initial rebalance delay if members joined during it, or else
    /// completes the join phase.
    pub(super) fn join_time_is_over(&mut self) {
        let State::Preparing { first } = &mut self.group.state else { return };
        if let Some(first) = first
            && first.has_grown
            && first.remaining_ms > 0
        {
            let passed_ms = first.delay_ms;
            first.has_grown = false;
            first.delay_ms =
                self.context.surroundings.config.group_initial_rebalance_delay_ms.min(first.remaining_ms);
            first.remaining_ms = first.remaining_ms.saturating_sub(passed_ms).max(0);
            let delay_ms = first.delay_ms;
            return self.out.arm(ClassicTimer::Join, delay_ms);
        }
        self.complete_joins();
    }

    /// Completes the join phase. Dynamic members that have not rejoined are removed; static members stay.
    pub(super) fn complete_joins(&mut self) {
        self.out.cancel(ClassicTimer::Join);
        let members = self.group.members.iter();
        let late = members.filter(|member| !member.is_joining() && member.instance_id.is_none());
        for id in late.map(|member| member.id.clone()).collect::<Vec<_>>() {
            self.remove(&id, ErrorCode::UNKNOWN_MEMBER_ID);
        }
        if self.group.members.is_empty() {
            return self.become_empty();
        }
        let leader = self.group.leader.as_ref().and_then(|id| self.group.members.get(id));
        if !leader.is_some_and(|leader| leader.is_joining()) {
            let Some(joined) = self.group.members.iter().find(|member| member.is_joining()) else {
                // Only static members remain, and none has rejoined. Wait until one does or their sessions
                // expire.
                let rebalance_timeout_ms = self.group.members.rebalance_timeout_ms();
                return self.out.arm(ClassicTimer::Join, rebalance_timeout_ms);
            };
            self.group.leader = Some(joined.id.clone());
        }
        self.next_generation();
    }

    fn become_empty(&mut self) {
        let group = &mut *self.group;
        group.state = State::Empty;
        group.since = Some(self.context.now.wall);
        group.generation = group.generation.wrapping_add(1);
        group.protocol = None;
        group.topics = group.subscribed_topics();
        self.out.decision.records.push(group.record());
        tracing::info!(group = %group.id, generation = group.generation, "a classic group is empty");
    }

    fn next_generation(&mut self) {
        let group = &mut *self.group;
        group.generation = group.generation.wrapping_add(1);
        group.protocol = group.members.vote().map(str::to_owned);
        group.topics = group.subscribed_topics();
        group.since = Some(self.context.now.wall);
        group.state =
            State::Completing { unsynced: group.members.iter().map(|member| member.id.clone()).collect() };
        tracing::info!(group = %group.id, generation = group.generation, members = group.members.len(), "all members of a classic group have joined");

        let told = group.joined("");
        let mut for_leader = group.for_leader();
        for (member, join) in group.members.take_joins() {
            member.is_new = false;
            self.out.expect_heartbeat(member);
            let Some(join) = join else { continue };
            let is_leader = group.leader.as_ref() == Some(&member.id);
            let members = if is_leader { std::mem::take(&mut for_leader) } else { Vec::new() };
            let told = JoinGroupResponse { member_id: member.id.to_string(), members, ..told.clone() };
            self.out.answer(join.ticket(), Reply::JoinGroup(told));
        }
        let rebalance_timeout_ms = group.members.rebalance_timeout_ms();
        self.out.arm(ClassicTimer::Sync, rebalance_timeout_ms);
    }

    /// Handles the sync timer: removes the members that have not sent SyncGroup, and rebalances.
    pub(super) fn sync_time_is_over(&mut self) {
        let (State::Completing { unsynced } | State::Stable { unsynced }) = &mut self.group.state else {
            return;
        };
        let unsynced = std::mem::take(unsynced);
        if unsynced.is_empty() {
            return;
        }
        for id in unsynced {
            self.remove(&id, ErrorCode::UNKNOWN_MEMBER_ID);
        }
        self.prepare_rebalance();
    }

    /// Handles the session timeout of a member or a pending member.
    pub(super) fn session_is_over(&mut self, id: &str) {
        let was_expected = self.group.expected.contains(id);
        match self.group.members.get(id) {
            Some(member) if member.needs_no_heartbeat() => return,
            None if !was_expected => return,
            _ => {
                tracing::info!(group = %self.group.id, member = id, "a member of a classic group was not heard of")
            }
        }
        self.remove(id, ErrorCode::UNKNOWN_MEMBER_ID);
        match self.group.state {
            // Only a session timeout can end the initial rebalance delay early.
            State::Preparing { .. } if self.group.has_all_joined() => self.complete_joins(),
            State::Completing { .. } | State::Stable { .. } if !was_expected => self.prepare_rebalance(),
            _ => {}
        }
    }
}

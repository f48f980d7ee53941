//! The rebalance of a classic group: the join phase, the generation bump, and the join, sync and session
//! timeouts.

use base::error_code::ErrorCode;
use bytes::Bytes;
use protocol::messages::join_group_response::JoinGroupResponse;

use super::ClassicTimer;
use super::group::{InitialDelay, State};
use super::update::GroupUpdate;
use crate::request::Reply;

impl GroupUpdate<'_> {
    /// Starts a rebalance after a membership change or, if one is in progress, tries to complete its join
    /// phase.
    pub(super) fn rebalance(&mut self) {
        match self.group.state {
            State::Preparing { .. } => self.complete_if_all_joined(),
            _ => self.prepare_rebalance(),
        }
    }

    /// Completes the join phase if all members have joined, unless the initial rebalance delay is still running.
    pub(super) fn complete_if_all_joined(&mut self) {
        if matches!(self.group.state, State::Preparing { initial_delay: None }) && self.group.has_all_joined()
        {
            self.complete_join_phase();
        }
    }

    /// Moves the group to PreparingRebalance, so that every member must rejoin.
    pub(super) fn prepare_rebalance(&mut self) {
        let was_empty = matches!(self.group.state, State::Empty);
        if matches!(self.group.state, State::Completing { .. }) {
            self.fail_pending_syncs();
        }
        self.out.cancel(ClassicTimer::Sync);
        self.group.state_changed_at = Some(self.context.now.wall);
        let rebalance_timeout_ms = self.group.members.rebalance_timeout_ms();
        tracing::info!(group = %self.group.id, generation = self.group.generation, "a classic group prepares a rebalance");

        // A group that was empty first waits for more members, so that consumers that start together need only one
        // rebalance.
        if was_empty {
            let delay_ms = self.context.coordinator.config.group_initial_rebalance_delay_ms;
            let remaining_ms = rebalance_timeout_ms.saturating_sub(delay_ms).max(0);
            let delay = InitialDelay { delay_ms, remaining_ms, has_new_member: false };
            self.group.state = State::Preparing { initial_delay: Some(delay) };
            return self.out.arm(ClassicTimer::Join, delay_ms);
        }

        self.group.state = State::Preparing { initial_delay: None };
        if self.group.has_all_joined() {
            self.complete_join_phase();
        } else {
            self.out.arm(ClassicTimer::Join, rebalance_timeout_ms);
        }
    }

    /// Clears the assignments and fails pending SyncGroup requests with REBALANCE_IN_PROGRESS.
    fn fail_pending_syncs(&mut self) {
        for member in self.group.members.iter_mut() {
            member.assignment = Bytes::new();
        }
        for (member, sync) in self.group.members.take_syncs() {
            self.out.refuse(sync, "", ErrorCode::REBALANCE_IN_PROGRESS);
            self.out.reset_session_timeout(member);
        }
    }

    /// Handles the join timer: extends the initial rebalance delay if members joined during it, or else
    /// completes the join phase.
    pub(super) fn on_join_timeout(&mut self) {
        let State::Preparing { initial_delay } = &mut self.group.state else { return };
        if let Some(delay) = initial_delay
            && delay.has_new_member
            && delay.remaining_ms > 0
        {
            let passed_ms = delay.delay_ms;
            delay.has_new_member = false;
            delay.delay_ms =
                self.context.coordinator.config.group_initial_rebalance_delay_ms.min(delay.remaining_ms);
            delay.remaining_ms = delay.remaining_ms.saturating_sub(passed_ms).max(0);
            let delay_ms = delay.delay_ms;
            return self.out.arm(ClassicTimer::Join, delay_ms);
        }
        self.complete_join_phase();
    }

    /// Completes the join phase. Dynamic members that have not rejoined are removed; static members stay.
    pub(super) fn complete_join_phase(&mut self) {
        self.out.cancel(ClassicTimer::Join);

        let members = self.group.members.iter();
        let late = members.filter(|member| !member.is_joining() && member.instance_id.is_none());
        for id in late.map(|member| member.id.clone()).collect::<Vec<_>>() {
            self.remove(&id, ErrorCode::UNKNOWN_MEMBER_ID);
        }
        if self.group.members.is_empty() {
            return self.transition_to_empty();
        }

        // The leader must have rejoined, because only its JoinGroup response carries the member list.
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

    fn transition_to_empty(&mut self) {
        let group = &mut *self.group;
        assert!(group.members.is_empty(), "an Empty group has no members");
        group.state = State::Empty;
        group.state_changed_at = Some(self.context.now.wall);
        group.generation = group.generation.wrapping_add(1);
        group.protocol = None;
        group.topics = group.subscribed_topics();
        self.out.decision.records.push(group.record());
        tracing::info!(group = %group.id, generation = group.generation, "a classic group is empty");
    }

    /// Starts the next generation: selects its protocol, moves to CompletingRebalance, and answers the JoinGroups.
    fn next_generation(&mut self) {
        let group = &mut *self.group;
        assert!(matches!(group.state, State::Preparing { .. }), "a generation starts after a join phase");
        debug_assert!(
            group.members.iter().any(|member| group.is_leader(&member.id) && member.is_joining()),
            "the leader of a new generation is a member that has joined"
        );

        group.generation = group.generation.wrapping_add(1);
        group.protocol = group.members.select_protocol().map(str::to_owned);
        group.topics = group.subscribed_topics();
        group.state_changed_at = Some(self.context.now.wall);
        group.state = State::Completing {
            pending_sync: group.members.iter().map(|member| member.id.clone()).collect(),
        };
        tracing::info!(group = %group.id, generation = group.generation, members = group.members.len(), "all members of a classic group have joined");

        // The response is a template, whose empty member id is filled in below. Only the leader gets the member list.
        let response = group.join_response("");
        let mut member_list = group.member_list();
        for (member, join) in group.members.take_joins() {
            member.is_new = false;
            self.out.reset_session_timeout(member);

            // A static member stays in the group even if it has not rejoined, and then has no JoinGroup to answer.
            let Some(join) = join else { continue };
            let is_leader = group.leader.as_ref() == Some(&member.id);
            let members = if is_leader { std::mem::take(&mut member_list) } else { Vec::new() };
            let response =
                JoinGroupResponse { member_id: member.id.to_string(), members, ..response.clone() };
            self.out.respond(join.ticket(), Reply::JoinGroup(response));
        }

        // The members have the rebalance timeout to send their SyncGroup. The timer removes those that have not.
        let rebalance_timeout_ms = group.members.rebalance_timeout_ms();
        self.out.arm(ClassicTimer::Sync, rebalance_timeout_ms);
    }

    /// Handles the sync timer: removes the members that have not sent SyncGroup, and rebalances.
    pub(super) fn on_sync_timeout(&mut self) {
        let (State::Completing { pending_sync } | State::Stable { pending_sync }) = &mut self.group.state
        else {
            return;
        };
        let pending_sync = std::mem::take(pending_sync);
        if pending_sync.is_empty() {
            return;
        }
        for id in pending_sync {
            self.remove(&id, ErrorCode::UNKNOWN_MEMBER_ID);
        }
        self.prepare_rebalance();
    }

    /// Handles the session timeout of a member or a pending member.
    pub(super) fn on_session_timeout(&mut self, id: &str) {
        let was_pending = self.group.pending_members.contains(id);
        match self.group.members.get(id) {
            Some(member) if member.is_kept_alive() => return,
            None if !was_pending => return,
            _ => {
                tracing::info!(group = %self.group.id, member = id, "a member of a classic group timed out")
            }
        }

        self.remove(id, ErrorCode::UNKNOWN_MEMBER_ID);
        match self.group.state {
            // Only a session timeout can end the initial rebalance delay early.
            State::Preparing { .. } if self.group.has_all_joined() => self.complete_join_phase(),
            State::Completing { .. } | State::Stable { .. } if !was_pending => self.prepare_rebalance(),
            _ => {}
        }
    }
}

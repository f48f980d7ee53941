//! Streams groups (KIP-1071): the coordinator knows the topology, derives its tasks and internal topics, and
//! assigns the tasks.
//!
//! ```text
//!  heartbeat ─► topology and metadata ─► tasks ─► group epoch ─► target assignment ─► reconciliation
//! ```
//! Invariants, where a member holds the tasks that it is assigned or is still revoking:
//! - At most one member holds a task as active.
//! - A member is not given a task, active or standby, while another member with the same process id holds it.
//!
//! `StreamsGroup::reconcile` enforces both. The invariants describe the coordinator's state, not the clients. The
//! tasks of a member that leaves or times out are free at once, although it may still run them. The test
//! `no_task_is_ever_active_twice_and_the_group_converges` checks both only through the tasks that its model
//! clients own, across joins, leaves and failovers, but not timeouts or failed appends.

mod assign;
mod configured_topology;
mod describe;
mod group;
mod heartbeat;
mod offset_validation;
mod reconcile;
mod request;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use base::config::GroupConfig;
use base::refusal::Refusal;
use base::time::MonoTime;
use machine::TimerChange;
use metadata::features::STREAMS_VERSION;
use protocol::messages::create_topics_request::CreatableTopic;
use protocol::messages::streams_group_heartbeat_request::StreamsGroupHeartbeatRequest;
use protocol::messages::streams_group_heartbeat_response::StreamsGroupHeartbeatResponse;

use crate::classic::ClassicGroups;
use crate::consumer::TransientState;
use crate::coordinator::{Context, Decision, Timer};
use crate::request::{CoordinatorContext, Reply};
use crate::share_streams_common::{GroupDraft, LEAVE_EPOCH};
use crate::{GroupId, MemberId};
pub use describe::describe;
use group::MemberState;
pub(crate) use group::StreamsGroup;
pub use request::validate;

/// The status of a heartbeat response that names missing internal topics.
pub const MISSING_INTERNAL_TOPICS: i8 = 3;

/// The reply to a StreamsGroupHeartbeat.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct StreamsReply {
    /// The response.
    pub response: StreamsGroupHeartbeatResponse,
    /// Internal topics that the broker should create on behalf of the member.
    pub missing_topics: Vec<CreatableTopic>,
}

/// A timer of a streams group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum StreamsTimer {
    /// A member's session timeout.
    Session(MemberId),
    /// A member's rebalance timeout: its deadline to revoke tasks.
    Rebalance(MemberId),
    /// The end of the initial rebalance delay.
    InitialDelay,
}

/// The in-memory state of each streams group with members, which is not persisted.
pub(crate) type StreamsTransientStates = BTreeMap<GroupId, StreamsTransientState>;

#[derive(Debug, Default)]
pub(crate) struct StreamsTransientState {
    /// Whether the initial rebalance delay is running.
    is_delayed: bool,
    /// The member that asked to shut the application down.
    shutdown_by: Option<MemberId>,
    /// The epoch of the endpoint information, which is raised when the partitions of a user endpoint change.
    endpoint_epoch: i32,
    /// The members that last reported other tasks than they are assigned, and when to repeat their
    /// assignment.
    resend_at: BTreeMap<MemberId, MonoTime>,
}

impl StreamsTransientState {
    /// Whether a member has differed from its assignment for a heartbeat interval, so that it may have missed a
    /// response. `agrees` says whether the tasks in this heartbeat match the assignment, and is `None` if the
    /// heartbeat lists no tasks.
    fn is_assignment_overdue(
        &mut self,
        id: &MemberId,
        agrees: Option<bool>,
        context: &Context<'_>,
        interval_ms: i32,
    ) -> bool {
        match agrees {
            Some(true) => drop(self.resend_at.remove(id)),
            Some(false) => drop(self.resend_at.entry(id.clone()).or_insert(context.after_ms(interval_ms))),
            None => {}
        }
        self.resend_at.get(id).is_some_and(|at| *at <= context.now.mono)
    }
}

/// Whether the broker serves streams groups.
pub fn is_enabled(coordinator_context: &CoordinatorContext) -> bool {
    let protocols = &coordinator_context.config.group_coordinator_rebalance_protocols;
    protocols.iter().any(|protocol| protocol == "streams")
        && coordinator_context.image.feature(STREAMS_VERSION) >= 1
}

/// A group's configs, within the broker's bounds.
struct Settings {
    session_timeout_ms: i32,
    heartbeat_interval_ms: i32,
    assignment_interval_ms: i32,
    initial_delay_ms: i32,
    standby_replicas: i32,
    required_tags: Vec<String>,
}

impl Settings {
    fn of(context: &Context<'_>, id: &str) -> Self {
        let group: GroupConfig = context.coordinator.group_config(id);
        let broker = &context.coordinator.config;
        let within = |value: i32, min: i32, max: i32| value.max(min).min(max);
        Self {
            session_timeout_ms: within(
                group.streams_session_timeout_ms,
                broker.group_streams_min_session_timeout_ms,
                broker.group_streams_max_session_timeout_ms,
            ),
            heartbeat_interval_ms: within(
                group.streams_heartbeat_interval_ms,
                broker.group_streams_min_heartbeat_interval_ms,
                broker.group_streams_max_heartbeat_interval_ms,
            ),
            assignment_interval_ms: within(
                group.streams_assignment_interval_ms,
                broker.group_streams_min_assignment_interval_ms,
                broker.group_streams_max_assignment_interval_ms,
            ),
            required_tags: group.streams_rack_aware_assignment_tags,
            initial_delay_ms: group.streams_initial_rebalance_delay_ms,
            standby_replicas: group
                .streams_num_standby_replicas
                .min(broker.group_streams_max_standby_replicas),
        }
    }
}

/// Handles a heartbeat that passed [`validate`].
pub(crate) fn heartbeat(
    classic: &mut ClassicGroups,
    transient_state: &mut TransientState,
    context: &Context<'_>,
    request: &StreamsGroupHeartbeatRequest,
) -> Decision {
    let id = request.group_id.as_str();
    let decided = find(classic, context, id, request.member_epoch == 0).and_then(|mut draft| {
        let reply = match request.member_epoch {
            LEAVE_EPOCH => draft.leave(transient_state, request)?,
            _ => draft.heartbeat(transient_state, request)?,
        };

        // An empty classic group of the same id is replaced, so its tombstone goes first.
        if let Ok(tombstone) = classic.delete(context.groups, id) {
            draft.decision.records.insert(0, tombstone);
        }
        Ok(draft.reply(Reply::Streams(Ok(Box::new(reply)))))
    });
    decided.unwrap_or_else(|refusal| Decision::reply(Reply::Streams(Err(refusal))))
}

/// Starts a draft of the streams group with this id. A joining member creates the group, or replaces an empty classic
/// group and inherits its offsets.
fn find<'a>(
    classic: &ClassicGroups,
    context: &'a Context<'a>,
    id: &str,
    is_joining: bool,
) -> Result<GroupDraft<'a, StreamsGroup>, Refusal> {
    let groups = context.groups;
    let is_empty_classic = groups.classic.contains_key(id)
        && classic.get(id).is_none_or(|group| group.state() == crate::list::GroupState::Empty);
    match groups.streams.get(id) {
        Some(group) => Ok(GroupDraft::new(context, id, group.as_ref().clone())),
        None if is_joining && (is_empty_classic || groups.type_of(id).is_none()) => {
            Ok(GroupDraft::new(context, id, StreamsGroup::default()))
        }
        None => Err(groups.not_found(id, "streams")),
    }
}

/// The timers of all members, after an election or a failed write.
pub(crate) fn load(context: &Context<'_>) -> Vec<TimerChange<Timer>> {
    let mut timers = Vec::new();
    for (id, group) in &context.groups.streams {
        let session_timeout_ms = Settings::of(context, id).session_timeout_ms;
        let mut arm = |timer, ms: i32| {
            timers.push(TimerChange::Arm(Timer::Streams(id.clone(), timer), context.after_ms(ms)))
        };
        for (member_id, member) in &group.membership.members {
            arm(StreamsTimer::Session(member_id.clone()), session_timeout_ms);
            if member.state == MemberState::Unrevoked {
                arm(StreamsTimer::Rebalance(member_id.clone()), member.metadata.rebalance_timeout_ms);
            }
        }
    }
    timers
}

/// Handles an expired timer of a streams group.
pub(crate) fn timer(
    transient_state: &mut TransientState,
    context: &Context<'_>,
    id: &str,
    timer: StreamsTimer,
) -> Decision {
    let Some(group) = context.groups.streams.get(id) else {
        transient_state.streams.remove(id);
        return Decision::nothing();
    };

    let mut draft = GroupDraft::new(context, id, group.as_ref().clone());
    let state = |member: &MemberId| group.membership.members.get(member).map(|member| member.state);
    match timer {
        StreamsTimer::Session(member) if state(&member).is_some() => {
            draft.remove_member(transient_state, &member)
        }
        StreamsTimer::Rebalance(member) if state(&member) == Some(MemberState::Unrevoked) => {
            draft.remove_member(transient_state, &member)
        }
        StreamsTimer::InitialDelay => draft.end_initial_delay(transient_state),
        StreamsTimer::Session(_) | StreamsTimer::Rebalance(_) => {}
    }
    draft.decision
}

//! Consumer groups (KIP-848): members heartbeat, and the coordinator computes a target assignment and
//! reconciles each member towards it incrementally.
//!
//! ```text
//!  heartbeat ─► member metadata ─► group epoch ─► target assignment ─► reconciliation ─► records
//!                 └ each record is applied to a copy of the group at once, so later steps see it
//! ```
//! A group is fully defined by its records ([`ConsumerGroup`]), so a new coordinator continues where the old
//! one stopped. Only timers and [`TransientState`] are not persisted.
//!
//! Invariants:
//! - Reconciliation never gives a member a partition that another member of the group is assigned or is still
//!   revoking. The partitions of a removed member are free at once, although its process may still consume
//!   them. So are those that a static member is revoking when it leaves temporarily.
//! - In the committed records, the group epoch never decreases while the consumer group exists, and a
//!   member's epoch never decreases until it leaves or rejoins.
//!
//! The test `a_partition_belongs_to_one_member_whatever_fails` checks both, without static or classic
//! members. It takes ownership and member epochs from the responses that its model consumers receive.
//!
//! Migration bypasses reconciliation. An upgrade copies the classic group's assignments unchecked, and a
//! downgrade gives each member its target assignment, even if a revocation is pending.

pub(crate) mod classic_members;
mod describe;
pub(crate) mod embedded_protocol;
mod group;
mod heartbeat;
mod leave;
mod member;
mod migration;
mod offset_validation;
mod partitions;
mod reconcile;
mod records;
mod regex_subscription;
mod settings;
mod subscriptions;
mod target_assignment;
mod transient_state;
mod update;

use base::error_code::ErrorCode;
use machine::TimerChange;
use metadata::features::GROUP_VERSION;
use protocol::group_record::GroupRecord;

pub use describe::describe;
pub use group::ConsumerGroup;
pub(crate) use heartbeat::{check, heartbeat, refused};
pub(crate) use offset_validation::CommitValidator;
pub use regex_subscription::NameExpression;
pub use transient_state::TransientState;

use crate::classic::ClassicGroups;
use crate::coordinator::{Context, Decision, Timer};
use crate::request::CoordinatorContext;
use crate::{GroupId, MemberId};
use member::{MemberState, STATIC_LEAVE_EPOCH};
use settings::Settings;
use update::GroupUpdate;

/// A timer of a consumer group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConsumerTimer {
    /// A member's session timeout.
    Session(MemberId),
    /// A member's rebalance timeout: its deadline to revoke partitions.
    Rebalance(MemberId),
    /// A classic member's deadline to send JoinGroup after REBALANCE_IN_PROGRESS.
    Join(MemberId),
    /// A classic member's deadline to send SyncGroup after its JoinGroup.
    Sync(MemberId),
    /// Resolves the members' regular expressions to topics.
    Resolve,
}

/// The error code and message of a rejected request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The error code.
    pub code: ErrorCode,
    /// The error message, if it adds to the code.
    pub message: Option<String>,
}

impl Refusal {
    pub(crate) fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: Some(message.into()) }
    }
}

impl ConsumerGroup {
    /// Returns the tombstones that delete the group, or NON_EMPTY_GROUP.
    pub(crate) fn delete(&self, id: &str) -> Result<Vec<GroupRecord>, ErrorCode> {
        if self.members.is_empty() {
            Ok(records::group_tombstones(id, self))
        } else {
            Err(ErrorCode::NON_EMPTY_GROUP)
        }
    }
}

/// Whether the consumer protocol is enabled: by `group.coordinator.rebalance.protocols` and by
/// `group.version`.
pub fn is_enabled(coordinator_context: &CoordinatorContext) -> bool {
    let protocols = &coordinator_context.config.group_coordinator_rebalance_protocols;
    protocols.iter().any(|protocol| protocol == "consumer")
        && coordinator_context.image.feature(GROUP_VERSION) >= 1
}

/// Returns the timers of all members, after an election or a failed append.
pub(crate) fn load(context: &Context<'_>) -> Vec<TimerChange<Timer>> {
    let mut timers = Vec::new();
    for (id, group) in &context.groups.consumer {
        let session_timeout_ms = Settings::of(context, id).session_timeout_ms;
        let mut arm = |timer, ms: i32| {
            timers.push(TimerChange::Arm(Timer::Consumer(id.clone(), timer), context.after_ms(ms)));
        };
        for (member_id, member) in &group.members {
            // A classic member keeps its own session timeout: its partitions must not move before that timeout
            // expires.
            let own = member
                .metadata
                .classic_member_metadata
                .as_ref()
                .map(|classic_metadata| classic_metadata.session_timeout_ms);
            arm(ConsumerTimer::Session(member_id.clone()), own.unwrap_or(session_timeout_ms));
            if member.state == MemberState::Unrevoked && !member.is_classic() {
                arm(ConsumerTimer::Rebalance(member_id.clone()), member.metadata.rebalance_timeout_ms);
            }
        }
    }
    timers
}

/// Handles an expired timer of a consumer group.
pub(crate) fn timer(
    classic: &mut ClassicGroups,
    transient_state: &mut TransientState,
    context: &Context<'_>,
    id: &GroupId,
    timer: ConsumerTimer,
) -> Decision {
    let Some(mut update) = GroupUpdate::find(context, transient_state, id) else {
        return Decision::nothing();
    };
    match timer {
        ConsumerTimer::Resolve => update.resolve_expressions(),
        ConsumerTimer::Session(member) | ConsumerTimer::Join(member) | ConsumerTimer::Sync(member) => {
            update.leave(classic, &[member]);
        }
        ConsumerTimer::Rebalance(member) => {
            // The member may have revoked its partitions, or left temporarily, since the timer was set.
            let state = update.member(&member);
            if state.state == MemberState::Unrevoked && state.epoch != STATIC_LEAVE_EPOCH {
                update.leave(classic, &[member]);
            }
        }
    }
    update.finish(None)
}

#[cfg(test)]
pub(crate) mod tests;

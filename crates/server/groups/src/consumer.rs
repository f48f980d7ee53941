//! Consumer groups (KIP-848): members send heartbeats, the coordinator shares partitions out and moves them one by one.
//!
//! ```text
//!  heartbeat ─► change: what the member says ─► epoch ─► assignment ─► the member's next step ─► records
//!                 └ replayed into a copy of the group at once, so that each part sees the parts before it
//! ```
//! A group is what its records say ([`ConsumerGroup`]), so another leader goes on where this one stopped. Only timers are
//! beside it, and [`Upkeep`]. Invariants: nobody is given a partition that somebody else still has; epochs never fall.

mod change;
pub(crate) mod classic;
mod describe;
pub(crate) mod embedded;
mod expression;
mod group;
mod heartbeat;
mod leave;
mod member;
mod migration;
mod offsets;
mod partitions;
mod reconcile;
mod records;
mod settings;
mod target;
mod topics;
mod upkeep;

use base::error_code::ErrorCode;
use machine::TimerChange;
use metadata::features::GROUP_VERSION;
use protocol::group_record::GroupRecord;

pub use describe::describe;
pub use expression::NameExpression;
pub use group::ConsumerGroup;
pub(crate) use heartbeat::{check, heartbeat, refused};
pub use upkeep::Upkeep;

use crate::classic::ClassicGroups;
use crate::coordinator::{Context, Decision, Timer};
use crate::request::Surroundings;
use crate::{GroupId, MemberId};
use change::Change;
use member::{AWAY, MemberState};
use settings::Settings;

/// What becomes due in a consumer group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConsumerTimer {
    /// A member was silent for its session timeout.
    Session(MemberId),
    /// A member had its time to give up partitions.
    Rebalance(MemberId),
    /// A classic member was told to join again and had its time for it.
    Join(MemberId),
    /// A classic member has joined and had its time to ask what it got.
    Sync(MemberId),
    /// Topics are to be found for the regular expressions of members.
    Resolve,
}

/// Why a request is refused, and what its client is told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The error.
    pub code: ErrorCode,
    /// The same in words, where there is more to say.
    pub message: Option<String>,
}

impl Refusal {
    pub(crate) fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: Some(message.into()) }
    }
}

impl ConsumerGroup {
    /// The records that make an empty group go.
    pub(crate) fn delete(&self, id: &str) -> Result<Vec<GroupRecord>, ErrorCode> {
        if self.members.is_empty() {
            Ok(records::all_gone(id, self))
        } else {
            Err(ErrorCode::NON_EMPTY_GROUP)
        }
    }
}

/// Whether there are consumer groups here: the broker may be told not to have any, and older clusters do not know them.
pub fn is_enabled(surroundings: &Surroundings) -> bool {
    let protocols = &surroundings.config.group_coordinator_rebalance_protocols;
    protocols.iter().any(|protocol| protocol == "consumer") && surroundings.image.feature(GROUP_VERSION) >= 1
}

/// This node leads from now on, or goes back to an older state: the timers of all members.
pub(crate) fn load(context: &Context<'_>) -> Vec<TimerChange<Timer>> {
    let mut timers = Vec::new();
    for (id, group) in &context.groups.consumer {
        let session_timeout_ms = Settings::of(context, id).session_timeout_ms;
        let mut arm = |timer, ms: i32| {
            timers.push(TimerChange::Arm(Timer::Consumer(id.clone(), timer), context.after_ms(ms)));
        };
        for (member_id, member) in &group.members {
            // A classic member has the session that it asked for: while that lasts, nobody else gets its partitions.
            let own = member.profile.classic_member_metadata.as_ref().map(|known| known.session_timeout_ms);
            arm(ConsumerTimer::Session(member_id.clone()), own.unwrap_or(session_timeout_ms));
            if member.state == MemberState::Unrevoked && !member.is_classic() {
                arm(ConsumerTimer::Rebalance(member_id.clone()), member.profile.rebalance_timeout_ms);
            }
        }
    }
    timers
}

pub(crate) fn timer(
    classic: &mut ClassicGroups,
    upkeep: &mut Upkeep,
    context: &Context<'_>,
    id: &GroupId,
    timer: ConsumerTimer,
) -> Decision {
    let Some(mut change) = Change::find(context, upkeep, id) else { return Decision::nothing() };
    match timer {
        ConsumerTimer::Resolve => change.resolve_expressions(),
        ConsumerTimer::Session(member) | ConsumerTimer::Join(member) | ConsumerTimer::Sync(member) => {
            change.leave(classic, &[member]);
        }
        ConsumerTimer::Rebalance(member) => {
            // It may have done its part, or its process may be away, meanwhile.
            let state = change.member(&member);
            if state.state == MemberState::Unrevoked && state.epoch != AWAY {
                change.leave(classic, &[member]);
            }
        }
    }
    change.decide(None)
}

#[cfg(test)]
pub(crate) mod tests;

//! Share groups (KIP-932): members, their assignment, and which partitions have stored state.
//!
//! Partitions are shared, so nothing is revoked and a member moves to its target assignment at once. The
//! share coordinator stores the partitions' state, but this module never calls it. A [`ShareReply`] tells the
//! broker to send InitializeShareGroupState or DeleteShareGroupState, and the broker reports the result with
//! another [`ShareGroupRequest`].
//!
//! Invariant: a partition is assigned only after an InitializeShareGroupState has succeeded for it, because
//! its leader cannot read the state before that. The test
//! `only_the_latest_initialization_lets_partitions_be_assigned` checks it. AlterShareGroupOffsets initializes
//! a partition again, but the earlier success still counts, so a member that joins meanwhile can be assigned
//! the partition.

mod assign;
mod describe;
mod group;
mod heartbeat;
mod partition_states;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use base::error_code::ErrorCode;
use base::ids::{PartitionIndex, TopicId};
use base::refusal::Refusal;
use base::time::MonoTime;
use machine::TimerChange;
use metadata::features::SHARE_VERSION;
use metadata::image::Image;
use protocol::messages::share_group_heartbeat_request::ShareGroupHeartbeatRequest;
use protocol::messages::share_group_heartbeat_response::ShareGroupHeartbeatResponse;

use crate::consumer::TransientState;
use crate::coordinator::{Context, Decision, Timer};
use crate::request::Reply;
use crate::share_streams_common::GroupDraft;
use crate::{GroupId, MemberId};
pub use describe::{describe, initialized_partitions};
pub(crate) use group::ShareGroup;
pub use heartbeat::validate;

/// A set of partitions.
pub type Partitions = BTreeSet<(TopicId, PartitionIndex)>;

/// A request about a share group.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum ShareGroupRequest {
    /// A ShareGroupHeartbeat that passed [`validate`].
    Heartbeat(ShareGroupHeartbeatRequest),
    /// Prepares AlterShareGroupOffsets, and creates the group if necessary.
    BeginReset(Partitions),
    /// Reports the end of an initialization.
    Initialized {
        /// The initialization, reduced to the partitions that succeeded.
        done: Initialization,
        /// Whether stored state has a higher state epoch.
        is_fenced: bool,
    },
    /// Prepares the deletion of the state of these topics, or of all topics for `None`.
    BeginDelete(Option<Vec<TopicId>>),
    /// Reports that the state of these topics is deleted.
    Deleted(Vec<TopicId>),
}

/// The reply to a [`ShareGroupRequest`]. The comment of each field names the requests that set it.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct ShareReply {
    /// `Heartbeat`: the response.
    pub response: ShareGroupHeartbeatResponse,
    /// `Heartbeat` and `BeginReset`: state to initialize.
    pub initialize: Option<Initialization>,
    /// `BeginDelete`: state to delete.
    pub delete: Partitions,
}

/// Share partitions to initialize. The caller reports the result with [`ShareGroupRequest::Initialized`].
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Initialization {
    /// The state epoch with which the partitions are initialized.
    pub state_epoch: i32,
    /// The partitions.
    pub partitions: Partitions,
    /// The subset of `partitions` that was added to a topic that the group already reads. These start at offset 0, so
    /// that no record is skipped.
    pub added: Partitions,
    attempt: u64,
}

/// Each group's latest initialization in flight, which is the only one whose result is accepted.
///
/// A heartbeat starts no other initialization before the deadline, because a higher state epoch would reset partitions
/// that members already consume. AlterShareGroupOffsets replaces the attempt at once. A replaced attempt may still
/// reach the share coordinator.
#[derive(Debug, Default)]
pub(crate) struct InitializationAttempts {
    /// The number of the latest attempt of any group.
    last: u64,
    /// Each group's attempt number and state epoch, and its deadline. Numbers restart at an election, so the
    /// number alone does not identify an attempt.
    in_flight: BTreeMap<GroupId, ((u64, i32), MonoTime)>,
}

impl InitializationAttempts {
    pub(crate) fn clear(&mut self) {
        self.in_flight.clear();
    }
}

/// Whether `share.version` enables share groups.
pub fn is_enabled(image: &Image) -> bool {
    image.feature(SHARE_VERSION) >= 1
}

/// Starts a draft of the share group with this id. With `may_create`, an unused id gives a new group.
fn find<'a>(
    context: &'a Context<'a>,
    id: &str,
    may_create: bool,
) -> Result<GroupDraft<'a, ShareGroup>, Refusal> {
    match context.groups.share.get(id) {
        Some(group) => Ok(GroupDraft::new(context, id, group.as_ref().clone())),
        None if may_create && context.groups.type_of(id).is_none() => {
            Ok(GroupDraft::new(context, id, ShareGroup::default()))
        }
        None => Err(context.groups.not_found(id, "share")),
    }
}

/// Handles a request about a share group.
pub(crate) fn decide(
    transient_state: &mut TransientState,
    context: &Context<'_>,
    id: &str,
    operation: ShareGroupRequest,
) -> Decision {
    // Only a joining heartbeat (epoch 0) and an offset reset create a missing group.
    let may_create = match &operation {
        ShareGroupRequest::Heartbeat(request) => request.member_epoch == 0,
        other => matches!(other, ShareGroupRequest::BeginReset(_)),
    };

    // The draft is a copy of the group, which collects the records and timers of the decision.
    let decided = find(context, id, may_create).and_then(|mut draft| {
        let mut reply = ShareReply::default();
        match operation {
            ShareGroupRequest::Heartbeat(request) => reply = draft.heartbeat(transient_state, &request)?,
            ShareGroupRequest::BeginReset(partitions) => {
                reply.initialize = Some(draft.begin_reset(transient_state, partitions)?)
            }
            ShareGroupRequest::Initialized { done, is_fenced } => {
                draft.initialized(transient_state, done, is_fenced)?
            }
            ShareGroupRequest::BeginDelete(topics) => {
                reply.delete = draft.begin_delete(transient_state, topics)?
            }
            ShareGroupRequest::Deleted(topics) => draft.deleted(transient_state, &topics),
        }
        Ok(draft.reply(Reply::Share(Ok(reply))))
    });
    decided.unwrap_or_else(|refusal| Decision::reply(Reply::Share(Err(refusal))))
}

/// The session timers of all members, after an election or a failed write.
pub(crate) fn load(context: &Context<'_>) -> Vec<TimerChange<Timer>> {
    let mut timers = Vec::new();
    for (id, group) in &context.groups.share {
        let at =
            context.after_ms(heartbeat::session_timeout_ms(context, &context.coordinator.group_config(id)));
        for member in group.membership.members.keys() {
            timers.push(TimerChange::Arm(Timer::ShareSession(id.clone(), member.clone()), at));
        }
    }
    timers
}

/// Removes a member whose session timed out.
pub(crate) fn expire_session(context: &Context<'_>, id: &str, member: &MemberId) -> Decision {
    let Ok(mut draft) = find(context, id, false) else { return Decision::nothing() };
    if draft.group.membership.members.contains_key(member) {
        draft.remove_member(member);
    }
    draft.decision
}

fn check_empty(group: &ShareGroup) -> Result<(), Refusal> {
    if group.membership.members.is_empty() { Ok(()) } else { Err(Refusal::of(ErrorCode::NON_EMPTY_GROUP)) }
}

//! Classic groups: members send JoinGroup, the group leader computes the assignment, and all fetch it with
//! SyncGroup (KIP-62, KIP-345, KIP-394, KIP-429).
//!
//! Rebalance state is in memory only and is lost when the coordinator moves. The log holds each group's last
//! completed generation, in its GroupMetadata record.
//!
//! Invariant: on the active coordinator, every classic group that has members is in [`ClassicGroups`], so a
//! handler may treat any other classic group as Empty. `ClassicGroups::load` ensures it after an election,
//! `ClassicGroups::restore` after a failed append, and `ClassicGroups::adopt` when a consumer group is
//! downgraded. In debug builds, `ClassicGroups::decide` asserts it for the group of each request and timer.

mod group;
mod join_group;
mod leave_group;
mod members;
mod offset_validation;
mod rebalance_and_timeouts;
mod recovery;
mod requests;
mod sync_and_heartbeat;
#[cfg(test)]
mod tests;
mod update;

use std::collections::BTreeMap;

use base::error_code::ErrorCode;
use base::time::MonoTime;
use machine::Ticket;
use protocol::group_record::GroupRecord;
use protocol::messages::heartbeat_request::HeartbeatRequest;
use protocol::messages::join_group_request::JoinGroupRequest;
use protocol::messages::leave_group_request::LeaveGroupRequest;
use protocol::messages::sync_group_request::SyncGroupRequest;
use protocol::records::group_metadata_key::GroupMetadataKey;

pub(crate) use group::ClassicGroup;
use group::State;
pub(crate) use members::Member;
pub use requests::check;
pub(crate) use requests::{heartbeat_response, join_error, leave_response, sync_error};
use update::GroupUpdate;

use crate::coordinator::{Context, Decision};
use crate::state::Groups;
use crate::{GroupId, MemberId};

/// A timer of a classic group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClassicTimer {
    /// The rebalance timeout of the join phase, or the initial rebalance delay.
    Join,
    /// The deadline for all members to send SyncGroup.
    Sync,
    /// The session timeout of a member or a pending member.
    Session(MemberId),
}

/// The in-memory classic groups of one `__consumer_offsets` partition.
#[derive(Debug, Default)]
pub struct ClassicGroups {
    groups: BTreeMap<GroupId, ClassicGroup>,
    /// The last generation of each group that was recently deleted or converted, and when the entry expires.
    /// If that write is rolled back, the group continues from here, so that the rollback does not reissue a
    /// generation. Generations can still repeat after a coordinator change, or when a deleted group is
    /// created again.
    removed: BTreeMap<GroupId, (i32, Option<MonoTime>)>,
}

/// How long the generation of a removed group is remembered. This is far longer than a write stays uncommitted.
const REMOVED_RETENTION_MS: i64 = 600_000;

impl ClassicGroups {
    /// Handles a JoinGroup. A request without a member id creates the group if it does not exist. `ticket` identifies
    /// the request if its response is deferred.
    pub(crate) fn join(
        &mut self,
        context: &Context<'_>,
        ticket: Ticket,
        request: JoinGroupRequest,
    ) -> Decision {
        let record = context.groups.classic.get(request.group_id.as_str());
        let mut decision = Decision::nothing();

        // A group that is not in memory is either Empty, with only its stored record, or does not exist.
        if !self.groups.contains_key(request.group_id.as_str()) {
            let id: GroupId = request.group_id.as_str().into();
            let group = match record {
                Some(record) => ClassicGroup::from_record(id.clone(), record),
                None if request.member_id.is_empty() => {
                    let group = ClassicGroup::new(id.clone(), context.now.wall);
                    decision.records.push(group.record());
                    group
                }
                None => {
                    let api_version = context.client.api_version;
                    let refusal = join_error(api_version, &request.member_id, ErrorCode::UNKNOWN_MEMBER_ID);
                    return Decision::reply(refusal);
                }
            };
            self.groups.insert(id, group);
        }

        let group = self.groups.get_mut(request.group_id.as_str()).expect("it was just inserted");
        let reply = GroupUpdate::new(context, group, &mut decision).join(ticket, &request);
        Decision { reply, ..decision }
    }

    /// Handles a SyncGroup.
    pub(crate) fn sync(
        &mut self,
        context: &Context<'_>,
        ticket: Ticket,
        request: SyncGroupRequest,
    ) -> Decision {
        let synced = |mut update: GroupUpdate<'_>| update.sync(ticket, &request);
        let (decision, synced) = self.decide(context, &request.group_id, synced);
        let synced = synced.unwrap_or(Err(ErrorCode::UNKNOWN_MEMBER_ID));
        Decision { reply: synced.unwrap_or_else(|code| Some(sync_error(code))), ..decision }
    }

    /// Handles a Heartbeat.
    pub(crate) fn heartbeat(&mut self, context: &Context<'_>, request: HeartbeatRequest) -> Decision {
        let (decision, result) =
            self.decide(context, &request.group_id, |mut update| update.heartbeat(&request));
        let code = result.unwrap_or(Err(ErrorCode::UNKNOWN_MEMBER_ID)).err().unwrap_or(ErrorCode::NONE);
        Decision { reply: Some(heartbeat_response(code)), ..decision }
    }

    /// Handles a LeaveGroup that [`check`] has converted to the batched form.
    pub(crate) fn leave(&mut self, context: &Context<'_>, request: LeaveGroupRequest) -> Decision {
        let LeaveGroupRequest { group_id, members, .. } = request;
        let api_version = context.client.api_version;
        if !self.groups.contains_key(group_id.as_str()) {
            return Decision::reply(leave_response(api_version, leave_group::unknown_members(members)));
        }
        let (decision, left) = self.decide(context, &group_id, |mut update| update.leave(members));
        Decision { reply: Some(leave_response(api_version, left.unwrap_or_default())), ..decision }
    }

    /// Handles an expired timer.
    pub(crate) fn timer(&mut self, context: &Context<'_>, id: &GroupId, timer: ClassicTimer) -> Decision {
        let on_timeout = |mut update: GroupUpdate<'_>| match timer {
            ClassicTimer::Join => update.on_join_timeout(),
            ClassicTimer::Sync => update.on_sync_timeout(),
            ClassicTimer::Session(member) => update.on_session_timeout(&member),
        };
        self.decide(context, id, on_timeout).0
    }

    /// Runs a handler on a group. The handler's result is `None` if the group is not in memory.
    fn decide<T>(
        &mut self,
        context: &Context<'_>,
        id: &str,
        decide: impl FnOnce(GroupUpdate<'_>) -> T,
    ) -> (Decision, Option<T>) {
        let mut decision = Decision::nothing();
        let group = self.groups.get_mut(id);
        debug_assert!(
            group.is_some() || context.groups.classic.get(id).is_none_or(|record| record.members.is_empty()),
            "a classic group with members is in memory"
        );
        let decided = group.map(|group| decide(GroupUpdate::new(context, group, &mut decision)));
        (decision, decided)
    }

    /// Returns the group if it is in memory. Any other classic group is Empty.
    pub(crate) fn get(&self, id: &str) -> Option<&ClassicGroup> {
        self.groups.get(id)
    }

    /// Takes a group out of memory, and remembers its generation in case the removal is rolled back.
    fn remove(&mut self, id: &str) -> Option<ClassicGroup> {
        let group = self.groups.remove(id)?;
        let before = self.removed.get(id).map_or(0, |(generation, _)| *generation);
        self.removed.insert(group.id.clone(), (group.generation.max(before), None));
        Some(group)
    }

    /// Forgets the generations of groups whose removal can no longer be rolled back.
    pub(crate) fn expire_removed(&mut self, now: MonoTime) {
        self.removed.retain(|_, (_, until)| now < *until.get_or_insert(now.plus_ms(REMOVED_RETENTION_MS)));
    }

    /// Removes an empty group and returns its tombstone. The caller deletes its offsets.
    ///
    /// # Errors
    /// The group does not exist, or is not Empty.
    pub(crate) fn delete(&mut self, groups: &Groups, id: &str) -> Result<GroupRecord, ErrorCode> {
        if !groups.classic.contains_key(id) {
            return Err(ErrorCode::GROUP_ID_NOT_FOUND);
        }
        if self.groups.get(id).is_some_and(|group| !matches!(group.state, State::Empty)) {
            return Err(ErrorCode::NON_EMPTY_GROUP);
        }
        // Pending members are dropped with the group. Their session timers will find nothing to expire.
        self.remove(id);
        Ok(GroupRecord::GroupMetadata(GroupMetadataKey { group: id.to_owned() }, None))
    }
}

//! Classic groups: members join, a leader among them assigns, all sync (KIP-62, KIP-345, KIP-394, KIP-429).
//!
//! Their life is here and dies with the leader; what the log keeps of each is its last complete generation. Invariant: a
//! group lives here if somebody joined it or its record has members; all others are empty, and are what their records say.

mod commit;
mod group;
mod join;
mod leadership;
mod leave;
mod members;
mod rebalance;
mod requests;
mod sync;
#[cfg(test)]
mod tests;
mod turn;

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
pub(crate) use requests::{heartbeat_answer, join_refusal, leave_answer, sync_refusal};
use turn::Turn;

use crate::coordinator::{Context, Decision};
use crate::state::Groups;
use crate::{GroupId, MemberId};

/// What becomes due in a classic group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClassicTimer {
    /// The time that members have to join.
    Join,
    /// The time that members have to ask for their assignment.
    Sync,
    /// The time within which something must be heard of a member.
    Session(MemberId),
}

/// The classic groups of a partition.
#[derive(Debug, Default)]
pub struct ClassicGroups {
    groups: BTreeMap<GroupId, ClassicGroup>,
    /// The last generation of each group that was recently deleted or converted, and when it is forgotten. If that write is rolled back, the group
    /// continues from here: like Kafka, a coordinator never issues a generation twice.
    removed: BTreeMap<GroupId, (i32, Option<MonoTime>)>,
}

/// Far longer than a write stays uncommitted.
const REMOVED_RETENTION_MS: i64 = 600_000;

impl ClassicGroups {
    /// Decides on a JoinGroup. Whoever has no id yet makes the group, if there is none.
    pub(crate) fn join(
        &mut self,
        context: &Context<'_>,
        ticket: Ticket,
        request: JoinGroupRequest,
    ) -> Decision {
        let record = context.groups.classic.get(request.group_id.as_str());
        let mut decision = Decision::nothing();
        if !self.groups.contains_key(request.group_id.as_str()) {
            let id: GroupId = request.group_id.as_str().into();
            let group = match record {
                Some(record) => ClassicGroup::recorded(id.clone(), record),
                None if request.member_id.is_empty() => {
                    let group = ClassicGroup::new(id.clone(), context.now.wall);
                    decision.records.push(group.record());
                    group
                }
                None => {
                    let api_version = context.client.api_version;
                    let refusal = join_refusal(api_version, &request.member_id, ErrorCode::UNKNOWN_MEMBER_ID);
                    return Decision::reply(refusal);
                }
            };
            self.groups.insert(id, group);
        }
        let group = self.groups.get_mut(request.group_id.as_str()).expect("it is there now");
        let reply = Turn::new(context, group, &mut decision).join(ticket, &request);
        Decision { reply, ..decision }
    }

    /// Decides on a SyncGroup.
    pub(crate) fn sync(
        &mut self,
        context: &Context<'_>,
        ticket: Ticket,
        request: SyncGroupRequest,
    ) -> Decision {
        let synced = |mut turn: Turn<'_>| turn.sync(ticket, &request);
        let (decision, synced) = self.decide(context, &request.group_id, synced);
        let synced = synced.unwrap_or(Err(ErrorCode::UNKNOWN_MEMBER_ID));
        Decision { reply: synced.unwrap_or_else(|code| Some(sync_refusal(code))), ..decision }
    }

    /// Decides on a Heartbeat.
    pub(crate) fn heartbeat(&mut self, context: &Context<'_>, request: HeartbeatRequest) -> Decision {
        let (decision, beat) = self.decide(context, &request.group_id, |mut turn| turn.heartbeat(&request));
        let code = beat.unwrap_or(Err(ErrorCode::UNKNOWN_MEMBER_ID)).err().unwrap_or(ErrorCode::NONE);
        Decision { reply: Some(heartbeat_answer(code)), ..decision }
    }

    /// Decides on a LeaveGroup, in the form of its newer versions.
    pub(crate) fn leave(&mut self, context: &Context<'_>, request: LeaveGroupRequest) -> Decision {
        let LeaveGroupRequest { group_id, members, .. } = request;
        let api_version = context.client.api_version;
        if !self.groups.contains_key(group_id.as_str()) {
            return Decision::reply(leave_answer(api_version, leave::unknown(members)));
        }
        let (decision, left) = self.decide(context, &group_id, |mut turn| turn.leave(members));
        Decision { reply: Some(leave_answer(api_version, left.unwrap_or_default())), ..decision }
    }

    /// Decides on what is due.
    pub(crate) fn timer(&mut self, context: &Context<'_>, id: &GroupId, timer: ClassicTimer) -> Decision {
        let due = |mut turn: Turn<'_>| match timer {
            ClassicTimer::Join => turn.join_time_is_over(),
            ClassicTimer::Sync => turn.sync_time_is_over(),
            ClassicTimer::Session(member) => turn.session_is_over(&member),
        };
        self.decide(context, id, due).0
    }

    /// Gives a group its turn, if it lives.
    fn decide<T>(
        &mut self,
        context: &Context<'_>,
        id: &str,
        decide: impl FnOnce(Turn<'_>) -> T,
    ) -> (Decision, Option<T>) {
        let mut decision = Decision::nothing();
        let group = self.groups.get_mut(id);
        let decided = group.map(|group| decide(Turn::new(context, group, &mut decision)));
        (decision, decided)
    }

    /// The group of this id, if it lives: all others are empty.
    pub(crate) fn get(&self, id: &str) -> Option<&ClassicGroup> {
        self.groups.get(id)
    }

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

    /// Removes an empty group. Gives the record that makes it go, offsets apart.
    ///
    /// # Errors
    /// There is no such group, or somebody is in it.
    pub(crate) fn delete(&mut self, groups: &Groups, id: &str) -> Result<GroupRecord, ErrorCode> {
        if !groups.classic.contains_key(id) {
            return Err(ErrorCode::GROUP_ID_NOT_FOUND);
        }
        if self.groups.get(id).is_some_and(|group| !matches!(group.state, State::Empty)) {
            return Err(ErrorCode::NON_EMPTY_GROUP);
        }
        // Those who were expected are not any more, and their timers find nothing.
        self.remove(id);
        Ok(GroupRecord::GroupMetadata(GroupMetadataKey { group: id.to_owned() }, None))
    }
}

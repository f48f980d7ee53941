//! What share groups and streams groups have in common: epochs, members, a target assignment, and changes by
//! records.

use std::sync::Arc;

use base::error_code::ErrorCode;
use base::refusal::Refusal;
use imbl::OrdMap;
use machine::TimerChange;
use protocol::group_record::GroupRecord;

use crate::coordinator::{Context, Decision, Timer};
use crate::request::Reply;
use crate::{GroupId, MemberId};

/// The member epoch with which a member leaves.
pub(crate) const LEAVE_EPOCH: i32 = -1;

/// The members of a group and their target assignment. Cloning is O(1).
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Membership<M, T> {
    /// The group epoch.
    pub(crate) epoch: i32,
    /// The hash of the subscribed topics' metadata: see [`crate::topic_hash`].
    pub(crate) metadata_hash: i64,
    /// The group epoch of the target assignment.
    pub(crate) assignment_epoch: i32,
    /// When the target assignment was computed, in epoch milliseconds; 0 if unknown.
    pub(crate) assignment_time_ms: i64,
    pub(crate) members: OrdMap<MemberId, Arc<M>>,
    pub(crate) targets: OrdMap<MemberId, Arc<T>>,
}

impl<M, T> Default for Membership<M, T> {
    fn default() -> Self {
        Self {
            epoch: 1,
            metadata_hash: 0,
            assignment_epoch: 1,
            assignment_time_ms: 0,
            members: OrdMap::new(),
            targets: OrdMap::new(),
        }
    }
}

impl<M: Clone + Default, T: Default> Membership<M, T> {
    /// Returns a member for replay. Creates it if compaction left its other records before its metadata.
    pub(crate) fn member_mut(&mut self, id: &str) -> &mut M {
        Arc::make_mut(self.members.entry(id.into()).or_default())
    }

    /// Returns a member's current state, or the default state if it is new.
    pub(crate) fn member(&self, id: &str) -> Arc<M> {
        self.members.get(id).cloned().unwrap_or_default()
    }

    pub(crate) fn target(&self, id: &str) -> Arc<T> {
        self.targets.get(id).cloned().unwrap_or_default()
    }

    pub(crate) fn set_target(&mut self, id: &str, target: Option<T>) {
        match target {
            Some(target) => drop(self.targets.insert(id.into(), Arc::new(target))),
            None => drop(self.targets.remove(id)),
        }
    }

    pub(crate) fn existing_member(&self, group: &str, id: &str) -> Result<&Arc<M>, Refusal> {
        let unknown = || {
            Refusal::new(
                ErrorCode::UNKNOWN_MEMBER_ID,
                format!("Member {id} is not a member of group {group}."),
            )
        };
        self.members.get(id).ok_or_else(unknown)
    }

    /// Rejects a new member if the group has reached `max_size`.
    pub(crate) fn check_size(&self, kind: &str, id: &str, max_size: i32) -> Result<(), Refusal> {
        if (self.members.len() as i64) < i64::from(max_size) || self.members.contains_key(id) {
            return Ok(());
        }
        let message = format!("The {kind} group has reached its maximum capacity of {max_size} members.");
        Err(Refusal::new(ErrorCode::GROUP_MAX_SIZE_REACHED, message))
    }

    pub(crate) fn needs_assignment(&self) -> bool {
        self.assignment_epoch < self.epoch
    }
}

/// Whether the minimum interval since the assignment at `last_ms` has passed.
pub(crate) fn may_assign(context: &Context<'_>, last_ms: i64, interval_ms: i32) -> bool {
    last_ms == 0 || interval_ms == 0 || context.now.wall.0 >= last_ms.saturating_add(interval_ms.into())
}

/// Checks a request's member epoch. `is_previous` accepts the previous epoch, as after a lost response.
pub(crate) fn check_epoch(kind: &str, received: i32, current: i32, is_previous: bool) -> Result<(), Refusal> {
    if received == current || (received < current && is_previous) {
        return Ok(());
    }
    let comparison = if received > current { "greater" } else { "smaller" };
    let message = format!(
        "The {kind} group member has a {comparison} member epoch ({received}) than the one known by the group coordinator ({current}). \
         The member must abandon all its partitions and rejoin."
    );
    Err(Refusal::new(ErrorCode::FENCED_MEMBER_EPOCH, message))
}

/// Returns INVALID_REQUEST unless `is_met`.
pub(crate) fn require(is_met: bool, message: &str) -> Result<(), Refusal> {
    if is_met { Ok(()) } else { Err(Refusal::invalid_request(message)) }
}

/// Whether Java's `trim`, which also removes control characters, would leave an empty string.
pub(crate) fn is_blank(text: &str) -> bool {
    text.chars().all(|character| character <= ' ')
}

/// A group whose state is defined by replaying its records.
pub(crate) trait ReplayedGroup: Clone + Default {
    /// Returns the group id of a record of this group type, and the record's effect on the group.
    fn record_group(record: &GroupRecord) -> Option<(&str, RecordEffect)>;

    /// Applies a record of this group.
    fn apply(&mut self, record: &GroupRecord);
}

/// What a record does to its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RecordEffect {
    /// Sets a value, and creates the group if necessary.
    Sets,
    /// Removes a value: a tombstone for part of the group.
    Clears,
    /// Deletes the group.
    Deletes,
}

impl RecordEffect {
    pub(crate) fn of<T>(value: &Option<T>) -> Self {
        if value.is_some() { Self::Sets } else { Self::Clears }
    }
}

/// Applies a record if it is about a group of this type. Returns the id of a group that it creates.
pub(crate) fn replay<'a, G: ReplayedGroup>(
    groups: &mut OrdMap<GroupId, Arc<G>>,
    record: &'a GroupRecord,
) -> Option<&'a str> {
    let (id, effect) = G::record_group(record)?;
    if effect == RecordEffect::Deletes {
        groups.remove(id);
        return None;
    }

    let is_created = effect == RecordEffect::Sets && !groups.contains_key(id);
    if is_created {
        groups.insert(id.into(), Arc::default());
    }
    Arc::make_mut(groups.get_mut(id)?).apply(record);
    is_created.then_some(id)
}

/// A decision in progress. Its records are applied to a copy of the group, so that each step sees the
/// previous ones.
pub(crate) struct GroupDraft<'a, G> {
    pub(crate) context: &'a Context<'a>,
    pub(crate) id: GroupId,
    pub(crate) group: G,
    pub(crate) decision: Decision,
}

impl<'a, G: ReplayedGroup> GroupDraft<'a, G> {
    pub(crate) fn new(context: &'a Context<'a>, id: &str, group: G) -> Self {
        Self { context, id: id.into(), group, decision: Decision::nothing() }
    }

    pub(crate) fn write(&mut self, record: GroupRecord) {
        self.group.apply(&record);
        self.decision.records.push(record);
    }

    pub(crate) fn arm(&mut self, timer: Timer, ms: i32) {
        self.decision.timers.push(TimerChange::Arm(timer, self.context.after_ms(ms)));
    }

    pub(crate) fn cancel(&mut self, timer: Timer) {
        self.decision.timers.push(TimerChange::Cancel(timer));
    }

    pub(crate) fn reply(self, reply: Reply) -> Decision {
        Decision { reply: Some(reply), ..self.decision }
    }
}

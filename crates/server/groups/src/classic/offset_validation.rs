//! The offset rules of classic groups: validation of OffsetCommit and OffsetDelete, and offset expiration.

use base::error_code::ErrorCode;
use base::time::WallTime;
use machine::TimerChange;
use protocol::messages::offset_commit_request::OffsetCommitRequest;

use super::ClassicGroups;
use super::group::State;
use super::update::GroupUpdate;
use crate::coordinator::{Context, Decision, Timer};
use crate::offsets::OffsetExpiry;
use crate::state::Groups;

impl ClassicGroups {
    /// Checks that an OffsetCommit comes from a member of the current generation, or from a non-member of an
    /// empty group. A member's commit resets its session timeout, unless the commit is transactional.
    pub(crate) fn validate_commit(
        &mut self,
        context: &Context<'_>,
        request: &OffsetCommitRequest,
        is_transactional: bool,
        timers: &mut Vec<TimerChange<Timer>>,
    ) -> Result<(), ErrorCode> {
        let Some(group) = self.groups.get_mut(request.group_id.as_str()) else {
            // A group that is not in memory is Empty.
            let is_member = request.generation_id_or_member_epoch >= 0;
            return if is_member { Err(ErrorCode::UNKNOWN_MEMBER_ID) } else { Ok(()) };
        };
        let mut decision = Decision::nothing();
        GroupUpdate::new(context, group, &mut decision).validate_commit(request, is_transactional)?;
        timers.extend(decision.timers);
        Ok(())
    }

    /// Checks that the group allows OffsetDelete. [`ClassicGroups::is_subscribed`] then decides for each
    /// topic.
    pub(crate) fn validate_offset_delete(&self, groups: &Groups, id: &str) -> Result<(), ErrorCode> {
        if !groups.classic.contains_key(id) {
            return Err(ErrorCode::GROUP_ID_NOT_FOUND);
        }
        match self.groups.get(id) {
            Some(group) if !matches!(group.state, State::Empty) && !group.uses_consumer_protocol() => {
                Err(ErrorCode::NON_EMPTY_GROUP)
            }
            _ => Ok(()),
        }
    }

    /// Whether a member subscribes to the topic. True if the consumers' subscriptions are unknown.
    pub(crate) fn is_subscribed(&self, id: &str, topic: &str) -> bool {
        self.groups.get(id).is_some_and(|group| group.is_subscribed(topic))
    }

    /// Returns when the retention period of the group's offsets starts. The caller exempts subscribed topics.
    pub(crate) fn expiry(&self, groups: &Groups, id: &str) -> OffsetExpiry {
        let from = |state_changed_at: Option<WallTime>| {
            state_changed_at.map_or(OffsetExpiry::FromCommit, OffsetExpiry::From)
        };
        match (self.groups.get(id), groups.classic.get(id)) {
            (Some(group), _) if group.protocol_type.is_none() => OffsetExpiry::FromCommit,
            (Some(group), _) => match group.state {
                State::Empty => from(group.state_changed_at),
                State::Stable { .. } if group.topics.is_some() => OffsetExpiry::FromCommit,
                _ => OffsetExpiry::Never,
            },
            (None, Some(record)) if !record.protocol_type.is_empty() => {
                from(Some(WallTime(record.current_state_timestamp)).filter(|at| at.0 >= 0))
            }
            (None, _) => OffsetExpiry::FromCommit,
        }
    }
}

impl GroupUpdate<'_> {
    fn validate_commit(
        &mut self,
        request: &OffsetCommitRequest,
        is_transactional: bool,
    ) -> Result<(), ErrorCode> {
        let (id, generation) = (request.member_id.as_str(), request.generation_id_or_member_epoch);
        if generation < 0 && matches!(self.group.state, State::Empty) {
            // The commit comes from the admin client, or from a consumer with manually assigned partitions.
            return Ok(());
        }

        let member = self.group.member(id, request.group_instance_id.as_deref())?;
        if generation != self.group.generation {
            return Err(ErrorCode::ILLEGAL_GENERATION);
        }
        if is_transactional {
            return Ok(());
        }

        if matches!(self.group.state, State::Completing { .. }) {
            return Err(ErrorCode::REBALANCE_IN_PROGRESS);
        }
        self.out.reset_session_timeout(member);
        Ok(())
    }
}

//! Who may commit and fetch offsets of a consumer group.

use std::sync::Arc;

use base::error_code::ErrorCode;
use base::uuid::Uuid;
use protocol::messages::offset_commit_request::OffsetCommitRequest;

use super::group::ConsumerGroup;
use super::member::{Member, find};
use crate::coordinator::Context;

/// The first version whose clients know epochs of members.
const EPOCHS_FROM: i16 = 9;

/// Who commits offsets to a consumer group.
#[derive(Debug)]
pub(crate) struct CommitAdmission {
    /// A member that is behind, and the epoch that it knows: it may commit what it had then already.
    behind: Option<(Arc<Member>, i32)>,
}

impl ConsumerGroup {
    /// Whether the request comes from a member, or from outside of an empty group.
    pub(crate) fn admit_commit(
        &self,
        context: &Context<'_>,
        request: &OffsetCommitRequest,
        is_transactional: bool,
    ) -> Result<CommitAdmission, ErrorCode> {
        let epoch = request.generation_id_or_member_epoch;
        if epoch < 0 && self.members.is_empty() {
            return Ok(CommitAdmission { behind: None });
        }
        let member = self.members.get(request.member_id.as_str()).ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
        if !is_transactional && !member.is_classic() && context.client.api_version < EPOCHS_FROM {
            return Err(ErrorCode::UNSUPPORTED_VERSION);
        }
        if epoch > member.epoch {
            return Err(member.stale());
        }
        Ok(CommitAdmission { behind: (epoch < member.epoch).then(|| (member.clone(), epoch)) })
    }

    /// Whether whoever fetches offsets may: a member of the current epoch, or nobody in particular.
    pub(crate) fn admit_fetch(&self, member_id: Option<&str>, member_epoch: i32) -> Result<(), ErrorCode> {
        let Some(member_id) = member_id else {
            return if member_epoch < 0 { Ok(()) } else { Err(ErrorCode::UNKNOWN_MEMBER_ID) };
        };
        let member = self.members.get(member_id).ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
        if member.epoch == member_epoch { Ok(()) } else { Err(member.stale()) }
    }
}

impl Member {
    /// What it is told when it names another epoch than its own.
    fn stale(&self) -> ErrorCode {
        if self.is_classic() { ErrorCode::ILLEGAL_GENERATION } else { ErrorCode::STALE_MEMBER_EPOCH }
    }
}

impl CommitAdmission {
    /// Whether the member may commit this partition.
    pub(crate) fn check(
        &self,
        context: &Context<'_>,
        topic_id: Uuid,
        topic: &str,
        partition: i32,
    ) -> Result<(), ErrorCode> {
        let Some((member, epoch)) = &self.behind else { return Ok(()) };
        let by_name = || context.surroundings.image.topic_by_name(topic).map_or(topic_id, |topic| topic.id.0);
        let topic_id = if topic_id == Uuid::ZERO { by_name() } else { topic_id };
        let place = (topic_id, partition);
        let held = find(&member.assigned, place).or_else(|| find(&member.revoking, place));
        if held.is_some_and(|held| held.since <= *epoch) { Ok(()) } else { Err(member.stale()) }
    }
}

//! Validates OffsetCommit and OffsetFetch requests against a consumer group's members and epochs.

use std::sync::Arc;

use base::error_code::ErrorCode;
use base::uuid::Uuid;
use protocol::messages::offset_commit_request::OffsetCommitRequest;

use super::group::ConsumerGroup;
use super::member::{Member, find};
use crate::coordinator::Context;

/// The first OffsetCommit version with member epochs.
const MEMBER_EPOCHS_FROM: i16 = 9;

/// The per-partition check that remains after an OffsetCommit has passed the group-level checks.
#[derive(Debug)]
pub(crate) struct CommitValidator {
    /// The member and the request's epoch, if that epoch is stale. The member may then commit only partitions
    /// that were assigned to it at or before that epoch (KIP-1251).
    stale_member: Option<(Arc<Member>, i32)>,
}

impl ConsumerGroup {
    /// Checks that an OffsetCommit comes from a member, or from a non-member of an empty group.
    pub(crate) fn validate_commit(
        &self,
        context: &Context<'_>,
        request: &OffsetCommitRequest,
        is_transactional: bool,
    ) -> Result<CommitValidator, ErrorCode> {
        let epoch = request.generation_id_or_member_epoch;
        if epoch < 0 && self.members.is_empty() {
            return Ok(CommitValidator { stale_member: None });
        }
        let member = self.members.get(request.member_id.as_str()).ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
        if !is_transactional && !member.is_classic() && context.client.api_version < MEMBER_EPOCHS_FROM {
            return Err(ErrorCode::UNSUPPORTED_VERSION);
        }
        if epoch > member.epoch {
            return Err(member.stale_epoch_error());
        }
        Ok(CommitValidator { stale_member: (epoch < member.epoch).then(|| (member.clone(), epoch)) })
    }

    /// Checks that an OffsetFetch comes from a member with its current epoch, or names no member.
    pub(crate) fn validate_fetch(&self, member_id: Option<&str>, member_epoch: i32) -> Result<(), ErrorCode> {
        let Some(member_id) = member_id else {
            return if member_epoch < 0 { Ok(()) } else { Err(ErrorCode::UNKNOWN_MEMBER_ID) };
        };
        let member = self.members.get(member_id).ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
        if member.epoch == member_epoch { Ok(()) } else { Err(member.stale_epoch_error()) }
    }
}

impl Member {
    /// Returns the error for a request whose epoch is not the member's.
    fn stale_epoch_error(&self) -> ErrorCode {
        if self.is_classic() { ErrorCode::ILLEGAL_GENERATION } else { ErrorCode::STALE_MEMBER_EPOCH }
    }
}

impl CommitValidator {
    /// Checks that the member may commit this partition.
    pub(crate) fn check(
        &self,
        context: &Context<'_>,
        topic_id: Uuid,
        topic: &str,
        partition: i32,
    ) -> Result<(), ErrorCode> {
        let Some((member, epoch)) = &self.stale_member else { return Ok(()) };
        let by_name = || context.coordinator.image.topic_by_name(topic).map_or(topic_id, |topic| topic.id.0);
        let topic_id = if topic_id == Uuid::ZERO { by_name() } else { topic_id };
        let partition_id = (topic_id, partition);
        let entry = find(&member.assigned, partition_id).or_else(|| find(&member.revoking, partition_id));
        if entry.is_some_and(|entry| entry.assignment_epoch <= *epoch) {
            Ok(())
        } else {
            Err(member.stale_epoch_error())
        }
    }
}

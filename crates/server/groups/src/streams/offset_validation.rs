//! Validates offset commits, fetches and deletions against a streams group's members and topology.

use base::error_code::ErrorCode;
use protocol::messages::offset_commit_request::OffsetCommitRequest;

use super::configured_topology::sources;
use super::group::StreamsGroup;

/// The first OffsetCommit version with member epochs.
const MEMBER_EPOCHS_FROM: i16 = 9;

impl StreamsGroup {
    /// Validates an OffsetCommit. With a stale epoch a member may commit only tasks assigned at or before
    /// that epoch.
    pub(crate) fn validate_commit(
        &self,
        request: &OffsetCommitRequest,
        api_version: i16,
        is_transactional: bool,
    ) -> Result<(), ErrorCode> {
        // A negative epoch means that the sender is no member, such as the admin client. That is allowed only in an
        // empty group.
        let epoch = request.generation_id_or_member_epoch;
        if epoch < 0 && self.membership.members.is_empty() {
            return Ok(());
        }
        let member =
            self.membership.members.get(request.member_id.as_str()).ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
        if !is_transactional && api_version < MEMBER_EPOCHS_FROM {
            return Err(ErrorCode::UNSUPPORTED_VERSION);
        }

        let is_assigned_since = |topic: &str, partition: i32| {
            let since =
                self.subtopology_of(topic).and_then(|id| member.assigned_at.get(&(id.into(), partition)));
            since.is_some_and(|since| *since <= epoch)
        };
        let are_all_assigned_since = || {
            request.topics.iter().all(|topic| {
                topic
                    .partitions
                    .iter()
                    .all(|partition| is_assigned_since(&topic.name, partition.partition_index))
            })
        };
        if epoch == member.epoch || (epoch < member.epoch && are_all_assigned_since()) {
            Ok(())
        } else {
            Err(ErrorCode::STALE_MEMBER_EPOCH)
        }
    }

    /// Checks that an OffsetFetch comes from a member with its current epoch, or names no member.
    pub(crate) fn validate_fetch(&self, member_id: Option<&str>, epoch: i32) -> Result<(), ErrorCode> {
        if member_id.is_none() && epoch < 0 {
            return Ok(());
        }
        let member =
            member_id.and_then(|id| self.membership.members.get(id)).ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
        if member.epoch == epoch { Ok(()) } else { Err(ErrorCode::STALE_MEMBER_EPOCH) }
    }

    pub(crate) fn is_subscribed_to(&self, topic: &str) -> bool {
        !self.membership.members.is_empty() && self.subtopology_of(topic).is_some()
    }

    /// The id of the subtopology that reads a topic.
    fn subtopology_of(&self, topic: &str) -> Option<&str> {
        let subtopology = self
            .topology
            .as_ref()?
            .subtopologies
            .iter()
            .find(|subtopology| sources(subtopology).any(|source| source == topic))?;
        Some(&subtopology.subtopology_id)
    }
}

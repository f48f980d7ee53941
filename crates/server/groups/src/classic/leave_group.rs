//! LeaveGroup: members leave a classic group, or the admin client removes them.

use base::error_code::ErrorCode;
use protocol::messages::leave_group_request::MemberIdentity;
use protocol::messages::leave_group_response::MemberResponse;

use super::group::State;
use super::update::GroupUpdate;

impl GroupUpdate<'_> {
    /// Removes the listed members, and rebalances if any was found. Returns a result for each.
    pub(super) fn leave(&mut self, members: Vec<MemberIdentity>) -> Vec<MemberResponse> {
        let responses: Vec<_> = members.into_iter().map(|member| self.leave_one(member)).collect();
        let is_empty = matches!(self.group.state, State::Empty);
        if !is_empty && responses.iter().any(|response| response.error_code.is_none()) {
            self.rebalance();
        }
        responses
    }

    /// Removes one member that a LeaveGroup names, and returns that member's entry of the response.
    fn leave_one(&mut self, leaving: MemberIdentity) -> MemberResponse {
        let (id, instance) = (leaving.member_id.as_str(), leaving.group_instance_id.as_deref());
        let group = &*self.group;
        let found = match instance {
            // The admin client identifies a static member by its instance id alone.
            Some(instance) if id.is_empty() => group
                .members
                .by_instance(instance)
                .map(|member| member.id.clone())
                .ok_or(ErrorCode::UNKNOWN_MEMBER_ID),

            // A pending member got its id with MEMBER_ID_REQUIRED, and has not joined with that id yet.
            _ if group.pending_members.contains(id) => Ok(id.into()),
            _ => group.member(id, instance).map(|member| member.id.clone()),
        };

        let error_code = match found {
            Ok(id) => {
                let reason = leaving.reason.as_deref().unwrap_or("not provided");
                tracing::info!(group = %self.group.id, member = %id, reason, "a member leaves a classic group");

                // The error code is for the member's own pending JoinGroup or SyncGroup, not for this request.
                self.remove(&id, ErrorCode::UNKNOWN_MEMBER_ID);
                ErrorCode::NONE
            }
            Err(code) => code,
        };

        MemberResponse {
            member_id: leaving.member_id,
            group_instance_id: leaving.group_instance_id,
            error_code,
        }
    }
}

/// Returns UNKNOWN_MEMBER_ID for each member, for a group that is empty or does not exist.
pub(super) fn unknown_members(members: Vec<MemberIdentity>) -> Vec<MemberResponse> {
    let responses = members.into_iter().map(|leaving| MemberResponse {
        member_id: leaving.member_id,
        group_instance_id: leaving.group_instance_id,
        error_code: ErrorCode::UNKNOWN_MEMBER_ID,
    });
    responses.collect()
}

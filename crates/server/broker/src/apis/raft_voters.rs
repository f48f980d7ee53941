//! AddRaftVoter, RemoveRaftVoter and UpdateRaftVoter: change the voters of the metadata quorum (KIP-853).
//! Forwarded to the controller.

use base::error_code::ErrorCode;
use net::session::Close;

use super::forward;
use crate::handler_context::Call;

pub(crate) fn handle(call: Call<'_>) -> Result<(), Close> {
    // These APIs report an inactive controller as NOT_LEADER_OR_FOLLOWER.
    forward::submit(&call, call.decode_any()?, |code| match code {
        ErrorCode::NOT_CONTROLLER => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        code => code,
    })
}

//! Validation and responses of the classic protocol's requests, shared by classic groups and consumer groups.

use base::config::BrokerConfig;
use base::error_code::ErrorCode;
use machine::Ticket;
use protocol::messages::heartbeat_response::HeartbeatResponse;
use protocol::messages::join_group_request::JoinGroupRequest;
use protocol::messages::join_group_response::JoinGroupResponse;
use protocol::messages::leave_group_request::{LeaveGroupRequest, MemberIdentity};
use protocol::messages::leave_group_response::{LeaveGroupResponse, MemberResponse};
use protocol::messages::sync_group_request::SyncGroupRequest;
use protocol::messages::sync_group_response::SyncGroupResponse;

use super::members::PendingRequest;
use crate::request::{Client, GroupRequest, Reply};

/// The first LeaveGroup version with a list of members.
const BATCHED_LEAVE_FROM: i16 = 3;

/// Runs the checks that need no group state, and converts old request versions to the newest form.
///
/// # Errors
/// The error response, if the request is invalid.
pub fn check(client: &Client, config: &BrokerConfig, body: GroupRequest) -> Result<GroupRequest, Box<Reply>> {
    let no_group = |group_id: &str| {
        if group_id.is_empty() { Err(ErrorCode::INVALID_GROUP_ID) } else { Ok(()) }
    };
    match body {
        GroupRequest::JoinGroup(request) => no_group(&request.group_id)
            .and_then(|()| check_session(&request, config))
            .map_err(|code| join_error(client.api_version, &request.member_id, code).into())
            .map(|()| GroupRequest::JoinGroup(with_rebalance_timeout(request, client.api_version))),
        GroupRequest::SyncGroup(request) => check_protocol(&request, client.api_version)
            .and_then(|()| no_group(&request.group_id))
            .map_err(|code| sync_error(code).into())
            .map(|()| GroupRequest::SyncGroup(request)),
        GroupRequest::Heartbeat(request) => {
            let checked = no_group(&request.group_id);
            checked.map_err(|code| heartbeat_response(code).into()).map(|()| GroupRequest::Heartbeat(request))
        }
        GroupRequest::LeaveGroup(request) => no_group(&request.group_id)
            .map_err(|error_code| {
                Reply::LeaveGroup(LeaveGroupResponse { error_code, ..LeaveGroupResponse::default() }).into()
            })
            .map(|()| GroupRequest::LeaveGroup(with_members(request, client.api_version))),
        other => Ok(other),
    }
}

fn check_session(request: &JoinGroupRequest, config: &BrokerConfig) -> Result<(), ErrorCode> {
    let allowed = config.group_min_session_timeout_ms..=config.group_max_session_timeout_ms;
    if allowed.contains(&request.session_timeout_ms) {
        Ok(())
    } else {
        Err(ErrorCode::INVALID_SESSION_TIMEOUT)
    }
}

/// Checks that a SyncGroup of version 5 or later names the protocol type and the protocol.
fn check_protocol(request: &SyncGroupRequest, api_version: i16) -> Result<(), ErrorCode> {
    let has_protocol = request.protocol_type.is_some() && request.protocol_name.is_some();
    if api_version < 5 || has_protocol { Ok(()) } else { Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL) }
}

/// JoinGroup version 0 has no rebalance timeout, and uses the session timeout instead.
fn with_rebalance_timeout(mut request: JoinGroupRequest, api_version: i16) -> JoinGroupRequest {
    if api_version == 0 {
        request.rebalance_timeout_ms = request.session_timeout_ms;
    }
    request
}

/// Converts a LeaveGroup of a single member, from before version 3, to the batched form.
fn with_members(mut request: LeaveGroupRequest, api_version: i16) -> LeaveGroupRequest {
    if api_version < BATCHED_LEAVE_FROM {
        let member_id = std::mem::take(&mut request.member_id);
        request.members = vec![MemberIdentity { member_id, ..MemberIdentity::default() }];
    }
    request
}

/// Builds a LeaveGroup response. Before version 3 the single member's error is the top-level error.
pub(crate) fn leave_response(api_version: i16, members: Vec<MemberResponse>) -> Reply {
    let response = match &members[..] {
        [only] if api_version < BATCHED_LEAVE_FROM => {
            LeaveGroupResponse { error_code: only.error_code, ..LeaveGroupResponse::default() }
        }
        _ => LeaveGroupResponse { members, ..LeaveGroupResponse::default() },
    };
    Reply::LeaveGroup(response)
}

/// Builds a Heartbeat response.
pub(crate) fn heartbeat_response(error_code: ErrorCode) -> Reply {
    Reply::Heartbeat(HeartbeatResponse { error_code, ..HeartbeatResponse::default() })
}

/// Builds a JoinGroup error response.
pub(crate) fn join_error(api_version: i16, member_id: &str, error_code: ErrorCode) -> Reply {
    Reply::JoinGroup(JoinGroupResponse {
        error_code,
        // The protocol name is nullable only from version 7.
        protocol_name: (api_version < 7).then(String::new),
        member_id: member_id.to_owned(),
        ..JoinGroupResponse::default()
    })
}

/// Builds a SyncGroup error response.
pub(crate) fn sync_error(error_code: ErrorCode) -> Reply {
    Reply::SyncGroup(SyncGroupResponse { error_code, ..SyncGroupResponse::default() })
}

impl PendingRequest {
    /// Returns the error response for this pending request. A JoinGroup response carries `member_id`.
    pub(super) fn refuse(self, member_id: &str, code: ErrorCode) -> (Ticket, Reply) {
        match self {
            Self::Join { ticket, api_version } => (ticket, join_error(api_version, member_id, code)),
            Self::Sync { ticket } => (ticket, sync_error(code)),
        }
    }

    pub(super) fn ticket(self) -> Ticket {
        match self {
            Self::Join { ticket, .. } | Self::Sync { ticket } => ticket,
        }
    }
}

//! CreateAcls: adds ACLs. Forwarded to the controller (`metadata::controller::acls`).

use base::error_code::ErrorCode;
use protocol::messages::create_acls_request::CreateAclsRequest;
use protocol::messages::create_acls_response::{AclCreationResult, CreateAclsResponse};

pub(crate) use super::forward::handle;

/// Returns a response with `error_code` for every item of the request.
pub(super) fn error_response(request: CreateAclsRequest, error_code: ErrorCode) -> CreateAclsResponse {
    let results = vec![AclCreationResult { error_code, error_message: None }; request.creations.len()];
    CreateAclsResponse { results, ..Default::default() }
}

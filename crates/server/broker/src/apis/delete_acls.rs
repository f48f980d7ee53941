//! DeleteAcls: deletes the ACLs that match filters. Forwarded to the controller
//! (`metadata::controller::acls`).

use base::error_code::ErrorCode;
use protocol::messages::delete_acls_request::DeleteAclsRequest;
use protocol::messages::delete_acls_response::{DeleteAclsFilterResult, DeleteAclsResponse};

pub(crate) use super::forward::handle;

/// Returns a response with `error_code` for every item of the request.
pub(super) fn error_response(request: DeleteAclsRequest, error_code: ErrorCode) -> DeleteAclsResponse {
    let result = DeleteAclsFilterResult { error_code, error_message: None, matching_acls: Vec::new() };
    DeleteAclsResponse { filter_results: vec![result; request.filters.len()], ..Default::default() }
}

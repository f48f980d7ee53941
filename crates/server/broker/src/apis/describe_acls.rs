//! DescribeAcls: the ACLs that a filter selects, grouped by resource pattern.

use base::error_code::ErrorCode;
use net::session::Close;
use protocol::messages::describe_acls_request::DescribeAclsRequest;
use protocol::messages::describe_acls_response::{
    AclDescription, DescribeAclsResource, DescribeAclsResponse,
};
use security::acl::{Acl, AclFilter};

use crate::handler_context::Call;

/// Responds with the matching ACLs of the current metadata image.
pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: DescribeAclsRequest = call.decode()?;
    let refuse = |error_code, message: &str| {
        call.send_response(&DescribeAclsResponse {
            error_code,
            error_message: Some(message.to_owned()),
            ..Default::default()
        })
    };
    if call.broker.access().policy().is_none() {
        return refuse(ErrorCode::SECURITY_DISABLED, "No Authorizer is configured on the broker");
    }

    let filter = AclFilter::from_codes(
        (request.resource_type_filter, request.resource_name_filter, request.pattern_type_filter),
        (request.principal_filter, request.host_filter, request.operation, request.permission_type),
    );
    if filter.has_unknown() {
        return refuse(ErrorCode::INVALID_REQUEST, "The filter has an unknown element.");
    }

    let image = call.broker.image();
    let acls: Vec<&Acl> = image.acl_index().iter().filter(|acl| filter.matches(acl)).collect();
    let entry = |acl: &&Acl| AclDescription {
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation: acl.operation as i8,
        permission_type: acl.permission as i8,
    };

    // The index lists the ACLs of one resource pattern together, so `chunk_by` gives one group for each pattern.
    let resources =
        acls.chunk_by(|acl, next| acl.resource() == next.resource()).map(|acls| DescribeAclsResource {
            resource_type: acls[0].resource_type as i8,
            resource_name: acls[0].name.clone(),
            pattern_type: acls[0].pattern as i8,
            acls: acls.iter().map(entry).collect(),
        });
    call.send_response(&DescribeAclsResponse { resources: resources.collect(), ..Default::default() })
}

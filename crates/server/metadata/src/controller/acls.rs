//! CreateAcls (30) and DeleteAcls (31). Creating an ACL that exists succeeds and writes nothing.

use std::collections::BTreeSet;

use base::error_code::ErrorCode;
use base::refusal::{Refusal, code_and_message};
use protocol::messages::create_acls_request::CreateAclsRequest;
use protocol::messages::create_acls_response::{AclCreationResult, CreateAclsResponse};
use protocol::messages::delete_acls_request::DeleteAclsRequest;
use protocol::messages::delete_acls_response::{
    DeleteAclsFilterResult, DeleteAclsMatchingAcl, DeleteAclsResponse,
};
use protocol::metadata_record::MetadataRecord;
use protocol::records::access_control_entry_record::AccessControlEntryRecord;
use protocol::records::remove_access_control_entry_record::RemoveAccessControlEntryRecord;
use security::acl::{
    Acl, AclFilter, CLUSTER, HostRange, Operation, PatternType, PermissionType, ResourceType,
};

use super::Random;
use super::topics::{RECORDS_PER_REQUEST_MAX, check_record_count};
use crate::image::{Image, METADATA_VERSION, acl_of};
use crate::record_versions::level;

/// Handles CreateAcls. Returns the records and the response. Without an authorizer, every creation fails.
pub(super) fn create(
    image: &Image,
    has_authorizer: bool,
    request: &CreateAclsRequest,
    random: &mut dyn Random,
) -> (Vec<MetadataRecord>, CreateAclsResponse) {
    let mut records = Vec::new();
    let mut results = Vec::new();
    let mut seen = BTreeSet::new();
    let mut copied = super::mirrors::copied_acls(image);

    for creation in request.creations.iter().cloned() {
        let record = AccessControlEntryRecord {
            id: random.uuid(),
            resource_type: creation.resource_type,
            resource_name: creation.resource_name,
            pattern_type: creation.resource_pattern_type,
            principal: creation.principal,
            host: creation.host,
            operation: creation.operation,
            permission_type: creation.permission_type,
            ..Default::default()
        };
        let acl = acl_of(&record);
        let (error_code, error_message) = code_and_message(
            check_request(has_authorizer, request.creations.len()).and_then(|()| validate(image, &acl)),
        );

        if error_code.is_none()
            && let Some(id) = copied.remove(&acl)
        {
            // A mirror has copied the same ACL. Under a new id the ACL belongs to this cluster, so that no mirror
            // deletes it.
            records
                .extend([RemoveAccessControlEntryRecord { id, ..Default::default() }.into(), record.into()]);
        } else if error_code.is_none() && !image.acl_index().contains(&acl) && seen.insert(acl) {
            records.push(MetadataRecord::AccessControlEntry(record));
        }
        results.push(AclCreationResult { error_code, error_message });
    }
    (records, CreateAclsResponse { results, ..Default::default() })
}

/// Handles DeleteAcls. Returns the records and the response. Without an authorizer, every filter fails.
pub(super) fn delete(
    image: &Image,
    has_authorizer: bool,
    request: &DeleteAclsRequest,
) -> (Vec<MetadataRecord>, DeleteAclsResponse) {
    let failure = |refusal: Refusal| DeleteAclsFilterResult {
        error_code: refusal.code,
        error_message: refusal.message,
        matching_acls: Vec::new(),
    };
    let refuse_all = |refusal| {
        (
            Vec::new(),
            DeleteAclsResponse {
                filter_results: vec![failure(refusal); request.filters.len()],
                ..Default::default()
            },
        )
    };
    if let Err(refusal) = check_request(has_authorizer, request.filters.len()) {
        return refuse_all(refusal);
    }

    // The ACLs are sorted by resource name, so that a filter with an exact name needs only a binary search.
    let mut acls: Vec<_> = image.acls().map(|record| (acl_of(record), record.id)).collect();
    acls.sort_by(|(a, _), (b, _)| a.name.cmp(&b.name));

    let mut ids = BTreeSet::new();
    let mut filter_results = Vec::new();
    let mut matches = 0;
    for requested in request.filters.iter().cloned() {
        let filter = AclFilter::from_codes(
            (requested.resource_type_filter, requested.resource_name_filter, requested.pattern_type_filter),
            (
                requested.principal_filter,
                requested.host_filter,
                requested.operation,
                requested.permission_type,
            ),
        );
        if filter.has_unknown() {
            filter_results.push(failure(Refusal::invalid_request("The filter has an unknown element.")));
            continue;
        }

        // A MATCH filter also selects prefixed and wildcard ACLs, which have other names, so it must look at all ACLs.
        let candidates = match filter.name.as_ref().filter(|_| filter.pattern != PatternType::Match) {
            Some(name) => {
                &acls[acls.partition_point(|(acl, _)| acl.name < *name)
                    ..acls.partition_point(|(acl, _)| acl.name <= *name)]
            }
            None => &acls,
        };

        let (matching_acls, matched): (Vec<_>, Vec<_>) = candidates
            .iter()
            .filter(|(acl, _)| filter.matches(acl))
            .map(|(acl, id)| (deleted(acl.clone()), *id))
            .unzip();
        matches += matched.len();
        ids.extend(matched);
        // Overlapping filters repeat ACLs in the response, which must stay bounded too: it may list about ten times as
        // many ACLs as one request may remove.
        if ids.len().max(matches / 10) > RECORDS_PER_REQUEST_MAX {
            return refuse_all(Refusal::invalid_request(format!(
                "Cannot remove more than {RECORDS_PER_REQUEST_MAX} acls in a single delete operation."
            )));
        }
        filter_results.push(DeleteAclsFilterResult {
            matching_acls,
            error_code: ErrorCode::NONE,
            error_message: None,
        });
    }

    let records = ids.into_iter().map(|id| {
        MetadataRecord::RemoveAccessControlEntry(RemoveAccessControlEntryRecord { id, ..Default::default() })
    });
    (records.collect(), DeleteAclsResponse { filter_results, ..Default::default() })
}

fn check_request(has_authorizer: bool, items: usize) -> Result<(), Refusal> {
    if !has_authorizer {
        return Err(Refusal::new(ErrorCode::SECURITY_DISABLED, "No Authorizer is configured."));
    }
    check_record_count(items)
}

/// Checks that an ACL may be created: it is specific and complete, and its host is valid at this `metadata.version`.
pub(super) fn validate(image: &Image, acl: &Acl) -> Result<(), Refusal> {
    // A host with a slash is an address range in CIDR notation.
    if acl.host.contains('/') {
        if image.feature(METADATA_VERSION) < level::CIDR_ACLS {
            let message = "CIDR-based ACL host patterns require metadata version 4.4-IV1 or higher.";
            return Err(Refusal::new(ErrorCode::UNSUPPORTED_VERSION, message));
        }
        if HostRange::parse(&acl.host).is_none() {
            return Err(Refusal::invalid_request(format!("Invalid CIDR notation '{:.100}'", acl.host)));
        }
    }

    let is_filter = acl.resource_type == ResourceType::Any
        || matches!(acl.pattern, PatternType::Any | PatternType::Match)
        || acl.operation == Operation::Any
        || acl.permission == PermissionType::Any;
    let problems = [
        (
            acl.has_unknown() || is_filter,
            "An ACL needs a specific resource type, pattern type, operation and permission type",
        ),
        (
            acl.resource_type == ResourceType::Cluster && acl.name != CLUSTER,
            "The only valid name for the CLUSTER resource is kafka-cluster",
        ),
        (acl.host.is_empty(), "Host pattern cannot be null or empty"),
        (acl.name.is_empty(), "Invalid empty resource name"),
        (!acl.principal.contains(':'), "Could not parse the principal: expected Type:name"),
    ];

    problems
        .into_iter()
        .find(|(applies, _)| *applies)
        .map_or(Ok(()), |(_, message)| Err(Refusal::invalid_request(message)))
}

fn deleted(acl: Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl {
        error_code: ErrorCode::NONE,
        error_message: None,
        resource_type: acl.resource_type as i8,
        resource_name: acl.name,
        pattern_type: acl.pattern as i8,
        principal: acl.principal,
        host: acl.host,
        operation: acl.operation as i8,
        permission_type: acl.permission as i8,
    }
}

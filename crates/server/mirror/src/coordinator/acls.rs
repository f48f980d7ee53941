//! Copies ACLs, and lists the users whose passwords cannot be copied.
//!
//! Invariant: it deletes only the ACLs that this mirror created. The controller enforces that by their ids.

use std::collections::{BTreeMap, BTreeSet};

use base::error_code::ErrorCode;
use mirror_api::{AclEntry, MirrorCommand};
use protocol::messages::describe_acls_request::DescribeAclsRequest;
use protocol::messages::describe_user_scram_credentials_request::DescribeUserScramCredentialsRequest;
use security::acl::{PermissionType, ResourceType};

use super::Findings;
use crate::error::{Error, Result};
use crate::mirror::{Mirror, View};
use crate::source::Metadata;

/// The code that matches every type and operation in a filter.
const ANY: i8 = 1;
const ACLS_PER_REQUEST: usize = 1000;

pub(super) async fn sync(
    mirror: &Mirror,
    view: &View,
    source: &Metadata,
    findings: &mut Findings,
) -> Result<()> {
    if mirror.settings.acls.exclude.matches("") {
        return Ok(());
    }
    let wanted = describe(source).await?;
    findings.notes.extend(missing_users(view, source, wanted.iter().flatten()).await);
    // A source without an authorizer has not deleted its ACLs.
    let Some(mut wanted) = wanted else { return Ok(()) };
    wanted.retain(|((_, name, _), (principal, ..))| mirror.settings.acls.selects(&[name, principal]));
    let Some(policy) = mirror.local.broker.access().policy() else {
        let text = "the source has ACLs, but this cluster has no authorizer, so every client may use the copies; set \
                    authorizer.class.name, or acls.exclude=.*";
        findings.problems.extend((!wanted.is_empty()).then(|| (String::new(), text.to_owned())));
        return Ok(());
    };
    let existing = view.image.acls().map(|acl| {
        let resource = (acl.resource_type, acl.resource_name.clone(), acl.pattern_type);
        (
            (resource, (acl.principal.clone(), acl.host.clone(), acl.operation, acl.permission_type)),
            acl.id.as_u128(),
        )
    });
    let existing: BTreeMap<AclEntry, u128> = existing.collect();
    let is_on_cluster = |((kind, ..), _): &AclEntry| *kind == ResourceType::Cluster as i8;
    if policy.allows_unprotected && !existing.keys().any(is_on_cluster) && wanted.iter().any(is_on_cluster) {
        wanted.retain(|acl| !is_on_cluster(acl));
        findings.notes.push("ACLs on the cluster are not copied: with allow.everyone.if.no.acl.found, the first would lock out the brokers".to_owned());
    }
    let is_own_grant = |(acl, id): &(&AclEntry, &u128)| {
        let ((kind, name, _), (.., permission)) = acl;
        !view.definition.owns_acl(**id)
            && !wanted.contains(*acl)
            && *permission != PermissionType::Deny as i8
            && *kind == ResourceType::Topic as i8
            && (name == "*"
                || view.topics.range(name.clone()..).next().is_some_and(|(topic, _)| topic.starts_with(name)))
    };
    let own = existing.iter().filter(is_own_grant).map(|(((_, name, _), (principal, ..)), _)| {
        format!(
            "{principal} has a permission on the topic {name} here that the source does not grant; \
             the mirror did not create it"
        )
    });
    findings.notes.extend(BTreeSet::from_iter(own));
    let removed =
        existing.iter().filter(|(acl, id)| view.definition.owns_acl(**id) && !wanted.contains(*acl));
    let removed = removed
        .map(|(acl, id)| (acl.1.3 == PermissionType::Deny as i8, MirrorCommand::RemoveAcl(*id as u64)));
    let added = wanted.iter().filter(|acl| !existing.contains_key(*acl));
    let added = added.map(|acl| (acl.1.3 != PermissionType::Deny as i8, MirrorCommand::AddAcl(acl.clone())));
    // What takes a permission away comes before what grants one.
    for commands in
        crate::tasks::grouped(removed.chain(added)).values().flat_map(|all| all.chunks(ACLS_PER_REQUEST))
    {
        mirror.local.command_mirror(&mirror.name, commands).await?;
    }
    Ok(())
}

/// Returns `None` if the source has no authorizer.
async fn describe(source: &Metadata) -> Result<Option<BTreeSet<AclEntry>>> {
    let request = DescribeAclsRequest {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    };
    let response = source.channel.call(request).await?;
    if response.error_code == ErrorCode::SECURITY_DISABLED {
        return Ok(None);
    }
    Error::check(response.error_code, None)?;
    let acls = response.resources.into_iter().flat_map(|one| {
        let resource = (one.resource_type, one.resource_name, one.pattern_type);
        one.acls
            .into_iter()
            .map(move |acl| (resource.clone(), (acl.principal, acl.host, acl.operation, acl.permission_type)))
    });
    Ok(Some(acls.collect()))
}

async fn missing_users(
    view: &View,
    source: &Metadata,
    acls: impl Iterator<Item = &AclEntry>,
) -> Option<String> {
    let mut users: BTreeSet<String> =
        acls.filter_map(|(_, (principal, ..))| Some(principal.strip_prefix("User:")?.to_owned())).collect();
    // Kafka before 2.7 and managed services do not list their users.
    let described = source.channel.call(DescribeUserScramCredentialsRequest { users: None }).await;
    users.extend(described.into_iter().flat_map(|response| response.results).map(|row| row.user));
    view.image
        .scram_credentials()
        .map(|one| one.name.as_str())
        .chain(["*", "ANONYMOUS"])
        .for_each(|user| _ = users.remove(user));
    (!users.is_empty()).then(|| {
        format!(
            "passwords cannot be copied; these users have no SCRAM credential here: {}",
            Vec::from_iter(users).join(", ")
        )
    })
}

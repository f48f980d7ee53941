//! Copies ACLs, and lists the users whose passwords cannot be copied.
//!
//! Invariant: a mirror deletes only the ACLs that it created, or adopted in a reversal. The controller enforces that
//! by the ACLs' ids.

mod plan;
mod scope;

use std::collections::{BTreeMap, BTreeSet};

use base::error_code::ErrorCode;
use protocol::messages::describe_acls_request::DescribeAclsRequest;
use protocol::messages::describe_user_scram_credentials_request::DescribeUserScramCredentialsRequest;
use reports::mirrors::{AclEntry, MirrorCommand};
use security::acl::{Acl, ResourceType};

use super::Findings;
use super::ownership::{GroupOwners, Owner};
use crate::error::{Error, Result};
use crate::mirror::{Mirror, View};
use crate::source::Metadata;
use plan::{Change, Input};

/// The code that matches every type and operation in a filter.
const ANY: i8 = 1;
const ACLS_PER_REQUEST: usize = 1000;

/// The changes that bring this cluster's ACLs in line with the source's.
#[derive(Default)]
pub(super) struct Difference {
    changes: Vec<Change>,
    /// The ACLs that this mirror has created, with the second halves of their ids, as in [`Input::copies`].
    ids: BTreeMap<Acl, u64>,
    /// In a reversal, the ACLs of this cluster that follow the source from now on.
    adopted: BTreeSet<Acl>,
}

/// Compares the ACLs of the two clusters, and changes nothing. Without `groups`, the result leaves the ACLs of groups
/// alone.
pub(super) async fn compare(
    mirror: &Mirror,
    view: &View,
    source: &Metadata,
    groups: Option<&GroupOwners>,
    findings: &mut Findings,
) -> Result<Difference> {
    let settings = &mirror.settings;

    // An exclusion that matches even the empty name, as `.*` does, turns the copying of ACLs off.
    if settings.acls.exclude.matches("") {
        return Ok(Difference::default());
    }

    let described = describe(source).await?;
    findings.notes.extend(missing_users(view, source, described.iter().flatten()).await);
    // A source without an authorizer lists no ACLs. That does not mean that it has deleted them, so the copies stay.
    let Some(mut selected) = described else { return Ok(Difference::default()) };
    selected.retain(|acl| settings.acls.selects(&[&acl.name, &acl.principal]));

    let Some(policy) = mirror.local.broker.access().policy() else {
        if !selected.is_empty() {
            let text = "the source has ACLs, but this cluster has no authorizer, so every client may use the copies; \
                        set authorizer.class.name, or acls.exclude=.*";

            // A problem with an empty topic name concerns the whole mirror.
            findings.problems.push((String::new(), text.to_owned()));
        }
        return Ok(Difference::default());
    };

    let is_on_cluster = |acl: &Acl| acl.resource_type == ResourceType::Cluster;
    if policy.allows_unprotected
        && !view.image.acl_index().iter().any(is_on_cluster)
        && selected.iter().any(is_on_cluster)
    {
        selected.retain(|acl| !is_on_cluster(acl));
        let text = "ACLs on the cluster are not copied: with allow.everyone.if.no.acl.found, the first would lock \
                    out the brokers";
        findings.notes.push(text.to_owned());
    }

    // A future topic is one that neither cluster has, and that would be mirrored. With `started`, only the topics that
    // `kafka-cluster-mirrors --start` names are mirrored, so none counts.
    let is_future_topic = |name: &str| {
        view.definition.started.is_none()
            && settings.topics.selects(&[name])
            && !source.topics.contains_key(name)
            && view.image.topic_by_name(name).is_none()
    };
    let no_groups = GroupOwners::default();
    let mut input = Input {
        settings,
        source: selected,
        copies: BTreeMap::new(),
        own: BTreeSet::new(),
        topics: topic_owners(view),
        is_future_topic: &is_future_topic,
        groups: groups.unwrap_or(&no_groups),
    };

    // The topics that this sync is about to create count as mirrored already, so that their ACLs exist before their
    // records.
    for name in super::topics::new_topics(mirror, view, source) {
        input.topics.insert(name, Owner::Source);
    }
    add_existing(view, &mut input);

    let mut plan = plan::plan(&input);
    findings.notes.extend(plan.notes);
    plan.changes.retain(|change| groups.is_some() || change.acl().resource_type != ResourceType::Group);

    // In a reversal, when this cluster begins to copy its former copy, the mirror adopts ACLs of this cluster, which
    // follow the source from then on.
    let ids = input.copies.clone();
    let is_reversing = view.topics.values().any(|topic| topic.stored.is_reversing());
    let adopted = if is_reversing { plan::adoptable(input) } else { BTreeSet::new() };
    Ok(Difference { changes: plan.changes, ids, adopted })
}

/// Applies the difference between the ACLs of the two clusters, and writes each change to the audit log. Without
/// `groups`, the ACLs of groups are left alone.
pub(super) async fn sync(
    mirror: &Mirror,
    view: &View,
    source: &Metadata,
    groups: Option<&GroupOwners>,
    findings: &mut Findings,
) -> Result<()> {
    let Difference { mut changes, ids, adopted } = compare(mirror, view, source, groups, findings).await?;
    // If a promotion has happened since `view`, the source may have revoked permissions that are now this cluster's.
    // So nothing is removed before the next sync.
    if topic_owners(&mirror.view()) != topic_owners(view) {
        changes.retain(|change| matches!(change, Change::Add(_)));
    }

    let command = |change: &Change| match change {
        Change::Add(acl) => MirrorCommand::AddAcl(entry_of(acl)),
        Change::Remove(acl) => MirrorCommand::RemoveAcl(ids[acl]),
    };
    for changes in changes.chunks(ACLS_PER_REQUEST) {
        let commands: Vec<_> = changes.iter().map(command).collect();
        let result = mirror.local.command_mirror(&mirror.name, &commands).await;

        // A request that has timed out may have been applied.
        let error = result.as_ref().err().map(Error::to_string);
        for change in changes {
            let event = match change {
                Change::Add(_) => "mirror_acl_created",
                Change::Remove(_) => "mirror_acl_deleted",
            };
            mirror.local.broker.access().audit_mirrored_acl(
                event,
                &mirror.name,
                change.acl(),
                error.as_deref(),
            );
            if error.is_none() {
                tracing::info!(mirror = mirror.name, event, acl = ?change.acl().to_string(), "changed an ACL");
            }
        }
        result?;
    }

    let adoptions: Vec<_> = adopted.iter().map(|acl| MirrorCommand::AdoptAcl(entry_of(acl))).collect();
    for commands in adoptions.chunks(ACLS_PER_REQUEST) {
        mirror.local.command_mirror(&mirror.name, commands).await?;
    }
    Ok(())
}

fn topic_owners(view: &View) -> BTreeMap<&str, Owner> {
    view.topics.iter().map(|(name, topic)| (name.as_str(), Owner::of_topic(topic.stored.state))).collect()
}

/// Sorts this cluster's ACLs into the mirror's copies and the cluster's own.
fn add_existing(view: &View, input: &mut Input<'_>) {
    for record in view.image.acls() {
        let acl = Acl::from_codes(
            (record.resource_type, record.resource_name.clone(), record.pattern_type),
            (record.principal.clone(), record.host.clone(), record.operation, record.permission_type),
        );
        let id = record.id.as_u128();
        if view.definition.owns_acl(id) {
            input.copies.insert(acl, id as u64);
        } else {
            input.own.insert(acl);
        }
    }
}

fn entry_of(acl: &Acl) -> AclEntry {
    (
        (acl.resource_type as i8, acl.name.clone(), acl.pattern as i8),
        (acl.principal.clone(), acl.host.clone(), acl.operation as i8, acl.permission as i8),
    )
}

/// Returns all ACLs of the source, or `None` if the source has no authorizer.
async fn describe(source: &Metadata) -> Result<Option<BTreeSet<Acl>>> {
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

    let acls = response.resources.into_iter().flat_map(|described| {
        let resource = (described.resource_type, described.resource_name, described.pattern_type);
        described.acls.into_iter().map(move |acl| {
            Acl::from_codes(resource.clone(), (acl.principal, acl.host, acl.operation, acl.permission_type))
        })
    });
    Ok(Some(acls.collect()))
}

/// Returns a note that lists the source's users that have no SCRAM credential in this cluster.
async fn missing_users(view: &View, source: &Metadata, acls: impl Iterator<Item = &Acl>) -> Option<String> {
    let mut users: BTreeSet<String> =
        acls.filter_map(|acl| Some(acl.principal.strip_prefix("User:")?.to_owned())).collect();
    // Kafka before 2.7 and managed services do not list their users.
    let described = source.channel.call(DescribeUserScramCredentialsRequest { users: None }).await;
    users.extend(described.into_iter().flat_map(|response| response.results).map(|row| row.user));

    let local_users = view.image.scram_credentials().map(|credential| credential.name.as_str());
    for user in local_users.chain(["*", "ANONYMOUS"]) {
        users.remove(user);
    }
    (!users.is_empty()).then(|| {
        format!(
            "passwords cannot be copied; these users have no SCRAM credential here: {}",
            Vec::from_iter(users).join(", ")
        )
    })
}

//! `kafka-acls`: adds, removes and lists ACLs.

use std::collections::BTreeSet;

use client::Admin;
use security::Principal;
use security::acl::{
    Acl, AclFilter, CLUSTER, Operation, PatternType, PermissionType, ResourceType, WILDCARD,
};

use super::Tool;
use super::exceptions::java_exception;
use crate::bootstrap_check::connect_to_brokers_or_controllers;
use crate::configuration::{BOOTSTRAP, BOOTSTRAP_CONTROLLER, COMMAND_CONFIG, block_on, client_options};
use crate::console::Console;
use crate::failure::{Failure, Result, failed, usage};
use crate::flags::{Arguments, Flags, switch, value};

pub(crate) const TOOL: Tool = Tool {
    name: "kafka-acls",
    about: "Adds, removes and lists access control lists (ACLs).",
    flags: Flags::of(&[
        BOOTSTRAP,
        BOOTSTRAP_CONTROLLER,
        COMMAND_CONFIG,
        switch("add", "Add ACLs."),
        switch("remove", "Remove ACLs."),
        switch("list", "List ACLs."),
        value("topic", "String: topic", "A topic; * means all."),
        value("group", "String: group", "A group; * means all."),
        switch("cluster", "The cluster."),
        value("transactional-id", "String: id", "A transactional id; * means all."),
        value("delegation-token", "String: id", "A delegation token; * means all."),
        value("user-principal", "String: principal", "A user as the resource, for token operations."),
        value(
            "resource-pattern-type",
            "ANY|MATCH|LITERAL|PREFIXED",
            "How resource names are matched (default: LITERAL).",
        ),
        value("operation", "String: operation", "Such as Read, Write, Create, Describe (default: All)."),
        value("allow-principal", "String: principal", "Such as User:alice; User:* means all."),
        value("deny-principal", "String: principal", "A denial takes precedence over any permission."),
        value("allow-host", "String: IP address", "The address of --allow-principal (default: *)."),
        value("deny-host", "String: IP address", "The address of --deny-principal (default: *)."),
        value("principal", "String: principal", "With --list: only the ACLs of this principal."),
        switch("producer", "Write, Describe and Create on the topic."),
        switch("consumer", "Read and Describe on the topic, and Read on the group."),
        switch("idempotent", "With --producer: also IdempotentWrite on the cluster."),
        switch("force", "Remove without confirmation."),
    ]),
    run,
};

const RESOURCE_FLAGS: [(&str, ResourceType); 5] = [
    ("topic", ResourceType::Topic),
    ("group", ResourceType::Group),
    ("transactional-id", ResourceType::TransactionalId),
    ("delegation-token", ResourceType::DelegationToken),
    ("user-principal", ResourceType::User),
];

type Resource = (ResourceType, String, PatternType);

/// Lists the ACLs of the named resources, or adds or removes ACLs for each of them.
fn run(arguments: &Arguments, console: &mut Console) -> Result<()> {
    check(arguments)?;
    let resources = resources(arguments)?;
    let changes = resources
        .iter()
        .map(|resource| Ok((resource, acls(arguments, resource)?)))
        .collect::<Result<Vec<_>>>()?;

    let (principals, options) = (principals(arguments, "principal")?, client_options(arguments, console)?);

    block_on(async {
        let admin = connect_to_brokers_or_controllers(arguments, options, console).await?;
        let failure =
            |error| Failure::Error(format!("Error while executing ACL command: {}", java_exception(&error)));
        if arguments.has("list") {
            return list(&admin, &resources, &principals, console).await.map_err(failure);
        }
        for (resource, acls) in changes {
            match arguments.has("add") {
                true => add(&admin, resource, acls, console).await,
                false if arguments.has("force") || confirm(resource, &acls, console)? => {
                    remove(&admin, resource, acls, console).await
                }

                // The user has declined the removal, so this resource is skipped.
                false => Ok(()),
            }
            .map_err(failure)?;
        }
        Ok(())
    })
}

/// Rejects combinations of flags that make no sense.
fn check(arguments: &Arguments) -> Result<()> {
    let has = |flag| arguments.has(flag);
    if ["add", "remove", "list"].into_iter().filter(|flag| has(flag)).count() != 1 {
        return usage("Command must include exactly one action: --list, --add, --remove. ");
    }
    arguments.exclude(
        "list",
        &["producer", "consumer", "allow-host", "allow-principal", "deny-host", "deny-principal"],
    )?;
    arguments.exclude("principal", &["add", "remove"])?;
    for role in ["producer", "consumer"] {
        arguments.exclude(role, &["operation", "deny-principal", "deny-host"])?;
    }

    // Without a principal, --remove deletes every ACL of the resource. A user who names an operation or a role does
    // not expect that.
    let needs_principal =
        has("add") || (has("remove") && ["operation", "producer", "consumer"].into_iter().any(has));
    let problems = [
        (has("producer") && !has("topic"), "With --producer you must specify a --topic"),
        (
            has("idempotent") && !has("producer"),
            "The --idempotent option is only available if --producer is set",
        ),
        (
            has("consumer") && !(has("topic") && has("group")),
            "With --consumer you must specify a --topic and a --group",
        ),
        (
            needs_principal && !has("allow-principal") && !has("deny-principal"),
            "You must specify one of: --allow-principal, --deny-principal.",
        ),
        (
            (has("allow-host") && !has("allow-principal")) || (has("deny-host") && !has("deny-principal")),
            "--allow-host needs --allow-principal, and --deny-host needs --deny-principal.",
        ),
    ];
    problems.into_iter().find(|(applies, _)| *applies).map_or(Ok(()), |(_, message)| usage(message))
}

/// Returns the resources that the flags name.
fn resources(arguments: &Arguments) -> Result<BTreeSet<Resource>> {
    let pattern = match PatternType::parse(arguments.get("resource-pattern-type").unwrap_or("literal")) {
        Some(pattern @ (PatternType::Any | PatternType::Match)) if arguments.has("add") => {
            return usage(format!(
                "A '--resource-pattern-type' value of '{pattern}' is not valid when adding acls."
            ));
        }
        Some(pattern) => pattern,
        None => return usage("--resource-pattern-type must be any, match, literal or prefixed."),
    };

    let named = RESOURCE_FLAGS.into_iter().flat_map(|(flag, kind)| {
        arguments.each(flag).map(move |name| (kind, name.trim().to_owned(), pattern))
    });

    // `--idempotent` needs the cluster as a resource, because IdempotentWrite is an operation on the cluster.
    let cluster = (arguments.has("cluster") || arguments.has("idempotent"))
        .then(|| (ResourceType::Cluster, CLUSTER.to_owned(), PatternType::Literal));
    let mut resources: BTreeSet<_> = named.chain(cluster).collect();

    // With --producer or --consumer, a resource on which the role needs no operation is left out.
    resources.retain(|(kind, ..)| {
        role_operations(arguments, *kind).is_none_or(|operations| !operations.is_empty())
    });

    if resources.is_empty() && !arguments.has("list") {
        return usage(
            "You must provide at least one resource: --topic <topic> or --cluster or --group <group> or --delegation-token <Delegation Token ID>",
        );
    }
    Ok(resources)
}

/// The operations that `--producer` and `--consumer` stand for; `None` without these flags.
fn role_operations(arguments: &Arguments, kind: ResourceType) -> Option<Vec<Operation>> {
    use Operation::{Create, Describe, IdempotentWrite, Read, Write};
    let roles: [(_, _, &[_]); 5] = [
        ("producer", ResourceType::Topic, &[Write, Describe, Create]),
        ("producer", ResourceType::TransactionalId, &[Write, Describe]),
        ("idempotent", ResourceType::Cluster, &[IdempotentWrite]),
        ("consumer", ResourceType::Topic, &[Read, Describe]),
        ("consumer", ResourceType::Group, &[Read]),
    ];
    let chosen: Vec<_> = roles.into_iter().filter(|(flag, ..)| arguments.has(flag)).collect();
    (!chosen.is_empty())
        .then(|| chosen.iter().filter(|role| role.1 == kind).flat_map(|role| role.2).copied().collect())
}

/// Returns the ACLs that the flags describe for one resource: one for each principal, host and operation.
fn acls(arguments: &Arguments, resource: &Resource) -> Result<BTreeSet<Acl>> {
    let kind = resource.0;
    let operation = |text| match Operation::parse(text)
        .filter(|supported| *supported == Operation::All || kind.operations().contains(supported))
    {
        Some(operation) => Ok(operation),
        None => usage(format!(
            "ResourceType {kind} only supports operations [{}, ALL]",
            kind.operations().iter().map(|supported| supported.name()).collect::<Vec<_>>().join(", ")
        )),
    };

    let with_defaults = arguments.or("operation", "All").or("allow-host", WILDCARD).or("deny-host", WILDCARD);
    let operations = role_operations(arguments, kind)
        .map_or_else(|| with_defaults.each("operation").map(operation).collect(), Ok)?;

    let mut acls = BTreeSet::new();
    for (permission, principal_flag, host_flag) in [
        (PermissionType::Allow, "allow-principal", "allow-host"),
        (PermissionType::Deny, "deny-principal", "deny-host"),
    ] {
        for principal in principals(arguments, principal_flag)? {
            for host in with_defaults.each(host_flag) {
                acls.extend(operations.iter().map(|operation| {
                    Acl::new(
                        resource.clone(),
                        (principal.to_string(), host.trim().to_owned(), *operation, permission),
                    )
                }));
            }
        }
    }
    Ok(acls)
}

pub(super) fn principals(arguments: &Arguments, flag: &str) -> Result<Vec<Principal>> {
    let parse = |text: &str| {
        Principal::parse(text.trim()).ok_or_else(|| {
            Failure::Error(format!("expected a string in format principalType:principalName but got {text}"))
        })
    };
    arguments.each(flag).map(parse).collect()
}

/// Creates those of the ACLs that do not exist yet, and warns of a host that no client can match.
async fn add(
    admin: &Admin,
    resource: &Resource,
    acls: BTreeSet<Acl>,
    console: &mut Console,
) -> client::error::Result<()> {
    let existing = admin.describe_acls(filter_for_resource(resource)).await?;
    let (old, new): (Vec<_>, Vec<_>) = acls.into_iter().partition(|acl| existing.binary_search(acl).is_ok());
    for acl in &old {
        console.line(format_args!(
            "Acl (pattern={}, entry={}) already exists.",
            pattern(acl.resource()),
            entries([acl]).trim()
        ));
    }
    let Some(first) = new.first() else { return Ok(()) };

    // The broker compares hosts as text, so a single address matches only in the form in which Java prints it.
    let never_matches = |acl: &&Acl| {
        acl.host != WILDCARD
            && !acl.host.contains('/')
            && !acl.host.parse().is_ok_and(|address| security::acl::java_address(address) == acl.host)
    };
    if let Some(acl) = new.iter().find(never_matches) {
        console.error(format_args!(
            "Warning: the host {} matches no client. Use a CIDR range or one IP address, for IPv6 without ::.",
            acl.host
        ));
    }

    console.line(format_args!(
        "Adding ACLs for resource `{}`: \n {}",
        pattern(first.resource()),
        entries(&new)
    ));
    admin.create_acls(&new).await
}

/// Asks the user whether to remove the ACLs.
fn confirm(
    (kind, name, pattern_type): &Resource,
    acls: &BTreeSet<Acl>,
    console: &mut Console,
) -> Result<bool> {
    let what = if acls.is_empty() {
        "delete all ACLs for".to_owned()
    } else {
        format!("remove ACLs: \n {} from", entries(acls))
    };
    console.line(format_args!(
        "Are you sure you want to {what} resource filter `{}`? (y/n)",
        pattern((*kind, name, *pattern_type))
    ));
    console.flush();
    match console.read_line() {
        Ok(Some(line)) => Ok(line.trim_ascii().eq_ignore_ascii_case(b"y")),
        _ => failed("There is no input to confirm with; use --force."),
    }
}

async fn remove(
    admin: &Admin,
    resource: &Resource,
    acls: BTreeSet<Acl>,
    console: &mut Console,
) -> client::error::Result<()> {
    let exactly = |acl: Acl| {
        AclFilter::new(
            (acl.resource_type, Some(acl.name), acl.pattern),
            (Some(acl.principal), Some(acl.host), acl.operation, acl.permission),
        )
    };
    let filters = if acls.is_empty() {
        vec![filter_for_resource(resource)]
    } else {
        acls.into_iter().map(exactly).collect()
    };
    if admin.delete_acls(&filters).await? == 0 {
        console.error(format_args!("No ACL of {} {} matched.", resource.0, resource.1));
    }
    Ok(())
}

/// Prints the ACLs of the resources, or all ACLs if there are no resources. Each of `principals` gets a section with
/// only its own.
async fn list(
    admin: &Admin,
    resources: &BTreeSet<Resource>,
    principals: &[Principal],
    console: &mut Console,
) -> client::error::Result<()> {
    let mut found = BTreeSet::new();
    for filter in resources.iter().map(filter_for_resource).chain(resources.is_empty().then(AclFilter::any)) {
        found.extend(admin.describe_acls(filter).await?);
    }

    let mut sections: Vec<_> = principals.iter().map(|principal| Some(principal.to_string())).collect();
    if sections.is_empty() {
        sections.push(None);
    }
    for principal in sections {
        if let Some(principal) = &principal {
            console.line(format_args!("ACLs for principal `{principal}`"));
        }
        let acls: Vec<_> = found
            .iter()
            .filter(|acl| principal.as_ref().is_none_or(|principal| *principal == acl.principal))
            .collect();
        for acls in acls.chunk_by(|acl, next| acl.resource() == next.resource()) {
            console.line(format_args!(
                "Current ACLs for resource `{}`:\n{}",
                pattern(acls[0].resource()),
                entries(acls.iter().copied())
            ));
        }
    }
    Ok(())
}

fn filter_for_resource((kind, name, pattern): &Resource) -> AclFilter {
    AclFilter::new((*kind, Some(name.clone()), *pattern), (None, None, Operation::Any, PermissionType::Any))
}

fn pattern((kind, name, pattern): (ResourceType, &String, PatternType)) -> String {
    format!("ResourcePattern(resourceType={kind}, name={name}, patternType={pattern})")
}

fn entries<'a>(acls: impl IntoIterator<Item = &'a Acl>) -> String {
    let line = |acl: &Acl| {
        format!(
            "\t(principal={}, host={}, operation={}, permissionType={})\n",
            acl.principal, acl.host, acl.operation, acl.permission
        )
    };
    acls.into_iter().map(line).collect()
}

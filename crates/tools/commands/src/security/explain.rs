//! `ottla security explain`: runs the broker's decision on the cluster's ACLs and names the one that decides.

use security::Principal;
use security::acl::{
    AclFilter, AclIndex, CLUSTER, Decision, Operation, PatternType, Policy, ResourceType, Subject,
};
use terminal::bootstrap_check::connect;
use terminal::configuration::{BOOTSTRAP, COMMAND_CONFIG, block_on};
use terminal::console::Console;
use terminal::failure::{Failure, Result, usage};
use terminal::flags::{Arguments, Flags, letter, value};
use terminal::tool::Tool;

use crate::profile::{PROFILE, SETTING, client_options};

pub(super) const TOOL: Tool = Tool {
    name: "ottla security explain",
    about: "ottla security explain USER OPERATION RESOURCE, such as: alice Read topic:orders. RESOURCE is cluster, \
     or topic:, group:, transactional-id:, delegation-token: or user: with a name. Exits with 1 unless the \
     operation is allowed.",
    flags: Flags::of(&[
        letter('b', BOOTSTRAP),
        COMMAND_CONFIG,
        PROFILE,
        SETTING,
        value("host", "String: IP address", "The client's address (default: 127.0.0.1)."),
    ]),
    run,
};

/// Prints whether a user is allowed an operation on a resource, and why. A denial makes the command fail.
fn run(arguments: &Arguments, console: &mut Console) -> Result<()> {
    let [user, operation, resource] = &arguments.words[..] else { return usage(TOOL.about) };
    let (kind, name) = resource.split_once(':').unwrap_or((resource, CLUSTER));
    let Some(kind) =
        ResourceType::parse(kind).filter(|kind| *kind == ResourceType::Cluster || resource.contains(':'))
    else {
        return usage(TOOL.about);
    };
    let Some(operation) =
        Operation::parse(operation).filter(|operation| kind.operations().contains(operation))
    else {
        return usage(format!("The operations on a {kind} are {:?}.", kind.operations()));
    };
    let subject = Subject::new(
        &Principal::user(user.strip_prefix("User:").unwrap_or(user)),
        arguments.parsed("host")?.unwrap_or([127, 0, 0, 1].into()),
    );

    let options = client_options(arguments, console)?;
    let (acls, policy) = block_on(async {
        let admin = connect(options, console).await?;
        let mut filter = AclFilter::any();
        filter.resource_type = kind;
        filter.name = Some(name.to_owned());
        filter.pattern = PatternType::Match;
        Ok((
            admin.describe_acls(filter).await?.into_iter().collect::<AclIndex>(),
            admin.authorizer_policy().await,
        ))
    })?;
    let policy = policy.unwrap_or_else(|| {
        console.error(format_args!("The broker does not reveal super.users and allow.everyone.if.no.acl.found; assuming their defaults."));
        Policy::default()
    });

    let decision = acls.decide(&subject, operation, kind, name);
    let is_super_user = policy.super_users.contains(&subject.principal);
    let is_allowed = is_super_user || policy.allows(decision);
    let reason = match decision {
        _ if is_super_user => "it is in super.users".to_owned(),
        Decision::ByAcl(acl) => format!("by the ACL: {acl}"),
        Decision::Unprotected => format!(
            "the resource has no ACLs, and allow.everyone.if.no.acl.found is {}",
            policy.allows_unprotected
        ),
        _ => acls.iter().fold("none of the resource's ACLs applies:".to_owned(), |text, acl| {
            text + &format!("\n    {acl}")
        }),
    };

    console.line(format_args!(
        "{}: {} from {} to {operation} {kind} {name}\n  {reason}",
        if is_allowed { "ALLOWED" } else { "DENIED" },
        subject.principal,
        subject.host
    ));

    // `Failure::Said` sets the exit code without a further message.
    if is_allowed { Ok(()) } else { Err(Failure::Said) }
}
